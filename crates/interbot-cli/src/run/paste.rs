//! `join -` in a container whose data directory has stored state.
//!
//! A container repeats its command at every restart, when nobody is there to paste an invitation.
//! But the stored state cannot show that none is needed, because the bot may have been removed
//! while it was offline. So the bot resumes, and starts again if an invitation arrives.

use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use interbot::api::ErrorKind;
use tokio::sync::mpsc::{self, Receiver};
use tokio::time::timeout;

use super::StartVerb;
use super::input::{checked_invitation, read_pasted_invitation};
use crate::config::Config;
use crate::error::{Context, Result, invalid};
use crate::output::Output;

/// How long the bot waits before it resumes, so that an invitation in a pipe needs only one start.
const RESUME_DELAY: Duration = Duration::from_secs(1);

/// Returns `true` if `verb` is `join -` as the command of a container, and the bot has stored state.
///
/// Elsewhere the bot waits. An owner may be about to paste an invitation that replaces an earlier
/// application, which could be accepted if the bot resumed.
pub(super) fn may_resume(verb: &StartVerb, config: &Config) -> bool {
    let is_pasting = matches!(verb, StartVerb::Join { invitation, .. } if invitation == "-");
    // A container's command is process 1, which has the parent 0, or else the child of its init.
    #[cfg(unix)]
    let is_contained = std::os::unix::process::parent_id() <= 1;
    #[cfg(not(unix))]
    let is_contained = false;

    // With `--rpc`, a running bot needs standard input for the requests.
    is_pasting && is_contained && !verb.is_rpc() && config.data_dir.join("state").exists()
}

/// Runs the bot in its stored community, and with the invitation once standard input has one.
pub(super) async fn resume_until_pasted(
    verb: &StartVerb,
    config: &Config,
    output: Output,
) -> Result<()> {
    let mut texts = read_texts(output);
    let invitation = match timeout(RESUME_DELAY, texts.recv()).await {
        Ok(Some(first)) => first?,
        _ => match resume(verb, config, texts, output).await? {
            Some(invitation) => invitation,
            None => return Ok(()),
        },
    };

    let (service, instance) = verb
        .start(config.clone(), Some(&invitation), output)
        .await?;
    service.serve(instance).await
}

/// Runs the bot in its stored community. Returns the invitation that has stopped it, if any.
async fn resume(
    verb: &StartVerb,
    config: &Config,
    mut texts: Receiver<Result<String>>,
    output: Output,
) -> Result<Option<String>> {
    let pasted = async move {
        loop {
            match texts.recv().await? {
                Ok(invitation) => return Some(invitation),
                Err(error) => output.warning(&format!("{}; paste it again", error.message)),
            }
        }
    };
    let pasted = pasted.shared();

    let (service, instance) = match verb.start(config.clone(), None, output).await {
        // A first start that has failed leaves state without a community. The signal handlers are
        // installed by now, so this wait must end on Ctrl-C itself.
        Err(error) if error.kind == ErrorKind::NoCommunity => {
            let missing = invalid("no invitation has arrived");
            let signal = interbot_host::shutdown_signal().context("cannot handle signals")?;
            return tokio::select! {
                invitation = pasted => invitation.map(Some).ok_or(missing),
                () = signal => Err(missing),
            };
        }
        started => started?,
    };
    output.warning(
        "no invitation has arrived, so this bot resumes in its stored community; \
         if it needs a new invitation, you can still paste one",
    );

    // The end of the input does not stop the bot.
    let arrival = pasted.clone().then(async |invitation| {
        if invitation.is_none() {
            std::future::pending::<()>().await;
        }
    });
    service.stop_on(arrival).serve(instance).await?;
    Ok(pasted.peek().cloned().flatten())
}

/// Reads texts from standard input, until one is an invitation or the input ends.
fn read_texts(output: Output) -> Receiver<Result<String>> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let is_blank =
            |line: &io::Result<String>| line.as_ref().is_ok_and(|it| it.trim().is_empty());
        while let Ok(text) =
            read_pasted_invitation(io::stdin().lines().skip_while(is_blank), output)
        {
            let invitation = checked_invitation(&text);
            let is_last = invitation.is_ok();
            if text.is_empty() || sender.blocking_send(invitation).is_err() || is_last {
                break;
            }
        }
    });
    receiver
}
