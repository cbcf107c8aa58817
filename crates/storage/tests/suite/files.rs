//! Plain files and directories through a power loss at every step.

use std::io::ErrorKind;
use std::path::Path;

use storage::sim::{Disk, SyncMode};

/// Several sectors, no two alike.
fn content(number: u8) -> Vec<u8> {
    (0..2_000).map(|at| number ^ (at / 512) as u8).collect()
}

fn read(disk: &Disk, path: &Path) -> Option<Vec<u8>> {
    let _process = disk.mount().enter();
    storage::exists(path).then(|| storage::read(path).unwrap())
}

fn survives(disk: &Disk, path: &Path, bytes: &[u8]) -> bool {
    disk.crash_images(IMAGES).all(|image| read(&image, path).as_deref() == Some(bytes))
}

/// Whether replacing a file keeps both promises: all or nothing during the call, and durable after it.
fn replace_is_safe(mode: SyncMode) -> (bool, bool) {
    let (disk, path) = (Disk::new(1), Path::new("state"));
    let _process = disk.mount().enter();
    storage::replace(path, &content(1)).unwrap();
    disk.set_sync_mode(mode);
    let recording = disk.record();
    storage::replace(path, &content(2)).unwrap();
    let allowed = [Some(content(1)), Some(content(2))];
    let is_atomic = recording.crash_images(IMAGES).all(|image| allowed.contains(&read(&image, path)));
    (is_atomic, survives(&disk, path, &content(2)))
}

#[test]
fn replacing_a_file_is_atomic_and_durable() {
    assert_eq!(replace_is_safe(SyncMode::Honest), (true, true));
}

#[test]
fn both_checks_fail_on_a_disk_that_lies_about_syncs() {
    assert_eq!(replace_is_safe(SyncMode::Lying), (false, false));
}

#[test]
fn a_replacement_succeeds_after_any_crash_of_the_previous_one() {
    let (disk, path) = (Disk::new(1), Path::new("state"));
    let _process = disk.mount().enter();
    let recording = disk.record();
    storage::replace(path, &content(1)).unwrap();
    for image in recording.crash_images(IMAGES) {
        assert!(read(&image, path).is_none_or(|found| found == content(1)));
        let _restarted = image.mount().enter();
        storage::replace(path, b"short").unwrap();
        assert!(survives(&image, path, b"short"));
    }
}

#[test]
fn a_full_disk_or_a_failed_sync_keeps_the_old_file_and_leaves_no_other() {
    let faults: [fn(&Disk); 2] =
        [|disk| disk.set_capacity(Some(3_000)), |disk| disk.set_sync_mode(SyncMode::Failing)];
    for fault in faults {
        let (disk, path) = (Disk::new(1), Path::new("state"));
        let _process = disk.mount().enter();
        storage::replace(path, &content(1)).unwrap();
        fault(&disk);
        assert_eq!(storage::replace(path, &content(2)).unwrap_err().path, Path::new("state.new"));
        storage::write_new(Path::new("other"), &content(3)).unwrap_err();
        assert_eq!(disk.used_bytes(), 2_000);
        assert!(survives(&disk, path, &content(1)));
    }
}

#[test]
fn a_new_file_is_durable_and_never_overwrites() {
    let (disk, path) = (Disk::new(1), Path::new("cookie"));
    let _process = disk.mount().enter();
    storage::write_new(path, &content(1)).unwrap();
    assert_eq!(storage::write_new(path, &content(2)).unwrap_err().source.kind(), ErrorKind::AlreadyExists);
    assert!(survives(&disk, path, &content(1)));
}

#[test]
fn new_directories_are_durable_even_if_an_earlier_attempt_was_killed() {
    let (directory, path) = (Path::new("/var/lib/node"), Path::new("/var/lib/node/state"));
    for step in 0.. {
        let disk = Disk::new(step);
        let _process = disk.mount().enter();
        disk.fail_after(Some(step));
        let finished = storage::create_dir_all(directory).is_ok();
        disk.fail_after(None);
        if !finished {
            storage::create_dir_all(directory).unwrap();
        }
        storage::replace(path, b"state").unwrap();
        assert!(survives(&disk, path, b"state"), "step {step}");
        if finished {
            return assert_eq!(step, 6, "three directories are created and synced");
        }
    }
}

const IMAGES: usize = 32;

#[test]
fn a_part_without_room_removes_its_file() {
    for set_limit in [Disk::set_capacity, Disk::set_quota] {
        let (disk, path) = (Disk::new(1), Path::new("parts"));
        let _process = disk.mount().enter();
        set_limit(&disk, Some(3_000));
        storage::write_part(path, 0, &content(1)).unwrap();
        assert_eq!(storage::used_bytes_in(Path::new("/")).unwrap(), 2_000);
        assert!(storage::is_no_room(&storage::write_part(path, 2_000, &content(2)).unwrap_err().source));
        assert_eq!(disk.used_bytes(), 0);
    }
}
