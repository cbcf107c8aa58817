//! The layout with one checksum for each sector.

use xxhash_rust::xxh3::xxh3_64;

use super::{BLOCK_BYTES, CHECKSUM_BYTES, Contents, GAP, HEADER_BYTES, Header, LOST_COMMIT};

pub(super) const MAGIC: [u8; 8] = *b"cluckWA2";
/// Fills a sector that was never written. It is not zero, because a damaged sector often reads as zeros.
pub(super) const BLANK: u8 = 0xa5;

pub(super) fn encode(header: Header, record: &[u8], owner: u64) -> Vec<u8> {
    let (mut bytes, mut parts) =
        (vec![0; sectors_for(record.len()) * SECTOR_BYTES], record.chunks(PART_BYTES));
    let (encoded, offsets) = (header.encode(), (header.offset..).step_by(SECTOR_BYTES));
    for (sector, offset) in bytes.as_chunks_mut::<SECTOR_BYTES>().0.iter_mut().zip(offsets) {
        let part = parts.next().unwrap_or_default();
        sector[..HEADER_BYTES].copy_from_slice(encoded.as_flattened());
        sector[HEADER_BYTES..][..part.len()].copy_from_slice(part);
        let checksum = checksum(sector, offset, owner);
        sector[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
    }
    bytes
}

pub(super) fn read(file: &[u8], owner: u64, epoch: u64) -> Result<Contents, &'static str> {
    let (file, mut records, mut end) = (File { bytes: file, owner, epoch }, Vec::new(), BLOCK_BYTES);
    while let Some(record) = file.record(end) {
        end += (sectors_for(record.len()) * SECTOR_BYTES).next_multiple_of(BLOCK_BYTES);
        records.push(record);
    }
    // The unreadable record at `end` has at least this many sectors.
    let mut sectors = 1;
    for offset in (end..file.bytes.len()).step_by(SECTOR_BYTES).filter(|offset| file.may_be_current(*offset))
    {
        match file.sector(offset) {
            Sector::Written(header, _) if header.epoch > epoch => return Err(LOST_COMMIT),
            Sector::Written(header, _) if header.offset != end as u64 => return Err(GAP),
            Sector::Written(header, _) => {
                sectors = sectors_for(usize::try_from(header.length).map_err(|_| GAP)?);
            }
            Sector::Earlier | Sector::Damaged => {}
        }
    }
    // One sector that the write has not reached proves that it was never acknowledged.
    let mut offsets = (end..file.bytes.len()).step_by(SECTOR_BYTES).take(sectors);
    let is_in_doubt = end < file.bytes.len() && !offsets.any(|offset| file.sector(offset) == Sector::Earlier);
    Ok(Contents { records, is_in_doubt })
}

struct File<'a> {
    bytes: &'a [u8],
    owner: u64,
    epoch: u64,
}

#[derive(PartialEq, Eq)]
enum Sector<'a> {
    /// Blank, or of an earlier epoch.
    Earlier,
    /// A part of a record of this epoch, or of a later one.
    Written(Header, &'a [u8]),
    Damaged,
}

impl File<'_> {
    /// The record of this epoch that starts at `offset`, if it is whole.
    fn record(&self, offset: usize) -> Option<Vec<u8>> {
        let Sector::Written(header, _) = self.sector(offset) else { return None };
        let length = usize::try_from(header.length).ok()?;
        let mut record = Vec::new();
        for at in (offset..).step_by(SECTOR_BYTES).take(sectors_for(length)) {
            match self.sector(at) {
                Sector::Written(same, part) if same == header => record.extend_from_slice(part),
                _ => return None,
            }
        }
        record.truncate(length);
        ((header.epoch, header.offset) == (self.epoch, offset as u64)).then_some(record)
    }

    /// Saves computing the checksums of earlier epochs, which fill most of the file.
    fn may_be_current(&self, offset: usize) -> bool {
        let bytes = &self.bytes[offset..];
        !bytes.starts_with(&[BLANK; HEADER_BYTES])
            && Header::decode(bytes).is_some_and(|(_, header)| header.epoch >= self.epoch)
    }

    fn sector(&self, offset: usize) -> Sector<'_> {
        let Some(sector) = self.bytes.get(offset..offset + SECTOR_BYTES) else { return Sector::Damaged };
        let is_valid = |(found, _): &(u64, Header)| *found == checksum(sector, offset as u64, self.owner);
        match Header::decode(sector).filter(is_valid) {
            Some((_, header)) if header.epoch >= self.epoch => {
                Sector::Written(header, &sector[HEADER_BYTES..])
            }
            Some(_) => Sector::Earlier,
            None if sector == [BLANK; SECTOR_BYTES] => Sector::Earlier,
            None => Sector::Damaged,
        }
    }
}

/// It covers the sector's place too, so that a write to the wrong place is damage.
fn checksum(sector: &[u8], offset: u64, owner: u64) -> u64 {
    xxh3_64(&sector[CHECKSUM_BYTES..]) ^ owner ^ offset
}

fn sectors_for(record_bytes: usize) -> usize {
    record_bytes.div_ceil(PART_BYTES).max(1)
}

/// The smallest unit that disks write atomically.
const SECTOR_BYTES: usize = 512;
const PART_BYTES: usize = SECTOR_BYTES - HEADER_BYTES;
