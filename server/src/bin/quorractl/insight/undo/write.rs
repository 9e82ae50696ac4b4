//! Writes the old values back, in one revision if the server's limits allow it.
//!
//! The first choice is one transaction that compares each key, which writes to other keys cannot disturb.
//! That costs three operations for a key. If the server refuses so many, a few comparisons guard ranges
//! of keys. The keys are written in batches only if that is too large as well, never because of other writers.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use prost::Message;
use quorra_net::grpc::Code;
use quorra_net::json;
use quorra_net::proto::{RequestOp, TxnRequest, TxnResponse};
use serde_json::json;

use super::{BATCH, ERROR, Reversal, Source, changed_since, encoded, number, read};
use crate::bulk_txn;
use crate::failure::Failure;

/// Every server's gRPC layer accepts a message of this size.
const BATCH_BYTES: usize = 512 << 10;
/// The most attempts at a transaction with range comparisons, which fail when another client writes to a
/// range.
const ATTEMPTS_MAX: usize = 20;
/// The most range comparisons in one transaction. They fit beside 4,000 writes within the default
/// `--max-txn-ops`.
const RANGES_MAX: usize = 30;
const CONTENDED: &str = "Error: other clients keep writing to the prefix, so nothing was changed. Pause \
                         them, or revert narrower prefixes";

/// The result of the writes.
#[derive(Default)]
pub(super) struct Done<'a> {
    pub(super) written: Vec<&'a Reversal>,
    /// Another client has changed these keys, so they were left alone.
    pub(super) lost: Vec<&'a Reversal>,
    /// The error that stopped the undo before all keys were handled.
    pub(super) failure: Option<Failure>,
    /// The writes were divided among several transactions.
    pub(super) is_split: bool,
    /// The failure may have come after some writes.
    pub(super) may_be_partial: bool,
}

enum WriteError {
    /// Nothing was written, and a smaller transaction may succeed.
    TooLarge(Failure),
    /// Nothing was written, because other clients keep writing to the range.
    Contended,
    Failed(Failure),
}

impl From<Failure> for WriteError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

struct Writer<'a, 'b> {
    source: &'b mut Source,
    bytes_max: usize,
    done: Done<'a>,
}

/// Performs `steps`, which are sorted by key, and were planned for `prefix` at the revision `present`.
/// No transaction of several keys is larger than `bytes_max`.
pub(super) fn carry_out<'a>(
    source: &mut Source,
    steps: &'a [Reversal],
    (prefix, present): (&[u8], i64),
    bytes_max: usize,
) -> Done<'a> {
    let mut writer = Writer { source, bytes_max, done: Done::default() };
    match writer.write(steps, prefix, present) {
        Ok(()) => {}
        Err(WriteError::Contended) => writer.done.failure = Some(Failure::new(ERROR, CONTENDED)),
        Err(WriteError::TooLarge(failure) | WriteError::Failed(failure)) => {
            writer.done.failure = Some(failure);
            writer.done.may_be_partial = true;
        }
    }
    writer.done
}

impl<'a> Writer<'a, '_> {
    fn write(
        &mut self,
        steps: &'a [Reversal],
        prefix: &[u8],
        present: i64,
    ) -> Result<(), WriteError> {
        match self.compare_each(steps) {
            Err(WriteError::TooLarge(_)) if steps.len() > 1 => {}
            outcome => return outcome,
        }
        match self.compare_range(steps, prefix, present) {
            Err(WriteError::TooLarge(_)) => {}
            outcome => return outcome,
        }
        eprintln!(
            "Warning: the changes exceed --max-txn-ops or --max-request-bytes, so the keys are \
             reverted in several revisions."
        );
        self.done.is_split = true;
        for batch in batches(steps) {
            match self.compare_each(batch) {
                Err(WriteError::TooLarge(_)) => {
                    batch.chunks(1).try_for_each(|step| self.compare_each(step))?;
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }

    fn compare_each(&mut self, steps: &'a [Reversal]) -> Result<(), WriteError> {
        let request = match steps {
            [] => return Ok(()),
            [step] => guarded(step),
            _ => {
                self.check_size(steps)?;
                bulk_txn::all(steps.iter().map(guarded).map(bulk_txn::nested).collect())
            }
        };
        let response = self.send(&request)?;
        self.record(steps, &response);
        Ok(())
    }

    fn compare_range(
        &mut self,
        steps: &'a [Reversal],
        prefix: &[u8],
        mut checked: i64,
    ) -> Result<(), WriteError> {
        self.check_size(steps)?;
        let first = Bytes::from(steps[0].key.clone());
        let end = Bytes::from([&steps[steps.len() - 1].key[..], &[0]].concat());
        let count =
            json!({ "key": encoded(&first), "range_end": encoded(&end), "count_only": true });
        let (mut left, mut lost) = (Vec::from_iter(steps), Vec::new());
        let mut busy = BTreeSet::new();
        for attempt in 0..ATTEMPTS_MAX {
            let counted = self.source.call("kv/range", &count)?;
            let now = number(&counted["header"]["revision"]);
            if now > checked {
                let changed = self.changed(&left, prefix, (checked, now))?;
                lost.extend(left.extract_if(.., |step| changed.contains(&step.key)));
                busy.extend(changed);
                checked = now;
            }
            // A range comparison cannot see deletions. So a key with a lease gets its own comparison, or a
            // lock that was just released would be recreated.
            let operations = left.iter().map(|step| match step.lease {
                0 => operation(step),
                _ => bulk_txn::nested(guarded(step)),
            });
            let range = (first.clone(), end.clone());
            let mut request = bulk_txn::if_range_at(range, now, operations.collect());
            // Retries compare several ranges, to avoid the keys that other clients are writing. The first
            // attempt compares only one, so only its size decides whether the undo must be split.
            if attempt > 0 {
                let ranges = ranges_around(&left, &busy).into_iter();
                request.compare = ranges.map(|range| bulk_txn::no_put_after(range, now)).collect();
            }
            let response = match self.send(&request) {
                Err(WriteError::TooLarge(_)) if attempt > 0 => {
                    busy.clear();
                    continue;
                }
                response => response?,
            };
            if response.succeeded {
                // Detect deletions just before the transaction, which the comparisons cannot see. With
                // several ranges, keys may also have been created between them, so the key count proves
                // nothing.
                let has_restored_deleted = if request.compare.len() > 1 {
                    let before = response.header.as_ref().map_or(now, |it| it.revision - 1);
                    before > now
                        && self.changed(&left, prefix, (now, before)).is_ok_and(|changed| {
                            left.iter().any(|step| changed.contains(&step.key))
                        })
                } else {
                    bulk_txn::count_before(&response) < Some(number(&counted["count"]))
                };
                if has_restored_deleted {
                    eprintln!(
                        "Warning: another client deleted keys just after revision {now}. Some of \
                         them may have been restored."
                    );
                }
                self.done.lost = lost;
                self.record(left, &response);
                return Ok(());
            }
        }
        Err(WriteError::Contended)
    }

    /// The keys of `prefix` that changed between two revisions. If the server cannot list the changes, only
    /// the keys of `steps` are checked.
    fn changed(
        &mut self,
        steps: &[&Reversal],
        prefix: &[u8],
        (from, to): (i64, i64),
    ) -> Result<BTreeSet<Vec<u8>>, Failure> {
        if let Ok(changed) = changed_since(self.source, prefix, true, (from, to)) {
            return Ok(changed);
        }
        // The history has been compacted, or the server is etcd, which cannot list it.
        let (mut changed, mut rest) = (BTreeSet::new(), steps);
        while !rest.is_empty() {
            let keys = Vec::from_iter(rest.iter().take(BATCH).map(|step| step.key.clone()));
            let found = read(self.source, &keys, to)?;
            for (step, pair) in rest.iter().zip(&found) {
                if number(&pair["mod_revision"]) != step.now {
                    changed.insert(step.key.clone());
                }
            }
            rest = &rest[found.len()..];
        }
        Ok(changed)
    }

    fn check_size(&self, steps: &[Reversal]) -> Result<(), WriteError> {
        let size = |step: &Reversal| step.key.len() + step.then.as_ref().map_or(0, Vec::len);
        if steps.iter().map(size).sum::<usize>() > self.bytes_max {
            let text = "Error: the changes exceed --max-request-bytes";
            return Err(WriteError::TooLarge(Failure::new(ERROR, text)));
        }
        Ok(())
    }

    fn record(&mut self, steps: impl IntoIterator<Item = &'a Reversal>, response: &TxnResponse) {
        for (step, is_written) in steps.into_iter().zip(bulk_txn::performed(response)) {
            if is_written { &mut self.done.written } else { &mut self.done.lost }.push(step);
        }
    }

    fn send(&mut self, request: &TxnRequest) -> Result<TxnResponse, WriteError> {
        let mut text = BytesMut::new();
        json::put(&mut text, request);
        let body = serde_json::from_slice(&text).expect("it was written as JSON");
        let response = self.source.try_call("kv/txn", &body).map_err(|error| match error.code {
            Some(Code::InvalidArgument) => WriteError::TooLarge(error.failure),
            // For a small request, this code means that the cluster is out of space.
            Some(Code::ResourceExhausted) if request.encoded_len() > BATCH_BYTES => {
                WriteError::TooLarge(error.failure)
            }
            _ => WriteError::Failed(error.failure),
        })?;
        let invalid = |reason| Failure::new(ERROR, format!("Error: invalid response: {reason}"));
        Ok(json::read(response.to_string().as_bytes()).map_err(invalid)?)
    }
}

/// Ranges that cover all `steps`, and leave out as many of the `busy` keys as [`RANGES_MAX`] allows.
fn ranges_around(steps: &[&Reversal], busy: &BTreeSet<Vec<u8>>) -> Vec<(Bytes, Bytes)> {
    let mut ranges = Vec::<(Bytes, Bytes)>::new();
    for Reversal { key, .. } in steps {
        let (end, is_full) = (Bytes::from([&key[..], &[0]].concat()), ranges.len() == RANGES_MAX);
        match ranges.last_mut() {
            Some((_, last))
                if is_full || busy.range(last.to_vec()..key.clone()).next().is_none() =>
            {
                *last = end;
            }
            _ => ranges.push((key.clone().into(), end)),
        }
    }
    ranges
}

fn operation(step: &Reversal) -> RequestOp {
    bulk_txn::write(step.key.clone().into(), step.then.clone().map(Bytes::from), step.lease)
}

fn guarded(step: &Reversal) -> TxnRequest {
    bulk_txn::if_key_at(step.key.clone().into(), step.now, operation(step))
}

/// Splits the steps into batches that each fit in one transaction.
fn batches(steps: &[Reversal]) -> Vec<&[Reversal]> {
    let (mut batches, mut rest) = (Vec::new(), steps);
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |step: &&Reversal| {
            bytes += step.key.len() * 2 + step.then.as_ref().map_or(0, Vec::len);
            bytes <= BATCH_BYTES
        };
        let count = rest.iter().take(BATCH).take_while(fits).count().max(1);
        let (batch, behind) = rest.split_at(count);
        batches.push(batch);
        rest = behind;
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_holds_what_servers_take() {
        let step =
            |bytes| Reversal { key: b"k".to_vec(), now: 1, then: Some(vec![0; bytes]), lease: 0 };
        let counts =
            |steps: &[Reversal]| batches(steps).iter().map(|it| it.len()).collect::<Vec<_>>();
        assert_eq!(
            counts(&[step(1 << 20), step(300 << 10), step(100 << 10), step(200 << 10)]),
            [1, 2, 1]
        );
        let many: Vec<_> = (0..120).map(|_| step(1)).collect();
        assert_eq!(counts(&many), [50, 50, 20]);
        assert!(counts(&[]).is_empty());
    }
}
