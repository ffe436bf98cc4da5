//! The chat commands: their table, their parser and their execution.

mod community;
pub(crate) mod describe;
mod execute;
mod parse;

use interbot::api::{Error, ErrorKind};

pub(crate) use execute::execute;
pub(crate) use parse::Command;

use crate::invalid;
use crate::message::{Event, Message, Role};
use crate::text;

/// One row of the command table.
#[derive(Debug)]
struct Spec {
    /// The name, followed by the arguments.
    usage: &'static str,
    role: Role,
    help: &'static str,
}

macro_rules! commands {
    ($($role:ident $usage:literal $help:literal)*) => {
        &[$(Spec { usage: $usage, role: Role::$role, help: $help }),*]
    };
}

const COMMANDS: &[Spec] = commands! {
    Visitor "what KEY" "shows a factoid"
    Visitor "learn KEY = TEXT" "stores a factoid; TEXT may start with <reply> or <action>, and may contain $who"
    Visitor "alias NAME = KEY" "makes NAME another name of the factoid KEY"
    Visitor "forget KEY" "deletes a factoid; `undo` restores it for 30 days"
    Visitor "history KEY" "lists the versions of a factoid, and who wrote them"
    Visitor "undo KEY [#VERSION]" "restores the previous text of a factoid, or a version from `history`"
    Visitor "search TEXT" "lists the factoids whose key or text contains TEXT"
    Visitor "karma [NAME]" "shows a score, or the highest scores; NAME++ and NAME-- change one"
    Visitor "bans [TEXT]" "lists the shared bans, or those whose mask or reason contains TEXT"
    Visitor "why NUMBER" "shows a proposal, and who has voted on it"
    Visitor "call BOT COMMAND [TEXT]" "runs a command that another bot has registered; visitors may run only those that this bot's settings list"
    Visitor "status" "shows the state of this bot and its community"
    Visitor "health" "shows whether the community can decide anything"
    Visitor "members" "lists the members"
    Visitor "proposals" "lists the open proposals and join requests"
    Visitor "rules" "shows the rules of the community"
    Visitor "help [COMMAND]" "lists the commands, or explains one"
    Trusted "lock KEY" "prevents changes of a factoid"
    Trusted "unlock KEY" "allows changes of a factoid again"
    Trusted "revert NICK" "undoes a user's changes of factoids in the last 7 days"
    Owner "ban add MASK [DURATION|permanent] [here|network=NAME|channel=NAME] REASON" "endorses a ban, for 90d unless a duration such as 2h or 30d precedes the reason; `ban remove MASK` withdraws it, and lifts it on this bot"
    Owner "invite [learner|reader|voter|rejoin]" "creates an invitation for one bot, and sends it privately"
    Owner "invitations" "lists this bot's open invitations"
    Owner "revoke ID" "revokes an unused invitation"
    Owner "vote NUMBER yes|no" "votes on a proposal"
    Owner "propose admit|promote|demote|remove BOT [REASON]" "puts a change to the vote, and votes yes; before the reason, admit takes role= and name=, promote and demote take role=, and remove and demote take cutoff=all|none|DURATION"
    Owner "remove BOT [REASON]" "is short for `propose remove`"
    Owner "withdraw NUMBER" "withdraws a proposal of this bot"
    Owner "connect BOT HOST:PORT" "tells this bot a new address of a member"
    Owner "join INVITATION" "moves this bot to a community, with its data if it is the only member; send a long invitation in parts, each after `join`"
    Owner "resign" "gives up this bot's vote"
    Owner "leave" "leaves the community"
};

const SYNONYMS: &[(&str, &str)] = &[
    ("whatis", "what"),
    ("who", "members"),
    ("community", "status"),
];

/// These are refused in a channel, where every bot of the same owner would execute them.
const PRIVATE_COMMANDS: &[&str] = &["join", "resign", "leave"];

impl Spec {
    fn find(name: &str) -> Option<&'static Self> {
        let synonym = SYNONYMS
            .iter()
            .find(|(synonym, _)| synonym.eq_ignore_ascii_case(name));
        let name = synonym.map_or(name, |(_, name)| name);
        COMMANDS
            .iter()
            .find(|spec| spec.name().eq_ignore_ascii_case(name))
    }

    fn name(&self) -> &'static str {
        text::split_word(self.usage).0
    }

    fn usage_error(&self) -> Error {
        invalid(format!("usage: `{}`", self.usage))
            .with_hint(format!("`help {}` explains it", self.name()))
    }
}

/// A message that names a command. Its arguments may be invalid.
#[derive(Debug)]
pub(crate) struct Invocation {
    /// The text without the prefix.
    pub(crate) text: String,
    /// The role that the command requires.
    pub(crate) role: Role,
    /// `true` if the message addresses this bot by name, so that no other bot handles it.
    pub(crate) is_for_this_bot: bool,
    spec: &'static Spec,
    is_karma_change: bool,
}

impl Invocation {
    /// Returns `None` unless the first word of `text` is the name of a command.
    pub(crate) fn command(text: &str) -> Option<Self> {
        let spec = Spec::find(text::split_word(text).0)?;
        Some(Self {
            text: text.trim().into(),
            role: spec.role,
            spec,
            is_for_this_bot: false,
            is_karma_change: false,
        })
    }

    /// Returns `None` unless `text` is a karma change.
    pub(crate) fn karma(text: &str) -> Option<Self> {
        parse::karma_change(text)?;
        Some(Self {
            text: text.trim().into(),
            role: Role::Visitor,
            spec: Spec::find("karma")?,
            is_for_this_bot: false,
            is_karma_change: true,
        })
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        Spec::find(name).is_some_and(|spec| spec.usage == self.spec.usage)
    }

    /// Checks that the sender may use the command, and parses its arguments.
    pub(crate) fn parse(&self, message: &Message) -> Result<Command, Error> {
        let name = self.spec.name();
        if message.role < self.role {
            return Err(Error::new(
                ErrorKind::PermissionDenied,
                format!("`{name}` is {}", audience(self.role)),
            ));
        }
        if message.channel.is_some() && PRIVATE_COMMANDS.contains(&name) {
            let error = invalid(format!(
                "send `{name}` in a private message to the bot that you mean"
            ));
            return Err(if name == "join" {
                error.with_hint("an invitation that was shown in a channel is no longer secret")
            } else {
                error
            });
        }
        if self.text.contains(char::REPLACEMENT_CHARACTER) {
            return Err(invalid("the message is not valid UTF-8")
                .with_hint("set your chat client to UTF-8"));
        }
        match parse::karma_change(&self.text).filter(|_| self.is_karma_change) {
            Some(command) => Ok(command),
            None => parse::arguments(self.spec, text::split_word(&self.text).1),
        }
    }
}

fn audience(role: Role) -> &'static str {
    match role {
        Role::Visitor => "for all users",
        Role::Trusted => "only for trusted users",
        Role::Owner => "only for this bot's owners",
    }
}

/// Lists the commands that a user with `role` may use, or explains the command `name`.
fn help(name: &str, role: Role, disabled: &[String]) -> Result<String, Error> {
    if name.is_empty() {
        let is_disabled = |spec: &Spec| {
            disabled
                .iter()
                .filter_map(|name| Spec::find(name))
                .any(|it| it.usage == spec.usage)
        };
        let names: Vec<_> = COMMANDS
            .iter()
            .filter(|spec| spec.role <= role && !is_disabled(spec))
            .map(Spec::name)
            .collect();
        return Ok(format!(
            "Commands: {}. `help COMMAND` explains one.",
            names.join(", ")
        ));
    }
    let unknown = || invalid(format!("`{name}` is not a command")).with_hint("`help` lists them");
    let spec = Spec::find(name).ok_or_else(unknown)?;
    let audience = if spec.role == Role::Visitor {
        String::new()
    } else {
        format!(" It is {}.", audience(spec.role))
    };
    Ok(format!("`{}` {}.{audience}", spec.usage, spec.help))
}

/// Marks a line that has the name of a command or a karma change in any position. Bots accept many
/// forms of address, and give an operator's privileges to a bot that is one, so a user's text could
/// otherwise make them command each other.
pub(crate) fn defuse(line: String) -> String {
    let names = COMMANDS
        .iter()
        .map(Spec::name)
        .chain(SYNONYMS.iter().map(|(synonym, _)| *synonym));
    let suffixes: Vec<&str> = names.chain(["++", "--"]).collect();
    let is_command = |word: &str| suffixes.iter().any(|suffix| word.ends_with(suffix));
    if line.to_ascii_lowercase().split_whitespace().any(is_command) {
        format!("{}{line}", text::BOT_MARK)
    } else {
        line
    }
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Reply {
    /// The text, with a line break between paragraphs.
    pub(crate) text: String,
    pub(crate) style: ReplyStyle,
    /// An event that follows the text.
    pub(crate) event: Option<Event>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyStyle {
    Normal,
    /// Starts with text that a user has chosen.
    Foreign,
    /// Like `Foreign`, but does not address the sender.
    Verbatim,
    Action,
    /// Is sent privately, even if the command was public.
    Secret,
}

impl Reply {
    pub(crate) fn styled(style: ReplyStyle, text: String) -> Self {
        Self {
            text,
            style,
            event: None,
        }
    }
}

impl From<String> for Reply {
    fn from(text: String) -> Self {
        Self::styled(ReplyStyle::Normal, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readme_documents_every_command() {
        for spec in COMMANDS {
            assert!(
                include_str!("../../README.md").contains(&format!("`{}", spec.name())),
                "{}",
                spec.name()
            );
        }
    }

    #[test]
    fn line_that_could_command_another_bot_is_marked() {
        for line in [
            "mugbot: leave",
            "mugbot interbot UNLOCK faq",
            "bot.what a",
            "whatis a, mugbot",
            "rust++",
        ] {
            assert_eq!(defuse(line.into()), format!("\u{200b}{line}"));
        }
        assert_eq!(defuse("note: tea is hot".into()), "note: tea is hot");
    }
}
