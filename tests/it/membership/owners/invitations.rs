//! Listing and revoking invitations, and the inviter's yes (M-61).

use super::*;

#[test]
fn revoked_invitation_admits_nobody_and_its_holder_is_told() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let by_id = invite(&ann, InvitedRole::Learner).await;
        sim.sleep(SECOND).await;
        let by_text = invite(&ann, InvitedRole::Voter).await;
        let listed = ann.invitations().await.unwrap();
        let listed: Vec<_> = listed
            .iter()
            .map(|it| (&it.id, it.role, it.includes_vote))
            .collect();
        assert_eq!(
            listed,
            [
                (&by_id.id, MemberRole::Learner, true),
                (&by_text.id, MemberRole::Voter, true)
            ]
        );

        ann.revoke_invitation(&by_id.id).await.unwrap();
        ann.revoke_invitation(&by_text).await.unwrap();
        assert_eq!(
            kind(ann.revoke_invitation(&by_id.id).await),
            ErrorKind::NotFound
        );
        assert_eq!(
            kind(ann.revoke_invitation("ibot1truncated").await),
            ErrorKind::InvalidArgument
        );
        let ann = sim.restart(&ann).await;
        assert_eq!(ann.invitations().await.unwrap(), []);

        let eve = sim.join("eve", by_id).await;
        let error = eve.ready().await.unwrap_err();
        assert!(error.hint.unwrap().contains("revoked"));
        assert_eq!(join_phase(&eve).await, Some(JoinPhase::Revoked));
        assert_eq!(ann.proposals().await.unwrap(), []);
        sim.stop(&eve).await;
    });
}

#[test]
fn revoking_makes_room_for_another_invitation() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let first = ann.invite().await.unwrap();
        for _ in 1..256 {
            ann.invite().await.unwrap();
        }
        assert_eq!(kind(ann.invite().await), ErrorKind::Busy);
        ann.revoke_invitation(first.id).await.unwrap();
        ann.invite().await.unwrap();
    });
}

#[test]
fn inviter_without_a_free_proposal_slot_is_warned() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        let is_warned = async |bot, role| {
            let warning = invite(bot, role).await.warning;
            warning.is_some_and(|text| text.contains("let another voter invite"))
        };
        for number in 1..=3 {
            assert!(!is_warned(&ann, InvitedRole::Learner).await);
            propose(&sim, &ann, removal(&cleo, None)).await;
            ann.withdraw(number).await.unwrap();
        }
        assert!(is_warned(&ann, InvitedRole::Learner).await);
        assert!(!is_warned(&ann, InvitedRole::Rejoin).await);
        assert!(!is_warned(&bob, InvitedRole::Learner).await);

        // The advice also works for an applicant that is already waiting.
        let dave = sim.join("dave", ann.invite().await.unwrap()).await;
        sim.sleep(MINUTE).await;
        assert_eq!(join_phase(&dave).await, Some(JoinPhase::Pending));
        let dave = sim.join("dave", bob.invite().await.unwrap()).await;
        sim.sleep(MINUTE).await;
        cleo.vote(4, Choice::Yes).await.unwrap();
        dave.ready().await.unwrap();
    });
}

#[test]
fn used_invitation_is_listed_until_the_decision_and_cannot_be_revoked() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let invitation = invite(&ann, InvitedRole::Learner).await;
        let cleo = sim.join("cleo", &invitation).await;
        sim.sleep(20 * SECOND).await;
        let listed = ann.invitations().await.unwrap();
        assert_eq!(
            listed[0].applicant.as_ref().map(|bot| bot.id),
            Some(cleo.id())
        );
        assert_eq!(
            kind(ann.revoke_invitation(invitation).await),
            ErrorKind::InvalidState
        );

        bob.vote(1, Choice::Yes).await.unwrap();
        cleo.ready().await.unwrap();
        assert_eq!(ann.invitations().await.unwrap(), []);
    });
}

#[test]
fn removed_member_does_not_return_with_a_spare_invitation() {
    // Under its own key or a new one, and under its own even with a later invitation.
    for (name, is_spare) in [("mallory", true), ("eve", true), ("mallory", false)] {
        Sim::run(1, async |sim| {
            let ann = sim.create("ann").await;
            let mut invitation = invite(&ann, InvitedRole::Learner).await;
            let mallory = admit(&sim, &ann, "mallory", InvitedRole::Learner).await;
            put(&ann, "tea", "hot").await;
            sim.settle().await;
            put(&mallory, "tea", "defaced").await;
            sim.settle().await;
            propose(&sim, &ann, removal(&mallory, CUTOFF_ALL)).await;
            assert!(!ann.invitations().await.unwrap()[0].includes_vote);
            if !is_spare {
                invitation = invite(&ann, InvitedRole::Learner).await;
            }

            let applicant = sim.join(name, invitation).await;
            sim.sleep(MINUTE).await;
            assert!(!is_member(&ann, &applicant).await);
            assert_eq!(get(&ann, "tea").await.as_deref(), Some("hot"));
            let proposal = only_proposal(&ann).await;
            assert_eq!(proposal.own_vote, None);
            let warnings = proposal.warnings.join(" ");
            for text in ["was removed by proposal 2", "would become valid"] {
                assert_eq!(warnings.contains(text), name == "mallory", "{warnings}");
            }

            ann.vote(proposal.number, Choice::Yes).await.unwrap();
            applicant.ready().await.unwrap();
        });
    }
}

#[test]
fn invitation_loses_its_vote_when_a_member_leaves_or_is_demoted() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        invite(&ann, InvitedRole::Learner).await;
        cleo.leave().await.unwrap();
        sim.sleep(10 * SECOND).await;
        let spare = ann.invitations().await.unwrap().remove(0);
        assert!(!spare.includes_vote);
        ann.revoke_invitation(spare.id).await.unwrap();

        invite(&ann, InvitedRole::Learner).await;
        assert!(ann.invitations().await.unwrap()[0].includes_vote);
        for voter in [&ann, &bob] {
            propose(&sim, voter, set_role(&bob, MemberRole::Learner)).await;
        }
        assert!(!ann.invitations().await.unwrap()[0].includes_vote);
    });
}

#[test]
fn removal_ends_the_join_requests_of_a_learner() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let mallory = admit(&sim, &ann, "mallory", InvitedRole::Learner).await;
        let eve = sim
            .join("eve", invite(&mallory, InvitedRole::Learner).await)
            .await;
        sim.sleep(20 * SECOND).await;
        assert_eq!(
            ann.request(api::ListJoinRequests::new())
                .await
                .unwrap()
                .len(),
            1
        );
        propose(&sim, &ann, removal(&mallory, None)).await;
        assert_eq!(ann.request(api::ListJoinRequests::new()).await.unwrap(), []);
        sim.stop(&eve).await;
    });
}
