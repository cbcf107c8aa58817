//! A cached read gives the rows of a blocking one or gives up, and never waits for the disk.

use std::cell::Cell;
use std::path::Path;

use bytes::Bytes;
use sorted::{Access, Error, Folder, Limits, Order, Stack};
use storage::sim::{Disk, PageCache};

use crate::support::*;

/// Each file has every fourth of 400 rows, so the spans of all overlap.
fn four_files(folder: &Folder) -> Stack {
    let add =
        |stack, file: usize| write(&stack, folder, file as u64, &set(rows((file..400).step_by(4)))).unwrap();
    (0..4).fold(Stack::default(), add)
}

/// `None` if it gives up.
fn cached<T>(bytes: usize, read: impl FnOnce(Access<'_>) -> Result<T, Error>) -> Option<T> {
    read(Access::Cached(&Cell::new(bytes)))
        .inspect_err(|error| assert!(matches!(error, Error::WouldBlock)))
        .ok()
}

fn cached_get(stack: &Stack, number: usize) -> Option<Option<Bytes>> {
    cached(usize::MAX, |access| stack.get_with(&key(number), access))
}

fn cached_rows(stack: &Stack, from: usize, until: usize, order: Order, bytes: usize) -> Option<Rows> {
    let (from, until) = (key(from), key(until));
    cached(bytes, |access| {
        let rows = stack.scan_with(&from, &until, order, access)?;
        rows.map(|row| row.and_then(|row| Ok((Bytes::copy_from_slice(row.key()), row.value()?)))).collect()
    })
}

#[test]
fn a_cached_read_is_right_or_gives_up_whichever_reads_miss() {
    let (mut answered, mut given_up) = (0, 0);
    for seed in 0..8 {
        let disk = Disk::new(seed);
        let _process = disk.mount().enter();
        let mut limits = tiny();
        limits.open_files = 4;
        let folder = Folder::new(Path::new("/"), limits);
        let stack = write(&Stack::default(), &folder, 1, &set(rows(0..60))).unwrap();
        let stack = write(&stack, &folder, 2, &delete(10..40)).unwrap();
        let (expected, before) = (all(&stack).unwrap(), disk.reads().blocking);
        for (number, order) in (0..62).zip([Order::Ascending, Order::Descending].into_iter().cycle()) {
            let value = cached_get(&stack, number);
            assert!(value.is_none_or(|value| value.as_ref() == expected.get(&key(number))), "seed {seed}");
            match cached_rows(&stack, number, number + 9, order, usize::MAX) {
                Some(rows) => {
                    assert!(rows.iter().eq(expected.range(key(number)..key(number + 9))), "seed {seed}");
                    answered += 1;
                }
                None => given_up += 1,
            }
        }
        assert_eq!(disk.reads().blocking, before, "seed {seed}");
    }
    assert!(answered > 0 && given_up > 0, "{answered} {given_up}");
}

#[test]
fn a_cached_read_opens_no_file() {
    let disk = Disk::new(0);
    let _process = disk.mount().enter();
    disk.set_page_cache(PageCache::Warm);
    let stack = four_files(&root());
    assert_eq!(all(&stack).unwrap(), rows(0..400));
    assert_eq!(cached_rows(&stack, 0, 9, Order::Ascending, usize::MAX), None, "only two files are open");
}

#[test]
fn a_cached_read_takes_no_more_than_its_bytes() {
    let disk = Disk::new(0);
    let _process = disk.mount().enter();
    disk.set_page_cache(PageCache::Warm);
    let folder = Folder::new(Path::new("/"), Limits::default());
    let large = Rows::from_iter((0..10).map(|number| (key(number), vec![0; 10_000].into())));
    let stack = write(&Stack::default(), &folder, 1, &set(large.clone())).unwrap();
    assert_eq!(all(&stack).unwrap(), large);
    let before = disk.reads().hits;
    assert_eq!(cached_rows(&stack, 0, 10, Order::Ascending, 35_000), None);
    assert_eq!(disk.reads().hits - before, 1 + 3, "the block of keys, and three values");
    assert_eq!(cached_rows(&stack, 0, 10, Order::Ascending, 101_000), Some(large));
}

#[test]
fn a_cached_read_leaves_damage_to_a_blocking_one_and_writes_nothing() {
    let (disk, path) = (Disk::new(0), Path::new("/0000000000000000.sorted"));
    let _process = disk.mount().enter();
    disk.set_page_cache(PageCache::Warm);
    let stack = four_files(&Folder::new(Path::new("/"), Limits::default()));
    assert_eq!(all(&stack).unwrap(), rows(0..400));
    assert!(cached_get(&stack, 0).is_some());
    disk.corrupt(path, |bytes| bytes[20] ^= 1).unwrap();
    let steps = disk.steps();
    assert_eq!(cached_get(&stack, 0), None);
    assert_eq!(cached_rows(&stack, 0, 9, Order::Ascending, usize::MAX), None);
    assert_eq!(disk.steps(), steps);
    assert!(matches!(stack.get(&key(0)), Err(Error::Damaged { path: damaged, .. }) if damaged == path));
}

#[test]
fn a_cached_read_of_the_real_disk_gives_up_while_the_page_cache_is_cold() {
    // The system's temporary directory may be in memory, and then nothing can be evicted.
    let temporary = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let stack = four_files(&Folder::new(temporary.path(), Limits::default()));
    let expected = all(&stack).unwrap();
    let file = storage::ReadOnlyFile::open(&temporary.path().join("0000000000000001.sorted")).unwrap();
    // The read-ahead that an attempt starts can finish within it, if this thread loses its core.
    let gives_up = || {
        file.evict().unwrap();
        cached_get(&stack, 1).inspect(|value| assert_eq!(value.as_ref(), expected.get(&key(1)))).is_none()
    };
    assert!((0..100).any(|_| gives_up()), "it has waited for the disk");

    assert_eq!(all(&stack).unwrap(), expected);
    let has_cached_reads = file.read_cached(0, 1).is_some();
    assert_eq!(cached_get(&stack, 1), has_cached_reads.then(|| expected.get(&key(1)).cloned()));
}
