//! Decodes the v3 requests of etcd's WAL, and replays them onto the state of its database.

use base64::engine::general_purpose::{GeneralPurpose, PAD};
use base64::{Engine, alphabet};
use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::store::alarm::{self, Alarm};
use quorra_core::store::import::{
    Message, Release, Replay, ReplayError, Request, StoredPermission,
};
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::store::v3::auth::{Caller, Change};
use quorra_core::store::v3::{LeaseId, Write};
use quorra_net::api::v3::logged_write;
use sha2::{Digest, Sha256};

/// Fields of `etcdserverpb.InternalRaftRequest`.
mod field {
    pub(super) const PUT: usize = 4;
    pub(super) const DELETE_RANGE: usize = 5;
    pub(super) const TXN: usize = 6;
    pub(super) const COMPACTION: usize = 7;
    pub(super) const LEASE_GRANT: usize = 8;
    pub(super) const LEASE_REVOKE: usize = 9;
    pub(super) const ALARM: usize = 10;
    pub(super) const LEASE_CHECKPOINT: usize = 11;
    pub(super) const HEADER: usize = 100;
    pub(super) const AUTH_ENABLE: usize = 1000;
    pub(super) const AUTH_DISABLE: usize = 1011;
    pub(super) const USER_ADD: usize = 1100;
    pub(super) const USER_DELETE: usize = 1101;
    pub(super) const USER_CHANGE_PASSWORD: usize = 1103;
    pub(super) const USER_GRANT_ROLE: usize = 1104;
    pub(super) const USER_REVOKE_ROLE: usize = 1105;
    pub(super) const ROLE_ADD: usize = 1200;
    pub(super) const ROLE_DELETE: usize = 1201;
    pub(super) const ROLE_GRANT_PERMISSION: usize = 1203;
    pub(super) const ROLE_REVOKE_PERMISSION: usize = 1204;
    /// Ranges, logins and the reads of users and roles go through the WAL too, but change nothing.
    pub(super) const READS: [usize; 7] = [3, 1012, 1013, 1102, 1106, 1107, 1202];
    /// Quorra does not continue a downgrade of etcd.
    pub(super) const DOWNGRADE_INFO_SET: usize = 1302;
}

/// etcd's default for `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

/// The advice when an entry cannot be replayed. It tells the operator to put a key, because etcd 3.4 saves
/// its applied index only with a write.
const ADVICE: &str = "Let etcd apply it: start etcd again (with the rest of its cluster, if it has \
    one), put any key, stop etcd with SIGTERM, and then start Quorra";

/// Replays the `etcdserverpb.InternalRaftRequest` of one entry.
pub(super) fn apply(replay: &mut Replay<'_>, data: &Bytes, release: Release) -> Result<(), String> {
    let unreadable = |reason| format!("cannot be replayed: {reason}. {ADVICE}");
    let (mut request, mut caller) = (None, Caller::Nobody);
    for (number, content) in Message::nested(data.clone()).map_err(unreadable)? {
        match number {
            field::HEADER => caller = read_caller(content).map_err(unreadable)?,
            _ => request = decode(number, content, data, release).map_err(unreadable)?,
        }
    }
    let Some(request) = request else { return Ok(()) };
    replay.apply(request, &caller).map_err(|error| match error {
        ReplayError::DependsOnRelease => {
            unreadable("some patch releases of etcd apply this request and others reject it")
        }
        ReplayError::AuthTooLarge => {
            "makes users and roles exceed Quorra's size limit. Delete some of them in etcd".into()
        }
    })
}

fn read_caller(header: Bytes) -> Result<Caller, &'static str> {
    let header = Message::read(header)?;
    Ok(match header.text(2) {
        name if name.is_empty() => Caller::Nobody,
        name => Caller::User { name, revision: header.number(3) },
    })
}

/// Decodes one field of an entry's `data`. `None` if the request changes nothing.
fn decode(
    number: usize,
    content: Bytes,
    data: &Bytes,
    release: Release,
) -> Result<Option<Request>, &'static str> {
    let request = Message::read(content.clone())?;
    let signed = |field| request.number(field).cast_signed();
    Ok(Some(match number {
        field::PUT | field::DELETE_RANGE | field::TXN => {
            let only = |field| if field == number { content.clone() } else { Bytes::new() };
            let write = logged_write([field::PUT, field::DELETE_RANGE, field::TXN].map(only));
            Request::Write(write.ok_or("Quorra does not accept this write")?)
        }
        field::COMPACTION => {
            Request::Write(Write::Compact { revision: signed(1), physical: false })
        }
        field::LEASE_GRANT => Request::GrantLease(LeaseId(signed(2)), signed(1)),
        field::LEASE_REVOKE => Request::RevokeLease(LeaseId(signed(1))),
        field::LEASE_CHECKPOINT => {
            let checkpoints = Message::repeated(content, 1)?.into_iter().map(|checkpoint| {
                Message::read(checkpoint)
                    .map(|it| (LeaseId(it.number(1).cast_signed()), it.number(2)))
            });
            Request::CheckpointLeases(checkpoints.collect::<Result<_, _>>()?)
        }
        field::ALARM => return Ok(decode_alarm(&request).map(Request::Alarm)),
        field::ROLE_GRANT_PERMISSION => {
            let Some(permission) = Message::repeated(content, 2)?.pop() else { return Ok(None) };
            Request::GrantPermission(name(&request, 1)?, StoredPermission::read(permission)?)
        }
        _ if number == field::DOWNGRADE_INFO_SET || field::READS.contains(&number) => {
            return Ok(None);
        }
        _ => return Ok(decode_auth(number, &request, data, release)?.map(Request::Auth)),
    }))
}

fn decode_alarm(request: &Message) -> Option<alarm::Change> {
    let kind = match request.number(3) {
        1 => alarm::Kind::NoSpace,
        2 => alarm::Kind::Corrupt,
        _ => return None,
    };
    let alarm = Alarm { kind, member: MemberId(request.number(2)) };
    match request.number(1) {
        1 => Some(alarm::Change::Raise(alarm)),
        2 => Some(alarm::Change::Disarm(alarm)),
        _ => None,
    }
}

fn decode_auth(
    number: usize,
    request: &Message,
    data: &Bytes,
    release: Release,
) -> Result<Option<Change>, &'static str> {
    let (first, second) = (|| name(request, 1), || name(request, 2));
    Ok(Some(match number {
        field::AUTH_ENABLE => Change::Enable,
        field::AUTH_DISABLE => Change::Disable,
        field::USER_ADD => {
            let hash = match (Message::read(request.text(3))?.number(1), request.text(4)) {
                (1.., _) => None,
                (0, hash) if hash.is_empty() => Some(hash_password(&request.text(2), data)?),
                (0, hash) => Some(decode_hash(&hash).ok_or("a malformed password hash")?),
            };
            Change::AddUser { name: first()?, hash }
        }
        field::USER_CHANGE_PASSWORD => {
            let (password, hash) = (request.text(2), request.text(3));
            // Since 3.5 an empty password is stored as an empty hash, which no password matches.
            let hash = match hash.is_empty() && (!password.is_empty() || release < Release::V3_5) {
                true => Some(hash_password(&password, data)?),
                false => decode_hash(&hash),
            };
            // The hash can come from a client. etcd rejects the request if it is not base64.
            let Some(hash) = hash else { return Ok(None) };
            Change::ChangePassword { name: first()?, hash: Some(hash) }
        }
        field::USER_DELETE => Change::DeleteUser(first()?),
        field::USER_GRANT_ROLE => Change::GrantRole { user: first()?, role: second()? },
        field::USER_REVOKE_ROLE => Change::RevokeRole { user: first()?, role: second()? },
        field::ROLE_ADD => Change::AddRole(first()?),
        field::ROLE_DELETE => Change::DeleteRole(first()?),
        field::ROLE_REVOKE_PERMISSION => {
            Change::Revoke { role: first()?, key: request.text(2), end: request.text(3) }
        }
        _ => return Err("the type of the request is unknown"),
    }))
}

fn name(request: &Message, field: usize) -> Result<String, &'static str> {
    String::from_utf8(request.text(field).into()).map_err(|_| "a user or role name is not UTF-8")
}

/// Go's decoder skips line breaks and ignores the unused bits of the last character, so etcd has applied such
/// a hash.
fn decode_hash(base64: &[u8]) -> Option<PasswordHash> {
    const DECODER: GeneralPurpose =
        GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
    let base64 = Vec::from_iter(base64.iter().copied().filter(|it| !b"\r\n".contains(it)));
    Some(PasswordHash(String::from_utf8_lossy(&DECODER.decode(base64).ok()?).into_owned()))
}

/// etcd 3.4 logs passwords in plain text and hashes them when it applies the entry. The salt comes from
/// the entry's header, which holds a unique request ID, so that the same files always give the
/// same state.
fn hash_password(password: &[u8], data: &Bytes) -> Result<PasswordHash, &'static str> {
    // The salt is stored in the open, so it must not depend on the password.
    let header = Message::repeated(data.clone(), field::HEADER)?.concat();
    let digest = Sha256::digest(header);
    let salt = std::array::from_fn(|position| digest[position]);
    let parts = bcrypt::hash_with_salt(password, BCRYPT_COST, salt)
        .map_err(|_| "a password cannot be hashed")?;
    Ok(PasswordHash(parts.format_for_version(bcrypt::Version::TwoA)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Skipping such a change would leave the old password valid.
    #[test]
    fn a_hash_may_be_wrapped_in_lines() {
        assert_eq!(decode_hash(b"aGFz\r\naA==\n").map(|it| it.0), Some("hash".to_owned()));
        assert!(decode_hash(b"aGFz aA==").is_none());
    }

    #[test]
    fn the_unused_bits_of_a_hash_are_ignored() {
        assert_eq!(decode_hash(b"aGFzaB==").map(|it| it.0), Some("hash".to_owned()));
        assert!(decode_hash(b"aGFzaA").is_none());
    }
}
