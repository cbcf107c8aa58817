//! Reads arbitrary bytes as a sorted file, for the tests here and for the fuzz target.
#![expect(clippy::unwrap_used, reason = "test support fails by panicking")]

use std::path::Path;

use sorted::{Error, Folder, Limits, Merge, Order, Stack};
use storage::sim::Disk;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The checksums of the input are corrected first, so that it reaches the code behind them. Returns whether all of it can be read.
pub(crate) fn file(bytes: &[u8]) -> bool {
    let _entered = Disk::new(0).mount().enter();
    storage::write_new(Path::new("/0000000000000001.sorted"), &with_checksums(bytes)).unwrap();
    let mut limits = Limits::default();
    (limits.step_bytes, limits.jump_after) = (64, 2);
    let folder = Folder::new(Path::new("/"), limits);
    let Ok(file) = folder.open(1) else { return false };
    let stack = Stack::new(vec![file]);
    // Each of these must end, whatever the others have found.
    let outcomes = [
        verify(&stack),
        read(&stack, Order::Ascending),
        read(&stack, Order::Descending),
        read(&stack, Order::Ascending),
        merge(&stack, &folder),
    ];
    outcomes.iter().all(Result::is_ok)
}

fn with_checksums(bytes: &[u8]) -> Vec<u8> {
    let (mut file, mut offset) = (bytes.to_vec(), 0);
    while let Some(length) = file[offset..].first_chunk().map(|length| u32::from_le_bytes(*length) as usize)
        && let Some(frame) = file.get_mut(offset..offset + length + 12)
    {
        let (covered, checksum) = frame.split_last_chunk_mut().unwrap();
        *checksum = xxh3_64_with_seed(covered, 1 ^ offset as u64).to_le_bytes();
        offset += length + 12;
    }
    file
}

fn verify(stack: &Stack) -> Result<(), Error> {
    let (file, mut offset) = (&stack.files()[0], 0);
    while offset < file.size() {
        offset = file.verify(offset, 64)?;
    }
    Ok(())
}

/// A forged file can have one block many times. Its keys must still advance, so each row is in the input.
fn read(stack: &Stack, order: Order) -> Result<(), Error> {
    for row in stack.scan(&[], &[u8::MAX; 8], order)? {
        let row = row?;
        row.value()?;
        stack.get(row.key())?;
    }
    Ok(())
}

fn merge(stack: &Stack, folder: &Folder) -> Result<(), Error> {
    let mut merge = Merge::of_all(stack, folder.create(2));
    while merge.step(stack)?.is_none() {}
    Ok(())
}
