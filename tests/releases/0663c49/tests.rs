//! Compiles and runs what was written for release 0663c49. `.ci/release test 0663c49` does so with the release itself.

#[allow(unused_imports, reason = "they are named, and that is all")]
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
