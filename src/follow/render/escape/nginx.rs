//! Escaping for nginx. A word is quoted from its beginning to its end, or not at all. Outside of quotes, a
//! backslash keeps a character from ending the word, but it remains part of the word. So a word with a
//! special character gets quotes around all of it, and the template's part of the word is rewritten to match.
//!
//! `$` names a variable inside quotes as well, and no escape exists for it.

use super::in_comment;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum NginxPosition {
    #[default]
    Between,
    /// An unquoted word that begins at this offset of the output.
    Word(usize),
    /// A word that is unquoted in the template and quoted in the output.
    Quoted,
    Double,
    Single,
    Comment,
}

/// Tracks words and quotes.
#[derive(Debug, Default)]
pub(super) struct NginxEscaper {
    place: NginxPosition,
    /// The previous character was a backslash of the template.
    escaping: bool,
    /// The previous character was a `$` of the template, so a `{` belongs to the name of a variable.
    in_variable: bool,
}

impl NginxEscaper {
    fn ends_word(&self, c: char) -> bool {
        c.is_ascii_whitespace() || c == ';' || (c == '{' && !self.in_variable)
    }
}

impl super::Escaper for NginxEscaper {
    fn author(&mut self, c: char, out: &mut String) {
        let was_escaped = std::mem::take(&mut self.escaping);
        match self.place {
            NginxPosition::Between => {
                self.place = match c {
                    '#' => NginxPosition::Comment,
                    '"' => NginxPosition::Double,
                    '\'' => NginxPosition::Single,
                    ';' | '{' | '}' => NginxPosition::Between,
                    c if c.is_ascii_whitespace() => NginxPosition::Between,
                    _ => NginxPosition::Word(out.len()),
                };
            }
            NginxPosition::Comment if c == '\n' => self.place = NginxPosition::Between,
            NginxPosition::Comment => {}
            NginxPosition::Word(_) if !was_escaped && self.ends_word(c) => {
                self.place = NginxPosition::Between
            }
            NginxPosition::Quoted if !was_escaped && self.ends_word(c) => {
                out.push('"');
                self.place = NginxPosition::Between;
            }
            NginxPosition::Quoted if !was_escaped && c == '"' => out.push('\\'),
            NginxPosition::Double if !was_escaped && c == '"' => self.place = NginxPosition::Between,
            NginxPosition::Single if !was_escaped && c == '\'' => self.place = NginxPosition::Between,
            NginxPosition::Word(_)
            | NginxPosition::Quoted
            | NginxPosition::Double
            | NginxPosition::Single => {}
        }
        out.push(c);
        let in_word = !matches!(self.place, NginxPosition::Between | NginxPosition::Comment);
        self.escaping = in_word && !was_escaped && c == '\\';
        self.in_variable = in_word && !was_escaped && c == '$';
    }

    fn registered(&mut self, c: char, out: &mut String) -> Option<()> {
        if self.place == NginxPosition::Comment {
            out.push(in_comment(c));
            return Some(());
        }
        if matches!(c, '$' | '\0') {
            return None;
        }
        if std::mem::take(&mut self.escaping) {
            out.push('\\');
        }
        self.in_variable = false;
        match self.place {
            NginxPosition::Between => {
                out.push('"');
                self.place = NginxPosition::Quoted;
            }
            NginxPosition::Word(start) => {
                let word = out.split_off(start);
                out.push('"');
                push_quoted(&word, out);
                self.place = NginxPosition::Quoted;
            }
            NginxPosition::Quoted
            | NginxPosition::Double
            | NginxPosition::Single
            | NginxPosition::Comment => {}
        }
        let quote = if self.place == NginxPosition::Single { '\'' } else { '"' };
        match c {
            '\n' => out.push_str(r"\n"),
            '\r' => out.push_str(r"\r"),
            '\\' => out.push_str(r"\\"),
            c if c == quote => out.extend(['\\', c]),
            c => out.push(c),
        }
        Some(())
    }
}

/// Rewrites an unquoted word for double quotes.
fn push_quoted(word: &str, out: &mut String) {
    let mut was_escaped = false;
    for c in word.chars() {
        if c == '"' && !was_escaped {
            out.push('\\');
        }
        out.push(c);
        was_escaped = c == '\\' && !was_escaped;
    }
}
