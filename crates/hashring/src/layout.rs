//! Layout V1: the positions of points and keys. It is frozen, and pinned by golden files.

use alloc::vec::Vec;
use core::fmt;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::fleet::Fleet;
use crate::members::Member;
use crate::node::RingNode;
use crate::ring::WEIGHT_DEFAULT;

/// The layout version that this crate computes. A new layout would get a new number, and the old one would remain.
pub const LAYOUT_VERSION: u32 = 1;

/// The position of a key or a point on the ring. The 2^64 tokens ascend clockwise, and wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct Token(u64);

impl Token {
    /// The first token.
    pub const MIN: Token = Token(0);
    /// The last token, just before the first.
    pub const MAX: Token = Token(u64::MAX);

    /// Creates a token from its numeric value.
    #[inline]
    pub const fn new(position: u64) -> Self {
        Token(position)
    }

    /// Returns the token's numeric value.
    #[inline]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl From<u64> for Token {
    fn from(position: u64) -> Self {
        Token(position)
    }
}

impl From<Token> for u64 {
    fn from(token: Token) -> Self {
        token.0
    }
}

impl fmt::Display for Token {
    /// Sixteen hexadecimal digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&alloc::format!("{:016x}", self.0))
    }
}

/// A 32-byte digest of a ring's layout version, seed, ids, weights and zones. Rings with equal fingerprints place every key
/// identically.
///
/// ```
/// use hashring::HashRing;
///
/// let one = HashRing::from_nodes(["a", "b"])?;
/// let other = HashRing::from_nodes(["b", "a"])?;
/// assert_eq!(one.fingerprint(), other.fingerprint());
/// # Ok::<(), hashring::RingError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// The bytes.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl From<[u8; 32]> for Fingerprint {
    fn from(bytes: [u8; 32]) -> Self {
        Fingerprint(bytes)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({self})")
    }
}

/// The settings that place points and keys. Points and keys use different seeds, so that a key named like a point does not land on it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Layout {
    seed: u64,
    seed_points: u64,
    seed_keys: u64,
    points_per_weight: u32,
    /// Another system's layout, which overrides the other fields.
    fleet: Option<Fleet>,
}

impl Layout {
    pub(crate) fn new(seed: u64) -> Self {
        Layout {
            seed,
            seed_points: xxh3_64_with_seed(b"clusterluck hashring v1 points", seed),
            seed_keys: xxh3_64_with_seed(b"clusterluck hashring v1 keys", seed),
            points_per_weight: 1,
            fleet: None,
        }
    }

    pub(crate) fn of_fleet(fleet: Fleet) -> Self {
        Layout { fleet: Some(fleet), ..Self::new(0) }
    }

    /// The same layout with relative weights.
    pub(crate) fn relative(self) -> Self {
        Layout { points_per_weight: WEIGHT_DEFAULT, ..self }
    }

    pub(crate) fn is_relative(&self) -> bool {
        self.points_per_weight > 1
    }

    pub(crate) fn fleet(&self) -> Option<&Fleet> {
        self.fleet.as_ref()
    }

    /// Whether every key has the same token in both layouts.
    pub(crate) fn same_tokens(&self, other: &Self) -> bool {
        match (self.fleet(), other.fleet()) {
            (None, None) => self.seed == other.seed,
            (Some(one), Some(other)) => one.same_tokens(other),
            _ => false,
        }
    }

    /// The number of points for a weight in V1.
    pub(crate) fn point_count(&self, weight: u32) -> u64 {
        u64::from(weight) * u64::from(self.points_per_weight)
    }

    #[inline]
    pub(crate) fn token(&self, key: &[u8]) -> Token {
        match &self.fleet {
            None => self.token_v1(key),
            Some(fleet) => fleet.token(key),
        }
    }

    #[inline]
    pub(crate) fn token_v1(&self, key: &[u8]) -> Token {
        Token(xxh3_64_with_seed(key, self.seed_keys))
    }

    /// The points that a node gains in V1 between two weights, by number, not by position.
    pub(crate) fn points(&self, id: &[u8], from: u32, to: u32) -> impl Iterator<Item = u64> + use<> {
        let mut name = Vec::with_capacity(id.len() + 4);
        name.extend_from_slice(id);
        name.extend_from_slice(&[0; 4]);
        let (number_at, seed) = (id.len(), self.seed_points);
        (from * self.points_per_weight..to * self.points_per_weight).map(move |number| {
            name[number_at..].copy_from_slice(&number.to_le_bytes());
            xxh3_64_with_seed(&name, seed)
        })
    }

    /// Over members in the order of their ids.
    pub(crate) fn fingerprint<'a, N: RingNode + 'a>(
        &self,
        members: impl ExactSizeIterator<Item = Member<'a, N>>,
    ) -> Fingerprint {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"clusterluck hashring");
        hasher.update(&LAYOUT_VERSION.to_le_bytes());
        hasher.update(&self.seed.to_le_bytes());
        hasher.update(&(members.len() as u32).to_le_bytes());
        for member in members {
            write_member(member, |bytes| {
                hasher.update(bytes);
            });
        }
        if self.is_relative() {
            hasher.update(b"relative weights");
        }
        Fingerprint(*hasher.finalize().as_bytes())
    }
}

/// Emits one member's bytes for the fingerprint and the snapshot: the id with a u16 length prefix, the weight as u32, a zone
/// flag byte, and the zone name with a u16 length prefix. All integers are little endian.
pub(crate) fn write_member<N: RingNode>(member: Member<'_, N>, mut write: impl FnMut(&[u8])) {
    write_bytes(member.node.ring_id().as_ref(), &mut write);
    write(&member.weight.to_le_bytes());
    write(&[u8::from(member.zone.is_some())]);
    if let Some(zone) = member.zone {
        write_bytes(zone.as_str().as_bytes(), &mut write);
    }
}

fn write_bytes(bytes: &[u8], write: &mut impl FnMut(&[u8])) {
    let length = u16::try_from(bytes.len()).expect("insertion refuses ids and zones over 65,535 bytes");
    write(&length.to_le_bytes());
    write(bytes);
}
