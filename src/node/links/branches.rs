//! Links between bots that are on different branches of the ledger (L-60, M-65).

use super::{LinkContext, Links};
use crate::identity::BotId;
use crate::protocol::link::{CloseCode, Link, PeerParams};
use crate::protocol::link_table::LinkEntry;
use crate::protocol::membership::{BlockId, Checkpoint};

/// Returns the branch in a bot's handshake, or `None` if it has no ledger.
pub(super) fn branch_of(params: &PeerParams) -> Option<Checkpoint> {
    (params.branch_id != [0; 32]).then_some(Checkpoint {
        height: params.branch_height.into(),
        id: BlockId(params.branch_id),
    })
}

/// Returns `true` if the authenticated peer of `entry` and this bot are on different branches.
pub(super) fn crosses_branches(cx: &LinkContext<'_>, entry: &LinkEntry) -> bool {
    let proof = entry.link().and_then(Link::peer);
    let theirs = proof.and_then(|proof| branch_of(&proof.params));
    match (theirs, cx.machines.ledger()) {
        (Some(theirs), Some(ledger)) => theirs.id != ledger.branch().id,
        // A bot without a ledger has no branch yet.
        _ => false,
    }
}

impl Links {
    /// Returns `true` if a link with `peer` is open, and is restricted because of its branch.
    pub(super) fn has_link_across_branches(&self, cx: &LinkContext<'_>, peer: BotId) -> bool {
        self.iter().any(|(_, entry)| {
            entry.peer() == Some(peer) && entry.is_open() && crosses_branches(cx, entry)
        })
    }

    /// Announces the ledger's branch from now on, and ends the links that have announced another.
    pub(super) fn follow_branch(&mut self, cx: &mut LinkContext<'_>) {
        let Some(branch) = cx.machines.ledger().map(|ledger| ledger.branch()) else {
            return;
        };
        let previous = self.handshakes.branch();
        if previous.is_some_and(|previous| previous.id == branch.id) {
            return;
        }
        self.handshakes.announce_branch(branch);

        // Every handshake that has begun has announced the previous branch, so those links must
        // close (M-65). The exception is an applicant, which had no branch: it keeps the restricted
        // link on which it has obtained its first ledger.
        let is_outdated = |entry: &LinkEntry| {
            entry.link().is_some() && (previous.is_some() || entry.restricted.is_none())
        };
        for id in self.table.ids_where(is_outdated) {
            self.close(cx, id, CloseCode::GoingAway);
        }

        // Members that were on another branch may be on this one, so dial them without delay.
        if previous.is_some() {
            for member in cx.machines.members() {
                self.overlay.reset_backoff(*member, cx.now.instant);
            }
        }
    }
}
