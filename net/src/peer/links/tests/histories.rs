//! Peers whose handshake names no history, as in versions before 0.3.0.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`.

use quorra_core::history::{Foundation, HistoryId, Root, Stage, Standing};

use super::*;

fn member_of(foundation: Foundation) -> Stage {
    let root = Root::of(&Root::stamp(&PeerKey::of_text(b"drawn"), foundation, Term(2)));
    Stage::Member { root, id: Some(root.id()) }
}

/// Whether member 1 exchanges messages with member 2, which runs an old version and has the same peer secret.
fn connects(stage: Stage, members: &Membership) -> bool {
    let mut world = World::new(&[1, 2]);
    world.start(1, 1, members);
    world.links.values_mut().for_each(|it| it.give_key(PeerKey::of_text(b"given")));
    world.member(MemberId(1)).set_standing(Instant(0), Standing::new(stage, 1, 1));
    world.member(MemberId(2)).set_levels(format::Level::One, format::Level::One);
    world.run(Duration::from_secs(3));
    let now = world.now;
    world.member(MemberId(1)).send(now, MemberId(2), ping(1));
    world.member(MemberId(2)).send(now, MemberId(1), ping(1));
    world.run(STEP);
    world.take_seen().iter().any(|line| line.contains(" hears "))
}

#[test]
fn an_old_version_is_refused_where_it_may_hold_an_earlier_history() {
    let (unlisted, unstarted) = (membership(&[1, 3]), membership(&[1, 2]));
    let mut started = unstarted.clone();
    started.members.values_mut().for_each(|it| it.client_urls = vec!["http://client".into()]);
    let initial = |foundation| Stage::Initial { foundation, proposed: None, confirmed: None };
    let (empty, restored) = (Foundation::EMPTY, Foundation::restored(7));
    let forced =
        Stage::Member { root: Root::of(&PeerKey::of_text(b"old")), id: Some(HistoryId(1)) };
    let rows = [
        (forced, &unlisted, false),
        (forced, &unstarted, true),
        (initial(restored), &unstarted, false),
        (initial(restored), &unlisted, false),
        (member_of(restored), &unlisted, false),
        (member_of(restored), &started, true),
        (initial(empty), &unstarted, true),
        (member_of(empty), &unstarted, false),
        (member_of(empty), &unlisted, false),
        (member_of(empty), &started, true),
        (Stage::Open, &unlisted, true),
    ];
    for (stage, members, expected) in rows {
        assert_eq!(connects(stage, members), expected, "{stage:?} with {members:?}");
    }
}
