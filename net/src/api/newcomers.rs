//! The headers that `GET /members` on the peer port adds to etcd's member list. They describe this cluster's
//! origin and progress to a member that starts without data.

use quorra_core::history::HistoryId;
use quorra_core::peer_key::PeerKey;
use quorra_core::replica::Bootstrap;

use super::View;
use crate::http::{Body, Request, Response};
use crate::procedures::{
    APPLIED, CLUSTER, HISTORY, PARENT, PROOF, RESTORED, ROOT, STARTED, WITHDRAWN, members_proof,
};

/// Adds the headers that the starting member parses with `procedures::Answer`. `key` comes from
/// `--peer-secret-file`.
pub(super) fn annotated(
    mut response: Response,
    request: &Request,
    key: Option<&PeerKey>,
    view: View<'_>,
) -> Response {
    let (replica, raft) = (view.replica, view.replica.raft());
    if response.status != 200 {
        response.headers.retain(|(name, _)| !name.eq_ignore_ascii_case(CLUSTER));
        return response.with(CLUSTER, replica.status().cluster.to_string());
    }
    // The cluster counts as started if a leader has appended an entry, whose term is then above that of the
    // bootstrap entries, or if the log begins after a snapshot, such as a restored one.
    if raft.last().term > Bootstrap::FOUNDED_BEHIND.term || raft.base().index.0 > 0 {
        response = response.with(STARTED, "true");
    }
    if replica.standing().is_restored() {
        response = response.with(RESTORED, "true");
    }
    if let Some((history, key)) = replica.state().history().zip(replica.state().cluster_key()) {
        response = response.with(ROOT, HistoryId::of_key(key).to_string());
        response = response.with(HISTORY, history.id.to_string());
    }
    if let Some(fork) = replica.state().parent() {
        response = response.with(PARENT, format!("{}/{}/{}", fork.id, fork.index.0, fork.revision));
    }
    if view.statistics.split.is_withdrawn {
        response = response.with(WITHDRAWN, "true");
    }
    if let (Some(key), Some(query), Body::Full(list)) = (key, &request.query, &response.body) {
        let proof = members_proof(key, replica.id(), query, list);
        response = response.with(PROOF, proof);
    }
    response.with(APPLIED, replica.status().applied_index.0.to_string())
}
