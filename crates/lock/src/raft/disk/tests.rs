//! A voter's file after a power loss at any step.

use consensus::{Applied, Membership, Payload, Term, Vote};
use netcore::NodeId;
use storage::sim;

use super::*;

type Opened = (Disk, Option<consensus::Snapshot<Bytes>>);

/// The voter's file stays bound to the simulated disk, also on the threads that write it.
fn open(machine: &sim::Disk, new_id: u64) -> io::Result<Opened> {
    let _process = machine.mount().enter();
    Disk::open(Some(Path::new("/locks.redb")), ReplicaId(new_id))
}

/// Everything that a voter knows.
async fn contents((disk, snapshot): &Opened) -> String {
    format!("{} {:?} {:?} {snapshot:?}", disk.id, disk.state(), disk.entries(0..u64::MAX).await.unwrap())
}

/// Writes as a replica does, and waits for the disk.
async fn write(disk: &Disk, write: LogWrite) {
    let (sender, flushed) = oneshot::channel();
    disk.write(write, Some(Flushed::new(|result| drop(sender.send(result)))));
    flushed.await.unwrap().unwrap();
}

fn position(number: u64, index: u64) -> consensus::Position {
    consensus::Position { term: Term { number, leader: ReplicaId(1) }, index }
}

fn vote(number: u64) -> LogWrite {
    LogWrite::Vote(Vote { term: position(number, 0).term, committed: false })
}

fn append(term: u64, indexes: Range<u64>) -> LogWrite {
    LogWrite::Append(
        indexes.map(|index| Entry { position: position(term, index), payload: Payload::Blank }).collect(),
    )
}

#[tokio::test]
async fn a_crash_at_any_step_takes_nothing_that_was_acknowledged() {
    let machine = sim::Disk::new(1);
    let mut voter = open(&machine, 7).unwrap();
    for change in 0..8 {
        let before = contents(&voter).await;
        let recording = machine.record();
        match change {
            0 => write(&voter.0, vote(1)).await,
            1 => write(&voter.0, append(1, 0..5)).await,
            2 => write(&voter.0, LogWrite::Truncate { from: 3 }).await,
            3 => write(&voter.0, append(2, 3..6)).await,
            4 => {
                let applied = Applied { position: Some(position(1, 2)), ..Applied::default() };
                let snapshot = voter.1.insert(consensus::Snapshot { applied, data: "state".into() });
                voter.0.store(snapshot.clone()).await.unwrap();
            }
            5 => write(&voter.0, LogWrite::Purge(position(1, 2))).await,
            6 => write(&voter.0, vote(3)).await,
            _ => write(&voter.0, append(2, 6..7)).await,
        }
        let after = contents(&voter).await;
        assert_ne!(before, after);
        for image in recording.crash_images(6) {
            let found = contents(&open(&image, 8).expect("a crash does no damage")).await;
            assert!(found == before || found == after, "{found} is neither {before} nor {after}");
        }
        for image in machine.crash_images(4) {
            assert_eq!(contents(&open(&image, 8).expect("a crash does no damage")).await, after);
        }
    }
}

#[tokio::test]
async fn a_flipped_bit_in_a_last_commit_that_fits_no_note_is_damage_even_after_a_crash() {
    const MARK: &[u8] = b"the last commit";
    let machine = sim::Disk::new(1);
    let (disk, _) = open(&machine, 1).unwrap();
    write(&disk, vote(1)).await;
    disk.store(consensus::Snapshot { applied: Applied::default(), data: Bytes::from_static(MARK) })
        .await
        .unwrap();
    let crashed = machine.copy();
    let flip = |bytes: &mut Vec<u8>| {
        let at = bytes.windows(MARK.len()).position(|window| window == MARK).unwrap();
        bytes[at] ^= 1;
    };
    crashed.corrupt(Path::new("/locks.redb"), flip).unwrap();
    assert_eq!(open(&crashed, 2).err().map(|error| error.kind()), Some(io::ErrorKind::InvalidData));
}

#[tokio::test]
async fn a_flipped_bit_after_a_crash_takes_no_acknowledged_entry() {
    const MARK: &str = "the-last-entry";
    let (machine, path) = (sim::Disk::new(1), Path::new("/locks.redb"));
    let (disk, _) = open(&machine, 1).unwrap();
    write(&disk, vote(1)).await;
    let nodes = [(ReplicaId(1), NodeId::new(MARK).unwrap())].into();
    let payload = Payload::Membership(Membership { voters: Vec::new(), nodes });
    let entry = Entry { position: position(1, 0), payload };
    write(&disk, LogWrite::Append(vec![entry.clone()])).await;

    let (crashed, mut offsets) = (machine.copy(), Vec::new());
    let find = |file: &mut Vec<u8>| {
        offsets.extend((0..file.len()).filter(|at| file[*at..].starts_with(MARK.as_bytes())));
    };
    crashed.corrupt(path, find).unwrap();
    let [in_note, in_page] = offsets[..] else { panic!("{offsets:?}") };
    // The others are in redb's header: the choice of a commit slot, and the two slots.
    for offset in [in_note, in_page, 9, 80, 208] {
        let damaged = crashed.copy();
        damaged.corrupt(path, |file| file[offset] ^= 1).unwrap();
        // The second start shows that the repair is on the disk.
        for _ in 0..2 {
            let (disk, _) = open(&damaged, 2).unwrap();
            assert_eq!(disk.entries(0..1).await.unwrap(), std::slice::from_ref(&entry), "byte {offset}");
            damaged.lose_power();
        }
    }

    // The crash may also tear the next commit, and its note.
    let recording = machine.record();
    write(&disk, append(1, 1..2)).await;
    for image in recording.crash_images(4) {
        image.corrupt(path, |file| file[in_page] ^= 1).unwrap();
        match open(&image, 2) {
            Ok((disk, _)) => assert_eq!(disk.entries(0..1).await.unwrap(), std::slice::from_ref(&entry)),
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::InvalidData),
        }
    }
}

#[tokio::test]
async fn a_small_write_takes_one_sync_unless_the_file_grows() {
    let machine = sim::Disk::new(1);
    let (disk, _) = open(&machine, 1).unwrap();
    let syncs = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&syncs);
    machine.observe(move |event| {
        counted.fetch_add(matches!(event, sim::Event::Sync(_)).into(), Ordering::Relaxed);
    });
    for index in 0..200 {
        write(&disk, append(1, 20 * index..20 * (index + 1))).await;
    }
    assert!((200..210).contains(&syncs.load(Ordering::Relaxed)), "{syncs:?}");
}

#[tokio::test]
async fn a_voter_that_forgot_starts_as_a_new_one() {
    let machine = sim::Disk::new(1);
    let (disk, _) = open(&machine, 1).unwrap();
    write(&disk, vote(1)).await;
    disk.forget().await.unwrap();
    disk.close().await;
    let recording = machine.record();
    let (disk, _) = open(&machine, 2).unwrap();
    assert_eq!((disk.id, disk.state().vote), (ReplicaId(2), None));
    for image in recording.crash_images(6) {
        assert_ne!(open(&image, 3).expect("a crash does no damage").0.id, ReplicaId(1));
    }
}

/// Release e3d65fa could leave such a file if it crashed while installing a snapshot.
#[tokio::test]
async fn a_log_that_was_purged_beyond_its_snapshot_is_damaged() {
    let machine = sim::Disk::new(1);
    let (disk, _) = open(&machine, 1).unwrap();
    write(&disk, LogWrite::Purge(position(1, 90))).await;
    disk.close().await;
    assert_eq!(open(&machine, 2).err().map(|error| error.kind()), Some(io::ErrorKind::InvalidData));
}
