//! A TCP proxy that delays both directions, like a link between two sites, and counts bytes.
//!
//! It uses threads, because tokio's timers would add up to a millisecond to each hop.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// The connections of one system, which have the same delay and share a count of their bytes.
#[derive(Clone)]
pub(super) struct Wire {
    delay: Duration,
    bytes: Arc<AtomicU64>,
}

impl Wire {
    /// `delay` is one-way. If it is zero, connections are direct and their bytes are not counted.
    pub(super) fn new(delay: Duration) -> Self {
        Self {
            delay,
            bytes: Arc::default(),
        }
    }

    /// Returns an address at which `server` is reached with the delay.
    pub(super) fn address_of(&self, server: SocketAddr) -> io::Result<SocketAddr> {
        if self.delay.is_zero() {
            return Ok(server);
        }

        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let wire = self.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // An error ends the connection, which the client notices.
                let _ = TcpStream::connect(server).and_then(|server| {
                    wire.forward(client.try_clone()?, server.try_clone()?)?;
                    wire.forward(server, client)
                });
            }
        });
        Ok(address)
    }

    /// Returns the bytes that were sent in either direction since the previous call.
    pub(super) fn take_bytes(&self) -> u64 {
        self.bytes.swap(0, Ordering::Relaxed)
    }

    fn forward(&self, mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
        to.set_nodelay(true)?;
        let (sender, in_flight) = mpsc::channel();

        let Self { delay, bytes } = self.clone();
        thread::spawn(move || {
            let mut buffer = vec![0; 64 * 1024];
            while let Ok(length @ 1..) = from.read(&mut buffer)
                && let Ok(()) = sender.send((Instant::now() + delay, buffer[..length].to_vec()))
            {
                bytes.fetch_add(length as u64, Ordering::Relaxed);
            }
        });

        thread::spawn(move || {
            for (due, bytes) in in_flight {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                to.write_all(&bytes)?;
            }
            to.shutdown(Shutdown::Write)
        });
        Ok(())
    }
}
