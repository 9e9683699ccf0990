//! The addresses of the API and of DNS, and the certificates of the API.
//!
//! Shoal never listens at an address that other hosts can reach unless Consul did. Its API needs a token there, which
//! Consul's clients do not have, so it moves to loopback unless client certificates are all that guards Consul's,
//! or the operator names the networks to [trust](super::trust).

use super::host::{ConsulAddress, ConsulHost, ExpandedAddresses};
use super::trust::{TrustedAccess, restriction_of};
use super::{ApiAccess, ConsulSettings, ListenerOptions, ShoalFile};
use std::net::{IpAddr, Ipv4Addr};

/// Lower ports need `CAP_NET_BIND_SERVICE`.
const UNPRIVILEGED_PORT_MIN: u16 = 1024;
/// Beginnings of the keys with which Consul can refuse a caller that has a valid certificate.
const CALLER_RULES: &[&str] =
    &["acl", "auto_config", "http_config.block_endpoints", "http_config.allow_write_http_from"];
const HTTP_REMEDY: &str = "To keep it, pass --trust NETWORK for each of their networks (docs/consul/nomad.md#containers). If \
    Consul has ACLs, give them tokens, and set http and http_allow_remote in another file (docs/operations/access.md#require-a-token)";
const HTTPS_REMEDY: &str = "To keep it, change https, and set http_allow_remote with tokens or http_trusted_networks \
    (docs/operations/access.md)";
const DNS_REMEDY: &str = "Give them a resolver that forwards to Shoal (docs/integrations/containers.md#look-up-services-from-a-container)";

/// One of Consul's listeners whose port is not turned off.
#[derive(Debug)]
pub(super) struct ConsulListener {
    /// `dns`, `http` or `https`.
    pub(super) name: &'static str,
    pub(super) port: u16,
    /// The key from which it has its addresses.
    pub(super) key: String,
    pub(super) at: ExpandedAddresses,
}

impl ConsulListener {
    /// Takes `client_addr`, and the addresses and ports of the listeners.
    pub(super) fn take_all(consul: &mut ConsulSettings, host: &ConsulHost) -> Result<Vec<Self>, String> {
        // An empty one turns the listeners off.
        let client_addr =
            consul.text_or_empty("client_addr")?.unwrap_or_else(|| Ipv4Addr::LOCALHOST.to_string());
        let mut all = Vec::new();
        for (name, default_port) in [("dns", 8600), ("http", 8500), ("https", -1)] {
            let mut key = format!("addresses.{name}");
            let mut at = host.expand(&consul.text(&key)?.unwrap_or_default());
            if at.is_empty() {
                key = "client_addr".to_owned();
                at = host.expand(&client_addr);
            }
            let port = consul.number(&format!("ports.{name}"))?.unwrap_or(default_port);
            if port > 0 {
                let port = port
                    .try_into()
                    .map_err(|_| format!("ports.{name} = {port}: expected at most {}", u16::MAX))?;
                all.push(Self { name, port, key, at });
            }
        }
        Ok(all)
    }

    pub(super) fn uses_port(&self) -> bool {
        !self.at.addresses.is_empty() || self.at.is_incomplete
    }

    /// The one address that Shoal gets.
    fn choose(&self, may_be_remote: bool) -> ConsulAddress {
        let all = || self.at.addresses.iter();
        // Shoal's DNS server needs a specific address.
        let wildcard = all().find(|address| address.ip.is_unspecified() && self.name != "dns");
        let loopback = all().find(|address| address.ip.is_loopback());
        let specific = all().find(|address| !address.ip.is_unspecified());
        let chosen = if may_be_remote { wildcard.or(loopback).or(specific) } else { loopback };
        chosen.cloned().unwrap_or_else(|| ConsulAddress::fixed(Ipv4Addr::LOCALHOST))
    }

    /// Says who loses access if Shoal listens only on `chosen`.
    fn lost_access(&self, chosen: IpAddr) -> Option<String> {
        let is_lost = |address: &ConsulAddress| !address.ip.is_loopback() && address.ip != chosen;
        if chosen.is_unspecified() || !(self.at.is_incomplete || self.at.addresses.iter().any(is_lost)) {
            return None;
        }
        let (protocol, remedy) = match self.name {
            "dns" => ("DNS", DNS_REMEDY),
            "http" => ("HTTP", HTTP_REMEDY),
            _ => ("HTTPS", HTTPS_REMEDY),
        };
        let serves = if self.at.is_incomplete { "may serve" } else { "serves" };
        Some(format!(
            "{}: Consul {serves} {protocol} beyond loopback, but Shoal will listen only on {chosen}, so containers and \
             other hosts lose access at the port swap. {remedy}.",
            self.key
        ))
    }

    /// Returns the warning about callers that lose or gain access, which also matters before Shoal has listeners.
    fn translate(
        &self,
        consul: &mut ConsulSettings,
        trusted: Option<&TrustedAccess>,
        file: &mut ShoalFile,
    ) -> Result<Option<String>, String> {
        let Self { name, port, key, at } = self;
        if let Some(doubt) = at.doubt {
            file.comment(&format!("{key}: {doubt}. Check the setting {name}."));
        }
        for socket in &at.sockets {
            file.comment(&format!(
                "{key}: programs that use Consul's {socket} have to use Shoal's socket (the setting socket)."
            ));
        }
        if !self.uses_port() {
            return Ok(None);
        }
        let mut may_be_remote = *name == "dns";
        if *name == "https" {
            let Some(certificates) = ApiCertificates::take(consul, file)? else { return Ok(None) };
            let has_rules =
                consul.remaining().any(|(key, _)| CALLER_RULES.iter().any(|start| key.starts_with(start)));
            may_be_remote = certificates.client_ca.is_some() && !has_rules;
            certificates.write(file);
        }
        let (ConsulAddress { ip, rule }, warning) = match trusted {
            Some(trusted) if *name == "http" => {
                trusted.write(file);
                (trusted.address.clone(), trusted.warning.clone())
            }
            _ => {
                let chosen = self.choose(may_be_remote);
                let warning = self.lost_access(chosen.ip);
                (chosen, warning)
            }
        };
        if warning.is_none() && !ip.is_unspecified() && at.addresses.iter().any(|address| address.ip != ip) {
            file.comment(&format!(
                "{key}: Consul serves {name} at other addresses than {rule}. Shoal listens on one address."
            ));
        }
        if *name == "https" && !ip.is_loopback() {
            file.comment(&format!("{key}: other hosts with a certificate can use the whole API, over one IP version. List other names of this host in http_hosts."));
            file.set("http_allow_remote", true);
        }
        if *port < UNPRIVILEGED_PORT_MIN {
            file.warn(format!(
                "ports.{name}: the agent exits unless it may bind port {port}, and the packaged unit may not. Grant it CAP_NET_BIND_SERVICE (docs/consul/migrating.md, step 3)."
            ));
        }
        file.set(
            name,
            if rule.contains(':') { format!("[{rule}]:{port}") } else { format!("{rule}:{port}") },
        );
        Ok(warning)
    }
}

pub(super) fn translate(
    consul: &mut ConsulSettings,
    host: &ConsulHost,
    options: &ListenerOptions,
    file: &mut ShoalFile,
) -> Result<(), String> {
    let listeners = ConsulListener::take_all(consul, host)?;
    let http = listeners.iter().find(|listener| listener.name == "http");
    let trusted = match &options.trusted[..] {
        [] => None,
        networks => Some(TrustedAccess::new(networks, http, consul, host)?),
    };
    let mut discarded = ShoalFile::default();
    let settings = if options.omit { &mut discarded } else { &mut *file };
    if http.is_none() {
        settings.comment("ports.http: plain HTTP is turned off, and stays off in Shoal.");
    }
    let mut warnings = Vec::new();
    for listener in &listeners {
        warnings.extend(listener.translate(consul, trusted.as_ref(), settings)?);
    }
    let has_api = listeners.iter().any(|listener| listener.name != "dns" && listener.uses_port());
    match (options.access, restriction_of(consul)) {
        _ if options.omit || !has_api => {}
        (Some(ApiAccess::Open), _) | (None, None) => {}
        (Some(ApiAccess::Tokens), _) => file.set("http_require_token", true),
        (None, Some(key)) => {
            let question = format!(
                "{key}: Consul restricts its callers, and Shoal does not enforce that, so this file closes the API. Before you swap \
                 the ports, repeat the command with --access tokens if the callers have tokens in Shoal, or with --access open to admit \
                 everybody whom [access] does not exclude (docs/consul/migrating.md#decide-on-access)"
            );
            file.comment(&question);
            file.set("http_require_token", true);
            file.undecided = Some(question);
        }
    }
    if options.omit {
        file.comment("Without --no-listeners, this command also prints the API and DNS addresses.");
    }
    warnings.into_iter().for_each(|warning| file.warn(warning));
    Ok(())
}

/// The files of the API over TLS.
struct ApiCertificates {
    cert: String,
    key: String,
    /// Set if clients need a certificate.
    client_ca: Option<String>,
}

impl ApiCertificates {
    /// Returns `None`, with a comment, if a file is not named.
    fn take(consul: &mut ConsulSettings, file: &mut ShoalFile) -> Result<Option<Self>, String> {
        let verifies = verifies_clients(consul, file)?;
        let mut path = |key: &str| -> Result<Option<String>, String> {
            let default = consul.renamed(key, &format!("tls.defaults.{key}"), ConsulSettings::text)?;
            Ok(consul.text(&format!("tls.https.{key}"))?.or(default))
        };
        let (cert, key, ca) = (path("cert_file")?, path("key_file")?, path("ca_file")?);
        let Some((cert, key)) = cert.zip(key) else {
            file.comment("ports.https: omitted, because Consul's files name no cert_file and key_file. Set https, https_cert_file and https_key_file, and https_client_ca_file for verify_incoming.");
            return Ok(None);
        };
        if verifies && ca.is_none() {
            file.comment("ports.https: omitted, because verify_incoming has no ca_file. Set https, https_cert_file, https_key_file and https_client_ca_file.");
            return Ok(None);
        }
        Ok(Some(Self { cert, key, client_ca: if verifies { ca } else { None } }))
    }

    fn write(self, file: &mut ShoalFile) {
        file.comment("The agent's user must be able to read these files.");
        file.set("https_cert_file", self.cert);
        file.set("https_key_file", self.key);
        if let Some(ca) = self.client_ca {
            file.set("https_client_ca_file", ca);
        }
    }
}

/// Before Consul 1.12, either of the two old keys turns verification on. Since then they are other names for keys in
/// the block `tls`, where the one for HTTPS overrides the default.
fn verifies_clients(consul: &mut ConsulSettings, file: &mut ShoalFile) -> Result<bool, String> {
    let needs_1_12 = consul.has_section("tls");
    let mut flag = |old, new| consul.renamed(old, new, ConsulSettings::optional_flag);
    let default = flag("verify_incoming", "tls.defaults.verify_incoming")?.unwrap_or(false);
    let verifies = flag("verify_incoming_https", "tls.https.verify_incoming")?.unwrap_or(default);
    if default && !verifies && !needs_1_12 {
        file.comment("verify_incoming_https: false overrides verify_incoming only since Consul 1.12. With such a version, remove https_client_ca_file, and keep https on loopback.");
        return Ok(true);
    }
    Ok(verifies)
}
