//! A node's own posts that no link has carried yet.

use interbot::internal::protocol::broadcast::PlumtreeMessage;

use super::*;

#[test]
fn shutdown_pushes_a_post_that_was_only_announced() {
    let mut node = node();
    let mut peer = connect(&mut node, 2);
    let mut prune = PlumtreeMessage::Prune {
        version: Default::default(),
    };
    if let PlumtreeMessage::Prune { version } = &mut prune {
        version.0 += 1;
    }
    send(&mut node, &mut peer, &bytes_of(|out| prune.encode(out)));
    node.call(T0, publish_request(&[b'1'; 8_000])).unwrap();
    assert_eq!(node.pending_posts(), 1);

    node.input(T0, Input::ShutDown);
    assert!(node.drain(T0).sent[&peer.id].len() > 8_000);
}

#[test]
fn relayed_post_does_not_count_as_the_own_one_with_the_same_number() {
    let mut node = node();
    node.request(T0, publish_request(b"1"));
    run_timers(&mut node, at(5_000));

    // By now the post is too old to be pushed on a new link.
    run_timers(&mut node, at(40_000));
    let [mut from, to] = [2, 3].map(|seed| connect(&mut node, seed));
    let post = author(2, 1).sign(crate::POST_TIME, "", &[7; 1_000]);
    assert!(send(&mut node, &mut from, post.message()).sent[&to.id].len() > 1_000);
    assert_eq!(node.pending_posts(), 1);
}
