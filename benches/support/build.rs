//! Tells the benches where Cargo puts the agent's program.

use std::env;
use std::path::PathBuf;

fn main() {
    // TARGET/PROFILE/build/PACKAGE/HASH/out
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
    let profile = out.ancestors().nth(4).expect("Cargo's layout has these directories");
    println!("cargo::rustc-env=CARGO_BIN_EXE_shoal={}", profile.join("shoal").display());
    println!("cargo::rerun-if-changed=support/build.rs");
}
