//! The finding `disk-hung`.

use super::{Finding, Level, Seen, span};

pub(super) fn hung_disk(seen: &Seen<'_>) -> Option<Finding> {
    let (hang, name) = (seen.disk_hang?, seen.name());
    let waited =
        span(i64::try_from(hang.seconds).unwrap_or(i64::MAX).saturating_mul(1_000_000_000));
    Some(Finding {
        id: "disk-hung",
        level: Level::Bad,
        what: format!("The disk of {name} hangs"),
        about: Some(name),
        evidence: format!("Its {} has waited for a write or fsync for {waited}.", hang.writer()),
        follows: "The member cannot store writes, so it does not count toward quorum. Check its \
                  disk before you restart any other member."
            .into(),
        mend: String::new(),
    })
}
