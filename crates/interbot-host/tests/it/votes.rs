//! Voting and recovery through the host's handle.

use interbot::UnixMillis;
use interbot::crypto::RustCrypto;
use interbot::membership::{Bootstrap, Genesis, MembershipEvent, ProposalOutcome};
use interbot_host::voting::OwnerCommand;
use interbot_host::{Change, ChatCommands, Rules};

use super::*;

/// Three who found together, so that each has a vote at once.
pub(super) async fn three() -> [Community; 3] {
    let seeds: [[u8; 32]; 3] = std::array::from_fn(|_| random_seed());
    let identities = seeds.map(Identity::from_seed);
    let founders = [
        (&identities[0], "ann"),
        (&identities[1], "bob"),
        (&identities[2], "cleo"),
    ];
    let genesis = Genesis::create(Rules::default(), [7; 16], "", &founders, &RustCrypto)
        .expect("it is valid");
    let mut bots = Vec::new();
    for identity in identities {
        let genesis = Box::new(genesis.clone());
        let bot = Community::with_store(identity, MemoryStore::default())
            .listen("127.0.0.1:0")
            .found();
        let bot = bot.configure(move |mut config| {
            config.community = genesis.community();
            config.membership = Some(Bootstrap::Genesis(genesis));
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
    until_voters(&[&bots[0], &bots[1], &bots[2]]).await;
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

/// Waits for a membership event that satisfies `is_wanted`, and returns the text for the owner.
pub(super) async fn told(bot: &Community, is_wanted: impl Fn(&MembershipEvent) -> bool) -> String {
    let found = event(bot, |event| {
        matches!(&event, CommunityEvent::Membership(inner) if is_wanted(inner)).then_some(event)
    })
    .await;
    ChatCommands::new(bot.clone()).tell(&found).await.join(" ")
}

#[tokio::test]
async fn removal_is_shown_voted_on_and_explained() {
    let [ann, bob, cleo] = three().await;
    let change = Change::Remove {
        key: cleo.id(),
        cutoff: UnixMillis(0),
    };
    let receipt = ann
        .propose(change, "too loud")
        .await
        .expect("a voter proposes");
    let id = receipt.proposal.expect("it is committed");
    let subject = format!(
        "remove {} (\"cleo\") and void all its data",
        &cleo.id().to_string()[..20]
    );
    assert_eq!(
        receipt.text,
        format!("This bot proposes to {subject}, and votes yes. It is proposal 1.")
    );

    let open = event(&bob, |event| match event {
        CommunityEvent::Proposed(open) => Some(open),
        _ => None,
    })
    .await;
    let author = format!("{} (\"ann\")", &ann.id().to_string()[..20]);
    let expected = format!("Proposal 1: {subject}. Proposed by {author}: \"too loud\". So far ");
    assert!(open.to_string().starts_with(&expected), "{open}");
    assert_eq!((open.id(), open.own_vote), (id, None));
    assert_eq!(bob.decision(1).await.expect("it runs"), None);

    let receipt = bob.vote(id, Choice::Yes).await.expect("it is open");
    assert_eq!(
        receipt.text,
        format!("This bot votes yes on proposal 1: {subject}.")
    );
    let text = told(&cleo, |event| {
        matches!(event, MembershipEvent::MemberChanged { status: None, .. })
    })
    .await;
    let expected =
        format!("This bot was removed by proposal 1 of {author}: \"too loud\" (2 yes, 0 no).");
    assert!(text.starts_with(&expected), "{text}");
    let decision = cleo
        .decision(1)
        .await
        .expect("it runs")
        .expect("it is decided");
    assert_eq!(decision.outcome, ProposalOutcome::Passed);
}

#[tokio::test]
async fn command_without_quorum_stays_pending_until_recovery_drops_it() {
    let [ann, bob, cleo] = three().await;
    for bot in [&bob, &cleo] {
        bot.stop().await.expect("nothing waits");
    }
    let wait = async {
        while ann
            .with(|node, _| node.health())
            .await
            .expect("it runs")
            .is_some_and(|health| health.can_decide())
        {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(SOON, wait).await.expect("the loss is noticed");
    let receipt = ann
        .propose(Change::Amend(Rules::simple_majority()), "")
        .await
        .expect("it is valid");
    assert!(
        receipt.pending.is_some() && receipt.text.contains("Too few validators"),
        "{receipt:?}"
    );

    let recover = OwnerCommand::Recover {
        voters: vec![ann.id()],
        height: None,
    };
    let preview = ann
        .execute(recover)
        .await
        .expect("it is valid")
        .preview
        .expect("it has one");
    assert_eq!((preview.voters, preview.demoted.len()), (vec![ann.id()], 2));
    ann.execute(OwnerCommand::Confirm(preview.checkpoint))
        .await
        .expect("it was previewed");
    let text = told(&ann, |event| {
        matches!(event, MembershipEvent::SubmissionFailed { .. })
    })
    .await;
    assert!(text.contains("was dropped"), "{text}");
    until_voters(&[&ann]).await;
}
