//! A client for programs that register and find services with Shoal, a service directory without servers.
//!
//! The client implements the caller's side of the agent's HTTP API: addresses, requests, answers and the
//! event stream of a watch. It decides nothing about the cluster. It connects only to the address that it is
//! given, which is by default the socket of the agent on this host.
//!
//! ```no_run
//! use shoal_client::{Client, Service};
//!
//! # async fn example() -> Result<(), shoal_client::Error> {
//! let shoal = Client::connect_default()?;
//! // The instance stays registered until `close`, or until the program ends.
//! let web = shoal.keep_alive(Service::new("web").port(8080)).await?;
//! for cart in shoal.resolve("cart").await? {
//!     println!("{cart} on {}", cart.node);
//! }
//! web.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! | to | call |
//! |---|---|
//! | register this program | [`Client::keep_alive`] |
//! | register something else, with a check that the agent runs | [`Client::register`] |
//! | find all usable instances, or choose one | [`Client::resolve`], [`Client::choose`] |
//! | choose one for each request, and avoid one that failed | [`Client::follow`] |
//! | make a request that survives a bad host | [`Balancer::call`] |
//! | see instances with their checks, healthy or not | [`Client::health`] |
//! | follow changes | [`Client::watch`] |
//!
//! The agent itself is the library `shoal`. It has the same client as `shoal::client`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests of real time read real clocks"))]

mod address;
#[cfg(feature = "admin")]
mod admin;
mod answers;
mod balancer;
mod calls;
mod choices;
mod claim;
mod error;
mod keep_alive;
mod log;
mod purpose;
mod random;
mod registration;
mod resolve;
mod retry;
mod route;
#[cfg(feature = "sandbox")]
pub mod sandbox;
mod service;
mod socket;
mod sse;
mod transport;
mod trust;
mod unsent;
mod watch;

pub use address::Address;
pub use answers::{Instance, Key, Member, NamedPort, Node, Rtt, ServiceInstance, Status, Trouble, Weights};
pub use balancer::{Balancer, PendingBalancer};
pub use calls::{Client, Query};
pub use error::Error;
pub use keep_alive::KeepAlive;
pub use log::Log;
pub use registration::Registration;
pub use resolve::{Endpoint, RankedInstance};
pub use retry::{CallError, CallOptions, TryAnother};
pub use service::{CheckSpec, IntoTtl, Service};
#[doc(inline)]
pub use shoal_types as model;
pub use shoal_types::{
    Check, CheckStatus, Health, InstanceCause, MemberStatus, OnAgentFailure, Usability, format_duration,
    parse_duration,
};
pub use socket::{default_socket_path, default_socket_path_for};
pub use watch::{
    Change, ChangeKind, Snapshot, Watch, WatchEvent, WatchedCheck, WatchedInstance, WatchedMember,
};

/// For the commands of the package `shoal`. These items can change in every version.
#[doc(hidden)]
pub mod internal {
    pub use super::claim::{
        ClaimPhase, ClaimStanding, ClaimTerms, Claimant, HeartbeatChange, HeldId, ListedHolder, ListenerOwner,
    };
    pub use super::purpose::LookupPurpose;
    pub use super::service::registration_body;
}

/// Compiles the examples of the package's page.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
