//! Joining in the node, the applicant's side.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::identity::BotId;
use crate::ids::LinkId;
use crate::node::Node;
use crate::protocol::join::{Applicant, JoinState};
use crate::protocol::link::{CloseCode, HandshakeConfig, LinkKind, PeerParams};
use crate::protocol::link_table::{DialState, DialTarget, LinkEntry};
use crate::time::Instant;

impl Node {
    /// How far this bot has come on its way into the community; nothing once it is a member, which
    /// [`Event::Joining`](crate::Event::Joining) tells.
    #[must_use]
    pub fn join_state(&self) -> Option<JoinState> {
        Some(
            self.machines
                .applicant
                .as_ref()?
                .state(self.machines.ledger.as_deref()),
        )
    }

    /// Whether the inviter did not take this bot's invitation: it was used, is over, or is none of
    /// the inviter's. Its owner is asked instead, see [`JoinState::WaitsForSponsor`].
    #[must_use]
    pub fn is_invitation_rejected(&self) -> bool {
        self.machines
            .applicant
            .as_ref()
            .is_some_and(|applicant| applicant.is_uninvited())
    }

    /// Wishes for a link with the inviter.
    pub(in crate::node) fn dial_inviter(&mut self, now: Instant) {
        let Some(applicant) = &self.machines.applicant else {
            return;
        };
        let (inviter, address) = (applicant.inviter(), applicant.address());
        let target = DialTarget {
            address,
            state: DialState::Waiting(now),
            failures: 0,
        };
        self.links.targets.entry(inviter).or_insert(target);
    }

    /// The kind of link with which this bot dials a peer.
    pub(in crate::node) fn outbound_link_kind(&self, peer: &BotId) -> LinkKind {
        let applicant = self
            .machines
            .applicant
            .as_ref()
            .filter(|applicant| applicant.inviter() == *peer);
        let is_joining =
            applicant.is_some_and(|it| !it.has_read() || !self.members.contains(&self.id()));
        if is_joining || self.rejected_by.contains(peer) {
            LinkKind::Applicant
        } else {
            LinkKind::Member
        }
    }

    /// What this bot says about itself on a link that it dials: an applicant shows its invitation,
    /// by the token's hash.
    pub(in crate::node) fn handshake_config_for(&self, kind: LinkKind) -> Arc<HandshakeConfig> {
        let applicant = self
            .machines
            .applicant
            .as_ref()
            .filter(|_| kind == LinkKind::Applicant);
        match applicant {
            Some(applicant) => {
                let params = PeerParams {
                    credentials: applicant.credentials(),
                    ..self.handshake_config.params().clone()
                };
                Arc::new(
                    self.handshake_config
                        .with_params(params)
                        .expect("a hash fits"),
                )
            }
            None => self.handshake_config.clone(),
        }
    }

    /// A link with the inviter ended: the next attempt goes to its next address, or waits for news.
    pub(in crate::node) fn on_inviter_link_down(
        &mut self,
        now: Instant,
        id: LinkId,
        peer: BotId,
        entry: &LinkEntry,
    ) {
        let Some(applicant) = self
            .machines
            .applicant
            .as_mut()
            .filter(|applicant| applicant.inviter() == peer)
        else {
            return;
        };
        let (was_open, was_applicant_link) = (entry.opened_at.is_some(), entry.applicant.is_some());
        applicant.handle_link_down(id, was_open, was_applicant_link);
        let (address, pause) = (
            applicant.address(),
            Applicant::pause(self.machines.ledger.as_deref()),
        );
        let Some(target) = self.links.targets.get_mut(&peer) else {
            return;
        };
        target.address = address;
        if was_open && was_applicant_link {
            // All went well: there was no more to say.
            target.failures = 0;
            target.state = DialState::Waiting(now + pause);
        }
    }

    pub(in crate::node) fn close_applicant_links(&mut self, now: Instant, inviter: BotId) {
        let links = self.links.ids_where(|entry| entry.is_applying_to(inviter));
        links
            .into_iter()
            .for_each(|id| self.close_link(now, id, CloseCode::GoingAway));
    }

    /// Dials those at whom it applied as what this bot has become.
    pub(in crate::node) fn redial_as_member(&mut self, now: Instant) {
        let inviters = self
            .links
            .iter()
            .filter(|(_, entry)| entry.applicant.is_some())
            .filter_map(|(_, entry)| entry.dialled);
        let inviters: Vec<BotId> = inviters.collect();
        for peer in inviters {
            self.close_applicant_links(now, peer);
            if let Some(target) = self.links.targets.get_mut(&peer) {
                target.state = DialState::Waiting(now);
                target.failures = 0;
            }
        }
        self.dial_targets(now);
    }
}
