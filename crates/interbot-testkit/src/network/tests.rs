//! Tests of the simulated test network, using stub nodes that only log their inputs.

use super::*;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const LINK: LinkConfig = LinkConfig::new(ms(10));

/// One logged input: the virtual time in milliseconds, the node that received it, and the input.
type Logged = (u128, usize, Input<Bytes, u8>);

struct Recorder {
    net: TestNetwork<Bytes, u8>,
    log: Vec<Logged>,
    deadlines: [Option<Duration>; 3],
    /// If `true`, the test node keeps its expired deadline after a timeout, which provokes a
    /// livelock.
    ignores_timeouts: bool,
}

impl Simulation for Recorder {
    type Message = Bytes;
    type Event = u8;

    fn network(&mut self) -> &mut TestNetwork<Bytes, u8> {
        &mut self.net
    }

    fn handle(&mut self, node: usize, input: Input<Bytes, u8>) {
        if input == Input::Timeout {
            if self.ignores_timeouts {
                return;
            }
            self.deadlines[node] = None;
        }
        self.log.push((self.net.now().as_millis(), node, input));
    }

    fn poll(&mut self, node: usize) -> Option<Duration> {
        self.deadlines[node]
    }

    fn check_invariants(&self) {
        let is_poisoned = matches!(self.log.last(), Some((_, _, Input::Event(u8::MAX))));
        assert!(!is_poisoned, "invariant violated");
    }
}

impl Recorder {
    /// Creates a test fixture of three running nodes, with a link between nodes 0 and 1 and an
    /// empty input log.
    fn new(config: LinkConfig) -> (Self, Link) {
        let mut sim = Self {
            net: TestNetwork::new(3, 1),
            log: Vec::new(),
            deadlines: [None; 3],
            ignores_timeouts: false,
        };
        sim.start_all();
        let link = sim.connect(0, 1, config);
        sim.log.clear();
        (sim, link)
    }

    fn set_deadline(&mut self, node: usize, deadline: Duration) {
        self.deadlines[node] = Some(deadline);
        self.flush(node);
    }

    /// Runs for one second of virtual time, and returns and clears the log of inputs that the nodes
    /// received.
    fn finish(&mut self) -> Vec<Logged> {
        self.run_for(ms(1_000));
        std::mem::take(&mut self.log)
    }
}

fn message(link: Link, text: &'static str) -> Input<Bytes, u8> {
    let message = text.into();
    Input::Message { link, message }
}

fn datagram(from: usize, text: &'static str) -> Input<Bytes, u8> {
    let message = text.into();
    Input::Datagram { from, message }
}

#[test]
fn simulated_connect_notifies_dialling_node_before_accepting_node() {
    let (mut sim, first) = Recorder::new(LINK);
    let link = sim.connect(2, 1, LINK);
    let up = |peer, is_outbound| Input::LinkUp {
        link,
        peer,
        is_outbound,
    };
    assert_eq!(sim.log, [(0, 2, up(1, true)), (0, 1, up(2, false))]);
    assert!(sim.net.links().eq([(first, [0, 1]), (link, [2, 1])]));
}

#[test]
fn messages_arrive_in_order_after_latency() {
    let (mut sim, link) = Recorder::new(LINK);
    sim.net.send(0, link, "a".into());
    sim.net.send(1, link, "b".into());
    sim.net.send(0, link, "cd".into());
    let expected = [
        (10, 1, message(link, "a")),
        (10, 0, message(link, "b")),
        (10, 1, message(link, "cd")),
    ];
    assert_eq!(sim.finish(), expected);
    assert_eq!((sim.net.stats.messages, sim.net.stats.bytes), (3, 4));
}

#[test]
fn bandwidth_limit_delays_messages_and_send_window_reopens_on_arrival() {
    let (mut sim, link) = Recorder::new(LinkConfig {
        bandwidth: Some(1_000),
        window: Some(4),
        ..LINK
    });
    sim.net.send(0, link, "ab".into());
    assert!(sim.net.is_writable(0, link));
    sim.net.send(0, link, "cdef".into());
    assert!(!sim.net.is_writable(0, link) && sim.net.is_writable(1, link));
    let expected = [
        (12, 1, message(link, "ab")),
        (16, 1, message(link, "cdef")),
        (16, 0, Input::Writable { link }),
    ];
    assert_eq!(sim.finish(), expected);
}

#[test]
fn disconnect_drops_messages_and_notifies_both_ends_once() {
    let (mut sim, link) = Recorder::new(LINK);
    sim.net.send(0, link, "lost".into());
    sim.disconnect(link);
    sim.disconnect(link);
    sim.net.send(0, link, "ignored".into());
    let down = Input::LinkDown { link };
    assert_eq!(sim.finish(), [(0, 0, down.clone()), (0, 1, down)]);
    assert_eq!(sim.net.links().count(), 0);
}

#[test]
fn graceful_close_delivers_sent_messages_before_reporting_link_down() {
    let (mut sim, link) = Recorder::new(LinkConfig {
        bandwidth: Some(1_000),
        ..LINK
    });
    sim.net.send(0, link, "bye".into());
    sim.net.send(1, link, "lost".into());
    sim.net.close(0, link);
    let expected = [
        (13, 1, message(link, "bye")),
        (13, 1, Input::LinkDown { link }),
    ];
    assert_eq!(sim.finish(), expected);
}

#[test]
fn peer_notices_crash_after_configured_detection_delay() {
    for detection in [0, 500] {
        let (mut sim, link) = Recorder::new(LinkConfig {
            crash_detection: ms(detection),
            ..LINK
        });
        sim.net.send(1, link, "lost".into());
        sim.crash(0);
        let expected = [
            (0, 0, Input::Crash),
            (detection.into(), 1, Input::LinkDown { link }),
        ];
        assert_eq!(sim.finish(), expected);
    }
}

#[test]
fn restart_cancels_events_of_previous_incarnation() {
    let (mut sim, _) = Recorder::new(LINK);
    sim.net.disk_latency = Some(ms(5));
    sim.net.persist(2, 1, "key".into(), "value".into());
    sim.net.schedule(2, ms(5), 7);
    sim.set_deadline(2, ms(5));
    sim.deadlines[2] = None;
    sim.start(2);
    assert_eq!(sim.finish(), [(0, 2, Input::Crash), (0, 2, Input::Start)]);
    assert_eq!(sim.net.incarnation(2), 2);
    assert!(sim.net.disk(2).items.is_empty());
}

#[test]
fn write_is_readable_at_once_and_durable_after_disk_latency() {
    let (mut sim, _) = Recorder::new(LINK);
    sim.net.disk_latency = Some(ms(5));
    sim.net.persist(0, 1, "key".into(), "value".into());
    assert_eq!(sim.net.disk(0).read(b"key"), Some("value".into()));
    assert!(sim.net.disk(0).items.is_empty());
    sim.run_for(ms(3));
    sim.net.persist(0, 2, "key".into(), Bytes::new());
    sim.run_for(ms(2));
    assert_eq!(sim.net.disk(0).items.len(), 1);
    assert_eq!(sim.net.disk(0).read(b"key"), None);
    let expected = [1, 2].map(|write| (2 + 3 * u128::from(write), 0, Input::Persisted { write }));
    assert_eq!(sim.finish(), expected);
    assert!(sim.net.disk(0).items.is_empty() && sim.net.disk(0).is_synced());
}

#[test]
fn write_stays_pending_until_explicit_sync_if_disk_latency_is_unset() {
    let (mut sim, _) = Recorder::new(LINK);
    sim.net.persist(0, 1, "a".into(), "value".into());
    sim.net.persist(0, 2, "b".into(), "value".into());
    assert_eq!(sim.finish(), []);
    sim.sync_disk(0);
    sim.sync_disk(0);
    assert_eq!(sim.log, [(1_000, 0, Input::Persisted { write: 2 })]);
    assert_eq!(sim.net.disk(0).items.len(), 2);
}

#[test]
fn simulated_crash_keeps_only_pending_writes_chosen_by_test() {
    let (mut sim, _) = Recorder::new(LINK);
    for (write, key) in (1..).zip(["a", "b", "c"]) {
        sim.net.persist(0, write, key.into(), "value".into());
    }
    sim.crash_keeping_writes(0, |position| position != 1);
    assert!(sim.net.disk(0).items.keys().eq(["a", "c"]));
    assert!(sim.net.disk(0).is_synced());
}

#[test]
fn partition_breaks_links_and_bounces_datagrams_until_healed() {
    let (mut sim, link) = Recorder::new(LINK);
    let unaffected = sim.connect(1, 2, LINK);
    sim.log.clear();
    sim.partition(&[0], &[1, 2]);
    sim.net.send_datagram(2, 0, ms(5), "a".into());
    let (down, message) = (Input::LinkDown { link }, "a".into());
    let bounced = Input::Undeliverable { to: 0, message };
    let expected = [(0, 0, down.clone()), (0, 1, down), (5, 2, bounced)];
    assert_eq!(sim.finish(), expected);

    sim.net.heal(&[0], &[1, 2]);
    sim.net.send_datagram(2, 0, ms(5), "b".into());
    assert_eq!(sim.finish(), [(1_005, 0, datagram(2, "b"))]);
    assert!(sim.net.links().eq([(unaffected, [1, 2])]));
}

#[test]
fn test_can_deliver_or_drop_chosen_in_flight_datagrams() {
    let (mut sim, _) = Recorder::new(LINK);
    for text in ["a", "b", "c"] {
        sim.net.send_datagram(0, 2, Duration::MAX, text.into());
    }
    assert_eq!(sim.finish(), []);
    sim.deliver_in_flight(2);
    sim.net.drop_in_flight(0);
    sim.deliver_in_flight(0);
    let expected = ["c", "b"].map(|text| (1_000, 2, datagram(0, text)));
    assert_eq!(sim.finish(), expected);
}

#[test]
fn interceptor_drops_and_duplicates_messages() {
    let (mut sim, link) = Recorder::new(LINK);
    sim.net
        .set_interceptor(0, Box::new(|_, bytes| vec![bytes.clone(); bytes.len()]));
    sim.net.send(0, link, "".into());
    sim.net.send(0, link, "ab".into());
    assert_eq!(sim.finish(), vec![(10, 1, message(link, "ab")); 2]);
}

#[test]
fn simulated_message_loss_depends_only_on_seed() {
    let delivered = |seed| {
        let (mut sim, link) = Recorder::new(LINK);
        sim.net.rng.seed(seed);
        sim.net.loss_percent = 30;
        for number in 0..1_000 {
            sim.net.send(0, link, number.to_string().into());
        }
        sim.finish()
    };
    assert!((650..750).contains(&delivered(1).len()));
    assert_eq!(delivered(1), delivered(1));
    assert_ne!(delivered(1), delivered(2));
}

#[test]
fn new_timer_deadline_replaces_previous_one() {
    let (mut sim, _) = Recorder::new(LINK);
    sim.set_deadline(0, ms(5));
    sim.set_deadline(0, ms(20));
    assert_eq!(sim.finish(), [(20, 0, Input::Timeout)]);
    // A deadline in the past fires immediately.
    sim.set_deadline(0, ms(5));
    assert_eq!(sim.finish(), [(1_000, 0, Input::Timeout)]);
}

#[test]
fn suspending_node_delays_inputs_and_stops_monotonic_but_not_wall_clock() {
    let (mut sim, link) = Recorder::new(LINK);
    sim.set_deadline(1, ms(30));
    sim.net.set_clock_offset_ms(1, -7);
    sim.net.suspend(1, ms(100));
    sim.net.send(0, link, "a".into());
    sim.run_for(ms(90));
    sim.net.send(0, link, "b".into());
    let expected = [
        (100, 1, message(link, "a")),
        (100, 1, message(link, "b")),
        (130, 1, Input::Timeout),
    ];
    assert_eq!(sim.finish(), expected);
    assert_eq!(sim.net.monotonic_clock(1), ms(990));
    assert_eq!(sim.net.wall_clock_ms(1, 5_000), 6_083);
}

#[test]
fn suspended_node_learns_of_disconnect_when_it_resumes() {
    let (mut sim, link) = Recorder::new(LINK);
    sim.net.suspend(1, ms(100));
    sim.disconnect(link);
    let down = Input::LinkDown { link };
    assert_eq!(sim.finish(), [(0, 0, down.clone()), (100, 1, down)]);
}

#[test]
fn run_until_stops_at_condition_or_timeout() {
    let (mut sim, _) = Recorder::new(LINK);
    sim.net.schedule(0, ms(20), 1);
    sim.net.schedule(0, ms(70), 2);
    let elapsed = sim.run_until(ms(100), |sim| sim.log.len() == 1);
    assert_eq!(elapsed, Some(ms(20)));
    assert_eq!(sim.run_until(ms(40), |sim| sim.log.len() == 2), None);
    assert_eq!(sim.net.now(), ms(60));
}

#[test]
#[should_panic(expected = "invariant violated")]
fn invariants_are_checked_after_every_input() {
    let (mut sim, _) = Recorder::new(LINK);
    sim.net.schedule(0, ms(1), u8::MAX);
    sim.net.schedule(0, ms(1), 0);
    sim.finish();
}

#[test]
#[should_panic(expected = "livelock at node 2")]
fn deadline_that_never_advances_is_reported_as_livelock() {
    let (mut sim, _) = Recorder::new(LINK);
    sim.ignores_timeouts = true;
    sim.set_deadline(2, ms(5));
    sim.finish();
}

#[test]
fn failing_simulation_reports_its_random_seed() {
    let net = TestNetwork::<Bytes>::new(0, 4_711);
    assert!(format!("{net:?}").contains("seed: 4711"));
}
