//! Locks and elections, modeled as FIFO queues.
//!
//! A contender joins the queue of a name when its key is created, and leaves when the key is deleted. The
//! contender at the head holds the lock or is the leader, so there is at most one holder.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_core::store::v3::Record;

use super::v3::Change;

/// One attempt to get a lock, or to be elected.
#[derive(Clone, Copy, Debug)]
pub struct Contender {
    /// The name of the lock or election.
    pub name: &'static str,
    /// The lease ID, which is positive and unique to this attempt.
    pub lease: i64,
}

impl Contender {
    /// The contender's key in the queue.
    #[must_use]
    pub fn key(self) -> Bytes {
        format!("{}/{:x}", self.name, self.lease).into()
    }
}

/// The queues of all names.
#[derive(Debug, Default)]
pub struct Model {
    queues: BTreeMap<Vec<u8>, Vec<Record>>,
    /// The revision at which each key first joined its queue. Kept after the key is deleted.
    joined: BTreeMap<Vec<u8>, i64>,
}

impl Model {
    /// Updates the queues for a changed key, which may be a contender's.
    pub fn follow(&mut self, Change { is_removal, record }: Change) {
        let Some(slash) = record.key().iter().position(|byte| *byte == b'/') else { return };
        let queue = self.queues.entry(record.key()[..slash].to_vec()).or_default();
        match queue.iter().position(|other| other.key() == record.key()) {
            Some(place) if is_removal => drop(queue.remove(place)),
            Some(place) => queue[place] = record,
            None => {
                self.joined.entry(record.key().to_vec()).or_insert_with(|| record.mod_revision());
                queue.push(record);
            }
        }
    }

    /// The record of the lock holder or election leader.
    #[must_use]
    pub fn head(&self, name: &str) -> Option<&Record> {
        self.queues.get(name.as_bytes())?.first()
    }

    /// The revision at which the contender joined, if it ever did. This is its fencing token.
    #[must_use]
    pub fn joined(&self, contender: Contender) -> Option<i64> {
        self.joined.get(&contender.key()[..]).copied()
    }

    /// Whether the contender is at the head of its queue, with its original key and its own lease.
    #[must_use]
    pub fn is_held_by(&self, contender: Contender) -> bool {
        self.head(contender.name).is_some_and(|head| {
            Some(head.create_revision()) == self.joined(contender)
                && head.lease() == contender.lease
        })
    }

    /// Whether the contender has joined its queue and left it again.
    #[must_use]
    pub fn has_left(&self, contender: Contender) -> bool {
        let (key, queue) = (contender.key(), self.queues.get(contender.name.as_bytes()));
        self.joined(contender).is_some() && queue.into_iter().flatten().all(|it| it.key() != key)
    }
}
