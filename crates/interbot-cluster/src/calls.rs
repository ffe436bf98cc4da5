//! The calls that friends have not answered yet, and the texts that wait for them (G-21).
//!
//! A call is lost if the friend or a controller is down at that moment, and a session can fail
//! before it opens. A [`PendingCall`] therefore records what the application wants, independently
//! of any session, and [`Cluster::drive_call`] works towards that until the time is up.

use alloc::collections::VecDeque;
use core::time::Duration;

use bytes::Bytes;
use interbot::{BotId, Instant, Now};

use super::events::{ClusterError, ClusterEvent};
use super::friends::CALL_TIMEOUT;
use super::message::MAX_TEXT_LEN;
use super::{Cluster, Timer};

/// Maximum number of texts that wait for a session with one friend.
pub const MAX_UNSENT_TEXTS: usize = 16;
/// How often an unanswered call is repeated. The last repetition is 3 s before [`CALL_TIMEOUT`].
const CALL_INTERVAL: Duration = Duration::from_millis(9_500);
/// How soon the next attempt follows if the controller could not be used, or a text was added.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The application's request for a session with one friend.
pub(super) struct PendingCall {
    /// The waiting texts, oldest first, each with the time at which it expires.
    texts: VecDeque<(Instant, Bytes)>,
    /// When the latest request or text expires.
    expires_at: Instant,
    next_attempt_at: Instant,
    /// Why the latest attempt did not send the texts.
    obstacle: ClusterError,
}

impl PendingCall {
    fn wake_at(&self) -> Instant {
        let first_expiry = self.texts.front().map_or(self.expires_at, |(at, _)| *at);
        first_expiry.min(self.next_attempt_at)
    }
}

impl Cluster {
    /// Asks a friend anywhere in the network to open a text session, and repeats the request about
    /// every 10 s for a minute. Does nothing if a session is open.
    ///
    /// The result is reported as [`ClusterEvent::FriendConnected`] or
    /// [`ClusterEvent::FriendUnreachable`]. Each repetition counts towards the
    /// [rate limit](ClusterError::RateLimited), which sustains nine unanswered calls at a time.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::InvalidFriend`] if `friend` is not on the friend list.
    pub fn call(&mut self, now: Now, friend: BotId) -> Result<(), ClusterError> {
        self.advance_clock(now);
        if !self.is_connected(&friend) {
            self.start_or_extend_call(friend)?;
        }

        self.drive();
        Ok(())
    }

    /// Sends `text` to a friend. If there is no session, this bot [calls](Self::call) the friend,
    /// and keeps the text for up to a minute.
    ///
    /// The friend's bot receives the text at most once. Unless it acknowledges the text, this bot
    /// emits [`ClusterEvent::TextUnsent`] or [`ClusterEvent::TextUnconfirmed`]. Texts are kept in
    /// memory only, so check [`unsent_texts`](Self::unsent_texts) and
    /// [`unconfirmed_texts`](Self::unconfirmed_texts) before stopping.
    ///
    /// # Errors
    ///
    /// After an error, the text has been neither sent nor kept.
    ///
    /// - [`ClusterError::EmptyText`] or [`ClusterError::TextTooLong`] unless `text` has 1 to
    ///   [`MAX_TEXT_LEN`] bytes.
    /// - [`ClusterError::InvalidFriend`] if `friend` is not on the friend list.
    /// - [`ClusterError::TooManyUnsent`] if [`MAX_UNSENT_TEXTS`] texts already wait for `friend`.
    /// - [`ClusterError::TooManyTexts`] if `friend` is behind with its acknowledgements.
    /// - [`ClusterError::NoController`] or [`ClusterError::RateLimited`] if the session is routed
    ///   and the controller cannot be used now.
    pub fn send_text(&mut self, now: Now, friend: &BotId, text: &[u8]) -> Result<(), ClusterError> {
        self.advance_clock(now);
        if text.is_empty() {
            return Err(ClusterError::EmptyText);
        }
        if text.len() > MAX_TEXT_LEN {
            return Err(ClusterError::TextTooLong);
        }

        let waiting = self.calls.get(friend).map_or(0, |call| call.texts.len());
        if waiting >= MAX_UNSENT_TEXTS {
            return Err(ClusterError::TooManyUnsent);
        }

        // A text must not overtake those that are already waiting.
        let text = Bytes::copy_from_slice(text);
        if waiting == 0 && self.is_connected(friend) {
            self.send_next_text(*friend, text)?;
        } else {
            let call = self.start_or_extend_call(*friend)?;
            call.texts.push_back((call.expires_at, text));
        }

        self.drive();
        Ok(())
    }

    /// Returns the texts that wait for a session, each with its recipient.
    pub fn unsent_texts(&self) -> impl Iterator<Item = (&BotId, &Bytes)> {
        self.calls
            .iter()
            .flat_map(|(friend, call)| call.texts.iter().map(move |(_, text)| (friend, text)))
    }

    /// Makes sure that `friend` is called soon, and for a minute from now.
    fn start_or_extend_call(&mut self, friend: BotId) -> Result<&mut PendingCall, ClusterError> {
        if !self.friends.contains_key(&friend) {
            return Err(ClusterError::InvalidFriend);
        }

        let now = self.now.instant;
        let call = self.calls.entry(friend).or_insert(PendingCall {
            texts: VecDeque::new(),
            expires_at: now,
            next_attempt_at: now,
            obstacle: ClusterError::NotConnected,
        });
        call.expires_at = now + CALL_TIMEOUT;
        call.next_attempt_at = call.next_attempt_at.min(now + RETRY_INTERVAL);

        self.timers.set(Timer::Call(friend), Some(call.wake_at()));
        Ok(call)
    }

    /// Lets a pending call proceed within the current input, because a path has opened.
    pub(super) fn wake_call(&mut self, friend: BotId) {
        self.timers.set(Timer::Call(friend), Some(self.now.instant));
    }

    /// Drops the expired texts. Then sends the others if a session is open, and otherwise calls.
    pub(super) fn drive_call(&mut self, friend: BotId) {
        let Some(mut call) = self.calls.remove(&friend) else {
            return;
        };
        let now = self.now.instant;

        let expired = call.texts.partition_point(|(at, _)| *at <= now);
        for (_, text) in call.texts.drain(..expired) {
            self.notify(ClusterEvent::TextUnsent {
                friend,
                text,
                reason: call.obstacle,
            });
        }

        if self.is_connected(&friend) {
            let Err(obstacle) = self.send_waiting_texts(friend, &mut call) else {
                return;
            };
            call.obstacle = obstacle;
            call.next_attempt_at = now + RETRY_INTERVAL;
        } else if now >= call.expires_at {
            return self.lose_session(friend);
        } else if now >= call.next_attempt_at {
            (call.obstacle, call.next_attempt_at) = match self.request_session(friend) {
                Ok(()) => (ClusterError::NotConnected, now + CALL_INTERVAL),
                Err(obstacle) => (obstacle, now + RETRY_INTERVAL),
            };
        }

        self.timers.set(Timer::Call(friend), Some(call.wake_at()));
        self.calls.insert(friend, call);
    }

    /// Sends the texts of `call` in order. After an error, the rest keep waiting.
    fn send_waiting_texts(
        &mut self,
        friend: BotId,
        call: &mut PendingCall,
    ) -> Result<(), ClusterError> {
        while let Some((_, text)) = call.texts.front() {
            self.send_next_text(friend, text.clone())?;
            call.texts.pop_front();
        }
        Ok(())
    }

    /// Stops calling a friend that has been removed, and reports the texts that waited for it.
    pub(super) fn cancel_call(&mut self, friend: BotId) {
        let Some(call) = self.calls.remove(&friend) else {
            return;
        };

        self.timers.set(Timer::Call(friend), None);
        for (_, text) in call.texts {
            self.notify(ClusterEvent::TextUnsent {
                friend,
                text,
                reason: ClusterError::InvalidFriend,
            });
        }
    }
}
