//! How the machine takes part in agreeing on a height: whether there is work, what is offered, what
//! is agreed to.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::super::certificate::Certificate;
use super::super::consensus::{Open, Promises, view_time_ms};
use super::super::header::Header;
use super::super::ids::{HeaderId, StatementId, View};
use super::super::listing::{InvalidStatement, Listing};
use super::super::state::{LedgerState, Standing};
use super::super::statement::{Ballot, Body, Lock, Statement, StatementKind};
use super::message::{LedgerMessage, MAX_NAMES};
use super::pool::{Pooled, number};
use super::{Ledger, LedgerEvent};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::UnixMillis;

/// Units in a day.
const DAY: u64 = 24;
/// How far an offer's date may be from the own clock; more in later views, so that wrong clocks
/// stop nothing.
const DATE_MS: u64 = 24 * 3600 * 1000;

/// What an offer comes to.
#[derive(Clone, Debug)]
pub(super) struct Judged {
    offer: Arc<Statement>,
    /// Nothing when it does not come to the header that it names.
    made: Option<Header>,
}

impl Ledger {
    fn turns_over(&self) -> u32 {
        self.promises.view().0 / (self.state.numbers().faults + 1)
    }

    // ---- whether it may promise anything ----

    /// Whether this bot knows what it has promised: after a start some others must hold what it
    /// holds.
    pub(super) fn may_promise(&mut self) -> bool {
        if !self.state.is_voter(&self.own) {
            return false;
        }
        if !self.is_unsure && self.lost.is_none() {
            return true;
        }
        let others: Vec<BotId> = self
            .state
            .voters()
            .iter()
            .filter(|key| **key != self.own)
            .copied()
            .collect();
        // Once is enough: it promises nothing before it is sure.
        let (own, whole) = (self.state.place(), self.pool.digest());
        let level = self
            .peers
            .values()
            .filter(|peer| peer.heard == Some((own, whole)))
            .map(|peer| peer.key);
        self.level.extend(level.filter(|key| others.contains(key)));
        if self.is_unsure {
            // Who has one neighbour has nobody else to ask.
            let linked = others
                .iter()
                .filter(|key| self.peers.values().any(|peer| peer.key == **key))
                .count();
            let is_alone = linked == 1 && self.clock.age(self.started_at) >= self.unit() / 8;
            let needed = others
                .len()
                .min(if others.len() < 3 || is_alone { 1 } else { 2 });
            self.is_unsure = self.level.len() < needed;
        }
        if let Some(lost) = &self.lost {
            let here = |key: &BotId| self.pool.by(StatementKind::Here, key).is_some();
            let since = self
                .headers
                .last()
                .map_or(0, |(_, since)| *since)
                .max(lost.at);
            let is_in_vain = self.clock.age(since) >= 2 * DAY * self.unit();
            #[cfg(test)]
            let is_in_vain = is_in_vain && self.weakness != super::Weakness::NoTwoDays;
            let lost_ones = self.state.voters().iter().filter(|key| here(key)).count();
            let few = lost_ones <= self.state.numbers().faults as usize;
            // What the others hold of its words is all that matters then.
            if is_in_vain
                && (few
                    || others
                        .iter()
                        .all(|key| self.level.contains(key) || here(key)))
            {
                self.find_itself();
            }
        }
        !self.is_unsure && self.lost.is_none()
    }

    /// It knows what it has promised at this height.
    pub(super) fn find_itself(&mut self) {
        self.lost = None;
        self.recall_promises();
        self.write_self();
        self.notify(LedgerEvent::Found);
    }

    /// What was promised at this height, from the own words.
    pub(super) fn recall_promises(&mut self) {
        let words = self.pool.iter().map(|held| &held.statement);
        let is_own = |word: &&Arc<Statement>| {
            word.author() == self.own && word.place() == self.state.place()
        };
        self.promises = Promises::from_words(words.filter(is_own).map(|word| word.body()));
    }

    // ---- what others said ----

    /// Whether a quorum prepared a header in a view. Who prepared two there would have prepared
    /// any.
    fn is_prepared(&self, view: View, header: HeaderId) -> bool {
        let is_for =
            |said: &&[Pooled]| said.len() > 1 || said[0].statement.body().header() == Some(header);
        self.pool
            .in_view(StatementKind::Prepare, view)
            .filter(is_for)
            .count()
            >= self.state.numbers().quorum as usize
    }

    /// What somebody says that it is locked on, if that is proved.
    fn proved_lock(&self, view_change: &Pooled) -> Option<Lock> {
        let Body::ViewChange { locked, .. } = *view_change.statement.body() else {
            return None;
        };
        locked
            .is_none_or(|(view, header)| self.is_prepared(view, header))
            .then_some(locked)
    }

    // ---- offers ----

    /// Works out what offers come to, as far as what they list is here.
    pub(super) fn judge_offers(&mut self) {
        let offers = self
            .pool
            .of(StatementKind::PrePrepare)
            .map(|held| held.statement.clone());
        let new: Vec<Arc<Statement>> = offers
            .filter(|offer| !self.judged.contains_key(&offer.id()))
            .collect();
        for offer in new {
            let made = match offer.listing().map(|listing| self.work_out(listing)) {
                None | Some(Err((_, InvalidStatement::Missing))) => continue,
                Some(made) => made
                    .ok()
                    .filter(|(made, _)| offer.body().header() == Some(*made)),
            };
            self.judged.insert(
                offer.id(),
                Judged {
                    offer,
                    made: made.map(|(_, header)| header),
                },
            );
        }
    }

    /// Nobody needs its listing any more, unless this bot is locked on what it comes to.
    pub(super) fn forget_offer(&mut self, id: &StatementId) {
        let locked = self.promises.locked().map(|(_, header)| header);
        let is_locked = |it: &Judged| it.made.is_some() && it.offer.body().header() == locked;
        if !self.judged.get(id).is_some_and(is_locked) {
            self.judged.remove(id);
        }
    }

    fn work_out(
        &self,
        listing: &Listing,
    ) -> Result<(HeaderId, Header), (StatementId, InvalidStatement)> {
        let find = |id: &StatementId| self.pool.get(id).map(|held| &*held.statement);
        self.state
            .next(listing, find)
            .map(|(header, after)| (after.place().header, header))
    }

    /// Asks for what offers list and is not here: whoever offered it keeps it, although its author
    /// may have replaced it.
    pub(super) fn ask_for_listed(&mut self) {
        let listings = self
            .pool
            .of(StatementKind::PrePrepare)
            .filter_map(|held| held.statement.listing());
        let missing = listings
            .flat_map(Listing::names)
            .filter(|id| self.pool.get(id).is_none());
        let names: Vec<StatementId> = missing
            .copied()
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();
        if names.is_empty() {
            return;
        }
        let members: Vec<LinkId> = self
            .peers
            .keys()
            .filter(|link| self.is_among_members(**link))
            .copied()
            .collect();
        for some in names.chunks(MAX_NAMES) {
            for link in &members {
                let peer = self.peers.get_mut(link).into_iter();
                peer.for_each(|peer| {
                    peer.say(LedgerMessage::Want {
                        names: some.to_vec(),
                    })
                });
            }
        }
    }

    /// The offers that are right: what is offered, and what it comes to.
    fn right(&self) -> impl Iterator<Item = (&Body, &Header)> {
        self.judged
            .values()
            .filter_map(|judged| Some((judged.offer.body(), judged.made.as_ref()?)))
    }

    pub(super) fn listing_of(&self, wanted: &HeaderId) -> Option<&Listing> {
        self.right().find_map(|(offer, _)| match offer {
            Body::PrePrepare {
                header, listing, ..
            } if header == wanted => Some(listing),
            _ => None,
        })
    }

    /// A quorum of Commits closes the height.
    pub(super) fn close_height(&mut self) -> bool {
        let commits = || {
            self.pool
                .of(StatementKind::Commit)
                .map(|held| &held.statement)
        };
        let views: BTreeSet<View> = commits()
            .filter_map(|commit| commit.body().view())
            .collect();
        let quorum = self.state.numbers().quorum as usize;
        let is_enough =
            |view: &View| self.pool.in_view(StatementKind::Commit, *view).count() >= quorum;
        let found = views.into_iter().filter(is_enough).find_map(|view| {
            // What it comes to may still be on its way; so may the certificate.
            self.right().find_map(|(offer, made)| {
                let commit = Body::Commit {
                    view,
                    header: offer.header()?,
                };
                let signed = commits()
                    .filter(|it| *it.body() == commit)
                    .map(|it| (it.author(), it.signature()));
                Certificate::new(
                    made.clone(),
                    view,
                    &self.state,
                    &signed.collect::<BTreeMap<_, _>>(),
                )
            })
        });
        found.is_some_and(|certificate| self.follow(&certificate).is_ok())
    }

    // ---- what this bot does ----

    pub(super) fn take_part(&mut self) {
        let (view, numbers) = (self.promises.view(), self.state.numbers());
        let views = self.pool.views();
        let others: Vec<View> = views
            .iter()
            .filter(|(author, _)| *author != self.own)
            .map(|(_, view)| *view)
            .collect();
        let view_changes = || self.pool.of(StatementKind::ViewChange);
        let is_late = |view_change: &&Pooled| view_change.statement.body().view() >= Some(view);
        let is_locked = view_changes()
            .filter(is_late)
            .any(|view_change| self.proved_lock(view_change).flatten().is_some());
        let is_to_offer = self.state.leader(view) == Some(self.own) && !self.promises.offered;
        let (has_work, plan) = self.plan(is_to_offer);
        let is_work = has_work || is_locked || self.promises.locked().is_some();
        let there = 1 + others.iter().filter(|other| **other >= view).count();
        let is_met = view == View(0) || there >= numbers.quorum as usize;
        #[cfg(test)]
        let is_met = is_met || self.weakness == super::Weakness::ViewsRunAlone;
        if !is_work || !is_met {
            self.view_since = None;
        } else {
            self.view_since.get_or_insert(self.clock.elapsed);
        }
        let lasts = view_time_ms(&self.state, view);
        let is_over = self
            .view_since
            .is_some_and(|since| self.clock.age(since) >= lasts);
        let theirs = others
            .get(numbers.faults as usize)
            .copied()
            .unwrap_or_default();
        let next = View(view.0.saturating_add(u32::from(is_over))).max(theirs);
        if next > view {
            return self.enter(next);
        }
        let open = if view == View(0) {
            Some(Open::first())
        } else {
            // Of a liar the one that binds least.
            let least = |said: &[Pooled]| {
                said.iter()
                    .filter_map(|view_change| self.proved_lock(view_change))
                    .min()
            };
            Open::after(
                view,
                self.pool
                    .in_view(StatementKind::ViewChange, view)
                    .filter_map(least),
                numbers.quorum,
            )
        };
        let Some(open) = open else { return };
        if is_work && is_to_offer {
            self.offer(&open, plan);
        }
        self.prepare(&open);
        self.commit();
    }

    fn enter(&mut self, view: View) {
        if let Some(body) = self.promises.enter(view) {
            self.view_since = None;
            self.say(body);
        }
    }

    fn offer(&mut self, open: &Open, plan: Option<Listing>) {
        let forced = || {
            open.forced()
                .and_then(|header| self.listing_of(&header).cloned())
        };
        let listing = if open.is_free() {
            plan.or_else(forced)
        } else {
            forced()
        };
        let Some(listing) = listing else { return };
        let Ok((header, _)) = self.work_out(&listing) else {
            return;
        };
        if let Some(body) = self.promises.pre_prepare(header, listing, open) {
            self.say(body);
        }
    }

    fn prepare(&mut self, open: &Open) {
        if self.promises.prepared {
            return;
        }
        let view = self.promises.view();
        let found = self.right().find_map(|(offer, _)| match offer {
            Body::PrePrepare {
                view: of,
                header,
                listing,
            } if *of == view => (open.is_forced(header) || open.is_free() && self.agrees(listing))
                .then_some(*header),
            _ => None,
        });
        if let Some(body) = found.and_then(|header| self.promises.prepare(header, open)) {
            self.say(body);
        }
    }

    fn commit(&mut self) {
        let view = self.promises.view();
        // Who is locked on a header can offer it again.
        let prepared = self
            .right()
            .filter_map(|(offer, _)| offer.header())
            .find(|header| self.is_prepared(view, *header));
        if let Some(body) = prepared.and_then(|header| self.promises.commit(header)) {
            self.say(body);
        }
    }

    /// Whether a member may get its vote: a new one has lived with the others for a week.
    fn is_ripe(&self, key: &BotId, more: i64) -> bool {
        let is_new = self
            .state
            .get(key)
            .is_some_and(|known| known.standing == Standing::New);
        let span = self
            .window()
            .saturating_add_signed(more.saturating_mul(self.unit() as i64));
        !is_new || self.clock.age(self.member_since(key)) >= span
    }

    /// Whether there is work, and what this bot lists in this view if it is to offer something.
    fn plan(&self, is_to_offer: bool) -> (bool, Option<Listing>) {
        let activations = self
            .pool
            .of(StatementKind::Here)
            .filter(|here| self.is_ripe(&here.statement.author(), 0));
        let (activations, open): (Vec<_>, _) = (activations.collect(), self.open());
        if activations.is_empty() && open.is_empty() {
            return (false, None);
        }
        let (window, day) = (self.window(), DAY * self.unit());
        let said = self.ballots();
        let (mut work, mut questions, mut after) = (false, Vec::new(), None);
        for (question, age) in open {
            let tally = LedgerState::tally(question, &said);
            let is_at_once = self.state.is_decided_at_once(question, &tally);
            if !is_at_once && age < window {
                continue;
            }
            let after = after.get_or_insert_with(|| self.state.clone());
            if after.allows(question).is_err() {
                continue;
            }
            let decision = self.state.judge(question, &tally);
            if after
                .decide(self.state.place().height.next(), &decision)
                .is_some()
            {
                questions.push(question.id());
                work |= is_at_once || age >= window + day;
            }
        }
        let (voters, fresh): (Vec<_>, Vec<_>) = activations
            .into_iter()
            .partition(|here| self.state.is_voter(&here.statement.author()));
        let most = self.state.most_fresh();
        let is_alone = self.state.voters().len() == 1 && fresh.len() < 2;
        let fresh = fresh.into_iter().take(if is_alone { 0 } else { most });
        let mut activations: Vec<&Pooled> = voters.into_iter().chain(fresh).collect();
        let is_due = |here: &&Pooled| {
            self.clock.age(here.since) >= day && self.is_ripe(&here.statement.author(), DAY as i64)
        };
        work |= activations.iter().any(is_due);
        if !is_to_offer {
            return (work, None);
        }
        if self.promises.view().0 % 2 == 1 {
            // One alone passes however late a member sees everything.
            questions.truncate(1);
            if !questions.is_empty() {
                activations.clear();
            }
        }
        let ballots = self
            .pool
            .of(StatementKind::Ballot)
            .map(|held| &held.statement);
        let ballots = ballots
            .filter(|ballot| self.state.is_voter(&ballot.author()))
            .map(|ballot| ballot.id());
        let listing = Listing {
            date: self.clock.wall,
            questions,
            ballots: ballots.collect(),
            activations: activations.iter().map(|here| here.statement.id()).collect(),
        };
        let is_empty = listing.questions.is_empty() && listing.activations.is_empty();
        (work, (!is_empty).then_some(listing))
    }

    /// Whether this bot would decide the same, as far as it can tell now.
    fn agrees(&self, listing: &Listing) -> bool {
        let (unit, turns) = (self.unit(), self.turns_over());
        let settled = self
            .clock
            .elapsed
            .checked_sub(unit << turns.saturating_sub(6).min(32));
        let UnixMillis(now) = self.clock.wall;
        if listing.date.0.abs_diff(now) > DATE_MS << turns.min(20) {
            return false;
        }
        let find = |id: &StatementId| self.pool.get(id);
        let listed: BTreeMap<BotId, &Statement> = listing
            .ballots
            .iter()
            .filter_map(find)
            .map(|it| (it.statement.author(), &*it.statement))
            .collect();
        let said: BTreeMap<BotId, &Ballot> = listed
            .iter()
            .filter_map(|(author, it)| Some((*author, it.ballot()?)))
            .collect();
        let is_newest = |kind, author: &BotId, listed: u64| {
            settled
                .and_then(|before| self.pool.settled(kind, author, before))
                .is_none_or(|newest| newest <= listed)
        };
        let is_due = |id: &StatementId| {
            let Some(Pooled {
                statement: question,
                since,
                ..
            }) = find(id)
            else {
                return false;
            };
            let is_answered = said
                .get(&self.own)
                .is_some_and(|ballot| ballot.answer(id).is_some());
            let is_ripe = is_answered && self.clock.age(*since) >= self.window() - unit;
            is_newest(
                StatementKind::Question,
                &question.author(),
                number(question),
            ) && (is_ripe
                || self
                    .state
                    .is_decided_at_once(question, &LedgerState::tally(question, &said)))
        };
        let all_ballots = self.state.voters().iter().all(|key| {
            let listed = listed.get(key).map_or(0, |ballot| number(ballot));
            is_newest(StatementKind::Ballot, key, listed)
        });
        let activations: Vec<_> = listing.activations.iter().filter_map(find).collect();
        all_ballots
            && listing.questions.iter().all(is_due)
            && activations
                .iter()
                .all(|here| self.is_ripe(&here.statement.author(), -1))
            && (!listing.questions.is_empty()
                || activations
                    .iter()
                    .any(|here| self.clock.age(here.since) >= (DAY - 1) * unit))
    }
}
