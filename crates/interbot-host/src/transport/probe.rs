//! Checks whether a bot answers at an address.

use std::io;

use interbot::link::{Link, LinkAction, LinkConfig, LinkInput};
use interbot::{BotId, CommunityId, Identity, Instant, Output};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::socket::Route;
use super::{Connection, DialTarget, Proxy, TcpTransport, Transport};
use crate::{AddressFilter, IO_CHUNK_LEN, random_seed};

/// Dials `address` with a built-in transport, and checks that `bot` of `community` answers there.
///
/// It stops the link handshake as soon as the bot has proved its identity, so no link opens. The
/// address is not filtered. With a `proxy`, the connection goes through it.
///
/// # Errors
///
/// Fails with [`io::ErrorKind::Unsupported`] if the address needs another transport or a proxy.
/// Other errors describe what went wrong, and come within 20 s, or 60 s with a proxy.
pub async fn probe(
    community: CommunityId,
    bot: BotId,
    address: &str,
    proxy: Option<Proxy>,
) -> io::Result<()> {
    let route = Route::new(proxy);
    let tcp = TcpTransport::new(None, route.clone()).map_err(io::Error::other)?;
    let transports: &[&dyn Transport] = &[
        &tcp,
        #[cfg(feature = "websocket")]
        &super::websocket::WebSocketTransport::new(None, None, route.clone()),
    ];
    let transport = transports
        .iter()
        .find(|one| one.supports(address))
        .ok_or(io::ErrorKind::Unsupported)?;

    let dial = transport.dial(DialTarget::new(bot, address.into(), AddressFilter::Trusted));
    let connection = timeout(route.connect_timeout(), dial)
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;

    let handshake = authenticate(connection, community, bot);
    match timeout(route.connect_timeout(), handshake).await {
        Ok(Some(())) => Ok(()),
        _ => Err(io::Error::other(
            "something other than this bot answers there, or a proxy terminates TLS",
        )),
    }
}

/// Returns `None` unless the server proves that it is `bot`.
async fn authenticate(connection: Connection, community: CommunityId, bot: BotId) -> Option<()> {
    let (mut stream, binding) = connection.into_parts();

    // A random key is enough, because the handshake ends before the client has to be a member.
    let identity = Identity::from_seed(random_seed());
    let config = LinkConfig::new(&identity, community);
    let mut link = Link::dial(config, Instant::ZERO, random_seed(), binding, bot);
    let Output::Do(LinkAction::Send(connect)) = link.poll() else {
        return None;
    };
    stream.write_all(&connect).await.ok()?;
    stream.flush().await.ok()?;

    let mut buffer = vec![0; IO_CHUNK_LEN];
    loop {
        let len = stream.read(&mut buffer).await.ok().filter(|len| *len > 0)?;
        link.handle(Instant::ZERO, LinkInput::Bytes(&buffer[..len]))
            .ok()?;
        // The link wants to send its ACK only after it has verified the server's signature, so that
        // action is the proof. It is not executed.
        if let Output::Do(action) = link.poll() {
            return matches!(action, LinkAction::Send(_)).then_some(());
        }
    }
}
