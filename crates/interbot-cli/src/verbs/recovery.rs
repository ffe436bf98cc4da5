//! Subcommands that recover from a lost quorum or a takeover. Each owner previews the change with
//! `recover` or `follow`, and then adopts it with `confirm`.

use clap::Subcommand;
use interbot::api::{self, Checkpoint, RecoveryPreview};

use crate::error::Result;
use crate::output::{bot_options, complete_commands, escape_lines, views};
use crate::session::Session;

#[derive(Subcommand)]
pub(crate) enum RecoveryVerb {
    /// Preview a recovery that makes the given members the only voters
    Recover {
        /// The new voters: names, ids, or the starts of ids
        #[arg(required = true)]
        voters: Vec<String>,
        /// First discard the decisions above this height of the ledger
        #[arg(long)]
        height: Option<u64>,
    },
    /// Download and preview another owner's recovery
    Follow {
        /// The checkpoint that the other owner has sent
        checkpoint: Checkpoint,
        /// A bot that has the checkpoint, if no linked member does
        #[arg(value_name = "ID@HOST:PORT")]
        source: Option<String>,
    },
    /// Adopt the recovery that was just previewed
    Confirm {
        /// The checkpoint in the preview
        checkpoint: Checkpoint,
    },
}

impl RecoveryVerb {
    pub(super) async fn execute(self, session: &Session) -> Result<()> {
        match self {
            Self::Recover { voters, height } => {
                let request = api::PrepareRecovery::new(voters).with_height(height);
                session.show(request, describe).await
            }
            Self::Follow { checkpoint, source } => {
                let format = |preview: &Option<RecoveryPreview>| match preview {
                    Some(preview) => describe(preview),
                    None => "This bot already follows that checkpoint.".into(),
                };
                let request = api::FetchCheckpoint::new(checkpoint).with_source(source);
                session.show(request, format).await
            }
            Self::Confirm { checkpoint } => {
                let status = session.request(api::GetStatus::new()).await?;
                let text = format!(
                    "This bot follows the checkpoint. Back it up again, because an older backup \
                     would undo this. Its unused invitations are void. A bot that `interbot \
                     members` does not list needs a new one, to run ``interbot migrate -`` with.\n\
                     This bot exchanges no data with members that are still on the old branch \
                     until their owners run:\n\n    {}",
                    views::follow_command(&status, checkpoint)
                );
                session
                    .show(api::ConfirmCheckpoint::new(checkpoint), |()| {
                        complete_commands(&text)
                    })
                    .await
            }
        }
    }
}

fn describe(preview: &RecoveryPreview) -> String {
    format!(
        "{}\nNothing has changed yet. If you trust these voters, run:\n\n    interbot confirm {}{}",
        escape_lines(&preview.summary.join("\n")),
        preview.checkpoint,
        bot_options()
    )
}
