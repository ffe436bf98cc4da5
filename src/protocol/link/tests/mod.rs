//! Tests that connect two [`Link`]s, with honest, corrupted and malicious input.

mod handshake;
mod io;
mod model;
mod open_link;
mod rejection;

use alloc::vec::Vec;

use super::*;
use crate::crypto::RustCrypto;
use crate::identity::{BotId, CommunityId, Identity};

const T0: Instant = Instant::ZERO;

fn config_in(seed: u8, community: &str, prefer_aes: bool) -> Arc<LinkConfig> {
    let community = CommunityId::from_name(community);
    Arc::new(
        LinkConfig::new(&Identity::from_seed([seed; 32]), community).with_prefer_aes(prefer_aes),
    )
}

fn config(seed: u8) -> Arc<LinkConfig> {
    config_in(seed, "test", true)
}

fn client_of(config: Arc<LinkConfig>, peer: BotId) -> Link {
    Link::dial(config, T0, [3; 32], ChannelBinding::None, peer)
}

fn server_of(config: Arc<LinkConfig>) -> Link {
    Link::accept(config, T0, [4; 32], ChannelBinding::None)
}

fn new_pair() -> (Link, Link) {
    (client_of(config(1), config(2).id()), server_of(config(2)))
}

/// Feeds received `bytes` to the link under test, and returns the events that it reports, except
/// `NeedMore`. If the link is a server, it admits every client.
fn feed(link: &mut Link, now: Instant, bytes: &[u8]) -> Vec<LinkStep> {
    let (mut input, mut steps) = (bytes, Vec::new());
    loop {
        let step = link.step(now, &mut input);
        match step {
            LinkStep::NeedMore => return steps,
            LinkStep::ConnectReceived => {
                link.send_connect_ack().expect("a client waits");
                if let Some(reason) = link.close_reason() {
                    steps.push(LinkStep::Closed(reason));
                    return steps;
                }
            }
            LinkStep::PeerAuthenticated => link.send_ok(now).expect("a client waits"),
            _ => {}
        }
        steps.push(step);
    }
}

/// Runs a handshake until the client has produced its ACK and challenge string, and returns those
/// bytes without delivering them.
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

/// Passes bytes back and forth between a test client and server until neither has more to send, and
/// returns the events that each reported.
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

/// Runs a test handshake until the handshake message with index `flight_index` is ready to send.
/// Returns the client, the server and that message's undelivered bytes.
///
/// Indices 0 to 3 are the four handshake steps (CONNECT, CONNECT+ACK, ACK and OK), and index 4 is
/// the client's first message on the established link.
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
            assert!(from.is_open() && to.is_open() && to.send(T0, b"a message").is_ok());
        }
        flight = to.take_output();
    }
    (client, server, flight)
}
