//! The event loop of the terminal dashboard.

use std::io::IsTerminal;
use std::path::Path;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Monitor;
use super::screen::{Effect, Screen};
use crate::error::{Context, Result, invalid};

/// Shows the dashboard until the user quits. The terminal is restored, also after a panic.
pub(crate) async fn terminal(data_dir: &Path) -> Result<()> {
    if !std::io::stdout().is_terminal() {
        return Err(invalid("the dashboard needs a terminal")
            .with_hint("use `interbot status` or `interbot web`"));
    }
    let monitor = Monitor::start(data_dir).await?;
    let shutdown = interbot_host::shutdown_signal().context("cannot handle signals")?;
    let mut terminal = ratatui::try_init().context("cannot set up the terminal")?;
    let result = tokio::select! {
        result = interact(&mut terminal, monitor) => result,
        () = shutdown => Ok(()),
    };
    ratatui::restore();
    result
}

async fn interact(terminal: &mut DefaultTerminal, mut monitor: Monitor) -> Result<()> {
    let (sender, mut inputs) = mpsc::channel(16);
    std::thread::spawn(move || {
        while event::read().is_ok_and(|event| sender.blocking_send(event).is_ok()) {}
    });
    let (mut screen, mut actions) = (Screen::default(), JoinSet::new());
    loop {
        // A key acts on the snapshot that the user sees, even if a newer one has arrived.
        let snapshot = monitor.snapshots.borrow_and_update().clone();
        terminal
            .draw(|frame| screen.draw(frame, &snapshot))
            .context("cannot draw the dashboard")?;
        let key = tokio::select! {
            Ok(()) = monitor.snapshots.changed() => continue,
            Some(Ok((action, outcome))) = actions.join_next() => {
                screen.handle_outcome(action, outcome);
                continue;
            }
            input = inputs.recv() => match input {
                Some(Event::Key(key)) if key.is_press() => key,
                Some(_) => continue,
                None => return Ok(()),
            },
        };
        if key.modifiers.contains(KeyModifiers::CONTROL) && key.code == KeyCode::Char('c') {
            return Ok(());
        }
        match screen.handle_key(key.code, &snapshot) {
            Some(Effect::Quit) => return Ok(()),
            Some(Effect::Perform(action)) => {
                let monitor = monitor.clone();
                actions.spawn(async move { (action.clone(), monitor.perform(action).await) });
            }
            None => {}
        }
    }
}
