//! Escapes registered text, so that it cannot leave the line and the word where a template puts it.
//!
//! How to escape a character depends on its position. HAProxy reads `\$` differently inside double quotes
//! than outside of them, and nginx quotes a word as a whole or not at all. When a template inserts a value,
//! its final position is not known yet. So escaping takes two steps:
//!
//! 1. [`EscapeFormat::mark`] replaces each special character of registered text by a private-use character, its
//!    *mark*. The marks pass with the text through filters, macros and variables of the template.
//! 2. [`EscapeFormat::resolve`] reads the finished file like the program that will load it. So it knows the quotes
//!    around each mark, and writes the character in a form that stands for itself.
//!
//! The template's own text has no marks and is never changed. A file without marks, which is the usual case,
//! is returned as it is.

mod haproxy;
mod json;
mod nginx;
mod shell;

use std::borrow::Cow;
use std::ffi::OsStr;
use std::path::Path;

/// An ASCII character `c` is marked as this code point plus `c`. The range is the end of the last private-use
/// plane of Unicode, which nobody else uses.
const FIRST_MARK: u32 = 0x10_FF00;
/// Maximum number of unwritable characters in one error.
const REFUSED_MAX: usize = 64;
/// Maximum text that is kept on each side of an unwritable character: more than any registered text has.
const NEAR_CHARS_MAX: usize = 4_096;
/// File extensions of templates, which say nothing about the format of the output.
const TEMPLATE_ENDINGS: [&str; 7] = ["j2", "jinja", "jinja2", "tmpl", "tpl", "template", "in"];

/// The language of a rendered file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EscapeFormat {
    Haproxy,
    Nginx,
    Json,
    Shell,
    /// Any other text: only the division into lines is protected.
    Plain,
}

impl EscapeFormat {
    const NAMES: [(&str, Self); 5] = [
        ("haproxy", Self::Haproxy),
        ("nginx", Self::Nginx),
        ("json", Self::Json),
        ("shell", Self::Shell),
        ("plain", Self::Plain),
    ];
    /// The accepted names, for error messages.
    pub const WANT: &str = "haproxy, nginx, json, shell or plain";

    /// The format with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(known, _)| *known == name).map(|(_, format)| *format)
    }

    /// Its name.
    pub(crate) fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, format)| *format == self).map_or("plain", |(name, _)| name)
    }

    /// Derives the format from the name of `out`, or else from the name of its template.
    pub(crate) fn of_files(out: &Path, template: &Path) -> Self {
        Self::of_path(out).or_else(|| Self::of_path(template)).unwrap_or(Self::Plain)
    }

    fn of_path(path: &Path) -> Option<Self> {
        let mut path = path.to_owned();
        while path.extension().and_then(OsStr::to_str).is_some_and(|e| TEMPLATE_ENDINGS.contains(&e)) {
            path.set_extension("");
        }
        let extension = path.extension().and_then(OsStr::to_str).map(str::to_ascii_lowercase);
        let names = |word: &str| path.to_string_lossy().to_ascii_lowercase().contains(word);
        match extension.as_deref() {
            Some("json") => Some(Self::Json),
            Some("sh" | "bash") => Some(Self::Shell),
            Some("cfg" | "conf") | None if names("haproxy") => Some(Self::Haproxy),
            Some("conf") | None if names("nginx") => Some(Self::Nginx),
            // Files of sites are named after their hosts, so the directory decides.
            _ if names("nginx/sites-") => Some(Self::Nginx),
            _ => None,
        }
    }

    /// Whether `c` can be special in a file of this format.
    fn is_special(self, c: char) -> bool {
        c.is_ascii_control()
            || match self {
                Self::Haproxy => " \"'\\#$".contains(c),
                Self::Nginx => " \"'\\#$;{}".contains(c),
                Self::Json => "\"\\,[]{}".contains(c),
                Self::Shell => c.is_ascii() && !c.is_ascii_alphanumeric() && !"-_./:@%+,=".contains(c),
                Self::Plain => false,
            }
    }

    /// Whether this format cannot write the special character `c` in some positions.
    pub(super) fn may_refuse(self, c: char) -> bool {
        match self {
            Self::Haproxy => c == '\0',
            Self::Nginx => matches!(c, '\0' | '$'),
            Self::Json | Self::Shell => self.is_special(c),
            Self::Plain => false,
        }
    }

    /// Whether `text` has a character that can be special.
    pub(super) fn has_special(self, text: &str) -> bool {
        text.chars().any(|c| self.is_special(c))
    }

    /// Replaces the special characters of `text` by their marks.
    pub(super) fn mark(self, text: &str) -> Cow<'_, str> {
        if !self.has_special(text) {
            return Cow::Borrowed(text);
        }
        Cow::Owned(text.chars().map(|c| if self.is_special(c) { marked(c) } else { c }).collect())
    }

    /// Replaces each mark in `text` by its character, written so that this format reads it literally.
    ///
    /// # Errors
    ///
    /// The first characters that cannot be written at their positions.
    pub(super) fn resolve(self, text: String) -> Result<String, Vec<Unwritable>> {
        if !has_marks(&text) {
            return Ok(text);
        }
        match self {
            Self::Haproxy => write(&text, haproxy::HaproxyEscaper::default()),
            Self::Nginx => write(&text, nginx::NginxEscaper::default()),
            Self::Json => write(&text, json::JsonEscaper::default()),
            Self::Shell => write(&text, shell::ShellEscaper::default()),
            Self::Plain => Ok(text.chars().map(|c| if unmarked(c).is_some() { '_' } else { c }).collect()),
        }
    }
}

/// A character that a format cannot write where a template put it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Unwritable {
    pub(super) character: char,
    /// Its line in the rendered file, counted from 1.
    pub(super) line: usize,
    /// The text around it in this line.
    near: String,
}

impl Unwritable {
    /// Whether it may come from this registered text.
    pub(super) fn is_from(&self, text: &str) -> bool {
        text.contains(self.character) && self.near.contains(text)
    }
}

/// Rewrites a file while it tracks how the format is parsed.
trait Escaper {
    /// Handles a character of the template's own text.
    fn author(&mut self, c: char, out: &mut String);
    /// Handles a special character of registered text. Returns `None` if it cannot be written here.
    fn registered(&mut self, c: char, out: &mut String) -> Option<()>;
}

fn write(text: &str, mut writer: impl Escaper) -> Result<String, Vec<Unwritable>> {
    let mut out = String::with_capacity(text.len());
    let mut refused = Vec::new();
    for (at, c) in text.char_indices() {
        match unmarked(c) {
            None => writer.author(c, &mut out),
            Some(character) => {
                if writer.registered(character, &mut out).is_none() {
                    refused.push(Unwritable::at(text, at, character));
                    if refused.len() >= REFUSED_MAX {
                        break;
                    }
                }
            }
        }
    }
    if refused.is_empty() { Ok(out) } else { Err(refused) }
}

impl Unwritable {
    fn at(text: &str, at: usize, character: char) -> Self {
        let (before, after) = text.split_at(at);
        let near = |c: &char| *c != '\n';
        let start =
            before.chars().rev().take_while(near).take(NEAR_CHARS_MAX).map(char::len_utf8).sum::<usize>();
        let end = after.chars().take_while(near).take(NEAR_CHARS_MAX).map(char::len_utf8).sum::<usize>();
        let line = before.matches('\n').count() + 1;
        Self { character, line, near: unmark(&text[at - start..at + end]).into_owned() }
    }
}

fn marked(c: char) -> char {
    char::from_u32(FIRST_MARK + u32::from(c)).unwrap_or('_')
}

/// The original character if `c` is a mark.
fn unmarked(c: char) -> Option<char> {
    let code = u32::from(c).checked_sub(FIRST_MARK)?;
    u8::try_from(code).ok().filter(u8::is_ascii).map(char::from)
}

fn has_marks(text: &str) -> bool {
    // All marks begin with this byte, and few other characters do.
    text.as_bytes().contains(&0xF4) && text.chars().any(|c| unmarked(c).is_some())
}

/// Replaces the marks in `text` by the registered characters.
pub(super) fn unmark(text: &str) -> Cow<'_, str> {
    if !has_marks(text) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().map(|c| unmarked(c).unwrap_or(c)).collect())
}

/// Replaces characters of `text` that could be mistaken for marks.
pub(super) fn without_marks(text: &str) -> Cow<'_, str> {
    if !has_marks(text) {
        return Cow::Borrowed(text);
    }
    let plain = |c: char| if unmarked(c).is_some() { char::REPLACEMENT_CHARACTER } else { c };
    Cow::Owned(text.chars().map(plain).collect())
}

/// In a comment only the end of the line is special, so control characters are replaced.
fn in_comment(c: char) -> char {
    if c.is_ascii_control() { '_' } else { c }
}

#[cfg(test)]
mod tests;
