//! Heartbeats of a root: a bot signs its own, and checks those of others.

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::message::{OverlayMessage, RootHeartbeat};
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId, Identity};

/// Signs and checks beats, each once.
pub(super) struct HeartbeatAuth {
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    /// The last beat that was signed here, and the last that was checked.
    last_signed: Option<RootHeartbeat>,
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

    /// Signs the beat in this bot's message, if it is its own.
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
        (*heartbeat, self.last_signed) = (signed, Some(signed));
    }

    /// Whether the beat in a neighbour's message, if there is one, is its root's. Each comes from many neighbours.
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
