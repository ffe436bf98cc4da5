//! Leaves `history`, `undo` and `revert` to the bots that have a factoid's earlier versions.
//!
//! Those versions are not replicated: a bot that is new or was offline lacks some, and cannot tell
//! which. Only the bot through which a change was made is sure to have the previous version.
//! So the less a bot knows, the longer it waits for the others.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use interbot::api::Error;

use super::Chat;
use super::claim::{CLAIM_TIMEOUT, ERROR_DELAY, HEAD_START, MessageTask, Stage, Task};
use super::execute::{REVERT_PERIOD, describe_undo, execute};
use super::turns::Turn;
use crate::case::fold;
use crate::commands::{Command, Reply, describe};
use crate::facts::{Confidence, Fact, FactVersion, Facts, Key, Revert};
use crate::message::Message;

/// The head start of each [`Rank`] over the next. Three of these are shorter than the delay of an
/// error, so that even a bot of the last rank bids before one that cannot execute the command.
const RANK_INTERVAL: Duration = Duration::from_millis(600);
/// A reader cannot see a claim end, so it allows this long for the holder's change to arrive.
const CHANGE_TIME: Duration = Duration::from_millis(300);
/// The pauses before each look for a `forget` that another bot executes. Together they exceed the
/// time for which this bot waits for that one.
const FORGET_PAUSES_MS: [u64; 4] = [250, 1_000, 4_000, 16_000];

/// A bot's place in the order of bidding.
#[derive(Clone, Copy)]
enum Rank {
    First,
    Second,
    Third,
    Last,
}

/// A command that is ready to be claimed and executed.
pub(super) enum Prepared {
    Command(Command),
    /// An undo, with the factoid as it was before the wait and the claim. A user may correct it
    /// meanwhile, and undoing that would bring the vandalism back.
    Undo {
        key: Key,
        version: Option<usize>,
        seen: Option<Fact>,
    },
    /// A revert in which the other bots of the channel take part.
    SharedRevert {
        user: String,
        revert: Revert,
    },
}

impl Prepared {
    pub(super) fn has_effect(&self) -> bool {
        match self {
            Self::Command(command) => command.has_effect(),
            Self::Undo { .. } | Self::SharedRevert { .. } => true,
        }
    }

    pub(super) async fn execute(self, chat: &Chat, message: &Message) -> Result<Reply, Error> {
        match self {
            Self::Command(command) => execute(chat, message, command).await,
            Self::Undo { key, version, seen } => {
                let facts = chat.facts(message);
                let undo = facts.undo_unless_changed(&key, version, seen, &message.nick);
                Ok(describe_undo(&key, undo.await?).into())
            }
            Self::SharedRevert { user, revert } => {
                chat.restore_in_rounds(&revert).await?;
                Ok(describe::revert(&user, &revert.finish().await?).into())
            }
        }
    }
}

impl Chat {
    /// Waits for the bots that may have better versions for `command`. An error means that this bot
    /// cannot execute it, although another may. `task` is `None` if it is for this bot alone.
    /// `seen` is the factoid of an `undo` as it was when the command arrived.
    pub(super) async fn prepare(
        &self,
        command: Command,
        mut seen: Option<Fact>,
        message: &Message,
        task: Option<&MessageTask>,
    ) -> Result<Prepared, Error> {
        let facts = self.facts(message);

        match (&command, task) {
            (Command::History(key), Some(_)) => {
                let history = facts.history(key).await?;
                self.wait_for_turn(self.rank(&history)).await?;
            }
            (Command::Undo { key, version }, _) => {
                // The sender knows of the changes that their own earlier commands have made since.
                if let Some(current) = facts.stored(key).await?
                    && fold(current.editor.as_ref().unwrap_or(&current.by)) == fold(&message.nick)
                {
                    seen = Some(current);
                }

                facts.undo_target(key, *version).await?;
                let history = facts.history(key).await?;
                let rank = match version {
                    // The number comes from the bot that has answered `history`.
                    Some(_) => self.rank(&history),
                    None if self.wrote_current(&history) => Rank::First,
                    None => Rank::Third,
                };
                if task.is_some() {
                    self.wait_for_turn(rank).await?;
                }

                return Ok(Prepared::Undo {
                    key: key.clone(),
                    version: *version,
                    seen,
                });
            }
            // No bot need have the versions of all factoids, so each restores what it can. Only the
            // claim's winner forgets the rest, and answers.
            (Command::Revert(user), Some(task)) => {
                let revert = Revert::plan(&facts, user, REVERT_PERIOD, &message.nick).await?;
                let task = task.main_task().clone();
                self.spawn(self.clone().assist(task, revert.clone()));

                let user = user.clone();
                return Ok(Prepared::SharedRevert { user, revert });
            }
            (Command::Forget(key), Some(task)) => {
                let task = task.main_task().clone();
                let nick = message.nick.clone();
                self.spawn(self.clone().witness_forget(task, facts, key.clone(), nick));
            }
            _ => {}
        }
        Ok(Prepared::Command(command))
    }

    /// Keeps the `turn` of a command that this bot cannot execute, until another bot has done so or
    /// none has bid in time. All bots then start the next command together.
    pub(super) async fn keep_turn_for_others(self, task: Task, turn: Turn) -> Result<(), Error> {
        if self.bot().status().await?.links == 0 {
            return Ok(());
        }

        let taken = pin!(task.taken(Stage::Run));
        let deadline = pin!(self.yield_for(ERROR_DELAY));
        if let Either::Left(_) = select(taken, deadline).await {
            if self.is_reader().await? {
                self.yield_for(CHANGE_TIME).await?;
            } else {
                // Only a bidder learns when the holder is done. A claim that it wins is passed on.
                task.claim(Stage::Run, CLAIM_TIMEOUT).await?;
            }
        }
        drop(turn);
        Ok(())
    }

    /// A bot that is leaving counts too, because it can neither write nor claim.
    pub(super) async fn is_reader(&self) -> Result<bool, Error> {
        Ok(self.bot().status().await?.is_read_only())
    }

    /// Ranks this bot by its `history` of a factoid, of which a channel is shown three versions.
    fn rank(&self, history: &[FactVersion]) -> Rank {
        match history.len() {
            3.. if self.wrote_current(history) => Rank::First,
            3.. => Rank::Second,
            2 => Rank::Third,
            _ => Rank::Last,
        }
    }

    /// Returns `true` if the latest change was made through this bot.
    fn wrote_current(&self, history: &[FactVersion]) -> bool {
        history
            .first()
            .is_some_and(|it| it.bot.id == self.bot().id())
    }

    async fn wait_for_turn(&self, mut rank: Rank) -> Result<(), Error> {
        if self.bot().status().await?.links == 0 {
            return Ok(());
        }

        // A reader cannot claim, so a bot that came after it would answer as well.
        if self.is_reader().await? {
            rank = Rank::Last;
        }
        for _ in 0..rank as u8 {
            self.yield_for(RANK_INTERVAL).await?;
        }
        Ok(())
    }

    /// Takes part in a revert once another bot has won it. That bot has made its plan by then, so
    /// its answer includes what this one restores.
    async fn assist(self, task: Task, revert: Revert) -> Result<(), Error> {
        let taken = self.bot().timeout(CLAIM_TIMEOUT, task.taken(Stage::Run));
        if let Ok(Ok(())) = taken.await {
            self.restore_in_rounds(&revert).await?;
        }
        Ok(())
    }

    /// Records what a `forget` of `nick` retracts if another bot executes it. That bot may not
    /// trust the user, or may lack some of the versions.
    async fn witness_forget(
        self,
        task: Task,
        facts: Facts,
        key: Key,
        nick: String,
    ) -> Result<(), Error> {
        let taken = self.bot().timeout(CLAIM_TIMEOUT, task.taken(Stage::Run));
        if let Ok(Ok(())) = taken.await {
            for pause in FORGET_PAUSES_MS {
                self.bot().sleep(Duration::from_millis(pause)).await?;
                facts.record_retraction(&key, &nick).await;
            }
        }
        Ok(())
    }

    /// Restores the versions of which this bot is certain, and then those that are probably right.
    async fn restore_in_rounds(&self, revert: &Revert) -> Result<(), Error> {
        for confidence in [Confidence::Certain, Confidence::Probable] {
            revert.apply(confidence).await?;

            // A round lasts for as long as the other bots make progress.
            let mut previous = usize::MAX;
            let mut remaining = revert.remaining().await?;
            while remaining > 0 && remaining < previous {
                self.yield_for(HEAD_START).await?;
                previous = remaining;
                remaining = revert.remaining().await?;
            }
        }
        Ok(())
    }
}
