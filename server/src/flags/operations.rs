//! The flags of continuous backup and of a live import.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorra_core::backup::{Policy, Retention};
use quorra_core::limits::BACKUP_PIECE_BYTES;
use quorra_core::replica::PlacementPolicy;

use super::syntax;
use super::values::Values;
use crate::jobs::backup::{self, Location};
use crate::jobs::live_import;
use crate::transport::grpc::Endpoint;
use crate::transport::tls::ClientTlsOptions;

/// For how many hours every point stays restorable if `--backup-keep` names no hours. With zero,
/// `--backup-keep=30d` would turn off point-in-time restore.
const DEFAULT_HOURS: u16 = 24;
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

fn path(values: &Values<'_>, name: &str) -> Option<PathBuf> {
    Some(values.text(name)).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Warns of each given flag that starts with `family`. The caller has found that `main`, which they need, is
/// unset.
fn warn_of_unused(values: &Values<'_>, family: &str, main: &str, warnings: &mut Vec<String>) {
    let given =
        values.0.iter().filter(|(name, value)| name.starts_with(family) && !value.is_empty());
    warnings.extend(given.map(|(name, _)| format!("--{name} has no effect without --{main}.")));
}

/// `--upgrade-finalize-after`. A negative duration is refused: it would parse as zero ("at once"), although
/// the operator probably means "never".
pub(super) fn finalize_after(values: &Values<'_>) -> Result<Option<Duration>, String> {
    let text = values.text("upgrade-finalize-after");
    match (text.as_str(), syntax::signed_duration(&text)) {
        ("", _) => Ok(Some(quorra_core::replica::FINALIZE_AFTER_DEFAULT)),
        ("never", _) => Ok(None),
        (_, Some(wait)) if !text.starts_with('-') && wait <= INTERVAL_MAX => Ok(Some(wait)),
        _ => Err(format!(
            "--upgrade-finalize-after={text} is invalid: expected never, or a duration of at most a \
             year, such as 72h or 30d"
        )),
    }
}

pub(super) fn placement(values: &Values<'_>) -> Result<PlacementPolicy, String> {
    let number = values.number("leader-priority");
    let priority = u32::try_from(number).map_err(|_| {
        format!("--leader-priority={number} is invalid: expected a number from 0 to {}", u32::MAX)
    })?;
    let policy = PlacementPolicy::new(values.boolean("leader-placement"), priority);
    Ok(policy.with_election_advance(values.boolean("initial-election-tick-advance")))
}

pub(super) fn backup(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<backup::Settings>, String> {
    let url = values.text("backup-to");
    if url.is_empty() {
        warn_of_unused(values, "backup-", "backup-to", warnings);
        return Ok(None);
    }
    let location = Location::parse(without_stray_text(&url, warnings))
        .map_err(|reason| format!("--backup-to: {reason}"))?;
    if matches!(&location, Location::Directory(path) if path.is_relative()) {
        warnings.push(format!(
            "--backup-to={location} is a local directory below the working directory. For a \
             bucket, begin it with s3://, gs:// or az://."
        ));
    }
    let interval = |name| {
        let interval =
            Some(values.duration(name)).filter(|it| (INTERVAL_MIN..=INTERVAL_MAX).contains(it));
        interval.ok_or_else(|| format!("--{name} must be between 100ms and a year"))
    };
    let spool_bytes =
        crate::util::units::size(&values.text("backup-spool")).and_then(|it| it.try_into().ok());
    let policy = Policy {
        target: location.to_string(),
        full_interval: interval("backup-every")?,
        log_interval: interval("backup-log-every")?,
        spool_bytes: spool_bytes.ok_or("--backup-spool must not be negative")?,
        piece_bytes: BACKUP_PIECE_BYTES,
    };
    let keep = values.text("backup-keep");
    let retention = retention(&keep).ok_or_else(|| {
        format!("--backup-keep={keep} is invalid: expected hours, days and weeks, each at most once, such as 24h,7d,5w")
    })?;
    Ok(Some(backup::Settings {
        location,
        access: backup::Access {
            use_metadata_service: values.boolean("backup-use-metadata-service"),
        },
        key_file: path(values, "backup-key-file"),
        policy,
        retention,
        verify_interval: interval("backup-verify-every")?,
        allows_plaintext: values.boolean("backup-allow-plaintext"),
    }))
}

/// Strips the white space and trailing comment that an env file can leave in `--backup-to`. If backups may
/// already exist under the unstripped name, that name is kept.
fn without_stray_text<'a>(url: &'a str, warnings: &mut Vec<String>) -> &'a str {
    let mut comments = url.match_indices(['#', ';']).map(|(at, _)| &url[..at]);
    let head = comments.find(|it| it.ends_with(char::is_whitespace)).unwrap_or(url);
    let clean = head.trim();
    let Some(location) = Location::parse(clean).ok().filter(|_| clean != url) else { return url };
    let odd = &url[..url[head.len()..].find('/').map_or(url.len(), |at| head.len() + at)];
    let is_kept = match location {
        Location::Directory(_) => Path::new(odd.trim_start_matches("file://")).exists(),
        _ => Location::parse(url).is_ok(),
    };
    let effect = if is_kept { "counts as part of the target's name" } else { "is ignored" };
    warnings.push(format!(
        "--backup-to has white space or a comment beside {location}, which {effect}."
    ));
    if is_kept { url } else { clean }
}

fn retention(text: &str) -> Option<Retention> {
    let mut counts = [None; 3];
    for part in text.split(',').map(str::trim) {
        let unit = ['h', 'd', 'w'].into_iter().position(|unit| part.ends_with(unit))?;
        let count: u16 = part[..part.len() - 1].parse().ok()?;
        counts[unit].replace(count).is_none().then_some(())?;
    }
    counts[0].get_or_insert(DEFAULT_HOURS);
    let [hours, days, weeks] = counts.map(Option::unwrap_or_default);
    Some(Retention {
        window: Duration::from_secs(3_600) * hours.into(),
        days: days.into(),
        weeks: weeks.into(),
    })
}

pub(super) fn import(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<live_import::Settings>, String> {
    let urls = values.list("import-from");
    if urls.is_empty() {
        warn_of_unused(values, "import-", "import-from", warnings);
        return Ok(None);
    }
    if urls.iter().any(|url| url.contains('@')) {
        return Err("--import-from must not contain a password. Use --import-password-file".into());
    }
    let files = ["import-cacert", "import-cert", "import-key"].map(|name| path(values, name));
    let scheme = if files.iter().any(Option::is_some) { "https" } else { "http" };
    let endpoints: Result<_, _> = urls.iter().map(|url| Endpoint::parse(url, scheme)).collect();
    let [trusted_ca_file, cert_file, key_file] = files;
    Ok(Some(live_import::Settings {
        endpoints: endpoints.map_err(|reason| format!("--import-from: {reason}"))?,
        tls: ClientTlsOptions {
            trusted_ca_file,
            cert_file,
            key_file,
            ..ClientTlsOptions::default()
        },
        user: values.text("import-user"),
        password_file: path(values, "import-password-file"),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_takes_each_unit_once() {
        let day = Duration::from_secs(24 * 3_600);
        assert_eq!(retention("24h, 7d,5w"), Some(Retention { window: day, days: 7, weeks: 5 }));
        assert_eq!(retention("30d"), Some(Retention { window: day, days: 30, weeks: 0 }));
        assert_eq!(retention("0h,2w"), Some(Retention { weeks: 2, ..Retention::default() }));
        for wrong in ["", "7", "1d,2d", "-1h", "1m", "24h,", "99999h", "h"] {
            assert_eq!(retention(wrong), None, "{wrong}");
        }
    }
}
