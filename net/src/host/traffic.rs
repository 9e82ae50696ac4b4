//! Feeds the measurements of `top` with what clients ask of the replica, whatever API they speak.
//!
//! Nothing here runs for a request unless somebody measures.

use quorra_core::replica::{Read, Reply, Request, RequestId, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v2;
use quorra_core::store::v3::{self, Answer, Interval, Op};

use super::{Host, Owner};
use crate::statistics::{Access, Phase};

const WATCHERS_PER_TICK: usize = 1_000;
/// Operations of one transaction that are counted.
const OPERATIONS_MAX: usize = 128;

impl Host {
    #[cold]
    pub(super) fn count_request(&self, id: RequestId, request: &Request) {
        for traffic in self.statistics.top.traffic.borrow().iter() {
            let Some(weight) = traffic.borrow_mut().sample() else { continue };
            let client = if traffic.borrow().is_by_client() { self.client_of(id) } else { "" };
            for_each_access(request, |access| {
                traffic.borrow_mut().count(id, client, access, weight);
            });
            self.statistics.top.note_reads();
        }
    }

    #[cold]
    pub(super) fn count_reply(&self, id: RequestId, reply: &Reply) {
        for traffic in self.statistics.top.traffic.borrow().iter() {
            traffic.borrow_mut().count_answer(id, || match &reply.outcome {
                Ok(Response::V3(Ok(answer))) => answer_bytes(answer),
                Ok(Response::V2(Ok(event))) => node_bytes(&event.node),
                _ => 0,
            });
        }
        self.statistics.top.note_reads();
    }

    /// Counts a slice of the watchers for each measurement whose time is over.
    pub(super) fn count_watchers(&self) {
        self.statistics.top.forget_ended();
        for traffic in self.statistics.top.traffic.borrow().iter() {
            let mut traffic = traffic.borrow_mut();
            let Phase::Watchers(last) = traffic.phase else { continue };
            traffic.phase = Phase::Done;
            let watchers = self.replica.state().v3().watchers_behind(last);
            for (watcher, interval) in watchers.take(WATCHERS_PER_TICK) {
                traffic.count_watcher(self.client_of(RequestId(watcher.stream)), start(interval));
                traffic.phase = Phase::Watchers(Some(watcher));
            }
        }
    }

    /// The name in the certificate of whoever asks, or his address without the port.
    fn client_of(&self, request: RequestId) -> &str {
        let Some(Owner::Call(id, _)) = self.owners.get(&request) else { return "" };
        let Some(connection) = self.clients.connections.get(id) else { return "" };
        match connection.security.identity() {
            Some(identity) if !identity.common_name.is_empty() => &identity.common_name,
            _ => connection.remote.rsplit_once(':').map_or(&connection.remote, |(host, _)| host),
        }
    }
}

fn for_each_access(request: &Request, mut count: impl FnMut(Access<'_>)) {
    match request.asked() {
        Request::Read(Read::V2Get { get, .. }) => {
            count(Access { key: get.path.as_bytes(), written: None });
        }
        Request::Read(Read::V3Range { range, .. }) => count(of_range(range)),
        Request::Write(Body::V2(write)) => count(of_v2_write(write)),
        Request::Write(Body::V3(v3::Write::Put(put))) => count(of_put(put)),
        Request::Write(Body::V3(v3::Write::DeleteRange(delete))) => count(of_delete(delete)),
        Request::Read(Read::V3ReadTxn { txn, .. })
        | Request::Write(Body::V3(v3::Write::Txn(txn))) => {
            of_txn(txn).into_iter().for_each(count);
        }
        _ => {}
    }
}

/// What it hopes to do: which branch is taken is not known yet.
fn of_txn(txn: &v3::Txn) -> Vec<Access<'_>> {
    let branch = if txn.success.is_empty() { &txn.failure } else { &txn.success };
    let accesses = branch.iter().flat_map(|operation| match operation {
        Op::Range(range) => vec![of_range(range)],
        Op::Put(put) => vec![of_put(put)],
        Op::DeleteRange(delete) => vec![of_delete(delete)],
        Op::Txn(txn) => of_txn(txn),
    });
    accesses.take(OPERATIONS_MAX).collect()
}

fn of_range(range: &v3::Range) -> Access<'_> {
    Access { key: start(&range.interval), written: None }
}

fn of_put(put: &v3::Put) -> Access<'_> {
    Access { key: &put.key, written: Some(put.value.as_ref().map_or(0, |value| value.len())) }
}

fn of_delete(delete: &v3::DeleteRange) -> Access<'_> {
    Access { key: start(&delete.interval), written: Some(0) }
}

fn of_v2_write(write: &v2::Write) -> Access<'_> {
    let bytes = match write {
        v2::Write::Set { value, .. }
        | v2::Write::Create { value, .. }
        | v2::Write::Update { value, .. }
        | v2::Write::CompareAndSwap { value, .. } => value.len(),
        v2::Write::Delete { .. } | v2::Write::CompareAndDelete { .. } => 0,
    };
    Access { key: write.path().as_bytes(), written: Some(bytes) }
}

fn start(interval: &Interval) -> &[u8] {
    let (Interval::Key(start) | Interval::From(start) | Interval::Between(start, _)) = interval;
    start
}

fn answer_bytes(answer: &Answer) -> usize {
    match answer {
        Answer::Range(range) => range.records.message_bytes(range.detail),
        Answer::Txn { answers, .. } => answers.iter().map(answer_bytes).sum(),
        _ => 0,
    }
}

fn node_bytes(node: &v2::NodeView) -> usize {
    let below: usize = node.nodes.iter().map(node_bytes).sum();
    node.path.as_bytes().len() + node.value.as_ref().map_or(0, |value| value.len()) + below
}
