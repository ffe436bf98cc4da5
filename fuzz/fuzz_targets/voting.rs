//! Fuzzes three `Voting` machines through the documented API alone, with arbitrary commands, delays,
//! lost links and forged messages.
//!
//! Checks that all bots commit the same block at each height, that nothing is sent on a closed
//! link, and that no deadline has passed after a timeout.
#![no_main]

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arbitrary::{Result, Unstructured};
use interbot::bytes::Bytes;
use interbot::crypto::InsecureCrypto;
use interbot::link::LinkKind;
use interbot::machine::{GossipAction, GossipInput};
use interbot::membership::{
    BlockId, Change, Choice, Departure, Genesis, Rules, Voting, VotingEvent,
};
use interbot::{Identity, Instant, LinkId, Now, Output, UnixMillis};
use libfuzzer_sys::fuzz_target;

const BOTS: usize = 3;

/// The operations of a step. The corpus depends on these numbers.
mod opcode {
    pub const CONNECT: u8 = 0;
    pub const DISCONNECT: u8 = 1;
    pub const PROPOSE_REMOVAL: u8 = 2;
    pub const LEAVE: u8 = 3;
    pub const FORGE: u8 = 4;
    pub const ADVANCE: u8 = 5;
    pub const COUNT: u8 = 8;
}

/// At each bot, the id of a link is the index of its peer.
struct Network {
    bots: [Voting; BOTS],
    elapsed_ms: u64,
    /// The messages in flight on each open link, by sender and recipient.
    links: BTreeMap<(usize, usize), VecDeque<Bytes>>,
    blocks: BTreeMap<u64, BlockId>,
}

fn clocks(ms: u64) -> Now {
    Now {
        instant: Instant::from_millis(ms),
        wall: UnixMillis((1 << 40) + ms),
    }
}

impl Network {
    fn new() -> Self {
        let keys = [1, 2, 3].map(|seed| Identity::from_seed([seed; 32]));
        let founders = [(&keys[0], "ann"), (&keys[1], "bob"), (&keys[2], "cleo")];
        let genesis = Genesis::create(Rules::default(), [0; 16], "", &founders, &InsecureCrypto);
        let genesis = genesis.expect("the genesis is valid");
        let crypto = Arc::new(InsecureCrypto);
        let open = |key| Voting::open(crypto.clone(), key, genesis.clone(), clocks(0), []);
        Self {
            bots: keys.each_ref().map(|key| open(key).expect("no items")),
            elapsed_ms: 0,
            links: BTreeMap::new(),
            blocks: BTreeMap::new(),
        }
    }

    fn input(&mut self, bot: usize, input: GossipInput) {
        let result = self.bots[bot].handle(clocks(self.elapsed_ms), input);
        result.expect("the host makes no mistake");
    }

    fn connect(&mut self, a: usize, b: usize, kind: LinkKind) {
        if self.links.contains_key(&(a, b)) {
            return;
        }
        for (local, remote) in [(a, b), (b, a)] {
            let link = LinkId(remote as u64);
            let peer = self.bots[remote].id();
            self.links.insert((local, remote), VecDeque::new());
            self.input(local, GossipInput::LinkUp { link, peer, kind });
        }
    }

    fn disconnect(&mut self, a: usize, b: usize) {
        for (local, remote) in [(a, b), (b, a)] {
            self.links.remove(&(local, remote));
            self.input(local, GossipInput::LinkDown(LinkId(remote as u64)));
        }
    }

    /// Executes the actions of the bot `local`, and returns its deadline.
    fn drain(&mut self, local: usize) -> Option<Instant> {
        loop {
            match self.bots[local].poll() {
                Output::Idle { wake_at } => return wake_at,
                Output::Do(GossipAction::Send { link, message }) => {
                    let queue = self.links.get_mut(&(local, link.0 as usize));
                    queue.expect("the link is open").push_back(message);
                }
                Output::Do(GossipAction::CloseLink { link, .. }) => {
                    self.disconnect(local, link.0 as usize);
                }
                Output::Do(GossipAction::Persist { id, .. }) => {
                    self.input(local, GossipInput::Persisted(id));
                }
                Output::Do(GossipAction::Notify(VotingEvent::Committed(tip))) => {
                    assert_eq!(*self.blocks.entry(tip.height).or_insert(tip.id), tip.id);
                }
                Output::Do(GossipAction::Notify(VotingEvent::Proposed(proposal))) => {
                    // The author has voted already, and the proposal may have been closed.
                    let now = clocks(self.elapsed_ms);
                    let _ = self.bots[local].vote(now, proposal.id, Choice::Yes);
                }
                Output::Do(GossipAction::Notify(_)) => {}
            }
        }
    }

    /// Delivers all messages in flight, and then lets `ms` milliseconds pass.
    fn advance(&mut self, ms: u64) {
        for (from, to) in self.links.keys().copied().collect::<Vec<_>>() {
            for message in std::mem::take(self.links.entry((from, to)).or_default()) {
                self.input(to, GossipInput::Message(LinkId(from as u64), message));
            }
        }
        self.elapsed_ms += ms;
        for bot in 0..BOTS {
            self.input(bot, GossipInput::Timeout);
            let now = clocks(self.elapsed_ms).instant;
            assert!(self.drain(bot).is_none_or(|at| at > now), "busy loop");
        }
    }

    fn step(&mut self, u: &mut Unstructured<'_>) -> Result<()> {
        let [operation, a, b]: [u8; 3] = u.arbitrary()?;
        let local = usize::from(a) % BOTS;
        let remote = (local + 1 + usize::from(b) % (BOTS - 1)) % BOTS;
        let now = clocks(self.elapsed_ms);
        let key = self.bots[remote].id();

        match operation % opcode::COUNT {
            // Only member links carry votes, so most links are of that kind.
            opcode::CONNECT if operation < 0xc0 => self.connect(local, remote, LinkKind::Member),
            opcode::CONNECT => self.connect(local, remote, LinkKind::Restricted),
            opcode::DISCONNECT => self.disconnect(local, remote),
            opcode::PROPOSE_REMOVAL => {
                let cutoff = UnixMillis(0);
                let _ = self.bots[local].propose(now, Change::Remove { key, cutoff }, "");
            }
            opcode::LEAVE => {
                let departure = [Departure::Resign, Departure::Exit][usize::from(b % 2)];
                let _ = self.bots[local].leave(now, departure);
            }
            opcode::FORGE => {
                let forged = Bytes::copy_from_slice(u.bytes(usize::from(b))?);
                self.input(local, GossipInput::Message(LinkId(remote as u64), forged));
            }
            opcode::ADVANCE.. => self.advance(u64::from(a) * u64::from(b)),
        }
        Ok(())
    }
}

fuzz_target!(|data: &[u8]| {
    let mut network = Network::new();
    let mut u = Unstructured::new(data);
    while !u.is_empty() && network.step(&mut u).is_ok() {}
});
