//! The identities and handshake configurations that the targets use.
//!
//! Identities are addressed by an index and sorted by id. The node under test has one member below
//! it and one above it, which exercises both outcomes of the tie-break between simultaneous dials.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::protocol::link::HandshakeConfig;
use interbot::{BotId, CommunityId, Identity};

use crate::crypto::Cheap;

/// Key index of a member whose id is lower than that of the node under test.
pub const BELOW: usize = 0;
/// Key index of the node under test.
pub const NODE: usize = 1;
/// Key index of a member whose id is higher than that of the node under test.
pub const ABOVE: usize = 2;
/// Key index of a bot that is not a member.
pub const STRANGER: usize = 3;

/// Number of identities.
pub const COUNT: usize = 4;

pub(crate) struct Key {
    pub(crate) seed: [u8; 32],
    pub(crate) identity: Identity,
}

/// Returns all identities, sorted by id. They are derived once per process.
pub(crate) fn keys() -> &'static [Key; COUNT] {
    static KEYS: OnceLock<[Key; COUNT]> = OnceLock::new();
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
pub fn identity(who: usize) -> &'static Identity {
    &keys()[who].identity
}

/// Returns the bot id with the given key index.
#[must_use]
pub fn id(who: usize) -> BotId {
    identity(who).id()
}

/// Returns the ids of the three members.
#[must_use]
pub fn members() -> &'static Arc<BTreeSet<BotId>> {
    static MEMBERS: OnceLock<Arc<BTreeSet<BotId>>> = OnceLock::new();
    MEMBERS.get_or_init(|| Arc::new([BELOW, NODE, ABOVE].map(id).into()))
}

/// Returns the id of the community under test.
#[must_use]
pub fn community() -> CommunityId {
    CommunityId::from_name("fuzz")
}

/// The options of a [`HandshakeConfig`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Variant {
    /// Whether to use [`HashCrypto`] instead of the real provider.
    pub cheap: bool,
    /// Whether to prefer AES-GCM.
    pub aes: bool,
    /// Whether to use a community other than [`community`].
    pub elsewhere: bool,
}

/// Returns the handshake configuration for a key index. Each is built once per process.
#[must_use]
pub fn setup(who: usize, variant: Variant) -> Arc<HandshakeConfig> {
    static SETUPS: [OnceLock<Arc<HandshakeConfig>>; 8 * COUNT] =
        [const { OnceLock::new() }; 8 * COUNT];
    let Variant {
        cheap,
        aes,
        elsewhere,
    } = variant;
    let at = who * 8 + usize::from(cheap) * 4 + usize::from(aes) * 2 + usize::from(elsewhere);
    let make = || {
        let crypto: Arc<dyn CryptoProvider> = if cheap {
            Arc::new(Cheap)
        } else {
            Arc::new(RustCrypto)
        };
        let community = if elsewhere {
            CommunityId::from_name("elsewhere")
        } else {
            community()
        };
        Arc::new(
            HandshakeConfig::new(crypto, identity(who), community, aes, Default::default())
                .expect("empty credentials are within the size limit"),
        )
    };
    SETUPS[at].get_or_init(make).clone()
}
