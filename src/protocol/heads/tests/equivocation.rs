//! Proofs that a member has signed two HEADs with the same version (H-9).

use super::*;

#[test]
fn equivocation_proof_is_independent_of_arrival_order_of_conflicting_reports() {
    let one = plain_head(3, 0, 4);
    let other = head(
        3,
        (INCARNATION, 4),
        &HeadState {
            last_post: 9,
            ..default_state()
        },
        START,
    );
    let mut proofs = Vec::new();
    for [first, second] in [[one, other], [other, one]] {
        let (mut heads, _) = bot();
        receive(&mut heads, 0, 1, &[first]).expect("valid signature");
        heads.handle_timeout(now(50));
        drain(&mut heads);
        receive(&mut heads, 100, 1, &[second]).expect("valid signature");
        let (sent, events) = drain(&mut heads);
        let [
            (1, HeadMessage::Proof(shown)),
            (2, HeadMessage::Proof(proof)),
        ] = &sent[..]
        else {
            panic!("{sent:?}")
        };
        assert_eq!(proof, shown);
        let [HeadEvent::Equivocation { member, .. }] = &events[..] else {
            panic!("{events:?}")
        };
        assert_eq!(*member, id(3));
        proofs.push(proof.clone());
        // The proof is not flooded again, and later HEADs of that incarnation are not relayed.
        heads
            .handle_message(now(200), LinkId(2), HeadMessage::Proof(proof.clone()))
            .expect("valid proof");
        receive(&mut heads, 90_000, 1, &[plain_head(3, 0, 5)]).expect("valid signature");
        heads.handle_timeout(now(91_000));
        assert_eq!(
            drain(&mut heads),
            (vec![(1, HeadMessage::Proof(proof.clone()))], vec![]),
            "the sender of an equivocator's HEAD should receive the proof"
        );
        assert_eq!(
            heads.get(&id(3)).map(|entry| entry.head.version().seq),
            Some(4)
        );
        let next_incarnation = plain_head(3, 90, 1);
        assert_eq!(
            receive(&mut heads, 92_000, 1, &[next_incarnation]),
            Ok(ReceiveStats {
                new: 1,
                duplicates: 0
            })
        );
    }
    assert_eq!(proofs[0], proofs[1]);
}

#[test]
fn invalid_equivocation_proof_is_ignored_or_rejected() {
    let (mut heads, _) = bot();
    let raw = |head: Head| RawHead(*head.as_bytes());
    let [one, next] = [4, 5].map(|seq| raw(plain_head(3, 0, seq)));
    let other = raw(plain_head(4, 0, 4));
    for proof in [[one, one], [one, next], [one, other]] {
        assert_eq!(
            heads.handle_message(now(0), LinkId(1), HeadMessage::Proof(proof.into())),
            Ok(ReceiveStats::default())
        );
    }
    let mut forged = one;
    forged.0[60] ^= 1;
    let forged = heads.handle_message(now(0), LinkId(1), HeadMessage::Proof([one, forged].into()));
    assert_eq!(forged, Err(ForgedHead));
    assert_eq!(drain(&mut heads), (vec![], vec![]));
}

/// H-9.1
#[test]
fn proof_needs_two_authentic_and_different_heads_of_a_member() {
    let [first, second] = conflict(3, 0);
    let ignored = Ok(ReceiveStats::default());
    for (pair, expected) in [
        ([with_invalid_signature(first), second], Err(ForgedHead)),
        ([first, with_invalid_signature(second)], Err(ForgedHead)),
        ([first, with_invalid_signature(first)], ignored),
        ([first, plain_head(3, 1, 9)], ignored),
        (conflict(9, 0), ignored),
    ] {
        let (mut heads, _) = bot();
        let result = heads.handle_message(now(0), LinkId(1), proof_of(pair));
        assert_eq!((result, heads.poll()), (expected, None), "{pair:?}");
    }
}

/// H-9.2
#[test]
fn equivocator_needs_a_later_incarnation_and_a_minute() {
    for (ms, run, accepted) in [
        (59_999, 3, 0),
        (60_000, 1, 0),
        (60_000, 2, 0),
        (60_000, 3, 1),
    ] {
        let (mut heads, _) = bot();
        accept(&mut heads, 0, &[plain_head(3, 0, 1)]);
        deliver(&mut heads, 0, proof(3, 2));

        let next = plain_head(3, run, 10);
        assert_eq!(
            accept(&mut heads, ms, &[next]),
            accepted,
            "{next:?} at {ms} ms"
        );
    }
}

/// H-9.3 and H-10.1
#[test]
fn head_is_replaced_by_the_proof_only_if_that_covers_its_incarnation() {
    for (run, is_covered) in [(0, true), (1, true), (2, false)] {
        let (mut heads, _) = bot();
        let stored = plain_head(3, run, 1);
        let announcement = HeadMessage::Announce(vec![HeadId::of(&stored)]);
        accept(&mut heads, 0, &[stored]);
        deliver(&mut heads, 0, proof(3, 1));

        let (responses, _) = deliver(&mut heads, 0, announcement.clone());
        assert_eq!(
            responses,
            Vec::from_iter(is_covered.then(|| (1, proof(3, 1))))
        );

        heads.handle_link_up(now(0), LinkId(4), id(4));
        let (greeting, _) = drain(&mut heads);
        assert_eq!(greeting.contains(&(4, announcement)), !is_covered);
    }
}

/// Delivers a proof against `author`, and returns `true` if the bot reports and floods it.
fn is_proof_accepted(heads: &mut Heads, ms: u64, author: usize, run: u64) -> bool {
    let (sent, events) = deliver(heads, ms, proof(author, run));
    let is_flooded = sent.contains(&(2, proof(author, run)));
    assert_eq!(events.len(), usize::from(is_flooded));
    is_flooded
}

/// H-9.4
#[test]
fn further_proof_needs_a_later_incarnation_and_a_minute() {
    let (mut heads, _) = bot();
    for (ms, run, expected) in [
        (0, 1, true),
        (59_999, 2, false),
        (60_000, 0, false),
        (60_000, 1, false),
        (60_000, 2, true),
    ] {
        let is_accepted = is_proof_accepted(&mut heads, ms, 3, run);
        assert_eq!(is_accepted, expected, "run {run} at {ms} ms");
    }
}

/// H-9.4
#[test]
fn proofs_are_stored_against_at_most_64_current_members() {
    let (mut heads, _) = bot();
    heads.set_members(now(0), Epoch::default(), members(0..66));
    for author in 2..66 {
        assert!(is_proof_accepted(&mut heads, 0, author, 0));
    }
    assert!(!is_proof_accepted(&mut heads, 0, 1, 0));

    // Replacing a proof needs no room, and a removal makes some.
    assert!(is_proof_accepted(&mut heads, 60_000, 2, 1));
    heads.set_members(now(60_000), Epoch::default(), members(0..65));
    assert!(is_proof_accepted(&mut heads, 60_000, 1, 0));
}

#[test]
fn at_most_32_proofs_wait_for_a_peer_that_does_not_read() {
    let (mut heads, _) = bot();
    deliver(&mut heads, 0, proof(3, 0));

    receive(&mut heads, 0, 1, &[plain_head(3, 0, 1); 64]).unwrap();

    assert_eq!(drain(&mut heads).0, vec![(1, proof(3, 0)); 32]);
}
