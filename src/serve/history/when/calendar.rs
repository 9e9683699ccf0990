//! Reads a date, a time of day and a zone, in any order.
//!
//! Programs print the same few parts in many orders, so a list of whole formats would never be complete. This sorts the words
//! into parts, and jiff parses each. Every word must count: one that is left over or contradicts another is an error.

use super::{When, instant, malformed, zone, zone_of};
use jiff::civil::{Date, Time, Weekday};
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::{ToSpan as _, ZonedDateTime};
use std::collections::BTreeSet;

/// `_` joins the words, because a space would also match nothing, and `Dec 2026` would be the 20th.
const DATE_FORMATS: &[&str] = &[
    "%Y/%m/%d", "%m/%d/%Y", "%d/%m/%Y", "%d.%m.%Y", "%b_%d_%Y", "%d_%b_%Y", "%B_%d_%Y", "%d_%B_%Y", "%b_%d",
    "%d_%b", "%B_%d", "%d_%B",
];
const DAYS_AGO: [(&str, i8); 2] = [("today", 0), ("yesterday", 1)];
const ISO_DATE_BYTES: usize = "2026-12-24".len();

/// The words of a time, by what they describe.
#[derive(Default)]
struct CalendarWords<'a> {
    weekdays: Vec<Weekday>,
    date: Vec<&'a str>,
    /// The time of day, and AM or PM.
    clock: Vec<&'a str>,
    zones: Vec<&'a str>,
}

pub(super) fn parse(text: &str, now: &ZonedDateTime) -> Result<When, String> {
    let mut words = CalendarWords::default();
    for word in text.split(|c: char| c.is_whitespace() || "[]()".contains(c)) {
        words.add(word.trim_end_matches(','));
    }
    let time = words.time()?;
    if time.is_none() && words.date.is_empty() {
        return Err(malformed());
    }
    // The meaning of a zone depends on the date, and the meaning of `today` on the zone.
    let near = words.date(now.date())?.unwrap_or(now.date()).to_datetime(time.unwrap_or_default());
    let zone = zone::resolve(&words.zones, near, now)?;
    let effective = zone.clone().unwrap_or_else(|| zone_of(None, now));
    let date = words.date(effective.to_datetime(now.timestamp()).date())?;
    if words.weekdays.iter().any(|weekday| Some(*weekday) != date.map(Date::weekday)) {
        return Err(date.map_or_else(malformed, |date| {
            format!("{date} is a {}: expected that weekday, or none", date.strftime("%A"))
        }));
    }
    let offset = zone.map(|zone| zone.to_fixed_offset()).transpose().map_err(|_| {
        format!(
            "expected both a date and a time with the zone {0}, such as 'today 02:50 {0}'",
            words.zones.join(" ")
        )
    });
    match (date, time) {
        (Some(date), Some(time)) => instant(date.to_datetime(time), &effective).map(When::Exact),
        (Some(date), None) => Ok(When::Day(date, offset?)),
        (None, time) => Ok(When::TimeOfDay(time.unwrap_or_default(), offset?)),
    }
}

fn parse_any(formats: &[&str], word: &str) -> Option<BrokenDownTime> {
    formats.iter().find_map(|format| strtime::parse(format, word).ok())
}

fn days_ago(word: &str) -> Option<i8> {
    DAYS_AGO.iter().find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, days)| *days)
}

fn iso_date(word: &str) -> Option<Date> {
    if word.len() == ISO_DATE_BYTES { word.parse().ok() } else { None }
}

impl<'a> CalendarWords<'a> {
    fn add(&mut self, word: &'a str) {
        if word.starts_with(|c: char| c.is_ascii_digit()) {
            self.add_number(word);
        } else {
            self.add_name(word);
        }
    }

    fn add_number(&mut self, mut word: &'a str) {
        if let Some((date, time)) = word.split_once(['T', 't'])
            && iso_date(date).is_some()
        {
            self.date.push(date);
            word = time;
        }
        if word.contains(':') || self.date.first().is_some_and(|date| iso_date(date).is_some()) {
            let end = word.find(|c: char| !c.is_ascii_digit() && !":.,".contains(c)).unwrap_or(word.len());
            self.clock.push(&word[..end]);
            self.add_name(&word[end..]);
        } else {
            self.date.push(word);
        }
    }

    fn add_name(&mut self, word: &'a str) {
        if let Some(weekday) = parse_any(&["%a", "%A"], word).and_then(|parsed| parsed.weekday()) {
            self.weekdays.push(weekday);
        } else if days_ago(word).is_some() || parse_any(&["%b", "%B"], word).is_some() {
            self.date.push(word);
        } else if parse_any(&["%p"], word).is_some() {
            self.clock.push(word);
        } else if !word.is_empty() {
            self.zones.push(word);
        }
    }

    fn time(&self) -> Result<Option<Time>, String> {
        let time = match self.clock[..] {
            [] => return Ok(None),
            [clock] if clock.find(':') == Some(1) => format!("0{clock}").parse().ok(),
            // The `T` tells `0304` from a date.
            [clock] => format!("T{clock}").parse().ok(),
            _ => parse_any(&["%I:%M:%S%.f_%p", "%I:%M_%p"], &self.clock.join("_"))
                .and_then(|parsed| parsed.to_time().ok()),
        };
        time.map(Some).ok_or_else(malformed)
    }

    fn date(&self, today: Date) -> Result<Option<Date>, String> {
        let text = self.date.join("_");
        if text.is_empty() {
            return Ok(None);
        }
        if let Some(date) = iso_date(&text).or_else(|| Some(today.saturating_sub(days_ago(&text)?.days()))) {
            return Ok(Some(date));
        }
        // The query logs of MySQL and MariaDB have `261224  2:50:13`.
        let compact = (text.len() == "261224".len() && !self.clock.is_empty()).then_some(&"%y%m%d");
        let readings =
            DATE_FORMATS.iter().chain(compact).filter_map(|format| strtime::parse(format, &text).ok());
        let dates: BTreeSet<Date> = readings.filter_map(|parsed| complete_date(&parsed, today)).collect();
        match (dates.first(), dates.last()) {
            (Some(first), Some(last)) if first != last => {
                Err(format!("the date {text} is ambiguous: expected {first} or {last}"))
            }
            (Some(date), _) => Ok(Some(*date)),
            (None, _) => Err(malformed()),
        }
    }
}

/// A date without a year is the latest one, and at most a month ahead, which the end of a range may be.
fn complete_date(parsed: &BrokenDownTime, today: Date) -> Option<Date> {
    let in_year = |year| Date::new(year, parsed.month()?, parsed.day()?).ok();
    let latest = today.saturating_add(1.month());
    match parsed.year() {
        // Two digits may not be the year at all.
        Some(..1970) => None,
        Some(year) => in_year(year),
        None => {
            [latest.year(), latest.year() - 1].into_iter().filter_map(in_year).find(|date| *date <= latest)
        }
    }
}
