//! A fast hash for lookups within one process. It is never stored or sent.

/// Combines two hashes.
#[inline]
#[must_use]
pub fn mix(one: u64, other: u64) -> u64 {
    let product = u128::from(one ^ 0x9E37_79B9_7F4A_7C15) * u128::from(other ^ 0xD6E8_FEB8_6659_FD93);
    product as u64 ^ (product >> 64) as u64
}

/// The compiler folds it for a constant.
#[inline(always)]
#[must_use]
pub fn hash(bytes: &[u8]) -> u64 {
    let length = bytes.len() as u64;
    if let Some(last) = bytes.last_chunk::<16>() {
        let add = |hash: u64, block: &[u8; 16]| {
            let block = u128::from_le_bytes(*block);
            mix(hash ^ block as u64, (block >> 64) as u64)
        };
        return bytes.as_chunks().0.iter().fold(add(mix(length, 0), last), add);
    }
    match bytes.first_chunk().zip(bytes.last_chunk()) {
        Some((first, last)) => mix(mix(length, u64::from_le_bytes(*first)), u64::from_le_bytes(*last)),
        None => mix(length, bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte))),
    }
}
