//! Signs and verifies the heartbeats of the overlay root, the elected leader of a network partition
//! (N-1.3).

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::message::{OverlayMessage, RootHeartbeat};
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId, Identity};

/// Signs and verifies the heartbeats of overlay roots (partition leaders), caching the last signed
/// and the last verified one to avoid repeated work.
pub(super) struct HeartbeatAuth {
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    /// The last heartbeat that this bot signed as the overlay root (partition leader).
    last_signed: Option<RootHeartbeat>,
    /// The last heartbeat of an overlay root (partition leader) whose signature was verified,
    /// cached so that further copies need no verification.
    last_verified: Option<RootHeartbeat>,
}

impl HeartbeatAuth {
    pub(super) fn new(
        identity: &Identity,
        community: CommunityId,
        crypto: Arc<dyn CryptoProvider>,
    ) -> Self {
        let signer = identity.signer(&*crypto);
        Self {
            community,
            crypto,
            signer,
            last_signed: None,
            last_verified: None,
        }
    }

    /// Signs the heartbeat in an outgoing POSITION message if this bot is the overlay root
    /// (partition leader). Leaves other messages unchanged.
    pub(super) fn sign(&mut self, local_id: &BotId, message: &mut OverlayMessage) {
        let OverlayMessage::Position(position) = message else {
            return;
        };
        let heartbeat = &mut position.heartbeat;
        if heartbeat.root != *local_id || heartbeat.count == 0 {
            return;
        }
        let is_same =
            |last: &RootHeartbeat| (last.root, last.count) == (heartbeat.root, heartbeat.count);
        let signed = self
            .last_signed
            .filter(is_same)
            .unwrap_or_else(|| heartbeat.signed(&self.community, &*self.signer));
        *heartbeat = signed;
        self.last_signed = Some(signed);
    }

    /// Returns `false` if `message` is an overlay position report that contains a partition
    /// leader's heartbeat with an invalid signature.
    ///
    /// Each heartbeat arrives from several neighbours, so the last valid one is not verified again.
    pub(super) fn verify(&mut self, message: &OverlayMessage) -> bool {
        let OverlayMessage::Position(position) = message else {
            return true;
        };
        let is_valid = self.last_verified == Some(position.heartbeat)
            || position.heartbeat.verify(&self.community, &*self.crypto);
        if is_valid {
            self.last_verified = Some(position.heartbeat);
        }
        is_valid
    }
}
