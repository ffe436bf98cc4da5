//! Configures and starts a bot.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use interbot::api::{Error, ErrorKind, NamedBot, Rules, Warning, WarningKind};
use interbot::client::{self, Bot, Command, HandlerError, Pending};
use interbot::link::Capabilities;
use interbot::{BotId, Identity, Input, Invitation, Monitor, Node, Options, Start};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::addresses::Network;
use super::event_loop::EventLoop;
use super::network::NetworkSettings;
use super::storage_thread::StorageThread;
use super::{shutdown_signal, unblock};
use crate::control::{BackupSource, ControlSocket, Server};
use crate::data_dir::{KEY, remove_temporary_backups};
use crate::files::{self, DirLock, storage_error};
use crate::proxy_mark;
use crate::transport::{BoxFuture, BuiltinTransport, Proxy, Transport};
use crate::{Clock, DataDir, Storage, StorageBatch, blocking, check_address, has_aes, random_seed};

type OptionsChange = Box<dyn FnOnce(&mut Options) + Send>;
type Registration = Box<dyn FnOnce(&Bot) -> Pending<()> + Send>;
type TransportFactory =
    Box<dyn FnOnce(&Identity) -> BoxFuture<'static, io::Result<Arc<dyn Transport>>> + Send>;

/// Where a bot keeps its key and its state.
enum Location {
    Dir(PathBuf),
    Custom(Identity, Box<dyn Storage>),
}

/// An open [`Location`].
struct Home {
    identity: Identity,
    storage: Box<dyn Storage>,
    /// The directory for the control socket.
    dir: Option<PathBuf>,
    /// The lock on `dir`, unless the storage holds it.
    lock: Option<DirLock>,
}

impl Location {
    /// Blocks. `control_dir` applies only to custom storage.
    fn open(
        self,
        may_create: bool,
        has_proxy: bool,
        control_dir: Option<PathBuf>,
    ) -> Result<Home, Error> {
        let dir = match self {
            Self::Custom(identity, storage) => {
                let lock = control_dir.as_deref().map(lock_control_dir).transpose()?;
                return Ok(Home {
                    identity,
                    storage,
                    lock,
                    dir: control_dir,
                });
            }
            Self::Dir(path) if may_create => DataDir::open_or_create(path)?,
            Self::Dir(path) => DataDir::open(path)?,
        };
        proxy_mark::check_start(&dir.path().join(KEY), has_proxy)?;

        Ok(Home {
            identity: dir.identity().duplicate(),
            storage: Box::new(dir.storage()?),
            dir: Some(dir.path().into()),
            lock: None,
        })
    }
}

/// Creates and locks the directory for the control socket of a bot with custom storage. Blocks.
fn lock_control_dir(dir: &Path) -> Result<DirLock, Error> {
    files::create_private_dir(dir).map_err(|error| files::error(dir, &error))?;
    let lock = DirLock::acquire(dir)?;
    remove_temporary_backups(dir);
    Ok(lock)
}

/// Configures a bot, and starts it on tokio.
///
/// [`create`](Self::create), [`join`](Self::join) and [`fixed_members`](Self::fixed_members) choose
/// the community at the first start. They can stay in the program, because later starts resume from
/// the stored state. Without one of them the bot only resumes, so a mistyped or unmounted directory
/// is an error and never becomes a new bot.
///
/// See the [crate documentation](crate) for an example.
#[must_use = "the bot does not run until it is started"]
pub struct Builder {
    location: Location,
    control_dir: Option<PathBuf>,
    /// An error is a malformed invitation, which `start` reports.
    start: Result<Start, Error>,
    options: Options,
    rules: Option<Rules>,
    description: String,
    reason: String,
    network: NetworkSettings,
    transports: Vec<TransportFactory>,
    commands: Vec<Registration>,
    configure: Vec<OptionsChange>,
    stops_on_signals: bool,
}

impl Builder {
    /// Prepares a bot that keeps its key and state in the [data directory](DataDir) `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self::at(Location::Dir(dir.into()))
    }

    /// Prepares a bot whose key and storage the program provides. No two running bots may have the
    /// same key or storage.
    pub fn with_storage(identity: Identity, storage: impl Storage) -> Self {
        Self::at(Location::Custom(identity, Box::new(storage)))
    }

    fn at(location: Location) -> Self {
        Self {
            location,
            control_dir: None,
            start: Ok(Start::Resume),
            options: Options::default(),
            rules: None,
            description: String::new(),
            reason: String::new(),
            network: NetworkSettings::default(),
            transports: Vec::new(),
            commands: Vec::new(),
            configure: Vec::new(),
            stops_on_signals: false,
        }
    }

    /// Gives a bot with [its own storage](Self::with_storage) a directory for its
    /// [control socket](crate::control), which is created and locked at the start. Other bots use
    /// their data directory.
    pub fn control_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.control_dir = Some(dir.into());
        self
    }

    /// Sets the name, at most 32 bytes, under which this bot creates or joins a community.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.options.name = name.into();
        self
    }

    /// Sets the name and version of the program, which the other members can see.
    pub fn software(mut self, software: impl Into<String>) -> Self {
        self.options.software = software.into();
        self
    }

    /// Adds a listener on a [`ListenAddress`](crate::ListenAddress), such as `0.0.0.0:7700`, or
    /// `ws://127.0.0.1:7702` behind a reverse proxy. WebSocket needs the feature `websocket`.
    /// `[::]` serves IPv4 as well as IPv6.
    ///
    /// A bot that does not listen can be a full member, but cannot invite new ones.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.network.listen.push(address.into());
        self
    }

    /// Adds a TCP listener with a socket that is already bound, for example by systemd.
    pub fn listener(mut self, listener: std::net::TcpListener) -> Self {
        self.network.sockets.push(listener);
        self
    }

    /// Sets the PEM files with the certificate chain and the private key for `wss://` listeners.
    ///
    /// They are read for every connection, so a renewal needs no restart. If they become invalid,
    /// the previous certificate stays in use, and the bot emits a warning.
    #[cfg(feature = "websocket")]
    pub fn tls_certificate(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.network.certificate = Some(crate::transport::websocket::CertificateFiles {
            chain: chain.into(),
            key: key.into(),
        });
        self
    }

    /// Adds an [`Address`](crate::Address) at which other bots reach a listener, such as
    /// `bot.example.org:7700` or `wss://example.org/bot`.
    ///
    /// Without one, the bot advertises each listener with the computer's current IP address, and
    /// follows its changes. That is wrong behind a NAT router or a reverse proxy, and in a
    /// container.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.options.addresses.push(address.into());
        self
    }

    /// Makes all outbound connections through a SOCKS5 proxy, such as Tor.
    ///
    /// The bot then resolves no name except the proxy's, allows 30 s for a connection, and has no
    /// addresses except those that it is told to [advertise](Self::advertise). A
    /// [custom transport](Self::transport) would bypass the proxy, so it makes the start fail.
    ///
    /// Set the proxy at every start. The data directory's key file only notes that there is one, so
    /// that a start without it fails. To give the proxy up, delete the line
    /// `# This bot uses a proxy.` there.
    pub fn proxy(mut self, proxy: Proxy) -> Self {
        self.network.proxy = Some(proxy);
        self
    }

    pub(crate) const fn has_proxy(&self) -> bool {
        self.network.proxy.is_some()
    }

    /// Keeps the bot from dialling and listening with a built-in transport.
    pub fn disable_transport(mut self, transport: BuiltinTransport) -> Self {
        self.network.disabled.push(transport);
        self
    }

    /// Creates a community in which this bot is the only member, unless it already has one.
    pub fn create(self) -> Self {
        self.start_as(Start::Create {
            rules: Rules::default(),
            description: String::new(),
        })
    }

    /// Applies for membership with the text of an invitation. [`Bot::ready`] waits for the vote.
    ///
    /// The start fails if the bot belongs to another community; see
    /// [`Migration`](crate::Migration).
    pub fn join(mut self, invitation: impl ToString) -> Self {
        let invitation = parse_invitation(&invitation.to_string());
        self.start = invitation.map(|invitation| Start::Join {
            invitation: invitation.into(),
            reason: String::new(),
        });
        self
    }

    /// Calls [`join`](Self::join) if there is an invitation, and [`create`](Self::create)
    /// otherwise.
    pub fn create_or_join(self, invitation: Option<impl ToString>) -> Self {
        match invitation {
            Some(invitation) => self.join(invitation),
            None => self.create(),
        }
    }

    /// Takes part in the community named `community`, which has a fixed member list and no voting.
    ///
    /// All members must be given the same name and list. Use [`connect`](Self::connect) to tell
    /// this bot where one of the others is.
    pub fn fixed_members(
        self,
        community: impl Into<String>,
        members: impl IntoIterator<Item = impl Into<NamedBot>>,
    ) -> Self {
        let members = members.into_iter().map(Into::into).collect();
        self.start_as(Start::Fixed {
            community: community.into(),
            members,
        })
    }

    /// Chooses the community in any way that the node supports, such as from a genesis with several
    /// founders.
    pub fn start_as(mut self, start: Start) -> Self {
        self.start = Ok(start);
        self
    }

    /// Replaces the node's options, including the choice of the community. Call it before the
    /// methods that change individual options.
    pub fn options(mut self, mut options: Options) -> Self {
        self.start = Ok(std::mem::take(&mut options.start));
        self.options = options;
        self
    }

    /// Sets the rules of a community that this bot [creates](Self::create). Later they change only
    /// by vote.
    pub fn rules(mut self, rules: Rules) -> Self {
        self.rules = Some(rules);
        self
    }

    /// Sets the description of a community that this bot [creates](Self::create).
    pub fn description(mut self, description: impl Into<String>) -> Self {
        self.description = description.into();
        self
    }

    /// Sets the message, at most 256 bytes, that the voters read when this bot [joins](Self::join).
    pub fn reason(mut self, reason: impl Into<String>) -> Self {
        self.reason = reason.into();
        self
    }

    /// Adds an address of another member. The bot learns the remaining addresses by gossip.
    pub fn connect(mut self, member: BotId, address: impl Into<String>) -> Self {
        self.options.peers.push((member, address.into()));
        self
    }

    /// Selects hub mode, in which this bot dials only `parent` while that member can be reached.
    /// See [`Options::parent`].
    pub fn parent(mut self, parent: BotId) -> Self {
        self.options.parent = Some(parent);
        self
    }

    /// Serves a command like [`Bot::register`], from before the first link opens.
    pub fn command<A, R, F, T>(mut self, command: Command<A, R>, handler: F) -> Self
    where
        A: DeserializeOwned + 'static,
        R: Serialize + 'static,
        F: Fn(NamedBot, A) -> T + Send + Sync + 'static,
        T: Future<Output = Result<R, HandlerError>> + Send + 'static,
    {
        self.commands
            .push(Box::new(|bot| bot.register(command, handler)));
        self
    }

    /// Adds a transport, which `open` creates from the bot's key during the start.
    ///
    /// An address is dialled with the first transport that supports it, and the built-in ones
    /// come last.
    pub fn transport<T, F>(mut self, open: impl FnOnce(&Identity) -> F + Send + 'static) -> Self
    where
        T: Transport,
        F: Future<Output = io::Result<T>> + Send + 'static,
    {
        self.transports.push(Box::new(|identity| {
            let transport = open(identity);
            Box::pin(async { Ok(Arc::new(transport.await?) as Arc<dyn Transport>) })
        }));
        self
    }

    /// Adjusts the node's options just before it starts, for example its limits. Several calls
    /// apply in order.
    pub fn configure(mut self, change: impl FnOnce(&mut Options) + Send + 'static) -> Self {
        self.configure.push(Box::new(change));
        self
    }

    /// Adds an observer of the node's inputs, outputs and messages.
    pub fn monitor(mut self, monitor: Arc<dyn Monitor>) -> Self {
        self.options.monitors.push(monitor);
        self
    }

    /// Stops the bot gracefully on the signals of [`shutdown_signal`].
    ///
    /// These signals then no longer end the process, so the program must exit when
    /// [`Bot::stopped`] completes or its subscriptions end.
    pub fn stop_on_signals(mut self) -> Self {
        self.stops_on_signals = true;
        self
    }

    /// Starts the bot in a task of the current tokio runtime, which needs I/O and time enabled.
    /// The bot ignores `tokio::time::pause`, so use `interbot::sim` for tests in virtual time.
    ///
    /// The future completes when the stored state is loaded, and a new community, member list or
    /// application is durable. A new member is not admitted yet at that point; see [`Bot::ready`].
    /// The bot serves its [control socket](crate::control). If the directory cannot hold one, it
    /// emits a warning and runs without.
    ///
    /// # Errors
    ///
    /// After an error nothing is running, and no stored state is lost.
    ///
    /// | kind | cause |
    /// | --- | --- |
    /// | [`InvalidArgument`](ErrorKind::InvalidArgument) | An address, invitation, name, rule or command is malformed. |
    /// | [`NoCommunity`](ErrorKind::NoCommunity) | There is nothing to resume. |
    /// | [`WrongCommunity`](ErrorKind::WrongCommunity) | The stored state belongs to another community or key. |
    /// | [`InUse`](ErrorKind::InUse) | Another bot or program has the directory or the port. |
    /// | [`UnsupportedVersion`](ErrorKind::UnsupportedVersion) | A later or a pre-release version wrote the stored state. |
    /// | [`StorageCorrupted`](ErrorKind::StorageCorrupted) | The key is lost, or the stored state is damaged and no other member can replace it. |
    /// | [`StorageFull`](ErrorKind::StorageFull), [`Io`](ErrorKind::Io) | The system refused an operation, or the directory belongs to another user. |
    pub async fn start(self) -> Result<Bot, Error> {
        let (bot, server) = self.start_with_server().await?;
        if server.is_listening() {
            tokio::spawn(server.serve());
        }
        Ok(bot)
    }

    /// Like [`start`](Self::start), but leaves it to the caller to extend and serve the server of
    /// the control socket.
    ///
    /// # Errors
    ///
    /// Fails like [`start`](Self::start).
    pub async fn start_with_server(self) -> Result<(Bot, Server), Error> {
        let Self {
            location,
            mut options,
            ..
        } = self;
        // The rules, description and reason have their own methods, which can be called before or
        // after the community is chosen. So they are merged into that choice only now.
        options.start = self.start?;
        match &mut options.start {
            Start::Create { rules, description } => {
                *rules = self.rules.unwrap_or(*rules);
                description.push_str(&self.description);
            }
            Start::Join { reason, .. } => reason.push_str(&self.reason),
            _ => {}
        }

        // Check the network settings before anything is created or bound. A custom transport may
        // have its own address syntax, so with one the peers' addresses cannot be checked here.
        let has_custom_transports = !self.transports.is_empty();
        if !has_custom_transports {
            for (_, address) in &options.peers {
                check_address(address)?;
            }
        }
        let settings = self.network;
        let has_proxy = settings.proxy.is_some();
        // The options get these addresses back below, together with those of the listeners.
        let advertised = std::mem::take(&mut options.addresses);
        let plan = unblock(move || settings.check(advertised, has_custom_transports)).await?;

        // Lock the directory before binding the ports. If a bot is started twice both would fail,
        // and the error about the directory tells the owner more.
        let may_create = !matches!(options.start, Start::Resume);
        let control_dir = self.control_dir;
        let Home {
            identity,
            mut storage,
            dir,
            lock,
        } = unblock(move || location.open(may_create, has_proxy, control_dir)).await?;

        // Open the transports. An address is dialled with the first that supports it, so the custom
        // ones take precedence.
        let advertised = plan.advertised.clone();
        let endpoints = plan.endpoints();
        let builtin = plan.open()?;
        let mut transports = Vec::new();
        for open in self.transports {
            let transport = open(&identity)
                .await
                .map_err(io_error("cannot start a transport"))?;
            transports.push(transport);
        }
        transports.extend(builtin.transports);
        let mut network = Network {
            transports: transports.into(),
            listeners: builtin.listeners,
            advertised,
            direct: Vec::new(),
            addresses: Vec::new(),
            is_mobile: false,
        };
        network.refresh_addresses();

        // Add what the host has found out to the options. The program's own changes come last, so
        // that they can override it.
        options.addresses.clone_from(&network.addresses);
        // With the CPU's AES instructions, AES-GCM is the faster cipher for links.
        options.prefer_aes |= has_aes();
        #[cfg(feature = "aws-lc-rs")]
        if options.crypto.is_none() {
            options.crypto = Some(Arc::new(crate::AwsLcCrypto::default()));
        }
        // Tell the other members that this bot accepts no links. A custom transport may accept
        // some, which cannot be seen here.
        if !has_custom_transports && !builtin.is_reachable {
            options.capabilities = options.capabilities.with(Capabilities::CLIENT_ONLY);
        }
        for change in self.configure {
            change(&mut options);
        }
        network.is_mobile = options.capabilities.contains(Capabilities::MOBILE);

        // Open the node from the stored state, and hand the storage to its thread.
        let clock = Clock::start();
        let backup_identity = Arc::new(identity.duplicate());
        let (mut node, storage) = unblock(move || {
            let failed = |error| storage_error("the stored state", &error);
            let items = storage.load().map_err(failed)?;
            let mut node = Node::open(options, &identity, random_seed(), clock.now(), items)?;

            // The storage may have repaired damage while it was opened or loaded. An empty batch
            // writes nothing, and returns the warnings about that.
            let warnings = StorageBatch::default()
                .execute(&mut *storage)
                .map_err(failed)?;
            for warning in warnings {
                node.handle(clock.now(), warning)?;
            }
            Ok((node, StorageThread::spawn(storage, lock)?))
        })
        .await?;

        let signal: Option<BoxFuture<'static, ()>> = if self.stops_on_signals {
            let signal = shutdown_signal().map_err(io_error("cannot handle signals"))?;
            Some(Box::pin(signal))
        } else {
            None
        };

        // The bot works without its control socket, so a failure to open that is only a warning.
        let socket = dir.as_deref().map(ControlSocket::open);
        if let Some(Err(error)) = &socket {
            let warning = Warning {
                kind: WarningKind::Network,
                member: None,
                message: format!("The `interbot` program cannot reach this bot: {error}."),
            };
            node.handle(clock.now(), Input::Warning(warning))?;
        }

        // The program's handle sends its requests to the driver, which passes them to the node in
        // the event loop.
        let (bot, mut driver) = client::channel(&node);
        let backups = BackupSource {
            dir,
            identity: backup_identity,
            storage: storage.handle(),
        };
        let server = Server::new(&bot, socket, endpoints, backups);
        // The application's tasks, such as handlers of commands, run on tokio. Otherwise the driver
        // would poll them, and one that blocks would hold up the event loop.
        driver.set_spawner(|task| drop(tokio::spawn(task)));

        // The registrations are queued before the event loop starts, so that the commands are
        // served from the first link on. Their results arrive only once it runs.
        let registrations: Vec<_> = self
            .commands
            .into_iter()
            .map(|register| register(&bot))
            .collect();
        EventLoop::new(node, driver, clock, storage, network, signal)
            .spawn()
            .await?;
        if let Err(error) = futures_util::future::try_join_all(registrations).await {
            let _ = bot.stop().await;
            return Err(error);
        }
        Ok((bot, server))
    }

    /// Starts the bot on a thread of its own, for a program without an async runtime.
    ///
    /// # Errors
    ///
    /// Fails like [`start`](Self::start).
    pub fn start_blocking(self) -> Result<blocking::Bot, Error> {
        blocking::Bot::start(self)
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("options", &self.options)
            .field("network", &self.network)
            .finish_non_exhaustive()
    }
}

/// Parses an invitation that an owner has pasted.
///
/// # Errors
///
/// Fails with [`ErrorKind::InvalidArgument`] if it is malformed.
pub fn parse_invitation(text: &str) -> Result<Invitation, Error> {
    text.trim().parse().map_err(|error| {
        Error::new(
            ErrorKind::InvalidArgument,
            format!("invalid invitation: {error}"),
        )
        .with_hint("copy the whole invitation again; it starts with `ibot1`")
    })
}

pub(crate) fn io_error(context: &'static str) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::new(ErrorKind::Io, error).context(context)
}
