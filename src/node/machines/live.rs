//! Posts and letters in the node: publishing them, decoding them, and telling the host.

use alloc::boxed::Box;

use bytes::Bytes;

use super::{Machine, Machines, Start};
use crate::commands::CommandMessage;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::link::Fault;
use crate::live::{
    Live, LiveAction, MAX_POST_BODY, Post, PostId, PostVerdict, PublishError, SpreadAction, SpreadMessage,
};
use crate::node::config::Config;
use crate::node::interface::{Event, Input};
use crate::node::{Node, RestoreError};
use crate::time::{Instant, Now};
use crate::wire::MessageKind;

pub(super) fn begin(config: &Config, start: &mut Start<'_>, boot: u64) -> Result<Box<Live>, RestoreError> {
    let (crypto, records) = (start.crypto.clone(), start.records.take(b"posts/"));
    let author_posts = config.limits.author_posts;
    let live = Live::restore(crypto, start.identity, config.community, boot, author_posts, records);
    live.map(Box::new).map_err(|(key, why)| RestoreError::of(key.as_bytes(), why))
}

pub(super) const MACHINE: Machine = Machine {
    link_up: |machines, now, link| {
        machines.live.handle_link_up(now.instant, link.id, link.peer, link.round_trip);
    },
    link_down: |machines, now, link| machines.live.handle_link_down(now.instant, link),
    hear,
    next_message: |machines, now, link, out| {
        machines.live.next_message(now.instant, link).inspect(|post| out.extend_from_slice(post.message())).is_some()
    },
    wake_at: |machines, _| machines.live.wake_at(),
    tick: |node, now| node.machines.live.handle_tick(now.instant),
    persisted: |machines, now, write| machines.live.persisted(now.instant, write),
    act,
    ..Machine::new(&[MessageKind::Post, MessageKind::Letter, MessageKind::Spread])
};

fn hear(node: &mut Node, now: Now, link: LinkId, kind: MessageKind, bytes: &Bytes) -> Result<usize, Fault> {
    let Machines { live, heads, .. } = &mut node.machines;
    match kind {
        MessageKind::Post => node.hear_post(now.instant, link, bytes)?,
        MessageKind::Letter => live.handle_letter(now.instant, link, bytes, heads)?,
        _ => {
            let message = SpreadMessage::decode(bytes).map_err(|_| Fault::BadMessage)?;
            live.handle_message(now.instant, link, message);
        }
    }
    Ok(0)
}

fn act(node: &mut Node, now: Instant) -> bool {
    let Some(action) = node.machines.live.poll() else { return false };
    match action {
        LiveAction::Spread(action) => node.spread(now, action),
        LiveAction::HasMessages(link) => drop(node.work.links.insert(link)),
        LiveAction::Persist { write, key, value } => node.write(MessageKind::Post, write, key, value),
        LiveAction::Published(id) => node.outbox.notify(Event::Published { id }),
        LiveAction::Post(post, link) => node.outbox.notify(Event::Post { post, link }),
        LiveAction::Letter { from, body } => {
            // It can only be about commands; its author wrote it, and not the neighbour that brought it.
            if let Ok(message) = CommandMessage::decode(&body) {
                let both = node.both(now);
                node.machines.commands.handle_message(both, from, message);
            }
        }
        LiveAction::News { is_own } => {
            node.machines.neighbours.iter_mut().for_each(|neighbours| neighbours.note_live(now, is_own));
        }
    }
    true
}

impl Node {
    /// Signs a post and sends it to every linked bot, which pass it on; it leaves once its number is durable.
    ///
    /// Posts are live: bots that link up within two minutes still get them, later ones do not.
    ///
    /// # Errors
    /// [`PublishError`].
    pub fn publish(&mut self, now: Instant, body: &[u8]) -> Result<PostId, PublishError> {
        let now = self.enter(now, |_| Input::Publish(Bytes::copy_from_slice(body)));
        let id = self.take_post(now, body);
        self.end(now, id)
    }

    fn take_post(&mut self, now: Instant, body: &[u8]) -> Result<PostId, PublishError> {
        if body.len() > MAX_POST_BODY {
            return Err(PublishError::TooLong(body.len()));
        }
        if self.is_busy() {
            self.publish_refused = true;
            return Err(PublishError::Busy);
        }
        let boot = self.machines.heads.version().boot;
        let id = self.machines.live.publish(now, body, boot);
        Ok(id)
    }

    /// How many of this bot's posts have left over no link yet: none was open, or they still wait to be written. Before
    /// [`Node::shut_down`], give them some seconds; the next peer gets them.
    #[must_use]
    pub fn unsent(&self) -> usize {
        self.machines.live.unsent()
    }

    fn is_busy(&self) -> bool {
        let (posts, bytes) = self.machines.live.unwritten();
        posts >= self.limits.unpersisted_posts
            || bytes >= self.limits.unpersisted_bytes
            || self.outbox.len() >= self.limits.outbox
            || self.links.any_congested()
            || self.machines.live.silent_until(self.now).is_some()
    }

    /// Tells a host whose post was refused that it may try again.
    pub(in crate::node) fn tell_ready(&mut self) -> bool {
        let ready = self.publish_refused && !self.is_busy();
        if ready {
            self.publish_refused = false;
            self.outbox.notify(Event::Ready);
        }
        ready
    }

    fn hear_post(&mut self, now: Instant, id: LinkId, bytes: &Bytes) -> Result<(), Fault> {
        let post = Post::decode(bytes).map_err(|_| Fault::BadMessage)?;
        let verdict = self.machines.live.handle_post(now, id, post);
        if verdict == PostVerdict::Forged { Err(Fault::BadSignature) } else { Ok(()) }
    }

    /// Signs a letter and sends it off.
    pub(super) fn send_letter(&mut self, now: Instant, to: Option<BotId>, body: &[u8]) {
        let Machines { live, heads, .. } = &mut self.machines;
        live.write_letter(now, to, body, heads);
    }

    fn spread(&mut self, now: Instant, action: SpreadAction) {
        let both = self.both(now);
        let Machines { heads, neighbours, .. } = &mut self.machines;
        match action {
            SpreadAction::Pass { link, bytes } => self.send(now, link, bytes),
            SpreadAction::Send { link, message } => self.send_encoded(now, link, |out| message.encode(out)),
            SpreadAction::Eager { link, is_eager } => {
                heads.set_eager(both, link, is_eager);
                neighbours.iter_mut().for_each(|neighbours| neighbours.note_eager(link, is_eager));
            }
            SpreadAction::Compared { link, has_news } => {
                neighbours.iter_mut().for_each(|neighbours| neighbours.handle_compared(now, link, has_news));
            }
            SpreadAction::Informed { link } => {
                neighbours.iter_mut().for_each(|neighbours| neighbours.handle_informed(now, link));
            }
            SpreadAction::Unreliable { link, times } => {
                neighbours.iter_mut().for_each(|neighbours| neighbours.handle_unreliable(now, link, times));
            }
        }
    }
}
