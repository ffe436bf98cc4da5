//! Moving a bot to another community.

use std::convert::identity;
use std::fs;
use std::time::Duration;

use interbot::prelude::*;
use interbot_host::{InheritedValue, Migration, MigrationReport};

use crate::support::*;

async fn migrate(dirs: &Dirs, name: &str, bot: &Bot, invitation: &str) -> MigrationReport {
    let migration = Migration::start(dirs.path(name), bot, invitation, identity)
        .await
        .unwrap();
    soon(migration.finish()).await.unwrap()
}

async fn wait_for_members(bot: &Bot, count: u64) {
    eventually(async || (bot.status().await.unwrap().members == count).then_some(())).await;
}

#[tokio::test]
async fn migration_carries_all_values_in_effect_and_reports_the_rest() {
    let (dirs, long) = (Dirs::new(), "long ".repeat(2_000));
    let [ann, bob] = dirs.pair().await;
    for key in ["mine", "conflict", "deleted there", "deleted here"] {
        put(&ann, key, "from ann").await;
    }
    ann.map::<()>("facts").delete("deleted here").await.unwrap();
    ann.map("facts")
        .put("brief", &"soon gone")
        .ttl(Duration::from_secs(3_600))
        .await
        .unwrap();
    for bot in [&ann, &bob] {
        bot.per_author("moods").put("today", &"fine").await.unwrap();
        bot.counter("karma").add("rust", 2).await.unwrap();
    }
    put(&bob, "theirs", &long).await;
    assert_replicated(&ann, "theirs", &long).await;
    bob.leave().await.unwrap();
    wait_for_members(&ann, 1).await;
    bob.stop().await.unwrap();

    let friend = dirs.create("friend").await;
    put(&friend, "conflict", "from the friend").await;
    put(&friend, "deleted there", "from the friend").await;
    friend
        .map::<()>("facts")
        .delete("deleted there")
        .await
        .unwrap();
    friend.counter("karma").add("rust", 10).await.unwrap();

    let report = migrate(&dirs, "ann", &ann, &invite(&friend).await).await;
    let previous = dirs.path("ann").join("state.previous-1");
    assert_eq!(
        report.to_string(),
        format!(
            "The bot has moved. Values taken along: 5.\n\
             Other members' own values, such as their bans, which now count only on this bot: 1.\n\
             Keys where the new community's version was kept: 2 (facts/conflict, facts/deleted there).\n\
             The previous data is in {}.",
            previous.display()
        )
    );
    assert!(previous.is_dir() && !dirs.path("ann/migration").exists());

    let moved = start(dirs.bot("ann")).await;
    assert_eq!(moved.id(), ann.id());
    for bot in [&moved, &friend] {
        for (key, value) in [
            ("mine", "from ann"),
            ("theirs", &long),
            ("conflict", "from the friend"),
        ] {
            assert_replicated(bot, key, value).await;
        }
        assert_karma(bot, 14).await;
        assert_eq!(
            (
                get(bot, "deleted here").await,
                get(bot, "deleted there").await
            ),
            (None, None)
        );
    }
    let copies = moved.per_author::<InheritedValue<String>>(InheritedValue::NAMESPACE);
    let [copy] = &copies.scan("moods/today/").collect_valid().await.unwrap()[..] else {
        panic!("one other member had a mood");
    };
    let copy = &copy.value;
    assert_eq!(
        (&*copy.key, &*copy.value, copy.author.id, copy.was_voter),
        ("today", "fine", bob.id(), false)
    );
    assert!(copy.holder_was_voter);
    let brief = moved
        .map::<String>("facts")
        .entry("brief")
        .await
        .unwrap()
        .unwrap();
    assert!(brief.expires_at.is_some());
}

#[tokio::test]
async fn migration_that_exceeds_the_quota_drops_the_largest_authors_values() {
    let dirs = Dirs::new();
    let [ann, bob] = dirs.pair().await;
    put(&ann, "tea", "hot").await;
    ann.counter("karma").add("rust", 1).await.unwrap();
    let junk = (0..30).map(|number| (number.to_string(), ()));
    bob.map("aaa").put_many(junk).await.unwrap();
    put(&bob, "last", "junk").await;
    assert_replicated(&ann, "last", "junk").await;
    let mut rules = interbot::api::Rules::default();
    rules.max_entries = 20;
    let friend = start(dirs.bot("friend").rules(rules).create()).await;
    bob.leave().await.unwrap();
    wait_for_members(&ann, 1).await;

    let report = migrate(&dirs, "ann", &ann, &invite(&friend).await).await;
    assert_eq!((report.taken, report.dropped.len()), (19, 14));
    let moved = start(dirs.bot("ann")).await;
    assert_eq!(get(&moved, "tea").await.unwrap(), "hot");
    assert_karma(&moved, 1).await;
}

#[tokio::test]
async fn migration_that_is_never_admitted_changes_nothing_and_can_be_resumed() {
    let dirs = Dirs::new();
    let (ann, friend) = (dirs.create("ann").await, dirs.create("friend").await);
    let (invitation, friend_address) = (invite(&friend).await, address(&friend).await);
    let own = Migration::start(dirs.path("ann"), &ann, &invite(&ann).await, identity).await;
    assert_eq!(own.unwrap_err().kind, ErrorKind::InvalidArgument);
    friend.stop().await.unwrap();

    put(&ann, "before", "1").await;
    let migration = Migration::start(dirs.path("ann"), &ann, &invitation, identity)
        .await
        .unwrap();
    let applicant = migration.bot().clone();
    tokio::time::timeout(Duration::from_millis(300), migration.finish())
        .await
        .unwrap_err();
    put(&ann, "meanwhile", "2").await;
    applicant.stop().await.unwrap();
    ann.stop().await.unwrap();

    let ann = start(dirs.bot("ann")).await;
    assert_eq!(get(&ann, "before").await.unwrap(), "1");
    let _friend = start(dirs.bot("friend").listen(friend_address)).await;
    assert_eq!(migrate(&dirs, "ann", &ann, &invitation).await.taken, 2);
}

#[tokio::test]
async fn two_members_that_make_the_same_move_leave_and_add_each_counter_once() {
    let dirs = Dirs::new();
    let [ann, bob] = dirs.pair().await;
    let friend = dirs.create("friend").await;
    ann.counter("karma").add("rust", 5).await.unwrap();
    put(&ann, "tea", "hot").await;
    assert_replicated(&bob, "tea", "hot").await;

    assert!(
        !migrate(&dirs, "bob", &bob, &invite_learner(&friend).await)
            .await
            .is_still_member
    );
    wait_for_members(&ann, 1).await;
    let _bob = start(dirs.bot("bob")).await;
    assert_karma(&friend, 5).await;

    let report = migrate(&dirs, "ann", &ann, &invite_learner(&friend).await).await;
    assert_eq!((report.taken, report.kept.len()), (2, 0));
    assert_eq!(
        start(dirs.bot("ann"))
            .await
            .counter("karma")
            .get("rust")
            .await,
        Ok(5)
    );
}

#[tokio::test]
async fn counter_that_two_members_carry_over_concurrently_is_corrected() {
    let dirs = Dirs::new();
    let [ann, bob] = dirs.pair().await;
    let friend = dirs.create("friend").await;
    ann.counter("karma").add("rust", 5).await.unwrap();
    assert_karma(&bob, 5).await;
    let mut migrations = Vec::new();
    for (name, bot) in [("ann", &ann), ("bob", &bob)] {
        let invitation = invite_learner(&friend).await;
        let migration = Migration::start(dirs.path(name), bot, &invitation, |builder| builder)
            .await
            .unwrap();
        soon(migration.admitted()).await.unwrap();
        migrations.push(migration);
    }
    // The applicants do not listen, so neither can see what the other writes.
    let friend_address = address(&friend).await;
    friend.stop().await.unwrap();
    ann.leave().await.unwrap();
    wait_for_members(&bob, 1).await;
    for migration in migrations {
        soon(migration.finish()).await.unwrap();
    }

    let friend = start(dirs.bot("friend").listen(friend_address)).await;
    let moved = [start(dirs.bot("ann")).await, start(dirs.bot("bob")).await];
    for bot in &moved {
        bot.counter("karma").add("rust", 100).await.unwrap();
    }
    let journal = friend.per_author::<serde::de::IgnoredAny>("migrated-counters");
    eventually(async || (journal.scan("").collect_valid().await.unwrap().len() == 2).then_some(()))
        .await;
    for bot in moved.iter().chain([&friend]) {
        assert_karma(bot, 205).await;
    }
}

#[tokio::test]
async fn crash_during_the_switch_ends_in_the_new_community() {
    let dirs = Dirs::new();
    let (ann, friend) = (dirs.create("ann").await, dirs.create("friend").await);
    migrate(&dirs, "ann", &ann, &invite(&friend).await).await;
    let rename = |from: &str, to: &str| {
        fs::rename(dirs.path("ann").join(from), dirs.path("ann").join(to)).unwrap()
    };
    for has_old_state in [false, true] {
        rename("state", "state.next");
        if has_old_state {
            rename("state.previous-1", "state");
        }
        let ann = start(dirs.bot("ann")).await;
        assert_eq!(
            ann.status().await.unwrap().community,
            friend.status().await.unwrap().community
        );
        ann.stop().await.unwrap();
    }
}
