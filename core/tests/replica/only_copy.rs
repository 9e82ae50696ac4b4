//! A quorum returns from older copies of its directories, and one member has writes that it lacks.

use quorra_core::disk::File;
use quorra_core::identity::MemberId;
use quorra_core::replica::{Request, StopReason};
use quorra_core::store::State;
use quorra_core::time::Duration;

use crate::cluster::Cluster;
use crate::members::pass;
use crate::{put, range, set, value_of};

const OLDER: [MemberId; 2] = [MemberId(1), MemberId(2)];
const KEEPER: MemberId = MemberId(3);

fn state(cluster: &Cluster) -> &State {
    cluster.nodes[&KEEPER].replica.as_ref().expect("it runs").state()
}

/// The keeper is down, and the others run without `lost`. Also returns the hash of its state.
/// It crashes right after `last`, before it has stored that this is committed.
fn lose(lost: Request, last: Option<Request>) -> (Cluster, Option<u64>) {
    let mut cluster = Cluster::started(3);
    pass(&mut cluster, Duration::from_secs(2));
    let copies = OLDER.map(|id| (id, cluster.nodes[&id].files.clone()));
    assert!(cluster.call(KEEPER, lost).outcome.is_ok());
    pass(&mut cluster, Duration::from_secs(2));
    assert!(last.is_none_or(|last| cluster.call(KEEPER, last).outcome.is_ok()));
    let hash = state(&cluster).hash();
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    for (id, files) in copies {
        cluster.nodes.get_mut(&id).expect("it is there").files = files;
        cluster.start(id);
    }
    cluster.wait(|it| it.leader().is_some());
    cluster.call(OLDER[0], set("/other", "v", None));
    (cluster, hash)
}

/// Afterwards the leader can only send a snapshot.
fn outgrow_log(cluster: &mut Cluster) {
    cluster.is_checked = false;
    for _ in 0..60 {
        assert!(cluster.call(OLDER[0], put("other", &[7; 10_000])).outcome.is_ok());
    }
}

fn assert_exits(cluster: &mut Cluster) {
    cluster.start(KEEPER);
    cluster.wait(|it| matches!(it.nodes[&KEEPER].stopped, Some(StopReason::Overruled(_))));
    cluster.kill(KEEPER);
}

/// Whether the newer note in `mark` has a record number that no WAL reaches.
fn refuses_rollback(cluster: &Cluster) -> bool {
    let field = |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().expect("it has 8 bytes"));
    let slots = cluster.nodes[&KEEPER].files[&File::Mark].chunks(512);
    let newer = slots.max_by_key(|slot| field(&slot[8..16])).expect("it has two");
    field(&newer[16..24]) >= 1 << 62
}

/// Lets the keeper catch up, and returns the hashes of the states that it has set aside.
fn catch_up(cluster: &mut Cluster) -> Vec<Option<u64>> {
    cluster.start(KEEPER);
    let before = state(cluster).revision();
    cluster.wait(|it| state(it).revision() > before);
    assert_eq!(value_of(&cluster.call(KEEPER, range("other", false))), Some(vec![7; 10_000]));
    let node = &cluster.nodes[&KEEPER];
    let copies = node.files.keys().filter(|file| matches!(file, File::Outvoted(_)));
    copies.map(|copy| node.salvage(|file| file == *copy).state.hash()).collect()
}

#[test]
fn a_conflict_is_remembered_until_a_snapshot_comes() {
    let (mut cluster, hash) = lose(set("/kept", "v", None), None);
    assert_exits(&mut cluster);
    assert_exits(&mut cluster);
    assert!(refuses_rollback(&cluster));
    outgrow_log(&mut cluster);
    assert_eq!(catch_up(&mut cluster), [hash]);

    pass(&mut cluster, Duration::from_secs(2));
    cluster.kill(KEEPER);
    assert!(!refuses_rollback(&cluster));
    outgrow_log(&mut cluster);
    outgrow_log(&mut cluster);
    assert_eq!(catch_up(&mut cluster), [hash], "an ordinary snapshot sets nothing aside");
}

#[test]
fn a_snapshot_that_comes_first_is_compared_with_the_state() {
    let publish = Request::Publish { name: "m3".into(), client_urls: Vec::new() };
    for lost in [
        put("kept", b"1"),
        publish,
        set("/kept", "v", None),
        Request::LeaseGrant { lease: None, ttl: 600 },
    ] {
        let (mut cluster, hash) = lose(lost, None);
        outgrow_log(&mut cluster);
        assert_eq!(catch_up(&mut cluster), [hash]);
    }
}

#[test]
fn a_wal_with_writes_that_the_state_lacks_is_not_replaced() {
    let (mut cluster, hash) = lose(put("kept", b"1"), Some(put("last", b"2")));
    outgrow_log(&mut cluster);
    assert_exits(&mut cluster);
    let mut salvaged = cluster.nodes[&KEEPER].salvage(|file| matches!(file, File::Segment(_)));
    assert_eq!(salvaged.apply_unconfirmed().ok(), Some(1));
    assert_eq!(salvaged.state.hash(), hash);
}
