//! Members are added, removed, moved and replaced while the cluster serves clients.

use std::fs;

use quorra::transport::client::{self, HttpResponse, Request};
use quorra::transport::urls::Url;
use serde_json::{Value, json};

use crate::api::Api;
use crate::cluster::{Cluster, Directory, Member, REQUEST_TIMEOUT, free_urls, wait_for};
use crate::etcdctl::{etcdctl, has_v2};
use crate::insight::quorractl;

fn ask(member: &Member, method: &str, path: &str, body: &Value) -> HttpResponse {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let content_type = "application/json";
    let request = Request { method, path, content_type, body: body.as_bytes() };
    client::exchange(&member.client, &request, REQUEST_TIMEOUT).expect("a running member answers")
}

/// Adds a member as soon as the cluster is healthy enough, and returns its ID.
fn add(cluster: &Cluster, through: usize, peer: &Url) -> String {
    let body = json!({"peerURLs": [peer.to_string()]});
    wait_for("the cluster to take a member", || {
        let answer = ask(&cluster.members[through], "POST", "/v2/members", &body);
        assert!(matches!(answer.status, 201 | 500), "{} {}", answer.status, answer.text());
        let added: Value = serde_json::from_slice(&answer.body).ok()?;
        added["id"].as_str().map(str::to_string).filter(|_| answer.status == 201)
    })
}

fn remove(member: &Member, id: &str) {
    wait_for("the cluster to let a member go", || {
        let answer = ask(member, "DELETE", &format!("/v2/members/{id}"), &Value::Null);
        assert!(matches!(answer.status, 204 | 500), "{} {}", answer.status, answer.text());
        (answer.status == 204).then_some(())
    });
}

/// Waits until `member` lists `name`, and returns its ID. Even a healthy member's name may not have reached
/// every member yet.
fn id_of(member: &Member, name: &str) -> String {
    wait_for(&format!("{name} in the list of {}", member.name), || {
        let members = member.json("/v2/members")?;
        let named = members["members"].as_array()?.iter().find(|member| member["name"] == name)?;
        named["id"].as_str().map(str::to_string)
    })
}

/// `NAME=URL,..` of these members.
fn list<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    let pairs: Vec<_> = members.into_iter().map(|m| format!("{}={}", m.name, m.peer)).collect();
    pairs.join(",")
}

/// A member that joins the others.
fn newcomer(cluster: &Cluster, name: &str, client: &Url, peer: &Url) -> Member {
    let others = list(&cluster.members);
    let all = format!("{others}{}{name}={peer}", if others.is_empty() { "" } else { "," });
    Member::new(cluster.path(), name, client, peer).with(&[
        "--initial-cluster",
        &all,
        "--initial-cluster-state",
        "existing",
    ])
}

fn has_no_log(member: &Member) -> bool {
    fs::read_dir(member.data_dir.join("member/wal"))
        .map_or(true, |mut files| files.next().is_none())
}

/// Waits until the key is in the member's local state.
fn wait_for_key(member: &Member, key: &str) {
    let (directory, _) = key.rsplit_once('/').expect("keys of these tests have a prefix");
    wait_for(&format!("{key} on {}", member.name), || {
        let pairs = Api::V3.local_pairs(member, &format!("{directory}/"))?;
        pairs.contains_key(key).then_some(())
    });
}

#[test]
fn an_added_member_joins_serves_and_goes_for_good_when_removed() {
    let mut cluster = Cluster::start("join", 1);
    for count in 0..50 {
        Api::V3.put(&cluster.members[0], &format!("before/{count}"), "x").expect("it is healthy");
    }
    let urls = free_urls(2);
    let id = add(&cluster, 0, &urls[1]);
    let mut joining = newcomer(&cluster, "late", &urls[0], &urls[1]);
    // A joining member may crash before it has received any entry.
    joining.start();
    wait_for("the newcomer's log", || joining.data_dir.join("member/wal").exists().then_some(()));
    joining.kill();
    joining.start();
    joining.wait_until_healthy();
    wait_for_key(&joining, "before/49");
    Api::V2.put(&joining, "through/it", "x").expect("it forwards writes");
    assert_eq!(id_of(&cluster.members[0], "late"), id);

    let endpoint = &cluster.members[0];
    remove(endpoint, &id);
    assert_eq!(joining.wait_for_end().code(), Some(0));
    assert!(joining.log().contains("removed from"), "{}", joining.log());
    Api::V3.put(endpoint, "after/1", "x").expect("the other goes on alone");
    joining.start();
    assert_eq!(joining.wait_for_end().code(), Some(0), "the others told it");
    let again = ask(endpoint, "DELETE", &format!("/v2/members/{id}"), &Value::Null);
    assert_eq!(again.status, 410, "{}", again.text());
    cluster.members.iter_mut().for_each(Member::kill);
}

/// Regression test: a joining member that is restarted with other initial flags before any peer has reached
/// it must not create a first log entry from them, or it would diverge permanently.
#[test]
fn a_newcomer_joins_whatever_its_flags_say_later() {
    let cluster = Cluster::start("join-flags", 1);
    let urls = free_urls(3);
    add(&cluster, 0, &urls[1]);
    let mut late = newcomer(&cluster, "late", &urls[0], &urls[1]);
    late.start_with(&["--listen-peer-urls".to_string(), urls[2].to_string()]);
    let first = late.data_dir.join("member/wal/0000000000000001.wal");
    wait_for("the newcomer's log", || first.exists().then_some(()));
    late.kill();
    let alone = format!("late={}", urls[1]);
    let mut late = late.with(&["--initial-cluster", &alone, "--initial-cluster-state", "new"]);
    late.start();
    late.wait_until_healthy();
    Api::V3.put(&cluster.members[0], "k/1", "v").expect("both agree");
    wait_for_key(&late, "k/1");
    let members = |member: &Member| member.json("/v2/members");
    wait_for("one list of members", || {
        let listed = members(&late)?;
        (Some(&listed) == members(&cluster.members[0]).as_ref()).then_some(())
    });
}

#[test]
fn a_member_added_by_etcdctl_joins_with_what_etcdctl_prints() {
    if !has_v2("etcdctl") {
        return;
    }
    let cluster = Cluster::start("etcdctl-add", 1);
    let urls = free_urls(2);
    let endpoint = cluster.members[0].client.to_string();
    let told = etcdctl("2", &endpoint, &["member", "add", "late", &urls[1].to_string()], "");
    let value = |name: &str| {
        let line = told.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        line.unwrap_or_else(|| panic!("{name} is not in {told}")).trim_matches('"').to_string()
    };
    let (list, state) = (value("ETCD_INITIAL_CLUSTER"), value("ETCD_INITIAL_CLUSTER_STATE"));
    let mut late = Member::new(cluster.path(), &value("ETCD_NAME"), &urls[0], &urls[1]).with(&[
        "--initial-cluster",
        &list,
        "--initial-cluster-state",
        &state,
    ]);
    late.start();
    late.wait_until_healthy();
    let expected = format!("name=late peerURLs={} clientURLs={}", urls[1], urls[0]);
    wait_for("the newcomer's name", || {
        etcdctl("2", &endpoint, &["member", "list"], "").contains(&expected).then_some(())
    });
    let id = id_of(&late, "late");
    let same = urls[1].to_string();
    let updated = etcdctl("2", &endpoint, &["member", "update", &id, &same], "");
    assert!(updated.contains(&format!("Updated member with ID {id}")), "{updated}");
    remove(&cluster.members[0], &id);
    assert_eq!(late.wait_for_end().code(), Some(0));
}

/// The log is compacted before the new member joins, so that member needs a snapshot.
#[test]
fn a_newcomer_catches_up_by_a_snapshot() {
    let cluster = Cluster::new("snapshot", 1);
    let mut cluster = cluster.with(&["--snapshot-count", "1"]);
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    // Write enough to trigger a checkpoint.
    let value = "x".repeat(1 << 20);
    let writer = &cluster.members[0];
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let value = &value;
            scope.spawn(move || {
                for count in 0..70 {
                    let key = format!("big/{thread}-{}", count % 4);
                    Api::V3.put(writer, &key, value).expect("it is healthy");
                }
            });
        }
    });
    wait_for("the checkpoint", || {
        let snap = fs::read_dir(writer.data_dir.join("member/snap")).ok()?;
        let mut names = snap.flatten().map(|entry| entry.file_name());
        names.any(|name| name.to_string_lossy().ends_with(".snap")).then_some(())
    });
    wait_for("the log's first segment to go", || {
        let first = writer.data_dir.join("member/wal/0000000000000001.wal");
        (!first.exists()).then_some(())
    });
    let urls = free_urls(2);
    add(&cluster, 0, &urls[1]);
    let mut late = newcomer(&cluster, "late", &urls[0], &urls[1]);
    late.start();
    // On a busy machine, the 267 MB snapshot takes longer than one `wait_for` allows, so wait in stages.
    for reports in [4, 8, 12, 16] {
        let has_advanced = || late.log().matches("installing a snapshot").count() >= reports;
        wait_for("the snapshot to advance", || (late.is_healthy() || has_advanced()).then_some(()));
    }
    late.wait_until_healthy();
    wait_for_key(&late, "big/3-3");
    let pairs = Api::V3.local_pairs(&late, "big/").expect("it is healthy");
    assert_eq!(pairs.len(), 16);
    assert!(pairs.values().all(|found| *found == value));
}

#[test]
fn a_dead_member_is_replaced_at_its_own_address() {
    let mut cluster = Cluster::start("replace", 3);
    let dead = (cluster.wait_for_leader() + 1) % 3;
    let mut dead = cluster.members.remove(dead);
    dead.kill();
    let old = id_of(&cluster.members[0], &dead.name);
    remove(&cluster.members[0], &old);
    fs::remove_dir_all(&dead.data_dir).expect("the member is dead");
    let new = add(&cluster, 1, &dead.peer);
    assert_ne!(old, new, "ids never come back");
    let mut replacement = newcomer(&cluster, &dead.name, &dead.client, &dead.peer);
    replacement.start();
    replacement.wait_until_healthy();
    Api::V3.put(&replacement, "k/1", "v").expect("it writes");
    // The cluster tolerates one failure again.
    cluster.members[0].kill();
    wait_for("a write without the third", || Api::V3.put(&replacement, "k/2", "v").ok());
}

/// The member's log lists only removed members, and the current ones have IDs and addresses that it has never
/// seen. It accepts them because they prove that they belong to its cluster.
#[test]
fn a_member_that_was_away_while_all_others_were_replaced_catches_up() {
    let mut cluster = Cluster::new("away", 3).with(&["--strict-reconfig-check=false"]);
    cluster.members.iter_mut().for_each(Member::start);
    cluster.members.iter().for_each(Member::wait_until_healthy);
    Api::V3.put(&cluster.members[0], "k/before", "x").expect("it is healthy");
    wait_for_key(&cluster.members[0], "k/before");
    cluster.members[0].kill();
    for name in ["late0", "late1"] {
        let urls = free_urls(2);
        add(&cluster, 1, &urls[1]);
        let mut late = newcomer(&cluster, name, &urls[0], &urls[1]);
        late.start();
        late.wait_until_healthy();
        cluster.members.push(late);
        let mut leaves = cluster.members.remove(1);
        let id = id_of(&leaves, &leaves.name);
        remove(&cluster.members[1], &id);
        assert_eq!(leaves.wait_for_end().code(), Some(0));
    }
    Api::V3.put(&cluster.members[1], "k/after", "x").expect("two of three run");
    cluster.members[0].start();
    wait_for_key(&cluster.members[0], "k/after");
    cluster.members[1].kill();
    wait_for("a write that needs it", || Api::V3.put(&cluster.members[2], "k/last", "x").ok());
}

#[test]
fn nobody_joins_without_the_secret_of_the_members() {
    let directory = Directory::new("secret-files");
    let secret = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).expect("the test's directory takes files");
        format!("--peer-secret-file={}", path.display())
    };
    let (right, wrong) = (secret("right", "correct horse battery\n"), secret("wrong", "x"));
    let mut cluster = Cluster::new("secret", 2).with(&[&right]);
    cluster.members[0].start_with(&[wrong]);
    assert_eq!(cluster.members[0].wait_for_end().code(), Some(1));
    assert!(cluster.members[0].log().contains("the secret must have at least 16 bytes"));
    assert!(has_no_log(&cluster.members[0]), "nothing is written before");
    cluster.members.iter_mut().for_each(Member::start);
    cluster.members.iter().for_each(Member::wait_until_healthy);
    let urls = free_urls(2);
    add(&cluster, 0, &urls[1]);
    let mut late = newcomer(&cluster, "late", &urls[0], &urls[1]);
    late.start();
    wait_for("the newcomer to be refused", || {
        let log = cluster.members[0].log() + &cluster.members[1].log();
        log.contains("have the same --peer-secret-file").then_some(())
    });
    assert!(!late.is_healthy());
    late.kill();
    late.start_with(&[right]);
    late.wait_until_healthy();
}

#[test]
fn a_leader_can_be_removed_through_itself() {
    let mut cluster = Cluster::start("remove-leader", 3);
    let leader = cluster.wait_for_leader();
    let mut leader = cluster.members.remove(leader);
    let id = id_of(&leader, &leader.name);
    wait_for("the leader to take its leave", || {
        let answer = ask(&leader, "DELETE", &format!("/v2/members/{id}"), &Value::Null);
        (answer.status == 204).then_some(())
    });
    assert_eq!(leader.wait_for_end().code(), Some(0));
    for survivor in &cluster.members {
        wait_for("the survivors' writes", || Api::V2.put(survivor, "after", "x").ok());
        assert_eq!(
            survivor.json("/v2/members").map(|all| all["members"].as_array().map(Vec::len)),
            Some(Some(2))
        );
    }
}

#[test]
fn a_member_moves_to_another_address() {
    let mut cluster = Cluster::start("move", 3);
    let mover = (cluster.wait_for_leader() + 1) % 3;
    let mut mover = cluster.members.remove(mover);
    let id = id_of(&mover, &mover.name);
    let address = free_urls(1).remove(0);
    let body = json!({"peerURLs": [address.to_string()]});
    let answer = ask(&cluster.members[0], "PUT", &format!("/v2/members/{id}"), &body);
    assert_eq!(answer.status, 204, "{}", answer.text());
    mover.kill();
    let mut mover = mover.with(&["--listen-peer-urls", &address.to_string()]);
    mover.start();
    mover.wait_until_healthy();
    Api::V3.put(&cluster.members[1], "k/moved", "v").expect("the others lead");
    wait_for_key(&mover, "k/moved");
}

#[test]
fn a_wiped_member_does_not_come_back_as_who_it_was() {
    let mut cluster = Cluster::start("wiped-existing", 3);
    let mut wiped = cluster.members.remove(2);
    wiped.kill();
    fs::remove_dir_all(&wiped.data_dir).expect("the member is dead");
    let mut wiped = wiped.with(&["--initial-cluster-state", "existing"]);
    wiped.start();
    assert_eq!(wiped.wait_for_end().code(), Some(1));
    assert!(wiped.log().contains("has already been bootstrapped"), "{}", wiped.log());
    assert!(has_no_log(&wiped));
}

#[test]
fn joining_with_a_wrong_list_says_what_is_wrong_before_anything_is_written() {
    let cluster = Cluster::start("wrong-list", 1);
    let urls = free_urls(3);
    add(&cluster, 0, &urls[1]);
    let (own, running) = (&urls[1], list(&cluster.members));
    let rows = [
        (running.clone(), "couldn't find local name \\\"late\\\" in the initial cluster"),
        (format!("late={own}"), "cannot fetch cluster info from peer urls"),
        (format!("{running},late={own},more={}", urls[2]), "member count is unequal"),
        (format!("{running},late={}", urls[2]), "PeerURLs: no match found for existing member"),
        (format!("{running},late={}", cluster.members[0].peer), "has duplicate url"),
    ];
    for (at, (given, reason)) in rows.iter().enumerate() {
        let directory = Directory::new(&format!("wrong-list-{at}"));
        let mut joining = Member::new(directory.path(), "late", &urls[0], own).with(&[
            "--initial-cluster",
            given,
            "--initial-cluster-state",
            "existing",
        ]);
        joining.start();
        assert_eq!(joining.wait_for_end().code(), Some(1), "{given}");
        assert!(joining.log().contains(reason), "{given}: {}", joining.log());
        assert!(has_no_log(&joining), "{given} left a log");
    }
}

#[test]
fn the_last_of_a_lost_cluster_begins_again_alone() {
    let mut cluster = Cluster::start("force-new", 3);
    Api::V2.put(&cluster.members[0], "kept", "v2").expect("it is healthy");
    Api::V3.put(&cluster.members[0], "kept/3", "v3").expect("it is healthy");
    let mut last = cluster.members.remove(cluster.wait_for_leader());
    let members = last.json("/v2/members").expect("it serves");
    let id = id_of(&last, &last.name);
    cluster.members.iter_mut().for_each(Member::kill);
    // A write that fails for lack of quorum may still be in the log, all of which `--force-new-cluster`
    // keeps.
    Api::V3.put(&last, "undecided/1", "x").expect_err("nobody is left to agree");
    last.terminate();
    let mut last = last.with(&["--force-new-cluster"]);
    last.start();
    last.wait_until_healthy();
    assert_eq!(id_of(&last, &last.name), id, "among {members}");
    let alone = last.json("/v2/members").expect("it serves");
    assert_eq!(alone["members"].as_array().map(Vec::len), Some(1), "{alone}");
    let kept = Api::V3.local_pairs(&last, "kept/").expect("it serves");
    assert_eq!(kept.get("kept/3").map(String::as_str), Some("v3"));
    Api::V2.put(&last, "again", "x").expect("it needs nobody");
    // The old members return. They could form a quorum under the same IDs, so they must learn that they were
    // removed.
    cluster.members.iter_mut().for_each(Member::start);
    wait_for("a response", || cluster.members[0].get("/livez").ok());
    Api::V3.put(&cluster.members[0], "lost", "x").expect_err("a removed member serves no client");
    for back in &mut cluster.members {
        assert_eq!(back.wait_for_end().code(), Some(0));
        assert!(back.log().contains("removed from"), "{}", back.log());
    }
}

#[test]
fn a_learner_is_promoted_once_it_has_caught_up() {
    let cluster = Cluster::start("learner", 1);
    let urls = free_urls(2);
    let v3 = |path: &str, body: Value| {
        let answer = ask(&cluster.members[0], "POST", &format!("/v3/cluster/member/{path}"), &body);
        let body: Value = serde_json::from_slice(&answer.body).expect("the gateway speaks JSON");
        (answer.status, body)
    };
    let (status, added) = v3("add", json!({"peerURLs": [urls[1].to_string()], "isLearner": true}));
    assert_eq!(status, 200, "{added}");
    let id = added["member"]["ID"].clone();
    let (status, early) = v3("promote", json!({"ID": id}));
    assert_eq!((status, &early["code"]), (400, &json!(9)), "{early}");
    let mut learner = newcomer(&cluster, "learner", &urls[0], &urls[1]);
    learner.start();
    wait_for("the promotion", || (v3("promote", json!({"ID": id})).0 == 200).then_some(()));
    learner.wait_until_healthy();
    Api::V3.put(&learner, "k/1", "v").expect("it votes");
}

#[test]
fn a_member_joins_with_a_list_in_which_others_have_no_name_yet() {
    let mut cluster = Cluster::new("join-unnamed", 1).with(&["--max-learners=3"]);
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    let urls = free_urls(4);
    for peer in &urls[1..] {
        let body = json!({"peerURLs": [peer.to_string()], "isLearner": true});
        wait_for("the cluster to accept a learner", || {
            let response = ask(&cluster.members[0], "POST", "/v3/cluster/member/add", &body);
            (response.status == 200).then_some(())
        });
    }
    let all = format!("={},{},late={},={}", urls[2], list(&cluster.members), urls[1], urls[3]);
    let mut late =
        newcomer(&cluster, "late", &urls[0], &urls[1]).with(&["--initial-cluster", &all]);
    late.start();
    Api::V3.put(&cluster.members[0], "joined/1", "x").expect("the voter has quorum");
    wait_for_key(&late, "joined/1");
}

/// While a new member replays the membership changes from before its leader was added, it must not forget its
/// connection to that leader, or it stays unhealthy.
#[test]
fn a_member_becomes_healthy_under_a_leader_that_joined_late() {
    let mut cluster = Cluster::start("late-leader", 1);
    let value = "v".repeat(1_000_000);
    for _ in 0..5 {
        Api::V3.put(&cluster.members[0], "large", &value).expect("it is healthy");
    }
    for name in ["second", "third"] {
        let urls = free_urls(2);
        let id = add(&cluster, 0, &urls[1]);
        let mut joining = newcomer(&cluster, name, &urls[0], &urls[1]);
        joining.start();
        joining.wait_until_healthy();
        cluster.members.push(joining);
        wait_for("the new member to lead", || {
            quorractl(&cluster.endpoints(), &["move-leader", &id]);
            (cluster.wait_for_leader() == cluster.members.len() - 1).then_some(())
        });
    }
}

#[test]
fn wiped_members_that_must_hear_from_all_wait_for_the_last_copy() {
    let flags = ["--bootstrap-requires-all-members", "--rejoin-wiped"];
    let mut cluster = Cluster::new("requires-all", 3).with(&flags);
    cluster.members.iter_mut().for_each(Member::start);
    cluster.members.iter().for_each(Member::wait_until_healthy);
    for name in ["infra0", "infra1", "infra2"] {
        id_of(&cluster.members[2], name);
    }
    cluster.members.iter_mut().for_each(Member::kill);
    for wiped in &mut cluster.members[..2] {
        fs::remove_dir_all(&wiped.data_dir).expect("the member is dead");
        wiped.start();
    }
    cluster.members[2].start();
    for wiped in &cluster.members[..2] {
        // The reason depends on how much of its log the survivor knows to be committed.
        let reasons = ["no endpoint has quorum", "too few members confirm"];
        wait_for("it to say why it waits", || {
            reasons.iter().any(|reason| wiped.log().contains(reason)).then_some(())
        });
        assert!(wiped.is_running() && has_no_log(wiped));
    }
}
