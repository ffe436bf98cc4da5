//! A minimal integration that records the events of its session.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use interbot::client::Bot;
use interbot::sim::Sim;
use interbot::{Instant, UnixMillis};
use interbot_chat::{Channel, Chat, Config, Event, Line, Message, Role};

pub(crate) const CHANNEL: &str = "#tea";
pub(crate) const DAY: Duration = Duration::from_secs(86_400);
pub(crate) const PASTE_TIME: Duration = Duration::from_secs(15);

pub(crate) fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub(crate) fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(crate) fn config(nick: &str) -> Config {
    let mut config = Config::new("testnet", nick);
    config.hostmask = Some(format!("{nick}!~bot@bots.example"));
    config
}

/// Returns a channel in which the bot announces and applies bans.
pub(crate) fn moderated(name: &str) -> Channel {
    let mut channel = Channel::new(name);
    (channel.announce, channel.apply_bans) = (true, true);
    channel
}

#[derive(Clone)]
pub(crate) struct ChatBot {
    sim: Sim,
    pub(crate) bot: Bot,
    pub(crate) chat: Chat,
    /// How long the lines of [`paste`] take to reach this bot.
    pub(crate) lag: Duration,
    log: Rc<RefCell<Vec<(Instant, Event)>>>,
}

/// Starts a community of voters, each with a session that moderates [`CHANNEL`].
pub(crate) async fn community<const N: usize>(sim: &Sim, names: [&str; N]) -> [ChatBot; N] {
    let bots = sim.community(names).await;
    let bots = std::array::from_fn(|index| ChatBot::open(sim, &bots[index], names[index]));
    sim.sleep(seconds(1)).await;
    bots
}

impl ChatBot {
    pub(crate) fn open(sim: &Sim, bot: &Bot, nick: &str) -> Self {
        let (chat, mut events) = Chat::open(bot, config(nick)).unwrap();
        chat.update_channel(moderated(CHANNEL));
        let this = Self {
            sim: sim.clone(),
            bot: bot.clone(),
            chat,
            lag: Duration::ZERO,
            log: Rc::default(),
        };
        let (clock, log) = (sim.clone(), this.log.clone());
        sim.spawn(bot, async move {
            while let Some(event) = events.next().await {
                log.borrow_mut().push((clock.now(), event));
            }
        });
        this
    }

    pub(crate) fn reconfigure(&self, change: impl FnOnce(&mut Config)) {
        let mut config = self.chat.config();
        change(&mut config);
        self.chat.configure(config).unwrap();
    }

    pub(crate) async fn wall_clock(&self) -> UnixMillis {
        self.bot.now().await.unwrap().wall
    }

    pub(crate) fn events(&self) -> Vec<(Instant, Event)> {
        self.log.borrow().clone()
    }

    pub(crate) fn forget_events(&self) {
        self.log.borrow_mut().clear();
    }

    pub(crate) fn lines(&self) -> Vec<Line> {
        let lines = self
            .events()
            .into_iter()
            .filter_map(|(_, event)| match event {
                Event::Say(line) => Some(line),
                _ => None,
            });
        lines.collect()
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        self.lines().into_iter().map(visible).collect()
    }

    pub(crate) fn notices(&self) -> Vec<String> {
        let notices = self
            .events()
            .into_iter()
            .filter_map(|(_, event)| match event {
                Event::NotifyOwners { text } => Some(text),
                _ => None,
            });
        notices.collect()
    }

    /// Returns the number of lines in the log that quote `item`.
    pub(crate) fn times_logged(&self, item: &str) -> usize {
        let quoted = format!("{item:?}");
        let mut events = self.events();
        events.retain(|(_, it)| matches!(it, Event::Log { text } if text.contains(&quoted)));
        events.len()
    }

    /// Returns the masks and expiry times in `channel` that result from the events so far.
    pub(crate) fn ban_list(&self, channel: &str) -> BTreeMap<String, Option<UnixMillis>> {
        let mut list = BTreeMap::new();
        for (_, event) in self.events() {
            match event {
                Event::Ban {
                    channel: name,
                    bans,
                } if name == channel => {
                    list.extend(
                        bans.into_iter()
                            .map(|ban| (ban.mask.to_string(), ban.expires_at)),
                    );
                }
                Event::Unban {
                    channel: name,
                    masks,
                } if name == channel => {
                    list.retain(|listed, _| masks.iter().all(|mask| mask.as_str() != listed));
                }
                _ => {}
            }
        }
        list
    }

    pub(crate) fn banned(&self) -> Vec<String> {
        self.ban_list(CHANNEL).into_keys().collect()
    }

    /// Sends a private message, and returns the lines of the answer.
    pub(crate) async fn ask_as(&self, nick: &str, role: Role, text: &str) -> String {
        let answers = || {
            self.lines()
                .into_iter()
                .filter(|line| line.private)
                .map(|line| line.text)
                .collect::<Vec<_>>()
        };
        let known = answers().len();
        assert!(
            self.chat
                .handle_message(Message::private(nick, text).with_role(role)),
            "{text}"
        );
        let (start, mut count) = (self.sim.now(), known);
        while count == known || count < answers().len() {
            assert!(
                self.sim.now().since(start) < seconds(90),
                "no answer to {text}"
            );
            count = answers().len();
            self.sim.sleep(seconds(3)).await;
        }
        answers()[known..].join("\n")
    }

    pub(crate) async fn ask(&self, nick: &str, text: &str) -> String {
        self.ask_as(nick, Role::Visitor, text).await
    }

    pub(crate) async fn command(&self, text: &str) -> String {
        self.ask_as("olga", Role::Owner, text).await
    }
}

/// Passes a message to all bots, and returns what they say within `wait`.
pub(crate) async fn broadcast(
    sim: &Sim,
    bots: &[ChatBot],
    message: Message,
    wait: Duration,
) -> Vec<Line> {
    let known: Vec<_> = bots.iter().map(|bot| bot.lines().len()).collect();
    for bot in bots {
        bot.chat.handle_message(message.clone());
    }
    sim.sleep(wait).await;
    bots.iter()
        .zip(known)
        .flat_map(|(bot, known)| bot.lines().split_off(known))
        .collect()
}

/// Says `text` in [`CHANNEL`] as a visitor, and returns the texts of all answers.
pub(crate) async fn say(sim: &Sim, bots: &[ChatBot], nick: &str, text: &str) -> Vec<String> {
    let lines = broadcast(
        sim,
        bots,
        Message::in_channel(CHANNEL, nick, text),
        seconds(8),
    )
    .await;
    lines.into_iter().map(visible).collect()
}

/// Says `lines` in [`CHANNEL`] at once, and returns the texts of all answers within [`PASTE_TIME`].
pub(crate) async fn paste(
    sim: &Sim,
    bots: &[ChatBot],
    nick: &str,
    role: Role,
    lines: &[impl AsRef<str>],
) -> Vec<String> {
    let message = |text: &str| Message::in_channel(CHANNEL, nick, text).with_role(role);
    for bot in bots {
        bot.forget_events();
        let messages: Vec<_> = lines.iter().map(|line| message(line.as_ref())).collect();
        let receiver = bot.clone();
        sim.spawn(&bot.bot, async move {
            receiver.bot.sleep(receiver.lag).await.unwrap();
            for message in messages {
                receiver.chat.handle_message(message);
            }
        });
    }
    sim.sleep(PASTE_TIME).await;
    bots.iter().flat_map(ChatBot::texts).collect()
}

/// Returns the text that a user sees. Checks that a line in a channel is marked for other bots.
pub(crate) fn visible(line: Line) -> String {
    for start in line.addressee.iter().chain([&line.text]) {
        assert!(line.private || start.starts_with('\u{200b}'), "{line:?}");
    }
    line.text.replace(" \u{200b}", "").replace('\u{200b}', "")
}

#[track_caller]
pub(crate) fn assert_contains(text: impl AsRef<str>, expected: &str) {
    assert!(
        text.as_ref().contains(expected),
        "{:?} does not contain {expected:?}",
        text.as_ref()
    );
}
