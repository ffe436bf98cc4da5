//! A member on `mio`, without tokio, that can create, join and resume. Its TLS and durable storage
//! are parts of `interbot-host` that need no runtime.
//!
//! ```sh
//! cargo run --example mio_host -- DIR IP:PORT [INVITATION]
//! ```
//!
//! For brevity, it blocks on the disk and on name lookups, does not pace TLS handshakes, and does
//! not handle signals. The host guide in the manual has a checklist.

use std::net::{SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use interbot::client::{self, Bot};
use interbot::{Action, DialAddress, Input, Node, Options, Output, Start};
use interbot_host::{
    Address, AddressFilter, Clock, DataDir, Storage, StorageBatch, TlsConfig, TlsStreams,
    random_seed, reachable_address,
};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Registry, Token};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Every wake-up polls all sources, so they share a token.
const ANY: Token = Token(0);

/// Interrupts `Poll::poll` when the application makes a request.
struct Interrupt(mio::Waker);

impl Wake for Interrupt {
    fn wake(self: Arc<Self>) {
        let _ = self.0.wake();
    }
}

/// Runs a bot until it stops. `app` receives its handle.
pub(crate) fn run(
    dir: &str,
    at: SocketAddr,
    mut options: Options,
    app: impl FnOnce(Bot),
) -> Result {
    let (dir, clock, mut poll) = (DataDir::open_or_create(dir)?, Clock::start(), Poll::new()?);
    let (mut storage, mut listener) = (dir.storage()?, TcpListener::bind(at)?);
    let (local, registry) = (listener.local_addr()?, poll.registry().try_clone()?);
    registry.register(&mut listener, ANY, Interest::READABLE)?;
    let waker = Waker::from(Arc::new(Interrupt(mio::Waker::new(&registry, ANY)?)));
    let (mut cx, mut events) = (Context::from_waker(&waker), Events::with_capacity(64));
    let mut streams = TlsStreams::new(TlsConfig::generate()?);

    let advertised = Vec::from_iter(reachable_address(local).map(|at| format!("tcp://{at}")));
    options.addresses.clone_from(&advertised);
    let items = storage.load()?;
    let mut node = Node::open(options, dir.identity(), random_seed(), clock.now(), items)?;
    let (bot, mut driver) = client::channel(&node);
    app(bot);

    'running: loop {
        let now = clock.now();
        while let Ok((socket, _)) = listener.accept() {
            streams.accept(register(&registry, socket)?)?;
        }
        let mut is_busy = driver.poll_requests(&mut cx, &mut node, now).is_ready();
        is_busy |= streams.poll(&mut node, now);
        node.handle(now, Input::Timeout)?;

        let mut batch = StorageBatch::default();
        let wake_at = loop {
            let action = match node.poll() {
                Output::Do(action) => action,
                Output::Idle { wake_at } => break wake_at,
            };
            is_busy = true;
            match action {
                Action::Dial {
                    link,
                    mut addresses,
                    ..
                } => {
                    let is_tcp = |one: &DialAddress| {
                        Address::from_str(&one.address).is_ok_and(|url| url.scheme() == "tcp")
                    };
                    addresses.retain(is_tcp);
                    if addresses.is_empty() {
                        let cause = "this bot dials only tcp:// addresses".into();
                        node.handle(now, Input::Unsupported(link, cause))?;
                        continue;
                    }
                    let DialAddress {
                        address,
                        is_untrusted,
                        ..
                    } = choose(&addresses);
                    let filter = AddressFilter::for_dial(*is_untrusted, &[local], &advertised);
                    match dial(&registry, address, filter) {
                        Ok(socket) => streams.connect(link, address, socket)?,
                        Err(e) => {
                            node.handle(now, Input::Failed(link, format!("{address}: {e}")))?
                        }
                    }
                }
                Action::Send { link, bytes } => streams.send(link, &bytes),
                Action::PauseReading { link } => streams.pause(link),
                Action::ResumeReading { link } => streams.resume(link),
                Action::CloseLink { link } => streams.close(link),
                Action::Persist { id, item } => batch.persist(id, item),
                Action::Load { key } => batch.load(key),
                Action::Respond { id, result } => driver.respond(id, result),
                Action::Deliver {
                    subscription,
                    event,
                } => driver.deliver(subscription, event),
                Action::Stopped => break 'running,
            }
        };
        for input in batch.execute(&mut storage)? {
            node.handle(clock.now(), input)?;
            is_busy = true;
        }
        let idle_time = wake_at.map(|deadline| clock.until(deadline));
        // An error is an interruption by a signal.
        let _ = poll.poll(&mut events, is_busy.then_some(Duration::ZERO).or(idle_time));
    }
    drop((dir, storage, listener));
    driver.close(Ok(()));
    Ok(())
}

fn dial(registry: &Registry, address: &str, filter: AddressFilter) -> Result<TcpStream> {
    let name = address.parse::<Address>()?.lookup_name()?;
    let candidates = filter.select(name.to_socket_addrs()?)?;
    register(registry, TcpStream::connect(*choose(&candidates))?)
}

/// Picks one at random. The node retries, so all are tried eventually.
fn choose<T>(all: &[T]) -> &T {
    &all[usize::from(random_seed()[0]) % all.len()]
}

fn register(registry: &Registry, mut socket: TcpStream) -> Result<TcpStream> {
    // This fails only on a socket that is already broken, which its first read reports.
    let _ = socket.set_nodelay(true);
    registry.register(&mut socket, ANY, Interest::READABLE | Interest::WRITABLE)?;
    Ok(socket)
}

/// The application. It would run unchanged on tokio or in the simulator.
async fn app(bot: Bot) -> Result {
    bot.ready().await?;
    let starts = bot.counter("starts").add("all", 1).await?;
    println!(
        "start {starts}; invitation: {:?}",
        bot.invite().await.map(|it| it.invitation)
    );
    let mut events = bot.events();
    while let Some(event) = events.next().await {
        println!("{event:?}");
    }
    Ok(())
}

fn main() -> Result {
    let (args, mut options) = (Vec::from_iter(std::env::args()), Options::default());
    options.start = match &args[..] {
        [_, _, _] => Start::Create {
            rules: Default::default(),
            description: String::new(),
        },
        [_, _, _, text] => Start::Join {
            invitation: Box::new(text.parse()?),
            reason: String::new(),
        },
        _ => return Err("usage: mio_host DIR IP:PORT [INVITATION]".into()),
    };
    run(&args[1], args[2].parse()?, options, |bot| {
        let app = app(bot.clone());
        bot.spawn(async { app.await.unwrap_or_else(|error| eprintln!("{error}")) });
    })
}
