//! A Byzantine member that has a valid key and drives a bare [`Link`], so it can send arbitrary
//! messages.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::link::{ChallengeCache, HandshakeConfig, Link, LinkKind, LinkStep, LinkTimeouts};
use interbot::{BotId, ChannelBinding, CloseReason};
use interbot_host::{self as host, HostClock, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The parameters of a Byzantine member's connection to one honest bot.
pub(crate) struct Adversary {
    pub(crate) config: Arc<HandshakeConfig>,
    pub(crate) target: BotId,
    pub(crate) address: String,
    pub(crate) clock: HostClock,
    pub(crate) tls: Option<Tls>,
}

impl Adversary {
    /// Connects to the attacked bot, sends the message `opening`, and passes each received message
    /// to `respond`, which may return a reply. Returns the close reason when the link ends.
    pub(crate) async fn run(
        self,
        opening: BytesMut,
        respond: impl Fn(&Bytes) -> Option<BytesMut>,
    ) -> std::io::Result<CloseReason> {
        let (mut stream, binding) = host::dial(&self.address, self.tls.clone()).await?;
        let mut link = self.link(binding);
        let mut buffer = vec![0; 8 * 1024];
        loop {
            stream.write_all(&link.take_output()).await?;
            stream.flush().await?;
            let now = self.clock.now();
            let timeout = link.wake_at().map_or(Duration::MAX, |at| at.since(now));
            let Ok(read) = tokio::time::timeout(timeout, stream.read(&mut buffer)).await else {
                match link.handle_timeout(self.clock.now()) {
                    Some(reason) => return Ok(reason),
                    None => continue,
                }
            };
            let mut input = &buffer[..read?];
            if input.is_empty() {
                return Ok(CloseReason::Disconnected);
            }
            let now = self.clock.now();
            loop {
                let message = match link.step(now, &mut input) {
                    LinkStep::Open => Some(opening.clone()),
                    LinkStep::Message(message) => respond(&message),
                    LinkStep::Closed(reason) => return Ok(reason),
                    LinkStep::NeedMore => break,
                    LinkStep::ConnectReceived | LinkStep::PeerAuthenticated => None,
                };
                if let Some(message) = message {
                    let _ = link.send(now, &message);
                }
            }
        }
    }

    fn link(&self, binding: ChannelBinding) -> Link {
        let (config, now, seed) = (self.config.clone(), self.clock.now(), host::random_seed());
        let (peer, mut challenges) = (self.target, ChallengeCache::default());
        Link::dial(
            config,
            now,
            seed,
            binding,
            LinkKind::Member,
            peer,
            &mut challenges,
            LinkTimeouts::default(),
        )
    }
}
