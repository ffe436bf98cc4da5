//! A recovery fails closed, and both sides are told why (M-65, M-66).

use interbot::BotId;
use interbot::api::{Checkpoint, LinkState, NamedBot, OtherBranch};

use super::*;

/// Makes `owner` the only voter on a new branch.
async fn recover(owner: &Bot, height: Option<u64>) -> Checkpoint {
    let voters = vec![owner.id().to_string()];
    let preview = owner
        .request(api::PrepareRecovery::new(voters).with_height(height))
        .await;
    confirm(owner, preview.expect("the recovery is valid")).await
}

async fn fetch(owner: &Bot, checkpoint: Checkpoint) -> api::RecoveryPreview {
    let source = None;
    let preview = owner
        .request(api::FetchCheckpoint::new(checkpoint).with_source(source))
        .await;
    preview
        .expect("a member has it")
        .expect("it needs confirmation")
}

async fn confirm(owner: &Bot, preview: api::RecoveryPreview) -> Checkpoint {
    let checkpoint = preview.checkpoint;
    let confirmed = owner.request(api::ConfirmCheckpoint::new(checkpoint)).await;
    confirmed.expect("the preview is current");
    checkpoint
}

async fn status(bot: &Bot) -> api::Status {
    bot.status().await.expect("the bot runs")
}

async fn other_branch(bot: &Bot) -> OtherBranch {
    let [other] = status(bot)
        .await
        .other_branches
        .try_into()
        .expect("there is one");
    other
}

fn ids(bots: &[NamedBot]) -> Vec<BotId> {
    bots.iter().map(|bot| bot.id).collect()
}

#[test]
fn member_that_does_not_follow_gets_no_data_and_both_owners_are_told() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo, mallory] = sim.community(["ann", "bob", "cleo", "mallory"]).await;
        let mut events = cleo.events();
        sim.crash(&bob);
        let checkpoint = recover(&ann, None).await;
        sim.sleep(10 * SECOND).await;
        propose(&sim, &ann, removal(&mallory, CUTOFF_ALL)).await;
        assert!(!is_member(&ann, &mallory).await);
        put(&ann, "secret", "written after the removal").await;
        put(&cleo, "left behind", "kept").await;
        // This spans several restricted links.
        sim.sleep(6 * MINUTE).await;
        for bot in [&cleo, &mallory] {
            assert_eq!(get(bot, "secret").await, None);
        }
        assert_eq!(get(&ann, "left behind").await, None);
        assert!(
            ann.peers()
                .await
                .unwrap()
                .iter()
                .all(|peer| peer.state != LinkState::Open)
        );

        let behind = other_branch(&ann).await;
        assert!(behind.is_behind && behind.message.contains("\"cleo\""));
        assert_eq!(ids(&behind.members), [cleo.id()]);
        assert_eq!(ids(&behind.reinstated), [mallory.id()]);
        assert_eq!(Some(behind.branch), status(&cleo).await.branch);

        let ahead = other_branch(&cleo).await;
        assert!(!ahead.is_behind && ahead.message.contains("(\"ann\"), which is a voter"));
        assert_eq!(ahead.signer_status, Some(MemberStatus::Voter));
        assert_eq!(ahead.reinstated, []);
        assert_eq!(Some(ahead.branch), status(&ann).await.branch);
        assert!(
            next_warning(&sim, &mut events, WarningKind::OtherBranch)
                .await
                .contains("ann")
        );
        let health = cleo.health().await.unwrap();
        assert!(
            !health.can_decide && !health.summary.contains("recover"),
            "{health:?}"
        );
        let address = status(&ann).await.addresses.remove(0);
        let error = cleo.connect("ann", address).await.unwrap_err();
        assert!(error.message.contains("another branch"), "{error}");

        confirm(&cleo, fetch(&cleo, checkpoint).await).await;
        sim.sleep(MINUTE).await;
        assert!(get(&cleo, "secret").await.is_some());
        assert!(get(&ann, "left behind").await.is_some());
        assert_eq!(get(&mallory, "secret").await, None);
        for bot in [&ann, &cleo] {
            assert_eq!(status(bot).await.other_branches, []);
        }
    });
}

#[test]
fn branch_of_a_removed_member_shows_its_signer_and_what_it_undoes() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, &ann, "bob", InvitedRole::Learner).await;
        let mallory = admit(&sim, &ann, "mallory", InvitedRole::Learner).await;
        let height = status(&ann).await.height;
        propose(&sim, &ann, removal(&mallory, CUTOFF_ALL)).await;
        let checkpoint = recover(&mallory, height).await;
        sim.sleep(MINUTE).await;
        // The word of a former member alarms nobody.
        assert_eq!(status(&ann).await.other_branches, []);

        let newcomer = sim.join("newcomer", mallory.invite().await.unwrap()).await;
        newcomer.ready().await.unwrap();
        let (real, fake) = (status(&ann).await, status(&newcomer).await);
        assert_eq!(real.community, fake.community);
        let (real, fake) = (real.branch.unwrap(), fake.branch.unwrap());
        assert_ne!(real.id, fake.id);
        assert_eq!(fake.signer.map(|bot| bot.id), Some(mallory.id()));

        let address = status(&mallory).await.addresses.remove(0);
        let source = Some(format!("{}@{address}", mallory.id()));
        let preview = bob
            .request(api::FetchCheckpoint::new(checkpoint).with_source(source))
            .await;
        let preview = preview.unwrap().unwrap();
        assert!(
            preview
                .summary
                .join(" ")
                .contains("which is no longer a member")
        );
        confirm(&bob, preview).await;
        sim.sleep(MINUTE).await;
        let other = other_branch(&ann).await;
        assert_eq!(
            (ids(&other.members), other.branch.id),
            (vec![bob.id()], fake.id)
        );
        assert_eq!(
            (ids(&other.reinstated), other.signer_status),
            (vec![mallory.id()], None)
        );
        assert!(other.message.contains("which is no longer a member"));
    });
}

#[test]
fn member_without_its_ledger_confirms_one_that_has_a_recovery() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let mallory = admit(&sim, &ann, "mallory", InvitedRole::Learner).await;
        // Like a member whose disk has failed, bob is in the ledger and has no copy of it.
        let admission = ProposedChange::admit(
            Network::identity_of(2).id(),
            Some(MemberRole::Learner),
            "bob",
        );
        propose(&sim, &ann, admission).await;
        recover(&mallory, None).await;
        let bob = sim
            .join("bob", invite(&mallory, InvitedRole::Rejoin).await)
            .await;
        sim.sleep(5 * MINUTE).await;

        let waiting = status(&bob).await;
        assert!(!waiting.is_member && waiting.branch.is_none());
        let preview = waiting.joining.unwrap().preview.unwrap();
        assert_eq!(preview.signers[0].name, "mallory");
        assert_eq!(ids(&preview.demoted), [ann.id()]);
        confirm(&bob, preview).await;
        bob.ready().await.unwrap();
    });
}

#[test]
fn recovery_voids_the_invitations_that_are_not_put_to_the_vote() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, &ann, "bob", InvitedRole::Learner).await;
        let unused = invite(&ann, InvitedRole::Learner).await;
        // A learner cannot propose, so its applicant waits.
        let redeemed = invite(&bob, InvitedRole::Learner).await;
        let cleo = sim.join("cleo", redeemed).await;
        sim.sleep(20 * SECOND).await;
        assert_eq!(join_phase(&cleo).await, Some(JoinPhase::Pending));

        let checkpoint = recover(&ann, None).await;
        sim.sleep(10 * SECOND).await;
        confirm(&bob, fetch(&bob, checkpoint).await).await;
        let ann = sim.restart(&ann).await;
        for inviter in [&ann, &bob] {
            assert_eq!(inviter.invitations().await.unwrap(), []);
        }

        let dave = sim.join("dave", unused).await;
        sim.sleep(3 * MINUTE).await;
        for applicant in [&cleo, &dave] {
            assert_eq!(join_phase(applicant).await, Some(JoinPhase::Revoked));
        }
        for name in ["cleo", "dave"] {
            let invitation = invite(&ann, InvitedRole::Learner).await;
            sim.join(name, invitation).await.ready().await.unwrap();
        }
    });
}
