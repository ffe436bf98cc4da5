//! Starts a bot: it founds a community, joins one, or goes on from its records.

use std::fmt;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use zeroize::Zeroizing;

use super::clock::{HostClock, wall_clock};
use super::community::Community;
use super::driver::Host;
use super::orders::Orders;
use super::record_file::{RecordFile, RecordFileError, create_private, make_name_durable};
use super::relocation::{Relocation, TakenValue};
use super::requests::OpenRequests;
use super::sockets::{listen, own_address};
use super::store::{EDITION, NOTE, RecordStore, StoreError, is_newer};
use super::task::{spawn_run, stop_on_signals};
use super::tls::Tls;
use super::{blocking, has_aes, random_seed};
use interbot::crypto::RustCrypto;
use interbot::membership::{Genesis, InvalidGenesis, Invitation, ParseCodeError, Rules};
use interbot::node::{Config, Node, RestoreError, StorageItem};
use interbot::protocol::data::Quota;
use interbot::protocol::heads::{BotInfo, BotInfoError};
use interbot::protocol::link::Capabilities;
use interbot::protocol::overlay::{OverlayConfig, Topology};
use interbot::storage;
use interbot::{BotId, CommunityId, IdError, Identity};

/// Children of a bot in the tree of its community.
const CHILDREN: u8 = 8;
/// The host notes the community's id,
const COMMUNITY: &[u8] = b"host/community";
/// and where each inviter is, whose id follows.
const INVITER: &[u8] = b"host/inviter/";

/// Why a bot does not start, and what to do.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The folder or a file in it cannot be made or read.
    #[error(
        "{0} cannot be used: {1}; name a folder that this program may write to, on a disk with some room"
    )]
    Folder(PathBuf, io::Error),
    /// The key's file holds none.
    #[error(
        "{0} holds no key: {1}; put the bot's own key back, or move the folder away and begin anew with an invitation"
    )]
    Key(PathBuf, IdError),
    /// The key's file is gone, and the bot's records are still there.
    #[error(
        "{0} is gone, and the records beside it are that bot's: put the key back, or move the folder away and begin anew with an invitation"
    )]
    LostKey(PathBuf),
    /// The records are in use, damaged, or cannot be opened.
    #[error(transparent)]
    Records(#[from] RecordFileError),
    /// A newer version of this program wrote the records.
    #[error(
        "a newer version of this program wrote the records here: start that one again; nothing was changed"
    )]
    Newer,
    /// The records cannot be read or written.
    #[error("the records cannot be kept: {0}; see whether the disk is full")]
    Store(StoreError),
    /// It is no address to listen at.
    #[error("`{0}` is no address to listen at: write IP:PORT, such as 0.0.0.0:7700")]
    Address(String),
    /// Nobody could dial it.
    #[error(transparent)]
    PublicAddress(#[from] super::AddressError),
    /// Nothing can listen there.
    #[error("cannot listen at {0}: {1}; name another port")]
    Listen(SocketAddr, io::Error),
    /// The text is not a complete invitation.
    #[error("invalid invitation: {0}")]
    Invitation(#[from] ParseCodeError),
    /// There are no records of a community, and the program did not say what to do then.
    #[error("this bot knows no community yet: found one, or join one with an invitation")]
    NoCommunity,
    /// A list of members was given, and the records are of a community that votes on them.
    #[error(
        "the records here are of a community that votes on its members: start without a list, or in another folder"
    )]
    Votes,
    /// The invitation is to another community than that of the records.
    #[error(
        "this bot is in another community already, perhaps in one of its own that it founded at its first start: name another folder, or move this one away"
    )]
    OtherCommunity,
    /// The rules or the founder's name are invalid.
    #[error(transparent)]
    Genesis(#[from] InvalidGenesis),
    /// The address does not fit this bot's card.
    #[error(transparent)]
    Card(#[from] BotInfoError),
    /// There is no thread for the bot.
    #[error("cannot start the bot's thread: {0}; raise the system's limit")]
    Thread(io::Error),
    /// The node cannot go on from its records.
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

/// The words for people: this is what a `main` that returns the error prints.
impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// What a bot without records does.
#[derive(Clone, Debug)]
enum FirstRun {
    Nothing,
    Found,
    Join(String),
    /// Nobody votes: these are the members.
    List(CommunityId, Vec<BotId>),
}

/// Where a bot has its key and its records.
enum Home {
    Folder(PathBuf),
    /// The program keeps both.
    Own(Identity, Box<dyn RecordStore>),
}

type Configure = Box<dyn FnOnce(Config) -> Config + Send>;

/// A bot that is about to start; made by [`Community::open`].
#[must_use = "nothing happens before it is started"]
pub struct CommunityBuilder {
    home: Home,
    listen: Option<String>,
    address: Option<String>,

    beginning: FirstRun,
    known: Vec<(BotId, String)>,
    relocation: Option<Relocation>,
    rules: Rules,
    name: String,
    reason: String,
    stops_on_signals: bool,
    configure: Option<Configure>,
}

/// What a start comes to before anything runs.
struct Prepared {
    id: BotId,
    community: CommunityId,
    address: Option<String>,
    listener: Option<TcpListener>,
    host: Host,
    luggage: Vec<TakenValue>,
}

impl CommunityBuilder {
    pub(super) fn in_folder(folder: PathBuf) -> Self {
        Self::new(Home::Folder(folder))
    }

    pub(super) fn with_store(identity: Identity, store: Box<dyn RecordStore>) -> Self {
        Self::new(Home::Own(identity, store))
    }

    fn new(home: Home) -> Self {
        Self {
            home,
            listen: None,
            address: None,

            beginning: FirstRun::Nothing,
            known: Vec::new(),
            relocation: None,
            rules: Rules::default(),
            name: String::new(),
            reason: String::new(),
            stops_on_signals: false,
            configure: None,
        }
    }

    /// Takes links at this IP and port. Without it the bot dials others, and invites nobody.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.listen = Some(address.into());
        self
    }

    /// Says where others reach this bot, such as `example.org:7700`, where that is not where it
    /// listens: behind a router, or in a container. Its card and its invitations follow. Without it
    /// that is this machine's own address, and the port at which it listens.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.address = Some(address.into());
        self
    }

    /// Founds a community unless the folder knows one.
    pub fn found(mut self) -> Self {
        self.beginning = FirstRun::Found;
        self
    }

    /// Joins with an invitation, also after this bot was removed. An invitation that was used does
    /// no harm.
    pub fn join(mut self, invitation: impl Into<String>) -> Self {
        self.beginning = FirstRun::Join(invitation.into());
        self
    }

    /// Goes over to another community than the one that the folder knows, which is forgotten.
    pub fn relocate(mut self, relocation: Relocation) -> Self {
        self.beginning = FirstRun::Join(relocation.invitation.to_string());
        self.relocation = Some(relocation);
        self
    }

    /// Joins with an invitation, and without one founds a community unless the folder knows one.
    pub fn found_or_join(self, invitation: Option<impl Into<String>>) -> Self {
        match invitation {
            Some(invitation) => self.join(invitation),
            None => self.found(),
        }
    }

    /// Names all members of a community in which nobody votes; this bot may be among them. Every
    /// bot has the same list and the same name, at each start.
    pub fn members(mut self, community: &str, members: impl IntoIterator<Item = BotId>) -> Self {
        self.beginning = FirstRun::List(
            CommunityId::from_name(community),
            members.into_iter().collect(),
        );
        self
    }

    /// Says where a member is, such as `example.org:7700`: without an invitation, a bot needs one
    /// such address.
    pub fn knows(mut self, member: BotId, address: impl Into<String>) -> Self {
        self.known.push((member, address.into()));
        self
    }

    /// Sets the rules of a community that this bot creates. Defaults to [`Rules::default`].
    pub fn rules(mut self, rules: Rules) -> Self {
        self.rules = rules;
        self
    }

    /// Sets the name, at most 32 bytes, under which this bot creates or joins a community.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the message, at most 256 bytes, that the voters read before they admit this bot.
    pub fn reason(mut self, reason: impl Into<String>) -> Self {
        self.reason = reason.into();
        self
    }

    /// Stops cleanly when the process is interrupted or terminated, or its terminal is closed.
    /// These signals never end the process by themselves any more: it is to end when
    /// [`Community::next`] has nothing more.
    pub fn stop_on_signals(mut self) -> Self {
        self.stops_on_signals = true;
        self
    }

    /// Changes what the node is made from, whatever this builder has no method for: limits, another
    /// crypto provider, a recorder.
    pub fn configure(mut self, change: impl FnOnce(Config) -> Config + Send + 'static) -> Self {
        self.configure = Some(Box::new(change));
        self
    }

    /// Starts the bot in a task of this runtime.
    ///
    /// # Errors
    /// [`StartError`]; nothing runs, and nothing is lost.
    pub async fn start(self) -> Result<Community, StartError> {
        let stops_on_signals = self.stops_on_signals;
        // Whoever waits for a disk holds up nobody else.
        let prepared = spawn_blocking(move || self.prepare()).await;
        let prepared =
            prepared.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
        let Prepared {
            id,
            community,
            address,
            listener,
            host,
            luggage,
        } = prepared;
        let (over, ending) = watch::channel(None);
        let (orders, to_pass) = Orders::new(ending);
        if stops_on_signals {
            stop_on_signals(orders.downgrade());
        }
        let mut requests = OpenRequests::new(&host.node, orders.downgrade());
        let events = requests.events.add();
        let inputs = host.inputs();
        spawn_run(host, listener, requests, to_pass, over);
        let village = Community::new(id, community, address, orders, events);
        village.unpack(luggage, inputs);
        Ok(village)
    }

    /// Starts the bot in a thread of its own, for programs without async.
    ///
    /// # Errors
    /// [`StartError`]; nothing runs, and nothing is lost.
    pub fn start_blocking(self) -> Result<blocking::Community, StartError> {
        blocking::Community::start(self)
    }

    fn prepare(mut self) -> Result<Prepared, StartError> {
        let home = core::mem::replace(&mut self.home, Home::Folder(PathBuf::new()));
        let (identity, mut store, kept) = home.open()?;
        let (mut notes, mut kept): (Vec<_>, Vec<_>) = kept
            .into_iter()
            .partition(|record| record.key.starts_with(NOTE));
        if notes
            .iter()
            .any(|note| note.key == EDITION && is_newer(&note.value))
        {
            return Err(StartError::Newer);
        }
        let mut forgotten = Vec::new();
        if let Some(there) = self
            .relocation
            .as_ref()
            .map(|relocation| relocation.invitation.community())
            && !notes
                .iter()
                .any(|note| note.key == COMMUNITY && note.value == there.as_bytes()[..])
        {
            let old = notes.drain(..).chain(kept.drain(..));
            forgotten = old
                .map(|record| StorageItem {
                    value: Bytes::new(),
                    ..record
                })
                .collect();
        }
        let listener = self.open_listener()?;
        let listens_at = listener
            .as_ref()
            .and_then(|listener| listener.local_addr().ok());
        let named = self
            .address
            .iter()
            .chain(self.known.iter().map(|(_, address)| address));
        named
            .flat_map(|addresses| addresses.split(','))
            .try_for_each(super::check_address)?;
        let address = self
            .address
            .clone()
            .or_else(|| Some(own_address(listens_at?)?.to_string()));
        let (mut config, invitation) = self.begin(&notes, kept.is_empty(), &identity)?;
        config = config.with_data(Quota::default());
        if listener.is_none() {
            config.capabilities = Capabilities::CLIENT_ONLY;
        }
        config.prefer_aes = has_aes();
        let card = BotInfo::new("", address.iter().cloned());
        let neighbours = OverlayConfig::new(Topology::Hub, address.clone(), CHILDREN);
        config = config.with_info(&card)?.with_overlay(neighbours);
        #[cfg(feature = "tracing")]
        super::log_to_tracing(&mut config);
        if let Some(configure) = self.configure.take() {
            config = configure(config);
        }
        let (clock, community) = (HostClock::start(), config.community);
        let node = Node::restore(config, &identity, random_seed(), clock.now(), kept);
        let node = node.map_err(|error| match error {
            RestoreError::WrongCommunity => StartError::OtherCommunity,
            error => error.into(),
        })?;
        let note = |key: &[u8], value: &[u8]| StorageItem {
            key: key.to_vec().into(),
            value: value.to_vec().into(),
        };
        let mut new = vec![note(EDITION, &[storage::FORMAT_VERSION])];
        if !matches!(self.beginning, FirstRun::List(..)) {
            new.push(note(COMMUNITY, community.as_bytes()));
        }
        if let Some(invitation) = &invitation {
            let addresses: Vec<&str> = invitation.addresses().collect();
            new.push(note(
                &[INVITER, invitation.inviter().as_bytes()].concat(),
                addresses.join(",").as_bytes(),
            ));
        }
        let luggage = match self.relocation {
            Some(relocation) => relocation.values,
            None => notes
                .iter()
                .filter_map(|note| TakenValue::from_note(note, identity.id()))
                .collect(),
        };
        new.extend(luggage.iter().map(TakenValue::to_note));
        store
            .put(&[forgotten, new.clone()].concat())
            .map_err(StartError::Store)?;
        let mut known = Vec::new();
        // Whoever stopped before it knew anybody else finds the others by them.
        for note in notes
            .iter()
            .filter(|old| new.iter().all(|new| new.key != old.key))
            .chain(&new)
        {
            let id = note
                .key
                .strip_prefix(INVITER)
                .and_then(|id| BotId::from_bytes(id.try_into().ok()?).ok());
            let addresses = String::from_utf8_lossy(&note.value);
            known.extend(
                addresses
                    .split(',')
                    .filter_map(|address| Some((id?, address.to_owned()))),
            );
        }
        let mut host = Host::new(node, clock, Some(Tls::new()), store);
        for (id, address) in known.into_iter().chain(self.known) {
            host.node.add_peer_address(clock.now(), id, &address);
            host.own_addresses.insert(address);
        }
        host.is_local = listens_at.is_some_and(|at| at.ip().is_loopback());
        Ok(Prepared {
            id: identity.id(),
            community,
            address,
            listener,
            host,
            luggage,
        })
    }

    fn open_listener(&self) -> Result<Option<TcpListener>, StartError> {
        let Some(text) = &self.listen else {
            return Ok(None);
        };
        let address: SocketAddr = text
            .parse()
            .map_err(|_| StartError::Address(text.clone()))?;
        Ok(Some(
            listen(address).map_err(|error| StartError::Listen(address, error))?,
        ))
    }

    /// With records the bot goes on; a new invitation counts all the same.
    fn begin(
        &self,
        notes: &[StorageItem],
        is_new: bool,
        identity: &Identity,
    ) -> Result<(Config, Option<Invitation>), StartError> {
        // A founder that a crash stopped before its first records founds again.
        let has_begun = !is_new || notes.iter().any(|note| note.key.starts_with(INVITER));
        let known = notes.iter().find(|note| has_begun && note.key == COMMUNITY);
        let known =
            known.and_then(|note| Some(CommunityId::from_bytes(note.value[..].try_into().ok()?)));
        let wall = wall_clock();
        match (&self.beginning, known) {
            // M-54: a member can use an expired invitation, so only the inviter checks the expiry.
            (FirstRun::Join(line), _) => {
                let invitation: Invitation = line.parse()?;
                let config =
                    Config::from_invitation(invitation.clone(), &self.name, &self.reason, wall);
                Ok((config, Some(invitation)))
            }
            (FirstRun::List(..), Some(_)) => Err(StartError::Votes),
            (FirstRun::List(community, members), None) => {
                Ok((Config::new(*community, members.iter().copied(), wall), None))
            }
            (_, Some(community)) => Ok((Config::from_storage(community, wall), None)),
            (FirstRun::Found, None) => {
                let nonce = *random_seed().first_chunk().expect("16 of 32 bytes");
                let founders = [(identity, self.name.as_str())];
                let genesis = Genesis::create(self.rules, nonce, "", &founders, &RustCrypto)?;
                Ok((Config::from_genesis(genesis, wall), None))
            }
            (FirstRun::Nothing, None) => Err(StartError::NoCommunity),
        }
    }
}

impl fmt::Debug for CommunityBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let home = match &self.home {
            Home::Folder(folder) => Some(folder),
            Home::Own(..) => None,
        };
        f.debug_struct("CommunityBuilder")
            .field("folder", &home)
            .field("listen", &self.listen)
            .finish_non_exhaustive()
    }
}

/// The key, the place for records, and what is in it.
type OpenHome = (Identity, Box<dyn RecordStore>, Vec<StorageItem>);

impl Home {
    fn open(self) -> Result<OpenHome, StartError> {
        match self {
            Self::Own(identity, mut store) => {
                let kept = store.read_all().map_err(StartError::Store)?;
                Ok((identity, store, kept))
            }
            Self::Folder(folder) => {
                make_folder(&folder)?;
                let mut records = RecordFile::open(&folder.join("records"))?;
                let kept = records.read_all().map_err(StartError::Store)?;
                // Behind the lock on the records, so that no two processes make a key at once.
                let identity = key(
                    &folder.join("key"),
                    kept.iter().all(|record| record.key.starts_with(NOTE)),
                )?;
                Ok((identity, Box::new(records), kept))
            }
        }
    }
}

fn make_folder(folder: &Path) -> Result<(), StartError> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder
        .recursive(true)
        .create(folder)
        .map_err(|error| StartError::Folder(folder.into(), error))
}

/// The bot's key; a new one where neither a key nor records are.
fn key(file: &Path, is_new: bool) -> Result<Identity, StartError> {
    let cannot = |error| StartError::Folder(file.into(), error);
    match fs::read_to_string(file).map(Zeroizing::new) {
        Ok(text) if text.trim_start().starts_with("-----BEGIN") => {
            Identity::from_pem(&text).map_err(|error| StartError::Key(file.into(), error))
        }
        Ok(text) => {
            // `interbot keygen` writes above it what it is.
            let secret = text
                .lines()
                .map(str::trim)
                .find(|line| !line.is_empty() && !line.starts_with('#'));
            Identity::from_secret_text(secret.unwrap_or_default())
                .map_err(|error| StartError::Key(file.into(), error))
        }
        Err(error) if error.kind() == ErrorKind::NotFound && !is_new => {
            Err(StartError::LostKey(file.into()))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let (identity, unfinished) = (
                Identity::from_seed(random_seed()),
                file.with_extension("new"),
            );
            // A crash in the middle leaves half a key under another name.
            let _ = fs::remove_file(&unfinished);
            let mut out = create_private(&unfinished).map_err(cannot)?;
            out.write_all(identity.secret_text().as_bytes())
                .and_then(|()| out.sync_all())
                .map_err(cannot)?;
            fs::rename(&unfinished, file)
                .and_then(|()| make_name_durable(file))
                .map_err(cannot)?;
            Ok(identity)
        }
        Err(error) => Err(cannot(error)),
    }
}
