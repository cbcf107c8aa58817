//! The one part of redb's header that no checksum covers: the flag that names the current one of its two commit slots.
//!
//! After a two-phase commit redb trusts that flag, so one flipped bit would silently roll the commit back. The file then looks
//! as if it had crashed between the two phases. In both cases it is right to use the newer commit, if all its pages are there.
//! redb does just that unless the header claims a two-phase commit. The layout is that of its file format 3.

use xxhash_rust::xxh3::xxh3_128;

/// The flags that make redb try a commit which is newer than the current one. `None` if there is no need.
pub(crate) fn flags_for_newer_commit(header: &[u8; BYTES]) -> Option<u8> {
    let (flags, slots) = (header[FLAGS_OFFSET], header[SLOTS_OFFSET..].as_chunks().0);
    let current = usize::from(flags & CURRENT_SLOT);
    let is_newer = commit_number(&slots[1 - current])? > commit_number(&slots[current])?;
    (is_newer && flags & TWO_PHASE != 0).then_some(flags & !TWO_PHASE)
}

/// `None` if the slot is torn or damaged.
fn commit_number(slot: &[u8; SLOT_BYTES]) -> Option<u64> {
    let (checked, checksum) = slot.split_last_chunk()?;
    let number = u64::from_le_bytes(*checked.last_chunk()?);
    (xxh3_128(checked) == u128::from_le_bytes(*checksum)).then_some(number)
}

pub(crate) const BYTES: usize = SLOTS_OFFSET + 2 * SLOT_BYTES;
pub(crate) const FLAGS_OFFSET: usize = 9;
const SLOTS_OFFSET: usize = 64;
const SLOT_BYTES: usize = 128;
const CURRENT_SLOT: u8 = 1;
const TWO_PHASE: u8 = 4;
