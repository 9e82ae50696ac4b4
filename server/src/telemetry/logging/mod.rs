//! Logging, as JSON lines with etcd's keys, or in the console format. Below, `->` stands for a tab.
//!
//! ```text
//! {"level":"info","ts":"2026-01-02T03:04:05.678Z","caller":"start/mod.rs:9","msg":"stopped","by":"us"}
//! 2026-01-02T03:04:05.678Z -> info -> start/mod.rs:9 -> stopped -> {"by":"us"}
//! ```

mod audit;
mod settings;
mod sink;

use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use log::kv::{Error, Key, Value, VisitSource};
use log::{Level, LevelFilter, Log, Metadata, Record};

pub use audit::AuditSettings;
pub(crate) use audit::AuditWriter;
pub use settings::{Format, Output, Rotation, Settings};
use sink::Sink;

use crate::util::redaction;

struct Logger {
    format: Format,
    sinks: Mutex<Vec<Sink>>,
}

/// Installs the logger, and a panic hook that logs and aborts. A broken invariant in one thread must not
/// leave the rest of the member running.
///
/// # Errors
/// A file cannot be opened.
pub fn start(settings: &Settings) -> Result<(), String> {
    let open = |output| Sink::open(output, settings.rotation.as_ref());
    let sinks = settings.outputs.iter().map(open).collect::<Result<_, _>>()?;
    let logger = Logger { format: settings.format, sinks: Mutex::new(sinks) };
    if log::set_boxed_logger(Box::new(logger)).is_ok() {
        log::set_max_level(settings.level);
        std::panic::set_hook(Box::new(|panic| {
            log::error!("panic: {panic}");
            std::process::abort();
        }));
    }
    Ok(())
}

/// The log target for the error that ends the process. It selects etcd's `fatal` level, which scripts look
/// for.
pub const FATAL: &str = "fatal";

/// Reads `--log-level` as etcd spells it, in capitals or not.
#[must_use]
pub fn level(name: &str) -> Option<LevelFilter> {
    Some(match name.to_ascii_lowercase().as_str() {
        "debug" => LevelFilter::Debug,
        "" | "info" => LevelFilter::Info,
        "warn" | "warning" => LevelFilter::Warn,
        "error" | "dpanic" | "panic" | "fatal" => LevelFilter::Error,
        _ => return None,
    })
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= log::max_level()
    }

    fn log(&self, record: &Record<'_>) {
        // What libraries log is not meant for operators, and may hold signed URLs.
        if record.module_path().is_some_and(|path| !path.starts_with("quorra")) {
            return;
        }
        if self.enabled(record.metadata()) {
            let line = line(self.format, record, SystemTime::now());
            let mut sinks = self.sinks.lock().unwrap_or_else(PoisonError::into_inner);
            sinks.iter_mut().for_each(|sink| sink.write(line.as_bytes()));
        }
    }

    fn flush(&self) {}
}

fn line(format: Format, record: &Record<'_>, now: SystemTime) -> String {
    let level = match record.level() {
        Level::Error if record.target() == FATAL => "fatal",
        Level::Error => "error",
        Level::Warn => "warn",
        Level::Info => "info",
        Level::Debug | Level::Trace => "debug",
    };
    let time = humantime::format_rfc3339_millis(now);
    let mut fields = Fields(String::new());
    if record.key_values().visit(&mut fields).is_err() {
        fields.add("fields", &serde_json::Value::from("lost"));
    }
    let (fields, caller) = (fields.0, caller(record));
    let message = redaction::urls(&record.args().to_string());
    match format {
        Format::Json => {
            let message = serde_json::Value::from(message);
            let caller = serde_json::Value::from(caller);
            format!(
                "{{\"level\":\"{level}\",\"ts\":\"{time}\",\"caller\":{caller},\
                 \"msg\":{message}{fields}}}\n"
            )
        }
        Format::Console => {
            let message = message.replace('\n', "\\n");
            match fields.strip_prefix(',') {
                Some(fields) => format!("{time}\t{level}\t{caller}\t{message}\t{{{fields}}}\n"),
                None => format!("{time}\t{level}\t{caller}\t{message}\n"),
            }
        }
    }
}

/// The source location in zap's format, `directory/file:line`.
fn caller(record: &Record<'_>) -> String {
    let file = record.file().unwrap_or_default();
    let start = file.rmatch_indices('/').nth(1).map_or(0, |(slash, _)| slash + 1);
    format!("{}:{}", &file[start..], record.line().unwrap_or_default())
}

/// A record's fields as JSON members, each preceded by a comma.
struct Fields(String);

impl Fields {
    fn add(&mut self, key: &str, value: &serde_json::Value) {
        self.0.push_str(&format!(",{}:{value}", serde_json::Value::from(key)));
    }
}

impl<'a> VisitSource<'a> for Fields {
    fn visit_pair(&mut self, key: Key<'a>, value: Value<'a>) -> Result<(), Error> {
        let value = match (value.to_bool(), value.to_u64(), value.to_i64()) {
            (Some(flag), _, _) => flag.into(),
            (_, Some(number), _) => number.into(),
            (_, _, Some(number)) => number.into(),
            _ => redaction::urls(&value.to_string()).into(),
        };
        self.add(key.as_str(), &value);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_record_is_one_line_of_json_whatever_it_says() {
        let fields = [("address", Value::from("a\"b")), ("count", Value::from(3))];
        let record = Record::builder()
            .level(Level::Warn)
            .file(Some("server/src/reactor/mod.rs"))
            .line(Some(7))
            .args(format_args!("two\nlines"))
            .key_values(&fields)
            .build();
        assert_eq!(
            line(Format::Json, &record, UNIX_EPOCH + Duration::from_millis(1_001)),
            concat!(
                r#"{"level":"warn","ts":"1970-01-01T00:00:01.001Z","caller":"reactor/mod.rs:7","#,
                r#""msg":"two\nlines","address":"a\"b","count":3}"#,
                "\n"
            )
        );
        assert_eq!(
            line(Format::Console, &record, UNIX_EPOCH),
            concat!(
                "1970-01-01T00:00:00.000Z\twarn\treactor/mod.rs:7\ttwo\\nlines\t",
                "{\"address\":\"a\\\"b\",\"count\":3}\n"
            )
        );
    }
}
