//! Access control for the API.
//!
//! This module decides whether a caller may do something, and counts rejected requests. The kernel identifies
//! callers on the Unix socket (`SO_PEERCRED`, unix(7)). Callers over TCP present a token (RFC 6750), and must
//! address the agent by a permitted host name, which prevents DNS rebinding. The rules come from the parsed
//! configuration, and can be replaced while the agent runs. This module reads no files and resolves no names.
//! Without rules, every user who can open the socket may do everything except steer the agent or change keys.
//!
//! Each request is admitted before its handler runs. Some permissions depend on the name of a service, which is only in the
//! request body or in the registrations. The handler checks these permissions. It reads the registrations from the view,
//! which can be slightly older than the state of the agent's loop. So if two callers register the same new id at the same
//! moment, both are allowed.

mod browsers;
pub(crate) mod policy;
pub(crate) mod tokens;

use crate::host::os::sock_diag::SocketDiag;
use crate::serve::pools::PoolClient;
use crate::view::Exposition;
use arc_swap::ArcSwap;
use http::Extensions;
use http::request::Parts;
use policy::{AccessPolicy, Permission};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use subtle::ConstantTimeEq as _;
use tokens::{Credential, Requester, SentTokens, TokenName};

/// The sender of a request. The listener stores it in the extensions of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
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

    /// Whose share of a pool this caller uses.
    pub(crate) const fn pool_client(self) -> PoolClient {
        match self {
            Self::Unix { uid, pid, .. } => PoolClient::User { uid, pid },
            Self::Tcp(addr) => PoolClient::Address(addr.ip()),
            Self::Unknown => PoolClient::Unknown,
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

/// What the listener knows about a TCP connection besides its peer. It is stored in the extensions of requests that change
/// something.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TcpConnection {
    /// The agent's end.
    pub(crate) local: SocketAddr,
    /// Whether TLS has verified a certificate of the client.
    pub(crate) has_client_certificate: bool,
}

impl TcpConnection {
    /// The user of the process that is connected from `from`, if that process runs on this host.
    fn local_user(self, from: SocketAddr) -> Option<u32> {
        SocketDiag::open().and_then(|owners| owners.of_tcp(self.local, from)).ok().flatten()
    }
}

/// A set of callers that a rule can allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Principal {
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
    /// `tcp`: all callers over TCP. They need a token if the agent requires one.
    Tcp,
    /// `token:NAME`: callers that present this named token. [`Requester::passes`] matches them.
    Token(TokenName),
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
            | (Self::Tcp, Caller::Unix { .. } | Caller::Unknown)
            | (Self::Token(_), _) => false,
        }
    }
}

/// The callers that a rule allows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Allowed {
    /// The principals as written in the configuration.
    pub(crate) words: Vec<String>,
    /// The parsed principals.
    pub(crate) principals: Vec<Principal>,
}

impl Allowed {
    pub(crate) fn allows(&self, caller: Caller) -> bool {
        self.principals.iter().any(|p| p.is(caller))
    }
}

/// The access rules from the configuration. A missing rule allows every caller.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    /// Who may read.
    pub(crate) read: Option<Allowed>,
    /// Who may register, change and drain which services. Names are in lower case, and a `*` at the end makes
    /// a name a prefix. The exact name has precedence, then the longest prefix. If there are such rules,
    /// no caller may change a service that matches none of them.
    pub(crate) register: Option<Vec<(String, Allowed)>>,
    /// Who may join, leave, mark failed nodes as left, reload, fire events, drain the node, register its
    /// checks, and see the keyring and the callers of services. To change the keyring, a caller must also be root or the agent's user.
    pub(crate) administer: Option<Allowed>,
}

impl Rules {
    /// Whether `caller` may register checks of the node, or checks of at least one service.
    pub(crate) fn let_register_checks(&self, caller: Caller) -> bool {
        let names = self.register.as_ref();
        self.administer.as_ref().is_none_or(|allowed| allowed.allows(caller))
            || names.is_none_or(|names| names.iter().any(|(_, allowed)| allowed.allows(caller)))
    }
}

/// The secret that callers over TCP must present. `Debug` does not print it.
#[derive(Clone)]
pub(crate) struct Token(String);

impl PartialEq for Token {
    fn eq(&self, other: &Self) -> bool {
        self.is(other.0.as_bytes())
    }
}

impl Eq for Token {}

impl Token {
    /// Valid lengths in bytes.
    pub(crate) const BYTES: std::ops::RangeInclusive<usize> = 16..=512;

    /// Creates a token. It must consist of visible ASCII characters, so that it fits into a header.
    pub(crate) fn new(text: &str) -> Option<Self> {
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

/// Why a request was denied, as in the label of `shoal_api_refused_total`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DenialCause {
    Rule,
    Token,
    /// Its host or its origin.
    Host,
}

/// A denied request.
#[derive(Debug)]
pub(crate) struct AccessDenial {
    pub(crate) cause: DenialCause,
    pub(crate) text: String,
}

impl AccessDenial {
    fn by_rule(why: String) -> Self {
        Self { cause: DenialCause::Rule, text: format!("Permission denied: {why}") }
    }
}

/// Checks the permissions of all requests, and counts rejected ones.
#[derive(Debug, Default)]
pub(crate) struct Access {
    policy: ArcSwap<AccessPolicy>,
    /// Signals a new policy.
    changed: tokio::sync::Notify,
    /// By [`DenialCause`].
    denials: [AtomicU64; 3],
}

impl Access {
    /// Callers over TCP must present `token`, and address an IP address, localhost or one of `hosts`.
    pub(crate) fn new(rules: Rules, token: Option<Token>, hosts: Vec<String>) -> Self {
        let mode = if token.is_some() { policy::TokenMode::Required } else { policy::TokenMode::Ignored };
        let policy = AccessPolicy { rules, token, hosts, mode, ..AccessPolicy::default() };
        Self { policy: ArcSwap::from_pointee(policy), ..Self::default() }
    }

    /// Waiting reads and streams end if the new policy denies them; changes that were already admitted continue.
    pub(crate) fn set_policy(&self, policy: AccessPolicy) {
        self.policy.store(Arc::new(policy));
        self.changed.notify_waiters();
    }

    pub(crate) fn policy(&self) -> Arc<AccessPolicy> {
        self.policy.load_full()
    }

    /// Identifies the sender of a request, and checks that it has `permission`.
    pub(crate) fn admit(
        &self,
        peer: Caller,
        parts: &Parts,
        permission: Permission<'_>,
    ) -> (Requester, Result<(), AccessDenial>) {
        let policy = self.policy.load();
        let in_query = tokens::in_query(parts);
        let mut caller = policy.identify(peer, tokens::in_headers(&parts.headers), in_query.as_deref());
        if caller.credential == Credential::Invalid && matches!(permission, Permission::Consul { .. }) {
            caller.credential = Credential::ForConsul;
        }
        // A deregistration can name the check that stands for the node's maintenance, and a new check can be the node's.
        let may_concern_node = |path: &str| {
            ["/deregister", "/check/register", "/catalog/register"].iter().any(|part| path.contains(part))
        };
        let may_steer = matches!(permission, Permission::Steer | Permission::Reload)
            || (permission == Permission::Register && may_concern_node(parts.uri.path()));
        caller.is_operator = may_steer && policy.is_operator(peer, parts);
        let mut verdict =
            browsers::check(&policy, peer, parts).and_then(|()| policy.check(caller, permission));
        if let Err(denial) = &mut verdict
            && denial.cause == DenialCause::Token
            && in_query.is_some()
            && !policy.accepts_query
        {
            denial.text.push_str("; in the URL, it counts only with http_token_in_query");
        }
        (caller, verdict.map_err(|denial| self.count(caller, denial)))
    }

    /// Returns once a request with these tokens would be denied.
    pub(crate) async fn until_denied(
        &self,
        peer: Caller,
        sent: &SentTokens,
        may_be_consuls: bool,
        permission: Permission<'_>,
    ) -> AccessDenial {
        loop {
            // Created first, so that it sees a change right after the check.
            let changed = self.changed.notified();
            let mut caller = self.policy.load().identify(peer, sent.in_headers(), sent.in_query.as_deref());
            if caller.credential == Credential::Invalid && may_be_consuls {
                caller.credential = Credential::ForConsul;
            }
            if let Err(denial) = self.permits(caller, permission) {
                return denial;
            }
            changed.await;
        }
    }

    /// Checks that an admitted caller has a further permission.
    pub(crate) fn permits(&self, caller: Requester, permission: Permission<'_>) -> Result<(), AccessDenial> {
        self.policy.load().check(caller, permission).map_err(|denial| self.count(caller, denial))
    }

    /// Like [`Self::permits`], but a `false` is not counted as a denial.
    pub(crate) fn has(&self, caller: Requester, permission: Permission<'_>) -> bool {
        self.policy.load().check(caller, permission).is_ok()
    }

    /// Denies a request whose token is neither this agent's nor Consul's.
    pub(crate) fn deny_unknown_token(&self, caller: Requester) -> AccessDenial {
        self.count(caller, self.policy.load().token_denial(", or a token that Consul has issued"))
    }

    /// Whether there are rules for the names of services.
    pub(crate) fn has_name_rules(&self) -> bool {
        self.policy.load().rules.register.is_some()
    }

    fn count(&self, caller: Requester, denial: AccessDenial) -> AccessDenial {
        self.denials[denial.cause as usize].fetch_add(1, Ordering::Relaxed);
        tracing::info!(target: "shoal::api::access", %caller, reason = denial.text, "refused");
        denial
    }

    /// Appends the counters of rejected requests.
    pub(crate) fn expose(&self, out: &mut Exposition) {
        for (by, count) in ["rule", "token", "host"].into_iter().zip(&self.denials) {
            out.labelled("shoal_api_refused_total", &[("by", by)], count.load(Ordering::Relaxed));
        }
    }
}

/// Logs who changed something.
pub(crate) fn changed(caller: Requester, what: &str, id: &str) {
    let token = caller.token();
    let token = token.as_ref().map(TokenName::as_str);
    match caller.peer {
        Caller::Unix { uid, gid, pid } => {
            tracing::info!(target: "shoal::api::access", uid, gid, pid, what, id, "changed over the API")
        }
        Caller::Tcp(from) => {
            tracing::info!(target: "shoal::api::access", %from, token, what, id, "changed over the API")
        }
        Caller::Unknown => tracing::info!(target: "shoal::api::access", what, id, "changed over the API"),
    }
}
