//! The parts from which a net is built.

use std::sync::Arc;
use std::time::Duration;

use netcore::host::{Panics, Tasks};
use netcore::{ByteStream, Call, CallError, Stage, StreamError};

#[tokio::test(start_paused = true)]
async fn a_call_times_out_at_the_stage_that_its_net_reports() {
    let (_sender, call) = Call::channel(Duration::from_secs(1), || Stage::Queued);
    assert_eq!(call.await, Err(CallError::Timeout { stage: Stage::Queued }));
}

#[tokio::test(start_paused = true)]
async fn a_stream_fails_with_the_error_that_its_net_reports() {
    let (of_net, mut of_caller) = ByteStream::pair();
    of_net.abort_with(StreamError::LinkDown);
    assert_eq!(of_caller.read_chunk().await, Err(StreamError::LinkDown));
}

#[tokio::test(start_paused = true)]
async fn ended_tasks_hold_nothing() {
    let tasks = Tasks::new("a test", Panics::default());
    tasks.wait().await;
    let held = Arc::new(());
    for tasks in [tasks.clone(), tasks.child()] {
        let held = Arc::clone(&held);
        tasks.spawn(async move {
            let _held = held;
            std::future::pending::<()>().await;
        });
    }
    assert!(tokio::time::timeout(Duration::from_secs(1), tasks.wait()).await.is_err());
    tasks.end().await;
    assert_eq!(Arc::strong_count(&held), 1);
}
