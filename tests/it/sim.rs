//! Tests of the simulator: fault injection, adversaries, invariants and scenario validation.

#[path = "sim_json.rs"]
pub(crate) mod json;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use interbot::internal::node::RestoreError;

use interbot::internal::protocol::link::{PeerError, Side};
use interbot::sim::{
    AdversarySpec, Attack, BotRef, FaultPoint, InsecureCrypto, Invariant, Latency, Network,
    PathConfig, PostWorkload, RestartOutcome, RunReport, Scenario, Schedule, ScheduleStep,
    SimTopology, TimedStep, VotingConfig,
};
use interbot::{
    BotId, CloseCode, CloseReason, CommunityId, Config, Event, HeadEvent, Instant, Namespace,
    Quota, UnixMillis,
};
use proptest::prelude::*;

const SECOND: Duration = Duration::from_secs(1);

fn config(count: usize) -> Config {
    Config::new(
        CommunityId::from_name("test"),
        (0..count).map(|index| Network::identity_of(index).id()),
        Network::START_TIME,
    )
}

/// Builds a simulated network with a star topology around bot 0, in which the last bot is
/// Byzantine.
fn star(seed: u64, count: usize, attack: Attack) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let mut bots: Vec<BotRef> = (1..count).map(|_| net.add_bot(config(count))).collect();
    bots.push(net.add_adversary(config(count), attack));
    for bot in &bots[1..] {
        net.dial(*bot, bots[0]);
    }
    net.run_for(5 * SECOND);
    (net, bots)
}

fn close_reasons(net: &Network, bot: BotRef) -> Vec<CloseReason> {
    let reason = |(_, event): &(Instant, Event)| match event {
        Event::LinkDown { reason, .. } => Some(*reason),
        _ => None,
    };
    net.events(bot).iter().filter_map(reason).collect()
}

fn pair(seed: u64) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let bots = net.add_members("test", 2);
    net.dial(bots[1], bots[0]);
    net.run_for(5 * SECOND);
    (net, bots)
}

#[test]
fn simulated_crash_happens_at_requested_fault_point() {
    for (point, next) in [
        (FaultPoint::Now, 2),
        // The lost post was never durable or sent, so its sequence number is reused.
        (FaultPoint::BeforePersist, 2),
        (FaultPoint::AfterPersist, 3),
    ] {
        let (mut net, bots) = pair(1);
        net.publish(bots[1], b"first").expect("publish succeeds");
        net.run_for(SECOND);
        net.crash_at(bots[1], point);
        if point != FaultPoint::Now {
            let _ = net.publish(bots[1], b"lost");
            net.run_for(SECOND);
        }
        assert!(!net.is_up(bots[1]), "{point:?}");
        assert_eq!(net.restart(bots[1]), RestartOutcome::Restored);
        net.dial(bots[1], bots[0]);
        net.run_for(30 * SECOND);
        let id = net.publish(bots[1], b"after").expect("publish succeeds");
        // Allow for the reorder timeout, because the receiver waits for the lost post.
        net.run_for(5 * SECOND);
        assert_eq!(id.seq, next, "{point:?}");
        let bodies: Vec<_> = net.posts(bots[0]).iter().map(|post| post.body()).collect();
        assert_eq!(bodies, [&b"first"[..], b"after"], "{point:?}");
    }
}

#[test]
fn torn_disk_write_is_detected_and_resets_post_sequence_numbers() {
    let (mut net, bots) = pair(2);
    let before = net.publish(bots[1], b"first").expect("publish succeeds");
    net.run_for(SECOND);
    net.crash_at(bots[1], FaultPoint::TornWrite);
    net.publish(bots[1], b"lost").expect("publish succeeds");
    net.run_for(SECOND);
    assert_eq!(
        net.restart(bots[1]),
        RestartOutcome::StateDiscarded(RestoreError::Corrupted("posts/counter".into()).into())
    );
    net.dial(bots[1], bots[0]);
    net.run_for(30 * SECOND);
    let after = net.publish(bots[1], b"after").expect("publish succeeds");
    net.run_for(SECOND);
    assert!(after.incarnation != before.incarnation && after.seq == 1);
    assert_eq!(net.posts(bots[0]).len(), 2);
}

/// Builds two linked bots that replicate the last-writer-wins namespace `facts`.
fn replicating_pair(seed: u64) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let config = config(2).with_data(Quota::default());
    let bots = vec![net.add_bot(config.clone()), net.add_bot(config)];
    net.dial(bots[1], bots[0]);
    net.run_for(5 * SECOND);
    (net, bots)
}

fn put(net: &mut Network, bot: BotRef, key: &str) {
    net.with_node(bot, |node, now| {
        node.put(now, Namespace::map("facts"), key, "text", None)
    })
    .expect("put succeeds");
}

fn entries(net: &Network, bot: BotRef) -> usize {
    net.node(bot)
        .data()
        .expect("replication is enabled")
        .scan(UnixMillis(0), Namespace::map("facts"), "", None)
        .count()
}

#[test]
fn graceful_stop_flushes_pending_writes() {
    let (mut net, bots) = replicating_pair(17);
    put(&mut net, bots[0], "old");
    net.run_for(SECOND);
    put(&mut net, bots[0], "new");
    net.stop(bots[0]);
    assert_eq!(net.restart(bots[0]), RestartOutcome::Restored);
    assert_eq!(entries(&net, bots[0]), 2);
}

#[test]
fn wall_clock_is_set_on_restart_and_resume() {
    let (mut net, bots) = replicating_pair(18);
    net.set_clock_offset(bots[1], -3_600_000);
    net.crash(bots[1]);
    net.run_for(1_200 * SECOND);
    net.set_clock_offset(bots[1], 0);
    net.restart(bots[1]);
    net.dial(bots[1], bots[0]);
    net.run_for(5 * SECOND);
    put(&mut net, bots[0], "after a start");
    net.run_for(5 * SECOND);
    assert_eq!(
        entries(&net, bots[1]),
        1,
        "with a stale wall clock the entry would be deferred"
    );
    net.set_clock_offset(bots[1], -3_600_000);
    net.pause(bots[1], 10 * SECOND);
    net.set_clock_offset(bots[1], 0);
    net.run_for(11 * SECOND);
    put(&mut net, bots[0], "after a sleep");
    net.run_for(5 * SECOND);
    assert_eq!(entries(&net, bots[1]), 2);
}

#[test]
fn one_way_network_block_delays_delivery_until_lifted() {
    let (mut net, bots) = pair(3);
    net.set_blocked(bots[0], bots[1], true);
    net.publish(bots[0], b"waits").expect("publish succeeds");
    net.publish(bots[1], b"goes").expect("publish succeeds");
    net.run_for(SECOND);
    assert_eq!((net.posts(bots[0]).len(), net.posts(bots[1]).len()), (1, 0));
    net.set_blocked(bots[0], bots[1], false);
    net.run_for(SECOND);
    assert_eq!(net.posts(bots[1]).len(), 1);
    assert_eq!(close_reasons(&net, bots[1]), []);
}

#[test]
fn links_survive_short_host_suspension_but_not_long_one() {
    let (mut net, bots) = pair(4);
    net.pause(bots[1], 20 * SECOND);
    net.publish(bots[0], b"meanwhile")
        .expect("publish succeeds");
    net.run_for(19 * SECOND);
    assert_eq!(net.posts(bots[1]), []);
    net.run_for(2 * SECOND);
    assert_eq!(net.posts(bots[1]).len(), 1);
    assert_eq!(
        (close_reasons(&net, bots[0]), close_reasons(&net, bots[1])),
        (vec![], vec![])
    );
    net.pause(bots[1], 3600 * SECOND);
    net.run_for(3700 * SECOND);
    assert_eq!(
        close_reasons(&net, bots[0]),
        [PeerError::IdleTimeout.into()]
    );
    assert_eq!(
        net.peers(bots[0]),
        [net.id(bots[1])],
        "the link must be restored"
    );
}

#[test]
fn links_recover_from_clock_jumps_and_drift() {
    let (mut net, bots) = pair(5);
    for ms in [3_600_000, -3_600_000, 10_000, -1] {
        net.jump_clock(bots[0], ms);
        net.run_for(60 * SECOND);
        net.jump_clock(bots[1], ms);
        net.run_for(60 * SECOND);
    }
    net.set_drift(bots[0], 100_000);
    net.set_drift(bots[1], -100_000);
    net.run_for(3600 * SECOND);
    assert_eq!(net.peers(bots[0]), [net.id(bots[1])]);
    net.publish(bots[0], b"still here")
        .expect("publish succeeds");
    net.run_for(SECOND);
    assert_eq!(net.posts(bots[1]).len(), 1);
    // A backward step of an hour delays the timers by as much, so the link may time out.
    assert!(
        close_reasons(&net, bots[1]).len() <= 2,
        "{:?}",
        close_reasons(&net, bots[1])
    );
}

#[test]
fn bandwidth_limit_delays_delivery() {
    let mut net = Network::new(6);
    let mut path = PathConfig::default();
    path.bytes_per_second = Some(1_000);
    net.set_default_path(path);
    let bots = net.add_members("test", 2);
    net.dial(bots[1], bots[0]);
    net.run_for(10 * SECOND);
    net.publish(bots[1], &[7; 5_000]).expect("publish succeeds");
    net.run_for(4 * SECOND);
    assert_eq!(net.posts(bots[0]), []);
    net.run_for(2 * SECOND);
    assert_eq!(net.posts(bots[0]).len(), 1);
}

#[test]
fn each_bot_delivers_only_one_of_two_conflicting_posts_with_same_id() {
    let (mut net, bots) = star(7, 4, Attack::Equivocator);
    net.dial(bots[3], bots[1]);
    net.run_for(5 * SECOND);
    net.publish(bots[3], b"original").expect("publish succeeds");
    net.run_for(SECOND);
    let versions: BTreeSet<_> = bots[..3]
        .iter()
        .flat_map(|bot| net.posts(*bot))
        .map(|post| post.body())
        .collect();
    assert_eq!(versions.len(), 2);
    for bot in &bots[..3] {
        assert_eq!(net.posts(*bot).len(), 1);
    }
}

#[test]
fn silent_member_hits_idle_timeout() {
    let (mut net, bots) = star(8, 3, Attack::Silent);
    assert!(net.peers(bots[0]).contains(&net.id(bots[2])));
    net.run_for(30 * SECOND);
    assert_eq!(
        close_reasons(&net, bots[0]),
        [PeerError::IdleTimeout.into()]
    );
}

#[test]
fn slow_loris_hits_handshake_timeout() {
    let (mut net, bots) = star(9, 3, Attack::SlowLoris);
    net.run_for(60 * SECOND);
    assert!(!net.peers(bots[0]).contains(&net.id(bots[2])));
    let reasons = close_reasons(&net, bots[0]);
    assert!(
        reasons.len() > 3
            && reasons
                .iter()
                .all(|reason| *reason == PeerError::HandshakeTimeout.into()),
        "{reasons:?}"
    );
}

#[test]
fn replay_and_fast_clock_attacks_do_not_affect_honest_bots() {
    for attack in [Attack::Replayer, Attack::FastClock] {
        let (mut net, bots) = star(10, 4, attack);
        for n in 0..10u8 {
            net.publish(bots[1], &[n]).expect("publish succeeds");
            net.run_for(SECOND);
        }
        net.run_for(20 * SECOND);
        assert_eq!(
            (net.posts(bots[0]).len(), net.posts(bots[2]).len()),
            (10, 10),
            "{attack:?}"
        );
        match attack {
            Attack::Replayer => assert!(
                net.node(bots[0]).stats().broadcast.duplicates > 1_000,
                "the adversary must have replayed posts"
            ),
            _ => assert!(
                close_reasons(&net, bots[0]).len() > 2,
                "the adversary must have timed out repeatedly"
            ),
        }
        assert!(net.peers(bots[0]).contains(&net.id(bots[1])));
    }
}

#[test]
fn selective_forwarding_adversary_drops_posts_it_should_relay() {
    let mut net = Network::new(11);
    let first = net.add_bot(config(3));
    let middle = net.add_adversary(config(3), Attack::SelectiveForwarder { drops_one_in: 1 });
    let last = net.add_bot(config(3));
    net.dial(first, middle);
    net.dial(last, middle);
    net.run_for(5 * SECOND);
    net.publish(first, b"dropped").expect("publish succeeds");
    net.run_for(SECOND);
    assert_eq!(net.posts(last), []);
    net.publish(middle, b"its own").expect("publish succeeds");
    net.run_for(SECOND);
    assert_eq!(net.posts(last).len(), 1);
}

#[test]
fn flooder_is_rate_limited() {
    let mut net = Network::new(12);
    net.set_crypto(InsecureCrypto);
    net.enable_fast_mode();
    let mut hub = config(3);
    hub.limits.link_message_rate.per_second = 100;
    hub.limits.link_message_rate.burst = 100;
    let bots = [
        net.add_bot(hub),
        net.add_bot(config(3)),
        net.add_adversary(
            config(3),
            Attack::Flooder {
                posts_per_second: 5_000,
            },
        ),
    ];
    // An adversary dates its posts in the future, so a bot that has just started may skip them.
    net.run_for(400 * SECOND);
    net.dial(bots[1], bots[0]);
    net.dial(bots[2], bots[0]);
    net.run_for(65 * SECOND);
    net.publish(bots[1], b"mine").expect("publish succeeds");
    net.run_for(SECOND);
    let posts = net.posts(bots[0]);
    assert!(posts.iter().any(|post| post.id().author == net.id(bots[1])));
    assert!(posts.len() < 66 * 100 + 700, "{}", posts.len());
    assert!(posts.len() > 60 * 100, "{}", posts.len());
}

#[test]
fn scripted_adversary_sends_arbitrary_link_layer_record() {
    let (mut net, bots) = star(13, 3, Attack::Scripted);
    let sent = net.with_adversary(bots[2], |adversary, now| {
        let (link, _) = adversary.links().next().expect("an open link");
        adversary.send_record(now, link, &[99, 1, 2, 3])
    });
    assert!(sent);
    net.run_for(SECOND);
    assert_eq!(close_reasons(&net, bots[0]), [PeerError::BadFrame.into()]);
}

/// Forges a post for a test: returns the wire encoding of `post` with a different author, which
/// invalidates the signature.
fn forged(post: &interbot::internal::protocol::broadcast::Post, author: BotId) -> Vec<u8> {
    let (mut bytes, adversary) = (post.message().to_vec(), post.id().author);
    let index = bytes
        .windows(32)
        .position(|part| part == adversary.as_bytes())
        .expect("the post contains its author's id");
    bytes[index..index + 32].copy_from_slice(author.as_bytes());
    bytes
}

#[test]
fn forged_post_closes_link_and_does_not_block_genuine_post_with_same_id() {
    let (mut net, bots) = star(14, 4, Attack::Scripted);
    // Impersonate each of the hub's other peers.
    for author in [bots[1], bots[2]] {
        let author = net.id(author);
        let sent = net.with_adversary(bots[3], |adversary, now| {
            let forged = forged(&adversary.sign(b"not mine", false), author);
            let (link, _) = adversary.links().next().expect("an open link");
            adversary.send_raw(now, link, &forged)
        });
        assert!(sent);
        net.run_for(10 * SECOND);
        assert_eq!(
            net.peers(bots[3]),
            [],
            "the forger must be refused at first"
        );
        net.run_for(1_500 * SECOND);
        assert_eq!(
            net.peers(bots[3]),
            [net.id(bots[0])],
            "the forger must be accepted again later"
        );
    }
    let forgeries = |net: &Network| {
        close_reasons(net, bots[0])
            .into_iter()
            .filter(|reason| *reason == PeerError::BadSignature.into())
            .count()
    };
    assert_eq!(forgeries(&net), 2);
    // Forge the id of a real post that has not reached the hub yet.
    net.publish(bots[1], b"first").expect("publish succeeds");
    net.run_for(SECOND);
    let first = net.posts(bots[2])[0].id();
    net.set_reads_paused(bots[0], bots[1], true);
    net.publish(bots[1], b"a real post")
        .expect("publish succeeds");
    net.run_for(SECOND);
    let received = net
        .posts(bots[3])
        .pop()
        .expect("the first post was delivered");
    assert_eq!(received.id(), first);
    let mut bytes = received.message().to_vec();
    // Give the first post the sequence number of the second.
    let offset = bytes
        .windows(8)
        .position(|part| part == first.seq.to_be_bytes())
        .expect("the post contains its sequence number");
    bytes[offset + 7] += 1;
    let sent = net.with_adversary(bots[3], |adversary, now| {
        let (link, _) = adversary.links().next().expect("an open link");
        adversary.send_raw(now, link, &bytes)
    });
    assert!(sent);
    net.run_for(SECOND);
    assert_eq!(forgeries(&net), 3);
    net.set_reads_paused(bots[0], bots[1], false);
    net.run_for(SECOND);
    for bot in [bots[0], bots[2]] {
        let bodies: Vec<_> = net.posts(bot).iter().map(|post| post.body()).collect();
        assert_eq!(
            bodies,
            [&b"first"[..], b"a real post"],
            "bot {}",
            bot.index()
        );
    }
    assert_eq!(
        close_reasons(&net, bots[2]),
        [],
        "the hub must not forward forged posts"
    );
}

#[test]
fn non_member_is_refused_and_its_posts_are_dropped() {
    // The third of three members is Byzantine, and accepts a link from a non-member.
    let mut net = Network::new(15);
    let honest = [net.add_bot(config(3)), net.add_bot(config(3))];
    let byzantine = net.add_adversary(config(4), Attack::Scripted);
    let non_member = net.add_adversary(config(4), Attack::Scripted);
    net.dial(honest[1], honest[0]);
    net.dial(byzantine, honest[0]);
    net.dial(non_member, honest[0]);
    net.dial(non_member, byzantine);
    net.run_for(12 * SECOND);
    assert_eq!(
        close_reasons(&net, honest[0]),
        [CloseReason::Local(CloseCode::UnknownMember); 3],
        "the non-member redials every 5 s"
    );
    assert_eq!(
        (net.peers(non_member), net.peers(honest[0]).len()),
        (vec![net.id(byzantine)], 2)
    );
    let expected = CloseReason::Peer {
        code: CloseCode::UnknownMember,
        retry_after: Duration::ZERO,
    };
    assert_eq!(close_reasons(&net, non_member), [expected; 3]);
    net.publish(honest[1], b"for members")
        .expect("publish succeeds");
    net.publish(non_member, b"let me in")
        .expect("publish succeeds");
    net.run_for(SECOND);
    assert_eq!(
        net.posts(byzantine).len(),
        2,
        "the Byzantine member must receive both posts"
    );
    assert_eq!(
        (net.posts(honest[0]).len(), net.posts(honest[1]).len()),
        (1, 0)
    );
    assert_eq!(net.node(honest[0]).stats().broadcast.non_members, 1);
    assert!(
        net.peers(honest[0]).contains(&net.id(byzantine)),
        "forwarding a non-member's post must not close the link"
    );
}

#[test]
fn mutual_dials_leave_one_link_per_pair_after_faults() {
    let pairs = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
    for seed in 0..10 {
        let mut net = Network::new(200 + seed);
        let bots = net.add_members("test", 3);
        for (from, to) in pairs {
            net.dial(bots[from], bots[to]);
            net.run_for(Duration::from_millis(seed * 3));
        }
        // Simultaneous dials must be resolved directly. No retry happens this early.
        net.run_for(SECOND / 4);
        for bot in &bots {
            assert_eq!(net.peers(*bot).len(), 2, "seed {seed}, bot {}", bot.index());
        }
        net.run_for(30 * SECOND);
        let crashed = bots[usize::try_from(seed).expect("seed fits in usize") % 3];
        net.crash(crashed);
        net.run_for(Duration::from_millis(seed * 700));
        net.restart(crashed);
        for (from, to) in pairs.into_iter().filter(|(from, _)| bots[*from] == crashed) {
            net.dial(bots[from], bots[to]);
        }
        net.partition(&[&bots[..1]]);
        net.run_for(40 * SECOND);
        net.heal();
        net.run_for(300 * SECOND);
        for bot in &bots {
            let links: Vec<_> = net.node(*bot).links().collect();
            assert_eq!(
                links.len(),
                2,
                "seed {seed}, bot {}: {links:?}",
                bot.index()
            );
            assert_eq!(
                net.peers(*bot).into_iter().collect::<BTreeSet<_>>().len(),
                2,
                "seed {seed}"
            );
            net.publish(*bot, b"once").expect("publish succeeds");
        }
        net.run_for(SECOND);
        for bot in &bots {
            assert_eq!(net.posts(*bot).len(), 2, "seed {seed}");
        }
    }
}

#[test]
fn example_simulation_scenarios_pass_and_injected_bug_is_found() {
    let mut names = Vec::new();
    for file in std::fs::read_dir(Path::new(crate::ROOT).join("tests/scenarios"))
        .expect("scenario directory exists")
        .flatten()
    {
        let text = std::fs::read_to_string(file.path()).expect("readable file");
        let scenario: Scenario = json::parse(&text).expect("scenario parses");
        let name = file.file_name().into_string().expect("UTF-8 file name");
        if name == "injected_bug.json" {
            let seed = (1..100).find(|seed| {
                !scenario
                    .run(*seed)
                    .expect("valid scenario")
                    .violations
                    .is_empty()
            });
            let seed = seed.expect("the injected bug is found within 100 seeds");
            let shrunk = scenario
                .shrink(seed, &scenario.generate_schedule(seed))
                .expect("valid scenario");
            assert!(shrunk.steps.len() <= 6, "{shrunk:?}");
            let run = scenario
                .run_schedule(seed, &shrunk, |_| {})
                .expect("valid scenario");
            assert_eq!(
                run.violations.first().map(|violation| violation.invariant),
                Some(Invariant::AtMostOnce)
            );
        } else {
            for seed in 1..=2 {
                let run = scenario.run(seed).expect("valid scenario");
                assert_eq!(run.violations, [], "{name}, seed {seed}");
                assert!(run.stats.delivered > 0, "{name}");
            }
            names.push(name);
        }
    }
    names.sort();
    let shipped = [
        "clock_jump",
        "clock_offsets",
        "cold_start",
        "crash_storm",
        "equivocation",
        "flood",
        "forged_heads",
        "host_pauses",
        "link_resets",
        "mass_crash_33_percent",
        "mass_crash_50_percent",
        "mass_crash_80_percent",
        "one_way_partitions",
        "partition_and_heal",
        "rolling_restarts",
        "withholding_parents",
    ];
    assert_eq!(names, shipped.map(|name| format!("{name}.json")));
}

#[test]
fn simulator_detects_violations_of_post_delivery_invariants() {
    // An adversary in the middle of the chain withholds all posts from both ends.
    let mut scenario = Scenario::new(3);
    scenario.topology = SimTopology::Chain;
    scenario.settle_seconds = 10;
    scenario.adversaries = vec![AdversarySpec::new(
        1,
        Attack::SelectiveForwarder { drops_one_in: 1 },
    )];
    scenario.invariants = vec![Invariant::CompleteDelivery];
    let run = scenario.run(1).expect("valid scenario");
    assert!(
        run.violations
            .iter()
            .all(|violation| violation.invariant == Invariant::CompleteDelivery)
            && run.violations.len() == 2
    );
    // The root is down for so long that its children back off, and there is no time to settle.
    let mut scenario = Scenario::new(4);
    scenario.seconds = 3_600;
    scenario.settle_seconds = 0;
    scenario.schedule.steps = vec![TimedStep {
        at_ms: 20_000,
        step: ScheduleStep::Crash {
            bot: 0,
            point: FaultPoint::Now,
        },
    }];
    scenario.invariants = vec![Invariant::Recovers];
    let violations = scenario.run(1).expect("valid scenario").violations;
    assert!(
        !violations.is_empty()
            && violations
                .iter()
                .all(|violation| violation.invariant == Invariant::Recovers),
        "{violations:?}"
    );
}

/// Simulates nine honest bots and the given adversaries with a self-organising overlay, and asserts
/// that all overlay invariants hold.
fn run_overlay_scenario(
    topology: SimTopology,
    adversaries: &[Attack],
    steps: &[TimedStep],
) -> RunReport {
    let mut scenario = Scenario::new(9 + adversaries.len());
    scenario.posts = Some(PostWorkload::new(300, 100));
    scenario.topology = topology;
    scenario.seconds = 120;
    scenario.settle_seconds = 60;
    scenario.adversaries = adversaries
        .iter()
        .enumerate()
        .map(|(index, attack)| AdversarySpec::new(9 + index, *attack))
        .collect();
    scenario.schedule.steps = steps.to_vec();
    scenario.invariants.extend([
        Invariant::CompleteDelivery,
        Invariant::HeadsConverge,
        Invariant::SingleRoot,
        Invariant::BoundedDegree,
    ]);
    let run = scenario.run(1).expect("valid scenario");
    assert_eq!(run.violations, [], "{adversaries:?}");
    run
}

#[test]
fn simulator_detects_violations_of_overlay_invariants() {
    let violated = |scenario: &Scenario| -> BTreeSet<Invariant> {
        scenario
            .run(1)
            .expect("valid scenario")
            .violations
            .iter()
            .map(|violation| violation.invariant)
            .collect()
    };
    // With ten minutes of latency, no handshake completes.
    let mut scenario = Scenario::new(3);
    scenario.topology = SimTopology::Hub;
    scenario.settle_seconds = 0;
    scenario.path.latency = Latency::Fixed { ms: 600_000 };
    scenario.invariants = vec![
        Invariant::HeadsConverge,
        Invariant::SingleRoot,
        Invariant::BoundedDegree,
    ];
    assert_eq!(
        violated(&scenario),
        [Invariant::HeadsConverge, Invariant::SingleRoot].into()
    );
    // The centre of a star is linked to all 19 other bots.
    let mut scenario = Scenario::new(20);
    scenario.topology = SimTopology::Star;
    scenario.settle_seconds = 0;
    scenario.invariants = vec![Invariant::BoundedDegree];
    assert_eq!(violated(&scenario), [Invariant::BoundedDegree].into());
}

#[test]
fn signed_status_reports_are_accepted_despite_wrong_sender_clock() {
    let run = run_overlay_scenario(
        SimTopology::PeerToPeer,
        &[
            Attack::HeadForger,
            Attack::ClockOffset { days: 2 },
            Attack::ClockOffset { days: -700 },
        ],
        &[],
    );
    for bot in run.net.bots().take(9) {
        let heads = run.net.node(bot).heads();
        let is_known = |index| heads.get(&Network::identity_of(index).id()).is_some();
        assert_eq!([9, 10, 11].map(is_known), [true; 3], "bot {}", bot.index());
    }
    let mut bots = run.net.bots().take(9);
    let closed_for_forgery =
        |bot| close_reasons(&run.net, bot).contains(&PeerError::BadSignature.into());
    assert!(
        bots.any(closed_for_forgery),
        "a forged HEAD must close a link"
    );
}

#[test]
fn bot_is_notified_if_another_bot_uses_its_identity_key() {
    let kinds = [
        ScheduleStep::Stop { bot: 9 },
        ScheduleStep::Restart { bot: 9 },
    ];
    let steps = kinds.map(|step| TimedStep { at_ms: 1_000, step });
    let run = run_overlay_scenario(
        SimTopology::PeerToPeer,
        &[Attack::DuplicateIdentity { of: 4 }],
        &steps,
    );
    let detections = |bot: BotRef| {
        let is_match = |event: &Event| match event {
            Event::Head(event) => matches!(**event, HeadEvent::DuplicateIdentity { .. }),
            _ => false,
        };
        run.net
            .events(bot)
            .iter()
            .filter(|(_, event)| is_match(event))
            .count()
    };
    let detections: Vec<usize> = run.net.bots().take(9).map(detections).collect();
    assert_eq!(detections, [0, 0, 0, 0, 1, 0, 0, 0, 0]);
    assert!(
        !run.net.peers(BotRef::from_index(9)).is_empty(),
        "the clone must be able to link too"
    );
}

#[test]
fn idle_spanning_tree_overlay_rarely_opens_new_links() {
    let mut quiet = Scenario::new(25);
    quiet.topology = SimTopology::Hub;
    quiet.seconds = 7_200;
    quiet.posts = None;
    let run = quiet.run(1).expect("valid scenario");
    assert_eq!(run.violations, []);
    let dialled = |bot: BotRef| {
        let is_late = |index: &Instant| run.net.now().since(*index) < 3_600 * SECOND;
        let is_match = |event: &Event| {
            matches!(
                event,
                Event::LinkUp {
                    side: Side::Client,
                    ..
                }
            )
        };
        run.net
            .events(bot)
            .iter()
            .filter(|(index, event)| is_late(index) && is_match(event))
            .count()
    };
    let dialled: Vec<usize> = run.net.bots().map(dialled).collect();
    // One discovery link every 4 minutes, plus eclipse checks, because no posts arrive.
    assert!(
        dialled.iter().all(|links| (10..=25).contains(links)),
        "{dialled:?}"
    );
}

#[test]
fn sybil_dials_are_refused_without_displacing_members() {
    let run = run_overlay_scenario(SimTopology::Hub, &[Attack::Sybil { links: 20 }], &[]);
    assert!(run.net.peers(BotRef::from_index(9)).is_empty());
    let refused = |bot| {
        close_reasons(&run.net, bot)
            .iter()
            .filter(|reason| **reason == CloseReason::Local(CloseCode::UnknownMember))
            .count()
    };
    assert!(run.net.bots().take(9).map(refused).sum::<usize>() > 200);
}

#[test]
fn flooder_in_overlay_does_not_prevent_delivery() {
    for topology in [SimTopology::Hub, SimTopology::PeerToPeer] {
        run_overlay_scenario(
            topology,
            &[Attack::Flooder {
                posts_per_second: 200,
            }],
            &[],
        );
    }
}

#[test]
fn tree_parent_that_withholds_posts_is_penalized_and_replaced() {
    for drops_one_in in [1, 2] {
        let run = run_overlay_scenario(
            SimTopology::Hub,
            &[Attack::SelectiveForwarder { drops_one_in }; 2],
            &[],
        );
        let adversaries = [9, 10].map(|index| Network::identity_of(index).id());
        let mut penalized = 0;
        for overlay in run
            .net
            .bots()
            .take(9)
            .filter_map(|bot| run.net.node(bot).overlay())
        {
            assert!(
                overlay.penalized().all(|peer| adversaries.contains(&peer)),
                "an honest bot was penalized"
            );
            assert!(
                overlay
                    .parent()
                    .is_none_or(|parent| !adversaries.contains(&parent)),
                "a bot kept an adversary as its parent"
            );
            penalized += overlay.penalized().count();
        }
        assert!(penalized > 0, "no adversary was penalized");
    }
}

#[test]
fn scenario_validation_error_reports_field_and_violated_constraint() {
    let error_for = |change: fn(&mut Scenario)| {
        let mut scenario = Scenario::new(5);
        change(&mut scenario);
        scenario.run(1).expect_err("invalid scenario").to_string()
    };
    assert_eq!(
        error_for(|s| s.bots = 0),
        "invalid `bots` (0): must be between 1 and 1000000"
    );
    assert_eq!(
        error_for(|s| s.seconds = u64::MAX),
        "invalid `seconds` (18446744073709551615): must be between 1 and 31622400"
    );
    assert_eq!(
        error_for(|s| s.adversaries = vec![AdversarySpec::new(7, Attack::Silent)]),
        "invalid `adversaries[0].bot` (7): must be between 0 and 4"
    );
    let duplicate = error_for(|s| s.adversaries = vec![AdversarySpec::new(1, Attack::Silent); 2]);
    assert_eq!(
        duplicate,
        "invalid `adversaries[1].bot` (1): the bot is listed twice"
    );
    assert_eq!(
        error_for(|s| s.path.latency = Latency::Uniform {
            min_ms: 9,
            max_ms: 3
        }),
        "invalid `path.latency` (Uniform { min_ms: 9, max_ms: 3 }): \
         `min_ms` must not exceed `max_ms`"
    );
    let too_many_lost_keys = |s: &mut Scenario| {
        let mut voting = VotingConfig::default();
        voting.applicants = 1;
        voting.lost_keys = 2;
        s.voting = Some(voting);
        s.topology = SimTopology::Hub;
    };
    assert_eq!(
        error_for(too_many_lost_keys),
        "invalid `voting.lost_keys` (2): must be between 0 and 1"
    );
    let in_a_star = |s: &mut Scenario| {
        s.voting = Some(VotingConfig::default());
        s.topology = SimTopology::Star;
    };
    assert_eq!(
        error_for(in_a_star),
        "invalid `topology` (Star): voting requires `hub` or `peer_to_peer`"
    );
    assert_eq!(
        error_for(|s| s.schedule.steps.push(TimedStep {
            at_ms: 0,
            step: ScheduleStep::Restart { bot: 5 }
        })),
        "invalid `schedule[0].do.bot` (5): must be between 0 and 4"
    );
    let unknown = json::parse::<Scenario>(
        r#"{"bots":3,"topology":"star","seconds":1,"invariants":[],"botts":1}"#,
    );
    assert!(
        unknown
            .expect_err("invalid scenario")
            .starts_with("`botts`: unknown field `botts`, expected one of `description`")
    );
}

#[test]
fn json_type_error_names_key_and_expected_type() {
    let error_for = |key: &str, value: &str| {
        let mut json = serde_json::to_value(Scenario::new(3)).expect("scenario serialises");
        json[key] = serde_json::from_str(value).expect("valid JSON");
        let error = json::parse::<Scenario>(&json.to_string()).expect_err("invalid scenario");
        error
            .rsplit_once(" at line 1 column ")
            .expect("the error has a position")
            .0
            .to_string()
    };
    for (key, value, expected) in [
        (
            "bots",
            "-1",
            "`bots`: invalid value: integer `-1`, expected a whole number, 0 or more",
        ),
        (
            "bots",
            "null",
            "`bots`: invalid type: null, expected a whole number, 0 or more",
        ),
        (
            "posts",
            "3",
            "`posts`: invalid type: integer `3`, expected an object in { }",
        ),
        (
            "faults",
            r#"{"crashes":1e3}"#,
            "`faults.crashes`: invalid type: floating point `1000.0`, expected a whole number from \
             0 to 4294967295",
        ),
        (
            "topology",
            "7",
            "`topology`: expected a name in quotes, or an object in { }",
        ),
        (
            "adversaries",
            "{}",
            "`adversaries`: invalid type: map, expected a list in [ ]",
        ),
        (
            "real_crypto",
            "1",
            "`real_crypto`: invalid type: integer `1`, expected true or false",
        ),
        (
            "schedule",
            r#"[{"at_ms":1,"do":{"jump_clock":{"bot":0,"ms":"x"}}}]"#,
            r#"`schedule[0].do.jump_clock.ms`: invalid type: string "x", expected a whole number"#,
        ),
        (
            "invariants",
            r#"["often"]"#,
            "`invariants[0]`: unknown variant `often`, expected one of `at_most_once`, \
             `fifo_order`",
        ),
    ] {
        let message = error_for(key, value);
        assert!(message.starts_with(expected), "{message}");
        assert!(
            !["usize", "u32", "u64", "i32", "i64", "struct"]
                .iter()
                .any(|name| message.contains(name)),
            "{message}"
        );
    }
    assert_eq!(
        json::parse::<Scenario>("{").expect_err("invalid scenario"),
        "EOF while parsing an object at line 1 column 1"
    );
}

#[test]
fn scenario_whose_invariants_would_pass_vacuously_is_rejected() {
    let error_for = |change: fn(&mut Scenario)| {
        let mut scenario = Scenario::new(3);
        change(&mut scenario);
        scenario
            .validate()
            .expect_err("invalid scenario")
            .to_string()
    };
    assert_eq!(
        error_for(|s| s.invariants.clear()),
        "invalid `invariants` (empty): at least one invariant is required"
    );
    let all_adversaries = |s: &mut Scenario| {
        s.adversaries = (0..3)
            .map(|bot| AdversarySpec::new(bot, Attack::Silent))
            .collect()
    };
    assert!(
        error_for(all_adversaries)
            .starts_with("invalid `adversaries` (3): at least one bot must be honest")
    );
}

#[test]
fn scenario_step_with_out_of_range_value_is_rejected() {
    let error_for = |step: ScheduleStep| {
        let mut scenario = Scenario::new(3);
        scenario.schedule.steps.push(TimedStep { at_ms: 1, step });
        scenario.validate().err().map(|error| error.to_string())
    };
    let year = 366 * 24 * 3_600_000;
    for (good, bad, expected) in [
        (
            ScheduleStep::JumpClock { bot: 1, ms: year },
            ScheduleStep::JumpClock {
                bot: 1,
                ms: i64::MAX,
            },
            "do.jump_clock.ms` (9223372036854775807)",
        ),
        (
            ScheduleStep::JumpClock { bot: 1, ms: -year },
            ScheduleStep::JumpClock {
                bot: 1,
                ms: i64::MIN,
            },
            "must be between -31622400000 and",
        ),
        (
            ScheduleStep::SetDrift {
                bot: 1,
                ppm: 900_000,
            },
            ScheduleStep::SetDrift {
                bot: 1,
                ppm: i32::MIN,
            },
            "do.set_drift.ppm` (-2147483648)",
        ),
        (
            ScheduleStep::Pause { bot: 1, ms: 5 },
            ScheduleStep::Pause {
                bot: 1,
                ms: u64::MAX,
            },
            "do.pause.ms` (18446744073709551615)",
        ),
        (
            ScheduleStep::SetDiskLatency { ms: 60_000 },
            ScheduleStep::SetDiskLatency { ms: 60_001 },
            "do.set_disk_latency.ms` (60001): must be between 0 and 60000",
        ),
        (
            ScheduleStep::Block { from: 1, to: 2 },
            ScheduleStep::Block { from: 1, to: 1 },
            "do.block.to` (1): must differ from `from`",
        ),
        (
            ScheduleStep::Partition {
                partitions: vec![vec![0], vec![1]],
            },
            ScheduleStep::Partition {
                partitions: vec![vec![0], vec![0, 1]],
            },
            "do.partition` (0): the bot is listed twice",
        ),
    ] {
        assert_eq!(error_for(good), None);
        let message = error_for(bad).expect("the step is rejected");
        assert!(message.contains(expected), "{message}");
    }
    let mut flood = Scenario::new(3);
    flood.adversaries.push(AdversarySpec::new(
        2,
        Attack::Flooder {
            posts_per_second: 0,
        },
    ));
    let message = flood
        .validate()
        .expect_err("a rate of 0 is rejected")
        .to_string();
    assert_eq!(
        message,
        "invalid `adversaries[0].attack.flooder.posts_per_second` (0): must be between 1 and 10000"
    );
}

#[test]
fn panic_in_simulation_is_reported_as_violation_and_shrunk() {
    let mut json = serde_json::to_value(Scenario::new(3)).expect("scenario serialises");
    json["injected_bug"] = "panic".into();
    let scenario: Scenario = json::parse(&json.to_string()).expect("scenario parses");
    let schedule = scenario.generate_schedule(1);
    let run = scenario
        .run_schedule(1, &schedule, |net| net.enable_log())
        .expect("valid scenario");
    let [violation] = &run.violations[..] else {
        panic!("{:?}", run.violations)
    };
    assert_eq!(violation.invariant, Invariant::NoPanic);
    let message = &violation.message;
    assert!(
        message.contains("runner.rs:") && message.ends_with(": injected panic"),
        "{message}"
    );
    assert_eq!(
        scenario
            .shrink(1, &schedule)
            .expect("valid scenario")
            .steps
            .len(),
        3
    );
}

#[test]
fn host_with_overlapping_suspensions_resumes_when_last_one_ends() {
    let (mut net, bots) = pair(3);
    net.pause(bots[1], 5 * SECOND);
    net.run_for(SECOND);
    net.pause(bots[1], 8 * SECOND);
    net.publish(bots[0], b"hello").expect("publish succeeds");
    net.run_for(6 * SECOND);
    assert_eq!(net.posts(bots[1]).len(), 0, "paused until the ninth second");
    net.run_for(4 * SECOND);
    assert_eq!(net.posts(bots[1]).len(), 1);
}

#[test]
fn simulation_of_fifty_bots_with_faults_is_deterministic() {
    let mut scenario = Scenario::new(50);
    scenario.faults.crashes = 10;
    scenario.faults.partitions = 2;
    scenario.faults.blocks = 2;
    scenario.faults.pauses = 3;
    scenario.faults.clock_jumps = 3;
    scenario.faults.drifts = 3;
    scenario.adversaries = vec![
        AdversarySpec::new(49, Attack::Replayer),
        AdversarySpec::new(48, Attack::FastClock),
        AdversarySpec::new(47, Attack::Equivocator),
    ];
    scenario.settle_seconds = 300;
    let run = |seed| {
        let run = scenario.run(seed).expect("valid scenario");
        let events: Vec<_> = run
            .net
            .bots()
            .flat_map(|bot| run.net.events(bot).to_vec())
            .collect();
        (run.stats, format!("{events:?}"))
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1).1, run(2).1);
}

#[test]
fn handshake_diagram_in_manual_matches_simulation() {
    let mut net = Network::new(1);
    net.enable_fast_mode();
    net.enable_log();
    let bots = net.add_members("manual", 2);
    net.dial(bots[1], bots[0]);
    net.run_for(SECOND);
    let diagram = net.mermaid("", ..);
    for flight in ["CONNECT, 91 B", "CONNECT+ACK, 225 B", "ACK + RECORD, 213 B"] {
        assert!(diagram.contains(flight), "{diagram}");
    }
    let file = Path::new(crate::ROOT).join("src/manual/protocol.md");
    let page = std::fs::read_to_string(&file).expect("the manual is readable");
    let (before, rest) = page
        .split_once("```mermaid\n")
        .expect("the manual has a diagram");
    let (documented, after) = rest.split_once("```").expect("the diagram is terminated");
    if std::env::var_os("INTERBOT_WRITE_GOLDEN").is_some() {
        std::fs::write(file, format!("{before}```mermaid\n{diagram}```{after}"))
            .expect("the manual can be written");
    } else {
        assert_eq!(
            documented, diagram,
            "stale: run this test with INTERBOT_WRITE_GOLDEN=1"
        );
    }
}

fn any_step() -> impl Strategy<Value = ScheduleStep> {
    let point = prop_oneof![
        Just(FaultPoint::Now),
        Just(FaultPoint::BeforePersist),
        Just(FaultPoint::AfterPersist),
        Just(FaultPoint::TornWrite)
    ];
    let bot = || 0..6usize;
    let publish =
        (bot(), 0..2_000usize).prop_map(|(bot, bytes)| ScheduleStep::Publish { bot, bytes });
    let crash = (bot(), point).prop_map(|(bot, point)| ScheduleStep::Crash { bot, point });
    let partition =
        proptest::sample::subsequence(vec![0, 1, 2, 3, 4, 5], 0..6).prop_map(|partition| {
            ScheduleStep::Partition {
                partitions: vec![partition],
            }
        });
    let block = (bot(), 1..6usize).prop_map(|(from, by)| ScheduleStep::Block {
        from,
        to: (from + by) % 6,
    });
    let jump =
        (bot(), -300_000..3_600_000i64).prop_map(|(bot, ms)| ScheduleStep::JumpClock { bot, ms });
    let drift =
        (bot(), -100_000..100_000i32).prop_map(|(bot, ppm)| ScheduleStep::SetDrift { bot, ppm });
    prop_oneof![
        4 => publish,
        2 => crash,
        2 => bot().prop_map(|bot| ScheduleStep::Restart { bot }),
        1 => bot().prop_map(|bot| ScheduleStep::Stop { bot }),
        1 => partition,
        1 => block,
        1 => Just(ScheduleStep::Heal),
        1 => (bot(), 0..90_000u64).prop_map(|(bot, ms)| ScheduleStep::Pause { bot, ms }),
        1 => jump,
        1 => drift,
    ]
}

fn any_timed_step() -> impl Strategy<Value = TimedStep> {
    (0..120_000u64, any_step()).prop_map(|(at_ms, step)| TimedStep { at_ms, step })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn default_invariants_hold_under_random_fault_schedules(
        seed in 0..1_000u64,
        steps in proptest::collection::vec(any_timed_step(), 0..60),
        ring: bool,
    ) {
        let mut scenario = Scenario::new(6);
        if ring {
            scenario.topology = SimTopology::Ring;
        }
        // Clocks that stepped back need time to catch up.
        scenario.seconds = 120;
        scenario.settle_seconds = 4 * 3600;
        scenario.posts = None;
        let mut schedule = Schedule { steps };
        schedule.sort();
        let run = scenario.run_schedule(seed, &schedule, |_| {}).expect("valid schedule");
        prop_assert_eq!(run.violations, []);
    }
}
