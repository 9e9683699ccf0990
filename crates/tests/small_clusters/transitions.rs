//! A running cluster gets a key, another key or another name.

use super::*;
use shoal_protocol::wire::seal::SealKey;
use std::cell::RefCell;
use std::rc::Rc;

const SECOND: Duration = Duration::from_secs(1);

/// The name of a cluster, and the byte that its key consists of.
type Envelope = (&'static str, Option<u8>);

fn material(byte: u8) -> KeyMaterial {
    KeyMaterial::from_bytes([byte; 32])
}

fn ring(byte: Option<u8>) -> Option<Keyring> {
    Keyring::new(&[material(byte?)])
}

fn start(net: &mut Net, n: u16, (cluster, key): Envelope, former: Option<(Envelope, Instant)>) {
    let generation = 1 + net.now.since_start().as_secs();
    let identity = Identity { cluster: cluster.to_owned(), ..identity(n, generation) };
    let (config, local, book) = (Config::default(), LocalState::default(), vec![addr(1), addr(2)]);
    let nonces = |purpose: u8| std::array::from_fn(|at| [n as u8, generation as u8, purpose][at % 3]);
    let mut agent = match ring(key) {
        Some(ring) => Agent::sealed(identity, config, local, book, (ring, nonces(0)), n.into(), net.now),
        None => Agent::new(identity, config, local, book, n.into(), net.now),
    };
    if let Some(((cluster, key), until)) = former {
        agent.accept_former(
            FormerEnvelope { cluster: cluster.to_owned(), keyring: ring(key), until },
            nonces(1),
            net.now,
        );
    }
    net.agents.insert(addr(n), agent);
    net.drain(addr(n));
}

fn stays_whole(net: &mut Net, seconds: u32) {
    net.run(SECOND / 10);
    for _ in 0..seconds * 10 {
        assert!(net.see_each_other(), "at {:?}", net.now);
        net.run(SECOND / 10);
    }
}

#[test]
fn cluster_stays_whole_while_its_hosts_change_name_or_key() {
    let changes = [
        (("a", None), ("a", Some(1))),
        (("a", Some(1)), ("a", Some(2))),
        (("a", None), ("b", None)),
        (("a", Some(1)), ("b", Some(1))),
        (("a", Some(1)), ("b", Some(2))),
    ];
    for (old, new) in changes {
        let mut net = Net::of(0);
        (1..=5).for_each(|n| start(&mut net, n, old, None));
        net.run(5 * SECOND);
        let until = net.now + 100 * SECOND;
        // One host tries it and goes back.
        for (envelope, former) in [(new, Some((old, until))), (old, None)] {
            start(&mut net, 3, envelope, former);
            stays_whole(&mut net, 5);
        }
        for n in 1..=5 {
            // Their clocks differ by up to 20 s.
            start(&mut net, n, new, Some((old, until + 5 * SECOND * n.into())));
            stays_whole(&mut net, 5);
        }
        stays_whole(&mut net, 100);
        start(&mut net, 6, new, None);
        stays_whole(&mut net, 5);
        start(&mut net, 7, old, None);
        net.run(10 * SECOND);
        assert_eq!(net.agent(7).members().count(), 1, "{old:?} is still accepted");
    }
}

#[test]
fn holder_of_a_leaked_key_does_not_learn_the_new_one() {
    let (old, new) = (("a", Some(1)), ("a", Some(2)));
    let mut net = Net::of(0);
    let overheard = Rc::new(RefCell::new(Vec::new()));
    let (tape, leaked) = (Rc::clone(&overheard), SealKey::new(&material(1), "a"));
    net.router = Box::new(move |from, out, _| {
        let mut body = Vec::new();
        if from != addr(4) && leaked.open(&out.bytes, &mut body).is_ok() {
            tape.borrow_mut().extend(body);
        }
        Some((from, out.to))
    });
    let has_read = |key: u8| overheard.borrow().windows(32).any(|bytes| bytes == [key; 32]);
    let install = |net: &mut Net, n, key| {
        net.with(n, |agent, now| agent.change_keyring(&KeyringCommand::Install(material(key)), now))
            .expect("installs");
        net.run(5 * SECOND);
    };
    // Member 4 is the thief.
    (1..=4).for_each(|n| start(&mut net, n, old, None));
    net.run(5 * SECOND);
    install(&mut net, 1, 7);
    assert!(has_read(7), "an ordinary rotation can be read");

    let until = net.now + 100 * SECOND;
    for n in 1..=3 {
        start(&mut net, n, new, Some((old, until)));
        stays_whole(&mut net, 5);
    }
    install(&mut net, 4, 8);
    install(&mut net, 1, 9);
    net.run(until.since(net.now));
    assert!(!has_read(2) && !has_read(9));
    for n in 1..=3 {
        assert_eq!(net.agent(n).keyring().expect("has keys").ids(), [material(2).id(), material(9).id()]);
    }
    overheard.take();
    net.run(30 * SECOND);
    assert!(overheard.borrow().is_empty());
    assert_eq!(net.agent(1).member(key(4)).map(|thief| thief.status), Some(MemberStatus::Failed));
}

#[test]
fn old_keyring_does_not_bring_a_replaced_key_back() {
    let mut old = Keyring::new(&[material(9), material(3), material(2)]).expect("has keys");
    let mut new = Keyring::replacing(&[material(9)], &[material(2)], 1_000).expect("has keys");
    assert!(!new.merge(&old) && old.merge(&new));
    assert_eq!(old.ids(), [material(2).id()]);
}

#[test]
fn key_rotation_waits_for_a_member_that_is_restarting() {
    use shoal_protocol::model::{KeyringCommand, KeyringError};
    let mut net = Net::of(0);
    (1..=3).for_each(|n| start(&mut net, n, ("a", Some(1)), None));
    net.until(10 * SECOND, Net::see_each_other);
    net.with(3, |agent, now| agent.announce_restart(now));
    net.run(SECOND / 10);
    net.agents.remove(&addr(3));
    let new = material(2);
    net.with(1, |agent, now| {
        agent.change_keyring(&KeyringCommand::Install(new.clone()), now).expect("installs")
    });
    net.run(10 * SECOND);
    net.with(1, |agent, now| {
        let refused = agent.change_keyring(&KeyringCommand::Use { id: new.id(), force: false }, now);
        assert!(matches!(refused, Err(KeyringError::Missing { count: 1, .. })), "{refused:?}");
    });
}
