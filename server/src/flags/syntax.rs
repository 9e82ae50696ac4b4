//! Booleans, integers and durations as Go parses them.

/// An integer as Go's flags take it: `100`, `1_000`, `0x64`, `0o144`, `0144` (octal) or `0b11`.
///
/// Go's unsigned values go beyond `i64::MAX`; those count as `i64::MAX`. Unlike in Go, `089` is
/// decimal, since it cannot be octal.
pub(super) fn integer(text: &str) -> Option<i64> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text).to_ascii_lowercase();
    if unsigned.split('_').any(str::is_empty) {
        return None;
    }
    let unsigned = unsigned.replace('_', "");
    let (radix, digits) = match unsigned.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ if unsigned.starts_with('0') && !unsigned.contains(['8', '9']) => (8, &*unsigned),
        _ => (10, &*unsigned),
    };
    if !digits.chars().all(|digit| digit.is_digit(radix)) {
        return None;
    }
    let magnitude = i64::try_from(u64::from_str_radix(digits, radix).ok()?).unwrap_or(i64::MAX);
    Some(if text.starts_with('-') { -magnitude } else { magnitude })
}

/// A boolean as Go's `strconv.ParseBool` reads it.
pub(super) fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a duration as Go's `time.ParseDuration` does, except that a negative one becomes zero.
pub(super) fn duration(text: &str) -> Option<std::time::Duration> {
    signed_duration(text).filter(|_| !text.contains(['d', 'w', 'y']))
}

/// Like `duration`, but also accepts days, weeks and years. For Quorra's own flags.
pub(super) fn signed_duration(text: &str) -> Option<std::time::Duration> {
    let length = crate::util::units::duration(text.strip_prefix(['-', '+']).unwrap_or(text))?;
    Some(if text.starts_with('-') { std::time::Duration::ZERO } else { length })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_gos() {
        let rows = [
            ("0", 0),
            ("10m", 600_000),
            ("1h30m", 5_400_000),
            ("+1.5s", 1_500),
            ("300ms", 300),
            ("2000\u{b5}s", 2),
            ("2000\u{3bc}s", 2),
            ("-2s", 0),
        ];
        for (good, millis) in rows {
            let expected = std::time::Duration::from_millis(millis);
            assert_eq!(duration(good), Some(expected), "{good}");
        }
        for bad in ["", "10", "m", "1.2.3s", "1d", "s1"] {
            assert_eq!(duration(bad), None, "{bad}");
        }
    }

    #[test]
    fn integers_are_gos() {
        for text in ["100", "+100", "1_0_0", "0x64", "0X_64", "0o144", "0144", "0b1100100"] {
            assert_eq!(integer(text), Some(100), "{text}");
        }
        assert_eq!([integer("0"), integer("-0x10"), integer("089")], [0, -16, 89].map(Some));
        assert_eq!(integer("18446744073709551615"), Some(i64::MAX));
        for bad in ["", "-", "--1", "0x", "0x+1", "1__0", "_1", "1.0", " 1", "18446744073709551616"]
        {
            assert_eq!(integer(bad), None, "{bad}");
        }
    }
}
