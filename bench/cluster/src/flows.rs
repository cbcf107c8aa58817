//! The workflows that are measured.

use std::time::{Duration, SystemTime};

use clusterluck::app::App;
use clusterluck::host;
use clusterluck::workflow::names::Flow;
use clusterluck::workflow::{Failure, Workflow};
use serde::{Deserialize, Serialize};

/// Takes as many empty steps as its input says.
pub const STEPS: &str = "steps";
/// Like [`STEPS`], and then waits for the signal [`RESUME`].
pub const WAITERS: &str = "waiters";
pub const RESUME: &str = "resume";
/// Sleeps for the duration in its input.
pub const SLEEPERS: &str = "sleepers";
/// Takes slow steps until the time in its input. Returns the first [`Tick`] after each change of process.
pub const TICKERS: &str = "tickers";

/// Where and when a step began.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Tick {
    pub process: u32,
    pub time: SystemTime,
}

/// Their runs are strict, so all guards apply.
pub fn app() -> App {
    App::new()
        .workflow(Flow::named(STEPS), async |wf: Workflow, count| steps(&wf, count).await)
        .workflow(Flow::named(WAITERS), waiter)
        .workflow(Flow::named(SLEEPERS), sleeper)
        .workflow(Flow::named(TICKERS), ticker)
}

async fn steps(wf: &Workflow, count: u32) -> Result<(), Failure> {
    for _ in 0..count {
        wf.step("empty", |_| async { Ok(()) }).await?;
    }
    Ok(())
}

async fn waiter(wf: Workflow, count: u32) -> Result<(), Failure> {
    steps(&wf, count).await?;
    wf.signal(RESUME).await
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
        let tick = tick.await?;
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
