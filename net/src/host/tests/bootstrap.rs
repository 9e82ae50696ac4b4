//! The first commands of a new cluster.

use serde_json::json;

use super::cluster::Cluster;
use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A member that has applied a command but no cluster key looks empty in the handshake, so the leader of an
/// earlier bootstrap would continue its log.
#[test]
fn nothing_is_applied_before_the_cluster_key() {
    for peers in [&["a:1"][..], &["a:1", "b:1", "c:1"]] {
        let mut cluster = Cluster::unstarted(peers, |_, _| {});
        cluster.nodes.iter_mut().for_each(|node| node.job = SECOND);
        // The leader has to hold more forwarded writes than it has room for.
        let puts =
            Vec::from_iter((0..40 * peers.len()).map(|number| {
                cluster.send(number % peers.len(), "kv/put", &json!({ "key": "YQ==" }))
            }));
        for _ in 0..500 {
            cluster.run(SECOND / 100);
            for replica in cluster.nodes.iter().map(|node| &node.host.replica) {
                let is_used = replica.is_published()
                    || replica.cluster_version().is_some()
                    || replica.state().revision() > 1;
                assert!(!is_used || replica.state().cluster_key().is_some());
            }
        }
        for put in &puts {
            let response = cluster.response(*put);
            assert!(response["header"]["revision"].is_string(), "{response}");
        }
        for replica in cluster.nodes.iter().map(|node| &node.host.replica) {
            assert_eq!(replica.state().revision(), 1 + puts.len() as i64);
            assert!(replica.is_published() && replica.cluster_version().is_some());
        }
    }
}

/// Empty entries that were committed without the key would hide the first commands of an earlier bootstrap.
#[test]
fn the_first_leader_commits_the_cluster_key_with_its_empty_entry() {
    let mut cluster = Cluster::unstarted(&["a:1", "b:1", "c:1"], |_, _| {});
    cluster.nodes.iter_mut().for_each(|node| node.latency = SECOND / 100);
    for _ in 0..5_000 {
        cluster.run(SECOND / 1_000);
        for replica in cluster.nodes.iter().map(|node| &node.host.replica) {
            // Entries 1 to 3 add the members.
            assert!(replica.standing().applied <= 3 || replica.state().cluster_key().is_some());
        }
    }
    assert!(cluster.nodes.iter().all(|node| node.host.replica.is_published()));
}
