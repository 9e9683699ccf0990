//! Parts of messages that commands recognise. Neither agents nor Consul send error codes, so these must never change.

/// Begins the output of a check whose heartbeats have stopped.
pub const TTL_EXPIRED: &str = "TTL expired";
/// A heartbeat was sent to another kind of check.
pub const NO_TTL: &str = "does not have associated TTL";
/// The disk refused a change, so it is worth repeating.
pub const NOT_SAVED: &str = "could not save";
/// The node has too many entries, so the change may succeed after a removal.
pub const NODE_FULL: &str = "max_entries_per_node";
/// Begins the response of an agent that lacks the endpoint.
pub const INVALID_PATH: &str = "Invalid URL path";
/// A request would be allowed with a token.
pub const TOKEN_EXPECTED: &str = "expected the token";
