//! One stream between two bots, as two pipes that hold what is under way.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use bytes::Bytes;

use super::path::PathConfig;
use crate::crypto::Random;
use crate::node::LinkId;
use crate::time::Instant;

/// Bytes on their way.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) arrives_at: Instant,
    pub(super) bytes: Bytes,
    /// Its place in the log, when one is kept.
    pub(super) log_index: Option<usize>,
}

/// One direction. Mostly it is empty or holds one piece, so that has its place here and the queues are apart.
#[derive(Debug)]
pub(super) struct Pipe {
    pub(super) path: PathConfig,
    first: Option<Segment>,
    queues: Option<Box<Queues>>,
    in_flight_bytes: usize,
    /// When the line is free for more.
    free_at: Instant,
    /// The writer closed after what is in the pipe.
    pub(super) closing: bool,
    pub(super) last_arrival: Instant,
}

#[derive(Debug, Default)]
struct Queues {
    /// Under way behind the first piece.
    in_flight: VecDeque<Segment>,
    /// Handed over by the writer, not accepted yet.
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

    /// Accepts what fits of what waits and of what is written now; how many bytes were. The closure sees each piece and when
    /// it arrives, and may log it.
    pub(super) fn pump(
        &mut self,
        now: Instant,
        written: Option<Bytes>,
        rng: &mut Random,
        mut log: impl FnMut(Instant, &Bytes) -> Option<usize>,
    ) -> usize {
        let before = self.in_flight_bytes;
        if self.has_backlog() {
            self.queues.get_or_insert_default().backlog.extend(written);
            while self.has_room()
                && let Some(bytes) = self
                    .queues
                    .as_mut()
                    .and_then(|queues| queues.backlog.pop_front())
            {
                self.accept(now, bytes, rng, &mut log);
            }
        } else if let Some(bytes) = written {
            if self.has_room() {
                self.accept(now, bytes, rng, &mut log);
            } else {
                self.queues.get_or_insert_default().backlog.push_back(bytes);
            }
        }
        self.in_flight_bytes - before
    }

    /// What has arrived by now.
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

    /// All that is under way.
    pub(super) fn in_flight(&self) -> impl Iterator<Item = &Segment> {
        self.first
            .iter()
            .chain(self.queues.iter().flat_map(|queues| &queues.in_flight))
    }

    /// The writer is gone, with what the line had not taken yet.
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

    fn accept(
        &mut self,
        now: Instant,
        bytes: Bytes,
        rng: &mut Random,
        log: &mut impl FnMut(Instant, &Bytes) -> Option<usize>,
    ) {
        self.in_flight_bytes += bytes.len();
        self.free_at = self.free_at.max(now) + self.path.transmission_time(bytes.len());
        self.last_arrival = self
            .last_arrival
            .max(self.free_at + self.path.latency.sample(rng));
        let segment = Segment {
            arrives_at: self.last_arrival,
            log_index: log(self.last_arrival, &bytes),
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
    }

    /// Whether the reader has got everything that will ever come.
    pub(super) fn has_ended(&self, now: Instant) -> bool {
        self.closing && self.is_empty() && self.last_arrival <= now
    }
}

/// Where one end of a stream is.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamEnd {
    pub(super) bot: usize,
    pub(super) link: LinkId,
    /// Whether the bot still has it.
    pub(super) alive: bool,
    /// Whether the bot asked not to be given input.
    pub(super) paused: bool,
}

/// A stream: `pipes[0]` carries what `ends[0]` writes.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) ends: [StreamEnd; 2],
    pub(super) pipes: [Pipe; 2],
}
