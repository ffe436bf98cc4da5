//! Recovery from a lost quorum: preparing, fetching and confirming checkpoints (M-55).

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use core::time::Duration;

use super::peers::check_address;
use super::{Awaited, Reply, invalid_argument};
use crate::api::{self, Checkpoint, Error, ErrorKind, RequestId, Response};
use crate::identity::BotId;
use crate::node::Node;
use crate::protocol::membership::{CheckpointPreview, MembershipError};
use crate::time::Instant;

/// Upper bound on the download of a ledger. A download without progress fails after a minute.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30 * 60);

impl Node {
    /// Describes a preview, and keeps it for the status of this bot's application.
    fn adopt_preview(&mut self, preview: &CheckpointPreview) -> api::RecoveryPreview {
        let described = api::RecoveryPreview {
            checkpoint: preview.checkpoint,
            dropped_blocks: preview.dropped_blocks,
            added_blocks: preview.added_blocks,
            voters: self.all_named(&preview.voters),
            demoted: self.all_named(&preview.demoted),
            removed: self.all_named(&preview.removed),
            reinstated: self.all_named(&preview.reinstated),
            admitted: self.all_named(&preview.admitted),
            rules: preview.rules,
            summary: self.describe_preview(preview),
        };
        self.requests.preview = Some(Box::new(described.clone()));
        described
    }

    pub(super) fn on_prepare_recovery(
        &mut self,
        now: Instant,
        params: &api::PrepareRecovery,
    ) -> Result<Reply, Error> {
        self.voted_ledger()?;
        let voters = params
            .voters
            .iter()
            .map(|voter| self.find_current_or_former_member(voter));
        let voters = voters.collect::<Result<BTreeSet<BotId>, Error>>()?;
        let preview = self.with_membership(now, |membership, _| {
            membership.prepare_recovery(voters, params.height)
        })?;
        Ok(Reply::Now(Response::PrepareRecovery(
            self.adopt_preview(&preview),
        )))
    }

    pub(super) fn on_fetch_checkpoint(
        &mut self,
        now: Instant,
        id: RequestId,
        params: &api::FetchCheckpoint,
    ) -> Result<Reply, Error> {
        let checkpoint = params.checkpoint;
        if self.voted_ledger()?.contains(checkpoint) {
            return Ok(Reply::Now(Response::FetchCheckpoint(None)));
        }
        let source = params
            .source
            .as_ref()
            .map(|source| self.parse_source(source))
            .transpose()?;
        self.with_membership(now, |membership, now| {
            membership.fetch_checkpoint(now, checkpoint, source.clone())
        })?;
        if let Some((peer, address)) = source {
            self.requests.settings.add_peer(peer, address);
            self.save_settings();
        }
        let is_replaced =
            |event: &Awaited| matches!(event, Awaited::Checkpoint(other) if *other != checkpoint);
        for replaced in self.requests.awaiting(is_replaced) {
            let message = "the download was replaced by that of another checkpoint";
            self.finish(replaced, Err(Error::new(ErrorKind::Cancelled, message)));
        }
        Ok(self.wait_for(
            id,
            Awaited::Checkpoint(checkpoint),
            Some(now + FETCH_TIMEOUT),
        ))
    }

    /// Parses `BOT@ADDRESS`. The bot may be one that this bot's ledger does not know.
    fn parse_source(&self, source: &str) -> Result<(BotId, String), Error> {
        let parts = source.split_once('@');
        let (bot, address) =
            parts.ok_or_else(|| invalid_argument("the source must have the form ID@ADDRESS"))?;
        check_address(address)?;
        let bot = bot
            .parse()
            .or_else(|_| self.find_current_or_former_member(bot))?;
        Ok((bot, address.into()))
    }

    pub(super) fn on_confirm_checkpoint(
        &mut self,
        now: Instant,
        id: RequestId,
        params: &api::ConfirmCheckpoint,
    ) -> Result<Reply, Error> {
        self.voted_ledger()?;
        match self.with_membership(now, |membership, now| {
            membership.confirm_checkpoint(now, params.checkpoint)
        }) {
            Ok(()) => Ok(Reply::Durable(Response::ConfirmCheckpoint(()))),
            // The next confirmation succeeds, so the error must show the new preview.
            Err(MembershipError::PreviewOutdated) => {
                Ok(self.wait_for(id, Awaited::NewPreview, Some(now + FETCH_TIMEOUT)))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Handles a downloaded or renewed preview.
    pub(super) fn handle_preview(&mut self, preview: &CheckpointPreview) {
        let preview = self.adopt_preview(preview);
        for id in self
            .requests
            .awaiting(|event| matches!(event, Awaited::NewPreview))
        {
            let error = Error::from(MembershipError::PreviewOutdated).with_hint(alloc::format!(
                "read the new preview, and confirm again if you agree. {}",
                preview.summary.join(" ")
            ));
            self.finish(id, Err(error));
        }
        self.finish_fetches(preview.checkpoint, &Ok(Some(preview)));
    }

    pub(super) fn handle_checkpoint_unavailable(&mut self, checkpoint: Checkpoint) {
        let error = Error::new(
            ErrorKind::Unavailable,
            "no reachable bot has that checkpoint",
        )
        .with_hint("name a bot that follows it as the source, in the form ID@ADDRESS");
        self.finish_fetches(checkpoint, &Err(error));
    }

    /// Answers the requests that wait for the download of `checkpoint`.
    pub(super) fn finish_fetches(
        &mut self,
        checkpoint: Checkpoint,
        result: &Result<Option<api::RecoveryPreview>, Error>,
    ) {
        let is_awaited =
            |event: &Awaited| matches!(event, Awaited::Checkpoint(other) if *other == checkpoint);
        for id in self.requests.awaiting(is_awaited) {
            self.finish(id, result.clone().map(Response::FetchCheckpoint));
        }
    }
}
