//! One bot whose peers the test plays, and the messages that they send.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::internal::protocol::membership::consensus::ConsensusMessage;
use interbot::internal::protocol::membership::*;
use interbot::internal::storage;
use interbot::internal::storage::RestoreError;
use interbot::internal::wire::Codec;
use interbot::membership::*;
use interbot::{CommunityId, Instant, LinkId, Now};

use super::fixture::*;

const AT_START: Now = Now {
    instant: Instant::ZERO,
    wall: START,
};

pub(super) const UNEXPECTED: Result<(), MembershipViolation> = Err(MembershipViolation::Unexpected);

pub(super) fn token(number: u16) -> Token {
    Token::from_bytes(u128::from(number).to_be_bytes())
}

pub(super) fn join(token_number: u16) -> MembershipMessage {
    MembershipMessage::Join {
        name: String::new(),
        reason: String::new(),
        token: token(token_number),
    }
}

pub(super) fn status(tip: Checkpoint, round: u32) -> MembershipMessage {
    let resend = false;
    MembershipMessage::Status { tip, round, resend }
}

/// Returns a complete offer of `items`.
pub(super) fn have(items: &[GossipItem]) -> MembershipMessage {
    MembershipMessage::Have {
        lane: items
            .first()
            .map_or(GossipLane::Consensus, GossipItem::lane),
        ids: items.iter().map(GossipItem::id).collect(),
        is_complete: true,
    }
}

/// Returns the response to a request for `items`.
pub(super) fn response_with(items: &[GossipItem]) -> MembershipMessage {
    MembershipMessage::Items {
        answered: items.len(),
        items: items.iter().map(|item| item.encoded().into()).collect(),
    }
}

/// The storage items of a bot.
pub(super) type Storage = BTreeMap<Bytes, Bytes>;

/// Applies a write to `storage`. An empty value deletes the key.
pub(super) fn apply_write(storage: &mut Storage, (key, value): &(Bytes, Bytes)) {
    if value.is_empty() {
        storage.remove(key);
    } else {
        storage.insert(key.clone(), value.clone());
    }
}

fn start_machine(
    bootstrap: Bootstrap,
    local: usize,
    storage: &Storage,
) -> Result<(Membership, Vec<String>), RestoreError> {
    let crypto: Arc<dyn CryptoProvider> = Arc::new(RustCrypto);
    Membership::start(
        AT_START,
        bootstrap,
        &KEYS[local].1,
        &crypto,
        storage.clone(),
    )
}

/// The bot under test. Its writes are durable at once, and its link with the key number i has the
/// id i.
pub(super) struct Subject {
    pub(super) machine: Membership,
    pub(super) now: Now,
    community: CommunityId,
    local: usize,
    pub(super) storage: Storage,
    pub(super) writes: Vec<(Bytes, Bytes)>,
    pub(super) events: Vec<MembershipEvent>,
    /// The messages that the bot has sent, each with the key number of its receiver.
    pub(super) sent: Vec<(usize, MembershipMessage)>,
    /// The consensus messages that the bot has signed, according to its write-ahead log.
    pub(super) signed: Vec<ConsensusMessage>,
}

impl Subject {
    /// Starts the state machine of the key `local` without running it.
    pub(super) fn boot(
        genesis: &Genesis,
        local: usize,
        storage: &Storage,
    ) -> Result<(Membership, Vec<String>), RestoreError> {
        start_machine(
            Bootstrap::Genesis(Box::new(genesis.clone())),
            local,
            storage,
        )
    }

    /// Starts the key `local` without links.
    pub(super) fn open(
        bootstrap: Bootstrap,
        local: usize,
        storage: Storage,
    ) -> Result<Self, RestoreError> {
        let community = bootstrap.community();
        let (machine, _) = start_machine(bootstrap, local, &storage)?;
        let mut subject = Self {
            machine,
            now: AT_START,
            community,
            local,
            storage,
            writes: Vec::new(),
            events: Vec::new(),
            sent: Vec::new(),
            signed: Vec::new(),
        };
        subject.drain();
        Ok(subject)
    }

    /// Starts the key `local` from `storage`, linked with all other members and ready to sign.
    pub(super) fn start(genesis: &Genesis, local: usize, storage: Storage) -> Self {
        let bootstrap = Bootstrap::Genesis(Box::new(genesis.clone()));
        let mut subject = Self::open(bootstrap, local, storage).expect("intact storage");
        subject.link_members();
        subject
    }

    /// Starts the key `local` with the ledger of `chain`, which has no recovery block.
    pub(super) fn new(chain: &Chain, local: usize) -> Self {
        let mut subject = Self::start(chain.ledger.genesis(), local, Storage::new());
        for committed in chain.ledger.blocks_after(0) {
            subject
                .supply_block(committed.encoded())
                .expect("a valid block");
        }
        subject.link_members();
        subject
    }

    /// Starts another process of this bot from `storage`, without links.
    pub(super) fn reopen(&self, storage: Storage) -> Self {
        Self::open(Bootstrap::Storage(self.community), self.local, storage).expect("intact storage")
    }

    /// Loses everything but the storage, and starts again without links.
    pub(super) fn crash(&mut self) {
        *self = self.reopen(self.storage.clone());
    }

    pub(super) fn restart(&mut self) {
        self.crash();
        self.link_members();
    }

    pub(super) fn ledger(&self) -> &Ledger {
        self.machine.ledger().expect("a founder has a ledger")
    }

    /// Returns the key number of the member from which items and blocks arrive.
    pub(super) fn peer(&self) -> usize {
        usize::from(self.local == 0)
    }

    /// Opens a new link with every other member, each of which has nothing to offer.
    pub(super) fn link_members(&mut self) {
        let members: Vec<usize> = self
            .ledger()
            .state()
            .members()
            .map(|(key, _)| number_of(&key))
            .collect();
        let local = self.local;
        for peer in members.into_iter().filter(|peer| *peer != local) {
            self.link(peer, LinkAccess::Member);
            self.announce(peer, self.ledger().tip());
            self.receive(peer, have(&[]))
                .expect("an empty offer is valid");
        }
    }

    /// Replaces any link with `peer` by a new one.
    pub(super) fn link(&mut self, peer: usize, access: LinkAccess) {
        let link = LinkId(peer as u64);
        self.machine.handle_link_down(self.now, link);
        self.machine
            .handle_link_up(self.now, link, key(peer), access);
        self.drain();
    }

    pub(super) fn receive(
        &mut self,
        peer: usize,
        message: MembershipMessage,
    ) -> Result<(), MembershipViolation> {
        let result = self
            .machine
            .handle_message(self.now, LinkId(peer as u64), message);
        self.drain();
        result
    }

    pub(super) fn announce(&mut self, peer: usize, tip: Checkpoint) {
        self.receive(peer, status(tip, 0))
            .expect("any status is valid");
    }

    /// Offers the encoded `item`, which may be malformed, and delivers it on request. Panics if the
    /// bot does not request it. After a violation, the link is replaced.
    pub(super) fn offer(&mut self, item: Vec<u8>) -> Result<(), MembershipViolation> {
        let (id, lane) = GossipItem::decode_exact(&item)
            .map_or((ItemId([0; 24]), GossipLane::Mempool), |item| {
                (item.id(), item.lane())
            });
        let peer = self.peer();
        self.announce(peer, self.ledger().tip());
        self.receive(
            peer,
            MembershipMessage::Have {
                lane,
                ids: vec![id],
                is_complete: true,
            },
        )?;
        assert!(
            self.sent
                .contains(&(peer, MembershipMessage::Want(vec![id]))),
            "the bot already has the item"
        );
        self.sent
            .retain(|(_, message)| !matches!(message, MembershipMessage::Want(_)));
        let result = self.receive(
            peer,
            MembershipMessage::Items {
                answered: 1,
                items: vec![item.into()],
            },
        );
        result.inspect_err(|_| self.link(peer, LinkAccess::Member))
    }

    /// Claims a longer ledger on a new link, and responds to the request with the encoded `block`.
    pub(super) fn supply_block(&mut self, block: Vec<u8>) -> Result<(), MembershipViolation> {
        self.supply_blocks(vec![block])
    }

    pub(super) fn supply_blocks(
        &mut self,
        blocks: Vec<Vec<u8>>,
    ) -> Result<(), MembershipViolation> {
        let (peer, height) = (
            self.peer(),
            self.ledger().tip().height + blocks.len() as u64,
        );
        let id = CommittedBlock::decode_exact(blocks.last().expect("a block"))
            .map_or(BlockId([0; 32]), |committed| committed.block.id());
        self.link(peer, LinkAccess::Member);
        self.announce(peer, Checkpoint { height, id });
        let blocks = blocks.into_iter().map(Bytes::from).collect();
        self.receive(peer, MembershipMessage::Blocks(blocks))
    }

    /// Returns the ids of all items that the bot offers on a new link.
    pub(super) fn inventory(&mut self) -> Vec<ItemId> {
        let peer = self.peer();
        self.link(peer, LinkAccess::Member);
        self.sent.clear();
        self.announce(peer, self.ledger().tip());
        self.wait(Duration::from_millis(100));
        let offers = self.sent.iter().filter_map(|sent| match sent {
            (to, MembershipMessage::Have { ids, .. }) if *to == peer => Some(ids),
            _ => None,
        });
        offers.flatten().copied().collect()
    }

    /// Lets `duration` pass on the monotonic clock.
    pub(super) fn wait(&mut self, duration: Duration) {
        let end = self.now.instant + duration;
        while let Some(at) = self.machine.wake_at().filter(|at| *at <= end) {
            self.now.instant = at.max(self.now.instant);
            self.machine.handle_timeout(self.now);
            self.drain();
        }
        self.now.instant = end;
    }

    /// Executes the actions of the state machine.
    pub(super) fn drain(&mut self) {
        while let Some(action) = self.machine.poll() {
            match action {
                MembershipAction::Persist {
                    write,
                    key: name,
                    value,
                } => {
                    if name.starts_with(b"membership/log/") && !value.is_empty() {
                        let body = storage::decode_item(&key(self.local), &name, &value)
                            .expect("an intact item");
                        let (_, mut messages) =
                            <(BlockId, Vec<ConsensusMessage>)>::decode_exact(&body)
                                .expect("a log entry");
                        self.signed.extend(messages.pop());
                    }
                    let entry = (name, value);
                    apply_write(&mut self.storage, &entry);
                    self.writes.push(entry);
                    self.machine.handle_persisted(self.now, write);
                }
                MembershipAction::HasMessages(link) => {
                    while let Some(message) = self.machine.next_message(link) {
                        self.sent.push((link.0 as usize, message));
                    }
                }
                MembershipAction::Notify(event) => self.events.push(event),
                MembershipAction::LedgerChanged
                | MembershipAction::Connect { .. }
                | MembershipAction::Release
                | MembershipAction::Close(_) => {}
            }
        }
    }

    /// Starts the key `local` with the ledger of `chain` and no links, so that it may not sign yet.
    pub(super) fn starting(chain: &Chain, local: usize) -> Self {
        let mut subject = Self::new(chain, local);
        subject.crash();
        subject
    }

    /// Starts the key `local` with an invitation from key 0 to the tip of `chain`.
    pub(super) fn invited(chain: &Chain, local: usize, storage: Storage) -> Self {
        let community = chain.ledger.genesis().community();
        let invitation = Invitation::new(community, key(0), &["a:1"], token(1), START, chain.tip());
        let bootstrap = Bootstrap::Invitation {
            invitation: Box::new(invitation.expect("a valid address")),
            name: String::new(),
            reason: String::new(),
        };
        Self::open(bootstrap, local, storage).expect("intact storage")
    }

    pub(super) fn tip(&self) -> Option<Checkpoint> {
        self.machine.ledger().map(Ledger::tip)
    }

    /// Delivers a valid `message`, and returns what the bot sends to `peer` as a result.
    #[track_caller]
    pub(super) fn exchange(
        &mut self,
        peer: usize,
        message: MembershipMessage,
    ) -> Vec<MembershipMessage> {
        self.sent.clear();
        assert_eq!(self.receive(peer, message), Ok(()));
        self.sent_to(peer)
    }

    pub(super) fn sent_to(&self, peer: usize) -> Vec<MembershipMessage> {
        let sent = self.sent.iter().filter(|(to, _)| *to == peer);
        sent.map(|(_, message)| message.clone()).collect()
    }

    /// Offers valid `items`, and delivers them in one message.
    #[track_caller]
    pub(super) fn deliver(&mut self, items: &[GossipItem]) {
        self.exchange(self.peer(), have(items));
        self.exchange(self.peer(), response_with(items));
    }

    /// Supplies the blocks of `chain` above the bot's tip.
    #[track_caller]
    pub(super) fn catch_up(&mut self, chain: &Chain) {
        let blocks = chain.ledger.blocks_after(self.ledger().tip().height);
        assert_eq!(
            self.supply_blocks(blocks.map(Codec::encoded).collect()),
            Ok(())
        );
    }

    /// Opens a restricted link on which `peer` claims `tip`, and returns the bot's reaction to that.
    pub(super) fn claim(&mut self, peer: usize, tip: Checkpoint) -> Vec<MembershipMessage> {
        self.link(peer, LinkAccess::Restricted);
        self.exchange(peer, status(tip, 0))
    }

    /// Lets key 0 supply all of `chain`, whose tip the bot is fetching.
    #[track_caller]
    pub(super) fn download(&mut self, chain: &Chain) {
        self.claim(0, chain.tip());
        self.exchange(0, MembershipMessage::Blocks(chain.encodings()));
    }

    pub(super) fn unlink(&mut self, peer: usize) {
        self.machine.handle_link_down(self.now, LinkId(peer as u64));
        self.drain();
    }

    /// Makes and confirms a recovery after the block at `height`, with all founders as voters.
    pub(super) fn recover(&mut self, height: u64) {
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
    pub(super) fn propose(&mut self, change: Change) {
        self.machine
            .propose(self.now, change, "")
            .expect("a valid proposal");
        self.drain();
    }

    pub(super) fn health(&self) -> Health {
        self.machine
            .health(self.now.instant, &[].into())
            .expect("a ledger")
    }

    pub(super) fn holds(&mut self, item: &GossipItem) -> bool {
        self.inventory().contains(&item.id())
    }

    pub(super) fn count_events(&self, is_counted: fn(&MembershipEvent) -> bool) -> usize {
        self.events.iter().filter(|event| is_counted(event)).count()
    }
}
