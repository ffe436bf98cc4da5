//! What only shows when chance repeats itself: a tape answers in its place.

use alloc::vec::Vec;

use super::*;
use crate::identity::{CommunityId, Identity};
use crate::node::Node;
use crate::protocol::link::ChannelBinding;
use crate::time::UnixMillis;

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
    let asked: Vec<String> = members[1..]
        .iter()
        .map(|peer| {
            node.dial(Instant::ZERO, *peer, "somewhere")
                .expect("a member");
            let link = node.links().last().expect("a dial").link;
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
                .expect("more is asked for than the 32 characters")
                .requested
        })
        .collect();
    assert_eq!(asked, ["an ephemeral key of 32 bytes", "a draw of 1 bytes"]);
}
