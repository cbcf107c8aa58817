//! Permissions, locks and sizes on the machine's own file system.

use std::{fs, io};

use storage::DatabaseError;
use testkit::{PATIENCE, until};

use crate::database::{insert, numbers, open_at};

#[test]
fn a_lock_excludes_others_until_it_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("lock");
    let lock = storage::try_lock(&path).unwrap().unwrap();
    for _ in 0..2 {
        assert!(storage::try_lock(&path).unwrap().is_none());
    }
    drop(lock);
    assert!(storage::try_lock(&path).unwrap().is_some());
}

#[test]
fn a_database_stays_locked_while_it_is_reopened() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("numbers.redb");
    fs::write(path.with_extension("new"), [7; 5_000]).unwrap();
    let (file, database) = open_at(&path).unwrap();
    insert(&database, 1..3).unwrap();
    drop(database);
    assert!(matches!(open_at(&path), Err(DatabaseError::InUse { .. })));
    assert_eq!(numbers(&file.reopen().unwrap()), [0, 1, 2]);
    drop(file);
    assert_eq!(numbers(&open_at(&path).unwrap().1), [0, 1, 2]);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn a_file_in_place_of_a_directory_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    storage::write_new(&file, b"content").unwrap();
    assert_eq!(storage::create_dir_all(&file.join("below")).unwrap_err().path, file);

    let mut buffer = [0; 4];
    assert_eq!(storage::read_regular(directory.path(), &mut buffer).unwrap(), None);
    let (len, permissions) = storage::read_regular(&file, &mut buffer).unwrap().unwrap();
    assert_eq!((&buffer[..len], permissions.mode), (&b"cont"[..], 0o600));
}

#[cfg(unix)]
#[test]
fn other_users_cannot_read_a_file() {
    use std::os::unix::fs::PermissionsExt;
    let directory = tempfile::tempdir().unwrap();
    let mode = |path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let set_mode = |path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    let [state, leftover, database] = ["state", "state.new", "db"].map(|name| directory.path().join(name));

    fs::write(&leftover, "left by a crash").unwrap();
    set_mode(&leftover, 0o644);
    storage::replace(&state, b"secret").unwrap();
    assert_eq!(mode(&state), 0o600);

    drop(open_at(&database).unwrap());
    assert_eq!(mode(&database), 0o600);
    for (before, after) in [(0o644, 0o600), (0o660, 0o660)] {
        set_mode(&database, before);
        drop(open_at(&database).unwrap());
        assert_eq!(mode(&database), after);
    }
}

#[cfg(unix)]
#[test]
fn free_space_is_part_of_the_volume() {
    let directory = tempfile::tempdir().unwrap();
    let space = storage::free_space(directory.path()).unwrap();
    assert!(0 < space.available_bytes && space.available_bytes <= space.total_bytes, "{space:?}");
    storage::free_space(&directory.path().join("missing")).unwrap_err();
}

/// `/proc` reports no blocks, like ramfs and many FUSE file systems.
#[cfg(target_os = "linux")]
#[test]
fn a_volume_that_reports_no_size_is_not_taken_for_full() {
    let error = storage::free_space("/proc".as_ref()).unwrap_err();
    assert_eq!(error.source.kind(), io::ErrorKind::Unsupported);
}

#[test]
fn a_file_of_parts_is_read_at_any_offset_also_past_the_page_cache() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("parts");
    let bytes = Vec::from_iter((0..10_000_u32).map(|number| (number % 251) as u8));
    storage::write_part(&path, 0, &bytes[..5_000]).unwrap();
    storage::write_part(&path, 5_000, &bytes[5_000..]).unwrap();
    assert!(storage::write_part(&path, 0, b"another file").is_err());
    let file = storage::ReadOnlyFile::open(&path).unwrap();
    for (offset, len) in
        [(0, 10_000), (1, 4_096), (4_095, 2), (8_192, 4_096), (9_999, 9), (10_000, 1), (20_000, 1)]
    {
        let expected = Vec::from_iter(bytes.iter().copied().skip(offset).take(len));
        assert_eq!(file.read(offset as u64, len).unwrap(), expected);
        assert_eq!(storage::read_uncached(&path, offset as u64, len).unwrap(), expected);
    }
}

#[test]
fn a_cached_read_misses_a_cold_page_cache_and_never_returns_a_part() {
    // The system's temporary directory may be in memory, and then nothing can be evicted.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = directory.path().join("parts");
    let bytes = Vec::from_iter((0..100_000_u32).map(|number| (number % 251) as u8));
    storage::write_part(&path, 0, &bytes).unwrap();
    let file = storage::ReadOnlyFile::open(&path).unwrap();
    let read = || file.read_cached(50_000, 5_000).inspect(|read| assert_eq!(*read, bytes[50_000..55_000]));
    // The read-ahead that an attempt starts can finish within it, if this thread loses its core.
    // On a busy virtual machine that can go on for seconds.
    let miss = || {
        file.evict()?;
        read().map_or(Ok(()), |_| Err(io::Error::other("it has waited for the disk").into()))
    };
    until(PATIENCE, miss).unwrap();

    assert_eq!(file.read(0, bytes.len()).unwrap(), bytes);
    assert_eq!(read().is_some(), has_cached_reads(&path));
    assert_eq!([99_999, 100_000, u64::MAX].map(|offset| file.read_cached(offset, 2)), [None, None, None]);
}

#[cfg(target_os = "linux")]
fn has_cached_reads(path: &std::path::Path) -> bool {
    let (file, flags) = (fs::File::open(path).unwrap(), rustix::io::ReadWriteFlags::NOWAIT);
    rustix::io::preadv2(file, &mut [io::IoSliceMut::new(&mut [0])], 0, flags).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn has_cached_reads(_path: &std::path::Path) -> bool {
    false
}

#[cfg(target_os = "linux")]
#[test]
fn reading_a_file_of_parts_does_not_write_its_access_time() {
    let directory = tempfile::tempdir().unwrap();
    let (path, long_ago) = (directory.path().join("parts"), std::time::UNIX_EPOCH);
    storage::write_part(&path, 0, b"content").unwrap();
    fs::File::open(&path).unwrap().set_times(fs::FileTimes::new().set_accessed(long_ago)).unwrap();
    assert_eq!(storage::ReadOnlyFile::open(&path).unwrap().read(0, 7).unwrap(), b"content");
    assert_eq!(fs::metadata(&path).unwrap().accessed().unwrap(), long_ago);
}
