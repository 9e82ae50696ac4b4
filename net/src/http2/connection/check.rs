//! The connection's counters and queues, compared with the streams that they describe.

use super::{Connection, Stream};

impl Connection {
    /// Panics if an invariant is broken; for the simulator and the fuzzer.
    pub(crate) fn check(&self) {
        let sum = |of: fn(&Stream) -> usize| self.streams.values().map(|it| of(it)).sum::<usize>();
        assert_eq!(self.inboxes, sum(|it| it.inbox.is_some().into()), "inboxes are counted");
        let due = (sum(|it| (it.due_bytes > 0).into()), sum(|it| it.due_bytes));
        assert_eq!((self.due, self.due_bytes), due, "unanswered requests are counted");
        let answers = || self.streams.values().filter_map(|stream| stream.outgoing.as_deref());
        let large = answers().filter(|answer| answer.is_large()).count();
        assert_eq!(self.large_answers, large, "large responses are counted");
        let unsent: (usize, usize) =
            (answers().map(|it| it.bytes()).sum(), answers().map(|it| it.pieces_bytes()).sum());
        assert_eq!(
            (self.unsent.bytes, self.unsent.pieces_bytes),
            unsent,
            "unsent bytes are counted"
        );
        for (id, stream) in &self.streams {
            assert!(!stream.ready || self.ready.contains(id), "a ready stream is in its queue");
            assert!(!stream.pulled || self.pulled.contains(id), "a pulled stream is in its queue");
        }
    }
}
