//! What a member can still do after its removal, if it keeps its key, its links and its backups.

use std::sync::Mutex;

use interbot::bytes::Bytes;
use interbot::internal::wire::MessageKind;
use interbot::membership::{BlockId, Proof};
use interbot::{Direction, LinkId};

use super::*;

/// Records the kinds of all messages that honest nodes send to one peer.
#[derive(Debug)]
struct Wiretap {
    peer: BotId,
    kinds: Mutex<Vec<Option<MessageKind>>>,
}

impl Wiretap {
    fn new(peer: usize) -> Arc<Self> {
        Arc::new(Self {
            peer: id(peer),
            kinds: Mutex::default(),
        })
    }

    fn take(&self) -> Vec<Option<MessageKind>> {
        std::mem::take(&mut self.kinds.lock().expect("no node has panicked"))
    }
}

impl Monitor for Wiretap {
    fn on_message(&self, _: LinkId, peer: Option<BotId>, direction: Direction, message: &Bytes) {
        if peer == Some(self.peer) && direction == Direction::Outbound {
            self.kinds
                .lock()
                .expect("no node has panicked")
                .push(MessageKind::of(message));
        }
    }
}

#[test]
fn removed_member_that_keeps_links_and_claims_later_height_is_cut_off() {
    let (thief, honest) = (0, [1, 2, 3]);
    let wiretap = Wiretap::new(thief);
    let mut community = Community::with(4, Some(thief), Some(wiretap.clone()));
    // An adversary dates its posts in the future, so a bot that has just started may skip them.
    community.run(7 * MINUTE);
    community.net.publish(bot(thief), b"as a member");
    community.put(1, "topic", "public");
    community.run(SECOND);
    assert!(community.has_post(2, "as a member"));
    assert!(wiretap.take().contains(&Some(MessageKind::Data)));

    let tip = Checkpoint {
        height: 77,
        id: BlockId([1; 32]),
    };
    let claim = status(tip, 0);
    community.send(thief, &claim);
    community.pass(&honest, community.removal(thief));
    wiretap.take();

    // The links are still open, but carry only block sync (M-48).
    assert_eq!(community.net.peers(bot(thief)).len(), 3);
    for _ in 0..6 {
        community.send(thief, &claim);
        community.net.publish(bot(thief), b"after the removal");
        community.net.publish(bot(3), b"secret");
        community.put(3, "secret", "value");
        community.run(SECOND);
    }
    // The thief redials every five seconds.
    for _ in 0..20 {
        assert_eq!(community.net.peers(bot(thief)), []);
        community.run(7 * SECOND);
    }
    let kinds = wiretap.take();
    assert!(
        kinds
            .iter()
            .all(|kind| *kind == Some(MessageKind::BlockSync)),
        "{kinds:?}"
    );
    for index in honest {
        assert!(!community.has_post(index, "after the removal"));
    }
    assert!(community.has_post(1, "secret"));
}

#[test]
fn writes_of_member_that_missed_its_removal_have_no_effect() {
    let (thief, honest) = (3, [0, 1, 2]);
    let mut community = Community::new(4);
    community.put(0, "topic", "original");
    community.run(SECOND);

    // The thief's messages wait in its open links until it has been removed.
    community.net.partition(&[&[bot(thief)]]);
    let removal = community.removal(thief);
    community.put(thief, "topic", "defaced");
    community.net.publish(bot(thief), b"spam");
    let proposal = community.pass(&honest, removal);
    community.put(0, "secret", "value");
    community.net.heal();
    community.wait_for_status(MINUTE, &[thief], thief, None);
    community.run(5 * MINUTE);

    for index in honest {
        assert_eq!(community.get(index, "topic").as_deref(), Some("original"));
        assert!(!community.has_post(index, "spam"));
    }
    assert_eq!(community.get(thief, "secret"), None);
    assert_eq!(community.net.peers(bot(thief)), []);

    // The removed bot can verify why it was removed.
    let ledger = community.ledger(thief);
    let file = ledger.proof(proposal.number).unwrap();
    let proof = Proof::verify(&file, ledger.genesis().community(), None, &InsecureCrypto).unwrap();
    assert_eq!(proof.decision().tally.yes, 3);
}

#[test]
fn member_removed_while_offline_reads_ledger_only_up_to_its_removal() {
    let wiretap = Wiretap::new(3);
    let mut community = Community::with(4, None, Some(wiretap.clone()));
    community.net.stop(bot(3));
    community.pass(&[0, 1, 2], community.removal(3));
    let removed_at = community.ledger(0).tip();
    community.pass(&[0, 1, 2], amendment(0));
    wiretap.take();

    community.restart(3);
    community.wait_for_status(MINUTE, &[3], 3, None);
    community.run(10 * MINUTE);
    assert_eq!(community.ledger(3).tip(), removed_at);
    assert_eq!(community.health(3).next_step, NextStep::Rejoin);
    assert_eq!(community.net.peers(bot(3)), []);
    let kinds = wiretap.take();
    assert!(
        kinds
            .iter()
            .all(|kind| *kind == Some(MessageKind::BlockSync)),
        "{kinds:?}"
    );
}

#[test]
fn removal_with_earlier_cutoff_restores_what_vandal_deleted() {
    let (vandal, honest) = (3, [0, 1, 2]);
    let mut community = Community::new(4);
    let keys: Vec<String> = (0..30).map(|number| format!("fact{number}")).collect();
    for (number, key) in keys.iter().enumerate() {
        community.put(number % 3, key, "true");
    }
    community.run(10 * SECOND);
    let count = |community: &Community| {
        honest.map(|index| {
            keys.iter()
                .filter(|key| community.get(index, key).is_some())
                .count()
        })
    };
    for key in &keys {
        let delete = api::Delete::new("facts", key.clone());
        community.submit(vandal, delete);
    }
    community.run(10 * SECOND);
    assert_eq!(count(&community), [0; 3]);

    community.pass(
        &honest,
        Change::Remove {
            key: id(vandal),
            cutoff: UnixMillis(0),
        },
    );
    community.wait(MINUTE, |community| count(community) == [30; 3]);
    community.fast_forward(4 * DAY);
    assert_eq!(count(&community), [30; 3]);
}

#[test]
fn removed_founder_with_forged_history_halts_no_ledger() {
    let founder = 0;
    let mut community = Community::new(1);
    community.net.back_up_disk(bot(founder));
    let mut voters = vec![founder];
    for _ in 0..4 {
        voters.push(community.admit(&voters, MemberRole::Voter));
    }
    let rest = &voters[1..];
    community.run(2 * MINUTE);
    community.pass(rest, community.removal(founder));
    let real_tip = community.ledger(1).tip();

    // In the backup the founder is the sole voter, so its signature certifies any block.
    community.net.distrust(bot(founder));
    community.net.replace_disk(bot(founder), false);
    community.net.partition(&[&[bot(founder)]]);
    community.restart(founder);
    for &index in rest {
        community.pass(&[founder], admission(index, MemberRole::Learner));
    }
    community.net.heal();
    // It presents a shorter history first, and then a longer one.
    for _ in 0..2 {
        for &index in rest {
            community.net.dial(bot(founder), bot(index));
        }
        community.run(3 * MINUTE);
        while community.ledger(founder).tip().height <= real_tip.height {
            community.pass(
                &[founder],
                amendment(community.ledger(founder).tip().height),
            );
        }
    }

    for &index in rest {
        let is_visit = |(at, event): &(Instant, Event)| {
            matches!(event, Event::LinkUp { peer, .. } if *peer == id(founder))
                && community.net.now().since(*at) < 3 * MINUTE
        };
        assert!(community.net.events(bot(index)).iter().any(is_visit));
        assert_eq!(community.ledger(index).tip(), real_tip);
        let health = community.health(index);
        assert_eq!(
            (health.next_step, health.diverged),
            (NextStep::None, vec![])
        );
    }
    community.pass(rest, amendment(0));

    // A member that has lost its storage is protected by the checkpoint in its invitation.
    community.net.replace_disk(bot(4), true);
    let invitation = community.invite(1, InvitedRole::Rejoin);
    community.reapply(4, invitation);
    community.net.dial(bot(founder), bot(4));
    community.run(2 * MINUTE);
    assert_eq!(community.ledger(4).tip(), community.ledger(1).tip());
}

/// M-64
#[test]
fn posts_and_writes_of_a_reader_with_a_modified_client_are_dropped() {
    let (reader, honest) = (0, [1, 2, 3]);
    let mut community = Community::with(4, Some(reader), None);
    community.run(7 * MINUTE);
    let act = |community: &mut Community, text: &str| {
        community.net.publish(bot(reader), text.as_bytes());
        community.net.with_adversary(bot(reader), |adversary, now| {
            adversary.put(now, FACTS, text, Bytes::from_static(b"1"));
        });
        community.run(MINUTE);
        honest.map(|index| {
            (
                community.has_post(index, text),
                community.get(index, text).is_some(),
            )
        })
    };
    assert_eq!(act(&mut community, "as a voter"), [(true, true); 3]);
    let (key, cutoff) = (id(reader), community.wall_clock());
    community.pass(&honest, Change::Restrict { key, cutoff });
    community.run(MINUTE);
    assert_eq!(act(&mut community, "as a reader"), [(false, false); 3]);
    assert!(!community.net.peers(bot(reader)).is_empty());
    assert!(community.get(1, "as a voter").is_some());
}
