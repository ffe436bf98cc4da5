//! The `chat.*` methods, which expose [`interbot_chat`].
//!
//! The client is an *integration*: the code that connects a chat bot's framework to this program.
//! It opens one chat session, a `Chat`, for each chat network. A `Session` is something else,
//! namely the client's JSON-RPC connection. Each method is documented at its parameters, at the end
//! of this file.

use std::collections::HashMap;
use std::future::{Ready, ready};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::stream::{self, Stream};
use interbot::api::{Error, ErrorKind};
use interbot_chat::{
    BanRequest, Channel, Chat, Config, Event, Events, Fact, Facts, ImportOptions, Karma, Key, Mask,
    Message, Output, Responder, Scope,
};
use interbot_host::control::{Methods, Session};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::error::{Result, invalid};
use crate::run::Migrator;

/// Maximum number of sessions on one connection.
const MAX_SESSIONS: usize = 64;
/// Maximum number of claims that one connection holds.
const MAX_CLAIMS: usize = 1_024;
const DEFAULT_SEARCH_LIMIT: u16 = 20;
/// Maximum number of results of a search, which stay in memory until the client reads them.
const MAX_SEARCH_LIMIT: u16 = 1_000;

/// Adds all `chat.*` methods.
pub(super) fn register(methods: &mut Methods, migrator: Migrator) {
    register_sessions(methods, migrator);
    register_messages(methods);
    register_delivery(methods);
    register_channels(methods);
    register_replies(methods);
    register_bans(methods);
    register_facts(methods);
    register_karma(methods);
}

/// Adds the methods that start a session and change its settings.
fn register_sessions(methods: &mut Methods, migrator: Migrator) {
    methods.add_subscription("chat.open", move |session, params: ChatOpen| {
        ready(open(&session, &migrator, params.config))
    });
    methods.add(
        "chat.configure",
        |session, params: ChatConfigure| async move {
            let chat = chat(&session, &params.config.network)?;
            chat.configure(params.config)
        },
    );
}

/// Adds the methods that pass in the users' messages and the output of the bot's plugins, and the
/// one that names the permissions that a message needs.
fn register_messages(methods: &mut Methods) {
    methods.add("chat.message", |session, params: ChatHandleMessage| {
        with_chat(&session, &params.network, |chat| {
            chat.handle_message(params.message)
        })
    });
    methods.add(
        "chat.permissions",
        |session, params: ChatPermissions| async move {
            let chat = chat(&session, &params.network)?;
            chat.permissions(&params.message).await
        },
    );
    // These two keep several bots from giving the same answer with their own plugins.
    // `chat.observe` notes a message, and `chat.output` asks whether this bot should send the line
    // that it caused.
    methods.add("chat.observe", |session, params: ChatObserve| {
        with_chat(&session, &params.network, |chat| {
            chat.observe(params.message)
        })
    });
    methods.add("chat.output", |session, params: ChatHandleOutput| {
        with_chat(&session, &params.network, |chat| {
            chat.handle_output(params.output)
        })
    });
    // For a command that the session has asked the bot to run, `chat.result` passes on one line of
    // its output, and `chat.returned` reports that it has returned.
    methods.add("chat.result", |session, params: ChatHandleResult| {
        with_chat(&session, &params.network, |chat| {
            chat.handle_result(&params.nick, &params.text)
        })
    });
    methods.add("chat.returned", |session, params: ChatHandleReturn| {
        with_chat(&session, &params.network, |chat| {
            chat.handle_return(&params.nick)
        })
    });
}

/// Adds the methods that report on the connection to the chat server, and on the lines sent over
/// it. They tell the session which messages are replayed history, and when other bots must take
/// over its answers.
fn register_delivery(methods: &mut Methods) {
    // A server may replay old messages after a join. The session can then send a `PING`, whose
    // `PONG` marks the end of the replay.
    methods.add("chat.join", |session, params: ChatHandleJoin| {
        with_chat(&session, &params.network, |chat| {
            chat.handle_join(&params.channel)
        })
    });
    methods.add("chat.pong", |session, params: ChatHandlePong| {
        with_chat(&session, &params.network, |chat| {
            chat.handle_pong(&params.token)
        })
    });
    // A line was sent, or still waits for flood control. Either shows that the bot is not frozen.
    methods.add("chat.sent", |session, params: ChatHandleSent| {
        with_chat(&session, &params.network, |chat| {
            chat.handle_sent(params.receipt)
        })
    });
    methods.add(
        "chat.throttling",
        |session, params: ChatHandleThrottling| {
            with_chat(&session, &params.network, |chat| chat.handle_throttling())
        },
    );
    // The last two report lines that may not have arrived, so that other bots give those answers.
    methods.add(
        "chat.disconnection",
        |session, params: ChatHandleDisconnection| {
            with_chat(&session, &params.network, |chat| {
                chat.handle_disconnection()
            })
        },
    );
    methods.add("chat.refusal", |session, params: ChatHandleRefusal| {
        with_chat(&session, &params.network, |chat| {
            chat.handle_refusal(&params.channel)
        })
    });
}

/// Adds the methods that report the state of channels.
fn register_channels(methods: &mut Methods) {
    methods.add(
        "chat.update_channel",
        |session, params: ChatUpdateChannel| {
            with_chat(&session, &params.network, |chat| {
                chat.update_channel(params.channel)
            })
        },
    );
    methods.add("chat.leave_channel", |session, params: ChatLeaveChannel| {
        with_chat(&session, &params.network, |chat| {
            chat.leave_channel(&params.channel)
        })
    });
    methods.add("chat.ban_list_full", |session, params: ChatBanListFull| {
        with_chat(&session, &params.network, |chat| {
            chat.handle_ban_list_full(&params.channel, params.mask.as_ref())
        })
    });
}

/// Adds the methods with which the integration sends texts of its own.
fn register_replies(methods: &mut Methods) {
    methods.add("chat.claim", claim);
    methods.add("chat.reply", |session, params: ChatReply| {
        let responder = take_claim(&session, params.claim);
        ready(responder.map(|responder| responder.reply(&params.text)))
    });
    methods.add("chat.release", |session, params: ChatRelease| {
        ready(take_claim(&session, params.claim).map(drop))
    });
    methods.add("chat.announce", |session, params: ChatAnnounce| {
        with_chat(&session, &params.network, |chat| {
            chat.announce(&params.channel, &params.text)
        })
    });
    methods.add("chat.say_once", |session, params: ChatSayOnce| async move {
        let chat = chat(&session, &params.network)?;
        chat.say_once(&params.channel, &params.key, &params.text)
            .await
    });
    methods.add("chat.catch_up", |session, params: ChatCatchUp| async move {
        chat(&session, &params.network)?.catch_up().await
    });
}

/// Adds the methods for shared bans, which are validated against the settings of a session.
fn register_bans(methods: &mut Methods) {
    methods.add("chat.bans", |session, params: ChatListBans| async move {
        let chat = chat(&session, &params.network)?;
        chat.bans().await
    });
    methods.add(
        "chat.shared_masks",
        |session, params: ChatSharedMasks| async move {
            let chat = chat(&session, &params.network)?;
            chat.shared_masks(&params.channel).await
        },
    );
    methods.add("chat.ban", |session, params: ChatAddBan| async move {
        let chat = chat(&session, &params.network)?;
        chat.ban(params.ban).await
    });
    methods.add("chat.unban", |session, params: ChatUnban| async move {
        let chat = chat(&session, &params.network)?;
        chat.unban(&params.mask, params.scope.as_ref()).await
    });
    methods.add(
        "chat.share_bans",
        |session, params: ChatShareBans| async move {
            let chat = chat(&session, &params.network)?;
            chat.share_bans(params.bans).await
        },
    );
}

/// Adds the methods for factoids, the texts that chat users store under keys. They need no chat
/// session. Each works on the separate factoids of `channel`, or on the common ones if that is
/// omitted.
fn register_facts(methods: &mut Methods) {
    // `resolve` follows aliases, which are factoids that point to another key.
    methods.add("chat.get_fact", |session, params: ChatGetFact| async move {
        let facts = facts_of(&session, params.channel);
        facts.resolve(&params.key).await
    });
    methods.add("chat.learn", |session, params: ChatLearn| async move {
        let facts = facts_of(&session, params.channel);
        facts.learn(&params.key, &params.text, &params.by).await
    });
    methods.add("chat.forget", |session, params: ChatForget| async move {
        let facts = facts_of(&session, params.channel);
        facts.forget(&params.key, &params.by).await
    });
    methods.add(
        "chat.fact_history",
        |session, params: ChatFactHistory| async move {
            let facts = facts_of(&session, params.channel);
            facts.history(&params.key).await
        },
    );
    methods.add(
        "chat.search_facts",
        |session, params: ChatSearchFacts| async move {
            let facts = facts_of(&session, params.channel);
            let limit = params.limit.unwrap_or(DEFAULT_SEARCH_LIMIT);
            if limit > MAX_SEARCH_LIMIT {
                return Err(invalid(format!(
                    "the limit must be at most {MAX_SEARCH_LIMIT}"
                )));
            }
            facts.search(&params.query, limit.into()).await
        },
    );
    methods.add(
        "chat.import_facts",
        |session, params: ChatImportFacts| async move {
            let facts = facts_of(&session, params.channel);
            facts.import(params.facts, params.options).await
        },
    );
}

/// Adds the methods for karma, which need no session.
fn register_karma(methods: &mut Methods) {
    methods.add(
        "chat.import_karma",
        |session, params: ChatImportKarma| async move {
            let karma = karma_of(&session, params.channel);
            let scores = params.scores.into_iter().map(|it| (it.name, it.score));
            match params.no_wait {
                true => karma.import_no_wait(scores.collect()).await,
                false => karma.import(scores.collect()).await,
            }
        },
    );
    methods.add("chat.karma", |session, params: ChatKarma| async move {
        let karma = karma_of(&session, params.channel);
        match params.amount {
            Some(amount) => karma.add(&params.key, amount).await,
            None => karma.get(&params.key).await,
        }
    });
}

/// The chat state of one connection.
#[derive(Default)]
struct Chats {
    /// The sessions, by network name in lower case.
    sessions: HashMap<String, Chat>,
    /// The claims that the client holds, each with its network.
    claims: HashMap<u64, (String, Responder)>,
    last_claim: u64,
}

fn chats(session: &Session) -> Arc<Mutex<Chats>> {
    session.state()
}

fn lock(chats: &Mutex<Chats>) -> MutexGuard<'_, Chats> {
    chats.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the chat session that this connection has opened for `network`.
fn chat(session: &Session, network: &str) -> Result<Chat> {
    let found = lock(&chats(session))
        .sessions
        .get(&network.to_ascii_lowercase())
        .cloned();
    found.ok_or_else(|| {
        let message =
            format!("this connection has no chat session for the network `{network:.64}`");
        Error::new(ErrorKind::NotFound, message).with_hint("subscribe to `chat.open` first")
    })
}

/// Calls a method of a chat session that does not wait, and returns its result as a future.
fn with_chat<R>(
    session: &Session,
    network: &str,
    action: impl FnOnce(Chat) -> R,
) -> Ready<Result<R>> {
    ready(chat(session, network).map(action))
}

fn facts_of(session: &Session, channel: Option<String>) -> Facts {
    Facts::new(session.bot()).in_channel(channel.as_deref())
}

fn karma_of(session: &Session, channel: Option<String>) -> Karma {
    Karma::new(session.bot()).in_channel(channel.as_deref())
}

/// A session and its events. Dropping it unregisters the session, and releases its claims.
struct OpenChat {
    session: Session,
    migrator: Migrator,
    network: String,
    chat: Chat,
    events: Events,
}

/// Starts a chat session, which lasts until the returned stream of its events is dropped.
///
/// An owner can ask in the chat for a move to another community. `migrator` carries that out.
fn open(
    session: &Session,
    migrator: &Migrator,
    config: Config,
) -> Result<impl Stream<Item = Event> + use<>> {
    let network = config.network.to_ascii_lowercase();
    let state = chats(session);
    // The lock is held until the insertion, so that concurrent requests cannot both pass the
    // checks.
    let sessions = &mut lock(&state).sessions;
    if sessions.contains_key(&network) {
        let error = invalid(format_args!(
            "this connection already has a chat session for `{network:.64}`"
        ));
        return Err(error.with_hint("cancel it first, or use `chat.configure`"));
    }
    if sessions.len() >= MAX_SESSIONS {
        return Err(Error::new(
            ErrorKind::Busy,
            "this connection has too many chat sessions",
        ));
    }

    let (chat, events) = Chat::open(session.bot(), config)?;
    sessions.insert(network.clone(), chat.clone());
    let open = OpenChat {
        session: session.clone(),
        migrator: migrator.clone(),
        network,
        chat,
        events,
    };
    // The stream owns `open`, so dropping it ends the session.
    Ok(stream::unfold(open, |mut open| async move {
        Some((open.next().await?, open))
    }))
}

impl OpenChat {
    /// Returns the next event for the client. Migrations are carried out and reported here.
    async fn next(&mut self) -> Option<Event> {
        let migrator = &self.migrator;
        loop {
            tokio::select! {
                // A migration stops the bot, and each report is taken only once. Events go first,
                // so that a session that has ended leaves the report to the next one.
                biased;
                event = self.events.next() => match event? {
                    // The outcome arrives as a report.
                    Event::Migrate { invitation, force, .. } => {
                        drop(migrator.begin(&invitation, force));
                    }
                    event => return Some(event),
                },
                report = migrator.take_unread_report() => self.chat.notify_owners(&report),
            }
        }
    }
}

impl Drop for OpenChat {
    fn drop(&mut self) {
        let state = chats(&self.session);
        let mut state = lock(&state);
        state.sessions.remove(&self.network);
        state
            .claims
            .retain(|_, (network, _)| *network != self.network);
    }
}

/// Claims a message, and returns the number under which the connection then holds the claim.
async fn claim(session: Session, ChatClaim { network, message }: ChatClaim) -> Result<Option<u64>> {
    let Some(responder) = chat(&session, &network)?.claim(message).await? else {
        return Ok(None);
    };

    // The session may have ended during the wait. It has then released its claims, and nothing
    // would release this one.
    chat(&session, &network)?;

    let state = chats(&session);
    let mut state = lock(&state);
    if state.claims.len() >= MAX_CLAIMS {
        let error = Error::new(ErrorKind::Busy, "this connection holds too many claims");
        return Err(error.with_hint("end each with `chat.reply` or `chat.release`"));
    }
    state.last_claim += 1;
    let id = state.last_claim;
    state
        .claims
        .insert(id, (network.to_ascii_lowercase(), responder));
    Ok(Some(id))
}

fn take_claim(session: &Session, id: u64) -> Result<Responder> {
    let claim = lock(&chats(session)).claims.remove(&id);
    let missing = || {
        Error::new(
            ErrorKind::NotFound,
            format!("this connection holds no claim {id}"),
        )
    };
    claim.map(|(_, responder)| responder).ok_or_else(missing)
}

/// Defines the parameters of methods. Those marked `in session` also get the field `network`, and
/// those marked `in channel` the field `channel`.
macro_rules! parameters {
    () => {};
    ($(#[$doc:meta])* $name:ident in session { $($fields:tt)* } $($rest:tt)*) => {
        parameters! {
            $(#[$doc])*
            $name {
                /// The network of a session that `chat.open` has started on this connection.
                network: String,
                $($fields)*
            }
            $($rest)*
        }
    };
    ($(#[$doc:meta])* $name:ident in channel { $($fields:tt)* } $($rest:tt)*) => {
        parameters! {
            $(#[$doc])*
            $name {
                $($fields)*
                /// Selects the factoids or karma of this channel, which chat commands use if it is
                /// one of the `separate_channels`. Defaults to the common ones.
                channel: Option<String>,
            }
            $($rest)*
        }
    };
    ($(#[$doc:meta])* $name:ident { $($fields:tt)* } $($rest:tt)*) => {
        $(#[$doc])*
        #[derive(Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        struct $name { $($fields)* }
        parameters! { $($rest)* }
    };
}

parameters! {
    /// Starts a chat session on one network, and subscribes to what the integration must do there.
    ///
    /// The first event is `opened`. The events that cause chat traffic are already paced, and this
    /// bot is the only one that gets a given answer. Ending the subscription ends the session, and
    /// passes its unanswered messages to the other bots.
    ChatOpen {
        /// The settings.
        config: Config,
    }

    /// Replaces the settings of a chat session, for example after a change of nickname, host or
    /// owners. All bans are validated again.
    ChatConfigure {
        /// The complete settings. `network` names the session.
        config: Config,
    }

    /// Handles a chat message from another user. Pass in every message, in the order of the chat.
    ///
    /// The result is `true` if the message is a built-in command or a karma change. Its answer
    /// follows as events, unless another bot gives it or the sender is flooding.
    ChatHandleMessage in session {
        /// The message.
        message: Message,
    }

    /// Names what `chat.message` would do, so that a framework can apply its own permissions first.
    ///
    /// The list is empty if the session would ignore the message. Its first name is a group:
    /// `factoids`, `karma`, `bans`, `community`, or `offers` for another member's command. The
    /// command follows, and then those whose effect it can have. The sender needs all of them.
    ///
    /// Only `chat.message` detects replayed history, so call it before reporting a later `PONG`.
    ChatPermissions in session {
        /// The message.
        message: Message,
    }

    /// Notes a message of a channel in which only one bot should answer, so that `chat.output` can
    /// name it as its cause. Pass in every message and notice there, before the plugins see it.
    ChatObserve in session {
        /// The message, with a `serial`.
        message: Message,
    }

    /// Asks whether this bot should send a line that one of its own plugins has produced.
    ///
    /// Hold the line back, before the bot's flood control, until its `verdict` event. Send it if the
    /// session ends, or has no event for 10 seconds.
    ChatHandleOutput in session {
        /// The line.
        output: Output,
    }

    /// Passes on a line that a command has sent to the `nick` of a `run` event. The result of the
    /// call is its first three lines within 8 seconds. See also `chat.returned`.
    ChatHandleResult in session {
        /// The nickname from the event.
        nick: String,
        /// The text of the line.
        text: String,
    }

    /// Reports that the command of a `run` event has returned. The call ends when it also has a
    /// line, and no further one follows within 250 ms.
    ChatHandleReturn in session {
        /// The nickname from the event.
        nick: String,
    }

    /// Reports that the bot has just joined a channel. With the setting `ping`, the channel's
    /// messages count as replayed history until the server has answered a `ping` event.
    ChatHandleJoin in session {
        /// The name of the channel.
        channel: String,
    }

    /// Reports the IRC server's reply to `NAMES` or `PING`. It is ignored unless it answers a `ping`
    /// event.
    ChatHandlePong in session {
        /// The token in the numeric 366, or the last argument of `PONG`.
        token: String,
    }

    /// Reports that a line has passed the bot's flood control, and is being written to the server.
    /// It counts as delivered unless it is refused within a second.
    ///
    /// If the bot has such lines, and reports neither this nor `chat.throttling` for 4 seconds, its
    /// answers pass to the other bots.
    ChatHandleSent in session {
        /// The `receipt` of a `say` or `verdict` event.
        receipt: u64,
    }

    /// Reports that lines are waiting for the bot's flood control. Call this every second while they
    /// do, from the loop that sends them: it shows that the bot is not frozen.
    ChatHandleThrottling in session {}

    /// Reports that the connection to the server has ended, or that a line was dropped because
    /// there is none. The other bots then give all answers that do not count as delivered yet.
    /// Until `chat.update_channel` reports a channel again, its bans are not applied, and
    /// `chat.say_once` leaves its lines to the other bots.
    ChatHandleDisconnection in session {}

    /// Reports that the server has refused a line to a channel or a user, as with the numerics 404
    /// and 716. The other bots then give this bot's answers in that channel, or to that user, that
    /// do not count as delivered yet.
    ChatHandleRefusal in session {
        /// The name of the channel, or the user's nickname.
        channel: String,
    }

    /// Reports that the bot is in a channel, or that its privileges or the ban list have changed.
    /// This is needed only for bans, offers and `chat.say_once`.
    ChatUpdateChannel in session {
        /// The complete state of the channel.
        channel: Channel,
    }

    /// Reports that the bot has left a channel or was kicked from it. The other bots then give its
    /// answers there that do not count as delivered yet.
    ChatLeaveChannel in session {
        /// The name of the channel.
        channel: String,
    }

    /// Reports that the server has refused a ban because the channel's list is full. The owners are
    /// notified, and the ban is set when there is room.
    ChatBanListFull in session {
        /// The name of the channel.
        channel: String,
        /// The refused mask. By default, all bans that are not in the last report count as refused.
        mask: Option<Mask>,
    }

    /// Asks for the right to answer a message that the integration handles itself.
    ///
    /// One bot gets a number, may take as long as it needs, and must then send `chat.reply` or
    /// `chat.release`. The others get `null` when it has replied, or after two minutes. They take
    /// over if it dies before that.
    ChatClaim in session {
        /// The message. All bots must pass the same text, or an id.
        message: Message,
    }

    /// Answers a claimed message. The answer is wrapped and paced, and returns as `say` events.
    ChatReply {
        /// The result of `chat.claim`.
        claim: u64,
        /// The answer. If it is empty, the claim ends without one.
        text: String,
    }

    /// Passes a claimed message to another bot.
    ChatRelease {
        /// The result of `chat.claim`.
        claim: u64,
    }

    /// Queues a text for a channel behind all answers. It returns as at most four `say` events.
    ChatAnnounce in session {
        /// The name of the channel.
        channel: String,
        /// The text.
        text: String,
    }

    /// Says a text in a channel, unless some bot has done so under the same key. Every bot calls this,
    /// as often as it likes. It needs the setting `ping`.
    ///
    /// The result is `true` if the server has accepted the text, from any bot and at any time. After
    /// `false`, try again later: this bot is not in the channel, is pausing after a failure, cannot
    /// write to the shared data, or has waited 20 seconds for another bot. Go on with other keys,
    /// because a server may refuse one text for ever. The bot is in the channels of `chat.join` and
    /// `chat.update_channel` since its last disconnection.
    ///
    /// The call first waits like `chat.catch_up`. The text returns as at most four `say` events, and
    /// a `ping` event follows, so keep carrying out the events meanwhile. A text can be repeated
    /// during a partition, if its bot or connection fails just after sending it, if the server
    /// refuses any line in the channel just then, or if all bots that know of it stay off.
    ChatSayOnce in session {
        /// The name of the channel.
        channel: String,
        /// What identifies the text in this channel, such as the id of a feed's item. It is
        /// remembered for 90 days after the last call.
        key: String,
        /// The text. If it is empty, the key is only marked as said.
        text: String,
    }

    /// Waits until this bot can be expected to know what the others have written. Call it before
    /// acting on a record that another bot may have dealt with.
    ///
    /// In the first minute after the session has started or the host has slept, this waits until all
    /// members that can write have confirmed this bot's data. After that minute one confirmation
    /// suffices, and a bot without a link needs none. If its neighbours give none, it goes ahead
    /// after 10 seconds, or after a minute while it is downloading. Calls that follow within a minute
    /// of each other do not repeat that wait. In a session that was opened without the setting
    /// `ping`, the first call counts as its start.
    ChatCatchUp in session {}

    /// Lists all bans that a member has endorsed, oldest first.
    ChatListBans in session {}

    /// Lists the masks in a channel's reported ban list that are active shared bans, whoever has
    /// set them. A bot that removes old bans by itself must spare these.
    ChatSharedMasks in session {
        /// The name of the channel.
        channel: String,
    }

    /// Endorses a ban. It fails if the mask is malformed, or matches nearly all users, an owner or
    /// this bot. It also fails for an extban such as `$~a` or `$j:#channel`, whose users cannot be
    /// determined from the mask.
    ChatAddBan in session {
        /// The ban.
        ban: BanRequest,
    }

    /// Withdraws this bot's endorsement of a mask, and returns the bans of it that remain. If other
    /// voters keep one active, this bot is exempt from it until it ends.
    ChatUnban in session {
        /// The mask.
        mask: Mask,
        /// The scope of the ban. Defaults to all scopes.
        scope: Option<Scope>,
    }

    /// Endorses all bans in the bot's own ban list, and withdraws those of an earlier call that are
    /// no longer in it. Unchanged bans cause no writes, so this can be called periodically.
    ChatShareBans in session {
        /// The whole list, without the bans that were set because of a `ban` event.
        bans: Vec<BanRequest>,
    }

    /// Reads a factoid, following aliases. The result is `null` if there is none.
    ChatGetFact in channel {
        /// The key, in any case.
        key: Key,
    }

    /// Stores a factoid unless it is locked, and returns the one that it replaces.
    ChatLearn in channel {
        /// The key, at most 512 bytes.
        key: Key,
        /// One line of at most 4,000 bytes.
        text: String,
        /// The chat user who wrote the text.
        #[serde(default)]
        by: String,
    }

    /// Forgets a factoid unless it is locked, and returns it.
    ChatForget in channel {
        /// The key, in any case.
        key: Key,
        /// The chat user who asked for it.
        #[serde(default)]
        by: String,
    }

    /// Lists the versions of a factoid that this bot has, starting with the current one.
    ChatFactHistory in channel {
        /// The key, in any case.
        key: Key,
    }

    /// Lists the factoids whose key or text contains a text in any case, matches in the key first.
    ChatSearchFacts in channel {
        /// The text. If it is empty, all factoids match.
        query: String,
        /// The maximum number of results, at most 1,000. Defaults to 20.
        limit: Option<u16>,
    }

    /// Stores many factoids. By default it skips keys that exist or were forgotten.
    ///
    /// A factoid without `changed_at` gets the present time if all members that can write confirm
    /// this bot's data, for which this waits up to 12 s if they are online. Otherwise it is dated
    /// back to 1970, so that theirs win.
    ChatImportFacts in channel {
        /// The factoids.
        facts: Vec<Fact>,
        /// Whether to overwrite, and whether to write at all.
        #[serde(default)]
        options: ImportOptions,
    }

    /// Stores the karma scores of the names that have never had one.
    ///
    /// A score that only another member has would be doubled. So this first waits up to 30 s until
    /// all members that can write have confirmed this bot's data. Otherwise it fails with
    /// `unavailable`, names them, and writes nothing. The same holds for another bot's import,
    /// which counts as running for 22 s after its end.
    ChatImportKarma in channel {
        /// The scores. Those of one name, such as `Bob` and `@bob`, are added up.
        scores: Vec<ChatScore>,
        /// If `true`, the scores are stored without waiting for other members.
        #[serde(default)]
        no_wait: bool,
    }

    /// A karma score to import.
    ChatScore {
        /// The name, in any case.
        name: String,
        /// The score, which may be negative.
        score: i64,
    }

    /// Returns a karma score, after changing it if an amount is given.
    ChatKarma in channel {
        /// The name, in any case.
        key: Key,
        /// The amount to add, which may be negative.
        amount: Option<i64>,
    }
}
