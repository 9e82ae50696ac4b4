//! Refuses to take over etcd's data with `--force-new-cluster` while the members that it would remove still
//! serve that cluster. Both sides would accept writes.
//!
//! [`ForcedStart`](quorra_net::procedures::ForcedStart) does the same for Quorra's own data. It cannot do so
//! here, because the converted data no longer lists those members.

use std::io;
use std::time::Duration;

use quorra_core::identity::ClusterId;
use quorra_core::store::membership::Member;
use quorra_net::host::Listener;
use quorra_net::procedures::{Answer, HttpAnswer};

use crate::bootstrap::replacement::ask_peers;
use crate::flags::Config;
use crate::reactor::network::MemberTls;
use crate::reactor::{EarlyProbes, Listening};
use crate::restore::etcd::Takeover;
use crate::system::entropy::Entropy;
use crate::transport::client::Request;
use crate::transport::urls;

/// A header in the response to `GET /members`, with the value `CLUSTER/NONCE`. Its sender is in a forced
/// takeover of that cluster. The nonce lets a process recognize its own response.
const TAKEOVER: &str = "X-Quorra-Takeover";
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(200);

/// Why a forced takeover is refused. Each variant has the peer URLs of the members concerned.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error(
        "etcd's data was not taken over, because {0} already serves this cluster without this \
         member. To join it, move this data directory away, run \"quorractl member add\", and start \
         without --force-new-cluster. To continue with this data instead, stop that member first"
    )]
    Successor(String),
    #[error(
        "etcd's data was not taken over, because the cluster still runs at {0}. Stop all members, \
         and start only the last leader with --force-new-cluster"
    )]
    Quorum(String),
    #[error(
        "etcd's data was not taken over, because {0} is starting with --force-new-cluster too. Stop \
         both, and force only the last leader"
    )]
    Rival(String),
}

/// What runs at a member's peer URL. If the member has several, the greatest result counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    Nothing,
    /// Something that does not serve this cluster's data.
    Other,
    /// A member of this cluster that still lists this one.
    Peer,
    /// Another forced takeover of this cluster.
    Rival,
    /// A member of this cluster that has removed this one.
    Successor,
    ThisProcess,
}

/// The members that a takeover would remove.
pub(super) struct FormerPeers<'a> {
    config: &'a Config,
    tls: &'a MemberTls,
    cluster: ClusterId,
    own: Member,
    others: Vec<Member>,
    nonce: u64,
    timeout: Duration,
}

impl<'a> FormerPeers<'a> {
    /// A peer that has just been taken over does not respond while it loads its data. That data is about as
    /// large as this member's, so requests wait longer by `read_time`, the time that it took to read.
    pub(super) fn new(
        takeover: &Takeover,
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
            others: takeover.left_behind().to_vec(),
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
            self.check()?;
            install()
        })?
    }

    fn check(&self) -> Result<(), Conflict> {
        let (own, others) = self.ask();
        // A copy of the data at another address may always be forced, because its former peers never reach
        // it. Not every network lets a host reach its own public address.
        let advertised = urls::strings(&self.config.advertise_peer_urls);
        let is_at_own_address = own == Found::ThisProcess
            || own == Found::Nothing && self.own.peer_urls.iter().any(|it| advertised.contains(it));
        if is_at_own_address { judge(&others) } else { Ok(()) }
    }

    /// What runs at this member's own peer URLs, and at those of each other member.
    fn ask(&self) -> (Found, Vec<(&Member, Found)>) {
        let members = [&self.own].into_iter().chain(&self.others);
        let urls = Vec::from_iter(members.flat_map(|it| it.peer_urls.iter().cloned()));
        let request = Request { method: "GET", path: "/members", content_type: "", body: b"" };
        let (source, tls) = (self.config.local_address, self.tls.dialing.as_ref());
        let results = ask_peers(&urls, &request, source, tls, self.timeout);
        let mut results = results.iter().map(|it| self.classify(it));
        let mut best = |member: &Member| {
            results.by_ref().take(member.peer_urls.len()).max().unwrap_or(Found::Nothing)
        };
        (best(&self.own), self.others.iter().map(|member| (member, best(member))).collect())
    }

    fn classify(&self, result: &Result<HttpAnswer, String>) -> Found {
        let Ok(answer) = result else { return Found::Nothing };
        let header = answer.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(TAKEOVER));
        match (header.and_then(|(_, value)| value.split_once('/')), Answer::read(result)) {
            (Some((_, nonce)), _) if nonce == self.nonce.to_string() => Found::ThisProcess,
            (Some((cluster, _)), _) if cluster == self.cluster.to_string() => Found::Rival,
            (_, Answer::Member(running))
                if running.cluster == self.cluster && !running.is_withdrawn =>
            {
                match running.members.iter().find(|it| it.id == self.own.id) {
                    None => Found::Successor,
                    // Empty members that were bootstrapped with the old flags have the same IDs, but this
                    // member has never published its client URLs to them.
                    Some(listed) if listed.client_urls.is_empty() => Found::Other,
                    Some(_) => Found::Peer,
                }
            }
            _ => Found::Other,
        }
    }
}

fn judge(others: &[(&Member, Found)]) -> Result<(), Conflict> {
    let addresses = |wanted: Found| {
        let members = others.iter().filter(|(_, found)| *found == wanted);
        let urls = Vec::from_iter(members.flat_map(|(member, _)| member.peer_urls.clone()));
        (!urls.is_empty()).then(|| urls.join(", "))
    };
    let voters = others.iter().filter(|(member, _)| !member.is_learner);
    let running = voters.clone().filter(|(_, found)| *found == Found::Peer);
    let has_quorum = 2 * running.count() > voters.count();
    let conflict = addresses(Found::Successor)
        .map(Conflict::Successor)
        .or_else(|| addresses(Found::Peer).filter(|_| has_quorum).map(Conflict::Quorum))
        .or_else(|| addresses(Found::Rival).map(Conflict::Rival));
    conflict.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use quorra_core::identity::MemberId;

    use super::*;

    fn member(name: &str, is_learner: bool) -> Member {
        let (peer_urls, client_urls) = (vec![name.to_owned()], Vec::new());
        Member { id: MemberId(1), name: name.into(), peer_urls, client_urls, is_learner }
    }

    #[test]
    fn only_a_quorum_a_successor_or_a_rival_refuses_a_takeover() {
        let (b, c, learner) = (member("b", false), member("c", false), member("learner", true));
        let verdict = |x, y, z| judge(&[(&b, x), (&c, y), (&learner, z)]).err();
        let (nothing, peer) = (Found::Nothing, Found::Peer);
        assert_eq!(verdict(nothing, nothing, nothing), None);
        assert_eq!(verdict(Found::Other, Found::Other, Found::Other), None);
        assert_eq!(verdict(peer, nothing, peer), None);
        assert_eq!(verdict(peer, peer, nothing), Some(Conflict::Quorum("b, c".into())));
        assert_eq!(verdict(nothing, Found::Rival, nothing), Some(Conflict::Rival("c".into())));
        assert_eq!(
            verdict(Found::Rival, nothing, Found::Successor),
            Some(Conflict::Successor("learner".into()))
        );
        assert_eq!(judge(&[(&learner, peer)]), Ok(()));
    }
}
