//! Which thread reads the rows, and how many blocks, on a simulated disk.

use std::pin::pin;
use std::sync::mpsc;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::{FutureExt, future};
use storage::sim::{Disk as Volume, PageCache};

use super::reads::WAITING_READS_MAX;
use super::sorted_tests::{apply, current, key, sorted_files, store, value};
use super::tests::found;
use super::*;
use crate::format::rows::{Page, Span, after};
use crate::status::Problem;

/// Each of four open files has every fourth of the rows below 800.
fn with_rows(seed: u64, test: impl AsyncFnOnce(&Volume, &Machine)) {
    let volume = Volume::new(seed);
    let mount = volume.mount();
    let _process = mount.enter();
    let (_disk, machine) = found();
    (0..4).for_each(|file| store(&machine, (file..800).step_by(4), true));
    assert_eq!((current(&machine).len(), sorted_files().len()), (800, 4));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.max_blocking_threads(1).on_thread_start(move || std::mem::forget(mount.enter()));
    runtime.enable_time().start_paused(true).build().unwrap().block_on(test(&volume, &machine));
}

/// Occupies the only blocking thread until it is dropped, as a stalled disk would.
fn stall() -> mpsc::SyncSender<()> {
    let (stall, stalled) = mpsc::sync_channel(0);
    drop(netkernel::host::blocking(move || stalled.recv()));
    stall
}

fn reading(machine: &Machine, span: Span, limit: usize) -> Reading {
    machine.rows.read(|view| view.begin([], span, limit))
}

/// As a map reads an entry.
async fn get(machine: &Machine, row: Bytes) -> Result<Page, Broken> {
    reading(machine, Span::new(row.clone(), after(&row)), 1).dense_page(1).await
}

fn rows(numbers: impl IntoIterator<Item = u32>) -> Vec<(Bytes, Bytes)> {
    numbers.into_iter().map(|number| (key(number), value(number))).collect()
}

fn is_cached(machine: &Machine, number: u32) -> bool {
    let cached = machine.rows.attempt(&Loader::default(), |attempt| attempt.get(&key(number)));
    cached.is_ok_and(|cached| cached == Some(value(number)))
}

/// One read of each kind, among 100 rows from `first` on. Each checks its result.
fn short_reads(machine: &Machine, first: u32) -> Vec<LocalBoxFuture<'_, Result<(), Broken>>> {
    let look_up = move |number| machine.rows.read(|view| view.look_up([], key(first + number)));
    let page = move |from, until| reading(machine, Span::new(key(first + from), key(first + until)), 20);
    vec![
        Box::pin(async move {
            assert_eq!(get(machine, key(first)).await?.rows, rows([first]));
            Ok(())
        }),
        Box::pin(async move {
            let beside = vec![key(first + 2), key(first + 3)];
            assert_eq!(look_up(1).prefetching(beside).get::<u8>().await?, Some(b'<'));
            assert!(is_cached(machine, first + 2) && is_cached(machine, first + 3));
            Ok(())
        }),
        Box::pin(async move {
            machine
                .rows
                .read(|view| view.prefetch((4..9).map(|number| key(first + number)).collect()))
                .await?;
            assert!((4..9).all(|number| is_cached(machine, first + number)));
            Ok(())
        }),
        Box::pin(async move {
            let mut loader = Loader::default();
            let unread = machine.rows.attempt(&loader, |attempt| attempt.get(&key(first + 9))).unwrap_err();
            loader.load(unread).await?;
            assert!(is_cached(machine, first + 9));
            Ok(())
        }),
        Box::pin(async move {
            let values = Lookup::all((0..36).map(look_up).collect(), usize::MAX).await?;
            assert_eq!(values, Vec::from_iter((first..first + 36).map(|number| Some(value(number)))));
            Ok(())
        }),
        Box::pin(async move {
            let expected = Page { rows: rows(first..first + 20), next: Some(key(first + 20)) };
            assert_eq!(page(0, 99).page().await?, expected);
            Ok(())
        }),
        Box::pin(async move {
            let pages = Reading::pages(&mut [page(0, 5), page(50, 55), page(90, 95)].into_iter(), 20).await?;
            let expected = [0, 50, 90].map(|from| rows(first + from..first + from + 5));
            assert_eq!(Vec::from_iter(pages.into_iter().map(|page| page.rows)), expected);
            Ok(())
        }),
    ]
}

#[test]
fn a_short_read_of_cached_blocks_needs_no_other_thread() {
    with_rows(0, async |volume, machine| {
        volume.set_page_cache(PageCache::Warm);
        let (_stall, before) = (stall(), volume.reads().blocking);
        for (kind, read) in short_reads(machine, 0).into_iter().enumerate() {
            assert_eq!(read.now_or_never(), Some(Ok(())), "kind {kind}");
        }
        assert_eq!(volume.reads().blocking, before);
    });
}

#[test]
fn a_lookup_reads_one_block_unless_a_filter_errs_and_none_for_a_missing_row() {
    with_rows(0, async |volume, machine| {
        volume.set_page_cache(PageCache::Warm);
        let before = volume.reads();
        for number in 0..800 {
            assert_eq!(get(machine, key(number)).await, Ok(Page { rows: rows([number]), next: None }));
        }
        let found = volume.reads();
        for number in 0..800 {
            assert_eq!(get(machine, format!("k{number:04}x").into()).await, Ok(Page::default()));
        }
        // A filter passes about one in a hundred other keys. Scans would read 3,200 blocks each time.
        let blocks = (found.hits - before.hits, volume.reads().hits - found.hits);
        assert!(matches!(blocks, (800..830, ..60)), "{blocks:?}");
        assert_eq!(volume.reads().blocking, before.blocking);
    });
}

#[test]
fn a_page_that_memory_cuts_to_one_row_has_the_newest_value_and_a_successor() {
    with_rows(0, async |_, machine| {
        let row = key(7);
        for (in_memory, expected) in [(Some(Bytes::new()), vec![(row.clone(), Bytes::new())]), (None, vec![])]
        {
            let top = Layer::from([(row.clone(), in_memory), (after(&row), None)]);
            let reading = machine.rows.read(|view| view.begin([&top], Span::new(row.clone(), key(99)), 1));
            assert_eq!(reading.page().await, Ok(Page { rows: expected, next: Some(after(&row)) }));
        }
        apply(machine, [7], false);
        assert_eq!(get(machine, row).await, Ok(Page::default()));
        let hidden: Filter = Arc::new(|_| false);
        let reading = reading(machine, Span::new(key(8), after(&key(8))), 1).filtered(Some(&hidden));
        assert_eq!(reading.page().await, Ok(Page::default()));
    });
}

#[test]
fn no_worker_waits_for_a_stalled_disk_and_attempts_pause_while_many_reads_wait() {
    with_rows(0, async |volume, machine| {
        volume.set_page_cache(PageCache::Cold);
        let (stall, before) = (stall(), volume.reads());
        let mut reads = Vec::from_iter((0..4).flat_map(|part| short_reads(machine, 100 * part)));
        assert!(reads.iter_mut().all(|read| read.now_or_never().is_none()));
        assert_eq!(volume.reads().blocking, before.blocking);
        assert_eq!(volume.reads().misses - before.misses, WAITING_READS_MAX as u64);
        drop(stall);
        assert!(join_all(reads).await.iter().all(Result::is_ok));
    });
}

#[test]
fn a_read_that_misses_halfway_has_the_same_result() {
    let (mut hits, mut misses) = (0, 0);
    for seed in 0..6 {
        with_rows(seed, async |volume, machine| {
            for read in (0..7).flat_map(|part| short_reads(machine, 100 * part)) {
                assert_eq!(read.await, Ok(()), "seed {seed}");
            }
            if volume.reads().hits > 0 {
                hits += volume.reads().hits;
                misses += volume.reads().misses;
            }
        });
    }
    assert!(hits > 100 && misses > 20, "{hits} {misses}");
}

#[test]
fn a_long_page_and_large_values_are_left_to_another_thread() {
    with_rows(0, async |volume, machine| {
        store(machine, 1_000..1_005, true);
        assert_eq!(current(machine).len(), 805);
        volume.set_page_cache(PageCache::Warm);
        for (numbers, limit) in [(0..200, 200), (1_000..1_005, 5)] {
            let span = Span::new(key(numbers.start), key(numbers.end));
            let (stall, mut page) = (stall(), pin!(reading(machine, span, limit).page()));
            assert!(page.as_mut().now_or_never().is_none());
            drop(stall);
            assert!(page.await.unwrap().rows == rows(numbers));
        }
    });
}

#[test]
fn a_loop_of_cached_lookups_yields() {
    with_rows(0, async |volume, machine| {
        volume.set_page_cache(PageCache::Warm);
        let before = volume.reads().hits;
        let lookups = pin!(async {
            for number in 0..800 {
                get(machine, key(number)).await.unwrap();
            }
        });
        future::select(lookups, future::ready(())).await;
        let blocks = volume.reads().hits - before;
        assert!((1..150).contains(&blocks), "{blocks}");
    });
}

#[test]
fn a_loop_of_large_cached_values_yields_sooner() {
    with_rows(0, async |volume, machine| {
        store(machine, [1_000], true);
        assert_eq!(current(machine).len(), 801);
        volume.set_page_cache(PageCache::Warm);
        let mut lookups = 0;
        let all = async {
            for _ in 0..200 {
                get(machine, key(1_000)).await.unwrap();
                lookups += 1;
            }
        };
        future::select(pin!(all), future::ready(())).await;
        assert!((1..50).contains(&lookups), "{lookups}");
    });
}

#[test]
fn a_damaged_block_fails_the_files_alike_whether_it_is_cached_or_not() {
    let problem = |page_cache, kind| {
        let mut problem = None;
        with_rows(0, async |volume, machine| {
            volume.set_page_cache(page_cache);
            for file in sorted_files() {
                volume.corrupt(&file, |bytes| bytes[20] ^= 1).unwrap();
            }
            assert_eq!(short_reads(machine, 0).remove(kind).await, Err(Broken));
            let Problem::Disk { reason } = machine.disk.health.problem() else {
                panic!("it is not condemned")
            };
            let (file, cause) = reason.split_once(".sorted").unwrap();
            assert!(storage::exists(format!("{file}.suspect").as_ref()));
            problem = Some(cause.to_owned());
        });
        problem.unwrap()
    };
    for (page_cache, kind) in (0..7).map(|kind| (PageCache::Warm, kind)).chain([(PageCache::Cold, 0)]) {
        assert_eq!(problem(page_cache, kind), " is damaged (the frame at byte 0 fails its checksum)");
    }
}
