//! Compiles and runs what was written for release 62bb510. `.ci/release test 62bb510` does so with the release itself.

#[allow(warnings, clippy::all, clippy::restriction, reason = "generated, and only compiled")]
#[rustfmt::skip]
mod items;
mod program;

use crate::support::run_program;

#[test]
fn nodes_work() {
    run_program(program::run_nodes(), String::new);
}
