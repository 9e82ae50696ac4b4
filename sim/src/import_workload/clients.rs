//! The clients of a live import. They use both the source cluster and the importing cluster for the whole
//! run, as if they had not been told to move from one to the other.

use std::time::Duration;

use bytes::Bytes;
use madsim::time::sleep;
use quorra_net::proto::*;

use super::response::{Promise, Response};
use super::rpc::{Channel, Dialer, Report};
use super::{CONSOLE, ImportWorld, SECOND};
use crate::chance::Chance;
use crate::tasks::{self, Node};

pub(super) const LOCK: Bytes = Bytes::from_static(b"lock");
/// The longest TTL that a client asks for, in seconds.
pub(super) const TTL_MAX: u64 = 5;

impl ImportWorld {
    /// Starts the clients, and returns the madsim node that they run on.
    pub(super) fn start_clients(&mut self) -> Node {
        let mut node = self.scheduler.node();
        for number in 0..2 * self.fleet.swarm.clients {
            let (dialer, machines) = (self.calls.dialer(CONSOLE), self.machines());
            let mut client = Client {
                dialer,
                machines,
                pause_max: self.fleet.swarm.think_max,
                chance: self.chance.fork(),
            };
            node.spawn(move || async move {
                loop {
                    client.pause().await;
                    match number % 2 {
                        0 => client.use_keys().await,
                        _ => client.hold_lock().await,
                    };
                }
            });
        }
        node
    }
}

struct Client {
    dialer: Dialer,
    machines: Vec<usize>,
    pause_max: Duration,
    chance: Chance,
}

impl Client {
    async fn pause(&mut self) {
        sleep(self.chance.time(Duration::ZERO, self.pause_max)).await;
    }

    fn connect(&mut self) -> Channel {
        self.dialer.open(self.chance.pick(&self.machines))
    }

    fn report(&self, response: Response) {
        self.dialer.report(Report::Client(response));
    }

    /// Writes at one machine, and reads at another right afterwards.
    async fn use_keys(&mut self) -> Option<()> {
        let (writer, reader) = (self.connect(), self.connect());
        for _ in 0..5 {
            self.write(&writer).await;
            let (sent, request) = (tasks::now(), RangeRequest { key: LOCK, ..Default::default() });
            let revision = reader.ask::<RangeResponse>("KV/Range", request).await?.header?.revision;
            self.report(Response::Read { by: reader.reached(), revision, sent });
            self.pause().await;
        }
        Some(())
    }

    async fn write(&mut self, channel: &Channel) -> Option<()> {
        let key = Bytes::from(format!("key/{}", self.chance.index(8)));
        if self.chance.per_mille(150) {
            let request = DeleteRangeRequest { key, range_end: "key0".into(), prev_kv: false };
            return channel.ask("KV/DeleteRange", request).await;
        }
        let value = tasks::now().to_string().into();
        let request = PutRequest { key: key.clone(), value, ..Default::default() };
        let revision = channel.ask::<PutResponse>("KV/Put", request).await?.header?.revision;
        self.report(Response::Written { by: channel.reached(), revision, key });
        Some(())
    }

    /// Acquires the lock if it is free, and keeps it for some time. Then it releases or abandons it.
    async fn hold_lock(&mut self) -> Option<()> {
        let mut channel = self.connect();
        let request = RangeRequest { key: LOCK, ..Default::default() };
        channel.ask::<RangeResponse>("KV/Range", request).await.filter(|it| it.count == 0)?;
        let (sent, ttl) = (tasks::now(), self.chance.between(2, TTL_MAX));
        let request = LeaseGrantRequest { ttl: ttl.cast_signed(), id: 0 };
        let lease = channel.ask::<LeaseGrantResponse>("Lease/LeaseGrant", request).await?.id;
        let taken = channel.ask::<TxnResponse>("KV/Txn", acquisition(lease)).await;
        let (revision, by) = (taken.filter(|it| it.succeeded)?.header?.revision, channel.reached());
        let mut promise =
            Promise { by, lease, acquired: (by, revision), until: sent + ttl * SECOND };
        self.report(Response::Holds(promise));
        let (end, moves) =
            (sent + self.chance.between(1, 40) * SECOND, self.chance.pick(&[0, 0, 200]));
        // Like etcd's client, give up the lock when a whole TTL has passed without a successful keep-alive.
        while tasks::now() < end.min(promise.until) {
            sleep(Duration::from_secs(ttl) / 4).await;
            let (sent, request) = (tasks::now(), LeaseKeepAliveRequest { id: lease });
            let renewed =
                channel.ask::<LeaseKeepAliveResponse>("Lease/LeaseKeepAlive", request).await;
            let is_renewed = renewed.is_some_and(|it| it.ttl > 0) && tasks::now() < promise.until;
            if is_renewed {
                (promise.by, promise.until) = (channel.reached(), sent + ttl * SECOND);
                self.report(Response::Holds(promise));
            }
            if !is_renewed || self.chance.per_mille(moves) {
                channel = self.connect();
            }
        }
        self.report(Response::Released(lease));
        match self.chance.per_mille(600) {
            true => channel.ask("Lease/LeaseRevoke", LeaseRevokeRequest { id: lease }).await,
            false => None,
        }
    }
}

fn acquisition(lease: i64) -> TxnRequest {
    let target_union = Some(CompareTarget::CreateRevision(0));
    let is_free =
        Compare { target: ComparedField::CREATE, key: LOCK, target_union, ..Default::default() };
    let put = RequestOpKind::Put(PutRequest { key: LOCK, lease, ..Default::default() });
    TxnRequest {
        compare: vec![is_free],
        success: vec![RequestOp { request: Some(put) }],
        failure: Vec::new(),
    }
}
