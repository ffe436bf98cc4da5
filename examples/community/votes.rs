//! The `--votes` scenario: join/leave voting.
//!
//! Five bots create a community and admit a sixth. An offline voter is suspended and resumes, a
//! member replaces a lost key, a decision is verified offline, and the community recovers from the
//! loss of its quorum. Each step is checked before it is printed.

use std::time::Duration;

use interbot::api::{MemberStatus, ProposalOutcome};
use interbot::crypto::RustCrypto;
use interbot::membership::Proof;
use interbot::prelude::*;
use interbot::{CommunityId, Genesis, Start};

use crate::harness::{Computer, Log, Result, TIMEOUT, ensure, wait_for, wait_until};

/// The usual week, shortened to one second per day.
const VOTING_PERIOD: Duration = Duration::from_secs(7);

pub(crate) async fn run(seed: u64) -> Result {
    println!("Join/leave voting over TCP and TLS, with a voting period of {VOTING_PERIOD:?}.");
    let log = Log::start();
    let mut founders = ["ann", "bob", "cleo", "dan", "eve"].map(|name| Computer::new(seed, name));
    let [mut frank, mut new_dan] = ["frank", "new dan"].map(|name| Computer::new(seed, name));

    println!("\nFive bots create a community");
    let community = create(&mut founders).await?;
    log.line("all 5", "sign the genesis and connect");
    let [ann, bob, cleo, dan, eve] = &mut founders;
    let scenario = Scenario { log, observer: ann };
    let log = &scenario.log;

    println!("\nAn applicant is admitted");
    let admission = scenario
        .apply(&mut frank, bob, "I announce birthdays")
        .await?;
    scenario
        .vote(admission, Choice::Yes, &[ann, cleo, dan])
        .await?;
    scenario
        .expect_outcome(admission, ProposalOutcome::Passed)
        .await?;
    scenario
        .expect_status(&frank, MemberStatus::Validator)
        .await?;
    log.line(
        "frank",
        "has caught up with the ledger, and takes up his vote",
    );

    println!("\nA voter is offline for a whole voting period");
    eve.crash().await?;
    log.line("eve", "crashes");
    let tied = scenario
        .propose_removal(cleo, &frank, "too many birthdays")
        .await?;
    scenario.vote(tied, Choice::Yes, &[dan]).await?;
    scenario.vote(tied, Choice::No, &[ann, bob]).await?;
    scenario
        .expect_outcome(tied, ProposalOutcome::Rejected)
        .await?;
    scenario.expect_status(eve, MemberStatus::Suspended).await?;
    log.line(
        "eve",
        "is suspended: she keeps her vote, but no quorum needs her bot",
    );
    eve.start(|builder| builder).await?;
    scenario.expect_status(eve, MemberStatus::Validator).await?;
    log.line(
        "eve",
        "restarts, fetches the missed blocks, and is a validator again",
    );

    println!("\nA member loses his key");
    dan.crash().await?;
    log.line("dan", "loses his disk, and generates a new key");
    let removal = scenario
        .propose_removal(ann, dan, "his key is lost")
        .await?;
    scenario
        .vote(removal, Choice::Yes, &[bob, cleo, eve])
        .await?;
    scenario
        .expect_outcome(removal, ProposalOutcome::Passed)
        .await?;
    let admission = scenario
        .apply(&mut new_dan, ann, "dan, with a new key")
        .await?;
    scenario
        .vote(admission, Choice::Yes, &[bob, cleo, eve])
        .await?;
    scenario
        .expect_outcome(admission, ProposalOutcome::Passed)
        .await?;
    scenario
        .expect_status(&new_dan, MemberStatus::Validator)
        .await?;

    println!("\nA proof shows why the proposal to remove frank failed");
    scenario.verify_tie(tied, community).await?;

    println!("\nThree of six voters vanish, and the others recover");
    for bot in [&*eve, &frank, &new_dan] {
        bot.crash().await?;
    }
    scenario.recover(eve, [bob, cleo]).await?;
    let removal = scenario
        .propose_removal(bob, &frank, "his bot is gone")
        .await?;
    scenario.vote(removal, Choice::Yes, &[cleo]).await?;
    scenario
        .expect_outcome(removal, ProposalOutcome::Passed)
        .await?;
    println!("\nAll checks passed.");
    Ok(())
}

/// Starts the founders from a genesis that all of them sign.
async fn create(founders: &mut [Computer]) -> Result<CommunityId> {
    let mut rules = api::Rules::default();
    rules.voting_period = VOTING_PERIOD;
    let keys: Vec<_> = founders.iter().map(Computer::identity).collect();
    let signers: Vec<_> = keys
        .iter()
        .zip(&*founders)
        .map(|(key, bot)| (key, bot.name.as_str()))
        .collect();
    let genesis = Genesis::create(rules, [1; 16], "example community", &signers, &RustCrypto)?;
    for index in 0..founders.len() {
        founders[index]
            .start(|builder| builder.start_as(Start::Genesis(genesis.clone().into())))
            .await?;
        // A bot notices at once that a neighbour has crashed, and otherwise only after ten minutes.
        for other in &founders[..index] {
            founders[index].connect(other.id(), &other.address).await?;
        }
    }
    Ok(genesis.community())
}

struct Scenario<'a> {
    log: Log,
    /// A bot that never crashes, and whose ledger the checks read.
    observer: &'a Computer,
}

impl Scenario<'_> {
    /// Starts `bot` with an invitation from `inviter`, and returns the number of the proposal to
    /// admit it.
    async fn apply(&self, bot: &mut Computer, inviter: &Computer, reason: &str) -> Result<u64> {
        let invitation = wait_for("the inviter has a quorum", async || {
            Ok(inviter.invite().await.ok())
        })
        .await?;
        self.log.line(
            &inviter.name,
            format!("gives {} an invitation: {invitation:.24}…", bot.name),
        );
        bot.start(|builder| builder.join(&invitation).reason(reason))
            .await?;
        let proposal = async || {
            Ok(bot
                .status()
                .await?
                .joining
                .and_then(|joining| joining.proposal))
        };
        let number = wait_for("the applicant is proposed", proposal).await?;
        self.log.line(
            &bot.name,
            format!(
                "applies ({reason:?}); {} opens proposal {number}",
                inviter.name
            ),
        );
        Ok(number)
    }

    async fn propose_removal(
        &self,
        author: &Computer,
        subject: &Computer,
        reason: &str,
    ) -> Result<u64> {
        author.propose(removal_of(subject), reason).await?;
        let is_this = |proposal: &api::Proposal| proposal.reason == reason;
        let find = async || Ok(author.proposals().await?.into_iter().find(is_this));
        let api::Proposal {
            number, summary, ..
        } = wait_for("the proposal is open", find).await?;
        self.log.line(
            &author.name,
            format!("opens proposal {number}: {summary} ({reason:?})"),
        );
        Ok(number)
    }

    /// Has each of `voters` vote as soon as it knows of the proposal.
    async fn vote(&self, number: u64, choice: Choice, voters: &[&Computer]) -> Result {
        for voter in voters {
            wait_until("the voter knows the proposal", async || {
                Ok(voter.proposal(number).await.is_ok())
            })
            .await?;
            voter.vote(number, choice).await?;
        }
        let names: Vec<_> = voters.iter().map(|voter| voter.name.as_str()).collect();
        let choice = if choice == Choice::Yes { "yes" } else { "no" };
        self.log
            .line("votes", format!("{choice}: {}", names.join(", ")));
        Ok(())
    }

    async fn expect_outcome(&self, number: u64, expected: ProposalOutcome) -> Result {
        let closed = async || {
            Ok(self
                .observer
                .proposal(number)
                .await
                .ok()
                .filter(|it| it.outcome.is_some()))
        };
        let proposal = wait_for("the proposal is closed", closed).await?;
        let (outcome, yes, no) = (expected.name(), proposal.yes.len(), proposal.no.len());
        ensure(
            proposal.outcome == Some(expected),
            &format!("proposal {number} is {outcome}"),
        )?;
        let text = format!(
            "proposal {number}: {outcome} with {yes} yes and {no} no among {} voters",
            proposal.thresholds.voters
        );
        self.log.line(format!("BLOCK {}", proposal.height), text);
        Ok(())
    }

    async fn expect_status(&self, bot: &Computer, status: MemberStatus) -> Result {
        let has_status = async || Ok(self.observer.member(bot.id()).await?.status == Some(status));
        wait_until(&format!("{} is {}", bot.name, status.name()), has_status).await
    }

    /// Verifies the proof of a tied proposal without a node.
    async fn verify_tie(&self, number: u64, community: CommunityId) -> Result {
        let hex = self.observer.proof(number).await?.hex;
        let bytes = (0..hex.len())
            .step_by(2)
            .map(|index| u8::from_str_radix(&hex[index..index + 2], 16));
        let file = bytes.collect::<std::result::Result<Vec<_>, _>>()?;
        let tally = Proof::verify(&file, community, None, &RustCrypto)?
            .decision()
            .tally;
        ensure(
            (tally.yes, tally.no) == (2, 2),
            "the tally is 2 yes and 2 no",
        )?;
        let text = format!(
            "has {} bytes, and shows 2 yes and 2 no to anyone with the community id",
            file.len()
        );
        self.log.line("proof", text);
        Ok(())
    }

    /// Makes the observer and `others` the only voters, after `vanished` and others have crashed.
    async fn recover(&self, vanished: &Computer, others: [&Computer; 2]) -> Result {
        let owner = self.observer;
        // A validator that is not a neighbour counts as unreachable once it ignores a pending
        // block.
        owner.propose(removal_of(vanished), "gone").await?;
        let lost_quorum =
            async || Ok(Some(owner.health().await?).filter(|health| !health.can_decide));
        self.log.line(
            "health",
            wait_for("the quorum is lost", lost_quorum).await?.summary,
        );

        let voters = [owner, others[0], others[1]]
            .map(|bot| bot.name.clone())
            .into();
        let preview = owner
            .request(api::PrepareRecovery {
                voters,
                height: None,
            })
            .await?;
        ensure(
            preview.demoted.len() == 3,
            "the recovery demotes three voters",
        )?;
        let checkpoint = preview.checkpoint;
        owner.request(api::ConfirmCheckpoint { checkpoint }).await?;
        self.log.line(
            &owner.name,
            "makes the survivors the voters, and sends the checkpoint to their owners",
        );
        for bot in others {
            let source = Some(format!("{}@{}", owner.id(), owner.address));
            bot.timeout(
                TIMEOUT,
                bot.request(api::FetchCheckpoint { checkpoint, source }),
            )
            .await??;
            bot.request(api::ConfirmCheckpoint { checkpoint }).await?;
            self.log
                .line(&bot.name, "reviews the changes, and follows the checkpoint");
        }
        Ok(())
    }
}

fn removal_of(bot: &Computer) -> ProposedChange {
    ProposedChange::Remove {
        member: bot.id().to_string(),
        cutoff_at: None,
    }
}
