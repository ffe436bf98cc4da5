//! Measures the traffic, CPU time and duration of one admission, from the proposal until every
//! voter has executed the decision.
//!
//! The state machines run in virtual time with [`InsecureCrypto`], so the CPU time excludes
//! signatures. All owners vote yes immediately, and writes are durable immediately.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::crypto::CryptoProvider;
use interbot::internal::protocol::membership::{
    Bootstrap, LinkAccess, Membership, MembershipAction, MembershipEvent, MembershipMessage,
};
use interbot::membership::{Choice, Ledger, MemberRole};
use interbot::sim::InsecureCrypto;
use interbot::{BotId, Instant, LinkId, Now, UnixMillis};

use super::{admission, genesis, identity, timing};

/// The one-way delay of every link, which is also the step of virtual time.
const DELAY: Duration = Duration::from_millis(10);
/// Each bot links to the bots at these distances around a ring, so it has up to six links.
const LINK_DISTANCES: [usize; 3] = [1, 3, 11];

/// The voters' state machines. The id of a link is the index of the peer.
struct Network {
    elapsed: Duration,
    bots: Vec<Membership>,
    /// The messages that arrive in the next step, each with its sender and receiver.
    in_flight: Vec<(usize, usize, Bytes)>,
    messages: usize,
    bytes: usize,
}

impl Network {
    /// Starts and links the founders of a new community.
    fn new(voters: usize) -> Self {
        let mut net = Self {
            elapsed: Duration::ZERO,
            bots: Vec::new(),
            in_flight: Vec::new(),
            messages: 0,
            bytes: 0,
        };
        let now = net.now();
        let bootstrap = Bootstrap::Genesis(genesis(voters, &InsecureCrypto).into());
        let crypto: Arc<dyn CryptoProvider> = Arc::new(InsecureCrypto);
        let keys: Vec<BotId> = (0..voters).map(|index| identity(index).id()).collect();
        for index in 0..voters {
            let (mut bot, _) =
                Membership::start(now, bootstrap.clone(), &identity(index), &crypto, [])
                    .expect("a founder needs no stored state");
            let offsets = LINK_DISTANCES
                .into_iter()
                .filter(|distance| *distance < voters)
                .flat_map(|distance| [distance, voters - distance]);
            let peers: BTreeSet<usize> = offsets.map(|offset| (index + offset) % voters).collect();
            for peer in peers {
                bot.handle_link_up(now, LinkId(peer as u64), keys[peer], LinkAccess::Member);
            }
            bot.set_present(now, keys.iter().copied().collect());
            net.bots.push(bot);
        }
        net
    }

    fn now(&self) -> Now {
        Now {
            instant: Instant::ZERO + self.elapsed,
            wall: UnixMillis(1_800_000_000_000 + self.elapsed.as_millis() as u64),
        }
    }

    /// Advances the time by [`DELAY`], delivers the messages in flight and fires the due timers.
    fn step(&mut self) {
        self.elapsed += DELAY;
        let now = self.now();
        for (from, to, bytes) in std::mem::take(&mut self.in_flight) {
            let message = MembershipMessage::decode(&bytes).expect("the sender is honest");
            self.bots[to]
                .handle_message(now, LinkId(from as u64), message)
                .expect("the sender is honest");
        }
        for index in 0..self.bots.len() {
            if self.bots[index]
                .wake_at()
                .is_some_and(|at| at <= now.instant)
            {
                self.bots[index].handle_timeout(now);
            }
            self.drain(index);
        }
    }

    /// Performs the actions of one bot.
    fn drain(&mut self, index: usize) {
        let now = self.now();
        let bot = &mut self.bots[index];
        while let Some(action) = bot.poll() {
            match action {
                MembershipAction::Persist { write, .. } => bot.handle_persisted(now, write),
                MembershipAction::HasMessages(link) => {
                    while let Some(message) = bot.next_message(link) {
                        let mut bytes = BytesMut::new();
                        message.encode(&mut bytes);
                        self.messages += 1;
                        self.bytes += bytes.len();
                        self.in_flight
                            .push((index, link.0 as usize, bytes.freeze()));
                    }
                }
                // The author votes by proposing, and a bot that catches up may be too late.
                MembershipAction::Notify(MembershipEvent::Proposed(proposal))
                    if index != 0 && bot.find_proposal(proposal.id.number).is_ok() =>
                {
                    bot.vote(now, proposal.id, Choice::Yes)
                        .expect("the proposal is open");
                }
                _ => {}
            }
        }
    }

    fn ledgers(&self) -> impl Iterator<Item = &Ledger> {
        self.bots
            .iter()
            .map(|bot| bot.ledger().expect("a founder has a ledger"))
    }
}

/// Simulates the admission of a learner by `voters` voters, and prints its cost.
pub(crate) fn report(voters: usize) {
    let mut net = Network::new(voters);
    // M-33: the bots sign nothing during their first five seconds.
    while net.elapsed < Duration::from_secs(10) {
        net.step();
    }
    (net.messages, net.bytes) = (0, 0);
    let (now, started_at, cpu_before) = (net.now(), net.elapsed, timing::cpu_nanos());
    net.bots[0]
        .propose(now, admission(voters, MemberRole::Learner), "")
        .expect("a voter may propose");
    while net.ledgers().any(|ledger| ledger.decision(1).is_none()) {
        assert!(
            net.elapsed < Duration::from_secs(600),
            "nothing was decided"
        );
        net.step();
    }
    let cpu_ms = (timing::cpu_nanos() - cpu_before) / 1e6;
    let blocks = net
        .ledgers()
        .map(|ledger| ledger.tip().height)
        .max()
        .unwrap_or(0);

    let name = format!("figure membership_decision_v{voters}");
    println!("{name}_blocks {blocks}");
    println!(
        "{name}_virtual_ms {}",
        (net.elapsed - started_at).as_millis()
    );
    println!(
        "{name}_total_kb_per_block {:.1}",
        net.bytes as f64 / 1000.0 / blocks as f64
    );
    println!(
        "{name}_messages_per_voter {:.1}",
        net.messages as f64 / voters as f64
    );
    println!("{name}_cpu_ms_per_voter {:.2}", cpu_ms / voters as f64);
}
