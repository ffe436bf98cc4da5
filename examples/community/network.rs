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

use crate::cast::Done;

/// How long anything may take on a busy machine.
const SOON: Duration = Duration::from_secs(120);
/// How often somebody posts, and for how long before and after the blow.
const PACE: Duration = Duration::from_millis(100);
const POSTS: usize = 60;
/// Rows of a table that are shown.
const SHOWN: usize = 6;

type Command = Box<dyn FnOnce(&mut Node, Instant) + Send>;

/// What a bot's application was told.
#[derive(Default)]
struct Told {
    posts: BTreeMap<PostId, u32>,
    answers: BTreeMap<BotId, CallStatus>,
}

struct Bot {
    id: BotId,
    commands: mpsc::Sender<Command>,
    task: JoinHandle<()>,
    told: Arc<Mutex<Told>>,
}

impl Bot {
    fn told(&self) -> MutexGuard<'_, Told> {
        self.told.lock().expect("nothing panics while it notes")
    }

    async fn with<T: Send + 'static>(
        &self,
        what: impl FnOnce(&mut Node, Instant) -> T + Send + 'static,
    ) -> Done<T> {
        let (answer, answered) = oneshot::channel();
        let command = Box::new(move |node: &mut Node, now| drop(answer.send(what(node, now))));
        self.commands
            .send(command)
            .await
            .map_err(|_| "a bot has stopped")?;
        Ok(answered.await?)
    }
}

/// Tells the story.
///
/// # Errors
/// What did not go as it should.
pub(crate) async fn run(seed: u64, is_plain: bool, bots: usize, kill_percent: u8) -> Done {
    let clock = HostClock::start();
    let mut all = start(seed, is_plain, bots, clock)?;
    println!("{bots} bots on loopback; each knows the address of #0 and no other.");
    let began = clock.now();
    until("everybody knows everybody", async || {
        let mut known = Vec::new();
        for bot in &all {
            known.push(bot.with(|node, _| node.heads().iter().count()).await?);
        }
        Ok(known.iter().all(|known| *known == bots))
    })
    .await?;
    println!(
        "After {:.1} s everybody has heard of everybody. What #1 knows:",
        seconds(clock, began)
    );
    show_heads(&all[1]).await?;
    show_tree(&all).await?;
    call_all(&all, clock).await?;

    let mut posts = post(&all, POSTS, 0, PACE).await?;
    let gone = bots * usize::from(kill_percent) / 100;
    // By lot, but not the one that posts first after it.
    let mut order: Vec<usize> = (1..bots).collect();
    order.sort_by_key(|at| Sha256::digest(format!("{seed} dies {at}")).to_vec());
    let gone: BTreeSet<usize> = order.into_iter().take(gone).collect();
    // These are under way when it happens.
    posts.extend(post(&all, bots, 1, Duration::ZERO).await?);
    for at in &gone {
        all[*at].task.abort();
    }
    let blow = clock.now();
    println!(
        "\n{} of {bots} bots die at once, in the middle of a sentence; the others go on.",
        gone.len()
    );
    let mut at = 0;
    all.retain(|_| {
        at += 1;
        !gone.contains(&(at - 1))
    });
    let more = post(&all, POSTS, 2, PACE).await?;
    let posts: BTreeSet<PostId> = posts.into_iter().chain(more).collect();
    let living: BTreeSet<BotId> = all.iter().map(|bot| bot.id).collect();
    // What one of the dead said counts as soon as a survivor has it.
    let has = |post: &PostId| {
        living.contains(&post.author) || all.iter().any(|bot| bot.told().posts.contains_key(post))
    };
    let posts: Vec<PostId> = posts.into_iter().filter(has).collect();
    let lost = || -> usize {
        let lacks = |bot: &Bot, post: &PostId| {
            post.author != bot.id && !bot.told().posts.contains_key(post)
        };
        all.iter()
            .map(|bot| posts.iter().filter(|post| lacks(bot, post)).count())
            .sum()
    };
    let healed = until("every post is everywhere", async || Ok(lost() == 0)).await;
    let twice: usize = all
        .iter()
        .map(|bot| {
            bot.told()
                .posts
                .values()
                .filter(|times| **times > 1)
                .count()
        })
        .sum();
    println!(
        "{} posts that {} survivors said or heard: {} lost, {twice} handed over twice, {:.1} s after the blow.",
        posts.len(),
        all.len(),
        lost(),
        seconds(clock, blow)
    );
    healed?;
    if twice > 0 {
        return Err("a post was handed over twice".into());
    }
    show_tree(&all).await?;
    call_all(&all, clock).await?;
    println!("\nNobody told any of them what to do.");
    Ok(())
}

fn start(seed: u64, is_plain: bool, bots: usize, clock: HostClock) -> Done<Vec<Bot>> {
    let identity =
        |at: usize| Identity::from_seed(Sha256::digest(format!("network {seed} {at}")).into());
    let identities: Vec<Identity> = (0..bots).map(identity).collect();
    let ids: Vec<BotId> = identities.iter().map(Identity::id).collect();
    let mut first = None;
    let mut all = Vec::new();
    for (identity, id) in identities.iter().zip(&ids) {
        let listener = host::listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        let address = listener.local_addr()?.to_string();
        let card = BotInfo::new("the community example", [address.clone()]);
        let wanted = OverlayConfig::new(Topology::Hub, Some(address.clone()), 4);
        let mut config = Config::new(
            CommunityId::from_name("example network"),
            ids.clone(),
            wall_clock(),
        )
        .with_info(&card)?
        .with_overlay(wanted);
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
        let tls = if is_plain { None } else { Some(Tls::new()) };
        let (commands, receiver) = mpsc::channel::<Command>(16);
        let (told, note) = (
            Arc::<Mutex<Told>>::default(),
            |told: &Mutex<Told>, node: &mut Node, now, event| {
                on_event(
                    &mut told.lock().expect("nothing panics while it notes"),
                    node,
                    now,
                    event,
                );
            },
        );
        let notes = told.clone();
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
            told,
        });
    }
    Ok(all)
}

fn on_event(told: &mut Told, node: &mut Node, now: Instant, event: Event) {
    match event {
        Event::Post { post, .. } => *told.posts.entry(post.id()).or_default() += 1,
        Event::Command(event) => match *event {
            CommandEvent::Invocation(run) => {
                let seconds = format!("{:.1} s", now.as_nanos() as f64 / 1e9);
                let mut result = Vec::new();
                ciborium::into_writer(&seconds, &mut result).expect("a vector takes all");
                // It was begun just now.
                let _ = node.respond(now, &run.id, HandlerResult::Done(result.into()));
            }
            CommandEvent::Status {
                from,
                status: answer,
                ..
            } if answer.is_final() => {
                told.answers.insert(from, answer);
            }
            _ => {}
        },
        _ => {}
    }
}

/// What one bot knows of the others.
async fn show_heads(bot: &Bot) -> Done {
    let rows = bot.with(|node, _| node.heads().iter().collect::<Vec<_>>());
    let rows = rows.await?;
    println!("  {:<14}{:>8}{:>7}{:>8}", "member", "age", "hops", "slots");
    for seen in rows.iter().take(SHOWN) {
        let (age, free) = (seen.age.as_secs(), seen.head.state().free_slots);
        println!(
            "  {:<14}{:>6} s{:>7}{:>8}",
            seen.head.author().short(),
            age,
            seen.hops,
            free
        );
    }
    println!("  … and {} more", rows.len().saturating_sub(SHOWN));
    Ok(())
}

/// Who hangs on whom.
async fn show_tree(all: &[Bot]) -> Done {
    let (mut children, mut spares) = (BTreeMap::<Option<BotId>, Vec<BotId>>::new(), 0);
    for bot in all {
        let neighbours = bot.with(|node, _| {
            let neighbours = node.overlay()?;
            let spares = neighbours
                .iter()
                .filter(|neighbour| neighbour.role == Role::Standby);
            Some((neighbours.parent(), spares.count()))
        });
        let (parent, more) = neighbours.await?.unwrap_or_default();
        children.entry(parent).or_default().push(bot.id);
        spares += more;
    }
    println!("The tree, with {spares} spare links beside it:");
    for root in children.get(&None).into_iter().flatten() {
        println!("  {}", root.short());
        draw(&children, *root, "  ");
    }
    Ok(())
}

fn draw(children: &BTreeMap<Option<BotId>, Vec<BotId>>, parent: BotId, before: &str) {
    let below = children.get(&Some(parent)).map_or(&[][..], Vec::as_slice);
    for (at, child) in below.iter().enumerate() {
        let (branch, beside) = if at + 1 == below.len() {
            ("└─", "   ")
        } else {
            ("├─", "│  ")
        };
        println!("{before}{branch} {}", child.short());
        draw(children, *child, &format!("{before}{beside}"));
    }
}

async fn call_all(all: &[Bot], clock: HostClock) -> Done {
    let began = clock.now();
    all[0].told().answers.clear();
    let name = CommandName::new("uptime")?;
    all[0]
        .with(move |node, now| node.call(now, CallRequest::new(CallTarget::All, name, &[0xf6][..])))
        .await??;
    let living: BTreeSet<BotId> = all[1..].iter().map(|bot| bot.id).collect();
    until("everybody answered", async || {
        Ok(living
            .iter()
            .all(|bot| all[0].told().answers.contains_key(bot)))
    })
    .await?;
    let answers = all[0].told().answers.clone();
    let done = answers
        .values()
        .filter(|answer| matches!(answer, CallStatus::Done(_)))
        .count();
    println!(
        "\n#0 calls `uptime` on all: {done} answers after {:.2} s.",
        seconds(clock, began)
    );
    for (bot, answer) in answers.iter().take(3) {
        if let CallStatus::Done(result) = answer {
            println!(
                "  {}: {}",
                bot.short(),
                ciborium::from_reader::<String, _>(&result[..])?
            );
        }
    }
    if done < living.len() {
        Err("not everybody ran it".into())
    } else {
        Ok(())
    }
}

/// Lets one after the other post.
async fn post(all: &[Bot], posts: usize, round: usize, pace: Duration) -> Done<Vec<PostId>> {
    let mut made = Vec::new();
    for number in 0..posts {
        let text = format!("post {number} of round {round}");
        let bot = &all[number % all.len()];
        made.push(
            bot.with(move |node, now| node.publish(now, text.as_bytes()))
                .await??,
        );
        tokio::time::sleep(pace).await;
    }
    Ok(made)
}

fn seconds(clock: HostClock, since: Instant) -> f64 {
    clock.now().since(since).as_secs_f64()
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> Done<bool>) -> Done {
    let end = tokio::time::Instant::now() + SOON;
    while !holds().await? {
        if tokio::time::Instant::now() > end {
            return Err(format!("waited {SOON:?} until {what}").into());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
