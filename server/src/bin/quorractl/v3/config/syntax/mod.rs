//! Parses JSON, YAML and TOML. An error has a line, but never quotes a value, which may be a secret.

pub(super) mod yaml;

use std::path::Path;

use serde::de::{DeserializeOwned, IgnoredAny};

#[derive(Debug, thiserror::Error)]
#[error("is not {format}: {problem}")]
pub(crate) struct SyntaxError {
    format: &'static str,
    problem: String,
}

/// Checks a file by its extension. Other kinds of files pass.
pub(super) fn validate(path: &Path, content: &[u8]) -> Result<(), SyntaxError> {
    let check = match path.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("json") => |text: &str| json::<IgnoredAny>(text).map(drop),
        Some("yaml" | "yml") => |text: &str| yaml::documents(text).map(drop),
        Some("toml") => check_toml,
        _ => return Ok(()),
    };
    check(str::from_utf8(content).map_err(|error| SyntaxError {
        format: "UTF-8",
        problem: format!("invalid byte at line {}", line_at(content, error.valid_up_to())),
    })?)
}

pub(super) fn json<T: DeserializeOwned>(text: &str) -> Result<T, SyntaxError> {
    serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .map_err(|error| SyntaxError { format: "JSON", problem: error.to_string() })
}

fn check_toml(text: &str) -> Result<(), SyntaxError> {
    text.parse::<toml::Table>().map(drop).map_err(|error| {
        let line = line_at(text.as_bytes(), error.span().unwrap_or_default().start);
        SyntaxError {
            format: "TOML",
            problem: format!("{} at line {line}", without_value(error.message())),
        }
    })
}

/// Replaces the serde messages that quote a value, which may be a secret.
fn without_value(message: &str) -> &str {
    match message.contains("invalid value: ") || message.contains("invalid type: ") {
        true => "a value does not fit its type",
        false => message,
    }
}

fn line_at(content: &[u8], offset: usize) -> usize {
    1 + memchr::memchr_iter(b'\n', content).take_while(|at| *at < offset).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_files_pass() {
        for (name, text) in [
            ("a.json", "\u{feff}{\"a\": 1e999}\r\n"),
            ("a.yaml", ""),
            ("a.yaml", "# nothing\n"),
            (
                "a.yml",
                "\u{feff}a: !Ref b\r\nb: 1\r\n---\r\n[x]: &c {1: .inf}\r\nd: {<<: *c}\r\n---\r\n",
            ),
            ("a.toml", "\u{feff}[a]\r\nb = 1979-05-27\r\n"),
            ("a.json.j2", "{{"),
        ] {
            validate(name.as_ref(), text.as_bytes()).expect(text);
        }
    }

    #[test]
    fn an_error_has_the_line_but_not_the_value() {
        let rows: [(&str, &[u8]); 9] = [
            ("a.JSON", b"{\n\"a\": \"secret"),
            ("a.json", b"{}\nsecret"),
            ("a.json", b"\n\"secret\xff\""),
            ("a.yaml", b"a: 1\nb: secret: c\n"),
            ("a.yaml", b"a: 1\n--- [secret}\n"),
            ("a.yaml", b"a: 1\nb: !!int secret\n"),
            ("a.yaml", b"a: 1\nb: {c: secret, c: 1}\n"),
            ("a.toml", b"a = 1\nb = secret\n"),
            ("a.toml", b"a = 1\na = 'secret'\n"),
        ];
        for (name, content) in rows {
            let error = validate(name.as_ref(), content).expect_err(name).to_string();
            assert!(error.contains("line 2") && !error.contains("secret"), "{error}");
        }
    }
}
