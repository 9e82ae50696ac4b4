//! Log messages for the operator.
//!
//! They come from the *replica* (Raft and the stores) and from the *host* (the protocol logic around it).

use quorra_core::disk::{DiskFailure, Lane};
use quorra_core::raft::Notice;
use quorra_core::replica::StopReason;
use quorra_net::host::{Level, LogEvent};
use serde_json::Value;

/// Logs a message from the host.
pub(super) fn log(level: Level, line: &str) {
    log::log!(level_of(level), "{line}");
}

/// Logs a message from the host with structured fields.
pub(super) fn event(LogEvent { level, message, fields }: &LogEvent) {
    if level_of(*level) > log::max_level() {
        return;
    }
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
            .target(module_path!())
            .file_static(Some(file!()))
            .line(Some(line!()))
            .args(format_args!("{message}"))
            .key_values(&Vec::from_iter(fields))
            .build(),
    );
}

/// Changes the log level at a client's request.
pub(super) fn set_log_level(level: Level) {
    log::set_max_level(level_of(level).to_level_filter());
    log::log!(level_of(level), "changed the log level to {}", level_of(level));
}

fn level_of(level: Level) -> log::Level {
    match level {
        Level::Error => log::Level::Error,
        Level::Warn => log::Level::Warn,
        Level::Info => log::Level::Info,
        Level::Debug => log::Level::Debug,
    }
}

/// Logs a notice from the replica.
pub(super) fn notice(notice: Notice) {
    match notice {
        Notice::Role { term, role } => {
            log::info!(term = term.0, role:? = role; "changed Raft role");
        }
        // The host logs these, with the member's name.
        Notice::Leader { leader: Some(_), .. }
        | Notice::Misbehaved { .. }
        | Notice::Diverged { .. } => {}
        Notice::Leader { term, leader: None } => {
            log::warn!(term = term.0; "no leader is known");
        }
        Notice::SteppedDown { term, reason } => {
            log::warn!(term = term.0, reason; "stepped down as leader");
        }
        Notice::Incomplete => {
            log::warn!(
                "this member has lost log entries that it had acknowledged, so its data directory \
                 may be an old copy. It does not vote or campaign until it has caught up with a \
                 leader"
            );
        }
        Notice::Overruled { index, .. } => {
            log::error!(
                index = index.0;
                "this member has committed entries that the leader lacks. It serves no clients, and \
                 exits once it has recorded that. If its disk is full, free some space"
            );
        }
        Notice::Unreadable { file, reason } => {
            log::error!(
                reason;
                "{file} failed verification after it was written. A new snapshot will replace it. \
                 Check the disk"
            );
        }
        Notice::Undecided { index } => log::error!(
            index = index.0;
            "the members have different state hashes, and no quorum agrees on one. Back up every \
             member, and compare them with \"quorractl endpoint hashkv --cluster\""
        ),
        Notice::Repaired => log::info!(
            "self-repair is complete: this member has fetched its data from the leader, and votes \
             and serves again"
        ),
        Notice::RepairStalled => log::error!(
            "self-repair has found no leader to fetch the data from. Start the other members. If \
             no quorum of them is intact, no leader can be elected: then use --force-new-cluster \
             on an intact member. If all members are repairing, stop them, run \"quorractl \
             snapshot save --data-dir DIR --salvage FILE\" for each, and restore the newest \
             snapshot. Do not delete any data directory"
        ),
        Notice::RepairBlocked { reason } => log::error!(
            "this member cannot repair itself: {reason}. It keeps its state and does not catch up. \
             Check the disk and its free space, and export and delete the states in \
             member/set-aside: \"quorractl doctor\" prints the commands"
        ),
        Notice::TimeForgotten => {
            log::info!(
                "the cluster clock is not known, so TTLs continue from this member's wall clock"
            );
        }
    }
}

/// Logs that the member is ready to serve clients.
pub(super) fn ready() {
    // Testcontainers and start scripts wait for these lines of etcd.
    log::info!(service = "", status = "SERVING"; "grpc service status changed");
    log::info!("ready to serve client requests");
}

/// Logs the start of a graceful shutdown.
pub(super) fn stopping(signal: &str) {
    log::info!(signal; "stopping, and transferring leadership first if this member is the leader");
}

/// Why the member exits, in one line.
pub(super) fn reason(reason: StopReason) -> String {
    match reason {
        StopReason::Asked => "a shutdown was requested".into(),
        StopReason::Removed => "the member has been permanently removed from the cluster".into(),
        StopReason::Superseded => {
            "another process has started with this member's ID. Check whether it runs on a copy \
             of this data directory, and keep only one of the two"
                .into()
        }
        StopReason::Disk(lane, failure) => {
            let operation = match lane {
                Lane::Log => "a write or fsync of the WAL",
                Lane::Bulk => {
                    "a write or fsync of a snapshot or a new WAL segment, or a read of a snapshot,"
                }
            };
            let cause = match failure {
                DiskFailure::Full => "no space left on device",
                DiskFailure::Io => "I/O error",
            };
            format!(
                "{operation} failed ({cause}), so the member exits. Check the \
                 disk and restart the member"
            )
        }
        StopReason::UnknownCommand(index) => {
            format!(
                "entry {} was written by a newer version of Quorra. Upgrade this member",
                index.0
            )
        }
        StopReason::ImportTooLate => {
            "--import-from needs a new cluster, but the other members have accepted writes without \
             that flag. To keep their data, remove the flag. To import, give it to all members, and \
             start them with empty data directories"
                .into()
        }
        StopReason::Overruled(index) => format!(
            "the leader's log conflicts with entries that this member has committed, at or before \
             index {}, because other members have lost their data. This data directory may hold the \
             only copy of those writes. Export them with \"quorractl snapshot save --data-dir\", \
             then remove this member and add a new one",
            index.0
        ),
    }
}
