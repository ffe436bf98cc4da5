//! Tests of the choice of targets and of the backoff. `tests/it/overlay` tests whole communities.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// The number of the bot under test.
const LOCAL: u8 = 255;

fn id(number: u8) -> BotId {
    BotId::from_bytes_unchecked([number; 32])
}

fn tcp() -> PoolId {
    PoolId::of_address("tcp://host:1")
}

/// An overlay whose dials succeed or fail at once.
struct Fixture {
    overlay: Overlay,
    now: Instant,
    peers: BTreeMap<BotId, PeerState>,
    offline: BTreeSet<BotId>,
    dials: Vec<(Instant, BotId)>,
}

impl Fixture {
    fn new(seed: u8, parent: Option<u8>, members: Range<u8>) -> Self {
        let mut fixture = Self {
            overlay: Overlay::new(id(LOCAL), parent.map(id), Random::from_seed(&[seed; 32])),
            now: Instant::ZERO,
            peers: BTreeMap::new(),
            offline: BTreeSet::new(),
            dials: Vec::new(),
        };
        fixture.add(members, &[tcp()]);
        fixture
    }

    fn add(&mut self, members: Range<u8>, pools: &[PoolId]) {
        for member in members.map(id) {
            let pools = pools.iter().cloned().collect();
            self.overlay.set_pools(self.now, member, pools);
        }
    }

    fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let due = self.overlay.update(self.now, &self.peers);
            for peer in self.linked() {
                if !self.overlay.is_target(&peer) {
                    self.end(peer, Some(SECOND), Duration::ZERO);
                }
            }
            for &peer in &due {
                self.dials.push((self.now, peer));
                if self.offline.contains(&peer) {
                    self.end(peer, None, Duration::ZERO);
                } else {
                    self.peers.insert(peer, PeerState::Linked);
                }
            }
            if due.is_empty() {
                let Some(at) = self.overlay.wake_at().filter(|at| *at <= end) else {
                    break;
                };
                assert!(at > self.now, "the overlay makes no progress");
                self.now = at;
            }
        }
        self.now = end;
    }

    fn end(&mut self, peer: BotId, open_for: Option<Duration>, wait: Duration) {
        self.peers.remove(&peer);
        self.overlay.handle_end(self.now, peer, open_for, wait);
    }

    fn linked(&self) -> Vec<BotId> {
        self.peers.keys().copied().collect()
    }
}

#[test]
fn draw_is_uniform_whatever_the_order_in_which_addresses_arrive() {
    let mut counts = [0; 20];
    for seed in 0..250 {
        let mut fixture = Fixture::new(seed, None, 0..0);
        for member in 0..20 {
            fixture.add(member..member + 1, &[tcp()]);
            (fixture.overlay).handle_new_addresses(fixture.now, id(member));
            fixture.run(Duration::from_micros(100));
        }
        fixture.run(SECOND);
        assert_eq!(fixture.dials.len(), TARGETS_PER_POOL);
        for peer in fixture.linked() {
            counts[usize::from(peer.as_bytes()[0])] += 1;
        }
    }
    // The mean is 50, and the standard deviation 6.3.
    assert!(counts.iter().all(|n| (28..72).contains(n)), "{counts:?}");
}

#[test]
fn members_of_an_invented_transport_do_not_displace_other_targets() {
    let mut fixture = Fixture::new(1, None, 0..200);
    fixture.add(200..204, &[tcp(), PoolId::of_address("invented://host")]);
    fixture.run(SECOND);
    let others = fixture.linked().into_iter().filter(|peer| *peer < id(200));
    assert_eq!(others.count(), TARGETS_PER_POOL);
}

#[test]
fn inbound_links_do_not_change_the_targets() {
    let targets = |inbound: Range<u8>| {
        let mut overlay = Fixture::new(1, None, 0..50).overlay;
        let peers = inbound.map(|peer| (id(peer), PeerState::Linked));
        overlay.update(Instant::ZERO, &peers.collect());
        overlay.targets().collect::<Vec<_>>()
    };
    assert_eq!(targets(0..0), targets(0..25));
}

#[test]
fn lost_link_is_dialled_again_once_before_its_place_is_vacant() {
    let mut fixture = Fixture::new(1, None, 0..50);
    fixture.run(100 * SECOND);
    let (before, lost) = (fixture.linked(), fixture.linked()[0]);
    fixture.end(lost, Some(100 * SECOND), Duration::ZERO);
    fixture.run(2 * SECOND);
    assert_eq!(fixture.linked(), before);

    fixture.offline.insert(lost);
    fixture.dials.clear();
    fixture.end(lost, Some(100 * SECOND), Duration::ZERO);
    fixture.run(10 * SECOND);
    assert_eq!((fixture.dials.len(), fixture.dials[0].1), (2, lost));
    assert_eq!(fixture.linked().len(), TARGETS_PER_POOL);
}

#[test]
fn peer_that_must_not_be_dialled_loses_its_place_at_once() {
    let mut fixture = Fixture::new(1, None, 0..5);
    fixture.run(SECOND);
    let penalised = fixture.linked()[0];
    fixture.end(penalised, Some(SECOND), 3_000 * SECOND);
    fixture.run(Duration::ZERO);
    assert_eq!(fixture.linked().len(), TARGETS_PER_POOL);
    fixture.overlay.handle_new_addresses(fixture.now, penalised);
    fixture.run(2_999 * SECOND);
    assert!(!fixture.linked().contains(&penalised));
}

#[test]
fn backoff_doubles_up_to_30_seconds_until_a_link_lasts() {
    let mut fixture = Fixture::new(1, None, 0..1);
    fixture.offline.insert(id(0));
    fixture.run(300 * SECOND);
    assert!(fixture.dials.len() > 10);
    for (failures, dials) in fixture.dials.windows(2).enumerate() {
        let base = SECOND * (1 << failures).min(20);
        let delay = dials[1].0.since(dials[0].0);
        assert!((base / 2..base * 3 / 2).contains(&delay), "{delay:?}");
    }
    let mut delay_after = |open_for| {
        fixture.overlay.set_pinned(id(0), true);
        fixture.end(id(0), Some(open_for), Duration::ZERO);
        fixture.overlay.dial_at(&id(0)).unwrap().since(fixture.now)
    };
    assert!(delay_after(59 * SECOND) >= 10 * SECOND);
    assert!(delay_after(60 * SECOND) < 2 * SECOND);
}

#[test]
fn oldest_target_is_dropped_only_once_its_replacement_is_linked() {
    let mut fixture = Fixture::new(1, None, 0..50);
    fixture.run(SECOND);
    let before: Vec<_> = fixture.overlay.targets().collect();
    let now = fixture.overlay.wake_at().unwrap();
    assert!((300..900).contains(&now.since(Instant::ZERO).as_secs()));
    let [new] = fixture.overlay.update(now, &fixture.peers)[..] else {
        panic!("one replacement is dialled")
    };
    for (state, kept) in [(PeerState::Dialled, 0), (PeerState::Linked, 1)] {
        fixture.peers.insert(new, state);
        assert_eq!(fixture.overlay.update(now, &fixture.peers), []);
        let targets: Vec<_> = fixture.overlay.targets().collect();
        assert_eq!(targets, [&before[kept..], &[new]].concat());
    }
}

#[test]
fn targets_stay_while_no_other_member_can_be_reached() {
    let mut fixture = Fixture::new(1, None, 0..8);
    fixture.offline.extend((4..8).map(id));
    fixture.run(3_600 * SECOND);
    assert_eq!(fixture.linked(), [0, 1, 2, 3].map(id));
    fixture.offline.remove(&id(7));
    fixture.run(30 * SECOND);
    assert!(fixture.linked().contains(&id(7)));
    assert_eq!(fixture.linked().len(), TARGETS_PER_POOL);
}

#[test]
fn bot_with_full_pools_dials_one_unreachable_member_at_a_time_until_it_returns() {
    let mut fixture = Fixture::new(1, None, 0..50);
    fixture.run(SECOND);
    let lost = fixture.linked();
    for &peer in &lost {
        fixture.offline.insert(peer);
        fixture.end(peer, None, Duration::ZERO);
    }
    fixture.run(Duration::ZERO);
    let drawn = fixture.linked();
    fixture.dials.clear();
    fixture.run(120 * SECOND);
    assert!((4..=6).contains(&fixture.dials.len()));
    assert!(fixture.dials.iter().all(|(_, peer)| lost.contains(peer)));

    fixture.offline.clear();
    for _ in 0..5 {
        fixture.run(30 * SECOND);
        let mut linked = fixture.linked();
        linked.retain(|peer| !lost.contains(peer));
        assert_eq!((&linked, fixture.peers.len()), (&drawn, drawn.len() + 1));
    }
}

#[test]
fn parent_is_the_only_target_while_it_can_be_reached() {
    let mut fixture = Fixture::new(1, Some(7), 0..20);
    fixture.run(3_600 * SECOND);
    assert_eq!(fixture.dials, [(Instant::ZERO, id(7))]);

    fixture.offline.insert(id(7));
    fixture.end(id(7), Some(3_600 * SECOND), Duration::ZERO);
    fixture.run(2 * SECOND);
    assert_eq!(fixture.linked().len(), TARGETS_PER_POOL);

    fixture.offline.clear();
    fixture.run(30 * SECOND);
    assert_eq!(fixture.linked(), [id(7)]);
}

#[test]
fn bot_that_is_its_own_parent_dials_nobody() {
    let mut fixture = Fixture::new(1, Some(LOCAL), 0..20);
    fixture.run(3_600 * SECOND);
    assert_eq!(fixture.dials, []);
}

#[test]
fn bot_draws_targets_if_its_parent_is_no_member_or_has_no_address() {
    let mut fixture = Fixture::new(1, Some(7), 0..20);
    fixture.overlay.retain(|peer| *peer != id(7));
    fixture.run(SECOND);
    assert_eq!(fixture.linked().len(), TARGETS_PER_POOL);
    assert!(!fixture.linked().contains(&id(7)));
}

#[test]
fn target_that_withdraws_its_addresses_keeps_its_place_until_its_link_ends() {
    let mut fixture = Fixture::new(1, None, 0..1);
    fixture.run(SECOND);
    fixture.add(0..1, &[]);
    fixture.run(SECOND);
    assert_eq!(fixture.linked(), [id(0)]);
    fixture.end(id(0), Some(SECOND), Duration::ZERO);
    fixture.run(60 * SECOND);
    assert_eq!((fixture.dials.len(), fixture.overlay.wake_at()), (1, None));
}

impl Fixture {
    /// Advances the time by `duration`, and returns the new dials, which stay in progress.
    fn start_dials(&mut self, duration: Duration) -> Vec<BotId> {
        self.now = self.now + duration;
        let due = self.overlay.update(self.now, &self.peers);
        self.peers
            .extend(due.iter().map(|peer| (*peer, PeerState::Dialled)));
        due
    }
}

#[test]
fn bot_without_a_link_dials_all_members_up_to_a_bound() {
    for (members, further) in [(15, 11), (200, search::MAX_DIALS)] {
        let mut fixture = Fixture::new(1, None, 0..members);
        assert_eq!(fixture.start_dials(Duration::ZERO).len(), TARGETS_PER_POOL);
        assert_eq!(fixture.overlay.wake_at(), Some(fixture.now + SECOND));
        let dialled = fixture.start_dials(SECOND);
        assert_eq!(dialled.len(), further);
        assert_eq!(fixture.start_dials(SECOND), []);

        // The failed member has its backoff, and its place goes to another.
        fixture.end(dialled[0], None, Duration::ZERO);
        let next = fixture.start_dials(Duration::ZERO);
        assert_eq!(next.len(), usize::from(members == 200));
        assert!(!next.contains(&dialled[0]));
    }
}

#[test]
fn members_found_by_a_search_stay_only_until_the_drawn_targets_are_linked() {
    let mut fixture = Fixture::new(1, None, 0..20);
    let drawn = fixture.start_dials(Duration::ZERO);
    let found = fixture.start_dials(SECOND);
    let mut link = |peers: &[BotId]| {
        (fixture.peers).extend(peers.iter().map(|peer| (*peer, PeerState::Linked)));
        assert_eq!(fixture.start_dials(SECOND), []);
        fixture.overlay.targets().collect::<Vec<_>>()
    };
    assert_eq!(link(&found[..1]).len(), 20, "the first answer ends no dial");
    assert_eq!(link(&found).len(), 2 * TARGETS_PER_POOL);
    let targets = BTreeSet::from_iter(link(&drawn));
    assert_eq!(targets, BTreeSet::from_iter(drawn));
}
