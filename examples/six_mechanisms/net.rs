//! TCP streams with blocking sockets. Their threads report to the bot through its channel.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;
use std::time::Duration;

use interbot::bytes::Bytes;
use interbot::{BotId, LinkId};

use crate::bot::Event;

/// How long a dial or a write may take.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// How many writes may wait for a peer that reads slowly.
const MAX_QUEUED_WRITES: usize = 1_024;
/// How long the peer has to read the last bytes of a stream.
const LINGER: Duration = Duration::from_secs(2);

pub(crate) fn listen(listener: TcpListener, events: SyncSender<Event>) {
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            if events.send(Event::Accepted(socket)).is_err() {
                return;
            }
        }
    });
}

pub(crate) fn dial(peer: BotId, address: SocketAddr, events: SyncSender<Event>) {
    thread::spawn(move || {
        let result = TcpStream::connect_timeout(&address, IO_TIMEOUT);
        _ = events.send(Event::Dialled(peer, result));
    });
}

/// An open stream. Dropping it closes the socket, after the queued bytes have been written.
pub(crate) struct Stream {
    writes: SyncSender<Bytes>,
}

impl Stream {
    pub(crate) fn start(
        id: LinkId,
        socket: TcpStream,
        events: SyncSender<Event>,
    ) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        socket.set_write_timeout(Some(IO_TIMEOUT))?;
        let reader = socket.try_clone()?;
        let (writes, queue) = mpsc::sync_channel(MAX_QUEUED_WRITES);
        thread::spawn(move || read_all(id, reader, &events));
        thread::spawn(move || write_all(socket, &queue));
        Ok(Self { writes })
    }

    /// Queues `bytes`. Returns `false` if the peer does not read, or an earlier write has failed.
    pub(crate) fn write(&self, bytes: Bytes) -> bool {
        self.writes.try_send(bytes).is_ok()
    }
}

fn read_all(id: LinkId, mut socket: TcpStream, events: &SyncSender<Event>) {
    let mut buffer = [0; 16 * 1024];
    while let Ok(len @ 1..) = socket.read(&mut buffer) {
        if events
            .send(Event::Bytes(id, buffer[..len].to_vec()))
            .is_err()
        {
            return;
        }
    }
    _ = events.send(Event::Disconnected(id));
}

fn write_all(mut socket: TcpStream, queue: &Receiver<Bytes>) {
    for bytes in queue {
        if socket.write_all(&bytes).is_err() {
            break;
        }
    }

    // Closing a socket with unread input resets the connection, and the peer could then lose the
    // last bytes. So end only the output at first.
    _ = socket.shutdown(Shutdown::Write);
    thread::sleep(LINGER);
    _ = socket.shutdown(Shutdown::Both);
}
