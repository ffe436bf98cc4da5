//! One small test for each check and limit of a node's links. The test plays the host and the
//! peers.

mod applicant;
mod dialling;
mod handshakes;
mod heads;
mod host;
mod posts;
mod queues;
mod restricted;

use interbot::bytes::{Bytes, BytesMut};
use interbot::internal::protocol::membership::MembershipMessage;

use super::slots::{accept, founder, founder_with, invite, linked_founder, open};
use super::*;

/// A message whose number has no meaning.
const UNKNOWN_MESSAGE: &[u8] = b"\x81\x03";

fn bytes_of(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(&mut bytes);
    bytes.freeze()
}

fn send(node: &mut Host, peer: &mut ScriptedPeer, message: &[u8]) -> Drained {
    assert_eq!(peer.link.send(T0, message), Ok(()));
    exchange(node, peer, T0).0
}

/// Opens a link from the key `seed` to a node that has a ledger.
fn link_as(node: &mut Host, seed: u8, kind: LinkKind) -> ScriptedPeer {
    let mut peer = accept(node, seed, kind, None);
    assert!(has_opened(&exchange(node, &mut peer, T0).1));
    peer
}

fn run_timers(node: &mut Host, now: Instant) -> Drained {
    node.input(now, Input::Timeout);
    node.drain(now)
}

fn create() -> interbot::Start {
    interbot::Start::Create {
        rules: api::Rules::default(),
        description: String::new(),
    }
}

/// Returns a node that is the only voter, in a community with a learner for each of `seeds`.
fn sole_voter(seeds: &[u8]) -> Host {
    let mut node = founder_with(|options| options.start = create());
    for seed in seeds {
        decide(&mut node, api::ProposedChange::admit(id(*seed), None, ""));
    }
    node
}

fn decide(node: &mut Host, change: api::ProposedChange) -> Drained {
    let request = node.request(T0, api::Propose::new(change));
    let drained = node.drain(T0);
    assert!(drained.responses[&request].is_ok());
    drained
}

fn remove(node: &mut Host, seed: u8) -> Drained {
    decide(
        node,
        api::ProposedChange::remove(id(seed).to_string(), None),
    )
}

/// Moves `node` to a new branch, on which the keys `voters` vote.
fn recover(node: &mut Host, voters: &[u8]) -> Drained {
    let voters = voters.iter().map(|seed| id(*seed).to_string());
    let response = node.call(T0, api::PrepareRecovery::new(voters.collect()));
    let Ok(api::Response::PrepareRecovery(preview)) = response else {
        panic!("{response:?}");
    };
    node.request(T0, api::ConfirmCheckpoint::new(preview.checkpoint));
    node.drain(T0)
}
