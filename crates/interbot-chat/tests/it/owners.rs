//! The owner's commands and notices.

use interbot::api::{self, InvitedRole, MemberStatus};
use interbot::sim::Sim;
use interbot_chat::{Event, Message, Role};

use crate::support::{CHANNEL, ChatBot, assert_contains, broadcast, community, say, seconds};

/// Returns the last text in backticks, which is the command that a message recommends.
fn recommended(text: &str) -> String {
    text.replace('\n', " ")
        .rsplit('`')
        .nth(1)
        .unwrap()
        .to_owned()
}

#[test]
fn owners_are_asked_to_vote_and_the_confirmation_repeats_the_subject() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot, _potbot] = community(&sim, ["teabot", "mugbot", "potbot"]).await;
        assert_eq!(
            teabot.ask("ann", "proposals").await,
            "No proposals are open."
        );
        teabot.command("remove potbot cutoff=now too loud").await;
        let summary = teabot.bot.proposal(1).await.unwrap().summary;
        assert_contains(&summary, "potbot");
        assert_contains(&summary, "keeping the data that it writes until");
        let notice = mugbot.notices().join(" ");
        for expected in [
            &format!("Proposal 1: {summary}."),
            "\"too loud\"",
            "Voting ends in 7d. To vote, send `vote 1 yes` or `vote 1 no`",
        ] {
            assert_contains(&notice, expected);
        }
        assert_contains(
            teabot.notices().join(" "),
            "Voting ends in 7d. This bot voted yes.",
        );
        assert_contains(mugbot.command("vote 1 YES").await, &summary);
        assert_contains(
            teabot.ask("ann", "why 1").await,
            "Proposal 1 passed (2 yes, 0 no of 3 voters)",
        );
        assert_contains(teabot.notices().join(" "), "Proposal 1 passed");
        assert_eq!(
            teabot
                .ask("ann", "members")
                .await
                .matches(": online")
                .count(),
            2
        );
    });
}

#[test]
fn vote_does_not_go_to_a_proposal_that_replaced_the_one_shown() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot, _potbot] = community(&sim, ["teabot", "mugbot", "potbot"]).await;
        mugbot.command("propose demote potbot").await;
        assert_contains(teabot.notices().join(" "), "`vote 1 yes`");
        mugbot.command("withdraw 1").await;
        mugbot.command("remove potbot").await;
        assert_contains(teabot.command("vote 1 yes").await, "Proposal 1 is closed");
        assert_eq!(teabot.bot.proposal(2).await.unwrap().own_vote, None);
    });
}

#[test]
fn owner_commands_are_refused_to_others_and_answered_only_by_the_owners_bot() {
    Sim::run(1, async |sim| {
        let bots = community(&sim, ["teabot", "mugbot"]).await;
        for command in [
            "invite",
            "join x",
            "vote 1 yes",
            "propose demote mugbot",
            "remove mugbot",
            "withdraw 1",
            "connect a b",
            "resign",
            "leave",
            "ban add troll x",
        ] {
            assert_contains(
                bots[0].ask_as("eve", Role::Trusted, command).await,
                "is only for this bot's owners.",
            );
        }
        assert_eq!(say(&sim, &bots, "eve", "!invite").await, [""; 0]);

        let in_channel = |text| Message::in_channel(CHANNEL, "olga", text).with_role(Role::Owner);
        let lines = broadcast(&sim, &bots[..1], in_channel("!invite"), seconds(10)).await;
        assert!(
            lines
                .iter()
                .all(|line| line.private && line.target == "olga")
        );
        assert!(lines[1].text.parse::<interbot::Invitation>().is_ok());
        let lines = broadcast(&sim, &bots[..1], in_channel("!leave"), seconds(10)).await;
        assert_eq!(
            lines[0].text,
            "\u{200b}Send `leave` in a private message to the bot that you mean."
        );
    });
}

#[test]
fn only_the_last_listener_is_warned_when_it_leaves() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot, _potbot] = community(&sim, ["teabot", "mugbot", "potbot"]).await;
        let unlisted = api::SetAddresses::new(Vec::new());
        sim.bot("potbot").request(unlisted).await.unwrap();

        for (bot, is_last) in [(teabot, false), (mugbot, true)] {
            sim.sleep(seconds(30)).await;
            let reply = bot.command("leave").await;
            assert_contains(&reply, "This bot leaves the community.");
            assert_eq!(
                reply.contains("No other member is known to listen"),
                is_last
            );
        }
    });
}

#[test]
fn leave_needs_a_member_that_has_the_data_or_force() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot] = community(&sim, ["teabot", "mugbot"]).await;
        sim.stop(&mugbot.bot).await;
        teabot.ask("ann", "learn tea = hot").await;

        assert_contains(teabot.command("leave").await, "add the option `force`");
        assert_contains(teabot.notices().concat(), "waits with its departure");
        assert_contains(teabot.command("leave force").await, "may be left behind");
    });
}

#[test]
fn leave_outlasts_the_timeout_of_commands_on_a_slow_line() {
    Sim::run(1, async |sim| {
        let mut path = interbot::sim::PathConfig::default();
        path.bytes_per_second = Some(8_000);
        sim.with_network(|net| net.set_default_path(path));
        let [teabot, mugbot] = community(&sim, ["teabot", "mugbot"]).await;
        let pages = (0..40).map(|key| (key.to_string(), format!("{key:020000}")));
        let _ = teabot.bot.map("pages").put_many(pages).await.unwrap();

        let leave = Message::private("olga", "leave").with_role(Role::Owner);
        teabot.chat.handle_message(leave);
        sim.sleep(seconds(200)).await;
        assert_contains(teabot.texts().concat(), "This bot leaves the community.");
        assert_eq!(mugbot.bot.map::<String>("pages").len("").await, Ok(40));
    });
}

#[test]
fn last_listener_is_warned_when_it_moves_unless_it_is_alone() {
    Sim::run(1, async |sim| {
        let [teabot, _mugbot] = community(&sim, ["teabot", "mugbot"]).await;
        let [potbot] = community(&sim, ["potbot"]).await;
        let unlisted = api::SetAddresses::new(Vec::new());
        sim.bot("mugbot").request(unlisted).await.unwrap();
        sim.sleep(seconds(30)).await;

        for (bot, inviter, is_warned) in [(teabot, "potbot", true), (potbot, "teabot", false)] {
            let invitation = sim.bot(inviter).invite().await.unwrap();
            let reply = bot.command(&format!("join {invitation}")).await;
            assert_eq!(reply.contains("`listen`"), is_warned, "{reply}");
        }
    });
}

#[test]
fn mistakes_are_answered_with_the_next_step() {
    Sim::run(1, async |sim| {
        let [bot] = community(&sim, ["teabot"]).await;
        for (command, expected) in [
            (
                "vote 1 perhaps",
                "Usage: `vote NUMBER yes|no`. `help vote` explains it.",
            ),
            ("leave", "a bot that is the only member need not leave."),
            (
                "what caf\u{fffd}",
                "The message is not valid UTF-8. Set your chat client to UTF-8.",
            ),
            (
                "help dance",
                "`dance` is not a chat command. `help` lists them",
            ),
            (
                "help lock",
                "`lock KEY` prevents changes of a factoid. It is only for trusted users.",
            ),
            (
                "propose remove teabot role=voter",
                "`role=voter` is not an option of `propose remove`.",
            ),
            ("ban remove troll", "There is no such ban of troll."),
            (
                "ban add troll here spam",
                "`here` works only in a channel. Use channel=NAME.",
            ),
            ("why 7", "no proposal"),
            ("join hello", "ibot1"),
            ("rules", "voting-period=7d"),
            ("status", "1 member, 1 online. `invite` lets another bot in"),
        ] {
            assert_contains(bot.command(command).await, expected);
        }
    });
}

#[test]
fn only_an_owner_learns_why_the_inviter_is_unreachable() {
    Sim::run(1, async |sim| {
        let [inviter] = sim.community(["teabot"]).await;
        let invitation = inviter.invite().await.unwrap();
        sim.crash(&inviter);
        let bot = ChatBot::open(&sim, &sim.join("mugbot", invitation).await, "mugbot");
        sim.sleep(seconds(60)).await;

        for command in ["status", "health", "learn tea = hot"] {
            assert_contains(bot.command(command).await, "cannot be reached (");
            let answer = bot.ask("ann", command).await;
            assert!(!answer.contains("cannot be reached"), "{answer}");
        }
    });
}

#[test]
fn flood_of_join_requests_is_summarised() {
    Sim::run(1, async |sim| {
        let [owner] = community(&sim, ["teabot"]).await;
        for sponsor in ["one", "two"] {
            let invite = api::Invite::new().with_role(InvitedRole::Learner);
            let learner = sim
                .join(sponsor, owner.bot.request(invite).await.unwrap())
                .await;
            learner.ready().await.unwrap();
            for number in 0..3 {
                sim.join(
                    &format!("{sponsor}{number}"),
                    learner.invite().await.unwrap(),
                )
                .await;
                sim.sleep(seconds(10)).await;
            }
        }
        let requests = owner
            .bot
            .request(api::ListJoinRequests::new())
            .await
            .unwrap()
            .len();
        assert_eq!(requests, 6);
        sim.fast_forward(seconds(1_200)).await;
        sim.sleep(seconds(30)).await;
        let notices: Vec<_> = owner
            .notices()
            .into_iter()
            .filter(|text| text.contains("propose admit") || text.starts_with("Not shown"))
            .collect();
        assert_eq!(
            notices[3..],
            ["Not shown: 3 more join requests. `proposals` lists them."]
        );

        owner.command(&recommended(&notices[0])).await;
        sim.sleep(seconds(60)).await;
        assert!(sim.bot("one0").status().await.unwrap().is_member);
    });
}

#[test]
fn join_in_parts_hands_the_invitation_to_the_host_and_changes_nothing() {
    Sim::run(1, async |sim| {
        let [bot] = community(&sim, ["teabot"]).await;
        let invitation = sim
            .create("friend")
            .await
            .invite()
            .await
            .unwrap()
            .invitation;
        bot.ask("ann", "learn tea = hot").await;
        for part in [&invitation[..50], &invitation[..40], &invitation[40..80]] {
            let end = &part[part.len() - 8..];
            assert_contains(
                bot.command(&format!("join {part}")).await,
                &format!("ends with `{end}` so far"),
            );
        }
        assert_contains(
            bot.command(&format!("join \x0304{}\x03", &invitation[80..]))
                .await,
            "It stays in this one until it is admitted",
        );
        assert_eq!(
            bot.events().pop().unwrap().1,
            Event::Migrate {
                invitation,
                force: false,
                nick: "olga".into()
            }
        );
        assert_eq!(bot.ask("ann", "what tea").await, "tea = hot");
    });
}

#[test]
fn leaving_bot_answers_its_owner() {
    Sim::run(1, async |sim| {
        let [bot, other] = community(&sim, ["teabot", "mugbot"]).await;
        sim.stop(&other.bot).await;
        let departure = api::Leave::new().with_force(true);
        bot.bot.request(departure).await.unwrap();
        assert_contains(bot.command("status").await, "when enough voters return");
        assert_contains(bot.command("learn tea = hot").await, "is leaving");
    });
}

#[test]
fn join_of_a_bot_with_fellow_members_first_says_that_the_data_stays() {
    Sim::run(1, async |sim| {
        let [bot, _other] = community(&sim, ["teabot", "mugbot"]).await;
        let invitation = sim.create("friend").await.invite().await.unwrap();
        let answer = bot.command(&format!("join {invitation} force")).await;
        assert!(answer.contains("takes no data") && answer.contains("`interbot export`"));
        let (_, last) = bot.events().pop().unwrap();
        std::assert_matches!(last, Event::Migrate { force: true, .. });
    });
}

#[test]
fn no_default_raises_a_role() {
    Sim::run(1, async |sim| {
        let [owner] = community(&sim, ["teabot"]).await;
        let sponsor = sim.join("sponsor", owner.bot.invite().await.unwrap()).await;
        sponsor.ready().await.unwrap();
        sim.settle().await;
        let status = async |name: &str| owner.bot.member(name).await.unwrap().status;
        for (name, invited, option, granted) in [
            ("rita", InvitedRole::Reader, "", MemberStatus::Reader),
            ("vic", InvitedRole::Voter, "", MemberStatus::Learner),
            (
                "val",
                InvitedRole::Voter,
                " role=voter",
                MemberStatus::Voter,
            ),
        ] {
            let guest = sim
                .join(name, sponsor.invite_as(invited).await.unwrap())
                .await;
            sim.sleep(seconds(20)).await;
            let requests = owner.ask("ann", "proposals").await;
            assert_eq!(
                requests.contains("role=voter"),
                invited == InvitedRole::Voter
            );
            owner
                .command(&format!("propose admit {}{option}", guest.id()))
                .await;
            sim.sleep(seconds(60)).await;
            assert_eq!(status(name).await, Some(granted));
        }
        for (command, advice) in [
            ("propose demote rita", "use `promote`"),
            ("propose demote vic role=voter", "use `promote`"),
            ("propose promote val role=reader", "use `demote`"),
        ] {
            assert_contains(owner.command(command).await, advice);
        }
        assert_eq!(owner.bot.proposals().await.unwrap(), []);
    });
}

#[test]
fn bot_with_a_fast_clock_says_that_its_writes_are_refused() {
    Sim::run(1, async |sim| {
        let [teabot, mugbot] = community(&sim, ["teabot", "mugbot"]).await;
        sim.set_clock_offset(&teabot.bot, 2 * 3_600_000);
        sim.sleep(seconds(600)).await;
        assert_contains(teabot.notices().join(" "), "its writes reach none of them");
        assert_contains(
            teabot.command("status").await,
            "its writes reach none of them",
        );
        assert_contains(mugbot.command("status").await, "refuses what they write");

        sim.set_clock_offset(&teabot.bot, 0);
        assert!(!teabot.command("status").await.contains("clock"));
    });
}

#[test]
fn outdated_bot_tells_its_owner_to_upgrade_and_keeps_answering() {
    Sim::run(1, async |sim| {
        sim.configure(|options| options.simulate_next_version = options.name != "oldbot");
        let [teabot, mugbot, oldbot] = community(&sim, ["teabot", "mugbot", "oldbot"]).await;
        let mut rules = api::Rules::default();
        rules.protocol_version = 2;
        let amendment = api::Propose::new(api::ProposedChange::amend(rules));
        teabot.bot.request(amendment).await.unwrap();
        sim.settle().await;
        assert_contains(oldbot.notices().join(" "), "would move the community");
        assert_contains(oldbot.command("vote 1 yes").await, "or vote no");
        mugbot.command("vote 1 yes").await;
        assert_contains(
            oldbot.notices().join(" "),
            "has moved to protocol version 2",
        );
        assert_contains(oldbot.command("status").await, "upgrade interbot");

        let bots = [oldbot];
        say(&sim, &bots, "ann", "!learn tea = hot").await;
        assert_contains(say(&sim, &bots, "bob", "!what tea").await.concat(), "hot");
    });
}

#[test]
fn closed_rename_does_not_read_as_a_promotion() {
    Sim::run(1, async |sim| {
        let [teabot] = community(&sim, ["teabot"]).await;
        for (old, new) in [("teabot", "mugbot"), ("mugbot", "potbot")] {
            let rename = api::ProposedChange::rename(old, new);
            teabot.bot.propose(rename, "").await.unwrap();
            sim.settle().await;
        }

        let answer = teabot.command("why 1").await;
        assert_contains(&answer, "): rename bot1");
        assert_contains(&answer, "(\"teabot\") to \"mugbot\".");
    });
}

#[test]
fn command_for_another_bot_reaches_the_owner_in_single_backticks() {
    Sim::run(1, async |sim| {
        let [teabot] = community(&sim, ["teabot"]).await;
        let invitation = teabot.bot.invite_as(InvitedRole::Learner).await.unwrap();
        let learner = sim.join("mugbot", invitation).await;
        sim.sleep(seconds(30)).await;
        sim.stop(&learner).await;

        let backup = sim.back_up(&teabot.bot);
        let teabot = ChatBot::open(&sim, &sim.restore(&teabot.bot, &backup).await, "teabot");
        sim.sleep(seconds(600)).await;
        let said = teabot.notices().join(" ") + &teabot.command("status").await;
        assert_contains(said, "or to run `interbot doctor`.");
    });
}
