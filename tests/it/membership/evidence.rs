//! Evidence against a voter, and what a whole node tells its owner about it (M-45).

use std::sync::Arc;

use bytes::BytesMut;
use interbot::crypto::RustCrypto;
use interbot::internal::protocol::membership::consensus::Statement;
use interbot::link::{Link, LinkConfig};
use interbot::{ChannelBinding, Options, Start, api};

use super::*;
use crate::host::{Host, T0};
use crate::hostile::{ScriptedPeer, exchange};
use MembershipMessage::Blocks;

/// Lets key 1 claim a fork at height 1, and respond with `block` to the bot's request for it.
fn show_fork(subject: &mut Subject, block: &CommittedBlock) -> Result<(), MembershipViolation> {
    let id = BlockId([1; 32]);
    subject.link(1, LinkAccess::Member);
    subject.announce(1, Checkpoint { height: 1, id });
    subject.sent.clear();
    subject.receive(1, Blocks(vec![block.encoded().into()]))
}

#[test]
fn only_another_certified_block_at_the_requested_height_is_evidence_of_a_fork() {
    let chain = Chain::with_open_proposal();
    let own = chain.ledger.blocks_after(0).next().unwrap().clone();
    let rival = founders().certify(founders().block_by(1));
    let uncertified = CommittedBlock {
        block: rival.block.clone(),
        ..own.clone()
    };

    for (block, accused) in [
        (rival, Ok(4)),
        (uncertified, Ok(0)),
        (own, Ok(0)),
        (founders().recovery(&[0]), Ok(0)),
        (
            chain.certify(chain.block_by(1)),
            Err(MembershipViolation::Unexpected),
        ),
    ] {
        let mut subject = Subject::new(&chain, 0);
        let result = show_fork(&mut subject, &block);

        assert_eq!(result.map(|()| subject.machine.evidence().count()), accused);
        assert_eq!(subject.sent_to(1), [], "the search has ended");
    }
}

#[test]
fn evidence_is_reported_once_per_voter_and_stored_until_its_removal() {
    let mut chain = founders().with_decision(set_role(3, MemberRole::Learner, ""));
    let rival = founders().certify(founders().block_by(1));
    let accused =
        |subject: &Subject| Vec::from_iter(subject.machine.evidence().map(Evidence::voter));

    let mut subject = Subject::new(&chain, 0);
    for reports in [3, 0] {
        show_fork(&mut subject, &rival).unwrap();
        assert_eq!(
            subject.count_events(|event| matches!(event, MembershipEvent::Misbehaviour(_))),
            reports
        );
        subject.restart();
    }
    assert_eq!(accused(&subject), [0, 1, 2].map(key));

    chain.leave(2, Departure::Exit);
    chain.commit();
    subject.catch_up(&chain);
    assert_eq!(accused(&subject), [0, 1].map(key));
}

#[test]
fn second_proposal_or_vote_in_a_round_is_evidence() {
    let chain = founders();
    let blocks = [1, 2].map(|author| chain.block_by(author));
    for items in [
        [None, Some(0)].map(|valid_round| chain.proposal_item(1, valid_round, &blocks[0])),
        blocks
            .each_ref()
            .map(|block| chain.proposal_item(1, None, block)),
        blocks
            .each_ref()
            .map(|block| chain.vote_item(Precommit, 1, 2, Some(block))),
        [
            chain.vote_item(Prevote, 1, 2, None),
            chain.polka_item(1, &[1, 2, 3, 4], &blocks[0]),
        ],
    ] {
        let mut subject = Subject::new(&chain, 0);
        subject.deliver(&items);
        assert!(
            subject.machine.evidence().map(Evidence::voter).eq([key(2)]),
            "{items:?}"
        );
    }
}

#[test]
fn evidence_needs_two_different_statements_of_its_voter_for_one_step() {
    let parent = founders().tip();
    let signed = |by, kind, block| {
        let statement = Statement::vote(kind, 0, block);
        (
            statement,
            signer(by).sign(&statement.signed_bytes(parent.id)),
        )
    };
    let nil = signed(1, Prevote, None);
    let block = Some(BlockId([1; 32]));

    for (statements, is_valid) in [
        ((nil, signed(1, Prevote, block)), true),
        ((nil, nil), false),
        ((nil, signed(1, Precommit, block)), false),
        ((nil, signed(2, Prevote, block)), false),
        ((signed(2, Prevote, block), nil), false),
    ] {
        let evidence = Evidence::decode_exact(&((key(1), parent), statements).encoded()).unwrap();
        assert_eq!(evidence.verify(&RustCrypto), is_valid, "{evidence:?}");
    }
}

/// M-67.4
#[test]
fn unreadable_block_of_a_fork_is_no_violation() {
    let mut subject = Subject::new(&every_role(), 0);
    subject.announce(1, Chain::with_open_proposal().tip());
    assert_eq!(subject.exchange(1, Blocks(vec!["version 2".into()])), []);
}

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
