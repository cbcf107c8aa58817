//! Drains, and the log's size.

use std::path::Path;
use std::sync::Arc;

use consensus::{Flushed, Log, LogWrite, StateMachine};
use storage::sim::Disk as Volume;

use crate::disk::tests::{FOLDER, append, assert_atomic, entry, found, open_as};
use crate::error::OpenError;
use crate::sync::locked;

#[test]
fn only_entries_that_are_not_purged_reach_the_database() {
    let volume = Volume::new(1);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    (1..=40).for_each(|index| append(&disk, &machine, index));
    disk.checkpoint().unwrap();
    append(&disk, &machine, 41);
    machine.log.write(LogWrite::Purge(entry(39).position), None);
    assert!(!disk.drain_journal(false).unwrap(), "a sixth of the log is not worth a commit");
    assert_atomic(&volume, 41, Some(41), || assert!(disk.drain_journal(true).unwrap()));
    assert_eq!(disk.journal.read(machine.rows.stored().id, 0..99).unwrap(), [entry(40), entry(41)]);
    assert!(!disk.drain_journal(true).unwrap(), "an idle node writes nothing");
}

#[test]
fn a_log_that_fills_quickly_grows_if_the_volume_has_room_and_shrinks_again() {
    for (capacity, expected) in [(64 << 20, 1 << 20), (1 << 30, 4 << 20)] {
        let volume = Volume::new(3);
        volume.set_capacity(Some(capacity));
        let _process = volume.mount().enter();
        let (disk, machine) = found();
        (1..=128).for_each(|index| append(&disk, &machine, index));
        assert!(disk.drain_journal(false).unwrap());
        let capacity = || storage::read(&Path::new(FOLDER).join("journal.wal")).unwrap().len() - 4_096;
        assert_eq!(capacity(), expected);
        append(&disk, &machine, 129);
        disk.journal.shrink_log().unwrap();
        assert_eq!((capacity(), machine.log.recent().len()), (1 << 20, 129));
        disk.journal.drain(None).unwrap();
        assert_eq!(disk.journal.read(machine.rows.stored().id, 129..130).unwrap(), [entry(129)]);
    }
}

#[test]
fn a_doubt_lasts_through_restarts_until_it_is_ended() {
    let volume = Volume::new(4);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    append(&disk, &machine, 1);
    drop((disk, machine));
    volume.corrupt(&Path::new(FOLDER).join("journal.wal"), |bytes| bytes[2 * 4_096 + 40] ^= 1).unwrap();
    for (expected, ends) in [(true, false), (true, true), (false, false)] {
        let (disk, machines) = open_as("a").unwrap();
        assert_eq!(machines[0].log.is_in_doubt(), expected);
        if ends {
            disk.journal.end_doubt(machines[0].rows.stored().id).unwrap();
        }
    }
}

#[test]
fn a_state_that_is_older_than_the_purged_log_is_damage() {
    let volume = Volume::new(5);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    machine.log.write(LogWrite::Append(vec![entry(1)]), None);
    machine.apply(&entry(1));
    machine.log.write(LogWrite::Purge(entry(1).position), None);
    disk.journal.flush().unwrap();
    drop((disk, machine));
    assert!(
        matches!(open_as("a"), Err(OpenError::Damaged { reason, .. }) if reason.contains("last checkpoint"))
    );
}

#[test]
fn flushes_during_a_drain_are_kept_whether_or_not_they_fill_the_log() {
    for last in [50, 300] {
        let volume = Volume::new(6);
        let _process = volume.mount().enter();
        let (disk, machine) = found();
        (1..=40).for_each(|index| append(&disk, &machine, index));
        let committed = disk.journal.commit_logged(locked(&disk.journal.writer)).unwrap();
        (41..=last).for_each(|index| append(&disk, &machine, index));
        locked(&disk.journal.writer).forget(committed);
        disk.journal.drain(None).unwrap();
        let entries = disk.journal.read(machine.rows.stored().id, 0..999).unwrap();
        assert_eq!(entries, Vec::from_iter((1..=last).map(entry)));
    }
}

#[tokio::test]
async fn only_a_write_that_somebody_waits_for_needs_a_flush() {
    let volume = Volume::new(7);
    let ((disk, machine), (sender, flushed)) = {
        let _process = volume.mount().enter();
        (found(), tokio::sync::oneshot::channel())
    };
    machine.log.write(LogWrite::Truncate { from: 1 }, None);
    assert!(!locked(&disk.journal.queue).is_awaited());
    let report = Flushed::new(|result| sender.send(result.is_ok()).unwrap());
    machine.log.write(LogWrite::Append(vec![entry(1)]), Some(report));
    assert!(locked(&disk.journal.queue).is_awaited() && disk.journal.backlog().bytes > 0);
    tokio::select! {
        () = Arc::clone(&disk.journal).run() => panic!("the disk has failed"),
        is_flushed = flushed => assert!(is_flushed.unwrap() && disk.journal.backlog().bytes == 0),
    }
}
