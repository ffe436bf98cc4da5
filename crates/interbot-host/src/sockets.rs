//! Sockets: where a bot listens, and whom it connects to.

use std::io::{Error, ErrorKind, IoSlice, Result};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::address;
use super::tls::{ByteStream, Tls, wrap};
use interbot::protocol::link::ChannelBinding;

/// The kernel's buffer for what is sent: small, so that backpressure is felt soon. What is received
/// keeps the system's own sizes: a small buffer there is filled by the overhead of many short
/// segments, and the kernel then throws some away.
const SEND_BUFFER: u32 = 64 * 1024;
/// How long an address is tried alone before the next one is tried beside it (RFC 8305, section 5).
const HEAD_START: Duration = Duration::from_millis(250);

/// Listens; accepted sockets inherit the size of the buffer.
///
/// # Errors
/// The system's: the port is in use, or is not for this user.
pub fn listen(address: SocketAddr) -> Result<TcpListener> {
    let socket = socket_for(address)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(1024)
}

/// Where others reach a bot that listens there. Every interface means the one that leads out;
/// nothing if none does.
#[must_use]
pub fn own_address(listens_at: SocketAddr) -> Option<SocketAddr> {
    if !listens_at.ip().is_unspecified() {
        return Some(listens_at);
    }
    // Nothing is sent: the system only says which way it would take.
    let way_out = |from: SocketAddr, to: SocketAddr| {
        let socket = UdpSocket::bind(from)?;
        socket.connect(to)?;
        socket.local_addr()
    };
    let out = way_out(
        (Ipv4Addr::UNSPECIFIED, 0).into(),
        (Ipv4Addr::new(192, 0, 2, 1), 9).into(),
    );
    let out = out.or_else(|error| match listens_at {
        SocketAddr::V4(_) => Err(error),
        SocketAddr::V6(_) => way_out(
            (Ipv6Addr::UNSPECIFIED, 0).into(),
            (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 9).into(),
        ),
    });
    Some(SocketAddr::new(out.ok()?.ip(), listens_at.port()))
}

fn socket_for(address: SocketAddr) -> Result<TcpSocket> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // Limit only the unsent bytes where possible. A small send buffer also limits the bytes in
    // flight, and with them the throughput, to about 2 MB/s at a round-trip time of 50 ms.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&socket).set_tcp_notsent_lowat(SEND_BUFFER)?;
    #[cfg(not(target_os = "linux"))]
    socket.set_send_buffer_size(SEND_BUFFER)?;
    Ok(socket)
}

/// What the first of these attempts brings that succeeds. Each begins when the one before has
/// failed, or has had its head start.
async fn first<T: Send + 'static>(
    attempts: impl Iterator<Item = impl Future<Output = Result<T>> + Send + 'static>,
) -> Result<T> {
    let (mut attempts, mut begun, mut failure) =
        (attempts.fuse(), JoinSet::new(), ErrorKind::NotFound.into());
    loop {
        attempts
            .next()
            .into_iter()
            .for_each(|attempt| drop(begun.spawn(attempt)));
        match timeout(HEAD_START, begun.join_next()).await {
            Ok(Some(ended)) => match ended? {
                Ok(done) => return Ok(done),
                Err(error) => failure = error,
            },
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    }
}

/// Connects to where another member says: to one address at most.
pub(super) async fn connect_by_hearsay(address: &str, is_local: bool) -> Result<TcpStream> {
    let found = lookup_host(address)
        .await?
        .next()
        .ok_or(ErrorKind::NotFound)?;
    if !address::is_believed(found.ip(), is_local) {
        return Err(Error::other(format!(
            "others say {address}, which leads nowhere from here"
        )));
    }
    socket_for(found)?.connect(found).await
}

/// Opens a stream, with TLS or bare, to the first that answers of several addresses with commas
/// between them; names may stand for several more.
///
/// # Errors
/// Nobody answers there, or somebody else does.
pub async fn dial(
    addresses: &str,
    tls: Option<Tls>,
) -> Result<(Box<dyn ByteStream>, ChannelBinding)> {
    let open = |address: SocketAddr, tls| async move {
        wrap(socket_for(address)?.connect(address).await?, tls).await
    };
    let names: Vec<(String, Option<Tls>)> = addresses
        .split(',')
        .map(|name| (name.into(), tls.clone()))
        .collect();
    first(names.into_iter().map(|(name, tls)| async move {
        first(
            lookup_host(name)
                .await?
                .map(|address| open(address, tls.clone())),
        )
        .await
    }))
    .await
}

/// A TCP stream that does not answer each piece at once with a packet of its own, which costs both
/// ends as much as a post does: the system acknowledges several together, or with what goes the
/// other way.
pub(super) struct CalmStream {
    pub(super) tcp: TcpStream,
    /// When the system was told so.
    calmed_at: Option<Instant>,
}

impl CalmStream {
    /// Linux forgets it in a pause of twice as long.
    const REMINDER: Duration = Duration::from_millis(20);

    pub(super) fn new(tcp: TcpStream) -> Self {
        Self {
            tcp,
            calmed_at: None,
        }
    }
}

impl AsyncRead for CalmStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        let read = Pin::new(&mut self.tcp).poll_read(cx, into);
        if read.is_ready()
            && self
                .calmed_at
                .is_none_or(|at| at.elapsed() >= Self::REMINDER)
        {
            self.calmed_at = Some(Instant::now());
            #[cfg(target_os = "linux")]
            let _ = self.tcp.set_quickack(false);
        }
        read
    }
}

impl AsyncWrite for CalmStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        Pin::new(&mut self.tcp).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
