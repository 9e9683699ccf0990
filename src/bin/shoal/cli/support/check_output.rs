//! Shortens the output of a check for people: the result first, then the body, and the request last.
//!
//! Checks write the request first, as Consul's checks do: `HTTP GET URL: 503 Service Unavailable Output:
//! BODY`. If the text is too long, the request is left out first and then the beginning of the body, because
//! errors are usually at its end.

use crate::console::table::{cut, on_one_line};

/// Minimum number of characters for a part. Shorter parts are left out.
const PART_MIN: usize = 12;

/// The parts of an HTTP check's output, each on one line.
struct Reason {
    /// The HTTP status, or an error.
    outcome: String,
    /// The body of the answer.
    body: String,
    /// Method and URL.
    request: String,
}

impl Reason {
    fn parse(output: &str) -> Option<Self> {
        let output = on_one_line(output);
        if let Some(rest) = output.strip_prefix("HTTP ") {
            // A URL has no spaces.
            let (head, body) = rest.split_once(" Output:").unwrap_or((rest, ""));
            let (request, outcome) = head.split_once(": ")?;
            let [outcome, body, request] = [outcome, body, request].map(|part| part.trim().to_owned());
            return Some(Self { outcome, body, request });
        }
        let (method, rest) = output.split_once(" \"")?;
        let (url, outcome) = rest.split_once("\": ")?;
        let is_request = method.chars().all(char::is_alphanumeric) && url.contains("://");
        is_request.then(|| Self {
            outcome: outcome.to_owned(),
            body: String::new(),
            request: format!("{} {url}", method.to_uppercase()),
        })
    }

    fn shorten(&self, max: usize) -> String {
        let Self { outcome, body, request } = self;
        let colon = if body.is_empty() { "" } else { ": " };
        let whole = format!("{outcome}{colon}{body} ({request})");
        if length(&whole) <= max {
            return whole;
        }
        let answer = format!("{outcome}{colon}{body}");
        let (answer_length, room) = (length(&answer), max.saturating_sub(length(outcome) + 2));
        if answer_length <= max {
            return if max - answer_length > PART_MIN { cut(&whole, max) } else { answer };
        }
        if room < PART_MIN { cut(outcome, max) } else { format!("{outcome}: {}", end(body, room)) }
    }
}

fn length(text: &str) -> usize {
    text.chars().count()
}

/// Returns the last `max` characters. The first one is an ellipsis.
fn end(text: &str, max: usize) -> String {
    let kept: String = text.chars().skip(length(text) + 1 - max).collect();
    format!("…{}", kept.trim_start())
}

/// Puts `output` on one line of at most `max` characters. `None` means no limit.
pub(in crate::cli) fn one_line(output: &str, max: Option<usize>) -> String {
    let max = max.unwrap_or(usize::MAX);
    if let Some(reason) = Reason::parse(output) {
        return reason.shorten(max);
    }
    let text = on_one_line(output);
    if length(&text) <= max {
        return text;
    }
    // Keep both ends: programs usually print what they do first, and errors last.
    let begin = max / 3;
    if begin < PART_MIN {
        return cut(&text, max);
    }
    let kept: String = text.chars().take(begin - 1).collect();
    format!("{} {}", kept.trim_end(), end(&text, max - begin))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOWN: &str = "HTTP GET http://10.0.0.7:8080/health?full=1: 503 Service Unavailable Output: {\"db\":\"up\",\n\
                        \"queue\":\"too long\"}";

    #[test]
    fn puts_the_status_first_and_the_request_last() {
        let whole = "503 Service Unavailable: {\"db\":\"up\", \"queue\":\"too long\"} \
                     (GET http://10.0.0.7:8080/health?full=1)";
        assert_eq!(one_line(DOWN, None), whole);
        assert_eq!(
            one_line("HTTP HEAD http://h/: 500 Internal Server Error Output: ", None),
            "500 Internal Server Error (HEAD http://h/)"
        );
        let refused = "Get \"http://10.0.0.7:1/\": dial tcp 10.0.0.7:1: connect: connection refused";
        assert_eq!(
            one_line(refused, None),
            "dial tcp 10.0.0.7:1: connect: connection refused (GET http://10.0.0.7:1/)"
        );
        for unchanged in
            ["TTL expired", "dial tcp 10.0.0.7:1: connect: connection refused", "say \"x\": y", ""]
        {
            assert_eq!(one_line(unchanged, None), unchanged);
        }
    }

    #[test]
    fn shortens_by_leaving_out_the_request_and_then_the_start_of_the_body() {
        assert_eq!(
            one_line(DOWN, Some(62)),
            "503 Service Unavailable: {\"db\":\"up\", \"queue\":\"too long\"}"
        );
        assert_eq!(one_line(DOWN, Some(42)), "503 Service Unavailable: …eue\":\"too long\"}");
        assert_eq!(one_line(DOWN, Some(24)), "503 Service Unavailable");
        let log = format!("checking disks {} disk sdb is full", "ok ".repeat(100));
        let short = one_line(&log, Some(60));
        assert!(short.starts_with("checking disks") && short.ends_with("disk sdb is full"), "{short}");
        for max in 0..200 {
            for text in [DOWN, &log, "ä", "Get \"http://h\": no"] {
                assert!(length(&one_line(text, Some(max))) <= max.max(1), "{max}: {text}");
            }
        }
    }
}
