//! Compares every interface that returns instances with the rule in `docs/reference/preference.md`.
//!
//! A seed draws a [`catalog`], which the agent's real servers answer from, and requests for its [`interfaces`]. [`rule`] is
//! the page written a second time, slowly and obviously. Between rounds of requests the catalog changes, so a cache that
//! outlives a change or a waiter that is not woken shows as a difference too.
//!
//! The binary's `cli::tests::lookup_model` does the same for `shoal resolve` and templates.
//!
//! `SIM_SEEDS=250 cargo test -p shoal --lib lookup_model` makes 100,000 requests.

mod catalog;
mod interfaces;
mod rule;
mod screens;

use crate::serve::api::testing;
use catalog::ModelCatalog;
use interfaces::{Interface, ServingAgent};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rule::{Group, ModelRequest};
use std::collections::BTreeMap;

const ROUNDS: usize = 10;
const REQUESTS_PER_ROUND: usize = 40;

#[test]
fn every_interface_returns_what_the_rule_says() {
    shoal_testkit::seeds(0..12).for_each(|seed| compare(seed, false));
}

#[test]
fn every_interface_returns_a_single_writer_only_while_it_passes_alone() {
    shoal_testkit::seeds(0..6).for_each(|seed| compare(seed, true));
}

fn compare(seed: u64, has_writers: bool) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut catalog = ModelCatalog::draw(&mut rng);
    let mut agent = ServingAgent::start(&catalog);
    for round in 0..ROUNDS {
        // The page leaves open which zones a host overflows to, but all interfaces have to agree on them.
        let mut possible: BTreeMap<ModelRequest, Vec<Group>> = BTreeMap::new();
        for _ in 0..REQUESTS_PER_ROUND {
            let interface = Interface::draw(&mut rng);
            let request = interface.draw_request(&catalog, &mut rng);
            let got = agent.ask(interface, &request);
            let groups = possible.entry(request.clone()).or_insert_with(|| rule::groups(&catalog, &request));
            let expected: Vec<_> = groups.iter().map(|group| interface.show(group, &request)).collect();
            groups.retain(|group| interface.accepts(&interface.show(group, &request), &got));
            assert!(
                !groups.is_empty(),
                "seed {seed}, round {round}: {interface:?} for {request:?}\nreturned {got:?}\nexpected one of {expected:?}\n{catalog}"
            );
        }
        catalog.change(has_writers, &mut rng);
        agent.show(&catalog);
        let request = ModelRequest::of_local_caller(&catalog);
        let expected: Vec<_> =
            rule::groups(&catalog, &request).iter().map(|it| Interface::Client.show(it, &request)).collect();
        let got = agent.followed_until(|got| expected.contains(got));
        assert!(
            expected.contains(&got),
            "seed {seed}, round {round}: a follower keeps {got:?}\nexpected one of {expected:?}\n{catalog}"
        );
    }
}
