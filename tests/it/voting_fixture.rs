//! A small community with voting, for the tests of determinism.

use std::time::Duration;

use interbot::crypto::RustCrypto;
use interbot::membership::{Genesis, Invitation, InvitationOptions, Rules};
use interbot::sim::{BotRef, Network};
use interbot::{Choice, Config, Identity};

/// The description in the genesis of every fixture.
pub(crate) const DESCRIPTION: &str = "a community for tests";
/// The message that every applicant sends to the voters.
pub(crate) const JOIN_REASON: &str = "I announce birthdays";

/// Returns a genesis with the default rules, founded by the first `founders` simulated bots.
pub(crate) fn genesis(founders: usize, rules: Rules) -> Genesis {
    let identities: Vec<Identity> = (0..founders).map(Network::identity_of).collect();
    let founders: Vec<_> = identities.iter().map(|identity| (identity, "")).collect();
    Genesis::create(rules, [7; 16], DESCRIPTION, &founders, &RustCrypto)
        .expect("the genesis is valid")
}

/// Adjusts the configuration of the bot with the given index.
type Configure = Box<dyn Fn(usize, &mut Config)>;

/// Simulated bots with real cryptography, whose owners approve everything.
pub(crate) struct VotingFixture {
    pub(crate) net: Network,
    pub(crate) bots: Vec<BotRef>,
    configure: Configure,
}

impl VotingFixture {
    /// Starts `founders` bots, each linked with the first. `configure` gets each bot's index and
    /// configuration.
    pub(crate) fn new(founders: usize, configure: impl Fn(usize, &mut Config) + 'static) -> Self {
        let mut net = Network::new(46);
        net.set_crypto(RustCrypto);
        let mut fixture = Self {
            net,
            bots: Vec::new(),
            configure: Box::new(configure),
        };
        let genesis = genesis(founders, Rules::default());
        for index in 0..founders {
            let bot = fixture.add(Config::from_genesis(genesis.clone(), Network::START_TIME));
            if index > 0 {
                fixture.net.dial(bot, fixture.bots[0]);
            }
        }
        fixture.net.run_for(Duration::from_secs(2));
        fixture
    }

    fn add(&mut self, mut config: Config) -> BotRef {
        (self.configure)(self.bots.len(), &mut config);
        let bot = self.net.add_bot(config);
        self.bots.push(bot);
        bot
    }

    /// Has `inviter` create an invitation with the default settings.
    pub(crate) fn invite(&mut self, inviter: BotRef) -> Invitation {
        let options = InvitationOptions::new(inviter.index().to_string());
        let invitation = self
            .net
            .with_node(inviter, |node, now| node.invite(now, &options));
        invitation.expect("a quorum is reachable")
    }

    /// Starts a new bot that applies with `invitation`.
    pub(crate) fn join(&mut self, invitation: &Invitation) -> BotRef {
        self.add(Config::from_invitation(
            invitation.clone(),
            "newbot",
            JOIN_REASON,
            Network::START_TIME,
        ))
    }

    /// Runs for `seconds`. Once a second, every voter votes yes on all open proposals.
    pub(crate) fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.net.run_for(Duration::from_secs(1));
            for &bot in &self.bots {
                let ledger = self
                    .net
                    .is_up(bot)
                    .then(|| self.net.node(bot).ledger())
                    .flatten();
                let id = self.net.id(bot);
                let Some(state) = ledger
                    .map(|ledger| ledger.state())
                    .filter(|state| state.is_voter(&id))
                else {
                    continue;
                };
                let unvoted = state
                    .proposals()
                    .filter(|proposal| !proposal.votes.contains_key(&id));
                for proposal in unvoted.map(|proposal| proposal.id).collect::<Vec<_>>() {
                    // This fails if the bot's own vote is still pending.
                    let _ = self
                        .net
                        .with_node(bot, |node, now| node.vote(now, proposal, Choice::Yes));
                }
            }
        }
    }

    /// Returns `true` if the ledger of `observer` lists `bot` as a validator.
    pub(crate) fn is_validator(&self, observer: BotRef, bot: BotRef) -> bool {
        let ledger = self.net.node(observer).ledger();
        ledger.is_some_and(|ledger| ledger.state().validators().contains(&self.net.id(bot)))
    }
}
