//! HEAD gossip tests: simulated networks, the wire format, and a single state machine, whose
//! fixtures are in this file.

mod bot_info;
mod clocks;
mod convergence;
mod equivocation;
mod limits;
mod messages;
mod network;
mod restarts;
mod single;

use self::network::{START, community, head, id, identity, members, relayed};
use super::*;
use crate::crypto::CountingCrypto;
use crate::time::UnixMillis;
use crate::wire::Codec;

const INCARNATION: u64 = START << 22;

fn now(ms: u64) -> Now {
    Now {
        instant: Instant::from_millis(ms),
        wall: UnixMillis(START + ms),
    }
}

/// Creates the gossip state machine under test, for bot 0 in a community of eight. Its neighbours
/// are bots 1 and 2, on links 1 and 2, and its initial output is already drained.
fn bot() -> (Heads, Arc<CountingCrypto>) {
    let crypto = Arc::new(CountingCrypto::default());
    let mut heads = Heads::new(
        crypto.clone(),
        &identity(0),
        community(),
        [1; 32],
        now(0),
        None,
    );
    heads.set_members(now(0), Epoch::of_list(members(0..8).iter()), members(0..8));
    heads.handle_persisted(now(0), 1);
    for peer in [1, 2] {
        heads.handle_link_up(now(0), LinkId(peer), id(peer as usize));
    }
    drain(&mut heads);
    (heads, crypto)
}

/// Drains the gossip state machine under test. Returns the messages that it sent, each with its
/// link number, and the events that it emitted.
fn drain(heads: &mut Heads) -> (Vec<(u64, HeadMessage)>, Vec<HeadEvent>) {
    let (mut sent, mut events) = (Vec::new(), Vec::new());
    while let Some(action) = heads.poll() {
        match action {
            HeadAction::HasMessages(link) => {
                sent.extend(
                    core::iter::from_fn(|| heads.next_message(link))
                        .map(|message| (link.0, message)),
                );
            }
            HeadAction::Notify(event) => events.push(event),
            HeadAction::Persist { .. } | HeadAction::PostsReported { .. } => {}
        }
    }
    (sent, events)
}

/// Delivers the HEADs in `sent` to the state machine under test, as one message on link `from`,
/// `ms` milliseconds into the test.
fn receive(
    heads: &mut Heads,
    ms: u64,
    from: u64,
    sent: &[Head],
) -> Result<ReceiveStats, ForgedHead> {
    heads.handle_message(
        now(ms),
        LinkId(from),
        HeadMessage::Heads(sent.iter().map(relayed).collect()),
    )
}

fn default_state() -> HeadState {
    HeadState {
        epoch: Epoch::of_list(members(0..8).iter()),
        ..HeadState::default()
    }
}

/// Returns a HEAD of `author` with the default state, from the incarnation `run` after the first.
fn plain_head(author: usize, run: u64, seq: u32) -> Head {
    head(author, (INCARNATION + run, seq), &default_state(), START)
}

/// Returns a HEAD of `author` that refers to the bot info `info`.
fn head_with_info(author: usize, seq: u32, info: &[u8]) -> Head {
    let state = HeadState {
        info_hash: BotInfoHash::of(info),
        ..default_state()
    };
    head(author, (INCARNATION, seq), &state, START)
}

/// Returns two HEADs of `author` with the same version, in canonical order.
fn conflict(author: usize, run: u64) -> [Head; 2] {
    [START, START + 1_000].map(|time| head(author, (INCARNATION + run, 9), &default_state(), time))
}

fn proof_of(heads: [Head; 2]) -> HeadMessage {
    HeadMessage::Proof(heads.map(|head| RawHead(*head.as_bytes())).into())
}

/// Returns a proof that `author` has equivocated in the incarnation `run` after the first.
fn proof(author: usize, run: u64) -> HeadMessage {
    proof_of(conflict(author, run))
}

fn with_flipped_byte(head: Head, index: usize) -> Head {
    let mut bytes = *head.as_bytes();
    bytes[index] ^= 1;
    RawHead(bytes).into_head()
}

fn with_invalid_signature(head: Head) -> Head {
    with_flipped_byte(head, HEAD_LEN - 1)
}

/// Delivers a valid `message` on link 1, and returns all pending messages and events.
#[track_caller]
fn deliver(
    heads: &mut Heads,
    ms: u64,
    message: HeadMessage,
) -> (Vec<(u64, HeadMessage)>, Vec<HeadEvent>) {
    heads.handle_message(now(ms), LinkId(1), message).unwrap();
    drain(heads)
}

/// Delivers valid HEADs on link 1, discards the output, and returns how many were accepted.
#[track_caller]
fn accept(heads: &mut Heads, ms: u64, sent: &[Head]) -> usize {
    let stats = receive(heads, ms, 1, sent).unwrap();
    drain(heads);
    stats.new
}
