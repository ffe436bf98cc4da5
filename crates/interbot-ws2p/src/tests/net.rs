//! A network of nodes in virtual time, with reliable connections.

use alloc::collections::BTreeMap;

use super::queries::MemoryChain;
use super::*;

pub(crate) struct TestNetwork {
    pub(crate) now: Instant,
    pub(crate) nodes: Vec<Ws2p>,
    /// Maps one end of each simulated connection, as a node index and a link id, to its other end.
    peers: BTreeMap<(usize, LinkId), (usize, LinkId)>,
    pub(crate) events: Vec<(usize, Ws2pEvent)>,
    /// The blockchain that each simulated node stores, by node index.
    pub(crate) stores: Vec<MemoryChain>,
}

impl TestNetwork {
    /// Creates a network in which node `n` listens at [`url(n)`](Self::url).
    pub(crate) fn new(nodes: Vec<Ws2p>) -> Self {
        let stores = nodes.iter().map(|_| MemoryChain(vec![])).collect();
        Self {
            now: Instant::ZERO,
            nodes,
            peers: BTreeMap::new(),
            events: Vec::new(),
            stores,
        }
    }

    pub(crate) fn url(node: usize) -> String {
        format!("ws://n{node}.example:80")
    }

    /// Executes the actions of all simulated nodes until none has any left.
    pub(crate) fn settle(&mut self) {
        let mut is_busy = true;
        while is_busy {
            is_busy = false;
            for index in 0..self.nodes.len() {
                while let Some(action) = self.nodes[index].poll() {
                    is_busy = true;
                    self.execute(index, action);
                }
            }
        }
    }

    fn execute(&mut self, index: usize, action: Ws2pAction) {
        match action {
            Ws2pAction::Dial { link, url } => {
                let (host, is_v2) = url
                    .strip_suffix("/v2")
                    .map_or((&*url, false), |host| (host, true));
                let other = (0..self.nodes.len()).find(|node| Self::url(*node) == host);
                let accept = if is_v2 {
                    Ws2p::handle_accepted_v2
                } else {
                    Ws2p::handle_accepted
                };
                let accepted = other
                    .and_then(|other| Some((other, accept(&mut self.nodes[other], self.now)?)));
                if let Some(end) = accepted {
                    self.peers.insert((index, link), end);
                    self.peers.insert(end, (index, link));
                    self.nodes[index].handle_dialled(self.now, link);
                } else {
                    self.nodes[index].handle_disconnected(self.now, link);
                }
            }
            Ws2pAction::Send { link, text } => {
                if let Some((other, link)) = self.peers.get(&(index, link)).copied() {
                    self.nodes[other].handle_text(self.now, link, &text);
                }
            }
            Ws2pAction::SendBinary { link, bytes } => {
                if let Some((other, link)) = self.peers.get(&(index, link)).copied() {
                    self.nodes[other].handle_binary(self.now, link, &bytes);
                }
            }
            Ws2pAction::Close { link, .. } => {
                if let Some(end) = self.peers.remove(&(index, link)) {
                    self.peers.remove(&end);
                    self.nodes[end.0].handle_disconnected(self.now, end.1);
                }
            }
            Ws2pAction::HandleRequest {
                link,
                request,
                query,
                ..
            } => {
                self.nodes[index].reply_from_store(
                    self.now,
                    link,
                    &request,
                    query,
                    &self.stores[index],
                );
            }
            Ws2pAction::Notify(event) => self.events.push((index, event)),
        }
    }

    /// Advances the clock to `end`, running all timers on the way.
    pub(crate) fn run_until(&mut self, end: Instant) {
        self.settle();
        let mut steps = 0;
        while let Some(next) = self
            .nodes
            .iter()
            .map(Ws2p::wake_at)
            .min()
            .filter(|next| *next <= end)
        {
            steps += 1;
            assert!(
                steps < 10_000,
                "a node's timer does not advance past {next:?}"
            );
            self.now = self.now.max(next);
            for node in &mut self.nodes {
                node.handle_timeout(self.now);
            }
            self.settle();
        }
        self.now = end;
    }

    pub(crate) fn links(&self, node: usize) -> usize {
        self.nodes[node].connected().count()
    }
}
