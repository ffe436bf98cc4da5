//! Readers (M-64), the default role, and the warning about two voters.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use super::*;

#[test]
fn invitation_makes_a_learner_by_default() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = sim.join("bob", ann.invite().await.unwrap()).await;
        bob.ready().await.unwrap();
        assert_eq!(
            bob.status().await.unwrap().status,
            Some(MemberStatus::Learner)
        );
    });
}

#[test]
fn reader_receives_everything_and_is_refused_every_write() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        put(&ann, "tea", "hot").await;
        let rita = admit(&sim, &ann, "rita", InvitedRole::Reader).await;
        assert_eq!(get(&rita, "tea").await.as_deref(), Some("hot"));
        let mut posts = rita.topic::<u8>("news").subscribe();
        sim.sleep(SECOND).await;
        ann.topic::<u8>("news").publish(&1).await.unwrap();
        assert_eq!(posts.next().await.unwrap().unwrap().body, 1);

        let facts = rita.map::<String>("facts");
        for error in [
            facts.put("tea", &String::new()).await.err(),
            facts.delete("tea").await.err(),
            rita.counter("karma").add("rust", 1).await.err(),
            rita.topic::<u8>("news").publish(&2).await.err(),
            rita.send("ann", "hello").await.err(),
            rita.claim("tasks", "one", MINUTE).await.err(),
            rita.invite().await.err(),
        ] {
            let error = error.expect("the request fails");
            assert_eq!(error.kind, ErrorKind::PermissionDenied);
            assert!(error.message.contains("is a reader"), "{error}");
        }
        // This kind admits nobody.
        invite(&rita, InvitedRole::Rejoin).await;
        let outcome = ann.claim("tasks", "one", MINUTE).await.unwrap();
        assert!(outcome.won().is_some());
    });
}

#[test]
fn reader_receives_any_number_of_direct_messages_without_writing() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let rita = admit(&sim, &ann, "rita", InvitedRole::Reader).await;
        for number in 0..150 {
            ann.send("rita", &number).await.unwrap();
        }
        sim.settle().await;
        let mut inbox = rita.inbox::<u32>();
        for number in 0..150 {
            let message = inbox.next().await.unwrap().unwrap();
            assert_eq!(message.body, number);
            rita.acknowledge(&message).await.unwrap();
        }
        sim.settle().await;
        assert_eq!(rita.status().await.unwrap().data.entries, 150);
    });
}

#[test]
fn reader_calls_only_the_commands_that_allow_it() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let rita = admit(&sim, &ann, "rita", InvitedRole::Reader).await;
        serve(&ann, OP).await;
        assert_eq!(
            kind(rita.call(OP, ()).on(ann.id()).await),
            ErrorKind::PermissionDenied
        );
        for command in [OP.allow_readers(), OP.allow(["rita"])] {
            serve(&ann, command).await;
            rita.call(OP, ()).on(ann.id()).await.unwrap();
        }
    });
}

#[test]
fn command_that_a_reader_has_registered_runs_only_after_its_promotion() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, &ann, "bob", InvitedRole::Learner).await;
        let rita = admit(&sim, &ann, "rita", InvitedRole::Reader).await;
        let runs = Arc::new(AtomicU32::new(0));
        let counter = runs.clone();
        let handler = move |_, ()| {
            counter.fetch_add(1, Ordering::Relaxed);
            async { Ok(()) }
        };
        rita.register(OP, handler).await.unwrap();
        serve(&bob, OP).await;
        sim.settle().await;

        // A call to all members reaches the reader too.
        assert_eq!(ann.member("rita").await.unwrap().commands, []);
        assert_eq!(ann.call_all(OP, ()).await.unwrap().len(), 1);
        sim.settle().await;
        assert_eq!(runs.load(Ordering::Relaxed), 0);

        propose(&sim, &ann, set_role(&rita, MemberRole::Learner)).await;
        sim.settle().await;
        assert_eq!(ann.call_all(OP, ()).await.unwrap().len(), 2);
        assert_eq!(runs.load(Ordering::Relaxed), 1);
    });
}

#[test]
fn demotion_voids_later_writes_and_commands_until_a_promotion() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        serve(&cleo, OP).await;
        put(&cleo, "before", "kept").await;
        sim.settle().await;
        ann.call(OP, ()).await.unwrap();
        let demotion = restriction(&cleo, cutoff_now(&sim, &ann).await);
        propose(&sim, &ann, demotion.clone()).await;
        put(&cleo, "during", "void").await;
        propose(&sim, &bob, demotion).await;
        for bot in [&ann, &cleo] {
            assert_eq!(get(bot, "before").await.as_deref(), Some("kept"));
            assert_eq!(get(bot, "during").await, None);
        }
        assert_eq!(ann.member("cleo").await.unwrap().commands, []);
        assert_eq!(kind(ann.call(OP, ()).await), ErrorKind::UnknownCommand);
        assert_eq!(
            kind(ann.call(OP, ()).on(cleo.id()).await),
            ErrorKind::UnknownCommand
        );

        propose(&sim, &ann, set_role(&cleo, MemberRole::Learner)).await;
        assert!(only_proposal(&bob).await.warnings[0].contains("would become valid"));
        propose(&sim, &bob, set_role(&cleo, MemberRole::Learner)).await;
        sim.settle().await;
        assert_eq!(get(&ann, "during").await.as_deref(), Some("void"));
        ann.call(OP, ()).await.unwrap();
    });
}

#[test]
fn owner_is_warned_before_the_community_gets_exactly_two_voters() {
    let is_warning = |text: &String| text.contains("exactly two voters");
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, &ann, "bob", InvitedRole::Learner).await;
        let cleo = admit(&sim, &ann, "cleo", InvitedRole::Learner).await;
        let invitation_warns = async |role| invite(&ann, role).await.warning.iter().any(is_warning);
        let proposal_warns = async |change| {
            let warnings = ann.request(api::CheckProposal::new(change)).await.unwrap();
            warnings.iter().any(is_warning)
        };
        assert!(invitation_warns(InvitedRole::Voter).await);
        assert!(!invitation_warns(InvitedRole::Learner).await);
        assert!(proposal_warns(set_role(&bob, MemberRole::Voter)).await);

        propose(&sim, &ann, set_role(&bob, MemberRole::Voter)).await;
        assert!(!invitation_warns(InvitedRole::Voter).await);
        assert!(!proposal_warns(set_role(&cleo, MemberRole::Voter)).await);
        assert!(!proposal_warns(removal(&cleo, None)).await);

        for voter in [&ann, &bob] {
            propose(&sim, voter, set_role(&cleo, MemberRole::Voter)).await;
        }
        propose(&sim, &ann, removal(&cleo, None)).await;
        assert!(only_proposal(&bob).await.warnings.iter().any(is_warning));
    });
}
