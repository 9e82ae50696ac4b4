//! Decides from the former peers' responses whether their cluster is still running.
//!
//! Each peer's quorum is counted in its own member list, because this member's list may be out of date.

use std::collections::{BTreeMap, BTreeSet};

use quorra_core::identity::MemberId;

/// The voters that a peer lists, with their peer URLs.
pub(super) type Voters = BTreeMap<MemberId, Vec<String>>;

/// What runs at a member's peer URL. If the member has several, the greatest result counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Found {
    /// No response, for this reason.
    Nothing(String),
    /// Something that does not serve this cluster.
    Other,
    /// A member that has lost its data and was bootstrapped again, which gave it this cluster's ID.
    Bootstrapped,
    /// A member of this cluster that lists this one at `own_urls`, and these other voters.
    Peer {
        voters: Voters,
        own_urls: Vec<String>,
    },
    /// An etcd of this cluster that has removed this member, or has never listed it.
    Detached(Voters),
    /// Another forced takeover of this cluster.
    Rival,
    /// A Quorra member that has taken over this cluster's data, and does not list this member.
    Successor,
    ThisProcess,
}

impl Found {
    fn is_forced_quorra(&self) -> bool {
        matches!(self, Self::Successor | Self::Rival)
    }

    fn voters(&self) -> Option<&Voters> {
        match self {
            Self::Peer { voters, .. } | Self::Detached(voters) => Some(voters),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Contact {
    pub(super) id: MemberId,
    pub(super) urls: Vec<String>,
    pub(super) found: Found,
}

/// The other members, and what runs at their addresses.
#[derive(Debug)]
pub(super) struct Survey(pub(super) Vec<Contact>);

impl Survey {
    /// The voters that a peer lists, and that have not been contacted at the listed URLs.
    pub(super) fn uncontacted(&self) -> Voters {
        let is_contacted =
            |id, urls: &[String]| self.0.iter().any(|it| it.id == id && it.urls == urls);
        let listed = self.0.iter().filter_map(|it| it.found.voters()).flatten();
        let missing = listed.filter(|(id, urls)| !is_contacted(**id, urls));
        missing.map(|(id, urls)| (*id, urls.clone())).collect()
    }

    /// The peer URLs at which the peers list this member.
    pub(super) fn own_urls(&self) -> impl Iterator<Item = &String> {
        self.0.iter().flat_map(|it| match &it.found {
            Found::Peer { own_urls, .. } => own_urls.as_slice(),
            _ => &[],
        })
    }

    /// The URLs of the members that serve this cluster's data, or are about to.
    pub(super) fn serving(&self) -> Option<String> {
        self.urls(|it| it.found.voters().is_some() || it.found.is_forced_quorra())
    }

    /// Describes the peers that continue the cluster without this member. `known` has every other member that
    /// this one's data lists, or has listed.
    pub(super) fn continuation(&self, known: &BTreeSet<MemberId>) -> Option<String> {
        if let Some(urls) = self.urls(|it| it.found.is_forced_quorra()) {
            return Some(format!("--force-new-cluster was also used at {urls}"));
        }
        // A forced etcd lists only itself and the voters that were added since. With any other list, it may only
        // have missed the addition of this member.
        let urls = self.urls(|contact| match &contact.found {
            Found::Detached(voters) => {
                voters.len() == 1 || voters.keys().any(|id| !known.contains(id))
            }
            _ => false,
        })?;
        Some(format!("the etcd at {urls} continues this cluster without this member"))
    }

    /// The URLs of the running members, if they include most of the other voters that one of them lists.
    pub(super) fn running_majority(&self) -> Option<String> {
        let mut lists = self.0.iter().filter_map(|it| it.found.voters());
        let has_majority = lists.any(|it| self.is_majority_running(it));
        self.urls(|it| has_majority && it.found.voters().is_some())
    }

    fn is_majority_running(&self, voters: &Voters) -> bool {
        let is_running =
            |id: &&MemberId| self.0.iter().any(|it| it.id == **id && it.found.voters().is_some());
        2 * voters.keys().filter(is_running).count() > voters.len()
    }

    /// The peer URLs of the wanted contacts, if there are any.
    fn urls(&self, is_wanted: impl Fn(&&Contact) -> bool) -> Option<String> {
        let urls = self.0.iter().filter(is_wanted).flat_map(|it| &it.urls);
        let urls = Vec::from_iter(BTreeSet::from_iter(urls.map(String::as_str)));
        (!urls.is_empty()).then(|| urls.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::Found::{Bootstrapped, Detached, Other};
    use super::*;

    fn voters(ids: &[u64]) -> Voters {
        ids.iter().map(|id| (MemberId(*id), vec![format!("m{id}")])).collect()
    }

    /// The members are numbered from 1.
    fn survey<const N: usize>(results: [Found; N]) -> Survey {
        let contact =
            |(id, found)| Contact { id: MemberId(id), urls: vec![format!("m{id}")], found };
        Survey((1..).zip(results).map(contact).collect())
    }

    fn listing(ids: &[u64]) -> Found {
        Found::Peer { voters: voters(ids), own_urls: Vec::new() }
    }

    fn down() -> Found {
        Found::Nothing("refused".into())
    }

    #[test]
    fn only_voters_that_serve_the_data_count_toward_the_majority() {
        let peer = || listing(&[1, 2]);
        let running = |second, learner| survey([peer(), second, learner]).running_majority();
        assert_eq!(running(peer(), Other).as_deref(), Some("m1, m2"));
        for second in [Other, Bootstrapped, down()] {
            assert_eq!(running(second, peer()), None);
        }
        assert_eq!(survey([listing(&[])]).running_majority(), None);
    }

    #[test]
    fn a_majority_is_counted_in_the_list_of_a_running_peer() {
        let peer = || listing(&[1, 3]);
        assert_eq!(survey([peer(), down()]).uncontacted(), voters(&[3]));
        assert_eq!(survey([peer(), down(), peer()]).running_majority().as_deref(), Some("m1, m3"));
        assert_eq!(survey([peer(), down(), down()]).running_majority(), None);
        assert!(survey([listing(&[1]), down(), down()]).running_majority().is_some());
    }

    #[test]
    fn an_etcd_that_has_only_missed_this_member_causes_no_lasting_refusal() {
        let known = BTreeSet::from([1, 2, 3].map(MemberId));
        let refusals = |listed, second| {
            let survey = survey([Detached(voters(listed)), second, down()]);
            (survey.continuation(&known).is_some(), survey.running_majority().is_some())
        };
        assert_eq!(refusals(&[1], down()), (true, true));
        assert_eq!(refusals(&[1, 4], down()), (true, false), "this member never knew voter 4");
        assert_eq!(refusals(&[1, 2, 3], listing(&[1, 2, 3])), (false, true));
        assert_eq!(refusals(&[1, 2, 3], down()), (false, false));
        assert_eq!(refusals(&[1, 2], Bootstrapped), (false, false));
    }
}
