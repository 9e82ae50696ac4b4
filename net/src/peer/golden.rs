//! The exact bytes of every peer message, as released versions send and expect them.
//!
//! A line of `golden.txt` never changes. A new message gets a new line, and is assigned a format level (the
//! cluster-wide version of the data and wire formats).

use std::fmt::Write as _;

use bytes::{Bytes, BytesMut};
use quorra_core::format::Level;
use quorra_core::history::{Foundation, HistoryId, Root, Stage, Standing};
use quorra_core::identity::{ClusterId, Incarnation, MemberId};
use quorra_core::peer_key::PeerKey;
use quorra_core::raft::{
    Entry, EntryKind, Index, Message as Raft, ReadContext, SnapshotChunk, SnapshotId, Term,
};
use quorra_core::replica::{Failure, LeaseTime, Message, Report};
use quorra_core::store::membership::MembershipError;
use quorra_core::store::v3::LeaseId;
use quorra_core::time::WallTime;

use super::frame::{self, Kind};
use super::handshake::{self, Hello, Lane, Rejection, Signed, Welcome};
use super::message::{put_vitals, read_vitals};
use super::{decode, encode};
use crate::statistics::{DiskHang, MemoryUse, Vitals};

fn raft_messages() -> Vec<(&'static str, Raft)> {
    let (term, index) = (Term(3), Index(70_000));
    let snapshot = SnapshotId { index, term: Term(2) };
    let contexts = || vec![ReadContext(1), ReadContext(1 << 40)];
    let entry = Entry::new(term, index.next(), EntryKind::Command, Bytes::from_static(b"put"));
    let bytes = Bytes::from_static(b"state");
    let checksum = crc32c::crc32c(&bytes);
    vec![
        (
            "RequestVote",
            Raft::RequestVote {
                term,
                pre: true,
                transfer: false,
                last_index: index,
                last_term: Term(2),
            },
        ),
        ("Vote", Raft::Vote { term, pre: false, granted: true }),
        ("Appended", Raft::Appended { term, match_index: index }),
        (
            "Rejected",
            Raft::Rejected { term, prev_index: index, hint_index: Index(300), hint_term: Term(1) },
        ),
        ("Heartbeat", Raft::Heartbeat { term, commit_index: index, round: 9 }),
        ("HeartbeatAnswer", Raft::HeartbeatAnswer { term, round: 9 }),
        ("ReadIndex", Raft::ReadIndex { term, contexts: contexts() }),
        (
            "ReadIndexAnswer",
            Raft::ReadIndexAnswer { term, contexts: contexts(), index: Some(index) },
        ),
        ("ChunkAnswer", Raft::ChunkAnswer { term, snapshot, received: Some(5), installed: true }),
        ("TimeoutNow", Raft::TimeoutNow { term }),
        (
            "Append",
            Raft::Append {
                term,
                prev_index: index,
                prev_term: Term(2),
                commit_index: Index(300),
                entries: vec![entry],
            },
        ),
        (
            "Chunk",
            Raft::Chunk {
                term,
                chunk: SnapshotChunk { snapshot, offset: 4, total: 9, checksum, bytes },
            },
        ),
    ]
}

fn failures() -> Vec<Failure> {
    let membership = [
        MembershipError::IdExists,
        MembershipError::PeerUrlExists,
        MembershipError::NotFound,
        MembershipError::Removed,
        MembershipError::NotLearner,
        MembershipError::LearnerNotReady,
        MembershipError::TooManyLearners,
        MembershipError::NotEnoughStarted,
        MembershipError::Unhealthy,
    ];
    let plain = [
        Failure::Timeout,
        Failure::TimeoutLeaderLost,
        Failure::TimeoutDisconnected,
        Failure::LeaderChanged,
        Failure::NoLeader,
        Failure::NotLeader,
        Failure::TooLarge,
        Failure::TooManyRequests,
        Failure::NoSpace,
        Failure::Stopped,
        Failure::BadTransferee,
        Failure::SlowTransfer,
        Failure::Learner,
        Failure::Corrupt,
    ];
    let of_level_2 = [
        Failure::FormatLevel { needed: Level::Two, lagging: Some(MemberId(9)) },
        Failure::MemoryLimit(MemberId(9)),
    ];
    plain.into_iter().chain(membership.map(Failure::Membership)).chain(of_level_2).collect()
}

fn messages() -> Vec<(String, Message)> {
    let (lease, incarnation) = (LeaseId(-77), Incarnation(1 << 41));
    let report = Report {
        last_term: Term(3),
        last_index: Index(70_000),
        time: Some(WallTime(1_700_000_000_000_000_000)),
        hashes: vec![(Index(512), u64::MAX)],
        wants_behind: Some(Index(300)),
    };
    let time = Some(LeaseTime { lease, ttl: 60, remaining: -1 });
    let others = [
        ("Forward", Message::Forward(Bytes::from_static(b"command"))),
        ("Report", Message::Report(report)),
        ("Readiness", Message::Readiness(quorra_core::replica::Readiness::default())),
        ("Backup", Message::Backup(Box::default())),
        ("ImportPending", Message::ImportPending),
        ("Published", Message::Published(incarnation)),
        ("LeaseQuestion", Message::LeaseQuestion { number: 5, lease, renews: true }),
        ("LeaseAnswer", Message::LeaseAnswer { number: 5, time }),
        ("ForwardInTerm", Message::ForwardInTerm(Term(3), Bytes::from_static(b"command"))),
        (
            "RefuseInTerm",
            Message::RefuseInTerm {
                term: Term(3),
                counter: 6,
                incarnation,
                failure: Failure::LeaderChanged,
            },
        ),
        ("Condition", Message::Condition(Box::default())),
        (
            "Transfer",
            Message::Transfer {
                term: Term(3),
                reason: quorra_core::replica::LeaderReason::Distance,
            },
        ),
        ("LeaseTimes", Message::LeaseTimes(quorra_core::replica::LeaseTimes::default())),
    ];
    let raft = raft_messages().into_iter().map(|(name, message)| (name, Message::Raft(message)));
    let refusals = failures().into_iter().map(|failure| {
        (format!("Refuse/{failure:?}"), Message::Refuse { counter: 6, incarnation, failure })
    });
    raft.chain(others).map(|(name, message)| (name.to_owned(), message)).chain(refusals).collect()
}

fn vitals() -> Vitals {
    Vitals {
        version: "0.1.0".into(),
        applied: Index(1),
        sync_micros: 2,
        state_bytes: 3,
        quota_bytes: 4,
        clients: 5,
        watchers: 6,
        leads_since: 7,
        wall: 8,
        round_trips: vec![(MemberId(9), 10)],
        said: 11,
        heard: Some((12, 13)),
        memory: None,
    }
}

fn only_frame(bytes: &BytesMut) -> frame::Frame {
    let mut input = bytes.clone();
    let frame = frame::next(&mut input, |_| true).expect("it is valid").expect("it is complete");
    assert!(input.is_empty(), "there is one frame");
    frame
}

/// Each message by its name, encoded. Decoding it gives the same message again.
fn encoded() -> Vec<(String, BytesMut)> {
    let mut all = Vec::new();
    for (name, message) in messages() {
        let mut out = BytesMut::new();
        encode(message.clone(), &mut out);
        assert_eq!(decode(only_frame(&out)), Ok(Some(message)), "{name}");
        all.push((name, out));
    }
    let (incarnation, mark_term, mark_index) = (Incarnation(4), Term(5), Index(6));
    for lane in [Lane::Control, Lane::Bulk, Lane::Entries] {
        let (cluster, from, to) = (ClusterId(1), MemberId(2), MemberId(3));
        let urls = vec!["http://a:1".to_owned()];
        let hello = Hello { cluster, from, to, incarnation, lane, mark_term, mark_index, urls };
        let mut out = BytesMut::new();
        let content = hello.put(Level::One, &Standing::default(), &mut out);
        assert_eq!(Hello::get(&content), Ok(hello));
        all.push((format!("Hello/{lane:?}"), out));
    }
    let (welcome, mut out) = (Welcome { incarnation, mark_term, mark_index }, BytesMut::new());
    handshake::put_answer(&mut out, Kind::Welcome, &welcome, b"", None);
    assert_eq!(Signed::get(&only_frame(&out)).map(|it| it.value), Ok(welcome));
    all.push(("Welcome".to_owned(), out));
    let rejections = [
        ("Version", Rejection::Version(1)),
        ("Cluster", Rejection::Cluster(ClusterId(1))),
        ("Member", Rejection::Member(MemberId(2))),
        ("Unknown", Rejection::Unknown),
        ("Removed", Rejection::Removed),
        ("Incarnation", Rejection::Incarnation(incarnation)),
        ("Stranger", Rejection::Stranger),
    ];
    for (name, rejection) in rejections {
        let mut out = BytesMut::new();
        handshake::put_answer(&mut out, Kind::Refused, &rejection, b"", None);
        assert_eq!(Signed::get(&only_frame(&out)).map(|it| it.value), Ok(rejection));
        all.push((format!("Refused/{name}"), out));
    }
    let root = Root::of(&Root::stamp(&PeerKey::of_text(b"key"), Foundation::restored(7), Term(2)));
    let (foundation, id) = (Foundation::EMPTY, Some(HistoryId(3)));
    let stages = [
        ("Open", Stage::Open),
        ("Initial", Stage::Initial { foundation, proposed: Some(root), confirmed: id }),
        ("Member", Stage::Member { root, id }),
        ("Upgraded", Stage::Upgraded { proposed: None }),
    ];
    for (name, stage) in stages {
        let (rejection, mut out) =
            (Rejection::History(Standing::new(stage, 8, 9)), BytesMut::new());
        handshake::put_answer(&mut out, Kind::Refused, &rejection, b"", None);
        assert_eq!(Signed::get(&only_frame(&out)).map(|it| it.value), Ok(rejection));
        all.push((format!("Refused/History/{name}"), out));
    }
    let memory = Some(MemoryUse { resident_bytes: 14, limit_bytes: 15, is_short: true });
    let hang = Some(DiskHang { is_wal: true, seconds: 16 });
    for (name, vitals, hang) in [
        ("Vitals", vitals(), None),
        ("Vitals/2", Vitals { memory, ..vitals() }, None),
        ("Vitals/hang", vitals(), hang),
    ] {
        let mut out = BytesMut::new();
        put_vitals(&mut out, &vitals, hang);
        assert_eq!(read_vitals(&only_frame(&out).content), Ok((vitals, hang)));
        all.push((name.to_owned(), out));
    }
    all
}

#[test]
fn every_message_keeps_its_bytes() {
    let mut found = String::new();
    for (name, bytes) in encoded() {
        writeln!(found, "{name} {bytes:x}").expect("a string grows");
    }
    assert!(found == include_str!("golden.txt"), "the messages are now:\n{found}");
}

#[test]
fn a_shortage_follows_the_fields_that_the_previous_version_reads() {
    let [older, newer] = [None, Some(true)].map(|is_short| {
        let (mut condition, mut out) =
            (quorra_core::replica::Condition::default(), BytesMut::new());
        condition.is_short = is_short;
        let message = Message::Condition(Box::new(condition));
        encode(message.clone(), &mut out);
        assert_eq!(decode(only_frame(&out)), Ok(Some(message)));
        only_frame(&out).content
    });
    assert_eq!(newer, [&older[..], &[1]].concat());
}
