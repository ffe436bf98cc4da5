//! What the machine keeps across restarts: a record for each call that came here, and for each horizon.

use alloc::vec::Vec;

use bytes::Bytes;

use super::memory::{Forgotten, HeardCall};
use super::message::{Answer, CallId};
use super::{CommandAction, Commands};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::storage;
use crate::time::UnixMillis;
use crate::wire::{FixedReader, LayoutError};

/// A call that came here.
const RUN: &str = "command/run/";
/// A caller's horizon.
const HORIZON: &str = "command/horizon/";

/// A key of at most 64 characters.
fn named(kind: &str, parts: &[&[u8]]) -> Bytes {
    storage::key(kind, &sha256(parts)[..20])
}

fn run_key(caller: &BotId, call: &CallId) -> Bytes {
    named(RUN, &[caller.as_bytes(), &call.0])
}

fn horizon_key(caller: &BotId) -> Bytes {
    named(HORIZON, &[caller.as_bytes()])
}

impl Commands {
    /// Takes a record, or says that it is damaged.
    pub(super) fn restore_record(&mut self, key: &Bytes, value: &Bytes) -> Result<(), LayoutError> {
        let body = storage::open(&self.own, key, value).map_err(|_| LayoutError)?;
        let mut r = FixedReader::new(&body);
        if key.starts_with(RUN.as_bytes()) {
            let (caller, call) = (BotId::proved(*r.array()?), CallId(*r.array()?));
            let (made_at, until) = (UnixMillis(r.u64()?), UnixMillis(r.u64()?));
            let answer =
                Answer::from_parts(r.u8()?, Bytes::copy_from_slice(r.rest())).ok_or(LayoutError)?;
            // It ran when the bot stopped.
            let answer = if answer.is_last() {
                answer
            } else {
                Answer::Interrupted
            };
            self.memory.put(
                caller,
                call,
                HeardCall {
                    made_at,
                    until,
                    answer,
                },
            );
            return Ok(());
        }
        let (horizon, caller) = (UnixMillis(r.u64()?), BotId::proved(*r.array()?));
        r.end()?;
        self.memory.raise(caller, horizon);
        Ok(())
    }

    pub(super) fn write_run(&mut self, caller: BotId, call: CallId, entry: HeardCall) {
        let (code, detail) = entry.answer.parts();
        let times = [entry.made_at.0.to_be_bytes(), entry.until.0.to_be_bytes()].concat();
        let body = [caller.as_bytes(), &call.0[..], &times, &[code], detail].concat();
        let key = run_key(&caller, &call);
        // It was forgotten, and is back before its old record was deleted.
        self.held.retain(
            |(_, held)| !matches!(held, CommandAction::Persist { key: old, .. } if *old == key),
        );
        self.write(key, &body);
        self.memory.put(caller, call, entry);
    }

    /// The records of forgotten calls go once the horizon that stands for them is durable.
    pub(super) fn write_forgotten(&mut self, forgotten: Vec<Forgotten>) {
        for Forgotten {
            caller,
            horizon,
            calls,
        } in forgotten
        {
            let body = [&horizon.0.to_be_bytes()[..], caller.as_bytes()].concat();
            self.write(horizon_key(&caller), &body);
            for call in calls {
                self.hold(CommandAction::Persist {
                    write: 0,
                    key: run_key(&caller, &call),
                    value: Bytes::new(),
                });
            }
        }
    }

    fn write(&mut self, key: Bytes, body: &[u8]) {
        let value = storage::close(&self.own, &key, body);
        self.persist(key, value);
    }
}

/// Whether a record is this machine's.
pub(super) fn is_ours(key: &[u8]) -> bool {
    [RUN, HORIZON]
        .iter()
        .any(|kind| key.starts_with(kind.as_bytes()))
}
