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
use quorra_core::store::membership::Member;

use super::peers::{HISTORY, ROOT, has_published};
use super::rejoin::PAUSE;
use super::{Answer, Environment, HttpAnswer, Level};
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
    advertised: Vec<String>,
    nonce: String,
}

/// What runs at a former member's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    Nothing,
    /// A process without intact data of this history.
    Other,
    /// A member of a history that has taken this one's place.
    Successor,
    Intact,
    /// Like `Intact`, but that member is also starting with `--force-new-cluster`.
    Forcing,
    ThisProcess,
}

impl ForcedStart {
    /// `advertised` is `--initial-advertise-peer-urls`, and `nonce` is random.
    #[must_use]
    pub fn new(former: Former, record: Record, advertised: Vec<String>, nonce: u64) -> Self {
        Self { former, record, advertised, nonce: format!("{nonce:x}") }
    }

    /// The response to `GET /members` while the member decides. It lets the member recognize its own address,
    /// and lets members that all have the flag detect each other.
    #[must_use]
    pub fn answer(&self) -> String {
        let history =
            self.former.history.filter(|_| self.former.is_intact && !self.record.has_yielded());
        let history = history.map(|id| format!("{HISTORY}: {id}\r\n")).unwrap_or_default();
        format!(
            "HTTP/1.1 503 Service Unavailable\r\n{STARTING}: {}\r\n{history}Content-Length: 0\r\n\
             Connection: close\r\n\r\n",
            self.nonce
        )
    }

    /// Asks the former peers. False if the member must start as if it did not have the flag.
    pub async fn may_force(&self, environment: &impl Environment) -> bool {
        let (began, mut is_logged) = (environment.now(), false);
        loop {
            let found = self.ask(environment).await;
            if !self.is_at_own_address(&found) {
                return true;
            }
            if let Some(reason) = self.objection(&found) {
                let text = format!(
                    "--force-new-cluster is ignored, and this member starts as an ordinary one: {reason}"
                );
                environment.log(Level::Warning, &text);
                return false;
            }
            if !self.is_left_on() || found.len() == 1 || environment.now() >= began + LEFT_ON_WAIT {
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

    async fn ask(&self, environment: &impl Environment) -> Vec<(&Member, Found)> {
        let members = self.former.membership.members.values();
        let urls = Vec::from_iter(members.clone().flat_map(|it| it.peer_urls.iter().cloned()));
        let results = environment.ask_peers(&urls, "GET", "/members", TIMEOUT).await;
        let mut results = results.iter().map(|it| self.classify(it));
        let best = |member: &Member| results.by_ref().take(member.peer_urls.len()).max();
        members.clone().zip(members.map(best).map(|it| it.unwrap_or(Found::Nothing))).collect()
    }

    fn classify(&self, result: &Result<HttpAnswer, String>) -> Found {
        let (Ok(answer), former) = (result, &self.former) else { return Found::Nothing };
        let (history, list) = (answer.history(HISTORY), Answer::read(result));
        let is_intact = match (answer.header(STARTING), list.running()) {
            (Some(nonce), _) if nonce == self.nonce => return Found::ThisProcess,
            _ if history.is_some_and(|it| self.record.has_yielded_to(it)) => {
                return Found::Successor;
            }
            (_, Some(running)) if running.is_withdrawn => false,
            (Some(_), _) if history.is_some() && history == former.history => {
                return Found::Forcing;
            }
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

    /// Whether this process runs at the member's listed peer URL. If not, it runs on a copy of the data and
    /// may always be forced, because its former peers never reach it.
    fn is_at_own_address(&self, found: &[(&Member, Found)]) -> bool {
        match found.iter().find(|(member, _)| member.id == self.former.member) {
            Some((_, Found::ThisProcess)) => true,
            // Not every network lets a host reach its own public address.
            Some((own, Found::Nothing)) => {
                own.peer_urls.iter().any(|it| self.advertised.contains(it))
            }
            _ => false,
        }
    }

    /// The reason to ignore the flag, if there is one.
    fn objection(&self, found: &[(&Member, Found)]) -> Option<&'static str> {
        let voters = found.iter().filter(|(member, _)| !member.is_learner);
        let others = voters.clone().filter(|(member, _)| member.id != self.former.member);
        let intact =
            others.clone().filter(|(_, it)| matches!(it, Found::Intact | Found::Forcing)).count();
        let (voters, others) = (voters.count(), others.count());
        let own_vote = usize::from(voters > others && self.former.is_intact);
        let finds = |wanted| found.iter().any(|(_, it)| *it == wanted);
        if self.is_left_on() && self.record.has_yielded() {
            Some(
                "its history has yielded to another one. Remove the flag. To keep this history, use --overrule-history first",
            )
        } else if finds(Found::Successor) {
            Some("a former peer already serves another history. Remove the flag")
        } else if 2 * intact > others {
            Some(
                "a quorum of the other members is running with intact data. Remove the flag, or stop them first",
            )
        } else if self.is_left_on() && 2 * (intact + own_vote) > voters {
            Some("the flag was left on, and the cluster has its quorum. Remove the flag")
        } else if finds(Found::Forcing) {
            Some("another member is starting with that flag too. Stop both, and force only one")
        } else {
            None
        }
    }
}
