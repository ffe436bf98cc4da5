//! Communities in a few lines: what a listing comes to, and whole ledgers that live through months.

mod consensus;
mod hostile;
mod outcomes;
mod people;
mod records;
mod stories;
mod world;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::*;
use crate::crypto::{CryptoProvider, InsecureCrypto};
use crate::identity::{BotId, Identity};
use crate::time::UnixMillis;

fn identity(bot: usize) -> &'static Identity {
    Identity::numbered(u8::try_from(bot + 1).expect("a few"))
}

fn id(bot: usize) -> BotId {
    identity(bot).id()
}

/// An hour takes a second.
const U: u64 = 1_000;
const DAY: u64 = 24 * U;
const WEEK: u64 = 168 * U;

fn rules(preset: Preset) -> Rules {
    Rules::preset(preset).with_vote_window(Duration::from_millis(WEEK))
}

fn found(rules: Rules, founders: usize) -> Genesis {
    let text = Bytes::from_static(b"a village");
    let founding = Founding {
        rules,
        nonce: [7; 16],
        text,
        founders: (0..founders).map(id).collect(),
    };
    let sign = |bot| {
        (
            id(bot),
            founding.sign(&*InsecureCrypto.signer(identity(bot).seed())),
        )
    };
    let signatures: Vec<_> = (0..founders).map(sign).collect();
    Genesis::new(founding, &signatures, &InsecureCrypto).expect("all founders signed")
}

fn application(state: &LedgerState, key: usize, by: usize) -> Application {
    let signer = InsecureCrypto.signer(identity(key).seed());
    Application::new(
        state.community(),
        id(key),
        id(by),
        Bytes::from_static(b"let me in"),
        &*signer,
    )
}
