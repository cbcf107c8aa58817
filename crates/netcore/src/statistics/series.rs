//! The counts and the latency of one operation, at a cost that a local call can afford.
//!
//! Each thread writes to a lane of its own, so no cache line moves between cores. Reading the clock twice would take a sixth of such
//! a call. So a lane that is busy times only some operations, and counts each of these for the ones that it has skipped.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};
use std::sync::{Arc, LazyLock, Mutex, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use super::{Histogram, locked};

/// The counts, errors and latency of one operation.
#[derive(Debug)]
pub struct Series {
    pub(super) operation: &'static str,
    /// Their number is a power of two.
    lanes: Box<[OnceLock<Arc<Lane>>]>,
}

/// The start of an operation that is timed.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    pub(super) at: Instant,
    /// How many operations it stands for.
    pub(super) weight: u32,
}

/// An operation in progress, for code that has no access to its [`Series`] when it ends.
#[derive(Debug)]
#[must_use = "if it is dropped, the operation may not be counted"]
pub struct Timer {
    lane: Arc<Lane>,
    /// Boxed, because it travels with every call and is mostly absent.
    sample: Option<Box<Sample>>,
}

#[derive(Debug, Default)]
#[repr(align(128))]
struct Lane {
    /// Operations since the last sample. It is loaded and stored, because an atomic addition takes 5 ns. A reader or a second thread
    /// of the lane can therefore, rarely, make the count wrong by one stride. Totals never decrease.
    skipped: AtomicU32,
    /// How many to skip before the next sample.
    stride: AtomicU32,
    counted: Mutex<Counted>,
}

#[derive(Debug, Default)]
struct Counted {
    latency: Histogram,
    errors: BTreeMap<&'static str, u64>,
    /// The latency of the last sample.
    last: Duration,
    /// When the current window ends, and how many operations began in it.
    window: Option<(Instant, u32)>,
    /// Varies the strides, so that they cannot fall in step with a periodic load. It needs no seed.
    random: u32,
}

impl Series {
    pub(super) fn new(operation: &'static str) -> Self {
        Self { operation, lanes: (0..*LANES).map(|_| OnceLock::new()).collect() }
    }

    /// Counts an operation that begins. If the result is a sample, pass it to [`end`](Self::end).
    #[inline]
    #[must_use]
    pub fn begin(&self) -> Option<Sample> {
        self.lane().begin()
    }

    /// Records how an operation has ended. The call may be omitted if there is neither a sample nor an error.
    pub fn end(&self, sample: Option<Sample>, error: Option<&'static str>) {
        self.lane().end(sample, error);
    }

    /// Counts an operation that begins, and ends with the timer.
    pub fn start(&self) -> Timer {
        let lane = self.lane();
        Timer { sample: lane.begin().map(Box::new), lane: Arc::clone(lane) }
    }

    /// Counts an operation that the caller has timed.
    pub fn record(&self, latency: Duration, error: Option<&'static str>) {
        self.lane().record(Some((latency, 1)), error);
    }

    #[inline]
    fn lane(&self) -> &Arc<Lane> {
        self.lanes[thread_number() & (self.lanes.len() - 1)].get_or_init(Arc::default)
    }

    /// Each timer holds its lane, so the reference counts tell this at no cost to a call.
    pub(super) fn pending(&self) -> u64 {
        self.lanes.iter().filter_map(OnceLock::get).map(|lane| Arc::strong_count(lane) as u64 - 1).sum()
    }

    /// Adds the totals to the arguments.
    pub(super) fn read(&self, latency: &mut Histogram, errors: &mut BTreeMap<&'static str, u64>) {
        for lane in self.lanes.iter().filter_map(OnceLock::get) {
            let mut counted = locked(&lane.counted);
            // No further sample may come to stand for these.
            lane.stride.store(0, Relaxed);
            let (last, skipped) = (counted.last, lane.skipped.swap(0, Relaxed));
            counted.latency.record(last, skipped.into());
            latency.merge(&counted.latency);
            counted.errors.iter().for_each(|(error, count)| *errors.entry(error).or_default() += count);
        }
    }
}

impl Timer {
    /// Its sample, if it is timed.
    #[must_use]
    pub fn sample(&self) -> Option<Sample> {
        self.sample.as_deref().copied()
    }

    /// Records how the operation has ended.
    #[inline]
    pub fn end(self, error: Option<&'static str>) {
        self.lane.end(self.sample(), error);
    }
}

impl Lane {
    #[inline]
    fn begin(&self) -> Option<Sample> {
        let skipped = self.skipped.load(Relaxed);
        if skipped < self.stride.load(Relaxed) {
            self.skipped.store(skipped + 1, Relaxed);
            return None;
        }
        Some(self.sample())
    }

    /// The stride grows with the operations of the current window, so a short burst hides few of those that follow it.
    #[cold]
    fn sample(&self) -> Sample {
        let (at, mut counted) = (Instant::now(), locked(&self.counted));
        let weight = self.skipped.load(Relaxed) + 1;
        let (until, begun) = match counted.window {
            Some((until, begun)) if at < until => (until, begun.saturating_add(weight)),
            _ => (at + WINDOW, 1),
        };
        counted.window = Some((until, begun));
        counted.random = counted.random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        let stride_max = (begun / TIMED_IN_FULL).min(STRIDE_MAX);
        self.skipped.store(0, Relaxed);
        self.stride.store((counted.random >> 16) % (stride_max + 1), Relaxed);
        Sample { at, weight }
    }

    #[inline]
    fn end(&self, sample: Option<Sample>, error: Option<&'static str>) {
        if sample.is_some() || error.is_some() {
            self.record(sample.map(|sample| (sample.at.elapsed(), sample.weight)), error);
        }
    }

    #[cold]
    fn record(&self, timed: Option<(Duration, u32)>, error: Option<&'static str>) {
        let mut counted = locked(&self.counted);
        if let Some((latency, weight)) = timed {
            counted.latency.record(latency, weight.into());
            counted.last = latency;
        }
        if let Some(error) = error {
            *counted.errors.entry(error).or_default() += 1;
        }
    }
}

#[inline]
fn thread_number() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(1);
    thread_local! {
        static NUMBER: Cell<usize> = const { Cell::new(0) };
    }
    if NUMBER.get() == 0 {
        NUMBER.set(NEXT.fetch_add(1, Relaxed));
    }
    NUMBER.get()
}

/// Enough for a runtime's workers and as many other threads. A lane takes memory only once it is used.
static LANES: LazyLock<usize> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    (2 * cores).next_power_of_two().clamp(16, 256)
});

const WINDOW: Duration = Duration::from_millis(10);
/// So many operations of a window are all timed, which covers 1,600 a second on each thread.
const TIMED_IN_FULL: u32 = 16;
/// A sample takes about 100 ns. With a mean stride of 128 that is under 1 ns for each operation.
const STRIDE_MAX: u32 = 255;
