//! Keeps the keys of an instance in the cluster while it is healthy, whatever happens to the cluster.
//!
//! The lease ID is chosen here, at random, each time the instance becomes healthy. So a grant can be repeated
//! after a timeout, an expiry or a restore, and a late revocation cannot remove a newer registration.

use std::convert::Infallible;
use std::time::Duration;

use quorra_net::grpc::Code;
use quorra_net::proto::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, TxnResponse,
};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::policy;
use crate::bulk_txn;
use crate::v3::client::{CallError, Client, Kind};
use crate::v3::keep_alive::KeepAlive;
use crate::v3::report::{Warnings, log};
use crate::v3::revision_reader::{
    Query, ReadError, RevisionReader, Triggers, code_of, explain, request,
};

/// After this time, a revocation is repeated at the next endpoint.
const REVOKE_PATIENCE: Duration = Duration::from_secs(2);

/// What is registered.
pub(super) struct Entry {
    /// For the log.
    pub(super) title: String,
    pub(super) record: (String, String),
    /// Further keys and values, in which `{lease}` is still to be replaced.
    pub(super) also: Vec<(String, String)>,
    pub(super) ttl_seconds: i64,
}

impl Entry {
    fn pairs(&self, lease: i64) -> Vec<(String, String)> {
        let fill = |text: &String| text.replace("{lease}", &lease.to_string());
        let also = self.also.iter().map(|(key, value)| (fill(key), fill(value)));
        also.chain([self.record.clone()]).collect()
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RegistrationError {
    #[error("{}", explain(.0))]
    Call(CallError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

pub(super) struct Registration<'a> {
    client: Client,
    entry: &'a Entry,
    /// The lease that may exist.
    lease: Option<i64>,
    /// Whether wrong credentials or permissions are fatal. They never are after a first success.
    may_give_up: bool,
    is_logged_in: bool,
    failures: u32,
    warnings: Warnings,
}

impl<'a> Registration<'a> {
    pub(super) fn new(client: Client, entry: &'a Entry, may_give_up: bool) -> Self {
        let warnings = Warnings::default();
        Self { client, entry, lease: None, may_give_up, is_logged_in: false, failures: 0, warnings }
    }

    /// Registers and deregisters as the health changes. Returns only to give up.
    pub(super) async fn follow(&mut self, mut health: watch::Receiver<bool>) -> RegistrationError {
        loop {
            let _sender_outlives_this = health.wait_for(|is_healthy| *is_healthy).await.map(drop);
            tokio::select! {
                Err(error) = self.maintain() => return error,
                _ = health.wait_for(|is_healthy| !is_healthy) => {}
            }
            tokio::select! {
                () = self.revoke() => {}
                _ = health.wait_for(|is_healthy| *is_healthy) => {}
            }
        }
    }

    /// Removes the keys, or leaves that to the lease's expiry after `--command-timeout`.
    pub(super) async fn end(&mut self) {
        if timeout(self.client.command_timeout(), self.revoke()).await.is_err() {
            let title = &self.entry.title;
            log(format_args!("Warning: cannot deregister {title}. Its lease will expire."));
        }
    }

    /// Revoking the lease, unlike deleting the keys, spares a successor's record.
    async fn revoke(&mut self) {
        let Some(id) = self.lease else { return };
        let (method, revoke) = ("etcdserverpb.Lease/LeaseRevoke", LeaseRevokeRequest { id });
        loop {
            let endpoint = self.client.pinned();
            let sent = self.client.ask::<LeaseRevokeResponse>(method, &revoke, Kind::Write);
            match self.client.within(REVOKE_PATIENCE, sent).await {
                Err(error) if code_of(&error) != Some(Code::NotFound) => {
                    self.client.pass_over(endpoint);
                    pause(1).await;
                }
                _ => break,
            }
        }
        self.lease = None;
        log(format_args!("Deregistered {}.", self.entry.title));
    }

    async fn maintain(&mut self) -> Result<Infallible, RegistrationError> {
        let lease = (random() >> 1).max(1).cast_signed();
        loop {
            while let Err(error) = self.grant(lease).await {
                self.back_off(RegistrationError::Call(error)).await?;
            }
            tokio::select! {
                () = renew_until_gone(self.client.clone(), lease) => {}
                outcome = self.keep_keys(lease) => outcome?,
            }
            self.warnings.set([format!("the lease of {} is lost", self.entry.title)]);
            pause(1).await;
        }
    }

    async fn grant(&mut self, id: i64) -> Result<(), CallError> {
        if !self.is_logged_in {
            let endpoint = self.client.pinned();
            self.client.connect().await.inspect_err(|_| self.client.pass_over(endpoint))?;
            self.is_logged_in = true;
        }
        let grant = LeaseGrantRequest { id, ttl: self.entry.ttl_seconds };
        let method = "etcdserverpb.Lease/LeaseGrant";
        match request::<LeaseGrantResponse>(&self.client, method, &grant, Kind::Write).await {
            // That code means that an earlier attempt has granted it.
            Err(error) if code_of(&error) != Some(Code::FailedPrecondition) => return Err(error),
            _ => self.lease = Some(id),
        }
        Ok(())
    }

    /// Writes the keys, and repairs them after each change. Returns when the lease turns out to be gone.
    async fn keep_keys(&mut self, lease: i64) -> Result<(), RegistrationError> {
        // The first write takes over a crashed predecessor's keys, which would expire.
        let mut takes_over = true;
        loop {
            match self.repair(lease, &mut takes_over).await {
                Ok(mut triggers) => {
                    (self.failures, self.may_give_up) = (0, false);
                    self.warnings.set([]);
                    triggers.next().await;
                    pause(0).await;
                }
                Err(RegistrationError::Call(it)) if code_of(&it) == Some(Code::NotFound) => {
                    return Ok(());
                }
                Err(error) => self.back_off(error).await?,
            }
        }
    }

    /// Writes the keys that need it in one transaction. Returns a watch from the revision before that.
    async fn repair(
        &self,
        lease: i64,
        takes_over: &mut bool,
    ) -> Result<Triggers, RegistrationError> {
        let mut reader = RevisionReader::new(&self.client, None);
        let (mut queries, mut writes) = (Vec::new(), Vec::new());
        for (key, value) in self.entry.pairs(lease) {
            let query = Query::Key(key.clone());
            let (found, _) = reader.read(&query).await?;
            if *takes_over || policy::needs_repair(found.first(), &value, lease) {
                writes.push(bulk_txn::write(key.into(), Some(value.into()), lease));
            }
            queries.push(query);
        }
        if !writes.is_empty() {
            let (method, transaction) = ("etcdserverpb.KV/Txn", bulk_txn::all(writes));
            let sent = request::<TxnResponse>(&self.client, method, &transaction, Kind::Write);
            sent.await.map_err(RegistrationError::Call)?;
            *takes_over = false;
            log(format_args!("Registered {}.", self.entry.title));
        }
        Ok(Triggers::new(&self.client, &queries, reader.position()))
    }

    async fn back_off(&mut self, error: RegistrationError) -> Result<(), RegistrationError> {
        let code = match &error {
            RegistrationError::Call(error) => code_of(error),
            RegistrationError::Read(error) => error.code(),
        };
        if self.may_give_up && matches!(code, Some(Code::PermissionDenied | Code::InvalidArgument))
        {
            return Err(error);
        }
        self.warnings.set([format!("retrying the registration of {}: {error}", self.entry.title)]);
        self.failures = self.failures.saturating_add(1);
        pause(self.failures).await;
        Ok(())
    }
}

/// Returns when a member says that the lease does not exist. It can outlast an outage of any length.
async fn renew_until_gone(client: Client, lease: i64) {
    loop {
        let mut renewals = KeepAlive::new(&client, lease);
        renewals.ended().await;
        if renewals.is_gone {
            return;
        }
    }
}

async fn pause(failures: u32) {
    sleep(policy::pause(failures, random() as u16)).await;
}

fn random() -> u64 {
    getrandom::u64().expect("the kernel provides random numbers")
}
