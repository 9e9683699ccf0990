//! The access rules of the API in the agent's configuration.
//!
//! The names of users and groups are resolved when the configuration is read. [`Access`] applies the rules.

use super::consul::ConsulConfig;
use super::https::HttpsConfig;
use super::tokens::TokenConfig;
use super::{ConfigFault, Origin, Place, RawConfig, Remark};
use crate::host::outbound::OwnCertificate;
use crate::model::NodeName;
use crate::serve::api::ReloadedParts;
use crate::serve::api::access::policy::{AccessPolicy, TokenMode};
use crate::serve::api::access::tokens::TokenName;
use crate::serve::api::access::{Access, Allowed, Principal, Rules};
use nix::unistd::{Group, User};
use std::collections::BTreeSet;
use std::path::Path;

const HTTP_WANT: &str = "a loopback address with a port, such as 127.0.0.1:8500; another address needs \
                         http_allow_remote (--http-allow-remote), and http_token_file (--http-token-file), [tokens], \
                         http_require_token or http_trusted_networks";
const XDS_WANT: &str = "a loopback address with a port, such as 127.0.0.1:8502; another address needs \
                        http_allow_remote (--http-allow-remote), and http_token_file (--http-token-file), [tokens], \
                         http_require_token or http_trusted_networks";
const HOSTS_WANT: &str = "a host name of this agent, or \".example.com\" for all names below a domain, without \
                          a port (or a list of them)";
const ACCESS_WANT: &str = "a table with read, register, administer, callers and consul";
const ALLOWED_WANT: &str =
    "a list of users of this host (names or numbers), \"@GROUP\", \"token:NAME\", \"tcp\" or \"*\"";
const PATTERN_WANT: &str = r#"a table of service names or prefixes such as "web-*", each with "#;

/// The configured access.
#[derive(Debug, Clone, Default)]
pub(in crate::agent) struct AccessConfig {
    pub(super) http: Option<Place>,
    pub(super) https: Option<HttpsConfig>,
    pub(super) xds: Option<Place>,
    pub(super) allow_remote: bool,
    pub(super) tokens: TokenConfig,
    pub(super) hosts: Vec<String>,
    /// Names of this agent that are always accepted as `Host`.
    pub(super) own_names: Vec<String>,
    pub(super) rules: Rules,
    pub(super) consul: ConsulConfig,
    pub(super) consul_rule: Option<Allowed>,
    pub(super) callers_rule: Option<Allowed>,
}

impl AccessConfig {
    pub(super) fn from_raw(raw: &RawConfig) -> Result<Self, ConfigFault> {
        let allow_remote = raw.flag("http_allow_remote")?;
        let (rules, [consul_rule, callers_rule]) = rules(raw)?;
        let mut tokens = TokenConfig::from_raw(raw, &granted_tokens(&rules, [&consul_rule, &callers_rule]))?;
        let has_token = tokens.mode == TokenMode::Required;
        let safe = |place: &Place| place.is_loopback() || (allow_remote && has_token);
        let http = raw.parsed("http", HTTP_WANT, |s| Place::parse(s, None).filter(safe))?;
        if let Some(http) = &http {
            tokens.check_loopback(raw, http);
        }
        let xds = raw.parsed("xds", XDS_WANT, |s| Place::parse(s, None).filter(safe))?;
        let hosts = raw.texts("http_hosts", HOSTS_WANT)?;
        let hosts = hosts.iter().map(|h| host(h).ok_or_else(|| raw.fault("http_hosts", HOSTS_WANT)));
        let hosts = hosts.collect::<Result<_, _>>()?;
        let consul = ConsulConfig::from_raw(raw)?;
        Ok(Self {
            http,
            https: HttpsConfig::from_raw(raw, allow_remote, has_token)?,
            xds,
            allow_remote,
            tokens,
            hosts,
            own_names: Vec::new(),
            rules,
            consul,
            consul_rule,
            callers_rule,
        })
    }

    /// Accepts the names of the node and the host, `consul`, which Consul's clients use, and all names in the
    /// agent's own DNS zones. Only this agent and its peers resolve those.
    pub(super) fn know_names(&mut self, node: &NodeName, zones: &[&str]) {
        let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
        let names = ["consul", node.as_str()].map(str::to_owned).into_iter().chain(host);
        let zones = zones.iter().map(|zone| format!(".{}", zone.trim_matches('.')));
        self.own_names = names.chain(zones).map(|name| name.to_lowercase()).collect();
    }

    /// The settings with an address of the API that only the token guards.
    pub(super) fn open_places(&self) -> impl Iterator<Item = (&'static str, &Place)> {
        let https = self.https.as_ref().and_then(HttpsConfig::open_place);
        [("http", self.http.as_ref()), ("https", https)]
            .into_iter()
            .filter_map(|(key, place)| Some((key, place?)))
    }

    /// The files with tokens and certificates.
    pub(super) fn used_files(&self) -> impl Iterator<Item = &Path> {
        let certificates = self.https.iter().flat_map(|https| https.files.paths());
        self.reloaded_files().chain(certificates)
    }

    /// The same without the certificates of `https`, which the server renews by itself.
    pub(super) fn reloaded_files(&self) -> impl Iterator<Item = &Path> {
        self.tokens.paths().chain(self.consul.used_files())
    }

    pub(super) fn remarks(&self) -> impl Iterator<Item = Remark> {
        self.lent_token()
            .into_iter()
            .chain(self.consul.unused_tls())
            .chain(self.tokens.remarks.iter().cloned())
    }

    /// Says who gets the agent's Consul token, unless that needs a secret.
    fn lent_token(&self) -> Option<Remark> {
        if !self.consul.lends_token() || self.tokens.has_token_file {
            return None;
        }
        let callers = match &self.consul_rule {
            Some(allowed) => format!("every caller in access.consul = {:?}", allowed.words),
            None => "every caller of the API".to_owned(),
        };
        let text = format!(
            "consul_token_file: {callers} that sends no token gets the rights of this token at Consul's \
             servers; to limit that, set http_token_file or access.consul"
        );
        Some(Remark::new(text, false))
    }

    /// The certificates that the agent shows to others.
    pub(in crate::agent) fn own_certificates(&self) -> Vec<OwnCertificate> {
        self.https.iter().map(|https| https.files.own()).chain(self.consul.own_certificate()).collect()
    }

    /// Makes a running API follow this configuration.
    pub(in crate::agent) fn apply_to(&self, access: &Access, api: &ReloadedParts) {
        access.set_policy(self.policy());
        api.consul.set(self.consul.servers());
    }

    /// The rules, the tokens and the accepted host names.
    pub(in crate::agent) fn policy(&self) -> AccessPolicy {
        let hosts = self.hosts.iter().chain(&self.own_names).cloned().collect();
        AccessPolicy {
            rules: self.rules.clone(),
            token: self.tokens.shared().cloned(),
            hosts,
            mode: self.tokens.mode,
            has_token_file: self.tokens.has_token_file,
            named: self.tokens.named(),
            accepts_query: self.tokens.accepts_query,
            trusted: self.tokens.trusted.clone(),
            callers: self.callers_rule.clone(),
            consul: self.consul_rule.clone(),
            owner: Some(nix::unistd::geteuid().as_raw()),
        }
    }

    /// Whether a restart with this configuration would admit callers over TCP that need a token in the `running` one.
    pub(in crate::agent) fn would_open(&self, running: &Self) -> bool {
        let listens = self.http.is_some() || self.https.is_some() || self.xds.is_some();
        listens && self.tokens.mode == TokenMode::Ignored && running.tokens.mode == TokenMode::Required
    }

    /// The table `access`, unless it is empty.
    pub(super) fn show_rules(&self) -> Option<toml::Table> {
        let Rules { read, register, administer } = &self.rules;
        let mut rules = toml::Table::new();
        for (key, allowed) in [
            ("read", read),
            ("administer", administer),
            ("callers", &self.callers_rule),
            ("consul", &self.consul_rule),
        ] {
            if let Some(allowed) = allowed {
                rules.insert(key.to_owned(), allowed.words.clone().into());
            }
        }
        if let Some(patterns) = register {
            let patterns: toml::Table =
                patterns.iter().map(|(name, a)| (name.clone(), a.words.clone().into())).collect();
            rules.insert("register".to_owned(), patterns.into());
        }
        (!rules.is_empty()).then_some(rules)
    }
}

/// The names of the tokens that any rule mentions.
fn granted_tokens<'a>(rules: &'a Rules, others: [&'a Option<Allowed>; 2]) -> BTreeSet<&'a str> {
    let Rules { read, register, administer } = rules;
    let of_services = register.iter().flatten().map(|(_, rule)| rule);
    let all = [read, administer].into_iter().chain(others).flatten().chain(of_services);
    all.flat_map(|rule| &rule.words).filter_map(|word| word.strip_prefix(TokenName::PREFIX)).collect()
}

fn host(text: &str) -> Option<String> {
    let text = text.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(text);
    let fits = (1..=253).contains(&text.len())
        && !text.trim_matches('.').is_empty()
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    fits.then(|| text.trim_suffix('.').to_ascii_lowercase())
}

/// The rules, and apart from them `consul` and `callers`.
fn rules(raw: &RawConfig) -> Result<(Rules, [Option<Allowed>; 2]), ConfigFault> {
    let (mut rules, mut consul, mut callers) = (Rules::default(), None, None);
    for (key, value) in raw.table("access", ACCESS_WANT)?.into_iter().flatten() {
        let origin = raw.origin_inside("access", 0, key);
        let key = format!("access.{key}");
        let at = At { origin, key: &key };
        match key.as_str() {
            "access.read" => rules.read = Some(at.allowed(value)?),
            "access.administer" => rules.administer = Some(at.allowed(value)?),
            "access.register" => rules.register = Some(at.patterns(value, raw)?),
            "access.callers" => callers = Some(at.allowed(value)?),
            "access.consul" => consul = Some(at.allowed(value)?),
            _ => return Err(at.fault(value, ACCESS_WANT.to_owned())),
        }
    }
    Ok((rules, [consul, callers]))
}

/// The position of a rule, for errors.
struct At<'a> {
    origin: Origin,
    key: &'a str,
}

impl At<'_> {
    fn fault(&self, value: &toml::Value, want: String) -> ConfigFault {
        let origin = self.origin.clone();
        // A line that was added at the end of a file belongs to the last table.
        let want =
            match self.key.rsplit('.').next().and_then(|name| super::raw::known(name.trim_matches('"'))) {
                Some(setting) => format!("{want}; the setting {setting} belongs above all tables"),
                None => want,
            };
        ConfigFault::Value { origin, key: self.key.to_owned(), value: value.to_string(), want }
    }

    fn patterns(&self, value: &toml::Value, raw: &RawConfig) -> Result<Vec<(String, Allowed)>, ConfigFault> {
        let want = || format!("{PATTERN_WANT}{ALLOWED_WANT}");
        let table = value.as_table().ok_or_else(|| self.fault(value, want()))?;
        let each = table.iter().map(|(pattern, value)| {
            let key = format!("{}.{pattern:?}", self.key);
            let at = At { origin: raw.origin_inside("access", 0, pattern), key: &key };
            let name = pattern.trim_suffix('*');
            if pattern.is_empty() || name.contains('*') {
                return Err(at.fault(value, want()));
            }
            Ok((pattern.to_lowercase(), at.allowed(value)?))
        });
        each.collect()
    }

    fn allowed(&self, value: &toml::Value) -> Result<Allowed, ConfigFault> {
        let one = std::slice::from_ref(value);
        let list = value.as_array().map_or(one, Vec::as_slice);
        let mut allowed = Allowed::default();
        for item in list {
            let word = match item {
                toml::Value::String(text) => text.clone(),
                toml::Value::Integer(number) => number.to_string(),
                _ => return Err(self.fault(value, ALLOWED_WANT.to_owned())),
            };
            allowed
                .principals
                .push(principal(&word).ok_or_else(|| self.fault(value, ALLOWED_WANT.to_owned()))?);
            allowed.words.push(word);
        }
        Ok(allowed)
    }
}

fn principal(word: &str) -> Option<Principal> {
    if let Some(name) = word.strip_prefix(TokenName::PREFIX) {
        return TokenName::new(name).map(Principal::Token);
    }
    match (word, word.strip_prefix('@')) {
        ("*", _) => Some(Principal::Anybody),
        ("tcp", _) => Some(Principal::Tcp),
        (_, Some(name)) => group(name),
        (name, None) => user(name).map(Principal::User),
    }
}

fn user(name: &str) -> Option<u32> {
    name.parse().ok().or_else(|| Some(User::from_name(name).ok()??.uid.as_raw()))
}

/// Returns the principal of a group. The kernel only reports the primary group of a caller, so the members of
/// the group are read as well.
fn group(name: &str) -> Option<Principal> {
    let number = name.parse::<u32>().ok();
    let found = match number {
        Some(gid) => Group::from_gid(gid.into()).ok().flatten(),
        None => Group::from_name(name).ok().flatten(),
    };
    let members = found.iter().flat_map(|g| &g.mem).filter_map(|member| user(member)).collect();
    let gid = number.or_else(|| found.as_ref().map(|g| g.gid.as_raw()))?;
    Some(Principal::Group { gid, members })
}
