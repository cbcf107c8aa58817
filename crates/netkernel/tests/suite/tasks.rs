//! What follows from a panic in a task.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use netkernel::host::{Panics, Tasks};
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn a_panic_fails_the_node_unless_something_recovers_from_it() {
    let panics = Panics::default();
    let tasks = Tasks::new("a layer", panics.clone());
    let outer = tasks.supervised();
    let inner = outer.supervised();
    outer.spawn_request(async { panic!("in a request") });
    inner.child().spawn(async { panic!("under a supervisor") });
    timeout(HOUR, inner.panicked()).await.unwrap();
    assert!(timeout(HOUR / 2, outer.panicked()).await.is_err());
    assert_eq!((panics.failure(), panics.survived()), (None, vec![("a layer", 2)]));

    tasks.child().spawn(async { panic!("in a vital task") });
    sleep(HOUR).await;
    assert_eq!((panics.failure(), panics.survived()), (Some("a layer"), Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn restarted_work_pauses_after_each_panic() {
    let attempts = AtomicU32::new(0);
    let began = Instant::now();
    Panics::default()
        .restart("work", || async { assert!(attempts.fetch_add(1, Ordering::Relaxed) >= 3) })
        .await;
    assert_eq!(began.elapsed().as_secs(), 3);
}

const HOUR: Duration = Duration::from_secs(3_600);
