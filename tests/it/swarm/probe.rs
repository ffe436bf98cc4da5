//! Demands that every feature works, at the first try, a minute after the members have settled.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use interbot::api::Presence;
use interbot::prelude::*;
use interbot::sim::Sim;

use super::application::{Application, ECHO, read_facts};
use super::owners::Members;
use super::schedule::Schedule;
use super::{MINUTE, SECOND};

pub(super) async fn check(
    sim: &Sim,
    schedule: &Schedule,
    members: &Members,
    application: &Application,
) {
    for bot in &members.all {
        check_status(bot, schedule).await;
    }
    check_replicas(members, application).await;
    check_calls(members, application).await;
    check_writes_and_messages(sim, members, application).await;
    check_claims(sim, members, application).await;
    check_voting(sim, members).await;
    check_stop(sim, members).await;
}

fn others<'a>(bots: &'a [Bot], bot: &Bot) -> impl Iterator<Item = &'a Bot> {
    bots.iter().filter(|other| other.id() != bot.id())
}

async fn check_status(bot: &Bot, schedule: &Schedule) {
    let status = bot.status().await.unwrap();
    let name = &status.bot;
    assert!(status.is_ready, "{name} is not ready");
    assert_eq!(
        status.online_members, status.members,
        "a member is offline for {name}"
    );
    assert_eq!(status.clock_warning, None, "{name} doubts its clock");
    assert_eq!(status.paused, None, "{name} is paused");

    // A bot that has forgotten a run cannot always tell it from a second process (H-8).
    if !schedule.loses_any_state() {
        assert_eq!(status.duplicate_seen_ms, None, "{name} reports a copy");
    }
}

/// Checks that all members read the same, and that their change events add up to that.
async fn check_replicas(members: &Members, application: &Application) {
    let mut replicas = BTreeSet::new();
    for bot in &members.all {
        let facts = read_facts(bot).await.unwrap();
        let is_watched = application.record().watched_facts[&bot.id()] == facts;
        assert!(is_watched, "a change of the map was not reported");

        let mut totals = Vec::new();
        for key in ["digits", "cycle"] {
            let total = bot.counter("karma").get(key).await.unwrap();
            let watched = application.record().watched_totals[&(bot.id(), key.into())];
            assert_eq!(watched, total, "a change of {key} was not reported");
            totals.push(total);
        }

        let quotes = bot.log::<u32>("quotes").scan().collect_valid().await;
        let quotes: Vec<_> = quotes.unwrap().iter().map(|it| it.value).collect();
        replicas.insert((facts, totals, quotes));
    }
    assert_eq!(replicas.len(), 1, "the members read different data");
}

async fn check_calls(members: &Members, application: &Application) {
    for bot in &members.all {
        let Some(callee) = others(&members.writers, bot).last() else {
            continue;
        };
        let serial = application.next_serial();
        assert_eq!(bot.call(ECHO, serial).on(callee.id()).await, Ok(serial));

        let serial = application.next_serial();
        let results = bot.call_all(ECHO, serial).await.unwrap();
        let results: Vec<_> = results.into_iter().map(|(_, result)| result).collect();
        let callees = others(&members.writers, bot).count();
        assert_eq!(results, vec![Ok(serial); callees], "a call to all fails");
    }
}

async fn check_writes_and_messages(sim: &Sim, members: &Members, application: &Application) {
    let total = members.all[0].counter("karma").get("cycle").await.unwrap();

    // The first keys are those that the script has written.
    let mut sent = Vec::new();
    for (key, bot) in members.writers.iter().enumerate() {
        let key = key.to_string();
        let serial = application.next_serial();
        bot.map("facts")
            .put(&key, &serial.to_string())
            .await
            .unwrap();
        bot.counter("karma").add("cycle", 1).await.unwrap();
        bot.topic("news").publish(&(serial, "")).await.unwrap();
        for other in others(&members.all, bot) {
            bot.send(other.id(), &serial).await.unwrap();
            sent.push((other, key.clone(), serial));
        }
    }
    // A post waits for up to 10 s for earlier ones that are missing.
    sim.sleep(15 * SECOND).await;

    for (bot, key, serial) in sent {
        let value = bot.map("facts").get(&key).await;
        assert_eq!(
            value,
            Ok(Some(serial.to_string())),
            "a new write is missing"
        );
        let record = application.record();
        let receipt = (bot.id(), serial);
        assert!(record.posts.contains(&receipt), "a new post is missing");
        assert!(
            record.messages.contains(&receipt),
            "a new message is missing"
        );
    }
    for bot in &members.all {
        let added = bot.counter("karma").get("cycle").await.unwrap() - total;
        assert_eq!(
            added,
            members.writers.len() as i64,
            "new increments are miscounted"
        );
    }
}

async fn check_claims(sim: &Sim, members: &Members, application: &Application) {
    let claims = members
        .writers
        .iter()
        .map(|bot| application.claim(bot, u8::MAX));
    let winners = sim.timeout(10 * SECOND, try_join_all(claims)).await;
    let winners = BTreeSet::from_iter(winners.expect("the claims end").unwrap());
    assert_eq!(winners.len(), 1, "a claim has several winners");

    // A bot that has often lost a hold pauses for up to ten minutes.
    if application.holders() == 0 {
        sim.sleep(10 * MINUTE).await;
    }
    assert_eq!(application.holders(), 1, "the hold has not one holder");
}

async fn check_voting(sim: &Sim, members: &Members) {
    for voter in &members.voters {
        let mut rules = voter.rules().await.unwrap();
        rules.max_entries += 1;
        match voter.propose(ProposedChange::amend(rules), "").await {
            // M-12: void proposals can hold all slots of a voter.
            Err(error) if error.kind == ErrorKind::Busy => continue,
            result => result.unwrap(),
        };

        sim.sleep(20 * SECOND).await;
        for bot in &members.all {
            assert_eq!(bot.rules().await, Ok(rules), "an amendment does not pass");
        }
        return;
    }
}

/// "All members see at once that a bot has stopped."
async fn check_stop(sim: &Sim, members: &Members) {
    let (last, others) = members.all.split_last().unwrap();
    sim.stop(last).await;
    sim.sleep(2 * SECOND).await;
    for bot in others {
        let presence = bot.member(last.id()).await.unwrap().presence;
        assert_eq!(presence, Presence::Offline, "a stop goes unnoticed");
    }
}
