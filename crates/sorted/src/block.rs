//! The sorted entries in one frame. Rows, indexes and the top have the same form.

use std::ops::Range;

use bytes::Bytes;

use crate::frame::Frame;

/// What an entry has besides its key.
#[derive(Clone, Copy)]
pub(crate) enum Body<'a> {
    Tombstone,
    Frame(Frame),
    Value(&'a [u8]),
}

/// It has at least one entry.
pub(crate) struct Block {
    bytes: Bytes,
    /// Where each entry begins.
    starts: Vec<u32>,
}

impl Block {
    /// `None` if the bytes are no entries.
    pub(crate) fn parse(bytes: Bytes) -> Option<Self> {
        let (mut starts, mut rest) = (Vec::with_capacity(64), &bytes[..]);
        loop {
            starts.push(u32::try_from(bytes.len() - rest.len()).ok()?);
            take_entry(&mut rest)?;
            if rest.is_empty() {
                return Some(Self { bytes, starts });
            }
        }
    }

    pub(crate) fn positions(&self) -> Range<usize> {
        0..self.starts.len()
    }

    pub(crate) fn entry(&self, position: usize) -> (&[u8], Body<'_>) {
        self.entry_from(self.starts[position])
    }

    /// The position of the first entry with at least this key. It may be the end.
    pub(crate) fn seek(&self, key: &[u8]) -> usize {
        self.starts.partition_point(|start| self.entry_from(*start).0 < key)
    }

    /// Shares a key or a value of this block, without a copy.
    pub(crate) fn share(&self, part: &[u8]) -> Bytes {
        self.bytes.slice_ref(part)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.len() + self.starts.capacity() * size_of::<u32>()
    }

    fn entry_from(&self, start: u32) -> (&[u8], Body<'_>) {
        take_entry(&mut &self.bytes[start as usize..]).expect("each entry was parsed")
    }
}

pub(crate) fn put_entry(block: &mut Vec<u8>, key: &[u8], body: Body<'_>) {
    let tag = match body {
        Body::Tombstone => TOMBSTONE,
        Body::Frame(_) => FRAME,
        Body::Value(value) => EMPTY_VALUE + value.len() as u64,
    };
    put_numbers(block, [key.len() as u64, tag]);
    block.extend_from_slice(key);
    match body {
        Body::Tombstone => {}
        Body::Frame(frame) => put_numbers(block, [frame.offset, frame.payload_bytes]),
        Body::Value(value) => block.extend_from_slice(value),
    }
}

#[inline]
fn take_entry<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], Body<'a>)> {
    let (key_bytes, tag) = (take_number(rest)?, take_number(rest)?);
    let key = take_bytes(rest, key_bytes)?;
    let body = match tag {
        TOMBSTONE => Body::Tombstone,
        FRAME => Body::Frame(Frame { offset: take_number(rest)?, payload_bytes: take_number(rest)? }),
        _ => Body::Value(take_bytes(rest, tag - EMPTY_VALUE)?),
    };
    Some((key, body))
}

#[inline]
fn take_bytes<'a>(rest: &mut &'a [u8], length: u64) -> Option<&'a [u8]> {
    rest.split_off(..usize::try_from(length).ok()?)
}

/// Seven bits a byte, the lowest first.
pub(crate) fn put_numbers<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    for mut number in numbers {
        while number > 0x7f {
            out.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        out.push(number.to_le_bytes()[0]);
    }
}

/// No offset or length needs more than nine bytes.
#[inline]
pub(crate) fn take_number(rest: &mut &[u8]) -> Option<u64> {
    let (mut number, mut shift) = (0, 0);
    while shift < 63 {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
    None
}

const TOMBSTONE: u64 = 0;
const FRAME: u64 = 1;
const EMPTY_VALUE: u64 = 2;
