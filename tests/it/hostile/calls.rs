//! Tests of command messages that a neighbour sends without an envelope.

use interbot::internal::protocol::commands::{
    CallRequest, CallTarget, CommandAction, CommandName, Commands,
};

use super::*;
use crate::host::WALL_T0;

/// Returns a node whose command only the member 3 may call, and a CALL of that member.
fn node_and_call() -> (Host, Bytes) {
    let mut node = node();
    let register =
        api::RegisterCommand::new("say").with_allow(api::Allow::Only(vec![id(3).to_string()]));
    node.request(T0, register);
    let now = interbot::Now {
        instant: T0,
        wall: WALL_T0,
    };
    let mut caller = Commands::new(id(3), [3; 32], now);
    caller.set_members(now, [id(1), id(3)]);
    let name = CommandName::new("say").expect("the name is valid");
    let request = CallRequest::new(CallTarget::One(id(1)), name, &b"null"[..]);
    caller.call(now, request).expect("the call is valid");
    let Some(CommandAction::Send { message, .. }) = caller.poll() else {
        panic!("the call is sent")
    };
    (node, bytes_of(|out| message.encode(out)))
}

/// Sends `message` from `peer`, and returns how many commands are running then.
fn send(node: &mut Host, peer: &mut ScriptedPeer, message: &[u8]) -> Option<u64> {
    super::send(node, peer, message);
    let Ok(api::Response::GetMetrics(metrics)) = node.call(T0, api::GetMetrics::new()) else {
        panic!("the node is running")
    };
    metrics.get("interbot_running_commands")
}

#[test]
fn message_without_envelope_counts_as_the_neighbours_own() {
    let (mut node, call) = node_and_call();
    let [mut thief, mut caller] = [2, 3].map(|seed| connect(&mut node, seed));
    assert_eq!(send(&mut node, &mut thief, &call), Some(0));
    // The denial of the copy does not affect the original, which runs once.
    assert_eq!(send(&mut node, &mut caller, &call), Some(1));
    assert_eq!(send(&mut node, &mut caller, &call), Some(1));
}

#[test]
fn malformed_command_message_closes_the_link() {
    let (mut node, call) = node_and_call();
    let mut peer = connect(&mut node, 3);
    let reasons = super::send(&mut node, &mut peer, &call[..20]).reasons();
    assert_eq!(reasons, [PeerError::BadMessage.into()]);
}
