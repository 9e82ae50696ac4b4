//! Proves that one [history](crate::history) descends from another that began with `--force-new-cluster`.
//!
//! The cluster key (the members' shared secret) cannot show that: two clusters that were forced separately
//! from the same parent have the same key, although neither descends from the other. The proof is that the
//! descendant has inherited a *marker*: an ID that the ancestor generated.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::State;
use crate::history::{DescentMarkers, MARKERS_MAX};
use crate::identity::MemberId;
use crate::raft::Index;
use crate::store::fork_marker;

impl State {
    /// What this state records about the forced starts that have led to it.
    #[must_use]
    pub fn descent_markers(&self) -> DescentMarkers {
        let (ids, required) = self.inherited_markers();
        let forced_members = fork_marker::forced_members(self.membership()).collect();
        DescentMarkers { ids, required, forced_members }
    }

    /// Returns markers that identify the descendants of this forced history, and how many of them another
    /// history must have to count as a descendant.
    ///
    /// They substitute for [`HistoryId::marker`](crate::history::HistoryId::marker), which versions before
    /// 0.5.0 did not store. The list is empty if this state has that marker.
    fn inherited_markers(&self) -> (Vec<MemberId>, usize) {
        let membership = self.membership();
        if self.history().is_none_or(|it| membership.removed.contains(&it.id.marker())) {
            return (Vec::new(), 0);
        }
        let fork = self.metadata.lineage.filter(|it| it.forced.is_some()).map(|it| it.parent.index);
        // Below format level 3, each forced start leaves one marker. This history's own marker cannot be told
        // apart from those of its ancestors, so a descendant must have all of them.
        let starts =
            Vec::from_iter(fork_marker::below_level_three(membership).take(MARKERS_MAX + 1));
        if let (None, required @ 1..=MARKERS_MAX) = (fork, starts.len()) {
            return (starts, required);
        }
        // Otherwise use the markers of the terms since the fork, each derived from the term's first command.
        // Skip the term of the forced start: two copies of a data directory that are forced separately begin
        // it with the same command. In later terms, commands differ by timestamp and proposing process.
        let terms = fork.into_iter().flat_map(|index| self.term_marks().ids_after(index).skip(1));
        let terms = Vec::from_iter(terms);
        // Sample the whole range, and require only one match: a descendant lacks the terms after its own
        // fork, and may have dropped the oldest ones, because a state remembers a limited number of terms.
        let sample = terms.iter().step_by(terms.len().div_ceil(MARKERS_MAX).max(1));
        (sample.copied().collect(), 1)
    }

    /// The IDs of all removed members, including the markers stored among them, and those term markers that
    /// are in `wanted`. IDs in `wanted` come first, so that they are kept if the caller truncates the list.
    pub fn removed_and_markers<'a>(
        &'a self,
        wanted: &'a BTreeSet<MemberId>,
    ) -> impl Iterator<Item = MemberId> {
        let removed = &self.membership().removed;
        let terms = self.term_marks().ids_after(Index(0)).filter(|it| wanted.contains(it));
        terms.chain(removed.intersection(wanted).chain(removed.difference(wanted)).copied())
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::{format, vec};

    use bytes::Bytes;

    use super::*;
    use crate::format::Level;
    use crate::history::HistoryId;
    use crate::identity::Incarnation;
    use crate::peer_key::PeerKey;
    use crate::raft::{Entry, Term};
    use crate::store::command::{self, Body, Command, Identity};
    use crate::store::membership::{Change, Member};
    use crate::time::WallTime;

    /// The state after version 0.4.0 has forced a cluster once for each seed. Equal seeds give equal logs.
    fn forced_by_old_version(level: Level, seeds: &[u64]) -> State {
        let (mut state, mut last) = (State::new(100), Index(0));
        let mut apply = |state: &mut State, term, process, body| {
            let identity =
                Identity { member: MemberId(1), incarnation: Incarnation(process), counter: 1 };
            let kind = command::entry_kind(&body);
            let payload =
                Command { identity, stamp: WallTime(0), user: Bytes::new(), body }.encode();
            last = last.next();
            state.apply(&Entry::new(Term(term), last, kind, payload)).expect("it was just encoded");
            last
        };
        let add = |id: u64| {
            let (name, peer_urls) = (id.to_string(), vec![format!("http://{id}")]);
            let (id, client_urls) = (MemberId(id), Vec::new());
            Body::Membership(Change::Add(Member {
                id,
                name,
                peer_urls,
                client_urls,
                is_learner: false,
            }))
        };
        let key = PeerKey::of_text(b"key");
        for body in [add(1), Body::ClusterKey(key.clone()), Body::FormatLevel(level)] {
            apply(&mut state, 1, 1, body);
        }
        for (term, seed) in (1..).step_by(2).zip(seeds) {
            let last = apply(&mut state, term, 0, add(term + 1));
            apply(&mut state, term + 1, 0, Body::Membership(Change::Remove(MemberId(term + 1))));
            let parent = state.history().expect("there is a cluster key").id;
            let beginning: Vec<Body> = match level >= Level::Three {
                true => vec![Body::Fork { id: HistoryId::of_forced(&key, parent, *seed), last }],
                false => fork_marker::changes(&key, parent, *seed).map(Body::Membership).into(),
            };
            beginning.into_iter().for_each(|body| _ = apply(&mut state, term + 1, 0, body));
            apply(&mut state, term + 2, *seed, Body::V2Sync);
        }
        state
    }

    fn proves_descent(level: Level, child: &[u64], ancestor: &[u64]) -> bool {
        let markers = forced_by_old_version(level, ancestor).descent_markers();
        let (child, wanted) = (forced_by_old_version(level, child), markers.ids().collect());
        markers.prove(&Vec::from_iter(child.removed_and_markers(&wanted)))
    }

    #[test]
    fn only_descendants_have_the_markers_of_a_history_that_an_old_version_has_forced() {
        let rows: [(&[u64], &[u64], bool); 7] = [
            (&[7, 8], &[7], true),
            (&[7, 8, 9, 10], &[7], true),
            (&[7, 8, 9, 10], &[7, 8], true),
            (&[7], &[7, 8], false),
            (&[8], &[7], false),
            (&[8, 9, 10], &[7], false),
            (&[7, 9, 10], &[7, 8], false),
        ];
        for level in [Level::Two, Level::Four] {
            for (child, ancestor, expected) in rows {
                let case = format!("{child:?} from {ancestor:?} at {level:?}");
                assert_eq!(proves_descent(level, child, ancestor), expected, "{case}");
            }
        }
    }

    #[test]
    fn some_of_many_forced_starts_are_no_proof() {
        let ancestor = Vec::from_iter(0..40);
        let sibling = Vec::from_iter((0..39).chain([99]));
        assert!(!proves_descent(Level::Two, &sibling, &ancestor));
    }
}
