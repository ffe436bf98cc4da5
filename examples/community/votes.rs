//! The `--votes` scenario: join/leave voting between real nodes on loopback sockets.
//!
//! Five bots create a community and admit a sixth. An offline voter is suspended and resumes, a
//! member replaces a lost key, a decision is verified offline, and the community recovers from the
//! loss of its quorum. The scenario checks each step before it prints the result.

use std::fmt::Display;
use std::time::Duration;

use interbot::crypto::RustCrypto;
use interbot::membership::{
    Checkpoint, Decision, InvitationOptions, MemberStatus, Proof, ProposalOutcome, Rules,
};
use interbot::{
    BotId, Change, Choice, CommunityId, Config, Event, Genesis, Instant, JoinState,
    MembershipEvent, Node,
};
use interbot_host::{self as host, Tls};

use crate::harness::{Character, Harness, Result};
use Character::{Ann, Bob, Cleo, Dan, Eve, Frank, NewDan};

/// How long members may vote on a proposal in the demo: the usual week, shortened to one second per
/// day.
const VOTING_PERIOD: Duration = Duration::from_secs(7);
/// The timeout for each step of the demo, with a margin for a heavily loaded computer.
const TIMEOUT: Duration = Duration::from_secs(60);

const FOUNDERS: [Character; 5] = [Ann, Bob, Cleo, Dan, Eve];

/// Runs the demo in which bots vote on admitting and removing members.
///
/// # Errors
///
/// Fails if a step times out or has an unexpected result.
pub(crate) async fn run(seed: u64, no_tls: bool) -> Result {
    let tls = if no_tls { None } else { Some(Tls::new()) };
    let transport = if no_tls {
        "TCP without TLS"
    } else {
        "TCP and TLS 1.3"
    };
    println!(
        "Join/leave voting over loopback ({transport}), with a voting period of {} s.",
        VOTING_PERIOD.as_secs()
    );
    let mut scenario = Scenario::create(Harness::new(seed, tls)).await?;
    scenario.admit().await?;
    let rejected = scenario.suspend().await?;
    scenario.resume().await?;
    scenario.replace_key().await?;
    scenario.prove(rejected).await?;
    scenario.recover().await
}

struct Scenario {
    harness: Harness,
    community: CommunityId,
}

impl Scenario {
    // ---- phases ----

    async fn create(harness: Harness) -> Result<Self> {
        let mut rules = Rules::default();
        rules.voting_period = VOTING_PERIOD;
        let founders = FOUNDERS.map(|bot| (harness.identity(bot), bot.name()));
        let genesis = Genesis::create(rules, [1; 16], "example community", &founders, &RustCrypto)?;
        let mut scenario = Self {
            harness,
            community: genesis.community(),
        };
        scenario.phase("Five bots create a community");
        for bot in FOUNDERS {
            scenario.harness.start(
                bot,
                Config::from_genesis(genesis.clone(), host::wall_clock()),
            )?;
        }
        // A bot notices at once that a neighbour has crashed, and otherwise only after ten minutes.
        for (index, &bot) in FOUNDERS.iter().enumerate() {
            for &other in &FOUNDERS[..index] {
                scenario.dial(bot, other).await?;
            }
        }
        let quorum = rules.thresholds(FOUNDERS.len(), FOUNDERS.len()).quorum;
        scenario.log(
            "all 5",
            format!("sign the genesis and connect; the quorum is {quorum}"),
        );
        Ok(scenario)
    }

    async fn admit(&mut self) -> Result {
        self.phase("An applicant is admitted");
        let number = self.apply(Frank, Bob, "I announce birthdays").await?;
        self.vote(number, Choice::Yes, &[Ann, Cleo, Dan]).await?;
        self.wait_for_decision(number, ProposalOutcome::Passed)
            .await?;
        self.wait_for_status(Frank, MemberStatus::Validator).await?;
        self.log(
            Frank,
            "has caught up with the ledger, and takes up his vote",
        );

        self.harness
            .with_node(Frank, |node, now| {
                node.publish(now, b"today is ann's birthday")
            })
            .await??;
        let frank = self.harness.id(Frank);
        let is_post =
            |event: &Event| matches!(event, Event::Post { post, .. } if post.id().author == frank);
        self.harness
            .wait_for_event(TIMEOUT, &FOUNDERS, "has received frank's post", is_post)
            .await?;
        self.log(Frank, "posts \"today is ann's birthday\" to all five");
        Ok(())
    }

    /// Holds a tied vote that lasts the whole voting period, while Eve is offline. Returns the
    /// number of the proposal.
    async fn suspend(&mut self) -> Result<u64> {
        self.phase("A voter is offline for a whole voting period");
        self.harness.crash(Eve).await;
        self.log(Eve, "crashes");
        let number = self
            .propose_removal(Cleo, Frank, "too many birthdays")
            .await?;
        self.vote(number, Choice::Yes, &[Dan]).await?;
        self.vote(number, Choice::No, &[Ann, Bob]).await?;
        self.wait_for_decision(number, ProposalOutcome::Rejected)
            .await?;
        self.wait_for_status(Eve, MemberStatus::Suspended).await?;
        self.log(
            Eve,
            "is suspended: she keeps her vote, but no quorum needs her bot",
        );
        Ok(number)
    }

    async fn resume(&mut self) -> Result {
        self.phase("The suspended voter returns");
        self.harness.start(
            Eve,
            Config::from_storage(self.community, host::wall_clock()),
        )?;
        for other in [Ann, Bob] {
            self.dial(Eve, other).await?;
        }
        self.wait_for_status(Eve, MemberStatus::Validator).await?;
        self.log(
            Eve,
            "restarts, fetches the missed blocks, and is a validator again",
        );
        Ok(())
    }

    /// Replaces Dan's lost key: the new key joins like any applicant, and the old one is removed.
    async fn replace_key(&mut self) -> Result {
        self.phase("A member loses his key");
        self.harness.crash(Dan).await;
        self.log(Dan, "loses his disk, and generates a new key");
        let voters = [Bob, Cleo, Eve];
        let number = self.propose_removal(Ann, Dan, "his key is lost").await?;
        self.vote(number, Choice::Yes, &voters).await?;
        self.wait_for_decision(number, ProposalOutcome::Passed)
            .await?;
        let number = self.apply(NewDan, Ann, "dan, with a new key").await?;
        self.vote(number, Choice::Yes, &voters).await?;
        self.wait_for_decision(number, ProposalOutcome::Passed)
            .await?;
        self.wait_for_status(NewDan, MemberStatus::Validator).await
    }

    /// Has Ann produce the proof of a rejected proposal, and verifies it without a node.
    async fn prove(&mut self, number: u64) -> Result {
        self.phase("A proof shows why the proposal to remove frank failed");
        let file = self
            .harness
            .with_ledger(Ann, move |ledger| ledger.proof(number))
            .await?;
        let file = file.ok_or("ann has no proof of the decision")?;
        let proof = Proof::verify(&file, self.community, None, &RustCrypto)?;
        let tally = proof.decision().tally;
        self.ensure(
            (tally.yes, tally.no) == (2, 2),
            "the tally is 2 yes and 2 no",
        )?;
        self.log(
            "proof",
            format!(
                "has {} bytes, and shows 2 yes and 2 no votes to anyone with the community id",
                file.len()
            ),
        );
        Ok(())
    }

    async fn recover(&mut self) -> Result {
        self.phase("Three of six voters vanish, and the others recover");
        for bot in [Eve, Frank, NewDan] {
            self.harness.crash(bot).await;
        }
        // A bot that is not linked with Ann shows as unreachable once it ignores a pending block.
        let change = Change::Remove {
            key: self.harness.id(Eve),
            cutoff: host::wall_clock(),
        };
        self.harness
            .with_node(Ann, |node, now| node.propose(now, change, "gone"))
            .await??;
        let lost_quorum = |node: &Node| node.health().filter(|health| !health.can_decide());
        let health = self
            .harness
            .wait_for_state(TIMEOUT, Ann, "has lost the quorum", lost_quorum)
            .await?;
        self.log("health", self.harness.with_names(&health.to_string()));

        let survivors = [Ann, Bob, Cleo];
        let voters: Vec<BotId> = survivors.map(|bot| self.harness.id(bot)).into();
        let preview = self
            .harness
            .with_node(Ann, |node, now| node.prepare_recovery(now, voters, None))
            .await??;
        self.ensure(
            preview.demoted.len() == 3,
            "the recovery demotes three voters",
        )?;
        let checkpoint = preview.checkpoint;
        self.harness
            .with_node(Ann, move |node, now| {
                node.confirm_checkpoint(now, checkpoint)
            })
            .await??;
        self.log(
            Ann,
            "makes ann, bob and cleo the voters, and sends the checkpoint to their owners",
        );
        for bot in [Bob, Cleo] {
            self.follow(bot, checkpoint).await?;
            self.log(bot, "reviews the changes, and follows the checkpoint");
        }

        let number = self.propose_removal(Bob, Frank, "his bot is gone").await?;
        self.vote(number, Choice::Yes, &[Cleo]).await?;
        let decision = self
            .wait_for_decision(number, ProposalOutcome::Passed)
            .await?;
        for bot in survivors {
            self.harness.stop(bot).await?;
        }
        println!(
            "\n{} blocks were committed in {:.0} s, and all checks passed.",
            decision.height,
            self.seconds()
        );
        Ok(())
    }

    // ---- shared steps ----

    /// Has `bot` dial `other`, and waits until the link is open.
    async fn dial(&self, bot: Character, other: Character) -> Result {
        let (id, address) = (
            self.harness.id(other),
            self.harness.address(other).to_owned(),
        );
        self.harness
            .with_node(bot, move |node, now| node.dial(now, id, address))
            .await??;
        let is_up = move |node: &Node| {
            node.links()
                .any(|link| link.peer == Some(id) && link.open_since.is_some())
                .then_some(())
        };
        self.harness
            .wait_for_state(
                TIMEOUT,
                bot,
                &format!("is linked with {}", other.name()),
                is_up,
            )
            .await
    }

    /// Starts `bot` with the text of an invitation from `inviter`. Returns the number of the
    /// proposal to admit it.
    async fn apply(&mut self, bot: Character, inviter: Character, reason: &str) -> Result<u64> {
        let has_quorum = |node: &Node| node.health().filter(|health| health.can_decide());
        self.harness
            .wait_for_state(TIMEOUT, inviter, "can reach a quorum", has_quorum)
            .await?;
        let options = InvitationOptions::new(self.harness.address(inviter));
        let invitation = self
            .harness
            .with_node(inviter, move |node, now| node.invite(now, &options))
            .await??;
        let text = invitation.to_string();
        self.log(
            inviter,
            format!(
                "gives {} an invitation: {}… ({} characters)",
                bot.name(),
                &text[..24],
                text.len()
            ),
        );

        self.harness.start(
            bot,
            Config::from_invitation(text.parse()?, bot.name(), reason, host::wall_clock()),
        )?;
        let proposal = |node: &Node| match node.join_state()? {
            JoinState::Voting { number } => Some(number),
            _ => None,
        };
        let number = self
            .harness
            .wait_for_state(TIMEOUT, bot, "has been proposed", proposal)
            .await?;
        self.log(
            bot,
            format!(
                "applies (\"{reason}\"); {} opens proposal {number} and votes yes",
                inviter.name()
            ),
        );
        Ok(number)
    }

    /// Has `author` propose to remove `subject`, and returns the number of the proposal.
    async fn propose_removal(
        &self,
        author: Character,
        subject: Character,
        reason: &'static str,
    ) -> Result<u64> {
        let key = self.harness.id(subject);
        let change = Change::Remove {
            key,
            cutoff: host::wall_clock(),
        };
        self.harness
            .with_node(author, move |node, now| node.propose(now, change, reason))
            .await??;
        let find = move |node: &Node| {
            let mut proposals = node.ledger()?.state().proposals();
            Some(
                proposals
                    .find(|proposal| proposal.change.subject() == Some(key))?
                    .id
                    .number,
            )
        };
        let number = self
            .harness
            .wait_for_state(TIMEOUT, author, "has opened the proposal", find)
            .await?;
        self.log(
            author,
            format!(
                "opens proposal {number} to remove {} (\"{reason}\") and votes yes",
                subject.name()
            ),
        );
        Ok(number)
    }

    /// Has each of `bots` vote on a proposal, as soon as that bot knows of it.
    async fn vote(&self, number: u64, choice: Choice, bots: &[Character]) -> Result {
        for &bot in bots {
            let find = move |node: &Node| node.find_proposal(number).ok();
            let proposal = self
                .harness
                .wait_for_state(TIMEOUT, bot, "knows of the proposal", find)
                .await?;
            self.harness
                .with_node(bot, move |node, now| node.vote(now, proposal, choice))
                .await??;
        }
        let names: Vec<&str> = bots.iter().map(|bot| bot.name()).collect();
        let choice = if choice == Choice::Yes { "yes" } else { "no" };
        self.log("votes", format!("{choice}: {}", names.join(", ")));
        Ok(())
    }

    /// Waits until Ann's ledger has closed a proposal, checks the outcome and prints it.
    async fn wait_for_decision(&self, number: u64, expected: ProposalOutcome) -> Result<Decision> {
        let find = move |node: &Node| node.ledger()?.decision(number).cloned();
        let decision = self
            .harness
            .wait_for_state(TIMEOUT, Ann, "knows the decision", find)
            .await?;
        let Decision {
            outcome,
            tally,
            height,
            ..
        } = decision;
        self.ensure(
            outcome == expected,
            &format!("proposal {number} is {}", expected.name()),
        )?;
        self.log(
            format!("BLOCK {height}"),
            format!(
                "proposal {number}: {} with {} yes and {} no among {} voters",
                outcome.name(),
                tally.yes,
                tally.no,
                tally.thresholds.voters
            ),
        );
        Ok(decision)
    }

    /// Waits until Ann's ledger lists `bot` with `status`.
    async fn wait_for_status(&self, bot: Character, status: MemberStatus) -> Result {
        let key = self.harness.id(bot);
        let has_status = move |node: &Node| {
            (node.ledger()?.state().member(&key)?.status == status).then_some(())
        };
        let description = format!("lists {} as {}", bot.name(), status.name());
        self.harness
            .wait_for_state(TIMEOUT, Ann, &description, has_status)
            .await
    }

    /// Has `bot` download the ledger of `checkpoint` from its peers, and confirms it.
    async fn follow(&self, bot: Character, checkpoint: Checkpoint) -> Result {
        self.harness
            .with_node(bot, move |node, now| {
                node.fetch_checkpoint(now, checkpoint, None)
            })
            .await??;
        let is_preview = |event: &Event| matches!(event, Event::Membership(event) if matches!(**event, MembershipEvent::CheckpointFetched(_)));
        self.harness
            .wait_for_event(TIMEOUT, &[bot], "has fetched the checkpoint", is_preview)
            .await?;
        Ok(self
            .harness
            .with_node(bot, move |node, now| {
                node.confirm_checkpoint(now, checkpoint)
            })
            .await??)
    }

    /// Checks an expectation of the demo: returns an error with `description` unless `condition` is
    /// true.
    fn ensure(&self, condition: bool, description: &str) -> Result {
        if condition {
            Ok(())
        } else {
            Err(format!("{}: expected that {description}", self.harness.phase).into())
        }
    }

    // ---- output ----

    fn seconds(&self) -> f64 {
        self.harness.clock.now().since(Instant::ZERO).as_secs_f64()
    }

    /// Starts a new phase of the demo and prints its title as a heading.
    fn phase(&mut self, title: &'static str) {
        self.harness.phase = title;
        println!("\n{title}");
    }

    /// Prints one line of the demo's log, with the elapsed time, the acting bot and `description`.
    fn log(&self, bot: impl AsRef<str>, description: impl Display) {
        println!(
            "{:>6.1} s  {:<8}  {description}",
            self.seconds(),
            bot.as_ref()
        );
    }
}
