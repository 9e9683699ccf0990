//! Escaping for POSIX shells and bash. A value is one word or a part of one, inside or outside of quotes,
//! also in commands inside `"$(...)"`. In some places no quoting works in all shells, so special characters
//! cannot be written there: inside backquotes, `${...}` and `$'...'`. In a here-document this applies to
//! characters that the shell expands.

use super::in_comment;

/// The innermost quotes or brackets.
#[derive(Debug, PartialEq, Eq)]
enum ShellNesting {
    /// Commands. `cases` counts the open `case` commands, whose patterns end with `)`.
    Code {
        cases: usize,
        is_arithmetic: bool,
    },
    Double,
    Single,
    /// Everything up to the next occurrence of this character.
    Opaque(char),
    /// A comment, up to the end of the line.
    Comment,
    /// A here-document, up to the line that consists of the delimiter.
    Here {
        delimiter: String,
        tabs: bool,
    },
}

const CODE: ShellNesting = ShellNesting::Code { cases: 0, is_arithmetic: false };

/// Tracks quotes, brackets and here-documents.
#[derive(Debug)]
pub(super) struct ShellEscaper {
    frames: Vec<ShellNesting>,
    escaping: bool,
    before: char,
    /// The last character that was not blank, which tells where commands begin.
    before_word: char,
    /// The current word, and whether it stands where a command is expected.
    word: String,
    is_command: bool,
    /// The delimiter that is being read after `<<`, and the here-documents that begin on the next line.
    delimiter: Option<String>,
    waiting: Vec<ShellNesting>,
    /// The current line of a here-document.
    line: String,
}

impl Default for ShellEscaper {
    fn default() -> Self {
        Self {
            frames: vec![CODE],
            escaping: false,
            before: '\n',
            before_word: '\n',
            word: String::new(),
            is_command: true,
            delimiter: None,
            waiting: Vec::new(),
            line: String::new(),
        }
    }
}

impl ShellEscaper {
    fn read_code(&mut self, c: char) {
        if self.read_delimiter(c) {
            return;
        }
        let before = self.before;
        let starts_word = before.is_ascii_whitespace() || ";&|()<>".contains(before);
        if c.is_ascii_whitespace() || ";&|()<>".contains(c) {
            self.end_word();
        } else {
            if self.word.is_empty() {
                self.is_command = "\n;&|(".contains(self.before_word);
            }
            self.word.push(c);
        }
        match c {
            '\'' if before == '$' => self.frames.push(ShellNesting::Opaque('\'')),
            '\'' => self.frames.push(ShellNesting::Single),
            '"' => self.frames.push(ShellNesting::Double),
            '`' => self.frames.push(ShellNesting::Opaque('`')),
            '{' if before == '$' => self.frames.push(ShellNesting::Opaque('}')),
            '#' if starts_word => self.frames.push(ShellNesting::Comment),
            '(' => self.frames.push(ShellNesting::Code { cases: 0, is_arithmetic: before == '(' }),
            ')' => {
                let is_pattern = matches!(self.frames.last(), Some(ShellNesting::Code { cases: 1.., .. }));
                if !is_pattern && self.frames.len() > 1 {
                    self.frames.pop();
                }
            }
            '<' if before == '<' && !self.is_arithmetic() => self.delimiter = Some(String::new()),
            _ => {}
        }
        if c == '\n' || !c.is_ascii_whitespace() {
            self.before_word = c;
        }
    }

    fn is_arithmetic(&self) -> bool {
        self.frames.iter().any(|frame| matches!(frame, ShellNesting::Code { is_arithmetic: true, .. }))
    }

    fn end_word(&mut self) {
        let word = std::mem::take(&mut self.word);
        if let Some(ShellNesting::Code { cases, .. }) = self.frames.last_mut() {
            match word.as_str() {
                "case" if self.is_command => *cases += 1,
                "esac" if self.is_command => *cases = cases.saturating_sub(1),
                _ => {}
            }
        }
    }

    /// Whether `c` belongs to the delimiter after `<<`.
    fn read_delimiter(&mut self, c: char) -> bool {
        let Some(delimiter) = &mut self.delimiter else { return false };
        match c {
            // `<<<` begins a here-string, not a here-document.
            '<' if delimiter.is_empty() => self.delimiter = None,
            ' ' | '\t' if delimiter.is_empty() || delimiter == "-" => {}
            c if c.is_ascii_whitespace() || ";&|()<>".contains(c) => {
                let text = delimiter.replace(['\'', '"', '\\'], "");
                let (delimiter, tabs) = match text.strip_prefix('-') {
                    Some(rest) => (rest.to_owned(), true),
                    None => (text, false),
                };
                self.delimiter = None;
                self.waiting.push(ShellNesting::Here { delimiter, tabs });
                return false;
            }
            c => delimiter.push(c),
        }
        true
    }

    fn read_document(&mut self, c: char) {
        if c != '\n' {
            self.line.push(c);
            return;
        }
        let line = std::mem::take(&mut self.line);
        if let Some(ShellNesting::Here { delimiter, tabs }) = self.frames.last()
            && (if *tabs { line.trim_start_matches('\t') } else { &line }) == delimiter
        {
            self.frames.pop();
        }
    }
}

impl super::Escaper for ShellEscaper {
    fn author(&mut self, c: char, out: &mut String) {
        out.push(c);
        let was_escaped = std::mem::take(&mut self.escaping);
        match self.frames.last() {
            Some(ShellNesting::Here { .. }) => self.read_document(c),
            Some(ShellNesting::Comment) if c != '\n' => {}
            Some(ShellNesting::Comment) => {
                self.frames.pop();
                self.read_code(c);
            }
            Some(ShellNesting::Single) => {
                if c == '\'' {
                    self.frames.pop();
                }
            }
            _ if was_escaped => {}
            _ if c == '\\' => self.escaping = true,
            Some(ShellNesting::Opaque(end)) => {
                if c == *end {
                    self.frames.pop();
                }
            }
            Some(ShellNesting::Double) => match c {
                '"' => drop(self.frames.pop()),
                '`' => self.frames.push(ShellNesting::Opaque('`')),
                '(' if self.before == '$' => self.frames.push(CODE),
                '{' if self.before == '$' => self.frames.push(ShellNesting::Opaque('}')),
                _ => {}
            },
            Some(ShellNesting::Code { .. }) | None => self.read_code(c),
        }
        if c == '\n' && matches!(self.frames.last(), Some(ShellNesting::Code { .. })) {
            // In reverse order, so that the first document is read first.
            self.frames.extend(self.waiting.drain(..).rev());
        }
        self.before = if was_escaped { '_' } else { c };
    }

    fn registered(&mut self, c: char, out: &mut String) -> Option<()> {
        if c == '\0' || (self.delimiter.is_some() && self.frames.last() != Some(&ShellNesting::Comment)) {
            return None;
        }
        if std::mem::take(&mut self.escaping) {
            out.push('\\');
        }
        self.before = '_';
        match self.frames.last() {
            Some(ShellNesting::Comment) => out.push(in_comment(c)),
            Some(ShellNesting::Opaque(_)) => return None,
            Some(ShellNesting::Here { .. }) if c.is_ascii_control() || "$`\\".contains(c) => return None,
            Some(ShellNesting::Here { .. }) => {
                self.line.push(c);
                out.push(c);
            }
            Some(ShellNesting::Single) if c == '\'' => out.push_str(r"'\''"),
            Some(ShellNesting::Single) => out.push(c),
            Some(ShellNesting::Double) if "\"$`\\".contains(c) => out.extend(['\\', c]),
            Some(ShellNesting::Double) => out.push(c),
            Some(ShellNesting::Code { .. }) | None => {
                self.word.push(c);
                self.before_word = c;
                // A backslash before a line break would remove both, so control characters are quoted.
                if c.is_ascii_control() { out.extend(['\'', c, '\'']) } else { out.extend(['\\', c]) }
            }
        }
        Some(())
    }
}
