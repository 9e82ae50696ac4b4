//! What the leader learned about the source of a live import (the etcd cluster being copied) when it loaded
//! the source's snapshot.
//!
//! These notes are replicated, so that every later leader has them. They are encoded in [`Origin::warning`],
//! because a new field would change the replicated format. Versions up to 0.3.0 use that field only for a
//! warning about data that is not imported, and show it to the operator as it is.

use quorra_core::store::live_import::Origin;

/// Precedes each URL in the stored form, so it must not change. Earlier versions show it to the operator.
const MEMBER_URL: &str = " --import-from does not name the source's member at ";
/// Precedes [`SourceNotes::unproven_revision`] in the stored form, under the same rule.
const UNPROVEN: &str =
    " member/import-copy-*.snap may have writes that the source has lost, up to revision ";

/// See the module.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SourceNotes {
    /// One line about data that is not imported. Empty if there is none.
    pub(crate) left_behind: String,
    /// The client URLs of the source's members, if `--import-from` named none of them.
    pub(crate) member_urls: Vec<String>,
    /// The revision of the last copy that was replaced without proof that the source had all of its writes:
    /// see module `old_copy`.
    pub(crate) unproven_revision: Option<i64>,
}

impl SourceNotes {
    pub(crate) fn of(origin: &Origin) -> Self {
        let mut fields = origin.warning.split(MEMBER_URL).map(str::to_owned);
        let first = fields.next().unwrap_or_default();
        let (left_behind, revision) = first.split_once(UNPROVEN).unwrap_or((&first, ""));
        Self {
            left_behind: left_behind.into(),
            member_urls: fields.collect(),
            unproven_revision: revision.parse().ok(),
        }
    }

    pub(super) fn encode(&self) -> String {
        let unproven = self.unproven_revision.map(|revision| format!("{UNPROVEN}{revision}"));
        let first = self.left_behind.clone() + &unproven.unwrap_or_default();
        self.member_urls.iter().fold(first, |text, url| text + MEMBER_URL + url)
    }

    /// A warning that a replaced copy may have writes that the source has lost. None if there is no such copy.
    pub(crate) fn unproven_warning(&self) -> Option<String> {
        self.unproven_revision.map(|revision| {
            format!(
                "the import replaced its copy at revision {revision} with a new snapshot, and could not \
                 verify that the source still had all of that copy's writes. If the source was wiped or \
                 restored from a backup, the lost writes are only in member/import-copy-*.snap on the member \
                 that was the leader then. In that case, copy those files to another host, and keep \
                 their names. Otherwise you can delete them"
            )
        })
    }

    /// A warning that `--import-from` seems to name a load balancer. None if it names a member's own URL.
    pub(crate) fn balancer_warning(&self) -> Option<String> {
        (!self.member_urls.is_empty()).then(|| {
            format!(
                "the import began with an --import-from that names no client URL of the source's \
                 members. A load balancer that checks their health would make the switch fail, because \
                 it drops a fenced etcd. Unless you have done so, restart this cluster's members with \
                 --import-from={}",
                self.member_urls.join(",")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_fixed_and_includes_that_of_earlier_versions() {
        let cases: [(&str, &str, &[&str]); 4] = [
            ("", "", &[]),
            ("v2 keys. Use --import-from=http://a", "v2 keys. Use --import-from=http://a", &[]),
            (" --import-from does not name the source's member at http://a", "", &["http://a"]),
            (
                "v2 --import-from does not name the source's member at http://a \
                 --import-from does not name the source's member at unix://b,c",
                "v2",
                &["http://a", "unix://b,c"],
            ),
        ];
        for (stored, left_behind, urls) in cases {
            let member_urls = urls.iter().map(|url| (*url).to_owned()).collect();
            let notes = SourceNotes {
                left_behind: left_behind.into(),
                member_urls,
                unproven_revision: None,
            };
            let origin = Origin { warning: stored.into(), ..Origin::default() };
            assert_eq!(SourceNotes::of(&origin), notes);
            assert_eq!(notes.encode(), stored);
            assert_eq!(notes.balancer_warning().is_none(), urls.is_empty());
        }
    }

    /// Version 0.4.0 takes all text after the first URL's prefix for URLs.
    #[test]
    fn the_unproven_revision_is_stored_before_the_urls() {
        let stored = "v2 member/import-copy-*.snap may have writes that the source has lost, up to revision 7 \
                      --import-from does not name the source's member at http://a";
        let notes = SourceNotes {
            left_behind: "v2".into(),
            member_urls: vec!["http://a".into()],
            unproven_revision: Some(7),
        };
        assert_eq!(SourceNotes::of(&Origin { warning: stored.into(), ..Origin::default() }), notes);
        assert_eq!(notes.encode(), stored);
    }
}
