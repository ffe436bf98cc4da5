//! A network simulation for overlay tests, in which each bot runs an overlay and a Plumtree state
//! machine, connected to each other as in a real node.

use alloc::collections::BTreeMap;

use interbot_testkit::network::{Input, Link, LinkConfig, Payload, Simulation, TestNetwork};

use super::*;
use crate::protocol::broadcast::{MessageId, Plumtree, PlumtreeAction, PlumtreeMessage};

/// How long a simulated bot takes to notice that a peer has crashed, or that a bot it is dialling
/// is down.
const FAILURE_DETECTION: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message {
    Overlay(OverlayMessage),
    Plumtree(PlumtreeMessage),
    /// A simulated broadcast message, identified by its number.
    Post(u64),
}

impl Payload for Message {}

/// A simulation event that reports the result of an overlay's request to
/// [open](OverlayAction::Dial) or [close](OverlayAction::Close) a connection.
#[derive(Debug)]
pub(super) enum Completion {
    Dialled { peer: usize },
    DialFailed { peer: usize },
    Closed(LinkId),
}

pub(super) struct Bot {
    pub(super) overlay: Overlay,
    plumtree: Plumtree,
    /// The numeric ids of the test posts that this simulated bot has received or published.
    pub(super) received: BTreeSet<u64>,
}

pub(super) struct OverlaySim {
    pub(super) net: TestNetwork<Message, Completion>,
    pub(super) bots: Vec<Bot>,
    /// The bots that a neighbour has reported for withholding posts.
    pub(super) accused: BTreeSet<usize>,
}

/// Returns the one-way latency between two bots: a fixed value per pair, from 10 to 99 ms.
const fn latency(a: usize, b: usize) -> Duration {
    Duration::from_millis(10 + (a * 31 + b * 31) as u64 % 90)
}

impl Simulation for OverlaySim {
    type Message = Message;
    type Event = Completion;

    fn network(&mut self) -> &mut TestNetwork<Message, Completion> {
        &mut self.net
    }

    fn handle(&mut self, bot: usize, input: Input<Message, Completion>) {
        let now = self.now();
        let Bot {
            overlay, plumtree, ..
        } = &mut self.bots[bot];
        match input {
            Input::Start | Input::Crash => {}
            Input::Timeout => {
                overlay.handle_timeout(now);
                plumtree.handle_timeout(now);
            }
            Input::LinkUp {
                link,
                peer,
                is_outbound,
            } => {
                plumtree.handle_link_up(now, LinkId(link.0), 2 * latency(bot, peer));
                overlay.handle_link_up(now, LinkId(link.0), id(peer), is_outbound, false);
            }
            Input::LinkDown { link: Link(link) }
            | Input::Event(Completion::Closed(LinkId(link))) => {
                overlay.handle_link_down(now, LinkId(link));
                plumtree.handle_link_down(now, LinkId(link));
            }
            Input::Message { link, message } => match message {
                Message::Overlay(message) => overlay.handle_message(now, LinkId(link.0), message),
                Message::Plumtree(message) => plumtree.handle_message(now, LinkId(link.0), message),
                Message::Post(number) => self.handle_post(bot, Some(LinkId(link.0)), number),
            },
            Input::Event(Completion::Dialled { peer }) => self.complete_dial(bot, peer),
            Input::Event(Completion::DialFailed { peer }) => {
                overlay.handle_dial_failed(now, id(peer));
            }
            other => unreachable!("{other:?}"),
        }
    }

    fn poll(&mut self, bot: usize) -> Option<Duration> {
        loop {
            if let Some(action) = self.bots[bot].plumtree.poll() {
                self.execute_plumtree_action(bot, action);
            } else if let Some(action) = self.bots[bot].overlay.poll() {
                self.execute_overlay_action(bot, action);
            } else {
                break;
            }
        }
        let deadlines = self.bots[bot].plumtree.wake_at().into_iter();
        let wake_at = deadlines.fold(self.bots[bot].overlay.wake_at(), Instant::min);
        Some(wake_at.since(Instant::ZERO))
    }
}

impl OverlaySim {
    /// Starts an overlay simulation of `count` bots, split into `groups` partitions that do not
    /// know of each other. Bot `n` is in partition `n % groups`, and knows one earlier bot there.
    pub(super) fn new(topology: Topology, count: usize, groups: usize, seed: u64) -> Self {
        let members = members(count);
        let bots = (0..count).map(|bot| Bot {
            overlay: machine(bot, topology, &members, seed),
            plumtree: Plumtree::default(),
            received: BTreeSet::new(),
        });
        let mut sim = Self {
            net: TestNetwork::new(count, seed),
            bots: bots.collect(),
            accused: BTreeSet::new(),
        };
        sim.run_for(Duration::from_secs(1));
        sim.start_all();
        for bot in groups..count {
            let known = bot % groups + groups * (seed as usize % (bot / groups));
            sim.add_contact(bot, known);
            sim.run_for(Duration::from_millis(20));
        }
        sim
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.net.now()
    }

    /// Adds the address of the simulated bot `other` to the address book of `bot`.
    pub(super) fn add_contact(&mut self, bot: usize, other: usize) {
        let now = self.now();
        self.bots[bot]
            .overlay
            .add_contact(now, contact(other, 1), Origin::Member);
        self.flush(bot);
    }

    /// Makes the simulated `bot` broadcast the post with this number, unless it has crashed.
    pub(super) fn publish(&mut self, bot: usize, number: u64) {
        if self.net.is_up(bot) {
            self.handle_post(bot, None, number);
            self.flush(bot);
        }
    }

    /// Returns the overlays of the bots that have not crashed.
    pub(super) fn running(&self) -> impl Iterator<Item = (usize, &Overlay)> {
        let overlays = self.bots.iter().map(|bot| &bot.overlay).enumerate();
        overlays.filter(|(bot, _)| self.net.is_up(*bot))
    }

    /// Returns the number of connected components in the graph of the simulated bots and their
    /// overlay neighbour links.
    pub(super) fn components(&self) -> usize {
        let mut visited = BTreeSet::new();
        let mut components = 0;
        for (start, _) in self.running() {
            if !visited.insert(start) {
                continue;
            }
            components += 1;
            let mut stack = alloc::vec![start];
            while let Some(bot) = stack.pop() {
                for neighbour in self.bots[bot].overlay.iter() {
                    let peer = self.net.peer(bot, Link(neighbour.link.0));
                    if self.net.is_up(peer) && visited.insert(peer) {
                        stack.push(peer);
                    }
                }
            }
        }
        components
    }

    /// Returns the number of spanning tree roots, which are the simulated bots without a running
    /// parent, or `None` if the parents form a cycle.
    pub(super) fn roots(&self) -> Option<usize> {
        let running: BTreeMap<BotId, usize> =
            self.running().map(|(bot, _)| (id(bot), bot)).collect();
        let parent = |bot: &usize| running.get(&self.bots[*bot].overlay.parent()?).copied();
        let reaches_root = |bot: &usize| {
            let mut ancestors = core::iter::successors(Some(*bot), parent);
            ancestors.nth(self.bots.len()).is_none()
        };
        let roots = running.values().filter(|bot| parent(bot).is_none()).count();
        running.values().all(reaches_root).then_some(roots)
    }

    fn handle_post(&mut self, bot: usize, from: Option<LinkId>, number: u64) {
        let now = self.now();
        let bytes = Bytes::copy_from_slice(&number.to_be_bytes());
        let mut signature = [0; 64];
        signature[..8].copy_from_slice(&bytes);
        let message_id = MessageId::from_signature(&signature);
        let bot = &mut self.bots[bot];
        if bot.received.insert(number) {
            bot.plumtree.broadcast(now, from, message_id, &bytes);
            bot.overlay.handle_broadcast(now, from.is_none());
        } else if let Some(from) = from {
            bot.plumtree.handle_duplicate(now, from, message_id);
        }
    }

    /// Completes a simulated dial by opening a link from `bot` to `peer`, unless `peer` has crashed
    /// or the two are already linked.
    fn complete_dial(&mut self, bot: usize, peer: usize) {
        let has_link =
            |a: usize, b: usize| self.bots[a].overlay.peers().any(|other| other == id(b));
        if !self.net.is_up(peer) || has_link(bot, peer) || has_link(peer, bot) {
            self.handle(bot, Input::Event(Completion::DialFailed { peer }));
        } else {
            let config = LinkConfig {
                crash_detection: FAILURE_DETECTION,
                ..LinkConfig::new(latency(bot, peer))
            };
            self.connect(bot, peer, config);
        }
    }

    fn execute_overlay_action(&mut self, bot: usize, action: OverlayAction) {
        let (now, net) = (self.now(), &mut self.net);
        match action {
            OverlayAction::Dial { peer } => {
                let Some(peer) = self
                    .bots
                    .iter()
                    .position(|bot| bot.overlay.local_id == peer)
                else {
                    return;
                };
                if net.is_up(peer) {
                    net.schedule(bot, latency(bot, bot), Completion::Dialled { peer });
                } else {
                    net.schedule(bot, FAILURE_DETECTION, Completion::DialFailed { peer });
                }
            }
            OverlayAction::Close { link, .. } => {
                net.close(bot, Link(link.0));
                net.schedule(bot, Duration::ZERO, Completion::Closed(link));
            }
            OverlayAction::Send { link, message } => {
                net.send(bot, Link(link.0), Message::Overlay(message));
            }
            OverlayAction::SetEager { link, is_eager } => {
                self.bots[bot].plumtree.set_eager(now, link, is_eager);
            }
            OverlayAction::Persist { .. } | OverlayAction::DialSilent { .. } => {}
        }
    }

    fn execute_plumtree_action(&mut self, bot: usize, action: PlumtreeAction) {
        let (now, overlay) = (self.now(), &mut self.bots[bot].overlay);
        match action {
            PlumtreeAction::Forward { link, bytes } => {
                let number = u64::from_be_bytes(bytes[..].try_into().unwrap());
                self.net.send(bot, Link(link.0), Message::Post(number));
            }
            PlumtreeAction::Send { link, message } => {
                self.net.send(bot, Link(link.0), Message::Plumtree(message));
            }
            PlumtreeAction::ModeChanged { link, is_eager } => {
                overlay.handle_mode_changed(link, is_eager);
            }
            PlumtreeAction::BacklogAnnounced { link, has_missing } => {
                overlay.handle_backlog_announced(now, link, has_missing);
            }
            PlumtreeAction::SoleSource { link } => overlay.handle_sole_source(now, link),
            PlumtreeAction::Withholding { link, offences } => {
                self.accused.insert(self.net.peer(bot, Link(link.0)));
                overlay.handle_withholding(now, link, offences);
            }
        }
    }
}
