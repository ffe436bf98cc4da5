//! What the bot makes of what it hears on IRC and from its community.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use interbot_host::{
    ChatCommands, ChatLine, Community, CommunityBuilder, CommunityError, CommunityEvent, HostMask,
    Relocation, SpeakingTurn,
};
use irc::client::prelude::{ChannelExt, ChannelMode, Command, Message, Mode as IrcMode, Response};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::connection::{self, Writer};
use crate::settings::{BanMode, Settings};

/// Commands of one person that are worked off at once, and people. Who types faster is told so, and
/// then ignored.
const MAX_COMMANDS: usize = 2;
const MAX_PEOPLE: usize = 8;
/// What is said to who types too fast, and how long nothing is said then.
const TOO_MUCH: &str = "these are too many commands at once: ask again in a minute";
const QUIET: Duration = Duration::from_secs(60);
/// How long the server may take to say good-bye.
const LAST_WORDS: Duration = Duration::from_secs(3);
/// Lines that wait for the owner to come.
const MAX_NEWS: usize = 20;
/// Masks that every server takes in one command (RFC 2812, section 3.2.3).
const MAX_MASKS: usize = 3;

struct Bot {
    settings: Settings,
    village: Community,
    writer: Writer,
    /// Who waits for answers: each command holds one handle.
    asking: HashMap<String, Arc<()>>,
    /// When this bot, or another one, last said that it is too much.
    flooded: Option<Instant>,
    relocate: mpsc::Sender<Relocation>,
    nickname: String,
    /// By the settings, and as they were seen.
    owners: Vec<HostMask>,
    channels: BTreeSet<String>,
    /// Where it is operator.
    rules: BTreeSet<String>,
    /// An owner's nickname as long as it is there.
    owner: Option<String>,
    news: VecDeque<String>,
    /// What it was told last, as it may have gone without a word.
    told: Vec<String>,
}

fn builder(settings: &Settings) -> CommunityBuilder {
    let builder = Community::open(&settings.folder)
        .listen(&settings.listen)
        .name(&settings.nickname)
        .found()
        .stop_on_signals();
    settings
        .address
        .iter()
        .fold(builder, |builder, address| builder.address(address))
}

/// Runs the bot until it is interrupted or terminated.
pub async fn run(settings: Settings) -> Result<(), Box<dyn Error>> {
    let village = builder(&settings).start().await?;
    let (relocate, mut relocations) = mpsc::channel(1);
    let (writer, mut heard, connection) = connection::open(settings.irc());
    let mut bot = Bot {
        village,
        writer,
        asking: HashMap::new(),
        flooded: None,
        relocate,
        nickname: settings.nickname.clone(),
        owners: settings.owner_masks(),
        channels: BTreeSet::new(),
        rules: BTreeSet::new(),
        owner: None,
        news: VecDeque::new(),
        told: Vec::new(),
        settings,
    };
    bot.begin().await?;
    loop {
        let done = tokio::select! {
            event = bot.village.next() => match event {
                Some(event) => bot.on_event(event).await,
                None => break,
            },
            Some(message) = heard.recv() => bot.on_message(message).await,
            Some(relocation) = relocations.recv() => {
                match bot.village.stop().await {
                    // Nobody was there whom they could have reached.
                    Ok(()) | Err(CommunityError::Unsent(_) | CommunityError::Unheard) => {}
                    Err(error) => return Err(error.into()),
                }
                bot.village = builder(&bot.settings).relocate(relocation).start().await?;
                bot.begin().await?;
                Ok(())
            }
        };
        match done {
            // How it ended is told below.
            Ok(()) | Err(CommunityError::Stopped) => {}
            Err(error) => eprintln!("{error}"),
        }
    }
    drop(heard);
    bot.writer.quit();
    let _ = timeout(LAST_WORDS, connection).await;
    Ok(bot.village.stopped().await?)
}

/// Bots with the same words share a duty.
fn duty(channel: &str) -> String {
    format!("answer {}", channel.to_lowercase())
}

impl Bot {
    /// Tells its community who it is.
    async fn begin(&self) -> Result<(), CommunityError> {
        self.village
            .put("own", "name", self.nickname.clone())
            .await
            .or_else(|error| match error {
                // It is on its way in.
                CommunityError::Put(_) => Ok(()),
                error => Err(error),
            })?;
        self.village.set_owners(self.owners.clone()).await?;
        for channel in &self.channels {
            self.village.on_duty(&duty(channel)).await?;
        }
        Ok(())
    }
}

impl Bot {
    async fn on_event(&mut self, event: CommunityEvent) -> Result<(), CommunityError> {
        let lines = ChatCommands::new(self.village.clone()).tell(&event).await;
        if self.settings.bans == BanMode::Apply {
            match &event {
                CommunityEvent::Banned { mask, .. } => {
                    self.rules.iter().for_each(|channel| {
                        self.set_bans(channel, '+', std::slice::from_ref(mask))
                    });
                }
                // The list says which of them this bot set; those that people set are theirs.
                CommunityEvent::BanOver { .. } => {
                    self.rules
                        .iter()
                        .for_each(|channel| self.send("MODE", &[channel, "+b"]));
                }
                // Bans may have been among them.
                CommunityEvent::Missed(_) => {
                    for channel in &self.rules {
                        self.look_at_bans(channel).await?;
                    }
                }
                _ => {}
            }
        }
        match event {
            // All members know it, so that one of them says it in a channel.
            CommunityEvent::Banned { .. } | CommunityEvent::BanOver { .. }
                if self.settings.bans == BanMode::Ignore => {}
            CommunityEvent::Banned { .. }
            | CommunityEvent::BanOver { .. }
            | CommunityEvent::Merged(_) => {
                for channel in &self.channels {
                    self.say_once(channel.clone(), lines.clone());
                }
            }
            _ => {
                lines.iter().for_each(|line| eprintln!("{line}"));
                self.news.extend(lines);
                self.tell_owner();
            }
        }
        Ok(())
    }

    /// Gives the owner what waits, if one is there.
    fn tell_owner(&mut self) {
        while self.news.len() > MAX_NEWS {
            self.news.pop_front();
        }
        if let Some(owner) = self.owner.clone()
            && !self.news.is_empty()
        {
            self.told = self.news.drain(..).collect();
            tokio::spawn(say(self.writer.clone(), owner, self.told.clone(), None));
        }
    }

    /// Says something that other members in the channel say, too, unless one of them has.
    fn say_once(&self, channel: String, lines: Vec<String>) {
        let Some(first) = lines.first() else { return };
        let (turn, writer) = (
            self.village.turn_to_tell(&channel, first),
            self.writer.clone(),
        );
        tokio::spawn(async move {
            if turn.comes().await {
                say(writer, channel, lines, Some(turn)).await;
            }
        });
    }

    async fn on_message(&mut self, message: Message) -> Result<(), CommunityError> {
        let from = message.source_nickname().unwrap_or_default().to_owned();
        let is_own = from == self.nickname;
        if let Some(who) = &message.prefix
            && !is_own
            && self.settings.is_from_owner(&message)
        {
            self.greet(&from, &who.to_string()).await?;
        }
        match &message.command {
            Command::PRIVMSG(to, line) if !is_own => self.on_line(&message, &from, to, line),
            Command::JOIN(channel, ..) if is_own => {
                self.channels.insert(channel.to_lowercase());
                self.send("WHO", &[channel]);
                self.village.on_duty(&duty(channel)).await?;
            }
            Command::PART(channel, _) if is_own => self.leave(channel).await?,
            Command::KICK(channel, who, _) if *who == self.nickname => {
                eprintln!(
                    "{from} has put this bot out of {channel}: invite it with /invite {who} {channel}"
                );
                self.leave(channel).await?;
            }
            Command::INVITE(_, channel) if self.settings.is_from_owner(&message) => {
                self.send("JOIN", &[channel])
            }
            Command::NICK(nickname) if is_own => self.nickname.clone_from(nickname),
            Command::NICK(nickname) if self.owner.as_ref() == Some(&from) => {
                self.owner = Some(nickname.clone())
            }
            Command::PART(..) | Command::QUIT(_) => {
                drop(self.owner.take_if(|owner| *owner == from))
            }
            Command::ChannelMODE(channel, modes) => {
                for mode in modes {
                    match mode {
                        IrcMode::Plus(ChannelMode::Oper, Some(who)) if *who == self.nickname => {
                            self.take_rule(channel).await?
                        }
                        IrcMode::Minus(ChannelMode::Oper, Some(who)) if *who == self.nickname => {
                            self.rules.remove(&channel.to_lowercase());
                        }
                        _ => {}
                    }
                }
            }
            Command::ERROR(_) => {
                self.owner = None;
                for channel in std::mem::take(&mut self.channels) {
                    self.leave(&channel).await?;
                }
            }
            Command::Response(response, words) => self.on_response(*response, words).await?,
            _ => {}
        }
        Ok(())
    }

    async fn on_response(
        &mut self,
        response: Response,
        words: &[String],
    ) -> Result<(), CommunityError> {
        match (response, words) {
            (Response::RPL_WELCOME, [nickname, ..]) => {
                self.nickname.clone_from(nickname);
                eprintln!("{nickname} is on IRC");
            }
            (Response::RPL_NAMREPLY, [_, _, channel, names]) => {
                let is_operator =
                    |name: &str| name.starts_with(['~', '&', '@']) && name[1..] == self.nickname;
                if names.split(' ').any(is_operator) {
                    self.take_rule(channel).await?;
                }
            }
            (Response::RPL_WHOREPLY, [_, _, user, host, _, nickname, ..]) => {
                let who = format!("{nickname}!{user}@{host}");
                if *nickname != self.nickname && self.settings.is_owner(&who, None) {
                    self.greet(nickname, &who).await?;
                }
            }
            // What this bot set before it was started again may be over.
            (Response::RPL_BANLIST, [_, channel, mask, setter, ..])
                if setter.split('!').next() == Some(&self.nickname) =>
            {
                if let Ok(mask) = mask.parse::<HostMask>()
                    && !self
                        .village
                        .find_ban(&mask)
                        .await?
                        .is_some_and(|ban| ban.holds && !ban.ignored_here)
                {
                    self.set_bans(channel, '-', &[mask]);
                }
            }
            (Response::ERR_NOSUCHNICK, [_, who, ..]) if self.owner.as_ref() == Some(who) => {
                self.owner = None;
                self.told
                    .drain(..)
                    .rev()
                    .for_each(|line| self.news.push_front(line));
            }
            (
                Response::ERR_INVITEONLYCHAN
                | Response::ERR_BANNEDFROMCHAN
                | Response::ERR_BADCHANNELKEY
                | Response::ERR_CHANNELISFULL
                | Response::ERR_NOSUCHCHANNEL,
                [_, channel, why],
            ) => eprintln!("{channel} does not let this bot in: {why}"),
            _ => {}
        }
        Ok(())
    }

    /// An owner is there, as `nick!user@host`. Bans spare also those who are known by an account.
    async fn greet(&mut self, nickname: &str, who: &str) -> Result<(), CommunityError> {
        self.owner = Some(nickname.to_owned());
        self.tell_owner();
        if let Ok(mask) = who.parse()
            && !self.owners.iter().any(|owner| owner.fits(who))
        {
            self.owners.push(mask);
            self.village.set_owners(self.owners.clone()).await?;
        }
        Ok(())
    }

    async fn leave(&mut self, channel: &str) -> Result<(), CommunityError> {
        self.channels.remove(&channel.to_lowercase());
        self.rules.remove(&channel.to_lowercase());
        self.village.off_duty(&duty(channel)).await
    }

    /// This bot is operator in a channel: the bans that hold are set there, and those that it had
    /// set are looked through.
    async fn take_rule(&mut self, channel: &str) -> Result<(), CommunityError> {
        if self.rules.insert(channel.to_lowercase()) && self.settings.bans == BanMode::Apply {
            self.look_at_bans(channel).await?;
        }
        Ok(())
    }

    async fn look_at_bans(&self, channel: &str) -> Result<(), CommunityError> {
        let bans = self
            .village
            .bans()
            .await?
            .into_iter()
            .filter(|ban| ban.holds && !ban.ignored_here);
        let masks: Vec<HostMask> = bans.map(|ban| ban.mask).collect();
        self.send("MODE", &[channel, "+b"]);
        self.set_bans(channel, '+', &masks);
        Ok(())
    }

    fn set_bans(&self, channel: &str, sign: char, masks: &[HostMask]) {
        for masks in masks.chunks(MAX_MASKS) {
            let masks: Vec<String> = masks.iter().map(ToString::to_string).collect();
            let modes = format!("{sign}{}", "b".repeat(masks.len()));
            let words: Vec<&str> = [channel, &modes]
                .into_iter()
                .chain(masks.iter().map(String::as_str))
                .collect();
            self.send("MODE", &words);
        }
    }

    /// Sends a command when its turn comes.
    fn send(&self, verb: &str, words: &[&str]) {
        let command = Command::Raw(verb.into(), words.iter().map(ToString::to_string).collect());
        let writer = self.writer.clone();
        tokio::spawn(async move { writer.write(command).await });
    }

    fn on_line(&mut self, message: &Message, from: &str, to: &str, line: &str) {
        let channel = to.is_channel_name().then(|| to.to_lowercase());
        if let Some(channel) = &channel {
            self.village.overhear(channel, from, line);
        }
        if line.ends_with(TOO_MUCH) {
            self.flooded = Some(Instant::now());
        }
        let Some(line) = ChatCommands::behind_sign(line, &self.settings.sign) else {
            return;
        };
        self.asking
            .retain(|_, commands| Arc::strong_count(commands) > 1);
        let asked = self
            .asking
            .get(from)
            .map_or(0, |commands| Arc::strong_count(commands) - 1);
        let is_owner = self.settings.is_from_owner(message);
        // Strangers must not lock the owner out.
        if !is_owner && (asked >= MAX_COMMANDS || asked == 0 && self.asking.len() >= MAX_PEOPLE) {
            if self.flooded.is_none_or(|told| told.elapsed() > QUIET) {
                self.flooded = Some(Instant::now());
                let lines = vec![format!("{from}: {TOO_MUCH}")];
                match channel {
                    Some(channel) => self.say_once(channel, lines),
                    None => drop(tokio::spawn(say(
                        self.writer.clone(),
                        from.into(),
                        lines,
                        None,
                    ))),
                }
            }
            return;
        }
        let command = self.asking.entry(from.to_owned()).or_default().clone();
        let from = from.to_owned();
        let turn = channel
            .as_ref()
            .map(|channel| self.village.turn_to_answer(channel, &from));
        let (chat, writer, relocate) = (
            ChatCommands::new(self.village.clone()),
            self.writer.clone(),
            self.relocate.clone(),
        );
        tokio::spawn(async move {
            let typed = ChatLine {
                line: &line,
                from: &from,
                is_owner,
                is_private: channel.is_none(),
            };
            let mut reply = match &turn {
                Some(turn) => chat.answer_in_turn(&typed, turn).await,
                None => chat.answer(&typed).await,
            };
            match channel.filter(|_| !reply.is_secret) {
                Some(channel) => {
                    reply
                        .lines
                        .iter_mut()
                        .for_each(|line| line.insert_str(0, &format!("{from}: ")));
                    say(
                        writer,
                        channel,
                        reply.lines,
                        turn.filter(|_| !ChatCommands::is_for_owner(&line)),
                    )
                    .await;
                }
                None => say(writer, from, reply.lines, None).await,
            }
            if let Some(relocation) = reply.relocation {
                let _ = relocate.send(relocation).await;
            }
            drop(command);
        });
    }
}

/// Says some lines, unless another bot is faster.
async fn say(writer: Writer, to: String, lines: Vec<String>, mut turn: Option<SpeakingTurn>) {
    for line in lines {
        let write = writer.write(Command::PRIVMSG(to.clone(), line));
        match turn.take() {
            Some(turn) => tokio::select! {
                () = turn.passes() => return,
                () = write => {}
            },
            None => write.await,
        }
    }
}
