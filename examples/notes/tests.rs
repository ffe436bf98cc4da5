//! Property tests in which every bot hears every line.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use interbot::sim::{Fault, FaultPoint, Script, Sim, strategies};
use interbot_chat::{Channel, Config, Event};
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::*;

/// What the bots have done. Each event has the last word of its line, which identifies a note.
#[derive(Clone, Default)]
struct Events {
    list: Rc<RefCell<Vec<(&'static str, String)>>>,
    /// The name of the bot that has last sent each note.
    senders: Rc<RefCell<BTreeMap<String, String>>>,
}

impl Events {
    fn add(&self, event: &'static str, line: &str) {
        self.list.borrow_mut().push((event, last_word(line).into()));
    }

    fn count(&self, event: &'static str, line: &str) -> usize {
        let wanted = (event, last_word(line).to_owned());
        self.list
            .borrow()
            .iter()
            .filter(|it| **it == wanted)
            .count()
    }

    /// Plays the chat server for one bot.
    async fn serve(self, sim: Sim, bot: Bot, chat: Chat, mut output: interbot_chat::Events) {
        while let Some(event) = output.next().await {
            match event {
                // A line that is under way holds up no ping, so `send` knows when that is answered.
                Event::Say(line) => {
                    let shared = (self.clone(), sim.clone(), bot.clone(), chat.clone());
                    sim.spawn(&bot, async move {
                        let (events, sim, bot, chat) = shared;
                        events.send(&sim, &bot, &line.text).await;
                        chat.handle_sent(line.receipt.expect("`ping` is set"));
                    });
                }
                Event::Ping { token } => chat.handle_pong(&token),
                _ => {}
            }
        }
    }

    /// Takes a second, so that faults also strike in the middle of a delivery.
    async fn send(&self, sim: &Sim, bot: &Bot, line: &str) {
        sim.sleep(SECOND).await;
        let Ok(status) = bot.status().await else {
            return;
        };
        self.add("sent", line);
        // The session asks the server for a confirmation a second later.
        sim.spawn(bot, self.clone().finish(bot.clone(), line.into(), SECOND));

        // After its first minute, a bot does not wait for one that is off or still connecting.
        let note = last_word(line).to_owned();
        let previous = self.senders.borrow_mut().insert(note, status.bot.name);
        if let Some(previous) = previous {
            let previous = sim.bot(&previous).status().await;
            let is_away = previous.map_or(true, |it| it.uptime_ms < 10_000);
            if is_away && status.uptime_ms >= 60_000 {
                self.add("uninformed", line);
            }
        }
    }

    /// A step is finished once its bot has stayed up for long enough to tell the others.
    async fn finish(self, bot: Bot, line: String, delay: Duration) {
        if bot.sleep(delay + SECOND / 10).await.is_ok() {
            self.add("finished", &line);
        }
    }
}

fn last_word(line: &str) -> &str {
    line.rsplit(' ').next().unwrap_or(line)
}

/// Delivers reminders with a claim alone, which is not stored. The tests must find that fault.
async fn run_naively(notes: &Notes, sim: &Sim, events: &Events) -> Result<(), Error> {
    let Notes { bot, log, .. } = notes;
    bot.ready().await?;
    loop {
        let now = bot.now().await?.wall.0;
        for record in log.scan().collect_valid().await? {
            if record.value.due.is_some_and(|due| due <= now)
                && let Some(claim) = bot.claim("notes", &record.id, 5 * SECOND).await?.won()
                && log.get(&record.id).await?.is_some()
            {
                events.send(sim, bot, &record.value.text).await;
                log.remove(&record.id).await?;
                claim.done().await?;
            }
        }
        bot.sleep(5 * SECOND).await?;
    }
}

/// Plays `script`, and checks that no note is lost and, unless `may_repeat`, that none is repeated.
async fn check(sim: Sim, script: &Script<String>, may_repeat: bool, is_naive: bool) {
    sim.community(["ann", "cat", "dan"]).await;
    let events = Events::default();
    let plugins = Rc::new(RefCell::new(BTreeMap::new()));

    let shared = (sim.clone(), events.clone(), plugins.clone());
    sim.on_start(move |bot| {
        let (sim, events, plugins) = shared.clone();
        let mut config = Config::new("irc", "teabot");
        config.ping = true;
        let (chat, output) = Chat::open(&bot, config).expect("valid");
        chat.update_channel(Channel::new("#tea"));
        let server = events
            .clone()
            .serve(sim.clone(), bot.clone(), chat.clone(), output);
        sim.spawn(&bot, server);

        let notes = Rc::new(Notes::new(&bot, &chat));
        plugins.borrow_mut().insert(bot.id(), notes.clone());
        async move {
            if is_naive {
                run_naively(&notes, &sim, &events).await
            } else {
                notes.run().await
            }
        }
    });

    let shared = events.clone();
    let hear = move |bot: Bot, line: String| {
        let notes = plugins.borrow()[&bot.id()].clone();
        let events = shared.clone();
        events.add("heard", &line);
        async move {
            // A user who floods is ignored, so each command has a sender of its own.
            let message = Message::in_channel("#tea", last_word(&line), &line);
            let has_stored = notes.on_message(message).await?;
            events.finish(bot, line, Duration::ZERO).await;
            Ok::<_, Error>(has_stored)
        }
    };
    let played = sim.play_in_channel(script, 20 * SECOND, hear.clone()).await;

    // All reminders become due, and then Bob speaks once more.
    sim.sleep(150 * SECOND).await;
    assert_eq!(hear(sim.bot("ann"), "I am bob".into()).await, Ok(false));

    for runs in played.iter().filter(|it| it[0].operation.starts_with('!')) {
        let line = &runs[0].operation;
        let [heard, sent, finished] =
            ["heard", "sent", "finished"].map(|it| events.count(it, line));
        let is_stored = runs.iter().any(|run| run.result == Some(Ok(true)));
        assert!(sent > 0 || !is_stored, "lost: {line}");

        // Each bot that goes down in the middle of storing or sending can cause one repetition.
        let interrupted = heard + sent - finished;
        let allowed = 1 + interrupted + events.count("uninformed", line);
        assert!(may_repeat || sent <= allowed, "repeated: {line}");
        assert!(
            may_repeat || sent + interrupted > 0 || heard == 0,
            "ignored: {line}"
        );
    }
}

fn line() -> impl Strategy<Value = String> {
    "!tell bob [a-z]{8}|!remind [0-9]{1,2} [a-z]{8}|I am bob".no_shrink()
}

fn outage() -> impl Strategy<Value = Fault> {
    prop::sample::select(&[Fault::Stop, Fault::Restart, Fault::Crash(FaultPoint::Now)])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn note_is_delivered_once(script in strategies::script_with_faults(3, line(), outage())) {
        Sim::try_run(script.seed, async |sim| check(sim, &script, false, false).await)?;
    }

    #[test]
    fn note_is_never_lost(script in strategies::script(3, line())) {
        Sim::try_run(script.seed, async |sim| check(sim, &script, true, false).await)?;
    }
}

/// The script has a bot that starts alone with old data, and one that starts just before a command.
#[test]
fn only_a_naive_bot_repeats_a_reminder() {
    let script: Script<String> = serde_json::from_str(include_str!("restarts.json")).unwrap();
    let play = |naive| {
        Sim::try_run(script.seed, async |sim| {
            check(sim, &script, false, naive).await
        })
    };
    play(false).unwrap();
    let failure = play(true).unwrap_err();
    assert!(
        failure.cause.ends_with("repeated: !remind 60 tea"),
        "{failure}"
    );
}

#[test]
fn generated_scripts_expose_a_naive_bot() {
    let config = ProptestConfig {
        failure_persistence: None,
        max_shrink_iters: 0,
        ..ProptestConfig::with_cases(32)
    };
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let scripts = strategies::script_with_faults(3, line(), outage());
    let result = TestRunner::new_with_rng(config, rng).run(&scripts, |script| {
        Ok(Sim::try_run(script.seed, async |sim| {
            check(sim, &script, false, true).await
        })?)
    });
    let report = result.unwrap_err().to_string();
    assert!(report.contains("repeated: !remind"), "{report}");
}

fn replay(json: &str) {
    let script: Script<String> = serde_json::from_str(json).unwrap();
    Sim::run(script.seed, async |sim| {
        check(sim, &script, false, false).await
    });
}

/// The others deliver the reminder, and forget their claims in a restart. The bot wakes up before
/// its network does, and has to catch up and to read the note again.
#[test]
fn suspended_bot_does_not_repeat_a_reminder() {
    replay(include_str!("suspension.json"));
}

/// The bot hears the command just after its start, and gets its first link seven seconds later.
#[test]
fn bot_without_a_link_yet_does_not_store_a_note_again() {
    replay(include_str!("slow_start.json"));
}

/// The bot replies to a command between a note and its confirmation, and stops soon afterwards.
#[test]
fn reply_does_not_delay_the_confirmation_of_a_note() {
    replay(include_str!("reply.json"));
}

#[test]
fn command_without_a_recipient_or_a_text_is_ignored() {
    Sim::run(1, async |sim| {
        let [bot] = sim.community(["ann"]).await;
        let (chat, _output) = Chat::open(&bot, Config::new("irc", "teabot")).unwrap();
        let notes = Notes::new(&bot, &chat);
        for line in ["!tell bob ", "!tell bob  ", "!tell  bob hi", "!remind 5 "] {
            let message = Message::in_channel("#tea", "eve", line);
            assert_eq!(notes.on_message(message).await, Ok(false), "{line:?}");
        }
    });
}
