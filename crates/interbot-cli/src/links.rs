//! How links end, in words: what is wrong, and what to do. Strangers are told of only so often.

use std::collections::BTreeSet;
use std::time::Duration;

use interbot::protocol::link::PeerError;
use interbot::{BotId, CloseCode, CloseReason, Instant, LinkId};
use serde_json::json;

use crate::run::say;

/// Events about strangers in one span: as many as somebody reads. The others are counted, for
/// anybody can cause 200 a second.
const TOLD: u32 = 10;
const SPAN: Duration = Duration::from_secs(60);

/// Which links are open, and what was told of those with strangers.
#[derive(Default)]
pub(crate) struct LinkLog {
    open: BTreeSet<LinkId>,
    since: Instant,
    told: u32,
    untold: u64,
}

impl LinkLog {
    /// Whether an event about somebody who is no member may be told.
    pub(crate) fn may_tell_of_stranger(&mut self, now: Instant) -> bool {
        if now.since(self.since) >= SPAN {
            (self.since, self.told) = (now, 0);
            let untold = std::mem::take(&mut self.untold);
            if untold > 0 {
                let says =
                    "so many more links with strangers came and went, and were not told one by one";
                say(
                    "strangers",
                    &[("count", json!(untold)), ("says", json!(says))],
                );
            }
        }
        let may = self.told < TOLD;
        if may {
            self.told += 1
        } else {
            self.untold += 1
        }
        may
    }

    pub(crate) fn note_up(&mut self, link: LinkId) {
        self.open.insert(link);
    }

    /// Notes an end, and says what to do about it where there is something to do.
    pub(crate) fn note_end(
        &mut self,
        link: LinkId,
        peer: Option<BotId>,
        reason: &CloseReason,
        votes: bool,
    ) -> Option<&'static str> {
        let was_open = self.open.remove(&link);
        Some(match reason {
            CloseReason::Disconnected if peer.is_some() && !was_open => {
                "whoever is there has no answer for this community: if that goes on, compare its name at both ends, and the address"
            }
            CloseReason::Unreachable if peer.is_some() => {
                "if this goes on, ask its owner whether it runs, and where: another address is told with `dial ID@HOST:PORT`"
            }
            CloseReason::PeerError(PeerError::BadTag) => {
                "whoever came names another community: if it is one of yours, compare the community's name at both ends"
            }
            CloseReason::PeerError(PeerError::WrongPeer) => {
                "another bot answers there: correct the id or the address"
            }
            CloseReason::PeerError(PeerError::SelfConnection) => {
                "this bot's own key answers there: correct the address, or give the other bot a key of its own"
            }
            CloseReason::Peer {
                code: CloseCode::AlreadyConnected,
                ..
            } => {
                "there is a link with this bot's key already. After a crash it gives way within 10 s; if not, a second bot runs with \
                 the same key: stop it, or make it a key of its own with `interbot keygen`"
            }
            CloseReason::Local(CloseCode::AlreadyConnected) => {
                "its first link is being looked at. If this goes on, two bots run with this key: its owner has to stop one"
            }
            CloseReason::Peer {
                code: CloseCode::UnknownMember,
                ..
            } if votes => {
                "the peer counts this bot as no member: it was removed while it was off, or is not let in yet; a member's `invite` brings it \
                 back"
            }
            CloseReason::Peer {
                code: CloseCode::UnknownMember,
                ..
            } => "this bot's id is not in the peer's list of members: send it to the peer's owner",
            CloseReason::Local(CloseCode::UnknownMember) if !votes => {
                "its id is not in this bot's list of members: if it belongs there, add it and start again"
            }
            CloseReason::Peer {
                code: CloseCode::Version,
                ..
            }
            | CloseReason::UnauthenticatedReject {
                code: CloseCode::Version,
                ..
            } => "the two speak different versions: update both",
            _ => return None,
        })
    }
}
