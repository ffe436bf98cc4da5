//! Exporting and verifying proofs of decisions.

use std::path::{Path, PathBuf};

use clap::Args;
use interbot::CommunityId;
use interbot::api::{self, Checkpoint, Error, ErrorKind};
use interbot::crypto::RustCrypto;
use interbot::membership::{InvalidProof, Proof};
use serde_json::json;

use crate::error::{Result, invalid};
use crate::files::{MAX_FILE_LEN, create_file, read_bytes};
use crate::output::{Output, shell_word, views};
use crate::session::Session;

#[derive(Args)]
pub(crate) struct VerifyArgs {
    /// The proof, as written by `interbot explain --proof`, or - for standard input
    file: PathBuf,
    /// The id of the community, as `interbot status` shows it
    #[arg(long, value_name = "ID")]
    community: CommunityId,
    /// A checkpoint from a source that you trust, which the proof must contain. It is required
    /// after a recovery. Without it, former voters can forge a proof
    #[arg(long)]
    checkpoint: Option<Checkpoint>,
}

impl VerifyArgs {
    pub(crate) fn execute(&self, output: Output) -> Result<()> {
        let shown = self.file.display();
        let bytes = read_bytes(&self.file, MAX_FILE_LEN)?;
        let proposal = Proof::verify(&bytes, self.community, self.checkpoint, &RustCrypto)
            .map_err(|error| match error {
                InvalidProof::UnsupportedVersion(_) => {
                    Error::new(ErrorKind::UnsupportedVersion, error)
                        .context(format_args!("cannot verify {shown}"))
                }
                _ => invalid(format_args!("{shown} is not a valid proof: {error}")),
            })?
            .proposal();
        output.print(&proposal, || {
            format!("The proof is valid.\n{}", views::proposal(&proposal))
        })
    }
}

/// Writes the proof of a closed proposal to a new file, and prints the command that verifies it.
pub(super) async fn export(session: &Session, proposal: String, file: &Path) -> Result<()> {
    let proposal = session.request(api::GetProposal::new(proposal)).await?;
    let proof = session
        .request(api::GetProof::new(proposal.id.to_string()))
        .await?;
    let bytes = hex::decode(&proof.hex).map_err(invalid)?;

    // A mistyped name must not overwrite a key.
    create_file(file, &bytes)?;

    let shown = shell_word(&file.to_string_lossy(), "FILE");
    let community = &proof.community;
    let checkpoint = proof.checkpoint;
    let result = json!({ "proposal": proposal, "community": community, "checkpoint": checkpoint });
    session.output.print(&result, || {
        format!(
            "{}\nAnyone can check the proof, which reveals all members and votes, with:\n\n    interbot verify {shown} --community {community} --checkpoint {checkpoint}",
            views::proposal(&proposal)
        )
    })
}
