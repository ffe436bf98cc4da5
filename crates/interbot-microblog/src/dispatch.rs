//! What others say: requests get their answers, answers go to whoever asked.

use super::*;

/// How long somebody may ask after a `Hello`.
const INBOUND_SESSION_LIFETIME: Duration = Duration::from_secs(3_600);
/// So many new sessions push out those before them: anybody can open one, from any address. Whoever loses its session is told so when it
/// asks, and opens another.
const SESSIONS_PER_GENERATION: usize = 4_096;

/// Who said `Hello`, and when: those of late, and those before them. 1 MB at worst.
#[derive(Debug, Default)]
pub(super) struct InboundSessions([BTreeMap<SocketAddr, Instant>; 2]);

impl InboundSessions {
    fn open(&mut self, now: Instant, address: SocketAddr) {
        let [recent, previous] = &mut self.0;
        if recent.len() >= SESSIONS_PER_GENERATION && !recent.contains_key(&address) {
            *previous = core::mem::take(recent);
        }
        recent.insert(address, now);
    }

    fn is_open(&self, now: Instant, address: &SocketAddr) -> bool {
        self.0
            .iter()
            .find_map(|sessions| sessions.get(address))
            .is_some_and(|opened_at| now < *opened_at + INBOUND_SESSION_LIFETIME)
    }
}

impl Microblog {
    pub(super) fn dispatch_datagram(&mut self, from: SocketAddr, datagram: &BlogDatagram<'_>) {
        let (id, now) = (datagram.id, self.now.instant);
        if datagram.message.kind() >= 128
            && !matches!(datagram.message, BlogMessage::NatTraversalServer(_))
        {
            return self.handle_reply(from, datagram);
        }
        if self.outbox.len() >= MAX_QUEUED_ACTIONS {
            return;
        }
        let has_session = self.sessions.is_open(now, &from);
        // Nodes are sent as fast as a guest asks for them; everything else costs a signature, or answers a stranger.
        let is_exempt = has_session && matches!(datagram.message, BlogMessage::GetDatum(_));
        if !is_exempt && !self.signature_limit.try_consume(now) {
            return;
        }
        let (to, bytes) = match datagram.message {
            BlogMessage::Hello { .. } => {
                self.sessions.open(now, from);
                self.server.handle_hello(now, from);
                // Some programs open the way through a NAT with it.
                self.retransmit_early(from);
                (from, self.hello_reply(id))
            }
            BlogMessage::RootRequest if has_session => (
                from,
                BlogMessage::Root(self.own_tree.root()).encode(id, Some(&self.key)),
            ),
            BlogMessage::GetDatum(hash) if has_session => match self.own_tree.get(&hash) {
                Some(value) => (from, BlogMessage::Datum { hash, value }.encode(id, None)),
                None => (from, BlogMessage::NoDatum(hash).encode(id, None)),
            },
            // Anybody else could have this peer write to whom it likes.
            BlogMessage::NatTraversalServer(to) if self.server.has_address(&from) => {
                (to, self.hello_reply(0))
            }
            BlogMessage::RootRequest | BlogMessage::GetDatum(_) => (
                from,
                BlogMessage::Error(b"no session is open, or its hour is over: say Hello first")
                    .encode(id, None),
            ),
            _ => (
                from,
                BlogMessage::Error(b"this peer knows no such request").encode(id, None),
            ),
        };
        self.outbox.push_back(BlogAction::Send { to, bytes });
    }

    fn handle_reply(&mut self, from: SocketAddr, datagram: &BlogDatagram<'_>) {
        let Some(pending) = self.requests.get(datagram.id, from) else {
            if let BlogMessage::HelloReply { name, .. } = datagram.message {
                self.retransmit_early(from);
                self.handle_unsolicited_hello_reply(from, name, datagram);
            }
            return;
        };
        let (destination, kind) = (pending.destination.clone(), pending.kind);
        let is_valid_reply = match (kind, datagram.message) {
            (RequestKind::Hello, BlogMessage::HelloReply { .. })
            | (RequestKind::Root, BlogMessage::Root(_)) => {
                self.authenticate(&destination, datagram)
            }
            (
                RequestKind::Datum(hash),
                BlogMessage::Datum {
                    hash: declared,
                    value,
                },
            ) => declared == hash && BlogHash::of(value) == hash,
            (RequestKind::Datum(hash), BlogMessage::NoDatum(declared)) => declared == hash,
            (RequestKind::Root | RequestKind::Datum(_), BlogMessage::Error(_)) => true,
            _ => false,
        };
        if !is_valid_reply {
            return;
        }
        self.requests.remove(datagram.id);
        match destination {
            Destination::Server => self.server.handle_hello_reply(self.now.instant, from),
            Destination::Peer(name) => self.handle_peer_reply(&name, from, kind, datagram.message),
        }
    }

    /// Whether an answer may be theirs. Whoever has no key signs nothing.
    fn authenticate(&mut self, destination: &Destination, datagram: &BlogDatagram<'_>) -> bool {
        let key = match destination {
            Destination::Server => self.server.key(),
            Destination::Peer(name) => self.followed.get(name).and_then(FollowedPeer::key),
        };
        let is_signed = datagram.is_signed();
        let is_trusted = key.is_none_or(|key| {
            datagram.is_signed_by(key) || !is_signed && self.config.accepts_unsigned
        });
        if let (Destination::Peer(name), false, false) = (destination, is_trusted, is_signed) {
            self.set_peer_state(name, BlogPeerState::Unsigned);
        }
        is_trusted
    }

    /// Sends this address again what it did not answer: it just showed that the way is open.
    fn retransmit_early(&mut self, address: SocketAddr) {
        if let Some(pending) = self.requests.take_early_retransmission(address) {
            self.outbox.push_back(BlogAction::Send {
                to: address,
                bytes: pending.bytes.clone(),
            });
        }
    }

    fn hello_reply(&self, id: u32) -> Bytes {
        BlogMessage::HelloReply {
            flags: 0,
            name: self.config.name.as_str().as_bytes(),
        }
        .encode(id, Some(&self.key))
    }
}
