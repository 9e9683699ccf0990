//! `filter` expressions select the elements of a list that the caller expected.
//!
//! The language is that of go-bexpr, which Consul uses. An expression is checked once against the fields of
//! the elements, and is then evaluated on each element as it would be serialized, without creating its JSON.
//! Its length, its nesting and its number of conditions are limited. Regular expressions run in linear time.

#[cfg(test)]
mod comparison;
mod evaluate;
mod parse;
mod pattern;
#[cfg(test)]
mod reference;
mod schema;
#[cfg(test)]
mod tests;

pub(crate) use schema::{
    AGENT_SERVICE, HEALTH_CHECK, MEMBER, NODE, NODE_SERVICE, SERVICE_ENTRY, SERVICE_NODE,
};

use crate::serve::api::call::query::{ReadOptions, parse_bool};
use crate::serve::api::call::reply::Failure;
use evaluate::{FilterOperand, SelectorStep, Test};
use parse::{Condition, FilterSyntax, Operator};
use pattern::Pattern;
use schema::{FieldKind, Schema};
use serde::Serialize;

/// Maximum length of an expression in bytes.
const FILTER_BYTES_MAX: usize = 64 * 1024;

/// An expression that is ready for evaluation. `None` keeps all elements.
#[derive(Debug)]
pub(crate) struct Filter(Option<FilterNode>);

#[derive(Debug)]
enum FilterNode {
    Or(Box<Self>, Box<Self>),
    And(Box<Self>, Box<Self>),
    Not(Box<Self>),
    Test(Test),
}

impl FilterNode {
    /// Frees the memory of compiled regular expressions.
    fn release(&mut self) {
        match self {
            Self::Or(a, b) | Self::And(a, b) => {
                a.release();
                b.release();
            }
            Self::Not(a) => a.release(),
            Self::Test(Test { expected: FilterOperand::Pattern(pattern), .. }) => pattern.release(),
            Self::Test(_) => {}
        }
    }
}

impl Filter {
    /// Compiles an expression for elements with the fields of `schema`. An empty text keeps all elements.
    pub(crate) fn parse(text: &str, schema: Schema) -> Result<Self, Failure> {
        if text.trim().is_empty() {
            return Ok(Self(None));
        }
        let refuse =
            |why: String| Failure::bad(format!("Failed to create boolean expression evaluator: {why}"));
        if text.len() > FILTER_BYTES_MAX {
            return Err(refuse(format!("expression too long, expected at most {FILTER_BYTES_MAX} bytes")));
        }
        let tree = parse::parse(text).map_err(refuse)?;
        Ok(Self(Some(compile(tree, schema).map_err(refuse)?)))
    }

    /// Compiles the expression of a read that may have to wait. Until it is evaluated, its regular expressions take
    /// no memory: thousands of requests can wait.
    pub(crate) fn of_read(options: &ReadOptions, schema: Schema) -> Result<Self, Failure> {
        let mut filter = Self::parse(&options.filter, schema)?;
        if options.index != 0
            && let Some(node) = &mut filter.0
        {
            node.release();
        }
        Ok(filter)
    }

    /// Whether there is no expression.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the expression selects `item`.
    pub(crate) fn keeps<T: Serialize>(&self, item: &T) -> bool {
        let Some(node) = &self.0 else { return true };
        evaluate(node, item).unwrap_or(false)
    }
}

fn compile(tree: FilterSyntax, schema: Schema) -> Result<FilterNode, String> {
    Ok(match tree {
        FilterSyntax::Or(a, b) => {
            FilterNode::Or(Box::new(compile(*a, schema)?), Box::new(compile(*b, schema)?))
        }
        FilterSyntax::And(a, b) => {
            FilterNode::And(Box::new(compile(*a, schema)?), Box::new(compile(*b, schema)?))
        }
        FilterSyntax::Not(a) => FilterNode::Not(Box::new(compile(*a, schema)?)),
        FilterSyntax::Match(condition) => FilterNode::Test(compile_test(condition, schema)?),
    })
}

fn compile_test(condition: Condition, schema: Schema) -> Result<Test, String> {
    let name = condition.selector.join(".");
    let (mut steps, negated) = (Vec::new(), condition.negated);
    let kind = resolve(&condition.selector, schema, &mut steps)
        .ok_or_else(|| format!("Selector {name:?} is not valid"))?;
    Ok(Test { steps, expected: expected(condition, &name, kind)?, negated })
}

/// Checks that the operator and the value are valid for a field of this kind.
fn expected(condition: Condition, name: &str, kind: FieldKind) -> Result<FilterOperand, String> {
    let Condition { operator, negated, value, .. } = condition;
    let cannot = |word: &str| {
        let not = if negated { "Not " } else { "" };
        format!("Invalid match operator \"{not}{word}\" for selector {name:?}")
    };
    let coerce = |why: String| format!("Failed to coerce value {value:?} for selector {name:?}: {why}");
    Ok(match (operator, kind) {
        (Operator::Equal, FieldKind::Text) => FilterOperand::Text(value),
        (Operator::Equal, FieldKind::Int) => {
            FilterOperand::Int(parse_int(&value).ok_or_else(|| coerce("invalid syntax".to_owned()))?)
        }
        (Operator::Equal, FieldKind::Bool) => {
            FilterOperand::Bool(parse_bool(&value).ok_or_else(|| coerce("invalid syntax".to_owned()))?)
        }
        (
            Operator::Equal,
            FieldKind::Texts
            | FieldKind::Map
            | FieldKind::MapOf(_)
            | FieldKind::Record(_)
            | FieldKind::Records(_),
        ) => {
            return Err(cannot("Equal"));
        }
        (Operator::In, FieldKind::Text) => FilterOperand::Part(value),
        (Operator::In, FieldKind::Texts) => FilterOperand::Element(value),
        (Operator::In, FieldKind::Map | FieldKind::MapOf(_)) => FilterOperand::Key(value),
        (Operator::In, FieldKind::Int | FieldKind::Bool | FieldKind::Record(_) | FieldKind::Records(_)) => {
            return Err(cannot("In"));
        }
        (Operator::Matches, FieldKind::Text) => {
            let failed = |e: regex::Error| coerce(e.to_string());
            FilterOperand::Pattern(Pattern::new(value.clone()).map_err(failed)?)
        }
        (
            Operator::Matches,
            FieldKind::Int
            | FieldKind::Bool
            | FieldKind::Texts
            | FieldKind::Map
            | FieldKind::MapOf(_)
            | FieldKind::Record(_)
            | FieldKind::Records(_),
        ) => return Err(cannot("Matches")),
        (
            Operator::Empty,
            FieldKind::Texts | FieldKind::Map | FieldKind::MapOf(_) | FieldKind::Records(_),
        ) => FilterOperand::Empty,
        (Operator::Empty, FieldKind::Text | FieldKind::Int | FieldKind::Bool | FieldKind::Record(_)) => {
            return Err(cannot("Is Empty"));
        }
    })
}

/// The services to which an expression limits a list of instances or checks. `None` if any service may match.
/// `service_of` returns the service of an instance ID.
pub(crate) fn selected_services(
    text: &str,
    service_of: &dyn Fn(&str) -> Option<String>,
) -> Option<Vec<String>> {
    fn select(tree: FilterSyntax, service_of: &dyn Fn(&str) -> Option<String>) -> Option<Vec<String>> {
        match tree {
            FilterSyntax::Or(a, b) => Some([select(*a, service_of)?, select(*b, service_of)?].concat()),
            FilterSyntax::And(a, b) => select(*a, service_of).or_else(|| select(*b, service_of)),
            FilterSyntax::Match(Condition { selector, operator: Operator::Equal, negated: false, value }) => {
                match selector.join(".").as_str() {
                    "Service" | "ServiceName" => Some(vec![value]),
                    "ID" | "ServiceID" => Some(vec![service_of(&value)?]),
                    _ => None,
                }
            }
            FilterSyntax::Not(_) | FilterSyntax::Match(_) => None,
        }
    }
    if text.is_empty() || text.len() > FILTER_BYTES_MAX {
        return None;
    }
    select(parse::parse(text).ok()?, service_of)
}

/// The kind of the field that a selector refers to. Appends the steps that lead there.
fn resolve(selector: &[String], schema: Schema, steps: &mut Vec<SelectorStep>) -> Option<FieldKind> {
    let (first, rest) = selector.split_first()?;
    let (name, kind) = schema.iter().find(|(name, _)| name == first)?;
    steps.push(SelectorStep::Field(name));
    match (*kind, rest) {
        (kind, []) => Some(kind),
        (FieldKind::Record(inner), rest) => resolve(rest, inner, steps),
        (FieldKind::Records(inner), rest) => {
            steps.push(SelectorStep::Any);
            resolve(rest, inner, steps)
        }
        (FieldKind::Map, [key]) => {
            steps.push(SelectorStep::Key(key.clone()));
            Some(FieldKind::Text)
        }
        (FieldKind::MapOf(inner), [key, rest @ ..]) => {
            steps.push(SelectorStep::Key(key.clone()));
            if rest.is_empty() { Some(FieldKind::Record(inner)) } else { resolve(rest, inner, steps) }
        }
        (FieldKind::Map | FieldKind::Text | FieldKind::Int | FieldKind::Bool | FieldKind::Texts, _) => None,
    }
}

/// Parses an integer like Go with base 0: decimal, `0x`, `0o`, `0b`, or octal after a leading zero.
fn parse_int(text: &str) -> Option<i64> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.trim_prefix('+')),
    };
    let lower = digits.to_ascii_lowercase();
    let (base, digits) = match lower.as_str() {
        "0" => (10, "0"),
        d if d.starts_with("0x") => (16, &lower[2..]),
        d if d.starts_with("0o") => (8, &lower[2..]),
        d if d.starts_with("0b") => (2, &lower[2..]),
        d if d.starts_with('0') => (8, &lower[1..]),
        d => (10, d),
    };
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let value = i64::from_str_radix(digits, base).ok()?;
    Some(if negative { -value } else { value })
}

fn evaluate<T: Serialize>(node: &FilterNode, item: &T) -> Result<bool, std::fmt::Error> {
    Ok(match node {
        FilterNode::Or(a, b) => evaluate(a, item)? || evaluate(b, item)?,
        FilterNode::And(a, b) => evaluate(a, item)? && evaluate(b, item)?,
        FilterNode::Not(a) => !evaluate(a, item)?,
        FilterNode::Test(test) => test.holds(item)?,
    })
}
