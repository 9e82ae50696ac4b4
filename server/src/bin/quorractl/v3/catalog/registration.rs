//! Keeps a service instance registered while its checks pass and it is not drained, even through outages and
//! restores of the cluster.
//!
//! The instance's *record* is the key that sends traffic to it. Without a record, a *status key* reports its
//! health. `catalog drain` writes a *drain key*, which takes the instance out of service.

use std::time::Duration;

use quorra_net::grpc::Code;
use quorra_net::proto::TxnRequest;
use tokio::sync::watch;
use tokio::time::timeout;

use super::entry::Entry;
use super::lease::Lease;
use super::policy::{self, Health, Listing};
use super::requests::{RequestError, commit, pause, read_key};
use crate::bulk_txn;
use crate::v3::report::{Warnings, log};
use crate::v3::revision_reader::{Query, RevisionReader, Triggers};

/// How long the removal of a failing instance's record waits for its status key to be written.
const STATUS_PATIENCE: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq)]
enum DrainKey {
    Absent,
    Present,
    Unreadable,
}

pub(super) struct Registration<'a> {
    lease: Lease,
    entry: &'a Entry,
    listing: &'a watch::Sender<Listing>,
    /// The state of the drain key at the last read.
    drain_key: DrainKey,
    /// Whether wrong credentials or permissions are fatal. They never are after a first success.
    may_give_up: bool,
    failures: u32,
    warnings: Warnings,
    permanent_keys: Warnings,
}

impl<'a> Registration<'a> {
    pub(super) fn new(
        lease: Lease,
        entry: &'a Entry,
        listing: &'a watch::Sender<Listing>,
        may_give_up: bool,
    ) -> Self {
        let (drain_key, (failures, warnings, permanent_keys)) =
            (DrainKey::Absent, Default::default());
        Self { lease, entry, listing, drain_key, may_give_up, failures, warnings, permanent_keys }
    }

    /// Registers and deregisters as the health changes. Returns only to give up.
    pub(super) async fn follow(
        &mut self,
        mut health: watch::Receiver<Health>,
        mut is_published: watch::Receiver<bool>,
    ) -> RequestError {
        loop {
            let _sender_outlives_this = health.wait_for(Health::is_passing).await.map(drop);
            tokio::select! {
                Err(error) = self.maintain() => return error,
                _ = health.wait_for(|it| !it.is_passing()) => {}
            }
            self.listing.send_replace(Listing::Pending);
            let _late = timeout(STATUS_PATIENCE, is_published.wait_for(|it| *it)).await.map(drop);
            tokio::select! {
                () = self.revoke() => {}
                _ = health.wait_for(Health::is_passing) => {}
            }
        }
    }

    /// Removes the keys, or leaves that to the lease's expiry after `--command-timeout`.
    pub(super) async fn end(&mut self) {
        if timeout(self.lease.client.command_timeout(), self.revoke()).await.is_err() {
            let title = &self.entry.title;
            log(format_args!("Warning: cannot deregister {title}. Its lease will expire."));
        }
    }

    async fn revoke(&mut self) {
        if self.lease.revoke().await {
            log(format_args!("Deregistered {}.", self.entry.title));
        }
    }

    async fn maintain(&mut self) -> Result<!, RequestError> {
        loop {
            if let Err(error) = self.wait_until_resumed().await {
                self.back_off(error).await?;
                continue;
            }
            let lease = match self.lease.grant().await {
                Ok(lease) => lease,
                Err(error) => {
                    self.back_off(error).await?;
                    continue;
                }
            };
            let renewals = self.lease.renew_until_gone();
            tokio::select! {
                () = renewals => {}
                outcome = self.keep_keys(lease) => outcome?,
            }
            if self.drain_key != DrainKey::Present {
                self.warnings.set([format!("the lease of {} is lost", self.entry.title)]);
                pause(1).await;
            }
        }
    }

    async fn wait_until_resumed(&mut self) -> Result<(), RequestError> {
        while self.drain_key == DrainKey::Present {
            self.listing.send_replace(Listing::Drained);
            self.revoke().await;
            let mut reader = RevisionReader::new(&self.lease.client, None);
            self.read_drain_key(&mut reader).await?;
            if self.drain_key == DrainKey::Present {
                let query = Query::Key(self.entry.keys.drain.clone());
                self.rest(Triggers::new(&self.lease.client, &[query], reader.position())).await;
            }
        }
        Ok(())
    }

    /// Updates `self.drain_key`. A drained instance that loses the permission to read the key stays drained.
    async fn read_drain_key(&mut self, reader: &mut RevisionReader) -> Result<(), RequestError> {
        let Entry { title, keys, health_prefix, .. } = self.entry;
        let found = match read_key(reader, &keys.drain).await {
            Ok(Some(_)) => DrainKey::Present,
            Ok(None) => DrainKey::Absent,
            Err(it) if it.is_denial() && self.drain_key != DrainKey::Present => {
                DrainKey::Unreadable
            }
            Err(error) => return Err(error),
        };
        match (std::mem::replace(&mut self.drain_key, found), found) {
            (before, _) if before == found => {}
            (_, DrainKey::Present) => log(format_args!("Drained {title}, until catalog resume.")),
            (DrainKey::Present, _) => log(format_args!("Resumed {title}.")),
            (_, DrainKey::Unreadable) => log(format_args!(
                "Warning: {title} cannot be drained without read and write permission on the \
                 prefix {health_prefix}"
            )),
            (_, DrainKey::Absent) => {}
        }
        Ok(())
    }

    /// Writes the keys, and repairs them after each change. Returns when the instance is drained, or the
    /// lease turns out to be gone.
    async fn keep_keys(&mut self, lease: i64) -> Result<(), RequestError> {
        // The first write also replaces keys on another lease. A crashed earlier process may have left them,
        // and they would expire.
        let mut takes_over = true;
        loop {
            match self.repair(lease, &mut takes_over).await {
                Ok(Some(triggers)) => self.rest(triggers).await,
                Ok(None) => return Ok(()),
                Err(error) if error.code() == Some(Code::NotFound) => return Ok(()),
                Err(error) => self.back_off(error).await?,
            }
        }
    }

    /// Writes the keys that need it in one transaction. Returns a watch from the revision before that, or
    /// none if the instance is drained.
    async fn repair(
        &mut self,
        lease: i64,
        takes_over: &mut bool,
    ) -> Result<Option<Triggers>, RequestError> {
        let mut reader = RevisionReader::new(&self.lease.client, None);
        let (mut queries, mut compare, mut writes, mut warnings) = (vec![], vec![], vec![], vec![]);
        let keys = &self.entry.keys;
        self.read_drain_key(&mut reader).await?;
        match self.drain_key {
            DrainKey::Present => return Ok(None),
            DrainKey::Absent => {
                queries.push(Query::Key(keys.drain.clone()));
                compare.push(bulk_txn::key_at(keys.drain.clone().into(), 0));
            }
            DrainKey::Unreadable => {}
        }
        for (key, value) in self.entry.pairs(lease, self.drain_key == DrainKey::Absent) {
            queries.push(Query::Key(key.clone()));
            let found = read_key(&mut reader, &key).await?;
            if !*takes_over && !policy::needs_repair(found.as_ref(), &value, lease) {
                continue;
            }
            match (key == keys.record, found.map(|it| it.lease)) {
                (true, Some(0)) => warnings.push(format!(
                    "the record {key:?} had no lease, and now ends with this instance"
                )),
                (true, _) => {}
                (false, Some(0)) => {
                    warnings.push(format!("--also leaves {key:?} alone, because it has no lease"));
                    continue;
                }
                (false, Some(_)) => compare.push(bulk_txn::has_lease(key.clone().into())),
                (false, None) => compare.push(bulk_txn::key_at(key.clone().into(), 0)),
            }
            writes.push(bulk_txn::write(key.into(), Some(value.into()), lease));
        }
        self.permanent_keys.set(warnings);
        // A failed comparison needs no retry here: one of the keys has changed, so the returned watch fires.
        if !writes.is_empty()
            && commit(&self.lease.client, TxnRequest { compare, ..bulk_txn::all(writes) }).await?
        {
            *takes_over = false;
            self.listing.send_replace(Listing::Listed);
            log(format_args!("Registered {}.", self.entry.title));
        }
        Ok(Some(Triggers::new(&self.lease.client, &queries, reader.position())))
    }

    /// Resets the failure state after a success, and waits until a watched key changes or the watch breaks.
    async fn rest(&mut self, mut triggers: Triggers) {
        (self.failures, self.may_give_up) = (0, false);
        self.warnings.set([]);
        triggers.next().await;
        pause(0).await;
    }

    async fn back_off(&mut self, error: RequestError) -> Result<(), RequestError> {
        if self.may_give_up && (error.is_denial() || error.code() == Some(Code::InvalidArgument)) {
            return Err(error);
        }
        self.warnings.set([format!("retrying the registration of {}: {error}", self.entry.title)]);
        self.failures = self.failures.saturating_add(1);
        pause(self.failures).await;
        Ok(())
    }
}
