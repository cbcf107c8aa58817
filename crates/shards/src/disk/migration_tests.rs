//! The first start of an old or restored folder, on a simulated disk. The golden stores have the folders that releases have written.

use std::path::Path;

use bytes::Bytes;
use storage::sim::Disk as Volume;

use super::sorted_tests::{
    assert_crashes_leave, current, has_bytes_of, key, measure, reopened, settle, sorted_files, store, value,
};
use super::tests::{FOLDER, found, open_as};
use super::*;
use crate::error::OpenError;
use crate::settings::Settings;
use crate::status::Problem;

/// Puts rows into a table of `state.redb`.
fn put_old(disk: &Disk, table: u64, rows: impl IntoIterator<Item = (Bytes, Bytes)>) {
    let rows = Layer::from_iter(rows.into_iter().map(|(key, value)| (key, Some(value))));
    locked(&disk.contents).file.commit(|write| state::write_rows(write, table, borrowed(&rows))).unwrap();
}

fn rows(numbers: impl IntoIterator<Item = u32>) -> impl Iterator<Item = (Bytes, Bytes)> {
    numbers.into_iter().map(|number| (key(number), value(number)))
}

/// A folder of version 4, whose one replica has these rows.
fn old_folder(rows: impl IntoIterator<Item = (Bytes, Bytes)>) {
    let (disk, machine) = found();
    put_old(&disk, machine.rows.stored().table, rows);
    locked(&disk.contents).file.commit(|write| state::write_version(write, 4)).unwrap();
}

/// Whether a release with version 4 can still open the folder, which then has no other rows than those of `state.redb`.
fn is_still_old(volume: &Volume) -> bool {
    let _process = volume.copy().mount().enter();
    let has_no_files = sorted_files().is_empty();
    let old = Settings::default().pretend_versions(4..=4);
    has_no_files && Disk::open(Path::new(FOLDER), &"a".parse().unwrap(), &old).is_ok()
}

#[tier::slow]
#[test]
fn a_power_loss_at_any_point_of_the_migration_loses_nothing() {
    let volume = Volume::new(1);
    let _process = volume.mount().enter();
    old_folder(rows(0..4));
    assert_crashes_leave(&volume, &[&[0, 1, 2, 3]], || {
        assert_eq!(open_as("a").unwrap().0.version(), Settings::default().oldest_version());
    });
    assert_eq!(sorted_files().len(), 1);
}

#[test]
fn rows_in_the_middle_of_their_move_stay_below_the_sorted_files() {
    let volume = Volume::new(2);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    let table = machine.rows.stored().table;
    store(&machine, [1], true);
    store(&machine, [1], false);
    store(&machine, [2, 7], true);
    disk.journal.flush().unwrap();
    put_old(&disk, table, rows([0, 1, 3]).chain([(key(2), value(5))]));
    // What an unfinished snapshot has left.
    put_old(&disk, table ^ 1, rows([9]));
    drop((disk, machine));
    assert_eq!(reopened(&volume).unwrap(), [0, 2, 3, 7]);
    assert!(!has_bytes_of(9));
    let files = sorted_files();
    assert_eq!((reopened(&volume).unwrap(), sorted_files()), (vec![0, 2, 3, 7], files), "it migrates once");
}

#[test]
fn without_room_for_the_copy_the_start_names_the_amount_that_is_enough() {
    let small = |number| (key(number), Bytes::from(vec![7; 3]));
    for (old_rows, count) in
        [(Vec::from_iter(rows(1_000..1_100)), 100), ((0..9_000).map(small).collect(), 9_000)]
    {
        let volume = Volume::new(3);
        let _process = volume.mount().enter();
        old_folder(old_rows);
        volume.set_capacity(Some(volume.used_bytes() + (1 << 20)));
        let Err(error @ OpenError::NoRoom { needed_bytes, .. }) = open_as("a") else {
            panic!("it has opened")
        };
        assert!(
            error.to_string().contains(&format!("needs {} MiB", needed_bytes.div_ceil(1 << 20))),
            "{error}"
        );
        volume.set_capacity(None);
        assert!(is_still_old(&volume));

        volume.set_capacity(Some(volume.used_bytes() + needed_bytes));
        let (disk, _machines) = open_as("a").unwrap();
        let entries = |(_, listed): (u64, &tables::Listed)| listed.stack.files()[0].entries();
        assert_eq!(locked(&disk.contents).tables.all().map(entries).sum::<u64>(), count);
    }
}

#[test]
fn the_copies_of_a_killed_migration_do_not_take_its_room() {
    let volume = Volume::new(4);
    let _process = volume.mount().enter();
    old_folder(rows(1_000..1_100));
    volume.set_capacity(Some(volume.used_bytes() + (12 << 20)));
    storage::write_new(&Path::new(FOLDER).join("0000000000000007.sorted"), &vec![0; 6 << 20]).unwrap();
    let (disk, machines) = open_as("a").unwrap();
    settle(&disk);
    assert_eq!((current(&machines[0]).len(), sorted_files().len()), (100, 1));
    assert!(!matches!(measure(&disk), Some(Problem::DiskFull { .. })));
}

#[test]
fn an_older_folder_does_not_open_under_a_hold() {
    let volume = Volume::new(5);
    let _process = volume.mount().enter();
    let open_held =
        || Disk::open(Path::new(FOLDER), &"a".parse().unwrap(), &Settings::default().hold_version(true));
    old_folder(rows(0..4));
    assert!(matches!(open_held(), Err(OpenError::HeldVersion { version: 4, .. })));
    assert!(is_still_old(&volume));
    drop(open_as("a").unwrap());
    assert!(!is_still_old(&volume));
    assert_eq!(current(&open_held().unwrap().1[0]), [0, 1, 2, 3]);
}
