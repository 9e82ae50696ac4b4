use quorra_core::history::{Foundation, HistoryId, Root, Stage, Standing};
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::peer_key::PeerKey;
use quorra_core::raft::Term;
use quorra_core::time::Duration;

use super::decision::Cause::{self, FewerWrites, KeysOnInitialMember};
use super::decision::Decision::{self, Pause, Serve, Stop};
use super::decision::decide;
use super::profile::{Address, Announcement, Listed, Profile, Quorum, Service};
use super::record::Successor;
use super::{DISPUTES_MAX, Record, Route};

/// The announcement of a history that member 1 bootstrapped empty, as sent by the first member in `running`.
fn side(key: &str, listed: &[u64], running: &[u64], writes: u64) -> Announcement {
    let root =
        Root::of(&Root::stamp(&PeerKey::of_text(key.as_bytes()), Foundation::EMPTY, Term(2)));
    let standing = Standing::new(Stage::Member { root, id: Some(root.id()) }, 1, 9);
    let cluster = ClusterId::of(&[MemberId(1)]);
    let mut it =
        Announcement::from(Profile::of_standing(standing, cluster, MemberId(running[0]), &[]));
    let member = |id: &u64| {
        Listed::new(MemberId(*id), &[id.to_string()], running.contains(id), running.contains(id))
    };
    it.evidence.members = listed.iter().map(member).collect();
    (it.evidence.writes, it.evidence.holds_keys, it.profile.voters) =
        (writes, writes > 0, listed.len());
    it.profile.quorum = (2 * running.len() > listed.len()).then(|| Quorum::heard(Duration::ZERO));
    it
}

/// The announcement after a forced start below format level 3, where a history does not name its parent.
fn forced(mut side: Announcement, id: u128, removed: &[u64]) -> Announcement {
    (side.profile.id, side.evidence.removed) =
        (HistoryId(id), removed.iter().copied().map(MemberId).collect());
    side
}

fn address(id: u64) -> Address {
    Address::new(MemberId(id), &id.to_string())
}

fn at(id: u64) -> Route {
    Route::Address(address(id))
}

/// The proof that `rival` responds at the address of member 1, as of log index 9.
fn found(rival: &Profile) -> Successor {
    Successor { id: rival.id, found_at: address(1), members: vec![MemberId(9)], applied: 9 }
}

/// Each side's decision when it finds the other at an address from its member list.
fn meet(one: &Announcement, other: &Announcement) -> [Decision; 2] {
    [(one, other), (other, one)].map(|(ours, theirs)| {
        let dialed = ours.listed(theirs.profile.member).unwrap_or(&ours.evidence.members[0]);
        decide(ours, theirs, at(dialed.id.0))
    })
}

#[test]
fn only_an_ancestor_stops_and_only_for_a_response_at_a_listed_address() {
    let root = side("key", &[1, 2, 3], &[2, 3], 900);
    let first = forced(side("key", &[1, 4, 5], &[4, 5], 50), 1, &[2, 3]);
    let second = forced(side("key", &[1], &[1], 5), 2, &[2, 3, 4, 5]);
    for (ancestor, successor) in [(&root, &first), (&root, &second), (&first, &second)] {
        assert_eq!(meet(ancestor, successor), [Stop(address(1)), Serve]);
        assert_eq!(decide(ancestor, successor, at(77)), Serve);
        assert_eq!(decide(ancestor, successor, Route::Call(MemberId(77))), Serve);
        assert_eq!(decide(successor, ancestor, Route::Call(successor.profile.member)), Serve);
    }
    let early_copy = forced(side("key", &[1], &[1], 5), 4, &[]);
    assert_eq!(decide(&root, &early_copy, at(3)), Serve);
    assert_eq!(decide(&root, &early_copy, at(1)), Stop(address(1)));
    let former_url = Route::Address(Address::new(MemberId(1), "former"));
    assert_eq!(decide(&root, &early_copy, former_url), Serve);
    let sibling = forced(side("key", &[2], &[2], 5), 3, &[1, 3]);
    assert_eq!(meet(&first, &sibling), [Serve, Pause(Cause::Quorum)]);
    assert_eq!(decide(&sibling, &first, Route::Link), Serve);
    let child_of_sibling = forced(side("key", &[6], &[6], 5), 5, &[1, 2, 3]);
    assert_eq!(meet(&first, &child_of_sibling), [Serve, Serve]);

    let (mut overruled, mut record) = (second, Record::default());
    record.add_successor(&root.profile, found(&root.profile));
    (overruled.disputes, overruled.profile.service) = (record.disputes, Service::Yielded);
    assert_eq!(meet(&root, &overruled), [Serve, Serve]);
}

#[test]
fn a_forced_history_stops_for_a_proved_descendant_and_pauses_for_an_unproved_one() {
    let cluster = forced(side("key", &[4, 6, 7], &[6, 7], 50), 1, &[1, 2]);
    let decisions = |member, removed: &[u64]| {
        let other = forced(side("key", &[member], &[member], 51), 2, removed);
        [decide(&cluster, &other, at(4)), decide(&other, &cluster, Route::Call(MemberId(4)))]
    };
    assert_eq!(decisions(4, &[HistoryId(1).marker().0]), [Stop(address(4)), Serve]);
    assert_eq!(decisions(4, &[1, 2, 6]), [Stop(address(4)), Serve]);
    // Version 0.4.0 reports only the removal of the member that asks.
    for (removed, expected) in [(&[6][..], Pause(Cause::Quorum)), (&[], Serve)] {
        let mut old = forced(side("key", &[9], &[9], 51), 2, removed);
        old.is_from_0_4_0 = true;
        assert_eq!(decide(&cluster, &old, at(4)), expected);
    }
    assert_eq!(decisions(9, &[6]), [Serve, Serve]);
    // Without a record of the forced member, it may be one that the cluster has removed.
    assert_eq!(decisions(9, &[4, 6]), [Pause(Cause::Quorum), Serve]);
    for (member, expected) in
        [(4, Stop(address(4))), (8, Stop(address(4))), (2, Pause(Cause::Quorum))]
    {
        let mut other = forced(side("key", &[9], &[9], 51), 2, &[2, 4, 6, 8]);
        let markers =
            serde_json::json!({"ids": [], "required": 0, "forced_members": [MemberId(member)]});
        other.evidence.markers = serde_json::from_value(markers).expect("it has all fields");
        // A forced start of version 0.4.0, which leaves no record, may have preceded that of member 8.
        let indirect = if member == 8 { Pause(Cause::Quorum) } else { expected };
        assert_eq!(decide(&cluster, &other, at(4)), indirect);
        other.profile.parent = Some(cluster.profile.id);
        assert_eq!(decide(&cluster, &other, at(4)), expected);
    }
    // The cluster has removed member 2.
    assert_eq!(decisions(2, &[4, 6]), [Pause(Cause::Quorum), Serve]);
    assert_eq!(decisions(4, &[1, 2]), [Pause(Cause::Quorum), Serve]);
    assert_eq!(decisions(2, &[1, 4]), [Serve, Pause(Cause::Quorum)]);
    let smaller = forced(side("key", &[2], &[2], 99), 2, &[1, 4]);
    assert_eq!(decide(&cluster, &smaller, Route::Call(MemberId(77))), Serve);

    for (members, expected) in [
        (&[4][..], [Serve, Pause(Cause::Quorum)]),
        (&[4, 8], [Serve, Pause(Cause::Quorum)]),
        (&[4, 8, 9], [Pause(Cause::Quorum), Serve]),
    ] {
        let mut other = forced(side("key", members, members, 50), 2, &[1, 2]);
        let call = Route::Call(MemberId(4));
        assert_eq!([decide(&cluster, &other, at(4)), decide(&other, &cluster, call)], expected);
        other.profile.service = Service::Suspended;
        assert_eq!(decide(&cluster, &other, at(4)), Serve);
    }
    let without_quorum = forced(side("key", &[4, 8, 9], &[4], 5), 2, &[1, 2]);
    assert_eq!(decide(&cluster, &without_quorum, at(4)), Serve);

    // The only member that the larger sibling has removed is down.
    let larger = forced(side("key", &[2, 10, 11, 12], &[10, 11, 12], 5), 2, &[1, 4]);
    let mut adding = forced(side("key", &[4, 6, 7], &[6, 7], 50), 1, &[1, 2]);
    adding.evidence.members[0].has_started = true;
    adding.evidence.members.push(Listed::new(MemberId(8), &["8".into()], false, false));
    assert_eq!(decide(&adding, &larger, at(8)), Serve);
    assert_eq!(decide(&adding, &larger, at(4)), Serve);
    assert_eq!(decide(&adding, &larger, Route::Call(MemberId(2))), Pause(Cause::Quorum));

    // A drill on an old copy has as many voters, and has added a host of the cluster as a learner.
    let mut drill = forced(side("key", &[2, 10, 11], &[2, 10, 11], 5), 2, &[1, 4]);
    drill.evidence.members.push(Listed::new(MemberId(12), &["12".into()], false, false));
    assert_eq!(decide(&cluster, &drill, Route::Call(MemberId(12))), Serve);
    assert_eq!(decide(&drill, &cluster, at(12)), Pause(Cause::Quorum));

    // Two siblings have given a new member the same ID.
    let sibling = forced(side("key", &[2, 7], &[7, 2], 5), 2, &[1, 4]);
    assert_eq!(meet(&cluster, &sibling), [Serve, Serve]);
    let removed = forced(side("key", &[2, 7], &[2, 7], 5), 2, &[1, 4]);
    assert_eq!(decide(&removed, &cluster, at(7)), Pause(Cause::Quorum));
    assert_eq!(decide(&sibling, &cluster, Route::Call(MemberId(7))), Pause(Cause::Quorum));
}

#[test]
fn a_proof_is_hidden_from_the_previous_version_unless_the_member_list_is_current() {
    let (rival, mut record) = (side("winner", &[1], &[1], 0).profile, Record::default());
    let counts = |record: &Record, listed: &[u64], may_lag| {
        let mut ours = side("key", listed, &[2], 0);
        ours.profile.standing.applied = 10;
        record.announce(&mut ours, may_lag);
        (ours.disputes.len(), ours.evidence.unconfirmed.len())
    };
    record.add_successor(&rival, found(&rival));
    assert_eq!(counts(&record, &[1, 2, 3], false), (1, 0));
    assert_eq!(counts(&record, &[1, 2, 3], true), (0, 1));
    assert_eq!(counts(&record, &[2, 3], false), (0, 1));
    record.overrule(&side("key", &[2], &[2], 0).profile, &rival, None);
    assert_eq!(counts(&record, &[2, 3], true), (1, 0));
}

#[test]
fn a_verdict_ends_when_the_later_lists_of_a_member_and_its_peer_lack_the_address() {
    let member = |id, url: &str, applied| {
        let mut it = side("key", &[2, 3], &[2], 0);
        it.evidence.members.push(Listed::new(MemberId(id), &[url.into()], true, true));
        it.profile.standing.applied = applied;
        it
    };
    let (rival, removed) = (side("winner", &[1], &[1], 0).profile, member(4, "1", 10));
    let mut without_forced = member(1, "1", 10);
    without_forced.evidence.removed.push(MemberId(9));
    let rows = [
        (without_forced, false),
        (member(1, "1", 10), true),
        (member(4, "1", 8), true),
        (member(1, "moved", 10), false),
        (removed.clone(), false),
    ];
    for (row, (one, remains)) in rows.iter().enumerate() {
        for (ours, peer) in [(one, &removed), (&removed, one)] {
            let mut record = Record::default();
            record.add_successor(&rival, found(&rival));
            record.drop_outdated(ours, peer);
            assert_eq!(record.has_yielded(), *remains, "row {row}");
        }
    }
}

#[test]
fn of_two_sides_with_one_cluster_id_one_pauses() {
    let rows = [
        (side("a", &[1, 2, 3], &[2, 3], 5), side("b", &[1], &[1], 900), Cause::Quorum),
        (side("a", &[2, 3, 4], &[2, 3], 5), side("b", &[1], &[1], 900), Cause::Quorum),
        (side("a", &[1, 2, 3], &[3], 6), side("b", &[1, 2, 3], &[1, 2], 5), FewerWrites),
        (side("a", &[1, 2, 3], &[1, 2], 5), side("b", &[1, 2, 3], &[3], 5), Cause::Quorum),
        (
            side("a", &[1, 2, 3, 4, 5], &[4, 3, 5], 5),
            side("b", &[1, 2, 3], &[1, 2], 9),
            Cause::Quorum,
        ),
        (
            forced(side("a", &[3], &[3], 5), 1, &[1, 2]),
            side("b", &[1, 2, 3], &[1, 2], 9),
            Cause::Quorum,
        ),
    ];
    for (row, (mut serving, pausing, cause)) in rows.into_iter().enumerate() {
        assert_eq!(meet(&serving, &pausing), [Serve, Pause(cause)], "row {row}");
        serving.profile.service = Service::Yielded;
        assert_eq!(meet(&pausing, &serving)[0], Serve, "row {row}");
    }
    let (one, other) = (side("a", &[1, 2, 3], &[3, 4], 5), side("b", &[1, 2, 3], &[1, 2], 5));
    assert_eq!(
        meet(&one, &other).map(|it| it == Serve),
        [one.profile.id > other.profile.id, other.profile.id > one.profile.id]
    );
}

#[test]
fn another_cluster_pauses_only_an_unused_one_that_awaits_it() {
    let new = |listed: &[u64], writes| {
        let mut it = side("new", listed, &[2, 3], writes);
        it.profile.cluster = ClusterId::of(&[1, 2, 3].map(MemberId));
        it
    };
    let [with_keys, without] = [5, 0].map(|writes| side("old", &[1], &[1], writes));
    assert_eq!(meet(&new(&[1, 2, 3], 0), &with_keys), [Pause(KeysOnInitialMember), Serve]);
    assert_eq!(meet(&new(&[1, 2, 3], 0), &without), [Serve, Serve]);
    assert_eq!(meet(&new(&[1, 2, 3], 1), &with_keys), [Serve, Serve]);
    assert_eq!(decide(&new(&[1, 2, 3, 4], 0), &with_keys, at(4)), Serve);
    assert_eq!(decide(&new(&[1, 2, 3], 0), &with_keys, Route::Call(MemberId(2))), Serve);
}

#[test]
fn an_announcement_is_made_safe_to_print() {
    let mut it = side("key", &[1], &[1], 0);
    it.profile.peer_url = "http://h:1; $(rm)\x1b".into();
    it.sanitize();
    assert_eq!(it.profile.peer_url, "http://h:1rm");
}

#[test]
fn a_record_keeps_its_defeat_at_the_limit_and_notices_damage() {
    let profile = |key: &str| side(key, &[1], &[1], 0).profile;
    let mut record = Record::default();
    record.add_successor(&profile("winner"), found(&profile("winner")));
    (0..2 * DISPUTES_MAX)
        .for_each(|key| record.overrule(&profile("ours"), &profile(&key.to_string()), None));
    assert!(record.has_yielded_to(profile("winner").id) && record.disputes.len() == DISPUTES_MAX);
    let text = record.encode();
    assert_eq!(Record::decode(text.as_bytes()), Ok(record));
    assert!(Record::decode(text.replacen("true", "false", 1).as_bytes()).is_err());
}

impl Record {
    /// The record of this history while it serves, is paused, and has yielded.
    pub(crate) fn examples(history: HistoryId) -> [Self; 3] {
        let serving = Self { history: Some(history), ..Self::default() };
        let (paused, mut yielded) =
            (Self { was_suspended: true, ..serving.clone() }, serving.clone());
        let winner = side("winner", &[1], &[1], 0).profile;
        yielded.add_successor(&winner, found(&winner));
        [serving, paused, yielded]
    }
}
