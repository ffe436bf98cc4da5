//! Tests of `Network`: each of its faults and adversaries has the effect that it claims.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use interbot::api::{self, ErrorKind, WarningKind};
use interbot::internal::node::Event;
use interbot::internal::protocol::broadcast::Post;
use interbot::link::{CloseCode, CloseReason, PeerError, Side};
use interbot::sim::{Attack, BotRef, FaultPoint, Network, PathConfig, RestartOutcome};
use interbot::{Action, BotId, Instant, Monitor, Options, Output};

const SECOND: Duration = Duration::from_secs(1);

/// Keeps the overlay from adding links to those that a test dials.
fn unlisted(options: &mut Options) {
    options.addresses.clear();
}

/// Gives a bot the address of one earlier bot, as the only one that it knows at first.
fn add_contact(options: &mut Options) {
    let index: usize = options.addresses[0]
        .parse()
        .expect("the address is the index");
    let contact = index.saturating_sub(1);
    if contact != index {
        options
            .peers
            .push((Network::identity_of(contact).id(), contact.to_string()));
    }
}

/// Builds a star around bot 0, in which the last bot is Byzantine.
fn star(seed: u64, count: usize, attack: Attack) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let attack = |index| (index == count - 1).then_some(attack);
    let bots = net.open_fixed_with("test", count, attack, unlisted);
    for bot in &bots[1..] {
        net.dial(*bot, bots[0]);
    }
    net.run_for(5 * SECOND);
    (net, bots)
}

fn pair(seed: u64) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(seed);
    let bots = net.open_fixed("test", 2, unlisted);
    net.dial(bots[1], bots[0]);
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

#[test]
fn simulated_crash_happens_at_requested_fault_point() {
    // The next write is the cursor for the second post. It is lost if only the cursor survives.
    for (point, expected) in [
        (FaultPoint::Now, &[1, 2, 3][..]),
        (FaultPoint::BeforePersist, &[1, 2, 3]),
        (FaultPoint::AfterPersist, &[1, 3]),
    ] {
        let (mut net, bots) = pair(1);
        net.publish(bots[0], b"first");
        net.run_for(SECOND);
        net.crash_at(bots[1], point);
        net.publish(bots[0], b"second");
        net.run_for(SECOND);
        assert!(!net.is_up(bots[1]), "{point:?}");
        assert_eq!(net.restart(bots[1]), RestartOutcome::Restored);
        net.run_for(30 * SECOND);
        net.publish(bots[0], b"third");
        net.run_for(SECOND);
        let posts = net.posts(bots[1]);
        let seqs: Vec<_> = posts.iter().map(|post| post.id().seq).collect();
        assert_eq!(seqs, expected, "{point:?}");
    }
}

#[test]
fn torn_disk_write_is_detected_and_resets_post_sequence_numbers() {
    let (mut net, bots) = pair(2);
    net.publish(bots[1], b"first");
    net.run_for(SECOND);
    net.crash_at(bots[1], FaultPoint::TornWrite);
    // The next write is that of the post counter.
    net.run_for(30 * SECOND);
    let RestartOutcome::StateDiscarded(error) = net.restart(bots[1]) else {
        panic!("the torn write was not detected");
    };
    assert_eq!(error.kind, ErrorKind::StorageCorrupted);
    net.dial(bots[1], bots[0]);
    net.run_for(30 * SECOND);
    net.publish(bots[1], b"after");
    net.run_for(SECOND);
    let ids: Vec<_> = net.posts(bots[0]).iter().map(Post::id).collect();
    let [before, after] = ids[..] else {
        panic!("{ids:?}")
    };
    assert!(after.incarnation != before.incarnation && after.seq == 1);
}

fn put(net: &mut Network, bot: BotRef, key: &str) {
    let put = api::Put::new("facts", key, Default::default());
    net.request(bot, put);
}

fn entries(net: &mut Network, bot: BotRef) -> usize {
    let scan = api::Scan::new("facts");
    net.call(bot, scan).expect("the scan is valid").items.len()
}

#[test]
fn graceful_stop_flushes_pending_writes() {
    let (mut net, bots) = pair(17);
    put(&mut net, bots[0], "old");
    net.run_for(SECOND);
    put(&mut net, bots[0], "new");
    net.stop(bots[0]);
    assert_eq!(net.restart(bots[0]), RestartOutcome::Restored);
    assert_eq!(entries(&mut net, bots[0]), 2);
}

#[test]
fn wall_clock_is_set_on_restart_and_resume() {
    let (mut net, bots) = pair(18);
    net.set_clock_offset(bots[1], -3_600_000);
    net.crash(bots[1]);
    net.run_for(1_200 * SECOND);
    net.set_clock_offset(bots[1], 0);
    net.restart(bots[1]);
    net.run_for(5 * SECOND);
    put(&mut net, bots[0], "after a start");
    net.run_for(5 * SECOND);
    assert_eq!(
        entries(&mut net, bots[1]),
        1,
        "with a stale wall clock the entry would be refused"
    );
    net.set_clock_offset(bots[1], -3_600_000);
    net.pause(bots[1], 10 * SECOND);
    net.set_clock_offset(bots[1], 0);
    net.run_for(11 * SECOND);
    put(&mut net, bots[0], "after a sleep");
    net.run_for(5 * SECOND);
    assert_eq!(entries(&mut net, bots[1]), 2);
}

/// Publishes one post of bot 0. After that the link is eager, so a post needs no round trip.
fn make_eager(net: &mut Network, bots: &[BotRef]) {
    net.publish(bots[0], crate::TREE_BODY);
    net.run_for(5 * SECOND);
    assert_eq!(net.posts(bots[1]).len(), 1);
}

#[test]
fn one_way_network_block_delays_delivery_until_lifted() {
    let (mut net, bots) = pair(3);
    make_eager(&mut net, &bots);
    net.set_blocked(bots[0], bots[1], true);
    net.publish(bots[0], b"waits");
    net.publish(bots[1], b"goes");
    net.run_for(SECOND);
    assert_eq!((net.posts(bots[0]).len(), net.posts(bots[1]).len()), (1, 1));
    net.set_blocked(bots[0], bots[1], false);
    net.run_for(SECOND);
    assert_eq!(net.posts(bots[1]).len(), 2);
    assert_eq!(close_reasons(&net, bots[1]), []);
}

#[test]
fn links_survive_short_host_suspension_but_not_long_one() {
    let (mut net, bots) = pair(4);
    net.pause(bots[1], 20 * SECOND);
    net.publish(bots[0], b"meanwhile");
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
    // The slow clock needs more than an hour to make up for its backward step.
    net.run_for(2 * 3600 * SECOND);
    assert_eq!(net.peers(bots[0]), [net.id(bots[1])]);
    net.publish(bots[0], b"still here");
    net.run_for(5 * SECOND);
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
    let bots = net.open_fixed("test", 2, unlisted);
    net.dial(bots[1], bots[0]);
    net.run_for(10 * SECOND);
    make_eager(&mut net, &bots);
    net.publish(bots[1], &[7; 5_000]);
    net.run_for(4 * SECOND);
    assert_eq!(net.posts(bots[0]), []);
    net.run_for(2 * SECOND);
    assert_eq!(net.posts(bots[0]).len(), 1);
}

#[test]
fn connections_of_a_bot_share_its_line_in_each_direction() {
    for is_uplink in [false, true] {
        let mut net = Network::new(6);
        let bots = net.open_fixed("test", 3, unlisted);
        net.dial(bots[1], bots[0]);
        net.dial(bots[2], bots[0]);
        net.run_for(10 * SECOND);
        make_eager(&mut net, &bots);

        // Two copies of a post, or two posts, take 5 s each.
        let receivers = if is_uplink {
            net.set_uplink(bots[0], Some(1_000));
            net.publish(bots[0], &[7; 5_000]);
            &bots[1..]
        } else {
            net.set_downlink(bots[0], Some(1_000));
            net.publish(bots[1], &[7; 5_000]);
            net.publish(bots[2], &[7; 5_000]);
            &bots[..1]
        };
        for expected in 0..=2 {
            net.run_for(4 * SECOND);
            let posts = receivers.iter().flat_map(|bot| net.posts(*bot));
            let delivered = posts.filter(|post| post.body().len() == 5_000).count();
            assert_eq!(delivered, expected, "uplink: {is_uplink}");
        }
    }
}

#[test]
fn each_bot_delivers_only_one_of_two_conflicting_posts_with_same_id() {
    let (mut net, bots) = star(7, 4, Attack::Equivocator);
    net.dial(bots[3], bots[1]);
    net.run_for(5 * SECOND);
    net.publish(bots[3], b"original");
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
    net.run_for(31 * SECOND);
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
            net.publish(bots[1], &[n]);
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
    let attack = |index| (index == 1).then_some(Attack::SelectiveForwarder { drops_one_in: 1 });
    let bots = net.open_fixed_with("test", 3, attack, unlisted);
    let (first, middle, last) = (bots[0], bots[1], bots[2]);
    net.dial(first, middle);
    net.dial(last, middle);
    net.run_for(5 * SECOND);
    net.publish(first, b"dropped");
    net.run_for(SECOND);
    assert_eq!(net.posts(last), []);
    net.publish(middle, b"its own");
    net.run_for(SECOND);
    assert_eq!(net.posts(last).len(), 1);
}

#[test]
fn flooder_is_rate_limited() {
    let mut net = Network::new(12);
    net.enable_fast_mode();
    let attack = |index| {
        (index == 2).then_some(Attack::Flooder {
            posts_per_second: 5_000,
        })
    };
    let bots = net.open_fixed_with("test", 3, attack, |options| {
        unlisted(options);
        options.limits.link_message_rate.per_second = 100;
        options.limits.link_message_rate.burst = 100;
    });
    net.dial(bots[1], bots[0]);
    net.dial(bots[2], bots[0]);
    net.run_for(65 * SECOND);
    net.publish(bots[1], b"mine");
    net.run_for(SECOND);
    let posts = net.posts(bots[0]);
    assert!(posts.iter().any(|post| post.id().author == net.id(bots[1])));
    // The author's own limit drops half of what the link lets through.
    let read = posts.len() as u64 + net.node(bots[0]).stats().broadcast.rate_limited;
    assert!((60 * 100..66 * 100 + 700).contains(&read), "{read}");
    assert!(posts.len() <= 8 * 500, "{}", posts.len());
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
fn forged(post: &Post, author: BotId) -> Vec<u8> {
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
    net.publish(bots[1], b"first");
    net.run_for(SECOND);
    let first = net.posts(bots[2])[0].id();
    net.set_reads_paused(bots[0], bots[1], true);
    net.publish(bots[1], b"a real post");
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
    let members = |count| {
        let ids = (0..count).map(|index| Network::identity_of(index).id());
        let members: Vec<_> = ids.map(api::NamedBot::from).collect();
        move |options: &mut Options| {
            unlisted(options);
            options.start = interbot::Start::Fixed {
                community: "test".into(),
                members: members.clone(),
            };
        }
    };
    let honest = [(); 2].map(|()| net.open(members(3)).expect("the options are valid"));
    let [byzantine, non_member] =
        [(); 2].map(|()| net.open_adversary(Attack::Scripted, members(4)));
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
    net.publish(honest[1], b"for members");
    net.publish(non_member, b"let me in");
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
        let bots = net.open_fixed("test", 3, unlisted);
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
            net.publish(*bot, b"once");
        }
        net.run_for(SECOND);
        for bot in &bots {
            assert_eq!(net.posts(*bot).len(), 2, "seed {seed}");
        }
    }
}

/// Runs nine honest bots and the given adversaries for five minutes, with a self-organising overlay
/// and a steady stream of posts, and asserts that every honest bot has delivered all of them.
fn run_overlay(adversaries: &[Attack]) -> Network {
    const POSTS: usize = 300;
    let mut net = Network::new(1);
    net.enable_fast_mode();
    let attack = |index: usize| Some(adversaries[index.checked_sub(9)?]);
    let bots = net.open_fixed_with("test", 9 + adversaries.len(), attack, add_contact);
    for (index, adversary) in bots[9..].iter().enumerate() {
        net.dial(*adversary, bots[index + 1]);
    }
    net.run_for(120 * SECOND);
    if let [Attack::DuplicateIdentity { .. }] = adversaries {
        // A clone starts later than its original.
        net.restart(bots[9]);
    }
    for index in 0..POSTS {
        net.publish(bots[index % 9], crate::TREE_BODY);
        net.run_for(2 * SECOND / 5);
    }
    net.run_for(60 * SECOND);
    for (index, bot) in bots[..9].iter().enumerate() {
        let posts = net.delivered_posts(*bot);
        let honest = posts
            .iter()
            .filter(|post| post.body.as_bytes() == crate::TREE_BODY);
        let own = (0..POSTS).filter(|post| post % 9 == index).count();
        assert_eq!(honest.count(), POSTS - own, "bot {index}, {adversaries:?}");
    }
    net
}

#[test]
fn signed_status_reports_are_accepted_despite_wrong_sender_clock() {
    let net = run_overlay(&[
        Attack::HeadForger,
        Attack::ClockOffset { days: 2 },
        Attack::ClockOffset { days: -700 },
    ]);
    for bot in net.bots().take(9) {
        let heads = net.node(bot).heads();
        let is_known = |index| heads.get(&Network::identity_of(index).id()).is_some();
        assert_eq!([9, 10, 11].map(is_known), [true; 3], "bot {}", bot.index());
    }
    let mut bots = net.bots().take(9);
    let closed_for_forgery =
        |bot| close_reasons(&net, bot).contains(&PeerError::BadSignature.into());
    assert!(
        bots.any(closed_for_forgery),
        "a forged HEAD must close a link"
    );
}

#[test]
fn bot_is_notified_if_another_bot_uses_its_identity_key() {
    let net = run_overlay(&[Attack::DuplicateIdentity { of: 4 }]);
    let detections = |bot: BotRef| {
        let is_match = |event: &api::Event| matches!(event, api::Event::Warning(warning) if warning.kind == WarningKind::DuplicateIdentity);
        let events = net.delivered(bot).iter();
        events
            .filter(|delivered| is_match(&delivered.event))
            .count()
    };
    let detections: Vec<usize> = net.bots().take(9).map(detections).collect();
    assert_eq!(detections, [0, 0, 0, 0, 1, 0, 0, 0, 0]);
    assert!(
        !net.peers(BotRef::from_index(9)).is_empty(),
        "the clone must be able to link too"
    );
}

#[test]
fn idle_overlay_rarely_opens_new_links() {
    let mut net = Network::new(1);
    net.enable_fast_mode();
    net.open_fixed("test", 25, add_contact);
    net.run_for(7_200 * SECOND);
    let dialled = |bot: BotRef| {
        let is_late = |index: &Instant| net.now().since(*index) < 3_600 * SECOND;
        let is_match = |event: &Event| {
            matches!(
                event,
                Event::LinkUp {
                    side: Side::Client,
                    ..
                }
            )
        };
        net.events(bot)
            .iter()
            .filter(|(index, event)| is_late(index) && is_match(event))
            .count()
    };
    let dialled: Vec<usize> = net.bots().map(dialled).collect();
    // One replacement in ten minutes, and as many links that their diallers have dropped.
    assert!(
        dialled.iter().all(|links| (2..=12).contains(links)),
        "{dialled:?}"
    );
}

#[test]
fn sybil_dials_are_refused_without_displacing_members() {
    let net = run_overlay(&[Attack::Sybil { links: 20 }]);
    assert!(net.peers(BotRef::from_index(9)).is_empty());
    let refused = |bot| {
        close_reasons(&net, bot)
            .iter()
            .filter(|reason| **reason == CloseReason::Local(CloseCode::UnknownMember))
            .count()
    };
    assert!(net.bots().take(9).map(refused).sum::<usize>() > 200);
}

#[test]
fn host_with_overlapping_suspensions_resumes_when_last_one_ends() {
    let (mut net, bots) = pair(3);
    net.pause(bots[1], 5 * SECOND);
    net.run_for(SECOND);
    net.pause(bots[1], 8 * SECOND);
    net.publish(bots[0], b"hello");
    net.run_for(6 * SECOND);
    assert_eq!(net.posts(bots[1]).len(), 0, "paused until the ninth second");
    net.run_for(4 * SECOND);
    assert_eq!(net.posts(bots[1]).len(), 1);
}

/// Collects the size of each write of a node to a stream.
#[derive(Debug, Default)]
struct WriteSizes(Mutex<Vec<usize>>);

impl Monitor for WriteSizes {
    fn on_output(&self, output: &Output<Action>) {
        if let Output::Do(Action::Send { bytes, .. }) = output {
            self.0.lock().expect("no panic").push(bytes.len());
        }
    }
}

#[test]
fn handshake_diagram_in_manual_matches_simulation() {
    let (mut net, sizes) = (Network::new(1), Arc::new(WriteSizes::default()));
    let monitor = Arc::clone(&sizes);
    let bots = net.open_fixed("manual", 2, move |options| {
        options.monitors.push(monitor.clone())
    });
    net.dial(bots[1], bots[0]);
    net.run_for(SECOND);

    let sizes = sizes.0.lock().expect("no panic");
    let diagram = format!(
        "    B1->>B0: CONNECT, {} B\n    B0->>B1: CONNECT+ACK, {} B\n    B1->>B0: ACK + RECORD, {} B\n",
        sizes[0], sizes[1], sizes[2]
    );
    let page = std::fs::read_to_string(Path::new(crate::ROOT).join("src/manual/protocol.md"));
    assert!(
        page.expect("the manual is readable").contains(&diagram),
        "{diagram}"
    );
}
