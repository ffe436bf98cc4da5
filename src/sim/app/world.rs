//! The state behind a [`Sim`](super::Sim): the network, and one process for each bot.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::pin::Pin;
use core::task::{Context, Waker};
use core::time::Duration;
use std::sync::mpsc;

use super::executor::{TaskQueue, WakeFlag};
use super::faults::FaultState;
use super::journal::Journal;
use super::run::Watchdog;
use crate::api::{Error, Request, Rules};
use crate::client::{self, Bot, Driver};
use crate::identity::{BotId, CommunityId};
use crate::node::{Options, Start};
use crate::sim::adversary::Actor;
use crate::sim::invariants::Violation;
use crate::sim::network::{BotRef, Network};
use crate::sim::observation::SimObservation;
use crate::sim::path::{Latency, PathConfig};
use crate::time::Instant;

/// Starts the application code of one run of a bot.
pub(super) type ApplicationMain =
    Rc<dyn Fn(Bot) -> Pin<Box<dyn Future<Output = Result<(), Error>>>>>;

/// Adjusts the options of a bot that is starting.
type ConfigureHook = Box<dyn Fn(&mut Options)>;
/// Called with the bot's index for every request of an application.
type RequestObserver = Box<dyn FnMut(usize, &Request)>;

/// What the owner of a simulated bot passes to it at every start.
#[derive(Clone)]
pub(super) struct Launch {
    pub(super) start: Start,
    /// The community that `start` refers to.
    pub(super) community: CommunityId,
    pub(super) peers: Vec<(BotId, String)>,
}

/// The program of one simulated bot.
pub(super) struct Process {
    pub(super) name: String,
    pub(super) launch: Launch,
    /// The handle of the latest start. Keeping it also keeps the bot from stopping when the test
    /// drops its own.
    pub(super) handle: Bot,
    /// `None` while the bot is down.
    driver: Option<Driver>,
    driver_woken: Arc<WakeFlag>,
    /// The tasks that the application has passed to [`Bot::spawn`].
    spawned: mpsc::Receiver<client::Task>,
}

pub(super) struct World {
    pub(super) net: Network,
    /// Has the same indices as the hosts of `net`.
    pub(super) processes: Vec<Process>,
    pub(super) tasks: TaskQueue,
    /// The futures that wait in [`Sim::sleep`](super::Sim::sleep), by deadline.
    pub(super) timers: BTreeMap<Instant, Vec<Waker>>,
    pub(super) watchdog: Watchdog,
    pub(super) applications: Vec<ApplicationMain>,
    pub(super) configure: Option<ConfigureHook>,
    pub(super) observer: Option<RequestObserver>,
    pub(super) rules: Rules,
    pub(super) journal: Journal,
    /// How the founders of each community have started.
    pub(super) foundings: BTreeMap<CommunityId, Start>,
    pub(super) faults: FaultState,
    /// The first violation of an invariant, which ends the run.
    pub(super) violation: Option<Violation>,
    /// `true` while nodes run, to tell their panics from those of applications.
    pub(super) is_in_node: bool,
    /// A failure that a task has detected, which ends the run.
    pub(super) error: Option<String>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut net = Network::new(seed);
        // Fast mode turns off the hashing of every output and the splitting of reads. These test
        // only the library, and would slow down the tests of applications.
        net.enable_fast_mode();
        // With random latencies, the seed decides in which order messages on different connections
        // arrive. A write takes time, so that a crash can come before it is durable.
        net.set_default_path(PathConfig::new(Latency::Uniform {
            min_ms: 5,
            max_ms: 50,
        }));
        net.set_disk_latency(Duration::from_millis(2));
        // Queue responses and events for the applications, instead of keeping a history.
        net.observations.attach_sim();

        Self {
            net,
            processes: Vec::new(),
            tasks: TaskQueue::default(),
            timers: BTreeMap::new(),
            watchdog: Watchdog::default(),
            applications: Vec::new(),
            configure: None,
            observer: None,
            rules: Rules::default(),
            journal: Journal::default(),
            foundings: BTreeMap::new(),
            faults: FaultState::default(),
            violation: None,
            is_in_node: false,
            error: None,
        }
    }

    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.processes
            .iter()
            .position(|process| process.name == name)
    }

    #[track_caller]
    pub(super) fn index_of(&self, bot: &Bot) -> usize {
        let index = self.net.index_of(&bot.id());
        index.expect("the bot is not part of this simulation")
    }

    /// Adds a line to the timeline, about the bot with index `bot` or about the network.
    pub(super) fn note(&mut self, bot: Option<usize>, text: impl fmt::Display) {
        let name = bot.map_or("", |bot| &self.processes[bot].name);
        self.journal.add(self.net.now(), name, text);
    }

    /// Starts the bot called `name` from its disk, and adds it first if it is new. The bot must be
    /// down.
    pub(super) fn start(&mut self, name: &str, launch: Launch) -> Result<Bot, Error> {
        // Request ids start again in each run. Responses and events that the previous run has left
        // in the queue would be taken for those of the new one, so process them first.
        self.process_observations();

        let index = self
            .find(name)
            .unwrap_or_else(|| self.net.add_stopped_host().0);
        // The test's hook runs last, so that it can override any option.
        let mut options = Options {
            start: launch.start.clone(),
            name: name.into(),
            peers: launch.peers.clone(),
            ..self.net.default_options(BotRef(index))
        };
        if let Some(configure) = &self.configure {
            configure(&mut options);
        }
        let node = self.net.open_node(BotRef(index), options)?;

        let (handle, mut driver) = client::channel(&node);
        // A task may call `Bot::spawn` at any time. The new task waits in this channel until
        // `submit_requests_of` moves it to the task queue.
        let (spawner, spawned) = mpsc::channel();
        driver.set_spawner(move |task| drop(spawner.send(task)));
        let process = Process {
            name: name.into(),
            launch,
            handle: handle.clone(),
            driver: Some(driver),
            driver_woken: WakeFlag::new(),
            spawned,
        };
        // A restart replaces the previous process. A new host has the next free index.
        match self.processes.get_mut(index) {
            Some(previous) => *previous = process,
            None => self.processes.push(process),
        }

        // The timeline also matches responses to requests by id, so it must forget the unanswered
        // requests of the previous run.
        self.journal.forget_requests(name);
        self.note(Some(index), "started");
        self.net.power_on(index, Actor::Node(Box::new(node)));
        Ok(handle)
    }

    /// Passes the applications' requests to their nodes. Returns `true` if there were any.
    pub(super) fn submit_requests(&mut self) -> bool {
        let mut has_progressed = false;
        self.is_in_node = true;
        for index in 0..self.processes.len() {
            has_progressed |= self.submit_requests_of(index);
        }
        self.is_in_node = false;
        has_progressed
    }

    /// Does the host's part for the client of one bot: passes its requests to the node, and takes
    /// over the tasks that it has spawned. Returns `true` if its driver had anything to do.
    fn submit_requests_of(&mut self, index: usize) -> bool {
        let bot = BotRef(index);
        // The requests of a suspended host wait. Its wake flag stays set until it resumes.
        if !self.net.is_up(bot) || self.net.hosts[index].paused {
            return false;
        }
        let process = &mut self.processes[index];
        let Some(driver) = &mut process.driver else {
            return false;
        };
        // Nothing new has reached the driver unless it has been woken.
        let Some(waker) = process.driver_woken.take() else {
            return false;
        };

        let at = self.net.now();
        let progress = driver.poll_with(&mut Context::from_waker(&waker), |request| {
            if let Some(observer) = &mut self.observer {
                observer(index, &request);
            }
            // Describe the request first, because submitting consumes it.
            let description = Journal::describe_request(&request);
            let id = self.net.submit(bot, request);
            self.journal.add_request(at, &process.name, id, description);
            id
        });
        // A driver that has made progress must be polled again before the host waits.
        if progress.is_ready() {
            waker.wake();
        }

        for task in process.spawned.try_iter() {
            self.tasks.spawn(index, task);
        }
        // `submit` only passes a request to the node. Execute the actions that have resulted.
        self.net.drain(index);
        progress.is_ready()
    }

    /// Passes what has happened on the bots to the applications. Returns `true` if there was
    /// anything.
    pub(super) fn process_observations(&mut self) -> bool {
        let mut has_progressed = false;
        while let Some(queue) = self.net.observations.sim_queue()
            && let Some((index, seen)) = queue.pop_front()
        {
            has_progressed = true;
            // The timeline ends at the first violation.
            if self.violation.is_some() {
                continue;
            }
            match seen {
                SimObservation::Violation(violation) => self.report(violation),
                seen => self.pass_to_application(index, seen),
            }
        }
        has_progressed
    }

    fn pass_to_application(&mut self, index: usize, seen: SimObservation) {
        let at = self.net.now();
        let process = &mut self.processes[index];
        let Some(driver) = &mut process.driver else {
            return;
        };

        match seen {
            SimObservation::Response(id, result) => {
                self.journal.add_response(at, &process.name, id, &result);
                driver.respond(id, result);
            }
            SimObservation::Delivery(id, event) => {
                self.journal.add_event(at, &process.name, &event);
                driver.deliver(id, event);
            }
            SimObservation::Stopped => {
                if let Some(driver) = process.driver.take() {
                    driver.close(Ok(()));
                }
                self.net.power_off(index);
                self.note(Some(index), "stopped");
            }
            _ => {}
        }
    }

    /// Ends the run with `violation`.
    pub(super) fn report(&mut self, violation: Violation) {
        let Violation {
            invariant,
            bot,
            message,
        } = &violation;
        self.note(*bot, format_args!("violates {invariant:?}: {message}"));
        self.violation.get_or_insert(violation);
    }

    /// Returns why the run must end, if it must.
    pub(super) fn failure(&self) -> Option<String> {
        match &self.violation {
            Some(violation) => Some(self.net.checker.borrow().describe(violation)),
            None => self.error.clone(),
        }
    }

    /// Ends the process of one bot whose host has crashed, and returns its index.
    pub(super) fn reap_crashed(&mut self) -> Option<usize> {
        let index = (0..self.processes.len()).find(|index| {
            self.processes[*index].driver.is_some() && !self.net.is_up(BotRef(*index))
        })?;
        self.processes[index].driver = None;
        self.note(Some(index), "crashed");
        Some(index)
    }
}
