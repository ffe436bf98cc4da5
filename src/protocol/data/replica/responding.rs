//! The sync sessions that neighbours initiate: answering their comparisons, and merging their
//! uploads. `neighbour_requests` queues those.

use alloc::vec::Vec;

use bytes::Bytes;

use super::neighbour_roots::is_far_more;
use super::receive::EntryOrigin;
use super::{DataMessageError, Replica};
use crate::ids::LinkId;
use crate::macros::debug;
use crate::protocol::data::sync::{self, SyncReply};
use crate::time::Instant;

impl Replica {
    pub(super) fn handle_sync_request(
        &mut self,
        link: LinkId,
        request: Bytes,
    ) -> Result<(), DataMessageError> {
        let Ok(kind) = sync::request_kind(&request) else {
            debug!(?link, "rejecting malformed sync request");
            return Err(DataMessageError::Malformed);
        };

        // The response to a flush request waits for the disk. Every input drains the store,
        // so the latest write covers the whole tree.
        if request == sync::flush_request()
            && let Some(peer) = self.requests.get_mut(&link)
            && let Ok(SyncReply::Send(response)) = sync::respond(&mut self.store, &request)
        {
            self.out.request_flush();
            let write = self.out.writes().last();
            peer.flushes.respond_after(write, response);
            return Ok(());
        }

        self.roots.on_sync_request(self.now.instant, link);
        let peer = self.requests.get_mut(&link);
        if !peer.is_some_and(|peer| peer.enqueue_request(request, kind)) {
            debug!(?link, ?kind, "dropping sync request: queue is full");
            return Err(DataMessageError::Dropped);
        }
        Ok(())
    }

    /// Merges the neighbours' queued uploads, as far as their rate limits, the transfer of blobs
    /// and storage allow.
    pub(super) fn merge_uploads(&mut self) {
        let now = self.now.instant;
        let uploaders = self.requests.iter().filter(|(_, peer)| peer.has_uploads());
        for link in uploaders.map(|(link, _)| *link).collect::<Vec<_>>() {
            while !self.out.is_storage_behind()
                && !self.fetchers.is_congested(link)
                && let Some(peer) = self.requests.get_mut(&link)
                && let Some(upload) = peer.next_upload(now)
            {
                // An upload has no response, so `respond` only decodes its entries.
                let result = match sync::respond(&mut self.store, &upload) {
                    Ok(SyncReply::Merge(received)) => {
                        peer.charge_upload(now, received.len());
                        self.receive_synced(link, &received, EntryOrigin::Upload)
                    }
                    Ok(SyncReply::Send(_) | SyncReply::Reject(_)) | Err(_) => {
                        debug!(?link, "rejecting upload with a malformed entry");
                        Err(DataMessageError::Malformed)
                    }
                };
                // There is no caller to return a violation to. It is reported when `handle_message`
                // next returns for this link, which may be in this very input.
                self.blame(link, result);
            }
        }

        // A neighbour ends its uploads by comparing the whole trees. Before that is answered, merge
        // the GC markers that were waiting for the rest of the upload (E-9.3).
        let finished = self.requests.iter().filter(|(link, peer)| {
            let awaits_blobs = self.fetchers.has_waiting_sync_entries(**link);
            peer.has_finished_uploading(awaits_blobs)
        });
        for link in finished.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.merge_held_markers(link, EntryOrigin::Upload);
        }
    }

    /// Returns `true` if the neighbour on `link` has to wait for a comparison of the whole trees,
    /// after which it would upload entries that this bot is already fetching.
    ///
    /// Only the side with more entries waits for the other's session. Both go by the counts in the
    /// two requests, so they never both wait, even if a removal has since voided many entries.
    pub(super) fn defers_comparison(&self, link: LinkId) -> bool {
        if self.fetchers.has_waiting_sync_entries(link) {
            return true;
        }
        let session = self.session.as_ref().filter(|it| it.link() == link);
        session.is_some_and(|session| {
            let local = self.entry_count().max(session.stated_count().into());
            let remote = self
                .requests
                .get(&link)
                .and_then(|peer| peer.stated_count());
            remote.is_some_and(|remote| is_far_more(remote.into(), local))
        })
    }

    /// Queues the response to the neighbour's oldest sync request, unless that has to wait.
    pub(super) fn respond_to_next_request(&mut self, now: Instant, link: LinkId) {
        let is_fetching = self.defers_comparison(link);
        let has_room = self.queues.has_room_for_response(link);
        if let Some(peer) = self.requests.get_mut(&link)
            && let Some(request) = peer.next_request(now, is_fetching, has_room)
            && let Ok(SyncReply::Send(response)) = sync::respond(&mut self.store, &request)
        {
            self.queues.send_sync_response(link, response);
        }
    }
}
