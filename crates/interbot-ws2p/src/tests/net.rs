//! Runs [`Ws2p`] state machines on the shared [`TestNetwork`], with connections that have no delay.

use alloc::collections::BTreeMap;
use core::time::Duration;

use interbot_testkit::network::{Input, Link, LinkConfig, Payload, Simulation, TestNetwork};

use super::queries::MemoryChain;
use super::*;

/// A WebSocket message.
pub(crate) enum Frame {
    Text(String),
    Binary(Vec<u8>),
}

impl Payload for Frame {}

pub(crate) struct Ws2pNetwork {
    env: TestNetwork<Frame>,
    pub(crate) nodes: Vec<Ws2p>,
    /// The connection behind each node's link ids.
    connections: BTreeMap<(usize, LinkId), Link>,
    link_ids: BTreeMap<(usize, Link), LinkId>,
    pub(crate) events: Vec<(usize, Ws2pEvent)>,
    /// The blockchain that each node stores.
    pub(crate) stores: Vec<MemoryChain>,
}

impl Ws2pNetwork {
    /// Creates a network in which node `n` listens at [`url(n)`](Self::url).
    pub(crate) fn new(nodes: Vec<Ws2p>) -> Self {
        let mut net = Self {
            env: TestNetwork::new(nodes.len(), 0),
            stores: nodes.iter().map(|_| MemoryChain(vec![])).collect(),
            nodes,
            connections: BTreeMap::new(),
            link_ids: BTreeMap::new(),
            events: Vec::new(),
        };
        net.start_all();
        net
    }

    pub(crate) fn url(node: usize) -> String {
        format!("ws://n{node}.example:80")
    }

    pub(crate) fn now(&self) -> Instant {
        Instant::ZERO + self.env.now()
    }

    /// Executes the actions that the test has caused, and all that follow without a delay.
    pub(crate) fn settle(&mut self) {
        self.advance_to(self.now());
    }

    /// Executes the actions that the test has caused, and runs the network until `end`.
    pub(crate) fn advance_to(&mut self, end: Instant) {
        for node in 0..self.nodes.len() {
            self.flush(node);
        }
        self.run_to(end.since(Instant::ZERO));
    }

    pub(crate) fn links(&self, node: usize) -> usize {
        self.nodes[node].connected().count()
    }

    fn dial(&mut self, from: usize, link: LinkId, url: &str) {
        let now = self.now();
        let (host, is_v2) = url
            .strip_suffix("/v2")
            .map_or((url, false), |host| (host, true));
        let accept = if is_v2 {
            Ws2p::handle_accepted_v2
        } else {
            Ws2p::handle_accepted
        };
        let listener = (0..self.nodes.len()).find(|node| Self::url(*node) == host);
        let accepted = listener.and_then(|to| Some((to, accept(&mut self.nodes[to], now)?)));
        let Some((to, accepted)) = accepted else {
            return self.nodes[from].handle_disconnected(now, link);
        };
        let connection = self.env.open(from, to, LinkConfig::new(Duration::ZERO));
        for (node, link) in [(from, link), (to, accepted)] {
            self.connections.insert((node, link), connection);
            self.link_ids.insert((node, connection), link);
        }
        self.nodes[from].handle_dialled(now, link);
        self.flush(to);
    }

    fn send(&mut self, node: usize, link: LinkId, frame: Frame) {
        if let Some(connection) = self.connections.get(&(node, link)) {
            self.env.send(node, *connection, frame);
        }
    }
}

impl Simulation for Ws2pNetwork {
    type Message = Frame;
    type Event = ();

    fn network(&mut self) -> &mut TestNetwork<Frame> {
        &mut self.env
    }

    fn handle(&mut self, index: usize, input: Input<Frame>) {
        let (now, node) = (self.now(), &mut self.nodes[index]);
        let link_id = |link| self.link_ids[&(index, link)];
        match input {
            Input::Start => {}
            Input::Timeout => node.handle_timeout(now),
            Input::Message { link, message } => match message {
                Frame::Text(text) => node.handle_text(now, link_id(link), &text),
                Frame::Binary(bytes) => node.handle_binary(now, link_id(link), &bytes),
            },
            Input::LinkDown { link } => node.handle_disconnected(now, link_id(link)),
            _ => unreachable!("this harness causes no other input"),
        }
    }

    fn poll(&mut self, index: usize) -> Option<Duration> {
        while let Some(action) = self.nodes[index].poll() {
            match action {
                Ws2pAction::Dial { link, url } => self.dial(index, link, &url),
                Ws2pAction::Send { link, text } => {
                    self.send(index, link, Frame::Text(text.to_string()));
                }
                Ws2pAction::SendBinary { link, bytes } => {
                    self.send(index, link, Frame::Binary(bytes.to_vec()));
                }
                Ws2pAction::Close { link, .. } => {
                    if let Some(connection) = self.connections.remove(&(index, link)) {
                        self.env.close(index, connection);
                    }
                }
                Ws2pAction::HandleRequest {
                    link,
                    request,
                    query,
                    ..
                } => {
                    let (now, store) = (self.now(), &self.stores[index]);
                    self.nodes[index].reply_from_store(now, link, &request, query, store);
                }
                Ws2pAction::Notify(event) => self.events.push((index, event)),
            }
        }
        Some(self.nodes[index].wake_at().since(Instant::ZERO))
    }
}
