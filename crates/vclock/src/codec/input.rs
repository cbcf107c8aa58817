//! The decoder's input, and the two number encodings.

use alloc::vec::Vec;

/// The remaining bytes of the input.
#[derive(Clone, Debug)]
pub struct Input<'a> {
    bytes: &'a [u8],
}

/// The reason why a part of an entry could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The input is truncated.
    Truncated,
    /// The encoding is not canonical.
    NotCanonical,
}

impl<'a> Input<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// How many bytes are left.
    pub const fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether no byte is left.
    pub const fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The next `count` bytes.
    ///
    /// # Errors
    /// [`Malformed::Truncated`] when fewer are left.
    pub fn bytes(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.bytes.split_at_checked(count).ok_or(Malformed::Truncated)?;
        self.bytes = rest;
        Ok(taken)
    }

    /// The next byte.
    ///
    /// # Errors
    /// [`Malformed::Truncated`] when none is left.
    pub fn byte(&mut self) -> Result<u8, Malformed> {
        Ok(self.bytes(1)?[0])
    }

    /// Reads a LEB128 number: seven bits per byte, least significant first.
    ///
    /// # Errors
    /// [`Malformed::Truncated`], or [`Malformed::NotCanonical`] for more bytes or bits than the number needs.
    pub fn number(&mut self) -> Result<u64, Malformed> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            let last = byte < 0x80;
            if (bits << shift) >> shift != bits || (last && bits == 0 && shift > 0) {
                return Err(Malformed::NotCanonical);
            }
            number |= bits << shift;
            if last {
                return Ok(number);
            }
        }
        Err(Malformed::NotCanonical)
    }

    /// Reads a number whose first byte holds its length in the upper half, and four of its bits in the lower half.
    ///
    /// # Errors
    /// [`Malformed::Truncated`], or [`Malformed::NotCanonical`] for more bytes or bits than the number needs.
    pub fn wide(&mut self) -> Result<u64, Malformed> {
        let first = self.byte()?;
        let (more, top) = (first >> 4, u64::from(first & 0x0f));
        let rest = self.bytes(usize::from(more))?;
        if more > 8 || (more == 8 && top != 0) {
            return Err(Malformed::NotCanonical);
        }
        let number = rest.iter().fold(top, |number, byte| number << 8 | u64::from(*byte));
        if wide_bytes(number) != rest.len() { Err(Malformed::NotCanonical) } else { Ok(number) }
    }
}

/// Appends a number for [`Input::number`]: seven bits per byte, so values up to 127 take one byte. For use in a custom
/// [`ActorCodec`](crate::ActorCodec).
pub fn write_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends a number for [`Input::wide`], with half a byte of overhead and at most nine bytes. For use in a custom
/// [`ActorCodec`](crate::ActorCodec) with random ids.
pub fn write_wide(number: u64, out: &mut Vec<u8>) {
    let more = wide_bytes(number);
    let top = if more == 8 { 0 } else { (number >> (8 * more)) as u8 };
    out.push((more as u8) << 4 | top);
    out.extend_from_slice(&number.to_be_bytes()[8 - more..]);
}

/// How many whole bytes a number needs beyond its top four bits.
fn wide_bytes(number: u64) -> usize {
    let bits = 64 - number.leading_zeros() as usize;
    bits.saturating_sub(4).div_ceil(8)
}
