//! Recognizes a member's own cluster, even if that has other IDs than the member's flags give.
//!
//! A member without data must not bootstrap while its cluster runs: two such members would form an
//! empty cluster at the same addresses. Only a new `--initial-cluster-token` asks for that.

use quorra_core::identity::{ClusterId, MemberId};

use super::running::Running;

/// The bits of a restored cluster's ID that depend on the token alone.
const TOKEN_BITS: u64 = (1 << 24) - 1;

/// The ID of a restored cluster, which its token can recognize.
pub(super) fn restored_id(id: ClusterId, token: &str) -> ClusterId {
    ClusterId(id.0 & !TOKEN_BITS | MemberId::of_bootstrap(&[], token).0 & TOKEN_BITS)
}

/// Whether `quorractl restore` has made this cluster with this token.
pub(super) fn is_restored(running: &Running, token: &str) -> bool {
    restored_id(running.cluster, token) == running.cluster
}

/// Whether one of its members was bootstrapped with this token, whatever the member list was then.
pub(super) fn is_bootstrapped(running: &Running, token: &str) -> bool {
    running
        .members
        .iter()
        .any(|member| member.id == MemberId::of_bootstrap(&member.peer_urls, token))
}

#[cfg(test)]
mod tests {
    use quorra_core::store::membership::Member;

    use super::*;

    #[test]
    fn a_cluster_is_recognized_only_by_its_own_token() {
        let peer_urls = vec!["http://10.0.0.1:2380".to_owned()];
        let id = MemberId::of_bootstrap(&peer_urls, "first");
        let member =
            Member { id, name: "a".into(), peer_urls, client_urls: vec![], is_learner: false };
        let running =
            Running { cluster: restored_id(ClusterId(u64::MAX), "second"), members: vec![member] };
        assert!(is_bootstrapped(&running, "first") && !is_bootstrapped(&running, "second"));
        assert!(is_restored(&running, "second") && !is_restored(&running, "first"));
    }
}
