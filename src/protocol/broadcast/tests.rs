//! Tests of post validation, ordering and encoding, and of two linked broadcast state machines.

mod buffers;
mod envelopes;
mod flooding;
mod model;

use alloc::vec::Vec;

use bytes::Bytes;

use super::message::MAX_MARKED_BODY;
use super::*;
use crate::crypto::{InsecureCrypto, InsecureSigner, RustCrypto};
use crate::protocol::broadcast::message::PostHeader;
use crate::protocol::broadcast::plumtree::ModeVersion;
use crate::time::UnixMillis;
use crate::wire::CborError;

/// The wall clock in these tests.
const TIME: UnixMillis = UnixMillis(1_800_000_000_000);

const fn clocks(second: u64) -> Now {
    Now {
        instant: at(second),
        wall: TIME,
    }
}

fn post_of(delivery: PostDelivery) -> Option<Post> {
    match delivery {
        PostDelivery::Post(post, _) => Some(post),
        PostDelivery::Gap { .. } => None,
    }
}

/// Completes all pending storage writes, and returns the sequence number of each delivered post and
/// the negated size of each gap.
fn posts_and_gaps(sequencer: &mut PostSequencer) -> Vec<i128> {
    let mut all = Vec::new();
    while !sequencer.reorder.begin_batch().is_empty() {
        all.extend(
            sequencer
                .reorder
                .finish_batch()
                .map(|delivery| match delivery {
                    PostDelivery::Post(post, _) => i128::from(post.id().seq),
                    PostDelivery::Gap { count, .. } => -i128::from(count),
                }),
        );
    }
    all
}

const LIMITS: AuthorLimits = AuthorLimits {
    messages: 10_000,
    broadcast_envelopes: Rate::new(10, 100),
};

/// Creates a test instance of the component that numbers and validates posts. The keys of the local
/// bot and of the members are derived from the given seeds.
fn sequencer(seed: u8, members: &[u8]) -> PostSequencer {
    let identity = |seed| Identity::from_seed([seed; 32]);
    let members = Arc::new(members.iter().map(|seed| identity(*seed).id()).collect());
    let counter = PostCounter {
        incarnation: u64::from(seed),
        next_seq: 1,
    };
    PostSequencer::new(
        Arc::new(RustCrypto),
        &identity(seed),
        community(),
        members,
        counter,
        DeliveryCursors::default(),
    )
}

/// Decodes `bytes` as a post, and returns whether the test receiver classifies it as new,
/// duplicate, forged or from a non-member.
fn classify_bytes(sequencer: &PostSequencer, bytes: &Bytes) -> Result<PostVerdict, CborError> {
    Post::decode(bytes).map(|post| sequencer.classify(&post))
}

/// Asserts that `post` is new, and inserts it into the reorder buffer at time `second`.
fn receive(sequencer: &mut PostSequencer, second: u64, post: &Post) {
    assert_eq!(sequencer.classify(post), PostVerdict::New);
    sequencer
        .reorder
        .insert(at(second), LinkId(7), post.clone());
}

const fn at(second: u64) -> Instant {
    Instant::from_millis(second * 1_000)
}

/// Completes all pending storage writes, and returns the bodies of the posts that are then
/// delivered.
fn delivered(sequencer: &mut PostSequencer) -> Vec<Bytes> {
    let mut all = Vec::new();
    while !sequencer.reorder.begin_batch().is_empty() {
        all.extend(
            sequencer
                .reorder
                .finish_batch()
                .filter_map(post_of)
                .map(|post| post.body()),
        );
    }
    all
}

fn publish_many(sequencer: &mut PostSequencer, count: u8) -> Vec<Post> {
    (1..=count)
        .map(|n| sequencer.sign(TIME, "", &[n]))
        .collect()
}

fn actions(bot: &mut Broadcast) -> Vec<BroadcastAction> {
    core::iter::from_fn(|| bot.poll()).collect()
}

/// Runs all broadcast actions with instant storage, and returns the forwarded messages and the
/// delivered bodies.
fn drain(broadcast: &mut Broadcast, now: Instant) -> [Vec<Bytes>; 2] {
    let (mut sent, mut delivered) = (Vec::new(), Vec::new());
    loop {
        let mut action = broadcast.poll();
        if action.is_none() && broadcast.release_posts(now, |_| true) {
            action = broadcast.poll();
        }
        let Some(action) = action else { break };
        match action {
            BroadcastAction::Persist { write, .. } => broadcast.handle_persisted(write),
            BroadcastAction::Plumtree(PlumtreeAction::Forward { bytes, .. }) => sent.push(bytes),
            BroadcastAction::Deliver(PostDelivery::Post(post, _)) => delivered.push(post.body()),
            _ => {}
        }
    }
    [sent, delivered]
}

fn id(member: u8) -> BotId {
    Identity::numbered(member).id()
}

fn community() -> CommunityId {
    CommunityId::from_name("test")
}

fn post(author: u8, seq: u64, len: usize) -> Post {
    let author = id(author);
    let id = PostId {
        author,
        incarnation: 1,
        seq,
    };
    let header = PostHeader::new(id, seq as u32, TIME, "", false);
    Post::new(
        header,
        "",
        &vec![0; len],
        &community(),
        &InsecureSigner(*author.as_bytes()),
    )
}

/// Flips the last bit of the body of a post or an envelope.
fn altered(message: &Bytes) -> Bytes {
    let mut bytes = message.to_vec();
    bytes[message.len() - 67] ^= 1;
    bytes.into()
}

/// Starts a bot that has real signatures, no stored state and no members.
fn new_bot(identity: &Identity) -> Broadcast {
    let crypto = Arc::new(RustCrypto);
    Broadcast::new(clocks(0), crypto, identity, community(), 1, LIMITS)
}

/// Starts bot 0, one of six members.
fn start(items: Vec<(Bytes, Bytes)>) -> Broadcast {
    let crypto = Arc::new(InsecureCrypto);
    let mut bot = Broadcast::restore(
        clocks(0),
        crypto,
        Identity::numbered(0),
        community(),
        1,
        LIMITS,
        items,
    )
    .unwrap();
    bot.set_members(Arc::new((0..6).map(id).collect()));
    bot
}

/// Opens the link that has the number of `member`.
fn link_up(bot: &mut Broadcast, second: u64, member: u8) {
    let link = LinkId(member.into());
    bot.handle_link_up(at(second), link, id(member), Duration::from_millis(10));
    bot.handle_message(at(second), link, ihave(&[]));
}

fn ihave(ids: &[MessageId]) -> PlumtreeMessage {
    PlumtreeMessage::IHave { ids: ids.into() }
}

/// Returns a bot with eager links to the members 1 to 3.
fn linked() -> Broadcast {
    let mut bot = start(Vec::new());
    for member in 1..=3 {
        link_up(&mut bot, 0, member);
    }
    actions(&mut bot);
    bot
}

fn written(bot: &mut Broadcast) -> Vec<(Bytes, Bytes)> {
    let item = |action| match action {
        BroadcastAction::Persist { key, value, .. } => Some((key, value)),
        _ => None,
    };
    actions(bot).into_iter().filter_map(item).collect()
}

/// Returns the members that are given a post or an envelope, where 0 is the bot itself.
fn receivers(bot: &mut Broadcast) -> Vec<u64> {
    let receiver = |action| match action {
        BroadcastAction::Envelope { .. } | BroadcastAction::Deliver(PostDelivery::Post(..)) => {
            Some(0)
        }
        BroadcastAction::Plumtree(PlumtreeAction::Forward { link, .. }) => Some(link.0),
        _ => None,
    };
    actions(bot).into_iter().filter_map(receiver).collect()
}

#[test]
fn published_post_is_delivered_to_peer() {
    let identities = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
    let members: Arc<BTreeSet<BotId>> = Arc::new(identities.iter().map(Identity::id).collect());
    let [mut ann, mut bob] = [0, 1].map(|own| {
        let mut broadcast = new_bot(&identities[own]);
        broadcast.set_members(members.clone());
        broadcast.handle_link_up(
            at(0),
            LinkId(1),
            identities[1 - own].id(),
            Duration::from_millis(10),
        );
        broadcast
    });
    ann.publish(clocks(1), "", b"hello", 1);
    let [sent, _] = drain(&mut ann, at(1));
    assert_eq!(sent.len(), 1);
    for bytes in &sent {
        assert_eq!(
            bob.handle_post(
                clocks(1),
                LinkId(1),
                Post::decode(bytes).expect("valid post"),
            ),
            PostVerdict::New
        );
    }
    assert_eq!(
        drain(&mut bob, at(1)),
        [Vec::new(), [Bytes::from("hello")].into()]
    );
}

#[test]
fn flushing_own_posts_sends_each_in_full_once_to_lazy_plumtree_peer() {
    let [own, other] = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
    let mut broadcast = new_bot(&own);
    let link = LinkId(1);
    broadcast.handle_link_up(at(0), link, other.id(), Duration::from_millis(10));
    broadcast.handle_message(
        at(0),
        link,
        PlumtreeMessage::Prune {
            version: ModeVersion(1),
        },
    );
    broadcast.publish(clocks(1), "", &[7; MAX_MARKED_BODY + 1], 1);
    let forwarded = [(); 3].map(|()| {
        let [forwarded, _] = drain(&mut broadcast, at(1));
        broadcast.flush_own_posts();
        forwarded.len()
    });
    assert_eq!(forwarded, [0, 1, 0]);
}

#[test]
fn author_waits_for_lazy_peer_to_request_its_posts_but_not_forever() {
    let [own, other] = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
    let mut broadcast = new_bot(&own);
    for second in [1, 2] {
        broadcast.publish(clocks(second), "", &[7; 40_000], 1);
    }
    assert_eq!(broadcast.blocked_until(at(2)), None, "there is no link");
    broadcast.handle_link_up(at(2), LinkId(1), other.id(), Duration::from_millis(10));
    let deadlines = [2, 31].map(|second| broadcast.blocked_until(at(second)));
    assert_eq!(deadlines, [Some(at(31)), None]);
    broadcast.handle_post_sent(1);
    assert_eq!(broadcast.blocked_until(at(2)), None);
}

#[test]
fn announced_post_is_requested_when_it_is_overdue() {
    let mut bot = linked();
    let ids = vec![post(4, 1, 0).message_id()];
    let link = LinkId(1);
    bot.handle_message(at(0), link, ihave(&ids));
    bot.handle_timeout(at(1));
    let message = PlumtreeMessage::Graft {
        version: ModeVersion(0),
        ids,
    };
    assert_eq!(
        actions(&mut bot),
        [BroadcastAction::Plumtree(PlumtreeAction::Send {
            link,
            message
        })]
    );
}

#[test]
fn requested_copy_of_a_delivered_post_ends_the_request_only_if_it_is_genuine() {
    let genuine = post(4, 1, 1);
    let forged = Post::decode(&altered(genuine.message())).unwrap();
    let message_id = genuine.message_id();
    let mut bot = start(vec![persist::cursor_item(&id(0), genuine.id())]);
    link_up(&mut bot, 0, 1);
    bot.handle_message(at(0), LinkId(1), ihave(&[message_id]));
    for (post, is_missing) in [(forged, true), (genuine, false)] {
        bot.handle_post(clocks(0), LinkId(1), post);
        assert_eq!(bot.plumtree.is_missing(message_id), is_missing);
    }
}

#[test]
fn post_is_accepted_only_once() {
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    let post = ann.sign(TIME, "", b"hello");
    assert_eq!(Post::decode(post.message()), Ok(post.clone()));
    receive(&mut bob, 0, &post);
    assert_eq!(
        [bob.classify(&post), ann.classify(&post)],
        [PostVerdict::Duplicate; 2]
    );
}

#[test]
fn non_member_or_altered_post_is_not_accepted() {
    let (mut ann, bob, mut eve) = (
        sequencer(1, &[1, 2]),
        sequencer(2, &[1, 2]),
        sequencer(3, &[1, 2]),
    );
    assert_eq!(
        bob.classify(&eve.sign(TIME, "", b"let me in")),
        PostVerdict::NonMember
    );
    let good = ann.sign(TIME, "", b"hello").message().clone();
    for byte in 0..good.len() {
        let mut changed = good.to_vec();
        changed[byte] ^= 1;
        // Every byte is either signed or fixed by the canonical encoding.
        assert_ne!(
            classify_bytes(&bob, &changed.into()),
            Ok(PostVerdict::New),
            "byte {byte}"
        );
    }
}

#[test]
fn forged_post_does_not_mark_valid_post_as_seen() {
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    let valid = ann.sign(TIME, "", b"hello");
    let mut forged = valid.message().to_vec();
    *forged.last_mut().expect("non-empty message") ^= 1;
    assert_eq!(
        classify_bytes(&bob, &forged.into()),
        Ok(PostVerdict::Forged)
    );
    receive(&mut bob, 0, &valid);
}

#[test]
fn post_from_other_community_fails_verification() {
    let mut ann = sequencer(1, &[1, 2]);
    ann.community = CommunityId::from_name("elsewhere");
    assert_eq!(
        sequencer(2, &[1, 2]).classify(&ann.sign(TIME, "", b"hello")),
        PostVerdict::Forged
    );
}

#[test]
fn flooding_terminates_in_cycle_of_three_bots() {
    let mut sequencers = [
        sequencer(1, &[1, 2, 3]),
        sequencer(2, &[1, 2, 3]),
        sequencer(3, &[1, 2, 3]),
    ];
    let post = sequencers[0].sign(TIME, "", b"round");
    let (mut accepted, mut sent) = ([1, 0, 0], 0);
    let mut in_flight: Vec<_> = [1, 2].map(|to| (0, to)).into();
    while let Some((from, to)) = in_flight.pop() {
        sent += 1;
        if sequencers[to].classify(&post) == PostVerdict::New {
            sequencers[to]
                .reorder
                .insert(at(0), LinkId(0), post.clone());
            accepted[to] += 1;
            in_flight.push((to, 3 - from - to));
        }
    }
    assert_eq!((accepted, sent), ([1, 1, 1], 4));
}

#[test]
fn post_is_delivered_only_after_being_durably_marked_as_delivered() {
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    let posts = publish_many(&mut ann, 100);
    receive(&mut bob, 0, &posts[0]);
    assert_eq!(bob.reorder.begin_batch(), [posts[0].id()]);
    // The remaining posts arrive while the first write is in flight.
    for post in &posts[1..] {
        receive(&mut bob, 0, post);
    }
    assert_eq!(bob.reorder.begin_batch(), []);
    assert_eq!(
        bob.reorder.finish_batch().collect::<Vec<_>>(),
        [PostDelivery::Post(posts[0].clone(), LinkId(7))]
    );
    assert_eq!(bob.reorder.begin_batch(), [posts[99].id()]);
    assert_eq!(
        bob.reorder
            .finish_batch()
            .filter_map(post_of)
            .collect::<Vec<_>>(),
        posts[1..]
    );
    assert_eq!(
        (
            bob.reorder.begin_batch(),
            bob.reorder.finish_batch().count()
        ),
        (Vec::new(), 0)
    );
}

/// P-7
#[test]
fn subscriber_gets_a_post_only_once_its_cursor_is_durable() {
    let mut bot = linked();
    let post = post(4, 1, 0);
    bot.handle_post(clocks(0), LinkId(1), post.clone());
    bot.release_posts(at(0), |_| true);
    assert_eq!(written(&mut bot), [persist::cursor_item(&id(0), post.id())]);
    bot.handle_persisted(1);
    assert_eq!(actions(&mut bot), []);
    bot.handle_persisted(2);
    assert_eq!(receivers(&mut bot), [0]);
}

#[test]
fn nothing_is_released_without_a_new_post() {
    let mut bot = linked();
    assert!(!bot.release_posts(at(0), |_| true));
    assert_eq!((actions(&mut bot), bot.wake_at()), (vec![], None));
}

#[test]
fn counter_and_cursors_without_a_subscriber_are_saved_after_thirty_seconds() {
    let mut author = linked();
    author.publish(clocks(0), "", b"", 1);
    let mut relay = linked();
    relay.handle_post(clocks(0), LinkId(1), post(4, 1, 0));
    relay.release_posts(at(0), |_| false);
    assert_eq!(relay.stats().posts, 1);

    for (mut bot, item) in [
        (author, persist::counter_item(&id(0), 2)),
        (relay, persist::cursor_item(&id(0), post(4, 1, 0).id())),
    ] {
        bot.handle_timeout(at(29));
        assert_eq!(written(&mut bot), []);
        assert_eq!(bot.wake_at(), Some(at(30)));
        bot.handle_timeout(at(30));
        assert_eq!(written(&mut bot), [item]);
        assert_eq!(bot.wake_at(), Some(at(180)));
    }
}

/// P-7.3
#[test]
fn older_posts_are_skipped_for_two_minutes_after_a_start_without_state() {
    let state = written(&mut start(Vec::new()));
    for (items, second, age_ms, skipped) in [
        (vec![], 119, 119_002, 1),
        (vec![], 119, 119_001, 0),
        (vec![], 120, 200_000, 0),
        (state, 119, 119_002, 0),
    ] {
        let mut bot = start(items);
        let wall = UnixMillis(TIME.0 + age_ms);
        bot.handle_post(
            Now {
                wall,
                ..clocks(second)
            },
            LinkId(1),
            post(4, 1, 0),
        );
        drain(&mut bot, at(second));
        assert_eq!(bot.stats().skipped, skipped);
    }
}

#[test]
fn out_of_order_post_is_buffered_until_reorder_timeout() {
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    let posts = publish_many(&mut ann, 9);
    let body = |numbers: &[u8]| {
        numbers
            .iter()
            .map(|n| Bytes::copy_from_slice(&[*n]))
            .collect::<Vec<_>>()
    };
    for (second, post) in [(0, 0), (0, 5), (1, 3), (2, 2)] {
        receive(&mut bob, second, &posts[post]);
        assert_eq!(bob.classify(&posts[post]), PostVerdict::Duplicate);
    }
    assert_eq!(delivered(&mut bob), body(&[1]));
    // Each post that narrows the gap restarts the reorder timeout.
    bob.reorder.handle_timeout(at(11));
    assert_eq!(
        (delivered(&mut bob), bob.reorder.wake_at()),
        (body(&[]), Some(at(12)))
    );
    receive(&mut bob, 11, &posts[1]);
    assert_eq!(
        (delivered(&mut bob), bob.reorder.wake_at()),
        (body(&[2, 3, 4]), Some(at(21)))
    );
    bob.reorder.handle_timeout(at(21));
    assert_eq!(
        (delivered(&mut bob), bob.reorder.wake_at()),
        (body(&[6]), None)
    );
    assert_eq!(bob.classify(&posts[4]), PostVerdict::Duplicate);
    receive(&mut bob, 22, &posts[6]);
    assert_eq!(delivered(&mut bob), body(&[7]));
}

#[test]
fn slowly_supplied_predecessors_delay_a_post_by_two_minutes_at_most() {
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    let posts = publish_many(&mut ann, 70);
    receive(&mut bob, 0, &posts[69]);
    for (second, post) in (2..120).step_by(2).zip(&posts) {
        bob.reorder.handle_timeout(at(second));
        receive(&mut bob, second, post);
    }
    assert_eq!(delivered(&mut bob).len(), 59);
    assert_eq!(bob.reorder.wake_at(), Some(at(120)));
    bob.reorder.handle_timeout(at(120));
    assert_eq!(posts_and_gaps(&mut bob), [-10, 70]);
}

#[test]
fn missing_and_skipped_posts_are_reported_as_gaps_in_order() {
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    let posts = publish_many(&mut ann, 9);
    bob.reorder.skip(at(0), posts[1].clone());
    for index in [2, 3, 8] {
        receive(&mut bob, 0, &posts[index]);
    }
    bob.reorder.handle_timeout(at(10));
    assert_eq!(posts_and_gaps(&mut bob), [-2, 3, 4, -4, 9]);
}

#[test]
fn gap_is_reported_although_restored_author_repeats_sequence_numbers() {
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    for post in publish_many(&mut ann, 3) {
        receive(&mut bob, 0, &post);
    }
    ann.counter.next_seq = 2;
    ann.raise_incarnation(9);
    receive(&mut bob, 0, &publish_many(&mut ann, 3)[2]);
    bob.reorder.handle_timeout(at(10));
    assert_eq!(posts_and_gaps(&mut bob), [1, 2, 3, -2, 4]);
}

#[test]
fn posts_reported_by_head_become_gap_once_they_stop_arriving() {
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    let posts = publish_many(&mut ann, 6);
    bob.reorder
        .await_reported(at(0), posts[4].id(), Duration::from_secs(100));
    assert_eq!(bob.reorder.wake_at(), Some(at(50)));
    receive(&mut bob, 49, &posts[0]);
    bob.reorder.handle_timeout(at(50));
    assert_eq!(posts_and_gaps(&mut bob), [1]);
    bob.reorder.handle_timeout(at(60));
    assert_eq!(bob.classify(&posts[4]), PostVerdict::Duplicate);
    receive(&mut bob, 60, &posts[5]);
    assert_eq!(posts_and_gaps(&mut bob), [-4, 6]);
    assert_eq!(bob.reorder.wake_at(), None);
}

#[test]
fn gap_sizes_saturate_for_extreme_sequence_numbers() {
    let (mut eve, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    for (incarnation, next_seq) in [(2, u64::MAX - 1), (3, 1), (4, u64::MAX - 1)] {
        eve.raise_incarnation(incarnation);
        eve.counter.next_seq = next_seq;
        bob.reorder.skip(at(0), eve.sign(TIME, "", b""));
    }
    bob.reorder.handle_timeout(at(10));
    assert_eq!(posts_and_gaps(&mut bob), [-i128::from(u64::MAX)]);
}

#[test]
fn sequence_gap_delays_only_posts_of_same_author() {
    let (mut eve, mut bob) = (sequencer(1, &[1, 2, 3]), sequencer(2, &[1, 2, 3]));
    for n in 1..=200 {
        eve.counter.next_seq = 2 * n;
        receive(&mut bob, 0, &eve.sign(TIME, "", &[0; MAX_POST_BODY]));
    }
    assert_eq!(delivered(&mut bob).len(), 200 - 130);
    receive(&mut bob, 0, &sequencer(3, &[]).sign(TIME, "", b"hello"));
    assert_eq!(delivered(&mut bob), [&b"hello"[..]]);
}

#[test]
fn post_reorder_buffer_signals_backpressure_when_storage_lags() {
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    let mut accepted = 0;
    while !bob.reorder.is_full() {
        receive(&mut bob, 0, &ann.sign(TIME, "", &[0; MAX_POST_BODY]));
        accepted += 1;
    }
    assert_eq!(
        (accepted, delivered(&mut bob).len(), bob.reorder.is_full()),
        (66, 66, false)
    );
}

#[test]
fn post_ids_stay_unique_after_restart_or_rollback() {
    let counter = |incarnation, next_seq| PostCounter {
        incarnation,
        next_seq,
    };
    let (mut ann, mut bob) = (sequencer(1, &[1, 2]), sequencer(2, &[1, 2]));
    let old = publish_many(&mut ann, 5);
    for post in &old {
        receive(&mut bob, 0, post);
    }
    // Restart from a backup taken after two posts, then without any state. Both produce new ids.
    for restored in [counter(700, 3), counter(800, 1)] {
        ann.counter = restored;
        ann.signed = 0;
        for post in publish_many(&mut ann, 3) {
            receive(&mut bob, 0, &post);
        }
    }
    assert_eq!(delivered(&mut bob).len(), 5 + 3 + 3);
    for post in old {
        assert_eq!(bob.classify(&post), PostVerdict::Duplicate);
    }
}

#[test]
fn posts_are_counted_anew_only_in_a_greater_incarnation() {
    let mut ann = sequencer(1, &[]);
    for (incarnation, expected) in [(1, (1, 1)), (1, (1, 2)), (0, (1, 3)), (2, (2, 1))] {
        ann.raise_incarnation(incarnation);
        let post = ann.sign(TIME, "", b"");
        assert_eq!((post.id().incarnation, post.index()), expected);
    }
}

#[test]
fn post_deduplication_distinguishes_authors_with_common_id_prefix() {
    // The ids form two groups of 100 that differ only in their last byte.
    let author = |n: u8| {
        BotId::from_bytes_unchecked(core::array::from_fn(
            |index| if index == 31 { n } else { n / 100 },
        ))
    };
    let id = |n, seq| PostId {
        author: author(n),
        incarnation: 1,
        seq,
    };
    let mut cursors = DeliveryCursors::default();
    for n in 0..200 {
        assert_eq!(
            (cursors.get(&author(n)), cursors.advance(id(n, 2))),
            (None, true),
            "author {n}"
        );
    }
    assert_eq!(cursors.iter().collect::<DeliveryCursors>(), cursors);
    for n in 0..200 {
        assert!(
            !cursors.advance(id(n, 1)) && cursors.get(&author(n)) == Some(id(n, 2)),
            "author {n}"
        );
    }
    let authors: Vec<BotId> = cursors.iter().map(|last| last.author).collect();
    assert!(authors.len() == 200 && authors.is_sorted());
}

#[test]
fn post_decode_rejects_malformed_input() {
    let good = sequencer(1, &[1])
        .sign(TIME, "", &[7; 300])
        .message()
        .clone();
    assert!(Post::decode(&good).is_ok());
    for len in 0..good.len() {
        assert!(
            Post::decode(&good.slice(..len)).is_err(),
            "truncated to {len} bytes"
        );
    }
    let mut longer = good.to_vec();
    longer.push(0);
    assert_eq!(Post::decode(&longer.into()), Err(CborError::TrailingBytes));
    for (index, value) in [(0, 0x82), (0, 0x84), (1, 0), (1, 2), (0, 0xa4)] {
        let mut changed = good.to_vec();
        changed[index] = value;
        assert!(
            Post::decode(&changed.into()).is_err(),
            "byte {index} set to {value:#x}"
        );
    }
    assert!(ciborium::from_reader::<ciborium::Value, _>(&good[..]).is_ok());
}

#[test]
fn largest_post_fits_in_one_link_layer_record() {
    let post = sequencer(1, &[1]).sign(TIME, &"t".repeat(MAX_TOPIC_LEN), &[0; MAX_POST_BODY]);
    assert!(post.message().len() < crate::wire::MAX_PLAINTEXT);
    assert_eq!(Post::decode(post.message()), Ok(post));
    let post = sequencer(1, &[1]).sign(TIME, "", &[0; MAX_POST_BODY + 1]);
    assert_eq!(Post::decode(post.message()), Err(CborError::OutOfRange));
}

/// Generates the contents of `tests/vectors/posts.json` from fixed keys.
#[cfg(feature = "std")]
fn post_vectors() -> serde_json::Value {
    use interbot_testkit::vectors::hex;
    use serde_json::json;

    let community = CommunityId::from_name("test");
    let mut good = Vec::new();
    for (name, topic, body, is_marked) in [
        ("text", "chat", &b"hello"[..], false),
        ("empty topic and body", "", b"", false),
        (
            "64-byte topic and 300-byte body",
            &"é".repeat(32),
            &[0xff; 300],
            false,
        ),
        ("marked text", "chat", b"hello", true),
        (
            "largest marked post",
            &"é".repeat(32),
            &[0xff; MAX_MARKED_BODY],
            true,
        ),
    ] {
        let mut ann = sequencer(1, &[1, 2]);
        ann.counter = PostCounter {
            incarnation: 0x0102_0304_0506_0708,
            next_seq: 300,
        };
        let post = ann.sign_next(TIME, topic, body, is_marked);
        assert_eq!((post.topic(), &post.body()[..]), (topic, body));
        let signed = post.signed_bytes(&community);
        good.push(json!({
            "name": name,
            "seed": hex(&[1; 32]),
            "community": hex(community.as_bytes()),
            "incarnation": 0x0102_0304_0506_0708_u64,
            "seq": 300,
            "index": 1,
            "time": TIME.0,
            "marked": is_marked,
            "topic": topic,
            "body": hex(body),
            "signed": hex(&signed),
            "signature": hex(post.signature()),
            "message": hex(post.message()),
        }));
    }
    let good_post = sequencer(1, &[1]).sign(TIME, "chat", &[b'x'; 70]);
    let edit = |name: &str, reason: &str, change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = good_post.message().to_vec();
        change(&mut bytes);
        json!({ "name": name, "reason": reason, "message": hex(&bytes) })
    };
    let oversized = sequencer(1, &[1]).sign_marked(TIME, "", &[b'x'; MAX_MARKED_BODY + 1]);
    let refused = [
        edit("four items", "bad message", &|b| b[0] = 0x84),
        edit("map instead of array", "bad message", &|b| b[0] = 0xa3),
        edit("non-minimal length encoding", "bad message", &|b| {
            b[2] = 0x59;
            b.insert(3, 0);
        }),
        edit("indefinite array", "bad message", &|b| {
            b[0] = 0x9f;
            b.push(0xff);
        }),
        edit("trailing byte", "bad message", &|b| b.push(0)),
        edit("truncated", "bad message", &|b| b.truncate(b.len() - 1)),
        edit("post of 60 bytes", "bad message", &|b| {
            b[3] = 60;
            b.drain(4 + 60..4 + 135);
        }),
        edit("topic of 65 bytes", "bad message", &|b| b[4 + 60] = 65),
        edit("topic beyond the end of the post", "bad message", &|b| {
            b[3] = 63;
            b.drain(4 + 63..4 + 135);
        }),
        edit("topic is not UTF-8", "bad message", &|b| b[4 + 61] = 0xff),
        edit("marked topic of 65 bytes", "bad message", &|b| {
            b[4 + 60] = 0x80 | 65
        }),
        edit("marked body of 1,025 bytes", "bad message", &|b| {
            *b = oversized.message().to_vec()
        }),
        edit("mark added", "bad signature", &|b| b[4 + 60] |= 0x80),
        edit("topic altered", "bad signature", &|b| b[4 + 61] ^= 1),
        edit("time altered", "bad signature", &|b| b[4 + 59] ^= 1),
        edit("signature altered", "bad signature", &|b| b[150] ^= 1),
        edit("body altered", "bad signature", &|b| b[4 + 65] ^= 1),
        edit("seq 0", "dropped", &|b| b[4 + 47] = 0),
        edit("non-member author", "dropped", &|b| b[4] ^= 1),
    ];
    json!({ "posts": good, "refused": refused })
}

#[test]
#[cfg(feature = "std")]
fn posts_match_test_vectors() {
    use interbot_testkit::vectors::{check, committed, unhex};

    check("posts.json", &post_vectors());
    let committed = committed("posts.json");
    let bytes = |value: &serde_json::Value| Bytes::from(unhex(value.as_str().expect("hex string")));
    for case in committed["posts"].as_array().expect("JSON array") {
        assert_eq!(
            classify_bytes(&sequencer(2, &[1, 2]), &bytes(&case["message"])),
            Ok(PostVerdict::New),
            "{case}"
        );
    }
    for case in committed["refused"].as_array().expect("JSON array") {
        let reason = match classify_bytes(&sequencer(2, &[1, 2]), &bytes(&case["message"])) {
            Err(_) => "bad message",
            Ok(PostVerdict::Forged) => "bad signature",
            Ok(PostVerdict::Duplicate | PostVerdict::NonMember) => "dropped",
            Ok(PostVerdict::New) => "accepted",
        };
        assert_eq!(case["reason"], reason, "{case}");
    }
}
