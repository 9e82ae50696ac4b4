//! A takeover of etcd's data directory while etcd or another takeover still runs.

use std::path::Path;
use std::process::Command;

use quorra::transport::client::{self, Request};

use crate::api::Api;
use crate::cluster::{Cluster, Member, PATIENCE, free_urls, wait_for};
use crate::data_directory::{ETCD, has_etcd, put};
use crate::etcdctl::etcdctl;

fn force(member: &mut Member) {
    member.start_with(&["--force-new-cluster".to_owned()]);
}

fn value(member: &Member) -> Option<String> {
    member.wait_until_healthy();
    Api::V3.local_pairs(member, "k/").expect("it serves").into_values().next()
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().is_ok_and(|it| it.success()));
}

/// Kills a member, and gives it a copy of this data directory.
fn replace_data(member: &mut Member, from: &Path) {
    member.kill();
    std::fs::remove_dir_all(&member.data_dir).expect("it is there");
    copy(from, &member.data_dir);
}

/// Three running members of etcd. Each has written the key and knows the complete member list.
fn etcd_cluster(test: &str) -> Cluster {
    // The strict check would refuse a change of members in the first seconds.
    let mut cluster = Cluster::new(test, 3).with(&["--strict-reconfig-check=false"]);
    cluster.members.iter_mut().for_each(|member| member.start_as(ETCD));
    // The second round follows every member's publication.
    for _ in 0..2 {
        cluster.members.iter().for_each(|member| put(member, "by etcd"));
    }
    cluster
}

fn killed_etcd_cluster(test: &str) -> Cluster {
    let mut cluster = etcd_cluster(test);
    cluster.members.iter_mut().for_each(Member::kill);
    cluster
}

/// Stops all members, and restores one snapshot on each with the etcdctl that belongs to [`ETCD`]. They keep their
/// initial flags, and therefore their IDs.
fn restore_all(cluster: &mut Cluster) {
    let snapshot = cluster.path().join("snapshot.db");
    let run = |verb: &str, flags: &[String]| {
        let mut etcdctl = Command::new(Path::new(ETCD).with_file_name("etcdctl"));
        etcdctl.env("ETCDCTL_API", "3").args(["snapshot", verb]).arg(&snapshot).args(flags);
        let output = etcdctl.output().expect("it starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    run("save", &[format!("--endpoints={}", cluster.members[0].client)]);
    let peers = Vec::from_iter(cluster.members.iter().map(|it| format!("{}={}", it.name, it.peer)));
    for member in &mut cluster.members {
        member.kill();
        std::fs::remove_dir_all(&member.data_dir).expect("it is there");
        let flags = [
            format!("--name={}", member.name),
            format!("--data-dir={}", member.data_dir.display()),
            format!("--initial-cluster={}", peers.join(",")),
            format!("--initial-advertise-peer-urls={}", member.peer),
            "--initial-cluster-token=etcd-cluster-1".to_owned(),
        ];
        run("restore", &flags);
    }
}

fn member_command(via: &Member, arguments: &[&str]) -> String {
    etcdctl("3", &via.client.address, &[&["member"], arguments].concat(), "")
}

fn id_of(member: &Member, via: &Member) -> String {
    let list = member_command(via, &["list"]);
    let line = list.lines().find(|it| it.contains(&member.name)).expect("it is listed");
    line.split(',').next().expect("the ID comes first").to_owned()
}

/// Adds an etcd member through the first of `members`, and gives it its flags. `flag` is one of `member add`.
fn add(added: &mut Member, members: &[&Member], flag: &str) {
    member_command(members[0], &["add", &added.name, &format!("--peer-urls={}", added.peer), flag]);
    let peers =
        members.iter().copied().chain([&*added]).map(|it| format!("{}={}", it.name, it.peer));
    let peers = format!("--initial-cluster={}", Vec::from_iter(peers).join(","));
    added.add_flags(&[peers, "--initial-cluster-state=existing".to_owned()]);
}

/// Adds a voter, and writes through it.
fn join(added: &mut Member, members: &[&Member]) {
    add(added, members, "--learner=false");
    added.start_as(ETCD);
    put(added, "with the new member");
}

/// Waits until an etcd lists this many members on its peer port, which it serves without a leader too.
fn wait_for_list(etcd: &Member, count: usize) {
    wait_for("etcd's member list", || {
        let request = Request { method: "GET", path: "/members", content_type: "", body: b"" };
        let list = client::exchange_by(None, &etcd.peer, &request, PATIENCE).ok()?.body;
        (serde_json::from_slice::<Vec<serde_json::Value>>(&list).ok()?.len() == count).then_some(())
    });
}

fn wait_for_loss_of_leader(etcd: &Member) {
    wait_for("etcd to lose its leader", || {
        let metrics = etcd.get("/metrics").ok()?.body;
        String::from_utf8_lossy(&metrics).contains("etcd_server_has_leader 0").then_some(())
    });
}

/// Makes the next starts of an etcd wait longer for an election than a test takes.
fn delay_elections(etcd: &mut Member) {
    etcd.add_flags(
        &["--election-timeout=50000", "--initial-election-tick-advance=false"].map(String::from),
    );
}

/// A running etcd cluster of one voter and one learner, which has caught up.
fn voter_and_learner(test: &str) -> (Cluster, Member) {
    let mut cluster = Cluster::new(test, 1).with(&["--strict-reconfig-check=false"]);
    let urls = free_urls(2);
    let mut learner = Member::new(cluster.path(), "learner", &urls[0], &urls[1]);
    let voter = &mut cluster.members[0];
    voter.start_as(ETCD);
    put(voter, "by etcd");
    add(&mut learner, &[voter], "--learner");
    learner.start_as(ETCD);
    // A member serves clients once it has applied its own publication.
    wait_for("the learner to catch up", || learner.json("/version"));
    (cluster, learner)
}

fn assert_refused(member: &mut Member, reason: &str) {
    assert_eq!(member.wait_for_end().code(), Some(1));
    assert!(member.log().contains(reason), "{reason:?} is not in the log");
    assert!(member.data_dir.join("member/snap/db").exists());
}

#[test]
fn a_copy_that_shares_the_wal_of_a_running_etcd_is_refused() {
    if !has_etcd() {
        return;
    }
    let mut cluster = Cluster::new("takeover-shared-wal", 1);
    let (wal, urls) = (cluster.path().join("journal"), free_urls(2));
    let flag = format!("--wal-dir={}", wal.display());
    let mut second = Member::new(cluster.path(), "copy", &urls[0], &urls[1]).with(&[&flag]);
    let etcd = &mut cluster.members[0];
    etcd.add_flags(&[flag]);
    etcd.start_as(ETCD);
    put(etcd, "by etcd");
    copy(&etcd.data_dir, &second.data_dir);
    second.start();
    assert_refused(&mut second, ".wal: a running etcd is using it");

    let own_wal = wal.with_extension("copy");
    copy(&wal, &own_wal);
    second.start_with(&[format!("--wal-dir={}", own_wal.display())]);
    assert_eq!(value(&second).as_deref(), Some("by etcd"));
    etcd.kill();
    etcd.start_as(ETCD);
    put(etcd, "after a restart");
}

#[test]
fn a_forced_takeover_is_refused_beside_a_quorum_of_etcd_except_on_a_copy() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-quorum");
    let urls = free_urls(2);
    let mut rehearsal = Member::new(cluster.path(), "rehearsal", &urls[0], &urls[1]);
    let [first, second, third] = &mut cluster.members[..] else { unreachable!() };
    first.kill();
    put(second, "later");
    force(first);
    assert_refused(first, "most of the other voters still run");

    copy(&first.data_dir, &rehearsal.data_dir);
    force(&mut rehearsal);
    assert_eq!(value(&rehearsal).as_deref(), Some("by etcd"));
    rehearsal.wait_for_line(&["the original one, which still runs at", &second.peer.to_string()]);
    first.start_as(ETCD);
    put(first, "in etcd again");

    // One survivor of three has no quorum. The kill keeps etcd from storing its last commit index.
    first.kill();
    third.kill();
    force(first);
    assert_eq!(value(first).as_deref(), Some("in etcd again"));
}

#[test]
fn only_the_first_of_several_forced_takeovers_serves() {
    if !has_etcd() {
        return;
    }
    let mut cluster = killed_etcd_cluster("takeover-in-turn");
    let (first, others) = cluster.members.split_first_mut().expect("there are three");
    force(first);
    put(first, "by Quorra");
    for member in &mut *others {
        force(member);
        assert_refused(member, &format!("was also used at {}", first.peer));
    }
    assert_eq!(value(first).as_deref(), Some("by Quorra"));

    // A service manager repeats the start, also while the first member is down.
    first.kill();
    let second = &mut others[0];
    force(second);
    assert_refused(second, "an earlier start found that another member was forced too");
    std::fs::remove_file(second.data_dir.join("member/takeover-contested")).expect("it is there");
    force(second);
    assert_eq!(value(second).as_deref(), Some("by etcd"));
}

#[test]
fn a_forced_takeover_is_refused_beside_a_forced_etcd() {
    if !has_etcd() {
        return;
    }
    let mut cluster = killed_etcd_cluster("takeover-forced-etcd");
    let [first, second, third] = &mut cluster.members[..] else { unreachable!() };
    first.add_flags(&["--force-new-cluster".to_owned()]);
    first.start_as(ETCD);
    put(first, "by the forced etcd");
    force(second);
    assert_refused(second, &format!("the etcd at {} continues this cluster without", first.peer));
    put(first, "later");

    // With a voter that the former members never knew, it no longer lists only itself.
    member_command(first, &["add", "absent", &format!("--peer-urls={}", free_urls(1)[0])]);
    force(third);
    assert_refused(third, &format!("the etcd at {} continues this cluster without", first.peer));

    first.kill();
    force(second);
    assert_refused(second, "an earlier start found");
}

#[test]
fn a_removed_member_is_not_forced_beside_a_member_that_knows_of_its_removal() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-removed");
    let [first, second, removed] = &mut cluster.members[..] else { unreachable!() };
    removed.kill();
    put(first, "without the third");
    member_command(first, &["remove", &id_of(removed, first)]);
    put(first, "after the removal");
    second.kill();
    force(removed);
    assert_refused(removed, &format!("the etcd at {} continues this cluster without", first.peer));
}

#[test]
fn a_forced_takeover_is_refused_beside_a_restored_quorum_of_etcd() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-restored-peers");
    restore_all(&mut cluster);
    let (first, others) = cluster.members.split_first_mut().expect("there are three");
    others.iter_mut().for_each(|member| member.start_as(ETCD));
    put(&others[0], "after the restore");
    force(first);
    assert_refused(first, "most of the other voters still run");
    put(&others[0], "later");

    others.iter_mut().for_each(Member::kill);
    force(first);
    assert_eq!(value(first).as_deref(), Some("by etcd"));
}

#[test]
fn a_forced_takeover_is_refused_beside_a_quorum_that_was_restored_with_the_initial_members() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-restored-initial");
    let urls = free_urls(2);
    let mut added = Member::new(cluster.path(), "added", &urls[0], &urls[1]);
    let [first, second, third] = &mut cluster.members[..] else { unreachable!() };
    join(&mut added, &[first, second, third]);
    third.kill();
    put(first, "without the third");
    member_command(first, &["remove", &id_of(third, first)]);
    put(&added, "after the replacement");
    added.kill();

    // The restored members have their initial IDs, and look as if they had missed the replacement.
    restore_all(&mut cluster);
    let [first, _, third] = &mut cluster.members[..] else { unreachable!() };
    first.start_as(ETCD);
    third.start_as(ETCD);
    put(first, "after the restore");
    force(&mut added);
    assert_refused(&mut added, "most of the other voters still run");
    put(first, "later");
}

#[test]
fn a_forced_takeover_is_refused_beside_a_quorum_that_includes_a_newer_member() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-newer-member");
    let urls = free_urls(2);
    let mut added = Member::new(cluster.path(), "added", &urls[0], &urls[1]);
    let [first, second, stale] = &mut cluster.members[..] else { unreachable!() };
    stale.kill();
    put(first, "without the third");
    join(&mut added, &[first, second, stale]);
    member_command(first, &["remove", &id_of(second, first)]);
    second.kill();
    put(first, "after the replacement");

    force(stale);
    assert_refused(stale, "most of the other voters still run");
    put(first, "later");
}

#[test]
fn running_voters_are_found_through_the_list_of_an_empty_learner() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-empty-learner");
    let urls = free_urls(4);
    let mut fourth = Member::new(cluster.path(), "fourth", &urls[0], &urls[1]);
    let mut fifth = Member::new(cluster.path(), "fifth", &urls[2], &urls[3]);
    let replaced = &cluster.members[1];
    let mut learner = Member::new(cluster.path(), "learner", &replaced.client, &replaced.peer);
    let [stale, second, third] = &mut cluster.members[..] else { unreachable!() };
    stale.kill();
    put(third, "without the first");
    join(&mut fourth, &[third, stale, second]);
    join(&mut fifth, &[third, stale, second, &fourth]);
    second.kill();
    put(third, "without the second");
    member_command(third, &["remove", &id_of(second, third)]);
    add(&mut learner, &[third, stale, &fourth, &fifth], "--learner");
    [&fourth, &fifth].into_iter().for_each(|member| put(member, "with a learner"));

    // Without a leader, the learner stays empty.
    third.kill();
    [&fourth, &fifth].into_iter().for_each(wait_for_loss_of_leader);
    learner.start_as(ETCD);
    wait_for_list(&learner, 5);
    force(stale);
    assert_refused(stale, "most of the other voters still run");
}

#[test]
fn a_member_whose_peer_url_was_updated_is_not_taken_for_a_copy() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-moved");
    let urls = free_urls(2);
    let mut moved = Member::new(cluster.path(), "moved", &urls[0], &urls[1]);
    let [first, _, third] = &mut cluster.members[..] else { unreachable!() };
    third.kill();
    put(first, "without the third");
    let flag = format!("--peer-urls={}", moved.peer);
    member_command(first, &["update", &id_of(third, first), &flag]);
    copy(&third.data_dir, &moved.data_dir);
    force(&mut moved);
    assert_refused(&mut moved, "most of the other voters still run");
    put(first, "later");
}

#[test]
fn a_copy_at_another_members_address_is_forced_neither_beside_a_quorum_nor_twice() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-other-address");
    let [first, second, host] = &mut cluster.members[..] else { unreachable!() };
    replace_data(host, &second.data_dir);
    force(host);
    assert_refused(host, "most of the other voters still run");
    put(first, "later");

    second.kill();
    force(host);
    assert_eq!(value(host).as_deref(), Some("by etcd"));
    first.kill();
    force(second);
    assert_refused(second, "--force-new-cluster was also used at");
}

#[test]
fn an_etcd_with_this_members_id_prevents_a_forced_takeover_unless_it_is_empty() {
    if !has_etcd() {
        return;
    }
    let mut cluster = Cluster::new("takeover-same-id", 1).with(&["--strict-reconfig-check=false"]);
    let urls = free_urls(3);
    let mut host = Member::new(cluster.path(), "host", &urls[0], &urls[1]);
    let [older, saved] = ["older", "saved"].map(|it| cluster.path().join(it));
    let first = &mut cluster.members[0];
    first.start_as(ETCD);
    put(first, "alone");
    first.kill();
    copy(&first.data_dir, &older);
    first.start_as(ETCD);
    put(first, "after the copy");
    join(&mut host, &[first]);
    put(first, "by etcd");
    first.kill();
    host.kill();
    std::fs::rename(&first.data_dir, &saved).expect("it is there");

    // With its old flags, the empty member has the same IDs and lists only itself.
    first.start_as(ETCD);
    first.wait_until_healthy();
    replace_data(&mut host, &saved);
    force(&mut host);
    assert_eq!(value(&host).as_deref(), Some("by etcd"));
    host.wait_for_line(&["was bootstrapped again"]);
    host.kill();

    replace_data(first, &older);
    first.add_flags(&["--force-new-cluster".to_owned()]);
    first.start_as(ETCD);
    put(first, "forced by etcd, with a lower revision");
    let mut is_refusal_stored = |reason| {
        replace_data(&mut host, &saved);
        force(&mut host);
        assert_refused(&mut host, reason);
        host.data_dir.join("member/takeover-contested").exists()
    };
    assert!(is_refusal_stored("continues this cluster without this member"));

    member_command(first, &["add", "absent", &format!("--peer-urls={}", urls[2])]);
    wait_for_loss_of_leader(first);
    assert!(is_refusal_stored("continues this cluster without this member"));

    // Forced again and not elected yet, it responds like a half-joined member that is stopping.
    first.kill();
    delay_elections(first);
    first.start_as(ETCD);
    wait_for_list(first, 1);
    assert!(!is_refusal_stored("has not shown whether it is one (it is starting or stopping)"));
}

#[test]
fn a_forced_copy_at_a_learners_address_prevents_a_forced_takeover_but_the_learner_does_not() {
    if !has_etcd() {
        return;
    }
    let (mut cluster, mut learner) = voter_and_learner("takeover-learner");
    let saved = cluster.path().join("saved");
    let voter = &mut cluster.members[0];
    voter.kill();
    copy(&voter.data_dir, &saved);
    force(voter);
    assert_eq!(value(voter).as_deref(), Some("by etcd"));
    assert!(!voter.log().contains("cannot be checked"));

    replace_data(voter, &saved);
    replace_data(&mut learner, &saved);
    learner.add_flags(&["--force-new-cluster".to_owned()]);
    learner.start_as(ETCD);
    put(&learner, "by the forced copy");
    force(voter);
    assert_refused(voter, &format!("the etcd at {} continues this cluster", learner.peer));
}

#[test]
fn a_learner_that_has_missed_this_members_addition_does_not_prevent_a_forced_takeover() {
    if !has_etcd() {
        return;
    }
    let (mut cluster, mut learner) = voter_and_learner("takeover-stale-learner");
    let urls = free_urls(4);
    let mut added = Member::new(cluster.path(), "added", &urls[0], &urls[1]);
    let mut last = Member::new(cluster.path(), "last", &urls[2], &urls[3]);
    let first = &mut cluster.members[0];
    learner.kill();
    join(&mut added, &[first, &learner]);
    join(&mut last, &[first, &learner, &added]);
    put(&added, "with three voters");
    last.kill();
    added.kill();

    // Like a forced etcd, it lists one voter, and not this member. That voter runs, but has no quorum.
    learner.start_as(ETCD);
    wait_for_list(&learner, 2);
    force(&mut added);
    assert_eq!(value(&added).as_deref(), Some("with three voters"));
    assert!(!added.log().contains(&format!("{}, which cannot be checked", learner.peer)));
}

#[test]
fn a_learner_that_is_still_joining_is_not_counted_as_a_voter() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-joining-learner");
    let urls = free_urls(2);
    let mut learner = Member::new(cluster.path(), "learner", &urls[0], &urls[1]);
    let [first, second, third] = &mut cluster.members[..] else { unreachable!() };
    add(&mut learner, &[first, second, third], "--learner");
    for member in [&*first, second] {
        put(member, "with a learner");
    }
    second.kill();
    third.kill();
    wait_for_loss_of_leader(first);
    learner.start_as(ETCD);
    wait_for_list(&learner, 4);
    first.kill();

    second.start_as(ETCD);
    wait_for_list(second, 4);
    force(first);
    assert_eq!(value(first).as_deref(), Some("with a learner"));
}

#[test]
fn a_voter_that_has_missed_this_members_addition_does_not_prevent_a_forced_takeover() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-stale-voter");
    let urls = free_urls(2);
    let mut added = Member::new(cluster.path(), "added", &urls[0], &urls[1]);
    let [first, second, stale] = &mut cluster.members[..] else { unreachable!() };
    stale.kill();
    put(first, "without the third");
    join(&mut added, &[first, second, stale]);
    [first, second, &mut added].into_iter().for_each(Member::kill);

    stale.start_as(ETCD);
    wait_for_list(stale, 3);
    force(&mut added);
    assert_eq!(value(&added).as_deref(), Some("with the new member"));
}

#[test]
fn empty_members_of_etcd_do_not_prevent_a_forced_takeover() {
    if !has_etcd() {
        return;
    }
    let mut cluster = killed_etcd_cluster("takeover-empty-etcd");
    let (first, others) = cluster.members.split_first_mut().expect("there are three");
    for member in &mut *others {
        std::fs::remove_dir_all(&member.data_dir).expect("it is there");
        member.start_as(ETCD);
    }
    others.iter().for_each(Member::wait_until_healthy);
    force(first);
    assert_eq!(value(first).as_deref(), Some("by etcd"));
}

#[test]
fn empty_members_with_the_old_flags_do_not_prevent_a_forced_takeover() {
    if !has_etcd() {
        return;
    }
    let mut cluster = killed_etcd_cluster("takeover-empty-peers");
    let (first, others) = cluster.members.split_first_mut().expect("there are three");
    for member in &mut *others {
        std::fs::remove_dir_all(&member.data_dir).expect("it is there");
        member.start();
    }
    others.iter().for_each(Member::wait_until_healthy);
    force(first);
    first.wait_for_line(&["took over etcd's data"]);
    first.wait_for_line(&[&others[0].peer.to_string(), "was bootstrapped again"]);
    others.iter_mut().for_each(Member::kill);
    assert_eq!(value(first).as_deref(), Some("by etcd"));
}

#[test]
fn at_most_one_of_simultaneous_forced_takeovers_serves() {
    if !has_etcd() {
        return;
    }
    let mut cluster = killed_etcd_cluster("takeover-at-once");
    cluster.members.iter_mut().for_each(force);
    let serves = |member: &&Member| {
        wait_for("the takeover or its refusal", || match member.log() {
            log if log.contains("took over etcd's data") => Some(true),
            log => log.contains("etcd's data was not taken over").then_some(false),
        })
    };
    assert!(cluster.members.iter().filter(serves).count() <= 1);
}

/// Forces the data of the stopped `member` at unlisted URLs, writes to it, and moves it back.
fn force_elsewhere(member: &mut Member) -> Member {
    let (urls, parent) = (free_urls(2), member.data_dir.parent().expect("it is in the cluster's"));
    let mut elsewhere = Member::new(parent, "elsewhere", &urls[0], &urls[1]);
    copy(&member.data_dir, &elsewhere.data_dir);
    force(&mut elsewhere);
    put(&elsewhere, "by the copy");
    elsewhere.kill();
    replace_data(member, &elsewhere.data_dir);
    elsewhere
}

fn assert_copy_is_refused(member: &mut Member, reason: &str) {
    assert_eq!(member.wait_for_end().code(), Some(1));
    member.wait_for_line(&["was forced as a copy at another peer URL", reason]);
}

#[test]
fn a_converted_copy_does_not_start_at_its_former_url_beside_a_quorum_of_etcd() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-copy-returns");
    let [first, second, third] = &mut cluster.members[..] else { unreachable!() };
    first.kill();
    let mut elsewhere = force_elsewhere(first);
    force(first);
    assert_copy_is_refused(first, "most of the other voters still run");
    put(second, "later");
    put(third, "later");

    replace_data(&mut elsewhere, &first.data_dir);
    elsewhere.start();
    assert_eq!(value(&elsewhere).as_deref(), Some("by the copy"));

    second.kill();
    third.kill();
    first.start();
    assert_copy_is_refused(first, "an earlier start found");
    std::fs::remove_file(first.data_dir.join("member/forced-copy")).expect("it is there");
    first.start();
    assert_eq!(value(first).as_deref(), Some("by the copy"));
}

#[test]
fn a_converted_copy_of_a_removed_member_does_not_start_at_its_former_url() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-removed-copy");
    let saved = cluster.path().join("saved");
    let [first, second, removed] = &mut cluster.members[..] else { unreachable!() };
    removed.kill();
    put(first, "without the third");
    member_command(first, &["remove", &id_of(removed, first)]);
    copy(&removed.data_dir, &saved);
    let elsewhere = force_elsewhere(removed);
    removed.start();
    assert_copy_is_refused(removed, "continues this cluster without this member");
    put(first, "later");

    // A refusal from before the conversion lasts too.
    std::fs::remove_dir_all(&elsewhere.data_dir).expect("it is there");
    replace_data(removed, &saved);
    force(removed);
    assert_refused(removed, "continues this cluster without this member");
    first.kill();
    second.kill();
    force_elsewhere(removed);
    removed.start();
    assert_copy_is_refused(removed, "an earlier start found");
}

#[test]
fn a_converted_copy_starts_at_its_former_url_beside_a_single_survivor() {
    if !has_etcd() {
        return;
    }
    let mut cluster = etcd_cluster("takeover-copy-replaces");
    let [first, second, _] = &mut cluster.members[..] else { unreachable!() };
    first.kill();
    force_elsewhere(first);
    // An unrelated cluster has the second address, so the copy has no silent member to wait for.
    second.kill();
    std::fs::remove_dir_all(&second.data_dir).expect("it is there");
    second.start_with(&[format!("--initial-cluster={}={}", second.name, second.peer)]);
    second.wait_until_healthy();
    first.start();
    assert_eq!(value(first).as_deref(), Some("by the copy"));
    assert!(!first.data_dir.join("member/forced-copy").exists());
}

#[test]
fn a_converted_copy_restarts_beside_its_new_member_at_a_former_url() {
    if !has_etcd() {
        return;
    }
    let mut cluster = killed_etcd_cluster("takeover-copy-grows");
    let [first, second, _] = &mut cluster.members[..] else { unreachable!() };
    let mut moved = force_elsewhere(first);
    moved.start();
    put(&moved, "alone");
    let own = id_of(&moved, &moved);
    member_command(&moved, &["update", &own, &format!("--peer-urls={}", moved.peer)]);
    std::fs::remove_dir_all(&second.data_dir).expect("it is there");
    add(second, &[&moved], "--learner=false");
    second.start();
    put(second, "with the new member");

    moved.kill();
    moved.start();
    assert_eq!(value(&moved).as_deref(), Some("with the new member"));

    // After a second forced start, the member that it has removed still lists its URL.
    second.kill();
    moved.kill();
    force(&mut moved);
    put(&moved, "forced again");
    moved.kill();
    second.start();
    wait_for_list(second, 2);
    moved.start();
    assert_eq!(value(&moved).as_deref(), Some("forced again"));
}

#[test]
fn a_member_that_was_forced_with_the_wrong_tls_flags_is_checked_at_its_next_start() {
    if !has_etcd() {
        return;
    }
    for is_takeover in [true, false] {
        let mut cluster = Cluster::new("takeover-other-scheme", 3);
        for member in &mut cluster.members {
            if is_takeover { member.start_as(ETCD) } else { member.start() }
        }
        cluster.members.iter().for_each(|member| put(member, "old"));
        cluster.members.iter_mut().for_each(Member::kill);
        let (first, others) = cluster.members.split_first_mut().expect("there are three");
        let secure = first.peer.to_string().replace("http:", "https:");
        first.start_with(&[
            "--force-new-cluster".to_owned(),
            "--peer-auto-tls".to_owned(),
            format!("--listen-peer-urls={secure}"),
            format!("--initial-advertise-peer-urls={secure}"),
        ]);
        put(first, "forced");
        first.kill();

        for member in &mut *others {
            if is_takeover { member.start_as(ETCD) } else { member.start() }
        }
        others.iter().for_each(|member| put(member, "by the quorum"));
        first.start();
        assert_copy_is_refused(first, "most of the other voters still run");
        put(&others[0], "later");
    }
}
