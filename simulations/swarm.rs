//! Random scenarios: the seed determines nodes, faults and load.

use crate::each_seed;
use shoal::sim::swarm;
use xxhash_rust::xxh3::xxh3_64;

#[test]
fn swarm_keeps_invariants_and_callers_get_what_is_true() {
    each_seed(60, |seed| swarm("swarm::swarm_keeps", seed).judged().run(seed).assert_met());
}

#[test]
fn runs_are_deterministic() {
    each_seed(3, |seed| {
        let run = |seed| swarm("swarm::runs_are_deterministic", seed).run(seed);
        let (first, second) = (run(seed), run(seed));
        assert!(first.steps > 1_000, "something happened");
        assert_eq!(first.trace_hash, second.trace_hash);
        assert_eq!(first.metrics, second.metrics);
        assert_ne!(first.trace_hash, run(seed + 1_000).trace_hash);
    });
}

/// Seeds that failed once, with the mistakes that they revealed. Each has a fingerprint of its schedule, so that a
/// change to the generator cannot replace the scenario unnoticed. Some seeds are older than the current generator, so each
/// mistake has a test of its own as well.
///
/// - 153, 2665: after a long stall, a process delayed its probes by the length of the stall if it had to
///   begin a new epoch first (`core::members::swim::timers`).
/// - 3792, 3943: such a process delayed a repair request to a dead member by the same time
///   (`core::replica::session`).
/// - 2719: a suspicion that began in a cluster of two accepted one accuser; a larger cluster needs two
///   (`core::members::swim::suspicion`).
/// - 353, 1928, 2909, 3084: suspicions that no other member confirmed.
/// - 4151, 5096: a node that had joined no cluster yet knew only an address that no longer existed. Simulated
///   agents therefore resolve join names again, like the agents that ship.
/// - 4391, 8848: when another peer took over a pull after some of its pages, the agent forgot what the first
///   pages had listed, and dropped it (`core::replica::session`).
/// - 1306: a node got no answer if its only contact had lost its name to another node
///   (`core::lifecycle::joining`).
/// - 2744, 3661: after one of two hosts with the same name had left, the simulator missed what the other one
///   deregistered (`sim::oracle::catalog`).
/// - 3618, 8934: a node that had left came back, and others accepted the services of its earlier generation again
///   (`core::replica::catalog`).
/// - 6519: a stall was added twice to the time of a probe that the agent hastened when it went on
///   (`core::members::swim::timers`).
/// - 7243: a process that was blocked while it left sent a single message afterwards, which was lost (`core::lifecycle::leave`).
/// - 579: a large body that an earlier pull had asked for ended the next pull early (`core::replica::pull`).
/// - 66, 562, 869, 1452: a member came back before its table (`core::members::availability`); 74 and 2343 at a displaced agent.
/// - 758: the deletion of a check overtook the deletion of its instance (`core::replica::catalog::withheld`).
/// - 572: the deletion of a report reopened a port; 807: no ports were checked on a slow link (`core::members::availability`).
/// - 3193: an agent whose verdict was due just before its isolation began woke endlessly (`core::members::swim::isolation`).
/// - 6581: an agent to which nobody answered listed only standbys (`view::preference`).
/// - 6967: a stalled agent reported ports that it had reached before their host lost power (`core::members::availability`).
/// - 9767: the first copy of a table was older than its owner's return, and nothing pulled the rest (`core::members::availability`).
const FALLEN: [(u64, u32); 38] = [
    (66, 0xcd18_9eab),
    (74, 0x996c_713f),
    (153, 0xf21e_d2bd),
    (353, 0xf579_2714),
    (562, 0xd128_4dbc),
    (572, 0xa650_0f54),
    (579, 0x48a4_98d0),
    (758, 0xd5de_a2bf),
    (807, 0xe41c_2621),
    (869, 0xac6f_3cf2),
    (1_306, 0xbf00_546c),
    (1_452, 0x8e8a_19dd),
    (1_928, 0x437c_5225),
    (2_343, 0xe3ce_3001),
    (2_623, 0x814d_d686),
    (2_665, 0x843f_450b),
    (2_677, 0x73d1_1dc4),
    (2_719, 0xb952_048c),
    (2_744, 0x6c7e_0e51),
    (2_909, 0xed5e_3761),
    (3_084, 0x3ddb_0ba9),
    (3_193, 0xa768_0bbe),
    (3_618, 0xaf64_e9dc),
    (3_661, 0x3f60_5921),
    (3_792, 0x6616_7ddb),
    (3_943, 0xbece_397c),
    (4_151, 0x3ae8_b73b),
    (4_391, 0x5153_5618),
    (5_096, 0x2f27_7b9d),
    (6_493, 0x0b41_1d7b),
    (6_519, 0xff1e_a918),
    (6_581, 0x55d0_4a2a),
    (6_967, 0xf10f_8e75),
    (7_243, 0x78f1_d8e0),
    (8_848, 0x211a_bac7),
    (8_934, 0x9e8c_8802),
    (9_003, 0xb7fa_185c),
    (9_767, 0x2241_f70a),
];

/// Seeds that fail with brief harm.
///
/// - 6493: a host dies while a reader is cut off. After the heal, the reader cannot tell that its own failed port check was right,
///   and follows the deputies until their next check.
const KNOWN_FAILURES: [u64; 1] = [6_493];

#[test]
fn seeds_that_failed_before_keep_their_schedules() {
    let fingerprint = |seed| xxh3_64(format!("{:?}", swarm("", seed).schedule()).as_bytes()) as u32;
    let changed = FALLEN.into_iter().filter(|(seed, pinned)| fingerprint(*seed) != *pinned);
    let rows: Vec<_> = changed.map(|(seed, _)| format!("({seed}, {:#010x})", fingerprint(seed))).collect();
    assert!(
        rows.is_empty(),
        "These seeds have new schedules. Draw new choices from a new random stream, and skip them for these \
         seeds. If only the debug format of an action has changed, update FALLEN: {}",
        rows.join(", ")
    );
}

#[test]
fn seeds_that_failed_before_pass() {
    for (seed, _) in
        shoal_testkit::sample(FALLEN.into_iter().filter(|(seed, _)| !KNOWN_FAILURES.contains(seed)))
    {
        swarm("swarm::seeds_that_failed_before_pass", seed).judged().run(seed).assert_met();
    }
}

/// A change that only moves code must leave this output the same.
#[test]
#[ignore = "prints the trace hashes, for a comparison between two commits"]
fn trace_hashes() {
    each_seed(200, |seed| {
        let report = swarm("swarm::trace_hashes", seed).run(seed);
        report.assert_met();
        println!("{seed} {:016x}", report.trace_hash);
    });
}
