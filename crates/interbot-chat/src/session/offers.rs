//! Shared commands: a bot offers commands of its own plugins to the users of the other bots.
//!
//! A session registers one command with its node, whose help text is the list of its offers. The
//! list thus reaches the other members with the bot info, and ends with the session.
//!
//! That command is the session's *endpoint*. The *bot info* is the record that each member
//! publishes about itself. A *provider* is another member's session that has offers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_channel::mpsc::{self, Receiver, Sender};
use futures_util::StreamExt;
use interbot::BotId;
use interbot::api::{
    self, Allow, Error, ErrorKind, Invocation, Json, MemberStatus, NamedBot, Presence,
};
use interbot::client::Command;
use serde::{Deserialize, Serialize};

use super::Chat;
use super::dispatch::after_name;
use super::visitors::COMMAND_RATE;
use crate::commands::{Reply, ReplyStyle, WORD, describe};
use crate::config::Config;
use crate::facts::MAX_NICK_LEN;
use crate::message::{CALLER_PREFIX, Event, Message, Role};
use crate::rate::{Limiter, Rate};
use crate::{invalid, text};

const ENDPOINT_PREFIX: &str = "chat.run.";
/// The limit of a help text in bot info.
const MAX_LIST_LEN: usize = 255;
const MAX_NAME_LEN: usize = 32;
/// About what fits into an IRC message.
const MAX_TEXT_LEN: usize = 450;
const MAX_RESULT_LINES: usize = 3;
/// The limit for each member. It is twice that of a visitor, who thus cannot use it up alone.
const CALL_RATE: Rate = Rate {
    burst: 2 * COMMAND_RATE.burst,
    interval: Duration::from_millis(COMMAND_RATE.interval.as_millis() as u64 / 2),
};
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Leaves time for the response to reach the caller.
const RESULT_TIMEOUT: Duration = Duration::from_secs(8);
/// A command can return first and reply later, from a timer or a callback. No framework reports the
/// end of that, so such a result ends with a pause of this length.
const NEXT_LINE_TIMEOUT: Duration = Duration::from_millis(250);

/// The arguments of a call. The result is a list of lines, or `null` if the callee is in `channel`.
#[derive(Serialize, Deserialize)]
struct Call {
    command: String,
    text: String,
    network: String,
    channel: Option<String>,
    /// The caller's claim of who has typed the command. It is only logged.
    user: String,
}

/// The calls that this bot serves.
#[derive(Default)]
pub(super) struct Calls {
    limits: BTreeMap<BotId, Limiter>,
    /// Where the progress of each running call goes, by its nickname.
    running: BTreeMap<String, Sender<Progress>>,
}

/// What the integration reports about a running command.
enum Progress {
    Line(String),
    Returned,
}

/// Another member's session that has offers.
struct Provider {
    member: NamedBot,
    endpoint: String,
    names: Vec<String>,
}

/// A bot has a session for each of its networks, so their commands need different names.
fn endpoint(network: &str) -> String {
    let hash = text::hash(&network.to_ascii_lowercase(), 8);
    format!("{ENDPOINT_PREFIX}{hash}")
}

pub(super) fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len())
        && name.starts_with(char::is_alphanumeric)
        && name
            .chars()
            .all(|c| c.is_alphanumeric() || "-_".contains(c))
}

/// Returns the names that are on offer in lower case, and a sentence about each of the others.
fn accepted_offers(config: &Config) -> (Vec<String>, Vec<String>) {
    let mut names = Vec::new();
    let mut refusals = Vec::new();
    for offer in &config.offers {
        let name = offer.name.to_lowercase();
        let reason = match &offer.refusal {
            Some(reason) => reason,
            None if name == WORD => "it administers the bot",
            None if !is_valid_name(&name) => "a name has at most 32 letters, digits, `-` and `_`",
            None if names.contains(&name) => "an earlier offer has the same name",
            None if names.join(" ").len() + name.len() >= MAX_LIST_LEN => {
                "all names together may have 255 bytes"
            }
            None => {
                names.push(name);
                continue;
            }
        };
        refusals.push(format!(
            "This bot does not offer {:?}: {reason}.",
            offer.name
        ));
    }
    (names, refusals)
}

impl Chat {
    /// Passes on a line that a command has sent to the `nick` of an [`Event::Run`]. The result of
    /// the call is its first three lines within 8 seconds. See also
    /// [`handle_return`](Self::handle_return).
    pub fn handle_result(&self, nick: &str, text: &str) {
        if let Some(progress) = self.state().calls.running.get_mut(nick) {
            let text = text.strip_prefix("\x01ACTION ").unwrap_or(text);
            let unaddressed = text
                .strip_prefix(nick)
                .and_then(|rest| rest.strip_prefix([':', ',']));
            let line = text::excerpt(unaddressed.unwrap_or(text), 2 * MAX_TEXT_LEN);
            // Lines beyond the limit are dropped.
            let _ = progress.try_send(Progress::Line(line));
        }
    }

    /// Reports that the command for the `nick` of an [`Event::Run`] has returned. The call ends when
    /// it also has a line, and no further one follows within 250 ms.
    pub fn handle_return(&self, nick: &str) {
        if let Some(progress) = self.state().calls.running.get_mut(nick) {
            // The channel is full only if the result is complete.
            let _ = progress.try_send(Progress::Returned);
        }
    }

    /// Serves the offers of the current settings. `changes` signals new settings, and changes of
    /// this bot's membership, after which it may be allowed to offer commands.
    pub(super) async fn serve_offers(self, mut changes: Receiver<()>) -> Result<(), Error> {
        let mut reported = Vec::new();
        loop {
            let config = self.state().config.clone();
            let (names, refusals) = accepted_offers(&config);

            // The owners hear of each refusal once, and not after every change of the settings.
            for refusal in refusals.iter().filter(|it| !reported.contains(*it)) {
                self.notify_owners(refusal);
            }
            reported = refusals;

            // A reader could register its offers, but nobody could call them.
            let is_reader = self.bot().status().await?.status == Some(MemberStatus::Reader);
            if is_reader && !names.is_empty() {
                self.notify_owners("This bot offers no commands: this bot is a reader.");
            } else if !names.is_empty() {
                // Even readers may call, because a call has no more authority than a stranger's
                // private message.
                let request = api::RegisterCommand::new(endpoint(&config.network))
                    .with_help(names.join(" "))
                    .with_allow(Allow::Readers);
                let (registered, events) = self.bot().subscribe(request);
                if let Err(error) = registered.await {
                    self.notify_owners(&format!("This bot offers no commands: {error}."));
                } else {
                    // Serve calls until the next change. Dropping the subscription then unregisters
                    // the command, and the next round registers the new list.
                    let mut events = events.take_until(changes.next());
                    while let Some(event) = events.next().await {
                        if let Ok(api::Event::Invocation(invocation)) = event {
                            self.spawn(self.clone().respond(invocation));
                        }
                    }
                    // A result means that a change has ended the stream, and not the node.
                    if events.take_result().is_some() {
                        continue;
                    }
                }
            }

            // Nothing is being served, so wait for a reason to try again.
            changes.next().await.ok_or_else(Error::stopped)?;
        }
    }

    async fn respond(self, invocation: Invocation) -> Result<(), Error> {
        let (result, error) = match self.run_offer(&invocation).await {
            Ok(lines) => (Json::encode(&lines)?, None),
            Err(error) => (Json::NULL, Some(error.message)),
        };
        // This fails if the caller has stopped waiting.
        self.bot()
            .request(
                api::Respond::new(invocation.id)
                    .with_result(result)
                    .with_error(error),
            )
            .detach();
        Ok(())
    }

    /// Lets the integration run the command that another member has called, and returns its lines.
    /// Returns `None` if this bot is in the caller's channel, and so has seen the message itself.
    async fn run_offer(&self, invocation: &Invocation) -> Result<Option<Vec<String>>, Error> {
        let call: Call = invocation.arguments.decode()?;
        let now = self.now().await?;

        // The command runs for an invented user, whose nickname identifies the lines of its result.
        // A plugin may remember that nickname, so it must also differ from those of earlier runs.
        // The 26 digits bring it to 40 characters, which is too long for a real user.
        let unique = format!("{} {}", self.bot().now().await?.wall.0, invocation.id);
        let nick = format!(
            "{CALLER_PREFIX}{:.26}",
            blake3::hash(unique.as_bytes()).to_hex().as_str()
        );
        let user = text::excerpt(&call.user, MAX_NICK_LEN);
        // The channel has one more place for its sender, so it holds a full result and `Returned`.
        let (sender, progress) = mpsc::channel(MAX_RESULT_LINES);

        {
            let state = &mut *self.state();
            let config = state.config.clone();
            if !accepted_offers(&config).0.contains(&call.command) {
                return Err(invalid("that command is not on offer"));
            }

            let is_here = |channel: &String| {
                state
                    .channels
                    .contains_key(&config.case_mapping.fold(channel))
            };
            if call.network.eq_ignore_ascii_case(&config.network)
                && call.channel.as_ref().is_some_and(is_here)
            {
                return Ok(None);
            }

            if call.text.len() > MAX_TEXT_LEN {
                return Err(invalid("the text is too long"));
            }

            // Limit the calls of each member. A limiter that is full again need not be kept.
            let limits = &mut state.calls.limits;
            limits.retain(|_, limiter| limiter.full_at() > now);
            if !limits
                .entry(invocation.caller.id)
                .or_default()
                .try_acquire(now, CALL_RATE)
            {
                return Err(invalid("each bot may make 40 calls a minute"));
            }

            let caller = describe::bot(&invocation.caller);
            state.emit(Event::Log {
                text: format!("running `{}` for {user:?} at {caller}", call.command),
            });
            state.calls.running.insert(nick.clone(), sender);
            state.emit(Event::Run {
                command: call.command,
                // The text comes from another member. Its control characters must not reach the
                // plugin.
                text: text::plain(&call.text),
                nick: nick.clone(),
            });
        }

        let lines = self.collect_result(progress).await?;
        self.state().calls.running.remove(&nick);

        // Where the lines mention the invented user, they mean the real one.
        let for_user = lines.iter().map(|line| line.replace(&nick, &user));
        Ok(Some(for_user.collect()))
    }

    /// Returns the lines of a command that has just been started.
    async fn collect_result(&self, mut progress: Receiver<Progress>) -> Result<Vec<String>, Error> {
        let deadline = self.now().await? + RESULT_TIMEOUT;
        let mut lines = Vec::new();
        let mut has_returned = false;

        while lines.len() < MAX_RESULT_LINES {
            let mut timeout = deadline.saturating_sub(self.now().await?);
            if has_returned && !lines.is_empty() {
                timeout = timeout.min(NEXT_LINE_TIMEOUT);
            }
            match self.bot().timeout(timeout, progress.next()).await {
                Ok(Some(Progress::Line(line))) => lines.push(line),
                Ok(Some(Progress::Returned)) => has_returned = true,
                Ok(None) | Err(_) => break,
            }
        }
        Ok(lines)
    }

    /// Returns the other online members that have offers. Of a member's sessions, the one on this
    /// network is chosen, since only that knows whether it is in a channel.
    async fn providers(&self) -> Result<Vec<Provider>, Error> {
        let same_network = endpoint(&self.state().config.network);
        let members = match self.bot().members().await {
            Err(error) if error.kind == ErrorKind::NotAMember => Vec::new(),
            members => members?,
        };
        let others = members
            .into_iter()
            .filter(|member| member.id != self.bot().id() && member.presence == Presence::Online);

        let provider = |member: api::Member| {
            // `false` sorts first, so this prefers the session on the same network.
            let command = member
                .commands
                .into_iter()
                .filter(|command| command.name.starts_with(ENDPOINT_PREFIX))
                .min_by_key(|command| command.name != same_network)?;
            let names = command.help.split(' ').filter(|name| is_valid_name(name));
            Some(Provider {
                member: NamedBot {
                    id: member.id,
                    name: member.name,
                },
                names: names.map(String::from).collect(),
                endpoint: command.name,
            })
        };
        Ok(others.filter_map(provider).collect())
    }

    async fn provider(&self, command: &str) -> Result<Option<Provider>, Error> {
        let mut providers = self.providers().await?.into_iter();
        Ok(providers.find(|provider| provider.names.iter().any(|name| name == command)))
    }

    pub(super) async fn is_offered(&self, command: &str) -> Result<bool, Error> {
        Ok(self.provider(command).await?.is_some())
    }

    /// Lists the offers of all online members, and for an owner also this bot's refusals.
    pub(crate) async fn describe_offers(&self, role: Role) -> Result<String, Error> {
        let (own, refusals) = accepted_offers(&self.config());
        let describe = |provider: &Provider| {
            format!(
                "{} (via {})",
                provider.names.join(", "),
                label(&provider.member)
            )
        };

        let mut lists: Vec<_> = self.providers().await?.iter().map(describe).collect();
        if !own.is_empty() {
            lists.push(format!("{} (this bot)", own.join(", ")));
        }

        let mut lines = vec![match lists.len() {
            0 => "No member that is online offers a command.".into(),
            _ => format!("On offer: {}.", lists.join("; ")),
        }];
        if role == Role::Owner {
            lines.extend(refusals);
        }
        Ok(lines.join("\n"))
    }

    /// Runs a command at the first member that offers it. The reply is empty if that member is in
    /// the channel, where it has seen the message itself.
    pub(crate) async fn call_offer(
        &self,
        message: &Message,
        command: String,
        text: String,
    ) -> Result<Reply, Error> {
        let provider = self.provider(&command).await?;
        let provider = provider.ok_or_else(|| invalid("that command is no longer on offer"))?;

        // A callee that is in the named channel declines, because it answers the message itself.
        // It would not answer one that addresses this bot, so the channel is left out then.
        let is_named = after_name(&text::plain(&message.text), &self.config()).is_some();
        let call = Call {
            command: command.clone(),
            text,
            network: self.config().network,
            channel: message.channel.clone().filter(|_| !is_named),
            user: message.nick.clone(),
        };

        let endpoint = Command::<Call, Option<Vec<String>>>::named(&provider.endpoint);
        let call = self.bot().call(endpoint, call).on(provider.member.id);
        let (style, result) = match call.timeout(CALL_TIMEOUT).await {
            // The provider is in the channel, and has declined.
            Ok(None) => (ReplyStyle::Call, String::new()),
            Ok(Some(lines)) if lines.is_empty() => (
                ReplyStyle::FailedCall,
                "The command has given no answer.".into(),
            ),
            Ok(Some(lines)) => (ReplyStyle::Call, lines.join("\n")),
            Err(error) if error.kind == ErrorKind::Stopped => return Err(error),
            Err(error) => (
                ReplyStyle::FailedCall,
                format!(
                    "Error: {}",
                    // The user knows the command by its name, and not by the endpoint's.
                    error.message.replace(&provider.endpoint, &command)
                ),
            ),
        };

        let origin = format!(" (via {})", label(&provider.member));
        let lines = text::wrap_with_room(&result, MAX_RESULT_LINES, origin.len());
        let lines: Vec<_> = lines.iter().map(|line| format!("{line}{origin}")).collect();
        Ok(Reply::styled(style, lines.join("\n")))
    }
}

fn label(member: &NamedBot) -> String {
    match member.name.as_str() {
        "" => member.id.short(),
        name => text::excerpt(name, MAX_NAME_LEN),
    }
}
