//! A bot in an IRC channel that shares what it learns with the bots of a community. `small.toml`
//! says where and whose it is.

use std::time::Instant;

use futures_util::StreamExt;
use interbot_host::{Choice, Community, CommunityEvent};
use irc::client::prelude::*;

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let config = Config::load("small.toml")?;
    let option = |name| {
        config
            .get_option(name)
            .map(str::to_owned)
            .ok_or(format!("small.toml: [options] lacks `{name}`"))
    };
    let (listen, owner, channel) = (option("listen")?, option("owner")?, option("channel")?);
    let (invitation, started) = (std::env::args().nth(1), Instant::now());
    let village = Community::open("state")
        .listen(listen)
        .found_or_join(invitation)
        .start()
        .await?;
    village
        .offer("uptime", move |_, ()| async move {
            Ok(format!("{} s", started.elapsed().as_secs()))
        })
        .await?;

    let mut client = Client::from_config(config).await?;
    client.identify()?;
    let (mut heard, chat) = (client.stream()?, client.sender());
    loop {
        tokio::select! {
            event = village.next() => match event {
                Some(CommunityEvent::Post { from, body }) => {
                    chat.send_privmsg(&channel, format!("{} {}", from.short(), quoted(&String::from_utf8_lossy(&body))))?;
                }
                Some(CommunityEvent::Proposed(proposal)) => chat.send_privmsg(&channel, proposal)?,
                Some(_) => {}
                None => return Ok(village.stopped().await?),
            },
            message = heard.next() => {
                let Some(message) = message.transpose()? else { return Ok(village.stop().await?) };
                let Command::PRIVMSG(_, text) = &message.command else { continue };
                let from = message.prefix.as_ref().map_or(String::new(), ToString::to_string);
                let is_owner = from.split_once('!').is_some_and(|(_, host)| host == owner);
                // Whoever reads an invitation can use it: it goes to the owner alone.
                let is_secret = text.starts_with("!invite");
                let to = if is_secret { message.source_nickname() } else { message.response_target() };
                let to = to.unwrap_or(&channel).to_owned();
                let (village, chat, text) = (village.clone(), chat.clone(), text.clone());
                // A call may take half a minute, and the server wants to hear from the bot
                // meanwhile.
                tokio::spawn(async move {
                    let answer = answer(&village, is_owner, &text).await.unwrap_or_else(|error| error.to_string());
                    if !answer.is_empty() { chat.send_privmsg(to, answer) } else { Ok(()) }
                });
            }
        }
    }
}

/// What others wrote, as a line that no bot takes for a command.
fn quoted(text: &str) -> String {
    format!("> {}", text.replace(char::is_control, " "))
}

async fn answer(village: &Community, is_owner: bool, text: &str) -> Outcome<String> {
    let (verb, rest) = text.split_once(' ').unwrap_or((text, ""));
    Ok(match (verb, rest.split_once('=')) {
        ("!learn", Some((key, fact))) => village
            .put("all", key.trim(), fact.trim().to_owned())
            .await
            .map(|()| "ok".into())?,
        ("!what", _) => village
            .text("all", rest.trim())
            .await?
            .map_or("no idea".into(), |text| quoted(&text)),
        ("!ask", _) => quoted(&village.call::<String>(rest.trim(), &()).await?),
        ("!relay" | "!invite" | "!vote", _) if !is_owner => {
            "only this bot's owner may do that".into()
        }
        ("!relay", _) => village.post(rest.to_owned()).await.map(|_| "sent".into())?,
        ("!invite", _) => village.invite().await?.to_string(),
        ("!vote", _) => {
            let said = rest
                .trim()
                .split_once(' ')
                .filter(|(_, word)| ["yes", "no"].contains(word));
            let (number, word) = said.ok_or("type !vote NUMBER yes, or !vote NUMBER no")?;
            let number = number.parse()?;
            let proposal = village
                .with(move |node, _| node.find_proposal(number))
                .await??;
            let choice = if word == "yes" {
                Choice::Yes
            } else {
                Choice::No
            };
            village.vote(proposal, choice).await?.text
        }
        _ => String::new(),
    })
}
