//! What a restored run repeats has the idempotency keys that it had before.

use std::sync::Arc;

use durable::Schedule;
use sim::SECOND;
use workflow::Workflow;

use super::builds::{Site, shards};
use super::flows::*;
use super::one_seed::in_a_world;

async fn plan(wf: Workflow, Outside { ran, flows, .. }: Outside, case: u64) -> Outcome {
    if case < 10 {
        wf.sleep("trial", 30 * SECOND).await?;
    }
    match case {
        0 => wf.child("bill", &flows, &10).await,
        1 => wf.start("bill", &flows.key("bill"), &11).await.map(|()| String::new()),
        2 => wf.restart(&12).await,
        3 => wf.child("middle", &flows, &0).await,
        20 => wf.child("bill", &flows, &13).await,
        _ => {
            wf.step("charge", async |step| {
                Ok(ran.note(&format!("{case} {}", step.idempotency_key())).to_string())
            })
            .await
        }
    }
}

#[test]
fn children_started_runs_restarts_and_schedules_keep_their_idempotency_keys() {
    in_a_world(|world| async move {
        let ran = Ran::default();
        let program = declared(&ran, plan, defaults);
        let backup = Arc::new(std::sync::Mutex::new(None));
        let site = Site::restoring(&world, 1, (program, shards(2)), Arc::clone(&backup)).await?;
        for (case, key) in (0..).zip(["child", "start", "restart", "grandchild"]) {
            site.begin(key, case).await;
        }
        site.with(async |store| run(&store, "tick").start_on(&Schedule::every(60 * SECOND), &20).await)
            .await?;
        let (file, _) = site.backup().await;
        world.run_for(70 * SECOND).await;
        let mut before = ran.all();

        *backup.lock().unwrap() = Some(Arc::new(file));
        world.crash("n1");
        world.lose_disk("n1");
        world.restart("n1");
        world.run_for(40 * SECOND).await;
        let mut after = ran.all().split_off(before.len());
        before.sort();
        after.sort();
        before.dedup();
        assert_eq!((before.len(), &before), (5, &after));
        world.run_for(30 * SECOND).await;
        assert!(
            !before.contains(ran.all().last().unwrap()),
            "the schedule's next run has the keys of an earlier one"
        );
        Ok(())
    });
}

async fn keyed_charge(wf: Workflow, _: Outside, _: u64) -> Outcome {
    wf.step("charge", async |step| Ok(step.idempotency_key().to_owned())).await
}

#[test]
fn a_repeated_start_has_the_same_idempotency_keys_in_each_life_of_its_key() {
    in_a_world(|world| async move {
        let program = declared(&Ran::default(), keyed_charge, defaults);
        let backup = Arc::new(std::sync::Mutex::new(None));
        let site = Site::restoring(&world, 1, (Arc::clone(&program), shards(2)), Arc::clone(&backup)).await?;
        let lives = async |inputs: &'static [u64]| {
            let lives = site.with(async move |store| {
                let mut keys = Vec::new();
                for input in inputs {
                    keys.push(run(&store, "ada@example.com").execute(input).await.unwrap());
                    run(&store, "ada@example.com").delete().await.unwrap();
                }
                keys
            });
            lives.await
        };
        let first = lives(&[1]).await;
        let (file, _) = site.backup().await;
        assert!(!file.windows(4).any(|bytes| bytes == b"ada@"));
        let later = lives(&[1, 1, 1]).await;

        *backup.lock().unwrap() = Some(Arc::new(file));
        site.prepare(program, |_| shards(4));
        world.crash("n1");
        world.lose_disk("n1");
        world.restart("n1");
        world.run_for(10 * SECOND).await;
        let restored = lives(&[1, 1, 2]).await;
        assert_eq!(restored[..2], later[..2]);
        assert_eq!(std::collections::BTreeSet::from_iter([first, later, restored].concat()).len(), 5);
        Ok(())
    });
}

#[test]
fn below_version_6_a_run_does_not_expire() {
    in_a_world(|world| async move {
        let program = declared(&Ran::default(), keyed_charge, defaults);
        let site =
            Site::start(&world, 1, (Arc::clone(&program), shards(1).pretend_versions(5..=5)), None).await?;
        site.begin("a", 1).await;
        world.run_for(SECOND).await;
        world.set_clock_ahead("n1", 31 * 86_400 * SECOND);
        assert_eq!(site.after(30, "a").await.status, workflow::Status::Completed);

        site.prepare(program, |_| shards(1));
        site.restart().await;
        world.run_for(30 * SECOND).await;
        world.set_clock_ahead("n1", 33 * 86_400 * SECOND);
        world.run_for(30 * SECOND).await;
        assert_eq!(
            site.with(async |store| run(&store, "a").start(&1).await).await,
            Err(workflow::Error::Expired)
        );
        Ok(())
    });
}

async fn slow_charge(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
    let charge = async |_| {
        ran.note("charge");
        pass(20).await;
        Ok(String::new())
    };
    wf.step("charge", charge).await
}

#[test]
fn a_restored_store_shows_a_run_and_executes_no_step() {
    in_a_world(|world| async move {
        let ran = Ran::default();
        let (program, backup) =
            (declared(&ran, slow_charge, defaults), Arc::new(std::sync::Mutex::new(None)));
        let site =
            Site::restoring_without(None, &world, 1, (program, shards(2)), Arc::clone(&backup)).await?;
        site.begin("order", 0).await;
        world.run_for(SECOND).await;
        let (file, _) = site.backup().await;

        *backup.lock().unwrap() = Some(Arc::new(file));
        world.crash("n1");
        world.lose_disk("n1");
        world.restart("n1");
        assert_eq!(site.after(60, "order").await.status, workflow::Status::Running);
        assert_eq!((site.after(60, "order").await.entries, ran.count("charge")), (1, 1));
        site.with(async |store| store.make_writable().await).await?;
        assert_eq!(
            (site.after(60, "order").await.status, ran.count("charge")),
            (workflow::Status::Completed, 2)
        );
        Ok(())
    });
}
