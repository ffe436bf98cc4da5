//! The `Node` methods with which a member invites other bots and handles their applications for
//! membership.

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;

use crate::identity::BotId;
use crate::node::start::StartContext;
use crate::node::{Input, Node, RestoreError};
use crate::protocol::join::{Admissions, CreateInvitationError, Invitation, Token};
use crate::protocol::ledger::{Application, GovernanceError, StatementId};

use crate::time::Instant;

/// Creates the state machine that handles other bots' applications for membership, and restores the
/// open invitations.
pub(super) fn init(start: &mut StartContext<'_>) -> Result<Box<Admissions>, RestoreError> {
    let mut admissions = Admissions::new(start.identity.id(), start.crypto.links.clone());
    for (key, value) in start.stored.take(b"join/") {
        admissions
            .restore(&key, &value)
            .map_err(|error| RestoreError::of(&key, error))?;
    }
    Ok(Box::new(admissions))
}

impl Node {
    /// Creates a single-use invitation with which one bot can apply for membership.
    ///
    /// The invitee dials this bot at `address` or `second_address`, each of the form `host:port`.
    /// The invitation expires after `lifetime`. It contains the ledger's latest block as a
    /// checkpoint, so that the invitee can verify the chain that it downloads.
    ///
    /// An invitation is a secret. Show it only once it is durable, that is, once
    /// [`Node::handle_persisted`] has confirmed every write that was requested up to this call.
    ///
    /// # Errors
    ///
    /// Returns an error if this bot is client-only or not a member of a community with a ledger, if
    /// an address is invalid, if `lifetime` is too short, or if too many invitations are open.
    pub fn invite(
        &mut self,
        now: Instant,
        address: &str,
        second_address: Option<&str>,
        lifetime: Duration,
    ) -> Result<Invitation, CreateInvitationError> {
        let now = self.begin_input(now, |_| {
            Input::Invite(address.into(), second_address.map(Into::into), lifetime)
        });

        let token = Token::from_bytes(
            *self
                .random
                .secret()
                .first_chunk()
                .expect("a secret is longer than a token"),
        );
        let wall = self.wall_clock.at(now);
        let result = if self.is_client_only() {
            Err(CreateInvitationError::ClientOnly)
        } else {
            self.machines.admissions.invite(
                wall,
                token,
                address,
                second_address,
                lifetime,
                self.machines.ledger.as_deref(),
            )
        };
        // The invitation is a secret, so monitors see only its expiry time.
        let _ = self.finish_input(now, result.as_ref().map(Invitation::expires_at));
        result
    }

    /// Returns the bots that have asked to join without a valid invitation, and are waiting for
    /// this bot to call [`Node::sponsor`] or [`Node::decline_applicant`].
    pub fn applicants(&self) -> impl Iterator<Item = &Application> {
        self.machines.admissions.applicants()
    }

    /// Proposes that the community admit a bot that has asked this bot to join, and returns the id
    /// of the proposal.
    ///
    /// `reason` is UTF-8 text of at most 2,048 bytes for the voters. As with [`Node::propose`], the
    /// new proposal replaces this bot's open proposal, if there is one.
    ///
    /// # Errors
    ///
    /// Returns an error if `applicant` is not among [`Node::applicants`], or if [`Node::propose`]
    /// would fail. The applicant then keeps waiting.
    pub fn sponsor(
        &mut self,
        now: Instant,
        applicant: BotId,
        reason: impl Into<Bytes>,
    ) -> Result<StatementId, GovernanceError> {
        let reason = reason.into();
        let now = self.begin_input(now, |_| Input::Sponsor(applicant, reason.clone()));
        let application = self
            .applicants()
            .find(|application| application.key == applicant)
            .cloned();
        let result = match application {
            Some(application) => self.propose_admission(now, application, reason),
            None if self.has_ledger() => Err(GovernanceError::NoSuchApplicant(applicant)),
            None => Err(GovernanceError::NoLedger),
        };
        self.finish_input(now, result)
    }

    /// Turns down a bot's pending request to join the community, and notifies that bot.
    pub fn decline_applicant(&mut self, now: Instant, applicant: BotId) {
        let now = self.begin_input(now, |_| Input::DeclineApplicant(applicant));
        self.machines.admissions.dismiss(applicant);
        self.settle(now);
    }

    /// Returns `true` if this bot can handle applications for membership: its own membership ledger
    /// lists it as a member, and has not forked.
    pub(in crate::node) fn accepts_applicants(&self) -> bool {
        let ledger = self.machines.ledger.as_deref();
        ledger.is_some_and(|ledger| {
            ledger.fork().is_none() && ledger.state().get(&self.id()).is_some()
        })
    }
}
