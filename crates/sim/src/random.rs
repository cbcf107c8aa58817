//! The seeded generator.

/// SplitMix64 (Steele, Lea and Flood, *Fast splittable pseudorandom number generators*, 2014).
///
/// Tests pin seeds, so the sequence of a seed never changes. It is predictable: never derive a secret from it.
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    /// The generator that `seed` determines.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A generator with its own sequence, for one node or disk. Draws from it do not shift the draws of other parts.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self(self.bits())
    }

    /// The next 64 bits.
    #[inline]
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number in `0..bound`, or 0 if `bound` is 0.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        // The high half of the product needs no division. Its bias is at most `bound / 2^64`.
        ((u128::from(self.bits()) * u128::from(bound)) >> 64) as u64
    }

    /// An index into a collection of `len` items, or 0 if `len` is 0.
    #[inline]
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// True with a probability of `1 / count`.
    #[inline]
    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// True with a probability of `chance / 100`.
    #[inline]
    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    /// One of the items, or `None` if there are none.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.index(items.len()))
    }

    /// Up to `count` distinct items in random order, by a partial Fisher-Yates shuffle.
    pub fn sample<T>(&mut self, mut items: Vec<T>, count: usize) -> Vec<T> {
        let count = count.min(items.len());
        for at in 0..count {
            let other = at + self.index(items.len() - at);
            items.swap(at, other);
        }
        items.truncate(count);
        items
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_that_of_splitmix64() {
        let mut random = Random::new(0);
        let drawn = [(); 3].map(|()| random.bits());
        assert_eq!(drawn, [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4, 0x06c4_5d18_8009_454f]);
    }

    #[test]
    fn below_draws_each_number_equally_often() {
        let (mut random, mut counts) = (Random::new(1), [0; 5]);
        (0..5_000).for_each(|_| counts[random.index(5)] += 1);
        assert!(counts.iter().all(|count| (900..1_100).contains(count)), "{counts:?}");
    }

    #[test]
    fn empty_choices_do_not_panic() {
        let mut random = Random::new(2);
        assert_eq!((random.below(0), random.pick::<u8>(&[])), (0, None));
        assert!(random.sample(Vec::<u8>::new(), 3).is_empty());
    }

    #[test]
    fn sample_never_repeats_an_item() {
        let mut random = Random::new(3);
        for count in 0..12 {
            let mut drawn = random.sample((0..10).collect(), count);
            drawn.sort_unstable();
            drawn.dedup();
            assert_eq!(drawn.len(), count.min(10));
        }
    }

    #[test]
    fn forks_differ_from_each_other_and_from_their_parent() {
        let mut parent = Random::new(4);
        let (first, second) = (parent.fork().bits(), parent.fork().bits());
        assert!(first != second && second != parent.bits());
    }
}
