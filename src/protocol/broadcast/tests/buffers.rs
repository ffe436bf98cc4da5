//! The limits and timers of the unsent posts and of the reorder buffer.

use super::*;

const LARGE: usize = 32 * 1024;

/// Returns `post` with another sequence number. This is faster than signing.
fn renumbered(post: &Post, seq: u64) -> Post {
    let mut bytes = post.message().to_vec();
    // The index, the time, the length of the topic, the body and the signature follow.
    let end = bytes.len() - (4 + 8 + 1 + post.body().len() + 66);
    bytes[end - 8..end].copy_from_slice(&seq.to_be_bytes());
    Post::decode(&bytes.into()).unwrap()
}

fn insert(bot: &mut PostSequencer, second: u64, post: Post) {
    bot.reorder.insert(at(second), LinkId(1), post);
}

#[test]
fn unsent_posts_are_limited_in_number_and_size() {
    for (len, limit) in [(0, 8_192), (LARGE, 16)] {
        let mut outgoing = OutgoingPosts::default();
        let first = post(1, 1, len);
        outgoing.push(at(0), first.clone());
        outgoing.mark_sent(1);
        for seq in 2..limit + 3 {
            outgoing.push(at(0), renumbered(&first, seq));
        }
        assert_eq!(outgoing.unsent().len() as u64, limit);
    }
}

/// P-5, P-10
#[test]
fn unsent_posts_are_pushed_then_announced_and_then_a_backlog() {
    for (second, pushed, backlog) in [
        (29, &[1, 2][..], &[][..]),
        (30, &[], &[]),
        (120, &[], &[1, 2]),
    ] {
        let mut bot = start(Vec::new());
        bot.author_rate_limit = 4;
        for _ in 0..2 {
            bot.publish(clocks(0), "", b"", 1);
        }
        link_up(&mut bot, second, 1);
        assert_eq!(
            bot.outbox
                .contains(&BroadcastAction::HasMessages(LinkId(1))),
            !backlog.is_empty()
        );

        let [sent, _] = drain(&mut bot, at(second));
        let sent = sent
            .iter()
            .map(|bytes| Post::decode(bytes).unwrap().id().seq);
        assert_eq!(Vec::from_iter(sent), pushed);
        let pulled = (0..3).filter_map(|_| bot.next_message(at(second), LinkId(1)));
        assert_eq!(Vec::from_iter(pulled.map(|post| post.id().seq)), backlog);
        assert_eq!(bot.blocked_until(at(second)).is_none(), backlog.is_empty());
    }
}

#[test]
fn link_that_becomes_eager_gets_128_kib_of_unsent_posts() {
    let mut bot = start(Vec::new());
    link_up(&mut bot, 0, 1);
    let version = ModeVersion(1);
    bot.handle_message(at(0), LinkId(1), PlumtreeMessage::Prune { version });
    for _ in 0..6 {
        bot.publish(clocks(0), "", &[0; 32 * 1024], 1);
    }
    for (message, posts) in [
        (ihave(&[]), 0),
        (
            PlumtreeMessage::Graft {
                version,
                ids: Vec::new(),
            },
            4,
        ),
    ] {
        bot.handle_message(at(0), LinkId(1), message);
        assert_eq!(receivers(&mut bot).len(), posts);
    }
}

#[test]
fn out_of_order_posts_of_all_authors_are_limited_together() {
    let mut bot = sequencer(0, &[]);
    for author in [1, 2] {
        let first = post(author, 1, LARGE);
        for seq in 2..2 + 256 {
            insert(&mut bot, 0, renumbered(&first, seq));
        }
    }
    assert!(posts_and_gaps(&mut bot).is_empty());
    insert(&mut bot, 0, post(3, 2, 1));
    assert_eq!(posts_and_gaps(&mut bot), [-1, 2]);

    insert(&mut bot, 0, post(3, 4, 0));
    assert!(posts_and_gaps(&mut bot).is_empty());
}

#[test]
fn empty_posts_count_towards_the_limit_of_those_that_await_storage() {
    let mut bot = sequencer(0, &[]);
    let first = post(1, 1, 0);
    for seq in 1..=8_193 {
        assert!(!bot.reorder.is_full());
        insert(&mut bot, 0, renumbered(&first, seq));
    }
    assert!(bot.reorder.is_full());
    posts_and_gaps(&mut bot);
    assert!(!bot.reorder.is_full());
}

#[test]
fn later_post_does_not_prolong_the_wait_and_has_its_own_timeout() {
    let mut bot = sequencer(0, &[]);
    insert(&mut bot, 0, post(1, 2, 0));
    // The stream outlasts the longest wait of a single post.
    for step in 1..30 {
        insert(&mut bot, 5 * step, post(1, 2 * step + 2, 0));
        assert_eq!(bot.reorder.wake_at(), Some(at(5 * step + 5)));
    }
}

#[test]
fn gaps_are_merged_neither_across_authors_nor_into_a_batch() {
    let mut bot = sequencer(0, &[]);
    bot.reorder.skip(at(0), post(1, 1, 0));
    assert_eq!(bot.reorder.begin_batch().len(), 1);
    bot.reorder.skip(at(0), post(1, 2, 0));
    bot.reorder.skip(at(0), post(2, 1, 0));
    assert_eq!(bot.reorder.finish_batch().count(), 1);
    assert_eq!(posts_and_gaps(&mut bot), [-1, -1]);
}

#[test]
fn reported_posts_become_a_gap_only_if_they_are_overdue_and_none_is_arriving() {
    let mut bot = sequencer(0, &[]);
    for (author, seq, age) in [(5, 2, 0), (1, 1, 140), (2, 5, 140), (3, 7, 140), (4, 2, 0)] {
        bot.reorder
            .await_reported(at(0), post(author, seq, 0).id(), Duration::from_secs(age));
    }
    insert(&mut bot, 5, post(1, 1, 0));
    insert(&mut bot, 5, post(2, 2, 0));
    for (second, expected) in [
        (10, &[1, -7][..]),
        (20, &[-1, 2]),
        (29, &[]),
        (30, &[-3]),
        (150, &[-2, -2]),
    ] {
        bot.reorder.handle_timeout(at(second));
        assert_eq!(posts_and_gaps(&mut bot), expected, "at {second} s");
    }
}

/// P-19
#[test]
fn posts_in_an_old_head_are_awaited_for_ten_seconds() {
    let mut bot = linked();
    for (last_post, wake_at) in [(0, None), (3, Some(at(10)))] {
        let status = AuthorStatus {
            incarnation: 1,
            head_seq: 1,
            last_post,
            age: Duration::from_secs(600),
        };
        bot.handle_posts_reported(at(0), id(4), status);
        assert_eq!(bot.wake_at(), wake_at);
    }
    bot.handle_timeout(at(10));
    drain(&mut bot, at(10));
    assert_eq!(bot.stats().skipped, 3);
}

#[test]
fn head_of_an_earlier_incarnation_reports_no_posts() {
    let mut bot = sequencer(0, &[]);
    insert(&mut bot, 0, post(1, 1, 0));
    let old = PostId {
        incarnation: 0,
        ..post(1, 9, 0).id()
    };
    bot.reorder.await_reported(at(0), old, Duration::ZERO);
    assert_eq!(bot.reorder.wake_at(), None);
}
