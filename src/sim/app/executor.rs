//! A single-threaded executor that polls its tasks in a reproducible order.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::task::Wake;
use alloc::vec::Vec;
use core::pin::Pin;
use core::sync::atomic::{AtomicBool, Ordering};
use core::task::{Context, Waker};

/// A flag that a waker sets, to request that a future be polled again.
#[derive(Debug)]
pub(super) struct WakeFlag(AtomicBool);

impl WakeFlag {
    /// Creates a flag that is set, because every future needs a first poll.
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(AtomicBool::new(true)))
    }

    /// Clears the flag. If it was set, returns a waker that sets it again.
    pub(super) fn take(self: &Arc<Self>) -> Option<Waker> {
        self.0
            .swap(false, Ordering::Relaxed)
            .then(|| Arc::clone(self).into())
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A future that runs in the process of a simulated bot.
pub(super) struct Task {
    /// Index of the bot whose crash cancels the task.
    bot: usize,
    /// The value of [`TaskQueue::cancellations`] for that bot when the task was spawned.
    generation: u64,
    woken: Arc<WakeFlag>,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

impl Task {
    /// Polls the task, and returns `true` if it has finished.
    pub(super) fn poll(&mut self, waker: &Waker) -> bool {
        let context = &mut Context::from_waker(waker);
        self.future.as_mut().poll(context).is_ready()
    }
}

/// The tasks of all simulated bots.
///
/// A task is taken out of the queue while it runs, so that it can use the simulator itself.
#[derive(Default)]
pub(super) struct TaskQueue {
    tasks: BTreeMap<u64, Task>,
    next_position: u64,
    /// How often the tasks of each bot have been cancelled.
    cancellations: BTreeMap<usize, u64>,
}

impl TaskQueue {
    pub(super) fn spawn(&mut self, bot: usize, future: Pin<Box<dyn Future<Output = ()>>>) {
        let generation = *self.cancellations.entry(bot).or_default();
        let woken = WakeFlag::new();
        self.put_back(Task {
            bot,
            generation,
            woken,
            future,
        });
    }

    /// Appends `task` to the queue, so that a task which keeps waking itself cannot starve others.
    /// Returns the task instead if it was cancelled while it ran.
    pub(super) fn put_back(&mut self, task: Task) -> Option<Task> {
        if self.cancellations[&task.bot] != task.generation {
            return Some(task);
        }
        self.next_position += 1;
        self.tasks.insert(self.next_position, task)
    }

    /// Removes the first woken task whose bot satisfies `is_running`.
    pub(super) fn pop_woken(
        &mut self,
        is_running: impl Fn(usize) -> bool,
    ) -> Option<(Task, Waker)> {
        let (position, waker) = self
            .tasks
            .iter()
            .filter(|(_, task)| is_running(task.bot))
            .find_map(|(position, task)| Some((*position, task.woken.take()?)))?;
        Some((self.tasks.remove(&position)?, waker))
    }

    /// Removes the tasks of `bot`. Dropping them runs application code, so that is left to the
    /// caller.
    pub(super) fn remove_all(&mut self, bot: usize) -> Vec<Task> {
        *self.cancellations.entry(bot).or_default() += 1;
        let (removed, kept) = core::mem::take(&mut self.tasks)
            .into_iter()
            .partition::<BTreeMap<_, _>, _>(|(_, task)| task.bot == bot);
        self.tasks = kept;
        removed.into_values().collect()
    }
}
