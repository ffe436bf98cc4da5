//! The settings that the links of one bot share.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use zeroize::Zeroizing;

use super::keepalive::{DEFAULT_IDLE_TIMEOUT, IDLE_TIMEOUTS};
use super::key_schedule;
use super::message::{LinkKind, MAX_CREDENTIALS_LEN, PeerParams};
use crate::convention::UsageError;
use crate::crypto::{CipherSuite, CryptoProvider, RustCrypto, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::macros::redacted_debug;

/// The signing key, community and settings with which a bot dials and accepts links.
///
/// A link takes it by value, or in an [`Arc`] that many links share.
#[derive(Clone)]
pub struct LinkConfig {
    pub(super) crypto: Arc<dyn CryptoProvider>,
    pub(super) signer: Arc<dyn Signer>,
    pub(super) id: BotId,
    pub(super) community: CommunityId,
    pub(super) tag_key: Zeroizing<[u8; 32]>,
    /// In order of preference.
    pub(super) suites: [CipherSuite; 2],
    pub(super) kind: LinkKind,
    params: PeerParams,
    pub(super) params_bytes: Vec<u8>,
    pub(super) idle_timeout: Duration,
    pub(super) is_paced: bool,
    /// A test-only switch that lets a handshake succeed although the peer presents the local bot's
    /// own id, so that tests can simulate impersonation.
    #[cfg(test)]
    pub(super) skip_self_check: bool,
}

impl LinkConfig {
    /// Creates the default configuration for the bot with `identity`.
    #[must_use]
    pub fn new(identity: &Identity, community: CommunityId) -> Self {
        Self::new_with_crypto(Arc::new(RustCrypto), identity, community)
    }

    /// Like [`new`](Self::new), but with another provider of cryptography than [`RustCrypto`].
    #[must_use]
    pub fn new_with_crypto(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
    ) -> Self {
        let params = PeerParams::default();
        Self {
            signer: crypto.signer(identity.seed()).into(),
            crypto,
            id: identity.id(),
            tag_key: key_schedule::tag_key(&community),
            community,
            suites: [CipherSuite::ChaCha20Poly1305, CipherSuite::Aes256Gcm],
            kind: LinkKind::Member,
            params_bytes: params.encode(),
            params,
            idle_timeout: DEFAULT_IDLE_TIMEOUT,
            is_paced: false,
            #[cfg(test)]
            skip_self_check: false,
        }
    }

    /// Sets whether to prefer AES-256-GCM to ChaCha20-Poly1305. Defaults to `false`.
    ///
    /// Set it if the CPU has AES instructions. The library does not detect this itself, so that the
    /// same inputs give the same outputs on any computer.
    #[must_use]
    pub fn with_prefer_aes(mut self, prefer_aes: bool) -> Self {
        self.suites = [CipherSuite::ChaCha20Poly1305, CipherSuite::Aes256Gcm];
        if prefer_aes {
            self.suites.reverse();
        }
        self
    }

    /// Sets the kind of link that the bot asks for when it dials. Defaults to [`LinkKind::Member`].
    #[must_use]
    pub fn with_kind(mut self, kind: LinkKind) -> Self {
        self.kind = kind;
        self
    }

    /// Sets the capabilities, ledger position and credentials that the bot advertises.
    ///
    /// # Errors
    ///
    /// Returns [`UsageError::InvalidArgument`] if the credentials exceed 1,024 bytes.
    pub fn with_params(mut self, params: PeerParams) -> Result<Self, UsageError> {
        if params.credentials.len() > MAX_CREDENTIALS_LEN {
            return Err(UsageError::InvalidArgument(
                "the credentials exceed 1,024 bytes",
            ));
        }

        self.params_bytes = params.encode();
        self.params = params;
        Ok(self)
    }

    /// Sets the time after which a link closes if the peer is silent. Defaults to 35 s, and is
    /// up to three times as long if either end is [mobile](super::Capabilities::MOBILE).
    ///
    /// The peer need not use the same value: with a shorter one, this end sends the additional
    /// PINGs itself. The peer must then answer within 3/7 of the timeout, even while it is busy.
    ///
    /// # Errors
    ///
    /// Returns [`UsageError::InvalidArgument`] unless the timeout is between 1 s and 35 s. With a
    /// longer one, the peer would give up first.
    pub fn with_idle_timeout(mut self, timeout: Duration) -> Result<Self, UsageError> {
        if !IDLE_TIMEOUTS.contains(&timeout) {
            return Err(UsageError::InvalidArgument(
                "the idle timeout must be between 1 s and 35 s",
            ));
        }
        self.idle_timeout = timeout;
        Ok(self)
    }

    /// Sets whether a server waits for its host before it answers a client's first message.
    /// Defaults to `false`.
    ///
    /// That answer costs a key exchange and a signature, and anybody who knows the community id can
    /// ask for it. With pacing, a host can limit their rate, as a node does (rule L-17). It must
    /// then check [`Link::pending_connect`](super::Link::pending_connect) whenever it has passed
    /// bytes to a server's link, or the handshake times out.
    #[must_use]
    pub fn with_pacing(mut self, is_paced: bool) -> Self {
        self.is_paced = is_paced;
        self
    }

    /// Returns the id of the local bot.
    #[must_use]
    pub const fn id(&self) -> BotId {
        self.id
    }

    /// Returns the parameters that the local bot advertises in its handshakes.
    #[must_use]
    pub const fn params(&self) -> &PeerParams {
        &self.params
    }

    /// Makes handshakes claim `id` and pass each signature through `corrupt`, to simulate an
    /// attacker.
    #[cfg(test)]
    pub(super) fn forge(&mut self, id: [u8; 32], corrupt: fn(&mut [u8; 64])) {
        struct CorruptingSigner(Arc<dyn Signer>, fn(&mut [u8; 64]));
        impl Signer for CorruptingSigner {
            fn sign(&self, message: &[u8]) -> [u8; 64] {
                let mut signature = self.0.sign(message);
                self.1(&mut signature);
                signature
            }
        }
        let signer = self.signer.clone();
        self.signer = Arc::new(CorruptingSigner(signer, corrupt));
        self.id = BotId::from_bytes_unchecked(id);
        self.skip_self_check = true;
    }
}

redacted_debug!(LinkConfig: id, suites);
