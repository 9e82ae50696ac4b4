//! `--join-history`: a member whose history has yielded joins the one that serves.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. When two histories meet, a stored *verdict* can decide between them. The loser has
//! *yielded*, and serves no clients.
//!
//! The member's `--initial-cluster` may not list the serving cluster, so the operator names one of that
//! cluster's peer URLs. Once a member has responded there with the named history, this member gets a new ID
//! as with `--rejoin-wiped`.

use std::collections::BTreeMap;

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::replica::Bootstrap;
use quorra_core::store::membership::Member;

use super::peers::{HISTORY, Running};
use super::rejoin::{PAUSE, TIMEOUT, WaitLog};
use super::{Answer, Environment, Error, Newcomer, first_start};
use crate::arbitration::{Address, Record};

impl Newcomer {
    /// Waits for a member of the history `id` at these peer URLs. Returns the flags with which this member
    /// rejoins that cluster, and never bootstraps.
    pub async fn rejoining(
        mut self,
        environment: &impl Environment,
        id: HistoryId,
        urls: &[String],
    ) -> Self {
        let members = await_history(environment, id, urls).await;
        let others = members
            .into_iter()
            .filter(|it| it.peer_urls.iter().all(|url| !self.peer_urls.contains(url)));
        let mut listed = BTreeMap::from([(self.name.clone(), self.peer_urls.clone())]);
        for member in others {
            let is_usable = !member.name.is_empty() && !listed.contains_key(&member.name);
            let name = if is_usable { member.name } else { member.id.to_string() };
            listed.insert(name, member.peer_urls);
        }
        self.initial_cluster = listed;
        (self.is_existing, self.rejoin_wiped, self.requires_all_members) = (true, true, true);
        self
    }
}

/// The first start of a member that joins the history `id`.
///
/// # Errors
/// If the member must not start.
pub async fn join_history(
    environment: &impl Environment,
    newcomer: &Newcomer,
    id: HistoryId,
    urls: &[String],
) -> Result<Bootstrap, Error> {
    let newcomer = newcomer.clone().rejoining(environment, id, urls).await;
    first_start(environment, &newcomer, |running| newcomer.identify(running)).await
}

/// The members of the history `id`, if one of them serves at one of these peer URLs.
pub async fn find_history(
    environment: &impl Environment,
    id: HistoryId,
    urls: &[String],
) -> Option<Vec<Member>> {
    find_serving(environment, id, urls).await.into_iter().next().map(|it| it.members)
}

/// The response of each member of the history `id` that serves at one of these peer URLs.
async fn find_serving(
    environment: &impl Environment,
    id: HistoryId,
    urls: &[String],
) -> Vec<Running> {
    let results = environment.ask_peers(urls, "GET", "/members", TIMEOUT).await;
    let named =
        results.iter().filter(|it| it.as_ref().is_ok_and(|it| it.history(HISTORY) == Some(id)));
    Vec::from_iter(
        named.filter_map(|it| Answer::read(it).running().filter(|it| !it.is_withdrawn).cloned()),
    )
}

/// Whether this member has yielded only because it missed a removal or a change of address. That is so if a
/// peer still serves the member's history at one of `urls`, and has a later member list. That list has this
/// member (`is_own`), but lacks each forced history's members, or the address at which this member found it.
///
/// Such a member must not join the forced history. Its peers would find that history at the member's address,
/// and stop serving too.
pub(super) async fn has_missed_removal(
    environment: &impl Environment,
    record: &Record,
    urls: &[String],
    is_own: impl Fn(&Member) -> bool,
) -> bool {
    let Some(id) = record.history() else { return false };
    find_serving(environment, id, urls).await.iter().any(|peer| {
        let lists = |at: Address| {
            let has_url =
                |it: &Member| it.peer_urls.iter().any(|url| Address::new(it.id, url) == at);
            peer.members.iter().any(has_url)
        };
        let lists_any = |ids: &[MemberId]| peer.members.iter().any(|it| ids.contains(&it.id));
        peer.members.iter().any(&is_own)
            && record.successors.iter().all(|it| {
                peer.applied > Some(it.applied) && !(lists(it.found_at) && lists_any(&it.members))
            })
    })
}

async fn await_history(
    environment: &impl Environment,
    id: HistoryId,
    urls: &[String],
) -> Vec<Member> {
    let mut log = WaitLog::default();
    loop {
        if let Some(members) = find_history(environment, id, urls).await {
            return members;
        }
        let reason = format!(
            "no member of history {id} serves at [{}]. Start one, or correct or remove --join-history",
            urls.join(", ")
        );
        log.report(environment, reason);
        environment.sleep(PAUSE).await;
    }
}
