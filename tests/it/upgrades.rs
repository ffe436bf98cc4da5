//! Owners upgrade at different times (rules M-67 to M-69).
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

use std::time::Duration;

use interbot::api::{
    self, Choice, Error, ErrorKind, Event, InvitedRole, JoinPhase, LinkState, ProposedChange,
    UpgradeCause, WarningKind,
};
use interbot::client::Bot;
use interbot::sim::Sim;

const MINUTE: Duration = Duration::from_secs(60);

/// Restarts `bot` with the next release. It keeps that until its next start.
async fn upgrade(sim: &Sim, bot: &Bot) -> Bot {
    sim.stop(bot).await;
    sim.configure(|options| options.simulate_next_version = true);
    let bot = sim.restart(bot).await;
    sim.configure(|_| {});
    sim.settle().await;
    bot
}

async fn admit(sim: &Sim, name: &str, voter: &Bot, role: InvitedRole) -> Bot {
    let bot = sim.join(name, voter.invite_as(role).await.unwrap()).await;
    bot.ready().await.unwrap();
    sim.settle().await;
    bot
}

/// Proposes to change one rule, and returns the proposal's number.
async fn amend(sim: &Sim, bot: &Bot, rule: &str, value: &str) -> Result<u64, Error> {
    let mut rules = bot.rules().await?;
    rules.set(rule, value)?;
    let receipt = bot.propose(ProposedChange::amend(rules), "").await?;
    sim.sleep(MINUTE).await;
    Ok(receipt.proposal.unwrap())
}

/// Lets the only voter raise the version, and commit blocks of the new one. Returns the height of
/// the amendment.
async fn move_on(sim: &Sim, voter: &Bot) -> u64 {
    amend(sim, voter, "protocol-version", "2").await.unwrap();
    let raised_at = height(voter).await;
    amend(sim, voter, "voting-period", "8d").await.unwrap();
    raised_at
}

async fn height(bot: &Bot) -> u64 {
    bot.status().await.unwrap().height.unwrap()
}

async fn cause(bot: &Bot) -> Option<UpgradeCause> {
    let upgrade = bot.status().await.unwrap().upgrade?;
    assert!(upgrade.message.contains("upgrade") && !upgrade.message.contains("recover"));
    Some(upgrade.cause)
}

/// Returns the kinds of the warnings that nobody has read.
async fn warnings(sim: &Sim, bot: &Bot) -> Vec<WarningKind> {
    let (mut events, mut kinds) = (bot.events(), Vec::new());
    while let Some(Some(Ok(Event::Warning(warning)))) = sim.timeout(MINUTE, events.next()).await {
        kinds.push(warning.kind);
    }
    kinds
}

#[track_caller]
fn assert_needs_upgrade<T: std::fmt::Debug>(result: Result<T, Error>) {
    let error = result.unwrap_err();
    assert_eq!(error.kind, ErrorKind::UnsupportedVersion, "{error:?}");
    assert!(format!("{error:?}").contains("upgrade"), "{error:?}");
}

async fn assert_outdated_at(bot: &Bot, height: u64) {
    assert_eq!(cause(bot).await, Some(UpgradeCause::Outdated));
    let status = bot.status().await.unwrap();
    assert_eq!((status.height, status.is_ready), (Some(height), true));
    assert!(!bot.health().await.unwrap().can_decide);
    let peers = bot.request(api::ListPeers::new()).await.unwrap();
    assert!(peers.iter().all(|peer| peer.state != LinkState::Open));
}

/// Adds one item to a map, a set, a log and a counter.
async fn write(bot: &Bot, text: &str) {
    bot.map("facts")
        .put(text, &text.repeat(1_000))
        .await
        .unwrap();
    bot.set("tags").add(text).await.unwrap();
    bot.log("quotes").append(&text).await.unwrap();
    bot.counter("karma").add("tea", 1).await.unwrap();
}

/// Returns the number of calls of [`write`] that have reached `bot`.
async fn writes(bot: &Bot) -> u64 {
    let total = bot.counter("karma").get("tea").await.unwrap() as u64;
    assert_eq!(bot.map::<String>("facts").len("").await, Ok(total));
    assert_eq!(bot.set("tags").len("").await, Ok(total));
    assert_eq!(bot.log::<String>("quotes").len().await, Ok(total));
    total
}

#[test]
fn old_voter_is_warned_then_outdated_and_votes_again_after_its_upgrade() {
    for seed in 0..4 {
        Sim::run(seed, async |sim| {
            let [ann, bob, old] = sim.community(["ann", "bob", "old"]).await;
            let (ann, bob) = (upgrade(&sim, &ann).await, upgrade(&sim, &bob).await);
            assert_needs_upgrade(amend(&sim, &old, "protocol-version", "2").await);
            assert_eq!(cause(&old).await, None);

            let number = amend(&sim, &ann, "protocol-version", "2").await.unwrap();
            assert_eq!(
                (cause(&old).await, cause(&bob).await),
                (Some(UpgradeCause::Proposed), None)
            );
            assert_needs_upgrade(old.vote(number, Choice::Yes).await);
            assert_needs_upgrade(amend(&sim, &old, "protocol-version", "2").await);
            old.vote(number, Choice::No).await.unwrap();

            // The amendment needs the old voter's precommit, and the next block must not get it.
            sim.partition([&ann], [&bob, &old]);
            bob.vote(number, Choice::Yes).await.unwrap();
            sim.sleep(MINUTE).await;
            let raised_at = height(&bob).await;
            bob.resign().await.unwrap();
            sim.sleep(10 * MINUTE).await;
            assert_eq!(height(&bob).await, raised_at);
            sim.heal_and_settle().await;
            assert!(height(&ann).await > raised_at);
            assert_outdated_at(&old, raised_at).await;
            assert_eq!(warnings(&sim, &old).await, [WarningKind::Upgrade; 2]);

            let old = sim.restart(&old).await;
            assert_outdated_at(&old, raised_at).await;
            assert_eq!(warnings(&sim, &old).await, [WarningKind::Upgrade]);
            assert_needs_upgrade(old.resign().await);
            assert_needs_upgrade(old.invite_as(InvitedRole::Learner).await);
            assert_needs_upgrade(
                old.request(api::PrepareRecovery::new(vec!["old".into()]))
                    .await,
            );

            let new = upgrade(&sim, &old).await;
            assert_eq!(cause(&new).await, None);
            let number = amend(&sim, &ann, "preset", "simple-majority")
                .await
                .unwrap();
            new.vote(number, Choice::Yes).await.unwrap();
            let rules = new.rules().await.unwrap();
            assert_eq!((rules.protocol_version, rules.remove_non_voters), (2, true));
            let error = amend(&sim, &new, "protocol-version", "1")
                .await
                .unwrap_err();
            assert_eq!(error.kind, ErrorKind::InvalidArgument);
        });
    }
}

#[test]
fn advice_to_upgrade_ends_with_the_proposal() {
    Sim::run(1, async |sim| {
        let [ann, old] = sim.community(["ann", "old"]).await;
        let ann = upgrade(&sim, &ann).await;
        let number = amend(&sim, &ann, "protocol-version", "2").await.unwrap();
        assert_eq!(cause(&old).await, Some(UpgradeCause::Proposed));
        ann.withdraw(number).await.unwrap();
        write(&ann, "new").await;
        sim.settle().await;
        assert_eq!((cause(&old).await, writes(&old).await), (None, 1));
    });
}

#[test]
fn outdated_bot_refuses_a_call_to_another_member_with_the_advice_to_upgrade() {
    Sim::run(1, async |sim| {
        let ann = upgrade(&sim, &sim.create("ann").await).await;
        let old = admit(&sim, "old", &ann, InvitedRole::Learner).await;
        let raised_at = move_on(&sim, &ann).await;
        sim.sleep(MINUTE).await;
        assert_outdated_at(&old, raised_at).await;

        let call = api::Call::new("ping").with_member("ann".to_owned());
        assert_needs_upgrade(old.request(call).await);
    });
}

#[test]
fn writes_of_a_bot_that_was_offline_and_then_outdated_merge_after_its_upgrade() {
    for clock_offset_ms in [0, -86_400_000, 86_400_000] {
        Sim::run(1, async |sim| {
            let ann = upgrade(&sim, &sim.create("ann").await).await;
            let old = admit(&sim, "old", &ann, InvitedRole::Learner).await;
            sim.partition([&ann], [&old]);
            write(&old, "offline").await;
            let raised_at = move_on(&sim, &ann).await;
            sim.set_clock_offset(&old, clock_offset_ms);
            sim.heal();
            sim.sleep(2 * MINUTE).await;
            assert_outdated_at(&old, raised_at).await;

            let before = writes(&ann).await;
            write(&old, "outdated").await;
            write(&ann, "later").await;
            let (mut at_ann, mut at_old) = (ann.events(), old.events());
            let reason = loop {
                if let Some(Ok(Event::LinkDown { reason, .. })) = at_ann.next().await
                    && reason != "timeout"
                {
                    break reason;
                }
            };
            assert_eq!((&reason[..], cause(&ann).await), ("version", None));
            while let Some(Some(Ok(event))) = sim.timeout(MINUTE, at_old.next()).await {
                assert!(!event.name().starts_with("link"), "{event:?}");
            }
            sim.sleep(30 * MINUTE).await;
            assert_eq!((writes(&old).await, writes(&ann).await), (2, before + 1));

            sim.set_clock_offset(&old, 0);
            let new = upgrade(&sim, &old).await;
            assert_eq!((writes(&new).await, writes(&ann).await), (3, 3));
        });
    }
}

#[test]
fn outdated_bot_passes_the_amendment_on_and_nothing_else() {
    for role in [InvitedRole::Learner, InvitedRole::Reader] {
        for dialler in ["old", "mallory"] {
            Sim::run(1, async |sim| {
                let ann = upgrade(&sim, &sim.create("ann").await).await;
                sim.configure(move |options| options.addresses.retain(|_| options.name != dialler));
                let old = admit(&sim, "old", &ann, role).await;
                let mallory = admit(&sim, "mallory", &ann, InvitedRole::Learner).await;
                sim.stop(&mallory).await;
                write(&ann, "secret").await;
                sim.settle().await;
                let raised_at = move_on(&sim, &ann).await;
                ann.propose(ProposedChange::remove("mallory", None), "")
                    .await
                    .unwrap();
                sim.sleep(MINUTE).await;
                sim.stop(&ann).await;

                let mallory = sim.restart(&mallory).await;
                sim.sleep(5 * MINUTE).await;
                assert_outdated_at(&old, raised_at).await;
                assert_outdated_at(&mallory, raised_at).await;
                assert_eq!((writes(&old).await, writes(&mallory).await), (1, 0));
            });
        }
    }
}

#[test]
fn old_applicant_is_told_to_upgrade_and_then_joins_with_the_same_invitation() {
    for role in [
        InvitedRole::Voter,
        InvitedRole::Learner,
        InvitedRole::Reader,
    ] {
        // The invitation's checkpoint is before, at or after the amendment.
        for invited_at in 0..3 {
            Sim::run(1, async |sim| {
                let ann = upgrade(&sim, &sim.create("ann").await).await;
                let mut invitations = vec![ann.invite_as(role).await.unwrap()];
                for (rule, value) in [("protocol-version", "2"), ("voting-period", "8d")] {
                    amend(&sim, &ann, rule, value).await.unwrap();
                    invitations.push(ann.invite_as(role).await.unwrap());
                }
                write(&ann, "tea").await;
                let old = sim.join("old", &invitations[invited_at]).await;
                let error = old.ready().await.unwrap_err();
                assert!(error.hint.unwrap().contains("upgrade"));
                sim.sleep(10 * MINUTE).await;
                let progress = old.status().await.unwrap().joining.unwrap();
                assert_eq!(progress.phase, JoinPhase::UpgradeRequired);
                let metrics = old.request(api::GetMetrics::new()).await.unwrap();
                assert_eq!(metrics.get("interbot_handshakes_total"), Some(1));

                let new = upgrade(&sim, &old).await;
                new.ready().await.unwrap();
                assert_eq!(writes(&new).await, 1);
            });
        }
    }
}

#[test]
fn sole_voter_that_is_restored_with_its_old_release_forks_nothing() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, "bob", &ann, InvitedRole::Learner).await;
        let backup = sim.back_up(&ann);
        let (ann, bob) = (upgrade(&sim, &ann).await, upgrade(&sim, &bob).await);
        let raised_at = move_on(&sim, &ann).await;

        let ann = sim.restore(&ann, &backup).await;
        sim.sleep(2 * MINUTE).await;
        assert_eq!(ann.status().await.unwrap().paused, None);
        assert!(!ann.request(api::Resume::new()).await.unwrap().was_restored);
        assert_outdated_at(&ann, raised_at).await;
        write(&ann, "restored").await;

        let ann = upgrade(&sim, &ann).await;
        amend(&sim, &ann, "voting-period", "9d").await.unwrap();
        assert_eq!(
            (height(&bob).await, writes(&bob).await),
            (height(&ann).await, 1)
        );
    });
}

async fn recover(bot: &Bot, request: api::PrepareRecovery) -> api::Checkpoint {
    let checkpoint = bot.request(request).await.unwrap().checkpoint;
    bot.request(api::ConfirmCheckpoint::new(checkpoint))
        .await
        .unwrap();
    checkpoint
}

async fn follow(bot: &Bot, checkpoint: api::Checkpoint) -> Result<(), Error> {
    bot.request(api::FetchCheckpoint::new(checkpoint)).await?;
    bot.request(api::ConfirmCheckpoint::new(checkpoint)).await
}

#[test]
fn bot_that_has_also_missed_a_recovery_of_the_later_version_is_told_to_upgrade() {
    Sim::run(1, async |sim| {
        let ann = upgrade(&sim, &sim.create("ann").await).await;
        let old = admit(&sim, "old", &ann, InvitedRole::Learner).await;
        sim.stop(&old).await;
        let raised_at = move_on(&sim, &ann).await;
        let checkpoint = recover(&ann, api::PrepareRecovery::new(vec!["ann".into()])).await;

        let old = sim.restart(&old).await;
        sim.sleep(MINUTE).await;
        assert_needs_upgrade(follow(&old, checkpoint).await);
        assert_outdated_at(&old, raised_at).await;
    });
}

#[test]
fn outdated_bots_recover_from_before_a_hostile_amendment() {
    Sim::run(1, async |sim| {
        let mallory = upgrade(&sim, &sim.create("mallory").await).await;
        let bob = admit(&sim, "bob", &mallory, InvitedRole::Learner).await;
        let cleo = admit(&sim, "cleo", &mallory, InvitedRole::Learner).await;
        let raised_at = move_on(&sim, &mallory).await;
        sim.stop(&mallory).await;
        write(&cleo, "outdated").await;

        let request = api::PrepareRecovery::new(vec!["bob".into()]).with_height(raised_at - 1);
        follow(&cleo, recover(&bob, request).await).await.unwrap();
        sim.settle().await;
        assert_eq!((cause(&bob).await, cause(&cleo).await), (None, None));
        assert_eq!(writes(&bob).await, 1);
    });
}
