//! A complete member on `mio`, without tokio: TLS, durable storage, creating, joining and resuming.
//!
//! ```sh
//! cargo run -p interbot-host --example mio_host -- DIR IP:PORT [INVITATION]
//! ```
//!
//! For brevity, it blocks on the disk and on name lookups, and does not pace TLS handshakes. The
//! host guide in the manual lists what a production host adds.

use std::error::Error;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use interbot::client::{self, Bot, Driver};
use interbot::{Action, Input, LinkId, Node, Options, Output, Start};
use interbot_host::{
    AddressFilter, Clock, DataDir, FileStorage, Storage, StreamEvent, TlsConfig, TlsStream,
    random_seed, reachable_address,
};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};

type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Maximum number of inbound connections in their TLS handshake. The oldest makes room.
const MAX_HANDSHAKES: usize = 64;

/// Interrupts `Poll::poll` when the application makes a request.
struct Interrupt(mio::Waker);

impl Wake for Interrupt {
    fn wake(self: Arc<Self>) {
        let _ = self.0.wake();
    }
}

struct Host {
    node: Node,
    driver: Driver,
    clock: Clock,
    storage: FileStorage,
    tls: TlsConfig,
    poll: Poll,
    listener: TcpListener,
    /// An inbound stream has no link until its TLS handshake is complete.
    streams: Vec<(Option<LinkId>, TlsStream<TcpStream>)>,
}

/// Runs a bot until it stops. `app` receives its handle.
pub(crate) fn run(dir: &str, listen: SocketAddr, start: Start, app: impl FnOnce(Bot)) -> Result {
    let (dir, clock, poll) = (DataDir::open_or_create(dir)?, Clock::start(), Poll::new()?);
    let (mut storage, mut listener) = (dir.storage()?, TcpListener::bind(listen)?);
    poll.registry()
        .register(&mut listener, Token(0), Interest::READABLE)?;
    let waker = Waker::from(Arc::new(Interrupt(mio::Waker::new(
        poll.registry(),
        Token(1),
    )?)));

    let mut options = Options::default();
    options.start = start;
    options
        .addresses
        .extend(reachable_address(listener.local_addr()?).map(|at| at.to_string()));
    let node = Node::open(
        options,
        dir.identity(),
        random_seed(),
        clock.now(),
        storage.load()?,
    )?;
    let (bot, driver) = client::channel(&node);
    app(bot);

    let (tls, streams) = (TlsConfig::generate()?, Vec::new());
    let mut host = Host {
        node,
        driver,
        clock,
        storage,
        tls,
        poll,
        listener,
        streams,
    };
    let mut events = Events::with_capacity(64);
    while let Some(timeout) = host.step(&mut Context::from_waker(&waker))? {
        // An error is an interruption by a signal.
        let _ = host.poll.poll(&mut events, Some(timeout));
    }
    drop((dir, host.storage, host.listener));
    host.driver.close(Ok(()));
    Ok(())
}

impl Host {
    /// Handles all sources once. Returns how long to sleep, or `None` if the bot has stopped.
    fn step(&mut self, cx: &mut Context<'_>) -> Result<Option<Duration>> {
        let now = self.clock.now();
        let mut is_busy = self
            .driver
            .poll_requests(cx, &mut self.node, now)
            .is_ready();
        while let Ok((socket, _)) = self.listener.accept() {
            if self
                .streams
                .iter()
                .filter(|(link, _)| link.is_none())
                .count()
                >= MAX_HANDSHAKES
            {
                self.streams
                    .extract_if(.., |(link, _)| link.is_none())
                    .next();
            }
            self.streams
                .push((None, TlsStream::accept(&self.tls, self.register(socket)?)?));
        }
        self.streams.retain_mut(|(link, stream)| {
            let Some(event) = stream.poll() else {
                return true;
            };
            is_busy = true;
            let input = match (event, *link) {
                (StreamEvent::Established(binding), None) => {
                    *link = self.node.accept(now, binding).ok();
                    return link.is_some();
                }
                (_, None) => return false,
                (StreamEvent::Established(binding), Some(link)) => Input::Dialled(link, binding),
                (StreamEvent::Received(bytes), Some(link)) => Input::Bytes(link, bytes),
                (StreamEvent::Written(len), Some(link)) => Input::Written(link, len),
                (StreamEvent::Closed(cause), Some(link)) => Input::Failed(link, cause.to_string()),
            };
            let is_open = !matches!(input, Input::Failed(..));
            self.node.handle(now, input).is_ok() && is_open
        });
        self.node.handle(now, Input::Timeout)?;

        let (mut writes, mut last_write, mut reads) = (Vec::new(), None, Vec::new());
        let wake_at = loop {
            let action = match self.node.poll() {
                Output::Do(action) => action,
                Output::Idle { wake_at } => break wake_at,
            };
            is_busy = true;
            match action {
                Action::Persist { id, item } => {
                    writes.push(item);
                    last_write = Some(id);
                }
                Action::Load { key } => reads.push(key),
                Action::Stopped => return Ok(self.storage.write(&writes).map(|()| None)?),
                action => self.execute(action)?,
            }
        };
        if let Some(id) = last_write {
            self.storage.write(&writes)?;
            self.node.handle(self.clock.now(), Input::Persisted(id))?;
        }
        for key in reads {
            let value = self.storage.read(&key)?;
            self.node
                .handle(self.clock.now(), Input::Loaded(key, value))?;
        }
        for report in self.storage.take_damage_reports() {
            eprintln!("{report}");
        }
        let idle_time = wake_at.map_or(Duration::from_secs(60), |at| self.clock.until(at));
        Ok(Some(if is_busy { Duration::ZERO } else { idle_time }))
    }

    fn execute(&mut self, action: Action) -> Result {
        match action {
            Action::Dial {
                link,
                address,
                untrusted_address,
                ..
            } => match self.dial(link, &address, untrusted_address) {
                Ok(stream) => self.streams.push((Some(link), stream)),
                Err(cause) => self
                    .node
                    .handle(self.clock.now(), Input::Failed(link, cause.to_string()))?,
            },
            Action::Send { link, bytes } => self.with_stream(link, |stream| stream.send(&bytes)),
            Action::PauseReading { link } => {
                self.with_stream(link, |stream| stream.set_paused(true))
            }
            Action::ResumeReading { link } => {
                self.with_stream(link, |stream| stream.set_paused(false))
            }
            Action::CloseLink { link } => {
                for (_, stream) in self.streams.extract_if(.., |(id, _)| *id == Some(link)) {
                    stream.close();
                }
            }
            Action::Respond { id, result } => self.driver.respond(id, result),
            Action::Deliver {
                subscription,
                event,
            } => self.driver.deliver(subscription, event),
            Action::Notify(_) | Action::Persist { .. } | Action::Load { .. } | Action::Stopped => {}
        }
        Ok(())
    }

    fn dial(
        &self,
        link: LinkId,
        address: &str,
        is_untrusted: bool,
    ) -> Result<TlsStream<TcpStream>> {
        let filter = AddressFilter::for_dial(is_untrusted, self.listener.local_addr().ok());
        let candidates = filter.select(address.to_socket_addrs()?)?;
        // Each retry has a new link id, so all addresses of a name are tried eventually.
        let socket = TcpStream::connect(candidates[link.0 as usize % candidates.len()])?;
        Ok(TlsStream::connect(
            &self.tls,
            address,
            self.register(socket)?,
        )?)
    }

    fn register(&self, mut socket: TcpStream) -> Result<TcpStream> {
        socket.set_nodelay(true)?;
        // Every wake-up polls all streams, so they share a token.
        self.poll.registry().register(
            &mut socket,
            Token(0),
            Interest::READABLE | Interest::WRITABLE,
        )?;
        Ok(socket)
    }

    fn with_stream(&mut self, link: LinkId, change: impl FnOnce(&mut TlsStream<TcpStream>)) {
        if let Some((_, stream)) = self.streams.iter_mut().find(|(id, _)| *id == Some(link)) {
            change(stream);
        }
    }
}

/// The application. It would run unchanged on tokio or in the simulator.
async fn app(bot: Bot) -> Result {
    bot.ready().await?;
    println!(
        "start number {}",
        bot.counter("starts").add("all", 1).await?
    );
    println!("invitation: {}", bot.invite().await?);
    let mut events = bot.events();
    while let Some(event) = events.next().await {
        println!("{event:?}");
    }
    Ok(())
}

fn main() -> Result {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let start = match &args[..] {
        [_, _] => Start::Create {
            rules: Default::default(),
            description: String::new(),
        },
        [_, _, text] => Start::Join {
            invitation: Box::new(text.parse()?),
            reason: String::new(),
        },
        _ => return Err("usage: mio_host DIR IP:PORT [INVITATION]".into()),
    };
    run(&args[0], args[1].parse()?, start, |bot| {
        let app = app(bot.clone());
        bot.spawn(async { app.await.unwrap_or_else(|error| eprintln!("{error}")) });
    })
}
