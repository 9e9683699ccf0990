//! Accepts common notations in definition files that the API does not have.
//!
//! Consul's files are mainly HCL, where each block is a list of objects. So a list of one object can stand
//! for the object, and the other way round. Users also write numbers as durations, `8080.0` as a port, or
//! only one of the two weights. This module converts such forms to those of the API, or reports them.

use super::duration::{self, Nanos};
use super::json::{DURATION_EXPECTED, Field, Json, JsonKey, KeyLocation};
use crate::model::parse_duration;

/// A number as a duration counts nanoseconds. A smaller number than this is a mistake.
const NANOS_MIN: f64 = 1e6;
/// Whole numbers up to 2^53 are exact as floating-point numbers.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Receives a remark: its position, its text, and whether the definition cannot work as written.
pub(super) type Note<'a> = dyn FnMut(&KeyLocation, &str, bool) + 'a;

/// Whether `key` is the field `name`. Ignores case and underscores.
pub(super) fn is_field(key: &str, name: &str) -> bool {
    let mut key = key.bytes().filter(|b| *b != b'_');
    let mut name = name.bytes().filter(|b| *b != b'_');
    loop {
        match (key.next(), name.next()) {
            (None, None) => return true,
            (Some(a), Some(b)) if a.eq_ignore_ascii_case(&b) => {}
            _ => return false,
        }
    }
}

/// Converts a service to the form that the API reads.
pub(super) fn adapt_service(value: &mut Json, note: &mut Note<'_>) {
    unwrap_single(value);
    convert_whole_floats(value);
    let Json::Object(fields) = value else { return };
    for (_, value) in
        fields.iter_mut().filter(|(key, _)| ["name", "id", "address"].iter().any(|n| is_field(key, n)))
    {
        if let Json::Text(text) = value {
            *text = text.trim().to_owned();
        }
    }
    let mut more = Vec::new();
    for (key, value) in fields.iter_mut() {
        if is_field(key, "check") {
            // Several blocks with the same name are equivalent to a list.
            match value {
                Json::List(checks) if checks.len() != 1 => more.append(checks),
                _ => unwrap_single(value),
            }
            if matches!(value, Json::List(_)) {
                *value = Json::Null;
            }
            adapt_check(value, key, note);
        } else if is_field(key, "checks") || is_field(key, "ports") {
            wrap_in_list(value);
        } else if is_field(key, "weights") {
            unwrap_single(value);
            for weight in ["passing", "warning"] {
                if let Json::Object(given) = value
                    && !given.iter().any(|(key, _)| is_field(key, weight))
                {
                    given.push((JsonKey::new(weight.to_owned(), key.line), Json::Int(1)));
                }
            }
        } else if is_field(key, "tagged_addresses") {
            unwrap_single(value);
            if let Json::Object(addresses) = value {
                addresses.iter_mut().for_each(|(_, address)| unwrap_single(address));
            }
        } else if is_field(key, "connect") {
            unwrap_single(value);
            if !matches!(value, Json::Null) && *value != Json::Object(Vec::new()) {
                let place = KeyLocation { line: key.line, key: key.to_string(), value: value.shown() };
                note(&place, "there is no mesh: the service is registered without it", false);
            }
        } else if ["meta", "proxy", "locality"].iter().any(|name| is_field(key, name)) {
            unwrap_single(value);
        }
    }
    if !more.is_empty() {
        match fields.iter_mut().find(|(key, _)| is_field(key, "checks")) {
            Some((_, Json::List(checks))) => checks.append(&mut more),
            _ => fields.push((JsonKey::new("checks".to_owned(), 0), Json::List(more))),
        }
    }
    for (key, value) in fields.iter_mut().filter(|(key, _)| is_field(key, "checks")) {
        if let Json::List(checks) = value {
            checks.iter_mut().for_each(|check| adapt_check(check, key, note));
        }
    }
}

/// Converts a check to the form that the API reads. `path` is its key within a service.
pub(super) fn adapt_check(value: &mut Json, path: &str, note: &mut Note<'_>) {
    unwrap_single(value);
    convert_whole_floats(value);
    let Json::Object(fields) = value else { return };
    for (key, value) in fields {
        if ["ttl", "interval", "timeout", "deregister_critical_service_after"]
            .iter()
            .any(|name| is_field(key, name))
        {
            let full = if path.is_empty() { key.to_string() } else { format!("{path}.{}", &**key) };
            let place = KeyLocation { line: key.line, key: full, value: value.shown() };
            adapt_duration(value, &place, note);
        } else if is_field(key, "header") {
            unwrap_single(value);
            if let Json::Object(headers) = value {
                for (_, header) in headers.iter_mut().filter(|(_, header)| matches!(header, Json::Text(_))) {
                    *header = Json::List(vec![std::mem::replace(header, Json::Null)]);
                }
            }
        }
    }
}

/// Converts a duration. Definitions accept the same notation as settings.
fn adapt_duration(value: &mut Json, place: &KeyLocation, note: &mut Note<'_>) {
    let number = match value {
        Json::Int(number) => *number as f64,
        Json::Float(number) => *number,
        Json::Text(text) => {
            if duration::parse(text).is_err()
                && let Some(nanos) = parse_duration(text).and_then(|d| Nanos::try_from(d.as_nanos()).ok())
            {
                *text = duration::format(nanos);
            }
            return;
        }
        Json::Null | Json::Bool(_) | Json::List(_) | Json::Object(_) => return,
    };
    if number >= NANOS_MIN {
        let meant = duration::format(number as Nanos);
        note(place, &format!("a number counts nanoseconds, so this is {meant:?}; write it like that"), false);
    } else if number > 0.0 {
        note(place, &format!("expected {DURATION_EXPECTED}"), true);
    }
}

/// The checks in the definition of a service.
pub(super) fn checks_of(service: &Json) -> impl Iterator<Item = &Json> {
    let fields = if let Json::Object(fields) = service { fields.as_slice() } else { &[] };
    fields.iter().filter(|(key, _)| is_field(key, "check") || is_field(key, "checks")).flat_map(
        |(_, value)| match value {
            Json::List(checks) => checks.as_slice(),
            Json::Null => &[],
            one => std::slice::from_ref(one),
        },
    )
}

/// Converts a list of one object to this object.
fn unwrap_single(value: &mut Json) {
    if let Json::List(items) = value
        && let [Json::Object(_)] = items.as_slice()
    {
        *value = items.remove(0);
    }
}

/// Converts an object to a list of one.
fn wrap_in_list(value: &mut Json) {
    if let Json::Object(_) = value {
        *value = Json::List(vec![std::mem::replace(value, Json::Null)]);
    }
}

/// Converts numbers such as `8080.0` to integers.
fn convert_whole_floats(value: &mut Json) {
    match value {
        Json::Float(number) if number.fract() == 0.0 && number.abs() <= EXACT_MAX => {
            *value = Json::Int(*number as i64);
        }
        Json::List(items) => items.iter_mut().for_each(convert_whole_floats),
        Json::Object(fields) => fields.iter_mut().for_each(|(_, value)| convert_whole_floats(value)),
        Json::Null | Json::Bool(_) | Json::Int(_) | Json::Float(_) | Json::Text(_) => {}
    }
}

/// Begins the hint that lists all keys, which a caller may replace with a better one.
pub(crate) const KEY_LIST: &str = ": expected one of ";

/// The hint after an unknown key of an object whose fields are in `table`.
pub(super) fn hint(key: &str, table: &[Field]) -> String {
    if is_field(key, "script") {
        return ": Consul 1.1 removed it; expected args = [\"/bin/sh\", \"-c\", \"COMMAND\"]".to_owned();
    }
    // An embedded node builds its definitions from types, so it needs no library for typing errors.
    #[cfg(feature = "agent")]
    {
        let wanted = key.to_lowercase();
        let names = table.iter().flat_map(|field| field.iter()).map(|name| name.to_lowercase());
        let near = names.map(|name| (strsim::damerau_levenshtein(&wanted, &name), name)).min();
        if let Some((distance, name)) = near
            && distance <= 1 + wanted.len() / 4
        {
            return format!(": did you mean {name}?");
        }
    }
    let names = table.iter().filter_map(|field| field.last()).map(|name| name.to_lowercase());
    format!("{KEY_LIST}{}", Vec::from_iter(names).join(", "))
}

/// Error messages of the API in words for users who wrote a file: a part of the message, the key that it
/// refers to, and what was expected there.
const PLAIN: &[(&str, &str, &str)] = &[
    ("Missing service name", "name", "a name"),
    ("Missing check name", "name", "a name"),
    ("Interval and TTL cannot both", "ttl", "either interval or ttl: ttl is for heartbeats"),
    ("Interval must be > 0", "interval", "an interval such as \"10s\""),
    ("Interval cannot be set for Alias", "interval", "either a check with a target or an alias check"),
    ("TTL must be not be set for Alias", "ttl", "no ttl, because this is an alias check"),
    (
        "TTL must be > 0",
        "ttl",
        "http, tcp, udp, grpc, h2ping, args, alias_service or alias_node, or a ttl for heartbeats",
    ),
    ("MaxOutputMaxSize must be positive", "output_max_size", "a positive number"),
    ("FailuresBeforeWarning can't be higher", "failures_before_warning", "at most failures_before_critical"),
    ("Status for checks must", "status", "passing, warning or critical"),
    ("Bad check status", "status", "passing, warning or critical"),
    (
        "Invalid service address",
        "address",
        "an address at which others reach it, or none to use the node's address",
    ),
    ("Passing must be greater than 0", "weights", "a weight of 1 to 65535 for passing"),
    ("Warning must be greater or equal", "weights", "a weight of 0 to 65535 for warning"),
    ("DNS Weight must be", "weights", "weights up to 65535"),
    ("is given as well", "port", "either port or ports: mark one of the ports as the default instead"),
    ("Invalid Port ", "port", "0 to 65535"),
];

/// The key that an error message refers to, and what was expected there.
pub(super) fn in_plain_words(text: &str) -> Option<(&'static str, &'static str)> {
    PLAIN.iter().find(|(part, _, _)| text.contains(part)).map(|(_, key, expected)| (*key, *expected))
}

/// The key that any other error message refers to. Such a message names the value itself.
pub(super) fn key_of(text: &str) -> Option<&'static str> {
    const KEYS: &[(&str, &str)] = &[
        ("Invalid Ports", "ports"),
        ("Invalid Service Meta", "meta"),
        ("Invalid OnAgentFailure", "on_agent_failure"),
        ("Invalid PortCheck", "port_check"),
        ("Invalid service name", "name"),
        ("Service tagged address", "tagged_addresses"),
    ];
    KEYS.iter().find(|(start, _)| text.starts_with(start)).map(|(_, key)| *key)
}
