//! Users paste and repeat random commands in a channel whose bots have different lags.
//!
//! They are promised the answers of a single bot that executes each line once, in order.

use std::collections::BTreeMap;

use interbot::sim::Sim;
use interbot_chat::{Facts, Karma, Role};
use interbot_testkit::network::Rng;

use crate::support::{PASTE_TIME, community, millis, paste, seconds};

const KEYS: [&str; 2] = ["tea", "mug"];

fn random_line(rng: &mut Rng) -> String {
    let key = rng.choice(KEYS).unwrap();
    match rng.u8(..8) {
        0 | 1 => format!("!learn {key} = text{}", rng.u8(..3)),
        2 => format!("!forget {key}"),
        3 => format!("!lock {key}"),
        4 => format!("!unlock {key}"),
        5 => format!("!what {key}"),
        _ => "bob++".into(),
    }
}

/// The state of that single bot.
#[derive(Default)]
struct Model {
    /// The text of each factoid, and whether it is locked.
    facts: BTreeMap<String, (String, bool)>,
    karma: i64,
}

impl Model {
    /// Executes `line`, and returns the start of its answer.
    fn execute(&mut self, line: &str) -> String {
        let words: Vec<_> = line.split(' ').collect();
        let [command, key, ..] = words[..] else {
            self.karma += 1;
            return "`bob` now has karma".into();
        };

        match (command, self.facts.get_mut(key)) {
            ("!learn" | "!forget", Some((_, true))) => format!("`{key}` is locked."),
            ("!learn", _) => {
                self.facts.insert(key.into(), (words[3].into(), false));
                format!("Learned `{key}`.")
            }
            (_, None) => format!("There is no factoid `{key}`."),
            ("!forget", _) => {
                self.facts.remove(key);
                format!("Forgot `{key}`.")
            }
            ("!lock", Some((_, is_locked))) => {
                *is_locked = true;
                format!("Locked `{key}`.")
            }
            ("!unlock", Some((_, is_locked))) => {
                *is_locked = false;
                format!("Unlocked `{key}`.")
            }
            (_, Some((text, _))) => format!("{key} = {text}"),
        }
    }
}

async fn check_session(sim: &Sim, seed: u64) {
    let mut rng = Rng::with_seed(seed);
    let mut bots = community(sim, ["teabot", "mugbot", "potbot"])
        .await
        .to_vec();
    bots.truncate(rng.usize(2..=3));
    for bot in &mut bots {
        bot.lag = millis(rng.u64(..400));
    }
    sim.with_network(|net| {
        net.set_latency(millis(rng.u64(5..50)));
        net.set_disk_latency(millis(rng.u64(..20)));
    });

    let mut model = Model::default();
    for _ in 0..10 {
        let nick = rng.choice(["ann", "cleo"]).unwrap();
        let lines: Vec<_> = (0..rng.u8(1..=4)).map(|_| random_line(&mut rng)).collect();

        for _ in 0..rng.u8(1..=3) {
            let mut expected: Vec<_> = lines.iter().map(|line| model.execute(line)).collect();
            let mut answers = paste(sim, &bots, nick, Role::Trusted, &lines).await;
            expected.sort();
            answers.sort();
            let mut pairs = answers.iter().zip(&expected);
            assert!(
                answers.len() == expected.len() && pairs.all(|(it, start)| it.starts_with(start)),
                "{lines:?} got {answers:?} instead of {expected:?}"
            );

            for bot in &bots {
                let karma = Karma::new(&bot.bot).get(&"bob".parse().unwrap()).await;
                assert_eq!(karma.unwrap(), model.karma, "after {lines:?}");
                for key in KEYS {
                    let fact = Facts::new(&bot.bot).get(&key.parse().unwrap()).await;
                    let fact = fact.unwrap().map(|fact| (fact.text, fact.locked));
                    assert_eq!(fact.as_ref(), model.facts.get(key), "after {lines:?}");
                }
            }

            // The bots forget a line after 130 s, so they are most likely to disagree around then.
            let interval = if rng.bool() {
                millis(rng.u64(129_900..130_400))
            } else {
                seconds(rng.u64(20..100))
            };
            sim.sleep(interval - PASTE_TIME).await;
        }
    }
}

#[test]
fn pasted_and_repeated_lines_act_as_on_a_single_bot() {
    for seed in 1..=6 {
        Sim::run(seed, async |sim| check_session(&sim, seed).await);
    }
}
