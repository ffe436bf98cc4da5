//! Executes the commands about factoids, karma and bans.
//!
//! A *factoid* is a short text that chat users teach under a key. *Karma* is a score that they
//! change with `NAME++` and `NAME--`. A bot *endorses* a ban by writing it to the shared data, and
//! the ban is *active* while enough voters do.

use std::time::Duration;

use interbot::UnixMillis;
use interbot::api::Error;

use super::Chat;
use super::spelling::with_other_apostrophe;
use crate::bans::{BanRequest, Scope, require_membership};
use crate::case::fold;
use crate::catch_up::is_dated_back;
use crate::commands::{Command, Reply, ReplyStyle, TypedScope, describe, help};
use crate::facts::{self, ALIAS_TAG, Fact, Facts, Key};
use crate::mask::Mask;
use crate::message::{Message, Role};
use crate::{invalid, text};

pub(super) const REVERT_PERIOD: Duration = Duration::from_hours(7 * 24);
/// The maximum number of keys or scores in a list.
const MAX_LISTED: usize = 20;
/// The length of a text that is quoted in a confirmation.
const QUOTE_LEN: usize = 160;

/// Executes a command whose sender has been authorised, and returns the reply to `message`.
pub(crate) async fn execute(
    chat: &Chat,
    message: &Message,
    command: Command,
) -> Result<Reply, Error> {
    let bot = chat.bot();
    let nick = message.nick.as_str();
    let facts = chat.facts(message);
    let karma = chat.karma(message);

    let text = match command {
        // If the settings require the word `interbot` before commands, `qualify` adds it to those
        // that a text recommends.
        Command::Help(name) => chat.qualify(&help(&name, message.role, &chat.config())?),

        // Factoids.
        Command::What(key) => {
            let unknown = || {
                facts::unknown(&key)
                    .with_hint("`search TEXT` finds similar ones, and `learn KEY = TEXT` adds one")
            };
            let fact = facts.resolve(&key).await?.ok_or_else(unknown)?;
            return Ok(render(&fact, nick));
        }
        Command::Learn { key, text } => {
            let old = facts.learn(&key, &text, nick).await?;
            format!("Learned `{key}`.{}", replaced(chat, old))
        }
        Command::Alias { key, target } => alias(chat, &facts, &key, &target, nick).await?,
        Command::Forget(key) => forget(chat, message, &key).await?,
        Command::History(key) => history(chat, message, &key).await?,
        Command::Undo { key, version } => {
            describe_undo(&key, facts.undo(&key, version, nick).await?)
        }
        Command::Search(query) => search(&facts, &query).await?,
        Command::Lock(key) => lock(chat, &facts, &key, nick).await?,
        Command::Unlock(key) => {
            facts.set_locked(&key, false, nick).await?;
            format!("Unlocked `{key}`.")
        }
        Command::Revert(user) => {
            describe::revert(&user, &facts.revert(&user, REVERT_PERIOD, nick).await?)
        }

        // Karma.
        Command::Karma(Some(key)) => format!("`{key}` has karma {}.", karma.get(&key).await?),
        // Without a name, show the ten highest scores. `text::list` thus never cuts this list.
        Command::Karma(None) => match &karma.top(MAX_LISTED / 2).await?[..] {
            [] => "There are no scores yet. NAME++ adds one.".into(),
            top => {
                let scores = top.iter().map(|(key, score)| format!("{key} ({score})"));
                format!("Highest karma: {}.", text::list(scores, MAX_LISTED, ", "))
            }
        },
        Command::AddKarma { key, .. } if is_name_of(&key, nick) => {
            "You cannot change your own karma.".into()
        }
        Command::AddKarma { key, amount } => {
            format!("`{key}` now has karma {}.", karma.add(&key, amount).await?)
        }

        // Bans.
        Command::Bans(query) => bans(chat, message, &query).await?,
        Command::Ban {
            mask,
            duration,
            scope,
            reason,
        } => {
            let now = bot.now().await?.wall;
            let expires_at =
                duration.map(|duration| UnixMillis(now.0 + duration.as_secs() * 1_000));
            // The default scope is all channels of all networks.
            let scope = resolve_scope(chat, message, scope)?.unwrap_or_default();

            let ban = chat
                .ban(BanRequest {
                    by: nick.into(),
                    scope,
                    expires_at,
                    ..BanRequest::new(mask, reason)
                })
                .await?;
            format!(
                "This bot endorses the ban ({}). {}",
                describe::term(expires_at, now),
                describe::ban(&ban, now)
            )
        }
        Command::Unban { mask, scope } => {
            // Without a scope, this removes the mask in all scopes.
            let remaining = chat
                .unban(&mask, resolve_scope(chat, message, scope)?.as_ref())
                .await?;
            if remaining.iter().any(|ban| ban.active) {
                format!(
                    "Other voters keep the ban of {mask} active. This bot lifts it, and ignores it until it ends."
                )
            } else {
                format!("This bot does not endorse the ban of {mask}, and it is not active.")
            }
        }

        // The community, and the commands that its members offer.
        Command::Why(subject) => describe::votes(&bot.proposal(subject).await?),
        Command::Offers => chat.describe_offers(message.role).await?,
        Command::Call { command, text } => return chat.call_offer(message, command, text).await,
        // These replies can recommend commands too, so they are qualified like the help.
        Command::Community(command) => {
            let reply = command.execute(chat, message).await?;
            return Ok(Reply {
                text: chat.qualify(&reply.text),
                ..reply
            });
        }
    };
    Ok(text.into())
}

/// Returns `true` if `key` is `nick`, or the `joe` of a Matrix id such as `@joe:example.org`.
fn is_name_of(key: &Key, nick: &str) -> bool {
    let id = nick.strip_prefix('@').and_then(|id| id.split_once(':'));
    key.folded() == fold(nick) || id.is_some_and(|(name, _)| key.folded() == fold(name))
}

/// Confirms that an undo has `restored` a factoid or, if that is `None`, its absence.
pub(super) fn describe_undo(key: &Key, restored: Option<Fact>) -> String {
    match restored {
        Some(fact) => format!("Restored `{key}` to {}.", quote(&fact)),
        None => format!("`{key}` is forgotten again."),
    }
}

/// Forgets a factoid. The user may be taking back a secret, which the reply must not repeat.
async fn forget(chat: &Chat, message: &Message, key: &Key) -> Result<String, Error> {
    let old = chat.facts(message).forget(key, &message.nick).await?;

    let remark = if old.is_by(&message.nick) {
        " Only trusted users can see or restore your text.".into()
    } else if message.role >= Role::Trusted {
        " Only trusted users can see or restore that text.".into()
    } else if message.channel.is_some() && chat.bot().status().await?.members > 1 {
        // Another bot in the channel may trust the user.
        format!(" {} restores it.", undo_command(chat, &old))
    } else {
        replaced(chat, Some(old))
    };
    Ok(format!("Forgot `{key}`.{remark}"))
}

/// Makes `key` an alias of the factoid that `target` resolves to.
async fn alias(
    chat: &Chat,
    facts: &Facts,
    key: &Key,
    target: &Key,
    nick: &str,
) -> Result<String, Error> {
    // An alias of an alias could form a cycle, so the new one refers to the end of the chain.
    let fact = facts.resolve(target).await?;
    let target: Key = fact.ok_or_else(|| facts::unknown(target))?.key.parse()?;
    if *key == target {
        return Err(invalid("a factoid cannot be an alias of itself"));
    }

    let old = facts
        .learn(key, &format!("{ALIAS_TAG}{target}"), nick)
        .await?;
    Ok(format!(
        "`{key}` is now an alias of `{target}`.{}",
        replaced(chat, old)
    ))
}

async fn search(facts: &Facts, query: &str) -> Result<String, Error> {
    // One extra result shows whether the list is complete.
    let mut found = facts.search(query, MAX_LISTED + 1).await?;
    if found.is_empty()
        && let Some(other) = with_other_apostrophe(query)
    {
        found = facts.search(&other, MAX_LISTED + 1).await?;
    }
    let keys: Vec<_> = found
        .iter()
        .take(MAX_LISTED)
        .map(|fact| format!("`{}`", fact.key))
        .collect();
    Ok(match found.len() {
        0 => "No factoid contains that.".into(),
        1..=MAX_LISTED => format!("Found {}.", keys.join(", ")),
        _ => format!("Found {} and more.", keys.join(", ")),
    })
}

/// Locks a factoid, and warns if it is an alias whose target is not locked.
async fn lock(chat: &Chat, facts: &Facts, key: &Key, nick: &str) -> Result<String, Error> {
    facts.set_locked(key, true, nick).await?;
    Ok(match facts.resolve(key).await {
        Ok(Some(target)) if !target.locked => format!(
            "Locked `{key}`. It is an alias of `{}`, whose text can still change until you send {}.",
            target.key,
            chat.qualify(&format!("`lock {}`", target.key))
        ),
        _ => format!("Locked `{key}`."),
    })
}

/// Returns the answer to `nick`, who has asked for `fact`.
fn render(fact: &Fact, nick: &str) -> Reply {
    let (style, text) = match (fact.strip_tag("<reply>"), fact.strip_tag("<action>")) {
        (Some(text), _) => (ReplyStyle::Verbatim, text.into()),
        (_, Some(text)) => (ReplyStyle::Action, text.into()),
        _ => (ReplyStyle::Normal, format!("{} = {}", fact.key, fact.text)),
    };
    Reply::styled(style, text.replace("$who", nick))
}

fn quote(fact: &Fact) -> String {
    let by = if fact.by.is_empty() {
        String::new()
    } else {
        format!(" by {}", fact.by)
    };
    format!("\"{}\"{by}", text::excerpt(&fact.text, QUOTE_LEN))
}

/// Returns a sentence that quotes the factoid that was replaced, if any, and says how to restore
/// it.
fn replaced(chat: &Chat, old: Option<Fact>) -> String {
    let Some(old) = old else { return String::new() };
    let undo = undo_command(chat, &old);
    format!(" It was {}; {undo} restores that.", quote(&old))
}

fn undo_command(chat: &Chat, old: &Fact) -> String {
    // Without a version, `undo` would take the end of a key such as `issue #7` for one.
    let version = if old.key.contains(" #") { " #2" } else { "" };
    chat.qualify(&format!("`undo {}{version}`", old.key))
}

/// Returns how many items of one line each fit into the reply, with a line for the rest. A reply
/// has at most 4 lines in a channel, and 12 in private.
fn max_items(message: &Message) -> usize {
    if message.channel.is_some() { 3 } else { 11 }
}

/// Lists the versions of a factoid, newest first, with the numbers that `undo` accepts.
async fn history(chat: &Chat, message: &Message, key: &Key) -> Result<String, Error> {
    let (versions, hidden) = chat.facts(message).history_with_hidden(key).await?;
    let now = chat.bot().now().await?.wall;
    if versions.is_empty() {
        return Err(facts::unknown(key));
    }

    let lines = versions.iter().zip(1..).map(|(version, number)| {
        let content = match &version.fact {
            Some(_) if hidden.contains(&(number - 1)) => "hidden".into(),
            Some(fact) => format!(
                "\"{}\"{}",
                text::excerpt(&fact.text, QUOTE_LEN),
                if fact.locked { ", locked" } else { "" }
            ),
            None => "forgotten".into(),
        };
        let user = if version.user.is_empty() {
            String::new()
        } else {
            format!("{} via ", version.user)
        };
        let age = if is_dated_back(version.written_at, now) {
            "imported".into()
        } else {
            let age_ms = now.0.saturating_sub(version.written_at.0);
            text::duration(Duration::from_millis(age_ms)) + " ago"
        };
        format!(
            "Version #{number}: {content} ({user}{}, {age})",
            version.bot
        )
    });
    Ok(text::list(lines, max_items(message), "\n"))
}

async fn bans(chat: &Chat, message: &Message, query: &str) -> Result<String, Error> {
    require_membership(chat.bot()).await?;
    let mut bans = chat.bans().await?;
    let now = chat.bot().now().await?.wall;

    // A channel can be secret, so its own bans are shown only there, and to an owner in private.
    let mapping = chat.config().case_mapping;
    let total = bans.len();
    bans.retain(|ban| match &message.channel {
        Some(channel) => ban.scope.includes_channel(channel, mapping),
        None => message.is_confidential() || ban.scope.channel.is_none(),
    });

    // A part such as `eve` is completed with wildcards, and is then no user that a ban could match.
    let user = query.parse().map(|mask: Mask| mask.completed());
    let query = fold(query);
    let spellings = [Some(query.clone()), with_other_apostrophe(&query)];
    let has_query = |text: &str| spellings.iter().flatten().any(|it| fold(text).contains(it));
    let matches_user = |mask: &Mask| {
        user.as_ref()
            .is_ok_and(|it| mask.matches(it.as_str(), mapping))
    };
    bans.retain(|ban| {
        has_query(&ban.subject()) || has_query(ban.reason()) || matches_user(&ban.mask)
    });
    if bans.is_empty() {
        let text = match total {
            _ if !query.is_empty() => "No shared ban matches that.",
            0 => "There are no shared bans.",
            _ => "No shared ban applies here. A channel's own bans are listed only there.",
        };
        return Ok(text.into());
    }

    // List the active bans first, and within each group the newest. The bans are ordered by age,
    // so a stable sort and a reversal achieve that.
    bans.sort_by_key(|ban| ban.active);
    // 340 bytes fit into one line of `text::wrap`, so each ban takes only one.
    let lines = bans
        .iter()
        .rev()
        .map(|ban| text::excerpt(&describe::ban(ban, now), 340));
    Ok(text::list(lines, max_items(message), "\n"))
}

fn resolve_scope(
    chat: &Chat,
    message: &Message,
    scope: Option<TypedScope>,
) -> Result<Option<Scope>, Error> {
    Ok(match scope {
        None => None,
        Some(TypedScope::Named(scope)) => Some(scope),
        Some(TypedScope::Here) if message.channel.is_none() => {
            return Err(invalid("`here` works only in a channel").with_hint("use channel=NAME"));
        }
        Some(TypedScope::Here) => Some(Scope {
            network: Some(chat.config().network),
            channel: message.channel.clone(),
        }),
    })
}
