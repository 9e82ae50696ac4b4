//! A meeting of two histories in the operator's words, for the log and for `doctor`.

use super::decision::{Reason, Verdict};
use super::profile::{Profile, Service};

/// What has come of a meeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// This member serves no clients.
    Lost,
    /// The other one serves none.
    Won,
    /// Both serve.
    Split,
}

/// Who holds what, and what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explanation {
    /// What has happened, without a full stop.
    pub summary: String,
    /// Which side holds what, and the reason for the decision.
    pub evidence: String,
    /// The ways out, with their commands.
    pub advice: String,
    pub(crate) outcome: Outcome,
    /// The other history has lost, and is no longer heard.
    pub(crate) is_over: bool,
}

impl Explanation {
    pub(super) fn new(ours: &Profile, theirs: &Profile, verdict: Option<Verdict>) -> Self {
        let holdings = format!("{}. {}.", holding(ours), holding(theirs));
        let has_won = verdict.is_some_and(|it| it.winner == ours.id);
        let (outcome, winner, loser) = match (ours.service, theirs.service) {
            (Service::Serving, Service::Serving) => return Self::split(ours, theirs, holdings),
            (Service::Serving, _) => (Outcome::Won, ours, theirs),
            _ if has_won => (Outcome::Won, ours, theirs),
            _ => (Outcome::Lost, theirs, ours),
        };
        let (name, other) = (&loser.name, &winner.name);
        let summary = match loser.service {
            Service::Suspended => {
                format!(
                    "{name} serves no clients while it hears {other}, which has another history"
                )
            }
            _ => format!(
                "{name} serves no clients, because its history has yielded to that of {other}"
            ),
        };
        let reason = match verdict.filter(|it| it.winner == winner.id).map(|it| it.reason) {
            Some(Reason::Young) => format!(" {name} was bootstrapped empty beside existing data."),
            Some(Reason::Succeeded) => {
                format!(" The history of {other} was forced or restored later.")
            }
            Some(Reason::Outlasted) => {
                format!(" The cluster of {other} has quorum, and has stayed in use.")
            }
            Some(Reason::FewerVoters) => {
                format!(" The cluster of {other} has at least as many voters.")
            }
            Some(Reason::Overruled(_)) => " An operator has decided that.".into(),
            None => String::new(),
        };
        let first = match winner.quorum {
            Some(_) => String::new(),
            None => format!(
                " If {other} has lost its quorum for good, first start it with --force-new-cluster, \
                 and run doctor again."
            ),
        };
        let url = match winner.peer_url.contains('[') {
            true => format!("'{}'", winner.peer_url),
            false => winner.peer_url.clone(),
        };
        let advice = format!(
            "No data is deleted.{first} To rejoin, restart {name} with its usual settings and \
             \"quorra --join-history={id}@{url}\". To keep the history of {name} instead, restart it \
             with \"quorra --overrule-history={id}\". A config file takes both as keys.",
            id = winner.id
        );
        Self { summary, evidence: holdings + &reason, advice, outcome, is_over: false }
    }

    fn split(ours: &Profile, theirs: &Profile, evidence: String) -> Self {
        Self {
            summary: format!(
                "{} and {} reach each other, but serve different clusters",
                ours.name, theirs.name
            ),
            evidence,
            advice: "A client that uses both sees two stores. Check the peer URLs in both member \
                     lists. If they are correct, stop the side that clients should not use."
                .into(),
            outcome: Outcome::Split,
            is_over: false,
        }
    }
}

fn holding(Profile { name, peer_url, standing, .. }: &Profile) -> String {
    format!("{name} at {peer_url} holds {standing}")
}
