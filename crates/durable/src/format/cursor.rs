//! Cursors: a place as opaque text, with a checksum that binds it to what it is a place in.

use bytes::Bytes;
use serde::Serialize;
use shards::encode;

use crate::error::Error;

pub(crate) fn write(place: &[u8], within: &impl Serialize) -> String {
    let bytes = [&checksum(place, within), place].concat();
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

pub(crate) fn parse(cursor: &str, within: &impl Serialize) -> Result<Bytes, Error> {
    let byte = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
    let bytes: Option<Vec<u8>> = cursor.as_bytes().chunks(2).map(byte).collect();
    match bytes.as_deref().and_then(<[u8]>::split_first_chunk) {
        Some((sum, place)) if *sum == checksum(place, within) => Ok(Bytes::copy_from_slice(place)),
        _ => Err(Error::invalid(
            "the cursor is malformed, or belongs to another collection, index, stream or store",
        )),
    }
}

fn checksum(place: &[u8], within: &impl Serialize) -> [u8; 6] {
    let [sum @ .., _, _] = xxhash_rust::xxh3::xxh3_64(&encode(&(place, within))).to_le_bytes();
    sum
}
