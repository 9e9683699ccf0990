//! Damage, limits and the format of the files.

use super::super::event::GapReason;
use super::super::inbox::WAITING_MAX;
use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::fs;

/// Three runs with ten registrations each. Returns their times.
fn three_runs() -> (Bench, Vec<u64>) {
    let (mut bench, mut times) = (Bench::new(true, 1_000_000), Vec::new());
    for n in 0..30 {
        bench.register("n1", "web", &format!("{n:02}"));
        times.push(bench.record());
        if n % 10 == 9 {
            bench.stop();
            bench.start();
        }
    }
    (bench, times)
}

fn registered(bench: &Bench) -> Vec<u64> {
    let events = bench.events(Some("web")).into_iter();
    events.filter(|it| it.name == EventName::InstanceRegistered).map(|it| it.at_ms).collect()
}

#[test]
fn damaged_file_costs_only_its_own_events_and_shows_as_a_gap() {
    for seed in shoal_testkit::seeds(0..100) {
        let (mut rng, (mut bench, times)) = (SmallRng::seed_from_u64(seed), three_runs());
        let file = &bench.files()[1];
        let mut bytes = fs::read(file).expect("exists");
        let at = rng.random_range(0..bytes.len());
        match seed % 5 {
            0 => bytes[at] ^= 1 << rng.random_range(0..8),
            1 => bytes.truncate(at),
            2 => bytes[at..].fill(0),
            3 => drop(bytes.splice(at..at, b"\xffSH1\xff\xff\xff\x7f".repeat(3))),
            _ => bytes.clear(),
        }
        fs::write(file, bytes).expect("is writable");
        bench.stop();
        bench.start();

        let (found, gaps) = (registered(&bench), bench.gaps());
        assert!(found.iter().all(|at| times.contains(at)), "seed {seed}: none is invented");
        let lost: Vec<u64> = times.iter().copied().filter(|at| !found.contains(at)).collect();
        assert!(lost.iter().all(|at| times[10..20].contains(at)), "seed {seed}: {lost:?}");
        assert!(lost.len() <= 1 || ![0, 3].contains(&(seed % 5)), "seed {seed}: later blocks are found");
        let is_in_gap = |at: &u64| gaps.iter().any(|(_, from, until)| from <= at && Some(*at) <= *until);
        assert!(lost.iter().all(is_in_gap), "seed {seed}: {lost:?}, {gaps:?}");
        for (n, at) in times.iter().enumerate() {
            let states = bench.ids_at("web", *at).map(|ids| ids.len());
            assert!(
                states == Ok(n + 1) || (states.is_err() && (10..20).contains(&n)),
                "seed {seed}: {states:?} for {n}"
            );
        }
    }
}

fn gap_reasons(bench: &Bench) -> Vec<String> {
    bench.gaps().into_iter().map(|(reason, ..)| reason).collect()
}

#[test]
fn write_that_was_cut_short_shows_as_a_crash_and_a_changed_byte_as_damage() {
    let (mut bench, _) = three_runs();
    let file = &bench.files()[1];
    let whole = fs::read(file).expect("exists");
    let mut reasons_at_next_start = |bytes: &[u8]| {
        fs::write(file, bytes).expect("is writable");
        bench.segments = Arc::new(SegmentList::new(bench.dir.as_ref().map(tempfile::TempDir::path)));
        SegmentStore::open(Arc::clone(&bench.segments), bench.bytes_max);
        gap_reasons(&bench)
    };

    for length in whole.len() / 2..whole.len() {
        assert_eq!(reasons_at_next_start(&whole[..length]), ["down", "crashed", "down"], "{length} bytes");
    }
    for bit in 0..8 {
        let mut bytes = whole.clone();
        *bytes.last_mut().expect("is not empty") ^= 1 << bit;
        assert_eq!(reasons_at_next_start(&bytes), ["down", "damaged", "down"], "bit {bit}");
    }
}

#[test]
fn file_that_cannot_be_read_to_its_known_end_shows_as_damage() {
    let (bench, _) = three_runs();
    let file = &bench.files()[1];
    let whole = fs::read(file).expect("exists");
    let last_nonzero = whole.iter().rposition(|byte| *byte != 0).expect("has a magic");

    for length in whole.len() / 2..=last_nonzero {
        fs::write(file, &whole[..length]).expect("is writable");
        assert_eq!(gap_reasons(&bench), ["down", "damaged", "down"], "{length} bytes");
    }
}

#[test]
fn history_continues_after_its_directory_was_removed() {
    let (mut bench, times) = three_runs();
    fs::remove_dir_all(bench.files()[0].parent().expect("has one")).expect("is removed");
    bench.register("n1", "web", "first");
    bench.record();
    bench.register("n1", "web", "second");
    let at = bench.record();

    assert_eq!(registered(&bench), [at - 1_000, at]);
    assert_eq!(bench.ids_at("web", at).map(|ids| ids.len()), Ok(32));
    assert_eq!(bench.ids_at("web", times[5]), Err(NotCovered::BeginsAt(at - 1_000)));
}

#[test]
fn history_that_cannot_be_saved_stays_in_bounded_memory() {
    let mut bench = Bench::new(true, 1_000_000);
    bench.stop();
    let dir = bench.files()[0].parent().expect("has one").to_owned();
    fs::remove_dir_all(&dir).and_then(|()| fs::write(&dir, "")).expect("a file takes its place");
    bench.start();
    bench.register("n1", "web", "web");
    let mut last = 0;
    for n in 0..1_000 {
        bench.set_check("n1", "web", [CheckStatus::Critical, CheckStatus::Warning][n % 2], &"x".repeat(500));
        last = bench.record();
        assert!(matches!(bench.segments.sizes(), (0, ..=125_000)), "{:?}", bench.segments.sizes());
    }
    assert_eq!(bench.events(Some("web")).last().map(|it| it.at_ms), Some(last));
    assert_eq!(bench.ids_at("web", last), Ok(vec!["web".to_owned()]));
}

#[test]
fn catalog_too_large_for_a_snapshot_still_has_its_events() {
    let mut bench = Bench::new(true, 100_000);
    for n in 0..3_000 {
        bench.register("n1", &format!("s{n:04}"), &n.to_string());
    }
    bench.record();
    bench.set_check("n1", "2999", CheckStatus::Critical, "down");
    let at = bench.record();

    assert!(bench.segments.sizes().0 <= 100_000);
    assert!(bench.events(Some("s2999")).iter().any(|it| it.detail == "down"));
    assert_eq!(bench.ids_at("s0000", at), Ok(vec!["0".to_owned()]));
    assert_eq!(bench.ids_at("s2999", at), Err(NotCovered::TooLarge));
}

#[test]
fn burst_beyond_the_inbox_becomes_a_gap() {
    let mut bench = Bench::new(false, 64_000_000);
    bench.register("n1", "web", "web");
    let observation = bench.builder.take_observations().remove(0);
    let inbox = HistoryInbox::default();
    inbox.push(
        (0..=WAITING_MAX).map(|_| FeedItem::Observed(observation.clone(), None)).collect(),
        bench.view.load(),
    );

    let items = inbox.take(false).items;
    assert_eq!(items.iter().filter(|it| matches!(it, FeedItem::Observed(..))).count(), WAITING_MAX);
    assert!(matches!(items.last(), Some(FeedItem::Noted(gap, _)) if gap.reason == "overloaded"));
}

#[test]
fn isolation_is_one_gap_that_ends_with_the_run_at_the_latest() {
    let mut bench = Bench::new(true, 1_000_000);
    let gap = |from, until| {
        vec![FeedItem::Noted(Box::new(HistoryEvent::gap(GapReason::CutOff, from, until)), None)]
    };
    bench.register("n1", "web", "web");
    let first = bench.record();
    bench.deliver(gap(first, None));
    assert_eq!(bench.gaps(), [("cut-off".to_owned(), first, None)]);
    bench.deliver(gap(first, Some(first + 500)));
    let second = bench.now_ms;
    bench.deliver(gap(second, None));
    bench.tick();
    bench.register("n0", "web", "own");
    let last = bench.record();
    bench.start();

    let cut_off: Vec<_> = bench
        .gaps()
        .into_iter()
        .filter(|(why, ..)| why == "cut-off")
        .map(|(_, from, until)| (from, until))
        .collect();
    assert_eq!(cut_off, [(first, Some(first + 500)), (second, Some(last))]);
    let (past, doubt) = query::states_at(&bench.segments, "web", second + 1).expect("is covered");
    assert_eq!((past.states.len(), doubt.map(|gap| gap.at_ms)), (1, Some(second)));
}

#[test]
fn start_with_the_clock_in_1970_hides_nothing() {
    let (mut bench, times) = three_runs();
    bench.stop();
    let right = std::mem::replace(&mut bench.now_ms, 0);
    bench.start();
    let step = HistoryEvent {
        until_ms: Some(right + 60_000),
        ..HistoryEvent::new(EventName::ClockStepped, bench.now_ms)
    };
    bench.deliver(vec![FeedItem::Noted(Box::new(step), None)]);

    let since = query::events(&bench.segments, &EventFilter { since_ms: times[25], ..everything() });
    assert_eq!(since.iter().filter(|it| it.name == EventName::InstanceRegistered).count(), 5);
    assert_eq!(bench.ids_at("web", times[25]).map(|ids| ids.len()), Ok(26));
    assert_eq!(bench.ids_at("web", right + 70_000).map(|ids| ids.len()), Ok(30));
}

#[test]
fn limit_keeps_the_newest_events_and_says_so() {
    let (bench, times) = three_runs();
    let events =
        query::events(&bench.segments, &EventFilter { until_ms: times[14], limit: 3, ..everything() });
    let found: Vec<_> = events.iter().map(|it| (it.name.as_str(), it.id.as_str())).collect();
    let registered = |id| ("instance-registered", id);
    assert_eq!(found, [("history-truncated", ""), registered("12"), registered("13"), registered("14")]);
}

/// The file is from a release that recorded no health.
#[test]
fn reads_format_1() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/history-1");
    let mut bench = Bench::new(true, 1_000_000);
    bench.register("n2", "web", "far");
    bench.register("n1", "web", "near");
    bench.record();
    bench.set_check("n1", "near", CheckStatus::Critical, "disk full");
    let at = bench.record();
    bench.stop();
    let without_version = |bench: &Bench| -> Vec<HistoryEvent> {
        bench.events(None).into_iter().filter(|it| it.name != EventName::AgentStarted).collect()
    };
    let mut want = (without_version(&bench), query::states_at(&bench.segments, "web", at));
    want.0.retain(|it| it.name != EventName::ServiceHealth);
    want.0.iter_mut().filter(|it| it.name == EventName::ServiceAvailable).for_each(|it| it.status.clear());
    let (past, _) = want.1.as_mut().expect("is covered");
    past.health = None;
    past.states.iter_mut().for_each(|state| state.cause = None);
    fs::copy(&stored, &bench.files()[0]).expect("exists");
    SegmentStore::open(Arc::clone(&bench.segments), 1_000_000);

    assert_eq!((without_version(&bench), query::states_at(&bench.segments, "web", at)), want);
    assert_eq!(want.1.map(|(past, _)| past.states.len()), Ok(2));
}
