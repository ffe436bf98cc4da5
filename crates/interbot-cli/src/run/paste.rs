//! `join -` in a data directory that has stored state.
//!
//! A container repeats its command at every restart, when nobody is there to paste an invitation.
//! But the stored state cannot show that none is needed, because the bot may have been removed
//! while it was offline. So the bot resumes, and starts again if an invitation arrives.

use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use interbot::api::ErrorKind;
use tokio::time::timeout;

use super::StartVerb;
use super::input::{checked_invitation, read_pasted_invitation};
use crate::config::Config;
use crate::error::{Context, Result, invalid};
use crate::output::Output;

/// How long the bot waits before it resumes, so that an invitation in a pipe needs only one start.
const RESUME_DELAY: Duration = Duration::from_secs(1);

/// Returns `true` if `verb` is `join -`, and the bot has stored state.
pub(super) fn may_resume(verb: &StartVerb, config: &Config) -> bool {
    let is_pasting = matches!(verb, StartVerb::Join { invitation, .. } if invitation == "-");
    // With `--rpc`, a running bot needs standard input for the requests.
    is_pasting && !verb.is_rpc() && config.data_dir.join("state").exists()
}

/// Runs the bot in its stored community, and with the invitation once standard input has one.
pub(super) async fn resume_until_pasted(
    verb: &StartVerb,
    config: &Config,
    output: Output,
) -> Result<()> {
    let input = read_input(output).shared();
    // An input that ends without any text must not stop the bot.
    let arrival = input.clone().then(async |text| {
        if text.is_ok_and(|text| text.is_empty()) {
            std::future::pending::<()>().await;
        }
    });
    let arrival = arrival.shared();

    if timeout(RESUME_DELAY, arrival.clone()).await.is_err() {
        match verb.start(config.clone(), None, output).await {
            Ok((service, instance)) => {
                output.warning(
                    "no invitation has arrived, so this bot resumes in its stored community; \
                     if it needs a new invitation, you can still paste one",
                );
                service.stop_on(arrival.clone()).serve(instance).await?;
                if arrival.peek().is_none() {
                    return Ok(());
                }
            }
            // A first start that has failed leaves state without a community. The signal handlers
            // are installed by now, so this wait must end on Ctrl-C itself.
            Err(error) if error.kind == ErrorKind::NoCommunity => {
                let signal = interbot_host::shutdown_signal().context("cannot handle signals")?;
                tokio::select! {
                    _ = input.clone() => {}
                    () = signal => return Err(invalid("no invitation has arrived")),
                }
            }
            Err(error) => return Err(error),
        }
    }

    let invitation = checked_invitation(&input.await?)?;
    let (service, instance) = verb
        .start(config.clone(), Some(&invitation), output)
        .await?;
    service.serve(instance).await
}

/// Reads the first text on standard input, which is empty only if the input ends without any.
async fn read_input(output: Output) -> Result<String> {
    let is_blank = |line: &io::Result<String>| line.as_ref().is_ok_and(|it| it.trim().is_empty());
    let read = move || read_pasted_invitation(io::stdin().lines().skip_while(is_blank), output);
    let text = tokio::task::spawn_blocking(read).await;
    text.map_err(io::Error::from)
        .context("cannot read standard input")?
}
