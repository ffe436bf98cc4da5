//! The `--kill` scenario: overlay formation and recovery with real nodes on loopback sockets.
//!
//! The bots bootstrap from a single address, discover each other through HEAD gossip, and respond
//! to a command. Then some of them crash at the same time. The scenario checks that every post
//! still reaches every survivor exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use interbot::overlay::{Role, Topology};
use interbot::{
    BotId, BotInfo, CallRequest, CallStatus, CallTarget, CommandEvent, CommandName, CommandScope,
    CommunityId, Config, Event, HandlerResult, Identity, Instant, Node, OverlayConfig, PostId,
    Principal,
};
use interbot_host::{self as host, Host, HostClock, MemoryStore, Then, Tls, wall_clock};
use sha2::{Digest, Sha256};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::harness::Result;

/// The timeout for each step of the mass failure demo, with a margin for a heavily loaded computer.
const SHORT_TIMEOUT: Duration = Duration::from_secs(120);
/// The time that the mass failure demo waits between publishing two posts.
const POST_INTERVAL: Duration = Duration::from_millis(100);
/// The number of posts that the demo publishes before it crashes some of the bots, and again
/// afterwards.
const POSTS: usize = 60;
/// The maximum number of rows that the demo prints from a bot's table of member status records
/// (HEADs).
const MAX_TABLE_ROWS: usize = 6;

/// A closure that the demo sends to a bot's async task, to be run there with access to the bot's
/// node.
type Command = Box<dyn FnOnce(&mut Node, Instant) + Send>;

/// The posts and command responses that a bot's application has received.
#[derive(Default)]
struct Received {
    /// The number of times that each post was delivered to this bot, to check for exactly-once
    /// delivery.
    posts: BTreeMap<PostId, u32>,
    /// The final status that each responding bot returned for this bot's latest remote command
    /// call.
    responses: BTreeMap<BotId, CallStatus>,
}

/// The handles with which the demo controls and observes a running bot.
struct Bot {
    id: BotId,
    commands: mpsc::Sender<Command>,
    task: JoinHandle<()>,
    received: Arc<Mutex<Received>>,
}

impl Bot {
    fn received(&self) -> MutexGuard<'_, Received> {
        self.received.lock().expect("the mutex is not poisoned")
    }

    /// Calls `f` on the bot's node, and returns the result.
    async fn with_node<T: Send + 'static>(
        &self,
        f: impl FnOnce(&mut Node, Instant) -> T + Send + 'static,
    ) -> Result<T> {
        let (result_tx, result_rx) = oneshot::channel();
        let command = Box::new(move |node: &mut Node, now| {
            let _ = result_tx.send(f(node, now));
        });
        self.commands
            .send(command)
            .await
            .map_err(|_| "a bot has stopped")?;
        Ok(result_rx.await?)
    }
}

/// Runs the mass failure demo with `bots` bots, of which `kill_percent` percent crash at the same
/// time.
///
/// # Errors
///
/// Fails if a step times out, or if a post is lost or delivered twice.
pub(crate) async fn run(seed: u64, no_tls: bool, bots: usize, kill_percent: u8) -> Result {
    let clock = HostClock::start();
    let mut all = start(seed, no_tls, bots, clock)?;
    println!("Mass failure: {bots} bots start on loopback, knowing only the address of bot #0.");
    let started = clock.now();
    wait_until("every bot has a HEAD of every member", async || {
        let mut known = Vec::new();
        for bot in &all {
            known.push(bot.with_node(|node, _| node.heads().iter().count()).await?);
        }
        Ok(known.iter().all(|known| *known == bots))
    })
    .await?;
    println!(
        "After {:.1} s, every bot has every member's HEAD (signed status). The table of bot #1:",
        seconds(clock, started)
    );
    show_heads(&all[1]).await?;
    show_tree(&all).await?;
    call_all(&all, clock).await?;

    let mut posts = post(&all, POSTS, 0, POST_INTERVAL).await?;
    let victim_count = bots * usize::from(kill_percent) / 100;
    // Choose the victims pseudo-randomly. Bot #0 survives, because it makes the final call.
    let mut order: Vec<usize> = (1..bots).collect();
    order.sort_by_key(|index| Sha256::digest(format!("{seed} dies {index}")).to_vec());
    let victims: BTreeSet<usize> = order.into_iter().take(victim_count).collect();
    // These posts are still in flight when the bots crash.
    posts.extend(post(&all, bots, 1, Duration::ZERO).await?);
    for index in &victims {
        all[*index].task.abort();
    }
    let crashed_at = clock.now();
    println!(
        "\n{} of {bots} bots crash at once, with posts in flight. The survivors keep posting.",
        victims.len()
    );
    let victim_ids: BTreeSet<BotId> = victims.iter().map(|&index| all[index].id).collect();
    all.retain(|bot| !victim_ids.contains(&bot.id));
    let more = post(&all, POSTS, 2, POST_INTERVAL).await?;
    let posts: BTreeSet<PostId> = posts.into_iter().chain(more).collect();
    let survivors: BTreeSet<BotId> = all.iter().map(|bot| bot.id).collect();
    // A crashed bot's post must reach all survivors if it has reached any of them.
    let is_expected = |post: &PostId| {
        survivors.contains(&post.author)
            || all
                .iter()
                .any(|bot| bot.received().posts.contains_key(post))
    };
    let posts: Vec<PostId> = posts.into_iter().filter(is_expected).collect();
    let lost = || -> usize {
        let lacks = |bot: &Bot, post: &PostId| {
            post.author != bot.id && !bot.received().posts.contains_key(post)
        };
        all.iter()
            .map(|bot| posts.iter().filter(|post| lacks(bot, post)).count())
            .sum()
    };
    let converged = wait_until("every survivor has every post", async || Ok(lost() == 0)).await;
    let duplicates: usize = all
        .iter()
        .map(|bot| {
            bot.received()
                .posts
                .values()
                .filter(|times| **times > 1)
                .count()
        })
        .sum();
    println!(
        "{} posts among {} survivors: {} lost, {duplicates} duplicated (checked {:.1} s after the crash).",
        posts.len(),
        all.len(),
        lost(),
        seconds(clock, crashed_at)
    );
    converged?;
    if duplicates > 0 {
        return Err("a post was delivered more than once".into());
    }
    show_tree(&all).await?;
    call_all(&all, clock).await?;
    println!("\nThe overlay repaired itself without a coordinator.");
    Ok(())
}

/// Starts `bots` bots whose overlay forms a spanning tree (hub mode). Each registers the remote
/// command `uptime` and knows the first bot's address.
fn start(seed: u64, no_tls: bool, bots: usize, clock: HostClock) -> Result<Vec<Bot>> {
    let identity = |index: usize| {
        Identity::from_seed(Sha256::digest(format!("network {seed} {index}")).into())
    };
    let identities: Vec<Identity> = (0..bots).map(identity).collect();
    let ids: Vec<BotId> = identities.iter().map(Identity::id).collect();
    let mut first = None;
    let mut all = Vec::new();
    for (identity, id) in identities.iter().zip(&ids) {
        let listener = host::listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        let address = listener.local_addr()?.to_string();
        let info = BotInfo::new("the community example", [address.clone()]);
        let overlay = OverlayConfig::new(Topology::Hub, Some(address.clone()), 4);
        let mut config = Config::new(
            CommunityId::from_name("example network"),
            ids.clone(),
            wall_clock(),
        )
        .with_info(&info)?
        .with_overlay(overlay);
        config.prefer_aes = interbot_host::has_aes();
        let mut node = Node::new(config, identity, host::random_seed(), clock.now());
        let uptime = CommandName::new("uptime")?;
        node.register_command(
            clock.now(),
            uptime.clone(),
            "how long the bot has been running",
        )?;
        node.grant(
            clock.now(),
            Principal::AnyMember,
            CommandScope::Named(uptime),
        );
        let (contact, contact_address) = first.get_or_insert((*id, address)).clone();
        if contact != *id {
            node.add_peer_address(clock.now(), contact, contact_address);
        }
        let tls = if no_tls { None } else { Some(Tls::new()) };
        let (commands, receiver) = mpsc::channel::<Command>(16);
        let received = Arc::<Mutex<Received>>::default();
        let task_received = received.clone();
        let task = tokio::spawn(async move {
            let mut host = Host::new(node, clock, tls, MemoryStore::default());
            host.is_local = true;
            let on_event = |node: &mut Node, now: Instant, event: Event, _| {
                let mut received = task_received.lock().expect("the mutex is not poisoned");
                on_event(&mut received, node, now, event);
                Then::GoOn
            };
            let on_command = |node: &mut Node, now, command: Command| {
                command(node, now);
                Then::GoOn
            };
            host.run(Some(listener), receiver, on_event, on_command)
                .await
                .expect("in-memory storage cannot fail");
        });
        all.push(Bot {
            id: *id,
            commands,
            task,
            received,
        });
    }
    Ok(all)
}

/// Handles a demo bot's event: records posts and remote call results in `received`, and responds to
/// invocations of the command `uptime`.
fn on_event(received: &mut Received, node: &mut Node, now: Instant, event: Event) {
    match event {
        Event::Post { post, .. } => *received.posts.entry(post.id()).or_default() += 1,
        Event::Command(event) => match *event {
            CommandEvent::Invocation(invocation) => {
                let seconds = format!("{:.1} s", now.as_nanos() as f64 / 1e9);
                let mut result = Vec::new();
                ciborium::into_writer(&seconds, &mut result).expect("writing to a Vec cannot fail");
                // The invocation has only just started, so it cannot have expired.
                let _ = node.respond(now, &invocation.id, HandlerResult::Done(result.into()));
            }
            CommandEvent::Status { from, status, .. } if status.is_final() => {
                received.responses.insert(from, status);
            }
            _ => {}
        },
        _ => {}
    }
}

/// Prints the first rows of a bot's table of HEADs, the signed status records that members gossip.
async fn show_heads(bot: &Bot) -> Result {
    let rows = bot.with_node(|node, _| node.heads().iter().collect::<Vec<_>>());
    let rows = rows.await?;
    println!(
        "  {:<14}{:>8}{:>7}{:>12}",
        "member", "age", "hops", "free slots"
    );
    for entry in rows.iter().take(MAX_TABLE_ROWS) {
        let (age, free) = (entry.age.as_secs(), entry.head.state().free_slots);
        println!(
            "  {:<14}{:>6} s{:>7}{:>12}",
            entry.head.author().short(),
            age,
            entry.hops,
            free
        );
    }
    println!("  … and {} more", rows.len().saturating_sub(MAX_TABLE_ROWS));
    Ok(())
}

/// Prints the overlay's spanning tree.
async fn show_tree(all: &[Bot]) -> Result {
    let (mut children, mut standby_links) = (BTreeMap::<Option<BotId>, Vec<BotId>>::new(), 0);
    for bot in all {
        let neighbours = bot.with_node(|node, _| {
            let neighbours = node.overlay()?;
            let standby_links = neighbours
                .iter()
                .filter(|neighbour| neighbour.role == Role::Standby);
            Some((neighbours.parent(), standby_links.count()))
        });
        let (parent, more) = neighbours.await?.unwrap_or_default();
        children.entry(parent).or_default().push(bot.id);
        standby_links += more;
    }
    println!("\nThe overlay's spanning tree ({standby_links} standby links are not shown):");
    for root in children.get(&None).map_or(&[][..], Vec::as_slice) {
        println!("  {}", root.short());
        draw(&children, *root, "  ");
    }
    Ok(())
}

/// Prints the subtree below `parent` in the overlay's spanning tree, starting each line with
/// `prefix`.
fn draw(children: &BTreeMap<Option<BotId>, Vec<BotId>>, parent: BotId, prefix: &str) {
    let nodes = children.get(&Some(parent)).map_or(&[][..], Vec::as_slice);
    for (index, child) in nodes.iter().enumerate() {
        let (branch, indent) = if index + 1 == nodes.len() {
            ("└─", "   ")
        } else {
            ("├─", "│  ")
        };
        println!("{prefix}{branch} {}", child.short());
        draw(children, *child, &format!("{prefix}{indent}"));
    }
}

/// Has the first bot call the remote command `uptime` on all members, and checks that all running
/// bots respond.
async fn call_all(all: &[Bot], clock: HostClock) -> Result {
    let started = clock.now();
    all[0].received().responses.clear();
    let name = CommandName::new("uptime")?;
    // The argument 0xf6 is CBOR's `null`.
    all[0]
        .with_node(move |node, now| {
            node.call(now, CallRequest::new(CallTarget::All, name, &[0xf6][..]))
        })
        .await??;
    let survivors: BTreeSet<BotId> = all[1..].iter().map(|bot| bot.id).collect();
    wait_until("every running bot has responded", async || {
        Ok(survivors
            .iter()
            .all(|bot| all[0].received().responses.contains_key(bot)))
    })
    .await?;
    let responses = all[0].received().responses.clone();
    let done = responses
        .values()
        .filter(|status| matches!(status, CallStatus::Done(_)))
        .count();
    println!(
        "\nBot #0 calls `uptime` on all members: {done} responses after {:.2} s, including:",
        seconds(clock, started)
    );
    for (bot, status) in responses.iter().take(3) {
        if let CallStatus::Done(result) = status {
            println!(
                "  {}: {}",
                bot.short(),
                ciborium::from_reader::<String, _>(&result[..])?
            );
        }
    }
    if done < survivors.len() {
        Err("the command failed on some bots".into())
    } else {
        Ok(())
    }
}

/// Publishes `posts` posts from the bots in round-robin order, and returns their ids.
async fn post(all: &[Bot], posts: usize, round: usize, interval: Duration) -> Result<Vec<PostId>> {
    let mut ids = Vec::new();
    for number in 0..posts {
        let text = format!("post {number} of round {round}");
        let bot = &all[number % all.len()];
        ids.push(
            bot.with_node(move |node, now| node.publish(now, text.as_bytes()))
                .await??,
        );
        tokio::time::sleep(interval).await;
    }
    Ok(ids)
}

fn seconds(clock: HostClock, since: Instant) -> f64 {
    clock.now().since(since).as_secs_f64()
}

/// Polls `condition` until it is true, and fails with `description` after [`SHORT_TIMEOUT`].
async fn wait_until(description: &str, mut condition: impl AsyncFnMut() -> Result<bool>) -> Result {
    let end = tokio::time::Instant::now() + SHORT_TIMEOUT;
    while !condition().await? {
        if tokio::time::Instant::now() > end {
            return Err(
                format!("timed out after {SHORT_TIMEOUT:?} waiting until {description}").into(),
            );
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
