//! The requests of the typed API, at the level of a node's inputs and actions.

mod addresses;
mod bad_input;
mod checks;
mod commands;
mod data;
mod harness;
mod membership;
mod posts;
mod start;
mod stop;
mod watch;

fn invite_voter() -> interbot::api::Invite {
    interbot::api::Invite::new().with_role(interbot::api::InvitedRole::Voter)
}
