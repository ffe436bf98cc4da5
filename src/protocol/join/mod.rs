//! How a stranger becomes a member.
//!
//! A member gives it an [`Invitation`], one line of text, which lets one bot in. With it that bot
//! is an [`Applicant`]: it dials the inviter, reads the ledger from the genesis on, and asks the
//! inviter to speak for it. There [`Admissions`] asks the members, and tells how the matter stands.
//! Both are machines beside the [ledger](crate::protocol::ledger), which they read, and which
//! decides.

mod admissions;
mod applicant;
mod invitation;
mod message;
mod origin;
#[cfg(feature = "serde")]
mod saved;
#[cfg(test)]
mod tests;
mod tokens;
#[cfg(test)]
mod vectors;

pub use admissions::{
    AdmissionAction, Admissions, InviteWishError, InviteWishError as CreateInvitationError,
};
pub use applicant::{Applicant, ApplicantAction, JoinState};
pub use invitation::unformatted;
pub use invitation::{Invitation, InvitationError, InvitationExpired, InviteError};
pub use message::{JoinMessage, Receipt};
pub use origin::Origin;
pub use tokens::Token;
