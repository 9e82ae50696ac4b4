//! Checks real-time order: an operation that completed before another began must be ordered before it.
//!
//! The committed log gives each operation a position (a v3 revision or a v2 index). Linearizability can then
//! be checked in one pass: no operation may have a position below one that any client had received before the
//! operation began (Herlihy and Wing 1990, 2.3).

use super::{Rule, Verdict};

/// An operation's place in time and in the order of changes.
#[derive(Clone, Copy, Debug)]
pub struct Placed {
    /// The call's number, and the number of the member that served it.
    pub call: (usize, usize),
    /// What `position` counts.
    pub unit: &'static str,
    /// When it began.
    pub started: u64,
    /// When its response arrived.
    pub ended: u64,
    /// The revision or index that the operation observed or, for a write, created.
    pub position: u64,
    /// Whether the operation is the write that created `position`.
    pub changes: bool,
    /// Whether it is linearizable, and so must observe everything that completed before it began.
    pub fresh: bool,
}

/// Checks operations, which may be given in any order, in O(n log n) time.
///
/// # Errors
///
/// When an operation observes an older state than one that completed before it began.
pub fn check(operations: &[Placed]) -> Verdict {
    let mut by_start = operations.to_vec();
    by_start.sort_by_key(|operation| operation.started);
    let mut by_end = operations.to_vec();
    by_end.sort_by_key(|operation| operation.ended);
    let mut ended = by_end.into_iter().peekable();
    let mut newest: Option<Placed> = None;
    for operation in by_start.iter().filter(|operation| operation.fresh || operation.changes) {
        while let Some(earlier) = ended.next_if(|earlier| earlier.ended < operation.started) {
            newest = newest.filter(|it| it.position >= earlier.position).or(Some(earlier));
        }
        let Some(newest) = newest else { continue };
        let least = newest.position + u64::from(operation.changes);
        Rule::Linearizable.require_at(operation.ended, operation.position >= least, || {
            let (Placed { call: (call, seat), unit, position, .. }, (first, other)) =
                (operation, newest.call);
            format!(
                "m{seat} answers call {call} at {unit} {position}, but m{other} had answered call \
                 {first} at {unit} {} before call {call} began",
                newest.position
            )
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(started: u64, ended: u64, position: u64, changes: bool) -> Placed {
        Placed { call: (0, 0), unit: "revision", started, ended, position, changes, fresh: true }
    }

    #[test]
    fn overlapping_operations_may_stand_in_any_order() {
        let write = placed(0, 10, 7, true);
        assert_eq!(check(&[write, placed(5, 6, 6, false), placed(7, 8, 7, false)]), Ok(()));
    }

    #[test]
    fn a_stale_read_is_caught() {
        let (write, read) = (placed(0, 10, 7, true), placed(11, 12, 6, false));
        assert!(check(&[write, read]).is_err());
        assert_eq!(check(&[write, Placed { fresh: false, ..read }]), Ok(()));
    }

    #[test]
    fn two_reads_that_go_back_are_caught() {
        let write = placed(0, 100, 7, true);
        assert!(check(&[write, placed(1, 2, 7, false), placed(3, 4, 6, false)]).is_err());
    }

    #[test]
    fn a_write_that_stands_before_what_it_followed_is_caught() {
        assert!(check(&[placed(0, 1, 7, false), placed(2, 3, 7, true)]).is_err());
    }
}
