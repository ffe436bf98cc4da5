//! The link against itself and against altered bytes; the hostile peers that need keys of their own are here too.

mod handshake;
mod model;
mod open_link;
mod rejection;

use alloc::vec::Vec;

use super::*;
use crate::crypto::RustCrypto;
use crate::identity::{BotId, CommunityId, Identity};

const T0: Instant = Instant::ZERO;

fn config_in(seed: u8, community: &str, prefer_aes: bool) -> Arc<HandshakeConfig> {
    let community = CommunityId::from_name(community);
    Arc::new(
        HandshakeConfig::new(
            Arc::new(RustCrypto),
            &Identity::from_seed([seed; 32]),
            community,
            prefer_aes,
            PeerParams::default(),
        )
        .expect("no credentials"),
    )
}

fn config(seed: u8) -> Arc<HandshakeConfig> {
    config_in(seed, "test", true)
}

fn client_of(config: Arc<HandshakeConfig>, peer: BotId) -> Link {
    Link::dial(
        config,
        T0,
        [3; 32],
        ChannelBinding::None,
        LinkKind::Member,
        peer,
        &mut ChallengeCache::default(),
        LinkTimeouts::default(),
    )
}

fn server_of(config: Arc<HandshakeConfig>) -> Link {
    Link::accept(
        config,
        T0,
        [4; 32],
        ChannelBinding::None,
        LinkTimeouts::default(),
    )
}

fn new_pair() -> (Link, Link) {
    (client_of(config(1), config(2).id()), server_of(config(2)))
}

/// Steps until nothing more is to be told, saying yes to everything.
fn feed(link: &mut Link, now: Instant, bytes: &[u8]) -> Vec<LinkStep> {
    let (mut input, mut steps) = (bytes, Vec::new());
    loop {
        let step = link.step(now, &mut input);
        match step {
            LinkStep::NeedMore => return steps,
            LinkStep::ConnectReceived => {
                if let Err(error) = link.send_connect_ack() {
                    steps.push(LinkStep::Closed(error.into()));
                    return steps;
                }
            }
            LinkStep::PeerAuthenticated => link.admit(now),
            _ => {}
        }
        steps.push(step);
    }
}

/// Runs a handshake up to ACK and the string, which are not delivered yet.
fn third_flight(client: &mut Link, server: &mut Link) -> Bytes {
    let connect = client.take_output();
    feed(server, T0, &connect);
    let connect_ack = server.take_output();
    feed(client, T0, &connect_ack);
    client.take_output()
}

fn open_pair() -> (Link, Link) {
    let (mut client, mut server) = new_pair();
    for _ in 0..2 {
        let bytes = client.take_output();
        feed(&mut server, T0, &bytes);
        let bytes = server.take_output();
        feed(&mut client, T0, &bytes);
    }
    assert!(
        client.is_open() && server.is_open(),
        "{client:?} {server:?}"
    );
    (client, server)
}

/// Delivers in both directions until both are quiet; what each was told.
fn exchange(a: &mut Link, b: &mut Link, now: Instant) -> (Vec<LinkStep>, Vec<LinkStep>) {
    let (mut to_a, mut to_b) = (Vec::new(), Vec::new());
    while a.output_len() + b.output_len() > 0 {
        let bytes = a.take_output();
        to_b.extend(feed(b, now, &bytes));
        let bytes = b.take_output();
        to_a.extend(feed(a, now, &bytes));
    }
    (to_a, to_b)
}

/// Both ends when flight `which` (0 CONNECT … 3 OK, 4 a message of the client's) is about to be delivered, and its bytes.
fn before_flight(flight_index: usize) -> (Link, Link, Bytes) {
    let (mut client, mut server) = new_pair();
    let mut flight = client.take_output();
    for number in 0..flight_index {
        let (to, from) = if number % 2 == 0 {
            (&mut server, &mut client)
        } else {
            (&mut client, &mut server)
        };
        feed(to, T0, &flight);
        if number == 3 {
            assert!(from.is_open() && to.is_open() && to.send(T0, b"a message"));
        }
        flight = to.take_output();
    }
    (client, server, flight)
}
