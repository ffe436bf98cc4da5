//! Creating simulated communities, and joining them.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Display;
use core::time::Duration;

use super::world::Launch;
use super::{Backup, Sim};
use crate::api::{Choice, Error, ErrorKind, InvitedRole, NamedBot, Rules};
use crate::client::Bot;
use crate::identity::{CommunityId, Identity};
use crate::node::Start;
use crate::protocol::membership::{Genesis, Invitation};
use crate::sim::network::{BotRef, Network};

/// How long a simulated bot may take to become ready once nothing stands in its way.
const READY_TIMEOUT: Duration = Duration::from_secs(600);

impl Sim {
    /// Sets the rules of the voting communities that are created from now on.
    pub fn set_rules(&self, rules: Rules) {
        self.world().rules = rules;
    }

    /// Creates a community that votes on its members, with one founder for each name, and waits
    /// until all are connected and [ready](Bot::ready).
    ///
    /// Bots of different communities can coexist in one simulation.
    ///
    /// # Panics
    ///
    /// Panics if there are no names, if one is invalid or in use, or if the
    /// [rules](Self::set_rules) are invalid.
    pub async fn community<const N: usize>(&self, names: [&str; N]) -> [Bot; N] {
        let identities = self.next_identities::<N>();
        let founders: Vec<_> = identities.iter().zip(names).collect();
        let genesis = {
            let world = self.world();
            Genesis::create(
                world.rules,
                [0; 16],
                "simulation",
                &founders,
                &**world.net.crypto(),
            )
        };
        let genesis =
            genesis.unwrap_or_else(|error| panic!("cannot create the community: {error}"));

        self.found(
            names,
            genesis.community(),
            Start::Genesis(Box::new(genesis)),
        )
        .await
    }

    /// Creates a voting [`community`](Self::community) with one founder.
    ///
    /// # Panics
    ///
    /// Panics like `community`.
    pub async fn create(&self, name: &str) -> Bot {
        let [bot] = self.community([name]).await;
        bot
    }

    /// Like [`community`](Self::community), but with a fixed member list and no voting.
    ///
    /// # Panics
    ///
    /// Panics if a name is invalid or in use.
    pub async fn fixed_community<const N: usize>(&self, names: [&str; N]) -> [Bot; N] {
        let identities = self.next_identities::<N>();
        let member = |(identity, name): (&Identity, &str)| NamedBot {
            id: identity.id(),
            name: name.into(),
        };
        let members = identities.iter().zip(names).map(member).collect();
        let community = format!("simulation {}", self.bots().len());
        let id = CommunityId::from_name(&community);
        self.found(names, id, Start::Fixed { community, members })
            .await
    }

    /// Starts a bot that applies with `invitation`, and returns without waiting for the vote.
    ///
    /// If a bot called `name` exists, it is restarted with the invitation, and keeps its key and
    /// its disk.
    ///
    /// # Panics
    ///
    /// Panics if the invitation is malformed, or if the bot cannot start with it.
    pub async fn join(&self, name: &str, invitation: impl Display) -> Bot {
        let invitation: Invitation = match invitation.to_string().parse() {
            Ok(invitation) => invitation,
            Err(error) => panic!("{name} cannot join: {error}"),
        };
        let launch = Launch {
            community: invitation.community(),
            start: Start::Join {
                invitation: Box::new(invitation),
                reason: String::new(),
            },
            peers: Vec::new(),
        };
        let bot = self.start(name, launch);
        self.sleep(Duration::ZERO).await;
        bot
    }

    /// Adds a voter to the community of `sponsor` in the regular way: `sponsor` invites it, and all
    /// running voters vote yes. Returns once the new member is ready and the bots have
    /// [settled](Self::settle).
    ///
    /// # Panics
    ///
    /// Panics if the bot is not admitted within ten minutes, for example because there is no
    /// quorum.
    pub async fn admit(&self, name: &str, sponsor: &Bot) -> Bot {
        let admission = async {
            let bot = self
                .join(name, sponsor.invite_as(InvitedRole::Voter).await?)
                .await;

            // The sponsor's invitation counts as its yes (M-61), so only the others have to vote.
            // They can do so once the applicant has learned the number of the proposal. Poll its
            // status every two seconds until it is a member, and cast the votes only once.
            let mut has_voted = false;
            while !bot.status().await?.is_member {
                if let Some(number) = bot.status().await?.joining.and_then(|state| state.proposal)
                    && !has_voted
                {
                    has_voted = true;
                    // The other voters have to learn of the proposal first.
                    self.settle().await;
                    for voter in self.others_in_community(sponsor) {
                        // The result is ignored (`detach`). The vote fails on a bot that is no
                        // voter, such as the applicant, or if the proposal has already passed.
                        voter.vote(number, Choice::Yes).detach();
                    }
                }
                self.sleep(Duration::from_secs(2)).await;
            }

            bot.ready().await?;
            Ok::<_, Error>(bot)
        };

        let bot = match self.timeout(READY_TIMEOUT, admission).await {
            Some(Ok(bot)) => bot,
            Some(Err(error)) => panic!("{name} was not admitted: {error:?}"),
            None => panic!("{name} was not admitted within {READY_TIMEOUT:?}"),
        };
        self.settle().await;
        bot
    }

    /// Starts the bot called `name` and its applications, after crashing it if it is running.
    pub(super) fn start(&self, name: &str, launch: Launch) -> Bot {
        let existing = self.world().find(name);
        if let Some(index) = existing {
            self.crash(&self.bot(name));
            // A crash cancels the tasks of a running bot. After an orderly shutdown they are still
            // there, so that they can see its errors.
            self.cancel_tasks(index);
        }

        // If the stored state is damaged, for example by a torn write, start with an empty disk.
        let mut started = self.world().start(name, launch.clone());
        if started
            .as_ref()
            .is_err_and(|error| error.kind == ErrorKind::StorageCorrupted)
        {
            self.replace_disk(&self.bot(name), &Backup::default());
            started = self.world().start(name, launch);
        }
        let bot = started.unwrap_or_else(|error| panic!("{name} cannot start: {error:?}"));

        let applications = self.world().applications.clone();
        for application in &applications {
            self.launch(&bot, application(bot.clone()));
        }
        bot
    }

    /// Returns the keys that the next `N` new bots will have.
    fn next_identities<const N: usize>(&self) -> [Identity; N] {
        let first = self.bots().len();
        core::array::from_fn(|offset| Network::identity_of(first + offset))
    }

    /// Starts the first members of a community, each with the addresses of those before it.
    async fn found<const N: usize>(
        &self,
        names: [&str; N],
        community: CommunityId,
        start: Start,
    ) -> [Bot; N] {
        self.world().foundings.insert(community, start.clone());
        let mut launch = Launch {
            start,
            community,
            peers: Vec::new(),
        };

        let bots = names.map(|name| {
            assert!(
                self.world().find(name).is_none(),
                "there already is a bot called {name:?}"
            );
            let bot = self.start(name, launch.clone());
            let world = self.world();
            launch
                .peers
                .push((bot.id(), world.net.address(BotRef(world.index_of(&bot)))));
            bot
        });

        self.settle().await;
        bots
    }

    /// Returns the other running bots that were started in the community of `bot`.
    pub(super) fn others_in_community(&self, bot: &Bot) -> Vec<Bot> {
        let community = |bot: &Bot| {
            let world = self.world();
            world.processes[world.index_of(bot)].launch.community
        };
        let mut bots = self.bots();
        bots.retain(|other| {
            other.id() != bot.id() && self.is_running(other) && community(other) == community(bot)
        });
        bots
    }
}
