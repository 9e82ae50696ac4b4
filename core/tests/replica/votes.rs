//! A member's term and vote survive a lost block of the newest WAL records, which looks like a torn write.

use std::collections::BTreeMap;

use quorra_core::disk::File;
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::raft::{self, HardState, LogBatch};
use quorra_core::replica::{Bootstrap, Input, Message};
use quorra_core::time::Duration;
use quorra_core::wal::{Identity, Wal};

use crate::cluster::Cluster;
use crate::members::pass;
use crate::{put, put_revision};

const BLOCK_BYTES: usize = 4_096;
const WAL: File = File::Segment(1);

fn wal(cluster: &mut Cluster, id: MemberId) -> &mut Vec<u8> {
    cluster.nodes.get_mut(&id).and_then(|node| node.files.get_mut(&WAL)).expect("it has a WAL")
}

fn raft(cluster: &Cluster, id: MemberId) -> &raft::Raft {
    cluster.nodes[&id].replica.as_ref().expect("it runs").raft()
}

fn followers(cluster: &Cluster) -> (MemberId, MemberId) {
    let leader = cluster.leader();
    let others = Vec::from_iter(cluster.nodes.keys().copied().filter(|id| Some(*id) != leader));
    (others[0], others[1])
}

/// Makes the first follower vote in the next term, and kills it before the `mark` file covers that.
/// Returns that member and its vote.
fn vote_and_crash(cluster: &mut Cluster) -> (MemberId, HardState) {
    let (voter, candidate) = followers(cluster);
    let (term, last) = (raft(cluster, voter).term().next(), raft(cluster, voter).last());
    let request = raft::Message::RequestVote {
        term,
        pre: false,
        transfer: true,
        last_index: last.index,
        last_term: last.term,
    };
    let mark = cluster.nodes[&voter].files[&File::Mark].clone();
    cluster.input(voter, Input::Peer(candidate, Message::Raft(request)));
    cluster.input(voter, Input::Flush);
    cluster.kill(voter);
    cluster.nodes.get_mut(&voter).expect("it is a member").files.insert(File::Mark, mark);
    (voter, HardState { term, vote: Some(candidate) })
}

#[test]
fn a_vote_survives_the_loss_of_any_block_of_its_write() {
    // An earlier value of this length moves the write within its first block.
    let lengths = (0..BLOCK_BYTES).step_by(104);
    for (length, lost) in lengths.flat_map(|length| [(length, 0), (length, 1)]) {
        let mut cluster = Cluster::started(3);
        put_revision(&cluster.call(MemberId(1), put("key", &vec![b'v'; length])));
        pass(&mut cluster, Duration::from_secs(2));
        let used = |content: &[u8]| content.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let before =
            BTreeMap::from_iter(cluster.nodes.iter().map(|(id, it)| (*id, used(&it.files[&WAL]))));
        let (voter, voted) = vote_and_crash(&mut cluster);
        let content = wal(&mut cluster, voter);
        let skipped = content[before[&voter]..].windows(4).position(|it| it == b"QREC");
        let start = before[&voter] + skipped.expect("it has voted");
        let block = (start / BLOCK_BYTES + lost) * BLOCK_BYTES;
        content[block.max(start)..block + BLOCK_BYTES].fill(0);
        for _ in 0..2 {
            cluster.start(voter);
            assert_eq!(raft(&cluster, voter).hard_state(), voted, "{length}, block {lost}");
            cluster.kill(voter);
        }
    }
}

/// A start removes a segment that has no valid record, before it writes the vote again.
#[test]
fn a_vote_in_the_lost_first_record_of_a_segment_survives_an_interrupted_start() {
    let mut cluster = Cluster::started(3);
    pass(&mut cluster, Duration::from_secs(2));
    let (voter, _) = followers(&cluster);
    cluster.kill(voter);
    cluster.holds = Box::new(move |_, to, _| to == voter);
    cluster.start(voter);
    pass(&mut cluster, Duration::from_millis(50));
    let (_, voted) = vote_and_crash(&mut cluster);
    let files = &mut cluster.nodes.get_mut(&voter).expect("it is a member").files;
    files.get_mut(&File::Segment(2)).expect("a start opens a segment")[64..512].fill(0);

    let bootstrap = Bootstrap { cluster: ClusterId(0), member: voter, members: Vec::new() };
    cluster.recover(voter, bootstrap).expect("it looks like a torn write");
    let files = &mut cluster.nodes.get_mut(&voter).expect("it is a member").files;
    // The old segment is replaced by an empty one, and then the process dies.
    files.get_mut(&File::Segment(2)).expect("it is still there")[64..].fill(0);
    cluster.start(voter);
    assert_eq!(raft(&cluster, voter).hard_state(), voted);
}

#[test]
fn a_new_member_without_a_mark_file_keeps_a_rescued_vote_through_an_interrupted_start() {
    for is_removed in [false, true] {
        let mut cluster = Cluster::new(3);
        let id = MemberId(1);
        cluster.pre_vote = false;
        cluster.start(id);
        pass(&mut cluster, Duration::from_millis(1));
        cluster.kill(id);
        let node = cluster.nodes.get_mut(&id).expect("it is a member");
        node.files.remove(&File::Mark);
        // The vote is in the WAL's first write, whose first sector is lost.
        let voted = HardState { term: raft::Term(7), vote: Some(MemberId(2)) };
        let identity = Identity::of_segment(&node.files[&WAL]).expect("it is intact");
        let mut writer = Wal::create(identity, 1 << 20);
        node.files.remove(&WAL);
        node.write(writer.prepare(0));
        writer.prepared();
        for _ in 0..10 {
            node.write(writer.append(&LogBatch { hard_state: Some(voted), ..LogBatch::default() }));
        }
        wal(&mut cluster, id)[64..512].fill(0);

        let bootstrap = Bootstrap { cluster: ClusterId(0), member: id, members: Vec::new() };
        cluster.recover(id, bootstrap).expect("it looks like a torn write");
        // The process dies while it replaces the segment by an empty one.
        wal(&mut cluster, id)[64..].fill(0);
        if is_removed {
            cluster.nodes.get_mut(&id).expect("it is a member").files.remove(&WAL);
        }
        cluster.start(id);
        assert_eq!(raft(&cluster, id).hard_state(), voted);
        (2..=3).for_each(|other| cluster.start(MemberId(other)));
        cluster.wait(|cluster| cluster.leader().is_some());
        put_revision(&cluster.call(id, put("key", b"value")));
    }
}

/// Its peers would take a checkpoint as proof that the cluster has started, and would not bootstrap.
#[test]
fn an_initial_member_that_campaigns_alone_takes_no_checkpoint() {
    let mut cluster = Cluster::new(3);
    (cluster.pre_vote, cluster.checkpoint_log_bytes) = (false, 4_096);
    let id = MemberId(1);
    cluster.start(id);
    cluster.wait(|cluster| raft(cluster, id).term().0 > 10);
    assert!(!cluster.nodes[&id].files.keys().any(|file| matches!(file, File::Checkpoint(_))));
}

#[test]
fn a_sole_voter_whose_newest_write_was_torn_leads_without_an_election_timeout() {
    let mut cluster = Cluster::started(1);
    let id = MemberId(1);
    pass(&mut cluster, Duration::from_secs(2));
    cluster.kill(id);
    let content = wal(&mut cluster, id);
    let end = content.iter().rposition(|byte| *byte != 0).expect("it has records");
    content[end + 200] = 1;
    cluster.start(id);
    pass(&mut cluster, Duration::from_millis(100));
    assert_eq!(cluster.leader(), Some(id));
}
