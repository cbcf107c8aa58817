//! A Bloom filter, which spares a lookup about 99 of 100 files that lack its key.

use xxhash_rust::xxh3::xxh3_64;

#[derive(Clone, Copy)]
pub(crate) struct KeyHash(u64);

impl KeyHash {
    pub(crate) fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }

    /// The bytes and masks of its bits.
    fn bits(self, filter_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        let (low, high) = (self.0 & 0xffff_ffff, self.0 >> 32);
        (0..PROBES).map(move |probe| {
            let bit = (((low + probe * high) & 0xffff_ffff) * (filter_bytes as u64 * 8)) >> 32;
            (usize::try_from(bit / 8).expect("it is within the filter"), 1 << (bit % 8))
        })
    }
}

pub(crate) fn build(keys: &[KeyHash]) -> Vec<u8> {
    let mut filter = vec![0; (keys.len() * BITS_PER_KEY).div_ceil(8).max(BYTES_MIN)];
    for key in keys {
        key.bits(filter.len()).for_each(|(byte, mask)| filter[byte] |= mask);
    }
    filter
}

pub(crate) fn may_have(filter: &[u8], key: KeyHash) -> bool {
    key.bits(filter.len()).all(|(byte, mask)| filter.get(byte).is_none_or(|bits| bits & mask != 0))
}

const BITS_PER_KEY: usize = 10;
const PROBES: u64 = 7;
const BYTES_MIN: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_every_key_and_about_one_in_a_hundred_others() {
        let hashes = Vec::from_iter((0..25_000).map(|number| KeyHash::of(format!("key{number}").as_bytes())));
        let (own, others) = hashes.split_at(5_000);
        let filter = build(own);
        assert!(own.iter().all(|key| may_have(&filter, *key)));
        let wrong = others.iter().filter(|key| may_have(&filter, **key)).count();
        assert!((100..240).contains(&wrong), "{wrong} of 20,000");
    }
}
