//! Limits the length of check output. Truncation favours the end of the output, because errors usually appear
//! there.

/// Maximum stored output of a check, in bytes. A check can set a lower limit.
pub const OUTPUT_BYTES_MAX: usize = 4096;

/// Keeps at most the last [`OUTPUT_BYTES_MAX`] bytes of output, from a character boundary on. Appends a note
/// if it cut anything.
pub fn truncate_output(output: &str) -> String {
    if output.len() <= OUTPUT_BYTES_MAX {
        return output.to_owned();
    }
    // The cut could separate a password from its name.
    captured_output(&super::without_passwords(output), output.len() as u64, true, OUTPUT_BYTES_MAX)
}

/// The part of an output that may leave its host. A health page often shows more than was asked for, so the body of an HTTP
/// response is shared only if it explains a failure. This goes by the text, so that it covers copies of Consul's checks too.
pub fn shareable_output(output: &str, status: super::CheckStatus) -> &str {
    const BODY: &str = " Output: ";
    let Some((head, _)) = output.split_once(BODY).filter(|_| output.starts_with("HTTP ")) else {
        return output;
    };
    // A check that needs several successes is not passing yet after the first one.
    let is_success = head.split_once(": ").is_some_and(|(_, outcome)| outcome.starts_with('2'));
    if is_success || status == super::CheckStatus::Passing {
        &output[..head.len() + BODY.len()]
    } else {
        output
    }
}

/// Like [`truncate_output`], for output of which the reader stored only the end: `kept` out of `total` bytes.
/// `is_all` is false if reading stopped before the end of the output.
pub fn captured_output(kept: &str, total: u64, is_all: bool, bytes_max: usize) -> String {
    let total = total.max(kept.len() as u64);
    if total <= bytes_max as u64 && is_all {
        return kept.to_owned();
    }
    let end = end_of(kept, bytes_max);
    let cut = if total > end.len() as u64 { "... " } else { "" };
    let more = if is_all { "" } else { "more than " };
    format!("{cut}{end} (captured {} of {more}{total} bytes)", end.len())
}

/// Shortens output longer than `bytes_max` to its beginning and its end. The beginning usually names the
/// request, and the end the error. Keeps the note of [`captured_output`], or else appends the original size.
pub fn shorten_output(output: &str, bytes_max: usize) -> String {
    if output.len() <= bytes_max {
        return output.to_owned();
    }
    let begin = output.floor_char_boundary(bytes_max / 4);
    let end = end_of(output, bytes_max - begin);
    let has_note = output.ends_with(" bytes)") && end.contains("(captured ");
    let size = if has_note { String::new() } else { format!(" ({} bytes)", output.len()) };
    format!("{} ... {end}{size}", &output[..begin])
}

/// Returns at most the last `bytes_max` bytes of a text, from a character boundary on.
fn end_of(text: &str, bytes_max: usize) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(bytes_max))..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::CheckStatus::{Critical, Passing, Warning};

    #[test]
    fn body_is_shared_only_if_it_explains_a_failure() {
        let output = |outcome, body| format!("HTTP GET http://a:80/x: {outcome} Output: {body}");
        for (outcome, status, is_shared) in [
            ("200 OK", Passing, false),
            ("204 No Content", Critical, false),
            ("503 Service Unavailable", Passing, false),
            ("503 Service Unavailable", Critical, true),
            ("429 Too Many Requests", Warning, true),
        ] {
            let body = "a Output: b";
            assert_eq!(
                shareable_output(&output(outcome, body), status),
                output(outcome, if is_shared { body } else { "" })
            );
        }
        assert_eq!(shareable_output("disk: 20 % Output: fine", Passing), "disk: 20 % Output: fine");
    }

    #[test]
    fn truncation_keeps_the_end_and_reports_the_original_size() {
        assert_eq!(truncate_output("fine"), "fine");
        let cut = truncate_output(&format!("{}the error", "z".repeat(6000)));
        assert!(cut.starts_with("... zz"), "{cut}");
        assert!(cut.ends_with("zthe error (captured 4096 of 6009 bytes)"), "{cut}");
        assert_eq!(captured_output("éa", 3, true, 2), "... a (captured 1 of 3 bytes)");
        assert_eq!(captured_output("ab", 900, false, 2), "... ab (captured 2 of more than 900 bytes)");
        assert_eq!(captured_output("ab", 2, false, 2), "ab (captured 2 of more than 2 bytes)");
    }

    #[test]
    fn shortening_keeps_both_ends_and_reports_the_original_size() {
        assert_eq!(shorten_output("fine", 4), "fine");
        let long = format!("HTTP 500: {}the error", "é".repeat(500));
        let short = shorten_output(&long, 100);
        assert!(short.starts_with("HTTP 500: é") && short.contains("é ... é"), "{short}");
        assert!(short.ends_with("ééthe error (1019 bytes)"), "{short}");
        let twice = shorten_output(&truncate_output(&"z".repeat(20_010)), 512);
        assert!(twice.ends_with("zz (captured 4096 of 20010 bytes)") && twice.len() < 600, "{twice}");
    }
}
