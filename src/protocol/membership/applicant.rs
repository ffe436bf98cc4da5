//! The applicant's side of joining (rule M-54).
//!
//! The applicant dials its inviter, presents the token, and downloads the ledger up to the
//! invitation's checkpoint. It then follows the ledger until a block admits it.

use alloc::string::String;
use core::fmt;

use bytes::Bytes;

use super::Membership;
use super::codec::{MAX_NAME_LEN, MAX_REASON_LEN, sanitise_text};
use super::engine::Engine;
use super::events::MembershipEvent;
use super::invitation::Invitation;
use super::message::JoinStatus;
use super::peer::Peer;
use super::store;
use crate::identity::BotId;
use crate::wire::struct_codec;

/// The state of this bot's application for membership.
///
/// The `Display` text is a sentence for the bot's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinState {
    /// This bot is trying to reach its inviter.
    Connecting,
    /// This bot is downloading and verifying the ledger.
    Downloading,
    /// The inviter has accepted the request. It is about to propose the admission or, if it is a
    /// learner, has asked the voters to do so.
    Pending,
    /// The members are voting on the admission.
    Voting {
        /// The number of the proposal.
        number: u64,
    },
    /// The invitation's ledger conflicts with that of this member, or has a recovery that this
    /// member is not known to have followed.
    ///
    /// The owner must confirm the preview in
    /// [`MembershipEvent::CheckpointFetched`](super::MembershipEvent::CheckpointFetched).
    ConfirmationRequired,
    /// The application has ended because the invitation has expired, was used by another bot, or
    /// is unknown to the inviter.
    InvalidInvitation,
    /// The application has ended because the inviter has revoked the invitation.
    Revoked,
    /// The application has ended without an admission. The inviter does not report the cause.
    Rejected,
    /// The application has ended because the inviter's ledger does not contain the invitation's
    /// checkpoint.
    LedgerMismatch,
    /// The community uses a later protocol version. The application continues after an upgrade.
    UpgradeRequired,
    /// The application has ended, and this bot is a member.
    Member,
}

impl JoinState {
    /// Returns `true` if the application cannot succeed in this run.
    #[must_use]
    pub(crate) const fn is_failure(self) -> bool {
        matches!(
            self,
            Self::InvalidInvitation
                | Self::Revoked
                | Self::Rejected
                | Self::LedgerMismatch
                | Self::UpgradeRequired
        )
    }
}

impl fmt::Display for JoinState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connecting => "Connecting to the inviter.",
            Self::Downloading => "Downloading and verifying the membership history.",
            Self::Pending => "Waiting for a voter to propose this bot's admission.",
            Self::Voting { number } => {
                return write!(
                    f,
                    "The members are voting on this bot's admission (proposal {number})."
                );
            }
            Self::ConfirmationRequired => {
                "The inviter's membership history has a recovery or a fork, which any member can \
                 make. Review the changes, and compare the branch with a second member."
            }
            Self::InvalidInvitation => {
                "The inviter has refused the invitation: it has expired, was already used, or is \
                 only for a bot that is still a member. Ask a member for a new one."
            }
            Self::Revoked => {
                "The invitation was revoked, by the inviter's owner or by a recovery or restore. \
                 Ask a member for a new one."
            }
            Self::Rejected => {
                "The application has ended without an admission, for example by a vote or by a \
                 change of the rules. The inviter's owner can see why. To apply again, ask for a \
                 new invitation."
            }
            Self::LedgerMismatch => {
                "The inviter's membership history does not match its invitation. Ask a member for \
                 a new invitation."
            }
            Self::UpgradeRequired => {
                "The community uses a later protocol version than this bot. Install an upgrade of \
                 interbot, and then use the same invitation and data directory again."
            }
            Self::Member => "This bot is a member of the community.",
        })
    }
}

/// The invitation that this bot is using or last used. It is persisted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Application {
    /// `true` once the application has succeeded, so that a restart does not repeat it.
    pub(super) is_complete: bool,
    pub(super) name: String,
    pub(super) reason: String,
    pub(super) invitation: Invitation,
}

struct_codec!(Application {
    is_complete,
    name,
    reason,
    invitation
});

impl Application {
    pub(super) fn new(invitation: Invitation, name: &str, reason: &str) -> Self {
        Self {
            is_complete: false,
            name: sanitise_text(name, MAX_NAME_LEN),
            reason: sanitise_text(reason, MAX_REASON_LEN),
            invitation,
        }
    }
}

/// What an applicant knows about its ledger, for [`Applicant::update`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LedgerProgress {
    /// The ledger does not contain the invitation's checkpoint yet.
    Missing,
    /// The inviter could not supply the ledger with the checkpoint.
    Mismatch,
    /// The rest of the ledger has a later protocol version.
    Unsupported,
    /// The downloaded ledger waits for the owner's confirmation.
    Staged,
    /// The ledger contains the checkpoint, and does not list this bot as a member.
    NotAMember,
    /// The ledger contains the checkpoint, and lists this bot as a member.
    Member,
}

/// An application in progress.
pub(super) struct Applicant {
    pub(super) application: Application,
    /// The inviter's latest report.
    status: Option<JoinStatus>,
    /// The state that was last reported to the application.
    state: Option<JoinState>,
}

impl Applicant {
    pub(super) const fn new(application: Application) -> Self {
        Self {
            application,
            status: None,
            state: None,
        }
    }

    pub(super) fn state(&self) -> JoinState {
        self.state.unwrap_or(JoinState::Connecting)
    }

    pub(super) const fn handle_status(&mut self, status: JoinStatus) {
        self.status = Some(match (self.status, status) {
            // The inviter keeps no record of a key that was proposed without an invitation. When
            // such a proposal fails, it reports an invalid invitation, which means a rejection.
            (Some(JoinStatus::Voting(_)), JoinStatus::InvalidInvitation) => JoinStatus::Rejected,
            _ => status,
        });
    }

    /// Computes the state of the application, and returns it if it has changed.
    pub(super) fn update(&mut self, progress: LedgerProgress) -> Option<JoinState> {
        // A failure is final for this run.
        if self.state().is_failure() {
            return None;
        }

        // The first arm that matches wins: what ends or blocks the application comes before its
        // ordinary progress. `progress` is what this bot's own ledger shows, and `self.status` is
        // the inviter's latest report, or `None` before the first.
        let state = match (progress, self.status) {
            (LedgerProgress::Staged, _) => JoinState::ConfirmationRequired,
            // A stale ledger may still list a bot that has been removed since, so a peer has to
            // confirm the membership (M-54.5).
            (LedgerProgress::Member, Some(JoinStatus::Member)) => JoinState::Member,
            (LedgerProgress::Unsupported, _) => JoinState::UpgradeRequired,
            (_, Some(JoinStatus::InvalidInvitation)) => JoinState::InvalidInvitation,
            (_, Some(JoinStatus::Revoked)) => JoinState::Revoked,
            (_, Some(JoinStatus::Rejected)) => JoinState::Rejected,
            (LedgerProgress::Mismatch, _) => JoinState::LedgerMismatch,
            (_, None) => JoinState::Connecting,
            (_, Some(JoinStatus::Voting(number))) => JoinState::Voting { number },
            (LedgerProgress::Missing, Some(_)) => JoinState::Downloading,
            (_, Some(JoinStatus::Pending)) => JoinState::Pending,
            // The inviter reports the admission, but the block with it has yet to arrive. The state
            // remains as it is until then, except that this bot is evidently no longer connecting.
            (_, Some(JoinStatus::Member)) if self.state() == JoinState::Connecting => {
                JoinState::Downloading
            }
            (_, Some(JoinStatus::Member)) => self.state(),
        };

        let previous = self.state.replace(state);
        (previous != Some(state)).then_some(state)
    }
}

impl Membership {
    /// Returns the handshake credentials for a restricted link with `peer`: the hash of the
    /// invitation's token if that peer is the inviter, and otherwise nothing.
    #[must_use]
    pub(crate) fn credentials_for(&self, peer: &BotId) -> Bytes {
        match &self.applicant {
            Some(applicant) if self.inviter() == Some(*peer) => {
                Bytes::copy_from_slice(&applicant.application.invitation.token().hash().0)
            }
            _ => Bytes::new(),
        }
    }

    /// Returns the addresses in the invitation that this bot is using or last used.
    #[must_use]
    pub(crate) fn invitation_addresses(&self) -> &[String] {
        &self.invitation_addresses
    }

    /// Returns the inviter and the hash of the token, unless this bot's application has ended.
    #[must_use]
    pub(crate) fn open_application(&self) -> Option<(BotId, [u8; 32])> {
        let applicant = self.applicant.as_ref()?;
        if applicant.state().is_failure() {
            return None;
        }

        let invitation = &applicant.application.invitation;
        Some((invitation.inviter(), invitation.token().hash().0))
    }

    /// Returns `true` if `peer` is the inviter of this bot's open application.
    #[must_use]
    pub(crate) fn is_applying_through(&self, peer: BotId) -> bool {
        self.open_application()
            .is_some_and(|(inviter, _)| inviter == peer)
    }

    /// Reports a change in this bot's own application, and ends it on success (M-54).
    pub(super) fn update_application(&mut self) {
        let Some(applicant) = &mut self.applicant else {
            return;
        };

        // The state of the application follows from the local ledger and the inviter's reports.
        let checkpoint = applicant.application.invitation.checkpoint();
        let is_staged = self
            .staged
            .as_ref()
            .is_some_and(|staged| staged.ledger.tip() == checkpoint);
        let progress = match &self.engine {
            Some(engine) if engine.ledger.contains(checkpoint) => {
                if engine.is_member() {
                    LedgerProgress::Member
                } else if engine.is_outdated() {
                    LedgerProgress::Unsupported
                } else {
                    LedgerProgress::NotAMember
                }
            }
            _ if is_staged => LedgerProgress::Staged,
            _ => self.inviter_failure.unwrap_or(LedgerProgress::Missing),
        };

        // A stale ledger may list a bot that has been removed since, so the admission needs a
        // confirmation. In case the inviter is gone, any member with the same tip gives one
        // (M-54.5).
        if progress == LedgerProgress::Member
            && let Some(engine) = &self.engine
        {
            let confirms = |peer: &Peer| {
                engine.state().member(&peer.id).is_some()
                    && peer.round_at(engine.ledger.tip()).is_some()
            };
            if self.peers.values().any(confirms) {
                applicant.handle_status(JoinStatus::Member);
            }
        }

        let Some(state) = applicant.update(progress) else {
            return;
        };
        self.out.notify(MembershipEvent::JoinProgress(state));

        if state == JoinState::Member {
            applicant.application.is_complete = true;
            self.out
                .persist(store::APPLICATION_KEY, &applicant.application);
            self.applicant = None;
        } else if state.is_failure() {
            // Stop downloading the invitation's ledger, but not that of another checkpoint which
            // the owner has supplied.
            self.fetch.take_if(|fetch| fetch.checkpoint == checkpoint);

            // A bot that is a member anyway loses nothing by a failed application, so it does not
            // repeat it after a restart. The exception is an application that only needs an
            // upgrade.
            if state != JoinState::UpgradeRequired
                && self.engine.as_ref().is_some_and(Engine::is_member)
            {
                applicant.application.is_complete = true;
                self.out
                    .persist(store::APPLICATION_KEY, &applicant.application);
            }
        }
    }

    pub(super) fn inviter(&self) -> Option<BotId> {
        self.applicant
            .as_ref()
            .map(|applicant| applicant.application.invitation.inviter())
    }
}
