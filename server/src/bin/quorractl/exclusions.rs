//! Selects keys by patterns in the syntax of `.gitignore`, for `config` and `undo`.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Arg;
use ignore::gitignore::{Gitignore, GitignoreBuilder};

use crate::flags::{Flags, repeated};

pub(crate) fn flags() -> [Arg; 2] {
    let exclude = "Leave out the keys that match this pattern, such as secrets/ or *.key. It has the \
                   syntax of .gitignore, and is relative to the prefix or begins with it. Can be repeated.";
    let from = "Read patterns for --exclude from this file, one on each line. Can be repeated.";
    [
        repeated("exclude", exclude).value_name("PATTERN"),
        repeated("exclude-from", from).value_name("FILE"),
    ]
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("cannot read the patterns in {0:?}: {1}")]
    Io(PathBuf, io::Error),
    #[error("{0:?} is not text in UTF-8. Save it in that encoding")]
    Encoding(PathBuf),
    #[error("{0}: {1}")]
    Glob(String, ignore::Error),
    #[error("{0}: the pattern is empty. Give one, or leave the flag out")]
    Empty(String),
    #[error("{0}: a comment needs a line of its own. For a # in a name, write \\#")]
    Comment(String),
}

/// A pattern, and where it was given.
pub(crate) struct Line {
    origin: String,
    pattern: String,
}

impl Line {
    pub(crate) fn of_flag(flags: &Flags<'_>, flag: &str) -> Vec<Self> {
        let line = |text: &str| Self { origin: format!("--{flag} {text:?}"), pattern: text.into() };
        flags.texts(flag).into_iter().map(line).collect()
    }

    pub(crate) fn of_file(path: &Path) -> Result<Vec<Self>, PatternError> {
        let bytes = fs::read(path).map_err(|error| PatternError::Io(path.into(), error))?;
        let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
        let text = text.ok_or_else(|| PatternError::Encoding(path.into()))?.replace("\r\n", "\n");
        let lines =
            text.trim_start_matches('\u{feff}').split(['\n', '\r']).map(str::trim_start).zip(1..);
        let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let line = |(text, number): (&str, u64)| Self {
            origin: format!("{path:?}, line {number}"),
            pattern: text.into(),
        };
        Ok(lines.map(line).collect())
    }
}

/// Patterns, by the directory to which they apply. As in git, deeper and later ones win, and if a directory
/// matches, so does everything below it.
#[derive(Default)]
pub(crate) struct Patterns(BTreeMap<Vec<u8>, Vec<Gitignore>>);

impl Patterns {
    /// Patterns for the whole tree.
    pub(crate) fn new(prefix: &str, lines: &[Line]) -> Result<Self, PatternError> {
        let mut patterns = Self::default();
        patterns.add(prefix, b"", lines)?;
        Ok(patterns)
    }

    /// Adds patterns for the names below `directory`, which is empty or ends with a slash.
    ///
    /// Patterns protect secrets, so a line that would silently match nothing in git is either made to work
    /// (such as `./a`, or a full key) or rejected (such as one with a trailing comment).
    pub(crate) fn add(
        &mut self,
        prefix: &str,
        directory: &[u8],
        lines: &[Line],
    ) -> Result<(), PatternError> {
        let (mut builder, own) =
            (GitignoreBuilder::new("."), format!("{prefix}{}", String::from_utf8_lossy(directory)));
        builder.allow_unclosed_class(false);
        for Line { origin, pattern } in lines {
            if pattern.trim().is_empty() {
                return Err(PatternError::Empty(origin.clone()));
            } else if pattern.split_whitespace().any(|word| word.starts_with('#')) {
                return Err(PatternError::Comment(origin.clone()));
            }
            let (sign, path) = pattern.split_at(usize::from(pattern.starts_with('!')));
            let rest = path.strip_prefix("./").or_else(|| after_prefix(path, &own));
            let anchored =
                rest.map(|rest| format!("{sign}/{}", if rest.is_empty() { "*" } else { rest }));
            for pattern in anchored.iter().chain([pattern]) {
                builder
                    .add_line(None, pattern)
                    .map_err(|it| PatternError::Glob(origin.clone(), it))?;
            }
        }
        self.insert(directory, &builder)
    }

    /// Adds one of git's own files. Like git, this skips invalid lines.
    pub(crate) fn add_gitignore(
        &mut self,
        directory: &[u8],
        path: &Path,
    ) -> Result<(), PatternError> {
        let bytes = fs::read(path).map_err(|error| PatternError::Io(path.into(), error))?;
        let mut builder = GitignoreBuilder::new(".");
        for line in String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').lines() {
            let _matches_nothing = builder.add_line(None, line);
        }
        self.insert(directory, &builder)
    }

    fn insert(&mut self, directory: &[u8], builder: &GitignoreBuilder) -> Result<(), PatternError> {
        let built = builder.build().map_err(|it| PatternError::Glob("the patterns".into(), it))?;
        self.0.entry(directory.into()).or_default().push(built);
        Ok(())
    }

    /// Whether the patterns exclude `name`, a path relative to the prefix. A final slash marks a directory.
    pub(crate) fn matches(&self, name: &[u8]) -> bool {
        let (mut in_force, mut start) = (Vec::new(), 0);
        for end in memchr::memchr_iter(b'/', name).chain([name.len()]) {
            in_force.extend(self.0.get(&name[..start]).into_iter().flatten().map(|it| (start, it)));
            let mut verdicts = in_force.iter().rev().map(|(base, patterns)| {
                patterns.matched(OsStr::from_bytes(&name[*base..end]), end < name.len())
            });
            if start < end && verdicts.find(|it| !it.is_none()).is_some_and(|it| it.is_ignore()) {
                return true;
            }
            start = end + 1;
        }
        false
    }
}

/// The rest of a pattern that begins with `prefix`, as `/app/*/secrets/` does for `/app/prod/`.
fn after_prefix<'a>(pattern: &'a str, prefix: &str) -> Option<&'a str> {
    let (slash, _) = pattern.match_indices('/').nth(prefix.matches('/').count().checked_sub(1)?)?;
    let (head, rest) = pattern.split_at(slash + 1);
    if head == prefix {
        return Some(rest);
    }
    let [head, prefix] = [head, prefix].map(|it| it.trim_matches('/'));
    let glob = GitignoreBuilder::new(".").add_line(None, head).ok()?.build().ok()?;
    // The first segment must equal the prefix's literally, so that `/*/a` stays relative to the prefix.
    let is_absolute = head.split('/').next() == prefix.split('/').next();
    (is_absolute && glob.matched(prefix, true).is_ignore()).then_some(rest)
}

/// The keys that a command leaves out: those that match any of its sets of patterns.
#[derive(Default)]
pub(crate) struct Exclusions(Vec<(String, Patterns)>);

impl Exclusions {
    /// Reads the patterns of [`flags`], and applies them below each of the `prefixes`.
    pub(crate) fn of_flags(flags: &Flags<'_>, prefixes: &[&str]) -> Result<Self, PatternError> {
        let mut lines = Vec::new();
        for path in flags.texts("exclude-from") {
            lines.extend(Line::of_file(path.as_ref())?);
        }
        lines.extend(Line::of_flag(flags, "exclude"));
        Self::of_lines(&lines, prefixes)
    }

    fn of_lines(lines: &[Line], prefixes: &[&str]) -> Result<Self, PatternError> {
        let mut exclusions = Self::default();
        for prefix in prefixes {
            // For `undo`, a prefix such as `/app` can be the name of a directory, or the start of a name.
            let above = &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)];
            let below = (!prefix.ends_with('/')).then(|| format!("{prefix}/"));
            for base in below.as_deref().into_iter().chain([above]) {
                exclusions.add(base, Patterns::new(base, lines)?);
            }
        }
        Ok(exclusions)
    }

    pub(crate) fn add(&mut self, prefix: &str, patterns: Patterns) {
        self.0.push((prefix.into(), patterns));
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.0.iter().any(|(prefix, patterns)| {
            key.strip_prefix(prefix.as_bytes()).is_some_and(|name| patterns.matches(name))
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of(prefix: &str, patterns: &str) -> Result<Exclusions, PatternError> {
        let line = |it: &str| Line { origin: String::new(), pattern: it.into() };
        Exclusions::of_lines(&Vec::from_iter(patterns.split(',').map(line)), &[prefix])
    }

    #[test]
    fn each_usual_spelling_protects_the_secret_and_nothing_else() {
        for prefix in ["/app/", "/app"] {
            for pattern in [
                "secrets",
                "secrets/",
                "/secrets",
                "./secrets/",
                "secrets/*",
                "secrets/**",
                "*.key",
                "/app/secrets/",
                "/app/secrets/*",
                "secrets/,!a.key",
                "*.*,!*.md",
            ] {
                let exclusions = of(prefix, pattern).expect("valid");
                assert!(exclusions.contains(b"/app/secrets/db/a.key"), "{prefix} {pattern}");
                assert!(!exclusions.contains(b"/app/secrets.md"), "{prefix} {pattern}");
            }
        }
        assert!(of("", "/app/secrets/").expect("valid").contains(b"/app/secrets/a"));
        for (pattern, is_excluded) in [("/app/*/a", true), ("/app/dev/a", false), ("/*/*/a", false)]
        {
            assert_eq!(
                of("/app/prod/", pattern).expect("valid").contains(b"/app/prod/a"),
                is_excluded
            );
        }
        for pattern in ["", "[a", "secrets/ # by hand", "#a"] {
            assert!(of("/", pattern).is_err(), "{pattern}");
        }
    }

    proptest! {
        #[test]
        fn a_directory_pattern_matches_whatever_is_below_it(name in "(s/|s|a|/|\\.|\n){0,6}") {
            let is_below = name.rsplit('/').skip(1).any(|segment| segment == "s");
            prop_assert_eq!(of("/p/", "s/")?.contains(["/p/", &name].concat().as_bytes()), is_below);
        }
    }
}
