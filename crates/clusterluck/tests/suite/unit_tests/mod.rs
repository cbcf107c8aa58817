//! `App::test`: its start, its isolation, and how it reports a result that cannot come.

mod handlers;
mod mocks;
mod starts;
mod time;

use std::sync::Barrier;
use std::time::{Duration, SystemTime};

use clusterluck::app::prelude::*;
use clusterluck::app::{Test, TestError};
use clusterluck::sim::SECOND;
use clusterluck::workflow::Retry;
use clusterluck::workflow::names::Task;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

const FLOW: Flow<(), u64> = Flow::named("flow");
const ENCODE: Task<u64, u64> = Task::named("encode");
const APPROVAL: Signal<u64> = Signal::named("approval");

async fn charge(wf: Workflow, (): ()) -> Result<u64, Failure> {
    wf.step("charge", async |_| Ok(1)).retry(Retry::default().pause_after(3)).await
}

async fn encode(wf: Workflow, (): ()) -> Result<u64, Failure> {
    wf.task("encode", ENCODE, &1).timeout(HOUR).await
}

async fn review(wf: Workflow, (): ()) -> Result<u64, Failure> {
    match wf.timeout("deadline", 72 * HOUR, wf.receive(APPROVAL)).await {
        Err(failure) if failure.is_timeout() => Ok(0),
        approval => approval,
    }
}

async fn execute(test: &Test) -> u64 {
    test.get(FLOW).key("a").execute(&()).await.unwrap()
}

#[track_caller]
fn assert_soon_after(time: SystemTime, expected: SystemTime) {
    let late = time.duration_since(expected).expect("it is not early");
    assert!(late < SECOND, "it is {late:?} late");
}

#[tokio::test]
#[should_panic = "It waits for the signal `approval`; the timer `deadline`, which is due in"]
async fn a_result_that_needs_a_signal_or_a_skip_fails_the_test() {
    execute(&App::new().workflow(FLOW, review).test().start().await.unwrap()).await;
}

#[tokio::test]
#[should_panic = "the task `encode`: mock it, or add a worker"]
async fn a_result_that_needs_a_worker_fails_the_test() {
    let app = App::new().workflow(FLOW, encode).task(ENCODE, Limits::new());
    execute(&app.test().start().await.unwrap()).await;
}

#[tokio::test]
#[should_panic = "the run `a` of `flow` is paused: `charge` has failed 3 times: down"]
async fn the_result_of_a_paused_run_fails_the_test() {
    let down = Err::<u64, _>(Failure::new("down"));
    let test = App::new().workflow(FLOW, charge).test().mock_step(FLOW, "charge", down);
    execute(&test.start().await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_multi_thread_runtime_is_rejected() {
    assert!(matches!(App::new().test().start().await, Err(TestError::MultiThreadRuntime)));
}

#[tokio::test(start_paused = true)]
async fn one_thread_runs_one_test_after_another() {
    for cents in [5_u64, 6] {
        let test = App::new().workflow(FLOW, charge).test().mock_step(FLOW, "charge", Ok(cents));
        let test = test.start().await.unwrap();
        assert!(matches!(App::new().test().start().await, Err(TestError::AlreadyRunning)));
        assert_eq!(execute(&test).await, cents);
    }
    assert!(!clusterluck::host::has_simulated_clock());
}

#[test]
fn parallel_tests_share_no_clock_no_data_and_no_mock() {
    #[tokio::main(flavor = "current_thread")]
    async fn skip_hours(hours: u32, both: &Barrier) {
        let test = App::new().workflow(FLOW, charge).test().mock_step(FLOW, "charge", Ok(u64::from(hours)));
        let started = test.start().await;
        both.wait();
        let test = started.unwrap();
        let before = test.now();
        test.skip(hours * HOUR).await;
        assert_eq!(execute(&test).await, u64::from(hours));
        assert_soon_after(test.now(), before + hours * HOUR);
    }

    let both = Barrier::new(2);
    std::thread::scope(|scope| {
        scope.spawn(|| skip_hours(2, &both));
        scope.spawn(|| skip_hours(50, &both));
    });
}

#[tokio::test]
async fn the_founder_and_the_archive_of_production_are_ignored() {
    let objects = durable::MemoryObjects::default();
    let app = App::new().workflow(FLOW, charge).founder("birch").archive(objects.archive());
    let test = app.test().start().await.unwrap();
    assert_eq!(execute(&test).await, 1);
    test.skip(HOUR).await;
    assert!(objects.with(|objects| objects.is_empty()));
}
