//! What somebody meant by an unknown flag, key or variable of the agent.
//!
//! Similar letters do not imply a similar meaning: `tls_key_file` is not `key_file`, and `https` is not `http`. So the words of
//! other tools are listed here, and beyond them only typing errors are corrected, among all settings with or without a flag.

use super::raw::known;
use super::table::all_keys;

/// Other words for a setting: the words, the key, and its value, in which the user's value takes the place of the capitals.
const SYNONYMS: &[(&str, &str, &str)] = &[
    ("retry_join start_join seed seeds peer peers", "join", "HOST"),
    ("zone az availability_zone", "tag", "zone=NAME"),
    ("region", "tag", "region=NAME"),
    ("rack", "tag", "rack=NAME"),
    ("datacenter dc cluster_name", "cluster", "NAME"),
    ("name node_name hostname", "node", "NAME"),
    ("bind_addr bind_address iface interface", "bind", "ADDR"),
    ("advertise_addr advertise_address", "advertise", "ADDR"),
    ("domain", "dns_domain", "DOMAIN"),
    ("socket_path unix_socket", "socket", "PATH"),
    ("token_file", "http_token_file", "FILE"),
    ("cert cert_file tls_cert tls_cert_file ssl_cert", "https_cert_file", "FILE"),
    ("tls_key tls_key_file ssl_key", "https_key_file", "FILE"),
];

/// Words whose value does not carry over: the words, the key or nothing, an example of its value, and the rest of the advice.
const HABITS: &[(&str, &str, &str, &str)] = &[
    ("node_meta meta label tags role", "tag", "K=V", " for the tags of this node"),
    ("encrypt key secret keyring_file gossip_key", "key_file", "FILE", ", with the key in that file"),
    (
        "token http_token auth_token password",
        "http_token_file",
        "FILE",
        " for one token with all rights, or the table [tokens] for limited ones",
    ),
    ("client client_addr http_addr http_port api rpc_addr", "http", "127.0.0.1:8500", " for the API"),
    ("ui ui_config dashboard", "http", "127.0.0.1:8500", ", which also serves the dashboard at /ui/"),
    (
        "tls ssl https_addr https_port http_tls",
        "https",
        "127.0.0.1:8501",
        ", with https_cert_file and https_key_file",
    ),
    ("verify_incoming ca_file", "https_client_ca_file", "FILE", " to require client certificates"),
    ("dns_port dns_addr", "dns", "127.0.0.1:8600", ""),
    ("prometheus telemetry metrics_addr metrics_port", "metrics", "private:9946", ""),
    (
        "port ports listen address addresses addr host serf_lan_port",
        "bind",
        "ADDR:PORT",
        " for gossip; http and dns have their own",
    ),
    ("verbose v vv debug", "log_level", "debug", ""),
    ("quiet q", "log_level", "error", ""),
    ("json log_json", "log_format", "json", ""),
    ("insecure plaintext no_encrypt no_encryption", "allow_plaintext", "", ""),
    (
        "server bootstrap bootstrap_expect",
        "",
        "",
        "omit it: there are no servers, and every agent can be joined",
    ),
    ("id node_id", "", "", "omit it: the agent generates its ID"),
    ("persist", "", "", "omit it: the agent keeps its state by default"),
    (
        "join_wan retry_join_wan start_join_wan",
        "",
        "",
        "clusters are connected by [[link]] tables (docs/operations/links.md)",
    ),
    ("acl", "", "", "[access] and [tokens] restrict the API (docs/operations/access.md)"),
    (
        "d daemon detach background pid_file",
        "",
        "",
        "the agent stays in the foreground: run it under systemd (docs/production.md)",
    ),
    ("log_file logfile syslog enable_syslog", "", "", "the agent logs to standard error: redirect that"),
];

fn normalized(name: &str) -> String {
    name.to_ascii_lowercase().replace('-', "_")
}

fn lists(words: &str, name: &str) -> bool {
    words.split(' ').any(|word| word == name)
}

/// The advice for a word of the tables. `written` shows a key with its value.
fn for_habit(name: &str, written: impl Fn(&str, &str) -> String) -> Option<String> {
    let synonyms = SYNONYMS.iter().map(|&(words, key, value)| (words, key, value, ""));
    let (_, key, value, rest) =
        synonyms.chain(HABITS.iter().copied()).find(|(words, ..)| lists(words, name))?;
    Some(if key.is_empty() { rest.to_owned() } else { format!("use {}{rest}", written(key, value)) })
}

/// The candidates that are nearest to `name` if it has a typing error, or else those that it abbreviates by whole words.
fn corrections<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut ranked: Vec<(usize, &str)> =
        candidates.map(|key| (strsim::damerau_levenshtein(name, key), key)).collect();
    ranked.sort_unstable();
    ranked.dedup();
    let least = ranked.first().map_or(0, |(distance, _)| *distance);
    if least <= 1 + usize::from(name.len() >= 10) {
        ranked.retain(|(distance, _)| *distance == least);
    } else {
        let has_word = |key: &str, word: &str| {
            key.split('_').any(|own| own.trim_end_matches('s') == word.trim_end_matches('s'))
        };
        ranked.retain(|(_, key)| name.split('_').all(|word| has_word(key, word)));
    }
    ranked.into_iter().take(3).map(|(_, key)| key).collect()
}

fn did_you_mean(names: &[&str], written: impl Fn(&str) -> String) -> Option<String> {
    let names: Vec<String> = names.iter().map(|name| written(name)).collect();
    (!names.is_empty()).then(|| format!("did you mean {}?", names.join(" or ")))
}

fn as_line(key: &str, value: &str) -> String {
    if value.is_empty() { format!("`{key} = true`") } else { format!("`{key} = {value:?}`") }
}

fn as_variable(key: &str) -> String {
    format!("SHOAL_{}", key.to_uppercase())
}

/// The advice for an unknown key of a file.
pub(super) fn for_key(name: &str) -> Option<String> {
    let name = normalized(name);
    for_habit(&name, as_line).or_else(|| did_you_mean(&corrections(&name, all_keys()), str::to_owned))
}

/// The advice for an unknown variable, without its prefix.
pub(super) fn for_variable(name: &str) -> Option<String> {
    let written = |key: &str, value: &str| {
        format!("{}={}", as_variable(key), if value.is_empty() { "true" } else { value })
    };
    for_habit(name, written).or_else(|| did_you_mean(&corrections(name, all_keys()), as_variable))
}

/// The advice for an unknown flag of the agent, which has these `flags`. If the flag can simply be replaced, also returns the
/// words for that: the name of a flag, or a flag with `{}` for the value.
pub fn flag_hint(name: &str, flags: &[&str]) -> Option<(String, Option<String>)> {
    let name = normalized(name);
    let flag_of = |key: &str| flags.iter().copied().find(|flag| normalized(flag) == key);
    if let Some(key) = known(&name).filter(|key| flag_of(key).is_none()) {
        let advice = format!(
            "the setting {key} has no flag: put it into a file for `--config FILE`, or set {}",
            as_variable(key)
        );
        return Some((advice, None));
    }
    let written = |key: &str, value: &str| match flag_of(key) {
        Some(flag) => format!("`{}`", format!("--{flag} {value}").trim_end()),
        None => format!("{} in a file for `--config FILE`", as_line(key, value)),
    };
    if let Some(advice) = for_habit(&name, written) {
        let replacement =
            SYNONYMS.iter().find(|(words, ..)| lists(words, &name)).and_then(|(_, key, value)| {
                Some(format!(
                    "--{} {}{{}}",
                    flag_of(key)?,
                    value.trim_end_matches(|c: char| c.is_ascii_uppercase())
                ))
            });
        return Some((advice, replacement));
    }
    let candidates: Vec<String> =
        all_keys().map(normalized).chain(flags.iter().map(|flag| normalized(flag))).collect();
    let near = corrections(&name, candidates.iter().map(String::as_str));
    let advice = did_you_mean(&near, |key| {
        flag_of(key).map_or(format!("the setting {key}"), |flag| format!("`--{flag}`"))
    })?;
    Some((advice, if let [only] = near[..] { flag_of(only).map(str::to_owned) } else { None }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_lead_from_unknown_words_to_settings() {
        for (words, key) in
            SYNONYMS.iter().map(|row| (row.0, row.1)).chain(HABITS.iter().map(|row| (row.0, row.1)))
        {
            assert!(key.is_empty() || known(key).is_some(), "{key}");
            assert!(words.split(' ').all(|word| known(word).is_none()), "{words}");
        }
    }

    #[test]
    fn setting_without_a_flag_never_leads_to_the_flag_of_another() {
        for key in all_keys() {
            let others: Vec<&str> = all_keys().filter(|other| *other != key).collect();
            let (advice, replacement) = flag_hint(key, &others).unwrap();
            assert!(advice.contains(&as_variable(key)) && replacement.is_none(), "{advice}");
        }
    }

    #[test]
    fn swapped_letters_are_corrected_but_an_added_word_is_never_dropped() {
        for key in all_keys() {
            for at in 1..key.len() {
                let mut typed = key.as_bytes().to_vec();
                typed.swap(at - 1, at);
                assert!(corrections(str::from_utf8(&typed).unwrap(), all_keys()).contains(&key), "{key}");
            }
            for typed in
                [format!("not_{key}"), format!("disable_{key}"), format!("tls_{key}"), format!("{key}_off")]
            {
                assert!(!corrections(&typed, all_keys()).contains(&key), "{typed}");
            }
        }
    }
}
