//! Refuses to take over etcd's data with `--force-new-cluster` while the members that it would remove still
//! serve that cluster. Both sides would accept writes.
//!
//! [`ForcedStart`](quorra_net::procedures::ForcedStart) does the same for Quorra's own data. It cannot do so
//! here, because the converted data no longer lists those members.

mod survey;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::store::membership::Member;
use quorra_net::host::Listener;
use quorra_net::procedures::{Answer, HttpAnswer, Running};
use serde_json::Value;

use self::survey::{Contact, Found, Survey, Voters};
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
/// How many voters are contacted besides those that this member lists. Each request needs a thread.
const NEW_VOTERS_MAX: usize = 64;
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
        "etcd's data was not taken over, because {reason}. Only one side may continue, and each may have \
         writes that the other lacks. If neither has served since the failure, the last leader has the \
         newest data. To continue with this member, save a snapshot of any other member that has \
         served, keep all others stopped, delete {marker}, and start again. To continue with the other \
         side, first take over its data if it runs etcd. Then move this data directory and any \
         --wal-dir away, run \"quorractl member add\", and start with the settings that it prints"
    )]
    Contested { reason: String, marker: String },
}

/// The members that a takeover would remove.
pub(super) struct FormerPeers<'a> {
    config: &'a Config,
    tls: &'a MemberTls,
    cluster: ClusterId,
    own: Member,
    has_v3_writes: bool,
    others: Vec<Member>,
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
        Ok(Self {
            config,
            tls,
            cluster: bootstrap.cluster,
            own: own.expect("a removed member's data is refused").clone(),
            has_v3_writes: takeover.revision() > EMPTY_REVISION,
            others: takeover.left_behind().to_vec(),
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
            for warning in self.check()? {
                log::warn!("{warning}");
            }
            install()
        })?
    }

    /// Returns warnings about the other members, if they permit the takeover.
    fn check(&self) -> Result<Vec<String>, Conflict> {
        let others = self.survey();
        // A copy of the data at another address may always be forced, because its former peers never reach it.
        if !self.is_at_own_address(&others) {
            return Ok(Vec::from_iter(others.serving().map(|urls| {
                format!(
                    "this member is at a peer URL that its cluster does not list, so it becomes a \
                     separate cluster. The original one still runs at {urls}"
                )
            })));
        }
        let contested = |reason| Conflict::Contested { reason, marker: shell_word(&self.marker) };
        if let Some(reason) = others.continuation(&self.known) {
            if let Err(error) = write(&self.marker, "") {
                log::warn!("cannot record the refusal: {error}");
            }
            Err(contested(reason))
        } else if self.marker.exists() {
            let reason = "an earlier start found that another member was forced too, or continued \
                          without this one";
            Err(contested(reason.into()))
        } else if let Some(urls) = others.running_majority() {
            Err(Conflict::Running(urls))
        } else {
            Ok(others.0.iter().filter_map(warning).collect())
        }
    }

    /// What runs at the peer URLs of the other members, and at those of the voters that only they list.
    fn survey(&self) -> Survey {
        let members = self.others.iter().map(|it| (it.id, it.peer_urls.clone()));
        let mut survey = Survey(self.contact(members));
        let more = self.contact(survey.uncontacted().into_iter().take(NEW_VOTERS_MAX));
        survey.0.extend(more);
        survey
    }

    /// Whether this process runs at one of the member's peer URLs. They may have been updated while the member
    /// was down, so those in its peers' lists count too.
    fn is_at_own_address(&self, others: &Survey) -> bool {
        let advertised = urls::strings(&self.config.advertise_peer_urls);
        let listed = BTreeSet::from_iter(self.own.peer_urls.iter().chain(others.own_urls()));
        let results = self.contact(listed.into_iter().map(|it| (self.own.id, vec![it.clone()])));
        // Not every network lets a host reach its own public address.
        let is_unreachable = |it: &Contact| {
            matches!(it.found, Found::Nothing(_)) && advertised.contains(&it.urls[0])
        };
        match results.iter().map(|it| &it.found).max() {
            Some(Found::Nothing(_) | Found::Other) => results.iter().any(is_unreachable),
            found => found == Some(&Found::ThisProcess),
        }
    }

    fn contact(&self, members: impl Iterator<Item = (MemberId, Vec<String>)>) -> Vec<Contact> {
        let members = Vec::from_iter(members);
        let urls = Vec::from_iter(members.iter().flat_map(|(_, urls)| urls.iter().cloned()));
        let request = Request { method: "GET", path: "/members", content_type: "", body: b"" };
        let results = self.send(&urls, &request);
        let mut results = urls.iter().zip(&results).map(|(url, it)| self.classify(url, it));
        let contact = |(id, urls): (MemberId, Vec<String>)| {
            let found = results.by_ref().take(urls.len()).max().unwrap_or(Found::Other);
            Contact { id, urls, found }
        };
        members.into_iter().map(contact).collect()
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
        let voters = running.members.iter().filter(|it| !it.is_learner && it.id != self.own.id);
        let voters = Voters::from_iter(voters.map(|it| (it.id, it.peer_urls.clone())));
        match own {
            _ if !has_data => Found::Bootstrapped,
            Some(own) => Found::Peer { voters, own_urls: own.peer_urls.clone() },
            None if is_etcd => Found::Detached(voters),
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

/// The warning about a member that does not prevent the takeover, but may serve clients beside it.
fn warning(contact: &Contact) -> Option<String> {
    let urls = contact.urls.join(", ");
    match &contact.found {
        Found::Nothing(reason) => Some(format!(
            "--force-new-cluster removes the member at {urls}, which cannot be checked ({reason}). If \
             it is running, stop it"
        )),
        Found::Bootstrapped => Some(format!(
            "the member at {urls} was bootstrapped again without this cluster's data, and is a \
             separate cluster. Stop it, so that no client uses it"
        )),
        _ => None,
    }
}
