//! `backup status`: could the cluster be restored now, and to when?

use std::io::Write;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorra::jobs::backup::{short_time, timestamp};
use quorra_core::backup::{Goal, PointName};
use quorra_core::time::WallTime;
use quorra_net::proto::insight::{FindingsRequest, FindingsResponse};
use serde_json::json;

use super::{BAD_ARGUMENTS, Client, Contents, ERROR, Kind, failed, status};
use crate::failure::{Failure, Outcome};
use crate::flags::Flags;
use crate::go;
use crate::restore_point::{self, show};

/// The IDs of the `doctor` findings with which a restore may fail, lack writes, or need the operator to
/// choose between the backups of several clusters.
const OBSTACLES: [&str; 3] = ["backup-old", "backup-damaged", "backup-other-history"];

#[derive(Default)]
struct Readiness {
    source: String,
    now: WallTime,
    from: Option<WallTime>,
    /// None if nothing is known to be restorable.
    until: Option<WallTime>,
    /// The backup's last restorable point. Known only if this command has restored it in memory.
    point: Option<PointName>,
    /// When the leader last read all files of the backup.
    verified: Option<WallTime>,
    warnings: Vec<String>,
    problems: Vec<String>,
}

pub(super) fn run(flags: &Flags<'_>, is_json: bool, out: &mut dyn Write) -> Outcome {
    let found = match flags.arguments()[..] {
        [source] => Readiness::of_target(source, flags)?,
        [] if flags.text("series").or_else(|| flags.text("backup-key-file")).is_some() => {
            return Err(failed(BAD_ARGUMENTS, "--series and --backup-key-file need a SOURCE"));
        }
        [] => Readiness::of_cluster(&Client::open(flags, out)?)?,
        _ => return Err(failed(BAD_ARGUMENTS, "backup status takes at most one backup")),
    };
    match is_json {
        true => writeln!(out, "{}", found.json())?,
        false => found.print(out)?,
    }
    match found.until.is_some() && found.problems.is_empty() {
        true => Ok(()),
        false => Err(failed(ERROR, "the backup needs attention")),
    }
}

impl Readiness {
    fn of_target(source: &str, flags: &Flags<'_>) -> Result<Self, Failure> {
        let wanted = restore_point::wanted(source, Goal::Latest, flags)?;
        let contents = Contents::read(source.into(), "", false, flags)?;
        let loaded = wanted.load_with(&restore_point::access(flags)?, None);
        show("");
        let now = WallTime(0) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let unknown = Self { source: source.into(), now, ..Self::default() };
        Ok(match loaded {
            Err(refusal) => Self { problems: vec![refusal], ..unknown },
            Ok(end) => {
                let (from, problems) =
                    end.name.map(|name| contents.window_of(name)).unwrap_or_default();
                let until = end.complete_until.or(end.time);
                Self { from, until, point: end.name, warnings: end.warnings, problems, ..unknown }
            }
        })
    }

    fn of_cluster(client: &Client) -> Result<Self, Failure> {
        let status = status(client, false)?;
        let called = client.call("quorra.Insight/Findings", &FindingsRequest {}, Kind::Read);
        let FindingsResponse { findings, .. } = called.map_err(Failure::of_admin_call)?;
        let time = |millis: i64| (millis > 0).then(|| WallTime(millis.saturating_mul(1_000_000)));
        let window = status.window.unwrap_or_default();
        let (mut problems, mut warnings) = (Vec::new(), Vec::new());
        for finding in findings.iter().filter(|it| it.id.starts_with("backup-")) {
            let list =
                if OBSTACLES.contains(&&*finding.id) { &mut problems } else { &mut warnings };
            let text = format!("{}. {}", finding.what, finding.evidence.trim_end_matches('.'));
            list.push(go::visible(&text));
        }
        if problems.is_empty() && (status.series.is_empty() || window.until == 0) {
            problems.push(
                "no leader reports a backup. To check the target itself, give it as SOURCE".into(),
            );
        }
        Ok(Self {
            source: status.target,
            now: time(status.now).unwrap_or_default(),
            from: time(window.from),
            until: time(window.until),
            point: None,
            verified: time(window.verified),
            warnings,
            problems,
        })
    }

    fn age(&self, time: WallTime) -> Duration {
        Duration::from_secs(self.now.0.saturating_sub(time.0).max(0).unsigned_abs() / 1_000_000_000)
    }

    /// True if a restore in memory has succeeded, or if the cluster reports a restorable time and no problem.
    fn is_restorable(&self) -> bool {
        self.point.is_some() || self.until.is_some() && self.problems.is_empty()
    }

    fn json(&self) -> serde_json::Value {
        json!({
            "source": self.source, "restorable": self.is_restorable(),
            "from": self.from.map(timestamp), "to": self.until.map(timestamp),
            "age_seconds": self.until.map(|until| self.age(until).as_secs()),
            "point": self.point.map(|point| point.to_string()), "verified": self.verified.map(timestamp),
            "warnings": self.warnings, "problems": self.problems,
        })
    }

    fn print(&self, out: &mut dyn Write) -> Outcome {
        let verdict = if self.is_restorable() { "is possible" } else { "is in doubt" };
        writeln!(out, "A restore from {} {verdict}.", go::visible(&self.source))?;
        let times = [
            ("Complete until", self.until),
            ("Without a gap since", self.from),
            ("Verified by the leader at", self.verified),
        ];
        for (label, time) in times {
            let Some(time) = time else { continue };
            let age = humantime::format_duration(self.age(time));
            writeln!(out, "  {label} {} ({age} ago)", short_time(time))?;
        }
        if let Some(point) = self.point {
            writeln!(out, "  Its end was read and verified: --at-point {point}")?;
        }
        self.warnings.iter().try_for_each(|warning| writeln!(out, "Warning: {warning}."))?;
        Ok(self.problems.iter().try_for_each(|problem| writeln!(out, "Problem: {problem}"))?)
    }
}
