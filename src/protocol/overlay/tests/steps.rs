//! Tests that drive one overlay state machine and assert its actions.

use alloc::vec;

use super::*;

const BOB: LinkId = LinkId(1);

fn actions(overlay: &mut Overlay) -> Vec<OverlayAction> {
    core::iter::from_fn(|| overlay.poll()).collect()
}

/// Fires all overlay timers up to `until`, and returns the resulting actions.
fn run(overlay: &mut Overlay, until: Instant) -> Vec<OverlayAction> {
    while overlay.wake_at() <= until {
        overlay.handle_timeout(overlay.wake_at());
    }
    actions(overlay)
}

fn send(link: LinkId, message: OverlayMessage) -> OverlayAction {
    OverlayAction::Send { link, message }
}

/// Returns the POSITION of the test member `index` while it has no neighbours, and is therefore the
/// root of a spanning tree that contains only itself.
fn alone(index: usize, free_slots: u8) -> Position {
    Position {
        heartbeat: RootHeartbeat::new(id(index), 0),
        path: vec![ShortId::from(&id(index))],
        free_slots,
    }
}

#[test]
fn new_member_dials_known_address_and_joins_tree_as_child() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    assert_eq!(actions(&mut ann), []);
    ann.add_contact(secs(1), contact(1, 1), Origin::Member);
    assert_eq!(actions(&mut ann), [OverlayAction::Dial { peer: id(1) }]);
    ann.handle_link_up(secs(2), BOB, id(1), true, false);
    let contacts = OverlayMessage::Contacts(vec![contact(0, 8)]);
    assert_eq!(
        actions(&mut ann),
        [
            send(BOB, OverlayMessage::Position(alone(0, 8))),
            send(BOB, contacts)
        ]
    );
    let bob = Position {
        heartbeat: RootHeartbeat::new(id(1), 5),
        ..alone(1, 3)
    };
    ann.handle_message(secs(2), BOB, OverlayMessage::Position(bob));
    assert_eq!(
        actions(&mut ann),
        [
            send(BOB, OverlayMessage::Role(Role::Parent)),
            OverlayAction::SetEager {
                link: BOB,
                is_eager: true
            }
        ]
    );
    assert_eq!((ann.parent(), ann.root()), (Some(id(1)), id(1)));
}

#[test]
fn redial_proceeds_when_timers_always_fire_late() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.add_contact(secs(0), contact(1, 1), Origin::Member);
    assert_eq!(actions(&mut ann).len(), 1);
    ann.handle_dial_failed(secs(0), id(1));
    let dials = (1..30).map(|tick| {
        ann.handle_timeout(secs(4 * tick));
        let dials = actions(&mut ann).len();
        for _ in 0..dials {
            ann.handle_dial_failed(secs(4 * tick), id(1));
        }
        dials
    });
    assert!(dials.sum::<usize>() >= 3);
}

#[test]
fn heartbeat_counter_of_overlay_leader_increases_across_restart() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.init_heartbeat_counter(UnixMillis(1_000 * 60_000));
    ann.handle_link_up(secs(1), BOB, id(1), false, false);
    ann.handle_message(secs(1), BOB, OverlayMessage::Role(Role::Parent));
    let counts = run(&mut ann, secs(70))
        .into_iter()
        .filter_map(|action| match action {
            OverlayAction::Send {
                message: OverlayMessage::Position(position),
                ..
            } => Some(position.heartbeat.count),
            _ => None,
        });
    assert!(counts.max().is_some_and(|heartbeat| heartbeat > 1_000));
}

#[test]
fn timed_out_overlay_leader_is_accepted_again_when_directly_connected() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    let bob = Position {
        heartbeat: RootHeartbeat::new(id(1), 5),
        ..alone(1, 3)
    };
    ann.handle_message(secs(1), BOB, OverlayMessage::Position(bob));
    // No further heartbeat arrives, so Bob expires as root.
    run(&mut ann, secs(900));
    ann.handle_link_down(secs(900), BOB);
    ann.handle_link_up(secs(901), LinkId(2), id(1), true, false);
    actions(&mut ann);
    ann.handle_message(secs(901), LinkId(2), OverlayMessage::Position(alone(1, 3)));
    let assigns_role = |action: &OverlayAction| {
        matches!(
            action,
            OverlayAction::Send {
                message: OverlayMessage::Role(Role::Parent | Role::Standby),
                ..
            }
        )
    };
    assert!(actions(&mut ann).iter().any(assigns_role));
}

#[test]
fn pending_connection_attempt_does_not_cause_timer_busy_loop() {
    let mut ann = machine(0, Topology::PeerToPeer, &members(3), 0);
    ann.add_contact(secs(1), contact(1, 1), Origin::Member);
    assert_eq!(actions(&mut ann), [OverlayAction::Dial { peer: id(1) }]);
    let wakes = core::iter::from_fn(|| {
        let wake_at = ann.wake_at();
        ann.handle_timeout(wake_at);
        (wake_at <= secs(30)).then_some(wake_at)
    });
    assert!(wakes.take(100).count() < 5);
}

#[test]
fn member_at_neighbour_limit_refuses_new_neighbour_but_shares_addresses() {
    let mut bob = machine(1, Topology::PeerToPeer, &members(20), 0);
    for index in 2..8 {
        bob.handle_link_up(secs(1), LinkId(index as u64), id(index), false, false);
        bob.handle_message(
            secs(1),
            LinkId(index as u64),
            OverlayMessage::Contacts(vec![contact(index, 4)]),
        );
        bob.handle_message(
            secs(1),
            LinkId(index as u64),
            OverlayMessage::Role(Role::Mesh),
        );
    }
    actions(&mut bob);
    bob.handle_link_up(secs(2), LinkId(9), id(9), false, false);
    let sent = actions(&mut bob);
    let [
        OverlayAction::Send {
            message: OverlayMessage::Position(position),
            ..
        },
        others,
    ] = &sent[..]
    else {
        panic!("{sent:?}");
    };
    let OverlayAction::Send {
        message: OverlayMessage::Contacts(contacts),
        ..
    } = others
    else {
        panic!("{others:?}");
    };
    assert_eq!((position.free_slots, contacts.len()), (0, 7));
    bob.handle_message(secs(2), LinkId(9), OverlayMessage::Role(Role::Mesh));
    assert_eq!(actions(&mut bob), [send(LinkId(9), OverlayMessage::Refuse)]);
    // N-6.1: a link without a role is closed after 20 s.
    bob.handle_message(secs(2), LinkId(9), OverlayMessage::Position(alone(9, 4)));
    let closed = OverlayAction::Close {
        link: LinkId(9),
        reason: DisconnectReason::DiscoveryDone,
    };
    assert!(run(&mut bob, secs(22)).contains(&closed));
}

#[test]
fn overlay_with_too_many_links_closes_oldest_lazy_plumtree_link_first() {
    let mut all: Vec<usize> = (0..8).collect();
    all.sort_by_key(|index| core::cmp::Reverse(id(*index)));
    let mut bob = machine(all[0], Topology::PeerToPeer, &members(8), 0);
    let position = |count| {
        OverlayMessage::Position(Position {
            heartbeat: RootHeartbeat::new(id(all[7]), count),
            ..alone(all[7], 1)
        })
    };
    for (index, peer) in all.iter().copied().enumerate().skip(1) {
        let link = LinkId(index as u64);
        bob.handle_link_up(secs(index as u64), link, id(peer), false, false);
        if index == 7 {
            // N-5.4: this peer is in another partition, so it is accepted above the limit.
            bob.handle_message(secs(7), link, position(5));
        }
        bob.handle_message(secs(index as u64), link, OverlayMessage::Role(Role::Mesh));
        bob.handle_mode_changed(link, index < 3);
    }
    bob.handle_message(secs(8), LinkId(7), position(5));
    assert_eq!((bob.peers().count(), bob.root()), (7, id(all[7])));
    let non_send_actions = |bob: &mut Overlay| {
        let all = actions(bob).into_iter();
        all.filter(|action| !matches!(action, OverlayAction::Send { .. }))
            .collect::<Vec<_>>()
    };
    non_send_actions(&mut bob);
    bob.handle_broadcast(secs(50), false);
    bob.handle_message(secs(60), LinkId(7), position(6));
    assert_eq!(
        non_send_actions(&mut bob),
        [OverlayAction::Close {
            link: LinkId(3),
            reason: DisconnectReason::Full
        }]
    );
    for link in 3..8 {
        bob.handle_mode_changed(LinkId(link), true);
    }
    bob.handle_message(secs(120), LinkId(7), position(7));
    assert_eq!(
        non_send_actions(&mut bob),
        [],
        "eager links should be kept while broadcasts arrive"
    );
    bob.handle_message(secs(300), LinkId(7), position(8));
    assert_eq!(
        non_send_actions(&mut bob),
        [OverlayAction::Close {
            link: LinkId(1),
            reason: DisconnectReason::Full
        }]
    );
}

#[test]
fn spanning_tree_root_keeps_all_accepted_children() {
    let mut ann = machine(0, Topology::Hub, &members(10), 0);
    for index in 1..9 {
        ann.handle_link_up(secs(1), LinkId(index), id(index as usize), false, false);
        ann.handle_message(secs(1), LinkId(index), OverlayMessage::Role(Role::Parent));
    }
    let closed = |action: &OverlayAction| matches!(action, OverlayAction::Close { .. });
    assert!(!run(&mut ann, secs(3_600)).iter().any(closed));
    assert_eq!((ann.iter().count(), ann.free_slots()), (8, 0));
}

#[test]
fn inbound_link_does_not_evict_outbound_link() {
    let mut ann = machine(0, Topology::PeerToPeer, &members(40), 0);
    for index in 1..=12 {
        ann.handle_link_up(
            secs(index),
            LinkId(index),
            id(index as usize),
            index <= 6,
            false,
        );
        ann.handle_message(secs(index), LinkId(index), OverlayMessage::Role(Role::Mesh));
    }
    actions(&mut ann);
    // Each new inbound peer supplies a missing message, and evicts the oldest inbound neighbour.
    for index in 13..=30 {
        ann.handle_link_up(secs(index), LinkId(index), id(index as usize), false, false);
        ann.handle_sole_source(secs(index), LinkId(index));
        for action in actions(&mut ann) {
            if let OverlayAction::Close { link, .. } = action {
                ann.handle_link_down(secs(index), link);
            }
        }
    }
    assert!((1..=6).all(|index| ann.iter().any(|neighbour| neighbour.peer == id(index))));
}

#[test]
fn standby_parent_immediately_replaces_lost_spanning_tree_parent() {
    let mut ann = machine(9, Topology::Hub, &members(10), 0);
    let mut all: Vec<usize> = (0..9).collect();
    all.sort_by_key(|index| id(*index));
    let (root, standby) = (all[0], all[1]);
    let below = |index: usize| Position {
        heartbeat: RootHeartbeat::new(id(root), 5),
        path: vec![ShortId::from(&id(root)), ShortId::from(&id(index))],
        free_slots: 3,
    };
    for (link, position, peer) in [
        (
            1,
            Position {
                heartbeat: RootHeartbeat::new(id(root), 5),
                ..alone(root, 3)
            },
            root,
        ),
        (2, below(standby), standby),
    ] {
        ann.handle_link_up(secs(link), LinkId(link), id(peer), true, false);
        ann.handle_message(secs(link), LinkId(link), OverlayMessage::Position(position));
    }
    assert_eq!(ann.parent(), Some(id(root)));
    actions(&mut ann);
    ann.handle_link_down(secs(5), BOB);
    assert_eq!(ann.parent(), Some(id(standby)));
    assert!(actions(&mut ann).contains(&send(LinkId(2), OverlayMessage::Role(Role::Parent))));
}

#[test]
fn neighbour_with_an_empty_path_does_not_replace_a_lost_parent() {
    let mut ann = machine(9, Topology::Hub, &members(10), 0);
    let root = (0..9).min_by_key(|index| id(*index)).unwrap();
    let heartbeat = RootHeartbeat::new(id(root), 5);
    let position = Position {
        heartbeat,
        ..alone(root, 3)
    };
    ann.handle_link_up(secs(1), BOB, id(root), true, false);
    ann.handle_message(secs(1), BOB, OverlayMessage::Position(position.clone()));
    assert_eq!(ann.parent(), Some(id(root)));
    let forged = Position {
        path: Vec::new(),
        ..position
    };
    ann.handle_link_up(secs(2), LinkId(2), id((root + 1) % 9), false, false);
    ann.handle_message(secs(2), LinkId(2), OverlayMessage::Role(Role::Standby));
    ann.handle_message(secs(2), LinkId(2), OverlayMessage::Position(forged));
    ann.handle_link_down(secs(3), BOB);
    assert_eq!(ann.parent(), None);
}

#[test]
fn bot_without_links_backs_off_with_jitter_up_to_30_seconds() {
    let dials = |seed: u64| {
        let mut ann = machine(0, Topology::PeerToPeer, &members(3), seed);
        ann.add_contact(secs(1), contact(1, 1), Origin::Member);
        let mut times = Vec::new();
        while ann.wake_at() <= secs(7_200) {
            let now = ann.wake_at();
            ann.handle_timeout(now);
            if actions(&mut ann)
                .iter()
                .any(|action| matches!(action, OverlayAction::Dial { .. }))
            {
                times.push(now);
                ann.handle_dial_failed(now, id(1));
            }
        }
        times
            .windows(2)
            .map(|pair| pair[1].since(pair[0]))
            .collect::<Vec<_>>()
    };
    let (one, other) = (dials(1), dials(2));
    assert_ne!(one, other);
    for waits in [one, other] {
        assert!(
            waits[0] < Duration::from_secs(3) && (240..400).contains(&waits.len()),
            "{waits:?}"
        );
        assert!(
            waits.iter().all(|wait| *wait <= Duration::from_secs(30)),
            "{waits:?}"
        );
    }
}

#[test]
fn member_configured_as_preferred_displaces_ordinary_overlay_neighbour() {
    let config = OverlayConfig {
        topology: Topology::PeerToPeer,
        address: Some("1".into()),
        children: 8,
        preferred: BTreeSet::from([id(9)]),
    };
    let mut bob = Overlay::new(id(1), config, [0; 32], Instant::ZERO);
    bob.set_members(Instant::ZERO, members(20));
    for index in (2..8).chain([9]) {
        bob.handle_link_up(secs(index), LinkId(index), id(index as usize), false, false);
        actions(&mut bob);
        bob.handle_message(secs(index), LinkId(index), OverlayMessage::Role(Role::Mesh));
    }
    let sent = actions(&mut bob);
    assert_eq!(
        sent[0],
        OverlayAction::Close {
            link: LinkId(7),
            reason: DisconnectReason::Full
        }
    );
    assert!(
        bob.iter()
            .any(|neighbour| (neighbour.peer, neighbour.role) == (id(9), Role::Mesh))
    );
}

#[test]
fn tree_parent_is_dropped_when_path_to_root_forms_cycle() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    ann.handle_message(
        secs(1),
        BOB,
        OverlayMessage::Position(Position {
            heartbeat: RootHeartbeat::new(id(1), 5),
            ..alone(1, 3)
        }),
    );
    assert_eq!(ann.parent(), Some(id(1)));
    let cycle = [id(2), id(0), id(1)].iter().map(ShortId::from).collect();
    ann.handle_message(
        secs(2),
        BOB,
        OverlayMessage::Position(Position {
            heartbeat: RootHeartbeat::new(id(2), 6),
            path: cycle,
            free_slots: 3,
        }),
    );
    assert_eq!((ann.parent(), ann.root()), (None, id(0)));
}

#[test]
fn bot_without_listen_address_refuses_tree_children() {
    let config = OverlayConfig {
        children: 8,
        ..OverlayConfig::default()
    };
    let mut ann = Overlay::new(id(0), config, [0; 32], Instant::ZERO);
    ann.set_members(Instant::ZERO, members(3));
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    ann.handle_message(secs(1), BOB, OverlayMessage::Role(Role::Parent));
    let sent = actions(&mut ann);
    assert_eq!(sent[0], send(BOB, OverlayMessage::Position(alone(0, 0))));
    assert_eq!(sent[2], send(BOB, OverlayMessage::Refuse));
}

#[test]
fn address_book_is_restored_unless_corrupted() {
    let mut ann = machine(0, Topology::PeerToPeer, &members(9), 0);
    for index in 1..5 {
        ann.add_contact(secs(1), contact(index, 1), Origin::Member);
    }
    let item = run(&mut ann, secs(70))
        .into_iter()
        .find_map(|action| match action {
            OverlayAction::Persist { key, value } => Some((key, value)),
            _ => None,
        });
    let (key, value) = item.expect("address book is persisted within 70 s");
    ann.add_contact(
        secs(71),
        Contact {
            addresses: "elsewhere".into(),
            ..contact(1, 1)
        },
        Origin::Member,
    );
    let is_stored = |action: &OverlayAction| matches!(action, OverlayAction::Persist { .. });
    assert!(
        run(&mut ann, secs(3_600)).iter().any(is_stored),
        "a changed address should be persisted"
    );
    let dials = |value: &Bytes| {
        let mut again = machine(0, Topology::PeerToPeer, &members(9), 1);
        again.restore(&key, value);
        again.handle_timeout(secs(1));
        actions(&mut again).len()
    };
    assert_eq!(dials(&value), 3);
    for byte in 0..value.len() {
        let mut corrupted = value.to_vec();
        corrupted[byte] ^= 1;
        assert_eq!(dials(&corrupted.into()), 0, "byte {byte}");
    }
}

#[test]
fn flood_of_peer_addresses_leaves_address_book_bounded() {
    let all = members(250);
    let mut ann = machine(0, Topology::PeerToPeer, &all, 0);
    ann.handle_link_up(secs(1), BOB, id(1), false, false);
    for index in (1..240).step_by(8) {
        let contacts = (index..index + 8).map(|index| contact(index, 1)).collect();
        ann.handle_message(secs(1), BOB, OverlayMessage::Contacts(contacts));
        assert!(ann.address_book.len() <= 64);
    }
    assert!(actions(&mut ann).len() < 10);
}

#[test]
fn peer_that_sends_no_overlay_messages_becomes_tree_child_after_timeout() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.handle_link_up(secs(1), BOB, id(1), false, false);
    run(&mut ann, secs(20));
    assert_eq!(ann.iter().count(), 0);
    run(&mut ann, secs(22));
    let bob = Neighbour {
        link: BOB,
        peer: id(1),
        role: Role::Discovery,
        local_role: Role::Parent,
    };
    assert_eq!(ann.iter().collect::<Vec<_>>(), [bob]);
}

#[test]
fn announcements_of_spanning_tree_position_are_rate_limited() {
    let mut ann = machine(0, Topology::Hub, &members(9), 0);
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    ann.handle_message(
        secs(1),
        BOB,
        OverlayMessage::Position(Position {
            heartbeat: RootHeartbeat::new(id(1), 5),
            ..alone(1, 3)
        }),
    );
    ann.handle_link_up(secs(1), LinkId(2), id(2), false, false);
    ann.handle_message(secs(1), LinkId(2), OverlayMessage::Role(Role::Parent));
    assert_eq!(ann.parent(), Some(id(1)));
    actions(&mut ann);
    let mut sent = Vec::new();
    for count in 0..10_000 {
        let now = Instant::from_millis(2_000 + u64::from(count));
        let path = vec![ShortId([count as u8; 8]), ShortId::from(&id(1))];
        ann.handle_message(
            now,
            BOB,
            OverlayMessage::Position(Position {
                heartbeat: RootHeartbeat::new(id(1), 6 + count),
                path,
                free_slots: 3,
            }),
        );
        sent.extend(actions(&mut ann));
    }
    assert!(
        (15..=25).contains(&sent.len()),
        "{} messages in ten seconds",
        sent.len()
    );
    // The final position is still announced once the rate limit allows it.
    let last = run(&mut ann, secs(20));
    let [
        OverlayAction::Send {
            message: OverlayMessage::Position(position),
            ..
        },
    ] = &last[..]
    else {
        panic!("{last:?}")
    };
    assert_eq!(position.heartbeat.count, 10_005);
}

#[test]
fn overlay_leader_is_abandoned_when_removed_from_member_list() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.handle_link_up(secs(2), BOB, id(1), true, false);
    let path = vec![ShortId::from(&id(2)), ShortId::from(&id(1))];
    let heartbeat = |count| {
        OverlayMessage::Position(Position {
            heartbeat: RootHeartbeat::new(id(2), count),
            path: path.clone(),
            free_slots: 3,
        })
    };
    ann.handle_message(secs(2), BOB, heartbeat(1));
    assert_eq!(ann.root(), id(2));
    ann.set_members(secs(3), members(2));
    for minute in 1..5 {
        run(&mut ann, secs(60 * minute));
        ann.handle_message(secs(60 * minute), BOB, heartbeat(1 + minute as u32));
    }
    assert_eq!(ann.root(), id(0));
}

/// Creates an overlay state machine for tests that has already joined the spanning tree as a child
/// of the test member Bob. `heartbeat` is the heartbeat of that tree's root.
fn child_of_bob(index: usize, members: &Arc<BTreeSet<BotId>>, heartbeat: RootHeartbeat) -> Overlay {
    let mut ann = machine(index, Topology::Hub, members, 0);
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    ann.handle_message(
        secs(1),
        BOB,
        OverlayMessage::Position(Position {
            heartbeat,
            ..alone(1, 3)
        }),
    );
    assert_eq!((ann.parent(), ann.root()), (Some(id(1)), heartbeat.root));
    ann
}

#[test]
fn timed_out_overlay_leaders_cannot_be_revived_by_replayed_heartbeats() {
    let all = members(9);
    let mut sorted: Vec<BotId> = all
        .iter()
        .copied()
        .filter(|member| ![id(1), id(2)].contains(member))
        .collect();
    sorted.truncate(2);
    let position = |root: BotId| {
        OverlayMessage::Position(Position {
            heartbeat: RootHeartbeat::new(root, 5),
            ..alone(1, 3)
        })
    };
    let mut ann = child_of_bob(2, &all, RootHeartbeat::new(sorted[0], 5));
    run(&mut ann, secs(300));
    assert_eq!(ann.root(), id(2), "the first root should have expired");
    ann.handle_message(secs(300), BOB, position(sorted[1]));
    assert_eq!(ann.root(), sorted[1]);
    run(&mut ann, secs(600));
    assert_eq!(ann.root(), id(2), "the second root should have expired");
    ann.handle_message(secs(600), BOB, position(sorted[0]));
    assert_eq!(ann.root(), id(2));
}

#[test]
fn addresses_reported_by_peers_do_not_replace_verified_addresses() {
    let mut ann = machine(0, Topology::PeerToPeer, &members(250), 0);
    for index in 1..=4 {
        ann.add_contact(secs(1), contact(index, 1), Origin::Member);
        ann.handle_link_up(secs(1), LinkId(index as u64), id(index), true, false);
    }
    let false_contact = |index: usize| Contact {
        addresses: "nowhere".into(),
        ..contact(index, 1)
    };
    for index in (1..240).step_by(8).cycle().take(1_000) {
        ann.handle_message(
            secs(2),
            BOB,
            OverlayMessage::Contacts((index..index + 8).map(false_contact).collect()),
        );
    }
    for index in 2..=4 {
        ann.handle_link_down(secs(3), LinkId(index));
        ann.handle_dial_failed(secs(3), id(index as usize));
    }
    for index in (1..240).step_by(8).cycle().take(1_000) {
        ann.handle_message(
            secs(3),
            BOB,
            OverlayMessage::Contacts((index..index + 8).map(false_contact).collect()),
        );
    }
    let known: Vec<&str> = (2..=4)
        .filter_map(|index| ann.addresses_of(&id(index))?.0.iter().next())
        .collect();
    assert_eq!(known, ["2", "3", "4"]);
}
