//! C-3, C-18 … C-30: friends, and the key of somebody by the word of a majority.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;

use super::SECOND;
use super::world::{ClusterWorld, RELAY};
use crate::calls::SealedNote;
use crate::links::LinkErrand;
use crate::message::ClusterMessage;
use crate::{ClusterAction, ClusterError, ClusterEvent, MAX_TEXT};
use interbot::crypto::{self, Pure, Random};
use interbot::protocol::link::Code;
use interbot::{BotId, Identity};

const PARCEL: u8 = 92;
const POLL: u8 = 94;
const BALLOT: u8 = 95;
const TEXT: u8 = 96;

/// Three clusters of four, and two bots in two of them that neither lead nor are the backup.
fn world() -> (ClusterWorld, usize, usize) {
    let mut world = ClusterWorld::new(30 * SECOND);
    world.most_members = 4;
    let all = world.village(12);
    assert_eq!(world.acting().len(), 3);
    (world, all[3], all[7])
}

fn befriend(world: &mut ClusterWorld, one: usize, other: usize) {
    for (bot, friend) in [(one, world.id(other)), (other, world.id(one))] {
        world
            .with(bot, |cluster, now| cluster.befriend(now, friend))
            .expect("there is room");
    }
}

fn call(world: &mut ClusterWorld, from: usize, to: usize) {
    let friend = world.id(to);
    world
        .with(from, |cluster, now| cluster.call(now, friend))
        .expect("a friend");
}

fn say(world: &mut ClusterWorld, from: usize, to: usize, text: &[u8]) {
    let friend = world.id(to);
    world
        .with(from, |cluster, now| cluster.say(now, &friend, text))
        .expect("it was reached");
}

/// What a bot heard from its friends.
fn heard(world: &ClusterWorld, bot: usize) -> Vec<(BotId, Bytes)> {
    let text = |event: &ClusterEvent| match event {
        ClusterEvent::Text { friend, text } => Some((*friend, text.clone())),
        _ => None,
    };
    world.bots[bot].events.iter().filter_map(text).collect()
}

fn has_reached(world: &ClusterWorld, bot: usize, friend: usize, is_direct: bool) -> bool {
    world.bots[bot].events.contains(&ClusterEvent::Reached {
        friend: world.id(friend),
        is_direct,
    })
}

/// The password that a friend has to show now.
fn password(world: &ClusterWorld, bot: usize, friend: usize) -> [u8; 16] {
    world.bots[bot].cluster.as_ref().expect("it runs").calls[&world.id(friend)].password
}

fn ask(world: &mut ClusterWorld, asker: usize, of: usize) -> (Option<BotId>, (usize, usize)) {
    let handle = world
        .directory(of)
        .and_then(|it| it.get(&world.id(of)))
        .expect("a member")
        .handle();
    world
        .with(asker, |cluster, now| cluster.ask_key(now, &handle))
        .expect("nothing else is asked");
    world.run(11 * SECOND);
    match world.bots[asker].events.last() {
        Some(ClusterEvent::Key { key, votes, .. }) => (*key, *votes),
        other => panic!("{other:?}"),
    }
}

#[test]
fn c3_what_is_for_another_cluster_goes_by_way_of_the_controllers() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    world.traffic.clear();
    call(&mut world, ann, bob);
    world.run(SECOND);
    assert!(has_reached(&world, ann, bob, true));
    // To its own controller, once to each of the others, and to the friend.
    assert_eq!(world.traffic[&PARCEL].0, 1 + 2 + 1);
}

#[test]
fn c18_and_c19_a_key_and_the_friends_last_over_restarts() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    world.run(SECOND);
    world.kill(ann);
    world.start(ann);
    world.run(5 * SECOND);
    let cluster = world.bots[ann].cluster.as_ref().expect("it runs");
    assert_eq!(
        cluster.friends().copied().collect::<Vec<_>>(),
        [world.id(bob)]
    );
    world.traffic.clear();
    call(&mut world, ann, bob);
    world.run(SECOND);
    assert!(has_reached(&world, ann, bob, true) && !world.traffic.contains_key(&POLL));
    let other = world.id(ann);
    world.with(bob, |cluster, now| cluster.unfriend(now, &other));
    assert_eq!(
        world.with(bob, |cluster, now| cluster.call(now, other)),
        Err(ClusterError::NoFriend)
    );
}

#[test]
fn c20_and_c21_a_call_is_read_by_a_friend_alone_and_a_strangers_is_told() {
    let (mut world, ann, bob) = world();
    let friend = world.id(bob);
    world
        .with(ann, |cluster, now| cluster.befriend(now, friend))
        .expect("there is room");
    call(&mut world, ann, bob);
    world.run(61 * SECOND);
    assert!(
        world.bots[bob]
            .events
            .contains(&ClusterEvent::Stranger(world.id(ann)))
    );
    assert!(world.bots[ann].events.contains(&ClusterEvent::Lost(friend)));
}

/// Gives a bot what another one sealed for it. Whether it did anything.
fn does_something(world: &mut ClusterWorld, to: usize, text: &[u8]) -> bool {
    let state = |world: &ClusterWorld| {
        (
            world.bots[to].events.len(),
            world.bots[to].cluster.as_ref().map(|it| it.last_link),
        )
    };
    let before = state(world);
    let sealed = crypto::seal(
        &Pure,
        &mut Random::from_seed(&[1; 32]),
        world.id(to).as_bytes(),
        text,
    );
    deliver(world, to, &sealed.expect("a key").into());
    state(world) != before
}

#[test]
fn c21_whoever_reads_a_call_cannot_pass_it_on_as_one_for_another() {
    let (mut world, ann, bob) = world();
    let other = world.backup(bob);
    befriend(&mut world, ann, bob);
    befriend(&mut world, ann, other);
    let sealed = caught_call(&mut world, ann, bob);
    let text =
        crypto::open(&Pure, world.bots[bob].identity.seed(), &sealed).expect("it is for bob");
    assert!(!does_something(&mut world, other, &text));
    assert!(does_something(&mut world, bob, &text));
}

#[test]
fn c3_a_controller_speaks_for_nobody_else() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    let address = SocketAddr::new(world.bots[ann].ip, 7700);
    let call = SealedNote::Call {
        address,
        password: [1; 16],
        number: u64::MAX,
        taken: 0,
        answers: None,
    }
    .to_bytes();
    let text = [&world.id(ann).as_bytes()[..], &call].concat();
    let signed = [world.id(bob).as_bytes(), &text[..]].concat();
    for (signer, is_believed) in [(world.controller(bob), false), (ann, true)] {
        let signature = world.with(signer, |cluster, _| cluster.sign("letter", &signed));
        assert_eq!(
            does_something(&mut world, bob, &[&text[..], &signature].concat()),
            is_believed
        );
    }
}

#[test]
fn c22_c26_and_c27_the_friend_connects_and_what_they_say_crosses_no_network() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    call(&mut world, ann, bob);
    let took = world
        .until(SECOND, |world| has_reached(world, ann, bob, true))
        .expect("it comes");
    assert!(took < SECOND / 2, "{took:?}");
    world.run(SECOND);
    assert!(has_reached(&world, bob, ann, true));
    world.traffic.clear();
    say(&mut world, ann, bob, b"hello");
    say(&mut world, bob, ann, b"hello yourself");
    world.run(SECOND);
    assert_eq!(
        heard(&world, bob),
        [(world.id(ann), Bytes::from_static(b"hello"))]
    );
    assert_eq!(heard(&world, ann).len(), 1);
    assert!(world.traffic[&TEXT].0 == 2 && !world.traffic.contains_key(&PARCEL));
    let friend = world.id(bob);
    let long = world.with(ann, |cluster, now| {
        cluster.say(now, &friend, &[0; MAX_TEXT + 1])
    });
    assert_eq!(long, Err(ClusterError::TooLong));
}

#[test]
fn c23_nobody_connects_who_was_not_called() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    let (key, ip) = (world.id(bob), world.bots[bob].ip);
    for credentials in [&[][..], &[0; 16], &[0; 15], &[30, 20]] {
        assert_eq!(
            world.knock_at(ann, key, ip, credentials),
            Err(Code::UnknownMember)
        );
    }
}

#[test]
fn c24_and_c25_a_password_is_for_one_friend_and_one_call() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    let (key, ip) = (world.id(bob), world.bots[bob].ip);
    call(&mut world, ann, bob);
    let old = password(&world, ann, bob);
    // Somebody else has it.
    assert_eq!(
        world.knock_at(ann, world.id(5), ip, &old),
        Err(Code::UnknownMember)
    );
    call(&mut world, ann, bob);
    let new = password(&world, ann, bob);
    assert_ne!(old, new);
    assert_eq!(world.knock_at(ann, key, ip, &old), Err(Code::UnknownMember));
    assert!(world.knock_at(ann, key, ip, &new).is_ok());
    assert_eq!(
        world.knock_at(ann, key, ip, &new),
        Err(Code::UnknownMember),
        "it was used"
    );
    // After three wrong ones the right one is worth nothing.
    let (other, friend) = (world.id(ann), world.bots[ann].ip);
    world.kill(ann);
    world.run(SECOND);
    call(&mut world, bob, ann);
    for _ in 0..3 {
        assert_eq!(
            world.knock_at(bob, other, friend, &[1; 16]),
            Err(Code::UnknownMember)
        );
    }
    let right = password(&world, bob, ann);
    assert_eq!(
        world.knock_at(bob, other, friend, &right),
        Err(Code::UnknownMember)
    );
}

#[test]
fn friends_of_whom_one_cannot_be_dialled_connect_the_other_way_round() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    world.bots[ann].is_hidden = true;
    call(&mut world, ann, bob);
    world.run(3 * SECOND);
    assert!(has_reached(&world, ann, bob, true) && has_reached(&world, bob, ann, true));
}

#[test]
fn friends_who_cannot_reach_each_other_talk_through_the_controllers() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    world.cut(&[ann], &[bob], true);
    call(&mut world, ann, bob);
    world.run(5 * SECOND);
    assert!(has_reached(&world, ann, bob, false) && has_reached(&world, bob, ann, false));
    for number in 0..5 {
        say(&mut world, ann, bob, &[number]);
        say(&mut world, bob, ann, &[number]);
    }
    world.run(SECOND);
    assert_eq!((heard(&world, ann).len(), heard(&world, bob).len()), (5, 5));
    // What is too much is not lost in silence.
    let friend = world.id(bob);
    let said = (0..50)
        .filter(|_| {
            world
                .with(ann, |cluster, now| cluster.say(now, &friend, b"x"))
                .is_ok()
        })
        .count();
    assert_eq!(
        world.with(ann, |cluster, now| cluster.say(now, &friend, b"x")),
        Err(ClusterError::TooFast)
    );
    world.run(SECOND);
    assert_eq!(heard(&world, bob).len(), 5 + said);
    say(&mut world, ann, bob, b"x");
}

/// A call that somebody on the way keeps for himself.
fn caught_call(world: &mut ClusterWorld, from: usize, to: usize) -> Bytes {
    let (friend, now) = (world.id(to), world.clock(from));
    let cluster = world.bots[from].cluster.as_mut().expect("it runs");
    cluster.call(now, friend).expect("a friend");
    let caught = core::iter::from_fn(|| cluster.poll()).find_map(|action| match action {
        ClusterAction::Send { bytes, .. } => ClusterMessage::decode(&bytes).ok(),
        _ => None,
    });
    let Some(ClusterMessage::Parcel { sealed, .. }) = caught else {
        panic!("{caught:?}")
    };
    sealed
}

/// Whoever kept a call sends it.
fn deliver(world: &mut ClusterWorld, to: usize, call: &Bytes) {
    world.with(to, |cluster, now| {
        cluster.handle_tick(now);
        cluster.open_parcel(call);
    });
}

#[test]
fn c24_a_call_that_comes_again_does_nothing() {
    for is_carried in [false, true] {
        let (mut world, ann, bob) = world();
        befriend(&mut world, ann, bob);
        world.cut(&[ann], &[bob], is_carried);
        let (caller, old) = (world.id(ann), caught_call(&mut world, ann, bob));
        deliver(&mut world, bob, &old);
        world.run(5 * SECOND);
        assert!(has_reached(&world, bob, ann, !is_carried));
        // At once, when nothing is said any more, and after a start.
        for round in 0..3 {
            match round {
                0 => {}
                1 => world.with(bob, |cluster, _| cluster.lose_call(caller)),
                _ => {
                    world.kill(bob);
                    world.start(bob);
                }
            }
            world.run(5 * SECOND);
            world.bots[bob].events.clear();
            let links = world.bots[bob].cluster.as_ref().expect("it runs").last_link;
            deliver(&mut world, bob, &old);
            if round == 0 {
                say(&mut world, ann, bob, b"1");
                say(&mut world, bob, ann, b"2");
            }
            world.run(70 * SECOND);
            assert_eq!(
                world.bots[bob].cluster.as_ref().expect("it runs").last_link,
                links,
                "nobody is dialled"
            );
            assert_eq!(
                (world.bots[bob].events.len(), heard(&world, ann).len()),
                (usize::from(round == 0), 1)
            );
        }
    }
}

#[test]
fn c24_a_call_that_was_kept_back_reaches_nobody_and_ends_no_talk() {
    for is_carried in [false, true] {
        let (mut world, ann, bob) = world();
        befriend(&mut world, ann, bob);
        let late = caught_call(&mut world, ann, bob);
        world.run(3_600 * SECOND);
        deliver(&mut world, bob, &late);
        world.run(70 * SECOND);
        let reached = |event: &&ClusterEvent| matches!(event, ClusterEvent::Reached { .. });
        assert_eq!(world.bots[bob].events.iter().filter(reached).count(), 0);
        world.cut(&[ann], &[bob], is_carried);
        let late = caught_call(&mut world, ann, bob);
        // Whoever called before its friend hears of that is as well called by it.
        for (from, to) in [(ann, bob), (bob, ann)] {
            call(&mut world, from, to);
            world.run(5 * SECOND);
            deliver(&mut world, bob, &late);
            world.run(SECOND / 20);
            say(&mut world, bob, ann, b"1");
            world.run(70 * SECOND);
            say(&mut world, ann, bob, b"2");
            world.run(SECOND);
        }
        assert_eq!((heard(&world, ann).len(), heard(&world, bob).len()), (2, 2));
        assert_eq!(
            world.bots[bob].events.iter().filter(reached).count(),
            1 + usize::from(is_carried)
        );
    }
}

#[test]
fn c24_friends_with_wrong_clocks_reach_each_other() {
    const YEAR: u64 = 365 * 86_400_000;
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    let friends = [world.id(ann), world.id(bob)];
    let reach = |world: &mut ClusterWorld, from: usize, to: usize, is_reached: bool| {
        call(world, from, to);
        world.run(5 * SECOND);
        assert_eq!(has_reached(world, from, to, true), is_reached);
        for bot in [ann, bob] {
            friends
                .iter()
                .for_each(|friend| world.with(bot, |cluster, _| cluster.lose_call(*friend)));
            world.run(SECOND);
            world.bots[bot].events.clear();
        }
    };
    // One is in 1970 and the other in 2070; then each is set, and the bot starts again.
    (world.bots[ann].epoch, world.bots[bob].epoch) = (0, 100 * YEAR);
    for _ in 0..2 {
        reach(&mut world, ann, bob, true);
        reach(&mut world, bob, ann, true);
        (world.bots[ann].epoch, world.bots[bob].epoch) = (50 * YEAR, 50 * YEAR);
        for bot in [ann, bob] {
            world.kill(bot);
            world.start(bot);
        }
        world.run(5 * SECOND);
    }
    let forget = |world: &mut ClusterWorld, one: usize, other: usize| {
        let friend = world.id(other);
        world.with(one, |cluster, now| cluster.unfriend(now, &friend));
        world
            .with(one, |cluster, now| cluster.befriend(now, friend))
            .expect("there is room");
    };
    // Whoever forgot whom it called is heard; but if its clock was ahead, only once the friend called.
    forget(&mut world, bob, ann);
    reach(&mut world, bob, ann, false);
    reach(&mut world, ann, bob, true);
    reach(&mut world, bob, ann, true);
    forget(&mut world, ann, bob);
    // After a start the numbers are a minute ahead of the clock.
    world.run(70 * SECOND);
    reach(&mut world, ann, bob, true);
}

#[test]
fn c24_a_call_that_was_kept_back_does_not_spoil_the_next_one() {
    for (is_cut, is_off, is_swapped) in [
        (false, false, false),
        (false, false, true),
        (true, false, false),
        (false, true, false),
    ] {
        let (mut world, mut ann, mut bob) = world();
        if is_swapped {
            (ann, bob) = (bob, ann);
        }
        befriend(&mut world, ann, bob);
        let late = caught_call(&mut world, ann, bob);
        world.run(70 * SECOND);
        world.cut(&[ann], &[bob], is_cut);
        if is_off {
            world.kill(ann);
        }
        call(&mut world, bob, ann);
        deliver(&mut world, bob, &late);
        world.run(10 * SECOND);
        if is_off {
            assert!(!has_reached(&world, bob, ann, true) && !has_reached(&world, bob, ann, false));
            continue;
        }
        say(&mut world, bob, ann, b"1");
        say(&mut world, ann, bob, b"2");
        world.run(SECOND);
        assert_eq!(
            (heard(&world, ann).len(), heard(&world, bob).len()),
            (1, 1),
            "{is_cut} {is_swapped}"
        );
    }
}

#[test]
fn c24_whoever_crashed_after_a_call_is_heard_when_it_calls_again() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    call(&mut world, ann, bob);
    world.run(70 * SECOND);
    let friend = world.id(bob);
    world.with(ann, |cluster, _| cluster.lose_call(friend));
    world.run(SECOND);
    // Its clock does not help, and this call was not written down.
    world.bots[ann].epoch = 0;
    let first = caught_call(&mut world, ann, bob);
    world.kill(ann);
    world.start(ann);
    world.run(5 * SECOND);
    let second = caught_call(&mut world, ann, bob);
    for call in [first, second] {
        let links =
            |world: &ClusterWorld| world.bots[bob].cluster.as_ref().expect("it runs").last_link;
        let before = links(&world);
        deliver(&mut world, bob, &call);
        assert!(links(&world) > before, "the friend is dialled");
    }
}

#[test]
fn a_call_writes_down_no_other_friend() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    (1..12)
        .filter(|other| *other != bob)
        .for_each(|other| befriend(&mut world, other, bob));
    world.run(SECOND);
    let (call, now) = (caught_call(&mut world, ann, bob), world.clock(bob));
    let cluster = world.bots[bob].cluster.as_mut().expect("it runs");
    cluster.handle_tick(now);
    cluster.open_parcel(&call);
    let written = core::iter::from_fn(|| cluster.poll()).filter_map(|action| match action {
        ClusterAction::Persist { value, .. } => Some(value.len()),
        _ => None,
    });
    assert_eq!(written.collect::<Vec<_>>(), [33 + 32 + 2 * 8 + 8]);
}

#[test]
fn a_friend_that_lost_its_link_calls_again_and_has_one_link() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    call(&mut world, ann, bob);
    world.run(SECOND);
    // Bob does not know yet that it is gone.
    let friend = world.id(bob);
    world.with(ann, |cluster, _| cluster.lose_call(friend));
    call(&mut world, ann, bob);
    world.run(5 * SECOND);
    say(&mut world, bob, ann, b"1");
    say(&mut world, ann, bob, b"2");
    world.run(SECOND);
    assert_eq!((heard(&world, ann).len(), heard(&world, bob).len()), (1, 1));
    let links = world.bots[bob]
        .cluster
        .as_ref()
        .expect("it runs")
        .links_of(LinkErrand::Friend);
    assert_eq!(links.len(), 1);
}

#[test]
fn whoever_knows_the_password_of_a_question_keeps_no_voter_out() {
    let (mut world, ann, bob) = world();
    let handle = world
        .directory(bob)
        .and_then(|it| it.get(&world.id(bob)))
        .expect("a member")
        .handle();
    world
        .with(ann, |cluster, now| cluster.ask_key(now, &handle))
        .expect("nothing else is asked");
    let question = world.bots[ann]
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.question.as_ref());
    let (password, ip) = (question.expect("it is open").password, world.bots[RELAY].ip);
    for number in 0..300_u16 {
        let mut seed = [9; 32];
        seed[..2].copy_from_slice(&number.to_be_bytes());
        let key = Identity::from_seed(seed).id();
        // Each comes twice.
        (0..2).for_each(|_| _ = world.knock_at(ann, key, ip, &password));
    }
    let links = world.bots[ann]
        .cluster
        .as_ref()
        .expect("it runs")
        .links_of(LinkErrand::Voter);
    assert_eq!(links.len(), 4);
    world.run(11 * SECOND);
    let key = ClusterEvent::Key {
        handle,
        key: Some(world.id(bob)),
        votes: (4, 4),
    };
    assert_eq!(world.bots[ann].events.last(), Some(&key));
}

#[test]
fn two_friends_who_call_each_other_at_once_have_one_link() {
    let (mut world, ann, bob) = world();
    befriend(&mut world, ann, bob);
    call(&mut world, ann, bob);
    call(&mut world, bob, ann);
    world.run(10 * SECOND);
    say(&mut world, ann, bob, b"1");
    say(&mut world, bob, ann, b"2");
    world.run(SECOND);
    assert_eq!((heard(&world, ann).len(), heard(&world, bob).len()), (1, 1));
    let links = world.bots[ann]
        .cluster
        .as_ref()
        .expect("it runs")
        .links_of(LinkErrand::Friend);
    assert_eq!(links.len(), 1);
}

#[test]
fn c28_a_strangers_key_is_what_most_of_its_cluster_say() {
    let (mut world, ann, bob) = world();
    world.traffic.clear();
    assert_eq!(ask(&mut world, ann, bob), (Some(world.id(bob)), (4, 4)));
    assert_eq!((world.traffic[&POLL].0, world.traffic[&BALLOT].0), (3, 4));
    // Half of them is no majority.
    let controller = world.controller(bob);
    let voters: Vec<usize> = (1..13)
        .filter(|at| world.controller(*at) == controller && *at != bob)
        .collect();
    world.cut(&voters[..2], &[ann], true);
    assert_eq!(ask(&mut world, ann, bob), (None, (2, 4)));
}

#[test]
fn c28_a_member_whose_key_nobody_sees_gets_no_votes() {
    let (mut world, ann, bob) = world();
    let handle = world
        .directory(bob)
        .and_then(|it| it.get(&world.id(bob)))
        .expect("a member")
        .handle();
    world.kill(bob);
    world
        .with(ann, |cluster, now| cluster.ask_key(now, &handle))
        .expect("nothing else is asked");
    assert_eq!(
        world.with(ann, |cluster, now| cluster.ask_key(now, &handle)),
        Err(ClusterError::Busy)
    );
    world.run(11 * SECOND);
    let key = ClusterEvent::Key {
        handle,
        key: None,
        votes: (0, 0),
    };
    assert_eq!(world.bots[ann].events.last(), Some(&key));
}

#[test]
fn c29_members_behind_one_address_have_one_vote() {
    let (mut world, ann, bob) = world();
    let controller = world.controller(bob);
    let voters: Vec<usize> = (1..13)
        .filter(|at| world.controller(*at) == controller && *at != bob)
        .collect();
    // They are dialled elsewhere, but come from here.
    let ip = world.bots[voters[0]].ip;
    voters
        .iter()
        .for_each(|voter| world.bots[*voter].seen_from = Some(ip));
    assert_eq!(ask(&mut world, ann, bob), (None, (2, 4)));
}

#[test]
fn c30_a_key_that_was_found_is_kept_and_not_asked_for_again() {
    let (mut world, ann, bob) = world();
    for (one, other) in [(ann, bob), (bob, ann)] {
        let (key, _) = ask(&mut world, one, other);
        world
            .with(one, |cluster, now| {
                cluster.befriend(now, key.expect("a majority"))
            })
            .expect("there is room");
    }
    let code = |bot: usize, friend| {
        world.bots[bot]
            .cluster
            .as_ref()
            .expect("it runs")
            .code_with(&world.id(friend))
    };
    assert!(
        code(ann, bob) == code(bob, ann)
            && code(ann, bob) != code(ann, 1)
            && code(ann, bob).len() == 24
    );
    world.traffic.clear();
    call(&mut world, ann, bob);
    world.run(SECOND);
    assert!(has_reached(&world, bob, ann, true) && !world.traffic.contains_key(&POLL));
}

#[test]
fn a_handle_that_is_none_is_refused() {
    let (mut world, ann, _) = world();
    for handle in [
        "",
        "ann",
        "ann#",
        "ann#70tm60g",
        "ann#70tm60gcc",
        "an n#70tm60gc",
        "ann#70tm#0gc",
    ] {
        assert_eq!(
            world.with(ann, |cluster, now| cluster.ask_key(now, handle)),
            Err(ClusterError::BadHandle)
        );
    }
}

/// How often each controller gets a contact request, and how many names of it, in a network of so many clusters.
#[test]
fn a_contact_request_goes_once_to_each_controller() {
    let mut world = ClusterWorld::new(30 * SECOND);
    world.most_members = 3;
    let all = world.village(60);
    let (ann, bob) = (all[2], all[59]);
    befriend(&mut world, ann, bob);
    for _ in 0..3 {
        // The first ones make the tree.
        let friend = world.id(bob);
        world
            .with(ann, |cluster, now| cluster.call(now, friend))
            .expect("a friend");
        world.run(5 * SECOND);
        world.with(ann, |cluster, now| cluster.unfriend(now, &friend));
        world
            .with(ann, |cluster, now| cluster.befriend(now, friend))
            .expect("there is room");
        world.run(Duration::from_secs(1));
    }
    world.traffic.clear();
    call(&mut world, ann, bob);
    world.run(5 * SECOND);
    assert!(has_reached(&world, ann, bob, true));
    let copies = world.traffic[&PARCEL].0 as f64 / 20.0;
    assert!(copies <= 1.1, "{copies}");
}
