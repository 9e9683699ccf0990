//! The promises of `SECURITY.md`: keys, and input from strangers and from malicious members.

#![allow(clippy::disallowed_methods, reason = "real processes need the real clock")]

#[path = "../support/mod.rs"]
mod support;

mod campaign;
mod fuzz_corpus;
mod hostile;
mod insider;
mod key_files;
mod keyring;
mod moving;
mod privileges;
mod strangers;
