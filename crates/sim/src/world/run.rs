//! One run of one seed: the scheduler on a thread of its own, and the watchdog on the caller's.

use std::collections::BTreeSet;
use std::panic::{self, AssertUnwindSafe};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use super::nemesis::{FaultId, Planned, Schedule};
use super::process::{Process, Turn};
use super::state::{Failure, Phase, State, TEST};
use super::summary::Summary;
use super::timeline::{Timeline, Trace};
use super::{Result, Seam, World, capture, ms};

pub(super) type Test = Arc<dyn Fn(World) -> TestFuture + Send + Sync>;
type TestFuture = Pin<Box<dyn Future<Output = Result>>>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    pub(super) time_limit: Duration,
    pub(super) watchdog: Duration,
    pub(super) open_seam: Option<Seam>,
}

/// The records of a run that has ended.
#[derive(Debug, Clone)]
pub(super) struct Run {
    pub(super) seed: u64,
    pub(super) failure: Option<Failure>,
    /// Whether the watchdog ended it. Then it is not run again.
    pub(super) is_hung: bool,
    pub(super) names: Vec<String>,
    /// The faults that the nemesis injected.
    pub(super) faults: Vec<(FaultId, Planned)>,
    pub(super) timeline: Timeline,
    pub(super) trace: Trace,
    pub(super) summary: Summary,
}

/// Runs the test without the `skipped` faults. It returns even if a process never ends its turn.
pub(super) fn run(test: &Test, settings: Settings, seed: u64, skipped: &BTreeSet<FaultId>) -> Run {
    let world = World::new(State::new(seed, Schedule::without(skipped.clone())));
    let pulse = Arc::new(Pulse::default());
    let (alive, ended) = mpsc::sync_channel::<()>(0);
    let (test, of_thread) = (Arc::clone(test), (world.clone(), Arc::clone(&pulse)));
    // Not a scoped thread: one that is blocked for ever has to be left behind.
    let thread =
        thread::Builder::new().name(format!("seed {seed}")).stack_size(STACK_BYTES).spawn(move || {
            let (_alive, (world, pulse)) = (alive, of_thread);
            let scheduler = Scheduler { world: world.clone(), settings, pulse, processes: Vec::new() };
            capture::within(&world, || scheduler.run(&test));
        });
    let thread = thread.expect("the system can start a thread");

    let has_ended = |within| ended.recv_timeout(within) != Err(RecvTimeoutError::Timeout);
    // Checks are counted, not timed, so that a suspended computer does not look like a hung node.
    let (mut turns, mut stalled_checks) = (0, 0);
    while stalled_checks < WATCHDOG_CHECKS && !has_ended(settings.watchdog / WATCHDOG_CHECKS) {
        let before = std::mem::replace(&mut turns, pulse.turns.load(Ordering::Relaxed));
        stalled_checks = if turns == before { stalled_checks + 1 } else { 0 };
    }
    let is_hung = stalled_checks == WATCHDOG_CHECKS;
    if is_hung {
        let mut state = world.state();
        let machine = state.running.map_or(TEST, |process| process.machine);
        let message = format!(
            "no simulated time has passed in {:?} of real time: a task blocks its thread, or loops without waiting",
            settings.watchdog
        );
        state.fail(machine, "hung", message);
        drop(state);
        // This stops a task that yields. One that does not stops only if it uses the world.
        pulse.abort();
        has_ended(settings.watchdog / WATCHDOG_CHECKS);
        world.state().abandoned = Some(thread.thread().id());
    }
    Run::of(&mut world.state(), is_hung)
}

impl Run {
    pub(super) fn rule(&self) -> Option<&str> {
        self.failure.as_ref().map(|failure| failure.rule.as_str())
    }

    /// What a run with fewer faults must share. All errors of a test have one rule, so their texts count too, without numbers.
    pub(super) fn symptom(&self) -> Option<String> {
        self.failure.as_ref().map(|failure| match failure.rule.as_str() {
            ERROR => failure.message.replace(|character: char| character.is_ascii_digit(), ""),
            rule => rule.to_owned(),
        })
    }

    pub(super) fn is_repeated_by(&self, other: &Self) -> bool {
        self.trace.digest() == other.trace.digest() && self.rule() == other.rule()
    }

    fn of(state: &mut State, is_hung: bool) -> Self {
        let (simulated, digest) = (Duration::from_millis(state.now_ms), state.trace.digest());
        let summary = Summary { seeds: 1, simulated, digest, ..std::mem::take(&mut state.summary) };
        Self {
            seed: state.seed,
            failure: state.failure.clone(),
            is_hung,
            names: state.names(0..state.machines.len()),
            faults: state.schedule.injected(),
            timeline: std::mem::take(&mut state.timeline),
            trace: std::mem::take(&mut state.trace),
            summary,
        }
    }
}

/// What the watchdog and the scheduler share.
#[derive(Default)]
struct Pulse {
    turns: AtomicU64,
    is_aborted: AtomicBool,
    /// Wakes the turn in progress.
    waker: Mutex<Option<Waker>>,
}

impl Pulse {
    fn abort(&self) {
        self.is_aborted.store(true, Ordering::SeqCst);
        self.waker.lock().unwrap_or_else(PoisonError::into_inner).iter().for_each(Waker::wake_by_ref);
    }

    fn poll_aborted(&self, context: &Context<'_>) -> Poll<()> {
        *self.waker.lock().unwrap_or_else(PoisonError::into_inner) = Some(context.waker().clone());
        if self.is_aborted.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// Gives turns to the processes, in the order of simulated time.
///
/// A process has a turn when input arrives, and otherwise every [`IDLE_TURN_MS`], because a runtime does not reveal its
/// next timer. So a timer fires at its exact time on the machine's clock, but up to that much later in the world.
struct Scheduler {
    world: World,
    settings: Settings,
    pulse: Arc<Pulse>,
    processes: Vec<Process>,
}

impl Scheduler {
    fn run(mut self, test: &Test) {
        let (test, world) = (Arc::clone(test), self.world.clone());
        let mut test: Option<TestFuture> = Some(Box::pin(async move { test(world).await }));
        let process = self.world.state().process(TEST);
        self.processes.push(Process::new(&self.world, process, self.settings.open_seam));
        while test.is_some() && self.world.state().failure.is_none() {
            self.guarded(|scheduler| scheduler.step(&mut test));
        }
        if !self.pulse.is_aborted.load(Ordering::SeqCst) {
            self.guarded(|scheduler| drop(scheduler.world.check()));
        }
        self.guarded(|scheduler| scheduler.dispose_all(test));
    }

    /// Turns a panic into a failure, whether it unwinds to here or was caught.
    fn guarded(&mut self, work: impl FnOnce(&mut Self)) {
        let _recorded_by_the_hook = panic::catch_unwind(AssertUnwindSafe(|| work(self)));
        let mut state = self.world.state();
        let machine = state.running.take().map_or(TEST, |process| process.machine);
        if let Some(capture::Panic { location, message }) = capture::take_panic() {
            state.fail(machine, format!("panic at {location}"), message);
        }
        self.pulse.turns.fetch_add(1, Ordering::Relaxed);
    }

    fn step(&mut self, test: &mut Option<TestFuture>) {
        self.dispose_ended();
        let Some((machine, turn)) = self.next_turn() else { return };
        let (world, pulse) = (&self.world, &self.pulse);
        let process = self.processes.iter_mut().find(|process| process.id().machine == machine);
        process.expect("a machine that can run has a process").take(&turn, |context| {
            if machine == TEST
                && let Some(Poll::Ready(result)) = test.as_mut().map(|test| test.as_mut().poll(context))
            {
                *test = None;
                if let Err(error) = result {
                    let message = error.to_string();
                    world.state().fail(TEST, ERROR, message);
                }
                return Poll::Ready(());
            }
            pulse.poll_aborted(context)
        });
    }

    /// Advances the world's clock to the next event. Returns the turn to take, unless the event is for no process.
    fn next_turn(&mut self) -> Option<(usize, Turn)> {
        let mut state = self.world.state();
        let (at_ms, index) = next_event(&state);
        if at_ms > ms(self.settings.time_limit) {
            let message =
                format!("the test has not finished in {:?} of simulated time", self.settings.time_limit);
            state.fail(TEST, "time limit", message);
            return None;
        }
        state.now_ms = state.now_ms.max(at_ms);
        let (now_ms, id) = (state.now_ms, state.process(index));
        let machine = &state.machines[index];
        if !machine.can_run() || (machine.phase == Phase::Booting && machine.next_turn_ms > now_ms) {
            state.network.deliver(now_ms, index);
            return None;
        }
        let is_booting = machine.phase == Phase::Booting;
        let has_input = is_booting
            || !machine.resident.inbox.is_empty()
            || state.network.next_arrival_ms(index).is_some_and(|at_ms| at_ms <= now_ms);
        let machine = &mut state.machines[index];
        let was_paused = std::mem::take(&mut machine.was_paused);
        let turn = Turn { clock_ms: machine.clock.monotonic_ms(now_ms), was_paused, has_input };
        machine.next_turn_ms = now_ms + IDLE_TURN_MS;
        state.running = Some(id);
        drop(state);
        if is_booting {
            self.processes.push(Process::new(&self.world, id, self.settings.open_seam));
            self.world.launch(id);
        }
        Some((index, turn))
    }

    /// Drops the runtimes of ended processes.
    ///
    /// Tokio drops tasks in an order that depends on a counter of the real process. That cannot show, because an ended
    /// process was cut off from network, disk and timeline before.
    fn dispose_ended(&mut self) {
        let remains = std::mem::take(&mut self.world.state().remains);
        for (id, resident) in remains {
            self.world.state().running = Some(id);
            match self.processes.iter().position(|process| process.id() == id) {
                Some(at) => self.processes.remove(at).dispose(resident),
                None => drop(resident),
            }
            self.world.state().running = None;
        }
    }

    /// Ends all processes without a record, and drops all that may refer to the world.
    fn dispose_all(&mut self, test: Option<TestFuture>) {
        let (process, held) = {
            let mut state = self.world.state();
            let process = state.process(TEST);
            (0..state.machines.len()).for_each(|machine| state.cut_off(machine));
            state.machines.iter().for_each(|machine| machine.disk.observe(|_| {}));
            state.running = Some(process);
            (process, (std::mem::take(&mut state.groups), state.ledger.take_histories()))
        };
        if let Some(at) = self.processes.iter().position(|other| other.id() == process) {
            self.processes.remove(at).dispose((test, held));
        }
        self.dispose_ended();
    }
}

/// The time of the next turn or arrival, and its machine.
fn next_event(state: &State) -> (u64, usize) {
    let mut next = (u64::MAX, TEST);
    for (index, machine) in state.machines.iter().enumerate() {
        let turn_ms = if machine.can_run() { machine.next_turn_ms } else { u64::MAX };
        next = next.min((turn_ms.min(state.network.next_arrival_ms(index).unwrap_or(u64::MAX)), index));
    }
    next
}

pub(super) const IDLE_TURN_MS: u64 = 10;
/// The rule of a test that returns an error.
const ERROR: &str = "error";
const WATCHDOG_CHECKS: u32 = 10;
/// Without optimisation the futures of a node's start are large.
const STACK_BYTES: usize = 16 << 20;
