//! Steps of a production setup that look unfinished. Each may be intended, so these are info findings.

use super::{Finding, Level};
use crate::api::View;

pub(super) fn all(view: View<'_>) -> impl Iterator<Item = Finding> + use<> {
    auth_disabled(view).into_iter().chain(restored_without_backup(view))
}

fn auth_disabled(view: View<'_>) -> Option<Finding> {
    let (v3, v2) = (view.replica.state().v3_auth(), view.replica.state().v2().auth());
    // A client certificate for `root`, as `quorractl init` issues it, suggests that authentication is
    // intended. A certificate with another name may be meant only for TLS, as in Kubernetes.
    let is_called_by_root = view.identity.is_some_and(|it| it.common_name == "root");
    // With v3 authentication enabled, an unprotected v2 API is reported by the finding `open-access` instead.
    let (api, mend) = if v3.is_enabled() {
        return None;
    } else if v3.user("root").is_some() {
        ("v3", "quorractl auth enable")
    } else if v3.users().next().is_some() || is_called_by_root {
        ("v3", "quorractl auth enable --create-root --user root")
    } else if view.options.v2 && !v2.is_enabled() && v2.users().next().is_some() {
        ("v2", "")
    } else {
        return None;
    };
    let (what, evidence) = match api == "v3" && v3.users().next().is_none() {
        true => (
            "Authentication was never enabled",
            "Your certificate names root, but the cluster has no users.".into(),
        ),
        false => (
            "Users exist, but authentication is disabled",
            format!("The permissions of the {api} users are not enforced."),
        ),
    };
    Some(Finding {
        id: "auth-disabled",
        level: Level::Advice,
        about: None,
        what: what.into(),
        evidence,
        follows: "Every client that can connect may read and write every key.".into(),
        mend: mend.into(),
    })
}

fn restored_without_backup(view: View<'_>) -> Option<Finding> {
    let parent = view.replica.state().backed_up_parent()?;
    view.replica.backup_health().is_none().then(|| Finding {
        id: "restored-without-backup",
        level: Level::Advice,
        about: None,
        what: "The restored cluster is not backed up, although its parent was".into(),
        evidence: format!(
            "It was restored from a backup at revision {}, and no member has --backup-to.",
            parent.revision
        ),
        follows: "No write since then can be restored. Unless this is a drill, give every member \
                  the backup settings again."
            .into(),
        mend: String::new(),
    })
}
