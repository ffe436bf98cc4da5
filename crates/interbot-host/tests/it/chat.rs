//! What people type in a chat, bans that members share, and who of them answers.

use interbot::membership::Change;
use interbot::{MembershipEvent, UnixMillis};
use interbot_host::voting::OwnerCommand;
use interbot_host::{
    BANS, BanError, ChatCommands, ChatLine, ChatReply, HostMask, MemberRole, wall_clock,
};

use super::*;

fn usual(place: &Place, name: &str) -> CommunityBuilder {
    Community::open(place.0.join(name)).listen("127.0.0.1:0")
}

async fn ask(chat: &ChatCommands, line: &str) -> ChatReply {
    let reply = chat
        .answer(&ChatLine {
            line,
            from: "ann",
            is_owner: true,
            is_private: true,
        })
        .await;
    for line in &reply.lines {
        assert!(
            line.len() <= 350 && !line.contains(char::is_control),
            "{line:?}"
        );
    }
    reply
}

async fn says(chat: &ChatCommands, line: &str) -> String {
    ask(chat, line).await.lines.join("\n")
}

/// Asks until the answer has this in it.
async fn says_soon(chat: &ChatCommands, line: &str, wanted: &str) -> String {
    let wait = async {
        loop {
            let said = says(chat, line).await;
            if said.contains(wanted) {
                return said;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(SOON, wait)
        .await
        .unwrap_or_else(|_| panic!("{line}: never {wanted}"))
}

#[tokio::test]
async fn a_pasted_line_brings_a_bot_and_what_it_knows_into_a_friends_community() {
    let place = Place::new();
    let ann = usual(&place, "ann")
        .found()
        .start()
        .await
        .expect("it founds");
    let bob = usual(&place, "bob")
        .found()
        .start()
        .await
        .expect("it founds");
    let [ann_chat, bob_chat] = [&ann, &bob].map(|bot| ChatCommands::new(bot.clone()));
    assert_eq!(
        ChatCommands::behind_sign(" \x0304,01!\x02what\x0f tea", "!").as_deref(),
        Some("what tea")
    );
    assert_eq!(ChatCommands::behind_sign("what!", "!"), None);
    assert_eq!(
        says(&ann_chat, "learn Tea = hot").await,
        "tea = hot: all bots know it now."
    );
    says(&ann_chat, "learn milk = warm").await;
    says(&bob_chat, "learn milk = cold").await;
    says(&bob_chat, "\x02learn\x02 \x0304,01toast = süß\x03 ").await;
    bob.put("own", "name", "mugbot")
        .await
        .expect("there is room");

    let invited = ask(&ann_chat, "invite").await;
    assert!(invited.is_secret && invited.lines.len() == 1, "{invited:?}");
    let line = &invited.lines[0];
    assert!(
        says(&bob_chat, &format!("join {}", &line[..100]))
            .await
            .contains("cut off")
    );
    let id = bob.id();
    drop(bob_chat);
    let bob = go(&place, bob, &format!("\x0304{line}\x03")).await;
    let bob_chat = ChatCommands::new(bob.clone());
    assert_eq!((bob.id(), bob.community()), (id, ann.community()));
    says_soon(&bob_chat, "what tea", "tea = hot").await;
    // Its own facts came along, and took nobody's place.
    says_soon(&ann_chat, "what toast", "toast = süß").await;
    assert_eq!(says(&ann_chat, "what milk").await, "milk = warm");
    assert!(
        says(&ann_chat, "why tea")
            .await
            .starts_with(&format!("tea: {} said what it is ", ann.id().short()))
    );
    assert!(
        says(&bob_chat, &format!("join {line}"))
            .await
            .contains("member of that community already")
    );

    says_soon(&ann_chat, "who", &format!("mugbot ({}): there", id.short())).await;
    assert!(
        says(&ann_chat, "community")
            .await
            .starts_with("2 members, 1 linked with this bot, 3 facts")
    );
    // Of two in a channel one speaks, whoever heard of the news first; what strangers say silences
    // nobody.
    ann.put("own", "name", "teabot")
        .await
        .expect("there is room");
    says_soon(&bob_chat, "who", "teabot").await;
    let (bots, names) = ([ann.clone(), bob.clone()], ["teabot", "mugbot"]);
    let mut order = places(&bots, "answer #tea").await;
    order.sort_unstable();
    let ([first, second], told) = (
        [0, 1].map(|at: usize| order[at].1),
        "The ban of eve!*@* holds for 7 d.",
    );
    bots[second].overhear("#tea", "eve", "cleo: never mind");
    assert!(bots[second].turn_to_answer("#tea", "cleo").comes().await);
    let turn = bots[second].turn_to_answer("#Tea", "cleo");
    bots[second].overhear("#tea", names[first], "cleo: hot");
    bots[first].overhear("#tea", "eve", told);
    assert!(!turn.comes().await && bots[first].turn_to_tell("#tea", told).comes().await);
    bots[second].overhear("#tea", names[first], told);
    assert!(
        !bots[second]
            .turn_to_tell("#tea", "The ban of eve!*@* holds for 6 d 23 h.")
            .comes()
            .await
    );
    drop(bots);
    bob.offer("echo", |_, text: Option<String>| async move { Ok(text) })
        .await
        .expect("a good name");
    says_soon(&ann_chat, "call MugBot echo hello you", "hello you").await;
    assert_eq!(
        says(&ann_chat, &format!("call {} echo", id.short())).await,
        "done"
    );
    assert_eq!(says(&ann_chat, "forget tea").await, "tea is forgotten.");
    says_soon(
        &bob_chat,
        "what tea",
        "nobody has said what `tea` is: `learn tea = TEXT` does",
    )
    .await;
}

/// Bob pastes a line, and starts again.
async fn go(place: &Place, bob: Community, line: &str) -> Community {
    let relocation = ask(&ChatCommands::new(bob.clone()), &format!("join {line}"))
        .await
        .relocation;
    bob.stop().await.expect("nothing waits");
    drop(bob);
    usual(place, "bob")
        .relocate(relocation.expect("it may go"))
        .start()
        .await
        .expect("it goes there")
}

#[tokio::test]
async fn a_used_line_says_so_and_the_next_one_brings_all_that_the_bot_knew() {
    let place = Place::new();
    let ann = usual(&place, "ann")
        .found()
        .start()
        .await
        .expect("it founds");
    let learner = Some(MemberRole::Learner);
    let [used, good] = [ann.invite_as(learner).await, ann.invite().await]
        .map(|line| line.expect("a member invites").to_string());
    let cleo = usual(&place, "cleo")
        .join(used.clone())
        .start()
        .await
        .expect("it joins");
    joins(&cleo).await;
    let bob = usual(&place, "bob")
        .found()
        .start()
        .await
        .expect("it founds");
    for fact in ["milk = cold", "tea = cold"] {
        says(&ChatCommands::new(bob.clone()), &format!("learn {fact}")).await;
    }
    says(&ChatCommands::new(ann.clone()), "learn tea = hot").await;
    let bob = go(&place, bob, &used).await;
    says_soon(
        &ChatCommands::new(bob.clone()),
        "community",
        "The invitation has expired or was already used.",
    )
    .await;
    // What it has taken along outlives its process.
    bob.stop().await.expect("nothing waits");
    drop(bob);
    let bob = usual(&place, "bob")
        .join(used)
        .start()
        .await
        .expect("it goes on");
    let bob = go(&place, bob, &good).await;
    joins(&bob).await;
    let ann = ChatCommands::new(ann);
    says_soon(&ann, "what milk", "milk = cold").await;
    assert_eq!(says(&ann, "what tea").await, "tea = hot");
}

#[tokio::test]
async fn removal_voids_writes_during_the_vote_only_if_a_cutoff_is_given() {
    let [ann, ..] = votes::three().await;
    let tomorrow = UnixMillis(wall_clock().0 + 86_400_000);
    for (line, voids) in [
        ("propose remove bob", false),
        ("propose remove bob cutoff=now", true),
    ] {
        let parsed = ann
            .with(move |node, _| OwnerCommand::parse(node, line))
            .await;
        assert!(
            matches!(parsed, Ok(Ok(OwnerCommand::Propose {
                change: Change::Remove { cutoff, .. },
                ..
            })) if (cutoff < tomorrow) == voids),
            "{line}: {parsed:?}"
        );
    }
}

#[tokio::test]
async fn owners_vote_by_small_numbers_and_mistakes_are_answered_with_the_next_step() {
    let [ann, bob, cleo] = votes::three().await;
    let chat = ChatCommands::new(ann.clone());
    assert_eq!(says(&chat, "proposals").await, "No proposals are open.");
    let subject = format!(
        "remove {} (\"cleo\") and void its data after ",
        &cleo.id().to_string()[..20]
    );
    let said = says(&chat, "remove Cleo too loud").await;
    assert!(
        said.contains(&subject) && said.ends_with("It is proposal 1."),
        "{said}"
    );
    let proposed = votes::event(&bob, |event| {
        matches!(event, CommunityEvent::Proposed(_)).then_some(event)
    })
    .await;
    let bob_chat = ChatCommands::new(bob);
    let told = bob_chat.tell(&proposed).await.join(" ");
    assert!(
        told.starts_with(&format!("Proposal 1: {subject}")),
        "{told}"
    );
    assert!(
        told.ends_with(" Type `vote 1 yes` or `vote 1 no`."),
        "{told}"
    );
    let said = says(&bob_chat, "vote 1 no").await;
    assert!(
        said.starts_with(&format!("This bot votes no on proposal 1: {subject}")),
        "{said}"
    );
    assert!(
        says(&bob_chat, "why 1")
            .await
            .ends_with("This bot voted no.")
    );
    says(&bob_chat, "vote 1 yes").await;
    says_soon(&chat, "why 1", "passed (2 yes, 0 no of 3 voters).").await;

    for (line, answer) in [
        ("dance", "`dance` is no command: `help` lists them"),
        (
            "what caf\u{fffd}",
            "some letters of this line cannot be read: set your chat program to UTF-8, and write it again",
        ),
        (
            "vote 1 perhaps",
            "type `vote NUMBER yes` or `vote NUMBER no`",
        ),
        (
            "vote 1 yes",
            "proposal 1 is not open; `proposals` lists the open ones",
        ),
        ("propose promote bob", "the proposal would change nothing"),
        (
            "propose remove bob role=voter",
            "`role=voter` is not an option of `propose remove`",
        ),
        (
            "learn tea",
            "write `learn KEY = TEXT`; `help learn` says more",
        ),
        ("join", "write `join LINE`; `help join` says more"),
        ("join hello", "expected a code that starts with `ibot1`"),
        (
            "call",
            "write `call BOT COMMAND TEXT`; `help call` says more",
        ),
        ("call eve uptime", "no known bot has the name or id `eve`"),
        (
            "ban add *!*@*",
            "write `ban add MASK REASON DAYS`; `help ban` says more",
        ),
        ("help dance", "`dance` is no command: `help` lists them"),
        (
            "why tea",
            "nobody has said anything about `tea`: `learn tea = TEXT` does",
        ),
        ("", ""),
        ("!!", ""),
        ("\x03", ""),
    ] {
        assert_eq!(says(&chat, line).await, answer, "{line}");
    }
    // Others in a channel could be faster with it.
    let reply = chat
        .answer(&ChatLine {
            line: "join ibot1x",
            from: "ann",
            is_owner: true,
            is_private: false,
        })
        .await;
    assert!(
        reply.relocation.is_none() && reply.lines[0].contains("have a new one made"),
        "{reply:?}"
    );
    for line in [
        "invite",
        "join x",
        "vote 1 yes",
        "remove eve",
        "propose remove bob",
        "withdraw 1",
        "resign",
        "leave",
        "recover ann",
        "follow x",
        "confirm x",
        "ban add a!b@c x",
    ] {
        let reply = chat
            .answer(&ChatLine {
                line,
                from: "eve",
                is_owner: false,
                is_private: false,
            })
            .await;
        let verb = line.split(' ').next().expect("a word");
        assert_eq!(
            reply.lines,
            [format!("`{verb}` is for this bot's owner: ask them")]
        );
    }
}

#[tokio::test]
async fn recovery_works_in_a_query_and_not_in_a_channel() {
    let [ann, bob, _cleo] = votes::three().await;
    let [ann_chat, bob_chat] = [&ann, &bob].map(|bot| ChatCommands::new(bot.clone()));
    let in_channel = ChatLine {
        line: "recover ann",
        from: "ann",
        is_owner: true,
        is_private: false,
    };
    assert_eq!(
        ann_chat.answer(&in_channel).await.lines,
        ["type `recover` in a query with the bot that you mean"]
    );

    let command = |text: String| {
        text.replace('\n', " ")
            .rsplit('`')
            .nth(1)
            .expect("a command")
            .to_owned()
    };
    let preview = says(&ann_chat, "recover ann bob").await;
    assert!(
        preview.contains("would lose their vote") && preview.contains("\"cleo\""),
        "{preview}"
    );
    let follow = command(says(&ann_chat, &command(preview)).await);
    says(&bob_chat, &follow).await;
    let preview = votes::told(&bob, |event| {
        matches!(event, MembershipEvent::CheckpointFetched(_))
    })
    .await;
    assert!(
        says(&bob_chat, &command(preview))
            .await
            .starts_with("This bot follows the checkpoint.")
    );
    until_voters(&[&ann, &bob]).await;
}

#[tokio::test]
async fn a_ban_holds_once_two_ask_for_it_whatever_their_reasons_and_one_command_takes_it_back() {
    let place = Place::new();
    let ann = usual(&place, "ann")
        .found()
        .start()
        .await
        .expect("it founds");
    let line = ann.invite().await.expect("a member invites").to_string();
    let bob = usual(&place, "bob")
        .join(line)
        .start()
        .await
        .expect("it joins");
    joins(&bob).await;
    until_voters(&[&ann, &bob]).await;
    let [ann_chat, bob_chat] = [&ann, &bob].map(|bot| ChatCommands::new(bot.clone()));
    let mask: HostMask = "*!*@spam.example".parse().expect("a mask");
    let begins = |event: &CommunityEvent| matches!(event, CommunityEvent::Banned { mask: it, .. } if *it == mask);
    let ends = |event: &CommunityEvent| matches!(event, CommunityEvent::BanOver { mask: it, .. } if *it == mask);

    let said = says(&ann_chat, "ban add *!*@SPAM.example flood of links 7").await;
    assert!(
        said.starts_with(
            "The ban of *!*@spam.example holds once 1 more bot asks for it, within 7 d."
        ),
        "{said}"
    );
    assert!(
        said.ends_with(&format!("{} (flood of links, says ann).", ann.id().short())),
        "{said}"
    );
    says_soon(&bob_chat, "bans", "flood of links").await;
    assert!(
        says(&bob_chat, "ban add *!*@spam.example he offends")
            .await
            .contains(" holds for 7 d. ")
    );
    for bot in [&ann, &bob] {
        until(bot, begins).await;
    }
    let ban = ann
        .find_ban(&mask)
        .await
        .expect("it runs")
        .expect("two say it");
    assert!(
        ban.holds && !ban.ignored_here && ban.said_by.len() == 2,
        "{ban:?}"
    );

    // Whoever starts again finds it among those that hold.
    bob.stop().await.expect("all was sent");
    drop((bob, bob_chat));
    let bob = usual(&place, "bob").start().await.expect("it goes on");
    assert!(bob.bans().await.expect("it runs")[0].holds);

    // Neither an owner nor everybody is hit, whoever says so.
    let owner = "*!bob@spam.example".parse::<HostMask>().expect("a mask");
    bob.set_owners(vec![owner.clone()]).await.expect("it runs");
    until(&bob, ends).await;
    assert!(bob.bans().await.expect("it runs")[0].ignored_here);
    let refused = bob.ban(&mask, "", 1).await.expect_err("it hits the owner");
    assert!(matches!(refused, CommunityError::Ban(BanError::Owner(_, who)) if who == owner));
    let everybody = "*!*@*".parse().expect("a mask");
    assert!(matches!(
        bob.ban(&everybody, "", 1).await,
        Err(CommunityError::Ban(BanError::Everybody(_)))
    ));
    bob.set_owners(Vec::new()).await.expect("it runs");
    until(&bob, begins).await;

    assert!(
        says(&ann_chat, "ban remove *!*@spam.example")
            .await
            .starts_with("The ban of *!*@spam.example is over here")
    );
    for bot in [&ann, &bob] {
        until(bot, ends).await;
    }
    // It does not come back here when others insist.
    assert!(matches!(
        ann.unban(&everybody).await,
        Err(CommunityError::Ban(BanError::NotBanned(_)))
    ));

    // A reason makes no line that looks like the bot's own.
    bob.ban(&mask, "flood\r\neve - hjlmnoptx", 1)
        .await
        .expect("it hits no owner");
    assert_eq!(
        bob.find_ban(&mask)
            .await
            .expect("it runs")
            .expect("bob says it")
            .reason(),
        "flood  eve - hjlmnoptx"
    );
    bob.unban(&mask).await.expect("he says it");

    // What ends by itself is told, too.
    let end = UnixMillis(wall_clock().0 + 4_000);
    for bot in [&bob, &ann] {
        let put = bot.with(move |node, now| {
            node.put(
                now,
                interbot::Namespace::per_author(BANS),
                "eve!*@*",
                "banned",
                Some(end),
            )
        });
        put.await.expect("it runs").expect("there is room");
    }
    let eve: HostMask = "eve!*@*".parse().expect("a mask");
    until(
        &bob,
        |event| matches!(event, CommunityEvent::Banned { mask, .. } if *mask == eve),
    )
    .await;
    until(
        &bob,
        |event| matches!(event, CommunityEvent::BanOver { mask, is_news: true } if *mask == eve),
    )
    .await;

    // A newcomer does not read out all that it finds.
    for bot in [&ann, &bob] {
        for host in ["one", "two", "three"] {
            bot.ban(
                &format!("*!*@{host}.example").parse().expect("a mask"),
                "",
                1,
            )
            .await
            .expect("it hits no owner");
        }
    }
    // By the clocks it is older than the newcomer.
    sleep(Duration::from_secs(3)).await;
    let line = ann.invite().await.expect("a member invites").to_string();
    let cleo = usual(&place, "cleo")
        .join(line)
        .start()
        .await
        .expect("it joins");
    until(&bob, |event| *event == CommunityEvent::Admitted(cleo.id())).await;
    let cleo_chat = ChatCommands::new(cleo.clone());
    let told = async {
        loop {
            let event = cleo.next().await.expect("it runs");
            let lines = cleo_chat.tell(&event).await;
            assert!(
                !matches!(event, CommunityEvent::Banned { .. }) || lines.is_empty(),
                "{event:?}: {lines:?}"
            );
            if matches!(event, CommunityEvent::Merged(_)) {
                return lines;
            }
        }
    };
    let told = timeout(SOON, told).await.expect("it hears of them");
    assert_eq!(
        told,
        ["In force here from now on: 3 bans of the community; `bans` lists them."]
    );
}

#[tokio::test]
async fn bots_agree_on_who_answers_and_whoever_leaves_changes_no_others_turn() {
    let place = Place::new();
    let [ann, bob] = two(&place).await;
    let line = ann.invite().await.expect("a member invites").to_string();
    let cleo = place
        .bot("cleo")
        .join(line)
        .start()
        .await
        .expect("it joins");
    until(&bob, |event| *event == CommunityEvent::Admitted(cleo.id())).await;
    joins(&cleo).await;
    let bots = [ann, bob, cleo];
    for duty in ["answer #tea", "answer #rust", "answer #milk"] {
        let mut order = places(&bots, duty).await;
        order.sort_by_key(|(place, _)| *place);
        let first = &bots[order[0].1];
        first.off_duty(duty).await.expect("it runs");
        let rest = [&bots[order[1].1], &bots[order[2].1]].map(Clone::clone);
        assert_eq!(places(&rest, duty).await, [(0, 0), (1, 1)], "{duty}");
    }
}

/// Everybody's place and number, as soon as all have heard of each other.
async fn places(bots: &[Community], duty: &str) -> Vec<(usize, usize)> {
    let wait = async {
        loop {
            let mut places = Vec::new();
            for (at, bot) in bots.iter().enumerate() {
                let found = bot.on_duty(duty).await.expect("it has few");
                places.extend((found.of == bots.len()).then_some((found.place, at)));
            }
            let mut all: Vec<usize> = places.iter().map(|(place, _)| *place).collect();
            all.sort_unstable();
            if all.into_iter().eq(0..bots.len()) {
                return places;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(SOON, wait).await.expect("they agree soon")
}
