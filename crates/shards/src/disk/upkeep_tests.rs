//! Rot, damaged files and free space, on a simulated disk.

use std::path::Path;

use bytes::Bytes;
use consensus::{Entry, Log, LogWrite, Payload, Position, StateMachine};
use storage::sim::Disk as Volume;

use super::tests::{FOLDER, found, open_as};
use super::*;
use crate::error::OpenError;
use crate::format::encode;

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

/// Flips a bit in each copy of the heads, and so in the last commit of the state.
fn rot(volume: &Volume, machine: &Machine) {
    let head = encode(&machine.rows.stored());
    let flip = |bytes: &mut Vec<u8>| {
        let found = bytes.windows(head.len()).enumerate().filter(|(_, window)| *window == &head[..]);
        Vec::from_iter(found.map(|(at, _)| at)).into_iter().for_each(|at| bytes[at] ^= 1);
    };
    volume.corrupt(&path("state.redb"), flip).unwrap();
}

#[test]
fn the_state_of_an_idle_node_does_not_grow() {
    let volume = Volume::new(1);
    let _process = volume.mount().enter();
    let (disk, _machine) = found();
    let used_after = |commits| {
        (0..commits).for_each(|_| disk.store_seen().unwrap());
        volume.used_bytes()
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
    rot(&volume, &machine);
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
        let (disk, machine) = found();
        store(&machine, [7], true);
        rot(&volume, &machine);
        drop((disk, machine));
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
    assert!(names()[0].ends_with(".sorted.damaged"));
    assert_eq!(names()[1..], ["journal.redb.damaged", "journal.wal.damaged", "state.redb.damaged"]);
    volume.set_capacity(Some(volume.used_bytes() + (1 << 20)));
    drop(found());
    assert_eq!(names(), ["journal.redb", "journal.wal", "state.redb"]);
}

#[test]
fn a_renewal_that_runs_out_of_space_leaves_the_old_state_in_use_and_the_scrub_follows_a_new_one() {
    let volume = Volume::new(5);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    store(&machine, 0..3, true);
    volume.set_capacity(Some(volume.used_bytes()));
    assert!(locked(&disk.contents).file.rewrite(|_| Ok(())).unwrap().is_err());
    assert!(!storage::exists(&path("state.new")));
    volume.set_capacity(None);
    assert!(disk.renew_databases().unwrap());
    store(&machine, [0], false);
    assert_eq!(reopened(&volume.copy()).unwrap(), [1, 2]);
    rot(&volume, &machine);
    assert!((0..20).any(|_| disk.scrub.step().is_err()));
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
