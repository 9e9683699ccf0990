//! Escaping for JSON. Inside a string every character can be written. Outside of one, a value is a number or
//! a word such as `true`, so registered text must not contain characters that separate or begin values.

use std::fmt::Write as _;

/// Tracks strings.
#[derive(Debug, Default)]
pub(super) struct JsonEscaper {
    in_string: bool,
    escaping: bool,
}

impl super::Escaper for JsonEscaper {
    fn author(&mut self, c: char, out: &mut String) {
        out.push(c);
        if !std::mem::take(&mut self.escaping) {
            match c {
                '"' => self.in_string = !self.in_string,
                '\\' => self.escaping = self.in_string,
                _ => {}
            }
        }
    }

    fn registered(&mut self, c: char, out: &mut String) -> Option<()> {
        if !self.in_string {
            return None;
        }
        if std::mem::take(&mut self.escaping) {
            out.push('\\');
        }
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str(r"\n"),
            c if c.is_ascii_control() => write!(out, r"\u{:04x}", u32::from(c)).ok()?,
            c => out.push(c),
        }
        Some(())
    }
}
