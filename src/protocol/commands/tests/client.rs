//! The caller's side.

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

fn ended(call: CallId, missing: &[(u8, Option<CallStatus>)]) -> CommandAction {
    let missing = missing
        .iter()
        .map(|(member, status)| (id(*member), status.clone()))
        .collect();
    CommandAction::Notify(CommandEvent::Ended {
        call,
        unfinished: missing,
    })
}

/// Whom messages go to, and whether they ask for what was accepted.
fn sent(actions: &[CommandAction]) -> Vec<(Option<BotId>, bool)> {
    let sent = |action: &CommandAction| match action {
        CommandAction::Send { to, message } => {
            Some((*to, matches!(message, CommandMessage::Query(_))))
        }
        _ => None,
    };
    actions.iter().filter_map(sent).collect()
}

/// The members 1 to 3 in the order in which a bot asks them.
fn contact_order(bot: &mut Commands) -> Vec<u8> {
    let mut order = Vec::new();
    for ms in [0, 1_000, 2_000] {
        bot.handle_timeout(now(ms, 0));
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
    let call = bot
        .call(now(0, 0), request(CallTarget::One(id(1))))
        .unwrap();
    let mut times = Vec::new();
    let mut at = 0;
    while at < 20_000 {
        bot.handle_timeout(now(at, 0));
        times.extend(sent(&drain(&mut bot)).iter().map(|one| (at / 100, *one)));
        at = bot.wake_at().as_nanos() / 1_000_000;
    }
    let pauses: Vec<u64> = times.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
    assert!(
        matches!(pauses[..], [20..=25, 40..=50, 80..=100]),
        "{pauses:?}"
    );
    assert!(times.iter().all(|(_, one)| *one == (Some(id(1)), false)));

    bot.handle_message(
        now(20_000, 0),
        id(1),
        status_message(call, CallStatus::Accepted),
    );
    // What was overtaken says nothing new.
    bot.handle_message(
        now(20_000, 0),
        id(1),
        status_message(call, CallStatus::Busy),
    );
    assert_eq!(
        drain(&mut bot),
        [status_event(call, 1, CallStatus::Accepted)]
    );
    bot.handle_timeout(now(29_999, 0));
    bot.handle_timeout(now(30_000, 0));
    assert_eq!(
        drain(&mut bot),
        [ended(call, &[(1, Some(CallStatus::Accepted))])]
    );
    bot.handle_message(
        now(30_001, 0),
        id(1),
        status_message(call, CallStatus::Done(NULL.into())),
    );
    assert_eq!(drain(&mut bot), []);
}

#[test]
fn accepted_call_is_queried_instead_of_resent() {
    let mut bot = bot(0);
    let timeout = Duration::from_secs(3_600);
    let call = bot
        .call(
            now(0, 0),
            CallRequest {
                timeout,
                ..request(CallTarget::One(id(1)))
            },
        )
        .unwrap();
    bot.handle_message(now(1, 0), id(1), status_message(call, CallStatus::Accepted));
    drain(&mut bot);
    bot.handle_timeout(now(3_000, 0));
    assert_eq!(drain(&mut bot), [send_to(1, CommandMessage::Query(call))]);
}

#[test]
fn call_to_all_is_broadcast_once_then_retried_per_silent_member() {
    let mut bot = bot(0);
    let call = bot.call(now(0, 0), request(CallTarget::All)).unwrap();
    assert_eq!(sent(&drain(&mut bot)), [(None, false)]);
    bot.handle_message(
        now(5, 0),
        id(1),
        status_message(call, CallStatus::Done(NULL.into())),
    );
    bot.handle_message(
        now(5, 0),
        id(2),
        status_message(call, CallStatus::NotAllowed),
    );
    bot.handle_message(
        now(5, 0),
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
    bot.handle_timeout(now(2_100, 0));
    assert_eq!(sent(&drain(&mut bot)), [(Some(id(3)), false)]);
    bot.handle_timeout(now(30_000, 0));
    assert_eq!(drain(&mut bot), [ended(call, &[(3, None)])]);
}

#[test]
fn call_to_any_sticks_to_first_ready_member() {
    let mut bot = bot(0);
    let call = bot.call(now(0, 0), request(CallTarget::Any)).unwrap();
    let order = contact_order(&mut bot);
    assert_eq!(order.len(), 3, "one after the other");
    // The first is silent, and the third is quicker than the second.
    let ready = |cookie| CommandMessage::Ready {
        call,
        cookie: Cookie([cookie; 24]),
    };
    bot.handle_message(now(2_001, 0), id(order[2]), ready(1));
    let told = drain(&mut bot);
    let is_told = |message: &CommandMessage| {
        matches!(message, CommandMessage::Call(call)
            if call.cookie == Some(Cookie([1; 24])) && call.needs_cookie && call.to == Some(id(order[2])))
    };
    assert!(
        matches!(&told[..], [CommandAction::Send { message, .. }] if is_told(message)),
        "{told:?}"
    );
    bot.handle_message(now(2_002, 0), id(order[1]), ready(2));
    assert_eq!(drain(&mut bot), []);
    for at in 3..30 {
        bot.handle_timeout(now(at * 1_000, 0));
        assert!(
            sent(&drain(&mut bot))
                .iter()
                .all(|(to, _)| *to == Some(id(order[2])))
        );
    }
    bot.handle_timeout(now(30_000, 0));
    assert_eq!(drain(&mut bot), [ended(call, &[(order[2], None)])]);
}

#[test]
fn call_to_any_tries_next_member_immediately_after_busy() {
    let mut bot = bot(0);
    let call = bot.call(now(0, 0), request(CallTarget::Any)).unwrap();
    let first = sent(&drain(&mut bot));
    let [(Some(first), false)] = first[..] else {
        panic!("{first:?}")
    };
    bot.handle_message(now(1, 0), first, status_message(call, CallStatus::Busy));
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
        assert_eq!(bot.call(now(0, 0), request), Err(error));
    }
    for _ in 0..MAX_CALLS {
        assert!(bot.call(now(0, 0), good.clone()).is_ok());
    }
    assert_eq!(bot.call(now(0, 0), good), Err(CallError::TooManyCalls));
}
