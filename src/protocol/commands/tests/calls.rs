//! The caller's side.

use super::*;

fn request(target: Target) -> Request {
    Request::new(target, name("say"), NULL)
}

fn event(call: CallId, from: u8, answer: Answer) -> CommandAction {
    CommandAction::Notify(CommandEvent::Answer {
        call,
        from: id(from),
        answer,
    })
}

fn ended(call: CallId, missing: &[(u8, Option<Answer>)]) -> CommandAction {
    let missing = missing
        .iter()
        .map(|(who, answer)| (id(*who), answer.clone()))
        .collect();
    CommandAction::Notify(CommandEvent::Ended { call, missing })
}

/// Whom messages go to, and whether they ask for what was accepted.
fn sent(actions: &[CommandAction]) -> Vec<(Option<BotId>, bool)> {
    let sent = |action: &CommandAction| match action {
        CommandAction::Send { to, message } => {
            Some((*to, matches!(message, CommandMessage::Ask(_))))
        }
        _ => None,
    };
    actions.iter().filter_map(sent).collect()
}

/// The members 1 to 3 in the order in which a bot asks them.
fn order(bot: &mut Commands) -> Vec<u8> {
    let mut order = Vec::new();
    for ms in [0, 1_000, 2_000] {
        bot.handle_tick(now(ms, 0));
        order.extend(
            sent(&drain(bot))
                .iter()
                .filter_map(|(to, _)| (1..4).find(|who| *to == Some(id(*who)))),
        );
        order.dedup();
    }
    order.truncate(3);
    order
}

#[test]
fn a_call_is_repeated_with_longer_pauses_until_there_is_an_answer_and_then_asked_for() {
    let mut bot = bot(0);
    let call = bot.call(now(0, 0), request(Target::One(id(1)))).unwrap();
    let mut times = Vec::new();
    let mut at = 0;
    while at < 20_000 {
        bot.handle_tick(now(at, 0));
        times.extend(sent(&drain(&mut bot)).iter().map(|one| (at / 100, *one)));
        at = bot.wake_at().as_nanos() / 1_000_000;
    }
    let pauses: Vec<u64> = times.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
    assert!(
        matches!(pauses[..], [20..=25, 40..=50, 80..=100]),
        "{pauses:?}"
    );
    assert!(times.iter().all(|(_, one)| *one == (Some(id(1)), false)));

    bot.handle_message(now(20_000, 0), id(1), answer(call, Answer::Accepted));
    // What was overtaken says nothing new.
    bot.handle_message(now(20_000, 0), id(1), answer(call, Answer::Busy));
    assert_eq!(drain(&mut bot), [event(call, 1, Answer::Accepted)]);
    bot.handle_tick(now(29_999, 0));
    bot.handle_tick(now(30_000, 0));
    assert_eq!(
        drain(&mut bot),
        [ended(call, &[(1, Some(Answer::Accepted))])]
    );
    bot.handle_message(
        now(30_001, 0),
        id(1),
        answer(call, Answer::Done(NULL.into())),
    );
    assert_eq!(drain(&mut bot), []);
}

#[test]
fn what_was_accepted_is_asked_for_and_not_sent_again() {
    let mut bot = bot(0);
    let within = Duration::from_secs(3_600);
    let call = bot
        .call(
            now(0, 0),
            Request {
                within,
                ..request(Target::One(id(1)))
            },
        )
        .unwrap();
    bot.handle_message(now(1, 0), id(1), answer(call, Answer::Accepted));
    drain(&mut bot);
    bot.handle_tick(now(3_000, 0));
    assert_eq!(drain(&mut bot), [to(1, CommandMessage::Ask(call))]);
}

#[test]
fn a_call_to_all_goes_to_all_once_and_then_to_those_who_are_silent() {
    let mut bot = bot(0);
    let call = bot.call(now(0, 0), request(Target::All)).unwrap();
    assert_eq!(sent(&drain(&mut bot)), [(None, false)]);
    bot.handle_message(now(5, 0), id(1), answer(call, Answer::Done(NULL.into())));
    bot.handle_message(now(5, 0), id(2), answer(call, Answer::NotAllowed));
    bot.handle_message(now(5, 0), id(5), answer(call, Answer::Done(NULL.into())));
    assert_eq!(
        drain(&mut bot),
        [
            event(call, 1, Answer::Done(NULL.into())),
            event(call, 2, Answer::NotAllowed)
        ]
    );
    bot.handle_tick(now(2_100, 0));
    assert_eq!(sent(&drain(&mut bot)), [(Some(id(3)), false)]);
    bot.handle_tick(now(30_000, 0));
    assert_eq!(drain(&mut bot), [ended(call, &[(3, None)])]);
}

#[test]
fn of_those_who_could_the_first_that_is_ready_runs_it_and_no_other_ever_does() {
    let mut bot = bot(0);
    let call = bot.call(now(0, 0), request(Target::Any)).unwrap();
    let order = order(&mut bot);
    assert_eq!(order.len(), 3, "one after the other");
    // The first is silent, and the third is quicker than the second.
    let ready = |pass| CommandMessage::Ready {
        call,
        pass: Pass([pass; 24]),
    };
    bot.handle_message(now(2_001, 0), id(order[2]), ready(1));
    let told = drain(&mut bot);
    let is_told = |message: &CommandMessage| {
        matches!(message, CommandMessage::Call(call)
            if call.pass == Some(Pass([1; 24])) && call.needs_pass && call.to == Some(id(order[2])))
    };
    assert!(
        matches!(&told[..], [CommandAction::Send { message, .. }] if is_told(message)),
        "{told:?}"
    );
    bot.handle_message(now(2_002, 0), id(order[1]), ready(2));
    assert_eq!(drain(&mut bot), []);
    for at in 3..30 {
        bot.handle_tick(now(at * 1_000, 0));
        assert!(
            sent(&drain(&mut bot))
                .iter()
                .all(|(to, _)| *to == Some(id(order[2])))
        );
    }
    bot.handle_tick(now(30_000, 0));
    assert_eq!(drain(&mut bot), [ended(call, &[(order[2], None)])]);
}

#[test]
fn when_one_is_busy_the_next_is_asked_at_once() {
    let mut bot = bot(0);
    let call = bot.call(now(0, 0), request(Target::Any)).unwrap();
    let first = sent(&drain(&mut bot));
    let [(Some(first), false)] = first[..] else {
        panic!("{first:?}")
    };
    bot.handle_message(now(1, 0), first, answer(call, Answer::Busy));
    let next = sent(&drain(&mut bot));
    assert!(
        matches!(next[..], [(Some(next), false)] if next != first),
        "{next:?}"
    );
}

#[test]
fn what_cannot_be_called_changes_nothing() {
    let mut bot = bot(0);
    let good = request(Target::One(id(1)));
    for (request, error) in [
        (
            Request {
                arguments: [0; MAX_VALUE + 1][..].into(),
                ..good.clone()
            },
            CallError::Arguments,
        ),
        (
            Request {
                within: Duration::ZERO,
                ..good.clone()
            },
            CallError::Span,
        ),
        (
            Request {
                within: Duration::from_secs(86_401),
                ..good.clone()
            },
            CallError::Span,
        ),
        (request(Target::One(id(0))), CallError::Nobody),
        (request(Target::One(id(5))), CallError::Nobody),
        (
            Request::new(Target::Any, name("sing"), NULL),
            CallError::Nobody,
        ),
    ] {
        assert_eq!(bot.call(now(0, 0), request), Err(error));
    }
    for _ in 0..MAX_CALLS {
        assert!(bot.call(now(0, 0), good.clone()).is_ok());
    }
    assert_eq!(bot.call(now(0, 0), good), Err(CallError::TooMany));
}
