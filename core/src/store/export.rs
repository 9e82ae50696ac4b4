//! Streams the state as an etcd snapshot file, while the store continues to accept writes.
//!
//! The file is a point-in-time view: the history is pinned, and leases, alarms and metadata are copied at the
//! start. It is generated on demand, in two passes. The first only counts pages, because the meta pages at
//! the start hold the total. The second writes them. So a slow client costs only a cursor and the tree's open
//! pages, however large the store is.
//!
//! ```text
//! alarm auth authRoles authUsers cluster key lease members members_removed meta
//! ```
//!
//! These are etcd's buckets. Those that describe the cluster are empty, because a restored cluster has new
//! members. Two buckets of Quorra's follow, which etcd preserves but ignores. `quorra_v2` holds v2 keys,
//! users and roles as one byte stream, in numbered pieces of one page each, and is empty if v2 is excluded.
//! `quorra_history` holds the time and author of each revision.

use alloc::rc::Rc;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::State;
use super::bolt::{self, PAGE_BYTES, Pages, Tree};
use super::v2::Dump;
use super::v3::auth::{Access, Auth, Permission, User};
use super::v3::{self, Authors, Journal, LeaseId, LeaseTable, Pin};
use super::{alarm, authorship};
use crate::codec::Write;
use crate::plant::Bug;
use crate::raft::Position;
use crate::time::Instant;

/// The bucket of the v2 store.
pub(super) const V2_BUCKET: &str = "quorra_v2";
/// The size of a piece of the v2 stream: a page, less its header, one element and the 8-byte key.
const V2_PIECE_BYTES: usize = PAGE_BYTES - 16 - 16 - 8;

/// The buckets of etcd 3.5 to 3.7 and Quorra's own, sorted by name.
const BUCKETS: [&str; 12] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    "key",
    "lease",
    "members",
    "members_removed",
    "meta",
    authorship::BUCKET,
    V2_BUCKET,
];

/// The maximum number of records that one call of `take` visits.
const VISITS_MAX: usize = 500;
/// The limit on output that is generated ahead of the reader. One large record may exceed it.
const AHEAD_BYTES: usize = 64 << 10;
/// The length of [`Export::checksum`].
pub const CHECKSUM_BYTES: usize = 32;

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Which APIs' keys and users a snapshot includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only v3, like a snapshot of etcd.
    V3,
    /// Both v2 and v3.
    Both,
}

/// A point-in-time snapshot file, which the caller reads sequentially.
#[derive(Debug)]
pub struct Export {
    pin: Pin,
    v2: Option<Dump>,
    authors: Rc<Authors>,
    source: authorship::SourceCluster,
    leases: LeaseTable,
    /// The names and contents of the small buckets, copied at the start.
    others: Vec<(&'static str, Pairs)>,
    pass: Pass,
    /// How many pages there are, once they are counted.
    pages: Option<u64>,
    /// Output that was generated but not taken yet.
    ahead: Bytes,
    /// The number of bytes of the file that have not been taken yet.
    left: u64,
    digest: Sha256,
}

/// The progress of one pass over all buckets.
#[derive(Debug)]
struct Pass {
    pages: Pages,
    /// The root page of each completed bucket, or None for an empty one.
    roots: Vec<Option<u64>>,
    /// The tree of the current bucket.
    tree: Tree,
    journal: Journal,
    /// The revision of the last record that was written.
    last_revision: i64,
    /// The second walk through the history, for times and authors.
    authorships: Option<(Journal, authorship::Writer)>,
    /// The last lease that was written.
    last_lease: Option<LeaseId>,
    /// The number of v2 pieces written so far. `piece` buffers the next one.
    pieces: u64,
    piece: Vec<u8>,
}

impl Pass {
    fn new(pin: &Pin, pages: Pages) -> Self {
        let (roots, tree) = (Vec::new(), Tree::default());
        Self {
            pages,
            roots,
            tree,
            journal: Journal::of(pin),
            last_revision: 1,
            authorships: None,
            last_lease: None,
            pieces: 0,
            piece: Vec::new(),
        }
    }
}

impl Export {
    /// Begins a snapshot of the current state, whose last applied entry is `at`. Returns None while a store
    /// is busy with cleanup, so try again later: see [`v3::Store::pin`].
    #[must_use]
    pub fn of(state: &State, at: Position, scope: Scope, owner: u64, now: Instant) -> Option<Self> {
        let pin = state.v3().pin(owner, now)?;
        let v2 = match scope {
            Scope::V3 => None,
            // The v2 API is off by default here and has no data, so leave it out. The file is then restored
            // like one of etcd's, which keeps that API off.
            Scope::Both if state.is_v2_closed() && state.v2().is_empty() => None,
            Scope::Both => Some(Dump::of(state.v2())?),
        };
        let leases = state.v3().lease_table().clone();
        let others = Vec::from([
            ("alarm", alarms(state.alarms())),
            ("auth", auth(state.v3_auth())),
            ("authRoles", roles(state.v3_auth())),
            ("authUsers", users(state.v3_auth())),
            ("meta", marks(&pin, at)),
        ]);
        let pass = Pass::new(&pin, Pages::counted());
        let (ahead, digest) = (Bytes::new(), Sha256::new());
        let authors = Rc::clone(&state.metadata().authors);
        let source = authorship::SourceCluster {
            is_backed_up: state.backup_record().is_some(),
            level: state.level(),
        };
        Some(Self {
            pin,
            v2,
            authors,
            source,
            leases,
            others,
            pass,
            pages: None,
            ahead,
            left: 0,
            digest,
        })
    }

    /// The pin that protects the snapshot's history from compaction. The export can continue as long as the
    /// store [is held](v3::Store::is_held_by) by it.
    #[must_use]
    pub fn pin(&self) -> &Pin {
        &self.pin
    }

    /// Whether the v2 store has changed so much that it has dropped the old versions which this snapshot
    /// needs. The export cannot continue then.
    #[must_use]
    pub fn is_overtaken(&self, state: &State) -> bool {
        self.v2.as_ref().is_some_and(|dump| !dump.is_of(state.v2()))
    }

    /// The number of bytes that remain to be taken. None during the counting pass.
    #[must_use]
    pub fn left(&self) -> Option<u64> {
        self.pages.map(|_| self.left)
    }

    /// An upper bound on the memory that the export uses in addition to the store.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let v2 = self.v2.as_ref().map_or(0, Dump::held_bytes);
        self.leases.bytes() + v2 + 2 * AHEAD_BYTES
    }

    /// Takes up to `bytes_max` further bytes of the file. An empty result means that the export needs more
    /// calls to produce them, or that it is complete.
    pub fn take(&mut self, state: &State, bytes_max: usize) -> Bytes {
        assert!(!self.is_overtaken(state), "a file is made of a moment that is known");
        let mut visits = VISITS_MAX;
        while self.pages.is_none() && visits > 0 {
            if self.advance(state, &mut visits) {
                self.begin_writing();
            }
        }
        while self.pages.is_some() && self.ahead.len() < bytes_max && visits > 0 {
            let is_complete = self.pass.roots.len() == BUCKETS.len();
            if is_complete || self.advance(state, &mut visits) {
                visits = 0;
            }
            let written = self.pass.pages.take();
            if !written.is_empty() {
                let ahead = mem::take(&mut self.ahead);
                self.ahead =
                    if ahead.is_empty() { written } else { [&ahead, &written[..]].concat() }.into();
            }
        }
        // Wait for a full block, except at the end: short blocks would need more messages.
        if self.ahead.len() < bytes_max && (self.ahead.len() as u64) < self.left {
            return Bytes::new();
        }
        let taken = self.ahead.split_to(bytes_max.min(self.ahead.len()));
        self.left -= taken.len() as u64;
        self.digest.update(&taken);
        taken
    }

    /// The SHA-256 of the whole file, which is appended to a snapshot.
    #[must_use]
    pub fn checksum(&self) -> [u8; CHECKSUM_BYTES] {
        assert!(self.left == 0 && self.pages.is_some(), "a checksum is of the whole file");
        self.digest.clone().finalize().into()
    }

    /// Ends the counting pass, and starts the output with the two meta pages.
    fn begin_writing(&mut self) {
        let pages = self.pass.pages.count();
        self.pages = Some(pages);
        self.left = pages * PAGE_BYTES as u64;
        self.pass = Pass::new(&self.pin, Pages::written());
        self.v2.iter_mut().for_each(Dump::rewind);
        let root = pages - 1;
        self.ahead = [bolt::meta(0, root, pages), bolt::meta(1, root, pages)].concat().into();
    }

    /// Continues the pass until `visits` is used up or enough output is buffered. Returns true once all
    /// buckets and the root page are complete.
    fn advance(&mut self, state: &State, visits: &mut usize) -> bool {
        while self.pass.pages.waiting() < AHEAD_BYTES {
            let Some(bucket) = BUCKETS.get(self.pass.roots.len()) else { return true };
            let is_complete = match *bucket {
                "key" => self.pass.put_history(&self.pin, state.v3(), visits),
                authorship::BUCKET => self.pass.put_authorships(
                    &self.pin,
                    &self.authors,
                    self.source,
                    state.v3(),
                    visits,
                ),
                V2_BUCKET => {
                    self.v2.as_mut().is_none_or(|dump| self.pass.put_v2(dump, state, visits))
                }
                "lease" if Bug::LateLeases.is_planted() => {
                    self.pass.put_leases(state.v3().lease_table(), visits)
                }
                "lease" => self.pass.put_leases(&self.leases, visits),
                name => {
                    let pairs = self.others.iter().find(|(other, _)| *other == name);
                    self.pass.put_pairs(pairs.map_or(&[][..], |(_, pairs)| pairs))
                }
            };
            if !is_complete {
                return false;
            }
            let root = mem::take(&mut self.pass.tree).finish(&mut self.pass.pages);
            self.pass.roots.push(root);
            if self.pass.roots.len() == BUCKETS.len() {
                let buckets: Vec<_> =
                    BUCKETS.into_iter().zip(self.pass.roots.iter().copied()).collect();
                let root = bolt::put_root(&mut self.pass.pages, &buckets);
                let is_last = self.pages.is_none_or(|pages| root == pages - 1);
                assert!(is_last, "what is written is what was counted");
                return true;
            }
        }
        false
    }
}

impl Pass {
    fn put_history(&mut self, pin: &Pin, store: &v3::Store, visits: &mut usize) -> bool {
        let Self { pages, tree, journal, last_revision, .. } = self;
        let is_complete = journal.advance(store, visits, |entry| {
            tree.push(pages, &entry.key(), entry.value_bytes(), |out| entry.put_value(out));
            *last_revision = entry.revision();
            pages.waiting() < AHEAD_BYTES
        });
        // After a restore with `--bump-revision`, the current revision has no record. But `etcdutl` bumps
        // from the newest record, so add one: a tombstone of the empty key, which no read, watch or hash
        // includes.
        if is_complete && *last_revision < pin.revision {
            let mut key = Vec::new();
            v3::put_revision(&mut key, pin.revision, 0);
            key.put_byte(b't');
            tree.push(pages, &key, 0, |_| {});
        }
        is_complete
    }

    fn put_authorships(
        &mut self,
        pin: &Pin,
        authors: &Authors,
        source: authorship::SourceCluster,
        store: &v3::Store,
        visits: &mut usize,
    ) -> bool {
        let Self { pages, tree, authorships, .. } = self;
        let (journal, writer) = authorships.get_or_insert_with(|| {
            (Journal::of(pin), authorship::Writer::begin(authors, source, tree, pages))
        });
        let is_complete = journal.advance(store, visits, |entry| {
            writer.add(entry.revision(), entry.authorship(), tree, pages);
            pages.waiting() < AHEAD_BYTES
        });
        if is_complete {
            writer.flush(tree, pages);
        }
        is_complete
    }

    fn put_leases(&mut self, leases: &LeaseTable, visits: &mut usize) -> bool {
        let Self { pages, tree, .. } = self;
        // The keys are big-endian lease IDs, so negative IDs sort last.
        let (positive, negative) = match self.last_lease.unwrap_or(LeaseId(0)) {
            last @ LeaseId(0..) => (last, None),
            last => (LeaseId(i64::MAX), Some(last)),
        };
        let negative = leases.behind(negative).take_while(|(id, _)| id.0 < 0);
        for (LeaseId(id), lease) in leases.behind(Some(positive)).chain(negative) {
            if *visits == 0 || pages.waiting() >= AHEAD_BYTES {
                return false;
            }
            *visits -= 1;
            let mut value = Vec::new();
            put_field(&mut value, 1, id.cast_unsigned());
            put_field(&mut value, 2, lease.ttl);
            put_field(&mut value, 3, lease.remaining);
            let put = |out: &mut Vec<u8>| out.put_bytes(&value);
            tree.push(pages, &id.to_be_bytes(), value.len(), put);
            self.last_lease = Some(LeaseId(id));
        }
        true
    }

    fn put_v2(&mut self, dump: &mut Dump, state: &State, visits: &mut usize) -> bool {
        let Self { pages, tree, pieces, piece, .. } = self;
        while *visits > 0 && pages.waiting() < AHEAD_BYTES {
            let is_complete = dump.read(state.v2(), visits, V2_PIECE_BYTES, piece);
            // Emit only full pieces, except the last. `visits` runs out at different points in the two
            // passes, which must still produce the same pages.
            if is_complete || piece.len() == V2_PIECE_BYTES {
                tree.push(pages, &pieces.to_be_bytes(), piece.len(), |out| out.put_bytes(piece));
                piece.clear();
                *pieces += 1;
                *visits = visits.saturating_sub(1);
            }
            if is_complete {
                return true;
            }
        }
        false
    }

    fn put_pairs(&mut self, pairs: &[(Vec<u8>, Vec<u8>)]) -> bool {
        for (key, value) in pairs {
            self.tree.push(&mut self.pages, key, value.len(), |out| out.put_bytes(value));
        }
        true
    }
}

/// The `alarm` bucket: each alarm is encoded as a key with an empty value.
fn alarms(alarms: &alarm::Alarms) -> Pairs {
    let mut pairs: Pairs = alarms
        .iter()
        .map(|alarm| {
            let mut key = Vec::new();
            put_field(&mut key, 1, alarm.member.0);
            put_field(&mut key, 2, if alarm.kind == alarm::Kind::Corrupt { 2 } else { 1 });
            (key, Vec::new())
        })
        .collect();
    pairs.sort_unstable();
    pairs
}

/// The `auth` bucket: whether authentication is enabled, and the auth revision.
fn auth(auth: &Auth) -> Pairs {
    let (enabled, revision) = (u8::from(auth.is_enabled()), auth.revision().max(1));
    let revision = (b"authRevision".to_vec(), revision.to_be_bytes().to_vec());
    Vec::from([(b"authEnabled".to_vec(), Vec::from([enabled])), revision])
}

/// The `authUsers` bucket: an `authpb.User` for each name.
fn users(auth: &Auth) -> Pairs {
    let user = |(name, user): (&str, &User)| {
        let mut out = Vec::new();
        put_text(&mut out, 1, name.as_bytes());
        if let Some(hash) = &user.hash {
            put_text(&mut out, 2, hash.0.as_bytes());
        }
        user.roles.iter().for_each(|role| put_text(&mut out, 3, role.as_bytes()));
        let mut options = Vec::new();
        put_field(&mut options, 1, u64::from(user.hash.is_none()));
        put_text(&mut out, 4, &options);
        (name.as_bytes().to_vec(), out)
    };
    auth.users().map(user).collect()
}

/// The `authRoles` bucket: an `authpb.Role` for each name.
fn roles(auth: &Auth) -> Pairs {
    let role = |(name, permissions): (&str, &[Permission])| {
        let mut out = Vec::new();
        put_text(&mut out, 1, name.as_bytes());
        for permission in permissions {
            let mut inner = Vec::new();
            let kind = match permission.access {
                Access::Read => 0,
                Access::Write => 1,
                Access::ReadWrite => 2,
            };
            put_field(&mut inner, 1, kind);
            put_text(&mut inner, 2, permission.key());
            put_text(&mut inner, 3, permission.end());
            put_text(&mut out, 2, &inner);
        }
        (name.as_bytes().to_vec(), out)
    };
    auth.roles().map(role).collect()
}

/// The `meta` bucket: the applied index and term, and the compaction revisions.
///
/// `storageVersion` is omitted, because etcd 3.6 does not start on a file marked 3.7, while every release
/// accepts an unmarked file.
fn marks(pin: &Pin, at: Position) -> Pairs {
    let mut pairs = Vec::from([(b"consistent_index".to_vec(), at.index.0.to_be_bytes().to_vec())]);
    let compactions = [
        (&b"finishedCompactRev"[..], pin.swept_revision),
        (b"scheduledCompactRev", pin.compact_revision),
    ];
    for (name, revision) in compactions.into_iter().filter(|(_, revision)| *revision >= 0) {
        let mut value = Vec::new();
        v3::put_revision(&mut value, revision, 0);
        pairs.push((name.to_vec(), value));
    }
    pairs.push((b"term".to_vec(), at.term.0.max(1).to_be_bytes().to_vec()));
    pairs
}

/// Writes a length-delimited protobuf field.
fn put_text(out: &mut Vec<u8>, field: u8, text: &[u8]) {
    out.put_byte(field << 3 | 2);
    out.put_block(text);
}

/// Writes a protobuf varint field, unless it is zero.
fn put_field(out: &mut Vec<u8>, field: u8, number: u64) {
    if number != 0 {
        out.put_byte(field << 3);
        out.put_varint(number);
    }
}

#[cfg(test)]
pub(in crate::store) mod tests;
