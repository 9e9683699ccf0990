//! Formats the fields of log lines so that a value cannot imitate another field, another line or a terminal
//! command.
//!
//! Names, ids and addresses in the log come from callers and other hosts. For example, a service named `web
//! uid=0` must not look like a service `web` of root. Therefore the text format quotes every value that could
//! be misread. Ordinary values are not quoted.

use crate::host::edge::guest::GuestHost;
use crate::model::{is_hidden, visible_json, visible_line, without_keys};
use std::fmt;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::registry::LookupSpan;

/// Fields that contain error texts and advice. Spaces are normal in them and need no quotes.
const SENTENCES: &[&str] = &["error", "errors", "reason", "advice"];

/// Writes the fields of a text line as `name=value`.
pub(super) struct TextFields;

impl<'w> FormatFields<'w> for TextFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        if let Some(host) = GuestHost::current() {
            write!(writer, "[{}] ", host.name)?;
        }
        let mut line = LogFieldWriter { writer, is_first: true, result: Ok(()) };
        fields.record(&mut line);
        line.result
    }
}

struct LogFieldWriter<'w> {
    writer: Writer<'w>,
    is_first: bool,
    result: fmt::Result,
}

impl Visit for LogFieldWriter<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        if SENTENCES.contains(&field.name()) {
            // `write` adds the quotes that a sentence needs.
            self.record_debug(field, &format_args!("{value}"));
        } else {
            self.record_debug(field, &value);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Records of the `log` crate repeat their metadata in these fields.
        if self.result.is_ok() && !field.name().starts_with("log.") {
            self.result = self.write(field.name(), &without_keys(&format!("{value:?}")));
        }
    }
}

impl LogFieldWriter<'_> {
    fn write(&mut self, name: &str, text: &str) -> fmt::Result {
        if !std::mem::replace(&mut self.is_first, false) {
            self.writer.write_char(' ')?;
        }
        if name == "message" {
            return self.writer.write_str(&visible_line(text));
        }
        // Same style on terminals as `tracing-subscriber`: names in italics, the equals sign dimmed.
        if self.writer.has_ansi_escapes() {
            write!(self.writer, "\x1b[3m{name}\x1b[0m\x1b[2m=\x1b[0m")?;
        } else {
            write!(self.writer, "{name}=")?;
        }
        if stands_for_itself(text, SENTENCES.contains(&name)) {
            self.writer.write_str(text)
        } else {
            self.writer.write_str(&quoted(text))
        }
    }
}

/// Whether the end of the value is clear and it cannot be mistaken for several fields.
fn stands_for_itself(text: &str, is_sentence: bool) -> bool {
    if text.chars().any(is_hidden) {
        return false;
    }
    if is_sentence {
        return !text.contains('=') && !text.starts_with('"');
    }
    let (mut depth, mut in_quotes, mut escaped) = (0_usize, false, false);
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            _ if escaped => escaped = false,
            '\\' if in_quotes => escaped = true,
            '"' => in_quotes = !in_quotes,
            _ if in_quotes => {}
            '{' | '[' | '(' => depth += 1,
            '}' | ']' | ')' => match depth.checked_sub(1) {
                Some(outer) => depth = outer,
                None => return false,
            },
            '=' => return false,
            // For example `Use { id: 1 }`.
            ' ' if rest.peek() == Some(&'{') => {}
            c if c.is_whitespace() && depth == 0 => return false,
            _ => {}
        }
    }
    depth == 0 && !in_quotes && !text.is_empty()
}

fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        if matches!(c, '"' | '\\') {
            out.push('\\');
        }
        out.push(c);
    }
    out.push('"');
    visible_line(&out).into_owned()
}

/// Writes the output of another JSON format and escapes hidden characters.
pub(super) struct SafeJson<F>(pub(super) F);

impl<S, N, F> FormatEvent<S, N> for SafeJson<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        writer.write_str(&visible_json(&line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_values_are_not_quoted() {
        for value in [
            "web",
            "web-1",
            "10.0.0.1:7946",
            "[::1]:7946",
            "[10.0.0.1:1, 10.0.0.2:2]",
            "\"web-2\"",
            "{\"rack\": \"a = 1\"}",
            "/var/lib/shoal/state",
            "1.5s",
            "Use { id: KeyId(1), force: false }",
        ] {
            assert!(stands_for_itself(value, false), "{value}");
        }
        assert!(stands_for_itself("cannot open /x: Permission denied (os error 13)", true));
    }

    #[test]
    fn ambiguous_values_are_quoted() {
        for value in [
            "",
            "web uid=0",
            "web id=db",
            "a=b",
            "two words",
            "\"a\" b",
            "\"a",
            "[a",
            "a] b",
            "a\u{202e}b",
            "a\nb",
            "a\u{a0}b",
        ] {
            assert!(!stands_for_itself(value, false), "{value}");
        }
        for sentence in ["no such file uid=0", "a\nb", "\"x\" y"] {
            assert!(!stands_for_itself(sentence, true), "{sentence}");
        }
        assert_eq!(quoted("a \"b\"\\\n\u{9b}\t"), r#""a \"b\"\\\n\u{9b}\t""#);
    }
}
