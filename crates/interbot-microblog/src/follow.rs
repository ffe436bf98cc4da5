//! Following others: where they are, whether their tree changed, and what is new in it.

use super::http::read_peer;
use super::reader::{TreeReader, Visited};
use super::*;

/// How long others are trusted to remember a `Hello`: five minutes less than they should.
const SESSION: Duration = Duration::from_secs(55 * 60);
/// Most requests under way to one peer. It has room for them: 36 kB of answers.
const MAX_WINDOW: usize = 32;
/// Most addresses at which one peer is greeted at once: those that the server lists, and those from which it showed itself.
const MAX_GREETED: usize = 16;
/// Whoever is not there is looked for again after ever more time, since it may just be starting.
pub(super) const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// But at least so often, or as often as news are asked for.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(60);
/// How long the host may take to ask the server.
pub(super) const RESPONSE_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Followed {
    key: Option<BlogPublicKey>,
    /// Where it answered, and until when it knows this peer.
    session: Option<(SocketAddr, Instant)>,
    reader: TreeReader,
    /// What the host was told.
    state: Option<BlogPeerState>,
    /// When to begin again; nothing while requests are under way.
    due: Option<Instant>,
    under_way: usize,
    /// How many may be: one more for each answer, half as many for each that is late.
    window: usize,
    /// How often it could not be reached since it last was.
    failures: u32,
    /// Whether it had no answer for one of its nodes: its tree changed.
    is_torn: bool,
    /// Whether a node came since the root did. Else it does not help to ask for the root again.
    has_news: bool,
}

impl Followed {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            key: None,
            session: None,
            reader: TreeReader::default(),
            state: None,
            due: Some(now),
            under_way: 0,
            window: MAX_WINDOW / 4,
            failures: 0,
            is_torn: false,
            has_news: false,
        }
    }

    pub(super) fn restore(&mut self, record: &[u8]) {
        self.reader.restore(record);
    }

    pub(super) fn hurry(&mut self, now: Instant) {
        if self.under_way == 0 {
            self.due = Some(now);
        }
    }

    pub(super) const fn key(&self) -> Option<&BlogPublicKey> {
        self.key.as_ref()
    }

    pub(super) const fn due(&self) -> Option<Instant> {
        self.due
    }
}

impl Microblog {
    /// Asks those for news whose turn it is.
    pub(super) fn visit_followed(&mut self) {
        let now = self.now.instant;
        while let Some((name, followed)) = self
            .followed
            .iter_mut()
            .find(|(_, it)| it.due.is_some_and(|at| at <= now))
        {
            let name = name.clone();
            followed.session = followed.session.filter(|(_, until)| now < *until);
            if let Some((at, _)) = followed.session {
                self.ask_followed(&name, at, Asked::Root);
            } else {
                followed.due = Some(now + RESPONSE_WAIT);
                self.outbox
                    .push_back(BlogAction::Request(BlogRequest::Peer(name)));
            }
        }
    }

    /// Takes what the server says of a peer, and tries all its addresses.
    pub(super) fn take_listed(&mut self, name: &BlogName, response: Option<(u16, &[u8])>) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        if followed.under_way > 0 || followed.session.is_some() {
            return;
        }
        let listed = response
            .filter(|(status, _)| *status == 200)
            .and_then(|(_, body)| read_peer(body));
        let Some(listed) = listed else {
            return self.rest(name, BlogPeerState::Unlisted);
        };
        followed.key = listed.key;
        for address in listed.addresses {
            self.ask_followed(name, address, Asked::Hello);
        }
    }

    fn ask_followed(&mut self, name: &BlogName, to: SocketAddr, asked: Asked) {
        if let Some(followed) = self.followed.get_mut(name) {
            (followed.due, followed.under_way) = (None, followed.under_way + 1);
            self.ask(to, Whom::Peer(name.clone()), asked);
        }
    }

    /// Takes an answer that was checked.
    pub(super) fn go_on(
        &mut self,
        name: &BlogName,
        from: SocketAddr,
        asked: Asked,
        message: BlogMessage<'_>,
    ) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        followed.under_way -= 1;
        followed.window = (followed.window + 1).min(MAX_WINDOW);
        match (asked, message) {
            (Asked::Hello, _) => {
                // Its other addresses are not needed.
                self.leave(name);
                if let Some(followed) = self.followed.get_mut(name) {
                    followed.session = Some((from, self.now.instant + SESSION));
                }
                self.ask_followed(name, from, Asked::Root);
            }
            (_, BlogMessage::Root(root)) => {
                (followed.failures, followed.is_torn, followed.has_news) = (0, false, false);
                let is_known = followed.reader.has_read(&root);
                followed.reader.start(root);
                if !is_known {
                    self.tell_state(name, BlogPeerState::Reading);
                }
                self.read_on(name);
            }
            (Asked::Datum(hash), BlogMessage::Datum { value, .. }) => {
                followed.reader.take(hash, value);
                followed.has_news = true;
                self.read_on(name);
            }
            (Asked::Datum(hash), BlogMessage::NoDatum(_)) => {
                followed.reader.give_up(&hash);
                followed.is_torn = true;
                self.read_on(name);
            }
            // It forgot this peer, mostly since it was started anew.
            _ => {
                let is_first = asked == Asked::Root && followed.failures == 0;
                self.leave(name);
                match self.followed.get_mut(name) {
                    Some(followed) if is_first => {
                        (followed.failures, followed.due) = (1, Some(self.now.instant))
                    }
                    _ => self.rest(name, BlogPeerState::Silent),
                }
            }
        }
    }

    /// Hands over what was read, and asks for more.
    fn read_on(&mut self, name: &BlogName) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        loop {
            match followed.reader.next() {
                Ok(Some((passed, record))) => {
                    self.outbox.push_back(BlogAction::Keep {
                        peer: name.clone(),
                        record,
                    });
                    if let Visited::Post(hash, post) = passed {
                        let event = BlogEvent::Post {
                            peer: name.clone(),
                            hash,
                            post,
                        };
                        self.outbox.push_back(BlogAction::Notify(event));
                    }
                }
                Ok(None) => break,
                Err(_) => {
                    self.leave(name);
                    return self.tell_state(name, BlogPeerState::TooLarge);
                }
            }
        }
        let Some((at, _)) = followed.session else {
            return;
        };
        if followed.reader.is_done() {
            self.rest(name, BlogPeerState::Read);
        } else if followed.is_torn {
            // What is under way may still come, and is kept.
            match (followed.under_way, followed.has_news) {
                (0, true) => self.ask_followed(name, at, Asked::Root),
                (0, false) => self.rest(name, BlogPeerState::Reading),
                _ => {}
            }
        } else if followed.under_way <= followed.window / 2 {
            for hash in followed.reader.wanted(followed.window - followed.under_way) {
                self.ask_followed(name, at, Asked::Datum(hash));
            }
        }
    }

    /// A request was sent again. What begins a talk may not have come through a NAT: the server tells the other side to open it.
    pub(super) fn note_loss(&mut self, to: SocketAddr, whom: &Whom, asked: Asked) {
        let Whom::Peer(name) = whom else { return };
        if let Some(followed) = self.followed.get_mut(name) {
            followed.window = (followed.window / 2).max(1);
        }
        if let (Asked::Hello | Asked::Root, Some(server)) = (asked, self.server.address()) {
            let bytes = BlogMessage::NatTraversalClient(to).encode(0, Some(&self.key));
            self.outbox
                .push_back(BlogAction::Send { to: server, bytes });
        }
    }

    /// Somebody said `HelloReply` unasked. Some routers give a peer another port for each address that it writes to: the listed one leads
    /// nowhere then, and this one to the peer.
    pub(super) fn note_port(&mut self, from: SocketAddr, name: &[u8], datagram: &BlogDatagram<'_>) {
        let peer = self
            .followed
            .iter()
            .find(|(peer, _)| peer.as_str().as_bytes() == name);
        let Some((
            peer,
            Followed {
                key: Some(key),
                session: None,
                under_way: 1..MAX_GREETED,
                ..
            },
        )) = peer
        else {
            return;
        };
        let is_new = !self.requests.is_greeting(from) && self.signatures.try_take(self.now.instant);
        if is_new && datagram.is_signed_by(key) {
            self.ask_followed(&peer.clone(), from, Asked::Hello);
        }
    }

    /// A request was never answered.
    pub(super) fn note_silence(&mut self, name: &BlogName, asked: Asked) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        followed.under_way -= 1;
        if let Asked::Datum(hash) = asked {
            followed.reader.give_up(&hash);
        }
        // Its other addresses may be better.
        if asked != Asked::Hello || followed.under_way == 0 {
            let is_unsigned = followed.state == Some(BlogPeerState::Unsigned);
            self.leave(name);
            self.rest(
                name,
                if is_unsigned {
                    BlogPeerState::Unsigned
                } else {
                    BlogPeerState::Silent
                },
            );
        }
    }

    /// Ends the session and all requests of it.
    fn leave(&mut self, name: &BlogName) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        for pending in self.requests.cancel(&Whom::Peer(name.clone())) {
            if let Asked::Datum(hash) = pending.asked {
                followed.reader.give_up(&hash);
            }
        }
        (followed.session, followed.under_way, followed.due) = (None, 0, None);
    }

    /// Leaves a peer alone for a while.
    fn rest(&mut self, name: &BlogName, state: BlogPeerState) {
        let (now, every) = (
            self.now.instant,
            self.config.every.max(Duration::from_secs(1)),
        );
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        let mut pause = every;
        if followed.session.is_none() {
            pause = backoff::wait(
                FIRST_PAUSE.min(every),
                MAX_PAUSE.max(every),
                followed.failures,
                &mut self.random,
            );
            followed.failures += 1;
        }
        followed.due = Some(now + pause);
        self.tell_state(name, state);
    }

    pub(super) fn tell_state(&mut self, name: &BlogName, state: BlogPeerState) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        if followed.state != Some(state) {
            followed.state = Some(state);
            self.notify(BlogEvent::Peer {
                peer: name.clone(),
                state,
            });
        }
    }
}
