//! Counts the messages, public-key operations and storage writes of a call.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use interbot::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};
use interbot::prelude::*;
use interbot::sim::{BotRef, Sim};
use interbot::{Action, Direction, LinkId, Monitor, Output};
use zeroize::Zeroizing;

use super::{MINUTE, SECOND};

const ECHO: Command<u8, u8> = Command::new("echo");

/// The work of all bots together.
#[derive(Debug, Default, PartialEq, Eq)]
struct Cost {
    messages: usize,
    signatures: usize,
    seals: usize,
    writes: usize,
}

#[derive(Clone, Debug, Default)]
struct Meter(Arc<Mutex<Cost>>);

impl Meter {
    fn update<T>(&self, change: impl FnOnce(&mut Cost) -> T) -> T {
        change(&mut self.0.lock().expect("not poisoned"))
    }

    /// Returns the cost of `call`, including what follows it within a retransmission interval.
    async fn measure(&self, sim: &Sim, call: impl IntoFuture<Output = Result<u8, Error>>) -> Cost {
        self.update(std::mem::take);
        assert_eq!(call.await, Ok(7));
        sim.sleep(3 * SECOND).await;
        self.update(std::mem::take)
    }
}

impl Monitor for Meter {
    fn on_output(&self, output: &Output<Action>) {
        let is_write = matches!(output, Output::Do(Action::Persist { .. }));
        self.update(|cost| cost.writes += usize::from(is_write));
    }

    fn on_message(&self, _: LinkId, _: Option<BotId>, direction: Direction, _: &Bytes) {
        self.update(|cost| cost.messages += usize::from(direction == Direction::Outbound));
    }
}

struct MeteredSigner(Meter, Box<dyn Signer>);

impl Signer for MeteredSigner {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.update(|cost| cost.signatures += 1);
        self.1.sign(message)
    }
}

impl CryptoProvider for Meter {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        RustCrypto.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        Box::new(MeteredSigner(self.clone(), RustCrypto.signer(seed)))
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        RustCrypto.verify(key, message, signature)
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        RustCrypto.aead(suite, key)
    }

    fn hpke_seal(
        &self,
        recipient: &[u8; 32],
        info: &[u8],
        plaintext: &[u8],
        seed: &[u8; 32],
    ) -> Option<Vec<u8>> {
        self.update(|cost| cost.seals += 1);
        RustCrypto.hpke_seal(recipient, info, plaintext, seed)
    }
}

/// Returns the cost of a call by name and of a call to any member, among three bots of which the
/// last `providers` offer the command.
fn costs(providers: usize, is_relayed: bool) -> [Cost; 2] {
    Sim::run(1, async |sim| {
        let meter = Meter::default();
        let monitor = meter.clone();
        sim.with_network(|net| net.set_crypto(meter.clone()));
        sim.configure(move |options| options.monitors.push(Arc::new(monitor.clone())));
        let bots = sim.community(["ann", "bob", "cat"]).await;
        if is_relayed {
            let [ann, cat] = [0, 2].map(BotRef::from_index);
            sim.with_network(|net| net.set_blocked(ann, cat, true));
            sim.reset_connections(&bots[2]);
            sim.sleep(MINUTE).await;
        }
        for bot in &bots[3 - providers..] {
            let registered = bot.register(ECHO, async |_, number| Ok(number));
            registered.await.expect("the command is valid");
        }
        sim.sleep(2 * MINUTE).await;
        [
            meter.measure(&sim, bots[0].call(ECHO, 7).on("cat")).await,
            meter.measure(&sim, bots[0].call(ECHO, 7)).await,
        ]
    })
}

const fn cost(messages: usize, envelopes: usize) -> Cost {
    Cost {
        messages,
        signatures: envelopes,
        seals: envelopes,
        writes: 1,
    }
}

#[test]
fn direct_call_takes_two_unsigned_messages_and_one_write() {
    assert_eq!(costs(1, false), [cost(2, 0), cost(2, 0)]);
}

#[test]
fn choice_between_providers_takes_another_round_trip() {
    assert_eq!(costs(2, false), [cost(2, 0), cost(4, 0)]);
}

#[test]
fn relayed_call_takes_two_sealed_envelopes_and_one_write() {
    assert_eq!(costs(1, true), [cost(4, 2), cost(4, 2)]);
}
