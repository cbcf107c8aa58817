//! The simulated disk injects the faults that it documents.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, Mutex};

use storage::ReadOnlyFile;
use storage::sim::{Damage, Disk, Event, PageCache, Place, SyncMode};

/// What a power loss leaves of an unsynced file of two sectors.
fn after_power_loss(seed: u64) -> Option<Vec<u8>> {
    let (disk, path) = (Disk::new(seed), Path::new("file"));
    let _process = disk.mount().enter();
    disk.set_sync_mode(SyncMode::Lying);
    storage::write_new(path, &[1; 1_024]).unwrap();
    disk.lose_power();
    let _restarted = disk.mount().enter();
    storage::read(path).ok()
}

#[test]
fn a_power_loss_keeps_drops_or_tears_as_the_seed_decides() {
    let outcomes = || (0..200).map(after_power_loss).collect::<Vec<_>>();
    assert_eq!(outcomes(), outcomes());
    let second_sector_only = [[0; 512], [1; 512]].concat();
    let expected = [None, Some(vec![]), Some(vec![1; 512]), Some(second_sector_only), Some(vec![1; 1_024])];
    assert_eq!(BTreeSet::from_iter(outcomes()), BTreeSet::from(expected));
}

#[test]
fn an_unsynced_directory_can_vanish_with_its_synced_files() {
    let (disk, path) = (Disk::new(1), Path::new("data/state"));
    let _process = disk.mount().enter();
    disk.set_sync_mode(SyncMode::Lying);
    storage::create_dir_all(Path::new("data")).unwrap();
    disk.set_sync_mode(SyncMode::Honest);
    storage::replace(path, b"state").unwrap();
    let exists = |image: Disk| {
        let _restarted = image.mount().enter();
        storage::exists(path)
    };
    assert_eq!(disk.crash_images(2).map(exists).collect::<Vec<_>>(), [true, false]);
}

#[test]
fn a_killed_process_loses_its_locks_and_cannot_touch_the_disk() {
    let (disk, path) = (Disk::new(1), Path::new("state"));
    let (killed, next) = (disk.mount(), disk.mount());
    let _killed = killed.enter();
    storage::replace(path, b"before").unwrap();
    let stale_lock = storage::try_lock(Path::new("lock")).unwrap().unwrap();
    assert!(storage::try_lock(Path::new("lock")).unwrap().is_none());
    killed.cut_off();
    storage::replace(path, b"after").unwrap_err();
    assert!(killed.is_cut_off() && !next.is_cut_off());

    let _next = next.enter();
    let _lock = storage::try_lock(Path::new("lock")).unwrap().unwrap();
    drop(stale_lock);
    assert!(storage::try_lock(Path::new("lock")).unwrap().is_none());
    assert_eq!(storage::read(path).unwrap(), b"before");
}

#[test]
fn the_observer_sees_each_step_and_the_scheduled_power_loss() {
    let (disk, seen) = (Disk::new(1), Arc::new(Mutex::new(Vec::new())));
    let log = Arc::clone(&seen);
    disk.observe(move |event| {
        let is_loss = matches!(event, Event::PowerLoss(_));
        log.lock().unwrap().push(if is_loss { "power loss".to_owned() } else { format!("{event:?}") });
    });
    let _process = disk.mount().enter();
    disk.lose_power_after(Some(4));
    storage::replace(Path::new("a"), &[7]).unwrap_err();
    let expected = [
        r#"Create("a.new")"#,
        r#"Write { path: "a.new", offset: 0, bytes: [7] }"#,
        r#"Sync("a.new")"#,
        r#"Rename { from: "a.new", to: "a" }"#,
        "power loss",
    ];
    assert_eq!(*seen.lock().unwrap(), expected);
    assert_eq!(disk.steps(), 5);
}

#[test]
fn capacity_limits_growth_and_wiping_frees_everything() {
    let disk = Disk::new(1);
    let process = disk.mount();
    let _process = process.enter();
    disk.set_capacity(Some(100));
    storage::write_new(Path::new("a"), &[1; 60]).unwrap();
    let space = storage::free_space(Path::new("/")).unwrap();
    assert_eq!((space.available_bytes, space.total_bytes), (40, 100));
    let error = storage::write_new(Path::new("b"), &[1; 41]).unwrap_err();
    assert_eq!(error.source.kind(), ErrorKind::StorageFull);

    disk.wipe();
    assert!(process.is_cut_off());
    let _restarted = disk.mount().enter();
    assert!(!storage::exists(Path::new("a")));
    storage::write_new(Path::new("b"), &[1; 100]).unwrap();
}

#[test]
fn the_real_disk_is_used_outside_the_guard_and_on_other_threads() {
    let directory = tempfile::tempdir().unwrap();
    let process = Disk::new(1).mount().enter();
    assert!(!storage::exists(directory.path()));
    assert!(std::thread::scope(|scope| scope.spawn(|| storage::exists(directory.path())).join().unwrap()));
    drop(process);
    assert!(storage::exists(directory.path()));
}

/// Which of 200 cached reads hit.
fn hits(seed: u64, page_cache: PageCache) -> Vec<bool> {
    let (disk, path) = (Disk::new(seed), Path::new("file"));
    let _process = disk.mount().enter();
    disk.set_page_cache(page_cache);
    storage::write_new(path, b"content").unwrap();
    let file = ReadOnlyFile::open(path).unwrap();
    let reads = Vec::from_iter((0..200).map(|_| file.read_cached(1, 3)));
    assert!(reads.iter().flatten().all(|bytes| bytes == b"ont"));
    reads.iter().map(Option::is_some).collect()
}

#[test]
fn the_seed_decides_whether_no_some_or_all_cached_reads_miss() {
    let outcomes = |page_cache| {
        let outcome = |seed| BTreeSet::from_iter(hits(seed, page_cache));
        Vec::from_iter(BTreeSet::from_iter((0..40).map(outcome)).into_iter().map(Vec::from_iter))
    };
    assert_eq!(outcomes(PageCache::Seeded), [vec![false], vec![false, true], vec![true]]);
    assert_eq!(outcomes(PageCache::Warm), [[true]]);
    assert_eq!(outcomes(PageCache::Cold), [[false]]);
    assert!((0..40).all(|seed| hits(seed, PageCache::Seeded) == hits(seed, PageCache::Seeded)));
}

#[test]
fn a_cached_read_misses_a_bad_sector_and_the_end_of_the_file() {
    let (disk, path) = (Disk::new(0), Path::new("/file"));
    let _process = disk.mount().enter();
    disk.set_page_cache(PageCache::Warm);
    storage::write_new(path, &[1; 1_024]).unwrap();
    disk.damage(path, Damage::Unreadable, Place::Offset(0)).unwrap();
    let file = ReadOnlyFile::open(path).unwrap();
    assert_eq!([0, 1_022, 1_023].map(|offset| file.read_cached(offset, 2)), [None, Some(vec![1; 2]), None]);
    assert!(file.read(0, 2).unwrap_err().is_unreadable());
    let reads = disk.reads();
    assert_eq!((reads.hits, reads.misses, reads.blocking), (1, 2, 1));
}
