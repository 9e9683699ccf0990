//! Keeps a mistake in a restriction from opening the API.
//!
//! Elsewhere a later file replaces an earlier one's table, and a misplaced key causes only a warning. But every access rule
//! that is lost allows everybody, and so does a token setting that is not read.

use super::{ConfigFault, Origin};
use std::collections::BTreeSet;
use toml::de::DeValue;

/// The tables that several files can add to.
pub(super) const MERGED: [&str; 2] = ["access", "tokens"];
/// The settings without which the API is open.
const GUARDS: [&str; 3] = ["http_token_file", "http_require_token", "https_client_ca_file"];

/// Adds the keys of `later` to `earlier`. Returns the path to the first key that both have with different values. That key
/// gets a list of both, so that a failed reload takes neither for the current one.
pub(super) fn merge(earlier: &mut toml::Table, later: toml::Table) -> Option<Vec<String>> {
    let mut conflict = None;
    for (key, value) in later {
        // The patterns of `access.register` ignore case.
        let known = earlier.iter_mut().find(|(name, _)| name.eq_ignore_ascii_case(&key));
        match (known.map(|(_, known)| known), value) {
            (None, value) => drop(earlier.insert(key, value)),
            (Some(toml::Value::Table(known)), toml::Value::Table(inner)) => {
                let inside = merge(known, inner).map(|path| [vec![key], path].concat());
                conflict = conflict.or(inside);
            }
            (Some(known), value) if items(known) == items(&value) => {}
            (Some(known), value) => {
                *known = toml::Value::Array(vec![known.clone(), value]);
                conflict = conflict.or(Some(vec![key]));
            }
        }
    }
    conflict
}

/// Fails if a variable's `access` table, which replaces that of the files, lacks one of their rules.
pub(super) fn refuse_lost_rule(
    files: &toml::Value,
    variable: &toml::Value,
    origin: &Origin,
) -> Result<(), ConfigFault> {
    let (Some(files), Some(variable)) = (files.as_table(), variable.as_table()) else { return Ok(()) };
    for (key, rule) in files {
        let Some((_, kept)) = variable.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)) else {
            let want = format!(
                "the files' rule for {key:?} too, or that rule removed from the files: the variable would discard it"
            );
            let value = toml::Value::Table(variable.clone()).to_string();
            return Err(ConfigFault::Value { origin: origin.clone(), key: "access".to_owned(), value, want });
        };
        refuse_lost_rule(rule, kept, origin)?;
    }
    Ok(())
}

/// A rule is a set, and one word stands for a list of one.
fn items(value: &toml::Value) -> BTreeSet<String> {
    let list = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    list.iter().map(ToString::to_string).collect()
}

/// Finds a guard inside the table `name`, where a line lands that is added at the end of a file. `origin` gives the place of
/// an offset in that file.
pub(super) fn misplaced_guard(
    name: &str,
    value: &DeValue<'_>,
    origin: &dyn Fn(usize) -> Origin,
) -> Option<ConfigFault> {
    match value {
        DeValue::Array(list) => list.iter().find_map(|item| misplaced_guard(name, item.get_ref(), origin)),
        DeValue::Table(table) => table.iter().find_map(|(key, value)| {
            let path = format!("{name}.{}", key.get_ref());
            let place = match path.as_str() {
                "access.register.read" | "access.register.administer" => {
                    "in [access], or in capitals if it is a service"
                }
                _ if meant_guard(key.get_ref()).is_some() => "above all tables of its file",
                _ => return misplaced_guard(&path, value.get_ref(), origin),
            };
            let want = format!("{} {place}: below [{name}] it would leave the API open", key.get_ref());
            // The value may be a token that was pasted in place of a path.
            Some(ConfigFault::Value {
                origin: origin(key.span().start),
                key: path,
                value: "***".to_owned(),
                want,
            })
        }),
        _ => None,
    }
}

/// The guard that differs from `key` by one typing error at most, apart from case and separators.
fn meant_guard(key: &str) -> Option<&'static str> {
    let letters = |name: &str| name.to_lowercase().replace(['_', '-'], "");
    let key = letters(key);
    GUARDS.into_iter().find(|guard| {
        let guard = letters(guard);
        guard.len().abs_diff(key.len()) <= 1 && strsim::damerau_levenshtein(&guard, &key) <= 1
    })
}

/// Fails for a restriction at the top of a file from which the agent reads only definitions.
pub(super) fn refuse_ignored_guard(key: &str, origin: &Origin) -> Result<(), ConfigFault> {
    let Some(guard) = MERGED.into_iter().find(|table| *table == key).or_else(|| meant_guard(key)) else {
        return Ok(());
    };
    let want = format!("{guard} in a TOML file with the agent's settings: here it would leave the API open");
    Err(ConfigFault::Value { origin: origin.clone(), key: key.to_owned(), value: "***".to_owned(), want })
}

/// The fault of an unknown variable that is meant to be a guard's. `key` is its name in lower case, without `SHOAL`.
pub(super) fn misspelt_guard(key: &str, origin: Origin) -> Option<ConfigFault> {
    let is_rule =
        ["access_read", "access_administer", "access_register"].iter().any(|rule| key.starts_with(rule));
    // Kubernetes adds such variables for each service.
    let is_token = key.starts_with("tokens_") && !key.contains("_port") && !key.contains("_service_");
    let guard = match (is_rule, is_token) {
        (true, _) => "access",
        (_, true) => "tokens",
        _ => meant_guard(key)?,
    };
    let want = format!("SHOAL_{}: ignoring this variable would leave the API open", guard.to_uppercase());
    Some(ConfigFault::UnknownKey { origin, key: key.to_owned(), value: "***".to_owned(), want })
}

#[cfg(test)]
mod tests {
    use super::super::AgentConfig;
    use super::super::definitions::in_document;
    use super::super::sources::Language;
    use crate::agent::AgentArgs;
    use proptest::prelude::*;
    use std::path::Path;

    /// Loads files that are named 0.toml, 1.toml and so on. Returns the effective rules, or the error.
    fn load(files: &[impl AsRef<str>], variables: &[(&str, &str)]) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        for (number, text) in files.iter().enumerate() {
            std::fs::write(dir.path().join(format!("{number}.toml")), text.as_ref()).unwrap();
        }
        let args = AgentArgs {
            node: Some("n1".to_owned()),
            no_persist: true,
            config_dirs: vec![dir.path().to_owned()],
            environment: variables
                .iter()
                .map(|(name, text)| ((*name).to_owned(), (*text).to_owned()))
                .collect(),
            ..AgentArgs::default()
        };
        let config = AgentConfig::load(&args).map_err(|fault| fault.to_string())?;
        Ok(config.to_toml().get("access").map(ToString::to_string).unwrap_or_default())
    }

    const LINES: [&str; 6] = [
        "access.read = ['*']\n",
        "access.administer = [0]\n",
        "access.callers = [0, 1]\n",
        "access.consul = 'tcp'\n",
        "access.register.db = [0]\n",
        "access.register.'web*' = [1]\n",
    ];

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn rules_mean_the_same_however_they_are_spread_over_files(masks in prop::collection::vec(0..64_u8, 1..4)) {
            let text = |mask: u8| -> String { (0..6).filter(|bit| mask >> bit & 1 == 1).map(|bit| LINES[bit]).collect() };
            let files: Vec<String> = masks.iter().map(|mask| text(*mask)).collect();
            let whole = load(&[text(masks.iter().fold(0, |all, mask| all | mask))], &[]);
            prop_assert!(whole.is_ok());
            prop_assert_eq!(load(&files, &[]), whole);
        }
    }

    #[test]
    fn different_values_for_one_key_are_an_error_that_names_both_files() {
        for (first, second) in [
            ("access.read = [0]", "\naccess.read = [1]"),
            ("access.register.db = [0]", "\naccess.register.DB = '*'"),
            ("tokens.ci = '/a'", "\ntokens.ci = '/b'"),
        ] {
            let error =
                load(&["access.callers = [0]\n\n", &format!("\n\n{first}"), second], &[]).unwrap_err();
            assert!(error.contains("1.toml:3") && error.contains("2.toml:2"), "{error}");
        }
        assert!(
            load(
                &[
                    "access.read = [0, 1]",
                    "access.read = [1, 0]",
                    "access.callers = 0",
                    "access.callers = [0]"
                ],
                &[]
            )
            .is_ok()
        );
    }

    #[test]
    fn variable_can_change_the_rules_of_files_but_not_discard_one() {
        let file = ["access = { read = [0], register = { db = [0], '*' = '*' } }"];
        for (lost, rules) in [
            ("read", "{ register = { db = [0], '*' = '*' } }"),
            ("db", "{ read = [0], register = { '*' = '*' } }"),
        ] {
            let error = load(&file, &[("SHOAL_ACCESS", rules)]).unwrap_err();
            assert!(error.contains(&format!("rule for {lost:?}")), "{error}");
        }
        let rules = "{ read = [1], register = { db = [1], '*' = [1] } }";
        assert_eq!(
            load(&file, &[("SHOAL_ACCESS", rules)]).unwrap(),
            load(&[format!("access = {rules}")], &[]).unwrap()
        );
    }

    #[test]
    fn rule_or_token_in_a_place_where_it_would_be_ignored_is_an_error() {
        for name in ["SHOAL_ACCESS_READ", "SHOAL_ACCESS_REGISTER_WEB", "SHOAL_TOKENS_CI"] {
            assert!(load(&[""], &[(name, "root")]).is_err_and(|error| error.contains(name)), "{name}");
        }
        assert!(load(&[""], &[("SHOAL_TOKENS_PORT", "x"), ("SHOAL_ACCESS_SERVICE_HOST", "x")]).is_ok());
        assert!(load(&["[access.register]\nread = [0]"], &[]).unwrap_err().contains("in [access]"));
        assert!(load(&["[access.register]\nREAD = [0]"], &[]).is_ok());
        assert!(in_document(Path::new("a.hcl"), "access { read = [0] }", Language::Hcl, false).is_err());
    }

    #[test]
    fn guard_below_any_table_or_with_other_underscores_is_an_error() {
        for guard in super::GUARDS {
            for table in ["[tag]", "[tags]", "[tokens]", "[[service]]\nname = 'web'\n[service.meta]"] {
                for key in [guard.to_owned(), guard.replace('_', "-"), format!("{guard}s")] {
                    let error = load(&[format!("{table}\n{key} = 'secret'")], &[]).unwrap_err();
                    assert!(error.contains("above all tables") && !error.contains("secret"), "{error}");
                }
            }
            let json = format!(r#"{{"{guard}": "secret"}}"#);
            let error = in_document(Path::new("a.json"), &json, Language::Json, false).map(drop).unwrap_err();
            assert!(error.to_string().contains("would leave the API open"), "{error}");
            let name = format!("SHOAL_{}", guard.to_uppercase());
            for (at, _) in name.match_indices('_') {
                for wrong in ["", "__"].map(|gap| format!("{}{gap}{}", &name[..at], &name[at + 1..])) {
                    let error = load(&[""], &[(&wrong, "x")]).expect_err(&wrong);
                    assert!(error.contains(&wrong) && error.contains(&format!("expected {name}")), "{error}");
                }
            }
        }
        assert!(
            load(&[""], &[("SHOAL_HTTP_TOKEN", "x"), ("SHOAL_PORT_8500_TCP", "x"), ("SHOALX", "x")]).is_ok()
        );
    }
}
