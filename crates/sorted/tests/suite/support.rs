//! What the tests share.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use sorted::{Error, Folder, Limits, Merge, Order, Stack};

pub(crate) type Rows = BTreeMap<Bytes, Bytes>;
pub(crate) type Changes = BTreeMap<Bytes, Option<Bytes>>;

pub(crate) const END: &[u8] = &[u8::MAX];

/// A few rows then need several blocks, indexes and steps.
pub(crate) fn tiny() -> Limits {
    let mut limits = Limits::default();
    (limits.block_bytes, limits.index_blocks, limits.step_bytes) = (40, 2, 200);
    (limits.cache_bytes, limits.open_files, limits.jump_after) = (2_000, 2, 2);
    limits
}

/// The root of the simulated disk.
pub(crate) fn root() -> Folder {
    Folder::new(Path::new("/"), tiny())
}

pub(crate) fn key(number: usize) -> Bytes {
    format!("k{number:04}").into()
}

/// The rows with these numbers. Every third is large.
pub(crate) fn rows(numbers: impl IntoIterator<Item = usize>) -> Rows {
    let value = |number: usize| format!("<{number}>").repeat(if number.is_multiple_of(3) { 9 } else { 1 });
    numbers.into_iter().map(|number| (key(number), value(number).into())).collect()
}

pub(crate) fn set(rows: Rows) -> Changes {
    rows.into_iter().map(|(key, value)| (key, Some(value))).collect()
}

pub(crate) fn delete(numbers: impl IntoIterator<Item = usize>) -> Changes {
    numbers.into_iter().map(|number| (key(number), None)).collect()
}

pub(crate) fn write(stack: &Stack, folder: &Folder, id: u64, changes: &Changes) -> Result<Stack, Error> {
    stack.with_changes(folder.create(id), changes.iter().map(|(key, value)| (&key[..], value.as_deref())))
}

pub(crate) fn run(mut merge: Merge, stack: &Stack) -> Stack {
    let merged = std::iter::repeat_with(|| merge.step(stack).unwrap()).flatten().next().unwrap();
    stack.with_merged(&merged).unwrap()
}

pub(crate) fn scan(
    stack: &Stack,
    from: &[u8],
    until: &[u8],
    order: Order,
) -> Result<Vec<(Bytes, Bytes)>, Error> {
    let rows = stack.scan(from, until, order)?;
    rows.map(|row| row.and_then(|row| Ok((Bytes::copy_from_slice(row.key()), row.value()?)))).collect()
}

pub(crate) fn all(stack: &Stack) -> Result<Rows, Error> {
    scan(stack, &[], END, Order::Ascending).map(Rows::from_iter)
}
