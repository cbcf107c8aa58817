//! Merges and checkpoints that meet a quota.

use std::time::Duration;

use storage::sim::Disk as Volume;

use super::sorted_tests::{apply, current, reopened, sorted_files, store};
use super::tests::found;
use super::*;
use crate::status::Problem;

fn problem(disk: &Disk) -> Option<Problem> {
    disk.room.measured(space::of(&disk.path, *locked(&disk.quota)).ok(), 0);
    disk.room.usage().problem(false)
}

#[tokio::test(start_paused = true)]
async fn a_merge_that_meets_a_quota_is_given_up_and_the_volume_is_full_until_the_quota_is_raised() {
    let volume = Volume::new(1);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    for round in 0..4 {
        store(&machine, 1_000 + 16 * round..1_016 + 16 * round, true);
    }
    let used_bytes = volume.used_bytes();
    volume.set_quota(Some(used_bytes + (3 << 20)));
    assert_eq!(problem(&disk), None, "the free space hides it");
    while disk.merge().unwrap() {}
    assert_eq!((volume.used_bytes(), sorted_files().len(), current(&machine).len()), (used_bytes, 4, 64));
    assert!(matches!(problem(&disk), Some(Problem::DiskFull { .. })));

    tokio::time::advance(Duration::from_secs(60)).await;
    assert!(!disk.merge().unwrap());
    assert!(matches!(problem(&disk), Some(Problem::DiskFull { .. })));
    assert_eq!(volume.used_bytes(), used_bytes);

    volume.set_quota(Some(100 << 20));
    tokio::time::advance(Duration::from_secs(60)).await;
    disk.merge().unwrap();
    problem(&disk);
    while disk.merge().unwrap() {}
    assert_eq!((problem(&disk), sorted_files().len()), (None, 1));
}

#[test]
fn a_store_is_full_before_its_journal_meets_a_quota_and_opens_again() {
    let volume = Volume::new(3);
    let _process = volume.mount().enter();
    volume.set_quota(Some(12 << 20));
    let (disk, machine) = found();
    let mut rows = 0;
    while !matches!(problem(&disk), Some(Problem::DiskFull { .. })) {
        store(&machine, 1_000 + rows..1_009 + rows, true);
        disk.drain_journal(false).unwrap();
        rows += 9;
    }
    assert!((4 << 20..11 << 20).contains(&volume.used_bytes()), "{} bytes", volume.used_bytes());
    disk.close().unwrap();
    drop((disk, machine));
    assert_eq!(reopened(&volume).unwrap(), Vec::from_iter(1_000..1_000 + rows));
}

#[test]
fn a_checkpoint_without_room_leaves_no_file_and_the_next_one_stores_its_rows() {
    for set_limit in [Volume::set_quota, Volume::set_capacity] {
        let volume = Volume::new(2);
        let _process = volume.mount().enter();
        let (disk, machine) = found();
        store(&machine, 0..3, true);
        apply(&machine, 1_000..1_048, true);
        apply(&machine, [0], false);
        disk.journal.flush().unwrap();
        // The first part of its file fits. The limit is set after the store has looked for one.
        disk.look_for_quota().unwrap();
        set_limit(&volume, Some(volume.used_bytes() + 2_500_000));
        assert_eq!(disk.checkpoint(), Ok(false));
        assert_eq!((sorted_files().len(), current(&machine).len()), (1, 50));
        assert!(problem(&disk).is_some());

        apply(&machine, 1_001..1_048, false);
        assert_eq!(disk.checkpoint(), Ok(true));
        assert_eq!(reopened(&volume.copy()).unwrap(), [1, 2, 1_000]);
    }
}
