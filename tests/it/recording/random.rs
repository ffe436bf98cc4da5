//! A property test that replaying the flight recording of any random sequence of node inputs
//! reproduces the same outputs.

use std::time::Duration;

use interbot::recording::Recording;
use interbot::sim::replay::{Replay, ReplayOutcome};
use interbot::trace::UnixMillis;
use interbot::{ChannelBinding, CloseCode, Instant, Node};
use proptest::prelude::*;

use super::harness::{Harness, TLS, author, config, id, identity, message, seed};

#[derive(Clone, Debug)]
enum Step {
    Connect(u8),
    Exchange(usize),
    Drain,
    Poll,
    Wait(u64),
    Post(u8, u64, usize),
    SendMessage(Vec<u8>),
    Garbage(Vec<u8>),
    Publish(usize),
    Dial(u8),
    Disconnect(u8),
    Close(u8),
    EndStream,
    ReportWrites(bool),
    Bind(bool),
    WallClock(u64),
    RewindClock(u64),
    ShutDown,
}

fn step() -> impl Strategy<Value = Step> {
    let bytes = || proptest::collection::vec(any::<u8>(), 0..40);
    prop_oneof![
        4 => prop_oneof![4 => 2u8..5, 1 => Just(8), 1 => Just(1)].prop_map(Step::Connect),
        6 => prop_oneof![Just(1usize), Just(7), Just(100), Just(100_000)].prop_map(Step::Exchange),
        2 => Just(Step::Drain),
        1 => Just(Step::Poll),
        3 => prop_oneof![0u64..50, 1_000u64..40_000].prop_map(Step::Wait),
        5 => (prop_oneof![2u8..5, Just(8)], 1u64..6, prop_oneof![0usize..40, Just(30_000)])
            .prop_map(|(bot, seq, len)| Step::Post(bot, seq, len)),
        1 => bytes().prop_map(Step::SendMessage),
        1 => bytes().prop_map(Step::Garbage),
        3 => prop_oneof![0usize..40, Just(60_000), Just(70_000)].prop_map(Step::Publish),
        3 => (1u8..9).prop_map(Step::Dial),
        1 => (1u8..5).prop_map(Step::Disconnect),
        1 => any::<u8>().prop_map(Step::Close),
        1 => Just(Step::EndStream),
        1 => any::<bool>().prop_map(Step::ReportWrites),
        1 => any::<bool>().prop_map(Step::Bind),
        1 => any::<u64>().prop_map(Step::WallClock),
        1 => (0u64..5_000).prop_map(Step::RewindClock),
        1 => Just(Step::ShutDown),
    ]
}

fn apply(harness: &mut Harness, step: Step) {
    let now = harness.now;
    let first = harness.node.links().next().map(|info| info.link);
    match step {
        Step::Connect(bot) => harness.connect_from(bot),
        Step::Exchange(chunk) => harness.exchange(chunk),
        Step::Drain => {
            harness.drain();
        }
        Step::Poll => {
            let _ = harness.node.poll();
        }
        Step::Wait(millis) => harness.wait(millis),
        Step::Post(bot, seq, len) => harness.send(&message(&author(bot, seq).sign(
            crate::POST_TIME,
            "",
            &vec![b'p'; len],
        ))),
        Step::SendMessage(bytes) => harness.send(&bytes),
        Step::Garbage(bytes) => {
            if let Some(link) = first {
                let _ = harness.node.handle_bytes(now, link, &bytes);
            }
        }
        Step::Publish(len) => {
            let _ = harness.node.publish(now, &vec![b'o'; len]);
        }
        Step::Dial(bot) => {
            let _ = harness.node.dial(now, id(bot), format!("address{bot}"));
        }
        Step::Disconnect(bot) => harness.node.disconnect(now, id(bot)),
        Step::Close(code) => {
            let code = if code % 2 == 0 {
                CloseCode::from_wire(code)
            } else {
                CloseCode::Other(code)
            };
            if let Some(link) = first {
                harness.node.close(now, link, code);
            }
        }
        Step::EndStream => {
            if let Some(link) = first {
                harness.node.handle_disconnected(now, link);
            }
        }
        Step::ReportWrites(reports) => harness.reports_writes = reports,
        Step::Bind(tls) => harness.binding = if tls { TLS } else { ChannelBinding::None },
        Step::WallClock(millis) => harness.node.set_wall_clock(now, UnixMillis(millis)),
        // The host's monotonic clock goes backwards.
        Step::RewindClock(millis) => {
            harness.now = Instant::from_nanos(now.as_nanos().saturating_sub(millis * 1_000_000));
            harness.node.handle_timeout(harness.now);
        }
        Step::ShutDown => harness.node.shut_down(now),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 96,
        max_shrink_iters: 300,
        ..ProptestConfig::default()
    })]

    #[test]
    fn recording_of_random_inputs_replays_identically(
        steps in proptest::collection::vec(step(), 0..40),
        tight: bool,
    ) {
        let (mut config, file, recorder) = config();
        if tight {
            config.limits.max_queued_outputs = 6;
            config.limits.max_inbound_links = 1;
            config.limits.max_pending_handshakes = 2;
            config.limits.link_message_rate.burst = 3;
            config.limits.link_message_rate.per_second = 2;
            config.limits.backoff_min = Duration::from_millis(100);
        }
        let now = Instant::from_millis(1_000);
        let mut harness = Harness::new(Node::new(config, &identity(1), seed("node"), now), now);
        for step in steps {
            apply(&mut harness, step);
        }
        let (stats, links) = (harness.node.stats(), harness.node.links().count());
        drop(harness);
        prop_assert_eq!(recorder.error(), None);
        let recording = Recording::read(&file.bytes()).expect("the recording is valid");
        let mut replay = Replay::new(recording);
        let outcome = replay.run();
        prop_assert!(matches!(outcome, ReplayOutcome::Identical { .. }), "{}", outcome);
        let replayed = replay.node().expect("the node has started");
        prop_assert_eq!((replayed.stats(), replayed.links().count()), (stats, links));
    }
}
