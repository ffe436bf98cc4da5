//! What the machine keeps across restarts: a record for each call that came here, and for each
//! horizon.

use alloc::vec::Vec;

use bytes::Bytes;

use super::dedup::{DedupEntry, Eviction};
use super::message::{CallId, CallStatus};
use super::{CommandAction, Commands};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::storage;
use crate::time::UnixMillis;
use crate::wire::{DecodeError, FixedReader};

/// A call that came here.
const CALL_PREFIX: &str = "command/call/";
/// A caller's horizon.
const HORIZON_PREFIX: &str = "command/horizon/";

/// A key of at most 64 characters.
fn hashed_key(prefix: &str, parts: &[&[u8]]) -> Bytes {
    storage::item_key(prefix, &sha256(parts)[..20])
}

fn call_key(caller: &BotId, call: &CallId) -> Bytes {
    hashed_key(CALL_PREFIX, &[caller.as_bytes(), &call.0])
}

fn horizon_key(caller: &BotId) -> Bytes {
    hashed_key(HORIZON_PREFIX, &[caller.as_bytes()])
}

impl Commands {
    /// Takes a record, or says that it is damaged.
    pub(super) fn restore_item(&mut self, key: &Bytes, value: &Bytes) -> Result<(), DecodeError> {
        let body = storage::decode_item(&self.local_id, key, value).map_err(|_| DecodeError)?;
        let mut r = FixedReader::new(&body);
        if key.starts_with(CALL_PREFIX.as_bytes()) {
            let (caller, call) = (
                BotId::from_bytes_unchecked(*r.array()?),
                CallId(*r.array()?),
            );
            let (created_at, expires_at) = (UnixMillis(r.u64()?), UnixMillis(r.u64()?));
            let status = CallStatus::from_parts(r.u8()?, Bytes::copy_from_slice(r.rest()))
                .ok_or(DecodeError)?;
            // It ran when the bot stopped.
            let status = if status.is_final() {
                status
            } else {
                CallStatus::Interrupted
            };
            self.dedup.insert(
                caller,
                call,
                DedupEntry {
                    created_at,
                    expires_at,
                    status,
                },
            );
            return Ok(());
        }
        let (horizon, caller) = (
            UnixMillis(r.u64()?),
            BotId::from_bytes_unchecked(*r.array()?),
        );
        r.end()?;
        self.dedup.raise_horizon(caller, horizon);
        Ok(())
    }

    pub(super) fn store_call(&mut self, caller: BotId, call: CallId, entry: DedupEntry) {
        let (code, detail) = entry.status.to_parts();
        let times = [
            entry.created_at.0.to_be_bytes(),
            entry.expires_at.0.to_be_bytes(),
        ]
        .concat();
        let body = [caller.as_bytes(), &call.0[..], &times, &[code], detail].concat();
        let key = call_key(&caller, &call);
        // It was forgotten, and is back before its old record was deleted.
        self.awaiting_durability.retain(
            |(_, held)| !matches!(held, CommandAction::Persist { key: old, .. } if *old == key),
        );
        self.persist_item(key, &body);
        self.dedup.insert(caller, call, entry);
    }

    /// The records of forgotten calls go once the horizon that stands for them is durable.
    pub(super) fn persist_evictions(&mut self, evictions: Vec<Eviction>) {
        for Eviction {
            caller,
            horizon,
            calls,
        } in evictions
        {
            let body = [&horizon.0.to_be_bytes()[..], caller.as_bytes()].concat();
            self.persist_item(horizon_key(&caller), &body);
            for call in calls {
                self.enqueue_after_writes(CommandAction::Persist {
                    write: 0,
                    key: call_key(&caller, &call),
                    value: Bytes::new(),
                });
            }
        }
    }

    fn persist_item(&mut self, key: Bytes, body: &[u8]) {
        let value = storage::encode_item(&self.local_id, &key, body);
        self.persist(key, value);
    }
}

/// Whether a record is this machine's.
pub(super) fn is_command_key(key: &[u8]) -> bool {
    [CALL_PREFIX, HORIZON_PREFIX]
        .iter()
        .any(|prefix| key.starts_with(prefix.as_bytes()))
}
