//! The streams of a bot's links. The node's own task reads and writes all of them: nothing wakes
//! another thread on its way.

use std::io::ErrorKind;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf, copy, sink, split};
use tokio::time::timeout;

use super::driver::Happened;
use super::tls::{ByteStream, TLS_ALERT, TLS_THERE};
use interbot::LinkId;

/// How much is read or written at once. Each part that was written is reported, as a slow peer is
/// judged by it.
const PART: usize = 8 * 1024;
/// Inputs after which the node's outputs are carried out.
const MAX_INPUTS: usize = 32;
/// How long a closed link may take to write its last bytes.
pub(super) const LINGER: Duration = Duration::from_secs(2);

/// Wakes the node's task, and remembers which stream did: the others are left alone.
struct Bell {
    has_rung: AtomicBool,
    task: Waker,
}

impl Bell {
    /// It rings at first: nobody has looked yet.
    fn new(task: Waker) -> Arc<Self> {
        Arc::new(Self {
            has_rung: AtomicBool::new(true),
            task,
        })
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.has_rung.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// The stream of one link.
pub(super) struct Wire {
    link: LinkId,
    bell: Arc<Bell>,
    stream: Box<dyn ByteStream>,
    to_write: BytesMut,
    /// Bytes that the stream took, and may not have passed on yet.
    unflushed: usize,
    is_paused: bool,
    may_be_tls: bool,
}

/// All of them. They take turns, so that one with a lot to say keeps nobody waiting.
#[derive(Default)]
pub(super) struct WireSet {
    all: Vec<Wire>,
    turn: usize,
    buffer: Vec<u8>,
}

impl WireSet {
    /// A stream that runs without TLS may end at somebody who speaks it.
    pub(super) fn add(&mut self, link: LinkId, stream: Box<dyn ByteStream>, may_be_tls: bool) {
        let (to_write, unflushed, is_paused) = (BytesMut::new(), 0, false);
        let bell = Bell::new(Waker::noop().clone());
        self.all.push(Wire {
            link,
            bell,
            stream,
            to_write,
            unflushed,
            is_paused,
            may_be_tls,
        });
    }

    /// Takes a stream out, once it has what it takes at once.
    pub(super) fn remove(&mut self, link: LinkId) -> Option<Wire> {
        let at = self.all.iter().position(|wire| wire.link == link)?;
        let mut wire = self.all.swap_remove(at);
        // The task that closes it may never run.
        while let Poll::Ready(Ok(_)) = wire.poll_write(&mut Context::from_waker(Waker::noop())) {}
        Some(wire)
    }

    pub(super) fn send(&mut self, link: LinkId, bytes: &[u8]) {
        self.get(link)
            .into_iter()
            .for_each(|wire| wire.to_write.extend_from_slice(bytes));
    }

    pub(super) fn set_paused(&mut self, link: LinkId, is_paused: bool) {
        self.get(link)
            .into_iter()
            .for_each(|wire| wire.is_paused = is_paused);
    }

    /// Whether the streams took everything.
    pub(super) fn is_written(&self) -> bool {
        self.all
            .iter()
            .all(|wire| wire.to_write.is_empty() && wire.unflushed == 0)
    }

    fn get(&mut self, link: LinkId) -> Option<&mut Wire> {
        self.all.iter_mut().find(|wire| wire.link == link)
    }

    /// Writes and reads what goes now. Ready when something happened.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, happened: &mut Vec<Happened>) -> Poll<()> {
        self.buffer.resize(PART, 0);
        for _ in 0..self.all.len() {
            if happened.len() >= MAX_INPUTS {
                break;
            }
            self.turn = if self.turn + 1 < self.all.len() {
                self.turn + 1
            } else {
                0
            };
            self.all[self.turn].poll(cx, &mut self.buffer, happened);
        }
        if happened.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }
}

impl Wire {
    fn poll(&mut self, cx: &mut Context<'_>, buffer: &mut [u8], happened: &mut Vec<Happened>) {
        if !self.bell.task.will_wake(cx.waker()) {
            self.bell = Bell::new(cx.waker().clone());
        }
        // Most have nothing, and a look costs less than a change.
        if !self.bell.has_rung.load(Ordering::Acquire) && self.to_write.is_empty() {
            return;
        }
        self.bell.has_rung.swap(false, Ordering::AcqRel);
        let waker = Waker::from(self.bell.clone());
        let cx = &mut Context::from_waker(&waker);
        let takes_more = loop {
            match self.poll_write(cx) {
                Poll::Ready(Ok(bytes)) => happened.push(Happened::Written(self.link, bytes)),
                Poll::Ready(Err(_)) => break false,
                Poll::Pending => break true,
            }
        };
        let mut buffer = ReadBuf::new(buffer);
        let read = if self.is_paused {
            Poll::Pending
        } else {
            Pin::new(&mut self.stream).poll_read(cx, &mut buffer)
        };
        // Nobody rings for what is there already.
        if self.is_paused || read.is_ready() {
            self.bell.has_rung.store(true, Ordering::Release);
        }
        let Poll::Ready(read) = read else {
            // A peer that takes nothing more may have said something before: that comes first.
            if !takes_more {
                happened.push(Happened::Ended(self.link));
            }
            return;
        };
        let is_tls =
            core::mem::take(&mut self.may_be_tls) && buffer.filled().starts_with(&TLS_ALERT);
        happened.push(match (read, buffer.filled()) {
            (Ok(()), _) if is_tls => {
                Happened::Unreachable(self.link, std::io::Error::other(TLS_THERE))
            }
            (Ok(()), [_, ..]) => {
                Happened::Bytes(self.link, Bytes::copy_from_slice(buffer.filled()))
            }
            _ => Happened::Ended(self.link),
        });
    }

    /// Writes the next part; pending when there is none.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<std::io::Result<usize>> {
        if self.unflushed == 0 {
            if self.to_write.is_empty() {
                return Poll::Pending;
            }
            let part = &self.to_write[..self.to_write.len().min(PART)];
            self.unflushed = ready!(Pin::new(&mut self.stream).poll_write(cx, part))?;
            if self.unflushed == 0 {
                return Poll::Ready(Err(ErrorKind::WriteZero.into()));
            }
            self.to_write.advance(self.unflushed);
        }
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        Poll::Ready(Ok(core::mem::take(&mut self.unflushed)))
    }

    /// Ends the stream: what was sent may still leave, for a few seconds and no longer. Until the
    /// peer closes it too, what it sends is read: else the system takes back what it has not
    /// delivered. Returns whether the peer did.
    pub(super) async fn close(self) -> bool {
        let (mut from, mut to) = split(self.stream);
        let write = async {
            to.write_all(&self.to_write).await?;
            to.shutdown().await
        };
        let mut nowhere = sink();
        let both = async { tokio::join!(write, copy(&mut from, &mut nowhere)) };
        // One that ends without TLS's last word has read all; one that resets has not.
        let is_closed = |read: std::io::Result<u64>| {
            read.err()
                .is_none_or(|it| it.kind() == ErrorKind::UnexpectedEof)
        };
        timeout(LINGER, both)
            .await
            .is_ok_and(|(_, read)| is_closed(read))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;
    use std::task::Waker;

    use super::*;

    #[test]
    fn what_a_peer_said_last_is_read_though_it_takes_nothing_more() {
        let (link, full) = (LinkId(1), Cursor::new(Box::<[u8]>::default()));
        let mut wires = WireSet::default();
        wires.add(link, Box::new(tokio::io::join(&b"bye"[..], full)), false);
        wires.send(link, b"hello");
        let (mut cx, mut happened) = (Context::from_waker(Waker::noop()), Vec::new());
        assert!(wires.poll(&mut cx, &mut happened).is_ready());
        assert!(wires.poll(&mut cx, &mut happened).is_ready());
        assert!(
            matches!(&happened[..], [Happened::Bytes(_, said), Happened::Ended(_)] if said == "bye")
        );
    }
}
