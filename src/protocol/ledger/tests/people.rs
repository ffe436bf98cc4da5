//! Months with people: some lie, others are away, lose their records or bring back old ones. Then
//! it is calm, and all must be well.

use super::world::LedgerWorld;
use super::*;

/// Weeks of trouble, then calm; how long it takes until everybody votes and nothing is open, and
/// how many heights there were.
fn live(founders: usize, weeks: u64, seed: u64) -> (u64, usize) {
    let bots = founders + 2;
    let mut world = LedgerWorld::new(rules(Preset::Bft), founders, bots, seed);
    let faults = world.ledger(0).state().numbers().faults as usize;
    world.liars = (0..world.random.below(faults as u64 + 1) as usize).collect();
    world.is_star = seed % 3 == 2;
    world.relink();
    let honest: Vec<usize> = (world.liars.len()..bots).collect();
    let any = |world: &mut LedgerWorld| honest[world.random.below(honest.len() as u64) as usize];
    while world.now < weeks * WEEK {
        let span = world.random.below(DAY);
        world.run(span);
        let bot = any(&mut world);
        let is_up = world.bots[bot].ledger.is_some();
        match world.random.below(12) {
            0 => {
                let sides: Vec<u8> = (0..bots)
                    .map(|_| u8::from(world.random.below(3) == 0))
                    .collect();
                sides
                    .into_iter()
                    .enumerate()
                    .for_each(|(bot, side)| world.bots[bot].group = side);
            }
            1 | 2 => world.bots.iter_mut().for_each(|bot| bot.group = 0),
            3 if is_up => world.stop(bot),
            4 if is_up => world.back_up(bot),
            // One at a time: more are more than f.
            5 if is_up
                && world.liars.is_empty()
                && honest.iter().all(|bot| is_well(&mut world, *bot)) =>
            {
                if world.random.below(2) == 0 {
                    world.bring_back(bot);
                } else {
                    world.stop(bot);
                    world.begin(bot, Journal::Lost);
                }
            }
            6 | 11 if is_up => {
                let subject = world.random.below(bots as u64) as usize;
                let state = world.ledger(bot).state();
                let ask = match state.get(&id(subject)) {
                    Some(_) => Ask::Remove(id(subject)),
                    None => Ask::Admit(application(state, subject, bot)),
                };
                let _ = world.propose(bot, ask);
                world.attend(bot);
            }
            7..=9 if is_up => {
                let open: Vec<StatementId> = world
                    .ledger(bot)
                    .questions()
                    .iter()
                    .map(|question| question.id)
                    .collect();
                for question in open {
                    let answer = if world.random.below(5) < 3 {
                        Vote::Yes
                    } else {
                        Vote::No
                    };
                    let _ = world.vote(bot, &question, answer);
                }
                world.attend(bot);
            }
            10 if !is_up => world.start(bot),
            _ => {}
        }
        world.relink();
        let liars = world
            .liars
            .iter()
            .filter(|liar| world.newest.is_voter(&id(**liar)))
            .count();
        if liars > world.newest.numbers().faults as usize {
            // More than the community bears: nothing is promised.
            return (0, world.chain.len());
        }
    }
    for bot in 0..bots {
        world.bots[bot].group = 0;
        if world.bots[bot].ledger.is_none() {
            world.start(bot);
        }
    }
    world.relink();
    let start = world.now;
    let is_calm = |world: &mut LedgerWorld| {
        let liars = world.liars.len();
        let is_known = |state: &LedgerState, bot: usize| {
            state.get(&id(bot)).is_none() || state.is_voter(&id(bot))
        };
        let all_vote = world.all(|state| {
            state.voters().len() == 1 || (liars..bots).all(|bot| is_known(state, bot))
        });
        all_vote
            && (liars..bots).all(|bot| {
                let ledger = world.ledger(bot);
                let is_in = ledger.state().get(&id(bot)).is_some();
                let is_open = ledger
                    .questions()
                    .iter()
                    .any(|question| (liars..bots).any(|bot| question.author == id(bot)));
                !is_in || !is_open && (ledger.is_sure() || ledger.state().voters().len() == 1)
            })
    };
    assert!(
        world.until(8 * WEEK, is_calm),
        "{founders} founders, seed {seed}: {}",
        world.describe()
    );
    (world.now - start, world.chain.len())
}

fn is_well(world: &mut LedgerWorld, bot: usize) -> bool {
    let Some(ledger) = &world.bots[bot].ledger else {
        return true;
    };
    ledger.is_sure() || !ledger.state().is_voter(&id(bot))
}

impl LedgerWorld {
    fn describe(&mut self) -> String {
        let mut text = String::new();
        for bot in 0..self.bots.len() {
            let ledger = self.ledger(bot);
            let known = ledger.state().get(&id(bot)).map(|known| known.standing);
            let (view, open) = (ledger.view(), ledger.questions().len());
            text += &alloc::format!(
                "\n{bot}: {known:?}, sure {}, view {view:?}, {open} open, {ledger:?}",
                ledger.is_sure()
            );
        }
        text
    }
}

fn live_often(founders: usize, seeds: core::ops::Range<u64>) {
    let lives: Vec<(u64, usize)> = seeds.map(|seed| live(founders, 8, seed)).collect();
    let (longest, heights) = (
        lives.iter().map(|life| life.0).max(),
        lives.iter().map(|life| life.1).sum::<usize>(),
    );
    std::println!(
        "people, {founders} founders, {} lives, {heights} heights: calm after {:.1} weeks at most",
        lives.len(),
        longest.unwrap_or(0) as f64 / WEEK as f64
    );
    assert!(heights > 3 * lives.len(), "they live");
}

#[test]
fn after_weeks_of_trouble_everything_is_decided_and_everybody_votes() {
    live_often(4, 0..6);
    live_often(7, 0..2);
}

#[test]
#[ignore = "minutes: .ci/long runs it"]
fn after_many_times_weeks_of_trouble_everything_is_decided() {
    live_often(4, 100..700);
    live_often(7, 100..220);
    live_often(10, 100..150);
}
