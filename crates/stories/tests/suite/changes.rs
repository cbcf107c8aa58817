//! The checker of feeds.

use stories::changes::check::{Batch, Change, Contents, Mirror, ROLLED_BACK};

fn batch(changes: &[(&str, u64, Change)], complete: Option<u64>) -> Batch {
    let changes = changes.iter().map(|(key, version, change)| ((*key).to_owned(), *version, *change));
    Batch { changes: changes.collect(), complete, has_gap: false }
}

/// `a` is 2, `b` is deleted, `c` has gone in a gap, and the log `d` has dropped its first entry.
fn correct() -> Vec<Batch> {
    let row = |value| Change::Row(0, Some(value));
    vec![
        batch(&[("c", 5, row(1))], None),
        batch(&[("a", 10, row(1)), ("b", 10, row(1)), ("d", 10, row(1))], None),
        batch(&[], Some(10)),
        batch(&[("a", 11, row(2))], None),
        batch(&[("b", 12, Change::Row(0, None))], None),
        batch(&[("d", 13, Change::DroppedBefore(1))], None),
    ]
}

fn store() -> Contents {
    [(("a".to_owned(), 0), 2)].into()
}

fn mirror(batches: impl IntoIterator<Item = Batch>, constant: &Contents) -> Mirror {
    let mut mirror = Mirror::default();
    for batch in batches {
        mirror.apply(&batch, constant);
    }
    mirror
}

#[test]
fn a_mirror_takes_batches_twice_and_in_any_order() {
    let batches = correct().into_iter().rev().chain(correct());
    assert_eq!(mirror(batches, &Contents::new()).compare(&store()), Ok(()));
}

#[test]
fn the_checker_finds_each_lost_batch_and_a_version_that_goes_back() {
    for lost in 2..correct().len() {
        let mut batches = correct();
        batches.remove(lost);
        assert!(mirror(batches, &Contents::new()).compare(&store()).is_err(), "{lost}");
    }
    for (changed, version) in [(3, 9), (0, 10)] {
        let mut batches = correct();
        batches[changed].changes[0].1 = version;
        assert!(mirror(batches, &Contents::new()).compare(&store()).is_err(), "{changed}");
    }
}

#[test]
fn the_checker_finds_an_edit_that_is_lost_without_a_gap() {
    let acknowledged = [("a".to_owned(), 2), ("a".to_owned(), 3)].into();
    assert_eq!(mirror(correct(), &store()).missing(&acknowledged), Some(&("a".to_owned(), 3)));
    let gap = Batch { has_gap: true, ..Batch::default() };
    assert_eq!(mirror(correct().into_iter().chain([gap]), &store()).missing(&acknowledged), None);
}

#[test]
fn the_checker_finds_an_early_end_of_a_scan_and_a_turn_that_was_rolled_back() {
    assert_eq!(mirror(correct(), &store()).broken(), None);
    assert!(mirror([batch(&[], Some(10))], &store()).broken().unwrap().contains("complete without"));
    let rolled_back = batch(&[("a", 1, Change::Row(0, Some(ROLLED_BACK)))], None);
    assert!(mirror([rolled_back], &store()).broken().unwrap().contains("rolled back"));
}

#[test]
fn the_checker_finds_a_feed_that_outgrows_its_limit() {
    assert!(stories::changes::check::check_backlog(1_000, 400, 2).is_ok());
    assert!(stories::changes::check::check_backlog(100_000, 400, 2).is_err());
}
