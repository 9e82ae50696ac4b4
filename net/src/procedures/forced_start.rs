//! Decides whether `--force-new-cluster` takes effect or is ignored.
//!
//! The flag is often left in a member's settings, and would then split its cluster at the next restart.
//! So the member first asks its former peers, and starts as an ordinary member if they are still there.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. When two histories meet, a stored *verdict* can decide between them. The loser has
//! *yielded*, and serves no clients.

use std::time::Duration;

use quorra_core::replica::Former;

use super::peers::{HISTORY, ROOT, has_published};
use super::rejoin::PAUSE;
use super::{
    Answer, CopyCheck, Environment, ForcedCopy, Found, HttpAnswer, Level, Original, PeerSurvey,
};
use crate::arbitration::Record;

const TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the peers to start, if the flag was already set at an earlier start.
pub(super) const LEFT_ON_WAIT: Duration = Duration::from_secs(20);
/// A response header that says that its sender is still deciding about `--force-new-cluster`. The value is
/// random for each start.
const STARTING: &str = "X-Quorra-Starting";

/// What becomes of `--force-new-cluster`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Ignored,
    Forced,
    /// It takes effect at an unlisted peer URL.
    ForcedAsCopy,
}

/// A start with `--force-new-cluster`, on a directory that holds a member.
#[derive(Clone, Debug)]
pub struct ForcedStart {
    former: Original,
    /// The member could also start without being forced.
    is_intact: bool,
    /// The flag was already set at an earlier start.
    is_left_on: bool,
    record: Record,
    /// Before any request.
    survey: PeerSurvey,
    nonce: String,
}

impl ForcedStart {
    /// `advertised` is `--initial-advertise-peer-urls`, and `nonce` is random.
    #[must_use]
    pub fn new(former: Former, record: Record, advertised: Vec<String>, nonce: u64) -> Self {
        let recorded = record.history().map(|_| record.had_force_flag);
        let is_left_on = recorded.unwrap_or(former.history != former.root);
        let (is_intact, former) = (former.is_intact, Original::of(former));
        let survey = former.survey(advertised);
        Self { former, is_intact, is_left_on, record, survey, nonce: format!("{nonce:x}") }
    }

    /// For [`Self::check_copy`]. The operator has not asked for a forced start now, as if the flag was left on.
    pub(super) fn of_copy(copy: &ForcedCopy, advertised: Vec<String>, nonce: u64) -> Self {
        let (former, record, survey) =
            (copy.original.clone(), Record::default(), copy.survey(advertised));
        Self {
            former,
            // A copy that can no longer start at a listed URL must not keep a peer from being forced.
            is_intact: !copy.is_contested,
            is_left_on: true,
            record,
            survey,
            nonce: format!("{nonce:x}"),
        }
    }

    /// The response to `GET /members` while the member decides. It lets the member recognize its own address,
    /// and lets members that all have the flag detect each other.
    #[must_use]
    pub fn answer(&self) -> String {
        let history = self.former.history.filter(|_| self.is_intact && !self.record.has_yielded());
        let history = history.map(|id| format!("{HISTORY}: {id}\r\n")).unwrap_or_default();
        self.survey.response(&format!("{STARTING}: {}\r\n{history}", self.nonce))
    }

    /// Asks the former peers. False if the member must start as if it did not have the flag.
    pub async fn may_force(&self, environment: &impl Environment) -> bool {
        self.decide(environment).await != Outcome::Ignored
    }

    pub(super) async fn decide(&self, environment: &impl Environment) -> Outcome {
        let (began, mut is_logged) = (environment.now(), false);
        loop {
            let survey = self.ask(environment, None).await;
            if !survey.is_at_listed_address() {
                if let Some(text) = survey.copy_warning() {
                    environment.log(Level::Warning, &text);
                }
                return Outcome::ForcedAsCopy;
            }
            if let Some(reason) = self.objection(&survey) {
                let text = format!(
                    "--force-new-cluster is ignored, and this member starts as an ordinary one: {reason}"
                );
                environment.log(Level::Warning, &text);
                return Outcome::Ignored;
            }
            if !self.is_left_on
                || self.former.is_alone()
                || environment.now() >= began + LEFT_ON_WAIT
            {
                for text in survey.unreachable_warnings() {
                    environment.log(Level::Warning, &text);
                }
                // With another URL scheme, the member may merely have the wrong TLS flags.
                let is_listed = survey.is_at_listed_url();
                return if is_listed { Outcome::Forced } else { Outcome::ForcedAsCopy };
            }
            if !std::mem::replace(&mut is_logged, true) {
                let text = format!(
                    "--force-new-cluster has been set since an earlier start. Unless the other members \
                     respond within {LEFT_ON_WAIT:?}, they are removed from the cluster"
                );
                environment.log(Level::Warning, &text);
            }
            environment.sleep(PAUSE).await;
        }
    }

    /// Asks the peers of the cluster from which this member was forced as a copy.
    pub(super) async fn check_copy(
        &self,
        copy: &ForcedCopy,
        environment: &impl Environment,
    ) -> CopyCheck {
        let survey = self.ask(environment, Some(copy)).await;
        if !survey.is_at_listed_address() {
            CopyCheck::Elsewhere
        } else if let Some(urls) = survey.urls(&[Found::Successor, Found::Forcing]) {
            CopyCheck::Conflict(format!("that cluster was also forced or restored at {urls}"))
        } else if survey.has_removed_member() {
            CopyCheck::Conflict("a running member of that cluster has removed this one".into())
        } else {
            CopyCheck::of_votes(&survey)
        }
    }

    async fn ask(&self, environment: &impl Environment, copy: Option<&ForcedCopy>) -> PeerSurvey {
        let mut survey = self.survey.clone();
        while let Some(urls) = survey.uncontacted() {
            let results = environment.ask_peers(&urls, "GET", "/members", TIMEOUT).await;
            for (url, result) in urls.into_iter().zip(&results) {
                let found = self.classify(result);
                match copy.and_then(|it| it.correct(found, result)) {
                    Some(found) => survey.record_without_list(url, found),
                    None => survey.record(url, found, result),
                }
            }
        }
        survey
    }

    fn classify(&self, result: &Result<HttpAnswer, String>) -> Found {
        let (Ok(answer), former) = (result, &self.former) else { return Found::Nothing };
        let (history, list) = (answer.history(HISTORY), Answer::read(result));
        let has_our_history = history.is_some() && history == former.history;
        let is_intact = match (answer.header(STARTING), list.running()) {
            (Some(nonce), _) if nonce == self.nonce => return Found::ThisProcess,
            _ if history.is_some_and(|it| self.record.has_yielded_to(it)) => {
                return Found::Successor;
            }
            (_, Some(running)) if running.is_withdrawn => {
                return if has_our_history { Found::Withdrawn } else { Found::Other };
            }
            (Some(_), _) if has_our_history => return Found::Forcing,
            (_, Some(running)) if history.is_some() && history != former.history => {
                let is_forced = answer.history(ROOT) == former.root && history != former.root;
                let is_restored =
                    running.was_restored && running.cluster == former.membership.cluster;
                let is_successor = is_forced || is_restored && self.is_left_on;
                return if is_successor { Found::Successor } else { Found::Other };
            }
            _ if history.is_some() => history == former.history,
            // Versions before 0.4.0 do not name their history. But a new history would not list this member
            // as started, so the member list tells them apart.
            (_, Some(running)) => {
                let mut members = running.members.iter();
                running.cluster == former.membership.cluster
                    && members.any(|it| it.id == former.member && has_published(it))
            }
            _ => false,
        };
        if is_intact { Found::Intact } else { Found::Other }
    }

    /// The reason to ignore the flag, if there is one.
    fn objection(&self, survey: &PeerSurvey) -> Option<&'static str> {
        let finds = |wanted| survey.urls(&[wanted]).is_some();
        if self.is_left_on && self.record.has_yielded() {
            Some(
                "its history has yielded to another one. Remove the flag. To keep this history, use --overrule-history first",
            )
        } else if finds(Found::Successor) {
            Some("a former peer already serves another history. Remove the flag")
        } else if survey.has_running_majority() {
            Some(
                "a quorum of the other members is running with intact data. Remove the flag, or stop them first",
            )
        } else if self.is_left_on && survey.has_quorum(self.is_intact) {
            Some("the flag was left on, and the cluster has its quorum. Remove the flag")
        } else if survey.has_removed_member() {
            Some(
                "a running member has removed this one, and has newer data. Force that member instead, or stop it first",
            )
        } else if finds(Found::Forcing) {
            Some("another member is starting with that flag too. Stop both, and force only one")
        } else {
            None
        }
    }
}
