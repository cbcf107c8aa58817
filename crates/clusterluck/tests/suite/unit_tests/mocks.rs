//! Mocked steps, and the mistakes that fail a test.

use clusterluck::app::prelude::*;
use clusterluck::app::{TestBuilder, TestError};

use super::{ENCODE, FLOW, charge, encode, execute};

fn charging() -> TestBuilder {
    App::new().workflow(FLOW, charge).test()
}

#[tokio::test]
async fn steps_blocking_steps_and_tasks_are_mocked_and_other_steps_run() {
    async fn all_sorts(wf: Workflow, (): ()) -> Result<u64, Failure> {
        let step = wf.step("step", async |_| Ok(0_u64)).await?;
        let thread = wf.blocking_step("thread", |_| Ok(0_u64)).await?;
        let task = wf.scope("video", wf.task("task", ENCODE, &0)).await?;
        let real = wf.blocking_step("real", |_| Ok(4_000_u64)).await?;
        Ok(step + thread + task + real)
    }

    let app = App::new().workflow(FLOW, all_sorts).task(ENCODE, Limits::new());
    let test = app.test().mock_step(FLOW, "step", Ok(1_u64)).mock_step(FLOW, "thread", Ok(20_u64)).mock_step(
        FLOW,
        "task",
        Ok(300_u64),
    );
    assert_eq!(execute(&test.start().await.unwrap()).await, 4_321);
}

#[tokio::test]
async fn a_full_name_takes_precedence_in_its_scope() {
    const ALBUMS: Flow<(), Vec<u64>> = Flow::named("albums");
    async fn album(wf: Workflow, (): ()) -> Result<Vec<u64>, Failure> {
        wf.map("photos", 0..3_u8, 3, |_| wf.step("resize", async |_| Ok(0_u64))).await
    }

    let test = App::new().workflow(ALBUMS, album).test();
    let test = test.mock_step(ALBUMS, "resize", Ok(1_u64)).mock_step(ALBUMS, "photos[1]/resize", Ok(2_u64));
    let test = test.start().await.unwrap();
    assert_eq!(test.get(ALBUMS).key("a").execute(&()).await.unwrap(), [1, 2, 1]);
}

#[tokio::test]
async fn a_mocked_failure_fails_only_its_own_workflow() {
    const OTHER: Flow<(), u64> = Flow::named("other");
    let declined = Err::<u64, _>(Failure::permanent("declined"));
    let app = App::new().workflow(FLOW, charge).workflow(OTHER, charge);
    let test = app.test().mock_step(OTHER, "charge", declined).start().await.unwrap();
    let error = test.get(OTHER).key("a").execute(&()).await.unwrap_err();
    assert!(matches!(&error, workflow::Error::Failed(failure) if failure.message() == "declined"), "{error}");
    assert_eq!(execute(&test).await, 1);
}

#[tokio::test]
async fn a_mocked_task_is_retried() {
    let app = App::new().workflow(FLOW, encode).task(ENCODE, Limits::new());
    let test = app.test().mock_step_with(FLOW, "encode", |attempt| match attempt {
        1 | 2 => Err(Failure::new("down")),
        _ => Ok(u64::from(attempt)),
    });
    assert_eq!(execute(&test.start().await.unwrap()).await, 3);
}

#[tokio::test]
#[should_panic = "the mock of `pay` in `flow` was never used: that workflow has begun `charge`"]
async fn an_unused_mock_fails_the_test() {
    execute(&charging().mock_step(FLOW, "pay", Ok(5_u64)).start().await.unwrap()).await;
}

#[tokio::test]
#[should_panic = "the mock of `charge` in `flow` returns `i32`, but the step returns `u64`"]
async fn a_mock_of_another_type_fails_the_test() {
    execute(&charging().mock_step(FLOW, "charge", Ok(5_i32)).start().await.unwrap()).await;
}

#[tokio::test]
#[should_panic = "replaces the task `encode`, which the app does not declare"]
async fn a_mock_does_not_hide_an_undeclared_task() {
    let test = App::new().workflow(FLOW, encode).test().mock_step(FLOW, "encode", Ok(5_u64));
    let test = test.start().await.unwrap();
    test.get(FLOW).key("a").start(&()).await.unwrap();
    test.skip(std::time::Duration::ZERO).await;
}

#[tokio::test]
async fn a_repeated_mock_or_an_undeclared_workflow_fails_the_start() {
    for (test, problem) in [
        (App::new().test(), "belongs to a workflow that the app does not declare"),
        (charging().mock_step(FLOW, "charge", Ok(4_u64)), "is set twice"),
    ] {
        let error = test.mock_step(FLOW, "charge", Ok(5_u64)).start().await.unwrap_err();
        assert!(matches!(error, TestError::Mock { .. }));
        assert_eq!(error.to_string(), format!("the mock of `charge` in `flow` {problem}"));
    }
}
