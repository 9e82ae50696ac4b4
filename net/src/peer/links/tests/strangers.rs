//! Tests of peer authentication.
//!
//! A *hello* is the first handshake message. It names its sender's *incarnation*, which grows with each
//! start. A process stops as *superseded* if a peer has seen a later incarnation of the same member. Members
//! authenticate with the *cluster key*, which the Raft log replicates.

use super::*;

/// A hello forged from the information that the peer port serves without authentication.
fn forged(from: u64, incarnation: u64) -> BytesMut {
    let hello = Hello {
        cluster: ClusterId(7),
        from: MemberId(from),
        to: MemberId(1),
        incarnation: Incarnation(incarnation),
        lane: Lane::Control,
        mark_term: Term(9),
        mark_index: Index(9),
        urls: vec!["http://66".into()],
    };
    let mut out = BytesMut::new();
    hello.put(format::Level::One, &Standing::default(), &mut out);
    out
}

impl World {
    /// Sends these bytes to a member on a new connection, which stays open and is returned.
    fn say(&mut self, to: u64, bytes: &[u8]) -> ConnectionId {
        let (now, connection) = (self.now, ConnectionId(1_000_000 + self.accepted * 2));
        self.accepted += 1;
        self.member(MemberId(to)).accept(now, connection);
        self.member(MemberId(to)).receive(now, connection, bytes, &mark);
        connection
    }
}

/// A forged hello with the highest incarnation must not stop the real member as superseded, and a heartbeat
/// after it must not reach Raft.
#[test]
fn what_a_stranger_says_changes_nothing() {
    let mut world = World::new(&[1, 2]);
    world.run(STEP);
    world.take_seen();
    for from in [2, 66] {
        let quiet = world.say(1, &forged(from, u64::MAX));
        let mut hasty = forged(from, u64::MAX);
        message::encode(ping(1), &mut hasty);
        let hasty = world.say(1, &hasty);
        assert!(!world.member(MemberId(1)).contains(hasty), "it speaks before it proves anything");
        let mut lying = forged(from, u64::MAX);
        frame::put(&mut lying, Kind::Proof, |out| out.extend_from_slice(&[7; 32]));
        world.say(1, &lying);
        world.run(Duration::from_secs(10));
        assert!(!world.member(MemberId(1)).contains(quiet), "a greeting has a deadline");
    }
    let seen = world.take_seen();
    assert!(seen.iter().all(|line| line.starts_with("1 warns")), "{seen:?}");
    world.crash(2);
    world.wires.clear();
    world.start(2, 2, &membership(&[1, 2]));
    world.run(Duration::from_secs(2));
    let seen = world.take_seen();
    assert!(seen.contains(&"1 up 2 1".to_owned()), "its next start is heard: {seen:?}");
}

/// An unauthenticated peer must not be able to get dialed back and then report that the member was removed.
#[test]
fn only_members_are_believed_that_a_member_was_removed() {
    for (key, peer, is_believed) in [(true, 2, false), (false, 66, false), (false, 2, true)] {
        let mut links = Links::new(MemberId(1), Incarnation(1), 0);
        links.set_members(Instant(0), &membership(&[1, 2]));
        let now = Instant(0) + Duration::from_secs(60);
        if key {
            links.set_key(now, PeerKey::of_text(b"drawn"));
        }
        if peer == 66 {
            links.accept(now, ConnectionId(0));
            links.receive(now, ConnectionId(0), &forged(peer, 1), &mark);
        }
        let mut called = None;
        while let Some(order) = links.next_order() {
            if let Order::Connect(connection, url) = order
                && url == format!("http://{peer}")
            {
                called = Some(connection);
            }
        }
        let called = called.expect("it is called");
        links.connected(now, called, &mark);
        let mut refusal = BytesMut::new();
        frame::put(&mut refusal, Kind::Refused, |out| out.extend_from_slice(&[4]));
        links.receive(now, called, &refusal, &mark);
        let stops = std::iter::from_fn(|| links.next_order())
            .any(|order| matches!(order, Order::Removed(_)));
        assert_eq!(stops, is_believed, "key {key}, peer {peer}");
    }
}

/// Members apply the cluster key at different times, and no connection is lost meanwhile.
#[test]
fn a_young_cluster_comes_to_its_key_unnoticed() {
    let mut world = World::new(&[]);
    world.key = None;
    (1..4).for_each(|id| world.start(id, 1, &membership(&[1, 2, 3])));
    world.run(STEP);
    world.take_seen();
    world.say(1, &forged(66, 1));
    for id in [2, 1, 3] {
        let now = world.now;
        world.member(MemberId(id)).set_key(now, PeerKey::of_text(b"drawn"));
        world.run(Duration::from_secs(12));
    }
    let seen = world.take_seen();
    assert!(matches!(&seen[..], [line] if line.contains("is not in the member list")), "{seen:?}");
}

/// Member 1 has an outdated member list, which has none of its current peers. With the cluster key it accepts
/// them at once. Without the key it does so only after waiting in vain for a listed peer.
#[test]
fn a_member_that_was_away_while_all_others_were_replaced_is_found() {
    for (key, seconds) in [(Some(PeerKey::of_text(b"drawn")), 2), (None, 30)] {
        let mut world = World::new(&[5, 6]);
        let grown = membership(&[1, 5, 6]);
        for id in [5, 6] {
            let now = world.now;
            world.member(MemberId(id)).set_members(now, &grown);
        }
        world.key = key;
        world.start(1, 1, &membership(&[1, 2, 3]));
        world.run(Duration::from_secs(seconds));
        let seen = world.take_seen();
        for expected in ["1 up 5", "1 up 6", "5 up 1"] {
            assert!(seen.iter().any(|line| line.starts_with(expected)), "{expected}: {seen:?}");
        }
    }
}

#[test]
fn a_key_of_the_operators_lets_nobody_in_who_lacks_it() {
    let mut world = World::new(&[]);
    world.key = None;
    let all = membership(&[1, 2, 3]);
    for (id, text) in [(1, Some("same")), (2, Some("same")), (3, Some("other")), (4, None)] {
        let mut links = Links::new(MemberId(id), Incarnation(1), id);
        if let Some(text) = text {
            links.give_key(PeerKey::of_text(text.as_bytes()));
        }
        links.set_members(world.now, &all);
        world.links.insert(MemberId(id), links);
    }
    world.run(Duration::from_secs(30));
    let seen = world.take_seen();
    let ups: Vec<_> = seen.iter().filter(|line| line.contains(" up ")).collect();
    assert_eq!(ups, ["1 up 2 1", "2 up 1 2"]);
    assert!(seen.iter().any(|line| line.contains("have the same --peer-secret-file")), "{seen:?}");
}

/// A member without a key accepts a listed peer, and may get another cluster's key before the handshake ends.
/// The peer's messages are well-formed, so the log must not blame its version.
#[test]
fn a_peer_with_another_key_is_reported_as_unauthenticated_and_not_as_unreadable() {
    let mut links = Links::new(MemberId(1), Incarnation(1), 0);
    let now = Instant(0);
    links.set_members(now, &membership(&[1, 2]));
    let connection = ConnectionId(1_000_000);
    links.accept(now, connection);
    links.receive(now, connection, &forged(2, 1), &mark);
    assert!(links.contains(connection));
    links.set_key(now, PeerKey::of_text(b"drawn"));
    let mut proof = BytesMut::new();
    frame::put(&mut proof, Kind::Proof, |out| out.extend_from_slice(&[7; 32]));
    links.receive(now, connection, &proof, &mark);
    assert!(!links.contains(connection));
    let reports = std::iter::from_fn(|| links.next_order()).filter_map(|order| match order {
        Order::Complain(_, line) => Some(line),
        Order::Unreadable(_) => Some("unreadable".into()),
        _ => None,
    });
    assert_eq!(
        Vec::from_iter(reports),
        ["cannot authenticate peer 2: the connecting peer does not belong to the cluster"]
    );
}
