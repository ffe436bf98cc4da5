//! The harness for the fuzz targets that attack the client and the server side of the link
//! handshake.
//!
//! An attacker controls the network between the endpoint under test, called the *subject*, and five
//! honest peers. The harness checks that the subject completes a handshake only with a peer that
//! has the expected key and community, only if no handshake byte was modified, and that both sides
//! then have the same transcript hash.

use std::sync::Arc;
use std::time::Duration;

use arbitrary::Arbitrary;
use interbot::link::CloseCode;
use interbot::link::{Link, LinkKind, Side};
use interbot::{ChannelBinding, Instant};

use crate::edit::{Edit, apply};
use crate::keys::{
    HIGH_MEMBER, HandshakeOptions, LOW_MEMBER, NODE, NON_MEMBER, handshake_config, id,
};
use crate::monitor::{Admission, MonitoredLink};

/// The input of one run of a handshake fuzz target: the configuration and a list of operations.
#[derive(Arbitrary, Debug)]
pub struct Input {
    /// Whether the endpoint under test (index 0) and its honest peers (index 1) prefer AES-GCM.
    aes: [bool; 2],
    /// Whether the endpoint under test has a different TLS channel binding than its peers, in which
    /// case no handshake may succeed.
    bound: bool,
    /// If set, servers refuse the handshake with this close code, either on the client's first
    /// frame (`true`) or after the client has authenticated (`false`).
    refuse: Option<(bool, u8)>,
    ops: Vec<Op>,
}

/// One step of a fuzzed handshake: an attacker's action, the passing of time, or a local close.
#[derive(Arbitrary, Debug)]
enum Op {
    /// The attacker modifies an honest peer's pending output, and forwards it in chunks to the
    /// endpoint under test.
    ToSubject {
        from: u8,
        edits: Vec<Edit>,
        chunk_len: u16,
    },
    /// The attacker modifies the pending output of the endpoint under test, and forwards it in
    /// chunks to an honest peer.
    FromSubject {
        to: u8,
        edits: Vec<Edit>,
        chunk_len: u16,
    },
    /// The attacker relays unmodified bytes between the endpoint under test and an honest peer
    /// until both are idle.
    Relay { with: u8 },
    /// The attacker replays a modified range of an honest peer's earlier output to the endpoint
    /// under test.
    Replay {
        from: u8,
        start: u16,
        len: u16,
        edits: Vec<Edit>,
    },
    /// The attacker sends the endpoint under test a range of that endpoint's own output.
    Reflect { start: u16, len: u16 },
    /// The attacker sends arbitrary bytes to the endpoint under test.
    Garbage { bytes: Vec<u8> },
    /// The attacker sends the endpoint under test a frame with a correct length field and an
    /// arbitrary kind and body.
    Frame { kind: u8, bytes: Vec<u8> },
    /// Advances the clock and fires all timers.
    Advance { millis: u16 },
    /// The endpoint under test closes its link. If `silently` is set, the resulting output is
    /// discarded.
    Close { silently: bool },
}

/// Number of honest peers whose handshake traffic the attacker can route to the endpoint under
/// test.
const OTHERS: usize = 5;

/// The handshake fuzz harness: the endpoint under test, and its honest peers, which are created on
/// first use.
struct Harness {
    side: Side,
    now: Instant,
    subject: MonitoredLink,
    others: [Option<MonitoredLink>; OTHERS],
    aes: bool,
    admission: Admission,
}

/// Returns which test identity the honest peer `index` uses when the endpoint under test plays
/// `side` of the handshake.
///
/// Peers 0 and 1 may complete the handshake. Peer 2 has or expects the wrong key, peer 3 belongs to
/// another community, and peer 4 has the same key as the endpoint under test.
fn key_index(side: Side, index: usize) -> usize {
    match side {
        Side::Server => [LOW_MEMBER, HIGH_MEMBER, LOW_MEMBER, LOW_MEMBER, NODE][index],
        Side::Client => [NODE, NODE, NON_MEMBER, NODE, LOW_MEMBER][index],
    }
}

/// Runs the first 24 operations of the fuzz input against an endpoint that plays `side` (client or
/// server) of the handshake.
///
/// # Panics
///
/// Panics if a link violates an invariant.
pub fn run(side: Side, input: &Input) {
    let admission = match input.refuse {
        None => Admission::Admit,
        Some((true, code)) => Admission::RefuseConnect(CloseCode::from_wire(code)),
        Some((false, code)) => Admission::RefuseAuthenticated(CloseCode::from_wire(code)),
    };
    let binding = if input.bound {
        ChannelBinding::TlsExporter([7; 32])
    } else {
        ChannelBinding::None
    };
    let options = HandshakeOptions {
        aes: input.aes[0],
        ..HandshakeOptions::default()
    };
    let now = Instant::from_millis(1_000);
    let subject = match side {
        Side::Server => Link::accept(handshake_config(NODE, options), now, [100; 32], binding),
        Side::Client => {
            let expect = id(NODE);
            let handshake_config = handshake_config(LOW_MEMBER, options);
            Link::dial(handshake_config, now, [100; 32], binding, expect)
        }
    };
    let subject = MonitoredLink::new(subject, side, admission);
    let mut harness = Harness {
        side,
        now,
        subject,
        others: Default::default(),
        aes: input.aes[1],
        admission,
    };
    for op in input.ops.iter().take(24) {
        harness.step(op);
        harness.check(input.bound);
    }
}

impl Harness {
    /// Returns the link endpoint of the honest peer selected by `index`, and creates it on first
    /// use.
    fn other(&mut self, index: u8) -> &mut MonitoredLink {
        let index = usize::from(index) % OTHERS;
        let (side, now, aes, admission) = (self.side, self.now, self.aes, self.admission);
        self.others[index].get_or_insert_with(|| {
            let options = HandshakeOptions {
                hash_crypto: false,
                aes,
                other_community: index == 3,
            };
            let (handshake_config, seed) = (
                handshake_config(key_index(side, index), options),
                [index as u8; 32],
            );
            match side {
                Side::Server => {
                    let (kind, expect) = match index {
                        1 => (LinkKind::Restricted, id(NODE)),
                        2 => (LinkKind::Member, id(NON_MEMBER)),
                        _ => (LinkKind::Member, id(NODE)),
                    };
                    let link = Link::dial(
                        Arc::new(Arc::unwrap_or_clone(handshake_config).with_kind(kind)),
                        now,
                        seed,
                        ChannelBinding::None,
                        expect,
                    );
                    MonitoredLink::new(link, Side::Client, admission)
                }
                Side::Client => {
                    let link = Link::accept(handshake_config, now, seed, ChannelBinding::None);
                    MonitoredLink::new(link, Side::Server, admission)
                }
            }
        })
    }

    fn step(&mut self, op: &Op) {
        let now = self.now;
        match op {
            Op::ToSubject {
                from,
                edits,
                chunk_len,
            } => {
                let mut bytes = self.other(*from).take_output();
                apply(edits, &mut bytes);
                for chunk in chunks(&bytes, *chunk_len) {
                    self.subject.feed(now, chunk);
                }
            }
            Op::FromSubject {
                to,
                edits,
                chunk_len,
            } => {
                let mut bytes = self.subject.take_output();
                apply(edits, &mut bytes);
                for chunk in chunks(&bytes, *chunk_len) {
                    self.other(*to).feed(now, chunk);
                }
            }
            Op::Relay { with } => loop {
                let inbound = self.other(*with).take_output();
                self.subject.feed(now, &inbound);
                let outbound = self.subject.take_output();
                self.other(*with).feed(now, &outbound);
                if inbound.is_empty() && outbound.is_empty() {
                    break;
                }
            },
            Op::Replay {
                from,
                start,
                len,
                edits,
            } => {
                let output = &self.other(*from).emitted;
                let mut bytes = subslice(output, *start, *len).to_vec();
                apply(edits, &mut bytes);
                self.subject.feed(now, &bytes);
            }
            Op::Reflect { start, len } => {
                let bytes = subslice(&self.subject.emitted, *start, *len).to_vec();
                self.subject.feed(now, &bytes);
            }
            Op::Garbage { bytes } => self.subject.feed(now, bytes),
            Op::Frame { kind, bytes } => {
                let mut frame = u32::try_from(bytes.len() + 1)
                    .expect("input length fits in u32")
                    .to_be_bytes()
                    .to_vec();
                frame.push(*kind);
                frame.extend_from_slice(bytes);
                self.subject.feed(now, &frame);
            }
            Op::Advance { millis } => {
                self.now = now + Duration::from_millis(u64::from(*millis));
                self.subject.timeout(self.now);
                for other in self.others.iter_mut().flatten() {
                    other.timeout(self.now);
                }
            }
            Op::Close { silently } => {
                let sent = self.subject.emitted.len();
                let close = |link: &mut Link| link.close(now, CloseCode::GoingAway, Duration::ZERO);
                self.subject.with(now, close);
                assert!(self.subject.link.is_closed());
                if *silently {
                    self.subject.emitted.truncate(sent);
                }
            }
        }
    }

    /// Checks that every endpoint that completed the handshake received exactly the bytes that a
    /// legitimate peer sent, and that both sides have the same transcript hash.
    fn check(&self, bound: bool) {
        let subject = &self.subject;
        if let (Some(consumed), Some(transcript)) = (subject.opened_at_offset, subject.transcript) {
            assert!(!bound, "link opened despite different channel bindings");
            let consumed = &subject.consumed[..consumed];
            let found = self.others.iter().position(|end| {
                end.as_ref()
                    .is_some_and(|end| end.emitted.starts_with(consumed))
            });
            let index =
                found.expect("open link received the unmodified handshake of an honest end");
            assert!(
                index < 2,
                "link opened with end {index}, which has the wrong key or community"
            );
            let other = self.others[index].as_ref().expect("end exists");
            if let Some(peer) = subject.link.peer() {
                assert_eq!(peer.peer, id(key_index(self.side, index)));
            }
            match self.side {
                Side::Client => assert_eq!(
                    other.transcript,
                    Some(transcript),
                    "client opened before the server, or the transcripts differ"
                ),
                Side::Server => assert!(
                    other
                        .transcript
                        .is_none_or(|other_transcript| other_transcript == transcript)
                ),
            }
        }
        for (index, other) in self.others.iter().enumerate() {
            let Some(other) = other else { continue };
            let (Some(consumed), Some(other_transcript)) =
                (other.opened_at_offset, other.transcript)
            else {
                continue;
            };
            assert!(!bound && index < 2);
            assert!(subject.emitted.starts_with(&other.consumed[..consumed]));
            match self.side {
                Side::Server => assert_eq!(subject.transcript, Some(other_transcript)),
                Side::Client => assert!(
                    subject
                        .transcript
                        .is_none_or(|subject_transcript| subject_transcript == other_transcript)
                ),
            }
        }
    }
}

/// Splits `bytes` into chunks of about `chunk_len` bytes, or returns them whole if `chunk_len` is
/// 0.
fn chunks(bytes: &[u8], chunk_len: u16) -> impl Iterator<Item = &[u8]> {
    // Limit the number of chunks to a few hundred.
    let len = if chunk_len == 0 {
        bytes.len()
    } else {
        usize::from(chunk_len).max(bytes.len() / 128)
    };
    bytes.chunks(len.max(1))
}

/// Returns up to `len` bytes from offset `start`, which wraps around.
fn subslice(bytes: &[u8], start: u16, len: u16) -> &[u8] {
    let start = usize::from(start) % (bytes.len() + 1);
    &bytes[start..(start + usize::from(len)).min(bytes.len())]
}
