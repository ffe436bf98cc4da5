//! One certificate for each height: every schedule of a height, checked exhaustively over the real
//! promises of its voters.
//!
//! The first members lie: they prepare and commit to everything, offer everything that any
//! justification allows, and say in their ViewChanges whatever a quorum of Prepares can prove.
//! Messages are lost by never being acted on, late by being acted on later; a voter may enter any
//! later view at any time.

use stateright::{Checker, Model, Property};

use super::*;

struct RoundModel {
    honest: usize,
    traitors: usize,
    views: u32,
    weakness: Weakness,
    state: LedgerState,
}

const HEADERS: [HeaderId; 2] = [HeaderId([1; 32]), HeaderId([2; 32])];

type Bits = u8;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RoundState {
    voters: Vec<Promises>,
    /// By view from 1 on, by honest voter: what its ViewChange said.
    view_changes: Vec<Vec<Option<Lock>>>,
    /// By view: which headers were offered.
    offered: Vec<Bits>,
    /// By view and header: which honest voters signed.
    prepares: Vec<[Bits; 2]>,
    commits: Vec<[Bits; 2]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum RoundStep {
    Offer(u32, usize),
    Enter(usize, u32),
    Prepare(usize, usize),
    Commit(usize, usize),
}

impl RoundModel {
    /// Whether the liars and these honest voters are a quorum.
    fn is_quorum(&self, honest: Bits) -> bool {
        honest.count_ones() + self.traitors as u32 >= self.state.numbers().quorum
    }

    /// Whether a quorum prepared a header, the liars among it.
    fn is_prepared(&self, at: &RoundState, view: u32, header: usize) -> bool {
        at.offered[view as usize] >> header & 1 == 1
            && self.is_quorum(at.prepares[view as usize][header])
    }

    /// What the ViewChanges leave open for this header, with any lie among them.
    fn open(&self, at: &RoundState, view: u32, header: usize) -> Option<Open> {
        if view == 0 {
            return Some(Open::first());
        }
        let quorum = self.state.numbers().quorum;
        if self.weakness == Weakness::NoLocks {
            return Open::after(View(view), vec![None; quorum as usize], quorum);
        }
        let told = || at.view_changes[view as usize - 1].iter().flatten().copied();
        let provable = (0..view).flat_map(|view| [(view, 0), (view, 1)]);
        let provable = provable.filter(|(view, header)| self.is_prepared(at, *view, *header));
        let lies = provable
            .map(|(view, header)| Some((View(view), HEADERS[header])))
            .chain([None]);
        let all_say = |lie| core::iter::repeat_n(lie, self.traitors);
        let mut open =
            lies.filter_map(|lie| Open::after(View(view), told().chain(all_say(lie)), quorum));
        open.find(|open| open.allows(View(view), &HEADERS[header]))
    }

    fn is_certified(&self, at: &RoundState, header: usize) -> bool {
        (0..self.views).any(|view| {
            self.is_prepared(at, view, header)
                && (self.is_quorum(at.commits[view as usize][header])
                    || self.weakness == Weakness::OneSignature)
        })
    }
}

impl Model for RoundModel {
    type State = RoundState;
    type Action = RoundStep;

    fn init_states(&self) -> Vec<RoundState> {
        let views = self.views as usize;
        let (voters, view_changes) = (
            vec![Promises::default(); self.honest],
            vec![vec![None; self.honest]; views - 1],
        );
        vec![RoundState {
            voters,
            view_changes,
            offered: vec![0; views],
            prepares: vec![[0; 2]; views],
            commits: vec![[0; 2]; views],
        }]
    }

    fn actions(&self, _: &RoundState, actions: &mut Vec<RoundStep>) {
        for header in 0..2 {
            actions.extend((0..self.views).map(|view| RoundStep::Offer(view, header)));
            actions.extend((0..self.honest).flat_map(|voter| {
                [
                    RoundStep::Prepare(voter, header),
                    RoundStep::Commit(voter, header),
                ]
            }));
        }
        actions.extend(
            (0..self.honest)
                .flat_map(|voter| (1..self.views).map(move |view| RoundStep::Enter(voter, view))),
        );
    }

    fn next_state(&self, before: &RoundState, act: RoundStep) -> Option<RoundState> {
        let mut at = before.clone();
        match act {
            RoundStep::Offer(view, header) => {
                let open = self.open(before, view, header)?;
                if at.offered[view as usize] >> header & 1 == 1 {
                    return None;
                }
                if let Some(honest) =
                    (view as usize % (self.honest + self.traitors)).checked_sub(self.traitors)
                {
                    at.voters[honest].pre_prepare(HEADERS[header], Listing::default(), &open)?;
                }
                at.offered[view as usize] |= 1 << header;
            }
            RoundStep::Enter(voter, view) => {
                let Body::ViewChange { locked, .. } = at.voters[voter].enter(View(view))? else {
                    return None;
                };
                at.view_changes[view as usize - 1][voter] = Some(locked);
            }
            RoundStep::Prepare(voter, header) => {
                let view = before.voters[voter].view().0;
                (before.offered[view as usize] >> header & 1 == 1).then_some(())?;
                at.voters[voter].prepare(HEADERS[header], &self.open(before, view, header)?)?;
                at.prepares[view as usize][header] |= 1 << voter;
            }
            RoundStep::Commit(voter, header) => {
                let view = before.voters[voter].view().0;
                self.is_prepared(before, view, header).then_some(())?;
                at.voters[voter].commit(HEADERS[header])?;
                at.commits[view as usize][header] |= 1 << voter;
            }
        }
        Some(at)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one certificate", |round: &Self, at: &RoundState| {
                !(round.is_certified(at, 0) && round.is_certified(at, 1))
            }),
            Property::sometimes(
                "a certificate in view 0",
                |round: &Self, at: &RoundState| round.is_quorum(at.commits[0][0]),
            ),
            Property::sometimes(
                "one in the last view, forced by a lock",
                |round: &Self, at: &RoundState| {
                    round.is_quorum(at.commits[round.views as usize - 1][1])
                        && at.commits[0][1] != 0
                },
            ),
        ]
    }
}

/// Checks every schedule of so many voters, of whom some lie; whether there can be two
/// certificates.
fn is_broken([voters, traitors, views]: [usize; 3], weakness: Weakness) -> bool {
    let state = found(rules(Preset::Bft), voters).state();
    let round = RoundModel {
        honest: voters - traitors,
        traitors,
        views: views as u32,
        weakness,
        state,
    };
    let found = round.checker().threads(2).spawn_bfs().join();
    let states = found.unique_state_count();
    std::println!(
        "height, {voters} voters, {traitors} traitors, {views} views, {weakness:?}: {states} states"
    );
    let is_broken = found.discovery("one certificate").is_some();
    if !is_broken {
        found.assert_properties();
    }
    is_broken
}

#[test]
fn inv19_four_voters_with_a_traitor_make_one_certificate() {
    assert!(!is_broken([4, 1, 2], Weakness::Nothing));
}

#[test]
fn inv19_weakened_heights_are_found_out() {
    assert!(
        [Weakness::OneSignature, Weakness::NoLocks]
            .into_iter()
            .all(|weakness| is_broken([4, 1, 2], weakness))
    );
}

#[test]
#[ignore = "minutes, and gigabytes of states: .ci/long runs it"]
fn inv19_more_views_and_more_voters_make_one_certificate() {
    assert!(!is_broken([4, 1, 3], Weakness::Nothing) && !is_broken([7, 2, 2], Weakness::Nothing));
}
