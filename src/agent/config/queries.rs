//! Prepared queries: `[[query]]` tables.
//!
//! The keys are those of Consul's API, in any spelling that its users know: `OnlyPassing`, `only_passing`.

use super::ConfigFault;
use super::key_lines::key_of;
use super::raw::RawConfig;
use crate::model::{DURATION_WANT, PreparedQuery, ServiceName, parse_duration};
use std::collections::BTreeMap;

/// The key of the tables.
pub(super) const KEY: &str = "query";
/// Maximum number of queries of an agent.
const QUERIES_MAX: usize = 500;
/// Longest list in a query.
const LIST_MAX: usize = 64;

const KEYS: [&str; 9] =
    ["name", "service", "tags", "only_passing", "near", "node_meta", "service_meta", "failover", "ttl"];

/// A key without the differences between spellings.
fn folded(key: &str) -> String {
    key.chars().filter(|c| *c != '_').collect::<String>().to_lowercase()
}

/// One table, or a table inside it.
struct Table<'a>(&'a toml::Table);

impl<'a> Table<'a> {
    fn get(&self, key: &str) -> Option<&'a toml::Value> {
        let key = folded(key);
        self.0.iter().find(|(name, _)| folded(name) == key).map(|(_, value)| value)
    }

    fn check_keys(&self, known: &[&str]) -> Result<(), String> {
        let is_known = |key: &String| known.iter().any(|known| folded(known) == folded(key));
        match self.0.keys().find(|key| !is_known(key)) {
            Some(key) => Err(format!("unknown key {key}: expected {}", known.join(", "))),
            None => Ok(()),
        }
    }

    fn text(&self, key: &str) -> Result<String, String> {
        match self.get(key) {
            None => Ok(String::new()),
            Some(toml::Value::String(text)) => Ok(text.clone()),
            Some(value) => Err(format!("{key} = {value}: expected a text")),
        }
    }

    fn texts(&self, key: &str) -> Result<Vec<String>, String> {
        let wrong =
            |value: &toml::Value| format!("{key} = {value}: expected a list of at most {LIST_MAX} texts");
        match self.get(key) {
            None => Ok(Vec::new()),
            Some(value @ toml::Value::Array(list)) if list.len() <= LIST_MAX => {
                list.iter().map(|item| item.as_str().map(str::to_owned).ok_or_else(|| wrong(value))).collect()
            }
            Some(value) => Err(wrong(value)),
        }
    }

    fn pairs(&self, key: &str) -> Result<BTreeMap<String, String>, String> {
        let wrong = |value: &toml::Value| format!("{key} = {value}: expected a table of texts");
        match self.get(key) {
            None => Ok(BTreeMap::new()),
            Some(value @ toml::Value::Table(table)) if table.len() <= LIST_MAX => {
                let pair = |(key, text): (&String, &toml::Value)| {
                    Ok((key.clone(), text.as_str().ok_or_else(|| wrong(value))?.to_owned()))
                };
                table.iter().map(pair).collect()
            }
            Some(value) => Err(wrong(value)),
        }
    }

    fn table(&self, key: &str) -> Result<Option<&'a toml::Table>, String> {
        match self.get(key) {
            None => Ok(None),
            Some(toml::Value::Table(table)) => Ok(Some(table)),
            Some(value) => Err(format!("{key} = {value}: expected a table")),
        }
    }
}

/// Parses all queries.
pub(super) fn from_raw(raw: &RawConfig) -> Result<Vec<PreparedQuery>, ConfigFault> {
    let mut queries: Vec<PreparedQuery> = Vec::new();
    for (at, value) in raw.list(KEY, "[[query]] tables with name and service")?.iter().enumerate() {
        let name = value.as_table().and_then(|table| Table(table).get("name")).and_then(toml::Value::as_str);
        let fault = |why: String| ConfigFault::Definition {
            origin: raw.origin_inside(KEY, at, key_of(&why)),
            what: name.map_or_else(|| KEY.to_owned(), |name| format!("query {name:?}")),
            why,
        };
        let table = value.as_table().ok_or_else(|| fault("expected a table".to_owned()))?;
        let query = parse(&Table(table)).map_err(&fault)?;
        if queries.iter().any(|known| known.name.to_lowercase() == query.name.to_lowercase()) {
            return Err(fault("expected another name: there is a query with this one".to_owned()));
        }
        queries.push(query);
        if queries.len() > QUERIES_MAX {
            return Err(fault(format!("expected at most {QUERIES_MAX} queries")));
        }
    }
    Ok(queries)
}

fn parse(table: &Table<'_>) -> Result<PreparedQuery, String> {
    // Consul nests these keys in a table `Service` and calls the service itself `Service` as well.
    let inner = match table.get("service") {
        Some(toml::Value::Table(inner)) => Some(inner),
        _ => None,
    };
    let outer_keys: &[&str] = if inner.is_some() { &["name", "service", "dns", "ttl"] } else { &KEYS };
    table.check_keys(outer_keys)?;
    let of_service = Table(inner.unwrap_or(table.0));
    if inner.is_some() {
        of_service.check_keys(&KEYS[1..8])?;
    }
    const NAME_WANT: &str = "1 to 256 bytes without control characters and slashes";
    let (name, service) = (table.text("name")?, of_service.text("service")?);
    if ServiceName::new(&name).is_err() || name.contains('/') {
        return Err(format!("name = {name:?}: expected {NAME_WANT}"));
    }
    ServiceName::new(&service).map_err(|error| error.to_string())?;
    let failover = of_service.table("failover")?;
    let (mut nearest_clusters, mut clusters) = (0, Vec::new());
    if let Some(failover) = failover.map(Table) {
        failover.check_keys(&["nearest_n", "datacenters"])?;
        clusters = failover.texts("datacenters")?;
        if let Some(number) = failover.get("nearest_n") {
            let count = number.as_integer().and_then(|number| u32::try_from(number).ok());
            nearest_clusters =
                count.ok_or_else(|| format!("nearest_n = {number}: expected a whole number"))?;
        }
    }
    let only_passing = match of_service.get("only_passing") {
        None => false,
        Some(toml::Value::Boolean(on)) => *on,
        Some(value) => return Err(format!("only_passing = {value}: expected true or false")),
    };
    let of_dns = table.table("dns")?.map(|dns| Table(dns).text("ttl")).transpose()?;
    let ttl = match of_dns {
        Some(ttl) => ttl,
        None => table.text("ttl")?,
    };
    let ttl_s = match ttl.as_str() {
        "" => None,
        text => {
            let time = parse_duration(text).and_then(|time| u32::try_from(time.as_secs()).ok());
            Some(time.ok_or_else(|| format!("ttl = {text:?}: expected {DURATION_WANT}"))?)
        }
    };
    Ok(PreparedQuery {
        name,
        service,
        tags: of_service.texts("tags")?,
        only_passing,
        near: of_service.text("near")?,
        node_meta: of_service.pairs("node_meta")?,
        service_meta: of_service.pairs("service_meta")?,
        nearest_clusters,
        clusters,
        ttl_s,
    })
}

pub(super) fn show(queries: &[PreparedQuery], table: &mut toml::Table) {
    let texts = |list: &[String]| toml::Value::from(list.to_vec());
    let pairs = |map: &BTreeMap<String, String>| {
        toml::Value::Table(map.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect())
    };
    let shown = queries.iter().map(|query| {
        let failover = toml::Table::from_iter([
            ("nearest_n".to_owned(), i64::from(query.nearest_clusters).into()),
            ("datacenters".to_owned(), texts(&query.clusters)),
        ]);
        let mut shown = toml::Table::from_iter([
            ("name".to_owned(), query.name.as_str().into()),
            ("service".to_owned(), query.service.as_str().into()),
            ("tags".to_owned(), texts(&query.tags)),
            ("only_passing".to_owned(), query.only_passing.into()),
            ("near".to_owned(), query.near.as_str().into()),
            ("node_meta".to_owned(), pairs(&query.node_meta)),
            ("service_meta".to_owned(), pairs(&query.service_meta)),
            ("failover".to_owned(), failover.into()),
        ]);
        if let Some(ttl) = query.ttl_s {
            shown.insert("ttl".to_owned(), format!("{ttl}s").into());
        }
        toml::Value::Table(shown)
    });
    let shown: Vec<toml::Value> = shown.collect();
    if !shown.is_empty() {
        table.insert(KEY.to_owned(), shown.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn load(text: &str) -> Result<Vec<PreparedQuery>, String> {
        let mut raw = RawConfig::default();
        raw.add_text(Path::new("a.toml"), text).map_err(|error| error.to_string())?;
        from_raw(&raw).map_err(|error| error.to_string())
    }

    #[test]
    fn reads_queries_in_the_spellings_of_consul() {
        let flat = r#"
            [[query]]
            name = "cart"
            service = "cart"
            only_passing = true
            tags = ["v2", "!canary"]
            ttl = "10s"
            failover = { nearest_n = 2, datacenters = ["eu"] }
        "#;
        let nested = r#"
            [[query]]
            Name = "cart"
            DNS = { TTL = "10s" }
            [query.Service]
            Service = "cart"
            OnlyPassing = true
            Tags = ["v2", "!canary"]
            Failover = { NearestN = 2, Datacenters = ["eu"] }
        "#;
        let queries = load(flat).expect("valid");
        assert_eq!(load(nested).as_ref(), Ok(&queries));
        assert_eq!((queries[0].nearest_clusters, queries[0].ttl_s), (2, Some(10)));
        let mut shown = toml::Table::new();
        show(&queries, &mut shown);
        assert_eq!(load(&shown.to_string()), Ok(queries));
    }

    #[test]
    fn errors_name_the_query_and_what_was_expected() {
        for (text, expected) in [
            ("[[query]]\nservice = \"a\"", "query: name = \"\": expected 1 to 256 bytes"),
            ("[[query]]\nname = \"a\"", "query \"a\": service name \"\": expected"),
            (
                "[[query]]\nname = \"a\"\nservice = \"a\"\nlimit = 3",
                "unknown key limit: expected name, service",
            ),
            ("[[query]]\nname = \"a\"\nservice = \"a\"\nttl = \"x\"", "ttl = \"x\": expected"),
            (
                "[[query]]\nname = \"a\"\nservice = \"a\"\n[[query]]\nname = \"A\"\nservice = \"a\"",
                "expected another name",
            ),
        ] {
            let error = load(text).expect_err(text);
            assert!(error.contains(expected), "{error}");
        }
    }
}
