//! A community at work, in one process: bots link up over real sockets as a tree, one of them
//! publishes a text line by line, and all others get every line, once and in order.

mod report;
mod tree;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clap::Args;
use interbot::node::PublishError;
use interbot::protocol::broadcast::MAX_POST_BODY;
use interbot::protocol::link::Capabilities;
use interbot::{
    BotId, CloseCode, CloseReason, CommunityId, Config, Event, Identity, Instant, Node,
};
use interbot_host::{self as host, Host, HostClock, MemoryStore, Then, Tls};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::CliError;
use report::{Board, ProgressPrinter};
use tree::TreeShape;

/// How long the links may take to open.
const LINK_UP: Duration = Duration::from_secs(120);
/// How long nothing may arrive before what is missing counts as lost.
const QUIET: Duration = Duration::from_secs(60);
/// Posts under way: more would only wait in queues, and on a busy machine for so long that bots
/// look stalled to each other.
const IN_FLIGHT: u64 = 128;
/// How often the author hears how far the others are.
const PACE: Duration = Duration::from_millis(1);
/// How long to listen for duplicates once everything is there.
const AFTERMATH: Duration = Duration::from_millis(300);

#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Bots to start, one of them client-only.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(2..))]
    bots: u16,
    /// Posts to publish: the feed's lines over and over; without it each line once.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    posts: Option<u32>,
    /// Text to publish, line by line; `-` reads standard input, without it a text that comes with
    /// the program.
    #[arg(long)]
    feed: Option<PathBuf>,
    /// Bare TCP, no TLS underneath.
    #[arg(long)]
    plain: bool,
    /// Fixes keys and tree (not timing).
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// One JSON object on the last line of standard output; all else goes to standard error.
    #[arg(long)]
    json: bool,
}

/// Runs the whole story.
pub(crate) fn run(args: &DemoArgs) -> Result<(), CliError> {
    let lines = read_feed(args).map_err(CliError::Input)?;
    let runtime =
        tokio::runtime::Runtime::new().map_err(|error| CliError::System(error.to_string()))?;
    match runtime.block_on(community(args, lines)) {
        Ok(true) => Ok(()),
        Ok(false) => Err(CliError::System(
            "the posts did not arrive as they should: the table says where".to_string(),
        )),
        Err(error) => Err(CliError::System(error.to_string())),
    }
}

fn read_feed(args: &DemoArgs) -> Result<Vec<Vec<u8>>, String> {
    let text = match &args.feed {
        None => Ok(include_bytes!("feed.txt").to_vec()),
        Some(path) if path.as_os_str() == "-" => {
            let mut text = Vec::new();
            std::io::Read::read_to_end(&mut std::io::stdin(), &mut text).map(|_| text)
        }
        Some(path) => std::fs::read(path),
    };
    let text =
        text.map_err(|error| format!("the feed cannot be read: {error}; name a text file"))?;
    let mut lines: Vec<Vec<u8>> = text
        .split(|byte| *byte == b'\n')
        .map(<[u8]>::to_vec)
        .collect();
    // What follows the last line break is no line.
    lines.pop_if(|last| last.is_empty());
    if lines.is_empty() {
        return Err("the feed has no lines: give a text with at least one".to_string());
    }
    if let Some(at) = lines.iter().position(|line| line.len() > MAX_POST_BODY) {
        return Err(format!(
            "line {} of the feed has more than {MAX_POST_BODY} bytes: split it",
            at + 1
        ));
    }
    Ok(lines)
}

#[derive(Clone, Copy)]
enum AuthorCommand {
    /// The author publishes up to this post.
    Publish(u64),
    End,
}

async fn community(
    args: &DemoArgs,
    lines: Vec<Vec<u8>>,
) -> Result<bool, Box<dyn std::error::Error>> {
    let posts = args.posts.unwrap_or(u32::try_from(lines.len())?);
    let count = usize::from(args.bots);
    let tree = TreeShape::new(count, args.seed);
    let identities: Vec<Identity> = (0..count)
        .map(|at| Identity::from_seed(tree.key(at)))
        .collect();
    let ids: Vec<BotId> = identities.iter().map(Identity::id).collect();
    let author = ids[tree.author];
    let clock = HostClock::start();
    let lines = Arc::new(lines);
    let board = Arc::new(Board::new(count, posts, clock));
    let mut progress = ProgressPrinter::new(args.json);
    progress.say(&tree.to_string());

    let mut listeners = Vec::new();
    for at in 0..count {
        let listener = (!tree.is_client_only(at))
            .then(|| host::listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))))
            .transpose()
            .map_err(|error| format!("cannot listen on loopback: {error}"))?;
        listeners.push(listener);
    }
    let addresses: Vec<Option<SocketAddr>> = listeners
        .iter()
        .map(|l| l.as_ref().map(TcpListener::local_addr).transpose())
        .collect::<Result<_, _>>()?;

    let mut bots = Vec::new();
    for (at, (identity, listener)) in identities.iter().zip(listeners).enumerate() {
        let mut config = Config::new(
            CommunityId::from_name("demo"),
            ids.clone(),
            host::wall_clock(),
        );
        config.prefer_aes = host::has_aes();
        if tree.is_client_only(at) {
            config.capabilities = Capabilities::CLIENT_ONLY;
        }
        let mut node = Node::new(config, identity, host::random_seed(), clock.now());
        if let Some(parent) = tree.parents[at] {
            let address = addresses[parent].ok_or("a client-only bot has no children")?;
            node.dial(clock.now(), ids[parent], address.to_string())?;
        }
        let tls = if args.plain { None } else { Some(Tls::new()) };
        let (commands, receiver) = mpsc::channel(4);
        let (board, feed) = (
            board.clone(),
            Mutex::new(Feed {
                lines: lines.clone(),
                next: 1,
                allowed: 0,
            }),
        );
        let task = tokio::spawn(async move {
            let mut host = Host::new(node, clock, tls, MemoryStore::default());
            let feed = &feed;
            let on_event = |node: &mut Node, now: Instant, event: Event, _| {
                match event {
                    Event::LinkUp { .. } => board.links(at, node),
                    Event::LinkDown { peer, reason, .. } => {
                        board.links(at, node);
                        let expected = reason == CloseReason::Local(CloseCode::GoingAway)
                            || matches!(
                                reason,
                                CloseReason::Peer {
                                    code: CloseCode::GoingAway,
                                    ..
                                }
                            );
                        if !expected {
                            eprintln!("#{at}: link with {peer:?} closed: {reason}");
                        }
                    }
                    Event::Post { post, .. } => {
                        let id = post.id();
                        let genuine =
                            id.author == author && lock(feed).line(id.seq) == &post.body()[..];
                        board.delivered(at, id.seq, now, genuine);
                    }
                    Event::PublishReady => lock(feed).publish(node, now, &board),
                    _ => {}
                }
                Then::GoOn
            };
            let on_command = |node: &mut Node, now: Instant, command: AuthorCommand| match command {
                AuthorCommand::Publish(upto) => {
                    lock(feed).allowed = upto;
                    lock(feed).publish(node, now, &board);
                    Then::GoOn
                }
                AuthorCommand::End => Then::Stop,
            };
            host.run(listener, receiver, on_event, on_command)
                .await
                .expect("its records are in memory");
            host.node.stats()
        });
        bots.push((commands, task));
    }

    let links = count as u64 - 1;
    let is_linked = progress
        .until(LINK_UP, "links", links, || board.open_links() as u64)
        .await;
    if !is_linked {
        // Each link is two sockets in this one process.
        let advice = "with many bots let the process have more of them: `ulimit -n`";
        return Err(format!(
            "only {} of {links} links opened in {LINK_UP:?}; {advice}",
            board.open_links()
        )
        .into());
    }
    progress.say(&format!(
        "{links} links open after {:.0} ms",
        clock.now().as_nanos() as f64 / 1e6
    ));
    tokio::spawn(pace(
        bots[tree.author].0.clone(),
        board.clone(),
        tree.author,
        u64::from(posts),
    ));
    progress
        .until(QUIET, "posts that arrive", u64::from(posts) * links, || {
            board.total()
        })
        .await;
    tokio::time::sleep(AFTERMATH).await;
    let open_links = board.open_links();
    for (commands, _) in &bots {
        commands.send(AuthorCommand::End).await?;
    }
    let mut stats = Vec::new();
    for (_, task) in bots {
        stats.push(task.await?);
    }
    let report = board.report(&tree, &stats, open_links);
    report.print(&tree, &ids, args.json)?;
    Ok(report.is_complete())
}

/// Lets the author publish as fast as the slowest bot keeps up.
async fn pace(author: mpsc::Sender<AuthorCommand>, board: Arc<Board>, at: usize, posts: u64) {
    let mut allowed = 0;
    while allowed < posts {
        let upto = posts.min(board.slowest(at) + IN_FLIGHT);
        if upto > allowed && author.send(AuthorCommand::Publish(upto)).await.is_err() {
            return;
        }
        allowed = upto;
        tokio::time::sleep(PACE).await;
    }
}

fn lock(feed: &Mutex<Feed>) -> MutexGuard<'_, Feed> {
    feed.lock().expect("nothing panics while it holds the feed")
}

/// What the author publishes, and everybody else compares with.
struct Feed {
    lines: Arc<Vec<Vec<u8>>>,
    /// The number of the next post.
    next: u64,
    /// The last post that may go out now.
    allowed: u64,
}

impl Feed {
    /// The line of a post, by its number from 1.
    fn line(&self, seq: u64) -> &[u8] {
        let at = usize::try_from(seq.wrapping_sub(1)).unwrap_or(usize::MAX);
        &self.lines[at % self.lines.len()]
    }

    /// Publishes what may go out, until the node asks to wait; it says when to go on.
    fn publish(&mut self, node: &mut Node, now: Instant, board: &Board) {
        while self.next <= self.allowed {
            match node.publish(now, self.line(self.next)) {
                Ok(id) => board.published(id.seq, now),
                Err(PublishError::Busy) => return,
                Err(error) => unreachable!("the feed's lines were checked: {error}"),
            }
            self.next += 1;
        }
    }
}
