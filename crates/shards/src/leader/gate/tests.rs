//! The gate against a model: a map of all submitted writes, and the order of the releases.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use consensus::{Payload, StateMachine};
use proptest::prelude::*;

use super::*;
use crate::disk::{Disk, Head, Machine, Unread};
use crate::format::StoreInfo;
use crate::leader::linger::Linger;
use crate::sync::Locked;

/// A release of this many bytes. It must not leave before this number of submissions is committed.
#[derive(Debug, PartialEq)]
struct Waits(usize, u64);

impl Release for Waits {
    fn bytes(&self) -> usize {
        self.0
    }
}

/// Runs a test with the gate of an empty shard.
fn with_gate(test: impl AsyncFnOnce(Gate<Waits>)) {
    with_machine(async |gate, _| test(gate).await);
}

fn with_machine(test: impl AsyncFnOnce(Gate<Waits>, &Machine)) {
    let mount = storage::sim::Disk::new(1).mount();
    let _process = mount.enter();
    let node = "a".parse().unwrap();
    let (disk, _) = Disk::open(Path::new("/durable"), &node, &crate::Settings::default()).unwrap();
    let heads = BTreeMap::from([(0, Head::founding(0, &node))]);
    let machine = disk.join(StoreInfo { id: 7, shards: 1, copies: 1 }, heads, &[]).unwrap().remove(0);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    // Rows are loaded on blocking threads, which open their files.
    runtime.on_thread_start(move || std::mem::forget(mount.enter()));
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async { test(successor(&machine.rows, &disk.health, 0), &machine).await });
}

fn successor(rows: &Arc<Rows>, health: &Health, generation: u64) -> Gate<Waits> {
    Gate::new(Arc::clone(rows), health.clone(), generation).unwrap()
}

fn apply(gate: &mut Gate<Waits>, Entry(entry): Entry) -> Vec<Waits> {
    entry.into_iter().for_each(|entry| gate.rows.apply_without_log(postcard::from_bytes(&entry).unwrap()));
    gate.committed()
}

fn commit(gate: &mut Gate<Waits>) -> Vec<Waits> {
    let entry = gate.dispatch().unwrap();
    apply(gate, entry)
}

fn row(number: u8) -> Bytes {
    vec![b'r', number].into()
}

fn write_of(bytes: usize) -> Vec<Write> {
    vec![(row(0), Some(vec![0; bytes - row(0).len()].into()))]
}

/// Each submission sets or deletes a row, and stores its own number in the counters.
#[derive(Default)]
struct Model {
    rows: BTreeMap<Bytes, Bytes>,
    /// The last submission that has written each row.
    writers: BTreeMap<u8, u64>,
    submitted: u64,
    waiting: usize,
    in_flight: Option<Entry>,
}

impl Model {
    fn committed(gate: &Gate<Waits>) -> u64 {
        successor(&gate.rows, &gate.health, 0).counters.keys
    }

    fn step(&mut self, gate: &mut Gate<Waits>, (kind, number): (u8, u8)) {
        match kind {
            0..=2 => {
                self.submitted += 1;
                gate.counters.keys = self.submitted;
                self.writers.insert(number, self.submitted);
                let value = (kind > 0).then(|| encode(&self.submitted));
                self.rows.remove(&row(number));
                self.rows.extend(value.clone().map(|value| (row(number), value)));
                // A large release closes its batch.
                let bytes = if kind == 2 { BATCH_BYTES_MAX } else { 0 };
                gate.submit(vec![(row(number), value)], [Waits(bytes, self.submitted)]);
                self.waiting += 1;
            }
            3 => {
                let writer = self.writers.get(&number).copied().unwrap_or(0);
                let waits = gate.await_row(&row(number), || Waits(0, writer));
                assert_eq!(waits, writer > Self::committed(gate));
                self.waiting += usize::from(waits);
            }
            _ => match self.in_flight.take() {
                None => self.in_flight = gate.dispatch(),
                Some(entry) => {
                    let released = apply(gate, entry);
                    assert!(released.iter().all(|Waits(_, needs)| *needs <= Self::committed(gate)));
                    self.waiting -= released.len();
                }
            },
        }
        let rows: Vec<_> = self.rows.clone().into_iter().collect();
        assert_eq!(gate.scan(b"r", b"s", 100).unwrap().rows, rows);
        assert_eq!(gate.first(row(0), b"s").unwrap().as_ref(), rows.first());
        assert_eq!(
            gate.get::<u64>(&row(number)).unwrap().map(|n| encode(&n)).as_ref(),
            self.rows.get(&row(number))
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn reads_see_every_write_and_no_release_leaves_before_its_writes(
        steps in proptest::collection::vec((0..7_u8, 0..4_u8), 0..80),
    ) {
        with_gate(async |mut gate| {
            let mut model = Model::default();
            steps.into_iter().chain([(4, 0); 162]).for_each(|step| model.step(&mut gate, step));
            assert_eq!((model.waiting, Model::committed(&gate)), (0, model.submitted));
        });
    }
}

#[test]
fn a_batch_takes_writes_up_to_its_limit_and_counts_its_releases() {
    for (excess, batches) in [(0, 1), (1, 2)] {
        with_gate(async |mut gate| {
            gate.submit(write_of(100), [Waits(7, 0)]);
            gate.submit(write_of(BATCH_BYTES_MAX - 107 - RELEASE_BYTES + excess), []);
            assert_eq!(gate.batches.len(), batches);
        });
    }
}

#[test]
fn a_gate_is_full_with_four_batches_and_hands_back_all_releases_at_its_end() {
    with_gate(async |mut gate| {
        for _ in 0..BATCHES_MAX.get() {
            assert!(!gate.is_full());
            gate.submit(Vec::new(), [Waits(BATCH_BYTES_MAX, 0)]);
        }
        assert!(gate.is_full());
        assert_eq!((gate.abandon().len(), gate.abandon().len()), (BATCHES_MAX.get(), 0));
    });
}

#[test]
fn a_read_waits_for_a_confirmation_that_begins_after_it() {
    with_gate(async |mut gate| {
        gate.submit(Vec::new(), [Waits(0, 1)]);
        let entry = gate.dispatch().unwrap();
        gate.submit(Vec::new(), [Waits(0, 2)]);
        assert_eq!(entry.0, None);
        assert!(!gate.is_empty());
        assert_eq!([apply(&mut gate, entry), commit(&mut gate)], [[Waits(0, 1)], [Waits(0, 2)]]);
        assert!(gate.is_empty());
    });
}

#[test]
fn the_next_leader_continues_the_time_and_the_numbers() {
    with_gate(async |mut gate| {
        assert_eq!([gate.next_number(), gate.numbers().fetch_add(1, Ordering::Relaxed)], [1, 2]);
        tokio::time::advance(Duration::from_millis(70)).await;
        gate.save_time();
        commit(&mut gate);
        tokio::time::advance(Duration::from_secs(9)).await;
        let next = successor(&gate.rows, &gate.health, 0);
        tokio::time::advance(Duration::from_millis(5)).await;
        assert_eq!((next.time_ms(), next.next_number()), (75, 3));
        assert_eq!(successor(&gate.rows, &gate.health, 100 << 6).next_number(), 101);
    });
}

#[test]
fn the_first_row_is_found_behind_many_deleted_ones() {
    with_gate(async |mut gate| {
        gate.submit((0..=200).map(|number| (row(number), (number == 200).then(Bytes::new))).collect(), []);
        assert_eq!(gate.first(row(0), b"s").unwrap(), Some((row(200), Bytes::new())));
    });
}

/// Commits all batches, and moves their rows to the table.
fn checkpoint(gate: &mut Gate<Waits>, machine: &Machine) {
    while let Some(Entry(entry)) = gate.dispatch() {
        let mut position = machine.applied().position.unwrap();
        position.index += 1;
        machine.apply(&consensus::Entry { position, payload: Payload::Command(entry.unwrap()) });
        gate.committed();
    }
    machine.disk.checkpoint().unwrap();
}

fn cached_rows(cached: &Cached<'_, Waits>, from: Bytes, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Unread> {
    let mut rows = Vec::new();
    let mut next = Some(from);
    while let Some(from) = next {
        let page = cached.scan(&from, b"s", limit)?;
        rows.extend(page.rows);
        next = page.next;
    }
    Ok(rows)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn cached_reads_are_current_whatever_happens_between_a_miss_and_its_load(
        steps in proptest::collection::vec((0..12_u8, 0..12_u8, 0..2_usize), 0..200),
    ) {
        with_machine(async |mut gate, machine| {
            let mut model = BTreeMap::new();
            let mut readers = [(Loader::default(), None), (Loader::default(), None)];
            for (step, (kind, number, reader)) in (0_u8..).zip(steps) {
                let (loader, missed) = &mut readers[reader];
                let later = Vec::from_iter(model.clone().split_off(&row(number)));
                match kind {
                    0..=2 => {
                        // Two of the large ones end a read-ahead.
                        let value = (kind > 0).then(|| Bytes::from(vec![step; 1 + 9_000 * reader]));
                        model.remove(&row(number));
                        model.extend(value.clone().map(|value| (row(number), value)));
                        gate.submit(vec![(row(number), value)], []);
                    }
                    3 => checkpoint(&mut gate, machine),
                    4 => {
                        gate.prefetch(vec![row(number)]).await.unwrap();
                        let snapshot = gate.snapshot(&Span::new(row(number), row(99)));
                        assert!(snapshot.scan(row(number), row(99), 99).await.unwrap().rows == later);
                    }
                    _ if missed.is_some() => loader.load(missed.take().unwrap()).await.unwrap(),
                    5..=8 => match gate.cached(loader).bytes(&row(number)) {
                        Ok(value) => assert!(value.as_ref() == model.get(&row(number))),
                        Err(unread) => *missed = Some(unread),
                    },
                    _ => match cached_rows(&gate.cached(loader), row(number), usize::from(kind - 8)) {
                        Ok(rows) => assert!(rows == later),
                        Err(unread) => *missed = Some(unread),
                    },
                }
            }
        });
    }
}

#[test]
fn a_load_outlasts_eight_checkpoints_and_is_repeated_after_more() {
    for (checkpoints, is_kept) in [(8, true), (9, false)] {
        with_machine(async |mut gate, machine| {
            let mut loader = Loader::default();
            let unread = gate.cached(&loader).scan(b"r", b"s", 99).unwrap_err();
            for number in 0..checkpoints {
                gate.submit(vec![(row(number), Some(Bytes::new()))], []);
                checkpoint(&mut gate, machine);
            }
            loader.load(unread).await.unwrap();
            let read = gate.cached(&loader).scan(b"r", b"s", 99);
            assert_eq!(read.is_ok(), is_kept);
            if let Err(unread) = read {
                loader.load(unread).await.unwrap();
            }
            assert_eq!(
                gate.cached(&loader).scan(b"r", b"s", 99).unwrap().rows.len(),
                usize::from(checkpoints)
            );
        });
    }
}

#[test]
fn the_shared_cache_is_bounded() {
    with_machine(async |mut gate, machine| {
        gate.submit((0..8).map(|number| (row(number), Some(vec![0; 200_000].into()))).collect(), []);
        checkpoint(&mut gate, machine);
        let is_cached = |number| gate.cached(&Loader::default()).bytes(&row(number)).is_ok();
        for number in 0..8 {
            gate.prefetch(vec![row(number)]).await.unwrap();
            assert!(is_cached(number));
        }
        assert!(!is_cached(0));
    });
}

#[test]
#[should_panic = "no row is read from disk under a shard's lock"]
fn a_blocking_scan_under_a_lock_is_found() {
    with_gate(async |gate| drop(Locked::new(&Mutex::new(gate)).scan(b"r", b"s", 1)));
}

#[test]
#[should_panic = "no row is read from disk under a shard's lock"]
fn a_blocking_read_under_the_lock_of_the_applied_rows_is_found() {
    with_gate(async |gate| drop(gate.rows.read(|view| view.get(b"r"))));
}

#[test]
fn a_row_that_one_batch_creates_and_deletes_never_reaches_the_log() {
    with_gate(async |mut gate| {
        let put = |number| (row(number), Some(Bytes::new()));
        gate.submit(vec![put(1), put(2)], []);
        gate.note_created([row(1), row(2)]);
        gate.submit(vec![(row(1), None)], []);
        let entry = gate.dispatch().unwrap();
        gate.submit(vec![(row(2), None)], []);
        apply(&mut gate, entry);
        assert_eq!(gate.totals().rows, 1);
        commit(&mut gate);
        assert_eq!((gate.totals().rows, gate.bytes(&row(2))), (2, Ok(None)));
    });
}

/// How long a batch waits after a commit. It has one submission at first, and gets further ones after 1 ms.
async fn delay_ms(
    gate: &Mutex<Gate<Waits>>,
    (under_way, latency_us): (usize, u64),
    is_lazy: bool,
    further: usize,
) -> u128 {
    let linger = Linger::new(under_way, Duration::from_micros(latency_us));
    let began = Instant::now();
    Locked::new(gate).push(Vec::new(), [], !is_lazy);
    let wait = async {
        if linger.holds(&Locked::new(gate)) {
            linger.wait(gate).await;
        }
        began.elapsed().as_millis()
    };
    let submit = async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        (0..further).for_each(|_| Locked::new(gate).submit(Vec::new(), []));
    };
    let (delay_ms, ()) = tokio::join!(wait, submit);
    commit(&mut Locked::new(gate));
    delay_ms
}

#[test]
fn a_batch_waits_only_briefly_and_only_on_a_busy_shard_or_if_it_is_lazy() {
    with_gate(async |gate| {
        let gate = Mutex::new(gate);
        for (last_commit, is_lazy, further, expected_ms) in [
            ((7, 4_000), false, 0, 0),
            ((8, 500), false, 0, 0),
            ((8, 4_000), false, 4, 2),
            ((8, 4_000), false, 5, 1),
            ((1, 4_000), true, 0, 8),
            ((1, 4_000), true, 1, 1),
            ((1, 900_000), true, 0, 20),
        ] {
            assert_eq!(
                delay_ms(&gate, last_commit, is_lazy, further).await,
                expected_ms,
                "{last_commit:?} {further}"
            );
        }
    });
}
