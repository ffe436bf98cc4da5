//! What a whole node tells its owner about evidence against a voter (M-45).

use std::sync::Arc;

use bytes::BytesMut;
use interbot::internal::protocol::membership::consensus::Statement;
use interbot::link::{Link, LinkConfig};
use interbot::{ChannelBinding, Options, Start, api};

use super::super::fixture::{KEYS, signatures};
use super::*;
use crate::host::{Host, T0};
use crate::hostile::{ScriptedPeer, exchange};

/// Lets key 1 send `messages` to the node of key 0, and returns the texts of the node's warnings.
fn warnings_after(messages: &[MembershipMessage]) -> Vec<String> {
    let genesis = founders().ledger.genesis().clone();
    let config = Arc::new(LinkConfig::new(&KEYS[1].1, genesis.community()));
    let mut options = Options::default();
    options.start = Start::Genesis(Box::new(genesis));
    let ([seed, ..], _) = KEYS[0];
    let mut node = Host::start(options, seed, 9);

    let link = Link::dial(config, T0, [1; 32], ChannelBinding::None, key(0)).into();
    let mut peer = ScriptedPeer {
        link,
        id: node.accept(T0),
    };
    exchange(&mut node, &mut peer, T0);
    for message in messages {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        assert_eq!(peer.link.send(T0, &bytes[..]), Ok(()));
        assert_eq!(exchange(&mut node, &mut peer, T0).0.reasons(), []);
    }

    node.request(T0, api::Events::new());
    let events = node.drain(T0).delivered.into_iter();
    let texts = events.filter_map(|event| match event {
        api::Event::Warning(warning) => Some(warning.message),
        _ => None,
    });
    texts.collect()
}

#[test]
fn owner_is_warned_of_a_voter_that_equivocates() {
    let chain = founders();
    let votes = [1, 2].map(|author| chain.vote_item(Prevote, 0, 2, Some(&chain.block_by(author))));
    let warnings = warnings_after(&[status(chain.tip(), 0), have(&votes), response_with(&votes)]);
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].contains("two conflicting blocks at height 1"));
}

#[test]
fn owner_is_warned_of_each_voter_that_has_signed_both_sides_of_a_fork() {
    // Signatures for both sides in the same round would be an equivocation.
    let sides = [(1, 0), (2, 1)].map(|(author, round)| {
        let mut chain = founders();
        let block = chain.block_by(author);
        let precommit = Statement::precommit(round, block.id()).signed_bytes(chain.tip().id);
        let signatures = signatures(chain.ledger.state(), 0..4, &precommit);
        let certificate = Some(Certificate { round, signatures });
        chain.append(CommittedBlock { block, certificate });

        let blocks = chain.encodings().split_off(1);
        [status(chain.tip(), 0), MembershipMessage::Blocks(blocks)]
    });
    let warnings = warnings_after(sides.as_flattened());
    assert_eq!(warnings.len(), 4);
    assert!(
        warnings
            .iter()
            .all(|text| text.contains("forked at height 1"))
    );
}
