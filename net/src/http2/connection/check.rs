//! The connection's counters and queues, compared with the streams that they describe.

use super::{Connection, LARGE_SENT_MAX, Stream};

impl Connection {
    /// Panics if an invariant is broken; for the simulator and the fuzzer.
    pub(crate) fn check(&self) {
        let sum = |of: fn(&Stream) -> usize| self.streams.values().map(|it| of(it)).sum::<usize>();
        assert_eq!(self.inboxes, sum(|it| it.inbox.is_some().into()), "inboxes are counted");
        let mut pieces_bytes = 0;
        for (class, share) in self.shares.iter().enumerate() {
            let streams = || self.streams.values().filter(|it| it.class as usize == class);
            let due = || streams().map(|it| it.due_bytes).filter(|bytes| *bytes > 0);
            assert_eq!(
                (share.due, share.due_bytes),
                (due().count(), due().sum()),
                "unanswered requests are counted"
            );
            let answers = || streams().filter_map(|stream| stream.outgoing.as_deref());
            let large = answers().filter(|answer| answer.is_large()).count();
            assert_eq!(share.large_answers, large, "large responses are counted");
            let parked = [share.parked.len(), streams().filter(|it| it.parked).count()];
            assert_eq!(parked, [large.saturating_sub(LARGE_SENT_MAX); 2], "the excess is parked");
            let unsent: usize = answers().map(|it| it.bytes()).sum();
            assert_eq!(self.unsent.bytes[class], unsent, "unsent bytes are counted");
            pieces_bytes += answers().map(|it| it.pieces_bytes()).sum::<usize>();
        }
        assert_eq!(self.unsent.pieces_bytes, pieces_bytes, "unsent pieces are counted");
        let late: usize = self.shares.iter().map(|share| share.late.len()).sum();
        assert_eq!(self.late, late, "late requests are counted");
        for (id, stream) in &self.streams {
            assert!(
                !stream.ready || self.ready.contains(id) || self.ready_large.contains(id),
                "a ready stream is in its queue"
            );
            assert!(!stream.pulled || self.pulled.contains(id), "a pulled stream is in its queue");
        }
    }
}
