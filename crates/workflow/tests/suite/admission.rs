//! Paused runs and renamed queues hold up no other run, and the limits still hold.

use std::sync::Arc;

use sim::SECOND;
use workflow::names::Queue;
use workflow::{Failure, Limits, Retry, Status, Workflow};

use super::builds::{Build, Site, on_build};
use super::flows::*;
use super::versions::from_version;

const OLD: Queue = Queue::named("old");
const NEW: Queue = Queue::named("new");

// The inputs of `job`. A parent and a grandparent start a child with the input before their own.
const WORKS: u64 = 0;
const PAUSES: u64 = 1;
const PARENT: u64 = 2;
const GRANDPARENT: u64 = 3;
const PAUSES_BESIDE_CHILD: u64 = 4;
const TWO_CHILDREN: u64 = 5;

/// It takes ten seconds.
async fn work(wf: &Workflow, ran: &Ran, name: &str, queue: Option<Queue>) -> Outcome {
    let step = wf.step(name, async |_| {
        let _running = ran.during(&format!("work {name}"));
        pass(10).await;
        Ok(String::new())
    });
    match queue {
        Some(queue) => step.queue(queue).await,
        None => step.await,
    }
}

async fn pause_until_fixed(wf: &Workflow, ran: &Ran) -> Result<(), Failure> {
    let check = wf.step("check", async |_| if ran.count("fixed") > 0 { Ok(()) } else { Err("down".into()) });
    check.retry(Retry::default().pause_after(1)).await
}

async fn job(wf: Workflow, Outside { ran, flows, .. }: Outside, case: u64) -> Outcome {
    match case {
        WORKS => {}
        PAUSES => {
            let saga = wf.saga();
            let body = async {
                saga.undo(async { work(&wf, &ran, "undo", None).await.map(drop) });
                pause_until_fixed(&wf, &ran).await
            };
            saga.run(body).await?;
        }
        PAUSES_BESIDE_CHILD => {
            let pause = async {
                wf.sleep("breath", SECOND).await?;
                pause_until_fixed(&wf, &ran).await
            };
            tokio::try_join!(wf.child("child", &flows, &WORKS), pause)?;
        }
        TWO_CHILDREN => _ = tokio::try_join!(wf.child("a", &flows, &WORKS), wf.child("b", &flows, &PAUSES))?,
        _ => _ = wf.child("child", &flows, &(case - 1)).await?,
    }
    work(&wf, &ran, "last", None).await
}

fn one_at_a_time(queue: Queue, build: Build) -> Build {
    Arc::new(move |app| {
        queue.declare(&app.member, Limits::new().concurrency(1))?;
        build(app)
    })
}

fn jobs(ran: &Ran) -> Build {
    one_at_a_time(OLD, declared(ran, job, |kind| kind.queue(OLD)))
}

fn steps(ran: &Ran, queue: Option<Queue>) -> Build {
    declared(
        ran,
        move |wf, outside: Outside, _| async move { work(&wf, &outside.ran, "ask", queue).await },
        defaults,
    )
}

fn on_nodes<F: Future<Output = sim::Result> + Send + 'static>(
    count: usize,
    build: fn(&Ran) -> Build,
    test: impl Fn(Site, Ran) -> F + Copy + Send + Sync + 'static,
) {
    let ran = Ran::default();
    on_build(count, build(&ran), move |site| test(site, ran.cleared()));
}

async fn assert_empty(site: &Site, queue: Queue) {
    let queue = site.with(async move |store| store.get(queue).describe().await).await.unwrap();
    assert_eq!((queue.running, queue.waiting), (0, 0));
}

#[tier::slow]
#[test]
fn others_pass_a_paused_run_which_then_waits_for_a_permit() {
    for case in [PAUSES, PARENT, GRANDPARENT, PAUSES_BESIDE_CHILD, TWO_CHILDREN] {
        on_nodes(1, jobs, move |site, ran| async move {
            site.begin("paused", case).await;
            site.begin("first", WORKS).await;
            assert_eq!(site.after(25, "first").await.status, Status::Completed, "{case}");
            site.begin("second", WORKS).await;
            site.world.run_for(SECOND).await;
            ran.note("fixed");
            site.with(async |store| run(&store, &listed(&store, Status::Paused).await[0]).retry().await)
                .await?;
            assert_eq!(site.after(45, "paused").await.status, Status::Completed, "{case}");
            assert_eq!(ran.most_at_once("work"), 1, "{case}");
            assert_empty(&site, OLD).await;
            Ok(())
        });
    }
}

#[test]
fn a_paused_run_that_is_cancelled_compensates_within_the_limit() {
    for (case, is_retried) in [(PAUSES, false), (PAUSES, true), (GRANDPARENT, false)] {
        on_nodes(1, jobs, move |site, ran| async move {
            site.begin("paused", case).await;
            site.begin("other", WORKS).await;
            assert_eq!(site.after(2, "other").await.status, Status::Running);
            if is_retried {
                site.with(async |store| run(&store, "paused").retry().await).await?;
            }
            site.cancel("paused").await;
            assert_eq!(site.after(25, "paused").await.status, Status::Cancelled);
            assert_eq!((ran.count("+work undo"), ran.most_at_once("work")), (1, 1));
            assert_empty(&site, OLD).await;
            Ok(())
        });
    }
}

#[tier::slow]
#[test]
fn a_run_that_was_paused_at_version_3_yields_its_permit() {
    // `paused` is paused with the only permit, and `other` waits for it.
    from_version((3, "paused-with-permit"), jobs, async move |site, _| {
        assert_eq!(site.after(620, "other").await.status, Status::Completed);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_waiters_of_a_renamed_or_removed_queue_follow_the_new_build() {
    type Program = fn(&Ran) -> Build;
    let old_steps: Program = |ran| one_at_a_time(OLD, steps(ran, Some(OLD)));
    let cases: [(Program, Program, Status, i32); 6] = [
        (old_steps, |ran| one_at_a_time(NEW, steps(ran, Some(NEW))), Status::Completed, 1),
        (old_steps, |ran| steps(ran, None), Status::Completed, 3),
        (old_steps, |ran| steps(ran, Some(OLD)), Status::Paused, 0),
        (jobs, |ran| one_at_a_time(NEW, declared(ran, job, |kind| kind.queue(NEW))), Status::Completed, 1),
        (jobs, |ran| declared(ran, job, defaults), Status::Completed, 3),
        (jobs, |ran| declared(ran, job, |kind| kind.queue(OLD)), Status::Paused, 0),
    ];
    for (old, new, status, at_once) in cases {
        on_nodes(1, old, move |site, ran| async move {
            site.with(async |store| store.get(OLD).pause().await).await?;
            for key in ["a", "b", "c"] {
                site.begin(key, WORKS).await;
            }
            site.world.run_for(10 * SECOND).await;
            site.switch_to(new(&ran)).await;
            site.world.run_for(45 * SECOND).await;
            assert_eq!(site.with(async move |store| listed(&store, status).await).await.len(), 3);
            assert_eq!(ran.most_at_once("work"), at_once);
            assert!(!site.problems().await.contains("workflow-queue"));

            // A rollback finds the queue as the operator has left it.
            site.switch_to(old(&ran)).await;
            assert!(site.with(async |store| store.get(OLD).describe().await).await?.is_paused);
            site.with(async |store| store.get(OLD).resume().await).await?;
            site.world.run_for(40 * SECOND).await;
            assert_eq!(site.with(async |store| listed(&store, Status::Completed).await).await.len(), 3);
            assert_empty(&site, OLD).await;
            Ok(())
        });
    }
}

#[tier::slow]
#[test]
fn a_rolling_deploy_that_renames_a_queue_strands_no_step() {
    let old = |ran: &Ran| one_at_a_time(OLD, steps(ran, Some(OLD)));
    on_nodes(3, old, async |site, ran| {
        for key in ["a", "b", "c", "d", "e", "f"] {
            site.begin(key, WORKS).await;
        }
        site.prepare(one_at_a_time(NEW, steps(&ran, Some(NEW))), |same| same);
        for node in site.names() {
            site.world.shutdown(&node).await;
            site.world.restart(&node);
            site.world.run_for(5 * SECOND).await;
        }
        site.world.run_for(75 * SECOND).await;
        assert_eq!(site.with(async |store| listed(&store, Status::Completed).await).await.len(), 6);
        for node in site.names() {
            assert_eq!(site.problems_of(&node).await, "");
        }
        Ok(())
    });
}

#[test]
fn a_retry_finds_a_child_that_has_vanished() {
    on_strict(job, defaults, async |site, _| {
        site.begin("parent", PARENT).await;
        site.world.run_for(2 * SECOND).await;
        site.with(async |store| {
            // As after a forced recovery.
            let child = listed(&store, Status::Paused).await.remove(0);
            store.kind::<()>("workflow:flows").key(child).delete().await?;
            run(&store, "parent").retry().await
        })
        .await?;
        assert_eq!(site.after(2, "parent").await.status, Status::Failed);
        Ok(())
    });
}
