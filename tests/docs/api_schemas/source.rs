//! Reads structs, enums and their comments from Rust files, including those in `responses!` and `request_fields!`.

use crate::pages::root;
use std::fs;
use std::path::Path;
use syn::parse::{ParseStream, Parser as _};
use syn::punctuated::Punctuated;
use syn::{Attribute, Ident, LitStr, Token};

/// A type without its references, lifetimes and module path.
#[derive(Debug, Clone)]
pub(super) enum RustType {
    /// A name with its type arguments.
    Named(String, Vec<Self>),
    Tuple(Vec<Self>),
    /// A string with one of these values.
    Words(Vec<String>),
}

impl RustType {
    /// Parses a Rust type, or string literals that are separated by `|`.
    pub(super) fn parse(text: &str) -> Self {
        if let Ok(words) = Punctuated::<LitStr, Token![|]>::parse_separated_nonempty.parse_str(text) {
            return Self::Words(words.iter().map(LitStr::value).collect());
        }
        Self::of(&syn::parse_str(text).unwrap_or_else(|error| panic!("`{text}` is not a type: {error}")))
    }

    fn of(written: &syn::Type) -> Self {
        match written {
            syn::Type::Reference(reference) => Self::of(&reference.elem),
            syn::Type::Array(array) => Self::Named("Vec".to_owned(), vec![Self::of(&array.elem)]),
            syn::Type::Slice(slice) => Self::Named("Vec".to_owned(), vec![Self::of(&slice.elem)]),
            syn::Type::Tuple(tuple) => Self::Tuple(tuple.elems.iter().map(Self::of).collect()),
            syn::Type::Path(path) => {
                let last = path.path.segments.last().expect("a path has a segment");
                let mut arguments = Vec::new();
                if let syn::PathArguments::AngleBracketed(list) = &last.arguments {
                    for argument in &list.args {
                        if let syn::GenericArgument::Type(argument) = argument {
                            arguments.push(Self::of(argument));
                        }
                    }
                }
                Self::Named(last.ident.to_string(), arguments)
            }
            // The files also have structs that are never serialized. A lookup of this name fails.
            _ => Self::Named("a type without JSON".to_owned(), Vec::new()),
        }
    }
}

/// What the comment and the serde attributes of a type, field or variant say.
#[derive(Default)]
pub(super) struct Annotations {
    /// The first paragraph of the comment.
    pub(super) description: String,
    /// The type in the comment's `Schema:` paragraph.
    pub(super) schema: Option<RustType>,
    /// The keys in `#[serde(...)]`, each with its string, which may be empty.
    serde: Vec<(String, String)>,
    derives: Vec<String>,
}

impl Annotations {
    fn of(attributes: &[Attribute]) -> Self {
        let mut found = Self::default();
        let mut lines = Vec::new();
        for attribute in attributes {
            if attribute.path().is_ident("doc") {
                lines.push(string_of(&attribute.meta).trim().to_owned());
            } else if attribute.path().is_ident("serde") {
                found.serde.extend(arguments(attribute).iter().map(|key| (name_of(key), string_of(key))));
            } else if attribute.path().is_ident("derive") {
                found.derives.extend(arguments(attribute).iter().map(name_of));
            }
        }
        let paragraphs: Vec<String> = lines.split(String::is_empty).map(|lines| lines.join(" ")).collect();
        let schema = paragraphs.last().and_then(|last| last.strip_circumfix("Schema: `", "`"));
        found.schema = schema.map(RustType::parse);
        found.description = paragraphs[0].replace("`None`", "null").replace(". null", ". Null");
        if let Some(rest) = found.description.strip_prefix("null") {
            found.description = format!("Null{rest}");
        }
        found
    }

    pub(super) fn serde(&self, key: &str) -> Option<&str> {
        self.serde.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    fn derives(&self, name: &str) -> bool {
        self.derives.iter().any(|derived| derived == name)
    }
}

fn arguments(attribute: &Attribute) -> Punctuated<syn::Meta, Token![,]> {
    attribute.parse_args_with(Punctuated::parse_terminated).expect("the attribute has a list of arguments")
}

fn name_of(meta: &syn::Meta) -> String {
    meta.path().segments.last().expect("a path has a segment").ident.to_string()
}

/// The string in `name = "string"`. Any other form gives an empty string.
fn string_of(meta: &syn::Meta) -> String {
    if let syn::Meta::NameValue(pair) = meta
        && let syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(string), .. }) = &pair.value
    {
        return string.value();
    }
    String::new()
}

pub(super) struct RustField {
    pub(super) name: String,
    pub(super) annotations: Annotations,
    pub(super) written_type: RustType,
}

impl RustField {
    fn of(field: &syn::Field) -> Self {
        let name = field.ident.as_ref().map(Ident::to_string).unwrap_or_default();
        Self {
            name: name.trim_prefix("r#").to_owned(),
            annotations: Annotations::of(&field.attrs),
            written_type: RustType::of(&field.ty),
        }
    }
}

pub(super) enum ItemBody {
    /// A struct that the agent writes.
    Response(Vec<RustField>),
    /// A struct or a table of fields that the agent only reads.
    Request(Vec<RustField>),
    /// The variants of an enum.
    Variants(Vec<(String, Annotations)>),
}

/// The definition of a type.
pub(super) struct RustItem {
    pub(super) name: String,
    pub(super) annotations: Annotations,
    /// The names of the type parameters.
    pub(super) parameters: Vec<String>,
    pub(super) body: ItemBody,
}

impl RustItem {
    fn new(name: &Ident, annotations: Annotations, generics: &syn::Generics, body: ItemBody) -> Self {
        let parameters = generics.type_params().map(|parameter| parameter.ident.to_string()).collect();
        Self { name: name.to_string(), annotations, parameters, body }
    }
}

/// The types at the top level of some files.
pub(super) struct Sources(Vec<RustItem>);

impl Sources {
    /// Reads these files and folders of the repository.
    pub(super) fn read(paths: &[&str]) -> Self {
        let mut sources = Self(Vec::new());
        for path in paths {
            sources.add(&root().join(path));
        }
        sources
    }

    /// Imports are not followed, so the name must be unique.
    pub(super) fn item(&self, name: &str) -> &RustItem {
        let found: Vec<&RustItem> = self.0.iter().filter(|item| item.name == name).collect();
        assert!(found.len() == 1, "SOURCES have {} types named {name}: expected one", found.len());
        found[0]
    }

    fn add(&mut self, path: &Path) {
        if path.is_dir() {
            for entry in fs::read_dir(path).expect("the source tree is readable") {
                self.add(&entry.expect("the source tree is readable").path());
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            self.0.extend(items(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display())));
        }
    }
}

fn items(text: &str) -> syn::Result<Vec<RustItem>> {
    let mut items = Vec::new();
    for item in syn::parse_file(text)?.items {
        match item {
            syn::Item::Struct(item) => {
                let annotations = Annotations::of(&item.attrs);
                let fields = item.fields.iter().map(RustField::of).collect();
                let body = if annotations.derives("Deserialize") && !annotations.derives("Serialize") {
                    ItemBody::Request(fields)
                } else {
                    ItemBody::Response(fields)
                };
                items.push(RustItem::new(&item.ident, annotations, &item.generics, body));
            }
            syn::Item::Enum(item) => {
                let variants = item.variants.iter();
                let variants =
                    variants.map(|variant| (variant.ident.to_string(), Annotations::of(&variant.attrs)));
                let body = ItemBody::Variants(variants.collect());
                items.push(RustItem::new(&item.ident, Annotations::of(&item.attrs), &item.generics, body));
            }
            syn::Item::Macro(item) if item.mac.path.is_ident("responses") => {
                items.extend(item.mac.parse_body_with(responses)?);
            }
            syn::Item::Macro(item) if item.mac.path.is_ident("request_fields") => {
                items.push(item.mac.parse_body_with(request_fields)?);
            }
            _ => {}
        }
    }
    Ok(items)
}

/// Parses the body of `responses!` in `crates/types/src/api`.
fn responses(input: ParseStream<'_>) -> syn::Result<Vec<RustItem>> {
    let mut items = Vec::new();
    while !input.is_empty() {
        let annotations = Annotations::of(&input.call(Attribute::parse_outer)?);
        let name: Ident = input.parse()?;
        let generics: syn::Generics = input.parse()?;
        let body;
        syn::braced!(body in input);
        let mut fields = response_fields(&body)?;
        if body.parse::<Option<Token![;]>>()?.is_some() {
            let _omitted_if_none: Ident = body.parse()?;
            let omitted;
            syn::braced!(omitted in body);
            for mut field in response_fields(&omitted)? {
                field.written_type = RustType::Named("Option".to_owned(), vec![field.written_type]);
                field.annotations.serde.push(("skip_serializing_if".to_owned(), String::new()));
                fields.push(field);
            }
        }
        items.push(RustItem::new(&name, annotations, &generics, ItemBody::Response(fields)));
    }
    Ok(items)
}

/// Parses fields up to a semicolon or the end.
fn response_fields(input: ParseStream<'_>) -> syn::Result<Vec<RustField>> {
    let mut fields = Vec::new();
    while !input.is_empty() && !input.peek(Token![;]) {
        fields.push(RustField::of(&input.call(syn::Field::parse_named)?));
        input.parse::<Option<Token![,]>>()?;
    }
    Ok(fields)
}

/// Parses the body of `request_fields!` in `src/node/definition/json.rs`.
fn request_fields(input: ParseStream<'_>) -> syn::Result<RustItem> {
    let annotations = Annotations::of(&input.call(Attribute::parse_outer)?);
    input.parse::<syn::Visibility>()?;
    input.parse::<Token![const]>()?;
    let name: Ident = input.parse()?;
    let body;
    syn::braced!(body in input);
    let mut fields = Vec::new();
    while !body.is_empty() {
        let annotations = Annotations::of(&body.call(Attribute::parse_outer)?);
        let spellings = Punctuated::<Ident, Token![|]>::parse_separated_nonempty(&body)?;
        if body.parse::<Option<Token![:]>>()?.is_some() {
            let name =
                spellings.iter().map(Ident::to_string).rfind(|name| name.starts_with(char::is_uppercase));
            let name = name.ok_or_else(|| body.error("expected a spelling with a capital letter"))?;
            fields.push(RustField { name, annotations, written_type: RustType::of(&body.parse()?) });
        }
        body.parse::<Token![,]>()?;
    }
    Ok(RustItem::new(&name, annotations, &syn::Generics::default(), ItemBody::Request(fields)))
}
