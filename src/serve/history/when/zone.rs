//! Reads the zone of a time: an offset, a name such as `Europe/Berlin`, or an abbreviation.
//!
//! Abbreviations are not unique: `IST` is used in India, Ireland and Israel. One that this host's zone uses has its meaning
//! there, because the programs on this host print it. Any other must have one meaning in the whole time zone database.

use jiff::civil::DateTime;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{self, Offset, TimeZone};
use jiff::{Timestamp, ToSpan as _, ZonedDateTime};
use std::collections::BTreeSet;
use std::sync::OnceLock;

/// The zone that all `words` agree on, as in `+0000 UTC`, around the time `near`. `None` if there are none.
pub(super) fn resolve(
    words: &[&str],
    near: DateTime,
    now: &ZonedDateTime,
) -> Result<Option<TimeZone>, String> {
    if let [name] = words
        && name.contains('/')
    {
        return tz::db().get(name).map(Some).map_err(|_| unknown(name));
    }
    let near = Offset::UTC.to_timestamp(near).unwrap_or(now.timestamp());
    let mut agreed: Option<BTreeSet<Offset>> = None;
    for word in words {
        let mut offsets = offsets_named(word, &abbreviations(now.time_zone(), near));
        if offsets.is_empty() || words.len() > 1 {
            offsets.extend(offsets_anywhere(word, now));
        }
        if offsets.is_empty() {
            return Err(unknown(word));
        }
        agreed = Some(agreed.map(|agreed| &agreed & &offsets).unwrap_or(offsets));
    }
    let Some(agreed) = agreed else { return Ok(None) };
    let given = words.join(" ");
    match agreed.into_iter().collect::<Vec<_>>().as_slice() {
        [] => Err(format!("the time zones {given} differ: expected one of them")),
        [offset] => Ok(Some(TimeZone::fixed(*offset))),
        several => {
            let offsets: Vec<String> = several.iter().map(Offset::to_string).collect();
            Err(format!("the time zone {given} is ambiguous: expected {} in its place", offsets.join(" or ")))
        }
    }
}

fn unknown(word: &str) -> String {
    format!(
        "this host knows no time zone {word:?}: expected UTC, an offset such as +01:00, or a name such as Europe/Berlin"
    )
}

/// What a zone calls its offsets in the year around a time.
fn abbreviations(zone: &TimeZone, near: Timestamp) -> BTreeSet<(String, Offset)> {
    let times =
        [-180, -90, 0, 90].into_iter().filter_map(|days: i32| near.checked_add((days * 24).hours()).ok());
    times
        .map(|time| zone.to_offset_info(time))
        .map(|info| (info.abbreviation().to_owned(), info.offset()))
        .collect()
}

fn offsets_named(word: &str, known: &BTreeSet<(String, Offset)>) -> BTreeSet<Offset> {
    known.iter().filter(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, offset)| *offset).collect()
}

fn offsets_anywhere(word: &str, now: &ZonedDateTime) -> BTreeSet<Offset> {
    static WORLD: OnceLock<BTreeSet<(String, Offset)>> = OnceLock::new();
    if ["Z", "UT", "UTC", "GMT"].iter().any(|name| name.eq_ignore_ascii_case(word)) {
        return [Offset::UTC].into();
    }
    if word.starts_with(['+', '-']) {
        return DateTimeParser::new()
            .parse_time_zone(word)
            .and_then(|zone| zone.to_fixed_offset())
            .into_iter()
            .collect();
    }
    let read_all = || {
        let zones = tz::db().available().filter_map(|name| tz::db().get(name.as_str()).ok());
        let all = zones.flat_map(|zone| abbreviations(&zone, now.timestamp())).collect();
        // The database would keep every zone in memory.
        tz::db().reset();
        all
    };
    offsets_named(word, WORLD.get_or_init(read_all))
}
