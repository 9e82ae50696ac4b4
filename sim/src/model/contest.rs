//! Locks and elections as queues: first come, first served.
//!
//! A contender joins the end of the queue of a name when his key is created, and leaves it when that
//! is removed. The one at the head holds the lock, or leads; so there is never a second one.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_core::store::v3::Record;

use super::v3::Change;

/// One attempt to get a lock, or to be elected.
#[derive(Clone, Copy, Debug)]
pub struct Contender {
    /// What is contended for.
    pub name: &'static str,
    /// Positive, and used for no other attempt.
    pub lease: i64,
}

impl Contender {
    /// His key in the queue.
    #[must_use]
    pub fn key(self) -> Bytes {
        format!("{}/{:x}", self.name, self.lease).into()
    }
}

/// The queues of all names.
#[derive(Debug, Default)]
pub struct Model {
    queues: BTreeMap<Vec<u8>, Vec<Record>>,
    /// By which revision each key joined, also if it has left.
    joined: BTreeMap<Vec<u8>, i64>,
}

impl Model {
    /// A key has changed, which may be a contender's.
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

    /// Who holds the lock, or leads.
    #[must_use]
    pub fn head(&self, name: &str) -> Option<&Record> {
        self.queues.get(name.as_bytes())?.first()
    }

    /// The revision by which he joined, if he ever did: his fencing token.
    #[must_use]
    pub fn joined(&self, contender: Contender) -> Option<i64> {
        self.joined.get(&contender.key()[..]).copied()
    }

    /// Whether he is at the head, with the key that he joined with, and under his lease.
    #[must_use]
    pub fn is_held_by(&self, contender: Contender) -> bool {
        self.head(contender.name).is_some_and(|head| {
            Some(head.create_revision()) == self.joined(contender)
                && head.lease() == contender.lease
        })
    }

    /// Whether he was in the queue, and is no more.
    #[must_use]
    pub fn has_left(&self, contender: Contender) -> bool {
        let (key, queue) = (contender.key(), self.queues.get(contender.name.as_bytes()));
        self.joined(contender).is_some() && queue.into_iter().flatten().all(|it| it.key() != key)
    }
}
