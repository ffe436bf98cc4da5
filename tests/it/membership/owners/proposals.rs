//! Proposing what is already open (M-63), and cutoffs.

use super::*;

fn admission(name: &str) -> ProposedChange {
    ProposedChange::admit(
        Network::identity_of(9).id(),
        Some(MemberRole::Learner),
        name,
    )
}

#[test]
fn three_owners_who_each_propose_a_key_admit_it() {
    for is_simultaneous in [false, true] {
        Sim::run(1, async |sim| {
            sim.set_rules(api::Rules::fixed_threshold(100, 3));
            let bots = sim.community(["ann", "bob", "cleo"]).await;
            for (bot, name) in bots.iter().zip(["", "dan", "Dan's bot"]) {
                bot.propose(admission(name), name).detach();
                if !is_simultaneous {
                    sim.sleep(MINUTE).await;
                }
            }
            sim.sleep(MINUTE).await;
            bots[0].member(Network::identity_of(9).id()).await.unwrap();
            assert_eq!(bots[0].proposals().await.unwrap(), []);
            assert_eq!(bots[0].proposal(2).await.is_ok(), is_simultaneous);
        });
    }
}

#[test]
fn proposal_is_no_vote_for_a_taken_name_or_another_role() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        propose(&sim, &ann, admission("cleo")).await;
        assert_eq!(propose(&sim, &bob, admission("")).await.proposal, Some(2));
        let as_voter =
            ProposedChange::admit(Network::identity_of(9).id(), Some(MemberRole::Voter), "");
        assert_eq!(propose(&sim, &cleo, as_voter).await.proposal, Some(3));
        let proposals = ann.proposals().await.unwrap();
        assert_eq!(
            proposals.iter().map(|it| it.yes.len()).collect::<Vec<_>>(),
            [1, 1, 1]
        );
    });
}

#[test]
fn owners_who_each_approve_a_join_request_grant_at_most_a_learner() {
    for (invited, granted) in [
        (InvitedRole::Reader, MemberStatus::Reader),
        (InvitedRole::Voter, MemberStatus::Learner),
    ] {
        Sim::run(1, async |sim| {
            let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
            cleo.resign().await.unwrap();
            let guest = sim.join("guest", invite(&cleo, invited).await).await;
            sim.sleep(MINUTE).await;
            // The first proposal replaces the request, which the second owner no longer has.
            for voter in [&ann, &bob] {
                let approval = ProposedChange::admit(guest.id(), None, "");
                propose(&sim, voter, approval).await;
            }
            assert_eq!(ann.member("guest").await.unwrap().status, Some(granted));
        });
    }
}

#[test]
fn default_cutoffs_are_not_compared_but_others_are() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo, dan] = sim.community(["ann", "bob", "cleo", "dan"]).await;
        propose(&sim, &ann, removal(&dan, CUTOFF_ALL)).await;
        assert_eq!(
            propose(&sim, &bob, removal(&dan, None)).await.proposal,
            Some(2)
        );
        assert_eq!(
            kind(bob.propose(removal(&dan, None), "").await),
            ErrorKind::InvalidState
        );
        let earlier = UnixMillis(cleo.now().await.unwrap().wall.0 - 180_000);
        assert_eq!(
            propose(&sim, &cleo, removal(&dan, Some(earlier)))
                .await
                .proposal,
            Some(3)
        );
        sim.sleep(20 * MINUTE).await;
        for voter in [&ann, &cleo] {
            assert_eq!(
                propose(&sim, voter, removal(&dan, None)).await.proposal,
                Some(2)
            );
        }
        assert!(!is_member(&ann, &dan).await);
        // A late owner's command must not move the cutoff.
        assert_eq!(
            kind(bob.propose(removal(&dan, None), "").await),
            ErrorKind::InvalidState
        );
    });
}

#[test]
fn two_owners_who_give_the_same_command_agree_and_only_the_cutoff_now_voids_writes() {
    for change in [removal, restriction] {
        for (is_now, karma, tea) in [(false, 101, None), (true, 100, Some("hot"))] {
            Sim::run(1, async |sim| {
                let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
                let command = async |owner: &Bot| {
                    let cutoff = cutoff_now(&sim, owner).await.filter(|_| is_now);
                    propose(&sim, owner, change(&cleo, cutoff)).await.proposal
                };
                put(&ann, "tea", "hot").await;
                cleo.counter("karma").add("rust", 100).await.unwrap();
                sim.settle().await;
                assert_eq!(command(&ann).await, Some(1));

                sim.fast_forward(6 * DAY).await;
                cleo.counter("karma").add("rust", 1).await.unwrap();
                cleo.map::<String>("facts").delete("tea").await.unwrap();
                sim.settle().await;
                assert_eq!(command(&bob).await, Some(1));

                assert_eq!(ann.proposals().await.unwrap(), []);
                assert_eq!(ann.counter("karma").get("rust").await, Ok(karma));
                assert_eq!(get(&ann, "tea").await.as_deref(), tea);
            });
        }
    }
}

#[test]
fn plain_demotion_is_no_vote_for_the_cutoff_now() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        propose(&sim, &ann, restriction(&cleo, cutoff_now(&sim, &ann).await)).await;
        let receipt = propose(&sim, &bob, restriction(&cleo, None)).await;
        assert_eq!(receipt.proposal, Some(2));
    });
}

#[test]
fn removal_of_a_reader_does_not_keep_a_cutoff_in_the_future() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        for voter in [&ann, &bob] {
            propose(&sim, voter, restriction(&cleo, None)).await;
        }

        let cutoff_at = ann.now().await.unwrap().wall;
        propose(&sim, &ann, removal(&cleo, None)).await;
        let change = only_proposal(&bob).await.change;
        assert!(
            matches!(change, api::ProposalSubject::Remove { cutoff_at: it, .. } if it == cutoff_at)
        );
    });
}

#[test]
fn member_does_not_collect_the_votes_for_its_own_removal() {
    Sim::run(1, async |sim| {
        let [ann, bob, _, dan] = sim.community(["ann", "bob", "cleo", "dan"]).await;
        let removal_now = async || removal(&dan, cutoff_now(&sim, &ann).await);
        propose(&sim, &dan, removal_now().await).await;
        let receipt = propose(&sim, &ann, removal_now().await).await;
        assert_eq!(receipt.proposal, Some(2));

        let change = removal_now().await;
        let warnings = bob.request(api::CheckProposal::new(change)).await.unwrap();
        assert!(warnings[0].contains("vote on proposal 2"), "{warnings:?}");
    });
}

#[test]
fn removed_member_changes_nothing_with_a_write_that_is_dated_ahead() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let mallory = admit(&sim, &ann, "mallory", InvitedRole::Learner).await;
        sim.set_clock_offset(&mallory, (6 * DAY).as_millis() as i64);
        put(&mallory, "download", "evil.example").await;
        sim.sleep(MINUTE).await;
        propose(&sim, &ann, removal(&mallory, None)).await;
        sim.crash(&mallory);

        put(&ann, "download", "good.example").await;
        sim.fast_forward(7 * DAY).await;
        sim.sleep(MINUTE).await;
        assert_eq!(get(&ann, "download").await.as_deref(), Some("good.example"));
    });
}

#[test]
fn departure_that_waits_for_the_quorum_keeps_earlier_writes_and_refuses_later_ones() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, &ann, "bob", InvitedRole::Learner).await;
        let cleo = admit(&sim, &ann, "cleo", InvitedRole::Learner).await;
        sim.stop(&ann).await;
        put(&bob, "tea", "hot").await;
        assert!(bob.leave().await.unwrap().pending.is_some());
        sim.sleep(5 * MINUTE).await;
        let refusal = bob.map("facts").put("tea", &"cold").await.unwrap_err();
        assert_eq!(refusal.kind, interbot::api::ErrorKind::PermissionDenied);
        sim.sleep(MINUTE).await;

        sim.restart(&ann).await;
        sim.sleep(2 * MINUTE).await;
        assert!(!is_member(&cleo, &bob).await);
        assert_eq!(get(&cleo, "tea").await.as_deref(), Some("hot"));
    });
}

#[test]
fn member_that_returns_as_a_reader_gets_a_cutoff_from_a_demotion() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let bob = admit(&sim, &ann, "bob", InvitedRole::Learner).await;
        put(&bob, "tea", "hot").await;
        sim.settle().await;
        bob.leave().await.unwrap();
        sim.sleep(MINUTE).await;

        let admission = ProposedChange::admit(bob.id(), Some(MemberRole::Reader), "");
        let message = propose(&sim, &ann, admission).await.message;
        assert!(message.contains("without a cutoff"), "{message}");
        let demotion = set_role(&bob, MemberRole::Reader);
        let message = propose(&sim, &ann, demotion).await.message;
        assert!(message.contains("that it writes until"), "{message}");
        assert_eq!(get(&ann, "tea").await.as_deref(), Some("hot"));
    });
}

#[test]
fn cutoff_keeps_the_increments_of_shards_that_are_not_touched_after_it() {
    // JavaScript's largest exact integer means "no cutoff".
    let none = Some(UnixMillis((1 << 53) - 1));
    for (is_now, total, during_vote) in [(true, 100, None), (false, 101, Some("written"))] {
        Sim::run(1, async |sim| {
            let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
            for _ in 0..100 {
                cleo.counter("karma").add("rust", 1).await.unwrap();
            }
            sim.settle().await;
            let now = cutoff_now(&sim, &ann).await;
            let cutoff = if is_now { now } else { none };
            propose(&sim, &ann, removal(&cleo, cutoff)).await;
            // The next run has a shard of its own.
            let cleo = sim.restart(&cleo).await;
            cleo.counter("karma").add("rust", 1).await.unwrap();
            put(&cleo, "during the vote", "written").await;
            sim.settle().await;
            propose(&sim, &bob, removal(&cleo, cutoff)).await;

            assert!(!is_member(&ann, &cleo).await);
            assert_eq!(ann.counter("karma").get("rust").await, Ok(total));
            assert_eq!(get(&ann, "during the vote").await.as_deref(), during_vote);
        });
    }
}

fn rename(member: &str) -> ProposedChange {
    ProposedChange::rename(member, format!("new {member}"))
}

#[test]
fn demotion_warns_that_it_would_end_an_open_removal_and_rename_does_not_end_it() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        propose(&sim, &ann, removal(&cleo, None)).await;
        let change = set_role(&cleo, MemberRole::Learner);
        let warnings = bob.request(api::CheckProposal::new(change)).await.unwrap();
        assert!(warnings[0].contains("ends proposal 1"), "{warnings:?}");

        propose(&sim, &cleo, rename("cleo")).await;
        assert_eq!(bob.proposal(2).await.unwrap().warnings, [""; 0]);
        propose(&sim, &bob, rename("cleo")).await;
        assert_eq!(ann.member(cleo.id()).await.unwrap().name, "new cleo");
        bob.vote(1, Choice::Yes).await.unwrap();
        sim.sleep(MINUTE).await;
        assert!(!is_member(&ann, &cleo).await);
    });
}

#[test]
fn open_rename_ends_when_its_subject_leaves() {
    Sim::run(1, async |sim| {
        let [ann, bob, _, dan] = sim.community(["ann", "bob", "cleo", "dan"]).await;
        for voter in [&ann, &bob] {
            propose(&sim, voter, rename("dan")).await;
        }
        dan.leave().await.unwrap();
        sim.sleep(MINUTE).await;
        let ended = ann.proposal(1).await.unwrap();
        assert_eq!(ended.outcome, Some(api::ProposalOutcome::Superseded));
        assert!(ended.explanation.unwrap().contains("left"));
    });
}

#[test]
fn amendment_names_the_proposals_that_it_ends() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        sim.stop(&cleo).await;
        let dan = sim.join("dan", invite(&ann, InvitedRole::Learner).await);
        let dan = dan.await;
        sim.sleep(MINUTE).await;

        let amendment = ProposedChange::amend(api::Rules::fixed_threshold(100, 3));
        let check = api::CheckProposal::new(amendment.clone());
        for told in [
            bob.request(check).await.unwrap().concat(),
            propose(&sim, &bob, amendment).await.message,
            ann.proposal(2).await.unwrap().warnings.concat(),
            ann.vote(2, Choice::Yes).await.unwrap().message,
        ] {
            assert!(told.contains("ends proposal 1, to admit"), "{told}");
            assert!(!told.contains("ends proposal 2"), "{told}");
        }

        sim.sleep(MINUTE).await;
        let cause = ann.proposal(1).await.unwrap().explanation.unwrap();
        assert!(
            cause.contains("proposal 2 has changed the rules"),
            "{cause}"
        );
        let told = dan.status().await.unwrap().joining.unwrap().message;
        assert!(told.contains("change of the rules"), "{told}");
    });
}

#[test]
fn proposers_vote_counts_when_the_request_returns() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
        sim.stop(&cleo).await;
        let receipt = ann.propose(admission("dan"), "").await.unwrap();
        assert_eq!((receipt.proposal, receipt.pending), (Some(1), None));
        assert_eq!(only_proposal(&ann).await.yes.len(), 1);

        sim.stop(&ann).await;
        sim.restart(&cleo).await;
        sim.sleep(MINUTE).await;
        assert_eq!(only_proposal(&bob).await.yes.len(), 1);
    });
}

#[test]
fn pending_proposal_ends_only_when_its_vote_counts_also_after_a_restart() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        sim.stop(&bob).await;
        let receipt = ann.propose(admission("dan"), "").await.unwrap();
        sim.stop(&ann).await;

        let ann = sim.restart(&ann).await;
        let mut events = ann.events();
        sim.restart(&bob).await;
        let ended = loop {
            if let Some(Ok(Event::SubmissionEnded {
                submission,
                proposal,
                ..
            })) = events.next().await
            {
                break (Some(submission), proposal);
            }
        };
        assert_eq!(ended, (receipt.pending, Some(1)));
        assert_eq!(only_proposal(&ann).await.yes.len(), 1);
    });
}

#[test]
fn rename_by_a_bot_that_has_missed_a_departure_is_no_vote_for_a_readmission() {
    Sim::run(1, async |sim| {
        let [ann, bob, cleo, dan] = sim.community(["ann", "bob", "cleo", "dan"]).await;
        sim.partition([&ann], [&bob, &cleo, &dan]);
        dan.leave().await.unwrap();
        assert!(propose(&sim, &ann, rename("dan")).await.pending.is_some());
        sim.heal();
        sim.sleep(10 * MINUTE).await;
        // A signed proposal cannot be taken back, but the voters see what it would do now.
        let proposal = only_proposal(&bob).await;
        assert_eq!(proposal.yes, []);
        assert!(proposal.summary.starts_with("admit"), "{proposal:?}");
    });
}

#[test]
fn last_slot_is_kept_for_a_removal_or_restriction() {
    for is_removal in [true, false] {
        Sim::run(1, async |sim| {
            let [ann, bob, cleo] = sim.community(["ann", "bob", "cleo"]).await;
            for number in 1..=3 {
                propose(&sim, &ann, rename("bob")).await;
                ann.withdraw(number).await.unwrap();
            }
            assert_eq!(kind(ann.propose(admission(""), "").await), ErrorKind::Busy);
            // An applicant does not take the slot either.
            let invitation = invite(&ann, InvitedRole::Learner).await;
            let warning = invitation.warning.clone().unwrap();
            assert!(warning.contains("limit of 3 proposals"), "{warning}");
            let applicant = sim.join("dan", invitation).await;
            sim.sleep(MINUTE).await;
            assert_eq!(join_phase(&applicant).await, Some(JoinPhase::Pending));

            let sanction = match is_removal {
                true => removal(&cleo, None),
                false => set_role(&cleo, MemberRole::Reader),
            };
            assert_eq!(propose(&sim, &ann, sanction).await.proposal, Some(4));
            assert_eq!(
                kind(ann.propose(removal(&bob, None), "").await),
                ErrorKind::Busy
            );
            sim.stop(&applicant).await;
        });
    }
}
