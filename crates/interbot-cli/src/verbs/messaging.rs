//! Subcommands for posts, direct messages and commands.

use std::time::Duration;

use clap::{Args, Subcommand};
use interbot::api::{self, Error, ErrorKind, Event, Json};

use super::{ValueArg, read_value};
use crate::error::Result;
use crate::output::{count, describe_event, escape_lines, millis, value_text};
use crate::session::Session;

#[derive(Subcommand)]
pub(crate) enum MessagingVerb {
    /// Broadcast a post to the members that are online
    Publish {
        /// The topic, at most 64 bytes
        topic: String,
        #[command(flatten)]
        body: ValueArg,
    },
    /// Print the posts of other members as they arrive
    Subscribe {
        /// The topic; a final * matches any rest
        #[arg(default_value = "*")]
        topic: String,
        /// Exit after this number of events
        #[arg(short = 'n', long)]
        count: Option<u64>,
    },
    /// Send an encrypted message to one member, even if it is offline
    Send {
        /// The member's name, id, or the start of its id
        member: String,
        #[command(flatten)]
        body: ValueArg,
        /// How long the message waits to be acknowledged [default: 7d]
        #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
        ttl: Option<Duration>,
    },
    /// Print the direct messages for this bot
    Inbox {
        /// Delete each message after printing it
        #[arg(long)]
        acknowledge: bool,
        /// Exit after this number of events
        #[arg(short = 'n', long)]
        count: Option<u64>,
    },
    /// Call a command on another member, and print its result
    Call(CallArgs),
    /// Register a command with a fixed result, until Ctrl-C
    Reply {
        /// The name of the command
        command: String,
        #[command(flatten)]
        result: ValueArg,
        /// Exit after this number of calls
        #[arg(short = 'n', long)]
        count: Option<u64>,
    },
}

#[derive(Args)]
pub(crate) struct CallArgs {
    /// The name of the command, as `interbot members` lists it
    command: String,
    /// The arguments, or - for standard input. They are a JSON string unless --parse is given
    /// [default: null]
    #[arg(allow_negative_numbers = true)]
    arguments: Option<String>,
    /// Parse the arguments as JSON
    #[arg(short, long)]
    parse: bool,
    /// The member to call [default: any that has registered the command]
    #[arg(long, value_name = "MEMBER")]
    on: Option<String>,
    /// Call all other members, and print each result
    #[arg(long, conflicts_with = "on")]
    all: bool,
    /// How long to wait for results
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = humantime::parse_duration)]
    timeout: Duration,
}

impl MessagingVerb {
    pub(crate) async fn execute(self, session: &Session) -> Result<()> {
        match self {
            Self::Publish { topic, body } => {
                session
                    .perform(api::Publish::new(topic, body.read()?))
                    .await
            }
            Self::Subscribe { topic, count } => {
                // `follow` prints each event, and then calls the closure, which has nothing to add.
                session
                    .follow(api::Subscribe::new(topic), count, async |_| Ok(()))
                    .await
            }

            Self::Send { member, body, ttl } => {
                let request =
                    api::SendMessage::new(member, body.read()?).with_ttl_ms(ttl.map(millis));
                session.perform(request).await?;
                // The request succeeds once the message is stored, which does not mean that it has
                // left this bot.
                if session.request(api::GetStatus::new()).await?.links == 0 {
                    session.output.warning(
                        "no other member is connected. The message is stored, and is sent when one \
                         is, unless it expires first",
                    );
                }
                Ok(())
            }
            Self::Inbox { acknowledge, count } => {
                // Acknowledging deletes a message. It follows the printing, so that a failure in
                // between loses nothing.
                let after = async |event: &Event| match event {
                    Event::Message(message) if acknowledge => {
                        session
                            .request(api::Acknowledge::new(message.id.clone()))
                            .await
                    }
                    _ => Ok(()),
                };
                session.follow(api::Inbox::new(), count, after).await
            }

            Self::Call(args) => {
                session
                    .unless_hung(args.timeout, args.execute(session))
                    .await
            }
            Self::Reply {
                command,
                result,
                count,
            } => {
                // The command is registered for as long as the subscription lasts. Each call
                // arrives as an event, and gets this same result.
                let result = result.read()?;
                let after = async |event: &Event| {
                    if let Event::Invocation(call) = event {
                        let response = api::Respond::new(call.id).with_result(result.clone());
                        // One failed response, as after the caller's timeout, does not end the
                        // command.
                        if let Err(error) = session.request(response).await {
                            session.output.warning(&error.message);
                        }
                    }
                    Ok(())
                };
                session
                    .follow(api::RegisterCommand::new(command), count, after)
                    .await
            }
        }
    }
}

impl CallArgs {
    async fn execute(self, session: &Session) -> Result<()> {
        let arguments = match &self.arguments {
            Some(arguments) => read_value(arguments, self.parse)?,
            None => Json::NULL,
        };
        let timeout_ms = Some(millis(self.timeout));

        if self.all {
            let request = api::CallAll::new(self.command)
                .with_arguments(arguments)
                .with_timeout_ms(timeout_ms);
            return call_all(session, request).await;
        }

        let request = api::Call::new(self.command)
            .with_arguments(arguments)
            .with_member(self.on)
            .with_timeout_ms(timeout_ms);
        session
            .show(request, |reply| escape_lines(&value_text(&reply.result)))
            .await
    }
}

/// Prints each member's result. Fails if there is none, or if any call has failed.
async fn call_all(session: &Session, request: api::CallAll) -> Result<()> {
    let command = request.command.clone();
    let mut events = session.client.subscribe(request).await?;

    let mut total = 0;
    let mut failed = 0;
    while let Some(event) = events.next().await {
        session
            .output
            .print(&event, || describe_event(&event).unwrap_or_default())?;
        total += 1;
        failed += u64::from(matches!(event, Event::CallResult { error: Some(_), .. }));
    }

    match (total, failed) {
        (0, _) => Err(Error::new(
            ErrorKind::UnknownCommand,
            format!("no other member has registered `{command}`"),
        )),
        (_, 0) => Ok(()),
        _ => Err(Error::new(
            ErrorKind::CommandFailed,
            format!("{failed} of {} failed", count(total, "call", "calls")),
        )),
    }
}
