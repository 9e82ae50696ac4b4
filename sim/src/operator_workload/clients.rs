//! The clients. They write, read and save snapshots at any machine, for the whole run.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorra_core::identity::MemberId;
use quorra_net::proto::{PutRequest, PutResponse, RangeRequest, RangeResponse, SnapshotResponse};

use super::intent::Intent;
use super::ledger::{WriteId, key_of};
use super::link::Link;
use super::{CLIENTS, MACHINES, OperatorWorld, Report};
use crate::chance::Chance;
use crate::check::Verdict;
use crate::fleet::machine::client_url;
use crate::tasks;

const TIMEOUT: Duration = Duration::from_secs(1);

/// A successful call.
#[derive(Debug)]
pub(super) enum Response {
    /// A write, and its revision.
    Written(WriteId, i64),
    /// A serializable read: the member, and its revision.
    Read(MemberId, i64),
    Snapshot(Bytes),
}

impl OperatorWorld {
    pub(super) fn start_clients(&mut self) {
        let mut node = self.scheduler.node();
        // Client 0 only reads, so that it is not held up where writes time out.
        for client in 0..=self.fleet.swarm.clients.max(1) {
            let link = self.mailbox.link(CLIENTS, Intent::Nothing);
            let (chance, pause_max) = (self.fleet.chance.fork(), self.fleet.swarm.think_max);
            node.spawn(move || call_forever(link, client > 0, pause_max, chance));
        }
    }

    pub(super) fn on_response(&mut self, response: Response) -> Verdict {
        match response {
            Response::Written(write, revision) => self.ledger.acknowledge(write, revision),
            Response::Read(member, revision) => self.ledger.check_served(member, revision),
            Response::Snapshot(file) => {
                self.snapshot = Some(file);
                Ok(())
            }
        }
    }
}

async fn call_forever(link: Link, writes: bool, pause_max: Duration, mut chance: Chance) {
    loop {
        madsim::time::sleep(chance.time(Duration::ZERO, pause_max)).await;
        // Try the machines in turn: most are down most of the time, and refuse the connection at once.
        let first = chance.index(MACHINES);
        for at in (first..first + MACHINES).map(|at| at % MACHINES) {
            let (url, sent) = (client_url(at), tasks::now());
            let response = match writes {
                true => write(&link, &url).await,
                false if chance.per_mille(100) => save_snapshot(&link, &url).await,
                false => read(&link, &url).await,
            };
            if let Some(response) = response {
                link.report(Report::Client(at, sent, response));
                break;
            }
        }
    }
}

async fn write(link: &Link, url: &str) -> Option<Response> {
    // madsim's clock advances with each poll, so no two writes get the same time.
    let write = tasks::now();
    let request = PutRequest { key: key_of(write), ..PutRequest::default() }.encode_to_vec();
    let response = link.unary(url, "etcdserverpb.KV/Put", &request, TIMEOUT).await.ok()?;
    Some(Response::Written(write, PutResponse::decode(response).ok()?.header?.revision))
}

async fn read(link: &Link, url: &str) -> Option<Response> {
    let request = RangeRequest { key: key_of(0), serializable: true, ..RangeRequest::default() };
    let request = request.encode_to_vec();
    let response = link.unary(url, "etcdserverpb.KV/Range", &request, TIMEOUT).await.ok()?;
    let header = RangeResponse::decode(response).ok()?.header?;
    Some(Response::Read(MemberId(header.member_id), header.revision))
}

async fn save_snapshot(link: &Link, url: &str) -> Option<Response> {
    let parts = link.stream(url, "etcdserverpb.Maintenance/Snapshot", &[], TIMEOUT).await.ok()?;
    let blobs = parts.into_iter().map(|part| Some(SnapshotResponse::decode(part).ok()?.blob));
    Some(Response::Snapshot(blobs.collect::<Option<Vec<_>>>()?.concat().into()))
}
