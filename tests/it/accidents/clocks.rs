//! A bot redates its entries only if somebody confirms its clock (E-7.1).

use interbot::api::{self, ErrorKind};
use interbot::client::Command;
use interbot::sim::Network;

use super::*;

#[test]
fn slow_clock_lets_no_older_write_win_whether_at_a_start_or_during_a_run() {
    for is_at_start in [true, false] {
        Sim::run(1, async |sim| {
            let [mut ann, bob] = sim.community(["ann", "bob"]).await;
            sim.partition([&ann], [&bob]);
            put(&bob, "tea", "old").await;
            sim.sleep(HOUR).await;
            put(&ann, "tea", "new").await;
            if is_at_start {
                ann = restart(&sim, &ann, -ahead(365 * DAY)).await;
            } else {
                sim.set_clock_offset(&ann, -ahead(365 * DAY));
            }
            sim.sleep(MINUTE).await;
            assert!(paused(&ann).await.is_some());
            sim.set_clock_offset(&ann, 0);
            sim.heal_and_settle().await;
            assert_eq!(paused(&ann).await, None);
            assert_eq!(get(&bob, "tea").await.as_deref(), Some("new"));
        });
    }
}

#[test]
fn slow_clock_redates_nothing_while_idle_members_contradict_it() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        put(&ann, "tea", "hot").await;
        let date = entry(&ann, "tea").await.written_at;
        sim.set_clock_offset(&ann, -ahead(HOUR));
        sim.sleep(10 * MINUTE).await;
        sim.set_clock_offset(&ann, 0);
        sim.settle().await;
        for bot in [&ann, &bob] {
            assert_eq!(entry(bot, "tea").await.written_at, date);
        }
    });
}

#[test]
fn bot_is_synchronised_soon_after_its_slow_clock_is_corrected() {
    // The corrections fall at different points in the backoff between the failing rounds.
    for (seed, minutes) in (1..).zip([25, 33, 46, 50]) {
        Sim::run(seed, async |sim| {
            let [ann, bob] = sim.community(["ann", "bob"]).await;
            sim.set_clock_offset(&ann, -ahead(DAY));
            put(&bob, "tea", "hot").await;
            sim.crash(&ann);
            let ann = sim.restart(&ann).await;

            let phase = async || ann.status().await.unwrap().data.phase;
            sim.sleep(minutes * MINUTE).await;
            assert_ne!(phase().await, api::SyncPhase::Synchronised);

            sim.set_clock_offset(&ann, 0);
            sim.sleep(2 * MINUTE).await;
            assert_eq!(get(&ann, "tea").await.as_deref(), Some("hot"));
            assert_eq!(phase().await, api::SyncPhase::Synchronised);
        });
    }
}

#[test]
fn entries_from_a_fast_clock_are_redated_once_a_member_confirms_the_correction() {
    for is_at_start in [true, false] {
        Sim::run(1, async |sim| {
            let [ann, bob] = sim.community(["ann", "bob"]).await;
            sim.set_clock_offset(&ann, ahead(365 * DAY));
            put(&ann, "tea", "hot").await;
            if is_at_start {
                restart(&sim, &ann, 0).await;
            } else {
                sim.set_clock_offset(&ann, 0);
            }
            sim.sleep(MINUTE).await;
            assert_eq!(get(&bob, "tea").await.as_deref(), Some("hot"));
            assert_eq!(paused(&sim.bot("ann")).await, None);
            let history = sim
                .bot("ann")
                .request(api::History::new("facts", "tea"))
                .await;
            assert_eq!(history.unwrap().len(), 1);
        });
    }
}

#[test]
fn lone_bot_with_a_future_floor_writes_before_and_after_resume() {
    Sim::run(1, async |sim| {
        let mut rules = api::Rules::default();
        rules.max_entries = 16;
        sim.set_rules(rules);
        let ann = sim.create("ann").await;
        sim.set_clock_offset(&ann, ahead(365 * DAY));
        put(&ann, "tea", "hot").await;
        raise_floor(&ann).await;
        let ann = restart(&sim, &ann, 0).await;
        put(&ann, "rust", "red").await;
        assert_eq!(get(&ann, "tea").await.as_deref(), Some("hot"));

        let status = ann.status().await.unwrap();
        let message = status.paused.unwrap();
        let report = ann.resume().await.unwrap();
        let count = format!(" {} of the stored entries", report.redated_entries);
        assert!(message.contains(&count), "{message}");
        assert_eq!(report.redated_entries, status.data.entries - 1);
        assert_eq!((report.was_restored, paused(&ann).await), (false, None));
        assert_eq!(get(&ann, "tea").await.as_deref(), Some("hot"));
        put(&ann, "tea", "cold").await;
    });
}

#[test]
fn bots_that_shared_a_fast_clock_name_resume_and_write_every_key_after_it() {
    Sim::run(1, async |sim| {
        let bots = sim.community(["ann", "bob"]).await;
        let [ann, bob] = &bots;
        for bot in &bots {
            sim.set_clock_offset(bot, ahead(365 * DAY));
        }
        for (bot, key) in [(ann, "ann"), (bob, "bob"), (ann, "both"), (bob, "both")] {
            put(bot, key, "fast").await;
            sim.sleep(SECOND).await;
        }
        for bot in &bots {
            sim.set_clock_offset(bot, 0);
        }
        sim.sleep(10 * MINUTE).await;
        let error = ann.map("facts").put("bob", &"right").await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::ClockSkew);
        assert!(error.hint.unwrap().contains("`interbot resume`"));
        assert!(paused(ann).await.is_some() && paused(bob).await.is_some());

        // Ann's new entries take away Bob's reason to doubt his clock.
        let report = ann.resume().await.unwrap();
        assert_eq!((report.redated_entries, report.set_aside_entries), (2, 2));
        sim.settle().await;
        for bot in &bots {
            assert_eq!(paused(bot).await, None);
            for key in ["ann", "bob", "both"] {
                put(bot, key, "right").await;
            }
        }
        sim.settle().await;
    });
}

#[test]
fn one_wrong_clock_among_three_is_reported_only_by_its_own_bot() {
    for offset_ms in [-ahead(DAY), ahead(DAY)] {
        Sim::run(1, async |sim| {
            let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
            sim.set_clock_offset(&cleo, offset_ms);
            sim.sleep(6 * MINUTE).await;
            for (bot, is_wrong) in [(&ann, false), (&bob, false), (&cleo, true)] {
                let warning = bot.status().await.unwrap().clock_warning;
                assert_eq!(warning.is_some(), is_wrong, "{warning:?}");
            }
        });
    }
}

#[test]
fn resume_is_refused_and_not_offered_while_the_others_say_that_the_clock_is_slow() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        put(&bob, "tea", "old").await;
        sim.sleep(MINUTE).await;
        put(&ann, "tea", "new").await;
        let ann = restart(&sim, &ann, -ahead(365 * DAY)).await;
        sim.sleep(MINUTE).await;
        let message = paused(&ann).await.unwrap();
        assert!(!message.contains("resume"), "{message}");
        assert_eq!(ann.resume().await.unwrap_err().kind, ErrorKind::ClockSkew);

        sim.set_clock_offset(&ann, 0);
        sim.settle().await;
        for bot in [&ann, &bob] {
            assert_eq!(get(bot, "tea").await.as_deref(), Some("new"));
        }
    });
}

#[test]
fn bot_that_shared_a_fast_clock_resumes_once_the_other_is_corrected_too() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        sim.set_clock_offset(&ann, ahead(365 * DAY));
        sim.set_clock_offset(&bob, ahead(365 * DAY));
        put(&ann, "ann", "fast").await;
        put(&bob, "bob", "fast").await;
        sim.sleep(MINUTE).await;

        sim.set_clock_offset(&ann, 0);
        sim.sleep(MINUTE).await;
        let hint = ann.resume().await.unwrap_err().hint.unwrap();
        assert!(hint.contains("ask the other owners"), "{hint}");

        sim.set_clock_offset(&bob, 0);
        sim.sleep(MINUTE).await;
        assert!(paused(&ann).await.unwrap().contains("`interbot resume`"));
        ann.resume().await.unwrap();
        sim.settle().await;
        for bot in [&ann, &bob] {
            assert_eq!(paused(bot).await, None);
            for key in ["ann", "bob"] {
                assert_eq!(get(bot, key).await.as_deref(), Some("fast"));
            }
        }
    });
}

#[test]
fn clock_that_is_set_wrong_during_a_run_causes_a_warning_at_once() {
    Sim::run(1, async |sim| {
        let [ann, _bob] = sim.community(["ann", "bob"]).await;
        sim.sleep(2 * MINUTE).await;
        let mut events = ann.events();
        sim.set_clock_offset(&ann, ahead(365 * DAY));
        put(&ann, "tea", "hot").await;
        let warning = sim.timeout(10 * SECOND, async {
            loop {
                if let Ok(api::Event::Warning(warning)) = events.next().await.unwrap() {
                    break warning;
                }
            }
        });
        let warning = warning.await.unwrap();
        assert_eq!(warning.kind, api::WarningKind::ClockSkew);
    });
}

/// Returns the bytes that three bots send in the fourth to sixth hour in which Ann writes a new key
/// every minute, with a clock that is ahead by `offset`.
fn traffic_with_clock_ahead_by(offset: Duration) -> u64 {
    Sim::run(1, async |sim| {
        let bots = sim.community(["ann", "bob", "cleo"]).await;
        let [ann, bob, cleo] = &bots;
        sim.set_clock_offset(ann, ahead(offset));
        let mut totals = Vec::new();
        for hours in [0..3, 3..6] {
            for minute in 60 * hours.start..60 * hours.end {
                put(ann, &minute.to_string(), "seen").await;
                sim.sleep(MINUTE).await;
            }
            let mut total = 0;
            for bot in &bots {
                let metrics = bot.metrics().await.unwrap().metrics;
                let sent = metrics
                    .iter()
                    .find(|it| it.name == "interbot_sent_bytes_total");
                total += sent.unwrap().value;
            }
            totals.push(total);
        }

        // What is due arrives within an hour, and the others stay synchronised.
        let warning = ann.status().await.unwrap().clock_warning;
        assert_eq!(warning.is_some(), !offset.is_zero());
        for bot in [bob, cleo] {
            assert_eq!(get(bot, "180").await.is_some(), offset <= 2 * HOUR);
            let status = bot.status().await.unwrap();
            assert_eq!(
                (status.data.phase, status.clock_warning),
                (api::SyncPhase::Synchronised, None)
            );
        }
        totals[1] - totals[0]
    })
}

#[test]
fn clock_that_stays_fast_is_reported_and_causes_little_traffic() {
    let usual = traffic_with_clock_ahead_by(Duration::ZERO);
    for offset in [2 * HOUR, 365 * DAY] {
        let bytes = traffic_with_clock_ahead_by(offset);
        println!("{offset:?}: {bytes} bytes instead of {usual}");
        assert!(
            bytes < 3 * usual,
            "{offset:?}: {bytes} bytes instead of {usual}"
        );
    }
}

#[test]
fn history_expires_only_by_a_clock_that_is_confirmed() {
    for is_alone in [true, false] {
        Sim::run(1, async |sim| {
            let ann = sim.create("ann").await;
            if !is_alone {
                admit(&sim, "bob", &ann).await;
            }
            put(&ann, "tea", "hot").await;
            put(&ann, "tea", "cold").await;
            let versions = async || {
                let history = api::History::new("facts", "tea");
                sim.bot("ann").request(history).await.unwrap().len()
            };
            let ann = restart(&sim, &ann, ahead(400 * DAY)).await;
            sim.sleep(if is_alone { 59 * MINUTE } else { 2 * HOUR })
                .await;
            sim.set_clock_offset(&ann, 0);
            sim.sleep(MINUTE).await;
            assert_eq!(versions().await, 2);
            sim.fast_forward(31 * DAY).await;
            sim.sleep(10 * MINUTE).await;
            assert_eq!(versions().await, 1);
        });
    }
}

/// Lets `bot` offer a new command and `peer` call it, and uses everything else that stores a date.
async fn use_all_features(sim: &Sim, bot: &Bot, peer: &Bot, run: u8) {
    let echo = Command::<u8, u8>::named(format!("echo{run}"));
    bot.register(echo.clone(), async |_, number| Ok(number))
        .await
        .unwrap();
    sim.sleep(MINUTE).await;
    assert_eq!(peer.call(echo, run).await, Ok(run));

    let mut posts = peer.topic::<u8>("news").subscribe();
    bot.topic("news").publish(&run).await.unwrap();
    assert_eq!(posts.next().await.unwrap().unwrap().body, run);

    bot.send(peer.id(), &run).await.unwrap();
    let message = peer.inbox::<u8>().next().await.unwrap().unwrap();
    assert_eq!(message.body, run);
    peer.acknowledge(&message).await.unwrap();

    put(bot, "tea", &run.to_string()).await;
    sim.settle().await;
    assert_eq!(get(peer, "tea").await, Some(run.to_string()));
}

#[test]
fn one_run_with_an_absurd_date_spoils_nothing_for_good() {
    const ECHO: Command<u8, u8> = Command::new("echo");
    let century = ahead(36_500 * DAY);
    let [micros, nanos] = [999, 999_999].map(|factor| factor * Network::START_TIME.0 as i64);

    for offset_ms in [century, 40 * century, micros, nanos] {
        for bobs_offset_ms in [0, offset_ms] {
            println!("offsets {offset_ms} and {bobs_offset_ms} ms");
            Sim::run(1, async |sim| {
                let [ann, bob] = sim.community(["ann", "bob"]).await;
                let backup = sim.back_up(&ann);
                use_all_features(&sim, &ann, &bob, 0).await;

                // Requests may fail during that run. A callee evicts a call after a day.
                let ann = restart(&sim, &ann, offset_ms).await;
                let bob = restart(&sim, &bob, bobs_offset_ms).await;
                ann.register(ECHO, async |_, number| Ok(number))
                    .await
                    .unwrap();
                sim.sleep(MINUTE).await;
                _ = bob.call(ECHO, 0).await;
                _ = ann.topic("absurd").publish(&0).await;
                _ = ann.map("facts").put("tea", &"absurd").await;
                sim.fast_forward(2 * DAY).await;
                sim.sleep(MINUTE).await;

                let bob = restart(&sim, &bob, 0).await;
                for run in 1..3 {
                    use_all_features(&sim, &restart(&sim, &ann, 0).await, &bob, run).await;
                }
                use_all_features(&sim, &sim.restore(&ann, &backup).await, &bob, 3).await;
            });
        }
    }
}

#[test]
fn redated_writes_follow_those_that_are_too_little_ahead_to_be_redated() {
    Sim::run(1, async |sim| {
        let [mut ann, bob] = sim.community(["ann", "bob"]).await;
        for (amount, minutes) in [(100, 9), (10, 20), (1, 30)] {
            sim.set_clock_offset(&ann, ahead(minutes * MINUTE));
            ann.log("quotes").append(&amount).await.unwrap();
            for key in ["folded", "deleted"] {
                ann.counter("karma").add(key, amount).await.unwrap();
            }
            ann = sim.restart(&ann).await;
            sim.sleep(30 * SECOND).await;
        }
        ann.counter("karma").delete("deleted").await.unwrap();
        sim.set_clock_offset(&ann, 0);
        sim.sleep(HOUR).await;

        for bot in [&ann, &bob] {
            assert_eq!(bot.counter("karma").get("folded").await, Ok(111));
            assert_eq!(bot.counter("karma").get("deleted").await, Ok(0));
            let records = bot
                .log::<i64>("quotes")
                .scan()
                .collect_valid()
                .await
                .unwrap();
            assert!(records.iter().map(|it| it.value).eq([100, 10, 1]));
        }
    });
}

#[test]
fn claim_has_one_winner_after_a_run_with_a_fast_clock_that_stored_nothing() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        sim.stop(&bob).await;
        sim.fill_disk(&bob, HOUR);
        let bob = restart(&sim, &bob, ahead(2 * HOUR)).await;
        sim.sleep(10 * SECOND).await;
        drop(bob.claim("#tea", "first", MINUTE).await.unwrap());

        sim.crash(&bob);
        sim.lift_faults();
        let bob = sim.restart(&bob).await;
        sim.settle().await;

        let claim = bob.claim("#tea", "second", MINUTE).await.unwrap();
        claim.won().unwrap().done().await.unwrap();
        let claim = ann.claim("#tea", "second", MINUTE).await.unwrap();
        assert!(claim.won().is_none());
    });
}

#[test]
fn entries_that_resume_has_set_aside_return_at_the_first_start_after_their_date() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        for bot in [&ann, &bob] {
            sim.set_clock_offset(bot, ahead(2 * HOUR));
        }
        // These fill pages of the history, which a start reads only if it has a reason to.
        for key in 0..400 {
            put(&bob, &key.to_string(), &"a factoid".repeat(6)).await;
        }
        sim.sleep(MINUTE).await;
        bob.leave().await.unwrap();
        sim.stop(&bob).await;

        sim.set_clock_offset(&ann, 0);
        sim.sleep(15 * MINUTE).await;
        assert_eq!(ann.resume().await.unwrap().set_aside_entries, 400);

        for expected in [0, 400] {
            let ann = restart(&sim, &ann, 0).await;
            sim.sleep(MINUTE).await;
            assert_eq!(ann.map::<String>("facts").len("").await, Ok(expected));
            sim.fast_forward(2 * HOUR).await;
        }
    });
}
