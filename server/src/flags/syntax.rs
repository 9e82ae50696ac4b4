//! Booleans, integers and durations as Go parses them, and sizes with units.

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

/// A number of bytes, with or without a unit. As in GNU tools, `K`, `M`, `G` and `KiB`, `MiB`,
/// `GiB` are powers of 1024, and `KB`, `MB`, `GB` are powers of 1000.
pub(super) fn size(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| {
        let units = parse_size::Config::new();
        let units = if text.ends_with(['b', 'B']) { units } else { units.with_binary() };
        i64::try_from(units.parse_size(text).ok()?).ok()
    })
}

/// A boolean as Go's `strconv.ParseBool` reads it.
pub(super) fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

/// A duration as Go's `time.ParseDuration` reads it; a negative one is none at all.
pub(super) fn duration(text: &str) -> Option<std::time::Duration> {
    let (negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Some(std::time::Duration::ZERO);
    }
    let mut seconds = None;
    while !rest.is_empty() {
        let unit = rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
        let number: f64 = rest[..rest.len() - unit.len()].parse().ok()?;
        let named = UNITS.iter().filter(|(name, _)| unit.starts_with(name));
        let (name, unit_seconds) = named.max_by_key(|(name, _)| name.len())?;
        rest = &unit[name.len()..];
        seconds = Some(seconds.unwrap_or(0.0) + number * unit_seconds);
    }
    let seconds = if negative { seconds.map(|_| 0.0) } else { seconds };
    std::time::Duration::try_from_secs_f64(seconds?).ok()
}

/// Go's units of time, in seconds. It writes the micro sign, and reads the Greek letter too.
const UNITS: [(&str, f64); 8] = [
    ("ns", 1e-9),
    ("us", 1e-6),
    ("\u{b5}s", 1e-6),
    ("\u{3bc}s", 1e-6),
    ("ms", 1e-3),
    ("s", 1.0),
    ("m", 60.0),
    ("h", 3600.0),
];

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

    #[test]
    fn sizes_take_units() {
        for (text, bytes) in [
            ("1000", 1000),
            ("-1", -1),
            ("2GiB", 2 << 30),
            ("512M", 512 << 20),
            ("512Mi", 512 << 20),
            ("1.5g", 3 << 29),
            ("2 GB", 2_000_000_000),
        ] {
            assert_eq!(size(text), Some(bytes), "{text}");
        }
        for bad in ["", "GiB", "2X", "-1G", "80%", "9EiB"] {
            assert_eq!(size(bad), None, "{bad}");
        }
    }
}
