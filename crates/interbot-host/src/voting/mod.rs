//! Join/leave voting as bot owners see it: the commands that they type, and the sentences that they
//! read.
//!
//! [`ChatCommands`](crate::ChatCommands) and the `interbot` program both use this module, so the
//! [owners' guide](interbot::manual::owners) applies to either.

mod command;
mod proposal;
mod rules;
mod text;

pub use command::{OwnerCommand, Receipt, find_bot, find_proposal, parse_cutoff};
pub use proposal::OpenProposal;
pub use rules::{describe_rules, rule_changes, rule_values, set_rule};
pub use text::{
    describe_change, describe_decision, describe_event, describe_preview, describe_request,
    describe_tally, explain, label,
};
