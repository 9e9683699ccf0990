//! Who a caller is, and what it may do. These decisions depend only on the configuration and the request.

use super::tokens::{self, Credential, NamedTokens, Requester, TokenName};
use super::{AccessDenial, Allowed, Caller, DenialCause, Rules, TcpConnection, Token};
use crate::host::subnet::Subnet;
use crate::model::phrases::TOKEN_EXPECTED;
use http::request::Parts;
use std::borrow::Cow;

/// What a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission<'a> {
    /// Not even a token. The request only checks whether the agent runs, or gets the dashboard's files, which contain no
    /// data.
    Nothing,
    /// A token if one is required, but no rule.
    Connect,
    Read,
    /// To list callers and their refused requests. Administrators may too.
    Callers,
    /// To stream the log, which shows the catalog, and also callers and their refused requests.
    Log,
    /// To change registrations. The handler then asks for [`Self::Service`], or for [`Self::Administer`] if the change is
    /// about the node.
    Register,
    /// To change at least one service.
    SomeService,
    /// To change the service with this name, or its checks.
    Service(&'a str),
    /// To have the agent run a program as a check, besides the permission to register that check.
    Scripts,
    /// To change the node or its place in the cluster.
    Administer,
    /// To stop the agent, change its membership or configuration, or drain its node or give it a check. Like [`Self::Administer`], but without
    /// a rule it is only for an [operator](Requester::is_operator).
    Steer,
    /// Like [`Self::Steer`], but no rule excludes the agent's user on the Unix socket. That user can send SIGHUP anyway, and
    /// systemd runs `ExecReload` as that user.
    Reload,
    /// Like [`Self::Administer`], on the Unix socket.
    ListKeys,
    /// Like [`Self::ListKeys`], as root or the agent's user.
    ChangeKeys,
    /// Like [`Self::ChangeKeys`], because a remote drain affects any host.
    Drain,
    /// To have the request forwarded to Consul's servers.
    Consul {
        is_read: bool,
    },
}

impl Permission<'_> {
    pub(crate) const fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::Callers | Self::Log | Self::Consul { is_read: true })
    }
}

/// Whether callers over TCP need a token.
///
/// This is no property of the list of tokens, because revoking the last one would then admit everybody.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TokenMode {
    #[default]
    Ignored,
    /// Of everybody outside the trusted networks, even if no token is valid.
    Required,
}

/// Everything that determines access. A reload replaces all of it at once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AccessPolicy {
    pub(crate) rules: Rules,
    /// The token of `http_token_file`.
    pub(crate) token: Option<Token>,
    /// Host names that callers over TCP may use besides IP addresses and localhost, in lower case.
    /// `.example.com` stands for all names below that domain.
    pub(crate) hosts: Vec<String>,
    pub(crate) mode: TokenMode,
    /// Whether `http_token_file` is set, or was since the start. Its token may have been revoked.
    pub(crate) has_token_file: bool,
    pub(crate) named: NamedTokens,
    /// Whether `?token=` counts. It does not by default, because proxies log URLs.
    pub(crate) accepts_query: bool,
    pub(crate) trusted: Vec<Subnet>,
    /// Who may list callers, besides administrators.
    pub(crate) callers: Option<Allowed>,
    /// Who may use Consul's servers.
    pub(crate) consul: Option<Allowed>,
    /// The user id of the agent's process.
    pub(crate) owner: Option<u32>,
}

impl AccessPolicy {
    pub(super) fn identify<'a>(
        &self,
        peer: Caller,
        in_headers: impl Iterator<Item = &'a [u8]>,
        in_query: Option<&'a [u8]>,
    ) -> Requester {
        let (Caller::Tcp(addr), TokenMode::Required) = (peer, self.mode) else {
            return Requester::new(peer, Credential::NotRequired);
        };
        let (mut has_token, mut is_shared) = (in_query.is_some(), false);
        for token in in_headers.chain(if self.accepts_query { in_query } else { None }) {
            if let Some(name) = self.named.name_of(token) {
                return Requester::new(peer, Credential::Named(name));
            }
            has_token = true;
            is_shared |= self.token.as_ref().is_some_and(|shared| shared.is(token));
        }
        let is_trusted = || self.trusted.iter().any(|network| network.contains(addr.ip().to_canonical()));
        let credential = if is_shared {
            Credential::Shared
        } else if !has_token && is_trusted() {
            Credential::TrustedNetwork
        } else {
            Credential::Invalid
        };
        Requester::new(peer, credential)
    }

    /// Whether a caller is root or the agent's user, or has the token of `http_token_file` or a verified client certificate.
    pub(super) fn is_operator(&self, peer: Caller, parts: &Parts) -> bool {
        let is_privileged = |uid| uid == 0 || Some(uid) == self.owner;
        let in_query = tokens::in_query(parts).filter(|_| self.accepts_query);
        let mut sent = tokens::in_headers(&parts.headers).map(Cow::Borrowed).chain(in_query);
        if self.token.as_ref().is_some_and(|token| sent.any(|sent| token.is(&sent))) {
            return true;
        }
        match (peer, parts.extensions.get::<TcpConnection>()) {
            (Caller::Unix { uid, .. }, _) => is_privileged(uid),
            (Caller::Tcp(from), Some(connection)) => {
                connection.has_client_certificate || connection.local_user(from).is_some_and(is_privileged)
            }
            (Caller::Tcp(_), None) | (Caller::Unknown, _) => false,
        }
    }

    pub(super) fn check(&self, caller: Requester, permission: Permission<'_>) -> Result<(), AccessDenial> {
        let rules = &self.rules;
        let is_trusted = caller.credential == Credential::TrustedNetwork;
        let needs_token = |wanted: &str| {
            let why = "http_trusted_networks lets callers without a token only read and register";
            Err(AccessDenial::by_rule(format!("{why}; {caller} wanted {wanted}")))
        };
        match permission {
            Permission::Nothing => Ok(()),
            _ if caller.credential == Credential::Invalid => Err(self.token_denial("")),
            Permission::Connect => Ok(()),
            Permission::Read => require("access.read", rules.read.as_ref(), caller, "to read"),
            Permission::Callers | Permission::Log => {
                let wanted = match permission {
                    Permission::Log => {
                        self.check(caller, Permission::Read)?;
                        "to stream the log, which names callers"
                    }
                    _ => "to list callers",
                };
                if self.administers(caller) {
                    Ok(())
                } else if self.callers.is_some() || caller.token().is_some() {
                    require("access.callers", self.callers.as_ref(), caller, wanted)
                } else if is_trusted {
                    needs_token(wanted)
                } else {
                    require("access.administer", rules.administer.as_ref(), caller, wanted)
                }
            }
            // A handler has nothing to check if the request names something that does not exist.
            Permission::Register if caller.is_restricted() && !self.administers(caller) => {
                self.check(caller, Permission::SomeService)
            }
            Permission::Register => Ok(()),
            Permission::SomeService => {
                let is_named = match &rules.register {
                    Some(patterns) => patterns.iter().any(|(_, rule)| caller.passes(Some(rule))),
                    None => caller.passes(None),
                };
                if is_named {
                    return Ok(());
                }
                Err(AccessDenial::by_rule(format!("no rule of access.register names {caller}")))
            }
            Permission::Service(name) => self.check_service(caller, name),
            Permission::Scripts if is_trusted => needs_token("to register a script check"),
            Permission::Scripts => Ok(()),
            Permission::Administer if is_trusted => needs_token("to administer this agent"),
            Permission::Administer => {
                require("access.administer", rules.administer.as_ref(), caller, "to administer this agent")
            }
            Permission::Reload => match caller.peer {
                Caller::Unix { uid, .. } if Some(uid) == self.owner => Ok(()),
                Caller::Unix { .. } | Caller::Tcp(_) | Caller::Unknown => {
                    self.check(caller, Permission::Steer)
                }
            },
            Permission::Steer => {
                self.check(caller, Permission::Administer)?;
                if rules.administer.is_some() || caller.is_operator {
                    return Ok(());
                }
                Err(AccessDenial::by_rule(format!(
                    "only root and the agent's user may stop, reload or drain this agent or change its membership, and the \
                     caller is {caller}; use sudo or the token of http_token_file, or list the caller in an \
                     administer rule; this line in the agent's configuration allows every caller: access.administer = [\"*\"]"
                )))
            }
            Permission::ListKeys | Permission::ChangeKeys => {
                self.check(caller, Permission::Administer)?;
                self.check_keyring(caller, permission == Permission::ChangeKeys)
            }
            Permission::Drain => {
                self.check(caller, Permission::Administer)?;
                self.check_keyring(caller, true).map_err(|_| {
                    let rule =
                        "only root and the agent's user can change remote drains, on the agent's Unix socket";
                    AccessDenial::by_rule(format!("{rule}; the caller is {caller}"))
                })
            }
            Permission::Consul { .. } if is_trusted => needs_token("to use Consul's servers"),
            Permission::Consul { .. } if self.consul.is_some() || caller.token().is_some() => {
                require("access.consul", self.consul.as_ref(), caller, "to use Consul's servers")
            }
            Permission::Consul { is_read: true } => self.check(caller, Permission::Read),
            Permission::Consul { is_read: false } => self.check(caller, Permission::Administer),
        }
    }

    fn administers(&self, caller: Requester) -> bool {
        self.check(caller, Permission::Administer).is_ok()
    }

    fn check_service(&self, caller: Requester, name: &str) -> Result<(), AccessDenial> {
        let wanted = format_args!("to change service {name:?}");
        let Some(patterns) = &self.rules.register else {
            return require("access.register", None, caller, wanted);
        };
        match rule_for(patterns, name) {
            Some((pattern, rule)) => {
                require(format_args!("access.register.{pattern:?}"), Some(rule), caller, wanted)
            }
            None => Err(AccessDenial::by_rule(format!(
                "no rule of access.register covers it; {caller} wanted {wanted}"
            ))),
        }
    }

    /// Over TCP, every host that can connect could list keys or install its own.
    fn check_keyring(&self, caller: Requester, is_change: bool) -> Result<(), AccessDenial> {
        let text = match caller.peer {
            Caller::Unix { uid, .. } if !is_change || uid == 0 || Some(uid) == self.owner => return Ok(()),
            Caller::Unix { .. } => "Only root and the user that the agent runs as can change the keyring",
            Caller::Tcp(_) | Caller::Unknown => "The keyring is served on the agent's Unix socket only",
        };
        Err(AccessDenial { cause: DenialCause::Rule, text: text.to_owned() })
    }

    /// `or_else` continues the sentence.
    pub(super) fn token_denial(&self, or_else: &str) -> AccessDenial {
        let source = match (self.has_token_file || self.token.is_some(), self.named.0.is_empty()) {
            (true, true) => "http_token_file",
            (true, false) => "http_token_file or one from [tokens]",
            (false, false) => "an entry in [tokens]",
            (false, true) => "http_token_file or [tokens] (this agent has none)",
        };
        let trusted = match self.trusted.is_empty() || !or_else.is_empty() {
            true => "",
            false => "; or no token at all, from an address in http_trusted_networks",
        };
        let text = format!(
            "Permission denied: {TOKEN_EXPECTED} of {source}, as \"Authorization: Bearer TOKEN\" or \
             \"X-Consul-Token: TOKEN\"{or_else}{trusted}"
        );
        AccessDenial { cause: DenialCause::Token, text }
    }
}

fn require(
    key: impl std::fmt::Display,
    rule: Option<&Allowed>,
    caller: Requester,
    wanted: impl std::fmt::Display,
) -> Result<(), AccessDenial> {
    if caller.passes(rule) {
        return Ok(());
    }
    let words = rule.map(|rule| rule.words.join(", ")).unwrap_or_default();
    let verdict = match caller.token() {
        Some(token) => format!("does not name \"{}{}\"", TokenName::PREFIX, token.as_str()),
        None if words.is_empty() => "allows nobody".to_owned(),
        None => format!("allows {words}"),
    };
    Err(AccessDenial::by_rule(format!("{key} {verdict}; {caller} wanted {wanted}")))
}

/// Finds the rule for a service: the exact name, or else the longest prefix. Service names ignore case.
fn rule_for<'a>(patterns: &'a [(String, Allowed)], name: &str) -> Option<(&'a str, &'a Allowed)> {
    let name = name.to_lowercase();
    let fits = |pattern: &str| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    };
    let matching = patterns.iter().filter(|(pattern, _)| fits(pattern));
    let best = matching.max_by_key(|(pattern, _)| (!pattern.ends_with('*'), pattern.len()));
    best.map(|(pattern, allowed)| (pattern.as_str(), allowed))
}
