//! Join/leave voting on whole nodes in the simulator, with the default rules and timers.

mod connectivity;
mod eclipse;
mod false_addresses;
mod joining;
mod recovery;
mod revocation;
mod traffic;
mod voting;

use std::sync::Arc;
use std::time::Duration;

use interbot::bytes::BytesMut;
use interbot::data::Value;
use interbot::heads::BotInfo;
use interbot::internal::protocol::membership::Codec;
use interbot::internal::protocol::membership::{
    Bootstrap, Change, Checkpoint, Choice, Genesis, GossipItem, Health, Invitation,
    InvitationOptions, JoinState, Ledger, MemberRole, MemberStatus, MembershipEvent,
    MembershipMessage, MembershipState, NextStep, ProposalId, ProposalOutcome, Rules,
};
use interbot::sim::{Attack, BotRef, InsecureCrypto, Network, RestartOutcome};
use interbot::{
    BotId, Config, Event, Instant, Monitor, Namespace, Node, OverlayConfig, Quota, UnixMillis,
};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The default voting period.
const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);
const FACTS: Namespace = Namespace::map("facts");

const fn bot(index: usize) -> BotRef {
    BotRef::from_index(index)
}

fn id(index: usize) -> BotId {
    Network::identity_of(index).id()
}

fn admission(index: usize, role: MemberRole) -> Change {
    let (key, name) = (id(index), format!("bot{index}"));
    Change::SetRole { key, role, name }
}

/// Returns an amendment that is different for each `variant`, and affects no threshold or timer.
fn amendment(variant: u64) -> Change {
    let mut rules = Rules::default();
    rules.max_entries += 1 + variant;
    Change::Amend(rules)
}

/// A community of nodes with shared data and an overlay. Bots are referred to by their indices.
struct Community {
    net: Network,
    started: Instant,
    monitor: Option<Arc<dyn Monitor>>,
}

impl Community {
    /// Founds a community with the default rules, and waits until all founders are connected.
    fn new(founders: usize) -> Self {
        Self::with(founders, None, None)
    }

    /// Works like [`new`](Self::new), except that the founder `adversary` is scripted by the test
    /// and linked with all others, and `monitor` observes every honest node.
    fn with(founders: usize, adversary: Option<usize>, monitor: Option<Arc<dyn Monitor>>) -> Self {
        let identities: Vec<_> = (0..founders).map(Network::identity_of).collect();
        let named: Vec<_> = identities.iter().map(|identity| (identity, "")).collect();
        let genesis = Genesis::create(Rules::default(), [0; 16], "", &named, &InsecureCrypto)
            .expect("the genesis is valid");
        let mut net = Network::new(1);
        net.enable_fast_mode();
        let started = net.now();
        let mut community = Self {
            net,
            started,
            monitor,
        };
        for index in 0..founders {
            if adversary == Some(index) {
                let config = Config::new(
                    genesis.community(),
                    (0..founders).map(id),
                    Network::START_TIME,
                );
                community
                    .net
                    .add_adversary(config.with_data(Quota::default()), Attack::Scripted);
            } else {
                community.add(Config::from_genesis(genesis.clone(), Network::START_TIME));
            }
        }
        let honest = community.running();
        for (position, &index) in honest.iter().enumerate().skip(1) {
            let contact = honest[(position - 1) / 3];
            community.act(index, |node, now| {
                node.add_peer_address(now, id(contact), contact.to_string());
            });
        }
        if let Some(adversary) = adversary {
            for &index in &honest {
                community.net.dial(bot(adversary), bot(index));
            }
        }
        community.run(2 * MINUTE);
        for index in honest {
            assert_eq!(community.health(index).next_step, NextStep::None);
        }
        community
    }

    /// Starts the next bot, and returns its index.
    fn add(&mut self, config: Config) -> usize {
        let address = self.next_index().to_string();
        let mut info = BotInfo::default();
        info.endpoints = vec![address.clone()];
        let mut overlay = OverlayConfig::default();
        overlay.address = Some(address);
        let config = config.with_info(&info).expect("the address is short");
        let mut config = config.with_overlay(overlay).with_data(Quota::default());
        config.monitors.extend(self.monitor.clone());
        self.net.add_bot(config).index()
    }

    fn next_index(&self) -> usize {
        self.net.bots().count()
    }

    /// Returns the honest bots that are running.
    fn running(&self) -> Vec<usize> {
        (0..self.next_index())
            .filter(|index| self.net.is_up(bot(*index)))
            .collect()
    }

    fn wall_clock(&self) -> UnixMillis {
        UnixMillis(Network::START_TIME.0 + self.net.now().since(self.started).as_millis() as u64)
    }

    fn node(&self, index: usize) -> &Node {
        self.net.node(bot(index))
    }

    fn act<T>(&mut self, index: usize, action: impl FnOnce(&mut Node, Instant) -> T) -> T {
        self.net.with_node(bot(index), action)
    }

    fn ledger(&self, index: usize) -> &Ledger {
        self.node(index).ledger().expect("the bot has a ledger")
    }

    fn state(&self, index: usize) -> &MembershipState {
        self.ledger(index).state()
    }

    fn health(&self, index: usize) -> Health {
        self.node(index).health().expect("the bot has a ledger")
    }

    /// Returns the status of `member` in the ledger of `observer`.
    fn status(&self, observer: usize, member: usize) -> Option<MemberStatus> {
        Some(
            self.node(observer)
                .ledger()?
                .state()
                .member(&id(member))?
                .status,
        )
    }

    fn outcome(&self, observer: usize, proposal: ProposalId) -> Option<ProposalOutcome> {
        Some(self.ledger(observer).decision(proposal.number)?.outcome)
    }

    fn events(&self, index: usize) -> impl Iterator<Item = &MembershipEvent> {
        self.net
            .events(bot(index))
            .iter()
            .filter_map(|(_, event)| match event {
                Event::Membership(event) => Some(&**event),
                _ => None,
            })
    }

    /// Returns the state of a bot's application that it has reported last.
    fn join_state(&self, index: usize) -> Option<JoinState> {
        let states = self.events(index).filter_map(|event| match event {
            MembershipEvent::JoinProgress(state) => Some(*state),
            _ => None,
        });
        states.last()
    }

    fn run(&mut self, duration: Duration) {
        self.net.run_for(duration);
    }

    /// Runs until `condition` holds, and panics if that takes longer than `limit`.
    #[track_caller]
    fn wait(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) {
        let deadline = self.net.now() + limit;
        while !condition(self) {
            assert!(
                self.net.now() < deadline,
                "timeout after {limit:?}\n{}",
                self.describe()
            );
            self.run(SECOND / 10);
        }
    }

    fn describe(&self) -> String {
        let lines = self.running().into_iter().map(|index| {
            let node = self.node(index);
            let height = node.ledger().map(|ledger| ledger.tip().height);
            let health = node.health().map(|health| health.to_string());
            let (links, join) = (self.net.peers(bot(index)).len(), self.join_state(index));
            let events = self.net.events(bot(index)).iter().rev();
            let closed = events.filter_map(|(at, event)| match event {
                Event::LinkDown { reason, .. } => Some((self.net.now().since(*at), reason)),
                _ => None,
            });
            let closed: Vec<_> = closed.take(3).collect();
            format!("bot {index}: height {height:?}, {links} links, {join:?}, {health:?}\n  last closed: {closed:?}\n")
        });
        lines.collect()
    }

    /// Lets `duration` pass without simulating every keepalive: all hosts sleep, and wake for a few
    /// seconds every two hours. The bots count gaps of that length as online time (M-39).
    fn fast_forward(&mut self, duration: Duration) {
        let (end, awake) = (self.net.now() + duration, 20 * SECOND);
        while self.net.now() < end {
            let step = end.since(self.net.now()).min(2 * HOUR);
            for index in self.net.bots() {
                self.net.pause(index, step.saturating_sub(awake));
            }
            self.run(step);
        }
        self.run(MINUTE);
    }

    fn restart(&mut self, index: usize) {
        assert_eq!(self.net.restart(bot(index)), RestartOutcome::Restored);
    }

    /// Makes a proposal, and waits until its author has committed it.
    #[track_caller]
    fn propose(&mut self, author: usize, change: Change) -> ProposalId {
        let skipped = self.events(author).count();
        let submitted = self.act(author, |node, now| node.propose(now, change, "test"));
        let submitted = submitted.expect("the proposal is valid");
        let find = |community: &Self| {
            community
                .events(author)
                .skip(skipped)
                .find_map(|event| match event {
                    MembershipEvent::SubmissionCommitted {
                        submission,
                        proposal,
                    } if *submission == submitted => *proposal,
                    _ => None,
                })
        };
        self.wait(MINUTE, |community| find(community).is_some());
        find(self).expect("the proposal was committed")
    }

    /// Waits until all `voters` know of `proposal`, and then casts their votes at the same instant.
    #[track_caller]
    fn vote(&mut self, voters: &[usize], proposal: ProposalId, choice: Choice) {
        self.wait(MINUTE, |community| {
            voters
                .iter()
                .all(|voter| community.node(*voter).find_proposal(proposal.number) == Ok(proposal))
        });
        for &voter in voters {
            self.act(voter, |node, now| node.vote(now, proposal, choice))
                .expect("the vote is valid");
        }
    }

    /// Passes `change` with the votes of `voters`, of which the first proposes it.
    #[track_caller]
    fn pass(&mut self, voters: &[usize], change: Change) -> ProposalId {
        let proposal = self.propose(voters[0], change);
        self.vote(&voters[1..], proposal, Choice::Yes);
        self.wait_for_outcome(MINUTE, voters, proposal, ProposalOutcome::Passed);
        proposal
    }

    #[track_caller]
    fn wait_for_outcome(
        &mut self,
        limit: Duration,
        observers: &[usize],
        proposal: ProposalId,
        outcome: ProposalOutcome,
    ) {
        self.wait(limit, |community| {
            observers
                .iter()
                .all(|index| community.outcome(*index, proposal) == Some(outcome))
        });
    }

    /// Returns the change that removes a member and keeps what it has written so far.
    fn removal(&self, index: usize) -> Change {
        Change::Remove {
            key: id(index),
            cutoff: self.wall_clock(),
        }
    }

    #[track_caller]
    fn invite(&mut self, inviter: usize, role: Option<MemberRole>) -> Invitation {
        let mut options = InvitationOptions::new(inviter.to_string());
        options.role = role;
        let invitation = self.act(inviter, |node, now| node.invite(now, &options));
        // An invitation works once it is durable.
        self.run(SECOND / 10);
        invitation.expect("the bot can invite")
    }

    /// Starts a new bot with `invitation`, and returns its index.
    fn apply(&mut self, invitation: Invitation) -> usize {
        let name = format!("bot{}", self.next_index());
        self.add(Config::from_invitation(
            invitation,
            &name,
            "hello",
            self.wall_clock(),
        ))
    }

    /// Restarts an existing bot with `invitation`.
    fn reapply(&mut self, index: usize, invitation: Invitation) {
        let bootstrap = Bootstrap::Invitation {
            invitation: Box::new(invitation),
            name: format!("bot{index}"),
            reason: "hello again".into(),
        };
        self.net.set_bootstrap(bot(index), bootstrap);
        self.restart(index);
    }

    /// Waits until `observer` knows of an open proposal about `subject`, and returns its id.
    #[track_caller]
    fn proposal_about(&mut self, observer: usize, subject: usize) -> ProposalId {
        let key = Some(id(subject));
        let find = |community: &Self| {
            let mut proposals = community.state(observer).proposals();
            Some(
                proposals
                    .find(|proposal| proposal.change.subject() == key)?
                    .id,
            )
        };
        self.wait(MINUTE, |community| find(community).is_some());
        find(self).expect("the proposal is open")
    }

    /// Admits a new bot that the first of `voters` invites and all approve. Returns its index.
    #[track_caller]
    fn admit(&mut self, voters: &[usize], role: MemberRole) -> usize {
        let invitation = self.invite(voters[0], Some(role));
        let applicant = self.apply(invitation);
        if voters.len() > 1 {
            let proposal = self.proposal_about(voters[0], applicant);
            self.vote(&voters[1..], proposal, Choice::Yes);
        }
        let status = match role {
            MemberRole::Learner => MemberStatus::Learner,
            MemberRole::Voter => MemberStatus::Validator,
        };
        self.wait_for_status(MINUTE, voters, applicant, Some(status));
        self.wait_for_status(MINUTE, &[applicant], applicant, Some(status));
        self.wait_for_join_state(MINUTE, applicant, JoinState::Member);
        applicant
    }

    #[track_caller]
    fn wait_for_status(
        &mut self,
        limit: Duration,
        observers: &[usize],
        member: usize,
        status: Option<MemberStatus>,
    ) {
        self.wait(limit, |community| {
            observers
                .iter()
                .all(|index| community.status(*index, member) == status)
        });
    }

    #[track_caller]
    fn wait_for_join_state(&mut self, limit: Duration, index: usize, state: JoinState) {
        self.wait(limit, |community| {
            community.join_state(index) == Some(state)
        });
    }

    /// Makes `voters` the only voters on the bot `owner`, and returns the checkpoint.
    fn recover(&mut self, owner: usize, voters: &[usize], height: Option<u64>) -> Checkpoint {
        self.act(owner, |node, now| {
            let preview = node.prepare_recovery(now, voters.iter().copied().map(id), height)?;
            node.confirm_checkpoint(now, preview.checkpoint)
                .map(|()| preview.checkpoint)
        })
        .expect("the recovery is valid")
    }

    fn put(&mut self, index: usize, key: &str, value: &'static str) {
        self.act(index, |node, now| node.put(now, FACTS, key, value, None))
            .expect("the bot may write");
    }

    fn get(&self, index: usize, key: &str) -> Option<String> {
        match self
            .node(index)
            .data()?
            .get(self.wall_clock(), FACTS, None, key)?
            .value
        {
            Value::Inline(bytes) => Some(String::from_utf8_lossy(&bytes).into()),
            _ => None,
        }
    }

    fn has_post(&self, index: usize, body: &str) -> bool {
        self.net
            .posts(bot(index))
            .iter()
            .any(|post| post.body() == body)
    }

    /// Asserts that a post and an entry get from one bot to another.
    #[track_caller]
    fn assert_connected(&mut self, from: usize, to: usize) {
        let text = format!("from {from} at {:?}", self.net.now());
        self.net
            .publish(bot(from), text.as_bytes())
            .expect("the bot may publish");
        self.put(from, &text, "yes");
        self.wait(MINUTE, |community| {
            community.has_post(to, &text) && community.get(to, &text).is_some()
        });
    }

    /// Makes the scripted `adversary` send `message` on all its links.
    fn send_raw(&mut self, adversary: usize, message: &[u8]) {
        self.net.with_adversary(bot(adversary), |adversary, now| {
            for (link, _) in adversary.links().collect::<Vec<_>>() {
                adversary.send_raw(now, link, message);
            }
        });
    }

    fn send(&mut self, adversary: usize, message: &MembershipMessage) {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        self.send_raw(adversary, &bytes);
    }

    /// Makes the scripted `adversary` offer a new `item` to all its peers, whose latest block is
    /// `tip`, and answer their requests for it.
    fn gossip(&mut self, adversary: usize, tip: Checkpoint, item: &GossipItem) {
        let (round, resend, is_complete) = (0, false, true);
        self.send(adversary, &MembershipMessage::Status { tip, round, resend });
        let (lane, ids) = (item.lane(), vec![item.id()]);
        self.send(
            adversary,
            &MembershipMessage::Have {
                lane,
                ids,
                is_complete,
            },
        );
        self.run(SECOND / 20);
        let items = vec![item.encoded().into()];
        self.send(adversary, &MembershipMessage::Items { answered: 1, items });
    }
}
