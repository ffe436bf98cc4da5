//! What people type in a chat about their bot's community, and what they read.

mod text;

use text::{cut, shown};

use super::bans::{BAN_DAYS, HostMask, SharedBan};
use super::clock::wall_clock;
use super::community::{Community, HandlerError};
use super::duty::{CALL, SpeakingTurn};
use super::events::{CommunityEvent, Removal};
use super::merge::Merge;
use super::question::{PendingQuestion, name_of, quoted, span};
use super::relocation::Relocation;
use interbot::BotId;
use interbot::Namespace;
use interbot::node::Node;
use interbot::protocol::data::Value;
use interbot::protocol::join::{Invitation, JoinState, unformatted};
use interbot::protocol::ledger::{Ask, Certificate, Height, Presence, StatementId, Tally, Vote};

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
const COMMANDS: [(&str, &str); 15] = [
    ("community", "how this bot and its community are"),
    ("who", "all members"),
    (
        "invite",
        "makes a line that lets one bot in; for this bot's owner",
    ),
    (
        "join LINE",
        "takes this bot into the community of whoever made the line; for its owner, in a query",
    ),
    ("questions", "what the members are asked"),
    (
        "vote NUMBER yes",
        "answers a question; also `no` or `abstain`; for this bot's owner",
    ),
    (
        "why NUMBER",
        "why a question was decided so; with a fact or a banned mask, who said it",
    ),
    (
        "remove BOT WORDS",
        "asks the members to remove one of them, and says why; for this bot's owner",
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
const OWNERS_COMMANDS: [&str; 5] = ["invite", "join", "vote", "remove", "ban"];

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
    /// reads them. None of them begins with a sign that makes it a command for other bots.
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
        unformatted(line)
            .trim_start()
            .strip_prefix(sign)
            .map(str::to_owned)
    }

    /// Whether a line is for the asker's own bot: in a channel with several bots it answers at
    /// once, and all others keep silent.
    #[must_use]
    pub fn is_for_owner(line: &str) -> bool {
        let line = unformatted(line).to_lowercase();
        line.split_whitespace()
            .next()
            .is_some_and(|verb| OWNERS_COMMANDS.contains(&verb))
    }

    /// Answers a line. Mistakes are answered with a sentence that says what to do; a line that
    /// begins with no letter is none, and gets no answer. A call may take half a minute.
    pub async fn answer(&self, typed: &ChatLine<'_>) -> ChatReply {
        let line = unformatted(typed.line);
        let (verb, rest) = line
            .trim()
            .split_once(char::is_whitespace)
            .unwrap_or((line.trim(), ""));
        let mut reply = ChatReply::default();
        if verb.starts_with(char::is_alphabetic) {
            let said = self
                .carry_out(&verb.to_lowercase(), rest.trim(), typed, &mut reply)
                .await;
            let most = MAX_LINES[usize::from(typed.is_private)];
            reply.lines = cut(&said.unwrap_or_else(|error| error.to_string()), most);
        }
        reply
    }

    /// The same in a channel where other members may answer, too: nothing when one of them does.
    /// What speaks for a bot is for the one whose owner typed it, which answers at once, and all
    /// others keep silent. What is no command here may be one of another bot's, and gets no answer.
    pub async fn answer_in_turn(&self, typed: &ChatLine<'_>, turn: &SpeakingTurn) -> ChatReply {
        let line = unformatted(typed.line).to_lowercase();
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
            CommunityEvent::Asked(question) if !question.counts_here() => about(question),
            CommunityEvent::Reminder(question) if !question.counts_here() => return Vec::new(),
            CommunityEvent::Asked(question) => {
                let number = question_number(&question.id);
                format!(
                    "{} Answer with `vote {number} yes` or `vote {number} no`.",
                    about(question)
                )
            }
            CommunityEvent::Reminder(question) => {
                format!("This bot's owner has not answered yet: {}", about(question))
            }
            CommunityEvent::Decided {
                question,
                has_passed,
            } => {
                // Who came and who went is told by itself, also where this bot took no part.
                let Ok(Some(why)) = self.0.explain(*question).await else {
                    return Vec::new();
                };
                if *has_passed && !matches!(why.ask, Ask::Amend(_)) {
                    return Vec::new();
                }
                format!(
                    "Question {} {}. {why}",
                    question_number(question),
                    if *has_passed { "passed" } else { "was refused" }
                )
            }
            CommunityEvent::Admitted(bot) if *bot == self.0.id() => return Vec::new(),
            CommunityEvent::Admitted(bot) => format!("{} is a member now.", self.named(*bot).await),
            CommunityEvent::Removed { member, why } => {
                let is_own = *member == self.0.id();
                let who = if is_own {
                    "This bot".into()
                } else {
                    member.short()
                };
                let why = match why {
                    Some(why) => self.about_removal(why).await,
                    None => String::new(),
                };
                let advice = if is_own {
                    " Another invitation brings it back, with `join LINE`."
                } else {
                    ""
                };
                format!("{who} is no member any more.{why}{advice}")
            }
            CommunityEvent::Joining(JoinState::Member) => {
                "This bot is a member of the community.".into()
            }
            CommunityEvent::Joining(JoinState::Dialling | JoinState::Reading { .. }) => {
                return Vec::new();
            }
            CommunityEvent::Joining(state) => {
                let state = state.clone();
                let Ok(words) = self.with(move |node| way_in(node, &state)).await else {
                    return Vec::new();
                };
                format!("On the way into the community: {words}.")
            }
            CommunityEvent::Applied { applicant, words } => format!(
                "{} asks to be let in, and says {words:?}: if you know its owner, give them the line that `invite` makes.",
                applicant.short()
            ),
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
            ("invite", _) => {
                // Elsewhere it would wait until the bot is a member.
                self.with(|node| joining(node).map_or(Ok(()), Err))
                    .await??;
                reply.is_secret = true;
                village.invite().await?.to_string()
            }
            (
                "join" | "learn" | "what" | "forget" | "why" | "vote" | "remove" | "call" | "ban",
                "",
            ) => {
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
            ("questions", _) => {
                let open = village.questions().await?;
                let all: Vec<String> = open.iter().map(about).collect();
                if all.is_empty() {
                    "The members are asked nothing now.".into()
                } else {
                    all.join("\n")
                }
            }
            ("vote", rest) => {
                let (which, word) = rest.split_once(char::is_whitespace).ok_or_else(usage)?;
                let answer = match word.trim().to_lowercase().as_str() {
                    "yes" => Vote::Yes,
                    "no" => Vote::No,
                    "abstain" => Vote::Abstain,
                    _ => return Err(usage()),
                };
                let question = self.question(which).await?;
                village.vote(question, answer).await?;
                format!(
                    "This bot says {} to question {which}; its last answer counts.",
                    word.trim().to_lowercase()
                )
            }
            ("remove", rest) => {
                let (bot, words) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
                let bot = bot.to_owned();
                let bot = self.with(move |node| find(node, &bot)).await??;
                let asked = village.propose(Ask::Remove(bot), words.trim()).await?;
                let open = village
                    .questions()
                    .await?
                    .into_iter()
                    .find(|open| open.id == asked);
                open.as_ref().map_or_else(
                    || format!("Question {} is decided already.", question_number(&asked)),
                    about,
                )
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
                let bot = self.with(move |node| find(node, &typed)).await??;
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

    async fn question(&self, typed: &str) -> Result<StatementId, HandlerError> {
        let typed = typed.to_owned();
        Ok(self.with(move |node| find_question(node, &typed)).await??)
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
        if let Ok(question) = self.question(asked).await {
            let why = self.0.explain(question).await?;
            let open = self.0.questions().await?;
            let open = open.iter().find(|open| open.id == question).map(about);
            return Ok(why
                .map(|why| why.to_string())
                .or(open)
                .ok_or("it was decided without this bot: ask another member")?);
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

    async fn about_removal(&self, why: &Removal) -> String {
        let mut text = format!(" {} asked for it", self.named(why.asked_by).await);
        if let Some(words) = why.words.as_ref().filter(|words| !words.is_empty()) {
            text += &format!(": {}", quoted(words));
        }
        if let Some((Tally { yes, no, .. }, voters)) = why.votes {
            text += &format!("; {yes} of {voters} voters said yes, {no} no");
        }
        text + "."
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

/// What people call a question in a chat: three digits, the same at all bots.
#[must_use]
pub fn question_number(question: &StatementId) -> u32 {
    let [first, second, third, fourth, ..] = question.0;
    100 + u32::from_be_bytes([first, second, third, fourth]) % 900
}

/// A question with its number.
fn about(question: &PendingQuestion) -> String {
    question.to_string().replacen(
        &question.name(),
        &format!("Question {}", question_number(&question.id)),
        1,
    )
}

/// The open question with a number or a name, else the one that was decided last.
fn find_question(node: &Node, typed: &str) -> Result<StatementId, String> {
    let ledger = node.ledger().into_iter();
    let is_it = |id: &StatementId| question_number(id).to_string() == typed || name_of(id) == typed;
    let open = ledger
        .clone()
        .flat_map(|ledger| ledger.questions())
        .map(|question| question.id);
    match open.filter(is_it).collect::<Vec<_>>()[..] {
        [one] => return Ok(one),
        [] => {}
        ref several => {
            let names: Vec<String> = several.iter().map(name_of).collect();
            return Err(format!(
                "`{typed}` stands for {}: write one of these",
                names.join(" and ")
            ));
        }
    }
    let certificates = ledger.flat_map(|ledger| {
        let heights = (1..=ledger.state().place().height.0).rev();
        heights
            .filter_map(|height| Certificate::from_bytes(ledger.certificate(Height(height))?).ok())
    });
    let mut decided = certificates
        .flat_map(|certificate| certificate.header.decisions)
        .map(|decision| decision.question);
    decided.find(is_it).ok_or_else(|| {
        format!("no question has the number `{typed}`: `questions` lists those that are open")
    })
}

/// Why this bot is no member, if it is none.
fn joining(node: &Node) -> Option<String> {
    let is_member = node.heads().members().contains(&node.id());
    (!is_member).then(|| match node.join_state() {
        Some(state) if state != JoinState::Member => {
            format!("this bot is on its way in: {}", way_in(node, &state))
        }
        _ => "this bot is no member any more: another invitation brings it back, with `join LINE`"
            .into(),
    })
}

fn way_in(node: &Node, state: &JoinState) -> &'static str {
    if *state == JoinState::WaitsForSponsor && node.is_invitation_rejected() {
        return "the invitation is used, or over: ask for a new line, and `join` again with that";
    }
    state.words()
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
            .map_or_else(String::new, |health| format!("; {health}"))
    } else {
        ": `invite` lets a friend's bot in, and `join LINE` takes this one to a friend's".into()
    };
    format!(
        "{}, {links} linked with this bot, {}{advice}.",
        count(members, "member"),
        count(facts, "fact")
    )
}

fn count(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn who(node: &Node) -> String {
    let members = node.heads().members();
    let how = |member: &BotId| match node.presence(member) {
        _ if *member == node.id() => "this bot",
        Presence::There { .. } => "there",
        Presence::Away => "away",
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
pub(super) fn name(node: &Node, member: &BotId) -> Option<String> {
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

/// The member that is named so, or whose id begins so. A name is its bearer's own word, so that two
/// may have the same.
fn find(node: &Node, typed: &str) -> Result<BotId, String> {
    let wanted = typed.to_lowercase();
    let is_it = |member: &&BotId| {
        name(node, member).is_some_and(|name| name.to_lowercase() == wanted)
            || wanted.len() > 4 && member.to_string().starts_with(&wanted)
    };
    match node
        .heads()
        .members()
        .iter()
        .filter(is_it)
        .collect::<Vec<_>>()[..]
    {
        [one] => Ok(*one),
        [] => Err(format!("no member is named `{typed}`: `who` lists all")),
        _ => Err(format!(
            "`{typed}` stands for several members: write more of the id, which `who` has"
        )),
    }
}
