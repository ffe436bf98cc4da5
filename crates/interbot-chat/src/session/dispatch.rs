//! Takes a message from its arrival to its queued answer.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use interbot::api::{Error, ErrorKind};

use super::Chat;
use super::claim::{Claim, Task, TaskKey};
use super::fingerprint::{Fingerprint, redecode};
use super::nicks::is_own_or_marked;
use super::outbox::{Item, Priority};
use super::visitors::{Cost, VisitorId};
use crate::commands::{self, Command, Invocation, Reply, ReplyStyle, describe};
use crate::config::Config;
use crate::facts::{Fact, fold};
use crate::message::{Event, Line, Message, Role};
use crate::text;

pub(super) const MAX_CHANNEL_LINES: usize = 4;
pub(super) const MAX_PRIVATE_LINES: usize = 12;
/// The maximum number of commands of visitors that are running or whose answers are queued. Trusted
/// users have the same limit, and owners none.
const MAX_BACKLOG: usize = 64;
/// Longer messages are not commands.
const MAX_MESSAGE_LEN: usize = 8_192;
/// A bot that would refuse a command waits this long for one that would not.
const REFUSAL_DELAY: Duration = Duration::from_secs(2);
/// A bot that could not decode a message waits this long for one that could, even if that one first
/// waits for [`REFUSAL_DELAY`].
const UNDECODED_DELAY: Duration = Duration::from_secs(3);
/// For this long, changing one's own factoid does not count as a removal.
const OWN_TEXT_PERIOD_MS: u64 = 86_400_000;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

impl Chat {
    /// Handles a message from another user. Pass in every message, in the order of the chat.
    ///
    /// Returns `true` if the message is a command or a karma change. Its answer follows as events,
    /// unless another bot gives it, or the sender is flooding or is a bot of the community.
    pub fn handle_message(&self, message: Message) -> bool {
        let config = self.state().config.clone();
        let Some(invocation) = recognise(&message, &config) else {
            return false;
        };
        // In a channel, another bot may grant this user the role.
        if message.role < invocation.role && message.channel.is_some() {
            return true;
        }
        let mut state = self.state();
        let role = message.role;
        let backlog =
            state.running_commands[role as usize] + state.outbox.len(Priority::of_answer(role));
        if role < Role::Owner && backlog >= MAX_BACKLOG {
            tracing::debug!("ignoring a chat command: too many are waiting");
            return true;
        }
        state.running_commands[role as usize] += 1;
        drop(state);
        let chat = self.clone();
        self.spawn(async move {
            let result = chat.run(message, invocation).await;
            chat.state().running_commands[role as usize] -= 1;
            result
        });
        true
    }

    /// Asks for the right to answer a message that the integration handles itself, such as a
    /// question to a language model. All bots must pass the same text, or an id.
    ///
    /// One bot gets `Some`, and may take as long as it needs. The others get `None` when it has
    /// replied. If it drops the responder, another bot takes over at once, and if it dies, after
    /// five seconds. A private message needs no claim.
    ///
    /// Each repetition of a line is a new task, so call this once for each, on every bot. A message
    /// from a bot of the community always yields `None`, which prevents loops. So does one from a
    /// visitor who is flooding. The daily [limits](crate::Limits) do not apply.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped or has too many claims.
    pub async fn claim(&self, message: Message) -> Result<Option<Responder>, Error> {
        let content = format!("custom {}", text::plain(&redecode(&message.text)));
        let now = self.now().await?;
        let task = self.message_task(now, &message, &content);
        if is_own_or_marked(&message, &self.config()) || self.is_ignored(now, &message).await {
            return Ok(None);
        }
        let claim = match task {
            Some(task) => match task.claim(self).await? {
                None => return Ok(None),
                claim => claim,
            },
            None => None,
        };
        Ok(Some(Responder {
            chat: self.clone(),
            message,
            claim,
        }))
    }

    async fn run(&self, message: Message, invocation: Invocation) -> Result<(), Error> {
        let now = self.now().await?;
        // Each bot executes its own owner's commands. Where messages have ids, as on Matrix, two
        // bots can have the same name.
        let is_shared = !invocation.is_for_this_bot || message.id.is_some();
        let content = shared_text(&message, &invocation, &self.state().config);
        let task = (invocation.role < Role::Owner && is_shared)
            .then(|| self.message_task(now, &message, &content))
            .flatten();
        if self.is_ignored(now, &message).await {
            return Ok(());
        }
        let mut command = invocation.parse(&message);
        if let Ok(Command::Call { command: name, .. }) = &command
            && message.role < Role::Owner
            && !self.state().config.public_commands.contains(name)
        {
            let error = Error::new(
                ErrorKind::PermissionDenied,
                format!("only this bot's owners may call `{name}`"),
            );
            command = Err(error.with_hint("they can add it to the bot's public commands"));
        }
        if let Ok(accepted) = &command
            && message.role == Role::Visitor
        {
            let costs = self.costs(accepted, &message).await;
            let (visitor, limits) = (VisitorId::of(&message), self.state().config.limits);
            if !self.state().visitors.charge(now, visitor, costs, limits) {
                let error = Error::new(
                    ErrorKind::QuotaExceeded,
                    "the daily limit for such changes is reached",
                );
                command = Err(error.with_hint("try again later, or ask a channel operator"));
            }
        }
        let is_refusal = |error: &Error| {
            matches!(
                error.kind,
                ErrorKind::QuotaExceeded | ErrorKind::PermissionDenied
            )
        };
        if task.is_some() && command.as_ref().is_err_and(is_refusal) {
            self.bot().sleep(REFUSAL_DELAY).await?;
        }
        let mut claim = None;
        if let Some(task) = task {
            claim = task.claim(self).await?;
            if claim.is_none() {
                return Ok(());
            }
        }
        let has_effect = command.as_ref().is_ok_and(Command::has_effect);
        let result = async {
            self.bot()
                .timeout(COMMAND_TIMEOUT, commands::execute(self, &message, command?))
                .await?
        };
        let reply = match result.await {
            Ok(reply) => reply,
            // Another bot can still answer.
            Err(error) if error.kind == ErrorKind::Stopped => return Err(error),
            Err(error) => Reply::from(describe::error(&error)),
        };
        // A lost confirmation does less harm than a change that is made twice.
        if let Some(claim) = claim.take_if(|_| has_effect) {
            claim.complete();
        }
        Responder {
            chat: self.clone(),
            message,
            claim,
        }
        .send(reply);
        Ok(())
    }

    /// Returns `true` if the sender is a bot of the community, or a visitor who is flooding.
    /// Otherwise counts the message towards the visitor's rate limit.
    async fn is_ignored(&self, now: Duration, message: &Message) -> bool {
        // A member must not be able to silence an owner by recording the owner's nickname.
        if message.role < Role::Owner && self.is_from_member(message).await {
            tracing::debug!("ignoring a chat command: a member has recorded the sender as its own");
            return true;
        }
        let (mut state, visitor) = (self.state(), VisitorId::of(message));
        let is_flooding = message.role == Role::Visitor
            && (!state.visitors.admit_command(now, visitor)
                || state.outbox.lines_for(visitor) >= MAX_PRIVATE_LINES);
        if is_flooding {
            tracing::debug!("ignoring a chat command: the sender is flooding");
        }
        is_flooding
    }

    /// Returns `None` for a private message, which no other bot sees.
    fn message_task(&self, now: Duration, message: &Message, content: &str) -> Option<MessageTask> {
        let channel = message.channel.as_ref()?;
        if let Some(id) = &message.id {
            let task = self.task(now, channel, TaskKey::Id(id));
            return Some(MessageTask::Decoded { task, lossy: None });
        }
        let Fingerprint { exact, lossy } = Fingerprint::new(&message.nick, content);
        let task = |content: String| self.task(now, channel, TaskKey::Content(&content));
        match (exact.map(task), lossy.map(task)) {
            (Some(task), lossy) => Some(MessageTask::Decoded { task, lossy }),
            (None, lossy) => lossy.map(MessageTask::Undecoded),
        }
    }

    async fn costs(&self, command: &Command, message: &Message) -> &'static [Cost] {
        match command {
            Command::AddKarma { .. } => &[Cost::Karma],
            Command::Undo { .. } => &[Cost::Edit, Cost::Removal],
            Command::Learn { key, .. } | Command::Alias { key, .. } | Command::Forget(key) => {
                // Any user can take the nickname of an absent one, so it counts only for a day.
                let now = self.bot().now().await.map_or(u64::MAX, |now| now.wall.0);
                let is_own = |old: &Fact| {
                    fold(&old.by) == fold(&message.nick)
                        && old
                            .changed_at
                            .is_some_and(|time| now.saturating_sub(time.0) < OWN_TEXT_PERIOD_MS)
                };
                match self.facts(message).get(key).await {
                    Ok(Some(old)) if !is_own(&old) => &[Cost::Edit, Cost::Removal],
                    _ => &[Cost::Edit],
                }
            }
            _ => &[],
        }
    }
}

/// The tasks under which the bots claim one message.
enum MessageTask {
    /// `lossy` is the task of the bots that could not decode the message, if there can be any.
    Decoded {
        task: Task,
        lossy: Option<Task>,
    },
    Undecoded(Task),
}

impl MessageTask {
    async fn claim(self, chat: &Chat) -> Result<Option<Claim>, Error> {
        match self {
            Self::Decoded { task, lossy } => {
                if let Some(lossy) = lossy {
                    chat.spawn(async move {
                        if let Some(claim) = lossy.claim().await? {
                            claim.complete();
                        }
                        Ok(())
                    });
                }
                task.claim().await
            }
            Self::Undecoded(task) => {
                chat.bot().sleep(UNDECODED_DELAY).await?;
                task.claim().await
            }
        }
    }
}

/// Returns the command in a message as the other bots read it, whichever way they decode UTF-8.
fn shared_text(message: &Message, invocation: &Invocation, config: &Config) -> String {
    let mut redecoded = message.clone();
    redecoded.text = redecode(&message.text);
    recognise(&redecoded, config).map_or_else(|| invocation.text.clone(), |found| found.text)
}

/// Finds the command in a message, or returns `None` if it has none that this bot handles.
fn recognise(message: &Message, config: &Config) -> Option<Invocation> {
    let mapping = config.case_mapping;
    let is_bot = |nick: &str| mapping.fold(nick) == mapping.fold(&config.nick);
    if message.text.len() > MAX_MESSAGE_LEN || is_own_or_marked(message, config) {
        return None;
    }
    let text = text::plain(&message.text);
    let (first, rest) = text::split_word(&text);
    let is_named = first.strip_suffix([':', ',']).is_some_and(is_bot);
    let marked = match text
        .strip_prefix(&config.prefix)
        .filter(|_| !config.prefix.is_empty())
    {
        Some(command) => Some(command),
        None if is_named => Some(rest),
        None => message.addressed.then_some(&*text),
    };
    let is_private = message.channel.is_none();
    let command = marked
        .or(is_private.then_some(&text))
        .and_then(Invocation::command);
    let mut invocation = command.or_else(|| Invocation::karma(marked.unwrap_or(&text)))?;
    invocation.is_for_this_bot = is_named;
    (!config
        .disabled_commands
        .iter()
        .any(|name| invocation.has_name(name)))
    .then_some(invocation)
}

/// The right to answer one message. Dropping it passes the message to another bot.
#[must_use = "dropping the responder passes the message to another bot"]
pub struct Responder {
    chat: Chat,
    message: Message,
    claim: Option<Claim>,
}

impl Responder {
    /// Queues the answer, which is wrapped into at most four lines in a channel and twelve in
    /// private. An empty text ends the claim without an answer.
    ///
    /// No other bot takes over from now on, even if the answer is never sent, because it would
    /// repeat whatever the handler has written.
    pub fn reply(mut self, text: &str) {
        if let Some(claim) = self.claim.take() {
            claim.complete();
        }
        self.send(Reply::styled(ReplyStyle::Foreign, text.to_owned()));
    }

    fn send(self, reply: Reply) {
        let Self {
            chat,
            message,
            claim,
        } = self;
        let channel = message
            .channel
            .as_ref()
            .filter(|_| reply.style != ReplyStyle::Secret);
        let max_lines = match channel {
            Some(_) => MAX_CHANNEL_LINES,
            None => MAX_PRIVATE_LINES,
        };
        let line = |text| Line {
            private: channel.is_none(),
            action: reply.style == ReplyStyle::Action,
            addressee: (channel.is_some()
                && !matches!(reply.style, ReplyStyle::Action | ReplyStyle::Verbatim))
            .then(|| message.nick.clone()),
            in_reply_to: message.id.clone(),
            ..Line::new(channel.unwrap_or(&message.nick), text)
        };
        // A later line can start in the middle of a quoted text.
        let is_foreign = matches!(reply.style, ReplyStyle::Foreign | ReplyStyle::Verbatim);
        let defuse = |(index, text)| match channel {
            Some(_) if is_foreign || index > 0 => commands::defuse(text),
            _ => text,
        };
        let mut events: VecDeque<Event> = text::wrap(&reply.text, max_lines)
            .into_iter()
            .enumerate()
            .map(defuse)
            .map(line)
            .map(Event::Say)
            .collect();
        events.extend(reply.event);
        let sender = Some(VisitorId::of(&message));
        chat.enqueue(
            Priority::of_answer(message.role),
            Item {
                events,
                claim,
                sender,
            },
        );
    }
}

impl fmt::Debug for Responder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Responder")
            .field("message", &self.message)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_needs_prefix_name_or_privacy() {
        let mut config = Config::new("libera", "tea[bot]");
        config.disabled_commands = vec!["WHO".into()];
        let found =
            |message: Message| recognise(&message, &config).map(|invocation| invocation.text);
        for text in [
            " \x0304!\x02what\x0f tea",
            "TEA{BOT}: what tea",
            "tea[bot], what tea",
        ] {
            assert_eq!(
                found(Message::in_channel("#tea", "ann", text)).as_deref(),
                Some("what tea")
            );
        }
        assert_eq!(
            found(Message::private("ann", "what tea")).as_deref(),
            Some("what tea")
        );
        for text in [
            "what tea",
            "mugbot: what tea",
            "!weather",
            "!members",
            "!",
            "I like c++",
            "\u{200b}rust++",
            "--",
            "",
        ] {
            assert_eq!(
                found(Message::in_channel("#tea", "ann", text)),
                None,
                "{text}"
            );
        }
        assert_eq!(
            found(Message::in_channel("#tea", "tea[bot]", "!what tea")),
            None
        );
    }
}
