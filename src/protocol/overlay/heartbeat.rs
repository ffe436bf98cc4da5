//! Signs and verifies the heartbeats of roots (N-1.3).

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::message::{OverlayMessage, RootHeartbeat};
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId, Identity};

/// Caches the last signed and the last verified heartbeat, because each is sent and received on
/// several links.
pub(super) struct HeartbeatAuth {
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    last_signed: Option<RootHeartbeat>,
    /// The last heartbeat whose signature was verified.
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

    /// Signs the heartbeat in an outgoing POSITION message if this bot is the root. Leaves other
    /// messages unchanged.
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

    /// Returns `false` if `message` is a POSITION whose heartbeat has an invalid signature.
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
