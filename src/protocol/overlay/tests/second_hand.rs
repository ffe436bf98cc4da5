//! What other members' reports can and cannot change in the address book (N-9.2).

use super::*;

const ATTACKER: LinkId = LinkId(1);

/// Returns the overlay of member 0, which member 1 has dialled on the link [`ATTACKER`].
fn linked_with_attacker() -> Overlay {
    let mut ann = machine(0, Topology::PeerToPeer, &members(250), 0);
    ann.handle_link_up(secs(1), ATTACKER, id(1), false, false);
    ann
}

fn report(ann: &mut Overlay, link: LinkId, member: usize, address: &str) {
    let contact = Contact {
        addresses: address.into(),
        ..contact(member, 1)
    };
    ann.handle_message(
        secs(1),
        link,
        OverlayMessage::Contacts(alloc::vec![contact]),
    );
}

fn address(ann: &Overlay, member: usize) -> Option<&str> {
    ann.addresses_of(&id(member))?.0.iter().next()
}

#[test]
fn second_hand_address_neither_replaces_nor_evicts_unreachable_first_hand_addresses_after_a_restart()
 {
    let mut before = linked_with_attacker();
    before.add_contact(secs(1), contact(2, 1), Origin::Member);
    before.add_contact(secs(1), contact(3, 1), Origin::Owner);
    let (key, value) = before.storage_item();
    let mut ann = linked_with_attacker();
    ann.restore(&key, &value);
    for member in [2, 3].repeat(20) {
        ann.handle_dial_failed(secs(1), id(member));
    }
    for member in (2..250).cycle().take(1_000) {
        report(&mut ann, ATTACKER, member, "false");
    }
    assert_eq!(
        [2, 3].map(|member| address(&ann, member)),
        [Some("2"), Some("3")]
    );
}

#[test]
fn second_hand_address_replaces_a_failed_one_without_ending_its_backoff() {
    let mut ann = linked_with_attacker();
    report(&mut ann, ATTACKER, 2, "first");
    report(&mut ann, ATTACKER, 2, "second");
    assert_eq!(address(&ann, 2), Some("first"));
    for _ in 0..5 {
        ann.handle_dial_failed(secs(1), id(2));
    }
    while ann.poll().is_some() {}
    report(&mut ann, ATTACKER, 2, "second");
    assert_eq!(ann.poll(), None);
    assert_eq!(address(&ann, 2), Some("second"));
}

#[test]
fn false_address_that_forwards_to_the_member_yields_to_its_own_report() {
    let mut ann = linked_with_attacker();
    report(&mut ann, ATTACKER, 2, "forwarder");
    ann.handle_link_up(secs(1), LinkId(2), id(2), true, false);
    report(&mut ann, LinkId(2), 2, "true");
    ann.handle_link_down(secs(1), LinkId(2));
    ann.handle_dial_failed(secs(1), id(2));
    report(&mut ann, ATTACKER, 2, "forwarder");
    assert_eq!(address(&ann, 2), Some("true"));
}
