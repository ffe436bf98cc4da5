//! The test vectors of `SPEC.md`. A session runs in the simulator, and a second member without one
//! sees what a bot of another release would.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use interbot::UnixMillis;
use interbot::client::{Bot, Command};
use interbot::sim::Sim;
use interbot_testkit::vectors;
use serde_json::{Value, json};

use crate::bans::{BanStore, Lift};
use crate::{
    BanRequest, Channel, Chat, Config, Event, Fact, Facts, ImportOptions, Karma, Key, Mask,
    Message, Objection, Offer, Output, Role, text,
};

const NETWORK: &str = "Tea[Net]";
const CHANNEL: &str = "#Tea[\\~]Ä";
/// The group of the channel's tasks. Only ASCII letters are lowered, and IRC's mapping of `[]\~` to
/// `{}|^` applies only to the channel.
const GROUP: &str = "chat tea[net] #tea{|^}Ä";
/// A key for `say_once`, which is used exactly as given.
const ITEM: &str = "Feed Ä/1";
/// A plugin's announcement that has a link.
const LINK: &str = "\x02News:\x02 https://tea.example/1";
/// Replaces the times of writing, which depend on the simulation.
const TIME: u64 = 1_700_000_000_000;
/// When the bans that expire do so, in Unix milliseconds: in 2096, long after the simulation ends.
const EXPIRY: u64 = 4_000_000_000_000;

struct Community {
    sim: Sim,
    chat: Chat,
    peer: Bot,
    said: Arc<Mutex<Vec<String>>>,
}

impl Community {
    /// Starts two members and returns once they have settled. `teabot` runs a session in `CHANNEL`
    /// and offers two commands, and `peer` runs no session.
    async fn start(sim: Sim) -> Self {
        let [bot, peer] = sim.community(["teabot", "peer"]).await;

        // With a threshold of 1, either member can activate a ban alone.
        let mut config = Config::new(NETWORK, "TeaBot");
        (config.call_offers, config.limits.ban_threshold) = (true, 1);
        config.ping = true;
        let offer = |name: &str| Offer {
            name: name.into(),
            refusal: None,
        };
        config.offers = vec![offer("Echo"), offer("dice")];

        let (chat, mut events) = Chat::open(&bot, config).unwrap();
        let mut channel = Channel::new(CHANNEL);
        channel.announce = true;
        chat.update_channel(channel);

        // Act as the integration: every offered command echoes its text, and what the session says
        // is collected in `said`.
        let said = Arc::new(Mutex::new(Vec::new()));
        let (session, lines) = (chat.clone(), said.clone());
        sim.spawn(&bot, async move {
            while let Some(event) = events.next().await {
                match event {
                    Event::Run { nick, text, .. } => {
                        session.handle_result(&nick, &text);
                        session.handle_return(&nick);
                    }
                    Event::Say(line) => {
                        session.handle_sent(line.receipt.unwrap());
                        lines.lock().unwrap().push(line.text);
                    }
                    Event::Verdict {
                        receipt: Some(receipt),
                        ..
                    } => session.handle_sent(receipt),
                    Event::Ping { token } => session.handle_pong(&token),
                    _ => {}
                }
            }
        });

        let community = Self {
            sim,
            chat,
            peer,
            said,
        };
        community.settle().await;
        community
    }

    async fn settle(&self) {
        self.sim.sleep(Duration::from_secs(15)).await;
    }

    /// Asserts that the session has won the task `key`, of which only a hash is sent.
    async fn won(&self, key: String) -> String {
        self.settle().await;
        let winner = self.peer.claim_winner(GROUP, &key).await.unwrap();
        assert!(winner.is_some(), "the session has not claimed `{key}`");
        key
    }

    /// Returns the vector of the task for `content`, whose key is derived as in `SPEC.md`. Asserts
    /// that it has been won. `occurrence` tells tasks with equal content apart, from 0.
    async fn task(&self, stage: &str, content: &str, occurrence: u32) -> Value {
        let hash = blake3::hash(format!("{GROUP}\n{content}").as_bytes());
        let key = self.won(format!("{stage} {hash} {occurrence}")).await;
        json!({ "stage": stage, "content": content, "occurrence": occurrence, "key": key })
    }

    fn ban_store(&self) -> BanStore {
        BanStore {
            bot: self.chat.bot().clone(),
            config: Arc::new(self.chat.config()),
        }
    }
}

/// Checks `tasks.json`: inputs of every kind, with the keys of their tasks. The keys are derived
/// here from `SPEC.md`, and the peer confirms that the session has claimed them.
#[test]
fn task_names_match_vectors() {
    Sim::run(1, async |sim| {
        let community = Community::start(sim).await;
        let (chat, mut cases) = (&community.chat, Vec::new());

        // Lines without an id. Each case has the text, the stage, the occurrence and the forms that
        // are claimed: the exact one, and then the lossy one if it differs.
        let lines: [(&str, &str, u32, &[&str]); 9] = [
            ("!Dice 6", "answer", 0, &["!Dice 6"]),
            // Without its formatting and extra white space, this repeats the first line.
            (
                " \x0304,01!\x02Dice\x0f \t\x04ff00aa6\u{3000}",
                "answer",
                1,
                &["!Dice 6"],
            ),
            ("!dcie", "error", 0, &["!dcie"]),
            // The colour code 03 has no digit after it, so `,4` is text.
            ("\x01ACTION \x03,4sips\x01", "answer", 0, &["ACTION ,4sips"]),
            // A form is not normalised, and only ASCII spaces separate its words.
            ("Чай\u{3000}e\u{301}", "answer", 0, &["Чай\u{3000}e\u{301}"]),
            ("süß", "answer", 0, &["süß", "s\u{fffd}"]),
            // `käse`, after its UTF-8 was twice mistaken for Latin-1.
            ("kÃ\u{83}Â¤se", "answer", 0, &["käse", "k\u{fffd}se"]),
            // These two have U+FFFD in their exact form, so only the lossy one is claimed.
            ("b\u{fffd}\u{fffd}r", "answer", 0, &["b\u{fffd}r"]),
            ("5\u{80}", "answer", 0, &["5\u{fffd}"]),
        ];
        for (serial, (text, stage, occurrence, forms)) in (0..).zip(lines) {
            let mut message = Message::in_channel(CHANNEL, "Ann", text);
            message.serial = Some(serial);
            chat.observe(message);
            let mut output = Output::new(serial, CHANNEL, "an answer");
            (output.cause, output.is_error) = (Some(serial), stage == "error");
            chat.handle_output(output);

            let mut tasks = Vec::new();
            for form in forms {
                tasks.push(
                    community
                        .task(stage, &format!("line Ann {form}"), occurrence)
                        .await,
                );
            }
            cases.push(json!({ "kind": "line", "nick": "Ann", "text": text, "tasks": tasks }));
        }

        // A message that the application claims for itself.
        let mut message = Message::in_channel(CHANNEL, "Ann", "tea++");
        chat.claim(message.clone())
            .await
            .unwrap()
            .unwrap()
            .reply("");
        let task = community.task("run", "custom Ann tea++", 0).await;
        cases.push(json!({ "kind": "custom", "nick": "Ann", "text": "tea++", "tasks": [task] }));

        // A message with an id is named by that id, and not by a hash of its content.
        message.id = Some("$Event".into());
        chat.handle_message(message);
        for stage in ["run", "answer"] {
            let key = community.won(format!("{stage} line id $Event")).await;
            let task = json!({ "stage": stage, "key": key });
            cases.push(json!({ "kind": "line", "id": "$Event", "tasks": [task] }));
        }

        // A plugin's line that answers no message.
        let text = "\x02News:\x02  KÃ¤se ";
        chat.handle_output(Output::new(100, CHANNEL, text));
        let task = community.task("answer", "output News:  Käse", 0).await;
        cases.push(json!({ "kind": "output", "text": text, "tasks": [task] }));

        // The announcement of a change of bans is named by all active bans and their expiries.
        let (bans, mut parts) = ([("Troll", None), ("$a:eve", Some(EXPIRY))], Vec::new());
        for (mask, expiry) in bans {
            let mut request = BanRequest::new(mask, "spam");
            request.expires_at = expiry.map(UnixMillis);
            let id = chat.ban(request).await.unwrap().id();
            parts.push(format!("{id} {}", expiry.unwrap_or(0)));
        }
        parts.sort();
        let task = community
            .task("answer", &format!("bans\n{}", parts.join(" ")), 0)
            .await;
        cases.push(json!({ "kind": "bans", "bans": bans, "tasks": [task] }));

        // A line that is said once is named by its marker.
        assert_eq!(chat.say_once(CHANNEL, ITEM, "news").await, Ok(true));
        let marker = &blake3::hash(format!("{GROUP}\n{ITEM}").as_bytes()).to_hex()[..32];
        let key = community.won(format!("answer said {marker}")).await;
        let task = json!({ "stage": "answer", "key": key });
        cases.push(json!({ "kind": "said", "key": ITEM, "marker": marker, "tasks": [task] }));

        let all = json!({ "network": NETWORK, "channel": CHANNEL, "group": GROUP, "cases": cases });
        vectors::check("tasks.json", &all);
    });
}

/// Checks `data.json` in both directions: a session writes these values, and a session in a new
/// community understands them.
#[test]
fn stored_values_match_vectors() {
    Sim::run(1, async |sim| {
        let community = Community::start(sim).await;
        write_samples(&community).await;
        vectors::check("data.json", &stored_entries(&community.peer).await);
    });

    Sim::run(1, async |sim| {
        let community = Community::start(sim).await;
        store_entries(&community, &vectors::committed("data.json")).await;
        read_samples(&community).await;
    });
}

const MAPS: [&str; 4] = [
    "chat-facts",
    "chat-said",
    "chat-retractions",
    "chat-separate-channels",
];

fn key(text: &str) -> Key {
    text.parse().unwrap()
}

/// Writes a sample of each kind of shared value, and waits until the peer has them. The session has
/// already recorded its nickname.
async fn write_samples(community: &Community) {
    let (chat, bot) = (&community.chat, community.chat.bot());

    assert_eq!(chat.say_once(CHANNEL, ITEM, "news").await, Ok(true));
    chat.handle_output(Output::new(1, CHANNEL, LINK));

    // Common factoids: a locked one, an alias that finds it only by case folding, and a forgotten
    // one.
    let facts = Facts::new(bot);
    for (name, text) in [
        ("Straße", "a street"),
        ("Road", "<alias> STRASSE"),
        ("Old", "gone"),
    ] {
        facts.learn(&key(name), text, "Ann").await.unwrap();
    }
    facts
        .set_locked(&key("Straße"), true, "Olga")
        .await
        .unwrap();
    let trusted = facts.clone().for_role(Role::Trusted);
    trusted.forget(&key("Old"), "Bob").await.unwrap();

    // A factoid of a separate channel, and karma both in common and in that channel.
    let mut config = chat.config();
    config.separate_channels = vec![CHANNEL.into()];
    chat.configure(config).unwrap();
    let facts = facts.in_channel(Some(CHANNEL));
    facts
        .learn(&key("Tea"), "<reply> hot, $who", "Ann")
        .await
        .unwrap();
    for (channel, amount) in [(None, 3), (Some(CHANNEL), -2)] {
        Karma::new(bot)
            .in_channel(channel)
            .add(&key("Tea"), amount)
            .await
            .unwrap();
    }

    // A ban with a scope and an expiry, and the exemption of one channel from it.
    let mut request = BanRequest::new("Troll", "spam");
    (request.by, request.expires_at) = ("Olga".into(), Some(UnixMillis(EXPIRY)));
    (request.scope.network, request.scope.channel) = (Some(NETWORK.into()), Some(CHANNEL.into()));
    let lift = Lift::new(&chat.ban(request).await.unwrap(), CHANNEL, &chat.config());
    community.ban_store().save_lift(&lift).await.unwrap();

    // An exemption needs a ban that another voter keeps active.
    let peer = BanStore {
        bot: community.peer.clone(),
        ..community.ban_store()
    };
    #[deny(unfulfilled_lint_expectations)]
    #[expect(unused_must_use, reason = "discarding the report must cause a warning")]
    peer.share(vec![BanRequest::new("$a:Eve", "insults")])
        .await
        .unwrap();
    community.settle().await;
    chat.unban(&"$a:eve".parse().unwrap(), None).await.unwrap();
    community.settle().await;
}

/// Returns the values that `bot` holds, by namespace and key, with the times of writing replaced by
/// `TIME`.
async fn stored_entries(bot: &Bot) -> Value {
    let mut all = json!({});
    for name in [
        "chat-facts",
        "chat-bans",
        "chat-ban-exemptions",
        "chat-nicks",
        "chat-said",
        "chat-links",
        "chat-retractions",
        "chat-separate-channels",
    ] {
        let scan = match name {
            _ if MAPS.contains(&name) => bot.map::<Value>(name).scan(""),
            _ => bot.per_author::<Value>(name).scan(""),
        };
        for mut entry in scan.collect_valid().await.unwrap() {
            // A time within a minute of now is a time of writing. The empty pointer selects the
            // whole value, which for an exemption is a time.
            let now = bot.now().await.unwrap().wall.0;
            for pointer in ["", "/changed_at", "/created_at"] {
                if let Some(time) = entry.value.pointer_mut(pointer)
                    && time
                        .as_u64()
                        .is_some_and(|time| time.abs_diff(now) < 60_000)
                {
                    *time = TIME.into();
                }
            }
            if name == "chat-retractions" {
                let written_at = entry.key.split('/').nth(1).unwrap();
                entry.key = entry.key.replace(written_at, &TIME.to_string());
            }
            all[name][entry.key] = entry.value;
        }
    }

    for score in bot
        .counter("chat-karma")
        .scan("")
        .collect_valid()
        .await
        .unwrap()
    {
        all["chat-karma"][score.key] = score.total.into();
    }

    all
}

/// Writes the values of `all`, by namespace and key, directly to the shared data, as a bot of
/// another release would. The peer writes all but the exemptions, which must be the session's own.
async fn store_entries(community: &Community, all: &Value) {
    let (own, peer) = (community.chat.bot(), &community.peer);

    // The version that the record of a retraction names.
    let mut fact = Fact::new("Old", "gone", "Ann");
    fact.changed_at = Some(UnixMillis(TIME));
    let options = ImportOptions::default();
    let report = Facts::new(own).import(vec![fact], options).await;
    assert_eq!(report.unwrap().written, 1);

    // A session deletes the exemptions whose bans it lacks, so they come last.
    for name in [
        "chat-facts",
        "chat-retractions",
        "chat-separate-channels",
        "chat-karma",
        "chat-nicks",
        "chat-said",
        "chat-links",
        "chat-bans",
        "chat-ban-exemptions",
    ] {
        for (key, value) in all[name].as_object().unwrap() {
            let written = match name {
                _ if MAPS.contains(&name) => peer.map(name).put(key, value).await,
                "chat-karma" => peer
                    .counter(name)
                    .add(key, value.as_i64().unwrap())
                    .await
                    .map(drop),
                "chat-ban-exemptions" => own.per_author(name).put(key, value).await,
                _ => peer.per_author(name).put(key, value).await,
            };
            written.unwrap();
        }
        community.settle().await;
    }
}

/// Asserts that the session understands the values of `write_samples`, after `store_entries` has
/// stored them.
async fn read_samples(community: &Community) {
    let (chat, bot) = (&community.chat, community.chat.bot());

    let facts = Facts::new(bot);
    let fact = facts.resolve(&key("road")).await.unwrap().unwrap();
    assert_eq!(
        [fact.key, fact.text, fact.by],
        ["Straße", "a street", "Ann"]
    );
    assert_eq!((fact.locked, fact.editor.as_deref()), (true, Some("Olga")));
    assert_eq!(fact.changed_at, Some(UnixMillis(TIME)));
    assert_eq!(facts.get(&key("old")).await.unwrap(), None);
    let visitor = facts.for_role(Role::Visitor);
    let (_, hidden) = visitor.history_with_hidden(&key("old")).await.unwrap();
    assert_eq!(hidden, [1]);

    for (channel, score) in [(None, 3), (Some(CHANNEL), -2)] {
        let karma = Karma::new(bot).in_channel(channel);
        assert_eq!(karma.get(&key("tea")).await.unwrap(), score);
    }

    let bans = chat.bans().await.unwrap();
    let ban = |reason| bans.iter().find(|ban| ban.reason() == reason).unwrap();
    assert_eq!(ban("insults").objection, Some(Objection::Exempt));
    assert_eq!(
        ban("spam").subject(),
        format!("Troll in {CHANNEL} on {NETWORK}")
    );
    assert_eq!(ban("spam").lifts.len(), 1);

    assert_eq!(chat.say_once(CHANNEL, ITEM, "news").await, Ok(true));
    assert!(!community.said.lock().unwrap().concat().contains("news"));

    // The line is skipped, so the session's own marker does not say that it was said.
    chat.handle_output(Output::new(1, CHANNEL, LINK));
    community.settle().await;
    let subject = format!("{GROUP}\noutput News: https://tea.example/1");
    let markers = bot.per_author::<String>("chat-links");
    let markers = markers.get_all(&blake3::hash(subject.as_bytes()).to_hex()[..32]);
    let markers = markers.collect_valid().await.unwrap();
    let own = markers.iter().find(|it| it.author.id == bot.id());
    assert_eq!(own.unwrap().value, "produced");

    // The first sender has the nickname that the peer has recorded, so it counts as a bot, and only
    // Bob gets an answer, from the channel's own factoids. U+200B marks the session's own lines.
    let mut config = chat.config();
    config.nick = "mugbot".into();
    chat.configure(config).unwrap();
    community.settle().await;
    community.said.lock().unwrap().clear();
    for nick in ["teabot", "Bob"] {
        chat.handle_message(Message::in_channel(CHANNEL, nick, "!what tea"));
    }
    community.settle().await;
    assert_eq!(*community.said.lock().unwrap(), ["\u{200b}hot, Bob"]);
}

/// Checks `commands.json`: the name and help text of a session's shared command, and the arguments
/// and results of calls. The session must send these calls as a caller, and return these results as
/// a callee.
#[test]
fn shared_commands_match_vectors() {
    Sim::run(1, async |sim| {
        let community = Community::start(sim).await;
        let (chat, peer) = (&community.chat, &community.peer);
        let offered = peer
            .member(chat.bot().id())
            .await
            .unwrap()
            .commands
            .remove(0);
        let command = || Command::<Value, Value>::named(&offered.name);

        // The session calls the peer, which then makes the same calls to the session. A session
        // calls no command that it offers itself.
        let config = chat.config();
        chat.configure(Config {
            offers: Vec::new(),
            ..config.clone()
        })
        .unwrap();

        // The peer responds as a session in `CHANNEL` would: with null to a call from that channel.
        let received = Arc::new(Mutex::new(Vec::new()));
        let log = received.clone();
        let handler = move |_, arguments: Value| {
            let result = json!((arguments["channel"] != CHANNEL).then_some(["hello"]));
            log.lock().unwrap().push((arguments, result.clone()));
            std::future::ready(Ok(result))
        };
        peer.register(command().help(offered.help.clone()), handler)
            .await
            .unwrap();
        community.settle().await;

        // The second call therefore has no answer. The third addresses the bot, so it names no
        // channel.
        for (channel, text) in [
            ("#Coffee", "!ECHO hello"),
            (CHANNEL, "!echo hello"),
            (CHANNEL, "teabot: echo hello"),
        ] {
            chat.handle_message(Message::in_channel(channel, "Ann", text));
            community.settle().await;
        }
        assert_eq!(
            *community.said.lock().unwrap(),
            ["\u{200b}hello (via peer)"; 2]
        );

        // Restore the offers, and replay the recorded calls against the session.
        chat.configure(config).unwrap();
        community.settle().await;
        let (received, mut calls) = (received.lock().unwrap().clone(), Vec::new());
        for (arguments, result) in received {
            let call = peer.call(command(), arguments.clone()).on(chat.bot().id());
            assert_eq!(call.await.unwrap(), result);
            calls.push(json!({ "arguments": arguments, "result": result }));
        }

        let all = json!({
            "network": NETWORK, "name": offered.name, "help": offered.help, "calls": calls,
        });
        vectors::check("commands.json", &all);
    });
}

/// Checks `text.json`: the folded forms of keys, the canonical forms of masks and of every known
/// extban, and the mark on a session's own lines.
#[test]
fn normal_forms_match_vectors() {
    let mut all = json!({});
    for input in [
        "Straße  +=",
        "ΟΔΟΣ",
        "CAFE\u{301}",
        " \x02A\x02\u{a0}\tB ",
        "İ",
        "Ａ²",
    ] {
        all["keys"][input] = key(input).folded().into();
    }

    let masks = "Troll[Ä]** Spam.Example user/Eve ~Eve@Host Eve!Id *!*@192.0.2.0/24 ABCD::/48 \
                 @Eve:Spam.Example Troll$##Overflow ~quiet:~account:Troll ~f:#Out:Troll \
                 ~forward:#Out:Troll ~t:5:Troll ~time:5:Troll d:#Out:Troll redirect:#Out:Troll";
    let extbans = "$a ~a ~account R account $r ~r ~realname r realname ~q ~quiet ~n ~nickchange ~j \
                   ~join ~p ~partmsg m mute N nonick c blockcolor C noctcp T nonotice p partmsg Q \
                   nokick A blockinvite B anticaps S stripcolor u opmoderated U unauthed";
    let extbans = extbans.split(' ').map(|name| format!("{name}:Troll"));
    for input in masks.split(' ').map(String::from).chain(extbans) {
        all["masks"][&input] = input.parse::<Mask>().unwrap().canonical().into();
    }

    all["marked"]["tea = hot"] = text::mark("tea = hot").into();
    vectors::check("text.json", &all);
}
