//! Parses a time as people, logs and `date` write it.

use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use quorra_core::time::WallTime;

const MALFORMED: &str = "expected a date and a time of day that exist, such as \
                         2026-03-01T12:30:00Z or \"2026-03-01 13:30 +0100\"";
const DATES: [&str; 9] = [
    "%Y-%m-%d",
    "%a %Y-%m-%d",
    "%Y/%m/%d",
    "%a %b %d %Y",
    "%a %d %b %Y",
    "%b %d %Y",
    "%d %b %Y",
    "%B %d %Y",
    "%d %B %Y",
];
const CLOCKS: [&str; 2] = ["%H:%M:%S%.f", "%H:%M"];
const CLOCKS_12_HOURS: [&str; 2] = ["%I:%M:%S%.f %p", "%I:%M %p"];
/// No time zone is further from UTC.
const OFFSET_MINUTES_MAX: i32 = 14 * 60;

pub(super) struct Time {
    pub(super) timestamp: Timestamp,
    /// The last instant that the time includes. `history` truncates its times to milliseconds, so a
    /// time with one to three decimals includes that whole millisecond.
    pub(super) last: WallTime,
    /// Without a zone, it was read as UTC.
    pub(super) has_zone: bool,
}

/// Parses a time. Zone abbreviations such as CST differ between countries, so they are looked up in the time
/// zone `local`.
pub(super) fn parse(text: &str, local: &TimeZone) -> Result<Time, &'static str> {
    let text = text.trim().to_ascii_uppercase().replace(", ", " ").replace(',', ".");
    let (timestamp, has_zone) = match text.strip_prefix('@') {
        Some(seconds) => (since_epoch(seconds).ok_or(MALFORMED)?, true),
        None => {
            let (civil, zone) = split(&text).ok_or(MALFORMED)?;
            (in_zone(civil, &zone, local)?, !zone.is_empty())
        }
    };
    let decimals =
        text.split_once('.').map(|(_, it)| it.bytes().take_while(u8::is_ascii_digit).count());
    let last =
        timestamp.as_nanosecond() + if matches!(decimals, Some(1..=3)) { 999_999 } else { 0 };
    let last = i64::try_from(last).ok().filter(|it| *it >= 0);
    let last = last.ok_or("the year must be between 1970 and 2261")?;
    Ok(Time { timestamp, last: WallTime(last), has_zone })
}

fn since_epoch(seconds: &str) -> Option<Timestamp> {
    seconds.bytes().all(|it| it.is_ascii_digit() || it == b'.').then_some(())?;
    Timestamp::from_duration(format!("PT{seconds}S").parse::<SignedDuration>().ok()?).ok()
}

/// The date with the time of day, and the words that name the zone.
fn split(text: &str) -> Option<(DateTime, Vec<&str>)> {
    let before = text[..text.find(':')?].trim_end_matches(|it: char| it.is_ascii_digit());
    let rest = &text[before.len()..];
    let after = rest.trim_start_matches(|it: char| it.is_ascii_digit() || ":.".contains(it));
    let mut clock = rest[..rest.len() - after.len()].to_owned();
    // "12:3" is more likely a truncated 12:30 than 12:03.
    clock.split('.').next()?.split(':').skip(1).all(|it| it.len() == 2).then_some(())?;
    let mut date = before.strip_suffix(['T', ' '])?.trim_end().to_owned();
    let (mut clocks, mut zone) = (CLOCKS, Vec::new());
    for word in after.split_whitespace() {
        match word {
            "AM" | "PM" => (clock, clocks) = (format!("{clock} {word}"), CLOCKS_12_HOURS),
            // `date` puts the year last.
            _ if word.bytes().all(|it| it.is_ascii_digit()) => date = format!("{date} {word}"),
            _ => zone.push(word),
        }
    }
    let date = DATES.iter().find_map(|format| jiff::civil::Date::strptime(format, &date).ok())?;
    let clock =
        clocks.iter().find_map(|format| jiff::civil::Time::strptime(format, &clock).ok())?;
    Some((date.to_datetime(clock), zone))
}

fn in_zone(civil: DateTime, zone: &[&str], local: &TimeZone) -> Result<Timestamp, &'static str> {
    let is_name = |word: &str| word.len() > 2 && word.bytes().all(|it| it.is_ascii_alphabetic());
    let is_utc = |word| matches!(word, "Z" | "UTC" | "GMT");
    let offset = match *zone {
        [] => Some(Offset::UTC),
        [name] if is_utc(name) => Some(Offset::UTC),
        [name] if is_name(name) => {
            let candidates = local.to_ambiguous_timestamp(civil);
            let fits = |it: &Timestamp| {
                local.to_offset_info(*it).abbreviation().eq_ignore_ascii_case(name)
                    && local.to_datetime(*it) == civil
            };
            return [candidates.earlier(), candidates.later()].into_iter().flatten().find(fits).ok_or(
                "its time zone is not that of this host at that time. Give an offset such as +0100",
            );
        }
        // The dashboard writes UTC+01:00.
        [word] => offset(word.strip_prefix("UTC").filter(|it| it.contains(':')).unwrap_or(word)),
        // Go prints the zone's name after the offset.
        [word, name] if is_name(name) => {
            offset(word).filter(|it| !is_utc(name) || *it == Offset::UTC)
        }
        _ => None,
    };
    let offset = offset.ok_or("its time zone must be Z, UTC or an offset from -14:00 to +14:00")?;
    offset.to_timestamp(civil).map_err(|_| MALFORMED)
}

/// Parses `+01`, `+0100` or `+01:00`.
fn offset(word: &str) -> Option<Offset> {
    let digits = match *word.strip_prefix(['+', '-'])?.as_bytes() {
        [a, b] => [a, b, b'0', b'0'],
        [a, b, c, d] | [a, b, b':', c, d] => [a, b, c, d],
        _ => return None,
    };
    digits.iter().all(u8::is_ascii_digit).then_some(())?;
    let number = digits.iter().fold(0, |number, digit| 10 * number + i32::from(digit - b'0'));
    let minutes = number / 100 * 60 + number % 100;
    (number % 100 < 60 && minutes <= OFFSET_MINUTES_MAX).then_some(())?;
    Offset::from_seconds(minutes * if word.starts_with('-') { -60 } else { 60 }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<String> {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("it is valid");
        let time = parse(text, &berlin).ok()?;
        Some(Timestamp::from_nanosecond(time.last.0.into()).expect("it is in range").to_string())
    }

    #[test]
    fn times_are_read_as_people_and_date_write_them() {
        for text in [
            "2026-03-01T12:30:00Z",
            "2026-03-01t12:30:00z",
            " 2026-03-01 12:30 ",
            "2026-03-01 12:30:00 utc",
            "2026-03-01T07:30:00.0000-05:00",
            "2026-03-01T18:00+05:30",
            "2026-03-01 13:30:00+01",
            "2026-03-01T13:30:00,000000000+0100",
            "2026/03/01 21:30:00 +0900 JST",
            "Sun Mar  1 13:30:00 CET 2026",
            "Sun Mar  1 09:30:00 -03 2026",
            "Sun 01 Mar 2026 01:30:00 PM CET",
            "Sun, 01 Mar 2026 13:30:00 +0100",
            "March 1, 2026 12:30pm",
            "Sun 2026-03-01 13:30:00 CET",
            "2026-03-01 13:30:00 UTC+01:00",
            "@1772368200",
        ] {
            assert_eq!(read(text).as_deref(), Some("2026-03-01T12:30:00Z"), "{text}");
        }
        for (text, expected) in [
            ("2026-10-25 02:30 CEST", "2026-10-25T00:30:00Z"),
            ("2026-10-25 02:30 CET", "2026-10-25T01:30:00Z"),
            ("2026-03-01 12:30:00.250", "2026-03-01T12:30:00.250999999Z"),
        ] {
            assert_eq!(read(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn impossible_and_ambiguous_times_are_refused() {
        for zone in ["+1", "Z+0100", "-99:99", "+01:60", "+15", " CST", " CEST", " 0100", "+01 UTC"]
        {
            assert_eq!(read(&format!("2026-03-01T12:30:00{zone}")), None, "{zone}");
        }
        for text in [
            "",
            "@",
            "yesterday",
            "2026-03-01",
            "2026-03-01 12:3",
            "26-03-01 12:00",
            "2026-02-30 12:00",
            "2026-03-01 25:00",
            "2026-03-29 02:30 CET",
            "Mon Mar  1 12:30:00 UTC 2026",
            "9999-01-01T00:00:00Z",
            "é12:00",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
