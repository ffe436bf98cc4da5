//! Ordering of HEADs: first by version, then by hop count.

use core::cmp::Ordering;

/// The result of comparing a received HEAD with the stored HEAD of the same author.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadOrder {
    /// The received HEAD has a higher version than the stored one, or is the first one received
    /// from its author.
    Newer,
    /// The received HEAD has the same version as the stored one, and arrived over fewer hops.
    FewerHops,
    /// The received HEAD has the same version as the stored one, and did not arrive over fewer
    /// hops.
    Duplicate,
    /// The received HEAD has a lower version than the stored one.
    Older,
}

/// Compares a received HEAD with the stored one. Each is given as `(version, hop count)`.
///
/// If the versions are equal and either hop count is `None`, the result is
/// [`HeadOrder::Duplicate`].
pub fn compare_heads<V: Ord, S: Ord>(
    stored: Option<(V, Option<S>)>,
    received: (V, Option<S>),
) -> HeadOrder {
    let Some((stored_version, stored_hops)) = stored else {
        return HeadOrder::Newer;
    };
    let (version, hops) = received;

    match version.cmp(&stored_version) {
        Ordering::Greater => HeadOrder::Newer,
        Ordering::Less => HeadOrder::Older,
        Ordering::Equal => match (hops, stored_hops) {
            (Some(hops), Some(stored_hops)) if hops < stored_hops => HeadOrder::FewerHops,
            _ => HeadOrder::Duplicate,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_status_report_replaces_older_one_despite_more_hops() {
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
