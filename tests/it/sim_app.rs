//! Tests of `Sim`: its communities, faults, executor and failure reports.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use interbot::prelude::*;
use interbot::sim::{
    Backup, Fault, FaultPoint, Script, ScriptAction, ScriptStep, Sim, SimFailure, strategies,
};
use proptest::prelude::*;

const SECOND: Duration = Duration::from_secs(1);
const ECHO: Command<u32, u32> = Command::new("echo");

async fn put(bot: &Bot, key: &str) -> Result<(), Error> {
    bot.map::<bool>("keys").put(key, &true).await
}

async fn keys(bot: &Bot) -> Vec<String> {
    let entries = bot.map::<bool>("keys").scan("").collect_valid().await;
    entries
        .expect("the bot is running")
        .into_iter()
        .map(|entry| entry.key)
        .collect()
}

fn failure(test: impl AsyncFnOnce(Sim)) -> SimFailure {
    Sim::try_run(7, test).expect_err("the run fails")
}

#[test]
fn run_with_same_seed_has_same_timeline() {
    let timeline = |seed| {
        Sim::run(seed, async |sim| {
            sim.on_start(async |bot| bot.register(ECHO, async |_, number| Ok(number)).await);
            let [ann, ..] = sim.community(["ann", "bob", "cat"]).await;
            assert_eq!(ann.call_all(ECHO, 1).await.unwrap().len(), 2);
            sim.timeline()
        })
    };
    assert_eq!(timeline(1), timeline(1));
    assert_ne!(timeline(1), timeline(2));
}

#[test]
fn third_bot_invited_by_second_is_voted_in_and_gets_data() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        put(&ann, "early").await.unwrap();
        let bob = sim.admit("bob", &ann).await;
        let cat = sim.admit("cat", &bob).await;
        assert_eq!(keys(&cat).await, ["early"]);
        assert_eq!(ann.members().await.unwrap().len(), 3);
    });
}

#[test]
fn joined_bot_without_votes_stays_applicant() {
    Sim::run(1, async |sim| {
        let [ann, _, _] = sim.community(["ann", "bob", "cat"]).await;
        let dan = sim.join("dan", ann.invite().await.unwrap()).await;
        assert_eq!(sim.timeout(60 * SECOND, dan.ready()).await, None);
        assert_eq!(ann.proposals().await.unwrap().len(), 1);
    });
}

#[test]
fn partition_sides_and_other_community_settle_separately() {
    Sim::run(1, async |sim| {
        let [ann, bob, cat] = sim.fixed_community(["ann", "bob", "cat"]).await;
        let [dan, _] = sim.community(["dan", "eve"]).await;
        sim.partition([&ann], []);
        put(&ann, "left").await.unwrap();
        put(&bob, "right").await.unwrap();
        sim.settle().await;
        assert_eq!(keys(&cat).await, ["right"]);
        sim.heal_and_settle().await;
        assert_eq!(keys(&cat).await, ["left", "right"]);
        assert!(keys(&dan).await.is_empty());
    });
}

#[test]
fn crash_cancels_tasks_and_loses_only_unconfirmed_writes() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        put(&ann, "durable").await.unwrap();
        let alive = Rc::new(());
        let guard = Rc::clone(&alive);
        sim.spawn(&ann, async move {
            drop((guard, std::future::pending::<()>().await))
        });

        sim.crash_at(&ann, FaultPoint::BeforePersist);
        assert_eq!(
            put(&ann, "lost").await.unwrap_err().kind,
            ErrorKind::Stopped
        );
        assert_eq!((sim.is_running(&ann), Rc::strong_count(&alive)), (false, 1));
        assert_eq!(keys(&sim.restart(&ann).await).await, ["durable"]);
    });
}

#[test]
fn application_runs_again_after_each_restart() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let starts = Rc::new(Cell::new(0));
        sim.on_start(move |bot| {
            let start = starts.replace(starts.get() + 1);
            bot.register(ECHO, move |_, _| async move { Ok(start) })
        });
        sim.settle().await;
        assert_eq!(ann.call(ECHO, 0).on("bob").await, Ok(1));
        sim.stop(&bob).await;
        assert_eq!(bob.stopped().await, Ok(()));
        sim.restart(&bob).await;
        sim.settle().await;
        assert_eq!(ann.call(ECHO, 0).on("bob").await, Ok(2));
    });
}

#[test]
fn restored_backup_loses_only_unreplicated_writes() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let backup = sim.back_up(&ann);
        put(&ann, "replicated").await.unwrap();
        sim.settle().await;
        sim.stop(&bob).await;
        put(&ann, "local").await.unwrap();

        let ann = sim.restore(&ann, &backup).await;
        assert!(keys(&ann).await.is_empty());
        sim.restart(&bob).await;
        sim.settle().await;
        assert_eq!(keys(&ann).await, ["replicated"]);

        let ann = sim.restore(&ann, &Backup::default()).await;
        sim.settle().await;
        assert_eq!(keys(&ann).await, ["replicated"]);
    });
}

#[test]
fn torn_write_of_any_kind_does_not_prevent_restart() {
    Sim::run(1, async |sim| {
        let [ann, _] = sim.community(["ann", "bob"]).await;
        put(&ann, "replicated").await.unwrap();
        sim.settle().await;
        for request in [
            api::Request::from(api::Invite::default()),
            api::Publish::new("", api::Json::NULL).into(),
        ] {
            sim.crash_at(&ann, FaultPoint::TornWrite);
            let _ = sim.bot("ann").send_request(request).await;
            // The post counter is written later.
            sim.sleep(31 * SECOND).await;
            assert!(!sim.is_running(&ann));
            sim.restart(&ann).await;
            sim.settle().await;
            assert_eq!(keys(&sim.bot("ann")).await, ["replicated"]);
        }
    });
}

#[test]
fn pause_and_full_disk_delay_a_write() {
    for fault in [Sim::pause, Sim::fill_disk] {
        Sim::run(1, async |sim| {
            let ann = sim.create("ann").await;
            let began = sim.now();
            fault(&sim, &ann, 20 * SECOND);
            put(&ann, "late").await.unwrap();
            assert_eq!(sim.now().since(began).as_secs(), 20);
        });
    }
}

#[test]
fn fast_forward_and_clock_offset_move_wall_clock() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let week = 7 * 86_400 * SECOND;
        ann.map("keys").put("brief", &true).ttl(week).await.unwrap();
        sim.settle().await;
        assert_eq!(keys(&bob).await, ["brief"]);
        sim.fast_forward(week).await;
        sim.settle().await;
        assert!(keys(&bob).await.is_empty());

        sim.set_clock_offset(&ann, 5_000);
        let (ahead, exact) = (ann.now().await.unwrap(), bob.now().await.unwrap());
        assert_eq!(ahead.wall.0 - exact.wall.0, 5_000);
    });
}

#[test]
fn failure_shows_location_timeline_and_replay_command() {
    let line = line!() + 5;
    let failure = failure(async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        sim.partition([&ann], [&bob]);
        put(&ann, "tea").await.unwrap();
        assert!(!keys(&bob).await.is_empty(), "no tea");
    });
    let text = failure.to_string();
    assert!(
        failure
            .cause
            .contains(&format!("sim_app.rs:{line}:9: no tea")),
        "{text}"
    );
    let events: Vec<&str> = failure.timeline.lines().map(|line| &line[13..]).collect();
    assert_eq!(
        events[2..5],
        [
            "     partition: ann | bob",
            r#"ann  put key="tea" namespace="keys" value=true"#,
            "ann  put -> ok",
        ]
    );
    assert!(
        text.trim_end()
            .lines()
            .last()
            .unwrap()
            .starts_with("replay: INTERBOT_SEED=7 cargo test")
    );
}

#[test]
fn timeline_folds_repeated_reads_and_keeps_the_writes() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let map = ann.map::<bool>("keys");
        for key in ["tea", "milk"] {
            put(&ann, key).await.unwrap();
            for _ in 0..300 {
                map.get("tea").await.unwrap();
                sim.sleep(SECOND).await;
            }
        }
        let timeline = sim.timeline();
        assert_eq!(timeline.matches("get key=").count(), 2, "{timeline}");
        assert_eq!(timeline.matches("(300 times, until").count(), 2);
        assert!(!timeline.contains("omitted"), "{timeline}");

        // These reads differ, so the older ones are omitted.
        for number in 0..300 {
            map.get(&number.to_string()).await.unwrap();
        }
        let timeline = sim.timeline();
        assert_eq!(timeline.lines().count(), 201);
        for text in [r#"put key="tea""#, r#"put key="milk""#, r#"get key="299""#] {
            assert!(timeline.contains(text), "{timeline}");
        }
    });
}

#[test]
fn panic_in_handler_fails_run_unless_taken() {
    let test = async |sim: &Sim| {
        let ann = sim.create("ann").await;
        ann.register(ECHO, async |_, _| panic!("broken"))
            .await
            .unwrap();
        assert_eq!(
            ann.call(ECHO, 0).await.unwrap_err().kind,
            ErrorKind::CommandFailed
        );
    };
    assert!(
        failure(async |sim| test(&sim).await)
            .cause
            .ends_with(": broken")
    );
    Sim::run(1, async |sim| {
        test(&sim).await;
        assert_eq!(sim.take_panics().len(), 1);
    });
}

#[test]
fn error_of_application_fails_run() {
    let failure = failure(async |sim| {
        sim.on_start(async |bot| put(&bot, "").await);
        sim.create("ann").await;
    });
    assert!(
        failure.cause.starts_with("the application of ann failed"),
        "{failure}"
    );
}

#[test]
fn endless_wait_and_busy_loop_fail_run() {
    let silent_since = Cell::new(interbot::Instant::ZERO);
    let stalled = failure(async |sim| {
        let ann = sim.create("ann").await;
        sim.set_stall_limit(10 * SECOND);
        // The unused part of a timeout does not extend the limit.
        sim.timeout(600 * SECOND, sim.sleep(60 * SECOND)).await;
        silent_since.set(sim.now());
        ann.topic::<()>("silence").subscribe().next().await;
    });
    assert!(stalled.cause.starts_with("stalled"), "{stalled}");
    assert!(stalled.at <= silent_since.get() + 10 * SECOND, "{stalled}");
    assert!(
        stalled.timeline.contains("subscribe topic=\"silence\""),
        "{stalled}"
    );

    let busy = failure(async |_| {
        std::future::poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    });
    assert!(busy.cause.starts_with("livelock"), "{busy}");
}

#[test]
fn play_reports_interrupted_operation_and_restarts_bot() {
    let step = |action| ScriptStep {
        after_ms: 100,
        bot: 2,
        action,
    };
    let steps = [
        ScriptAction::Fault(Fault::Crash(FaultPoint::BeforePersist)),
        ScriptAction::Run("lost"),
        ScriptAction::Run("kept"),
        ScriptAction::Fault(Fault::Crash(FaultPoint::Now)),
    ];
    let script = Script {
        seed: 1,
        steps: steps.map(step).into(),
    };
    Sim::run(script.seed, async |sim| {
        sim.create("ann").await;
        let played = sim
            .play(&script, async |bot, key| put(&bot, key).await)
            .await;
        let results: Vec<_> = played.into_iter().map(|played| played.result).collect();
        assert_eq!(results, [None, Some(Ok(()))]);
        assert_eq!(keys(&sim.bot("ann")).await, ["kept"]);
    });
}

#[test]
fn every_running_bot_hears_a_channel_in_order_and_after_its_own_lag() {
    let stop = |bot| serde_json::json!({"after_ms": 0, "bot": bot, "do": {"fault": "stop"}});
    let line = serde_json::json!({"after_ms": 0, "bot": 0, "do": {"run": null}});
    // Ann is restarted for her lines, Dan stays down, and Cat stops during her lag.
    let steps = [vec![stop(0), stop(3)], vec![line; 20], vec![stop(2)]].concat();
    let script = serde_json::from_value(serde_json::json!({"seed": 1, "steps": steps})).unwrap();

    let lines = Sim::run(1, async |sim| {
        sim.community(["ann", "bob", "cat", "dan"]).await;
        let clock = sim.clone();
        let handler = move |_, ()| std::future::ready(clock.now());
        sim.play_in_channel(&script, 60 * SECOND, handler).await
    });
    let times = |bot: usize| Vec::from_iter(lines.iter().filter_map(|runs| runs[bot].result));
    assert!(lines.iter().all(|runs| runs.len() == 3));
    assert_eq!([0, 1].map(|bot| times(bot).len()), [20, 20]);
    assert!(times(0).is_sorted() && times(0) != times(1));
    assert_eq!(lines[19][2].result, None);
}

/// Runs itself in a child process, through the command that its own failure report ends with.
#[test]
fn replay_command_repeats_generated_script() {
    let seen = RefCell::new(None);
    let mut runner = proptest::test_runner::TestRunner::new(ProptestConfig {
        max_shrink_iters: 0,
        failure_persistence: None,
        ..ProptestConfig::default()
    });
    let result = runner.run(&strategies::script(1, "it's [0-9]{9}"), |script| {
        let failure = Sim::try_run(script.seed, async |sim| {
            sim.create("ann").await;
            let played = sim
                .play(&script, async |bot, key| put(&bot, &key).await)
                .await;
            assert!(played.is_empty());
        });
        Ok(failure.inspect_err(|failure| *seen.borrow_mut() = Some(failure.clone()))?)
    });
    let (Err(_), Some(failure)) = (result, seen.take()) else {
        panic!("no script failed")
    };
    println!("{}", failure.timeline);
    if cfg!(unix) && std::env::var_os("INTERBOT_SCRIPT").is_none() {
        let (variables, _) = failure.replay.split_once(" cargo test").unwrap();
        let child = std::process::Command::new("sh")
            .arg("-c")
            .arg(format!(
                "{variables} \"$0\" replay_command_repeats --nocapture"
            ))
            .arg(std::env::current_exe().unwrap())
            .output()
            .unwrap();
        assert!(
            String::from_utf8_lossy(&child.stdout).contains(&failure.timeline),
            "{child:?}"
        );
    }
}

#[test]
fn script_settles_after_a_write_with_a_fast_clock() {
    let script = serde_json::json!({"seed": 3_654_803_391_u64, "steps": [
        {"after_ms": 0, "bot": 0, "do": {"fault": {"set_clock_offset": {"seconds": 3775}}}},
        {"after_ms": 0, "bot": 1, "do": {"fault": {"set_clock_offset": {"seconds": 2734}}}},
        {"after_ms": 22, "bot": 1, "do": {"run": "d"}},
    ]});
    let script: Script<String> = serde_json::from_value(script).unwrap();
    Sim::run(script.seed, async |sim| {
        sim.community(["ann", "bob", "cat"]).await;
        sim.play(&script, async |bot, key| put(&bot, &key).await)
            .await;
        assert_eq!(keys(&sim.bot("cat")).await.len(), 1);
    });
}

async fn play_with_invited_bots(sim: &Sim, script: &Script<String>) {
    let ann = sim.create("ann").await;
    for name in ["bob", "cat"] {
        let bot = sim
            .join(name, ann.invite().await.expect("ann can invite"))
            .await;
        bot.ready().await.expect("the bot is admitted");
    }
    sim.play(script, async |bot, key| put(&bot, &key).await)
        .await;
}

#[test]
fn scripts_that_have_failed_in_the_past_pass() {
    for json in include_str!("sim_app_regressions.jsonl").lines() {
        let script: Script<String> = serde_json::from_str(json).unwrap();
        Sim::run(script.seed, async |sim| {
            play_with_invited_bots(&sim, &script).await;
        });
    }
}

/// See "A slow clock and a restore" in the specification of the shared data.
#[test]
fn script_passes_if_a_restored_bot_with_a_slow_clock_loses_to_its_forgotten_write() {
    let json = include_str!("sim_app_slow_clock_and_restore.json");
    let script: Script<(u8, bool)> = serde_json::from_str(json).unwrap();
    Sim::run(script.seed, async |sim| {
        sim.fixed_community(["ann", "bob", "cat"]).await;
        let serial = Cell::new(0);
        sim.play(&script, |bot: Bot, (key, is_large)| {
            serial.update(|serial| serial + 1);
            let value = format!("{} ", serial.get()).repeat(if is_large { 2_000 } else { 1 });
            async move { bot.map("facts").put(&key.to_string(), &value).await }
        })
        .await;
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// The swarm test has owners who repair what they can. A user's test has none.
    #[test]
    fn invited_bots_pass_the_invariants_under_any_faults(
        script in strategies::script_with_faults(3, "[a-e]", strategies::any_fault()),
    ) {
        Sim::try_run(script.seed, async |sim| play_with_invited_bots(&sim, &script).await)?;
    }
}
