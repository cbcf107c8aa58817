//! Notices when a `Decimal` rounds a text in postcard. With `serde-str` it has the signature of a `String`, so no type differs.

use std::convert::Infallible;

use postcard::UnexpectedEnd;
use postcard::de_flavors::{Flavor, Slice};
use serde::de::DeserializeOwned;

use super::PostcardError;
use crate::cbor::{self, Error};
use crate::erased::BodySlot;

/// What is known after a value was read.
pub(crate) struct Remainder {
    pub(super) bytes: usize,
    /// How many of its texts a `Decimal` would round.
    pub(super) long_decimals: usize,
}

#[inline]
pub(crate) fn take<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, Remainder), PostcardError> {
    let mut deserializer =
        postcard::Deserializer::from_flavor(Counting { slice: Slice::new(bytes), long_decimals: 0 });
    let value = T::deserialize(&mut deserializer)?;
    Ok((value, deserializer.finalize()?))
}

/// Fails if a value has a `Decimal`, and has lost one of the long texts that it was read from.
#[cold]
pub(crate) fn check(slot: &dyn BodySlot, long_decimals: usize) -> Result<(), Error> {
    if long_decimals == 0 || !cbor::has_decimal(slot.sendable()) {
        return Ok(());
    }
    let (mut written, mut kept) = (Vec::new(), 0);
    slot.sendable().append_compact(&mut written, false)?;
    slot.with_another(&mut |copy| kept = copy.read_postcard(&written).map_or(0, |rest| rest.long_decimals));
    if kept >= long_decimals { Ok(()) } else { Err(Error::rounded(slot.target_type())) }
}

struct Counting<'de> {
    slice: Slice<'de>,
    long_decimals: usize,
}

impl<'de> Flavor<'de> for Counting<'de> {
    type Remainder = Remainder;
    type PopError = UnexpectedEnd;
    type FinalizeError = Infallible;

    #[inline]
    fn pop(&mut self) -> Result<u8, UnexpectedEnd> {
        self.slice.pop()
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.slice.size_hint()
    }

    #[inline]
    fn try_take_n(&mut self, count: usize) -> Result<&'de [u8], UnexpectedEnd> {
        let bytes = self.slice.try_take_n(count)?;
        if bytes.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'_' | b'e' | b'E')) {
            self.long_decimals += usize::from(str::from_utf8(bytes).is_ok_and(cbor::is_long_decimal));
        }
        Ok(bytes)
    }

    #[inline]
    fn finalize(self) -> Result<Remainder, Infallible> {
        Ok(Remainder { bytes: self.slice.finalize()?.len(), long_decimals: self.long_decimals })
    }
}
