//! A scripted scenario in which a watcher is slow to read a revision so large that the member encodes its
//! events over several event-loop iterations.

use quorra_net::proto::{
    RequestOpKind as Op, WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchRequestKind,
};

use super::{delete, put, txn, write};
use crate::api_workload::MILLISECOND;
use crate::api_workload::activity::Client;
use crate::api_workload::session::Session;
use crate::check::Verdict;
use crate::http::habits::Habits;
use crate::http::protocol::Talk;
use crate::http::talk::Token;

impl Session<'_> {
    /// Sends watch requests, writes and compactions while the member computes the size of the large watch
    /// response, or sends it.
    pub(super) fn send_large_revision(&mut self) -> Verdict {
        self.cancel_watches()?;
        let writer = Client::default();
        // The member encodes up to 6 values of this size in one step, so the larger counts need several.
        for number in 0..self.world.chance.pick(&[6, 7, 12, 30]) {
            self.send_v3_as(writer, write(put(format!("f{number}"), 50_000)));
            self.settle()?;
        }
        let reader = self.connect_again(Habits::withholding(), writer);
        let (stream, before) = (self.open_watch_stream(reader), self.revision());
        self.watch_large_keys(stream, 0);
        self.settle()?;
        let request = match self.world.chance.per_mille(300) {
            true => txn((0..8).rev().map(|number| Op::Put(put(format!("f{number}"), 1)))),
            false => delete("f", "g"),
        };
        let call = Vec::from_iter(self.send_v3_as(writer, request));
        self.await_calls(&call, "change large keys")?;
        let changed = self.revision();
        for _ in 0..4 {
            match self.world.chance.index(6) {
                0 => {
                    let cancel = WatchRequestKind::Cancel(WatchCancelRequest { watch_id: 0 });
                    self.send_watch(stream, WatchRequest { request: Some(cancel) });
                }
                1 => self.watch_large_keys(stream, before),
                2 => self.request_progress(),
                3 => _ = self.send_v3_as(writer, write(put("f", 1))),
                _ => {
                    let revision = self.world.chance.pick(&[before, changed, changed + 1]);
                    self.compact(revision);
                }
            }
            let pause = self.world.chance.pick(&[0, MILLISECOND / 10, 20 * MILLISECOND]);
            self.wait(pause)?;
        }
        // Sometimes stall for over a minute. The member then copies the unsent records of a compacted
        // revision, so that they no longer keep the store's memory blocks alive.
        if self.world.chance.per_mille(300) {
            self.wait(63_000 * MILLISECOND)?;
        }
        if let Talk::Http2(talk) = &mut self.server.connections[reader.connection].talk {
            talk.open_windows();
        }
        self.probe()?;
        self.world.checker.check_idle()?;
        self.cancel_watches()?;
        self.send_v3_as(writer, delete("f", "g"));
        Ok(())
    }

    fn watch_large_keys(&mut self, stream: Token, start_revision: i64) {
        let (key, range_end, prev_kv) = ("f".into(), "g".into(), true);
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv,
            fragment: self.world.chance.per_mille(300),
            ..Default::default()
        };
        self.create_watch(stream, create);
    }
}
