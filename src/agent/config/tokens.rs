//! Whether callers over TCP need a token, which tokens are valid, and who needs none.

use super::{ConfigFault, Origin, Place, RawConfig, Remark};
use crate::host::subnet::Subnet;
use crate::node::files;
use crate::serve::api::access::Token;
use crate::serve::api::access::policy::TokenMode;
use crate::serve::api::access::tokens::{NamedTokens, TokenName};
use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

pub(in crate::agent) const REQUIRE_TOKEN: &str = "http_require_token";
const SHARED: &str = "http_token_file";
const NAMED: &str = "tokens";
const TRUSTED: &str = "http_trusted_networks";

const TOKEN_WANT: &str =
    "a file that others cannot read, with a token of 16 to 512 visible ASCII characters on one line";
const TABLE_WANT: &str =
    r#"a table of names, each with the path of a file, such as monitor = "/etc/shoal/monitor.token""#;
const FILE_WANT: &str = "a file with a secret of 16 to 512 visible ASCII characters on each line";
const TRUSTED_WANT: &str = r#"a list of networks or IP addresses, such as ["172.16.0.0/12", "10.0.0.5"]"#;
/// Each request over TCP is compared with all secrets.
const SECRETS_MAX: usize = 256;
/// Maximum size of a token file in bytes: a token and white space around it.
const TOKEN_FILE_BYTES_MAX: usize = 4_096;
/// RFC 1918, RFC 6598, RFC 4193, loopback and link-local.
const PRIVATE_NETWORKS: [&str; 9] = [
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "fc00::/7",
    "fe80::/10",
    "::1/128",
];

#[derive(Debug, Clone, Default)]
pub(super) struct TokenConfig {
    pub(super) mode: TokenMode,
    /// The setting, as opposed to the mode in effect.
    pub(super) is_always_required: bool,
    /// Whether `http_token_file` is set, or was since the start. It also guards the token of `consul_token_file`.
    pub(super) has_token_file: bool,
    pub(super) accepts_query: bool,
    files: Vec<TokenFile>,
    pub(super) trusted: Vec<Subnet>,
    pub(super) remarks: Vec<Remark>,
}

#[derive(Debug, Clone)]
struct TokenFile {
    /// `None` for `http_token_file`.
    name: Option<TokenName>,
    /// Where the configuration names the file.
    origin: Origin,
    path: PathBuf,
    /// Several during a rotation, and none if the file was emptied.
    secrets: Vec<Token>,
}

/// Secrets that are to be revoked, each with the key of its file.
pub(in crate::agent) struct RemovedTokens(Vec<(String, Token)>);

impl TokenConfig {
    /// `granted` are the names of the tokens in `[access]`.
    pub(super) fn from_raw(raw: &RawConfig, granted: &BTreeSet<&str>) -> Result<Self, ConfigFault> {
        let mut config = Self {
            is_always_required: raw.flag(REQUIRE_TOKEN)?,
            accepts_query: raw.flag("http_token_in_query")?,
            ..Self::default()
        };
        if let Some(path) =
            raw.parsed(SHARED, "a path", |text| (!text.is_empty()).then(|| PathBuf::from(text)))?
        {
            let secret = match read_secrets(SHARED, &path)? {
                Some(text) if text.is_empty() => None,
                text => {
                    Some(text.as_deref().and_then(Token::new).ok_or_else(|| raw.fault(SHARED, TOKEN_WANT))?)
                }
            };
            let secrets = secret.into_iter().collect();
            config.has_token_file = true;
            config.files.push(TokenFile { name: None, origin: raw.origin(SHARED), path, secrets });
        }
        for (name, path) in raw.table(NAMED, TABLE_WANT)?.into_iter().flatten() {
            config.add_named(raw, name, path.as_str().map(Path::new))?;
        }
        for text in raw.texts(TRUSTED, TRUSTED_WANT)? {
            config
                .trusted
                .push(Subnet::parse_or_address(&text).ok_or_else(|| raw.fault(TRUSTED, TRUSTED_WANT))?);
        }
        let restricts = !config.files.is_empty() || !granted.is_empty() || !config.trusted.is_empty();
        if config.is_always_required || restricts {
            config.mode = TokenMode::Required;
        }
        let warnings = config.warnings(granted);
        config.remarks.extend(warnings.into_iter().map(|text| Remark::new(text, false)));
        Ok(config)
    }

    fn add_named(&mut self, raw: &RawConfig, name: &str, path: Option<&Path>) -> Result<(), ConfigFault> {
        let (key, origin) = (format!("{NAMED}.{name}"), raw.origin_inside(NAMED, 0, name));
        let fault = |want: &str| ConfigFault::Value {
            origin: origin.clone(),
            key: key.clone(),
            value: path.map_or("***".to_owned(), |path| format!("{:?}", files::path_of_secret(path))),
            want: want.to_owned(),
        };
        let name = TokenName::new(name).ok_or_else(|| fault(TokenName::WANT))?;
        let path = path.filter(|path| path.exists() || super::raw::known(name.as_str()).is_none());
        let path = path.ok_or_else(|| fault("the path of a file; settings belong above all tables"))?;
        let text =
            read_secrets(&key, path)?.ok_or_else(|| fault("a file that others cannot read (chmod 0600)"))?;
        let mut secrets = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            match Token::new(line) {
                Some(_) if line.starts_with('#') && line.contains(char::is_alphanumeric) => {
                    let text = format!(
                        "{key}: line {number} of {} looks like a secret, but is a comment: expected a secret that does \
                         not begin with #, or a space after the #",
                        path.display()
                    );
                    self.remarks.push(Remark::new(text, false));
                }
                _ if line.is_empty() || line.starts_with('#') => {}
                None => return Err(fault(FILE_WANT)),
                Some(secret) if self.files.iter().any(|other| other.secrets.contains(&secret)) => {
                    return Err(fault("a secret that no other token has"));
                }
                Some(secret) => secrets.push(secret),
            }
        }
        self.files.push(TokenFile {
            name: Some(name),
            origin: origin.clone(),
            path: path.to_owned(),
            secrets,
        });
        let named = self.files.iter().filter(|file| file.name.is_some());
        if named.map(|file| file.secrets.len()).sum::<usize>() > SECRETS_MAX {
            return Err(fault(&format!("at most {SECRETS_MAX} secrets for all tokens")));
        }
        Ok(())
    }

    /// None of these is an error, so that revoking a token cannot fail.
    fn warnings(&self, granted: &BTreeSet<&str>) -> Vec<String> {
        let mut warnings = Vec::new();
        for file in self.files.iter().filter(|file| file.secrets.is_empty()) {
            warnings.push(format!("{} admits nobody: {} has no secret", file.key(), file.path.display()));
        }
        let defined: BTreeSet<&str> =
            self.files.iter().flat_map(|file| &file.name).map(TokenName::as_str).collect();
        for name in defined.difference(granted) {
            warnings.push(format!(
                "tokens.{name} may do nothing: expected a rule in [access] such as read = [\"*\", \"token:{name}\"]"
            ));
        }
        for name in granted.difference(&defined) {
            warnings.push(format!("[access] names \"token:{name}\", which is not in [tokens]"));
        }
        for network in self.trusted.iter().filter(|network| !is_private(**network)) {
            warnings.push(format!(
                "{TRUSTED}: {network} has public addresses, whose callers can read and register without a token: \
                 expected a private network"
            ));
        }
        warnings
    }

    /// Warns if no program of this host can use `http` on loopback.
    pub(super) fn check_loopback(&mut self, raw: &RawConfig, http: &Place) {
        let loopback: IpAddr = match http.ip() {
            Some(ip) if ip.is_loopback() => ip,
            Some(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Ipv4Addr::LOCALHOST.into(),
            Some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => Ipv6Addr::LOCALHOST.into(),
            _ => return,
        };
        let is_admitted = |network: &Subnet| network.contains(loopback) || network.ip.is_loopback();
        // Variables configure an agent in a container, whose loopback has no other programs.
        let is_in_container = matches!(raw.origin(TRUSTED), Origin::Variable(_));
        if self.files.is_empty()
            && !self.trusted.is_empty()
            && !self.trusted.iter().any(is_admitted)
            && !is_in_container
        {
            let text = format!(
                "{TRUSTED} omits loopback and no token exists, so programs on this host, such as Nomad, get status 403 at \
                 http = \"{http}\": expected \"{loopback}\" in the list"
            );
            self.remarks.push(Remark::new(text, false));
        }
    }

    /// Keeps the requirements of the running agent, so that a revocation admits nobody.
    pub(super) fn keep_requirements(&mut self, running: &Self) {
        if running.mode == TokenMode::Required {
            self.mode = TokenMode::Required;
        }
        self.has_token_file |= running.has_token_file;
    }

    /// The token of `http_token_file`.
    pub(super) fn shared(&self) -> Option<&Token> {
        self.files.iter().find(|file| file.name.is_none())?.secrets.first()
    }

    pub(super) fn named(&self) -> NamedTokens {
        let mut named = Vec::new();
        for file in &self.files {
            named.extend(file.secrets.iter().filter_map(|secret| Some((file.name?, secret.clone()))));
        }
        NamedTokens(named)
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().map(|file| file.path.as_path())
    }

    /// The secrets that are known to be gone. `raw` may lack the files that could not be read.
    pub(super) fn removed(&self, raw: &RawConfig) -> RemovedTokens {
        let mut removed = Vec::new();
        for file in &self.files {
            let Some(text) = file.current_text(raw) else { continue };
            let is_gone = |secret: &&Token| !text.lines().any(|line| secret.is(line.trim().as_bytes()));
            removed.extend(file.secrets.iter().filter(is_gone).map(|secret| (file.key(), secret.clone())));
        }
        RemovedTokens(removed)
    }

    pub(super) fn revoke(&mut self, removed: &RemovedTokens) {
        for file in &mut self.files {
            file.secrets.retain(|secret| removed.0.iter().all(|(_, gone)| gone != secret));
        }
    }

    pub(super) fn shared_path(&self) -> Option<&Path> {
        Some(&self.files.iter().find(|file| file.name.is_none())?.path)
    }

    /// The table `tokens`, unless it is empty.
    pub(super) fn show_named(&self) -> Option<toml::Table> {
        let entry =
            |file: &TokenFile| Some((file.name?.as_str().to_owned(), file.path.display().to_string().into()));
        Some(self.files.iter().filter_map(entry).collect::<toml::Table>()).filter(|named| !named.is_empty())
    }
}

impl TokenFile {
    fn key(&self) -> String {
        self.name.map_or(SHARED.to_owned(), |name| format!("{NAMED}.{}", name.as_str()))
    }

    /// The text that has this token's secrets now. It is empty if the token or its file was removed, and `None` if unknown.
    fn current_text(&self, raw: &RawConfig) -> Option<String> {
        let key = if self.name.is_some() { NAMED } else { SHARED };
        let mut value = raw.value(key);
        if let (Some(name), Some(toml::Value::Table(table))) = (self.name, value) {
            value = table.get(name.as_str());
        }
        let is_unlisted = value.is_none() && !raw.may_have_missed(&self.origin);
        if is_unlisted {
            return Some(String::new());
        }
        // A mistyped path revokes nothing.
        let listed = value.and_then(toml::Value::as_str).map(Path::new).filter(|path| path.exists());
        match listed.unwrap_or(&self.path) {
            path if matches!(path.try_exists(), Ok(false)) => Some(String::new()),
            path if path.is_file() => read_secrets(key, path).ok()?,
            // A pipe can be read only once.
            _ => None,
        }
    }
}

impl RemovedTokens {
    pub(in crate::agent) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for RemovedTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: BTreeSet<&str> = self.0.iter().map(|(key, _)| key.as_str()).collect();
        write!(f, "the removed secrets of {} were revoked", Vec::from_iter(keys).join(", "))
    }
}

fn is_private(network: Subnet) -> bool {
    let mut private = PRIVATE_NETWORKS.into_iter().filter_map(Subnet::parse);
    private.any(|private| private.bits <= network.bits && private.contains(network.ip))
}

/// Reads a file with one token.
pub(super) fn read_token(raw: &RawConfig, key: &str, path: &Path) -> Result<Token, ConfigFault> {
    read_secrets(key, path)?.as_deref().and_then(Token::new).ok_or_else(|| raw.fault(key, TOKEN_WANT))
}

/// The text of a token file without white space at its end, or `None` if every user of the host can read that text.
fn read_secrets(key: &str, path: &Path) -> Result<Option<String>, ConfigFault> {
    let unreadable = |error: &dyn fmt::Display| ConfigFault::Unreadable {
        path: files::path_of_secret(path),
        error: format!("{error} ({key})"),
    };
    let (about, text) = files::read_input(path, TOKEN_FILE_BYTES_MAX).map_err(|error| unreadable(&error))?;
    let text = text.trim_end();
    if text.is_empty() && !about.is_file() {
        return Err(unreadable(&"it is empty, and not a regular file: a pipe can be read only once"));
    }
    Ok((text.is_empty() || about.permissions().mode() & 0o007 == 0).then(|| text.to_owned()))
}
