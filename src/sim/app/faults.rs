//! The faults that a test can inject into simulated bots and their network.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::Sim;
use crate::client::Bot;
use crate::sim::host::FaultPoint;
use crate::sim::network::{BotRef, Network};
use crate::storage::StorageItem;

/// A copy of a simulated bot's stored state, from [`Sim::back_up`]. The default is an empty disk.
#[derive(Clone, Default)]
pub struct Backup(BTreeMap<Vec<u8>, StorageItem>);

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup")
            .field("items", &self.0.len())
            .finish()
    }
}

impl Sim {
    /// Splits the network into `left`, `right` and, if there are more, all remaining bots. This
    /// replaces any earlier partition.
    ///
    /// Connections between the groups deliver nothing until they time out, and new ones fail.
    pub fn partition<'a>(
        &self,
        left: impl IntoIterator<Item = &'a Bot>,
        right: impl IntoIterator<Item = &'a Bot>,
    ) {
        let mut world = self.world();
        let locate = |bot| BotRef(world.index_of(bot));
        let left: Vec<BotRef> = left.into_iter().map(locate).collect();
        let right: Vec<BotRef> = right.into_iter().map(locate).collect();
        let rest = world
            .net
            .bots()
            .filter(|bot| !left.contains(bot) && !right.contains(bot));
        let groups = [&left, &right, &rest.collect()].map(|group| {
            let names = group.iter().map(|bot| &*world.processes[bot.0].name);
            names.collect::<Vec<_>>().join(" ")
        });
        let groups: Vec<_> = groups
            .into_iter()
            .filter(|group| !group.is_empty())
            .collect();
        world.note(None, format!("partition: {}", groups.join(" | ")));
        world.net.partition(&[&left, &right]);
    }

    /// Ends the partition and all one-way blocks. The bots reconnect within about 30 seconds.
    pub fn heal(&self) {
        let mut world = self.world();
        world.note(None, "network healed");
        world.net.heal();
    }

    /// [Heals](Self::heal) the network, and waits until the running bots have
    /// [settled](Self::settle). Bots that are down stay down.
    ///
    /// # Panics
    ///
    /// Panics if the bots do not settle.
    pub async fn heal_and_settle(&self) {
        self.heal();
        self.settle().await;
    }

    /// Resets all connections of `bot`, and loses the bytes in flight.
    pub fn reset_connections(&self, bot: &Bot) {
        self.inject(bot, "connections reset", Network::break_links_of);
    }

    /// Crashes `bot` as in a power failure. Writes that are not durable are lost, its tasks are
    /// cancelled, and its handles fail from now on. Does nothing if it is down.
    pub fn crash(&self, bot: &Bot) {
        self.crash_at(bot, FaultPoint::Now);
    }

    /// Makes `bot` [crash](Self::crash) at the given point of its next write. Does nothing if it is
    /// down.
    pub fn crash_at(&self, bot: &Bot, point: FaultPoint) {
        if point != FaultPoint::Now {
            self.note(bot, format!("will crash at its next write ({point:?})"));
        }
        let index = self.world().index_of(bot);
        self.world().net.crash_at(BotRef(index), point);
        self.dispatch();
    }

    /// Stops `bot` in an orderly way, like [`Bot::stop`] on its current handle, and ignores the
    /// result.
    pub async fn stop(&self, bot: &Bot) {
        let _ = self.current(bot).stop().await;
    }

    /// Starts `bot` again from its disk, and returns its new handle. If it is running, it
    /// [crashes](Self::crash) first.
    ///
    /// The bot has not reconnected yet when this returns. If a [torn write](FaultPoint::TornWrite)
    /// has destroyed an essential item, the bot starts with an empty disk.
    ///
    /// # Panics
    ///
    /// Panics if the bot cannot start from its stored state.
    pub async fn restart(&self, bot: &Bot) -> Bot {
        self.crash(bot);
        let bot = self.ensure_running(bot);
        self.sleep(Duration::ZERO).await;
        bot
    }

    /// Returns a copy of the durable state of `bot`.
    #[must_use]
    pub fn back_up(&self, bot: &Bot) -> Backup {
        self.note(bot, "backed up");
        self.copy_disk(bot)
    }

    /// Crashes `bot`, replaces its stored state with `backup`, and [restarts](Self::restart) it.
    ///
    /// # Panics
    ///
    /// Panics if the backup is that of another bot.
    pub async fn restore(&self, bot: &Bot, backup: &Backup) -> Bot {
        self.replace_disk(bot, backup);
        self.restart(bot).await
    }

    /// Suspends the host of `bot` for `duration`, like a sleeping laptop, and returns at once. Its
    /// tasks and requests wait, and its clocks keep running. Does nothing if it is down.
    pub fn pause(&self, bot: &Bot, duration: Duration) {
        if self.is_running(bot) {
            let text = format!("suspended for {duration:?}");
            self.inject(bot, text, |net, bot| net.pause(bot, duration));
        }
    }

    /// Lets `duration` pass with all hosts [suspended](Self::pause), which costs no CPU time. Use
    /// it to reach an expiry time. Voting periods do not elapse, because they need a reachable
    /// quorum.
    ///
    /// The bots have to reconnect afterwards, so [`settle`](Self::settle) before relying on links.
    pub async fn fast_forward(&self, duration: Duration) {
        for bot in self.bots() {
            self.pause(&bot, duration);
        }
        self.sleep(duration).await;
    }

    /// Keeps the writes of `bot` from becoming durable for `duration`, and returns at once.
    pub fn fill_disk(&self, bot: &Bot, duration: Duration) {
        let text = format!("disk full for {duration:?}");
        self.inject(bot, text, |net, bot| net.fill_disk(bot, duration));
    }

    /// Sets the wall clock of `bot` to the true time plus `offset_ms` milliseconds.
    pub fn set_clock_offset(&self, bot: &Bot, offset_ms: i64) {
        let text = format!("wall clock offset {offset_ms} ms");
        self.inject(bot, text, |net, bot| net.set_clock_offset(bot, offset_ms));
    }

    /// Returns the current handle of `bot`, and starts the bot first if it is down.
    pub(in crate::sim) fn ensure_running(&self, bot: &Bot) -> Bot {
        if self.is_running(bot) {
            return self.current(bot);
        }
        let (name, launch) = {
            let world = self.world();
            let process = &world.processes[world.index_of(bot)];
            (process.name.clone(), process.launch.clone())
        };
        self.start(&name, launch)
    }

    pub(super) fn copy_disk(&self, bot: &Bot) -> Backup {
        let world = self.world();
        Backup(world.net.hosts[world.index_of(bot)].cold.disk.clone())
    }

    pub(super) fn replace_disk(&self, bot: &Bot, backup: &Backup) {
        self.crash(bot);
        self.inject(bot, "disk replaced by a backup", |net, bot| {
            net.hosts[bot.0].cold.disk.clone_from(&backup.0);
        });
    }

    /// Ends all partitions, suspensions, full disks, clock offsets and crashes that are yet to
    /// happen.
    pub(super) fn lift_faults(&self) {
        let mut world = self.world();
        world.note(None, "all faults lifted");
        let net = &mut world.net;
        net.heal();
        for bot in net.bots() {
            net.hosts[bot.0].cold.crash_at = None;
            net.fill_disk(bot, Duration::ZERO);
            net.set_clock_offset(bot, 0);
            net.resume(bot);
        }
    }

    fn current(&self, bot: &Bot) -> Bot {
        let world = self.world();
        world.processes[world.index_of(bot)].handle.clone()
    }

    /// Adds `text` to the timeline, and applies `fault` to the host of `bot`.
    fn inject(&self, bot: &Bot, text: impl fmt::Display, fault: impl FnOnce(&mut Network, BotRef)) {
        let mut world = self.world();
        let index = world.index_of(bot);
        world.note(Some(index), text);
        fault(&mut world.net, BotRef(index));
    }
}
