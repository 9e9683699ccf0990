//! Parses the JSON of request bodies as Go does.
//!
//! Clients rely on the behaviour of Go's decoder. Only the first value of the body counts, and the rest is
//! ignored. Keys ignore case, and the last of several duplicates wins. `null` means that a field is not set.
//! An unknown key is an error that names it. So a body is first parsed into an ordered tree. Then a table of
//! valid fields is used to read each object.
//!
//! Definition files are parsed into the same tree. There the keys have line numbers.

use super::duration::{self, Nanos};
use super::lines::LineIndex;
use serde::de::{DeserializeSeed, MapAccess, SeqAccess, Visitor};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;

/// Why a body is invalid. The messages are those of Go's decoder, or close to them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    /// The text is not JSON.
    #[error("{0}")]
    Syntax(String),
    /// The value is not an object, but must be one.
    #[error("json: cannot unmarshal {0} into Go value of type object")]
    NotAnObject(String),
    /// The object has an unknown key.
    #[error("json: unknown field {key:?}")]
    UnknownField {
        /// The key as written.
        key: String,
        /// Position in a file.
        place: KeyLocation,
    },
    /// The value has the wrong type.
    #[error("json: cannot unmarshal {found} into Go struct field {path} of type {go_type}")]
    Mismatch {
        /// Path of the value, in Go's notation.
        path: String,
        /// The value that was found, as Go describes it.
        found: String,
        /// The expected type, as Go calls it.
        go_type: &'static str,
        /// Position in a file.
        place: KeyLocation,
    },
    /// The text is not a valid duration.
    #[error("{why}")]
    Duration {
        /// The error message of Go.
        why: String,
        /// Position in a file.
        place: KeyLocation,
    },
}

/// A key in a file with its value, as written there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyLocation {
    /// The line number, from 1; 0 in a request.
    pub(crate) line: usize,
    /// The key, preceded by the keys of the enclosing objects.
    pub(crate) key: String,
    /// The value, shortened.
    pub(crate) value: String,
}

impl DecodeError {
    /// The position in a file, and the expected value in plain words without Go's terms.
    pub(crate) fn in_file(&self) -> Option<(&KeyLocation, &'static str)> {
        match self {
            Self::Syntax(_) | Self::NotAnObject(_) => None,
            Self::UnknownField { place, .. } => Some((place, "")),
            Self::Duration { place, .. } => Some((place, DURATION_EXPECTED)),
            Self::Mismatch { go_type, place, .. } => {
                let expected = match *go_type {
                    "string" => "text in quotes",
                    "bool" => "true or false",
                    "int" => "a whole number",
                    "time.Duration" => DURATION_EXPECTED,
                    "[]string" => "a list of texts",
                    "[]object" => "a list of objects",
                    _ => "an object",
                };
                Some((place, expected))
            }
        }
    }
}

/// Describes a valid duration in a file, for error messages.
pub(crate) const DURATION_EXPECTED: &str = "a duration such as \"30s\"";

/// A key of an object.
#[derive(Debug, Clone)]
pub struct JsonKey {
    text: String,
    /// The line number in the file, from 1; 0 in a request.
    pub line: usize,
}

impl JsonKey {
    pub(crate) const fn new(text: String, line: usize) -> Self {
        Self { text, line }
    }
}

impl Deref for JsonKey {
    type Target = str;
    fn deref(&self) -> &str {
        &self.text
    }
}

/// Keys are equal if their texts are, whatever their lines.
impl PartialEq for JsonKey {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// A JSON value. Objects keep the order of their keys and duplicates.
#[derive(Debug, Clone, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    List(Vec<Self>),
    Object(Vec<(JsonKey, Self)>),
}

/// Maximum length of a value in error messages, in characters.
const SHOWN_CHARS_MAX: usize = 60;

impl Json {
    /// Parses the first value of a body. The error message is that of Go's decoder, or close to it.
    pub(crate) fn parse(body: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = serde_json::Deserializer::from_slice(body);
        JsonVisitor { file: None }.deserialize(&mut reader).map_err(|e| {
            DecodeError::Syntax(if body.iter().all(u8::is_ascii_whitespace) {
                "EOF".to_owned()
            } else if e.is_eof() {
                "unexpected EOF".to_owned()
            } else {
                e.to_string()
            })
        })
    }

    /// Parses a complete file. Nothing may follow the value.
    pub fn parse_file(text: &str) -> Result<Self, String> {
        let file = FileText { text, lines: LineIndex::new(text), last: Cell::new(1) };
        let mut reader = serde_json::Deserializer::from_str(text);
        let value = JsonVisitor { file: Some(&file) }.deserialize(&mut reader).map_err(|e| e.to_string())?;
        reader.end().map_err(|e| e.to_string())?;
        Ok(value)
    }

    /// The line of the first key, if the value is an object from a file and is not empty.
    pub(crate) fn line(&self) -> Option<usize> {
        let Self::Object(fields) = self else { return None };
        fields.iter().map(|(key, _)| key.line).filter(|line| *line > 0).min()
    }

    /// The value in a notation that JSON and TOML share, shortened. The content of objects is omitted.
    pub fn shown(&self) -> String {
        let text = match self {
            Self::Null => "null".to_owned(),
            Self::Bool(b) => b.to_string(),
            Self::Int(n) => n.to_string(),
            Self::Float(n) => n.to_string(),
            Self::Text(text) => format!("{text:?}"),
            Self::List(items) => {
                let items: Vec<String> = items.iter().take(SHOWN_CHARS_MAX / 3).map(Self::shown).collect();
                format!("[{}]", items.join(", "))
            }
            Self::Object(fields) if fields.is_empty() => "{}".to_owned(),
            Self::Object(_) => "{...}".to_owned(),
        };
        match text.char_indices().nth(SHOWN_CHARS_MAX) {
            Some((end, _)) => format!("{}...", &text[..end]),
            None => text,
        }
    }

    fn go_kind(&self) -> String {
        match self {
            Self::Null => "null".to_owned(),
            Self::Bool(_) => "bool".to_owned(),
            Self::Int(n) => format!("number {n}"),
            Self::Float(n) => format!("number {n}"),
            Self::Text(_) => "string".to_owned(),
            Self::List(_) => "array".to_owned(),
            Self::Object(_) => "object".to_owned(),
        }
    }

    /// A text in a list or a map. Null stands for an empty text.
    fn as_text(&self) -> Option<String> {
        match self {
            Self::Text(text) => Some(text.clone()),
            Self::Null => Some(String::new()),
            Self::Bool(_) | Self::Int(_) | Self::Float(_) | Self::List(_) | Self::Object(_) => None,
        }
    }

    /// Whether the value is null, false, zero or empty, or an object with only such values.
    pub(crate) fn is_blank(&self) -> bool {
        match self {
            Self::Null => true,
            Self::Bool(b) => !b,
            Self::Int(n) => *n == 0,
            Self::Float(n) => *n == 0.0,
            Self::Text(s) => s.is_empty(),
            Self::List(items) => items.is_empty(),
            Self::Object(fields) => fields.iter().all(|(_, v)| v.is_blank()),
        }
    }
}

/// The text that a tree is parsed from, used to find the lines of its keys.
struct FileText<'t> {
    /// Keys are borrowed from it, which gives their positions.
    text: &'t str,
    lines: LineIndex,
    /// The line of the last key. A key with escapes is a copy without a position, so it gets this line. Its
    /// real line is this one or a later one.
    last: Cell<usize>,
}

#[derive(Clone, Copy)]
struct JsonVisitor<'f> {
    file: Option<&'f FileText<'f>>,
}

impl<'de> DeserializeSeed<'de> for JsonVisitor<'_> {
    type Value = Json;
    fn deserialize<D: serde::Deserializer<'de>>(self, reader: D) -> Result<Json, D::Error> {
        reader.deserialize_any(self)
    }
}

/// Reads a key of an object.
struct KeyVisitor<'f>(Option<&'f FileText<'f>>);

impl<'de> DeserializeSeed<'de> for KeyVisitor<'_> {
    type Value = JsonKey;
    fn deserialize<D: serde::Deserializer<'de>>(self, reader: D) -> Result<JsonKey, D::Error> {
        reader.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for KeyVisitor<'_> {
    type Value = JsonKey;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }
    fn visit_borrowed_str<E: serde::de::Error>(self, text: &'de str) -> Result<JsonKey, E> {
        if let Some(file) = self.0
            && let Some(range) = file.text.substr_range(text)
        {
            file.last.set(file.lines.at(range.start));
        }
        self.visit_str(text)
    }
    fn visit_str<E>(self, text: &str) -> Result<JsonKey, E> {
        Ok(JsonKey::new(text.to_owned(), self.0.map_or(0, |file| file.last.get())))
    }
}

impl<'de> Visitor<'de> for JsonVisitor<'_> {
    type Value = Json;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }
    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }
    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Bool(value))
    }
    fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Int(value))
    }
    fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
        Ok(i64::try_from(value).map_or(Json::Float(value as f64), Json::Int))
    }
    fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Float(value))
    }
    fn visit_str<E>(self, value: &str) -> Result<Json, E> {
        Ok(Json::Text(value.to_owned()))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Json, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            list.push(item);
        }
        Ok(Json::List(list))
    }
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Json, A::Error> {
        let mut object = Vec::new();
        while let Some(key) = entries.next_key_seed(KeyVisitor(self.file))? {
            object.push((key, entries.next_value_seed(self)?));
        }
        Ok(Json::Object(object))
    }
}

/// A field that an object may have: its name, followed by other spellings.
pub(crate) type Field = &'static [&'static str];

/// Defines the table of a request body's fields. Each row lists the spellings of one [`Field`].
///
/// The comments and types are only for the API reference, which `tests/docs/api_schemas` generates. The reference shows
/// the last spelling that starts with a capital letter. It omits a row without a type, which is a field that is accepted
/// only because Consul's clients send it.
macro_rules! request_fields {
    ($(#[doc = $about:literal])* $visibility:vis const $table:ident {
        $($(#[doc = $description:literal])* $($spelling:ident)|+ $(: $type:ty)?,)*
    }) => {
        $visibility const $table: &[$crate::node::definition::json::Field] = &[$(&[$(stringify!($spelling)),+]),*];
    };
}
pub(crate) use request_fields;

/// The position of an object.
#[derive(Debug, Clone, Default)]
pub(crate) struct Path {
    /// The path in Go's notation; empty at the top level.
    go: String,
    /// The path as written.
    written: String,
    line: usize,
}

impl Path {
    /// The position of a value inside, under a key that is not a field.
    pub(crate) fn with(&self, key: &JsonKey) -> Self {
        Self { go: format!("{}.{}", self.go, &**key), written: dotted(&self.written, key), line: key.line }
    }

    fn place(&self, value: &Json) -> KeyLocation {
        KeyLocation { line: self.line, key: self.written.clone(), value: value.shown() }
    }
}

fn dotted(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

/// An object that was read with a table of its fields.
pub(crate) struct Object<'a> {
    path: Path,
    fields: BTreeMap<&'static str, (&'a JsonKey, &'a Json)>,
}

impl<'a> Object<'a> {
    /// Reads `value` as an object with these fields and no others. Errors contain its position `path`.
    pub(crate) fn read(value: &'a Json, path: &Path, table: &[Field]) -> Result<Self, DecodeError> {
        let Json::Object(entries) = value else {
            return Err(match path.go.as_str() {
                "" => DecodeError::NotAnObject(value.go_kind()),
                _ => mismatch(value, path, "object"),
            });
        };
        let mut fields = BTreeMap::new();
        for (key, value) in entries {
            let known = table.iter().find(|names| names.iter().any(|name| name.eq_ignore_ascii_case(key)));
            let Some(names) = known else {
                // Consul editions with namespaces and partitions send these fields with empty values.
                let tenancy = ["namespace", "partition"].contains(&key.to_ascii_lowercase().as_str());
                if tenancy && (value.is_blank() || *value == Json::Text("default".to_owned())) {
                    continue;
                }
                return Err(DecodeError::UnknownField {
                    key: key.to_string(),
                    place: path.with(key).place(value),
                });
            };
            if *value != Json::Null {
                fields.insert(names[0], (key, value));
            }
        }
        Ok(Self { path: path.clone(), fields })
    }

    /// The value of a field; `None` if it is missing or null.
    pub(crate) fn get(&self, field: &str) -> Option<&'a Json> {
        self.fields.get(field).map(|(_, value)| *value)
    }

    /// The position of a field.
    pub(crate) fn path(&self, field: &str) -> Path {
        let key = self.fields.get(field).map(|(key, _)| *key);
        Path {
            go: format!("{}.{field}", self.path.go),
            written: dotted(&self.path.written, key.map_or(field, |key| key)),
            line: key.map_or(0, |key| key.line),
        }
    }

    fn wrong(&self, field: &str, value: &Json, go_type: &'static str) -> DecodeError {
        mismatch(value, &self.path(field), go_type)
    }

    /// Like [`Self::wrong`], for a value under a free key of a field.
    fn wrong_under(&self, field: &str, key: &JsonKey, value: &Json, go_type: &'static str) -> DecodeError {
        let path = self.path(field);
        DecodeError::Mismatch {
            path: path.go.clone(),
            found: value.go_kind(),
            go_type,
            place: path.with(key).place(value),
        }
    }

    pub(crate) fn text(&self, field: &str) -> Result<String, DecodeError> {
        match self.get(field) {
            None => Ok(String::new()),
            Some(Json::Text(text)) => Ok(text.clone()),
            Some(other) => Err(self.wrong(field, other, "string")),
        }
    }

    pub(crate) fn flag(&self, field: &str) -> Result<bool, DecodeError> {
        match self.get(field) {
            None => Ok(false),
            Some(Json::Bool(flag)) => Ok(*flag),
            Some(other) => Err(self.wrong(field, other, "bool")),
        }
    }

    /// The value of a flag, or `default` if it is missing.
    pub(crate) fn flag_or(&self, field: &str, default: bool) -> Result<bool, DecodeError> {
        if self.get(field).is_none() { Ok(default) } else { self.flag(field) }
    }

    pub(crate) fn int(&self, field: &str) -> Result<i64, DecodeError> {
        match self.get(field) {
            None => Ok(0),
            Some(Json::Int(n)) => Ok(*n),
            Some(other) => Err(self.wrong(field, other, "int")),
        }
    }

    /// A duration in Go's notation, or a number of nanoseconds.
    pub(crate) fn duration(&self, field: &str) -> Result<Nanos, DecodeError> {
        match self.get(field) {
            None => Ok(0),
            Some(Json::Int(nanos)) => Ok(*nanos),
            Some(Json::Float(nanos)) => Ok(*nanos as Nanos),
            Some(Json::Text(text)) if text.is_empty() => Ok(0),
            Some(value @ Json::Text(text)) => duration::parse(text)
                .map_err(|why| DecodeError::Duration { why, place: self.path(field).place(value) }),
            Some(other) => Err(self.wrong(field, other, "time.Duration")),
        }
    }

    pub(crate) fn list(&self, field: &str) -> Result<&'a [Json], DecodeError> {
        match self.get(field) {
            None => Ok(&[]),
            Some(Json::List(items)) => Ok(items),
            Some(other) => Err(self.wrong(field, other, "[]object")),
        }
    }

    pub(crate) fn texts(&self, field: &str) -> Result<Vec<String>, DecodeError> {
        let go_type = "[]string";
        let items = match self.get(field) {
            None => return Ok(Vec::new()),
            Some(Json::List(items)) => items,
            Some(other) => return Err(self.wrong(field, other, go_type)),
        };
        items.iter().map(|item| item.as_text().ok_or_else(|| self.wrong(field, item, "string"))).collect()
    }

    /// The entries of an object with free keys.
    pub(crate) fn entries(&self, field: &str) -> Result<&'a [(JsonKey, Json)], DecodeError> {
        match self.get(field) {
            None => Ok(&[]),
            Some(Json::Object(entries)) => Ok(entries),
            Some(other) => Err(self.wrong(field, other, "map")),
        }
    }

    /// An object with free keys and lists of texts as values. The last of several duplicates counts.
    pub(crate) fn lists(&self, field: &str) -> Result<BTreeMap<String, Vec<String>>, DecodeError> {
        let mut lists = BTreeMap::new();
        for (key, value) in self.entries(field)? {
            let items: &[Json] = match value {
                Json::List(items) => items,
                Json::Null => &[],
                other => return Err(self.wrong_under(field, key, other, "[]string")),
            };
            let texts = items
                .iter()
                .map(|item| item.as_text().ok_or_else(|| self.wrong_under(field, key, item, "string")));
            lists.insert(key.to_string(), texts.collect::<Result<_, _>>()?);
        }
        Ok(lists)
    }

    /// An object with free keys and texts as values. The last of several duplicates counts.
    pub(crate) fn pairs(&self, field: &str) -> Result<BTreeMap<String, String>, DecodeError> {
        let mut pairs = BTreeMap::new();
        for (key, value) in self.entries(field)? {
            let text = value.as_text().ok_or_else(|| self.wrong_under(field, key, value, "string"))?;
            pairs.insert(key.to_string(), text);
        }
        Ok(pairs)
    }
}

fn mismatch(value: &Json, path: &Path, go_type: &'static str) -> DecodeError {
    DecodeError::Mismatch { path: path.go.clone(), found: value.go_kind(), go_type, place: path.place(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &[Field] = &[&["Name"], &["EnableTagOverride", "enable_tag_override"], &["Port"], &["Tags"]];

    fn read(body: &str) -> Result<(String, i64, bool), DecodeError> {
        let value = Json::parse(body.as_bytes())?;
        let object = Object::read(&value, &Path::default(), TABLE)?;
        object.texts("Tags")?;
        Ok((object.text("Name")?, object.int("Port")?, object.flag("EnableTagOverride")?))
    }

    #[test]
    fn parses_request_bodies_like_go() {
        let cases = [
            (r#"{"NAME":"a","port":80,"enable_tag_override":true}"#, ("a", 80, true)),
            (r#"{"Name":"a","name":"b"}"#, ("b", 0, false)),
            (r#"{"Name":"a","name":null}"#, ("a", 0, false)),
            (r#"{"Name":"a"}{"junk":1}"#, ("a", 0, false)),
            (r#" {"Name":"a"} trailing"#, ("a", 0, false)),
            (r#"{"Name":"a","Namespace":"","Partition":"default","Tags":null}"#, ("a", 0, false)),
        ];
        for (body, (name, port, flag)) in cases {
            assert_eq!(read(body), Ok((name.to_owned(), port, flag)), "{body}");
        }
    }

    #[test]
    fn errors_name_the_field_and_the_expected_type() {
        let cases = [
            ("", "EOF"),
            ("  \n", "EOF"),
            (r#"{"Name":"#, "unexpected EOF"),
            (r#"{"bogus":1}"#, r#"json: unknown field "bogus""#),
            (r#"{"Namespace":"x"}"#, r#"json: unknown field "Namespace""#),
            (r#"{"Port":"80"}"#, "json: cannot unmarshal string into Go struct field .Port of type int"),
            (r#"{"Port":80.5}"#, "json: cannot unmarshal number 80.5 into Go struct field .Port of type int"),
            (r#"{"Tags":"x"}"#, "json: cannot unmarshal string into Go struct field .Tags of type []string"),
            (r#"{"Tags":[1]}"#, "json: cannot unmarshal number 1 into Go struct field .Tags of type string"),
            ("[]", "json: cannot unmarshal array into Go value of type object"),
        ];
        for (body, want) in cases {
            assert_eq!(read(body).map_err(|e| e.to_string()), Err(want.to_owned()), "{body}");
        }
        assert!(read("junk").is_err_and(|e| e.to_string().contains("line 1 column 1")));
    }

    #[test]
    fn rejects_excessively_nested_bodies() {
        let deep = "[".repeat(1_000_000);
        assert!(Json::parse(deep.as_bytes()).is_err());
    }
}
