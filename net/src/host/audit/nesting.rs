//! Marks the ranges that a nested transaction has skipped.
//!
//! An audit record lists the key ranges of all branches of a transaction. They are encoded when the request
//! arrives, but only the reply says which branches ran.

use quorra_core::replica::{Read, Request};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{self, Answer, Op};

/// What the record of a transaction with nested transactions keeps until the reply.
#[derive(Debug)]
pub(super) struct Nesting {
    shape: Shape,
    /// The position of each range's closing brace in the record's JSON.
    pub(super) ends: Vec<usize>,
}

/// A transaction without its keys and values.
#[derive(Debug)]
struct Shape {
    compares: usize,
    /// The operations for success and for failure. None for one that is not a transaction.
    branches: [Vec<Option<Self>>; 2],
}

impl Nesting {
    pub(super) fn of(request: &Request) -> Option<Box<Self>> {
        let (Request::Read(Read::V3ReadTxn { txn, .. })
        | Request::Write(Body::V3(v3::Write::Txn(txn)))) = request.asked()
        else {
            return None;
        };
        let is_nested = txn.success.iter().chain(&txn.failure).any(|it| matches!(it, Op::Txn(_)));
        is_nested.then(|| Box::new(Self { shape: Shape::of(txn), ends: Vec::new() }))
    }

    /// Adds `skipped` to the ranges that did not run although their outermost branch did.
    pub(super) fn mark(&self, ranges: &[u8], answer: &Answer) -> Vec<u8> {
        let mut skipped = Vec::new();
        self.shape.list_skipped(Some(answer), false, &mut skipped);
        let (mut marked, mut copied) = (Vec::with_capacity(ranges.len()), 0);
        for (&end, _) in self.ends.iter().zip(skipped).filter(|(_, is_skipped)| *is_skipped) {
            marked.extend_from_slice(&ranges[copied..end]);
            super::put(&mut marked, "skipped", true);
            copied = end;
        }
        marked.extend_from_slice(&ranges[copied..]);
        marked
    }
}

impl Shape {
    fn of(txn: &v3::Txn) -> Self {
        let nested = |op: &Op| if let Op::Txn(txn) = op { Some(Self::of(txn)) } else { None };
        let branches = [&txn.success, &txn.failure].map(|ops| ops.iter().map(nested).collect());
        Self { compares: txn.compares.len(), branches }
    }

    /// Appends one flag for each range, in the order of `accesses::for_each`. `answer` is this transaction's
    /// result, or None if it did not run.
    fn list_skipped(&self, answer: Option<&Answer>, outermost_ran: bool, skipped: &mut Vec<bool>) {
        skipped.extend(std::iter::repeat_n(outermost_ran && answer.is_none(), self.compares));
        for (is_success, branch) in [true, false].into_iter().zip(&self.branches) {
            let answers = match answer {
                Some(Answer::Txn { succeeded, answers, .. }) if *succeeded == is_success => {
                    Some(answers)
                }
                _ => None,
            };
            for (position, operation) in branch.iter().enumerate() {
                let answer = answers.and_then(|all| all.get(position));
                match operation {
                    Some(nested) => {
                        nested.list_skipped(answer, outermost_ran || answers.is_some(), skipped);
                    }
                    None => skipped.push(outermost_ran && answers.is_none()),
                }
            }
        }
    }
}
