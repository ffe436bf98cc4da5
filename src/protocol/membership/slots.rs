//! Which peers may have a restricted link, and which of them gets a slot (rules M-46 and M-57).

use super::Membership;
use super::engine::Engine;
use super::invitation::TokenHash;
use super::message::JoinStatus;
use super::state::MemberStatus;
use crate::identity::BotId;
use crate::time::UnixMillis;

/// The claim of a peer to a restricted link, in ascending order (M-57).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlotPriority {
    /// The peer is unknown and has presented no valid invitation.
    Unknown,
    /// The peer is a former member.
    FormerMember,
    /// The peer is a learner or a reader.
    Learner,
    /// The peer holds an unused invitation, for which one slot is reserved.
    Invited,
    /// The peer is a voter, a candidate or an applicant with an open application. One slot is
    /// reserved for its key.
    Expected,
}

impl Membership {
    /// Returns the claim of `peer` to a restricted link, given its handshake `credentials`, or
    /// `None` if this bot accepts no such link from that peer (M-46).
    #[must_use]
    pub fn slot_priority(
        &self,
        wall: UnixMillis,
        peer: BotId,
        credentials: &[u8],
    ) -> Option<SlotPriority> {
        // M-54.7: an inviter that cannot be reached dials the bot that it has invited to rejoin. A
        // member accepts that link anyway, and must not give a former member this priority.
        let is_member = self.engine.as_ref().is_some_and(Engine::is_member);
        if !is_member && self.is_applying_through(peer) {
            return Some(SlotPriority::Expected);
        }

        let engine = self.engine.as_ref()?;
        let state = engine.state();
        let as_member = state.status(&peer).map(|status| match status {
            MemberStatus::Reader | MemberStatus::Learner => SlotPriority::Learner,
            _ => SlotPriority::Expected,
        });

        // M-46.3: a bot that is not a member accepts a link only if it is a former member and the
        // peer is a member. It may be the only bot that has the block which ended its membership.
        if !is_member {
            return as_member.filter(|_| state.former_members.contains_key(&self.key.id));
        }

        // M-57: a peer can have a claim both as a member and as an applicant. The stronger counts.
        let status = engine
            .invitations
            .status(wall, state, &engine.submissions, peer);
        let has_token = credentials
            .try_into()
            .is_ok_and(|hash| engine.invitations.is_redeemable(wall, &TokenHash(hash)));
        let as_applicant = match status {
            JoinStatus::Pending | JoinStatus::Voting(_) => SlotPriority::Expected,
            _ if has_token => SlotPriority::Invited,
            _ if state.former_members.contains_key(&peer) => SlotPriority::FormerMember,
            _ => SlotPriority::Unknown,
        };
        Some(as_applicant.max(as_member.unwrap_or(SlotPriority::Unknown)))
    }

    /// Returns the token hashes of this bot's invitations that can be redeemed.
    pub(crate) fn unused_invitations(&self, wall: UnixMillis) -> impl Iterator<Item = TokenHash> {
        let engine = self.engine.iter();
        engine.flat_map(move |engine| engine.invitations.redeemable(wall))
    }
}
