//! Parses the arguments of commands.

use std::time::Duration;

use interbot::api::{Choice, Error, InvitedRole};
use unicode_normalization::UnicodeNormalization;

use super::Spec;
use crate::bans::Scope;
use crate::facts::Key;
use crate::invalid;
use crate::mask::Mask;
use crate::text::{plain, split_word};

const DAY: u64 = 86_400;
const DEFAULT_BAN_DURATION: Duration = Duration::from_secs(90 * DAY);
const MAX_BAN_DURATION: Duration = Duration::from_secs(3_660 * DAY);
/// Keeps a factoid inline, and its answer within two lines.
const MAX_LEARNED_LEN: usize = 500;

#[derive(Debug, PartialEq)]
pub(crate) enum Command {
    Help(String),
    What(Key),
    Learn {
        key: Key,
        text: String,
    },
    Alias {
        key: Key,
        target: Key,
    },
    Forget(Key),
    History(Key),
    Undo {
        key: Key,
        version: Option<usize>,
    },
    Search(String),
    Lock(Key),
    Unlock(Key),
    Revert(String),
    Karma(Option<Key>),
    AddKarma {
        key: Key,
        amount: i64,
    },
    Bans(String),
    /// A `duration` of `None` is permanent.
    Ban {
        mask: Mask,
        duration: Option<Duration>,
        scope: Option<TypedScope>,
        reason: String,
    },
    Unban {
        mask: Mask,
        scope: Option<TypedScope>,
    },
    Why(String),
    Offers,
    /// A command that another member offers.
    Call {
        command: String,
        text: String,
    },
    Community(CommunityCommand),
}

#[derive(Debug, PartialEq)]
pub(crate) enum TypedScope {
    /// The network and channel of the message.
    Here,
    Named(Scope),
}

#[derive(Debug, PartialEq)]
pub(crate) enum CommunityCommand {
    Status,
    Health,
    Members,
    Proposals,
    Rules,
    Invite(InvitedRole),
    Invitations,
    Revoke(String),
    Vote(String, Choice),
    /// The meaning of the words after the verb depends on the state of the ledger.
    Propose(Verb, String),
    Withdraw(String),
    Connect {
        member: String,
        address: String,
    },
    Join {
        invitation: String,
        force: bool,
    },
    Resign,
    Leave {
        force: bool,
    },
}

/// The word after `propose`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verb {
    Admit,
    Promote,
    Demote,
    Remove,
}

impl Command {
    /// Returns `true` if only one bot may execute the command.
    pub(crate) fn has_effect(&self) -> bool {
        use CommunityCommand::*;

        match self {
            Self::Learn { .. }
            | Self::Alias { .. }
            | Self::Forget(_)
            | Self::Undo { .. }
            | Self::Lock(_)
            | Self::Unlock(_)
            | Self::Revert(_)
            | Self::AddKarma { .. }
            | Self::Call { .. } => true,

            // These only read.
            Self::Help(_)
            | Self::What(_)
            | Self::History(_)
            | Self::Search(_)
            | Self::Karma(_)
            | Self::Bans(_)
            | Self::Why(_)
            | Self::Offers
            | Self::Community(Status | Health | Members | Proposals | Rules | Invitations) => false,

            // Each bot casts its own vote or endorsement, so all bots of an owner must run these.
            Self::Ban { .. }
            | Self::Unban { .. }
            | Self::Community(Invite(_) | Revoke(_) | Vote(..) | Propose(..) | Withdraw(_))
            | Self::Community(Connect { .. } | Join { .. } | Resign | Leave { .. }) => false,
        }
    }
}

/// Parses the `text` that follows the name of the command `spec`. If its words fit no form of that
/// command, the error shows its usage.
pub(super) fn arguments(spec: &Spec, text: &str) -> Result<Command, Error> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let community = |command| Ok(Command::Community(command));
    let propose = |verb| community(CommunityCommand::Propose(verb, split_word(text).1.into()));

    match (spec.name(), &words[..]) {
        ("help", _) => Ok(Command::Help(split_word(text).0.into())),

        // Factoids.
        ("what", [_, ..]) => Ok(Command::What(key(text)?)),
        ("learn", _) => {
            // `assignment` has removed any quotes from the key before the `=`, so that is parsed
            // directly, here and in `alias`.
            let (key, text) = assignment(text).ok_or_else(|| spec.usage_error())?;
            if text.len() > MAX_LEARNED_LEN {
                return Err(invalid(format!(
                    "the text has {} bytes, and the limit is {MAX_LEARNED_LEN}",
                    text.len()
                )));
            }
            Ok(Command::Learn {
                key: key.parse()?,
                text: text.into(),
            })
        }
        ("alias", _) => {
            let (name, target) = assignment(text).ok_or_else(|| spec.usage_error())?;
            Ok(Command::Alias {
                key: name.parse()?,
                target: key(target)?,
            })
        }
        ("forget", [_, ..]) => Ok(Command::Forget(key(text)?)),
        ("history", [_, ..]) => Ok(Command::History(key(text)?)),
        ("undo", [_, ..]) => {
            // Users count versions from 1, as `history` lists them. The command has an index from
            // 0. A suffix that is no such number is a part of the key.
            let numbered = text.rsplit_once(" #").and_then(|(name, number)| {
                Some((name, number.parse::<usize>().ok()?.checked_sub(1)?))
            });
            Ok(Command::Undo {
                key: key(numbered.map_or(text, |(name, _)| name))?,
                version: numbered.map(|(_, index)| index),
            })
        }
        ("search", [_, ..]) => Ok(Command::Search(text.into())),
        ("lock", [_, ..]) => Ok(Command::Lock(key(text)?)),
        ("unlock", [_, ..]) => Ok(Command::Unlock(key(text)?)),
        ("revert", [nick]) => Ok(Command::Revert((*nick).into())),

        // Karma.
        ("karma", []) => Ok(Command::Karma(None)),
        ("karma", _) => Ok(Command::Karma(Some(karma_key(text)?))),

        // Bans.
        ("bans", _) => Ok(Command::Bans(text.into())),
        ("ban", ["add", mask, rest @ ..]) => {
            ban(mask.parse()?, rest)?.ok_or_else(|| spec.usage_error())
        }
        ("ban", ["remove", mask, rest @ ..]) => {
            let mut scope = None;
            if !rest.iter().all(|word| scope_option(word, &mut scope)) {
                return Err(invalid(
                    "usage: `ban remove MASK [here|network=NAME|channel=NAME]`",
                ));
            }
            Ok(Command::Unban {
                mask: mask.parse()?,
                scope,
            })
        }

        // The community.
        ("why", [_]) => Ok(Command::Why(text.into())),
        ("offers", _) => Ok(Command::Offers),
        ("status", _) => community(CommunityCommand::Status),
        ("health", _) => community(CommunityCommand::Health),
        ("members", _) => community(CommunityCommand::Members),
        ("proposals", _) => community(CommunityCommand::Proposals),
        ("rules", _) => community(CommunityCommand::Rules),
        ("invite", ["voter"]) => community(CommunityCommand::Invite(InvitedRole::Voter)),
        ("invite", [] | ["learner"]) => community(CommunityCommand::Invite(InvitedRole::Learner)),
        ("invite", ["reader"]) => community(CommunityCommand::Invite(InvitedRole::Reader)),
        ("invite", ["rejoin"]) => community(CommunityCommand::Invite(InvitedRole::Rejoin)),
        ("invitations", []) => community(CommunityCommand::Invitations),
        ("revoke", [id]) => community(CommunityCommand::Revoke((*id).into())),
        ("vote", [number, choice]) => match choice.to_ascii_lowercase().as_str() {
            "yes" => community(CommunityCommand::Vote((*number).into(), Choice::Yes)),
            "no" => community(CommunityCommand::Vote((*number).into(), Choice::No)),
            _ => Err(spec.usage_error()),
        },
        ("propose", ["admit", _, ..]) => propose(Verb::Admit),
        ("propose", ["promote", _, ..]) => propose(Verb::Promote),
        ("propose", ["demote", _, ..]) => propose(Verb::Demote),
        ("propose", ["remove", _, ..]) => propose(Verb::Remove),
        ("remove", [_, ..]) => community(CommunityCommand::Propose(Verb::Remove, text.into())),
        ("withdraw", [number]) => community(CommunityCommand::Withdraw((*number).into())),
        ("connect", [member, address]) => community(CommunityCommand::Connect {
            member: (*member).into(),
            address: (*address).into(),
        }),
        ("join", [parts @ .., "force"]) if !parts.is_empty() => community(CommunityCommand::Join {
            invitation: parts.join(" "),
            force: true,
        }),
        ("join", [_, ..]) => community(CommunityCommand::Join {
            invitation: text.into(),
            force: false,
        }),
        ("resign", []) => community(CommunityCommand::Resign),
        ("leave", []) => community(CommunityCommand::Leave { force: false }),
        ("leave", ["force"]) => community(CommunityCommand::Leave { force: true }),
        _ => Err(spec.usage_error()),
    }
}

/// Parses `NAME++` or `(TWO WORDS)--`, with an optional `# comment`. It must be the whole text, so
/// that a sentence about C++ changes nothing.
pub(super) fn karma_change(text: &str) -> Option<Command> {
    let text = text
        .split_once(" #")
        .map_or(text, |(change, _)| change)
        .trim();
    let (name, amount) = match text.strip_suffix("++") {
        Some(name) => (name, 1),
        None => (text.strip_suffix("--")?, -1),
    };

    let name = match name
        .strip_prefix('(')
        .and_then(|name| name.strip_suffix(')'))
    {
        Some(words) => words,
        // A client adds a space to a nickname that it completes. But `well, --` is a sentence.
        None if mentioned(name).is_some() && !name.trim_end().ends_with(',') => name,
        None if name.contains(char::is_whitespace) => return None,
        None => name,
    };
    if !name.contains(char::is_alphanumeric) {
        return None;
    }

    let key = karma_key(name).ok()?;
    Some(Command::AddKarma { key, amount })
}

/// Returns the key of the score of `name`. Imports use it too, so that `karma NAME` finds a row.
pub(crate) fn karma_key(name: &str) -> Result<Key, Error> {
    // A file can have formatting or combining accents, which would hide a mention.
    let name: String = plain(name).nfc().collect();
    key(mentioned(&name).unwrap_or(&name))
}

/// Returns the user in a mention such as `@bob`, or in a completed nickname such as `bob:` or
/// `bob,`. The `@` of a Matrix id such as `@bob:example.org` is a part of it. Names such as
/// `@types/node` and `:tea:` are no users.
fn mentioned(text: &str) -> Option<&str> {
    let text = text.trim_end();
    let completed = text.strip_suffix([':', ',']);
    let name = completed.unwrap_or(text);
    let is_nick = |name: &str| {
        name.contains(char::is_alphanumeric)
            && name
                .chars()
                .all(|c| c.is_alphanumeric() || "-_.[]{}\\|^`".contains(c))
    };

    match name.strip_prefix('@') {
        Some(id) if id.contains(':') && !id.contains(char::is_whitespace) => Some(name),
        Some(nick) => is_nick(nick).then_some(nick),
        None => completed.filter(|nick| is_nick(nick)),
    }
}

/// Parses a key. One that contains ` = ` needs double quotes in `learn`, so the other commands
/// accept them too. Around any other key, quotes are a part of it.
fn key(text: &str) -> Result<Key, Error> {
    let quoted = text
        .strip_prefix('"')
        .and_then(|text| text.strip_suffix('"'));
    let key = match quoted {
        Some(key) if key.contains(" = ") => key,
        _ => text,
    };
    Ok(key.parse()?)
}

/// Splits `KEY = TEXT`, where a key that contains ` = ` is in double quotes. Without spaces, `=` is
/// a separator only if there is no other.
fn assignment(text: &str) -> Option<(&str, &str)> {
    let quoted = text
        .strip_prefix('"')
        .and_then(|text| text.split_once("\" = "))
        .filter(|(key, _)| key.contains(" = ") && !key.contains('"'));
    let unspaced = || {
        text.split_once('=')
            .filter(|(_, rest)| !rest.contains('=') && !rest.starts_with(' '))
    };

    let (key, value) = quoted
        .or_else(|| text.split_once(" = "))
        .or_else(unspaced)?;
    (!key.trim().is_empty() && !value.trim().is_empty()).then_some((key, value.trim()))
}

/// Parses the options and the reason of `ban add`. Returns `None` if there is no reason.
fn ban(mask: Mask, mut words: &[&str]) -> Result<Option<Command>, Error> {
    // The outer `None` means that no duration has been given, and the inner one `permanent`.
    let mut duration = None;
    let mut scope = None;

    while let [word, rest @ ..] = words {
        if duration.is_none() && word.eq_ignore_ascii_case("permanent") {
            duration = Some(None);
        } else if duration.is_none()
            && let Some(parsed) = parse_duration(word)
        {
            if !(Duration::from_secs(60)..=MAX_BAN_DURATION).contains(&parsed) {
                return Err(invalid("a ban lasts from 1m to 10y, or is `permanent`"));
            }
            duration = Some(Some(parsed));
        } else if !scope_option(word, &mut scope) {
            // The first word that is no option starts the reason.
            let duration = duration.unwrap_or(Some(DEFAULT_BAN_DURATION));
            return Ok(Some(Command::Ban {
                mask,
                duration,
                scope,
                reason: words.join(" "),
            }));
        }
        words = rest;
    }
    Ok(None)
}

/// Applies `word` to `scope` and returns `true` if it is a scope option.
fn scope_option(word: &str, scope: &mut Option<TypedScope>) -> bool {
    let mut named = match scope {
        Some(TypedScope::Here) => return false,
        Some(TypedScope::Named(named)) => named.clone(),
        None => Scope::default(),
    };
    match word.split_once('=') {
        Some(("network", name)) => named.network = Some(name.into()),
        Some(("channel", name)) => named.channel = Some(name.into()),
        None if word == "here" && scope.is_none() => {
            *scope = Some(TypedScope::Here);
            return true;
        }
        _ => return false,
    }
    *scope = Some(TypedScope::Named(named));
    true
}

/// Parses a duration with a unit, such as `2h` or `1d12h`. A bare number is not one.
pub(crate) fn parse_duration(word: &str) -> Option<Duration> {
    humantime::parse_duration(word)
        .ok()
        .filter(|_| word.ends_with(char::is_alphabetic))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{COMMANDS, Invocation};
    use super::*;
    use crate::message::{Message, Role};

    fn parse(text: &str) -> Result<Command, Error> {
        Invocation::command(text, &crate::Config::new("libera", "teabot"))
            .unwrap()
            .parse(&Message::private("ann", text).with_role(Role::Owner))
    }

    #[test]
    fn key_may_contain_equals_signs() {
        for (line, key, text) in [
            ("+= = adds in place", "+=", "adds in place"),
            ("= = assigns", "=", "assigns"),
            ("tea=hot", "tea", "hot"),
            ("sum = 1 + 1 = 2", "sum", "1 + 1 = 2"),
            ("\"a = b\" = copies b", "a = b", "copies b"),
            ("\"x\" = a string", "\"x\"", "a string"),
        ] {
            assert_eq!(
                parse(&format!("learn {line}")),
                Ok(Command::Learn {
                    key: key.parse().unwrap(),
                    text: text.into()
                })
            );
            assert_eq!(
                parse(&format!("what {key}")),
                Ok(Command::What(key.parse().unwrap()))
            );
        }
        for line in ["a==b", "+= adds in place", "tea =", "= hot", "tea"] {
            assert!(parse(&format!("learn {line}")).is_err(), "{line}");
        }
    }

    #[test]
    fn only_a_leading_word_with_a_unit_is_a_duration() {
        let hours = |hours: u64| Some(Duration::from_secs(hours * 3_600));
        for (line, duration, reason) in [
            ("scans port 6667", hours(90 * 24), "scans port 6667"),
            ("0 manners", hours(90 * 24), "0 manners"),
            ("3rd warning in 2h", hours(90 * 24), "3rd warning in 2h"),
            ("2h 30d of spam", hours(2), "30d of spam"),
            ("permanent spam", None, "spam"),
        ] {
            let expected = Command::Ban {
                mask: "troll".parse().unwrap(),
                duration,
                scope: None,
                reason: reason.into(),
            };
            assert_eq!(parse(&format!("ban add troll {line}")), Ok(expected));
        }
        for line in ["2h", "5s spam", "999999999d spam"] {
            assert!(parse(&format!("ban add troll {line}")).is_err(), "{line}");
        }
    }

    #[test]
    fn karma_change_is_the_whole_message() {
        for (text, name, amount) in [
            ("Rust++", "rust", 1),
            ("c++++", "c++", 1),
            ("(green tea)-- # bitter", "green tea", -1),
        ] {
            assert_eq!(
                karma_change(text),
                Some(Command::AddKarma {
                    key: name.parse().unwrap(),
                    amount
                })
            );
        }
        for text in [
            "I use c++",
            "++",
            "<--",
            "i++;",
            "bob: c++",
            "bob ++",
            "@++",
        ] {
            assert_eq!(karma_change(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_arguments_yield_a_command_or_a_message(index in 0..COMMANDS.len(), text in "(add |here | = |[\" =#0h茶+]){0,8}") {
            if let Err(error) = parse(&format!("{} {text}", COMMANDS[index].name())) {
                prop_assert!(!error.message.is_empty());
            }
        }
    }
}
