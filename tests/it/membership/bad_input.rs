//! Damaged, misplaced and excessive input: each is refused with a reason, changes nothing, and
//! takes bounded memory.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::Identity;
use interbot::crypto::RustCrypto;
use interbot::internal::protocol::membership::consensus::VoteKind;
use interbot::internal::protocol::membership::*;
use interbot::internal::storage::RestoreError;
use interbot::internal::wire::Codec;
use interbot::membership::*;
use interbot_testkit::vectors::{committed, unhex};

use super::fixture::{Chain, START, key, remove, set_role};
use super::subject::{Storage, Subject, apply_write};
use super::verifier;

/// Returns `bytes` with each byte changed in two ways, cut off at each length, and extended.
fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let flip = |index: usize, mask: u8| {
        let mut copy = bytes.to_vec();
        copy[index] ^= mask;
        copy
    };
    let at = move |index| {
        [
            flip(index, 0x01),
            flip(index, 0x82),
            bytes[..index].to_vec(),
        ]
    };
    (0..bytes.len())
        .flat_map(at)
        .chain([[bytes, &[0]].concat()])
}

/// Runs `input` on `subject`, and asserts that it leaves no write, event or item behind.
#[track_caller]
fn assert_no_effect(subject: &mut Subject, input: impl FnOnce(&mut Subject)) {
    let effects = |subject: &mut Subject| {
        (
            subject.inventory(),
            subject.writes.len(),
            subject.events.len(),
            subject.ledger().tip(),
        )
    };
    let before = effects(subject);
    input(subject);
    assert_eq!(effects(subject), before);
}

/// Returns a chain of five voters whose only block admits key 5 as a learner.
fn chain_with_learner() -> Chain {
    let mut chain = Chain::new(5, Rules::default());
    let proposal = chain.approve(&[0, 1], set_role(5, MemberRole::Learner, "fay"));
    chain.end_period(proposal);
    chain.commit();
    chain
}

#[test]
fn item_damaged_anywhere_is_refused() {
    let chain = Chain::with_open_proposal();
    for (name, item) in chain.sample_items() {
        let mut subject = Subject::new(&chain, 0);
        assert_no_effect(&mut subject, |subject| {
            for (case, bytes) in damaged(&item.encoded()).enumerate() {
                assert!(subject.offer(bytes).is_err(), "{name}, case {case}");
                subject.sent.clear();
            }
        });
        assert_eq!(subject.offer(item.encoded()), Ok(()), "{name}");
        assert!(subject.inventory().contains(&item.id()), "{name}");
    }
}

#[test]
fn synced_block_damaged_anywhere_is_refused() {
    let chain = chain_with_learner();
    let block = chain
        .ledger
        .blocks_after(0)
        .next()
        .expect("a block")
        .encoded();
    let mut subject = Subject::start(chain.ledger.genesis(), 0, Storage::new());
    assert_no_effect(&mut subject, |subject| {
        for (case, bytes) in damaged(&block).enumerate() {
            assert!(subject.supply_block(bytes).is_err(), "case {case}");
        }
    });
    assert_eq!(subject.supply_block(block), Ok(()));
    assert_eq!(subject.ledger().tip(), chain.ledger.tip());
}

#[test]
fn proof_damaged_anywhere_is_refused() {
    let mut chain = Chain::new(2, Rules::default());
    chain.approve(&[0, 1], set_role(2, MemberRole::Voter, "cat"));
    chain.commit();
    chain.append(chain.recovery(&[2]));
    let (community, checkpoint) = (chain.ledger.genesis().community(), chain.ledger.tip());
    let is_valid =
        |file: &[u8]| Proof::verify(file, community, Some(checkpoint), &RustCrypto).is_ok();
    let file = chain.ledger.proof(1).expect("a closed proposal");
    assert!(is_valid(&file));
    assert_eq!(damaged(&file).position(|file| is_valid(&file)), None);
}

#[test]
fn invitation_mistyped_or_cut_off_anywhere_is_refused() {
    let ledger = Chain::new(1, Rules::default()).ledger;
    let (community, token) = (ledger.genesis().community(), Token::from_bytes([9; 16]));
    let invitation = Invitation::new(
        community,
        key(0),
        &["a.example:7700"],
        token,
        START,
        ledger.tip(),
    );
    let text = invitation.expect("a valid address").to_string();
    assert!(text.parse::<Invitation>().is_ok());
    for bytes in damaged(text.as_bytes()).filter(|bytes| bytes.len() <= text.len()) {
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.parse::<Invitation>().is_err(), "{text}");
    }
}

/// The fields of these messages are not signed, so a flipped byte can yield another valid message.
/// The link's encryption rejects such changes in transit.
#[test]
fn damaged_message_decodes_only_if_specification_allows_it() {
    let vectors = committed("membership-messages.json");
    let messages = vectors["messages"].as_array().expect("a list").iter();
    let messages = messages.map(|vector| unhex(vector["message"].as_str().expect("hex")));
    let mut subject = Subject::new(&Chain::new(5, Rules::default()), 0);
    assert_no_effect(&mut subject, |subject| {
        for original in messages.filter(|bytes| bytes.len() < 400) {
            for bytes in damaged(&original).map(Bytes::from) {
                let decoded = MembershipMessage::decode(&bytes);
                assert_eq!(
                    decoded.is_ok(),
                    verifier::is_valid_message(&bytes),
                    "{bytes:x}"
                );
                let Ok(message) = decoded else { continue };
                let mut encoded = BytesMut::new();
                message.encode(&mut encoded);
                assert_eq!(encoded, bytes);
                if subject.receive(1, message).is_err() {
                    subject.link(1, LinkAccess::Member);
                }
            }
        }
    });
}

/// Asserts that `subject` refuses each sample item of `chain` that `filter` selects.
#[track_caller]
fn assert_signatures_refused(
    subject: &mut Subject,
    chain: &Chain,
    filter: fn(&GossipItem) -> bool,
) {
    assert_no_effect(subject, |subject| {
        for (name, item) in chain
            .sample_items()
            .into_iter()
            .filter(|(_, item)| filter(item))
        {
            assert_eq!(
                subject.offer(item.encoded()),
                Err(MembershipViolation::InvalidSignature),
                "{name}"
            );
        }
        let block = chain.certify(chain.block_by(1));
        assert_eq!(
            subject.supply_block(block.encoded()),
            Err(MembershipViolation::Unexpected)
        );
        // The certificate does not fit the same transactions above the subject's tip either.
        let moved = CommittedBlock {
            block: Block {
                parent: subject.ledger().tip(),
                ..block.block
            },
            ..block
        };
        assert_eq!(
            subject.supply_block(moved.encoded()),
            Err(InvalidBlock::InvalidCertificate.into())
        );
    });
}

#[test]
fn items_and_blocks_of_another_community_are_refused() {
    let other = Chain::new(5, Rules::fixed_threshold(66, 1));
    assert_signatures_refused(
        &mut Subject::new(&Chain::new(5, Rules::default()), 0),
        &other,
        |_| true,
    );
}

#[test]
fn items_and_blocks_of_another_branch_are_refused() {
    let chain = Chain::new(5, Rules::default());
    // This recovery changes nothing but the tip and the branch id.
    let mut recovered = chain.clone();
    recovered.append(chain.recovery(&[0, 1, 2, 3, 4]));
    let mut subject = Subject::new(&chain, 0);
    assert_signatures_refused(&mut subject, &recovered, |_| true);

    let preview = subject
        .machine
        .prepare_recovery((0..5).map(key).collect(), None)
        .expect("a valid recovery");
    assert_eq!(preview.checkpoint, recovered.ledger.tip());
    assert_eq!(
        subject
            .machine
            .confirm_checkpoint(subject.now, preview.checkpoint),
        Ok(())
    );
    subject.link_members();
    assert_signatures_refused(&mut subject, &chain, |_| true);
}

#[test]
fn consensus_messages_and_blocks_of_another_height_are_refused() {
    let (earlier, later) = (Chain::new(5, Rules::default()), chain_with_learner());
    let is_consensus = |item: &GossipItem| matches!(item, GossipItem::Consensus(_));
    assert_signatures_refused(&mut Subject::new(&earlier, 0), &later, is_consensus);
    assert_signatures_refused(&mut Subject::new(&later, 0), &earlier, is_consensus);
}

#[test]
fn consensus_messages_moved_to_another_round_are_refused() {
    use interbot::internal::protocol::membership::consensus::{ConsensusMessage, Polka};
    let chain = Chain::new(5, Rules::default());
    assert_no_effect(&mut Subject::new(&chain, 0), |subject| {
        for (name, mut item) in chain.sample_items() {
            let GossipItem::Consensus(message) = &mut item else {
                continue;
            };
            // Five rounds later, the leader is the same.
            match message {
                ConsensusMessage::Proposal(proposal)
                | ConsensusMessage::Polka(Polka { proposal, .. }) => proposal.round += 5,
                ConsensusMessage::Vote(vote) => vote.round += 5,
            }
            assert_eq!(
                subject.offer(item.encoded()),
                Err(MembershipViolation::InvalidSignature),
                "{name}"
            );
        }
    });
}

/// Runs `input` for the numbers 0 to 599, and asserts that the last 500 runs retain no memory.
#[track_caller]
fn flood(subject: &mut Subject, mut input: impl FnMut(&mut Subject, usize)) {
    let mut run = |numbers| {
        for number in numbers {
            input(subject, number);
            subject.sent = Vec::new();
        }
    };
    run(0..100);
    let retained = allocation_counter::measure(|| run(100..600)).bytes_current;
    assert!(retained < 500, "{retained} bytes were retained");
}

#[test]
fn flood_of_proposals_occupies_one_mempool_slot() {
    let chain = Chain::new(5, Rules::default());
    let item = |cutoff| GossipItem::Operation(chain.sign_propose(2, remove(9, cutoff), ""));
    let mut subject = Subject::new(&chain, 0);
    assert_eq!(subject.offer(item(0).encoded()), Ok(()));
    flood(&mut subject, |subject, number| {
        let have = MembershipMessage::Have {
            lane: GossipLane::Mempool,
            ids: vec![item(number as u64).id()],
            is_complete: true,
        };
        assert_eq!(subject.receive(subject.peer(), have), Ok(()));
        let is_want = |(_, message): &_| matches!(message, MembershipMessage::Want(_));
        assert!(!subject.sent.iter().any(is_want));
    });
    assert_eq!(subject.inventory(), [item(0).id()]);
}

#[test]
fn proposal_beyond_four_committed_ones_closes_link() {
    let mut chain = Chain::new(5, Rules::default());
    for cutoff in 0..4 {
        chain.propose(2, remove(9, cutoff));
    }
    chain.commit();
    let fifth = GossipItem::Operation(chain.sign_propose(2, remove(9, 4), ""));
    assert_no_effect(&mut Subject::new(&chain, 0), |subject| {
        assert_eq!(
            subject.offer(fifth.encoded()),
            Err(InvalidTransaction::TooManyProposals.into())
        );
    });
}

#[test]
fn flood_of_forwarded_join_requests_asks_owner_four_times_per_period() {
    let chain = chain_with_learner();
    let mut subject = Subject::new(&chain, 0);
    for period in 1..=2 {
        flood(&mut subject, |subject, number| {
            let seed = std::array::from_fn(|index| [period, number >> 8, number][index % 3] as u8);
            let item = chain.join_item(5, Identity::from_seed(seed).id(), "");
            assert_eq!(subject.offer(item.encoded()), Ok(()));
        });
        let asked = subject
            .events
            .iter()
            .filter(|event| matches!(event, MembershipEvent::JoinRequested(_)));
        assert_eq!(asked.count(), 4 * period);
        subject.wait(Rules::default().voting_period);
    }
}

#[test]
fn flood_of_joins_with_guessed_tokens_reveals_and_stores_nothing() {
    let chain = Chain::new(5, Rules::default());
    let mut subject = Subject::new(&chain, 0);
    let options = InvitationOptions::new("a.example:7700");
    subject
        .machine
        .invite(subject.now, Token::from_bytes([0xff; 16]), &options)
        .expect("a quorum is reachable");
    subject.drain();
    assert_no_effect(&mut subject, |subject| {
        flood(subject, |subject, number| {
            let outsider = 10 + number % 50;
            let token = Token::from_bytes((number as u128).to_be_bytes());
            let join = MembershipMessage::Join {
                name: "x".into(),
                reason: "y".repeat(256),
                token,
            };
            subject.sent.clear();
            subject.link(outsider, LinkAccess::Restricted);
            assert_eq!(subject.receive(outsider, join.clone()), Ok(()));
            assert_eq!(
                subject.receive(
                    outsider,
                    MembershipMessage::GetBlocks {
                        from: 0,
                        anchor: chain.ledger.tip()
                    }
                ),
                Ok(())
            );
            assert_eq!(
                subject.receive(outsider, join),
                Err(MembershipViolation::Unexpected)
            );
            let replies = [
                MembershipMessage::JoinStatus(JoinStatus::InvalidInvitation),
                MembershipMessage::Blocks(Vec::new()),
            ];
            assert_eq!(subject.sent, replies.map(|reply| (outsider, reply)));
        });
    });
}

/// Returns a voter that has synced two blocks, replaced the second by a recovery, synced
/// another, and signed two messages at the next height. Also returns each tip that it has had.
fn subject_with_history() -> (Subject, Vec<Checkpoint>) {
    let mut chain = chain_with_learner();
    let mut tips = vec![
        Ledger::new(chain.ledger.genesis().clone()).tip(),
        chain.ledger.tip(),
    ];
    let mut subject = Subject::new(&chain, 0);
    assert_eq!(
        subject.supply_block(chain.certify(chain.block_by(1)).encoded()),
        Ok(())
    );
    tips.push(subject.ledger().tip());

    chain.append(chain.recovery(&[0, 1, 2, 3]));
    subject
        .machine
        .prepare_recovery((0..4).map(key).collect(), Some(1))
        .expect("a valid recovery");
    assert_eq!(
        subject
            .machine
            .confirm_checkpoint(subject.now, chain.ledger.tip()),
        Ok(())
    );
    tips.push(chain.ledger.tip());

    chain.approve(&[0, 1, 2], remove(4, 0));
    let block = chain.take_block();
    chain.append(chain.certify(block));
    let removal = chain.ledger.blocks_after(2).next().expect("a block");
    assert_eq!(subject.supply_block(removal.encoded()), Ok(()));
    tips.push(chain.ledger.tip());

    subject.link_members();
    assert_eq!(
        subject.offer(chain.vote_item(VoteKind::Prevote, 0, 1, None).encoded()),
        Ok(())
    );
    subject
        .machine
        .propose(subject.now, remove(5, 0), "")
        .expect("a valid proposal");
    subject.drain();
    subject.wait(Duration::from_secs(1));
    assert_eq!(subject.signed.len(), 2);
    (subject, tips)
}

/// Starts key 0 from `storage`. Returns its tip and the keys of the items reported as corrupted.
fn boot(subject: &Subject, storage: &Storage) -> Result<(Checkpoint, Vec<String>), RestoreError> {
    let (machine, corrupted) = Subject::boot(subject.ledger().genesis(), 0, storage)?;
    Ok((
        machine.ledger().expect("a founder has a ledger").tip(),
        corrupted,
    ))
}

#[test]
fn storage_cut_off_after_any_write_restores_an_earlier_tip() {
    let (subject, tips) = subject_with_history();
    let (mut storage, mut restored) = (Storage::new(), Vec::new());
    for write in &subject.writes {
        apply_write(&mut storage, write);
        let (tip, corrupted) = boot(&subject, &storage).expect("a crash leaves valid storage");
        assert_eq!(corrupted, [""; 0]);
        restored.push(tip);
        // The repairs that a start makes can be cut off too.
        let mut repaired = storage.clone();
        for repair in &Subject::start(subject.ledger().genesis(), 0, storage.clone()).writes {
            apply_write(&mut repaired, repair);
            assert_eq!(boot(&subject, &repaired), Ok((tip, Vec::new())));
        }
    }
    restored.dedup();
    assert_eq!(restored, tips);
}

#[test]
fn storage_item_damaged_anywhere_is_reported_by_key() {
    let (subject, _) = subject_with_history();
    let mut kinds = BTreeSet::new();
    for (key, value) in &subject.storage {
        let name = String::from_utf8_lossy(key).into_owned();
        let kind = name.split('/').nth(1).expect("a kind").to_owned();
        let expected = match kind.as_str() {
            "local" | "log" => Ok((subject.ledger().tip(), vec![name])),
            _ => Err(RestoreError::Corrupted(name)),
        };
        let mut storage = subject.storage.clone();
        // An empty value is a deleted item.
        for bytes in damaged(value).filter(|bytes| !bytes.is_empty()) {
            storage.insert(key.clone(), bytes.into());
            assert_eq!(boot(&subject, &storage), expected);
        }
        kinds.insert(kind);
    }
    assert_eq!(
        Vec::from_iter(kinds),
        ["anchor", "block", "genesis", "local", "log"]
    );
}

/// Without its anchor, a bot once started below its recovery block, and deleted the blocks above.
#[test]
fn missing_storage_item_never_shortens_ledger() {
    let (subject, _) = subject_with_history();
    for key in subject.storage.keys() {
        let name = String::from_utf8_lossy(key).into_owned();
        let expected = if name == "membership/local" || name.starts_with("membership/log/") {
            Ok((subject.ledger().tip(), Vec::new()))
        } else {
            Err(RestoreError::Missing(name))
        };
        let mut storage = subject.storage.clone();
        storage.remove(key);
        assert_eq!(boot(&subject, &storage), expected);
    }
}
