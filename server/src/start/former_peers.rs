//! Refuses to take over etcd's data with `--force-new-cluster` while the members that it would remove still
//! serve that cluster. Both sides would accept writes.
//!
//! [`ForcedStart`](quorra_net::procedures::ForcedStart) does the same for Quorra's own data. It cannot do so
//! here, because the converted data no longer lists those members.
//!
//! A copy at an unlisted peer URL is never refused. The start procedure repeats the check for it, in case it
//! has moved.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorra_core::store::membership::{Member, Membership};
use quorra_net::host::Listener;
use quorra_net::procedures::{
    Answer, CopyCheck, ForcedCopy, Found, HttpAnswer, Original, PeerSurvey, Running,
};

use super::etcd_probes::{Inconclusive, Probes, Rejection};
use crate::flags::Config;
use crate::reactor::network::MemberTls;
use crate::reactor::{EarlyProbes, Listening};
use crate::restore::etcd::Takeover;
use crate::storage::data_dir::{shell_word, write};
use crate::system::entropy::Entropy;

/// A header in the response to `GET /members`, with the value `CLUSTER/NONCE`. Its sender is in a forced
/// takeover of that cluster. The nonce lets a process recognize its own response.
const TAKEOVER: &str = "X-Quorra-Takeover";
/// A file in `member/`, which records that the cluster has continued without this member. Without it, a service
/// manager would repeat the refused start until the other side happens to be down.
pub(super) const CONTESTED: &str = "takeover-contested";
/// The revision of a v3 store before its first write.
const EMPTY_REVISION: i64 = 1;
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// Between two checks. A peer may have been between two stages of its start, in which it gives no member list.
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
        "etcd's data was not taken over, because the etcd at {0} lists the members that a forced etcd \
         would, and has not shown whether it is one ({1}). Start again. If this error persists, save a \
         snapshot of that etcd if it serves clients, and then stop it"
    )]
    Unidentified(String, Inconclusive),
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

/// What runs at a peer URL.
enum Peer {
    /// The survey needs no more than this.
    Plain(Found),
    /// A member with this cluster's ID but none of its data, usually because it was bootstrapped again.
    Bootstrapped,
    /// An etcd that continues the cluster without this member.
    Detached(Found),
    /// An etcd that lists itself as a learner, or has not published its client URLs. Its list can be far out of
    /// date, or show learners as voters, so no majority is counted in it. That hides no serving quorum, because
    /// the leader's list counts.
    Joining,
}

/// What the former peers have responded.
struct Responses {
    survey: PeerSurvey,
    /// The URLs of each [`Peer::Bootstrapped`].
    bootstrapped: Vec<String>,
    /// The URLs of each [`Peer::Detached`].
    detached: Vec<String>,
    /// An etcd that may have been forced.
    unidentified: Option<(String, Inconclusive)>,
}

impl Responses {
    fn record(
        &mut self,
        url: String,
        peer: Result<Peer, Inconclusive>,
        result: &Result<HttpAnswer, String>,
    ) {
        let found = match peer {
            Ok(Peer::Plain(found)) => found,
            Ok(Peer::Bootstrapped) => {
                self.bootstrapped.push(url.clone());
                // It may also be a new member that has not received any data yet.
                return self.record_uncounted(url, Found::Other, result);
            }
            Ok(Peer::Detached(found)) => {
                self.detached.push(url.clone());
                found
            }
            Ok(Peer::Joining) => return self.record_uncounted(url, Found::Intact, result),
            Err(reason) => {
                self.unidentified = Some((url.clone(), reason));
                Found::Other
            }
        };
        self.survey.record(url, found, result);
    }

    /// Records a peer whose list shows whom else to contact, but in which no majority is counted.
    fn record_uncounted(&mut self, url: String, found: Found, result: &Result<HttpAnswer, String>) {
        // The survey treats a successor's list like that. The second call corrects `found`.
        self.survey.record(url.clone(), Found::Successor, result);
        self.survey.record_without_list(url, found);
    }

    /// Describes the peers that continue the cluster without this member.
    fn continuation(&self) -> Option<String> {
        if !self.detached.is_empty() {
            let urls = self.detached.join(", ");
            return Some(format!("the etcd at {urls} continues this cluster without this member"));
        }
        let urls = self.survey.urls(&[Found::Successor, Found::Forcing])?;
        Some(format!("--force-new-cluster was also used at {urls}"))
    }

    /// What these responses mean for a copy that was taken over earlier.
    fn for_copy(&self) -> CopyCheck {
        if !self.survey.is_at_listed_address() {
            return CopyCheck::Elsewhere;
        }
        match (self.continuation(), CopyCheck::of_votes(&self.survey), &self.unidentified) {
            (Some(reason), ..) => CopyCheck::Conflict(reason),
            (None, CopyCheck::Clear(_), Some((url, reason))) => CopyCheck::Inconclusive(format!(
                "the etcd at {url} has not shown in this start whether it was forced ({reason})"
            )),
            (None, result, _) => result,
        }
    }

    /// Warns of the members that do not prevent the takeover, but may serve clients beside it.
    fn warnings(&self) -> Vec<String> {
        let bootstrapped = self.bootstrapped.iter().map(|url| {
            format!(
                "the member at {url} has none of this cluster's data. If it was bootstrapped again, \
                 it is a separate cluster. Stop it, so that no client uses it"
            )
        });
        self.survey.unreachable_warnings().into_iter().chain(bootstrapped).collect()
    }
}

/// The members that a takeover would remove, or that the takeover of a copy has removed.
pub(super) struct FormerPeers<'a> {
    probes: Probes<'a>,
    original: &'a Original,
    /// Before any request.
    survey: PeerSurvey,
    nonce: u64,
}

impl<'a> FormerPeers<'a> {
    /// A peer that has just been taken over does not respond while it loads its data. That data is about as
    /// large as this member's, so requests wait longer by `read_time`, the time that it took to read.
    pub(super) fn new(
        original: &'a Original,
        survey: PeerSurvey,
        config: &Config,
        tls: &'a MemberTls,
        read_time: Duration,
    ) -> io::Result<Self> {
        Ok(Self {
            probes: Probes {
                cluster: original.membership.cluster,
                source: config.local_address,
                tls: tls.dialing.as_ref(),
                timeout: TIMEOUT_MIN + read_time,
            },
            original,
            survey,
            nonce: Entropy::open()?.seed()?,
        })
    }

    /// Runs `install` unless there is a [`Conflict`], and tells it whether the data counts as a copy. `marker` is
    /// the path of [`CONTESTED`].
    pub(super) fn unless_running<E: From<Conflict> + From<String>>(
        &self,
        marker: &Path,
        listeners: &mut [Listening],
        install: impl FnOnce(bool) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.original.is_alone() {
            return install(false);
        }
        self.announcing(listeners, true, "this member takes over etcd's data", || {
            Self::check(&self.contact_all(None), marker)?;
            std::thread::sleep(PAUSE);
            let responses = self.contact_all(None);
            for warning in Self::check(&responses, marker)? {
                log::warn!("{warning}");
            }
            install(!responses.survey.is_at_listed_url())
        })?
    }

    /// Repeats the check for a copy that was taken over earlier.
    pub(super) fn check_copy(
        &self,
        copy: &ForcedCopy,
        listeners: &mut [Listening],
    ) -> Result<CopyCheck, String> {
        let check = || self.contact_all(Some(copy)).for_copy();
        self.announcing(
            listeners,
            // A copy that can no longer start at a listed URL must not prevent the takeover of a peer.
            !copy.is_contested,
            "this member checks whether it was moved into its original cluster",
            || match check() {
                CopyCheck::Clear(_) => {
                    std::thread::sleep(PAUSE);
                    check()
                }
                result => result,
            },
        )
    }

    /// The peer ports announce this takeover from before the first request until the end of `work`, so of two
    /// simultaneous takeovers at least one sees the other. Unless `may_start`, only this process
    /// recognizes the response.
    fn announcing<T>(
        &self,
        listeners: &mut [Listening],
        may_start: bool,
        reason: &str,
        work: impl FnOnce() -> T,
    ) -> Result<T, String> {
        let cluster = if may_start { self.probes.cluster.to_string() } else { "none".into() };
        let response = self.survey.response(&format!("{TAKEOVER}: {cluster}/{}\r\n", self.nonce));
        let peer_ports = listeners.iter_mut().filter(|it| it.kind() == Listener::Peer);
        EarlyProbes::serving(peer_ports, Some(response)).during(reason, work)
    }

    /// Returns warnings about the other members, if they permit the takeover.
    fn check(responses: &Responses, marker: &Path) -> Result<Vec<String>, Conflict> {
        let survey = &responses.survey;
        if !survey.is_at_listed_address() {
            return Ok(Vec::from_iter(survey.copy_warning()));
        }
        let contested = |reason| Conflict::Contested { reason, marker: shell_word(marker) };
        if let Some(reason) = responses.continuation() {
            if let Err(error) = write(marker, "") {
                log::warn!("cannot record the refusal: {error}");
            }
            Err(contested(reason))
        } else if marker.exists() {
            let reason = "an earlier start found that another member was forced too, or continued \
                          without this one";
            Err(contested(reason.into()))
        } else if let Some((url, reason)) = &responses.unidentified {
            Err(Conflict::Unidentified(url.clone(), reason.clone()))
        } else if survey.has_running_majority() {
            Err(Conflict::Running(survey.urls(&[Found::Intact]).unwrap_or_default()))
        } else {
            Ok(responses.warnings())
        }
    }

    fn contact_all(&self, copy: Option<&ForcedCopy>) -> Responses {
        let mut responses = Responses {
            survey: self.survey.clone(),
            bootstrapped: Vec::new(),
            detached: Vec::new(),
            unidentified: None,
        };
        while let Some(urls) = responses.survey.uncontacted() {
            let results = self.probes.member_lists(&urls);
            for (url, result) in urls.into_iter().zip(results) {
                let peer = self.classify(&url, &result);
                let corrected = match (&peer, copy) {
                    (Ok(Peer::Plain(found)), Some(copy)) => copy.correct(*found, &result),
                    _ => None,
                };
                match corrected {
                    Some(found) => responses.survey.record_without_list(url, found),
                    None => responses.record(url, peer, &result),
                }
            }
        }
        responses
    }

    /// What runs at this URL, from its response to `GET /members`.
    fn classify(
        &self,
        url: &str,
        result: &Result<HttpAnswer, String>,
    ) -> Result<Peer, Inconclusive> {
        let Ok(answer) = result else { return Ok(Peer::Plain(Found::Nothing)) };
        let takeover = answer.header(TAKEOVER).and_then(|it| it.split_once('/'));
        let cluster = self.probes.cluster;
        let found = match (takeover, Answer::read(result)) {
            (Some((_, nonce)), _) if nonce == self.nonce.to_string() => Found::ThisProcess,
            (Some((theirs, _)), _) if theirs == cluster.to_string() => Found::Forcing,
            (_, Answer::Member(it)) if it.cluster == cluster && !it.is_withdrawn => {
                return self.classify_member(url, &it);
            }
            _ => Found::Other,
        };
        Ok(Peer::Plain(found))
    }

    /// Classifies a member that has this cluster's ID.
    fn classify_member(&self, url: &str, running: &Running) -> Result<Peer, Inconclusive> {
        let own = running.members.iter().find(|it| it.id == self.original.member);
        let has_own_id = own.is_some() && self.is_forced_copy(url, running)?;
        let has_published = !has_own_id && own.is_some_and(|it| !it.client_urls.is_empty());
        let is_joining =
            |it: &Member| is_at(it, url) && (it.is_learner || it.client_urls.is_empty());
        Ok(match is_etcd(running) {
            _ if !has_published && !self.has_data(url, running) => Peer::Bootstrapped,
            true if has_own_id => Peer::Detached(Found::Successor),
            true if own.is_none() && self.has_continued(url, &running.members)? => {
                Peer::Detached(Found::Intact)
            }
            true if running.members.iter().any(is_joining) => Peer::Joining,
            false if has_own_id || own.is_none() => Peer::Plain(Found::Successor),
            _ => Peer::Plain(Found::Intact),
        })
    }

    /// Whether the sender at `url`, which lists this member, was forced on a copy of this member's data. It then
    /// has this member's ID, and lists none of the other former voters. The flag of etcd 3.4 can leave learners in
    /// the list.
    fn is_forced_copy(&self, url: &str, running: &Running) -> Result<bool, Inconclusive> {
        let mut others =
            running.members.iter().filter(|it| it.id != self.original.member && !it.is_learner);
        if others.clone().any(|it| self.original.membership.removed.contains(&it.id)) {
            return Ok(false);
        }
        match is_etcd(running) {
            true => self.probes.runs_as(url, self.original.member, &running.members),
            false => Ok(!others.any(|it| is_at(it, url))),
        }
    }

    /// Whether an etcd whose `list` lacks this member continues the cluster without it. That is so if it has removed
    /// this member, lists a member that this member's data never had, or is its own only voter. Otherwise it may
    /// only have missed the addition of this member.
    fn has_continued(&self, url: &str, list: &[Member]) -> Result<bool, Inconclusive> {
        if list.iter().any(|it| !self.original.membership.removed.contains(&it.id))
            || self.probes.rejection(url, self.original.member) == Ok(Rejection::Removed)
        {
            return Ok(true);
        }
        match Vec::from_iter(list.iter().filter(|it| !it.is_learner))[..] {
            [voter] => self.probes.runs_as(url, voter.id, list),
            _ => Ok(false),
        }
    }

    /// Empty members that were bootstrapped with the old flags have this cluster's ID too, and do not count,
    /// unless this member has published its client URLs to them. Quorra reports whether it began with data. etcd
    /// does not, so it counts unless it is still empty.
    fn has_data(&self, url: &str, running: &Running) -> bool {
        let has_v3_writes = self.original.etcd.is_some_and(|it| it.has_v3_writes);
        running.was_restored
            || is_etcd(running)
                && !(has_v3_writes && self.probes.revision(url) == Some(EMPTY_REVISION))
    }
}

/// The cluster that a takeover leaves. Its removed members include the other current ones, as they do afterwards.
pub(super) fn original(takeover: &Takeover) -> Original {
    let bootstrap = takeover.bootstrap();
    let own = bootstrap.members.iter().find(|it| it.id == bootstrap.member);
    let own = own.expect("a removed member's data is refused");
    let members = takeover.left_behind().iter().chain([own]).map(|it| (it.id, it.clone()));
    let (cluster, removed) = (bootstrap.cluster, takeover.removed().clone());
    let membership = Membership { cluster, members: members.collect(), removed };
    Original::of_etcd(own.id, membership, takeover.revision() > EMPTY_REVISION)
}

fn is_at(member: &Member, url: &str) -> bool {
    member.peer_urls.iter().any(|it| it == url)
}

fn is_etcd(running: &Running) -> bool {
    running.applied.is_none()
}
