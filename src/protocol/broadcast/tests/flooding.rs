//! Tests of which posts are marked and flooded (S-11).

use proptest::prelude::*;

use super::*;

/// The links of the bot under test. Each leads to the member whose seed is its number.
const AUTHOR: LinkId = LinkId(2);
const SENDER: LinkId = LinkId(3);
const EAGER: LinkId = LinkId(4);
const LAZY: LinkId = LinkId(5);

const PRUNE: PlumtreeMessage = PlumtreeMessage::Prune {
    version: ModeVersion(1),
};

/// Returns a bot with these four links, of which only [`LAZY`] is lazy.
fn linked_bot() -> Broadcast {
    let identity = |seed| Identity::from_seed([seed; 32]);
    let mut bot = new_bot(&identity(1));
    bot.set_members(Arc::new((1..=5).map(|seed| identity(seed).id()).collect()));

    for link in [AUTHOR, SENDER, EAGER, LAZY] {
        let peer = identity(link.0 as u8).id();
        bot.handle_link_up(at(0), link, peer, Duration::from_millis(10));
        bot.handle_message(at(0), link, ihave(&[]));
    }
    bot.handle_message(at(0), LAZY, PRUNE);
    actions(&mut bot);
    bot
}

/// Returns the actions of `bot` when `post` arrives on `link` at `second`.
fn arrive(bot: &mut Broadcast, second: u64, link: LinkId, post: &Post) -> Vec<BroadcastAction> {
    bot.handle_post(clocks(second), link, post.clone());
    actions(bot)
}

fn forward(link: LinkId, post: &Post) -> BroadcastAction {
    let bytes = post.message().clone();
    BroadcastAction::Plumtree(PlumtreeAction::Forward { link, bytes })
}

fn send(link: LinkId, message: PlumtreeMessage) -> BroadcastAction {
    BroadcastAction::Plumtree(PlumtreeAction::Send { link, message })
}

/// Publishes posts, each given by its time in milliseconds and its size. Returns the times of those
/// that were marked, and asserts that only they were also sent on the lazy link.
fn marked_times(posts: impl IntoIterator<Item = (u64, usize)>) -> Vec<u64> {
    let mut bot = linked_bot();
    let mut times = Vec::new();
    for (ms, len) in posts {
        let now = Now {
            instant: Instant::from_millis(ms),
            wall: TIME,
        };
        bot.publish(now, "", &alloc::vec![7; len], 1);

        let [sent, _] = drain(&mut bot, now.instant);
        let is_marked = Post::decode(&sent[0]).expect("valid post").is_marked();
        assert_eq!(sent.len(), if is_marked { 4 } else { 3 });
        times.extend(is_marked.then_some(ms));
    }
    times
}

#[test]
fn author_marks_small_occasional_posts() {
    let times: Vec<u64> = (0..10_000).step_by(500).collect();
    assert_eq!(marked_times(times.iter().map(|ms| (*ms, 1_024))), times);
    assert_eq!(marked_times([(0, 0), (5_000, 1_025)]), [0]);
}

#[test]
fn author_marks_only_the_start_of_a_burst_or_stream() {
    assert_eq!(marked_times([(0, 10); 20]), [0; 3]);

    let stream = (0..=5_000).step_by(100).chain([5_500]);
    assert_eq!(marked_times(stream.map(|ms| (ms, 0))), [0, 100, 200, 5_500]);
}

#[test]
fn author_marks_nothing_while_a_large_post_may_be_in_transit() {
    let posts = [(0, 20 * 1_024), (1_000, 10), (9_500, 10), (10_000, 10)];
    assert_eq!(marked_times(posts), [10_000]);
}

#[test]
fn marked_post_is_flooded_and_its_duplicates_prune_nothing() {
    let mut bot = linked_bot();
    let post = sequencer(2, &[]).sign_marked(TIME, "", b"hello");
    assert_eq!(
        arrive(&mut bot, 1, SENDER, &post),
        [forward(EAGER, &post), forward(LAZY, &post)]
    );
    for link in [AUTHOR, EAGER, LAZY] {
        assert_eq!(arrive(&mut bot, 1, link, &post), []);
    }
}

#[test]
fn flooded_post_is_neither_sent_to_its_announcer_nor_requested() {
    let mut bot = linked_bot();
    let post = sequencer(2, &[]).sign_marked(TIME, "", b"hello");
    bot.handle_message(at(0), LAZY, ihave(&[post.message_id()]));
    assert_eq!(arrive(&mut bot, 1, SENDER, &post), [forward(EAGER, &post)]);

    bot.handle_timeout(at(5));
    assert_eq!(actions(&mut bot), []);
}

#[test]
fn marked_post_above_the_limit_follows_the_tree_and_prunes() {
    let mut bot = linked_bot();
    let mut eve = sequencer(2, &[]);
    for _ in 0..12 {
        arrive(&mut bot, 1, AUTHOR, &eve.sign_marked(TIME, "", b""));
    }

    let post = eve.sign_marked(TIME, "", b"");
    assert_eq!(
        arrive(&mut bot, 1, AUTHOR, &post),
        [
            forward(SENDER, &post),
            forward(EAGER, &post),
            send(LAZY, ihave(&[post.message_id()]))
        ]
    );
    assert_eq!(arrive(&mut bot, 1, EAGER, &post), [send(EAGER, PRUNE)]);
}

#[test]
fn relay_floods_four_posts_per_second_of_each_author_even_across_its_restarts() {
    let mut bot = linked_bot();
    let mut authors = [sequencer(2, &[]), sequencer(3, &[])];
    for (second, expected) in [(1, 12), (2, 4), (3, 4)] {
        for author in &mut authors {
            author.raise_incarnation(10 + second);
            let flooded = (0..20)
                .map(|_| author.sign_marked(TIME, "", b""))
                .filter(|post| {
                    arrive(&mut bot, second, SENDER, post).contains(&forward(LAZY, post))
                });
            assert_eq!(flooded.count(), expected);
        }
    }
}

#[test]
fn forged_and_replayed_marks_do_not_use_up_the_limit_of_their_author() {
    let mut bot = linked_bot();
    let mut ann = sequencer(2, &[]);
    let [replayed, post] = [(); 2].map(|()| ann.sign_marked(TIME, "", b""));
    ann.community = CommunityId::from_name("elsewhere");
    for _ in 0..20 {
        arrive(&mut bot, 1, SENDER, &replayed);
        arrive(&mut bot, 1, SENDER, &ann.sign_marked(TIME, "", b""));
    }

    assert_eq!(
        arrive(&mut bot, 1, SENDER, &post),
        [forward(EAGER, &post), forward(LAZY, &post)]
    );
}

#[test]
fn only_marked_posts_are_flooded_and_the_limit_of_a_removed_member_is_forgotten() {
    let mut bot = linked();
    assert!(!bot.flood_limits.try_flood(at(0), &post(4, 1, 0)));
    let marked = sequencer(4, &[]).sign_marked(TIME, "", b"");
    for _ in 0..2 {
        let flooded = (0..20).filter(|_| bot.flood_limits.try_flood(at(0), &marked));
        assert_eq!(flooded.count(), 12);
        bot.set_members(Arc::default());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_mixture_of_marks_is_delivered_once_in_order_with_exact_gaps(
        marks in any::<[bool; 32]>(),
        arrivals in prop::collection::vec((0..32_usize, 2..=5_u8), 0..100),
    ) {
        let mut ann = sequencer(2, &[]);
        let posts = marks.map(|is_marked| ann.sign_next(TIME, "", b"", is_marked));
        let mut bot = linked_bot();
        for &(index, link) in &arrivals {
            arrive(&mut bot, 1, LinkId(link.into()), &posts[index]);
        }
        bot.handle_timeout(at(11));

        let arrived: BTreeSet<i128> = arrivals.iter().map(|(index, _)| *index as i128 + 1).collect();
        let mut expected = Vec::new();
        for seq in arrived {
            let gap = seq - expected.last().copied().unwrap_or(0_i128) - 1;
            if gap > 0 {
                expected.push(-gap);
            }
            expected.push(seq);
        }
        prop_assert_eq!(posts_and_gaps(&mut bot.sequencer), expected);
    }
}
