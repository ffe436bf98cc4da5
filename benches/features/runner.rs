//! Takes the benchmark's steps through the Rust API, with the bot in this process.
//!
//! The class `Runner` in `interfaces.py` describes the arguments, the input and the output.

use std::io::stdin;

use interbot::api::{Request, Response};
use interbot::client::Bot;
use interbot_chat::{Channel, Chat, Event, Events, Message};
use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Request(Box<Request>),
    Message(Box<Message>),
    Channel(Channel),
}

#[derive(Serialize)]
#[serde(untagged)]
enum Outcome {
    Pages(Vec<Response>),
    Answer(String),
    Nothing,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let [_, directory, config] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("this program is started by benches/features/run.py".into());
    };
    let bot = interbot_host::Builder::new(directory).start().await?;
    bot.ready().await?;
    let (chat, mut events) = Chat::open(&bot, serde_json::from_str(config)?)?;

    while let Some(line) = next_line().await? {
        let steps: Vec<Step> = serde_json::from_str(&line)?;
        next_line().await?;

        let mut outcomes = Vec::new();
        for step in steps {
            outcomes.push(match step {
                Step::Request(request) => Outcome::Pages(all_pages(&bot, *request).await?),
                Step::Message(message) => {
                    chat.handle_message(*message);
                    Outcome::Answer(next_answer(&mut events).await?)
                }
                Step::Channel(channel) => {
                    chat.update_channel(channel);
                    Outcome::Nothing
                }
            });
        }

        next_line().await?;
        for outcome in outcomes {
            println!("{}", serde_json::to_string(&outcome)?);
        }
    }
    Ok(bot.stop().await?)
}

/// Asks for a line of input. The bot keeps running meanwhile.
async fn next_line() -> Result<Option<String>> {
    println!();
    let line = tokio::task::spawn_blocking(|| stdin().lines().next());
    Ok(line.await?.transpose()?)
}

async fn all_pages(bot: &Bot, first: Request) -> Result<Vec<Response>> {
    let mut pages = Vec::new();
    let mut next = Some(first);
    while let Some(request) = next {
        let page = bot.send_request(request.clone()).await?;
        next = next_request(request, &page);
        pages.push(page);
    }
    Ok(pages)
}

/// Returns the request for the page that follows `response`, if there is one.
fn next_request(request: Request, response: &Response) -> Option<Request> {
    Some(match (request, response) {
        (Request::Scan(scan), Response::Scan(page)) => {
            scan.with_cursor(Some(page.next.clone()?)).into()
        }
        (Request::ScanCounters(scan), Response::ScanCounters(page)) => {
            scan.with_cursor(Some(page.next.clone()?)).into()
        }
        (Request::ScanEndorsed(scan), Response::ScanEndorsed(page)) => {
            scan.with_cursor(Some(page.next.clone()?)).into()
        }
        (Request::ScanRecords(scan), Response::ScanRecords(page)) if scan.limit.is_none() => {
            scan.with_cursor(Some(page.next.clone()?)).into()
        }
        _ => return None,
    })
}

async fn next_answer(events: &mut Events) -> Result<String> {
    loop {
        if let Event::Say(line) = events.next().await.ok_or("the session has ended")? {
            return Ok(line.text);
        }
    }
}
