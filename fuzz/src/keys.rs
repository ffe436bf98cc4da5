//! The test identities and handshake configurations that the fuzz targets use.
//!
//! Identities are addressed by an index and sorted by id. The node under test has one member below
//! it and one above it, which exercises both outcomes of the tie-break between simultaneous dials.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::link::LinkConfig;
use interbot::{BotId, CommunityId, Identity};

use crate::crypto::HashCrypto;

/// Index of the test identity of a member whose bot id is lower than that of the node under test.
pub const LOW_MEMBER: usize = 0;
/// Index of the test identity that the node under test uses.
pub const NODE: usize = 1;
/// Index of the test identity of a member whose bot id is higher than that of the node under test.
pub const HIGH_MEMBER: usize = 2;
/// Index of the test identity of a bot that is not a member of the community.
pub const NON_MEMBER: usize = 3;

/// Number of test identities (key pairs) that the fuzz targets use.
pub const KEY_COUNT: usize = 4;

pub(crate) struct Key {
    pub(crate) seed: [u8; 32],
    pub(crate) identity: Identity,
}

/// Returns all test identities, sorted by bot id. They are derived once per process.
pub(crate) fn keys() -> &'static [Key; KEY_COUNT] {
    static KEYS: OnceLock<[Key; KEY_COUNT]> = OnceLock::new();
    KEYS.get_or_init(|| {
        let mut keys = [1u8, 2, 3, 4].map(|seed| Key {
            seed: [seed; 32],
            identity: Identity::from_seed([seed; 32]),
        });
        keys.sort_by_key(|key| key.identity.id());
        keys
    })
}

/// Returns the test identity (key pair) with the given index.
#[must_use]
pub fn identity(key_index: usize) -> &'static Identity {
    &keys()[key_index].identity
}

/// Returns the bot id of the test identity with the given index.
#[must_use]
pub fn id(key_index: usize) -> BotId {
    identity(key_index).id()
}

/// Returns the bot ids of the three members of the community that the fuzz targets use.
#[must_use]
pub fn members() -> &'static Arc<BTreeSet<BotId>> {
    static MEMBERS: OnceLock<Arc<BTreeSet<BotId>>> = OnceLock::new();
    MEMBERS.get_or_init(|| Arc::new([LOW_MEMBER, NODE, HIGH_MEMBER].map(id).into()))
}

/// Returns the id of the community under test.
#[must_use]
pub fn community() -> CommunityId {
    CommunityId::from_name("fuzz")
}

/// The options from which a fuzz target's [`LinkConfig`] is built.
#[derive(Clone, Copy, Debug, Default)]
pub struct HandshakeOptions {
    /// Whether to use the fast, insecure [`HashCrypto`] instead of real cryptography.
    pub hash_crypto: bool,
    /// Whether the handshake prefers AES-GCM to ChaCha20-Poly1305.
    pub aes: bool,
    /// Whether to use a different community id than the node under test, so that a handshake with
    /// it must fail.
    pub other_community: bool,
}

/// Returns the handshake configuration for the test identity with the given index. Each
/// configuration is built once per process. It is paced, so that a server can refuse a CONNECT.
#[must_use]
pub fn handshake_config(key_index: usize, options: HandshakeOptions) -> Arc<LinkConfig> {
    static CONFIGS: [OnceLock<Arc<LinkConfig>>; 8 * KEY_COUNT] =
        [const { OnceLock::new() }; 8 * KEY_COUNT];
    let HandshakeOptions {
        hash_crypto,
        aes,
        other_community,
    } = options;
    let slot = key_index * 8
        + usize::from(hash_crypto) * 4
        + usize::from(aes) * 2
        + usize::from(other_community);
    let make = || {
        let crypto: Arc<dyn CryptoProvider> = if hash_crypto {
            Arc::new(HashCrypto)
        } else {
            Arc::new(RustCrypto)
        };
        let community = if other_community {
            CommunityId::from_name("elsewhere")
        } else {
            community()
        };
        Arc::new(
            LinkConfig::new_with_crypto(crypto, identity(key_index), community)
                .with_prefer_aes(aes)
                .with_pacing(true),
        )
    };
    CONFIGS[slot].get_or_init(make).clone()
}
