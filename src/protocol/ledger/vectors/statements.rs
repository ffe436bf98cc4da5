//! Statements of every kind, and what is none.

use super::*;

fn here() -> CommunityId {
    CommunityId::from_name("ledger vectors")
}

fn place() -> Place {
    Place {
        height: Height(0x0102_0304),
        header: HeaderId([4; 32]),
    }
}

fn bodies() -> Vec<(&'static str, Body)> {
    let (view, header) = (View(1), HeaderId([5; 32]));
    let ask = |ask| Body::Question {
        number: 0x0506,
        ask,
        text: words(),
    };
    let id = |n| StatementId([n; 32]);
    let (questions, ballots, activations) =
        ([id(9), id(8)].into(), [id(1), id(2)].into(), [id(3)].into());
    let listing = Listing {
        date: DATE,
        questions,
        ballots,
        activations,
    };
    let answers = [Vote::No, Vote::Yes, Vote::Abstain];
    let answers = (6..)
        .zip(answers)
        .map(|(n, answer)| (StatementId([n; 32]), answer))
        .collect();
    let silent = Body::Question {
        number: 0,
        ask: None,
        text: Bytes::new(),
    };
    [
        (
            "Question, Admit",
            ask(Some(Ask::Admit(application(&here(), 9, 1)))),
        ),
        ("Question, Remove", ask(Some(Ask::Remove(key(4))))),
        (
            "Question, Amend",
            ask(Some(Ask::Amend(Rules::preset(Preset::Majority)))),
        ),
        ("Question that takes the last one back", ask(None)),
        ("Question without a word", silent),
        ("Ballot", Body::Ballot(Ballot { number: 8, answers })),
        (
            "Ballot without answers",
            Body::Ballot(Ballot {
                number: u64::MAX,
                answers: Vec::new(),
            }),
        ),
        ("Here", Body::Here([3; 16])),
        (
            "PrePrepare",
            Body::PrePrepare {
                view,
                header,
                listing,
            },
        ),
        ("Prepare", Body::Prepare { view, header }),
        ("Commit", Body::Commit { view, header }),
        (
            "ViewChange without a Commit",
            Body::ViewChange {
                view: View(2),
                locked: None,
            },
        ),
        (
            "ViewChange",
            Body::ViewChange {
                view: View(2),
                locked: Some((view, header)),
            },
        ),
    ]
    .into()
}

fn say(community: &CommunityId, author: u8, body: Body) -> Statement {
    Statement::new(community, key(author), place(), body, &*signer(author)).expect("it fits")
}

/// What an author signs.
fn signed_bytes(community: &CommunityId, unsigned: &[u8]) -> Vec<u8> {
    [b"interbot ledger\0", &community.as_bytes()[..], unsigned].concat()
}

fn sign(unsigned: &[u8], author: u8) -> Vec<u8> {
    [
        unsigned,
        &signer(author).sign(&signed_bytes(&here(), unsigned)),
    ]
    .concat()
}

fn statements() -> Vec<Value> {
    let statements = bodies().into_iter().map(|(name, body)| {
        let statement = say(&here(), 1, body);
        let bytes = statement.bytes();
        assert!(statement.verify(&here(), &RustCrypto));
        json!({
            "name": name,
            "statement": hex(bytes),
            "signed": hex(&signed_bytes(&here(), &bytes[..bytes.len() - 64])),
            "id": hex(&statement.id().0),
        })
    });
    statements.collect()
}

/// Kind, author, place.
const HEAD: usize = 1 + 32 + 40;

/// A body that no honest bot signs, signed all the same.
fn odd(kind: u8, body: &[&[u8]]) -> Vec<u8> {
    let head = [
        &[kind][..],
        key(1).as_bytes(),
        &place().height.0.to_be_bytes(),
        &place().header.0,
    ]
    .concat();
    sign(&[&head[..], &body.concat()].concat(), 1)
}

fn refused_statements() -> Vec<Value> {
    let find = |wanted: &str| {
        let (_, body) = bodies()
            .into_iter()
            .find(|(name, _)| *name == wanted)
            .expect("one of them");
        let bytes = say(&here(), 1, body).bytes().to_vec();
        (bytes[..bytes.len() - 64].to_vec(), bytes)
    };
    let ((unsigned, ballot), (admit, _)) = (find("Ballot"), find("Question, Admit"));
    let ((amend, _), (view_change, _), (offer, _)) = (
        find("Question, Amend"),
        find("ViewChange"),
        find("PrePrepare"),
    );
    let elsewhere = CommunityId::from_name("elsewhere");
    // number, count, then 33 bytes for each answer
    let answer = |at: usize| &unsigned[HEAD + 10 + 33 * at..][..33];
    // number, what is asked, key, by, length and text, then the applicant's signature
    let (applicant, applied) = (HEAD + 9, HEAD + 9 + 32 + 32 + 2 + words().len());
    let question = |text: &[u8]| odd(1, &[&[0; 9], &(text.len() as u16).to_be_bytes(), text]);
    let answers = |count: u16| -> Vec<u8> {
        let ids = (0..count)
            .flat_map(|n| [&n.to_be_bytes()[..], &[0; 30], &[1]].concat())
            .collect::<Vec<u8>>();
        odd(2, &[&[0; 8], &count.to_be_bytes(), &ids])
    };
    assert!(Statement::read(&here(), answers(240).into()).is_ok());
    let mut weak = [0; 32];
    weak[0] = 1;
    [
        (
            "a bit of the kind flipped",
            flipped(&find("PrePrepare").1, 0),
        ),
        ("a bit of the author flipped", flipped(&ballot, 1)),
        ("a bit of the height flipped", flipped(&ballot, 40)),
        ("a bit of the header flipped", flipped(&ballot, 41)),
        ("a bit of the number flipped", flipped(&ballot, HEAD + 7)),
        (
            "a bit of a question's id flipped",
            flipped(&ballot, HEAD + 10 + 31),
        ),
        (
            "a bit of an answer flipped",
            flipped(&ballot, HEAD + 10 + 32),
        ),
        (
            "a bit of the signature flipped",
            flipped(&ballot, ballot.len() - 1),
        ),
        ("signed at another place", with(&ballot, 33, &[0; 40])),
        ("signed by another key", sign(&unsigned, 2)),
        (
            "signed for another community",
            say(&elsewhere, 1, Body::Here([3; 16])).bytes().to_vec(),
        ),
        (
            "signed without the words in front",
            [&unsigned[..], &signer(1).sign(&unsigned)].concat(),
        ),
        ("an author of small order, R of small order, s = 0", {
            [&with(&unsigned, 1, &weak)[..], &weak, &[0; 32]].concat()
        }),
        ("an application for another community", {
            let ask = Some(Ask::Admit(application(&elsewhere, 9, 1)));
            say(
                &here(),
                1,
                Body::Question {
                    number: 1,
                    ask,
                    text: words(),
                },
            )
            .bytes()
            .to_vec()
        }),
        (
            "an application with a bit of its signature flipped",
            sign(&flipped(&admit, applied), 1),
        ),
        (
            "an application with another text",
            sign(&flipped(&admit, applied - 1), 1),
        ),
        (
            "an application to another member than was signed",
            sign(&with(&admit, applicant + 32, key(2).as_bytes()), 1),
        ),
        (
            "an application for a key of mixed order",
            sign(&with(&admit, applicant, &mixed_order()), 1),
        ),
        ("empty", Vec::new()),
        ("one byte short", shorter(&ballot)),
        ("a byte behind the signature", longer(&ballot)),
        ("a byte behind the body", sign(&longer(&unsigned), 1)),
        ("the body one byte short", sign(&shorter(&unsigned), 1)),
        ("no signature", unsigned.clone()),
        (
            "a count above the list",
            sign(&changed(&unsigned, HEAD + 9, 4), 1),
        ),
        (
            "a count below the list",
            sign(&changed(&unsigned, HEAD + 9, 2), 1),
        ),
        (
            "answers out of order",
            sign(
                &with(&unsigned, HEAD + 10, &[answer(1), answer(0)].concat()),
                1,
            ),
        ),
        (
            "an answer twice",
            sign(&with(&unsigned, HEAD + 10 + 33, answer(0)), 1),
        ),
        (
            "answer 3",
            sign(&changed(&unsigned, unsigned.len() - 1, 3), 1),
        ),
        ("241 answers", answers(241)),
        ("kind 0", odd(0, &[])),
        ("kind 8", odd(8, &[&[3; 16]])),
        ("4 is asked", odd(1, &[&[0; 8], &[4], &[0; 2]])),
        (
            "rules that are no layout",
            sign(&changed(&amend, HEAD + 9 + 8, 2), 1),
        ),
        (
            "rules of 13 bytes",
            sign(&[&amend[..HEAD + 9], &amend[HEAD + 10..]].concat(), 1),
        ),
        ("text that is no UTF-8", question(&[0xff])),
        ("text of 2,049 bytes", question(&vec![b'x'; 2_049])),
        ("a Question without its text", odd(1, &[&[0; 9]])),
        ("a Here of 15 bytes", odd(3, &[&[3; 15]])),
        (
            "a PrePrepare with a byte behind its listing",
            sign(&longer(&offer), 1),
        ),
        ("a PrePrepare that lists ballots out of order", {
            // view, header, date, and two questions with their count
            let ballots = HEAD + 4 + 32 + 8 + 4 + 64 + 4;
            sign(&with(&offer, ballots, &[[2; 32], [1; 32]].concat()), 1)
        }),
        ("a Prepare without a header", odd(5, &[&[0; 4]])),
        (
            "a ViewChange with flag 2",
            sign(&changed(&view_change, HEAD + 4, 2), 1),
        ),
        ("a ViewChange without its flag", odd(7, &[&[0, 0, 0, 2]])),
        (
            "a ViewChange with flag 0 and a Commit",
            sign(&changed(&view_change, HEAD + 4, 0), 1),
        ),
        (
            "a ViewChange whose Commit is of its own view",
            sign(&changed(&view_change, HEAD + 8, 2), 1),
        ),
    ]
    .into_iter()
    .map(|(name, bytes)| {
        let reason = match Statement::read(&here(), bytes.clone().into()) {
            Err(_) => "layout",
            Ok(statement) if !statement.verify(&here(), &RustCrypto) => "signature",
            Ok(_) => panic!("{name} is fine"),
        };
        json!({ "name": name, "statement": hex(&bytes), "reason": reason })
    })
    .collect()
}

#[test]
fn statements_are_those_of_the_vectors() {
    check(
        "ledger-statements.json",
        &json!({
            "com": hex(here().as_bytes()),
            "place": hex(&[&place().height.0.to_be_bytes()[..], &place().header.0].concat()),
            "statements": statements(),
            "refused_statements": refused_statements(),
        }),
    );
}
