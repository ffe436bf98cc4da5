//! Tests that deserialising a `Config` verifies the signatures of its genesis block, whereas
//! reading a flight recording does not.

use std::sync::Arc;

use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::membership::{Bootstrap, Rules};
use interbot::recording::{Recorder, Recording};
use interbot::sim::InsecureCrypto;
use interbot::sim::replay::{Replay, ReplayOutcome};
use interbot::{Config, Genesis, Identity, Instant, Node, Output, UnixMillis};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::recording::harness::MemoryFile;

fn identity(seed: u8) -> Identity {
    Identity::from_seed([seed; 32])
}

/// Returns a test genesis block for a community with one founding member, signed with `crypto`.
fn genesis(founder: u8, crypto: &dyn CryptoProvider) -> Genesis {
    let founder = identity(founder);
    Genesis::create(Rules::default(), [7; 16], "test", &[(&founder, "")], crypto)
        .expect("the genesis is valid")
}

fn config(genesis: Genesis) -> Config {
    Config::from_genesis(genesis, UnixMillis(1_700_000_000_000))
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).expect("writing to memory succeeds");
    bytes
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    ciborium::from_reader(bytes).map_err(|error| error.to_string())
}

/// Serialises `value` and corrupts the genesis block embedded in it, by flipping one bit of the
/// founding member's signature.
fn encode_with_forged_signature(value: &impl Serialize, genesis: &Genesis) -> Vec<u8> {
    let mut bytes = encode(value);
    let genesis = genesis.to_bytes();
    let signature = &genesis[genesis.len() - 64..];
    let offset = bytes
        .windows(signature.len())
        .position(|window| window == signature)
        .expect("the encoding contains the signature");
    bytes[offset + 32] ^= 1;
    bytes
}

#[test]
fn config_with_valid_genesis_round_trips() {
    let bytes = encode(&config(genesis(1, &RustCrypto)));
    let decoded: Config = decode(&bytes).expect("the genesis is valid");
    assert_eq!(encode(&decoded), bytes);
}

#[test]
fn forged_genesis_signature_fails_to_deserialise() {
    let genesis = genesis(1, &RustCrypto);
    let config = config(genesis.clone());
    let bootstrap = config.membership.as_ref().expect("the config has a ledger");
    let errors = [
        decode::<Config>(&encode_with_forged_signature(&config, &genesis)).err(),
        decode::<Bootstrap>(&encode_with_forged_signature(bootstrap, &genesis)).err(),
        decode::<Genesis>(&encode_with_forged_signature(&genesis, &genesis)).err(),
    ];
    for error in errors {
        let error = error.expect("the forged genesis is rejected");
        assert!(error.contains("signature"), "{error}");
    }
}

#[test]
fn config_with_genesis_of_other_community_fails_to_deserialise() {
    let mut forged = config(genesis(2, &RustCrypto));
    forged.community = config(genesis(1, &RustCrypto)).community;
    let error = decode::<Config>(&encode(&forged)).expect_err("the ids differ");
    assert!(error.contains("community id does not match"), "{error}");
}

#[test]
fn genesis_with_fake_signatures_is_accepted_in_recording_but_not_in_config() {
    let mut config = config(genesis(1, &InsecureCrypto));
    assert!(decode::<Config>(&encode(&config)).is_err());

    let file = MemoryFile::default();
    config.crypto = Arc::new(InsecureCrypto);
    config.monitors.push(Arc::new(Recorder::new(file.clone())));
    let mut node = Node::new(config, &identity(1), [9; 32], Instant::ZERO);
    while let Output::Do(_) = node.poll() {}
    drop(node);

    let mut replay = Replay::new(Recording::read(&file.bytes()).expect("the recording is valid"));
    let outcome = replay.run();
    assert!(
        matches!(outcome, ReplayOutcome::Identical { .. }),
        "{outcome}"
    );
    assert!(replay.node().and_then(Node::ledger).is_some());
}
