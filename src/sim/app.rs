//! Application logic that runs on top of a simulated node.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;

use super::adversary::Actor;
use super::network::{BotRef, Network};
use crate::node::{Event, Node};
use crate::time::Instant;

/// The application logic of a bot, in a form that the simulator can drive.
///
/// Each callback receives the bot's [`Node`] and may call any of its methods. The simulator
/// executes the resulting actions afterwards. A callback returns the bot's reply, such as a line in
/// a chat channel, or `None` to stay silent. Replies are collected in [`Network::replies`].
///
/// The simulator has no async runtime. To test the code that runs in production, call the same
/// methods from your own event loop.
///
/// Install an application with [`Network::set_app`] or
/// [`Scenario::test_app`](super::Scenario::test_app).
#[expect(
    unused_variables,
    reason = "the parameter names appear in the documentation"
)]
pub trait App: Any + Send {
    /// Called after every start or restart of the node. Use it to set up state that the node does
    /// not persist, such as registered commands.
    fn handle_start(&mut self, node: &mut Node, now: Instant) -> Option<String> {
        None
    }

    /// Called for each event that the node emits.
    fn handle_event(&mut self, node: &mut Node, now: Instant, event: &Event) -> Option<String> {
        None
    }

    /// Called when a user sends `text` to the bot.
    fn handle_text(&mut self, node: &mut Node, now: Instant, text: &str) -> Option<String> {
        None
    }

    /// Called when all of the node's storage writes so far are durable, so the application can
    /// safely confirm them to a user.
    ///
    /// This follows every other callback, even one that wrote nothing.
    fn handle_durable(&mut self, node: &mut Node, now: Instant) -> Option<String> {
        None
    }

    /// Called when the deadline from [`App::wake_at`] has passed.
    ///
    /// Afterwards `wake_at` must return a later deadline or `None`, or the simulator panics.
    fn handle_timeout(&mut self, node: &mut Node, now: Instant) -> Option<String> {
        None
    }

    /// Returns when [`App::handle_timeout`] should be called next. Polled after every callback.
    fn wake_at(&self) -> Option<Instant> {
        None
    }
}

/// A factory that creates a simulated bot's application. After a restart, the factory is given the
/// previous application instance, unless the bot's disk was lost.
pub(super) type AppFactory = Arc<dyn Fn(Option<&dyn App>) -> Box<dyn App> + Send + Sync>;

pub(super) fn app_factory<A: App>(
    factory: impl Fn(Option<&A>) -> A + Send + Sync + 'static,
) -> AppFactory {
    Arc::new(move |previous| {
        let previous = previous.and_then(|app| (app as &dyn Any).downcast_ref());
        Box::new(factory(previous))
    })
}

/// The application that runs on one simulated bot, and the replies that it has sent to users so
/// far.
pub(super) struct AppSlot {
    factory: AppFactory,
    /// The running application instance, or the most recent one while the bot is down.
    app: Box<dyn App>,
    has_disk: bool,
    /// `true` if the application is owed a call of [`App::handle_durable`] once all pending storage
    /// writes have completed.
    pub(super) needs_durable_callback: bool,
    replies: Vec<(Instant, String)>,
}

impl AppSlot {
    pub(super) fn new(factory: AppFactory) -> Self {
        let app = factory(None);
        Self {
            factory,
            app,
            has_disk: true,
            needs_durable_callback: true,
            replies: Vec::new(),
        }
    }

    pub(super) fn restart(&mut self) {
        self.app = (self.factory)(Some(&*self.app).filter(|_| self.has_disk));
        self.has_disk = true;
        self.needs_durable_callback = true;
    }

    pub(super) fn lose_disk(&mut self) {
        self.has_disk = false;
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.app.wake_at()
    }
}

impl Network {
    /// Sets the factory for the application logic that runs on each honest simulated bot added
    /// after this call.
    ///
    /// `factory` is called at every start of a bot. After a crash or stop it receives the previous
    /// instance, and should copy only the state that the real application keeps on disk. It
    /// receives `None` at the first start and after [`replace_disk`](Self::replace_disk).
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use interbot::sim::{App, Network};
    /// use interbot::{Event, Instant, Node};
    ///
    /// /// Publishes each line of chat, and repeats the posts of other bots.
    /// struct Relay;
    ///
    /// impl App for Relay {
    ///     fn handle_text(&mut self, node: &mut Node, now: Instant, text: &str) -> Option<String> {
    ///         node.publish(now, text.as_bytes()).err().map(|error| error.to_string())
    ///     }
    ///
    ///     fn handle_event(&mut self, _: &mut Node, _: Instant, event: &Event) -> Option<String> {
    ///         let Event::Post { post, .. } = event else { return None };
    ///         Some(String::from_utf8_lossy(&post.body()).into())
    ///     }
    /// }
    ///
    /// let mut net = Network::new(1);
    /// net.set_app(|_: Option<&Relay>| Relay);
    /// let bots = net.add_members("example", 2);
    /// net.dial(bots[0], bots[1]);
    /// net.run_for(Duration::from_secs(1));
    /// net.send_text(bots[0], "hello");
    /// net.run_for(Duration::from_secs(1));
    /// assert_eq!(net.replies(bots[1])[0].1, "hello");
    /// ```
    pub fn set_app<A: App>(&mut self, factory: impl Fn(Option<&A>) -> A + Send + Sync + 'static) {
        self.app_factory = Some(app_factory(factory));
    }

    /// Passes `text` to [`App::handle_text`] of `bot` and returns the immediate reply.
    ///
    /// Later replies appear in [`replies`](Self::replies).
    ///
    /// # Panics
    ///
    /// Panics if `bot` is down or has no application.
    pub fn send_text(&mut self, bot: BotRef, text: &str) -> Option<String> {
        assert!(
            self.is_up(bot) && self.hosts[bot.0].app.is_some(),
            "bot {} is down or has no application",
            bot.0
        );
        let reply = self.with_app(bot.0, |app, node, now| app.handle_text(node, now, text));
        self.drain(bot.0);
        reply
    }

    /// Returns the replies that the application of `bot` has sent to users, across all restarts,
    /// with their simulation times.
    #[must_use]
    pub fn replies(&self, bot: BotRef) -> &[(Instant, String)] {
        self.hosts[bot.0]
            .app
            .as_ref()
            .map_or(&[], |slot| &slot.replies)
    }

    /// Returns the application that runs on the simulated `bot`, or the most recent instance if the
    /// bot is down.
    ///
    /// # Panics
    ///
    /// Panics if `bot` has no application of type `A`.
    #[must_use]
    pub fn app<A: App>(&self, bot: BotRef) -> &A {
        let app = self.hosts[bot.0]
            .app
            .as_ref()
            .and_then(|slot| (&*slot.app as &dyn Any).downcast_ref());
        app.unwrap_or_else(|| panic!("bot {} has no application of the requested type", bot.0))
    }

    /// Runs one callback of a simulated bot's application, and stores any reply to the user. The
    /// caller must then execute the node's pending actions.
    pub(super) fn with_app(
        &mut self,
        bot: usize,
        callback: impl FnOnce(&mut dyn App, &mut Node, Instant) -> Option<String>,
    ) -> Option<String> {
        let (now, local_now) = (self.now, self.local_time(bot));
        let host = &mut self.hosts[bot];
        let (Some(Actor::Node(node)), Some(slot)) = (&mut host.actor, &mut host.app) else {
            return None;
        };
        slot.needs_durable_callback = true;
        let reply = callback(&mut *slot.app, node, local_now)?;
        slot.replies.push((now, reply.clone()));
        self.annotate(BotRef(bot), alloc::format!("reply: {reply}"));
        Some(reply)
    }

    /// Calls [`App::handle_durable`] if the application is waiting for writes that are now all
    /// durable, and returns `true` if it was called.
    pub(super) fn notify_app_durable(&mut self, bot: usize) -> bool {
        let host = &self.hosts[bot];
        let is_due = host
            .app
            .as_ref()
            .is_some_and(|slot| slot.needs_durable_callback);
        if !is_due || !host.cold.pending_writes.is_empty() {
            return false;
        }
        self.with_app(bot, |app, node, now| app.handle_durable(node, now));
        // `with_app` set the flag again. Only a new write should trigger another call.
        if let Some(slot) = &mut self.hosts[bot].app {
            slot.needs_durable_callback = false;
        }
        true
    }

    pub(super) fn wake_app(&mut self, bot: usize) {
        let is_due = |net: &Self| {
            let wake_at = net.hosts[bot].app.as_ref().and_then(|slot| slot.wake_at());
            wake_at.is_some_and(|at| at <= net.local_time(bot))
        };
        if is_due(self) {
            self.with_app(bot, |app, node, now| app.handle_timeout(node, now));
            assert!(
                !is_due(self),
                "`App::wake_at` of bot {bot} returned a past deadline after `handle_timeout`"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::identity::BotId;

    /// A test application that counts its starts, timer ticks and peers. Only the number of starts
    /// survives a crash.
    #[derive(Default)]
    struct TickingApp {
        starts: u32,
        seconds: u32,
        next: Option<Instant>,
        peers_seen: Vec<BotId>,
    }

    const SECOND: Duration = Duration::from_secs(1);

    impl App for TickingApp {
        fn handle_start(&mut self, _: &mut Node, now: Instant) -> Option<String> {
            self.next = Some(now + SECOND);
            Some(alloc::format!("start {}", self.starts))
        }

        fn handle_event(&mut self, _: &mut Node, _: Instant, event: &Event) -> Option<String> {
            if let Event::LinkUp { peer, .. } = event {
                self.peers_seen.push(*peer);
            }
            None
        }

        fn handle_timeout(&mut self, _: &mut Node, now: Instant) -> Option<String> {
            self.seconds += 1;
            self.next = (self.seconds < 5).then_some(now + SECOND);
            None
        }

        fn wake_at(&self) -> Option<Instant> {
            self.next
        }
    }

    #[test]
    fn app_restart_keeps_disk_state_and_loses_memory() {
        let mut net = Network::new(1);
        net.set_app(|previous: Option<&TickingApp>| TickingApp {
            starts: previous.map_or(1, |previous| previous.starts + 1),
            ..TickingApp::default()
        });
        let bots = net.add_members("clocks", 2);
        net.dial(bots[0], bots[1]);
        net.run_for(3 * SECOND + SECOND / 2);
        let app = |net: &Network| {
            let TickingApp {
                starts,
                seconds,
                peers_seen,
                ..
            } = net.app(bots[0]);
            (*starts, *seconds, peers_seen.len())
        };
        assert_eq!(app(&net), (1, 3, 1));
        net.crash(bots[0]);
        net.run_for(3 * SECOND);
        assert_eq!(
            app(&net),
            (1, 3, 1),
            "the app must not run while the bot is down"
        );
        net.restart(bots[0]);
        assert_eq!(app(&net), (2, 0, 0));
        net.run_for(60 * SECOND);
        assert_eq!(app(&net).1, 5);
        net.replace_disk(bots[0], true);
        net.restart(bots[0]);
        assert_eq!(app(&net), (1, 0, 0));
        let replies: Vec<&str> = net
            .replies(bots[0])
            .iter()
            .map(|(_, text)| text.as_str())
            .collect();
        assert_eq!(replies, ["start 1", "start 2", "start 1"]);
    }
}
