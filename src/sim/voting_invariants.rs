//! The safety properties of join/leave voting, checked against a simulated bot's event history and
//! ledger. Section 15 of the [specification](crate::manual::membership) states them.

use alloc::collections::BTreeMap;
use alloc::format;

use super::invariants::Finding;
use super::network::{BotRef, Network};
use crate::identity::BotId;
use crate::node::Event;
use crate::protocol::broadcast::PostId;
use crate::protocol::link::LinkKind;
use crate::protocol::membership::{
    Change, Checkpoint, MembershipEvent, Proof, ProposalOutcome, StatusCause,
};
use crate::time::Instant;

/// Returns the membership events that `bot` has emitted across all its restarts.
pub(super) fn membership_events(
    net: &Network,
    bot: BotRef,
) -> impl Iterator<Item = (Instant, &MembershipEvent)> {
    net.events(bot)
        .iter()
        .filter_map(|(at, event)| match event {
            Event::Membership(event) => Some((*at, &**event)),
            _ => None,
        })
}

/// Returns the blocks that `bot` has ever committed, or adopted from an invitation.
fn committed_blocks(net: &Network, bot: BotRef) -> impl Iterator<Item = (Instant, Checkpoint)> {
    membership_events(net, bot).filter_map(|(at, event)| match event {
        MembershipEvent::Committed(block) | MembershipEvent::CheckpointAdopted(block) => {
            Some((at, *block))
        }
        _ => None,
    })
}

/// Checks that no bot has ever committed a different block than `bot` at the same height, and that
/// `bot` holds no evidence against an honest voter.
pub(super) fn check_agreement(net: &Network, bot: BotRef) -> Finding {
    let own: BTreeMap<u64, Checkpoint> = committed_blocks(net, bot)
        .map(|(_, block)| (block.height, block))
        .collect();
    for other in net.bots() {
        let conflict = committed_blocks(net, other)
            .find(|(_, block)| own.get(&block.height).is_some_and(|own| own != block));
        if let Some((at, Checkpoint { height, .. })) = conflict {
            let message = format!("bot {} committed another block at height {height}", other.0);
            return Some((at, message));
        }
    }
    membership_events(net, bot).find_map(|(at, event)| {
        let MembershipEvent::Misbehaviour(evidence) = event else {
            return None;
        };
        let voter = *net.index_by_id.get(&evidence.voter())?;
        let message = || format!("honest bot {voter} signed conflicting consensus messages");
        net.attack(BotRef(voter)).is_none().then(|| (at, message()))
    })
}

/// Checks that `bot` can prove each removal that it has reported to a verifier that knows only the
/// community id (M-56).
pub(super) fn check_removal_proofs(net: &Network, bot: BotRef) -> Finding {
    let ledger = net.node(bot).ledger()?;
    let community = ledger.genesis().community();
    membership_events(net, bot).find_map(|(at, event)| {
        let &MembershipEvent::MemberChanged {
            member,
            status: None,
            cause: StatusCause::Decision(number),
        } = event
        else {
            return None;
        };
        let proof = ledger
            .proof(number)
            .and_then(|file| Proof::verify(&file, community, None, &*net.crypto).ok());
        let is_proved = proof.as_ref().map(Proof::decision).is_some_and(|decision| {
            decision.outcome == ProposalOutcome::Passed
                && matches!(decision.proposal.change, Change::Remove { key, .. } if key == member)
        });
        let message = || format!("the removal of {member:?} by proposal {number} has no proof");
        (!is_proved).then(|| (at, message()))
    })
}

/// Checks that `bot` opens no member link with a key whose removal it has executed, and delivers no
/// post that this key has published since (M-46).
pub(super) fn check_revocation(net: &Network, bot: BotRef) -> Finding {
    // A crash can lose the block with the removal, so each incarnation is checked separately.
    net.incarnations(bot).find_map(|incarnation| {
        let mut removed_at: BTreeMap<BotId, Instant> = BTreeMap::new();
        for (at, event) in incarnation {
            match event {
                Event::Membership(event) => match **event {
                    MembershipEvent::MemberChanged { member, status, .. } => {
                        match status {
                            None => removed_at.insert(member, *at),
                            Some(_) => removed_at.remove(&member),
                        };
                    }
                    MembershipEvent::CheckpointAdopted(_) => removed_at.clear(),
                    _ => {}
                },
                Event::LinkUp {
                    peer,
                    kind: LinkKind::Member | LinkKind::Consensus,
                    ..
                } if removed_at.contains_key(peer) => {
                    return Some((*at, format!("opened a member link with removed {peer:?}")));
                }
                Event::Post { post, .. } => {
                    let id = post.id();
                    let removed_at = removed_at.get(&id.author).copied();
                    if removed_at.is_some() && published_at(net, id) > removed_at {
                        return Some((*at, format!("delivered {id:?} of a removed member")));
                    }
                }
                _ => {}
            }
        }
        None
    })
}

/// Returns the time at which an honest bot published the post `id`.
fn published_at(net: &Network, id: PostId) -> Option<Instant> {
    let author = BotRef(*net.index_by_id.get(&id.author)?);
    net.events(author)
        .iter()
        .find(|(_, event)| *event == Event::Published { id })
        .map(|(at, _)| *at)
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;
    use alloc::string::String;

    use super::*;
    use crate::protocol::membership::BlockId;
    use crate::sim::{Invariant, Scenario, SimTopology, VotingConfig};

    /// Returns three founders that have passed one proposal, after checking all properties.
    fn finished_run() -> Network {
        let mut scenario = Scenario::new(3);
        scenario.topology = SimTopology::Hub;
        scenario.settle_seconds = 10;
        scenario.voting = Some(VotingConfig::default());
        scenario.invariants = Invariant::VOTING.into();
        let report = scenario.run(1).unwrap();
        assert_eq!(report.violations, []);
        report.net
    }

    /// Makes the history of bot 0 claim that it emitted `event` at the start of the run.
    fn plant(net: &mut Network, event: MembershipEvent) {
        let event = Event::Membership(Box::new(event));
        net.hosts[0].cold.events.insert(0, (Instant::ZERO, event));
    }

    fn removal_of(net: &Network, bot: usize) -> MembershipEvent {
        MembershipEvent::MemberChanged {
            member: net.id(BotRef(bot)),
            status: None,
            cause: StatusCause::Decision(1),
        }
    }

    fn message(finding: Finding) -> String {
        finding.expect("the planted fault is found").1
    }

    #[test]
    fn agreement_check_finds_planted_fork() {
        let mut net = finished_run();
        let id = BlockId([7; 32]);
        plant(
            &mut net,
            MembershipEvent::Committed(Checkpoint { height: 1, id }),
        );
        assert_eq!(
            message(check_agreement(&net, BotRef(1))),
            "bot 0 committed another block at height 1"
        );
    }

    #[test]
    fn proof_check_finds_removal_that_was_not_decided() {
        let mut net = finished_run();
        let removal = removal_of(&net, 1);
        plant(&mut net, removal);
        assert!(message(check_removal_proofs(&net, BotRef(0))).ends_with("has no proof"));
    }

    #[test]
    fn revocation_check_finds_link_and_post_of_removed_member() {
        let mut net = finished_run();
        for removal in [1, 2].map(|bot| removal_of(&net, bot)) {
            plant(&mut net, removal);
        }
        assert!(message(check_revocation(&net, BotRef(0))).starts_with("opened a member link"));
        let events = &mut net.hosts[0].cold.events;
        events.retain(|(_, event)| !matches!(event, Event::LinkUp { .. }));
        assert!(message(check_revocation(&net, BotRef(0))).starts_with("delivered"));
    }
}
