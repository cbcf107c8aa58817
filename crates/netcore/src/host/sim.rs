//! How a simulator stands in for the machine, on its own thread.

pub mod guard;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use super::Limit;

/// A simulated machine.
pub trait Host {
    /// The next number of the machine's seeded sequence.
    fn random(&self) -> u64;

    /// The machine's wall clock.
    fn time_of_day(&self) -> SystemTime;

    /// A delay before or after one piece of blocking work.
    fn blocking_delay(&self) -> Duration;

    /// Whether the simulation replaces this seam. A simulator's own tests leave one open, and expect runs to differ.
    fn replaces(&self, seam: Seam) -> bool;

    /// Whether the disk is stalled. Blocking work cannot be suspended on the simulation's thread, so none begins meanwhile.
    fn is_disk_stalled(&self) -> bool {
        false
    }

    /// The value of a limit in this run.
    fn limit(&self, limit: Limit) -> usize {
        limit.normal
    }

    /// Counts a rare branch.
    fn reached(&self, _branch: &'static str) {}
}

/// A place where a run would depend on more than its seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Seam {
    /// Seeds, ids, jitter and election timeouts.
    Random,
    /// The wall clock, and the clock that runs while the machine sleeps.
    Clock,
    /// Threads for blocking work.
    Blocking,
    /// Which of several ready branches is taken.
    Select,
    /// Which of several receivers is woken first.
    Watch,
    /// The order of a hash map.
    MapOrder,
}

/// Runs `work` on a simulated machine. Other threads are not affected.
pub fn on<T>(host: Rc<dyn Host>, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<Rc<dyn Host>>);

    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0.take());
        }
    }

    let _restore = Restore(CURRENT.replace(Some(host)));
    work()
}

/// Whether this thread is on a simulated machine that replaces the seam.
#[must_use]
pub fn is_replaced(seam: Seam) -> bool {
    CURRENT.with_borrow(|host| host.as_ref().is_some_and(|host| host.replaces(seam)))
}

/// Whether [`select!`](super::select) polls its branches in written order here.
#[doc(hidden)]
#[must_use]
pub fn orders_select() -> bool {
    match RANDOM_SELECT.get() {
        Some(_) => {
            RANDOM_SELECT.set(Some(true));
            false
        }
        None => is_replaced(Seam::Select),
    }
}

pub(super) fn with_random_select<T>(work: impl FnOnce() -> T) -> (T, bool) {
    struct Restore(Option<bool>);

    impl Drop for Restore {
        fn drop(&mut self) {
            RANDOM_SELECT.set(self.0);
        }
    }

    let _restore = Restore(RANDOM_SELECT.replace(Some(false)));
    (work(), RANDOM_SELECT.get() == Some(true))
}

pub(super) fn host(seam: Seam) -> Option<Rc<dyn Host>> {
    current().filter(|host| host.replaces(seam))
}

pub(super) fn current() -> Option<Rc<dyn Host>> {
    CURRENT.with_borrow(Clone::clone)
}

pub(super) async fn wait_for_disk() {
    while current().is_some_and(|host| host.is_disk_stalled()) {
        tokio::time::sleep(STALL_POLL_INTERVAL).await;
    }
}

const STALL_POLL_INTERVAL: Duration = Duration::from_millis(20);

thread_local! {
    static CURRENT: RefCell<Option<Rc<dyn Host>>> = const { RefCell::new(None) };
    /// `Some` inside [`with_random_select`], with whether a `select!` has begun there.
    static RANDOM_SELECT: Cell<Option<bool>> = const { Cell::new(None) };
}
