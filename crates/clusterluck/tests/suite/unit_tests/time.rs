//! Skipped time.

use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use clusterluck::app::prelude::*;
use clusterluck::durable::Schedule;
use clusterluck::host;
use clusterluck::sim::SECOND;
use clusterluck::workflow::{Overlap, Status};

use super::{APPROVAL, FLOW, HOUR, MINUTE, assert_soon_after, charge, execute, review};

const BELLS: Server<Bell> = Server::named("bells");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Bell {
    rung: Vec<SystemTime>,
}

#[clusterluck::server]
impl Bell {
    async fn ring_in(&mut self, hours: u32, cx: &mut Cx<Self>) {
        cx.remind(&hours.to_string(), hours * HOUR, BellRing { seconds: 2 });
    }

    /// A jump of the clock during its sleep would roll the turn back.
    #[cast]
    async fn ring(&mut self, seconds: u32, cx: &mut Cx<Self>) {
        self.rung.push(cx.now());
        tokio::time::sleep(seconds * SECOND).await;
    }

    async fn times(&self) -> Vec<SystemTime> {
        self.rung.clone()
    }
}

#[track_caller]
fn assert_hours_after(times: &[SystemTime], start: SystemTime, hours: &[u32]) {
    assert_eq!(times.len(), hours.len(), "{times:?}");
    for (time, hours) in times.iter().zip(hours) {
        assert_soon_after(*time, start + *hours * HOUR);
    }
}

#[tokio::test]
async fn a_deadline_passes_exactly_when_its_time_is_skipped() {
    let test = App::new().workflow(FLOW, review).test().start().await.unwrap();
    let approved = test.get(FLOW).key("approved");
    let ignored = test.get(FLOW).key("ignored");
    approved.start(&()).await.unwrap();
    ignored.start(&()).await.unwrap();

    test.skip(72 * HOUR - MINUTE).await;
    approved.send(APPROVAL, &7).await.unwrap();
    assert_eq!(ignored.describe().await.unwrap().status, Status::Waiting);

    test.skip(MINUTE).await;
    assert_eq!(ignored.describe().await.unwrap().status, Status::Completed);
    assert_eq!(approved.result().await, Ok(7));
    assert_eq!(ignored.result().await, Ok(0));
}

#[tokio::test]
async fn a_result_may_be_awaited_during_a_skip() {
    let test = App::new().workflow(FLOW, review).test().start().await.unwrap();
    let (result, ()) = tokio::join!(execute(&test), test.skip(73 * HOUR));
    assert_eq!(result, 0);
}

#[tokio::test]
async fn skipping_73_hours_simulates_few_heartbeats_even_with_a_queue() {
    const SLOTS: Queue = Queue::named("slots");
    let app = App::new()
        .workflow_with(FLOW, workflow::Kind::new(review).queue(SLOTS))
        .queue(SLOTS, Limits::new().concurrency(1));
    let test = app.test().start().await.unwrap();
    test.get(FLOW).key("a").start(&()).await.unwrap();
    let heartbeats = async {
        for _ in 0..100 {
            tokio::time::sleep(SECOND).await;
        }
    };
    tokio::select! {
        () = heartbeats => panic!("the clock does not jump"),
        () = test.skip(73 * HOUR) => {}
    }
    assert_eq!(test.get(FLOW).key("a").result().await, Ok(0));
}

#[tokio::test]
async fn timers_and_reminders_fire_in_order_and_each_sees_its_own_time() {
    async fn ring_often(wf: Workflow, (): ()) -> Result<u64, Failure> {
        for _ in 0..2 {
            wf.sleep("day", 24 * HOUR).await?;
            wf.call("ring", wf.get(BELLS).key("door").ring_in(1)).await?;
        }
        Ok(0)
    }

    let test = App::new().server(BELLS).workflow(FLOW, ring_often).test().start().await.unwrap();
    let start = test.now();
    let bell = test.get(BELLS).key("door");
    for hours in [80, 30, 2] {
        bell.ring_in(hours).await.unwrap();
    }
    test.get(FLOW).key("a").start(&()).await.unwrap();
    test.skip(73 * HOUR).await;
    assert_hours_after(&bell.times().await.unwrap(), start, &[2, 25, 30, 49]);
    assert_soon_after(test.now(), start + 73 * HOUR);
}

#[tokio::test]
async fn each_scheduled_run_and_each_retry_sees_its_own_time() {
    let daily = Schedule::cron("0 9 * * *", "UTC").unwrap();
    let kind = workflow::Kind::new(charge).schedule("daily", daily, &(), Overlap::Allow);
    let times = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&times);
    let test = App::new().workflow_with(FLOW, kind).test().mock_step_with(FLOW, "charge", move |attempt| {
        noted.lock().unwrap().push(host::time_of_day());
        if attempt == 1 { Err(Failure::new("busy").retry_after(HOUR)) } else { Ok(1_u64) }
    });
    let test = test.start().await.unwrap();
    test.skip(48 * HOUR).await;
    let new_year_2030 = SystemTime::UNIX_EPOCH + 1_893_456_000 * SECOND;
    assert_hours_after(&times.lock().unwrap(), new_year_2030, &[9, 10, 33, 34]);
}

#[tokio::test]
async fn idle_keys_and_ended_runs_expire() {
    let app = App::new()
        .server_with(BELLS, durable::Kind::<Bell>::default().delete_after(24 * HOUR))
        .workflow_with(FLOW, workflow::Kind::new(charge).retention(24 * HOUR));
    let test = app.test().start().await.unwrap();
    let used = test.get(BELLS).key("used");
    let idle = test.get(BELLS).key("idle");
    used.ring_in(0).await.unwrap();
    idle.ring_in(0).await.unwrap();
    execute(&test).await;

    test.skip(23 * HOUR).await;
    assert_eq!(used.times().await.unwrap().len(), 1);
    assert_eq!(test.get(FLOW).key("a").result().await, Ok(1));

    test.skip(5 * HOUR).await;
    assert_eq!(used.times().await.unwrap().len(), 1);
    assert!(idle.times().await.unwrap().is_empty());
    assert_eq!(test.get(FLOW).key("a").result().await, Err(workflow::Error::NotFound));
}

async fn seconds_of_a_nap() -> Result<u64, Failure> {
    let began = tokio::time::Instant::now();
    tokio::time::sleep(20 * SECOND).await;
    Ok(began.elapsed().as_secs())
}

#[tokio::test]
async fn the_clock_does_not_jump_during_a_step() {
    async fn nap(wf: Workflow, (): ()) -> Result<u64, Failure> {
        wf.sleep("first", HOUR).await?;
        wf.step("nap", |_| seconds_of_a_nap()).await
    }

    let test = App::new().workflow(FLOW, nap).test().start().await.unwrap();
    let run = test.get(FLOW).key("a");
    run.start(&()).await.unwrap();
    test.skip(2 * HOUR).await;
    assert_eq!(run.describe().await.unwrap().status, Status::Completed);
    assert_eq!(run.result().await, Ok(20));
}

#[cfg(feature = "worker")]
#[tokio::test]
async fn the_clock_does_not_jump_during_the_task_of_a_worker() {
    use super::{ENCODE, encode};

    let worker = clusterluck::worker::Worker::new().task(ENCODE, |_, _| seconds_of_a_nap());
    let app = App::new().workflow(FLOW, encode).task(ENCODE, Limits::new()).worker(worker);
    let test = app.test().start().await.unwrap();
    test.skip(HOUR).await;
    let run = test.get(FLOW).key("a");
    run.start(&()).await.unwrap();
    test.skip(HOUR).await;
    assert_eq!(run.describe().await.unwrap().status, Status::Completed);
    assert_eq!(run.result().await, Ok(20));
}

#[tokio::test]
#[should_panic = "the limit is 100 years"]
async fn an_endless_skip_fails_the_test() {
    App::new().test().start().await.unwrap().skip(std::time::Duration::MAX).await;
}
