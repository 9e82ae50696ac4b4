//! Replicated commands and their byte layout.
//!
//! ```text
//! offset  0  1        9            17       25     33
//!         | version | member | incarnation | counter | stamp | user | tag | body |
//! ```
//!
//! The header has fixed offsets, so a leader can identify the proposer of a forwarded command and set its
//! timestamp without decoding the rest. The rest uses the encoding of [`crate::codec`]. A decoded command
//! shares the memory of its keys and values with the entry.
//!
//! A member proposes a command only if the cluster's [format level](crate::format) allows it.
//!
//! This module defines what the replica needs to know about a command: its encoding, its format level, the
//! permission it requires and the space it uses. Each is a `match` without a wildcard, so a new command
//! cannot be overlooked. Commands are executed in `state::application`.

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
use crate::store::backup_record;
use crate::time::WallTime;

/// The offset of the leader's timestamp, which follows the version and the identity.
const STAMP_OFFSET: usize = 1 + 3 * 8;
/// The size of the fixed header: version, identity and timestamp.
const FRONT_BYTES: usize = STAMP_OFFSET + 8;

/// Identifies a proposal, so that the proposing member recognizes it when it is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    /// The member that proposed the command.
    pub member: MemberId,
    /// That member's incarnation, which changes at every start.
    pub incarnation: Incarnation,
    /// Unique within the incarnation.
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
    /// Issues a token to a v3 user whose password was verified. The token consists of `letters` and this
    /// command's log index.
    V3Login {
        /// The user's name.
        user: String,
        /// The fingerprint of the verified password: see [`super::v3::auth::User::mark`].
        mark: u64,
        /// The random part of the token.
        letters: String,
    },
    /// Removes the v2 nodes that have expired at the command's timestamp (etcd's `SYNC`).
    V2Sync,
    /// Publishes a member's name and client URLs.
    Publish {
        /// The publishing member.
        member: MemberId,
        /// `--name`
        name: String,
        /// `--advertise-client-urls`
        client_urls: Vec<String>,
    },
    /// Sets the cluster version, such as `3.5.0`: the lowest version among the members.
    ClusterVersion(String),
    /// Sets the key with which members authenticate each other. Only the first committed key takes effect.
    ClusterKey(PeerKey),
    /// Begins a new *history*, a log that diverges from the old cluster's, but keeps the cluster key. Only
    /// `--force-new-cluster` writes it.
    Fork {
        /// The ID of the new history.
        id: HistoryId,
        /// The last entry that belongs to the old history.
        last: Index,
    },
    /// Records where the cluster is backed up. An operator proposes None to clear the record.
    Backup(Option<Box<backup_record::Record>>),
    /// The alarms.
    Alarm(alarm::Change),
    /// The limit of a client.
    ClientLimit(super::client_limits::Change),
    /// Begins or cancels a downgrade to the previous minor release.
    Downgrade(downgrade::Change),
    /// Grants a lease.
    LeaseGrant {
        /// The lease ID.
        lease: LeaseId,
        /// The TTL in seconds.
        ttl: u64,
    },
    /// Ends a lease and removes its keys.
    LeaseRevoke {
        /// The lease ID.
        lease: LeaseId,
        /// For an expiry, the index of the entry that granted the lease. It protects a newer lease that has
        /// reused the ID by the time this command is applied.
        expired: Option<Index>,
    },
    /// Records the remaining TTLs of leases. Only a leader proposes it, in its own term.
    LeaseCheckpoint(Vec<LeaseCheckpoint>),
    /// The membership; travels in entries of kind `Configuration`.
    Membership(Change),
    /// Raises the cluster's format level. Only a leader proposes it, in its own term.
    FormatLevel(Level),
    /// Advances a live import, which copies the data of a running etcd cluster.
    Import(Box<live_import::Command>),
}

/// The permission that a command requires while authentication is enabled. `state::judgement` checks it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Guard<'a> {
    /// None: a member proposes the command on its own behalf, or the command carries its own credentials.
    Open,
    /// Any authenticated v3 user.
    Name,
    /// v3's role `root`.
    Root,
    /// v3 permissions for every key that the write accesses.
    V3Keys(&'a super::v3::Write),
    /// v3 write permission for every key attached to the lease.
    Lease(LeaseId),
    /// v2 write permission for the write's path.
    V2Keys(&'a super::v2::Write),
    /// Permission to manage v2 users and roles.
    V2Users,
    /// Permission to manage v3 users and roles.
    V3Users,
    /// Permission to change the membership.
    Members,
}

/// How a command uses disk and memory. This decides whether it is rejected when either runs low.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Space {
    /// The cluster needs the command to operate or recover, so it is never rejected for lack of space.
    Reserved,
    /// The command takes space in the log, but adds nothing to the stores.
    LogOnly,
    /// The command may add data to the stores.
    Grows,
}

/// A decoded command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Identifies the proposal.
    pub identity: Identity,
    /// The cluster's time when the leader appended the command.
    pub stamp: WallTime,
    /// The encoded caller: a [`Claim`](super::v2::auth::Claim) for v2, a [`Caller`](super::v3::auth::Caller)
    /// for v3. Empty if no credentials were checked because authentication was disabled.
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
    /// If the payload has an unknown version or is malformed.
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

/// Reads the identity of an encoded command, without decoding the rest.
///
/// # Errors
/// If the payload has an unknown version or is too short.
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

/// The timestamp of an encoded command. None if the payload has an unknown version or is too short.
#[must_use]
pub fn stamp_of(payload: &[u8]) -> Option<WallTime> {
    let front = payload.get(..FRONT_BYTES).filter(|front| front.first() == Some(&VERSION))?;
    let stamp = front.last_chunk::<8>()?;
    Some(WallTime(i64::from_le_bytes(*stamp)))
}

/// Sets the timestamp of an encoded command. The payload is copied only if it is shared.
///
/// # Errors
/// If the payload has an unknown version or is too short.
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
    /// etcd's name for this v3 operation, if it has one.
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

    /// Whether the command changes keys, leases or users. Such commands are rejected during a live import.
    pub(crate) fn is_client_write(&self) -> bool {
        let is_lease = matches!(self, Self::LeaseGrant { .. } | Self::LeaseRevoke { .. });
        is_lease || matches!(self, Self::V3(_) | Self::V2(_) | Self::V2Auth(_) | Self::V3Auth(_))
    }

    /// Whether only a client can have proposed this write. That excludes compactions and lease expiries,
    /// which a leader proposes on its own.
    pub(crate) fn proves_client(&self) -> bool {
        let is_expiry = matches!(self, Self::LeaseRevoke { expired: Some(_), .. });
        let is_compaction = matches!(self, Self::V3(super::v3::Write::Compact { .. }));
        self.is_client_write() && !is_expiry && !is_compaction
    }

    /// Whether this is a rare administrative change that operators expect to find in the server's log output.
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
