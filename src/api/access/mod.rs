//! Access control for the API.
//!
//! This module decides whether a caller may do something, and counts rejected requests. The kernel identifies
//! callers on the Unix socket (`SO_PEERCRED`, unix(7)). Callers over TCP present a token (RFC 6750), and must
//! address the agent by a permitted host name, which prevents DNS rebinding. The rules come from the parsed
//! configuration, and can be replaced while the agent runs. This module reads no files and resolves no names.
//! Without rules, every user who can open the socket may do everything.
//!
//! Each request is checked here before its handler runs. An endpoint that changes something and is not listed
//! is for administrators, and a test fails for a route whose rule it does not know. Some permissions depend on the name of a
//! service, which is only in the request body or in the registrations. The handler checks these permissions.
//! It reads the registrations from the view, which can be slightly older than the state of the agent's loop.
//! So if two callers register the same new id at the same moment, both are allowed.

pub(crate) mod tokens;

use crate::api::App;
use crate::api::access::tokens::{NamedTokens, Requester, TokenName};
use crate::api::call::reply::Failure;
use crate::api::consul::forward::{ConsulServers, is_forwarded};
use crate::api::pipeline::route::ApiEndpoint;
use crate::edge::task;
use crate::outbound::OwnCertificate;
use crate::view::Exposition;
use arc_swap::{ArcSwap, ArcSwapOption};
use http::header::{AUTHORIZATION, HOST};
use http::request::Parts;
use http::{Extensions, HeaderMap, HeaderValue, Method, StatusCode, Uri};
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use subtle::ConstantTimeEq as _;

/// The sender of a request. The listener stores it in the extensions of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// A process on this host, as the kernel identified it when it connected.
    Unix {
        /// The effective user id.
        uid: u32,
        /// The effective group id.
        gid: u32,
        /// The process id, if the kernel reports it.
        pid: Option<i32>,
    },
    /// A client over TCP.
    Tcp(SocketAddr),
    /// The listener did not identify the caller. Only a rule with `*` allows it.
    Unknown,
}

impl Caller {
    /// The address of a client over TCP.
    pub(crate) const fn ip(self) -> Option<std::net::IpAddr> {
        match self {
            Self::Tcp(addr) => Some(addr.ip()),
            Self::Unix { .. } | Self::Unknown => None,
        }
    }

    /// The caller that the listener stored in the request.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get::<Self>().copied().unwrap_or(Self::Unknown)
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix { uid, gid, pid: Some(pid) } => write!(f, "uid {uid} (gid {gid}, pid {pid})"),
            Self::Unix { uid, gid, pid: None } => write!(f, "uid {uid} (gid {gid})"),
            Self::Tcp(addr) => write!(f, "{addr} over TCP"),
            Self::Unknown => f.write_str("an unknown caller"),
        }
    }
}

/// A set of callers that a rule can allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// `*`: every caller.
    Anybody,
    /// The user with this id.
    User(u32),
    /// Processes with this group id, and users who are members of the group.
    Group {
        /// The group id.
        gid: u32,
        /// The user ids of the members.
        members: Vec<u32>,
    },
    /// `tcp`: all callers over TCP. They need the token if there is one.
    Tcp,
}

impl Principal {
    fn is(&self, caller: Caller) -> bool {
        match (self, caller) {
            (Self::Anybody, _) | (Self::Tcp, Caller::Tcp(_)) => true,
            (Self::User(user), Caller::Unix { uid, .. }) => *user == uid,
            (Self::Group { gid, members }, Caller::Unix { uid, gid: own, .. }) => {
                *gid == own || members.contains(&uid)
            }
            (Self::User(_) | Self::Group { .. }, Caller::Tcp(_) | Caller::Unknown)
            | (Self::Tcp, Caller::Unix { .. } | Caller::Unknown) => false,
        }
    }
}

/// The callers that a rule allows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Allowed {
    /// The principals as written in the configuration.
    pub words: Vec<String>,
    /// The parsed principals.
    pub principals: Vec<Principal>,
}

impl Allowed {
    pub(crate) fn allows(&self, caller: Caller) -> bool {
        self.principals.iter().any(|p| p.is(caller))
    }
}

/// The access rules from the configuration. A missing rule allows every caller.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// Who may read.
    pub read: Option<Allowed>,
    /// Who may register, change and drain which services. Names are in lower case, and a `*` at the end makes
    /// a name a prefix. The exact name has precedence, then the longest prefix. If there are such rules,
    /// no caller may change a service that matches none of them.
    pub register: Option<Vec<(String, Allowed)>>,
    /// Who may join, leave, mark failed nodes as left, reload, fire events, drain the node, register its
    /// checks, and see the keyring and the callers of services. To change the keyring, a caller must also be root or the agent's user.
    pub administer: Option<Allowed>,
}

impl Rules {
    /// Whether `caller` may register checks of the node, or checks of at least one service.
    pub fn let_register_checks(&self, caller: Caller) -> bool {
        let names = self.register.as_ref();
        self.administer.as_ref().is_none_or(|allowed| allowed.allows(caller))
            || names.is_none_or(|names| names.iter().any(|(_, allowed)| allowed.allows(caller)))
    }
}

/// The secret that callers over TCP must present. `Debug` does not print it.
#[derive(Clone)]
pub struct Token(String);

impl PartialEq for Token {
    fn eq(&self, other: &Self) -> bool {
        self.is(other.0.as_bytes())
    }
}

impl Eq for Token {}

impl Token {
    /// Valid lengths in bytes.
    pub const BYTES: std::ops::RangeInclusive<usize> = 16..=512;

    /// Creates a token. It must consist of visible ASCII characters, so that it fits into a header.
    pub fn new(text: &str) -> Option<Self> {
        let fits = Self::BYTES.contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
        fits.then(|| Self(text.to_owned()))
    }

    /// Compares in constant time, so that the duration does not reveal where the texts differ.
    pub(crate) fn is(&self, text: &[u8]) -> bool {
        self.as_bytes().ct_eq(text).into()
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

/// The permission that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission<'a> {
    /// None. The request only checks whether the agent runs, or gets the dashboard's files, which contain no
    /// data.
    Nothing,
    /// Permission to read.
    Read,
    /// Permission to list the callers of services. Administrators have it too.
    Callers,
    /// Permission to change the service with this name, or its checks.
    Register(&'a str),
    /// The handler determines the permission, because it depends on the service that the request refers to.
    Later,
    /// Permission to change the node or its place in the cluster.
    Administer,
}

impl fmt::Display for Permission<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing | Self::Read => f.write_str("to read"),
            Self::Callers => f.write_str("to list callers"),
            Self::Register(name) => write!(f, "to change service {name:?}"),
            Self::Later | Self::Administer => f.write_str("to administer this agent"),
        }
    }
}

/// The permission that `method` on `endpoint` needs. Changes that are not listed here are reserved for
/// administrators.
pub(crate) fn needed_permission(endpoint: ApiEndpoint, method: &Method) -> Permission<'static> {
    match endpoint {
        ApiEndpoint::Leader | ApiEndpoint::Dashboard | ApiEndpoint::RedirectToDashboard => {
            Permission::Nothing
        }
        ApiEndpoint::RegisterService
        | ApiEndpoint::DeregisterService
        | ApiEndpoint::ServiceMaintenance
        | ApiEndpoint::RegisterCheck
        | ApiEndpoint::DeregisterCheck
        | ApiEndpoint::PassCheck
        | ApiEndpoint::WarnCheck
        | ApiEndpoint::FailCheck
        | ApiEndpoint::UpdateCheck
        | ApiEndpoint::Holder
        | ApiEndpoint::Registrar
        | ApiEndpoint::CatalogRegister
        | ApiEndpoint::CatalogDeregister => Permission::Later,
        ApiEndpoint::Keyring => Permission::Administer,
        ApiEndpoint::ShoalCallers(_) => Permission::Callers,
        ApiEndpoint::TemplateServices => Permission::Read,
        _ if *method == Method::GET => Permission::Read,
        _ => Permission::Administer,
    }
}

/// Everything that determines access.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Terms {
    /// The access rules.
    pub rules: Rules,
    /// The token that callers over TCP must present; `None` if they need none.
    pub token: Option<Token>,
    /// Host names that callers over TCP may use besides IP addresses and localhost, in lower case.
    /// `.example.com` stands for all names below that domain.
    pub hosts: Vec<String>,
}

/// The [`Terms`], and what that released type has no fields for. A reload replaces all of it at once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AccessPolicy {
    pub(crate) terms: Terms,
    pub(crate) named: NamedTokens,
    /// Who may list callers, besides administrators.
    pub(crate) callers: Option<Allowed>,
}

impl AccessPolicy {
    /// Otherwise the holder of a named token could gain rights by omitting it.
    pub(crate) const fn requires_token(&self) -> bool {
        self.terms.token.is_some() || !self.named.0.is_empty()
    }

    fn identify(&self, peer: Caller, headers: &HeaderMap) -> Requester {
        let token = match peer {
            Caller::Tcp(_) if !self.named.0.is_empty() => {
                tokens(headers).find_map(|secret| self.named.name_of(secret))
            }
            _ => None,
        };
        Requester { peer, token }
    }

    fn lacks_token(&self, caller: Requester, headers: &HeaderMap) -> bool {
        let is_sent = |token: &Token| tokens(headers).any(|text| token.is(text));
        matches!(caller.peer, Caller::Tcp(_))
            && self.requires_token()
            && caller.token.is_none()
            && !self.terms.token.as_ref().is_some_and(is_sent)
    }
}

impl Terms {
    /// Checks the host name to which the request is addressed. With DNS rebinding, a web page makes a browser
    /// send requests to this agent under the page's own name. An attacker cannot do that with IP addresses,
    /// localhost or configured names. The error is the rejected name.
    fn check_host(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), String> {
        let headers = headers.get_all(HOST).iter().map(HeaderValue::as_bytes);
        let mut hosts =
            headers.chain(uri.authority().map(|authority| authority.as_str().as_bytes())).peekable();
        if hosts.peek().is_none() {
            return Err(String::new());
        }
        // Every cached answer over TCP passes here, so a valid host must not cost an allocation.
        let mut hosts = hosts.map(String::from_utf8_lossy);
        let unknown = hosts.find(|host| !self.is_permitted_host(host));
        unknown.map_or(Ok(()), |host| Err(host.chars().take(100).collect()))
    }

    fn is_permitted_host(&self, authority: &str) -> bool {
        if let Some(rest) = authority.strip_prefix('[') {
            let Some((ip, port)) = rest.split_once(']') else { return false };
            return ip.parse::<Ipv6Addr>().is_ok() && is_port(port);
        }
        let (host, port) = authority.find(':').map_or((authority, ""), |at| authority.split_at(at));
        let host = host.strip_suffix('.').unwrap_or(host);
        is_port(port)
            && (host.eq_ignore_ascii_case("localhost")
                || host.parse::<IpAddr>().is_ok()
                || self.is_configured_host(host))
    }

    fn is_configured_host(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        self.hosts.iter().any(|known| match known.strip_prefix('.') {
            Some(domain) => {
                host.strip_suffix(domain).is_some_and(|name| name.len() > 1 && name.ends_with('.'))
            }
            None => *known == host,
        })
    }
}

/// Checks the permissions of all requests, and counts rejected ones.
#[derive(Debug, Default)]
pub struct Access {
    policy: ArcSwap<AccessPolicy>,
    /// They change together with the terms, and have a rule of their own.
    consul: ArcSwapOption<ConsulServers>,
    /// Signals a new policy or new servers.
    changed: tokio::sync::Notify,
    /// For diagnostics.
    certificates: ArcSwap<Vec<OwnCertificate>>,
    /// The user id of the agent's process.
    owner: Option<u32>,
    by_rule: AtomicU64,
    by_token: AtomicU64,
    by_host: AtomicU64,
}

impl Access {
    /// Creates access control with `rules`. Callers over TCP must present `token`, and address an IP address,
    /// localhost or one of `hosts` (in lower case).
    pub fn new(rules: Rules, token: Option<Token>, hosts: Vec<String>) -> Self {
        Self::by(Terms { rules, token, hosts })
    }

    /// Creates access control with these terms.
    pub fn by(terms: Terms) -> Self {
        Self {
            policy: ArcSwap::from_pointee(AccessPolicy { terms, ..AccessPolicy::default() }),
            ..Self::default()
        }
    }

    /// Replaces the terms for all later requests. Requests that were already admitted continue.
    pub fn set(&self, terms: Terms) {
        self.policy.rcu(|policy| AccessPolicy { terms: terms.clone(), ..AccessPolicy::clone(policy) });
    }

    pub(crate) fn set_policy(&self, policy: AccessPolicy) {
        self.policy.store(Arc::new(policy));
        self.changed.notify_waiters();
    }

    /// If a request has a named token, returns a future that completes once its secret has lost the right to read.
    pub(crate) fn revocation(
        self: &Arc<Self>,
        peer: Caller,
        headers: &HeaderMap,
    ) -> Option<impl Future<Output = ()> + use<>> {
        self.policy.load().identify(peer, headers).token?;
        let (access, secrets) = (Arc::clone(self), tokens(headers).map(<[u8]>::to_vec).collect::<Vec<_>>());
        Some(async move {
            loop {
                let changed = access.changed.notified();
                let policy = access.policy();
                let token = secrets.iter().find_map(|secret| policy.named.name_of(secret));
                if token.is_none() || !(Requester { peer, token }).passes(policy.terms.rules.read.as_ref()) {
                    return;
                }
                changed.await;
            }
        })
    }

    /// Who has sent a request. Tokens count only over TCP.
    pub(crate) fn identify(&self, parts: &Parts) -> Requester {
        self.policy.load().identify(Caller::of(&parts.extensions), &parts.headers)
    }

    /// Sets the user id of the agent's process. Like root, this user may change keys.
    #[must_use]
    pub fn owned_by(self, uid: u32) -> Self {
        Self { owner: Some(uid), ..self }
    }

    /// Whether the caller is root or the agent's user, on the Unix socket.
    pub(crate) fn owns(&self, caller: Requester) -> bool {
        matches!(caller.peer, Caller::Unix { uid, .. } if uid == 0 || Some(uid) == self.owner)
    }

    /// Whether `peer` may get the answer to a read. This function protects cached answers. It neither
    /// counts nor logs a rejection, because the request then takes the normal path.
    pub(crate) fn may_read(&self, peer: Caller, uri: &Uri, headers: &HeaderMap) -> bool {
        let policy = self.policy.load();
        let caller = policy.identify(peer, headers);
        let has_host = peer.ip().is_none() || policy.terms.check_host(uri, headers).is_ok();
        has_host && !policy.lacks_token(caller, headers) && caller.passes(policy.terms.rules.read.as_ref())
    }

    /// Checks the host name and the token of a request over TCP, before anything else. `endpoint` is the
    /// requested endpoint, if it exists.
    pub(crate) fn admits(
        &self,
        caller: Requester,
        parts: &Parts,
        endpoint: Option<ApiEndpoint>,
    ) -> Result<(), Failure> {
        if !matches!(caller.peer, Caller::Tcp(_)) {
            return Ok(());
        }
        let policy = self.policy.load();
        if let Err(host) = policy.terms.check_host(&parts.uri, &parts.headers) {
            let text = format!(
                "Permission denied: Host {host:?}: expected an IP address, localhost or a name in http_hosts"
            );
            return Err(refuse(&self.by_host, caller, text));
        }
        let open = endpoint.is_some_and(|e| needed_permission(e, &parts.method) == Permission::Nothing);
        // Whether the token is one of Consul's is checked when the request is forwarded.
        let is_for_consul =
            endpoint.is_some() && is_forwarded(parts.uri.path()) && self.consul.load().is_some();
        if !open && !is_for_consul && policy.lacks_token(caller, &parts.headers) {
            return Err(self.refuse_token(caller, ""));
        }
        Ok(())
    }

    /// Whether the caller needs this agent's token, and has not sent it.
    pub(crate) fn lacks_token(&self, caller: Requester, headers: &HeaderMap) -> bool {
        self.policy.load().lacks_token(caller, headers)
    }

    /// `or_else` continues the sentence.
    pub(crate) fn refuse_token(&self, caller: Requester, or_else: &str) -> Failure {
        let named = if self.policy.load().named.0.is_empty() { "" } else { " or one from [tokens]" };
        let text = format!(
            "Permission denied: expected the token of http_token_file{named}, as \"Authorization: Bearer TOKEN\" or \
             \"X-Consul-Token: TOKEN\"{or_else}"
        );
        refuse(&self.by_token, caller, text)
    }

    /// Checks that `caller` has the permission `want`.
    pub(crate) fn permits(&self, caller: Requester, permission: Permission<'_>) -> Result<(), Failure> {
        let policy = self.policy.load();
        let terms = &policy.terms;
        let (rule, allowed) = match permission {
            // A handler has nothing to check if the request names something that does not exist.
            Permission::Later if caller.token.is_some() && !self.administers(caller) => {
                return self.permits_some_registration(caller);
            }
            Permission::Nothing | Permission::Later => return Ok(()),
            Permission::Callers if self.administers(caller) => return Ok(()),
            Permission::Callers if policy.callers.is_some() || caller.token.is_some() => {
                ("access.callers".to_owned(), policy.callers.as_ref())
            }
            Permission::Read => ("access.read".to_owned(), terms.rules.read.as_ref()),
            Permission::Administer | Permission::Callers => {
                ("access.administer".to_owned(), terms.rules.administer.as_ref())
            }
            Permission::Register(name) => {
                let Some(patterns) = &terms.rules.register else {
                    return self.require("access.register", None, caller, permission);
                };
                match rule_for(patterns, name) {
                    Some((pattern, allowed)) => (format!("access.register.{pattern:?}"), Some(allowed)),
                    None => {
                        let text = format!(
                            "Permission denied: no rule of access.register covers it; {caller} wanted {permission}"
                        );
                        return Err(refuse(&self.by_rule, caller, text));
                    }
                }
            }
        };
        self.require(&rule, allowed, caller, permission)
    }

    fn require(
        &self,
        rule: &str,
        allowed: Option<&Allowed>,
        caller: Requester,
        permission: impl fmt::Display,
    ) -> Result<(), Failure> {
        if caller.passes(allowed) {
            return Ok(());
        }
        let words = allowed.map(|allowed| allowed.words.join(", ")).unwrap_or_default();
        let verdict = match caller.token {
            Some(token) => format!("does not name \"{}{}\"", TokenName::PREFIX, token.as_str()),
            None if words.is_empty() => "allows nobody".to_owned(),
            None => format!("allows {words}"),
        };
        let text = format!("Permission denied: {rule} {verdict}; {caller} wanted {permission}");
        Err(refuse(&self.by_rule, caller, text))
    }

    /// Replaces the servers that get requests for keys, sessions and ACLs.
    pub(crate) fn set_consul(&self, servers: Option<ConsulServers>) {
        self.consul.store(servers.map(Arc::new));
        self.changed.notify_waiters();
    }

    pub(crate) fn set_certificates(&self, certificates: Vec<OwnCertificate>) {
        self.certificates.store(Arc::new(certificates));
    }

    /// Why peers refuse certificates of this agent, as their files are now.
    pub(crate) async fn certificate_defects(&self) -> Vec<String> {
        let certificates = self.certificates.load_full();
        let read = move || certificates.iter().filter_map(OwnCertificate::defect).collect();
        // That fails only while the runtime shuts down.
        task::spawn_blocking(read).await.unwrap_or_default()
    }

    pub(crate) fn consul_servers(&self) -> Option<Arc<ConsulServers>> {
        self.consul.load_full()
    }

    /// Returns once there are such servers.
    pub(crate) async fn until_forwarding(&self) {
        loop {
            // Created first, so that it sees a change right after the look.
            let changed = self.changed.notified();
            if self.consul.load().is_some() {
                return;
            }
            changed.await;
        }
    }

    /// Those servers, if there are any and the caller may use them. Without their rule, a caller other than a named
    /// token needs the `usual` permission.
    pub(crate) fn consul_for(
        &self,
        caller: Requester,
        usual: Permission<'_>,
    ) -> Result<Option<Arc<ConsulServers>>, Failure> {
        let Some(servers) = self.consul_servers() else { return Ok(None) };
        if servers.allowed.is_some() || caller.token.is_some() {
            self.require("access.consul", servers.allowed.as_ref(), caller, "to use Consul's servers")?;
        } else {
            self.permits(caller, usual)?;
        }
        Ok(Some(servers))
    }

    pub(crate) fn policy(&self) -> Arc<AccessPolicy> {
        self.policy.load_full()
    }

    /// Checks that `caller` may register at least one service, for requests that do not always name one.
    pub(crate) fn permits_some_registration(&self, caller: Requester) -> Result<(), Failure> {
        let names = &self.policy.load().terms.rules.register;
        if names
            .as_ref()
            .map_or(caller.passes(None), |names| names.iter().any(|(_, rule)| caller.passes(Some(rule))))
        {
            return Ok(());
        }
        Err(refuse(
            &self.by_rule,
            caller,
            format!("Permission denied: no rule of access.register names {caller}"),
        ))
    }

    /// Whether `caller` has [`Permission::Administer`]. A `false` is not counted as a rejection.
    pub(crate) fn administers(&self, caller: Requester) -> bool {
        caller.passes(self.policy.load().terms.rules.administer.as_ref())
    }

    /// Whether there are rules for the names of services.
    pub(crate) fn has_name_rules(&self) -> bool {
        self.policy.load().terms.rules.register.is_some()
    }

    /// Appends the counters of rejected requests.
    pub(crate) fn expose(&self, out: &mut Exposition) {
        for (by, count) in [("rule", &self.by_rule), ("token", &self.by_token), ("host", &self.by_host)] {
            out.labelled("shoal_api_refused_total", &[("by", by)], count.load(Ordering::Relaxed));
        }
    }
}

fn is_port(text: &str) -> bool {
    text.is_empty() || text.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok())
}

/// All tokens in the headers of a request.
fn tokens(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let bearer = headers.get_all(AUTHORIZATION).iter().filter_map(|value| {
        let (scheme, token) = value.as_bytes().split_at_checked("Bearer ".len())?;
        scheme.eq_ignore_ascii_case(b"Bearer ").then(|| token.trim_ascii())
    });
    bearer.chain(headers.get_all("x-consul-token").iter().map(|value| value.as_bytes()))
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

fn refuse(counter: &AtomicU64, caller: Requester, text: String) -> Failure {
    counter.fetch_add(1, Ordering::Relaxed);
    tracing::info!(%caller, reason = text, "refused");
    Failure::new(StatusCode::FORBIDDEN, text)
}

/// Logs who changed something.
pub(crate) fn changed(caller: Requester, what: &str, id: &str) {
    let token = caller.token.as_ref().map(TokenName::as_str);
    match caller.peer {
        Caller::Unix { uid, gid, pid } => tracing::info!(uid, gid, pid, what, id, "changed over the API"),
        Caller::Tcp(from) => tracing::info!(%from, token, what, id, "changed over the API"),
        Caller::Unknown => tracing::info!(what, id, "changed over the API"),
    }
}

impl App {
    /// See [`Access::permits`].
    pub(crate) fn permits(&self, caller: Requester, permission: Permission<'_>) -> Result<(), Failure> {
        self.access.permits(caller, permission)
    }
}
