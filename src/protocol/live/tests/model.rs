//! A model of a reader of posts, checked exhaustively by stateright over the machine itself.

use alloc::vec;

use stateright::{Checker, Model, Property};

use super::*;
use crate::crypto::ToyCrypto;

/// Posts of two lives of one author come in any order, also again, and the reader may lose its power at any time.
#[test]
fn a_reader_that_crashes_shows_each_post_once_and_in_order() {
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum FeedStep {
        Post(usize),
        Durable,
        /// Everything that came in time is here.
        Later,
        CrashBeforeWrite,
        CrashAfterWrite,
    }
    struct Reader {
        identity: Identity,
        community: CommunityId,
        members: Arc<BTreeSet<BotId>>,
        posts: Vec<Post>,
    }
    type State = Vec<FeedStep>;
    impl Reader {
        /// Numbers of what is shown, in order.
        fn shown(&self, steps: &State) -> Vec<u64> {
            let start = |marks: Marks| {
                let (members, counter) = (self.members.clone(), Counter::begin(None, 1));
                Feeds::new(
                    Arc::new(ToyCrypto),
                    &self.identity,
                    self.community,
                    members,
                    counter,
                    marks,
                )
            };
            let (mut disk, mut feeds, mut now, mut shown) = (
                Marks::default(),
                start(Marks::default()),
                Instant::ZERO,
                Vec::new(),
            );
            let mut under_way = Vec::new();
            for step in steps {
                match step {
                    FeedStep::Post(at) => {
                        let post = &self.posts[*at];
                        if feeds.judge(post) == PostVerdict::New {
                            feeds.inbox.take(now, LinkId(0), post.clone());
                        }
                    }
                    FeedStep::Durable => {
                        disk = disk.iter().chain(under_way.drain(..)).collect();
                        shown.extend(feeds.inbox.written().map(|(post, _)| post.id().seq));
                    }
                    FeedStep::Later => {
                        now = now + Inbox::PATIENCE;
                        feeds.inbox.handle_tick(now);
                    }
                    FeedStep::CrashBeforeWrite | FeedStep::CrashAfterWrite => {
                        let writes = under_way
                            .drain(..)
                            .filter(|_| *step == FeedStep::CrashAfterWrite);
                        disk = disk.iter().chain(writes).collect();
                        feeds = start(disk.clone());
                    }
                }
                under_way.extend(feeds.inbox.write());
            }
            shown
        }
    }
    impl Model for Reader {
        type State = State;
        type Action = FeedStep;

        fn init_states(&self) -> Vec<State> {
            vec![Vec::new()]
        }

        fn actions(&self, state: &State, actions: &mut Vec<FeedStep>) {
            if state.len() < 5 {
                actions.extend((0..self.posts.len()).map(FeedStep::Post));
                actions.extend([
                    FeedStep::Durable,
                    FeedStep::Later,
                    FeedStep::CrashBeforeWrite,
                    FeedStep::CrashAfterWrite,
                ]);
            }
        }

        fn next_state(&self, state: &State, step: FeedStep) -> Option<State> {
            Some(state.iter().copied().chain([step]).collect())
        }

        fn properties(&self) -> Vec<Property<Self>> {
            vec![
                Property::always(
                    "each is shown once, and after those before it",
                    |reader: &Self, state: &State| {
                        reader.shown(state).is_sorted_by(|one, next| one < next)
                    },
                ),
                Property::sometimes(
                    "all are shown, though they came in another order",
                    |reader: &Self, state: &State| {
                        reader.shown(state).len() == 3 && state[0] == FeedStep::Post(1)
                    },
                ),
            ]
        }
    }
    let identity = |name| Identity::from_seed([name; 32]);
    let community = CommunityId::from_name("model");
    let mut posts = Vec::new();
    for (life, count) in [(1, 2), (2, 1)] {
        let counter = Counter {
            boot: life,
            next: posts.len() as u64 + 1,
        };
        let mut ann = Feeds::new(
            Arc::new(ToyCrypto),
            &identity(1),
            community,
            Arc::default(),
            counter,
            Marks::default(),
        );
        posts.extend((0..count).map(|_| ann.publish(b"hello")));
    }
    let checker = Reader {
        identity: identity(2),
        community,
        members: Arc::new([1, 2].map(|name| identity(name).id()).into()),
        posts,
    }
    .checker()
    .spawn_bfs()
    .join();
    checker.assert_properties();
}
