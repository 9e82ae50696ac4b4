//! Typed access to flag values.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{Given, syntax, table};
use crate::transport::urls::Url;

/// The given values, falling back to the table's defaults. Each was already validated against its flag's
/// kind.
pub(super) struct Values<'a>(pub(super) &'a Given);

impl Values<'_> {
    pub(super) fn text(&self, name: &str) -> String {
        let default = || table::find(name).map_or("", |flag| flag.default).to_string();
        self.0.get(name).cloned().unwrap_or_else(default)
    }

    pub(super) fn boolean(&self, name: &str) -> bool {
        syntax::boolean(&self.text(name)).unwrap_or_default()
    }

    pub(super) fn number(&self, name: &str) -> i64 {
        syntax::integer(&self.text(name)).unwrap_or_default()
    }

    /// A number within `range`. Any other is replaced by the flag's default, with a warning.
    pub(super) fn number_within(
        &self,
        name: &str,
        range: RangeInclusive<u32>,
        warnings: &mut Vec<String>,
    ) -> u32 {
        let number = self.number(name);
        u32::try_from(number).ok().filter(|number| range.contains(number)).unwrap_or_else(|| {
            let default = table::find(name).map_or("", |flag| flag.default);
            let (least, most) = range.into_inner();
            warnings.push(format!(
                "--{name}={number} is not in the range from {least} to {most}. The default, \
                 {default}, is used instead."
            ));
            default.parse().unwrap_or(least)
        })
    }

    pub(super) fn size(&self, name: &str) -> Result<u64, String> {
        let number = self.number(name);
        u64::try_from(number)
            .map_err(|_| format!("--{name} must not be negative (set to {number})"))
    }

    /// A negative duration becomes zero.
    pub(super) fn duration(&self, name: &str) -> Duration {
        syntax::signed_duration(&self.text(name)).unwrap_or_default()
    }

    /// An empty value means the default, as in etcd.
    pub(super) fn urls(&self, name: &str) -> Result<Vec<Url>, String> {
        let given = self.0.get(name).map(String::as_str).filter(|text| !text.is_empty());
        match given.or_else(|| table::find(name).map(|flag| flag.default)) {
            None | Some("") => Ok(Vec::new()),
            Some(text) => Url::parse_list(text),
        }
    }

    /// The entries of a comma-separated list, without empty ones.
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        let text = self.text(name);
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.map(str::to_string).collect()
    }

    /// The origins in `--cors`. Empty if unset, because an explicit `*` is treated differently from the
    /// default.
    pub(super) fn origins(&self) -> Vec<String> {
        let given = self.0.get("cors").filter(|text| !text.is_empty());
        let entries = given.into_iter().flat_map(|text| text.split(','));
        let origin = |entry: &str| match entry.trim().split_once("://") {
            Some((scheme, rest)) => format!("{}://{rest}", scheme.to_ascii_lowercase()),
            None => entry.trim().to_string(),
        };
        entries.map(origin).collect()
    }

    /// The entries of an allowlist. If one is `*`, the result is empty, which allows everything.
    pub(super) fn names(&self, name: &str) -> Vec<String> {
        let names = self.list(name);
        if names.iter().any(|name| name == "*") { Vec::new() } else { names }
    }
}
