//! Names that are taken, and permissions that are granted by name (M-62).

use super::*;

#[test]
fn newcomer_does_not_inherit_the_name_or_permissions_of_a_former_member() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, &ann, "bob", InvitedRole::Learner).await;
        serve(&ann, OP.allow(["bob"])).await;
        bob.call(OP, ()).on(ann.id()).await.unwrap();
        bob.leave().await.unwrap();

        let eve = admit(&sim, &ann, "BOB", InvitedRole::Learner).await;
        assert_eq!(ann.member(eve.id()).await.unwrap().name, "");
        assert!(ann.proposal(2).await.unwrap().reason.contains("\"BOB\""));
        assert_eq!(
            kind(eve.call(OP, ()).on(ann.id()).await),
            ErrorKind::PermissionDenied
        );
        assert_eq!(
            kind(ann.send("bob", "the channel key").await),
            ErrorKind::NotFound
        );
    });
}

#[test]
fn grant_stays_with_its_key_when_the_owners_give_the_name_to_another() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, &ann, "bob", InvitedRole::Learner).await;
        serve(&ann, OP.allow(["bob"])).await;
        bob.leave().await.unwrap();

        let admission = ProposedChange::admit(
            Network::identity_of(2).id(),
            Some(MemberRole::Learner),
            "Bob",
        );
        let change = admission.clone();
        let warnings = ann.request(api::CheckProposal::new(change)).await.unwrap();
        assert!(warnings[0].contains("that of another bot"), "{warnings:?}");
        assert!(
            propose(&sim, &ann, admission)
                .await
                .message
                .contains(&warnings[0])
        );
        let eve = admit(&sim, &ann, "eve", InvitedRole::Rejoin).await;
        assert_eq!(ann.member("bob").await.unwrap().id, eve.id());

        let ann = sim.restart(&ann).await;
        let mut events = ann.events();
        serve(&ann, OP.allow(["bob"])).await;
        let warning = next_warning(&sim, &mut events, WarningKind::AllowList).await;
        assert!(warning.contains("still stands for"), "{warning}");
        sim.settle().await;
        assert_eq!(
            kind(eve.call(OP, ()).on(ann.id()).await),
            ErrorKind::PermissionDenied
        );
    });
}

#[test]
fn name_is_looked_up_at_the_admission_and_grants_nothing_to_a_later_member() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = sim
            .join("bob", invite(&ann, InvitedRole::Learner).await)
            .await;
        let mut events = bob.events();
        serve(&bob, OP.allow(["ann", "eve"])).await;
        let warning = next_warning(&sim, &mut events, WarningKind::AllowList).await;
        assert!(warning.contains("\"eve\""), "{warning}");

        let eve = admit(&sim, &ann, "eve", InvitedRole::Learner).await;
        let bob = sim.restart(&bob).await;
        serve(&bob, OP.allow(["ann", "eve"])).await;
        sim.settle().await;
        ann.call(OP, ()).on(bob.id()).await.unwrap();
        assert_eq!(
            kind(eve.call(OP, ()).on(bob.id()).await),
            ErrorKind::PermissionDenied
        );
    });
}

#[test]
fn taken_name_in_a_join_request_is_not_proposed() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, &ann, "bob", InvitedRole::Learner).await;
        let eve = sim
            .join("ANN", invite(&bob, InvitedRole::Learner).await)
            .await;
        sim.sleep(20 * SECOND).await;
        let admission = ProposedChange::admit(eve.id(), Some(MemberRole::Learner), "");
        propose(&sim, &ann, admission).await;
        assert_eq!(ann.member(eve.id()).await.unwrap().name, "");
        assert_eq!(ann.member("ann").await.unwrap().id, ann.id());
    });
}

#[test]
fn only_one_of_two_simultaneous_applicants_gets_a_name() {
    Sim::run(1, async |sim| {
        let [ann, _] = sim.community(["ann", "bob"]).await;
        let first = invite(&ann, InvitedRole::Learner).await;
        let second = invite(&ann, InvitedRole::Learner).await;
        let applicants = [sim.join("eve", first).await, sim.join("EVE", second).await];
        sim.sleep(20 * SECOND).await;
        let proposals = ann.proposals().await.unwrap();
        let is_named = |it: &api::Proposal| it.summary.to_lowercase().contains("\"eve\"");
        assert_eq!(
            proposals.iter().map(is_named).collect::<Vec<_>>(),
            [true, false]
        );
        for applicant in &applicants {
            sim.stop(applicant).await;
        }
    });
}
