//! Liveness: within [`RECOVERY_TIME`] of the last fault, the whole network works again.
//!
//! The bots and the relay start in any order, and then suffer crashes, suspensions, partitions,
//! firewalls and changes of address while they write to each other. In half of the schedules, dials
//! that fail get no response. A stranger takes part throughout. To repeat one schedule, set
//! `INTERBOT_SEED`.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use interbot_testkit::network::{Rng, Simulation, check_seeds};

use super::SECOND;
use super::friends::{befriend, send_text};
use super::harness::{ClusterNetwork, RELAY};
use super::hostile::outsider;
use super::texts::{received, reported};

/// The twenty leases in which a cluster without a majority dissolves (G-16), and ten seconds in
/// which its last member joins another.
const RECOVERY_TIME: Duration = Duration::from_secs(610);
/// How long a join or a text may take in a working network.
const MINUTE: Duration = Duration::from_secs(60);
const FAULTS: usize = 16;
/// The bot that adds all others as friends, and that none of them adds.
const STRANGER: usize = 1;

/// A text that its sender's state machine has accepted.
struct Text {
    from: usize,
    to: usize,
    content: Bytes,
    /// The sender's incarnation at that time. A crash loses the texts in memory.
    incarnation: u64,
}

struct Scenario {
    net: ClusterNetwork,
    rng: Rng,
    /// The relay, the stranger and the friends.
    all: Vec<usize>,
    /// The bots that are all friends of each other.
    friends: Range<usize>,
    texts: Vec<Text>,
}

impl Scenario {
    /// Creates a network in which nobody has joined, and nobody is running.
    fn new(seed: u64) -> Self {
        let mut net = ClusterNetwork::with_seed(30 * SECOND, seed);
        let mut rng = net.env.rng.fork();
        net.jitter = Duration::from_millis(rng.u64(..200));
        net.dials_hang = rng.bool();
        net.max_members = [1, 2, 3, 5, 32][rng.usize(..5)];

        let max_friends = if rng.u8(..4) == 0 { 12 } else { 5 };
        let friends = STRANGER + 1..STRANGER + 1 + rng.usize(2..=max_friends);
        while net.bots.len() < friends.end {
            net.add();
        }
        for bot in friends.clone() {
            for other in friends.start..bot {
                befriend(&mut net, bot, other);
            }
            let key = net.id(bot);
            net.with(STRANGER, |cluster, now| cluster.add_friend(now, key))
                .expect("the friend list is not full");
        }

        net.run_for(SECOND);
        let all: Vec<usize> = (RELAY..friends.end).collect();
        for &bot in &all {
            net.crash(bot);
        }
        Self {
            net,
            rng,
            all,
            friends,
            texts: Vec::new(),
        }
    }

    /// Starts or restarts a bot, as the program does.
    fn start(&mut self, bot: usize) {
        self.net.start(bot);
        self.net.join(bot);
    }

    fn start_all_in_random_order(&mut self) {
        self.rng.shuffle(&mut self.all);
        for bot in self.all.clone() {
            if !self.net.env.is_up(bot) {
                self.net.run_for([0, 1, 5][self.rng.usize(..3)] * SECOND);
                self.start(bot);
            }
        }
    }

    /// Sends a unique text if the sender is running and accepts it, and returns its content.
    fn write(&mut self, from: usize, to: usize) -> Option<Bytes> {
        if !self.net.env.is_up(from) || self.net.env.is_suspended(from) {
            return None;
        }

        let friend = self.net.id(to);
        let content = Bytes::from(self.texts.len().to_string());
        self.net
            .with(from, |cluster, now| {
                cluster.send_text(now, &friend, &content)
            })
            .ok()?;
        self.texts.push(Text {
            from,
            to,
            content: content.clone(),
            incarnation: self.net.env.incarnation(from),
        });
        Some(content)
    }

    /// Returns each friend with the next one, so that all of them send and receive.
    fn pairs(&self) -> Vec<(usize, usize)> {
        let next = self.friends.clone().cycle().skip(1);
        self.friends.clone().zip(next).collect()
    }

    /// Causes or ends one fault, lets somebody write, and lets up to eleven leases pass.
    fn run_fault(&mut self) {
        let longest_pause = [1, 5, 5, 40, 40, 170, 330][self.rng.usize(..7)] * SECOND;
        let pause = longest_pause.mul_f64(1.0 - self.rng.f64() / 4.0);
        self.rng.shuffle(&mut self.all);
        let bot = self.all[0];

        match self.rng.u8(..12) {
            0 | 1 => {
                // The bots in neither group still reach both.
                let affected = self.rng.usize(2..=self.all.len());
                let (left, right) = self.all[..affected].split_at(self.rng.usize(1..affected));
                self.net.partition(left, right);
            }
            2 => self.net.env.heal(&self.all, &self.all),
            3 | 4 => self.net.bots[bot].is_behind_nat ^= true,
            5 | 6 if bot != RELAY => self.change_address(bot),
            _ if !self.net.env.is_up(bot) => self.start(bot),
            7 => self.start(bot),
            8 => self.net.env.suspend(bot, pause),
            9 => self.connect_silently(bot),
            _ => self.net.crash(bot),
        }

        let from = self.rng.usize(STRANGER..self.friends.end);
        let to = self.rng.usize(self.friends.clone());
        self.write(from, to);
        self.net.run_for(pause);
    }

    /// Gives a bot a new IP address, which breaks its links.
    fn change_address(&mut self, bot: usize) {
        self.net.bots[bot].ip = [10, bot as u8, self.rng.u8(..), self.rng.u8(..)].into();

        let links = self.net.env.links();
        let broken: Vec<_> = links.filter(|(_, ends)| ends.contains(&bot)).collect();
        for (link, _) in broken {
            self.net.disconnect(link);
        }
    }

    /// Connects an outsider with each kind of credentials (G-1). Where it is accepted, it says
    /// nothing, and never disconnects.
    fn connect_silently(&mut self, bot: usize) {
        let (key, ip) = outsider(0);
        for length in [0, 2, 16, 64] {
            let _ = self.net.connect_as(bot, key, ip, &[1; 64][..length]);
        }
    }

    /// Ends the faults, and waits for [`RECOVERY_TIME`].
    fn recover(&mut self) {
        self.start_all_in_random_order();
        self.net.env.heal(&self.all, &self.all);
        self.net.bots[RELAY].is_behind_nat = false;

        // A bot keeps its firewall for good, unless it becomes a controller.
        for _ in 0..RECOVERY_TIME.as_secs() {
            for &bot in &self.all {
                if self.net.cluster(bot).is_controller() {
                    self.net.bots[bot].is_behind_nat = false;
                }
            }
            self.net.run_for(SECOND);
        }
    }

    fn assert_all_have_a_controller(&self) {
        let net = &self.net;
        for bot in STRANGER..self.friends.end {
            assert!(net.directory(bot).is_some(), "{bot} is in no cluster");
            let controller = net.controller(bot);
            assert!(
                net.lease_holders().contains(&controller),
                "the controller of {bot} has no lease"
            );
            assert_eq!(net.directory(bot), net.directory(controller));
        }
    }

    fn assert_texts_arrive(&mut self) {
        let mut expected = Vec::new();
        for (from, to) in self.pairs() {
            expected.push((to, self.write(from, to).expect("the text is accepted")));
        }

        self.net.run_for(MINUTE);
        for (to, content) in expected {
            assert!(
                received(&self.net, to).contains(&content),
                "a text does not reach {to}"
            );
        }
    }

    /// Checks that a new bot can join, and gets a text that is written while it restarts.
    fn assert_newcomer_is_served(&mut self) {
        let newcomer = self.net.add_member();
        let friend = self.rng.usize(self.friends.clone());
        befriend(&mut self.net, friend, newcomer);
        self.net.run_for(SECOND);

        self.net.crash(newcomer);
        send_text(&mut self.net, friend, newcomer, b"welcome");
        self.net.run_for(self.rng.u32(..20) * SECOND);
        self.start(newcomer);

        self.net.run_for(MINUTE);
        assert_eq!(received(&self.net, newcomer), ["welcome"]);
    }

    /// Checks that each text was shown once or reported, and that none of the stranger's was shown.
    fn assert_texts_are_accounted_for(&self) {
        for Text {
            from,
            to,
            content,
            incarnation,
        } in &self.texts
        {
            let received = received(&self.net, *to);
            let shown = received.iter().filter(|text| *text == content).count();
            let allowed = usize::from(*from != STRANGER);
            assert!(shown <= allowed, "{content:?} is shown {shown} times");

            let is_reported = reported(&self.net, *from).contains(content);
            let has_crashed = self.net.env.incarnation(*from) != *incarnation;
            assert!(
                shown == 1 || is_reported || has_crashed,
                "{content:?} is lost silently"
            );
        }
    }
}

fn check_recovery(seed: u64) {
    let mut scenario = Scenario::new(seed);
    scenario.start_all_in_random_order();
    for _ in 0..FAULTS {
        scenario.run_fault();
    }
    scenario.recover();

    scenario.assert_all_have_a_controller();
    scenario.assert_texts_arrive();
    scenario.assert_newcomer_is_served();
    scenario.assert_texts_are_accounted_for();
}

#[test]
fn network_recovers_from_random_faults() {
    check_seeds(0..20, check_recovery);
    // A replaced controller resumes, and has no input at first.
    check_recovery(7_493);
    // An outage delays a routed text, and its recipient writes almost ten minutes later.
    check_recovery(8_127);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn network_recovers_from_random_faults_with_many_seeds() {
    check_seeds(0..1_000, check_recovery);
}
