//! The state file and its journal: after a crash at any byte, every confirmed change is there.

use super::super::saved::{self as saved_types, StateDelta};
use super::super::store::StateStore;
use super::super::{format, journal};
use super::{MOMENT, NOW, add, change, content, dir, found, request, sample, saved};
use crate::model::LocalState;
use crate::node::clock::ClockReading;
use crate::node::persist::{Content, DataDir, JOURNAL, STATE, Saved, WriteRequest, with_record};
use journal::{JournalRecord, changes_after};
use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

fn record(before: &Content, after: &Content) -> Vec<u8> {
    let changes = StateDelta::between(before, after, MOMENT).expect("something changed");
    journal::encode(&JournalRecord::Changes(Box::new(changes))).expect("plain data")
}

/// A state with `count` services.
fn state_of(count: usize) -> LocalState {
    let mut state = sample();
    (0..count).for_each(|n| add(&mut state, &format!("s{n}"), 10));
    state
}

proptest! {
    #![proptest_config(shoal_testkit::cases(256))]

    /// Whatever changes, the changes lead from each state to the next one, and a state file contains the same as
    /// the saved state.
    #[test]
    fn recorded_changes_lead_to_the_last_state(
        steps in prop::collection::vec((any::<u8>(), any::<u8>(), 1..3_u16), 1..40)
    ) {
        let mut state = LocalState::default();
        let first = content(&state, 1);
        let (mut before, mut changes) = (first.clone(), Vec::new());
        for (what, which, port) in steps {
            change(&mut state, what, which);
            let after = content(&state, port);
            let changed = StateDelta::between(&before, &after, MOMENT);
            prop_assert_eq!(changed.is_none(), saved(&before) == saved(&after));
            changes.extend(changed);
            before = after;
        }
        prop_assert_eq!(saved(&first).with(changes), saved(&before));
        let file = format::file_of(&saved_types::encode(&before, MOMENT).expect("plain data"));
        prop_assert!(file == format::encode(&saved(&before)).expect("plain data"));
    }

    #[test]
    fn corrupt_record_with_a_valid_checksum_does_not_panic(
        changes in proptest::collection::vec((any::<u16>(), any::<u8>()), 1..8),
    ) {
        let [before, after] = [1, 2].map(|count| content(&state_of(count), 1));
        let mut payload = record(&before, &after);
        payload.drain(..8);
        payload.truncate(payload.len() - 16);
        for (at, byte) in changes {
            let at = usize::from(at) % payload.len();
            payload[at] = byte;
        }
        with_record(saved(&before), &payload).restore(MOMENT);
    }

    #[test]
    fn arbitrary_journals_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = changes_after(&bytes, 1);
        let _ = changes_after(&[journal::header(1), bytes].concat(), 1);
    }
}

#[test]
fn state_file_follows_a_wall_clock_that_is_set_back() {
    let mut state = LocalState::default();
    let set_back = ClockReading { unix_ms: MOMENT.unix_ms - 1_000, ..MOMENT };
    for moment in [MOMENT, set_back] {
        // Registers the same instance both times, so only the clock differs.
        change(&mut state, 0, 0);
        let content = content(&state, 1);
        let file = format::file_of(&saved_types::encode(&content, moment).expect("plain data"));
        let expected = Saved::new(content.author, &state, content.address_book, moment);
        assert_eq!(format::decode::<Saved>(&file).expect("is whole"), expected);
    }
}

/// A journal with three records, and how many of them are complete at each length.
fn sample_journal() -> (Vec<u8>, Vec<usize>) {
    let states: Vec<Content> = (0..4).map(|count| content(&state_of(count), 1)).collect();
    let mut file = journal::header(7);
    let mut complete = vec![0; file.len()];
    for (count, pair) in states.windows(2).enumerate() {
        file.extend(record(&pair[0], &pair[1]));
        complete.resize(file.len(), count);
    }
    complete.push(3);
    (file, complete)
}

#[test]
fn journal_cut_at_any_byte_keeps_all_complete_records() {
    let (file, complete) = sample_journal();
    let (all, _) = changes_after(&file, 7);
    assert_eq!(all.len(), 3);
    for at in journal::header(7).len()..=file.len() {
        let (changes, damage) = changes_after(&file[..at], 7);
        assert_eq!((changes.as_slice(), damage), (&all[..complete[at]], None), "cut at {at}");
        // After a power failure, the rest of the last record can be there without its content.
        let next = (at..file.len()).find(|end| complete[*end] > complete[at]).unwrap_or(file.len());
        if at > journal::header(7).len() && complete[at] == complete[at - 1] && file[at - 1] != 0 {
            let torn = [&file[..at], &vec![0; next - at]].concat();
            let (changes, _) = changes_after(&torn, 7);
            assert_eq!(changes.as_slice(), &all[..complete[at]], "without content from {at}");
        }
    }
}

#[test]
fn changed_byte_of_a_journal_never_changes_a_record() {
    let (file, complete) = sample_journal();
    let (all, _) = changes_after(&file, 7);
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1 << (at % 8);
        let (changes, damage) = changes_after(&changed, 7);
        assert_eq!(changes.as_slice(), &all[..complete[at]], "changed at {at}");
        // The last record may be incomplete after a power failure, so its damage is not reported.
        assert!(damage.is_some() || complete[at] == 2, "changed at {at}");
    }
}

#[test]
fn journal_beside_another_state_file_is_ignored() {
    let (file, _) = sample_journal();
    assert_eq!(changes_after(&file, 8), (Vec::new(), None));
    let dir = dir();
    let data = DataDir::open(dir.path()).expect("opens");
    let mut store = StateStore::new(data);
    for count in 1..4 {
        store.write(request(content(&state_of(count), 1))).expect("saves");
    }
    let journal = std::fs::read(dir.path().join(JOURNAL)).expect("is there");
    drop(store);
    // The state file is replaced without regard to the journal.
    let data = DataDir::open(dir.path()).expect("opens");
    let other = saved(&content(&state_of(1), 9));
    data.save(&other).expect("saves");
    assert!(!dir.path().join(JOURNAL).exists());
    std::fs::write(dir.path().join(JOURNAL), journal).expect("writes");
    assert_eq!(data.load().expect("loads"), Some(other));
}

#[test]
fn damaged_journal_is_set_aside_when_the_next_state_is_saved() {
    let dir = dir();
    let mut store = StateStore::new(DataDir::open(dir.path()).expect("opens"));
    for count in 1..4 {
        store.write(request(content(&state_of(count), 1))).expect("saves");
    }
    drop(store);
    let path = dir.path().join(JOURNAL);
    let mut bytes = std::fs::read(&path).expect("is there");
    bytes[journal::header(7).len() + 20] ^= 1;
    std::fs::write(&path, &bytes).expect("writes");
    let data = DataDir::open(dir.path()).expect("opens");
    let before = saved(&content(&state_of(1), 1));
    for _ in 0..2 {
        assert_eq!(
            data.load().expect("loads"),
            Some(before.clone()),
            "the changes before the damage are there"
        );
    }
    data.save(&before).expect("saves");
    let aside = std::fs::read_dir(dir.path()).expect("lists").map(|e| e.expect("is there").path());
    let aside: Vec<_> = aside.filter(|p| p.to_string_lossy().contains("journal.damaged-")).collect();
    assert_eq!(aside.len(), 1);
    assert_eq!(std::fs::read(&aside[0]).expect("is there"), bytes);
    assert_eq!(data.load().expect("loads"), Some(before));
}

/// Each step of a merge can be the last one before a crash.
#[test]
fn crash_at_any_step_of_a_merge_keeps_all_changes() {
    let [first, merged, last] = [1, 2, 3].map(|count| content(&state_of(count), 1));
    let file = |content| format::file_of(&saved_types::encode(content, MOMENT).expect("plain data"));
    let (old, new) = (file(&first), file(&merged));
    let before = [journal::header(format::checksum(&old)), record(&first, &merged)].concat();
    let mark = JournalRecord::Merged { state: format::checksum(&new), from: before.len() as u64 };
    let mark = journal::encode(&mark).expect("plain data");
    let later = record(&merged, &last);
    let both = [before, later.clone()].concat();
    let next = [journal::header(format::checksum(&new)), later].concat();
    let dir = dir();
    let check = |state: &[u8], journal: &[u8], step: &str| {
        std::fs::write(dir.path().join(STATE), state).expect("writes");
        std::fs::write(dir.path().join(JOURNAL), journal).expect("writes");
        assert_eq!(found(dir.path()), saved(&last), "{step}");
    };
    for at in 0..=mark.len() {
        check(&old, &[&both, &mark[..at]].concat(), "the mark is being written");
    }
    check(&new, &[both, mark].concat(), "the new state file is in place");
    check(&new, &next, "the merged changes are removed");
}

#[test]
fn merges_the_journal_while_changes_continue() {
    let dir = dir();
    let mut store = StateStore::new(DataDir::open(dir.path()).expect("opens"));
    let mut state = sample();
    store.write(request(content(&state, 1))).expect("saves");
    let mut last_state = std::fs::read(dir.path().join(STATE)).expect("is there");
    let (mut merges, mut longest) = (0, 0);
    for n in 0..300 {
        add(&mut state, &format!("s{n}"), 30_000);
        let content = content(&state, 1);
        store.write(request(content.clone())).expect("saves");
        assert_eq!(found(dir.path()), saved(&content), "after change {n}");
        let state = std::fs::read(dir.path().join(STATE)).expect("is there");
        merges += u32::from(state != last_state);
        last_state = state;
        longest = longest.max(std::fs::metadata(dir.path().join(JOURNAL)).map_or(0, |about| about.len()));
    }
    // 9 MB of changes: merged at 1 MiB, and then each time that the size has doubled.
    assert!((2..=9).contains(&merges), "{merges} merges");
    assert!(longest <= 4 * 9_300_000, "the journal had {longest} bytes");
}

#[test]
fn last_write_leaves_everything_in_the_state_file() {
    let dir = dir();
    let mut store = StateStore::new(DataDir::open(dir.path()).expect("opens"));
    for count in 1..4 {
        store.write(request(content(&state_of(count), 1))).expect("saves");
    }
    assert!(dir.path().join(JOURNAL).exists());
    let last = content(&state_of(5), 2);
    store.write(WriteRequest { is_last: true, ..request(last.clone()) }).expect("saves");
    assert!(!dir.path().join(JOURNAL).exists());
    let file = std::fs::read(dir.path().join(STATE)).expect("is there");
    assert_eq!(format::decode::<Saved>(&file), Ok(saved(&last)));
}

/// The saved times would be wrong, so all of them are written again.
#[test]
fn clock_that_was_set_replaces_the_state_file() {
    let dir = dir();
    let mut store = StateStore::new(DataDir::open(dir.path()).expect("opens"));
    store.write(request(content(&state_of(1), 1))).expect("saves");
    let later = ClockReading { now: NOW + Duration::from_secs(3), unix_ms: MOMENT.unix_ms + 3_000 };
    let changed = content(&state_of(2), 1);
    store.write(WriteRequest { moment: later, ..request(changed.clone()) }).expect("saves");
    assert!(dir.path().join(JOURNAL).exists(), "time alone changes nothing");
    let set = ClockReading { unix_ms: MOMENT.unix_ms - 60_000, ..MOMENT };
    store.write(WriteRequest { moment: set, ..request(changed.clone()) }).expect("saves");
    assert!(!dir.path().join(JOURNAL).exists());
    assert_eq!(found(dir.path()).restore(set), changed.local);
}

#[test]
fn refuses_a_change_that_neither_file_can_hold_and_continues_later() {
    let dir = dir();
    let path = |name: &str| dir.path().join(name);
    let mut store = StateStore::new(DataDir::open(dir.path()).expect("opens"));
    for count in 1..3 {
        store.write(request(content(&state_of(count), 1))).expect("saves");
    }
    let before = found(dir.path());
    // This device behaves like a full disk.
    let journal = std::fs::read(path(JOURNAL)).expect("is there");
    std::fs::remove_file(path(JOURNAL)).expect("removes");
    std::os::unix::fs::symlink("/dev/full", path(JOURNAL)).expect("links");
    std::os::unix::fs::symlink("/dev/full", path("state.new")).expect("links");
    let refused = store.write(request(content(&state_of(3), 1))).expect_err("is full").to_string();
    assert!(refused.contains("No space left on device"), "{refused}");
    std::fs::remove_file(path(JOURNAL)).expect("removes");
    std::fs::write(path(JOURNAL), journal).expect("writes");
    assert_eq!(found(dir.path()), before);
    std::fs::remove_file(path("state.new")).expect("removes");
    let next = content(&state_of(4), 1);
    store.write(request(next.clone())).expect("saves");
    assert_eq!(found(dir.path()), saved(&next));
}

/// How many services the process of the kill test changes in turn. Together they are as large as the journal
/// becomes, so each round of changes ends with a merge.
const SLOTS: usize = 12;

/// Confirms each change with a line.
fn change_until_killed(path: &Path) {
    let data = DataDir::open(path).expect("opens");
    let mut state = data.load().expect("loads").map(|saved| saved.restore(MOMENT)).unwrap_or_default();
    let first = changes_in(&state).last().map_or(0, |last| last + 1);
    let mut store = StateStore::new(data);
    for n in first..=usize::MAX {
        let slot = format!("s{}", n % SLOTS);
        add(&mut state, &slot, 100_000);
        let service = state.services.get_mut(slot.as_str()).expect("was added");
        Arc::make_mut(service).tags = vec![n.to_string()];
        store.write(request(content(&state, 1))).expect("saves");
        let mut out = std::io::stdout().lock();
        writeln!(out, "confirmed {n}").and_then(|()| out.flush()).expect("somebody reads");
    }
}

/// The numbers of the latest changes, one for each service.
fn changes_in(state: &LocalState) -> Vec<usize> {
    let mut numbers: Vec<usize> =
        state.services.values().map(|service| service.tags[0].parse().expect("is a number")).collect();
    numbers.sort_unstable();
    numbers
}

/// Runs itself again as the process that it kills.
#[test]
fn killed_process_keeps_every_confirmed_change() {
    if let Some(path) = std::env::var_os("SHOAL_TEST_JOURNAL_DIR") {
        return change_until_killed(Path::new(&path));
    }
    let kills = shoal_testkit::scaled(12).max(12);
    let dir = dir();
    let mut rng = SmallRng::seed_from_u64(3);
    let mut next = 0;
    for kill in 0..kills {
        let mut process = Command::new(std::env::current_exe().expect("this test"))
            .args([
                "--exact",
                "--nocapture",
                "node::persist::tests::journal::killed_process_keeps_every_confirmed_change",
            ])
            .env("SHOAL_TEST_JOURNAL_DIR", dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .expect("starts");
        let lines = BufReader::new(process.stdout.take().expect("is piped")).lines().map_while(Result::ok);
        let mut confirmed = lines.filter_map(|line| line.strip_prefix("confirmed ")?.parse::<usize>().ok());
        let wanted = next + rng.random_range(SLOTS..4 * SLOTS);
        let seen = confirmed.by_ref().find(|n| *n >= wanted).expect("it continues until it is killed");
        std::thread::sleep(Duration::from_micros(rng.random_range(0..3_000)));
        process.kill().expect("is killed");
        process.wait().expect("ends");
        let last = confirmed.last().unwrap_or(seen);
        let data = DataDir::open(dir.path()).expect("the lock died with it");
        let found = changes_in(&data.load().expect("loads").expect("is there").restore(MOMENT));
        // The change that was not confirmed may be there or not.
        next = found.last().expect("there are services") + 1;
        assert!(
            (last + 1..=last + 2).contains(&next),
            "kill {kill}: change {last} is not the last of {found:?}"
        );
        assert_eq!(found, (next - SLOTS..next).collect::<Vec<_>>(), "kill {kill}");
    }
}
