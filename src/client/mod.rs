//! An async client of the agent on this host.
//!
//! The client is a package of its own, `shoal-client`, with few dependencies. A program that only registers and
//! finds services can depend on that package alone. The types are the same.
//!
//! ```no_run
//! use shoal::{Client, Service};
//!
//! # async fn example() -> Result<(), shoal::client::Error> {
//! let shoal = Client::connect_default()?;
//! let web = shoal.keep_alive(Service::new("web").port(8080)).await?;
//! for cart in shoal.resolve("cart").await? {
//!     println!("{cart} on {}", cart.node);
//! }
//! web.close().await?;
//! # Ok(())
//! # }
//! ```

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use shoal_client::internal::{
    ClaimPhase, ClaimStanding, ClaimTerms, Claimant, HeldId, ListenerOwner, LookupPurpose, registration_body,
};
#[doc(inline)]
pub use shoal_client::{
    Address, Balancer, CallError, CallOptions, Change, ChangeKind, Check, CheckSpec, Client, Endpoint, Error,
    Health, Instance, IntoTtl, KeepAlive, Key, Log, Member, NamedPort, Node, OnAgentFailure, Query,
    RankedInstance, Registration, Rtt, Service, ServiceInstance, Snapshot, Status, Trouble, TryAnother,
    Watch, WatchEvent, WatchedCheck, WatchedInstance, WatchedMember, Weights, default_socket_path,
    default_socket_path_for, format_duration, parse_duration,
};
