//! The metric families that real members and a real proxy export.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use quorra::transport::client::{self, Request};

use crate::api::Api;
use crate::cluster::{Cluster, Member, REQUEST_TIMEOUT, free_urls, wait_for};

/// What `/metrics` says about one family.
#[derive(Debug, Default)]
pub(super) struct Family {
    pub(super) kind: String,
    pub(super) help: String,
    pub(super) labels: BTreeSet<String>,
}

/// Every family, by name, including those that appear only after their first event.
pub(super) fn families() -> &'static BTreeMap<String, Family> {
    static FAMILIES: OnceLock<BTreeMap<String, Family>> = OnceLock::new();
    FAMILIES.get_or_init(|| parse(&scrape()))
}

fn scrape() -> String {
    let mut cluster = Cluster::new("metrics-reference", 2).with(&["--metrics=extensive"]);
    cluster.members.iter_mut().for_each(Member::start);
    cluster.members.iter().for_each(Member::wait_until_healthy);
    let member = &cluster.members[0];

    let (urls, peers) = (free_urls(2), format!("infra0={}", member.peer));
    let flags = ["--proxy=on", "--initial-cluster", &peers, "--proxy-refresh-interval=200"];
    let mut proxy = Member::new(cluster.path(), "proxy", &urls[0], &urls[1]).with(&flags);
    proxy.start();
    wait_for("a write through the proxy", || Api::V2.put(&proxy, "k", "v").ok());

    wait_for("a write", || Api::V3.put(member, "k", "v").ok());
    member.get("/readyz").expect("the member runs");
    let body = br#"{"action": "ACTIVATE", "memberID": "1", "alarm": "NOSPACE"}"#;
    let path = "/v3/maintenance/alarm";
    let alarm = Request { method: "POST", path, content_type: "application/json", body };
    let metrics = |of: &Member| of.get("/metrics").expect("it runs").text();
    let of_member = wait_for("the alarm", || {
        client::exchange(&member.client, &alarm, REQUEST_TIMEOUT).ok()?;
        Some(metrics(member)).filter(|text| text.contains("etcd_debugging_server_alarms"))
    });
    // Without any member the proxy drops requests, which gives that family its labels.
    cluster.members.iter_mut().for_each(Member::kill);
    let of_proxy = wait_for("a dropped request", || {
        proxy.get("/v2/keys/k").ok()?;
        Some(metrics(&proxy)).filter(|text| text.contains("etcd_proxy_dropped_total{"))
    });
    of_member + &of_proxy
}

fn parse(text: &str) -> BTreeMap<String, Family> {
    let mut families: Vec<(String, Family)> = Vec::new();
    for line in text.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|it| it.split_once(' ')) {
            families.push((name.into(), Family { help: help.into(), ..Family::default() }));
            continue;
        }
        let (_, family) = families.last_mut().expect("a family starts with its help");
        if let Some((_, kind)) = line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' ')) {
            family.kind = kind.into();
        } else if let Some((_, labels)) = line.split_once('{') {
            let names = labels.split("\",").filter_map(|pair| Some(pair.split_once('=')?.0));
            family.labels.extend(names.filter(|name| *name != "le").map(String::from));
        }
    }
    families.into_iter().collect()
}
