//! The main loop of a simulation, and waiting in virtual time.

use alloc::format;
use alloc::rc::{Rc, Weak};
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::RefCell;
use core::future::poll_fn;
use core::pin::pin;
use core::task::{Context, Poll};
use core::time::Duration;

use futures_util::future::{Either, select};

use super::Sim;
use super::executor::WakeFlag;
use super::failure::{SimFailure, seed_override};
use super::world::World;
use crate::sim::invariants::{Invariant, Violation};
use crate::sim::panics::catch_panic;
use crate::time::Instant;

/// The run fails as a livelock after this many rounds of polling at one instant.
const MAX_ROUNDS_PER_INSTANT: u32 = 2_000_000;
/// The shortest interval at which [`Sim::wait_until`] evaluates its condition.
const CONDITION_INTERVAL: Duration = Duration::from_millis(250);

/// Detects a test that waits for something that never happens. The nodes' periodic timers would
/// keep such a run going forever.
pub(super) struct Watchdog {
    limit: Duration,
    /// When the test was last polled.
    polled_at: Instant,
    /// The deadlines of the test's sleeps. Each sleep owns its deadline, so one that is dropped
    /// early, as by [`Sim::timeout`], no longer counts.
    sleeps: Vec<Weak<Instant>>,
    is_test_running: bool,
}

impl Default for Watchdog {
    fn default() -> Self {
        Self {
            limit: Duration::from_secs(3600),
            polled_at: Instant::ZERO,
            sleeps: Vec::new(),
            is_test_running: false,
        }
    }
}

impl Watchdog {
    /// Returns the time after which the test has stalled, unless it is polled again.
    fn deadline(&mut self) -> Instant {
        self.sleeps.retain(|sleep| sleep.strong_count() > 0);
        let ends = self.sleeps.iter().filter_map(Weak::upgrade).map(|end| *end);
        ends.fold(self.polled_at, Instant::max) + self.limit
    }
}

impl Sim {
    /// Runs `test` in a new simulation that derives all randomness from `seed`, and returns its
    /// result. The environment variable `INTERBOT_SEED` overrides `seed`.
    ///
    /// # Panics
    ///
    /// Panics with the text of the [`SimFailure`] if [`try_run`](Self::try_run) would return one.
    #[track_caller]
    pub fn run<T>(seed: u64, test: impl AsyncFnOnce(Self) -> T) -> T {
        match Self::try_run(seed, test) {
            Ok(output) => output,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`run`](Self::run), but returns a failure and prints nothing.
    ///
    /// The first call installs a panic hook, which records the locations of panics inside
    /// simulations and passes all others to the previous hook. Set the environment variable
    /// `INTERBOT_BACKTRACE` to pass on all of them.
    ///
    /// # Errors
    ///
    /// Returns an error if an [`Invariant`] is violated, if the test, a task or a command's handler
    /// panics, if an [application](Self::on_start) fails, if the test waits for longer than the
    /// [stall limit](Self::set_stall_limit), or if tasks keep running without letting time pass.
    pub fn try_run<T>(seed: u64, test: impl AsyncFnOnce(Self) -> T) -> Result<T, SimFailure> {
        let seed = seed_override().unwrap_or(seed);
        let sim = Self(Rc::new(RefCell::new(World::new(seed))));
        let result = catch_panic(|| sim.block_on(test(sim.clone())));

        // Tasks and applications can hold a `Sim`, which forms a reference cycle. Taking the world
        // out of the cell lets it be freed.
        let world = sim.0.replace(World::new(seed));
        result.flatten().map_err(|cause| {
            let panic = world.is_in_node.then(|| Violation {
                invariant: Invariant::NoPanic,
                bot: None,
                message: cause.clone(),
            });
            let violation = world.violation.or(panic);
            SimFailure::new(seed, world.net.now(), cause, violation, &world.journal)
        })
    }

    /// Sets how long the test may wait, outside of [`sleep`](Self::sleep), before the simulation
    /// fails as stalled. Defaults to one hour of virtual time.
    pub fn set_stall_limit(&self, limit: Duration) {
        self.world().watchdog.limit = limit;
    }

    /// Returns the true virtual time. A bot's own clocks, which
    /// [`Bot::now`](crate::client::Bot::now) reads, may differ from it.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.world().net.now()
    }

    /// Waits for `duration` of virtual time, while all bots keep running. A duration of zero waits
    /// until all tasks are idle.
    ///
    /// Keepalives and gossip are simulated throughout, so use [`fast_forward`](Self::fast_forward)
    /// to skip days.
    pub async fn sleep(&self, duration: Duration) {
        let deadline = Rc::new(self.now() + duration);

        // A test that sleeps is not stalled. The sleeps of other tasks do not count, because a
        // periodic task would keep the watchdog quiet forever.
        if self.world().watchdog.is_test_running {
            self.world().watchdog.sleeps.push(Rc::downgrade(&deadline));
        }

        let mut is_registered = false;
        poll_fn(|cx| {
            let world = &mut *self.world();
            // The first poll is always pending, so that even a sleep of zero lets all tasks run.
            if is_registered && world.net.now() >= *deadline {
                return Poll::Ready(());
            }

            is_registered = true;
            world
                .timers
                .entry(*deadline)
                .or_default()
                .push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Waits for `future` for at most `duration` of virtual time. Returns `None`, and drops the
    /// future, if the time runs out.
    pub async fn timeout<F: IntoFuture>(&self, duration: Duration, future: F) -> Option<F::Output> {
        match select(pin!(future.into_future()), pin!(self.sleep(duration))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }

    /// Waits until `condition` returns `true`, and returns `false` if `limit` passes first.
    pub(super) async fn wait_until(
        &self,
        limit: Duration,
        mut condition: impl FnMut() -> bool,
    ) -> bool {
        let began = self.now();
        let deadline = began + limit;
        while !condition() {
            if self.now() >= deadline {
                return false;
            }
            // A long wait needs no precision, and the condition can be expensive.
            let interval = CONDITION_INTERVAL.max(self.now().since(began) / 16);
            self.sleep(interval).await;
        }
        true
    }

    /// Runs the test, the tasks and the network until the test finishes.
    fn block_on<T>(&self, test: impl Future<Output = T>) -> Result<T, String> {
        let mut test = pin!(test);
        let test_woken = WakeFlag::new();
        let mut instant = self.now();
        let mut rounds = 0;
        loop {
            let mut has_progressed = false;

            if let Some(waker) = test_woken.take() {
                // The flag tells the watchdog that a sleep which starts now belongs to the test,
                // and not to a task.
                self.world().set_test_running(true);
                if let Poll::Ready(output) = test.as_mut().poll(&mut Context::from_waker(&waker)) {
                    // The test's last actions may have violated an invariant. Process what they
                    // have caused before reporting success.
                    self.dispatch();
                    return self.world().failure().map_or(Ok(output), Err);
                }
                self.world().set_test_running(false);
                has_progressed = true;
            }

            // Move the work one step along: requests to the nodes, their outputs to the clients,
            // and then one task. What that task requests or spawns is thus passed on before the
            // next one runs.
            has_progressed |= self.world().submit_requests();
            has_progressed |= self.dispatch();
            has_progressed |= self.poll_one_task();
            if let Some(error) = self.world().failure() {
                return Err(error);
            }

            // Virtual time passes only when nothing is left to do at this instant. Tasks that keep
            // waking each other would therefore stop it for good. Count the rounds at each instant,
            // and fail if there are too many.
            if !has_progressed {
                self.world().advance()?;
            }
            if self.now() > instant {
                instant = self.now();
                rounds = 0;
            }
            rounds += 1;
            if rounds > MAX_ROUNDS_PER_INSTANT {
                return Err("livelock: tasks keep running, and virtual time cannot advance".into());
            }
        }
    }

    /// Delivers what the nodes have emitted, and cancels the tasks of crashed bots. Returns `true`
    /// if there was anything to do.
    pub(super) fn dispatch(&self) -> bool {
        let mut has_progressed = self.world().process_observations();
        loop {
            let Some(crashed) = self.world().reap_crashed() else {
                return has_progressed;
            };
            self.cancel_tasks(crashed);
            has_progressed = true;
        }
    }

    pub(super) fn cancel_tasks(&self, bot: usize) {
        let tasks = self.world().tasks.remove_all(bot);
        // Destructors are application code, so they run after the borrow has ended.
        drop(tasks);
    }

    /// Polls the task that has been woken for longest. Returns `false` if there is none.
    fn poll_one_task(&self) -> bool {
        let woken = {
            let World { tasks, net, .. } = &mut *self.world();
            tasks.pop_woken(|bot| !net.hosts[bot].paused)
        };
        let Some((mut task, waker)) = woken else {
            return false;
        };

        if !task.poll(&waker) {
            // A task that has crashed its own bot is handed back. Its destructor is application
            // code, so it runs after the borrow has ended.
            let unwanted = self.world().tasks.put_back(task);
            drop(unwanted);
        }
        true
    }
}

impl World {
    fn set_test_running(&mut self, is_running: bool) {
        self.watchdog.is_test_running = is_running;
        self.watchdog.polled_at = self.net.now();
    }

    /// Advances the time to the next event of the network or the next timer, and processes it.
    fn advance(&mut self) -> Result<(), String> {
        let timer = self.timers.keys().next().copied();
        let next = self.net.next_event_at().into_iter().chain(timer).min();
        let Some(next) = next.filter(|next| *next <= self.watchdog.deadline()) else {
            let limit = self.watchdog.limit;
            return Err(format!(
                "stalled: the test has waited for {limit:?} of virtual time, which is the limit set \
                 by `Sim::set_stall_limit`"
            ));
        };

        self.is_in_node = true;
        self.net.run_until(next);
        self.is_in_node = false;
        for waker in self.timers.remove(&next).unwrap_or_default() {
            waker.wake();
        }
        Ok(())
    }
}
