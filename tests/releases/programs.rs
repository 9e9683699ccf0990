//! Programs written for a release still compile with this version of the crate, and behave as before.
//!
//! A renamed item keeps a deprecated alias under its old name, and a call keeps its types.

#![allow(deprecated, reason = "what is deprecated still works")]

#[allow(unused_imports, reason = "they are named, and that is all")]
#[path = "0663c49/items.rs"]
mod items_0663c49;
#[allow(unused_imports, reason = "they are named, and that is all")]
#[path = "3611a43/items.rs"]
mod items_3611a43;
#[path = "0663c49/program.rs"]
mod program_0663c49;
#[path = "3611a43/program.rs"]
mod program_3611a43;

use crate::support::{PATIENCE, Place};
use std::fmt::Display;
use std::os::unix::fs::PermissionsExt as _;

/// Runs a program to its end. `log` returns what explains a failure.
fn run<E: Display>(program: impl Future<Output = Result<(), E>>, log: impl Fn() -> String) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let done = runtime.block_on(async { tokio::time::timeout(PATIENCE, program).await });
    done.expect("ends in time").unwrap_or_else(|error| panic!("{error}\n{}", log()));
}

#[test]
fn client_of_release_3611a43_works() {
    let (place, other) = (Place::new(), Place::new());
    let keys = place.path("keys");
    std::fs::write(&keys, "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n").expect("is written");
    std::fs::set_permissions(&keys, std::fs::Permissions::from_mode(0o600)).expect("the file is ours");
    let flags = ["--key-file", &keys.display().to_string()];
    let (mut agent, other) = (place.start("one", &flags), other.start("two", &flags));
    run(program_3611a43::run(agent.socket(), &other.gossip()), || agent.log());
    assert_eq!(agent.exit_code(PATIENCE), 0);
}

#[test]
fn client_of_release_0663c49_works() {
    let place = Place::new();
    let mut agent = place.start("one", &[]);
    run(program_0663c49::run(agent.socket()), || agent.log());
    assert_eq!(agent.exit_code(PATIENCE), 0);
}

#[test]
fn nodes_of_release_0663c49_work() {
    let place = Place::new();
    run(program_0663c49::run_nodes(&place.path("data")), String::new);
}
