//! Reads the first layout, which has one checksum for each record.
//!
//! An *end mark* may follow the last record: an empty one of epoch 0. Without it, the middle of an earlier record looks like a damaged one.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{BLOCK_BYTES, CHECKSUM_BYTES, Contents, GAP, HEADER_BYTES, Header, LOST_COMMIT};

pub(super) const MAGIC: [u8; 8] = *b"cluckWA1";

pub(super) fn read(file: &[u8], owner: u64, epoch: u64) -> Result<Contents, &'static str> {
    let (mut records, mut end) = (Vec::new(), BLOCK_BYTES);
    for offset in (BLOCK_BYTES..file.len()).step_by(BLOCK_BYTES) {
        match parse(file, offset, owner) {
            Some((later, _)) if later > epoch => return Err(LOST_COMMIT),
            Some((same, _)) if same == epoch && offset != end => return Err(GAP),
            Some((same, record)) if same == epoch => {
                end += (HEADER_BYTES + record.len()).next_multiple_of(BLOCK_BYTES);
                records.push(record.to_vec());
            }
            Some(_) | None => {}
        }
    }
    // A record whose first block reads as zeros still has its other blocks, or its end mark.
    let is_unused = file
        .as_chunks::<BLOCK_BYTES>()
        .0
        .iter()
        .skip(end / BLOCK_BYTES)
        .all(|block| *block == [0; BLOCK_BYTES]);
    Ok(Contents { records, is_in_doubt: !is_unused && parse(file, end, owner).is_none() })
}

/// The epoch and the bytes of the record at `offset`, if a whole one starts there.
fn parse(file: &[u8], offset: usize, owner: u64) -> Option<(u64, &[u8])> {
    let rest = file.get(offset..)?;
    let (checksum, header) = Header::decode(rest).filter(|(_, header)| header.offset == offset as u64)?;
    let end = HEADER_BYTES.checked_add(usize::try_from(header.length).ok()?)?;
    let is_whole = xxh3_64_with_seed(rest.get(CHECKSUM_BYTES..end)?, owner) == checksum;
    is_whole.then_some((header.epoch, &rest[HEADER_BYTES..end]))
}
