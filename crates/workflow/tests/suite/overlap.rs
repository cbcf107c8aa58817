//! A schedule's policy holds for the runs that an operator resumes, and a run that is lost does not stop it.

use durable::{Schedule, Store};
use sim::SECOND;
use workflow::{Action, Error, Failure, Filter, Overlap, Resume, Status, Workflow};

use super::builds::Site;
use super::flows::*;

async fn billing(wf: Workflow, Outside { ran, .. }: Outside, seconds: u64) -> Outcome {
    let bill = wf.step("bill", async |_| {
        if ran.count("fixed") == 0 {
            return Err(Failure::permanent("the password has expired"));
        }
        let _running = ran.during(wf.key());
        pass(seconds as u32).await;
        Ok(String::new())
    });
    bill.await
}

/// Returns the keys of three runs that have failed, and of a fourth that has just begun to work.
async fn fail_three(site: &Site, ran: &Ran, overlap: Overlap, seconds: u64) -> Vec<String> {
    site.with(async move |store| {
        run(&store, "bills").start_on(&Schedule::every(10 * SECOND), &seconds).await.unwrap();
        run(&store, "bills").set_overlap(overlap).await.unwrap();
    })
    .await;
    site.world.run_for(35 * SECOND).await;
    ran.note("fixed");
    site.after(6, "bills").await.timetable.unwrap().past.into_iter().filter_map(|past| past.key).collect()
}

async fn resume_all(site: &Site, choices: Resume) {
    let failed = Filter::new().status(Status::Failed);
    let tally = site.with(async |store| flows(&store).matching(failed).apply(&Action::Resume(choices)).await);
    assert_eq!(tally.await.unwrap().changed, 3);
}

#[tier::slow]
#[test]
fn resumed_and_rewound_runs_keep_each_policy() {
    for &overlap in Overlap::ALL {
        for (is_bulk, is_rewind) in [(false, false), (false, true), (true, false), (true, true)] {
            on_strict(billing, defaults, move |site, ran| async move {
                let keys = fail_three(&site, &ran, overlap, 4).await;
                let choices = if is_rewind { Resume::new().from("bill") } else { Resume::new() };
                if is_bulk {
                    resume_all(&site, choices).await;
                } else {
                    for (key, choices) in keys.iter().cloned().zip(vec![choices; 3]) {
                        site.with(async move |store| run(&store, &key).resume_with(choices).await).await?;
                    }
                }
                let past = site.after(25, "bills").await.timetable.unwrap().past;
                assert_eq!(ran.most_at_once("bills"), if overlap == Overlap::Allow { 4 } else { 1 });
                let second = if overlap == Overlap::Replace { Status::Cancelled } else { Status::Completed };
                let ends = [Status::Completed, second, Status::Completed, Status::Completed];
                assert_eq!([0, 1, 2, 3].map(|nth| past[nth].status), ends.map(Some), "{overlap}");
                assert_eq!(past.back().unwrap().status, Some(Status::Completed), "{overlap}");
                Ok(())
            });
        }
    }
}

#[test]
fn each_time_replaces_the_resumed_run_that_works() {
    on_strict(billing, defaults, async |site, ran| {
        fail_three(&site, &ran, Overlap::Replace, 50).await;
        resume_all(&site, Resume::new()).await;
        site.world.run_for(41 * SECOND).await;
        let cancelled = site.with(async |store| listed(&store, Status::Cancelled).await).await;
        assert_eq!((cancelled.len(), ran.most_at_once("bills")), (4, 1));
        Ok(())
    });
}

#[test]
fn a_resumed_run_goes_on_when_the_runs_before_it_or_its_schedule_are_deleted() {
    on_strict(billing, defaults, async |site, ran| {
        let keys = fail_three(&site, &ran, Overlap::Skip, 50).await;
        resume_all(&site, Resume::new()).await;
        let delete = |key: String| site.with(async move |store| run(&store, &key).delete().await);
        let begun = || [0, 1, 2].map(|nth| ran.count(&format!("+{}", keys[nth])));
        delete(keys[0].clone()).await?;
        delete(keys[3].clone()).await?;
        site.world.run_for(SECOND).await;
        assert_eq!(begun(), [0, 1, 0]);
        delete("bills".to_owned()).await?;
        site.world.run_for(61 * SECOND).await;
        assert_eq!((begun(), ran.most_at_once("bills")), ([0, 1, 1], 1));
        site.world.run_for(41 * SECOND).await;
        let stored =
            site.with(async |store| store.kind::<()>("workflow:flows").keys("").take(9).await).await?;
        assert_eq!(stored.len(), 2, "{stored:?}");
        Ok(())
    });
}

#[test]
fn a_schedule_that_is_set_again_knows_its_working_run() {
    for end in ["cancel", "terminate", "delete", "expire"] {
        let short_retention = |kind: Flow| kind.retention(5 * SECOND);
        on_strict(billing, short_retention, move |site, ran| async move {
            ran.note("fixed");
            let set_again = async move |store: Store| {
                let (bills, schedule) = (run(&store, "bills"), Schedule::every(10 * SECOND));
                bills.start_on(&schedule, &50).await?;
                bills.set_overlap(Overlap::Skip).await?;
                pass(15).await;
                match end {
                    "terminate" => bills.terminate().await?,
                    "delete" => bills.delete().await?,
                    _ => bills.cancel().await?,
                };
                pass(if end == "expire" { 6 } else { 1 }).await;
                let is_gone = matches!(end, "delete" | "expire");
                assert_eq!(bills.describe().await == Err(Error::NotFound), is_gone);
                assert!(bills.start_on(&schedule, &50).await?);
                let overlap = bills.describe().await?.timetable.unwrap().overlap;
                assert_eq!(overlap, if is_gone { Overlap::Allow } else { Overlap::Skip });
                bills.set_overlap(Overlap::Skip).await
            };
            site.with(set_again).await?;
            site.world.run_for(70 * SECOND).await;
            let begun = ran.all().iter().filter(|noted| noted.starts_with('+')).count();
            assert_eq!((begun, ran.most_at_once("bills")), (2, 1), "{end}");
            Ok(())
        });
    }
}

#[test]
fn the_resumed_runs_of_a_cancelled_schedule_keep_its_policy() {
    on_strict(billing, defaults, async |site, ran| {
        let keys = fail_three(&site, &ran, Overlap::Skip, 4).await;
        site.cancel("bills").await;
        resume_all(&site, Resume::new()).await;
        assert_eq!(site.after(20, "bills").await.timetable, None);
        assert!(keys.iter().all(|key| ran.count(&format!("-{key}")) == 1));
        assert_eq!(ran.most_at_once("bills"), 1);
        Ok(())
    });
}

#[test]
fn a_schedule_that_is_set_again_knows_a_run_that_was_resumed_after_its_deletion() {
    on_strict(billing, defaults, async |site, ran| {
        let key = fail_three(&site, &ran, Overlap::Skip, 30).await.remove(0);
        site.with(async |store| run(&store, "bills").delete().await).await?;
        site.world.run_for(60 * SECOND).await;
        let set_again = async move |store: Store| {
            run(&store, &key).resume().await?;
            pass(1).await;
            run(&store, "bills").start_on(&Schedule::every(10 * SECOND), &30).await?;
            run(&store, "bills").set_overlap(Overlap::Skip).await
        };
        site.with(set_again).await?;
        site.world.run_for(60 * SECOND).await;
        assert_eq!(ran.most_at_once("bills"), 1);
        Ok(())
    });
}

#[test]
fn a_deleted_schedule_is_removed_although_its_run_has_vanished() {
    on_strict(billing, defaults, async |site, ran| {
        let key = fail_three(&site, &ran, Overlap::Skip, 50).await.remove(3);
        let stored = || site.with(async |store| store.kind::<()>("workflow:flows").keys("").take(9).await);
        site.with(async |store| run(&store, "bills").delete().await).await?;
        site.world.run_for(SECOND).await;
        site.with(async |store| store.kind::<()>("workflow:flows").key(key).delete().await).await?;
        assert_eq!(stored().await?.len(), 4);
        site.world.set_clock_ahead("n1", 3_600 * SECOND);
        site.world.run_for(60 * SECOND).await;
        assert_eq!(stored().await?.len(), 3);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_schedule_whose_run_has_vanished_misses_no_time() {
    for overlap in [Overlap::Skip, Overlap::Wait, Overlap::Replace] {
        on_strict(billing, defaults, move |site, ran| async move {
            let key = fail_three(&site, &ran, overlap, 4).await.remove(3);
            // As after a forced recovery.
            site.with(async |store| store.kind::<()>("workflow:flows").key(key).delete().await).await?;
            let past = site.after(25, "bills").await.timetable.unwrap().past;
            let ends = Vec::from_iter(past.iter().skip(3).map(|past| past.status));
            assert_eq!(ends, [Status::Terminated, Status::Completed, Status::Completed].map(Some));
            Ok(())
        });
    }
}
