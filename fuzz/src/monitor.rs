//! A wrapper around [`Link`] that logs its input and output, and checks its invariants.

use std::time::Duration;

use bytes::Bytes;
use interbot::link::{ChallengeCache, CloseCode, CloseReason};
use interbot::link::{Link, LinkAction, LinkInput, Side};
use interbot::{Instant, Output, UsageError};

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
    /// All input bytes that the monitored link was given before it closed.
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
    /// Why the link has closed, once it has.
    pub closed: Option<CloseReason>,
}

/// Upper bound on the bytes that a client or a server sends during a link handshake.
const MAX_HANDSHAKE_BYTES: usize = 2 * (5 + 2048 + 5 + 275);

/// The delay that a refusal asks for.
const RETRY_AFTER: Duration = Duration::from_secs(1);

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
        monitored.drain(Instant::ZERO);
        monitored
    }

    /// Passes received `bytes` to the monitored link, and handles the resulting handshake progress,
    /// messages and closure.
    pub fn feed(&mut self, now: Instant, bytes: &[u8]) {
        if self.closed.is_none() {
            self.consumed.extend_from_slice(bytes);
        }
        let result = self.with(now, |link| link.handle(now, LinkInput::Bytes(bytes)));
        result.expect("the link was polled");
    }

    /// Fires the monitored link's expired timers.
    pub fn timeout(&mut self, now: Instant) {
        let result = self.with(now, |link| link.handle(now, LinkInput::Timeout));
        result.expect("a timeout is always accepted");
    }

    /// Calls `f` on the monitored link, then executes its actions and checks its invariants.
    pub fn with<T>(&mut self, now: Instant, f: impl FnOnce(&mut Link) -> T) -> T {
        let result = f(&mut self.link);
        self.drain(now);
        result
    }

    /// Returns the output that the link has produced since the previous call.
    pub fn take_output(&mut self) -> Vec<u8> {
        let output = self.emitted[self.forwarded..].to_vec();
        self.forwarded = self.emitted.len();
        output
    }

    fn answer_connect(&mut self, now: Instant) -> Result<(), UsageError> {
        assert!(!self.connect_received && self.side == Side::Server);
        self.connect_received = true;
        match self.admission {
            // Most codes are not allowed in cleartext.
            Admission::RefuseConnect(code) => (self.link.refuse(now, code, RETRY_AFTER))
                .or_else(|_| self.link.refuse(now, CloseCode::Full, RETRY_AFTER)),
            _ => self.link.send_connect_ack(),
        }
    }

    fn execute(&mut self, now: Instant, action: LinkAction) -> Result<(), UsageError> {
        assert!(self.closed.is_none(), "{action:?} after the link closed");
        match action {
            LinkAction::Send(bytes) => self.emitted.extend_from_slice(&bytes),
            LinkAction::PeerAuthenticated { .. } => {
                assert!(self.connect_received && self.link.peer().is_some());
                return match self.admission {
                    Admission::RefuseAuthenticated(code) => {
                        self.link.refuse(now, code, RETRY_AFTER)
                    }
                    _ => self.link.admit(now, &mut ChallengeCache::new()),
                };
            }
            LinkAction::Open { .. } => self.opened(),
            LinkAction::Message(message) => self.messages.push(message),
            LinkAction::Closed(reason) => self.closed = Some(reason),
        }
        Ok(())
    }

    fn opened(&mut self) {
        assert!(self.opened_at_offset.is_none(), "link opened twice");
        let peer = self.link.peer().expect("open link has a peer");
        assert_eq!(peer.side, self.side);
        assert!(
            peer.reply.chars().eq(peer.challenge.chars().rev()) && peer.reply != peer.challenge,
            "link opened without a reversed challenge"
        );
        self.transcript = Some(peer.transcript);
        // A client has read CONNECT+ACK and OK, and a server CONNECT, ACK and the challenge.
        let frames = if self.side == Side::Client { 2 } else { 3 };
        self.opened_at_offset = Some((0..frames).fold(0, |offset, _| {
            let length = self.consumed[offset..].first_chunk().expect("a frame");
            offset + 4 + u32::from_be_bytes(*length) as usize
        }));
    }

    /// Executes all actions, and checks the invariants that hold after every call.
    fn drain(&mut self, now: Instant) {
        if self.link.pending_connect().is_some() {
            self.answer_connect(now).expect("a CONNECT is pending");
        }
        let wake_at = loop {
            match self.link.poll() {
                Output::Do(action) => self.execute(now, action).expect("the link asked for it"),
                Output::Idle { wake_at } => break wake_at,
            }
        };
        assert_eq!(
            self.link.is_closed(),
            self.closed.is_some(),
            "link closed without reporting it"
        );
        assert_eq!(
            wake_at.is_none(),
            self.closed.is_some(),
            "link must have a deadline exactly until it closes"
        );
        let refused = self.closed == Some(CloseReason::Local(CloseCode::Version));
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
