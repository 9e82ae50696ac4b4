//! Builds key ranges from the arguments, `--prefix` and `--from-key`.

use bytes::Bytes;

use super::{BAD_ARGUMENTS, BAD_FEATURE, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::Flags;
use crate::go;

/// Returns `key` and `range_end`. The end is empty for a single key, and a zero byte for an unbounded range.
pub(super) fn of(
    verb: &str,
    flags: &Flags<'_>,
    arguments_max: usize,
) -> Result<(Bytes, Bytes), Failure> {
    let wrong = |text: &str| failed(BAD_ARGUMENTS, text);
    let arguments = flags.byte_arguments();
    let key = match arguments.first() {
        Some(key) if arguments.len() <= arguments_max => *key,
        _ => {
            return Err(wrong(&format!(
                "{verb} command needs one argument as key and an optional argument as range_end"
            )));
        }
    };
    let (prefix, from_key) = (flags.is_set("prefix"), flags.is_set("from-key"));
    if prefix && from_key {
        return Err(wrong(
            "`--prefix` and `--from-key` cannot be set at the same time, choose one",
        ));
    }
    let end = arguments.get(1);
    if end.is_some() && (prefix || from_key) {
        return Err(wrong(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        ));
    }
    let (key, end) = match end {
        Some(end) => (key, end.to_vec()),
        // An empty key is invalid, so the range of all keys starts at a zero byte.
        None if (prefix || from_key) && key.is_empty() => (&b"\0"[..], b"\0".to_vec()),
        None if prefix => (key, prefix_end(key)),
        None if from_key => (key, b"\0".to_vec()),
        None => (key, Vec::new()),
    };
    Ok((Bytes::copy_from_slice(key), end.into()))
}

/// The `range_end` for a prefix, or a zero byte if the range has no upper bound.
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

/// Whether `--consistency` asks for a response from the local store.
pub(super) fn is_serializable(flags: &Flags<'_>) -> Result<bool, Failure> {
    match flags.text("consistency").unwrap_or("l") {
        "l" => Ok(false),
        "s" => Ok(true),
        other => {
            let quoted = go::quote(other.as_bytes());
            Err(failed(BAD_FEATURE, format!("unknown consistency flag {quoted}")))
        }
    }
}

/// Refuses a lowest revision above the highest; zero is none.
pub(super) fn check_bounds(name: &str, lowest: i64, highest: i64) -> Outcome {
    if highest > 0 && lowest > highest {
        let text = format!("getMin{name}Rev(={lowest}) > getMax{name}Rev(={highest})");
        return Err(failed(BAD_FEATURE, text));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_next_key_that_does_not_have_it() {
        assert_eq!(prefix_end(b"a/"), b"a0");
        assert_eq!(prefix_end(b"a\xff"), b"b");
        assert_eq!(prefix_end(b"\xff\xff"), b"\0");
    }
}
