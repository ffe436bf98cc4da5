//! Tests that use the flight recorder's replay mode to make a node's random generator return chosen
//! values.

use alloc::vec::Vec;

use super::*;
use crate::identity::{CommunityId, Identity};
use crate::node::Node;
use crate::protocol::link::ChannelBinding;
use crate::time::UnixMillis;

/// Checks that a client never sends the same handshake challenge to two servers (L-24): if the
/// random generator repeats a 32-character challenge, the second handshake draws a new one.
#[test]
fn challenge_already_sent_to_another_server_is_regenerated() {
    let identity = |seed| Identity::from_seed([seed; 32]);
    let members = [1, 2, 3].map(|seed| identity(seed).id());
    let player = Recorder::player();
    let mut config = Config::new(
        CommunityId::from_name("test"),
        members,
        UnixMillis(1_700_000_000_000),
    );
    config.monitors.push(Arc::new(player.clone()));
    let mut node = Node::new(config, &identity(1), [9; 32], Instant::ZERO);
    let next_requests: Vec<String> = members[1..]
        .iter()
        .map(|peer| {
            node.dial(Instant::ZERO, *peer, "somewhere")
                .expect("the peer is a member");
            let link = node.links().last().expect("the dial has a link").link;
            player.load_responses(
                (0..32)
                    .map(|byte| CryptoResponse {
                        request: CryptoRequest::Random,
                        output: Some(Bytes::copy_from_slice(&[byte])),
                    })
                    .collect(),
            );
            node.handle_dialled(Instant::ZERO, link, ChannelBinding::None);
            player
                .take_mismatch()
                .expect("the node makes a request after the 32 characters")
                .requested
        })
        .collect();
    assert_eq!(
        next_requests,
        ["ephemeral key (32 bytes)", "random value (1 bytes)"]
    );
}
