//! The handshake messages of the peer protocol, and the reasons to reject a connection.
//!
//! The *opener* is the member that dials. An *incarnation* is the number of one start of a member. A *proof*
//! is a message authentication code that shows cluster membership.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. A member's *standing* tells its peers which history its data belongs to, as far as
//! it knows.

use std::fmt;

use bytes::{Bytes, BytesMut};
use quorra_core::codec::{DecodeError, Write};
use quorra_core::format::Level;
use quorra_core::history::Standing;
use quorra_core::identity::{ClusterId, Incarnation, MemberId};
use quorra_core::peer_key::{PeerKey, Proof};
use quorra_core::raft::{Index, Position, Term};
use quorra_core::store::membership::Membership;
use serde::{Deserialize, Serialize};

use super::codes::Coded;
use super::control::{self, Fields};
use super::frame::{self, Frame, Kind, MAGIC, PREFACE_BYTES, is_magic_so_far};

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "u32", try_from = "u32")]
pub enum Lane {
    /// Latency-sensitive messages: votes, heartbeats, acknowledgements and small commands.
    Control,
    /// Snapshots.
    Bulk,
    /// Entries, and commands that are not small.
    Entries,
}

impl Lane {
    /// All of them, the most urgent first.
    pub(super) const ALL: [Self; 3] = [Self::Control, Self::Entries, Self::Bulk];
}

/// The first handshake message, in which the dialing member identifies itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The sender.
    pub from: MemberId,
    /// The intended receiver.
    pub to: MemberId,
    /// Which start of the sender this is.
    pub incarnation: Incarnation,
    /// What the connection is for.
    pub lane: Lane,
    /// The term of the highest entry that the receiver ever acknowledged to the sender.
    pub mark_term: Term,
    /// The index of that entry.
    pub mark_index: Index,
    /// The sender's peer URLs, for a receiver whose member list does not include the sender yet.
    pub urls: Vec<String>,
}

/// The response that accepts a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// Which start of the accepting member this is.
    pub incarnation: Incarnation,
    /// The term of the highest entry that the opener ever acknowledged to it.
    pub mark_term: Term,
    /// The index of that entry.
    pub mark_index: Index,
}

/// Why the receiver of a hello rejects the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The receiver requires this protocol version: see `links::versions`.
    Version(u32),
    /// Cluster ID mismatch. Holds the receiver's cluster ID.
    Cluster(ClusterId),
    /// Member ID mismatch. Holds the receiver's member ID.
    Member(MemberId),
    /// The opener is not in the receiver's member list, which may be outdated.
    Unknown,
    /// The opener was removed from the cluster.
    Removed,
    /// The opener seems to be a duplicate process: another incarnation of that member has responded at the
    /// member's peer URL.
    Incarnation(Incarnation),
    /// The opener has failed to authenticate.
    Stranger,
    /// The two have different histories. Holds the receiver's standing, and is sent only to an opener that
    /// has sent its own.
    History(Standing),
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(version) => {
                write!(f, "the cluster needs peer protocol version {version}")
            }
            Self::Cluster(cluster) => write!(f, "cluster ID mismatch: this is cluster {cluster}"),
            Self::Member(member) => write!(f, "member ID mismatch: this is member {member}"),
            Self::Unknown => f.write_str("the connecting member is not in the member list"),
            Self::Removed => {
                f.write_str("the member has been permanently removed from the cluster")
            }
            Self::Incarnation(seen) => {
                write!(
                    f,
                    "another process with the same member ID has responded at the member's peer URL \
                     (incarnation {}), so this one may run on a copy of its data directory",
                    seen.0
                )
            }
            Self::History(held) => write!(f, "history mismatch: this member holds {held}"),
            Self::Stranger => f.write_str(
                "peer authentication failed: the member did not prove that it belongs to the \
                 cluster",
            ),
        }
    }
}

impl Hello {
    /// The highest entry that the receiver ever acknowledged to the sender.
    #[must_use]
    pub fn mark(&self) -> Position {
        Position { term: self.mark_term, index: self.mark_index }
    }

    /// Appends the magic, the version and the hello. Returns the encoded hello, over which proofs are
    /// computed. `trailer` begins with the sender's standing.
    pub(super) fn put(
        &self,
        version: Level,
        trailer: &impl Serialize,
        out: &mut BytesMut,
    ) -> Bytes {
        let mut content = BytesMut::new();
        control::put(&mut content, self);
        if version >= Level::Two {
            control::put(&mut content, trailer);
        }
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&u32::from(version.number()).to_le_bytes());
        frame::put(out, Kind::Hello, |out| out.put_bytes(&content));
        content.freeze()
    }

    pub(super) fn get(content: &Bytes) -> Result<Self, DecodeError> {
        control::get(content)
    }

    /// The sender's standing, which follows the hello. Versions before 0.3.0 send none.
    pub(super) fn standing(content: &Bytes) -> Option<Standing> {
        let mut fields = Fields(content);
        fields.take::<Self>().and_then(|_| fields.take()).ok()
    }

    /// Checks the hello against the local member list. `seen` is the opener's newest known incarnation.
    ///
    /// # Errors
    /// The reason to reject the connection.
    pub fn check(
        &self,
        me: MemberId,
        membership: &Membership,
        seen: Option<Incarnation>,
    ) -> Result<(), Rejection> {
        if self.cluster != membership.cluster {
            return Err(Rejection::Cluster(membership.cluster));
        }
        if self.to != me || self.from == me {
            return Err(Rejection::Member(me));
        }
        if membership.removed.contains(&self.from) {
            return Err(Rejection::Removed);
        }
        if !membership.members.contains_key(&self.from) {
            return Err(Rejection::Unknown);
        }
        match seen {
            Some(seen) if seen > self.incarnation => Err(Rejection::Incarnation(seen)),
            _ => Ok(()),
        }
    }
}

impl Welcome {
    /// The highest entry that the opener ever acknowledged to the accepting member.
    #[must_use]
    pub fn mark(&self) -> Position {
        Position { term: self.mark_term, index: self.mark_index }
    }
}

impl Coded for Welcome {
    fn write(&self, out: &mut BytesMut) {
        control::put(out, self);
    }

    fn read(fields: &mut Fields<'_>) -> Result<Self, DecodeError> {
        fields.take()
    }
}

/// A received [`Welcome`] or [`Rejection`], with the proof that its sender appends if it has a key.
pub(super) struct Signed<T> {
    pub(super) value: T,
    kind: Kind,
    said: Bytes,
    proof: Option<Proof>,
}

impl<T: Coded> Signed<T> {
    pub(super) fn get(frame: &Frame) -> Result<Self, DecodeError> {
        let mut fields = Fields(&frame.content);
        let value = T::read(&mut fields)?;
        let length = frame.content.len() - fields.0.len();
        let (said, behind) = (frame.content.slice(..length), frame.content.slice(length..));
        let proof = (!behind.is_empty()).then(|| read_proof(&behind)).transpose()?;
        Ok(Self { value, kind: frame.kind, said, proof })
    }
}

impl<T> Signed<T> {
    /// Whether the proof is valid for `key` and `hello`. `None` if the response carries no proof.
    pub(super) fn is_proven(&self, key: &PeerKey, hello: &[u8]) -> Option<bool> {
        let kind = [self.kind.code()];
        let parts = answer_parts(&kind, hello, &self.said);
        self.proof.map(|proof| key.accepts(&parts, &proof))
    }

    pub(super) fn has_proof(&self) -> bool {
        self.proof.is_some()
    }
}

/// Appends an answer to a hello, with a proof if there is a key.
pub(super) fn put_answer<T: Coded>(
    out: &mut BytesMut,
    kind: Kind,
    answer: &T,
    hello: &[u8],
    key: Option<&PeerKey>,
) {
    let mut said = BytesMut::new();
    answer.write(&mut said);
    let proof = key.map(|key| key.prove(&answer_parts(&[kind.code()], hello, &said)));
    frame::put(out, kind, |out| {
        out.put_bytes(&said);
        out.put_bytes(proof.as_ref().map_or(&[], |proof| proof));
    });
}

fn answer_parts<'a>(kind: &'a [u8], hello: &'a [u8], said: &'a [u8]) -> [&'a [u8]; 4] {
    [b"answer", kind, hello, said]
}

pub(super) fn read_proof(content: &Bytes) -> Result<Proof, DecodeError> {
    let error = DecodeError { rule: "the authentication code has the wrong length", offset: 0 };
    content[..].try_into().map_err(|_| error)
}

/// Consumes the magic and the version, once both have arrived, and returns the version.
pub(super) fn take_preface(input: &mut BytesMut) -> Result<Option<u32>, DecodeError> {
    if !is_magic_so_far(input) {
        return Err(DecodeError {
            rule: "the connection does not use Quorra's peer protocol",
            offset: 0,
        });
    }
    if input.len() < PREFACE_BYTES {
        return Ok(None);
    }
    let preface = input.split_to(PREFACE_BYTES);
    let version = preface.last_chunk().expect("the preface ends with four bytes of version");
    Ok(Some(u32::from_le_bytes(*version)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorra_core::store::membership::Member;

    #[test]
    fn strangers_are_told_why_they_are_refused() {
        let member = |id| Member {
            id: MemberId(id),
            name: String::new(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            is_learner: false,
        };
        let mut membership = Membership { cluster: ClusterId(7), ..Membership::default() };
        membership.members.insert(MemberId(1), member(1));
        membership.members.insert(MemberId(2), member(2));
        membership.removed.insert(MemberId(3));
        let valid = Hello {
            cluster: ClusterId(7),
            from: MemberId(2),
            to: MemberId(1),
            incarnation: Incarnation(5),
            lane: Lane::Control,
            mark_term: Term(0),
            mark_index: Index(0),
            urls: Vec::new(),
        };
        let like = |change: fn(&mut Hello)| {
            let mut hello = valid.clone();
            change(&mut hello);
            hello
        };
        let rows = [
            (valid.clone(), Ok(())),
            (like(|it| it.cluster = ClusterId(8)), Err(Rejection::Cluster(ClusterId(7)))),
            (like(|it| it.to = MemberId(9)), Err(Rejection::Member(MemberId(1)))),
            (like(|it| it.from = MemberId(1)), Err(Rejection::Member(MemberId(1)))),
            (like(|it| it.from = MemberId(3)), Err(Rejection::Removed)),
            (like(|it| it.from = MemberId(4)), Err(Rejection::Unknown)),
            (
                like(|it| it.incarnation = Incarnation(3)),
                Err(Rejection::Incarnation(Incarnation(4))),
            ),
        ];
        for (hello, expected) in rows {
            let found = hello.check(MemberId(1), &membership, Some(Incarnation(4)));
            assert_eq!(found, expected, "{hello:?}");
        }
    }
}
