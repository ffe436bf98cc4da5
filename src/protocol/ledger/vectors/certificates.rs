//! Certificates and proofs, views, and what locks leave open.

use super::heights::towns;
use super::*;

/// The community of five, and after which height all is tried: four voters, one that sleeps, one
/// that is new.
fn five() -> VoterTown {
    towns().swap_remove(0).1
}

const AFTER: usize = 2;

/// The one encoding, with whatever is put in.
fn encoded(header: &Header, view: u32, signers: &[usize], signatures: &[[u8; 64]]) -> Vec<u8> {
    let count = u32::try_from(signers.len()).expect("few").to_be_bytes();
    let turn = |turn: &usize| u16::try_from(*turn).expect("few").to_be_bytes();
    let signed = signers
        .iter()
        .zip(signatures)
        .flat_map(|(signer, signature)| [&turn(signer)[..], signature].concat());
    [
        &header.to_bytes()[..],
        &view.to_be_bytes(),
        &count,
        &signed.collect::<Vec<u8>>(),
    ]
    .concat()
}

fn reason(error: ChainError) -> &'static str {
    match error {
        ChainError::Height { .. } => "height",
        ChainError::Previous => "previous",
        ChainError::Changes => "changes",
        ChainError::Quorum => "quorum",
        ChainError::Signature(_) => "signature",
    }
}

fn refused_certificates(five: &VoterTown) -> Vec<Value> {
    let (before, good) = (five.at(AFTER), &five.certificates[AFTER].header);
    let (state, place) = (before.state(), before.state().place());
    let number = |turn: usize| {
        (1..=25)
            .find(|number| key(*number) == state.voters()[turn])
            .expect("one of ours")
    };
    let id = good.id(state.community());
    let commit = |view| Body::Commit {
        view: View(view),
        header: id,
    };
    let sign = |place: Place, turns: &[usize], body: &Body| -> Vec<[u8; 64]> {
        turns
            .iter()
            .map(|turn| {
                before
                    .say_at(place, number(*turn), body.clone())
                    .signature()
            })
            .collect()
    };
    let by = |turns: &[usize]| encoded(good, 0, turns, &sign(place, turns, &commit(0)));
    let three = [0, 1, 3];
    let bytes = by(&three);
    assert!(
        state
            .follow(&Certificate::from_bytes(&bytes).expect("good"), &RustCrypto)
            .is_ok()
    );
    let signed = |place, body: &Body| encoded(good, 0, &three, &sign(place, &three, body));
    // Another header, certified by a quorum.
    let header = |change: &dyn Fn(&mut Header)| {
        let mut header = good.clone();
        change(&mut header);
        before.certify(header, View(0)).to_bytes()
    };
    let decided =
        |change: Change| header(&|header| header.decisions[0].change = Some(change.clone()));
    let amended = |change: &dyn Fn(&mut Rules)| {
        let mut rules = state.rules().clone();
        change(&mut rules);
        decided(Change::Amended(rules))
    };
    let silent = |members: &[u8]| {
        let mut silent: Vec<BotId> = members.iter().map(|member| key(*member)).collect();
        silent.sort_unstable();
        header(&|header| header.silent = silent.clone())
    };
    let two: Vec<(BotId, [u8; 16])> = state.voters()[..2]
        .iter()
        .map(|key| (*key, [1; 16]))
        .collect();
    let unsorted = |mut two: Vec<(BotId, [u8; 16])>| {
        two.sort_unstable_by(|a, b| b.cmp(a));
        two
    };
    let elsewhere = CommunityId::from_name("elsewhere");
    let there = three.map(|turn| {
        let author = number(turn);
        Statement::new(&elsewhere, key(author), place, commit(0), &*signer(author))
            .expect("it fits")
            .signature()
    });
    let backwards = sign(place, &[3, 1, 0], &commit(0));
    // previous, date, contents, and the first decision
    let change_at = 8 + 32 + 8 + 32 + 4 + 64;
    [
        ("the height before", header(&|header| header.height.0 -= 1)),
        ("the height after", header(&|header| header.height.0 += 1)),
        (
            "another previous header",
            header(&|header| header.previous.0[0] ^= 1),
        ),
        ("a member is let in", decided(Change::Admitted(key(5)))),
        ("a stranger is removed", decided(Change::Removed(key(20)))),
        (
            "a stranger asked",
            header(&|header| header.decisions[0].author = key(20)),
        ),
        ("rules out of range", amended(&|rules| rules.least = 0)),
        ("one falls asleep that sleeps", silent(&[5])),
        ("a stranger falls asleep", silent(&[20])),
        (
            "a stranger is here",
            header(&|header| header.activations = [(key(20), [1; 16])].into()),
        ),
        ("nobody votes any more", silent(&[1, 2, 3])),
        ("a quorum less one", by(&three[..2])),
        ("a quorum and one more", by(&[0, 1, 2, 3])),
        (
            "the turn of a voter that is none",
            encoded(good, 0, &[0, 1, 4], &sign(place, &three, &commit(0))),
        ),
        (
            "turns out of order",
            encoded(good, 0, &[1, 0, 3], &sign(place, &[1, 0, 3], &commit(0))),
        ),
        (
            "one signs twice",
            encoded(good, 0, &[0, 0, 1], &sign(place, &[0, 0, 1], &commit(0))),
        ),
        ("Commits of another view", signed(place, &commit(1))),
        (
            "a view in which nobody committed",
            encoded(good, 1, &three, &sign(place, &three, &commit(0))),
        ),
        (
            "Commits to another header",
            signed(
                place,
                &Body::Commit {
                    view: View(0),
                    header: good.previous,
                },
            ),
        ),
        (
            "Commits of the height before",
            signed(before.states[AFTER - 1].place(), &commit(0)),
        ),
        (
            "Commits that stand on the new header",
            signed(
                Place {
                    height: good.height,
                    header: id,
                },
                &commit(0),
            ),
        ),
        (
            "Prepares in place of Commits",
            signed(
                place,
                &Body::Prepare {
                    view: View(0),
                    header: id,
                },
            ),
        ),
        (
            "Commits of another community",
            encoded(good, 0, &three, &there),
        ),
        (
            "signatures in another order than the turns",
            encoded(good, 0, &three, &backwards),
        ),
        ("a signature by another voter than the turns say", {
            encoded(good, 0, &[0, 1, 2], &sign(place, &three, &commit(0)))
        }),
        (
            "a bit of the last signature flipped",
            flipped(&bytes, bytes.len() - 1),
        ),
        ("one byte short", shorter(&bytes)),
        ("trailing byte", longer(&bytes)),
        ("a signature short", bytes[..bytes.len() - 64].to_vec()),
        ("change 4", changed(&bytes, change_at, 4)),
        (
            "a key of mixed order is let in",
            with(&bytes, change_at, &[&[1], &mixed_order()[..]].concat()),
        ),
        (
            "those who fell asleep out of order",
            header(&|header| {
                header.silent = unsorted(two.clone())
                    .into_iter()
                    .map(|(key, _)| key)
                    .collect();
            }),
        ),
        (
            "those who are here out of order",
            header(&|header| header.activations = unsorted(two.clone())),
        ),
        (
            "one is here twice",
            header(&|header| header.activations = [two[0], two[0]].into()),
        ),
        (
            "a count of four billion",
            with(&bytes, 8 + 32 + 8 + 32, &[0xff; 4]),
        ),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        let reason = match Certificate::from_bytes(&bytes) {
            Err(_) => "layout",
            Ok(read) => reason(state.follow(&read, &RustCrypto).expect_err(name)),
        };
        json!({ "name": name, "after": AFTER, "certificate": hex(&bytes), "reason": reason })
    })
    .collect()
}

// ---- proofs ----

/// Two questions, one of them of an earlier height: who is answered by whom at the third height.
fn contents(it: &mut Round) {
    let asked = it.remove(1, 4);
    it.votes(asked, "yyy");
    let asked = it.ask_at(1, 3, Ask::Remove(key(6)));
    it.votes(asked, "ynyn");
}

fn proof(town: &VoterTown, round: &Round, header: Header) -> Proof {
    let certificate = town.certify(header, View(0));
    let community = *town.state().community();
    Proof::new(community, certificate, round.listing.clone(), |id| {
        round.held.get(id)
    })
    .expect("all is there")
}

fn explained(name: &str, five: &VoterTown, proof: &Proof) -> Value {
    let explanation = proof
        .verify_from_genesis(&five.genesis, &five.certificates, &RustCrypto)
        .expect("it holds");
    let voted = |answer| {
        explanation
            .votes
            .iter()
            .filter(|(_, it)| *it == answer)
            .count()
    };
    let answers = [Vote::Yes, Vote::No, Vote::Abstain].map(voted);
    assert_eq!(
        Proof::from_bytes(&proof.to_bytes().into()).as_ref(),
        Ok(proof)
    );
    json!({
        "name": name,
        "proof": hex(&proof.to_bytes()),
        "question": hex(&explanation.decision.question.0),
        "passed": explanation.decision.change.is_some(),
        "at_once": explanation.is_at_once,
        "yes": explanation.tally.yes,
        "no": explanation.tally.no,
        "abstain": explanation.tally.abstain,
        "answers": answers,
    })
}

fn proofs(five: &VoterTown) -> (Vec<Value>, Vec<Value>) {
    let before = five.at(AFTER);
    let round = before.round(contents);
    let made = round.next().expect("it counts").0;
    let good = proof(&before, &round, made.clone());
    let second = good
        .clone()
        .about(round.listing.questions[1])
        .expect("it decided both");
    let good_ones = [
        explained("at once", five, &good),
        explained("after a week", five, &second),
    ];

    let bytes = good.to_bytes();
    let certificate = before.certify(made.clone(), View(0)).to_bytes().len();
    let listing = round.listing.to_bytes().len();
    let statements_at = 64 + 4 + certificate + 4 + listing + 4;
    let statements: Vec<Vec<u8>> = round
        .held
        .values()
        .map(|statement| statement.bytes().to_vec())
        .collect();
    let with_statements = |statements: &[Vec<u8>]| {
        let count = u32::try_from(statements.len()).expect("few").to_be_bytes();
        let entry = |it: &Vec<u8>| {
            [
                &u16::try_from(it.len()).expect("short").to_be_bytes()[..],
                it,
            ]
            .concat()
        };
        let entries: Vec<u8> = statements.iter().flat_map(entry).collect();
        [&bytes[..statements_at - 4], &count, &entries].concat()
    };
    assert_eq!(with_statements(&statements), bytes);
    let altered = |change: &dyn Fn(&mut Vec<Vec<u8>>)| {
        let mut statements = statements.clone();
        change(&mut statements);
        with_statements(&statements)
    };
    // What a quorum signed all the same.
    let lie = |put: fn(&mut Round), change: &dyn Fn(&mut Header)| {
        let round = before.round(put);
        let mut header = round
            .next()
            .map_or_else(|_| made.clone(), |(header, _)| header);
        header.contents = round.listing.id(before.state().community());
        change(&mut header);
        proof(&before, &round, header).to_bytes()
    };
    let refused = [
        ("of another community", flipped(&bytes, 0)),
        ("about something that was not decided", flipped(&bytes, 32)),
        (
            "the certificate does not follow",
            flipped(&bytes, 64 + 4 + certificate - 1),
        ),
        (
            "another date is listed",
            flipped(&bytes, 64 + 4 + certificate + 4),
        ),
        ("a statement is missing", altered(&|it| drop(it.pop()))),
        (
            "a statement too many",
            altered(&|it| it.push(before.say(1, Body::Here([9; 16])).bytes().to_vec())),
        ),
        ("statements out of order", altered(&|it| it.reverse())),
        (
            "a statement twice",
            altered(&|it| it.insert(0, it[0].clone())),
        ),
        (
            "an author did not sign",
            altered(&|it| *it[2].last_mut().expect("a signature") ^= 1),
        ),
        ("an author stood on a header that never was", {
            lie(
                |it| {
                    let place = Place {
                        height: Height(1),
                        header: HeaderId([1; 32]),
                    };
                    let body = Body::Question {
                        number: 1,
                        ask: Some(Ask::Remove(key(4))),
                        text: Bytes::new(),
                    };
                    let id = it.say(place, 1, body);
                    it.listing.questions.push(id);
                },
                &|_| (),
            )
        }),
        ("what was listed does not count", {
            lie(
                |it| {
                    it.remove(6, 4);
                },
                &|_| (),
            )
        }),
        ("a quorum signed what does not follow", {
            lie(contents, &|header| {
                header.decisions[1].change = Some(Change::Removed(key(6)))
            })
        }),
        ("one byte short", shorter(&bytes)),
        ("trailing byte", longer(&bytes)),
    ];
    let refused = refused.into_iter().map(|(name, bytes)| {
        let read = Proof::from_bytes(&bytes.clone().into());
        let reason = match read
            .map(|proof| proof.verify_from_genesis(&five.genesis, &five.certificates, &RustCrypto))
        {
            Err(_) => "layout",
            Ok(Err(error)) => match error {
                ProofError::OtherCommunity => "community",
                ProofError::History { .. } => "history",
                ProofError::Chain(_) => "chain",
                ProofError::Contents => "contents",
                ProofError::Forged(_) => "forged",
                ProofError::Elsewhere(_) => "elsewhere",
                ProofError::InvalidStatement(..) => "misfit",
                ProofError::Outcome => "outcome",
                ProofError::NotDecided(_) => "not decided",
            },
            Ok(Ok(_)) => panic!("{name} holds"),
        };
        json!({ "name": name, "proof": hex(&bytes), "reason": reason })
    });
    (good_ones.into(), refused.collect())
}

// ---- views ----

fn views() -> Vec<Value> {
    let second = Rules::preset(Preset::Bft).with_vote_window(core::time::Duration::from_secs(1));
    let cases = [
        ("village", 4, Rules::preset(Preset::Bft)),
        ("a second", 1, second),
    ];
    let cases = cases.into_iter().map(|(name, founders, rules)| {
        let town = VoterTown::found(rules, founders);
        let state = town.state();
        let turn = |view| key_hex(&state.leader(View(view)).expect("there are voters"));
        let views = [0, 1, 2, 3, 4, 5, 6, 19, 20, 21, 22, 100, u32::MAX];
        let views =
            views.map(|view| json!({ "view": view, "leader": turn(view), "ms": view_time_ms(state, View(view)) }));
        json!({ "name": name, "genesis": hex(&town.genesis.to_bytes()), "views": views })
    });
    cases.collect()
}

/// What so many ViewChanges of view 9 leave open, of three that are needed. A lock is a view and a
/// byte of its header.
fn locks() -> Vec<Value> {
    const NONE: Option<(u32, u8)> = None;
    let cases: [(&str, &[_]); 9] = [
        ("too few", &[NONE, NONE]),
        ("nobody is locked", &[NONE, NONE, NONE]),
        ("one of three is locked", &[NONE, Some((2, 7)), NONE]),
        (
            "one of four is locked: anything goes, and its header too",
            &[NONE, Some((2, 7)), NONE, NONE],
        ),
        (
            "two of four are locked on one header",
            &[NONE, Some((2, 7)), NONE, Some((2, 7))],
        ),
        (
            "two of four are locked: a quorum without the later lock is there",
            &[NONE, Some((2, 7)), NONE, Some((3, 8))],
        ),
        (
            "all are locked: the third lock binds least, the fourth binds too",
            { &[Some((5, 9)), Some((2, 7)), Some((3, 8)), Some((2, 7))] },
        ),
        (
            "all are locked on one header, in different views",
            &[Some((0, 7)), Some((2, 7)), Some((3, 7)), Some((1, 7))],
        ),
        (
            "three of four are locked",
            &[Some((1, 6)), Some((2, 7)), Some((3, 8)), NONE],
        ),
    ];
    let cases = cases.into_iter().map(|(name, locks)| {
        let lock = |lock: &Option<(u32, u8)>| lock.map(|(view, header)| (View(view), HeaderId([header; 32])));
        let open = Open::after(View(9), locks.iter().map(lock), 3);
        let may = |header: &u8| open.as_ref().is_some_and(|open| open.allows(View(9), &HeaderId([*header; 32])));
        let binds = |header: &u8| open.as_ref().is_some_and(|open| open.is_forced(&HeaderId([*header; 32])));
        let binding: Vec<u8> = (6..10).filter(binds).collect();
        json!({
            "name": name,
            "locks": locks.iter().map(|lock| lock.map(|(view, header)| [view, header.into()])).collect::<Vec<_>>(),
            "anything": may(&1),
            "these": binding,
            "first": open.as_ref().and_then(Open::forced).map(|header| header.0[0]),
        })
    });
    cases.collect()
}

#[test]
fn certificates_and_proofs_are_those_of_the_vectors() {
    let five = five();
    let (proofs, refused_proofs) = proofs(&five);
    check(
        "ledger-certificates.json",
        &json!({
            "genesis": hex(&five.genesis.to_bytes()),
            "certificates": five.certificates.iter().map(|it| hex(&it.to_bytes())).collect::<Vec<_>>(),
            "refused_certificates": refused_certificates(&five),
            "proofs": proofs,
            "refused_proofs": refused_proofs,
        }),
    );
}

#[test]
fn views_and_locks_are_those_of_the_vectors() {
    check(
        "ledger-views.json",
        &json!({ "turns": views(), "locks": locks() }),
    );
}
