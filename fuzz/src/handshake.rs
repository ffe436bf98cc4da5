//! The harness for the handshake targets.
//!
//! An attacker controls the path between the link end under test, called the *subject*, and five
//! honest ends. A link may open only between the subject and an end with the expected key and
//! community, only if no handshake byte was modified, and with the same transcript at both ends.

use std::time::Duration;

use arbitrary::Arbitrary;
use interbot::protocol::link::{ChallengeCache, Link, LinkKind, LinkTimeouts, Side};
use interbot::{ChannelBinding, CloseCode, Instant};

use crate::edit::{Edit, apply};
use crate::keys::{ABOVE, BELOW, NODE, STRANGER, Variant, id, setup};
use crate::watched::{Verdict, Watched};

/// The input of one fuzzing run.
#[derive(Arbitrary, Debug)]
pub struct Input {
    /// Whether the subject prefers AES-GCM, and whether the other ends do.
    aes: [bool; 2],
    /// Whether the subject's channel binding differs from that of the other ends.
    bound: bool,
    /// If set, servers refuse with this close code, either after CONNECT (`true`) or after the
    /// client has authenticated (`false`).
    refuse: Option<(bool, u8)>,
    ops: Vec<Op>,
}

/// An action of the attacker, of the clock or of the subject's host.
#[derive(Arbitrary, Debug)]
enum Op {
    /// Forwards another end's pending output to the subject, with edits, in chunks.
    Forward {
        from: u8,
        edits: Vec<Edit>,
        piece: u16,
    },
    /// Forwards the subject's pending output to another end, with edits, in chunks.
    Back {
        to: u8,
        edits: Vec<Edit>,
        piece: u16,
    },
    /// Relays unmodified bytes between the subject and another end until both are idle.
    Honest { with: u8 },
    /// Replays a range of another end's earlier output to the subject, with edits.
    Again {
        from: u8,
        start: u16,
        len: u16,
        edits: Vec<Edit>,
    },
    /// Reflects a range of the subject's own output back to it.
    Mirror { start: u16, len: u16 },
    /// Injects arbitrary bytes.
    Garbage { bytes: Vec<u8> },
    /// Injects a frame with a correct length field and an arbitrary kind and body.
    Frame { kind: u8, bytes: Vec<u8> },
    /// Advances the clock and fires all timers.
    Later { millis: u16 },
    /// Closes the subject's link. If `silently` is set, the resulting output is discarded.
    Close { silently: bool },
}

/// Number of honest ends besides the subject.
const OTHERS: usize = 5;

/// The subject, and the other ends, which are created on first use.
struct Run {
    side: Side,
    now: Instant,
    subject: Watched,
    others: [Option<Watched>; OTHERS],
    aes: bool,
    verdict: Verdict,
}

/// Returns the key index of the honest end `index`, for a subject on `side`.
///
/// Ends 0 and 1 may open a link with the subject. End 2 has or expects the wrong key, end 3 belongs
/// to another community, and end 4 has the subject's own key.
fn who(side: Side, at: usize) -> usize {
    match side {
        Side::Server => [BELOW, ABOVE, BELOW, BELOW, NODE][at],
        Side::Client => [NODE, NODE, STRANGER, NODE, BELOW][at],
    }
}

/// Runs the first 24 operations of `input` against a subject on `side`.
///
/// # Panics
///
/// Panics if a link violates an invariant.
pub fn run(side: Side, input: &Input) {
    let verdict = match input.refuse {
        None => Verdict::Admit,
        Some((true, code)) => Verdict::RefuseHello(CloseCode::from_wire(code)),
        Some((false, code)) => Verdict::RefuseProved(CloseCode::from_wire(code)),
    };
    let binding = if input.bound {
        ChannelBinding::TlsExporter([7; 32])
    } else {
        ChannelBinding::None
    };
    let variant = Variant {
        aes: input.aes[0],
        ..Variant::default()
    };
    let now = Instant::from_millis(1_000);
    let subject = match side {
        Side::Server => Link::accept(
            setup(NODE, variant),
            now,
            [100; 32],
            binding,
            LinkTimeouts::default(),
        ),
        Side::Client => {
            let (expect, mut strings) = (id(NODE), ChallengeCache::default());
            let setup = setup(BELOW, variant);
            Link::dial(
                setup,
                now,
                [100; 32],
                binding,
                LinkKind::Member,
                expect,
                &mut strings,
                LinkTimeouts::default(),
            )
        }
    };
    let subject = Watched::new(subject, side, verdict);
    let mut run = Run {
        side,
        now,
        subject,
        others: Default::default(),
        aes: input.aes[1],
        verdict,
    };
    for op in input.ops.iter().take(24) {
        run.step(op);
        run.check(input.bound);
    }
}

impl Run {
    /// Returns the honest end selected by `index`, and creates it if necessary.
    fn other(&mut self, at: u8) -> &mut Watched {
        let at = usize::from(at) % OTHERS;
        let (side, now, aes, verdict) = (self.side, self.now, self.aes, self.verdict);
        self.others[at].get_or_insert_with(|| {
            let variant = Variant {
                cheap: false,
                aes,
                elsewhere: at == 3,
            };
            let (setup, seed) = (setup(who(side, at), variant), [at as u8; 32]);
            match side {
                Side::Server => {
                    let (kind, expect) = match at {
                        1 => (LinkKind::Applicant, id(NODE)),
                        2 => (LinkKind::Member, id(STRANGER)),
                        _ => (LinkKind::Member, id(NODE)),
                    };
                    let strings = &mut ChallengeCache::default();
                    let link = Link::dial(
                        setup,
                        now,
                        seed,
                        ChannelBinding::None,
                        kind,
                        expect,
                        strings,
                        LinkTimeouts::default(),
                    );
                    Watched::new(link, Side::Client, verdict)
                }
                Side::Client => {
                    let link = Link::accept(
                        setup,
                        now,
                        seed,
                        ChannelBinding::None,
                        LinkTimeouts::default(),
                    );
                    Watched::new(link, Side::Server, verdict)
                }
            }
        })
    }

    fn step(&mut self, op: &Op) {
        let now = self.now;
        match op {
            Op::Forward { from, edits, piece } => {
                let mut bytes = self.other(*from).take_fresh();
                apply(edits, &mut bytes);
                for piece in pieces(&bytes, *piece) {
                    self.subject.feed(now, piece);
                }
            }
            Op::Back { to, edits, piece } => {
                let mut bytes = self.subject.take_fresh();
                apply(edits, &mut bytes);
                for piece in pieces(&bytes, *piece) {
                    self.other(*to).feed(now, piece);
                }
            }
            Op::Honest { with } => loop {
                let there = self.other(*with).take_fresh();
                self.subject.feed(now, &there);
                let back = self.subject.take_fresh();
                self.other(*with).feed(now, &back);
                if there.is_empty() && back.is_empty() {
                    break;
                }
            },
            Op::Again {
                from,
                start,
                len,
                edits,
            } => {
                let said = &self.other(*from).emitted;
                let mut bytes = part(said, *start, *len).to_vec();
                apply(edits, &mut bytes);
                self.subject.feed(now, &bytes);
            }
            Op::Mirror { start, len } => {
                let bytes = part(&self.subject.emitted, *start, *len).to_vec();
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
            Op::Later { millis } => {
                self.now = now + Duration::from_millis(u64::from(*millis));
                self.subject.timeout(self.now);
                for other in self.others.iter_mut().flatten() {
                    other.timeout(self.now);
                }
            }
            Op::Close { silently } => self.subject.with(|link| {
                link.close(now, CloseCode::GoingAway, Duration::ZERO);
                if *silently {
                    link.take_output();
                }
            }),
        }
    }

    /// Checks that every open end has received exactly the handshake that a legitimate peer sent,
    /// and that both have the same transcript.
    fn check(&self, bound: bool) {
        let subject = &self.subject;
        if let (Some(taken), Some(transcript)) = (subject.open_after, subject.transcript) {
            assert!(!bound, "link opened despite different channel bindings");
            let taken = &subject.taken[..taken];
            let found = self
                .others
                .iter()
                .position(|o| o.as_ref().is_some_and(|o| o.emitted.starts_with(taken)));
            let at = found.expect("open link received the unmodified handshake of an honest end");
            assert!(
                at < 2,
                "link opened with end {at}, which has the wrong key or community"
            );
            let other = self.others[at].as_ref().expect("end exists");
            if let Some(peer) = subject.link.peer() {
                assert_eq!(peer.peer, id(who(self.side, at)));
            }
            match self.side {
                Side::Client => assert_eq!(
                    other.transcript,
                    Some(transcript),
                    "client opened before the server, or the transcripts differ"
                ),
                Side::Server => assert!(other.transcript.is_none_or(|theirs| theirs == transcript)),
            }
        }
        for (at, other) in self.others.iter().enumerate() {
            let Some(other) = other else { continue };
            let (Some(taken), Some(theirs)) = (other.open_after, other.transcript) else {
                continue;
            };
            assert!(!bound && at < 2);
            assert!(subject.emitted.starts_with(&other.taken[..taken]));
            match self.side {
                Side::Server => assert_eq!(subject.transcript, Some(theirs)),
                Side::Client => assert!(subject.transcript.is_none_or(|ours| ours == theirs)),
            }
        }
    }
}

/// Splits `bytes` into chunks of about `chunk_len` bytes, or returns them whole if `chunk_len` is
/// 0.
fn pieces(bytes: &[u8], piece: u16) -> impl Iterator<Item = &[u8]> {
    // Limit the number of chunks to a few hundred.
    let len = if piece == 0 {
        bytes.len()
    } else {
        usize::from(piece).max(bytes.len() / 128)
    };
    bytes.chunks(len.max(1))
}

/// Returns up to `len` bytes from offset `start`, which wraps around.
fn part(bytes: &[u8], start: u16, len: u16) -> &[u8] {
    let start = usize::from(start) % (bytes.len() + 1);
    &bytes[start..(start + usize::from(len)).min(bytes.len())]
}
