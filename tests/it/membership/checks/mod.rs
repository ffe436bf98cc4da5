//! One small test for each check of a peer's claim, each limit, and each write that must survive a
//! crash. One bot runs, and the test plays its peers.

mod applying;
mod crashes;
mod downloads;
mod inviting;
mod items;
mod ledgers;
mod signing;
mod timers;
mod warnings;

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use interbot::internal::protocol::membership::consensus::VoteKind::{Precommit, Prevote};
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::Codec;
use interbot::membership::*;
use interbot::{LinkId, UnixMillis};

use super::fixture::{Chain, START, Storage, Subject, key, remove, set_role};
use super::harness::{DAY, MINUTE, SECOND};

/// The default voting period.
const PERIOD: Duration = DAY.saturating_mul(7);
const UNEXPECTED: Result<(), MembershipViolation> = Err(MembershipViolation::Unexpected);

// The keys of `every_role` besides the voters 0 to 4.
const LEARNER: usize = 5;
const READER: usize = 6;
const FORMER_MEMBER: usize = 7;
const NOMINEE: usize = 8;
const STRANGER: usize = 10;

/// Returns a community of five voters without blocks. Its quorum is four, and key 1 leads next.
fn founders() -> Chain {
    static CHAIN: LazyLock<Chain> = LazyLock::new(|| Chain::new(5, Rules::default()));
    CHAIN.clone()
}

/// Returns a community with a key of each standing. Block 4 removes the former member, and block 5
/// proposes the nominee's admission.
fn every_role() -> Chain {
    static CHAIN: LazyLock<Chain> = LazyLock::new(|| {
        founders()
            .with_decision(admit(LEARNER))
            .with_decision(set_role(READER, MemberRole::Reader, ""))
            .with_decision(admit(FORMER_MEMBER))
            .with_decision(remove(FORMER_MEMBER, 0))
            .with_proposal(4, admit(NOMINEE))
    });
    CHAIN.clone()
}

fn admit(subject: usize) -> Change {
    set_role(subject, MemberRole::Learner, "")
}

fn token(number: u16) -> Token {
    Token::from_bytes(u128::from(number).to_be_bytes())
}

fn join(token_number: u16) -> MembershipMessage {
    MembershipMessage::Join {
        name: String::new(),
        reason: String::new(),
        token: token(token_number),
    }
}

fn status(tip: Checkpoint, round: u32) -> MembershipMessage {
    let resend = false;
    MembershipMessage::Status { tip, round, resend }
}

/// Returns a complete offer of `items`.
fn have(items: &[GossipItem]) -> MembershipMessage {
    MembershipMessage::Have {
        lane: items
            .first()
            .map_or(GossipLane::Consensus, GossipItem::lane),
        ids: items.iter().map(GossipItem::id).collect(),
        is_complete: true,
    }
}

/// Returns the response to a request for `items`.
fn response_with(items: &[GossipItem]) -> MembershipMessage {
    MembershipMessage::Items {
        answered: items.len(),
        items: items.iter().map(|item| item.encoded().into()).collect(),
    }
}

/// Returns the wall-clock time `duration` after the start.
fn wall_after(duration: Duration) -> UnixMillis {
    UnixMillis(START.0 + duration.as_millis() as u64)
}

impl Chain {
    fn tip(&self) -> Checkpoint {
        self.ledger.tip()
    }

    /// Appends a block that opens a proposal.
    fn with_proposal(mut self, author: usize, change: Change) -> Self {
        self.propose(author, change);
        self.commit();
        self
    }

    /// Appends a block in which the keys 0 to 3 pass `change`.
    fn with_decision(mut self, change: Change) -> Self {
        self.approve(&[0, 1, 2, 3], change);
        self.commit();
        self
    }

    /// Appends a block that ends the voting period of the newest proposal.
    fn with_period_over(mut self) -> Self {
        let newest = self.draft.proposals().last().expect("an open proposal").id;
        self.end_period(newest);
        self.commit();
        self
    }

    /// Appends a recovery block that key 0 has signed.
    fn with_recovery(mut self, voters: &[usize]) -> Self {
        self.append(self.recovery(voters));
        self
    }

    /// Returns the encoded genesis and blocks, indexed by height.
    fn encodings(&self) -> Vec<Bytes> {
        let blocks = self.ledger.blocks_after(0).map(Codec::encoded);
        let genesis = self.ledger.genesis().encoded();
        [genesis]
            .into_iter()
            .chain(blocks)
            .map(Bytes::from)
            .collect()
    }

    /// Returns a valid proposal by `author` as an item.
    fn operation_item(&self, author: usize) -> GossipItem {
        GossipItem::Operation(self.sign_propose(author, admit(STRANGER), ""))
    }
}

impl Subject {
    /// Starts the key `local` with the ledger of `chain` and no links, so that it may not sign yet.
    fn starting(chain: &Chain, local: usize) -> Self {
        let mut subject = Self::new(chain, local);
        subject.crash();
        subject
    }

    /// Starts the key `local` with an invitation from key 0 to the tip of `chain`.
    fn invited(chain: &Chain, local: usize, storage: Storage) -> Self {
        let community = chain.ledger.genesis().community();
        let invitation = Invitation::new(community, key(0), &["a:1"], token(1), START, chain.tip());
        let bootstrap = Bootstrap::Invitation {
            invitation: Box::new(invitation.expect("a valid address")),
            name: String::new(),
            reason: String::new(),
        };
        Self::open(bootstrap, local, storage).expect("intact storage")
    }

    fn tip(&self) -> Option<Checkpoint> {
        self.machine.ledger().map(Ledger::tip)
    }

    /// Delivers a valid `message`, and returns what the bot sends to `peer` as a result.
    #[track_caller]
    fn exchange(&mut self, peer: usize, message: MembershipMessage) -> Vec<MembershipMessage> {
        self.sent.clear();
        assert_eq!(self.receive(peer, message), Ok(()));
        self.sent_to(peer)
    }

    fn sent_to(&self, peer: usize) -> Vec<MembershipMessage> {
        let sent = self.sent.iter().filter(|(to, _)| *to == peer);
        sent.map(|(_, message)| message.clone()).collect()
    }

    /// Offers valid `items`, and delivers them in one message.
    #[track_caller]
    fn deliver(&mut self, items: &[GossipItem]) {
        self.exchange(self.peer(), have(items));
        self.exchange(self.peer(), response_with(items));
    }

    /// Supplies the blocks of `chain` above the bot's tip.
    #[track_caller]
    fn catch_up(&mut self, chain: &Chain) {
        let blocks = chain.ledger.blocks_after(self.ledger().tip().height);
        assert_eq!(
            self.supply_blocks(blocks.map(Codec::encoded).collect()),
            Ok(())
        );
    }

    /// Opens a restricted link on which `peer` claims `tip`, and returns the bot's reaction to that.
    fn claim(&mut self, peer: usize, tip: Checkpoint) -> Vec<MembershipMessage> {
        self.link(peer, LinkAccess::Restricted);
        self.exchange(peer, status(tip, 0))
    }

    /// Lets key 0 supply all of `chain`, whose tip the bot is fetching.
    #[track_caller]
    fn download(&mut self, chain: &Chain) {
        self.claim(0, chain.tip());
        self.exchange(0, MembershipMessage::Blocks(chain.encodings()));
    }

    fn unlink(&mut self, peer: usize) {
        self.machine.handle_link_down(self.now, LinkId(peer as u64));
        self.drain();
    }

    /// Makes and confirms a recovery after the block at `height`, with all founders as voters.
    fn recover(&mut self, height: u64) {
        let voters = (0..5).map(key).collect();
        let preview = self
            .machine
            .prepare_recovery(voters, Some(height))
            .expect("a valid recovery");
        assert_eq!(
            self.machine
                .confirm_checkpoint(self.now, preview.checkpoint),
            Ok(())
        );
        self.drain();
    }

    #[track_caller]
    fn propose(&mut self, change: Change) {
        self.machine
            .propose(self.now, change, "")
            .expect("a valid proposal");
        self.drain();
    }

    fn health(&self) -> Health {
        self.machine
            .health(self.now.instant, &[].into())
            .expect("a ledger")
    }

    fn holds(&mut self, item: &GossipItem) -> bool {
        self.inventory().contains(&item.id())
    }

    fn count_events(&self, is_counted: fn(&MembershipEvent) -> bool) -> usize {
        self.events.iter().filter(|event| is_counted(event)).count()
    }
}
