//! The connection between the state machine, the sockets and the terminal.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use interbot::Instant;
use interbot_os::Clock;
use interbot_os::terminal::{escape_json, escape_prose};
use interbot_ptpchat::{Attachment, ChatNode, Guid, Ptpchat, PtpchatAction, PtpchatEvent as Event};
use serde_json::{Value, json};

use crate::dials::Dial;
use crate::net::{Input, Net};
use crate::{Args, io_error};

/// Maximum number of held messages, and of attachments that can be saved.
pub(crate) const MAX_PENDING: usize = 100;
/// How long messages are held once a channel's first other member is known. A message goes only to
/// the known members, and they accept it only if they know its sender. Each side announces itself
/// at most once per second.
const SETTLING_TIME: Duration = Duration::from_secs(3);

/// A message that the user has entered.
pub(crate) struct Draft {
    pub(crate) channel: String,
    pub(crate) text: String,
    pub(crate) attachments: Vec<Attachment>,
}

/// The state of the terminal client.
pub(crate) struct Chat {
    pub(crate) args: Args,
    pub(crate) node: Ptpchat,
    pub(crate) clock: Clock,
    net: Net,
    dials: Vec<Dial>,
    /// The joined channels. Messages go to the last one.
    pub(crate) joined: Vec<String>,
    /// The members of each channel, as last reported to the user.
    members: BTreeMap<String, Vec<ChatNode>>,
    /// Messages that the user entered while their channel had no other member, or just after that.
    pub(crate) held: Vec<Draft>,
    /// Until when all messages are held, because a channel's first other member has been found.
    pub(crate) release_at: Option<Instant>,
    /// The recipients of the sent copies that are neither acknowledged nor reported, by message id.
    pub(crate) unacked: BTreeMap<Guid, ChatNode>,
    /// Whether any line was refused, or any message was given up or reported as undelivered.
    pub(crate) has_failed: bool,
    /// The latest received attachments, by the numbers that `/save` takes.
    pub(crate) attachments: BTreeMap<u64, Attachment>,
    pub(crate) is_quitting: bool,
}

impl Chat {
    pub(crate) fn new(args: Args, node: Ptpchat, net: Net, clock: Clock, dials: Vec<Dial>) -> Self {
        Self {
            joined: args.join.iter().cloned().collect(),
            args,
            node,
            clock,
            net,
            dials,
            members: BTreeMap::new(),
            held: Vec::new(),
            release_at: None,
            unacked: BTreeMap::new(),
            has_failed: false,
            attachments: BTreeMap::new(),
            is_quitting: false,
        }
    }

    /// Reports the local address, and dials the configured nodes.
    pub(crate) fn start(&mut self, address: SocketAddr) -> io::Result<()> {
        for address in self.dials.iter().flat_map(|dial| &dial.addresses) {
            self.node.dial(self.clock.now(), *address);
        }

        let ChatNode { id, name } = self.node.local_node();
        let fields = json!({"node_id": id.to_string(), "address": address.to_string()});
        let text = format!("listening on {address} as {name} ({id}); type /help for the commands");
        self.emit("listening", fields, [text])
    }

    /// Waits for the network or the next deadline. This method is cancel safe.
    pub(crate) async fn handle_next_input(&mut self) {
        let wake_at = self.node.wake_at();
        let wake_at = self.release_at.map_or(wake_at, |at| at.min(wake_at));
        let input = tokio::select! {
            input = self.net.next() => Some(input),
            () = self.clock.sleep_until(wake_at) => None,
        };

        let now = self.clock.now();
        match input {
            Some(Input::Datagram(from, bytes)) => self.node.handle_datagram(now, from, &bytes),
            Some(Input::Connected(peer)) => self.node.handle_connected(now, peer),
            Some(Input::Bytes(peer, bytes)) => self.node.handle_bytes(now, peer, &bytes),
            Some(Input::Disconnected(peer)) => self.node.handle_disconnected(now, peer),
            None => self.node.handle_timeout(now),
        }
    }

    /// Executes all pending actions of the state machine, and reports nodes that do not respond.
    pub(crate) async fn execute_actions(&mut self) -> io::Result<()> {
        self.give_up_held()?;
        self.release_held()?;
        while let Some(action) = self.node.poll() {
            match action {
                PtpchatAction::Send(to, bytes) => self.net.send(to, bytes).await,
                PtpchatAction::Connect(to) => self.net.connect(to),
                PtpchatAction::Disconnect(peer) => self.net.disconnect(peer),
                PtpchatAction::Notify(event) => self.handle_event(event)?,
            }
        }

        for index in 0..self.dials.len() {
            if self.dials[index].has_timed_out(&self.node) {
                let target = &self.dials[index].target;
                let lines = [
                    format!("warning: {target} does not respond; still trying"),
                    "hint: check that a node runs there, with the same --transport".into(),
                ];
                self.emit("unreachable", json!({"address": target}), lines)?;
            }
        }
        Ok(())
    }

    pub(crate) fn leave_all(&mut self) {
        for channel in std::mem::take(&mut self.joined) {
            self.leave(&channel);
        }
    }

    /// Leaves a channel. Returns `false` if it was not joined.
    pub(crate) fn leave(&mut self, channel: &str) -> bool {
        self.joined.retain(|joined| joined != channel);
        self.members.remove(channel);
        self.node.leave(self.clock.now(), channel).is_ok()
    }

    /// Sends the held messages that are due.
    fn release_held(&mut self) -> io::Result<()> {
        let now = self.clock.now().instant;
        if self.release_at.take_if(|at| *at <= now).is_none() {
            return Ok(());
        }

        let is_due = |draft: &mut Draft| has_others(self.members.get(&draft.channel));
        let drafts: Vec<_> = self.held.extract_if(.., is_due).collect();
        for draft in drafts {
            let result = self.send(draft);
            self.report(result)?;
        }
        Ok(())
    }

    /// Discards and reports the held messages of the channels that this node has left.
    fn give_up_held(&mut self) -> io::Result<()> {
        let is_left = |draft: &mut Draft| !self.joined.contains(&draft.channel);
        let drafts: Vec<_> = self.held.extract_if(.., is_left).collect();
        for Draft { channel, .. } in drafts {
            let message = format!("a held message was not sent to {channel}");
            self.report(Err(io_error(message)))?;
        }
        Ok(())
    }

    /// Reports the copies that no neighbour has acknowledged as undelivered.
    pub(crate) fn give_up_unacked(&mut self) -> io::Result<()> {
        for (id, to) in std::mem::take(&mut self.unacked) {
            self.handle_event(Event::Undelivered(to, id))?;
        }
        Ok(())
    }

    fn handle_event(&mut self, event: Event) -> io::Result<()> {
        let delivery = |to: &ChatNode, id: Guid| json!({"node_id": to.id.to_string(), "msg_id": id.to_string()});
        match event {
            Event::NeighbourUp(node, version) => {
                let mut text = format!("{} connected", display_name(&node));
                if !version.is_empty() {
                    text += &format!(" ({version})");
                }
                self.emit(
                    "node",
                    json!({"node_id": node.id.to_string(), "version": version}),
                    [text],
                )
            }
            Event::NeighbourDown(node) => {
                let text = format!("{} disconnected", display_name(&node));
                self.emit("gone", json!({"node_id": node.id.to_string()}), [text])
            }
            Event::MembersChanged(channel, members) => self.handle_members(channel, members),
            Event::JoinRequested(channel, node) => self.handle_join_request(&channel, &node),
            Event::Message {
                channel,
                from,
                text,
                time,
                attachments,
            } => {
                let prefix = if self.joined.len() > 1 {
                    format!("[{channel}] ")
                } else {
                    String::new()
                };
                let mut lines = vec![format!("{prefix}<{}> {text}", display_name(&from))];
                let files: Vec<Value> = attachments
                    .into_iter()
                    .map(|file| self.keep_attachment(file, &mut lines))
                    .collect();

                let fields = json!({
                    "channel": channel,
                    "from": from.id.to_string(),
                    "name": &*from.name,
                    "text": text,
                    "time": time,
                    "attachments": files,
                });
                self.emit("message", fields, lines)
            }
            Event::Acked(to, id) => {
                self.unacked.remove(&id);
                self.emit("acked", delivery(&to, id), [])
            }
            Event::Undelivered(to, id) => {
                self.unacked.remove(&id);
                self.has_failed = true;
                let text = format!(
                    "error: a message could not be delivered to {}",
                    display_name(&to)
                );
                self.emit("undelivered", delivery(&to, id), [text])
            }
            Event::MessageRejected(from, error) => self.emit(
                "refused",
                json!({"address": from.to_string(), "why": error.to_string()}),
                [],
            ),
            _ => Ok(()),
        }
    }

    /// Reports who has joined or left a channel, and schedules the messages that are held for it.
    fn handle_members(&mut self, channel: String, members: Vec<ChatNode>) -> io::Result<()> {
        if members.len() > 1 && !has_others(self.members.get(&channel)) {
            self.release_at = Some(self.clock.now().instant + SETTLING_TIME);
        }

        let lines: Vec<String> = match self.members.insert(channel.clone(), members.clone()) {
            None => vec![format!("joined {channel}")],
            Some(before) => {
                let line = |node, verb| format!("{} {verb} {channel}", display_name(node));
                let joined = members.iter().filter(|node| !before.contains(node));
                let left = before.iter().filter(|node| !members.contains(node));
                let joined = joined.map(|node| line(node, "is in"));
                joined
                    .chain(left.map(|node| line(node, "is no longer in")))
                    .collect()
            }
        };

        let ids: Vec<String> = members.iter().map(|node| node.id.to_string()).collect();
        self.emit(
            "channel",
            json!({"channel": channel, "members": ids}),
            lines,
        )
    }

    fn handle_join_request(&mut self, channel: &str, node: &ChatNode) -> io::Result<()> {
        if !self.args.ask {
            // If the channel is full, the request is reported again later.
            let _ = self.node.admit(self.clock.now(), channel, node);
            return Ok(());
        }

        let id = node.id.to_string();
        let name = display_name(node);
        let text = format!(
            "{name} asks to join {channel}; to accept, check the id and type /admit {id} {channel}"
        );
        let fields = json!({"channel": channel, "node_id": id, "name": &*node.name});
        self.emit("asks", fields, [text])
    }

    /// Keeps a received attachment for `/save`, appends a line about it, and returns its JSON form.
    fn keep_attachment(&mut self, file: Attachment, lines: &mut Vec<String>) -> Value {
        let number = self
            .attachments
            .last_key_value()
            .map_or(1, |(last, _)| last + 1);

        let name = file.name();
        let media_type = file.media_type();
        let len = file.data().len();
        lines.push(format!(
            "  attached: {name} ({media_type}, {len} bytes); type /save {number}"
        ));
        let data = base64::prelude::BASE64_STANDARD.encode(file.data());
        let fields = json!({"number": number, "name": name, "type": media_type, "base64": data});

        self.attachments.insert(number, file);
        if self.attachments.len() > MAX_PENDING {
            self.attachments.pop_first();
        }
        fields
    }

    /// Prints an event as JSON, or as lines of text, escaped for a terminal.
    pub(crate) fn emit(
        &self,
        event: &str,
        mut fields: Value,
        lines: impl IntoIterator<Item = String>,
    ) -> io::Result<()> {
        let mut out = io::stdout().lock();
        if self.args.json {
            fields["event"] = event.into();
            return writeln!(out, "{}", escape_json(&fields.to_string()));
        }

        for line in lines {
            writeln!(out, "{}", escape_prose(&line))?;
        }
        Ok(())
    }
}

/// Returns `true` if a channel's member list has more than this node.
fn has_others(members: Option<&Vec<ChatNode>>) -> bool {
    members.is_some_and(|members| members.len() > 1)
}

/// Returns a node's name, or the start of its id if the name is not known.
pub(crate) fn display_name(node: &ChatNode) -> String {
    if node.name.is_empty() {
        node.id.to_string()[..8].into()
    } else {
        node.name.to_string()
    }
}
