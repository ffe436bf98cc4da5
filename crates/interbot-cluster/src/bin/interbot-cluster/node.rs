//! A node's main loop, and its reactions to events.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use interbot::BotId;
use interbot::api::{Error, ErrorKind};
use interbot_cluster::{
    Cluster, ClusterError, ClusterEvent, Directory, Host, HostEvent, MIN_BALLOTS,
};
use interbot_os::terminal::escape_prose;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::output::Output;

/// How long a node that quits waits for its messages to be acknowledged.
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often it checks for that, because an acknowledgement causes no event.
const QUIT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Node {
    pub(crate) host: Host,
    pub(crate) id: BotId,
    pub(crate) output: Output,
    /// The handles of removed friends, whose last messages are reported after the removal.
    pub(crate) removed: BTreeMap<BotId, String>,
    pub(crate) connected: BTreeSet<BotId>,
    pub(crate) is_quitting: bool,
    /// The directory that was reported last.
    reported: Option<Directory>,
    /// The reason that was reported last for not reaching the relay.
    relay_problem: Option<String>,
    /// Whether a failure to join has been reported since this node was last in a cluster.
    is_join_failure_reported: bool,
}

impl Node {
    pub(crate) fn new(host: Host, id: BotId, output: Output) -> Self {
        Self {
            host,
            id,
            output,
            removed: BTreeMap::new(),
            connected: BTreeSet::new(),
            is_quitting: false,
            reported: None,
            relay_problem: None,
            is_join_failure_reported: false,
        }
    }

    /// Runs until the user quits. The end of standard input does not stop the node.
    pub(crate) async fn run(mut self, mut lines: mpsc::Receiver<String>) -> Result<(), Error> {
        self.report_directory()?;
        self.host.update(Cluster::join)?;

        while !self.is_quitting {
            tokio::select! {
                event = self.host.next_event() => self.handle_host_event(event?)?,
                Some(line) = lines.recv() => self.handle_line(&line).await?,
            }
        }
        self.finish_messages().await
    }

    /// Waits briefly for the messages that are on their way, and reports those that remain.
    /// Fails if there are any.
    async fn finish_messages(&mut self) -> Result<(), Error> {
        let deadline = Instant::now() + QUIT_TIMEOUT;
        loop {
            self.handle_events_for(QUIT_CHECK_INTERVAL).await?;
            let cluster = self.host.cluster();
            let mut remaining = cluster.unsent_texts().chain(cluster.unconfirmed_texts());
            if remaining.next().is_none() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                break;
            }
        }

        for (friend, text) in self.host.cluster().unconfirmed_texts() {
            self.report_unconfirmed(friend, text)?;
        }
        for (friend, text) in self.host.cluster().unsent_texts() {
            self.report_undelivered(friend, text, "this node quit before the friend answered")?;
        }
        Err(Error::new(ErrorKind::Io, "not every text was acknowledged"))
    }

    pub(crate) async fn handle_events_for(&mut self, duration: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + duration;
        while let Ok(event) = timeout_at(deadline, self.host.next_event()).await {
            self.handle_host_event(event?)?;
        }
        Ok(())
    }

    pub(crate) fn handle_host_event(&mut self, event: HostEvent) -> Result<(), Error> {
        match event {
            HostEvent::Cluster(event) => self.handle_event(event),
            HostEvent::RelayUnreachable(reason) if self.relay_problem.as_ref() != Some(&reason) => {
                let error = Error::new(ErrorKind::Io, format!("cannot reach the relay: {reason}"));
                self.relay_problem = Some(reason);
                self.output
                    .error(&error.with_hint("check --relay and --network; this node keeps trying"))
            }
            HostEvent::StorageRepaired(report) => self.output.emit(
                "warning",
                json!({"message": report}),
                &format!("warning: {report}"),
            ),
            _ => Ok(()),
        }
    }

    fn handle_event(&mut self, event: ClusterEvent) -> Result<(), Error> {
        match event {
            ClusterEvent::JoinFailed { tried } => self.report_join_failure(&tried),
            ClusterEvent::MembersChanged(_) | ClusterEvent::ControllerChanged(_) => {
                self.report_directory()
            }
            ClusterEvent::ControllerMisbehaved(id) => self.output.emit(
                "controller_misbehaved",
                json!({"id": id.to_string()}),
                &format!(
                    "the controller {} signed false messages and will be replaced",
                    id.short()
                ),
            ),
            ClusterEvent::LeftCluster => {
                self.reported = None;
                self.output.emit(
                    "left",
                    json!({}),
                    "no longer in a cluster; asking the relay for one",
                )
            }
            ClusterEvent::KeyLookupFinished { handle, key, votes } => {
                self.finish_lookup(&handle, key, votes)
            }
            ClusterEvent::UnknownSender(id) => self.output.emit(
                "friend_request",
                json!({"id": id.to_string()}),
                &format!(
                    "{} wants to talk; to accept, type /add {id} NAME",
                    id.short()
                ),
            ),
            ClusterEvent::FriendConnected { friend, is_direct } => {
                self.handle_connected(friend, is_direct)
            }
            ClusterEvent::FriendUnreachable(friend) => self.handle_unreachable(friend),
            ClusterEvent::TextUnsent {
                friend,
                text,
                reason,
            } => self.report_unsent(&friend, &text, reason),
            ClusterEvent::TextUnconfirmed { friend, text } => {
                self.report_unconfirmed(&friend, &text)
            }
            ClusterEvent::Text { friend, text } => {
                let name = self.friend_handle(&friend);
                let text = String::from_utf8_lossy(&text);
                self.output.emit(
                    "message",
                    json!({"id": friend.to_string(), "handle": name, "text": text}),
                    &format!("<{name}> {}", escape_prose(&text)),
                )
            }
            _ => Ok(()),
        }
    }

    fn report_join_failure(&mut self, tried: &[SocketAddr]) -> Result<(), Error> {
        if self.is_join_failure_reported {
            return Ok(());
        }
        self.is_join_failure_reported = true;

        let tried: Vec<_> = tried.iter().map(SocketAddr::to_string).collect();
        let message = format!(
            "cannot join a cluster: its members are unreachable or refuse this node (tried {})",
            tried.join(", ")
        );
        let hint = "ask their owners whether these ports are open; this node keeps trying";
        self.output
            .error(&Error::new(ErrorKind::Io, message).with_hint(hint))
    }

    /// Prints how the directory differs from the one that was reported last.
    fn report_directory(&mut self) -> Result<(), Error> {
        let Some(new) = self.host.cluster().directory().cloned() else {
            return Ok(());
        };
        let Some(old) = self.reported.replace(new.clone()) else {
            self.relay_problem = None;
            self.is_join_failure_reported = false;
            return self.report_joined(&new);
        };

        for (event, verb, from, to) in [
            ("member_joined", "joined", &new, &old),
            ("member_left", "left", &old, &new),
        ] {
            for member in from
                .members
                .iter()
                .filter(|member| to.get(&member.key).is_none())
            {
                let handle = member.handle();
                let count = new.members.len();
                self.output.emit(
                    event,
                    json!({"id": member.key.to_string(), "handle": handle, "members": count}),
                    &format!("{handle} {verb} (members: {count})"),
                )?;
            }
        }

        if old.controller != new.controller {
            self.report_controller(&new)?;
        }
        Ok(())
    }

    fn report_joined(&self, directory: &Directory) -> Result<(), Error> {
        let handle = member_handle(directory, &self.id);
        let cluster = cluster_name(directory);
        let count = directory.members.len();
        self.output.emit(
            "joined",
            json!({"handle": handle, "cluster": cluster, "members": count}),
            &format!("in cluster {cluster} as {handle} (members: {count})"),
        )?;
        self.report_controller(directory)
    }

    fn report_controller(&self, directory: &Directory) -> Result<(), Error> {
        let id = directory.controller;
        let term = directory.version.term.0;
        let handle = member_handle(directory, &id);
        self.output.emit(
            "controller",
            json!({"id": id.to_string(), "handle": handle, "term": term}),
            &format!("{handle} is the controller in term {term}"),
        )
    }

    fn finish_lookup(
        &mut self,
        handle: &str,
        key: Option<BotId>,
        (votes, size): (usize, usize),
    ) -> Result<(), Error> {
        let Some(key) = key else {
            let error = match votes {
                0 => Error::new(ErrorKind::NotFound, format!("no cluster knows {handle}"))
                    .with_hint("check the handle, and that both nodes can be reached"),
                _ => Error::new(
                    ErrorKind::NotFound,
                    format!("the key of {handle} was not confirmed ({votes} of {size} members voted for it)"),
                )
                .with_hint(format!(
                    "that takes an undisputed majority of at least {MIN_BALLOTS}; ask its owner for the id, and type /add ID NAME"
                )),
            };
            return self.output.error(&error);
        };

        self.output.emit(
            "key_confirmed",
            json!({"handle": handle, "id": key.to_string(), "votes": votes, "members": size}),
            &format!("{votes} of {size} members confirmed the key of {handle}"),
        )?;
        let name = handle.split_once('#').map_or(handle, |(name, _)| name);
        let result = self.add_friend(key, name);
        self.report(result)
    }

    fn handle_connected(&mut self, friend: BotId, is_direct: bool) -> Result<(), Error> {
        if self.connected.insert(friend) {
            let name = self.friend_handle(&friend);
            let route = if is_direct {
                "directly"
            } else {
                "through the controllers"
            };
            self.output.emit(
                "connected",
                json!({"id": friend.to_string(), "handle": name, "direct": is_direct}),
                &format!("connected to {name} {route}"),
            )?;
        }
        Ok(())
    }

    fn handle_unreachable(&mut self, friend: BotId) -> Result<(), Error> {
        let name = self.friend_handle(&friend);
        if self.connected.remove(&friend) {
            let fields = json!({"id": friend.to_string(), "handle": name});
            self.output
                .emit("disconnected", fields, &format!("disconnected from {name}"))?;
        }
        Ok(())
    }

    fn report_unsent(
        &self,
        friend: &BotId,
        text: &[u8],
        reason: ClusterError,
    ) -> Result<(), Error> {
        let cause = match reason {
            ClusterError::NotConnected => {
                "that node is offline or cut off, or has not added this one"
            }
            ClusterError::InvalidFriend => "the friend was removed before it answered",
            _ => &reason.to_string(),
        };
        self.report_undelivered(friend, text, cause)
    }

    fn report_undelivered(&self, friend: &BotId, text: &[u8], cause: &str) -> Result<(), Error> {
        let text = String::from_utf8_lossy(text);
        let message = format!("not delivered to {}: {text}", self.friend_handle(friend));
        self.output
            .error(&Error::new(ErrorKind::Timeout, message).with_hint(cause))
    }

    fn report_unconfirmed(&self, friend: &BotId, text: &[u8]) -> Result<(), Error> {
        let cause = "that node did not acknowledge it; it may have arrived all the same";
        self.report_undelivered(friend, text, cause)
    }

    /// Returns a friend's name and id prefix, in the form of a handle.
    pub(crate) fn friend_handle(&self, friend: &BotId) -> String {
        match self.host.cluster().friend_name(friend) {
            Some(name) => interbot_cluster::handle(name, friend),
            None => self.removed.get(friend).cloned().unwrap_or_default(),
        }
    }
}

pub(crate) fn cluster_name(directory: &Directory) -> String {
    let [a, b, c, d, ..] = directory.cluster.0;
    format!("{:08x}", u32::from_be_bytes([a, b, c, d]))
}

fn member_handle(directory: &Directory, id: &BotId) -> String {
    interbot_cluster::handle(directory.get(id).map_or("", |member| &member.name), id)
}
