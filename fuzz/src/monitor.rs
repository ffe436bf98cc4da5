//! A wrapper around [`Link`] that logs its input and output, and checks its invariants.

use std::time::Duration;

use bytes::Bytes;
use interbot::Instant;
use interbot::link::{CloseCode, CloseReason};
use interbot::link::{Link, LinkStep, Side};

/// A server's decision about an incoming handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Admission {
    /// The server admits the client and completes the handshake.
    #[default]
    Admit,
    /// The server refuses the handshake on the client's first frame (CONNECT), before signing
    /// anything.
    RefuseConnect(CloseCode),
    /// The server refuses the handshake after the client has authenticated.
    RefuseAuthenticated(CloseCode),
}

/// A link endpoint for fuzzing that logs all of its input and output. Every method panics if the
/// link violates an invariant.
#[derive(Debug)]
pub struct MonitoredLink {
    /// The link state machine whose input and output are logged and checked.
    pub link: Link,
    side: Side,
    admission: Admission,
    /// All input bytes that the monitored link consumed before it closed.
    pub consumed: Vec<u8>,
    /// All bytes that the monitored link has produced for its peer.
    pub emitted: Vec<u8>,
    /// Number of the link's output bytes that [`take_output`](Self::take_output) has already
    /// returned.
    pub forwarded: usize,
    /// The decrypted messages that the monitored link has received from its peer.
    pub messages: Vec<Bytes>,
    /// Number of input bytes that the link had consumed when its handshake completed, or `None` if
    /// it has not completed.
    pub opened_at_offset: Option<usize>,
    /// The transcript hash of the handshake, once the link has opened.
    pub transcript: Option<[u8; 32]>,
    /// Whether the monitored server has received a valid CONNECT, the first frame of the handshake.
    connect_received: bool,
    /// `Some` once the link has closed. The inner value is the reported reason, or `None` if the
    /// harness closed the link.
    pub closed: Option<Option<CloseReason>>,
}

/// Upper bound on the bytes that a client or a server sends during a link handshake.
const MAX_HANDSHAKE_BYTES: usize = 2 * (5 + 2048 + 5 + 275);

impl MonitoredLink {
    /// Starts monitoring a newly created link. If `side` is the server, `admission` decides whether
    /// it admits or refuses the client.
    #[must_use]
    pub fn new(link: Link, side: Side, admission: Admission) -> Self {
        let mut monitored = Self {
            link,
            side,
            admission,
            consumed: Vec::new(),
            emitted: Vec::new(),
            forwarded: 0,
            messages: Vec::new(),
            opened_at_offset: None,
            transcript: None,
            connect_received: false,
            closed: None,
        };
        monitored.collect(false);
        monitored
    }

    /// Passes received `bytes` to the monitored link, and handles the resulting handshake progress,
    /// messages and closure.
    pub fn feed(&mut self, now: Instant, bytes: &[u8]) {
        let was_closed = self.closed.is_some();
        let mut input = bytes;
        loop {
            let before = input;
            let step = self.link.step(now, &mut input);
            let consumed = &before[..before.len() - input.len()];
            if self.closed.is_none() {
                self.consumed.extend_from_slice(consumed);
            }
            match step {
                LinkStep::NeedMore => {
                    assert!(input.is_empty(), "NeedMore with unconsumed input");
                    break;
                }
                LinkStep::ConnectReceived => {
                    assert!(!self.connect_received && self.side == Side::Server);
                    self.connect_received = true;
                    if let Admission::RefuseConnect(code) = self.admission {
                        self.link.refuse(now, code, Duration::from_secs(1));
                        self.close(None);
                    } else if let Err(error) = self.link.send_connect_ack() {
                        self.close(Some(error.into()));
                    }
                }
                LinkStep::PeerAuthenticated => {
                    assert!(self.connect_received && self.link.peer().is_some());
                    if let Admission::RefuseAuthenticated(code) = self.admission {
                        self.link.refuse(now, code, Duration::from_secs(1));
                        self.close(None);
                    } else {
                        self.link.admit(now);
                        self.opened();
                    }
                }
                LinkStep::Open => {
                    assert_eq!(self.side, Side::Client);
                    self.opened();
                }
                LinkStep::Message(message) => self.messages.push(message),
                LinkStep::Closed(reason) => self.close(Some(reason)),
            }
        }
        self.collect(was_closed);
    }

    /// Fires the monitored link's expired timers, and records the reason if this closes the link.
    pub fn timeout(&mut self, now: Instant) {
        let was_closed = self.closed.is_some();
        if let Some(reason) = self.link.handle_timeout(now) {
            self.close(Some(reason));
        }
        self.collect(was_closed);
    }

    /// Calls `f` on the monitored link, then logs the bytes that the link has output and checks its
    /// invariants.
    pub fn with<T>(&mut self, f: impl FnOnce(&mut Link) -> T) -> T {
        let was_closed = self.closed.is_some();
        let result = f(&mut self.link);
        if self.link.is_closed() && !was_closed {
            self.close(None);
        }
        self.collect(was_closed);
        result
    }

    /// Returns the output that the link has produced since the previous call.
    pub fn take_output(&mut self) -> Vec<u8> {
        let output = self.emitted[self.forwarded..].to_vec();
        self.forwarded = self.emitted.len();
        output
    }

    fn opened(&mut self) {
        assert!(
            self.link.is_open() && self.opened_at_offset.is_none(),
            "link is not open, or opened twice"
        );
        let peer = self.link.peer().expect("open link has a peer");
        assert_eq!(peer.side, self.side);
        self.transcript = Some(peer.transcript);
        self.opened_at_offset = Some(self.consumed.len());
    }

    fn close(&mut self, reason: Option<CloseReason>) {
        assert!(
            self.closed.is_none(),
            "link closed twice: {:?}, then {reason:?}",
            self.closed
        );
        assert!(self.link.is_closed());
        self.closed = Some(reason);
    }

    /// Moves the link's output to `emitted`, and checks the invariants that hold after every call.
    fn collect(&mut self, was_closed: bool) {
        let out = self.link.take_output();
        assert!(!was_closed || out.is_empty(), "closed link produced output");
        self.emitted.extend_from_slice(&out);
        assert_eq!(
            self.link.is_closed(),
            self.closed.is_some(),
            "link closed without reporting it"
        );
        assert_eq!(
            self.link.wake_at().is_none(),
            self.closed.is_some(),
            "link must have a deadline exactly until it closes"
        );
        assert_eq!(self.link.output_len(), 0);
        let refused = matches!(
            self.closed,
            Some(Some(CloseReason::Local(CloseCode::Version)))
        );
        assert!(
            self.side == Side::Client
                || self.connect_received
                || refused
                || self.emitted.is_empty(),
            "server sent data before a valid CONNECT"
        );
        assert!(
            self.opened_at_offset.is_some() || self.emitted.len() <= MAX_HANDSHAKE_BYTES,
            "handshake output is too long"
        );
    }
}
