//! What a member without data learns from the others: `GET /members` on their peer ports.
//!
//! The constants are the names of response headers. A *history* is one line of committed log entries, begun
//! by a bootstrap, a restore or `--force-new-cluster`.

use std::fmt::{self, Write};

use quorra_core::history::{Fork, HistoryId};
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::peer_key::PeerKey;
use quorra_core::raft::Index;
use quorra_core::store::membership::Member;
use serde_json::Value;

pub(crate) const CLUSTER: &str = "X-Etcd-Cluster-Id";
/// The gRPC code with which a peer refuses a request to a path below `/rejoin`.
pub(crate) const CODE: &str = "X-Quorra-Code";
/// `CLUSTER/MEMBER`: the sender has no data, and would bootstrap with these IDs.
const EMPTY: &str = "X-Quorra-Empty";
/// The sender's applied index. Versions before 0.3.0 send neither this header nor the next three.
pub(crate) const APPLIED: &str = "X-Quorra-Applied";
/// Present if the sender has had a leader, or was restored.
pub(crate) const STARTED: &str = "X-Quorra-Started";
/// Present if the sender's history began with a restore.
pub(crate) const RESTORED: &str = "X-Quorra-Restored";
/// See [`members_proof`].
pub(crate) const PROOF: &str = "X-Quorra-Proof";
/// The history that generated the sender's cluster key. Versions before 0.4.0 send neither this header nor
/// the next two.
pub(crate) const ROOT: &str = "X-Quorra-Root";
/// The sender's history.
pub(crate) const HISTORY: &str = "X-Quorra-History";
/// Present if the sender serves no clients, because it has detected a split brain with another history.
pub(crate) const WITHDRAWN: &str = "X-Quorra-Withdrawn";
/// `HISTORY/INDEX/REVISION`: the point in an earlier history at which a restore or `--force-new-cluster`
/// began the sender's history.
pub(crate) const PARENT: &str = "X-Quorra-Parent";

/// A complete HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAnswer {
    /// Its status code.
    pub status: u16,
    /// Names and values.
    pub headers: Vec<(String, String)>,
    /// Its body.
    pub body: Vec<u8>,
}

impl HttpAnswer {
    /// Reads a response whose body is not chunked. None if it is incomplete or malformed.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = [httparse::EMPTY_HEADER; 32];
        let mut head = httparse::Response::new(&mut fields);
        let httparse::Status::Complete(start) = head.parse(bytes).ok()? else { return None };
        let text = |it: &httparse::Header<'_>| {
            (it.name.to_owned(), String::from_utf8_lossy(it.value).into_owned())
        };
        let headers = head.headers.iter().map(text).collect();
        let mut answer = Self { status: head.code?, headers, body: Vec::new() };
        let length = answer.header("Content-Length").map_or(Some(0), |it| it.parse().ok())?;
        answer.body = bytes[start..].get(..length)?.to_vec();
        Some(answer)
    }

    pub(super) fn history(&self, name: &str) -> Option<HistoryId> {
        u128::from_str_radix(self.header(name)?, 16).ok().map(HistoryId)
    }

    fn parent(&self) -> Option<Fork> {
        let mut fields = self.header(PARENT)?.split('/');
        let id = HistoryId(u128::from_str_radix(fields.next()?, 16).ok()?);
        let index = Index(fields.next()?.parse().ok()?);
        Some(Fork { id, index, revision: fields.next()?.parse().ok()? })
    }

    /// The value of the first header with this name, in any case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(it, _)| it.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }
}

/// The response to `GET /members` of a member that has no data and would bootstrap with these IDs. etcd and
/// older versions treat its 404 status like no response.
#[must_use]
pub fn empty_answer(cluster: ClusterId, member: MemberId) -> String {
    let body = "this member has no data yet\n";
    format!(
        "HTTP/1.1 404 Not Found\r\n{EMPTY}: {cluster}/{member}\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    )
}

/// Shows that the member `sender` knows the peer secret and has sent this list in response to this query.
pub(crate) fn members_proof(key: &PeerKey, sender: MemberId, query: &[u8], list: &[u8]) -> String {
    hex(&key.prove(&[b"member list", &sender.0.to_le_bytes(), query, list]))
}

/// Shows that the sender of a request to this path below `/rejoin/` knows the peer secret.
pub(crate) fn rejoin_proof(key: &PeerKey, path: &str) -> String {
    hex(&key.prove(&[b"rejoin", path.as_bytes()]))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string grows");
        text
    })
}

/// What one peer has said about its data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Answer {
    /// It has none, and would bootstrap with these IDs.
    Empty(ClusterId, MemberId),
    /// It is a member of this cluster.
    Member(Running),
    /// It is a member of this cluster, but has not caught up and does not know the member list.
    Behind(ClusterId),
    /// Nothing is known, for this reason.
    Unknown(String),
}

impl Answer {
    /// Interprets the result of `GET /members`.
    #[must_use]
    pub fn read(result: &Result<HttpAnswer, String>) -> Self {
        let answer = match result {
            Ok(answer) => answer,
            Err(reason) => return Self::Unknown(reason.clone()),
        };
        let id = |text| u64::from_str_radix(text, 16).ok();
        let read = || match answer.status {
            200 => {
                let listed: Vec<Value> = serde_json::from_slice(&answer.body).ok()?;
                let members = listed.iter().map(member).collect::<Option<Vec<_>>>()?;
                let cluster = ClusterId(id(answer.header(CLUSTER)?)?);
                // Older versions list nobody until they have caught up.
                if members.is_empty() {
                    return Some(Self::Behind(cluster));
                }
                let mut running = Running::new(cluster, members);
                running.applied = answer.header(APPLIED).and_then(|it| it.parse().ok());
                running.has_started |= answer.header(STARTED).is_some();
                running.was_restored = answer.header(RESTORED).is_some();
                running.is_withdrawn = answer.header(WITHDRAWN).is_some();
                running.parent = answer.parent();
                Some(Self::Member(running))
            }
            404 => {
                let (cluster, member) = answer.header(EMPTY)?.split_once('/')?;
                Some(Self::Empty(ClusterId(id(cluster)?), MemberId(id(member)?)))
            }
            503 => Some(Self::Behind(ClusterId(id(answer.header(CLUSTER)?)?))),
            _ => None,
        };
        let status = answer.status;
        read().unwrap_or_else(|| Self::Unknown(format!("no member list, HTTP status {status}")))
    }

    pub(super) fn running(&self) -> Option<&Running> {
        match self {
            Self::Member(running) => Some(running),
            _ => None,
        }
    }
}

/// A cluster as one of its members describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Running {
    /// Its ID.
    pub cluster: ClusterId,
    /// The members, each with its peer URLs sorted.
    pub members: Vec<Member>,
    /// The index up to which the list is applied, if the member has said so.
    pub applied: Option<u64>,
    /// Whether the cluster may hold data: it has had a leader, or was restored.
    pub has_started: bool,
    /// Whether the member has said that its history began with a restore.
    pub was_restored: bool,
    /// Whether the member serves no clients, because it has detected a split brain with another history.
    pub is_withdrawn: bool,
    /// The point in an earlier history at which a restore or `--force-new-cluster` began this cluster's
    /// history, if the member has reported it.
    pub parent: Option<Fork>,
}

impl Running {
    /// A cluster of which only the member list is known.
    #[must_use]
    pub fn new(cluster: ClusterId, members: Vec<Member>) -> Self {
        let has_started = members.iter().any(has_published);
        Self {
            cluster,
            members,
            applied: None,
            has_started,
            was_restored: false,
            is_withdrawn: false,
            parent: None,
        }
    }
}

/// Whether a member has published its client URLs, which it does at its first start.
pub(super) fn has_published(member: &Member) -> bool {
    !member.client_urls.is_empty()
}

/// The format is etcd's.
impl fmt::Display for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{ClusterID:{} Members:[", self.cluster)?;
        for (position, member) in self.members.iter().enumerate() {
            let blank = if position == 0 { "" } else { " " };
            write!(f, "{blank}{}:{}", member.id, member.peer_urls.join(","))?;
        }
        f.write_str("] RemovedMemberIDs:[]}")
    }
}

pub(super) fn member(value: &Value) -> Option<Member> {
    let texts = |key: &str| -> Option<Vec<String>> {
        let Some(Value::Array(items)) = value.get(key) else { return Some(Vec::new()) };
        items.iter().map(|item| item.as_str().map(str::to_string)).collect()
    };
    let mut peer_urls = texts("peerURLs")?;
    peer_urls.sort();
    Some(Member {
        id: MemberId(value.get("id")?.as_u64()?),
        name: value.get("name").and_then(Value::as_str).unwrap_or_default().to_string(),
        peer_urls,
        client_urls: texts("clientURLs")?,
        is_learner: value.get("isLearner").and_then(Value::as_bool).unwrap_or_default(),
    })
}
