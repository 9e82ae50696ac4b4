//! The registry of pins, which keep compaction from freeing history.
//!
//! While a [`Pin`] is held, compaction waits and frees nothing. Each pin therefore has an owner, a deadline
//! that the holder extends by making progress, and a limit on how much the store may grow. A pin that exceeds
//! either is revoked as soon as it blocks a compaction or another pin.
//!
//! Long reads and checkpoints need no pin, because their progress does not depend on a client.

use alloc::rc::{Rc, Weak};
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};

use super::Store;
use crate::time::{Duration, Instant};

/// The most pins at one time.
const PINS_MAX: usize = 16;
/// The most pins of one owner.
const PINS_PER_OWNER_MAX: usize = PINS_MAX / 2;
/// How long a pin is safe after it was taken or extended.
const PIN_TIME: Duration = Duration::from_secs(10);
/// The store may grow by this much, plus half of its size, while a pin is held.
const GROWN_BYTES_MAX: u64 = 64 << 20;

/// Keeps the store's whole history from being freed, until it is dropped or revoked.
#[derive(Debug)]
pub struct Pin {
    terms: Rc<Terms>,
    /// The store's revision when the pin was taken.
    pub revision: i64,
    /// The compacted revision when the pin was taken, or -1 if the store was never compacted.
    pub compact_revision: i64,
    /// The revision up to which compacted versions had been freed. It may lag behind `compact_revision`.
    pub swept_revision: i64,
}

#[derive(Debug)]
struct Terms {
    owner: u64,
    deadline: Cell<Instant>,
    store_bytes_max: u64,
    is_revoked: Cell<bool>,
}

impl Pin {
    /// Moves the deadline to ten seconds from now. The holder calls this when it makes progress.
    pub fn extend(&self, now: Instant) {
        self.terms.deadline.set(now + PIN_TIME);
    }

    /// Whether the store has revoked the pin.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.terms.is_revoked.get()
    }
}

/// The outstanding pins. They are in a cell because pins are taken through a shared reference to the store.
#[derive(Debug, Default)]
pub(super) struct Pins(RefCell<Vec<Weak<Terms>>>);

impl Pins {
    fn count(&self, counts: impl Fn(&Rc<Terms>) -> bool) -> usize {
        self.0.borrow().iter().filter_map(Weak::upgrade).filter(counts).count()
    }

    fn has_room_for(&self, owner: u64) -> bool {
        self.count(|_| true) < PINS_MAX && self.count(|pin| pin.owner == owner) < PINS_PER_OWNER_MAX
    }
}

impl Store {
    /// Pins the history for `owner`, the number of a client connection.
    ///
    /// Returns `None` while a write or deletion is unfinished, while a compaction is freeing versions, or if
    /// there are too many pins. It also does so while a compaction waits for existing pins, so that new pins
    /// cannot starve it.
    #[must_use]
    pub fn pin(&self, owner: u64, now: Instant) -> Option<Pin> {
        let compaction = &self.content.compaction;
        let is_moving = self.is_blocked() || self.has_removals() || compaction.is_under_way();
        if is_moving || !self.pins.has_room_for(owner) || (self.is_pinned() && self.is_compacting())
        {
            return None;
        }
        let terms = Rc::new(Terms {
            owner,
            deadline: Cell::new(now + PIN_TIME),
            store_bytes_max: self.bytes() + self.bytes() / 2 + GROWN_BYTES_MAX,
            is_revoked: Cell::new(false),
        });
        let mut pins = self.pins.0.borrow_mut();
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Rc::downgrade(&terms));
        Some(Pin {
            terms,
            revision: self.revision(),
            compact_revision: self.compact_revision(),
            swept_revision: compaction.done(),
        })
    }

    /// Whether a pin holds this store. False if it was revoked, or belongs to a store that this one has
    /// replaced.
    #[must_use]
    pub fn is_held_by(&self, pin: &Pin) -> bool {
        self.pins.count(|terms| Rc::ptr_eq(terms, &pin.terms)) > 0
    }

    /// Revokes the pins that exceed their deadline or growth limit, if they block a compaction or leave no
    /// room for another pin.
    pub(crate) fn revoke_pins(&mut self, now: Instant) {
        for pin in self.pins.0.borrow().iter().filter_map(Weak::upgrade) {
            let is_overdue = now >= pin.deadline.get() || self.bytes() > pin.store_bytes_max;
            pin.is_revoked
                .set(is_overdue && (self.is_compacting() || !self.pins.has_room_for(pin.owner)));
        }
        self.pins.0.get_mut().retain(|pin| pin.upgrade().is_some_and(|pin| !pin.is_revoked.get()));
    }

    /// Whether any pin is held.
    pub(super) fn is_pinned(&self) -> bool {
        self.pins.count(|_| true) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::WorkId;
    use crate::store::v3::Write;

    const START: Instant = Instant(0);

    #[test]
    fn an_overdue_pin_is_revoked_once_a_compaction_waits() {
        let mut store = Store::new(10);
        let pins = [1, 2].map(|owner| store.pin(owner, START).expect("there is room"));
        let late = START + PIN_TIME;
        store.revoke_pins(late);
        assert!(pins.iter().all(|pin| store.is_held_by(pin)), "nobody waits");
        store.apply(Write::Compact { revision: 1, physical: false }, WorkId(0));
        pins[1].extend(late);
        store.revoke_pins(late);
        assert_eq!(pins.each_ref().map(Pin::is_revoked), [true, false]);
        assert!(!store.is_held_by(&pins[0]) && !store.can_sweep());
        store.revoke_pins(late + PIN_TIME);
        assert!(store.can_sweep());
    }

    #[test]
    fn one_owner_leaves_room_for_others() {
        let mut store = Store::new(10);
        let all = |owner| core::iter::from_fn(|| store.pin(owner, START)).collect::<Vec<_>>();
        let held = [1, 2, 3].map(all);
        assert_eq!(held.each_ref().map(Vec::len), [8, 8, 0]);
        store.revoke_pins(START + PIN_TIME);
        assert!(store.pin(3, START + PIN_TIME).is_some());
    }
}
