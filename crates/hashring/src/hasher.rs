//! The key hashes of other systems.

use core::fmt;

use crate::key::RingKey;

/// How a ring of given points or slots hashes its keys.
///
/// ```
/// use hashring::{KeyHasher, Ring};
///
/// let by_length = KeyHasher::new_32("length", |key| key.len() as u32);
/// let ring = Ring::from_slots(by_length, 2, [(0..=0, "even"), (1..=1, "odd")])?;
/// assert_eq!(ring.owner("one"), Some(&"odd"));
/// # Ok::<(), hashring::RingError>(())
/// ```
#[derive(Clone, Copy)]
pub struct KeyHasher {
    pub(crate) name: &'static str,
    function: Function,
}

#[derive(Clone, Copy)]
enum Function {
    Narrow(fn(&[u8]) -> u32),
    Wide(fn(&[u8]) -> u64),
}

impl KeyHasher {
    /// The hash of ketama: the first four bytes of MD5, little endian.
    #[cfg(feature = "ketama")]
    pub const KETAMA: Self = Self::new_32("ketama", crate::fleet::ketama::hash);

    /// CRC-32, the hash of nginx and of librdkafka's default partitioner.
    #[cfg(any(feature = "nginx", feature = "kafka"))]
    pub const CRC32: Self = Self::new_32("crc32", crc32fast::hash);

    /// The hash of Redis Cluster, which has 16,384 slots: CRC-16 of the key's `{hash tag}`, or of a whole key that has none.
    #[cfg(feature = "redis")]
    pub const REDIS: Self = Self::new_32("redis", redis);

    /// The hash of Kafka's Java producer and of librdkafka's `murmur2` partitioner. A slot is a partition.
    #[cfg(feature = "kafka")]
    pub const KAFKA: Self = Self::new_32("kafka", kafka);

    /// Wraps a 32-bit hash. Functions cannot be compared, so the name identifies it in `==`, diffs and fingerprints.
    pub const fn new_32(name: &'static str, hash: fn(&[u8]) -> u32) -> Self {
        KeyHasher { name, function: Function::Narrow(hash) }
    }

    /// Wraps a 64-bit hash. The name identifies it, as in [`new_32`](Self::new_32).
    pub const fn new_64(name: &'static str, hash: fn(&[u8]) -> u64) -> Self {
        KeyHasher { name, function: Function::Wide(hash) }
    }

    /// Hashes a key.
    #[inline]
    pub fn hash(&self, key: impl RingKey) -> u64 {
        let key = key.ring_key();
        match self.function {
            Function::Narrow(hash) => u64::from(hash(key.as_ref())),
            Function::Wide(hash) => hash(key.as_ref()),
        }
    }

    /// The left shift that spreads the hash's values over all tokens.
    #[inline]
    pub(crate) fn shift(&self) -> u32 {
        match self.function {
            Function::Narrow(_) => 32,
            Function::Wide(_) => 0,
        }
    }
}

impl PartialEq for KeyHasher {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.shift() == other.shift()
    }
}

impl Eq for KeyHasher {}

impl fmt::Debug for KeyHasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyHasher").field(&self.name).finish()
    }
}

#[cfg(feature = "redis")]
fn redis(key: &[u8]) -> u32 {
    static CRC16: crc::Crc<u16> = crc::Crc::<u16>::new(&crc::CRC_16_XMODEM);
    u32::from(CRC16.checksum(hash_tag(key).unwrap_or(key)))
}

/// The bytes between the first `{` and the next `}`, if there are any.
#[cfg(feature = "redis")]
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|&byte| byte == b'{')?;
    let rest = &key[open + 1..];
    let length = rest.iter().position(|&byte| byte == b'}')?;
    (length > 0).then_some(&rest[..length])
}

/// Austin Appleby's MurmurHash2, with Kafka's seed and without the sign bit.
#[cfg(feature = "kafka")]
fn kafka(key: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    let multiply = |value: u32| value.wrapping_mul(0x5bd1_e995);
    let (words, tail) = key.as_chunks();
    let mut hash = SEED ^ key.len() as u32;
    for &word in words {
        let word = multiply(u32::from_le_bytes(word));
        hash = multiply(hash) ^ multiply(word ^ (word >> 24));
    }
    if !tail.is_empty() {
        let word = tail.iter().rfold(0, |word, &byte| (word << 8) | u32::from(byte));
        hash = multiply(hash ^ word);
    }
    hash = multiply(hash ^ (hash >> 13));
    (hash ^ (hash >> 15)) & 0x7fff_ffff
}
