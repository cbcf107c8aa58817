//! The keys that rings place.

use alloc::string::String;
use alloc::vec::Vec;

use crate::address::Text;

/// A key of a ring: a string, a byte string, an integer, or a reference to anything that is `AsRef<[u8]>`, such as a `&Uuid`.
///
/// A key's place depends only on its bytes. Those of an integer are its decimal digits, so its width does not matter, and a caller that
/// has it as text finds the same node. To match a system that hashes integers in binary, pass `to_be_bytes()`.
///
/// ```
/// let ring = hashring::HashRing::from_nodes(["ash", "birch", "cedar"])?;
/// let owner = ring.owner("42");
/// assert_eq!(ring.owner(&String::from("42")), owner);
/// assert_eq!(ring.owner(b"42"), owner);
/// assert_eq!(ring.owner(42_u64), owner);
/// # Ok::<(), hashring::RingError>(())
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a key of a ring",
    note = "pass an integer by value, and anything that is `AsRef<[u8]>` by reference"
)]
pub trait RingKey {
    /// The bytes that are hashed.
    fn ring_key(self) -> impl AsRef<[u8]>;
}

// An implementation for each `T: AsRef<[u8]>` would exclude those for integers.
#[diagnostic::do_not_recommend]
impl<T: AsRef<[u8]> + ?Sized> RingKey for &T {
    #[inline]
    fn ring_key(self) -> impl AsRef<[u8]> {
        self
    }
}

impl RingKey for String {
    #[inline]
    fn ring_key(self) -> impl AsRef<[u8]> {
        self
    }
}

impl RingKey for Vec<u8> {
    #[inline]
    fn ring_key(self) -> impl AsRef<[u8]> {
        self
    }
}

impl<const LEN: usize> RingKey for [u8; LEN] {
    #[inline]
    fn ring_key(self) -> impl AsRef<[u8]> {
        self
    }
}

macro_rules! integer_key {
    ($($integer:ty)*) => {$(
        impl RingKey for $integer {
            fn ring_key(self) -> impl AsRef<[u8]> {
                Text::of(&self)
            }
        }
    )*};
}

integer_key! { u8 u16 u32 u64 u128 usize i8 i16 i32 i64 i128 isize }
