//! The finding `upgrade-pending`.

use super::{Finding, Level};
use crate::api::View;
use crate::api::v3::upgrade;

pub(super) fn pending(view: View<'_>) -> Option<Finding> {
    if !view.replica.levels().awaits_finalization(view.replica.state()) {
        return None;
    }
    let status = upgrade::status(view);
    let (level, supported) = (status.level, status.supported_level);
    let command = "quorractl upgrade finalize";
    Some(Finding {
        id: "upgrade-pending",
        level: Level::Advice,
        about: None,
        what: "The upgrade is not finalized".into(),
        evidence: format!(
            "The cluster uses format level {level}, and this version supports level {supported}. {}",
            status.outlook()
        ),
        follows: format!(
            "Until then, members can return to the previous version, and these protections wait: {}.",
            status.waiting.join("; ")
        ),
        mend: if status.obstacles().is_empty() { command.into() } else { String::new() },
    })
}
