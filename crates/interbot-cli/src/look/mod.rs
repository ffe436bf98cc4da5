//! A look at the community of a running bot: in a terminal, and as a page for browsers.

mod page;
mod screen;
mod snapshot;

use std::path::{Path, PathBuf};
use std::thread::{sleep, spawn};
use std::time::Duration;

use interbot_host::wall_clock;
use ratatui::crossterm::event::{Event, KeyCode, KeyEvent, KeyModifiers, read};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

use crate::CliError;
use crate::connection::Connection;
pub(crate) use page::page;
use screen::{Screen, ScreenCommand};
use snapshot::Snapshot;

/// How often the bot is asked.
const PACE: Duration = Duration::from_secs(1);

/// Snapshots of the community, as long as somebody wants them, also when the bot stops and comes
/// back.
fn follow(folder: &Path) -> Result<watch::Receiver<Snapshot>, CliError> {
    let mut bot = Connection::open(folder)?;
    let mut newest = Snapshot::default();
    refresh(&mut newest, &mut bot)?;
    let (tell, told) = watch::channel(newest.clone());
    let folder = folder.to_path_buf();
    spawn(move || {
        while !tell.is_closed() {
            sleep(PACE);
            if let Err(trouble) = refresh(&mut newest, &mut bot) {
                newest.trouble = Some(format!(
                    "{trouble}; this is how things were. Once it runs again, it goes on here"
                ));
                if let Ok(again) = Connection::open(&folder) {
                    bot = again;
                }
            }
            tell.send_replace(newest.clone());
        }
    });
    Ok(told)
}

fn refresh(newest: &mut Snapshot, bot: &mut Connection) -> Result<(), CliError> {
    let mut ask = |request: Value| match bot.ask(&request) {
        // A bot on its way in has no answer to some.
        Err(CliError::Input(_)) => Ok(Value::Null),
        answer => answer,
    };
    let list = |answer: Value| {
        if let Value::Array(all) = answer {
            all
        } else {
            Vec::new()
        }
    };
    let status = ask(json!({ "method": "status" }))?;
    if newest.status["height"] != status["height"] {
        newest.decisions = list(ask(json!({ "method": "explain" }))?);
        newest.decisions.reverse();
        for decision in &mut newest.decisions {
            decision["says"] =
                ask(json!({ "method": "explain", "proposal": decision["proposal"] }))?["says"]
                    .take();
        }
    }
    newest.status = status;
    newest.health = ask(json!({ "method": "health" }))?;
    newest.proposals = list(ask(json!({ "method": "proposals" }))?);
    let members = ask(json!({ "method": "members" }))?;
    newest.at = wall_clock().0 / 1_000;
    // First of all who this bot is.
    for event in std::mem::take(&mut bot.events) {
        newest.add_event(newest.at, &event);
    }
    newest.set_members(&members);
    newest.trouble = None;
    Ok(())
}

/// Votes on the proposal with this full id, and returns the bot's confirmation.
fn vote(folder: &Path, proposal: &Value, choice: &Value) -> Result<String, CliError> {
    let request = json!({ "method": "vote", "proposal": proposal, "choice": choice });
    let receipt = Connection::open(folder)?.ask(&request)?;
    Ok(receipt["says"].as_str().unwrap_or_default().to_string())
}

/// What may happen in the terminal.
enum TerminalInput {
    Key(KeyEvent),
    Resized,
    Voted(String),
}

/// Shows the community until the owner has seen enough. The terminal is left as it was, also after
/// a panic.
#[tokio::main(worker_threads = 1)]
pub(crate) async fn watch(folder: PathBuf) -> Result<(), CliError> {
    let system = |error: std::io::Error| CliError::System(error.to_string());
    let mut snapshots = follow(&folder)?;
    let mut stops = signal(SignalKind::terminate()).map_err(system)?;
    let mut terminal = ratatui::try_init().map_err(|error| {
        CliError::Input(format!(
            "`watch` takes a terminal: {error}; see `interbot ask`"
        ))
    })?;
    let (typed, mut inputs) = mpsc::channel(16);
    let keys = typed.clone();
    spawn(move || {
        while let Ok(event) = read() {
            let input = match event {
                Event::Key(key) if key.is_press() => TerminalInput::Key(key),
                Event::Resize(..) => TerminalInput::Resized,
                _ => continue,
            };
            if keys.blocking_send(input).is_err() {
                return;
            }
        }
    });
    let mut screen = Screen::default();
    let ended = loop {
        let now = snapshots.borrow_and_update().clone();
        if let Err(error) = terminal.draw(|frame| screen.draw(frame, &now)) {
            break Err(system(error));
        }
        let input = tokio::select! {
            input = inputs.recv() => input,
            changed = snapshots.changed() => if changed.is_ok() { continue } else { None },
            _ = stops.recv() => None,
        };
        let wish = match input {
            Some(TerminalInput::Key(key))
                if key.modifiers.contains(KeyModifiers::CONTROL)
                    && key.code == KeyCode::Char('c') =>
            {
                break Ok(());
            }
            Some(TerminalInput::Key(key)) => screen.on_key(key.code, &now),
            Some(TerminalInput::Resized) => None,
            Some(TerminalInput::Voted(says)) => {
                screen.notice = says;
                None
            }
            None => break Ok(()),
        };
        match wish {
            Some(ScreenCommand::Quit) => break Ok(()),
            Some(ScreenCommand::Vote { proposal, choice }) => {
                let (folder, typed) = (folder.clone(), typed.clone());
                spawn(move || {
                    let voted = vote(&folder, &json!(proposal), &json!(choice))
                        .unwrap_or_else(|refusal| refusal.to_string());
                    typed.blocking_send(TerminalInput::Voted(voted))
                });
            }
            None => {}
        }
    };
    ratatui::restore();
    ended
}
