//! The peers for which a departing voter holds back its last block (M-28.4).

use super::*;
use crate::protocol::membership::handover::Handover;

/// The peers of bot 1, which departs.
const REMAINING: u8 = 2;
const DEPARTING: u8 = 3;
const LEARNER: u8 = 4;

const DECISIVE_ROUND: u32 = 1;

/// Returns a state of the bots 1 to 4 at height 0, in which all but `voters` are learners.
fn state_with(voters: &[u8]) -> MembershipState {
    let founders = [1, 2, 3, 4].map(|bot| (Identity::numbered(bot), ""));
    let genesis = Genesis::create(Rules::default(), [0; 16], "", &founders, &InsecureCrypto);
    let mut state = MembershipState::from_genesis(&genesis.unwrap());
    let voters = BTreeSet::from_iter(voters.iter().copied().map(id));
    for (key, member) in &mut state.members {
        if !voters.contains(key) {
            member.status = MemberStatus::Learner;
        }
    }
    state.voters = voters.into_iter().collect();
    state
}

fn state() -> MembershipState {
    state_with(&[1, REMAINING, DEPARTING])
}

fn handover() -> Handover {
    let block = Block {
        parent: state().tip(),
        body: BlockBody::Transactions(Vec::new()),
    };
    let certificate = Some(Certificate {
        round: DECISIVE_ROUND,
        signatures: QuorumSignatures::default(),
    });
    Handover::new(
        CommittedBlock { block, certificate },
        state_with(&[REMAINING]),
    )
}

/// Returns after how many seconds the block is committed if `bot` is the only peer, and has
/// announced `tip` and `round`.
fn delay(mut handover: Handover, bot: u8, tip: Checkpoint, round: u32) -> Option<u64> {
    let mut peer = Peer::new(NOW.instant, id(bot), LinkAccess::Member);
    peer.status = Some(PeerStatus { tip, round });
    let peers = BTreeMap::from([(LINK, peer)]);
    let state = state();
    (0..60).find(|second| handover.update(Instant::from_millis(second * 1_000), &state, &peers))
}

#[test]
fn supplied_block_is_held_back_only_for_a_remaining_voter() {
    for (bot, expected) in [
        (REMAINING, Some(3)),
        (DEPARTING, Some(0)),
        (LEARNER, Some(0)),
    ] {
        let mut handover = handover();
        handover.is_supplied = true;
        assert_eq!(delay(handover, bot, state().tip(), 0), expected);
    }
}

#[test]
fn announcement_of_the_block_counts_only_from_a_remaining_voter() {
    let tip = checkpoint_of(&handover().committed.block);
    for (bot, expected) in [(REMAINING, Some(3)), (DEPARTING, None), (LEARNER, None)] {
        assert_eq!(delay(handover(), bot, tip, 0), expected);
    }
}

#[test]
fn peer_past_the_decisive_round_gets_the_block_unless_it_departs_too() {
    for (bot, round, expected) in [
        (REMAINING, DECISIVE_ROUND, None),
        (REMAINING, DECISIVE_ROUND + 1, Some(3)),
        (LEARNER, DECISIVE_ROUND + 1, Some(3)),
        (DEPARTING, DECISIVE_ROUND + 1, None),
    ] {
        assert_eq!(delay(handover(), bot, state().tip(), round), expected);
    }
}
