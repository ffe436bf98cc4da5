//! Exhaustive model check of post delivery with stateright, running the real sequencer.

use alloc::vec;

use stateright::{Checker, Model, Property};

use super::*;
use crate::crypto::InsecureCrypto;
use crate::protocol::broadcast::reorder::ReorderBuffer;

/// Model-checks that an author's posts are delivered in order and at most once, even if the author
/// restarts, the network reorders and duplicates them, and the receiver crashes.
#[test]
fn delivery_is_fifo_and_at_most_once_across_crashes() {
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum Step {
        Post(usize),
        Durable,
        /// The model step in which the receiver's timeout for missing earlier posts elapses.
        ReorderTimeout,
        CrashBeforeWrite,
        CrashAfterWrite,
    }
    struct Receiver {
        identity: Identity,
        community: CommunityId,
        members: Arc<BTreeSet<BotId>>,
        posts: Vec<Post>,
    }
    type State = Vec<Step>;
    impl Receiver {
        /// Replays a sequence of model checker steps on a receiver, and returns the sequence
        /// numbers of the posts that it delivers, in delivery order.
        fn delivered(&self, steps: &State) -> Vec<u64> {
            let start = |cursors: DeliveryCursors| {
                let counter = PostCounter {
                    incarnation: 1,
                    next_seq: 1,
                };
                PostSequencer::new(
                    Arc::new(InsecureCrypto),
                    &self.identity,
                    self.community,
                    self.members.clone(),
                    counter,
                    cursors,
                )
            };
            let mut disk = DeliveryCursors::default();
            let mut sequencer = start(DeliveryCursors::default());
            let mut now = Instant::ZERO;
            let mut delivered = Vec::new();
            let mut in_flight = Vec::new();
            for step in steps {
                match step {
                    Step::Post(index) => {
                        let post = &self.posts[*index];
                        if sequencer.classify(post) == PostVerdict::New {
                            sequencer.reorder.insert(now, LinkId(0), post.clone());
                        }
                    }
                    Step::Durable => {
                        disk = disk.iter().chain(in_flight.drain(..)).collect();
                        delivered.extend(
                            sequencer
                                .reorder
                                .finish_batch()
                                .filter_map(post_of)
                                .map(|post| post.id().seq),
                        );
                    }
                    Step::ReorderTimeout => {
                        now = now + ReorderBuffer::REORDER_TIMEOUT;
                        sequencer.reorder.handle_timeout(now);
                    }
                    Step::CrashBeforeWrite | Step::CrashAfterWrite => {
                        let writes = in_flight
                            .drain(..)
                            .filter(|_| *step == Step::CrashAfterWrite);
                        disk = disk.iter().chain(writes).collect();
                        sequencer = start(disk.clone());
                    }
                }
                in_flight.extend(sequencer.reorder.begin_batch());
            }
            delivered
        }
    }
    impl Model for Receiver {
        type State = State;
        type Action = Step;

        fn init_states(&self) -> Vec<State> {
            vec![Vec::new()]
        }

        fn actions(&self, state: &State, actions: &mut Vec<Step>) {
            if state.len() < 5 {
                actions.extend((0..self.posts.len()).map(Step::Post));
                actions.extend([
                    Step::Durable,
                    Step::ReorderTimeout,
                    Step::CrashBeforeWrite,
                    Step::CrashAfterWrite,
                ]);
            }
        }

        fn next_state(&self, state: &State, step: Step) -> Option<State> {
            Some(state.iter().copied().chain([step]).collect())
        }

        fn properties(&self) -> Vec<Property<Self>> {
            vec![
                Property::always(
                    "posts are delivered at most once and in order",
                    |receiver: &Self, state: &State| {
                        receiver
                            .delivered(state)
                            .is_sorted_by(|one, next| one < next)
                    },
                ),
                Property::sometimes(
                    "all posts are delivered despite reordering",
                    |receiver: &Self, state: &State| {
                        receiver.delivered(state).len() == 3 && state[0] == Step::Post(1)
                    },
                ),
            ]
        }
    }
    let identity = |seed| Identity::from_seed([seed; 32]);
    let community = CommunityId::from_name("model");
    let mut posts = Vec::new();
    for (incarnation, count) in [(1, 2), (2, 1)] {
        let counter = PostCounter {
            incarnation,
            next_seq: posts.len() as u64 + 1,
        };
        let mut ann = PostSequencer::new(
            Arc::new(InsecureCrypto),
            &identity(1),
            community,
            Arc::default(),
            counter,
            DeliveryCursors::default(),
        );
        posts.extend((0..count).map(|_| ann.sign(TIME, "", b"hello")));
    }
    let checker = Receiver {
        identity: identity(2),
        community,
        members: Arc::new([1, 2].map(|seed| identity(seed).id()).into()),
        posts,
    }
    .checker()
    .spawn_bfs()
    .join();
    checker.assert_properties();
}
