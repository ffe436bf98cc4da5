//! The gossipsub baseline: libp2p nodes with signed messages and default settings, over TCP, Noise
//! and yamux.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use libp2p::gossipsub::{self, IdentTopic, MessageAuthenticity};
use libp2p::multiaddr::Protocol;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, SwarmBuilder, noise, tcp, yamux};
use tokio::sync::mpsc;

use super::delay::Wire;
use super::{Broadcast, Delivery, Setting, wait_until_connected};

type Swarm = libp2p::Swarm<gossipsub::Behaviour>;

/// Running nodes that subscribe to one topic. They stop when this is dropped.
pub(super) struct Gossipsub {
    /// For each node, the queue of the bodies that it is to publish.
    nodes: Vec<mpsc::UnboundedSender<Vec<u8>>>,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    wire: Wire,
}

impl Gossipsub {
    /// Starts the nodes, links every pair, and waits until each node's posts reach all others.
    pub(super) async fn start(setting: Setting) -> Self {
        let wire = Wire::new(setting.delay);
        let (sender, deliveries) = mpsc::unbounded_channel();
        let mut nodes = Vec::new();
        let mut addresses = Vec::new();
        for _ in 0..setting.nodes {
            let mut swarm = subscribed_swarm();
            let address = listen(&mut swarm, &wire).await;
            for &earlier in &addresses {
                swarm.dial(multiaddr(earlier)).expect("failed to dial");
            }
            addresses.push(address);

            let (node, bodies) = mpsc::unbounded_channel();
            tokio::spawn(run(swarm, bodies, sender.clone()));
            nodes.push(node);
        }

        let mut gossipsub = Self {
            nodes,
            deliveries,
            wire,
        };
        wait_until_connected(&mut gossipsub, setting).await;
        gossipsub
    }
}

impl Broadcast for Gossipsub {
    async fn post(&self, author: usize, body: Vec<u8>) {
        self.nodes[author].send(body).expect("the node is running");
    }

    fn deliveries(&mut self) -> &mut mpsc::UnboundedReceiver<Delivery> {
        &mut self.deliveries
    }

    fn wire(&self) -> &Wire {
        &self.wire
    }
}

fn topic() -> IdentTopic {
    IdentTopic::new("bench")
}

fn multiaddr(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip()).with(Protocol::Tcp(address.port()))
}

fn subscribed_swarm() -> Swarm {
    let mut swarm: Swarm = SwarmBuilder::with_new_identity()
        .with_tokio()
        .with_tcp(
            tcp::Config::default(),
            noise::Config::new,
            yamux::Config::default,
        )
        .expect("failed to set up Noise")
        .with_behaviour(|key| {
            let authenticity = MessageAuthenticity::Signed(key.clone());
            gossipsub::Behaviour::new(authenticity, gossipsub::Config::default())
                .expect("the default settings are valid")
        })
        .expect("the behaviour is infallible")
        // By default, a connection outside the mesh is closed after 10 s without a message, and the
        // benchmark has no peer discovery that would replace it.
        .with_swarm_config(|config| config.with_idle_connection_timeout(Duration::from_secs(3600)))
        .build();
    let subscribed = swarm.behaviour_mut().subscribe(&topic());
    subscribed.expect("failed to subscribe");
    swarm
}

/// Listens on a free port, and returns an address at which it is reached over `wire`.
async fn listen(swarm: &mut Swarm, wire: &Wire) -> SocketAddr {
    let any_port = multiaddr((Ipv4Addr::LOCALHOST, 0).into());
    swarm.listen_on(any_port).expect("failed to listen");
    loop {
        if let SwarmEvent::NewListenAddr { mut address, .. } = swarm.select_next_some().await
            && let Some(Protocol::Tcp(port)) = address.pop()
        {
            return wire
                .address_of((Ipv4Addr::LOCALHOST, port).into())
                .expect("failed to start a proxy");
        }
    }
}

/// Publishes `bodies` and reports the posts of other nodes, until `bodies` ends.
async fn run(
    mut swarm: Swarm,
    mut bodies: mpsc::UnboundedReceiver<Vec<u8>>,
    deliveries: mpsc::UnboundedSender<Delivery>,
) {
    loop {
        tokio::select! {
            body = bodies.recv() => {
                let Some(body) = body else { return };
                // The first probes fail for lack of peers. Any later failure shows as a missing
                // delivery.
                let _ = swarm.behaviour_mut().publish(topic(), body);
            }
            event = swarm.select_next_some() => {
                if let SwarmEvent::Behaviour(gossipsub::Event::Message { .. }) = event {
                    let _ = deliveries.send(Delivery::Post);
                }
            }
        }
    }
}
