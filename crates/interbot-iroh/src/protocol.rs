//! What bots exchange over QUIC: links, and a relay's questions about invitations.
//!
//! Each connection has one bidirectional stream, which the dialling side opens.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::Weak;
use std::task::{Context, Poll};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use interbot::{BotId, ChannelBinding};
use interbot_host::transport::{BotHandle, Connection, Incoming, PathStatus};
use iroh::EndpointId;
use iroh::endpoint::{self as quic, IncomingAddr, RecvStream, SendStream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::address::RelayPin;
use crate::session::Lease;

/// What a QUIC connection is for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// The stream carries a link.
    Link,
    /// The operator of a relay sends an applicant's key, its credential, and the hash of the
    /// relay's pin, 32 bytes each. The inviter responds with the byte 1 if it expects that
    /// applicant, and otherwise with 0.
    Referral,
}

impl Purpose {
    /// Returns the application protocol (ALPN) for a connection to `server`.
    ///
    /// It depends on the server's id, so it does not name this software, and a port scanner fails
    /// before the handshake reveals that id.
    pub(crate) fn alpn(self, server: &EndpointId) -> Vec<u8> {
        let context = match self {
            Self::Link => "interbot iroh link 1",
            Self::Referral => "interbot iroh referral 1",
        };
        blake3::derive_key(context, server.as_bytes())[..8].to_vec()
    }
}

/// What an applicant presents to a relay: its inviter, and a credential. That is derived from the
/// invitation and the relay's pin, so the relay cannot present it elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Referral {
    pub(crate) inviter: BotId,
    pub(crate) credential: [u8; 32],
}

impl Referral {
    /// Returns the referral for the relay with `pin`, from the hash of an invitation's token.
    pub(crate) fn new(inviter: BotId, token_hash: &[u8; 32], pin: &RelayPin) -> Self {
        Self {
            inviter,
            credential: credential(token_hash, &pin.digest()),
        }
    }

    /// Returns the bearer token for the relay's HTTP request.
    pub(crate) fn to_token(self) -> String {
        URL_SAFE_NO_PAD.encode([*self.inviter.as_bytes(), self.credential].as_flattened())
    }

    #[cfg(feature = "relay")]
    pub(crate) fn from_token(token: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (inviter, credential) = bytes.split_first_chunk()?;
        Some(Self {
            inviter: BotId::from_bytes(*inviter).ok()?,
            credential: credential.try_into().ok()?,
        })
    }

    /// Asks the inviter, at the other end of `connection`, whether it expects `applicant` at the
    /// relay with `pin`.
    #[cfg(feature = "relay")]
    pub(crate) async fn confirm(
        &self,
        connection: &quic::Connection,
        applicant: BotId,
        pin: &RelayPin,
    ) -> io::Result<bool> {
        let (mut send, mut receive) = connection.open_bi().await?;
        send.write_all([*applicant.as_bytes(), self.credential, pin.digest()].as_flattened())
            .await?;
        Ok(receive.read_u8().await? == 1)
    }

    /// Returns `true` if `bot`, which is the inviter, expects `applicant` at the relay with `pin`.
    #[cfg(feature = "relay")]
    pub(crate) async fn is_valid(&self, bot: &BotHandle, applicant: BotId, pin: &RelayPin) -> bool {
        expects(bot, applicant, self.credential, &pin.digest()).await
    }
}

fn credential(token_hash: &[u8; 32], pin_digest: &[u8; 32]) -> [u8; 32] {
    let material = [*token_hash, *pin_digest];
    blake3::derive_key("interbot relay credential 1", material.as_flattened())
}

/// Returns `true` if `bot` expects `applicant` because of its key, or because it has `presented`
/// the credential of an unused invitation to the relay whose pin has this digest.
async fn expects(
    bot: &BotHandle,
    applicant: BotId,
    presented: [u8; 32],
    pin_digest: &[u8; 32],
) -> bool {
    // `Hash` compares in constant time.
    let presented = blake3::Hash::from(presented);
    let mut unused = bot.unused_invitations().await.into_iter();
    let invitation = unused.find(|token_hash| presented == credential(token_hash, pin_digest));
    bot.expects(applicant, invitation).await
}

/// Responds to one question of a relay's operator, which must be a member.
async fn answer_referral(connection: &quic::Connection, bot: &BotHandle) -> io::Result<()> {
    if !bot.expects(bot_id(&connection.remote_id())?, None).await {
        return Ok(());
    }

    let (mut send, mut receive) = connection.accept_bi().await?;
    let mut question = [[0; 32]; 3];
    AsyncReadExt::read_exact(&mut receive, question.as_flattened_mut()).await?;
    let [applicant, credential, pin_digest] = question;
    let applicant = BotId::from_bytes(applicant).map_err(io::Error::other)?;

    let is_expected = expects(bot, applicant, credential, &pin_digest).await;
    send.write_u8(u8::from(is_expected)).await?;
    // Closing a QUIC connection can discard data that is not delivered yet, so the operator closes
    // it when it has the response.
    connection.closed().await;
    Ok(())
}

pub(crate) fn bot_id(id: &EndpointId) -> io::Result<BotId> {
    BotId::from_bytes(*id.as_bytes()).map_err(io::Error::other)
}

/// Hands a connection attempt to the host's admission control. The attempt takes the `lease` only
/// when it yields a stream.
pub(crate) fn accept(
    attempt: quic::Incoming,
    lease: Weak<()>,
    bot: BotHandle,
    own_id: EndpointId,
) -> Incoming {
    let source = match attempt.remote_addr() {
        // The relay has authenticated the key. Each key gets a /64 in the unique local range, and
        // so counts as one source.
        IncomingAddr::Relay { endpoint_id, .. } => {
            let mut octets = [0xfd; 16];
            octets[1..].copy_from_slice(&endpoint_id.as_bytes()[..15]);
            Some(IpAddr::from(Ipv6Addr::from(octets)))
        }
        // The source of a datagram can be forged.
        _ => None,
    };

    Incoming::new(source, move |limiter| async move {
        limiter.wait().await;
        let connection = attempt.await.map_err(io::Error::other)?;
        if connection.alpn() == Purpose::Referral.alpn(&own_id) {
            answer_referral(&connection, &bot).await?;
            return Err(io::Error::other("the connection carries no link"));
        }

        // QUIC announces a stream only with its first byte. Waiting for that cannot deadlock,
        // because the dialling side of a link speaks first.
        let stream = connection.accept_bi().await?;
        let lease = lease.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        link(&connection, stream, lease)
    })
}

/// Wraps the stream of `connection` for the host, with its channel binding (rule L-11) and path.
pub(crate) fn link(
    connection: &quic::Connection,
    (send, receive): (SendStream, RecvStream),
    lease: Lease,
) -> io::Result<Connection> {
    let mut secret = [0; 32];
    connection
        .export_keying_material(&mut secret, ChannelBinding::TLS_LABEL, &[])
        .map_err(|_| io::Error::other("cannot export the channel binding"))?;
    let stream = QuicStream {
        send,
        receive,
        _lease: lease,
    };

    // The host polls the path through a weak handle, so that only the stream keeps the connection
    // open. Without a selected path, the connection counts as relayed.
    let connection = connection.weak_handle();
    let path = move || {
        let selected = connection.upgrade().and_then(|connection| {
            let paths = connection.paths();
            let selected = paths.iter().find(quic::Path::is_selected);
            selected.map(|path| (path.is_relay(), path.rtt()))
        });
        PathStatus {
            is_relayed: selected.is_none_or(|(is_relayed, _)| is_relayed),
            round_trip: selected.map(|(_, round_trip)| round_trip),
        }
    };
    Ok(Connection::new(stream, ChannelBinding::TlsExporter(secret)).with_path(path))
}

/// Both halves of a stream. Dropping them closes their connection.
struct QuicStream {
    send: SendStream,
    receive: RecvStream,
    _lease: Lease,
}

impl AsyncRead for QuicStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.receive), cx, buffer)
    }
}

impl AsyncWrite for QuicStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.send), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_shutdown(Pin::new(&mut self.send), cx)
    }
}
