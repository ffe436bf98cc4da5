//! Fuzzes both ends of a `Link` through the documented API alone, over a stream that delays,
//! splits and corrupts their bytes, and can end at any time.
//!
//! Checks that the received messages are a prefix of the sent ones, that an end closes exactly once
//! after `Disconnected` and never without a cause, and that no deadline has passed after a timeout.
#![no_main]

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use arbitrary::Arbitrary;
use interbot::crypto::InsecureCrypto;
use interbot::link::{
    ChallengeCache, ChannelBinding, CloseCode, Link, LinkAction, LinkConfig, LinkInput,
    MAX_MESSAGE_LEN,
};
use interbot::{BotId, CommunityId, Identity, Instant, Output};
use libfuzzer_sys::fuzz_target;

#[derive(Arbitrary, Clone, Copy, Debug)]
enum Side {
    Client,
    Server,
}

/// What happens next at one end.
#[derive(Arbitrary, Clone, Copy, Debug)]
enum Step {
    /// The end reads up to `len` of the bytes that the other has written.
    Read {
        len: u16,
    },
    Send {
        len: u16,
        byte: u8,
    },
    /// Time passes, and the end's timers fire.
    Wait {
        ms: u16,
    },
    /// The stream changes a byte that the end has yet to read.
    Corrupt {
        offset: u16,
        mask: u8,
    },
    Close,
    Disconnect,
}

struct End {
    link: Link,
    expected_peer: BotId,
    /// The bytes that this end has written, and the other has not read.
    in_flight: Vec<u8>,
    /// The messages that this end has sent, and the other has not received.
    undelivered: VecDeque<Vec<u8>>,
    has_closed: bool,
}

impl End {
    fn new(link: Link, expected_peer: BotId) -> Self {
        Self {
            link,
            expected_peer,
            in_flight: Vec::new(),
            undelivered: VecDeque::new(),
            has_closed: false,
        }
    }

    fn input(&mut self, now: Instant, input: LinkInput<'_>) {
        self.link.handle(now, input).expect("the link was polled");
    }

    /// Executes the actions of this end, and returns its deadline.
    fn drain(&mut self, now: Instant, other: &mut Self) -> Option<Instant> {
        loop {
            let action = match self.link.poll() {
                Output::Do(action) => action,
                Output::Idle { wake_at } => return wake_at,
            };
            assert!(!self.has_closed, "{action:?} after the close");

            match action {
                LinkAction::Send(bytes) => self.in_flight.extend(bytes),
                LinkAction::PeerAuthenticated { .. } => {
                    // A real server has one cache for all its links.
                    let result = self.link.admit(now, &mut ChallengeCache::new());
                    result.expect("the link has asked");
                }
                LinkAction::Open { peer, .. } => assert_eq!(peer, self.expected_peer),
                LinkAction::Message(message) => {
                    assert_eq!(Some(message.to_vec()), other.undelivered.pop_front());
                }
                LinkAction::Closed(_) => self.has_closed = true,
            }
        }
    }
}

struct Connection {
    client: End,
    server: End,
    now: Instant,
    /// `true` once something has happened that may close the link.
    is_disturbed: bool,
}

impl Connection {
    fn new() -> Self {
        let [ann, bob] = [1, 2].map(|seed| Identity::from_seed([seed; 32]));
        let community = CommunityId::from_name("fuzz");
        let config = |bot| LinkConfig::new_with_crypto(Arc::new(InsecureCrypto), bot, community);

        let now = Instant::ZERO;
        let client = Link::dial(config(&ann), now, [3; 32], ChannelBinding::None, bob.id());
        let server = Link::accept(config(&bob), now, [4; 32], ChannelBinding::None);
        let mut client = End::new(client, bob.id());
        let mut server = End::new(server, ann.id());
        client.drain(now, &mut server);

        Self {
            client,
            server,
            now,
            is_disturbed: false,
        }
    }

    fn step(&mut self, side: Side, step: Step) {
        let (end, other) = match side {
            Side::Client => (&mut self.client, &mut self.server),
            Side::Server => (&mut self.server, &mut self.client),
        };
        self.is_disturbed |= !matches!(step, Step::Read { .. } | Step::Send { .. });

        match step {
            Step::Read { len } => {
                let len = other.in_flight.len().min(len.into());
                end.input(self.now, LinkInput::Bytes(&other.in_flight[..len]));
                other.in_flight.drain(..len);
            }
            Step::Send { len, byte } => {
                if end.link.is_open() {
                    let message = vec![byte; MAX_MESSAGE_LEN.min(len.into())];
                    end.link.send(self.now, &message).expect("the message fits");
                    end.undelivered.push_back(message);
                }
            }
            Step::Wait { ms } => {
                self.now = self.now + Duration::from_millis(ms.into());
                end.input(self.now, LinkInput::Timeout);
            }
            Step::Corrupt { offset, mask } => {
                if let Some(byte) = other.in_flight.get_mut(usize::from(offset)) {
                    *byte ^= mask;
                }
            }
            Step::Close => end
                .link
                .close(self.now, CloseCode::GoingAway, Duration::ZERO),
            Step::Disconnect => end.input(self.now, LinkInput::Disconnected),
        }

        let wake_at = end.drain(self.now, other);
        match step {
            Step::Wait { .. } => assert!(wake_at.is_none_or(|at| at > self.now), "busy loop"),
            Step::Close | Step::Disconnect => assert!(end.has_closed && wake_at.is_none()),
            _ => assert!(
                self.is_disturbed || !end.has_closed,
                "closed without a cause"
            ),
        }
    }
}

fuzz_target!(|steps: Vec<(Side, Step)>| {
    let mut connection = Connection::new();
    for (side, step) in steps {
        connection.step(side, step);
    }

    // Without a fault, the link opens and delivers everything.
    if !connection.is_disturbed {
        while !(connection.client.in_flight.is_empty() && connection.server.in_flight.is_empty()) {
            for side in [Side::Server, Side::Client] {
                connection.step(side, Step::Read { len: u16::MAX });
            }
        }
        for end in [&connection.client, &connection.server] {
            assert!(end.link.is_open() && end.undelivered.is_empty());
        }
    }
});
