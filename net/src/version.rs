//! Which version of Quorra a member runs, and how it reports that to its peers.
//!
//! A *format level* is the version of the commands, snapshots and peer messages that members must agree on. A
//! member appends the highest level that it supports to `Vitals::version`, as in `0.2.0+1a2b3c4.L2`, because
//! Quorra 0.1.0 rejects new fields and messages, but accepts any version text.

use quorra_core::format::Level;

/// The version of this package.
pub const PACKAGE: &str = env!("CARGO_PKG_VERSION");

const LEVEL_PREFIX: &str = ".L";

/// The package version with the commit as build metadata: `0.2.0+1a2b3c4`.
#[must_use]
pub fn with_commit(commit: &str) -> String {
    format!("{PACKAGE}+{commit}")
}

/// The version text for peers, with the highest supported format level appended.
pub(crate) fn with_level(version: &str, supported: Level) -> String {
    format!("{version}{LEVEL_PREFIX}{supported}")
}

/// Removes the level from a version that a peer sent, and returns the highest level that both
/// members support.
pub(crate) fn take_level(version: &mut String) -> Level {
    let Some((plain, number)) = version.rsplit_once(LEVEL_PREFIX) else { return Level::One };
    let Ok(number) = number.parse::<u32>() else { return Level::One };
    version.truncate(plain.len());
    Level::of_number(number.min(Level::CURRENT.number().into())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_supports_level_one_unless_it_reports_more() {
        let rows = [
            ("0.1.0", "0.1.0", Level::One),
            ("0.2.0+1a2b3c4.L2", "0.2.0+1a2b3c4", Level::Two),
            ("9.0.0+1a2b3c4.L77", "9.0.0+1a2b3c4", Level::CURRENT),
            ("0.2.0+x.L0", "0.2.0+x", Level::One),
            ("0.2.0+x.Later", "0.2.0+x.Later", Level::One),
        ];
        for (sent, version, level) in rows {
            let mut text = sent.to_owned();
            assert_eq!((take_level(&mut text), text.as_str()), (level, version));
        }
    }
}
