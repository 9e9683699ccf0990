//! The Rust that a release's user docs show still compiles, and works as the docs say.

#[path = "0.8.0/documented.rs"]
#[allow(warnings, unreachable_pub, clippy::all, clippy::restriction, reason = "frozen, and partly only compiled")]
#[rustfmt::skip]
mod documented;

use crate::support::{Place, run_program};

#[test]
fn client_works() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    run_program(documented::client_calls::run(agent.socket()), || agent.log());
}

#[test]
fn embedded_nodes_work() {
    let place = Place::new();
    run_program(documented::node_calls::run(&place.path("data")), String::new);
}

#[test]
fn protocol_example_works() {
    documented::front_page::protocol();
}

#[test]
fn job_runner_works() {
    documented::job_runner::main().expect("succeeds");
}

#[test]
fn sharded_cache_works() {
    documented::sharded_cache::main().expect("succeeds");
}

#[test]
fn worker_pool_works() {
    documented::worker_pool::main().expect("succeeds");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "the sandbox needs Linux")]
fn sandbox_works() {
    run_program(documented::sandbox_calls::run(env!("CARGO_BIN_EXE_shoal")), String::new);
}
