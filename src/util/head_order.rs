//! Says which of two HEADs, the status reports of one author, counts: the newer one, and of equal ones that with fewer hops.

use core::cmp::Ordering;

/// What a HEAD is beside the one that is held of its author.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadOrder {
    /// It is newer, or the first.
    Newer,
    /// It is the same, and came a shorter way.
    FewerHops,
    /// It is the same.
    Duplicate,
    /// It is older.
    Older,
}

/// Compares a HEAD's version and step with those of the one that is held. A way of unknown length is shorter than none.
pub fn compare_heads<V: Ord, S: Ord>(
    stored: Option<(V, Option<S>)>,
    received: (V, Option<S>),
) -> HeadOrder {
    let Some((version, hops)) = stored else {
        return HeadOrder::Newer;
    };
    match received.0.cmp(&version) {
        Ordering::Greater => HeadOrder::Newer,
        Ordering::Less => HeadOrder::Older,
        Ordering::Equal
            if received
                .1
                .zip(hops)
                .is_some_and(|(received, stored)| received < stored) =>
        {
            HeadOrder::FewerHops
        }
        Ordering::Equal => HeadOrder::Duplicate,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_takes_precedence_over_hop_count() {
        let stored = Some((7, Some(3)));
        for (received, expected) in [
            ((8, Some(9)), HeadOrder::Newer),
            ((7, Some(2)), HeadOrder::FewerHops),
            ((7, Some(3)), HeadOrder::Duplicate),
            ((7, None), HeadOrder::Duplicate),
            ((6, Some(1)), HeadOrder::Older),
        ] {
            assert_eq!(compare_heads(stored, received), expected, "{received:?}");
        }
        assert_eq!(compare_heads(None, (0, None::<u8>)), HeadOrder::Newer);
        assert_eq!(
            compare_heads(Some((7, None)), (7, Some(1))),
            HeadOrder::Duplicate
        );
    }
}
