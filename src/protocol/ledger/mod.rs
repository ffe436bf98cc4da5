//! The ledger: a community admits and removes members by vote, and nobody owns it.
//!
//! Members sign questions and ballots. As soon as enough say yes, or a week is over, the voters
//! agree on what was answered, in two steps and by a quorum. Votes are counted in `next.rs`:
//! [`LedgerState::next`] is a pure function of the listed bytes. So every bot comes to the same
//! members, and can prove it. The [manual](crate::manual::ledger) has every byte and every rule.

mod application;
mod certificate;
mod consensus;
mod header;
mod health;
mod ids;
mod layout;
mod listing;
mod machine;
mod next;
mod proof;
mod rules;
mod state;
mod statement;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod vectors;

pub use application::Application;
pub use certificate::{
    Certificate, ChainError, Founding, Genesis, GenesisError, MAX_CERTIFICATE, MAX_FOUNDERS,
};
pub use consensus::{Open, Promises, contradict, view_time_ms};
pub use header::{Change, Decision, Header, MAX_HEADER};
pub use health::{Health, Presence};
pub use ids::{ContentsId, HeaderId, Height, Place, StatementId, View};
pub use layout::MAX_TEXT;
pub use listing::{InvalidStatement, Listing, MAX_LISTING};
pub(crate) use machine::Assembly;
#[cfg(test)]
use machine::Weakness;
pub use machine::{
    Fork, Journal, Ledger, LedgerAction, LedgerEvent, LedgerMessage, MAX_FRAME, Question, Refusal,
    RestoreError, Whole, WishError, WishError as GovernanceError,
};
pub use next::Tally;
pub use proof::{Explanation, MAX_PROOF, Proof, ProofError};
pub use rules::{Numbers, Preset, Rules, RulesError, Silence, Tolerance};
pub use state::{Known, LedgerState, Standing};
pub use statement::{Ask, Ballot, Body, Lock, MAX_ANSWERS, MAX_STATEMENT, Statement, Vote};
