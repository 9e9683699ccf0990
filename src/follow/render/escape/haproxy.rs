//! Escaping for HAProxy. Spaces separate words. A backslash escapes outside of quotes and inside double
//! quotes. `$` names a variable inside double quotes only. Inside single quotes no character is special. See
//! "Quoting and escaping" (section 2.2) in the configuration manual.

use super::in_comment;
use std::fmt::Write as _;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum HaproxyPosition {
    #[default]
    Word,
    Double,
    Single,
    Comment,
}

/// Tracks the quotes of a line. No quotes extend beyond its end.
#[derive(Debug, Default)]
pub(super) struct HaproxyEscaper {
    place: HaproxyPosition,
    /// The previous character was a backslash of the template that escapes the next one.
    escaping: bool,
}

impl super::Escaper for HaproxyEscaper {
    fn author(&mut self, c: char, out: &mut String) {
        out.push(c);
        if c == '\n' {
            *self = Self::default();
        } else if !std::mem::take(&mut self.escaping) {
            self.place = match (self.place, c) {
                (HaproxyPosition::Word, '#') => HaproxyPosition::Comment,
                (HaproxyPosition::Word, '"') => HaproxyPosition::Double,
                (HaproxyPosition::Word, '\'') => HaproxyPosition::Single,
                (HaproxyPosition::Double, '"') | (HaproxyPosition::Single, '\'') => HaproxyPosition::Word,
                (place, _) => place,
            };
            self.escaping =
                c == '\\' && matches!(self.place, HaproxyPosition::Word | HaproxyPosition::Double);
        }
    }

    fn registered(&mut self, c: char, out: &mut String) -> Option<()> {
        if std::mem::take(&mut self.escaping) {
            // Make the template's backslash literal, so that it does not escape the registered text.
            out.push('\\');
        }
        match (self.place, c) {
            (HaproxyPosition::Comment, c) => out.push(in_comment(c)),
            // NUL would end the word.
            (_, '\0') => return None,
            (HaproxyPosition::Single, '\'') => out.push_str(r"'\''"),
            (HaproxyPosition::Single, c) if c.is_ascii_control() => {
                write!(out, r"'\x{:02x}'", u32::from(c)).ok()?
            }
            (_, c) if c.is_ascii_control() => write!(out, r"\x{:02x}", u32::from(c)).ok()?,
            (HaproxyPosition::Double, '"' | '\\' | '$')
            | (HaproxyPosition::Word, ' ' | '"' | '\'' | '\\' | '#') => {
                out.extend(['\\', c]);
            }
            (_, c) => out.push(c),
        }
        Some(())
    }
}
