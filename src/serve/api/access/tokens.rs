//! Tokens, and the identity that they give a caller over TCP.
//!
//! A rule refers to a named token as `token:NAME`. Unlike every other caller, a named token gets nothing from an omitted
//! rule or from `*`, so handing one out never grants more than the configuration says.

use super::{Allowed, Caller, Principal, Token};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use std::fmt;

/// The name of a token. It is stored inline, because every request copies its [`Requester`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct TokenName([u8; Self::BYTES_MAX]);

impl TokenName {
    const BYTES_MAX: usize = 32;
    pub(crate) const WANT: &str = "a name of 1 to 32 letters, digits, '-' or '_'";
    /// What comes before the name in a rule.
    pub(crate) const PREFIX: &str = "token:";

    pub(crate) fn new(name: &str) -> Option<Self> {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        {
            return None;
        }
        let mut bytes = [0; Self::BYTES_MAX];
        bytes.get_mut(..name.len())?.copy_from_slice(name.as_bytes());
        Some(Self(bytes))
    }

    pub(crate) fn as_str(&self) -> &str {
        str::from_utf8(&self.0).expect("a name is ASCII").trim_end_matches('\0')
    }

    pub(crate) fn is_in(&self, rule: &Allowed) -> bool {
        rule.principals.contains(&Principal::Token(*self))
    }
}

impl fmt::Debug for TokenName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The secrets of all named tokens. A name has several during a rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NamedTokens(pub(crate) Vec<(TokenName, Token)>);

impl NamedTokens {
    pub(crate) fn name_of(&self, secret: &[u8]) -> Option<TokenName> {
        self.0.iter().find(|(_, token)| token.is(secret)).map(|(name, _)| *name)
    }
}

/// What a caller has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Credential {
    /// It is on the Unix socket, or the agent requires no tokens.
    NotRequired,
    /// The token of `http_token_file`.
    Shared,
    Named(TokenName),
    /// It has sent no token, from a network in `http_trusted_networks`.
    TrustedNetwork,
    /// Like [`Self::Invalid`], but the request is forwarded if Consul has issued its token.
    ForConsul,
    /// No valid token, although one is required.
    Invalid,
}

/// The other end of a connection, with the credential of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Requester {
    pub(crate) peer: Caller,
    pub(crate) credential: Credential,
    /// See [`AccessPolicy::is_operator`](super::policy::AccessPolicy::is_operator). Finding that out can take system calls, so
    /// it is `false` for requests that cannot need it.
    pub(crate) is_operator: bool,
}

impl Requester {
    pub(super) const fn new(peer: Caller, credential: Credential) -> Self {
        Self { peer, credential, is_operator: false }
    }

    /// The named token.
    pub(crate) const fn token(self) -> Option<TokenName> {
        if let Credential::Named(name) = self.credential { Some(name) } else { None }
    }

    /// Whether an omitted rule gives it less than it gives other callers.
    pub(crate) const fn is_restricted(self) -> bool {
        matches!(self.credential, Credential::Named(_) | Credential::TrustedNetwork)
    }

    /// Whether a rule allows this requester. `None` is an omitted rule.
    pub(super) fn passes(self, rule: Option<&Allowed>) -> bool {
        match self.credential {
            Credential::Named(token) => rule.is_some_and(|rule| token.is_in(rule)),
            Credential::NotRequired
            | Credential::Shared
            | Credential::TrustedNetwork
            | Credential::ForConsul => rule.is_none_or(|rule| rule.allows(self.peer)),
            Credential::Invalid => false,
        }
    }
}

impl fmt::Display for Requester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(token) = self.token() {
            write!(f, "token {} from ", token.as_str())?;
        }
        self.peer.fmt(f)
    }
}

/// The tokens of a request, copied out of the connection's buffer.
pub(crate) struct SentTokens {
    in_headers: Vec<Box<[u8]>>,
    pub(super) in_query: Option<Vec<u8>>,
}

impl SentTokens {
    /// Tokens count only over TCP.
    pub(crate) fn of(peer: Caller, parts: &Parts) -> Self {
        match peer {
            Caller::Tcp(_) => Self {
                in_headers: in_headers(&parts.headers).map(Box::from).collect(),
                in_query: in_query(parts).map(Cow::into_owned),
            },
            Caller::Unix { .. } | Caller::Unknown => Self { in_headers: Vec::new(), in_query: None },
        }
    }

    pub(super) fn in_headers(&self) -> impl Iterator<Item = &[u8]> {
        self.in_headers.iter().map(|token| &**token)
    }
}

/// The tokens in the headers of a request. Some clients send an empty header if they have no token.
pub(super) fn in_headers(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let bearer = headers.get_all(AUTHORIZATION).iter().filter_map(|value| {
        let (scheme, token) = value.as_bytes().split_at_checked("Bearer ".len())?;
        scheme.eq_ignore_ascii_case(b"Bearer ").then(|| token.trim_ascii())
    });
    let all = bearer.chain(headers.get_all("x-consul-token").iter().map(|value| value.as_bytes()));
    all.filter(|token| !token.is_empty())
}

/// The value of Consul's parameter `token`. A `+` stays, because generated tokens contain it and no token has a space.
pub(super) fn in_query(parts: &Parts) -> Option<Cow<'_, [u8]>> {
    let mut tokens = parts.uri.query()?.split('&').filter_map(|pair| pair.strip_prefix("token="));
    Some(percent_decode_str(tokens.find(|token| !token.is_empty())?).into())
}
