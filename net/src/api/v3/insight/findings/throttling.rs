//! The finding `client-limited`.

use super::{Duration, Finding, Level, Standing, View};

const RECENT: Duration = Duration::from_secs(60);

/// The finding does not name the limited client, because every user may read findings.
pub(super) fn client_limited(standing: &Standing<'_>, view: View<'_>) -> Option<Finding> {
    view.statistics.throttled.last().filter(|last| view.now.monotonic.since(*last) < RECENT)?;
    let name = standing.name(view.replica.id());
    Some(Finding {
        id: "client-limited",
        level: Level::Advice,
        what: format!("A limit is slowing a client of {name}"),
        about: Some(name),
        evidence: "Requests were delayed or refused in the last minute.".into(),
        follows: "\"quorractl limit list\" shows which limit it is. Raise or delete it if this is \
                  not intended."
            .into(),
        mend: String::new(),
    })
}
