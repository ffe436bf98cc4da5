//! Questions to people, and what they read.

use interbot::crypto::RustCrypto;
use interbot::node::Origin;
use interbot::protocol::ledger::{Founding, Genesis, Journal, Rules};
use interbot_host::{Ask, ChatCommands, Preset};

use super::*;

/// Three who found together, so that each has a vote at once.
pub(super) async fn three() -> [Community; 3] {
    let seeds: [[u8; 32]; 3] = std::array::from_fn(|_| random_seed());
    let identities = seeds.map(Identity::from_seed);
    let mut founders = identities.each_ref().map(Identity::id);
    founders.sort_unstable();
    let rules = Rules::preset(Preset::Bft);
    let founding = Founding {
        rules,
        nonce: [7; 16],
        text: "our village".into(),
        founders: founders.into(),
    };
    let signatures = identities
        .each_ref()
        .map(|one| (one.id(), founding.sign(&*one.signer(&RustCrypto))));
    let genesis = Genesis::new(founding, &signatures, &RustCrypto).expect("all signed");
    let mut bots = Vec::new();
    for identity in identities {
        let genesis = Box::new(genesis.clone());
        let bot = Community::with_store(identity, MemoryStore::default())
            .listen("127.0.0.1:0")
            .found();
        let bot = bot.configure(move |mut config| {
            config.community = genesis.founding().community();
            config.ledger = Some(Origin::Genesis {
                genesis,
                journal: Journal::New,
            });
            config
        });
        bots.push(bot.start().await.expect("it begins"));
    }
    let (first, address) = (
        bots[0].id(),
        bots[0].address().expect("it listens").to_owned(),
    );
    for bot in &bots[1..] {
        let address = address.clone();
        bot.with(move |node, now| node.dial(now, first, address))
            .await
            .expect("it runs")
            .expect("it is a member");
    }
    bots.try_into().expect("three")
}

pub(super) async fn event<T>(bot: &Community, pick: impl Fn(CommunityEvent) -> Option<T>) -> T {
    let wait = async {
        loop {
            if let Some(found) = pick(bot.next().await.expect("it runs")) {
                return found;
            }
        }
    };
    timeout(SOON, wait).await.expect("it happens soon")
}

#[tokio::test]
async fn an_owner_reads_what_follows_votes_and_reads_why() {
    let [ann, bob, cleo] = three().await;
    let id = ann
        .propose(Ask::Remove(cleo.id()), "too loud")
        .await
        .expect("a member asks");
    let asked = event(&bob, |event| {
        if let CommunityEvent::Asked(asked) = event {
            Some(asked)
        } else {
            None
        }
    })
    .await;
    let (who, author) = (&cleo.id().to_string()[..20], ann.id().short());
    assert_eq!(
        asked
            .to_string()
            .split(" So far")
            .next()
            .expect("it begins"),
        format!(
            "{}: remove {who}? {author} asks: \"too loud\". If it passes, 2 of 2 voters decide, now 2 of 3.",
            asked.name()
        )
    );
    let open = ann.questions().await.expect("it runs");
    assert_eq!(
        (open.len(), open[0].id, open[0].answer),
        (1, id, Some(Vote::Yes))
    );
    assert!(
        open[0].to_string().ends_with(" This bot said yes."),
        "{}",
        open[0]
    );
    assert_eq!(ann.explain(id).await.expect("it runs"), None, "it is open");
    // Who cannot answer is not asked to.
    let charge = event(&cleo, |event| {
        matches!(event, CommunityEvent::Asked(_)).then_some(event)
    })
    .await;
    let told = ChatCommands::new(cleo.clone())
        .tell(&charge)
        .await
        .join(" ");
    assert!(
        told.contains("too loud") && told.ends_with("This bot's own answer does not count."),
        "{told}"
    );
    // Nothing votes by itself.
    assert_eq!(bob.questions().await.expect("it runs")[0].answer, None);
    asked.vote(Vote::Yes).await.expect("it is open");
    let decided = CommunityEvent::Decided {
        question: id,
        has_passed: true,
    };
    for bot in [&ann, &bob] {
        event(bot, |event| (event == decided).then_some(())).await;
    }
    // Also who is out reads why.
    for (bot, who) in [
        (&ann, cleo.id().short()),
        (&bob, cleo.id().short()),
        (&cleo, "This bot".into()),
    ] {
        let gone = event(bot, |event| {
            matches!(event, CommunityEvent::Removed { .. }).then_some(event)
        })
        .await;
        let told = ChatCommands::new(bot.clone()).tell(&gone).await.join(" ");
        assert!(
            told.starts_with(&format!(
                "{who} is no member any more. {author} asked for it: \"too loud\""
            )),
            "{told}"
        );
    }
    // Two signatures make the height, and the third bot may hear of nothing but the outcome.
    let (anns, bobs) = (
        ann.explain(id).await.expect("it runs"),
        bob.explain(id).await.expect("it runs"),
    );
    let why = anns.or(bobs).expect("one of them took part").to_string();
    assert!(
        why.ends_with("2 of 3 voters said yes, 0 no, 0 neither. 2 yes decide at once."),
        "{why}"
    );
    let error = asked
        .vote(Vote::No)
        .await
        .expect_err("it is decided")
        .to_string();
    assert_eq!(
        error,
        "there is no such question open: it may be decided already"
    );
}
