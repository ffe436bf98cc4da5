//! Property tests in which every bot hears every line.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use interbot::sim::{Fault, FaultPoint, Script, ScriptAction, ScriptStep, Sim, strategies};
use interbot_chat::Config;
use proptest::prelude::*;

use super::*;

const MAX_LAG: Duration = Duration::from_secs(20);
/// A bot that goes down within this time of acting may not have told the others yet.
const REPORT_TIME: Duration = Duration::from_millis(100);

/// What has become of one command.
#[derive(Debug)]
struct Outcome {
    /// The number of bots that have stored its note.
    stored: usize,
    /// The number of bots that went down before they were done with the line.
    interrupted: usize,
    sent: usize,
    /// The deliveries after which the bot stayed up for [`REPORT_TIME`].
    completed: usize,
}

/// Each command ends in a random word, by which its note is recognised.
fn line() -> impl Strategy<Value = String> {
    prop_oneof!["!tell bob [a-z]{8}", "!remind [0-9]{1,2} [a-z]{8}", "hello"].no_shrink()
}

fn last_word(line: &str) -> &str {
    line.rsplit(' ').next().unwrap_or(line)
}

/// Bob says hello. Each command has a sender of its own, because a user who floods is ignored.
fn message(line: &str) -> Message {
    let is_command = line.starts_with('!');
    Message::in_channel(
        "#tea",
        if is_command { last_word(line) } else { "bob" },
        line,
    )
}

/// Plays `script` on two bots, and lets them deliver the remaining notes. Naive bots do not catch
/// up when they start.
async fn play(sim: &Sim, script: &Script<String>, is_naive: bool) -> Vec<Outcome> {
    sim.community(["ann", "cat"]).await;
    let sent = Rc::new(RefCell::new(Vec::new()));
    let completed = Rc::new(RefCell::new(Vec::new()));
    let plugins = Rc::new(RefCell::new(BTreeMap::new()));

    let shared = (
        sim.clone(),
        sent.clone(),
        completed.clone(),
        plugins.clone(),
    );
    sim.on_start(move |bot| {
        let (sim, sent, completed, plugins) = shared.clone();
        let (chat, events) = Chat::open(&bot, Config::new("irc", "teabot")).expect("it is valid");
        let sender = bot.clone();
        let notes = Rc::new(Notes::new(&bot, &chat, move |_channel, text: String| {
            sent.borrow_mut().push(text.clone());
            let completed = completed.clone();
            let report = sender.sleep(REPORT_TIME);
            sim.spawn(&sender, async move {
                if report.await.is_ok() {
                    completed.borrow_mut().push(text);
                }
            });
            async { true }
        }));
        plugins.borrow_mut().insert(bot.id(), notes.clone());
        shared.0.spawn(&bot, async move {
            let mut events = events;
            while events.next().await.is_some() {}
        });
        async move {
            match is_naive {
                true => notes.keep_delivering().await,
                false => notes.run().await,
            }
        }
    });

    let hear = move |bot: Bot, line: String| {
        let notes = plugins.borrow()[&bot.id()].clone();
        async move {
            let has_stored = notes.on_message(message(&line)).await?;
            bot.sleep(REPORT_TIME).await?;
            Ok::<_, Error>(has_stored)
        }
    };
    let lines = sim.play_in_channel(script, MAX_LAG, hear.clone()).await;

    // All reminders become due, and then Bob returns.
    sim.sleep(Duration::from_secs(120)).await;
    assert_eq!(hear(sim.bot("ann"), "hello".into()).await, Ok(false));

    let commands = lines.iter().filter(|runs| runs[0].operation != "hello");
    let outcomes = commands.map(|runs| {
        let word = last_word(&runs[0].operation);
        let count = |texts: &[String]| texts.iter().filter(|it| last_word(it) == word).count();
        Outcome {
            stored: runs.iter().filter(|it| it.result == Some(Ok(true))).count(),
            interrupted: runs.iter().filter(|it| !it.is_confirmed()).count(),
            sent: count(&sent.borrow()),
            completed: count(&completed.borrow()),
        }
    });
    outcomes.collect()
}

async fn check_exactly_once(sim: &Sim, script: &Script<String>, is_naive: bool) {
    for note in play(sim, script, is_naive).await {
        assert!(note.stored + note.interrupted > 0, "ignored: {note:?}");
        assert!(note.stored == 0 || note.sent > 0, "lost: {note:?}");
        // A bot that goes down in the middle of a command may leave a second copy of its note.
        assert!(note.completed <= 1 + note.interrupted, "repeated: {note:?}");
    }
}

fn outage() -> impl Strategy<Value = Fault> {
    prop_oneof![
        Just(Fault::Stop),
        Just(Fault::Restart),
        Just(Fault::Crash(FaultPoint::Now)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn note_is_delivered_once(script in strategies::script_with_faults(2, line(), outage())) {
        Sim::try_run(script.seed, async |sim| check_exactly_once(&sim, &script, false).await)?;
    }

    #[test]
    fn note_is_never_lost(script in strategies::script(2, line())) {
        Sim::try_run(script.seed, async |sim| {
            for note in play(&sim, &script, false).await {
                assert!(note.stored == 0 || note.sent > 0, "lost: {note:?}");
            }
        })?;
    }
}

#[test]
fn only_a_naive_bot_repeats_a_reminder_when_it_starts_alone() {
    // Cat is off while Ann delivers the reminder, and then runs for a minute while Ann is off.
    let steps = [
        (0, 0, ScriptAction::Run("!remind 60 tea".to_owned())),
        (30_000, 1, ScriptAction::Fault(Fault::Stop)),
        (60_000, 0, ScriptAction::Fault(Fault::Stop)),
        (0, 1, ScriptAction::Fault(Fault::Restart)),
        (60_000, 0, ScriptAction::Fault(Fault::Restart)),
    ];
    let step = |(after_ms, bot, action)| ScriptStep {
        after_ms,
        bot,
        action,
    };
    let script = Script {
        seed: 1,
        steps: steps.map(step).into(),
    };

    Sim::run(1, async |sim| {
        check_exactly_once(&sim, &script, false).await
    });
    let naive = Sim::try_run(1, async |sim| check_exactly_once(&sim, &script, true).await);
    assert!(naive.is_err_and(|failure| failure.cause.contains("repeated")));
}
