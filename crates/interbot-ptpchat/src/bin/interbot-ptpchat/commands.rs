//! The lines that the user types: messages, and commands that start with `/`.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use interbot::api::{Error, ErrorKind};
use interbot_ptpchat::{Attachment, ChannelSummary, Guid, MAX_ATTACHMENT_BYTES};
use serde_json::{Value, json};

use crate::chat::{Chat, Draft, MAX_PENDING, display_name};
use crate::io_error;

const HELP: &str = "\
/join CHANNEL        join a channel, or switch to it; messages go to that channel
/leave [CHANNEL]     leave the current channel, or the named one
/channels            list the joined channels and those that others announce
/attach FILE         send a file of at most 32 KiB
/save N [FILE]       save the received attachment N, without overwriting a file
/admit ID [CHANNEL]  talk with a node in the current closed channel, or the named one
/quit                leave all channels and exit
//TEXT               send a message that starts with /";

/// The response to a line.
pub(crate) enum Reply {
    /// Nothing is printed. Events may follow.
    Silent,
    Event {
        name: &'static str,
        /// The output with `--json`.
        fields: Value,
        /// The output without it.
        lines: Vec<String>,
    },
}

fn invalid(message: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidArgument, message)
}

fn too_many_messages() -> Error {
    Error::new(ErrorKind::Busy, "too many messages are waiting to be sent")
}

impl Chat {
    /// Executes a line from standard input, and prints the result.
    pub(crate) fn handle_line(&mut self, line: &str) -> io::Result<()> {
        let result = match line.strip_prefix('/') {
            Some(text) if text.starts_with('/') => self.send_to_current(text, Vec::new()),
            Some(command) => {
                let (name, argument) = command.split_once(' ').unwrap_or((command, ""));
                self.execute(name, argument.trim())
            }
            None if line.trim().is_empty() => Ok(Reply::Silent),
            None => self.send_to_current(line, Vec::new()),
        };
        self.report(result)
    }

    pub(crate) fn report(&mut self, result: Result<Reply, Error>) -> io::Result<()> {
        match result {
            Ok(Reply::Silent) => Ok(()),
            Ok(Reply::Event {
                name,
                fields,
                lines,
            }) => self.emit(name, fields, lines),
            Err(error) => {
                self.has_failed = true;
                let fields = json!({"why": error.message, "hint": error.hint});
                self.emit(
                    "refused",
                    fields,
                    format!("{error:#}").lines().map(String::from),
                )
            }
        }
    }

    fn execute(&mut self, command: &str, argument: &str) -> Result<Reply, Error> {
        match command {
            "help" => Ok(Reply::Event {
                name: "help",
                fields: json!({"text": HELP}),
                lines: HELP.lines().map(Into::into).collect(),
            }),
            "join" => self.join(argument),
            "leave" => self.leave_named_or_current(argument),
            "channels" => Ok(list_channels(&self.node.channels())),
            "attach" => self.send_to_current("", vec![read_attachment(Path::new(argument))?]),
            "save" => self.save(argument),
            "admit" => self.admit(argument),
            "quit" => {
                self.is_quitting = true;
                Ok(Reply::Silent)
            }
            _ => Err(invalid(format!("unknown command /{command}")).with_hint("type /help")),
        }
    }

    /// Returns the channel to which messages go.
    fn current(&self) -> Result<String, Error> {
        let missing =
            || invalid("no channel is joined").with_hint("type /channels, or /join CHANNEL");
        self.joined.last().cloned().ok_or_else(missing)
    }

    fn join(&mut self, channel: &str) -> Result<Reply, Error> {
        let is_joined = self.joined.iter().any(|joined| joined == channel);
        if !is_joined {
            self.node
                .join(self.clock.now(), channel, self.args.closed)
                .map_err(invalid)?;
        }

        self.joined.retain(|joined| joined != channel);
        self.joined.push(channel.into());
        if !is_joined {
            return Ok(Reply::Silent);
        }
        Ok(Reply::Event {
            name: "switched",
            fields: json!({"channel": channel}),
            lines: vec![format!("messages go to {channel}")],
        })
    }

    fn leave_named_or_current(&mut self, argument: &str) -> Result<Reply, Error> {
        let channel = if argument.is_empty() {
            self.current()?
        } else {
            argument.into()
        };
        if !self.leave(&channel) {
            return Err(invalid(format!("{channel} is not joined")).with_hint("see /channels"));
        }

        let mut lines = vec![format!("left {channel}")];
        lines.extend(
            self.joined
                .last()
                .map(|current| format!("messages go to {current}")),
        );
        Ok(Reply::Event {
            name: "left",
            fields: json!({"channel": channel}),
            lines,
        })
    }

    fn send_to_current(
        &mut self,
        text: &str,
        attachments: Vec<Attachment>,
    ) -> Result<Reply, Error> {
        self.send(Draft {
            channel: self.current()?,
            text: text.into(),
            attachments,
        })
    }

    /// Sends a message, or holds it if its channel has no other reachable member.
    pub(crate) fn send(&mut self, draft: Draft) -> Result<Reply, Error> {
        let Draft {
            channel,
            text,
            attachments,
        } = &draft;
        if self.release_at.is_some() {
            return self.hold(draft, "the message waits while members are found".into());
        }

        let copies = self
            .node
            .send_message(self.clock.now(), channel, text, attachments)
            .map_err(invalid)?;
        if !copies.is_empty() {
            self.unacked
                .extend(copies.into_iter().map(|(to, id)| (id, to)));
            return Ok(Reply::Silent);
        }

        let is_alone = |summary: &ChannelSummary| {
            summary.is_joined && summary.name == *channel && summary.members == 1
        };
        if !self.node.channels().iter().any(is_alone) {
            return Err(too_many_messages());
        }

        let line = format!("no other member of {channel} is reachable; the message waits for one");
        self.hold(draft, line)
    }

    fn hold(&mut self, draft: Draft, line: String) -> Result<Reply, Error> {
        if self.held.len() >= MAX_PENDING {
            return Err(too_many_messages());
        }

        let reply = Reply::Event {
            name: "held",
            fields: json!({"channel": draft.channel}),
            lines: vec![line],
        };
        self.held.push(draft);
        Ok(reply)
    }

    fn save(&self, argument: &str) -> Result<Reply, Error> {
        let (number, path) = argument.split_once(' ').unwrap_or((argument, ""));
        let file = number
            .parse()
            .ok()
            .and_then(|number| self.attachments.get(&number));
        let file = file.ok_or_else(|| {
            invalid(format!("no attachment has the number {number:?}"))
                .with_hint(format!("only the latest {MAX_PENDING} are kept"))
        })?;

        let path = if path.is_empty() {
            file.name()
        } else {
            path.trim()
        };
        File::create_new(path)
            .and_then(|mut out| out.write_all(file.data()))
            .map_err(|error| {
                io_error(format!("cannot save {path}: {error}"))
                    .with_hint(format!("name another file: /save {number} FILE"))
            })?;

        Ok(Reply::Event {
            name: "saved",
            fields: json!({"path": path}),
            lines: vec![format!("saved {path}")],
        })
    }

    /// Grants one node's request to join one channel.
    fn admit(&mut self, argument: &str) -> Result<Reply, Error> {
        let (id, channel) = match argument.split_once(' ') {
            Some((id, channel)) => (id, channel.trim().into()),
            None => (argument, self.current()?),
        };
        let hint = "copy the /admit command that was shown with the request";
        let id = Guid::parse(id).ok_or_else(|| {
            invalid("/admit needs a node's id, because anybody can take a name").with_hint(hint)
        })?;

        let request = self
            .node
            .join_requests()
            .find(|(requested, node)| *requested == channel && node.id == id);
        let Some(node) = request.map(|(_, node)| node.clone()) else {
            return Err(invalid(format!("{id} is not waiting to join {channel}")).with_hint(hint));
        };
        self.node
            .admit(self.clock.now(), &channel, &node)
            .map_err(invalid)?;

        let name = display_name(&node);
        Ok(Reply::Event {
            name: "admitted",
            fields: json!({"channel": channel, "node_id": id.to_string()}),
            lines: vec![format!(
                "admitted {name} to {channel}; you can talk if {name} has admitted you too"
            )],
        })
    }
}

fn list_channels(channels: &[ChannelSummary]) -> Reply {
    let mut list = Vec::new();
    let mut lines = Vec::new();
    for ChannelSummary {
        name,
        is_closed,
        is_joined,
        members,
        ..
    } in channels
    {
        list.push(
            json!({"channel": name, "closed": is_closed, "joined": is_joined, "members": members}),
        );
        let count = match members {
            _ if *is_closed && !is_joined => "members unknown".into(),
            1 => "1 member".into(),
            _ => format!("{members} members"),
        };
        let closed = if *is_closed { ", closed" } else { "" };
        let joined = if *is_joined { ", joined" } else { "" };
        lines.push(format!("{name}: {count}{closed}{joined}"));
    }
    if lines.is_empty() {
        lines.push("no channel is known; create one with /join CHANNEL".into());
    }

    Reply::Event {
        name: "channels",
        fields: json!({"channels": list}),
        lines,
    }
}

/// Reads a file to attach, without reading more of it than fits into a message.
fn read_attachment(path: &Path) -> Result<Attachment, Error> {
    let mut data = Vec::new();
    let read = path.metadata().and_then(|metadata| {
        if !metadata.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        File::open(path)?
            .take(MAX_ATTACHMENT_BYTES as u64 + 1)
            .read_to_end(&mut data)
    });
    read.map_err(|error| io_error(format!("cannot read {}: {error}", path.display())))?;

    if data.len() > MAX_ATTACHMENT_BYTES {
        let message = format!(
            "{} is larger than {MAX_ATTACHMENT_BYTES} bytes",
            path.display()
        );
        return Err(Error::new(ErrorKind::TooLarge, message));
    }

    let media_type = mime_guess::from_path(path).first_raw().unwrap_or_default();
    Ok(Attachment::new(&path.to_string_lossy(), media_type, data))
}
