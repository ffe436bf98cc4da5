//! The side that runs, or does not.

use super::*;

fn hear(bot: &mut Commands, at: Now, from: u8, call: &Call) -> Vec<CommandAction> {
    bot.handle_message(at, id(from), CommandMessage::Call(call.clone()));
    work(bot, at)
}

fn said(actions: &[CommandAction]) -> Vec<&Answer> {
    let said = |action| match action {
        &CommandAction::Send {
            message: CommandMessage::Answer { ref answer, .. },
            ..
        } => Some(answer),
        _ => None,
    };
    actions.iter().filter_map(said).collect()
}

#[test]
fn a_call_begins_once_it_is_durable_and_its_answer_is_said_again() {
    let (mut bot, one) = (server(), call(1));
    let message = CommandMessage::Call(one.clone());
    bot.handle_message(now(0, 0), id(1), message.clone());
    assert!(matches!(
        drain(&mut bot)[..],
        [CommandAction::Persist { write: 1, .. }]
    ));
    bot.handle_message(now(1, 0), id(1), message.clone());
    assert_eq!(drain(&mut bot), [], "nothing is said before");
    bot.persisted(now(2, 0), 1);
    let run = RunId {
        caller: id(1),
        call: one.id,
    };
    let begun = Run {
        id: run,
        name: name("say"),
        arguments: NULL.into(),
        until: Instant::from_millis(30_000),
    };
    let accepted = to(1, answer(one.id, Answer::Accepted));
    assert_eq!(
        drain(&mut bot),
        [
            CommandAction::Notify(CommandEvent::Run(begun)),
            accepted.clone()
        ]
    );
    bot.handle_message(now(3, 0), id(1), message.clone());
    assert_eq!(drain(&mut bot), [accepted]);

    let result = Outcome::Done(NULL.into());
    assert_eq!(
        bot.finish(
            now(4, 0),
            &run,
            Outcome::Done([0; MAX_VALUE + 1][..].into())
        ),
        Err(FinishError::Result)
    );
    assert_eq!(bot.finish(now(4, 0), &run, result.clone()), Ok(()));
    assert_eq!(
        bot.finish(now(4, 0), &run, result),
        Err(FinishError::NotRunning)
    );
    assert!(matches!(
        drain(&mut bot)[..],
        [CommandAction::Persist { write: 2, .. }]
    ));
    bot.persisted(now(5, 0), 2);
    let done = to(1, answer(one.id, Answer::Done(NULL.into())));
    assert_eq!(drain(&mut bot), core::slice::from_ref(&done));
    for again in [message, CommandMessage::Ask(one.id)] {
        bot.handle_message(now(6, 0), id(1), again);
        assert_eq!(drain(&mut bot), core::slice::from_ref(&done));
    }
}

#[test]
fn what_ran_at_a_stop_is_interrupted_and_a_damaged_record_is_told() {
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
        hear(&mut bot, now(1, 0), 1, &one),
        [to(1, answer(one.id, Answer::Interrupted))]
    );
}

#[test]
fn nobody_may_do_anything_until_it_is_allowed() {
    let mut bot = bot(0);
    bot.offer(name("say"), "says it");
    let mut number = 0;
    let mut ask = |bot: &mut Commands, from, what: &str| {
        number += 1;
        let actions = hear(
            bot,
            now(0, 0),
            from,
            &Call {
                name: name(what),
                ..call(number)
            },
        );
        said(&actions).into_iter().cloned().collect::<Vec<_>>()
    };
    assert_eq!(ask(&mut bot, 1, "say"), [Answer::NotAllowed]);
    assert_eq!(ask(&mut bot, 5, "say"), [], "no member");
    bot.allow(Who::One(id(1)), Which::All);
    assert_eq!(ask(&mut bot, 1, "say"), [Answer::Accepted]);
    assert_eq!(ask(&mut bot, 1, "sing"), [Answer::NotOffered]);
    assert_eq!(ask(&mut bot, 2, "say"), [Answer::NotAllowed]);
    assert_eq!(
        ask(&mut bot, 2, "sing"),
        [Answer::NotOffered],
        "nobody is sent to ask for a right to nothing"
    );
    bot.allow(Who::Everybody, Which::One(name("say")));
    bot.forbid(Who::One(id(1)), Which::All);
    assert_eq!(ask(&mut bot, 2, "say"), [Answer::Accepted]);
    assert_eq!(ask(&mut bot, 1, "sing"), [Answer::NotOffered]);
}

#[test]
fn a_refused_call_stays_refused_when_the_owner_changes_his_mind() {
    let mut bot = bot(0);
    bot.offer(name("say"), "");
    assert_eq!(
        said(&hear(&mut bot, now(0, 0), 1, &call(1))),
        [&Answer::NotAllowed]
    );
    bot.allow(Who::Everybody, Which::All);
    assert_eq!(
        said(&hear(&mut bot, now(0, 0), 1, &call(1))),
        [&Answer::NotAllowed]
    );
    assert_eq!(
        said(&hear(&mut bot, now(0, 0), 1, &call(2))),
        [&Answer::Accepted]
    );
}

#[test]
fn a_call_that_comes_late_runs_only_if_its_caller_still_waits() {
    let (mut bot, late) = (server(), now(40_000, 0));
    let ready = hear(&mut bot, late, 1, &call(1));
    let [
        CommandAction::Send {
            message: CommandMessage::Ready { pass, .. },
            ..
        },
    ] = ready[..]
    else {
        panic!()
    };
    let with = |pass| Call {
        pass: Some(pass),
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
    assert!(is_ready(&hear(&mut bot, late, 2, &with(pass))));
    assert!(is_ready(&hear(
        &mut bot,
        late,
        1,
        &Call {
            pass: Some(pass),
            ..call(2)
        }
    )));
    assert!(is_ready(&hear(&mut bot, now(100_001, 0), 1, &with(pass))));
    let fresh = hear(&mut bot, now(100_001, 0), 1, &call(1));
    let [
        CommandAction::Send {
            message: CommandMessage::Ready { pass, .. },
            ..
        },
    ] = fresh[..]
    else {
        panic!()
    };
    assert_eq!(
        said(&hear(&mut bot, now(160_001, 0), 1, &with(pass))),
        [&Answer::Accepted]
    );
}

#[test]
fn a_call_dated_more_than_a_day_ahead_waits_for_better_clocks() {
    let mut bot = server();
    let ahead = Call {
        made_at: UnixMillis(WALL + 86_400_001),
        ..call(1)
    };
    assert_eq!(
        said(&hear(&mut bot, now(0, 0), 1, &ahead)),
        [&Answer::ClocksApart]
    );
    assert!(matches!(
        hear(&mut bot, now(1, 0), 1, &ahead)[..],
        [CommandAction::Send {
            message: CommandMessage::Ready { .. },
            ..
        }]
    ));
}

#[test]
fn who_floods_is_refused_with_a_reason_and_hurts_nobody_else() {
    let mut bot = server();
    let floods = (0..10_000)
        .map(|number| hear(&mut bot, now(0, 0), 1, &call(number)))
        .collect::<Vec<_>>();
    let answers: Vec<&Answer> = floods.iter().flat_map(|actions| said(actions)).collect();
    let count = |answer| answers.iter().filter(|one| **one == answer).count();
    assert_eq!((count(&Answer::Accepted), count(&Answer::Busy)), (8, 392));
    assert_eq!(
        said(&hear(&mut bot, now(0, 0), 2, &call(1))),
        [&Answer::Accepted]
    );
}

#[test]
fn a_caller_fills_only_its_own_memory_and_makes_room_by_getting_on() {
    let mut bot = server();
    let large: Bytes = [&[0x59, 0x3f, 0xfd][..], &[0; 0x3ffd]].concat().into();
    let (mut at, mut number, mut done) = (0, 0, 0);
    let mut add = |bot: &mut Commands, made_at, span_ms| {
        (at, number) = (at + 1_000, number + 1);
        let one = Call {
            made_at: UnixMillis(WALL + made_at),
            span_ms,
            ..call(number)
        };
        let first = hear(bot, now(at, 0), 1, &one);
        let run = RunId {
            caller: id(1),
            call: one.id,
        };
        let has_run = bot
            .finish(now(at, 0), &run, Outcome::Done(large.clone()))
            .is_ok();
        work(bot, now(at, 0));
        (
            said(&first).into_iter().cloned().collect::<Vec<_>>(),
            has_run,
        )
    };
    while add(&mut bot, 0, 86_400_000).1 {
        done += 1;
    }
    assert_eq!(done, 31);
    assert_eq!(add(&mut bot, 0, 86_400_000), ([Answer::Busy].into(), false));
    let other = Call {
        made_at: UnixMillis(WALL + 33_000),
        ..call(1)
    };
    assert_eq!(
        said(&hear(&mut bot, now(33_000, 0), 2, &other)),
        [&Answer::Accepted]
    );
    // Its clock says that it waits no longer for the others.
    bot.handle_tick(now(86_400_000, 0));
    work(&mut bot, now(86_400_000, 0));
    let next = Call {
        made_at: UnixMillis(WALL + 86_400_000),
        ..call(1_000)
    };
    assert_eq!(
        said(&hear(&mut bot, now(86_400_000, 0), 1, &next)),
        [&Answer::Accepted]
    );
    assert_eq!(
        said(&hear(&mut bot, now(86_400_000, 0), 1, &call(1))),
        [&Answer::Late]
    );
}

#[test]
fn a_run_that_is_never_finished_ends_with_its_time_and_others_have_its_place() {
    let mut bot = server();
    for number in 1..=8 {
        assert_eq!(
            said(&hear(&mut bot, now(0, 0), 1, &call(number))),
            [&Answer::Accepted]
        );
    }
    assert_eq!(
        said(&hear(&mut bot, now(0, 0), 1, &call(9))),
        [&Answer::Busy]
    );
    assert_eq!(bot.wake_at(), Instant::from_millis(30_000));
    bot.handle_tick(now(30_000, 0));
    work(&mut bot, now(30_000, 0));
    let run = RunId {
        caller: id(1),
        call: call(1).id,
    };
    assert_eq!(
        bot.finish(now(30_001, 0), &run, Outcome::Done(NULL.into())),
        Err(FinishError::NotRunning)
    );
    assert_eq!(
        said(&hear(&mut bot, now(30_001, 0), 1, &call(1))),
        [&Answer::Late]
    );
    let next = Call {
        made_at: now(30_001, 0).wall,
        ..call(9)
    };
    assert_eq!(
        said(&hear(&mut bot, now(30_001, 0), 1, &next)),
        [&Answer::Accepted]
    );
}

#[test]
fn callers_that_use_up_the_memory_leave_each_other_its_share() {
    let mut memory = Memory::default();
    let ended =
        |number| memory::HeardCall::new(&call(number), Answer::Done(vec![0; MAX_VALUE].into()));
    let mut number = 0;
    for caller in 1..=40 {
        let caller = Identity::from_seed([caller; 32]).id();
        while memory.has_room(&caller, &ended(number)) {
            memory.put(
                caller,
                CallId(u128::from(number).to_be_bytes()),
                ended(number),
            );
            number += 1;
        }
    }
    let newcomer = Identity::from_seed([99; 32]).id();
    assert!(memory.has_room(
        &newcomer,
        &memory::HeardCall::new(&call(number), Answer::Accepted)
    ));
    assert!(
        number < 32 * 32 + 8,
        "{number} results are no more than 17 MB"
    );
}
