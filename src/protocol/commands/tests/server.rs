//! The side that runs, or does not.

use super::*;

fn receive_call(bot: &mut Commands, at: Now, from: u8, call: &Call) -> Vec<CommandAction> {
    bot.handle_message(at, id(from), CommandMessage::Call(call.clone()));
    drain_and_persist(bot, at)
}

fn statuses(actions: &[CommandAction]) -> Vec<&CallStatus> {
    let said = |action| match action {
        &CommandAction::Send {
            message: CommandMessage::Status { ref status, .. },
            ..
        } => Some(status),
        _ => None,
    };
    actions.iter().filter_map(said).collect()
}

#[test]
fn call_runs_after_persisting_and_duplicates_get_stored_status() {
    let (mut bot, one) = (server(), call(1));
    let message = CommandMessage::Call(one.clone());
    bot.handle_message(now(0, 0), id(1), message.clone());
    assert!(matches!(
        drain(&mut bot)[..],
        [CommandAction::Persist { write: 1, .. }]
    ));
    bot.handle_message(now(1, 0), id(1), message.clone());
    assert_eq!(drain(&mut bot), [], "nothing is said before");
    bot.handle_persisted(now(2, 0), 1);
    let run = InvocationId {
        caller: id(1),
        call: one.id,
    };
    let begun = Invocation {
        id: run,
        name: name("say"),
        arguments: NULL.into(),
        deadline: Instant::from_millis(30_000),
    };
    let accepted = send_to(1, status_message(one.id, CallStatus::Accepted));
    assert_eq!(
        drain(&mut bot),
        [
            CommandAction::Notify(CommandEvent::Invocation(begun)),
            accepted.clone()
        ]
    );
    bot.handle_message(now(3, 0), id(1), message.clone());
    assert_eq!(drain(&mut bot), [accepted]);

    let result = HandlerResult::Done(NULL.into());
    assert_eq!(
        bot.respond(
            now(4, 0),
            &run,
            HandlerResult::Done([0; MAX_PAYLOAD + 1][..].into())
        ),
        Err(RespondError::ResultTooLarge)
    );
    assert_eq!(bot.respond(now(4, 0), &run, result.clone()), Ok(()));
    assert_eq!(
        bot.respond(now(4, 0), &run, result),
        Err(RespondError::NotRunning)
    );
    assert!(matches!(
        drain(&mut bot)[..],
        [CommandAction::Persist { write: 2, .. }]
    ));
    bot.handle_persisted(now(5, 0), 2);
    let done = send_to(1, status_message(one.id, CallStatus::Done(NULL.into())));
    assert_eq!(drain(&mut bot), core::slice::from_ref(&done));
    for again in [message, CommandMessage::Query(one.id)] {
        bot.handle_message(now(6, 0), id(1), again);
        assert_eq!(drain(&mut bot), core::slice::from_ref(&done));
    }
}

#[test]
fn restore_marks_running_call_interrupted_and_reports_corrupted_item() {
    let (mut bot, one) = (server(), call(1));
    bot.handle_message(now(0, 0), id(1), CommandMessage::Call(one.clone()));
    let written = drain(&mut bot);
    let [CommandAction::Persist { key, value, .. }] = &written[..] else {
        panic!("{written:?}")
    };
    let damaged = (key.clone(), value.slice(..value.len() - 1));
    let (mut bot, names) = Commands::restore(
        id(0),
        [9; 32],
        now(1, 0),
        [(key.clone(), value.clone()), damaged],
    );
    assert_eq!(names, [String::from_utf8_lossy(key)]);
    bot.set_members(now(1, 0), (0..4).map(id));
    assert_eq!(
        receive_call(&mut bot, now(1, 0), 1, &one),
        [send_to(1, status_message(one.id, CallStatus::Interrupted))]
    );
}

#[test]
fn call_is_denied_without_grant() {
    let mut bot = bot(0);
    bot.register_command(name("say"), "says it");
    let mut number = 0;
    let mut ask = |bot: &mut Commands, from, what: &str| {
        number += 1;
        let actions = receive_call(
            bot,
            now(0, 0),
            from,
            &Call {
                name: name(what),
                ..call(number)
            },
        );
        statuses(&actions).into_iter().cloned().collect::<Vec<_>>()
    };
    assert_eq!(ask(&mut bot, 1, "say"), [CallStatus::NotAllowed]);
    assert_eq!(ask(&mut bot, 5, "say"), [], "no member");
    bot.grant(Principal::Member(id(1)), CommandScope::All);
    assert_eq!(ask(&mut bot, 1, "say"), [CallStatus::Accepted]);
    assert_eq!(ask(&mut bot, 1, "sing"), [CallStatus::UnknownCommand]);
    assert_eq!(ask(&mut bot, 2, "say"), [CallStatus::NotAllowed]);
    assert_eq!(
        ask(&mut bot, 2, "sing"),
        [CallStatus::UnknownCommand],
        "nobody is sent to ask for a right to nothing"
    );
    bot.grant(Principal::AnyMember, CommandScope::Named(name("say")));
    bot.revoke(Principal::Member(id(1)), CommandScope::All);
    assert_eq!(ask(&mut bot, 2, "say"), [CallStatus::Accepted]);
    assert_eq!(ask(&mut bot, 1, "sing"), [CallStatus::UnknownCommand]);
}

#[test]
fn denied_call_stays_denied_after_later_grant() {
    let mut bot = bot(0);
    bot.register_command(name("say"), "");
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0, 0), 1, &call(1))),
        [&CallStatus::NotAllowed]
    );
    bot.grant(Principal::AnyMember, CommandScope::All);
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0, 0), 1, &call(1))),
        [&CallStatus::NotAllowed]
    );
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0, 0), 1, &call(2))),
        [&CallStatus::Accepted]
    );
}

#[test]
fn delayed_call_runs_only_with_valid_cookie() {
    let (mut bot, late) = (server(), now(40_000, 0));
    let ready = receive_call(&mut bot, late, 1, &call(1));
    let [
        CommandAction::Send {
            message: CommandMessage::Ready { cookie, .. },
            ..
        },
    ] = ready[..]
    else {
        panic!()
    };
    let with = |cookie| Call {
        cookie: Some(cookie),
        ..call(1)
    };
    // Another's pass, one for another call, and one that is too old are none.
    let is_ready = |actions: &[CommandAction]| {
        matches!(
            actions,
            [CommandAction::Send {
                message: CommandMessage::Ready { .. },
                ..
            }]
        )
    };
    assert!(is_ready(&receive_call(&mut bot, late, 2, &with(cookie))));
    assert!(is_ready(&receive_call(
        &mut bot,
        late,
        1,
        &Call {
            cookie: Some(cookie),
            ..call(2)
        }
    )));
    assert!(is_ready(&receive_call(
        &mut bot,
        now(100_001, 0),
        1,
        &with(cookie)
    )));
    let fresh = receive_call(&mut bot, now(100_001, 0), 1, &call(1));
    let [
        CommandAction::Send {
            message: CommandMessage::Ready { cookie, .. },
            ..
        },
    ] = fresh[..]
    else {
        panic!()
    };
    assert_eq!(
        statuses(&receive_call(&mut bot, now(160_001, 0), 1, &with(cookie))),
        [&CallStatus::Accepted]
    );
}

#[test]
fn call_dated_over_a_day_ahead_gets_clock_skew_status() {
    let mut bot = server();
    let ahead = Call {
        created_at: UnixMillis(WALL + 86_400_001),
        ..call(1)
    };
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0, 0), 1, &ahead)),
        [&CallStatus::ClockSkew]
    );
    assert!(matches!(
        receive_call(&mut bot, now(1, 0), 1, &ahead)[..],
        [CommandAction::Send {
            message: CommandMessage::Ready { .. },
            ..
        }]
    ));
}

#[test]
fn flooding_caller_gets_busy_without_affecting_other_callers() {
    let mut bot = server();
    let floods = (0..10_000)
        .map(|number| receive_call(&mut bot, now(0, 0), 1, &call(number)))
        .collect::<Vec<_>>();
    let answers: Vec<&CallStatus> = floods
        .iter()
        .flat_map(|actions| statuses(actions))
        .collect();
    let count = |status| answers.iter().filter(|one| **one == status).count();
    assert_eq!(
        (count(&CallStatus::Accepted), count(&CallStatus::Busy)),
        (8, 392)
    );
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0, 0), 2, &call(1))),
        [&CallStatus::Accepted]
    );
}

#[test]
fn dedup_limit_is_per_caller_and_later_call_evicts_expired_entries() {
    let mut bot = server();
    let large: Bytes = [&[0x59, 0x3f, 0xfd][..], &[0; 0x3ffd]].concat().into();
    let (mut at, mut number, mut done) = (0, 0, 0);
    let mut add = |bot: &mut Commands, created_at, timeout_ms| {
        (at, number) = (at + 1_000, number + 1);
        let one = Call {
            created_at: UnixMillis(WALL + created_at),
            timeout_ms,
            ..call(number)
        };
        let first = receive_call(bot, now(at, 0), 1, &one);
        let run = InvocationId {
            caller: id(1),
            call: one.id,
        };
        let has_run = bot
            .respond(now(at, 0), &run, HandlerResult::Done(large.clone()))
            .is_ok();
        drain_and_persist(bot, now(at, 0));
        (
            statuses(&first).into_iter().cloned().collect::<Vec<_>>(),
            has_run,
        )
    };
    while add(&mut bot, 0, 86_400_000).1 {
        done += 1;
    }
    assert_eq!(done, 31);
    assert_eq!(
        add(&mut bot, 0, 86_400_000),
        ([CallStatus::Busy].into(), false)
    );
    let other = Call {
        created_at: UnixMillis(WALL + 33_000),
        ..call(1)
    };
    assert_eq!(
        statuses(&receive_call(&mut bot, now(33_000, 0), 2, &other)),
        [&CallStatus::Accepted]
    );
    // Its clock says that it waits no longer for the others.
    bot.handle_timeout(now(86_400_000, 0));
    drain_and_persist(&mut bot, now(86_400_000, 0));
    let next = Call {
        created_at: UnixMillis(WALL + 86_400_000),
        ..call(1_000)
    };
    assert_eq!(
        statuses(&receive_call(&mut bot, now(86_400_000, 0), 1, &next)),
        [&CallStatus::Accepted]
    );
    assert_eq!(
        statuses(&receive_call(&mut bot, now(86_400_000, 0), 1, &call(1))),
        [&CallStatus::Expired]
    );
}

#[test]
fn unanswered_invocation_expires_and_frees_its_slot() {
    let mut bot = server();
    for number in 1..=8 {
        assert_eq!(
            statuses(&receive_call(&mut bot, now(0, 0), 1, &call(number))),
            [&CallStatus::Accepted]
        );
    }
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0, 0), 1, &call(9))),
        [&CallStatus::Busy]
    );
    assert_eq!(bot.wake_at(), Instant::from_millis(30_000));
    bot.handle_timeout(now(30_000, 0));
    drain_and_persist(&mut bot, now(30_000, 0));
    let run = InvocationId {
        caller: id(1),
        call: call(1).id,
    };
    assert_eq!(
        bot.respond(now(30_001, 0), &run, HandlerResult::Done(NULL.into())),
        Err(RespondError::NotRunning)
    );
    assert_eq!(
        statuses(&receive_call(&mut bot, now(30_001, 0), 1, &call(1))),
        [&CallStatus::Expired]
    );
    let next = Call {
        created_at: now(30_001, 0).wall,
        ..call(9)
    };
    assert_eq!(
        statuses(&receive_call(&mut bot, now(30_001, 0), 1, &next)),
        [&CallStatus::Accepted]
    );
}

#[test]
fn full_dedup_table_keeps_guaranteed_share_for_new_caller() {
    let mut memory = DedupTable::default();
    let ended = |number| {
        dedup::DedupEntry::new(&call(number), CallStatus::Done(vec![0; MAX_PAYLOAD].into()))
    };
    let mut number = 0;
    for caller in 1..=40 {
        let caller = Identity::from_seed([caller; 32]).id();
        while memory.has_capacity(&caller, &ended(number)) {
            memory.insert(
                caller,
                CallId(u128::from(number).to_be_bytes()),
                ended(number),
            );
            number += 1;
        }
    }
    let newcomer = Identity::from_seed([99; 32]).id();
    assert!(memory.has_capacity(
        &newcomer,
        &dedup::DedupEntry::new(&call(number), CallStatus::Accepted)
    ));
    assert!(
        number < 32 * 32 + 8,
        "{number} results are no more than 17 MB"
    );
}
