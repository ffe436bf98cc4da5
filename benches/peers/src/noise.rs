//! An in-memory Noise XX handshake with snow.

use snow::params::NoiseParams;
use snow::{Builder, HandshakeState, Keypair, TransportState};

/// The Noise protocol closest to interbot's link: mutual authentication, ephemeral keys and
/// identity hiding.
const PATTERN: &str = "Noise_XX_25519_ChaChaPoly_SHA256";

/// The static keys of both parties in the Noise handshake that the benchmark uses as a baseline.
pub(crate) struct Noise {
    params: NoiseParams,
    keys: [Keypair; 2],
}

impl Noise {
    pub(crate) fn new() -> Self {
        let params: NoiseParams = PATTERN.parse().expect("snow supports the pattern");
        let keys = || {
            Builder::new(params.clone())
                .generate_keypair()
                .expect("the system RNG is available")
        };
        Self {
            keys: [keys(), keys()],
            params,
        }
    }

    /// Exchanges the three messages of a Noise XX handshake, and returns both sides in transport
    /// mode.
    pub(crate) fn handshake(&self) -> [TransportState; 2] {
        let builder = |side: usize| {
            let builder = Builder::new(self.params.clone());
            builder
                .local_private_key(&self.keys[side].private)
                .expect("the key has 32 bytes")
        };
        let mut initiator = builder(0).build_initiator().expect("all keys are set");
        let mut responder = builder(1).build_responder().expect("all keys are set");
        transfer(&mut initiator, &mut responder);
        transfer(&mut responder, &mut initiator);
        transfer(&mut initiator, &mut responder);
        [initiator, responder].map(|side| {
            side.into_transport_mode()
                .expect("three messages finish the pattern")
        })
    }
}

/// Passes the next Noise handshake message, with an empty payload, from one side to the other.
fn transfer(from: &mut HandshakeState, to: &mut HandshakeState) {
    let (mut message, mut payload) = ([0; 256], [0; 256]);
    let len = from
        .write_message(&[], &mut message)
        .expect("the sender writes next in the pattern");
    to.read_message(&message[..len], &mut payload)
        .expect("the handshake message is valid");
}
