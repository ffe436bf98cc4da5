//! Who of several bots does something that one is to do.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::chat::name;
use super::community::{Community, CommunityError};
use interbot::BotId;
use interbot::node::Node;
use interbot::protocol::commands::{CommandName, InvalidCommandName};
use interbot::protocol::heads::Freshness;

/// How long each bot has that comes before this one. Somebody waits for an answer; news have time,
/// also in a queue for a slow server.
const ANSWER: Duration = Duration::from_secs(3);
const NEWS: Duration = Duration::from_secs(10);
/// A call may take as long, and is not to run twice.
pub(super) const CALL: Duration = Duration::from_secs(30);
/// How long a bot remembers what was said, and how many lines of it.
const MEMORY: Duration = Duration::from_secs(60);
const MAX_LINES: usize = 256;
/// Words by which two lines are the same news: what follows may differ from bot to bot.
const SAME_WORDS: usize = 5;

/// A bot's place among those that take on a duty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DutyPlace {
    /// How many are before it: with 0 it is this bot's turn.
    pub place: usize,
    /// How many there are, this bot among them.
    pub of: usize,
}

impl Community {
    /// Enters this bot for a duty, such as `answer #rust`, and says where it stands among all that
    /// did so. The first one acts at once. Each other one acts when nobody has within 3 seconds for
    /// every bot before it: so a bot that has died or is slow is followed by the next, and ten
    /// minutes after its last HEAD it has no place any more.
    ///
    /// Nobody is asked: each bot computes the order alone, from the HEADs and offers of the others.
    /// All have the same one as soon as they have heard of each other, a second after a bot has
    /// entered. **When the network falls apart, each part has a first one, and two bots act.** So
    /// this is for answers in a chat, and not for what must never happen twice: that is for
    /// [`Community::call`].
    ///
    /// Bots with the same words share a duty. A bot has up to 32 duties and commands, and
    /// [leaves](Community::off_duty) what it can do no longer.
    ///
    /// # Errors
    /// [`CommunityError::Offer`] when it has too many.
    pub async fn on_duty(&self, duty: &str) -> Result<DutyPlace, CommunityError> {
        let (name, words) = (name_of(duty)?, duty.to_owned());
        let place = self.with(move |node, now| {
            // The ages of HEADs are as of now.
            node.handle_timeout(now);
            if !node
                .commands()
                .registered_commands()
                .any(|(offered, _)| *offered == name)
            {
                node.register_command(now, name.clone(), &words)?;
            }
            Ok(place_of(node, &name))
        });
        place.await?
    }

    /// Leaves a duty to the others.
    ///
    /// # Errors
    /// [`CommunityError::Stopped`].
    pub async fn off_duty(&self, duty: &str) -> Result<(), CommunityError> {
        let name = name_of(duty)?;
        self.with(move |node, now| node.unregister_command(now, name.as_str()))
            .await
    }
}

/// A line that somebody else said in a channel.
#[derive(Debug)]
pub(super) struct OverheardLine {
    at: Instant,
    channel: String,
    from: String,
    line: String,
}

/// What others said of late, the oldest first.
pub(super) type Overheard = watch::Sender<VecDeque<OverheardLine>>;

/// This bot's turn to say something in a channel where other members may say it, too. It
/// [comes](SpeakingTurn::comes) when none of those does that are before this bot in the order of
/// the duty `answer #channel`, for which each [enters](Community::on_duty) with the channel in
/// small letters. The program says [what it hears](Community::overhear).
#[derive(Clone, Debug)]
pub struct SpeakingTurn {
    village: Community,
    channel: String,
    /// How the line of another bot begins that makes this one's needless.
    begins: String,
    since: Instant,
    is_news: bool,
}

impl Community {
    /// Tells what somebody else said in a channel, so that this bot does not say the same. Only
    /// members count, by the names that they have under `own`: strangers silence nobody.
    pub fn overhear(&self, channel: &str, from: &str, line: &str) {
        // Nobody answers their own question.
        if line.starts_with(&answer_to(from)) {
            return;
        }
        let (channel, from) = (channel.to_lowercase(), from.to_lowercase());
        let heard = OverheardLine {
            at: Instant::now(),
            channel,
            from,
            line: line.to_owned(),
        };
        self.0.overheard.send_modify(|lines| {
            lines.push_back(heard);
            while lines.len() > MAX_LINES
                || lines.front().is_some_and(|line| line.at.elapsed() > MEMORY)
            {
                lines.pop_front();
            }
        });
    }

    /// The turn to answer what somebody has just asked in a channel. Every answer begins with who
    /// asked, and a colon.
    #[must_use = "ask whether it comes"]
    pub fn turn_to_answer(&self, channel: &str, asker: &str) -> SpeakingTurn {
        // The program may come to the question a moment later than to another bot's answer.
        self.turn(channel, answer_to(asker), ANSWER / 6, false)
    }

    /// The turn to tell news that all members hear, such as the lines of
    /// [`ChatCommands::tell`](super::ChatCommands::tell). Another bot may have heard them first,
    /// and told them within the last minute.
    #[must_use = "ask whether it comes"]
    pub fn turn_to_tell(&self, channel: &str, line: &str) -> SpeakingTurn {
        let end = line
            .match_indices(' ')
            .nth(SAME_WORDS - 1)
            .map_or(line.len(), |(at, _)| at);
        self.turn(channel, line[..end].to_owned(), MEMORY, true)
    }

    fn turn(&self, channel: &str, begins: String, back: Duration, is_news: bool) -> SpeakingTurn {
        let now = Instant::now();
        let since = now.checked_sub(back).unwrap_or(now);
        SpeakingTurn {
            village: self.clone(),
            channel: channel.to_lowercase(),
            begins,
            since,
            is_news,
        }
    }
}

impl SpeakingTurn {
    /// Waits for those that come before this bot, 3 seconds for each with an answer and 10 with
    /// news; false when one of them has said it.
    pub async fn comes(&self) -> bool {
        self.comes_after(if self.is_news { NEWS } else { ANSWER })
            .await
    }

    /// The same with so much time for each.
    pub(super) async fn comes_after(&self, patience: Duration) -> bool {
        let duty = self
            .village
            .on_duty(&format!("answer {}", self.channel))
            .await;
        // Who has too many duties to take part waits for nobody.
        let before = duty.map_or(0, |duty| u32::try_from(duty.place).unwrap_or(u32::MAX));
        // Somebody waits for the first one's answer, whatever else is said.
        before == 0 && !self.is_news
            || timeout(patience.saturating_mul(before), self.passes())
                .await
                .is_err()
    }

    /// Returns once another bot has said it: what still waits to be written need not be said any
    /// more.
    pub async fn passes(&self) {
        let names = self.village.with(|node, _| {
            let names = node
                .heads()
                .members()
                .iter()
                .filter_map(|member| name(node, member));
            names
                .map(|name| name.to_lowercase())
                .collect::<BTreeSet<_>>()
        });
        let names = names.await.unwrap_or_default();
        let is_it = |heard: &OverheardLine| {
            let is_here = heard.at >= self.since && heard.channel == self.channel;
            is_here && heard.line.starts_with(&self.begins) && names.contains(&heard.from)
        };
        // The bot has the other end.
        let _ = self
            .village
            .0
            .overheard
            .subscribe()
            .wait_for(|lines| lines.iter().any(is_it))
            .await;
    }
}

fn answer_to(asker: &str) -> String {
    format!("{asker}: ")
}

/// A duty is an offer that nobody may call, so that all members hear of it.
fn name_of(duty: &str) -> Result<CommandName, InvalidCommandName> {
    CommandName::new(&format!(
        "duty.{}",
        &blake3::hash(duty.as_bytes()).to_hex()[..16]
    ))
}

fn place_of(node: &Node, name: &CommandName) -> DutyPlace {
    let (own, heads) = (node.id(), node.heads());
    // By their HEADs, which all have: whoever also looked at its own links would count other bots
    // than the rest.
    let takes_part = |member: &&BotId| {
        let is_fresh = heads
            .get(member)
            .is_some_and(|seen| seen.freshness() == Freshness::Fresh);
        is_fresh && node.commands().has_remote_command(member, name.as_str())
    };
    // Each duty has an order of its own, and whoever comes or goes changes no other's turn
    // (rendezvous hashing). Who lags behind, by its own signed word, comes last.
    let rank = |member: &BotId| {
        let lags = heads
            .get(member)
            .is_none_or(|seen| !seen.head.state().is_synchronised);
        (
            lags,
            *blake3::hash(&[name.as_str().as_bytes(), member.as_bytes()].concat()).as_bytes(),
        )
    };
    let others = heads
        .members()
        .iter()
        .filter(|member| **member != own)
        .filter(takes_part);
    let others: Vec<_> = others.map(rank).collect();
    let own = rank(&own);
    DutyPlace {
        place: others.iter().filter(|other| **other < own).count(),
        of: others.len() + 1,
    }
}
