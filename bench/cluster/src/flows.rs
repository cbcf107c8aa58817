//! The workflows that are measured.

use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clusterluck::app::App;
use clusterluck::durable::names::Server;
use clusterluck::host;
use clusterluck::workflow::names::{Flow, Queue, Signal};
use clusterluck::workflow::{Failure, Kind, Limits, Workflow};
use serde::{Deserialize, Serialize};

use crate::counter::{self, Command, Counter};

/// Takes as many empty steps as its input says.
pub const STEPS: &str = "steps";
/// Like [`STEPS`], on the runtime of the store.
pub const STEPS_ON_ONE_RUNTIME: &str = "plain";
/// Like [`STEPS`], and then waits for the signal [`RESUME`].
pub const WAITERS: &str = "waiters";
pub const RESUME: Signal<()> = Signal::named("resume");
/// Sleeps for the duration in its input.
pub const SLEEPERS: &str = "sleepers";
/// Takes slow steps until the time in its input. Returns the first [`Tick`] after each change of process.
pub const TICKERS: &str = "tickers";
/// Like [`STEPS`], and each step needs a permit of [`QUEUE`].
pub const QUEUED_STEPS: &str = "queued-steps";
pub const QUEUE: Queue = Queue::named("queue");
pub const PERMITS: u32 = 100;
/// Has one step, which a [`Note`] describes.
pub const NOTES: &str = "notes";
/// Has one step, which fails unless the file in its input exists.
pub const FRAGILE: &str = "fragile";
/// Calls one counter: with `Workflow::call` if its input is true, and else in a step.
pub const DEBITS: &str = "debits";

/// Each attempt appends the run's key to a file, so that the count does not depend on the store.
#[derive(Clone, Serialize, Deserialize)]
pub struct Note {
    pub file: PathBuf,
    pub lasts: Duration,
    /// With one, the step needs a permit of [`QUEUE`].
    pub tenant: Option<String>,
}

/// Where and when a step began.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Tick {
    pub process: u32,
    pub time: SystemTime,
}

/// Their runs are strict, so all guards apply.
pub fn app() -> App {
    let on_one_runtime = Kind::new(async |wf: Workflow, count| steps(&wf, count).await);
    let on_one_runtime = on_one_runtime.isolate(false);
    App::new()
        .workflow_with(Flow::named(STEPS_ON_ONE_RUNTIME), on_one_runtime)
        .workflow(Flow::named(STEPS), async |wf: Workflow, count| steps(&wf, count).await)
        .workflow(Flow::named(WAITERS), waiter)
        .workflow(Flow::named(SLEEPERS), sleeper)
        .workflow(Flow::named(TICKERS), ticker)
        .queue(QUEUE, Limits::new().concurrency(PERMITS))
        .workflow(Flow::named(QUEUED_STEPS), queued_steps)
        .workflow(Flow::named(NOTES), note)
        .workflow(Flow::named(FRAGILE), fragile)
        .workflow(Flow::named(DEBITS), debit)
}

pub async fn queued_steps(wf: Workflow, count: u32) -> Result<(), Failure> {
    for _ in 0..count {
        wf.step("empty", |_| async { Ok(()) }).repeated().queue(QUEUE).await?;
    }
    Ok(())
}

async fn note(wf: Workflow, Note { file, lasts, tenant }: Note) -> Result<(), Failure> {
    let step = wf.step("note", async |_| {
        std::fs::OpenOptions::new()
            .append(true)
            .open(&file)?
            .write_all(format!("{}\n", wf.key()).as_bytes())?;
        tokio::time::sleep(lasts).await;
        Ok(())
    });
    tenant.into_iter().fold(step, |step, tenant| step.queue(QUEUE).tenant(tenant)).await
}

async fn fragile(wf: Workflow, fix: PathBuf) -> Result<(), Failure> {
    wf.step("work", async |_| if fix.exists() { Ok(()) } else { Err(Failure::permanent("it is broken")) })
        .await
}

async fn debit(wf: Workflow, is_call: bool) -> Result<(), Failure> {
    let busy = wf.get(Server::<Counter>::named(counter::KIND)).key("busy");
    let _count = match is_call {
        true => wf.call("debit", busy.call(Command::Add)).await?,
        false => {
            wf.step("debit", async |step| {
                Ok(busy.call(Command::Add).idempotency_key(step.idempotency_key()).await?)
            })
            .await?
        }
    };
    Ok(())
}

async fn steps(wf: &Workflow, count: u32) -> Result<(), Failure> {
    for _ in 0..count {
        wf.step("empty", |_| async { Ok(()) }).repeated().await?;
    }
    Ok(())
}

async fn waiter(wf: Workflow, count: u32) -> Result<(), Failure> {
    steps(&wf, count).await?;
    wf.receive(RESUME).await
}

async fn sleeper(wf: Workflow, time: Duration) -> Result<(), Failure> {
    wf.sleep("sleep", time).await
}

async fn ticker(wf: Workflow, until: SystemTime) -> Result<Vec<Tick>, Failure> {
    let mut moves = Vec::<Tick>::new();
    loop {
        let tick = wf.step("tick", |_| async {
            let tick = Tick { process: std::process::id(), time: host::time_of_day() };
            tokio::time::sleep(TICK).await;
            Ok(tick)
        });
        let tick = tick.repeated().await?;
        if moves.last().is_none_or(|last| last.process != tick.process) {
            moves.push(tick);
        }
        if tick.time >= until {
            return Ok(moves);
        }
    }
}

/// Much longer than a commit, so that a kill finds most runs in the middle of a step.
const TICK: Duration = Duration::from_millis(100);

/// The latest release lets a loop repeat a step without a declaration.
#[cfg(not(feature = "unreleased"))]
trait Repeated: Sized {
    fn repeated(self) -> Self {
        self
    }
}

#[cfg(not(feature = "unreleased"))]
impl<T> Repeated for T {}
