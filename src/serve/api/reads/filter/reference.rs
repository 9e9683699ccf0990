//! A second evaluator, which creates the JSON of an element and looks up the selected fields in it. It is slow
//! and short. Tests compare the real one with it.

use super::parse::{Condition, FilterSyntax, parse};
use super::schema::{FieldKind, Schema};
use super::{FilterOperand, expected, resolve};
use serde::Serialize;
use serde_json::Value;

/// Whether the expression selects `item`. The expression must be valid.
pub(super) fn keeps<T: Serialize>(text: &str, schema: Schema, item: &T) -> bool {
    let tree = parse(text).expect("a valid expression");
    evaluate(&tree, schema, &serde_json::to_value(item).expect("elements have JSON"))
}

fn evaluate(tree: &FilterSyntax, schema: Schema, item: &Value) -> bool {
    match tree {
        FilterSyntax::Or(a, b) => evaluate(a, schema, item) || evaluate(b, schema, item),
        FilterSyntax::And(a, b) => evaluate(a, schema, item) && evaluate(b, schema, item),
        FilterSyntax::Not(a) => !evaluate(a, schema, item),
        FilterSyntax::Match(condition) => {
            let kind = resolve(&condition.selector, schema, &mut Vec::new()).expect("a valid selector");
            let expected = expected(condition.clone(), "", kind).expect("a valid operator and value");
            test_selected(condition, &expected, &condition.selector, schema, item)
        }
    }
}

/// Finds the selected value and tests it. A condition on a list of objects is true if it is true for any of
/// them.
fn test_selected(
    condition: &Condition,
    expected: &FilterOperand,
    selector: &[String],
    schema: Schema,
    item: &Value,
) -> bool {
    let Some((first, rest)) = selector.split_first() else { return false };
    let Some((_, kind)) = schema.iter().find(|(name, _)| name == first) else { return false };
    let negated = condition.negated;
    // Fields that are omitted when empty count as null.
    let value = item.get(first.as_str()).unwrap_or(&Value::Null);
    match (*kind, rest) {
        (_, []) => holds(expected, value) != negated,
        (FieldKind::Record(inner), rest) => test_selected(condition, expected, rest, inner, value),
        (FieldKind::Records(inner), rest) => value
            .as_array()
            .is_some_and(|items| items.iter().any(|i| test_selected(condition, expected, rest, inner, i))),
        // A missing key equals nothing and matches nothing.
        (FieldKind::Map, [key, ..]) => {
            value.get(key.as_str()).is_some_and(|value| holds(expected, value)) != negated
        }
        (FieldKind::MapOf(inner), [key, rest @ ..]) => match value.get(key.as_str()) {
            Some(value) => test_selected(condition, expected, rest, inner, value),
            None => negated,
        },
        (FieldKind::Text | FieldKind::Int | FieldKind::Bool | FieldKind::Texts, _) => false,
    }
}

fn holds(expected: &FilterOperand, value: &Value) -> bool {
    let text = || value.as_str().unwrap_or("");
    match expected {
        FilterOperand::Text(expected) => text() == expected,
        FilterOperand::Int(expected) => value.as_i64().unwrap_or(0) == *expected,
        FilterOperand::Bool(expected) => value.as_bool().unwrap_or(false) == *expected,
        FilterOperand::Part(expected) => text().contains(expected.as_str()),
        FilterOperand::Element(expected) => {
            value.as_array().is_some_and(|items| items.iter().any(|item| item.as_str() == Some(expected)))
        }
        FilterOperand::Key(expected) => value.get(expected.as_str()).is_some(),
        FilterOperand::Pattern(pattern) => pattern.is_match(text()),
        FilterOperand::Empty => match value {
            Value::Null => true,
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
            Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
        },
    }
}
