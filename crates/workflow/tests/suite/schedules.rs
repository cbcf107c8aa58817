//! Schedules, as an operator runs them.

use durable::Schedule;
use sim::SECOND;
use workflow::{Action, Error, Filter, Overlap, Resume, Status, Timetable, Workflow};

use super::builds::{Site, shards};
use super::flows::*;
use super::one_seed::in_a_world;

async fn purge(wf: Workflow, Outside { ran, .. }: Outside, seconds: u64) -> Outcome {
    let step = wf.step("purge", async |_| {
        let _running = ran.during("purge");
        pass(seconds as u32).await;
        Ok(String::new())
    });
    step.await
}

fn nightly(kind: Flow) -> Flow {
    kind.schedule("purge", Schedule::every(10 * SECOND), &0, Overlap::Skip)
}

impl Site {
    async fn timetable(&self, seconds: u32) -> Timetable {
        self.after(seconds, "purge").await.timetable.unwrap()
    }
}

/// A letter for each time at which it was due.
fn past(timetable: &Timetable) -> String {
    let letter = |run: &workflow::PastRun| match (&run.key, run.status) {
        (None, _) => '-',
        (_, None) => '…',
        (_, Some(Status::Completed)) => 'o',
        (_, Some(_)) => 'x',
    };
    timetable.past.iter().map(letter).collect()
}

#[tier::slow]
#[test]
fn each_policy_for_overlap_decides_which_runs_start() {
    for (overlap, expected, at_once) in [
        (Overlap::Allow, "ooo………", 3),
        (Overlap::Skip, "o--…--", 1),
        (Overlap::Wait, "o-o-…", 1),
        (Overlap::Replace, "xxxxx…", 1),
    ] {
        on_strict(purge, defaults, move |site, ran| async move {
            site.with(async |store| run(&store, "purge").start_on(&Schedule::every(10 * SECOND), &24).await)
                .await?;
            site.with(async move |store| run(&store, "purge").set_overlap(overlap).await).await?;
            let timetable = site.timetable(62).await;
            assert_eq!((&*past(&timetable), ran.most_at_once("purge")), (expected, at_once));
            assert_eq!(timetable.schedule.unwrap().to_string(), "@every 10s");
            Ok(())
        });
    }
}

#[test]
fn a_pause_outlasts_restarts_and_a_run_can_be_started_by_hand() {
    on_strict(purge, nightly, async |site, ran| {
        let timetable = site.timetable(25).await;
        assert_eq!(past(&timetable), "oo");
        assert_eq!(timetable.next_ms, Some(timetable.past[1].due_ms + 10_000));
        // A cancellation only pauses a declared schedule.
        assert!(site.cancel("purge").await);
        assert!(!site.with(async |store| run(&store, "purge").pause().await).await?);
        site.restart().await;
        assert!(site.timetable(60).await.is_paused && ran.count("+purge") == 2);
        assert!(site.with(async |store| run(&store, "purge").run_now().await).await?);
        assert_eq!(past(&site.timetable(20).await), "ooo");
        assert!(site.with(async |store| run(&store, "purge").resume().await).await?.is_changed);
        assert_eq!(past(&site.timetable(10).await), "oooo");

        site.switch_to(declared(&ran, purge, defaults)).await;
        let started = ran.count("+purge");
        assert_warned(&site.after(30, "purge").await, "this build does not declare it");
        assert_eq!(ran.count("+purge"), started);
        site.begin("run", 50).await;
        let paused = site.with(async |store| run(&store, "run").pause().await).await;
        assert!(matches!(paused, Err(Error::Invalid { .. })), "{paused:?}");
        Ok(())
    });
}

#[test]
fn a_pause_outlasts_a_program_that_sets_its_schedule_at_each_start() {
    with_flows(purge, defaults, async |store, ran| {
        let (run, schedule) = (run(&store, "purge"), Schedule::cron("* * * * *", "UTC")?);
        run.start_on(&schedule, &0).await?;
        run.pause().await?;
        run.start_on(&schedule, &0).await?;
        pass(200).await;
        assert_eq!(ran.all(), [""; 0]);
        let shown = run.describe().await?.timetable.unwrap().schedule.unwrap().to_string();
        assert_eq!((&*shown, Schedule::cron(&shown, "UTC")?), ("CRON_TZ=UTC * * * * *", schedule));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_schedule_is_declared_when_a_cold_start_finds_its_quorum() {
    in_a_world(|world| async move {
        let ran = Ran::default();
        let site = Site::start(&world, 3, (declared(&ran, purge, defaults), shards(2)), None).await?;
        world.run_for(10 * SECOND).await;
        site.prepare(declared(&ran, purge, nightly), |same| same);
        world.members().iter().for_each(|node| world.crash(node));
        world.restart("n1");
        world.run_for(100 * SECOND).await;
        site.prepare(declared(&ran, purge, defaults), |same| same);
        world.restart("n2");
        assert!(site.timetable(70).await.is_declared);
        Ok(())
    });
}

#[test]
fn a_filter_for_old_runs_spares_a_schedule_and_a_resumed_run_counts_as_overlap() {
    on_strict(purge, defaults, async |site, ran| {
        site.with(async |store| {
            run(&store, "purge").start_on(&Schedule::every(10 * SECOND), &24).await?;
            run(&store, "purge").set_overlap(Overlap::Skip).await
        })
        .await?;
        let first = site.timetable(11).await.past[0].key.clone().unwrap();
        site.with(async move |store| {
            run(&store, &first).terminate().await?;
            run(&store, &first).resume().await
        })
        .await?;
        assert_eq!((&*past(&site.timetable(21).await), ran.most_at_once("purge")), ("…--", 1));
        site.with(async |store| {
            run(&store, "purge").pause().await?;
            let resume = Action::Resume(Resume::new());
            assert_eq!(
                flows(&store).matching(Filter::new().prefix("purge")).apply(&resume).await?.changed,
                0
            );
            let old = Filter::new().since(std::time::UNIX_EPOCH + SECOND);
            assert_eq!(flows(&store).matching(old).apply(&Action::Delete).await?.changed, 1);
            Ok::<_, Error>(())
        })
        .await?;
        assert!(site.timetable(1).await.is_paused);
        Ok(())
    });
}
