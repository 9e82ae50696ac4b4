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
use quorra_net::api::VERSION;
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
        "etcd's data was not taken over, because most of the other voters still run, at {0}. If they \
         serve clients, save a snapshot first. Then stop all members, and start only the last leader \
         with --force-new-cluster"
    )]
    Running(String),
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
    /// Why each of these URLs cannot be checked.
    errors: BTreeMap<String, String>,
    /// The URLs of members that have lost their data and were bootstrapped again, which gave them this cluster's
    /// ID.
    bootstrapped: Vec<String>,
    /// The URLs of etcd members that continue the cluster without this member.
    detached: Vec<String>,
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
        };
        let request = Request { method: "GET", path: "/members", content_type: "", body: b"" };
        while let Some(urls) = responses.survey.uncontacted() {
            for (url, result) in urls.iter().zip(self.send(&urls, &request, "")) {
                let found = self.classify(url, &result, &mut responses).unwrap_or_else(|reason| {
                    responses.errors.insert(url.clone(), reason);
                    Found::Nothing
                });
                responses.survey.record(url.clone(), found, &result);
            }
        }
        responses
    }

    fn send(
        &self,
        urls: &[String],
        request: &Request<'_>,
        headers: &str,
    ) -> Vec<Result<HttpAnswer, String>> {
        let (source, tls) = (self.config.local_address, self.tls.dialing.as_ref());
        ask_peers(urls, request, headers, source, tls, self.timeout)
    }

    /// What runs at this URL, or why it cannot be checked. Adds the details to `responses`.
    fn classify(
        &self,
        url: &str,
        result: &Result<HttpAnswer, String>,
        responses: &mut Responses,
    ) -> Result<Found, String> {
        let takeover = result.as_ref()?.header(TAKEOVER).and_then(|it| it.split_once('/'));
        let running = match (takeover, Answer::read(result)) {
            (Some((_, nonce)), _) if nonce == self.nonce.to_string() => {
                return Ok(Found::ThisProcess);
            }
            (Some((cluster, _)), _) if cluster == self.cluster.to_string() => {
                return Ok(Found::Forcing);
            }
            (_, Answer::Member(it)) if it.cluster == self.cluster && !it.is_withdrawn => it,
            _ => return Ok(Found::Other),
        };
        let own = running.members.iter().find(|it| it.id == self.own);
        let has_own_id = own.is_some() && self.is_forced_copy(url, &running)?;
        let has_published = !has_own_id && own.is_some_and(|it| !it.client_urls.is_empty());
        if !has_published && !self.has_data(url, &running) {
            responses.bootstrapped.push(url.to_owned());
            return Ok(Found::Other);
        }
        if is_etcd(&running)
            && (has_own_id || own.is_none() && self.has_continued(url, &running)?)
        {
            responses.detached.push(url.to_owned());
        }
        Ok(match has_own_id || own.is_none() && !is_etcd(&running) {
            true => Found::Successor,
            false => Found::Intact,
        })
    }

    /// Whether the sender at `url`, which lists this member, was forced on a copy of this member's data. It then
    /// has this member's ID, and lists none of the former voters. The flag of etcd 3.4 can leave learners in the
    /// list.
    fn is_forced_copy(&self, url: &str, running: &Running) -> Result<bool, String> {
        let mut others = running.members.iter().filter(|it| it.id != self.own && !it.is_learner);
        if others.clone().any(|it| self.known.contains(&it.id)) {
            return Ok(false);
        }
        match is_etcd(running) {
            true => self.runs_as(url, self.own),
            false => Ok(!others.any(|it| it.peer_urls.iter().any(|it| it == url))),
        }
    }

    /// Whether the etcd at `url`, which does not list this member, continues the cluster without it. That is so if
    /// it lists a newer member, or is the only voter itself. Otherwise it may only have missed the addition of this
    /// member.
    fn has_continued(&self, url: &str, running: &Running) -> Result<bool, String> {
        if running.members.iter().any(|it| !self.known.contains(&it.id)) {
            return Ok(true);
        }
        match Vec::from_iter(running.members.iter().filter(|it| !it.is_learner))[..] {
            [voter] => self.runs_as(url, voter.id),
            _ => Ok(false),
        }
    }

    /// Whether the etcd at `url` has the ID `listed`, which is in its member list. The URL does not tell: data can
    /// be copied to another address, and a member that is still joining does not list itself.
    ///
    /// This requests a Raft stream from `listed`. etcd has a peer for each listed member except itself. It looks
    /// for that peer before it checks the recipient, which is left out, so no stream is ever opened.
    fn runs_as(&self, url: &str, listed: MemberId) -> Result<bool, String> {
        let path = format!("/raft/stream/message/{:x}", listed.0);
        let request = Request { method: "GET", path: &path, content_type: "", body: b"" };
        let headers =
            format!("X-Etcd-Cluster-ID: {:x}\r\nX-Server-Version: {VERSION}\r\n", self.cluster.0);
        let answer = self.send(&[url.to_owned()], &request, &headers).remove(0)?;
        match String::from_utf8_lossy(&answer.body).trim_end() {
            "error sender not found" => Ok(true),
            "to field mismatch" | "removed member" => Ok(false),
            // Before 0.3.0, its member list looks like etcd's. It has taken over this cluster's data.
            text if text.contains("runs Quorra") => Ok(true),
            _ => Err(format!("GET {path} has returned status {}", answer.status)),
        }
    }

    /// Empty members that were bootstrapped with the old flags have this cluster's ID too, and do not count,
    /// unless this member has published its client URLs to them. Quorra reports whether it began with data. etcd
    /// does not, so it counts unless it is still empty.
    fn has_data(&self, url: &str, running: &Running) -> bool {
        running.was_restored
            || is_etcd(running)
                && !(self.has_v3_writes && self.revision_at(url) == Some(EMPTY_REVISION))
    }

    /// The revision of the etcd at this peer URL, from the request that etcd's corruption check sends. It asks
    /// for the newest hash, because any other revision can fail, and etcd 3.4 then panics in its handler.
    fn revision_at(&self, url: &str) -> Option<i64> {
        let (path, body) = ("/members/hashkv", br#"{"revision":0}"#);
        let request = Request { method: "GET", path, content_type: "application/json", body };
        let answer = self.send(&[url.to_owned()], &request, "").pop()?.ok()?;
        serde_json::from_slice::<Value>(&answer.body).ok()?["header"]["revision"].as_i64()
    }
}

fn is_etcd(running: &Running) -> bool {
    running.applied.is_none()
}
