//! Fuzzes every decoder of the membership protocol, and the verification behind it.
//!
//! The first byte of an input selects the decoder, and the rest is its input. Signatures are not
//! verified, so that the fuzzer reaches the execution of blocks.
#![no_main]

use std::sync::{Arc, LazyLock};

use bytes::{Bytes, BytesMut};
use interbot::crypto::CryptoProvider;
use interbot::internal::protocol::membership::*;
use interbot::internal::storage;
use interbot::internal::wire::Codec;
use interbot::internal::wire::FixedReader;
use interbot::membership::*;
use interbot::{CommunityId, Instant, Now, UnixMillis};
use interbot_fuzz::crypto::{AcceptAllCrypto, HashCrypto};
use interbot_fuzz::keys::{KEY_COUNT, NODE, community, id, identity};
use libfuzzer_sys::fuzz_target;

/// The storage items whose decoders are private to the state machine.
const PRIVATE_ITEMS: [&str; 2] = ["membership/local", "membership/application"];
/// The length of the label, proposal number and block count with which a proof starts.
const PROOF_HEADER_LEN: usize = 33;

/// The decoders. The corpus depends on these numbers.
mod opcode {
    pub const MESSAGE: u8 = 0;
    pub const GOSSIP_ITEM: u8 = 1;
    pub const BLOCK: u8 = 2;
    pub const GENESIS: u8 = 3;
    pub const GENESIS_DRAFT: u8 = 4;
    pub const EVIDENCE: u8 = 5;
    pub const INVITATION: u8 = 6;
    pub const TEXT: u8 = 7;
    pub const PROOF: u8 = 8;
    pub const EXECUTION: u8 = 9;
    pub const FIRST_PRIVATE_ITEM: u8 = 10;
    pub const COUNT: u8 = 12;
}

static GENESIS: LazyLock<Genesis> = LazyLock::new(|| {
    let founders: Vec<_> = (0..KEY_COUNT).map(|index| (identity(index), "")).collect();
    Genesis::create(Rules::default(), [0; 16], "", &founders, &HashCrypto).expect("a valid genesis")
});

/// Decodes `bytes`, and checks that they are the only encoding of the result (M-1).
fn decode<T: Codec>(bytes: &[u8]) -> Option<T> {
    let value = T::decode_exact(bytes).ok()?;
    assert_eq!(
        value.encoded(),
        bytes,
        "non-canonical encoding was accepted"
    );
    Some(value)
}

fn check_message(bytes: &[u8]) {
    if let Ok(message) = MembershipMessage::decode(&Bytes::copy_from_slice(bytes)) {
        let mut encoded = BytesMut::new();
        message.encode(&mut encoded);
        assert_eq!(encoded, bytes, "non-canonical encoding was accepted");
    }
}

/// Checks that text forms round-trip. The fuzzer cannot guess a checksum, so this also builds an
/// invitation that has the lines of `text` as its addresses.
fn check_text(text: &str) {
    let tip = Checkpoint {
        height: 0,
        id: BlockId([1; 32]),
    };
    let addresses: Vec<&str> = text.lines().collect();
    let built = Invitation::new(
        community(),
        id(NODE),
        &addresses,
        Token::from_bytes([2; 16]),
        UnixMillis(0),
        tip,
    );
    for invitation in built.into_iter().chain(text.parse()) {
        assert_eq!(invitation.to_string().parse(), Ok(invitation));
    }
    if let Ok(checkpoint) = text.parse::<Checkpoint>() {
        assert_eq!(checkpoint.to_string().parse(), Ok(checkpoint));
    }
    if let Ok(proposal) = text.parse::<ProposalId>() {
        assert_eq!(proposal.to_string().parse(), Ok(proposal));
    }
}

/// Verifies a proof for the community that it names itself.
fn check_proof(file: &[u8]) {
    let genesis = Genesis::decode(&mut FixedReader::new(
        file.get(PROOF_HEADER_LEN..).unwrap_or_default(),
    ));
    let community = genesis.map_or(CommunityId::from_bytes([0; 32]), |genesis| {
        genesis.community()
    });
    if let Ok(proof) = Proof::verify(file, community, None, &AcceptAllCrypto) {
        let rebuilt = proof.ledger().proof(proof.decision().proposal.id.number);
        assert_eq!(
            rebuilt.as_deref(),
            Some(file),
            "non-canonical encoding was accepted"
        );
    }
}

/// Executes a genesis and the blocks after it, and checks the limits of M-7 after each.
///
/// The fuzzer cannot guess hashes, so the parent of each block is overwritten.
fn check_execution(bytes: &[u8]) {
    let mut reader = FixedReader::new(bytes);
    let genesis = Genesis::decode(&mut reader).ok();
    let Some(Ok(genesis)) =
        genesis.map(|genesis| Genesis::from_bytes(&genesis.encoded(), &AcceptAllCrypto))
    else {
        return;
    };
    let mut state = MembershipState::from_genesis(&genesis);
    while let Ok(committed) = CommittedBlock::decode(&mut reader) {
        let block = Block {
            parent: state.tip(),
            ..committed.block
        };
        if let Ok((next, _)) = governance::execute(&state, &block, &AcceptAllCrypto) {
            state = next;
        }
        let Thresholds {
            voters,
            max_faulty,
            quorum,
            ..
        } = state.thresholds();
        assert!(max_faulty < voters && quorum <= voters && voters <= MAX_VOTERS);
        assert!(
            2 * quorum > voters + max_faulty,
            "two quorums need not share an honest voter"
        );
        assert!(
            state
                .former_members()
                .all(|(key, _)| state.member(&key).is_none())
        );
    }
}

/// Starts a founder whose storage item `key` has the contents `body`, with a correct checksum.
fn check_stored_item(key: &'static str, body: &[u8]) {
    let item = |key: &'static str, body: &[u8]| {
        (
            Bytes::from(key),
            storage::encode_item(&id(NODE), key.as_bytes(), body),
        )
    };
    let origin = Ledger::new(GENESIS.clone()).tip();
    let items = [
        item("membership/genesis", &GENESIS.encoded()),
        item("membership/anchor", &origin.encoded()),
        item(key, body),
    ];
    let now = Now {
        instant: Instant::ZERO,
        wall: UnixMillis(0),
    };
    let crypto: Arc<dyn CryptoProvider> = Arc::new(HashCrypto);
    // Any outcome but a panic is acceptable.
    let _ = Membership::start(
        now,
        Bootstrap::Storage(GENESIS.community()),
        identity(NODE),
        &crypto,
        items,
    );
}

fuzz_target!(|data: &[u8]| {
    let Some((kind, bytes)) = data.split_first() else {
        return;
    };

    match kind % opcode::COUNT {
        opcode::MESSAGE => check_message(bytes),
        opcode::GOSSIP_ITEM => drop(decode::<GossipItem>(bytes).map(|item| item.id())),
        opcode::BLOCK => drop(decode::<CommittedBlock>(bytes)),
        opcode::GENESIS => {
            drop(decode::<Genesis>(bytes).map(|_| Genesis::from_bytes(bytes, &AcceptAllCrypto)))
        }
        opcode::GENESIS_DRAFT => {
            drop(decode::<GenesisDraft>(bytes).map(|_| GenesisDraft::from_bytes(bytes)))
        }
        opcode::EVIDENCE => drop(
            decode::<Evidence>(bytes)
                .map(|evidence| (evidence.height(), evidence.verify(&AcceptAllCrypto))),
        ),
        opcode::INVITATION => {
            if let Some(invitation) = decode::<Invitation>(bytes) {
                assert_eq!(invitation.to_string().parse(), Ok(invitation));
            }
        }
        opcode::TEXT => check_text(&String::from_utf8_lossy(bytes)),
        opcode::PROOF => check_proof(bytes),
        opcode::EXECUTION => check_execution(bytes),
        kind => {
            let index = usize::from(kind - opcode::FIRST_PRIVATE_ITEM);
            check_stored_item(PRIVATE_ITEMS[index], bytes);
        }
    }
});
