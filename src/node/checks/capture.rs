//! Keeps the end of a check's output. Memory use is limited to twice the number of bytes that are shown.

use crate::model::{captured_output, without_passwords};

/// Bytes before the part that is shown. They hold the name of a password that the cut goes through.
const CONTEXT_BYTES_MAX: usize = 512;

/// The last bytes of an output, and its total length.
#[derive(Debug)]
pub(super) struct OutputTail {
    kept: Vec<u8>,
    bytes_max: usize,
    total: u64,
    is_all: bool,
}

impl OutputTail {
    /// Creates a buffer that keeps the last `bytes_max` bytes.
    pub(super) const fn new(bytes_max: usize) -> Self {
        Self { kept: Vec::new(), bytes_max, total: 0, is_all: false }
    }

    /// Adds output.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        let kept_max = self.bytes_max.saturating_add(self.bytes_max.min(CONTEXT_BYTES_MAX));
        self.kept.extend_from_slice(&bytes[bytes.len().saturating_sub(kept_max)..]);
        self.kept.drain(..self.kept.len().saturating_sub(kept_max));
        self.total += bytes.len() as u64;
    }

    /// Marks the output as complete.
    pub(super) const fn end(&mut self) {
        self.is_all = true;
    }

    /// The number of bytes received.
    pub(super) const fn total(&self) -> u64 {
        self.total
    }

    /// Formats the output for display. Invalid UTF-8 is replaced, and truncation is indicated.
    pub(super) fn text(&self) -> String {
        let mut kept = self.kept.as_slice();
        let masked;
        if self.total > self.bytes_max as u64 {
            masked = without_passwords(&String::from_utf8_lossy(kept)).into_owned();
            kept = &masked.as_bytes()[masked.len().saturating_sub(self.bytes_max)..];
            // Skip a character that was cut in half.
            let half = kept.iter().take(3).take_while(|byte| *byte & 0xc0 == 0x80).count();
            kept = &kept[half..];
            // Also skip a URL that was cut in half, because the password in it could no longer be recognized.
            let end = kept.iter().position(u8::is_ascii_whitespace).unwrap_or(kept.len());
            if kept[..end].contains(&b'@') {
                kept = &kept[end..];
            }
        }
        captured_output(&String::from_utf8_lossy(kept), self.total, self.is_all, self.bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_end_and_counts_the_rest() {
        let mut capture = OutputTail::new(4);
        for _ in 0..1000 {
            capture.push("aé".as_bytes());
        }
        capture.end();
        assert!(capture.kept.capacity() < 64);
        assert_eq!(capture.text(), "... aé (captured 3 of 3000 bytes)");
    }

    #[test]
    fn short_output_is_unchanged() {
        let mut capture = OutputTail::new(5);
        capture.push(b"ab\xff");
        capture.end();
        assert_eq!(capture.text(), "ab\u{fffd}");
    }

    #[test]
    fn incomplete_output_is_indicated() {
        let mut capture = OutputTail::new(5);
        capture.push(b"ab");
        assert_eq!(capture.text(), "ab (captured 2 of more than 2 bytes)");
    }

    #[test]
    fn no_cut_separates_a_password_from_its_name() {
        for rest in 0..60 {
            let mut capture = OutputTail::new(50);
            capture.push(format!("{} password=QQQQQQQQ {}", "a".repeat(200), "z".repeat(rest)).as_bytes());
            assert!(!capture.text().contains('Q'), "{}", capture.text());
        }
    }

    #[test]
    fn omits_a_truncated_url_with_a_password() {
        let mut capture = OutputTail::new(20);
        capture.push(b"cannot reach http://probe:PASSWORD@db/ today");
        capture.end();
        assert_eq!(capture.text(), "...  today (captured 6 of 44 bytes)");
    }
}
