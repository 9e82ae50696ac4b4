//! The fair queue of password checks that wait for a hashing thread.
//!
//! A check takes tens of milliseconds, and any client can request one. A client that guesses passwords must
//! not lock out a legitimate user, although the two look alike: they may share a host, and may use a new
//! connection for each attempt. The order is therefore:
//!
//! - Users are served round-robin, so a flood of attempts for one user does not delay the others.
//! - For one user, the connection with the lowest penalty goes first. The penalty is its number of
//!   consecutive wrong passwords plus its number of queued checks.
//! - With equal penalties, the newest check goes first, so a legitimate login overtakes any backlog of
//!   guesses.
//!
//! When the queue is full, the last check of the longest row (one user's checks) is evicted.
//!
//! # Invariants
//! - At most [`WAITING_MAX`] checks wait, and no row is empty.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use bytes::Bytes;

use super::{Digest, Waiter};
use crate::replica::{Asker, Password};
use crate::store::v2::auth::PasswordHash;

/// The most checks that may wait.
pub(super) const WAITING_MAX: usize = 256;

/// A password to verify against a stored hash.
#[derive(Debug)]
pub(super) struct Check {
    pub(super) user: Bytes,
    /// Whether the user exists. If not, `hash` belongs to another user.
    pub(super) exists: bool,
    pub(super) hash: PasswordHash,
    pub(super) password: Password,
    /// The cache key for the result. `None` until the secret is generated.
    pub(super) digest: Option<Digest>,
    pub(super) waiters: Vec<Waiter>,
}

/// The connection's penalty, then the order of arrival, reversed. The lowest rank goes first.
type Rank = (u32, Reverse<u64>);

#[derive(Debug, Default)]
struct Row {
    /// The value of `Queue::turns` when this row was last served, or zero.
    served: u64,
    checks: BTreeMap<Rank, (u64, Check)>,
}

impl Row {
    /// The scheduling key: the row with the lowest is served next.
    fn turn(&self) -> (u64, Option<Rank>) {
        (self.served, self.checks.first_key_value().map(|(rank, _)| *rank))
    }

    /// The eviction key: the row with the highest loses a check first.
    fn length(&self) -> (usize, Option<Rank>) {
        (self.checks.len(), self.checks.last_key_value().map(|(rank, _)| *rank))
    }
}

/// The checks that wait, a row for each user.
#[derive(Debug, Default)]
pub(super) struct Queue {
    rows: BTreeMap<Bytes, Row>,
    arrivals: u64,
    turns: u64,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn checks(&self) -> impl Iterator<Item = &(u64, Check)> {
        self.rows.values().flat_map(|row| row.checks.values())
    }

    /// The waiters of all queued checks.
    pub(super) fn waiters(&self) -> impl Iterator<Item = &Waiter> {
        self.checks().flat_map(|(_, check)| &check.waiters)
    }

    /// Adds a check. Returns the evicted check if the queue was full.
    pub(super) fn push(&mut self, check: Check, asker: Asker) -> Option<Check> {
        let own = self.checks().filter(|(connection, _)| *connection == asker.connection).count();
        let owed = asker.wrong.saturating_add(u32::try_from(own).unwrap_or(u32::MAX));
        self.arrivals += 1;
        let row = self.rows.entry(check.user.clone()).or_default();
        row.checks.insert((owed, Reverse(self.arrivals)), (asker.connection, check));
        if self.checks().count() <= WAITING_MAX {
            return None;
        }
        let (user, _) = self.rows.iter().max_by_key(|(_, row)| row.length())?;
        let user = user.clone();
        self.take(&user, |row| row.checks.pop_last())
    }

    /// The check whose turn it is.
    pub(super) fn pop(&mut self) -> Option<Check> {
        let (user, _) = self.rows.iter().min_by_key(|(_, row)| row.turn())?;
        let user = user.clone();
        self.turns += 1;
        let turn = self.turns;
        self.take(&user, |row| {
            row.served = turn;
            row.checks.pop_first()
        })
    }

    /// Removes the check with this digest, so that an identical login can join it and queue it again.
    pub(super) fn remove(&mut self, user: &Bytes, digest: &Digest) -> Option<Check> {
        let same = |(_, check): &(u64, Check)| check.digest.as_ref() == Some(digest);
        let rank = *self.rows.get(user)?.checks.iter().find(|(_, waiting)| same(waiting))?.0;
        self.take(user, |row| row.checks.remove_entry(&rank))
    }

    fn take(
        &mut self,
        user: &Bytes,
        take: impl FnOnce(&mut Row) -> Option<(Rank, (u64, Check))>,
    ) -> Option<Check> {
        let row = self.rows.get_mut(user)?;
        let taken = take(row);
        if row.checks.is_empty() {
            self.rows.remove(user);
        }
        taken.map(|(_, (_, check))| check)
    }

    /// Takes the waiters that are `wanted`, and drops the checks that have none left.
    pub(super) fn take_waiters(&mut self, mut wanted: impl FnMut(&Waiter) -> bool) -> Vec<Waiter> {
        let mut taken = Vec::new();
        self.rows.retain(|_, row| {
            row.checks.retain(|_, (_, check)| {
                taken.extend(check.waiters.extract_if(.., |waiter| wanted(waiter)));
                !check.waiters.is_empty()
            });
            !row.checks.is_empty()
        });
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::RequestId;
    use crate::time::Instant;

    fn check(user: &'static str, request: u64) -> Check {
        let waiter = Waiter { request: RequestId(request), deadline: Instant(9) };
        Check {
            user: Bytes::from(user),
            exists: true,
            hash: PasswordHash("h".into()),
            password: Password(Bytes::new()),
            digest: None,
            waiters: Vec::from([waiter]),
        }
    }

    fn asker(connection: u64, wrong: u32) -> Asker {
        Asker { connection, wrong }
    }

    /// The requests in the order in which the queue serves them.
    fn turns(mut queue: Queue) -> Vec<u64> {
        let checks = core::iter::from_fn(|| queue.pop());
        checks.map(|check| check.waiters[0].request.0).collect()
    }

    #[test]
    fn a_crowd_does_not_delay_who_comes_after_it() {
        let mut queue = Queue::default();
        for guess in 0..100 {
            assert!(queue.push(check("ann", guess), asker(guess, 0)).is_none());
        }
        assert!(queue.push(check("ann", 500), asker(500, 0)).is_none());
        assert_eq!(turns(queue)[..2], [500, 99]);
    }

    #[test]
    fn who_guessed_wrong_or_asks_much_comes_behind_the_others() {
        let mut queue = Queue::default();
        queue.push(check("ann", 1), asker(1, 0));
        queue.push(check("ann", 2), asker(2, 3));
        for request in 3..6 {
            queue.push(check("ann", request), asker(3, 0));
        }
        assert_eq!(turns(queue), [3, 1, 4, 5, 2]);
    }

    #[test]
    fn users_take_turns() {
        let mut queue = Queue::default();
        for request in 1..5 {
            queue.push(check("ann", request), asker(request, 0));
        }
        assert_eq!(queue.pop().map(|check| check.waiters[0].request.0), Some(4));
        queue.push(check("bob", 10), asker(10, 7));
        queue.push(check("ann", 11), asker(11, 0));
        assert_eq!(turns(queue), [10, 11, 3, 2, 1]);
    }

    #[test]
    fn the_longest_row_gives_up_its_last() {
        let mut queue = Queue::default();
        queue.push(check("bob", 1_000), asker(1_000, 9));
        let left: Vec<u64> = (0..300)
            .filter_map(|guess| queue.push(check("ann", guess), asker(guess, 0)))
            .map(|check| check.waiters[0].request.0)
            .collect();
        assert_eq!(left, (0..300 - WAITING_MAX as u64 + 1).collect::<Vec<_>>());
        assert_eq!(queue.waiters().count(), WAITING_MAX);
        assert_eq!(queue.take_waiters(|waiter| waiter.request != RequestId(1_000)).len(), 255);
        assert_eq!(turns(queue), [1_000], "nobody waits for the others any more");
    }
}
