//! `--log-level`, `--log-outputs` and the other logging flags.

use std::time::Duration;

use log::LevelFilter;
use quorra_net::host::{AuditLevel, SlowThresholds};
use rustix::fs::{Dev, FileType, fstat, stat};

use super::values::Values;
use crate::telemetry::logging::{self, AuditSettings, Format, Output, Rotation};

/// Reads the logging flags. A flag of etcd 3.4 is used only if its replacement is unset.
pub(super) fn read(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<logging::Settings, String> {
    let level = values.text("log-level");
    let level = logging::level(&level).ok_or_else(|| {
        format!("unrecognized level: {level:?}: --log-level must be debug, info, warn or error")
    })?;
    let outputs = match values.text("log-outputs") {
        unsaid if unsaid == "default" => values.text("log-output"),
        said => said,
    };
    let outputs = Output::parse_list(&outputs)?;
    let rotates = values.boolean("enable-log-rotation");
    let files = outputs.iter().filter(|output| matches!(output, Output::File(_))).count();
    if rotates
        && (files > 1 || (files == 0 && outputs.len() == 1 && values.text("audit-log").is_empty()))
    {
        let reason = "--log-outputs requires a single file path when --enable-log-rotation is set";
        return Err(reason.into());
    }
    let rotation =
        rotates.then(|| Rotation::read(&values.text("log-rotation-config-json"), warnings));
    Ok(logging::Settings {
        level: if values.boolean("debug") { LevelFilter::Debug } else { level },
        format: match values.text("log-format").as_str() {
            "console" => Format::Console,
            _ => Format::Json,
        },
        outputs,
        rotation: rotation.transpose()?,
    })
}

/// The device and inode of an output that is a pipe.
fn pipe_of(output: &Output) -> Option<(Dev, u64)> {
    let status = match output {
        Output::Stdout => fstat(std::io::stdout()),
        Output::Stderr => fstat(std::io::stderr()),
        Output::File(path) => stat(path),
    };
    let fifo = status.ok().filter(|it| FileType::from_raw_mode(it.st_mode) == FileType::Fifo)?;
    Some((fifo.st_dev, fifo.st_ino))
}

pub(super) fn audit(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<AuditSettings>, String> {
    let path = values.text("audit-log");
    let word = path.to_ascii_lowercase();
    // A path below `~/` gets the same warning as in every other flag.
    let has_tilde = path.starts_with('~') && !path.starts_with("~/");
    if matches!(word.as_str(), "true" | "on" | "yes" | "1" | "enabled") || has_tilde {
        warnings.push(format!(
            "--audit-log={path} names a file in the working directory. Give the full path of a file, \
             stdout or off. If that is the file's name, write ./{path}"
        ));
    }
    if matches!(word.as_str(), "" | "false" | "off" | "no" | "0" | "disabled" | "none") {
        if values.0.contains_key("audit-level") {
            warnings.push("--audit-level has no effect without --audit-log.".into());
        }
        return Ok(None);
    }
    let (output, log) = (Output::parse(&path), read(values, &mut Vec::new())?);
    if log.outputs.contains(&output) {
        return Err(format!(
            "--audit-log={path} is also in --log-outputs. Give it a file of its own"
        ));
    }
    if pipe_of(&output).is_some_and(|pipe| log.outputs.iter().any(|it| pipe_of(it) == Some(pipe))) {
        return Err(format!(
            "--audit-log={path} is the same pipe as the member's log, so a slow reader would delay \
             requests. Give it a file or a pipe of its own"
        ));
    }
    let level = match values.text("audit-level").as_str() {
        "admin" => AuditLevel::Admin,
        "all" => AuditLevel::All,
        _ => AuditLevel::Writes,
    };
    Ok(Some(AuditSettings { output, level, rotation: log.rotation }))
}

/// Reads the durations above which a request or an apply is logged as slow. Zero means the default.
pub(super) fn slow_thresholds(values: &Values<'_>) -> SlowThresholds {
    let threshold = |name: &str, default| {
        let old = format!("experimental-{name}");
        let given = values.duration(if values.0.contains_key(name) { name } else { &old });
        if given.is_zero() { Duration::from_millis(default) } else { given }
    };
    SlowThresholds {
        request: threshold("warning-unary-request-duration", 300),
        apply: threshold("warning-apply-duration", 100),
    }
}
