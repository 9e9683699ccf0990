//! Writes schemas as JSON Schema for `openapi.json`, and as tables for the manual.

use super::shape::{JsonShape, Property, Schema};
use regex::Regex;
use serde_json::Value;
use std::sync::LazyLock;

/// A Markdown link, with its text and its target.
static LINK: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\[([^\]]+)\]\(([^)]+)\)").expect("the expression is right"));

/// The start of the generated part of `openapi.json`. The paths before it are written by hand.
const COMPONENTS: &str = "  \"components\": {\n";
const ERROR_SCHEMA: &str = r#""Error": {"description": "The reason of the error.", "type": "string"}"#;

const INTRODUCTION: &str = "\
# API schemas

This page is generated from the comments on the API's types, by `UPDATE_DOCS=1 cargo test --test docs`.

These are the request and response bodies of the [HTTP API](../api.md). The
[OpenAPI document](../../src/serve/api/openapi.json) has the same schemas for tools.

[Later versions](../upgrading.md#what-stays-compatible) may add fields. An *optional* field may be absent. An empty list is
`[]` and an empty map is `{}`. The suffix `_s` means seconds, `_ms` milliseconds, and `_unix_ms` milliseconds since 1970.
";

/// Replaces the components of `document`. Each property gets a line of its own, which keeps diffs readable.
pub(super) fn openapi(document: &str, schemas: &[&Schema]) -> String {
    let (paths, _) = document.split_once(COMPONENTS).expect("the document has components");
    let mut entries = vec![format!("      {ERROR_SCHEMA}")];
    entries.extend(schemas.iter().map(|schema| entry(&schema.name, &schema.description, &schema.shape, 6)));
    format!("{paths}{COMPONENTS}    \"schemas\": {{\n{}\n    }}\n  }}\n}}\n", entries.join(",\n"))
}

fn entry(name: &str, description: &str, shape: &JsonShape, indent: usize) -> String {
    let description = Value::from(LINK.replace_all(description, "$1"));
    format!("{:indent$}\"{name}\": {{\"description\": {description}, {}}}", "", keywords(shape, indent))
}

/// The members of a JSON Schema object, without its braces.
fn keywords(shape: &JsonShape, indent: usize) -> String {
    let (shape, is_nullable) = match shape {
        JsonShape::Nullable(inner) => (&**inner, true),
        shape => (shape, false),
    };
    let (json_type, details) = match shape {
        JsonShape::Nullable(_) => return keywords(shape, indent),
        JsonShape::Reference(name) => {
            let reference = format!(r##""$ref": "#/components/schemas/{name}""##);
            if is_nullable {
                return format!(r#""oneOf": [{{{reference}}}, {{"type": "null"}}]"#);
            }
            return reference;
        }
        JsonShape::Plain(json_type) => (*json_type, String::new()),
        JsonShape::Words(words) => {
            let null = if is_nullable { ", null" } else { "" };
            ("string", format!(r#", "enum": [{}{null}]"#, quoted(words.iter(), '"')))
        }
        JsonShape::List(item) => ("array", format!(r#", "items": {{{}}}"#, keywords(item, indent))),
        JsonShape::Map(value) => {
            ("object", format!(r#", "additionalProperties": {{{}}}"#, keywords(value, indent)))
        }
        JsonShape::Object(properties) => ("object", object_details(properties, indent)),
    };
    if is_nullable {
        format!(r#""type": ["{json_type}", "null"]{details}"#)
    } else {
        format!(r#""type": "{json_type}"{details}"#)
    }
}

fn object_details(properties: &[Property], indent: usize) -> String {
    let entries: Vec<String> = properties
        .iter()
        .map(|property| entry(&property.name, &property.description, &property.shape, indent + 2))
        .collect();
    let mut details = format!(", \"properties\": {{\n{}\n{:indent$}}}", entries.join(",\n"), "");
    let required = properties.iter().filter(|property| property.is_required);
    let required = quoted(required.map(|property| &property.name), '"');
    if !required.is_empty() {
        details += &format!(r#", "required": [{required}]"#);
    }
    details
}

fn quoted<'a>(words: impl Iterator<Item = &'a String>, quote: char) -> String {
    words.map(|word| format!("{quote}{word}{quote}")).collect::<Vec<_>>().join(", ")
}

pub(super) fn page(sections: &[(&str, Vec<Schema>)]) -> String {
    let mut page = INTRODUCTION.to_owned();
    for (title, schemas) in sections {
        page += &format!("\n## {title}\n");
        for schema in schemas {
            page += &format!("\n### {}\n\n{}\n\n", schema.name, with_page_links(&schema.description));
            if let JsonShape::Object(_) = schema.shape {
                page += "| field | type | description |\n|---|---|---|\n";
                add_rows(&mut page, "", &schema.shape);
            } else {
                page += &format!("The value is {}.\n", type_in_words(&schema.shape));
            }
        }
    }
    page
}

/// Adds a row for each field in `shape`. The fields of a nested object get paths such as `keys[].id`.
fn add_rows(page: &mut String, path: &str, shape: &JsonShape) {
    match shape {
        JsonShape::Plain(_) | JsonShape::Words(_) | JsonShape::Reference(_) => {}
        JsonShape::Nullable(inner) => add_rows(page, path, inner),
        JsonShape::List(item) => add_rows(page, &format!("{path}[]"), item),
        JsonShape::Map(value) => add_rows(page, &format!("{path}.*"), value),
        JsonShape::Object(properties) => {
            for Property { name, description, shape, is_required } in properties {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                let optional = if *is_required { "" } else { "; optional" };
                let description = with_page_links(description).replace('|', "\\|");
                *page += &format!("| `{path}` | {}{optional} | {description} |\n", type_in_words(shape));
                add_rows(page, &path, shape);
            }
        }
    }
}

fn type_in_words(shape: &JsonShape) -> String {
    match shape {
        JsonShape::Plain(json_type) => (*json_type).to_owned(),
        JsonShape::Words(words) => match words.split_last().expect("an enum has a value") {
            (only, []) => format!("`{only}`"),
            (last, others) => format!("{} or `{last}`", quoted(others.iter(), '`')),
        },
        JsonShape::Reference(name) => format!("[{name}](#{})", name.to_lowercase()),
        JsonShape::Nullable(inner) => match **inner {
            JsonShape::List(_) | JsonShape::Map(_) => format!("null, or {}", type_in_words(inner)),
            _ => format!("{} or null", type_in_words(inner)),
        },
        JsonShape::List(item) => format!("list of {}", type_in_words(item)),
        JsonShape::Map(value) => format!("map of {}", type_in_words(value)),
        JsonShape::Object(_) => "object".to_owned(),
    }
}

/// Makes links that are relative to `docs` relative to the page.
fn with_page_links(description: &str) -> String {
    LINK.replace_all(description, "[$1](../$2)").replace("](../reference/", "](")
}
