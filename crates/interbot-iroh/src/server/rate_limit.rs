//! Limits the rate at which the relay reads from a client.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use iroh_relay::server::streams::Bucket;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep_until};

/// Maximum number of bytes per second that the relay reads from one client.
const RATE: i64 = 8 << 20;
/// How often a client's token bucket is refilled.
const REFILL_INTERVAL: Duration = Duration::from_millis(100);
/// Capacity in bytes of a client's token bucket, which is one refill.
const BURST: i64 = RATE / 10;

pub(super) struct RateLimited<S> {
    pub(super) stream: S,
    bucket: Bucket,
    /// Set while the bucket is empty.
    refill: Option<Pin<Box<Sleep>>>,
}

impl<S> RateLimited<S> {
    pub(super) fn new(stream: S) -> io::Result<Self> {
        Ok(Self {
            stream,
            bucket: Bucket::new(BURST, RATE, REFILL_INTERVAL).map_err(io::Error::other)?,
            refill: None,
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RateLimited<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(refill) = &mut self.refill {
            ready!(refill.as_mut().poll(cx));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let refill_at = self.bucket.consume(buffer.filled().len() - before).err();
        self.refill = refill_at.map(|at| Box::pin(sleep_until(at)));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RateLimited<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, copy, repeat, sink};
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn flood_of_bytes_is_read_no_faster_than_the_rate() {
        let start = Instant::now();
        let mut flood = RateLimited::new(repeat(0).take(4 << 20)).unwrap();
        assert_eq!(copy(&mut flood, &mut sink()).await.unwrap(), 4 << 20);
        assert!(start.elapsed() >= 4 * REFILL_INTERVAL);
    }
}
