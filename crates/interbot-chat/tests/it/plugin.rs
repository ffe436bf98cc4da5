//! An existing IRC bot with the chat layer as a plugin, and its connection to the server.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures_channel::mpsc::{self, UnboundedSender};
use futures_util::stream::{AbortHandle, StreamExt, abortable};
use interbot::api::{self, InvitedRole};
use interbot::client::Bot;
use interbot::sim::Sim;
use interbot_chat::{Chat, Config, Event, Message, Output, Role};

use crate::support::{CHANNEL, assert_contains, community, config, seconds, visible};

const ROUND_TRIP: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Connection {
    Working,
    Muted,
    /// The server refuses each line that contains `darn`.
    Filtered,
    /// The user `ann` accepts no private message from the bot.
    Blocked,
    /// No line leaves the bot's queue, as when it is frozen.
    Stalled,
    /// Lines leave the bot, but reach no server.
    Dead,
}

pub(crate) struct IrcBot {
    sim: Sim,
    pub(crate) bot: Bot,
    pub(crate) chat: Chat,
    pub(crate) connection: Cell<Connection>,
    pub(crate) session: AbortHandle,
    pub(crate) events: RefCell<Vec<Event>>,
    /// The time that the bot's flood control leaves between two lines.
    pub(crate) line_interval: Cell<Duration>,
    /// The lines that wait for flood control, each with its receipt.
    queue: UnboundedSender<(String, u64)>,
    last_serial: Cell<u64>,
    outputs: RefCell<Vec<String>>,
    /// The lines that the server has accepted.
    said: RefCell<Vec<String>>,
}

pub(crate) async fn irc_bots<const N: usize>(sim: &Sim, names: [&str; N]) -> [Rc<IrcBot>; N] {
    let bots = sim.community(names).await;
    let bots = std::array::from_fn(|index| IrcBot::open(sim, &bots[index], names[index]));
    sim.sleep(seconds(20)).await;
    bots
}

/// Returns the lines that have arrived since the last call, after waiting `wait` seconds.
pub(crate) async fn said(bots: &[Rc<IrcBot>], wait: u64) -> Vec<String> {
    bots[0].sim.sleep(seconds(wait)).await;
    bots.iter().flat_map(|bot| bot.said.take()).collect()
}

impl IrcBot {
    pub(crate) fn open(sim: &Sim, bot: &Bot, nick: &str) -> Rc<Self> {
        let mut config = config(nick);
        (config.ping, config.call_offers, config.require_command_word) = (true, true, true);
        let (chat, events) = Chat::open(bot, config).unwrap();
        let (mut events, session) = abortable(events);
        let (queue, mut queued) = mpsc::unbounded();
        let this = Rc::new(Self {
            sim: sim.clone(),
            bot: bot.clone(),
            chat,
            connection: Cell::new(Connection::Working),
            session,
            events: RefCell::default(),
            line_interval: Cell::default(),
            queue,
            last_serial: Cell::default(),
            outputs: RefCell::default(),
            said: RefCell::default(),
        });
        let handler = this.clone();
        sim.spawn(bot, async move {
            while let Some(event) = events.next().await {
                handler.events.borrow_mut().push(event.clone());
                handler.handle_event(event);
            }
        });
        let sender = this.clone();
        sim.spawn(bot, async move {
            while let Some((text, receipt)) = queued.next().await {
                sender.send(text, receipt);
                sender.sim.sleep(sender.line_interval.get()).await;
            }
        });
        this
    }

    /// Admits another bot. This one must be the only voter.
    pub(crate) async fn admit(&self, nick: &str, role: InvitedRole) -> Rc<Self> {
        let invitation = self.bot.request(api::Invite::new().with_role(role));
        let bot = self.sim.join(nick, invitation.await.unwrap()).await;
        bot.ready().await.unwrap();
        let bot = Self::open(&self.sim, &bot, nick);
        self.sim.sleep(seconds(20)).await;
        bot
    }

    pub(crate) fn reconfigure(&self, change: impl FnOnce(&mut Config)) {
        let mut config = self.chat.config();
        change(&mut config);
        self.chat.configure(config).unwrap();
    }

    /// Receives an operator's line in [`CHANNEL`], and returns it as a cause.
    pub(crate) fn hear(&self, nick: &str, text: &str) -> Option<u64> {
        self.last_serial.update(|serial| serial + 1);
        let mut message = Message::in_channel(CHANNEL, nick, text).with_role(Role::Trusted);
        message.serial = Some(self.last_serial.get());
        self.chat.observe(message.clone());
        self.chat.handle_message(message.clone());
        message.serial
    }

    /// Lets a plugin say `text` in [`CHANNEL`].
    pub(crate) fn output(&self, cause: Option<u64>, text: &str) {
        self.output_with(text, |output| output.cause = cause);
    }

    /// Like [`output`](Self::output), after a `change` to the line.
    pub(crate) fn output_with(&self, text: &str, change: impl FnOnce(&mut Output)) {
        let mut outputs = self.outputs.borrow_mut();
        let mut output = Output::new(outputs.len() as u64, CHANNEL, text);
        output.is_error = text.starts_with("Error");
        change(&mut output);
        outputs.push(text.into());
        self.chat.handle_output(output);
    }

    pub(crate) fn answer(&self, question: &str, answer: &str) {
        self.output(self.hear("ann", question), answer);
    }

    /// Returns `true` if the session has named `member` in its log.
    pub(crate) fn has_logged(&self, member: &Self) -> bool {
        let id = member.bot.id().short();
        let names_member =
            |event: &Event| matches!(event, Event::Log { text } if text.contains(&id));
        self.events.borrow().iter().any(names_member)
    }

    fn handle_event(&self, event: Event) {
        match event {
            Event::Say(line) => self.enqueue(visible(line.clone()), line.receipt),
            Event::Verdict {
                output,
                send: true,
                receipt,
            } => self.enqueue(self.outputs.borrow()[output as usize].clone(), receipt),
            Event::Ping { token } => self.respond(move |chat| chat.handle_pong(&token)),
            Event::Run {
                command,
                text,
                nick,
            } if command == "echo" => {
                for line in text.split(" / ") {
                    self.chat
                        .handle_result(&nick, &format!("{nick}: {}", line.replace("$nick", &nick)));
                }
                self.chat.handle_return(&nick);
            }
            _ => {}
        }
    }

    fn enqueue(&self, text: String, receipt: Option<u64>) {
        self.queue.unbounded_send((text, receipt.unwrap())).unwrap();
    }

    fn send(&self, text: String, receipt: u64) {
        match self.connection.get() {
            Connection::Filtered if text.contains("darn") => {
                self.respond(|chat| chat.handle_refusal(CHANNEL));
            }
            Connection::Working | Connection::Filtered => self.said.borrow_mut().push(text),
            Connection::Muted => self.respond(|chat| chat.handle_refusal(CHANNEL)),
            Connection::Blocked => self.respond(|chat| chat.handle_refusal("ANN")),
            Connection::Stalled => return,
            Connection::Dead => {}
        }
        self.chat.handle_sent(receipt);
    }

    fn respond(&self, response: impl FnOnce(Chat) + 'static) {
        if !matches!(
            self.connection.get(),
            Connection::Stalled | Connection::Dead
        ) {
            let (sim, chat) = (self.sim.clone(), self.chat.clone());
            self.sim.spawn(&self.bot, async move {
                sim.sleep(ROUND_TRIP).await;
                response(chat);
            });
        }
    }
}

#[test]
fn plugin_takes_only_its_command_word_until_a_feature_is_on() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot"]).await;
        bots[0].reconfigure(|config| {
            (config.factoids, config.karma, config.bans) = (false, false, false)
        });
        for text in [
            "!rules",
            "!help",
            "!learn tea = hot",
            "!bans",
            "tea++",
            "teabot: members",
        ] {
            bots[0].hear("ann", text);
        }
        assert_eq!(said(&bots, 10).await, [""; 0]);
        for (text, expected) in [
            ("!interbot", "Commands: why, offers, status,"),
            ("!Interbot status", "`interbot invite` lets another bot in"),
            ("!interbot learn tea = hot", "`learn` is switched off"),
            (
                "!interbot recover",
                "not a chat command. `interbot help` lists them",
            ),
        ] {
            bots[0].hear("ann", text);
            assert_contains(said(&bots, 5).await.concat(), expected);
        }
        bots[0].reconfigure(|config| config.factoids = true);
        bots[0].hear("ann", "!learn rules = no spam");
        assert_eq!(said(&bots, 5).await, ["Learned `rules`."]);
    });
}

#[test]
fn bot_that_has_a_command_switched_off_yields_to_another_bots_error() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        bots[0].reconfigure(|config| config.factoids = false);
        bots[0].hear("ann", "!interbot whatis zz");
        sim.sleep(seconds(1) / 2).await;
        bots[1].hear("ann", "!interbot whatis zz");
        let lines = said(&bots, 10).await;
        assert!(lines.len() == 1 && lines[0].contains("`zz`"), "{lines:?}");
    });
}

#[test]
fn permission_on_a_command_covers_its_spellings_and_equivalents() {
    Sim::run(1, async |sim| {
        let [bot] = community(&sim, ["teabot"]).await;
        let permissions = async |text| {
            bot.chat
                .permissions(&Message::private("eve", text))
                .await
                .unwrap()
                .join(" ")
        };
        for (text, expected) in [
            ("interbot LE\x02ARN a = b", "factoids learn"),
            ("alias a = b", "factoids alias learn"),
            ("undo a", "factoids undo learn forget"),
            ("whatis a", "factoids what whatis"),
            ("tea++", "karma karma"),
            ("!calc 1+1", ""),
        ] {
            assert_eq!(permissions(text).await, expected);
        }

        // A malformed item is logged once, and disables what it means.
        for (item, times_logged, what) in [
            ("Learn", 0, "factoids what whatis"),
            ("forget,!learn", 1, "factoids what whatis"),
            ("interbot -learn name++", 1, "factoids what whatis"),
            ("*", 1, ""),
        ] {
            bot.reconfigure(|config| config.disabled_commands = vec![item.into()]);
            bot.reconfigure(|config| config.karma = !config.karma);
            assert_eq!(permissions("alias a = b").await, "");
            assert_eq!(permissions("what a").await, what);
            sim.sleep(seconds(1)).await;
            assert_eq!(bot.times_logged(item), times_logged, "{item}");
        }
    });
}

#[test]
fn history_after_a_join_is_neither_executed_nor_answered() {
    for (connection, wait) in [(Connection::Working, 1), (Connection::Stalled, 31)] {
        Sim::run(1, async |sim| {
            let bots = irc_bots(&sim, ["teabot"]).await;
            bots[0].connection.set(connection);
            bots[0].chat.handle_join("#TEA");
            for token in ["interbot-2", "1", "irc.example.org"] {
                bots[0].chat.handle_pong(token);
            }
            bots[0].answer("tea++", "a plugin's answer");
            let replayed = Message::in_channel(CHANNEL, "ann", "a question");
            assert!(bots[0].chat.claim(replayed).await.unwrap().is_none());
            assert_eq!(said(&bots, wait).await, [""; 0]);
            bots[0].connection.set(Connection::Working);
            bots[0].hear("ann", "tea++");
            assert_eq!(said(&bots, 1).await, ["`tea` now has karma 1."]);
        });
    }
}

#[test]
fn history_at_one_bot_does_not_make_the_bots_answer_a_repetition_twice() {
    Sim::run(1, async |sim| {
        let bots = irc_bots(&sim, ["teabot", "mugbot"]).await;
        bots[0].chat.handle_join(CHANNEL);
        bots[0].answer("!dice", "6");
        sim.sleep(seconds(1)).await;
        bots.iter().for_each(|bot| bot.answer("!dice", "4"));
        assert_eq!(said(&bots, 10).await, ["4"]);
    });
}
