//! Says which of two HEADs, the status reports of one author, counts: the newer one, and of equal ones that with fewer hops.

use core::cmp::Ordering;

/// What a HEAD is beside the one that is held of its author.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Newness {
    /// It is newer, or the first.
    New,
    /// It is the same, and came a shorter way.
    Nearer,
    /// It is the same.
    Known,
    /// It is older.
    Old,
}

/// Compares a HEAD's version and step with those of the one that is held. A way of unknown length is shorter than none.
pub fn newness<V: Ord, S: Ord>(held: Option<(V, Option<S>)>, told: (V, Option<S>)) -> Newness {
    let Some((version, step)) = held else {
        return Newness::New;
    };
    match told.0.cmp(&version) {
        Ordering::Greater => Newness::New,
        Ordering::Less => Newness::Old,
        Ordering::Equal if told.1.zip(step).is_some_and(|(told, held)| told < held) => {
            Newness::Nearer
        }
        Ordering::Equal => Newness::Known,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_counts_before_a_step() {
        let held = Some((7, Some(3)));
        for (told, expected) in [
            ((8, Some(9)), Newness::New),
            ((7, Some(2)), Newness::Nearer),
            ((7, Some(3)), Newness::Known),
            ((7, None), Newness::Known),
            ((6, Some(1)), Newness::Old),
        ] {
            assert_eq!(newness(held, told), expected, "{told:?}");
        }
        assert_eq!(newness(None, (0, None::<u8>)), Newness::New);
        assert_eq!(newness(Some((7, None)), (7, Some(1))), Newness::Known);
    }
}
