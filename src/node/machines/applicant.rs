//! The `Node` methods for a bot that is applying to join a community, and the management of its
//! link with the inviting member.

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
    /// Returns the state of this bot's application for membership, or `None` if it is not applying
    /// or has been admitted.
    ///
    /// [`Event::JoinProgress`](crate::Event::JoinProgress) reports every change, including the
    /// admission.
    #[must_use]
    pub fn join_state(&self) -> Option<JoinState> {
        let applicant = self.machines.applicant.as_ref()?;
        Some(applicant.state(self.machines.ledger.as_deref()))
    }

    /// Returns `true` if the inviter rejected this bot's invitation as used, expired or unknown.
    ///
    /// The application then waits for the inviter's owner to decide; see
    /// [`JoinState::WaitsForSponsor`].
    #[must_use]
    pub fn is_invitation_rejected(&self) -> bool {
        self.machines
            .applicant
            .as_ref()
            .is_some_and(|applicant| applicant.is_uninvited())
    }

    /// Schedules dials to the member that invited this bot, if this bot is applying for membership.
    pub(in crate::node) fn dial_inviter(&mut self, now: Instant) {
        let Some(applicant) = &self.machines.applicant else {
            return;
        };
        let (inviter, address) = (applicant.inviter(), applicant.address());
        let target = DialTarget::new(address, DialState::Waiting(now));
        self.links.targets.entry(inviter).or_insert(target);
    }

    /// Returns whether this bot dials `peer` as a member or as an applicant for membership. It
    /// dials as an applicant if it is joining through `peer`, or if `peer` has refused it as a
    /// non-member.
    pub(in crate::node) fn outbound_link_kind(&self, peer: &BotId) -> LinkKind {
        let applicant = self
            .machines
            .applicant
            .as_ref()
            .filter(|applicant| applicant.inviter() == *peer);
        let is_joining = applicant
            .is_some_and(|applicant| !applicant.has_read() || !self.members.contains(&self.id()));
        if is_joining || self.rejected_by.contains(peer) {
            LinkKind::Applicant
        } else {
            LinkKind::Member
        }
    }

    /// Returns the handshake configuration for an outbound link. If this bot dials to apply for
    /// membership, the hash of its invitation token is included as a credential.
    pub(in crate::node) fn handshake_config_for(&self, kind: LinkKind) -> Arc<HandshakeConfig> {
        match &self.machines.applicant {
            Some(applicant) if kind == LinkKind::Applicant => {
                let params = PeerParams {
                    credentials: applicant.credentials(),
                    ..self.handshake_config.params().clone()
                };
                let config = self.handshake_config.with_params(params);
                Arc::new(config.expect("a token hash fits the credentials"))
            }
            _ => self.handshake_config.clone(),
        }
    }

    /// Schedules a redial when this bot loses its link with the member that invited it to the
    /// community. Does nothing for other peers.
    ///
    /// The next dial uses the address that the application selects. If the link had opened, it
    /// waits for the polling interval instead of a backoff.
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
        let address = applicant.address();
        let poll_interval = Applicant::pause(self.machines.ledger.as_deref());
        let Some(target) = self.links.targets.get_mut(&peer) else {
            return;
        };
        target.address = address;
        if was_open && was_applicant_link {
            // Applicant links are short-lived by design, so this is not a failure.
            target.failures = 0;
            target.state = DialState::Waiting(now + poll_interval);
        }
    }

    /// Closes the links on which this bot is applying to `inviter` for membership.
    pub(in crate::node) fn close_applicant_links(&mut self, now: Instant, inviter: BotId) {
        let links = self.links.ids_where(|entry| entry.is_applying_to(inviter));
        for id in links {
            self.close_link(now, id, CloseCode::GoingAway);
        }
    }

    /// Closes the links that this bot opened to apply for membership and redials the peers as a
    /// member, once it has been admitted.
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
