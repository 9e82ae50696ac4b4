//! The `Date` field (RFC 9110, 6.6.1), formatted once a second.

use std::time::{Duration, UNIX_EPOCH};

use quorra_core::time::WallTime;

/// Caches the formatted date of the last second requested.
#[derive(Debug, Default)]
pub(super) struct Date {
    second: Option<i64>,
    text: String,
}

impl Date {
    /// `Sun, 06 Nov 1994 08:49:37 GMT`
    pub(super) fn at(&mut self, wall: WallTime) -> &str {
        let second = wall.0.div_euclid(1_000_000_000);
        if self.second != Some(second) {
            self.second = Some(second);
            self.text = format(second);
        }
        &self.text
    }
}

/// A clock that is set to before 1970 is reported as the start of 1970.
fn format(second: i64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second.try_into().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        let rows = [
            (0, "Thu, 01 Jan 1970 00:00:00 GMT"),
            (784_111_777, "Sun, 06 Nov 1994 08:49:37 GMT"),
            (951_782_400, "Tue, 29 Feb 2000 00:00:00 GMT"),
            (4_107_542_399, "Sun, 28 Feb 2100 23:59:59 GMT"),
            (-1, "Thu, 01 Jan 1970 00:00:00 GMT"),
        ];
        let mut date = Date::default();
        for (second, text) in rows {
            assert_eq!(date.at(WallTime(second * 1_000_000_000)), text);
        }
    }
}
