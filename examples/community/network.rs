//! The `--kill` scenario: overlay formation, and recovery from a mass failure.
//!
//! The bots bootstrap from a single address, discover each other through HEAD gossip, and respond
//! to a command. Then some of them crash at the same time. The scenario checks that every post of a
//! survivor still reaches every other survivor exactly once.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use interbot::client::Subscription;
use interbot::prelude::*;
use sha2::{Digest, Sha256};

use crate::harness::{Computer, Log, Result, ensure, wait_until};

const UPTIME: Command<(), f64> = Command::new("uptime");
const TOPIC: &str = "numbers";
/// The number of posts before the crash, and again after it.
const POSTS: usize = 60;
const POST_INTERVAL: Duration = Duration::from_millis(100);

/// A bot, with the posts that it has received.
struct Participant {
    bot: Computer,
    posts: Subscription<api::Post<usize>>,
    /// The number of deliveries of each post, by its number.
    deliveries: BTreeMap<usize, u32>,
}

/// Runs the scenario with `bots` bots, of which `kill_percent` percent crash.
pub(crate) async fn run(seed: u64, bots: usize, kill_percent: u8) -> Result {
    println!("Mass failure: {bots} bots start on loopback, knowing only the address of bot-0.\n");
    let (log, mut all) = (Log::start(), start(seed, bots).await?);
    for Participant { bot, .. } in &all {
        let knows_all = async || Ok(bot.status().await?.online_members == bots as u64);
        wait_until("every bot has the HEAD of every member", knows_all).await?;
    }
    log.line("all", "have every member's HEAD (signed status)");
    show_overlay(&log, &all).await?;
    call_all(&log, &all).await?;

    // The author of each post, by its number.
    let mut authors = Vec::new();
    publish(&all, &mut authors, POSTS, POST_INTERVAL).await?;
    // These posts are still in flight when the bots crash.
    publish(&all, &mut authors, bots, Duration::ZERO).await?;
    all[1..].sort_by_key(|it| Sha256::digest(format!("{seed} {} crashes", it.bot.name)).to_vec());
    let victims = all.split_off(bots - bots * usize::from(kill_percent) / 100);
    try_join_all(victims.iter().map(|victim| victim.bot.crash())).await?;
    log.line(
        victims.len(),
        "bots crash at once, with posts in flight; the others keep posting",
    );
    publish(&all, &mut authors, POSTS, POST_INTERVAL).await?;

    let is_survivor = |author: &BotId| victims.iter().all(|victim| victim.bot.id() != *author);
    let expected: Vec<_> = authors
        .into_iter()
        .enumerate()
        .filter(|(_, author)| is_survivor(author))
        .collect();
    let mut lost = 0;
    let delivered = wait_until("every survivor has every post", async || {
        lost = all
            .iter_mut()
            .map(|survivor| survivor.count_missing(&expected))
            .sum();
        Ok(lost == 0)
    })
    .await;
    let duplicated = all
        .iter()
        .flat_map(|it| it.deliveries.values())
        .filter(|count| **count > 1)
        .count();
    let posts = expected.len();
    log.line(
        all.len(),
        format!("survivors exchanged {posts} posts: {lost} lost, {duplicated} duplicated"),
    );
    delivered?;
    ensure(duplicated == 0, "no post is delivered twice")?;
    show_overlay(&log, &all).await?;
    call_all(&log, &all).await?;
    println!("\nThe overlay repaired itself without a coordinator.");
    Ok(())
}

async fn start(seed: u64, bots: usize) -> Result<Vec<Participant>> {
    let computers: Vec<_> = (0..bots)
        .map(|index| Computer::new(seed, format!("bot-{index}")))
        .collect();
    let members: Vec<_> = computers.iter().map(Computer::named).collect();
    let mut all = Vec::<Participant>::new();
    for mut bot in computers {
        let started = Instant::now();
        let uptime = move |_caller, ()| async move { Ok(started.elapsed().as_secs_f64()) };
        bot.start(|builder| {
            let builder = builder
                .fixed_members("example network", members.clone())
                .command(UPTIME, uptime);
            match all.first() {
                Some(first) => builder.connect(first.bot.id(), &first.bot.address),
                None => builder,
            }
        })
        .await?;
        let posts = bot.topic(TOPIC).subscribe();
        all.push(Participant {
            bot,
            posts,
            deliveries: BTreeMap::new(),
        });
    }
    Ok(all)
}

impl Participant {
    /// Reads the posts that have arrived, and counts the `expected` ones that have not.
    fn count_missing(&mut self, expected: &[(usize, BotId)]) -> usize {
        while let Some(Some(post)) = self.posts.next().now_or_never() {
            // An error reports missed posts, which the count includes.
            if let Ok(post) = post {
                *self.deliveries.entry(post.body).or_default() += 1;
            }
        }
        let is_missing = |(number, author): &&(usize, BotId)| {
            *author != self.bot.id() && !self.deliveries.contains_key(number)
        };
        expected.iter().filter(is_missing).count()
    }
}

/// Publishes `count` posts from the bots in round-robin order, and appends their authors.
async fn publish(
    all: &[Participant],
    authors: &mut Vec<BotId>,
    count: usize,
    interval: Duration,
) -> Result {
    for Participant { bot, .. } in all.iter().cycle().take(count) {
        bot.topic(TOPIC).publish(&authors.len()).await?;
        authors.push(bot.id());
        tokio::time::sleep(interval).await;
    }
    Ok(())
}

async fn show_overlay(log: &Log, all: &[Participant]) -> Result {
    let mut degrees = Vec::new();
    for participant in all {
        degrees.push(participant.bot.status().await?.links);
    }
    let (links, max) = (
        degrees.iter().sum::<u64>() / 2,
        degrees.iter().max().unwrap_or(&0),
    );
    log.line(
        "overlay",
        format!("has {links} links, and no bot has more than {max}"),
    );
    Ok(())
}

/// Has the first bot call `uptime` on all members, and checks that all running bots respond.
async fn call_all(log: &Log, all: &[Participant]) -> Result {
    use futures_util::StreamExt;

    let (started, caller) = (Instant::now(), &all[0].bot);
    let results = caller.call_all(UPTIME, ()).stream();
    let successes = results.filter(|result| std::future::ready(matches!(result, Ok((_, Ok(_))))));
    let count = successes.take(all.len() - 1).count().await;
    ensure(count == all.len() - 1, "every running bot responds")?;
    let seconds = started.elapsed().as_secs_f64();
    log.line(
        &caller.name,
        format!("calls `uptime` on all members: {count} responses after {seconds:.2} s"),
    );
    Ok(())
}
