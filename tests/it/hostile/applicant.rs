//! The other members that an inviter names to its applicant as fallbacks (M-54).

use interbot::StorageItem;
use interbot::internal::protocol::overlay::{Contact, Contacts};

use super::*;

const APPLICANT: u8 = 20;

/// Starts the applicant from `items`, and returns its dial to the inviter.
fn start(invitation: &Invitation, items: Vec<StorageItem>) -> (Host, LinkId) {
    let mut options = Options::default();
    options.start = interbot::Start::Join {
        invitation: Box::new(invitation.clone()),
        reason: String::new(),
    };
    let mut node = Host::open(options, APPLICANT, 9, items).expect("the options are valid");
    let link = node.drain(T0).dialled[0];
    (node, link)
}

/// Opens the link of the dial `id`, as the key `seed`.
fn answer(node: &mut Host, community: CommunityId, id: LinkId, seed: u8) -> ScriptedPeer {
    let config = LinkConfig::new(&identity(seed), community);
    let mut peer = answer_as(node, id, config, seed);
    assert_eq!(peer.link.admit(T0, &mut ChallengeCache::default()), Ok(()));
    exchange(node, &mut peer, T0);
    peer
}

fn contacts(ids: &[BotId]) -> Bytes {
    let contact = |&id| Contact {
        id,
        addresses: ["somewhere"].into_iter().collect(),
    };
    bytes_of(|out| Contacts(ids.iter().map(contact).collect()).encode(out))
}

/// Restarts an applicant that has been told of the members 2 and 3.
fn restart_with_fallbacks(invitation: &Invitation) -> (Host, LinkId) {
    let (mut node, link) = start(invitation, Vec::new());
    let mut inviter = answer(&mut node, invitation.community(), link, 1);
    start(
        invitation,
        send(&mut node, &mut inviter, &contacts(&[id(2), id(3)])).written,
    )
}

/// Lets a dial fail, and returns the dials that follow at once.
fn fail(node: &mut Host, link: LinkId) -> Vec<LinkId> {
    end(node, link).dialled
}

#[test]
fn fallbacks_are_stored_only_if_they_are_new_and_usable() {
    let invitation = invite(&mut sole_voter(&[]));
    let (mut node, link) = start(&invitation, Vec::new());
    let mut inviter = answer(&mut node, invitation.community(), link, 1);
    let valid = contacts(&[id(2)]);
    let mut weak_key = valid.to_vec();
    let key_at = valid
        .windows(32)
        .position(|key| key == id(2).as_bytes())
        .unwrap();
    weak_key[key_at..][..32].fill(0);

    let messages = [&valid[..], &valid, &contacts(&[id(APPLICANT)]), &weak_key];
    let writes = messages.map(|message| send(&mut node, &mut inviter, message).written.len());
    assert_eq!(writes, [1, 0, 0, 0]);
    assert_eq!(
        send(&mut node, &mut inviter, &valid[..10]).reasons(),
        [PeerError::BadMessage.into()]
    );
}

#[test]
fn fallbacks_are_dialled_in_turn_and_one_at_a_time() {
    let (mut node, to_inviter) = restart_with_fallbacks(&invite(&mut sole_voter(&[])));
    let peers = |node: &Host| {
        node.links()
            .filter_map(|link| link.peer)
            .collect::<Vec<_>>()
    };
    let to_fallback = fail(&mut node, to_inviter)[0];
    assert_eq!(peers(&node), [id(2)]);

    let to_inviter = run_timers(&mut node, at(10_000)).dialled[0];
    assert_eq!(fail(&mut node, to_inviter), []);
    assert_eq!(fail(&mut node, to_fallback), []);

    let to_inviter = run_timers(&mut node, at(20_000)).dialled[0];
    fail(&mut node, to_inviter);
    assert_eq!(peers(&node), [id(3)]);
}

#[test]
fn fallback_cannot_name_other_fallbacks() {
    let invitation = invite(&mut sole_voter(&[]));
    let (mut node, to_inviter) = restart_with_fallbacks(&invitation);
    let link = fail(&mut node, to_inviter)[0];
    let mut fallback = answer(&mut node, invitation.community(), link, 2);
    assert_eq!(
        send(&mut node, &mut fallback, &contacts(&[id(4)])).written,
        []
    );
}

#[test]
fn member_takes_no_fallbacks_from_the_source_of_a_checkpoint() {
    let mut node = sole_voter(&[]);
    let community = node.ledger().unwrap().genesis().community();
    let checkpoint = api::Checkpoint {
        height: 9,
        ..node.ledger().unwrap().tip()
    };
    let source = format!("{}@somewhere", id(2));
    node.request(
        T0,
        api::FetchCheckpoint::new(checkpoint).with_source(source),
    );
    let link = node.drain(T0).dialled[0];
    let mut source = answer(&mut node, community, link, 2);
    assert_eq!(
        send(&mut node, &mut source, &contacts(&[id(4)])).written,
        []
    );

    // Nor does this outbound link take the only slot.
    assert_eq!(open(&mut node, 10, LinkKind::Restricted, None), []);
}

#[test]
fn shutdown_starts_no_dial_to_a_fallback() {
    let (mut node, _) = restart_with_fallbacks(&invite(&mut sole_voter(&[])));
    node.input(T0, Input::ShutDown);
    assert_eq!(node.drain(T0).dialled, []);
}

#[test]
fn inviter_is_dialled_a_second_after_the_end_of_an_open_link() {
    let invitation = invite(&mut sole_voter(&[]));
    let (mut node, link) = restart_with_fallbacks(&invitation);
    answer(&mut node, invitation.community(), link, 1);
    assert_eq!(fail(&mut node, link), []);
    assert_eq!(run_timers(&mut node, at(999)).dialled, []);
    assert_eq!(run_timers(&mut node, at(1_000)).dialled.len(), 1);
}

#[test]
fn list_of_fallbacks_costs_21_tokens() {
    let invitation = invite(&mut sole_voter(&[]));
    let (mut node, link) = start(&invitation, Vec::new());
    let mut inviter = answer(&mut node, invitation.community(), link, 1);
    let message = contacts(&[id(APPLICANT)]);
    let is_affordable = |_: &u16| send(&mut node, &mut inviter, &message).paused.is_empty();
    assert_eq!((0..500).take_while(is_affordable).count(), 10_000 / 21);
}

#[test]
fn applicant_presents_the_hash_of_its_token() {
    let invitation = invite(&mut sole_voter(&[]));
    let (mut node, link) = start(&invitation, Vec::new());
    let inviter = answer(&mut node, invitation.community(), link, 1);
    assert_eq!(
        inviter.link.peer().unwrap().params.credentials[..],
        invitation.token().hash().0
    );
}
