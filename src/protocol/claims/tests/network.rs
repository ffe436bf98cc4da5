//! Checks the guarantees of rules C-4 and C-10 on randomly timed claims of several bots.

use interbot_testkit::network::{Input, Payload, Simulation, TestNetwork};
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

use super::*;

const BOTS: usize = 4;
/// The monotonic clock at the start of a contest.
const START: Instant = Instant::from_millis(60_000);

/// The timing of one contest, in milliseconds.
#[derive(Clone, Debug)]
struct Timing {
    claims_at: [u64; BOTS],
    clock_offsets: [u64; BOTS],
    /// The one-way delay from each bot to each other bot.
    delays: [[u64; BOTS]; BOTS],
    /// How long a winner works before it finishes the task.
    work: u64,
    /// Which bots have had a link for long enough to count agreements.
    is_settled: [bool; BOTS],
}

fn timings(max_delay: u64, max_offset: u64) -> impl Strategy<Value = Timing> {
    use prop::array::uniform;
    let delays = uniform(uniform(prop_oneof![Just(max_delay), 0..=max_delay]));
    let parts = (
        uniform(0..1_500_u64),
        uniform(0..=max_offset),
        delays,
        1..5_000_u64,
        uniform(any::<bool>()),
    );
    parts.prop_map(
        |(claims_at, clock_offsets, delays, work, is_settled)| Timing {
            claims_at,
            clock_offsets,
            delays,
            work,
            is_settled,
        },
    )
}

#[derive(Clone, Debug)]
enum Message {
    Claims(ClaimMessage),
    Agree(Agreement),
}

impl Payload for Message {}

/// What a bot's application does.
enum Step {
    Claim,
    Finish,
}

/// Bots that all claim one task.
struct Claimants<'a> {
    env: TestNetwork<Message, Step>,
    timing: &'a Timing,
    bots: Vec<Claims>,
    /// The times of the wins, in milliseconds.
    wins: Vec<u64>,
    losers: usize,
}

impl Simulation for Claimants<'_> {
    type Message = Message;
    type Event = Step;

    fn network(&mut self) -> &mut TestNetwork<Message, Step> {
        &mut self.env
    }

    fn handle(&mut self, index: usize, input: Input<Message, Step>) {
        let now = Now {
            instant: START + self.env.now(),
            wall: UnixMillis(self.env.wall_clock_ms(index, WALL)),
        };
        let bot = &mut self.bots[index];
        match input {
            Input::Start => {
                let is_settled = self.timing.is_settled[index];
                bot.handle_link_up(if is_settled { super::now(0) } else { now }, &link(1));
                bot.set_online(|_| true);
                let offset = self.timing.clock_offsets[index];
                self.env.set_clock_offset_ms(index, offset as i64);
                let delay = Duration::from_millis(self.timing.claims_at[index]);
                self.env.schedule(index, delay, Step::Claim);
            }
            Input::Timeout => bot.handle_timeout(now),
            Input::Datagram { from, message } => match message {
                Message::Claims(message) => bot.handle_message(now, id(from as u8), &message),
                Message::Agree(agreement) => bot.handle_agreement(now, id(from as u8), &agreement),
            },
            Input::Event(Step::Claim) => bot.claim(now, task(1), Ticket(1), LEASE).unwrap(),
            Input::Event(Step::Finish) => bot.finish(now, task(1), MINUTE).unwrap(),
            _ => unreachable!("this harness causes no other input"),
        }
    }

    fn poll(&mut self, index: usize) -> Option<Duration> {
        while let Some(action) = self.bots[index].poll() {
            match action {
                ClaimAction::Broadcast(message) => {
                    for to in (0..BOTS).filter(|to| *to != index) {
                        let delay = Duration::from_millis(self.timing.delays[index][to]);
                        self.env
                            .send_datagram(index, to, delay, Message::Claims(message.clone()));
                    }
                }
                ClaimAction::Agree(bidder, agreement) => {
                    let to = (0..BOTS).find(|to| id(*to as u8) == bidder).unwrap();
                    let delay = Duration::from_millis(self.timing.delays[index][to]);
                    self.env
                        .send_datagram(index, to, delay, Message::Agree(agreement));
                }
                ClaimAction::Notify(_, ClaimUpdate::Won) => {
                    self.wins.push(self.env.now().as_millis() as u64);
                    let work = Duration::from_millis(self.timing.work);
                    self.env.schedule(index, work, Step::Finish);
                }
                ClaimAction::Notify(_, ClaimUpdate::AlreadyDone(_)) => self.losers += 1,
                ClaimAction::Notify(..) => {}
            }
        }
        Some(self.bots[index].wake_at()?.since(START))
    }
}

/// Lets every bot claim one task. Returns the times of the wins, and the number of losers.
fn run(timing: &Timing) -> (Vec<u64>, usize) {
    let mut claimants = Claimants {
        env: TestNetwork::new(BOTS, 0),
        timing,
        bots: (0..BOTS as u8)
            .map(|index| bot(index, BOTS as u8))
            .collect(),
        wins: Vec::new(),
        losers: 0,
    };
    claimants.start_all();
    claimants.run_for(Duration::from_secs(9));
    (claimants.wins, claimants.losers)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn one_claimant_wins_with_any_clocks_if_delay_is_below_half_window(
        timing in timings(299, 100_000),
    ) {
        let (wins, losers) = run(&timing);
        prop_assert_eq!((wins.len(), losers), (1, BOTS - 1));
        prop_assert!(wins[0] < timing.claims_at.iter().min().unwrap() + 1_000);
    }

    #[test]
    fn one_claimant_wins_with_short_delays(timing in timings(40, 100)) {
        let claims_at = timing.claims_at.map(|ms| ms / 20);
        let (wins, losers) = run(&Timing { claims_at, ..timing });
        prop_assert_eq!((wins.len(), losers), (1, BOTS - 1));
    }

    #[test]
    fn one_claimant_wins_if_delay_and_clock_offset_fit_in_window(timing in timings(499, 100)) {
        let (wins, losers) = run(&timing);
        prop_assert_eq!((wins.len(), losers), (1, BOTS - 1));
    }
}

#[test]
fn two_claimants_can_win_if_delay_exceeds_window() {
    let result = TestRunner::deterministic().run(&timings(2_000, 0).no_shrink(), |timing| {
        prop_assert_eq!(run(&timing).0.len(), 1);
        Ok(())
    });
    assert!(result.is_err());
}
