//! The identities and handshake configurations that the targets use.
//!
//! Identities are addressed by an index and sorted by id. The node under test has one member below
//! it and one above it, which exercises both outcomes of the tie-break between simultaneous dials.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::protocol::link::HandshakeConfig;
use interbot::{BotId, CommunityId, Identity};

use crate::crypto::HashCrypto;

/// Key index of a member whose id is lower than that of the node under test.
pub const LOW_MEMBER: usize = 0;
/// Key index of the node under test.
pub const NODE: usize = 1;
/// Key index of a member whose id is higher than that of the node under test.
pub const HIGH_MEMBER: usize = 2;
/// Key index of a bot that is not a member.
pub const NON_MEMBER: usize = 3;

/// Number of identities.
pub const KEY_COUNT: usize = 4;

pub(crate) struct Key {
    pub(crate) seed: [u8; 32],
    pub(crate) identity: Identity,
}

/// Returns all identities, sorted by id. They are derived once per process.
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

/// Returns the identity with the given key index.
#[must_use]
pub fn identity(key_index: usize) -> &'static Identity {
    &keys()[key_index].identity
}

/// Returns the bot id with the given key index.
#[must_use]
pub fn id(key_index: usize) -> BotId {
    identity(key_index).id()
}

/// Returns the ids of the three members.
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

/// The options of a [`HandshakeConfig`].
#[derive(Clone, Copy, Debug, Default)]
pub struct HandshakeOptions {
    /// Whether to use [`HashCrypto`] instead of the real provider.
    pub hash_crypto: bool,
    /// Whether to prefer AES-GCM.
    pub aes: bool,
    /// Whether to use a community other than [`community`].
    pub other_community: bool,
}

/// Returns the handshake configuration for a key index. Each is built once per process.
#[must_use]
pub fn handshake_config(key_index: usize, options: HandshakeOptions) -> Arc<HandshakeConfig> {
    static CONFIGS: [OnceLock<Arc<HandshakeConfig>>; 8 * KEY_COUNT] =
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
            HandshakeConfig::new(
                crypto,
                identity(key_index),
                community,
                aes,
                Default::default(),
            )
            .expect("empty credentials are within the size limit"),
        )
    };
    CONFIGS[slot].get_or_init(make).clone()
}
