//! Tells a second process with a member's key from a restart of that member (L-55).
//!
//! In both cases a client dials with a new run id, while this bot still has a link with another run
//! of the same member. After a restart that older link is dead, whereas a first process still
//! answers on it. This bot therefore probes the older link before it sends its verdict.

use core::time::Duration;

use super::{LinkContext, Links};
use crate::ids::LinkId;
use crate::protocol::link::{Link, LinkKind};
use crate::protocol::link_table::LinkEntry;

/// How long a verdict waits for the probe of the older link.
const PROBE_WAIT: Duration = Duration::from_secs(2);

impl Links {
    /// Returns `true` if the verdict for the authenticated client of `id` has to wait.
    pub(super) fn defer_verdict(&mut self, cx: &LinkContext<'_>, id: LinkId) -> bool {
        let now = cx.now.instant;
        if (self.table.get(id)).is_some_and(|entry| entry.verdict_at.is_some()) {
            return true;
        }

        let old = self.link_of_other_run(id);
        let Some(old) = old.and_then(|old| self.table.get_mut(old)?.link_mut()) else {
            return false;
        };

        _ = old.probe(now);
        if let Some(entry) = self.table.get_mut(id) {
            entry.verdict_at = Some(now + PROBE_WAIT);
        }
        true
    }

    /// Returns the link with another live process that uses the same key as the client of `id`.
    pub(super) fn link_of_first_process(&self, id: LinkId) -> Option<LinkId> {
        let old = self.link_of_other_run(id)?;
        // Only the echo of the probe proves that the process is alive. Any other record may have
        // been sent before it ended.
        let is_alive = self.table.get(old)?.link()?.has_echoed_all_pings();
        is_alive.then_some(old)
    }

    /// Returns the open member link whose peer has the key of the client of `id`, but has presented
    /// another run id.
    fn link_of_other_run(&self, id: LinkId) -> Option<LinkId> {
        let proof_of = |id| {
            self.table
                .get(id)
                .and_then(LinkEntry::link)
                .and_then(Link::peer)
        };
        let new = proof_of(id).filter(|proof| proof.kind == LinkKind::Member)?;
        let (old, _) = self.table.find_duplicate(id, new.peer)?;
        (proof_of(old)?.params.credentials != new.params.credentials).then_some(old)
    }
}
