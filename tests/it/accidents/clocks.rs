//! A bot redates its entries only if somebody confirms its clock (E-7.1).

use interbot::api::{self, ErrorKind};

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
        });
    }
}

#[test]
fn lone_bot_with_a_future_floor_names_resume_and_writes_after_it() {
    Sim::run(1, async |sim| {
        let mut rules = api::Rules::default();
        rules.max_entries = 16;
        sim.set_rules(rules);
        let ann = sim.create("ann").await;
        sim.set_clock_offset(&ann, ahead(365 * DAY));
        put(&ann, "tea", "hot").await;
        raise_floor(&ann).await;
        let ann = restart(&sim, &ann, 0).await;
        let error = ann.map("facts").put("tea", &"cold").await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::ClockSkew);
        assert!(error.hint.unwrap().contains("`interbot resume`"));
        assert_eq!(get(&ann, "tea").await.as_deref(), Some("hot"));

        let status = ann.status().await.unwrap();
        let count = format!(" {} of this bot's entries", status.data.entries);
        assert!(status.paused.unwrap().contains(&count));
        let report = ann.resume().await.unwrap();
        assert_eq!(report.redated_entries, status.data.entries);
        assert_eq!((report.was_restored, paused(&ann).await), (false, None));
        assert_eq!(get(&ann, "tea").await.as_deref(), Some("hot"));
        put(&ann, "tea", "cold").await;
    });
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
