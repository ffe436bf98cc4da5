//! [`Sim`], which runs async application code on simulated bots.
//!
//! | file | content |
//! | --- | --- |
//! | `run.rs` | The main loop, and the test's own timers |
//! | `world.rs` | The processes of the bots, which connect each node to its client |
//! | `community.rs`, `faults.rs`, `settle.rs` | The operations of a test |
//! | `script.rs`, `channel.rs` | Generated sequences of operations and faults |
//! | `journal.rs`, `failure.rs` | The timeline, and the report of a failed run |

mod channel;
mod community;
mod executor;
mod failure;
mod faults;
mod journal;
mod run;
mod script;
mod settle;
mod world;

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::{RefCell, RefMut};
use core::fmt;

#[cfg(feature = "proptest")]
pub(super) use failure::SCRIPT_VARIABLE;
pub use failure::SimFailure;
pub use faults::Backup;
pub use script::{Fault, PlayedOperation, Script, ScriptAction, ScriptStep};
use world::World;

use super::invariants::Invariant;
use super::network::{BotRef, Network};
use crate::api::Error;
use crate::client::Bot;
use crate::node::Options;

/// A simulation in which application code that is written against [`Bot`] runs unchanged.
///
/// [`Sim::run`] executes an async test on the calling thread. Virtual time advances only while the
/// test and all tasks of the bots are waiting, so minutes of timeouts pass in milliseconds. A run
/// is a function of its seed, provided that the application uses [`Bot::sleep`], [`Bot::now`] and
/// [`Bot::spawn`], and no other clock, thread or source of randomness.
///
/// Every run checks the safety [`Invariant`]s of the protocol, and [`settle`](Self::settle) checks
/// its liveness. For that, the simulator sends a few requests of its own to each bot, which only
/// the bot's metrics and monitors show.
///
/// Each message takes 5 to 50 ms, and a write becomes durable after 2 ms.
///
/// | to | use |
/// | --- | --- |
/// | start bots | [`community`](Self::community), [`fixed_community`](Self::fixed_community), [`join`](Self::join), [`admit`](Self::admit) |
/// | run the application | [`on_start`](Self::on_start), [`spawn`](Self::spawn), or call it directly |
/// | disturb the network | [`partition`](Self::partition), [`reset_connections`](Self::reset_connections), [`heal_and_settle`](Self::heal_and_settle) |
/// | disturb a host | [`crash`](Self::crash), [`restart`](Self::restart), [`restore`](Self::restore), [`pause`](Self::pause), [`fill_disk`](Self::fill_disk), [`set_clock_offset`](Self::set_clock_offset), [`change_address`](Self::change_address) |
/// | inject any other [`Fault`] | [`inject`](Self::inject) |
/// | make a member Byzantine | [`corrupt`](Self::corrupt) |
/// | upgrade a bot | [`configure`](Self::configure) it with [`Options::simulate_next_version`], and restart it |
/// | pass time | [`sleep`](Self::sleep), [`settle`](Self::settle), [`fast_forward`](Self::fast_forward), [`timeout`](Self::timeout) |
/// | mix operations and faults | [`play`](Self::play), or [`play_in_channel`](Self::play_in_channel) if every bot hears each operation |
///
/// Methods that take a `&Bot` accept any handle that the bot ever had. They panic if the bot is not
/// part of this simulation.
///
/// # Examples
///
/// ```
/// use interbot::sim::Sim;
///
/// Sim::run(1, async |sim| {
///     let [ann, bob] = sim.community(["ann", "bob"]).await;
///     ann.map::<String>("facts").put("tea", &"hot".into()).await.unwrap();
///
///     // The write was confirmed, so it survives, although no other bot has it yet.
///     sim.crash(&ann);
///     sim.restart(&ann).await;
///     sim.settle().await;
///     assert_eq!(bob.map::<String>("facts").get("tea").await.unwrap().unwrap(), "hot");
/// });
/// ```
#[derive(Clone)]
pub struct Sim(Rc<RefCell<World>>);

impl Sim {
    /// Returns the current handle of the bot called `name`. If the bot is down, every request on it
    /// fails.
    ///
    /// # Panics
    ///
    /// Panics if there is no such bot.
    #[must_use]
    #[track_caller]
    pub fn bot(&self, name: &str) -> Bot {
        let world = self.world();
        let Some(index) = world.find(name) else {
            panic!("the simulation has no bot called {name:?}");
        };
        world.processes[index].handle.clone()
    }

    /// Returns the current handles of all bots, including those that are down, in the order in
    /// which they were added.
    #[must_use]
    pub fn bots(&self) -> Vec<Bot> {
        let world = self.world();
        let handles = world.processes.iter().map(|process| process.handle.clone());
        handles.collect()
    }

    /// Runs `application` on every running bot now, and on every bot that starts or restarts later.
    ///
    /// It plays the part of a program's `main` function: it registers commands and reads streams. A
    /// crash cancels it. If it returns an error while its bot is running, the simulation fails.
    pub fn on_start<F>(&self, application: impl Fn(Bot) -> F + 'static)
    where
        F: Future<Output = Result<(), Error>> + 'static,
    {
        let application: world::ApplicationMain = Rc::new(move |bot| Box::pin(application(bot)));
        self.world().applications.push(Rc::clone(&application));
        for bot in self.bots().iter().filter(|bot| self.is_running(bot)) {
            self.launch(bot, application(bot.clone()));
        }
    }

    /// Runs `task` in the process of `bot`: it waits while the bot is paused, and is cancelled by
    /// the bot's next crash or restart. Unlike with [`Bot::spawn`], it need not be `Send`.
    pub fn spawn(&self, bot: &Bot, task: impl Future<Output = ()> + 'static) {
        let mut world = self.world();
        let index = world.index_of(bot);
        world.tasks.spawn(index, Box::pin(task));
    }

    /// Returns `true` if `bot` is honest, and has not crashed or stopped since its latest start.
    #[must_use]
    pub fn is_running(&self, bot: &Bot) -> bool {
        let world = self.world();
        world.net.is_up(BotRef(world.index_of(bot)))
    }

    /// Sets a function that adjusts the options of every bot that starts or restarts from now on.
    pub fn configure(&self, configure: impl Fn(&mut Options) + 'static) {
        self.world().configure = Some(Box::new(configure));
    }

    /// Calls `f` with the underlying network, for example to change latencies or to block one
    /// direction. Bots have the same indices there as in [`bots`](Self::bots).
    ///
    /// `f` must not use this `Sim`, add or restart bots, or advance the time.
    pub fn with_network<T>(&self, f: impl FnOnce(&mut Network) -> T) -> T {
        f(&mut self.world().net)
    }

    /// Adds a line about `bot` to the [timeline](Self::timeline).
    pub fn note(&self, bot: &Bot, text: impl fmt::Display) {
        let mut world = self.world();
        let index = world.index_of(bot);
        world.note(Some(index), text);
    }

    /// Returns the requests, responses, events and faults, one per line, with their virtual times.
    /// Requests for the time and for timers are left out. A read that is repeated with the same
    /// result appears once with a count, and again after each write, fault or note.
    ///
    /// Beyond 200 lines, older ones are omitted: first reads, and last writes, faults and notes.
    #[must_use]
    pub fn timeline(&self) -> String {
        self.world().journal.timeline()
    }

    /// Returns the [timeline](Self::timeline) as a [Mermaid] sequence diagram, with one lane for
    /// each bot. An event that another member has caused is an arrow from that member.
    ///
    /// [Mermaid]: https://mermaid.js.org/syntax/sequenceDiagram.html
    #[must_use]
    pub fn mermaid(&self) -> String {
        self.world().journal.mermaid()
    }

    /// Stops checking `invariant`, for a test that breaks its assumptions on purpose.
    pub fn ignore(&self, invariant: Invariant) {
        self.world().net.ignore(invariant);
    }

    /// Removes and returns the panics that the application has caught, such as those of a command's
    /// handler, each with its source location.
    ///
    /// A caught panic fails the simulation at its end, unless this method has removed it.
    #[must_use]
    pub fn take_panics(&self) -> Vec<String> {
        super::panics::take_caught()
    }

    /// Borrows the state. The borrow must end before any application code runs.
    fn world(&self) -> RefMut<'_, World> {
        self.0.borrow_mut()
    }

    /// Stops checking the invariants at `bot`, and treats it as a Byzantine member.
    #[cfg(feature = "arbitrary")]
    pub(super) fn distrust(&self, bot: &Bot) {
        self.world().net.checker.get_mut().distrust(bot.id());
    }

    /// Calls `observer` with the bot's index for every later request of an application.
    #[cfg(feature = "arbitrary")]
    pub(super) fn observe_requests(
        &self,
        observer: impl FnMut(usize, &crate::api::Request) + 'static,
    ) {
        self.world().observer = Some(Box::new(observer));
    }

    /// Runs an application on `bot`, and fails the simulation if it returns an error.
    pub(super) fn launch(
        &self,
        bot: &Bot,
        running: impl Future<Output = Result<(), Error>> + 'static,
    ) {
        let sim = self.clone();
        let handle = bot.clone();
        self.spawn(bot, async move {
            // Requests fail once the bot has stopped or crashed, which is no fault of the
            // application.
            if let Err(error) = running.await
                && error.kind != crate::api::ErrorKind::Stopped
                && sim.is_running(&handle)
            {
                let mut world = sim.world();
                let name = world.processes[world.index_of(&handle)].name.clone();
                world.error = Some(alloc::format!(
                    "the application of {name} failed: {error:?}"
                ));
            }
        });
    }
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sim").finish_non_exhaustive()
    }
}
