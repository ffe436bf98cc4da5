//! The bot's links and addresses.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::{Awaited, Reply, millis};
use crate::api::{self, Error, ErrorKind, LinkState, RequestId, Response};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::node::{Input, Node};
use crate::protocol::heads::BotInfo;
use crate::protocol::link::{CloseCode, CloseReason, Link, PeerError};
use crate::protocol::link_table::DialError;
use crate::protocol::link_table::limits::DIAL_TIMEOUT;
use crate::protocol::membership::JoinState;
use crate::protocol::overlay::{Contact, Origin};
use crate::time::Instant;
use crate::util::address_list::AddressList;

/// Time for the handshake that a request to connect allows, in addition to the dial timeout.
const HANDSHAKE_ALLOWANCE: Duration = Duration::from_secs(30);

/// Checks that an address can be stored and advertised. Only the host knows its syntax.
pub(in crate::node) fn check_address(address: &str) -> Result<(), Error> {
    if AddressList::is_valid_address(address) {
        return Ok(());
    }
    Err(DialError::InvalidAddress.into())
}

/// Checks that all `addresses` of this bot fit in CONTACTS and in an invitation.
pub(in crate::node) fn check_advertised(addresses: &[String]) -> Result<(), Error> {
    for address in addresses {
        check_address(address)?;
    }
    let list: AddressList = addresses.iter().collect();
    let fits = |address: &String| list.iter().any(|other| other == address);
    if addresses.iter().all(fits) {
        return Ok(());
    }
    let (count, len) = (AddressList::MAX_COUNT, AddressList::MAX_LEN);
    let message =
        format!("a bot can advertise at most {count} addresses, with {len} characters in total");
    Err(Error::new(ErrorKind::TooLarge, message))
}

/// Returns the token for `reason` in [`api::Event::LinkDown`].
const fn reason_token(reason: CloseReason) -> &'static str {
    match reason {
        CloseReason::Disconnected => "disconnected",
        CloseReason::Unreachable => "unreachable",
        CloseReason::PeerError(PeerError::IdleTimeout | PeerError::HandshakeTimeout) => "timeout",
        CloseReason::PeerError(PeerError::Stalled) => "stalled",
        CloseReason::PeerError(PeerError::WrongPeer) => "wrong_peer",
        CloseReason::PeerError(_) => "protocol_error",
        CloseReason::Local(code)
        | CloseReason::Peer { code, .. }
        | CloseReason::UnauthenticatedReject { code, .. } => match code {
            CloseCode::Timeout => "timeout",
            CloseCode::Full | CloseCode::LowerPriority => "full",
            CloseCode::OtherBranch => "not_needed",
            CloseCode::UnknownMember | CloseCode::Banned => "not_a_member",
            CloseCode::AlreadyConnected | CloseCode::Replaced => "replaced",
            CloseCode::Version => "version",
            CloseCode::GoingAway => "going_away",
            CloseCode::Other(_) => "other",
        },
    }
}

impl Node {
    /// Returns `true` if this bot has an open member link with `peer`.
    pub(in crate::node) fn is_linked(&self, peer: &BotId) -> bool {
        self.links.iter().any(|(_, entry)| {
            entry.is_open() && entry.is_member_link() && entry.peer() == Some(*peer)
        })
    }

    pub(super) fn peers(&self, now: Instant) -> Vec<api::Peer> {
        let peers = self.links.iter().filter_map(|(id, entry)| {
            let open = entry.link().filter(|_| entry.is_open());
            let path = entry.path.as_deref();
            let round_trip = path.and_then(|path| path.round_trip);
            Some(api::Peer {
                bot: self.named(entry.peer()?),
                state: match (open, &entry.restricted) {
                    (None, _) => LinkState::Connecting,
                    (Some(_), None) if entry.is_consensus_link() => LinkState::Consensus,
                    (Some(_), None) => LinkState::Open,
                    (Some(_), Some(_)) => LinkState::Restricted,
                },
                is_outbound: entry.dialled.is_some(),
                is_eager: open.is_some() && self.machines.broadcast.is_eager(id),
                address: entry.address().map(Into::into),
                transport: path.map(|path| path.transport.clone()),
                is_relayed: path.is_some_and(|path| path.is_relayed),
                open_ms: entry.opened_at.map(|at| millis(now.since(at))),
                round_trip_ms: open.map(|link| millis(round_trip.unwrap_or(link.round_trip()))),
                sent_bytes: entry.send_queue.total_written,
                received_bytes: entry.received_bytes,
                challenge: open
                    .and_then(Link::peer)
                    .map(|peer| peer.challenge.to_string()),
            })
        });
        peers.collect()
    }

    pub(super) fn on_connect_request(
        &mut self,
        now: Instant,
        id: RequestId,
        params: api::Connect,
    ) -> Result<Reply, Error> {
        check_address(&params.address)?;
        self.require_membership()?;
        let peer = self.find_member(&params.member)?;
        if peer == self.id() {
            return Err(DialError::SelfConnection.into());
        }
        let addresses = params.address.as_str().into();
        self.links.add_target(now, peer, addresses, Ok(()))?;
        self.requests.settings.pin_peer(peer, params.address);
        self.dial_targets(now);
        self.save_settings();
        if self.is_linked(&peer) {
            return Ok(Reply::Durable(Response::Connect(())));
        }
        let deadline = now + DIAL_TIMEOUT + HANDSHAKE_ALLOWANCE;
        Ok(self.wait_for(id, Awaited::Link(peer), Some(deadline)))
    }

    pub(super) fn on_disconnect(
        &mut self,
        now: Instant,
        params: &api::Disconnect,
    ) -> Result<Reply, Error> {
        let peer = self.find_member(&params.member)?;
        self.requests.settings.set_pinned(&peer, false);
        self.save_settings();
        for id in self.awaiting_link(peer) {
            let error = Error::new(ErrorKind::Cancelled, "the member was disconnected");
            self.finish(id, Err(error));
        }
        self.close_links_with(now, peer);
        Ok(Reply::Durable(Response::Disconnect(())))
    }

    pub(super) fn on_set_addresses(
        &mut self,
        now: Instant,
        params: api::SetAddresses,
    ) -> Result<Reply, Error> {
        check_advertised(&params.addresses)?;
        let info = BotInfo {
            endpoints: params.addresses,
            ..self.info_with_commands()
        };
        info.to_bytes()?;
        if let Some(overlay) = &mut self.machines.overlay {
            overlay.set_addresses(info.endpoints.iter().collect());
        }
        if self
            .info
            .endpoints
            .iter()
            .any(|old| !info.endpoints.contains(old))
        {
            self.probe_links(now);
        }
        self.info.endpoints = info.endpoints;
        self.publish_info(now);
        self.update_free_slots(now);
        Ok(Reply::Now(Response::SetAddresses(())))
    }

    /// Dials the members that the owner has pinned, and gives the overlay the owner's addresses of
    /// members for which it has none.
    pub(super) fn use_known_peers(&mut self, now: Instant) {
        if self.work.is_shutting_down {
            return;
        }
        let mut has_new_target = false;
        for peer in &self.requests.settings.peers {
            if !self.members.contains(&peer.id) {
                continue;
            }
            let addresses = peer.address.as_str().into();
            if peer.is_pinned && !self.links.targets.contains_key(&peer.id) {
                // If the limit has been lowered since, the overlay still finds the member.
                has_new_target |= self
                    .links
                    .add_target(now, peer.id, addresses, Ok(()))
                    .is_ok();
            } else if let Some(overlay) = &mut self.machines.overlay
                && !overlay.has_contact(&peer.id)
            {
                overlay.add_contact(
                    now,
                    Contact {
                        id: peer.id,
                        addresses,
                        free_slots: 1,
                    },
                    Origin::Owner,
                );
            }
        }
        if has_new_target {
            self.dial_targets(now);
        }
    }

    /// Reports that a link's stream or its dial has failed, with the host's explanation.
    pub(in crate::node) fn handle_failed(&mut self, now: Instant, link: LinkId, cause: String) {
        let now = self.begin_input(now, |_| Input::Failed(link, cause.clone()));
        self.fail_link(now, link, cause);
    }

    /// Reports that the host has no transport for any address in the dial of `link` (N-9.4).
    pub(in crate::node) fn handle_unsupported(
        &mut self,
        now: Instant,
        link: LinkId,
        cause: String,
    ) {
        let now = self.begin_input(now, |_| Input::Unsupported(link, cause.clone()));
        if let Some(peer) = self.mark_unsupported(link) {
            self.replace_undiallable(now, &peer);
            // In a community with several transports, this is normal.
            self.requests.silent_link =
                Some(link).filter(|_| !self.links.targets.contains_key(&peer));
        }
        self.fail_link(now, link, cause);
    }

    fn fail_link(&mut self, now: Instant, link: LinkId, cause: String) {
        self.requests.link_failure = Some((link, cause));
        self.handle_stream_end(now, link);
        self.requests.link_failure = None;
    }

    fn awaiting_link(&self, peer: BotId) -> Vec<RequestId> {
        self.requests
            .awaiting(|event| matches!(event, Awaited::Link(other) if *other == peer))
    }

    pub(super) fn report_link_up(&mut self, peer: BotId) {
        if self.is_linked(&peer) {
            self.requests.readiness.has_linked = true;
            for id in self.awaiting_link(peer) {
                self.finish_when_durable(id, Response::Connect(()));
            }
        }
        if self.has_event_subscribers() {
            self.announce(api::Event::LinkUp {
                peer: self.named(peer),
            });
            self.report_presence(peer);
        }
    }

    pub(super) fn report_link_down(
        &mut self,
        link: LinkId,
        peer: Option<BotId>,
        reason: CloseReason,
    ) {
        let is_reported = self.requests.is_in_use && self.requests.silent_link != Some(link);
        let Some(peer) = peer.filter(|_| is_reported) else {
            return;
        };
        let token = reason_token(reason);
        let message = match &self.requests.link_failure {
            Some((failed, cause)) if *failed == link => cause.clone(),
            _ => reason.to_string(),
        };
        if token != "replaced" {
            for id in self.awaiting_link(peer) {
                let message = format!("cannot connect to {}: {message}", self.named(peer));
                let error = Error::new(ErrorKind::Unavailable, message).with_hint(
                    "the bot keeps trying; check the address, and that the member is running",
                );
                self.finish(id, Err(error));
            }
        }
        let is_inviter =
            self.join_state() == Some(JoinState::Connecting) && self.is_restricted_target(&peer);
        if is_inviter
            && !self.work.is_shutting_down
            && self
                .requests
                .feed
                .inviter_failure
                .replace(message.clone())
                .is_none()
        {
            self.announce_join_progress(JoinState::Connecting);
        }
        if self.has_event_subscribers() {
            self.announce(api::Event::LinkDown {
                peer: self.named(peer),
                reason: token.into(),
                message,
            });
            if !self.work.is_shutting_down {
                self.report_presence(peer);
            }
        }
    }
}
