//! The layout with one checksum for each record.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{BLOCK_BYTES, CHECKSUM_BYTES, Contents, GAP, HEADER_BYTES, Header, LOST_COMMIT};

pub(super) fn encode(header: Header, record: &[u8], owner: u64) -> Vec<u8> {
    let mut bytes = [header.encode().as_flattened(), record].concat();
    let checksum = xxh3_64_with_seed(&bytes[CHECKSUM_BYTES..], owner);
    bytes[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// An empty record of epoch 0, which follows the last record. Otherwise the middle of an earlier record would look like a damaged one.
pub(super) fn end_mark(offset: u64, owner: u64) -> Vec<u8> {
    encode(Header { epoch: 0, offset, length: 0 }, &[], owner)
}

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
    // Release 0.1.2 writes no end mark, so the middle of one of its earlier records also causes doubt.
    // A record whose first block reads as zeros still has its other blocks, or its end mark.
    let is_unused =
        file.chunks_exact(BLOCK_BYTES).skip(end / BLOCK_BYTES).all(|block| block == [0; BLOCK_BYTES]);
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
