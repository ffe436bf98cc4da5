//! What a bot believes of its neighbours' HEADs, proofs, hints and bot info.

use super::network::{START, head, id, members, relayed};
use super::single::{INCARNATION, bot, default_state, drain, now, receive};
use super::*;

/// Returns a HEAD of `author` with the default state, from the incarnation `run` after the first.
pub(super) fn plain_head(author: usize, run: u64, seq: u32) -> Head {
    head(author, (INCARNATION + run, seq), &default_state(), START)
}

/// Returns a HEAD of `author` that refers to the bot info `info`.
pub(super) fn head_with_info(author: usize, seq: u32, info: &[u8]) -> Head {
    let state = HeadState {
        info_hash: BotInfoHash::of(info),
        ..default_state()
    };
    head(author, (INCARNATION, seq), &state, START)
}

/// Returns two HEADs of `author` with the same version, in canonical order.
fn conflict(author: usize, run: u64) -> [Head; 2] {
    [START, START + 1_000].map(|time| head(author, (INCARNATION + run, 9), &default_state(), time))
}

fn proof_of(heads: [Head; 2]) -> HeadMessage {
    HeadMessage::Proof(heads.map(|head| RawHead(*head.as_bytes())).into())
}

/// Returns a proof that `author` has equivocated in the incarnation `run` after the first.
pub(super) fn proof(author: usize, run: u64) -> HeadMessage {
    proof_of(conflict(author, run))
}

fn with_flipped_byte(head: Head, index: usize) -> Head {
    let mut bytes = *head.as_bytes();
    bytes[index] ^= 1;
    RawHead(bytes).into_head()
}

fn with_invalid_signature(head: Head) -> Head {
    with_flipped_byte(head, HEAD_LEN - 1)
}

/// Delivers a valid `message` on link 1, and returns all pending messages and events.
#[track_caller]
pub(super) fn deliver(
    heads: &mut Heads,
    ms: u64,
    message: HeadMessage,
) -> (Vec<(u64, HeadMessage)>, Vec<HeadEvent>) {
    heads.handle_message(now(ms), LinkId(1), message).unwrap();
    drain(heads)
}

/// Delivers valid HEADs on link 1, discards the output, and returns how many were accepted.
#[track_caller]
pub(super) fn accept(heads: &mut Heads, ms: u64, sent: &[Head]) -> usize {
    let stats = receive(heads, ms, 1, sent).unwrap();
    drain(heads);
    stats.new
}

fn with_hints(head: Head, hops: u8, age: u32) -> HeadMessage {
    let head = RawHead(*head.as_bytes());
    HeadMessage::Heads(vec![RelayedHead { hops, age, head }])
}

/// H-6.5
#[test]
fn head_that_is_modified_anywhere_after_its_author_is_forged() {
    let (mut heads, _) = bot();

    // Bot 1 is the sender itself.
    for author in [1, 3] {
        for index in 32..HEAD_LEN {
            let forged = with_flipped_byte(plain_head(author, 0, 1), index);
            assert_eq!(receive(&mut heads, 0, 1, &[forged]), Err(ForgedHead));
        }
        assert_eq!(heads.get(&id(author)), None);
    }
}

/// H-6.5, H-8, H-9 and H-13
#[test]
fn forged_head_has_no_effect_whatever_it_suggests() {
    let earlier_own = head(0, (INCARNATION - 100, 1), &default_state(), START);
    let [stored, rival] = conflict(3, 0);
    for (suggestion, head) in [
        ("a rollback", earlier_own),
        ("a second process", plain_head(0, 1 << 30, 1)),
        ("a refresh", plain_head(3, 0, 10)),
        ("equivocation", rival),
    ] {
        let (mut heads, _) = bot();
        accept(&mut heads, 0, &[stored]);

        let result = receive(&mut heads, 0, 1, &[with_invalid_signature(head)]);

        assert_eq!(result, Err(ForgedHead), "{suggestion}");
        assert_eq!(heads.poll(), None, "{suggestion}");
    }
}

#[test]
fn head_on_a_link_that_is_not_open_is_dropped() {
    let (mut heads, _) = bot();
    let result = receive(&mut heads, 0, 7, &[plain_head(3, 0, 1)]);
    assert_eq!(result, Ok(ReceiveStats::default()));
    assert_eq!(heads.get(&id(3)), None);
}

/// H-9.1
#[test]
fn proof_needs_two_authentic_and_different_heads_of_a_member() {
    let [first, second] = conflict(3, 0);
    let ignored = Ok(ReceiveStats::default());
    for (pair, expected) in [
        ([with_invalid_signature(first), second], Err(ForgedHead)),
        ([first, with_invalid_signature(second)], Err(ForgedHead)),
        ([first, with_invalid_signature(first)], ignored),
        ([first, plain_head(3, 1, 9)], ignored),
        (conflict(9, 0), ignored),
    ] {
        let (mut heads, _) = bot();
        let result = heads.handle_message(now(0), LinkId(1), proof_of(pair));
        assert_eq!((result, heads.poll()), (expected, None), "{pair:?}");
    }
}

/// H-9.2
#[test]
fn equivocator_needs_a_later_incarnation_and_a_minute() {
    for (ms, run, accepted) in [
        (59_999, 3, 0),
        (60_000, 1, 0),
        (60_000, 2, 0),
        (60_000, 3, 1),
    ] {
        let (mut heads, _) = bot();
        accept(&mut heads, 0, &[plain_head(3, 0, 1)]);
        deliver(&mut heads, 0, proof(3, 2));

        let next = plain_head(3, run, 10);
        assert_eq!(
            accept(&mut heads, ms, &[next]),
            accepted,
            "{next:?} at {ms} ms"
        );
    }
}

/// H-9.3 and H-10.1
#[test]
fn head_is_replaced_by_the_proof_only_if_that_covers_its_incarnation() {
    for (run, is_covered) in [(0, true), (1, true), (2, false)] {
        let (mut heads, _) = bot();
        let stored = plain_head(3, run, 1);
        let announcement = HeadMessage::Announce(vec![HeadId::of(&stored)]);
        accept(&mut heads, 0, &[stored]);
        deliver(&mut heads, 0, proof(3, 1));

        let (responses, _) = deliver(&mut heads, 0, announcement.clone());
        assert_eq!(
            responses,
            Vec::from_iter(is_covered.then(|| (1, proof(3, 1))))
        );

        heads.handle_link_up(now(0), LinkId(4), id(4));
        let (greeting, _) = drain(&mut heads);
        assert_eq!(greeting.contains(&(4, announcement)), !is_covered);
    }
}

/// H-7.4
#[test]
fn peer_that_shows_an_older_head_still_gets_the_newer_one() {
    let (mut heads, _) = bot();
    let newer = plain_head(3, 0, 2);
    accept(&mut heads, 0, &[newer]);
    receive(&mut heads, 0, 2, &[plain_head(3, 0, 1)]).unwrap();

    heads.handle_timeout(now(20));
    assert_eq!(drain(&mut heads).0, [(2, with_hints(newer, 1, 0))]);
}

/// H-14
#[test]
fn hints_saturate_and_a_duplicate_cannot_worsen_them() {
    let head = plain_head(3, 0, 1);
    for ((hops, age), (relayed_hops, relayed_age)) in [
        ((0, 0), (1, 1)),
        ((254, u32::MAX), (254, u32::MAX)),
        ((255, 7), (255, 8)),
    ] {
        let (mut heads, _) = bot();
        deliver(&mut heads, 0, with_hints(head, hops, age));
        deliver(&mut heads, 0, with_hints(head, 255, 9_999));

        heads.handle_timeout(now(1_000));
        let expected = with_hints(head, relayed_hops, relayed_age);
        assert_eq!(drain(&mut heads).0, [(2, expected)]);
    }
}

/// H-11.1
#[test]
fn member_is_online_if_its_age_or_its_signing_time_is_recent() {
    for (age, signed_at, is_online) in [
        (599, START - 600_000, true),
        (600, START - 599_000, true),
        (600, START - 600_000, false),
        (600, START + 600_000, false),
    ] {
        let (mut heads, _) = bot();
        let head = head(3, (INCARNATION, 1), &default_state(), signed_at);
        deliver(&mut heads, 0, with_hints(head, 0, age));
        assert_eq!(heads.is_online(&id(3)), is_online, "{age} s, {signed_at}");
    }
}

/// E-7.1
#[test]
fn clock_is_compared_with_the_median_of_the_other_members() {
    // The seconds by which the local clock is ahead of each other member's.
    for (offsets, median, is_confirmed) in [
        (&[][..], None, false),
        (&[600], Some(600), true),
        (&[601], Some(601), false),
        (&[-601], Some(-601), false),
        (&[5, 900], Some(5), false),
        (&[-900, 5], Some(5), true),
        (&[900, -900, 5], Some(5), true),
        (&[900, 5, 800], Some(800), false),
    ] {
        let (mut heads, _) = bot();
        for (author, offset) in (1..).zip(offsets) {
            let time = START.saturating_add_signed(-1_000 * offset);
            let head = head(author, (INCARNATION, 1), &default_state(), time);
            accept(&mut heads, 0, &[head]);
        }

        assert_eq!(heads.clock_offset_secs(), median, "{offsets:?}");
        assert_eq!(heads.is_clock_confirmed(), is_confirmed, "{offsets:?}");
    }
}

/// E-7.1
#[test]
fn head_confirms_the_clock_only_while_it_is_fresh() {
    let (mut heads, _) = bot();
    accept(&mut heads, 0, &[plain_head(3, 0, 1)]);

    for (ms, is_confirmed) in [(599_000, true), (600_000, false), (7_200_000, false)] {
        heads.handle_timeout(now(ms));
        assert_eq!(heads.is_clock_confirmed(), is_confirmed, "at {ms} ms");
    }
}

#[test]
fn other_member_list_is_reported_once_and_only_at_the_same_height() {
    let (mut heads, _) = bot();
    accept(&mut heads, 0, &[plain_head(3, 0, 1)]);

    for (seq, height, is_reported) in [(2, 1, false), (3, 0, true), (4, 0, false)] {
        let epoch = Epoch { height, id: [9; 8] };
        let state = HeadState {
            epoch,
            ..default_state()
        };
        let head = relayed(&head(3, (INCARNATION, seq), &state, START));
        let (_, events) = deliver(&mut heads, 0, HeadMessage::Heads(vec![head]));

        let member = id(3);
        let mismatch = HeadEvent::MembershipMismatch { member, epoch };
        assert_eq!(events, Vec::from_iter(is_reported.then_some(mismatch)));
    }
}

/// H-12.4
#[test]
fn bot_info_is_kept_only_while_a_head_refers_to_it() {
    type Step = fn(&mut Heads);
    let refer: Step = |heads| _ = accept(heads, 0, &[head_with_info(3, 1, b"info")]);
    let replace: Step = |heads| _ = accept(heads, 0, &[head_with_info(3, 2, b"other")]);
    let supply: Step = |heads| _ = deliver(heads, 0, HeadMessage::Info("info".into()));
    let remove: Step = |heads| heads.set_members(now(0), Epoch::default(), members(0..3));
    let publish: Step = |heads| heads.set_info_bytes(now(1_000), "info".into());
    let republish: Step = |heads| heads.set_info_bytes(now(2_000), "other".into());

    for (case, steps, is_kept) in [
        ("requested", vec![refer, supply], true),
        ("unrequested", vec![supply], false),
        ("another is requested", vec![replace, supply], false),
        ("replaced", vec![refer, supply, replace], false),
        (
            "replaced while pending",
            vec![refer, replace, supply],
            false,
        ),
        ("author removed", vec![refer, supply, remove], false),
        ("own", vec![publish], true),
        ("own and replaced", vec![publish, republish], false),
    ] {
        let (mut heads, _) = bot();
        for step in steps {
            step(&mut heads);
        }
        let cached = heads.info_cache.get(&BotInfoHash::of(b"info"));
        assert_eq!(cached.is_some(), is_kept, "{case}");
    }
}
