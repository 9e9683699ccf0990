//! The protocol between Shoal's agents: the values ([`model`]), their encoding ([`wire`]), and the state machine
//! that runs it ([`core`]). It has no sockets, clocks, files or threads.
//!
//! This crate is internal to Shoal and has no stable API: any item can change in any version. Programs use the package
//! `shoal`, which re-exports the few types that are promised; see [`core::Agent`].

pub mod core;
pub mod model;
pub mod wire;
