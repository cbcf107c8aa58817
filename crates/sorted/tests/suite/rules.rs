//! One test for each rule of the design.

use std::path::Path;
use std::sync::{Arc, Mutex};

use sorted::{Error, Folder, Limits, Merge, Order, Stack};
use storage::sim::{Disk, Event};

use crate::support::*;

fn entries(stack: &Stack) -> Vec<u64> {
    stack.files().iter().map(|file| file.entries()).collect()
}

#[test]
fn a_tombstone_stays_exactly_while_a_row_lies_below_it() {
    let (_process, folder) = (Disk::new(0).mount().enter(), root());
    let stack = write(&Stack::default(), &folder, 7, &set(rows([1]))).unwrap();
    let stack = write(&stack, &folder, 1, &set(rows([2]))).unwrap();
    let stack = write(&stack, &folder, 2, &set(rows([3]))).unwrap();
    let stack = write(&stack, &folder, 3, &delete(1..10)).unwrap();
    assert_eq!(entries(&stack), [3, 1, 1, 1]);
    let stack = run(Merge::of_newest(&stack, 2, folder.create(4)), &stack);
    assert_eq!((entries(&stack), all(&stack).unwrap()), (vec![2, 1, 1], Rows::new()));
    let stack = run(Merge::of_newest(&stack, 2, folder.create(5)), &stack);
    assert_eq!((entries(&stack), all(&stack).unwrap()), (vec![1, 1], Rows::new()));
    let stack = run(Merge::of_all(&stack, folder.create(6)), &stack);
    assert!(stack.files().is_empty());
}

#[test]
fn hidden_bytes_are_about_what_a_merge_frees() {
    let (_process, folder) = (Disk::new(0).mount().enter(), Folder::new(Path::new("/"), Limits::default()));
    let size = |stack: &Stack| stack.files().iter().map(|file| file.size()).sum::<u64>();
    let stack = write(&Stack::default(), &folder, 1, &set(rows(0..2_000))).unwrap();
    let stack = write(&stack, &folder, 2, &delete(500..1_500)).unwrap();
    let freed = size(&stack) - size(&run(Merge::of_all(&stack, folder.create(3)), &stack));
    assert!(freed.abs_diff(stack.files()[0].hidden_bytes()) < freed / 10, "{freed} {stack:?}");
}

#[test]
fn a_tombstone_hides_each_value_of_its_row_since_the_last_deletion() {
    let (_process, folder) = (Disk::new(0).mount().enter(), root());
    let mut stack = Stack::default();
    for (id, bytes) in (1..).zip([Some(5_000), None, Some(1_000), Some(1), None]) {
        let changes = Changes::from([(key(1), bytes.map(|bytes| vec![7; bytes].into()))]);
        stack = write(&stack, &folder, id, &changes).unwrap();
    }
    assert_eq!(stack.files()[0].hidden_bytes() / 100, 10);
}

/// The first key of a scan that must not read this row of the file 1, which is damaged meanwhile.
fn head_without(disk: &Disk, stack: &Stack, order: Order, number: usize) -> Vec<u8> {
    // A scan does not read a large value anyway.
    let value = format!("<{}>", if number.is_multiple_of(3) { number + 1 } else { number });
    let file = Path::new("/0000000000000001.sorted");
    let offset =
        storage::read(file).unwrap().windows(value.len()).position(|found| found == value.as_bytes());
    let flip = || disk.corrupt(file, |bytes| bytes[offset.unwrap()] ^= 1).unwrap();
    flip();
    let head = stack.scan(&[], END, order).unwrap().next().unwrap().unwrap();
    flip();
    head.key().to_vec()
}

#[test]
fn the_head_of_a_queue_is_found_without_passing_all_that_was_deleted() {
    for order in [Order::Ascending, Order::Descending] {
        let disk = Disk::new(0);
        let (_process, folder) = (disk.mount().enter(), root());
        let mut stack = write(&Stack::default(), &folder, 1, &set(rows(0..1_000))).unwrap();
        let position = |number: usize| if order == Order::Ascending { number } else { 999 - number };
        for round in 1..=20 {
            let (id, end) = (2 * round as u64, 20 * round);
            stack = write(&stack, &folder, id, &delete((end - 20..end).map(position))).unwrap();
            if round % 3 == 0 {
                stack = run(Merge::of_newest(&stack, 3, folder.create(id + 1)), &stack);
            }
            // The first scan passes only the latest deletions, and the second not even those.
            for unread in [end.checked_sub(30).unwrap_or(500), end - 10] {
                assert_eq!(head_without(&disk, &stack, order, position(unread)), key(position(end)));
            }
        }
        let stack = write(&stack, &folder, 99, &set(rows([position(100)]))).unwrap();
        assert_eq!(stack.scan(&[], END, order).unwrap().next().unwrap().unwrap().key(), key(position(100)));
    }
}

/// A scan that fails stands for one that is still running.
#[test]
fn a_newer_stack_inherits_the_part_of_a_long_gap_that_a_scan_has_passed() {
    let disk = Disk::new(0);
    let (_process, folder) = (disk.mount().enter(), Folder::new(Path::new("/"), Limits::default()));
    let stack = write(&Stack::default(), &folder, 1, &set(rows(0..9_000))).unwrap();
    let stack = write(&stack, &folder, 2, &delete(0..8_999)).unwrap();
    let file = Path::new("/0000000000000002.sorted");
    let offset = usize::try_from(stack.files()[0].size() * 2 / 3).unwrap();
    disk.corrupt(file, |bytes| bytes[offset] ^= 1).unwrap();
    assert!(stack.scan(&[], END, Order::Ascending).unwrap().next().unwrap().is_err());
    disk.corrupt(file, |bytes| bytes[offset] ^= 1).unwrap();

    let stack = write(&stack, &folder, 3, &set(rows([9_000]))).unwrap();
    assert_eq!(head_without(&disk, &stack, Order::Ascending, 3_500), key(8_999));
}

#[test]
fn a_replaced_file_stays_until_its_last_reader_has_gone() {
    let (_process, folder) = (Disk::new(0).mount().enter(), root());
    let snapshot = write(&Stack::default(), &folder, 1, &set(rows(0..9))).unwrap();
    let stack = write(&snapshot, &folder, 2, &delete(0..3)).unwrap();
    let mut replaced = stack.files().to_vec();
    drop(run(Merge::of_all(&stack, folder.create(3)), &stack));
    drop(stack);
    let files = || storage::list(Path::new("/")).unwrap().len();
    folder.remove_unread(&mut replaced).unwrap();
    assert_eq!((files(), all(&snapshot).unwrap()), (2, rows(0..9)));
    drop(snapshot);
    folder.remove_unread(&mut replaced).unwrap();
    assert_eq!((files(), replaced.len()), (1, 0));
}

#[test]
fn a_start_removes_only_the_unlisted_files_of_this_crate() {
    let (_process, folder) = (Disk::new(0).mount().enter(), root());
    let stack = write(&Stack::default(), &folder, 1, &set(rows(0..99))).unwrap();
    let mut killed = Merge::of_all(&stack, folder.create(2));
    while killed.written_bytes() == 0 {
        assert!(killed.step(&stack).unwrap().is_none());
    }
    let foreign = ["0000000000000003.sorted.damaged", "3.sorted", "state.redb"];
    foreign.iter().for_each(|name| storage::write_new(&Path::new("/").join(name), b"").unwrap());
    root().remove_unlisted(|id| id == 1).unwrap();
    assert_eq!(storage::list(Path::new("/")).unwrap(), [&["0000000000000001.sorted"], &foreign[..]].concat());
}

#[test]
fn a_writer_syncs_each_part_so_that_no_other_sync_waits_long() {
    let (disk, unsynced) = (Disk::new(0), Arc::new(Mutex::new(vec![0])));
    let seen = Arc::clone(&unsynced);
    disk.observe(move |event| match event {
        Event::Write { bytes, .. } => *seen.lock().unwrap().last_mut().unwrap() += bytes.len(),
        Event::Sync(_) => seen.lock().unwrap().push(0),
        _ => {}
    });
    let _process = disk.mount().enter();
    write(&Stack::default(), &root(), 1, &set(rows(0..99))).unwrap();
    let unsynced = unsynced.lock().unwrap();
    let top_bytes = 600;
    assert!(
        unsynced.len() > 9 && unsynced.iter().all(|bytes| *bytes < tiny().step_bytes + top_bytes),
        "{unsynced:?}"
    );
    assert_eq!(unsynced.last(), Some(&0));
}

#[test]
fn a_merge_whose_files_are_gone_is_outdated_and_rows_out_of_order_are_refused() {
    let (_process, folder) = (Disk::new(0).mount().enter(), root());
    let stack = write(&Stack::default(), &folder, 1, &set(rows(0..9))).unwrap();
    let mut merge = Merge::of_all(&stack, folder.create(2));
    let other = run(Merge::of_all(&stack, folder.create(3)), &stack);
    assert!(matches!(merge.step(&other), Err(Error::Outdated)));
    for second in [b"a", b"b"] {
        let mut writer = folder.create(4);
        writer.push(b"b", b"").unwrap();
        assert!(matches!(writer.push(second, b""), Err(Error::Unsorted)));
    }
}

#[cfg(target_os = "linux")]
#[test]
fn few_files_of_the_real_disk_are_open_and_none_after_its_removal() {
    let temporary = tempfile::tempdir().unwrap();
    let open = || {
        let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten().map(|link| link.path().read_link());
        links.flatten().filter(|file| file.starts_with(temporary.path())).count()
    };
    let mut limits = Limits::default();
    limits.open_files = 4;
    let (folder, mut stack) = (Folder::new(temporary.path(), limits), Stack::default());
    for number in 0..12 {
        stack = write(&stack, &folder, number as u64, &set(rows(300 * number..300 * (number + 1)))).unwrap();
    }
    assert_eq!(all(&stack).unwrap(), rows(0..3_600));
    assert!((1..=4).contains(&open()), "{}", open());
    let file = &stack.files()[0];
    let ends = std::iter::successors(Some(0), |offset| {
        (*offset < file.size()).then(|| file.verify(*offset, 5_000).unwrap())
    });
    assert_eq!(ends.last(), Some(file.size()));
    let mut files = stack.files().to_vec();
    drop(stack);
    folder.remove_unread(&mut files).unwrap();
    assert_eq!((open(), std::fs::read_dir(temporary.path()).unwrap().count()), (0, 0));
}
