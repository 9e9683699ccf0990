//! Evaluates a condition on an element without creating its JSON.
//!
//! An element is anything that can be serialized. [`Evaluator`] is a serializer that writes nothing: it follows
//! the selector to one value, skips all others, and returns whether the condition is true for that value. So
//! the filter tests exactly the fields that the answer contains, under the names that they have there.

use super::pattern::Pattern;
use serde::ser::{Impossible, Serialize, SerializeMap, SerializeSeq, SerializeStruct, Serializer};
use std::fmt::Error;

/// One step from an element to the selected value.
#[derive(Debug)]
pub(super) enum SelectorStep {
    /// To a field of an object. A field that is omitted when empty counts as null.
    Field(&'static str),
    /// To the value of a key. A missing key equals nothing and matches nothing.
    Key(String),
    /// To each object of a list. A condition is true if it is true for any of them.
    Any,
}

/// What a condition expects of the selected value.
#[derive(Debug)]
pub(super) enum FilterOperand {
    Text(String),
    Int(i64),
    Bool(bool),
    /// The text contains this part.
    Part(String),
    /// The list contains this element.
    Element(String),
    /// The map contains this key.
    Key(String),
    Pattern(Pattern),
    Empty,
}

/// A condition with its selector resolved.
#[derive(Debug)]
pub(super) struct Test {
    pub(super) steps: Vec<SelectorStep>,
    pub(super) expected: FilterOperand,
    pub(super) negated: bool,
}

impl Test {
    /// Whether the condition is true for `item`. Fails if the item cannot be serialized.
    pub(super) fn holds<T: Serialize + ?Sized>(&self, item: &T) -> Result<bool, Error> {
        let expected = Goal::Expected(&self.expected);
        item.serialize(Evaluator { steps: &self.steps, expected, negated: self.negated })
    }
}

#[derive(Clone, Copy)]
enum Goal<'a> {
    Expected(&'a FilterOperand),
    /// Exactly this text, as an element of a list or a key of a map.
    Same(&'a str),
}

/// A value that has no parts, or whose parts do not matter.
#[derive(Clone, Copy)]
enum Plain<'v> {
    Null,
    Bool(bool),
    Int(i64),
    Text(&'v str),
    /// A list or an object.
    Parts,
}

#[derive(Clone, Copy)]
struct Evaluator<'a> {
    /// The steps that are left from the current value.
    steps: &'a [SelectorStep],
    expected: Goal<'a>,
    negated: bool,
}

impl<'a> Evaluator<'a> {
    fn after_step(self) -> Self {
        Self { steps: self.steps.get(1..).unwrap_or_default(), ..self }
    }

    fn same(text: &'a str) -> Self {
        Self { steps: &[], expected: Goal::Same(text), negated: false }
    }

    /// The result if the current value has no parts.
    fn plain(self, value: Plain<'_>) -> bool {
        if self.steps.is_empty() { self.test(value) } else { self.missing() }
    }

    /// The result if the next step leads nowhere.
    fn missing(self) -> bool {
        for step in self.steps {
            match step {
                SelectorStep::Field(_) => {}
                SelectorStep::Key(_) => return self.negated,
                SelectorStep::Any => return false,
            }
        }
        self.test(Plain::Null)
    }

    fn test(self, value: Plain<'_>) -> bool {
        let text = if let Plain::Text(text) = value { text } else { "" };
        let holds = match self.expected {
            Goal::Same(expected) => matches!(value, Plain::Text(text) if text == expected),
            Goal::Expected(expected) => match expected {
                FilterOperand::Text(expected) => text == expected,
                FilterOperand::Int(expected) => {
                    *expected == if let Plain::Int(value) = value { value } else { 0 }
                }
                FilterOperand::Bool(expected) => *expected == matches!(value, Plain::Bool(true)),
                FilterOperand::Part(expected) => text.contains(expected.as_str()),
                FilterOperand::Pattern(pattern) => pattern.is_match(text),
                FilterOperand::Empty => matches!(value, Plain::Null),
                FilterOperand::Element(_) | FilterOperand::Key(_) => false,
            },
        };
        holds != self.negated
    }

    /// The result for a list or an object that the selector ends at. `found` tells whether it contains the
    /// expected element or key.
    fn parts(self, found: bool, empty: bool) -> bool {
        match self.expected {
            Goal::Expected(FilterOperand::Element(_) | FilterOperand::Key(_)) => found != self.negated,
            Goal::Expected(FilterOperand::Empty) => empty != self.negated,
            Goal::Expected(_) | Goal::Same(_) => self.test(Plain::Parts),
        }
    }
}

/// Visits the elements of a list.
struct Elements<'a> {
    of: Evaluator<'a>,
    /// Evaluates each element; `None` if they do not matter.
    each: Option<Evaluator<'a>>,
    found: bool,
    empty: bool,
}

impl<'a> Elements<'a> {
    fn new(of: Evaluator<'a>) -> Self {
        let each = match (of.steps, of.expected) {
            ([SelectorStep::Any, ..], _) => Some(of.after_step()),
            ([], Goal::Expected(FilterOperand::Element(expected))) => Some(Evaluator::same(expected)),
            _ => None,
        };
        Self { of, each, found: false, empty: true }
    }
}

impl SerializeSeq for Elements<'_> {
    type Ok = bool;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), Error> {
        self.empty = false;
        if let Some(each) = self.each.filter(|_| !self.found) {
            self.found = element.serialize(each)?;
        }
        Ok(())
    }

    fn end(self) -> Result<bool, Error> {
        Ok(match self.of.steps {
            [] => self.of.parts(self.found, self.empty),
            [SelectorStep::Any, ..] => self.found,
            [SelectorStep::Field(_) | SelectorStep::Key(_), ..] => self.of.missing(),
        })
    }
}

/// Visits the fields of an object.
struct FieldVisitor<'a> {
    of: Evaluator<'a>,
    /// The only field that matters, if any.
    name: Option<&'a str>,
    /// The result for that field.
    result: Option<bool>,
    /// Whether the last key was that name.
    is_next: bool,
    empty: bool,
}

impl<'a> FieldVisitor<'a> {
    fn new(of: Evaluator<'a>) -> Self {
        let name = match (of.steps, of.expected) {
            ([SelectorStep::Field(name), ..], _) => Some(*name),
            ([SelectorStep::Key(key), ..], _) | ([], Goal::Expected(FilterOperand::Key(key))) => {
                Some(key.as_str())
            }
            _ => None,
        };
        Self { of, name, result: None, is_next: false, empty: true }
    }

    fn evaluate<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let ends_here = self.of.steps.is_empty();
        self.result = Some(if ends_here { true } else { value.serialize(self.of.after_step())? });
        Ok(())
    }

    fn result(self) -> bool {
        match (self.of.steps, self.result) {
            ([], found) => self.of.parts(found.is_some(), self.empty),
            (_, Some(result)) => result,
            (_, None) => self.of.missing(),
        }
    }
}

impl SerializeStruct for FieldVisitor<'_> {
    type Ok = bool;
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
        self.empty = false;
        if self.name == Some(name) { self.evaluate(value) } else { Ok(()) }
    }

    fn end(self) -> Result<bool, Error> {
        Ok(self.result())
    }
}

impl SerializeMap for FieldVisitor<'_> {
    type Ok = bool;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.empty = false;
        self.is_next = match self.name {
            Some(name) => key.serialize(Evaluator::same(name))?,
            None => false,
        };
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        if self.is_next { self.evaluate(value) } else { Ok(()) }
    }

    fn end(self) -> Result<bool, Error> {
        Ok(self.result())
    }
}

/// No element of an answer contains bytes or variants with data, so they are errors.
impl<'a> Serializer for Evaluator<'a> {
    type Ok = bool;
    type Error = Error;
    type SerializeSeq = Elements<'a>;
    type SerializeTuple = Impossible<bool, Error>;
    type SerializeTupleStruct = Impossible<bool, Error>;
    type SerializeTupleVariant = Impossible<bool, Error>;
    type SerializeMap = FieldVisitor<'a>;
    type SerializeStruct = FieldVisitor<'a>;
    type SerializeStructVariant = Impossible<bool, Error>;

    fn serialize_bool(self, value: bool) -> Result<bool, Error> {
        Ok(self.plain(Plain::Bool(value)))
    }

    fn serialize_i8(self, value: i8) -> Result<bool, Error> {
        self.serialize_i64(value.into())
    }

    fn serialize_i16(self, value: i16) -> Result<bool, Error> {
        self.serialize_i64(value.into())
    }

    fn serialize_i32(self, value: i32) -> Result<bool, Error> {
        self.serialize_i64(value.into())
    }

    fn serialize_i64(self, value: i64) -> Result<bool, Error> {
        Ok(self.plain(Plain::Int(value)))
    }

    fn serialize_u8(self, value: u8) -> Result<bool, Error> {
        self.serialize_i64(value.into())
    }

    fn serialize_u16(self, value: u16) -> Result<bool, Error> {
        self.serialize_i64(value.into())
    }

    fn serialize_u32(self, value: u32) -> Result<bool, Error> {
        self.serialize_i64(value.into())
    }

    fn serialize_u64(self, value: u64) -> Result<bool, Error> {
        // Numbers beyond the range of an integer count as 0, like all that are not integers.
        self.serialize_i64(i64::try_from(value).unwrap_or(0))
    }

    fn serialize_f32(self, value: f32) -> Result<bool, Error> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, _: f64) -> Result<bool, Error> {
        self.serialize_i64(0)
    }

    fn serialize_char(self, value: char) -> Result<bool, Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<bool, Error> {
        Ok(self.plain(Plain::Text(value)))
    }

    fn serialize_bytes(self, _: &[u8]) -> Result<bool, Error> {
        Err(Error)
    }

    fn serialize_none(self) -> Result<bool, Error> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool, Error> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<bool, Error> {
        Ok(self.plain(Plain::Null))
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<bool, Error> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<bool, Error> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<bool, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Result<bool, Error> {
        Err(Error)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Elements<'a>, Error> {
        Ok(Elements::new(self))
    }

    fn serialize_tuple(self, _: usize) -> Result<Self::SerializeTuple, Error> {
        Err(Error)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self::SerializeTupleStruct, Error> {
        Err(Error)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeTupleVariant, Error> {
        Err(Error)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<FieldVisitor<'a>, Error> {
        Ok(FieldVisitor::new(self))
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<FieldVisitor<'a>, Error> {
        Ok(FieldVisitor::new(self))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStructVariant, Error> {
        Err(Error)
    }
}
