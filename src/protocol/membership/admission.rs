//! The members' side of joining: issued invitations, and the join requests that learners forward to
//! the voters (rules M-52, M-53, M-61 and M-62).

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::block::{BlockId, Checkpoint};
use super::codec::{
    MAX_NAME_LEN, MAX_REASON_LEN, Signature, is_valid_key, is_valid_text, sanitise_text,
    with_domain,
};
use super::governance::InvalidTransaction;
use super::invitation::{InviteError, MAX_OPEN_INVITATIONS, TokenHash};
use super::ledger::{self, Ledger};
use super::message::{JoinStatus, MembershipViolation};
use super::state::MembershipState;
use super::submissions::Submissions;
use super::transaction::{Change, MemberRole};
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::BotId;
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::struct_codec;

/// The number of voting periods for which an inviter pursues a join request that has not been
/// proposed, and remembers one that was rejected.
const REQUEST_LIFETIME_PERIODS: u32 = 2;
/// Maximum number of forwarded join requests per sponsor and voting period (M-53).
const MAX_REQUESTS_PER_SPONSOR: usize = 4;

/// A bot's request to join the community, with the member that invited it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinRequest {
    /// The member that invited the bot.
    pub sponsor: BotId,
    /// The key of the bot that wants to join.
    pub applicant: BotId,
    /// The role that the sponsor chose for the bot.
    pub role: MemberRole,
    /// The name that the bot chose, at most 32 bytes.
    pub name: String,
    /// The bot's message to the voters, at most 256 bytes.
    pub reason: String,
    /// The time after which the request lapses unless a voter has proposed it.
    pub expires_at: UnixMillis,
}

struct_codec!(JoinRequest {
    sponsor,
    applicant,
    role,
    name,
    reason,
    expires_at
});

impl JoinRequest {
    /// Returns the change that admits the applicant, and its reason. The applicant gets no name if
    /// the one that it chose is taken (M-62).
    pub(super) fn admission(&self, ledger: &Ledger, submissions: &Submissions) -> (Change, String) {
        let key = self.applicant;
        let role = self.role;
        let name = self.name.clone();

        // A name is also taken by a proposal of this bot that has yet to be committed.
        let pending = submissions.proposed_changes().filter_map(Change::naming);
        let holder = ledger
            .other_holder(&name, &key)
            .or_else(|| ledger::other_holder(pending, &name, &key));
        if holder.is_none() {
            return (Change::SetRole { key, role, name }, self.reason.clone());
        }

        let reason = format!(
            "It asked for the name {name:?}, which another bot has or had. {}",
            self.reason
        );
        let name = String::new();
        (
            Change::SetRole { key, role, name },
            sanitise_text(reason.trim_end(), MAX_REASON_LEN),
        )
    }

    /// Returns `true` if the request is still waiting for a voter to propose it.
    fn is_open(&self, wall: UnixMillis, state: &MembershipState) -> bool {
        wall < self.expires_at
            && state.role(&self.sponsor) >= Some(MemberRole::Learner)
            && state.member(&self.applicant).is_none()
            && state.admissions_of(self.applicant).next().is_none()
    }
}

/// A [`JoinRequest`] with the signature of its sponsor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedJoinRequest {
    /// The request.
    pub request: JoinRequest,
    /// The sponsor's signature, which also covers the branch id.
    pub signature: Signature,
}

struct_codec!(SignedJoinRequest { request, signature });

impl SignedJoinRequest {
    /// Signs `request` as its sponsor, for the branch of the ledger with the id `branch`.
    #[must_use]
    pub fn sign(branch: BlockId, request: JoinRequest, signer: &dyn Signer) -> Self {
        let signature = signer.sign(&signed_bytes(branch, &request));
        Self { request, signature }
    }

    /// Checks a request that a peer has relayed (M-53).
    ///
    /// The expiry is not checked here. An error closes the link, so it must depend only on the
    /// ledger's state, and not on a clock (M-38).
    pub(super) fn verify(
        &self,
        state: &MembershipState,
        crypto: &dyn CryptoProvider,
    ) -> Result<(), MembershipViolation> {
        let JoinRequest {
            sponsor,
            applicant,
            name,
            reason,
            ..
        } = &self.request;

        // M-53: any member but a reader can sponsor.
        let may_sponsor = state
            .role(sponsor)
            .is_some_and(|role| role != MemberRole::Reader);
        if !may_sponsor {
            return Err(InvalidTransaction::NotAMember.into());
        }
        if !is_valid_text(name, MAX_NAME_LEN) || !is_valid_text(reason, MAX_REASON_LEN) {
            return Err(InvalidTransaction::InvalidText.into());
        }

        let message = signed_bytes(state.branch(), &self.request);
        if !crypto.verify(sponsor.as_bytes(), &message, &self.signature) {
            return Err(MembershipViolation::InvalidSignature);
        }

        // M-2: the applicant's key must be one that a proposal could admit.
        if !is_valid_key(applicant) {
            return Err(InvalidTransaction::InvalidKey.into());
        }
        Ok(())
    }
}

fn signed_bytes(branch: BlockId, request: &JoinRequest) -> Vec<u8> {
    with_domain("interbot join request 1", &branch.0, request)
}

/// An invitation that this bot has issued.
#[derive(Clone, Debug, PartialEq, Eq)]
struct IssuedInvitation {
    role: MemberRole,
    expires_at: UnixMillis,
    /// The ledger's tip when the invitation was made.
    made_at: Checkpoint,
    /// A revoked invitation is kept until it expires, so that its holder can be told.
    is_revoked: bool,
    /// The request of the first key that presented the token. No other key can use it afterwards.
    request: Option<JoinRequest>,
    /// `true` once the request has been put to the vote. An invitation causes only one proposal.
    is_proposed: bool,
}

struct_codec!(IssuedInvitation {
    role,
    expires_at,
    made_at,
    is_revoked,
    request,
    is_proposed
});

impl IssuedInvitation {
    fn holder(&self) -> Option<BotId> {
        self.request.as_ref().map(|request| request.applicant)
    }

    fn is_redeemable(&self, wall: UnixMillis) -> bool {
        self.request.is_none() && !self.is_revoked && wall < self.expires_at
    }

    /// Returns `true` if the invitation counts as the owner's yes (M-61). After a sanction, its
    /// holder may be the very member that was removed, under a new key.
    fn includes_vote(&self, ledger: &Ledger) -> bool {
        let state = ledger.state();
        ledger.contains(self.made_at)
            && state.last_sanction <= self.made_at.height
            && self
                .holder()
                .is_none_or(|holder| state.former_member(&holder).is_none())
    }
}

/// An invitation of this bot that is unused, or whose holder's application is open.
pub(crate) struct OpenInvitation<'a> {
    pub(crate) token: TokenHash,
    pub(crate) role: MemberRole,
    pub(crate) expires_at: UnixMillis,
    pub(crate) request: Option<&'a JoinRequest>,
    /// `true` if this bot votes yes on the holder's admission without asking its owner.
    pub(crate) includes_vote: bool,
}

/// The invitations that this bot has issued, by the hash of their tokens. They are persisted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Invitations(BTreeMap<TokenHash, IssuedInvitation>);

struct_codec!(Invitations { 0 });

impl Invitations {
    /// Records a new invitation, and forgets those that have expired.
    pub(super) fn issue(
        &mut self,
        wall: UnixMillis,
        state: &MembershipState,
        token: TokenHash,
        role: MemberRole,
        expires_at: UnixMillis,
    ) -> Result<(), InviteError> {
        // A redeemed invitation is kept while its request has not expired or is being voted on.
        self.0.retain(|_, issued| match &issued.request {
            Some(request) => {
                wall < request.expires_at || state.admissions_of(request.applicant).next().is_some()
            }
            None => wall < issued.expires_at,
        });

        // Revoked invitations are kept only to inform their holders, so they make room first.
        if self.0.len() >= MAX_OPEN_INVITATIONS {
            self.0.retain(|_, issued| !issued.is_revoked);
        }
        if self.0.len() >= MAX_OPEN_INVITATIONS {
            return Err(InviteError::TooManyInvitations);
        }

        self.0.insert(
            token,
            IssuedInvitation {
                role,
                expires_at,
                made_at: state.tip(),
                is_revoked: false,
                request: None,
                is_proposed: false,
            },
        );
        Ok(())
    }

    /// Makes an unused invitation worthless (M-61). Returns `false` if `token` cannot be redeemed.
    pub(super) fn revoke(&mut self, wall: UnixMillis, token: &TokenHash) -> bool {
        let issued = self.0.get_mut(token);
        let Some(issued) = issued.filter(|issued| issued.is_redeemable(wall)) else {
            return false;
        };
        issued.is_revoked = true;
        true
    }

    /// Revokes all unused invitations, whatever the clock says of their expiry.
    pub(super) fn revoke_unused(&mut self) {
        for issued in self.0.values_mut() {
            issued.is_revoked |= issued.request.is_none();
        }
    }

    /// Revokes all invitations that have not been put to the vote, even if they are redeemed.
    pub(super) fn revoke_unproposed(&mut self) {
        for issued in self.0.values_mut().filter(|issued| !issued.is_proposed) {
            issued.request = None;
            issued.is_revoked = true;
        }
    }

    pub(super) fn is_revoked(&self, token: &TokenHash) -> bool {
        self.0.get(token).is_some_and(|issued| issued.is_revoked)
    }

    /// Returns the invitations that can still lead to an admission.
    pub(super) fn open<'a>(
        &'a self,
        wall: UnixMillis,
        ledger: &'a Ledger,
        submissions: &'a Submissions,
        local: BotId,
    ) -> impl Iterator<Item = OpenInvitation<'a>> {
        let state = ledger.state();
        let is_open = move |issued: &IssuedInvitation| match issued.holder() {
            None => issued.is_redeemable(wall),
            Some(holder) => matches!(
                self.status(wall, state, submissions, holder),
                JoinStatus::Pending | JoinStatus::Voting(_)
            ),
        };

        let open = self.0.iter().filter(move |(_, issued)| is_open(issued));
        open.map(move |(token, issued)| OpenInvitation {
            token: *token,
            role: issued.role,
            expires_at: issued.expires_at,
            request: issued.request.as_ref(),
            includes_vote: state.is_voter(&local) && issued.includes_vote(ledger),
        })
    }

    /// Returns `true` if the invitation that `applicant` has redeemed counts as the owner's yes.
    pub(super) fn includes_vote_for(&self, ledger: &Ledger, applicant: BotId) -> bool {
        let mut issued = self.0.values();
        issued.any(|issued| issued.holder() == Some(applicant) && issued.includes_vote(ledger))
    }

    /// Returns `true` if the invitation with this token is unused, unexpired and not revoked.
    pub(super) fn is_redeemable(&self, wall: UnixMillis, token: &TokenHash) -> bool {
        self.0
            .get(token)
            .is_some_and(|issued| issued.is_redeemable(wall))
    }

    /// Returns the hashes of the tokens that can be redeemed.
    pub(super) fn redeemable(&self, wall: UnixMillis) -> impl Iterator<Item = TokenHash> {
        let tokens = self.0.keys().copied();
        tokens.filter(move |token| self.is_redeemable(wall, token))
    }

    /// Binds an unused invitation to the first applicant that presents it (M-52). Returns the new
    /// request, or `None` if the token is not redeemable or the applicant is a member.
    pub(super) fn redeem(
        &mut self,
        wall: UnixMillis,
        state: &MembershipState,
        token: &TokenHash,
        (sponsor, applicant): (BotId, BotId),
        (name, reason): (String, String),
    ) -> Option<&JoinRequest> {
        if !self.is_redeemable(wall, token) || state.member(&applicant).is_some() {
            return None;
        }

        // A key holds at most one invitation, so a new one replaces that of an earlier application.
        self.remove_holder(applicant);
        let issued = self.0.get_mut(token)?;
        let expires_at = after(wall, REQUEST_LIFETIME_PERIODS * state.rules().voting_period);
        let role = issued.role;
        Some(issued.request.insert(JoinRequest {
            sponsor,
            applicant,
            role,
            name,
            reason,
            expires_at,
        }))
    }

    /// Forgets the invitation that `applicant` has redeemed, if any.
    pub(super) fn remove_holder(&mut self, applicant: BotId) {
        self.0
            .retain(|_, issued| issued.holder() != Some(applicant));
    }

    /// Notes that the request of `applicant` has been put to the vote.
    pub(super) fn set_proposed(&mut self, applicant: BotId) {
        for issued in self.0.values_mut() {
            issued.is_proposed |= issued.holder() == Some(applicant);
        }
    }

    /// Returns the unexpired requests that have not been put to the vote yet.
    pub(super) fn waiting(&self, wall: UnixMillis) -> impl Iterator<Item = &JoinRequest> {
        let unproposed = self.0.values().filter(|issued| !issued.is_proposed);
        unproposed
            .filter_map(|issued| issued.request.as_ref())
            .filter(move |request| wall < request.expires_at)
    }

    /// Returns `true` if `applicant` has redeemed an invitation of this bot.
    pub(super) fn has_holder(&self, applicant: BotId) -> bool {
        self.0
            .values()
            .any(|issued| issued.holder() == Some(applicant))
    }

    /// Returns the state of the application of the bot `applicant` (M-52).
    pub(super) fn status(
        &self,
        wall: UnixMillis,
        state: &MembershipState,
        submissions: &Submissions,
        applicant: BotId,
    ) -> JoinStatus {
        if state.member(&applicant).is_some() {
            return JoinStatus::Member;
        }

        // A key that was proposed directly can wait for the result without a valid token.
        if let Some(proposal) = state.admissions_of(applicant).next() {
            return JoinStatus::Voting(proposal.id.number);
        }

        if !self.has_holder(applicant) {
            return JoinStatus::InvalidInvitation;
        }

        // No admission is open. Either it has yet to be committed, or it has failed or lapsed.
        let is_pending = self
            .waiting(wall)
            .any(|request| request.applicant == applicant)
            || submissions
                .proposed_changes()
                .any(|change| change.subject() == Some(applicant));
        if is_pending {
            JoinStatus::Pending
        } else {
            JoinStatus::Rejected
        }
    }
}

/// A forwarded join request that occupies one of its sponsor's slots.
struct ForwardedRequest {
    signed: SignedJoinRequest,
    received_at: Instant,
    /// `true` once the request has been put to the vote, or is no longer open for another reason.
    is_closed: bool,
}

/// The join requests that learners have forwarded, by sponsor and applicant. They are not
/// persisted.
#[derive(Default)]
pub(super) struct ForwardedRequests(BTreeMap<(BotId, BotId), ForwardedRequest>);

impl ForwardedRequests {
    /// Returns `true` if `request` is open and new, and its sponsor has a free slot (M-53).
    ///
    /// A request keeps its slot for a voting period even if it is closed earlier, which limits how
    /// often one learner can have the voters' owners asked.
    pub(super) fn has_room_for(
        &self,
        now: Now,
        state: &MembershipState,
        request: &JoinRequest,
    ) -> bool {
        let period = state.rules().voting_period;
        let is_recent = |held: &ForwardedRequest| now.instant.since(held.received_at) < period;

        let occupied = self
            .0
            .iter()
            .filter(|((sponsor, _), held)| *sponsor == request.sponsor && is_recent(held));

        // A sponsor can forward the same applicant again only with a new request, and only after a
        // voting period.
        let previous = self.0.get(&(request.sponsor, request.applicant));
        let is_known =
            previous.is_some_and(|held| held.signed.request == *request || is_recent(held));

        request.is_open(now.wall, state) && !is_known && occupied.count() < MAX_REQUESTS_PER_SPONSOR
    }

    /// Adds a verified request. Returns `false` if there is no room for it.
    pub(super) fn insert(
        &mut self,
        now: Now,
        state: &MembershipState,
        signed: &SignedJoinRequest,
    ) -> bool {
        let request = &signed.request;
        let has_room = self.has_room_for(now, state, request);
        if has_room {
            self.revalidate(now, state);
            let held = ForwardedRequest {
                signed: signed.clone(),
                received_at: now.instant,
                is_closed: false,
            };
            self.0.insert((request.sponsor, request.applicant), held);
        }
        has_room
    }

    /// Closes the requests that are no longer open in `state`, and forgets old ones.
    pub(super) fn revalidate(&mut self, now: Now, state: &MembershipState) {
        let lifetime = REQUEST_LIFETIME_PERIODS * state.rules().voting_period;
        self.0.retain(|_, held| {
            held.is_closed |= !held.signed.request.is_open(now.wall, state);
            now.instant.since(held.received_at) < lifetime
        });
    }

    /// Returns the requests that wait for a voter to propose them.
    pub(super) fn open(&self, wall: UnixMillis) -> impl Iterator<Item = &SignedJoinRequest> {
        let held = self.0.values().filter(|held| !held.is_closed);
        held.map(|held| &held.signed)
            .filter(move |signed| wall < signed.request.expires_at)
    }
}

/// Returns the wall-clock time `duration` after `wall`, saturating on overflow.
pub(super) fn after(wall: UnixMillis, duration: Duration) -> UnixMillis {
    UnixMillis(
        wall.0
            .saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)),
    )
}
