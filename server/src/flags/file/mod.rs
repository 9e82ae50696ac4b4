//! `--config-file`: the flags of a member in etcd's YAML (or JSON, which is YAML as well).
//!
//! A top-level key is a flag's name, and the TLS, socket and discovery sections use shorter keys. A list is
//! joined with commas, a null means the default, and a bare number for a duration means nanoseconds, as in
//! Go. Anything that etcd silently ignores, such as an unknown or repeated key, causes a warning. Every error
//! and warning names its line.

pub(super) mod keys;
mod yaml;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;

use super::table::{Flag, Kind};
use super::{Given, backup_key, syntax, variables};
use keys::Key;
use yaml::{Entry, Node};

/// A larger file is not a configuration.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads the config file at `path`.
pub(super) fn read(path: &str, warnings: &mut Vec<String>) -> Result<Given, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read the config file {path}: {error}"))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("the config file {path} is larger than {FILE_BYTES_MAX} bytes"));
    }
    let located = |text| format!("the config file {path}: {text}");
    let mut own = Vec::new();
    let given = parse(&bytes, &mut own).map_err(located)?;
    warnings.extend(own.into_iter().map(located));
    Ok(given)
}

pub(super) fn parse(bytes: &[u8], warnings: &mut Vec<String>) -> Result<Given, String> {
    let text = yaml::decode(bytes)?;
    settings(&text, warnings).map_err(|error| {
        match text.lines().position(|line| line.contains('\u{a0}')) {
            Some(at) => format!("{error} (line {} has a no-break space; use a plain one)", at + 1),
            None => error,
        }
    })
}

fn settings(text: &str, warnings: &mut Vec<String>) -> Result<Given, String> {
    let document = yaml::parse(text)?;
    if matches!(*document.root, Node::Null) {
        warnings.push("it has no settings, so all defaults are used.".into());
    }
    if let Some(line) = document.next_document {
        warnings.push(format!(
            "line {line}: only the first YAML document is read, as in etcd. Remove the --- or ... \
             before this line if the rest of the file should apply."
        ));
    }
    let mut reader = Reader { settings: BTreeMap::new(), ignored: Vec::new(), warnings };
    reader.section("", &document.root, document.line)?;
    let given = reader.settings.into_iter().map(|(name, setting)| (name, setting.value)).collect();
    let unread =
        text.lines().skip(document.next_document.map_or(usize::MAX, |it| it.saturating_sub(1)));
    let keys = unread.filter_map(|line| Some(line.split_once(':')?.0.trim()));
    reader.ignored.extend(keys.filter(|key| !key.starts_with('#')).map(String::from));
    backup_key::check(&given, &reader.ignored).map_err(|error| error.to_string())?;
    Ok(given)
}

/// A flag's value, and where the file sets it.
struct Setting {
    value: String,
    line: usize,
    in_section: bool,
}

struct Reader<'a> {
    settings: BTreeMap<&'static str, Setting>,
    /// The unknown keys that have a value.
    ignored: Vec<String>,
    warnings: &'a mut Vec<String>,
}

impl Reader<'_> {
    /// Reads a section, or the top level if `section` is empty.
    fn section(&mut self, section: &str, node: &Node, line: usize) -> Result<(), String> {
        let entries = match node {
            Node::Map(entries) => entries,
            Node::Null => return Ok(()),
            _ => {
                let what = if section.is_empty() { "the file" } else { section };
                return Err(format!("line {line}: {what} must consist of 'key: value' pairs"));
            }
        };
        // etcd keeps the last of two equal keys, and then applies the keys in sorted order. The
        // order decides between keys that differ only in letter case.
        let mut unique = BTreeMap::new();
        for entry in entries {
            if let Some(earlier) = unique.insert(&entry.key, entry) {
                self.warn_of_repetition(&entry.key, earlier.line, entry.line);
            }
        }
        for entry in unique.into_values() {
            match keys::find(section, &entry.key) {
                Some(Key::Section(path)) => self.section(path, &entry.value, entry.line)?,
                Some(Key::Flag(flag)) => self.flag(flag, entry, !section.is_empty())?,
                Some(Key::Unused) => {}
                None => self.unknown(section, entry)?,
            }
        }
        Ok(())
    }

    fn flag(&mut self, flag: Flag, entry: &Entry, in_section: bool) -> Result<(), String> {
        let (name, line) = (flag.name, entry.line);
        let proper_path = keys::nested_path(name).filter(|_| !in_section);
        let is_tolerated = flag.tolerates_invalid_value()
            || (proper_path.is_some() && !flag.is_about_security())
            || COMMAND_LINE_ONLY.contains(&name);
        let value = match value(flag, &entry.value).map_err(|it| format!("line {line}: {it}")) {
            Err(problem) if is_tolerated => variables::tolerate(flag, &problem, self.warnings),
            value => value?,
        };
        let Some(value) = value else { return Ok(()) };
        match self.settings.get(name) {
            // etcd reads only the key in the section.
            Some(other) if other.in_section && !in_section => {
                self.warn_of_repetition(name, line, other.line);
                return Ok(());
            }
            Some(other) => self.warn_of_repetition(name, other.line, line),
            None => {}
        }
        if let Some(path) = proper_path {
            self.warnings.push(format!(
                "line {line}: etcd ignores {name} at the top level, but Quorra accepts it. Its \
                 usual place is {path}."
            ));
        }
        self.settings.insert(name, Setting { value, line, in_section });
        Ok(())
    }

    fn unknown(&mut self, section: &str, entry: &Entry) -> Result<(), String> {
        let place = if section.is_empty() { String::new() } else { format!(" in {section}") };
        let nearest = keys::nearest(section, &entry.key);
        let hint = nearest.map(|key| format!(" (did you mean {key:?}?)")).unwrap_or_default();
        let problem = format!("line {}: unknown key {:?}{place}{hint}", entry.line, entry.key);
        if keys::is_about_security(section) && !is_empty_or_false(&entry.value) {
            return Err(format!(
                "{problem}. Ignoring it could weaken TLS, so correct the key or remove it"
            ));
        }
        if let Node::Map(entries) = &*entry.value {
            let keys =
                entries.iter().take(100).map(|it| format!("{:.100}.{:.100}", entry.key, it.key));
            self.ignored.extend(keys);
        } else if !is_empty_or_false(&entry.value) {
            self.ignored.push(format!("{:.100}", entry.key));
        }
        self.warnings.push(format!("{problem} is ignored."));
        Ok(())
    }

    fn warn_of_repetition(&mut self, key: &str, ignored: usize, used: usize) {
        self.warnings.push(format!(
            "line {ignored}: {key} is set twice. This value is ignored, and line {used} is used."
        ));
    }
}

/// Flags of etcd 3.7 that have no key in its config file.
const COMMAND_LINE_ONLY: [&str; 3] =
    ["discovery-fallback", "raft-read-timeout", "raft-write-timeout"];

/// Flags for which `''` is a value of its own. For all others it means the default.
const MAY_BE_EMPTY: [&str; 3] = ["name", "initial-cluster-token", "auth-token"];

/// A flag's value as the text that the command line would have; none for the default.
fn value(flag: Flag, node: &Node) -> Result<Option<String>, String> {
    let name = flag.name;
    let text = match node {
        Node::Null => return Ok(None),
        Node::Plain(text) | Node::Quoted(text) if flag.kind == Kind::Bool => {
            boolean(text).map_or_else(|| text.clone(), |value| value.to_string())
        }
        Node::Plain(text) => plain(flag.kind, text),
        Node::Quoted(text) => text.clone(),
        Node::List(items) => {
            let mut text = String::new();
            for item in items {
                match &**item {
                    _ if text.len() as u64 > FILE_BYTES_MAX => {
                        return Err(format!("{name} is longer than {FILE_BYTES_MAX} bytes"));
                    }
                    Node::Plain(item) | Node::Quoted(item) => text += &format!(",{item}"),
                    Node::Null => {}
                    _ => return Err(format!("the entries of {name} must be single values")),
                }
            }
            text.replacen(',', "", 1)
        }
        // The value is JSON, which is YAML: it need not be quoted.
        Node::Map(entries) if name == "log-rotation-config-json" => json_object(entries),
        Node::Map(_) => return Err(format!("{name} takes a value, not a mapping")),
    };
    if text.is_empty() && !MAY_BE_EMPTY.contains(&name) {
        return Ok(None);
    }
    match flag.check_outside_command_line(&text) {
        Ok(()) => Ok(Some(text)),
        Err(reason) => Err(format!("invalid value {text:?} for {name}: {reason}")),
    }
}

/// Resolves an unquoted scalar, which YAML may spell as `0x10`, `1_000`, `8e9` or `True`.
fn plain(kind: Kind, text: &str) -> String {
    let float = text.replace('_', "").parse::<f64>().ok();
    let float = float.filter(|number| number.is_finite() && !text.starts_with('_'));
    // A leading zero is octal only where a number is expected, so `name: 010` is not named 8.
    let decimal = text.parse::<i128>().ok().filter(|_| !matches!(kind, Kind::Number));
    let number = match (decimal, syntax::integer(text)) {
        (Some(number), _) => number.to_string(),
        (None, Some(_)) if kind == Kind::Number => return text.into(),
        (None, Some(number)) => number.to_string(),
        (None, None) => match (float, text) {
            (Some(number), _) => number.to_string(),
            (None, "True" | "TRUE" | "False" | "FALSE") => return text.to_ascii_lowercase(),
            (None, _) => return text.into(),
        },
    };
    if matches!(kind, Kind::Duration | Kind::LongDuration) { format!("{number}ns") } else { number }
}

/// A boolean in Go's spelling or in that of YAML 1.1, which etcd reads.
pub(super) fn boolean(word: &str) -> Option<bool> {
    match word.to_ascii_lowercase().as_str() {
        "y" | "yes" | "on" => Some(true),
        "n" | "no" | "off" => Some(false),
        word => syntax::boolean(word),
    }
}

fn is_empty_or_false(node: &Node) -> bool {
    match node {
        Node::Null => true,
        Node::Plain(text) | Node::Quoted(text) => text.is_empty() || boolean(text) == Some(false),
        Node::List(items) => items.is_empty(),
        Node::Map(entries) => entries.is_empty(),
    }
}

/// A mapping of numbers and booleans as JSON. Any other value becomes an empty string.
fn json_object(entries: &[Entry]) -> String {
    let fields = entries.iter().map(|entry| {
        let value = match &*entry.value {
            Node::Null => Some(serde_json::Value::Null),
            Node::Plain(text) => match syntax::integer(text) {
                Some(number) => Some(number.into()),
                None => boolean(text).map(Into::into),
            },
            _ => None,
        };
        (entry.key.to_string(), value.unwrap_or_else(|| "".into()))
    });
    serde_json::Value::Object(fields.collect()).to_string()
}

#[cfg(test)]
mod tests;
