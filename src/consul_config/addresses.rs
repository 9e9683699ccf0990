//! The addresses for gossip, the API and DNS. Consul's may be templates of the library go-sockaddr.

use super::{ConsulSettings, ShoalFile, cloud_providers};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

const LOOPBACK: &str = "127.0.0.1";

/// Shoal's word for an address or a template, if it has one.
fn place(text: &str) -> Option<String> {
    let text = text.trim();
    let Some(template) = text.strip_prefix("{{").and_then(|it| it.strip_suffix("}}")) else {
        return text.trim_matches(['[', ']']).parse::<IpAddr>().ok().map(|ip| ip.to_string());
    };
    let words =
        |stage: &str| stage.split_whitespace().map(|it| it.trim_matches(['"', '`']).to_owned()).collect();
    let stages: Vec<Vec<String>> = template.trim_matches('-').split('|').map(words).collect();
    let (mut selected, mut is_private) = (Vec::new(), false);
    for stage in &stages {
        match stage.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["GetPrivateIP" | "GetPrivateInterfaces"] => is_private = true,
            ["GetInterfaceIP", which] | ["include", "name" | "network", which] => {
                selected.push(which.trim_start_matches('^').trim_end_matches('$').to_owned());
            }
            ["GetAllInterfaces"] | ["attr", "address"] | ["limit", "1"] | ["include", "type", "IPv4"] => {}
            _ => return None,
        }
    }
    match &selected[..] {
        [] => is_private.then(|| "private".to_owned()),
        // Anything else is a regular expression.
        [one] => one.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.:/".contains(&b)).then(|| one.clone()),
        _ => None,
    }
}

fn is_unspecified(place: &str) -> bool {
    place.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

fn with_port(place: &str, port: i64) -> String {
    if place.contains(':') { format!("[{place}]:{port}") } else { format!("{place}:{port}") }
}

/// Translates `bind_addr`, `advertise_addr` and the addresses to join.
pub(super) fn gossip(consul: &mut ConsulSettings, file: &mut ShoalFile) -> Result<(), String> {
    let mut translated = |key: &str| -> Result<Option<String>, String> {
        let Some(text) = consul.text(key)? else { return Ok(None) };
        if place(&text).is_none() {
            file.comment(&format!("{key}: Shoal has no word for this template. Name an interface or a network (docs/configuration.md)."));
        }
        Ok(place(&text))
    };
    let (bind, advertise) =
        (translated("serf_lan")?.or(translated("bind_addr")?), translated("advertise_addr")?);
    match (bind, advertise) {
        (bind, None) => {
            file.set("bind", bind.filter(|it| !is_unspecified(it)).unwrap_or_else(|| "private".to_owned()))
        }
        (bind, Some(advertise)) => {
            file.set("bind", bind.unwrap_or_else(|| "0.0.0.0".to_owned()));
            file.set("advertise", advertise);
        }
    }
    let mut join = Vec::new();
    for text in [consul.texts("retry_join")?, consul.texts("start_join")?].concat() {
        let translated = if text.contains('=') {
            cloud_providers::program(&text)
        } else {
            // The port is Consul's.
            let host = match text.parse::<SocketAddr>() {
                Ok(addr) => addr.ip().to_string(),
                Err(_) if text.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok() => {
                    text.trim_matches(['[', ']']).to_owned()
                }
                Err(_) => text.split(':').next().unwrap_or_default().to_owned(),
            };
            crate::model::is_host(&host).then_some(host)
        };
        match translated {
            Some(one) if join.contains(&one) => {}
            Some(one) => join.push(one),
            None => file.comment("retry_join: one entry is no address and has no recipe. Write a join program for it (docs/autoscaling.md)."),
        }
    }
    if join.iter().any(|it| it.starts_with("exec=")) {
        file.comment("The provider's tool must be installed, and takes its credentials from the agent's environment (docs/autoscaling.md).");
    }
    if join.is_empty() {
        file.comment("Set join to the addresses of a few hosts with Shoal.");
    } else {
        file.comment("Some of these hosts must run Shoal too.");
        file.set("join", join);
    }
    Ok(())
}

/// Translates `client_addr`, `addresses`, `ports` and the certificates of the API.
pub(super) fn listeners(consul: &mut ConsulSettings, file: &mut ShoalFile) -> Result<(), String> {
    let client_addr = consul.text("client_addr")?;
    for (key, usual_port) in [("dns", 8600), ("http", 8500), ("https", -1)] {
        let given = consul.text(&format!("addresses.{key}"))?.or_else(|| client_addr.clone());
        let port = consul.number(&format!("ports.{key}"))?.unwrap_or(usual_port);
        if port <= 0 {
            continue;
        }
        let all = split(given.as_deref().unwrap_or(LOOPBACK));
        if let Some(path) = all.iter().find_map(|it| it.strip_prefix("unix://")) {
            file.comment(&format!("{key}: programs that use Consul's Unix socket {path} have to use Shoal's (the setting socket)."));
        }
        let places: Vec<Option<String>> =
            all.iter().filter(|it| !it.starts_with("unix://")).map(|it| place(it)).collect();
        // Shoal's listeners have one address, and its API needs a token on any other than loopback.
        let specific = || places.iter().flatten().filter(|it| !is_unspecified(it));
        let chosen =
            specific().find(|it| crate::model::is_loopback(it)).or_else(|| specific().find(|_| key == "dns"));
        let chosen = chosen.map_or(LOOPBACK, String::as_str);
        if places.iter().any(|it| it.as_deref() != Some(chosen)) {
            let more = if key == "dns" { "" } else { ", and set http_allow_remote and http_token_file" };
            file.comment(&format!(
                "{key}: Consul also serves other hosts or containers. Shoal listens at one address: for them, change it{more}."
            ));
        }
        if places.is_empty() || (key == "https" && !certificates(consul, file)?) {
            continue;
        }
        file.set(key, with_port(chosen, port));
    }
    Ok(())
}

/// Splits at the spaces outside of templates.
fn split(text: &str) -> Vec<String> {
    let (mut all, mut depth) = (vec![String::new()], 0_i32);
    for c in text.chars() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match all.last_mut() {
            Some(last) if depth > 0 || !c.is_whitespace() => last.push(c),
            _ => all.push(String::new()),
        }
    }
    all.retain(|it| !it.is_empty());
    all
}

/// Returns false if there is no certificate.
fn certificates(consul: &mut ConsulSettings, file: &mut ShoalFile) -> Result<bool, String> {
    let mut most_specific = |key: &str| -> Result<Option<String>, String> {
        let all = [
            consul.text(&format!("tls.https.{key}"))?,
            consul.text(&format!("tls.defaults.{key}"))?,
            consul.text(key)?,
        ];
        Ok(all.into_iter().flatten().next())
    };
    let (cert, key, ca) =
        (most_specific("cert_file")?, most_specific("key_file")?, most_specific("ca_file")?);
    let defaults = consul.optional_flag("tls.defaults.verify_incoming")?;
    let legacy = consul.flag("verify_incoming")? | consul.flag("verify_incoming_https")?;
    let verifies = consul.optional_flag("tls.https.verify_incoming")?.or(defaults).unwrap_or(legacy);
    let Some((cert, key)) = cert.zip(key).filter(|_| !verifies || ca.is_some()) else {
        file.comment("https: needs https_cert_file and https_key_file, and https_client_ca_file for verify_incoming. Consul's files do not name all of them.");
        return Ok(false);
    };
    file.comment("The agent's user must be able to read these files.");
    file.set("https_cert_file", cert);
    file.set("https_key_file", key);
    if let Some(ca) = ca.filter(|_| verifies) {
        file.set("https_client_ca_file", ca);
    }
    Ok(true)
}
