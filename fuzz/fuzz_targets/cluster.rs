//! Fuzzes a [`Cluster`] as the relay or as a controller, with connections and messages from any
//! number of keys and addresses.
//!
//! Checks that the number of links is bounded, that nothing is sent on a closed link, and that the
//! next deadline is in the future.
//!
//! An input has one byte for the role, followed by steps. Each step has one byte for the operation,
//! one for its argument, one for a length, and then that many bytes.
#![no_main]

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::crypto::RustCrypto;
use interbot::internal::wire::CborWriter;
use interbot::{BotId, CommunityId, Identity, Instant, LinkId, Now, UnixMillis};
use interbot_cluster::{Cluster, ClusterAction, ClusterConfig, Incoming};
use libfuzzer_sys::fuzz_target;

/// Maximum number of links from applicants that the relay accepts in 15 s (G-4).
const MAX_APPLICANTS: usize = 512;
const REFERRAL: u64 = 82;

/// The operations of a step. The corpus depends on these numbers.
mod opcode {
    pub const CONNECT: u8 = 0;
    pub const RECEIVE: u8 = 1;
    pub const RECEIVE_ALIAS: u8 = 2;
    pub const DISCONNECT: u8 = 3;
    pub const FLOOD: u8 = 4;
    pub const WAIT: u8 = 5;
    pub const COUNT: u8 = 6;
}

static KEYS: LazyLock<Vec<BotId>> = LazyLock::new(|| {
    (0..=u8::MAX)
        .map(|seed| Identity::from_seed([seed; 32]).id())
        .collect()
});

struct Harness {
    cluster: Cluster,
    now: Now,
    links: BTreeSet<LinkId>,
    /// The links that were accepted without credentials.
    applicants: BTreeSet<LinkId>,
    floods: u8,
}

impl Harness {
    fn new(is_relay: bool) -> Self {
        let relay = (!is_relay).then(|| (KEYS[1], SocketAddr::from(([192, 0, 2, 1], 7_800))));
        let config = ClusterConfig::new(CommunityId::from_name("test"), relay, "", 7_801);
        let now = Now {
            instant: Instant::ZERO,
            wall: UnixMillis(1_800_000_000_000),
        };
        let identity = Identity::from_seed([0; 32]);
        let cluster = Cluster::new(config, Arc::new(RustCrypto), &identity, [0; 32], now, []);
        let mut harness = Self {
            cluster,
            now,
            links: BTreeSet::new(),
            applicants: BTreeSet::new(),
            floods: 0,
        };
        if !is_relay {
            harness.create_cluster();
        }
        harness
    }

    /// Plays a relay that knows no cluster, so that the bot creates one.
    fn create_cluster(&mut self) {
        self.cluster.join(self.now);
        self.drain();
        let member = [&KEYS[0].as_bytes()[..], &[1; 18], &[0]].concat();
        let mut referral = BytesMut::new();
        let mut writer = CborWriter(&mut referral);
        writer
            .array(4)
            .uint(REFERRAL)
            .bytes(&member)
            .bytes(KEYS[1].as_bytes())
            .bytes(&[]);

        // G-9: the bot asks a second time within 4 s.
        self.step(opcode::RECEIVE, 0, &referral);
        self.step(opcode::WAIT, 16, &[]);
        self.step(opcode::RECEIVE, 0, &referral);
        assert!(self.cluster.directory().is_some(), "no cluster was created");
    }

    fn connect(&mut self, key: BotId, ip: [u8; 4], credentials: &[u8]) {
        let incoming = Incoming {
            key,
            ip: IpAddr::from(ip),
            credentials: Bytes::copy_from_slice(credentials),
            round_trip: Duration::from_millis(50),
        };
        if let Ok(link) = self.cluster.handle_incoming(self.now, &incoming) {
            self.links.insert(link);
            self.applicants
                .extend(credentials.is_empty().then_some(link));
        }
        self.drain();
    }

    fn step(&mut self, op: u8, argument: u8, bytes: &[u8]) {
        let link = self
            .links
            .iter()
            .nth(usize::from(argument) % self.links.len().max(1))
            .copied();

        match (op % opcode::COUNT, link) {
            (opcode::CONNECT, _) => {
                self.connect(KEYS[usize::from(argument)], [198, 51, 100, op], bytes)
            }
            (opcode::RECEIVE | opcode::RECEIVE_ALIAS, Some(link)) => {
                let message = Bytes::copy_from_slice(bytes);
                if self
                    .cluster
                    .handle_message(self.now, link, &message)
                    .is_err()
                {
                    self.drain();
                    self.disconnect(link);
                }
            }
            (opcode::DISCONNECT, Some(link)) => self.disconnect(link),
            (opcode::FLOOD, _) if self.floods < 3 => {
                self.floods += 1;
                for number in 0..=u8::MAX {
                    let mut key = *KEYS[usize::from(number)].as_bytes();
                    key[1] ^= self.floods;
                    self.connect(
                        BotId::from_bytes_unchecked(key),
                        [203, 0, argument, number],
                        &[],
                    );
                }
            }
            // `WAIT` lets time pass, as does an operation that does not apply.
            _ => {
                self.now.instant = self.now.instant + Duration::from_millis(250) * argument.into();
                self.now.wall.0 += 250 * u64::from(argument);
                self.cluster.handle_timeout(self.now);
                self.drain();
                let deadline = self.cluster.wake_at();
                assert!(deadline.is_none_or(|at| at > self.now.instant), "busy loop");
            }
        }
        self.drain();

        let applicants = self.applicants.intersection(&self.links).count();
        assert!(
            applicants <= MAX_APPLICANTS,
            "{applicants} applicants are linked"
        );
    }

    fn disconnect(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.cluster.handle_link_down(self.now, link, None);
    }

    /// Executes the actions. Every dial and every write succeeds at once.
    fn drain(&mut self) {
        while let Some(action) = self.cluster.poll() {
            match action {
                ClusterAction::Send { link, .. } => {
                    assert!(self.links.contains(&link), "message on a closed link");
                }
                ClusterAction::Dial { link, .. } => {
                    self.links.insert(link);
                    self.cluster
                        .handle_link_up(self.now, link, Duration::from_millis(50));
                }
                ClusterAction::Close { link, .. } => drop(self.links.remove(&link)),
                ClusterAction::Persist { write, .. } => {
                    self.cluster.handle_persisted(self.now, write)
                }
                ClusterAction::Notify(_) => {}
            }
        }
    }
}

fuzz_target!(|input: &[u8]| {
    let Some((role, mut input)) = input.split_first() else {
        return;
    };
    let mut harness = Harness::new(role % 2 == 0);
    while let [op, argument, length, rest @ ..] = input {
        let (bytes, rest) = rest.split_at(rest.len().min((*length).into()));
        harness.step(*op, *argument, bytes);
        input = rest;
    }
});
