//! The queue behind `lock` and `elect`. The earliest entry holds the lock, or is the leader.
//!
//! Each place in the queue is a key under the name, attached to a lease that is kept alive, and ordered by
//! create revision. etcd's clients use the same layout, so they share the queue with quorractl.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use quorra_net::proto::{
    DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseGrantResponse, PutRequest,
    RangeRequest, RangeResponse, RequestOp, RequestOpKind, ResponseOpKind, TxnRequest, TxnResponse,
    WatchCreateRequest,
};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::client::{CallError, Client, Kind};
use super::keep_alive::KeepAlive;
use super::print::header;
use super::range::prefix_end;
use super::watches::Watches;
use super::{ERROR, failed};
use crate::failure::Failure;

/// `WatchCreateRequest.FilterType`
const NO_PUTS: i32 = 0;
/// `RangeRequest.SortOrder` and `SortTarget`
const ASCEND: i32 = 1;
const DESCEND: i32 = 2;
const BY_CREATION: i32 = 2;
/// The pause before a failed check of the own key is repeated.
const PAUSE: Duration = Duration::from_secs(1);
/// The cause that is reported when a place's key no longer exists.
pub(super) const KEY_GONE: &str = "its lease has ended, or its key was deleted";

/// SIGINT and SIGTERM.
pub(super) struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
}

impl Interrupts {
    /// Installs handlers, so that neither signal terminates the process.
    pub(super) fn catch() -> Result<Self, Failure> {
        let interrupt = signal(SignalKind::interrupt())?;
        Ok(Self { interrupt, terminate: signal(SignalKind::terminate())? })
    }

    /// Waits for the next one.
    pub(super) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// A place in the queue.
pub(super) struct Place {
    client: Client,
    lease: KeepAlive,
    prefix: String,
    /// The key.
    pub(super) key: Bytes,
    /// The key's create revision.
    pub(super) revision: i64,
    /// The revision at which the key was seen to be first, or its create revision if the queue was empty.
    /// Every earlier holder's key was deleted by then, so this is higher than theirs.
    pub(super) reached: i64,
    /// The queue was empty when this place joined it.
    was_first: bool,
}

impl Place {
    /// Joins the queue for `name`, with a lease whose TTL is `time`.
    pub(super) async fn take(
        client: &Client,
        (name, value): (&str, &str),
        time: Duration,
        interrupts: &mut Interrupts,
    ) -> Result<Self, Failure> {
        let mut taken = pin!(Self::create(client, name, value, time));
        tokio::select! {
            place = &mut taken => return Ok(place?),
            () = interrupts.next() => {}
        }
        // A signal has arrived, but the put may already be in flight. Its key would block other clients for
        // the whole TTL, so try to remove it.
        if let Ok(Ok(mut place)) = timeout(PAUSE, taken).await {
            let _gone = place.leave().await;
        }
        Err(failed(ERROR, "context canceled"))
    }

    async fn create(
        client: &Client,
        name: &str,
        value: &str,
        time: Duration,
    ) -> Result<Self, CallError> {
        let ttl = i64::try_from(time.as_secs()).expect("a session is short");
        let request = LeaseGrantRequest { ttl, id: 0 };
        let method = "etcdserverpb.Lease/LeaseGrant";
        let granted: LeaseGrantResponse = client.ask(method, &request, Kind::Write).await?;
        let (lease, end) =
            (granted.id, Instant::now() + Duration::from_secs(granted.ttl.unsigned_abs()));
        let key = Bytes::from(format!("{name}/{lease:x}"));
        let value = Bytes::copy_from_slice(value.as_bytes());
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let prefix = format!("{name}/");
        // Only a read in the same transaction shows who was first at the revision of the put.
        let operations = [RequestOpKind::Put(put), RequestOpKind::Range(first_below(&prefix))];
        let success = operations.map(|it| RequestOp { request: Some(it) }).into();
        let request = TxnRequest { success, ..TxnRequest::default() };
        let entered: TxnResponse = client.ask("etcdserverpb.KV/Txn", &request, Kind::Write).await?;
        let revision = header(entered.header.as_ref()).revision;
        let was_first = entered.responses.iter().any(|it| match &it.response {
            Some(ResponseOpKind::Range(first)) => first.kvs.iter().any(|pair| pair.key == key),
            _ => false,
        });
        Ok(Self {
            client: client.clone(),
            lease: KeepAlive::new(client, lease).lasting_until(end),
            prefix,
            key,
            revision,
            reached: revision,
            was_first,
        })
    }

    /// Waits until all earlier keys are deleted.
    ///
    /// # Errors
    /// If a request fails, or this place's lease has expired or its key was deleted.
    pub(super) async fn reach_front(&mut self) -> Result<RangeResponse, Failure> {
        let expired = || failed(ERROR, "mutex: session is expired");
        // The grant's response may have been late, so only a renewal shows how long the lease lasts.
        self.lease.renewed().await.ok_or_else(expired)?;
        let turn = async {
            if !self.was_first {
                wait_for_turn(&self.client, &self.prefix, self.revision).await?;
            }
            read(&self.client, &self.key).await
        };
        let own = tokio::select! {
            turn = turn => turn?,
            // The lease could not be renewed. Fail even if the key has survived an outage, because earlier
            // keys may still be ahead of it.
            () = self.lease.ended() => return Err(expired()),
        };
        if !self.was_first {
            self.reached = header(own.header.as_ref()).revision;
        }
        if own.kvs.is_empty() { Err(expired()) } else { Ok(own) }
    }

    /// Makes the place count as lost `margin` before its lease can expire. The returned channel has that
    /// deadline.
    pub(super) fn give_up_before_expiry(&mut self, margin: Duration) -> watch::Receiver<Instant> {
        self.lease.keep_margin(margin)
    }

    /// Waits until the place is lost, and returns the cause.
    pub(super) async fn lost(&mut self) -> String {
        tokio::select! {
            () = self.lease.ended() => {}
            () = deleted(&self.client, &self.key) => return KEY_GONE.into(),
        }
        match &self.lease.refusal {
            Some(refusal) => format!("its lease could not be renewed ({refusal})"),
            None => "its lease has ended, or could not be renewed in time".into(),
        }
    }

    /// Leaves the queue. Returns whether the key still existed.
    pub(super) async fn leave(&mut self) -> Result<bool, CallError> {
        let request = DeleteRangeRequest { key: self.key.clone(), ..DeleteRangeRequest::default() };
        let (method, asked) = ("etcdserverpb.KV/DeleteRange", self.client.pinned());
        let left = self.client.ask::<DeleteRangeResponse>(method, &request, Kind::Write);
        let mut left = pin!(self.client.within(self.client.command_timeout(), left));
        // A per-client rate limit can delay the deletion for longer than the TTL, so keep renewing the lease.
        let left = tokio::select! {
            left = &mut left => left,
            () = self.lease.ended() => left.await,
        };
        match left {
            Ok(left) => Ok(left.deleted > 0),
            // A per-client rate limit can reject the deletion, but never a lease revocation, which also
            // removes the key.
            Err(error) => {
                // The member may also be hanging, so try another one.
                self.client.pass_over(asked);
                self.lease.revoke().await.map(|()| true).or(Err(error))
            }
        }
    }
}

async fn read(client: &Client, key: &Bytes) -> Result<RangeResponse, CallError> {
    let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    client.ask("etcdserverpb.KV/Range", &request, Kind::Read).await
}

/// Waits until a key is known not to exist.
async fn deleted(client: &Client, key: &Bytes) {
    loop {
        if let Ok(found) = read(client, key).await {
            let revision = header(found.header.as_ref()).revision;
            if found.kvs.is_empty() || watch_deletion(client, key, revision).await {
                return;
            }
        }
        sleep(PAUSE).await;
    }
}

/// Waits until a key is deleted. Returns false if the watch fails first.
async fn watch_deletion(client: &Client, key: &Bytes, start_revision: i64) -> bool {
    let mut removals = Watches::new(client);
    let (key, filters) = (key.clone(), vec![NO_PUTS]);
    removals.add(WatchCreateRequest { key, start_revision, filters, ..Default::default() });
    loop {
        match removals.next().await {
            Ok((_, response)) if !response.events.is_empty() => return true,
            Ok((_, response)) if !response.canceled => {}
            _ => return false,
        }
    }
}

/// Waits until no key is left below a prefix that was created before this revision.
async fn wait_for_turn(client: &Client, prefix: &str, revision: i64) -> Result<(), CallError> {
    let last_before = RangeRequest {
        key: Bytes::copy_from_slice(prefix.as_bytes()),
        range_end: prefix_end(prefix.as_bytes()).into(),
        limit: 1,
        sort_order: DESCEND,
        sort_target: BY_CREATION,
        max_create_revision: revision - 1,
        ..RangeRequest::default()
    };
    loop {
        let answer: RangeResponse =
            client.ask("etcdserverpb.KV/Range", &last_before, Kind::Read).await?;
        let Some(before) = answer.kvs.first() else { return Ok(()) };
        // If the watch fails, the next read shows what it has missed.
        if !watch_deletion(client, &before.key, header(answer.header.as_ref()).revision).await {
            sleep(PAUSE).await;
        }
    }
}

/// The key that came first below a prefix, if there is any.
pub(super) async fn front(client: &Client, prefix: &str) -> Result<RangeResponse, CallError> {
    client.ask("etcdserverpb.KV/Range", &first_below(prefix), Kind::Read).await
}

fn first_below(prefix: &str) -> RangeRequest {
    RangeRequest {
        key: Bytes::copy_from_slice(prefix.as_bytes()),
        range_end: prefix_end(prefix.as_bytes()).into(),
        limit: 1,
        sort_order: ASCEND,
        sort_target: BY_CREATION,
        ..RangeRequest::default()
    }
}
