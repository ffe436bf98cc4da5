//! A coalition of malicious members that see the state of every honest bot, and tell each one a
//! different story.

use interbot::internal::protocol::membership::consensus::{ConsensusMessage, VoteKind};
use interbot::internal::protocol::membership::{
    Attestation, Block, BlockBody, GossipItem, Operation, Transaction,
};
use interbot::membership::{Change, Choice, MembershipState};
use interbot::{BotId, UnixMillis};

use super::super::harness::leader;
use super::{HOSTILE_REASON, World};

impl World {
    /// Sends every honest bot its own selection of operations, attestations and consensus messages.
    /// `is_proposing` allows new proposals, each of which occupies a slot for a voting period.
    pub(super) fn attack(&mut self, is_proposing: bool) {
        for victim in self.community.honest().collect::<Vec<_>>() {
            let state = self.community.state(victim).clone();
            let mut items = self.consensus_messages(&state, victim);
            for attacker in self.malicious.clone() {
                items.extend(self.attestations(&state, attacker));
                if let Some(operation) = self.operation(&state, attacker, is_proposing)
                    && self.chance(4)
                {
                    let signed = self.community.sign_operation(attacker, &state, operation);
                    items.push(GossipItem::Operation(signed));
                }
            }
            // A removed attacker goes on sending over whatever link it has.
            for attacker in self.malicious.clone() {
                if self.community.link_between(attacker, victim).is_some() {
                    self.community.offer(attacker, victim, items.clone());
                }
            }
        }
    }

    /// Returns a random valid operation of `attacker`. Successive calls conflict with each other:
    /// they use the same stamp for different proposals, or the same revision for different votes.
    fn operation(
        &mut self,
        state: &MembershipState,
        attacker: usize,
        is_proposing: bool,
    ) -> Option<Operation> {
        let key = self.community.id(attacker);
        let stamp = state.member(&key)?.stamp;
        let mut operations = vec![Operation::Activate { stamp }];
        if is_proposing {
            let victims: Vec<BotId> = state
                .voters()
                .iter()
                .copied()
                .filter(|key| self.is_honest(key))
                .collect();
            let mut rules = *state.rules();
            rules.min_yes = Some(1);
            let removal = self.pick(&victims).map(|key| Change::Remove {
                key,
                cutoff: UnixMillis(0),
            });
            for change in removal.into_iter().chain([Change::Amend(rules)]) {
                let reason = HOSTILE_REASON.into();
                operations.push(Operation::Propose {
                    stamp,
                    change,
                    reason,
                });
            }
        }
        for open in state.proposals() {
            let proposal = open.id;
            let revision = open.votes.get(&key).map_or(1, |vote| vote.revision + 1);
            let is_hostile = open.reason == HOSTILE_REASON;
            let choice = if is_hostile || self.chance(3) {
                Choice::Yes
            } else {
                Choice::No
            };
            operations.push(Operation::Vote {
                proposal,
                choice,
                revision,
            });
            if self.chance(30) {
                operations.push(Operation::Withdraw { proposal });
            }
        }
        operations.retain(|operation| state.check_operation(&key, operation).is_ok());
        self.pick(&operations)
    }

    /// Attests that every voting period is over.
    fn attestations(&self, state: &MembershipState, attacker: usize) -> Vec<GossipItem> {
        let signer = self.community.id(attacker);
        let attest = |proposal| {
            let signed = Attestation::signed_bytes(state.branch(), proposal);
            let signature = self.community.bots[attacker].signer.sign(&signed);
            GossipItem::Attestation(Attestation {
                signer,
                proposal,
                signature,
            })
        };
        let open = state.proposals().filter(|_| state.is_voter(&signer));
        open.map(|open| attest(open.id)).collect()
    }

    /// Returns the coalition's messages of the first two rounds for `victim`. A malicious leader
    /// proposes a block that censors all honest transactions, and the coalition votes for that
    /// block or for nil.
    fn consensus_messages(&mut self, state: &MembershipState, victim: usize) -> Vec<GossipItem> {
        let mut voters = self.malicious.clone();
        voters.retain(|bot| state.voter_index(&self.community.id(*bot)).is_some());
        let mut messages = Vec::new();
        for round in 0..2 {
            let leading = state.voters()[usize::from(leader(state, round))];
            let attacker = voters
                .iter()
                .copied()
                .find(|bot| self.community.id(*bot) == leading);
            let mut block_id = None;
            if let Some(attacker) = attacker
                && let Some(operation) = self.operation(state, attacker, true)
            {
                let signed = self.community.sign_operation(attacker, state, operation);
                let body = BlockBody::Transactions(vec![Transaction::Signed(signed)]);
                let block = Block {
                    parent: state.tip(),
                    body,
                };
                let proposal = self.community.sign_proposal(attacker, round, None, &block);
                messages.push(ConsensusMessage::Proposal(proposal));
                block_id = (!victim.is_multiple_of(3)).then_some(block.id());
            }
            for &bot in &voters {
                for kind in [VoteKind::Prevote, VoteKind::Precommit] {
                    if self.chance(2) {
                        let vote = self.community.sign_vote(bot, state, kind, round, block_id);
                        messages.push(ConsensusMessage::Vote(vote));
                    }
                }
            }
        }
        messages.into_iter().map(GossipItem::Consensus).collect()
    }
}
