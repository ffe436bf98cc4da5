//! The names that the rendezvous server stores.

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);
const PEER: &str = "192.0.2.2:4000";

/// A server with its clock and its storage.
struct Host {
    server: Rendezvous,
    now: Instant,
    stored: Vec<u8>,
    appends: usize,
}

impl Host {
    fn start(stored: &[u8]) -> Result<Self, StoredNamesError> {
        let now = Instant::ZERO;
        let mut host = Self {
            server: Rendezvous::new(key(1), [1; 32], address("192.0.2.1:1194"), stored, now)?,
            now,
            stored: stored.to_vec(),
            appends: 0,
        };
        host.drain();
        Ok(host)
    }

    /// Returns a server that has listed these peers, each with `key(2)`.
    fn with_peers(peers: &[&str]) -> Self {
        let mut host = Self::start(b"").unwrap();
        for peer in peers {
            assert_eq!(host.register(peer, 2), 204);
            host.greet(peer, 2);
        }
        host
    }

    fn restart(&mut self) {
        *self = Self::start(&self.stored).unwrap();
    }

    /// Performs the storage actions, and returns the datagrams.
    fn drain(&mut self) -> Vec<Bytes> {
        let mut datagrams = Vec::new();
        while let Some(action) = self.server.poll() {
            match action {
                RendezvousAction::Send { bytes, .. } => datagrams.push(bytes),
                RendezvousAction::AppendName(line) => {
                    self.stored.extend(line.bytes());
                    self.appends += 1;
                }
                RendezvousAction::ReplaceNames(text) => self.stored = text.into(),
            }
        }
        datagrams
    }

    fn run_for(&mut self, duration: Duration) {
        self.now = self.now + duration;
        while self.server.wake_at() <= self.now {
            self.server.handle_timeout(self.server.wake_at());
            self.drain();
        }
    }

    fn status(&mut self, request: &BlogRequest) -> u16 {
        let ip = [192, 0, 2, 1].into();
        let path = request.path();
        let body = request.body().unwrap_or_default();
        self.server
            .handle_request(self.now, ip, request.method(), &path, body.as_bytes())
            .0
    }

    fn register(&mut self, peer: &str, key_seed: u8) -> u16 {
        self.status(&BlogRequest::Register {
            name: name(peer),
            key: key(key_seed).public(),
        })
    }

    /// Sends `Hello`, and passes the return-routability check if there is one.
    fn greet(&mut self, peer: &str, key_seed: u8) {
        let key = key(key_seed);
        let name = peer.as_bytes();
        let hello = BlogMessage::Hello { flags: 0, name }.encode(1, Some(&key));
        self.server.handle_datagram(self.now, address(PEER), &hello);

        if let [_, challenge] = &self.drain()[..] {
            let id = BlogDatagram::decode(challenge).unwrap().id;
            let reply = BlogMessage::HelloReply { flags: 0, name }.encode(id, Some(&key));
            self.server.handle_datagram(self.now, address(PEER), &reply);
            self.drain();
        }
    }

    fn stored_lines(&self) -> usize {
        str::from_utf8(&self.stored).unwrap().lines().count()
    }
}

#[test]
fn name_stays_bound_for_thirty_days_across_restarts() {
    for last_seen in [0, 23, 25, 700] {
        let mut host = Host::with_peers(&["ann"]);
        host.run_for(last_seen * HOUR);
        host.greet("ann", 2);

        for _ in 0..3 {
            host.restart();
            host.run_for(10 * 24 * HOUR);
        }
        assert_eq!(host.register("ann", 3), 400, "hour {last_seen}");

        host.run_for(24 * HOUR);
        assert_eq!(host.stored, b"");
        assert_eq!(host.register("ann", 3), 204, "hour {last_seen}");
    }
}

#[test]
fn keepalive_after_server_restart_lists_peer_again() {
    let mut host = Host::with_peers(&["ann"]);
    host.restart();
    host.greet("ann", 2);
    assert_eq!(host.status(&BlogRequest::Peer(name("ann"))), 200);
}

#[test]
fn active_peer_costs_one_append_per_day_and_two_lines() {
    let mut host = Host::with_peers(&["ann"]);
    for _ in 0..20 {
        host.run_for(5 * HOUR);
        host.greet("ann", 2);
        assert!(host.stored_lines() <= 2);
    }
    assert_eq!(host.appends, 5);
}

#[test]
fn unconfirmed_name_is_not_stored() {
    let mut host = Host::with_peers(&[]);
    host.run_for(HOUR - Duration::from_secs(1));
    assert_eq!(host.register("ann", 2), 204);
    host.run_for(Duration::from_secs(1));
    assert_eq!(host.stored, b"");
}

#[test]
fn stored_names_count_towards_the_limit() {
    let stored: String = (0..9_999)
        .map(|number| format!("{{\"name\":\"{number}\",\"seconds_left\":60}}\n"))
        .collect();
    let mut host = Host::start(stored.as_bytes()).unwrap();
    assert_eq!(host.register("ann", 2), 204);
    assert_eq!(host.register("bob", 3), 503);
}

#[test]
fn crash_during_append_loses_no_other_name() {
    let stored = Host::with_peers(&["ann", "bob"]).stored;
    let second_line = stored.len() / 2;
    let mut zeroed = stored.clone();
    zeroed[second_line..][..20].fill(0);

    for torn in [
        &stored[..=second_line],
        &stored[..stored.len() - 2],
        &stored[..stored.len() - 1],
        &zeroed,
    ] {
        let mut host = Host::start(torn).unwrap();
        host.register("cleo", 2);
        host.greet("cleo", 2);

        host.restart();
        assert_eq!(host.register("ann", 3), 400);
        assert_eq!(host.register("cleo", 3), 400);
    }
}

#[test]
fn damaged_line_is_an_error_and_not_a_free_name() {
    let stored = Host::with_peers(&["ann", "bob"]).stored;
    for (line, offset, byte) in [(1, 0, 0), (2, stored.len() / 2, b'x')] {
        let damaged = interbot_testkit::vectors::changed(&stored, offset, byte);
        assert_eq!(Host::start(&damaged).err(), Some(StoredNamesError { line }));
    }
}

#[test]
fn freed_name_is_available_to_another_key() {
    let mut host = Host::with_peers(&["ann", "bob"]);
    assert!(!host.server.free(host.now, &name("cleo")));
    assert!(host.server.free(host.now, &name("bob")));
    host.drain();

    // The new key does not inherit the old one's address.
    assert_eq!(host.register("bob", 3), 204);
    assert_eq!(host.status(&BlogRequest::Peer(name("bob"))), 404);

    host.restart();
    assert_eq!(host.register("ann", 3), 400);
    assert_eq!(host.register("bob", 3), 204);
}
