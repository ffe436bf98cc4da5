//! Persistence of the broadcast protocol's state: the sequence number of this bot's next post,
//! and the delivery cursors.

use alloc::string::String;

use bytes::Bytes;

use super::cursors::DeliveryCursors;
use super::message::PostId;
use crate::identity::BotId;
use crate::storage::{self, ItemError};
use crate::wire::Codec;

/// Storage key of the sequence number of this bot's next post.
const COUNTER_KEY: &[u8] = b"posts/counter";
/// Storage key prefix for the id of each author's last accepted post. The first 16 bytes of the
/// author's id follow it.
const CURSOR_PREFIX: &str = "posts/cursor/";

/// The key and value of a storage item.
pub(super) type KeyValue = (Bytes, Bytes);

fn item(local_id: &BotId, key: Bytes, body: &impl Codec) -> KeyValue {
    let value = storage::encode_item(local_id, &key, &body.encoded());
    (key, value)
}

pub(super) fn counter_item(local_id: &BotId, next_seq: u64) -> KeyValue {
    item(local_id, Bytes::from_static(COUNTER_KEY), &next_seq)
}

pub(super) fn cursor_item(local_id: &BotId, last: PostId) -> KeyValue {
    let key = storage::item_key(CURSOR_PREFIX, &last.author.as_bytes()[..16]);
    item(local_id, key, &last)
}

/// The key of a storage item that could not be restored, and the cause of the failure.
pub(crate) type BadStorageItem = (String, ItemError);

/// Restores this bot's post counter and the id of each author's last accepted post from storage
/// items, ignoring unrelated keys.
///
/// The counter is `None` at the first start, and after the loss of the stored state.
pub(super) fn read(
    local_id: &BotId,
    items: impl IntoIterator<Item = KeyValue>,
) -> Result<(Option<u64>, DeliveryCursors), BadStorageItem> {
    let mut counter = None;
    let mut cursors = DeliveryCursors::default();
    for (key, value) in items {
        let bad = |reason| (String::from_utf8_lossy(&key).into_owned(), reason);
        if key == COUNTER_KEY {
            let stored: u64 = storage::decode_item_as(local_id, &key, &value).map_err(bad)?;
            // Sequence numbers start at 1 and cannot realistically reach 2^63.
            if !(1..1 << 63).contains(&stored) {
                return Err(bad(ItemError::Corrupted));
            }
            counter = Some(stored);
        } else if key.starts_with(CURSOR_PREFIX.as_bytes()) {
            cursors.advance(storage::decode_item_as(local_id, &key, &value).map_err(bad)?);
        }
    }
    Ok((counter, cursors))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;

    fn ids() -> [BotId; 2] {
        [1, 2].map(|seed| Identity::from_seed([seed; 32]).id())
    }

    #[test]
    fn own_post_counter_and_last_delivered_post_ids_round_trip_through_storage() {
        let [local_id, other] = ids();
        let counter = 9;
        let last = PostId {
            author: other,
            incarnation: 3,
            seq: 70,
        };
        let unknown = (
            Bytes::from_static(b"later/version"),
            Bytes::from_static(b"?"),
        );
        let items = [
            counter_item(&local_id, counter),
            unknown,
            cursor_item(&local_id, last),
        ];
        let (restored, cursors) = read(&local_id, items).expect("valid storage items");
        assert_eq!((restored, cursors.get(&other)), (Some(counter), Some(last)));
    }

    #[test]
    fn stored_post_counter_out_of_range_is_rejected() {
        let [local_id, _] = ids();
        for (next_seq, is_accepted) in [
            (0, false),
            (1, true),
            ((1 << 63) - 1, true),
            (1 << 63, false),
            (u64::MAX, false),
        ] {
            let item = counter_item(&local_id, next_seq);
            assert_eq!(read(&local_id, [item]).is_ok(), is_accepted, "{next_seq}");
        }
    }

    #[test]
    fn storage_item_that_is_corrupted_or_from_another_bot_is_rejected() {
        let [local_id, other] = ids();
        let (key, value) = counter_item(&local_id, 9);
        for offset in 0..value.len() {
            let expected = Err(("posts/counter".into(), ItemError::Corrupted));
            assert_eq!(
                read(&local_id, [(key.clone(), value.slice(..offset))]),
                expected,
                "truncated at {offset}"
            );
            let mut corrupted = value.to_vec();
            corrupted[offset] ^= 1;
            assert_eq!(
                read(&local_id, [(key.clone(), corrupted.into())]),
                expected,
                "byte {offset}"
            );
        }
        assert_eq!(
            read(&other, [(key, value)]),
            Err(("posts/counter".into(), ItemError::WrongIdentity(local_id)))
        );
    }
}
