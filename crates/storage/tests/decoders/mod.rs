//! Opens write-ahead logs with arbitrary damage, for the tests here and for the fuzz target.
#![expect(clippy::unwrap_used, reason = "test support fails by panicking")]

use std::path::Path;

use storage::WriteAheadLog;
use storage::sim::Disk;

/// The first byte selects the layout. Each further four are a step that writes to the log, or damages it afterwards. The log must
/// not return a record that was not written, unless a checksum is forged. Returns whether it opens.
pub(crate) fn write_ahead(script: &[u8]) -> bool {
    let Some((layout, steps)) = script.split_first() else { return false };
    let (path, disk, steps) = (Path::new("/log"), Disk::new(0), steps.as_chunks().0);
    let steps =
        steps.iter().map(|&[kind, low, high, byte]| (kind, u16::from_le_bytes([low, high]).into(), byte));
    let _entered = disk.mount().enter();
    WriteAheadLog::create(path, OWNER, 24 << 10).unwrap();
    let (mut log, mut written) = WriteAheadLog::open(path, OWNER, 0).unwrap();
    log.begin(1);
    for (kind, length, byte) in steps.clone() {
        if kind == APPEND && log.append(&vec![byte; length]).unwrap() {
            written.push(vec![byte; length]);
        } else if kind == BEGIN {
            log.begin(log.epoch() + 1);
            written.clear();
        }
    }
    if layout % 2 == 0 {
        disk.corrupt(path, |file| *file = first_layout(log.epoch(), &written)).unwrap();
    }
    disk.corrupt(path, |file| steps.clone().for_each(|step| damage(file, step))).unwrap();
    let Ok((_, records)) = WriteAheadLog::open(path, OWNER, log.epoch()) else { return false };
    assert!(written.starts_with(&records) || steps.clone().any(|(kind, ..)| kind == FORGE));
    true
}

/// A log as version 1 of the store wrote it, with a free block after these records.
pub(crate) fn first_layout(epoch: u64, records: &[Vec<u8>]) -> Vec<u8> {
    let mut file = vec![0; 4_096];
    for record in records {
        let header = [epoch, file.len() as u64, record.len() as u64].map(u64::to_le_bytes);
        let checked = [header.as_flattened(), record].concat();
        file.extend(xxhash_rust::xxh3::xxh3_64_with_seed(&checked, OWNER).to_le_bytes());
        file.extend(checked);
        file.resize(file.len().next_multiple_of(4_096), 0);
    }
    file.resize(file.len() + 4_096, 0);
    let header = [*b"cluckWA1", OWNER.to_le_bytes(), (file.len() as u64).to_le_bytes()];
    file[..24].copy_from_slice(header.as_flattened());
    file
}

fn damage(file: &mut Vec<u8>, (kind, at, byte): (u8, usize, u8)) {
    match (kind, file.as_chunks_mut::<512>().0.get_mut(at)) {
        (FLIP, _) => file.get_mut(at).into_iter().for_each(|old| *old ^= byte),
        (FILL, Some(sector)) => sector.fill(byte),
        (FORGE, Some(sector)) => {
            let checksum = xxhash_rust::xxh3::xxh3_64(&sector[8..]) ^ OWNER ^ (512 * at as u64);
            sector[..8].copy_from_slice(&checksum.to_le_bytes());
        }
        (TRUNCATE, _) => file.truncate(at),
        _ => {}
    }
}

pub(crate) const OWNER: u64 = 7;
const APPEND: u8 = 0;
const BEGIN: u8 = 1;
const FLIP: u8 = 2;
const FILL: u8 = 3;
const FORGE: u8 = 4;
const TRUNCATE: u8 = 5;
