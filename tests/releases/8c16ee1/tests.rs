//! Compiles and runs what was written for release 8c16ee1. `.ci/release test 8c16ee1` does so with the release itself.

#[allow(warnings, clippy::all, clippy::restriction, reason = "generated, and only compiled")]
#[rustfmt::skip]
mod items;
mod program;

use crate::support::run_program;

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "the sandbox needs Linux")]
fn sandbox_works() {
    run_program(program::run_sandbox(env!("CARGO_BIN_EXE_shoal")), String::new);
}
