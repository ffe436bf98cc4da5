//! The bounds on what strangers can make a bot store and send (section 11.1 of the specification).
//!
//! Anybody can become a member or a controller, and the relay is untrusted, so all peers here are
//! strangers. They fill the tables of one bot with valid messages of the largest size.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::internal::crypto::sha256;
use interbot::internal::protocol::broadcast::{MessageId, PlumtreeMessage};
use interbot::internal::wire::CborWriter;
use interbot::{BotId, CommunityId, Instant, LinkId, Now, UnixMillis};

use super::SECOND;
use super::hostile::{outsider, outsider_identity};
use crate::directory::{SignedDirectory, signing_input, vote_bytes};
use crate::joining::arrival_bytes;
use crate::links::LinkPurpose;
use crate::message::{Applicant, ClusterMessage as M, KeyLookup, MAX_SEALED_LEN, SEALED_INFO};
use crate::texts::Segment;
use crate::{
    Cluster, ClusterAction, ClusterConfig, ClusterId, ClusterMember, Directory, DirectoryVersion,
    Incoming, MAX_CLUSTER_SIZE, MAX_NAME_LEN, MAX_TEXT_LEN, Term,
};

const GRAFT: u64 = 60;
const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const CLUSTER: ClusterId = ClusterId([1; 16]);
const NONCE: [u8; 16] = [2; 16];
/// The credentials of a controller.
const PORT: [u8; 2] = [0, 1];

// Each bot has a number, from which its key and its address derive.
const VICTIM: u32 = 0;
/// The member that is the controller whenever the victim is not.
const RIVAL: u32 = 1;
const RELAY: u32 = 100;

fn network() -> CommunityId {
    CommunityId::from_name("test")
}

fn key(bot: u32) -> BotId {
    outsider(bot).0
}

fn entry(bot: u32) -> ClusterMember {
    let (key, ip) = outsider(bot);
    ClusterMember {
        key,
        address: SocketAddr::new(ip, 1),
        name: "x".repeat(MAX_NAME_LEN),
    }
}

fn sign(bot: u32, label: &str, bytes: &[u8]) -> [u8; 64] {
    let signer = RustCrypto.signer(outsider_identity(bot).seed());
    signer.sign(&signing_input(label, &network(), bytes))
}

fn version(term: u64, index: u32) -> DirectoryVersion {
    let term = Term(term);
    DirectoryVersion { term, index }
}

fn vote(voter: u32, term: Term, candidate: u32) -> [u8; 64] {
    sign(voter, "vote", &vote_bytes(&CLUSTER, term, &key(candidate)))
}

/// Returns a directory of the victim, its rival and `others`, with the votes of them all.
fn directory(controller: u32, version: DirectoryVersion, others: Range<u32>) -> SignedDirectory {
    let members = [VICTIM, RIVAL].into_iter().chain(others);
    let backup = if controller == VICTIM { RIVAL } else { VICTIM };
    let directory = Directory {
        cluster: CLUSTER,
        version,
        controller: key(controller),
        backup: Some(key(backup)),
        members: members.clone().map(entry).collect(),
    };
    let votes = members.map(|voter| (key(voter), vote(voter, version.term, controller)));
    SignedDirectory::new(directory, votes.collect(), |bytes| {
        sign(controller, "directory", bytes)
    })
}

fn applicant(bot: u32) -> Applicant {
    Applicant {
        member: entry(bot),
        nonce: NONCE,
    }
}

fn arrival(bot: u32, controller: u32) -> [u8; 64] {
    let bytes = arrival_bytes(&NONCE, &key(controller), &key(bot));
    sign(bot, "arrival", &bytes)
}

fn join() -> M {
    M::Join {
        port: u16::MAX,
        name: entry(0).name,
        nonce: NONCE,
    }
}

fn referral(applicant: u32) -> M {
    M::Referral {
        applicant: entry(applicant),
        controller: key(RIVAL),
        entry_points: (1..4).map(entry).collect(),
    }
}

fn controllers(first: u32) -> M {
    M::Controllers((first..first + 8).map(entry).collect())
}

fn ack(version: DirectoryVersion, round: u32) -> M {
    let digest = [0; 8];
    M::Ack {
        version,
        digest,
        round,
    }
}

/// Returns a lookup of the victim's key.
fn lookup(requester: u32) -> KeyLookup {
    let ClusterMember { key, address, .. } = entry(requester);
    let handle = entry(VICTIM).handle();
    let mut lookup = KeyLookup::new(key, address, NONCE, &handle).expect("the handle is valid");
    lookup.signature = sign(requester, "lookup", &lookup.to_bytes());
    lookup
}

fn poll(requester: u32) -> M {
    let lookup = lookup(requester);
    let signature = sign(RIVAL, "poll", &lookup.poll_bytes());
    M::Poll(lookup, signature)
}

fn ballot() -> M {
    M::Ballot {
        cluster: CLUSTER,
        members: 64,
        key: key(RIVAL),
    }
}

/// Returns a unique SEALED, whose box has `len` bytes.
fn sealed(to: BotId, number: u32, len: usize) -> M {
    let mut sealed = number.to_be_bytes().to_vec();
    sealed.resize(len, 0);
    let sealed = sealed.into();
    M::Sealed { to, sealed }
}

/// Returns a SEALED that the victim can decrypt, and that `sender` has signed.
fn sealed_by(sender: u32) -> M {
    let to = key(VICTIM);
    let text = [&key(sender).as_bytes()[..], &[0; MAX_TEXT_LEN]].concat();
    let signature = sign(sender, "sealed", &[to.as_bytes(), &text[..]].concat());
    let signed = [&text[..], &signature].concat();

    let sealed = RustCrypto.hpke_seal(to.as_bytes(), SEALED_INFO, &signed, &[4; 32]);
    let sealed = sealed.expect("the victim's key is valid").into();
    M::Sealed { to, sealed }
}

/// Returns an IHAVE for 64 broadcasts that do not exist.
fn invented_ids(batch: u32) -> Bytes {
    let ids = (0..64).map(|index| {
        let mut signature = [index; 64];
        signature[..4].copy_from_slice(&batch.to_be_bytes());
        MessageId::from_signature(&signature)
    });
    let mut bytes = BytesMut::new();
    PlumtreeMessage::IHave { ids: ids.collect() }.encode(&mut bytes);
    bytes.freeze()
}

fn graft(broadcast: &[u8]) -> Bytes {
    let id = &sha256(&[broadcast])[..MessageId::LEN];
    let mut bytes = BytesMut::new();
    CborWriter(&mut bytes)
        .array(3)
        .uint(GRAFT)
        .uint(0)
        .bytes(id);
    bytes.freeze()
}

/// A state machine with a host that checks its messages, and whose dials hang.
struct Victim {
    cluster: Cluster,
    now: Now,
    sent_bytes: u64,
}

impl Victim {
    /// Creates a member of `directory`, or else the relay.
    fn new(directory: Option<SignedDirectory>) -> Self {
        let relay = directory
            .is_some()
            .then(|| (key(RELAY), entry(RELAY).address));
        let mut config = ClusterConfig::new(network(), relay, "victim", 1);
        config.max_members = MAX_CLUSTER_SIZE;
        let now = Now {
            instant: Instant::ZERO,
            wall: UnixMillis(0),
        };
        let identity = outsider_identity(VICTIM);
        let mut cluster = Cluster::new(config, Arc::new(RustCrypto), &identity, [3; 32], now, []);
        if let Some(signed) = directory {
            let is_controller = signed.directory.controller == key(VICTIM);
            cluster.enter_cluster(signed, is_controller);
        }

        let mut victim = Self {
            cluster,
            now,
            sent_bytes: 0,
        };
        victim.wait(Duration::ZERO);
        victim
    }

    /// Executes the pending actions, and asserts that the bot would accept what it sends.
    fn drain(&mut self) {
        while let Some(action) = self.cluster.poll() {
            match action {
                ClusterAction::Send { bytes, .. } => {
                    let is_valid =
                        M::decode(&bytes).is_ok() || PlumtreeMessage::decode(&bytes).is_ok();
                    assert!(is_valid, "the decoder refuses {:x?}", &bytes[..3]);
                    assert!(bytes.len() as u64 <= 12 * KIB);
                    self.sent_bytes += bytes.len() as u64;
                }
                ClusterAction::Persist { write, .. } => {
                    self.cluster.handle_persisted(self.now, write)
                }
                _ => {}
            }
        }
    }

    fn wait(&mut self, duration: Duration) {
        self.now.instant = self.now.instant + duration;
        self.cluster.handle_timeout(self.now);
        self.drain();
    }

    fn connect(&mut self, bot: u32, credentials: &[u8]) -> LinkId {
        let (key, ip) = outsider(bot);
        let incoming = Incoming {
            key,
            ip,
            credentials: Bytes::copy_from_slice(credentials),
            round_trip: SECOND,
        };
        let link = self.cluster.handle_incoming(self.now, &incoming);
        self.drain();
        link.expect("the link is accepted")
    }

    /// Lets the dial to the relay succeed.
    fn reach_relay(&mut self) -> LinkId {
        let mut links = self.cluster.links.iter();
        let dial = links.find(|(_, link_state)| link_state.purpose == LinkPurpose::Relay);
        let (&link, _) = dial.expect("the relay is being dialled");
        self.cluster.handle_link_up(self.now, link, SECOND);
        link
    }

    fn receive(&mut self, link: LinkId, message: &M) {
        self.receive_bytes(link, &message.encode());
    }

    fn receive_bytes(&mut self, link: LinkId, bytes: &Bytes) {
        assert_eq!(self.cluster.handle_message(self.now, link, bytes), Ok(()));
        self.drain();
    }

    /// Lets `members` connect, and grant the first lease of the victim's term.
    fn get_lease(&mut self, members: Range<u32>, stored: DirectoryVersion) {
        for member in members {
            let link = self.connect(member, &[]);
            self.receive(link, &ack(stored, 1));
        }
        assert!(self.cluster.can_act(self.now));
    }

    /// Sends each kind of message on the oldest open link of each purpose, and lets all expire.
    fn receive_every_message(&mut self) {
        let current = self.cluster.directory().map(|directory| directory.version);
        let current = current.unwrap_or_default();
        let term = Term(current.term.0 + 1);
        let [first, second] = [2..64, 3..65].map(|others| directory(RIVAL, current, others));
        let messages = [
            join(),
            M::Availability(applicant(70)),
            referral(VICTIM),
            M::Expect(applicant(70)),
            M::JoinStatus {
                applicant: key(70),
                controller: key(VICTIM),
                signature: Some(arrival(70, VICTIM)),
            },
            M::Renew {
                version: DirectoryVersion::default(),
                round: u32::MAX,
            },
            ack(DirectoryVersion::default(), u32::MAX),
            controllers(200),
            sealed(key(VICTIM), 0, MAX_SEALED_LEN),
            M::Lookup(lookup(RIVAL)),
            poll(RIVAL),
            ballot(),
            M::Text(Segment {
                acknowledged: u32::MAX,
                number: u32::MAX,
                text: vec![0; MAX_TEXT_LEN].into(),
            }),
            M::Equivocation([first.clone(), second].into()),
            M::Directory(first.into()),
            M::RequestVote {
                term,
                version: current,
            },
            M::StaleTerm { term },
            M::Vote {
                term,
                signature: vote(RIVAL, term, VICTIM),
            },
        ];

        use LinkPurpose::{Applicant, Controller, JoinRequest, Member, Relay, Voter};
        for message in messages {
            for purpose in [JoinRequest, Applicant, Relay, Controller, Member, Voter] {
                if let Some(&(link, _)) = self.cluster.links_of(purpose).first() {
                    // The link is kept even after a violation, which only helps the stranger.
                    _ = self
                        .cluster
                        .handle_message(self.now, link, &message.encode());
                    self.drain();
                }
            }
        }

        for seconds in [1, 2, 15, 60] {
            self.wait(seconds * SECOND);
        }
    }
}

/// Asserts that the heap grows by at most `limit` bytes while `attack` runs.
fn assert_memory(limit: u64, attack: fn()) {
    let peak = allocation_counter::measure(attack).bytes_max;
    assert!(peak <= limit, "{peak} bytes exceed the limit of {limit}");
}

#[test]
fn relay_with_full_tables_stays_within_its_bounds() {
    const CONTROLLERS: u32 = 1_024;
    assert_memory(MIB + KIB * u64::from(CONTROLLERS), || {
        let mut relay = Victim::new(None);
        let links: Vec<_> = (1..=CONTROLLERS)
            .map(|bot| relay.connect(bot, &PORT))
            .collect();

        // One controller responds as often as there are controllers, which must end no request.
        for bot in 2_000..2_512 {
            let link = relay.connect(bot, &[]);
            relay.receive(link, &join());
            relay.receive(links[0], &referral(bot));
        }
        let repeated = referral(2_511);
        for _ in 0..CONTROLLERS {
            relay.receive(links[0], &repeated);
        }
        assert_eq!(relay.cluster.pending_joins.len(), 512);

        relay.receive_every_message();
    });
}

#[test]
fn member_with_full_tables_stays_within_its_bounds() {
    assert_memory(MIB / 2, || {
        let mut member = Victim::new(Some(directory(RIVAL, version(1, 0), 2..64)));
        let controller = member.connect(RIVAL, &[]);

        // Strangers call twice as fast as the member reports them, for just under a minute.
        for bot in 200..319 {
            member.receive(controller, &sealed_by(bot));
            let renew = M::Renew {
                version: version(1, 0),
                round: bot,
            };
            member.receive(controller, &renew);
            member.wait(SECOND / 2);
        }
        assert_eq!(member.cluster.unknown_senders.len(), 10 + 59);

        // The controller replaces the other members, again and again.
        for round in 1..64 {
            let first = 1_000 + 62 * round;
            let next = directory(RIVAL, version(1, 124 * round), first..first + 62);
            member.receive(controller, &M::Directory(next.into()));
        }
        for bot in 1_000 + 62 * 63..1_000 + 62 * 64 {
            member.connect(bot, &[]);
        }

        for bot in 200..400 {
            member.receive(controller, &M::Expect(applicant(bot)));
            member.connect(bot, &arrival(bot, RIVAL));
            member.receive(controller, &controllers(8 * bot));
            member.receive(controller, &poll(bot));
        }
        // Members, applicants, and the dials to the requesters of lookups.
        assert_eq!(member.cluster.links.len(), 63 + 64 + 16);

        member.sent_bytes = 0;
        for _ in 0..100 {
            member.receive(controller, &ack(version(1, 0), 0));
        }
        assert!(member.sent_bytes <= 30 * 12 * KIB);

        // The member looks a key up. Half of the voters vote, and the others stay connected.
        let handle = entry(RIVAL).handle();
        assert_eq!(member.cluster.look_up_key(member.now, &handle), Ok(()));
        let pending = member.cluster.lookup.as_ref();
        let password = pending.expect("the lookup has started").password;
        for bot in 400..912 {
            let link = member.connect(bot, &password);
            if bot < 656 {
                member.receive(link, &ballot());
            }
        }

        member.receive_every_message();
    });
}

#[test]
fn controller_with_full_tables_stays_within_its_bounds() {
    assert_memory(20 * MIB, || {
        let mut controller = Victim::new(Some(directory(VICTIM, version(1, 0), 2..63)));
        controller.get_lease(RIVAL..63, version(1, 0));
        let links: Vec<_> = (200..216)
            .map(|bot| controller.connect(bot, &PORT))
            .collect();

        // Short broadcasts fill the cache's entries, and long ones its bytes.
        let member = key(RIVAL);
        for (number, link) in (0..17_408).zip(links.iter().cycle()) {
            let len = if number < 16_384 { 48 } else { MAX_SEALED_LEN };
            controller.receive(*link, &sealed(member, number, len));
        }

        // Each link announces as many broadcasts as a cache holds, and goes on until they expire.
        let mut batches = 0..;
        for count in [256, 4, 4, 4, 4, 4] {
            for link in &links {
                for batch in batches.by_ref().take(count) {
                    controller.receive_bytes(*link, &invented_ids(batch));
                }
            }
            controller.wait(SECOND);
        }

        // A new link gets a cached broadcast only once, however often it asks.
        let cluster = &mut controller.cluster;
        cluster.handle_link_down(controller.now, links[15], None);
        let link = controller.connect(216, &PORT);
        let newest = sealed(member, 17_407, MAX_SEALED_LEN).encode();
        controller.sent_bytes = 0;
        for _ in 0..10 {
            controller.receive_bytes(link, &graft(&newest));
        }
        assert_eq!(controller.sent_bytes, newest.len() as u64);

        let relay = controller.reach_relay();
        for bot in 300..500 {
            controller.receive(relay, &M::Availability(applicant(bot)));
            controller.receive(relay, &controllers(8 * bot));
            controller.receive(links[0], &M::Lookup(lookup(bot)));
        }
        // Members, the relay, inbound controllers, and the dials to controllers and requesters.
        assert!(controller.cluster.links.len() <= 62 + 1 + 16 + 64 + 16);

        controller.receive_every_message();
    });
}

#[test]
fn controller_signs_at_most_64_members_and_64_votes() {
    // An applicant arrives for the last place, but the members hold its admission back.
    let mut victim = Victim::new(Some(directory(VICTIM, version(1, 0), 2..63)));
    victim.get_lease(RIVAL..63, DirectoryVersion::default());
    let relay = victim.reach_relay();
    victim.receive(relay, &M::Availability(applicant(200)));
    victim.connect(200, &arrival(200, VICTIM));

    // They elect the rival, which fills the cluster and falls silent.
    let rival = victim.connect(RIVAL, &[]);
    let full = directory(RIVAL, version(2, 0), 2..64);
    victim.receive(rival, &M::Directory(full.into()));
    victim.wait(31 * SECOND);

    // The rival replaces the victim's voters twice, just before they become a majority.
    let term = Term(3);
    for (first, voters) in [(1_000, 31), (2_000, 31), (3_000, 32)] {
        let next = directory(RIVAL, version(2, first), first..first + 62);
        victim.receive(rival, &M::Directory(next.into()));
        for voter in first..first + voters {
            let link = victim.connect(voter, &[]);
            let signature = vote(voter, term, VICTIM);
            victim.receive(link, &M::Vote { term, signature });
        }
    }
    victim.get_lease(3_000..3_062, version(3, 0));

    let membership = victim.cluster.membership.expect("the bot is in a cluster");
    assert_eq!(membership.arrivals.len(), 1);
    assert_eq!(membership.signed.directory.members.len(), 64);
    // Only the last 32 voters and the victim itself are still members.
    assert_eq!(membership.signed.votes.len(), 32 + 1);
}
