//! Remembers a HEAD of each member's greatest incarnation across restarts (H-8).
//!
//! Delivery cursors are stored (P-7). An author whose state was restored can start below them, and
//! all its posts are dropped until one of its own HEADs shows it that.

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
            let body = storage::decode_item(&self.local_id, &key, &value);
            if let Ok(Ok(bytes)) = body.as_deref().map(<[u8; HEAD_LEN]>::try_from) {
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

    /// Sends the stored HEAD of `member` on `link`, if its current one has a smaller incarnation.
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
        }
    }
}

fn incarnation(head: &Head) -> u64 {
    head.version().incarnation
}
