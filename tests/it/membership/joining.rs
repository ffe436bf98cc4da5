//! The way in: an invitation, a history that is checked, a question, and membership.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use interbot::node::RestoreError;
use interbot::protocol::join::InviteWishError;
use interbot::protocol::ledger::{Ask, Journal, Vote, WishError};
use interbot::{CloseCode, CloseReason, Config, Event, Invitation, JoinState, Node, StorageItem};

use crate::membership::{Town, id, identity};

/// Longer than a window and everything that follows it.
const ROUND: u64 = 400;

fn joins(town: &mut Town, at: usize) {
    let everybody: Vec<usize> = (0..town.bots.len()).collect();
    let is_in = |town: &mut Town| everybody.iter().all(|other| town.is_member(*other, at));
    assert!(town.run_until(ROUND, is_in), "{:?}", town.states(at));
    assert_eq!(town.states(at).last(), Some(&JoinState::Member));
}

#[test]
fn invited_bot_syncs_ledger_and_is_admitted() {
    let mut town = Town::found(4);
    let invitation = town.invite(0);
    let newcomer = town.invited(&invitation);
    town.run(5);
    let names: Vec<&str> = town.states(newcomer).iter().map(JoinState::name).collect();
    assert_eq!(names, ["dialling", "reading", "asked"]);
    // Nobody hears it yet, and it is asked nothing.
    town.do_at(newcomer, |node, now| {
        node.publish(now, b"too early").expect("it may say so")
    });
    assert!(town.questions(newcomer).is_empty() && (0..4).all(|at| !town.heard(at, b"too early")));
    town.everybody_answers(Vote::Yes);
    joins(&mut town, newcomer);
    assert_eq!(town.node(newcomer).join_state(), None);
    town.run(5);
    town.do_at(newcomer, |node, now| {
        node.publish(now, b"hello").expect("a member posts")
    });
    assert!((0..4).all(|at| town.heard(at, b"hello")));
    // It is asked like everybody, and its answer counts after a week.
    town.bots.iter_mut().for_each(|bot| bot.habit = None);
    town.amend(1, 2);
    town.run(2);
    let question = town.questions(newcomer)[0];
    town.do_at(newcomer, |node, now| node.vote(now, question, Vote::Yes))
        .expect("a member answers");
    town.run(2);
    assert!(!town.voted(newcomer, question, Vote::Yes));
    let votes = |town: &mut Town| {
        town.node(0)
            .ledger()
            .is_some_and(|ledger| ledger.state().is_voter(&id(newcomer)))
    };
    assert!(town.run_until(2 * 168, votes));
}

#[test]
fn sole_founder_admits_three_applicants_in_turn() {
    let mut town = Town::found(1);
    for _ in 0..3 {
        let invitation = town.invite(0);
        town.invited(&invitation);
    }
    let everybody = |town: &mut Town| (0..4).all(|at| (0..4).all(|who| town.is_member(at, who)));
    assert!(
        town.run_until(60, everybody),
        "the founder's own yes decides"
    );
    let voters = |town: &mut Town| {
        town.node(0)
            .ledger()
            .map_or(0, |ledger| ledger.state().voters().len())
    };
    assert_eq!(voters(&mut town), 1);
    assert!(town.run_until(2 * 168, |town| voters(town) == 4));
}

#[test]
fn words_that_cannot_be_read_are_left_out_and_keep_nobody_out() {
    let cut = "ü".repeat(1023);
    for (words, expected) in [
        (
            [b"a", "ü".repeat(2000).as_bytes()].concat(),
            format!("a{cut}"),
        ),
        (b"I am \xff".to_vec(), "I am ".to_string()),
    ] {
        let mut town = Town::found(4);
        let (invitation, wall) = (town.invite(0), town.wall());
        let newcomer = town.start(Config::from_invitation(invitation, words.clone(), wall));
        town.run(5);
        let ledger = town.node(1).ledger().expect("a ledger");
        let Ask::Admit(application) = ledger.questions()[0].ask.clone() else {
            panic!("an application")
        };
        assert_eq!(
            (application.key, application.text),
            (id(newcomer), expected.into())
        );
        // A member is told.
        let asked = town.do_at(0, |node, now| {
            node.propose(now, Ask::Remove(id(1)), words.clone())
        });
        assert_eq!(asked, Err(WishError::Text(words.len())));
    }
}

#[test]
fn an_invitation_is_good_once_and_who_comes_second_is_shown_to_the_owner() {
    let mut town = Town::found(4);
    town.everybody_says(Vote::Yes);
    let invitation = town.invite(1);
    let first = town.invited(&invitation);
    joins(&mut town, first);
    let second = town.invited(&invitation);
    town.run(3);
    assert_eq!(
        town.states(second).last(),
        Some(&JoinState::WaitsForSponsor)
    );
    let words = |event: &Event| matches!(event, Event::JoinRequested { applicant, reason: words } if *applicant == id(second) && **words == *b"let me in");
    assert_eq!(
        town.bots[1]
            .events
            .iter()
            .filter(|event| words(event))
            .count(),
        1
    );
    town.do_at(1, |node, now| {
        node.sponsor(now, id(second), &b"I know it"[..])
    })
    .expect("it waits");
    joins(&mut town, second);
    // Nobody else waits.
    let nobody = town.do_at(1, |node, now| node.sponsor(now, id(second), &b""[..]));
    assert_eq!(nobody, Err(WishError::NoSuchApplicant(id(second))));
}

#[test]
fn whoever_comes_back_with_a_fresh_line_is_not_told_that_it_waits() {
    let mut town = Town::found(4);
    town.everybody_says(Vote::Yes);
    let used = town.invite(1);
    let first = town.invited(&used);
    joins(&mut town, first);
    let second = town.invited(&used);
    town.run(3);
    assert_eq!(
        town.states(second).last(),
        Some(&JoinState::WaitsForSponsor)
    );
    let (fresh, wall) = (town.invite(1), town.wall());
    town.crash(second);
    town.bots[second].events.clear();
    town.restart_with(
        second,
        Config::from_invitation(fresh, &b"let me in"[..], wall),
    );
    joins(&mut town, second);
    assert!(
        !town.states(second).contains(&JoinState::WaitsForSponsor),
        "{:?}",
        town.states(second)
    );
}

#[test]
fn whoever_waits_behind_its_inviters_question_is_asked_for_once_that_is_withdrawn() {
    let mut town = Town::found(4);
    town.do_at(0, |node, now| {
        node.propose(now, Ask::Remove(id(3)), &b""[..])
    })
    .expect("a member asks");
    let invitation = town.invite(0);
    let newcomer = town.invited(&invitation);
    town.run(5);
    assert_eq!(
        town.states(newcomer).last(),
        Some(&JoinState::WaitsForSponsor)
    );
    town.do_at(0, |node, now| node.withdraw_proposal(now))
        .expect("it is open");
    town.run(5);
    assert!(
        matches!(town.states(newcomer).last(), Some(JoinState::Asked { .. })),
        "{:?}",
        town.states(newcomer)
    );
}

#[test]
fn whom_the_owner_declines_hears_it_and_is_not_shown_again() {
    let mut town = Town::found(4);
    town.everybody_says(Vote::Yes);
    let invitation = town.invite(1);
    town.invited(&invitation);
    let second = town.invited(&invitation);
    town.run(3);
    town.do_at(1, |node, now| node.decline_applicant(now, id(second)));
    town.run(30);
    assert_eq!(town.states(second).last(), Some(&JoinState::Declined));
    assert_eq!(town.node(second).links().count(), 0, "it gave up");
    let shown = |event: &Event| matches!(event, Event::JoinRequested { applicant, .. } if *applicant == id(second));
    assert_eq!(
        town.bots[1]
            .events
            .iter()
            .filter(|event| shown(event))
            .count(),
        1
    );
    // The owner thinks again, and invites it.
    let (invitation, wall) = (town.invite(1), town.wall());
    town.restart_with(
        second,
        Config::from_invitation(invitation, &b"let me in"[..], wall),
    );
    joins(&mut town, second);
}

#[test]
fn those_who_applied_and_left_keep_no_later_one_from_the_owner() {
    let mut town = Town::found(4);
    let invitation = town.invite(1);
    town.invited(&invitation);
    town.run(3);
    let shown = |town: &Town, who| {
        let is_told = |event: &&Event| matches!(event, Event::JoinRequested { applicant, .. } if *applicant == id(who));
        town.bots[1].events.iter().filter(is_told).count()
    };
    for _ in 0..8 {
        let squatter = town.invited(&invitation);
        town.run(1);
        assert_eq!(shown(&town, squatter), 1);
        town.crash(squatter);
    }
    // As long as they may come back, whoever comes next waits unseen.
    let early = town.invited(&invitation);
    town.run(2);
    assert_eq!(
        (shown(&town, early), town.node(1).applicants().count()),
        (0, 8)
    );
    town.crash(early);
    town.run(15);
    let late = town.invited(&invitation);
    town.run(3);
    assert_eq!(
        (shown(&town, late), town.node(1).applicants().count()),
        (1, 8)
    );
}

#[test]
fn a_bot_that_the_members_refuse_is_told_the_outcome_and_may_be_invited_again() {
    let mut town = Town::found(4);
    town.everybody_says(Vote::No);
    let invitation = town.invite(2);
    let newcomer = town.invited(&invitation);
    let is_over =
        |town: &mut Town| matches!(town.states(newcomer).last(), Some(JoinState::Refused));
    assert!(
        town.run_until(ROUND, is_over),
        "{:?}",
        town.states(newcomer)
    );
    town.run(30);
    assert_eq!(
        town.node(newcomer).links().count(),
        0,
        "it does not come again by itself"
    );
    let again = town.invite(2);
    let wall = town.wall();
    town.crash(newcomer);
    town.everybody_says(Vote::Yes);
    town.restart_with(
        newcomer,
        Config::from_invitation(again, &b"I am nicer now"[..], wall),
    );
    joins(&mut town, newcomer);
}

#[test]
fn an_invitation_brings_back_whom_the_members_removed_while_it_was_off() {
    let mut town = Town::found(4);
    town.crash(3);
    town.everybody_says(Vote::Yes);
    town.do_at(0, |node, now| {
        node.propose(now, Ask::Remove(id(3)), &b""[..])
    })
    .expect("a member asks");
    assert!(town.run_until(ROUND, |town| (0..3).all(|at| !town.is_member(at, 3))));
    let (invitation, wall) = (town.invite(0), town.wall());
    town.restart_with(
        3,
        Config::from_invitation(invitation.clone(), &b"I am back"[..], wall),
    );
    joins(&mut town, 3);
    // The same one again is nothing new; another one is followed, and finds a member.
    let others = [
        (invitation, vec![]),
        (town.invite(1), vec!["dialling", "member"]),
    ];
    for (invitation, states) in others {
        town.crash(3);
        town.bots[3].events.clear();
        let wall = town.wall();
        town.restart_with(3, Config::from_invitation(invitation, &b""[..], wall));
        town.run(5);
        let names: Vec<&str> = town.states(3).iter().map(JoinState::name).collect();
        assert_eq!(names, states);
        assert!(town.is_member(3, 3) && town.node(3).join_state().is_none());
    }
}

#[test]
fn an_applicant_and_its_sponsor_may_die_at_any_time() {
    let mut town = Town::found(4);
    town.everybody_says(Vote::Yes);
    let invitation = town.invite(0);
    let newcomer = town.invited(&invitation);
    for step in 0..6 {
        town.run(step);
        let dies = if step % 2 == 0 { newcomer } else { 0 };
        town.crash(dies);
        town.run(20);
        town.restart(dies);
        for at in 1..4 {
            if town.node(at).links().all(|link| link.peer != Some(id(0))) {
                town.dial(at, 0);
            }
        }
    }
    joins(&mut town, newcomer);
}

#[test]
fn a_story_without_the_checkpoint_is_not_believed() {
    let mut town = Town::found(4);
    let other = {
        let mut other = Town::found(4);
        other.everybody_says(Vote::Yes);
        other.amend(1, 2);
        assert!(other.run_until(ROUND, |town| town.height(0) == 1));
        other.invite(0)
    };
    // The same founding, so that only the checkpoint tells the two apart.
    town.everybody_says(Vote::Yes);
    town.amend(1, 1);
    assert!(town.run_until(ROUND, |town| town.height(0) == 1));
    let newcomer = town.invited(&other);
    town.run(5);
    assert_eq!(town.states(newcomer).last(), Some(&JoinState::OtherHistory));
    assert_eq!(town.node(newcomer).links().count(), 0);
}

#[test]
fn invitations_are_made_by_members_only_and_end() {
    let mut town = Town::found(4);
    let invitation = town.invite(0);
    let newcomer = town.invited(&invitation);
    town.run(2);
    let refused = town.do_at(newcomer, |node, now| {
        node.invite(now, "x:1", None, Duration::from_secs(60))
            .map(|_| ())
    });
    assert_eq!(refused, Err(InviteWishError::NotAMember));
    let short = town.do_at(1, |node, now| {
        node.invite(now, "bot1.example:7000", None, Duration::from_secs(60))
    });
    let short: Invitation = short.expect("a member invites");
    town.run(150);
    let late = town.invited(&short);
    town.run(3);
    assert_eq!(
        town.states(late).last(),
        Some(&JoinState::WaitsForSponsor),
        "it is over: the owner is asked"
    );
}

#[test]
fn a_bot_without_a_ledger_takes_no_applicant() {
    let mut town = Town::found(4);
    let invitation = town.invite(0);
    town.crash(0);
    // The same key, with a fixed list in place of its ledger.
    town.bots[0].disk.clear();
    let list = Config::new(town.community(), (0..4).map(id), town.wall());
    town.restart_with(0, list);
    let newcomer = town.invited(&invitation);
    town.run(3);
    let refused = |event: &Event| {
        matches!(
            event,
            Event::LinkDown {
                reason: CloseReason::Peer {
                    code: CloseCode::UnknownMember,
                    ..
                },
                ..
            }
        )
    };
    assert!(town.bots[newcomer].events.iter().any(refused));
    assert_eq!(town.states(newcomer), [JoinState::Dialling]);
}

#[test]
fn records_of_another_community_and_none_at_all_are_refused() {
    let mut town = Town::found(1);
    town.crash(0);
    let wall = town.wall();
    let other = interbot::CommunityId::from_name("another");
    assert_eq!(
        town.try_restart(0, Config::from_storage(other, wall)),
        Err(RestoreError::OtherCommunity)
    );
    town.bots[0].disk.clear();
    let community = town.community();
    assert_eq!(
        town.try_restart(0, Config::from_storage(community, wall)),
        Err(RestoreError::NoLedger)
    );
    // Who starts it as one that never had records gets a bot without anybody.
    let nobody = town.start(Config::from_storage(community, wall));
    assert!(town.node(nobody).ledger().is_none());
    let genesis = town.genesis.clone();
    assert_eq!(
        town.try_restart(0, Config::from_genesis(genesis, Journal::Lost, wall)),
        Ok(())
    );
    assert_eq!(town.height(0), 0);
    // A founder without records cannot know what it promised; alone it has nobody to ask, and goes
    // on.
    town.amend(0, 2);
}

#[test]
fn an_altered_record_of_any_kind_is_named() {
    let mut town = Town::found(4);
    town.do_at(0, |node, now| {
        node.publish(now, b"its number is written down")
    })
    .expect("not busy");
    let invitation = town.invite(0);
    let newcomer = town.invited(&invitation);
    town.run(3);
    for (at, own) in [
        (0, ["posts/counter", "join/invitations"]),
        (newcomer, ["join/applicant", "ledger/genesis"]),
    ] {
        town.crash(at);
        let (now, wall, community) = (town.instant(), town.wall(), town.community());
        let restore = |disk: &BTreeMap<Bytes, Bytes>| {
            let records = disk.iter().map(|(key, value)| StorageItem {
                key: key.clone(),
                value: value.clone(),
            });
            let config = Config::from_storage(community, wall);
            Node::restore(
                config,
                &identity(at),
                [1; 32],
                now,
                records.collect::<Vec<_>>(),
            )
            .map(drop)
        };
        let mut disk = town.bots[at].disk.clone();
        assert_eq!(restore(&disk), Ok(()));
        assert!(
            own.iter().all(|key| disk.contains_key(key.as_bytes())),
            "{:?}",
            disk.keys()
        );
        // Without its last HEAD a bot starts all the same.
        let needed = town.bots[at]
            .disk
            .iter()
            .filter(|(key, _)| !key.starts_with(b"heads/"));
        for (key, value) in needed {
            let damaged = format!("the record `{}` is damaged", String::from_utf8_lossy(key));
            for byte in (0..value.len()).step_by(1 + value.len() / 50) {
                let mut altered = value.to_vec();
                altered[byte] ^= 1 << (byte % 8);
                for odd in [&altered[..], &value[..byte.max(1)]] {
                    disk.insert(key.clone(), Bytes::copy_from_slice(odd));
                    let error = restore(&disk)
                        .expect_err("it is not what was written")
                        .to_string();
                    assert!(error.starts_with(&damaged), "byte {byte}: {error}");
                }
            }
            disk.insert(key.clone(), value.clone());
        }
    }
}
