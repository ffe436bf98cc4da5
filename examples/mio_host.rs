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
use interbot::{Action, DialAddress, Input, LinkId, Node, Options, Output, Start};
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
    let dir = DataDir::open_or_create(dir)?;
    let clock = Clock::start();
    let mut storage = dir.storage()?;

    // The thread sleeps in one place, which both the sockets and the application can interrupt.
    let mut poll = Poll::new()?;
    let mut listener = TcpListener::bind(at)?;
    let local = listener.local_addr()?;
    let registry = poll.registry().try_clone()?;
    registry.register(&mut listener, ANY, Interest::READABLE)?;
    let waker = Waker::from(Arc::new(Interrupt(mio::Waker::new(&registry, ANY)?)));
    let mut cx = Context::from_waker(&waker);
    let mut events = Events::with_capacity(64);
    let mut streams = TlsStreams::new(TlsConfig::generate()?);

    // The node resumes from the stored items, if there are any.
    let advertised = Vec::from_iter(reachable_address(local).map(|at| format!("tcp://{at}")));
    options.addresses.clone_from(&advertised);
    let items = storage.load()?;
    let mut node = Node::open(options, dir.identity(), random_seed(), clock.now(), items)?;
    let (bot, mut driver) = client::channel(&node);
    app(bot);

    'running: loop {
        // 1. Give the node its inputs. mio reports only changes of readiness, so a source that has
        // made progress may have more, and will not say so. `is_busy` asks for another pass.
        let now = clock.now();
        while let Ok((socket, _)) = listener.accept() {
            streams.accept(register(&registry, socket)?)?;
        }
        let mut is_busy = driver.poll_requests(&mut cx, &mut node, now).is_ready();
        is_busy |= streams.poll(&mut node, now);
        // An early timeout is harmless, so there is no need to check the deadline.
        node.handle(now, Input::Timeout)?;

        // 2. Execute all the actions that these inputs have caused.
        let mut batch = StorageBatch::default();
        let wake_at = loop {
            let action = match node.poll() {
                Output::Do(action) => action,
                Output::Idle { wake_at } => break wake_at,
            };
            is_busy = true;
            match action {
                Action::Dial {
                    link, addresses, ..
                } => {
                    let filter =
                        |is_untrusted| AddressFilter::for_dial(is_untrusted, &[local], &advertised);
                    if let Some(failure) = dial(&registry, &mut streams, link, addresses, filter)? {
                        node.handle(now, failure)?;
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

        // 3. Access the disk once for the whole pass. The results release the actions that had to
        // wait for durability, which the next pass executes.
        for input in batch.execute(&mut storage)? {
            node.handle(clock.now(), input)?;
            is_busy = true;
        }

        // 4. Sleep until a socket, the application or the node's deadline needs attention.
        let timeout = if is_busy {
            Some(Duration::ZERO)
        } else {
            wake_at.map(|deadline| clock.until(deadline))
        };
        // An error is an interruption by a signal.
        let _ = poll.poll(&mut events, timeout);
    }

    // Closing the driver tells the application that the bot has stopped. It may start the bot again
    // at once, so the directory's lock and the port must be free by then.
    drop((dir, storage, listener));
    driver.close(Ok(()));
    Ok(())
}

/// Starts connecting `link` to one of `addresses`. If that fails at once, returns the input that
/// tells the node why. `filter` receives whether the chosen address is untrusted.
fn dial(
    registry: &Registry,
    streams: &mut TlsStreams<TcpStream>,
    link: LinkId,
    mut addresses: Vec<DialAddress>,
    filter: impl FnOnce(bool) -> AddressFilter,
) -> Result<Option<Input>> {
    addresses.retain(|one| Address::from_str(&one.address).is_ok_and(|url| url.scheme() == "tcp"));
    if addresses.is_empty() {
        let cause = "this bot dials only tcp:// addresses".into();
        return Ok(Some(Input::Unsupported(link, cause)));
    }

    let chosen = choose(&addresses);
    let address = &chosen.address;
    match connect(registry, address, filter(chosen.is_untrusted)) {
        Ok(socket) => {
            streams.connect(link, address, socket)?;
            Ok(None)
        }
        Err(error) => Ok(Some(Input::Failed(link, format!("{address}: {error}")))),
    }
}

/// Opens a socket. The filter applies after the lookup, since a name from a peer can resolve to
/// any address.
fn connect(registry: &Registry, address: &str, filter: AddressFilter) -> Result<TcpStream> {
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
    let args = Vec::from_iter(std::env::args());
    let mut options = Options::default();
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
