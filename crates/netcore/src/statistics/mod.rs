//! Counts, errors and latency of the operations of a node's layers.
//!
//! ```
//! use netcore::statistics::Statistics;
//!
//! let statistics = Statistics::default();
//! let people = statistics.subject("table", "people");
//! people.series("read").start().end(None);
//! people.series("read").start().end(Some("timeout"));
//!
//! let read = &statistics.subjects()[0].totals()[0];
//! assert_eq!((read.operation, read.latency.count(), read.errors["timeout"]), ("read", 2, 1));
//! ```
//!
//! Memory is bounded: a layer has at most 128 subjects, and a subject 32 operations. The rest is counted under [`OTHER`]. Only tokio's
//! clock is read, so a simulation repeats exactly.

mod attempts;
mod histogram;
mod hot_keys;
mod series;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use tokio::time::Instant;

#[doc(hidden)]
pub use self::attempts::{AttemptTotals, Attempts};
pub use self::histogram::Histogram;
pub use self::hot_keys::HotKey;
use self::hot_keys::HotKeys;
pub use self::series::{Sample, Series, Timer};

/// The subjects of one node.
#[derive(Debug, Default)]
pub struct Statistics(Mutex<BTreeMap<&'static str, BTreeMap<String, Arc<Subject>>>>);

/// Something that has operations: a server, a kind of servers or a table.
#[derive(Debug)]
pub struct Subject {
    layer: &'static str,
    name: String,
    /// Filled from the front, and never changed: finding a series writes nothing.
    series: [OnceLock<Series>; OPERATIONS_MAX],
    other: OnceLock<Series>,
    hot_keys: Mutex<HotKeys>,
    attempts: Attempts,
}

/// The totals of a [`Series`] since it was created.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Totals {
    /// The name of the operation.
    pub operation: &'static str,
    /// The completed operations, including failed ones.
    pub latency: Histogram,
    /// The failed ones, by the name of the error.
    pub errors: BTreeMap<&'static str, u64>,
    /// The operations that were [started](Series::start), and have not ended.
    pub pending: u64,
}

impl Statistics {
    /// The subject of this name, which is created if necessary.
    #[must_use]
    pub fn subject(&self, layer: &'static str, name: &str) -> Arc<Subject> {
        self.subject_below(SUBJECTS_MAX, layer, name)
            .or_else(|| self.subject_below(usize::MAX, layer, OTHER))
            .expect("a map has fewer entries than that")
    }

    /// Like `subject`, but creates it only while the layer has fewer than `limit` subjects.
    #[must_use]
    pub fn subject_below(&self, limit: usize, layer: &'static str, name: &str) -> Option<Arc<Subject>> {
        let mut layers = locked(&self.0);
        let subjects = layers.entry(layer).or_default();
        if !subjects.contains_key(name) && subjects.len() < limit {
            subjects.insert(name.to_owned(), Arc::new(Subject::new(layer, name)));
        }
        subjects.get(name).cloned()
    }

    /// Adds a subject that was created elsewhere.
    pub fn insert(&self, subject: Arc<Subject>) {
        locked(&self.0).entry(subject.layer).or_default().insert(subject.name.clone(), subject);
    }

    /// All subjects, by layer and name.
    #[must_use]
    pub fn subjects(&self) -> Vec<Arc<Subject>> {
        locked(&self.0).values().flat_map(BTreeMap::values).cloned().collect()
    }
}

impl Subject {
    /// A subject without operations.
    #[must_use]
    pub fn new(layer: &'static str, name: &str) -> Self {
        let (series, other, hot_keys) = Default::default();
        Self { layer, name: name.to_owned(), series, other, hot_keys, attempts: Attempts::default() }
    }

    /// Its layer, such as `table`.
    #[must_use]
    pub fn layer(&self) -> &'static str {
        self.layer
    }

    /// Its name within the layer.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The series of an operation, which is created if necessary.
    #[inline]
    #[must_use]
    pub fn series(&self, operation: &'static str) -> &Series {
        let mut known = self.series.iter().map_while(OnceLock::get);
        known
            .find(|series| std::ptr::eq(series.operation, operation))
            .unwrap_or_else(|| self.by_text(operation))
    }

    /// The series of an operation whose name is known only at run time. A process keeps 1,024 such names of up to 64 bytes.
    #[must_use]
    pub fn series_named(&self, operation: &str) -> &Series {
        static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
        let known = self.series.iter().map_while(OnceLock::get).find(|series| series.operation == operation);
        known.unwrap_or_else(|| {
            let mut names = locked(&NAMES);
            if !names.contains(operation) && names.len() < NAMES_MAX && operation.len() <= NAME_BYTES_MAX {
                names.insert(operation.to_owned().leak());
            }
            self.by_text(names.get(operation).copied().unwrap_or(OTHER))
        })
    }

    /// Equal texts may have different addresses.
    #[cold]
    fn by_text(&self, operation: &'static str) -> &Series {
        let mut all = self.series.iter().map(|series| series.get_or_init(|| Series::new(operation)));
        let found = all.find(|series| series.operation == operation);
        found.unwrap_or_else(|| self.other.get_or_init(|| Series::new(OTHER)))
    }

    /// Runs an operation and records it, except within [`uncounted`]. `name` gives the name of its error.
    ///
    /// # Errors
    ///
    /// Those of the operation.
    ///
    /// # Cancel safety
    ///
    /// As for the operation. A cancelled operation may not be counted.
    pub async fn measure<T, E>(
        &self,
        operation: &'static str,
        name: impl FnOnce(&E) -> &'static str,
        // Pinned by the caller: an `async fn` would hold the future twice.
        running: std::pin::Pin<&mut impl Future<Output = Result<T, E>>>,
    ) -> Result<T, E> {
        if UNCOUNTED.try_with(|()| ()).is_ok() {
            return running.await;
        }
        let series = self.series(operation);
        let sample = series.begin();
        let outcome = running.await;
        series.end(sample, outcome.as_ref().err().map(name));
        outcome
    }

    /// Notes the key of a sampled operation, and how many messages wait for that key.
    pub fn count_key(&self, sample: Sample, key: &str, backlog: Option<usize>) {
        locked(&self.hot_keys).add(sample, key, backlog);
    }

    /// The keys with the most operations in the last five to ten seconds, the hottest first.
    #[must_use]
    pub fn hot_keys(&self) -> Vec<HotKey> {
        locked(&self.hot_keys).read(Instant::now())
    }

    /// For a kind of workflows, the attempts of each step.
    #[doc(hidden)]
    #[must_use]
    pub fn attempts(&self) -> &Attempts {
        &self.attempts
    }

    /// The totals of each operation.
    #[must_use]
    pub fn totals(&self) -> Vec<Totals> {
        let read = |series: &Series| {
            let mut totals =
                Totals { operation: series.operation, pending: series.pending(), ..Totals::default() };
            series.read(&mut totals.latency, &mut totals.errors);
            totals
        };
        self.series.iter().chain([&self.other]).filter_map(OnceLock::get).map(read).collect()
    }
}

/// Runs an operator's read. The operations that it awaits are not [measured](Subject::measure), so watching a node does not show as its load.
pub fn uncounted<F: Future>(read: F) -> impl Future<Output = F::Output> {
    UNCOUNTED.scope((), read)
}

tokio::task_local! {
    static UNCOUNTED: ();
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The name of the subjects and operations that exceed the limits.
pub const OTHER: &str = "(other)";
const SUBJECTS_MAX: usize = 128;
const OPERATIONS_MAX: usize = 32;
const NAMES_MAX: usize = 1_024;
const NAME_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_busy_series_times_few_operations_and_counts_all() {
        let subject = Subject::new("server", "busy");
        let (series, mut samples) = (subject.series("get"), 0);
        for number in 0..100_000 {
            let sample = series.begin();
            samples += usize::from(sample.is_some());
            series.end(sample, (number % 1_000 == 0).then_some("timeout"));
        }
        assert!(samples < 1_000, "{samples}");
        let totals = &subject.totals()[0];
        assert_eq!((totals.latency.count(), totals.errors["timeout"]), (100_000, 100));
        assert!(series.begin().is_some(), "a reader ends the stride");
    }

    #[tokio::test(start_paused = true)]
    async fn samples_show_a_periodic_tail_in_its_proportion() {
        let subject = Subject::new("server", "busy");
        for _ in 0..20 {
            let timers: Vec<_> = (0..16_000).map(|_| subject.series("get").start()).collect();
            let (slow, fast): (Vec<_>, Vec<_>) =
                timers.into_iter().enumerate().partition(|(at, _)| at % 8 == 0);
            fast.into_iter().for_each(|(_, timer)| timer.end(None));
            advance(Duration::from_secs(1)).await;
            slow.into_iter().for_each(|(_, timer)| timer.end(None));
        }
        let latency = &subject.totals()[0].latency;
        let share = latency.sum_seconds() / latency.count() as f64;
        assert!((0.10..0.15).contains(&share), "{share}");
    }

    #[test]
    fn an_operation_is_pending_until_it_ends_or_is_dropped() {
        let subject = Subject::new("server", "stuck");
        let [ended, dropped, _stuck] = ["get"; 3].map(|name| subject.series_named(name).start());
        assert_eq!(subject.totals()[0].pending, 3);
        ended.end(None);
        drop(dropped);
        assert_eq!(subject.totals()[0].pending, 1);
        assert_eq!(subject.series_named(&"long".repeat(100)).operation, OTHER);
    }

    #[test]
    fn names_beyond_the_limits_share_one_series() {
        let statistics = Statistics::default();
        for number in 0..1_000 {
            let operation = String::leak(format!("operation {number}"));
            statistics.subject("server", &format!("{number}")).series("get").record(Duration::ZERO, None);
            statistics.subject("table", "t").series(operation).record(Duration::ZERO, None);
        }
        let totals: Vec<_> = statistics.subjects().iter().flat_map(|subject| subject.totals()).collect();
        assert_eq!(totals.len(), SUBJECTS_MAX + 1 + OPERATIONS_MAX + 1);
        assert_eq!(totals.iter().map(|totals| totals.latency.count()).sum::<u64>(), 2_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hot_key_stands_out_from_many_and_is_forgotten() {
        let subject = Subject::new("keyed", "carts");
        for millisecond in 0..8_000 {
            for number in 0..100 {
                let key = if number < 10 { "hot".to_owned() } else { format!("{millisecond} {number}") };
                if let Some(sample) = subject.series("put").begin() {
                    subject.count_key(sample, &key, Some(7));
                }
            }
            advance(Duration::from_millis(1)).await;
        }
        let keys = subject.hot_keys();
        assert_eq!((keys[0].key.as_str(), keys[0].backlog), ("hot", Some(7)));
        assert!((8_000.0..12_000.0).contains(&keys[0].per_second), "{keys:?}");
        assert!(keys[1..].iter().all(|key| key.per_second < 1.0), "{keys:?}");
        advance(Duration::from_secs(10)).await;
        assert_eq!(subject.hot_keys(), []);
    }
}
