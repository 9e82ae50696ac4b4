//! Encodes events once for all streams whose watches have the same keys, options and format.
//!
//! In each batch of output, a stream searches this cache only for its first read, and adds only its last
//! read. So a stream with thousands of different watches pays for one search.
//!
//! A *read* is the encoded events that one watch has fetched from the store in one go.

use super::reading::{EncodedEvents, Wanted};
use crate::api::v3::Format;

/// How many different reads are kept.
const READS_MAX: usize = 8;

/// The reads of one event-loop iteration, the oldest first.
///
/// # Invariants
/// - Each read has reached the newest visible revision, so no stream's budget has shortened it.
/// - The store has not changed since: [`Self::clear`] is called once the streams have built their output.
#[derive(Debug, Default)]
pub(crate) struct SharedEvents {
    reads: Vec<(Format, EncodedEvents)>,
}

impl SharedEvents {
    /// Removes and returns a cached read of the wanted events, if one fits a size limit of about `bytes`.
    pub(super) fn take(
        &mut self,
        wanted: Wanted<'_>,
        format: Format,
        bytes: usize,
    ) -> Option<EncodedEvents> {
        let mut reads = self.reads.iter();
        let at = reads.rposition(|(of, it)| *of == format && it.are(wanted) && it.fit(bytes))?;
        Some(self.reads.remove(at).1)
    }

    /// Caches a read if it has events and has reached `shown`, the newest revision that clients can see.
    pub(super) fn offer(&mut self, events: EncodedEvents, format: Format, shown: i64) {
        if events.is_empty() || events.next <= shown {
            return;
        }
        if self.reads.len() == READS_MAX {
            self.reads.remove(0);
        }
        self.reads.push((format, events));
    }

    pub(crate) fn clear(&mut self) {
        self.reads.clear();
    }
}

#[cfg(test)]
mod tests {
    use quorra_core::store::WorkId;
    use quorra_core::store::v3::{Interval, Put, Store, Write};

    use super::super::options::Options;
    use super::*;
    use crate::proto::WatchCreateRequest;

    #[test]
    fn only_a_complete_read_of_the_same_form_is_shared() {
        let mut store = Store::new(100);
        for _ in 0..2 {
            let put = Put {
                key: "a".into(),
                value: Some("v".into()),
                lease: Some(None),
                previous: false,
            };
            assert!(store.apply(Write::Put(put), WorkId(0)).is_some());
        }
        drop(store.take_hits());
        let [interval, other] = &["a", "b"].map(|key| Interval::Key(key.into()));
        let [options, with_previous] = [false, true]
            .map(|prev_kv| Options::of(&WatchCreateRequest { prev_kv, ..Default::default() }));
        let wanted = Wanted { interval, options, from: 2 };
        let rows = [
            (100, wanted, Format::Grpc, 100, Some(2)),
            (1, wanted, Format::Grpc, 100, None),
            (100, wanted, Format::Grpc, 1, None),
            (100, wanted, Format::Json, 100, None),
            (100, Wanted { from: 3, ..wanted }, Format::Grpc, 100, None),
            (100, Wanted { interval: other, ..wanted }, Format::Grpc, 100, None),
            (100, Wanted { options: with_previous, ..wanted }, Format::Grpc, 100, None),
        ];
        for (first_bytes, second, format, bytes, expected) in rows {
            let (mut shared, mut events) = (SharedEvents::default(), EncodedEvents::default());
            events.read(wanted, &store, Format::Grpc, first_bytes, &mut 100);
            shared.offer(events, Format::Grpc, store.shown_revision());
            assert_eq!(shared.take(second, format, bytes).map(|it| it.len()), expected);
        }
    }
}
