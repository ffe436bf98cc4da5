//! Notifies the owners of what happens in the community, at a rate that others cannot drive up.

use std::collections::BTreeMap;
use std::time::Duration;

use interbot::api::{Error, Event, JoinPhase, MemberStatus};
use interbot::client::Subscription;

use super::Chat;
use crate::commands::describe;
use crate::rate::{Limiter, Rate};
use crate::text;

/// Each topic has a rate limit of its own, so a flood of one does not hide another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    JoinRequests,
    Proposals,
    Members,
    Warnings,
    RefusedBans,
    BanLists,
    LiftedBans,
}

impl Topic {
    fn rate(self) -> Rate {
        let (burst, minutes) = match self {
            Self::JoinRequests | Self::RefusedBans | Self::BanLists | Self::LiftedBans => (3, 20),
            Self::Proposals | Self::Members | Self::Warnings => (10, 2),
        };
        Rate {
            burst,
            interval: Duration::from_secs(60 * minutes),
        }
    }

    fn summary(self, omitted: usize) -> String {
        let (noun, advice) = match self {
            Self::JoinRequests => ("more join request", "`proposals` lists them"),
            Self::Proposals => ("more notice", "`proposals` lists the open proposals"),
            Self::Members => ("more change", "`members` lists the members"),
            Self::Warnings => (
                "more warning",
                "In a shell, `interbot doctor` checks this bot",
            ),
            Self::RefusedBans => ("more refused ban", "`bans` lists them"),
            Self::LiftedBans => (
                "more lifted ban",
                "Compare `bans` with the channels' ban lists",
            ),
            Self::BanLists => (
                "more full ban list",
                "Check the channels in which this bot sets bans",
            ),
        };
        format!("Not shown: {}. {advice}.", text::count(omitted, noun))
    }
}

/// For each [`Topic`], its rate limit and the number of notices that await a summary.
#[derive(Default)]
pub(super) struct NoticeLimits(BTreeMap<Topic, (Limiter, usize)>);

impl NoticeLimits {
    fn of(&mut self, topic: Topic) -> &mut (Limiter, usize) {
        self.0.entry(topic).or_default()
    }
}

impl Chat {
    /// Notifies the owners or, beyond the topic's rate limit, counts the notice in a later summary.
    pub(super) fn notice(&self, now: Duration, topic: Topic, text: &str) {
        // Once a notice has been omitted, so are all others of its topic until the summary.
        let omitted = {
            let mut state = self.state();
            let (limiter, omitted) = state.notices.of(topic);
            if *omitted > 0 || !limiter.try_acquire(now, topic.rate()) {
                *omitted += 1;
            }
            *omitted
        };

        if omitted == 0 {
            self.notify_owners(text);
        } else if omitted == 1 {
            // The first omission schedules the summary.
            let chat = self.clone();
            self.spawn(async move {
                chat.bot().sleep(topic.rate().interval).await?;
                let omitted = std::mem::take(&mut chat.state().notices.of(topic).1);
                chat.notify_owners(&topic.summary(omitted));
                Ok(())
            });
        }
    }

    /// Turns the community's events into notices for the owners, until the bot stops.
    pub(super) async fn watch_community(
        self,
        mut events: Subscription<Event>,
    ) -> Result<(), Error> {
        while let Some(event) = events.next().await {
            // A reader can neither offer commands nor record its nickname, so both are tried again
            // whenever this bot's own membership changes.
            if let Ok(Event::MemberAdded { member } | Event::MemberChanged { member, .. }) = &event
                && member.id == self.bot().id()
            {
                self.state().wake_offers.raise();
                self.spawn(self.clone().publish_nick());
            }

            let (topic, text) = match event {
                Ok(Event::Proposed { proposal }) => (
                    Topic::Proposals,
                    describe::proposal(&proposal, self.bot().status().await?.status),
                ),
                Ok(Event::Reminder { proposal }) => {
                    let proposal = describe::proposal(&proposal, self.bot().status().await?.status);
                    (
                        Topic::Proposals,
                        format!("You have not voted yet. {proposal}"),
                    )
                }
                Ok(Event::Decided { proposal }) => {
                    // The bot's status only selects the advice on voting, which a closed proposal
                    // does not get.
                    (Topic::Proposals, describe::proposal(&proposal, None))
                }
                Ok(Event::SubmissionEnded {
                    error: Some(error), ..
                }) => (
                    Topic::Proposals,
                    describe::error(&error.context("a proposal or vote of this bot was dropped")),
                ),

                Ok(Event::JoinRequested(request)) => {
                    (Topic::JoinRequests, describe::join_request(&request))
                }
                Ok(Event::MemberAdded { member }) => (
                    Topic::Members,
                    format!("{} is now a member.", describe::bot(&member)),
                ),
                // A candidate has been granted the vote, and its bot takes that up by itself. The
                // change to a voter is reported then.
                Ok(Event::MemberChanged {
                    status: MemberStatus::Candidate,
                    ..
                }) => continue,
                Ok(Event::MemberChanged { message, .. } | Event::MemberRemoved { message, .. }) => {
                    (Topic::Members, message)
                }
                Ok(Event::JoinProgress(progress)) => match progress.phase {
                    // In these phases of this bot's own application, nothing has been decided yet,
                    // and the owner has nothing to do.
                    JoinPhase::Connecting | JoinPhase::Downloading => continue,
                    _ => (Topic::Members, describe::join_progress(&progress)),
                },
                // The bot has switched to another membership ledger, which the checkpoint
                // identifies. The members may differ there.
                Ok(Event::CheckpointAdopted { checkpoint }) => (
                    Topic::Members,
                    format!("This bot now follows the checkpoint {checkpoint}."),
                ),

                Ok(Event::Warning(warning)) => (Topic::Warnings, warning.message),
                _ => continue,
            };
            self.notice(self.now().await?, topic, &text);
        }
        Ok(())
    }
}
