//! Wildcard patterns as IRC servers read them: `*` is any text, and `?` is any one character.

use crate::case::CaseMapping;

/// Returns `true` if some text matches both patterns. A text without wildcards is a pattern too.
///
/// Takes time proportional to the product of the lengths.
pub(super) fn intersects(a: &str, b: &str, mapping: CaseMapping) -> bool {
    let a = mapping.fold(a);
    let b = mapping.fold(b);

    // Most servers match `?` against one byte, and others against one character. That makes a
    // difference only outside ASCII.
    if sequences_intersect(a.as_bytes(), b.as_bytes(), b'*', b'?') {
        return true;
    }
    if a.is_ascii() && b.is_ascii() {
        return false;
    }
    let [a, b] = [&a, &b].map(|text| text.chars().collect::<Vec<_>>());
    sequences_intersect(&a, &b, '*', '?')
}

/// Returns `true` if some text matches both `a` and `b`, in which `star` is `*` and `any` is `?`.
///
/// It searches the product automaton. State `(i, j)` is reachable if some text matches both
/// `a[..i]` and `b[..j]`, where a star at either position may have consumed its end. In the last
/// state, both patterns are used up.
fn sequences_intersect<T: Copy + Eq>(a: &[T], b: &[T], star: T, any: T) -> bool {
    // State `(i, j)` has the index `i * width + j`. Every transition leads to a higher index, so
    // one pass finds all reachable states.
    let width = b.len() + 1;
    let mut reachable = vec![false; (a.len() + 1) * width];
    reachable[0] = true;

    for state in 0..reachable.len() {
        if !reachable[state] {
            continue;
        }
        match (a.get(state / width), b.get(state % width)) {
            // A star either ends here, or consumes the other pattern's next element. Whichever
            // pattern has the star, the two successors are the same: one step in `a`, or one in
            // `b`.
            (x, y) if x == Some(&star) || y == Some(&star) => {
                if x.is_some() {
                    reachable[state + width] = true;
                }
                if y.is_some() {
                    reachable[state + 1] = true;
                }
            }
            (Some(&x), Some(&y)) if x == y || x == any || y == any => {
                reachable[state + width + 1] = true;
            }
            _ => {}
        }
    }

    reachable[reachable.len() - 1]
}

pub(super) fn has_wildcard(pattern: &str) -> bool {
    pattern.contains(['*', '?'])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &[u8], text: &[u8]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some((b'*', rest)) => (0..=text.len()).any(|skip| matches(rest, &text[skip..])),
            Some((first, rest)) => text.split_first().is_some_and(|(byte, text)| {
                (first == byte || *first == b'?') && matches(rest, text)
            }),
        }
    }

    #[test]
    fn case_mapping_decides_which_characters_are_equal() {
        use CaseMapping::*;
        for (a, b, expected) in [
            ("ANN", "ann", [true; 4]),
            ("ann[m]", "ann{m}", [false, true, true, false]),
            ("a~", "a^", [false, true, false, false]),
            ("Ölaf", "ölaf", [false, false, false, true]),
            ("?laf", "ölaf", [true; 4]),
            ("??laf", "ölaf", [true; 4]),
        ] {
            let found =
                [Ascii, Rfc1459, StrictRfc1459, Rfc8265].map(|mapping| intersects(a, b, mapping));
            assert_eq!(found, expected, "{a} {b}");
        }
    }

    proptest! {
        #[test]
        fn intersection_agrees_with_exhaustive_search(a in "[ab*?]{0,4}", b in "[ab*?]{0,4}") {
            let mut texts = (0..=8).flat_map(|len| {
                (0..1u32 << len).map(move |bits| (0..len).map(|at| b"ab"[(bits >> at & 1) as usize]).collect::<Vec<u8>>())
            });
            let expected = texts.any(|text| matches(a.as_bytes(), &text) && matches(b.as_bytes(), &text));
            prop_assert_eq!(intersects(&a, &b, CaseMapping::Ascii), expected);
        }
    }
}
