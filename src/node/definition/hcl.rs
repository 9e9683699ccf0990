//! A parser for HCL version 1, which Consul's agents read.
//!
//! In this version, `connect { sidecar_service {} }`, quoted keys and commas between attributes are common.
//! The HCL libraries for Rust read version 2, which has none of these and adds expressions that definitions
//! do not use. Version 1 is small: a file is a list of items, an item is a key with a value or a block, and a
//! block is an object. Blocks with the same name become a list.

use crate::node::definition::json::{Json, JsonKey};
use std::collections::BTreeMap;

/// Maximum nesting, more than any definition has.
const DEPTH_MAX: usize = 64;

/// Parses a file. An error contains the line and what was expected there.
pub fn parse(text: &str) -> Result<Json, String> {
    let mut reader = HclParser { text, at: 0, line: 1, depth: 0 };
    let fields = reader.items(None);
    fields.map(Json::Object).map_err(|expected| format!("line {}: expected {expected}", reader.line))
}

struct HclParser<'a> {
    text: &'a str,
    at: usize,
    line: usize,
    depth: usize,
}

/// The error is what was expected where parsing stopped.
type HclResult<T> = Result<T, String>;

impl<'a> HclParser<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    /// Advances by a number of bytes.
    fn skip(&mut self, bytes: usize) {
        self.line += self.rest()[..bytes].matches('\n').count();
        self.at += bytes;
    }

    fn take(&mut self, c: char) -> bool {
        let is_next = self.peek() == Some(c);
        if is_next {
            self.skip(c.len_utf8());
        }
        is_next
    }

    /// Skips white space and comments.
    fn space(&mut self) -> HclResult<()> {
        loop {
            let rest = self.rest();
            let blank = rest.len() - rest.trim_start().len();
            if blank > 0 {
                self.skip(blank);
            } else if rest.starts_with('#') || rest.starts_with("//") {
                self.skip(rest.find('\n').unwrap_or(rest.len()));
            } else if rest.starts_with("/*") {
                let end = rest.find("*/").ok_or("*/ at the end of the comment")?;
                self.skip(end + 2);
            } else {
                return Ok(());
            }
        }
    }

    /// Reads the items of a block up to `end`, or all items of the file.
    fn items(&mut self, end: Option<char>) -> HclResult<Vec<(JsonKey, Json)>> {
        let (mut fields, mut blocks) = (Vec::new(), BTreeMap::new());
        loop {
            self.space()?;
            match (self.peek(), end) {
                (None, None) => return Ok(fields),
                (None, Some(end)) => return Err(format!("{end:?} at the end of a block")),
                (Some(c), Some(end)) if c == end => {
                    self.take(end);
                    return Ok(fields);
                }
                (Some(_), _) => {}
            }
            let (key, value) = self.item()?;
            add(&mut fields, &mut blocks, key, value);
            self.space()?;
            self.take(',');
        }
    }

    /// Reads `key = value`, `key { ... }` or `key "label" { ... }`. The latter is an object in an object.
    fn item(&mut self) -> HclResult<(JsonKey, Json)> {
        let key = self.key()?;
        self.space()?;
        if self.take('=') || self.take(':') {
            return Ok((key, self.value()?));
        }
        if self.peek() == Some('{') {
            return Ok((key, self.value()?));
        }
        if !self.peek().is_some_and(|c| c == '"' || is_word(c)) {
            return Err(format!("\"=\" or a block after {:?}", &*key));
        }
        let inner = self.nested(Self::item)?;
        Ok((key, Json::Object(vec![inner])))
    }

    fn key(&mut self) -> HclResult<JsonKey> {
        let line = self.line;
        let text = if self.peek() == Some('"') { self.quoted()? } else { self.word().to_owned() };
        if text.is_empty() { Err("a key".to_owned()) } else { Ok(JsonKey::new(text, line)) }
    }

    fn word(&mut self) -> &'a str {
        let rest = self.rest();
        let word = &rest[..rest.find(|c| !is_word(c)).unwrap_or(rest.len())];
        self.skip(word.len());
        word
    }

    /// Reads a nested value and checks the nesting limit.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> HclResult<T>) -> HclResult<T> {
        if self.depth == DEPTH_MAX {
            return Err(format!("at most {DEPTH_MAX} levels of blocks and lists"));
        }
        self.depth += 1;
        let inner = read(self);
        self.depth -= 1;
        inner
    }

    fn value(&mut self) -> HclResult<Json> {
        self.space()?;
        match self.peek() {
            Some('{') => {
                self.take('{');
                self.nested(|inner| inner.items(Some('}'))).map(Json::Object)
            }
            Some('[') => {
                self.take('[');
                self.nested(Self::list).map(Json::List)
            }
            Some('"') => self.quoted().map(Json::Text),
            Some('<') => self.heredoc().map(Json::Text),
            _ => {
                let word = self.word();
                plain(word).ok_or_else(|| {
                    let found = if word.is_empty() { String::new() } else { format!(", found {word}") };
                    format!("a text in quotes, a number, true, false, a list or a block{found}")
                })
            }
        }
    }

    fn list(&mut self) -> HclResult<Vec<Json>> {
        let mut items = Vec::new();
        loop {
            self.space()?;
            if self.take(']') {
                return Ok(items);
            }
            items.push(self.value()?);
            self.space()?;
            if !self.take(',') && self.peek() != Some(']') {
                return Err("a comma or the end of the list".to_owned());
            }
        }
    }

    fn quoted(&mut self) -> HclResult<String> {
        let inner = &self.rest()[1..];
        let mut text = String::new();
        let mut chars = inner.char_indices();
        while let Some((at, c)) = chars.next() {
            match c {
                '"' => {
                    self.skip(at + 2);
                    return Ok(text);
                }
                '\n' => break,
                '\\' => text.push(escaped(&mut chars).ok_or("a valid escape, such as \\\\ or \\n")?),
                c => text.push(c),
            }
        }
        Err("a quotation mark at the end of a text".to_owned())
    }

    /// Reads `<<END`, then lines up to one that contains only END. `<<-END` removes the common indentation of
    /// all lines.
    fn heredoc(&mut self) -> HclResult<String> {
        let fault = || "a text that begins with <<NAME and ends with NAME on a line of its own".to_owned();
        let (first, body) = self.rest().split_once('\n').ok_or_else(fault)?;
        let name = first.strip_prefix("<<").ok_or_else(fault)?;
        let (name, is_indented) = name.strip_prefix('-').map_or((name, false), |name| (name, true));
        let name = name.trim();
        let mut lines = Vec::new();
        let mut end = first.len() + 1;
        for line in body.split_inclusive('\n') {
            if !name.is_empty() && line.trim() == name {
                self.skip(end + line.trim_end().len());
                let spaces = |line: &&str| line.len() - line.trim_start_matches([' ', '\t']).len();
                let indent = lines.iter().map(spaces).min();
                let indent = if is_indented { indent.unwrap_or(0) } else { 0 };
                return Ok(lines.iter().map(|line| &line[indent..]).collect());
            }
            lines.push(line);
            end += line.len();
        }
        Err(fault())
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '+')
}

/// Reads a value without quotes.
fn plain(word: &str) -> Option<Json> {
    match word {
        "true" => return Some(Json::Bool(true)),
        "false" => return Some(Json::Bool(false)),
        _ => {}
    }
    let hex = word.strip_prefix("0x").and_then(|digits| i64::from_str_radix(digits, 16).ok());
    let is_number = word.trim_start_matches(['-', '+']).starts_with(|c: char| c.is_ascii_digit());
    let whole = hex.or_else(|| word.parse().ok()).map(Json::Int);
    whole.or_else(|| word.parse().ok().filter(|_| is_number).map(Json::Float))
}

/// Returns the character for an escape sequence after its backslash.
fn escaped(chars: &mut std::str::CharIndices<'_>) -> Option<char> {
    let (_, kind) = chars.next()?;
    let digits = match kind {
        'n' => return Some('\n'),
        't' => return Some('\t'),
        'r' => return Some('\r'),
        '"' | '\\' => return Some(kind),
        'x' => 2,
        'u' => 4,
        'U' => 8,
        _ => return None,
    };
    let code: String = chars.by_ref().take(digits).map(|(_, c)| c).collect();
    if code.len() != digits { None } else { char::from_u32(u32::from_str_radix(&code, 16).ok()?) }
}

/// Adds a field. Blocks with the same name form a list. Of other values with the same name the last one
/// counts, as in JSON. `blocks` maps the name of a block to its index in `fields`.
fn add(fields: &mut Vec<(JsonKey, Json)>, blocks: &mut BTreeMap<String, usize>, key: JsonKey, value: Json) {
    if !matches!(value, Json::Object(_) | Json::List(_)) {
        fields.push((key, value));
        return;
    }
    let Some(known) = blocks.get(&*key).and_then(|at| fields.get_mut(*at)).map(|(_, value)| value) else {
        blocks.insert(key.to_string(), fields.len());
        fields.push((key, value));
        return;
    };
    let mut all = match std::mem::replace(known, Json::Null) {
        Json::List(all) => all,
        one => vec![one],
    };
    match value {
        Json::List(more) => all.extend(more),
        one => all.push(one),
    }
    *known = Json::List(all);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn same(hcl: &str, json: &str) {
        let expected = Json::parse_file(json).expect("is JSON");
        assert_eq!(parse(hcl), Ok(expected), "{hcl}");
    }

    #[test]
    fn reads_hcl_1_as_consul_does() {
        let service = r#"{"service": {"name": "web", "port": 80, "tags": ["a", "b"]}}"#;
        for hcl in [
            "service {\n  name = \"web\"\n  port = 80\n  tags = [\"a\", \"b\"]\n}\n",
            "service = {\n  \"name\" = \"web\",\n  \"port\" = 80,\n  tags = [\n \"a\",\n \"b\", ]\n}",
            "service { name = \"web\" port = 80 tags = [\"a\", \"b\"] } # all on one line",
            "// one\n/* two\n */ \"service\" { \"name\": \"web\", port = 0x50, tags = [\"a\" , /* x */ \"b\"] }",
        ] {
            same(hcl, service);
        }
        same("connect { sidecar_service {} }", r#"{"connect": {"sidecar_service": {}}}"#);
        same("check {\n a = 1\n}\ncheck { a = 2 }", r#"{"check": [{"a": 1}, {"a": 2}]}"#);
        same("acl \"web\" { policy = \"read\" }", r#"{"acl": {"web": {"policy": "read"}}}"#);
        same(
            "a = -1 b = 1.5 c = 8080.0 d = true e = 1e3",
            r#"{"a": -1, "b": 1.5, "c": 8080.0, "d": true, "e": 1e3}"#,
        );
        same(r#"a = "\"\\\n\u00fc${x}""#, r#"{"a": "\"\\\nü${x}"}"#);
        same(
            "a = <<EOF\n x\n  y\nEOF\nb = <<-E\n  x\n   y\n  E\nc = 1",
            r#"{"a": " x\n  y\n", "b": "x\n y\n", "c": 1}"#,
        );
        same("", "{}");
    }

    #[test]
    fn keys_keep_their_line_numbers() {
        let Ok(Json::Object(fields)) = parse("a = <<E\nx\nE\n\nservice {\n  /*\n*/ name = \"web\"\n}") else {
            panic!("is read")
        };
        assert_eq!((fields[0].0.line, fields[1].0.line, fields[1].1.line()), (1, 5, Some(7)));
    }

    #[test]
    fn hcl_error_names_the_line_and_what_was_expected() {
        for (hcl, expected) in [
            (
                "service {\n name = web\n}",
                "line 2: expected a text in quotes, a number, true, false, a list or a block, found web",
            ),
            ("service {\n name = \"web\"\n", "line 3: expected '}' at the end of a block"),
            ("service {\n name\n}", "line 3: expected \"=\" or a block after \"name\""),
            ("a = [1 2]", "line 1: expected a comma or the end of the list"),
            ("\n}", "line 2: expected a key"),
            ("a = \"x\ny\"", "line 1: expected a quotation mark"),
            ("a = \"\\q\"", "line 1: expected a valid escape"),
            ("a = <<E\nx", "line 1: expected a text that begins with <<NAME"),
            ("/* x", "line 1: expected */"),
        ] {
            let fault = parse(hcl).expect_err(hcl);
            assert!(fault.starts_with(expected), "{hcl}: {fault}");
        }
        for (begin, deep) in [("a = ", "["), ("", "a {"), ("", "a ")] {
            let fault = parse(&format!("{begin}{}", deep.repeat(100_000))).expect_err("it is too deep");
            assert!(fault.contains("at most 64 levels"), "{deep}: {fault}");
        }
    }

    proptest::proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn arbitrary_hcl_text_does_not_panic(text in "[a-z0-9ü ={}\\[\\]\"\\\\\n<E/*#,.:-]{0,60}") {
            let _ = parse(&text);
        }
    }
}
