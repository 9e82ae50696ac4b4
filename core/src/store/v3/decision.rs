//! Which operations of a transaction are carried out: its conditions, evaluated in slices.
//!
//! All conditions, those of nested transactions too, look at the state before the transaction
//! (etcd). So they are decided first, and what is left is a flat list of steps.

use alloc::vec;
use alloc::vec::Vec;

use super::condition::{Condition, Zones};
use super::content::Content;
use super::lease::Keys;
use super::statistics::Operations;
use super::{Compare, DeleteRange, Op, Put, Range, Revision, Txn};

/// One step of a decided transaction.
#[derive(Debug)]
pub(super) enum Step {
    Range(Range),
    Put(Put),
    DeleteRange(DeleteRange),
    /// Deletes the keys of a revoked lease. Never part of a transaction.
    Revoke(Keys),
    /// Starts a transaction's chosen branch. The steps up to the matching `End` make up its response.
    Begin {
        succeeded: bool,
    },
    /// Ends the innermost open branch.
    End,
}

impl Operations {
    /// Adds the operations of these steps to the counts.
    pub(super) fn with(mut self, steps: &[Step]) -> Self {
        for step in steps {
            match step {
                Step::Range(_) => self.add_read(),
                Step::Put(put) => self.add_put(put),
                Step::DeleteRange(delete) => self.add_delete(delete),
                Step::Revoke(keys) => self.add_revoked(keys.len()),
                Step::Begin { .. } | Step::End => {}
            }
        }
        self
    }
}

/// A transaction whose conditions are being evaluated.
#[derive(Debug)]
pub(super) struct Decision {
    at: Revision,
    /// See [`Self::oldest_read`].
    oldest_read: i64,
    steps: Vec<Step>,
    /// The remaining operations of each enclosing branch, outermost first.
    lists: Vec<vec::IntoIter<Op>>,
    /// The transaction whose conditions are evaluated now.
    open: Option<Conditions>,
    zones: Zones,
    /// How many conditions were looked at.
    compared: u64,
}

#[derive(Debug)]
struct Conditions {
    compares: vec::IntoIter<Compare>,
    current: Option<Condition>,
    success: Vec<Op>,
    failure: Vec<Op>,
    /// The number of comparisons evaluated. Evaluation stops at the first one that fails.
    compared: u64,
}

impl Decision {
    /// Starts deciding a transaction against the state at `at`.
    pub(super) fn new(txn: Txn, at: Revision) -> Self {
        let open = Some(Conditions::new(txn));
        Self {
            at,
            oldest_read: i64::MAX,
            steps: Vec::new(),
            lists: Vec::new(),
            open,
            zones: Zones::default(),
            compared: 0,
        }
    }

    /// Like `new`, for a read-only transaction. It does not block writes, so a compaction can be applied
    /// while its conditions are evaluated.
    pub(super) fn of_reads(txn: &Txn, at: Revision, compact_revision: i64) -> Self {
        Self { oldest_read: oldest_read(txn, compact_revision), ..Self::new(txn.clone(), at) }
    }

    /// The oldest revision that any branch names, and that was readable at the start. A later
    /// compaction must keep it.
    pub(super) fn oldest_read(&self) -> i64 {
        self.oldest_read
    }

    /// Visits at most `keys` more keys; true when everything is decided.
    pub(super) fn advance(&mut self, content: &Content, keys: &mut usize) -> bool {
        loop {
            if let Some(conditions) = &mut self.open {
                let Some(succeeded) = conditions.advance(content, self.at, &mut self.zones, keys)
                else {
                    return false;
                };
                let Conditions { success, failure, compared, .. } =
                    self.open.take().expect("conditions are open");
                self.compared += compared;
                self.steps.push(Step::Begin { succeeded });
                self.lists.push(if succeeded { success } else { failure }.into_iter());
            }
            let Some(list) = self.lists.last_mut() else { return true };
            match list.next() {
                Some(Op::Range(range)) => self.steps.push(Step::Range(range)),
                Some(Op::Put(put)) => self.steps.push(Step::Put(put)),
                Some(Op::DeleteRange(delete)) => self.steps.push(Step::DeleteRange(delete)),
                Some(Op::Txn(txn)) => self.open = Some(Conditions::new(txn)),
                None => {
                    self.lists.pop();
                    self.steps.push(Step::End);
                }
            }
        }
    }

    /// The revision at which the conditions are evaluated.
    pub(super) fn at(&self) -> Revision {
        self.at
    }

    /// The number of conditions evaluated so far.
    pub(super) fn compared(&self) -> u64 {
        self.compared
    }

    /// The steps to execute. The decision must be complete.
    pub(super) fn finish(self) -> Vec<Step> {
        assert!(self.lists.is_empty() && self.open.is_none(), "a decision is complete");
        self.steps
    }
}

fn oldest_read(txn: &Txn, compact_revision: i64) -> i64 {
    let revisions = txn.success.iter().chain(&txn.failure).map(|op| match op {
        Op::Range(range) if range.revision != 0 && range.revision >= compact_revision => {
            range.revision
        }
        Op::Txn(nested) => oldest_read(nested, compact_revision),
        _ => i64::MAX,
    });
    revisions.fold(i64::MAX, i64::min)
}

impl Conditions {
    fn new(txn: Txn) -> Self {
        Self {
            compares: txn.compares.into_iter(),
            current: None,
            success: txn.success,
            failure: txn.failure,
            compared: 0,
        }
    }

    /// Whether all conditions hold, once that is known.
    fn advance(
        &mut self,
        content: &Content,
        at: Revision,
        zones: &mut Zones,
        keys: &mut usize,
    ) -> Option<bool> {
        loop {
            if self.current.is_none() {
                self.current = self.compares.next().map(Condition::new);
            }
            let Some(condition) = &mut self.current else { return Some(true) };
            let holds = condition.advance(content, at, zones, keys)?;
            self.compared += 1;
            if !holds {
                return Some(false);
            }
            self.current = None;
        }
    }
}
