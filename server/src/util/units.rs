//! Sizes and durations, in the form that all of Quorra's own flags accept.

use std::time::Duration;

/// A number of bytes, with or without a unit. As in GNU tools, `K`, `M`, `G` and `KiB`, `MiB`,
/// `GiB` are powers of 1024, and `KB`, `MB`, `GB` are powers of 1000.
#[must_use]
pub fn size(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| {
        let units = parse_size::Config::new();
        let units = if text.ends_with(['b', 'B']) { units } else { units.with_binary() };
        i64::try_from(units.parse_size(text).ok()?).ok()
    })
}

/// One or more numbers with a unit, such as `300ms`, `1.5h` or `1d12h`; or `0`. The units are Go's,
/// and `d` (24 hours), `w` (7 days) and `y` (365 days).
#[must_use]
pub fn duration(text: &str) -> Option<Duration> {
    quorra_net::duration::parse(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_take_days_weeks_and_years() {
        for (text, hours) in [("0", 0), ("120m", 2), ("1d12h", 36), ("0.5w", 84), ("1y", 8_760)] {
            assert_eq!(duration(text), Some(Duration::from_secs(hours * 3_600)), "{text}");
        }
        for bad in ["", "30", "d", "1d2", "-1d", "1M", "1mo", "1e3s", "999999999999999y"] {
            assert_eq!(duration(bad), None, "{bad}");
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
