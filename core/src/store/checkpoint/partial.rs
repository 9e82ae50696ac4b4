//! Makes a state of the intact chunks of a damaged checkpoint. It has the newest version of each key, and
//! no history.

use alloc::rc::Rc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bytes::Bytes;

use super::chunk_search::{Part, Section, parts};
use super::gaps::Gaps;
use super::{MAGIC, VERSION, kind};
use crate::codec::{DecodeError, Reader};
use crate::format::Level;
use crate::raft::{Index, Position, Term};
use crate::store::live_import::Progress;
use crate::store::state::{ClusterMetadata, State};
use crate::store::v2::auth::PasswordHash;
use crate::store::v3::{Interval, Lease, LeaseId, Pair, fragment};
use crate::store::{v2, v3};

#[derive(Default)]
struct Collected {
    /// The last entry, the revision and the format version.
    header: Option<(Position, i64, u8)>,
    metadata: ClusterMetadata,
    leases: Vec<(LeaseId, Lease)>,
    /// The newest change of each v3 key, which may be a deletion, sorted by key.
    pairs: Vec<Pair>,
    /// Where a range of missing keys begins, until the next intact key ends it.
    missing_from: Option<Bytes>,
    v2: v2::Loader,
    gaps: Gaps,
}

/// Loads what is intact in `file`.
///
/// `index` is from the file's name, and the term is zero if the header is lost. Returns None if no data is
/// left, no chunk is damaged, or an intact chunk cannot be decoded.
pub(crate) fn load(
    file: &Bytes,
    index: Index,
    slice_keys: usize,
) -> Option<(Position, State, Gaps)> {
    let (mut found, parts) = (Collected::default(), parts(file));
    // If all checksums match, nothing says which part is wrong.
    parts.iter().find(|part| matches!(part, Part::Damage(_)))?;
    for part in parts {
        match part {
            Part::Chunk(kind, content) => found.add(kind, &mut Reader::new(content)).ok()?,
            Part::Damage(sections) => found.lose(&sections),
        }
    }
    let at = found.header.map_or(Position { term: Term(0), index }, |(at, ..)| at);
    found.finish(slice_keys).map(|(state, gaps)| (at, state, gaps))
}

impl Collected {
    fn add(&mut self, kind: u8, content: &mut Reader) -> Result<(), DecodeError> {
        match kind {
            kind::HEADER => {
                let (magic, version) = (content.bytes(MAGIC.len())?, content.u8()?);
                if magic != MAGIC[..] || version > VERSION {
                    return Err(content.error("the snapshot has an unknown version"));
                }
                let (index, term) = (Index(content.u64()?), Term(content.u64()?));
                let (revision, _compacted) = (content.i64()?, content.i64()?);
                self.metadata = ClusterMetadata::read(content, version)?;
                self.header = Some((Position { term, index }, revision, version));
            }
            kind::LEVEL => {
                self.metadata.level = Level::read(content)?;
                self.metadata.is_v2_closed = content.flag()?;
            }
            kind::V3_AUTH => self.metadata.auth = Rc::new(v3::auth::record::read_all(content)?),
            kind::IMPORT => self.metadata.live_import = Some(Progress::read(content)?),
            kind::LEASES => self.leases.extend(fragment::leases(content)?),
            kind::V3 | kind::V3_REST => self.add_keys(kind == kind::V3_REST, content)?,
            // An intact chunk can fail to load, because its v2 events may refer to events in a damaged chunk.
            kind::V2 => self.gaps.lacks_v2_keys |= self.v2.load(content).is_err(),
            _ => {}
        }
        Ok(())
    }

    fn add_keys(&mut self, continues: bool, content: &mut Reader) -> Result<(), DecodeError> {
        let version = self.header.map_or(VERSION, |(.., version)| version);
        let mut pairs = fragment::last_changes(content, version)?;
        let superseded = self.pairs.pop_if(|_| continues && self.missing_from.is_none());
        if let Some((earlier, first)) = superseded.zip(pairs.first_mut()) {
            first.key = earlier.key;
        }
        for pair in pairs.into_iter().filter(|pair| !pair.key.is_empty()) {
            if let Some(from) = self.missing_from.take().filter(|from| *from < pair.key) {
                self.gaps.missing.push(Interval::Between(from, pair.key.clone()));
            }
            self.pairs.push(pair);
        }
        Ok(())
    }

    fn lose(&mut self, sections: &RangeInclusive<Section>) {
        let gaps = &mut self.gaps;
        gaps.lacks_v3_users |= sections.contains(&Section::Users) && self.metadata.auth.is_new();
        gaps.lacks_leases |= sections.contains(&Section::Leases);
        gaps.lacks_v2_keys |= sections.contains(&Section::V2);
        gaps.lacks_v2_users |= gaps.lacks_v2_keys && !self.v2.has_all_users();
        if sections.contains(&Section::V3) && self.missing_from.is_none() {
            // The damaged chunk may have held newer versions of the last key.
            let last = self.pairs.pop().map(|pair| pair.key);
            self.missing_from = Some(last.unwrap_or_else(|| Bytes::from_static(&[0])));
        }
    }

    fn finish(self, slice_keys: usize) -> Option<(State, Gaps)> {
        let Self { header, metadata, leases, mut pairs, missing_from, v2, mut gaps } = self;
        gaps.missing.extend(missing_from.map(Interval::From));
        let newest = pairs.iter().map(|pair| pair.mod_revision).max();
        let revision = header.map(|(_, revision, _)| revision).or(newest)?;
        gaps.exact_until = header.is_none().then_some(revision);
        let mut v3 = v3::Store::starting_at(revision, slice_keys)?;
        leases.into_iter().try_for_each(|(id, lease)| v3.grant(id, lease)).ok()?;
        pairs.retain(|pair| pair.version > 0);
        pairs.sort_by_key(|pair| (pair.mod_revision, pair.sub));
        let used = pairs.iter().filter(|pair| pair.lease != 0).map(|pair| LeaseId(pair.lease));
        let lost = Vec::from_iter(
            used.filter(|id| v3.lease(*id).is_none()).map(|id| (id, Gaps::LEASE_TTL)),
        );
        v3.adopt_grants(&lost);
        v3.adopt_base(&pairs).ok()?;
        let v2 = v2.finish_partial().ok().filter(|_| !gaps.lacks_v2_users);
        gaps.lacks_v2_users = v2.is_none();
        gaps.lacks_v2_keys |= v2.is_none();
        Some((State::restored((v2.unwrap_or_default(), v3), metadata, slice_keys), gaps))
    }
}

/// Enables authentication in each API (v2, v3) whose users may be lost, with root as its only user. The
/// argument `root` is that user's password hash.
///
/// The caller must have skipped the log entries that change the users or roles of such an API.
pub(crate) fn lock(state: &mut State, gaps: &Gaps, root: &PasswordHash) {
    if gaps.lacks_v3_users {
        use v3::auth::{Change, ROOT};
        let mut auth = v3::auth::Auth::default();
        for change in [
            Change::AddUser { name: ROOT.into(), hash: Some(root.clone()) },
            Change::AddRole(ROOT.into()),
            Change::GrantRole { user: ROOT.into(), role: ROOT.into() },
            Change::Enable,
        ] {
            auth.apply(&change).expect("there are no other users");
        }
        state.metadata_mut().auth = Rc::new(auth);
    }
    if gaps.lacks_v2_users {
        use v2::auth::{Change, GUEST, Permissions, ROOT};
        for change in [
            Change::CreateUser { name: ROOT.into(), hash: Some(root.clone()), roles: Vec::new() },
            Change::CreateRole(GUEST.into(), Permissions::default()),
            Change::Enable,
        ] {
            state.v2_mut().change_auth(&change).expect("there are no other users");
        }
    }
}
