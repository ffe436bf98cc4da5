//! Which root queries and reports are accepted and routed.

use super::*;
use crate::protocol::data::replica::query_routing::{NextHop, QueryCheck, QueryRouter, is_sampled};
use crate::protocol::data::replica::query_validation::QueryVerdict;

fn queries() -> RootQueries {
    RootQueries::new(Arc::new(InsecureCrypto), Identity::numbered(0), community())
}

/// Returns so many members that only a sample reports.
fn members() -> BTreeSet<BotId> {
    (0..100).map(id).collect()
}

#[test]
fn fresh_and_stale_queries_are_each_limited_to_two_in_ten_seconds() {
    let mut router = QueryRouter::default();
    for first in [0, HOUR] {
        for ms in [first, first + 1] {
            assert_eq!(router.check(now(HOUR), &query(1, ms)), QueryCheck::New);
            router.insert(now(HOUR), &query(1, ms), Some(ANN));
        }
        let third = query(1, first + 2);
        assert_eq!(
            router.check(now(HOUR + 9_999), &third),
            QueryCheck::RateLimited
        );
        assert_eq!(router.check(now(HOUR + 10_000), &third), QueryCheck::New);
    }
}

#[test]
fn query_is_not_accepted_again_after_its_route_has_expired() {
    let mut router = QueryRouter::default();
    let [old, new] = [0, 1].map(|ms| query(1, ms));
    router.insert(now(0), &old, Some(ANN));
    router.insert(now(0), &new, Some(ANN));
    for (ms, check) in [
        (59_999, QueryCheck::Duplicate),
        (60_000, QueryCheck::Superseded(new)),
    ] {
        router.insert(now(ms), &query(2, ms), Some(BOB));
        assert_eq!(router.check(now(ms), &old), check);
        assert_eq!(router.check(now(ms), &new), QueryCheck::Duplicate);
    }
}

#[test]
fn routes_are_limited() {
    let mut router = QueryRouter::default();
    let mut query = query(1, 0);
    let first = query.id();
    assert_limit(2_048, || {
        router.insert(now(0), &query, Some(ANN));
        query.timestamp.0 += 1;
        router.report_next_hop(&first, &id(2)).is_some()
    });
}

#[test]
fn own_query_from_a_fast_clock_is_not_answered_but_exceeded() {
    let mut queries = queries();
    let verdict = queries.handle_query(now(0), ANN, id(1), &query(0, HOUR), &members());
    assert!(matches!(verdict, Ok(QueryVerdict::Ignore)));
    let next = queries.sign_query(now(0), date(0), [0; 8]);
    assert_eq!(next.timestamp, now(HOUR + 1).wall);
}

#[test]
fn each_sampled_member_or_neighbour_of_the_requester_reports_once() {
    let members = members();
    let mut queries = queries();
    let own = queries.sign_query(now(0), date(0), [0; 8]);
    let relayed = query(1, 0);
    queries
        .handle_query(now(0), ANN, id(1), &relayed, &members)
        .unwrap();
    let mut deliver = |sender, member, query: &RootQuery| {
        queries.handle_report(BOB, id(sender), &report(member, query, SUMMARY), &members)
    };
    let find = |query: &RootQuery, is_in_sample: bool| {
        (2..100)
            .find(|bot| is_sampled(&query.id(), &id(*bot), 100) == is_in_sample)
            .unwrap()
    };
    let dropped = Err(DataMessageError::Dropped);

    let unsampled = find(&own, false);
    assert_eq!(deliver(1, unsampled, &own), dropped);
    assert_eq!(
        deliver(unsampled, unsampled, &own),
        Ok(Some(NextHop::Local))
    );
    assert_eq!(deliver(100, 100, &own), dropped, "not a member");

    let unsampled = find(&relayed, false);
    assert_eq!(deliver(unsampled, unsampled, &relayed), dropped);
    assert_eq!(deliver(2, 1, &relayed), Ok(None), "the requester");
    for next_hop in [Some(NextHop::Link(ANN)), None] {
        assert_eq!(deliver(2, find(&relayed, true), &relayed), Ok(next_hop));
    }
}

#[test]
fn bot_reports_its_root_if_it_is_sampled_or_a_neighbour_of_the_requester() {
    for (is_in_sample, link, reports) in [(true, BOB, 1), (false, ANN, 1), (false, BOB, 0)] {
        let mut bot = Bot::linked();
        bot.replica.set_policy(bot.now, policy(100));
        let mut queries = (0..100).map(|ms| query(1, ms));
        let query = queries.find(|query| is_sampled(&query.id(), &id(0), 100) == is_in_sample);
        bot.receive(link, DataMessage::RootQuery(query.unwrap()))
            .unwrap();
        assert_eq!(bot.sent(link).len(), reports);
    }
}

#[test]
fn superseded_query_is_answered_with_the_newer_one_until_its_requester_is_removed() {
    let mut bot = Bot::linked();
    let [old, new] = [1, 2].map(|ms| DataMessage::RootQuery(query(3, ms)));
    bot.receive(ANN, new.clone()).unwrap();
    bot.discard_output();
    bot.receive(ANN, old.clone()).unwrap();
    assert_eq!(bot.sent(ANN), [new]);

    for members in [3, 4] {
        bot.replica.set_policy(bot.now, policy(members));
    }
    bot.receive(ANN, old.clone()).unwrap();
    assert_eq!(bot.sent(BOB), [old]);
}

#[test]
fn new_neighbour_gets_the_query_only_while_reports_are_collected() {
    for is_querying in [false, true] {
        let mut bot = Bot::synchronised();
        if is_querying {
            bot.replica.sync(bot.now);
        }
        bot.replica.handle_link_up(bot.now, LinkId(3), id(3));
        let sent = bot.sent(LinkId(3));
        assert_eq!(sent[0], DataMessage::Quota(Quota::default()));
        assert_eq!(
            matches!(sent[..], [.., DataMessage::RootQuery(_)]),
            is_querying
        );
    }
}

#[test]
fn report_says_whether_its_date_precedes_settled_entries() {
    let mut bot = Bot::linked();
    bot.receive(ANN, push_of(&note("a"))).unwrap();
    for (ms, is_settled) in [(1, false), (8_000, true)] {
        bot.wait_until(ms);
        bot.receive(ANN, DataMessage::RootQuery(query(1, ms)))
            .unwrap();
        assert!(matches!(
            bot.sent(ANN)[..],
            [DataMessage::RootReport(sent)] if sent.summary.has_newer_entries == is_settled
        ));
    }
}
