//! First starts that are interrupted after any step, followed by starts with other flags.

use std::collections::VecDeque;

use quorra_core::disk::{DiskOp, File};
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::{Bootstrap, Effect, Effects, Input, RecoveryError};
use quorra_core::store::membership::Member;
use quorra_core::time::Duration;

use crate::cluster::Cluster;
use crate::members::pass;
use crate::{put, range, value_of};

const ME: MemberId = MemberId(1);

/// The bootstrap flags of an initial member, or of a joining member if `founders` is empty.
fn flags(cluster: u64, member: MemberId, founders: &[u64]) -> Bootstrap {
    let founder = |id: &u64| Member {
        id: MemberId(*id),
        name: String::new(),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: Vec::new(),
        is_learner: false,
    };
    let members = founders.iter().map(founder).collect();
    Bootstrap { cluster: ClusterId(cluster), member, members }
}

/// The disk operations of a first start, in order, until the member waits for its peers.
fn steps_of(first: &Bootstrap) -> Vec<DiskOp> {
    let mut cluster = Cluster::new(1);
    let mut replica = cluster.recover(ME, first.clone()).expect("an empty disk is good");
    assert!(!replica.has_log(), "the cluster is not to hear of it yet");
    let (file, bytes) = (File::Origin, cluster.nodes[&ME].files[&File::Origin].clone().into());
    let write = DiskOp::Write { file, offset: 0, bytes };
    let mut steps = vec![DiskOp::Create(file), write, DiskOp::Publish(file)];
    let mut inputs = VecDeque::from([Input::Flush]);
    while let Some(input) = inputs.pop_front() {
        let mut effects = Effects::new();
        replica.step(cluster.now, input, &mut effects);
        while let Some(effect) = effects.pop() {
            if let Effect::Disk(lane, ticket, operations) = effect {
                steps.extend(operations);
                inputs.extend([Input::Durable(lane, ticket), Input::Flush]);
            }
        }
    }
    assert_eq!(replica.has_log(), !first.members.is_empty(), "who joins is sent its log");
    steps
}

/// A member keeps the identity of its first start, wherever that was interrupted and whatever its flags say
/// later.
///
/// Otherwise a joining member restarted with default flags would create its own first entry, with the same
/// index and term as the cluster's. Raft would treat the logs as equal, and its membership would stay wrong.
#[test]
fn a_member_goes_by_what_it_began_with() {
    let began = [flags(7, ME, &[1, 2, 3]), flags(7, ME, &[])];
    let later = [flags(9, MemberId(8), &[8]), flags(9, ME, &[1, 5]), flags(9, ME, &[])];
    let mut counts = [0; 4];
    for first in &began {
        let steps = steps_of(first);
        for (done, flags, forced) in (0..=steps.len())
            .flat_map(|done| later.iter().map(move |flags| (done, flags)))
            .flat_map(|(done, flags)| [false, true].map(|forced| (done, flags, forced)))
        {
            let done = &steps[..done];
            let is_there = |file: File| done.contains(&DiskOp::Publish(file));
            let writes = |step: &DiskOp| match step {
                DiskOp::Write { file: File::Segment(_), offset, .. } => *offset > 0,
                _ => false,
            };
            let mut cluster = Cluster::new(1);
            cluster.alone = forced;
            let node = cluster.nodes.get_mut(&ME).expect("it is the only one");
            node.write(done.to_vec());
            node.files.retain(|file, _| is_there(*file));

            let counts_now = if is_there(File::Origin) { first } else { flags };
            let has_entries = done.iter().any(writes);
            let members: Vec<u64> = match (forced, has_entries) {
                (true, true) => vec![ME.0],
                _ => counts_now.members.iter().map(|member| member.id.0).collect(),
            };
            let case = format!("{first:?}, then {} steps, then {flags:?}, {forced}", done.len());
            match cluster.recover(ME, flags.clone()) {
                Ok(replica) => {
                    let status = replica.status();
                    assert_eq!(status.member, counts_now.member, "{case}");
                    assert_eq!(status.cluster, counts_now.cluster, "{case}");
                    let found = replica.membership().members.keys().map(|id| id.0);
                    assert_eq!(found.collect::<Vec<_>>(), members, "{case}");
                    assert_eq!(replica.has_joined(), forced && has_entries, "{case}");
                    counts[usize::from(is_there(File::Origin)) + usize::from(has_entries)] += 1;
                }
                Err(error) => {
                    assert_eq!(error, RecoveryError::NotAMember(ME), "{case}");
                    let joins = first.members.is_empty() && is_there(File::Segment(1));
                    assert!(forced && joins, "{case}");
                    counts[3] += 1;
                }
            }
        }
    }
    assert!(counts.iter().all(|count| *count > 0), "every kind is met: {counts:?}");
}

/// The origin file records how the member first started. It is removed once the member has applied a command
/// of its own, because the log then supersedes it.
#[test]
fn the_record_goes_when_the_log_tells_more() {
    let mut cluster = Cluster::started(1);
    let has_record = |cluster: &Cluster| cluster.nodes[&ME].files.contains_key(&File::Origin);
    cluster.wait(|cluster| !has_record(cluster));
    cluster.kill(ME);
    cluster.start(ME);
    cluster.wait(|cluster| cluster.leader() == Some(ME));
    assert!(!has_record(&cluster));
}

/// Recovery takes damage to WAL records that the `mark` file does not cover for a torn write. Without the
/// origin file, the member would then serve what is left as if it had caught up.
#[test]
fn the_origin_file_stays_until_the_mark_covers_what_replaces_it() {
    let mut cluster = Cluster::started(3);
    let has_origin = |cluster: &Cluster| cluster.nodes[&ME].files.contains_key(&File::Origin);
    assert!(has_origin(&cluster));
    assert!(cluster.call(ME, put("key", b"own command")).outcome.is_ok());
    cluster.wait(|cluster| !has_origin(cluster));
    cluster.kill(ME);

    let files = &mut cluster.nodes.get_mut(&ME).expect("it is a member").files;
    let segment = files.get_mut(&File::Segment(1)).expect("the WAL has one segment");
    let command = segment.windows(11).position(|it| it == b"own command").expect("it is logged");
    segment[command..].fill(0);
    let error = cluster.try_start(ME).expect_err("the loss is detected");
    assert!(matches!(error, RecoveryError::Lost { .. }), "{error}");
}

#[test]
fn a_record_that_is_damaged_or_anothers_is_named() {
    let steps = steps_of(&flags(7, ME, &[1, 2]));
    let other = steps_of(&flags(8, ME, &[1, 2]));
    let is_record = |op: &&DiskOp| {
        matches!(op, DiskOp::Create(File::Origin) | DiskOp::Write { file: File::Origin, .. })
    };
    let damage = DiskOp::Write { file: File::Origin, offset: 9, bytes: "x".into() };
    let rows = [
        (vec![damage], "origin is corrupt: its checksum does not match"),
        (
            other.iter().filter(is_record).cloned().collect(),
            "origin belongs to a different cluster or member than the WAL",
        ),
    ];
    for (more, reason) in rows {
        let mut cluster = Cluster::new(1);
        let node = cluster.nodes.get_mut(&ME).expect("it is the only one");
        node.write(steps.clone());
        node.write(more);
        match cluster.recover(ME, flags(7, ME, &[1, 2])) {
            Ok(_) => panic!("it starts although {reason}"),
            Err(error) => assert!(error.to_string().starts_with(reason), "{error}"),
        }
    }
}

/// A graceful shutdown must store the commit index. Otherwise a restart without a quorum would block all
/// serializable reads.
#[test]
fn a_member_that_was_stopped_serves_local_reads_without_a_quorum() {
    let mut cluster = Cluster::started(2);
    cluster.call(ME, put("k", b"v"));
    cluster.kill(MemberId(2));
    [Input::Stop, Input::Tick, Input::Flush].into_iter().for_each(|input| cluster.input(ME, input));
    cluster.start(ME);
    assert!(value_of(&cluster.call(ME, range("k", true))).is_some());
}

/// A new leader's uncommitted empty entry at the end of the log must not block serializable reads.
#[test]
fn an_empty_entry_that_is_not_known_to_be_committed_holds_no_read_back() {
    let mut cluster = Cluster::started(2);
    let first = cluster.leader().expect("somebody leads");
    let second = MemberId(3 - first.0);
    // Having applied a command of its own proves that the member has caught up once.
    cluster.call(second, put("k", b"v"));
    pass(&mut cluster, Duration::from_secs(1));
    [Input::Stop, Input::Flush].into_iter().for_each(|input| cluster.input(first, input));
    cluster.wait(|cluster| cluster.leader() == Some(second));
    cluster.kill(first);
    cluster.kill(second);
    cluster.start(second);
    let replica = cluster.nodes[&second].replica.as_ref().expect("it runs");
    assert_eq!(replica.status().applied_index.next(), replica.raft().last().index);
    assert!(value_of(&cluster.call(second, range("k", true))).is_some());
}

/// The restored data is in a checkpoint file. If the member started without that file, it would be an empty
/// cluster with the restored ID and no authentication.
#[test]
fn a_restored_member_does_not_start_without_its_checkpoint() {
    let (began, file) = (flags(7, ME, &[1]), File::Checkpoint(1));
    for (content, is_forced) in [(None, false), (None, true), (Some(vec![1; 99]), false)] {
        let mut cluster = Cluster::new(1);
        cluster.alone = is_forced;
        let node = cluster.nodes.get_mut(&ME).expect("the only member");
        node.write(began.operations());
        node.files.extend(content.map(|bytes| (file, bytes)));
        let before = node.files.clone();
        let error = cluster.recover(ME, began.clone()).map(drop).expect_err("it has no data");
        assert!(
            error.to_string().starts_with(&format!("{file} with the restored data")),
            "{error}"
        );
        assert_eq!(cluster.nodes[&ME].files, before);
    }
}
