//! Join/leave voting on whole nodes in the simulator, with the default rules and timers.

mod connectivity;
mod joining;
mod recovery;
mod revocation;
mod traffic;
mod voting;

use std::sync::Arc;
use std::time::Duration;

use interbot::api::{self, ErrorKind, InvitedRole, Json, Method, ProposedChange};
use interbot::bytes::BytesMut;
use interbot::internal::node::Event;
use interbot::internal::protocol::data::{Namespace, Value};
use interbot::internal::protocol::membership::{
    GossipItem, Health, JoinState, MembershipEvent, MembershipMessage, NextStep,
};
use interbot::internal::wire::Codec;
use interbot::membership::{
    Change, Checkpoint, Choice, Genesis, Invitation, Ledger, MemberRole, MemberStatus,
    MembershipState, ProposalId, ProposalOutcome, Rules,
};
use interbot::sim::{Attack, BotRef, InsecureCrypto, Network, RestartOutcome};
use interbot::{BotId, Instant, Monitor, Node, Options, Start, UnixMillis};

use super::subject::{have, response_with, status};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
/// The default voting period.
const WEEK: Duration = Duration::from_hours(7 * 24);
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

fn put_request(key: &str, value: &'static str) -> api::Put {
    api::Put::new("facts", key, Json::from_raw(value))
}

fn vote_request(proposal: impl ToString, choice: Choice) -> api::Vote {
    let proposal = proposal.to_string();
    api::Vote::new(proposal, choice)
}

/// A community of nodes. Bots are referred to by their indices.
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
        let honest: Vec<_> = (0..founders)
            .filter(|index| Some(*index) != adversary)
            .collect();
        for index in 0..founders {
            let start = Start::Genesis(Box::new(genesis.clone()));
            let Some(position) = honest.iter().position(|other| *other == index) else {
                community.add_adversary(start, Attack::Scripted);
                continue;
            };
            let contact = position.checked_sub(1).map(|before| honest[before / 3]);
            community.add(move |options| {
                options.start = start.clone();
                let peer = contact.map(|contact| (id(contact), contact.to_string()));
                options.peers.extend(peer);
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
    fn add(&mut self, configure: impl Fn(&mut Options) + 'static) -> usize {
        let monitor = self.monitor.clone();
        let bot = self.net.open(move |options| {
            options.monitors.extend(monitor.clone());
            configure(options);
        });
        let bot = bot.expect("the options are valid");
        self.net.keep_subscribed(bot, api::Events::new());
        bot.index()
    }

    fn add_adversary(&mut self, start: Start, attack: Attack) -> usize {
        let configure = move |options: &mut Options| options.start = start.clone();
        self.net.open_adversary(attack, configure).index()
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

    /// Makes a request, and waits for the response.
    #[track_caller]
    fn call<M: Method>(&mut self, index: usize, request: M) -> Result<M::Output, api::Error> {
        self.net.call(bot(index), request)
    }

    /// Makes a request without letting time pass, and asserts that it does not fail at once.
    #[track_caller]
    fn submit(&mut self, index: usize, request: impl Into<api::Request>) {
        let request = self.net.request(bot(index), request);
        if let Some(Err(error)) = self.net.response(bot(index), request) {
            panic!("bot {index}: {error}");
        }
    }

    /// Proposes `change` without letting time pass.
    #[track_caller]
    fn submit_proposal(&mut self, author: usize, change: Change) {
        let change = match change {
            Change::SetRole { key, role, .. } if self.state(author).member(&key).is_some() => {
                let member = key.to_string();
                ProposedChange::set_role(member, role, None)
            }
            Change::SetRole { key, role, name } => ProposedChange::admit(key, Some(role), name),
            Change::Remove { key, cutoff } => ProposedChange::remove(key.to_string(), Some(cutoff)),
            Change::Restrict { key, cutoff } => {
                ProposedChange::set_role(key.to_string(), MemberRole::Reader, Some(cutoff))
            }
            Change::Amend(rules) => ProposedChange::amend(rules),
            other => panic!("no request proposes {other:?}"),
        };
        self.submit(author, api::Propose::new(change).with_reason("test"));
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
    fn wait(&mut self, limit: Duration, condition: impl Fn(&mut Self) -> bool) {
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
        let skipped = self.net.delivered(bot(author)).len();
        self.submit_proposal(author, change);
        let find = |community: &Self| {
            let mut events = community.net.delivered(bot(author))[skipped..].iter();
            events.find_map(|delivered| match &delivered.event {
                api::Event::Proposed { proposal } if proposal.author.id == id(author) => {
                    Some(proposal.id)
                }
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
            voters.iter().all(|voter| {
                community
                    .state(*voter)
                    .proposals()
                    .any(|open| open.id == proposal)
            })
        });
        for &voter in voters {
            self.submit(voter, vote_request(proposal, choice));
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
    fn invite(&mut self, inviter: usize, role: InvitedRole) -> Invitation {
        let lifetime_ms = None;
        let new = self.call(
            inviter,
            api::Invite::new()
                .with_role(role)
                .with_lifetime_ms(lifetime_ms),
        );
        let invitation = new.expect("the bot can invite").invitation;
        invitation.parse().expect("the invitation is well-formed")
    }

    /// Starts a new bot with `invitation`, and returns its index.
    fn apply(&mut self, invitation: Invitation) -> usize {
        self.apply_with(invitation, |_| {})
    }

    fn apply_with(&mut self, invitation: Invitation, configure: fn(&mut Options)) -> usize {
        self.add(move |options| {
            options.start = Start::Join {
                invitation: Box::new(invitation.clone()),
                reason: "hello".into(),
            };
            configure(options);
        })
    }

    /// Restarts an existing bot with `invitation`.
    fn reapply(&mut self, index: usize, invitation: Invitation) {
        self.net.rejoin(bot(index), invitation);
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
        let (invited, status) = match role {
            MemberRole::Reader => (InvitedRole::Reader, MemberStatus::Reader),
            MemberRole::Learner => (InvitedRole::Learner, MemberStatus::Learner),
            MemberRole::Voter => (InvitedRole::Voter, MemberStatus::Voter),
        };
        let invitation = self.invite(voters[0], invited);
        let applicant = self.apply(invitation);
        if voters.len() > 1 {
            let proposal = self.proposal_about(voters[0], applicant);
            self.vote(&voters[1..], proposal, Choice::Yes);
        }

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
        let checkpoint = self.prepare_recovery(owner, voters, height);
        self.confirm(owner, checkpoint)
            .expect("the preview is current");
        checkpoint
    }

    fn prepare_recovery(
        &mut self,
        owner: usize,
        voters: &[usize],
        height: Option<u64>,
    ) -> Checkpoint {
        let voters = voters.iter().map(|voter| id(*voter).to_string()).collect();
        let preview = self.call(owner, api::PrepareRecovery::new(voters).with_height(height));
        preview.expect("the recovery is valid").checkpoint
    }

    fn confirm(&mut self, owner: usize, checkpoint: Checkpoint) -> Result<(), api::Error> {
        self.call(owner, api::ConfirmCheckpoint::new(checkpoint))
    }

    fn put(&mut self, index: usize, key: &str, value: &'static str) {
        self.submit(index, put_request(key, value));
    }

    fn get(&self, index: usize, key: &str) -> Option<String> {
        match self
            .node(index)
            .data()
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
        self.net.publish(bot(from), text.as_bytes());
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
        let items = std::slice::from_ref(item);
        self.send(adversary, &status(tip, 0));
        self.send(adversary, &have(items));
        self.run(SECOND / 20);
        self.send(adversary, &response_with(items));
    }
}
