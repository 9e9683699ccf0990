//! Reads the times that people give to `--since`, `--until` and `--at`, and writes times for them.

mod calendar;
#[cfg(test)]
mod tests;
mod zone;

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp, ToSpan as _, ZonedDateTime};

pub(crate) const WHEN_WANT: &str =
    "a duration such as 2h, a time such as 02:50, 'yesterday 23:00' or '2026-12-24 02:50 UTC', or a date";

/// A time as it was given. Without an offset it is in the zone of this host.
#[derive(Debug, Clone, Copy)]
pub enum When {
    Ago(Span),
    TimeOfDay(Time, Option<Offset>),
    Day(Date, Option<Offset>),
    Exact(Timestamp),
}

impl std::str::FromStr for When {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text.trim(), &now())
    }
}

fn malformed() -> String {
    format!("expected {WHEN_WANT}")
}

/// Unix time. A small number could mean minutes or an hour of the day, so it needs the `@` of date and journalctl.
fn unix_time(text: &str) -> Option<Timestamp> {
    if let Some(number) = text.strip_prefix('@') {
        let since_epoch = seconds(number)?;
        return unix_time(number).or_else(|| Timestamp::from_duration(since_epoch).ok());
    }
    match text.bytes().take_while(u8::is_ascii_digit).count() {
        10 => Timestamp::from_duration(seconds(text)?).ok(),
        13 => Timestamp::from_millisecond(text.parse().ok()?).ok(),
        16 => Timestamp::from_microsecond(text.parse().ok()?).ok(),
        _ => None,
    }
}

fn seconds(text: &str) -> Option<SignedDuration> {
    if text.contains(|c: char| !c.is_ascii_digit() && c != '.') {
        return None;
    }
    format!("{text}s").parse().ok()
}

/// The time since boot in `[ 12.345678]`, as journalctl prints it, also with the `< 0.000123 >` of `short-delta`.
fn time_since_boot(text: &str) -> Option<SignedDuration> {
    seconds(text.strip_circumfix('[', ']')?.split('<').next()?.trim())
}

/// Refuses a time that the clocks showed twice, as at the end of summer time.
fn instant(time: DateTime, zone: &TimeZone) -> Result<Timestamp, String> {
    let found = zone.to_ambiguous_timestamp(time);
    if let AmbiguousOffset::Fold { before, after } = found.offset() {
        return Err(format!(
            "{time} occurs twice, because clocks are set back then: expected {time}{before} or {time}{after}"
        ));
    }
    Ok(found.compatible().unwrap_or(if time.year() > 0 { Timestamp::MAX } else { Timestamp::MIN }))
}

fn zone_of(offset: Option<Offset>, now: &ZonedDateTime) -> TimeZone {
    offset.map_or_else(|| now.time_zone().clone(), TimeZone::fixed)
}

fn start_of_day(day: Date, zone: TimeZone) -> Timestamp {
    day.to_zoned_datetime(zone).map_or(Timestamp::MAX, |start| start.timestamp())
}

impl When {
    fn parse(text: &str, now: &ZonedDateTime) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("now") {
            return Ok(Self::Ago(Span::new()));
        }
        if let Some(time) = unix_time(text).or_else(|| text.parse().ok()) {
            return Ok(Self::Exact(time));
        }
        if let Some(since_boot) = time_since_boot(text) {
            let uptime = crate::host::edge::uptime();
            let ago = uptime.checked_sub(since_boot.unsigned_abs());
            return ago.and_then(|ago| now.timestamp().checked_sub(ago).ok()).map(Self::Exact).ok_or_else(
                || {
                    format!(
                        "this host booted {} s ago: expected a date, as from journalctl -o short-iso",
                        uptime.as_secs()
                    )
                },
            );
        }
        // `02:50:13` would also pass for a duration.
        if !matches!(text.find([':', '-']), Some(1 | 2))
            && let Ok(span) = text.parse::<Span>()
        {
            return Ok(Self::Ago(span.abs()));
        }
        calendar::parse(text, now)
    }

    /// The time in Unix milliseconds. A time of day is the latest one that has passed, and a day is its start. Fails if
    /// that time of day is ambiguous.
    pub fn start(self, now: &ZonedDateTime) -> Result<u64, String> {
        Ok(unix_ms(match self {
            Self::Ago(span) => now.checked_sub(span).map_or(Timestamp::MIN, |time| time.timestamp()),
            Self::TimeOfDay(time, offset) => {
                let zone = zone_of(offset, now);
                let today = zone.to_datetime(now.timestamp()).date().to_datetime(time);
                let has_passed = zone.to_timestamp(today).is_ok_and(|first| first <= now.timestamp());
                instant(if has_passed { today } else { today.saturating_sub(1.day()) }, &zone)?
            }
            Self::Day(day, offset) => start_of_day(day, zone_of(offset, now)),
            Self::Exact(time) => time,
        }))
    }

    /// [`Self::start`] of a time that has passed that check already.
    pub(crate) fn start_ms(self, now: &ZonedDateTime) -> u64 {
        self.start(now).unwrap_or(0)
    }

    /// The end of a range in Unix milliseconds. A day includes its last moment. A time of day follows the start of the range.
    pub fn end(self, since: Option<Self>, now: &ZonedDateTime) -> Result<u64, String> {
        match (self, since) {
            (Self::Day(day, offset), _) => {
                Ok(unix_ms(start_of_day(day.saturating_add(1.day()), zone_of(offset, now))).saturating_sub(1))
            }
            (Self::TimeOfDay(..), Some(since @ Self::Ago(_))) if self.start(now)? >= since.start(now)? => {
                self.start(now)
            }
            (Self::TimeOfDay(time, offset), Some(since)) => {
                let zone = zone_of(offset, now);
                let start = timestamp(since.start(now)?);
                let end = zone.to_datetime(start).date().to_datetime(time);
                let follows = zone.to_ambiguous_timestamp(end).later().is_ok_and(|last| last >= start);
                instant(if follows { end } else { end.saturating_add(1.day()) }, &zone).map(unix_ms)
            }
            _ => self.start(now),
        }
    }
}

/// A time before 1970 is 0.
fn unix_ms(time: Timestamp) -> u64 {
    u64::try_from(time.as_millisecond()).unwrap_or(0)
}

fn timestamp(unix_ms: u64) -> Timestamp {
    i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
}

/// The current time in the zone of this host, or in UTC if that is unknown. Reads files.
pub fn now() -> ZonedDateTime {
    timestamp(crate::node::clock::unix_millis())
        .to_zoned_datetime(TimeZone::try_system().unwrap_or(TimeZone::UTC))
}

pub fn unix_ms_of(time: &ZonedDateTime) -> u64 {
    unix_ms(time.timestamp())
}

/// A time in the zone of `now`, in a form that [`When`] reads. It has an offset if it would be ambiguous without.
pub fn show(unix_ms: u64, now: &ZonedDateTime) -> String {
    let time = timestamp(unix_ms).to_zoned_datetime(now.time_zone().clone());
    let is_ambiguous = now.time_zone().to_ambiguous_timestamp(time.datetime()).is_ambiguous();
    time.strftime(if is_ambiguous { "%F %T%.3f%:z" } else { "%F %T%.3f" }).to_string()
}

/// Like [`show`], with the name of the zone.
pub fn show_with_zone(unix_ms: u64, now: &ZonedDateTime) -> String {
    format!("{} {}", show(unix_ms, now), zone_name(unix_ms, now))
}

/// The abbreviation of the zone of `now` at a time, which depends on summer time.
pub fn zone_name(unix_ms: u64, now: &ZonedDateTime) -> String {
    timestamp(unix_ms).to_zoned_datetime(now.time_zone().clone()).strftime("%Z").to_string()
}

pub fn rfc_3339(unix_ms: u64) -> String {
    format!("{:.3}", timestamp(unix_ms))
}
