//! What listings come to, and which count for nothing.

use super::*;

/// The communities that listings are made for.
pub(super) fn towns() -> Vec<(&'static str, VoterTown)> {
    let village = Rules::preset(Preset::Bft);
    let mut five = VoterTown::found(village.clone(), 5);
    five.close(|it| {
        let asked = it.admit(1, 6);
        it.votes(asked, "yyyy");
    });
    five.close(|it| {
        let asked = it.remove(2, 6);
        it.votes(asked, "nnya");
    });
    five.close(|it| {
        let asked = it.remove(1, 4);
        it.votes(asked, "yyy");
    });
    five.close(|it| {
        let asked = it.admit(2, 4);
        it.votes(asked, "yy");
    });
    five.close(|it| it.here(5));
    five.close(|it| it.here(4));
    let mut ten = VoterTown::found(village.clone(), 10);
    ten.close(|it| {
        let asked = it.admit(1, 11);
        it.votes(asked, "nnnnnnn");
    });
    let mut one = VoterTown::found(village, 1);
    for newcomer in [2, 3, 4] {
        one.close(|it| {
            let asked = it.admit(1, newcomer);
            it.votes(asked, "y");
        });
    }
    let mut seed = VoterTown::found(Rules::preset(Preset::Majority), 5);
    seed.close(|it| {
        let asked = it.amend(1, |rules| rules.faults = Tolerance::Third);
        it.votes(asked, "yyy");
    });
    seed.close(|it| it.here(1));
    [("five", five), ("ten", ten), ("one", one), ("seed", seed)].into()
}

/// What is listed, for which community, after which of its heights.
type HeightCase = (&'static str, &'static str, usize, fn(&mut Round));

/// One question of member 1, and the answers.
fn admit(it: &mut Round, answers: &str) {
    let asked = it.admit(1, 20);
    it.votes(asked, answers);
}

fn remove(it: &mut Round, author: u8, subject: u8, answers: &str) {
    let asked = it.remove(author, subject);
    it.votes(asked, answers);
}

fn amend(it: &mut Round, author: u8, answers: &str) {
    let asked = it.amend(author, |rules| rules.least += 1);
    it.votes(asked, answers);
}

const COUNTED: &[HeightCase] = &[
    ("let in at once by a quorum of yes", "five", 0, |it| {
        admit(it, "yyyy")
    }),
    (
        "a quorum of yes lets in whatever the others say",
        "ten",
        0,
        |it| admit(it, "yyyyyyynnn"),
    ),
    (
        "let in after a week by a single answer, a yes",
        "five",
        0,
        |it| admit(it, "y"),
    ),
    (
        "let in after a week: more yes than no, fewer than half of all",
        "ten",
        0,
        |it| admit(it, "yyn"),
    ),
    ("a tie is a no", "five", 0, |it| admit(it, "yynn")),
    (
        "an abstention is an answer: two yes of four are a tie",
        "five",
        0,
        |it| admit(it, "yyna"),
    ),
    ("no answer at all is a no", "five", 0, |it| admit(it, "")),
    ("removed after a week, by two", "five", 0, |it| {
        remove(it, 1, 5, "yy")
    }),
    ("one yes removes nobody", "five", 0, |it| {
        remove(it, 1, 5, "y")
    }),
    ("the subject's yes is not the second one", "five", 0, |it| {
        remove(it, 1, 5, "y___y")
    }),
    ("the subject's no does not make a tie", "five", 0, |it| {
        remove(it, 1, 5, "yyn_n")
    }),
    (
        "the subject's yes does not make a quorum, so two who are silent fall asleep",
        "ten",
        1,
        |it| {
            remove(it, 1, 7, "yyyy__y");
        },
    ),
    ("a new one is removed", "five", 2, |it| {
        remove(it, 1, 6, "yyy")
    }),
    (
        "rules take a quorum of yes: one less is a no, also after a week",
        "five",
        0,
        |it| amend(it, 1, "yyy"),
    ),
    ("new rules by a quorum of yes", "five", 0, |it| {
        amend(it, 1, "yyyyn")
    }),
    (
        "who wants to go goes at once, whatever others say, and nobody has to answer",
        "five",
        0,
        |it| {
            remove(it, 5, 5, "nnn");
        },
    ),
    ("one that sleeps goes", "five", 2, |it| remove(it, 5, 5, "")),
    ("one that is new goes", "five", 2, |it| remove(it, 6, 6, "")),
    (
        "who answers, if only to abstain, is there; the author who does not is not",
        "five",
        0,
        |it| {
            remove(it, 5, 1, "nnna");
        },
    ),
    ("the subject that answers is there", "five", 0, |it| {
        remove(it, 1, 5, "nnn_n")
    }),
    (
        "three would be left, so nobody falls asleep",
        "five",
        0,
        |it| admit(it, "nnn"),
    ),
    (
        "who is listed as here is not among those left",
        "five",
        2,
        |it| {
            admit(it, "nnn");
            it.here(5);
        },
    ),
    (
        "who answers only what is decided at once is silent",
        "ten",
        1,
        |it| {
            admit(it, "yyyyy");
            let asked = it.admit(2, 21);
            it.votes(asked, "nnnn_n");
        },
    ),
    ("a ballot without answers is silence", "five", 0, |it| {
        admit(it, "nnnn");
        let place = it.place(0);
        it.ballot(place, 5, Vec::new());
    }),
    ("who is removed is not silent too", "five", 0, |it| {
        remove(it, 5, 5, "");
        admit(it, "yynn");
    }),
    (
        "silent, without records and here: a voter still",
        "five",
        0,
        |it| {
            admit(it, "nnnn");
            it.here(5);
        },
    ),
    (
        "the quorum is that of before: three yes are too few, though only four voters are left",
        "five",
        0,
        |it| {
            remove(it, 1, 5, "yyyy");
            amend(it, 2, "yyy");
        },
    ),
    (
        "the ballot of one that is removed before in the list counts",
        "five",
        0,
        |it| {
            remove(it, 1, 5, "yyyy");
            let asked = it.admit(2, 20);
            it.votes(asked, "yn__y");
        },
    ),
    (
        "who is removed later in the list may ask",
        "five",
        0,
        |it| {
            let asked = it.admit(5, 20);
            it.votes(asked, "yyyy");
            remove(it, 1, 5, "yyyy");
        },
    ),
    (
        "silence does what the rules of before say",
        "five",
        0,
        |it| {
            let asked = it.amend(1, |rules| {
                (rules.silence, rules.least) = (Silence::Leaves, 5)
            });
            it.votes(asked, "yyyy");
            let asked = it.admit(2, 20);
            it.votes(asked, "nnnn");
        },
    ),
    (
        "rules that were refused are in nobody's way",
        "five",
        0,
        |it| {
            amend(it, 1, "yyy");
            amend(it, 2, "yyyy");
        },
    ),
    (
        "asked twice about one member, which the first no does not hinder",
        "five",
        2,
        |it| {
            remove(it, 1, 6, "nnn");
            remove(it, 3, 6, "yyy");
        },
    ),
    (
        "asked at the height that decided its author's last question",
        "five",
        2,
        |it| {
            it.ask_at(2, 2, Ask::Remove(key(6)));
        },
    ),
    (
        "asked at an earlier one, by somebody else, about one that was not removed there",
        "five",
        2,
        |it| {
            it.ask_at(1, 3, Ask::Remove(key(6)));
        },
    ),
    (
        "asked, and answered, before its author slept",
        "five",
        5,
        |it| {
            let asked = it.ask_at(1, 5, Ask::Remove(key(6)));
            let place = it.place(1);
            it.ballot(place, 5, [(asked, Vote::Yes)].into());
        },
    ),
    ("one of two new ones gets its vote", "five", 4, |it| {
        it.here(6)
    }),
    (
        "as many as a quorum bears, and those without records besides",
        "ten",
        1,
        |it| {
            [2, 8, 4, 10, 6]
                .into_iter()
                .for_each(|member| it.here(member));
        },
    ),
    (
        "two get their vote: the quorum of before bears two, the next one does not",
        "ten",
        1,
        |it| {
            remove(it, 1, 7, "yyyyy");
            (8..10).for_each(|member| it.here(member));
        },
    ),
    ("who is removed is not here", "five", 2, |it| {
        remove(it, 1, 5, "yyy");
        it.here(5);
    }),
    ("two join one who was alone", "one", 3, |it| {
        (2..4).for_each(|member| it.here(member))
    }),
    ("one alone without records", "one", 3, |it| it.here(1)),
    (
        "by the rules of seed who is silent once is out, also when it is here",
        "seed",
        0,
        |it| {
            admit(it, "yy");
            it.here(5);
        },
    ),
    (
        "by the rules of seed three of five sign, and decide at once",
        "seed",
        0,
        |it| amend(it, 1, "yyynn"),
    ),
    ("nothing, of any date", "five", 0, |it| {
        it.listing.date = UnixMillis(0)
    }),
    ("ballots alone", "five", 0, |it| {
        it.votes(StatementId([1; 32]), "yyyy")
    }),
];

const REFUSED: &[HeightCase] = &[
    ("a statement that is not there", "five", 0, |it| {
        it.listing.questions.push(StatementId([1; 32]))
    }),
    ("a question that takes the last one back", "five", 0, |it| {
        let id = it.say(
            it.place(0),
            1,
            Body::Question {
                number: 1,
                ask: None,
                text: Bytes::new(),
            },
        );
        it.listing.questions.push(id);
    }),
    ("a ballot among the questions", "five", 0, |it| {
        let id = it.say(
            it.place(0),
            1,
            Body::Ballot(Ballot {
                number: 1,
                answers: Vec::new(),
            }),
        );
        it.listing.questions.push(id);
    }),
    ("a Prepare among the ballots", "five", 0, |it| {
        let id = it.say(
            it.place(0),
            1,
            Body::Prepare {
                view: View(0),
                header: HeaderId([1; 32]),
            },
        );
        it.listing.ballots.insert(id);
    }),
    ("a question among those who are here", "five", 0, |it| {
        let id = it.remove(1, 2);
        it.listing.activations.insert(id);
    }),
    ("a stranger's question", "five", 0, |it| {
        remove(it, 20, 1, "")
    }),
    ("a new one's question", "five", 2, |it| remove(it, 6, 1, "")),
    ("a question of one that sleeps", "five", 2, |it| {
        remove(it, 5, 1, "")
    }),
    (
        "a question of one that is removed before in the list",
        "five",
        0,
        |it| {
            remove(it, 1, 5, "yyyy");
            let asked = it.admit(5, 20);
            it.votes(asked, "yyyy");
        },
    ),
    ("a new one's ballot", "five", 2, |it| admit(it, "_____y")),
    ("a ballot of one that sleeps", "five", 2, |it| {
        admit(it, "____y")
    }),
    (
        "a ballot from before its author was removed, who votes again",
        "five",
        6,
        |it| {
            let place = it.place(0);
            it.ballot(place, 4, Vec::new());
        },
    ),
    ("a stranger who is here", "five", 0, |it| it.here(20)),
    (
        "one is here that is let in by the same list",
        "five",
        0,
        |it| {
            admit(it, "yyyy");
            it.here(20);
        },
    ),
    ("an application made for another sponsor", "five", 0, |it| {
        let application = application(it.town.state().community(), 20, 2);
        it.ask(1, Ask::Admit(application));
    }),
    ("a member that sleeps is let in", "five", 2, |it| {
        it.admit(1, 5);
    }),
    ("one is let in twice", "five", 0, |it| {
        admit(it, "yyyy");
        it.admit(2, 20);
    }),
    ("a stranger is removed", "five", 0, |it| {
        remove(it, 1, 20, "")
    }),
    ("one is removed twice", "five", 0, |it| {
        remove(it, 1, 5, "yyyy");
        remove(it, 2, 5, "yyyy");
    }),
    ("the only voter goes", "one", 3, |it| remove(it, 1, 1, "y")),
    ("the only voter goes, and two others come", "one", 3, |it| {
        remove(it, 1, 1, "y");
        (2..4).for_each(|member| it.here(member));
    }),
    ("rules out of range", "five", 0, |it| {
        it.amend(1, |rules| rules.least = 0);
    }),
    (
        "two questions of one author, of which the first is refused",
        "five",
        0,
        |it| {
            admit(it, "nnnn");
            it.admit(1, 21);
        },
    ),
    (
        "asked before its author's last question was refused",
        "five",
        2,
        |it| {
            it.ask_at(1, 2, Ask::Remove(key(5)));
        },
    ),
    (
        "asked before its author was removed, who votes again",
        "five",
        6,
        |it| {
            it.ask_at(2, 4, Ask::Remove(key(5)));
        },
    ),
    (
        "asked before its subject was removed, who is a member again",
        "five",
        4,
        |it| {
            it.ask_at(2, 3, Ask::Remove(key(4)));
        },
    ),
    (
        "asked before its subject was removed, who is to be a member again",
        "five",
        3,
        |it| {
            let application = application(it.town.state().community(), 4, 3);
            it.ask_at(2, 3, Ask::Admit(application));
        },
    ),
    (
        "one is removed that is let in by the same list",
        "five",
        0,
        |it| {
            admit(it, "yyyy");
            it.remove(2, 20);
        },
    ),
    ("two new rules", "five", 0, |it| {
        amend(it, 1, "yyyy");
        amend(it, 2, "yyyy");
    }),
    (
        "new rules that were asked for before others passed",
        "seed",
        2,
        |it| {
            let rules = it.town.state().rules().clone();
            it.ask_at(0, 2, Ask::Amend(rules));
        },
    ),
    ("here, but a height ago", "five", 5, |it| {
        let id = it.say(it.place(4), 6, Body::Here([6; 16]));
        it.listing.activations.insert(id);
    }),
    ("two ballots of one author", "five", 0, |it| {
        let place = it.place(0);
        (1..3).for_each(|n| it.ballot(place, 1, [(StatementId([n; 32]), Vote::Yes)].into()));
    }),
    ("one is here twice", "five", 0, |it| {
        it.here(1);
        let id = it.say(it.place(0), 1, Body::Here([0; 16]));
        it.listing.activations.insert(id);
    }),
    ("two of four get their vote", "five", 2, |it| {
        (5..7).for_each(|member| it.here(member))
    }),
    ("one more than a quorum bears", "ten", 1, |it| {
        (8..11).for_each(|member| it.here(member))
    }),
    ("one joins one who was alone", "one", 3, |it| it.here(2)),
    (
        "one joins one who was alone, and has lost its records",
        "one",
        3,
        |it| (1..3).for_each(|member| it.here(member)),
    ),
    ("three join one who was alone", "one", 3, |it| {
        (2..5).for_each(|member| it.here(member))
    }),
];

fn reason(why: InvalidStatement) -> &'static str {
    match why {
        InvalidStatement::Missing => "missing",
        InvalidStatement::Misplaced => "misplaced",
        InvalidStatement::Author => "author",
        InvalidStatement::Sponsor => "sponsor",
        InvalidStatement::Subject => "subject",
        InvalidStatement::LastVoter => "last voter",
        InvalidStatement::Rules => "rules",
        InvalidStatement::Over => "over",
    }
}

fn cases(towns: &[(&str, VoterTown)], cases: &[HeightCase]) -> Vec<Value> {
    let case = |(name, community, after, put): &HeightCase| {
        let (_, town) = towns
            .iter()
            .find(|(name, _)| name == community)
            .expect("one of them");
        let round = town.at(*after).round(put);
        let listing = round.listing.to_bytes();
        assert_eq!(Listing::from_bytes(&listing).as_ref(), Ok(&round.listing));
        let mut case = json!({
            "name": name,
            "community": community,
            "after": after,
            "listing": hex(&listing),
            "statements": round.statements(),
        });
        match round.next() {
            Ok((header, state)) => {
                assert_eq!(
                    round.town.state().after(&header).as_ref(),
                    Some(&state),
                    "{name}"
                );
                let others = state
                    .members()
                    .map(|(key, _)| key)
                    .filter(|key| !state.is_voter(key));
                case["header"] = hex(&header.to_bytes()).into();
                case["voters"] = state.voters().iter().map(key_hex).collect();
                case["others"] = others.map(key_hex).collect();
            }
            Err((_, why)) => case["reason"] = reason(why).into(),
        }
        case
    };
    cases.iter().map(case).collect()
}

fn refused_layouts() -> Vec<Value> {
    let name = |n: u8| StatementId([n; 32]);
    let listing = Listing {
        date: DATE,
        questions: [name(2), name(1)].into(),
        ballots: [name(3), name(4)].into(),
        activations: [name(5), name(6)].into(),
    };
    let bytes = listing.to_bytes();
    // Of each list: where its first name is.
    let [ballots, activations] = [8 + 4 + 64 + 4, 8 + 2 * (4 + 64) + 4];
    let repeated = |at: usize| with(&bytes, at + 32, &bytes[at..at + 32]);
    [
        ("one byte short", shorter(&bytes)),
        ("trailing byte", longer(&bytes)),
        ("ballots out of order", with(&bytes, ballots, &[9; 32])),
        ("a ballot twice", repeated(ballots)),
        (
            "those who are here out of order",
            with(&bytes, activations, &[9; 32]),
        ),
        ("one is here twice", repeated(activations)),
        ("a count of four billion", with(&bytes, 8, &[0xff; 4])),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        assert!(Listing::from_bytes(&bytes).is_err(), "{name}");
        json!({ "name": name, "listing": hex(&bytes), "reason": "layout" })
    })
    .collect()
}

#[test]
fn what_listings_come_to_is_that_of_the_vectors() {
    let towns = towns();
    let communities = towns.iter().map(|(name, town)| {
        let certificates = town.certificates.iter().map(|it| hex(&it.to_bytes()));
        json!({
            "name": name,
            "genesis": hex(&town.genesis.to_bytes()),
            "certificates": certificates.collect::<Vec<_>>(),
        })
    });
    let (counted, refused) = (cases(&towns, COUNTED), cases(&towns, REFUSED));
    assert!(
        counted.iter().all(|case| case["reason"].is_null()),
        "one is refused"
    );
    assert!(
        refused.iter().all(|case| case["header"].is_null()),
        "one is fine"
    );
    check(
        "ledger-heights.json",
        &json!({
            "communities": communities.collect::<Vec<_>>(),
            "listings": counted,
            "refused_listings": refused,
            "refused_layouts": refused_layouts(),
        }),
    );
}
