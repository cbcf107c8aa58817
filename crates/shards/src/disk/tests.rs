//! The files, on a simulated disk that loses power after every step.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consensus::{
    BoxFuture, Entry, Flushed, Log, LogState, LogWrite, Payload, Position, ReplicaId, Snapshot, StateMachine,
    Term, Vote,
};
use storage::sim::Disk as Volume;

use super::*;
use crate::error::OpenError;
use crate::format::encode;
use crate::settings::Settings;

pub(super) const FOLDER: &str = "/durable";
const STORE: StoreInfo = StoreInfo { id: 7, shards: 1, copies: 1 };
const TERM: Term = Term { number: 1, leader: ReplicaId(1) };

pub(super) fn open_as(node: &str) -> Result<(Arc<Disk>, Vec<Machine>), OpenError> {
    Disk::open(Path::new(FOLDER), &node.parse().unwrap(), &Settings::default())
}

pub(super) fn found() -> (Arc<Disk>, Machine) {
    let (disk, _) = open_as("a").unwrap();
    let heads = BTreeMap::from([(0, Head::founding(0, &"a".parse().unwrap()))]);
    let machine = disk.join(STORE, heads, &[]).unwrap().remove(0);
    machine.log.write(LogWrite::Vote(Vote { term: TERM, committed: true }), None);
    disk.journal.flush().unwrap();
    (disk, machine)
}

/// Sets the row `n` to its index.
pub(super) fn entry(index: u64) -> Entry {
    let command = encode(&[(Bytes::from_static(b"n"), Some(encode(&index)))].as_slice());
    Entry { position: Position { term: TERM, index }, payload: Payload::Command(command) }
}

pub(super) fn append(disk: &Disk, machine: &Machine, index: u64) {
    machine.log.write(LogWrite::Append(vec![entry(index)]), None);
    disk.journal.flush().unwrap();
    machine.apply(&entry(index));
}

/// The row `n` after a restart has replayed the log. The replica must still know its vote.
fn recovered(volume: &Volume) -> Option<u64> {
    let _process = volume.mount().enter();
    let machine = open_as("a").unwrap().1.pop()?;
    assert_eq!(machine.log.state().vote.map(|vote| vote.term), Some(TERM));
    for entry in machine.log.recent() {
        assert_eq!(machine.rows.applied_index(), Some(entry.position.index - 1), "the log has a gap");
        machine.apply(&entry);
    }
    let number = machine.rows.get(b"n").unwrap().map_or(0, |row| postcard::from_bytes(&row).unwrap());
    assert_eq!(machine.log.state().last.map(|last| last.index), Some(number));
    Some(number)
}

/// Runs `step`, and checks that a power loss at any point of it leaves the state from before or after it.
pub(super) fn assert_atomic(volume: &Volume, before: u64, after: Option<u64>, step: impl FnOnce()) {
    let recording = volume.record();
    step();
    for image in recording.crash_images(3) {
        let found = recovered(&image);
        assert!(found == Some(before) || found == after, "{found:?} is neither {before} nor {after:?}");
    }
    volume.crash_images(3).for_each(|image| assert_eq!(recovered(&image), after));
}

#[test]
fn a_replica_confirms_a_leader_only_until_it_votes_for_another_or_closes() {
    let _process = Volume::new(1).mount().enter();
    let ((_disk, machine), leader) = (found(), Vote { term: TERM, committed: true });
    assert!(machine.follows(leader));
    let candidate = Vote { term: Term { number: 2, leader: ReplicaId(2) }, committed: false };
    machine.log.write(LogWrite::Vote(candidate), None);
    assert!(!machine.follows(leader) && !machine.follows(candidate));
    let elected = Vote { committed: true, ..candidate };
    machine.log.write(LogWrite::Vote(elected), None);
    assert!(machine.follows(elected));
    machine.log.close();
    assert!(!machine.follows(elected));
}

#[tier::slow]
#[test]
fn a_power_loss_at_any_step_loses_nothing_that_was_flushed() {
    let volume = Volume::new(1);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    assert_atomic(&volume, 0, Some(1), || append(&disk, &machine, 1));
    append(&disk, &machine, 2);
    assert_atomic(&volume, 2, Some(2), || {
        disk.checkpoint().unwrap();
        assert!(disk.drain_journal(true).unwrap());
        assert_eq!(machine.log.checkpointed(2, 0), Some(2));
        machine.log.write(LogWrite::Purge(entry(2).position), None);
        disk.journal.flush().unwrap();
    });
    assert_atomic(&volume, 2, Some(3), || {
        // Raft may apply an entry that a quorum of others has stored, before this journal has.
        machine.log.write(LogWrite::Append(vec![entry(3)]), None);
        machine.apply(&entry(3));
        disk.checkpoint().unwrap();
    });
    assert_atomic(&volume, 3, Some(9), || {
        disk.stage(99, &[(Bytes::from_static(b"n"), encode(&9_u64))]).unwrap();
        let applied = Applied { position: Some(entry(9).position), ..machine.applied() };
        disk.install(0, &machine.rows, 99, applied).unwrap();
    });
    assert_atomic(&volume, 9, None, || {
        disk.delete(0).unwrap();
        disk.journal.flush().unwrap();
    });
}

/// The old replica may meet its voters again, so its rows must be those of its applied entries.
#[test]
fn a_checkpoint_and_a_crash_during_a_forced_recovery_leave_no_uncommitted_write_in_the_old_replica() {
    let is_sound = |stores_early: bool| {
        let volume = Volume::new(1);
        let _process = volume.mount().enter();
        let (disk, machine) = found();
        append(&disk, &machine, 1);
        machine.log.write(LogWrite::Append(vec![entry(2)]), None);
        disk.journal.flush().unwrap();
        let (writes, ()) = machine.unapplied(|_| ()).unwrap();
        if stores_early {
            machine.rows.overwrite(Vec::from_iter(writes.clone()));
        }
        let recording = volume.record();
        disk.checkpoint().unwrap();
        disk.refound(0, Head::founding(1, &"a".parse().unwrap()), writes).unwrap();
        recording.crash_images(1).all(|image| {
            let _process = image.mount().enter();
            let machine = open_as("a").unwrap().1.remove(0);
            let number = machine.rows.get(b"n").unwrap().map_or(0, |row| postcard::from_bytes(&row).unwrap());
            let is_recovered = machine.rows.stored().generation == 1;
            number == if is_recovered { 2 } else { machine.rows.applied_index().unwrap_or(0) }
        })
    };
    assert!(is_sound(false) && !is_sound(true));
}

#[test]
fn a_power_loss_while_the_database_takes_a_full_log_loses_nothing() {
    let volume = Volume::new(7);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    // The vote has taken the first of 256 blocks.
    (1..=255).for_each(|index| append(&disk, &machine, index));
    assert_eq!(disk.journal.read(machine.rows.stored().id, 0..999).unwrap(), []);
    assert_atomic(&volume, 255, Some(256), || append(&disk, &machine, 256));
    assert_eq!(disk.journal.read(machine.rows.stored().id, 0..999).unwrap().len(), 256);
    assert_atomic(&volume, 256, Some(257), || append(&disk, &machine, 257));
}

#[tier::slow]
#[test]
fn a_power_loss_during_a_restart_loses_nothing() {
    let volume = Volume::new(8);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    append(&disk, &machine, 1);
    volume.lose_power();
    let _restarted = volume.mount().enter();
    assert_atomic(&volume, 1, Some(1), || drop(open_as("a").unwrap()));
}

#[test]
fn a_power_loss_while_the_files_are_created_leaves_a_folder_that_opens() {
    let volume = Volume::new(2);
    let _process = volume.mount().enter();
    let recording = volume.record();
    drop(open_as("a").unwrap());
    recording.crash_images(2).for_each(|image| assert_eq!(recovered(&image), None));
}

#[test]
fn a_missing_journal_and_a_flipped_bit_are_errors_that_name_the_cure() {
    for file in ["journal.redb", "journal.wal", "state.redb"].map(|name| Path::new(FOLDER).join(name)) {
        let volume = Volume::new(3);
        let _process = volume.mount().enter();
        let (disk, machine) = found();
        append(&disk, &machine, 1);
        disk.checkpoint().unwrap();
        drop((disk, machine));
        match file.ends_with("state.redb") {
            false => storage::remove(&file).unwrap(),
            true => volume
                .corrupt(&file, |bytes| bytes.iter_mut().skip(4_096).step_by(64).for_each(|byte| *byte ^= 1))
                .unwrap(),
        }
        for _ in 0..2 {
            let Err(error @ OpenError::Damaged { .. }) = open_as("a") else { panic!("{file:?} has passed") };
            assert!(error.to_string().contains("keep the folder /durable"), "{error}");
        }
    }
}

#[test]
fn a_folder_opens_only_on_its_own_node() {
    let volume = Volume::new(9);
    let _process = volume.mount().enter();
    drop(found());
    assert!(matches!(open_as("b"), Err(OpenError::OtherNode { owner, .. }) if owner == "a"));
    assert_eq!(open_as("a").unwrap().1.len(), 1);
}

#[test]
fn a_folder_is_remembered_after_its_node_has_shown_an_empty_one() {
    let (mut seen, node) = (FoldersSeen::default(), "c".parse().unwrap());
    for (id, commits) in [(1, 9), (2, 0), (1, 4), (2, 1)] {
        seen.record(&node, Folder { id, commits });
    }
    assert_eq!(seen.folders(&node), [Folder { id: 1, commits: 9 }, Folder { id: 2, commits: 1 }]);
    (3..100).for_each(|id| seen.record(&node, Folder { id, commits: 0 }));
    assert_eq!((seen.folders(&node).len(), seen.folders(&"d".parse().unwrap()).len()), (4, 0));
}

#[test]
fn a_newer_format_is_reported_before_its_log_is_read() {
    let volume = Volume::new(9);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    disk.upgrade(98).unwrap();
    drop((disk, machine));
    storage::replace(&Path::new(FOLDER).join("journal.wal"), b"unknown").unwrap();
    storage::remove(&Path::new(FOLDER).join("journal.redb")).unwrap();
    let error = open_as("a").err().unwrap();
    assert!(matches!(error, OpenError::NewerFormat { format: 99, .. }));
    assert!(error.to_string().ends_with("It is unchanged: keep it, and upgrade this node"), "{error}");
    assert_eq!(storage::read(&Path::new(FOLDER).join("journal.wal")).unwrap(), b"unknown");
}

#[test]
fn a_replica_that_has_accepted_a_later_membership_is_not_deleted_by_an_old_claim() {
    let volume = Volume::new(4);
    let _process = volume.mount().enter();
    let (disk, machine) = found();
    let added = Entry { payload: Payload::Membership(machine.applied().membership), ..entry(5) };
    machine.log.write(LogWrite::Append(vec![added]), None);
    assert!(!machine.log.close_if_removed_at(4));
    assert!(machine.log.close_if_removed_at(6));
    machine.log.write(LogWrite::Append(vec![entry(6)]), None);
    disk.journal.flush().unwrap();
    disk.journal.drain(None).unwrap();
    let stored = disk.journal.state(machine.rows.stored().id).unwrap();
    assert_eq!(stored.last.unwrap().index, 5, "a closed log stores nothing");
}

#[test]
fn nobody_waits_for_a_journal_whose_task_has_ended() {
    let volume = Volume::new(5);
    let _process = volume.mount().enter();
    let ((disk, machine), results) = (found(), Arc::new(Mutex::new(Vec::new())));
    let write = |index| {
        let results = Arc::clone(&results);
        let flushed = Flushed::new(move |result| results.lock().unwrap().push(result.is_ok()));
        machine.log.write(LogWrite::Append(vec![entry(index)]), Some(flushed));
    };
    write(1);
    drop(Arc::clone(&disk.journal).run());
    write(2);
    assert_eq!(*results.lock().unwrap(), [false, false]);
}

/// Does at once what a node's tasks do: it flushes each write, checkpoints each entry, and stages each snapshot.
struct Eager(Machine);

impl Log for Eager {
    fn state(&self) -> LogState {
        self.0.log.state()
    }

    fn entries(&self, indexes: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Entry>>> {
        self.0.log.entries(indexes)
    }

    fn write(&self, write: LogWrite, flushed: Option<Flushed>) {
        self.0.log.write(write, flushed);
        self.0.disk.journal.flush().unwrap();
    }
}

impl StateMachine for Eager {
    type Snapshot = Image;

    fn applied(&self) -> Applied {
        self.0.applied()
    }

    fn apply(&self, entry: &Entry) -> Bytes {
        let reply = self.0.apply(entry);
        self.0.disk.checkpoint().unwrap();
        reply
    }

    fn stored(&self) -> BoxFuture<'_, io::Result<Option<Snapshot<Image>>>> {
        self.0.stored()
    }

    fn install(&self, Snapshot { applied, data }: Snapshot<Image>) -> BoxFuture<'_, io::Result<()>> {
        let Image::Stored(view) = data else { panic!("the suite sends what was stored") };
        self.0.disk.stage(1, &view.scan(&Layer::new(), &[], &[u8::MAX], 100).unwrap().rows).unwrap();
        self.0.install(Snapshot { applied, data: Image::Staged(1) })
    }
}

#[tokio::test(start_paused = true)]
async fn the_files_pass_the_storage_suite_of_openraft() {
    let temporary = tempfile::tempdir().unwrap();
    consensus::testing::check_storage(move || {
        let folder = tempfile::tempdir_in(&temporary).unwrap().keep();
        let (disk, _) = Disk::open(&folder, &"a".parse().unwrap(), &Settings::default()).unwrap();
        let eager =
            Arc::new(Eager(disk.join(STORE, BTreeMap::from([(0, Head::empty(0))]), &[]).unwrap().remove(0)));
        (Arc::clone(&eager) as Arc<dyn Log>, eager)
    })
    .await;
}

#[test]
fn condemned_files_do_not_open_and_a_store_that_is_restored_in_their_place_does() {
    let (_process, folder) = (Volume::new(1).mount().enter(), Path::new(FOLDER));
    drop(found());
    condemn(folder, "the rows differ").unwrap();
    assert!(matches!(open_as("a"), Err(OpenError::Damaged { .. })));
    for name in ["state.redb", "journal.redb", "journal.wal"] {
        storage::remove(&folder.join(name)).unwrap();
    }
    let settings = Settings::default().shards(1);
    restore::found::<()>(Path::new("/"), &"a".parse().unwrap(), &settings, |_| Ok(Ok(()))).unwrap();
    assert_eq!(open_as("a").unwrap().1.len(), 1);
}
