//! One machine, and whole lists of what it asks.

use alloc::vec;

use super::*;

const BOB: LinkId = LinkId(1);

fn actions(neighbours: &mut Neighbours) -> Vec<NeighbourAction> {
    core::iter::from_fn(|| neighbours.poll()).collect()
}

/// Ticks whenever it is due.
fn run(neighbours: &mut Neighbours, until: Instant) -> Vec<NeighbourAction> {
    while neighbours.wake_at() <= until {
        neighbours.handle_tick(neighbours.wake_at());
    }
    actions(neighbours)
}

fn send(link: LinkId, message: NeighbourMessage) -> NeighbourAction {
    NeighbourAction::Send { link, message }
}

fn alone(at: usize, free: u8) -> Position {
    Position {
        beat: Beat::new(id(at), 0),
        path: vec![ShortId::from(&id(at))],
        free,
    }
}

#[test]
fn i4_a_newcomer_dials_whom_it_knows_and_becomes_a_child() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    assert_eq!(actions(&mut ann), []);
    ann.learn(secs(1), contact(1, 1));
    assert_eq!(
        actions(&mut ann),
        [NeighbourAction::Dial {
            peer: id(1),
            address: "1".into()
        }]
    );
    ann.handle_link_up(secs(2), BOB, id(1), true, false);
    let own = NeighbourMessage::Contacts(vec![contact(0, 8)]);
    assert_eq!(
        actions(&mut ann),
        [
            send(BOB, NeighbourMessage::Place(alone(0, 8))),
            send(BOB, own)
        ]
    );
    let bob = Position {
        beat: Beat::new(id(1), 5),
        ..alone(1, 3)
    };
    ann.handle_message(secs(2), BOB, NeighbourMessage::Place(bob));
    assert_eq!(
        actions(&mut ann),
        [
            send(BOB, NeighbourMessage::Role(Role::Parent)),
            NeighbourAction::SetEager {
                link: BOB,
                is_eager: true
            }
        ]
    );
    assert_eq!((ann.parent(), ann.root()), (Some(id(1)), id(1)));
}

#[test]
fn a_host_that_is_always_late_dials_again_all_the_same() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.learn(secs(0), contact(1, 1));
    assert_eq!(actions(&mut ann).len(), 1);
    ann.handle_dial_failed(secs(0), id(1));
    let dials = (1..30).map(|tick| {
        ann.handle_tick(secs(4 * tick));
        let dials = actions(&mut ann).len();
        (0..dials).for_each(|_| ann.handle_dial_failed(secs(4 * tick), id(1)));
        dials
    });
    assert!(dials.sum::<usize>() >= 3);
}

#[test]
fn a_root_that_starts_again_is_ahead_of_its_earlier_life() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.outdo_past(UnixMillis(1_000 * 60_000));
    ann.handle_link_up(secs(1), BOB, id(1), false, false);
    ann.handle_message(secs(1), BOB, NeighbourMessage::Role(Role::Parent));
    let beats = run(&mut ann, secs(70))
        .into_iter()
        .filter_map(|action| match action {
            NeighbourAction::Send {
                message: NeighbourMessage::Place(place),
                ..
            } => Some(place.beat.count),
            _ => None,
        });
    assert!(beats.max().is_some_and(|beat| beat > 1_000));
}

#[test]
fn two_who_gave_each_other_up_become_neighbours_again() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    let bob = Position {
        beat: Beat::new(id(1), 5),
        ..alone(1, 3)
    };
    ann.handle_message(secs(1), BOB, NeighbourMessage::Place(bob));
    // Its next beats do not come.
    run(&mut ann, secs(900));
    ann.handle_link_down(secs(900), BOB);
    ann.handle_link_up(secs(901), LinkId(2), id(1), true, false);
    actions(&mut ann);
    ann.handle_message(secs(901), LinkId(2), NeighbourMessage::Place(alone(1, 3)));
    let takes = |action: &NeighbourAction| {
        matches!(
            action,
            NeighbourAction::Send {
                message: NeighbourMessage::Role(Role::Parent | Role::Spare),
                ..
            }
        )
    };
    assert!(actions(&mut ann).iter().any(takes));
}

#[test]
fn a_dial_under_way_keeps_nobody_awake() {
    let mut ann = machine(0, Topology::PeerToPeer, &members(3), 0);
    ann.learn(secs(1), contact(1, 1));
    assert_eq!(
        actions(&mut ann),
        [NeighbourAction::Dial {
            peer: id(1),
            address: "1".into()
        }]
    );
    let wakes = core::iter::from_fn(|| {
        let wake_at = ann.wake_at();
        ann.handle_tick(wake_at);
        (wake_at <= secs(30)).then_some(wake_at)
    });
    assert!(wakes.take(100).count() < 5);
}

#[test]
fn a_full_member_names_others_to_a_newcomer() {
    let mut bob = machine(1, Topology::PeerToPeer, &members(20), 0);
    for at in 2..8 {
        bob.handle_link_up(secs(1), LinkId(at as u64), id(at), false, false);
        bob.handle_message(
            secs(1),
            LinkId(at as u64),
            NeighbourMessage::Contacts(vec![contact(at, 4)]),
        );
        bob.handle_message(
            secs(1),
            LinkId(at as u64),
            NeighbourMessage::Role(Role::Near),
        );
    }
    actions(&mut bob);
    bob.handle_link_up(secs(2), LinkId(9), id(9), false, false);
    let said = actions(&mut bob);
    let [
        NeighbourAction::Send {
            message: NeighbourMessage::Place(place),
            ..
        },
        others,
    ] = &said[..]
    else {
        panic!("{said:?}");
    };
    let NeighbourAction::Send {
        message: NeighbourMessage::Contacts(contacts),
        ..
    } = others
    else {
        panic!("{others:?}");
    };
    assert_eq!((place.free, contacts.len()), (0, 7));
    bob.handle_message(secs(2), LinkId(9), NeighbourMessage::Role(Role::Near));
    assert_eq!(
        actions(&mut bob),
        [send(LinkId(9), NeighbourMessage::Refuse)]
    );
    // Whoever stays without a role is shown out.
    bob.handle_message(secs(2), LinkId(9), NeighbourMessage::Place(alone(9, 4)));
    let closed = NeighbourAction::Close {
        link: LinkId(9),
        why: Parting::Visit,
    };
    assert!(run(&mut bob, secs(22)).contains(&closed));
}

#[test]
fn what_is_too_much_after_parts_met_is_the_oldest_lazy_link() {
    let mut all: Vec<usize> = (0..8).collect();
    all.sort_by_key(|at| core::cmp::Reverse(id(*at)));
    let mut bob = machine(all[0], Topology::PeerToPeer, &members(8), 0);
    let place = |count| {
        NeighbourMessage::Place(Position {
            beat: Beat::new(id(all[7]), count),
            ..alone(all[7], 1)
        })
    };
    for (at, peer) in all.iter().copied().enumerate().skip(1) {
        let link = LinkId(at as u64);
        bob.handle_link_up(secs(at as u64), link, id(peer), false, false);
        if at == 7 {
            // It comes from another part, so it is not refused.
            bob.handle_message(secs(7), link, place(5));
        }
        bob.handle_message(secs(at as u64), link, NeighbourMessage::Role(Role::Near));
        bob.note_eager(link, at < 3);
    }
    bob.handle_message(secs(8), LinkId(7), place(5));
    assert_eq!((bob.peers().count(), bob.root()), (7, id(all[7])));
    let does = |bob: &mut Neighbours| {
        let all = actions(bob).into_iter();
        all.filter(|action| !matches!(action, NeighbourAction::Send { .. }))
            .collect::<Vec<_>>()
    };
    does(&mut bob);
    bob.note_live(secs(50), false);
    bob.handle_message(secs(60), LinkId(7), place(6));
    assert_eq!(
        does(&mut bob),
        [NeighbourAction::Close {
            link: LinkId(3),
            why: Parting::Full
        }]
    );
    (3..8).for_each(|link| bob.note_eager(LinkId(link), true));
    bob.handle_message(secs(120), LinkId(7), place(7));
    assert_eq!(does(&mut bob), [], "live messages need them all");
    bob.handle_message(secs(300), LinkId(7), place(8));
    assert_eq!(
        does(&mut bob),
        [NeighbourAction::Close {
            link: LinkId(1),
            why: Parting::Full
        }]
    );
}

#[test]
fn a_root_keeps_all_the_children_that_it_takes() {
    let mut ann = machine(0, Topology::Hub, &members(10), 0);
    for at in 1..9 {
        ann.handle_link_up(secs(1), LinkId(at), id(at as usize), false, false);
        ann.handle_message(secs(1), LinkId(at), NeighbourMessage::Role(Role::Parent));
    }
    let closed = |action: &NeighbourAction| matches!(action, NeighbourAction::Close { .. });
    assert!(!run(&mut ann, secs(3_600)).iter().any(closed));
    assert_eq!((ann.iter().count(), ann.free()), (8, 0));
}

#[test]
fn whoever_came_by_himself_takes_no_place_of_those_whom_the_bot_chose() {
    let mut ann = machine(0, Topology::PeerToPeer, &members(40), 0);
    for at in 1..=12 {
        ann.handle_link_up(secs(at), LinkId(at), id(at as usize), at <= 6, false);
        ann.handle_message(secs(at), LinkId(at), NeighbourMessage::Role(Role::Near));
    }
    actions(&mut ann);
    // Each has news of its own, and the oldest who came so too makes room for it.
    for at in 13..=30 {
        ann.handle_link_up(secs(at), LinkId(at), id(at as usize), false, false);
        ann.handle_informed(secs(at), LinkId(at));
        for action in actions(&mut ann) {
            if let NeighbourAction::Close { link, .. } = action {
                ann.handle_link_down(secs(at), link);
            }
        }
    }
    assert!((1..=6).all(|at| ann.iter().any(|neighbour| neighbour.peer == id(at))));
}

#[test]
fn the_backup_takes_the_lost_parents_place_at_once() {
    let mut ann = machine(9, Topology::Hub, &members(10), 0);
    let mut all: Vec<usize> = (0..9).collect();
    all.sort_by_key(|at| id(*at));
    let (root, backup) = (all[0], all[1]);
    let below = |at: usize| Position {
        beat: Beat::new(id(root), 5),
        path: vec![ShortId::from(&id(root)), ShortId::from(&id(at))],
        free: 3,
    };
    for (link, place, peer) in [
        (
            1,
            Position {
                beat: Beat::new(id(root), 5),
                ..alone(root, 3)
            },
            root,
        ),
        (2, below(backup), backup),
    ] {
        ann.handle_link_up(secs(link), LinkId(link), id(peer), true, false);
        ann.handle_message(secs(link), LinkId(link), NeighbourMessage::Place(place));
    }
    assert_eq!(ann.parent(), Some(id(root)));
    actions(&mut ann);
    ann.handle_link_down(secs(5), BOB);
    assert_eq!(ann.parent(), Some(id(backup)));
    assert!(actions(&mut ann).contains(&send(LinkId(2), NeighbourMessage::Role(Role::Parent))));
}

#[test]
fn whoever_does_not_answer_is_dialled_ever_more_rarely_and_never_in_step() {
    let dials = |seed: u64| {
        let mut ann = machine(0, Topology::PeerToPeer, &members(3), seed);
        ann.learn(secs(1), contact(1, 1));
        let mut times = Vec::new();
        while ann.wake_at() <= secs(7_200) {
            let now = ann.wake_at();
            ann.handle_tick(now);
            if actions(&mut ann)
                .iter()
                .any(|action| matches!(action, NeighbourAction::Dial { .. }))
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
            waits[0] < Duration::from_secs(3) && waits.len() < 30,
            "{waits:?}"
        );
        assert!(
            waits[waits.len() - 1] > Duration::from_secs(200),
            "{waits:?}"
        );
    }
}

#[test]
fn a_preferred_member_takes_the_place_of_another() {
    let config = NeighbourConfig {
        topology: Topology::PeerToPeer,
        address: Some("1".into()),
        children: 8,
        preferred: BTreeSet::from([id(9)]),
    };
    let mut bob = Neighbours::new(id(1), config, [0; 32], Instant::ZERO);
    bob.set_members(Instant::ZERO, members(20));
    for at in (2..8).chain([9]) {
        bob.handle_link_up(secs(at), LinkId(at), id(at as usize), false, false);
        actions(&mut bob);
        bob.handle_message(secs(at), LinkId(at), NeighbourMessage::Role(Role::Near));
    }
    let said = actions(&mut bob);
    assert_eq!(
        said[0],
        NeighbourAction::Close {
            link: LinkId(7),
            why: Parting::Full
        }
    );
    assert!(
        bob.iter()
            .any(|neighbour| (neighbour.peer, neighbour.role) == (id(9), Role::Near))
    );
}

#[test]
fn a_parent_below_oneself_is_left_at_once() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    ann.handle_message(
        secs(1),
        BOB,
        NeighbourMessage::Place(Position {
            beat: Beat::new(id(1), 5),
            ..alone(1, 3)
        }),
    );
    assert_eq!(ann.parent(), Some(id(1)));
    let circle = [id(2), id(0), id(1)].iter().map(ShortId::from).collect();
    ann.handle_message(
        secs(2),
        BOB,
        NeighbourMessage::Place(Position {
            beat: Beat::new(id(2), 6),
            path: circle,
            free: 3,
        }),
    );
    assert_eq!((ann.parent(), ann.root()), (None, id(0)));
}

#[test]
fn a_client_takes_nobody() {
    let config = NeighbourConfig {
        children: 8,
        ..NeighbourConfig::default()
    };
    let mut ann = Neighbours::new(id(0), config, [0; 32], Instant::ZERO);
    ann.set_members(Instant::ZERO, members(3));
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    ann.handle_message(secs(1), BOB, NeighbourMessage::Role(Role::Parent));
    let said = actions(&mut ann);
    assert_eq!(said[0], send(BOB, NeighbourMessage::Place(alone(0, 0))));
    assert_eq!(said[2], send(BOB, NeighbourMessage::Refuse));
}

#[test]
fn addresses_survive_a_restart_and_damage_does_no_harm() {
    let mut ann = machine(0, Topology::PeerToPeer, &members(9), 0);
    (1..5).for_each(|at| ann.learn(secs(1), contact(at, 1)));
    let record = run(&mut ann, secs(70))
        .into_iter()
        .find_map(|action| match action {
            NeighbourAction::Persist { key, value } => Some((key, value)),
            _ => None,
        });
    let (key, value) = record.expect("it is stored after a minute");
    ann.learn(
        secs(71),
        Contact {
            address: "elsewhere".into(),
            ..contact(1, 1)
        },
    );
    let is_stored = |action: &NeighbourAction| matches!(action, NeighbourAction::Persist { .. });
    assert!(
        run(&mut ann, secs(3_600)).iter().any(is_stored),
        "the new address"
    );
    let dials = |value: &Bytes| {
        let mut again = machine(0, Topology::PeerToPeer, &members(9), 1);
        again.restore(&key, value);
        again.handle_tick(secs(1));
        actions(&mut again).len()
    };
    assert_eq!(dials(&value), 3);
    for byte in 0..value.len() {
        let mut damaged = value.to_vec();
        damaged[byte] ^= 1;
        assert_eq!(dials(&damaged.into()), 0, "byte {byte}");
    }
}

#[test]
fn inv11_whatever_is_said_of_addresses_memory_is_bounded() {
    let all = members(250);
    let mut ann = machine(0, Topology::PeerToPeer, &all, 0);
    ann.handle_link_up(secs(1), BOB, id(1), false, false);
    for at in (1..240).step_by(8) {
        let contacts = (at..at + 8).map(|at| contact(at, 1)).collect();
        ann.handle_message(secs(1), BOB, NeighbourMessage::Contacts(contacts));
        assert!(ann.book.len() <= 64);
    }
    assert!(actions(&mut ann).len() < 10);
}

#[test]
fn a_peer_that_knows_only_live_messages_is_taken_after_a_while() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.handle_link_up(secs(1), BOB, id(1), false, false);
    run(&mut ann, secs(20));
    assert_eq!(ann.iter().count(), 0);
    run(&mut ann, secs(22));
    let bob = Neighbour {
        link: BOB,
        peer: id(1),
        role: Role::Guest,
        serves_as: Role::Parent,
    };
    assert_eq!(ann.iter().collect::<Vec<_>>(), [bob]);
}

#[test]
fn a_parent_that_says_something_new_all_the_time_makes_nobody_talk() {
    let mut ann = machine(0, Topology::Hub, &members(9), 0);
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    ann.handle_message(
        secs(1),
        BOB,
        NeighbourMessage::Place(Position {
            beat: Beat::new(id(1), 5),
            ..alone(1, 3)
        }),
    );
    ann.handle_link_up(secs(1), LinkId(2), id(2), false, false);
    ann.handle_message(secs(1), LinkId(2), NeighbourMessage::Role(Role::Parent));
    assert_eq!(ann.parent(), Some(id(1)));
    actions(&mut ann);
    let mut said = Vec::new();
    for count in 0..10_000 {
        let now = Instant::from_millis(2_000 + u64::from(count));
        let path = vec![ShortId([count as u8; 8]), ShortId::from(&id(1))];
        ann.handle_message(
            now,
            BOB,
            NeighbourMessage::Place(Position {
                beat: Beat::new(id(1), 6 + count),
                path,
                free: 3,
            }),
        );
        said.extend(actions(&mut ann));
    }
    assert!(
        (15..=25).contains(&said.len()),
        "{} messages in ten seconds",
        said.len()
    );
    // The last word is told all the same.
    let last = run(&mut ann, secs(20));
    let [
        NeighbourAction::Send {
            message: NeighbourMessage::Place(place),
            ..
        },
    ] = &last[..]
    else {
        panic!("{last:?}")
    };
    assert_eq!(place.beat.count, 10_005);
}

#[test]
fn a_root_that_is_removed_is_followed_no_longer() {
    let mut ann = machine(0, Topology::Hub, &members(3), 0);
    ann.handle_link_up(secs(2), BOB, id(1), true, false);
    let path = vec![ShortId::from(&id(2)), ShortId::from(&id(1))];
    let beat = |count| {
        NeighbourMessage::Place(Position {
            beat: Beat::new(id(2), count),
            path: path.clone(),
            free: 3,
        })
    };
    ann.handle_message(secs(2), BOB, beat(1));
    assert_eq!(ann.root(), id(2));
    ann.set_members(secs(3), members(2));
    for minute in 1..5 {
        run(&mut ann, secs(60 * minute));
        ann.handle_message(secs(60 * minute), BOB, beat(1 + minute as u32));
    }
    assert_eq!(ann.root(), id(0));
}

/// A child of Bob's, in the part of a root that others have.
fn child_of_bob(at: usize, members: &Arc<BTreeSet<BotId>>, beat: Beat) -> Neighbours {
    let mut ann = machine(at, Topology::Hub, members, 0);
    ann.handle_link_up(secs(1), BOB, id(1), true, false);
    ann.handle_message(
        secs(1),
        BOB,
        NeighbourMessage::Place(Position {
            beat,
            ..alone(1, 3)
        }),
    );
    assert_eq!((ann.parent(), ann.root()), (Some(id(1)), beat.root));
    ann
}

#[test]
fn two_dead_roots_are_not_said_to_live_by_turns() {
    let all = members(9);
    let mut sorted: Vec<BotId> = all
        .iter()
        .copied()
        .filter(|member| ![id(1), id(2)].contains(member))
        .collect();
    sorted.truncate(2);
    let place = |root: BotId| {
        NeighbourMessage::Place(Position {
            beat: Beat::new(root, 5),
            ..alone(1, 3)
        })
    };
    let mut ann = child_of_bob(2, &all, Beat::new(sorted[0], 5));
    run(&mut ann, secs(300));
    assert_eq!(ann.root(), id(2), "the first one is silent");
    ann.handle_message(secs(300), BOB, place(sorted[1]));
    assert_eq!(ann.root(), sorted[1]);
    run(&mut ann, secs(600));
    assert_eq!(ann.root(), id(2), "the second one is silent");
    ann.handle_message(secs(600), BOB, place(sorted[0]));
    assert_eq!(ann.root(), id(2));
}

#[test]
fn nobody_talks_away_the_addresses_at_which_others_answered() {
    let mut ann = machine(0, Topology::PeerToPeer, &members(250), 0);
    for at in 1..=4 {
        ann.learn(secs(1), contact(at, 1));
        ann.handle_link_up(secs(1), LinkId(at as u64), id(at), true, false);
    }
    let lie = |at: usize| Contact {
        address: "nowhere".into(),
        ..contact(at, 1)
    };
    for at in (1..240).step_by(8).cycle().take(1_000) {
        ann.handle_message(
            secs(2),
            BOB,
            NeighbourMessage::Contacts((at..at + 8).map(lie).collect()),
        );
    }
    for at in 2..=4 {
        ann.handle_link_down(secs(3), LinkId(at));
        ann.handle_dial_failed(secs(3), id(at as usize));
    }
    for at in (1..240).step_by(8).cycle().take(1_000) {
        ann.handle_message(
            secs(3),
            BOB,
            NeighbourMessage::Contacts((at..at + 8).map(lie).collect()),
        );
    }
    let known: Vec<String> = (2..=4).filter_map(|at| ann.book.address(&id(at))).collect();
    assert_eq!(known, ["2", "3", "4"]);
}
