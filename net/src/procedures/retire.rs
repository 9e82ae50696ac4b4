//! `quorractl member retire`.

use std::time::Duration;

use quorra_core::plant::Bug;

use super::plan::{find, looks_like_id};
use super::{Answer, Cluster, Environment, Error, Plan, Progress, Step};
use crate::proto::Member;

const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Which members leave.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Retirement<'a> {
    /// These: each is a name, a hexadecimal ID, or `NAME=PEER_URL`.
    Listed(&'a [&'a str]),
    /// All but these: each is `NAME=PEER_URL`.
    AllBut(&'a [&'a str]),
    /// Like `AllBut`, but it is no error if no member answers at all.
    AllButIfReachable(&'a [&'a str]),
}

impl Retirement<'_> {
    /// The IDs of the members that are meant.
    pub(super) fn resolve(self, members: &[Member]) -> Result<Vec<u64>, String> {
        match self {
            Self::Listed(words) => listed(members, words),
            Self::AllBut(pairs) | Self::AllButIfReachable(pairs) => all_but(members, pairs),
        }
    }
}

/// Removes members one at a time, as long as the others have quorum.
///
/// # Errors
/// If it is not clear which members are meant, or the cluster refuses.
pub async fn retire<E: Environment>(
    cluster: &mut Cluster<'_, E>,
    retirement: Retirement<'_>,
    is_dry_run: bool,
    mut report: impl FnMut(Progress<'_>),
) -> Result<(), Error> {
    let survey = match (cluster.survey().await, retirement) {
        (
            Err(error @ Error::NoQuorum(_)),
            Retirement::AllBut(pairs) | Retirement::AllButIfReachable(pairs),
        ) => {
            let text = match (lists_only(cluster, pairs).await, retirement) {
                (Some(true), _) => {
                    "The cluster has no quorum, but the members that answer list nobody to retire, so \
                     nothing was changed."
                }
                (None, Retirement::AllButIfReachable(_)) => {
                    "No member answers, so nothing was changed. Run this again when the cluster is back."
                }
                _ => return Err(error),
            };
            report(Progress::Nothing(text));
            return Ok(());
        }
        (survey, _) => survey?,
    };
    let leaving = retirement.resolve(&survey.members).map_err(Error::Failed)?;
    let plan = Plan::removal(&survey.members, &leaving, |it| survey.is_up(it));
    let plan = plan.map_err(Error::Failed)?;
    if plan.steps.is_empty() {
        report(Progress::Nothing("There is no member to retire, so nothing was changed."));
    }
    for (place, step) in plan.steps.iter().copied().enumerate() {
        report(Progress::Step(&plan, place));
        if is_dry_run {
            continue;
        }
        if place > 0 {
            confirm_quorum(cluster, &leaving, step).await?;
        }
        cluster.perform(&plan, step).await?;
    }
    Ok(())
}

/// Checks again that the remaining voters have quorum. Since the plan was made, one of them may have failed,
/// or have been removed by another run.
async fn confirm_quorum<E: Environment>(
    cluster: &mut Cluster<'_, E>,
    leaving: &[u64],
    step: Step,
) -> Result<(), Error> {
    // Retry: after the leader's removal, the others need a moment to elect a new one and report who is up.
    let mut attempts = 0;
    loop {
        let survey = cluster.survey().await;
        let is_safe = survey.is_ok_and(|survey| {
            Plan::removal(&survey.members, leaving, |it| survey.is_up(it)).is_ok()
        });
        attempts += 1;
        match (is_safe, attempts) {
            (true, _) => return Ok(()),
            (false, ..10) => cluster.environment.sleep(Duration::from_secs(1)).await,
            (false, _) => {
                return Err(Error::Busy(format!(
                    "cannot {step}: the remaining voters have no quorum. Start them, and run this again"
                )));
            }
        }
    }
}

/// Whether the local member lists, which need no quorum, contain only the members in `pairs`. None if no
/// member answers. A login needs quorum, so the peer ports are asked too.
async fn lists_only<E: Environment>(cluster: &Cluster<'_, E>, pairs: &[&str]) -> Option<bool> {
    let urls: Vec<_> =
        pairs.iter().filter_map(|it| pair(it)).map(|(_, url)| url.to_owned()).collect();
    let mut listed: Vec<Vec<String>> = Vec::new();
    listed.extend(cluster.local_lists().await.into_iter().flatten().map(|it| it.peer_urls));
    for result in cluster.environment.ask_peers(&urls, "GET", "/members", PEER_TIMEOUT).await {
        if let Answer::Member(running) = Answer::read(&result) {
            listed.extend(running.members.into_iter().map(|it| it.peer_urls));
        }
    }
    (!listed.is_empty()).then(|| listed.iter().all(|own| own.iter().any(|url| urls.contains(url))))
}

fn pair(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(_, url)| url.contains(':'))
}

/// The member at this URL, which must have this name or none yet.
fn at<'a>(members: &'a [Member], name: &str, url: &str) -> Result<Option<&'a Member>, String> {
    let found = members.iter().find(|it| it.peer_urls.iter().any(|own| own == url));
    match (found, members.iter().find(|it| it.name == name && !name.is_empty())) {
        (Some(other), _) if !other.name.is_empty() && other.name != name => Err(format!(
            "{url} belongs to the member {}, not to {name}, so nothing was changed",
            other.name
        )),
        (None, Some(other)) => Err(format!(
            "the member {name} is at {}, not at {url}, so nothing was changed",
            other.peer_urls.join(",")
        )),
        _ => Ok(found),
    }
}

fn listed(members: &[Member], words: &[&str]) -> Result<Vec<u64>, String> {
    let (mut leaving, mut unknown) = (Vec::new(), None);
    for word in words {
        match (pair(word), &find(members, word)[..]) {
            (_, [member]) => leaving.push(member.id),
            (Some((name, url)), []) => leaving.extend(at(members, name, url)?.map(|it| it.id)),
            (None, []) if looks_like_id(word) => {}
            (None, []) => unknown = Some(word),
            _ => {
                return Err(format!(
                    "several members are named {word}. Give an ID or NAME=PEER_URL"
                ));
            }
        }
    }
    let unnamed = members.iter().find(|it| it.name.is_empty() && !leaving.contains(&it.id));
    match unknown.zip(unnamed).filter(|_| !Bug::RetireSkipsUnstarted.is_planted()) {
        Some((word, Member { id, peer_urls, .. })) => Err(format!(
            "no member is named {word}, but {id:x} at {} has never started and has no name yet, so \
             nothing was changed. Give an ID or NAME=PEER_URL",
            peer_urls.join(",")
        )),
        None if Bug::RetireSkipsUnstarted.is_planted() => Ok(named_only(members, leaving)),
        None => Ok(leaving),
    }
}

fn all_but(members: &[Member], words: &[&str]) -> Result<Vec<u64>, String> {
    let read = |word| pair(word).ok_or_else(|| format!("{word:?} is not NAME=PEER_URL"));
    let pairs = words.iter().copied().map(read).collect::<Result<Vec<_>, _>>()?;
    let stays =
        |it: &Member| pairs.iter().any(|(_, url)| it.peer_urls.iter().any(|own| own == url));
    let leaving: Vec<_> = members.iter().filter(|it| !stays(it)).map(|it| it.id).collect();
    // `pairs` lists the members to keep. A typo in an entry must not retire the member that it was meant to
    // keep.
    for (name, url) in pairs.iter().filter(|_| !leaving.is_empty()) {
        at(members, name, url)?.ok_or_else(|| {
            format!("{name}={url} is not a member, so nothing was changed. Check \"member list\"")
        })?;
    }
    Ok(if Bug::RetireSkipsUnstarted.is_planted() { named_only(members, leaving) } else { leaving })
}

fn named_only(members: &[Member], mut ids: Vec<u64>) -> Vec<u64> {
    ids.retain(|id| members.iter().any(|it| it.id == *id && !it.name.is_empty()));
    ids
}
