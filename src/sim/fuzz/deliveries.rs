//! The report of what a hostile member has delivered to an application.

use alloc::collections::BTreeMap;
use core::any::type_name;
use core::fmt;
use core::iter::Sum;

/// How many of a [`HostileMember`](super::HostileMember)'s values have reached an application.
///
/// A typed handle, such as a `Map<Quote>`, rejects a value of another shape before the application
/// sees it. Runs in which it accepts none have not tested the code behind it. [Add up](Sum) the
/// reports of many runs, and call [`assert_reached`](Self::assert_reached). `Display` writes one
/// line for each type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "a run in which no value was accepted has not tested the application"]
pub struct Deliveries {
    pub(super) sent: u64,
    /// The outcomes for each type that the application has tried to decode, by its name.
    pub(super) by_type: BTreeMap<&'static str, DecodingCounts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DecodingCounts {
    pub(super) accepted: u64,
    pub(super) rejected: u64,
}

impl Deliveries {
    /// Returns how often the application has received one of the member's values as a `T`. Each
    /// read of a stored value counts.
    #[must_use]
    pub fn accepted<T>(&self) -> u64 {
        let counts = self.by_type.get(type_name::<T>());
        counts.map_or(0, |counts| counts.accepted)
    }

    /// Checks that the member has got past every typed handle that its values have reached. A
    /// handle that none has reached is unknown here, so also check [`accepted`](Self::accepted) for
    /// each type that the application reads only at certain times.
    ///
    /// # Panics
    ///
    /// Panics with the report if no value was decoded, or if all were rejected for some type.
    #[track_caller]
    pub fn assert_reached(&self) {
        assert!(
            !self.by_type.is_empty() && self.by_type.values().all(|counts| counts.accepted > 0),
            "{self}\nSome handler has received no value. Call `with_type` or `with_sample` for it."
        );
    }
}

impl Sum for Deliveries {
    fn sum<I: Iterator<Item = Self>>(reports: I) -> Self {
        let mut total = Self::default();
        for report in reports {
            total.sent += report.sent;
            for (name, counts) in report.by_type {
                let sum = total.by_type.entry(name).or_default();
                sum.accepted += counts.accepted;
                sum.rejected += counts.rejected;
            }
        }
        total
    }
}

impl fmt::Display for Deliveries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} values sent", self.sent)?;
        for (name, DecodingCounts { accepted, rejected }) in &self.by_type {
            write!(f, "\n{name}: {accepted} accepted, {rejected} rejected")?;
        }
        Ok(())
    }
}
