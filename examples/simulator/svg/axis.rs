//! A linear time axis for charts, with ticks at round values.

use interbot::Instant;

use super::text;

const SECOND: u64 = 1_000_000_000;

/// The candidate spacings between the ticks of a chart's time axis, in seconds, from one minute to
/// five days.
const LONG: [u64; 14] = [
    60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 10_800, 21_600, 43_200, 86_400, 172_800, 432_000,
];

/// Maps a time range to a range of x coordinates.
#[derive(Clone, Copy, Debug)]
pub(super) struct Axis {
    from: u64,
    to: u64,
    left: f64,
    width: f64,
}

impl Axis {
    /// Creates an axis. An empty time range is extended to one millisecond.
    pub(super) fn new(from: Instant, to: Instant, left: f64, width: f64) -> Self {
        let (from, to) = (from.as_nanos(), to.as_nanos());
        let to = if to > from {
            to
        } else {
            from.saturating_add(1_000_000)
        };
        Self {
            from: from.min(to - 1),
            to,
            left,
            width,
        }
    }

    pub(super) fn x(&self, at: Instant) -> f64 {
        let nanos = at.as_nanos().clamp(self.from, self.to) - self.from;
        self.left + self.width * (nanos as f64 / (self.to - self.from) as f64)
    }

    /// Returns up to roughly `max` ticks for the time axis, with their labels.
    pub(super) fn ticks(&self, max: u64) -> Vec<(Instant, String)> {
        let step = steps()
            .find(|step| (self.to - self.from) / step < max.max(1))
            .unwrap_or(u64::MAX);
        let mut at = self.from.div_ceil(step).checked_mul(step);
        let mut out = Vec::new();
        while let Some(tick) = at.filter(|tick| *tick <= self.to) {
            out.push(Instant::from_nanos(tick));
            at = tick.checked_add(step);
        }
        let names = text::tick_labels(&out);
        out.into_iter().zip(names).collect()
    }
}

/// Returns the candidate spacings between the ticks of a chart's time axis, in nanoseconds and in
/// increasing order.
fn steps() -> impl Iterator<Item = u64> {
    let round = |unit: u64| {
        let powers = (0..20).map_while(move |power| unit.checked_mul(10_u64.checked_pow(power)?));
        powers.flat_map(|power| {
            [1, 2, 5]
                .into_iter()
                .filter_map(move |times| power.checked_mul(times))
        })
    };
    let short = round(1).take_while(|step| *step <= 20 * SECOND);
    short
        .chain(LONG.into_iter().map(|seconds| seconds * SECOND))
        .chain(round(10 * 86_400 * SECOND))
}
