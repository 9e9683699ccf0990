//! Chooses the token that a request carries to Consul's servers.
//!
//! A client agent talks RPC to the servers, where an empty token means the anonymous one. Shoal talks HTTP, where a server
//! replaces an empty token with its own `acl.tokens.default`. So every request carries a token, also if the caller has none.

use crate::serve::api::access::Token;
use crate::serve::api::access::tokens::Credential;
use crate::serve::api::call::Call;
use http::header::{AUTHORIZATION, HeaderValue};

/// The secret of the anonymous token, in every Consul cluster.
const ANONYMOUS: HeaderValue = HeaderValue::from_static("anonymous");
/// A secret for which Consul finds no token: the ones that it issues are UUIDs.
const UNKNOWN: HeaderValue = HeaderValue::from_static("no-such-token");
/// These act on the caller's token itself. For a caller without one, they do not fall back to the anonymous token.
const ABOUT_OWN_TOKEN: [&[u8]; 2] = [b"/v1/acl/token/self", b"/v1/acl/logout"];

/// The token that Consul would find in the request, if the agent's own tokens were not in it. Otherwise `default`, if the
/// caller has identified itself with one of those, or needs none.
pub(super) fn choose(call: &Call, default: Option<&Token>) -> Option<HeaderValue> {
    let (Call { query, headers, caller, .. }, policy) = (call, call.app.access.policy());
    let own = policy.token.as_ref();
    // In Consul's order of precedence. Only the first value of each counts, even if it is empty.
    let sources: [Vec<&[u8]>; 3] = [
        query.all("token").map(str::as_bytes).collect(),
        headers.get_all("x-consul-token").iter().map(HeaderValue::as_bytes).collect(),
        headers.get_all(AUTHORIZATION).iter().map(bearer_token).collect(),
    ];
    let is_own = |token: &[u8]| own.is_some_and(|own| spellings(token).iter().any(|token| own.is(token)));
    let is_secret = |token: &[u8]| {
        is_own(token) || spellings(token).iter().any(|token| policy.named.name_of(token).is_some())
    };
    let mut first_values = sources.iter().filter_map(|values| values.iter().find(|token| !is_secret(token)));
    if let Some(token) = first_values.find(|token| !token.is_empty()) {
        return Some(header_value(token));
    }
    let is_stranger = if own.is_some() || policy.has_token_file {
        caller.token().is_none() && !sources.iter().flatten().any(|token| is_own(token))
    } else {
        caller.credential == Credential::ForConsul
    };
    if is_stranger {
        return None;
    }
    default.map(|token| header_value(token.as_bytes()))
}

/// What the caller may have meant by spaces in a token: padding, or an unescaped `+` in the query.
fn spellings(token: &[u8]) -> [Vec<u8>; 2] {
    [token.trim_ascii().to_vec(), token.iter().map(|byte| if *byte == b' ' { b'+' } else { *byte }).collect()]
}

/// What to send for a caller without a token. `path` is decoded.
pub(super) fn placeholder(path: &[u8]) -> HeaderValue {
    if ABOUT_OWN_TOKEN.contains(&path) { UNKNOWN } else { ANONYMOUS }
}

/// The first word after `Bearer`. Empty for other schemes.
fn bearer_token(authorization: &HeaderValue) -> &[u8] {
    match authorization.as_bytes().split_at_checked("Bearer ".len()) {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case(b"Bearer ") => {
            rest.trim_ascii().split(|byte| *byte == b' ').next().unwrap_or_default().trim_ascii()
        }
        _ => b"",
    }
}

/// A server trims headers, which would turn a padded token into a valid one, and a blank one into its default token.
fn header_value(token: &[u8]) -> HeaderValue {
    match HeaderValue::from_bytes(token) {
        Ok(value) if token.trim_ascii() == token => value,
        _ => UNKNOWN,
    }
}
