//! Schedules and limits follow the builds that are running.

use std::sync::Arc;

use durable::Schedule;
use sim::SECOND;
use workflow::names::Queue;
use workflow::{Limits, Overlap, Warning, Workflow};

use super::builds::{Build, Site, on_build};
use super::flows::*;

type Settings = fn(Flow) -> Flow;

const STABLE: Settings = |kind| kind.schedule("purge", Schedule::every(5 * SECOND), &90, Overlap::Skip);
const TYPO: Settings = |kind| kind.schedule("purge", Schedule::every(5 * SECOND), &9, Overlap::Skip);
const RARE: Settings = |kind| kind.schedule("purge", Schedule::every(5_000 * SECOND), &90, Overlap::Allow);

async fn purge(wf: Workflow, Outside { ran, .. }: Outside, days: u64) -> Outcome {
    ran.step(&wf, &days.to_string()).await
}

fn on_three<F: Future<Output = sim::Result> + Send + 'static>(
    settings: Settings,
    test: impl Fn(Site, Ran) -> F + Copy + Send + Sync + 'static,
) {
    let ran = Ran::default();
    on_build(3, declared(&ran, purge, settings), move |site| test(site, ran.cleared()));
}

async fn deploy(site: &Site, node: &str, build: Build) {
    site.world.run_for(3 * SECOND).await;
    site.prepare(build, |same| same);
    site.world.shutdown(node).await;
    site.world.restart(node);
}

/// The inputs of the runs of ten seconds, after the members have settled.
async fn inputs(site: &Site, ran: &Ran) -> Vec<String> {
    site.world.run_for(12 * SECOND).await;
    // Begin between two runs. Otherwise the latency of a run at each end would decide whether both count.
    let earlier = ran.all().len();
    for _ in 0..6 {
        if ran.all().len() == earlier {
            site.world.run_for(SECOND).await;
        }
    }
    site.world.run_for(SECOND).await;
    ran.cleared();
    site.world.run_for(10 * SECOND).await;
    ran.all()
}

#[tier::slow]
#[test]
fn a_canary_is_reported_and_leaves_nothing_behind() {
    for canary in [TYPO, RARE, defaults] {
        on_three(STABLE, move |site, ran| async move {
            deploy(&site, "n3", declared(&ran, purge, canary)).await;
            assert_eq!(inputs(&site, &ran).await, ["90", "90"]);
            assert_warned(&site.after(0, "purge").await, "`@every 5s` with `skip` on n1, n2; ");
            site.world.crash("n3");
            assert_eq!(inputs(&site, &ran).await, ["90", "90"]);
            let summary = site.after(0, "purge").await;
            assert_eq!((summary.warning, summary.timetable.unwrap().overlap), (None, Overlap::Skip));
            Ok(())
        });
    }
}

#[tier::slow]
#[test]
fn a_canary_adds_no_schedule_and_takes_over_none_that_a_program_has_set() {
    for is_set in [true, false] {
        on_three(defaults, move |site, ran| async move {
            if is_set {
                let times = Schedule::every(5 * SECOND);
                site.with(async move |store| run(&store, "purge").start_on(&times, &90).await).await?;
            }
            deploy(&site, "n3", declared(&ran, purge, TYPO)).await;
            assert_eq!(inputs(&site, &ran).await, vec!["90"; if is_set { 2 } else { 0 }]);
            assert_eq!(site.with(async |store| run(&store, "purge").describe().await).await.is_ok(), is_set);
            Ok(())
        });
    }
}

#[tier::slow]
#[test]
fn a_schedule_changes_with_the_majority_of_a_rolling_deploy_and_of_its_rollback() {
    for (old, before) in [(STABLE, &["90", "90"][..]), (RARE, &[]), (defaults, &[])] {
        on_three(old, move |site, ran| async move {
            for (node, settings, expected) in
                [("n3", TYPO, before), ("n2", TYPO, &["9", "9"]), ("n3", old, before)]
            {
                deploy(&site, node, declared(&ran, purge, settings)).await;
                assert_eq!(inputs(&site, &ran).await, expected, "{node}");
            }
            assert_warned(&site.after(0, "purge").await, Warning::DISAGREEMENT);
            Ok(())
        });
    }
}

#[test]
fn the_limits_of_a_canary_are_reported_and_leave_with_it() {
    const MODEL: Queue = Queue::named("model");
    fn limited(permits: u32) -> Build {
        Arc::new(move |app| Ok(MODEL.declare(&app.member, Limits::new().concurrency(permits))?))
    }
    on_build(3, limited(2), async |site| {
        let differing =
            || site.with(async |store| workflow::disagreements(&store, "workflow-queue:model").await);
        deploy(&site, "n3", limited(20)).await;
        site.world.run_for(5 * SECOND).await;
        assert_eq!(differing().await[0].1, "2 at once on n1, n2; 20 at once on n3");
        site.world.crash("n3");
        site.world.run_for(10 * SECOND).await;
        assert_eq!(differing().await, []);
        let queue = site.with(async |store| store.get(MODEL).describe().await).await?;
        assert_eq!(queue.limits.concurrency, Some(2));
        Ok(())
    });
}
