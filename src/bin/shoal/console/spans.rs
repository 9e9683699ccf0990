//! Short forms of durations.

use shoal::client::format_duration;
use std::time::Duration;

/// Formats milliseconds as a duration with three significant digits.
pub(crate) fn short_millis(millis: f64) -> String {
    let micros = Duration::from_secs_f64((millis / 1_000.0).clamp(0.0, 86_400.0)).as_micros();
    let unit = 10_u128.pow(micros.checked_ilog10().unwrap_or(0).saturating_sub(2));
    let rounded = u64::try_from(micros / unit * unit).unwrap_or(u64::MAX);
    format_duration(Duration::from_micros(rounded))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_round_trip_times_with_three_digits() {
        let table =
            [(0.0, "0s"), (0.0427, "42us"), (0.4217, "421us"), (1.2345, "1.23ms"), (123.456, "123ms")];
        for (millis, want) in table {
            assert_eq!(short_millis(millis), want);
        }
    }
}
