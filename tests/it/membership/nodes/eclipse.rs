//! A malicious validator that makes itself the only neighbour of all others, and relays everything
//! except membership messages (M-58, M-59).

use interbot::internal::protocol::overlay::{
    MAX_PATH_LEN, OverlayMessage, Position, Role, RootHeartbeat, ShortId,
};
use interbot::link::Capabilities;

use super::*;

const FOUNDERS: usize = 5;
/// The length of a path that makes the receiver drop the sender as its parent (N-3.2).
const UNUSABLE: usize = MAX_PATH_LEN;
/// The length of the path of a root.
const SHORT: usize = 1;
/// The length of a path that the receiver accepts, but that keeps it from being a parent itself.
const LONG: usize = MAX_PATH_LEN - 1;

/// A community whose overlay root is malicious.
struct Eclipse {
    community: Community,
    attacker: usize,
    honest: Vec<usize>,
    heartbeat: u32,
}

impl Eclipse {
    /// Founds a community, calls `prepare` with it and the attacker's index, and lets the attacker
    /// dissolve all links between honest bots.
    fn new(prepare: impl FnOnce(&mut Community, usize)) -> Self {
        let attacker = (0..FOUNDERS)
            .min_by_key(|index| id(*index))
            .expect("there are founders");
        let mut community = Community::with(FOUNDERS, Some(attacker), None);
        prepare(&mut community, attacker);
        let mut eclipse = Self {
            honest: community.running(),
            community,
            attacker,
            heartbeat: 0,
        };
        eclipse.send(None, &OverlayMessage::Role(Role::Standby));
        eclipse.isolate();
        eclipse
    }

    /// Makes each honest bot adopt its honest neighbours as parents, and then drop them (N-3.5).
    fn isolate(&mut self) {
        for victim in self.honest.repeat(20) {
            self.run(20 * SECOND);
            if !self.has_honest_neighbours() {
                return;
            }
            self.announce(None, SHORT);
            self.announce(Some(victim), UNUSABLE);
            for other in self.honest.clone() {
                if other != victim {
                    self.announce(Some(other), LONG);
                }
            }
        }
        panic!("the attack has failed\n{}", self.community.describe());
    }

    fn has_honest_neighbours(&self) -> bool {
        self.honest
            .iter()
            .map(|index| self.community.node(*index).overlay())
            .flat_map(|overlay| overlay.iter())
            .any(|neighbour| neighbour.peer != id(self.attacker))
    }

    /// Sends `message` from the attacker to the bot `to`, or to all bots.
    fn send(&mut self, to: Option<usize>, message: &OverlayMessage) {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        let net = &mut self.community.net;
        net.with_adversary(bot(self.attacker), |adversary, now| {
            for (link, peer) in adversary.links().collect::<Vec<_>>() {
                if to.is_none_or(|to| id(to) == peer) {
                    adversary.send_raw(now, link, &bytes);
                }
            }
        });
        self.community.run(SECOND / 10);
    }

    /// Announces a new heartbeat of the attacker, with a path of `len` entries.
    fn announce(&mut self, to: Option<usize>, len: usize) {
        self.heartbeat += 1;
        let community = self.community.ledger(self.honest[0]).genesis().community();
        let signer = Network::identity_of(self.attacker).signer(&InsecureCrypto);
        let root = id(self.attacker);
        let position = Position {
            heartbeat: RootHeartbeat::new(root, self.heartbeat).signed(&community, &*signer),
            path: vec![ShortId::from(&root); len],
            free_slots: u8::MAX,
        };
        self.send(to, &OverlayMessage::Position(position));
    }

    /// Lets about `duration` pass, during which the attacker stays the parent of all bots.
    fn run(&mut self, duration: Duration) {
        for _ in 0..duration.as_secs() / 10 {
            self.announce(None, LONG);
            self.community.run(10 * SECOND);
        }
    }

    /// Keeps up the attack until `condition` holds for all honest bots, for at most 15 minutes.
    #[track_caller]
    fn wait(&mut self, condition: impl Fn(&Community, usize) -> bool) {
        for _ in 0..90 {
            self.run(10 * SECOND);
            let holds = |index: &usize| condition(&self.community, *index);
            if self.honest.iter().all(holds) {
                return;
            }
        }
        panic!("the community has halted\n{}", self.community.describe());
    }

    /// Lets the first honest bot propose `change`, and waits until all have committed that.
    #[track_caller]
    fn propose(&mut self, change: Change) -> ProposalId {
        self.community.submit_proposal(self.honest[0], change);
        self.wait(|community, index| community.state(index).proposals().count() == 1);
        let mut proposals = self.community.state(self.honest[0]).proposals();
        proposals.next().expect("the proposal is open").id
    }

    /// Passes `change` with the votes of all honest bots.
    #[track_caller]
    fn pass(&mut self, change: Change) {
        let proposal = self.propose(change);
        self.community
            .vote(&self.honest[1..], proposal, Choice::Yes);
        self.wait(|community, index| {
            community.outcome(index, proposal) == Some(ProposalOutcome::Passed)
        });
    }
}

#[test]
fn validators_whose_only_neighbour_is_malicious_remove_it() {
    let mut eclipse = Eclipse::new(|_, _| {});
    eclipse.pass(eclipse.community.removal(eclipse.attacker));
}

#[test]
fn voting_period_among_validators_whose_only_neighbour_is_malicious_ends() {
    let mut eclipse = Eclipse::new(|_, _| {});
    let mut rules = Rules::default();
    rules.voting_period = 10 * MINUTE;
    eclipse.pass(Change::Amend(rules));
    let proposal = eclipse.propose(amendment(0));
    eclipse.run(rules.voting_period);
    assert!(!eclipse.has_honest_neighbours());
    eclipse.wait(|community, index| {
        community.outcome(index, proposal) == Some(ProposalOutcome::Rejected)
    });

    // The consensus links end once nothing is pending.
    eclipse.wait(|community, index| community.node(index).links().count() == 1);
}

#[test]
fn client_only_validator_whose_only_neighbour_is_malicious_completes_quorum() {
    let mut eclipse = Eclipse::new(|community, attacker| {
        let voters = community.running();
        let invitation = community.invite(voters[0], InvitedRole::Voter);
        let client = community.apply_with(invitation, |options| {
            options.capabilities = Capabilities::CLIENT_ONLY;
        });
        let proposal = community.proposal_about(voters[0], client);
        community.vote(&voters[1..], proposal, Choice::Yes);
        community.wait_for_status(MINUTE, &[client], client, Some(MemberStatus::Validator));
        community.net.dial(bot(client), bot(attacker));
        community.net.stop(bot(voters[1]));
        community.run(SECOND);
    });
    let quorum = eclipse
        .community
        .state(eclipse.honest[0])
        .thresholds()
        .quorum;
    assert_eq!(quorum, eclipse.honest.len());
    eclipse.pass(eclipse.community.removal(eclipse.attacker));
}

#[test]
fn learner_whose_only_neighbour_is_malicious_learns_of_a_removal() {
    let mut eclipse = Eclipse::new(|_, _| {});
    let learner = eclipse.honest[3];
    let demotion = eclipse.propose(admission(learner, MemberRole::Learner));
    let community = &mut eclipse.community;
    community.vote(&eclipse.honest[1..], demotion, Choice::Yes);
    eclipse
        .wait(|community, index| community.status(index, learner) == Some(MemberStatus::Learner));
    eclipse.run(15 * MINUTE);
    eclipse.isolate();

    let leaver = eclipse.honest.remove(2);
    let community = &mut eclipse.community;
    community.submit(leaver, api::Leave {});
    eclipse.wait(|community, index| community.status(index, leaver).is_none());
}

#[test]
fn blocks_after_the_first_are_not_delayed_by_a_malicious_only_neighbour() {
    let mut eclipse = Eclipse::new(|_, _| {});
    let [first, second] = [0, 1].map(|variant| {
        eclipse.run(3 * MINUTE);
        let started = eclipse.community.net.now();
        eclipse
            .community
            .propose(eclipse.honest[0], amendment(variant));
        eclipse.community.net.now().since(started)
    });
    assert!(first > 30 * SECOND, "{first:?}");
    assert!(second < 10 * SECOND, "{second:?}");
}
