//! Refuses to take over etcd's data with `--force-new-cluster` while the members that it would remove still
//! serve that cluster. Both sides would accept writes.
//!
//! [`ForcedStart`](quorra_net::procedures::ForcedStart) does the same for Quorra's own data. It cannot do so
//! here, because the converted data no longer lists those members.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::store::membership::Member;
use quorra_net::host::Listener;
use quorra_net::procedures::{Answer, HttpAnswer, Running};
use serde_json::Value;

use crate::bootstrap::replacement::ask_peers;
use crate::flags::Config;
use crate::reactor::network::MemberTls;
use crate::reactor::{EarlyProbes, Listening};
use crate::restore::etcd::Takeover;
use crate::storage::data_dir::{DataDir, shell_word, write};
use crate::system::entropy::Entropy;
use crate::transport::client::Request;
use crate::transport::urls;

/// A header in the response to `GET /members`, with the value `CLUSTER/NONCE`. Its sender is in a forced
/// takeover of that cluster. The nonce lets a process recognize its own response.
const TAKEOVER: &str = "X-Quorra-Takeover";
/// A file in `member/`, which records that the cluster has continued without this member. Without it, a service
/// manager would repeat the refused start until the other side happens to be down.
const CONTESTED: &str = "takeover-contested";
/// The revision of a v3 store before its first write.
const EMPTY_REVISION: i64 = 1;
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(200);

/// Why a forced takeover is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error(
        "etcd's data was not taken over, because most of the other voters still run, at {0}. Stop all \
         members, and start only the last leader with --force-new-cluster"
    )]
    Running(String),
    #[error(
        "etcd's data was not taken over, because {reason}. Only one member may be forced, and the last \
         leader has the newest data. If that is this member, keep all others stopped, delete {marker}, \
         and start again. Otherwise move this data directory and any --wal-dir away, run \"quorractl \
         member add\", and start with the settings that it prints"
    )]
    Contested { reason: String, marker: String },
}

/// What runs at a member's peer URL. If the member has several, the greatest result counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    /// No response, for this reason.
    Nothing(String),
    /// Something that does not serve this cluster's data.
    Other,
    /// A member of this cluster that still lists this one.
    Peer,
    /// An etcd of this cluster that does not list this member, but these voters.
    Detached(Vec<MemberId>),
    /// Another forced takeover of this cluster.
    Rival,
    /// A Quorra member that has taken over this cluster's data, and does not list this member.
    Successor,
    ThisProcess,
}

/// The members that a takeover would remove.
pub(super) struct FormerPeers<'a> {
    config: &'a Config,
    tls: &'a MemberTls,
    cluster: ClusterId,
    own: Member,
    has_v3_writes: bool,
    others: Vec<Member>,
    marker: PathBuf,
    nonce: u64,
    timeout: Duration,
}

impl<'a> FormerPeers<'a> {
    /// A peer that has just been taken over does not respond while it loads its data. That data is about as
    /// large as this member's, so requests wait longer by `read_time`, the time that it took to read.
    pub(super) fn new(
        takeover: &Takeover,
        directory: &DataDir,
        config: &'a Config,
        tls: &'a MemberTls,
        read_time: Duration,
    ) -> io::Result<Self> {
        let bootstrap = takeover.bootstrap();
        let own = bootstrap.members.iter().find(|it| it.id == bootstrap.member);
        Ok(Self {
            config,
            tls,
            cluster: bootstrap.cluster,
            own: own.expect("a removed member's data is refused").clone(),
            has_v3_writes: takeover.revision() > EMPTY_REVISION,
            others: takeover.left_behind().to_vec(),
            marker: directory.target().member.join(CONTESTED),
            nonce: Entropy::open()?.seed()?,
            timeout: TIMEOUT_MIN + read_time,
        })
    }

    /// Runs `install` unless there is a [`Conflict`]. The peer ports announce this takeover from before the
    /// first request until the end, so of two simultaneous takeovers at least one sees the other.
    pub(super) fn unless_running<E: From<Conflict> + From<String>>(
        &self,
        listeners: &mut [Listening],
        install: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        if self.others.is_empty() {
            return install();
        }
        let response = format!(
            "HTTP/1.1 503 Service Unavailable\r\n{TAKEOVER}: {}/{}\r\nContent-Length: 0\r\n\
             Connection: close\r\n\r\n",
            self.cluster, self.nonce
        );
        let peer_ports = listeners.iter_mut().filter(|it| it.kind() == Listener::Peer);
        let probes = EarlyProbes::serving(peer_ports, Some(response));
        probes.during("this member takes over etcd's data", || {
            self.check()?;
            // A peer may have been between two stages of its start, in which it gives no member list.
            std::thread::sleep(PAUSE);
            for (member, found) in self.check()? {
                if let Found::Nothing(reason) = found {
                    log::warn!(
                        reason;
                        "--force-new-cluster removes the member at {}, which does not respond. If it \
                         is running, stop it",
                        member.peer_urls.join(", ")
                    );
                }
            }
            install()
        })?
    }

    /// Returns what runs at the other members' addresses, if that permits the takeover.
    fn check(&self) -> Result<Vec<(&Member, Found)>, Conflict> {
        let (own, others) = self.ask();
        // A copy of the data at another address may always be forced, because its former peers never reach
        // it. Not every network lets a host reach its own public address.
        let advertised = urls::strings(&self.config.advertise_peer_urls);
        let is_at_own_address = match own {
            Found::Nothing(_) => self.own.peer_urls.iter().any(|it| advertised.contains(it)),
            found => found == Found::ThisProcess,
        };
        if !is_at_own_address {
            return Ok(Vec::new());
        }
        let contested = |reason| Conflict::Contested { reason, marker: shell_word(&self.marker) };
        if let Some(reason) = other_writer(&others) {
            if let Err(error) = write(&self.marker, "") {
                log::warn!("cannot record the refusal: {error}");
            }
            Err(contested(reason))
        } else if self.marker.exists() {
            let reason = "an earlier start found that another member was forced too, or served \
                          without this one";
            Err(contested(reason.into()))
        } else if let Some(urls) = running_majority(&others) {
            Err(Conflict::Running(urls))
        } else {
            Ok(others)
        }
    }

    /// What runs at this member's own peer URLs, and at those of each other member.
    fn ask(&self) -> (Found, Vec<(&Member, Found)>) {
        let members = [&self.own].into_iter().chain(&self.others);
        let urls = Vec::from_iter(members.flat_map(|it| it.peer_urls.iter().cloned()));
        let request = Request { method: "GET", path: "/members", content_type: "", body: b"" };
        let results = self.send(&urls, &request);
        let mut results = urls.iter().zip(&results).map(|(url, it)| self.classify(url, it));
        let mut best = |member: &Member| {
            results.by_ref().take(member.peer_urls.len()).max().unwrap_or(Found::Other)
        };
        (best(&self.own), self.others.iter().map(|member| (member, best(member))).collect())
    }

    fn send(&self, urls: &[String], request: &Request<'_>) -> Vec<Result<HttpAnswer, String>> {
        ask_peers(urls, request, self.config.local_address, self.tls.dialing.as_ref(), self.timeout)
    }

    fn classify(&self, url: &str, result: &Result<HttpAnswer, String>) -> Found {
        let answer = match result {
            Ok(answer) => answer,
            Err(reason) => return Found::Nothing(reason.clone()),
        };
        let header = answer.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(TAKEOVER));
        match (header.and_then(|(_, value)| value.split_once('/')), Answer::read(result)) {
            (Some((_, nonce)), _) if nonce == self.nonce.to_string() => Found::ThisProcess,
            (Some((cluster, _)), _) if cluster == self.cluster.to_string() => Found::Rival,
            (_, Answer::Member(running))
                if running.cluster == self.cluster && !running.is_withdrawn =>
            {
                self.classify_member(url, &running)
            }
            _ => Found::Other,
        }
    }

    /// Empty members that were bootstrapped with the old flags have this cluster's ID too, and do not count.
    /// This member has never published its client URLs to them. Quorra also reports whether it began with
    /// data. etcd does not, so it counts unless it is still empty.
    fn classify_member(&self, url: &str, running: &Running) -> Found {
        let own = running.members.iter().find(|it| it.id == self.own.id);
        let is_etcd = running.applied.is_none();
        let has_data = own.is_some_and(|it| !it.client_urls.is_empty())
            || running.was_restored
            || is_etcd && !(self.has_v3_writes && self.revision_at(url) == Some(EMPTY_REVISION));
        match own {
            _ if !has_data => Found::Other,
            Some(_) => Found::Peer,
            None if is_etcd => {
                let voters = running.members.iter().filter(|it| !it.is_learner);
                Found::Detached(voters.map(|it| it.id).collect())
            }
            None => Found::Successor,
        }
    }

    /// The revision of the etcd at this peer URL, from the request that etcd's corruption check sends. It asks
    /// for the newest hash, because any other revision can fail, and etcd 3.4 then panics in its handler.
    fn revision_at(&self, url: &str) -> Option<i64> {
        let (path, body) = ("/members/hashkv", br#"{"revision":0}"#);
        let request = Request { method: "GET", path, content_type: "application/json", body };
        let answer = self.send(&[url.to_owned()], &request).pop()?.ok()?;
        serde_json::from_slice::<Value>(&answer.body).ok()?["header"]["revision"].as_i64()
    }
}

/// The peer URLs at which something that is wanted was found, if there are any.
fn urls_of(others: &[(&Member, Found)], is_wanted: impl Fn(&Found) -> bool) -> Option<String> {
    let members = others.iter().filter(|(_, found)| is_wanted(found));
    let urls = Vec::from_iter(members.flat_map(|(member, _)| member.peer_urls.clone()));
    (!urls.is_empty()).then(|| urls.join(", "))
}

/// Describes the peers that accept writes without this member, or are about to.
fn other_writer(others: &[(&Member, Found)]) -> Option<String> {
    if let Some(urls) = urls_of(others, |it| matches!(it, Found::Successor | Found::Rival)) {
        return Some(format!("--force-new-cluster was also used at {urls}"));
    }
    // An etcd may only have missed the addition of this member. It then lacks a quorum if too many of the
    // voters that it lists are gone.
    let is_gone = |id: &&MemberId| {
        others
            .iter()
            .any(|(it, found)| it.id == **id && matches!(found, Found::Nothing(_) | Found::Other))
    };
    let has_quorum = |found: &Found| match found {
        Found::Detached(voters) => 2 * voters.iter().filter(is_gone).count() < voters.len(),
        _ => false,
    };
    let urls = urls_of(others, has_quorum)?;
    Some(format!("the etcd at {urls} serves this cluster without this member"))
}

/// The URLs of the running peers, if they include most of the other voters. Together with this member, they
/// are a quorum.
fn running_majority(others: &[(&Member, Found)]) -> Option<String> {
    let voters = others.iter().filter(|(member, _)| !member.is_learner);
    let running = voters.clone().filter(|(_, found)| *found == Found::Peer);
    urls_of(others, |it| *it == Found::Peer).filter(|_| 2 * running.count() > voters.count())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, is_learner: bool) -> Member {
        let (peer_urls, client_urls) = (vec![name.to_owned()], Vec::new());
        Member { id: MemberId(1), name: name.into(), peer_urls, client_urls, is_learner }
    }

    #[test]
    fn only_voters_that_serve_the_data_count_toward_the_majority() {
        use Found::{Other, Peer};
        let (b, c, learner) = (member("b", false), member("c", false), member("learner", true));
        let running = |x, y, z| running_majority(&[(&b, x), (&c, y), (&learner, z)]);
        assert_eq!(running(Peer, Peer, Other).as_deref(), Some("b, c"));
        assert_eq!(running(Peer, Other, Peer), None);
        assert_eq!(running(Peer, Found::Nothing("refused".into()), Peer), None);
        assert_eq!(running_majority(&[(&learner, Peer)]), None);
    }

    #[test]
    fn an_etcd_that_does_not_list_this_member_is_a_writer_only_with_a_quorum() {
        let (b, c) = (member("b", false), Member { id: MemberId(2), ..member("c", false) });
        let writes = |voters: &[u64], at_c| {
            let at_b = Found::Detached(voters.iter().copied().map(MemberId).collect());
            other_writer(&[(&b, at_b), (&c, at_c)]).is_some()
        };
        let down = || Found::Nothing("refused".into());
        assert!(writes(&[1], down()));
        assert!(writes(&[1, 3], down()), "a voter that was added later may be running");
        assert!(writes(&[1, 2], Found::Peer));
        assert!(!writes(&[1, 2], down()));
        assert!(!writes(&[1, 2], Found::Other));
    }
}
