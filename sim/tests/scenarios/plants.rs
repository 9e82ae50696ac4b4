//! Checks that the regression scenarios detect their bugs: each must fail when its bug is deliberately
//! switched on ("planted").

use std::process::Command;

use quorra_core::plant::{self, Bug};

use crate::{histories, membership, raft, store, upgrades};

const CAUGHT: &[(Bug, fn())] = &[
    (Bug::ReadWithoutQuorum, raft::a_deposed_leader_serves_no_stale_read),
    (Bug::EarlyApply, raft::a_follower_applies_only_what_it_has_synced),
    (Bug::ResignWithoutBetter, raft::the_leader_stays_while_all_disks_are_slow),
    (Bug::ShortLeases, store::a_lease_outlives_its_leader),
    (Bug::UncompactedRestore, store::a_restore_keeps_the_compaction),
    (Bug::IgnoredRetention, store::periodic_compaction_keeps_its_retention),
    (Bug::UngatedLevel, upgrades::the_level_waits_for_the_oldest_member),
    (Bug::UnaskedFinalize, upgrades::an_upgrade_is_finalized_only_on_request),
    (Bug::RetireSkipsUnstarted, membership::a_member_that_never_started_is_retired),
    (Bug::RejoinRemovesNamesake, membership::a_namesake_does_not_replace_a_stopped_member),
    (Bug::JoinerServesEmpty, membership::a_new_member_serves_nothing_before_it_has_caught_up),
    (Bug::SilenceMeansNew, histories::a_wiped_quorum_waits_for_the_member_with_the_data),
];

/// A planted bug affects the whole process, so this test runs itself alone in a child process.
#[test]
#[ignore = "it runs the scenarios a second time"]
fn each_scenario_fails_with_its_bug() {
    const ALONE: [&str; 3] = ["--ignored", "--exact", "plants::each_scenario_fails_with_its_bug"];
    if !std::env::args().skip(1).eq(ALONE) {
        let binary = std::env::current_exe().expect("the test has a binary");
        let output = Command::new(binary).args(ALONE).output().expect("the binary starts");
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && report.contains(" 1 passed"), "{report}");
        return;
    }
    let passes = |(bug, scenario): &&(Bug, fn())| {
        plant::choose(Some(*bug));
        std::thread::spawn(*scenario).join().is_ok()
    };
    assert_eq!(Vec::from_iter(CAUGHT.iter().filter(passes).map(|it| it.0)), []);
}
