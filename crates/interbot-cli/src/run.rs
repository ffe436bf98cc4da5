//! The running bot: commands in, events out.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{BufRead, ErrorKind, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use interbot::crypto::{CipherSuite, RustCrypto};
use interbot::membership::{MAX_NAME_LEN, MAX_REASON_LEN, Rules};
use interbot::node::{DialError, PersistId, PublishError, RestoreError};
use interbot::protocol::broadcast::PostId;
use interbot::protocol::link::{Capabilities, LinkKind, Side};
use interbot::protocol::overlay::Topology;
use interbot::{
    BotId, CommunityId, Config, Event, Genesis, Identity, Instant, Invitation, JoinState,
    MembershipEvent, Node, OverlayConfig,
};
use interbot_host::{
    Community, CommunityBuilder, Durability, Host, HostClock, Then, Tls, has_aes, listen,
    own_address, random_seed, termination, voting, wall_clock,
};
use serde_json::{Value, json};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::links::LinkLog;
use crate::records::{OpenRecords, START_ANEW};
use crate::{
    BotArgs, CliError, FoundArgs, JoinArgs, ListenArgs, PeerAddress, RunArgs, calls, data, events,
    files, json_lines, network, owner, words,
};

/// How long a bot that is told to stop tries to bring out what it posted: time to dial once more.
const LAST_POSTS: Duration = Duration::from_secs(5);
/// Most bytes of a line that terminals hand over, its end included; what is longer is cut without a
/// word.
const TERMINAL_LINE: usize = if cfg!(target_os = "linux") {
    4_096
} else {
    1_024
};
/// After so long a link whose other end is gone is closed: who is linked then has what was posted
/// before.
const DEAD_LINK: Duration = Duration::from_secs(45);
/// Children of a bot that finds its neighbours itself.
const CHILDREN: u8 = 8;

/// What an event says, in this order.
pub(crate) type Fields = Vec<(&'static str, Value)>;

/// What can be typed besides, where the members are a fixed list.
const LIST_HELP: [&str; 3] = [
    "post TEXT: send a post to everybody",
    "links, stats: what is linked, what was counted",
    "quit: stop the bot",
];

/// A command, and who waits for its end: the next line is read only then, so that as much can be
/// pasted as anybody likes.
struct TypedCommand {
    command: OperatorCommand,
    next: Option<oneshot::Sender<()>>,
}

/// What the operator types, or a signal says.
enum OperatorCommand {
    Post(Vec<u8>),
    Links,
    Stats,
    /// Something typed that is no text.
    Unreadable,
    /// As much as a terminal hands over of a line.
    Cut,
    /// Nothing more will be typed.
    End,
    /// The owner is there, and may say it twice.
    Quit,
    /// The terminal or the machine is going away, which several signals may say.
    Stop,
    Other(String),
}

/// Where the bot's community comes from.
enum CommunitySource {
    /// A list, and a name.
    List(PathBuf, String),
    Found {
        rules: Rules,
        description: String,
        name: String,
    },
    Join {
        invitation: Box<Invitation>,
        name: String,
        reason: String,
    },
    /// The records.
    Known,
}

/// Founds a community and runs its first bot.
pub(crate) fn found(args: FoundArgs) -> Result<(), CliError> {
    let mut rules = Rules::default();
    for (name, value) in [
        ("preset", Some(&args.preset)),
        ("voting-period", args.voting_period.as_ref()),
        ("threshold", args.threshold.as_ref()),
        ("min-available", args.min_available.as_ref()),
    ] {
        if let Some(value) = value {
            voting::set_rule(&mut rules, name, value)
                .map_err(|error| CliError::Input(format!("--{name}: {error}")))?;
        }
    }
    let listen = ListenArgs {
        listen: Some(args.listen),
        no_listen: false,
    };
    if args.bot.json {
        return json_lines::run(
            || {
                community(&args.bot, &listen)
                    .rules(rules)
                    .name(&args.name)
                    .found()
            },
            args.bot.own_folder(),
        );
    }
    start(
        args.bot,
        &listen,
        CommunitySource::Found {
            rules,
            description: args.text,
            name: args.name,
        },
    )
}

/// Warns if `found` resumes an existing community whose rules or description differ from the
/// options.
fn warn_if_founded_otherwise(node: &Node, rules: &Rules, description: &str) {
    let Some(ledger) = node.ledger() else { return };
    if ledger.state().rules() != rules || ledger.genesis().draft().description() != description {
        eprintln!(
            "warning: this bot resumes its existing community, so the options for a new one are \
             ignored; `rules` shows the current rules"
        );
    }
}

/// Joins a community and runs the bot.
pub(crate) fn join(args: JoinArgs) -> Result<(), CliError> {
    for (option, text, limit) in [
        ("name", &args.name, MAX_NAME_LEN),
        ("reason", &args.reason, MAX_REASON_LEN),
    ] {
        if text.len() > limit {
            return Err(CliError::Input(format!(
                "--{option} has {} bytes, and the limit is {limit}",
                text.len()
            )));
        }
    }
    if args.bot.json {
        let start = || {
            community(&args.bot, &args.listen)
                .join(args.line.to_string())
                .name(&args.name)
                .reason(&args.reason)
        };
        return json_lines::run(start, args.bot.own_folder());
    }
    start(
        args.bot,
        &args.listen,
        CommunitySource::Join {
            invitation: Box::new(args.line),
            name: args.name,
            reason: args.reason,
        },
    )
}

/// The bot on the library's ready host, which finds its neighbours by itself.
fn community(bot: &BotArgs, listens: &ListenArgs) -> CommunityBuilder {
    let mut builder = Community::open(bot.own_folder()).stop_on_signals();
    if let Some(listen) = listens.listen {
        builder = builder.listen(listen.to_string());
    }
    if let Some(address) = &bot.address {
        builder = builder.address(address);
    }
    builder
}

/// Runs the bot in the community that it knows, or with a list.
pub(crate) fn run(args: RunArgs) -> Result<(), CliError> {
    if args.bot.json {
        return json_lines::run(|| community(&args.bot, &args.listen), args.bot.own_folder());
    }
    let from = match (args.members, args.community) {
        (Some(members), Some(community)) => CommunitySource::List(members, community),
        _ => CommunitySource::Known,
    };
    if args.listen.no_listen
        && args.bot.dial.is_empty()
        && matches!(from, CommunitySource::List(..))
    {
        let why = "a bot that takes no links has to dial one: name it with --dial <ID@ADDR>";
        return Err(CliError::Input(why.to_string()));
    }
    start(args.bot, &args.listen, from)
}

/// Runs the bot until it is told to stop.
///
/// The node and its streams have the main thread to themselves: handshakes with whoever comes run
/// in the others.
#[tokio::main(worker_threads = 2)]
async fn start(args: BotArgs, listens: &ListenArgs, from: CommunitySource) -> Result<(), CliError> {
    let clock = HostClock::start();
    let (key, file) = match (args.folder, args.key) {
        (Some(folder), _) => files::in_folder(&folder)?,
        (None, Some(key)) => {
            let mut beside = key.clone().into_os_string();
            beside.push(".records");
            (key, args.records.unwrap_or_else(|| beside.into()))
        }
        (None, None) => unreachable!("one of the two is required"),
    };
    let identity = files::read_key(&key)?;
    let list = if let CommunitySource::List(members, _) = &from {
        Some(members.clone())
    } else {
        None
    };
    let (mut config, records) = configure(from, &identity, &file)?;
    config.prefer_aes = has_aes();
    #[cfg(feature = "logs")]
    interbot_host::log_to_tracing(&mut config);
    if listens.no_listen {
        config.capabilities = Capabilities::CLIENT_ONLY;
    }
    let listener = match listens.listen {
        Some(address) => Some(listen(address).map_err(|error| {
            CliError::System(format!(
                "cannot listen at {address}: {error}; name another address with --listen"
            ))
        })?),
        None => None,
    };
    let address = listener
        .as_ref()
        .map(tokio::net::TcpListener::local_addr)
        .transpose();
    let address = address.map_err(|error| CliError::System(error.to_string()))?;
    let shown = args
        .address
        .or_else(|| Some(own_address(address?)?.to_string()));
    if args.find {
        if shown.is_none() && !listens.no_listen {
            let why = "no network leads to this bot: name the address at which others reach it with --address HOST:PORT";
            return Err(CliError::Input(format!("--find: {why}")));
        }
        let wanted = OverlayConfig::new(Topology::Hub, shown.clone(), CHILDREN);
        config = config.with_overlay(wanted);
    }
    let community = config.membership.as_ref().map(|_| config.community);
    let unreadable = unreadable(&file);
    let kept = records.read().map_err(&unreadable)?;
    let node = Node::restore(config, &identity, random_seed(), clock.now(), kept);
    let mut node = node.map_err(|error| match error {
        RestoreError::NoLedger => no_community(&file),
        RestoreError::Corrupted(_) | RestoreError::Missing(_) => {
            CliError::Input(format!("{}: {error}; {START_ANEW}", file.display()))
        }
        error => CliError::Input(format!("{}: {error}", file.display())),
    })?;

    node.set_info(clock.now(), &network::card(shown.clone()))
        .expect("a short card");
    let (typed, commands) = mpsc::channel(16);
    listen_to_owner(&typed)?;
    let mut app = TerminalApp {
        unpublished: 0,
        held: None,
        links: LinkLog::default(),
        stopping: false,
        typed,
        records: community.map(|_| records.clone()),
        posted_at: None,
        dials: BTreeMap::new(),
        address: shown.clone(),
        asked_for: Vec::new(),
        calls: calls::Calls::default(),
        waiting: Vec::new(),
    };
    if let Some(list) = list {
        for peer in args.dial {
            node.dial(clock.now(), peer.id, &peer.address)
                .map_err(|error| match error {
                    DialError::NotAMember(id) => CliError::Input(format!(
                        "{id} is to be dialled, but not in {}: add it there first",
                        list.display()
                    )),
                    error => CliError::Input(format!("--dial: {error}")),
                })?;
            app.dials.insert(peer.id, peer.address);
        }
    } else {
        app.dials = records
            .dials()
            .map_err(&unreadable)?
            .into_iter()
            .map(|peer| (peer.id, peer.address))
            .collect();
        for peer in args.dial {
            if peer.id == identity.id() {
                return Err(CliError::Input(format!(
                    "--dial: {}",
                    DialError::SelfConnection
                )));
            }
            app.remember(peer).map_err(CliError::System)?;
        }
        app.dial_members(&mut node, clock.now());
    }

    let tls = if args.plain { None } else { Some(Tls::new()) };
    if let Some(address) = address {
        say("listening", &[("address", json!(address.to_string()))]);
    }
    if let Some(community) = community {
        let mut fields: Fields = [("community", json!(words::community(&community)))].into();
        fields.push(("this_bot", name(identity.id())));
        fields.extend(node.ledger().into_iter().flat_map(events::tip));
        let is_out = node
            .ledger()
            .is_some_and(|ledger| ledger.state().member(&identity.id()).is_none());
        let says = if is_out && node.join_state().is_none() {
            "This bot is no longer a member. To return, ask a member for an invitation, and run `interbot join -` with the same key.".to_string()
        } else {
            "type `help`; start it again with `interbot run`, the same --folder or --key, and --listen".to_string()
        };
        fields.push(("says", json!(says)));
        say("community", &fields);
    }

    let named: Vec<&str> = shown
        .iter()
        .chain(app.dials.values())
        .flat_map(|named| named.split(','))
        .collect();
    let is_local = !named.is_empty() && named.into_iter().all(words::is_loopback);
    let app = RefCell::new(app);
    let mut host = Host::new(node, clock, tls, records.store());
    host.is_local = is_local;
    let is_heard = host
        .run_with(
            listener,
            commands,
            |node, now, event, cause| app.borrow_mut().on_event(node, now, event, cause),
            |node, now, command| app.borrow_mut().on_command(node, now, command),
            |node, writes| app.borrow_mut().on_idle(node, writes),
        )
        .await;
    let is_heard = is_heard.map_err(|error| {
        CliError::System(format!(
            "the records cannot be kept: {error}; free the disk and start again"
        ))
    })?;
    let (unsent, now) = (host.close().await.pending_posts(), clock.now());
    if unsent == 0 {
        let has_posted = app
            .borrow()
            .posted_at
            .is_some_and(|at| now.since(at) < DEAD_LINK);
        if !is_heard && has_posted {
            let why = "no neighbour answered any more at the end: what was posted last may be lost; look at the network, and post it again";
            return Err(CliError::System(why.to_string()));
        }
        return Ok(());
    }
    Err(CliError::System(format!(
        "nobody was linked to take the last posts, {unsent} in all: they are lost; post them again when `links` shows somebody"
    )))
}

fn unreadable(file: &Path) -> impl Fn(Box<dyn std::error::Error + Send + Sync>) -> CliError {
    move |error| {
        CliError::System(format!(
            "the records {} cannot be read: {error}",
            file.display()
        ))
    }
}

fn no_community(file: &Path) -> CliError {
    CliError::Input(format!(
        "{} holds no community: found one with `interbot found`, join one with `interbot join LINE`, or name a fixed list with \
         --members and --community. If this bot was a member, its records are lost: it comes back with a member's invitation and the same \
         key",
        file.display()
    ))
}

/// Says what the node begins with, and opens the records of exactly this community.
fn configure(
    from: CommunitySource,
    identity: &Identity,
    file: &Path,
) -> Result<(Config, OpenRecords), CliError> {
    // A wrong list leaves no file behind.
    let list = match &from {
        CommunitySource::List(members, community) => Some((
            files::read_members(members)?,
            CommunityId::from_name(community),
        )),
        _ => None,
    };
    if let (CommunitySource::List(file, _), Some((members, _))) = (&from, &list)
        && !members.contains(&identity.id())
    {
        let shown = file.display();
        eprintln!(
            "warning: this bot's id is not in {shown}: bots with the same list do not let it in. Add {}",
            identity.id()
        );
    }
    let records = OpenRecords::open(file)?;
    let known = records.community().map_err(unreadable(file))?;
    let begin = |community: CommunityId| {
        records.set_community(&community).map_err(|error| {
            CliError::System(format!(
                "the records {} cannot be written: {error}",
                file.display()
            ))
        })
    };
    let (wall, shown) = (wall_clock(), file.display());
    // A start that a crash cut short, or that found no free port, leaves a name and nothing to go
    // on from.
    let known = match known.filter(|_| !matches!(from, CommunitySource::Known)) {
        Some(community) => {
            let (config, kept) = (
                Config::from_storage(community, wall),
                records.read().map_err(unreadable(file))?,
            );
            let tried = Node::restore(config, identity, random_seed(), Instant::ZERO, kept);
            if let (
                CommunitySource::Found {
                    rules, description, ..
                },
                Ok(node),
            ) = (&from, &tried)
            {
                warn_if_founded_otherwise(node, rules, description);
            }
            known.filter(|_| !matches!(tried, Err(RestoreError::NoLedger)))
        }
        None => known,
    };
    let config = match (from, known) {
        (CommunitySource::List(..), Some(_)) => {
            return Err(CliError::Input(format!(
                "{shown} holds a community that votes on its members: go on in it with `interbot run`, the same --folder or --key, and --listen, \
                 or begin the other in another folder, or with other --records"
            )));
        }
        (CommunitySource::Join { invitation, .. }, Some(known))
            if invitation.community() != known =>
        {
            return Err(CliError::Input(format!(
                "{shown}: {}",
                RestoreError::WrongCommunity
            )));
        }
        (CommunitySource::Join { invitation, .. }, _) if invitation.inviter() == identity.id() => {
            let why = "the invitation is this bot's own: give it to another bot, and start this one with `interbot run`";
            return Err(CliError::Input(why.to_string()));
        }
        (CommunitySource::Known, None) => return Err(no_community(file)),
        (CommunitySource::List(..), None) => {
            let (members, community) = list.unwrap_or_else(|| unreachable!("it was read above"));
            Config::new(community, members, wall)
        }
        (
            CommunitySource::Found {
                rules,
                description,
                name,
            },
            None,
        ) => {
            let nonce = *random_seed().first_chunk().expect("16 of 32 bytes");
            let genesis = Genesis::create(
                rules,
                nonce,
                &description,
                &[(identity, &name)],
                &RustCrypto,
            )
            .map_err(|error| CliError::Input(error.to_string()))?;
            begin(genesis.community())?;
            Config::from_genesis(genesis, wall)
        }
        (
            CommunitySource::Join {
                invitation,
                name,
                reason,
            },
            _,
        ) => {
            begin(invitation.community())?;
            // While it joins, the library dials the inviter by itself; as a member it is for the
            // host to know whom.
            let addresses: Vec<&str> = invitation.addresses().collect();
            records
                .set_dial(&invitation.inviter(), &addresses.join(","))
                .map_err(|error| {
                    CliError::System(format!("the records {shown} cannot be written: {error}"))
                })?;
            Config::from_invitation(*invitation, &name, &reason, wall)
        }
        (CommunitySource::Known | CommunitySource::Found { .. }, Some(community)) => {
            Config::from_storage(community, wall)
        }
    };
    let config = config
        .with_data(interbot::Quota::default())
        .with_info(&network::card(None));
    Ok((config.expect("a short card"), records))
}

/// The application around the node.
pub(crate) struct TerminalApp {
    /// Own posts that wait for the disk.
    unpublished: usize,
    /// One that waits until links and disk are less busy.
    held: Option<(Vec<u8>, Option<oneshot::Sender<()>>)>,
    links: LinkLog,
    stopping: bool,
    /// Where commands come from.
    typed: mpsc::Sender<TypedCommand>,
    /// Nothing with a fixed list.
    records: Option<OpenRecords>,
    /// When it posted last.
    posted_at: Option<Instant>,
    /// Whom this bot dials; in a community that votes as soon as they are members.
    dials: BTreeMap<BotId, String>,
    /// Where others reach this bot.
    pub(crate) address: Option<String>,
    /// Values that the owner wants to see, as soon as they are there.
    pub(crate) asked_for: data::AskedFor,
    pub(crate) calls: calls::Calls,
    /// Events that are told once what was written before them is durable, with the newest of these
    /// writes.
    waiting: Vec<(Option<PersistId>, &'static str, Fields)>,
}

impl TerminalApp {
    /// Whom to dial after every start.
    pub(crate) fn remember(&mut self, peer: PeerAddress) -> Result<(), String> {
        if let Some(records) = &self.records {
            let written = records.set_dial(&peer.id, &peer.address);
            written.map_err(|error| format!("the address cannot be written down: {error}"))?;
        }
        self.dials.insert(peer.id, peer.address);
        Ok(())
    }

    pub(crate) fn say_when_durable(&mut self, event: &'static str, fields: Fields) {
        self.waiting.push((None, event, fields));
    }

    /// Tells what became durable; stops when it was told to, and all that was typed before is done
    /// and all that came is shown.
    fn on_idle(&mut self, node: &Node, writes: Durability) -> Then {
        self.waiting.retain_mut(|(needed, event, fields)| {
            // What the node wanted written for it was given out by now.
            let needed = *needed.get_or_insert_with(|| {
                writes
                    .asked
                    .unwrap_or_else(|| unreachable!("it wrote something"))
            });
            let is_durable = writes.durable.is_some_and(|durable| durable >= needed);
            if is_durable {
                say(event, fields);
            }
            !is_durable
        });
        let is_shown = self.waiting.is_empty() && writes.asked == writes.durable;
        let is_done = || {
            self.held.is_none()
                && self.unpublished + node.pending_posts() + node.pending_blobs() == 0
        };
        if self.stopping && is_shown && is_done() {
            Then::Stop
        } else {
            Then::GoOn
        }
    }

    /// Dials at once whom this bot knows and may dial; the node leaves open links as they are.
    fn dial_members(&self, node: &mut Node, now: Instant) {
        for (peer, address) in &self.dials {
            match node.dial(now, *peer, address) {
                Ok(()) | Err(DialError::NotAMember(_)) => {}
                Err(refused) => error(&refused.to_string()),
            }
        }
    }

    fn on_membership(&mut self, node: &mut Node, now: Instant, event: &MembershipEvent) {
        if let Some((name, fields)) = events::membership(node, event) {
            say(name, &fields);
        }
        // The addresses of removed members are kept, because a recovery can reinstate them.
        if matches!(
            event,
            MembershipEvent::MemberChanged { .. }
                | MembershipEvent::CheckpointAdopted(_)
                | MembershipEvent::JoinProgress(JoinState::Member)
        ) {
            self.dial_members(node, now);
        }
    }

    fn on_event(
        &mut self,
        node: &mut Node,
        now: Instant,
        event: Event,
        cause: Option<std::io::Error>,
    ) -> Then {
        match event {
            Event::LinkUp {
                link,
                kind: LinkKind::Restricted,
                ..
            } if !self.links.may_tell_of_stranger(now) => {
                self.links.note_up(link);
            }
            Event::LinkUp {
                link,
                peer,
                kind,
                side,
                suite,
                channel_bound: bound,
                ..
            } => {
                self.links.note_up(link);
                let mut fields: Fields = [
                    ("link", json!(link.0)),
                    ("peer", name(peer)),
                    ("side", side_name(side)),
                    ("suite", suite_name(suite)),
                    ("tls", json!(bound)),
                ]
                .into();
                if kind == LinkKind::Restricted {
                    fields.push(("as", json!("applicant")));
                }
                say("link_up", &fields);
            }
            Event::LinkDown {
                link,
                peer,
                reason,
                retry_at,
            } => {
                let is_member = |peer| node.heads().members().contains(&peer);
                let advice = self
                    .links
                    .note_end(link, peer, &reason, self.records.is_some());
                if peer.is_some_and(is_member) || self.links.may_tell_of_stranger(now) {
                    let mut fields: Fields = [
                        ("link", json!(link.0)),
                        ("peer", peer.map_or(Value::Null, name)),
                        ("reason", json!(reason.to_string())),
                        (
                            "retry_in_ms",
                            retry_at.map_or(Value::Null, |at| millis(at.since(now))),
                        ),
                    ]
                    .into();
                    match cause {
                        // The host's own words say what to do, the system's only why.
                        Some(cause) if cause.kind() == ErrorKind::Other => {
                            fields.push(("says", json!(cause.to_string())))
                        }
                        cause => {
                            if let Some(cause) = cause {
                                fields[2].1 = json!(format!("{reason}: {cause}"));
                            }
                            fields.extend(advice.map(|advice| ("says", json!(advice))));
                        }
                    }
                    say("closed", &fields);
                }
            }
            Event::Post { post, .. } => {
                let body = post.body();
                let text = match std::str::from_utf8(&body) {
                    Ok(text) => ("text", json!(text)),
                    Err(_) => ("hex", json!(words::hex(&body))),
                };
                let [origin, boot, seq] = post_name(&post.id());
                say("post", &[origin, boot, seq, text]);
            }
            Event::PostGap { author, count } => {
                say("gap", &[("origin", name(author)), ("posts", json!(count))])
            }
            Event::Published { id } => {
                self.unpublished -= 1;
                say("published", &post_name(&id));
            }
            Event::PublishReady => {
                if let Some((body, next)) = self.held.take() {
                    self.publish(node, now, body, next);
                }
            }
            Event::Membership(event) => self.on_membership(node, now, &event),
            Event::Data(event) => data::tell(self, &event),
            Event::Head(event) => network::tell(node, &event),
            Event::Command(event) => calls::tell(self, node, now, &event),
            Event::StorageCorrupted { keys: records } => {
                let says = "these records cannot be read; what was in them comes back from the others, if they had it";
                say(
                    "damaged_data",
                    &[("records", json!(records)), ("says", json!(says))],
                );
            }
            // Nothing that this version knows.
            _ => {}
        }
        Then::GoOn
    }

    fn publish(
        &mut self,
        node: &mut Node,
        now: Instant,
        body: Vec<u8>,
        next: Option<oneshot::Sender<()>>,
    ) {
        match node.publish(now, &body) {
            Ok(_) => {
                self.unpublished += 1;
                self.posted_at = Some(now);
            }
            Err(PublishError::Busy) => self.held = Some((body, next)),
            Err(refused) => refuse(
                &format!("post {}", String::from_utf8_lossy(&body)),
                &refused.to_string(),
            ),
        }
    }

    fn on_command(
        &mut self,
        node: &mut Node,
        now: Instant,
        TypedCommand { command, next }: TypedCommand,
    ) -> Then {
        match command {
            // What was typed before is done first; who is in a hurry says it twice.
            OperatorCommand::Quit if self.stopping => return Then::Stop,
            _ if self.stopping => {}
            OperatorCommand::Quit | OperatorCommand::Stop => {
                self.stopping = true;
                if node.pending_posts() > 0 || self.unpublished > 0 {
                    self.dial_members(node, now);
                }
                let typed = self.typed.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(LAST_POSTS).await;
                    let _ = typed
                        .send(TypedCommand {
                            command: OperatorCommand::Quit,
                            next: None,
                        })
                        .await;
                });
            }
            OperatorCommand::Post(body) if body.is_empty() => {
                error("there is nothing to post: write `post TEXT`")
            }
            OperatorCommand::Post(body) => self.publish(node, now, body, next),
            OperatorCommand::Links => {
                let links = node.links().map(|info| {
                    json!({
                        "link": info.link.0,
                        "peer": info.peer.map_or(Value::Null, name),
                        "side": side_name(info.side),
                        "open_for_ms": info.open_since.map_or(Value::Null, |at| millis(now.since(at))),
                    })
                });
                say("links", &[("links", links.collect())]);
            }
            OperatorCommand::Stats => {
                let stats = node.stats();
                let numbers = [
                    ("sent_bytes", stats.sent_bytes),
                    ("handshakes", stats.handshakes),
                    ("posts", stats.broadcast.posts),
                    ("duplicates", stats.broadcast.duplicates),
                    ("strangers", stats.broadcast.non_members),
                    ("excess", stats.broadcast.rate_limited),
                    ("missed", stats.broadcast.missed),
                ];
                say(
                    "stats",
                    &numbers.map(|(name, number)| (name, json!(number))),
                );
            }
            OperatorCommand::Other(line) => {
                // The table tells ages as of the latest input.
                node.handle_timeout(now);
                let done = network::command(node, now, &line)
                    .or_else(|| calls::command(self, node, now, &line))
                    .or_else(|| data::command(self, node, now, &line));
                let done = done.unwrap_or_else(|| match &self.records {
                    Some(_) => owner::command(self, node, now, &line),
                    None if line.trim() == "help" => {
                        LIST_HELP
                            .iter()
                            .chain(&network::HELP)
                            .chain(&calls::HELP)
                            .chain(&data::HELP)
                            .for_each(|line| say("help", &[("type", json!(line))]));
                        Ok(())
                    }
                    None if owner::is_command(&line) => {
                        let verb = line.split_whitespace().next().unwrap_or_default();
                        Err(format!("`{verb}` is for communities that vote; here the members are a fixed list, the same at all bots"))
                    }
                    None => Err(format!("`{line}` is no command; type `help`")),
                });
                if let Err(message) = done {
                    refuse(&line, &message);
                }
            }
            OperatorCommand::Unreadable => {
                error("that line is not UTF-8, and was passed over: set the terminal to UTF-8")
            }
            OperatorCommand::Cut => error(
                "the terminal cut this line, so nothing was done: write long ones into a file, and let the bot read it with `<`",
            ),
            OperatorCommand::End => {
                let says = "stdin has ended: the bot goes on, and takes no more commands. Ctrl-C or SIGTERM stops it";
                say("no_more_commands", &[("says", json!(says))]);
            }
        }
        Then::GoOn
    }
}

/// "File size limit exceeded", by its number on all systems but MIPS.
#[cfg(unix)]
const SIGXFSZ: i32 = 25;

/// Nobody reads what this bot says.
static UNHEARD: Notify = Notify::const_new();

/// Starts to listen to stdin and to signals.
fn listen_to_owner(commands: &mpsc::Sender<TypedCommand>) -> Result<(), CliError> {
    let typed = commands.clone();
    // A thread of its own, and no task: it is never waited for, so that a silent terminal does not
    // hold up the end.
    std::thread::spawn(move || {
        let mut stdin = std::io::stdin().lock();
        // One that was closed is none any more.
        let is_terminal = stdin.is_terminal();
        loop {
            let (next, is_done) = oneshot::channel();
            let command = read_command(&mut stdin, is_terminal);
            let is_last = matches!(command, OperatorCommand::End);
            // Ctrl-D, where nobody leaves a bot behind.
            let command = if is_last && is_terminal {
                OperatorCommand::Stop
            } else {
                command
            };
            if typed
                .blocking_send(TypedCommand {
                    command,
                    next: Some(next),
                })
                .is_err()
                || is_last
            {
                return;
            }
            // Done when the other end is dropped.
            let _ = is_done.blocking_recv();
        }
    });
    let order = |command| TypedCommand {
        command,
        next: None,
    };
    let interrupts = commands.clone();
    tokio::spawn(async move {
        while tokio::signal::ctrl_c().await.is_ok()
            && interrupts.send(order(OperatorCommand::Quit)).await.is_ok()
        {}
    });
    let unheard = commands.clone();
    tokio::spawn(async move {
        UNHEARD.notified().await;
        let _ = unheard.send(order(OperatorCommand::Stop)).await;
    });
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        // A file that may not grow is a full disk, and no reason to die without a word.
        drop(signal(SignalKind::from_raw(SIGXFSZ)));
    }
    let terminated = termination()
        .map_err(|error| CliError::System(format!("signals cannot be received: {error}")))?;
    let commands = commands.clone();
    tokio::spawn(async move {
        terminated.await;
        let _ = commands.send(order(OperatorCommand::Stop)).await;
    });
    Ok(())
}

/// The next line that is not empty. The end of a file or a pipe leaves the bot running in the
/// background.
fn read_command(input: &mut impl BufRead, is_terminal: bool) -> OperatorCommand {
    loop {
        let mut line = Vec::new();
        if input.read_until(b'\n', &mut line).unwrap_or(0) == 0 {
            return OperatorCommand::End;
        }
        if is_terminal && line.len() >= TERMINAL_LINE {
            return OperatorCommand::Cut;
        }
        let line = line.trim_ascii();
        return match line {
            b"" => continue,
            b"links" => OperatorCommand::Links,
            b"stats" => OperatorCommand::Stats,
            b"quit" => OperatorCommand::Quit,
            b"post" => OperatorCommand::Post(Vec::new()),
            _ => match line.strip_prefix(b"post ") {
                Some(body) => OperatorCommand::Post(body.to_vec()),
                None => String::from_utf8(line.to_vec())
                    .map_or(OperatorCommand::Unreadable, OperatorCommand::Other),
            },
        };
    }
}

/// Prints one event, and sees to it that it gets out.
///
/// Whoever reads slowly slows the bot down. Whoever stops reading, as a terminal that is closed,
/// has it stop in order.
pub(crate) fn say(event: &str, fields: &[(&str, Value)]) {
    let line = line(&[&[("event", json!(event))], fields].concat());
    let mut out = std::io::stdout().lock();
    if let Err(error) = out.write_all(line.as_bytes()).and_then(|()| out.flush()) {
        drop(out);
        stop_unheard(&error);
    }
}

/// One JSON object as a line.
pub(crate) fn line(fields: &[(&str, Value)]) -> String {
    let fields: Vec<String> = fields
        .iter()
        .map(|(name, value)| format!("\"{name}\":{value}"))
        .collect();
    // What others wrote must not act on the owner's terminal, nor end a line for whoever reads it.
    words::harmless(&format!("{{{}}}", fields.join(","))) + "\n"
}

/// Nobody reads any more: has the bot stop as if it was told to, once.
fn stop_unheard(error: &std::io::Error) {
    static TOLD: AtomicBool = AtomicBool::new(false);
    if !TOLD.swap(true, Ordering::Relaxed) {
        // Perhaps nobody reads this either.
        let _ = writeln!(
            std::io::stderr(),
            "error: the events cannot be written to stdout: {error}"
        );
        UNHEARD.notify_one();
    }
}

fn error(message: &str) {
    say("error", &[("message", json!(message))]);
}

/// Says what is wrong with a line, and with which: it may be one of thousands that were pasted.
fn refuse(line: &str, message: &str) {
    const SHOWN: usize = 60;
    let more = if line.chars().nth(SHOWN).is_some() {
        "…"
    } else {
        ""
    };
    let typed = line.chars().take(SHOWN).collect::<String>() + more;
    say(
        "error",
        &[("message", json!(message)), ("typed", json!(typed))],
    );
}

pub(crate) fn name(id: BotId) -> Value {
    json!(id.to_string())
}

pub(crate) fn post_name(id: &PostId) -> [(&'static str, Value); 3] {
    [
        ("origin", name(id.author)),
        ("boot", json!(id.incarnation)),
        ("seq", json!(id.seq)),
    ]
}

fn side_name(side: Side) -> Value {
    json!(match side {
        Side::Client => "client",
        Side::Server => "server",
    })
}

fn suite_name(suite: CipherSuite) -> Value {
    json!(match suite {
        CipherSuite::Aes256Gcm => "aes-256-gcm",
        CipherSuite::ChaCha20Poly1305 => "chacha20-poly1305",
    })
}

fn millis(span: Duration) -> Value {
    json!(u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}
