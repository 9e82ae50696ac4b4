//! A scene in which a client is slow to read a revision that the member encodes in slices.

use quorra_net::proto::{WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchRequestKind};

use super::{delete, put, write};
use crate::api_world::MILLISECOND;
use crate::api_world::clients::Client;
use crate::api_world::session::Session;
use crate::check::Verdict;
use crate::host_world::habits::Habits;
use crate::host_world::protocol::Talk;
use crate::host_world::talk::Token;

impl Session<'_> {
    /// Requests, writes and compactions arrive while the revision is measured or sent.
    pub(super) fn send_large_revision(&mut self) -> Verdict {
        self.cancel_watches()?;
        let writer = Client::default();
        // The member encodes up to 48 of these at once.
        for number in 0..self.world.chance.pick(&[48, 49, 80]) {
            self.send_v3_as(writer, write(put(format!("f{number}"), 50_000)));
            self.settle()?;
        }
        let reader = self.connect_again(Habits::withholding(), writer);
        let (stream, before) = (self.open_watch_stream(reader), self.revision());
        self.watch_large_keys(stream, 0);
        self.settle()?;
        let deletion = Vec::from_iter(self.send_v3_as(writer, delete("f", "g")));
        self.await_calls(&deletion, "delete large keys")?;
        let deleted = self.revision();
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
                    let revision = self.world.chance.pick(&[before, deleted, deleted + 1]);
                    self.compact(revision);
                }
            }
            let pause = self.world.chance.pick(&[0, MILLISECOND / 10, 20 * MILLISECOND]);
            self.wait(pause)?;
            if self.finished(stream).is_some() {
                break;
            }
        }
        if let Talk::Http2(talk) = &mut self.server.connections[reader.connection].talk {
            talk.open_windows();
        }
        self.probe()?;
        self.world.checker.check_idle()?;
        self.cancel_watches()
    }

    fn watch_large_keys(&mut self, stream: Token, start_revision: i64) {
        let (key, range_end, prev_kv) = ("f".into(), "g".into(), true);
        let create =
            WatchCreateRequest { key, range_end, start_revision, prev_kv, ..Default::default() };
        self.create_watch(stream, create);
    }
}
