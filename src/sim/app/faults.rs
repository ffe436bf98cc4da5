//! The faults that a test can inject into simulated bots and their network.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::Sim;
use super::script::Fault;
use crate::client::Bot;
use crate::sim::adversary::Attack;
use crate::sim::host::FaultPoint;
use crate::sim::network::{BotRef, Network};
use crate::sim::observation::SimObservation;
use crate::sim::path::Latency;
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

/// What [`Sim::inject`] remembers between faults.
#[derive(Default)]
pub(super) struct FaultState {
    /// The bots that [`Fault::Partition`] has cut off.
    cut_off: Vec<Bot>,
    /// The latest backup of each bot, by index.
    pub(super) backups: BTreeMap<usize, Backup>,
    /// The latencies of the network and of the disks before a fault has changed either.
    latencies: Option<(Latency, Latency)>,
}

impl Sim {
    /// Injects `fault` into `bot`, as a step of a [`Script`](super::Script) does. Healing,
    /// latencies and skipping time affect all bots, whichever is given.
    ///
    /// This waits only for an orderly shutdown, and for [`Fault::FastForward`].
    pub async fn inject(&self, bot: &Bot, fault: Fault) {
        let index = self.world().index_of(bot);
        let millis = |ms: u16| Duration::from_millis(ms.into());
        match fault {
            Fault::Partition => {
                // A partition replaces the previous one, so list the bots that were cut off earlier
                // too. The second group is empty, because the unlisted bots form one anyway.
                let mut cut_off = self.world().faults.cut_off.clone();
                cut_off.retain(|other| other.id() != bot.id());
                cut_off.push(bot.clone());
                self.partition(&cut_off, []);
                self.world().faults.cut_off = cut_off;
            }
            Fault::Block { from } => {
                let from = usize::from(from) % self.bots().len();
                let text = format!("hears nothing from {}", self.world().processes[from].name);
                self.disturb(bot, text, |net, bot| {
                    // The modulo may select the bot itself, which is not blocked.
                    net.set_blocked(BotRef(from), bot, from != index)
                });
            }
            Fault::BlockInbound => self.disturb(bot, "hears nothing", |net, bot| {
                for from in net.bots().filter(|from| *from != bot) {
                    net.set_blocked(from, bot, true);
                }
            }),
            Fault::Heal => self.heal(),

            Fault::Crash(point) => self.crash_at(bot, point),
            Fault::Stop => self.stop(bot).await,
            Fault::Restart => {
                self.stop(bot).await;
                self.ensure_running(bot);
            }
            Fault::ResetConnections => self.reset_connections(bot),
            Fault::Pause { ms } => self.pause(bot, millis(ms)),
            Fault::FillDisk { ms } => self.fill_disk(bot, millis(ms)),

            Fault::SetClockOffset { seconds } => {
                // Offsets and jumps of a clock are passed in milliseconds.
                self.set_clock_offset(bot, i64::from(seconds) * 1000);
            }
            Fault::JumpClock { seconds } => {
                let text = format!("monotonic clock jumps by {seconds} s");
                self.disturb(bot, text, |net, bot| {
                    net.jump_clock(bot, i64::from(seconds) * 1000)
                });
            }
            Fault::SetDrift { per_mille } => {
                let text = format!("monotonic clock drifts by {per_mille} ms per second");
                self.disturb(bot, text, |net, bot| {
                    // The network takes parts per million.
                    net.set_drift(bot, i32::from(per_mille) * 1000)
                });
            }

            Fault::SetLatency { ms } => {
                self.slow_down(format!("latency {ms} ms"), |net| {
                    net.set_latency(millis(ms))
                });
            }
            Fault::SetDiskLatency { ms } => {
                self.slow_down(format!("disk latency {ms} ms"), |net| {
                    net.set_disk_latency(millis(ms))
                });
            }

            Fault::BackUp => {
                let backup = self.back_up(bot);
                self.world().faults.backups.insert(index, backup);
            }
            Fault::RestoreBackup => {
                let backup = self.world().faults.backups.get(&index).cloned();
                // Without a backup, the bot gets the default, an empty disk. Replacing the disk
                // crashes the bot, so it has to be started again.
                self.replace_disk(bot, &backup.unwrap_or_default());
                self.ensure_running(bot);
            }
            Fault::LoseDisk => {
                self.replace_disk(bot, &Backup::default());
                self.ensure_running(bot);
            }

            Fault::FastForward { hours } => {
                self.fast_forward(Duration::from_secs(3600) * u32::from(hours))
                    .await;
            }
        }
    }

    /// Replaces the program of `bot` with one that has its key and carries out `attack`, for the
    /// rest of the simulation.
    ///
    /// The Byzantine member dials up to two running members now and at each restart, and accepts
    /// links. It never votes or takes part in consensus, so it counts against the faults that the
    /// community tolerates. Its handles fail, and no invariant is checked at it.
    pub fn corrupt(&self, bot: &Bot, attack: Attack) {
        self.crash(bot);
        let others = self.others_in_community(bot);
        let world = &mut *self.world();
        let index = world.index_of(bot);
        let start = world.foundings[&world.processes[index].launch.community].clone();

        // Dial the two members that follow this one, wrapping around. If every adversary dialled
        // the first two, they would all attack the same bots.
        let (earlier, later): (Vec<_>, Vec<_>) = (others.iter())
            .map(|other| BotRef(world.index_of(other)))
            .partition(|other| other.0 < index);
        let peers: Vec<_> = (later.into_iter().chain(earlier).take(2))
            .map(|other| (world.net.id(other), world.net.address(other)))
            .collect();

        world.note(Some(index), format_args!("turns Byzantine: {attack:?}"));
        world.net.hosts[index].cold.attack = Some(attack);
        world.net.reconfigure(BotRef(index), move |options| {
            options.start = start.clone();
            options.peers = peers.clone();
        });
        world.net.restart(BotRef(index));
    }

    /// Stops `bot` in an orderly way, starts it at a new address, and returns its new handle. Dials
    /// to its previous address time out, and nobody is told the new one.
    pub async fn change_address(&self, bot: &Bot) -> Bot {
        self.stop(bot).await;
        self.disturb(bot, "address changed", Network::change_address);
        self.restart(bot).await
    }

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

        // The timeline names the bots of each group, including the unlisted ones.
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
        world.faults.cut_off.clear();
        world.net.heal();
    }

    /// [Heals](Self::heal) the network, and waits until the running bots have
    /// [settled](Self::settle). Bots that are down stay down.
    pub async fn heal_and_settle(&self) {
        self.heal();
        self.settle().await;
    }

    /// Resets all connections of `bot`, and loses the bytes in flight.
    pub fn reset_connections(&self, bot: &Bot) {
        self.disturb(bot, "connections reset", Network::break_links_of);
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

    /// Crashes `bot`, replaces its stored state with `backup`, [marks](StorageItem::restore_marks)
    /// that as restored, and [restarts](Self::restart) the bot.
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
        if self.is_powered(bot) {
            let text = format!("suspended for {duration:?}");
            self.disturb(bot, text, |net, bot| net.pause(bot, duration));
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
        self.disturb(bot, text, |net, bot| net.fill_disk(bot, duration));
    }

    /// Sets the wall clock of `bot` to the true time plus `offset_ms` milliseconds.
    pub fn set_clock_offset(&self, bot: &Bot, offset_ms: i64) {
        let text = format!("wall clock offset {offset_ms} ms");
        self.disturb(bot, text, |net, bot| net.set_clock_offset(bot, offset_ms));
    }

    /// Returns the current handle of `bot`, and starts the bot first if it is down.
    pub(in crate::sim) fn ensure_running(&self, bot: &Bot) -> Bot {
        if self.is_powered(bot) {
            return self.current(bot);
        }

        let host = BotRef(self.world().index_of(bot));
        if self.world().net.attack(host).is_some() {
            self.disturb(bot, "started", |net, bot| drop(net.restart(bot)));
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
        self.disturb(bot, "disk replaced by a backup", |net, bot| {
            let marks = StorageItem::restore_marks(&net.id(bot));
            let disk = &mut net.hosts[bot.0].cold.disk;
            disk.clone_from(&backup.0);
            // An empty disk stands for a total loss, which is no restore and gets no marks.
            if !disk.is_empty() {
                disk.extend(marks.map(|item| (item.key.to_vec(), item)));
            }
            net.observe(bot.0, SimObservation::StorageLost);
        });
    }

    /// Ends all partitions, suspensions, full disks, changed latencies, wrong clocks, and crashes
    /// that are yet to happen. Bots that are down stay down.
    pub fn lift_faults(&self) {
        let world = &mut *self.world();
        world.note(None, "all faults lifted");
        world.faults.cut_off.clear();

        let net = &mut world.net;
        net.heal();
        if let Some(latencies) = world.faults.latencies.take() {
            net.restore_latencies(latencies);
        }

        for bot in net.bots() {
            net.hosts[bot.0].cold.crash_at = None;
            net.fill_disk(bot, Duration::ZERO);
            net.set_drift(bot, 0);
            net.set_clock_offset(bot, 0);
            net.resume(bot);
        }
    }

    /// Applies `fault`, which changes a latency. Remembers the latencies from before the first such
    /// fault, so that [`lift_faults`](Self::lift_faults) can restore them.
    fn slow_down(&self, text: impl fmt::Display, fault: impl FnOnce(&mut Network)) {
        let world = &mut *self.world();
        world.note(None, text);
        let latencies = world.net.latencies();
        world.faults.latencies.get_or_insert(latencies);
        fault(&mut world.net);
    }

    /// Returns `true` if a node or an adversary runs on the host of `bot`.
    fn is_powered(&self, bot: &Bot) -> bool {
        let world = self.world();
        world.net.hosts[world.index_of(bot)].actor.is_some()
    }

    fn current(&self, bot: &Bot) -> Bot {
        let world = self.world();
        world.processes[world.index_of(bot)].handle.clone()
    }

    /// Adds `text` to the timeline, and applies `fault` to the host of `bot`.
    fn disturb(
        &self,
        bot: &Bot,
        text: impl fmt::Display,
        fault: impl FnOnce(&mut Network, BotRef),
    ) {
        let mut world = self.world();
        let index = world.index_of(bot);
        world.note(Some(index), text);
        fault(&mut world.net, BotRef(index));
    }
}
