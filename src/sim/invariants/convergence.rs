//! Decides whether bots have converged.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use super::{Invariant, Subjects, Verdict};
use crate::api::{self, Checkpoint, LinkState};
use crate::identity::BotId;
use crate::protocol::data::replica::{DataStatus, SyncState};
use crate::protocol::membership::{Health, JoinState};
use crate::sim::network::{BotRef, Network};

/// The state of one bot.
struct Report {
    bot: usize,
    data: DataStatus,
    /// `None` without a ledger, like `health`.
    tip: Option<Checkpoint>,
    health: Option<Health>,
}

/// The running members of one community that can reach each other.
pub(super) struct Group(Vec<Report>);

/// Returns the groups of all running bots that are not suspended. A bot that needs an upgrade is
/// partitioned from all others (M-68).
pub(super) fn groups(net: &mut Network) -> Vec<Group> {
    let is_active = |bot: &usize| net.is_up(BotRef(*bot)) && !net.hosts[*bot].paused;
    let mut remaining: Vec<usize> = (0..net.hosts.len()).filter(is_active).collect();
    let mut groups = Vec::new();
    while let Some(&first) = remaining.first() {
        let bots = closure(first, &remaining, |from, to| {
            net.node(BotRef(from)).community() == net.node(BotRef(to)).community()
                && ![from, to].iter().any(|bot| needs_upgrade(net, *bot))
                && net.topology.is_reachable(from, to)
                && net.topology.is_reachable(to, from)
        });
        remaining.retain(|bot| !bots.contains(bot));
        groups.push(Group::new(net, bots));
    }
    groups
}

fn needs_upgrade(net: &Network, bot: usize) -> bool {
    let node = net.node(BotRef(bot));
    node.is_outdated() || node.join_state() == Some(JoinState::UpgradeRequired)
}

/// Returns `true` if `bot` takes no part until its owner acts, although the ledger of `newest`
/// lists it. It needs a new invitation, or the confirmation of a ledger (M-54).
fn waits_for_owner(net: &Network, bot: usize, newest: usize) -> bool {
    let node = net.node(BotRef(bot));
    let has_given_up = match node.join_state() {
        None | Some(JoinState::Member) => !node.is_member(),
        Some(state) => state.is_failure() || state == JoinState::ConfirmationRequired,
    };

    let checker = net.checker.borrow();
    let has_cause = |ledger| {
        let model = &checker.ledger;
        model.may_need_invitation(net, &checker.subjects, ledger, bot)
    };
    has_given_up && net.node(BotRef(newest)).ledger().is_some_and(has_cause)
}

/// Returns `true` if `bot` cannot find the other `members`, because it knows only the address of
/// its inviter, which has departed.
fn is_stranded(net: &Network, bot: usize, members: &[BotId]) -> bool {
    let node = net.node(BotRef(bot));
    let knows_member = members.iter().any(|member| node.has_address_of(member));
    if members.len() == 1 || knows_member || node.heads().has_links() {
        return false;
    }

    let addresses = node.roster().invitation_addresses;
    let inviter = net
        .bots()
        .find(|bot| addresses.contains(&net.address(*bot)));
    inviter.is_some_and(|inviter| !members.contains(&net.id(inviter)))
}

impl Group {
    /// Reads the state of `bots`, and keeps those that the newest of their ledgers lists and that
    /// do not wait for their owners.
    fn new(net: &mut Network, bots: BTreeSet<usize>) -> Self {
        let report = |bot: usize| {
            let node = net.hosts[bot].node_mut()?;
            Some(Report {
                bot,
                data: node.data_status(),
                tip: node.ledger().map(|ledger| ledger.tip()),
                health: node.health(),
            })
        };
        let mut reports: Vec<Report> = bots.into_iter().filter_map(report).collect();

        if let Some(newest) = newest(&reports).map(|report| report.bot) {
            let members = net.node(BotRef(newest)).roster().members;
            let members: Vec<BotId> = members.into_iter().map(|(id, _)| id).collect();
            reports.retain(|report| {
                members.contains(&net.id(BotRef(report.bot)))
                    && !is_stranded(net, report.bot, &members)
                    && !waits_for_owner(net, report.bot, newest)
            });
        } else {
            // There is a fixed member list, or no applicant has downloaded the ledger yet.
            let is_applying = |state: JoinState| !state.is_failure();
            reports.retain(|report| {
                let node = net.node(BotRef(report.bot));
                node.is_member() || node.join_state().is_some_and(is_applying)
            });
        }
        Self(reports)
    }

    pub(super) fn bots(&self) -> Vec<usize> {
        self.0.iter().map(|report| report.bot).collect()
    }

    pub(super) fn check_ledgers(&self) -> Verdict {
        let latest = newest(&self.0).and_then(|report| report.tip);
        for report in &self.0 {
            let has_votes = |health: &Health| health.can_decide() && health.pending_submissions > 0;
            if report.tip != latest {
                return Invariant::LedgerProgress.violated(report.bot, "lacks the latest block");
            } else if report.health.as_ref().is_some_and(has_votes) {
                let message = "has a proposal or vote under way";
                return Invariant::LedgerProgress.violated(report.bot, message);
            }
        }
        Ok(())
    }

    /// Checks that open links connect the whole group, directly or through other bots, and that no
    /// bot has writes or posts under way.
    pub(super) fn check_recovered(&self, net: &Network, subjects: &Subjects) -> Verdict {
        let bots = self.bots();
        let Some(&first) = bots.first() else {
            return Ok(());
        };

        // The group is connected if all its bots can be reached from any one of them.
        let connected = closure(first, &bots, |from, to| {
            let to = net.id(BotRef(to));
            let is_link = |peer: &api::Peer| peer.bot.id == to && peer.state == LinkState::Open;
            net.node(BotRef(from)).peers().iter().any(is_link)
        });

        // Report the first problem. A full disk is one only while a write waits for it, and is then
        // named as the cause. A post is pending until it has been sent on a link. A bot that is
        // alone has no link, so its posts cannot be waited for.
        for &bot in &bots {
            let problem = if !connected.contains(&bot) {
                format!("is not connected to {}", subjects.name(first))
            } else if net.is_writing(BotRef(bot)) && net.is_disk_full(BotRef(bot)) {
                "has a full disk".into()
            } else if net.is_writing(BotRef(bot)) {
                "has writes under way".into()
            } else if bots.len() > 1 && net.node(BotRef(bot)).pending_posts() > 0 {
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
        for Report { bot, data, .. } in &self.0 {
            let problem = if data.root != first.data.root {
                format!("has other data than {}", subjects.name(first.bot))
            } else if !matches!(data.state, SyncState::Synchronised { .. }) {
                format!("is not synchronised ({:?})", data.state)
            } else {
                continue;
            };
            return Invariant::DataConverges.violated(*bot, problem);
        }
        Ok(())
    }
}

fn newest(reports: &[Report]) -> Option<&Report> {
    let with_ledger = reports.iter().filter(|report| report.tip.is_some());
    with_ledger.max_by_key(|report| report.tip.map(|tip| tip.height))
}

/// Returns `start`, and the `candidates` that can be reached from it along `has_edge`.
fn closure(
    start: usize,
    candidates: &[usize],
    mut has_edge: impl FnMut(usize, usize) -> bool,
) -> BTreeSet<usize> {
    let mut reached = BTreeSet::from([start]);
    let mut frontier = Vec::from([start]);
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
