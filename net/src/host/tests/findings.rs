//! Provokes each *finding* (a problem that `quorractl doctor` reports), and checks that no other appears. A
//! healthy cluster has none.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::*;
use crate::statistics::Vitals;
use crate::tls::Expiry;

const SECOND: Duration = Duration::from_secs(1);

/// Asserts that the reference has a section for the finding, and that the section names its severity.
#[track_caller]
fn assert_documented(finding: &Value) {
    let page = include_str!("../../../../docs/reference/findings.md");
    let heading = format!("\n## {}\n\n", finding["id"].as_str().expect("an id"));
    let severity = match finding["level"].as_str() {
        Some("bad") => "critical",
        Some("warn") => "warning",
        _ => "info",
    };
    let first_line = page.split_once(&heading).and_then(|(_, section)| section.lines().next());
    assert!(first_line.is_some_and(|line| line.contains(severity)), "{finding}");
}

impl Cluster {
    /// Asserts that a member reports exactly the `expected` findings, and returns the first.
    #[track_caller]
    fn finds(&mut self, place: usize, expected: &[&str]) -> Value {
        let told = self.post(place, "quorra/findings", &json!({}));
        let found = told["findings"].as_array().expect("a list");
        assert_eq!(Vec::from_iter(found.iter().map(|one| &one["id"])), expected, "{told}");
        found.iter().for_each(assert_documented);
        told["findings"][0].clone()
    }

    fn put(&mut self, key: &str, bytes: usize) -> Value {
        let put = json!({ "key": STANDARD.encode(key), "value": STANDARD.encode(vec![0; bytes]) });
        self.post(self.leader(), "kv/put", &put)
    }

    fn load(&mut self, seconds: u32, puts_per_second: u32) {
        for number in 0..seconds * puts_per_second {
            assert!(self.put(&format!("/load/{}", number % 100), 100)["header"].is_object());
            self.run(SECOND / puts_per_second);
        }
    }

    /// A single member with a quota of a megabyte, configured so that hours are quick to simulate.
    fn small() -> Self {
        Self::with(&["a:1"], |host, replica| {
            (host.quota_bytes, replica.quota_bytes) = (Some(1_000_000), Some(1_000_000));
            (replica.raft.heartbeat_interval, replica.raft.election_timeout) = (SECOND, 5 * SECOND);
        })
    }
}

#[test]
fn ten_healthy_minutes_under_load_have_none() {
    let mut cluster = Cluster::with(&["a:1", "b:1", "c:1"], |host, _| {
        host.quota_bytes = Some(limits::QUOTA_BYTES_DEFAULT);
    });
    for look in 0..120 {
        cluster.load(5, 5);
        cluster.finds(look % 3, &[]);
    }
}

#[test]
fn members_that_freeze_cost_first_the_margin_and_then_the_leader() {
    let mut cluster = Cluster::of(5);
    let leader = cluster.leader();
    let stages =
        [&["member-down"][..], &["no-margin", "member-down", "member-down"], &["no-leader"]];
    for (lost, expected) in (1..).zip(stages) {
        cluster.nodes[(leader + lost) % 5].is_frozen = true;
        cluster.run(7 * SECOND);
        cluster.finds(leader, expected);
    }
}

#[test]
fn how_a_cluster_is_set_up_gives_advice() {
    Cluster::of(4).finds(0, &["even-voters"]);
    Cluster::with(&["a:1", "a:2", "b:1"], |_, _| {}).finds(0, &["same-host"]);
    Cluster::with(&["a:1"], |host, _| host.client_urls = vec!["http://a:2".into()])
        .finds(0, &["open-access"]);
    // No `open-access` finding here. Where client certificates are required, its advice to enable
    // authentication would lock their owners out.
    Cluster::with(&["a:1"], |host, _| host.client_urls = vec!["https://a:2".into()]).finds(0, &[]);
    Cluster::with(&["a:1"], |host, _| host.exposed_at = Some("0.0.0.0:2".into()))
        .finds(0, &["open-access"]);
    Cluster::with(&["a:1"], |host, _| host.file_descriptor_limit = 1_024).finds(0, &["few-files"]);
}

#[test]
fn a_learner_that_is_never_started_is_stuck() {
    let mut cluster = Cluster::small();
    cluster.post(
        0,
        "cluster/member/add",
        &json!({ "peerURLs": ["http://b:1"], "isLearner": true }),
    );
    cluster.run(590 * SECOND);
    cluster.finds(0, &["member-down"]);
    cluster.run(20 * SECOND);
    cluster.finds(0, &["learner-stuck"]);
    let timeline = cluster.post(0, "quorra/timeline", &json!({ "since": 40_000 }));
    let added = timeline["events"][0]["member"].as_str().expect("a name");
    let text = format!("{added} was added. The cluster has 2 members, 1 of them voting");
    assert_eq!(timeline["events"][0]["text"], text);
    let later = cluster.post(0, "quorra/timeline", &json!({ "since": 600_000 }));
    assert_eq!(later["events"], json!([]));
}

#[test]
fn a_disk_is_slow_when_that_lasts() {
    let mut cluster = Cluster::of(3);
    cluster.nodes[1].sync = SECOND / 10;
    cluster.load(7, 2);
    cluster.finds(0, &[]);
    cluster.load(20, 2);
    assert_eq!(cluster.finds(0, &["slow-disk"])["about"], "m1");
}

#[test]
fn a_hung_disk_is_critical_on_every_member_while_it_lasts() {
    for hangs_on_leader in [true, false] {
        let mut cluster = Cluster::of(3);
        let hung = (cluster.leader() + usize::from(!hangs_on_leader)) % 3;
        let fast = std::mem::replace(&mut cluster.nodes[hung].sync, 30 * SECOND);
        cluster.put("key", 1);
        cluster.nodes[hung].sync = fast;
        cluster.run(8 * SECOND);
        for asked in 0..3 {
            let finding = cluster.finds(asked, &["disk-hung", "no-margin"]);
            assert_eq!(finding["about"], format!("m{hung}"));
            let expected = format!(
                "Degraded: 3 of 3 members are reachable, but the disk of m{hung} hangs. The \
                 cluster tolerates 0 failures."
            );
            assert_eq!(cluster.post(asked, "quorra/overview", &json!({}))["verdict"], expected);
        }
        cluster.run(60 * SECOND);
        (0..3).for_each(|asked| drop(cluster.finds(asked, &[])));
    }
}

#[test]
fn a_hung_disk_blocks_a_single_member() {
    let mut cluster = Cluster::of(1);
    cluster.nodes[0].sync = 600 * SECOND;
    cluster.put("key", 1);
    cluster.finds(0, &["disk-hung"]);
    assert_eq!(cluster.post(0, "quorra/overview", &json!({}))["level"], "bad");
}

#[test]
fn both_links_of_a_distant_member_are_slow() {
    let mut cluster = Cluster::of(3);
    cluster.nodes[2].latency = SECOND / 5;
    cluster.run(30 * SECOND);
    cluster.finds(0, &["slow-link", "slow-link", "leader-moved"]);
    assert_ne!(cluster.leader(), 2, "the distant member has handed over");
}

#[test]
fn three_elections_are_too_many() {
    let mut cluster = Cluster::of(3);
    for expected in [&["leader-moved"][..], &["leader-moved"], &["elections", "leader-moved"]] {
        let next = cluster.nodes[cluster.follower()].host.replica.status().member;
        let asked = json!({ "targetID": next.0.to_string() });
        cluster.post(cluster.leader(), "maintenance/transfer-leadership", &asked);
        cluster.run(2 * SECOND);
        cluster.finds(0, expected);
    }
}

#[test]
fn every_member_knows_who_asked_for_votes_and_why() {
    let mut cluster = Cluster::of(3);
    let next = cluster.follower();
    let asked = json!({ "targetID": cluster.nodes[next].host.replica.id().0.to_string() });
    cluster.post(cluster.leader(), "maintenance/transfer-leadership", &asked);
    cluster.run(SECOND);
    for place in 0..3 {
        let told = cluster.post(place, "quorra/timeline", &json!({}));
        assert_eq!(told["terms"][1]["why"], "the previous leader transferred leadership");
        let last = told["events"].as_array().and_then(|all| all.last()).expect("an event");
        assert_eq!((&last["kind"], &last["member"]), (&json!("vote"), &json!(format!("m{next}"))));
    }
    cluster.nodes[next].is_frozen = true;
    cluster.run(4 * SECOND);
    let told = cluster.post((next + 1) % 3, "quorra/timeline", &json!({}));
    assert_eq!(told["terms"][2]["why"], "the previous leader sent no heartbeat in time");
}

#[test]
fn series_show_the_load_and_the_disk() {
    use crate::statistics::Figure;

    let mut cluster = Cluster::of(3);
    cluster.nodes.iter_mut().for_each(|node| node.sync = SECOND / 50);
    cluster.run(2 * SECOND);
    cluster.load(4, 10);
    cluster.run(2 * SECOND);
    let window = cluster.nodes[cluster.leader()].host.statistics.series.window(0, 0);
    let peak = |figure| window.values(figure).fold(0.0, f64::max);
    // Only the test's 40 writes are counted. Rates are recorded once the member has caught up, which is after
    // the writes that the cluster itself makes at startup.
    assert_eq!(window.values(Figure::Changes).sum::<f64>().round(), 40.0);
    assert_eq!((peak(Figure::Keys), peak(Figure::ChangesFailed)), (40.0, 0.0));
    for figure in [Figure::Sync, Figure::SyncMedian, Figure::Answer, Figure::AnswerMedian] {
        assert!((12.0..110.0).contains(&peak(figure)), "{figure:?}: {} ms", peak(figure));
    }
    assert_eq!(window.values(Figure::Sync).last(), Some(0.0), "each second stands for itself");
}

#[test]
fn memory_is_reported_with_its_limit_once_it_is_measured() {
    let mut cluster = Cluster::of(3);
    let last_plot = |cluster: &mut Cluster| {
        let series = cluster.post(0, "quorra/series", &json!({ "ago": 1 }));
        series["series"].as_array().and_then(|all| all.last()).expect("a plot").clone()
    };
    assert_ne!(last_plot(&mut cluster)["name"], "Memory");
    cluster.turn(0, Input::Memory { resident_bytes: 85_000_000, bytes_max: 100_000_000 });
    cluster.run(3 * SECOND);
    let plot = last_plot(&mut cluster);
    assert_eq!((&plot["top"], &plot["lines"][0]["values"]), (&json!(100), &json!([85])));
    let members = &cluster.post(1, "quorra/overview", &json!({}))["members"];
    assert_eq!([&members[0]["memory"], &members[0]["memory_limit"]], [85_000_000, 100_000_000]);
    assert!(members[1]["memory"].is_null(), "{members}");
    cluster.finds(1, &["memory-limit"]);
}

#[test]
fn a_member_that_hears_heartbeats_but_no_entries_lags() {
    let mut cluster = Cluster::of(3);
    let follower = cluster.follower();
    cluster.nodes[follower].congestion = 60 * SECOND;
    cluster.put("/long", 2_000);
    cluster.load(5, 250);
    assert_eq!(
        cluster.finds(cluster.leader(), &["lag", "member-stalled"])["about"],
        format!("m{follower}")
    );
}

/// The member with the wrong clock must not blame all the others.
#[test]
fn all_agree_on_whose_clock_is_wrong() {
    let mut cluster = Cluster::of(3);
    cluster.nodes[1].clock_ahead = 30 * SECOND;
    cluster.run(2 * SECOND);
    for place in 0..3 {
        assert_eq!(cluster.finds(place, &["clock-skew"])["about"], "m1");
    }
}

#[test]
fn a_member_that_tells_of_another_version_is_noticed() {
    let mut cluster = Cluster::of(3);
    let (now, other) = (cluster.now(0), &cluster.nodes[1].host);
    let vitals =
        Vitals { version: "99.0.0".into(), wall: now.wall.0, ..other.statistics.vitals.clone() };
    let order = Order::Vitals(other.replica.status().member, Box::new(vitals));
    cluster.nodes[0].host.on_order(now, order);
    cluster.finds(0, &["mixed-versions"]);
}

#[test]
fn steady_growth_is_forecast_and_ends_in_the_alarm() {
    let mut cluster = Cluster::small();
    for hour in 0..3 {
        cluster.finds(0, &[]);
        cluster.put(&format!("/hour/{hour}/"), 4_300);
        cluster.run(3_600 * SECOND);
    }
    assert_eq!(
        cluster.finds(0, &["quota-forecast"])["what"],
        "m0 will reach its storage quota in 9 days"
    );
    assert!((0..40).any(|key| cluster.put(&format!("/{key}/"), 40_000)["header"].is_null()));
    cluster.run(2 * SECOND);
    cluster.finds(0, &["alarm"]);
    assert_eq!(cluster.post(0, "quorra/overview", &json!({}))["level"], "bad");
}

#[test]
fn what_fills_the_quota_is_told_without_a_key() {
    let filled = |puts: u32, key: fn(u32) -> String| {
        let mut cluster = Cluster::small();
        (0..puts).for_each(|number| drop(cluster.put(&key(number), 40_000)));
        cluster.run(70 * SECOND);
        cluster
    };
    filled(14, |number| format!("/{number}/")).finds(0, &[]);
    filled(21, |number| format!("/{number}/")).finds(0, &["quota-forecast"]);
    let found = filled(14, |number| format!("/secret/a/{number}")).finds(0, &["big-prefix"]);
    assert!(!found.to_string().contains("secret"), "{found}");
    let mut cluster = filled(14, |_| "/same".into());
    assert_eq!(cluster.finds(0, &["no-compaction"])["mend"], "quorractl compaction 15");
    cluster.post(0, "kv/compaction", &json!({ "revision": 15 }));
    cluster.run(2 * SECOND);
    cluster.finds(0, &[]);
}

#[test]
fn a_certificate_matters_more_as_its_end_comes() {
    let mut cluster = Cluster::of(1);
    let rows = [
        (60, &[][..], None),
        (5, &["cert-expiry"], Some("warn")),
        (0, &["cert-expiry"], Some("bad")),
    ];
    for (days, expected, level) in rows {
        let expiry = Expiry { file: "a.pem".into(), at: WallTime(days * 86_400_000_000_000) };
        cluster.turn(0, Input::Expiry(Box::new(expiry)));
        assert_eq!(cluster.finds(0, expected)["level"].as_str(), level);
    }
}

#[test]
fn a_removed_member_names_itself_by_its_id_in_the_warning_of_a_split() {
    let mut cluster = Cluster::of(3);
    cluster.run(10 * SECOND);
    let (removed, other) = (cluster.leader(), cluster.follower());
    let [id, peer] = [removed, other].map(|place| cluster.nodes[place].host.replica.id());
    cluster.post(removed, "cluster/member/remove", &json!({ "ID": id.0.to_string() }));
    let host = &mut cluster.nodes[removed].host;
    host.statistics.split.add(peer, host.replica.standing(), None);
    let summary = host.statistics.split.describe(&host.replica).expect("a split").summary;
    assert!(summary.starts_with(&format!("{id} and m{other} ")), "{summary}");
}
