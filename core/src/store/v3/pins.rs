//! Who keeps the past from going: the registry of pins.
//!
//! While somebody holds a [`Pin`], a compaction takes nothing away: it waits. So each pin has an
//! owner, a deadline that its holder moves by making progress, and a bound on what the store may grow
//! meanwhile. One that is past either is revoked as soon as somebody waits for it, whatever its
//! holder does.
//!
//! Long reads and checkpoints need no pin: the member itself works them off, at its own pace.

use alloc::rc::{Rc, Weak};
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};

use super::Store;
use crate::time::{Duration, Instant};

/// So many pins are given out at a time.
const PINS_MAX: usize = 16;
/// And so many to one owner.
const PINS_PER_OWNER_MAX: usize = PINS_MAX / 2;
/// How long a pin is safe after it was taken or extended.
const PIN_TIME: Duration = Duration::from_secs(10);
/// How much the store may grow under a pin, beside a half of what it was.
const GROWN_BYTES_MAX: u64 = 64 << 20;

/// Keeps everything that the store holds of its past, until it is dropped or revoked.
#[derive(Debug)]
pub struct Pin {
    terms: Rc<Terms>,
    /// The newest revision at that time.
    pub revision: i64,
    /// Reads below it failed; -1 if the store was never compacted.
    pub compact_revision: i64,
    /// The last compaction that was carried out; the other one may still wait.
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
    /// Its holder has made progress: it is safe for ten more seconds.
    pub fn extend(&self, now: Instant) {
        self.terms.deadline.set(now + PIN_TIME);
    }

    /// Whether the store has taken it back.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.terms.is_revoked.get()
    }
}

/// The pins that were given out. In a cell, for they are taken by who may only look at the store.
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
    /// Keeps the history as it is for an owner: a client's connection, by its number. None while parts
    /// of it are on their way (keys that a removal has yet to end, or a compaction to take), while he or
    /// others have many, and if a compaction waits for them: it has its turn first.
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

    /// Whether a pin holds this store. It may be revoked, or of a store whose place this one took.
    #[must_use]
    pub fn is_held_by(&self, pin: &Pin) -> bool {
        self.pins.count(|terms| Rc::ptr_eq(terms, &pin.terms)) > 0
    }

    /// Revokes the pins that are past their deadline or their bound, and keep a compaction waiting or
    /// leave no room for another one.
    pub(crate) fn revoke_pins(&mut self, now: Instant) {
        for pin in self.pins.0.borrow().iter().filter_map(Weak::upgrade) {
            let is_overdue = now >= pin.deadline.get() || self.bytes() > pin.store_bytes_max;
            pin.is_revoked
                .set(is_overdue && (self.is_compacting() || !self.pins.has_room_for(pin.owner)));
        }
        self.pins.0.get_mut().retain(|pin| pin.upgrade().is_some_and(|pin| !pin.is_revoked.get()));
    }

    /// Whether somebody holds a pin.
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
