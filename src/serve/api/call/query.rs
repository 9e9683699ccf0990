//! Parses query strings and the parameters that many endpoints share.
//!
//! Names of parameters are matched exactly. If a parameter occurs several times, its first value counts,
//! unless the parameter accepts several values. A flag is set if its name is present.

use super::reply::Failure;
use crate::node::definition::duration;
use http::{HeaderMap, StatusCode};
use percent_encoding::percent_decode_str;
use std::time::Duration;

/// The decoded parameters of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct QueryString(Vec<(String, String)>);

impl QueryString {
    /// Splits and decodes a query string. If it cannot be decoded, the answer is that of Consul: 500 without
    /// a text.
    pub(crate) fn parse(raw: &str) -> Result<Self, Failure> {
        let mut pairs = Vec::new();
        for part in raw.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let bad = || Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "");
            pairs.push((decode(name, true).ok_or_else(bad)?, decode(value, true).ok_or_else(bad)?));
        }
        Ok(Self(pairs))
    }

    /// Like [`Self::parse`], for a query string that Consul will validate. What cannot be decoded is replaced.
    pub(crate) fn parse_lossy(raw: &str) -> Self {
        Self(url::form_urlencoded::parse(raw.as_bytes()).into_owned().collect())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(n, _)| n == name)
    }

    /// The first value; empty if the parameter has none or is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(n, _)| n == name).map_or("", |(_, v)| v)
    }

    /// The same parameters with `name` set to `value`.
    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        self.0.retain(|(other, _)| other != name);
        self.0.push((name.to_owned(), value.to_owned()));
        self
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(n, _)| n == name).map(|(_, v)| v.as_str())
    }
}

/// Decodes `%XX`, and `+` as a space in query strings. Returns `None` if an escape is incomplete or the
/// result is not UTF-8.
pub(crate) fn decode(text: &str, plus_is_space: bool) -> Option<String> {
    let text = if plus_is_space { text.replace('+', " ") } else { text.to_owned() };
    let bytes = text.as_bytes();
    let broken = bytes.iter().enumerate().any(|(i, b)| {
        *b == b'%' && !bytes.get(i + 1..i + 3).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit))
    });
    if broken {
        return None;
    }
    percent_decode_str(&text).decode_utf8().ok().map(|text| text.into_owned())
}

/// Parses a boolean in the spellings that Go accepts.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

/// Rejects namespaces and partitions other than the default, in the query or the headers.
pub(crate) fn check_tenancy(query: &QueryString, headers: &HeaderMap) -> Result<(), Failure> {
    let kinds = [
        ("ns", "X-Consul-Namespace", "Namespaces are a Consul Enterprise feature"),
        ("partition", "X-Consul-Partition", "Partitions are a Consul Enterprise feature"),
    ];
    for (parameter, header, why) in kinds {
        if !matches!(query.get(parameter), "" | "default") {
            return Err(Failure::bad(format!("Invalid query parameter: {parameter:?} - {why}")));
        }
        let value = headers.get(header).map(|v| v.to_str().unwrap_or("?"));
        if !matches!(value, None | Some("" | "default")) {
            return Err(Failure::bad(format!("Invalid header: {header:?} - {why}")));
        }
    }
    Ok(())
}

/// Rejects datacenters other than this one.
pub(crate) fn check_datacenter(query: &QueryString, datacenter: &str) -> Result<(), Failure> {
    let wanted = if query.has("datacenter") { query.get("datacenter") } else { query.get("dc") };
    if wanted.is_empty() || wanted == datacenter {
        return Ok(());
    }
    Err(Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "No path to datacenter"))
}

/// Wait times of blocking queries: the default and the maximum.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WaitLimits {
    pub(crate) default: Duration,
    pub(crate) max: Duration,
}

/// Options that all reads of catalog and health accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReadOptions {
    /// The index that the caller has; 0 for an answer at once.
    pub(crate) index: u64,
    /// How long to wait for another index.
    pub(crate) wait: Duration,
    /// The caller accepts an answer from the agent's cache, and expects the headers about it.
    pub(crate) cached: bool,
    pub(crate) tags: Vec<String>,
    pub(crate) node_meta: Vec<(String, String)>,
    /// Sort by distance from this node (`_agent` for this agent's node); empty for no sorting.
    pub(crate) near: String,
    /// A peer cluster to read from. There are none.
    pub(crate) peer: String,
    pub(crate) filter: String,
}

impl ReadOptions {
    pub(crate) fn parse(
        query: &QueryString,
        headers: &HeaderMap,
        datacenter: &str,
        limits: WaitLimits,
    ) -> Result<Self, Failure> {
        let (index, wait) = parse_blocking(query, limits)?;
        let consistent = query.has("consistent");
        for (name, other) in [("stale", consistent), ("cached", consistent)] {
            if other && query.has(name) {
                let text = format!("Cannot specify ?{name} with ?consistent, conflicting semantics.");
                return Err(Failure::bad(text));
            }
        }
        let max_stale = query.get("max_stale");
        if !max_stale.is_empty() && duration::parse(max_stale).is_err() {
            return Err(Failure::bad(format!("Invalid max_stale value {max_stale:?}")));
        }
        let cached = query.has("cached");
        if cached {
            check_cache_control(headers)?;
        }
        check_tenancy(query, headers)?;
        check_datacenter(query, datacenter)?;
        let node_meta = query
            .all("node-meta")
            .map(|pair| {
                let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
                (key.to_owned(), value.to_owned())
            })
            .collect();
        Ok(Self {
            index,
            wait,
            cached,
            tags: query.all("tag").map(str::to_lowercase).collect(),
            node_meta,
            near: query.get("near").to_owned(),
            peer: query.get("peer").to_owned(),
            filter: query.get("filter").to_owned(),
        })
    }
}

/// Parses `index` and `wait`. They must be valid even if the query does not block.
pub(crate) fn parse_blocking(query: &QueryString, limits: WaitLimits) -> Result<(u64, Duration), Failure> {
    let wait = match query.get("wait") {
        "" => 0,
        text => duration::parse(text).map_err(|_| Failure::bad("Invalid wait time"))?,
    };
    let index = match query.get("index") {
        "" => 0,
        text => parse_index(text).ok_or_else(|| Failure::bad("Invalid index"))?,
    };
    let wait = if wait <= 0 { limits.default } else { duration::to_std(wait) };
    Ok((index, wait.min(limits.max)))
}

/// Parses an integer, also in the form `1.8e+15` in which Lua prints a large one. An unescaped `+` arrives as a space.
pub(crate) fn parse_index(text: &str) -> Option<u64> {
    let Some((mantissa, exponent)) = text.split_once(['e', 'E']) else { return text.parse().ok() };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent: u32 = exponent.trim_start().parse().ok()?;
    let zeros = exponent.checked_sub(u32::try_from(fraction.len()).ok()?)?;
    format!("{whole}{fraction}").parse::<u64>().ok()?.checked_mul(10_u64.checked_pow(zeros)?)
}

fn check_cache_control(headers: &HeaderMap) -> Result<(), Failure> {
    let invalid = || Failure::bad("Invalid Cache-Control header.");
    for value in headers.get_all(http::header::CACHE_CONTROL) {
        let value = value.to_str().map_err(|_| invalid())?;
        for directive in value.split(',') {
            let Some((name, seconds)) = directive.trim().split_once('=') else { continue };
            if matches!(name, "max-age" | "stale-if-error") && seconds.parse::<u64>().is_err() {
                return Err(invalid());
            }
        }
    }
    Ok(())
}

/// Parses `passing`. Without a value, or if true, the answer contains only instances whose checks all pass.
pub(crate) fn parse_passing(query: &QueryString) -> Result<bool, Failure> {
    if !query.has("passing") {
        return Ok(false);
    }
    match query.get("passing") {
        "" => Ok(true),
        text => parse_bool(text).ok_or_else(|| Failure::bad("Invalid value for ?passing")),
    }
}

/// The cluster that a request names, if it is another one than `own`.
pub(crate) fn wanted_cluster<'a>(query: &'a QueryString, own: &str) -> Option<&'a str> {
    let name = if query.has("datacenter") { query.get("datacenter") } else { query.get("dc") };
    (!name.is_empty() && name != own).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: WaitLimits =
        WaitLimits { default: Duration::from_secs(300), max: Duration::from_secs(600) };

    fn options(raw: &str) -> Result<ReadOptions, (u16, String)> {
        let status_and_text = |f: Failure| (f.status.as_u16(), f.text);
        let query = QueryString::parse(raw).map_err(status_and_text)?;
        ReadOptions::parse(&query, &HeaderMap::new(), "dc1", LIMITS).map_err(status_and_text)
    }

    #[test]
    fn parses_queries_that_clients_send() {
        let got = options(
            "dc=dc1&stale&index=7&wait=525s&tag=Prom&tag=a+b&node-meta=rack%3Ar1&near=_agent&unknown=1",
        )
        .expect("valid");
        assert_eq!((got.index, got.wait), (7, Duration::from_secs(525)));
        assert_eq!(got.tags, ["prom", "a b"]);
        assert_eq!(got.node_meta, [("rack".to_owned(), "r1".to_owned())]);
        let got = options("index=0&dc=&consistent=").expect("valid");
        assert_eq!((got.index, got.wait), (0, Duration::from_secs(300)));
        assert_eq!(options("wait=700s").expect("valid").wait, Duration::from_secs(600));
        assert_eq!(options("wait=-1s").expect("valid").wait, Duration::from_secs(300));
        assert_eq!(options("ns=default").map(|o| o.index), Ok(0));
    }

    #[test]
    fn rejects_invalid_parameters_with_consuls_texts() {
        let cases = [
            ("wait=60", 400, "Invalid wait time"),
            ("index=x", 400, "Invalid index"),
            ("index=-1", 400, "Invalid index"),
            ("stale&consistent", 400, "Cannot specify ?stale with ?consistent, conflicting semantics."),
            ("cached&consistent", 400, "Cannot specify ?cached with ?consistent, conflicting semantics."),
            ("max_stale=x", 400, "Invalid max_stale value \"x\""),
            ("dc=mars", 500, "No path to datacenter"),
            ("dc=DC1", 500, "No path to datacenter"),
            ("dc=dc1&datacenter=mars", 500, "No path to datacenter"),
            ("ns=x", 400, "Invalid query parameter: \"ns\" - Namespaces are a Consul Enterprise feature"),
            (
                "partition=x",
                400,
                "Invalid query parameter: \"partition\" - Partitions are a Consul Enterprise feature",
            ),
            ("tag=%zz", 500, ""),
            ("tag=%ff", 500, ""),
            ("tag=%4", 500, ""),
        ];
        for (raw, status, text) in cases {
            assert_eq!(options(raw), Err((status, text.to_owned())), "{raw}");
        }
    }

    #[test]
    fn passing_works_with_and_without_a_value() {
        for (raw, want) in [
            ("", Some(false)),
            ("passing", Some(true)),
            ("passing=", Some(true)),
            ("passing=1", Some(true)),
            ("passing=true", Some(true)),
            ("passing=false", Some(false)),
            ("passing=maybe", None),
        ] {
            let query = QueryString::parse(raw).expect("decodable");
            assert_eq!(parse_passing(&query).ok(), want, "{raw}");
        }
    }
}
