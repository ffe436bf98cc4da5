//! Tests of who is listed as online, of one key on two computers, and of what it costs to stay
//! online (rules H-7 to H-14 and L-55).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use interbot::api::{self, Presence, Rules, WarningKind};
use interbot::heads::{Freshness, HeadVersion};
use interbot::sim::{BotRef, Network, Sim};
use interbot::{Action, BotId, Input, Monitor, Options, Output};

use crate::fixed::unlinked;
use crate::unadvertised;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Connects `count` bots in a line, in which each bot dials the previous one.
fn line(count: usize) -> (Network, Vec<BotRef>) {
    let mut net = Network::new(1);
    let bots = net.open_fixed("test", count, unadvertised);
    for pair in bots.windows(2) {
        net.dial(pair[1], pair[0]);
    }
    net.run_for(MINUTE);
    (net, bots)
}

/// Returns the presence of `member` at `bot`, and how many seconds ago it was last seen.
fn view(net: &mut Network, bot: BotRef, member: BotRef) -> (Presence, Option<u64>) {
    let member = net.id(member).to_string();
    let member = net
        .call(bot, api::GetMember::new(member))
        .expect("a member");
    let now = net
        .call(bot, api::GetTime::new())
        .expect("the bot runs")
        .wall;
    let age = member.last_seen.map(|at| (now.0 - at.0) / 1_000);
    (member.presence, age)
}

/// Returns the messages of the warnings about a second process that `bot` has given, and whether
/// its status shows one.
fn duplicate_reports(net: &mut Network, bot: BotRef) -> (Vec<String>, bool) {
    let status = net.call(bot, api::GetStatus::new()).expect("the bot runs");
    let warnings = net
        .delivered(bot)
        .iter()
        .filter_map(|one| match &one.event {
            api::Event::Warning(warning) if warning.kind == WarningKind::DuplicateIdentity => {
                Some(warning.message.clone())
            }
            _ => None,
        });
    (warnings.collect(), status.duplicate_seen_ms.is_some())
}

/// Returns the changes of the presence of `member` that `bot` has announced.
fn announced(net: &Network, bot: BotRef, member: BotRef) -> Vec<Presence> {
    let id = net.id(member);
    let changes = net
        .delivered(bot)
        .iter()
        .filter_map(|one| match &one.event {
            api::Event::PresenceChanged { member, presence } if member.id == id => Some(*presence),
            _ => None,
        });
    changes.collect()
}

#[test]
fn silent_member_is_announced_as_stale_unless_it_is_known_to_be_unreachable() {
    let (mut net, bots) = line(3);
    net.crash(bots[2]);

    // Its last HEAD is a minute old and stays fresh for ten. Presence is checked every 30 s.
    net.run_for(8 * MINUTE);
    assert_eq!(announced(&net, bots[0], bots[2]), [Presence::Online,]);
    net.run_for(95 * SECOND);
    assert_eq!(
        announced(&net, bots[0], bots[2]),
        [Presence::Online, Presence::Stale]
    );
    assert_eq!(view(&mut net, bots[1], bots[2]).0, Presence::Offline);

    net.crash(bots[1]);
    net.run_for(MINUTE);
    assert_eq!(view(&mut net, bots[0], bots[2]).0, Presence::Offline);
}

#[test]
fn loss_and_return_of_the_only_link_announce_the_presence_of_all_members() {
    let (mut net, bots) = line(3);
    let neighbour = net.id(bots[1]).to_string();
    net.call(bots[0], api::Disconnect::new(neighbour)).unwrap();
    net.run_for(5 * SECOND);
    assert_eq!(
        announced(&net, bots[0], bots[2]),
        [Presence::Online, Presence::Offline, Presence::Online]
    );
}

#[test]
fn stopped_member_is_offline_everywhere_also_for_a_bot_that_restarts() {
    let (mut net, bots) = line(4);
    net.stop(bots[3]);
    net.run_for(SECOND);
    for bot in &bots[..3] {
        assert_eq!(view(&mut net, *bot, bots[3]), (Presence::Offline, Some(0)));
    }
    net.run_for(MINUTE);
    net.restart(bots[0]);
    net.run_for(9 * SECOND);
    assert!(matches!(
        view(&mut net, bots[0], bots[3]),
        (Presence::Offline, Some(69..=71))
    ));
    assert_eq!(view(&mut net, bots[0], bots[2]).0, Presence::Online);

    net.restart(bots[3]);
    net.run_for(SECOND);
    assert_eq!(view(&mut net, bots[0], bots[3]).0, Presence::Online);
}

#[test]
fn restarted_bot_learns_of_a_crash_from_the_neighbour_that_noticed_it() {
    let (mut net, bots) = line(3);
    net.crash(bots[2]);
    net.run_for(MINUTE);
    assert_eq!(view(&mut net, bots[1], bots[2]).0, Presence::Offline);
    net.restart(bots[0]);
    net.run_for(MINUTE);
    assert_eq!(view(&mut net, bots[0], bots[1]).0, Presence::Online);
    assert_eq!(view(&mut net, bots[0], bots[2]).0, Presence::Offline);
}

#[test]
fn member_that_reconnects_to_a_hub_is_online_at_once_for_a_bot_that_started_meanwhile() {
    let (mut net, bots) = line(3);
    net.partition(&[&[bots[2]]]);
    net.run_for(MINUTE);
    net.restart(bots[0]);
    net.run_for(10 * SECOND);
    assert_eq!(view(&mut net, bots[0], bots[2]).0, Presence::Offline);

    net.heal();
    net.dial(bots[2], bots[1]);
    net.run_for(2 * SECOND);
    assert_eq!(view(&mut net, bots[0], bots[2]).0, Presence::Online);
}

#[test]
fn member_that_has_closed_its_link_with_a_hub_is_online_once_it_reconnects() {
    let (mut net, bots) = line(3);
    let disconnect = api::Disconnect::new(net.id(bots[1]).to_string());
    net.call(bots[2], disconnect).expect("it is a member");
    assert_online_after_reconnecting(net, &bots);
}

#[test]
fn member_that_has_received_damaged_bytes_from_a_hub_is_online_once_it_reconnects() {
    let (mut net, bots) = line(3);
    let link = net.connections(bots[2]).next().expect("it is linked");
    net.inject(bots[2], Input::Bytes(link, vec![0; 100].into()));
    assert_online_after_reconnecting(net, &bots);
}

/// Keeps the last of three bots, which has just closed its link, away while the first restarts.
fn assert_online_after_reconnecting(mut net: Network, bots: &[BotRef]) {
    net.run_for(SECOND / 10);
    net.partition(&[&[bots[2]]]);
    net.restart(bots[0]);
    net.run_for(MINUTE);
    assert_eq!(view(&mut net, bots[0], bots[2]).0, Presence::Offline);

    net.heal();
    net.dial(bots[2], bots[1]);
    net.run_for(2 * SECOND);
    assert_eq!(view(&mut net, bots[0], bots[2]).0, Presence::Online);
}

#[test]
fn neighbours_that_lose_their_link_are_online_for_each_other_through_a_third() {
    // A restart gives the other bot a new HEAD before it notices the loss.
    for is_restarted in [false, true] {
        let (mut net, bots) = line(3);
        net.dial(bots[2], bots[0]);
        net.run_for(SECOND);
        net.set_blocked(bots[0], bots[2], true);
        net.set_blocked(bots[2], bots[0], true);
        if is_restarted {
            net.restart(bots[2]);
        }

        net.run_for(70 * SECOND);
        assert_eq!(net.peers(bots[0]), [net.id(bots[1])]);
        assert_eq!(view(&mut net, bots[0], bots[2]).0, Presence::Online);
        assert_eq!(view(&mut net, bots[2], bots[0]).0, Presence::Online);
    }
}

#[test]
fn flapping_link_causes_two_heads_per_minute_and_a_stop_none() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let signed_by_ann =
            || sim.with_network(|net| net.node(net.bots().next().unwrap()).heads().version().seq);
        let before = signed_by_ann();
        sim.stop(&bob).await;
        sim.sleep(10 * SECOND).await;
        assert_eq!(signed_by_ann(), before);

        let bob = sim.restart(&bob).await;
        let address = ann.status().await.unwrap().addresses.remove(0);
        for _ in 0..100 {
            bob.connect("ann", &address).detach();
            sim.sleep(2 * SECOND).await;
            sim.reset_connections(&bob);
            sim.sleep(SECOND).await;
        }
        assert_eq!(signed_by_ann() - before, 10);
    });
}

#[test]
fn bot_without_links_lists_nobody_as_online_until_it_has_one_again() {
    let (mut net, bots) = line(3);
    let distant = net.id(bots[2]);
    let earlier_events = net.delivered(bots[0]).len();
    net.stop(bots[1]);
    net.run_for(SECOND);
    let status = net.call(bots[0], api::GetStatus::new()).expect("it runs");
    assert_eq!((status.links, status.online_members), (0, 1));
    assert_eq!(view(&mut net, bots[0], bots[2]).0, Presence::Offline);

    net.restart(bots[1]);
    net.run_for(MINUTE);
    let changes = net.delivered(bots[0])[earlier_events..].iter();
    let changes = changes.filter_map(|one| match &one.event {
        api::Event::PresenceChanged { member, presence } if member.id == distant => Some(*presence),
        _ => None,
    });
    let changes: Vec<_> = changes.collect();
    assert_eq!(changes, [Presence::Offline, Presence::Online]);
}

#[test]
fn time_last_seen_survives_a_restart_without_any_peer() {
    let (mut net, bots) = line(2);
    assert_eq!(
        view(&mut net, bots[0], bots[1]),
        (Presence::Online, Some(0))
    );
    for bot in [bots[1], bots[0]] {
        net.stop(bot);
        net.run_for(30 * MINUTE);
    }
    net.restart(bots[0]);
    assert!(matches!(
        view(&mut net, bots[0], bots[1]),
        (Presence::Unknown, Some(3_599..=3_601))
    ));
}

#[test]
fn copy_of_a_running_bot_is_reported_at_both() {
    // Either bot can have the lower id, and can have dialled the existing link.
    for (original, other) in [(0, 1), (1, 0)] {
        for dialler in [original, other] {
            let mut net = Network::new(1);
            let bots = net.open_fixed("test", 2, unadvertised);
            net.dial(bots[dialler], bots[1 - dialler]);
            net.run_for(MINUTE);
            let (original, other) = (bots[original], bots[other]);
            let copy = net.copy_bot(original);
            net.restart(copy);
            net.dial(copy, other);
            net.run_for(3 * SECOND);

            for bot in [original, copy] {
                let (warnings, is_in_status) = duplicate_reports(&mut net, bot);
                let reporter = format!("bot{}\"", other.index());
                assert!(is_in_status && warnings.len() == 1, "{warnings:?}");
                assert!(warnings[0].contains(&reporter), "{warnings:?}");
            }
            assert_eq!(duplicate_reports(&mut net, other), (vec![], false));
            assert_eq!(net.peers(original), [net.id(other)]);
            assert_eq!(net.peers(copy), []);
        }
    }
}

#[test]
fn restart_behind_a_dead_link_is_no_second_process() {
    let (mut net, bots) = line(2);
    let copy = net.copy_bot(bots[1]);
    // The first computer falls silent without closing its link, and the bot moves to the second.
    net.pause(bots[1], 60 * MINUTE);
    net.restart(copy);
    net.run_for(MINUTE);
    assert_eq!(net.peers(copy), [net.id(bots[0])]);
    assert_eq!(duplicate_reports(&mut net, copy), (vec![], false));
}

#[test]
fn late_message_of_the_previous_run_is_no_second_process() {
    let (mut net, bots) = line(2);
    let copy = net.copy_bot(bots[1]);
    // The post arrives while the old link is being probed.
    net.set_latency(SECOND);
    net.publish(bots[1], b"\"last words\"");
    net.run_for(SECOND / 10);
    net.set_latency(SECOND / 100);
    net.pause(bots[1], 60 * MINUTE);
    net.restart(copy);
    net.dial(copy, bots[0]);
    net.run_for(MINUTE);
    assert_eq!(net.peers(copy), [net.id(bots[0])]);
    assert_eq!(duplicate_reports(&mut net, copy), (vec![], false));
}

/// Adds up the bytes that all bots put on the wire.
#[derive(Debug, Default)]
struct WireBytes(AtomicU64);

impl WireBytes {
    /// The Ethernet, IP and TCP headers of a segment and of its acknowledgement.
    const PER_WRITE: usize = 2 * 66;
}

impl Monitor for WireBytes {
    fn on_output(&self, output: &Output<Action>) {
        if let Output::Do(Action::Send { bytes, .. }) = output {
            let size = bytes.len() + Self::PER_WRITE;
            self.0.fetch_add(size as u64, Ordering::Relaxed);
        }
    }
}

/// Returns the megabytes that each of 30 idle bots sends per day, extrapolated from half an hour.
fn idle_megabytes_per_day(are_voters: bool) -> f64 {
    let (mut net, wire) = (Network::new(1), Arc::new(WireBytes::default()));
    net.enable_fast_mode();
    let monitor = wire.clone();
    let configure = move |options: &mut Options| options.monitors.push(monitor.clone());
    let bots = if are_voters {
        net.open_founders(Rules::default(), 30, configure)
    } else {
        net.open_fixed("test", 30, configure)
    };
    for pair in bots.windows(2) {
        net.dial(pair[1], pair[0]);
    }
    net.run_for(10 * MINUTE);
    wire.0.store(0, Ordering::Relaxed);
    net.run_for(30 * MINUTE);
    let megabytes = wire.0.load(Ordering::Relaxed) as f64 * 48.0 / 30.0 / 1e6;

    let links: usize = bots.iter().map(|bot| net.peers(*bot).len()).sum();
    println!("{megabytes:.1} MB with {} links per bot", links / 30);
    for bot in bots {
        let status = net.call(bot, api::GetStatus::new()).expect("the bot runs");
        assert_eq!(status.online_members, 30);
    }
    megabytes
}

#[test]
fn idle_bot_among_30_sends_under_15_mb_per_day() {
    assert!(idle_megabytes_per_day(false) < 15.0);
}

#[test]
fn idle_voter_among_30_voters_sends_under_30_mb_per_day() {
    assert!(idle_megabytes_per_day(true) < 30.0);
}

#[test]
fn suspended_members_stay_in_status_table_and_are_up_to_date_after_resuming() {
    for seed in 0..10 {
        let mut net = Network::new(seed);
        let all: Vec<BotId> = (0..12)
            .map(|index| Network::identity_of(index).id())
            .collect();
        let bots = net.open_fixed("test", 12, unadvertised);
        for index in 1..12 {
            net.dial(bots[index], bots[(index - 1) / 2]);
        }
        net.run_for(20 * SECOND);
        let versions = |net: &Network, bot: BotRef| -> Vec<Option<HeadVersion>> {
            let heads = net.node(bot).heads();
            all.iter()
                .map(|id| Some(heads.get(id)?.head.version()))
                .collect()
        };
        let before: Vec<_> = bots.iter().map(|bot| versions(&net, *bot)).collect();
        assert!(before.iter().flatten().all(Option::is_some));
        let paused: Vec<BotRef> = (0..12)
            .filter(|index| (index * 7 + seed as usize).is_multiple_of(3))
            .map(|index| bots[index])
            .collect();
        for bot in paused {
            net.pause(bot, Duration::from_secs(20 * (seed + 1)));
        }
        for _ in 0..12 {
            net.run_for(100 * SECOND);
            for (bot, before) in bots.iter().zip(&before) {
                assert_eq!(net.node(*bot).heads().members().len(), 12);
                assert!(
                    versions(&net, *bot)
                        .iter()
                        .zip(before)
                        .all(|(now, before)| now >= before),
                    "seed {seed}"
                );
            }
        }
        let fresh = |bot: &BotRef| {
            net.node(*bot)
                .heads()
                .iter()
                .filter(|entry| entry.freshness() == Freshness::Fresh)
                .count()
        };
        assert_eq!(
            bots.iter().map(fresh).collect::<Vec<_>>(),
            [12; 12],
            "seed {seed}: all HEADs are fresh again"
        );
    }
}

#[test]
fn age_of_status_report_advances_without_traffic() {
    let (mut net, bots) = unlinked(9, 2);
    net.dial(bots[1], bots[0]);
    net.run_for(10 * SECOND);
    net.crash(bots[1]);
    let age = |net: &mut Network| {
        let member = net.call(bots[0], api::GetMember::new("bot1"));
        let age = member.expect("it is a member").head_age_ms;
        Duration::from_millis(age.expect("a HEAD was received"))
    };
    let before = age(&mut net);
    net.run_for(7 * SECOND);
    assert_eq!(age(&mut net) - before, 7 * SECOND);
}
