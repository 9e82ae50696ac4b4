//! Leases and compaction.

use quorra_core::replica::AutoCompaction;
use quorra_net::proto::{
    CompactionRequest, Compare, CompareTarget, LeaseGrantRequest, PutRequest, RangeRequest,
    RequestOp, RequestOpKind, ResponseOpKind, TxnRequest, TxnResponse,
};
use quorra_sim::scenario::Scenario;

use crate::seconds;

fn compacted(s: &Scenario) -> i64 {
    s.replica(0).expect("m0 runs").state().v3().compact_revision()
}

#[test]
pub(crate) fn a_lease_outlives_its_leader() {
    let mut s = Scenario::start(3);
    let (leader, other) = (s.leader(), s.follower());
    let grant = LeaseGrantRequest { id: 7, ttl: 20 };
    s.call::<()>(leader, "etcdserverpb.Lease/LeaseGrant", &grant).expect("it is granted");
    let put =
        PutRequest { key: "lock".into(), value: "held".into(), lease: 7, ..Default::default() };
    s.call::<()>(leader, "etcdserverpb.KV/Put", &put).expect("it is written");
    s.kill(leader);
    s.wait(seconds(15));
    s.expect(other, "lock", "held");
    s.wait(seconds(15));
    assert!(matches!(s.get(other, "lock"), Ok(None)));
}

#[test]
pub(crate) fn a_restore_keeps_the_compaction() {
    let mut s = Scenario::start(1);
    s.put(0, "key", "old");
    let revision = s.put(0, "key", "new");
    let compact = CompactionRequest { revision, physical: true };
    s.call::<()>(0, "etcdserverpb.KV/Compact", &compact).expect("it is compacted");
    let snapshot = s.save_snapshot(0);
    s.restore(0, &snapshot);
    s.restart(0);
    s.expect(0, "key", "new");
    assert_eq!(compacted(&s), revision);
}

#[test]
pub(crate) fn periodic_compaction_keeps_its_retention() {
    let mut s = Scenario::new(1);
    s.knobs().auto_compaction = AutoCompaction::Periodic(seconds(10));
    s.start_all();
    for _ in 0..40 {
        let revision = s.put(0, "key", "value");
        s.wait(seconds(1));
        assert!(compacted(&s) <= (revision - 8).max(1));
    }
    assert!(compacted(&s) > 1);
}

#[test]
fn a_compaction_does_not_overtake_a_transaction_with_a_long_comparison() {
    let mut s = Scenario::new(1);
    s.knobs().slice_keys = 1;
    s.start_all();
    let revision = s.put(0, "a", "old");
    s.put(0, "a", "new");
    (0..500).for_each(|number| _ = s.put(0, &format!("k{number}"), ""));
    let target_union = Some(CompareTarget::Version(1));
    let compare =
        Compare { key: "k".into(), range_end: "l".into(), target_union, ..Default::default() };
    let read =
        RequestOpKind::Range(RangeRequest { key: "a".into(), revision, ..Default::default() });
    let success = vec![RequestOp { request: Some(read) }];
    let txn = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
    let sent = s.send(0, "etcdserverpb.KV/Txn", &txn);
    s.wait(seconds(1) / 200);
    // This put makes the comparison false before the compaction. So a transaction whose comparison succeeds
    // is ordered before both, and its read must not fail as compacted.
    s.put(0, "k0", "");
    let compact = CompactionRequest { revision: revision + 1, physical: true };
    s.call::<()>(0, "etcdserverpb.KV/Compact", &compact).expect("it is compacted");
    let response: TxnResponse = s.receive(sent).expect("it began before the compaction");
    let Some(ResponseOpKind::Range(read)) = &response.responses[0].response else {
        panic!("{response:?}")
    };
    assert_eq!(read.kvs[0].value, "old");
}
