//! Gossip in a community of 100 whose 33 malicious voters fill the mempools with attestations
//! (rules M-34 to M-37).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use interbot::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, Signer};
use interbot::internal::protocol::membership::consensus::{Statement, VoteKind};
use interbot::internal::protocol::membership::{
    Attestation, Block, BlockBody, Certificate, CommittedBlock, GossipItem, GossipLane, ItemId,
    MembershipMessage, OFFER_WINDOW, QuorumSignatures,
};
use interbot::internal::wire::Codec;
use interbot::membership::{Ledger, MembershipState, Rules};
use interbot::sim::InsecureCrypto;
use zeroize::Zeroizing;

use super::harness::{Community, MINUTE, SECOND, Simulation, admission, vote_item};
use super::subject::status;

const VOTERS: usize = 100;
/// The number of honest voters, which is the quorum. They have the lowest bot numbers.
const HONEST: usize = 67;
/// The malicious voter that is linked with the honest ones.
const ATTACKER: usize = 99;

/// Accepts a second signature for each message, like Ed25519 if the signer picks another nonce.
#[derive(Debug)]
struct MalleableCrypto;

impl CryptoProvider for MalleableCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        InsecureCrypto.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        InsecureCrypto.signer(seed)
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        [0, 1]
            .into_iter()
            .any(|variant| InsecureCrypto.verify(key, message, &resigned(*signature, variant)))
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        InsecureCrypto.aead(suite, key)
    }
}

/// Returns the `variant`, 0 or 1, of a signature that [`MalleableCrypto`] accepts.
const fn resigned(mut signature: [u8; 64], variant: u8) -> [u8; 64] {
    signature[63] ^= variant;
    signature
}

/// Returns a community at height 2 with 66 open proposals, in which the first `running` bots run
/// and are linked only with the attacker.
fn community(running: usize) -> Community {
    let mut community = Community::stopped(VOTERS, Rules::default(), 1);
    community.crypto = Arc::new(MalleableCrypto);
    let mut ledger = Ledger::new(community.genesis.clone());
    for height in 0..2 {
        let state = ledger.state();
        let transactions = (HONEST..VOTERS).flat_map(|bot| {
            community
                .block_by(bot, state, height * VOTERS + bot)
                .transactions()
                .to_vec()
        });
        let block = Block {
            parent: state.tip(),
            body: BlockBody::Transactions(transactions.collect()),
        };
        let signed = Statement::precommit(0, block.id()).signed_bytes(state.tip().id);
        let signatures =
            (0..HONEST).map(|bot| (bot as u16, community.bots[bot].signer.sign(&signed)));
        let certificate = Some(Certificate {
            round: 0,
            signatures: QuorumSignatures(signatures.collect()),
        });
        ledger
            .append(CommittedBlock { block, certificate }, &InsecureCrypto)
            .expect("the block is valid");
    }
    for bot in 0..running {
        community.start(bot);
    }
    community.take_over(ATTACKER);
    for committed in ledger.blocks_after(0) {
        let status = status(ledger.tip(), 0);
        for message in [
            status,
            MembershipMessage::Blocks(vec![committed.encoded().into()]),
        ] {
            for bot in 0..running {
                community.send(ATTACKER, bot, &message);
            }
            community.run_for(SECOND / 5);
        }
    }
    assert!(community.all_reached(2));
    community
}

/// Returns the 2,178 attestations that the malicious voters can sign in `state`, with the given
/// `variant` of each signature.
fn attestations(community: &Community, state: &MembershipState, variant: u8) -> Vec<GossipItem> {
    let mut items = Vec::new();
    for proposal in state.proposals().map(|open| open.id) {
        let signed = Attestation::signed_bytes(state.branch(), proposal);
        items.extend(community.bots[HONEST..].iter().map(|bot| {
            GossipItem::Attestation(Attestation {
                signer: bot.id,
                proposal,
                signature: resigned(bot.signer.sign(&signed), variant),
            })
        }));
    }
    items
}

/// Fills the mempool of each bot with the attestations of the variant that is paired with it.
fn fill_mempools(community: &mut Community, bots: &[(usize, u8)]) {
    let variants = [0, 1].map(|variant| attestations(community, community.state(0), variant));
    // A bot may keep a quarter of the credit.
    let batch = OFFER_WINDOW * 3 / 4;
    for first in (0..variants[0].len()).step_by(batch) {
        for &(bot, variant) in bots {
            let items = variants[usize::from(variant)]
                .iter()
                .skip(first)
                .take(batch);
            community.offer(ATTACKER, bot, items.cloned());
        }
        community.run_for(SECOND);
    }
    assert_eq!(community.violations, []);
}

/// Gives bot 0 a prevote, and returns its id.
fn supply_prevote(community: &mut Community) -> ItemId {
    let vote = community.sign_vote(ATTACKER, community.state(0), VoteKind::Prevote, 0, None);
    community.offer(ATTACKER, 0, [vote_item(vote)]);
    community.run_for(SECOND);
    vote_item(vote).id()
}

/// Links the bots 0 and 1, and returns the ids of the items that they transfer within a minute.
fn transfers_on_new_link(community: &mut Community) -> Vec<ItemId> {
    let transfers = Rc::new(RefCell::new(Vec::new()));
    let log = transfers.clone();
    community.filter = Some(Box::new(move |_, _, item| {
        log.borrow_mut().push(item.id());
        true
    }));
    community.link(0, 1);
    community.run_for(MINUTE);
    transfers.take()
}

#[test]
fn attestations_that_are_signed_twice_are_not_exchanged() {
    let mut community = community(2);
    fill_mempools(&mut community, &[(0, 0), (1, 1)]);
    let prevote = supply_prevote(&mut community);
    assert_eq!(transfers_on_new_link(&mut community), [prevote]);
}

#[test]
fn backlog_is_transferred_once_and_after_consensus_messages() {
    let mut community = community(2);
    fill_mempools(&mut community, &[(0, 0)]);
    let prevote = supply_prevote(&mut community);
    let transfers = transfers_on_new_link(&mut community);
    let distinct: BTreeSet<_> = transfers.iter().collect();
    assert_eq!(
        (transfers[0], transfers.len(), distinct.len()),
        (prevote, 2_179, 2_179)
    );
}

/// A peer ends its startup on a complete offer (M-33).
#[test]
fn lane_without_credit_delays_completion_but_not_consensus_messages() {
    const PEER: usize = 1;
    let mut community = community(1);
    fill_mempools(&mut community, &[(0, 0)]);
    community.take_over(PEER);
    community.offer(PEER, 0, []);
    community.run_for(SECOND);
    supply_prevote(&mut community);
    // The number of ids that were offered in each lane, and the number of complete offers.
    let offered = |community: &mut Community| {
        let (mut counts, mut complete) = ([0; 3], 0);
        for (_, message) in &community.script(PEER).inbox {
            if let MembershipMessage::Have {
                lane,
                ids,
                is_complete,
            } = message
            {
                counts[*lane as usize] += ids.len();
                complete += usize::from(*is_complete);
            }
        }
        (counts, complete)
    };
    for windows in 1..=2 {
        assert_eq!(offered(&mut community), ([1, windows * OFFER_WINDOW, 0], 0));
        let (lane, count) = (GossipLane::Mempool, OFFER_WINDOW);
        community.send(PEER, 0, &MembershipMessage::Credit { lane, count });
        community.run_for(SECOND);
    }
    assert_eq!(offered(&mut community), ([1, 2_178, 0], 1));
}

#[test]
#[ignore = "runs 67 bots"]
fn bare_quorum_with_conflicting_mempools_starts_and_commits() {
    const VICTIM: usize = 3;
    let mut community = community(HONEST);
    let variants: Vec<_> = (0..HONEST)
        .map(|bot| (bot, u8::from(bot == VICTIM)))
        .collect();
    fill_mempools(&mut community, &variants);
    community.crash(ATTACKER);
    for bot in 0..HONEST {
        community.link(bot, (bot + 1) % HONEST);
        community.link(bot, (bot + 8) % HONEST);
        community.set_present(bot, 0..HONEST);
    }
    community.run_for(15 * SECOND);
    // New links start with a full offer, of which the victim's own messages are the newest part.
    let neighbours = [2, 4, 11, 62];
    for peer in neighbours {
        community.unlink(VICTIM, peer);
    }
    community.submit(VICTIM, admission(1_000));
    community.run_for(SECOND / 10);
    for peer in neighbours {
        community.link(VICTIM, peer);
    }
    community.reach(4, MINUTE);
}
