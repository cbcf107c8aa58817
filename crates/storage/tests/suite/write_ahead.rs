//! A write-ahead log through power losses, failed syncs and damage.

use std::path::Path;

use storage::sim::{Disk, SyncMode};
use storage::{DatabaseError, WriteAheadLog};

use crate::decoders::{OWNER, first_layout};

const PATH: &str = "log";
const BLOCK: usize = 4_096;

/// A log of eight blocks in epoch 1.
fn create(disk: &Disk) -> WriteAheadLog {
    let _process = disk.mount().enter();
    WriteAheadLog::create(Path::new(PATH), OWNER, 8 * BLOCK).unwrap();
    let (mut log, records) = WriteAheadLog::open(Path::new(PATH), OWNER, 0).unwrap();
    assert!(records.is_empty() && !log.append(b"too early").unwrap());
    log.begin(1);
    log
}

fn read(disk: &Disk, epoch: u64) -> Result<Vec<Vec<u8>>, DatabaseError> {
    let _process = disk.mount().enter();
    Ok(WriteAheadLog::open(Path::new(PATH), OWNER, epoch)?.1)
}

fn is_in_doubt(disk: &Disk, epoch: u64) -> bool {
    let _process = disk.mount().enter();
    WriteAheadLog::open(Path::new(PATH), OWNER, epoch).unwrap().0.is_in_doubt()
}

#[test]
fn a_power_loss_keeps_every_acknowledged_record_and_shows_none_of_an_earlier_epoch() {
    let disk = Disk::new(1);
    let mut log = create(&disk);
    for (epoch, sizes) in [(2, [0, 5_000, 10, 9_000]), (3, [9_000, 0, 700, 10])] {
        log.begin(epoch);
        let mut records = Vec::new();
        for size in sizes {
            records.push(vec![epoch as u8; size]);
            let recording = disk.record();
            assert!(log.append(records.last().unwrap()).unwrap());
            for image in recording.crash_images(12) {
                let found = read(&image, epoch).unwrap();
                assert!(found == records || found == records[..records.len() - 1]);
                assert!(!is_in_doubt(&image, epoch), "a torn write is no damage");
            }
            disk.crash_images(4).for_each(|image| assert_eq!(read(&image, epoch).unwrap(), records));
        }
    }
}

#[test]
fn a_full_log_rejects_a_record_and_a_full_disk_does_not() {
    let disk = Disk::new(2);
    let mut log = create(&disk);
    disk.set_capacity(Some(disk.used_bytes()));
    assert!(!log.append(&[1; 8 * BLOCK]).unwrap());
    assert_eq!((0..10).filter(|_| log.append(b"one block").unwrap()).count(), 8);
    assert_eq!(read(&disk, 1).unwrap().len(), 8);
}

#[test]
fn nothing_follows_a_failed_sync_and_what_is_read_after_it_is_durable() {
    for seed in 0..8 {
        let disk = Disk::new(seed);
        let mut log = create(&disk);
        log.append(b"first").unwrap();
        disk.set_sync_mode(SyncMode::Failing);
        log.append(&[2; 3_000]).unwrap_err();
        disk.set_sync_mode(SyncMode::Honest);
        assert!(!log.append(b"third").unwrap());
        let found = read(&disk, 1).unwrap();
        disk.lose_power();
        assert!(found[0] == b"first" && found == read(&disk, 1).unwrap());
    }
}

#[test]
fn damage_is_an_error_and_never_a_shorter_log() {
    let damages: [fn(&mut Vec<u8>); 5] = [
        |bytes| bytes[BLOCK + 33] ^= 1,
        |bytes| bytes[2 * BLOCK..3 * BLOCK].fill(0),
        |bytes| bytes.fill(0),
        |bytes| bytes.truncate(2 * BLOCK),
        |bytes| bytes[8] ^= 1,
    ];
    for damage in damages {
        let disk = Disk::new(3);
        let mut log = create(&disk);
        (0..3).for_each(|_| assert!(log.append(b"record").unwrap()));
        disk.corrupt(Path::new(PATH), damage).unwrap();
        assert!(matches!(read(&disk, 1), Err(DatabaseError::Damaged { .. })));
    }
}

#[test]
fn a_database_that_is_older_than_its_log_is_an_error() {
    let disk = Disk::new(4);
    create(&disk).append(b"record").unwrap();
    assert!(read(&disk, 0).unwrap_err().to_string().contains("its database has lost a commit"));
}

#[test]
fn a_flipped_bit_or_a_ruined_sector_in_the_last_record_leaves_the_log_in_doubt() {
    for size in [100, 5_000] {
        let disk = Disk::new(5);
        let mut log = create(&disk);
        (0..8).for_each(|_| assert!(log.append(b"earlier").unwrap()));
        log.begin(2);
        assert!(log.append(b"first").unwrap() && log.append(&vec![1; size]).unwrap());
        assert!(!is_in_doubt(&disk, 2));
        let flips = (0..40).chain([size / 2, size]).map(|at| (at..at + 1, None));
        let ruins =
            [(0..512, Some(0)), (0..BLOCK, Some(0)), (0..512, Some(0xff)), (size / 512 * 512..size, Some(0))];
        for (range, fill) in flips.chain(ruins) {
            let damaged = disk.copy();
            let damage = |byte: &mut u8| *byte = fill.unwrap_or(*byte ^ 4);
            let edit = |bytes: &mut Vec<u8>| bytes[2 * BLOCK..][range.clone()].iter_mut().for_each(damage);
            damaged.corrupt(Path::new(PATH), edit).unwrap();
            assert_eq!(read(&damaged, 2).unwrap(), [b"first"]);
            assert!(is_in_doubt(&damaged, 2), "{size} {range:?}");
        }
    }
}

#[test]
fn a_sector_at_the_wrong_place_is_damage() {
    let disk = Disk::new(6);
    let mut log = create(&disk);
    assert!(log.append(&[1; 900]).unwrap());
    disk.corrupt(Path::new(PATH), |bytes| bytes.copy_within(BLOCK..BLOCK + 512, BLOCK + 512)).unwrap();
    assert!(read(&disk, 1).unwrap().is_empty() && is_in_doubt(&disk, 1));
}

#[test]
fn a_log_that_ends_within_a_record_of_an_earlier_epoch_is_not_in_doubt() {
    let disk = Disk::new(7);
    let mut log = create(&disk);
    assert!(log.append(&[1; 3 * BLOCK]).unwrap());
    log.begin(2);
    assert!(!is_in_doubt(&disk, 2));
    assert!(log.append(b"short").unwrap() && !is_in_doubt(&disk, 2));
}

#[test]
fn a_log_of_the_first_layout_is_read_and_takes_no_record() {
    let (disk, records) = (Disk::new(8), [vec![1; 5_000], vec![2; 10]]);
    let _process = disk.mount().enter();
    storage::replace(Path::new(PATH), &first_layout(3, &records)).unwrap();
    let (mut log, found) = WriteAheadLog::open(Path::new(PATH), OWNER, 3).unwrap();
    assert!(found == records && log.has_first_layout() && !log.is_in_doubt());
    log.begin(4);
    assert!(!log.append(b"record").unwrap());
    assert!(read(&disk, 2).unwrap_err().to_string().contains("its database has lost a commit"));

    disk.corrupt(Path::new(PATH), |bytes| bytes[3 * BLOCK + 33] ^= 1).unwrap();
    assert!(read(&disk, 3).unwrap() == records[..1] && is_in_doubt(&disk, 3));
    storage::replace(Path::new(PATH), &first_layout(3, &records)).unwrap();
    disk.corrupt(Path::new(PATH), |bytes| bytes[BLOCK + 33] ^= 1).unwrap();
    assert!(matches!(read(&disk, 3), Err(DatabaseError::Damaged { .. })));
}
