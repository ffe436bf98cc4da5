//! The bot's links and addresses.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::{Reply, RequestContext, Waiting, millis, timed_out};
use crate::api::{self, Error, ErrorKind, LinkState, RequestId, Response};
use crate::identity::BotId;
use crate::node::core::Core;
use crate::protocol::link::{CloseCode, CloseReason, Link, PeerError};
use crate::protocol::link_table::limits::DIAL_TIMEOUT;
use crate::protocol::link_table::{DialError, LinkEntry};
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
    let count = AddressList::MAX_COUNT;
    let len = AddressList::MAX_LEN;
    let message =
        format!("a bot can advertise at most {count} addresses, with {len} characters in total");
    Err(Error::new(ErrorKind::TooLarge, message))
}

/// Returns the token for `reason` in [`api::Event::LinkDown`].
pub(super) const fn reason_token(reason: CloseReason) -> &'static str {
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
            CloseCode::NotNeeded => "not_needed",
            CloseCode::UnknownMember | CloseCode::Banned => "not_a_member",
            CloseCode::AlreadyConnected | CloseCode::Replaced => "replaced",
            CloseCode::Version => "version",
            CloseCode::GoingAway => "going_away",
            CloseCode::SecondProcess => "second_process",
            CloseCode::Other(_) => "other",
        },
    }
}

/// Returns `true` if the link has ended because there is another with the same peer.
const fn is_replacement(reason: CloseReason) -> bool {
    match reason {
        CloseReason::Local(code)
        | CloseReason::Peer { code, .. }
        | CloseReason::UnauthenticatedReject { code, .. } => {
            matches!(code, CloseCode::AlreadyConnected | CloseCode::Replaced)
        }
        _ => false,
    }
}

/// Describes each link whose peer is known, including dials and handshakes in progress.
pub(in crate::node) fn list(core: &Core) -> Vec<api::Peer> {
    let peers = core.links().iter().filter_map(|(id, entry)| {
        let open = entry.link().filter(|_| entry.is_open());
        // The path is what the host has reported about the transport, if anything.
        let path = entry.path.as_deref();
        let round_trip = path.and_then(|path| path.round_trip);

        // An inbound link has no peer until its client has authenticated, and is left out.
        Some(api::Peer {
            bot: core.members().named(entry.peer()?),
            state: match (open, &entry.restricted) {
                (None, _) => LinkState::Connecting,
                (Some(_), None) => LinkState::Open,
                (Some(_), Some(_)) => LinkState::Restricted,
            },
            is_outbound: entry.dialled.is_some(),
            is_eager: open.is_some() && core.machines().broadcast.is_eager(id),
            address: entry.address().map(Into::into),
            transport: path.map(|path| path.transport.clone()),
            is_relayed: path.is_some_and(|path| path.is_relayed),
            open_ms: entry
                .opened_at
                .map(|at| millis(core.now().instant.since(at))),
            // Prefer the transport's current estimate to the one measurement of the handshake.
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

pub(super) fn set_addresses(core: &mut Core, params: api::SetAddresses) -> Result<Reply, Error> {
    check_advertised(&params.addresses)?;
    core.set_addresses(params.addresses)?;
    Ok(Reply::Now(Response::SetAddresses(())))
}

fn other_branch(cx: &RequestContext<'_>, peer: BotId) -> Error {
    let message = format!(
        "{} is on another branch of the membership history",
        cx.named(peer)
    );
    Error::new(ErrorKind::InvalidState, message).with_hint("read this bot's status")
}

/// The requests that wait for a link with a member.
#[derive(Default)]
pub(super) struct Connects(Waiting<BotId>);

impl Connects {
    pub(super) fn connect(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: api::Connect,
    ) -> Result<Reply, Error> {
        check_address(&params.address)?;
        cx.require_membership()?;
        let peer = cx.core.members().find(&params.member)?;
        if peer == cx.core.id() {
            return Err(DialError::SelfConnection.into());
        }

        // The pin stays even if this request fails, so the bot keeps trying.
        cx.core.pin(peer, params.address);
        if cx.core.links().is_linked(&peer) {
            return Ok(Reply::Durable(Response::Connect(())));
        }

        // An open link with a peer on another branch is restricted, and will not become a member
        // link (M-65), so there is nothing to wait for.
        let is_open = |(_, entry): (_, &LinkEntry)| entry.is_open() && entry.peer() == Some(peer);
        if cx.core.machines().is_on_other_branch(&peer) && cx.core.links().iter().any(is_open) {
            return Err(other_branch(cx, peer));
        }

        let deadline = cx.now() + DIAL_TIMEOUT + HANDSHAKE_ALLOWANCE;
        Ok(self.0.wait(id, peer, Some(deadline)))
    }

    pub(super) fn disconnect(
        &mut self,
        cx: &mut RequestContext<'_>,
        params: &api::Disconnect,
    ) -> Result<Reply, Error> {
        let peer = cx.core.members().find(&params.member)?;
        for (id, _) in self.0.take_where(|awaited| *awaited == peer) {
            let error = Error::new(ErrorKind::Cancelled, "the member was disconnected");
            cx.finish(id, Err(error));
        }
        cx.core.unpin(peer);
        Ok(Reply::Durable(Response::Disconnect(())))
    }

    pub(super) fn handle_link_up(&mut self, cx: &mut RequestContext<'_>, peer: BotId) {
        for (id, _) in self.0.take_where(|awaited| *awaited == peer) {
            cx.finish_when_durable(id, Response::Connect(()));
        }
    }

    pub(super) fn handle_other_branch(&mut self, cx: &mut RequestContext<'_>, peer: BotId) {
        for (id, _) in self.0.take_where(|awaited| *awaited == peer) {
            cx.finish(id, Err(other_branch(cx, peer)));
        }
    }

    pub(super) fn handle_link_down(
        &mut self,
        cx: &mut RequestContext<'_>,
        peer: BotId,
        reason: CloseReason,
        message: &str,
    ) {
        // A replaced link has a successor, so the request can still succeed.
        if is_replacement(reason) {
            return;
        }
        for (id, _) in self.0.take_where(|awaited| *awaited == peer) {
            let message = format!("cannot connect to {}: {message}", cx.named(peer));
            let hint = "the bot keeps trying; check the address, and that the member is running";
            cx.finish(
                id,
                Err(Error::new(ErrorKind::Unavailable, message).with_hint(hint)),
            );
        }
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.0.remove(id);
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.0.wake_at()
    }

    pub(super) fn handle_timeout(&mut self, cx: &mut RequestContext<'_>) {
        for (id, _) in self.0.take_due(cx.now()) {
            cx.finish(id, Err(timed_out("the link did not open in time")));
        }
    }
}
