mod holders;
mod journal;

use super::*;
use crate::model::{
    CheckDefinition, CheckId, CheckKind, CheckStatus, EntryKey, Generation, InstanceId, Instant,
    LocalCommand, LocalState, NodeId, NodeName, ServiceDefinition, ServiceName, ServiceRecord, TaggedAddress,
    Weights,
};
use crate::node::clock::ClockReading;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

const NOW: Instant = Instant::from_nanos(1_000_000_000_000);
const MOMENT: ClockReading = ClockReading { now: NOW, unix_ms: 1_700_000_000_000 };

fn check(id: &str, service_id: Option<&str>, ttl_s: u64) -> CheckDefinition {
    CheckDefinition {
        name: "heartbeat".to_owned(),
        initial_status: Some(CheckStatus::Passing),
        deregister_critical_after: Some(Duration::from_secs(600)),
        ..CheckDefinition::new(
            CheckId::new(id).expect("valid"),
            service_id.map(|s| InstanceId::new(s).expect("valid")),
            CheckKind::Ttl { ttl: Duration::from_secs(ttl_s) },
        )
    }
}

fn sample() -> LocalState {
    let service = ServiceRecord {
        id: InstanceId::new("web-1").expect("valid"),
        name: ServiceName::new("web").expect("valid"),
        tags: vec!["v1".to_owned()],
        address: "10.0.0.7".to_owned(),
        tagged_addresses: BTreeMap::from([(
            "lan".to_owned(),
            TaggedAddress { address: "a".to_owned(), port: 1 },
        )]),
        port: 8080,
        socket_path: String::new(),
        meta: BTreeMap::from([("k".to_owned(), "v".to_owned())]),
        weights: Weights::default(),
        enable_tag_override: true,
        extensions: BTreeMap::from([(9, vec![1, 2, 3])]),
    };
    let definition = ServiceDefinition { service, checks: vec![check("ttl", Some("web-1"), 30)] };
    let mut state = LocalState::default();
    let register =
        LocalCommand::RegisterService { definition: Box::new(definition), replace_existing_checks: false };
    let maintain = LocalCommand::NodeMaintenance { enable: true, reason: "tea".to_owned() };
    for command in [register, LocalCommand::RegisterCheck(Box::new(check("node", None, 5))), maintain] {
        crate::core::local::apply(&mut state, &command, NOW).expect("applies");
    }
    state
}

/// The second generation runs another version.
fn author(generation: u64) -> StateAuthor {
    let node = NodeName::new("n1").expect("valid");
    let version = if generation == 2 { "0.7.0+a" } else { "0.6.0" }.to_owned();
    StateAuthor {
        node,
        node_id: NodeId::from_random(7),
        generation: Generation(generation),
        version,
        boot_id: None,
        proven_join: (generation == 2).then_some(7),
    }
}

fn saved_with(generation: u64) -> Saved {
    let book = vec!["10.0.0.2:7946".parse().expect("valid"), "[fd00::1]:7946".parse().expect("valid")];
    Saved::new(author(generation), &sample(), book, MOMENT)
}

pub(super) fn content(local: &LocalState, port: u16) -> Content {
    Content {
        author: author(u64::from(port)),
        local: local.clone(),
        address_book: vec![([10, 0, 0, 1], port).into()],
    }
}

pub(super) fn saved(content: &Content) -> Saved {
    Saved::new(content.author.clone(), &content.local, content.address_book.clone(), MOMENT)
}

pub(super) fn request(content: Content) -> WriteRequest {
    WriteRequest {
        cluster: "test".to_owned(),
        content,
        moment: MOMENT,
        keyring: None,
        key_history: None,
        passed_deadline: 0,
        members: Vec::new(),
        former_names: Vec::new(),
        drains: Default::default(),
        withdrawals: Vec::new(),
        index_limit: 0,
        is_last: false,
    }
}

/// Adds a service that takes more than this many bytes on disk.
pub(super) fn add(state: &mut LocalState, id: &str, bytes: usize) {
    let known = sample().services.values().next().expect("there is one").clone();
    let meta = [("k".to_owned(), "x".repeat(bytes))].into_iter().collect();
    let service = ServiceRecord { id: InstanceId::new(id).expect("valid"), meta, ..(*known).clone() };
    state.services.insert(service.id.clone(), Arc::new(service));
}

/// What the next start finds, with the directory as it is now.
pub(super) fn found(path: &Path) -> Saved {
    DataDir::peek(path).expect("can be read").expect("is there")
}

/// Applies one random change to the registrations.
fn change(state: &mut LocalState, what: u8, which: u8) {
    let service = |id: &str, port| ServiceRecord {
        id: InstanceId::new(id).expect("valid"),
        port,
        ..(**sample().services.values().next().expect("there is one")).clone()
    };
    let (id, check_id) = (format!("s{}", which % 7), format!("c{}", which % 5));
    let command = match what % 6 {
        0 | 1 => LocalCommand::RegisterService {
            definition: Box::new(ServiceDefinition {
                service: service(&id, u16::from(what)),
                checks: vec![check(&format!("of-{id}"), Some(&id), 30)],
            }),
            replace_existing_checks: false,
        },
        2 => LocalCommand::DeregisterService(InstanceId::new(&id).expect("valid")),
        3 => LocalCommand::RegisterCheck(Box::new(check(&check_id, None, u64::from(what) + 1))),
        4 => LocalCommand::DeregisterCheck(CheckId::new(&check_id).expect("valid")),
        _ => LocalCommand::NodeMaintenance { enable: which.is_multiple_of(2), reason: id },
    };
    // Removing something that does not exist fails, which is fine here.
    let _ = crate::core::local::apply(state, &command, NOW + Duration::from_secs(u64::from(which)));
    if what.is_multiple_of(7) {
        // A missing heartbeat, and the time until the removal.
        let late = NOW + Duration::from_secs(u64::from(which) + 3_600);
        crate::core::local::expire(state, late);
    }
    if what.is_multiple_of(5) {
        state.from_files = state.services.keys().cloned().map(EntryKey::Service).take(2).collect();
    }
}

fn dir() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory")
}

#[test]
fn saving_former_names_leaves_the_state_file_unchanged() {
    let dir = dir();
    let data = DataDir::open(dir.path()).expect("opens");
    data.save(&saved_with(3)).expect("saves");
    let state = std::fs::read(dir.path().join(STATE)).expect("is there");
    assert_eq!(data.load_former_names().expect("loads"), []);
    let own = NodeName::new("new").expect("valid");
    let names = crate::node::persist::former::with_last(Vec::new(), Some(("old", Generation(7))), &own);
    data.save_former_names(&names).expect("saves");
    assert_eq!(data.load_former_names().expect("loads"), names);
    assert_eq!(std::fs::read(dir.path().join(STATE)).expect("is there"), state);
    std::fs::write(dir.path().join(FORMER), "x").expect("writes");
    assert_eq!(data.load_former_names().expect("is set aside"), []);
}

#[test]
fn saved_state_is_restored() {
    let dir = dir();
    let data = DataDir::open(&dir.path().join("a/b")).expect("opens");
    assert_eq!(data.load().expect("loads"), None);
    let saved = saved_with(3);
    data.save(&saved).expect("saves");
    let again = data.load().expect("loads").expect("is there");
    assert_eq!(again, saved);
    assert_eq!(again.restore(MOMENT), sample());
}

#[test]
fn only_the_owner_can_read_the_data_directory() {
    use std::os::unix::fs::PermissionsExt;
    let dir = dir();
    let path = dir.path().join("data");
    let data = DataDir::open(&path).expect("opens");
    data.save(&saved_with(1)).expect("saves");
    let mode = |p: &Path| std::fs::metadata(p).expect("is there").permissions().mode() & 0o777;
    assert_eq!((mode(&path), mode(&path.join(STATE)), mode(&path.join(LOCK))), (0o700, 0o600, 0o600));
}

#[test]
fn ttl_continues_after_a_restart_and_is_critical_if_expired() {
    let saved = saved_with(1);
    // Ten seconds later by the wall clock, in a new process.
    let later = ClockReading { now: Instant::START, unix_ms: MOMENT.unix_ms + 10_000 };
    let state = saved.restore(later);
    let ttl = &state.checks["ttl"];
    assert_eq!(ttl.status, CheckStatus::Passing);
    assert_eq!(ttl.deadline, Some(Instant::START + Duration::from_secs(20)));
    let expired = &state.checks["node"];
    assert_eq!(expired.status, CheckStatus::Critical);
    assert!(expired.output.starts_with("TTL expired"), "{}", expired.output);
}

#[test]
fn saving_does_not_expire_a_ttl_shorter_than_a_millisecond() {
    let mut state = LocalState::default();
    let ttl = CheckKind::Ttl { ttl: Duration::from_nanos(48) };
    let command =
        LocalCommand::RegisterCheck(Box::new(CheckDefinition { kind: ttl, ..check("ttl", None, 1) }));
    crate::core::local::apply(&mut state, &command, NOW).expect("applies");
    let saved = Saved::new(author(1), &state, Vec::new(), MOMENT);
    assert_eq!(saved.restore(MOMENT), state);
}

#[test]
fn ttl_does_not_grow_when_the_clock_was_set_back() {
    let back = ClockReading { now: Instant::START, unix_ms: MOMENT.unix_ms - 3_600_000 };
    let state = saved_with(1).restore(back);
    assert_eq!(state.checks["ttl"].deadline, Some(Instant::START + Duration::from_secs(30)));
}

#[test]
fn locked_directory_error_names_the_process_that_uses_it() {
    let dir = dir();
    let first = DataDir::open(dir.path()).expect("opens");
    let error = DataDir::open(dir.path()).expect_err("is locked").to_string();
    assert!(error.contains("in use by another agent"), "{error}");
    assert!(error.contains(&format!("process {}", std::process::id())), "{error}");
    drop(first);
    DataDir::open(dir.path()).expect("opens again");
}

#[test]
fn rejects_a_state_file_truncated_or_changed_at_any_byte() {
    let file = format::encode(&saved_with(3)).expect("encodes");
    for at in 0..file.len() {
        assert!(format::decode::<Saved>(&file[..at]).is_err(), "cut at {at}");
        let mut changed = file.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(format::decode::<Saved>(&changed).is_err(), "changed at {at}");
    }
    let longer = [file.as_slice(), b"x"].concat();
    assert!(format::decode::<Saved>(&longer).is_err());
}

#[test]
fn damaged_state_file_is_set_aside_unchanged() {
    let dir = dir();
    let data = DataDir::open(dir.path()).expect("opens");
    data.save(&saved_with(3)).expect("saves");
    let state = dir.path().join(STATE);
    let mut bytes = std::fs::read(&state).expect("is there");
    bytes.truncate(40);
    for _ in 0..2 {
        std::fs::write(&state, &bytes).expect("writes");
        assert_eq!(data.load().expect("starts"), None);
        assert!(!state.exists());
    }
    let kept: Vec<Vec<u8>> = std::fs::read_dir(dir.path())
        .expect("lists")
        .map(|e| e.expect("is there").path())
        .filter(|p| p.to_string_lossy().contains("state.damaged-"))
        .map(|p| std::fs::read(p).expect("is there"))
        .collect();
    assert_eq!(kept, [bytes.clone(), bytes]);
}

#[test]
fn crash_while_writing_the_new_file_keeps_the_old_state() {
    let dir = dir();
    let data = DataDir::open(dir.path()).expect("opens");
    data.save(&saved_with(3)).expect("saves");
    let new = format::encode(&saved_with(4)).expect("encodes");
    for at in 0..=new.len() {
        std::fs::write(dir.path().join("state.new"), &new[..at]).expect("writes");
        assert_eq!(data.load().expect("loads"), Some(saved_with(3)), "cut at {at}");
    }
    data.save(&saved_with(5)).expect("saves over the remains");
    assert_eq!(data.load().expect("loads"), Some(saved_with(5)));
}

/// Simulates a power failure during a save. Until the new file is synced, its bytes can reach the disk in any
/// order. Until the directory is synced, the rename may or may not be on the disk.
#[test]
fn power_failure_during_a_save_leaves_the_old_or_the_new_state() {
    const SECTOR: usize = 16;
    let (old, new) = (saved_with(3), saved_with(4));
    let bytes = format::encode(&new).expect("encodes");
    let sectors = bytes.len().div_ceil(SECTOR);
    let (mut tried, mut found_old, mut found_new) = (0, 0, 0);
    let mut cut = |left: &[u8], renamed: bool| {
        let dir = dir();
        let data = DataDir::open(dir.path()).expect("opens");
        data.save(&old).expect("saves");
        std::fs::write(dir.path().join("state.new"), left).expect("writes");
        if renamed {
            std::fs::rename(dir.path().join("state.new"), dir.path().join(STATE)).expect("renames");
        }
        let found = data.load().expect("loads").expect("nothing is lost");
        tried += 1;
        found_old += u32::from(found == old);
        found_new += u32::from(found == new);
        assert!(found == old || found == new);
        // The remains must not prevent the next save.
        data.save(&saved_with(5)).expect("saves");
        assert_eq!(data.load().expect("loads"), Some(saved_with(5)));
    };
    // Before the sync: a prefix of any length, or one sector that was not written.
    for at in 0..=bytes.len() {
        cut(&bytes[..at], false);
    }
    for sector in 0..sectors {
        let mut torn = bytes.clone();
        let end = torn.len().min((sector + 1) * SECTOR);
        torn[sector * SECTOR..end].fill(0);
        cut(&torn, false);
    }
    // After the sync the file is complete, and the rename is on the disk or not.
    cut(&bytes, false);
    cut(&bytes, true);
    assert_eq!(tried, found_old + found_new);
    assert_eq!(found_new, 1);
}

#[test]
fn failed_write_returns_an_error_and_keeps_the_old_state() {
    let dir = dir();
    let data = DataDir::open(dir.path()).expect("opens");
    data.save(&saved_with(3)).expect("saves");
    std::fs::create_dir(dir.path().join("state.new")).expect("something in the way");
    let error = data.save(&saved_with(4)).expect_err("cannot write").to_string();
    assert!(error.contains("state.new"), "{error}");
    assert_eq!(data.load().expect("loads"), Some(saved_with(3)));
}

fn save_until_killed(path: &Path) {
    let data = DataDir::open(path).expect("opens");
    let start = data.load().expect("loads").map_or(0, |s| s.generation.0);
    for generation in start + 1..=u64::MAX {
        data.save(&saved_with(generation)).expect("saves");
    }
}

/// Runs itself again as the writer.
#[test]
fn killed_writer_leaves_a_complete_state() {
    if let Some(path) = std::env::var_os("SHOAL_TEST_WRITER_DIR") {
        return save_until_killed(Path::new(&path));
    }
    let dir = dir();
    let mut last = 0;
    for round in 0..8_u64 {
        let mut writer = Command::new(std::env::current_exe().expect("this test"))
            .args(["--exact", "node::persist::tests::killed_writer_leaves_a_complete_state"])
            .env("SHOAL_TEST_WRITER_DIR", dir.path())
            .stdout(Stdio::null())
            .spawn()
            .expect("starts");
        let written =
            || std::fs::read(dir.path().join(STATE)).ok().and_then(|b| format::decode::<Saved>(&b).ok());
        let deadline = std::time::Instant::now() + Duration::from_secs(20);
        while written().is_none_or(|s| s.generation.0 <= last) {
            assert!(std::time::Instant::now() < deadline, "the writer wrote nothing");
            std::thread::sleep(Duration::from_millis(1));
        }
        std::thread::sleep(Duration::from_micros(137 * round));
        writer.kill().expect("is killed");
        writer.wait().expect("ends");
        let data = DataDir::open(dir.path()).expect("the lock died with it");
        let generation = data.load().expect("loads").expect("is there").generation.0;
        assert!(generation > last);
        last = generation;
        let aside = std::fs::read_dir(dir.path())
            .expect("lists")
            .any(|e| e.is_ok_and(|e| e.file_name().to_string_lossy().contains("damaged")));
        assert!(!aside, "nothing was damaged");
    }
}

#[test]
fn reads_format_version_1() {
    let saved = saved_with(3);
    let mut file = format::encode(&saved).expect("encodes");
    // Version 1 lacks the name and the lists at the end.
    file.truncate(file.len() - 16 - b"\x02n1\x01\x07\x01\x010.6.0\0".len());
    file[8..12].copy_from_slice(&1_u32.to_le_bytes());
    let payload = file.len() as u64 - 20;
    file[12..20].copy_from_slice(&payload.to_le_bytes());
    file.extend_from_slice(&xxhash_rust::xxh3::xxh3_128(&file).to_le_bytes());
    let read: Saved = format::decode(&file).expect("is whole");
    assert_eq!((read.node.as_str(), read.agent_version()), ("", "0.1.0"));
    assert_eq!((read.generation, read.node_id), (saved.generation, saved.node_id));
    assert_eq!((read.restore(MOMENT), read.address_book), (sample(), saved.address_book));
}

/// `tests/releases/data.rs` checks the rest of the saved state with a running agent.
#[test]
fn reads_the_generation_that_releases_saved() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    let mut read = 0;
    for release in std::fs::read_dir(releases).expect("is there") {
        let release = release.expect("is readable").path();
        let Ok(file) = std::fs::read(release.join("state")) else { continue };
        let saved: Saved = format::decode(&file).expect("is whole");
        let answers = std::fs::read(release.join("answers.json")).expect("is there");
        let answers: serde_json::Value = serde_json::from_slice(&answers).expect("is JSON");
        assert_eq!(answers["generation"], saved.generation.0, "{}", release.display());
        read += 1;
    }
    assert!(read > 0);
}

#[test]
fn reads_the_cluster_and_former_names_that_releases_saved() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    let releases = std::fs::read_dir(releases).expect("is there").map(|it| it.expect("is readable").path());
    let mut read = 0;
    for release in releases.filter(|release| release.join(CLUSTER).exists()) {
        let dir = dir();
        for name in [CLUSTER, FORMER] {
            std::fs::copy(release.join(name), dir.path().join(name)).expect("is copied");
        }
        let data = DataDir::open(dir.path()).expect("opens");
        let answers = std::fs::read(release.join("answers.json")).expect("is there");
        let answers: serde_json::Value = serde_json::from_slice(&answers).expect("is JSON");
        assert_eq!(data.load_cluster().expect("loads").as_deref(), answers["cluster"].as_str());
        assert_eq!(serde_json::json!(data.load_former_names().expect("loads")), answers["former_names"]);
        read += 1;
    }
    assert!(read > 0);
}

#[test]
fn origin_in_definition_files_survives_a_restart() {
    let mut state = sample();
    let key = |id: &str| EntryKey::Check(CheckId::new(id).expect("valid"));
    let web = EntryKey::Service(InstanceId::new("web-1").expect("valid"));
    state.from_files = [web, key("ttl")].into_iter().collect();
    let saved = Saved::new(author(1), &state, Vec::new(), MOMENT);
    assert_eq!(saved.restore(MOMENT), state);
    // A check that expired while the agent was down still belongs to the definition files.
    let late = ClockReading { now: NOW, unix_ms: MOMENT.unix_ms + 40_000 };
    assert_eq!(saved.restore(late).from_files, state.from_files);
}

/// Other members know the node's record with this version.
#[test]
fn version_in_the_node_record_is_restored() {
    assert_eq!(saved_with(1).agent_version(), "0.6.0");
    let saved = saved_with(2);
    assert_eq!((saved.agent_version(), saved.restore(MOMENT)), ("0.7.0+a", sample()));
}

/// After a rollback, the previous release takes its first node record from this item.
#[test]
fn state_has_the_version_mark() {
    let bytes = format::to_bytes(&saved_with(1)).expect("plain data");
    // The item follows its length.
    let item = b"\x07\x01\x010.6.0";
    assert!(bytes.windows(item.len()).any(|window| window == item), "{bytes:?}");
}

#[test]
fn removed_instance_of_a_definition_file_stays_so_after_a_restart() {
    let mut state = sample();
    let id = InstanceId::new("web-1").expect("valid");
    state.from_files = [EntryKey::Service(id.clone())].into_iter().collect();
    for seconds in [40, 700] {
        crate::core::local::expire(&mut state, NOW + Duration::from_secs(seconds));
    }
    assert!(state.checks.suspended().contains(&id) && state.services.contains_key(&id));
    let restored = Saved::new(author(1), &state, Vec::new(), MOMENT).restore(MOMENT);
    assert_eq!(
        (restored.checks.suspended(), &restored.services),
        (state.checks.suspended(), &state.services)
    );
}

#[test]
fn format_version_2_is_unchanged() {
    // If this fails, a type in `saved` has changed: raise the format version and keep reading the old one.
    let mut saved = saved_with(3);
    // The pinned file has no marks. Another test pins their bytes.
    saved.services_from_files.clear();
    let file = format::encode(&saved).expect("encodes");
    let digest = xxhash_rust::xxh3::xxh3_64(&file);
    assert_eq!((file.len(), digest), (FORMAT_2_BYTES, FORMAT_2_DIGEST));
}
const FORMAT_2_BYTES: usize = 291;
const FORMAT_2_DIGEST: u64 = 16_043_896_895_225_087_632;

proptest! {
    #![proptest_config(shoal_testkit::cases(256))]

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = format::decode::<Saved>(&bytes);
    }

    #[test]
    fn corrupt_payload_with_a_valid_checksum_does_not_panic(
        changes in proptest::collection::vec((any::<u16>(), any::<u8>()), 1..8),
    ) {
        let mut file = format::encode(&saved_with(3)).expect("encodes");
        let payload = 20..file.len() - 16;
        for (at, byte) in changes {
            let at = payload.start + usize::from(at) % payload.len();
            file[at] = byte;
        }
        let end = file.len() - 16;
        let checksum = xxhash_rust::xxh3::xxh3_128(&file[..end]).to_le_bytes();
        file[end..].copy_from_slice(&checksum);
        if let Ok(saved) = format::decode::<Saved>(&file) {
            saved.restore(MOMENT);
        }
    }
}

#[test]
fn oversized_state_file_is_set_aside() {
    let dir = dir();
    let data = DataDir::open(dir.path()).expect("opens");
    let state = dir.path().join(STATE);
    // A sparse file, which takes no space on the disk.
    let file = std::fs::File::create(&state).expect("is made");
    file.set_len(format::FILE_BYTES_MAX + 1).expect("grows");
    assert_eq!(data.load().expect("starts"), None);
    assert!(!state.exists());
}

#[test]
fn deregister_timeout_of_a_critical_instance_restarts_with_the_agent() {
    let mut state = sample();
    let fail = |id: &str| LocalCommand::UpdateCheck {
        id: CheckId::new(id).expect("valid"),
        status: CheckStatus::Critical,
        output: String::new(),
    };
    crate::core::local::apply(&mut state, &fail("ttl"), NOW).expect("applies");
    let saved = Saved::new(author(1), &state, Vec::new(), MOMENT);
    // The host was down for an hour, and the check allows ten minutes.
    let later = ClockReading { now: Instant::START, unix_ms: MOMENT.unix_ms + 3_600_000 };
    let state = saved.restore(later);
    assert!(state.services.contains_key("web-1"), "{state:?}");
    assert_eq!(state.checks["ttl"].reap_at(), Some(Instant::START + Duration::from_secs(600)));
}

#[test]
fn output_limit_of_a_check_is_restored() {
    let mut state = sample();
    let check = CheckDefinition { output_bytes_max: 5, ..check("short", None, 30) };
    let register = LocalCommand::RegisterCheck(Box::new(check));
    let id = CheckId::new("short").expect("valid");
    let beat =
        LocalCommand::UpdateCheck { id, status: CheckStatus::Passing, output: "all is well".to_owned() };
    for command in [register, beat] {
        crate::core::local::apply(&mut state, &command, NOW).expect("applies");
    }
    assert_eq!(&*state.checks["short"].output, "...  well (captured 5 of 11 bytes)");
    let saved = Saved::new(author(1), &state, Vec::new(), MOMENT);
    assert_eq!(saved.restore(MOMENT), state);
}

#[test]
#[cfg(target_os = "linux")]
fn only_another_boot_id_invalidates_saved_results_and_maintenance_survives() {
    let restored = |boot_id| {
        let saved = Saved::new(StateAuthor { boot_id, ..author(1) }, &sample(), Vec::new(), MOMENT);
        let read: Saved = file_value(&file_bytes(&saved).expect("encodes")).expect("decodes");
        read.restore(MOMENT)
    };
    assert_eq!(restored(None), sample());
    assert_eq!(restored(crate::host::os::boot_id()), sample());
    let rebooted = restored(Some("an earlier boot"));
    assert!(rebooted.checks.keys().eq(sample().checks.keys()));
    for check in rebooted.checks.values() {
        let is_periodic_job = check.definition.id.as_str() == "node";
        assert!((check.status == CheckStatus::Critical) != is_periodic_job && check.counts());
    }
    assert_eq!(rebooted.checks["ttl"].reap_at(), None, "the application has time to start");
}

#[test]
fn only_a_nodes_ttl_check_that_is_defined_as_passing_survives_a_reboot() {
    use CheckStatus::{Critical, Passing, Warning};
    for owner in [None, Some("web-1")] {
        for initial_status in [None, Some(Passing), Some(Warning), Some(Critical)] {
            for (status, down_s) in [(Passing, 40), (Warning, 40), (Critical, 40), (Passing, 101)] {
                let definition = CheckDefinition { initial_status, ..check("job", owner, 100) };
                let result =
                    LocalCommand::UpdateCheck { id: definition.id.clone(), status, output: "ran".to_owned() };
                let mut state = sample();
                for command in [LocalCommand::RegisterCheck(Box::new(definition)), result] {
                    crate::core::local::apply(&mut state, &command, NOW).expect("applies");
                }
                let earlier = StateAuthor { boot_id: Some("an earlier boot"), ..author(1) };
                let later = ClockReading { unix_ms: MOMENT.unix_ms + down_s * 1_000, ..MOMENT };

                let rebooted = Saved::new(earlier, &state, Vec::new(), MOMENT).restore(later);

                let job = rebooted.checks.get("job").expect("is kept");
                if owner.is_none() && initial_status == Some(Passing) && down_s < 100 {
                    let deadline = Some(NOW + Duration::from_secs(60));
                    assert_eq!((job.status, &*job.output, job.deadline), (status, "ran", deadline));
                } else {
                    assert_eq!(job.status, Critical, "{owner:?}, {initial_status:?}, {status:?}");
                    assert!(job.counts());
                }
            }
        }
    }
}
