//! The commands that a node reads from standard input.

use std::time::Duration;

use interbot::BotId;
use interbot::api::{Error, ErrorKind};
use interbot_cluster::ClusterError;
use serde_json::json;

use crate::node::{Node, cluster_name};
use crate::{invalid, parse_name};

const HELP: &str = "\
/members          list the members of this node's cluster
/add HANDLE       add a friend such as ann#70tm60gc, whose cluster confirms its key by a vote
/add ID NAME      add a friend whose id you know
/remove FRIEND    remove a friend
/friends          list the friends, with the safety codes to compare with their owners
/msg FRIEND TEXT  send a message; FRIEND is a name, handle or id
/quit             exit";

/// How often, and at which interval, a command is repeated that cannot be executed yet.
const RETRIES: u32 = 25;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Why a command failed.
pub(crate) enum Failure {
    /// The command was not executed, and the node continues.
    Refused(Error),
    /// The storage or the output failed, and the node stops.
    Fatal(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Fatal(error)
    }
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Self {
        Self::Refused(match error {
            ClusterError::NoController => Error::new(ErrorKind::Unavailable, error)
                .with_hint("try again when this node has joined, or a new controller is elected"),
            ClusterError::TooManyTexts => {
                Error::new(ErrorKind::Unavailable, error).with_hint("try again in a minute")
            }
            ClusterError::RateLimited | ClusterError::LookupInProgress => {
                Error::new(ErrorKind::Busy, error).with_hint("try again in a few seconds")
            }
            ClusterError::TooManyUnsent => {
                invalid(error).with_hint("wait until the friend answers")
            }
            _ => invalid(error),
        })
    }
}

fn refused(message: impl std::fmt::Display, hint: &str) -> Failure {
    Failure::Refused(invalid(message).with_hint(hint))
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim_start())
}

impl Node {
    /// Executes a line. Waits briefly if that needs a link to the controller, which a new member
    /// lacks, or a friend's acknowledgements.
    pub(crate) async fn handle_line(&mut self, line: &str) -> Result<(), Error> {
        for _ in 0..RETRIES {
            match self.execute(line.trim()) {
                Err(Failure::Refused(error)) if error.kind == ErrorKind::Unavailable => {}
                result => return self.report(result),
            }
            self.handle_events_for(RETRY_INTERVAL).await?;
        }
        let result = self.execute(line.trim());
        self.report(result)
    }

    /// Prints a refusal, and passes a fatal error on.
    pub(crate) fn report(&self, result: Result<(), Failure>) -> Result<(), Error> {
        match result {
            Ok(()) => Ok(()),
            Err(Failure::Refused(error)) => self.output.error(&error),
            Err(Failure::Fatal(error)) => Err(error),
        }
    }

    fn execute(&mut self, line: &str) -> Result<(), Failure> {
        let (command, arguments) = split_word(line);
        match (command, split_word(arguments)) {
            ("", _) => Ok(()),
            ("/help", _) => Ok(self.output.emit("help", json!({"text": HELP}), HELP)?),
            ("/members", _) => self.list_members(),
            ("/friends", _) => self.list_friends(),
            ("/add", (handle, "")) if handle.contains('#') => self.look_up(handle),
            ("/add", (_, "")) => Err(refused(
                "expected a handle such as ann#70tm60gc, or an id and a name",
                "/members lists the handles in this cluster",
            )),
            ("/add", (id, name)) => {
                let hint = "type /add HANDLE, or /add ID NAME";
                let id = id.parse().map_err(|error| refused(error, hint))?;
                self.add_friend(id, &parse_name(name).map_err(|error| refused(error, hint))?)
            }
            ("/remove", (friend, _)) => self.remove_friend(self.find_friend(friend)?),
            ("/msg", (_, "")) => Err(refused("the message is empty", "type /msg FRIEND TEXT")),
            ("/msg", (friend, text)) => self.send(self.find_friend(friend)?, text),
            ("/quit", _) => {
                self.is_quitting = true;
                Ok(())
            }
            _ => Err(refused(format!("unknown command {command}"), "type /help")),
        }
    }

    fn list_members(&self) -> Result<(), Failure> {
        let directory = self.host.cluster().directory();
        let directory = directory.ok_or_else(|| {
            refused(
                "this node is not in a cluster yet",
                "wait until it has joined",
            )
        })?;

        let cluster = cluster_name(directory);
        let term = directory.version.term.0;
        let mut list = Vec::new();
        let mut text = format!("cluster {cluster}, term {term}");
        for member in &directory.members {
            let role = match member.key {
                id if id == directory.controller => "controller",
                id if Some(id) == directory.backup => "backup",
                _ => "member",
            };
            let id = member.key;
            let handle = member.handle();
            let address = member.address.to_string();
            let own = if id == self.id { "  (this node)" } else { "" };
            text += &format!("\n  {handle:<20} {role:<10} {address}{own}");
            list.push(
                json!({"id": id.to_string(), "handle": handle, "role": role, "address": address}),
            );
        }

        let fields = json!({"cluster": cluster, "term": term, "members": list});
        Ok(self.output.emit("members", fields, &text)?)
    }

    fn list_friends(&self) -> Result<(), Failure> {
        let mut list = Vec::new();
        let mut lines = Vec::new();
        for id in self.host.cluster().friends() {
            let handle = self.friend_handle(id);
            let code = self.host.cluster().safety_code(id);
            let is_connected = self.connected.contains(id);
            let state = if is_connected { "  (connected)" } else { "" };
            lines.push(format!("{handle:<20} safety code {code}{state}"));
            list.push(json!({
                "id": id.to_string(), "handle": handle, "safety_code": code, "connected": is_connected
            }));
        }
        if lines.is_empty() {
            lines.push("no friends yet; type /add HANDLE".into());
        }

        Ok(self
            .output
            .emit("friends", json!({"friends": list}), &lines.join("\n"))?)
    }

    fn look_up(&mut self, handle: &str) -> Result<(), Failure> {
        self.host
            .update(|cluster, now| cluster.look_up_key(now, handle))??;
        let text = format!("asking the cluster of {handle} for its key; this takes 10 s");
        Ok(self
            .output
            .emit("looking_up", json!({"handle": handle}), &text)?)
    }

    pub(crate) fn add_friend(&mut self, id: BotId, name: &str) -> Result<(), Failure> {
        self.host
            .update(|cluster, now| cluster.add_named_friend(now, id, name))??;

        let handle = self.friend_handle(&id);
        let code = self.host.cluster().safety_code(&id);
        self.output.emit(
            "friend_added",
            json!({"id": id.to_string(), "handle": handle, "safety_code": code}),
            &format!("added {handle}; its owner should see the safety code {code}"),
        )?;

        // The call appears there as a friend request.
        self.host.update(|cluster, now| cluster.call(now, id))??;
        Ok(())
    }

    fn remove_friend(&mut self, id: BotId) -> Result<(), Failure> {
        let handle = self.friend_handle(&id);
        self.removed.insert(id, handle.clone());
        self.host
            .update(|cluster, now| cluster.remove_friend(now, &id))?;
        self.connected.remove(&id);
        let fields = json!({"id": id.to_string(), "handle": handle});
        Ok(self
            .output
            .emit("friend_removed", fields, &format!("removed {handle}"))?)
    }

    fn find_friend(&self, target: &str) -> Result<BotId, Failure> {
        let cluster = self.host.cluster();
        let mut matches = cluster.friends().filter(|id| {
            cluster.friend_name(id) == Some(target)
                || self.friend_handle(id) == target
                || id.to_string() == target
        });
        match (matches.next(), matches.next()) {
            (Some(id), None) => Ok(*id),
            (None, _) => Err(refused(
                format!("{target:?} is not a friend"),
                "see /friends and /add",
            )),
            _ => Err(refused(
                format!("several friends are named {target}"),
                "use the handle",
            )),
        }
    }

    fn send(&mut self, friend: BotId, text: &str) -> Result<(), Failure> {
        self.host
            .update(|cluster, now| cluster.send_text(now, &friend, text.as_bytes()))??;
        Ok(())
    }
}
