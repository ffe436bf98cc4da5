//! Random days in a channel with several bots.
//!
//! Users paste and repeat commands, and the bots have different lags. They are promised the answers
//! of a single bot that executes each line once, in order.
//!
//! Bans come and go while bots restart or are off. A shared ban is promised to stay in its channel
//! until it ends or a person removes it, also if an operator's timed ban of the mask ends.

use std::collections::{BTreeMap, BTreeSet};

use interbot::UnixMillis;
use interbot::sim::Sim;
use interbot_chat::{BanRequest, Event, Facts, Karma, Role};
use interbot_testkit::network::Rng;

use crate::bans::Server;
use crate::support::{CHANNEL, ChatBot, DAY, PASTE_TIME, community, millis, paste, seconds};

const KEYS: [&str; 2] = ["tea", "mug"];
const MASKS: [&str; 2] = ["*!*@spam.example", "*!*@flood.example"];
const NICKS: [&str; 3] = ["teabot", "mugbot", "potbot"];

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

struct ActiveBan {
    is_permanent: bool,
    /// The bots that have seen an operator remove it.
    lifted_at: BTreeSet<String>,
}

/// A channel whose first two bots endorse the bans. The third can be off.
struct ModeratedChannel<'a> {
    sim: &'a Sim,
    bots: Vec<ChatBot>,
    /// The number of bots that are on.
    running: usize,
    server: Server,
    active: BTreeMap<&'static str, ActiveBan>,
    /// The masks that an operator has banned for a while, with the bots that have seen them listed
    /// without a shared ban.
    timed: BTreeMap<&'static str, BTreeSet<String>>,
}

impl ModeratedChannel<'_> {
    /// Lets one random thing happen, and describes it.
    async fn step(&mut self, rng: &mut Rng) -> String {
        let mask = rng.choice(MASKS).unwrap();
        match rng.u8(..14) {
            10.. if self.timed.contains_key(mask) => {
                self.remove(mask);
                format!("the timed ban of {mask} ends")
            }
            10.. if !self.active.contains_key(mask) && !self.server.0.contains_key(mask) => {
                self.server.0.insert(mask.into(), BTreeSet::new());
                self.timed.insert(mask, BTreeSet::new());
                format!("an operator bans {mask} for a while")
            }
            0..=3 if !self.active.contains_key(mask) => {
                self.ban(mask, rng.bool()).await;
                format!("ban {mask}")
            }
            0 => {
                for bot in &self.bots[..2] {
                    bot.chat.unban(&mask.parse().unwrap(), None).await.unwrap();
                }
                self.active.remove(mask);
                format!("unban {mask}")
            }
            1 if self.server.0.contains_key(mask) => {
                self.remove(mask);
                format!("an operator removes {mask}")
            }
            2 => {
                self.sim.fast_forward(DAY).await;
                self.active.retain(|_, ban| ban.is_permanent);
                "a day passes".into()
            }
            4 if self.running == 3 => {
                self.sim.crash(&self.bots[2].bot);
                self.running = 2;
                "potbot goes off".into()
            }
            5 | 6 => {
                let index = rng.usize(..self.running);
                let owner = vec!["ann!*@home.example".into()];
                self.bots[index].reconfigure(|config| config.owners = vec![owner]);
                format!("the owner of {} identifies", NICKS[index])
            }
            _ => {
                let index = rng.usize(..NICKS.len());
                self.restart(index).await;
                format!("{} restarts", NICKS[index])
            }
        }
    }

    /// Removes a mask from the list. That lifts a shared ban, except where the mask was there first.
    fn remove(&mut self, mask: &str) {
        self.server.0.remove(mask);
        let exempt = self.timed.remove(mask).unwrap_or_default();
        if let Some(ban) = self.active.get_mut(mask) {
            let witnesses = NICKS[..self.running].iter().map(ToString::to_string);
            ban.lifted_at
                .extend(witnesses.filter(|it| !exempt.contains(it)));
        }
    }

    async fn ban(&mut self, mask: &'static str, is_permanent: bool) {
        for bot in &self.bots[..2] {
            let mut request = BanRequest::new(mask, "spam");
            let in_12_hours = UnixMillis(bot.wall_clock().await.0 + 12 * 3_600_000);
            request.expires_at = (!is_permanent).then_some(in_12_hours);
            bot.chat.ban(request).await.unwrap();
        }
        let ban = ActiveBan {
            is_permanent,
            lifted_at: BTreeSet::new(),
        };
        self.active.insert(mask, ban);
    }

    /// Restarts a bot, which forgets the hostmask of its owner and takes a while to rejoin.
    async fn restart(&mut self, index: usize) {
        let bot = self.sim.restart(&self.bots[index].bot).await;
        let bot = ChatBot::open(self.sim, &bot, NICKS[index]);
        bot.chat.leave_channel(CHANNEL);
        bot.reconfigure(|config| config.owners = vec![Vec::new()]);
        self.bots[index] = bot;
        for witnesses in self.timed.values_mut() {
            witnesses.remove(NICKS[index]);
        }
        self.running = self.running.max(index + 1);
        self.sim.sleep(seconds(5)).await;
    }

    /// Lets the bots react for a minute, and checks what they do to the ban list.
    async fn check(&mut self, steps: &[String]) {
        let bots = &self.bots[..self.running];
        let before = self.server.0.clone();
        bots.iter().for_each(ChatBot::forget_events);
        self.server.run(self.sim, bots).await;

        for (_, event) in bots.iter().flat_map(ChatBot::events) {
            if let Event::Unban { masks, .. } = event {
                let is_active = masks.iter().any(|it| self.active.contains_key(it.as_str()));
                assert!(!is_active, "an active ban is removed after {steps:#?}");
            }
        }

        for (mask, witnesses) in &mut self.timed {
            if !self.active.contains_key(mask) {
                witnesses.extend(NICKS[..self.running].iter().map(ToString::to_string));
            }
        }

        for mask in MASKS {
            let mut configs = bots.iter().map(|bot| bot.chat.config());
            let is_expected = match (self.active.get(mask), before.get(mask)) {
                (Some(_), Some(_)) => true,
                (Some(ban), None) => configs.any(|config| {
                    let knows_owners = config.owners.iter().all(|masks| !masks.is_empty());
                    knows_owners && !ban.lifted_at.contains(&config.nick)
                }),
                // An ended ban waits for a bot that has set it.
                (None, Some(setters)) => configs.all(|config| !setters.contains(&config.nick)),
                (None, None) => false,
            };
            let is_listed = self.server.0.contains_key(mask);
            assert_eq!(is_listed, is_expected, "{mask} after {steps:#?}");
        }
    }
}

#[test]
fn shared_ban_stays_until_it_ends_or_a_person_removes_it() {
    for seed in 1..=6 {
        Sim::run(seed, async |sim| {
            let [teabot, mugbot, potbot] = NICKS;
            let [bots @ .., absent] = community(&sim, [teabot, mugbot, potbot, "jugbot"]).await;
            sim.crash(&absent.bot);
            let mut channel = ModeratedChannel {
                sim: &sim,
                running: bots.len(),
                bots: bots.into(),
                server: Server::default(),
                active: BTreeMap::new(),
                timed: BTreeMap::new(),
            };

            let mut rng = Rng::with_seed(seed);
            let mut steps = Vec::new();
            for _ in 0..30 {
                steps.push(channel.step(&mut rng).await);
                channel.check(&steps).await;
            }
        });
    }
}
