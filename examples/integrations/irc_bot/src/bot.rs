//! The main loop, which connects the IRC network with the community.

use futures_util::future::{self, BoxFuture, FutureExt};
use interbot::api::Error;
use interbot::client::Bot;
use interbot_chat::{Chat, Event, migration_failure};
use interbot_host::{Builder, Migration};
use tokio::sync::mpsc::Receiver;

use crate::connection::{Connection, Report};
use crate::network::Network;
use crate::settings::Settings;

/// Runs the bot until it receives SIGINT or SIGTERM.
pub async fn run(settings: &Settings) -> Result<(), Error> {
    let mut bot = start(settings).await?;
    let (connection, mut reports) = Connection::open(settings.clone());
    let mut network = Network::new(settings, &connection);
    let mut notice = None;
    while let Some(migration) = serve(&bot, settings, &mut network, &mut reports, notice).await? {
        notice = Some(match migration.finish().await {
            Ok(report) => report.to_string(),
            Err(error) => migration_failure(&error),
        });
        let _ = bot.stop().await;
        bot = start(settings).await?;
    }
    drop(reports);
    connection.quit().await;
    bot.stopped().await
}

/// Resumes from the data directory, or creates a community of one.
async fn start(settings: &Settings) -> Result<Bot, Error> {
    let mut builder = Builder::new(&settings.data_dir)
        .name(&settings.nickname)
        .listen(&settings.listen);
    if let Some(address) = &settings.advertise {
        builder = builder.advertise(address);
    }
    builder.create().stop_on_signals().start().await
}

/// Runs one chat session, which begins with `notice` to the owners. Returns `None` when the bot has
/// stopped, or the migration when another community has admitted it.
async fn serve(
    bot: &Bot,
    settings: &Settings,
    network: &mut Network<'_>,
    reports: &mut Receiver<Report>,
    notice: Option<String>,
) -> Result<Option<Migration>, Error> {
    let (chat, mut events) = Chat::open(bot, network.config())?;
    if let Some(text) = notice {
        chat.notify_owners(&text);
    }
    let mut migration: Option<Migration> = None;
    let mut admission: BoxFuture<'_, Result<(), Error>> = future::pending().boxed();
    loop {
        tokio::select! {
            Some(report) = reports.recv() => match report {
                Report::Received(message) => network.handle_message(&chat, &message),
                Report::Sent(receipt) => chat.handle_sent(receipt),
            },
            event = events.next() => match event {
                None => return Ok(None),
                Some(Event::Migrate { invitation, force, .. }) => {
                    abandon(migration.take()).await;
                    let started = Migration::start(&settings.data_dir, bot, &invitation, |builder| builder);
                    admission = match started.await {
                        Ok(started) => {
                            let on_delay = |text: &str| chat.notify_owners(text);
                            migration.insert(started.with_force(force)).admitted(on_delay).boxed()
                        }
                        Err(error) => future::err(error).boxed(),
                    };
                }
                Some(event) => network.handle_event(&chat, event),
            },
            result = &mut admission => {
                let Err(error) = result else { return Ok(migration) };
                chat.notify_owners(&migration_failure(&error));
                abandon(migration.take()).await;
                admission = future::pending().boxed();
            }
        }
    }
}

/// Stops an application, so that the next one can use its directory.
async fn abandon(migration: Option<Migration>) {
    if let Some(migration) = migration {
        migration.cancel().await;
    }
}
