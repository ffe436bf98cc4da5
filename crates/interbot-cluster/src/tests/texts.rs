//! A text between friends is delivered once, or its sender is told (G-21, G-31).

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use interbot_testkit::network::{Rng, Simulation};

use super::SECOND;
use super::friends::{befriend, call, is_connected, new_network, received_texts, send_text};
use super::harness::{ClusterNetwork, Frame, message_number};
use crate::links::LinkPurpose;
use crate::texts::{Segment, TextStream};
use crate::{ClusterError, ClusterEvent, MAX_TEXT_LEN, MAX_UNCONFIRMED_TEXTS, MAX_UNSENT_TEXTS};

const SEALED: u8 = 92;
const MILLISECOND: Duration = Duration::from_millis(1);

pub(super) fn received(net: &ClusterNetwork, bot: usize) -> Vec<Bytes> {
    let texts = received_texts(net, bot).into_iter();
    texts.map(|(_, text)| text).collect()
}

pub(super) fn reported(net: &ClusterNetwork, bot: usize) -> Vec<Bytes> {
    let text = |event: &ClusterEvent| match event {
        ClusterEvent::TextUnconfirmed { text, .. } | ClusterEvent::TextUnsent { text, .. } => {
            Some(text.clone())
        }
        _ => None,
    };
    net.bots[bot].events.iter().filter_map(text).collect()
}

/// Makes `bot` lose and duplicate these percentages of the SEALED messages that it sends.
fn disturb_sealed(net: &mut ClusterNetwork, bot: usize, lost: u8, duplicated: u8) {
    let interceptor = move |rng: &mut Rng, frame| match frame {
        Frame::Message(bytes) if message_number(&bytes) == SEALED => {
            let copies = match rng.u8(..100) {
                draw if draw < lost => 0,
                draw if draw < lost + duplicated => 2,
                _ => 1,
            };
            (0..copies).map(|_| Frame::Message(bytes.clone())).collect()
        }
        frame => vec![frame],
    };
    net.env.set_interceptor(bot, Box::new(interceptor));
}

fn connected_friends(is_direct: bool) -> (ClusterNetwork, usize, usize) {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    if !is_direct {
        net.partition(&[ann], &[bob]);
    }
    call(&mut net, ann, bob);
    net.run_for(5 * SECOND);
    assert!(is_connected(&net, ann, bob, is_direct) && is_connected(&net, bob, ann, is_direct));
    (net, ann, bob)
}

/// An application that sends its texts as soon as it can.
struct Writer {
    bot: usize,
    friend: usize,
    unsent: VecDeque<Bytes>,
    sent: Vec<Bytes>,
}

impl Writer {
    fn pair(ann: usize, bob: usize) -> [Self; 2] {
        [(ann, bob), (bob, ann)].map(|(bot, friend)| Self {
            bot,
            friend,
            unsent: VecDeque::new(),
            sent: Vec::new(),
        })
    }

    /// Queues a new text, and calls the friend in case there is no session.
    fn write(&mut self, net: &mut ClusterNetwork) {
        let number = self.sent.len() + self.unsent.len();
        self.unsent.push_back(number.to_string().into());
        let friend = net.id(self.friend);
        let result = net.with(self.bot, |cluster, now| cluster.call(now, friend));
        assert_ne!(result, Err(ClusterError::InvalidFriend));
    }

    fn flush(&mut self, net: &mut ClusterNetwork) {
        let friend = net.id(self.friend);
        while let Some(text) = self.unsent.front()
            && net
                .with(self.bot, |cluster, now| {
                    cluster.send_text(now, &friend, text)
                })
                .is_ok()
        {
            self.sent.extend(self.unsent.pop_front());
        }
    }
}

/// Runs the network in steps that are shorter than any latency.
fn run_writers(net: &mut ClusterNetwork, writers: &mut [Writer; 2], duration: Duration) {
    let end = net.env.now() + duration;
    while net.env.now() < end {
        for writer in writers.iter_mut() {
            writer.flush(net);
        }
        let remaining = end - net.env.now();
        let is_idle = writers.iter().all(|writer| writer.unsent.is_empty());
        net.run_for(if is_idle {
            remaining
        } else {
            remaining.min(20 * MILLISECOND)
        });
    }
}

/// Ends the session at both friends, and lets their rate limits recover.
fn reset(net: &mut ClusterNetwork, ann: usize, bob: usize) {
    for (bot, friend) in [(ann, net.id(bob)), (bob, net.id(ann))] {
        net.with(bot, |cluster, _| cluster.lose_session(friend));
    }
    net.run_for(20 * SECOND);
    for bot in [ann, bob] {
        net.bots[bot].events.clear();
    }
}

#[test]
fn crossing_calls_lose_no_text() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    for seed in 0..400 {
        reset(&mut net, ann, bob);
        net.env.rng = Rng::with_seed(seed);
        net.jitter = [0, 50, 400, 2_000][net.env.rng.usize(..4)] * MILLISECOND;
        let is_behind_nat = [seed & 1 != 0, seed & 2 != 0];
        [net.bots[ann].is_behind_nat, net.bots[bob].is_behind_nat] = is_behind_nat;
        let mut writers = Writer::pair(ann, bob);
        let first = net.env.rng.usize(..2);
        let max_pause = [1, 100, 500, 1_500][net.env.rng.usize(..4)];
        for turn in first..first + 6 {
            writers[turn % 2].write(&mut net);
            let pause = net.env.rng.u32(..max_pause) * MILLISECOND;
            run_writers(&mut net, &mut writers, pause);
        }
        run_writers(&mut net, &mut writers, 15 * SECOND);
        for Writer { bot, friend, .. } in writers {
            // A text on a second link can overtake those on the first.
            let mut texts = received(&net, friend);
            texts.sort();
            assert_eq!(texts, ["0", "1", "2"], "seed {seed}");
            let events = net.bots[bot].events.iter();
            let others: Vec<_> = events
                .filter(|event| !matches!(event, ClusterEvent::Text { .. }))
                .collect();
            let connected = ClusterEvent::FriendConnected {
                friend: net.id(friend),
                is_direct: is_behind_nat.contains(&false),
            };
            assert_eq!(others, [&connected], "seed {seed}");
            assert_eq!(net.cluster(bot).unconfirmed_texts().count(), 0);
        }
    }
}

#[test]
fn text_is_delivered_once_or_reported_under_random_faults() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    let (mut delivered, mut lost) = (0, 0);
    for seed in 0..60 {
        net.env.rng = Rng::with_seed(seed);
        net.jitter = 300 * MILLISECOND;
        for (bot, bit) in [(ann, 1), (bob, 2)] {
            net.bots[bot].is_behind_nat = seed & bit != 0 || seed & 4 != 0;
            disturb_sealed(&mut net, bot, 15, 15);
        }
        let mut writers = Writer::pair(ann, bob);
        // The texts that were still unconfirmed when their sender crashed.
        let mut forgotten = [Vec::new(), Vec::new()];
        for _ in 0..30 {
            let side = net.env.rng.usize(..2);
            let (bot, friend) = (writers[side].bot, net.id(writers[side].friend));
            match net.env.rng.u8(..20) {
                0 => {
                    let cluster = net.cluster(bot);
                    let texts = cluster.unconfirmed_texts().chain(cluster.unsent_texts());
                    forgotten[side].extend(texts.map(|(_, text)| text.clone()));
                    net.start(bot);
                }
                1 => net.with(bot, |cluster, _| cluster.lose_session(friend)),
                2 => {
                    net.partition(&[ann], &[bob]);
                    net.env.heal(&[ann], &[bob]);
                }
                _ => writers[side].write(&mut net),
            }
            let max_pause = [50, 3_000][net.env.rng.usize(..2)];
            let pause = net.env.rng.u32(..max_pause) * MILLISECOND;
            run_writers(&mut net, &mut writers, pause);
        }
        net.run_for(130 * SECOND);
        for (writer, forgotten) in writers.iter().zip(forgotten) {
            let (received, reported) = (received(&net, writer.friend), reported(&net, writer.bot));
            for text in &writer.sent {
                let count = |texts: &[Bytes]| texts.iter().filter(|other| *other == text).count();
                let is_accounted_for = match count(&received) {
                    0 => count(&reported) + count(&forgotten) == 1,
                    1 => count(&reported) <= 1,
                    _ => false,
                };
                assert!(is_accounted_for, "seed {seed}: {text:?} in {received:?}");
            }
            delivered += received.len();
            lost += writer.sent.len() - received.len();
            assert_eq!(net.cluster(writer.bot).unconfirmed_texts().count(), 0);
        }
        reset(&mut net, ann, bob);
    }
    assert!(lost > 0 && delivered > 2 * lost, "{delivered} and {lost}");
}

#[test]
fn routed_texts_arrive_once_and_in_order_despite_loss() {
    let (mut net, ann, bob) = connected_friends(false);
    for bot in [ann, bob] {
        disturb_sealed(&mut net, bot, 20, 20);
    }
    let mut writers = Writer::pair(ann, bob);
    for _ in 0..30 {
        for writer in &mut writers {
            writer.write(&mut net);
        }
    }
    run_writers(&mut net, &mut writers, 300 * SECOND);
    for writer in writers {
        assert_eq!(writer.sent.len(), 30);
        assert_eq!(received(&net, writer.friend), writer.sent);
        assert!(reported(&net, writer.bot).is_empty());
    }
}

#[test]
fn routed_texts_near_the_rate_limit_catch_up_after_a_loss() {
    let (mut net, ann, bob) = connected_friends(false);
    let texts: Vec<String> = (0..120).map(|number| number.to_string()).collect();
    for text in &texts {
        let lost_percent = if text == "30" { 100 } else { 0 };
        disturb_sealed(&mut net, ann, lost_percent, 0);
        send_text(&mut net, ann, bob, text.as_bytes());
        net.run_for(1_100 * MILLISECOND);
    }
    assert_eq!(received(&net, bob), texts);
}

#[test]
fn early_texts_are_kept_only_within_the_senders_window() {
    let mut stream = TextStream::default();
    for number in (1..1_000).rev() {
        let segment = Segment {
            acknowledged: 0,
            number,
            text: "x".into(),
        };
        stream.receive(interbot::Instant::ZERO, &segment);
    }
    let accepted = stream.acknowledgement().acknowledged;
    assert_eq!(accepted as usize, MAX_UNCONFIRMED_TEXTS);
}

#[test]
fn routed_text_outlasts_the_failure_of_a_controller() {
    let (mut net, ann, bob) = connected_friends(false);
    net.crash(net.controller(bob));
    let longest = [b'x'; MAX_TEXT_LEN];
    send_text(&mut net, ann, bob, &longest);
    net.run_for(70 * SECOND);
    assert_eq!(received(&net, bob), [&longest[..]]);
    assert!(reported(&net, ann).is_empty());
}

#[test]
fn text_for_a_friend_that_has_restarted_is_reported_and_the_next_arrives() {
    for is_direct in [false, true] {
        let (mut net, ann, bob) = connected_friends(is_direct);
        net.start(bob);
        send_text(&mut net, ann, bob, b"lost");
        net.run_for(6 * SECOND);
        let friend = net.id(bob);
        let text = Bytes::from_static(b"lost");
        assert!(
            net.bots[ann]
                .events
                .contains(&ClusterEvent::TextUnconfirmed { friend, text })
        );

        send_text(&mut net, ann, bob, b"again");
        net.run_for(5 * SECOND);
        assert_eq!(received(&net, bob), ["again"]);
    }
}

#[test]
fn texts_for_a_friend_that_hangs_are_bounded_and_reported() {
    let (mut net, ann, bob) = connected_friends(true);
    net.env.suspend(bob, 100 * SECOND);
    let friend = net.id(bob);
    for _ in 0..MAX_UNCONFIRMED_TEXTS {
        send_text(&mut net, ann, bob, b"x");
    }
    for (text, error) in [
        (&b"x"[..], ClusterError::TooManyTexts),
        (b"", ClusterError::EmptyText),
    ] {
        let result = net.with(ann, |cluster, now| cluster.send_text(now, &friend, text));
        assert_eq!(result, Err(error));
    }
    net.run_for(65 * SECOND);
    assert_eq!(reported(&net, ann).len(), MAX_UNCONFIRMED_TEXTS);
    assert_eq!(net.cluster(ann).links_of(LinkPurpose::Friend), []);
}

#[test]
fn unsent_texts_are_bounded_and_reported_when_the_friend_is_removed() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    let friend = net.id(bob);
    net.crash(bob);
    net.bots[ann].events.clear();

    for _ in 0..MAX_UNSENT_TEXTS {
        send_text(&mut net, ann, bob, b"x");
    }
    let result = net.with(ann, |cluster, now| cluster.send_text(now, &friend, b"x"));
    assert_eq!(result, Err(ClusterError::TooManyUnsent));

    net.with(ann, |cluster, now| cluster.remove_friend(now, &friend));
    let result = net.with(ann, |cluster, now| cluster.send_text(now, &friend, b"x"));
    assert_eq!(result, Err(ClusterError::InvalidFriend));

    net.run_for(70 * SECOND);
    let unsent = ClusterEvent::TextUnsent {
        friend,
        text: "x".into(),
        reason: ClusterError::InvalidFriend,
    };
    assert_eq!(net.bots[ann].events, vec![unsent; MAX_UNSENT_TEXTS]);
}

#[test]
fn each_text_waits_a_minute_for_a_friend_that_is_down() {
    let (mut net, ann, bob) = connected_friends(true);
    net.crash(bob);
    net.run_for(SECOND);

    for text in ["first", "second"] {
        send_text(&mut net, ann, bob, text.as_bytes());
        net.run_for(55 * SECOND);
    }
    net.start(bob);
    net.run_for(10 * SECOND);

    assert_eq!(reported(&net, ann), ["first"]);
    assert_eq!(received(&net, bob), ["second"]);
}

#[test]
fn unsent_text_outlasts_the_failure_of_the_senders_controller() {
    let (mut net, ann, bob) = new_network();
    befriend(&mut net, ann, bob);
    net.crash(net.controller(ann));
    net.run_for(SECOND);

    send_text(&mut net, ann, bob, b"hello");
    net.run_for(60 * SECOND);
    assert_eq!(received(&net, bob), ["hello"]);
}

#[test]
fn text_of_a_bot_without_a_cluster_is_reported_with_that_cause() {
    let mut net = ClusterNetwork::new(30 * SECOND);
    let ann = net.add();
    let bob = net.add_member();
    befriend(&mut net, ann, bob);

    send_text(&mut net, ann, bob, b"hello");
    net.run_for(60 * SECOND);

    let friend = net.id(bob);
    let unsent = ClusterEvent::TextUnsent {
        friend,
        text: "hello".into(),
        reason: ClusterError::NoController,
    };
    assert_eq!(
        net.bots[ann].events,
        [unsent, ClusterEvent::FriendUnreachable(friend)]
    );
}
