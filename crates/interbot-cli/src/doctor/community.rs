//! The checks that follow from what a running bot reports about itself and its community.
//!
//! A member has *diverged* if it is on another branch, or if its ledger conflicts with this bot's
//! on the same branch (a fork).

use indicatif::BinaryBytes;
use interbot::api::{
    self, Event, Health, JoinRequest, LinkState, Member, MemberStatus, NamedBot, OpenInvitation,
    OtherBranch, Peer, Presence, Proposal, ProposalOutcome, ProposalSubject, Status, SyncPhase,
    UpgradeCause, WarningKind,
};
use interbot::membership::PROTOCOL_VERSION;
use interbot::{BotId, UnixMillis};
use interbot_host::control::{Client, PastEvent};
use serde_json::json;

use super::{Finding, Outcome, mention, proposals};
use crate::error::Result;
use crate::output::{Tone, count, duration, escape, id_prefix, now, token, views};

/// The clock offset in seconds from which the clock counts as wrong.
const MAX_CLOCK_OFFSET: u64 = 60;
/// The time in milliseconds after a start during which members do not count as absent.
const STARTUP_MS: u64 = 15_000;
/// The time in milliseconds for which a warning is listed. A lasting problem repeats its warning
/// every ten minutes.
const WARNING_LIFETIME_MS: u64 = 30 * 60_000;
/// The time in milliseconds within which a second process that is refused has dialled again.
const DUPLICATE_RECURRENCE_MS: u64 = 90_000;
/// Maximum number of members that one message names.
const MAX_NAMED: usize = 8;
/// The advice while members may be unreachable only because they use a later version.
const UPGRADE_FIRST: &str =
    "ask the other owners whether their bots run, and whether this one needs an upgrade";

/// What a running bot reports.
pub(crate) struct Facts {
    pub(crate) status: Status,
    /// In the order of [`views::members`].
    pub(crate) members: Vec<Member>,
    pub(crate) peers: Vec<Peer>,
    /// `None` if the bot has no ledger.
    pub(crate) health: Option<Health>,
    /// Open and closed ones, ordered by number.
    pub(crate) proposals: Vec<Proposal>,
    pub(crate) invitations: Vec<OpenInvitation>,
    pub(crate) requests: Vec<JoinRequest>,
    /// Newest first.
    pub(crate) events: Vec<PastEvent>,
}

impl Facts {
    /// Reading all closed proposals takes time in proportion to the ledger. If the latest
    /// proposals are `known` from an earlier call, only those that have closed since are read.
    pub(crate) async fn gather(client: &Client, known: Option<Vec<Proposal>>) -> Result<Self> {
        // These four fail on a bot without a ledger. They are in the order in which an application
        // proceeds, so that one that moves on meanwhile is not missed.
        let invitations = client.request(api::ListInvitations::new()).await;
        let requests = client.request(api::ListJoinRequests::new()).await;
        let health = client.request(api::GetHealth::new()).await;
        let proposals = proposals::read(client, known).await;

        let mut members = client.request(api::ListMembers::new()).await?;
        members.sort_by_cached_key(views::member_order);
        Ok(Self {
            status: client.request(api::GetStatus::new()).await?,
            members,
            peers: client.request(api::ListPeers::new()).await?,
            health: health.ok(),
            proposals,
            invitations: invitations.unwrap_or_default(),
            requests: requests.unwrap_or_default(),
            events: client.call("recent_events", json!({})).await?,
        })
    }

    /// Returns the open links with members.
    pub(super) fn links(&self) -> impl Iterator<Item = &Peer> {
        (self.peers.iter()).filter(|peer| peer.state == LinkState::Open)
    }

    /// Returns the findings, causes before their effects. `proxy` is the check of the bot's proxy.
    pub(super) fn findings(&self, proxy: Option<Finding>) -> Vec<(&'static str, Finding)> {
        // Each of these can cut a bot off from members that are running. So can being outdated,
        // which `version` reports.
        let causes = [
            ("key", self.duplicate_key()),
            ("membership", Some(self.membership())),
            ("proxy", proxy),
        ];
        let mut checked = causes.iter().flat_map(|(_, finding)| finding);
        let has_cause =
            self.status.is_outdated() || checked.any(|finding| finding.outcome == Outcome::Failed);

        // Only a member is expected to have links and to reach the voters.
        let is_member = self.status.is_member;
        let health = self.health.as_ref().filter(|_| is_member);
        // If a cause has been found, the checks of links and quorum refer to it, and give no advice
        // of their own. A diverged member also explains a lack of links: it has answered, so the
        // network is not at fault. `quorum` has its own advice for that case.
        let is_explained = has_cause || !self.diverged().is_empty();
        // `ignored_proposal` can advise a recovery, which an outdated bot must never do (M-68.4).
        // Its ledger also ends at the change of version, so it does not know the latest decision.
        let votes = match health {
            Some(health) if !self.status.is_outdated() => self.ignored_proposal(health),
            _ => None,
        };
        let effects = [
            ("links", is_member.then(|| self.connectivity(is_explained))),
            ("quorum", health.map(|one| self.quorum(one, has_cause))),
            ("votes", votes),
            ("clock", Some(self.clock())),
            ("quota", Some(quota(&self.status.quota))),
            ("invitations", self.unused_invitations()),
        ];

        // A check without a finding does not apply, and is left out.
        let branches = self.status.other_branches.iter();
        let applicants = self.waiting_applicants().into_iter();
        let findings = std::iter::once(("version", self.version()))
            .chain(branches.map(|other| ("branch", Some(self.other_branch(other)))))
            .chain([("history", self.fork())])
            .chain(causes)
            // A pause can hold up decisions, so it precedes the effects. It is not one of the
            // `causes`, because it closes no link, and so does not explain why members are absent.
            .chain([("paused", self.pause())])
            .chain(effects)
            .chain([("leaving", self.departure())]);
        findings
            .filter_map(|(check, finding)| Some((check, finding?)))
            .chain(self.risky_proposals().map(|finding| ("proposal", finding)))
            .chain(applicants.map(|finding| ("applicant", finding)))
            .chain(self.warnings().map(|finding| ("warning", finding)))
            .chain([("data", self.data())])
            .collect()
    }

    fn version(&self) -> Option<Finding> {
        let upgrade = self.status.upgrade.as_ref()?;
        let is_isolated = self.status.members > 1 && self.links().next().is_none();
        let is_cut_off = is_isolated || self.health.as_ref().is_some_and(|one| !one.can_decide);
        let outcome = match upgrade.cause {
            UpgradeCause::Outdated => Outcome::Failed,
            UpgradeCause::Refused if is_cut_off => Outcome::Failed,
            _ => Outcome::Warning,
        };
        Some(Finding::new(outcome, &upgrade.message))
    }

    fn duplicate_key(&self) -> Option<Finding> {
        let age = self.status.duplicate_seen_ms;
        let age = age.filter(|age| *age < WARNING_LIFETIME_MS)?;
        let (outcome, verb) = match age {
            ..DUPLICATE_RECURRENCE_MS => (Outcome::Failed, "may be running"),
            _ => (Outcome::Warning, "may have run"),
        };
        let message = format!(
            "another process {verb} with the same key; the latest sign was {} ago",
            duration(age)
        );
        Some(Finding::new(outcome, message).advise(
            "if the bot was copied or moved, stop one of the two; if the warning in the log names a \
             member, this is only that member's report",
        ))
    }

    fn clock(&self) -> Finding {
        match &self.status.clock_warning {
            Some(warning) => Finding::failed(warning).advise("enable time synchronisation (NTP)"),
            None => clock(self.status.clock_offset_s),
        }
    }

    fn pause(&self) -> Option<Finding> {
        let message = self.status.paused.as_ref()?;
        Some(match self.is_starting() {
            true => Finding::warning(message),
            false => Finding::failed(message),
        })
    }

    fn departure(&self) -> Option<Finding> {
        Some(Finding::warning(&self.status.leaving.as_ref()?.message))
    }

    fn membership(&self) -> Finding {
        let cell = views::membership(&self.status);
        let outcome = match cell.tone {
            Tone::Bad => Outcome::Failed,
            Tone::Warning => Outcome::Warning,
            _ => Outcome::Ok,
        };
        match self.status.status {
            Some(MemberStatus::Reader) => Finding::ok("reader, so this bot cannot write or post"),
            _ => Finding {
                outcome,
                message: escape(&cell.text),
                advice: None,
            },
        }
    }

    /// Reports members on another branch. Any member can make one, so the advice is never to
    /// follow it (M-66).
    fn other_branch(&self, other: &OtherBranch) -> Finding {
        let finding = Finding::failed(&other.message);
        match &self.health {
            Some(health) if other.is_behind => finding.advise(format_args!(
                "ask their owners to run ``{}``",
                views::follow_command(&self.status, health.checkpoint)
            )),
            _ => finding.advise(
                "change nothing until you know who has done this, and why; no data is lost meanwhile. \
                 If you then agree, that owner can send you the command that changes the branch, \
                 or an invitation for `interbot migrate -` if that branch does not list this bot",
            ),
        }
    }

    fn diverged(&self) -> &[NamedBot] {
        self.health.as_ref().map_or(&[], |health| &health.diverged)
    }

    /// Reports members whose ledgers conflict with this bot's, although they are on its branch.
    fn fork(&self) -> Option<Finding> {
        let branches = &self.status.other_branches;
        let is_forked = |bot: &&NamedBot| !branches.iter().any(|one| one.members.contains(bot));
        let forked: Vec<_> = self.diverged().iter().filter(is_forked).collect();
        (!forked.is_empty()).then(|| {
            let message = format!(
                "running, but with another membership history than this bot: {}",
                list(forked.iter().copied().map(mention))
            );
            Finding::failed(message).advise("agree with their owners on one checkpoint")
        })
    }

    fn is_starting(&self) -> bool {
        self.status.uptime_ms < STARTUP_MS
    }

    /// Checks that the bot has a link. `has_cause` is `true` if another check explains a lack of
    /// one.
    fn connectivity(&self, has_cause: bool) -> Finding {
        let links = self.links().count() as u64;
        let members = self.status.members;
        // The only member has nobody to link with.
        if links > 0 || members == 1 {
            let links = count(links, "link", "links");
            let online = self.status.online_members;
            return Finding::ok(format_args!(
                "{links}; {online} of {members} members online"
            ));
        }
        if has_cause {
            return Finding::failed("no link with a member, because of the problem above");
        }
        if self.is_starting() {
            return Finding::warning("this bot has just started, and has no link yet");
        }

        // The cause is unknown, so show how the latest link with each member has ended.
        let others = self.members.iter();
        let others = others.filter(|member| member.id != self.status.bot.id);
        let attempts = others.map(|member| match self.last_link_failure(member.id) {
            Some((_, message)) => format!("{} ({message})", mention(&named(member))),
            None => mention(&named(member)),
        });
        let finding = Finding::failed(format_args!("no member is reachable: {}", list(attempts)));

        // `upgrade` is set if there is a sign of a later protocol version, such as a refused
        // handshake. The members may then be running, and the network in order.
        if self.status.upgrade.is_some() {
            return finding.advise(UPGRADE_FIRST);
        }
        finding.advise(
            "check this computer's network, and ask the other owners whether their bots run; if \
             one has moved, run `interbot connect MEMBER HOST:PORT`",
        )
    }

    /// Returns the reason and the message with which the latest link with `member` has ended.
    fn last_link_failure(&self, member: BotId) -> Option<(&str, &str)> {
        self.events.iter().find_map(|past| match &past.event {
            Event::LinkDown {
                peer,
                reason,
                message,
            } if peer.id == member => Some((&reason[..], &message[..])),
            _ => None,
        })
    }

    /// Checks that enough voters are reachable for a decision. `has_cause` is `true` if another
    /// check has found a problem of this bot, in which case the absent voters are not blamed.
    fn quorum(&self, health: &Health, has_cause: bool) -> Finding {
        let quorum = health.thresholds.quorum;
        let voters = health.thresholds.voters;
        let counts = format!(
            "{} of {voters} voters are reachable, and a decision needs {quorum}",
            health.reachable.len()
        );
        let absent = list(health.unreachable.iter().map(|bot| self.absence(bot)));

        let blames_voters = !has_cause && !health.unreachable.is_empty();
        match (health.can_decide, blames_voters) {
            (true, false) => return Finding::ok(counts),
            (true, true) => {
                return Finding::warning(format_args!("{counts}; missing: {absent}"))
                    .advise("ask their owners to check them; a voter that is gone can be removed");
            }
            // Either this bot has a problem, or all voters are reachable and it has paused. Another
            // check reports each.
            (false, false) => {
                return Finding::failed("nothing can be decided, because of another problem here");
            }
            // Absent voters get the blame. The rest of the function chooses the advice.
            (false, true) => {}
        }
        if self.is_starting() {
            return Finding::warning(format_args!("this bot has just started; {counts}"));
        }

        let waiting = match health.pending_submissions {
            0 => String::new(),
            pending => format!(
                "; this bot has {}",
                count(pending, "pending action", "pending actions")
            ),
        };
        let finding = Finding::failed(format_args!(
            "nothing can be decided: {counts}; missing: {absent}{waiting}"
        ));

        // Recovery is the dangerous remedy, so it is advised only if no other explanation fits. The
        // voters may be absent only because they use a later version, or another ledger.
        if self.status.upgrade.is_some() {
            return finding.advise(UPGRADE_FIRST);
        }

        let is_diverged = |bot| health.diverged.contains(bot);
        // Members on a branch that is not behind have followed a recovery that this bot has not.
        let has_missed_recovery = (self.status.other_branches.iter()).any(|one| !one.is_behind);
        if has_missed_recovery || health.unreachable.iter().any(is_diverged) {
            return finding.advise("first agree with the other owners on one membership history");
        }

        // Recovery replaces voters that are gone. It cannot be right while enough of them run.
        let running = health.unreachable.iter().filter(|bot| self.is_running(bot));
        if health.reachable.len() + running.count() >= quorum {
            return finding
                .advise("enough of them are running; ask their owners to run ``interbot doctor``");
        }

        finding.advise(format_args!(
            "wait, or ask their owners to start them; nothing is lost meanwhile. One whose disk has \
             failed returns with its backup or `interbot invite --role rejoin`. Only if they are \
             gone for good, agree with the other owners on `{}`",
            self.recover_command(&health.reachable)
        ))
    }

    /// Returns `true` if there is evidence that `bot` runs, although it takes no part in decisions.
    fn is_running(&self, bot: &NamedBot) -> bool {
        // A bot that has refused a link for one of these reasons was running at the time.
        let has_answered = |(reason, _)| matches!(reason, "not_a_member" | "version" | "full");
        let member = self.members.iter().find(|member| member.id == bot.id);
        member.is_some_and(|member| member.is_linked && member.presence == Presence::Online)
            || self.last_link_failure(bot.id).is_some_and(has_answered)
    }

    /// Names a voter that is not reachable, with what is known about it.
    fn absence(&self, bot: &NamedBot) -> String {
        let member = self.members.iter().find(|member| member.id == bot.id);
        let name = mention(bot);
        match member.and_then(|member| member.last_seen) {
            _ if self.diverged().contains(bot) => format!("{name} (with another history)"),
            _ if self.is_running(bot) => format!("{name} (running, but not taking part)"),
            Some(at) => format!("{name} (last seen {} ago)", duration(age_ms(at))),
            None => name,
        }
    }

    /// Reports that the latest decision has failed only because too few owners have voted.
    fn ignored_proposal(&self, health: &Health) -> Option<Finding> {
        let closed = self.proposals.iter().filter(|one| one.outcome.is_some());
        // The height of a closed proposal is that of the block that has closed it.
        let latest = closed.max_by_key(|proposal| proposal.height)?;

        // Only yes votes matter here, because a proposal with a no vote is not reported.
        let has_voted = |bot: &&NamedBot| latest.yes.iter().any(|other| other.id == bot.id);
        let voters = health.reachable.iter().chain(&health.unreachable);
        let (active, silent): (Vec<_>, Vec<_>) = voters.partition(has_voted);

        // An amendment to a later protocol version is no sign of inactive owners, because bots of
        // this release cannot vote yes on it (M-67.3).
        let needs_upgrade = matches!(latest.change, ProposalSubject::Amend { rules, .. }
            if rules.protocol_version > PROTOCOL_VERSION);
        // `Rejected` means that the voting period has ended without enough yes votes. If somebody
        // voted no, that may be disagreement and not neglect.
        let was_ignored = latest.outcome == Some(ProposalOutcome::Rejected)
            && latest.no.is_empty()
            && !needs_upgrade;

        // The advice needs both groups: silent voters to name, and active ones that a recovery
        // would keep.
        (was_ignored && !active.is_empty() && !silent.is_empty()).then(|| {
            let message = format!(
                "proposal {} has failed although nobody voted no; no vote came from {}",
                latest.number,
                list(silent.iter().copied().map(mention))
            );
            Finding::warning(message).advise(format_args!(
                "ask their owners to vote, and propose it again. Only if the owners are gone for \
                 good, agree with the others on `{}`",
                self.recover_command(active)
            ))
        })
    }

    /// Repeats the warnings about the proposals that wait for this bot's vote.
    fn risky_proposals(&self) -> impl Iterator<Item = Finding> {
        let is_voter = views::is_voter(&self.status);
        let is_risky =
            move |one: &&Proposal| is_voter && one.own_vote.is_none() && !one.warnings.is_empty();
        self.proposals.iter().filter(is_risky).map(|proposal| {
            let number = proposal.number;
            let warnings = proposal.warnings.join(" ");
            let summary = &proposal.summary;
            Finding::warning(format_args!(
                "proposal {number} is to {summary}. {warnings}"
            ))
            .advise(format_args!(
                "read it with `interbot explain {number}` before you vote"
            ))
        })
    }

    fn unused_invitations(&self) -> Option<Finding> {
        let is_unused = |one: &&OpenInvitation| one.applicant.is_none();
        let unused = self.invitations.iter().filter(is_unused).count() as u64;
        (unused > 0).then(|| {
            Finding::ok(format_args!("{unused} unused"))
                .advise("`interbot invitations` lists them, and `interbot revoke` takes one back")
        })
    }

    /// Returns the command that makes `voters`, or else this bot, the only voters.
    fn recover_command<'a>(&self, voters: impl IntoIterator<Item = &'a NamedBot>) -> String {
        let mut words: Vec<_> = voters.into_iter().map(|bot| self.argument(bot)).collect();
        if words.is_empty() {
            words.push(self.argument(&self.status.bot));
        }
        format!("interbot recover {}", words.join(" "))
    }

    /// Returns a word that identifies `bot`, and that is safe to paste into a shell.
    fn argument(&self, bot: &NamedBot) -> String {
        let is_plain = !bot.name.is_empty() && bot.name.chars().all(|c| c.is_ascii_alphanumeric());
        let is_namesake = |member: &&Member| member.name.eq_ignore_ascii_case(&bot.name);
        if is_plain && self.members.iter().filter(is_namesake).count() == 1 {
            bot.name.clone()
        } else {
            id_prefix(&bot.id)
        }
    }

    /// Returns the recent warnings about problems for which there is no check, newest first.
    fn warnings(&self) -> impl Iterator<Item = Finding> {
        self.events.iter().filter_map(|past| {
            let Event::Warning(warning) = &past.event else {
                return None;
            };
            let has_check = matches!(
                (warning.kind, &warning.member),
                (
                    WarningKind::Departure
                        | WarningKind::DuplicateIdentity
                        | WarningKind::OtherBranch
                        | WarningKind::Paused
                        | WarningKind::Upgrade,
                    _
                ) | (WarningKind::ClockSkew, None)
            );
            let age = age_ms(past.occurred_at);
            (age < WARNING_LIFETIME_MS && !has_check).then(|| {
                Finding::warning(format_args!("{} ago: {}", duration(age), warning.message))
            })
        })
    }

    fn data(&self) -> Finding {
        let status = &self.status;
        let data = &status.data;
        let entries = count(data.entries, "entry", "entries");
        match data.phase {
            _ if status.is_member && status.members == 1 => Finding::ok(entries),
            SyncPhase::Synchronised => Finding::ok(format_args!("{entries}, synchronised")),
            SyncPhase::NoPeers => {
                Finding::warning(format_args!("{entries}, which no member can confirm now"))
            }
            phase => Finding::warning(format_args!("{entries}, still {}", token(&phase))),
        }
    }
}

fn clock(offset_s: Option<i64>) -> Finding {
    match offset_s {
        Some(offset) if offset.unsigned_abs() >= MAX_CLOCK_OFFSET => {
            let direction = if offset > 0 { "ahead of" } else { "behind" };
            let seconds = offset.unsigned_abs();
            Finding::failed(format_args!(
                "this computer's clock is {seconds} s {direction} those of the other members"
            ))
            .advise(
                "enable time synchronisation (NTP); if this clock is right, tell the other owners",
            )
        }
        Some(_) => Finding::ok("agrees with the other members"),
        None => Finding::ok("no difference from the other members is known"),
    }
}

fn quota(quota: &api::QuotaStatus) -> Finding {
    let is_full = quota.entries >= quota.max_entries || quota.bytes >= quota.max_bytes;
    match &quota.warning {
        Some(warning) if is_full => Finding::failed(warning),
        Some(warning) => Finding::warning(warning),
        None => Finding::ok(format_args!(
            "{} of {} entries and {} of {} are used",
            quota.entries,
            quota.max_entries,
            BinaryBytes(quota.bytes),
            BinaryBytes(quota.max_bytes)
        )),
    }
}

fn age_ms(at: UnixMillis) -> u64 {
    now().0.saturating_sub(at.0)
}

fn named(member: &Member) -> NamedBot {
    NamedBot {
        id: member.id,
        name: member.name.clone(),
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<_> = items.collect();
    match items.split_at_checked(MAX_NAMED) {
        Some((shown, rest @ [_, ..])) => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => items.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_offset_of_a_minute_fails() {
        assert_eq!(clock(Some(-59)).outcome, Outcome::Ok);
        let finding = clock(Some(-60));
        assert_eq!(finding.outcome, Outcome::Failed);
        assert!(finding.message.contains("60 s behind"), "{finding}");
    }
}
