//! A bot's own program, run beside its simulated node.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;

use super::adversary::Actor;
use super::network::{BotRef, Network};
use crate::node::{Event, Node};
use crate::time::Instant;

/// A bot's own logic, to be run beside its node: see [`Network::set_app`] and [`Scenario::test_app`](super::Scenario::test_app).
///
/// Every method has the node at hand, and may do with it what any host may do. What it returns is what the bot says then: in a chat, on a
/// terminal, wherever people hear it. Call the same methods from a loop of your own, or from the closures of `host::Host::run_with`, and the
/// code that was tested is the code that runs. The laboratory has no runtime: code that waits for a `host::Community` does not run in it.
#[expect(unused_variables, reason = "the names are for readers")]
pub trait App: Any + Send {
    /// The node has just started, for the first time or again: the moment for wishes that it forgets, such as offers of commands.
    fn handle_start(&mut self, node: &mut Node, now: Instant) -> Option<String> {
        None
    }

    /// The node told this.
    fn handle_event(&mut self, node: &mut Node, now: Instant, event: &Event) -> Option<String> {
        None
    }

    /// Somebody wrote this to the bot.
    fn handle_text(&mut self, node: &mut Node, now: Instant, text: &str) -> Option<String> {
        None
    }

    /// All that the node wrote so far is durable: what was promised by it may be said. Called after anything else, also when there
    /// was nothing to write.
    fn handle_durable(&mut self, node: &mut Node, now: Instant) -> Option<String> {
        None
    }

    /// The time that [`App::wake_at`] named has come. It has to name a later one then, or none.
    fn handle_timeout(&mut self, node: &mut Node, now: Instant) -> Option<String> {
        None
    }

    /// When to call [`App::handle_timeout`]; asked after everything else.
    fn wake_at(&self) -> Option<Instant> {
        None
    }
}

/// Makes a program, from what it was before a crash if its disk is still there.
pub(super) type AppFactory = Arc<dyn Fn(Option<&dyn App>) -> Box<dyn App> + Send + Sync>;

pub(super) fn app_factory<A: App>(
    factory: impl Fn(Option<&A>) -> A + Send + Sync + 'static,
) -> AppFactory {
    Arc::new(move |previous| {
        let previous = previous.and_then(|app| (app as &dyn Any).downcast_ref());
        Box::new(factory(previous))
    })
}

/// One bot's program, and what people heard of it.
pub(super) struct AppSlot {
    factory: AppFactory,
    /// While the bot is down, as it was.
    app: Box<dyn App>,
    has_disk: bool,
    /// Whether it is to hear next that all is durable.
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
        (self.has_disk, self.needs_durable_callback) = (true, true);
    }

    pub(super) fn lose_disk(&mut self) {
        self.has_disk = false;
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.app.wake_at()
    }
}

impl Network {
    /// Runs a program beside every honest bot that is added from now on.
    ///
    /// `start` makes it at the bot's first start and after each crash or stop. It is then shown the program as it was, to take over what
    /// that had on a disk of its own, and nothing else: memory is gone. After [`Network::replace_disk`] there is nothing to take over.
    ///
    /// ```
    /// use std::time::Duration;
    /// use interbot::sim::{App, Network};
    /// use interbot::{Event, Instant, Node};
    ///
    /// /// Says what others post, and posts what it is told.
    /// #[derive(Default)]
    /// struct Relay;
    ///
    /// impl App for Relay {
    ///     fn handle_event(&mut self, _: &mut Node, _: Instant, event: &Event) -> Option<String> {
    ///         let Event::Post { post, .. } = event else { return None };
    ///         Some(String::from_utf8_lossy(&post.body()).into())
    ///     }
    ///
    ///     fn handle_text(&mut self, node: &mut Node, now: Instant, text: &str) -> Option<String> {
    ///         node.publish(now, text.as_bytes()).err().map(|error| error.to_string())
    ///     }
    /// }
    ///
    /// let mut net = Network::new(1);
    /// net.set_app(|_: Option<&Relay>| Relay);
    /// let bots = net.add_members("example", 2);
    /// net.dial(bots[0], bots[1]);
    /// net.run_for(Duration::from_secs(1));
    /// net.tell(bots[0], "hello");
    /// net.run_for(Duration::from_secs(1));
    /// assert_eq!(net.said(bots[1])[0].1, "hello");
    /// ```
    pub fn set_app<A: App>(&mut self, factory: impl Fn(Option<&A>) -> A + Send + Sync + 'static) {
        self.app_factory = Some(app_factory(factory));
    }

    /// Writes to a bot's program as a person would, and returns what it says at once; what it says later is in [`Network::said`].
    ///
    /// # Panics
    /// When the bot is down, or has no program.
    pub fn send_text(&mut self, bot: BotRef, text: &str) -> Option<String> {
        assert!(
            self.is_up(bot) && self.hosts[bot.0].app.is_some(),
            "bot {} is down or has no program",
            bot.0
        );
        let reply = self.with_app(bot.0, |app, node, now| app.handle_text(node, now, text));
        self.drain(bot.0);
        reply
    }

    /// All that a bot's program said, with the true time; crashes do not erase it.
    #[must_use]
    pub fn replies(&self, bot: BotRef) -> &[(Instant, String)] {
        self.hosts[bot.0]
            .app
            .as_ref()
            .map_or(&[], |slot| &slot.replies)
    }

    /// A bot's program; of one that is down as it was at the end.
    ///
    /// # Panics
    /// When the bot has no program of this type.
    #[must_use]
    pub fn app<A: App>(&self, bot: BotRef) -> &A {
        let app = self.hosts[bot.0]
            .app
            .as_ref()
            .and_then(|slot| (&*slot.app as &dyn Any).downcast_ref());
        app.unwrap_or_else(|| panic!("bot {} has no such program", bot.0))
    }

    /// Lets a program have its say; the bot is to be drained then.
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
        self.annotate(BotRef(bot), alloc::format!("says: {reply}"));
        Some(reply)
    }

    /// Tells a program that all is durable, once after each change; returns whether it was told.
    pub(super) fn notify_app_durable(&mut self, bot: usize) -> bool {
        let host = &mut self.hosts[bot];
        if !host
            .app
            .as_ref()
            .is_some_and(|slot| slot.needs_durable_callback)
            || !host.cold.pending_writes.is_empty()
        {
            return false;
        }
        self.with_app(bot, |app, node, now| app.handle_durable(node, now));
        // It need not hear that what it did itself wrote nothing.
        self.hosts[bot]
            .app
            .iter_mut()
            .for_each(|slot| slot.needs_durable_callback = false);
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
                "the program of bot {bot} was woken, and `wake_at` names a time that has passed"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::identity::BotId;

    /// Counts its lives on a disk and its seconds in memory, and greets whom it is linked with.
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
            Some(alloc::format!("life {}", self.starts))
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
        assert_eq!(app(&net), (1, 3, 1), "as it was");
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
        assert_eq!(replies, ["life 1", "life 2", "life 1"]);
    }
}
