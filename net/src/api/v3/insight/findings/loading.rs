//! The finding `snapshot-loading`. Only the loading member can report it, because to its peers it seems to
//! have applied the snapshot already.

use super::{Finding, Level, Standing};
use crate::api::View;

pub(super) fn snapshot_loading(standing: &Standing<'_>, view: View<'_>) -> Option<Finding> {
    let name = view.replica.is_loading_snapshot().then(|| standing.name(view.replica.id()))?;
    Some(Finding {
        id: "snapshot-loading",
        level: Level::Warn,
        what: format!("{name} is loading a snapshot"),
        about: Some(name),
        evidence: "It had fallen behind the leader's log.".into(),
        follows: "Its reads and watches wait until the snapshot is loaded.".into(),
        mend: String::new(),
    })
}
