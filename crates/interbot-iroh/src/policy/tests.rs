use interbot::Identity;

use super::*;
use crate::address::RelayPin;

const STANDALONE: &str = "iroh://relay.example.org";
/// The number of the bot whose policy is tested.
const OWN: u8 = 0;

fn bot(number: u8) -> BotId {
    Identity::from_seed([number; 32]).id()
}

/// Returns the address of the relay that the bot with this number runs at `host`.
fn relay(number: u8, host: &str) -> String {
    let address = RelayAddress {
        host: host.into(),
        port: 7701,
        pin: Some(RelayPin::new(&[number], &bot(number))),
    };
    address.to_string()
}

fn roster(members: &[(u8, &[&str])], invitation: &[&str]) -> Roster {
    let strings = |all: &[&str]| all.iter().map(|text| text.to_string()).collect();
    let mut roster = Roster::default();
    roster.is_member = true;
    roster.members = (members.iter())
        .map(|(number, addresses)| (bot(*number), strings(addresses)))
        .collect();
    roster.invitation_addresses = strings(invitation);
    roster
}

fn applying(mut roster: Roster) -> Roster {
    (roster.is_member, roster.application) = (false, Some((bot(3), [7; 32])));
    roster
}

fn policy(roster: &Roster) -> Policy<'_> {
    Policy::new(bot(OWN), &[], None, roster)
}

fn summary(client: &RelayClient) -> (String, Scope) {
    (client.address.to_string(), client.scope)
}

fn candidates(roster: &Roster) -> Vec<(String, Scope)> {
    policy(roster).candidates().iter().map(summary).collect()
}

/// Returns the address that is contacted to dial `peer` at the untrusted `address`, or the error.
fn dial(roster: &Roster, peer: u8, address: &str) -> String {
    let (address, filter) = (address.parse().unwrap(), AddressFilter::Untrusted);
    match policy(roster).for_dial(&bot(peer), &address, filter) {
        Ok(client) => client.address.to_string(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn member_contributes_only_one_relay_that_it_runs_itself() {
    let (first, second, foreign) = (relay(1, "a.org"), relay(1, "b.org"), relay(3, "c.org"));
    let roster = roster(
        &[(1, &[&first, &second]), (2, &[STANDALONE, &foreign])],
        &[],
    );
    assert_eq!(candidates(&roster), [(first, Scope::Public)]);
}

#[test]
fn relay_in_invitation_is_used_until_its_operator_moves_it_or_is_removed() {
    let (old, new, other) = (
        relay(1, "10.0.0.1"),
        relay(1, "10.0.0.2"),
        relay(2, "b.org"),
    );
    let only = |address: &String| [(address.clone(), Scope::Private)];
    assert_eq!(candidates(&roster(&[(1, &[])], &[&old])), only(&old));
    assert_eq!(candidates(&roster(&[(1, &[&old])], &[&old])), only(&old));
    assert_eq!(candidates(&roster(&[(1, &[&new])], &[&old])), only(&new));
    assert_eq!(candidates(&roster(&[(2, &[&old])], &[&old])), []);
    let unconfirmed = roster(&[(1, &[]), (2, &[&other])], &[&old]);
    assert_eq!(candidates(&unconfirmed), only(&other));
}

#[test]
fn bot_never_signs_for_a_relay_that_names_it_as_the_operator() {
    let forged = relay(OWN, "a.org");
    let roster = roster(&[(OWN, &[&forged]), (1, &[&forged])], &[&forged]);
    assert_eq!(candidates(&roster), []);
    assert_eq!(dial(&roster, 1, &forged), NOT_SIGNED);
    assert_eq!(candidates(&applying(roster)), []);
}

#[test]
fn relay_is_dialled_only_at_the_host_that_its_operator_has_signed() {
    let (signed, forwarder) = (relay(1, "a.org"), relay(1, "forwarder.org"));
    let (of_tcp_only, unknown) = (relay(2, "b.org"), relay(3, "c.org"));
    let known = roster(&[(1, &[&signed]), (2, &["tcp://b.org:1"]), (3, &[])], &[]);
    assert_eq!(dial(&known, 2, &forwarder), signed);
    assert_eq!(dial(&known, 2, &of_tcp_only), NOT_SIGNED);
    assert_eq!(dial(&known, 2, &unknown), NOT_SIGNED);
    assert_eq!(dial(&known, 3, &unknown), unknown);
    assert_eq!(dial(&known, 2, &relay(4, "d.org")), NOT_A_MEMBER);
    assert_eq!(dial(&roster(&[(3, &[])], &[]), 2, &unknown), unknown);
}

#[test]
fn name_of_a_relay_in_an_invitation_must_resolve_to_a_public_address() {
    let invited = relay(1, "a.org");
    let roster = applying(roster(&[], &[&invited]));
    let client =
        policy(&roster).for_dial(&bot(3), &invited.parse().unwrap(), AddressFilter::Trusted);
    assert_eq!(client.unwrap().scope, Scope::Public);
    assert_eq!(candidates(&roster), [(invited, Scope::Public)]);
}

#[test]
fn applicant_shows_its_referral_only_to_pinned_relays_in_its_invitation() {
    let (invited, other) = (relay(1, "a.org"), relay(2, "b.org"));
    let mut roster = applying(roster(&[(2, &[&other])], &[&invited, STANDALONE]));
    let policy = Policy::new(bot(OWN), &[STANDALONE.parse().unwrap()], None, &roster);
    let has_referral = policy.candidates().iter().map(|it| it.referral.is_some());
    assert_eq!(has_referral.collect::<Vec<_>>(), [false, true, false]);
    roster.application = None;
    assert_eq!(candidates(&roster), []);
}

#[test]
fn relay_of_a_third_party_needs_the_owner_even_if_it_is_in_the_invitation() {
    let address: RelayAddress = STANDALONE.parse().unwrap();
    let is_dialled = |configured: &[RelayAddress], roster: &Roster, filter| {
        let policy = Policy::new(bot(OWN), configured, None, roster);
        policy.for_dial(&bot(1), &address, filter).is_ok()
    };
    let member = roster(&[(1, &[STANDALONE])], &[STANDALONE]);
    for roster in [applying(member.clone()), member] {
        assert_eq!(candidates(&roster), []);
        assert_eq!(dial(&roster, 1, STANDALONE), THIRD_PARTY);
        assert!(!is_dialled(&[], &roster, AddressFilter::Trusted));
        assert!(is_dialled(
            std::slice::from_ref(&address),
            &roster,
            AddressFilter::Untrusted
        ));
    }
    assert!(is_dialled(&[], &roster(&[], &[]), AddressFilter::Trusted));
}
