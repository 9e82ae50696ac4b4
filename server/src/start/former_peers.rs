//! Refuses to take over etcd's data with `--force-new-cluster` while the members that it would remove still
//! serve that cluster. Both sides would accept writes.
//!
//! [`ForcedStart`](quorra_net::procedures::ForcedStart) does the same for Quorra's own data. It cannot do so
//! here, because the converted data no longer lists those members.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::store::membership::Member;
use quorra_net::host::Listener;
use quorra_net::procedures::{Answer, Found, HttpAnswer, PeerSurvey, Running};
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
        "etcd's data was not taken over, because the etcd at {0} is none of the other members that it \
         lists. It was forced on a copy of this member's data, or has not finished joining. Stop it, \
         save a snapshot of it if it has served, and start again"
    )]
    Unidentified(String),
    #[error(
        "etcd's data was not taken over, because {reason}. Only one side may continue, and each may have \
         writes that the other lacks. If neither has served since the failure, the last leader has the \
         newest data. To continue with this member, save a snapshot of any other member that has \
         served, keep all others stopped, delete {marker}, and start again. To continue with the other \
         side, first take over its data if it runs etcd. Then move this data directory and any \
         --wal-dir away, run \"quorractl member add\", and start with the settings that it prints"
    )]
    Contested { reason: String, marker: String },
}

/// What the former peers have responded.
struct Responses {
    survey: PeerSurvey,
    /// Why each of these URLs has not responded.
    errors: BTreeMap<String, String>,
    /// The URLs of members that have lost their data and were bootstrapped again, which gave them this cluster's
    /// ID.
    bootstrapped: Vec<String>,
    /// The URLs of etcd members that continue the cluster without this member.
    detached: Vec<String>,
    /// The URL of an etcd that may run with this member's ID, but is not the leader.
    unidentified: Option<String>,
}

impl Responses {
    /// Describes the peers that continue the cluster without this member.
    fn continuation(&self) -> Option<String> {
        if !self.detached.is_empty() {
            let urls = self.detached.join(", ");
            return Some(format!("the etcd at {urls} continues this cluster without this member"));
        }
        let urls = self.survey.urls(&[Found::Successor, Found::Forcing])?;
        Some(format!("--force-new-cluster was also used at {urls}"))
    }

    /// Warns of the members that do not prevent the takeover, but may serve clients beside it.
    fn warnings(&self) -> Vec<String> {
        let unreachable = self.survey.unreachable().into_iter().map(|urls| {
            let reason = urls.iter().find_map(|it| self.errors.get(it));
            format!(
                "--force-new-cluster removes the member at {}, which cannot be checked ({}). If it is \
                 running, stop it",
                urls.join(", "),
                reason.map_or("there are too many members", String::as_str)
            )
        });
        let bootstrapped = self.bootstrapped.iter().map(|url| {
            format!(
                "the member at {url} was bootstrapped again without this cluster's data, and is a \
                 separate cluster. Stop it, so that no client uses it"
            )
        });
        unreachable.chain(bootstrapped).collect()
    }
}

/// The members that a takeover would remove.
pub(super) struct FormerPeers<'a> {
    config: &'a Config,
    tls: &'a MemberTls,
    cluster: ClusterId,
    own: MemberId,
    has_v3_writes: bool,
    is_alone: bool,
    /// Before any request.
    survey: PeerSurvey,
    /// The other members, and those that were removed earlier.
    known: BTreeSet<MemberId>,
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
        let own = own.expect("a removed member's data is refused");
        let stored = takeover.left_behind().iter().chain([own]).cloned().collect();
        Ok(Self {
            config,
            tls,
            cluster: bootstrap.cluster,
            own: own.id,
            has_v3_writes: takeover.revision() > EMPTY_REVISION,
            is_alone: takeover.left_behind().is_empty(),
            survey: PeerSurvey::new(own.id, stored, urls::strings(&config.advertise_peer_urls)),
            known: takeover.removed().clone(),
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
        if self.is_alone {
            return install();
        }
        let response =
            self.survey.response(&format!("{TAKEOVER}: {}/{}\r\n", self.cluster, self.nonce));
        let peer_ports = listeners.iter_mut().filter(|it| it.kind() == Listener::Peer);
        let probes = EarlyProbes::serving(peer_ports, Some(response));
        probes.during("this member takes over etcd's data", || {
            self.check()?;
            // A peer may have been between two stages of its start, in which it gives no member list.
            std::thread::sleep(PAUSE);
            for warning in self.check()? {
                log::warn!("{warning}");
            }
            install()
        })?
    }

    /// Returns warnings about the other members, if they permit the takeover.
    fn check(&self) -> Result<Vec<String>, Conflict> {
        let responses = self.contact_all();
        let survey = &responses.survey;
        if !survey.is_at_listed_url() {
            return Ok(Vec::from_iter(survey.copy_warning()));
        }
        let contested = |reason| Conflict::Contested { reason, marker: shell_word(&self.marker) };
        if let Some(reason) = responses.continuation() {
            if let Err(error) = write(&self.marker, "") {
                log::warn!("cannot record the refusal: {error}");
            }
            Err(contested(reason))
        } else if self.marker.exists() {
            let reason = "an earlier start found that another member was forced too, or continued \
                          without this one";
            Err(contested(reason.into()))
        } else if let Some(url) = &responses.unidentified {
            Err(Conflict::Unidentified(url.clone()))
        } else if survey.has_running_majority() {
            Err(Conflict::Running(survey.urls(&[Found::Intact]).unwrap_or_default()))
        } else {
            Ok(responses.warnings())
        }
    }

    fn contact_all(&self) -> Responses {
        let mut responses = Responses {
            survey: self.survey.clone(),
            errors: BTreeMap::new(),
            bootstrapped: Vec::new(),
            detached: Vec::new(),
            unidentified: None,
        };
        let request = Request { method: "GET", path: "/members", content_type: "", body: b"" };
        while let Some(urls) = responses.survey.uncontacted() {
            for (url, result) in urls.iter().zip(self.send(&urls, &request)) {
                let found = self.classify(url, &result, &mut responses);
                responses.survey.record(url.clone(), found, &result);
            }
        }
        responses
    }

    fn send(&self, urls: &[String], request: &Request<'_>) -> Vec<Result<HttpAnswer, String>> {
        ask_peers(urls, request, self.config.local_address, self.tls.dialing.as_ref(), self.timeout)
    }

    /// What runs at this URL. Adds the details to `responses`.
    fn classify(
        &self,
        url: &str,
        result: &Result<HttpAnswer, String>,
        responses: &mut Responses,
    ) -> Found {
        let answer = match result {
            Ok(answer) => answer,
            Err(reason) => {
                responses.errors.insert(url.to_owned(), reason.clone());
                return Found::Nothing;
            }
        };
        let takeover = answer.header(TAKEOVER).and_then(|it| it.split_once('/'));
        let running = match (takeover, Answer::read(result)) {
            (Some((_, nonce)), _) if nonce == self.nonce.to_string() => {
                return Found::ThisProcess;
            }
            (Some((cluster, _)), _) if cluster == self.cluster.to_string() => {
                return Found::Forcing;
            }
            (_, Answer::Member(it)) if it.cluster == self.cluster && !it.is_withdrawn => it,
            _ => return Found::Other,
        };
        let own = running.members.iter().find(|it| it.id == self.own);
        let has_own_id = own.is_some() && self.is_none_of_the_others(url, &running);
        let has_published = !has_own_id && own.is_some_and(|it| !it.client_urls.is_empty());
        if !has_published && !self.has_data(url, &running) {
            responses.bootstrapped.push(url.to_owned());
            return Found::Other;
        }
        // An etcd that is still joining can list this member as its only voter too, but is not the leader.
        let has_no_other_voter =
            running.members.iter().all(|it| it.id == self.own || it.is_learner);
        if has_own_id && has_no_other_voter && is_etcd(&running) && !self.is_leader_at(url) {
            responses.unidentified = Some(url.to_owned());
            return Found::Other;
        }
        let is_detached = own.is_none() && has_continued(&running.members, &self.known);
        if is_etcd(&running) && (has_own_id || is_detached) {
            responses.detached.push(url.to_owned());
        }
        match has_own_id || own.is_none() && !is_etcd(&running) {
            true => Found::Successor,
            false => Found::Intact,
        }
    }

    /// Whether the sender at `url` can be none of the other members in its list. That leaves this member's ID, as
    /// on a forced copy of its data.
    fn is_none_of_the_others(&self, url: &str, running: &Running) -> bool {
        let is_at_url = |it: &Member| it.peer_urls.iter().any(|it| it == url);
        let mut others = running.members.iter().filter(|it| it.id != self.own);
        others.all(|it| match it.is_learner {
            // The flag of etcd 3.4 can leave a learner in the list, but a learner is never the leader.
            true => !is_at_url(it) || !is_etcd(running) || self.is_leader_at(url),
            false => !is_at_url(it) && !self.known.contains(&it.id),
        })
    }

    /// Empty members that were bootstrapped with the old flags have this cluster's ID too, and do not count,
    /// unless this member has published its client URLs to them. Quorra reports whether it began with data. etcd
    /// does not, so it counts unless it is still empty.
    fn has_data(&self, url: &str, running: &Running) -> bool {
        running.was_restored
            || is_etcd(running)
                && !(self.has_v3_writes && self.revision_at(url) == Some(EMPTY_REVISION))
    }

    /// Whether the etcd at this peer URL is the leader, from the request with which a follower forwards a lease
    /// renewal. The empty body names lease 0, which never exists. Only a leader looks for it.
    fn is_leader_at(&self, url: &str) -> bool {
        let request = Request {
            method: "POST",
            path: "/leases",
            content_type: "application/protobuf",
            body: b"",
        };
        let answer = self.send(&[url.to_owned()], &request).pop().and_then(Result::ok);
        answer.is_some_and(|it| it.body.starts_with(b"lease not found"))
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

fn is_etcd(running: &Running) -> bool {
    running.applied.is_none()
}

/// Whether the list of an etcd, which lacks this member, shows that the cluster has continued without it. A
/// forced etcd lists only itself and the voters that were added since. With any other list, that etcd may only
/// have missed the addition of this member. `known` is [`FormerPeers::known`].
fn has_continued(members: &[Member], known: &BTreeSet<MemberId>) -> bool {
    let mut voters = members.iter().filter(|it| !it.is_learner);
    voters.clone().count() == 1 || voters.any(|it| !known.contains(&it.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etcd_that_has_only_missed_this_member_has_not_continued_without_it() {
        let known = BTreeSet::from([1, 2, 3].map(MemberId));
        let continued = |ids: &[u64]| {
            let voter = |id: &u64| Member {
                id: MemberId(*id),
                name: String::new(),
                peer_urls: Vec::new(),
                client_urls: Vec::new(),
                is_learner: false,
            };
            has_continued(&Vec::from_iter(ids.iter().map(voter)), &known)
        };
        assert!(continued(&[1]));
        assert!(continued(&[1, 4]), "this member never knew voter 4");
        assert!(!continued(&[1, 2]));
        assert!(!continued(&[1, 2, 3]));
    }
}
