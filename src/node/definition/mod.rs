//! Parses registrations: a request body becomes a valid definition.
//!
//! This module contains the rules for services and checks. It applies them in Consul's order, so that callers
//! get the same error first. A definition that exists is valid. The agent checks the limits on number and
//! size later.

mod check;
pub(crate) mod duration;
pub(crate) mod file;
pub mod hcl;
mod invalid;
pub mod json;
pub(crate) mod lines;
pub(crate) mod notations;
pub(crate) mod options;
pub mod relayed;
mod service;
mod target;
pub(crate) mod warnings;

pub(crate) use check::{check_registration, check_update};
pub(crate) use invalid::{Invalid, InvalidKind};
pub use service::{make_ids_unique, repeated_registration, service_registration};

use json::{DecodeError, Json};

/// Parses a body. The error has Consul's wording.
fn parse(body: &[u8]) -> Result<Json, Invalid> {
    Json::parse(body).map_err(decode_failed)
}

fn decode_failed(why: DecodeError) -> Invalid {
    Invalid::new(format!("Request decode failed: {why}"))
}
