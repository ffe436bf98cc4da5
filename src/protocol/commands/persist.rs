//! Persistence of the deduplication table: one item per call, and one for each caller's horizon.

use alloc::vec::Vec;

use bytes::Bytes;

use super::Commands;
use super::dedup::{DedupEntry, Eviction};
use super::message::{CallId, CallStatus};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::storage;
use crate::time::UnixMillis;
use crate::wire::{Codec, DecodeError, struct_codec};

const CALL_PREFIX: &str = "command/call/";
/// A caller's horizon is the latest expiry time among its evicted calls.
const HORIZON_PREFIX: &str = "command/horizon/";

/// The storage item of a call, which is written once. Its status is a denial, or `Accepted`.
struct StoredCall {
    caller: BotId,
    call: CallId,
    created_at: UnixMillis,
    expires_at: UnixMillis,
    status_code: u8,
}

struct StoredHorizon {
    horizon: UnixMillis,
    caller: BotId,
}

struct_codec!(StoredCall {
    caller,
    call,
    created_at,
    expires_at,
    status_code
});
struct_codec!(StoredHorizon { horizon, caller });
struct_codec!(CallId { 0 });

/// Builds a storage key of at most 64 bytes from `prefix` and a truncated hash of `parts`.
fn hashed_key(prefix: &str, parts: &[&[u8]]) -> Bytes {
    storage::item_key(prefix, &sha256(parts)[..20])
}

fn call_key(caller: &BotId, call: &CallId) -> Bytes {
    hashed_key(CALL_PREFIX, &[caller.as_bytes(), &call.0])
}

fn horizon_key(caller: &BotId) -> Bytes {
    hashed_key(HORIZON_PREFIX, &[caller.as_bytes()])
}

pub(super) fn is_command_key(key: &[u8]) -> bool {
    key.starts_with(CALL_PREFIX.as_bytes()) || key.starts_with(HORIZON_PREFIX.as_bytes())
}

impl Commands {
    /// Loads one storage item into the deduplication table. Fails if the item is corrupted.
    pub(super) fn restore_item(&mut self, key: &Bytes, value: &Bytes) -> Result<(), DecodeError> {
        let body = storage::decode_item(&self.local_id, key, value).map_err(|_| DecodeError)?;
        if key.starts_with(CALL_PREFIX.as_bytes()) {
            let StoredCall {
                caller,
                call,
                created_at,
                expires_at,
                status_code,
            } = StoredCall::decode_exact(&body)?;
            // Results are kept only in memory, so a restored status has no payload.
            let mut status =
                CallStatus::from_parts(status_code, Bytes::new()).ok_or(DecodeError)?;
            if !status.is_final() {
                // K-1: the command may have started before the bot stopped, so it must not rerun.
                status = CallStatus::Interrupted;
            }
            let entry = DedupEntry {
                created_at,
                expires_at,
                status,
            };
            self.dedup.insert(caller, call, entry);
        } else {
            let StoredHorizon { horizon, caller } = StoredHorizon::decode_exact(&body)?;
            self.dedup.raise_horizon(caller, horizon);
        }
        Ok(())
    }

    /// Inserts a new call into the deduplication table, and persists it.
    pub(super) fn store_call(&mut self, caller: BotId, call: CallId, entry: DedupEntry) {
        let (status_code, _) = entry.status.to_parts();
        let stored = StoredCall {
            caller,
            call,
            created_at: entry.created_at,
            expires_at: entry.expires_at,
            status_code,
        };

        let key = call_key(&caller, &call);
        // If the caller reuses the id of an evicted call, the deletion of the old item may still be
        // queued. It must not delete the new item.
        self.deletions.retain(|queued| *queued != key);
        self.persist_item(key, &stored.encoded());
        self.dedup.insert(caller, call, entry);
    }

    /// Stores each caller's new horizon, and deletes its evicted calls.
    pub(super) fn persist_evictions(&mut self, evictions: Vec<Eviction>) {
        for eviction in evictions {
            let caller = eviction.caller;
            let body = StoredHorizon {
                horizon: eviction.horizon,
                caller,
            }
            .encoded();
            self.persist_item(horizon_key(&caller), &body);

            // If a crash kept the deletion of a call but lost the horizon, a replay could run the
            // call again. So the deletions wait until the horizon is durable (K-2).
            for call in eviction.calls {
                self.deletions
                    .push(self.writes.last(), call_key(&caller, &call));
            }
        }
    }

    fn persist_item(&mut self, key: Bytes, body: &[u8]) {
        let value = storage::encode_item(&self.local_id, &key, body);
        self.persist(key, value);
    }
}
