//! A database that was closed opens with the hashes of its pages, in place of a verification.

use std::path::Path;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use storage::DatabaseFile;
use storage::sim::Disk;

use super::database::{insert, numbers, open_at};

const PATH: &str = "numbers.redb";
const HASHES: &str = "numbers.hashes";
/// No verification would find this size, so it shows that the hashes were used.
const LIVE_BYTES: u64 = 17;

fn open() -> (DatabaseFile, Database) {
    open_at(Path::new(PATH)).unwrap()
}

fn fill_and_close() {
    let (file, database) = open();
    insert(&database, 1..200).unwrap();
    file.close(database, LIVE_BYTES).unwrap();
}

#[test]
fn the_hashes_serve_one_start() {
    let _process = Disk::new(1).mount().enter();
    fill_and_close();
    for uses_hashes in [true, false] {
        let (file, database) = open();
        assert_eq!((file.verified_bytes() == LIVE_BYTES, numbers(&database).len()), (uses_hashes, 200));
    }
}

#[test]
fn hashes_that_are_outdated_or_damaged_are_ignored() {
    for is_outdated in [true, false] {
        let _process = Disk::new(1).mount().enter();
        fill_and_close();
        let mut hashes = storage::read(Path::new(HASHES)).unwrap();
        if is_outdated {
            insert(&open().1, 1..2).unwrap();
        } else {
            hashes[20] ^= 1;
        }
        storage::replace(Path::new(HASHES), &hashes).unwrap();
        let (file, database) = open();
        assert_eq!((file.verified_bytes() == LIVE_BYTES, numbers(&database).len()), (false, 200));
    }
}

#[test]
fn a_page_that_rots_while_the_file_is_closed_is_never_returned() {
    let _process = Disk::new(1).mount().enter();
    fill_and_close();
    let mut bytes = storage::read(Path::new(PATH)).unwrap();
    let value = 100_u64.to_le_bytes().repeat(150);
    let place = bytes.windows(value.len()).position(|window| window == value).unwrap();
    bytes[place] ^= 1;
    storage::replace(Path::new(PATH), &bytes).unwrap();
    let read = || -> Result<(), Box<dyn std::error::Error>> {
        let (_file, database) = open_at(Path::new(PATH))?;
        let table = database.begin_read()?.open_table(TableDefinition::<u64, &[u8]>::new("numbers"))?;
        Ok(table.get(100).map(drop)?)
    };
    assert!(read().is_err());
    assert!(open_at(Path::new(PATH)).is_err(), "the next start verifies the file");
}

#[test]
fn a_crash_while_it_closes_or_opens_loses_nothing() {
    let disk = Disk::new(1);
    let process = disk.mount().enter();
    let (file, database) = open();
    insert(&database, 1..20).unwrap();
    let recording = disk.record();
    file.close(database, LIVE_BYTES).unwrap();
    drop(file);
    insert(&open().1, 1..20).unwrap();
    drop(process);
    for image in recording.crash_images(3) {
        let _process = image.mount().enter();
        assert_eq!(numbers(&open().1).len(), 20);
    }
}
