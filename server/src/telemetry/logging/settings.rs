//! Where logs go and how they look, as etcd's flags say it.

use std::path::PathBuf;
use std::time::Duration;

use log::LevelFilter;

/// `--log-level`, `--log-format`, `--log-outputs` and the rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The most verbose level that is logged.
    pub level: LevelFilter,
    /// How a line looks.
    pub format: Format,
    /// Where lines go; never empty.
    pub outputs: Vec<Output>,
    /// The rotation of the log file, if enabled.
    pub rotation: Option<Rotation>,
}

/// How a line looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// One JSON object.
    Json,
    /// Fields between tabs, for people.
    Console,
}

/// Where lines go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The standard error stream; under systemd that is the journal.
    Stderr,
    /// The standard output stream.
    Stdout,
    /// The end of this file.
    File(PathBuf),
}

impl Output {
    /// Reads a list of outputs.
    ///
    /// # Errors
    /// If `default` is combined with other outputs, as in etcd.
    pub fn parse_list(list: &str) -> Result<Vec<Self>, String> {
        let mut names = Vec::new();
        for name in list.split(',').map(str::trim) {
            if !name.is_empty() && !names.contains(&name) {
                names.push(name);
            }
        }
        if names.contains(&"default") && names.len() > 1 {
            return Err("multi logoutput for \"default\" is not supported yet".into());
        }
        let mut outputs: Vec<_> = names.into_iter().map(Self::parse).collect();
        outputs.dedup();
        if outputs.is_empty() { Ok(vec![Self::Stderr]) } else { Ok(outputs) }
    }

    pub(crate) fn parse(name: &str) -> Self {
        match name {
            "default" | "stderr" | "systemd/journal" => Self::Stderr,
            "stdout" => Self::Stdout,
            path => {
                // etcd's logger also takes a file as a URL.
                let url =
                    path.strip_prefix("file://localhost").or_else(|| path.strip_prefix("file://"));
                Self::File(PathBuf::from(url.unwrap_or(path)))
            }
        }
    }
}

/// When a log file is rotated, and how long rotated files are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The size at which the file is rotated.
    pub bytes_max: u64,
    /// How many rotated files are kept. `None` keeps all.
    pub kept_max: Option<usize>,
    /// The age at which rotated files are deleted. `None` means no age limit.
    pub age_max: Option<Duration>,
}

impl Rotation {
    /// Reads `--log-rotation-config-json`: sizes in megabytes, ages in days.
    ///
    /// # Errors
    /// The text is not a JSON object, or a limit is not an integer.
    pub fn parse(json: &str) -> Result<Self, String> {
        Self::read(json, &mut Vec::new())
    }

    /// Like [`Self::parse`], and adds a warning for each field that has no effect.
    pub(crate) fn read(json: &str, warnings: &mut Vec<String>) -> Result<Self, String> {
        const FLAG: &str = "--log-rotation-config-json";
        let fields: serde_json::Map<String, serde_json::Value> = serde_json::from_str(json)
            .map_err(|error| format!("{FLAG} must be a JSON object: {error}"))?;
        let (mut megabytes, mut kept, mut days) = (100, 0, 0);
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
            let number = value.as_i64().ok_or_else(|| format!("{FLAG}: {name} must be an integer"));
            // A negative limit counts as zero.
            let number = number.map(|number| number.max(0).unsigned_abs());
            let mut ignore = |reason| warnings.push(format!("{FLAG}: ignoring {name:?}: {reason}"));
            match name.to_ascii_lowercase().as_str() {
                "maxsize" => megabytes = number?,
                "maxbackups" => kept = number?,
                "maxage" => days = number?,
                "localtime" | "compress" if value == &serde_json::Value::Bool(false) => {}
                "localtime" => ignore("the names of rotated files always use UTC"),
                "compress" => ignore("rotated files are not compressed"),
                _ => ignore("the supported fields are maxsize, maxage and maxbackups"),
            }
        }
        let megabytes = if megabytes == 0 { 100 } else { megabytes };
        Ok(Self {
            bytes_max: megabytes.saturating_mul(1 << 20),
            kept_max: (kept > 0).then(|| usize::try_from(kept).unwrap_or(usize::MAX)),
            age_max: (days > 0).then(|| Duration::from_secs(days.saturating_mul(24 * 60 * 60))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_are_streams_and_files() {
        let file = |path: &str| Output::File(path.into());
        assert_eq!(Output::parse_list("default"), Ok(vec![Output::Stderr]));
        assert_eq!(Output::parse_list(""), Ok(vec![Output::Stderr]));
        assert_eq!(
            Output::parse_list("stdout, /a/b,stderr"),
            Ok(vec![Output::Stdout, file("/a/b"), Output::Stderr])
        );
        assert!(Output::parse_list("default,/a").is_err());
        assert_eq!(Output::parse_list("default,default"), Ok(vec![Output::Stderr]));
        assert_eq!(Output::parse_list("file:///a/b"), Ok(vec![file("/a/b")]));
    }

    #[test]
    fn a_rotation_is_read_from_json() {
        let json = r#"{"maxsize": 2, "maxage": 1, "maxbackups": 3, "localtime": false}"#;
        let rotation = Rotation {
            bytes_max: 2 << 20,
            kept_max: Some(3),
            age_max: Some(Duration::from_secs(86_400)),
        };
        assert_eq!(Rotation::parse(json), Ok(rotation));
        let all = Rotation { bytes_max: 100 << 20, kept_max: None, age_max: None };
        assert_eq!(Rotation::parse("{}"), Ok(all));
        for bad in ["", "[]", r#"{"maxsize": "1"}"#] {
            assert!(Rotation::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn rotation_fields_without_effect_are_warnings() {
        let json = r#"{"MaxSize": 2, "maxage": -1, "compress": true, "localtime": true, "x": 1}"#;
        let mut warnings = Vec::new();
        let expected = Rotation { bytes_max: 2 << 20, kept_max: None, age_max: None };
        assert_eq!(Rotation::read(json, &mut warnings), Ok(expected));
        assert_eq!(warnings.len(), 3, "{warnings:?}");
    }
}
