//! A simulated backup target. The production code reaches it through [`Store`].
//!
//! A *piece* is a backup file: a full backup or a run of log entries. A *series* is a chain of pieces without
//! gaps. A *task* is one job of a member at the target, such as an upload.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorra_core::backup::{
    self, Catalog, Done, Fault, Fetch, Goal, KeyRing, Listing, Parts, Piece, PointName, Request,
    Series, Store, Take, Task,
};
use quorra_core::disk::DiskRead;

use crate::chance::{Chance, nanos};
use crate::disk::Disk;

/// Encryption is simulated by a tag with this number.
pub(crate) type Key = u64;

pub(crate) struct Object {
    pub(crate) bytes: Bytes,
    key: Option<Key>,
    pub(crate) created: u64,
}

/// What a request has done to the target.
#[derive(Debug)]
pub(crate) enum Change {
    Created(String, Option<Key>),
    Deleted(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    List,
    Read,
    Write,
    Delete,
}

pub(crate) struct Target {
    pub(crate) objects: BTreeMap<String, Object>,
    /// How many requests in 1,000 are throttled. Responses are lost at the same rate.
    pub(crate) failure_rate: u64,
    /// The target rejects any write, even an empty one, after which it would hold more bytes than this.
    pub(crate) quota: Option<usize>,
    /// Retention has deleted files although the quota rejected its *floor marker*, the empty file that
    /// records up to which index it deletes. Without that marker, the deletions may look like data loss.
    pub(crate) lacks_floor: bool,
    /// For this many nanoseconds after its creation, an object can be neither deleted nor replaced.
    pub(crate) protection: u64,
    /// An object that can be neither deleted nor replaced, whatever its age.
    pub(crate) held: Option<String>,
    /// Uploads of full backups fail, as if they took too long.
    pub(crate) rejects_fulls: bool,
    /// When the current outage ends, and which kind of request it denies. `None` denies all kinds.
    outage: (u64, Option<Verb>),
    chance: Chance,
}

impl Target {
    pub(crate) fn new(chance: Chance) -> Self {
        Self {
            objects: BTreeMap::new(),
            failure_rate: 0,
            quota: None,
            lacks_floor: false,
            protection: 0,
            held: None,
            rejects_fulls: false,
            outage: (0, None),
            chance,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.objects.values().map(|object| object.bytes.len()).sum()
    }

    pub(crate) fn catalog(&self) -> Catalog {
        Catalog::of(self.objects.keys().map(String::as_str))
    }

    /// Whether a full backup of this series is encrypted with this key.
    pub(crate) fn has_full_with(&self, series: Series, key: Key) -> bool {
        self.catalog().fulls(series).any(|full| self.objects[&full.to_string()].key == Some(key))
    }

    /// Puts the target `excess` bytes over its quota, and protects the first piece of `series` from
    /// deletion.
    pub(crate) fn fill(&mut self, series: Series, excess: usize) {
        self.held = self.catalog().pieces_of(series).first().map(Piece::to_string);
        self.quota = Some(self.bytes() - excess);
    }

    /// A client that can decrypt with any of `keys`, and encrypts with the last one.
    pub(crate) fn client<'a>(&'a mut self, now: u64, keys: &'a [Key]) -> Client<'a> {
        Client {
            target: self,
            now,
            keys,
            denied: None,
            changes: Vec::new(),
            rejected_floors: Vec::new(),
        }
    }

    /// How long a task takes to reach the target, in nanoseconds.
    pub(crate) fn latency(&mut self) -> u64 {
        let longest = if self.chance.per_mille(self.failure_rate) { 3_000 } else { 10 };
        self.chance.between(1, longest * 1_000_000)
    }
}

/// The request of an operator who copies the name of a restore point from the error of a refused restore.
pub(crate) fn as_advised(offer: PointName) -> Request {
    let name = PointName::parse(&offer.to_string()).expect("a printed name can be read");
    Request::new(Goal::Point(name))
}

/// A task on its way to the target. It takes effect even if its member has crashed or was deposed.
#[derive(Debug)]
pub(crate) struct Pending {
    task: Task,
    checkpoint: Option<Bytes>,
}

impl Pending {
    /// Reads the checkpoint at once, to model an open file that stays readable after it is removed.
    pub(crate) fn new(task: Task, disk: &Disk) -> Self {
        let read = |file| disk.read(DiskRead { file, offset: 0, length: u32::MAX.into() }).ok();
        Self { checkpoint: task.checkpoint().and_then(read), task }
    }

    pub(crate) fn perform(mut self, mut client: Client<'_>) -> (Done, Vec<Change>) {
        let mut read = || {
            self.checkpoint.as_mut().map(std::mem::take).ok_or_else(|| "it is unreadable".into())
        };
        let done = backup::perform(self.task, &mut client, &mut read);
        let has_deleted = client.changes.iter().any(|it| matches!(it, Change::Deleted(_)));
        client.target.lacks_floor |= has_deleted && !client.rejected_floors.is_empty();
        (done, client.changes)
    }
}

pub(crate) struct Client<'a> {
    target: &'a mut Target,
    now: u64,
    keys: &'a [Key],
    /// An object that this client may not read.
    pub(crate) denied: Option<String>,
    changes: Vec<Change>,
    rejected_floors: Vec<String>,
}

impl Client<'_> {
    /// Decides whether a request, or its response, gets through.
    fn transmit(&mut self, verb: Verb) -> Result<(), Fault> {
        let Target { failure_rate, outage, chance, .. } = self.target;
        if *failure_rate == 0 {
            return Ok(());
        }
        if self.now >= outage.0 && chance.per_mille(*failure_rate / 10) {
            let verb = chance.pick(&[Verb::List, Verb::Read, Verb::Write, Verb::Delete]);
            *outage = (self.now + nanos(chance.spell()), chance.per_mille(600).then_some(verb));
        }
        if self.now < outage.0 && outage.1.is_none_or(|denied| denied == verb) {
            return Err(Fault::Unavailable("access denied".into()));
        }
        match chance.per_mille(*failure_rate) {
            true => Err(Fault::Unavailable("slow down".into())),
            false => Ok(()),
        }
    }

    fn get(&mut self, name: &str) -> Result<&Object, Fault> {
        self.transmit(Verb::Read)?;
        if self.denied.as_deref() == Some(name) {
            return Err(Fault::Unavailable("access denied".into()));
        }
        self.target.objects.get(name).ok_or(Fault::Missing)
    }

    fn check_unprotected(&self, name: &str) -> Result<(), Fault> {
        let Target { objects, protection, held, .. } = &*self.target;
        let is_young =
            objects.get(name).is_some_and(|it| self.now.saturating_sub(it.created) < *protection);
        match is_young || held.as_deref() == Some(name) {
            true => Err(Fault::Unavailable("the object is protected".into())),
            false => Ok(()),
        }
    }

    fn put(&mut self, name: String, bytes: Bytes, key: Option<Key>) -> Result<(), Fault> {
        self.transmit(Verb::Write)?;
        self.check_unprotected(&name)?;
        if self.target.quota.is_some_and(|quota| self.target.bytes() + bytes.len() > quota) {
            self.rejected_floors.extend(name.contains("-floor-").then_some(name));
            return Err(Fault::Full("the quota is exceeded".into()));
        }
        self.rejected_floors.retain(|floor| *floor != name);
        self.target.objects.insert(name.clone(), Object { bytes, key, created: self.now });
        self.changes.push(Change::Created(name, key));
        self.transmit(Verb::Write)
    }
}

impl Fetch for Client<'_> {
    fn fetch(&mut self, piece: &Piece, take: Take<'_>) -> Result<(), Fault> {
        let keys = self.keys;
        let object = self.get(&piece.to_string())?;
        if let Some(key) = object.key.filter(|key| !keys.contains(key)) {
            return Err(Fault::Locked(format!("it needs key {key}")));
        }
        let mut rest = object.bytes.clone();
        take(rest.split_to(rest.len() / 2)).map_err(Fault::Damaged)?;
        self.transmit(Verb::Read)?;
        take(rest).map_err(Fault::Damaged)
    }

    fn pause(&mut self, time: Duration) {
        self.now += nanos(time);
    }
}

impl Store for Client<'_> {
    fn reload_keys(&mut self) -> Result<KeyRing, String> {
        let known = Vec::from_iter(self.keys.iter().map(Key::to_string));
        Ok(known.last().map(|current| KeyRing::new(current, &known, true)).unwrap_or_default())
    }

    fn prepare(&mut self) -> Result<(), Fault> {
        self.transmit(Verb::Write)
    }

    fn files(&mut self) -> Result<Listing, Fault> {
        self.transmit(Verb::List)?;
        let objects = self.target.objects.iter();
        Ok(objects.map(|(name, object)| (name.clone(), object.bytes.len() as u64)).collect())
    }

    fn write(&mut self, piece: &Piece, parts: Parts<'_>) -> Result<(), Fault> {
        if self.target.rejects_fulls && piece.taken().is_some() {
            return Err(Fault::Unavailable("timed out".into()));
        }
        let mut bytes = Vec::new();
        while let part @ [_, ..] = &parts().map_err(Fault::Unavailable)?[..] {
            bytes.extend_from_slice(part);
        }
        let key = piece.is_encrypted.then(|| *self.keys.last().expect("encryption needs a key"));
        self.put(piece.to_string(), bytes.into(), key)
    }

    fn inspect(&mut self, piece: &Piece) -> Result<u64, Fault> {
        Ok(self.get(&piece.to_string())?.bytes.len() as u64)
    }

    fn touch(&mut self, name: &str) -> Result<(), Fault> {
        self.put(name.into(), Bytes::new(), None)
    }

    fn peek(&mut self, name: &str) -> Result<(), Fault> {
        self.get(name).map(drop)
    }

    fn delete(&mut self, name: &str) -> Result<(), Fault> {
        self.transmit(Verb::Delete)?;
        self.check_unprotected(name)?;
        self.changes.extend(self.target.objects.remove(name).map(|_| Change::Deleted(name.into())));
        self.transmit(Verb::Delete)
    }
}
