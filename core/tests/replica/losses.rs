//! Members that lose their data directory after acknowledging writes, and how the others treat them.

use quorra_core::identity::{Incarnation, MemberId};
use quorra_core::replica::{Input, Message, Request, Response, StopReason};
use quorra_core::time::Duration;

use crate::cluster::Cluster;
use crate::members::pass;
use crate::{put, put_revision, range, value_of};

fn publish(cluster: &mut Cluster, id: MemberId) {
    let client_urls = vec![format!("http://{id}:2379")];
    let reply = cluster.call(id, Request::Publish { name: id.to_string(), client_urls });
    assert!(matches!(reply.outcome, Ok(Response::Done)), "{reply:?}");
}

/// Two of three members acknowledge a write while the third is down. One of the two then loses its directory
/// and starts with the third, so no running member has the write.
///
/// Returns the member that still has the write, the wiped member, and the lagging member, in that order.
fn lose_behind_a_write(cluster: &mut Cluster) -> [MemberId; 3] {
    let intact = cluster.leader().expect("it was started");
    let others: Vec<MemberId> = cluster.nodes.keys().copied().filter(|id| *id != intact).collect();
    let (loser, behind) = (others[0], others[1]);
    pass(cluster, Duration::from_secs(1));
    cluster.kill(behind);
    put_revision(&cluster.call(intact, put("kept", b"1")));
    pass(cluster, Duration::from_secs(1));
    cluster.kill(intact);
    cluster.kill(loser);
    cluster.nodes.get_mut(&loser).expect("it is there").files.clear();
    cluster.start(loser);
    cluster.start(behind);
    [intact, loser, behind]
}

/// If the wiped member and the lagging member elected a leader, the acknowledged write would be lost.
///
/// The lagging member's log shows that the wiped one is not new. Told so, the wiped member neither votes nor
/// campaigns until it has caught up.
#[test]
fn who_lost_its_directory_does_not_help_to_outvote_what_it_acknowledged() {
    let mut cluster = Cluster::started(3);
    (1..=3).for_each(|id| publish(&mut cluster, MemberId(id)));
    let [intact, loser, behind] = lose_behind_a_write(&mut cluster);
    for _ in 0..2 {
        pass(&mut cluster, Duration::from_secs(10));
        assert_eq!(cluster.leader(), None, "one of them cannot tell what was committed");
        // The member remembers its data loss across a restart.
        cluster.kill(loser);
        cluster.start(loser);
    }
    cluster.start(intact);
    cluster.wait(|cluster| cluster.leader().is_some());
    assert_eq!(value_of(&cluster.call(loser, range("kept", false))), Some(b"1".to_vec()));
    publish(&mut cluster, loser);
    cluster.kill(intact);
    cluster.wait(|cluster| cluster.leader().is_some_and(|leader| leader != intact));
    for id in [loser, behind] {
        assert_eq!(value_of(&cluster.call(id, range("kept", false))), Some(b"1".to_vec()));
    }
}

/// A member whose directory is reverted to an older copy, as by a VM snapshot, must not vote for a candidate
/// that lacks what it had acknowledged.
///
/// The leader of that time may be gone, so all members tell each other how much their disks hold.
#[test]
fn who_is_put_back_in_time_does_not_help_to_outvote_what_it_acknowledged() {
    let mut cluster = Cluster::started(3);
    let intact = cluster.leader().expect("it was started");
    let others: Vec<MemberId> = cluster.nodes.keys().copied().filter(|id| *id != intact).collect();
    let (loser, behind) = (others[0], others[1]);
    pass(&mut cluster, Duration::from_secs(1));
    cluster.kill(behind);
    let copy = cluster.nodes[&loser].files.clone();
    put_revision(&cluster.call(intact, put("kept", b"1")));
    pass(&mut cluster, Duration::from_secs(1));
    cluster.kill(intact);
    cluster.start(behind);
    pass(&mut cluster, Duration::from_millis(100));
    cluster.kill(loser);
    cluster.nodes.get_mut(&loser).expect("it is there").files = copy;
    cluster.start(loser);
    pass(&mut cluster, Duration::from_secs(10));
    assert_eq!(cluster.leader(), None, "one of them cannot tell what was committed");
    cluster.start(intact);
    cluster.wait(|cluster| cluster.leader().is_some());
    for id in [loser, behind] {
        assert_eq!(value_of(&cluster.call(id, range("kept", false))), Some(b"1".to_vec()));
    }
}

/// A member proposes a `Publish` entry at each start. With a slow disk, it can hear of that entry from a peer
/// before it has stored it.
///
/// An entry from the current start (incarnation) proves no data loss, so the member must keep voting, or the
/// election could stall.
#[test]
fn who_hears_of_its_own_publication_before_it_has_the_entry_votes_on() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    let others: Vec<MemberId> = cluster.nodes.keys().copied().filter(|id| *id != leader).collect();
    let published = Message::Published(Incarnation(1));
    cluster.input(others[0], Input::Peer(others[1], published));
    cluster.kill(leader);
    cluster.wait(|cluster| cluster.leader().is_some());
}

/// If neither the wiped nor the lagging member can detect the loss, they continue without the acknowledged
/// write. That is two faults, more than a cluster of three tolerates.
///
/// The intact member must then report that and exit, rather than serve different data forever.
#[test]
fn who_is_outvoted_by_losses_ends_instead_of_disagreeing() {
    let mut cluster = Cluster::started(3);
    let [intact, loser, behind] = lose_behind_a_write(&mut cluster);
    cluster.wait(|cluster| cluster.leader().is_some());
    put_revision(&cluster.call(behind, put("later", b"2")));
    cluster.start(intact);
    cluster.wait(|cluster| cluster.nodes[&intact].stopped.is_some());
    let reason = cluster.nodes[&intact].stopped;
    assert!(matches!(reason, Some(StopReason::Overruled(_))), "{reason:?}");
    for id in [loser, behind] {
        assert_eq!(value_of(&cluster.call(id, range("later", false))), Some(b"2".to_vec()));
        assert_eq!(value_of(&cluster.call(id, range("kept", false))), None);
    }
}
