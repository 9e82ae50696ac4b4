//! The encoding of a command's body: a tag byte, followed by the fields of that command.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Body, v2, v2_auth, v3, v3_auth};
use crate::codec::{DecodeError, Reader, Write};
use crate::format::Level;
use crate::history::HistoryId;
use crate::identity::MemberId;
use crate::peer_key::{KEY_BYTES, PeerKey};
use crate::raft::Index;
use crate::store::alarm::{self, Alarm};
use crate::store::backup_record;
use crate::store::membership::{Change, Member};
use crate::store::v3::{LeaseCheckpoint, LeaseId, Write as V3Write};
use crate::store::{client_limits, downgrade, live_import};

pub(super) mod tag {
    pub(in crate::store::command) const V3_PUT: u8 = 1;
    pub(in crate::store::command) const V3_DELETE_RANGE: u8 = 2;
    pub(in crate::store::command) const V3_TXN: u8 = 3;
    pub(in crate::store::command) const V2_WRITE: u8 = 4;
    pub(in crate::store::command) const V2_SYNC: u8 = 5;
    pub(in crate::store::command) const PUBLISH: u8 = 6;
    pub(in crate::store::command) const CLUSTER_VERSION: u8 = 7;
    pub(in crate::store::command) const MEMBER_ADD: u8 = 8;
    pub(in crate::store::command) const MEMBER_REMOVE: u8 = 9;
    pub(in crate::store::command) const MEMBER_UPDATE: u8 = 10;
    pub(in crate::store::command) const MEMBER_PROMOTE: u8 = 11;
    pub(in crate::store::command) const V2_AUTH: u8 = 12;
    pub(in crate::store::command) const CLUSTER_KEY: u8 = 13;
    pub(in crate::store::command) const FORK: u8 = 64;
    pub(in crate::store::command) const V3_COMPACT: u8 = 14;
    pub(in crate::store::command) const ALARM_RAISE: u8 = 15;
    pub(in crate::store::command) const ALARM_DISARM: u8 = 16;
    pub(in crate::store::command) const LEASE_GRANT: u8 = 17;
    pub(in crate::store::command) const LEASE_REVOKE: u8 = 18;
    pub(in crate::store::command) const V3_AUTH: u8 = 19;
    pub(in crate::store::command) const V3_LOGIN: u8 = 20;
    pub(in crate::store::command) const LEASE_CHECKPOINT: u8 = 21;
    pub(in crate::store::command) const DOWNGRADE: u8 = 32;
    pub(in crate::store::command) const LEARNER_ADD: u8 = 33;
    pub(in crate::store::command) const FORMAT_LEVEL: u8 = 34;
    pub(in crate::store::command) const IMPORT: u8 = 35;
    pub(in crate::store::command) const BACKUP: u8 = 36;
    pub(in crate::store::command) const CLIENT_LIMIT: u8 = 37;
}

impl Body {
    pub(super) fn write(&self, out: &mut impl Write) {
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
            Self::Fork { id, last } => {
                out.put_byte(tag::FORK);
                id.write(out);
                out.put_u64(last.0);
            }
            Self::Backup(record) => {
                out.put_byte(tag::BACKUP);
                out.put_flag(record.is_some());
                record.iter().for_each(|record| record.write(out));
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
            Self::ClientLimit(change) => {
                out.put_byte(tag::CLIENT_LIMIT);
                change.write(out);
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
            Self::Import(command) => {
                out.put_byte(tag::IMPORT);
                command.write(out);
            }
            Self::FormatLevel(level) => {
                out.put_byte(tag::FORMAT_LEVEL);
                out.put_byte(level.number());
            }
        }
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            tag::V3_PUT => Self::V3(V3Write::Put(v3::read_put(reader)?)),
            tag::V3_DELETE_RANGE => Self::V3(V3Write::DeleteRange(v3::read_delete_range(reader)?)),
            tag::V3_TXN => Self::V3(V3Write::Txn(v3::read_txn(reader, 0)?)),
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
            tag::BACKUP => {
                let record = reader.flag()?.then(|| backup_record::Record::read(reader));
                Self::Backup(record.transpose()?.map(Into::into))
            }
            tag::FORK => Self::Fork { id: HistoryId::read(reader)?, last: Index(reader.u64()?) },
            tag::CLUSTER_KEY => Self::ClusterKey(read_key(reader)?),
            tag::ALARM_RAISE => Self::Alarm(alarm::Change::Raise(read_alarm(reader)?)),
            tag::ALARM_DISARM => Self::Alarm(alarm::Change::Disarm(read_alarm(reader)?)),
            tag::CLIENT_LIMIT => Self::ClientLimit(client_limits::Change::read(reader)?),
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
            tag::IMPORT => Self::Import(Box::new(live_import::Command::read(reader)?)),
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

/// Encodes an alarm. Checkpoints use the same encoding.
pub(in crate::store) fn put_alarm(out: &mut impl Write, alarm: &Alarm) {
    out.put_flag(alarm.kind == alarm::Kind::Corrupt);
    out.put_u64(alarm.member.0);
}

/// The counterpart of [`put_alarm`].
pub(in crate::store) fn read_alarm(reader: &mut Reader) -> Result<Alarm, DecodeError> {
    let kind = if reader.flag()? { alarm::Kind::Corrupt } else { alarm::Kind::NoSpace };
    Ok(Alarm { kind, member: MemberId(reader.u64()?) })
}

pub(super) fn read_lease(reader: &mut Reader) -> Result<LeaseId, DecodeError> {
    let id = reader.i64()?;
    if id == 0 { Err(reader.error("a lease has the ID 0")) } else { Ok(LeaseId(id)) }
}

fn read_lease_checkpoint(reader: &mut Reader) -> Result<LeaseCheckpoint, DecodeError> {
    let (lease, granted_at) = (read_lease(reader)?, Index(reader.varint()?));
    Ok(LeaseCheckpoint { lease, granted_at, remaining: reader.varint()? })
}

/// Encodes a member. Checkpoints use the same encoding.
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

pub(super) fn put_texts(out: &mut impl Write, texts: &[String]) {
    out.put_count(texts.len());
    texts.iter().for_each(|text| out.put_block(text.as_bytes()));
}

pub(super) fn read_texts(reader: &mut Reader) -> Result<Vec<String>, DecodeError> {
    let count = reader.count()?;
    (0..count).map(|_| reader.text()).collect()
}

/// Decodes the cluster key. Checkpoints use the same encoding.
pub(in crate::store) fn read_key(reader: &mut Reader) -> Result<PeerKey, DecodeError> {
    let bytes = reader.bytes(KEY_BYTES)?;
    PeerKey::new(&bytes).ok_or_else(|| reader.error("the cluster key has the wrong length"))
}
