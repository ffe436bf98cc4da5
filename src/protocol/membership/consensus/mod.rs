//! Tendermint consensus, which orders the blocks of the ledger (rules M-24 to M-33).
//!
//! [`Tendermint`] is Algorithm 1 of Buchman, Kwon and Milosevic, "The latest gossip on BFT
//! consensus" (2018), without signatures, timers or block contents. The driver in `driver.rs` adds
//! what the paper assumes or leaves out: authentication, memory bounds, the write-ahead log and
//! certificates.
//!
//! A *polka* is a block proposal together with the prevotes of a quorum for its block in its round.
//! A vote for *nil* is one for no block. The *core* is the driver's instance of `Tendermint`.
//!
//! The *leader* of a round is the voter that proposes its block. A leader that repeats a block
//! names the round of its polka as the *valid round*. A voter that precommits a block is *locked*
//! on it, and prevotes another only after a later polka. The *log* is the write-ahead log of the
//! current height.

mod driver;
mod message;
mod tendermint;

pub(crate) use driver::timeout_factor;
pub(super) use driver::{Driver, DriverOutput};
pub use message::{BlockProposal, ConsensusMessage, ConsensusVote, Polka, Statement};
pub use tendermint::{
    ConsensusInput, ConsensusOutput, ConsensusParams, RoundStep, Tendermint, VoteKind,
};
