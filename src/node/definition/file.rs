//! Parses definitions in files, with the same fields and rules as in the API.
//!
//! So a definition can be moved between a file and an API request, and the files of Consul agents load
//! unchanged. Errors are in plain words, with the line, key and value as written in the file.

use super::check::{self, RawCheck, define_alone};
use super::json::{DecodeError, Json, KeyLocation, Path};
use super::notations::{self, Note, adapt_check, adapt_service};
use super::options::check_options;
use super::service::{self, RawService};
use crate::model::{CheckDefinition, CheckKind, CheckTarget, ServiceDefinition, TextError};

/// The keys of a file that contain definitions: `true` for services, `false` for checks.
pub(crate) const KEYS: &[(&str, bool)] =
    &[("service", true), ("services", true), ("check", false), ("checks", false)];

/// A parsed definition.
pub(crate) enum ParsedDefinition {
    /// An instance with its checks.
    Service(Box<ServiceDefinition>),
    /// A check of the node, or of an instance that is defined elsewhere.
    Check(Box<CheckDefinition>),
}

/// How a file format writes a key with its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notation {
    /// `key = value`, in TOML and HCL.
    Equals,
    /// `key: value`, in JSON.
    Colon,
}

impl Notation {
    fn pair(self, place: &KeyLocation) -> String {
        let sign = if self == Self::Equals { " =" } else { ":" };
        format!("{}{sign} {}", place.key, place.value)
    }
}

/// A remark about a definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DefinitionRemark {
    /// The line number, if known.
    pub(crate) line: Option<usize>,
    /// Key and value, and what was expected.
    pub(crate) text: String,
    /// Whether the definition cannot work as written.
    pub(crate) is_fault: bool,
}

/// Why a definition was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) remark: DefinitionRemark,
    /// The key, if it is one that no definition has.
    pub(crate) unknown: Option<String>,
    /// Earlier versions accepted the definition. So the agent starts without it, instead of not starting at
    /// all.
    pub(crate) was_taken: bool,
    /// Further remarks about the definition.
    pub(crate) others: Vec<DefinitionRemark>,
}

impl Refusal {
    pub(crate) fn new(line: Option<usize>, text: String) -> Self {
        let remark = DefinitionRemark { line: line.filter(|line| *line > 0), text, is_fault: true };
        Self { remark, unknown: None, was_taken: false, others: Vec::new() }
    }

    fn undecodable(why: &DecodeError, is_service: bool, notation: Notation) -> Self {
        let Some((place, expected)) = why.in_file() else {
            let what = if is_service { "a service" } else { "a check" };
            return Self::new(None, format!("expected {what} with its keys"));
        };
        let pair = notation.pair(place);
        if let DecodeError::UnknownField { key, .. } = why {
            let is_of_check = !is_service || place.key.to_ascii_lowercase().starts_with("check");
            let mut hint = notations::hint(key, if is_of_check { check::CHECK } else { service::SERVICE });
            if !is_of_check && pair.ends_with("{...}") && hint.starts_with(notations::KEY_LIST) {
                hint = format!(
                    ": if that is the service's name, write name = {key:?} inside the definition; otherwise{}",
                    &hint[1..]
                );
            }
            let refusal = Self::new(Some(place.line), format!("unknown key {pair}{hint}"));
            return Self { unknown: Some(key.clone()), ..refusal };
        }
        Self::new(Some(place.line), format!("{pair}: expected {expected}"))
    }
}

/// Parses a definition. Returns it with remarks about it.
pub(crate) fn read(
    mut value: Json,
    is_service: bool,
    notation: Notation,
) -> Result<(ParsedDefinition, Vec<DefinitionRemark>), Refusal> {
    let undecodable = |why: DecodeError| Refusal::undecodable(&why, is_service, notation);
    let mut remarks = Vec::new();
    let mut note = |place: &KeyLocation, text: &str, is_fault: bool| {
        let text = format!("{}: {text}", notation.pair(place));
        remarks.push(DefinitionRemark { line: Some(place.line).filter(|line| *line > 0), text, is_fault });
    };
    if !is_service {
        adapt_check(&mut value, "", &mut note);
        let raw = RawCheck::read(&value, &Path::default()).map_err(undecodable)?;
        check_target(&raw, &value, &mut note);
        let check = define_alone(raw).map_err(|failure| refused(&value, &failure.text, notation))?;
        return Ok((ParsedDefinition::Check(Box::new(check)), remarks));
    }
    adapt_service(&mut value, &mut note);
    let raw = RawService::read(&value).map_err(undecodable)?;
    // Also parse each check by itself, so that errors can refer to it.
    for value in notations::checks_of(&value) {
        let check = RawCheck::read(value, &Path::default()).map_err(undecodable)?;
        if !check.is_empty() {
            let valid = check.validate().and_then(|()| check.initial_status(service::BAD_STATUS));
            valid.map_err(|failure| refused(value, &failure.text, notation))?;
        }
        check_target(&check, value, &mut note);
    }
    let definition = service::define(raw).map_err(|failure| refused(&value, &failure.text, notation))?;
    if let Err(why) = definition.service.check_texts().and_then(|()| check_options(&definition.service.meta))
    {
        return Err(Refusal { others: remarks, ..invalid_text(&value, &why, notation) });
    }
    Ok((ParsedDefinition::Service(Box::new(definition)), remarks))
}

/// Reports a check with an invalid address. It can never pass, so its service would never be used.
fn check_target(check: &RawCheck, value: &Json, note: &mut Note<'_>) {
    let Some(target) = check.target() else { return };
    let expected = match target {
        CheckTarget::Http(http) if has_variable_in_host(&http.url) => {
            "expected a host name or an IP address, because Shoal does not expand variables"
        }
        _ if target.check_address().is_ok() => return,
        CheckTarget::Http(_) => "expected a URL such as \"http://127.0.0.1:8080/health\"",
        _ => "expected HOST:PORT, such as \"127.0.0.1:8080\"",
    };
    note(&place_of(value, target.as_str()).unwrap_or_default(), expected, true);
}

/// Whether the host or port of `url` is a placeholder such as `${LOCAL_IP}` or `{{ip}}`. The URL standard allows those characters in
/// a host, but no such name resolves.
fn has_variable_in_host(url: &str) -> bool {
    let Some((_, rest)) = url.split_once("://") else { return false };
    let authority = rest.split_once(['/', '?', '#']).map_or(rest, |(authority, _)| authority);
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    host.contains(['$', '{', '}'])
}

/// Converts an error message of the API for a reader who wrote a file.
fn refused(value: &Json, text: &str, notation: Notation) -> Refusal {
    let Some((key, expected)) = notations::in_plain_words(text) else {
        let place = notations::key_of(text).and_then(|key| place_of(value, key));
        return Refusal::new(place.map(|place| place.line).or_else(|| value.line()), text.to_owned());
    };
    match place_of(value, key) {
        Some(place) => {
            Refusal::new(Some(place.line), format!("{}: expected {expected}", notation.pair(&place)))
        }
        None => Refusal::new(value.line(), format!("expected {expected}")),
    }
}

/// The position of a field, if it was given.
fn place_of(value: &Json, name: &str) -> Option<KeyLocation> {
    let Json::Object(fields) = value else { return None };
    let (key, value) =
        fields.iter().find(|(key, value)| notations::is_field(key, name) && *value != Json::Null)?;
    Some(KeyLocation { line: key.line, key: key.to_string(), value: value.shown() })
}

/// Creates the rejection of a service with an invalid text.
fn invalid_text(value: &Json, why: &TextError, notation: Notation) -> Refusal {
    let (field, inside) = why.field.split_once('.').unwrap_or((&why.field, ""));
    let mut place = place_of(value, field).unwrap_or_default();
    if !inside.is_empty() {
        place.key = format!("{}.{inside}", place.key);
    }
    place.value = format!("{:?}", why.value);
    let text = format!("{}: expected {}", notation.pair(&place), why.expected);
    Refusal { was_taken: true, ..Refusal::new(Some(place.line), text) }
}

/// The id or the name of a definition as written, for messages about a definition that could not be parsed.
pub(crate) fn title(value: &Json) -> Option<&str> {
    text_of(value, "id").or_else(|| text_of(value, "name"))
}

/// The instance of a check that could not be parsed.
pub(crate) fn instance_of_check(value: &Json) -> Option<&str> {
    text_of(value, "service_id").or_else(|| text_of(value, "serviceid"))
}

fn text_of<'a>(value: &'a Json, key: &str) -> Option<&'a str> {
    let Json::Object(fields) = value else { return None };
    fields.iter().find_map(|(k, v)| match v {
        Json::Text(text) if k.eq_ignore_ascii_case(key) && !text.is_empty() => Some(text.as_str()),
        _ => None,
    })
}

/// Whether the check runs a program.
pub(crate) fn is_script(check: &CheckDefinition) -> bool {
    matches!(&check.kind, CheckKind::ActiveCheck(p) if matches!(p.target, CheckTarget::Script { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(url: &str) -> Vec<String> {
        let check = serde_json::json!({"name": "up", "http": url, "interval": "5s"}).to_string();
        let value = crate::node::definition::parse(check.as_bytes()).expect("is JSON");
        let (_, remarks) = read(value, false, Notation::Colon).expect("is a check");
        remarks.into_iter().filter(|remark| remark.is_fault).map(|remark| remark.text).collect()
    }

    #[test]
    fn variable_is_a_fault_only_in_the_host_of_a_url() {
        for url in ["http://${LOCAL_IP}:80/health", "http://$LOCAL_IP", "https://user@{{ip}}/"] {
            let found = faults(url);
            assert!(matches!(&found[..], [text] if text.ends_with("expand variables")), "{url}: {found:?}");
        }
        for url in ["http://user:pa$$@db/", "http://db/$metadata", "http://db?filter={}"] {
            assert_eq!(faults(url), Vec::<String>::new(), "{url}");
        }
    }
}
