//! Outbound links: to the owner's dial targets, which are redialled, and for the overlay.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{LinkContext, Links};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::trace;
use crate::node::Action;
use crate::protocol::heads::Freshness;
use crate::protocol::link::{ChannelBinding, CloseCode, CloseReason, Link, LinkKind};
use crate::protocol::link_table::{DialError, DialState, LinkPurpose, LinkStage, RestrictedLink};
use crate::protocol::overlay::{Contact, Origin};
use crate::time::Instant;

impl Links {
    pub(in crate::node) fn add_target(
        &mut self,
        now: Instant,
        peer: BotId,
        address: &str,
    ) -> Result<(), DialError> {
        self.table.add_target(now, peer, address.into())
    }

    /// Dials the members that the owner has pinned, and gives the overlay the owner's addresses of
    /// members for which it has none.
    pub(in crate::node) fn use_owner_addresses(&mut self, cx: &mut LinkContext<'_>) {
        if self.is_shutting_down {
            return;
        }
        let mut has_new_target = false;
        for peer in cx.settings.peers() {
            if !cx.is_member(&peer.id) {
                continue;
            }
            if peer.is_pinned && !self.table.targets.contains_key(&peer.id) {
                // Beyond the limit of targets, the overlay still finds the member.
                has_new_target |= self
                    .add_target(cx.now.instant, peer.id, &peer.address)
                    .is_ok();
            } else if !cx.machines.overlay.has_contact(&peer.id) {
                self.add_owner_contact(cx, peer.id, &peer.address);
            }
        }
        if has_new_target {
            self.dial_targets(cx);
        }
    }

    /// Puts an address from the owner into the overlay's address book, if `peer` is a member.
    pub(in crate::node) fn add_owner_contact(
        &self,
        cx: &mut LinkContext<'_>,
        peer: BotId,
        address: &str,
    ) {
        if cx.is_member(&peer) {
            let contact = Contact {
                id: peer,
                addresses: address.into(),
                free_slots: 1,
            };
            cx.machines
                .overlay
                .add_contact(cx.now.instant, contact, Origin::Owner);
        }
    }

    /// Dials every target whose backoff has elapsed (L-57).
    pub(in crate::node) fn dial_targets(&mut self, cx: &mut LinkContext<'_>) {
        let due: Vec<BotId> = self.table.due_dials(cx.now.instant).collect();
        for peer in due {
            let link = self.start_dial(cx, peer);
            if let Some(target) = self.table.targets.get_mut(&peer) {
                target.state = DialState::Linked(link);
                target.dialled_at = cx.now.instant;
            }
        }
    }

    /// Makes one attempt to reach a peer that the overlay has chosen, or tells the overlay at once
    /// that it has failed.
    pub(in crate::node) fn dial_once(&mut self, cx: &mut LinkContext<'_>, peer: BotId) {
        let may_dial = !self.table.targets.contains_key(&peer)
            && self
                .table
                .penalties
                .remaining(cx.now.instant, &peer)
                .is_none()
            && cx.is_member(&peer)
            && !self
                .iter()
                .any(|(_, entry)| entry.is_member_link() && entry.peer() == Some(peer))
            && self.has_address(cx, &peer);
        if may_dial {
            self.start_dial(cx, peer);
        } else {
            trace!(%peer, "skipping overlay dial");
            cx.machines.overlay.handle_dial_failed(cx.now.instant, peer);
        }
    }

    /// Dials a silent member, to repair a possible partition (N-6). `rotation` selects among them
    /// in turn.
    pub(in crate::node) fn dial_silent_member(
        &mut self,
        cx: &mut LinkContext<'_>,
        rotation: usize,
    ) {
        let heads = cx.machines.heads.iter();
        let silent: Vec<BotId> = heads
            .filter(|entry| entry.freshness() == Freshness::Silent)
            .map(|entry| entry.head.author())
            .collect();
        if let Some(member) = silent.get(rotation % silent.len().max(1))
            && self.has_address(cx, member)
        {
            self.dial_once(cx, *member);
        }
    }

    /// Creates an outbound link, and asks the host to open its stream.
    pub(super) fn start_dial(&mut self, cx: &mut LinkContext<'_>, peer: BotId) -> LinkId {
        let link = self
            .table
            .dial(cx.now.instant, peer, &self.limits, &mut self.random);
        let addresses = self.choose_addresses(cx, link, &peer);
        cx.outbox.push(Action::Dial {
            link,
            peer,
            addresses,
        });
        link
    }

    /// Starts the handshake on a stream that the host has opened, if the link is still wanted.
    pub(in crate::node) fn handle_dialled(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        binding: ChannelBinding,
    ) {
        let Some(entry) = self.table.get(id) else {
            return;
        };
        let (LinkStage::Dialling { .. }, Some(peer)) = (&entry.stage, entry.dialled) else {
            return;
        };
        // An applicant presents the hash of its token, and a consensus link its slot (M-58.2).
        let (kind, credentials) = match entry.purpose {
            LinkPurpose::Consensus(slot) => {
                (LinkKind::Consensus, Some(Bytes::copy_from_slice(&[slot])))
            }
            LinkPurpose::General if !self.restricted.includes(&peer) => (LinkKind::Member, None),
            LinkPurpose::General | LinkPurpose::LedgerCheck => {
                let membership = cx.machines.membership.as_ref();
                (
                    LinkKind::Restricted,
                    membership.map(|membership| membership.credentials_for(&peer)),
                )
            }
        };
        // The peer may have connected while the dial was in progress. L-18, M-58: only member links
        // count as duplicates.
        if kind == LinkKind::Member
            && let Some((existing, _)) = self.table.find_duplicate(id, peer)
        {
            self.table.bind_target(existing);
            return self.terminate(cx, id, CloseReason::Local(CloseCode::AlreadyConnected));
        }
        if kind != LinkKind::Restricted && !cx.is_member(&peer) {
            // M-46: the peer or this bot was removed while the dial was in progress.
            return self.terminate(cx, id, CloseReason::Local(CloseCode::UnknownMember));
        }
        let (now, seed, timeouts) = (
            cx.now.instant,
            *self.random.secret(),
            self.limits.link_timeouts,
        );
        let config = self.handshakes.config_with(credentials);
        let challenges = &mut self.handshakes.sent_challenges;
        let link = Link::dial(config, now, seed, binding, kind, peer, challenges, timeouts);
        if let Some(entry) = self.table.get_mut(id) {
            entry.stage = LinkStage::Connected(link);
            entry.restricted = (kind == LinkKind::Restricted).then(|| RestrictedLink::new(now));
        }
    }
}
