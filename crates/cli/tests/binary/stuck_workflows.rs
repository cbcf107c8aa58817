//! `doctor` names a queue, a schedule or an index that is stuck, and the command that it prints frees it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::workflow::names::{View, ViewIndex};
use clusterluck::workflow::{Overlap, Retry, Status};

use crate::support::{Place, eventually};

const PAUSED: Queue = Queue::named("paused");
const CLOSED: Queue = Queue::named("closed");
const TENANTS: Queue = Queue::named("tenants");
const ANSWERS: Flow<usize, ()> = Flow::named("answers");
const PURGES: Flow<(), ()> = Flow::named("purges");
const SCANS: Flow<u32, ()> = Flow::named("scans");
const PAGES: View<u32> = SCANS.view();
/// A run may have 64 values.
const BY_PAGE: ViewIndex<u32, u32> =
    PAGES.index("by_page", |pages, _| (0..*pages).filter(|_| IS_DEPLOYED.load(Ordering::SeqCst)).collect());
/// Stands for a deploy that changes the index after a view was accepted.
static IS_DEPLOYED: AtomicBool = AtomicBool::new(false);
const DAY: Duration = Duration::from_secs(86_400);

async fn answer(wf: Workflow, queue: usize) -> Result<(), Failure> {
    wf.step("ask", async |_| Ok(())).queue([PAUSED, CLOSED, TENANTS][queue]).tenant("acme").await
}

async fn purge(wf: Workflow, (): ()) -> Result<(), Failure> {
    wf.step("delete", async |_| Err(Failure::new("down"))).retry(Retry::default().pause_after(1)).await
}

async fn scan(wf: Workflow, pages: u32) -> Result<(), Failure> {
    wf.set_view(PAGES, &pages);
    IS_DEPLOYED.store(true, Ordering::SeqCst);
    Ok(())
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_doctor_free_stuck_queues_schedules_and_indexes() {
    let place = Place::new();
    let purges =
        workflow::Kind::new(purge).schedule("nightly", durable::Schedule::every(DAY), &(), Overlap::Skip);
    let app = App::new()
        .queue(PAUSED, Limits::new())
        .queue(CLOSED, Limits::new().concurrency(0))
        .queue(TENANTS, Limits::new().per_tenant(0))
        .workflow(ANSWERS, answer)
        .workflow_with(SCANS, workflow::Kind::new(scan).initial_view(PAGES, |_, _| 0))
        .view_index(BY_PAGE)
        .workflow_with(PURGES, purges);
    let builder =
        Cluster::builder("agents").cookie_file(place.cookie()).data_dir(place.path().join("agents"));
    let program = app.shards(2).settings(|settings| settings.copies(1)).start(builder).await.unwrap();
    let node = place.node("entry", &["--weight", "0", "--meet", &program.address().to_string()]).await;

    let nightly = program.get(PURGES).key("nightly");
    eventually("the schedule starts a run", async || nightly.run_now().await.is_ok()).await;
    program.get(PAUSED).pause().await.unwrap();
    for (nth, queue) in [PAUSED, CLOSED, TENANTS].into_iter().enumerate() {
        program.get(ANSWERS).key(queue.name()).start(&nth).await.unwrap();
        eventually("the step waits", async || program.get(queue).describe().await.unwrap().waiting == 1)
            .await;
    }
    eventually("the run is paused", async || {
        program.get(PURGES).list(Status::Paused).take(1).await.is_ok_and(|runs| runs.len() == 1)
    })
    .await;

    for (key, pages) in [("book", 100), ("leaflet", 1)] {
        program.get(SCANS).key(key).execute(&pages).await.unwrap();
    }
    eventually("the index lacks the book", async || {
        matches!(program.get(BY_PAGE).take(9).await, Err(workflow::Error::Unreadable { .. }))
    })
    .await;

    let report = node.run(&["doctor", "--timeout", "60s"]).await.document();
    let findings = report["data"]["findings"].as_array().unwrap();
    for (code, says) in [
        ("queue-stuck", "`paused`"),
        ("queue-stuck", "`closed`"),
        ("queue-stuck", "`tenants`"),
        ("schedule-stuck", "nightly"),
        ("workflow-unindexed", r#""book", so the queries of its index `by_page` fail"#),
    ] {
        let finding =
            findings.iter().find(|one| one["code"] == code && one["says"].as_str().unwrap().contains(says));
        let advice = finding.unwrap_or_else(|| panic!("no {code} for {says} in {report}"))["advice"].as_str();
        let (_, command) = advice.unwrap().trim_end_matches('`').rsplit_once("`clusterluck ").unwrap();
        node.data(&Vec::from_iter(command.split(' ').chain(["--timeout", "60s"]))).await;
    }
    eventually("all runs complete", async || {
        program.get(ANSWERS).list(Status::Completed).take(3).await.is_ok_and(|runs| runs.len() == 3)
    })
    .await;
    eventually("the schedule starts another run", async || nightly.run_now().await.unwrap()).await;
    eventually("the index answers", async || {
        program.get(BY_PAGE).take(9).await.is_ok_and(|runs| runs.len() == 1)
    })
    .await;
    let report = node.run(&["doctor", "--timeout", "60s"]).await.document();
    assert!(!report["data"]["findings"].to_string().contains("workflow-unindexed"), "{report}");
}
