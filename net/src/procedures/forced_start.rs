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
use super::{Answer, Environment, Found, HttpAnswer, Level, PeerSurvey};
use crate::arbitration::Record;

const TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the peers to start, if the flag was already set at an earlier start.
const LEFT_ON_WAIT: Duration = Duration::from_secs(20);
/// A response header that says that its sender is still deciding about `--force-new-cluster`. The value is
/// random for each start.
const STARTING: &str = "X-Quorra-Starting";

/// A start with `--force-new-cluster`, on a directory that holds a member.
#[derive(Clone, Debug)]
pub struct ForcedStart {
    former: Former,
    record: Record,
    /// Before any request.
    survey: PeerSurvey,
    nonce: String,
}

impl ForcedStart {
    /// `advertised` is `--initial-advertise-peer-urls`, and `nonce` is random.
    #[must_use]
    pub fn new(former: Former, record: Record, advertised: Vec<String>, nonce: u64) -> Self {
        let stored = former.membership.members.values().cloned().collect();
        let survey =
            PeerSurvey::new(former.member, stored, advertised).with_committed(former.committed);
        Self { former, record, survey, nonce: format!("{nonce:x}") }
    }

    /// The response to `GET /members` while the member decides. It lets the member recognize its own address,
    /// and lets members that all have the flag detect each other.
    #[must_use]
    pub fn answer(&self) -> String {
        let history =
            self.former.history.filter(|_| self.former.is_intact && !self.record.has_yielded());
        let history = history.map(|id| format!("{HISTORY}: {id}\r\n")).unwrap_or_default();
        self.survey.response(&format!("{STARTING}: {}\r\n{history}", self.nonce))
    }

    /// Asks the former peers. False if the member must start as if it did not have the flag.
    pub async fn may_force(&self, environment: &impl Environment) -> bool {
        let (began, mut is_logged) = (environment.now(), false);
        loop {
            let survey = self.ask(environment).await;
            if !survey.is_at_listed_url() {
                if let Some(text) = survey.copy_warning() {
                    environment.log(Level::Warning, &text);
                }
                return true;
            }
            if let Some(reason) = self.objection(&survey) {
                let text = format!(
                    "--force-new-cluster is ignored, and this member starts as an ordinary one: {reason}"
                );
                environment.log(Level::Warning, &text);
                return false;
            }
            let is_alone = self.former.membership.members.len() == 1;
            if !self.is_left_on() || is_alone || environment.now() >= began + LEFT_ON_WAIT {
                return true;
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

    fn is_left_on(&self) -> bool {
        let recorded = self.record.history().map(|_| self.record.had_force_flag);
        recorded.unwrap_or(self.former.history != self.former.root)
    }

    async fn ask(&self, environment: &impl Environment) -> PeerSurvey {
        let mut survey = self.survey.clone();
        while let Some(urls) = survey.uncontacted() {
            let results = environment.ask_peers(&urls, "GET", "/members", TIMEOUT).await;
            for (url, result) in urls.into_iter().zip(&results) {
                survey.record(url, self.classify(result), result);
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
                let is_successor = is_forced || is_restored && self.is_left_on();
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
        if self.is_left_on() && self.record.has_yielded() {
            Some(
                "its history has yielded to another one. Remove the flag. To keep this history, use --overrule-history first",
            )
        } else if finds(Found::Successor) {
            Some("a former peer already serves another history. Remove the flag")
        } else if survey.has_running_majority() {
            Some(
                "a quorum of the other members is running with intact data. Remove the flag, or stop them first",
            )
        } else if self.is_left_on() && survey.has_quorum(self.former.is_intact) {
            Some("the flag was left on, and the cluster has its quorum. Remove the flag")
        } else if finds(Found::Forcing) {
            Some("another member is starting with that flag too. Stop both, and force only one")
        } else {
            None
        }
    }
}
