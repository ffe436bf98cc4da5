//! One authenticated, encrypted link over a reliable byte stream.
//!
//! SIGMA-I in four messages: CONNECT, CONNECT+ACK, ACK with the challenge string, OK with the string reversed (or KO); then
//! sealed records with keepalive, rekeying and close codes. [The manual](crate::manual::protocol) has every byte.
//!
//! A [`Link`] owns no stream and no clock: bytes go in through [`Link::step`], bytes come out of [`Link::take_output`].
//!
//! ```
//! use std::sync::Arc;
//! use interbot::crypto::RustCrypto;
//! use interbot::protocol::link::{LinkKind, Link, HandshakeConfig, LinkStep, ChallengeCache, Times};
//! use interbot::{ChannelBinding, CommunityId, Identity, Instant};
//!
//! let community = CommunityId::from_name("example");
//! let setup = |seed| HandshakeConfig::new(Arc::new(RustCrypto), &Identity::from_seed([seed; 32]), community, true, Default::default());
//! let (ann, bob) = (Arc::new(setup(1)?), Arc::new(setup(2)?));
//! let now = Instant::ZERO;
//! let mut strings = ChallengeCache::default();
//! let mut client = Link::dial(
//!     ann, now, [3; 32], ChannelBinding::None, LinkKind::Member, bob.id(), &mut strings, Times::default());
//! let mut server = Link::accept(bob, now, [4; 32], ChannelBinding::None, Times::default());
//! for _ in 0..2 {
//!     let bytes = client.take_output();
//!     let mut input = &bytes[..];
//!     loop {
//!         match server.step(now, &mut input) {
//!             LinkStep::NeedMore => break,
//!             LinkStep::Hello => server.answer()?,
//!             LinkStep::PeerAuthenticated => server.admit(now),
//!             other => panic!("{other:?}"),
//!         }
//!     }
//!     let bytes = server.take_output();
//!     client.step(now, &mut &bytes[..]);
//! }
//! assert!(client.is_open() && server.is_open());
//! assert_eq!(client.peer().map(|p| p.transcript), server.peer().map(|p| p.transcript));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod challenge_cache;
mod close;
mod handshake;
mod keepalive;
mod key_schedule;
mod message;
mod records;
#[cfg(test)]
mod tests;
#[cfg(all(test, feature = "std"))]
mod vectors;

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::fmt;
use core::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use zeroize::Zeroizing;

pub use challenge_cache::ChallengeCache;
pub use close::{CloseCode, CloseReason, PeerError};
pub use handshake::{AuthenticatedPeer, CredentialsTooLong, HandshakeConfig, Side};
use handshake::{
    ConnectReceived, PeerAuthenticated, RecordLayer, WaitAck, WaitChallenge, WaitConnectAck,
    WaitVerdict, generate_challenge_string, read_cleartext_ko, write_cleartext_ko,
};
use keepalive::Keepalive;
pub use keepalive::KeepaliveConfig;
pub use key_schedule::ChannelBinding;
pub use message::{
    Capabilities, LinkKind, MAX_CHALLENGE_LEN, MAX_CREDENTIALS_LEN, PeerParams, VERSION,
};
pub use records::{KEY_LIFETIME, RECORDS_PER_KEY};
use records::{MAX_FIRST_RECORD, Plaintext};

use crate::crypto::Random;
use crate::identity::BotId;
use crate::time::Instant;
use crate::wire::{FrameKind, FrameReader, HEADER_LEN, MAX_PLAINTEXT};

/// Most bytes of a message: a record's plaintext less the byte that says what it is.
pub const MAX_MESSAGE_LEN: usize = MAX_PLAINTEXT - 1;

/// Longest time that a peer's retry-after is obeyed.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// The same for one in clear, which anybody on the path can forge.
const MAX_UNAUTHENTICATED_RETRY_AFTER: Duration = Duration::from_secs(60);

fn retry_after(seconds: u32) -> Duration {
    Duration::from_secs(u64::from(seconds)).min(MAX_RETRY_AFTER)
}

/// How long a link waits for what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LinkTimeouts {
    /// From the stream's opening to a whole CONNECT, at the server: 5 s.
    pub connect: Duration,
    /// From the stream's opening to an open link, at both ends; never extended by bytes received: 15 s.
    pub handshake: Duration,
    /// On an open link.
    pub keepalive: KeepaliveConfig,
}

impl Default for LinkTimeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(5),
            handshake: Duration::from_secs(15),
            keepalive: KeepaliveConfig::default(),
        }
    }
}

/// What a link wants after it took some input. Exhaustive on purpose: each is to be acted on.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a link that waits for a verdict, or is closed, takes no more input"]
pub enum LinkStep {
    /// All input was taken.
    NeedMore,
    /// Server: a bot that knows the community knocks. Call [`Link::answer`], which costs a signature, or [`Link::refuse`].
    ConnectReceived,
    /// Server: the peer proved its key and sent its string. Call [`Link::admit`] or [`Link::refuse`].
    PeerAuthenticated,
    /// The link is open, and [`Link::peer`] is known for good.
    Open,
    /// A message arrived.
    Message(Bytes),
    /// The link is closed; said once. Send what output there is, then close the stream.
    Closed(CloseReason),
}

enum State {
    WaitConnectAck(Box<WaitConnectAck>),
    WaitVerdict(Box<WaitVerdict>),
    WaitConnect(ChannelBinding),
    ConnectReceived(Box<ConnectReceived>),
    WaitAck(Box<WaitAck>),
    WaitChallenge(Box<WaitChallenge>),
    PeerAuthenticated(Box<PeerAuthenticated>),
    /// In place: it is what nearly all links are, and every record needs it.
    Open(OpenState),
    Closed,
}

/// An open link: its records, its keepalive, and what the peer said about itself.
struct OpenState {
    /// Apart, because no record needs it.
    authenticated: Box<AuthenticatedPeer>,
    records: RecordLayer,
    keepalive: Keepalive,
}

/// One end of a link.
pub struct Link {
    reader: FrameReader,
    out: BytesMut,
    state: State,
    config: Arc<HandshakeConfig>,
    cold: Box<ColdState>,
}

/// What an open link seldom needs; apart, because thousands of links are to stay in the cache.
struct ColdState {
    timeouts: LinkTimeouts,
    started_at: Instant,
    /// When the peer was last sent something that it answers at once.
    flight_sent_at: Instant,
    round_trip: Duration,
    random: Random,
}

impl Link {
    /// Starts the client's end on a stream that just opened; CONNECT is in the output.
    ///
    /// Nobody but `peer` may answer. `seed` is secret and used for one link only. `strings` remembers this bot's own challenge strings.
    #[expect(
        clippy::too_many_arguments,
        reason = "each is a fact of its own, and there is one caller in a program"
    )]
    #[must_use]
    pub fn dial(
        config: Arc<HandshakeConfig>,
        now: Instant,
        seed: [u8; 32],
        binding: ChannelBinding,
        kind: LinkKind,
        peer: BotId,
        challenges: &mut ChallengeCache,
        timeouts: LinkTimeouts,
    ) -> Self {
        let mut link = Self::new(config, now, seed, timeouts);
        let string = loop {
            let string = generate_challenge_string(&mut link.cold.random);
            if challenges.insert(link.config.id().as_bytes(), &string) {
                break string;
            }
        };
        let wait = WaitConnectAck::start(
            &link.config,
            &binding,
            kind,
            peer,
            string,
            &mut link.cold.random,
            &mut link.out,
        );
        link.state = State::WaitConnectAck(Box::new(wait));
        link
    }

    /// Starts the server's end on a stream that just opened.
    #[must_use]
    pub fn accept(
        config: Arc<HandshakeConfig>,
        now: Instant,
        seed: [u8; 32],
        binding: ChannelBinding,
        timeouts: LinkTimeouts,
    ) -> Self {
        let mut link = Self::new(config, now, seed, timeouts);
        link.state = State::WaitConnect(binding);
        link
    }

    fn new(
        config: Arc<HandshakeConfig>,
        now: Instant,
        seed: [u8; 32],
        timeouts: LinkTimeouts,
    ) -> Self {
        let random = Random::from_seed(&Zeroizing::new(seed)).observed_by(&config.crypto);
        Self {
            reader: FrameReader::default(),
            out: BytesMut::new(),
            state: State::Closed,
            config,
            cold: Box::new(ColdState {
                timeouts,
                started_at: now,
                flight_sent_at: now,
                round_trip: Duration::ZERO,
                random,
            }),
        }
    }

    /// Takes input until something is to be told; call again with what is left of it.
    pub fn step(&mut self, now: Instant, input: &mut &[u8]) -> LinkStep {
        match self.try_step(now, input) {
            Ok(step) => step,
            Err(reason) => {
                self.state = State::Closed;
                LinkStep::Closed(reason)
            }
        }
    }

    fn try_step(&mut self, now: Instant, input: &mut &[u8]) -> Result<LinkStep, CloseReason> {
        loop {
            match &self.state {
                State::ConnectReceived(_) => return Ok(LinkStep::ConnectReceived),
                State::PeerAuthenticated(_) => return Ok(LinkStep::PeerAuthenticated),
                State::Closed => {
                    *input = &[];
                    return Ok(LinkStep::NeedMore);
                }
                _ => {}
            }
            let state = &self.state;
            let frame = self
                .reader
                .next(input, |kind| state.max_body(kind))
                .map_err(|_| PeerError::BadFrame)?;
            let Some(frame) = frame else {
                return Ok(LinkStep::NeedMore);
            };
            if let State::Open(open) = &mut self.state {
                if let Some(message) =
                    open.handle_record(now, frame.header, frame.body, &mut self.out)?
                {
                    return Ok(LinkStep::Message(message));
                }
                continue;
            }
            let config = &*self.config;
            let (header, body) = (frame.header, &mut frame.body[..]);
            // A step that fails leaves the link closed: its state was consumed.
            match core::mem::replace(&mut self.state, State::Closed) {
                State::WaitConnectAck(_) if frame.kind == FrameKind::CleartextKo => {
                    let (code, retry_after_secs) = read_cleartext_ko(body)?;
                    return Err(CloseReason::UnauthenticatedReject {
                        code,
                        retry_after: retry_after_secs,
                    });
                }
                State::WaitConnectAck(wait) => {
                    self.cold.round_trip = now.since(self.cold.flight_sent_at);
                    self.state = State::WaitVerdict(Box::new(wait.handle_connect_ack(
                        config,
                        now,
                        &header,
                        body,
                        &mut self.out,
                    )?));
                }
                State::WaitVerdict(wait) => {
                    let (authenticated, records) = wait.handle_verdict(&header, body)?;
                    self.open(now, authenticated, records);
                    return Ok(LinkStep::Open);
                }
                State::WaitConnect(binding) => {
                    match ConnectReceived::handle_connect(config, &binding, body)? {
                        Ok(hello) => {
                            self.cold.flight_sent_at = now;
                            self.state = State::ConnectReceived(Box::new(hello));
                        }
                        Err(code) => {
                            write_cleartext_ko(code, 0, &mut self.out);
                            return Err(CloseReason::Local(code));
                        }
                    }
                }
                State::WaitAck(wait) => {
                    self.cold.round_trip = now.since(self.cold.flight_sent_at);
                    self.state = State::WaitChallenge(Box::new(
                        wait.handle_ack(config, now, &header, body)?,
                    ));
                }
                State::WaitChallenge(wait) => {
                    self.state =
                        State::PeerAuthenticated(Box::new(wait.handle_challenge(&header, body)?));
                }
                State::ConnectReceived(_)
                | State::PeerAuthenticated(_)
                | State::Open(_)
                | State::Closed => {
                    return Err(PeerError::BadFrame.into());
                }
            }
        }
    }

    /// Server, after [`LinkStep::Hello`]: sends CONNECT+ACK.
    ///
    /// # Errors
    /// [`PeerError::LowOrderPoint`], and the link is closed.
    pub fn send_connect_ack(&mut self) -> Result<(), PeerError> {
        match core::mem::replace(&mut self.state, State::Closed) {
            State::ConnectReceived(hello) => {
                let wait =
                    hello.send_connect_ack(&self.config, &mut self.cold.random, &mut self.out)?;
                self.state = State::WaitAck(Box::new(wait));
            }
            other => self.state = other,
        }
        Ok(())
    }

    /// Server, after [`LinkStep::PeerAuthenticated`]: sends OK, and the link is open.
    pub fn admit(&mut self, now: Instant) {
        match core::mem::replace(&mut self.state, State::Closed) {
            State::PeerAuthenticated(proved) => {
                let (authenticated, records) = proved.admit(now, &mut self.out);
                self.open(now, authenticated, records);
            }
            other => self.state = other,
        }
    }

    /// Server, after [`LinkStep::Hello`] or [`LinkStep::PeerAuthenticated`]: refuses, in clear or sealed, and the link is closed.
    pub fn refuse(&mut self, now: Instant, code: CloseCode, retry_after: Duration) {
        let seconds = u32::try_from(retry_after.as_secs()).unwrap_or(u32::MAX);
        match core::mem::replace(&mut self.state, State::Closed) {
            State::ConnectReceived(_) => write_cleartext_ko(code, seconds, &mut self.out),
            State::PeerAuthenticated(proved) => proved.refuse(now, code, seconds, &mut self.out),
            other => self.state = other,
        }
    }

    /// Closes the link from this side; an open one tells the peer why.
    pub fn close(&mut self, now: Instant, code: CloseCode, retry_after: Duration) {
        if let State::Open(open) = &mut self.state {
            let seconds = u32::try_from(retry_after.as_secs()).unwrap_or(u32::MAX);
            open.records
                .sealer
                .seal(now, &mut self.out, Plaintext::Close(code, seconds));
        }
        self.state = State::Closed;
    }

    /// Seals a message into the output; false, and nothing happens, when the link is not open or the message is too long.
    #[must_use = "a message that was not taken is lost"]
    pub fn send(&mut self, now: Instant, message: &[u8]) -> bool {
        match &mut self.state {
            State::Open(open) if message.len() <= MAX_MESSAGE_LEN => {
                open.records
                    .sealer
                    .seal_message(now, &mut self.out, message);
                open.keepalive.handle_sent(now);
                true
            }
            _ => false,
        }
    }

    /// Seals any plaintext, its inner kind first, as a hostile peer would; false when the link is not open or it does not fit.
    #[cfg(feature = "sim")]
    pub(crate) fn seal_raw(&mut self, now: Instant, plaintext: &[u8]) -> bool {
        match &mut self.state {
            State::Open(open) if (1..=MAX_PLAINTEXT).contains(&plaintext.len()) => {
                open.records
                    .sealer
                    .seal_with(now, &mut self.out, |out| out.extend_from_slice(plaintext));
                true
            }
            _ => false,
        }
    }

    /// Asks an open link for a sign of life; without one it closes after [`KeepaliveConfig::probe`].
    pub fn probe(&mut self, now: Instant) {
        if let State::Open(open) = &mut self.state
            && open.keepalive.start_probe(now)
        {
            open.send_ping(now, &mut self.cold.random, &mut self.out);
        }
    }

    /// Tells whether silence proves nothing now: the host does not read, or what was sent waits to be written.
    pub fn set_paused(&mut self, now: Instant, paused: bool) {
        if let State::Open(open) = &mut self.state {
            open.keepalive.set_paused(now, paused);
        }
    }

    /// Acts on the time; the reason, said once, when the link is closed by it.
    pub fn handle_timeout(&mut self, now: Instant) -> Option<CloseReason> {
        if self.wake_at().is_none_or(|due| now < due) {
            return None;
        }
        let error = match &mut self.state {
            State::Open(open) => match open.keepalive.handle_timeout(now) {
                Ok(false) => return None,
                Ok(true) => {
                    open.send_ping(now, &mut self.cold.random, &mut self.out);
                    return None;
                }
                Err(error) => error,
            },
            _ => PeerError::HandshakeTimeout,
        };
        self.state = State::Closed;
        Some(error.into())
    }

    /// Takes the sealed bytes that are to be written to the stream; empty when there are none.
    ///
    /// The buffer is used again once the returned handle is dropped.
    #[must_use = "bytes that are not written break the link"]
    pub fn take_output(&mut self) -> Bytes {
        self.out.split().freeze()
    }

    /// Bytes of output that wait to be taken.
    #[must_use]
    pub fn output_len(&self) -> usize {
        self.out.len()
    }

    /// When [`Link::handle_timeout`] must be called at the latest.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        match &self.state {
            State::Closed => None,
            State::Open(open) => open.keepalive.wake_at(),
            State::WaitConnect(_) => Some(self.cold.started_at + self.cold.timeouts.connect),
            _ => Some(self.cold.started_at + self.cold.timeouts.handshake),
        }
    }

    /// Whose end it is.
    pub(crate) fn local_id(&self) -> BotId {
        self.config.id()
    }

    /// The peer, once it proved its key: after [`LinkStep::PeerAuthenticated`] or [`LinkStep::Open`].
    #[must_use]
    pub fn peer(&self) -> Option<&AuthenticatedPeer> {
        match &self.state {
            State::PeerAuthenticated(proved) => Some(&proved.authenticated),
            State::Open(open) => Some(&open.authenticated),
            _ => None,
        }
    }

    /// Whether the peer's string, at [`LinkStep::PeerAuthenticated`], is new among `strings`; remembers it.
    #[must_use]
    pub fn check_challenge(&self, key: &[u8; 32], challenges: &mut ChallengeCache) -> bool {
        match &self.state {
            State::PeerAuthenticated(proved) => challenges.insert(key, &proved.reversed),
            _ => true,
        }
    }

    /// As what the peer knocks, at [`LinkStep::Hello`]; nothing is proved yet.
    #[must_use]
    pub fn claimed_kind(&self) -> Option<LinkKind> {
        match &self.state {
            State::ConnectReceived(hello) => Some(hello.kind),
            _ => None,
        }
    }

    /// How long the peer took to answer in the handshake.
    #[must_use]
    pub const fn round_trip(&self) -> Duration {
        self.cold.round_trip
    }

    /// Whether messages can be sent.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        matches!(self.state, State::Open(_))
    }

    /// Whether the link is closed.
    #[must_use]
    pub const fn is_closed(&self) -> bool {
        matches!(self.state, State::Closed)
    }

    /// Whether the server's end still waits for CONNECT.
    #[must_use]
    pub const fn is_waiting_for_connect(&self) -> bool {
        matches!(self.state, State::WaitConnect(_))
    }

    fn open(&mut self, now: Instant, authenticated: AuthenticatedPeer, records: RecordLayer) {
        let mobile = [&authenticated.params, self.config.params()]
            .iter()
            .any(|params| params.capabilities.contains(Capabilities::MOBILE));
        let timeouts = if mobile {
            self.cold.timeouts.keepalive.for_mobile()
        } else {
            self.cold.timeouts.keepalive
        };
        let keepalive = Keepalive::new(timeouts, authenticated.side, now);
        self.state = State::Open(OpenState {
            authenticated: Box::new(authenticated),
            records,
            keepalive,
        });
    }
}

impl State {
    /// The longest body of this kind that may come now.
    fn max_body(&self, kind: FrameKind) -> Option<usize> {
        let (expected, limit) = match self {
            Self::WaitConnectAck(_) if kind == FrameKind::CleartextKo => {
                (FrameKind::CleartextKo, kind.max_body())
            }
            Self::WaitConnectAck(_) => (FrameKind::ConnectAck, kind.max_body()),
            Self::WaitConnect(_) => (FrameKind::Connect, kind.max_body()),
            Self::WaitAck(_) => (FrameKind::Ack, kind.max_body()),
            Self::WaitVerdict(_) | Self::WaitChallenge(_) => (FrameKind::Record, MAX_FIRST_RECORD),
            Self::Open(_) => (FrameKind::Record, kind.max_body()),
            Self::ConnectReceived(_) | Self::PeerAuthenticated(_) | Self::Closed => return None,
        };
        (kind == expected).then_some(limit)
    }
}

impl OpenState {
    /// Opens a record and acts on it; a message is returned, sharing the reader's memory.
    fn handle_record(
        &mut self,
        now: Instant,
        header: [u8; HEADER_LEN],
        body: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Result<Option<Bytes>, CloseReason> {
        let text = self.records.opener.open(&header, &mut body[..])?;
        let parsed = Plaintext::decode(text)?;
        self.keepalive.handle_received(now);
        match parsed {
            Plaintext::Message(message) => {
                let len = message.len();
                body.truncate(1 + len);
                body.advance(1);
                return Ok(Some(body.split().freeze()));
            }
            Plaintext::Ping(nonce) => {
                let nonce = *nonce;
                self.records.sealer.seal(now, out, Plaintext::Echo(&nonce));
                self.keepalive.handle_sent(now);
            }
            Plaintext::Echo(nonce) => self.keepalive.handle_echo(nonce)?,
            Plaintext::Rekey => self.records.opener.ratchet(),
            Plaintext::Close(code, retry_after_secs) => {
                return Err(CloseReason::Peer {
                    code,
                    retry_after: retry_after(retry_after_secs),
                });
            }
            Plaintext::Challenge(_) | Plaintext::Ok(_) | Plaintext::Ko(..) => {
                return Err(PeerError::BadFrame.into());
            }
        }
        Ok(None)
    }

    fn send_ping(&mut self, now: Instant, random: &mut Random, out: &mut BytesMut) {
        let mut nonce = [0; 16];
        random.fill(&mut nonce);
        self.keepalive.handle_ping_sent(now, nonce);
        self.keepalive.handle_sent(now);
        self.records.sealer.seal(now, out, Plaintext::Ping(&nonce));
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match &self.state {
            State::WaitConnectAck(_) => "WaitAccept",
            State::WaitVerdict(_) => "WaitOk",
            State::WaitConnect(_) => "WaitConnect",
            State::ConnectReceived(_) => "Hello",
            State::WaitAck(_) => "WaitAck",
            State::WaitChallenge(_) => "WaitChallenge",
            State::PeerAuthenticated(_) => "Proved",
            State::Open(_) => "Open",
            State::Closed => "Closed",
        };
        f.debug_struct("Link")
            .field("state", &state)
            .field("peer", &self.peer())
            .finish_non_exhaustive()
    }
}
