//! A node's sources of nondeterminism: random numbers, wall time, blocking threads, and the order of wake-ups.
//!
//! Code that uses these items repeats exactly in a simulation. Outside a simulation each is the item that it stands for, and
//! without the feature `sim` it compiles to that item.
//!
//! | use | instead of | in a simulation |
//! |---|---|---|
//! | [`select!`] | `tokio::select!` | polls its branches in written order |
//! | [`watch`] | `tokio::sync::watch` | wakes its receivers in a fixed order |
//! | [`random`], [`try_random`] | `rand`, `getrandom` | follows the seed |
//! | [`time_of_day`] | `SystemTime::now` | reads the node's simulated clock |
//! | [`blocking`] | `spawn_blocking` | runs as a task, with seeded delays; waits while the disk is stalled |
//! | [`values`] | `HashMap::into_values` | sorts by key |
//! | [`Limit`] | a constant | may shrink |
//! | [`reached`] | nothing | counts a rare branch |
//!
//! ```
//! use netcore::host;
//!
//! # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
//! let (sender, mut receiver) = host::watch::channel(0);
//! sender.send_replace(host::blocking(|| 6 * 7).await?);
//! host::select! {
//!     _ = receiver.changed() => assert_eq!(*receiver.borrow(), 42),
//!     () = std::future::pending() => unreachable!(),
//! }
//! # Ok::<(), host::BlockingError>(()) })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod log_span;
mod panics;
mod rare;
mod running;
#[cfg(feature = "sim")]
pub mod sim;
mod tasks;
mod threads;
pub mod watch;

use std::any::Any;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::SystemTime;

use thiserror::Error;
use tokio::task::{JoinError, JoinHandle};

#[doc(inline)]
pub use crate::host_select as select;

#[doc(hidden)]
pub use self::log_span::LogSpan;
pub use self::panics::{Panics, catch_panic};
pub use self::rare::{Limit, reached};
pub use self::tasks::{StopGuard, Tasks};
#[doc(hidden)]
pub use self::threads::Threads;
#[cfg(feature = "sim")]
use sim::Seam;

/// The rules of a protocol in a build without a simulation, where none can be disabled. It stands in for `sim::Rules`.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct AllRules {}

impl AllRules {
    /// Whether the rule is in force.
    pub const fn keep(self, _rule: impl Copy) -> bool {
        true
    }
}

/// A random number for a seed, an id or jitter. Never use it for a secret: in a simulation it follows the seed.
#[must_use]
pub fn random() -> u64 {
    try_random().unwrap_or_else(|_| RandomState::new().hash_one(()))
}

/// Like [`random`], for callers that prefer an error to a weaker number.
///
/// # Errors
///
/// The operating system provides no random numbers.
pub fn try_random() -> io::Result<u64> {
    #[cfg(feature = "sim")]
    if let Some(host) = sim::host(Seam::Random) {
        return Ok(host.random());
    }
    getrandom::u64().map_err(|error| io::Error::other(error.to_string()))
}

/// The machine's wall clock. It can jump, and it differs between machines.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is the one place that reads the wall clock")]
pub fn time_of_day() -> SystemTime {
    #[cfg(feature = "sim")]
    if let Some(host) = sim::host(Seam::Clock) {
        return host.time_of_day();
    }
    SystemTime::now()
}

/// Whether the machine's clocks are simulated. If so, tokio's clock is the only monotonic clock that may be read.
#[inline]
#[must_use]
pub fn has_simulated_clock() -> bool {
    cfg_select! {
        feature = "sim" => sim::host(Seam::Clock).is_some(),
        _ => false,
    }
}

/// Runs `work` with [`select!`] in random order, also in a simulation. Returns whether it has begun one there.
///
/// That order does not follow the seed. So this is for checking that a result does not depend on it.
#[doc(hidden)]
pub fn with_random_select<T>(work: impl FnOnce() -> T) -> (T, bool) {
    #[cfg(feature = "sim")]
    if sim::is_replaced(Seam::Select) {
        return sim::with_random_select(work);
    }
    (work(), false)
}

/// The values of a hash map, for a loop whose order others can observe. In a simulation they are sorted by key.
pub fn values<K: Ord, V>(map: impl IntoIterator<Item = (K, V)>) -> impl Iterator<Item = V> {
    #[cfg(feature = "sim")]
    let map = {
        let mut entries: Vec<_> = map.into_iter().collect();
        if sim::host(Seam::MapOrder).is_some() {
            entries.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        }
        entries
    };
    map.into_iter().map(|(_, value)| value)
}

/// Starts work that may block, away from the runtime's workers. The work continues if the result is dropped.
///
/// In a durable handler, step or task, its log lines have the same kind, key, step and attempt as the caller's.
///
/// # Panics
///
/// Panics outside a tokio runtime.
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    let unbox = |output: Output| *output.downcast().expect("the work returns this type");
    let counted = threads::count_one();
    let log = LogSpan::current();
    let work = move || -> Output {
        let _counted = counted;
        Box::new(log.scope(work))
    };
    Blocking { task: start_blocking(Box::new(work)), unbox }
}

/// Not generic, because tokio compiles hundreds of functions for each type of task.
fn start_blocking(work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
    #[cfg(feature = "sim")]
    if let Some(host) = sim::host(Seam::Blocking) {
        let (before, after) = (host.blocking_delay(), host.blocking_delay());
        #[expect(
            clippy::disallowed_methods,
            reason = "the task stands for a thread, and the caller owns its handle"
        )]
        return tokio::spawn(async move {
            tokio::time::sleep(before).await;
            sim::wait_for_disk().await;
            let result = work();
            tokio::time::sleep(after).await;
            result
        });
    }
    tokio::task::spawn_blocking(work)
}

type Output = Box<dyn Any + Send>;

/// The result of [`blocking`] work. Awaiting it by reference is cancel safe.
#[derive(Debug)]
pub struct Blocking<T> {
    task: JoinHandle<Output>,
    unbox: fn(Output) -> T,
}

impl<T> Future for Blocking<T> {
    type Output = Result<T, BlockingError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.task).poll(context).map_ok(self.unbox).map_err(BlockingError)
    }
}

/// [`blocking`] work panicked, or the runtime shut down before it began.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct BlockingError(JoinError);

/// `tokio::select!`, with the same syntax. In a simulation it polls its branches in written order.
///
/// So write a branch that may always be ready last. The calling crate must depend on `tokio`.
#[cfg(feature = "sim")]
#[doc(hidden)]
#[macro_export]
macro_rules! host_select {
    (biased; $($branches:tt)*) => {
        ::tokio::select! { biased; $($branches)* }
    };
    ($($branches:tt)*) => {
        if $crate::host::sim::orders_select() {
            ::tokio::select! { biased; $($branches)* }
        } else {
            ::tokio::select! { $($branches)* }
        }
    };
}

/// `tokio::select!`, with the same syntax. In a simulation it polls its branches in written order.
///
/// So write a branch that may always be ready last. The calling crate must depend on `tokio`.
#[cfg(not(feature = "sim"))]
#[doc(hidden)]
#[macro_export]
macro_rules! host_select {
    ($($branches:tt)*) => {
        ::tokio::select! { $($branches)* }
    };
}
