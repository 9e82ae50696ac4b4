//! Publishes the health of a service instance in a status key while it has no *record*, the key that sends
//! traffic to it.
//!
//! The status key has a lease of its own, so that no failure here affects the record.

use quorra_net::catalog::{Record, Status};
use tokio::sync::watch;
use tokio::time::timeout;

use super::entry::Entry;
use super::lease::Lease;
use super::policy::{self, Health, Listing};
use super::requests::{RequestError, commit, pause, read_key};
use crate::bulk_txn;
use crate::v3::report::Warnings;
use crate::v3::revision_reader::{Query, RevisionReader, Triggers};

pub(super) struct StatusKey<'a> {
    lease: Lease,
    entry: &'a Entry,
    /// True if the status key exists or this user may not write it, so that there is no need to wait for it.
    is_published: &'a watch::Sender<bool>,
    failures: u32,
    warnings: Warnings,
}

impl<'a> StatusKey<'a> {
    pub(super) fn new(
        lease: Lease,
        entry: &'a Entry,
        is_published: &'a watch::Sender<bool>,
    ) -> Self {
        Self { lease, entry, is_published, failures: 0, warnings: Warnings::default() }
    }

    pub(super) async fn follow(
        &mut self,
        mut health: watch::Receiver<Health>,
        mut listing: watch::Receiver<Listing>,
    ) -> ! {
        let mut current = None;
        loop {
            let changed = async {
                loop {
                    let next = policy::status(&health.borrow(), *listing.borrow(), current.clone());
                    if next != current {
                        return next;
                    }
                    let _senders_outlive_this = tokio::select! {
                        it = health.changed() => it,
                        it = listing.changed() => it,
                    };
                }
            };
            current = tokio::select! {
                next = changed => next,
                never = self.hold(current.clone()) => match never {},
            };
        }
    }

    /// Removes the key, or leaves that to the lease's expiry after `--command-timeout`.
    pub(super) async fn end(&mut self) {
        let _expires = timeout(self.lease.client.command_timeout(), self.lease.revoke()).await;
    }

    async fn hold(&mut self, health: Option<Health>) -> ! {
        if let Some(Health { state, reason, .. }) = &health {
            let Record { address, metadata, .. } = self.entry.record.clone();
            self.publish(&Status::new(address, *state, reason, metadata).encode()).await;
        }
        self.is_published.send_replace(health.is_some());
        self.lease.revoke().await;
        std::future::pending().await
    }

    /// Keeps the status key at `value`, and retries after errors. Returns only if permission is denied.
    async fn publish(&mut self, value: &str) {
        let mut takes_over = true;
        let title = &self.entry.title;
        loop {
            match self.keep_lease(value, &mut takes_over).await {
                Ok(()) => {}
                Err(error) if error.is_denial() => {
                    return self.warnings.set([format!(
                        "the health of {title} is not published without read and write permission \
                         on the prefix {}",
                        self.entry.health_prefix
                    )]);
                }
                Err(it) => {
                    self.warnings.set([format!("cannot publish the health of {title}: {it}")]);
                }
            }
            self.failures = self.failures.saturating_add(1);
            pause(self.failures).await;
        }
    }

    /// Grants and renews the lease, and keeps the status key at `value`. Returns when the lease is gone, or
    /// on an error.
    async fn keep_lease(&mut self, value: &str, takes_over: &mut bool) -> Result<(), RequestError> {
        self.lease.log_in().await?;
        // Read first, so that a user without permission on the key fails before a lease is granted.
        read_key(&mut RevisionReader::new(&self.lease.client, None), &self.entry.keys.status)
            .await?;
        let lease = self.lease.grant().await?;
        let renewals = self.lease.renew_until_gone();
        tokio::select! {
            () = renewals => Ok(()),
            Err(error) = self.keep_key(lease, value, takes_over) => Err(error),
        }
    }

    async fn keep_key(
        &mut self,
        lease: i64,
        value: &str,
        takes_over: &mut bool,
    ) -> Result<!, RequestError> {
        let (client, key) = (&self.lease.client, &self.entry.keys.status);
        loop {
            let mut reader = RevisionReader::new(client, None);
            let found = read_key(&mut reader, key).await?;
            if *takes_over || policy::needs_repair(found.as_ref(), value, lease) {
                let put = bulk_txn::write(key.clone().into(), Some(value.to_owned().into()), lease);
                commit(client, bulk_txn::all(vec![put])).await?;
            }
            (*takes_over, self.failures) = (false, 0);
            self.warnings.set([]);
            self.is_published.send_replace(true);
            Triggers::new(client, &[Query::Key(key.clone())], reader.position()).next().await;
            pause(0).await;
        }
    }
}
