//! A lease of `catalog register`.
//!
//! Its ID is chosen here, at random, and again whenever a revocation begins. So a grant can be repeated after
//! a timeout, an expiry or a restore, and a late revocation cannot remove a newer registration.

use std::rc::Rc;
use std::time::Duration;

use quorra_net::grpc::Code;
use quorra_net::proto::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse,
};
use tokio::sync::OnceCell;

use super::requests::{RequestError, pause, random};
use crate::v3::client::{Client, Kind};
use crate::v3::keep_alive::KeepAlive;
use crate::v3::revision_reader::{code_of, request};

/// After this time, a revocation is repeated at the next endpoint.
const REVOKE_PATIENCE: Duration = Duration::from_secs(2);

pub(super) struct Lease {
    pub(super) client: Client,
    login: Rc<OnceCell<()>>,
    ttl_seconds: i64,
    /// The lease ID for the next grant.
    id: i64,
    /// The ID of the lease that was last granted, until it is revoked. It may have expired.
    granted: Option<i64>,
}

fn new_id() -> i64 {
    (random() >> 1).max(1).cast_signed()
}

impl Lease {
    pub(super) fn new(client: Client, ttl_seconds: i64) -> Self {
        Self { client, login: Rc::default(), ttl_seconds, id: new_id(), granted: None }
    }

    /// A further lease with the same client and TTL.
    pub(super) fn another(&self) -> Self {
        Self { login: Rc::clone(&self.login), ..Self::new(self.client.clone(), self.ttl_seconds) }
    }

    /// Connects and authenticates, unless that has already succeeded.
    pub(super) async fn log_in(&self) -> Result<(), RequestError> {
        let connect = || async {
            let endpoint = self.client.pinned();
            self.client.connect().await.map(drop).inspect_err(|_| self.client.pass_over(endpoint))
        };
        self.login.get_or_try_init(connect).await.copied().map_err(RequestError::Call)
    }

    /// Makes sure that the lease exists, and returns its ID.
    pub(super) async fn grant(&mut self) -> Result<i64, RequestError> {
        self.log_in().await?;
        let grant = LeaseGrantRequest { id: self.id, ttl: self.ttl_seconds };
        let method = "etcdserverpb.Lease/LeaseGrant";
        match request::<LeaseGrantResponse>(&self.client, method, &grant, Kind::Write).await {
            // `FailedPrecondition` is no error here: an earlier attempt has already granted the lease.
            Err(it) if code_of(&it) != Some(Code::FailedPrecondition) => {
                Err(RequestError::Call(it))
            }
            _ => Ok(*self.granted.insert(self.id)),
        }
    }

    /// Renews the lease until a member reports that it does not exist. Retries through an outage of any
    /// length.
    pub(super) fn renew_until_gone(&self) -> impl Future<Output = ()> + use<> {
        let (client, id) = (self.client.clone(), self.id);
        async move {
            loop {
                let mut renewals = KeepAlive::new(&client, id);
                renewals.ended().await;
                if renewals.is_gone {
                    return;
                }
            }
        }
    }

    /// Revokes the lease, and returns whether there was one. Unlike a deletion, this spares keys that a newer
    /// process at the same address has since attached to its own lease.
    pub(super) async fn revoke(&mut self) -> bool {
        let Some(id) = self.granted else { return false };
        self.id = new_id();
        let (method, revoke) = ("etcdserverpb.Lease/LeaseRevoke", LeaseRevokeRequest { id });
        loop {
            let endpoint = self.client.pinned();
            let sent = self.client.ask::<LeaseRevokeResponse>(method, &revoke, Kind::Write);
            match self.client.within(REVOKE_PATIENCE, sent).await {
                Err(error) if code_of(&error) != Some(Code::NotFound) => {
                    self.client.pass_over(endpoint);
                    pause(1).await;
                }
                _ => return self.granted.take().is_some(),
            }
        }
    }
}
