//! Works out the JSON that serde makes of a Rust type. It knows only the serde attributes that the API uses.

use super::source::{Annotations, ItemBody, RustField, RustItem, RustType, Sources};

/// The JSON of a type.
pub(super) enum JsonShape {
    /// A type of JSON Schema with no further detail, such as `integer`.
    Plain(&'static str),
    /// A string with one of these values.
    Words(Vec<String>),
    /// The schema with this name.
    Reference(String),
    Nullable(Box<Self>),
    List(Box<Self>),
    Map(Box<Self>),
    Object(Vec<Property>),
}

pub(super) struct Property {
    pub(super) name: String,
    pub(super) description: String,
    pub(super) shape: JsonShape,
    pub(super) is_required: bool,
}

pub(super) struct Schema {
    pub(super) name: String,
    pub(super) description: String,
    pub(super) shape: JsonShape,
}

pub(super) struct Resolver<'a> {
    sources: &'a Sources,
    /// The schemas' names with their types.
    schemas: Vec<(&'a str, RustType)>,
    opaque: &'a [&'a str],
}

impl<'a> Resolver<'a> {
    pub(super) fn new(sources: &'a Sources, schemas: &[(&'a str, &str)], opaque: &'a [&'a str]) -> Self {
        let schemas = schemas.iter().map(|(name, text)| (*name, RustType::parse(text))).collect();
        Self { sources, schemas, opaque }
    }

    pub(super) fn schema(&self, name: &str) -> Schema {
        let (_, rust_type) = self.schemas.iter().find(|(known, _)| *known == name).expect("it is listed");
        let description = self.sources.item(type_names(rust_type)[0]).annotations.description.clone();
        assert!(!description.is_empty(), "the type of the schema {name} needs a doc comment");
        Schema { name: name.to_owned(), description, shape: self.definition(rust_type) }
    }

    /// The shape of a field's type, which refers to a named schema if there is one.
    fn shape(&self, rust_type: &RustType) -> JsonShape {
        let RustType::Named(name, arguments) = rust_type else { return self.definition(rust_type) };
        let inner = |index: usize| Box::new(self.shape(&arguments[index]));
        match name.as_str() {
            "bool" => JsonShape::Plain("boolean"),
            "u8" | "u16" | "u32" | "u64" | "usize" | "i32" | "i64" => JsonShape::Plain("integer"),
            "f64" => JsonShape::Plain("number"),
            "str" | "String" | "IpAddr" | "SocketAddr" => JsonShape::Plain("string"),
            // Macros define these types, so the sources do not show them.
            "InstanceCause" | "InstanceId" | "ServiceName" => JsonShape::Plain("string"),
            "Cow" => *inner(0),
            "Option" => JsonShape::Nullable(inner(0)),
            "Vec" | "BTreeSet" => JsonShape::List(inner(0)),
            "BTreeMap" => JsonShape::Map(inner(1)),
            name if self.opaque.contains(&name) => JsonShape::Plain("object"),
            name => match self.schemas.iter().find(|(_, listed)| type_names(listed).contains(&name)) {
                Some((schema, _)) => JsonShape::Reference((*schema).to_owned()),
                None => self.definition(rust_type),
            },
        }
    }

    /// The shape of one of Shoal's types, written out even if it has a named schema.
    fn definition(&self, rust_type: &RustType) -> JsonShape {
        match rust_type {
            RustType::Words(words) => JsonShape::Words(words.clone()),
            RustType::Tuple(types) if types.is_empty() => JsonShape::Plain("null"),
            RustType::Tuple(types) => JsonShape::Object(self.properties_of_any(types)),
            RustType::Named(name, arguments) => {
                let item = self.sources.item(name);
                if let Some(declared) = &item.annotations.schema {
                    return self.shape(declared);
                }
                match &item.body {
                    ItemBody::Variants(variants) => JsonShape::Words(words(item, variants)),
                    ItemBody::Request(fields) | ItemBody::Response(fields) => JsonShape::Object(
                        fields.iter().flat_map(|field| self.field(item, arguments, field)).collect(),
                    ),
                }
            }
        }
    }

    fn properties(&self, rust_type: &RustType) -> Vec<Property> {
        match self.definition(rust_type) {
            JsonShape::Object(properties) => properties,
            _ => panic!("{rust_type:?} has no fields: expected a struct"),
        }
    }

    /// The properties of an object that has one of these types. A property is required if all types require it.
    fn properties_of_any(&self, types: &[RustType]) -> Vec<Property> {
        let mut merged = self.properties(&types[0]);
        for other in &types[1..] {
            let properties = self.properties(other);
            for known in &mut merged {
                known.is_required &= properties.iter().any(|own| own.name == known.name && own.is_required);
            }
            for property in properties {
                if merged.iter().all(|known| known.name != property.name) {
                    merged.push(Property { is_required: false, ..property });
                }
            }
        }
        merged
    }

    /// The properties that a field adds to its object. `arguments` are the type arguments of `item`.
    fn field(&self, item: &RustItem, arguments: &[RustType], field: &RustField) -> Vec<Property> {
        let annotations = &field.annotations;
        if annotations.serde("skip").is_some() {
            return Vec::new();
        }
        let rust_type = match (&annotations.schema, &field.written_type) {
            // A list of values replaces only the string, so the field stays optional.
            (Some(words @ RustType::Words(_)), RustType::Named(name, _)) if name == "Option" => {
                RustType::Named(name.clone(), vec![words.clone()])
            }
            (Some(declared), _) => declared.clone(),
            (None, written) => substituted(written, &item.parameters, arguments),
        };
        if annotations.serde("flatten").is_some() {
            return self.properties(&rust_type);
        }
        assert!(!annotations.description.is_empty(), "{}.{} needs a doc comment", item.name, field.name);
        let shape = self.shape(&rust_type);
        let is_optional = match item.body {
            ItemBody::Request(_) => {
                annotations.serde("default").is_some() || matches!(shape, JsonShape::Nullable(_))
            }
            ItemBody::Response(_) | ItemBody::Variants(_) => {
                annotations.serde("skip_serializing_if").is_some()
            }
        };
        // In an optional field, `None` means absent and not null.
        let shape = match shape {
            JsonShape::Nullable(inner) if is_optional => *inner,
            shape => shape,
        };
        let name = match (annotations.serde("rename"), item.annotations.serde("rename_all")) {
            (Some(name), _) => name.to_owned(),
            (None, None) => field.name.clone(),
            (None, Some("PascalCase")) => field.name.split('_').map(capitalised).collect(),
            (None, Some(other)) => panic!("{}: rename_all = {other:?}: expected PascalCase", item.name),
        };
        vec![Property {
            name,
            description: annotations.description.clone(),
            shape,
            is_required: !is_optional,
        }]
    }
}

/// The name of a type, or the names of the types in a tuple.
fn type_names(rust_type: &RustType) -> Vec<&str> {
    match rust_type {
        RustType::Named(name, _) => vec![name],
        RustType::Tuple(types) => types.iter().flat_map(type_names).collect(),
        RustType::Words(_) => Vec::new(),
    }
}

/// Replaces type parameters with their arguments.
fn substituted(rust_type: &RustType, parameters: &[String], arguments: &[RustType]) -> RustType {
    let RustType::Named(name, inner) = rust_type else { return rust_type.clone() };
    if let Some((_, argument)) = parameters.iter().zip(arguments).find(|(parameter, _)| *parameter == name) {
        return argument.clone();
    }
    let inner = inner.iter().map(|inner| substituted(inner, parameters, arguments));
    RustType::Named(name.clone(), inner.collect())
}

/// The strings of an enum. An enum without serde's derive is taken to be written in lower case.
fn words(item: &RustItem, variants: &[(String, Annotations)]) -> Vec<String> {
    let separator = match item.annotations.serde("rename_all") {
        None | Some("lowercase") => "",
        Some("snake_case") => "_",
        Some("kebab-case") => "-",
        Some(other) => panic!("{}: rename_all = {other:?}: expected a lower-case style", item.name),
    };
    let mut words = Vec::new();
    for (variant, annotations) in variants {
        // Only clients use this variant, for the words of later versions.
        if annotations.serde("other").is_some() {
            continue;
        }
        let mut word = String::new();
        for letter in variant.chars() {
            if letter.is_uppercase() && !word.is_empty() {
                word.push_str(separator);
            }
            word.push(letter.to_ascii_lowercase());
        }
        words.push(annotations.serde("rename").map_or(word, str::to_owned));
    }
    words
}

fn capitalised(word: &str) -> String {
    let (initial, rest) = word.split_at(1);
    initial.to_uppercase() + rest
}
