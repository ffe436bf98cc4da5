//! The public interface of the [`Initiator`], which queues its results as actions.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::checked::CheckedStore;
use super::{Initiator, MAX_DIFF_ESTIMATE, ReceivedEntry, SyncOutcome, SyncStore};
use crate::convention::{Output, UsageError};
use crate::wire::DecodeError;

/// What the host of a sync session must do. The enum is exhaustive because it must handle every
/// case.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum SyncAction {
    /// Send this request to the responder, after all earlier ones.
    Send(Bytes),
    /// Merge these entries into the store, before passing the next response.
    ///
    /// The local tree lacks them or has an older version. They were verified against the
    /// responder's subtree hashes.
    Merge(Vec<ReceivedEntry>),
    /// The session has ended. This is the last action.
    ///
    /// An error means that a response was malformed or inconsistent with its request (D-9). No
    /// honest responder causes that, so disconnect the peer.
    Finished(Result<SyncOutcome, DecodeError>),
}

/// The initiator of one sync session, as a sans-IO [state machine](crate::machine).
///
/// It has no timers. The host must abandon the session if the responder stops responding, which it
/// can do at any time by dropping the initiator. The
/// [manual](crate::manual::mechanisms#merkle-tree-sync) has an example.
#[derive(Debug)]
pub struct SyncInitiator {
    /// `None` once the session has ended.
    initiator: Option<Initiator>,
    actions: VecDeque<SyncAction>,
}

impl SyncInitiator {
    /// Starts a session. Its first requests are queued, so [poll](Self::poll) it.
    ///
    /// `diff_estimate` is the expected number of differing entries, or 0 if the trees are probably
    /// equal or nothing is known. A good estimate, such as the difference of the entry counts,
    /// saves one round trip. A bad one costs bandwidth but does not affect correctness. One above
    /// 4,096 counts as 4,096.
    #[must_use]
    pub fn new(store: &mut impl SyncStore, diff_estimate: u32) -> Self {
        let mut initiator = Initiator::default();
        let mut requests = Vec::new();
        initiator.start(store, diff_estimate.min(MAX_DIFF_ESTIMATE), &mut requests);
        Self {
            initiator: Some(initiator),
            actions: requests.into_iter().map(SyncAction::Send).collect(),
        }
    }

    /// Processes a response at once. [Poll](Self::poll) the initiator afterwards.
    ///
    /// A response that matches no outstanding request is ignored, and so is any after the end.
    /// Any other costs a copy of the session's state, which has up to 8,192 unverified entries but
    /// shares their payloads.
    ///
    /// # Errors
    ///
    /// Returns [`UsageError::Busy`] if a [`SyncAction::Merge`] has not been polled, because the
    /// response is verified against a tree that includes those entries. Returns
    /// [`UsageError::InvalidArgument`] if [`SyncStore::encode_entry`] returns a payload that is
    /// empty or too long.
    pub fn handle(
        &mut self,
        store: &mut impl SyncStore,
        response: &[u8],
    ) -> Result<(), UsageError> {
        let Some(initiator) = &mut self.initiator else {
            return Ok(());
        };
        if matches!(self.actions.front(), Some(SyncAction::Merge(_))) {
            return Err(UsageError::Busy);
        }
        // The algorithm would ignore this response too, but only after the costly copy below.
        if initiator.ignores(response) {
            return Ok(());
        }

        // Work on a copy, so that a mistake of the store leaves the session as it was.
        let mut advanced = initiator.clone();
        // The wrapper notes invalid payloads, which `finish` reports, and withheld uploads.
        let mut store = CheckedStore::new(store);
        let mut requests = Vec::new();
        let result = advanced.handle_response(&mut store, response, &mut requests);
        let has_skipped_upload = store.has_skipped_upload();
        store.finish()?;
        *initiator = advanced;

        let end = match result {
            Ok(progress) => {
                // The merge goes ahead of all queued requests. Otherwise the response to one of
                // them could arrive before the host has polled the merge, and would be refused.
                if !progress.received.is_empty() {
                    self.actions
                        .push_front(SyncAction::Merge(progress.received));
                }
                match progress.outcome {
                    // `SyncStore::should_upload` withholds an entry that the responder would
                    // refuse. The algorithm then has nothing to transfer and reports convergence,
                    // although the trees differ. Skips in earlier calls need not be remembered: the
                    // final comparison of the whole trees finds those entries again.
                    Some(SyncOutcome::Converged) if has_skipped_upload => {
                        Some(Ok(SyncOutcome::Diverged))
                    }
                    outcome => outcome.map(Ok),
                }
            }
            Err(error) => Some(Err(error)),
        };

        self.actions
            .extend(requests.into_iter().map(SyncAction::Send));
        if let Some(result) = end {
            self.initiator = None;
            self.actions.push_back(SyncAction::Finished(result));
        }
        Ok(())
    }

    /// Returns the next action, or [`Output::Idle`] without a deadline if there is none.
    pub fn poll(&mut self) -> Output<SyncAction> {
        match self.actions.pop_front() {
            Some(action) => Output::Do(action),
            None => Output::Idle { wake_at: None },
        }
    }
}
