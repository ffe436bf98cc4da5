//! Runs a peer: its socket, its storage, and the terminal or JSON interface.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use interbot_microblog::{
    BlogAction, BlogConfig, BlogEvent, BlogHash, BlogName, BlogPeerState, BlogPost, BlogRequest,
    Microblog,
};
use interbot_os::stdin::read_lines;
use interbot_os::terminal::{escape, escape_json};
use interbot_os::{Clock, random_seed, termination_signal};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::https::{Https, Response};
use crate::net::Socket;
use crate::storage::ItemLog;
use crate::timeline::Timeline;
use crate::{Failure, Options, failure, read_key};

const HELP: &str = "\
Each line that you type is published as a post. Commands:
  /peers              list the peers on the server
  /follow NAME        show a peer's posts, starting with the first
  /unfollow NAME      stop following a peer
  /reply NUMBER TEXT  reply to a post
  /read               show all posts, grouped by thread
  /quit               exit";

/// Maximum number of datagrams handled in a row, so that other inputs are not starved.
const MAX_BATCH: usize = 64;
/// Maximum number of lines that are read ahead, and whose posts share one flush to the disk.
const MAX_BURST: usize = 1_024;

struct Host {
    name: BlogName,
    clock: Clock,
    socket: Socket,
    server: Arc<Https>,
    /// The HTTPS requests in flight.
    requests: JoinSet<(BlogRequest, Result<Response, String>)>,
    /// The cause of the latest failed HTTPS request, so that it is printed only once.
    last_request_error: Option<String>,
    storage: ItemLog,
    blog: Microblog,
    /// The followed peers that the user has been told are fully synced, and whose sync has not
    /// failed since.
    synced: BTreeSet<BlogName>,
    /// The posts shown to the user, or `None` in JSON mode.
    timeline: Option<Timeline>,
}

pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    let (Some(name), Some(server)) = (options.name, options.server) else {
        return Err("--name and --server are required".into());
    };
    let key = read_key(&options.key)?;
    let mut storage_path = options.key.into_os_string();
    storage_path.push(".records");

    let mut config = BlogConfig::new(name.clone());
    config.poll_interval = Duration::from_secs(options.every);
    config.has_unix_dates = options.unix_dates;
    config.accepts_unsigned = options.unsigned;

    let clock = Clock::start();
    let mut host = Host {
        name: name.clone(),
        clock,
        socket: Socket::bind(options.udp).await?,
        server: Arc::new(Https::new(&server, &options.ca)?),
        requests: JoinSet::new(),
        last_request_error: None,
        storage: ItemLog::open(storage_path.as_ref(), std::io::stderr())?,
        blog: Microblog::new(config, key, random_seed(), clock.now()),
        synced: BTreeSet::new(),
        timeline: (!options.json).then(Timeline::default),
    };

    let own_items = host.load(&name)?;
    host.blog.restore(own_items);
    for peer in options.follow {
        host.follow(peer)?;
    }
    for text in &options.post {
        host.blog.publish(clock.now(), text, None)?;
    }

    host.run_loop(&mut read_lines(MAX_BURST)).await
}

impl Host {
    async fn run_loop(&mut self, input: &mut mpsc::Receiver<String>) -> Result<(), Failure> {
        let mut buffer = vec![0; 65_536];
        // Create the future once. A new one per iteration could miss a signal.
        let mut stop = std::pin::pin!(termination_signal()?);

        loop {
            self.drain_actions().await?;
            let wake_at = self.blog.wake_at();
            tokio::select! {
                received = self.socket.udp.recv_from(&mut buffer) => {
                    let (length, from) = received?;
                    self.handle_datagrams(&mut buffer, length, from);
                }
                Some(Ok((request, response))) = self.requests.join_next() => {
                    self.handle_response(&request, response)?;
                }
                Some(first) = input.recv() => {
                    if self.handle_burst(first, input).await?.is_break() {
                        return Ok(());
                    }
                }
                () = self.clock.sleep_until(wake_at) => {
                    self.blog.handle_timeout(self.clock.now());
                }
                () = &mut stop => return Ok(()),
            }
        }
    }

    /// Handles the line `first`, and those that are waiting in `input` up to the first command.
    /// Breaks if the user has quit.
    async fn handle_burst(
        &mut self,
        first: String,
        input: &mut mpsc::Receiver<String>,
    ) -> Result<ControlFlow<()>, Failure> {
        let waiting = std::iter::from_fn(|| input.try_recv().ok());
        for line in std::iter::once(first).chain(waiting).take(MAX_BURST) {
            let line = line.trim_end();
            if self.timeline.is_none() || !line.starts_with('/') {
                self.handle_line(line)?;
                continue;
            }

            // A command may refer to the posts before it, or end the program.
            self.drain_actions().await?;
            if line == "/quit" {
                return Ok(ControlFlow::Break(()));
            }
            self.handle_line(line)?;
            break;
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Passes the result of an HTTPS request to the state machine, and prints the cause of a
    /// failure.
    fn handle_response(
        &mut self,
        request: &BlogRequest,
        result: Result<Response, String>,
    ) -> Result<(), Failure> {
        let response = result
            .as_ref()
            .ok()
            .map(|(status, body)| (*status, &body[..]));
        self.blog
            .handle_response(self.clock.now(), request, response);

        let error = result.err();
        if let Some(cause) = error.as_ref().filter(|_| error != self.last_request_error) {
            let hint = "check --server, and that --ca names the server's certificate";
            writeln!(
                std::io::stderr(),
                "warning: request failed: {}\nhint: {hint}",
                escape(cause)
            )?;
        }
        self.last_request_error = error;
        Ok(())
    }

    /// Handles the received datagram in `buffer`, and then any further datagrams that are already
    /// queued on the socket.
    fn handle_datagrams(&mut self, buffer: &mut [u8], length: usize, from: SocketAddr) {
        self.blog
            .handle_datagram(self.clock.now(), from, &buffer[..length]);
        for _ in 1..MAX_BATCH {
            let Ok((length, from)) = self.socket.udp.try_recv_from(buffer) else {
                break;
            };
            self.blog
                .handle_datagram(self.clock.now(), from, &buffer[..length]);
        }
    }

    /// Performs all pending actions of the state machine. Data to persist is written to the storage
    /// log before events are shown, except that a changed key is shown first (MB-11).
    ///
    /// An own post is also made durable, because no other peer can restore it. Followers learn of
    /// it only from the reply to a datagram, and none is handled before this method has returned.
    async fn drain_actions(&mut self) -> Result<(), Failure> {
        loop {
            let mut events = Vec::new();
            let mut has_own_post = false;
            while let Some(action) = self.blog.poll() {
                match action {
                    BlogAction::Send { to, bytes } => self.socket.send(to, &bytes).await,
                    BlogAction::Request(request) => {
                        let server = self.server.clone();
                        self.requests.spawn(async move {
                            let response = server
                                .request(&request)
                                .await
                                .map_err(|error| error.to_string());
                            (request, response)
                        });
                    }
                    BlogAction::Persist { peer, item } => {
                        has_own_post |= peer == self.name;
                        self.storage.add(&peer, &item);
                    }
                    BlogAction::Notify(event @ BlogEvent::KeyChanged { .. }) => self.show(event)?,
                    BlogAction::Notify(event) => events.push(event),
                }
            }

            self.storage.flush()?;
            if has_own_post {
                self.storage.sync()?;
            }
            if events.is_empty() {
                return Ok(());
            }
            for event in events {
                self.show(event)?;
            }
        }
    }

    /// Loads the stored posts and sync progress of one peer from the storage log, adds the posts to
    /// the displayed timeline, and returns the loaded data.
    fn load(&mut self, peer: &BlogName) -> Result<Vec<bytes::Bytes>, Failure> {
        let items = self.storage.items_of(peer)?;
        if let Some(timeline) = &mut self.timeline {
            for item in &items {
                if let Some(post) = BlogPost::decode(item) {
                    timeline.add(peer.clone(), BlogHash::of(item), post);
                }
            }
        }
        Ok(items)
    }

    fn follow(&mut self, peer: BlogName) -> Result<(), Failure> {
        let items = self.load(&peer)?;
        self.blog.follow(self.clock.now(), peer, items);
        Ok(())
    }

    /// Handles a line of user input: runs it as a slash command, or publishes it as a post. In JSON
    /// mode, every line is a post.
    fn handle_line(&mut self, line: &str) -> Result<(), Failure> {
        let command = line.strip_prefix('/').filter(|_| self.timeline.is_some());
        let (command, rest) = match command {
            Some(command) => command.split_once(' ').unwrap_or((command, "")),
            None if line.is_empty() => return Ok(()),
            None => ("say", line),
        };

        let response = match (command, BlogName::new(rest.trim())) {
            ("say", _) => self.publish(rest, None),
            ("follow", Ok(peer)) => {
                self.follow(peer)?;
                None
            }
            ("unfollow", Ok(peer)) => {
                self.blog.unfollow(self.clock.now(), &peer);
                None
            }
            ("peers", _) => {
                self.blog.list_peers();
                None
            }
            ("read", _) => self
                .timeline
                .as_ref()
                .map(|timeline| timeline.threads().join("\n")),
            ("reply", _) => {
                let (number, text) = rest.split_once(' ').unwrap_or_default();
                match number
                    .parse()
                    .ok()
                    .and_then(|number| self.timeline.as_ref()?.hash(number))
                {
                    Some(hash) => self.publish(text, Some(hash)),
                    None => Some(
                        "Usage: /reply NUMBER TEXT, with the number of a post shown above.".into(),
                    ),
                }
            }
            _ => Some(HELP.into()),
        };

        if let Some(response) = response {
            match self.timeline {
                Some(_) => self.print(&response)?,
                // In JSON mode, standard output carries only JSON.
                None => writeln!(std::io::stderr(), "{response}")?,
            }
        }
        Ok(())
    }

    /// Publishes a post. Returns the error message if that fails.
    fn publish(&mut self, text: &str, reply_to: Option<BlogHash>) -> Option<String> {
        self.blog
            .publish(self.clock.now(), text, reply_to)
            .err()
            .map(|error| format!("error: {error}"))
    }

    /// Prints an event as text or as JSON. Returns an error if the event reports that the
    /// rendezvous server refused this peer's registration.
    fn show(&mut self, event: BlogEvent) -> Result<(), Failure> {
        if let BlogEvent::PeerStateChanged { peer, state } = &event {
            let should_print = match state {
                BlogPeerState::Syncing => false,
                BlogPeerState::Synced => self.synced.insert(peer.clone()),
                _ => {
                    self.synced.remove(peer);
                    true
                }
            };
            if !should_print {
                return Ok(());
            }
        }

        let line = match (event, &mut self.timeline) {
            (BlogEvent::RegistrationRefused { reason }, _) => {
                let message = format!(
                    "the server refused to register {}: {}",
                    self.name,
                    escape(&reason)
                );
                return Err(failure(
                    message,
                    "use the key file that it was registered with, choose another name, or ask the \
                     server's operator to free the name",
                ));
            }
            (BlogEvent::Post { peer, hash, post }, Some(timeline)) => {
                let number = timeline.add(peer, hash, post);
                timeline.line(number)
            }
            (BlogEvent::Post { peer, hash, post }, None) => {
                let event = json!({
                    "event": "post",
                    "peer": peer.as_str(),
                    "hash": hash.to_string(),
                    "reply_to": post.reply_to.map(|hash| hash.to_string()),
                    "text": post.text,
                });
                escape_json(&event.to_string())
            }
            (BlogEvent::KeyChanged { peer, key }, None) => {
                let key = key.map(|key| key.to_string());
                let event = json!({ "event": "key_changed", "peer": peer.as_str(), "key": key });
                escape_json(&event.to_string())
            }
            (BlogEvent::Registered, None) => {
                json!({ "event": "registered", "name": self.name.as_str() }).to_string()
            }
            (BlogEvent::Registered, Some(_)) => {
                self.blog.list_peers();
                format!(
                    "You are registered as {}. Type /help for a list of commands.",
                    self.name
                )
            }
            (event, timeline) => {
                let text = describe(&event);
                if timeline.is_none() {
                    // In JSON mode, standard output carries only JSON.
                    return Ok(writeln!(std::io::stderr(), "{text}")?);
                }
                text
            }
        };
        self.print(&line)
    }

    fn print(&self, line: &str) -> Result<(), Failure> {
        Ok(writeln!(std::io::stdout(), "{line}")?)
    }
}

/// Describes a status event for the user.
fn describe(event: &BlogEvent) -> String {
    match event {
        BlogEvent::ServerUnreachable => {
            "The server is not responding, or has no room for another name; retrying.".into()
        }
        BlogEvent::KeyChanged { peer, key } => {
            let peer = escape(peer.as_str());
            let change = if key.is_some() { "another" } else { "no" };
            format!(
                "Warning: the server now lists {change} key for {peer}, so further posts may be \
                 from somebody else. Check with {peer} by other means, or type /unfollow {peer}."
            )
        }
        BlogEvent::Peers(names) => {
            let names: Vec<String> = names.iter().map(|name| escape(name.as_str())).collect();
            format!("Peers on the server: {}", names.join(", "))
        }
        BlogEvent::PeerStateChanged { peer, state } => {
            let state = match state {
                BlogPeerState::Unlisted => "is not listed on the server; retrying",
                BlogPeerState::Unreachable => {
                    "is not responding; retrying. If the peer is online, NAT traversal has failed, \
                     and one of you needs to pass a forwarded port with --udp"
                }
                BlogPeerState::Unsigned => {
                    "does not sign its replies; restart with --unsigned to accept them"
                }
                BlogPeerState::Synced => "is up to date; polling for new posts",
                BlogPeerState::TooLarge => "has published more than the limit for one peer",
                _ => "is being synchronised",
            };
            format!("{} {state}.", escape(peer.as_str()))
        }
        other => format!("{other:?}"),
    }
}
