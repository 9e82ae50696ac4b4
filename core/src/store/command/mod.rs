//! Replicated commands and their byte layout.
//!
//! ```text
//! offset  0  1        9            17       25     33
//!         | version | member | incarnation | counter | stamp | user | tag | body |
//! ```
//!
//! The front has fixed offsets, so that a leader can recognise who forwarded a command and put its
//! own clock's stamp in without decoding the rest. What follows is lengths and values as
//! [`crate::codec`] writes them; a decoded command shares its keys and values with the entry.
//!
//! A member proposes a command only if the cluster's [format level](crate::format) allows it.
//!
//! All that the replica needs to know of a command is said here, by a `match` without a wildcard: its
//! bytes, its format level, who may ask for it, and what space it takes. What it does is said in
//! `state::application`.

mod v2;
mod v2_auth;
mod v3;
mod v3_auth;

use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::alarm::{self, Alarm};
use super::downgrade;
use super::membership::{Change, Member};
use super::v3::{LeaseCheckpoint, LeaseId};
use crate::codec::{DecodeError, Reader, Write};
use crate::format::{COMMAND_VERSION as VERSION, Level};
use crate::identity::{Incarnation, MemberId};
use crate::peer_key::{KEY_BYTES, PeerKey};
use crate::raft::{EntryKind, Index};
use crate::time::WallTime;

/// Where the leader's stamp lies: behind the version and the identity.
const STAMP_OFFSET: usize = 1 + 3 * 8;
/// The fixed front: version, identity and stamp.
const FRONT_BYTES: usize = STAMP_OFFSET + 8;

/// By what a proposer recognises its own command when it is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    /// Whose client asked for it.
    pub member: MemberId,
    /// In which life of that member.
    pub incarnation: Incarnation,
    /// Unique within that life.
    pub counter: u64,
}

/// What a command changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The v3 store.
    V3(super::v3::Write),
    /// The v2 store.
    V2(super::v2::Write),
    /// v2 users and roles.
    V2Auth(super::v2::auth::Change),
    /// v3 users and roles.
    V3Auth(super::v3::auth::Change),
    /// A v3 user has shown his password, and will be known by a token: these letters and the place of
    /// this command in the log.
    V3Login {
        /// Who.
        user: String,
        /// Of the password that he has shown: see [`super::v3::auth::User::mark`].
        mark: u64,
        /// Not to be guessed.
        letters: String,
    },
    /// Removes the v2 nodes whose time is up at the command's stamp (`SYNC`).
    V2Sync,
    /// A member tells its name and where clients reach it.
    Publish {
        /// Whose.
        member: MemberId,
        /// `--name`
        name: String,
        /// `--advertise-client-urls`
        client_urls: Vec<String>,
    },
    /// The smallest version of all members, as they found it, `3.5.0` say.
    ClusterVersion(String),
    /// By which members know each other. The first one that is committed stays.
    ClusterKey(PeerKey),
    /// The alarms.
    Alarm(alarm::Change),
    /// The way back to the release before.
    Downgrade(downgrade::Change),
    /// Grants a lease.
    LeaseGrant {
        /// Its name.
        lease: LeaseId,
        /// How long it lives, in seconds.
        ttl: u64,
    },
    /// Ends a lease and removes its keys.
    LeaseRevoke {
        /// Its name.
        lease: LeaseId,
        /// The entry that granted it, if its time is up: another one may have its name by then.
        expired: Option<Index>,
    },
    /// What leases have left. Only a leader proposes it, and in its own term alone.
    LeaseCheckpoint(Vec<LeaseCheckpoint>),
    /// The membership; travels in entries of kind `Configuration`.
    Membership(Change),
    /// Raises the cluster's format level. Only a leader proposes it, in its own term.
    FormatLevel(Level),
}

/// What it takes to have a command carried out, while users count. `state::judgement` has the rules.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Guard<'a> {
    /// Nothing: members ask it on their own behalf, or it brings its own proof.
    Open,
    /// To be a v3 user.
    Name,
    /// v3's role `root`.
    Root,
    /// v3's rights to all that this touches.
    V3Keys(&'a super::v3::Write),
    /// v3's right to write all keys of this lease.
    Lease(LeaseId),
    /// v2's right to write there.
    V2Keys(&'a super::v2::Write),
    /// To administer v2's users.
    V2Users,
    /// To administer v3's users.
    V3Users,
    /// To administer the members.
    Members,
}

/// What a command takes of disk and memory: by that it is refused when they are short.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Space {
    /// The cluster needs it to go on, or to be mended: it is never refused.
    Reserved,
    /// Its place in the log. It adds nothing to the stores.
    LogOnly,
    /// It may add to the stores.
    Grows,
}

/// A decoded command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Who asked.
    pub identity: Identity,
    /// The cluster's time when the leader appended the command.
    pub stamp: WallTime,
    /// On whose behalf, for v2 a [`Claim`](super::v2::auth::Claim) and for v3 a
    /// [`Caller`](super::v3::auth::Caller); empty if nobody was asked, because authentication was off.
    pub user: Bytes,
    /// What changes.
    pub body: Body,
}

impl Command {
    /// The command as an entry's payload, in one allocation of the exact size.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut size = Measure(0);
        self.write(&mut size);
        let mut out = Vec::with_capacity(size.0);
        self.write(&mut out);
        assert_eq!(out.len(), size.0, "a command is measured as it is written");
        out.into()
    }

    fn write(&self, out: &mut impl Write) {
        out.put_byte(VERSION);
        out.put_u64(self.identity.member.0);
        out.put_u64(self.identity.incarnation.0);
        out.put_u64(self.identity.counter);
        out.put_i64(self.stamp.0);
        out.put_block(&self.user);
        self.body.write(out);
    }

    /// Reads a payload. The command's keys and values share its memory.
    ///
    /// # Errors
    /// When the payload is of another layout, or malformed.
    pub fn decode(payload: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if reader.u8()? != VERSION {
            return Err(reader.error("a command of an unknown version"));
        }
        let identity = read_identity(&mut reader)?;
        let stamp = WallTime(reader.i64()?);
        let user = reader.block()?;
        let body = Body::read(&mut reader)?;
        reader.end()?;
        Ok(Self { identity, stamp, user, body })
    }
}

/// The kind of entry that a command travels in.
#[must_use]
pub fn entry_kind(body: &Body) -> EntryKind {
    match body {
        Body::Membership(_) => EntryKind::Configuration,
        _ => EntryKind::Command,
    }
}

/// Who asked for an encoded command.
///
/// # Errors
/// When the payload is of another layout, or too short.
pub fn identity_of(payload: &Bytes) -> Result<Identity, DecodeError> {
    let mut reader = Reader::new(payload.clone());
    if reader.u8()? != VERSION {
        return Err(reader.error("a command of an unknown version"));
    }
    read_identity(&mut reader)
}

/// The lease that an encoded command revokes, if any. Other commands are not decoded.
pub(crate) fn revoked_lease(payload: &Bytes) -> Option<LeaseId> {
    let mut reader = Reader::new(payload.clone());
    reader.bytes(FRONT_BYTES).and_then(|_| reader.block()).ok()?;
    (reader.u8().ok()? == tag::LEASE_REVOKE).then(|| read_lease(&mut reader).ok())?
}

/// The stamp of an encoded command; none if it is of another layout, or too short.
#[must_use]
pub fn stamp_of(payload: &[u8]) -> Option<WallTime> {
    let front = payload.get(..FRONT_BYTES).filter(|front| front.first() == Some(&VERSION))?;
    let stamp = front.last_chunk::<8>()?;
    Some(WallTime(i64::from_le_bytes(*stamp)))
}

/// The same encoded command with the leader's stamp. In place, unless the payload is shared.
///
/// # Errors
/// When the payload is of another layout, or too short.
pub fn stamped(payload: Bytes, stamp: WallTime) -> Result<Bytes, DecodeError> {
    if payload.first() != Some(&VERSION) {
        return Err(DecodeError { rule: "a command of an unknown version", offset: 0 });
    }
    let mut payload =
        payload.try_into_mut().unwrap_or_else(|shared| BytesMut::from(shared.as_ref()));
    match payload.get_mut(STAMP_OFFSET..FRONT_BYTES) {
        Some(place) => place.copy_from_slice(&stamp.0.to_le_bytes()),
        None => return Err(DecodeError { rule: "a command has a truncated header", offset: 0 }),
    }
    Ok(payload.freeze())
}

fn read_identity(reader: &mut Reader) -> Result<Identity, DecodeError> {
    Ok(Identity {
        member: MemberId(reader.u64()?),
        incarnation: Incarnation(reader.u64()?),
        counter: reader.u64()?,
    })
}

mod tag {
    pub(super) const V3_PUT: u8 = 1;
    pub(super) const V3_DELETE_RANGE: u8 = 2;
    pub(super) const V3_TXN: u8 = 3;
    pub(super) const V2_WRITE: u8 = 4;
    pub(super) const V2_SYNC: u8 = 5;
    pub(super) const PUBLISH: u8 = 6;
    pub(super) const CLUSTER_VERSION: u8 = 7;
    pub(super) const MEMBER_ADD: u8 = 8;
    pub(super) const MEMBER_REMOVE: u8 = 9;
    pub(super) const MEMBER_UPDATE: u8 = 10;
    pub(super) const MEMBER_PROMOTE: u8 = 11;
    pub(super) const V2_AUTH: u8 = 12;
    pub(super) const CLUSTER_KEY: u8 = 13;
    pub(super) const V3_COMPACT: u8 = 14;
    pub(super) const ALARM_RAISE: u8 = 15;
    pub(super) const ALARM_DISARM: u8 = 16;
    pub(super) const LEASE_GRANT: u8 = 17;
    pub(super) const LEASE_REVOKE: u8 = 18;
    pub(super) const V3_AUTH: u8 = 19;
    pub(super) const V3_LOGIN: u8 = 20;
    pub(super) const LEASE_CHECKPOINT: u8 = 21;
    pub(super) const DOWNGRADE: u8 = 32;
    pub(super) const LEARNER_ADD: u8 = 33;
    pub(super) const FORMAT_LEVEL: u8 = 34;
}

impl Body {
    /// What etcd calls such a command of its v3 API; none if it has none.
    #[must_use]
    pub fn operation(&self) -> Option<&'static str> {
        use super::v3::Write as V3;
        Some(match self {
            Self::V3(V3::Put(_)) => "Put",
            Self::V3(V3::DeleteRange(_)) => "DeleteRange",
            Self::V3(V3::Txn(_)) => "Txn",
            Self::V3(V3::Compact { .. }) => "Compaction",
            Self::Alarm(_) => "Alarm",
            Self::LeaseGrant { .. } => "LeaseGrant",
            Self::LeaseRevoke { .. } => "LeaseRevoke",
            Self::LeaseCheckpoint(_) => "LeaseCheckpoint",
            Self::ClusterVersion(_) => "ClusterVersionSet",
            Self::Publish { .. } => "ClusterMemberAttrSet",
            Self::Downgrade(_) => "DowngradeInfoSet",
            _ => return None,
        })
    }

    /// The format level that a member must support to apply the command. A new field or operation
    /// of an existing command needs an arm of its own.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Self::V3(_)
            | Self::V2(_)
            | Self::V2Auth(_)
            | Self::V3Auth(_)
            | Self::V3Login { .. }
            | Self::V2Sync
            | Self::Publish { .. }
            | Self::ClusterVersion(_)
            | Self::ClusterKey(_)
            | Self::Alarm(_)
            | Self::Downgrade(_)
            | Self::LeaseGrant { .. }
            | Self::LeaseRevoke { .. }
            | Self::LeaseCheckpoint(_)
            | Self::Membership(_) => Level::One,
            Self::FormatLevel(level) => Level::Two.max(*level),
        }
    }

    /// Whether it is rare, and operators look for it in the log.
    pub(crate) fn is_administrative(&self) -> bool {
        matches!(
            self,
            Self::V3(super::v3::Write::Compact { .. })
                | Self::V2Auth(_)
                | Self::V3Auth(_)
                | Self::Alarm(_)
                | Self::Membership(_)
                | Self::FormatLevel(_)
        )
    }

    pub(crate) fn guard(&self) -> Guard<'_> {
        match self {
            Self::V3(write) => Guard::V3Keys(write),
            Self::V2(write) => Guard::V2Keys(write),
            Self::V2Auth(_) => Guard::V2Users,
            Self::V3Auth(_) => Guard::V3Users,
            Self::Membership(_) => Guard::Members,
            Self::Alarm(_) | Self::Downgrade(_) => Guard::Root,
            Self::LeaseGrant { .. } => Guard::Name,
            Self::LeaseRevoke { lease, expired: None } => Guard::Lease(*lease),
            Self::LeaseRevoke { expired: Some(_), .. }
            | Self::V3Login { .. }
            | Self::LeaseCheckpoint(_)
            | Self::V2Sync
            | Self::Publish { .. }
            | Self::ClusterVersion(_)
            | Self::FormatLevel(_)
            | Self::ClusterKey(_) => Guard::Open,
        }
    }

    pub(crate) fn space(&self) -> Space {
        use super::v2::Write::{CompareAndDelete, Delete};
        use super::v2::auth::Change::{DeleteRole, DeleteUser, Disable};
        let grows = match self {
            Self::V3(write) => write.has_put(),
            Self::V2(write) => !matches!(write, Delete { .. } | CompareAndDelete { .. }),
            Self::V2Auth(change) => !matches!(change, DeleteUser(_) | DeleteRole(_) | Disable),
            Self::V3Auth(change) => !change.shrinks(),
            Self::LeaseGrant { .. } => true,
            Self::V3Login { .. } | Self::LeaseRevoke { expired: None, .. } => false,
            Self::LeaseRevoke { expired: Some(_), .. }
            | Self::LeaseCheckpoint(_)
            | Self::V2Sync
            | Self::Publish { .. }
            | Self::ClusterVersion(_)
            | Self::ClusterKey(_)
            | Self::Alarm(_)
            | Self::Downgrade(_)
            | Self::FormatLevel(_)
            | Self::Membership(_) => return Space::Reserved,
        };
        if grows { Space::Grows } else { Space::LogOnly }
    }

    fn write(&self, out: &mut impl Write) {
        match self {
            Self::V3(write) => v3::put_write(out, write),
            Self::V2(write) => {
                out.put_byte(tag::V2_WRITE);
                v2::put_write(out, write);
            }
            Self::V2Auth(change) => {
                out.put_byte(tag::V2_AUTH);
                v2_auth::put_change(out, change);
            }
            Self::V3Auth(change) => {
                out.put_byte(tag::V3_AUTH);
                v3_auth::put_change(out, change);
            }
            Self::V3Login { user, mark, letters } => {
                out.put_byte(tag::V3_LOGIN);
                out.put_block(user.as_bytes());
                out.put_u64(*mark);
                out.put_block(letters.as_bytes());
            }
            Self::V2Sync => out.put_byte(tag::V2_SYNC),
            Self::Publish { member, name, client_urls } => {
                out.put_byte(tag::PUBLISH);
                out.put_u64(member.0);
                out.put_block(name.as_bytes());
                put_texts(out, client_urls);
            }
            Self::ClusterVersion(version) => {
                out.put_byte(tag::CLUSTER_VERSION);
                out.put_block(version.as_bytes());
            }
            Self::ClusterKey(key) => {
                out.put_byte(tag::CLUSTER_KEY);
                out.put_bytes(key.as_bytes());
            }
            Self::Alarm(change) => {
                let (tag, alarm) = match change {
                    alarm::Change::Raise(alarm) => (tag::ALARM_RAISE, alarm),
                    alarm::Change::Disarm(alarm) => (tag::ALARM_DISARM, alarm),
                };
                out.put_byte(tag);
                put_alarm(out, alarm);
            }
            Self::Downgrade(change) => {
                out.put_byte(tag::DOWNGRADE);
                out.put_block(match change {
                    downgrade::Change::Begin(target) => target.as_bytes(),
                    downgrade::Change::Cancel => &[],
                });
            }
            Self::LeaseGrant { lease, ttl } => {
                out.put_byte(tag::LEASE_GRANT);
                out.put_i64(lease.0);
                out.put_varint(*ttl);
            }
            Self::LeaseRevoke { lease, expired } => {
                out.put_byte(tag::LEASE_REVOKE);
                out.put_i64(lease.0);
                out.put_varint(expired.map_or(0, |granted_at| granted_at.0));
            }
            Self::LeaseCheckpoint(checkpoints) => {
                out.put_byte(tag::LEASE_CHECKPOINT);
                out.put_count(checkpoints.len());
                for checkpoint in checkpoints {
                    out.put_i64(checkpoint.lease.0);
                    out.put_varint(checkpoint.granted_at.0);
                    out.put_varint(checkpoint.remaining);
                }
            }
            Self::Membership(change) => put_change(out, change),
            Self::FormatLevel(level) => {
                out.put_byte(tag::FORMAT_LEVEL);
                out.put_byte(level.number());
            }
        }
    }

    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            tag::V3_PUT => Self::V3(super::v3::Write::Put(v3::read_put(reader)?)),
            tag::V3_DELETE_RANGE => {
                Self::V3(super::v3::Write::DeleteRange(v3::read_delete_range(reader)?))
            }
            tag::V3_TXN => Self::V3(super::v3::Write::Txn(v3::read_txn(reader, 0)?)),
            tag::V3_COMPACT => Self::V3(v3::read_compact(reader)?),
            tag::V2_WRITE => Self::V2(v2::read_write(reader)?),
            tag::V2_AUTH => Self::V2Auth(v2_auth::read_change(reader)?),
            tag::V3_AUTH => Self::V3Auth(v3_auth::read_change(reader)?),
            tag::V3_LOGIN => {
                Self::V3Login { user: reader.text()?, mark: reader.u64()?, letters: reader.text()? }
            }
            tag::V2_SYNC => Self::V2Sync,
            tag::PUBLISH => Self::Publish {
                member: MemberId(reader.u64()?),
                name: reader.text()?,
                client_urls: read_texts(reader)?,
            },
            tag::CLUSTER_VERSION => Self::ClusterVersion(reader.text()?),
            tag::CLUSTER_KEY => Self::ClusterKey(read_key(reader)?),
            tag::ALARM_RAISE => Self::Alarm(alarm::Change::Raise(read_alarm(reader)?)),
            tag::ALARM_DISARM => Self::Alarm(alarm::Change::Disarm(read_alarm(reader)?)),
            tag::DOWNGRADE => Self::Downgrade(match reader.text()? {
                none if none.is_empty() => downgrade::Change::Cancel,
                target => downgrade::Change::Begin(target),
            }),
            tag::LEASE_GRANT => {
                Self::LeaseGrant { lease: read_lease(reader)?, ttl: reader.varint()? }
            }
            tag::LEASE_REVOKE => {
                let (lease, granted_at) = (read_lease(reader)?, reader.varint()?);
                let expired = (granted_at > 0).then_some(Index(granted_at));
                Self::LeaseRevoke { lease, expired }
            }
            tag::LEASE_CHECKPOINT => {
                let checkpoints = (0..reader.count()?).map(|_| read_lease_checkpoint(reader));
                Self::LeaseCheckpoint(checkpoints.collect::<Result<_, _>>()?)
            }
            tag::MEMBER_ADD => Self::Membership(Change::Add(read_member(reader)?)),
            tag::LEARNER_ADD => {
                Self::Membership(Change::AddLearner(read_member(reader)?, reader.varint()?))
            }
            tag::MEMBER_REMOVE => Self::Membership(Change::Remove(MemberId(reader.u64()?))),
            tag::MEMBER_UPDATE => {
                Self::Membership(Change::Update(MemberId(reader.u64()?), read_texts(reader)?))
            }
            tag::MEMBER_PROMOTE => Self::Membership(Change::Promote(MemberId(reader.u64()?))),
            tag::FORMAT_LEVEL => Self::FormatLevel(Level::read(reader)?),
            _ => return Err(reader.error("a command of an unknown kind")),
        })
    }
}

fn put_change(out: &mut impl Write, change: &Change) {
    match change {
        Change::Add(member) => {
            out.put_byte(tag::MEMBER_ADD);
            put_member(out, member);
        }
        Change::AddLearner(member, learners_max) => {
            out.put_byte(tag::LEARNER_ADD);
            put_member(out, member);
            out.put_varint(*learners_max);
        }
        Change::Remove(id) => {
            out.put_byte(tag::MEMBER_REMOVE);
            out.put_u64(id.0);
        }
        Change::Update(id, peer_urls) => {
            out.put_byte(tag::MEMBER_UPDATE);
            out.put_u64(id.0);
            put_texts(out, peer_urls);
        }
        Change::Promote(id) => {
            out.put_byte(tag::MEMBER_PROMOTE);
            out.put_u64(id.0);
        }
    }
}

/// An alarm's own layout; checkpoints use it as well.
pub(super) fn put_alarm(out: &mut impl Write, alarm: &Alarm) {
    out.put_flag(alarm.kind == alarm::Kind::Corrupt);
    out.put_u64(alarm.member.0);
}

/// The counterpart of [`put_alarm`].
pub(super) fn read_alarm(reader: &mut Reader) -> Result<Alarm, DecodeError> {
    let kind = if reader.flag()? { alarm::Kind::Corrupt } else { alarm::Kind::NoSpace };
    Ok(Alarm { kind, member: MemberId(reader.u64()?) })
}

fn read_lease(reader: &mut Reader) -> Result<LeaseId, DecodeError> {
    let id = reader.i64()?;
    if id == 0 { Err(reader.error("a lease has the ID 0")) } else { Ok(LeaseId(id)) }
}

fn read_lease_checkpoint(reader: &mut Reader) -> Result<LeaseCheckpoint, DecodeError> {
    let (lease, granted_at) = (read_lease(reader)?, Index(reader.varint()?));
    Ok(LeaseCheckpoint { lease, granted_at, remaining: reader.varint()? })
}

/// A member's own layout; checkpoints use it as well.
pub(crate) fn put_member(out: &mut impl Write, member: &Member) {
    out.put_u64(member.id.0);
    out.put_block(member.name.as_bytes());
    put_texts(out, &member.peer_urls);
    put_texts(out, &member.client_urls);
    out.put_flag(member.is_learner);
}

/// The counterpart of [`put_member`].
pub(crate) fn read_member(reader: &mut Reader) -> Result<Member, DecodeError> {
    Ok(Member {
        id: MemberId(reader.u64()?),
        name: reader.text()?,
        peer_urls: read_texts(reader)?,
        client_urls: read_texts(reader)?,
        is_learner: reader.flag()?,
    })
}

fn put_texts(out: &mut impl Write, texts: &[String]) {
    out.put_count(texts.len());
    texts.iter().for_each(|text| out.put_block(text.as_bytes()));
}

fn read_texts(reader: &mut Reader) -> Result<Vec<String>, DecodeError> {
    let count = reader.count()?;
    (0..count).map(|_| reader.text()).collect()
}

/// A key as its bytes; checkpoints use it as well.
pub(super) fn read_key(reader: &mut Reader) -> Result<PeerKey, DecodeError> {
    let bytes = reader.bytes(KEY_BYTES)?;
    PeerKey::new(&bytes).ok_or_else(|| reader.error("the cluster key has the wrong length"))
}

/// Counts the bytes that are written to it.
struct Measure(usize);

impl Write for Measure {
    fn put_bytes(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

#[cfg(test)]
mod tests;
