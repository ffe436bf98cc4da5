//! In-memory handshakes between two bots of one community.

use std::sync::Arc;

use interbot::bytes::Bytes;
use interbot::crypto::CryptoProvider;
use interbot::link::{ChallengeCache, Link, LinkAction, LinkConfig, LinkInput};
use interbot::{ChannelBinding, CommunityId, Identity, Instant, Output};

/// The constant time that all link benchmarks pass as the current time, so that no timeout ever
/// expires.
pub(crate) const NOW: Instant = Instant::ZERO;

/// A benchmark fixture with the state that a client and a server keep from one link handshake to
/// the next.
pub(crate) struct Pair {
    client: Arc<LinkConfig>,
    server: Arc<LinkConfig>,
    server_challenges: ChallengeCache,
    /// The number of handshakes that this benchmark fixture has performed, used to vary the random
    /// seeds.
    links: u64,
}

impl Pair {
    /// Creates the client and the server for handshake benchmarks. They negotiate AES-256-GCM if
    /// `prefer_aes` is set, and ChaCha20-Poly1305 otherwise.
    pub(crate) fn new(crypto: Arc<dyn CryptoProvider>, prefer_aes: bool) -> Self {
        let config = |seed| {
            let identity = Identity::from_seed([seed; 32]);
            let community = CommunityId::from_name("benches");
            let config = LinkConfig::new_with_crypto(crypto.clone(), &identity, community)
                .with_prefer_aes(prefer_aes);
            Arc::new(config)
        };
        Self {
            client: config(1),
            server: config(2),
            server_challenges: ChallengeCache::default(),
            links: 0,
        }
    }

    /// Performs a complete handshake, including the server's check that the client's challenge is
    /// not a replay. Returns the client's and the server's open link.
    pub(crate) fn handshake(&mut self) -> (Link, Link) {
        let [client_seed, server_seed] = self.seeds();
        let mut client = Link::dial(
            self.client.clone(),
            NOW,
            client_seed,
            ChannelBinding::None,
            self.server.id(),
        );
        let mut server = Link::accept(self.server.clone(), NOW, server_seed, ChannelBinding::None);

        let connect = receive(&mut server, &output(&mut client));
        assert!(matches!(connect, LinkAction::ConnectReceived(_)));
        server.send_connect_ack().expect("a client waits");
        let LinkAction::Send(ack) = receive(&mut client, &output(&mut server)) else {
            panic!("the client rejects the server");
        };
        assert_eq!(receive(&mut server, &ack), LinkAction::PeerAuthenticated);
        let challenge = &server.peer().expect("authenticated").challenge;
        let key = self.client.id();
        assert!(
            self.server_challenges.insert(key.as_bytes(), challenge),
            "the challenge string was reused"
        );
        server.admit(NOW).expect("a client waits");
        assert_eq!(receive(&mut client, &output(&mut server)), LinkAction::Open);
        assert_eq!(server.poll(), Output::Do(LinkAction::Open));
        (client, server)
    }

    /// Returns fresh random seeds for the client's and the server's next link.
    fn seeds(&mut self) -> [[u8; 32]; 2] {
        self.links += 1;
        [1, 2].map(|side| {
            let mut seed = [side; 32];
            seed[..8].copy_from_slice(&self.links.to_be_bytes());
            seed
        })
    }
}

/// Returns the bytes that `link` wants to send.
pub(crate) fn output(link: &mut Link) -> Bytes {
    match link.poll() {
        Output::Do(LinkAction::Send(bytes)) => bytes,
        other => panic!("expected bytes to send, got {other:?}"),
    }
}

/// Passes `bytes` to `link`, and returns the first action that results.
pub(crate) fn receive(link: &mut Link, bytes: &[u8]) -> LinkAction {
    link.handle(NOW, LinkInput::Bytes(bytes))
        .expect("the link was polled");
    match link.poll() {
        Output::Do(action) => action,
        Output::Idle { .. } => panic!("the bytes had no effect"),
    }
}
