//! One simulated machine without faults, on the runtime of an ordinary async test.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use netkernel::host::sim::guard::HostGuard;
use netkernel::host::sim::{Host, Seam};
use storage::sim::{Disk, Entered};
use tokio::time::{self, Instant};

use crate::Random;

/// While it lives, this thread has a simulated clock, disk and randomness. Other threads are not affected.
#[derive(Debug)]
#[must_use = "the thread leaves the simulated machine when this is dropped"]
pub struct Solo {
    host: Rc<SoloHost>,
    _on_host: HostGuard,
    _on_disk: Entered,
}

impl Solo {
    /// Pauses tokio's clock for the rest of the runtime's life, and sets the wall clock.
    ///
    /// # Panics
    ///
    /// Outside a current-thread runtime.
    pub fn enter(time_of_day: SystemTime) -> Self {
        if !is_clock_paused() {
            time::pause();
        }
        let host = Rc::new(SoloHost {
            started: Instant::now(),
            started_at: time_of_day,
            random: RefCell::new(Random::new(SEED)),
            has_blocked: Cell::new(false),
        });
        Self { _on_host: HostGuard::enter(host.clone()), _on_disk: Disk::new(SEED).mount().enter(), host }
    }

    /// Lets some time pass. Returns whether no blocking work, such as a disk operation, has begun in it.
    pub async fn is_idle_for(&self, time: Duration) -> bool {
        self.host.has_blocked.set(false);
        time::sleep(time).await;
        !self.host.has_blocked.get()
    }

    /// Moves the clocks forward at once, as if the process had been paused. Each timer in between fires at the end.
    pub async fn jump(&self, time: Duration) {
        time::advance(time).await;
    }
}

#[derive(Debug)]
struct SoloHost {
    /// One moment, on the runtime's clock and on the wall clock.
    started: Instant,
    started_at: SystemTime,
    random: RefCell<Random>,
    has_blocked: Cell<bool>,
}

impl Host for SoloHost {
    fn random(&self) -> u64 {
        self.random.borrow_mut().bits()
    }

    fn time_of_day(&self) -> SystemTime {
        self.started_at + self.started.elapsed()
    }

    fn blocking_delay(&self) -> Duration {
        self.has_blocked.set(true);
        // Without a delay, an endless series of commits would stop the clock, and no timeout would end it.
        Duration::from_millis(1)
    }

    fn replaces(&self, _: Seam) -> bool {
        true
    }
}

/// tokio has no such query, and panics if its clock is paused twice.
fn is_clock_paused() -> bool {
    let before = Instant::now();
    std::thread::sleep(Duration::from_millis(1));
    Instant::now() == before
}

const SEED: u64 = 1;
