//! Makes text from other hosts and users safe to print in terminals and logs.
//!
//! Names, addresses and check output can contain characters that manipulate the display. Control characters
//! move the cursor or change colours, bidirectional controls reorder text, and invisible characters make
//! different names look the same. The functions here replace such characters with readable escapes. All other
//! text is unchanged, in any script.

use std::borrow::Cow;

/// A word or quoted string in a message may have this many bytes, which is enough for real paths and URLs.
const VALUE_BYTES_MAX: usize = 256;
/// A line of a message may have this many bytes. The longest of Shoal's own lists every setting.
const LINE_BYTES_MAX: usize = 2_048;
/// A whole message may have this many bytes, which leaves room for the 4 KiB that are kept of a command's output.
const MESSAGE_BYTES_MAX: usize = 8_192;

/// Whether `c` affects how text is displayed without being visible itself: control characters, bidirectional
/// controls, and characters without width or ink.
pub fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c,
            '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}'
            | '\u{180b}'..='\u{180f}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{2800}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}'
            | '\u{ffa0}' | '\u{fff9}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}'
            | '\u{e0000}'..='\u{e0fff}')
}

/// Whether `c` is a joiner or variation selector with a purpose here: emoji and some scripts need them. After
/// an ASCII character they are only invisible.
fn joins(before: Option<char>, c: char) -> bool {
    matches!(c, '\u{200c}' | '\u{200d}' | '\u{fe0e}' | '\u{fe0f}')
        && matches!(before, Some(b) if !b.is_ascii() && !is_hidden(b))
}

/// Replaces hidden characters, except line feeds and tabs, with `\u{...}`.
pub fn visible(text: &str) -> Cow<'_, str> {
    escaped(text, &['\n', '\t'], |out, c| out.extend(c.escape_unicode()))
}

/// Like [`visible`], for a value that must stay on one line: line feeds and tabs are escaped as well.
pub fn visible_line(text: &str) -> Cow<'_, str> {
    escaped(text, &[], |out, c| out.extend(c.escape_default()))
}

/// Replaces hidden characters in JSON with `\u` escapes. The JSON keeps its value and is safe to print. Line
/// feeds stay: JSON has them only between values.
pub fn visible_json(json: &str) -> Cow<'_, str> {
    escaped(json, &['\n'], |out, c| {
        for unit in c.encode_utf16(&mut [0; 2]) {
            out.push_str(&format!("\\u{unit:04x}"));
        }
    })
}

/// Shortens the oversized input that an error message repeats. Hide secrets first, because half of one is hard to recognise.
///
/// Hundreds of messages quote their input, so this works on the finished text, in the few places where messages leave the program.
pub fn abridged(message: &str) -> String {
    let mut short = String::new();
    for mut rest in message.split_inclusive('\n') {
        let mut line = String::new();
        while !rest.is_empty() {
            let (value, after) = rest.split_at(first_value_length(rest));
            line += &without_middle(value, VALUE_BYTES_MAX, 60, 20);
            rest = after;
        }
        // An input with spaces and without quotes has no visible end. What was expected comes last.
        short += &without_middle(&line, LINE_BYTES_MAX, 120, 200);
    }
    without_middle(&short, MESSAGE_BYTES_MAX, 120, 200).into_owned()
}

/// The bytes of the quoted string, word or space at the start of a text that is not empty.
fn first_value_length(text: &str) -> usize {
    if let Some(inside) = text.strip_prefix('"') {
        let mut is_escaped = false;
        for (at, byte) in inside.bytes().enumerate() {
            if byte == b'"' && !is_escaped {
                return at + 2;
            }
            is_escaped = byte == b'\\' && !is_escaped;
        }
    }
    text.find([' ', '\n']).unwrap_or(text.len()).max(1)
}

/// Keeps only the first `head` and the last `tail` bytes of a text that exceeds `max`.
fn without_middle(text: &str, max: usize, head: usize, tail: usize) -> Cow<'_, str> {
    if text.len() <= max {
        return Cow::Borrowed(text);
    }
    let (head, tail) = (text.floor_char_boundary(head), text.ceil_char_boundary(text.len() - tail));
    Cow::Owned(format!("{}[{} bytes omitted]{}", &text[..head], tail - head, &text[tail..]))
}

/// Escapes hidden characters, except those in `stay`.
fn escaped<'a>(text: &'a str, stay: &[char], escape: impl Fn(&mut String, char)) -> Cow<'a, str> {
    // Most text is printable ASCII and needs no copy.
    if text.bytes().all(|b| matches!(b, b' '..=b'~')) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    let mut before = None;
    for c in text.chars() {
        if is_hidden(c) && !stay.contains(&c) && !joins(before, c) {
            escape(&mut out, c);
        } else {
            out.push(c);
        }
        before = Some(c);
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "a\u{1b}[2J\u{7f}\u{9b}31m\u{202e}b\u{200b}\u{2066}\u{e0041}\r";

    proptest::proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn abridged_message_keeps_its_ends_and_little_of_the_input(unit in "[aä\" \\\\]{1,6}", count in 3_000..9_000usize) {
            let input = unit.repeat(count);
            for message in [format!("name {input:?}: expected less"), format!("name {input} : expected less")] {
                let short = abridged(&message);
                assert!(short.starts_with("name ") && short.ends_with(": expected less"), "{short}");
                assert!(short.len() < 400, "{short}");
            }
            let usual = format!("name {unit:?}: expected more\n{unit}");
            assert_eq!(abridged(&usual), usual);
        }
    }

    #[test]
    fn hidden_characters_become_escapes() {
        let text = visible(HOSTILE);
        assert_eq!(text, r"a\u{1b}[2J\u{7f}\u{9b}31m\u{202e}b\u{200b}\u{2066}\u{e0041}\u{d}");
        assert!(!text.chars().any(is_hidden));
    }

    #[test]
    fn keeps_readable_text_in_any_script() {
        for text in
            ["10.0.0.1:80", "Grüße, 東京, नमस्ते", "✔\u{fe0f} ok", "👩\u{200d}🚀", "می\u{200c}خواهم", "a\n\tb"]
        {
            assert_eq!(visible(text), text);
        }
        assert_eq!(visible("web\u{200d}"), r"web\u{200d}");
        assert_eq!(visible_line("a\n\tb\u{202e}é"), r"a\n\tb\u{202e}é");
    }

    #[test]
    fn escaped_json_keeps_its_value() {
        let value = serde_json::json!({ HOSTILE: [HOSTILE, 1, "ü"] });
        for json in [value.to_string(), format!("{value:#}")] {
            let shown = visible_json(&json);
            assert!(shown.chars().all(|c| c == '\n' || !is_hidden(c)), "{shown}");
            assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).expect("is JSON"), value);
        }
    }
}
