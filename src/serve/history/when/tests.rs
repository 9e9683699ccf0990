//! Times as people type them and as programs print them.

use super::*;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// Nine in the morning after the night in which summer time ended.
fn now() -> ZonedDateTime {
    let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("valid");
    jiff::civil::datetime(2026, 10, 25, 9, 0, 0, 0).to_zoned_datetime(zone).expect("exists")
}

fn when(text: &str) -> When {
    When::parse(text, &now()).unwrap_or_else(|error| panic!("{text}: {error}"))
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
        ("@1767225600.5", "2026-01-01T00:00:00.500Z"),
        ("@0", "1970-01-01T00:00:00.000Z"),
        ("1767225600001", "2026-01-01T00:00:00.001Z"),
        ("19000y", "1970-01-01T00:00:00.000Z"),
    ] {
        assert_eq!(rfc_3339(when(text).start_ms(&now())), want, "{text}");
    }
    for text in ["", "2", "25:00", "02:50+1h", "2026-02-30", "12/24", "last night", "ä:1"] {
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
        assert_eq!(
            show(when(until).end(since.map(when), &now()).unwrap(), &now()),
            want,
            "{since:?} {until}"
        );
    }
}

#[test]
fn reads_what_it_shows() {
    assert_eq!(when(&show(1_767_225_600_123, &now())).start_ms(&now()), 1_767_225_600_123);
}

fn read(text: &str, now: &ZonedDateTime) -> Result<String, String> {
    When::parse(text, now)?.start(now).map(rfc_3339)
}

#[test]
fn zones_count_in_every_form() {
    for (text, want) in [
        ("yesterday 23:00", "2026-10-24T21:00"),
        ("11:00pm Yesterday", "2026-10-24T21:00"),
        ("yesterday 23:00 UTC", "2026-10-24T23:00"),
        ("today 01:00 -10", "2026-10-24T11:00"),
        ("02:50+01:00", "2026-10-25T01:50"),
        ("02:50 CEST", "2026-10-25T00:50"),
        ("08:30Z", "2026-10-24T08:30"),
        ("2026-01-02 UTC", "2026-01-02T00:00"),
        ("2026-01-02T03", "2026-01-02T02:00"),
        ("2026-01-02 0304", "2026-01-02T02:04"),
        ("2026-01-02T03:04[Asia/Tokyo]", "2026-01-01T18:04"),
        ("2026-01-02T03:04[UTC]", "2026-01-02T03:04"),
        ("2026-01-02 03:04 EST", "2026-01-02T08:04"),
        ("2026-01-02 03:04 +0530 IST", "2026-01-01T21:34"),
        ("Dec 31 12:00", "2025-12-31T11:00"),
        ("09/30/2026 12:00:00.00 CEST", "2026-09-30T10:00"),
    ] {
        assert_eq!(read(text, &now()), Ok(format!("{want}:00.000Z")), "{text}");
    }
}

#[test]
fn refusal_says_what_to_type() {
    for (text, want) in [
        ("02:30", "expected 2026-10-25T02:30:00+02 or 2026-10-25T02:30:00+01"),
        ("2026-10-25 02:30", "occurs twice"),
        ("2026-01-02 03:04 IST", "expected +01 or +02 or +05:30"),
        ("2026-01-02 03:04 +0100 UTC", "differ"),
        ("2026-01-02 03:04 UTC+2", "no time zone \"UTC+2\""),
        ("2026-01-02T03:04[Mars/Base]", "no time zone"),
        ("2026-01-02T03:04 01:00", "expected a duration"),
        ("03:04 Asia/Tokyo", "'today 02:50 Asia/Tokyo'"),
        ("03/04/2026 12:00", "expected 2026-03-04 or 2026-04-03"),
        ("Mon 2026-01-02 03:04", "is a Friday"),
        ("Dec 2026", "expected a duration"),
        ("[999999999.000000]", "short-iso"),
    ] {
        let result = read(text, &now());
        assert!(result.as_ref().is_err_and(|error| error.contains(want)), "{text}: {result:?}");
    }
}

#[test]
fn monotonic_times_count_from_the_boot() {
    for text in ["[    1.500000]", "[    1.500000 <    0.000123 >]"] {
        let ago_ms = unix_ms_of(&now()) - when(text).start_ms(&now());
        assert!(
            crate::host::edge::uptime().as_millis().abs_diff(u128::from(ago_ms) + 1_500) < 1_000,
            "{text}"
        );
    }
}

const ZONES: &[&str] = &[
    "UTC",
    "Europe/Berlin",
    "Europe/Dublin",
    "America/Chicago",
    "America/St_Johns",
    "America/Santiago",
    "Asia/Kathmandu",
    "Asia/Tokyo",
    "Australia/Lord_Howe",
    "Pacific/Kiritimati",
];
const FORMATS: &[&str] = &[
    // date
    "%a %b %e %T %Z %Y",
    "%a %b %e %I:%M:%S %p %Z %Y",
    "%a %d %b %Y %I:%M:%S %p %Z",
    "%a, %d %b %Y %T %z",
    "%FT%T%:z",
    "%FT%T,%N%:z",
    "%F %T.%N%:z",
    // journalctl
    "%b %d %T",
    "%b %d %T%.6f",
    "%a %F %T %Z",
    "%FT%T%z",
    "%FT%T%.6f%z",
    "%s%.6f",
    // PostgreSQL and MySQL
    "%F %T%.6f%:::z",
    "%F %T%.3f %Z",
    "%a %b %d %T%.6f %Y %Z",
    "%d.%m.%Y %T %Z",
    "%F %T",
    "%F %k:%M:%S",
    "%y%m%d %k:%M:%S",
    // Go, and the metrics of the API
    "%F %T %z %Z",
    "%Y/%m/%d %T",
];

#[test]
fn printed_time_is_read_as_the_same_instant_or_refused_as_ambiguous() {
    let mut rng = SmallRng::seed_from_u64(1);
    for _ in 0..400 {
        let [zone, other] = [(); 2].map(|()| TimeZone::get(ZONES.choose(&mut rng).unwrap()).unwrap());
        let mut at = Timestamp::from_second(rng.random_range(1_750_000_000..1_850_000_000)).unwrap();
        if let Some(change) = zone.following(at).next()
            && rng.random_bool(0.5)
        {
            at = change.timestamp() + rng.random_range(-5_000..5_000_i32).seconds();
        }
        let here = (at + rng.random_range(0..7_000_i32).hours()).to_zoned_datetime(zone.clone());
        let elsewhere = here.with_time_zone(other);
        let at_ms = unix_ms(at);
        let want = Ok(rfc_3339(at_ms));
        for text in [show(at_ms, &here), show_with_zone(at_ms, &here), rfc_3339(at_ms)] {
            assert_eq!(read(&text, &here), want, "{text} at {here}");
        }
        for format in FORMATS {
            let text = at.to_zoned_datetime(zone.clone()).strftime(format).to_string();
            let has_zone = format.contains(['z', 'Z', 's']);
            if has_zone || !zone.to_ambiguous_timestamp(zone.to_datetime(at)).is_ambiguous() {
                assert_eq!(read(&text, &here), want, "{text} at {here}");
            } else {
                assert!(read(&text, &here).is_err_and(|error| error.contains("twice")), "{text} at {here}");
            }
            let abroad = read(&text, &elsewhere);
            let is_refused =
                !format.contains('z') && abroad.as_ref().is_err_and(|error| error.contains("ambiguous"));
            assert!(!has_zone || abroad == want || is_refused, "{text} at {elsewhere}: {abroad:?}");
        }
    }
}

#[test]
fn no_text_panics() {
    let parts: Vec<&str> =
        " | | |9999-12-31|0000-01-01|T|23:59|:60|.|9999999999|+25:59|-|Feb|29|PM|[|]|ä|/|today|CET|Mon|y|,"
            .split('|')
            .collect();
    let mut rng = SmallRng::seed_from_u64(2);
    let mut last = None;
    let now = now();
    for _ in 0..20_000 {
        let text: String = (0..rng.random_range(1..6)).map(|_| *parts.choose(&mut rng).unwrap()).collect();
        let Ok(time) = When::parse(&text, &now) else { continue };
        for at_ms in [time.start(&now), time.end(last.replace(time), &now)].into_iter().flatten() {
            assert!(!show(at_ms, &now).is_empty());
        }
    }
}
