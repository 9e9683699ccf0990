use std::time::Duration;

/// The form that [`parse_duration`] accepts, for error messages.
pub const DURATION_WANTED: &str = "a duration such as 10s, 1m30s or 500ms";

/// Parses a duration in the notation of Go and Consul: decimal numbers with the units `ns`, `us`, `ms`, `s`,
/// `m` and `h`, one after the other (`1m30s`), or a bare `0`. Returns `None` for anything else, for negative
/// values, and for values that a [`Duration`] cannot hold.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let nanos = u128::try_from(parse_signed_nanos(text).ok()?).ok()?;
    let seconds = u64::try_from(nanos / 1_000_000_000).ok()?;
    let below = u32::try_from(nanos % 1_000_000_000).expect("a remainder of 10^9 fits in 32 bits");
    Some(Duration::new(seconds, below))
}

/// Parses the notation of [`parse_duration`] into nanoseconds, and also accepts a minus sign. The errors have the
/// wording of Go's `time.ParseDuration`, which Consul's API passes on.
pub fn parse_signed_nanos(text: &str) -> Result<i128, String> {
    let invalid = || format!("time: invalid duration {text:?}");
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text.trim_prefix(['+', '-']);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut nanos: i128 = 0;
    while !rest.is_empty() {
        let (value, after) = rest.split_at(rest.find(|c| !is_numeric(c)).unwrap_or(rest.len()));
        let (whole, fraction) = value.split_once('.').unwrap_or((value, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
            return Err(invalid());
        }
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        let unit: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "" => return Err(format!("time: missing unit in duration {text:?}")),
            _ => return Err(format!("time: unknown unit {unit:?} in duration {text:?}")),
        };
        nanos = scaled(whole, fraction, unit).and_then(|term| nanos.checked_add(term)).ok_or_else(invalid)?;
        rest = after;
    }
    Ok(if text.starts_with('-') { -nanos } else { nanos })
}

/// Returns `whole.fraction` times `unit`, truncated to whole nanoseconds. `None` if that overflows.
fn scaled(whole: &str, fraction: &str, unit: i128) -> Option<i128> {
    let number = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<i128>().ok() };
    // 18 digits resolve less than a nanosecond of an hour. Many more would overflow.
    let fraction = &fraction[..fraction.len().min(18)];
    let scale = 10_i128.pow(u32::try_from(fraction.len()).ok()?);
    number(whole)?.checked_mul(unit)?.checked_add(number(fraction)? * unit / scale)
}

/// Formats a duration as Go does: `10s`, `1m30s`, `1.5s`, `250ms`, `0s`.
pub fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    if nanos == 0 {
        return "0s".to_owned();
    }
    if nanos < 1_000_000_000 {
        let (unit, name) = match nanos {
            0..1_000 => (1, "ns"),
            1_000..1_000_000 => (1_000, "us"),
            _ => (1_000_000, "ms"),
        };
        return format!("{}{name}", decimal(nanos, unit));
    }
    let minutes = nanos / 60_000_000_000;
    let seconds = decimal(nanos % 60_000_000_000, 1_000_000_000);
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{seconds}s"),
        (0, m) => format!("{m}m{seconds}s"),
        (h, m) => format!("{h}h{m}m{seconds}s"),
    }
}

fn decimal(value: u128, unit: u128) -> String {
    let below = value % unit;
    if below == 0 {
        return (value / unit).to_string();
    }
    let width = unit.ilog10() as usize;
    let fraction = format!("{below:0width$}");
    format!("{}.{}", value / unit, fraction.trim_end_matches('0'))
}

/// Formats an age in whole units: `0s`, `59s`, `3m`, `5h`, `12d`.
pub fn short_age(age: Duration) -> String {
    let seconds = age.as_secs();
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..86_400 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_durations_like_go() {
        for (text, nanos) in [
            ("10s", 10_000_000_000),
            ("1m30s", 90_000_000_000),
            ("1.5s", 1_500_000_000),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("120000ms", 120_000_000_000),
            ("5m0s", 300_000_000_000),
            ("1h", 3_600_000_000_000),
            ("3us", 3_000),
            ("3µs", 3_000),
            ("7ns", 7),
            ("0", 0),
            ("0s", 0),
            ("+2s", 2_000_000_000),
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_nanos(nanos)), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_durations() {
        let too_long = "99999999999999999999999h";
        for text in ["", "60", "-5s", "s", "1", "1d", "1 s", "1s ", "1..5s", "+", ".s", "1s5", too_long] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn formats_durations_like_go() {
        for (nanos, want) in [
            (0, "0s"),
            (10_000_000_000, "10s"),
            (90_000_000_000, "1m30s"),
            (1_500_000_000, "1.5s"),
            (250_000_000, "250ms"),
            (1_050_000, "1.05ms"),
            (3_600_000_000_000, "1h0m0s"),
        ] {
            assert_eq!(format_duration(Duration::from_nanos(nanos)), want);
        }
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn formatted_durations_parse_back(nanos in any::<u64>()) {
            let duration = Duration::from_nanos(nanos);
            prop_assert_eq!(parse_duration(&format_duration(duration)), Some(duration));
        }

        #[test]
        fn parsing_arbitrary_text_does_not_panic(text in "[0-9.a-zµ+-]{0,40}") {
            let _ = parse_duration(&text);
        }
    }
}
