//! Remembers a HEAD of each member's greatest incarnation across restarts (H-8).
//!
//! Every bot stores a delivery cursor for the posts of each author (P-7). An author that is
//! restored from a backup can start with an incarnation below those cursors, and all its posts are
//! then dropped. The remembered HEAD shows it its earlier incarnation, which it then supersedes.

use bytes::Bytes;

use super::Heads;
use super::events::HeadAction;
use super::message::{HeadMessage, RelayedHead};
use super::state::{HEAD_LEN, Head, RawHead};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::storage;

impl Heads {
    /// The prefix of the storage keys of other members' HEADs. The first 16 bytes of the author's
    /// id follow it.
    pub(crate) const MEMBER_PREFIX: &str = "heads/member/";

    /// Loads the items under [`Self::MEMBER_PREFIX`]. An unreadable one counts as absent.
    pub(crate) fn restore_latest_runs(&mut self, items: impl IntoIterator<Item = (Bytes, Bytes)>) {
        for (key, value) in items {
            if let Ok(body) = storage::decode_item(&self.local_id, &key, &value)
                && let Ok(bytes) = <[u8; HEAD_LEN]>::try_from(&body[..])
            {
                let head = RawHead(bytes).into_head();
                self.latest_runs.insert(head.author(), head);
            }
        }
    }

    /// Stores the verified `head` of another member if it begins a greater incarnation.
    pub(super) fn note_run(&mut self, head: Head) {
        let latest = self.latest_runs.get(&head.author());
        if latest.is_none_or(|latest| incarnation(latest) < incarnation(&head)) {
            self.latest_runs.insert(head.author(), head);
            let key = storage::item_key(Self::MEMBER_PREFIX, &head.author().as_bytes()[..16]);
            self.outbox.push_back(HeadAction::Persist {
                write: self.writes.issue(),
                value: storage::encode_item(&self.local_id, &key, head.as_bytes()),
                key,
            });
        }
    }

    /// Sends the remembered HEAD of `member` on `link`, if the member's HEAD in the table has a
    /// smaller incarnation, and requests the peer's a little later.
    pub(super) fn report_later_run(&mut self, link: LinkId, member: &BotId) {
        if let (Some(latest), Some(current)) = (self.latest_runs.get(member), self.get(member))
            && incarnation(latest) > incarnation(&current.head)
        {
            // The HEAD is from before this bot's start, so its age and route are unknown.
            let relayed = RelayedHead {
                hops: RelayedHead::NO_ROUTE,
                age: u32::MAX,
                head: RawHead(*latest.as_bytes()),
            };
            self.send(link, HeadMessage::Heads([relayed].into()));

            // The peer may merely have been behind. The remembered HEAD is then current, and the
            // peer will not relay it back. Otherwise the delay leaves time for the takeover.
            if let Some(index) = self.table.index_of(member) {
                self.schedule_retry(link, index);
            }
        }
    }
}

fn incarnation(head: &Head) -> u64 {
    head.version().incarnation
}
