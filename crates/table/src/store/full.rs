//! A store on a volume that fills up.

use std::io::ErrorKind;
use std::ops::Range;

use bytes::Bytes;
use storage::sim::Disk;

use super::crashes::{Mounted, entries, set};
use super::{DiskStore, StoreError};
use crate::proto::Batch;

const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 30_000;

fn open(disk: &Disk) -> Mounted {
    Mounted::open(disk, |path| DiskStore::open(path)).expect("the file opens")
}

fn write(store: &Mounted, key: usize) -> Result<(), StoreError> {
    let entries = vec![set(1, &format!("key {key}"), &"x".repeat(VALUE_BYTES))];
    store.commit(&Batch { entries, ..Batch::default() })
}

fn remove(store: &Mounted, keys: impl Iterator<Item = usize>) {
    for key in keys {
        let entries = vec![(1, Bytes::from(format!("key {key}")), None)];
        store.commit(&Batch { entries, ..Batch::default() }).expect("a removal is accepted");
    }
}

fn reclaim(store: &Mounted) {
    store.reclaim((entries(store).len() * VALUE_BYTES) as u64).expect("the disk works");
}

fn filled(keys: Range<usize>) -> (Disk, Mounted) {
    let disk = Disk::new(1);
    let store = open(&disk);
    keys.for_each(|key| write(&store, key).expect("there is room"));
    reclaim(&store);
    (disk, store)
}

#[tier::slow]
#[test]
fn a_table_fills_most_of_its_volume_and_removals_make_room_again() {
    let disk = Disk::new(1);
    disk.set_capacity(Some(24 * MIB));
    let store = open(&disk);
    let keys = (0..).take_while(|key| write(&store, *key).is_ok()).count();
    let (values, used) = ((keys * VALUE_BYTES) as u64, disk.used_bytes());
    assert!(values > 17 * MIB && used > 22 * MIB, "{values} bytes of values, {used} used");
    reclaim(&store);

    remove(&store, (0..keys).step_by(5));
    reclaim(&store);
    (keys..keys + keys / 10).for_each(|key| write(&store, key).expect("the removals have made room"));

    // Another process takes the rest of the volume, and the node restarts.
    disk.set_capacity(Some(disk.used_bytes()));
    disk.lose_power();
    let store = open(&disk);
    for first in 0..4 {
        reclaim(&store);
        remove(&store, (first..keys + keys / 10).step_by(4));
    }
    reclaim(&store);
    assert!(disk.used_bytes() < 4 * MIB, "{} bytes", disk.used_bytes());
    write(&store, 0).expect("the space is back");
}

/// Values just above a power of two waste the most.
#[test]
fn a_file_is_at_most_two_and_a_half_times_as_large_as_its_values() {
    let (disk, value) = (Disk::new(1), "x".repeat(17_000));
    disk.set_capacity(Some(24 * MIB));
    let store = open(&disk);
    let batch = |key| Batch { entries: vec![set(1, &format!("key {key}"), &value)], ..Batch::default() };
    let keys = (0_usize..).take_while(|key| store.commit(&batch(*key)).is_ok()).count();
    let (values, used) = ((keys * value.len()) as u64, disk.used_bytes());
    assert!(used > 22 * MIB && used * 2 <= values * 5, "{values} bytes of values, {used} used");
}

#[test]
fn a_full_disk_rejects_values_without_touching_the_file_and_accepts_removals() {
    let (disk, store) = filled(0..50);
    disk.set_capacity(Some(disk.used_bytes()));
    let (before, steps) = (entries(&store), disk.steps());
    let refused = write(&store, 50);
    assert!(
        matches!(&refused, Err(StoreError::Io { source, .. }) if source.kind() == ErrorKind::StorageFull),
        "{refused:?}"
    );
    assert_eq!((disk.steps(), entries(&store)), (steps, before));

    remove(&store, 0..25);
    write(&store, 50).expect_err("the released reserve is for removals");
    disk.lose_power();
    let store = open(&disk);
    remove(&store, 25..50);
    assert!(entries(&store).is_empty());
    disk.set_capacity(None);
    write(&store, 50).expect("there is room again");
}

#[test]
fn a_table_that_has_met_a_quota_restarts_and_accepts_removals() {
    for restarts in [false, true] {
        let (disk, mut store) = filled(0..50);
        disk.set_quota(Some(disk.used_bytes()));
        if restarts {
            disk.lose_power();
            store = open(&disk);
        }
        remove(&store, 0..25);
        assert_eq!(entries(&store).len(), 25);
    }
}

#[test]
fn the_space_of_removed_values_is_returned_also_after_a_restart() {
    for restarts in [false, true] {
        let (disk, mut store) = filled(0..200);
        assert!(disk.used_bytes() > 8 * MIB);
        remove(&store, 0..199);
        if restarts {
            drop(store);
            store = open(&disk);
        }
        reclaim(&store);
        assert!(disk.used_bytes() < 3 * MIB, "{} bytes with the reserve", disk.used_bytes());
        assert_eq!(entries(&store).len(), 1);
    }
}

#[tier::slow]
#[test]
fn a_power_loss_during_a_compaction_changes_no_entry() {
    let (disk, store) = filled(0..150);
    remove(&store, 0..140);
    let before = entries(&store);
    drop(store);
    for step in (0..).step_by(7) {
        let disk = disk.copy();
        let store = open(&disk);
        disk.set_capacity(Some(disk.used_bytes()));
        disk.lose_power_after(Some(step));
        if store.reclaim((10 * VALUE_BYTES) as u64).is_ok() {
            assert!(step > 20, "nothing was compacted");
            return;
        }
        assert!(entries(&open(&disk)) == before, "step {step}");
    }
}
