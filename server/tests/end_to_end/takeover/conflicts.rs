//! A takeover of etcd's data directory while etcd or another takeover still runs.

use super::{
    add, assert_refused, copy, delay_elections, etcd_cluster, force, id_of, join,
    killed_etcd_cluster, member_command, replace_data, restore_all, value, voter_and_learner,
    wait_for_list, wait_for_loss_of_leader,
};
use crate::cluster::{Cluster, Member, free_urls, wait_for};
use crate::data_directory::{ETCD, has_etcd, put};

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
