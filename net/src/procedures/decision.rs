//! What a member without data does: a pure function of its flags and of all its peers' answers.
//!
//! Two mistakes lose data. A member may bootstrap an empty cluster beside the one that holds the data,
//! or it may return under an ID whose votes and acknowledgments it has forgotten.

use std::collections::{BTreeMap, BTreeSet};

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::plant::Bug;
use quorra_core::replica::Bootstrap;
use quorra_core::store::membership::Member;

use super::Trust;
use super::peers::{Answer, Running, has_published};

/// The bits of a restored cluster's ID that depend only on `--initial-cluster-token`.
const TOKEN_BITS: u64 = (1 << 24) - 1;

/// The flags of a member whose data directory is empty. With data, a member ignores them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Newcomer {
    /// `--name`
    pub name: String,
    /// `--initial-advertise-peer-urls`, sorted.
    pub peer_urls: Vec<String>,
    /// `--initial-cluster`: sorted peer URLs by name.
    pub initial_cluster: BTreeMap<String, Vec<String>>,
    /// `--initial-cluster-token`
    pub token: String,
    /// `--initial-cluster-state=existing`
    pub is_existing: bool,
    /// `--rejoin-wiped`
    pub rejoin_wiped: bool,
    /// `--bootstrap-requires-all-members`
    pub requires_all_members: bool,
    /// How it verifies the other members.
    pub trust: Trust,
}

/// What a member without data does next.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision {
    /// Start as an initial member.
    Bootstrap(Bootstrap),
    /// Start under an ID that a running cluster has reserved.
    Join(Bootstrap),
    /// Get a new ID from this cluster.
    Rejoin(Running),
    /// Query the peers again. The text names the awaited members and what the operator can do.
    Wait(String),
    /// Exit with this error.
    Refuse(String),
}

/// The first configuration of the member at `own` in a new cluster of members at these peer URLs.
#[must_use]
pub fn founder<'a>(
    own: &[String],
    all: impl IntoIterator<Item = &'a Vec<String>>,
    token: &str,
) -> Bootstrap {
    // A member has no name until it has started and published it.
    let member = |peer_urls: &Vec<String>| Member {
        id: MemberId::of_bootstrap(peer_urls, token),
        name: String::new(),
        peer_urls: peer_urls.clone(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    let mut members: Vec<_> = all.into_iter().map(member).collect();
    members.sort_by_key(|member| member.id);
    let ids: Vec<_> = members.iter().map(|member| member.id).collect();
    Bootstrap { cluster: ClusterId::of(&ids), member: MemberId::of_bootstrap(own, token), members }
}

/// The ID of a restored cluster. Its low bits derive from the token, so a member with that token can
/// recognize it.
#[must_use]
pub fn restored_id(id: ClusterId, token: &str) -> ClusterId {
    ClusterId(id.0 & !TOKEN_BITS | MemberId::of_bootstrap(&[], token).0 & TOKEN_BITS)
}

impl Newcomer {
    /// The IDs and members with which this member would bootstrap a cluster.
    #[must_use]
    pub fn intended(&self) -> Bootstrap {
        founder(&self.peer_urls, self.initial_cluster.values(), &self.token)
    }

    /// The peer URLs of the other members in `--initial-cluster`.
    #[must_use]
    pub fn peers(&self) -> Vec<String> {
        let urls = self.others().flat_map(|(_, urls)| urls);
        urls.filter(|url| !self.peer_urls.contains(url)).cloned().collect()
    }

    /// Its ID in a running cluster, by comparing URLs as text.
    ///
    /// # Errors
    /// If no member has its peer URLs.
    pub fn identify(&self, running: &Running) -> Result<MemberId, String> {
        let missing = || format!("error validating peerURLs {running}: this member is not listed");
        self.own(running).map(|own| own.id).ok_or_else(missing)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        self.initial_cluster.iter().filter(|(name, _)| **name != self.name)
    }

    pub(super) fn own<'a>(&self, running: &'a Running) -> Option<&'a Member> {
        running.members.iter().find(|member| member.peer_urls == self.peer_urls)
    }

    pub(super) fn is_restored(&self, running: &Running) -> bool {
        restored_id(running.cluster, &self.token) == running.cluster
    }

    /// Whether `running` was created with this member's `--initial-cluster-token`.
    ///
    /// If so, it counts as this member's cluster even if the flags give other IDs. An operator who wants a
    /// second cluster at the same addresses must choose a new token.
    fn shares_token(&self, running: &Running) -> bool {
        let is_initial = |it: &Member| it.id == MemberId::of_bootstrap(&it.peer_urls, &self.token);
        self.is_restored(running) || running.members.iter().any(is_initial)
    }

    /// The message starts with etcd's wording.
    fn already_bootstrapped(&self, id: MemberId) -> Decision {
        Decision::Refuse(format!(
            "member {id} has already been bootstrapped, and cannot return without its data. Check \
             --data-dir. If the data is lost, start this member with --rejoin-wiped, or run \
             \"quorractl member replace {}\"",
            self.name
        ))
    }
}

/// Decides from one round of answers, by peer URL. Answers of earlier rounds must not be mixed in: a
/// member that was empty may have data by now.
///
/// `identify` checks a running cluster's member list against `--initial-cluster` and finds this member
/// in it, as [`Newcomer::identify`] does. A driver may resolve host names for that.
pub fn decide(
    newcomer: &Newcomer,
    answers: &BTreeMap<String, Answer>,
    identify: impl Fn(&Running) -> Result<MemberId, String>,
) -> Decision {
    let is_listed = newcomer.initial_cluster.get(&newcomer.name) == Some(&newcomer.peer_urls);
    let is_checked = newcomer.rejoin_wiped || !newcomer.is_existing;
    if is_checked && !is_listed && !Bug::RejoinRemovesNamesake.is_planted() {
        return Decision::Refuse(format!(
            "--initial-cluster does not list {}={}. Check --name, --initial-advertise-peer-urls and \
             --initial-cluster",
            newcomer.name,
            newcomer.peer_urls.join(",")
        ));
    }
    let round = Round { newcomer, answers, intended: newcomer.intended() };
    let clusters = round.clusters();
    let is_careful = newcomer.rejoin_wiped || newcomer.requires_all_members;
    if let Some(decision) = is_careful.then(|| round.beside_data(&clusters, &identify)).flatten() {
        return decision;
    }
    match newcomer.is_existing {
        true => round.join(&clusters, &identify),
        false => round.bootstrap(&clusters),
    }
}

/// The newest member list of each cluster that has answered.
pub(super) fn clusters(newcomer: &Newcomer, answers: &BTreeMap<String, Answer>) -> Vec<Running> {
    let lists = || answers.values().filter_map(Answer::running);
    let ids: BTreeSet<_> = lists().map(|list| list.cluster).collect();
    let newest = |id: ClusterId| {
        let of_cluster = || lists().filter(move |list| list.cluster == id);
        let is_dated = of_cluster().all(|list| list.applied.is_some());
        let rank = |list: &&Running| {
            let published = list.members.iter().filter(|it| has_published(it)).count();
            (list.applied.filter(|_| is_dated), newcomer.own(list).map(has_published), published)
        };
        let mut newest = of_cluster().max_by_key(rank)?.clone();
        newest.has_started = of_cluster().any(|list| list.has_started);
        newest.was_restored = of_cluster().any(|list| list.was_restored);
        // A member counts as started if any peer's list has its client URLs, even if the newest list does
        // not.
        for known in of_cluster().flat_map(|list| &list.members) {
            let same = newest.members.iter_mut().find(|it| it.id == known.id && !has_published(it));
            if let Some(member) = same {
                member.client_urls.clone_from(&known.client_urls);
            }
        }
        Some(newest)
    };
    ids.into_iter().filter_map(newest).collect()
}

struct Round<'a> {
    newcomer: &'a Newcomer,
    answers: &'a BTreeMap<String, Answer>,
    intended: Bootstrap,
}

impl Round<'_> {
    fn clusters(&self) -> Vec<Running> {
        clusters(self.newcomer, self.answers)
    }

    /// With `--rejoin-wiped` or `--bootstrap-requires-all-members`: what to do if a peer belongs to a cluster
    /// that may hold data.
    fn beside_data(
        &self,
        clusters: &[Running],
        identify: &impl Fn(&Running) -> Result<MemberId, String>,
    ) -> Option<Decision> {
        let newcomer = self.newcomer;
        let mut started = clusters.iter().filter(|it| it.has_started || newcomer.is_restored(it));
        let running = started.next()?;
        if started.next().is_some() {
            return Some(Decision::Wait(format!(
                "the other members belong to different clusters: {}. Stop the members of the wrong \
                 one, and move their data directories aside",
                self.describe(|_, answer| answer.running().is_some())
            )));
        }
        let unstarted = newcomer.own(running).filter(|it| !it.is_learner && !has_published(it));
        let Some(own) = unstarted else {
            return newcomer.rejoin_wiped.then(|| Decision::Rejoin(running.clone()));
        };
        // If this member had started before, a quorum would have recorded that. That quorum may have included
        // this member, so enough other voters must respond to overlap with the rest of it.
        let voters = running.members.iter().filter(|it| !it.is_learner).count();
        let is_witness =
            |answer: &Answer| answer.running().is_some_and(|list| list.cluster == running.cluster);
        let witnesses = running.members.iter().filter(|member| {
            let answers = |url| self.answers.get(url).is_some_and(is_witness);
            !member.is_learner && member.peer_urls.iter().any(answers)
        });
        let is_complete = self.describe(|_, answer| !is_witness(answer)).is_empty();
        if !is_complete && witnesses.count() < voters - voters / 2 {
            return Some(Decision::Wait(format!(
                "cluster {} lists this member as not started, but too few members confirm that: {}. \
                 Start them. If they are lost for good, start one survivor with --force-new-cluster",
                running.cluster,
                self.describe(|_, answer| !is_witness(answer))
            )));
        }
        // Matching IDs alone do not show that the cluster was bootstrapped: `snapshot restore` derives the
        // same IDs from the flags.
        let is_initial = !running.was_restored
            && (running.cluster, own.id) == (self.intended.cluster, self.intended.member);
        match (newcomer.is_existing, is_initial) {
            (true, _) => Some(self.join(std::slice::from_ref(running), identify)),
            (false, true) => Some(Decision::Bootstrap(self.intended.clone())),
            (false, false) => newcomer.rejoin_wiped.then(|| joining(running, own.id)),
        }
    }

    /// `--initial-cluster-state=existing`: the member adopts the running cluster's IDs.
    fn join(
        &self,
        clusters: &[Running],
        identify: &impl Fn(&Running) -> Result<MemberId, String>,
    ) -> Decision {
        let mut mismatch = None;
        for running in clusters {
            match identify(running) {
                Ok(id) if running.members.iter().any(|it| it.id == id && has_published(it)) => {
                    return self.newcomer.already_bootstrapped(id);
                }
                Ok(id) => return joining(running, id),
                Err(reason) => mismatch = mismatch.or(Some(reason)),
            }
        }
        let is_behind = self.answers.values().any(|it| matches!(it, Answer::Behind(_)));
        match mismatch {
            Some(reason) => Decision::Refuse(reason),
            None if is_behind || self.newcomer.requires_all_members => Decision::Wait(format!(
                "no member has sent the member list: {}. Start them. To create a new cluster, use \
                 --initial-cluster-state=new",
                self.describe(|_, _| true)
            )),
            None => Decision::Refuse(
                "cannot fetch cluster info from peer urls: could not retrieve cluster information \
                 from the given URLs"
                    .into(),
            ),
        }
    }

    /// `--initial-cluster-state=new`: all members start from the same list.
    fn bootstrap(&self, clusters: &[Running]) -> Decision {
        let (newcomer, intended) = (self.newcomer, &self.intended);
        for running in clusters {
            let by_id = || running.members.iter().find(|it| it.id == intended.member);
            let own = newcomer.own(running).or_else(by_id);
            let is_same = running.cluster == intended.cluster || by_id().is_some();
            let is_related = is_same || newcomer.shares_token(running);
            match own {
                Some(own) if has_published(own) && is_related => {
                    return newcomer.already_bootstrapped(own.id);
                }
                Some(_)
                    if is_related && running.was_restored
                        || !is_same && newcomer.is_restored(running) =>
                {
                    return Decision::Refuse(
                        "the other members were restored from a backup, and this one has no data. Run \
                         the same restore command here, or start it with \
                         --initial-cluster-state=existing"
                            .into(),
                    );
                }
                // If the cluster has the intended ID but does not list this member, it has removed this
                // member.
                _ if running.has_started
                    && (newcomer.requires_all_members
                        || running.cluster == intended.cluster && by_id().is_none()) =>
                {
                    return Decision::Refuse(format!(
                        "cluster {} is running, and does not expect this member as an initial one. To \
                         join it, use --rejoin-wiped, or \"quorractl member add\" and \
                         --initial-cluster-state=existing",
                        running.cluster
                    ));
                }
                _ => {}
            }
        }
        let is_confirmed = clusters.iter().any(|it| it.cluster == intended.cluster);
        let requires_all = newcomer.requires_all_members && !Bug::SilenceMeansNew.is_planted();
        let obstacles = self.describe(|urls, answer| match answer {
            Answer::Empty(cluster, member) if requires_all => {
                let expected = MemberId::of_bootstrap(urls, &newcomer.token);
                (*cluster, *member) != (intended.cluster, expected)
            }
            Answer::Member(running) => requires_all && running.cluster != intended.cluster,
            Answer::Behind(cluster) => {
                let is_own = *cluster == intended.cluster
                    || restored_id(*cluster, &newcomer.token) == *cluster;
                requires_all || !is_confirmed && (is_own || newcomer.rejoin_wiped)
            }
            Answer::Empty(..) | Answer::Unknown(_) => requires_all,
        });
        if obstacles.is_empty() {
            return Decision::Bootstrap(intended.clone());
        }
        let way_out = match requires_all {
            true => {
                "start without --bootstrap-requires-all-members (in the Helm chart: clusterState=new)"
            }
            false => "use a new --initial-cluster-token, without --rejoin-wiped",
        };
        Decision::Wait(format!(
            "a new cluster is not bootstrapped while another member may hold data: {obstacles}. Start \
             these members with the same initial flags. If you are sure that they hold no data, \
             {way_out}"
        ))
    }

    /// Describes, for a message, each other member whose most informative answer satisfies `matches`.
    fn describe(&self, matches: impl Fn(&[String], &Answer) -> bool) -> String {
        let unasked = Answer::Unknown("it has this member's URL".into());
        let line = |(name, urls): (&String, &Vec<String>)| {
            let answers = urls.iter().filter_map(|url| self.answers.get(url));
            let best = answers.min_by_key(|answer| match answer {
                Answer::Member(_) => 0,
                Answer::Behind(_) => 1,
                Answer::Empty(..) => 2,
                Answer::Unknown(_) => 3,
            });
            let answer = Some(best.unwrap_or(&unasked)).filter(|it| matches(urls, it))?;
            let state = match answer {
                Answer::Empty(cluster, _) => {
                    format!("is empty, and configured for cluster {cluster}")
                }
                Answer::Member(running) => format!("belongs to cluster {}", running.cluster),
                Answer::Behind(cluster) => format!("has not caught up with cluster {cluster}"),
                Answer::Unknown(reason) => format!("does not answer ({reason})"),
            };
            Some(format!("{name} at {} {state}", urls.join(",")))
        };
        self.newcomer.others().filter_map(line).collect::<Vec<_>>().join("; ")
    }
}

fn joining(running: &Running, member: MemberId) -> Decision {
    Decision::Join(Bootstrap { cluster: running.cluster, member, members: Vec::new() })
}
