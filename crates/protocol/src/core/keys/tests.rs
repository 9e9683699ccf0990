use super::*;
use crate::core::testing::{LooseParts, addr};

fn material(byte: u8) -> KeyMaterial {
    KeyMaterial::from_bytes([byte; 32])
}

fn keys(bytes: &[u8]) -> Keys {
    let ring = Keyring::new(&Vec::from_iter(bytes.iter().copied().map(material))).expect("has a key");
    Keys::new(Some(Sealing::new(ring, "test", [1; 32])))
}

fn change(keys: &mut Keys, command: &KeyringCommand, node: &mut LooseParts) -> Result<(), KeyringError> {
    keys.change(
        command,
        KeyEvidence { members: &node.members, catalog: node.replica.catalog() },
        &mut node.cx,
    )
}

#[test]
fn installed_key_is_saved_published_and_sent() {
    let (mut keys, mut node) = (keys(&[1]), LooseParts::new(1).knowing(&[2]));
    assert_eq!(change(&mut keys, &KeyringCommand::Install(material(2)), &mut node), Ok(()));
    assert_eq!(node.signals(), [Signal::KeysChanged]);
    assert_eq!(node.events(), [Event::KeyringChanged]);
    assert_eq!(node.sent(), [(addr(2), keys.keyring_frame().expect("encrypts"))]);
    assert!(keys.poll_timeout(&node.cx).is_some_and(|(at, _)| at > node.cx.now), "further rounds follow");
}

#[test]
fn key_that_a_member_lacks_is_used_only_by_force() {
    let (mut keys, mut node) = (keys(&[1, 2]), LooseParts::new(1).knowing(&[2]));
    let id = material(2).id();
    let refusal = change(&mut keys, &KeyringCommand::Use { id, force: false }, &mut node);
    assert!(matches!(refusal, Err(KeyringError::Missing { count: 1, .. })), "{refusal:?}");
    assert_eq!(keys.ids()[0], material(1).id());
    assert_eq!(change(&mut keys, &KeyringCommand::Use { id, force: true }, &mut node), Ok(()));
    assert_eq!(keys.ids()[0], id);
}

#[test]
fn keyring_goes_only_to_a_sender_that_is_vouched_for() {
    let (mut keys, mut node) = (keys(&[1]), LooseParts::new(1));
    keys.handle_digest(addr(2), Digest(0), false, &mut node.cx);
    assert_eq!(node.sent(), []);
    keys.handle_digest(addr(2), Digest(0), true, &mut node.cx);
    keys.handle_digest(addr(3), Digest(0), true, &mut node.cx);
    assert_eq!(node.sent(), [(addr(2), keys.keyring_frame().expect("encrypts"))], "one at a time");
}

#[test]
fn sealed_datagram_opens_only_with_its_key() {
    let mut node = LooseParts::new(1);
    let frame = Frame::Root(Digest(7));
    node.cx.out.send(addr(2), std::slice::from_ref(&frame));
    let mut bytes = node.cx.out.datagrams.pop().expect("was sent").bytes;
    keys(&[1]).seal(addr(2), &mut bytes, node.cluster());
    let open = |mut keys: Keys| {
        let mut opened = Vec::new();
        keys.open(addr(1), &bytes, &mut opened, &node.members, &node.cx)
            .map(|frames| Vec::from_iter(frames.flatten()))
    };
    assert_eq!(open(keys(&[2, 1])), Ok(vec![frame]));
    assert_eq!(open(keys(&[2])), Err(crate::wire::Dropped::UnknownKey));
    assert_eq!(open(Keys::new(None)), Err(crate::wire::Dropped::UnknownKey));
}
