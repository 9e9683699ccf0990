//! What an agent answers from: the [`view`] of its own cluster, and those of the clusters that [`links`] connect it
//! with. [`mirror`] copies the changes of the protocol into it.
//!
//! This crate is internal to Shoal and has no stable API: any item can change in any version. Programs use the package
//! `shoal`.

pub mod links;
pub mod mirror;
pub mod view;

use shoal_protocol::{core, model, wire};
