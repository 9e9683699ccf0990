//! Reads the times that people give to `--since`, `--until` and `--at`, and writes times for them.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ToSpan as _, Zoned};

pub(crate) const WHEN_WANT: &str = "a duration such as 2h, a time of day such as 02:50, a date such as 2026-12-24 with or without a time, or RFC 3339";

/// A time as it was given.
#[derive(Debug, Clone, Copy)]
pub(crate) enum When {
    Ago(Span),
    TimeOfDay(Time),
    /// A whole day, this many days before today.
    DaysAgo(i8),
    Day(Date),
    Local(DateTime),
    Exact(Timestamp),
}

impl std::str::FromStr for When {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse(text.trim()).ok_or_else(|| format!("expected {WHEN_WANT}"))
    }
}

fn parse(text: &str) -> Option<When> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        // Unix time. A small number could mean minutes or an hour of the day.
        return match text.len() {
            10 => Timestamp::from_second(text.parse().ok()?).ok().map(When::Exact),
            13 => Timestamp::from_millisecond(text.parse().ok()?).ok().map(When::Exact),
            _ => None,
        };
    }
    let words =
        [("now", When::Ago(Span::new())), ("today", When::DaysAgo(0)), ("yesterday", When::DaysAgo(1))];
    if let Some((_, when)) = words.into_iter().find(|(word, _)| word.eq_ignore_ascii_case(text)) {
        return Some(when);
    }
    match text.find([':', '-']).map(|at| (at, text.as_bytes()[at])) {
        Some((1, b':')) => {
            format!("0{text}").parse().ok().map(When::TimeOfDay).filter(|_| is_plain_time(text))
        }
        Some((2, b':')) => text.parse().ok().map(When::TimeOfDay).filter(|_| is_plain_time(text)),
        Some((4, b'-')) if text.len() == "2026-12-24".len() => text.parse().ok().map(When::Day),
        Some((4, b'-')) => text.parse().map(When::Exact).or_else(|_| text.parse().map(When::Local)).ok(),
        _ => text.parse::<Span>().ok().map(|span| When::Ago(span.abs())),
    }
}

/// The parser would ignore an offset after a time of day.
fn is_plain_time(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || byte == b':' || byte == b'.')
}

impl When {
    /// The time in Unix milliseconds. A time of day is the latest one that has passed, and a day is its start.
    pub(crate) fn start_ms(self, now: &Zoned) -> u64 {
        unix_ms(self.start(now))
    }

    fn start(self, now: &Zoned) -> Option<Timestamp> {
        let local = |time: DateTime| time.to_zoned(now.time_zone().clone()).ok().map(|it| it.timestamp());
        match self {
            Self::Ago(span) => now.checked_sub(span).ok().map(|it| it.timestamp()),
            Self::TimeOfDay(time) if time <= now.time() => local(now.date().to_datetime(time)),
            Self::TimeOfDay(time) => local(now.date().yesterday().ok()?.to_datetime(time)),
            Self::DaysAgo(days) => local(now.date().checked_sub(days.days()).ok()?.into()),
            Self::Day(day) => local(day.into()),
            Self::Local(time) => local(time),
            Self::Exact(time) => Some(time),
        }
    }

    /// The end of a range in Unix milliseconds. A day includes its last moment. A time of day follows the start of the range.
    pub(crate) fn end_ms(self, since: Option<Self>, now: &Zoned) -> u64 {
        let end = self.start(now).map(|it| it.to_zoned(now.time_zone().clone()));
        let next_day = |it: Zoned| it.checked_add(1.day()).ok();
        let start = since.and_then(|it| it.start(now)).map(|it| it.to_zoned(now.time_zone().clone()));
        let end = match (self, start) {
            (Self::Day(_) | Self::DaysAgo(_), _) => {
                end.and_then(next_day).and_then(|it| it.checked_sub(1.millisecond()).ok())
            }
            (Self::TimeOfDay(_), Some(start))
                if matches!(since, Some(Self::Ago(_))) && end.as_ref() >= Some(&start) =>
            {
                end
            }
            (Self::TimeOfDay(time), Some(start)) => start
                .with()
                .time(time)
                .build()
                .ok()
                .and_then(|end| if end < start { next_day(end) } else { Some(end) }),
            _ => end,
        };
        unix_ms(end.map(|it| it.timestamp()))
    }
}

/// A time before 1970, or too far back for the calendar, is 0.
fn unix_ms(time: Option<Timestamp>) -> u64 {
    time.and_then(|time| u64::try_from(time.as_millisecond()).ok()).unwrap_or(0)
}

fn timestamp(unix_ms: u64) -> Timestamp {
    i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
}

/// The current time in the zone of this host, or in UTC if that is unknown. Reads files.
pub(crate) fn now() -> Zoned {
    timestamp(crate::node::clock::unix_millis()).to_zoned(TimeZone::try_system().unwrap_or(TimeZone::UTC))
}

pub(crate) fn unix_ms_of(time: &Zoned) -> u64 {
    unix_ms(Some(time.timestamp()))
}

/// A time in the zone of `now`, in a form that [`When`] reads.
pub(crate) fn show(unix_ms: u64, now: &Zoned) -> String {
    timestamp(unix_ms).to_zoned(now.time_zone().clone()).strftime("%Y-%m-%d %H:%M:%S%.3f").to_string()
}

/// The abbreviation of the zone of `now` at a time, which depends on summer time.
pub(crate) fn zone_name(unix_ms: u64, now: &Zoned) -> String {
    timestamp(unix_ms).to_zoned(now.time_zone().clone()).strftime("%Z").to_string()
}

pub(crate) fn rfc_3339(unix_ms: u64) -> String {
    format!("{:.3}", timestamp(unix_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nine in the morning after the night in which summer time ended.
    fn now() -> Zoned {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("valid");
        jiff::civil::datetime(2026, 10, 25, 9, 0, 0, 0).to_zoned(zone).expect("exists")
    }

    fn when(text: &str) -> When {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn reads_each_form() {
        for (text, want) in [
            ("2h", "2026-10-25T06:00:00.000Z"),
            ("-90m", "2026-10-25T06:30:00.000Z"),
            ("2 hours ago", "2026-10-25T06:00:00.000Z"),
            ("1d", "2026-10-24T07:00:00.000Z"),
            ("now", "2026-10-25T08:00:00.000Z"),
            ("03:50", "2026-10-25T02:50:00.000Z"),
            ("1:50:07.250", "2026-10-24T23:50:07.250Z"),
            ("23:00", "2026-10-24T21:00:00.000Z"),
            ("yesterday", "2026-10-23T22:00:00.000Z"),
            ("2026-01-02", "2026-01-01T23:00:00.000Z"),
            ("2026-01-02 03:04", "2026-01-02T02:04:00.000Z"),
            ("2026-01-02T03:04:05Z", "2026-01-02T03:04:05.000Z"),
            ("2026-01-02T03:04:05.5-05:00", "2026-01-02T08:04:05.500Z"),
            ("1767225600", "2026-01-01T00:00:00.000Z"),
            ("1767225600001", "2026-01-01T00:00:00.001Z"),
            ("19000y", "1970-01-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc_3339(when(text).start_ms(&now())), want, "{text}");
        }
        for text in ["", "2", "25:00", "02:50+01:00", "2026-02-30", "12/24", "last night", "ä:1"] {
            assert!(text.parse::<When>().is_err(), "{text}");
        }
    }

    #[test]
    fn end_of_a_range_follows_its_start() {
        for (since, until, want) in [
            (Some("23:00"), "04:00", "2026-10-25 04:00:00.000"),
            (Some("08:50"), "09:10", "2026-10-25 09:10:00.000"),
            (Some("10m"), "09:10", "2026-10-25 09:10:00.000"),
            (Some("5d"), "08:00", "2026-10-25 08:00:00.000"),
            (Some("2026-01-02 02:00"), "03:00", "2026-01-02 03:00:00.000"),
            (None, "09:10", "2026-10-24 09:10:00.000"),
            (None, "2026-01-02", "2026-01-02 23:59:59.999"),
        ] {
            assert_eq!(show(when(until).end_ms(since.map(when), &now()), &now()), want, "{since:?} {until}");
        }
    }

    #[test]
    fn reads_what_it_shows() {
        assert_eq!(when(&show(1_767_225_600_123, &now())).start_ms(&now()), 1_767_225_600_123);
    }
}
