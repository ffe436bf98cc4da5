//! Detects when simulated bots have converged.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::Sim;
use super::world::World;
use crate::protocol::data::replica::SyncState;
use crate::sim::network::BotRef;

/// The bots must converge within this time. It exceeds the longest delay between two dials.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1800);
/// The time after which convergence is checked again, so that messages in flight, and the
/// applications' reactions to them, are taken into account.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);

impl Sim {
    /// Waits until the running members that can reach each other have converged: they are
    /// connected, have the same ledger and the same data, and have no write, post or vote under
    /// way.
    ///
    /// During a partition, each side settles by itself. Suspended bots are ignored.
    ///
    /// # Panics
    ///
    /// Panics, with what is missing, if this takes more than 30 minutes of virtual time.
    pub async fn settle(&self) {
        let deadline = self.now() + SETTLE_TIMEOUT;
        loop {
            let is_converged = || self.world().check_convergence().is_ok();
            self.wait_until(deadline.since(self.now()), is_converged)
                .await;
            self.sleep(CONFIRMATION_DELAY).await;
            let Err(reason) = self.world().check_convergence() else {
                return;
            };
            assert!(
                self.now() < deadline,
                "not settled after {SETTLE_TIMEOUT:?}: {reason}"
            );
        }
    }
}

impl World {
    /// Returns a description of one thing that is still under way, if there is any.
    fn check_convergence(&mut self) -> Result<(), String> {
        let is_active = |bot: &usize| self.net.is_up(BotRef(*bot)) && !self.net.hosts[*bot].paused;
        let mut remaining: Vec<usize> = (0..self.processes.len()).filter(is_active).collect();
        while let Some(&first) = remaining.first() {
            let group = self.closure(first, &remaining, |from, to| {
                self.processes[from].launch.community == self.processes[to].launch.community
                    && self.net.is_reachable(from, to)
                    && self.net.is_reachable(to, from)
            });
            remaining.retain(|bot| !group.contains(bot));
            self.check_group(group.into_iter().collect())?;
        }
        Ok(())
    }

    /// Checks the convergence of running bots of one community that can reach each other.
    fn check_group(&mut self, mut group: Vec<usize>) -> Result<(), String> {
        let ledger = |bot: usize| Some(self.net.node(BotRef(bot)).ledger()?.state());
        let newest = group
            .iter()
            .filter_map(|bot| ledger(*bot))
            .max_by_key(|state| state.tip().height);
        if let Some(newest) = newest {
            group.retain(|bot| newest.member(&self.net.id(BotRef(*bot))).is_some());
            let is_behind =
                |bot: &&usize| ledger(**bot).is_none_or(|own| own.tip() != newest.tip());
            if let Some(bot) = group.iter().find(is_behind) {
                return Err(format!(
                    "{} lacks the latest block",
                    self.processes[*bot].name
                ));
            }
        }
        let Some(&first) = group.first() else {
            return Ok(());
        };
        let connected = self.closure(first, &group, |from, to| {
            self.net
                .peers(BotRef(from))
                .contains(&self.net.id(BotRef(to)))
        });

        let (mut first_root, now) = (None, self.net.now());
        for &bot in &group {
            let (name, first) = (&self.processes[bot].name, &self.processes[first].name);
            let host = &mut self.net.hosts[bot];
            let is_disk_full = host.cold.disk_full_until > now;
            let is_writing = !host.cold.pending_writes.is_empty();
            let node = host.node_mut().expect("the bots of the group are running");
            let data = node.data_status();
            let is_alone = group.len() == 1;
            let has_votes = |health: crate::protocol::membership::Health| {
                health.can_decide() && health.pending_submissions > 0
            };
            let problem = if !connected.contains(&bot) {
                format!("is not connected to {first}")
            } else if is_writing {
                if is_disk_full {
                    "has a full disk"
                } else {
                    "has writes under way"
                }
                .into()
            } else if node.health().is_some_and(has_votes) {
                "has a proposal or vote under way".into()
            } else if !is_alone && node.pending_posts() > 0 {
                "has posts under way".into()
            } else if let Some(data) = data.filter(|_| !is_alone) {
                if *first_root.get_or_insert(data.root) != data.root {
                    format!("has other data than {first}")
                } else if !matches!(data.state, SyncState::Synchronised { .. }) {
                    format!("is not synchronised ({:?})", data.state)
                } else {
                    continue;
                }
            } else {
                continue;
            };
            return Err(format!("{name} {problem}"));
        }
        Ok(())
    }

    /// Returns `start`, and the `candidates` that can be reached from it along `has_edge`.
    fn closure(
        &self,
        start: usize,
        candidates: &[usize],
        has_edge: impl Fn(usize, usize) -> bool,
    ) -> BTreeSet<usize> {
        let (mut reached, mut frontier) = (BTreeSet::from([start]), Vec::from([start]));
        while let Some(from) = frontier.pop() {
            for &to in candidates {
                if !reached.contains(&to) && has_edge(from, to) {
                    reached.insert(to);
                    frontier.push(to);
                }
            }
        }
        reached
    }
}
