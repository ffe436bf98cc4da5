//! A simulated TCP-like connection between two bots: a reliable, ordered byte stream with a bounded
//! buffer in each direction.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::path::{Line, PathConfig};
use crate::crypto::Random;
use crate::node::LinkId;
use crate::time::Instant;

/// The bytes of one write to a simulated connection, while they are in flight.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) arrives_at: Instant,
    pub(super) bytes: Bytes,
}

/// One direction of a simulated byte stream.
///
/// A pipe rarely holds more than one segment, so the first is stored inline and the queues are
/// allocated on demand.
#[derive(Debug)]
pub(super) struct Pipe {
    pub(super) path: PathConfig,
    first: Option<Segment>,
    queues: Option<Box<Queues>>,
    in_flight_bytes: usize,
    /// When the bandwidth-limited network path finishes transmitting the bytes accepted so far.
    free_at: Instant,
    /// `true` if the writer has closed this direction of the simulated connection. The reader sees
    /// EOF after the remaining bytes.
    pub(super) closing: bool,
    pub(super) last_arrival: Instant,
}

#[derive(Debug, Default)]
struct Queues {
    /// The writes in flight in this direction of the simulated connection, in order. The oldest one
    /// is kept in a separate field instead.
    in_flight: VecDeque<Segment>,
    /// Writes that wait for space in the simulated socket buffer.
    backlog: VecDeque<Bytes>,
}

impl Pipe {
    pub(super) const fn new(path: PathConfig) -> Self {
        Self {
            path,
            first: None,
            queues: None,
            in_flight_bytes: 0,
            free_at: Instant::ZERO,
            closing: false,
            last_arrival: Instant::ZERO,
        }
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.queues
            .as_ref()
            .is_some_and(|queues| !queues.backlog.is_empty())
    }

    /// Appends `written` to the writes waiting on a simulated connection, transmits waiting writes
    /// while the socket buffer has space, and returns the number of bytes transmitted.
    ///
    /// The bytes also pass `lines`, which they share with other connections. `on_accepted` is
    /// called with the arrival time of each accepted write.
    pub(super) fn pump(
        &mut self,
        now: Instant,
        written: Option<Bytes>,
        lines: &mut [&mut Line],
        rng: &mut Random,
        mut on_accepted: impl FnMut(Instant),
    ) -> usize {
        let before = self.in_flight_bytes;
        if self.has_backlog() {
            // The new write must not overtake those that are waiting.
            self.queues.get_or_insert_default().backlog.extend(written);
            while self.has_room()
                && let Some(bytes) = self
                    .queues
                    .as_mut()
                    .and_then(|queues| queues.backlog.pop_front())
            {
                on_accepted(self.accept(now, bytes, lines, rng));
            }
        } else if let Some(bytes) = written {
            if self.has_room() {
                on_accepted(self.accept(now, bytes, lines, rng));
            } else {
                self.queues.get_or_insert_default().backlog.push_back(bytes);
            }
        }
        self.in_flight_bytes - before
    }

    /// Removes and returns the oldest write in flight on the simulated connection, if its bytes
    /// have arrived by `now`.
    pub(super) fn pop_arrived(&mut self, now: Instant) -> Option<Segment> {
        let segment = self.first.take_if(|segment| segment.arrives_at <= now)?;
        if let Some(queues) = &mut self.queues {
            self.first = queues.in_flight.pop_front();
            if self.first.is_none() && queues.backlog.is_empty() {
                self.queues = None;
            }
        }
        self.in_flight_bytes -= segment.bytes.len();
        Some(segment)
    }

    /// Closes this direction of the simulated connection, and discards the writes that are still
    /// waiting for space in the socket buffer.
    pub(super) fn abort(&mut self) {
        if let Some(queues) = &mut self.queues {
            queues.backlog.clear();
        }
        self.closing = true;
    }

    fn is_empty(&self) -> bool {
        self.first.is_none() && !self.has_backlog()
    }

    const fn has_room(&self) -> bool {
        self.in_flight_bytes < self.path.capacity_bytes
    }

    /// Transmits `bytes`, and returns when they arrive.
    fn accept(
        &mut self,
        now: Instant,
        bytes: Bytes,
        lines: &mut [&mut Line],
        rng: &mut Random,
    ) -> Instant {
        self.in_flight_bytes += bytes.len();
        // The transmission begins when the previous one has ended, and lasts until the bytes have
        // passed the lines too. They then take one latency, but never overtake earlier ones.
        self.free_at = self.free_at.max(now) + self.path.transmission_time(bytes.len());
        for line in lines {
            self.free_at = self.free_at.max(line.transmit(now, bytes.len()));
        }
        self.last_arrival = self
            .last_arrival
            .max(self.free_at + self.path.latency.sample(rng));

        let segment = Segment {
            arrives_at: self.last_arrival,
            bytes,
        };
        if self.first.is_none() {
            self.first = Some(segment);
        } else {
            self.queues
                .get_or_insert_default()
                .in_flight
                .push_back(segment);
        }
        self.last_arrival
    }

    /// Returns `true` if the reader has reached EOF.
    pub(super) fn has_ended(&self, now: Instant) -> bool {
        self.closing && self.is_empty() && self.last_arrival <= now
    }
}

/// One of the two endpoints of a simulated connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamEnd {
    pub(super) bot: usize,
    pub(super) link: LinkId,
    /// Whether the bot still has this end of the simulated connection open.
    pub(super) alive: bool,
    /// Whether the node has paused reading with `Action::PauseReading`.
    pub(super) paused: bool,
}

/// A simulated bidirectional connection between two bots. `pipes[i]` carries the bytes that the
/// endpoint `ends[i]` writes.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) ends: [StreamEnd; 2],
    pub(super) pipes: [Pipe; 2],
}

/// The open connections of a network, by index. The index of a closed connection is reused.
#[derive(Default)]
pub(super) struct Streams {
    slots: Vec<Option<Stream>>,
    vacant: Vec<usize>,
}

impl Streams {
    /// Adds `stream`, and returns its index.
    pub(super) fn insert(&mut self, stream: Stream) -> usize {
        let index = self.vacant.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[index] = Some(stream);
        index
    }

    /// Removes the connection at `index` if neither of its ends is open any more.
    pub(super) fn remove_if_done(&mut self, index: usize) {
        let is_done = |stream: &Stream| stream.ends.iter().all(|end| !end.alive);
        if self.get(index).is_some_and(is_done) {
            self.slots[index] = None;
            self.vacant.push(index);
        }
    }

    pub(super) fn get(&self, index: usize) -> Option<&Stream> {
        self.slots[index].as_ref()
    }

    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut Stream> {
        self.slots[index].as_mut()
    }

    /// Returns all indices, including the vacant ones.
    pub(super) fn indices(&self) -> Range<usize> {
        0..self.slots.len()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Stream> {
        self.slots.iter_mut().flatten()
    }
}
