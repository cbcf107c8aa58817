//! The encoding of actors.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Input, Malformed, write_number, write_wide};

/// An actor with a canonical encoding. It is implemented for unsigned integers, byte arrays and strings. A newtype of these can
/// delegate to them, even if its order differs. For other types, encode with [`write_number`](crate::write_number) and
/// [`write_wide`](crate::write_wide), and decode with [`Input`].
///
/// ```
/// use vclock::{ActorCodec, Input, Malformed, VClock};
///
/// #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
/// struct Node(u64);
///
/// impl ActorCodec for Node {
///     const BYTES_MIN: usize = u64::BYTES_MIN;
///
///     fn encode(&self, previous: Option<&Self>, out: &mut Vec<u8>) {
///         self.0.encode(previous.map(|node| &node.0), out);
///     }
///
///     fn decode(previous: Option<&Self>, input: &mut Input<'_>) -> Result<Self, Malformed> {
///         u64::decode(previous.map(|node| &node.0), input).map(Node)
///     }
/// }
///
/// let clock: VClock<Node> = [(Node(7), 2), (Node(9), 1)].into_iter().collect();
/// assert_eq!(VClock::from_bytes(&clock.to_bytes()), Ok(clock));
/// ```
pub trait ActorCodec: Ord + Sized {
    /// The minimum encoded size of an actor, which bounds the number of actors in an input.
    const BYTES_MIN: usize;

    /// Appends the actor. `previous` is the preceding actor, if any. It is never greater in this type's order.
    fn encode(&self, previous: Option<&Self>, out: &mut Vec<u8>);

    /// Decodes an actor that [`encode`](Self::encode) wrote with the same `previous`.
    ///
    /// # Errors
    /// Fails if the input is truncated or not canonical. Implementations need not check the order of actors.
    fn decode(previous: Option<&Self>, input: &mut Input<'_>) -> Result<Self, Malformed>;
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        /// The wrapping difference from the previous actor, because a newtype may have a different order.
        impl ActorCodec for $integer {
            const BYTES_MIN: usize = 1;

            fn encode(&self, previous: Option<&Self>, out: &mut Vec<u8>) {
                write_wide(u64::from(self.wrapping_sub(*previous.unwrap_or(&0))), out);
            }

            fn decode(previous: Option<&Self>, input: &mut Input<'_>) -> Result<Self, Malformed> {
                let step = Self::try_from(input.wide()?).map_err(|_| Malformed::NotCanonical)?;
                Ok(previous.unwrap_or(&0).wrapping_add(step))
            }
        }
    )*};
}

integers!(u8, u16, u32, u64);

/// The raw bytes.
impl<const N: usize> ActorCodec for [u8; N] {
    const BYTES_MIN: usize = N;

    fn encode(&self, _previous: Option<&Self>, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn decode(_previous: Option<&Self>, input: &mut Input<'_>) -> Result<Self, Malformed> {
        input.bytes(N)?.try_into().map_err(|_| Malformed::Truncated)
    }
}

/// Sixteen bytes, most significant first.
impl ActorCodec for u128 {
    const BYTES_MIN: usize = 16;

    fn encode(&self, _previous: Option<&Self>, out: &mut Vec<u8>) {
        self.to_be_bytes().encode(None, out);
    }

    fn decode(_previous: Option<&Self>, input: &mut Input<'_>) -> Result<Self, Malformed> {
        <[u8; 16]>::decode(None, input).map(Self::from_be_bytes)
    }
}

/// Its sixteen bytes.
#[cfg(feature = "uuid")]
impl ActorCodec for uuid::Uuid {
    const BYTES_MIN: usize = 16;

    fn encode(&self, _previous: Option<&Self>, out: &mut Vec<u8>) {
        self.as_bytes().encode(None, out);
    }

    fn decode(_previous: Option<&Self>, input: &mut Input<'_>) -> Result<Self, Malformed> {
        <[u8; 16]>::decode(None, input).map(Self::from_bytes)
    }
}

macro_rules! strings {
    ($($string:ty),*) => {$(
        /// The length and the text. There is no prefix compression, which would let a short input expand greatly.
        impl ActorCodec for $string {
            const BYTES_MIN: usize = 1;

            fn encode(&self, _previous: Option<&Self>, out: &mut Vec<u8>) {
                write_number(self.len() as u64, out);
                out.extend_from_slice(self.as_bytes());
            }

            fn decode(_previous: Option<&Self>, input: &mut Input<'_>) -> Result<Self, Malformed> {
                let length = usize::try_from(input.number()?).map_err(|_| Malformed::Truncated)?;
                let text = core::str::from_utf8(input.bytes(length)?).map_err(|_| Malformed::NotCanonical)?;
                Ok(text.into())
            }
        }
    )*};
}

strings!(String, Box<str>, Arc<str>);
