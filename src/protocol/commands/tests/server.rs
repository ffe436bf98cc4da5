//! Tests of the serving side of remote commands.

use super::*;

/// Passes a CALL message to `bot`, confirms its storage writes, and returns its other actions.
fn receive_call(bot: &mut Commands, now: Now, from: u8, call: &Call) -> Vec<CommandAction> {
    bot.handle_message(now, id(from), CommandMessage::Call(call.clone()));
    drain_and_persist(bot, now)
}

/// Returns the call statuses in the STATUS messages that `actions` send.
fn statuses(actions: &[CommandAction]) -> Vec<&CallStatus> {
    let mut statuses = Vec::new();
    for action in actions {
        if let CommandAction::Send {
            message: CommandMessage::Status { status, .. },
            ..
        } = action
        {
            statuses.push(status);
        }
    }
    statuses
}

/// Returns `true` if `actions` consists of starting one invocation.
fn starts(actions: &[CommandAction]) -> bool {
    matches!(
        actions,
        [CommandAction::Notify(CommandEvent::Invocation(_))]
    )
}

/// Returns the freshness cookie in a READY message, if `actions` consists of sending exactly that
/// message.
fn ready_cookie(actions: &[CommandAction]) -> Option<Cookie> {
    match actions {
        [
            CommandAction::Send {
                message: CommandMessage::Ready { cookie, .. },
                ..
            },
        ] => Some(*cookie),
        _ => None,
    }
}

#[test]
fn command_call_is_persisted_before_running_and_duplicates_get_stored_status() {
    let (mut bot, first_call) = (server(), call(1));
    let message = CommandMessage::Call(first_call.clone());
    bot.handle_message(now(0), id(1), message.clone());
    assert!(matches!(
        drain(&mut bot)[..],
        [CommandAction::Persist { write: 1, .. }]
    ));
    // Only this repetition is answered with `Accepted`.
    bot.handle_message(now(1), id(1), message.clone());
    assert_eq!(drain(&mut bot), [], "output before the write is durable");
    bot.handle_persisted(now(2), 1);
    let invocation_id = InvocationId {
        caller: id(1),
        call: first_call.id,
    };
    let invocation = Invocation {
        id: invocation_id,
        name: name("say"),
        arguments: NULL.into(),
        deadline: Instant::from_millis(30_000),
    };
    let accepted = send_to(1, status_message(first_call.id, CallStatus::Accepted));
    assert_eq!(
        drain(&mut bot),
        [
            CommandAction::Notify(CommandEvent::Invocation(invocation)),
            accepted.clone()
        ]
    );
    bot.handle_message(now(3), id(1), message.clone());
    assert_eq!(drain(&mut bot), [accepted]);

    let result = HandlerResult::Done(NULL.into());
    assert_eq!(
        bot.respond(
            now(4),
            &invocation_id,
            HandlerResult::Done([0; MAX_PAYLOAD + 1][..].into())
        ),
        Err(RespondError::ResultTooLarge)
    );
    assert_eq!(bot.respond(now(4), &invocation_id, result.clone()), Ok(()));
    assert_eq!(
        bot.respond(now(4), &invocation_id, result),
        Err(RespondError::NotRunning)
    );
    let done = send_to(
        1,
        status_message(first_call.id, CallStatus::Done(NULL.into())),
    );
    assert_eq!(drain(&mut bot), core::slice::from_ref(&done));
    for again in [message, CommandMessage::Query(first_call.id)] {
        bot.handle_message(now(6), id(1), again);
        assert_eq!(drain(&mut bot), core::slice::from_ref(&done));
    }
}

#[test]
fn call_is_written_once_and_restart_reports_it_as_interrupted() {
    let (mut bot, first_call) = (server(), call(1));
    bot.handle_message(now(0), id(1), CommandMessage::Call(first_call.clone()));
    let written = drain(&mut bot);
    let [CommandAction::Persist { key, value, .. }] = &written[..] else {
        panic!("{written:?}")
    };
    bot.handle_persisted(now(0), 1);
    assert!(starts(&drain(&mut bot)));
    let invocation = InvocationId {
        caller: id(1),
        call: first_call.id,
    };
    let result = HandlerResult::Done(NULL.into());
    bot.respond(now(0), &invocation, result).unwrap();
    let done = status_message(first_call.id, CallStatus::Done(NULL.into()));
    assert_eq!(drain(&mut bot), [send_to(1, done)]);

    let stored = (key.clone(), value.clone());
    let truncated = (key.clone(), value.slice(..value.len() - 1));
    let deleted = (key.clone(), Bytes::new());
    let (mut bot, corrupted) =
        Commands::restore(id(0), [9; 32], now(1), [stored, truncated, deleted]);
    assert_eq!(corrupted, [String::from_utf8_lossy(key)]);
    bot.set_members(now(1), (0..4).map(id));
    assert_eq!(
        receive_call(&mut bot, now(1), 1, &first_call),
        [send_to(
            1,
            status_message(first_call.id, CallStatus::Interrupted)
        )]
    );
}

#[test]
fn command_call_is_denied_without_permission() {
    let mut bot = server();
    let mut forbidden = |from, number, command| {
        let call = Call {
            name: name(command),
            ..call(number)
        };
        bot.handle_forbidden_call(now(0), id(from), call);
        let actions = drain_and_persist(&mut bot, now(0));
        statuses(&actions).into_iter().cloned().collect::<Vec<_>>()
    };
    assert_eq!(forbidden(1, 1, "say"), [CallStatus::NotAllowed]);
    assert_eq!(forbidden(5, 2, "say"), [], "non-members are ignored");
    assert_eq!(forbidden(1, 3, "sing"), [CallStatus::UnknownCommand]);
}

#[test]
fn denied_call_stays_denied_after_later_grant() {
    let mut bot = server();
    bot.handle_forbidden_call(now(0), id(1), call(1));
    assert_eq!(
        statuses(&drain_and_persist(&mut bot, now(0))),
        [&CallStatus::NotAllowed]
    );
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0), 1, &call(1))),
        [&CallStatus::NotAllowed]
    );
    assert!(starts(&receive_call(&mut bot, now(0), 1, &call(2))));
}

#[test]
fn delayed_call_runs_only_with_valid_freshness_cookie() {
    let (mut bot, late) = (server(), now(40_000));
    let cookie = ready_cookie(&receive_call(&mut bot, late, 1, &call(1))).unwrap();
    let with_cookie = |number, cookie| Call {
        cookie: Some(cookie),
        ..call(number)
    };
    for (case, time, from, number) in [
        ("another caller", late, 2, 1),
        ("another call", late, 1, 2),
        ("expired cookie", now(100_001), 1, 1),
    ] {
        let actions = receive_call(&mut bot, time, from, &with_cookie(number, cookie));
        assert!(ready_cookie(&actions).is_some(), "{case}: {actions:?}");
    }
    // A cookie is valid for exactly one minute.
    let cookie = ready_cookie(&receive_call(&mut bot, now(100_001), 1, &call(1))).unwrap();
    assert!(starts(&receive_call(
        &mut bot,
        now(160_001),
        1,
        &with_cookie(1, cookie)
    )));
}

#[test]
fn call_dated_over_a_day_ahead_gets_clock_skew_status() {
    let mut bot = server();
    let ahead = Call {
        created_at: UnixMillis(WALL + 86_400_001),
        ..call(1)
    };
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0), 1, &ahead)),
        [&CallStatus::ClockSkew]
    );
    // One millisecond later the call is within the limit.
    assert!(ready_cookie(&receive_call(&mut bot, now(1), 1, &ahead)).is_some());
}

#[test]
fn flooding_caller_gets_busy_without_affecting_other_callers() {
    let mut bot = server();
    let actions: Vec<CommandAction> = (0..10_000)
        .flat_map(|number| receive_call(&mut bot, now(0), 1, &call(number)))
        .collect();
    let responses = statuses(&actions);
    let count = |expected| {
        responses
            .iter()
            .filter(|status| **status == expected)
            .count()
    };
    // The message burst is 2,000, and 64 calls can run at once.
    let started = actions.chunks(1).filter(|action| starts(action)).count();
    assert_eq!((started, count(&CallStatus::Busy)), (64, 1_936));
    assert!(starts(&receive_call(&mut bot, now(0), 2, &call(1))));
}

#[test]
fn command_dedup_table_is_limited_per_caller_and_evicts_expired_calls() {
    let mut bot = server();
    bot.set_limits(CommandLimits {
        max_stored_bytes_per_caller: 512 * 1024,
        ..CommandLimits::default()
    });
    let large: Bytes = [&[0x59, 0x3f, 0xfd][..], &[0; 0x3ffd]].concat().into();
    let (mut ms, mut number, mut done) = (0, 0, 0);
    // Makes one call from member 1 and responds with a maximal result. Returns the initial
    // statuses, and whether the call ran.
    let mut add = |bot: &mut Commands, created_at, timeout_ms| {
        (ms, number) = (ms + 1_000, number + 1);
        let next_call = Call {
            created_at: UnixMillis(WALL + created_at),
            timeout_ms,
            ..call(number)
        };
        let actions = receive_call(bot, now(ms), 1, &next_call);
        let invocation_id = InvocationId {
            caller: id(1),
            call: next_call.id,
        };
        let has_run = bot
            .respond(now(ms), &invocation_id, HandlerResult::Done(large.clone()))
            .is_ok();
        drain_and_persist(bot, now(ms));
        (
            statuses(&actions).into_iter().cloned().collect::<Vec<_>>(),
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
    assert!(starts(&receive_call(&mut bot, now(33_000), 2, &other)));
    // The creation time of the next call shows that the earlier calls have expired.
    bot.handle_timeout(now(86_400_000));
    drain_and_persist(&mut bot, now(86_400_000));
    let next = Call {
        created_at: UnixMillis(WALL + 86_400_000),
        ..call(1_000)
    };
    assert!(starts(&receive_call(&mut bot, now(86_400_000), 1, &next)));
    assert_eq!(
        statuses(&receive_call(&mut bot, now(86_400_000), 1, &call(1))),
        [&CallStatus::Expired]
    );
}

#[test]
fn unanswered_incoming_call_expires_and_frees_concurrency_slot() {
    let mut bot = server();
    bot.set_limits(CommandLimits {
        max_running_per_caller: 8,
        ..CommandLimits::default()
    });
    for number in 1..=8 {
        assert!(starts(&receive_call(&mut bot, now(0), 1, &call(number))));
    }
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0), 1, &call(9))),
        [&CallStatus::Busy]
    );
    assert_eq!(bot.wake_at(), Instant::from_millis(30_000));
    bot.handle_timeout(now(30_000));
    drain_and_persist(&mut bot, now(30_000));
    let invocation_id = InvocationId {
        caller: id(1),
        call: call(1).id,
    };
    assert_eq!(
        bot.respond(
            now(30_001),
            &invocation_id,
            HandlerResult::Done(NULL.into())
        ),
        Err(RespondError::NotRunning)
    );
    assert_eq!(
        statuses(&receive_call(&mut bot, now(30_001), 1, &call(1))),
        [&CallStatus::Expired]
    );
    let next = Call {
        created_at: now(30_001).wall,
        ..call(9)
    };
    assert!(starts(&receive_call(&mut bot, now(30_001), 1, &next)));
}

#[test]
fn full_dedup_table_keeps_guaranteed_share_for_new_caller() {
    let mut table = DedupTable::default();
    let completed = |number| {
        dedup::DedupEntry::new(&call(number), CallStatus::Done(vec![0; MAX_PAYLOAD].into()))
    };
    let mut number = 0;
    for seed in 1..=40 {
        let caller = Identity::from_seed([seed; 32]).id();
        while table.has_capacity(&caller, &completed(number)) {
            table.insert(caller, call(number).id, completed(number));
            number += 1;
        }
    }
    let new_caller = Identity::from_seed([99; 32]).id();
    let running = dedup::DedupEntry::new(&call(number), CallStatus::Accepted);
    assert!(table.has_capacity(&new_caller, &running));
    assert!(
        number < 2_017 + 32 * 3,
        "{number} results exceed the total limit"
    );
}

const DAY: u64 = 86_400_000;

fn call_at(ms: u64, number: u64) -> Call {
    Call {
        created_at: now(ms).wall,
        ..call(number)
    }
}

/// Returns a call of an unknown command, which is stored with a final status.
fn denied_call_at(ms: u64, number: u64) -> Call {
    Call {
        name: name("sing"),
        ..call_at(ms, number)
    }
}

/// Drains the bot's actions, and returns the storage items that it writes.
fn written(bot: &mut Commands) -> Vec<(Bytes, Bytes)> {
    let item = |action| match action {
        CommandAction::Persist { key, value, .. } => Some((key, value)),
        _ => None,
    };
    drain(bot).into_iter().filter_map(item).collect()
}

/// Returns a server that has just evicted `call(1)`. The horizon is its second write.
fn server_after_eviction() -> Commands {
    let mut bot = server();
    receive_call(&mut bot, now(0), 1, &call(1));
    bot.handle_timeout(now(2 * DAY));
    bot
}

/// K-2
#[test]
fn evicted_call_does_not_run_again_after_a_restart_with_an_earlier_clock() {
    let mut items = written(&mut server_after_eviction());
    items.push(("unrelated".into(), "item".into()));
    let (mut bot, corrupted) = Commands::restore(id(0), [9; 32], now(0), items);
    assert_eq!(corrupted, [""; 0]);

    bot.set_members(now(0), (0..4).map(id));
    bot.register_command(name("say"), "");
    let expired = status_message(call(1).id, CallStatus::Expired);
    for message in [
        CommandMessage::Call(call(1)),
        CommandMessage::Query(call(1).id),
    ] {
        bot.handle_message(now(0), id(1), message);
        assert_eq!(drain(&mut bot), [send_to(1, expired.clone())]);
    }
}

#[test]
fn evicted_call_is_deleted_once_the_horizon_is_durable_unless_its_id_is_reused() {
    for (next, deletions) in [(2, 1), (1, 0)] {
        let mut bot = server_after_eviction();
        let count_deletions = |bot: &mut Commands| {
            written(bot)
                .iter()
                .filter(|(_, value)| value.is_empty())
                .count()
        };
        bot.handle_message(
            now(2 * DAY),
            id(1),
            CommandMessage::Call(call_at(2 * DAY, next)),
        );
        assert_eq!(count_deletions(&mut bot), 0);
        bot.handle_persisted(now(2 * DAY), 2);
        assert_eq!(count_deletions(&mut bot), deletions);
    }
}

#[test]
fn hourly_sweep_evicts_calls_a_day_after_they_expire() {
    let mut bot = server();
    receive_call(&mut bot, now(0), 1, &call(1));
    for (ms, writes) in [(DAY, 0), (DAY + 3_599_999, 0), (DAY + 3_600_000, 1)] {
        bot.handle_timeout(now(ms));
        assert_eq!(written(&mut bot).len(), writes);
    }
}

#[test]
fn running_call_is_not_evicted_and_the_horizon_never_falls() {
    let mut table = DedupTable::default();
    for (call, status) in [
        (call_at(5, 1), CallStatus::Expired),
        (call_at(0, 2), CallStatus::Expired),
        (call_at(9, 3), CallStatus::Accepted),
    ] {
        table.insert(id(1), call.id, dedup::DedupEntry::new(&call, status));
    }
    assert_eq!(
        table.sweep(now(DAY).wall)[0].calls,
        [call(1).id, call(2).id]
    );
    table.raise_horizon(id(1), now(0).wall);
    assert_eq!(table.horizon(&id(1)), now(30_005).wall);
}

#[test]
fn calls_of_other_members_are_evicted_only_for_the_total_limit() {
    for (capacity, horizons) in [(4, 2), (5, 1)] {
        let mut bot = server();
        bot.set_limits(CommandLimits {
            max_stored_bytes: capacity * 256,
            max_stored_bytes_per_caller: 2 * 256,
            ..CommandLimits::default()
        });
        for (from, ms) in [(1, 0), (1, 30_000), (2, 0), (2, 1)] {
            receive_call(&mut bot, now(0), from, &denied_call_at(ms, ms));
        }

        // The first call finds nothing of its own caller to evict, but the second does.
        for ms in [2, 30_000] {
            bot.handle_message(now(0), id(2), CommandMessage::Call(denied_call_at(ms, ms)));
        }
        assert_eq!(written(&mut bot).len(), horizons + 1);
    }
}

#[test]
fn denial_survives_a_restart() {
    let mut bot = server();
    bot.handle_forbidden_call(now(0), id(1), call(1));
    let (mut bot, _) = Commands::restore(id(0), [9; 32], now(0), written(&mut bot));
    bot.set_members(now(0), (0..4).map(id));
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0), 1, &call(1))),
        [&CallStatus::NotAllowed]
    );
}

#[test]
fn own_or_misaddressed_call_is_ignored() {
    for (from, to) in [(0, None), (1, Some(id(2)))] {
        assert_eq!(
            receive_call(&mut server(), now(0), from, &Call { to, ..call(1) }),
            []
        );
    }
}

#[test]
fn call_with_an_absurd_date_is_refused_even_if_the_clocks_agree() {
    let ms = UnixMillis::LATEST_PLAUSIBLE.0;
    let call = call_at(ms, 1);
    let now = Now {
        wall: call.created_at,
        ..now(0)
    };
    assert_eq!(
        statuses(&receive_call(&mut server(), now, 1, &call)),
        [&CallStatus::ClockSkew]
    );
}

#[test]
fn invocation_gets_the_remaining_time_and_at_most_its_timeout() {
    for (created_at, arrives_at, deadline) in [(0, 9_000, 30_000), (60_000, 0, 30_000)] {
        let mut bot = server();
        receive_call(&mut bot, now(arrives_at), 1, &call_at(created_at, 1));
        assert_eq!(bot.wake_at(), now(deadline).instant);
    }
}

#[test]
fn cookie_is_required_on_request_and_outside_the_fresh_period() {
    let requesting = Call {
        needs_cookie: true,
        ..call(1)
    };
    for (ms, call) in [(0, requesting), (0, call_at(60_001, 1)), (30_000, call(1))] {
        assert!(ready_cookie(&receive_call(&mut server(), now(ms), 1, &call)).is_some());
    }
}

#[test]
fn total_concurrency_limit_delays_calls_but_not_denials() {
    let mut bot = server();
    bot.set_limits(CommandLimits {
        max_running: 1,
        ..CommandLimits::default()
    });
    assert!(starts(&receive_call(&mut bot, now(0), 1, &call(1))));
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0), 2, &call(1))),
        [&CallStatus::Busy]
    );

    // A denial needs no cookie either.
    bot.unregister_command("say");
    assert_eq!(
        statuses(&receive_call(&mut bot, now(0), 2, &call_at(DAY, 1))),
        [&CallStatus::UnknownCommand]
    );
}

#[test]
fn call_rate_applies_to_denials_and_is_forgotten_with_its_member() {
    let mut bot = server();
    receive_call(&mut bot, now(0), 1, &call(0));
    let mut limits = CommandLimits::default();
    limits.call_rate.per_second = 1;
    limits.call_rate.burst = 1;
    assert_eq!(
        limits.message_rate(),
        CommandLimits::default().message_rate()
    );
    bot.set_limits(limits);
    for (number, status) in [(1, CallStatus::UnknownCommand), (2, CallStatus::Busy)] {
        assert_eq!(
            statuses(&receive_call(
                &mut bot,
                now(0),
                1,
                &denied_call_at(0, number)
            )),
            [&status]
        );
    }

    bot.set_members(now(0), [id(0)]);
    assert!(bot.rate_limits.is_empty());
}

#[test]
fn slow_write_releases_one_status_or_nothing_if_the_call_has_expired() {
    for (durable_at, actions) in [(29_999, 2), (30_000, 0)] {
        let mut bot = server();
        for _ in 0..5 {
            bot.handle_message(now(0), id(1), CommandMessage::Call(call(1)));
        }
        assert_eq!(drain_and_persist(&mut bot, now(durable_at)).len(), actions);
    }
}

/// K-8
#[test]
fn addressed_call_runs_only_at_its_addressee() {
    for (addressee, runs) in [(0, true), (2, false)] {
        let to = Some(id(addressee));
        let actions = receive_call(&mut server(), now(0), 1, &Call { to, ..call(1) });
        assert_eq!(starts(&actions), runs);
    }
}

#[test]
fn unrelated_input_runs_the_timers_that_are_due() {
    let inputs: [fn(&mut Commands, Now); 3] = [
        |bot, now| bot.handle_forbidden_call(now, id(1), call(2)),
        |bot, now| bot.set_members(now, (0..4).map(id)),
        |bot, now| {
            let invocation = InvocationId {
                caller: id(1),
                call: call(1).id,
            };
            let result = HandlerResult::Done(NULL.into());
            bot.respond(now, &invocation, result).unwrap();
        },
    ];
    for input in inputs {
        let mut bot = server();
        receive_call(&mut bot, now(0), 1, &call(1));
        let mut request = CallRequest::new(CallTarget::All, name("say"), NULL);
        request.timeout = Duration::from_secs(1);
        bot.call(now(0), request).unwrap();

        input(&mut bot, now(1_000));
        assert!(bot.calls.is_empty());
    }
}
