//! Heartbeats of a root: a bot signs its own, and checks those of others.

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::message::{Beat, NeighbourMessage};
use crate::crypto::{Crypto, Signer};
use crate::identity::{BotId, CommunityId, Identity};

/// Signs and checks beats, each once.
pub(super) struct Beats {
    community: CommunityId,
    crypto: Arc<dyn Crypto>,
    signer: Box<dyn Signer>,
    /// The last beat that was signed here, and the last that was checked.
    signed: Option<Beat>,
    checked: Option<Beat>,
}

impl Beats {
    pub(super) fn new(
        identity: &Identity,
        community: CommunityId,
        crypto: Arc<dyn Crypto>,
    ) -> Self {
        let signer = identity.signer(&*crypto);
        Self {
            community,
            crypto,
            signer,
            signed: None,
            checked: None,
        }
    }

    /// Signs the beat in this bot's message, if it is its own.
    pub(super) fn sign(&mut self, own: &BotId, message: &mut NeighbourMessage) {
        let NeighbourMessage::Place(place) = message else {
            return;
        };
        let beat = &mut place.beat;
        if beat.root != *own || beat.count == 0 {
            return;
        }
        let is_same = |last: &Beat| (last.root, last.count) == (beat.root, beat.count);
        let signed = self
            .signed
            .filter(is_same)
            .unwrap_or_else(|| beat.signed(&self.community, &*self.signer));
        (*beat, self.signed) = (signed, Some(signed));
    }

    /// Whether the beat in a neighbour's message, if there is one, is its root's. Each comes from many neighbours.
    pub(super) fn are_genuine(&mut self, message: &NeighbourMessage) -> bool {
        let NeighbourMessage::Place(place) = message else {
            return true;
        };
        let is_genuine = self.checked == Some(place.beat)
            || place.beat.is_genuine(&self.community, &*self.crypto);
        if is_genuine {
            self.checked = Some(place.beat);
        }
        is_genuine
    }
}
