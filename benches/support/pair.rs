//! Two bots of one community, and links between them in memory.

use interbot::crypto::CryptoProvider;
use interbot::protocol::link::{
    ChallengeCache, HandshakeConfig, Link, LinkKind, LinkStep, LinkTimeouts,
};
use interbot::{ChannelBinding, CommunityId, Identity, Instant};
use std::sync::Arc;

/// The time of everything here: no deadline is ever due.
pub(crate) const NOW: Instant = Instant::ZERO;

/// What two bots keep from one link to the next.
pub(crate) struct Pair {
    client: Arc<HandshakeConfig>,
    server: Arc<HandshakeConfig>,
    client_challenges: ChallengeCache,
    server_challenges: ChallengeCache,
    links: u64,
}

impl Pair {
    pub(crate) fn new(crypto: Arc<dyn CryptoProvider>, prefer_aes: bool) -> Self {
        let config = |seed| {
            let identity = Identity::from_seed([seed; 32]);
            let community = CommunityId::from_name("benches");
            let config = HandshakeConfig::new(
                crypto.clone(),
                &identity,
                community,
                prefer_aes,
                Default::default(),
            );
            Arc::new(config.expect("there are no credentials"))
        };
        Self {
            client: config(1),
            server: config(2),
            client_challenges: ChallengeCache::default(),
            server_challenges: ChallengeCache::default(),
            links: 0,
        }
    }

    /// One handshake, from the first byte of CONNECT to both ends open, with all that a server has
    /// to check.
    pub(crate) fn handshake(&mut self) -> (Link, Link) {
        let [client_seed, server_seed] = self.seeds();
        let mut client = Link::dial(
            self.client.clone(),
            NOW,
            client_seed,
            ChannelBinding::None,
            LinkKind::Member,
            self.server.id(),
            &mut self.client_challenges,
            LinkTimeouts::default(),
        );
        let mut server = Link::accept(
            self.server.clone(),
            NOW,
            server_seed,
            ChannelBinding::None,
            LinkTimeouts::default(),
        );

        let connect = client.take_output();
        assert_eq!(
            server.step(NOW, &mut &connect[..]),
            LinkStep::ConnectReceived
        );
        server.send_connect_ack().expect("the client's key is good");
        let connect_ack = server.take_output();
        assert_eq!(client.step(NOW, &mut &connect_ack[..]), LinkStep::NeedMore);
        let ack = client.take_output();
        assert_eq!(server.step(NOW, &mut &ack[..]), LinkStep::PeerAuthenticated);
        assert!(
            server.check_challenge(self.client.id().as_bytes(), &mut self.server_challenges),
            "a string was drawn twice"
        );
        server.admit(NOW);
        let ok = server.take_output();
        assert_eq!(client.step(NOW, &mut &ok[..]), LinkStep::Open);
        assert!(server.is_open());
        (client, server)
    }

    /// Seeds that no link of this pair had before.
    fn seeds(&mut self) -> [[u8; 32]; 2] {
        self.links += 1;
        [1, 2].map(|side| {
            let mut seed = [side; 32];
            seed[..8].copy_from_slice(&self.links.to_be_bytes());
            seed
        })
    }
}
