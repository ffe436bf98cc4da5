//! What others say: requests get their answers, answers go to whoever asked.

use super::*;

/// How long somebody may ask after a `Hello`.
const SESSION: Duration = Duration::from_secs(3_600);
/// So many new sessions push out those before them: anybody can open one, from any address. Whoever loses its session is told so when it
/// asks, and opens another.
const MAX_GUESTS: usize = 4_096;

/// Who said `Hello`, and when: those of late, and those before them. 1 MB at worst.
#[derive(Debug, Default)]
pub(super) struct Guests([BTreeMap<SocketAddr, Instant>; 2]);

impl Guests {
    fn welcome(&mut self, now: Instant, address: SocketAddr) {
        let [recent, former] = &mut self.0;
        if recent.len() >= MAX_GUESTS && !recent.contains_key(&address) {
            *former = core::mem::take(recent);
        }
        recent.insert(address, now);
    }

    fn knows(&self, now: Instant, address: &SocketAddr) -> bool {
        self.0
            .iter()
            .find_map(|guests| guests.get(address))
            .is_some_and(|at| now < *at + SESSION)
    }
}

impl Microblog {
    pub(super) fn take(&mut self, from: SocketAddr, datagram: &BlogDatagram<'_>) {
        let (id, now) = (datagram.id, self.now.instant);
        if datagram.message.kind() >= 128
            && !matches!(datagram.message, BlogMessage::NatTraversalServer(_))
        {
            return self.take_answer(from, datagram);
        }
        if self.outbox.len() >= MAX_WAITING {
            return;
        }
        let is_guest = self.guests.knows(now, &from);
        // Nodes are sent as fast as a guest asks for them; everything else costs a signature, or answers a stranger.
        let is_free = is_guest && matches!(datagram.message, BlogMessage::GetDatum(_));
        if !is_free && !self.signatures.try_take(now) {
            return;
        }
        let (to, bytes) = match datagram.message {
            BlogMessage::Hello { .. } => {
                self.guests.welcome(now, from);
                self.server.note_hello(now, from);
                // Some programs open the way through a NAT with it.
                self.hurry(from);
                (from, self.hello_reply(id))
            }
            BlogMessage::RootRequest if is_guest => (
                from,
                BlogMessage::Root(self.own.root()).encode(id, Some(&self.key)),
            ),
            BlogMessage::GetDatum(hash) if is_guest => match self.own.get(&hash) {
                Some(value) => (from, BlogMessage::Datum { hash, value }.encode(id, None)),
                None => (from, BlogMessage::NoDatum(hash).encode(id, None)),
            },
            // Anybody else could have this peer write to whom it likes.
            BlogMessage::NatTraversalServer(to) if self.server.is_at(&from) => {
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

    fn take_answer(&mut self, from: SocketAddr, datagram: &BlogDatagram<'_>) {
        let Some(pending) = self.requests.get(datagram.id, from) else {
            if let BlogMessage::HelloReply { name, .. } = datagram.message {
                self.hurry(from);
                self.note_port(from, name, datagram);
            }
            return;
        };
        let (whom, asked) = (pending.whom.clone(), pending.asked);
        let is_answer = match (asked, datagram.message) {
            (Asked::Hello, BlogMessage::HelloReply { .. })
            | (Asked::Root, BlogMessage::Root(_)) => self.is_trusted(&whom, datagram),
            (Asked::Datum(hash), BlogMessage::Datum { hash: said, value }) => {
                said == hash && BlogHash::of(value) == hash
            }
            (Asked::Datum(hash), BlogMessage::NoDatum(said)) => said == hash,
            (Asked::Root | Asked::Datum(_), BlogMessage::Error(_)) => true,
            _ => false,
        };
        if !is_answer {
            return;
        }
        self.requests.remove(datagram.id);
        match whom {
            Whom::Server => self.server.note_answer(self.now.instant, from),
            Whom::Peer(name) => self.go_on(&name, from, asked, datagram.message),
        }
    }

    /// Whether an answer may be theirs. Whoever has no key signs nothing.
    fn is_trusted(&mut self, whom: &Whom, datagram: &BlogDatagram<'_>) -> bool {
        let key = match whom {
            Whom::Server => self.server.key(),
            Whom::Peer(name) => self.followed.get(name).and_then(Followed::key),
        };
        let is_signed = datagram.is_signed();
        let is_trusted = key.is_none_or(|key| {
            datagram.is_signed_by(key) || !is_signed && self.config.accepts_unsigned
        });
        if let (Whom::Peer(name), false, false) = (whom, is_trusted, is_signed) {
            self.tell_state(name, BlogPeerState::Unsigned);
        }
        is_trusted
    }

    /// Sends this address again what it did not answer: it just showed that the way is open.
    fn hurry(&mut self, address: SocketAddr) {
        if let Some(pending) = self.requests.hurry(address) {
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
