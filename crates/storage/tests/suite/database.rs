//! A database through power losses, failed syncs and damage.

use std::ops::Range;
use std::path::Path;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use storage::sim::{Damage, Disk, Place, SyncMode};
use storage::{DatabaseError, DatabaseFile};

const PATH: &str = "numbers.redb";
const NUMBERS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("numbers");

/// A new database has the number 0.
pub(crate) fn open_at(path: &Path) -> Result<(DatabaseFile, Database), DatabaseError> {
    DatabaseFile::open(path, 1 << 20, |database| insert(database, 0..1))
}

fn open(disk: &Disk) -> Result<(DatabaseFile, Database), DatabaseError> {
    let _process = disk.mount().enter();
    open_at(Path::new(PATH))
}

fn value(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(150)
}

pub(crate) fn insert(database: &Database, numbers: Range<u64>) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    for number in numbers {
        write.open_table(NUMBERS)?.insert(number, &value(number)[..])?;
    }
    Ok(write.commit()?)
}

pub(crate) fn numbers(database: &Database) -> Vec<u64> {
    let table = database.begin_read().unwrap().open_table(NUMBERS).unwrap();
    let entries = table.iter().unwrap().map(Result::unwrap);
    let checked = entries.inspect(|(number, bytes)| assert!(bytes.value() == value(number.value())));
    checked.map(|(number, _)| number.value()).collect()
}

fn recovered(disk: &Disk) -> Vec<u64> {
    numbers(&open(disk).expect("a crash does no damage").1)
}

#[test]
fn a_crash_during_creation_leaves_no_half_initialized_database() {
    let disk = Disk::new(1);
    let recording = disk.record();
    let _opened = open(&disk).unwrap();
    for image in recording.crash_images(6) {
        assert_eq!(recovered(&image), [0]);
    }
}

#[test]
fn a_commit_is_durable_even_if_the_creator_was_killed() {
    for step in 0.. {
        let disk = Disk::new(step);
        disk.fail_after(Some(step));
        let finished = open(&disk).is_ok();
        disk.fail_after(None);
        let (_file, database) = open(&disk).unwrap();
        insert(&database, 1..2).unwrap();
        for image in disk.crash_images(4) {
            assert_eq!(recovered(&image), [0, 1], "step {step}");
        }
        if finished {
            return;
        }
    }
}

#[test]
fn a_crash_while_the_file_grows_closes_or_recovers_loses_no_commit() {
    let disk = Disk::new(1);
    drop(open(&disk).unwrap());
    let bytes_before = disk.used_bytes();
    let recording = disk.record();
    let (_file, database) = open(&disk).unwrap();
    insert(&database, 1..30).unwrap();
    assert!(disk.used_bytes() > bytes_before);
    let all = numbers(&database);
    for image in recording.crash_images(8) {
        let found = recovered(&image);
        assert!(found == [0] || found == all, "{found:?}");
    }

    let crashed = disk.copy();
    let (closing, recovering) = (disk.record(), crashed.record());
    drop(database);
    assert_eq!(recovered(&crashed), all);
    for image in closing.crash_images(8).chain(recovering.crash_images(8)) {
        assert_eq!(recovered(&image), all);
    }
}

#[test]
fn nothing_is_built_on_pages_that_a_failed_sync_left_in_the_cache() {
    for seed in 0..30 {
        let disk = Disk::new(seed);
        let (mut file, mut database) = open(&disk).unwrap();
        disk.set_sync_mode(SyncMode::Failing);
        let error = file.classify(insert(&database, 1..20).unwrap_err());
        assert!(matches!(error, DatabaseError::Io(_)), "{error}");
        drop(database);
        disk.set_sync_mode(SyncMode::Honest);
        if seed % 2 == 0 {
            database = file.reopen().unwrap();
        } else {
            drop(file);
            (file, database) = open(&disk).unwrap();
        }
        insert(&database, 100..101).unwrap();
        let acknowledged = numbers(&database);
        disk.lose_power();
        drop(file);
        assert_eq!(recovered(&disk), acknowledged, "seed {seed}");
    }
}

#[test]
fn recreating_is_atomic() {
    let disk = Disk::new(1);
    let _process = disk.mount().enter();
    let (file, database) = open(&disk).unwrap();
    drop(database);
    let recording = disk.record();
    let _recreated = file.recreate(|database| insert(database, 7..8)).unwrap();
    for image in recording.crash_images(4) {
        assert!(matches!(recovered(&image)[..], [0 | 7]));
    }
    assert!(matches!(open(&disk), Err(DatabaseError::InUse { .. })));
    assert!(disk.crash_images(4).all(|image| recovered(&image) == [7]));
}

#[test]
fn damage_is_reported_or_changes_no_data() {
    let disk = Disk::new(1);
    insert(&open(&disk).unwrap().1, 1..10).unwrap();
    let (intact, len) = (recovered(&disk), disk.used_bytes() as usize);
    let is_reported = |damage: &dyn Fn(&mut Vec<u8>)| {
        let disk = disk.copy();
        disk.corrupt(Path::new(PATH), damage).unwrap();
        match open(&disk) {
            Ok((_, database)) => {
                assert_eq!(numbers(&database), intact);
                false
            }
            Err(error) => {
                assert!(
                    matches!(error, DatabaseError::Damaged { .. } | DatabaseError::Foreign { .. }),
                    "{error:?}"
                );
                assert!(error.to_string().contains(PATH), "{error}");
                true
            }
        }
    };
    // Every bit of the header's fields, then a sample of the commit slots and the pages.
    let bits = (0..32 * 8).chain((32 * 8..320 * 8).step_by(23)).chain((0..len * 8).step_by(3_001));
    let flips = bits.filter(|bit| is_reported(&|bytes| bytes[bit / 8] ^= 1 << (bit % 8))).count();
    let pages = || (0..len).step_by(4_096);
    let zeroed = pages().filter(|at| is_reported(&|bytes| bytes[*at..at + 4_096].fill(0))).count();
    assert!(flips > 100 && zeroed > 3, "{flips} flipped bits and {zeroed} zeroed pages were reported");
    assert!(pages().chain([1, 100]).all(|at| is_reported(&|bytes| bytes.truncate(at))));
}

fn insert_in_two_phases(database: &Database, number: u64) {
    let mut write = database.begin_write().unwrap();
    write.set_two_phase_commit(true);
    write.open_table(NUMBERS).unwrap().insert(number, &value(number)[..]).unwrap();
    write.commit().unwrap();
}

#[tier::slow]
#[test]
fn no_flipped_bit_of_the_header_rolls_back_a_two_phase_commit_after_a_crash() {
    let disk = Disk::new(1);
    let (_file, database) = open(&disk).unwrap();
    // Each of the two slots has the last commit once.
    for last in 1..3 {
        insert_in_two_phases(&database, last);
        for bit in 0..328 * 8 {
            let crashed = disk.copy();
            crashed.corrupt(Path::new(PATH), |bytes| bytes[bit / 8] ^= 1 << (bit % 8)).unwrap();
            match open(&crashed) {
                Ok((_, found)) => assert_eq!(numbers(&found), Vec::from_iter(0..=last), "bit {bit}"),
                Err(_) => assert_ne!(bit / 8, 9, "the flags cannot hide a whole commit"),
            }
        }
    }
}

#[tier::slow]
#[test]
fn a_crash_during_a_two_phase_commit_or_its_recovery_keeps_all_of_it_or_nothing() {
    let disk = Disk::new(1);
    let (_file, database) = open(&disk).unwrap();
    insert_in_two_phases(&database, 1);
    let recording = disk.record();
    insert_in_two_phases(&database, 2);
    for image in recording.crash_images(8) {
        let recovering = image.record();
        let (_file, database) = open(&image).unwrap();
        let found = numbers(&database);
        assert!(found == [0, 1] || found == [0, 1, 2], "{found:?}");
        assert!(recovering.crash_images(2).all(|again| recovered(&again).starts_with(&[0, 1])));
        assert!(image.crash_images(2).all(|again| recovered(&again) == found));
    }
}

/// Flips a bit in every copy of a number's value.
fn rot(bytes: &mut [u8], number: u64) {
    let value = value(number);
    let found: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(&value)).collect();
    assert!(!found.is_empty(), "{number} is not in the file");
    found.into_iter().for_each(|at| bytes[at + 600] ^= 1);
}

fn scrub(file: &DatabaseFile) -> Result<u64, DatabaseError> {
    let mut scrubber = file.scrubber()?;
    std::iter::from_fn(|| scrubber.step().transpose()).sum()
}

#[test]
fn a_page_that_rots_in_an_open_database_is_never_returned_and_its_commit_is_not_rolled_back() {
    let disk = Disk::new(1);
    let _process = disk.mount().enter();
    let (file, database) = DatabaseFile::open(Path::new(PATH), 0, |new| insert(new, 0..1)).unwrap();
    insert(&database, 1..10).unwrap();
    disk.corrupt(Path::new(PATH), |bytes| rot(bytes, 7)).unwrap();
    let read = database.begin_read().unwrap().open_table(NUMBERS).unwrap().get(7).map(drop);
    let error = file.classify(read.unwrap_err().into());
    assert!(error.changed_page().is_some(), "{error:?}");
    drop(database);
    for _ in 0..2 {
        assert!(matches!(file.reopen(), Err(DatabaseError::Damaged { .. })));
    }
}

/// Ten values.
const LIVE_BYTES_MIN: u64 = 12_000;

/// The numbers from 10 to 49 are only in free pages.
fn with_free_pages(disk: &Disk) -> (DatabaseFile, Database) {
    let (file, database) = open(disk).unwrap();
    insert(&database, 1..60).unwrap();
    let write = database.begin_write().unwrap();
    write.open_table(NUMBERS).unwrap().retain_in(10..50, |_, _| false).unwrap();
    write.commit().unwrap();
    (file, database)
}

#[test]
fn the_scrub_finds_rot_and_reopening_tells_a_free_page_from_damage() {
    for (number, is_free) in [(7, false), (27, true)] {
        let disk = Disk::new(1);
        let _process = disk.mount().enter();
        let (file, database) = with_free_pages(&disk);
        assert!(scrub(&file).unwrap() > LIVE_BYTES_MIN);
        disk.corrupt(Path::new(PATH), |bytes| rot(bytes, number)).unwrap();
        assert!(scrub(&file).unwrap_err().changed_page().is_some());
        drop(database);
        let reopened = file.reopen();
        assert_eq!((reopened.is_ok(), scrub(&file).is_ok()), (is_free, is_free), "{reopened:?}");
    }
}

#[test]
fn an_unreadable_sector_fails_the_next_open_and_its_scrub_only_if_the_page_is_in_use() {
    for (number, is_free) in [(7, false), (27, true)] {
        let disk = Disk::new(1);
        let _process = disk.mount().enter();
        let (file, database) = with_free_pages(&disk);
        let (bytes, value) = (storage::read(Path::new(PATH)).unwrap(), value(number));
        let offset = bytes.windows(value.len()).position(|found| found == value).unwrap();
        disk.damage(Path::new(PATH), Damage::Unreadable, Place::Offset(offset as u64)).unwrap();
        let is_unreadable = |error| matches!(error, DatabaseError::Io(error) if error.is_unreadable());
        assert!(is_unreadable(scrub(&file).unwrap_err()));
        drop((file, database));
        match open(&disk) {
            Ok((file, _database)) => assert!(is_free && scrub(&file).unwrap() > LIVE_BYTES_MIN),
            Err(error) => assert!(!is_free && is_unreadable(error)),
        }
    }
}

#[test]
fn the_scrub_works_where_locks_are_mandatory_and_does_not_keep_the_lock() {
    let disk = Disk::new(1);
    disk.set_mandatory_locks(true);
    let _process = disk.mount().enter();
    let (file, database) = with_free_pages(&disk);
    storage::read(Path::new(PATH)).expect_err("the lock excludes a second handle");
    assert!(scrub(&file).unwrap() > LIVE_BYTES_MIN);

    let _outlives_the_database = file.scrubber().unwrap();
    drop((file, database));
    let (file, _database) = open(&disk).unwrap();
    disk.corrupt(Path::new(PATH), |bytes| rot(bytes, 7)).unwrap();
    assert!(scrub(&file).unwrap_err().changed_page().is_some());
}

#[test]
fn the_scrub_reads_a_real_file() {
    let directory = tempfile::tempdir().unwrap();
    let (file, database) = open_at(&directory.path().join(PATH)).unwrap();
    insert(&database, 1..10).unwrap();
    assert!(scrub(&file).unwrap() > LIVE_BYTES_MIN);
    let mut bytes = std::fs::read(file.path()).unwrap();
    rot(&mut bytes, 7);
    std::fs::write(file.path(), bytes).unwrap();
    assert!(scrub(&file).unwrap_err().changed_page().is_some());
}

#[test]
fn a_replacement_takes_effect_atomically_and_a_crash_leaves_no_second_file() {
    let disk = Disk::new(1);
    let _process = disk.mount().enter();
    let (old_file, old) = open(&disk).unwrap();
    let recording = disk.record();
    let (file, database) = old_file.create_replacement().unwrap();
    insert(&database, 7..8).unwrap();
    let _file = file.replace(&old_file).unwrap();
    assert_eq!(numbers(&old), [0]);
    for image in recording.crash_images(4) {
        assert!(matches!(recovered(&image)[..], [0 | 7]));
        let _process = image.mount().enter();
        assert_eq!(storage::list(Path::new("/")).unwrap(), [PATH]);
    }
    assert!(disk.crash_images(4).all(|image| recovered(&image) == [7]));
}

#[test]
fn compacting_returns_the_space_of_removed_rows_unless_a_transaction_is_open() {
    let disk = Disk::new(1);
    let (file, mut database) = open(&disk).unwrap();
    insert(&database, 1..500).unwrap();
    let write = database.begin_write().unwrap();
    write.open_table(NUMBERS).unwrap().retain_in(..499, |_, _| false).unwrap();
    write.commit().unwrap();
    let (before, read) = (file.used_bytes().unwrap(), database.begin_read().unwrap());
    assert!(!file.compact(&mut database).unwrap());
    drop(read);
    assert!(file.compact(&mut database).unwrap());
    assert!(file.used_bytes().unwrap() < before / 4);
    assert_eq!(numbers(&database), [499]);
}
