//! Named tokens, which give a caller over TCP an identity that access rules can refer to.
//!
//! A rule names one as `token:NAME`. Unlike every other caller, a named token gets nothing from an omitted rule or from `*`, so
//! handing one out never grants more than the configuration says.

use crate::api::access::{Allowed, Caller, Token};
use crate::api::call::reply::HttpReply;
use axum::body::{Body, HttpBody as _};
use futures_util::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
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
        rule.words.iter().any(|word| word.strip_prefix(Self::PREFIX) == Some(self.as_str()))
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

/// The other end of a connection, with the named token that its request carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Requester {
    pub(crate) peer: Caller,
    pub(crate) token: Option<TokenName>,
}

impl Requester {
    /// Whether a rule allows this requester. `None` is an omitted rule.
    pub(crate) fn passes(self, rule: Option<&Allowed>) -> bool {
        match self.token {
            Some(token) => rule.is_some_and(|rule| token.is_in(rule)),
            None => rule.is_none_or(|rule| rule.allows(self.peer)),
        }
    }
}

impl fmt::Display for Requester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(token) = self.token {
            write!(f, "token {} from ", token.as_str())?;
        }
        self.peer.fmt(f)
    }
}

/// Ends a stream when its token is revoked. It could otherwise stay open for months.
pub(crate) fn until_revoked(
    reply: HttpReply,
    revocation: Option<impl Future<Output = ()> + Send + 'static>,
) -> HttpReply {
    match revocation {
        Some(revocation) if reply.body().size_hint().exact().is_none() => {
            reply.map(|body| Body::new(StreamBody::new(BodyStream::new(body).take_until(revocation))))
        }
        _ => reply,
    }
}
