//! Shoal's own JSON, as the API writes it and the commands and the client read it.
//!
//! The first paragraph of a field's comment is its description in `openapi.json` and in the manual, so write it for users.
//! `tests/docs/api_schemas/mod.rs` explains the conventions.
//!
//! A field that the previous release lacks has a default, because a package upgrade replaces the command before the agent restarts.

#![allow(missing_docs, reason = "the generator of the API reference requires the comments that users see")]

macro_rules! responses {
    ($($(#[$meta:meta])* $name:ident $(<$param:ident = $default:ty>)? {
        $($(#[$field_meta:meta])* $field:ident: $type:ty),* $(,)?
        $(; omitted_if_none { $($(#[$optional_meta:meta])* $optional:ident: $inner:ty,)* })?
    })*) => {$(
        #[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        $(#[$meta])*
        pub struct $name $(<$param = $default>)? {
            $($(#[$field_meta])* pub $field: $type,)*
            $($($(#[$optional_meta])* #[serde(skip_serializing_if = "Option::is_none")] pub $optional: Option<$inner>,)*)?
        }
    )*};
}

mod callers;
#[cfg(feature = "admin")]
mod doctor;
mod drains;
mod holders;
mod keys;
mod members;
pub mod phrases;
mod protect;
mod proxies;
mod routing;
mod service_health;
mod status;
mod watch;

pub use callers::*;
#[cfg(feature = "admin")]
pub use doctor::*;
pub use drains::*;
pub use holders::*;
pub use keys::*;
pub use members::*;
pub use protect::*;
pub use proxies::*;
pub use routing::*;
pub use service_health::*;
pub use status::*;
pub use watch::*;

/// Reads a response that is only displayed or used for a hint, so one of another shape counts as empty.
pub fn read_or_default<'a, T: serde::Deserialize<'a> + Default>(response: &'a serde_json::Value) -> T {
    T::deserialize(response).unwrap_or_default()
}
