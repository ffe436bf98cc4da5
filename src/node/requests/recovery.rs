//! Recovery from a lost quorum: preparing, fetching and confirming checkpoints (M-55).
//!
//! The owner first gets a *preview* of what following a checkpoint would change. The bot switches
//! to that ledger only when the owner confirms it.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use core::time::Duration;

use super::peers::check_address;
use super::{Reply, RequestContext, Waiting, invalid_argument, timed_out};
use crate::api::{self, Checkpoint, Error, ErrorKind, RequestId, Response, text};
use crate::identity::BotId;
use crate::node::core::Core;
use crate::protocol::membership::{CheckpointPreview, MembershipError};
use crate::time::Instant;

/// Upper bound on the download of a ledger. A download without progress fails after a minute.
const FETCH_TIMEOUT: Duration = Duration::from_mins(30);

#[derive(Default)]
pub(super) struct Recoveries {
    waiting: Waiting<Awaited>,
    /// The latest preview, which waits for the owner's confirmation.
    preview: Option<api::RecoveryPreview>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaited {
    /// The download of the ledger that ends at this checkpoint.
    Download(Checkpoint),
    /// The preview that replaces an outdated one.
    NewPreview,
}

impl Recoveries {
    pub(super) const fn preview(&self) -> Option<&api::RecoveryPreview> {
        self.preview.as_ref()
    }

    fn adopt_preview(&mut self, core: &Core, preview: &CheckpointPreview) -> api::RecoveryPreview {
        let machines = core.machines();
        let members = core.members();

        // The downloaded ledger is untrusted, and could give a familiar name to any key. Its names
        // are used only if this bot has no ledger of its own.
        let staged = match &machines.membership {
            Some(membership) if machines.ledger().is_none() => membership.staged_ledger(),
            _ => None,
        };
        let named = |id| match staged {
            Some(ledger) => text::named(ledger, id),
            None => members.named(id),
        };
        let described = text::describe_preview(preview, machines.ledger(), named);
        self.preview.insert(described).clone()
    }

    pub(super) fn prepare(
        &mut self,
        cx: &mut RequestContext<'_>,
        params: &api::PrepareRecovery,
    ) -> Result<Reply, Error> {
        cx.ledger()?;
        let members = cx.core.members();
        let voters = (params.voters.iter())
            .map(|voter| members.find_current_or_former(voter))
            .collect::<Result<BTreeSet<BotId>, Error>>()?;
        let preview = cx
            .core
            .membership()?
            .prepare_recovery(voters, params.height)?;
        let preview = self.adopt_preview(cx.core, &preview);
        Ok(Reply::Now(Response::PrepareRecovery(preview)))
    }

    /// Downloads the ledger that ends at a checkpoint, and answers with its preview.
    pub(super) fn fetch(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: &api::FetchCheckpoint,
    ) -> Result<Reply, Error> {
        let now = cx.core.now();
        let checkpoint = params.checkpoint;
        // If this bot already follows the checkpoint, there is nothing to download or to confirm.
        if cx.ledger()?.contains(checkpoint) {
            return Ok(Reply::Now(Response::FetchCheckpoint(None)));
        }

        // Start the download from all linked peers, and from the source if the owner has named one.
        // Its address is kept like any other from the owner, but only if the download has started.
        let source = params.source.as_ref();
        let source = source
            .map(|source| parse_source(cx.core, source))
            .transpose()?;
        cx.core
            .membership()?
            .fetch_checkpoint(now, checkpoint, source.clone())?;
        if let Some((peer, address)) = source {
            cx.core
                .update_settings(|settings| settings.add_peer(peer, address));
        }

        // Only one download runs at a time, so the requests for any other checkpoint have failed.
        let is_replaced =
            |awaited: &Awaited| matches!(awaited, Awaited::Download(other) if *other != checkpoint);
        for (replaced, _) in self.waiting.take_where(is_replaced) {
            let message = "the download was replaced by that of another checkpoint";
            cx.finish(replaced, Err(Error::new(ErrorKind::Cancelled, message)));
        }

        let deadline = Some(now.instant + FETCH_TIMEOUT);
        Ok(self
            .waiting
            .wait(id, Awaited::Download(checkpoint), deadline))
    }

    pub(super) fn confirm(
        &mut self,
        cx: &mut RequestContext<'_>,
        id: RequestId,
        params: &api::ConfirmCheckpoint,
    ) -> Result<Reply, Error> {
        // This request normally needs a ledger. A member that has lost its own has none, but has a
        // preview of the one that its inviter offers, and must be able to confirm that (M-54).
        if self.preview.is_none() {
            cx.ledger()?;
        }

        let now = cx.core.now();
        match cx
            .core
            .membership()?
            .confirm_checkpoint(now, params.checkpoint)
        {
            Ok(()) => Ok(Reply::Durable(Response::ConfirmCheckpoint(()))),
            // A repeated confirmation would succeed, so the owner must see what has changed. Wait
            // for the new preview, and fail with an error that contains it.
            Err(MembershipError::PreviewOutdated) => {
                let deadline = Some(now.instant + FETCH_TIMEOUT);
                Ok(self.waiting.wait(id, Awaited::NewPreview, deadline))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Handles a downloaded or renewed preview.
    pub(super) fn handle_preview(
        &mut self,
        cx: &mut RequestContext<'_>,
        preview: &CheckpointPreview,
    ) {
        let preview = self.adopt_preview(cx.core, preview);
        for (id, _) in self
            .waiting
            .take_where(|awaited| *awaited == Awaited::NewPreview)
        {
            let summary = preview.summary.join(" ");
            let hint = format!("read the new preview, and confirm again if you agree. {summary}");
            let error = Error::from(MembershipError::PreviewOutdated).with_hint(hint);
            cx.finish(id, Err(error));
        }
        self.finish_downloads(cx, preview.checkpoint, &Ok(Some(preview)));
    }

    pub(super) fn handle_unavailable(
        &mut self,
        cx: &mut RequestContext<'_>,
        checkpoint: Checkpoint,
        later_version: Option<u16>,
    ) {
        let error = match later_version {
            None => Error::new(
                ErrorKind::Unavailable,
                "no reachable bot has supplied that checkpoint",
            )
            .with_hint(
                "name a running bot that follows it as the source, in the form ID@ADDRESS. If that \
                 bot does not list this one as a member, ask its owner for an invitation instead, \
                 and give it to `interbot migrate -`",
            ),
            Some(version) => Error::new(
                ErrorKind::UnsupportedVersion,
                format!("a bot says that this checkpoint needs protocol version {version}"),
            )
            .with_hint("upgrade interbot, and try again; nothing was changed"),
        };
        self.finish_downloads(cx, checkpoint, &Err(error));
    }

    pub(super) fn handle_adopted(&mut self, cx: &mut RequestContext<'_>, checkpoint: Checkpoint) {
        self.finish_downloads(cx, checkpoint, &Ok(None));
        self.preview = None;
    }

    fn finish_downloads(
        &mut self,
        cx: &mut RequestContext<'_>,
        checkpoint: Checkpoint,
        result: &Result<Option<api::RecoveryPreview>, Error>,
    ) {
        let download = Awaited::Download(checkpoint);
        for (id, _) in self.waiting.take_where(|awaited| *awaited == download) {
            cx.finish(id, result.clone().map(Response::FetchCheckpoint));
        }
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.waiting.remove(id);
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.waiting.wake_at()
    }

    pub(super) fn handle_timeout(&mut self, cx: &mut RequestContext<'_>) {
        for (id, _) in self.waiting.take_due(cx.now()) {
            cx.finish(id, Err(timed_out("the checkpoint did not arrive in time")));
        }
    }
}

/// Parses `BOT@ADDRESS`. The bot may be one that this bot's ledger does not know.
fn parse_source(core: &Core, source: &str) -> Result<(BotId, String), Error> {
    let Some((bot, address)) = source.split_once('@') else {
        return Err(invalid_argument("the source must have the form ID@ADDRESS"));
    };
    check_address(address)?;
    let bot = bot
        .parse()
        .or_else(|_| core.members().find_current_or_former(bot))?;
    Ok((bot, address.into()))
}
