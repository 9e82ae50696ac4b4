//! Compares a running cluster with `--initial-cluster`. That may need host names resolved.

use quorra_core::replica::Bootstrap;
use quorra_core::store::membership::Member;
use quorra_net::procedures::Running;

use super::PEER_TIMEOUT;
use super::initial_cluster::same_addresses;
use crate::bootstrap::replacement::ask_peers;
use crate::flags::Config;
use crate::transport::client::Request;
use crate::transport::tls::ClientTls;
use crate::transport::urls::Url;

/// Refuses to join these peers if one of them runs etcd. Only etcd responds to `/raft/probing` with 200.
pub(crate) fn check_not_etcd(
    config: &Config,
    first: &Bootstrap,
    peers: &[String],
    tls: Option<&ClientTls>,
) -> Result<(), String> {
    let probe = Request { method: "GET", path: "/raft/probing", content_type: "", body: b"" };
    let ask = || ask_peers(peers, &probe, "", config.local_address, tls, PEER_TIMEOUT);
    if first.members.is_empty() && ask().iter().flatten().any(|answer| answer.status == 200) {
        let text = "incompatible with current running cluster: its members run etcd, and etcd and \
                    Quorra members cannot be in one cluster. To migrate, restore a snapshot on all \
                    members";
        return Err(super::advising(config, text.into()));
    }
    Ok(())
}

/// Pairs each running member with its entry in `--initial-cluster`, by peer URLs. Returns the running
/// members, with the names from those entries.
pub(super) fn match_members(running: &Running, listed: &[Member]) -> Result<Vec<Member>, String> {
    let listed = split_unnamed(running, listed);
    if listed.len() != running.members.len() {
        return Err("member count is unequal".into());
    }
    let mut unmatched: Vec<&Member> = listed.iter().collect();
    let mut matched = Vec::new();
    for member in &running.members {
        let mut last = String::new();
        let position = unmatched.iter().position(|candidate| {
            same_members(candidate, member).map_err(|reason| last = reason).is_ok()
        });
        let Some(position) = position else {
            return Err(format!(
                "PeerURLs: no match found for existing member ({}, [{}]), last resolver \
                     error ({last})",
                member.id,
                member.peer_urls.join(" ")
            ));
        };
        let name = unmatched.remove(position).name.clone();
        matched.push(Member { name, ..member.clone() });
    }
    Ok(matched)
}

/// All `=URL` entries of a list parse as one member without a name. This separates them into
/// the running members that have those URLs; any other URLs stay together.
fn split_unnamed(running: &Running, listed: &[Member]) -> Vec<Member> {
    let mut listed = listed.to_vec();
    let Some(at) = listed.iter().position(|it| it.name.is_empty()) else { return listed };
    let mut unnamed = listed.remove(at);
    for member in &running.members {
        if member.peer_urls.iter().all(|url| unnamed.peer_urls.contains(url)) {
            unnamed.peer_urls.retain(|url| !member.peer_urls.contains(url));
            listed.push(Member { peer_urls: member.peer_urls.clone(), ..unnamed.clone() });
        }
    }
    listed.extend((!unnamed.peer_urls.is_empty()).then_some(unnamed));
    listed
}

fn same_members(left: &Member, right: &Member) -> Result<(), String> {
    if left.peer_urls == right.peer_urls {
        return Ok(());
    }
    let urls = |member: &Member| Url::parse_list(&member.peer_urls.join(","));
    same_addresses(&urls(left)?, &urls(right)?)
}

#[cfg(test)]
mod tests {
    use quorra_core::identity::MemberId;
    use quorra_net::procedures::{Answer, HttpAnswer};

    use super::*;

    fn running() -> Running {
        let body = r#"[
            {"id":11,"peerURLs":["http://10.0.0.1:1"],"name":"x","clientURLs":["http://10.0.0.1:2"]},
            {"id":12,"peerURLs":["http://10.0.0.2:1"],"name":"","clientURLs":null}]"#;
        let headers = vec![("x-etcd-cluster-id".to_string(), "2a".to_string())];
        match Answer::read(&Ok(HttpAnswer { status: 200, headers, body: body.into() })) {
            Answer::Member(running) => running,
            other => panic!("what etcd's peers answer is read as {other:?}"),
        }
    }

    fn listed(urls: &[&str]) -> Vec<Member> {
        let member = |(position, url): (usize, &&str)| Member {
            id: MemberId(0),
            name: format!("n{position}"),
            peer_urls: vec![(*url).to_string()],
            client_urls: Vec::new(),
            is_learner: false,
        };
        urls.iter().enumerate().map(member).collect()
    }

    #[test]
    fn running_members_keep_their_ids_and_get_the_listed_names() {
        let matched =
            match_members(&running(), &listed(&["http://10.0.0.2:1", "http://10.0.0.1:1"]))
                .expect("the same URLs in another order");
        let pairs: Vec<_> = matched.iter().map(|member| (member.id.0, &*member.name)).collect();
        assert_eq!(pairs, [(11, "n1"), (12, "n0")]);
    }

    #[test]
    fn lists_that_do_not_match_the_cluster_are_refused() {
        assert_eq!(
            match_members(&running(), &listed(&["http://10.0.0.1:1"])),
            Err("member count is unequal".into())
        );
        let error = match_members(&running(), &listed(&["http://10.0.0.1:1", "http://10.0.0.3:1"]))
            .expect_err("10.0.0.2 is not listed");
        assert_eq!(
            error,
            "PeerURLs: no match found for existing member (c, [http://10.0.0.2:1]), last resolver \
             error (resolved urls: \"http://10.0.0.3:1\" != \"http://10.0.0.2:1\")"
        );
    }

    #[test]
    fn several_unnamed_entries_match_several_members() {
        let matched = |list| {
            let listed = crate::bootstrap::InitialCluster::parse(list)?.members("token")?;
            match_members(&running(), &listed)
                .map(|it| it.iter().map(|m| m.id.0).collect::<Vec<_>>())
        };
        assert_eq!(matched("=http://10.0.0.2:1,=http://10.0.0.1:1"), Ok(vec![11, 12]));
        assert_eq!(
            matched("=http://10.0.0.1:1,=http://10.0.0.2:1,=http://10.0.0.3:1"),
            Err("member count is unequal".into())
        );
    }
}
