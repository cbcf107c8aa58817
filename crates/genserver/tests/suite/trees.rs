//! Random supervision trees, whose servers hold an exclusive resource in a task, and stop slowly.
//!
//! `CLUSTERLUCK_SEED=17` replays one seed.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use genserver::{
    Backoff, Child, Cx, Exit, GenServer, HandleCast, InitError, Outcome, Pid, Stop, Stopped, Strategy,
    Supervisor, System,
};
use tokio::runtime::Builder;
use tokio::time::sleep;

use crate::common::{MS, SECOND};

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) >> 32).unwrap() % bound
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }
}

/// What one instance of a worker has done.
#[derive(Debug)]
struct Life {
    pid: Pid,
    holds_resource: bool,
    accepted: u32,
    handled: u32,
    ended_in_shutdown: bool,
}

#[derive(Default)]
struct Ledger {
    lives: Vec<Life>,
    violations: Vec<String>,
}

impl Ledger {
    fn life(&mut self, pid: &Pid) -> Option<&mut Life> {
        self.lives.iter_mut().find(|life| life.pid == *pid)
    }

    /// All instances with one name share a resource.
    fn begin(&mut self, pid: &Pid) {
        if self.lives.iter().any(|life| life.holds_resource && life.pid.name() == pid.name()) {
            self.violations.push(format!("two lives of {pid} overlap"));
        }
        let pid = pid.clone();
        self.lives.push(Life {
            pid,
            holds_resource: true,
            accepted: 0,
            handled: 0,
            ended_in_shutdown: false,
        });
    }

    fn ended(&mut self, pid: &Pid) {
        if self.life(pid).is_some_and(|life| life.holds_resource) {
            self.violations.push(format!("{pid} has ended, and its task still holds the resource"));
        }
    }

    fn drained(&mut self) {
        for life in self.lives.iter().filter(|life| life.ended_in_shutdown && life.handled < life.accepted) {
            self.violations.push(format!("drained, but messages are lost: {life:?}"));
        }
    }
}

/// One run of a seed.
struct Run {
    system: System,
    ledger: Mutex<Ledger>,
    random: Mutex<Random>,
    /// All delays are multiples of it.
    unit: Duration,
}

impl Run {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap()
    }

    fn random(&self) -> MutexGuard<'_, Random> {
        self.random.lock().unwrap()
    }

    fn delay(&self, units: &[u32]) -> Duration {
        self.unit * self.random().pick(units)
    }
}

struct Resource(Arc<Run>, Pid);

impl Drop for Resource {
    fn drop(&mut self) {
        self.0.ledger().life(&self.1).unwrap().holds_resource = false;
    }
}

struct Worker {
    run: Arc<Run>,
    pid: Option<Pid>,
}

#[derive(Clone, Copy)]
enum Job {
    Work,
    Quit,
    Fail,
    Panic,
}

impl GenServer for Worker {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        self.pid = Some(cx.pid().clone());
        self.run.ledger().begin(cx.pid());
        let resource = Resource(Arc::clone(&self.run), cx.pid().clone());
        cx.spawn(async move {
            let _held = resource;
            std::future::pending::<()>().await;
        });
        let is_refused = self.run.random().below(20) == 0;
        if is_refused { Err("the start fails".into()) } else { Ok(()) }
    }

    async fn terminate(self, _why: Exit) {
        sleep(self.run.delay(&[0, 1, 2, 7])).await;
    }
}

impl HandleCast<Job> for Worker {
    async fn cast(&mut self, job: Job, cx: &mut Cx<Self>) -> Outcome {
        sleep(self.run.delay(&[0, 0, 1])).await;
        self.run.ledger().life(cx.pid()).unwrap().handled += 1;
        match job {
            Job::Work => Outcome::Continue,
            Job::Quit => Outcome::Stop,
            Job::Fail => Outcome::fail("as asked"),
            // Unlike `panic!`, this prints nothing.
            Job::Panic => std::panic::resume_unwind(Box::new("as asked")),
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some(pid) = &self.pid {
            self.run.ledger().life(pid).unwrap().ended_in_shutdown = self.run.system.is_stopping();
        }
    }
}

/// The supervisor with this name. Its shape depends only on `seed`, so a restart builds the same one.
fn supervisor(run: &Arc<Run>, name: &str, seed: usize) -> Supervisor {
    let mut random = Random(seed as u64);
    let strategy = random.pick(&[Strategy::OneForOne, Strategy::OneForAll, Strategy::RestForOne]);
    let restarts = if name == ROOT { 1_000 } else { random.pick(&[1, 5]) };
    let mut supervisor_here = Supervisor::new(strategy).intensity(restarts, 20 * run.unit);
    if random.below(4) == 0 {
        supervisor_here = supervisor_here.backoff(Backoff::new(run.unit, run.unit).without_jitter());
    }
    for position in 0..=random.below(3) {
        let (shared, child_name) = (Arc::clone(run), format!("{name}{position}"));
        let mut child = if name.len() < DEPTH_MAX && random.below(2) == 0 {
            let seed = random.below(usize::MAX);
            Child::new(child_name.clone(), move || supervisor(&shared, &child_name, seed))
        } else {
            Child::new(child_name, move || Worker { run: Arc::clone(&shared), pid: None })
        };
        if random.below(8) == 0 {
            child = child.shutdown(3 * run.unit);
        }
        supervisor_here = supervisor_here.child(child);
    }
    supervisor_here
}

/// Sends jobs to a random server, or stops it.
async fn disturb(run: &Run) {
    let servers = run.system.servers();
    let Some(below_root) = servers.get(1..).filter(|servers| !servers.is_empty()) else { return };
    let pid = run.random().pick(below_root).pid;
    let stop = run.random().pick(&[Stop::Now, Stop::graceful(2 * run.unit)]);
    if let Some(inner) = run.system.instance::<Supervisor>(&pid) {
        let is_below =
            |life: &&Life| life.pid.name().unwrap().as_str().starts_with(pid.name().unwrap().as_str());
        let below: Vec<Pid> =
            run.ledger().lives.iter().filter(is_below).map(|life| life.pid.clone()).collect();
        inner.stop(stop).await;
        // A successor of the supervisor may have started some of them.
        for worker in below.iter().filter(|worker| servers.iter().any(|server| server.pid == **worker)) {
            run.ledger().ended(worker);
        }
    } else if let Some(worker) = run.system.instance::<Worker>(&pid) {
        if run.random().below(5) == 0 {
            worker.stop(stop).await;
            return run.ledger().ended(&pid);
        }
        let fault = run.random().pick(&[Job::Work, Job::Work, Job::Work, Job::Quit, Job::Fail, Job::Panic]);
        for job in [Job::Work, Job::Work, fault, Job::Work] {
            if let Some(life) = run.ledger().life(&pid) {
                life.accepted += u32::from(worker.try_cast(job).is_ok());
            }
        }
    }
}

/// Returns whether the shutdown has drained.
async fn grow_and_shut_down(seed: u64, unit: Duration) -> bool {
    let system = System::local();
    let run = Arc::new(Run { system, ledger: Mutex::default(), random: Mutex::new(Random(seed)), unit });
    let shape = run.random().below(usize::MAX);
    while run.system.spawn(ROOT, supervisor(&run, ROOT, shape)).await.is_err() {}
    for _ in 0..12 {
        sleep(run.delay(&[0, 1, 3])).await;
        disturb(&run).await;
    }
    let is_drained = run.system.shutdown(run.delay(&[4, 600, 600])).await == Stopped::Drained;
    let mut ledger = run.ledger();
    if is_drained {
        ledger.drained();
    }
    let violations = std::mem::take(&mut ledger.violations);
    drop(ledger);
    assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
    is_drained
}

fn seeds(count: u64) -> Range<u64> {
    let seed = std::env::var("CLUSTERLUCK_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    seed.map_or(0..count, |seed| seed..seed + 1)
}

#[test]
fn no_two_lives_overlap_and_drained_means_that_each_accepted_message_was_handled() {
    let mut results = Vec::new();
    for seed in seeds(tier::pick!(100, 3_000)) {
        // The test's own future then runs between any two tasks, and sees each intermediate state.
        let runtime =
            Builder::new_current_thread().enable_time().start_paused(true).event_interval(1).build();
        results.push(runtime.unwrap().block_on(grow_and_shut_down(seed, SECOND)));
    }
    assert!(results.len() == 1 || (results.contains(&true) && results.contains(&false)));
}

/// Only several threads run a successor before an aborted task. The delays decide no result.
#[tier::slow]
#[test]
fn no_two_lives_overlap_on_several_threads() {
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap();
    for seed in seeds(100) {
        runtime.block_on(grow_and_shut_down(seed, MS));
    }
}

/// Each level of the tree adds one character to a name.
const ROOT: &str = "r";
const DEPTH_MAX: usize = 3;
