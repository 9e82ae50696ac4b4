//! What an entry of etcd's WAL asks for.

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::store::import::{Message, Release};

/// The `raftpb.EntryType` of everything but a membership change.
const NORMAL: u64 = 0;
const V2_METHODS: [&str; 6] = ["GET", "QGET", "PUT", "POST", "DELETE", "SYNC"];
/// Fields of `etcdserverpb.InternalRaftRequest`.
const V2_REQUEST: usize = 2;
const HEADER: usize = 100;
const CLUSTER_VERSION_SET: usize = 1300;
const MEMBER_ATTRIBUTES_SET: usize = 1301;

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Payload {
    /// Nothing that needs to be replayed.
    Empty,
    /// A `raftpb.ConfChange`.
    Membership(Bytes),
    /// A member publishes its name and client URLs.
    Publish(MemberId),
    /// The leader sets the cluster version.
    ClusterVersion(Release),
    /// An `etcdserverpb.Request` for v2 keys, users or roles.
    V2(Bytes),
    /// Any other `etcdserverpb.InternalRaftRequest`.
    V3(Bytes),
}

impl Payload {
    /// Decodes the data of an entry of type `kind`. A v3 request is dropped if etcd's database has already
    /// applied it (`is_in_database`).
    ///
    /// The result is a copy, because a slice would keep a whole WAL file in memory.
    pub(super) fn decode(
        kind: u64,
        data: Bytes,
        is_in_database: bool,
    ) -> Result<Self, &'static str> {
        if kind != NORMAL {
            return Ok(Self::Membership(Bytes::copy_from_slice(&data)));
        }
        // Field 2 is the method of a bare v2 request, or a v2 request inside a v3 one.
        let request = Message::read(data.clone())?;
        match request.text(V2_REQUEST) {
            method if V2_METHODS.iter().any(|known| method == known) => return Self::of_v2(&data),
            inner if !inner.is_empty() => return Self::of_v2(&inner),
            _ => {}
        }
        let field = |number| Message::repeated(data.clone(), number).map(|mut found| found.pop());
        Ok(if let Some(set) = field(CLUSTER_VERSION_SET)? {
            Self::of_version(&Message::read(set)?.text(1))?
        } else if let Some(set) = field(MEMBER_ATTRIBUTES_SET)? {
            Self::Publish(MemberId(Message::read(set)?.number(1)))
        } else if is_in_database || data.is_empty() {
            Self::Empty
        } else {
            Self::V3(Bytes::copy_from_slice(&data))
        })
    }

    /// Up to 3.5, etcd also sends the cluster version and member attributes as v2 requests.
    fn of_v2(data: &Bytes) -> Result<Self, &'static str> {
        let request = Message::read(data.clone())?;
        let path = request.text(3);
        if path == "/0/version" {
            return Self::of_version(&request.text(4));
        }
        let member =
            path.strip_prefix(b"/0/members/").and_then(|it| it.strip_suffix(b"/attributes"));
        Ok(match member {
            Some(id) => Self::Publish(member_id(id)?),
            None => Self::V2(Bytes::copy_from_slice(data)),
        })
    }

    fn of_version(version: &[u8]) -> Result<Self, &'static str> {
        Release::parse(version).map(Self::ClusterVersion).ok_or("a malformed cluster version")
    }
}

/// The ID of a request: 16 bits of the proposer's member ID, 40 bits of the time at which its process
/// started, in milliseconds, and a counter that overflows into the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RequestId(u64);

impl RequestId {
    /// The ID in the data of an entry of type `kind`, if it is a request.
    pub(super) fn of_entry(kind: u64, data: Bytes) -> Option<Self> {
        let header = Message::repeated(data.clone(), HEADER).ok().filter(|_| kind == NORMAL)?.pop();
        let id = Message::read(header.unwrap_or(data)).ok()?.number(1);
        (id != 0).then_some(Self(id))
    }

    pub(super) fn is_of(self, member: MemberId) -> bool {
        self.0 >> 48 == member.0 & 0xffff
    }

    /// Whether the proposer's process started after this time, in milliseconds since 1970. The 40 bits wrap
    /// after 34 years, so the two times are assumed to be less than 17 years apart.
    pub(super) fn is_after(self, milliseconds: u64) -> bool {
        const PERIOD: u64 = 1 << 40;
        (1..PERIOD / 2).contains(&((self.0 >> 8).wrapping_sub(milliseconds) % PERIOD))
    }
}

/// Parses an ID as etcd writes it in paths and keys.
pub(super) fn member_id(hexadecimal: &[u8]) -> Result<MemberId, &'static str> {
    let id = str::from_utf8(hexadecimal).ok().and_then(|id| u64::from_str_radix(id, 16).ok());
    id.map(MemberId).ok_or("a malformed member ID")
}
