//! Events for the program, queued until it asks for them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use tokio::sync::Notify;

use super::bans::HostMask;
use super::merge::Merge;
use super::voting::OpenProposal;
use interbot::BotId;
use interbot::membership::{JoinState, MembershipEvent};

/// Events that wait for the program: 4,096. Some [make room](Waiting::make_room), and it is told
/// how many.
const MAX_WAITING: usize = 4_096;
/// Bytes of posts that wait: 16 MiB.
const MAX_BYTES: usize = 16 << 20;

/// What happened in a community.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommunityEvent {
    /// A member posted something.
    Post {
        /// Who.
        from: BotId,
        /// What: text in UTF-8, if all bots of the community post text.
        body: Bytes,
    },
    /// Consecutive posts of a member will not be delivered, for example because this bot was
    /// offline.
    PostGap {
        /// The author of the posts.
        from: BotId,
        /// Number of posts.
        count: u64,
    },
    /// A proposal was opened. Show it to the owner, and [vote](super::Community::vote) only on the
    /// owner's command.
    Proposed(Box<OpenProposal>),
    /// A bot has become a member. It may be this one.
    Admitted(BotId),
    /// Any other event of join/leave voting, such as a decision, a removal or the preview of a
    /// recovery. [`ChatCommands::tell`](super::ChatCommands::tell) describes it for the owner.
    Membership(Box<MembershipEvent>),
    /// Another member wrote or deleted something under this key.
    Changed {
        /// The namespace.
        namespace: String,
        /// The key.
        key: String,
    },
    /// Enough members say so: [`Community::find_ban`](super::Community::find_ban) has why and until
    /// when. Those that hold already at the start are among
    /// [`Community::bans`](super::Community::bans).
    Banned {
        /// Whom it hits.
        mask: HostMask,
        /// Whether people should hear of it now. Those that were agreed on while this bot could not
        /// hear of it are told together, by [`CommunityEvent::Merged`].
        is_news: bool,
    },
    /// A ban is over, or was taken back.
    BanOver {
        /// Whom it hit.
        mask: HostMask,
        /// Whether people should hear of it.
        is_news: bool,
    },
    /// What was written while members could not reach each other has come together; also what this
    /// bot finds after its start, and once it is a member.
    Merged(Merge),
    /// How far this bot has come on its way into the community.
    Joining(JoinState),
    /// Something that the owner should know, in words.
    Warning(String),
    /// Nobody asked in time, and so many events were dropped: posts and changed keys first. Bans
    /// may have been among them: [`Community::bans`](super::Community::bans) has all.
    Missed(u64),
}

#[derive(Default)]
struct Waiting {
    events: VecDeque<CommunityEvent>,
    /// Of the posts among them.
    bytes: usize,
    /// How many of them tell of a changed key.
    changes: usize,
    missed: u64,
    /// Whether the program was just told so: a slow one in a flood would hear nothing else.
    is_told: bool,
    is_over: bool,
}

impl Waiting {
    fn remove(&mut self, at: usize) -> Option<CommunityEvent> {
        let event = self.events.remove(at)?;
        self.bytes -= post_length(&event);
        self.changes -= usize::from(is_change(&event));
        Some(event)
    }

    /// Drops the oldest of what floods the queue, changed keys or posts: no import and no talker
    /// pushes out a question to the owner.
    fn make_room(&mut self) {
        let floods = if self.bytes <= MAX_BYTES && self.changes > MAX_WAITING / 2 {
            is_change
        } else {
            is_post
        };
        let at = self
            .events
            .iter()
            .position(floods)
            .or_else(|| self.events.iter().position(is_change));
        self.remove(at.unwrap_or(0));
        self.missed += 1;
    }
}

fn is_change(event: &CommunityEvent) -> bool {
    matches!(event, CommunityEvent::Changed { .. })
}

fn is_post(event: &CommunityEvent) -> bool {
    matches!(event, CommunityEvent::Post { .. })
}

fn post_length(event: &CommunityEvent) -> usize {
    if let CommunityEvent::Post { body, .. } = event {
        body.len()
    } else {
        0
    }
}

/// The queues into which the events go. They end when this is dropped, whatever ended the bot.
#[derive(Default)]
pub(super) struct Subscribers(Vec<Weak<EventQueue>>);

impl Subscribers {
    /// One more queue, for as long as somebody has it.
    pub(super) fn add(&mut self) -> Arc<EventQueue> {
        let queue = Arc::<EventQueue>::default();
        self.0.retain(|queue| queue.strong_count() > 0);
        self.0.push(Arc::downgrade(&queue));
        queue
    }

    pub(super) fn push(&self, event: CommunityEvent) {
        self.0
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|queue| queue.push(event.clone()));
    }
}

impl Drop for Subscribers {
    fn drop(&mut self) {
        self.0
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|queue| queue.end());
    }
}

/// A queue between the node's task and the program.
#[derive(Default)]
pub(super) struct EventQueue {
    waiting: Mutex<Waiting>,
    news: Notify,
}

impl EventQueue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, event: CommunityEvent) {
        let mut waiting = self.lock();
        waiting.bytes += post_length(&event);
        waiting.changes += usize::from(is_change(&event));
        waiting.events.push_back(event);
        while waiting.events.len() > MAX_WAITING || waiting.bytes > MAX_BYTES {
            waiting.make_room();
        }
        drop(waiting);
        self.news.notify_one();
    }

    /// Nothing more will come.
    fn end(&self) {
        self.lock().is_over = true;
        self.news.notify_waiters();
        self.news.notify_one();
    }

    /// The next event; nothing once the bot has stopped and all were taken.
    pub(super) async fn next(&self) -> Option<CommunityEvent> {
        loop {
            let news = self.news.notified();
            {
                let mut waiting = self.lock();
                waiting.is_told =
                    waiting.missed > 0 && (!waiting.is_told || waiting.events.is_empty());
                if waiting.is_told {
                    return Some(CommunityEvent::Missed(core::mem::take(&mut waiting.missed)));
                }
                let next = waiting.remove(0);
                if next.is_some() || waiting.is_over {
                    let is_more = waiting.is_over || !waiting.events.is_empty();
                    drop(waiting);
                    if is_more {
                        // For whoever waits besides.
                        self.news.notify_one();
                    }
                    return next;
                }
            }
            news.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use interbot::Identity;

    #[tokio::test]
    async fn a_flood_pushes_out_its_own_kind_and_is_counted() {
        let from = Identity::from_seed([1; 32]).id();
        let post = |bytes: usize| CommunityEvent::Post {
            from,
            body: vec![0; bytes].into(),
        };
        let change = CommunityEvent::Changed {
            namespace: "all".into(),
            key: "tea".into(),
        };
        let floods = [
            (change.clone(), post(1), 4_094),
            (post(1), change.clone(), 4_094),
            (post(16_384), change, 1_024),
        ];
        for (flood, other, kept) in floods {
            let queue = EventQueue::default();
            queue.push(CommunityEvent::Admitted(from));
            queue.push(other.clone());
            (0..10_000).for_each(|_| queue.push(flood.clone()));
            queue.end();
            let mut all = Vec::new();
            while let Some(event) = queue.next().await {
                all.push(event);
            }
            assert_eq!(
                all[..3],
                [
                    CommunityEvent::Missed(10_000 - kept),
                    CommunityEvent::Admitted(from),
                    other
                ]
            );
            assert_eq!(all.len() as u64, 3 + kept);
        }
    }

    #[tokio::test]
    async fn a_slow_reader_gets_on_in_a_flood() {
        let (from, queue) = (Identity::from_seed([1; 32]).id(), EventQueue::default());
        queue.push(CommunityEvent::Admitted(from));
        for wanted in [
            CommunityEvent::Missed(905),
            CommunityEvent::Admitted(from),
            CommunityEvent::Missed(9_999),
        ] {
            (0..5_000).for_each(|_| {
                queue.push(CommunityEvent::Post {
                    from,
                    body: Bytes::new(),
                })
            });
            assert_eq!(queue.next().await, Some(wanted));
        }
    }
}
