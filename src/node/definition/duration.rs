//! Durations as Consul's API has them: in Go's notation, signed, and limited to 64 bits of nanoseconds.

use shoal_types::{format_duration, parse_signed_nanos};
use std::time::Duration;

/// Nanoseconds. They can be negative: callers may send that, and later checks report what is wrong with it.
pub(crate) type Nanos = i64;

/// Parses a duration such as `1m30s`, `1.5h`, `-2s` or `0`.
pub(crate) fn parse(text: &str) -> Result<Nanos, String> {
    Nanos::try_from(parse_signed_nanos(text)?).map_err(|_| format!("time: invalid duration {text:?}"))
}

/// Converts to a [`Duration`]. Negative values, which callers have already rejected, become zero.
pub(crate) fn to_std(nanos: Nanos) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
}

/// Formats a duration, for example as `1m30s`, `1.5s`, `250ms` or `0s`.
pub(crate) fn format(nanos: Nanos) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    // Terminals get ASCII, but Consul's API has Go's spelling.
    let text = format_duration(Duration::from_nanos(nanos.unsigned_abs())).replace("us", "µs");
    format!("{sign}{text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Nanos = 1_000_000_000;

    #[test]
    fn parses_durations_that_clients_send() {
        for (text, want) in [
            ("120000ms", 120 * S),
            ("525s", 525 * S),
            ("1m30s", 90 * S),
            ("5m0s", 300 * S),
            ("1.5h", 5_400 * S),
            (".5s", S / 2),
            ("-2s", -2 * S),
            ("+3us", 3_000),
            ("7µs", 7_000),
            ("0", 0),
            ("10ns", 10),
        ] {
            assert_eq!(parse(text), Ok(want), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_durations_with_the_texts_of_go() {
        for (text, want) in [
            ("60", "time: missing unit in duration \"60\""),
            ("", "time: invalid duration \"\""),
            ("xx", "time: invalid duration \"xx\""),
            ("5d", "time: unknown unit \"d\" in duration \"5d\""),
            ("1.2.3s", "time: invalid duration \"1.2.3s\""),
            (".s", "time: invalid duration \".s\""),
            ("-", "time: invalid duration \"-\""),
            ("99999999999h", "time: invalid duration \"99999999999h\""),
            ("1ä", "time: unknown unit \"ä\" in duration \"1ä\""),
        ] {
            assert_eq!(parse(text), Err(want.to_owned()), "{text}");
        }
    }

    #[test]
    fn formats_durations_like_go() {
        for (nanos, want) in [
            (0, "0s"),
            (10 * S, "10s"),
            (90 * S, "1m30s"),
            (S * 3 / 2, "1.5s"),
            (3_600 * S, "1h0m0s"),
            (250_000_000, "250ms"),
            (1_500, "1.5µs"),
            (-S, "-1s"),
            (5_400 * S + S / 20, "1h30m0.05s"),
            (Nanos::MIN, "-2562047h47m16.854775808s"),
        ] {
            assert_eq!(format(nanos), want);
        }
    }
}
