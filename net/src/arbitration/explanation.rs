//! Explains a conflict between two [histories](super) to the operator, in the log and in `doctor`.

use super::Record;
use super::decision::Cause;
use super::profile::{Announcement, Profile, Service};

const SPLIT_ADVICE: &str = "A client that uses both sees two stores. Check the peer URLs in both \
    member lists, and that all hosts have the same --peer-secret-file. If those are correct, stop the \
    side that clients should not use.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// This member serves no clients.
    Lost,
    /// The other history serves no clients.
    Won,
    /// Neither gives way to the other.
    Split,
}

/// Describes a conflict: which data each side holds, and what the operator can do.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explanation {
    /// What has happened, without a full stop.
    pub summary: String,
    /// Which side holds what, and the reason for the decision.
    pub evidence: String,
    /// The operator's options, with their commands.
    pub advice: String,
    pub(crate) outcome: Outcome,
    /// The other history has lost, and is no longer heard.
    pub(crate) is_over: bool,
}

impl Explanation {
    /// `heard` has one announcement for each member of the other history that was heard, at least one.
    pub(super) fn new(
        ours: &Profile,
        heard: &[&Announcement],
        record: &Record,
        cause: Option<Cause>,
    ) -> Self {
        let (theirs, all) = (&heard[0].profile, heard.iter().map(|it| &it.profile));
        let holding =
            |it: &Profile| format!("{} at {} holds {}.", it.name, it.peer_url, it.standing);
        let mut evidence = Vec::from_iter([ours].into_iter().chain(all).map(holding)).join(" ");
        let has_given_way = |it: &&&Announcement| match it.profile.service {
            Service::Serving => false,
            Service::Suspended => it.profile.cluster == ours.cluster || !it.profile.has_data,
            Service::Yielded => it.profile.cluster == ours.cluster || it.verdict(ours.id).is_some(),
        };
        let losers = Vec::from_iter(heard.iter().filter(has_given_way).map(|it| &it.profile));
        let has_yielded = record.has_yielded_to(theirs.id);
        let (outcome, (summary, advice)) = if has_yielded || cause.is_some() {
            evidence.extend([" ", reason(record, theirs, cause.filter(|_| !has_yielded))]);
            (Outcome::Lost, decided(theirs, &[ours], has_yielded))
        } else if let Some(loser) = losers.first().filter(|_| ours.service == Service::Serving) {
            (Outcome::Won, decided(ours, &losers, loser.service == Service::Yielded))
        } else {
            if ours.cluster != theirs.cluster {
                let (own, other) = (ours.cluster, theirs.cluster);
                evidence += &format!(" There is a cluster ID mismatch: {own} and {other}.");
            }
            let (own, other) = (&ours.name, &theirs.name);
            let text = format!("{own} and {other} reach each other, but serve different clusters");
            (Outcome::Split, (text, SPLIT_ADVICE.to_owned()))
        };
        Self { summary, evidence, advice, outcome, is_over: false }
    }
}

/// The summary and the advice if one side has given way.
fn decided(winner: &Profile, losers: &[&Profile], has_yielded: bool) -> (String, String) {
    let (names, other) =
        (Vec::from_iter(losers.iter().map(|it| &*it.name)).join(" and "), &winner.name);
    let subject = if losers.len() > 1 { format!("Each of {names}") } else { names.clone() };
    let mut summary = format!("{subject} serves no clients");
    let mut advice = format!("No data is deleted. If {other} ");
    if has_yielded {
        summary += &format!(", because its history has yielded to that of {other}");
        advice += &format!(
            "was removed from a cluster that still serves, only stop it and restart {names}."
        );
    } else {
        summary += &format!(" while it hears {other}, which has another history");
        advice += "and its peers are leftovers, stop them, which ends the pause. The peers of a paused \
                   member may still accept writes, so stop them before it rejoins.";
    }
    if winner.quorum.is_none() {
        advice += &format!(
            " If {other} has the right data but has lost its quorum for good, first start it with \
             --force-new-cluster, and run doctor again."
        );
    }
    let add = |it: &&Profile| {
        format!("\"quorractl member add {} --learner --peer-urls={}\"", it.name, quoted_url(it))
    };
    advice += &format!(
        " To rejoin, restart {names} with the usual settings and \"quorra --join-history={id}@{url}\". If \
         the cluster of {other} has authentication and does not list that host, first run {add} there, \
         or give root's password in --rejoin-password-file. To keep the history of {names} instead, \
         restart {names} with \"quorra --overrule-history={id}\". A config file takes these flags as keys.",
        id = winner.id,
        url = quoted_url(winner),
        add = Vec::from_iter(losers.iter().map(add)).join(" or "),
    );
    (summary, advice)
}

/// Why this member pauses for `rival`, or without a `cause`, why it has yielded.
fn reason(record: &Record, rival: &Profile, cause: Option<Cause>) -> &'static str {
    let is_overruled = record.verdict(rival.id).is_some_and(|it| it.is_operators());
    match cause {
        Some(Cause::Quorum) => "The other history has a quorum, and claims a member of this side.",
        Some(Cause::FewerWrites) => "Both began empty, and this side has fewer writes.",
        Some(Cause::KeysOnInitialMember) => {
            "This cluster is unused, and one of its initial members holds keys."
        }
        Some(Cause::Overruled) => "The other side reports that an operator has decided that.",
        None if is_overruled => "An operator has decided that.",
        None if record.proof(rival.id).is_some() => "The other history was forced from this one.",
        None => "Version 0.4.0 has guessed that. If this member's peers serve, overrule it.",
    }
}

fn quoted_url(Profile { peer_url, .. }: &Profile) -> String {
    if peer_url.contains('[') { format!("'{peer_url}'") } else { peer_url.clone() }
}
