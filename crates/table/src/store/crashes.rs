//! Interrupts a commit at every step, by a crash or an error. The store must then contain only committed data.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use storage::sim::{Disk, Mount, SyncMode};

use super::{DiskStore, Store, StoreError};
use crate::proto::Batch;

pub(super) type Entries = BTreeMap<(u16, Vec<u8>), Vec<u8>>;

const PATH: &str = "people.table";

/// A store in a process of its own.
pub(super) struct Mounted(DiskStore, Mount);

impl Mounted {
    pub(super) fn open(
        disk: &Disk,
        open: impl FnOnce(&Path) -> Result<DiskStore, StoreError>,
    ) -> Result<Self, StoreError> {
        let mount = disk.mount();
        let _process = mount.enter();
        Ok(Self(open(Path::new(PATH))?, mount))
    }

    pub(super) fn commit(&self, batch: &Batch) -> Result<(), StoreError> {
        let _process = self.1.enter();
        self.0.commit(batch)
    }

    pub(super) fn reclaim(&self, live_bytes: u64) -> Result<(), StoreError> {
        let _process = self.1.enter();
        self.0.reclaim(live_bytes)
    }
}

/// Its log is emptied with every third batch.
fn open(disk: &Disk) -> Result<Mounted, StoreError> {
    open_with_log_limit(disk, 8_000)
}

fn open_with_log_limit(disk: &Disk, log_bytes_max: usize) -> Result<Mounted, StoreError> {
    Mounted::open(disk, |path| DiskStore::with_limits(path, log_bytes_max, 0))
}

pub(super) fn entries(Mounted(store, _): &Mounted) -> Entries {
    let mut entries = Entries::new();
    let mut keep = |partition: u16, key: &[u8], value: &[u8]| {
        entries.insert((partition, key.to_vec()), value.to_vec());
    };
    store.load(&mut keep).expect("a store that opened can be read");
    entries
}

pub(super) fn set(partition: u16, key: &str, value: &str) -> (u16, Bytes, Option<Bytes>) {
    (partition, Bytes::copy_from_slice(key.as_bytes()), Some(Bytes::copy_from_slice(value.as_bytes())))
}

/// A batch of several entries, each over more than one sector, and a partition that is dropped.
fn batch(number: u16) -> Batch {
    let text = |of: u16| format!("{number} {of} ").repeat(200);
    let entries = (0..4).map(|of| set(of, &format!("key {number}"), &text(of)));
    let removed = (0, Bytes::from(format!("key {}", number.wrapping_sub(1))), None);
    Batch { dropped: vec![number % 4], entries: entries.chain([removed]).collect() }
}

/// A disk with these commits, and its contents.
fn committed(numbers: std::ops::Range<u16>) -> (Disk, Entries) {
    let disk = Disk::new(1);
    let store = open(&disk).expect("a new file");
    numbers.for_each(|number| store.commit(&batch(number)).expect("the disk works"));
    let entries = entries(&store);
    drop(store);
    (disk, entries)
}

#[test]
fn a_crash_at_any_step_leaves_all_of_a_commit_or_nothing() {
    for number in 3..5 {
        let (disk, before) = committed(1..number);
        let (_, after) = committed(1..number + 1);
        assert_ne!(before, after);
        let store = open(&disk).expect("the file before the crash is whole");
        let recording = disk.record();
        store.commit(&batch(number)).expect("the disk works");
        let mut images = 0;
        for image in recording.crash_images(12) {
            let found = entries(&open(&image).expect("a crash does no damage"));
            assert!(found == before || found == after, "batch {number}, image {images}");
            images += 1;
        }
        assert!(images > 20, "{images} images");
        for image in disk.crash_images(12) {
            assert_eq!(entries(&open(&image).expect("a crash does no damage")), after);
        }
    }
}

#[test]
fn the_log_changes_nothing_of_what_is_found() {
    let stores = [usize::MAX, 0].map(|limit| open_with_log_limit(&Disk::new(1), limit).expect("a new file"));
    for number in 1..12 {
        let [in_log, in_place] = stores.each_ref().map(|store| {
            store.commit(&batch(number)).expect("the disk works");
            entries(store)
        });
        assert_eq!(in_log, in_place, "after batch {number}");
    }
}

#[test]
fn commits_after_a_failed_sync_survive_a_power_loss() {
    for seed in 0..20 {
        let disk = Disk::new(seed);
        let store = open(&disk).expect("a new file");
        store.commit(&batch(1)).expect("the disk works");
        disk.set_sync_mode(SyncMode::Failing);
        assert!(matches!(store.commit(&batch(2)), Err(StoreError::Unsure { .. })));
        disk.set_sync_mode(SyncMode::Honest);
        store
            .commit(&Batch { entries: vec![set(9, "a", "b")], ..Batch::default() })
            .expect("the disk works again");
        let acknowledged = entries(&store);
        disk.lose_power();
        assert_eq!(entries(&open(&disk).expect("a crash does no damage")), acknowledged, "seed {seed}");
    }
}

#[test]
fn a_failed_commit_says_what_is_stored_and_the_next_succeeds() {
    let (disk, before) = committed(1..3);
    let (_, after) = committed(1..4);
    for step in 0.. {
        let disk = disk.copy();
        let store = open(&disk).expect("the file is whole");
        disk.fail_after(Some(step));
        let outcome = store.commit(&batch(3));
        disk.fail_after(None);
        let found = entries(&store);
        match outcome {
            Ok(()) => {
                assert_eq!(found, after);
                break;
            }
            Err(StoreError::Unsure { .. }) => assert!(found == before || found == after, "step {step}"),
            Err(_) => assert_eq!(found, before, "step {step}"),
        }
        store.commit(&batch(3)).expect("the disk works again");
        assert_eq!(entries(&store), after, "step {step}");
    }
}

#[tier::slow]
#[test]
fn a_flipped_byte_is_found_or_means_nothing() {
    let (disk, before) = committed(1..4);
    let mut found = 0;
    for at in (0..disk.used_bytes() as usize).step_by(97) {
        let disk = disk.copy();
        disk.corrupt(Path::new(PATH), |bytes| bytes[at] ^= 0x10).expect("the file exists");
        match open(&disk) {
            Ok(store) => assert_eq!(entries(&store), before, "byte {at}"),
            Err(StoreError::Damaged { .. } | StoreError::Foreign { .. }) => found += 1,
            Err(error) => panic!("byte {at}: {error}"),
        }
    }
    assert!(found > 0);
}
