//! Compiles and runs what was written for release dc1c511. `.ci/release test dc1c511` does so with the release itself.

#[allow(warnings, clippy::all, clippy::restriction, reason = "generated, and only compiled")]
#[rustfmt::skip]
mod items;
mod program;

use crate::support::{PATIENCE, Place, run_program};

#[test]
fn client_works() {
    let place = Place::new();
    let mut agent = place.start("one", &[]);
    run_program(program::run(agent.socket()), || agent.log());
    assert_eq!(agent.exit_code(PATIENCE), 0);
}

#[test]
fn nodes_work() {
    let place = Place::new();
    run_program(program::run_nodes(&place.path("data")), String::new);
}
