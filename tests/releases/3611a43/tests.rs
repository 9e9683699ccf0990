//! Compiles and runs what was written for release 3611a43. `.ci/release test 3611a43` does so with the release itself.

#[allow(unused_imports, reason = "they are named, and that is all")]
mod items;
mod program;

use crate::support::{PATIENCE, Place, run_program};
use std::os::unix::fs::PermissionsExt as _;

#[test]
fn client_works() {
    let (place, other) = (Place::new(), Place::new());
    let keys = place.path("keys");
    std::fs::write(&keys, "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n").expect("is written");
    std::fs::set_permissions(&keys, std::fs::Permissions::from_mode(0o600)).expect("the file is ours");
    let flags = ["--key-file", &keys.display().to_string()];
    let (mut agent, other) = (place.start("one", &flags), other.start("two", &flags));
    run_program(program::run(agent.socket(), &other.gossip()), || agent.log());
    assert_eq!(agent.exit_code(PATIENCE), 0);
}
