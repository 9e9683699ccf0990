//! What an agent makes of its configuration and its data directory when it starts. The random test of the same subject is
//! in the simulator (`two_clusters`).

use super::*;
use shoal_protocol::core::start::{
    AgentParts, FormerSettings, SavedMembership, StartDecision, StartNote, WantedMembership,
};

const SECOND: Duration = Duration::from_secs(1);
const EPOCH_MS: u64 = 1_800_000_000_000;

/// The settings that replace the key `former` with `new`.
fn wanted(new: &KeyMaterial, former: &KeyMaterial, until_unix_ms: u64) -> WantedMembership {
    WantedMembership {
        allows_plaintext: false,
        cluster: "shoal".to_owned(),
        keys: vec![new.clone()],
        former: Some(FormerSettings { cluster: None, keys: Some(vec![former.clone()]), until_unix_ms }),
    }
}

#[test]
fn key_that_the_former_key_file_lacks_is_reported_and_counts_as_leaked() {
    let [stale, used, new] = [1, 2, 3].map(|byte| KeyMaterial::from_bytes([byte; 32]));
    let mut rotated = Keyring::new(&[used.clone(), stale.clone()]).expect("has keys");
    rotated.remove(stale.id(), identity(1, 1).name.key()).expect("is not the primary key");
    let saved = SavedMembership { keyring: Some(rotated), ..SavedMembership::default() };
    let decision = StartDecision::new(&saved, &wanted(&new, &stale, 5_000), 0);
    assert_eq!(decision.notes, [StartNote::FormerKeyMismatch(used.id())]);
    assert!(decision.keyring.as_ref().expect("has one").leaked().any(|(id, _)| id == used.id()));
    let saved = SavedMembership { keyring: decision.keyring, ..saved };
    assert_eq!(StartDecision::new(&saved, &wanted(&new, &used, 5_000), 0).notes, []);
}

#[test]
fn replacement_can_be_called_off_only_before_its_deadline() {
    let [old, new] = [1, 2].map(|byte| KeyMaterial::from_bytes([byte; 32]));
    let keyring = StartDecision::new(&SavedMembership::default(), &wanted(&new, &old, 5_000), 0).keyring;
    for (unix_ms, passed_deadline, key) in [(4_999, 0, &old), (5_000, 0, &new), (0, 5_000, &new)] {
        let saved =
            SavedMembership { keyring: keyring.clone(), passed_deadline, ..SavedMembership::default() };
        let back = StartDecision::new(&saved, &wanted(&old, &new, 9_000), unix_ms);
        assert_eq!(back.keyring.expect("has one").ids(), [key.id()], "at {unix_ms}");
    }
}

#[test]
fn leaked_key_that_a_peer_installs_again_is_removed_everywhere() {
    let [old, new] = [1, 2].map(|byte| KeyMaterial::from_bytes([byte; 32]));
    let mut ours =
        Keyring::replacing(std::slice::from_ref(&old), std::slice::from_ref(&new), 5_000).expect("has one");
    // What a peer that ignores leaks sends after `keyring install` and `keyring use`.
    let mut shared = ours.to_shared();
    for entry in shared.keys.iter_mut().filter(|entry| entry.material.is_none()) {
        (entry.material, entry.stamp.counter, entry.stamp.node) = (Some(old.clone()), 5_001, key(1));
        (shared.primary, shared.primary_stamp) = (old.clone(), entry.stamp);
    }
    let mut theirs = Keyring::from_shared(&shared).expect("is valid");
    assert!(ours.merge(&theirs) && theirs.merge(&ours));
    assert_eq!((ours.ids(), &theirs), (vec![new.id()], &ours));
    // Such a peer goes by the counters alone.
    let sent = ours.to_shared();
    assert!(
        sent.primary_stamp.counter > 5_001
            && sent.keys.iter().any(|it| it.material.is_none() && it.stamp.counter > 5_001)
    );
}

#[test]
fn absurd_generation_does_not_block_a_name() {
    let ceiling = Generation::max_at(EPOCH_MS).0;
    for absurd in [Generation::MAX.0, Generation::MAX.0 - 1, ceiling + 1_000_000, ceiling, ceiling - 1] {
        let mut net = Net::of(2);
        let pass = |net: &mut Net, seconds| {
            for _ in 0..seconds {
                let (now, unix_ms) = (net.now, EPOCH_MS + net.now.as_nanos() / 1_000_000);
                // The third agent does not know the time, and so has no limit, while its generation is absurd.
                let is_careful = |it: &&mut Agent| it.identity().generation.0 != absurd;
                net.agents
                    .values_mut()
                    .filter(is_careful)
                    .for_each(|agent| agent.set_wall_clock(unix_ms, now));
                net.run(SECOND);
            }
        };
        pass(&mut net, 1);
        for generation in [absurd, Generation::plausible_for_new_run(None, EPOCH_MS).0] {
            net.start(3, generation);
            net.with(3, |agent, now| agent.join(&[addr(1)], now));
            pass(&mut net, 5);
        }
        net.with(3, |agent, now| agent.apply(&service("web"), now)).expect("is valid");
        pass(&mut net, 20);
        assert!(net.see_each_other() && net.all(|it| Net::has_service(it, 3, "web")), "after {absurd}");
    }
    assert!(Generation::plausible_for_new_run(Some(Generation::MAX), u64::MAX).0 < ceiling);
}

#[test]
fn drain_survives_a_backup_from_before_a_key_rotation() {
    let [old, new] = [1, 2].map(|byte| KeyMaterial::from_bytes([byte; 32]));
    let start = |net: &mut Net, n: u16, generation, saved_key: &KeyMaterial| {
        let keyring = Keyring::new(std::slice::from_ref(saved_key));
        let saved = SavedMembership { keyring, ..SavedMembership::default() };
        let parts = AgentParts {
            identity: identity(n, generation),
            config: Config::default(),
            local: LocalState::default(),
            address_book: vec![addr(1)],
            secret: [n as u8; 32],
        };
        let wanted = WantedMembership { former: None, ..wanted(&new, &old, 0) };
        net.agents.insert(addr(n), StartDecision::new(&saved, &wanted, 0).build(parts, 0, net.now));
    };
    let mut net = Net::of(0);
    (1..=2).for_each(|n| start(&mut net, n, 1_000, &new));
    let drain = LocalCommand::NodeMaintenance { enable: true, reason: "demoted".to_owned() };
    net.with(2, |agent, now| agent.apply(&drain, now)).unwrap();
    net.run(3 * SECOND);

    start(&mut net, 2, 2_000, &old);
    let backup = SearchInput::Resume { generation: Generation(999), waits_briefly: false };
    net.with(2, |agent, now| agent.handle_search(backup, now));
    net.run(10 * SECOND);

    assert!(net.see_each_other());
    assert!(net.all(|agent| agent.entry_keys(key(2)).any(|entry| matches!(entry, EntryKey::Check(_)))));
}
