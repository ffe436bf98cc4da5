//! Fuzzes three `HeadGossip` machines through the documented API alone, with arbitrary states,
//! delays, lost links, restarts, and corrupted and forged messages.
//!
//! Checks that no bot is accused of equivocation, that nothing is sent on a closed link, that no
//! deadline has passed after a timeout, and that all bots learn all states once the faults end.
#![no_main]

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use arbitrary::Arbitrary;
use interbot::bytes::Bytes;
use interbot::crypto::InsecureCrypto;
use interbot::heads::{HeadEvent, HeadGossip};
use interbot::link::LinkKind;
use interbot::machine::{GossipAction, GossipInput};
use interbot::{CommunityId, Identity, Instant, LinkId, Now, Output, StorageItem, UnixMillis};
use libfuzzer_sys::fuzz_target;

const BOTS: usize = 3;

static KEYS: LazyLock<[Identity; BOTS]> =
    LazyLock::new(|| [1, 2, 3].map(|seed| Identity::from_seed([seed; 32])));

/// What happens next to a bot, or to its link with a peer.
#[derive(Arbitrary, Debug)]
enum Step {
    /// A new link replaces any earlier one.
    Connect,
    Disconnect,
    SetState(u8),
    Restart,
    /// The peer changes a byte of its next message.
    Corrupt {
        offset: u8,
        mask: u8,
    },
    /// The peer sends these bytes as a message.
    Forge(Vec<u8>),
    /// All messages in flight arrive, and then time passes.
    Advance {
        ms: u16,
    },
}

struct Bot {
    gossip: HeadGossip,
    state: u8,
    disk: BTreeMap<Bytes, StorageItem>,
    /// The messages in flight to this bot on each open link. A link's id is the index of its peer.
    inboxes: BTreeMap<usize, Vec<Vec<u8>>>,
}

impl Bot {
    fn start(index: usize, now: Now, disk: BTreeMap<Bytes, StorageItem>) -> Self {
        let crypto = Arc::new(InsecureCrypto);
        let community = CommunityId::from_name("fuzz");
        // A real host passes fresh random bytes at every start.
        let seed = [index as u8; 32];
        let items = disk.values().cloned();
        let mut gossip = HeadGossip::open(crypto, &KEYS[index], community, seed, now, items);

        let members = KEYS.iter().map(Identity::id);
        gossip.set_members(now, members).expect("the list is short");
        gossip.set_state(now, &[0]).expect("the state is short");
        Self {
            gossip,
            state: 0,
            disk,
            inboxes: BTreeMap::new(),
        }
    }
}

struct Network {
    bots: [Bot; BOTS],
    now: Now,
}

impl Network {
    fn new() -> Self {
        let now = Now {
            instant: Instant::ZERO,
            wall: UnixMillis(1_800_000_000_000),
        };
        let bots = std::array::from_fn(|index| Bot::start(index, now, BTreeMap::new()));
        Self { bots, now }
    }

    fn input(&mut self, bot: usize, input: GossipInput) {
        let result = self.bots[bot].gossip.handle(self.now, input);
        result.expect("the host makes no mistake");
    }

    fn connect(&mut self, a: usize, b: usize) {
        self.disconnect(a, b);
        for (bot, peer) in [(a, b), (b, a)] {
            self.bots[bot].inboxes.insert(peer, Vec::new());
            let link_up = GossipInput::LinkUp {
                link: LinkId(peer as u64),
                peer: KEYS[peer].id(),
                kind: LinkKind::Member,
            };
            self.input(bot, link_up);
        }
    }

    fn disconnect(&mut self, a: usize, b: usize) {
        for (bot, peer) in [(a, b), (b, a)] {
            self.bots[bot].inboxes.remove(&peer);
            self.input(bot, GossipInput::LinkDown(LinkId(peer as u64)));
        }
    }

    /// Executes the actions of `bot`, and returns its deadline.
    fn drain(&mut self, bot: usize) -> Option<Instant> {
        loop {
            let action = match self.bots[bot].gossip.poll() {
                Output::Do(action) => action,
                Output::Idle { wake_at } => return wake_at,
            };

            match action {
                GossipAction::Send { link, message } => {
                    let inbox = self.bots[link.0 as usize].inboxes.get_mut(&bot);
                    inbox.expect("the link is open").push(message.into());
                }
                GossipAction::CloseLink { link, .. } => self.disconnect(bot, link.0 as usize),
                GossipAction::Persist { id, item } => {
                    self.bots[bot].disk.insert(item.key.clone(), item);
                    self.input(bot, GossipInput::Persisted(id));
                }
                GossipAction::Notify(event) => {
                    assert!(
                        !matches!(event, HeadEvent::Equivocation { .. }),
                        "{event:?}"
                    );
                }
            }
        }
    }

    fn advance(&mut self, ms: u64) {
        for bot in 0..BOTS {
            for peer in 0..BOTS {
                let inbox = self.bots[bot].inboxes.get_mut(&peer);
                for message in inbox.map(std::mem::take).unwrap_or_default() {
                    self.input(
                        bot,
                        GossipInput::Message(LinkId(peer as u64), message.into()),
                    );
                }
            }
        }

        self.now.instant = self.now.instant + Duration::from_millis(ms);
        self.now.wall.0 += ms;
        for bot in 0..BOTS {
            self.input(bot, GossipInput::Timeout);
            let wake_at = self.drain(bot);
            assert!(wake_at.is_none_or(|at| at > self.now.instant), "busy loop");
        }
    }

    fn step(&mut self, bot: usize, peer: usize, step: Step) {
        match step {
            Step::Connect => self.connect(bot, peer),
            Step::Disconnect => self.disconnect(bot, peer),
            Step::SetState(state) => {
                self.bots[bot].state = state;
                let result = self.bots[bot].gossip.set_state(self.now, &[state]);
                result.expect("the state is short");
            }
            Step::Restart => {
                for peer in 0..BOTS {
                    self.disconnect(bot, peer);
                }
                self.bots[bot] = Bot::start(bot, self.now, self.bots[bot].disk.clone());
            }
            Step::Corrupt { offset, mask } => {
                let inbox = self.bots[bot].inboxes.get_mut(&peer);
                let byte = inbox.and_then(|inbox| inbox.first_mut()?.get_mut(usize::from(offset)));
                if let Some(byte) = byte {
                    *byte ^= mask;
                }
            }
            Step::Forge(message) => {
                self.input(
                    bot,
                    GossipInput::Message(LinkId(peer as u64), message.into()),
                );
            }
            Step::Advance { ms } => self.advance(ms.into()),
        }
    }

    /// Links all bots anew, and checks that each then learns the state of every other.
    fn assert_converges(&mut self) {
        for bot in 0..BOTS {
            self.connect(bot, (bot + 1) % BOTS);
        }
        for _ in 0..20 {
            self.advance(1_000);
        }

        for author in &self.bots {
            for bot in &self.bots {
                assert_eq!(
                    bot.gossip.state(&author.gossip.id()),
                    Some(&[author.state][..])
                );
            }
        }
    }
}

fuzz_target!(|steps: Vec<(u8, u8, Step)>| {
    let mut network = Network::new();
    for (bot, distance, step) in steps {
        let bot = usize::from(bot) % BOTS;
        let peer = (bot + 1 + usize::from(distance) % (BOTS - 1)) % BOTS;
        network.step(bot, peer, step);
    }
    network.assert_converges();
});
