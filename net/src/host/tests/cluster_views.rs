//! What one member reports about the others: their load, and membership changes.

use serde_json::{Value, json};

use super::cluster::Cluster;
use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn cluster_top_adds_up_all_members() {
    let mut cluster = Cluster::of(3);
    let call = cluster.send(0, "quorra/clustertop", &json!({ "by": "key" }));
    cluster.run(SECOND / 10);
    for (place, key) in [(0, "Yg=="), (1, "Yg=="), (2, "Yg=="), (2, "YQ==")] {
        cluster.post(place, "kv/put", &json!({ "key": key }));
    }
    cluster.post(1, "kv/range", &json!({ "key": "YQ==" }));
    let response = cluster.response(call);
    let rate = |value: &Value| value.as_f64().expect("a number").round() as u64;
    let rows = response["rows"].as_array().expect("rows").iter();
    let rows = rows.map(|row| json!([row["name"], rate(&row["writes"]), rate(&row["reads"])]));
    assert_eq!(Value::from_iter(rows), json!([["Yg==", 3, 0], ["YQ==", 1, 1]]));
    assert_eq!((rate(&response["total"]), &response["missing"]), (5, &json!([])));
    cluster.run(SECOND);
    assert!(cluster.nodes.iter().all(|node| !node.host.statistics.top.is_counting()));
    assert_eq!(cluster.post(0, "quorra/clustertop", &json!({ "by": "size" }))["code"], 3);
}

#[test]
fn cluster_top_names_the_members_that_are_busy_or_unreachable() {
    let mut cluster = Cluster::of(3);
    for _ in 0..8 {
        cluster.send(1, "quorra/top", &json!({ "seconds": 2 }));
    }
    assert_eq!(cluster.post(0, "quorra/clustertop", &json!({}))["missing"], json!(["m1"]));
    cluster.run(2 * SECOND);
    cluster.nodes[2].is_frozen = true;
    assert_eq!(cluster.post(0, "quorra/clustertop", &json!({}))["missing"], json!(["m2"]));
}

#[test]
fn the_timeline_names_a_removed_member_and_ends_its_outage() {
    let mut cluster = Cluster::of(3);
    let (leader, lost) = (cluster.leader(), cluster.follower());
    cluster.nodes[lost].is_frozen = true;
    cluster.run(30 * SECOND);
    let id = cluster.nodes[lost].host.replica.id().0.to_string();
    cluster.post(leader, "cluster/member/remove", &json!({ "ID": id }));
    cluster.run(5 * SECOND);
    let timeline = cluster.post(leader, "quorra/timeline", &json!({ "since": 10_000 }));
    let events = timeline["events"].as_array().expect("events").iter();
    let name = format!("former m{lost}");
    let expected = json!([
        [name, format!("{name} was unreachable")],
        [name, format!("m{lost} was removed. The cluster has 2 members, 2 of them voting")],
    ]);
    assert_eq!(Value::from_iter(events.map(|it| json!([it["member"], it["text"]]))), expected);
}

#[test]
fn requests_count_as_failed_or_slow_when_their_client_gives_up() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.leader();
    (0..3).for_each(|place| cluster.nodes[place].is_frozen = place != leader);
    let calls =
        ["kv/put", "kv/range"].map(|it| cluster.send(leader, it, &json!({ "key": "YQ==" })));
    cluster.run(Duration::from_millis(600));
    calls.into_iter().for_each(|(place, id)| cluster.turn(place, Input::Closed(id)));
    let statistics = &cluster.nodes[leader].host.statistics;
    assert_eq!((statistics.proposals_failed, statistics.reads_slow), (1, 1));
}

#[test]
fn a_member_returns_the_series_of_any_member() {
    let mut cluster = Cluster::of(3);
    cluster.run(3 * SECOND);
    cluster.post(2, "kv/range", &json!({ "key": "YQ==" }));
    cluster.run(2 * SECOND);
    let requests = [0, 1, 2]
        .map(|place| json!({ "member": cluster.nodes[place].host.replica.id().to_string() }));
    for (request, has_read) in requests.iter().zip([false, false, true]) {
        let response = cluster.post(0, "quorra/memberseries", request);
        assert_eq!(response["member"], request["member"]);
        let reads = response["series"][1]["lines"][0]["values"].as_array().expect("values");
        assert_eq!(reads.iter().any(|it| it.as_f64() > Some(0.0)), has_read);
    }
    assert_eq!(cluster.post(0, "quorra/memberseries", &json!({ "member": "m1" }))["code"], 5);
    cluster.nodes[2].is_frozen = true;
    let calls = [(); 8].map(|()| cluster.send(0, "quorra/memberseries", &requests[2]));
    assert_eq!(cluster.post(0, "quorra/memberseries", &requests[1])["code"], 8);
    assert_eq!(cluster.response(calls[0])["code"], 14);
}
