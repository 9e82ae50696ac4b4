//! Chooses the revision that a restored cluster starts at, so that clients never see one twice.

use quorra_core::backup::{self, Catalog, Fault};
use quorra_core::identity::ClusterId;

use crate::flags::Config;
use crate::jobs::backup::{Access, Location, Target};

/// A restore raises the revision by at least this much, and rounds it up to a multiple of this.
const STEP: u64 = 1_000_000_000;

/// What a restore does with the v3 revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Revisions {
    /// It is raised above every revision in the backup being restored, and in the member's `--backup-to`.
    Raised,
    /// `--bump-revision`: it is raised by at least this much more.
    Bumped(u64),
    /// `--keep-revisions`
    Kept,
}

/// How far the revision is raised.
pub(super) struct Raise {
    /// An upper bound on the revisions in the member's own backup target (`--backup-to`). Zero if that is
    /// unknown, or is the backup being restored.
    seen: u64,
    bump: u64,
    /// Set if an earlier restore of this data cannot be ruled out, so that revisions may repeat.
    pub(super) warning: Option<String>,
}

impl Raise {
    /// None if the revisions are kept. The backups of the cluster `except` are ignored.
    pub(super) fn of(
        revisions: Revisions,
        (source, access): (&Location, &Access),
        config: &Config,
        except: Option<ClusterId>,
    ) -> Option<Self> {
        let bump = match revisions {
            Revisions::Kept => return None,
            Revisions::Raised => None,
            Revisions::Bumped(amount) => Some(amount),
        };
        let advice = format!(
            "If clients have used an earlier restore of this data, revisions may repeat. Then restore \
             every host with --bump-revision {STEP}, or with that much more than the last time"
        );
        let own = config.backup.as_ref().map(|backup| &backup.location);
        let other = own.filter(|own| *own != source);
        let (seen, warning) = match other.map(|own| (own, revision_bound(own, access, except))) {
            Some((own, Err(fault))) => (0, Some(format!("cannot list {own}: {fault}. {advice}"))),
            Some((_, Ok(seen @ 1..))) => (seen, None),
            _ if bump.is_some() || own == Some(source) => (0, None),
            _ => (0, Some(format!("only restores that have backed up can be seen. {advice}"))),
        };
        Some(Self { seen, bump: bump.unwrap_or(0), warning })
    }

    /// The revision to start at, given that the restored data has none above `bound`. `None` on overflow.
    pub(super) fn above(&self, bound: i64) -> Option<i64> {
        let least = (bound.unsigned_abs().max(self.seen) + STEP).checked_add(self.bump)?;
        least.checked_next_multiple_of(STEP)?.try_into().ok()
    }
}

fn revision_bound(
    location: &Location,
    access: &Access,
    except: Option<ClusterId>,
) -> Result<u64, Fault> {
    let mut target = Target::with_access(location, None, access).map_err(Fault::Unavailable)?;
    let mut catalog = match backup::list(&mut target) {
        // Nothing was backed up yet. The first leader will create the directory.
        Err(Fault::Missing) => return Ok(0),
        files => Catalog::of_listing(&files?),
    };
    catalog.retain(|series| Some(series.cluster) != except);
    Ok(catalog.revision_bound().unsigned_abs())
}
