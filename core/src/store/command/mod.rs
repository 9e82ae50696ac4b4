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

mod layout;
mod v2;
mod v2_auth;
mod v3;
mod v3_auth;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

pub(super) use self::layout::{put_alarm, read_alarm, read_key};
pub(crate) use self::layout::{put_member, read_member};
use self::layout::{read_lease, tag};
use super::alarm;
use super::downgrade;
use super::live_import;
use super::membership::Change;
use super::v3::{LeaseCheckpoint, LeaseId};
use crate::codec::{DecodeError, Reader, Write};
use crate::format::{COMMAND_VERSION as VERSION, Level};
use crate::history::HistoryId;
use crate::identity::{Incarnation, MemberId};
use crate::peer_key::PeerKey;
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
    /// Begins a new history under the same cluster key. Only `--force-new-cluster` writes it.
    Fork {
        /// The new history.
        id: HistoryId,
        /// The last entry of its parent.
        last: Index,
    },
    /// Records where the cluster is backed up. With none, an operator says that it no longer is.
    Backup(Option<Box<crate::backup::Record>>),
    /// The alarms.
    Alarm(alarm::Change),
    /// The limit of a client.
    ClientLimit(super::client_limits::Change),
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
    /// Advances a live import.
    Import(Box<live_import::Command>),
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
            Self::Fork { .. } | Self::Backup(_) | Self::ClientLimit(_) => Level::Three,
            Self::FormatLevel(level) => Level::Two.max(*level),
            Self::Import(command) => command.level(),
        }
    }

    /// Whether it changes keys, leases or users. A live import forbids that.
    pub(crate) fn is_client_write(&self) -> bool {
        let is_lease = matches!(self, Self::LeaseGrant { .. } | Self::LeaseRevoke { .. });
        is_lease || matches!(self, Self::V3(_) | Self::V2(_) | Self::V2Auth(_) | Self::V3Auth(_))
    }

    /// Whether it is a write that only a client proposes. A leader also compacts, and revokes expired leases.
    pub(crate) fn proves_client(&self) -> bool {
        let is_expiry = matches!(self, Self::LeaseRevoke { expired: Some(_), .. });
        let is_compaction = matches!(self, Self::V3(super::v3::Write::Compact { .. }));
        self.is_client_write() && !is_expiry && !is_compaction
    }

    /// Whether it is rare, and operators look for it in the log.
    pub(crate) fn is_administrative(&self) -> bool {
        matches!(
            self,
            Self::V3(super::v3::Write::Compact { .. })
                | Self::V2Auth(_)
                | Self::V3Auth(_)
                | Self::Alarm(_)
                | Self::ClientLimit(_)
                | Self::Membership(_)
                | Self::FormatLevel(_)
        )
    }

    pub(crate) fn guard(&self) -> Guard<'_> {
        match self {
            Self::V3(write) => Guard::V3Keys(write),
            Self::V2(write) => Guard::V2Keys(write),
            Self::V2Auth(_) => Guard::V2Users,
            Self::V3Auth(_) | Self::ClientLimit(_) => Guard::V3Users,
            Self::Membership(_) => Guard::Members,
            Self::Alarm(_) | Self::Downgrade(_) => Guard::Root,
            Self::Import(command) => match **command {
                live_import::Command::Finish
                | live_import::Command::Abort
                | live_import::Command::EndWatch => Guard::Root,
                _ => Guard::Open,
            },
            Self::Backup(None) => Guard::Root,
            Self::Backup(Some(_)) => Guard::Open,
            Self::LeaseGrant { .. } => Guard::Name,
            Self::LeaseRevoke { lease, expired: None } => Guard::Lease(*lease),
            Self::LeaseRevoke { expired: Some(_), .. }
            | Self::V3Login { .. }
            | Self::LeaseCheckpoint(_)
            | Self::V2Sync
            | Self::Publish { .. }
            | Self::ClusterVersion(_)
            | Self::FormatLevel(_)
            | Self::Fork { .. }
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
            | Self::Fork { .. }
            | Self::Backup(_)
            | Self::Alarm(_)
            | Self::ClientLimit(_)
            | Self::Downgrade(_)
            | Self::FormatLevel(_)
            | Self::Import(_)
            | Self::Membership(_) => return Space::Reserved,
        };
        if grows { Space::Grows } else { Space::LogOnly }
    }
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
