//! The event queue, ordered by virtual time. Events with the same time keep their insertion order.

use std::collections::BTreeMap;

/// The pending events of a world.
#[derive(Debug)]
pub(crate) struct Queue<Event> {
    events: BTreeMap<(u64, u64), Event>,
    made: u64,
}

impl<Event> Default for Queue<Event> {
    fn default() -> Self {
        Self { events: BTreeMap::new(), made: 0 }
    }
}

impl<Event> Queue<Event> {
    /// Schedules an event.
    pub(crate) fn push(&mut self, time: u64, event: Event) {
        self.made += 1;
        self.events.insert((time, self.made), event);
    }

    /// Removes the pending events that match.
    pub(crate) fn cancel(&mut self, is_void: impl Fn(&Event) -> bool) {
        self.events.retain(|_, event| !is_void(event));
    }

    /// When the next event is due.
    pub(crate) fn next_time(&self) -> Option<u64> {
        self.events.first_key_value().map(|((time, _), _)| *time)
    }

    /// The next event, and its time. madsim's clock moves to that time.
    pub(crate) fn pop(&mut self) -> Option<(u64, Event)> {
        let ((time, _), event) = self.events.pop_first()?;
        #[cfg(madsim)]
        crate::tasks::advance_clock(time);
        Some((time, event))
    }
}
