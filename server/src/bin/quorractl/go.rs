//! Formatting and parsing that match Go's standard library. Scripts that read etcdctl's output depend on
//! identical quoting and escaping.

use std::io;
use std::num::{IntErrorKind, ParseIntError};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};
use serde::Serialize;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter};

pub(crate) use quorra::transport::client::reason::system_error;

/// A document as `encoding/json` writes it: characters that mean something to HTML are escaped.
pub(crate) fn json(document: &impl Serialize) -> String {
    let mut bytes = Vec::new();
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, Json);
    document.serialize(&mut serializer).expect("memory takes all bytes, and all keys are text");
    String::from_utf8(bytes).expect("JSON is text")
}

/// The escapes of `encoding/json`.
struct Json;

impl Formatter for Json {
    fn write_string_fragment<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        let mut plain = fragment;
        let special = ['<', '>', '&', '\u{2028}', '\u{2029}'];
        while let Some(at) = plain.find(special) {
            let character = plain[at..].chars().next().expect("one was found there");
            writer.write_all(&plain.as_bytes()[..at])?;
            write!(writer, "\\u{:04x}", u32::from(character))?;
            plain = &plain[at + character.len_utf8()..];
        }
        writer.write_all(plain.as_bytes())
    }

    fn write_char_escape<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        match escape {
            CharEscape::Backspace => writer.write_all(b"\\u0008"),
            CharEscape::FormFeed => writer.write_all(b"\\u000c"),
            other => CompactFormatter.write_char_escape(writer, other),
        }
    }
}

/// Bytes as `%q` writes them.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let mut quoted = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            quote_character(character, &mut quoted);
        }
        for byte in chunk.invalid() {
            quoted.push_str(&format!("\\x{byte:02x}"));
        }
    }
    quoted.push('"');
    quoted
}

/// Escapes control and invisible characters, so that untrusted text is safe to print to a terminal.
pub(crate) fn visible(text: &str) -> String {
    let mut shown = String::new();
    for character in text.chars() {
        match character {
            '"' | '\\' => shown.push(character),
            _ => quote_character(character, &mut shown),
        }
    }
    shown
}

fn quote_character(character: char, quoted: &mut String) {
    let code = u32::from(character);
    match character {
        '"' | '\\' => quoted.extend(['\\', character]),
        '\x07' => quoted.push_str("\\a"),
        '\x08' => quoted.push_str("\\b"),
        '\x0b' => quoted.push_str("\\v"),
        '\x0c' => quoted.push_str("\\f"),
        '\n' => quoted.push_str("\\n"),
        '\r' => quoted.push_str("\\r"),
        '\t' => quoted.push_str("\\t"),
        ' ' => quoted.push(' '),
        _ if code < 0x20 || code == 0x7f => quoted.push_str(&format!("\\x{code:02x}")),
        _ if is_printable(character) => quoted.push(character),
        _ if code < 0x1_0000 => quoted.push_str(&format!("\\u{code:04x}")),
        _ => quoted.push_str(&format!("\\U{code:08x}")),
    }
}

/// Like Go's `strconv.IsPrint`: true for visible characters, including combining marks.
fn is_printable(character: char) -> bool {
    let invisible = GeneralCategoryGroup::Other.union(GeneralCategoryGroup::Separator);
    !invisible.contains(CodePointMapData::<GeneralCategory>::new().get(character))
}

/// Parses a quoted string as Go's `%q` scans it. Also returns the remaining text.
pub(crate) fn unquote(text: &str) -> Option<(Vec<u8>, &str)> {
    if let Some(raw) = text.strip_prefix('`') {
        let (inside, rest) = raw.split_once('`')?;
        return Some((inside.as_bytes().to_vec(), rest));
    }
    let mut rest = text.strip_prefix('"')?;
    let mut bytes = Vec::new();
    loop {
        let character = rest.chars().next()?;
        rest = &rest[character.len_utf8()..];
        match character {
            '"' => return Some((bytes, rest)),
            '\n' => return None,
            '\\' => rest = unescape(rest, &mut bytes)?,
            _ => bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

/// Decodes the escape sequence that follows a backslash.
fn unescape<'a>(text: &'a str, bytes: &mut Vec<u8>) -> Option<&'a str> {
    let kind = text.chars().next()?;
    let rest = &text[kind.len_utf8()..];
    let simple = match kind {
        'a' => 0x07,
        'b' => 0x08,
        'f' => 0x0c,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 0x0b,
        '\\' => b'\\',
        '"' => b'"',
        'x' => {
            bytes.push(u8::from_str_radix(rest.get(..2)?, 16).ok()?);
            return rest.get(2..);
        }
        '0'..='7' => {
            bytes.push(u8::from_str_radix(text.get(..3)?, 8).ok()?);
            return text.get(3..);
        }
        'u' | 'U' => {
            let digits = if kind == 'u' { 4 } else { 8 };
            let code = u32::from_str_radix(rest.get(..digits)?, 16).ok()?;
            bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
            return rest.get(digits..);
        }
        _ => return None,
    };
    bytes.push(simple);
    Some(rest)
}

/// `strconv.ParseBool`.
pub(crate) fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("expected true or false".to_string()),
    }
}

/// `strconv.ParseInt`; the error is Go's.
pub(crate) fn parse_int(text: &str, radix: u32) -> Result<i64, String> {
    i64::from_str_radix(text, radix).map_err(|error| number_error("ParseInt", text, &error))
}

/// `strconv.ParseUint`; the error is Go's.
pub(crate) fn parse_uint(text: &str, radix: u32) -> Result<u64, String> {
    // Go takes no sign here.
    let digits = if text.starts_with('+') { "" } else { text };
    u64::from_str_radix(digits, radix).map_err(|error| number_error("ParseUint", text, &error))
}

fn number_error(function: &str, text: &str, error: &ParseIntError) -> String {
    let reason = match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!("strconv.{function}: parsing {}: {reason}", quote(text.as_bytes()))
}

/// `time.ParseDuration` with days, weeks and years, and without negative ones: `300ms`, `2h45m`, `7d`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    quorra::util::units::duration(text)
        .ok_or_else(|| "expected a duration such as 5s, 300ms or 1m30s".into())
}

/// A duration as `time.Duration` writes it: `1.5s`, `713.2\u{b5}s`, `2m0.5s`.
pub(crate) fn duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    let (unit, digits) = match nanos {
        0 => return "0s".to_string(),
        1..1_000 => return format!("{nanos}ns"),
        1_000..1_000_000 => ("\u{b5}s", 3),
        1_000_000..1_000_000_000 => ("ms", 6),
        _ => ("s", 9),
    };
    let seconds = duration.as_secs();
    let (before, nanos) = match seconds {
        ..60 => (String::new(), nanos),
        60..3_600 => (format!("{}m", seconds / 60), nanos % 60_000_000_000),
        _ => {
            let minutes = seconds % 3_600 / 60;
            (format!("{}h{minutes}m", seconds / 3_600), nanos % 60_000_000_000)
        }
    };
    let scale = 10_u128.pow(digits);
    let fraction = format!("{:0width$}", nanos % scale, width = digits as usize);
    let fraction = match fraction.trim_end_matches('0') {
        "" => String::new(),
        fraction => format!(".{fraction}"),
    };
    format!("{before}{}{fraction}{unit}", nanos / scale)
}

/// How a program has ended, as `os.ProcessState` says it.
pub(crate) fn exit_reason(status: ExitStatus) -> String {
    const SIGNALS: [&str; 15] = [
        "hangup",
        "interrupt",
        "quit",
        "illegal instruction",
        "trace/breakpoint trap",
        "aborted",
        "bus error",
        "floating point exception",
        "killed",
        "user defined signal 1",
        "segmentation fault",
        "user defined signal 2",
        "broken pipe",
        "alarm clock",
        "terminated",
    ];
    let Some(signal) = status.signal() else {
        return format!("exit status {}", status.code().unwrap_or_default());
    };
    let name = usize::try_from(signal - 1).ok().and_then(|at| SIGNALS.get(at));
    name.map_or_else(|| format!("signal: signal {signal}"), |name| format!("signal: {name}"))
}

/// Why a program cannot be started, as `os/exec` says it.
pub(crate) fn start_error(program: &str, error: &io::Error) -> String {
    let quoted = quote(program.as_bytes());
    match error.kind() {
        io::ErrorKind::NotFound if !program.contains('/') => {
            format!("exec: {quoted}: executable file not found in $PATH")
        }
        _ => format!("fork/exec {program}: {}", system_error(error)),
    }
}

/// Escapes what `url.QueryEscape` escapes; a space becomes a plus.
pub(crate) fn escape_query(text: &str) -> String {
    escape(text, b"-_.~").replace("%20", "+")
}

/// Escapes what a path must not contain, as `url.URL` writes it.
pub(crate) fn escape_path(path: &str) -> String {
    escape(path, b"-_.~$&+,/:;=@")
}

fn escape(text: &str, plain: &[u8]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            _ if byte.is_ascii_alphanumeric() || plain.contains(&byte) => {
                escaped.push(char::from(byte));
            }
            _ => escaped.push_str(&format!("%{byte:02X}")),
        }
    }
    escaped
}

/// A path with single slashes and without `.` and `..`; a slash at its end stays.
pub(crate) fn clean_path(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    let end = if path.ends_with('/') && !parts.is_empty() { "/" } else { "" };
    format!("/{}{end}", parts.join("/"))
}

/// A size as `humanize.Bytes` writes it: powers of a thousand, one decimal below ten.
pub(crate) fn humanize(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let exponent = bytes.ilog(1000);
    let unit = UNITS[usize::try_from(exponent).expect("a power of a thousand below 2^64")];
    let scaled = (bytes as f64 / 1000_f64.powi(exponent.cast_signed()) * 10.0 + 0.5).floor() / 10.0;
    if scaled < 10.0 { format!("{scaled:.1} {unit}") } else { format!("{scaled:.0} {unit}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_read_as_go_tells_them() {
        let rows = [(0x0300, "exit status 3"), (9, "signal: killed"), (34, "signal: signal 34")];
        for (status, text) in rows {
            assert_eq!(exit_reason(ExitStatus::from_raw(status)), text);
        }
    }

    #[test]
    fn json_is_escaped_as_go_escapes_it() {
        assert_eq!(
            json(&"a<b>&\u{8}\u{c}\n\u{2028}\""),
            r#""a\u003cb\u003e\u0026\u0008\u000c\n\u2028\"""#
        );
    }

    #[test]
    fn quoted_strings_are_gos_and_read_back() {
        let rows: [(&[u8], &str); 6] = [
            (b"plain", r#""plain""#),
            ("a\u{200b}\u{ad}\u{feff}\u{202e}".as_bytes(), r#""a\u200b\u00ad\ufeff\u202e""#),
            ("\u{e0001}e\u{301}".as_bytes(), "\"\\U000e0001e\u{301}\""),
            (b"\x00\x07 \"\\\n\x7f", r#""\x00\a \"\\\n\x7f""#),
            (b"\xff\xc3\xa9", "\"\\xff\u{e9}\""),
            ("\u{a0}".as_bytes(), r#""\u00a0""#),
        ];
        for (bytes, quoted) in rows {
            assert_eq!(quote(bytes), quoted);
            assert_eq!(unquote(quoted), Some((bytes.to_vec(), "")), "{quoted}");
        }
        assert_eq!(unquote("`a\\` rest"), Some((b"a\\".to_vec(), " rest")));
        for broken in ["", "a", "\"a", r#""\"#, r#""\q""#, r#""\xg0""#, r#""\u12""#] {
            assert_eq!(unquote(broken), None, "{broken}");
        }
    }

    #[test]
    fn numbers_are_refused_in_gos_words() {
        assert_eq!(parse_int("-ff", 16), Ok(-255));
        assert_eq!(parse_uint("ff", 16), Ok(255));
        let rows = [
            (parse_int("x", 10), "strconv.ParseInt: parsing \"x\": invalid syntax"),
            (parse_int("", 10), "strconv.ParseInt: parsing \"\": invalid syntax"),
            (
                parse_int("9223372036854775808", 10),
                "strconv.ParseInt: parsing \"9223372036854775808\": value out of range",
            ),
            (
                parse_uint("+1", 16).map(u64::cast_signed),
                "strconv.ParseUint: parsing \"+1\": invalid syntax",
            ),
        ];
        for (read, error) in rows {
            assert_eq!(read, Err(error.to_string()));
        }
    }

    #[test]
    fn durations_are_read_as_go_reads_them() {
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert_eq!(parse_duration("300ms"), Ok(Duration::from_millis(300)));
        for wrong in ["", "5", "s", "-1s", "1x", "1s5"] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn durations_are_written_as_go_writes_them() {
        let rows = [
            (0, "0s"),
            (999, "999ns"),
            (713_200, "713.2\u{b5}s"),
            (2_000_000, "2ms"),
            (1_004_374_475, "1.004374475s"),
            (120_500_000_000, "2m0.5s"),
            (3_600_000_000_000, "1h0m0s"),
        ];
        for (nanos, text) in rows {
            assert_eq!(duration(Duration::from_nanos(nanos)), text);
        }
    }

    #[test]
    fn paths_are_cleaned_and_escaped() {
        let rows = [("/v2/keys//a/./b/../c", "/v2/keys/a/c"), ("", "/"), ("/a//", "/a/")];
        for (path, clean) in rows {
            assert_eq!(clean_path(path), clean);
        }
        assert_eq!(escape_path("/a b\u{e9}?#%"), "/a%20b%C3%A9%3F%23%25");
        assert_eq!(escape_query("a b&c=d/"), "a+b%26c%3Dd%2F");
    }

    #[test]
    fn sizes_read_as_people_say_them() {
        let rows = [(9, "9 B"), (20_480, "20 kB"), (999, "999 B"), (1_000_000, "1.0 MB")];
        for (bytes, text) in rows {
            assert_eq!(humanize(bytes), text);
        }
    }
}
