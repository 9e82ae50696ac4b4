//! `?ttl`: a key with a lease of its own.
//!
//! The upper half of the lease's ID is a checksum of the key, so any member can recognize the key's own lease
//! without further state. This module renews or revokes only such leases, and only if no client has attached
//! other keys to them.
//!
//! A request attaches a key to an empty lease only if it has granted that lease itself. So a lease that has
//! lost its key stays empty, and revoking it cannot delete a concurrent write.

use bytes::Bytes;
use quorra_core::replica::{Read, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{
    Answer, Compare, CompareResult, CompareTarget, Interval, LeaseId, Op, Record, Records, Scan,
};

use super::client::{ATTEMPTS_MAX, Client};
use super::error::Error;
use super::keys::{Attempt, put_of, transact};
use crate::api::View;
use crate::api::v3::unary::unasked;
use crate::lease_tag::{is_lease_of, tag_of};

/// The most keys of a deleted prefix that are searched for leases to revoke.
const VISITS_MAX: usize = 2_000;
/// Leases that one request revokes. Each takes a log entry before the response.
const RELEASES_MAX: usize = 32;

pub(super) struct LeasedPut<'a> {
    pub(super) key: &'a Bytes,
    pub(super) value: &'a Bytes,
    /// The key whose checksum is in the lease ID. It differs from `key` for a drained service instance, whose
    /// status key uses the lease of its catalog record.
    pub(super) owner: &'a Bytes,
    pub(super) ttl: u64,
    /// The conditions of the write. They held when the key was read.
    pub(super) compares: Vec<Compare>,
    pub(super) also: Option<Op>,
}

pub(super) struct Stored {
    pub(super) revision: i64,
    pub(super) mod_revision: i64,
    /// The TTL in seconds as granted, which may exceed the requested one.
    pub(super) ttl: u64,
}

impl LeasedPut<'_> {
    /// `current` is the key as a linearizable read has found it at `revision`.
    pub(super) async fn perform(
        &self,
        client: &mut Client,
        current: Option<&Record>,
        revision: i64,
    ) -> Result<Attempt<Stored>, Error> {
        if let Some(current) = current
            && let Some(ttl) = self.renew(client, LeaseId(current.lease())).await?
        {
            if current.value() == self.value && self.also.is_none() {
                let mod_revision = current.mod_revision();
                return Ok(Attempt::Done(Stored { revision, mod_revision, ttl }));
            }
            let is_attached = Compare {
                interval: Interval::Key(self.key.clone()),
                target: CompareTarget::Lease(current.lease()),
                result: CompareResult::Equal,
            };
            let lease = (LeaseId(current.lease()), ttl);
            if let done @ Attempt::Done(_) = self.write(client, lease, Some(is_attached)).await? {
                return Ok(done);
            }
        }
        let (lease, ttl) = self.grant(client).await?;
        let result = self.write(client, (lease, ttl), None).await;
        match &result {
            Ok(Attempt::Done(it)) => {
                release_replaced(client, self.key, self.owner, it.revision).await;
            }
            // Keep the lease: the write may still be applied, and revoking the lease would then delete the
            // key.
            Err(Error::UnknownResult(_)) => {}
            _ => release(client, lease).await,
        }
        result
    }

    /// Returns the lease's TTL, or none if the key needs a new lease.
    async fn renew(&self, client: &mut Client, lease: LeaseId) -> Result<Option<u64>, Error> {
        let wanted = self.ttl;
        let has_ttl = move |view: View<'_>| {
            // A grant raises a short TTL to a minimum, which is at most 1.5 election timeouts, rounded up.
            let least = (view.replica.election_timeout() * 3 / 2).as_secs_f64().ceil() as u64;
            let found = view.replica.state().v3().lease(lease);
            found.is_some_and(|it| (wanted..=wanted.max(least)).contains(&it.ttl))
        };
        if !is_lease_of(self.owner, lease.0) || !client.port.inspect(has_ttl).await {
            return Ok(None);
        }
        let keys = keys_of(client, lease).await?;
        if !keys.is_some_and(|keys| keys.len() == 1 && keys[0].key() == self.key) {
            return Ok(None);
        }
        let renewal = Request::LeaseTime { lease, renews: true };
        let Response::Lease(time) = client.call(renewal).await? else { unasked() };
        Ok(time.map(|it| it.ttl))
    }

    async fn grant(&self, client: &mut Client) -> Result<(LeaseId, u64), Error> {
        let number = client.number;
        for attempt in 0..ATTEMPTS_MAX as u64 {
            let seed = move |view: View<'_>| {
                [view.replica.id().0, view.now.wall.0.cast_unsigned(), number, attempt]
            };
            let seed = client.port.inspect(seed).await.map(u64::to_le_bytes);
            let id = (tag_of(self.owner) << 32) | i64::from(crc32c::crc32c(seed.as_flattened()));
            match client.call(Request::LeaseGrant { lease: Some(LeaseId(id)), ttl: self.ttl }).await
            {
                Ok(Response::Lease(Some(time))) => return Ok((time.lease, time.ttl)),
                Ok(_) => unasked(),
                Err(Error::Interrupted) => {}
                Err(error) => return Err(error),
            }
        }
        Err(Error::Interrupted)
    }

    async fn write(
        &self,
        client: &mut Client,
        (lease, ttl): (LeaseId, u64),
        further: Option<Compare>,
    ) -> Result<Attempt<Stored>, Error> {
        let compares = self.compares.iter().cloned().chain(further).collect();
        let put = Op::Put(put_of(self.key, self.value, Some(lease)));
        let success = [put].into_iter().chain(self.also.clone()).collect();
        Ok(match transact(client, &Interval::Key(self.key.clone()), compares, success).await? {
            Attempt::Done(it) => {
                Attempt::Done(Stored { revision: it.revision(), mod_revision: it.revision(), ttl })
            }
            Attempt::Refused { revision, mod_revision } => {
                Attempt::Refused { revision, mod_revision }
            }
        })
    }
}

/// None if the lease is gone, or has keys that the caller may not read.
async fn keys_of(client: &mut Client, lease: LeaseId) -> Result<Option<Records>, Error> {
    match client.call(Request::Read(Read::LeaseKeys(lease))).await {
        Ok(Response::V3(Ok(Answer::Range(read)))) => Ok(Some(read.records)),
        Ok(_) => unasked(),
        Err(error) if error.is_denial() || matches!(error, Error::Interrupted) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Revokes a lease if it has no keys.
async fn release(client: &mut Client, lease: LeaseId) {
    if matches!(keys_of(client, lease).await, Ok(Some(keys)) if keys.is_empty()) {
        let revocation = Request::Write(Body::LeaseRevoke { lease, expired: None });
        let _expires_otherwise = client.call(revocation).await;
    }
}

/// Releases the lease that `key` had before the write at `revision`, if it was granted for `owner`.
pub(super) async fn release_replaced(
    client: &mut Client,
    key: &Bytes,
    owner: &[u8],
    revision: i64,
) {
    let key = Interval::Key(key.clone());
    let previous = client.port.inspect(move |view| records_before(key, revision, view)).await;
    if let Some(lease) = previous.first().map(Record::lease).filter(|it| is_lease_of(owner, *it)) {
        release(client, LeaseId(lease)).await;
    }
}

/// Releases the leases of the first keys that the write at `revision` has deleted. The others expire.
pub(super) async fn release_deleted(client: &mut Client, keys: Interval, revision: i64) {
    let deleted = client.port.inspect(move |view| records_before(keys, revision, view)).await;
    let leased = deleted.into_iter().filter(|it| is_lease_of(it.key(), it.lease()));
    let leases = Vec::from_iter(leased.map(|it| LeaseId(it.lease())).take(RELEASES_MAX));
    for lease in leases {
        release(client, lease).await;
    }
}

/// The first records in the range `keys`, as they were before the write at `revision`. The write itself could
/// return them only to a user with read permission.
fn records_before(keys: Interval, revision: i64, view: View<'_>) -> Vec<Record> {
    let store = view.replica.state().v3();
    let is_kept = (store.compact_revision()..store.revision()).contains(&(revision - 1));
    if !is_kept || view.replica.is_fenced() {
        return Vec::new();
    }
    let mut visits = VISITS_MAX;
    Scan::new(keys, revision - 1).advance(store, &mut visits, VISITS_MAX, usize::MAX).0
}
