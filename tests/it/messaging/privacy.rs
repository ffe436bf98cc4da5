//! Tests that relays do not get the plaintext of end-to-end messages.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use interbot::crypto::RustCrypto;
use interbot::internal::protocol::broadcast::Envelope;
use interbot::prelude::*;
use interbot::sim::{BotRef, Sim};
use interbot::{Direction, LinkId, Monitor};

use super::{MINUTE, SECOND};

const ECHO: Command<String, String> = Command::new("echo");

/// Collects the plaintext of all link messages, with their receivers.
#[derive(Debug, Default)]
struct Wiretap(Mutex<Vec<(Option<BotId>, Bytes)>>);

impl Monitor for Wiretap {
    fn on_message(&self, _: LinkId, peer: Option<BotId>, direction: Direction, message: &Bytes) {
        if direction == Direction::Outbound {
            self.0
                .lock()
                .expect("not poisoned")
                .push((peer, message.clone()));
        }
    }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes
        .windows(text.len())
        .any(|window| window == text.as_bytes())
}

/// Starts three bots with real cryptography, where all traffic between the first and the last
/// passes the second. The first calls the last in every way and sends it direct messages.
async fn exchange_through_relay(sim: &Sim) -> [Bot; 3] {
    sim.with_network(|net| net.set_crypto(RustCrypto));
    let [ann, bob, cat] = sim.community(["ann", "bob", "cat"]).await;
    sim.with_network(|net| {
        let [ann, cat] = [0, 2].map(BotRef::from_index);
        net.set_blocked(ann, cat, true);
        net.set_blocked(cat, ann, true);
    });
    sim.reset_connections(&cat);
    let registered = cat.register(ECHO, |_, text: String| async move {
        match text.split_once(' ') {
            Some((_, "failure")) => Err("secret error".into()),
            _ => Ok(format!("secret result of {text}")),
        }
    });
    registered.await.expect("the command is valid");
    sim.sleep(2 * MINUTE).await;

    let expected = Ok("secret result of secret argument".into());
    assert_eq!(
        ann.call(ECHO, "secret argument".into()).on("cat").await,
        expected
    );
    assert_eq!(ann.call(ECHO, "secret argument".into()).await, expected);
    let failed = ann.call(ECHO, "secret failure".into()).await;
    assert!(failed.is_err_and(|error| error.message.contains("secret error")));
    let results = ann.call_all(ECHO, "public argument".into()).await;
    assert_eq!(results.expect("the call is valid").len(), 1);

    let mut inbox = cat.inbox::<String>();
    for body in ["secret message".into(), "secret message".repeat(1_000)] {
        ann.send("cat", &body).await.expect("the message is valid");
        let message = inbox
            .next()
            .await
            .expect("the inbox is open")
            .expect("it is a string");
        assert_eq!(message.body, body);
        cat.acknowledge(&message).await.expect("cat can write");
    }
    let claim = ann
        .claim("#rust", "1", 5 * SECOND)
        .await
        .expect("the lease is valid");
    claim
        .won()
        .expect("nobody else claims")
        .done()
        .await
        .expect("ann is running");
    sim.sleep(SECOND).await;
    [ann, bob, cat]
}

#[test]
fn relaying_member_sees_no_plaintext_of_calls_or_direct_messages() {
    Sim::run(1, async |sim| {
        let wiretap = Arc::new(Wiretap::default());
        let monitor = wiretap.clone();
        sim.configure(move |options| options.monitors.push(monitor.clone()));
        let [ann, bob, cat] = exchange_through_relay(&sim).await;

        let messages = wiretap.0.lock().expect("not poisoned");
        assert!(
            !messages
                .iter()
                .any(|(_, message)| contains(message, "secret"))
        );
        // The relay did get the traffic, and can read what is meant for all members.
        let relayed = || {
            messages
                .iter()
                .filter(|(to, _)| *to == Some(bob.id()))
                .map(|(_, m)| m)
        };
        assert!(relayed().any(|message| contains(message, "public argument")));
        assert!(relayed().any(|message| contains(message, "_mail")));
        for recipient in [ann.id(), cat.id()] {
            let envelopes = relayed().filter_map(|message| Envelope::decode(message).ok());
            assert!(
                envelopes
                    .filter(|e| e.recipient() == Some(recipient))
                    .count()
                    >= 3
            );
        }
    });
}
