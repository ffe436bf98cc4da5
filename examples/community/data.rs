//! The `--data` scenario: Merkle-tree data sync.
//!
//! One bot fills a store and two others download it. Then a bot catches up after a crash, and
//! writes that were made in isolation are merged. Each step is checked before it is printed.

use std::ops::Range;
use std::time::Instant;

use indicatif::{HumanBytes, HumanCount, ProgressBar};
use interbot::data::Quota;
use interbot::prelude::*;

use crate::harness::{Computer, Log, Result, ensure, wait_for, wait_until};

const NAMESPACE: &str = "things";

/// Runs the scenario with a store of `entries` entries, at least 100.
pub(crate) async fn run(seed: u64, entries: u32) -> Result {
    let [mut ann, mut bob, mut cleo] = ["ann", "bob", "cleo"].map(|name| Computer::new(seed, name));
    let (members, log) = ([&ann, &bob, &cleo].map(Computer::named), Log::start());
    let count = HumanCount(entries.into());
    println!("Data sync: three bots replicate a signed key-value store over TCP and TLS.");

    println!("\nOne bot fills the store, and the others download and verify it");
    start(&mut ann, &members, None).await?;
    write(&ann, 0..entries, "initial value").await?;
    log.line("ann", format!("writes, signs and stores {count} entries"));
    for bot in [&mut bob, &mut cleo] {
        let started = Instant::now();
        start(bot, &members, Some(&ann)).await?;
        download(bot, entries).await?;
        let (seconds, bytes) = (started.elapsed().as_secs_f64(), received(bot).await?);
        log.line(
            &bot.name,
            format!("downloads {count} entries in {seconds:.1} s: {bytes}"),
        );
    }
    converge(&[&ann, &bob, &cleo]).await?;

    println!("\nA bot catches up after a crash");
    bob.crash().await?;
    write(&ann, 0..10, "while bob was away").await?;
    log.line("ann", "changes 10 entries while bob is down");
    start(&mut bob, &members, None).await?;
    converge(&[&ann, &bob, &cleo]).await?;
    log.line(
        "bob",
        format!(
            "restarts, and downloads only the difference: {}",
            received(&bob).await?
        ),
    );

    println!("\nTwo bots write without seeing each other");
    bob.crash().await?;
    cleo.crash().await?;
    write(&ann, 20..60, "from ann").await?;
    ann.crash().await?;
    log.line(
        "ann",
        "writes the entries 20 to 59 while the others are down",
    );
    start(&mut bob, &members, None).await?;
    write(&bob, 40..80, "from bob").await?;
    log.line(
        "bob",
        "writes the entries 40 to 79 while the others are down",
    );
    start(&mut ann, &members, None).await?;
    start(&mut cleo, &members, None).await?;
    let root = converge(&[&ann, &bob, &cleo]).await?;
    for (index, expected) in [(20, "from ann"), (40, "from bob"), (80, "initial value")] {
        let value = cleo.map::<String>(NAMESPACE).get(&key(index)).await?;
        ensure(
            value.as_deref() == Some(expected),
            "the last writer has won",
        )?;
    }
    log.line(
        "all 3",
        format!("converge on the Merkle root {root:.16}…; the last writer of each key wins"),
    );
    Ok(())
}

async fn start(bot: &mut Computer, members: &[NamedBot], contact: Option<&Computer>) -> Result {
    bot.start(|builder| {
        let builder = builder
            .fixed_members("example data", members.to_vec())
            .configure(|config| config.with_data(Quota::new(2_000_000, 1 << 30)));
        match contact {
            Some(contact) => builder.connect(contact.id(), &contact.address),
            None => builder,
        }
    })
    .await
}

fn key(index: u32) -> String {
    format!("thing {index}")
}

async fn write(bot: &Bot, indices: Range<u32>, text: &str) -> Result {
    let report = bot
        .map(NAMESPACE)
        .put_many(indices.map(|index| (key(index), text)))
        .await?;
    ensure(report.rejected.is_empty(), "all entries are written")
}

/// Waits until `bot` has `entries` entries, with a progress bar if standard error is a terminal.
async fn download(bot: &Bot, entries: u32) -> Result {
    let bar = ProgressBar::new(entries.into());
    while bar.position() < entries.into() {
        let has_progressed =
            async || Ok(Some(bot.status().await?.data.entries).filter(|now| *now > bar.position()));
        bar.set_position(wait_for("the download continues", has_progressed).await?);
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    bar.finish_and_clear();
    wait_until("the bot is ready", async || {
        Ok(bot.status().await?.is_ready)
    })
    .await
}

/// Returns the traffic that `bot` has received on its open links.
async fn received(bot: &Bot) -> Result<HumanBytes> {
    Ok(HumanBytes(
        bot.peers()
            .await?
            .iter()
            .map(|peer| peer.received_bytes)
            .sum(),
    ))
}

/// Waits until all `bots` have the same Merkle root, and returns it.
async fn converge(bots: &[&Bot]) -> Result<String> {
    wait_for("all bots have the same Merkle root", async || {
        let mut roots = Vec::new();
        for bot in bots {
            roots.push(bot.status().await?.data.root);
        }
        roots.dedup();
        Ok(if roots.len() == 1 { roots.pop() } else { None })
    })
    .await
}
