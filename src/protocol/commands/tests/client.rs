//! Tests of the calling side of remote commands.

use super::*;

fn request(target: CallTarget) -> CallRequest {
    CallRequest::new(target, name("say"), NULL)
}

fn status_event(call: CallId, from: u8, status: CallStatus) -> CommandAction {
    CommandAction::Notify(CommandEvent::Status {
        call,
        from: id(from),
        status,
    })
}

fn ended(call: CallId, unfinished: &[(u8, Option<CallStatus>)]) -> CommandAction {
    let unfinished = unfinished
        .iter()
        .map(|(member, status)| (id(*member), status.clone()))
        .collect();
    CommandAction::Notify(CommandEvent::Ended {
        call,
        unfinished,
        are_offline: false,
    })
}

/// Returns the bot 0, for which only the given members are online.
fn bot_with_online(members: &[u8]) -> Commands {
    let mut bot = bot(0);
    set_online(&mut bot, 0, members);
    bot
}

fn set_online(bot: &mut Commands, ms: u64, members: &[u8]) {
    bot.set_online(now(ms), |member| {
        members.iter().any(|one| id(*one) == *member)
    });
}

/// Returns the CALL messages in `actions`.
fn calls(actions: Vec<CommandAction>) -> Vec<Call> {
    let call = |action| match action {
        CommandAction::Send {
            message: CommandMessage::Call(call),
            ..
        } => Some(call),
        _ => None,
    };
    actions.into_iter().filter_map(call).collect()
}

/// Returns the recipient of each message in `actions`, with `true` if the message is a QUERY.
fn sent(actions: &[CommandAction]) -> Vec<(Option<BotId>, bool)> {
    let sent = |action: &CommandAction| match action {
        CommandAction::Send { to, message } => {
            Some((*to, matches!(message, CommandMessage::Query(_))))
        }
        _ => None,
    };
    actions.iter().filter_map(sent).collect()
}

/// Returns the order in which the bot under test first sends its call to each of the test members 1
/// to 3.
fn contact_order(bot: &mut Commands) -> Vec<u8> {
    let mut order = Vec::new();
    for ms in [0, 1_000, 2_000] {
        bot.handle_timeout(now(ms));
        order.extend(
            sent(&drain(bot))
                .iter()
                .filter_map(|(to, _)| (1..4).find(|member| *to == Some(id(*member)))),
        );
        order.dedup();
    }
    order.truncate(3);
    order
}

#[test]
fn call_is_retried_with_backoff_and_ends_at_its_deadline() {
    let mut bot = bot(0);
    let call = bot.call(now(0), request(CallTarget::One(id(1)))).unwrap();
    let mut sent_at = Vec::new();
    let mut ms = 0;
    while ms < 20_000 {
        bot.handle_timeout(now(ms));
        for message in sent(&drain(&mut bot)) {
            assert_eq!(message, (Some(id(1)), false));
            sent_at.push(ms / 100);
        }
        ms = bot.wake_at().as_nanos() / 1_000_000;
    }
    // In tenths of a second: 2 s, 4 s and 8 s, each with up to 25% jitter.
    let intervals: Vec<u64> = sent_at.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(
        matches!(intervals[..], [20..=25, 40..=50, 80..=100]),
        "{intervals:?}"
    );

    bot.handle_message(
        now(20_000),
        id(1),
        status_message(call, CallStatus::Accepted),
    );
    // A reordered, older status is ignored.
    bot.handle_message(now(20_000), id(1), status_message(call, CallStatus::Busy));
    assert_eq!(
        drain(&mut bot),
        [status_event(call, 1, CallStatus::Accepted)]
    );
    bot.handle_timeout(now(29_999));
    bot.handle_timeout(now(30_000));
    assert_eq!(
        drain(&mut bot),
        [ended(call, &[(1, Some(CallStatus::Accepted))])]
    );
    bot.handle_message(
        now(30_001),
        id(1),
        status_message(call, CallStatus::Done(NULL.into())),
    );
    assert_eq!(drain(&mut bot), []);
}

#[test]
fn caller_polls_status_of_accepted_call_instead_of_resending_it() {
    let mut bot = bot(0);
    let timeout = Duration::from_secs(3_600);
    let call = bot
        .call(
            now(0),
            CallRequest {
                timeout,
                ..request(CallTarget::One(id(1)))
            },
        )
        .unwrap();
    bot.handle_message(now(1), id(1), status_message(call, CallStatus::Accepted));
    drain(&mut bot);
    bot.handle_timeout(now(3_000));
    assert_eq!(drain(&mut bot), [send_to(1, CommandMessage::Query(call))]);
}

#[test]
fn command_call_to_all_is_broadcast_once_then_unicast_to_non_responders() {
    let mut bot = bot(0);
    let call = bot.call(now(0), request(CallTarget::All)).unwrap();
    assert_eq!(sent(&drain(&mut bot)), [(None, false)]);
    bot.handle_message(
        now(5),
        id(1),
        status_message(call, CallStatus::Done(NULL.into())),
    );
    bot.handle_message(now(5), id(2), status_message(call, CallStatus::NotAllowed));
    bot.handle_message(
        now(5),
        id(5),
        status_message(call, CallStatus::Done(NULL.into())),
    );
    assert_eq!(
        drain(&mut bot),
        [
            status_event(call, 1, CallStatus::Done(NULL.into())),
            status_event(call, 2, CallStatus::NotAllowed)
        ]
    );
    bot.handle_timeout(now(2_100));
    assert_eq!(sent(&drain(&mut bot)), [(Some(id(3)), false)]);
    bot.handle_timeout(now(30_000));
    assert_eq!(drain(&mut bot), [ended(call, &[(3, None)])]);
}

#[test]
fn anycast_command_call_selects_first_member_that_reports_ready() {
    let mut bot = bot(0);
    let call = bot.call(now(0), request(CallTarget::Any)).unwrap();
    let order = contact_order(&mut bot);
    assert_eq!(order.len(), 3, "every candidate is contacted");
    // The first candidate never responds, and the third responds before the second.
    let ready = |cookie| CommandMessage::Ready {
        call,
        cookie: Cookie([cookie; 24]),
    };
    bot.handle_message(now(2_001), id(order[2]), ready(1));
    let actions = drain(&mut bot);
    let [
        CommandAction::Send {
            message: CommandMessage::Call(retry),
            ..
        },
    ] = &actions[..]
    else {
        panic!("{actions:?}")
    };
    assert_eq!(retry.cookie, Some(Cookie([1; 24])));
    assert_eq!(retry.to, Some(id(order[2])));
    assert!(retry.needs_cookie);
    bot.handle_message(now(2_002), id(order[1]), ready(2));
    assert_eq!(drain(&mut bot), []);
    for seconds in 3..30 {
        bot.handle_timeout(now(seconds * 1_000));
        assert!(
            sent(&drain(&mut bot))
                .iter()
                .all(|(to, _)| *to == Some(id(order[2])))
        );
    }
    bot.handle_timeout(now(30_000));
    assert_eq!(drain(&mut bot), [ended(call, &[(order[2], None)])]);
}

#[test]
fn anycast_command_call_tries_next_member_at_once_if_callee_is_busy() {
    let mut bot = bot(0);
    let call = bot.call(now(0), request(CallTarget::Any)).unwrap();
    let first = sent(&drain(&mut bot));
    let [(Some(first), false)] = first[..] else {
        panic!("{first:?}")
    };
    bot.handle_message(now(1), first, status_message(call, CallStatus::Busy));
    let next = sent(&drain(&mut bot));
    assert!(
        matches!(next[..], [(Some(next), false)] if next != first),
        "{next:?}"
    );
}

#[test]
fn invalid_call_request_is_rejected() {
    let mut bot = bot(0);
    let good = request(CallTarget::One(id(1)));
    for (request, error) in [
        (
            CallRequest {
                arguments: [0; MAX_PAYLOAD + 1][..].into(),
                ..good.clone()
            },
            CallError::ArgumentsTooLarge,
        ),
        (
            CallRequest {
                timeout: Duration::ZERO,
                ..good.clone()
            },
            CallError::InvalidTimeout,
        ),
        (
            CallRequest {
                timeout: Duration::from_secs(86_401),
                ..good.clone()
            },
            CallError::InvalidTimeout,
        ),
        (request(CallTarget::One(id(0))), CallError::NoTarget),
        (request(CallTarget::One(id(5))), CallError::NoTarget),
        (
            CallRequest::new(CallTarget::Any, name("sing"), NULL),
            CallError::NoTarget,
        ),
    ] {
        assert_eq!(bot.call(now(0), request), Err(error));
    }
    for _ in 0..MAX_CALLS {
        assert!(bot.call(now(0), good.clone()).is_ok());
    }
    assert_eq!(bot.call(now(0), good), Err(CallError::TooManyCalls));
}

#[test]
fn call_to_all_awaits_only_online_members() {
    let mut bot = bot_with_online(&[2]);
    let call = bot.call(now(0), request(CallTarget::All)).unwrap();
    bot.handle_timeout(now(2_100));
    assert_eq!(
        sent(&drain(&mut bot)),
        [(None, false), (Some(id(2)), false)]
    );
    let done = CallStatus::Done(NULL.into());
    bot.handle_message(now(2_200), id(2), status_message(call, done.clone()));
    assert_eq!(
        drain(&mut bot),
        [status_event(call, 2, done), ended(call, &[])]
    );

    set_online(&mut bot, 2_200, &[]);
    let result = bot.call(now(2_200), request(CallTarget::All));
    assert_eq!(result, Err(CallError::NoTarget));
}

#[test]
fn call_to_any_member_tries_only_online_ones() {
    let mut bot = bot_with_online(&[1, 3]);
    for _ in 0..16 {
        bot.call(now(0), request(CallTarget::Any)).unwrap();
    }
    bot.handle_timeout(now(1_000));
    let sent = sent(&drain(&mut bot));
    let count = |member| {
        sent.iter()
            .filter(|(to, _)| *to == Some(id(member)))
            .count()
    };
    assert_eq!([1, 2, 3].map(count), [16, 0, 16]);
}

#[test]
fn call_to_offline_members_ends_early_without_letting_them_run_it() {
    for (target, candidates) in [(CallTarget::One(id(1)), 1), (CallTarget::Any, 3)] {
        let mut bot = bot_with_online(&[]);
        let call = bot.call(now(0), request(target)).unwrap();
        bot.handle_timeout(now(2_999));
        let calls = calls(drain(&mut bot));
        assert_eq!(calls.len(), 2 * candidates);
        assert!(calls.iter().all(|call| call.needs_cookie));
        bot.handle_timeout(now(3_000));
        let cookie = Cookie([1; 24]);
        bot.handle_message(now(3_001), id(1), CommandMessage::Ready { call, cookie });
        let actions = drain(&mut bot);
        assert!(
            matches!(
                &actions[..],
                [CommandAction::Notify(CommandEvent::Ended { unfinished, are_offline: true, .. })]
                    if unfinished.len() == candidates
            ),
            "{actions:?}"
        );
    }
}

#[test]
fn offline_callee_that_responds_or_returns_is_awaited() {
    for has_responded in [false, true] {
        let mut bot = bot_with_online(&[]);
        let call = bot.call(now(0), request(CallTarget::One(id(1)))).unwrap();
        drain(&mut bot);
        let cookie = has_responded.then_some(Cookie([1; 24]));
        match cookie {
            Some(cookie) => {
                bot.handle_message(now(1), id(1), CommandMessage::Ready { call, cookie });
            }
            None => set_online(&mut bot, 1, &[1]),
        }
        let calls = calls(drain(&mut bot));
        assert!(matches!(&calls[..], [call] if call.cookie == cookie));
        bot.handle_timeout(now(3_000));
        bot.handle_timeout(now(30_000));
        assert_eq!(drain(&mut bot), [ended(call, &[(1, None)])]);
    }
}

#[test]
fn sole_online_provider_is_called_without_a_cookie_and_without_failover() {
    let mut bot = bot_with_online(&[2]);
    let call = bot.call(now(0), request(CallTarget::Any)).unwrap();
    set_online(&mut bot, 1, &[1, 3]);
    bot.handle_timeout(now(3_000));
    let calls = calls(drain(&mut bot));
    let addressing: Vec<_> = calls
        .iter()
        .map(|call| (call.to, call.needs_cookie))
        .collect();
    assert_eq!(addressing, [(Some(id(2)), false); 2]);
    bot.handle_timeout(now(30_000));
    assert_eq!(drain(&mut bot), [ended(call, &[(2, None)])]);
}

#[test]
fn busy_is_the_outcome_of_a_call_only_if_it_answered_every_attempt() {
    let cases: [(&[u64], _); 3] = [
        (&[1], None),
        (&[3_001], None),
        (&[1, 3_001], Some(CallStatus::Busy)),
    ];
    for (refused_at, outcome) in cases {
        let mut bot = bot(0);
        let call = bot.call(now(0), request(CallTarget::One(id(1)))).unwrap();
        for at in [1, 3_001] {
            bot.handle_timeout(now(at));
            if refused_at.contains(&at) {
                bot.handle_message(now(at), id(1), status_message(call, CallStatus::Busy));
            }
        }
        assert_eq!(calls(drain(&mut bot)).len(), 2);
        bot.handle_timeout(now(30_000));
        assert_eq!(drain(&mut bot), [ended(call, &[(1, outcome)])]);
    }
}

fn ready(call: CallId) -> CommandMessage {
    CommandMessage::Ready {
        call,
        cookie: Cookie([1; 24]),
    }
}

#[test]
fn cookie_is_echoed_at_once_only_eight_times() {
    let mut bot = bot(0);
    let call = bot.call(now(0), request(CallTarget::One(id(1)))).unwrap();
    for _ in 0..20 {
        bot.handle_message(now(0), id(1), ready(call));
    }
    assert_eq!(calls(drain(&mut bot)).len(), 1 + 8);
}

#[test]
fn retransmission_interval_stops_doubling_at_32_seconds() {
    let mut bot = bot(0);
    let mut request = request(CallTarget::One(id(1)));
    request.timeout = Duration::from_secs(3_600);
    bot.call(now(0), request).unwrap();
    for step in 1..10 {
        bot.handle_timeout(now(step * 40_000));
    }
    assert_eq!(calls(drain(&mut bot)).len(), 10);
}

#[test]
fn ready_after_acceptance_is_ignored() {
    let mut bot = bot(0);
    let call = bot.call(now(0), request(CallTarget::One(id(1)))).unwrap();
    bot.handle_message(now(0), id(1), status_message(call, CallStatus::Accepted));
    drain(&mut bot);
    bot.handle_message(now(0), id(1), ready(call));
    assert_eq!(drain(&mut bot), []);
}

#[test]
fn candidate_that_has_declined_is_neither_chosen_nor_awaited() {
    let mut bot = bot_with_online(&[]);
    let call = bot.call(now(0), request(CallTarget::Any)).unwrap();
    drain(&mut bot);
    bot.handle_message(now(0), id(1), status_message(call, CallStatus::NotAllowed));
    bot.handle_message(now(0), id(1), status_message(call, CallStatus::Accepted));
    bot.handle_message(now(0), id(1), ready(call));
    set_online(&mut bot, 0, &[1]);
    assert_eq!(
        drain(&mut bot),
        [status_event(call, 1, CallStatus::NotAllowed)]
    );

    bot.handle_timeout(now(3_000));
    assert!(bot.calls.is_empty());
}

#[test]
fn candidate_that_reports_a_result_ends_the_call() {
    let mut bot = bot(0);
    let call = bot.call(now(0), request(CallTarget::Any)).unwrap();
    bot.handle_message(now(0), id(1), status_message(call, CallStatus::Interrupted));
    assert_eq!(drain(&mut bot).pop(), Some(ended(call, &[])));
}

#[test]
fn busy_offline_callee_is_reported_once_and_awaited() {
    let mut bot = bot_with_online(&[]);
    let call = bot.call(now(0), request(CallTarget::One(id(1)))).unwrap();
    drain(&mut bot);
    for _ in 0..2 {
        bot.handle_message(now(0), id(1), status_message(call, CallStatus::Busy));
    }
    bot.handle_timeout(now(30_000));
    assert_eq!(
        drain(&mut bot),
        [
            status_event(call, 1, CallStatus::Busy),
            ended(call, &[(1, Some(CallStatus::Busy))])
        ]
    );
}

#[test]
fn short_timeout_ends_the_wait_for_an_offline_callee() {
    let mut bot = bot_with_online(&[]);
    let mut request = request(CallTarget::One(id(1)));
    request.timeout = Duration::from_secs(1);
    bot.call(now(500), request).unwrap();
    assert_eq!(bot.wake_at(), now(1_500).instant);
}

/// K-6.4
#[test]
fn broadcast_is_an_attempt_that_ready_answers() {
    for outcome in [None, Some(CallStatus::Busy)] {
        let mut bot = bot_with_online(&[1]);
        let call = bot.call(now(0), request(CallTarget::All)).unwrap();
        if outcome.is_some() {
            bot.handle_message(now(2_000), id(1), ready(call));
        }
        bot.handle_timeout(now(2_000));
        bot.handle_message(now(2_000), id(1), status_message(call, CallStatus::Busy));
        bot.handle_timeout(now(30_000));
        assert_eq!(drain(&mut bot).pop(), Some(ended(call, &[(1, outcome)])));
    }
}

#[test]
fn advertised_commands_are_limited_and_kept_only_for_members() {
    let mut bot = bot(0);
    bot.set_members(now(0), [0, 1].map(id));
    for member in [1, 5] {
        bot.set_remote_commands(
            id(member),
            (0..300).map(|number| name(&format!("c{number}"))),
        );
    }
    assert_eq!(
        Vec::from_iter(bot.remote_commands.values().map(BTreeSet::len)),
        [256]
    );
}

#[test]
fn returning_callee_is_not_called_after_the_deadline() {
    let mut bot = bot_with_online(&[]);
    bot.call(now(0), request(CallTarget::One(id(1)))).unwrap();
    set_online(&mut bot, 30_000, &[1]);
    assert_eq!(calls(drain(&mut bot)).len(), 1);
}

#[test]
fn call_to_all_is_retransmitted_unchanged_and_no_sooner_for_a_refusal() {
    for refuser in 1..4 {
        let mut bot = bot(0);
        let call = bot.call(now(0), request(CallTarget::All)).unwrap();
        let original = calls(drain(&mut bot)).remove(0);
        let refusal = status_message(call, CallStatus::NotAllowed);
        bot.handle_message(now(1), id(refuser), refusal);
        assert_eq!(calls(drain(&mut bot)), []);

        bot.handle_timeout(now(3_000));
        assert_eq!(calls(drain(&mut bot)), [original.clone(), original]);
    }
}

#[test]
fn calls_to_any_member_are_spread_over_the_candidates() {
    let mut bot = bot(0);
    for _ in 0..16 {
        bot.call(now(0), request(CallTarget::Any)).unwrap();
    }
    assert_eq!(BTreeSet::from_iter(sent(&drain(&mut bot))).len(), 3);
}

#[test]
fn stale_reading_of_the_clock_does_not_shorten_a_call() {
    let mut bot = bot(0);
    bot.handle_timeout(now(5_000));
    let mut request = request(CallTarget::One(id(1)));
    request.timeout = Duration::from_secs(1);
    bot.call(now(0), request).unwrap();
    assert_eq!(bot.wake_at(), now(6_000).instant);
}
