//! What the operator and the service manager are told.

use quorra_core::raft::Notice;
use quorra_core::replica::StopReason;
use quorra_net::host::{Level, LogEvent};
use serde_json::Value;

use super::systemd::notify;

/// A line of the host's own.
pub(super) fn log(level: Level, line: &str) {
    log::log!(level_of(level), "{line}");
}

/// The same with fields.
pub(super) fn event(LogEvent { level, message, fields }: &LogEvent) {
    let fields = fields.iter().map(|(name, value)| match value {
        Value::String(text) => (*name, text.as_str().into()),
        Value::Bool(flag) => (*name, (*flag).into()),
        _ => {
            (*name, value.as_i64().map_or_else(|| log::kv::Value::from_display(value), Into::into))
        }
    });
    log::logger().log(
        &log::Record::builder()
            .level(level_of(*level))
            .file_static(Some(file!()))
            .line(Some(line!()))
            .args(format_args!("{message}"))
            .key_values(&Vec::from_iter(fields))
            .build(),
    );
}

/// A client has set the log's level.
pub(super) fn set_log_level(level: Level) {
    log::set_max_level(level_of(level).to_level_filter());
    log::log!(level_of(level), "the log level is {} from now on", level_of(level));
}

fn level_of(level: Level) -> log::Level {
    match level {
        Level::Error => log::Level::Error,
        Level::Warn => log::Level::Warn,
        Level::Info => log::Level::Info,
        Level::Debug => log::Level::Debug,
    }
}

/// What consensus finds worth telling.
pub(super) fn notice(notice: Notice) {
    match notice {
        Notice::Role { term, role } => {
            log::info!(term = term.0, role:? = role; "the role has changed");
        }
        // The host logs these, with the member's name.
        Notice::Leader { leader: Some(_), .. }
        | Notice::Misbehaved { .. }
        | Notice::Diverged { .. } => {}
        Notice::Leader { term, leader: None } => {
            log::warn!(term = term.0; "no leader is known");
        }
        Notice::SteppedDown { term, reason } => {
            log::warn!(term = term.0, reason; "stepped down");
        }
        Notice::Incomplete => {
            log::warn!(
                "the others remember more of this member than its data directory holds: it neither \
                 votes nor campaigns until it has caught up with a leader"
            );
        }
        // The member ends, and says why.
        Notice::Overruled { .. } => {}
        Notice::Unreadable { file, reason } => {
            log::error!(
                reason;
                "{file} does not read back as it was written: a new checkpoint will take its place, \
                 and what went before is kept until then. Check the disk"
            );
        }
        Notice::Undecided { index } => log::error!(
            index = index.0;
            "members hold different states, and no majority agrees on one: compare them"
        ),
        Notice::TimeForgotten => {
            log::info!("times to live go on from this member's wall clock");
        }
    }
}

/// Clients are served from now on.
pub(super) fn ready() {
    log::info!("ready to serve client requests");
    notify("READY=1");
}

/// The member goes.
pub(super) fn stopping(signal: &str) {
    log::info!(signal; "stopping: handing leadership over");
    notify("STOPPING=1");
}

/// Why the member ends, in one line.
pub(super) fn reason(reason: StopReason) -> String {
    match reason {
        StopReason::Asked => "asked to".into(),
        StopReason::Removed => "the member has been permanently removed from the cluster".into(),
        StopReason::Superseded => {
            "another process has started as this member since: does it run on \
             a copy of this data directory?"
                .into()
        }
        StopReason::Disk(lane, failure) => format!(
            "a write or sync of the {lane:?} lane failed ({failure:?}): what the disk holds is \
             unknown, so the member stops"
        ),
        StopReason::UnknownCommand(index) => {
            format!("the entry at index {} was written by a later version", index.0)
        }
        StopReason::Overruled(index) => format!(
            "the cluster has decided without entries that this member holds as committed, at index \
             {} and perhaps behind it: other members have lost their data. What is missing there \
             may be in this data directory: keep a copy, then remove this member and add a new one",
            index.0
        ),
    }
}
