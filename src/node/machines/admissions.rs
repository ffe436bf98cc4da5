//! Joining in the node, the inviter's side: invitations and applicants.

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;

use crate::identity::BotId;
use crate::node::start::StartContext;
use crate::node::{Input, Node, RestoreError};
use crate::protocol::join::{Admissions, Invitation, InviteWishError, Token};
use crate::protocol::ledger::{Application, StatementId, WishError};
use crate::protocol::link::Capabilities;
use crate::time::Instant;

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
    /// Makes an invitation for one newcomer, who dials this bot at one of these addresses.
    ///
    /// It carries the newest height as a checkpoint. The line may be shown once its record is durable, which is
    /// when [`Node::persisted`] was told the last write so far.
    ///
    /// # Errors
    /// [`InviteWishError`].
    pub fn invite(
        &mut self,
        now: Instant,
        address: &str,
        second_address: Option<&str>,
        lifetime: Duration,
    ) -> Result<Invitation, InviteWishError> {
        let now = self.begin_input(now, |_| {
            Input::Invite(address.into(), second_address.map(Into::into), lifetime)
        });
        let is_client_only = self
            .handshake_config
            .params()
            .capabilities
            .contains(Capabilities::CLIENT_ONLY);
        let token = Token::from_bytes(*self.random.secret().first_chunk().expect("16 of 32 bytes"));
        let wall = self.wall_clock.at(now);
        let result = if is_client_only {
            Err(InviteWishError::ClientOnly)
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
        // The line lets somebody in: a recording has its end only.
        let _ = self.finish_input(now, result.as_ref().map(Invitation::expires_at));
        result
    }

    /// Who asked this bot to speak for it, came without an invitation, and waits for the owner.
    pub fn applicants(&self) -> impl Iterator<Item = &Application> {
        self.machines.admissions.applicants()
    }

    /// Asks the members to admit somebody who waits; as with [`Node::propose`] it takes this bot's last question back.
    ///
    /// # Errors
    /// [`WishError`]; the applicant goes on waiting.
    pub fn sponsor(
        &mut self,
        now: Instant,
        applicant: BotId,
        reason: impl Into<Bytes>,
    ) -> Result<StatementId, WishError> {
        let reason = reason.into();
        let now = self.begin_input(now, |_| Input::Sponsor(applicant, reason.clone()));
        let application = self
            .applicants()
            .find(|application| application.key == applicant)
            .cloned();
        let unknown = if self.has_ledger() {
            WishError::NoSuchApplicant(applicant)
        } else {
            WishError::NoLedger
        };
        let application = application.ok_or(unknown);
        let result =
            application.and_then(|application| self.propose_admission(now, application, reason));
        self.finish_input(now, result)
    }

    /// Does not speak for somebody who waits, and tells it so.
    pub fn decline_applicant(&mut self, now: Instant, applicant: BotId) {
        let now = self.begin_input(now, |_| Input::DeclineApplicant(applicant));
        self.machines.admissions.dismiss(applicant);
        self.settle(now);
    }

    /// Whether this bot is a member of a community that votes.
    pub(in crate::node) fn accepts_applicants(&self) -> bool {
        let ledger = self.machines.ledger.as_deref();
        ledger.is_some_and(|ledger| {
            ledger.fork().is_none() && ledger.state().get(&self.id()).is_some()
        })
    }
}
