//! Settings in environment variables: `SHOAL_` followed by the key in capitals.
//!
//! Every key can be set this way. The type of the key decides how the text is read ([`RawConfig`] reads
//! booleans, numbers and lists). Tables are written as in a file: `{ web = "5s" }`. systemd, Docker and
//! shells treat quotes and comments in environment files differently. Therefore quotes around a value are
//! removed, and a comment in a value causes a warning.

use super::raw::{Origin, RawConfig, known};
use super::{ConfigFault, restrictions, templates};
use crate::agent::args::AgentArgs;
use crate::model::unquoted;
use std::path::{Path, PathBuf};

const PREFIX: &str = "SHOAL_";
/// Variables of other commands, and those that the agent or a client sets for the programs that it runs.
const OTHERS: &[&str] = &["http_token", "file", "out", "service", "index", "changes", "status"];

/// Values of booleans, in any case.
const YES: &[&str] = &["true", "yes", "on", "1", "y", "t", "enabled"];
const NO: &[&str] = &["false", "no", "off", "0", "n", "f", "disabled"];

/// Reads a boolean. Returns `None` for an unknown word.
pub(super) fn switch(text: &str) -> Option<bool> {
    let is = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is(YES) { Some(true) } else { is(NO).then_some(false) }
}

/// Splits a list at its commas.
pub(super) fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Splits a list of `K=V` at its commas. The values may contain commas.
fn pairs(text: &str) -> Vec<String> {
    let mut pairs: Vec<String> = Vec::new();
    for piece in text.split(',') {
        match pairs.last_mut() {
            Some(last) if !piece.contains('=') => last.extend([",", piece]),
            _ => pairs.push(piece.trim().to_owned()),
        }
    }
    pairs.retain(|pair| !pair.is_empty());
    pairs
}

/// Returns the value without quotes. `None` means that the variable is not set.
fn value_of(text: &str) -> Option<&str> {
    Some(unquoted(text)).filter(|text| !text.is_empty())
}

/// The paths in a variable, which apply if no flag names any.
pub(super) fn paths(args: &AgentArgs, key: &str) -> Vec<PathBuf> {
    let named = |name: &str| name.strip_prefix(PREFIX).is_some_and(|name| name.eq_ignore_ascii_case(key));
    let text = args.environment.iter().find(|(name, _)| named(name)).and_then(|(_, text)| value_of(text));
    text.map(list).unwrap_or_default().into_iter().map(PathBuf::from).collect()
}

/// Applies the variables on top of the files.
pub(super) fn add(raw: &mut RawConfig, args: &AgentArgs) -> Result<(), ConfigFault> {
    let mut unknown = Vec::new();
    for (name, text) in &args.environment {
        let Some(text) = value_of(text) else { continue };
        let origin = Origin::Variable(name.as_str().into());
        let key = name.strip_prefix(PREFIX).map(str::to_lowercase);
        if key.as_deref().and_then(known).is_none()
            && let Some(rest) = name.strip_prefix("SHOAL")
            && let Some(fault) =
                restrictions::misspelt_guard(rest.to_lowercase().trim_start_matches('_'), origin.clone())
        {
            return Err(fault);
        }
        let Some(key) = key else { continue };
        if text.contains(" #") || text.contains("\t#") {
            raw.note(format!("{origin}: {text:?} has a comment in it: expected the value alone"));
        }
        // A table or a list of tables, as in a file.
        let parsed = || toml::from_str::<toml::Table>(&format!("value = {text}")).ok()?.remove("value");
        if key == "tag" || key == "tags" {
            let table = if text.starts_with('{') { parsed() } else { None };
            let list = || pairs(text).into_iter().map(toml::Value::String).collect();
            raw.add_tags(table.unwrap_or_else(|| toml::Value::Array(list())), &origin)?;
        } else if key == templates::KEY {
            raw.add_text(Path::new(name), &format!("{key} = {text}"))?;
        } else if let Some(key) = known(&key) {
            let value = if text.starts_with(['{', '[']) { parsed() } else { None };
            if let ("access", Some(files), Some(value)) = (key, raw.value(key), &value) {
                restrictions::refuse_lost_rule(files, value, &origin)?;
            }
            raw.set(key, value.unwrap_or_else(|| text.into()), origin);
        } else if !["config", "config_dir"].contains(&key.as_str()) && !OTHERS.contains(&key.as_str()) {
            let hint = super::hints::for_variable(&key).map(|hint| format!(" ({hint})"));
            unknown.push(format!("{name}{}", hint.unwrap_or_default()));
        }
    }
    if !unknown.is_empty() {
        unknown.sort_unstable();
        raw.note(format!("ignored unknown environment variables: {}", unknown.join(", ")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::AgentConfig;
    use super::*;

    fn load(variables: &[(&str, &str)]) -> Result<AgentConfig, ConfigFault> {
        let environment =
            variables.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        let args =
            AgentArgs { node: Some("n1".to_owned()), no_persist: true, environment, ..AgentArgs::default() };
        AgentConfig::load(&args)
    }

    #[test]
    fn every_setting_can_be_set_by_a_variable() {
        let defaults = load(&[]).expect("valid").to_toml();
        assert!(defaults.len() > 50, "{defaults}");
        for (key, value) in &defaults {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let name = format!("SHOAL_{}", key.to_uppercase());
            let config = load(&[(&name, &text)]).unwrap_or_else(|fault| panic!("{fault}"));
            assert_eq!(
                (config.remarks(), config.to_toml().get(key)),
                (&[][..], Some(value)),
                "{name}={text}"
            );
        }
        let config = load(&[
            ("SHOAL_PROBE_TIMEOUT", "300ms"),
            ("SHOAL_DNS_RECURSORS", "10.0.0.2, 10.0.0.3:54"),
            ("SHOAL_DNS_SERVICE_TTL", "{ web = \"5s\" }"),
            ("SHOAL_GOSSIP_FANOUT", "5"),
            ("SHOAL_DNS_NODE_META_TXT", "off"),
            ("SHOAL_TEMPLATE", "[{ template = \"/t\", out = \"/o\" }]"),
        ]);
        let table = config.expect("valid").to_toml();
        assert_eq!(table["probe_timeout"].as_str(), Some("300ms"));
        assert_eq!(table["dns_recursors"].to_string(), "[\"10.0.0.2:53\", \"10.0.0.3:54\"]");
        assert_eq!(table["dns_service_ttl"]["web"].as_str(), Some("5s"));
        assert_eq!(table["gossip_fanout"].as_integer(), Some(5));
        assert_eq!(table["dns_node_meta_txt"].as_bool(), Some(false));
        assert_eq!(table["template"].as_array().map(Vec::len), Some(1));
    }

    #[test]
    fn booleans_accept_common_words_and_reject_others() {
        for (word, on) in [("true", true), ("Yes", true), ("1", true), ("false", false), ("\"false\"", false)]
            .into_iter()
            .chain([
                ("no", false),
                ("OFF", false),
                ("0", false),
                ("disabled", false),
                ("", false),
                (" ", false),
            ])
        {
            let config = load(&[("SHOAL_ENABLE_SCRIPT_CHECKS", word)]).expect(word);
            assert_eq!(config.to_toml()["enable_script_checks"].as_bool(), Some(on), "{word:?}");
        }
        for word in ["false   # only for tests", "none", "2"] {
            let fault = load(&[("SHOAL_ENABLE_SCRIPT_CHECKS", word)]).expect_err(word).to_string();
            let expected = format!(
                "environment variable SHOAL_ENABLE_SCRIPT_CHECKS: enable_script_checks = {word:?}: expected true or false"
            );
            assert_eq!(fault, expected);
        }
    }

    #[test]
    fn lists_are_split_at_commas_but_tag_values_may_contain_them() {
        let config =
            load(&[("SHOAL_TAG", "rack=a1,zone=eu,x=1,2"), ("SHOAL_JOIN", "127.0.0.1:1, 127.0.0.1:2")]);
        let config = config.expect("valid");
        let tags: Vec<String> = config.tags().iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(tags, ["rack=a1", "x=1,2", "zone=eu"]);
        assert_eq!(config.join().len(), 2);
    }

    #[test]
    fn unknown_variables_cause_one_warning() {
        let config = load(&[
            ("SHOAL_PORT", "tcp://10.96.0.9:8500"),
            ("SHOAL_KEYFILE", "/etc/shoal/keys"),
            ("SHOAL_HTTP_TOKEN", "0123456789abcdef"),
            ("SHOAL_CLUSTER", "prod # main"),
        ]);
        let fault = config.expect_err("no name of a cluster").to_string();
        assert!(
            fault.starts_with("environment variable SHOAL_CLUSTER: cluster = \"prod # main\""),
            "{fault}"
        );
        let config = load(&[("SHOAL_PORT", "tcp://10.96.0.9:8500"), ("SHOAL_KEYFILE", "/etc/shoal/keys")]);
        let remarks: Vec<String> = config.expect("valid").remarks().iter().map(ToString::to_string).collect();
        let expected = "ignored unknown environment variables: SHOAL_KEYFILE (did you mean SHOAL_KEY_FILE?), \
                    SHOAL_PORT (use SHOAL_BIND=ADDR:PORT for gossip; http and dns have their own)";
        assert_eq!(remarks, [expected]);
    }

    #[test]
    fn variables_name_files_unless_a_flag_does() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = |name: &str| dir.path().join(name).display().to_string();
        std::fs::write(file("a.toml"), "cluster = \"a\"\nprofile = \"wan\"").expect("writes");
        std::fs::write(file("b.toml"), "cluster = \"b\"").expect("writes");
        let both = format!("{},{}", file("a.toml"), file("b.toml"));
        let config = load(&[("SHOAL_CONFIG", &both)]).expect("valid").to_toml();
        assert_eq!((config["cluster"].as_str(), config["profile"].as_str()), (Some("b"), Some("wan")));
        let config =
            load(&[("SHOAL_CONFIG_DIR", &dir.path().display().to_string()), ("SHOAL_PROFILE", "local")]);
        assert_eq!(config.expect("valid").to_toml()["profile"].as_str(), Some("local"));
    }
}
