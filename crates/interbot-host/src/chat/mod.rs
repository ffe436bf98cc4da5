//! What people type in a chat about their bot's community, and what they read.

mod text;

use text::{cut, shown};

use super::bans::{BAN_DAYS, HostMask, SharedBan};
use super::clock::wall_clock;
use super::community::{Community, HandlerError};
use super::duty::{CALL, SpeakingTurn};
use super::events::CommunityEvent;
use super::merge::Merge;
use super::relocation::Relocation;
use super::voting::{self, OpenProposal, OwnerCommand};
use interbot::BotId;
use interbot::Namespace;
use interbot::heads::Freshness;
use interbot::membership::{
    Invitation, JoinState, MemberRole, MemberStatus, MembershipEvent, ProposalOutcome, StatusCause,
};
use interbot::node::Node;
use interbot::protocol::data::Value;
use interbot::protocol::membership::strip_irc_formatting;

/// Where facts are, and what a bot says of itself: a bot's name is under the key `name`.
pub(super) const FACTS: &str = "all";
const OWN: &str = "own";
/// Lines of an answer in a channel, and in a query.
const MAX_LINES: [usize; 2] = [4, 12];
/// Members and bans that an answer names.
const MAX_NAMED: usize = 20;
/// Members of whom something came, by name.
const MAX_AUTHORS: usize = 3;

/// Every command: how it is typed, and what it does.
const COMMANDS: [(&str, &str); 23] = [
    ("community", "how this bot and its community are"),
    ("who", "all members"),
    (
        "invite",
        "creates an invitation for one new voter; also `invite learner`, and `invite rejoin` for a member that has lost its state; owner only",
    ),
    (
        "join LINE",
        "takes this bot into the community of whoever made the line; for its owner, in a query",
    ),
    ("proposals", "lists the open proposals and join requests"),
    ("rules", "shows the rules of the community"),
    ("vote NUMBER yes|no", "votes on a proposal; owner only"),
    (
        "why NUMBER",
        "explains a decision; with a fact or a banned mask, shows who wrote it",
    ),
    (
        "propose admit|promote|demote|remove BOT REASON",
        "puts a change to the vote, and votes yes; also `propose amend RULE=VALUE`; owner only",
    ),
    (
        "remove BOT REASON",
        "is short for `propose remove`; owner only",
    ),
    (
        "withdraw NUMBER",
        "withdraws one of this bot's proposals; owner only",
    ),
    ("resign", "gives up this bot's vote; owner only, in a query"),
    ("leave", "leaves the community; owner only, in a query"),
    (
        "recover BOT...",
        "previews a recovery that makes these bots the only voters; owner only, in a query",
    ),
    (
        "follow CHECKPOINT",
        "previews another owner's recovery; owner only, in a query",
    ),
    (
        "confirm CHECKPOINT",
        "adopts the previewed recovery; owner only, in a query",
    ),
    (
        "learn KEY = TEXT",
        "tells all bots what something is; everybody may, and the newest word holds",
    ),
    ("what KEY", "what something is"),
    (
        "forget KEY",
        "takes it back, everywhere; everybody may, and `why KEY` says whose bot did",
    ),
    (
        "call BOT COMMAND TEXT",
        "has another bot run a command; the text may be left out",
    ),
    (
        "ban add MASK REASON DAYS",
        "asks for a ban, which holds once enough members do; for 90 days, if nothing else is said; `ban remove MASK` takes it back; for this \
         bot's owner",
    ),
    ("bans", "whom the members ban"),
    ("help COMMAND", "what a command does"),
];

/// What speaks for the bot in its community.
const OWNERS_COMMANDS: [&str; 12] = [
    "invite", "join", "vote", "propose", "remove", "withdraw", "resign", "leave", "recover",
    "follow", "confirm", "ban",
];
/// The commands that are refused in a channel, where all bots of one owner would execute them.
const PRIVATE_COMMANDS: [&str; 5] = ["resign", "leave", "recover", "follow", "confirm"];

/// What somebody typed.
#[derive(Clone, Copy, Debug)]
pub struct ChatLine<'a> {
    /// The line, without the sign that makes it a command.
    pub line: &'a str,
    /// Who typed it: stands beside the reason of a ban.
    pub from: &'a str,
    /// Whether that is this bot's owner. A nickname alone does not show it.
    pub is_owner: bool,
    /// Whether nobody else reads the answer, so that it may be longer.
    pub is_private: bool,
}

/// What is to be answered.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ChatReply {
    /// Lines of at most 350 bytes, without control characters: 4 at most, and 12 where nobody else
    /// reads them, except for the preview of a recovery. None of them begins with a sign that makes
    /// it a command for other bots.
    pub lines: Vec<String>,
    /// Whether they are for nobody but who asked, as an invitation is.
    pub is_secret: bool,
    /// The bot is to go over to another community: say the lines, [stop](Community::stop) it, and
    /// start it again [with this](super::CommunityBuilder::relocate).
    pub relocation: Option<Relocation>,
}

/// Answers what people type about their bot's community, in whatever chat. `help` lists the
/// commands.
///
/// Everybody may ask,
/// teach and forget facts, and call what members offer; what speaks for the bot in the community is
/// left to its owner.
#[derive(Clone, Debug)]
pub struct ChatCommands(Community);

impl ChatCommands {
    /// Answers for this bot.
    #[must_use]
    pub fn new(village: Community) -> Self {
        Self(village)
    }

    /// What stands behind the sign that makes a line a command, such as `!`; nothing when it is
    /// none. Colours and bold do no harm.
    #[must_use]
    pub fn behind_sign(line: &str, sign: &str) -> Option<String> {
        strip_irc_formatting(line)
            .trim_start()
            .strip_prefix(sign)
            .map(str::to_owned)
    }

    /// Whether a line is for the asker's own bot: in a channel with several bots it answers at
    /// once, and all others keep silent.
    #[must_use]
    pub fn is_for_owner(line: &str) -> bool {
        let line = strip_irc_formatting(line).to_lowercase();
        line.split_whitespace()
            .next()
            .is_some_and(|verb| OWNERS_COMMANDS.contains(&verb))
    }

    /// Answers a line. Mistakes are answered with a sentence that says what to do; a line that
    /// begins with no letter is none, and gets no answer. A call may take half a minute.
    pub async fn answer(&self, typed: &ChatLine<'_>) -> ChatReply {
        let line = strip_irc_formatting(typed.line);
        let (verb, rest) = line
            .trim()
            .split_once(char::is_whitespace)
            .unwrap_or((line.trim(), ""));
        let mut reply = ChatReply::default();
        if verb.starts_with(char::is_alphabetic) {
            let said = self
                .carry_out(&verb.to_lowercase(), rest.trim(), typed, &mut reply)
                .await;
            // A preview must not be cut off.
            let is_preview = said.is_ok() && verb.eq_ignore_ascii_case("recover");
            let most = if is_preview {
                usize::MAX
            } else {
                MAX_LINES[usize::from(typed.is_private)]
            };
            reply.lines = cut(&said.unwrap_or_else(|error| error.to_string()), most);
        }
        reply
    }

    /// The same in a channel where other members may answer, too: nothing when one of them does.
    /// What speaks for a bot is for the one whose owner typed it, which answers at once, and all
    /// others keep silent. What is no command here may be one of another bot's, and gets no answer.
    pub async fn answer_in_turn(&self, typed: &ChatLine<'_>, turn: &SpeakingTurn) -> ChatReply {
        let line = strip_irc_formatting(typed.line).to_lowercase();
        let verb = line.split_whitespace().next().unwrap_or_default();
        let is_turn = match verb {
            _ if Self::is_for_owner(typed.line) => typed.is_owner,
            "call" => turn.comes_after(CALL).await,
            _ if COMMANDS
                .iter()
                .all(|(form, _)| form.split(' ').next() != Some(verb)) =>
            {
                false
            }
            _ => turn.comes().await,
        };
        if is_turn {
            self.answer(typed).await
        } else {
            ChatReply::default()
        }
    }

    /// Tells an event in words, for the bot's owner and its channels; nothing where people need not
    /// know.
    pub async fn tell(&self, event: &CommunityEvent) -> Vec<String> {
        let text = match event {
            CommunityEvent::Proposed(proposal) => proposal.prompt(),
            CommunityEvent::Membership(event) => {
                let event = event.clone();
                let text = self.with(move |node| {
                    is_noteworthy(node, &event).then(|| voting::describe_event(node, &event))?
                });
                // A preview must not be cut off.
                return cut(&text.await.ok().flatten().unwrap_or_default(), usize::MAX);
            }
            CommunityEvent::Admitted(bot) if *bot == self.0.id() => return Vec::new(),
            CommunityEvent::Admitted(bot) => format!("{} is a member now.", self.named(*bot).await),
            CommunityEvent::Joining(JoinState::Connecting | JoinState::Downloading) => {
                return Vec::new();
            }
            CommunityEvent::Joining(state) => state.to_string(),
            CommunityEvent::Banned { is_news: false, .. }
            | CommunityEvent::BanOver { is_news: false, .. } => {
                return Vec::new();
            }
            CommunityEvent::Banned { mask, .. } => match self.0.find_ban(mask).await {
                Ok(Some(ban)) => self.about_ban(&ban).await,
                _ => return Vec::new(),
            },
            CommunityEvent::BanOver { mask, .. } => format!("The ban of {mask} is over."),
            CommunityEvent::Merged(merge) => self.about_merge(merge).await,
            CommunityEvent::Warning(words) => words.clone(),
            _ => return Vec::new(),
        };
        cut(&text, MAX_LINES[0])
    }

    async fn carry_out(
        &self,
        verb: &str,
        rest: &str,
        typed: &ChatLine<'_>,
        reply: &mut ChatReply,
    ) -> Result<String, HandlerError> {
        let village = &self.0;
        if !typed.is_owner && OWNERS_COMMANDS.contains(&verb) {
            return Err(format!("`{verb}` is for this bot's owner: ask them").into());
        }
        if !typed.is_private && PRIVATE_COMMANDS.contains(&verb) {
            return Err(format!("type `{verb}` in a query with the bot that you mean").into());
        }
        let usage = || {
            let (form, _) = COMMANDS
                .iter()
                .find(|(form, _)| form.split(' ').next() == Some(verb))
                .unwrap_or(&("help", ""));
            HandlerError::from(format!("write `{form}`; `help {verb}` says more"))
        };
        if typed.line.contains(char::REPLACEMENT_CHARACTER) {
            return Err(
                "some letters of this line cannot be read: set your chat program to UTF-8, and write it again".into()
            );
        }
        Ok(match (verb, rest) {
            ("help", "") => {
                let verbs: Vec<&str> = COMMANDS
                    .iter()
                    .filter_map(|(form, _)| form.split(' ').next())
                    .collect();
                format!("{}; `help vote` says more about one", verbs.join(", "))
            }
            ("help", wanted) => {
                let found = COMMANDS
                    .iter()
                    .find(|(form, _)| form.split(' ').next() == wanted.split(' ').next());
                let (form, says) =
                    found.ok_or(format!("`{wanted}` is no command: `help` lists them"))?;
                format!("{form}: {says}")
            }
            ("community", _) => self.with(community).await?,
            ("who", _) => self.with(who).await?,
            ("invite", role) => {
                let role = match role {
                    "" | "voter" => Some(MemberRole::Voter),
                    "learner" => Some(MemberRole::Learner),
                    "rejoin" => None,
                    _ => return Err(usage()),
                };
                // Elsewhere it would wait until the bot is a member.
                self.with(|node| joining(node).map_or(Ok(()), Err))
                    .await??;
                reply.is_secret = true;
                village.invite_as(role).await?.to_string()
            }
            ("join" | "learn" | "what" | "forget" | "why" | "remove" | "call" | "ban", "") => {
                return Err(usage());
            }
            ("join", _) if !typed.is_private => {
                return Err(
                    "whoever reads that line can use it: have a new one made, and write `join LINE` in a query".into(),
                );
            }
            ("join", line) => {
                reply.relocation = Some(
                    village
                        .relocate(line.parse::<Invitation>()?, &[FACTS, OWN])
                        .await?,
                );
                "This bot goes over to that community; `community` says how far it is, and the members may have to vote.".into()
            }
            ("proposals", _) => self.with(proposals).await?,
            ("rules", _) => self
                .with(rules)
                .await?
                .ok_or("this bot has no membership ledger")?,
            ("remove", _) => self.execute(format!("propose remove {rest}")).await?,
            _ if OwnerCommand::VERBS.contains(&verb) => {
                self.execute(format!("{verb} {rest}")).await?
            }
            ("learn", fact) => {
                let (key, text) = fact.split_once('=').ok_or_else(usage)?;
                let (key, text) = (self.key(key.trim()).await?, text.trim());
                if text.is_empty() {
                    return Err(usage());
                }
                village.put(FACTS, &key, text.to_owned()).await?;
                format!("{key} = {text}: all bots know it now.")
            }
            ("what", key) => {
                let key = self.key(key).await?;
                let text = village.text(FACTS, &key).await?;
                let unknown =
                    || format!("nobody has said what `{key}` is: `learn {key} = TEXT` does");
                format!("{key} = {}", text.ok_or_else(unknown)?)
            }
            ("forget", key) => {
                let key = self.key(key).await?;
                village.delete(FACTS, &key).await?;
                format!("{key} is forgotten.")
            }
            ("why", about) => self.why(about).await?,
            ("call", rest) => {
                let mut words = rest.splitn(3, char::is_whitespace);
                let (Some(bot), Some(command)) = (words.next(), words.next()) else {
                    return Err(usage());
                };
                let (typed, text) = (bot.to_owned(), words.next().map(str::trim));
                let bot = self
                    .with(move |node| voting::find_bot(node, &typed))
                    .await??;
                shown(&village.call_one(bot, command, &text).await?)
            }
            ("ban", rest) => self.ban(rest, typed.from).await?.ok_or_else(usage)?,
            ("bans", _) => self.bans().await?,
            _ => return Err(format!("`{verb}` is no command: `help` lists them").into()),
        })
    }

    async fn with<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Result<T, HandlerError> {
        let read = self.0.with(|node, now| {
            // The ages of HEADs are as of now.
            node.handle_timeout(now);
            read(node)
        });
        Ok(read.await?)
    }

    async fn named(&self, bot: BotId) -> String {
        self.with(move |node| named(node, &bot))
            .await
            .unwrap_or_else(|_| bot.short())
    }

    /// Parses and executes an [`OwnerCommand`], and returns the confirmation.
    async fn execute(&self, line: String) -> Result<String, HandlerError> {
        let command = self
            .with(move |node| OwnerCommand::parse(node, &line))
            .await??;
        Ok(self.0.execute(command).await?.text)
    }

    /// The key as somebody has written it before, else in small letters.
    async fn key(&self, typed: &str) -> Result<String, HandlerError> {
        let wanted = typed.to_owned();
        let is_there = self
            .with(move |node| {
                node.data()?
                    .get(wall_clock(), Namespace::map(FACTS), None, &wanted)
            })
            .await?
            .is_some();
        Ok(if is_there {
            typed.to_owned()
        } else {
            typed.to_lowercase()
        })
    }

    async fn why(&self, asked: &str) -> Result<String, HandlerError> {
        if let Ok(number) = asked.parse()
            && let Some(text) = self.with(move |node| explain(node, number)).await?
        {
            return Ok(text);
        }
        if let Ok(mask) = asked.parse::<HostMask>() {
            let ban = self.0.find_ban(&mask).await?;
            let ban = ban.ok_or_else(|| format!("nobody has banned {mask}: `bans` lists all"))?;
            return Ok(self.about_ban(&ban).await);
        }
        let key = self.key(asked).await?;
        let said = {
            let key = key.clone();
            self.with(move |node| {
                let now = wall_clock();
                let why = node
                    .data()?
                    .provenance(now, Namespace::map(FACTS), None, &key)?;
                let newest = why.entries.first()?;
                let did = if newest.value().is_some() {
                    "said what it is"
                } else {
                    "had it forgotten"
                };
                let ago = span(now.0.saturating_sub(newest.since().time().0));
                Some(format!("{} {did} {ago} ago", named(node, &newest.author())))
            })
        };
        let unknown =
            || format!("nobody has said anything about `{key}`: `learn {key} = TEXT` does");
        Ok(format!("{key}: {}.", said.await?.ok_or_else(unknown)?))
    }

    /// Nothing when it is to be written in another way.
    async fn ban(&self, rest: &str, from: &str) -> Result<Option<String>, HandlerError> {
        let words: Vec<&str> = rest.split_whitespace().collect();
        match words[..] {
            ["remove", mask] => {
                let mask: HostMask = mask.parse()?;
                self.0.unban(&mask).await?;
                Ok(Some(format!(
                    "The ban of {mask} is over here; `ban add` asks for it again."
                )))
            }
            ["add", mask, _, ..] => {
                let mask: HostMask = mask.parse()?;
                let (days, reason) = match (words[words.len() - 1].parse(), words.len()) {
                    (Ok(days), 4..) => (days, &words[2..words.len() - 1]),
                    _ => (BAN_DAYS, &words[2..]),
                };
                self.0
                    .ban(&mask, &format!("{}, says {from}", reason.join(" ")), days)
                    .await?;
                let ban = self
                    .0
                    .find_ban(&mask)
                    .await?
                    .ok_or("it was taken back at once")?;
                Ok(Some(self.about_ban(&ban).await))
            }
            _ => Ok(None),
        }
    }

    async fn about_merge(&self, merge: &Merge) -> String {
        let bans = count(merge.bans, "ban");
        if merge.from.is_empty() {
            return format!(
                "In force here from now on: {bans} of the community; `bans` lists them."
            );
        }
        let came = match merge {
            Merge { bans: 0, facts, .. } => count(*facts, "fact"),
            Merge { facts: 0, .. } => bans,
            Merge { facts, .. } => format!("{} and {bans}", count(*facts, "fact")),
        };
        let (age, authors) = (span(merge.age.as_secs() * 1_000), merge.from.clone());
        let from = self.with(move |node| {
            let named = authors
                .iter()
                .take(MAX_AUTHORS)
                .map(|bot| name(node, bot).unwrap_or_else(|| bot.short()));
            let more = authors.len().saturating_sub(MAX_AUTHORS);
            named
                .chain((more > 0).then(|| format!("{more} more")))
                .collect::<Vec<_>>()
                .join(", ")
        });
        format!(
            "The community is together again: {came} of the last {age} came from {}.",
            from.await.unwrap_or_default()
        )
    }

    async fn bans(&self) -> Result<String, HandlerError> {
        let mut bans = self.0.bans().await?;
        // Those that hold, and then the newest.
        bans.sort_by_key(|ban| {
            (
                !ban.holds,
                std::cmp::Reverse(ban.said_by.last().map(|voice| voice.since)),
            )
        });
        let mut lines = Vec::new();
        for ban in bans.iter().take(MAX_NAMED) {
            lines.push(self.about_ban(ban).await);
        }
        match bans.len().saturating_sub(MAX_NAMED) {
            _ if bans.is_empty() => {
                lines.push("Nobody is banned; `ban add MASK REASON` asks for it.".into())
            }
            0 => {}
            more => lines.push(format!("… and {more} more.")),
        }
        Ok(lines.join("\n"))
    }

    async fn about_ban(&self, ban: &SharedBan) -> String {
        let mut said = Vec::new();
        for voice in &ban.said_by {
            let bot = voice.bot;
            let called = self.with(move |node| name(node, &bot)).await.ok().flatten();
            said.push(format!(
                "{} ({})",
                called.unwrap_or_else(|| bot.short()),
                voice.reason
            ));
        }
        let left = span(ban.until.0.saturating_sub(wall_clock().0));
        let state = match ban {
            SharedBan {
                ignored_here: true, ..
            } => format!("holds for {left}, but not here"),
            SharedBan { holds: true, .. } => format!("holds for {left}"),
            SharedBan { lacks: 1, .. } => {
                format!("holds once 1 more bot asks for it, within {left}")
            }
            SharedBan { lacks, .. } => {
                format!("holds once {lacks} more bots ask for it, within {left}")
            }
        };
        format!(
            "The ban of {} {state}. Asked for by {}.",
            ban.mask,
            said.join(", ")
        )
    }
}

/// Returns `false` for events that the owner learns of in another way, or need not know.
fn is_noteworthy(node: &Node, event: &MembershipEvent) -> bool {
    match event {
        // The change to the member is reported instead.
        MembershipEvent::Decided(decision) => {
            decision.outcome != ProposalOutcome::Passed
                || decision.proposal.change.subject().is_none()
        }
        MembershipEvent::MemberChanged { status, cause, .. } => !matches!(
            (status, cause),
            (Some(MemberStatus::Candidate), _) | (_, StatusCause::Recovery)
        ),
        MembershipEvent::CheckpointAdopted(_) => node.join_state().is_none(),
        _ => true,
    }
}

fn proposals(node: &Node) -> String {
    let mut lines: Vec<String> = OpenProposal::all(node)
        .iter()
        .map(OpenProposal::prompt)
        .collect();
    if let Some(ledger) = node.ledger() {
        let requests = node.join_requests();
        lines.extend(requests.map(|request| voting::describe_request(ledger.state(), request)));
    }
    if lines.is_empty() {
        "No proposals are open.".into()
    } else {
        lines.join("\n")
    }
}

fn rules(node: &Node) -> Option<String> {
    let state = node.ledger()?.state();
    let values = voting::rule_values(state.rules()).map(|(name, value)| format!("{name}={value}"));
    let meaning = voting::describe_rules(state.rules(), state.thresholds());
    Some(format!("{}\n{}", meaning.join(" "), values.join(" ")))
}

/// Describes the open or closed proposal with this number, or returns `None` if there is none.
fn explain(node: &Node, number: u64) -> Option<String> {
    let ledger = node.ledger()?;
    match ledger.decision(number) {
        Some(decision) => Some(voting::explain(ledger.state(), decision).join("\n")),
        None => Some(OpenProposal::find(node, ledger.state().proposal(number)?.id)?.prompt()),
    }
}

fn span(millis: u64) -> String {
    crate::format_duration(std::time::Duration::from_millis(millis))
}

/// Explains why this bot is not a member, or returns `None` if it is one.
fn joining(node: &Node) -> Option<String> {
    let is_member = node.heads().members().contains(&node.id());
    (!is_member).then(|| match node.join_state() {
        Some(state) => format!("This bot is not a member. {state}"),
        None => {
            "This bot is no longer a member. To return, use `join LINE` with an invitation.".into()
        }
    })
}

fn community(node: &Node) -> String {
    if let Some(why) = joining(node) {
        return why;
    }
    let members = node.heads().members().len();
    let links = node
        .links()
        .filter(|link| link.open_since.is_some())
        .count();
    let facts = node.data().map_or(0, |data| {
        data.scan(wall_clock(), Namespace::map(FACTS), "", None)
            .count()
    });
    let advice = if members > 1 {
        node.health()
            .map_or(".".into(), |health| format!(". {health}"))
    } else {
        ": `invite` lets a friend's bot in, and `join LINE` takes this one to a friend's.".into()
    };
    format!(
        "{}, {links} linked with this bot, {}{advice}",
        count(members, "member"),
        count(facts, "fact")
    )
}

fn count(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn who(node: &Node) -> String {
    let members = node.heads().members();
    let unreachable = node
        .health()
        .map(|health| health.unreachable)
        .unwrap_or_default();
    let how = |member: &BotId| match node.heads().get(member).map(|entry| entry.freshness()) {
        _ if *member == node.id() => "this bot",
        Some(Freshness::Fresh) if !unreachable.contains(member) => "there",
        _ => "away",
    };
    let shown = members
        .iter()
        .take(MAX_NAMED)
        .map(|member| format!("{}: {}", named(node, member), how(member)));
    let mut all: Vec<String> = shown.collect();
    let more = members.len().saturating_sub(MAX_NAMED);
    all.extend((more > 0).then(|| format!("and {more} more")));
    if all.is_empty() {
        joining(node).unwrap_or_default()
    } else {
        all.join(", ")
    }
}

/// What a member calls itself, by its own word.
pub(crate) fn name(node: &Node, member: &BotId) -> Option<String> {
    match node
        .data()?
        .get(
            wall_clock(),
            Namespace::per_author(OWN),
            Some(member),
            "name",
        )?
        .value
    {
        Value::Inline(name) => Some(String::from_utf8_lossy(&name).replace(char::is_control, " ")),
        Value::Blob { .. } => None,
    }
}

fn named(node: &Node, member: &BotId) -> String {
    match name(node, member) {
        Some(name) => format!("{name} ({})", member.short()),
        None => member.short(),
    }
}
