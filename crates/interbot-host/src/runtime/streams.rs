//! The byte streams of all links. The node's task polls them itself, because waking a task per
//! stream would cost more than the node spends on most messages.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use interbot::bytes::{Buf, Bytes, BytesMut};
use interbot::{Input, LinkId};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::IO_CHUNK_LEN;
use crate::transport::ByteStream;

/// Number of inputs after which polling stops, so that the node's actions are executed.
const MAX_INPUTS: usize = 32;
/// How long a closed link may take to deliver its last bytes.
const LINGER: Duration = Duration::from_secs(2);

/// The streams of the open links, which are polled in round-robin order.
#[derive(Default)]
pub(super) struct Streams {
    streams: VecDeque<LinkStream>,
    read_buffer: Vec<u8>,
}

impl Streams {
    pub(super) fn insert(&mut self, link: LinkId, stream: Box<dyn ByteStream>) {
        self.streams.push_back(LinkStream {
            link,
            stream,
            waker: FlagWaker::new(Waker::noop().clone()),
            unsent: BytesMut::new(),
            unflushed: 0,
            is_paused: false,
        });
    }

    /// Removes a link's stream, after writing what it accepts without blocking.
    pub(super) fn remove(&mut self, link: LinkId) -> Option<LinkStream> {
        let index = self.streams.iter().position(|stream| stream.link == link)?;
        let mut stream = self.streams.remove(index)?;
        // The caller leaves the rest to a task that closes the stream. If the runtime is shutting
        // down that task never runs, so as much as possible is written now.
        while let Poll::Ready(Ok(_)) = stream.poll_write(&mut Context::from_waker(Waker::noop())) {}
        Some(stream)
    }

    pub(super) fn send(&mut self, link: LinkId, bytes: &[u8]) {
        if let Some(stream) = self.get(link) {
            stream.unsent.extend_from_slice(bytes);
        }
    }

    pub(super) fn set_paused(&mut self, link: LinkId, is_paused: bool) {
        if let Some(stream) = self.get(link) {
            stream.is_paused = is_paused;
        }
    }

    fn get(&mut self, link: LinkId) -> Option<&mut LinkStream> {
        self.streams.iter_mut().find(|stream| stream.link == link)
    }

    /// Reads and writes the streams, and appends the results to `inputs`.
    /// If it appends nothing, the task is woken when a stream is ready.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, inputs: &mut Vec<Input>) {
        self.read_buffer.resize(IO_CHUNK_LEN, 0);
        // Each polled stream moves to the back. After an early stop, the next call thus begins with
        // those that were left out.
        for _ in 0..self.streams.len() {
            if inputs.len() >= MAX_INPUTS {
                break;
            }
            self.streams[0].poll(cx, &mut self.read_buffer, inputs);
            self.streams.rotate_left(1);
        }
    }
}

/// The stream of one link.
pub(super) struct LinkStream {
    link: LinkId,
    stream: Box<dyn ByteStream>,
    waker: Arc<FlagWaker>,
    unsent: BytesMut,
    /// Number of bytes that the stream has accepted, but may still be buffering.
    unflushed: usize,
    is_paused: bool,
}

impl LinkStream {
    /// Writes what the stream accepts, reads once into `buffer`, and appends the results to
    /// `inputs`.
    fn poll(&mut self, cx: &mut Context<'_>, buffer: &mut [u8], inputs: &mut Vec<Input>) {
        // All streams share one task, so each has its own waker to record whether it was the one
        // that woke the task. A stream that was not, and has nothing to send, is skipped. If the
        // task's waker has changed, the stream's is replaced by one that counts as woken.
        if !self.waker.task.will_wake(cx.waker()) {
            self.waker = FlagWaker::new(cx.waker().clone());
        }
        let was_woken = self.waker.is_woken.swap(false, Ordering::AcqRel);
        if !was_woken && self.unsent.is_empty() {
            return;
        }
        let waker = Waker::from(self.waker.clone());
        let cx = &mut Context::from_waker(&waker);

        let has_write_failed = loop {
            match self.poll_write(cx) {
                Poll::Ready(Ok(len)) => inputs.push(Input::Written(self.link, len)),
                Poll::Ready(Err(_)) => break true,
                Poll::Pending => break false,
            }
        };

        let mut buffer = ReadBuf::new(buffer);
        // The node pauses a link as backpressure. That stops only reading.
        let read = if self.is_paused {
            None
        } else {
            Some(Pin::new(&mut self.stream).poll_read(cx, &mut buffer))
        };
        // Only a pending read registers the waker. In every other case nothing would announce
        // further data, so the stream stays marked for the next round.
        if !matches!(read, Some(Poll::Pending)) {
            self.waker.is_woken.store(true, Ordering::Release);
        }

        match (read, buffer.filled()) {
            // Received bytes are delivered even if the write has failed: a peer that has closed the
            // stream may have sent its reason first.
            (Some(Poll::Ready(Ok(()))), bytes @ [_, ..]) => {
                inputs.push(Input::Bytes(self.link, Bytes::copy_from_slice(bytes)));
            }
            (None | Some(Poll::Pending), _) if !has_write_failed => {}
            // The stream has ended, or reading or writing has failed.
            _ => inputs.push(Input::Disconnected(self.link)),
        }
    }

    /// Writes and flushes the next chunk, and returns its length. Is pending if there is none.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.unflushed == 0 {
            if self.unsent.is_empty() {
                return Poll::Pending;
            }
            let chunk = &self.unsent[..self.unsent.len().min(IO_CHUNK_LEN)];
            self.unflushed = ready!(Pin::new(&mut self.stream).poll_write(cx, chunk))?;
            if self.unflushed == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.advance(self.unflushed);
        }

        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        Poll::Ready(Ok(std::mem::take(&mut self.unflushed)))
    }

    /// Writes the remaining bytes and closes the stream, within [`LINGER`].
    pub(super) async fn close(self) {
        let (mut reader, mut writer) = tokio::io::split(self.stream);
        let write = async {
            writer.write_all(&self.unsent).await?;
            writer.shutdown().await
        };
        // Closing a TCP socket that has unread data resets the connection, which discards the bytes
        // that are still in flight to the peer. So the stream is also read to its end.
        let drain = async { tokio::io::copy(&mut reader, &mut tokio::io::sink()).await };
        let _ = tokio::time::timeout(LINGER, async { tokio::join!(write, drain) }).await;
    }
}

/// Wakes the node's task, and records that this stream needs to be polled.
struct FlagWaker {
    is_woken: AtomicBool,
    task: Waker,
}

impl FlagWaker {
    fn new(task: Waker) -> Arc<Self> {
        Arc::new(Self {
            is_woken: AtomicBool::new(true),
            task,
        })
    }
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_that_rejects_writes_is_read_to_its_end() {
        let (link, full) = (LinkId(1), io::Cursor::new(Box::<[u8]>::default()));
        let mut streams = Streams::default();
        streams.insert(link, Box::new(tokio::io::join(&b"bye"[..], full)));
        streams.send(link, b"hello");
        let (mut cx, mut inputs) = (Context::from_waker(Waker::noop()), Vec::new());
        streams.poll(&mut cx, &mut inputs);
        streams.poll(&mut cx, &mut inputs);
        assert_eq!(
            inputs,
            [Input::Bytes(link, "bye".into()), Input::Disconnected(link)]
        );
    }
}
