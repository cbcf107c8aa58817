//! Damage is an error, and never a wrong, missing or resurrected row.

use std::path::Path;

use sorted::{Error, Folder, Order, Stack};
use storage::sim::{Damage, Disk, Place};

use crate::support::*;

const NEWER: &str = "/0000000000000002.sorted";

/// The newer file replaces and deletes rows of the older one.
fn two_files() -> (Disk, Rows) {
    let disk = Disk::new(0);
    let _process = disk.mount().enter();
    let old = rows(0..12).into_keys().map(|key| (key, "old".into())).collect();
    let mut changes = set(rows(0..6));
    changes.extend(delete(6..9));
    let stack =
        write(&write(&Stack::default(), &root(), 1, &set(old)).unwrap(), &root(), 2, &changes).unwrap();
    let rows = all(&stack).unwrap();
    assert_eq!(rows.len(), 9);
    (disk, rows)
}

fn open(folder: &Folder) -> Result<Stack, Error> {
    Ok(Stack::new(vec![folder.open(2)?, folder.open(1)?]))
}

fn verify(stack: &Stack) -> Result<(), Error> {
    let (file, mut offset) = (&stack.files()[0], 0);
    while offset < file.size() {
        offset = file.verify(offset, 50)?;
    }
    Ok(())
}

fn is_damage<T>(outcome: &Result<T, Error>) -> bool {
    matches!(outcome, Err(Error::Damaged { path, .. }) if path == Path::new(NEWER))
}

/// Each read is right or fails, the verification fails, and so does the next start.
fn assert_found(disk: &Disk, rows: &Rows) {
    let _process = disk.mount().enter();
    if let Ok(stack) = open(&root()) {
        for key in (0..13).map(key) {
            let found = stack.get(&key);
            assert!(is_damage(&found) || found.unwrap().as_ref() == rows.get(&key));
        }
        for order in [Order::Ascending, Order::Descending] {
            let found = scan(&stack, &[], END, order);
            assert!(is_damage(&found) || Rows::from_iter(found.unwrap()) == *rows);
        }
        assert!(is_damage(&verify(&stack)));
    }
    assert!(is_damage(&open(&root())));
}

fn newer_bytes(disk: &Disk) -> Vec<u8> {
    let _process = disk.mount().enter();
    storage::read(Path::new(NEWER)).unwrap()
}

#[test]
fn every_flipped_byte_is_found() {
    let (disk, rows) = two_files();
    for offset in 0..newer_bytes(&disk).len() {
        let copy = disk.copy();
        copy.corrupt(Path::new(NEWER), |bytes| bytes[offset] ^= 1 << (offset % 8)).unwrap();
        assert_found(&copy, &rows);
    }
}

#[test]
fn every_other_length_is_found() {
    let (disk, rows) = two_files();
    let size = newer_bytes(&disk).len();
    for length in (0..size + 20).filter(|length| *length != size) {
        let copy = disk.copy();
        copy.corrupt(Path::new(NEWER), |bytes| bytes.resize(length, 0)).unwrap();
        assert_found(&copy, &rows);
    }
}

#[test]
fn a_missing_file_another_file_and_a_bad_sector_are_found() {
    let (disk, rows) = two_files();
    let [missing, other, unreadable] = [disk.copy(), disk.copy(), disk.copy()];
    let process = missing.mount().enter();
    storage::remove(Path::new(NEWER)).unwrap();
    let older = storage::read(Path::new("/0000000000000001.sorted")).unwrap();
    drop(process);
    other.corrupt(Path::new(NEWER), |bytes| *bytes = older).unwrap();
    unreadable.damage(Path::new(NEWER), Damage::Unreadable, Place::Offset(0)).unwrap();
    for disk in [missing, other, unreadable] {
        assert_found(&disk, &rows);
    }
}

#[test]
fn a_start_reads_only_footers_until_a_read_has_failed_and_trusts_a_file_that_is_right_again() {
    let (disk, rows) = two_files();
    let _process = disk.mount().enter();
    let flip = || disk.corrupt(Path::new(NEWER), |bytes| bytes[5] ^= 1).unwrap();
    flip();
    assert!(is_damage(&all(&open(&root()).unwrap())));
    assert!(is_damage(&open(&root())));
    flip();
    assert_eq!(all(&open(&root()).unwrap()).unwrap(), rows);
    assert_eq!(storage::list(Path::new("/")).unwrap().len(), 2);
}
