use quorra_core::history::{Foundation, HistoryId, Root, Stage, Standing};
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::peer_key::PeerKey;
use quorra_core::raft::Term;
use quorra_core::time::{Duration, WallTime};

use super::continuity::{Continuity, Quorum};
use super::decision::Reason::{FewerVoters, Outlasted, Succeeded, Young};
use super::decision::{Contact, Decision, Reason, Verdict, binds, decide, review};
use super::profile::{Announcement, Past, Profile, Service};
use super::{DISPUTES_MAX, Record};

const NOW: WallTime = WallTime(1_800_000_000_000_000_000);
const DAY: u64 = 86_400;
const REPLACED: Contact = Contact::Replaced { has_same_name: true };

fn ago(seconds: u64) -> WallTime {
    NOW - Duration::from_secs(seconds)
}

/// Three voters with data, a quorum since the beginning, and a write just now.
fn history(key: &str, foundation: Foundation, age: u64) -> Profile {
    let root = Root::of(&Root::stamp(&PeerKey::of_text(key.as_bytes()), foundation, Term(2)));
    let standing = Standing::new(Stage::Member { root, id: Some(root.id()) }, 5, 9);
    let bare =
        Profile::of_standing(standing, ClusterId(1), MemberId(1), &[]).expect("it has a history");
    let began = Some(ago(age));
    let past = Past {
        began,
        root_began: began,
        is_established: age > 600,
        is_written: true,
        is_unintended: false,
    };
    running_for(age, &Profile { voters: 3, past, last_write: Some(NOW), ..bare })
}

fn running_for(seconds: u64, it: &Profile) -> Profile {
    Profile { quorum: Some(Quorum { since: ago(seconds), heard: NOW, led: NOW }), ..it.clone() }
}

fn forced(parent: &Profile, age: u64) -> Profile {
    let past = Past { began: Some(ago(age)), ..parent.past };
    running_for(age, &Profile { id: HistoryId(7), voters: 1, past, ..parent.clone() })
}

fn idle(it: &Profile) -> Profile {
    Profile { last_write: Some(ago(DAY)), ..it.clone() }
}

fn without_quorum(it: &Profile) -> Profile {
    Profile { quorum: None, ..it.clone() }
}

fn won_by(winner: &Profile, reason: Reason) -> Verdict {
    Verdict { reason, winner: winner.id, is_related: true }
}

#[test]
fn both_sides_reach_the_verdict_in_the_manual() {
    let old = history("old", Foundation::EMPTY, 9 * DAY);
    let wiped = history("wiped", Foundation::EMPTY, 5);
    let restored = history("restored", Foundation::restored(4), 60);
    let ageless = Profile { past: Past::default(), ..without_quorum(&old) };
    let single = Profile { voters: 1, ..history("single", Foundation::EMPTY, DAY) };
    let mut unused = forced(&old, 60);
    unused.past.is_written = false;
    let mut abandoned = running_for(1, &forced(&old, DAY));
    abandoned.standing.revision -= 1;
    let mut unintended = unused.clone();
    unintended.past.is_unintended = true;
    let rows = [
        (running_for(3, &old), abandoned, Outlasted),
        (running_for(3, &old), unintended, Outlasted),
        (running_for(1, &forced(&old, DAY)), running_for(3, &old), Succeeded),
        (without_quorum(&old), wiped.clone(), Young),
        (ageless.clone(), wiped.clone(), Young),
        (forced(&old, 1), wiped, Young),
        (forced(&old, 60), without_quorum(&old), Succeeded),
        (forced(&old, 60), running_for(30, &old), Succeeded),
        (forced(&old, 60), idle(&old), Succeeded),
        (restored.clone(), ageless, Succeeded),
        (old.clone(), forced(&old, 60), Outlasted),
        (idle(&old), restored, Outlasted),
        (idle(&old), unused, Outlasted),
        (running_for(DAY, &old), running_for(3, &forced(&old, 2 * DAY)), Outlasted),
        (single.clone(), running_for(3, &old), Outlasted),
        (running_for(3, &old), running_for(3, &single), FewerVoters),
    ];
    for (row, (winner, loser, reason)) in rows.iter().enumerate() {
        let expected = Decision::Verdict(won_by(winner, *reason));
        assert_eq!(decide(winner, loser, REPLACED, NOW), expected, "row {row}");
        assert_eq!(decide(loser, winner, REPLACED, NOW), expected, "row {row}");
    }
}

#[test]
fn an_established_cluster_never_yields_at_an_address_that_may_be_mistyped() {
    let production = history("production", Foundation::EMPTY, 9 * DAY);
    let other = Profile {
        cluster: ClusterId(2),
        voters: 5,
        ..history("other", Foundation::EMPTY, 90 * DAY)
    };
    let drill =
        Profile { parent: Some(production.id), ..history("drill", Foundation::restored(4), 60) };
    for ours in [idle(&production), without_quorum(&production), running_for(1, &production)] {
        for theirs in [&other, &drill, &forced(&production, 60)] {
            for contact in [Contact::Incidental, Contact::Unstarted { has_same_id: false }] {
                assert_eq!(decide(&ours, theirs, contact, NOW), Decision::Open);
                let reverse = decide(theirs, &ours, contact, NOW);
                assert!(!matches!(reverse, Decision::Verdict(it) if it.winner != ours.id));
            }
        }
        assert_eq!(decide(&ours, &other, REPLACED, NOW), Decision::Open);
    }
    let overruled = Verdict { is_related: false, ..won_by(&production, Young) }.overruled(other.id);
    assert!(!binds(overruled, &production, &other));
    assert!(!binds(won_by(&other, Young), &production, &other));
}

#[test]
fn one_host_of_an_abandoned_restore_only_suspends_itself() {
    let old = running_for(3, &history("old", Foundation::EMPTY, DAY));
    let host = without_quorum(&history("restored", Foundation::restored(4), 60));
    assert_eq!(decide(&old, &host, REPLACED, NOW), Decision::Open);
    assert_eq!(decide(&host, &old, REPLACED, NOW), Decision::Suspend);
}

#[test]
fn a_leader_that_has_not_noticed_its_lost_quorum_does_not_outlast_a_successor() {
    let mut old = history("old", Foundation::EMPTY, DAY);
    old.quorum = Some(Quorum { since: ago(DAY), heard: ago(4), led: NOW });
    assert_eq!(decide(&old, &forced(&old, 1), REPLACED, NOW), Decision::Open);
    let successor = forced(&old, 3);
    assert_eq!(
        decide(&old, &successor, REPLACED, NOW),
        Decision::Verdict(won_by(&successor, Succeeded))
    );
    let yielded = Profile { service: Service::Yielded, ..successor };
    assert_eq!(decide(&old, &yielded, REPLACED, NOW), Decision::Open);
}

#[test]
fn a_member_that_knows_more_corrects_the_verdict_of_one_that_has_just_started() {
    let old = history("old", Foundation::EMPTY, DAY);
    let successor = forced(&old, 60);
    let hasty = won_by(&successor, Succeeded);
    let mut record = Record::default();
    for verdict in [hasty, review(hasty, &old, &successor, NOW), hasty] {
        record.add(&successor, verdict);
    }
    assert_eq!(record.verdict(successor.id), Some(won_by(&old, Outlasted)));
}

#[test]
fn a_quorum_survives_an_election_but_not_an_outage() {
    let (mut continuity, timeout) = (Continuity::default(), Duration::from_secs(1));
    let steps = [(30, true, 30), (28, false, 30), (26, true, 30), (10, true, 10)];
    for (time, has_leader, since) in steps {
        continuity.observe(ago(time), Some(ago(time)), has_leader, timeout);
        assert_eq!(continuity.quorum().map(|it| it.since), Some(ago(since)));
    }
}

#[test]
fn an_announcement_is_moved_to_the_receivers_clock_and_made_safe_to_print() {
    let profile =
        Profile { peer_url: "http://h:1; $(rm)\x1b".into(), ..history("a", Foundation::EMPTY, 60) };
    let received =
        Announcement { sent: NOW, profile, disputes: Vec::new() }.received(ago(DAY)).profile;
    assert_eq!((received.past.began, &*received.peer_url), (Some(ago(DAY + 60)), "http://h:1rm"));
}

#[test]
fn a_record_keeps_its_defeat_at_the_limit_and_notices_damage() {
    let [ours, winner] = ["ours", "winner"].map(|key| history(key, Foundation::EMPTY, 60));
    let mut record = Record::default();
    record.add(&winner, won_by(&winner, Young));
    for key in 0..2 * DISPUTES_MAX {
        record.add(&history(&key.to_string(), Foundation::EMPTY, 1), won_by(&ours, Young));
    }
    assert!(record.has_yielded_to(winner.id) && record.disputes.len() == DISPUTES_MAX);
    let text = record.encode();
    assert_eq!(Record::decode(text.as_bytes()), Ok(record));
    assert!(Record::decode(text.replacen("true", "false", 1).as_bytes()).is_err());
}
