//! A checksum for redb's header, whose flags have none.
//!
//! One flag names the current one of two commit slots. After a two-phase commit redb trusts it, so a flipped bit would silently
//! roll that commit back. The checksum follows the header in its sector, and is written with it. Release 0.1.3 ignores it.

use xxhash_rust::xxh3::xxh3_64;

/// If this write of redb is its header, the bytes to write instead.
pub(crate) fn with_checksum(offset: u64, written: &[u8]) -> Option<Vec<u8>> {
    (offset == 0 && written.len() == HEADER_BYTES)
        .then(|| [written, &xxh3_64(written).to_le_bytes()].concat())
}

/// The flags as they were written, if one of them has flipped. redb finds other damage itself.
pub(crate) fn corrected_flags(stored: &[u8; BYTES]) -> Option<u8> {
    let (header, checksum) = stored.split_last_chunk()?;
    let mut corrected = header.to_vec();
    (0..u8::BITS).map(|bit| header[FLAGS_OFFSET] ^ (1 << bit)).find(|flags| {
        corrected[FLAGS_OFFSET] = *flags;
        xxh3_64(&corrected) == u64::from_le_bytes(*checksum)
    })
}

/// With the checksum.
pub(crate) const BYTES: usize = HEADER_BYTES + size_of::<u64>();
/// In redb's file format 3.
pub(crate) const FLAGS_OFFSET: usize = 9;
/// Likewise.
const HEADER_BYTES: usize = 320;
