//! A directory that was forced as a copy, and then starts at a peer URL of its original cluster.

use std::net::TcpStream;

use super::{
    add, assert_refused, copy, etcd_cluster, force, id_of, killed_etcd_cluster, member_command,
    replace_data, value, wait_for_list,
};
use crate::cluster::{Cluster, Member, free_urls, wait_for};
use crate::data_directory::{ETCD, has_etcd, put};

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

/// The flags that turn peer TLS on, on the same port.
fn with_tls(member: &Member) -> Vec<String> {
    let secure = member.peer.to_string().replace("http:", "https:");
    vec![
        "--peer-auto-tls".to_owned(),
        format!("--listen-peer-urls={secure}"),
        format!("--initial-advertise-peer-urls={secure}"),
    ]
}

fn start_original(member: &mut Member, is_etcd: bool) {
    if is_etcd { member.start_as(ETCD) } else { member.start() }
}

/// Three stopped members without TLS. The first has been forced with peer TLS since.
fn forced_with_tls(test: &str, is_etcd: bool) -> Cluster {
    let mut cluster = Cluster::new(test, 3);
    cluster.members.iter_mut().for_each(|member| start_original(member, is_etcd));
    cluster.members.iter().for_each(|member| put(member, "old"));
    cluster.members.iter_mut().for_each(Member::kill);
    let first = &mut cluster.members[0];
    first.start_with(&[with_tls(first), vec!["--force-new-cluster".to_owned()]].concat());
    put(first, "forced");
    first.kill();
    for peer in &cluster.members[1..] {
        cluster.members[0].wait_for_line(&[&peer.peer.to_string(), "cannot be checked"]);
    }
    cluster
}

#[test]
fn a_member_that_was_forced_with_the_wrong_tls_flags_is_checked_at_its_next_start() {
    if !has_etcd() {
        return;
    }
    for is_etcd in [true, false] {
        let mut cluster = forced_with_tls("takeover-wrong-scheme", is_etcd);
        let (first, others) = cluster.members.split_first_mut().expect("there are three");
        others.iter_mut().for_each(|member| start_original(member, is_etcd));
        others.iter().for_each(|member| put(member, "by the quorum"));
        first.start();
        assert_copy_is_refused(first, "most of the other voters still run");
        put(&others[0], "later");
    }
}

#[test]
fn a_recovery_that_has_turned_peer_tls_on_restarts_beside_the_lost_hosts() {
    if !has_etcd() {
        return;
    }
    for is_etcd in [true, false] {
        let mut cluster = forced_with_tls("takeover-new-scheme", is_etcd);
        let (first, others) = cluster.members.split_first_mut().expect("there are three");
        others.iter_mut().for_each(|member| start_original(member, is_etcd));
        others.iter().for_each(|member| put(member, "by the lost hosts"));
        for member in &mut *others {
            member.kill();
            member.add_flags(&with_tls(member));
            start_original(member, is_etcd);
            wait_for("the lost host to listen", || TcpStream::connect(&member.peer.address).ok());
        }
        first.start_with(&with_tls(first));
        assert_eq!(value(first).as_deref(), Some("forced"));
    }
}
