//! Rot, damaged files and free space, on a simulated disk.

use std::path::Path;

use bytes::Bytes;
use consensus::{Entry, Log, LogWrite, Payload, Position, StateMachine};
use storage::sim::Disk as Volume;

use super::tests::{FOLDER, found, open_as};
use super::*;
use crate::error::OpenError;
use crate::format::encode;
use crate::status::Problem;

fn path(name: &str) -> PathBuf {
    Path::new(FOLDER).join(name)
}

fn key(number: u32) -> Bytes {
    format!("k{number:04}").into()
}

fn value(number: u32) -> Bytes {
    format!("<{number:06}>").repeat(2_000).into()
}

/// Applies an entry that sets or deletes rows of 16 kB, and stores it.
fn store(machine: &Machine, numbers: impl IntoIterator<Item = u32>, is_set: bool) {
    let writes: Vec<_> =
        numbers.into_iter().map(|number| (key(number), is_set.then(|| value(number)))).collect();
    let last = machine.applied().position.unwrap();
    let position = Position { index: last.index + 1, ..last };
    machine.apply(&Entry { position, payload: Payload::Command(encode(&writes)) });
    machine.disk.checkpoint().unwrap();
}

fn numbers(view: &View) -> Vec<u32> {
    let is_set = |number: &u32| {
        view.get(&key(*number)).unwrap().inspect(|row| assert!(*row == value(*number))).is_some()
    };
    (0..1_000).filter(is_set).collect()
}

fn reopened(volume: &Volume) -> Result<Vec<u32>, OpenError> {
    let _process = volume.mount().enter();
    Ok(open_as("a")?.1.pop().map_or_else(Vec::new, |machine| numbers(&machine.rows.read(View::clone))))
}

fn rot(volume: &Volume, number: u32) {
    let flip = |bytes: &mut Vec<u8>| {
        let at = bytes.windows(8).position(|window| *window == value(number)[..8]).unwrap();
        bytes[at + 100] ^= 1;
    };
    volume.corrupt(&path("state.redb"), flip).unwrap();
}

fn count(disk: &Disk) {
    assert!(disk.room.usage().needs_count());
    let tables = disk.tables().unwrap();
    disk.counted(tables.into_iter().map(|table| disk.count_pages(table).unwrap()).sum()).unwrap();
}

fn measure(disk: &Disk) -> Option<Problem> {
    disk.room.measured(storage::free_space(Path::new(FOLDER)).ok(), 0);
    disk.room.usage().problem(false)
}

#[test]
fn the_state_of_an_idle_node_does_not_grow() {
    let volume = Volume::new(1);
    let _process = volume.mount().enter();
    let (disk, _machine) = found();
    let used_after = |commits| {
        (0..commits).for_each(|_| disk.store_seen().unwrap());
        disk.room.usage().used_bytes
    };
    assert_eq!(used_after(20), used_after(100));
}

#[test]
fn the_scrub_finds_rot_in_the_last_checkpoint_and_a_restart_does_not_roll_it_back() {
    let volume = Volume::new(2);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    store(&machine, 0..2, true);
    let pass = || (0..).map(|_| disk.scrub.step()).find(|step| *step != Ok(false)).unwrap();
    assert_eq!(pass(), Ok(true));
    store(&machine, [7], true);
    rot(&volume, 7);
    assert_eq!(pass(), Err(Broken));
    assert!(disk.health.cause().contains("state.redb: the page at byte"), "{}", disk.health.cause());
    volume.lose_power();
    assert!(matches!(reopened(&volume), Err(OpenError::Damaged { .. })));
}

#[test]
fn a_power_loss_while_files_are_set_aside_leaves_a_folder_that_is_damaged_or_empty() {
    let volume = Volume::new(3);
    let _process = volume.mount().enter();
    for _ in 0..2 {
        store(&found().1, [7], true);
        rot(&volume, 7);
        let recording = volume.record();
        set_aside(Path::new(FOLDER)).unwrap();
        for image in recording.crash_images(2) {
            let _process = image.mount().enter();
            match has_files(Path::new(FOLDER)) {
                true => assert!(matches!(reopened(&image), Err(OpenError::Damaged { .. }))),
                false => assert_eq!(reopened(&image).unwrap(), [0; 0]),
            }
        }
    }
    let names = || storage::list(Path::new(FOLDER)).unwrap();
    assert_eq!(names(), ["journal.redb.damaged", "journal.wal.damaged", "state.redb.damaged"]);
    volume.set_capacity(Some(volume.used_bytes() + (1 << 20)));
    drop(found());
    assert_eq!(names(), ["journal.redb", "journal.wal", "state.redb"]);
}

#[tier::slow]
#[test]
fn a_rewrite_returns_space_and_keeps_concurrent_writes_and_snapshots() {
    let volume = Volume::new(4);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    store(&machine, 0..400, true);
    assert!(!disk.room.usage().needs_count());
    store(&machine, (0..400).filter(|number| number % 4 != 0), false);
    count(&disk);
    assert!(disk.room.usage().needs_rewrite());
    let (before, snapshot) = (volume.used_bytes(), machine.rows.read(View::clone));
    let (mut expected, mut steps) = (numbers(&snapshot), 0);
    while disk.rewrite(steps == 0).unwrap() == Rewrite::Running {
        // Both behind and ahead of the copy.
        let (deleted, added) = ([4 * steps, 396 - 4 * steps], [4 * steps + 1, 500 + steps]);
        store(&machine, deleted, false);
        store(&machine, added, true);
        expected.retain(|number| !deleted.contains(number));
        expected.extend(added);
        expected.sort_unstable();
        assert_eq!(reopened(&volume.copy()).unwrap(), expected);
        steps += 1;
    }
    assert!(steps >= 2 && !disk.close_replaced());
    assert_eq!(numbers(&snapshot).len(), 100);
    drop(snapshot);
    assert!(disk.close_replaced());
    assert!(volume.used_bytes() < before / 2, "{} of {before}", volume.used_bytes());
    assert_eq!(numbers(&machine.rows.read(View::clone)), expected);
    volume.crash_images(2).for_each(|image| assert_eq!(reopened(&image).unwrap(), expected));
    rot(&volume, 500);
    assert!((0..20).any(|_| disk.scrub.step().is_err()), "the scrub follows the new file");
}

#[test]
fn a_rewrite_that_runs_out_of_space_leaves_the_old_file_in_use() {
    let volume = Volume::new(5);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    store(&machine, 0..100, true);
    assert_eq!(disk.rewrite(true), Ok(Rewrite::Running));
    volume.set_capacity(Some(volume.used_bytes()));
    assert_eq!(disk.rewrite(false), Ok(Rewrite::Abandoned));
    assert!(!storage::exists(&path("state.new")));
    store(&machine, [0], false);
    assert_eq!(numbers(&machine.rows.read(View::clone)).len(), 99);
}

#[test]
fn free_pages_are_compacted_by_reopening_when_the_volume_has_no_other_space() {
    let volume = Volume::new(6);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    store(&machine, 0..400, true);
    store(&machine, 0..190, false);
    volume.set_capacity(Some(volume.used_bytes() + (512 << 10)));
    assert!(matches!(measure(&disk), Some(Problem::DiskFull { .. })));
    assert!(disk.room.usage().needs_reopening());
    drop((disk, machine));
    let (disk, machines) = open_as("a").unwrap();
    assert!(matches!(measure(&disk), Some(Problem::DiskLow { .. })), "{:?}", disk.room.usage());
    assert_eq!(numbers(&machines[0].rows.read(View::clone)).len(), 210);
}

#[test]
fn the_journal_shrinks_once_its_entries_are_purged() {
    let volume = Volume::new(7);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    let (term, before) = (machine.log.state().vote.unwrap().term, volume.used_bytes());
    let entry = |index| Entry { position: Position { term, index }, payload: Payload::Command(value(1)) };
    machine.log.write(LogWrite::Append((1..=400).map(entry).collect()), None);
    assert!(disk.drain_journal(true).unwrap() && volume.used_bytes() > before + (6 << 20));
    // The last entry lies at the end of the file, so redb cannot truncate it by itself.
    machine.log.write(LogWrite::Purge(entry(399).position), None);
    assert!(disk.drain_journal(true).unwrap());
    let log_bytes = storage::read(&path("journal.wal")).unwrap().len() as u64;
    assert!(volume.used_bytes() - log_bytes < 1 << 20, "{}", volume.used_bytes());
    assert_eq!(disk.journal.read(machine.rows.stored().id, 0..999).unwrap(), [entry(400)]);
}

#[test]
fn a_full_node_with_many_free_pages_always_has_a_way_out_and_takes_no_snapshot_that_would_stop_it() {
    let volume = Volume::new(8);
    let _process = volume.mount().enter();
    for available_bytes in (0..2 << 20).step_by(64 << 10) {
        volume.set_capacity(Some(available_bytes));
        let (room, space) = (Room::new(), storage::free_space(Path::new("/")).ok());
        room.measured(space, 0);
        assert!(room.usage().is_full() && !room.usage().takes_snapshot_page(1 << 20));
        room.committed(16 << 20, -(8 << 20));
        room.measured(space, 0);
        let usage = room.usage();
        assert_eq!(usage.is_full(), usage.needs_reopening(), "{usage:?}");
        assert!(usage.is_full() || usage.takes_snapshot_page(1 << 20), "{usage:?}");
    }
}

#[test]
fn a_store_opens_and_is_scrubbed_where_locks_are_mandatory() {
    let volume = Volume::new(1);
    volume.set_mandatory_locks(true);
    let _process = volume.mount().enter();
    drop(found());
    let (disk, machines) = open_as("a").unwrap();
    assert_eq!(machines.len(), 1);
    while !disk.scrub.step().unwrap() {}
    assert!(disk.scrub.verified_bytes.load(Ordering::Relaxed) > 0);
}
