//! Reacting to changes of the catalog.
//!
//! [`debounce`] decides when to act on frequent changes, [`command_run`] runs commands of the user, and
//! [`render`] keeps files up to date from templates. They query the agent like any other program, through
//! [`crate::client`]. They print nothing: the `shoal` command prints what they report, and the agent logs it.

#[cfg(feature = "agent")]
pub mod command_run;
#[cfg(feature = "agent")]
pub mod debounce;
pub mod exit;
#[cfg(feature = "agent")]
pub mod render;
