//! A community finds itself: bots that know one address each come to know everybody, run a command
//! on all, and go on posting while a share of them dies at once. Real nodes on real sockets; every
//! line is printed once it has happened and was checked.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use interbot::protocol::overlay::{Role, Topology};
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

/// How long anything may take on a busy machine.
const SHORT_TIMEOUT: Duration = Duration::from_secs(120);
/// How often somebody posts, and for how long before and after the blow.
const POST_INTERVAL: Duration = Duration::from_millis(100);
const POSTS: usize = 60;
/// Rows of a table that are shown.
const MAX_TABLE_ROWS: usize = 6;

type Command = Box<dyn FnOnce(&mut Node, Instant) + Send>;

/// What a bot's application was told.
#[derive(Default)]
struct Received {
    posts: BTreeMap<PostId, u32>,
    responses: BTreeMap<BotId, CallStatus>,
}

struct Bot {
    id: BotId,
    commands: mpsc::Sender<Command>,
    task: JoinHandle<()>,
    received: Arc<Mutex<Received>>,
}

impl Bot {
    fn received(&self) -> MutexGuard<'_, Received> {
        self.received.lock().expect("nothing panics while it notes")
    }

    async fn with_node<T: Send + 'static>(
        &self,
        description: impl FnOnce(&mut Node, Instant) -> T + Send + 'static,
    ) -> Result<T> {
        let (result_tx, result_rx) = oneshot::channel();
        let command =
            Box::new(move |node: &mut Node, now| drop(result_tx.send(description(node, now))));
        self.commands
            .send(command)
            .await
            .map_err(|_| "a bot has stopped")?;
        Ok(result_rx.await?)
    }
}

/// Tells the story.
///
/// # Errors
/// What did not go as it should.
pub(crate) async fn run(seed: u64, no_tls: bool, bots: usize, kill_percent: u8) -> Result {
    let clock = HostClock::start();
    let mut all = start(seed, no_tls, bots, clock)?;
    println!("{bots} bots on loopback; each knows the address of #0 and no other.");
    let started = clock.now();
    wait_until("everybody knows everybody", async || {
        let mut known = Vec::new();
        for bot in &all {
            known.push(bot.with_node(|node, _| node.heads().iter().count()).await?);
        }
        Ok(known.iter().all(|known| *known == bots))
    })
    .await?;
    println!(
        "After {:.1} s everybody has heard of everybody. What #1 knows:",
        seconds(clock, started)
    );
    show_heads(&all[1]).await?;
    show_tree(&all).await?;
    call_all(&all, clock).await?;

    let mut posts = post(&all, POSTS, 0, POST_INTERVAL).await?;
    let victims = bots * usize::from(kill_percent) / 100;
    // By lot, but not the one that posts first after it.
    let mut order: Vec<usize> = (1..bots).collect();
    order.sort_by_key(|index| Sha256::digest(format!("{seed} dies {index}")).to_vec());
    let victims: BTreeSet<usize> = order.into_iter().take(victims).collect();
    // These are under way when it happens.
    posts.extend(post(&all, bots, 1, Duration::ZERO).await?);
    for index in &victims {
        all[*index].task.abort();
    }
    let crashed_at = clock.now();
    println!(
        "\n{} of {bots} bots die at once, in the middle of a sentence; the others go on.",
        victims.len()
    );
    let mut index = 0;
    all.retain(|_| {
        index += 1;
        !victims.contains(&(index - 1))
    });
    let more = post(&all, POSTS, 2, POST_INTERVAL).await?;
    let posts: BTreeSet<PostId> = posts.into_iter().chain(more).collect();
    let survivors: BTreeSet<BotId> = all.iter().map(|bot| bot.id).collect();
    // What one of the dead said counts as soon as a survivor has it.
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
    let converged = wait_until("every post is everywhere", async || Ok(lost() == 0)).await;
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
        "{} posts that {} survivors said or heard: {} lost, {duplicates} handed over twice, {:.1} s after the blow.",
        posts.len(),
        all.len(),
        lost(),
        seconds(clock, crashed_at)
    );
    converged?;
    if duplicates > 0 {
        return Err("a post was handed over twice".into());
    }
    show_tree(&all).await?;
    call_all(&all, clock).await?;
    println!("\nNobody told any of them what to do.");
    Ok(())
}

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
        node.register_command(clock.now(), uptime.clone(), "for how long the bot has run")?;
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
        let (received, note) = (
            Arc::<Mutex<Received>>::default(),
            |received: &Mutex<Received>, node: &mut Node, now, event| {
                on_event(
                    &mut received.lock().expect("nothing panics while it notes"),
                    node,
                    now,
                    event,
                );
            },
        );
        let notes = received.clone();
        let task = tokio::spawn(async move {
            let mut host = Host::new(node, clock, tls, MemoryStore::default());
            host.is_local = true;
            let on_event = |node: &mut Node, now: Instant, event: Event, _| {
                note(&notes, node, now, event);
                Then::GoOn
            };
            let on_command = |node: &mut Node, now, command: Command| {
                command(node, now);
                Then::GoOn
            };
            host.run(Some(listener), receiver, on_event, on_command)
                .await
                .expect("its records are in memory");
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

fn on_event(received: &mut Received, node: &mut Node, now: Instant, event: Event) {
    match event {
        Event::Post { post, .. } => *received.posts.entry(post.id()).or_default() += 1,
        Event::Command(event) => match *event {
            CommandEvent::Invocation(invocation) => {
                let seconds = format!("{:.1} s", now.as_nanos() as f64 / 1e9);
                let mut result = Vec::new();
                ciborium::into_writer(&seconds, &mut result).expect("a vector takes all");
                // It was begun just now.
                let _ = node.respond(now, &invocation.id, HandlerResult::Done(result.into()));
            }
            CommandEvent::Status {
                from,
                status: status,
                ..
            } if status.is_final() => {
                received.responses.insert(from, status);
            }
            _ => {}
        },
        _ => {}
    }
}

/// What one bot knows of the others.
async fn show_heads(bot: &Bot) -> Result {
    let rows = bot.with_node(|node, _| node.heads().iter().collect::<Vec<_>>());
    let rows = rows.await?;
    println!("  {:<14}{:>8}{:>7}{:>8}", "member", "age", "hops", "slots");
    for entry in rows.iter().take(MAX_TABLE_ROWS) {
        let (age, free) = (entry.age.as_secs(), entry.head.state().free_slots);
        println!(
            "  {:<14}{:>6} s{:>7}{:>8}",
            entry.head.author().short(),
            age,
            entry.hops,
            free
        );
    }
    println!("  … and {} more", rows.len().saturating_sub(MAX_TABLE_ROWS));
    Ok(())
}

/// Who hangs on whom.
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
    println!("The tree, with {standby_links} spare links beside it:");
    for root in children.get(&None).into_iter().flatten() {
        println!("  {}", root.short());
        draw(&children, *root, "  ");
    }
    Ok(())
}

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

async fn call_all(all: &[Bot], clock: HostClock) -> Result {
    let started = clock.now();
    all[0].received().responses.clear();
    let name = CommandName::new("uptime")?;
    all[0]
        .with_node(move |node, now| {
            node.call(now, CallRequest::new(CallTarget::All, name, &[0xf6][..]))
        })
        .await??;
    let survivors: BTreeSet<BotId> = all[1..].iter().map(|bot| bot.id).collect();
    wait_until("everybody answered", async || {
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
        "\n#0 calls `uptime` on all: {done} answers after {:.2} s.",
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
        Err("not everybody ran it".into())
    } else {
        Ok(())
    }
}

/// Lets one after the other post.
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

async fn wait_until(description: &str, mut condition: impl AsyncFnMut() -> Result<bool>) -> Result {
    let end = tokio::time::Instant::now() + SHORT_TIMEOUT;
    while !condition().await? {
        if tokio::time::Instant::now() > end {
            return Err(format!("waited {SHORT_TIMEOUT:?} until {description}").into());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
