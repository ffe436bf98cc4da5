//! Decides from their answers to requests whether bots have converged.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use super::{Invariant, Subjects, Verdict};
use crate::api::{self, LinkState, SyncPhase};
use crate::sim::network::{BotRef, Network};

/// What one bot says about itself.
struct Report {
    bot: usize,
    status: api::Status,
    /// `None` without a ledger.
    health: Option<api::Health>,
}

/// The running members of one community that can reach each other.
pub(super) struct Group(Vec<Report>);

/// Returns the groups of all running bots that are not suspended.
pub(super) fn groups(net: &mut Network, subjects: &Subjects) -> Vec<Group> {
    let is_active = |bot: &usize| net.is_up(BotRef(*bot)) && !net.hosts[*bot].paused;
    let mut remaining: Vec<usize> = (0..subjects.bots.len()).filter(is_active).collect();
    let mut groups = Vec::new();
    while let Some(&first) = remaining.first() {
        let bots = closure(first, &remaining, |from, to| {
            subjects.bots[from].community == subjects.bots[to].community
                && net.is_reachable(from, to)
                && net.is_reachable(to, from)
        });
        remaining.retain(|bot| !bots.contains(bot));
        groups.push(Group::new(net, bots));
    }
    groups
}

impl Group {
    /// Asks `bots` for their state, and keeps those that the newest of their ledgers lists.
    fn new(net: &mut Network, bots: BTreeSet<usize>) -> Self {
        let report = |bot| {
            let status = net.query(BotRef(bot), api::GetStatus {})?.ok()?;
            let health = status
                .height
                .and_then(|_| net.query(BotRef(bot), api::GetHealth {})?.ok());
            Some(Report {
                bot,
                status,
                health,
            })
        };
        let mut reports: Vec<Report> = bots.into_iter().filter_map(report).collect();
        if let Some(newest) = newest(&reports)
            && let Some(Ok(members)) = net.query(BotRef(newest.bot), api::ListMembers {})
        {
            reports.retain(|report| {
                members
                    .iter()
                    .any(|member| member.id == report.status.bot.id)
            });
        }
        Self(reports)
    }

    pub(super) fn bots(&self) -> Vec<usize> {
        self.0.iter().map(|report| report.bot).collect()
    }

    pub(super) fn check_ledgers(&self) -> Verdict {
        let tip = |report: &Report| report.health.as_ref().map(|health| health.checkpoint);
        let latest = newest(&self.0).and_then(tip);
        for report in &self.0 {
            let has_votes =
                |health: &api::Health| health.can_decide && health.pending_submissions > 0;
            if tip(report) != latest {
                return Invariant::LedgerProgress.violated(report.bot, "lacks the latest block");
            } else if report.health.as_ref().is_some_and(has_votes) {
                let message = "has a proposal or vote under way";
                return Invariant::LedgerProgress.violated(report.bot, message);
            }
        }
        Ok(())
    }

    pub(super) fn check_recovered(&self, net: &mut Network, subjects: &Subjects) -> Verdict {
        let bots = self.bots();
        let Some(&first) = bots.first() else {
            return Ok(());
        };
        let connected = closure(first, &bots, |from, to| {
            let to = net.id(BotRef(to));
            let is_link = |peer: &api::Peer| peer.bot.id == to && peer.state == LinkState::Open;
            let peers = net.query(BotRef(from), api::ListPeers {});
            matches!(peers, Some(Ok(peers)) if peers.iter().any(is_link))
        });
        for &bot in &bots {
            let problem = if !connected.contains(&bot) {
                format!("is not connected to {}", subjects.name(first))
            } else if net.is_writing(BotRef(bot)) && net.is_disk_full(BotRef(bot)) {
                "has a full disk".into()
            } else if net.is_writing(BotRef(bot)) {
                "has writes under way".into()
            } else if bots.len() > 1 && has_unsent_posts(net, bot) {
                "has posts under way".into()
            } else {
                continue;
            };
            return Invariant::Recovers.violated(bot, problem);
        }
        Ok(())
    }

    pub(super) fn check_roots(&self, subjects: &Subjects) -> Verdict {
        let [first, _, ..] = &self.0[..] else {
            return Ok(());
        };
        for Report { bot, status, .. } in &self.0 {
            let problem = if status.data.root != first.status.data.root {
                format!("has other data than {}", subjects.name(first.bot))
            } else if status.data.phase != SyncPhase::Synchronised {
                format!("is not synchronised ({:?})", status.data.phase)
            } else {
                continue;
            };
            return Invariant::DataConverges.violated(*bot, problem);
        }
        Ok(())
    }
}

fn newest(reports: &[Report]) -> Option<&Report> {
    let with_ledger = reports
        .iter()
        .filter(|report| report.status.height.is_some());
    with_ledger.max_by_key(|report| report.status.height)
}

fn has_unsent_posts(net: &mut Network, bot: usize) -> bool {
    let metrics = net.query(BotRef(bot), api::GetMetrics {});
    matches!(metrics, Some(Ok(metrics)) if metrics.get("interbot_unsent_posts") != Some(0))
}

/// Returns `start`, and the `candidates` that can be reached from it along `has_edge`.
fn closure(
    start: usize,
    candidates: &[usize],
    mut has_edge: impl FnMut(usize, usize) -> bool,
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
