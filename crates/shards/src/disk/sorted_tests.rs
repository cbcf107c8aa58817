//! Rows in sorted files, on a simulated disk.

use std::path::Path;

use bytes::Bytes;
use consensus::{Entry, Log, LogWrite, Payload, Position, StateMachine};
use storage::sim::Disk as Volume;

use super::tests::{FOLDER, found, open_as};
use super::*;
use crate::error::OpenError;
use crate::format::encode;
use crate::status::Problem;

pub(super) fn key(number: u32) -> Bytes {
    format!("k{number:04}").into()
}

pub(super) fn value(number: u32) -> Bytes {
    format!("<{number:06}>").repeat(if number < 1_000 { 4 } else { 8_000 }).into()
}

/// Logs and applies an entry that sets or deletes rows. Those from number 1,000 on have 64 kB.
pub(super) fn apply(machine: &Machine, numbers: impl IntoIterator<Item = u32>, is_set: bool) {
    let writes = numbers.into_iter().map(|number| (key(number), is_set.then(|| value(number))));
    apply_writes(machine, &Vec::from_iter(writes));
}

fn apply_writes(machine: &Machine, writes: &[(Bytes, Option<Bytes>)]) {
    let index = machine.applied().position.unwrap().index + 1;
    let position = Position { term: machine.log.state().vote.unwrap().term, index };
    let entry = Entry { position, payload: Payload::Command(encode(&writes)) };
    machine.log.write(LogWrite::Append(vec![entry.clone()]), None);
    machine.apply(&entry);
}

/// Also purges the entry, as a node does.
pub(super) fn store(machine: &Machine, numbers: impl IntoIterator<Item = u32>, is_set: bool) {
    apply(machine, numbers, is_set);
    machine.disk.checkpoint().unwrap();
    machine.log.write(LogWrite::Purge(machine.applied().position.unwrap()), None);
}

fn numbers(view: &View) -> Vec<u32> {
    let (mut span, mut numbers) = (crate::rows::Span::new("k".into(), "l".into()), Vec::new());
    while !span.is_empty() {
        let page = view.begin([], span.clone(), 100).finish().unwrap();
        span.advance(page.next);
        for (row, stored) in page.rows {
            let number = str::from_utf8(&row[1..]).unwrap().parse().unwrap();
            assert!(stored == value(number) && view.get(&row).unwrap() == Some(stored));
            numbers.push(number);
        }
    }
    numbers
}

pub(super) fn current(machine: &Machine) -> Vec<u32> {
    numbers(&machine.rows.read(View::clone))
}

/// The rows after a restart has replayed the log. It has no file but the listed ones.
pub(super) fn reopened(volume: &Volume) -> Result<Vec<u32>, OpenError> {
    let _process = volume.mount().enter();
    let (disk, machines) = open_as("a")?;
    machines[0].log.recent().iter().for_each(|entry| drop(machines[0].apply(entry)));
    assert_eq!(sorted_files().len(), locked(&disk.contents).tables.files().len());
    Ok(current(&machines[0]))
}

pub(super) fn sorted_files() -> Vec<PathBuf> {
    let names =
        storage::list(Path::new(FOLDER)).unwrap().into_iter().filter(|name| name.ends_with(".sorted"));
    names.map(|name| Path::new(FOLDER).join(name)).collect()
}

pub(super) fn measure(disk: &Disk) -> Option<Problem> {
    disk.room.measured(storage::free_space(Path::new(FOLDER)).ok(), 0);
    disk.room.usage().problem(false)
}

pub(super) fn settle(disk: &Disk) {
    while disk.merge().unwrap() {
        measure(disk);
    }
}

pub(super) fn assert_crashes_leave(volume: &Volume, allowed: &[&[u32]], step: impl FnOnce()) {
    let recording = volume.record();
    step();
    for image in recording.crash_images(2) {
        let found = reopened(&image).unwrap();
        assert!(allowed.contains(&&found[..]), "{found:?}");
    }
    volume
        .crash_images(4)
        .for_each(|image| assert_eq!(reopened(&image).unwrap(), allowed[allowed.len() - 1]));
}

/// Whether any file of the folder has the value of this row.
pub(super) fn has_bytes_of(number: u32) -> bool {
    let (wanted, names) = (value(number), storage::list(Path::new(FOLDER)).unwrap());
    let mut files = names.iter().map(|name| storage::read(&Path::new(FOLDER).join(name)).unwrap());
    files.any(|bytes| bytes.windows(16).any(|window| window == &wanted[..16]))
}

#[tier::slow]
#[test]
fn a_power_loss_during_a_snapshot_or_a_renewal_leaves_whole_rows() {
    let volume = Volume::new(3);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    store(&machine, [0], true);
    assert!(disk.stage(99, &[(key(5), value(5))]).unwrap());
    assert_crashes_leave(&volume, &[&[0], &[5, 6]], || {
        assert!(disk.stage(99, &[(key(6), value(6))]).unwrap());
        disk.install(0, &machine.rows, 99, machine.applied()).unwrap();
    });
    apply(&machine, [7], true);
    disk.journal.flush().unwrap();
    assert_crashes_leave(&volume, &[&[5, 6, 7]], || assert!(disk.renew_databases().unwrap()));
}

#[test]
fn a_snapshot_out_of_order_is_refused_and_leaves_no_file() {
    let _process = Volume::new(4).mount().enter();
    let (disk, _machine) = found();
    assert!(disk.stage(99, &[(key(1_005), value(1_005))]).unwrap());
    assert!(!disk.stage(99, &[(key(4), value(4))]).unwrap());
    assert_eq!(sorted_files().len(), 1);
    disk.unstage(99).unwrap();
    assert!(sorted_files().is_empty() && disk.health.check().is_ok());
}

#[test]
fn a_replaced_file_is_removed_when_its_last_reader_has_gone() {
    let _process = Volume::new(5).mount().enter();
    let (disk, machine) = found();
    store(&machine, 0..9, true);
    let snapshot = machine.rows.read(View::clone);
    store(&machine, 0..8, false);
    settle(&disk);
    assert_eq!((sorted_files().len(), numbers(&snapshot).len(), current(&machine).len()), (2, 9, 1));
    drop(snapshot);
    disk.delete(0).unwrap();
    drop(machine);
    settle(&disk);
    assert!(sorted_files().is_empty());
}

#[test]
fn the_scrub_finds_rot_in_a_sorted_file_and_so_does_each_later_start() {
    let volume = Volume::new(6);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    store(&machine, 1_000..1_020, true);
    let pass = || (0..).map(|_| disk.scrub.step()).find(|step| *step != Ok(false)).unwrap();
    assert_eq!(pass(), Ok(true));
    let file = sorted_files().remove(0);
    volume.corrupt(&file, |bytes| bytes[1_000_000] ^= 1).unwrap();
    assert_eq!(pass(), Err(Broken));
    drop((disk, machine));
    for _ in 0..2 {
        let Err(OpenError::Damaged { reason, .. }) = open_as("a") else { panic!("the damage has passed") };
        assert!(reason.contains(file.to_str().unwrap()), "{reason}");
    }
    set_aside(Path::new(FOLDER)).unwrap();
    assert!(storage::list(Path::new(FOLDER)).unwrap().iter().all(|name| name.ends_with(".damaged")));
}

#[test]
fn a_missing_file_is_damage_and_no_other_file_is_removed() {
    let _process = Volume::new(7).mount().enter();
    let (disk, machine) = found();
    store(&machine, [1], true);
    drop((disk, machine));
    storage::rename(&sorted_files()[0], &Path::new(FOLDER).join("0000000000000007.sorted")).unwrap();
    assert!(matches!(open_as("a"), Err(OpenError::Damaged { .. })));
    assert_eq!(sorted_files().len(), 1);
}

#[test]
fn a_volume_is_full_while_a_merge_still_fits_and_deleting_ends_that() {
    let volume = Volume::new(8);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    volume.set_capacity(Some(12 << 20));
    let mut end = 1_000;
    while !matches!(measure(&disk), Some(Problem::DiskFull { .. })) {
        store(&machine, end..end + 4, true);
        disk.drain_journal(true).unwrap();
        settle(&disk);
        end += 4;
    }
    let before = disk.room.usage().rows_bytes().0;
    assert!((3 << 20..5 << 20).contains(&before), "{before}");
    store(&machine, 1_000..1_016, false);
    settle(&disk);
    assert!(disk.room.usage().rows_bytes().0 < before - 900_000 && !disk.room.usage().is_full());
    assert_eq!(current(&machine), Vec::from_iter(1_016..end));
}

#[test]
fn rows_that_have_shrunk_return_their_space_to_a_full_volume() {
    let volume = Volume::new(16);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    store(&machine, 1_000..1_048, true);
    apply_writes(&machine, &Vec::from_iter((1_000..1_048).map(|number| (key(number), Some(Bytes::new())))));
    store(&machine, [0], true);
    disk.drain_journal(true).unwrap();
    set_unmerged_since(&disk, tables::now_ms() - 60_000);
    settle(&disk);
    assert!(disk.room.usage().live_bytes() > 3_000_000, "without need, a minute is too short");
    volume.set_capacity(Some(volume.used_bytes() + (5 << 20) - 200_000));
    assert!(matches!(measure(&disk), Some(Problem::DiskFull { .. })));
    settle(&disk);
    assert_eq!(measure(&disk), None);
}

#[test]
fn overwrites_never_make_a_volume_of_four_times_the_data_low() {
    let volume = Volume::new(12);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    // 3 MB of rows, and 4 MB for the journal and the least warning.
    volume.set_capacity(Some(16 << 20));
    for round in 0..48 {
        let first = 1_000 + round % 12 * 4;
        store(&machine, first..first + 4, true);
        disk.drain_journal(true).unwrap();
        assert_eq!(measure(&disk), None, "in round {round}");
        settle(&disk);
    }
    assert!(disk.room.usage().least_live_bytes() < 4 << 20);
}

#[test]
fn a_table_is_stuck_if_its_merge_runs_out_of_room_on_a_full_volume() {
    let volume = Volume::new(18);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    store(&machine, 1_000..1_048, true);
    store(&machine, 1_000..1_016, false);
    disk.drain_journal(true).unwrap();
    volume.set_capacity(Some(volume.used_bytes() + (3 << 20)));
    assert!(matches!(measure(&disk), Some(Problem::DiskFull { .. })));
    // As if the estimate of the result were too small.
    volume.set_capacity(Some(volume.used_bytes() + (1 << 20)));
    assert!(disk.merge().unwrap());
    while disk.merge().unwrap() {}
    assert_eq!(disk.room.usage().stuck_table(), Some(machine.rows.stored().table));
}

#[test]
fn a_restart_keeps_the_age_of_unmerged_files_and_a_stop_removes_an_unfinished_merge() {
    let _process = Volume::new(14).mount().enter();
    let (disk, machine) = found();
    (0..2).for_each(|_| store(&machine, 1_000..1_048, true));
    let since =
        |disk: &Disk| locked(&disk.contents).tables.all().next().unwrap().1.unmerged_since_ms.unwrap();
    let before = since(&disk);
    assert!(disk.merge().unwrap() && sorted_files().len() == 3);
    disk.close().unwrap();
    assert_eq!(sorted_files().len(), 2);
    drop((disk, machine));
    assert_eq!(since(&open_as("a").unwrap().0), before);
}

#[test]
fn sorted_files_without_their_state_are_damage_and_no_new_folder() {
    let _process = Volume::new(15).mount().enter();
    store(&found().1, [1], true);
    let folder = Path::new(FOLDER);
    storage::remove_files(&["state.redb", "journal.wal"].map(|name| folder.join(name))).unwrap();
    assert!(has_files(folder) && matches!(open_as("a"), Err(OpenError::Damaged { .. })));
    assert_eq!(sorted_files().len(), 1);
}

#[test]
fn a_merge_that_runs_out_of_room_is_given_up_and_the_node_goes_on() {
    let volume = Volume::new(9);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    (0..4).for_each(|round| store(&machine, 1_000 + 4 * round..1_004 + 4 * round, true));
    volume.set_capacity(Some(volume.used_bytes() + 100_000));
    while disk.merge().unwrap() {}
    assert!(disk.health.check().is_ok());
    assert_eq!((sorted_files().len(), current(&machine).len()), (4, 16));
    assert!(matches!(disk.room.usage().problem(false), Some(Problem::DiskLow { .. })));
}

#[test]
fn checkpoints_wait_for_merges_that_have_fallen_behind() {
    let _process = Volume::new(10).mount().enter();
    let (disk, machine) = found();
    for number in 0..40 {
        store(&machine, [number], true);
    }
    assert!(locked(&disk.contents).tables.files().len() <= 33);
    assert_eq!((current(&machine).len(), disk.health.check()), (40, Ok(())));
}

#[test]
fn a_whole_merge_and_a_renewal_leave_no_byte_of_a_deleted_row() {
    let _process = Volume::new(11).mount().enter();
    let (disk, machine) = found();
    apply(&machine, 0..2, true);
    disk.drain_journal(true).unwrap();
    store(&machine, [2], true);
    store(&machine, [3], true);
    store(&machine, [1, 3], false);
    disk.journal.flush().unwrap();
    make_overdue(&disk);
    settle(&disk);
    assert!(has_bytes_of(1) && has_bytes_of(3));
    assert!(disk.renew_databases().unwrap());
    assert_eq!([0, 1, 2, 3].map(has_bytes_of), [true, false, true, false]);
}

#[test]
fn a_whole_merge_and_a_renewal_leave_no_byte_of_an_overwritten_row() {
    let _process = Volume::new(11).mount().enter();
    let (disk, machine) = found();
    store(&machine, 0..2, true);
    apply_writes(&machine, &[(key(1), Some(value(2)))]);
    store(&machine, [3], true);
    disk.journal.flush().unwrap();
    make_overdue(&disk);
    settle(&disk);
    assert!(has_bytes_of(1));
    assert!(disk.renew_databases().unwrap());
    assert_eq!([0, 1, 2, 3].map(has_bytes_of), [true, false, true, true]);
}

#[test]
fn the_space_of_replaced_files_counts_as_returning_while_they_are_removed() {
    let _process = Volume::new(11).mount().enter();
    let (disk, machine) = found();
    store(&machine, 0..2, true);
    store(&machine, 0..2, true);
    make_overdue(&disk);
    let replaced_bytes = || locked(&disk.contents).tables.usage().replaced_bytes;
    while replaced_bytes() == 0 {
        assert!(disk.merge().unwrap());
    }
    let before = replaced_bytes();
    let files = locked(&disk.contents).tables.begin_removal();
    assert_eq!(replaced_bytes(), before);
    locked(&disk.contents).tables.end_removal(files);
    settle(&disk);
    assert_eq!(replaced_bytes(), 0);
}

/// As if the table had had its newer files since 1970.
fn make_overdue(disk: &Disk) {
    set_unmerged_since(disk, 0);
}

fn set_unmerged_since(disk: &Disk, since_ms: u64) {
    let tables = &mut locked(&disk.contents).tables;
    let (number, listed) = tables.all().next().map(|(number, listed)| (number, listed.clone())).unwrap();
    tables.replace(number, (*listed.stack).clone(), listed.unmerged_since_ms.map(|_| since_ms));
}
