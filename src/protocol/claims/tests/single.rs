//! Tests of one bot's actions, step by step.

use super::ClaimUpdate::{Aborted, AlreadyDone, Finished, Lost, Won};
use super::TaskState::{Bid, Done, Held, Released};
use super::*;
use crate::protocol::claims::table::MAX_STORED_ANNOUNCEMENTS;

fn sent(state: TaskState, lifetime_ms: u64, bid_ms: u64) -> ClaimAction {
    ClaimAction::Broadcast(message(state, lifetime_ms, bid_ms))
}

/// Returns the agreement to the bid for task 1 that member 1 made at `bid_ms`.
fn agreed(bid_ms: u64) -> ClaimAction {
    ClaimAction::Agree(id(1), agreement(bid_ms))
}

fn agreement(bid_ms: u64) -> Agreement {
    Agreement([(task(1), now(bid_ms).wall)].into())
}

fn update(ticket: u64, update: ClaimUpdate) -> ClaimAction {
    ClaimAction::Notify(Ticket(ticket), update)
}

/// Returns a bot that has bid for task 1 with ticket 1 at 100 ms.
fn bidder() -> Claims {
    let mut bot = bot(0, 3);
    bot.claim(now(100), task(1), Ticket(1), LEASE).unwrap();
    assert_eq!(drain(&mut bot), [sent(Bid, 1_200, 100)]);
    bot
}

/// Returns a bot that has won task 1 with ticket 1 at 700 ms.
fn holder() -> Claims {
    let mut bot = bidder();
    assert_eq!(
        wake(&mut bot, 700),
        [update(1, Won), sent(Held, 3_000, 100)]
    );
    bot
}

/// Checks that the bot's next deadline is at `ms`, and returns its actions at that time.
fn wake(bot: &mut Claims, ms: u64) -> Vec<ClaimAction> {
    assert_eq!(bot.wake_at(), Some(now(ms).instant));
    bot.handle_timeout(now(ms));
    drain(bot)
}

/// Returns the bot's actions after it receives `message` from member 1 at `ms`.
fn receive(bot: &mut Claims, ms: u64, message: ClaimMessage) -> Vec<ClaimAction> {
    bot.handle_message(now(ms), id(1), &message);
    drain(bot)
}

#[test]
fn holder_renews_lease_until_task_is_done() {
    let mut bot = holder();
    assert_eq!(wake(&mut bot, 1_700), [sent(Held, 3_000, 100)]);
    assert_eq!(wake(&mut bot, 2_700), [sent(Held, 3_000, 100)]);
    bot.finish(now(3_000), task(1), MINUTE).unwrap();
    assert_eq!(
        drain(&mut bot),
        [update(1, Finished), sent(Done, 60_000, 0)]
    );
    assert_eq!(wake(&mut bot, 33_000), []);
    assert_eq!(wake(&mut bot, 63_000), []);
    assert_eq!((bot.wake_at(), bot.table.len()), (None, 0));
}

#[test]
fn bidder_yields_to_earlier_bid_and_bids_again_when_it_expires() {
    let mut bot = bidder();
    assert_eq!(
        receive(&mut bot, 150, message(Bid, 1_200, 99)),
        [agreed(99)]
    );
    assert_eq!(wake(&mut bot, 1_350), [sent(Bid, 1_200, 1_350)]);
}

#[test]
fn bidder_ignores_later_bid_but_yields_to_any_holder() {
    let mut bot = bidder();
    assert_eq!(receive(&mut bot, 150, message(Bid, 1_200, 101)), []);
    assert_eq!(bot.wake_at(), Some(now(700).instant));
    assert_eq!(receive(&mut bot, 160, message(Held, 5_000, 101)), []);
    assert_eq!(wake(&mut bot, 5_160), [sent(Bid, 1_200, 5_160)]);
}

#[test]
fn claimant_that_knows_of_holder_sends_nothing_until_release() {
    let mut bot = bot(0, 3);
    receive(&mut bot, 0, message(Held, 5_000, 0));
    bot.claim(now(100), task(1), Ticket(1), LEASE).unwrap();
    assert_eq!(drain(&mut bot), []);
    assert_eq!(
        receive(&mut bot, 200, message(Released, 0, 0)),
        [sent(Bid, 1_200, 200)]
    );
}

#[test]
fn finished_task_stays_finished_until_its_retention_ends() {
    let mut bot = bot(0, 3);
    receive(&mut bot, 0, message(Done, 5_000, 0));
    receive(&mut bot, 1, message(Released, 0, 0));
    bot.claim(now(4_999), task(1), Ticket(1), LEASE).unwrap();
    assert_eq!(drain(&mut bot), [update(1, AlreadyDone(id(1)))]);
    bot.claim(now(5_000), task(1), Ticket(2), LEASE).unwrap();
    assert_eq!(drain(&mut bot), [sent(Bid, 1_200, 5_000)]);
}

#[test]
fn bid_for_held_or_finished_task_is_answered() {
    let mut bot = holder();
    assert_eq!(
        receive(&mut bot, 800, message(Bid, 1_200, 0)),
        [sent(Held, 2_900, 100)]
    );
    bot.finish(now(900), task(1), MINUTE).unwrap();
    drain(&mut bot);
    assert_eq!(
        receive(&mut bot, 1_900, message(Bid, 1_200, 0)),
        [sent(Done, 59_000, 0)]
    );
}

#[test]
fn later_of_two_holders_gives_way() {
    assert_eq!(
        receive(&mut holder(), 800, message(Held, 3_000, 101)),
        [sent(Held, 2_900, 100)]
    );
    for other in [message(Held, 3_000, 99), message(Done, 3_000, 0)] {
        assert_eq!(
            receive(&mut holder(), 800, other),
            [update(1, Lost(Some(id(1)))), sent(Released, 0, 0)]
        );
    }
}

#[test]
fn paused_bidder_extends_its_window_once() {
    let mut bot = bidder();
    bot.handle_timeout(now(2_000));
    assert_eq!(drain(&mut bot), [sent(Bid, 1_200, 100)]);
    bot.handle_timeout(now(3_000));
    assert_eq!(drain(&mut bot), [update(1, Won), sent(Held, 3_000, 100)]);
}

#[test]
fn holder_paused_beyond_its_lease_loses_claim_but_can_finish() {
    let mut bot = holder();
    bot.handle_timeout(now(3_700));
    assert_eq!(
        drain(&mut bot),
        [update(1, Lost(None)), sent(Released, 0, 0)]
    );
    bot.finish(now(3_800), task(1), MINUTE).unwrap();
    assert_eq!(drain(&mut bot), [sent(Done, 60_000, 0)]);
}

#[test]
fn first_link_restarts_bidding_window() {
    let mut bot = bidder();
    bot.handle_link_up(now(500), &link(1));
    bot.handle_link_up(now(600), &link(2));
    assert_eq!(drain(&mut bot), [sent(Bid, 1_200, 500)]);
    assert_eq!(bot.wake_at(), Some(now(1_100).instant));
}

#[test]
fn window_is_three_round_trips_of_the_slowest_open_link_within_bounds() {
    for (round_trip_ms, window_ms) in [(150, 600), (500, 1_500), (u64::MAX, 3_000)] {
        let mut bot = bot(0, 3);
        for (link, ms) in [(1, 10), (2, round_trip_ms), (3, 900)] {
            bot.add_link(now(0), LinkId(link), Duration::from_millis(ms));
        }
        bot.handle_link_down(now(0), LinkId(3));
        bot.claim(now(100), task(1), Ticket(1), LEASE).unwrap();
        assert_eq!(drain(&mut bot), [sent(Bid, 2 * window_ms, 100)]);
        assert_eq!(
            wake(&mut bot, 100 + window_ms),
            [update(1, Won), sent(Held, 3_000, 100)]
        );
    }
}

#[test]
fn bid_keeps_its_window_after_the_slow_link_has_closed() {
    let mut bot = bidder();
    bot.add_link(now(500), LinkId(1), Duration::from_millis(700));
    assert_eq!(drain(&mut bot), [sent(Bid, 4_200, 500)]);
    bot.handle_link_down(now(600), LinkId(1));
    // The timer is late, so the bid is repeated.
    bot.handle_timeout(now(3_000));
    assert_eq!(drain(&mut bot), [sent(Bid, 4_200, 500)]);
    assert_eq!(bot.wake_at(), Some(now(5_100).instant));
}

#[test]
fn two_claims_of_one_bot_hold_task_in_turn() {
    let mut bot = holder();
    bot.claim(now(800), task(1), Ticket(2), LEASE).unwrap();
    bot.claim(now(800), task(1), Ticket(3), LEASE).unwrap();
    assert_eq!(drain(&mut bot), []);
    bot.release(now(900), Ticket(1));
    bot.release(now(900), Ticket(1));
    assert_eq!(drain(&mut bot), [sent(Bid, 1_200, 900)]);
    assert_eq!(
        wake(&mut bot, 1_500),
        [update(2, Won), sent(Held, 3_000, 900)]
    );
    bot.finish(now(1_600), task(1), MINUTE).unwrap();
    assert_eq!(
        drain(&mut bot),
        [
            update(2, Finished),
            update(3, AlreadyDone(id(0))),
            sent(Done, 60_000, 0)
        ]
    );
}

#[test]
fn shutdown_releases_claims_at_once() {
    for (mut bot, ms, expected) in [(bidder(), 101, Aborted), (holder(), 701, Lost(None))] {
        bot.shut_down(now(ms));
        assert_eq!(drain(&mut bot), [update(1, expected), sent(Released, 0, 0)]);
        let refused = bot.claim(now(ms), task(1), Ticket(2), LEASE);
        assert_eq!(refused, Err(ClaimError::NotAMember));
    }
}

#[test]
fn removal_of_holder_frees_task_and_sole_member_wins_at_once() {
    let mut bot = bidder();
    receive(&mut bot, 150, message(Held, 60_000, 0));
    bot.set_members(now(200), [id(0)]);
    assert_eq!(drain(&mut bot), [update(1, Won), sent(Held, 3_000, 200)]);
    assert_eq!(receive(&mut bot, 300, message(Done, 60_000, 0)), []);
}

#[test]
fn claims_beyond_limits_are_rejected() {
    let mut bot = bot(0, 3);
    for lease in [Duration::ZERO, MIN_LEASE / 2, Duration::MAX] {
        let refused = bot.claim(now(0), task(1), Ticket(1), lease);
        assert_eq!(refused, Err(ClaimError::InvalidDuration));
    }
    assert_eq!(
        bot.finish(now(0), task(1), Duration::MAX),
        Err(ClaimError::InvalidDuration)
    );
    let mut claim = |number| bot.claim(now(0), task(number), Ticket(number), LEASE);
    assert!((0..MAX_CLAIMS as u64).all(|number| claim(number).is_ok()));
    assert_eq!(claim(u64::MAX), Err(ClaimError::TooManyClaims));
}

#[test]
fn flood_of_announcements_is_bounded_and_displaces_only_its_author() {
    let mut bot = bot(0, 3);
    receive(&mut bot, 0, message(Done, 5_000, 0));
    let flood: Vec<Announcement> = (2..MAX_STORED_ANNOUNCEMENTS as u64 + 1_000)
        .map(|number| Announcement {
            task: task(number),
            ..message(Held, 86_400_000, 0).0[0]
        })
        .collect();
    for chunk in flood.chunks(MAX_ANNOUNCEMENTS) {
        bot.handle_message(now(1), id(2), &ClaimMessage(chunk.into()));
    }
    assert_eq!(bot.table.len(), MAX_STORED_ANNOUNCEMENTS);
    bot.claim(now(2), task(1), Ticket(1), LEASE).unwrap();
    assert_eq!(drain(&mut bot), [update(1, AlreadyDone(id(1)))]);
    bot.set_members(now(3), [id(0), id(1)]);
    assert_eq!(bot.table.len(), 1);
}

#[test]
fn flood_of_bids_gets_a_limited_number_of_answers() {
    let mut bot = holder();
    let mut answers = 0;
    for ms in 700..1_700 {
        answers += receive(&mut bot, ms, message(Bid, 1_200, 0)).len();
    }
    assert_eq!(answers, 100 + 39, "a burst, and then one per 25 ms");

    let mut bot = super::bot(0, 3);
    let agreements = (0..2_000).map(|_| receive(&mut bot, 0, message(Bid, 1_200, 0)).len());
    assert_eq!(agreements.sum::<usize>(), 400);
}

/// Returns one of 40 members that has had a link since the start, takes members 1 to `online` for
/// online, and has bid for task 1 at `ms`.
fn linked_bidder(online: u8, ms: u64) -> Claims {
    let mut bot = bot(0, 40);
    bot.handle_link_up(now(0), &link(1));
    let online: Vec<BotId> = (1..=online).map(id).collect();
    bot.set_online(|member| online.contains(member));
    bot.claim(now(ms), task(1), Ticket(1), LEASE).unwrap();
    assert_eq!(drain(&mut bot), [sent(Bid, 1_200, ms)]);
    bot
}

/// Returns the bot's actions after `member` has agreed at `ms` to its bid of `bid_ms`.
fn agree(bot: &mut Claims, ms: u64, member: u8, bid_ms: u64) -> Vec<ClaimAction> {
    bot.handle_agreement(now(ms), id(member), &agreement(bid_ms));
    drain(bot)
}

#[test]
fn bidder_wins_when_each_online_member_has_agreed_to_this_bid() {
    let mut bot = linked_bidder(2, 15_000);
    for (member, bid_ms) in [(1, 15_000), (1, 15_000), (3, 15_000), (2, 14_999)] {
        assert_eq!(agree(&mut bot, 15_010, member, bid_ms), []);
    }
    assert_eq!(
        agree(&mut bot, 15_020, 2, 15_000),
        [update(1, Won), sent(Held, 3_000, 15_000)]
    );
}

#[test]
fn agreements_do_not_count_at_first_above_32_members_or_after_the_window() {
    for (online, bid_ms, delay, wins) in [
        (31, 15_000, 599, true),
        (31, 14_999, 10, false),
        (32, 15_000, 10, false),
        (31, 15_000, 600, false),
    ] {
        let mut bot = linked_bidder(online, bid_ms);
        let mut actions =
            (1..=online).flat_map(|member| agree(&mut bot, bid_ms + delay, member, bid_ms));
        assert_eq!(actions.any(|action| action == update(1, Won)), wins);
    }
}

#[test]
fn member_that_vanishes_during_a_bid_costs_the_whole_window() {
    let mut bot = linked_bidder(2, 15_000);
    bot.set_online(|member| *member == id(1));
    assert_eq!(agree(&mut bot, 15_010, 1, 15_000), []);
    assert_eq!(
        wake(&mut bot, 15_600),
        [update(1, Won), sent(Held, 3_000, 15_000)]
    );
}

#[test]
fn bidder_also_waits_for_a_rival_that_it_takes_for_offline() {
    let mut bot = linked_bidder(1, 15_000);
    bot.handle_message(now(15_005), id(2), &message(Bid, 1_200, 15_001));
    assert_eq!(agree(&mut bot, 15_010, 1, 15_000), []);
    assert_eq!(
        agree(&mut bot, 15_020, 2, 15_000),
        [update(1, Won), sent(Held, 3_000, 15_000)]
    );
}

#[test]
fn bystander_agrees_unless_it_knows_a_better_bid_or_that_the_task_is_held_or_done() {
    for (state, bid_ms, expected) in [
        (Bid, 20, vec![agreed(10)]),
        (Bid, 0, vec![]),
        (Held, 20, vec![]),
        (Done, 20, vec![]),
    ] {
        let mut bot = bot(0, 3);
        bot.handle_message(now(0), id(2), &message(state, 1_200, bid_ms));
        drain(&mut bot);
        assert_eq!(receive(&mut bot, 10, message(Bid, 1_200, 10)), expected);
    }
}
