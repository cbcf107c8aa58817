//! Two small records in the first page of a database, whose header takes only 320 bytes.
//!
//! redb never reads or writes them, and the next commit writes and syncs that page anyway. So they cost no disk time.

use xxhash_rust::xxh3::xxh3_64;

/// Where a note goes, and its bytes: checksum, length and content. `None` if it is too large.
pub(crate) fn frame(number: u64, note: &[u8]) -> Option<(u64, Vec<u8>)> {
    let len = u16::try_from(note.len()).ok().filter(|_| 8 + 2 + note.len() <= SLOT_BYTES)?;
    let checked = [&len.to_le_bytes()[..], note].concat();
    Some((OFFSET + number % 2 * SLOT_BYTES as u64, [&xxh3_64(&checked).to_le_bytes()[..], &checked].concat()))
}

/// The whole notes in the bytes at [`OFFSET`].
pub(crate) fn parse(slots: &[u8; 2 * SLOT_BYTES]) -> Vec<Vec<u8>> {
    let note = |slot: &[u8]| {
        let (checksum, rest) = slot.split_first_chunk()?;
        let checked = rest.get(..2 + usize::from(u16::from_le_bytes(*rest.first_chunk()?)))?;
        (xxh3_64(checked) == u64::from_le_bytes(*checksum)).then(|| checked[2..].to_vec())
    };
    slots.chunks(SLOT_BYTES).filter_map(note).collect()
}

/// After the sector of redb's header.
pub(crate) const OFFSET: u64 = 512;
/// Half of the rest of the page.
pub(crate) const SLOT_BYTES: usize = 1_792;
