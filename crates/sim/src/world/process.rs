//! A process: a paused tokio runtime that runs only in its turns.
//!
//! Each process has a runtime of its own, because stable tokio does not say which node a spawned task belongs to. To end a
//! process, its runtime is dropped.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use netkernel::host::Limit;
use netkernel::host::sim::{self as host, Host, Seam};
use storage::sim::Mount;
use tokio::runtime::Runtime;
use tokio::time::{self, Instant};

use super::state::{Condition, ProcessId};
use super::timeline::digest;
use super::{World, ms};
use crate::Random;

pub(super) struct Process {
    runtime: Runtime,
    host: Rc<SimulatedHost>,
    mount: Mount,
    /// The machine's clock at the end of the last turn.
    reached_ms: u64,
}

/// What happens in a turn.
pub(super) struct Turn {
    /// The machine's clock now.
    pub(super) clock_ms: u64,
    /// The process was paused, so all timers that it has missed fire at once.
    pub(super) was_paused: bool,
    /// Segments or tasks are waiting for it.
    pub(super) has_input: bool,
}

impl Process {
    pub(super) fn new(world: &World, id: ProcessId, open_seam: Option<Seam>) -> Self {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime =
            builder.enable_time().start_paused(true).build().expect("it needs no I/O and no thread");
        let started = runtime.block_on(async { Instant::now() });
        let mut state = world.state();
        let (seed, now_ms) = (state.seed, state.now_ms);
        let machine = &mut state.machines[id.machine];
        machine.mount = machine.disk.mount();
        let random = |purpose| RefCell::new(Random::new(digest(seed, (&machine.name, id.life, purpose))));
        let started_ms = machine.clock.monotonic_ms(now_ms);
        let host = SimulatedHost {
            world: world.clone(),
            id,
            started,
            started_ms,
            random: random("host"),
            delays: random("blocking"),
            open_seam,
        };
        Self { runtime, host: Rc::new(host), mount: machine.mount.clone(), reached_ms: started_ms }
    }

    pub(super) fn id(&self) -> ProcessId {
        self.host.id
    }

    /// Runs the timers that are due, each at its exact time. Then hands over the input, and runs one more millisecond.
    ///
    /// `supervise` is polled along with the tasks, and ends the turn early by returning `Ready`.
    pub(super) fn take(&mut self, turn: &Turn, mut supervise: impl FnMut(&mut Context<'_>) -> Poll<()>) {
        let end_ms = turn.clock_ms + u64::from(turn.has_input);
        let work = async {
            if turn.was_paused {
                time::advance(Duration::from_millis(turn.clock_ms.saturating_sub(self.reached_ms))).await;
            } else if turn.clock_ms > self.reached_ms {
                time::sleep_until(self.host.instant(turn.clock_ms)).await;
            }
            if turn.has_input {
                self.receive();
                time::sleep_until(self.host.instant(end_ms)).await;
            }
        };
        self.enter(|| {
            let mut work = pin!(work);
            self.runtime.block_on(poll_fn(|context| match supervise(context) {
                Poll::Pending => work.as_mut().poll(context),
                ready => ready,
            }));
        });
        self.reached_ms = self.reached_ms.max(end_ms);
    }

    /// Drops all tasks and what the world held of the process, on its own machine, which no longer listens.
    pub(super) fn dispose(self, remains: impl Sized) {
        let _disk = self.mount.enter();
        host::on(self.host, || {
            let context = self.runtime.enter();
            drop(remains);
            drop(context);
            drop(self.runtime);
        });
    }

    /// Runs `work` with the clock, disk and randomness of this process.
    fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _disk = self.mount.enter();
        host::on(self.host.clone(), work)
    }

    fn receive(&self) {
        let machine = self.id().machine;
        let mut state = self.host.world.state();
        let now_ms = state.now_ms;
        state.network.deliver(now_ms, machine);
        let tasks = std::mem::take(&mut state.machines[machine].resident.inbox);
        drop(state);
        for task in tasks {
            self.runtime.spawn(task);
        }
    }
}

struct SimulatedHost {
    world: World,
    id: ProcessId,
    /// One moment, on the runtime's clock and on the machine's.
    started: Instant,
    started_ms: u64,
    random: RefCell<Random>,
    delays: RefCell<Random>,
    open_seam: Option<Seam>,
}

impl SimulatedHost {
    fn instant(&self, clock_ms: u64) -> Instant {
        self.started + Duration::from_millis(clock_ms - self.started_ms)
    }
}

impl Host for SimulatedHost {
    fn random(&self) -> u64 {
        self.random.borrow_mut().bits()
    }

    fn time_of_day(&self) -> SystemTime {
        let clock_ms = self.started_ms + ms(self.started.elapsed());
        self.world.state().machines[self.id.machine].clock.time_of_day(clock_ms)
    }

    fn blocking_delay(&self) -> Duration {
        let mut delays = self.delays.borrow_mut();
        let most_ms = if delays.one_in(DISK_OPERATIONS_PER_STALL) { STALL_MS_MAX } else { DISK_MS_MAX };
        Duration::from_millis(1 + delays.below(most_ms))
    }

    fn replaces(&self, seam: Seam) -> bool {
        self.open_seam != Some(seam)
    }

    fn is_disk_stalled(&self) -> bool {
        self.world.state().machines[self.id.machine].is(Condition::DiskStalled)
    }

    fn limit(&self, limit: Limit) -> usize {
        self.world.state().limit(limit)
    }

    fn reached(&self, branch: &'static str) {
        self.world.state().reach(branch);
    }
}

const DISK_MS_MAX: u64 = 3;
const DISK_OPERATIONS_PER_STALL: u64 = 100;
const STALL_MS_MAX: u64 = 200;
