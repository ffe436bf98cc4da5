//! Members sign again and again, and a signature costs half as much to check where multiples of its key are at hand.
//!
//! The equation R = sB − hA takes 256 doublings and some 80 additions. With a [`Comb`] for each of the two points it takes 7 and 65. Each thread
//! keeps combs for the keys that it meets most, 82 kB for each and 2.7 MB at most. No verdict depends on them, and all that they work on is public.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cell::RefCell;

use curve25519_dalek::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek::edwards::CompressedEdwardsY;
use curve25519_dalek::traits::Identity as _;
use curve25519_dalek::{EdwardsPoint, Scalar};
use sha2::{Digest as _, Sha512};

/// Keys that each thread remembers; those that begin alike compete for one place.
const KEYS: usize = 32;
/// Checks after which a key gets its comb: they would have saved about what it costs. Strangers come but once.
const EARNED: u8 = 8;
/// Checks of other keys in a row that a key keeps its place for, at most.
const MAX_CREDIT: u8 = 2 * EARNED;

/// Bits that one addition takes care of.
const TEETH: usize = 8;
/// How far apart they stand.
const SPACING: usize = 8;
/// Tables of a comb, each for a run of bits.
const BLOCKS: usize = 256 / (TEETH * SPACING);
/// Points of a table: the other half are their negatives.
const POINTS: usize = 1 << (TEETH - 1);

std::thread_local! {
    static SEEN: RefCell<SeenKeys> = const { RefCell::new(SeenKeys { base: None, keys: Vec::new() }) };
}

struct SeenKeys {
    base: Option<Comb>,
    keys: Vec<SeenKey>,
}

#[derive(Default)]
struct SeenKey {
    key: [u8; 32],
    /// One more for each of its checks, and one less for each of another key.
    credit: u8,
    /// That of −A.
    comb: Option<Box<Comb>>,
}

/// Whether the signature is the key's, or nothing if the key has no comb. The key and R are checked already.
pub(super) fn verify(key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> Option<bool> {
    // A thread that is ending has none any more.
    let verdict = SEEN.try_with(|seen| {
        let SeenKeys { base, keys } = &mut *seen.borrow_mut();
        keys.resize_with(KEYS, SeenKey::default);
        let comb = keys[usize::from(key[0]) % KEYS].meet(key)?;
        let base = base.get_or_insert_with(|| Comb::new(ED25519_BASEPOINT_POINT));
        let (r, s) = (signature.first_chunk::<32>()?, signature.last_chunk()?);
        let Some(s) = Option::from(Scalar::from_canonical_bytes(*s)) else {
            return Some(false);
        };
        let h = Sha512::new()
            .chain_update(r)
            .chain_update(key)
            .chain_update(message)
            .finalize();
        Some(
            sum([
                (base, s),
                (comb, Scalar::from_bytes_mod_order_wide(&h.into())),
            ])
            .compress()
            .0 == *r,
        )
    });
    verdict.ok()?
}

impl SeenKey {
    /// Counts a check by a key that belongs in this place, and gives its comb once it has one.
    fn meet(&mut self, key: &[u8; 32]) -> Option<&Comb> {
        if self.key != *key {
            self.credit = self.credit.saturating_sub(1);
            if self.credit > 0 {
                return None;
            }
            *self = Self {
                key: *key,
                ..Self::default()
            };
        }
        self.credit = MAX_CREDIT.min(self.credit + 1);
        if self.comb.is_none() && self.credit >= EARNED {
            self.comb = Some(Box::new(Comb::new(-CompressedEdwardsY(*key).decompress()?)));
        }
        self.comb.as_deref()
    }
}

/// Multiples of a point, for a signed comb (Hamburg, *Fast and compact elliptic-curve cryptography*, 2012, section 3.3).
///
/// An odd number is a sum of ±2ⁱ over all 256 places. A table has those sums for its teeth in which the highest counts plus; the bits of an index
/// say which others do.
struct Comb {
    point: EdwardsPoint,
    tables: Vec<EdwardsPoint>,
}

impl Comb {
    fn new(point: EdwardsPoint) -> Self {
        let (mut tables, mut tooth) = (Vec::with_capacity(BLOCKS * POINTS), point);
        for block in 0..BLOCKS {
            let (mut lowest, mut twice) = (EdwardsPoint::identity(), [point; TEETH]);
            for (at, twice) in twice.iter_mut().enumerate() {
                lowest = if at == TEETH - 1 {
                    lowest + tooth
                } else {
                    lowest - tooth
                };
                *twice = tooth + tooth;
                tooth = (1..SPACING).fold(*twice, |tooth, _| tooth + tooth);
            }
            tables.push(lowest);
            for index in 1..POINTS {
                tables.push(
                    tables[block * POINTS + (index & (index - 1))]
                        + twice[index.trailing_zeros() as usize],
                );
            }
        }
        Self { point, tables }
    }

    /// Adds what the teeth meet at one of their positions.
    fn add_to(&self, sum: &mut EdwardsPoint, signs: &[u64; BLOCKS], position: usize) {
        for (table, signs) in self.tables.chunks(POINTS).zip(signs) {
            let index = (0..TEETH).fold(0, |index, at| {
                index | ((signs >> (position + at * SPACING)) as usize & 1) << at
            });
            if index >= POINTS {
                *sum += &table[index - POINTS]
            } else {
                *sum -= &table[POINTS - 1 - index]
            }
        }
    }
}

/// For each place whether it counts plus: the bits of (number + 2²⁵⁶) / 2. An even number comes out greater by 1.
fn signs(number: &Scalar) -> [u64; BLOCKS] {
    let (words, _) = number.as_bytes().as_chunks::<8>();
    let word = |index: usize| words.get(index).copied().map_or(1, u64::from_le_bytes);
    core::array::from_fn(|index| word(index) >> 1 | word(index + 1) << 63)
}

/// The sum of multiples of points, which share their doublings. It holds for points of any order.
fn sum(terms: [(&Comb, Scalar); 2]) -> EdwardsPoint {
    let (mut sum, signs) = (
        EdwardsPoint::identity(),
        terms.map(|(_, number)| signs(&number)),
    );
    for position in (0..SPACING).rev() {
        terms
            .iter()
            .zip(&signs)
            .for_each(|((comb, _), signs)| comb.add_to(&mut sum, signs, position));
        if position > 0 {
            sum += sum;
        }
    }
    let even = terms
        .iter()
        .filter(|(_, number)| number.as_bytes()[0] & 1 == 0);
    even.fold(sum, |sum, (comb, _)| sum - comb.point)
}

#[cfg(test)]
mod tests {
    use curve25519_dalek::constants::EIGHT_TORSION;

    use super::*;

    #[test]
    fn combs_give_the_multiples_of_points_of_any_order() {
        let drawn = |seed: u8| Scalar::from_bytes_mod_order_wide(&Sha512::digest([seed]).into());
        let edges = [0_u128, 1, 2, u128::MAX]
            .map(Scalar::from)
            .into_iter()
            .flat_map(|number| [number, -number]);
        let numbers: Vec<Scalar> = edges.chain((0..8).map(drawn)).collect();
        let base = Comb::new(ED25519_BASEPOINT_POINT);
        for (seed, torsion) in (8..).zip(EIGHT_TORSION) {
            let point = EdwardsPoint::mul_base(&drawn(seed)) + torsion;
            let comb = Comb::new(point);
            for (s, h) in numbers
                .iter()
                .flat_map(|s| numbers.iter().map(move |h| (*s, *h)))
            {
                let wanted = EdwardsPoint::vartime_double_scalar_mul_basepoint(&h, &point, &s);
                assert_eq!(sum([(&base, s), (&comb, h)]), wanted, "{seed}: {s:?} {h:?}");
            }
        }
    }

    #[test]
    fn a_key_earns_its_comb_and_passers_by_do_not_take_it() {
        let [member, other] =
            [1_u8, 2].map(|number| EdwardsPoint::mul_base(&number.into()).compress().0);
        let mut place = SeenKey::default();
        let mut meet = |key, times| (0..times).filter(|_| place.meet(key).is_some()).count();
        assert_eq!([meet(&member, 7), meet(&member, 20)], [0, 20]);
        assert_eq!([meet(&other, 15), meet(&member, 1)], [0, 1]);
        assert_eq!(
            [meet(&other, 8), meet(&other, 1), meet(&member, 1)],
            [0, 1, 0]
        );
    }
}
