//! Workflows with bad input or bad code. Each gets a typed error or is paused and reported, and other runs go on.

use std::sync::Arc;

use durable::Value;
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Error, Retry, Status, Workflow, Workflows};

use super::builds::{Site, shards, through_a_backup};
use super::flows::*;
use super::one_seed::in_a_world;

async fn waiting(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
    ran.step(&wf, "first").await?;
    wf.receive(Signal::named("go")).await
}

#[test]
fn bad_requests_get_typed_errors_and_change_nothing() {
    with_flows(
        waiting,
        |kind| kind.accepting(Signal::<String>::named("go")).accepting(Signal::<String>::named("other")),
        async |store, _| {
            let (run, large) = (run(&store, "a"), "x".repeat(200 << 10));
            assert_eq!(
                (run.send(Signal::named("go"), &"x".to_owned()).await, run.cancel().await),
                (Err(Error::NotFound), Err(Error::NotFound))
            );
            assert_eq!(run.result().await, Err(Error::NotFound));
            let untyped = Workflows::<Value, Value>::new(&store, "flows").key("a");
            assert!(matches!(untyped.start(&"\"text\"".parse()?).await, Err(Error::Invalid { .. })));
            assert!(untyped.start(&"1".parse()?).await? && !run.start(&1).await?);
            assert_eq!(
                (run.start(&2).await, run.execute(&2).await),
                (Err(Error::InputDiffers), Err(Error::InputDiffers))
            );

            for signal in [
                run.send(Signal::named("og"), &"x".to_owned()),
                run.send(Signal::named("go"), &7),
                run.signal("", "x"),
            ] {
                assert!(matches!(signal.await, Err(Error::Invalid { .. })));
            }
            assert!(matches!(
                run.send(Signal::named("go"), &large.repeat(2)).await,
                Err(Error::TooLarge { .. })
            ));
            let too_large = run.send(Signal::named("other"), &vec![u8::MAX; 140_000]).await.unwrap_err();
            assert!(too_large.to_string().contains("`Bytes`"), "{too_large}");
            for expected in [Ok(()), Ok(()), Err(Error::Backlog)] {
                assert_eq!(run.send(Signal::named("other"), &large).await, expected);
            }
            run.send(Signal::named("go"), &"done".to_owned()).await?;
            assert_eq!(untyped.result().await?.to_string(), "\"done\"");
            assert_eq!(
                run.send(Signal::named("go"), &"x".to_owned()).await,
                Err(Error::Ended(Status::Completed))
            );
            let mistyped = Workflows::<u64, u64>::new(&store, "flows").key("a").result().await;
            assert!(matches!(mistyped, Err(Error::Unreadable { .. })));
            let misspelt = Workflows::<u64, u64>::new(&store, "flws").key("a").start(&1).await;
            assert!(matches!(misspelt, Err(Error::Store(durable::Error::UnknownKind { .. }))));
            Ok(())
        },
    );
}

#[test]
fn bad_code_pauses_its_run_with_a_finding_and_a_deploy_resumes_it() {
    const REASONS: [&str; 8] = [
        "it panicked: on purpose",
        "two operations named `twice` wait at the same time",
        "the result of `unreadable` cannot be recorded",
        "`hang` has failed 2 times: it timed out after 3s",
        "its journal is over the limit",
        "`inner` begins inside a step",
        "it awaits something that is no operation",
        "its result cannot be recorded",
    ];
    async fn bad(wf: Workflow, Outside { ran, .. }: Outside, case: u64) -> Outcome {
        ran.step(&wf, "first").await?;
        match case {
            // Past the panic hook, which would fail the simulation.
            0 => wf.step("panic", |_| async { std::panic::resume_unwind(Box::new("on purpose")) }).await,
            1 => tokio::join!(wf.receive(Signal::named("twice")), wf.sleep("twice", SECOND)).0,
            2 => wf
                .step("unreadable", |_| async { Ok(std::time::UNIX_EPOCH - SECOND) })
                .await
                .map(|_| String::new()),
            3 => wf.step("hang", |_| std::future::pending()).await,
            4 => loop {
                wf.random("endless").await;
            },
            5 => wf.step("outer", |_| wf.receive(Signal::named("inner"))).await,
            6 => std::future::pending().await,
            7 => Ok("x".repeat(1 << 20)),
            _ => Ok("fine".to_owned()),
        }
    }
    let settings =
        |kind: Flow| kind.step_timeout(3 * SECOND).retry(Retry::default().pause_after(2)).journal_limit(20);
    on_flows(1, bad, settings, async |site, ran| {
        site.with(async |store| {
            for case in 0..8 {
                run(&store, &case.to_string()).start(&case).await.unwrap();
            }
            pass(15).await;
            assert_eq!(run(&store, "other").execute(&9).await.unwrap(), "fine");
            assert_eq!(listed(&store, Status::Paused).await.len(), 8);
            for (case, reason) in REASONS.iter().enumerate() {
                let summary = run(&store, &case.to_string()).describe().await.unwrap();
                assert!(summary.reason.as_ref().unwrap().starts_with(reason), "{summary:?}");
            }
            assert!(run(&store, "3").retry().await.unwrap());
            pass(10).await;
            assert_eq!(run(&store, "3").describe().await.unwrap().pending["hang"].failures, 4);
        })
        .await;
        let problems = site.problems().await;
        assert!(problems.contains(REASONS[0]), "{problems}");

        let fixed = async |wf: Workflow, Outside { ran, .. }, _| ran.step(&wf, "first").await;
        site.switch_to(declared(&ran, fixed, defaults)).await;
        site.world.run_for(SECOND).await;
        // The fix has removed operations that these had begun.
        for key in ["0", "2", "3", "4", "5"] {
            assert_paused(&site.after(0, key).await, "this build has not reached");
            site.accept(key).await;
        }
        site.world.run_for(SECOND).await;
        assert_eq!(site.with(async |store| listed(&store, Status::Completed).await).await.len(), 9);
        assert_eq!((ran.all().len(), site.problems().await), (9, String::new()));
        Ok(())
    });
}

#[test]
fn a_changed_type_or_a_missing_kind_holds_a_run_until_the_rollback() {
    on_flows(1, waiting, defaults, async |site, ran| {
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        site.world.run_for(SECOND).await;
        let changed =
            async |wf: Workflow, _, _| Ok(wf.step("first", |_| async { Ok(7_u8) }).await?.to_string());
        site.switch_to(declared(&ran, changed, defaults)).await;
        site.with(async |store| run(&store, "a").send(Signal::named("go"), &"kept".to_owned()).await).await?;
        site.world.run_for(SECOND).await;
        let problems = site.problems().await;
        assert!(problems.contains("`first` is no `u8`"), "{problems}");

        site.switch_to(Arc::new(|_| Ok(()))).await;
        let (described, journal) = site
            .with(async |store| (run(&store, "a").describe().await, run(&store, "a").journal().take(9).await))
            .await;
        assert!(
            matches!(described, Err(Error::Store(durable::Error::UnknownKind { .. }))) && journal?.len() == 3
        );
        site.world.run_for(20 * SECOND).await;
        assert!(site.problems().await.contains("flows"));

        site.switch_to(declared(&ran, waiting, defaults)).await;
        assert_eq!(site.with(async |store| run(&store, "a").result().await).await?, "kept");
        Ok(())
    });
}

/// It ends outside any step, so no step counts a death.
#[test]
fn a_run_whose_process_keeps_ending_is_delayed_and_reported() {
    async fn deadly(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        if ran.note("deadly") <= 6 {
            pass(50).await;
        }
        wf.step("work", async |_| Ok(String::new())).await
    }
    in_a_world(async |world| {
        let ran = Ran::default();
        let program = (declared(&ran, deadly, unchecked), shards(2));
        let site = Site::start(&world, 1, program, None).await?;
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        for attempts in 1..=6 {
            while ran.all().len() < attempts {
                site.world.run_for(SECOND / 10).await;
            }
            site.world.kill("n1");
            site.world.restart("n1");
        }
        site.world.run_for(SECOND * 3 / 2).await;
        let problems = site.problems().await;
        assert!(problems.contains("interrupted 6 times") && ran.all().len() == 6, "{problems}");
        site.with(async |store| run(&store, "a").result().await).await?;
        Ok(())
    });
}

#[test]
fn a_restored_backup_continues_a_step_that_was_running() {
    let slow = async |wf: Workflow, Outside { ran, .. }, _| {
        let work = |_| async {
            pass(if ran.note("slow") == 1 { 50 } else { 0 }).await;
            Ok("restored".to_owned())
        };
        wf.step("slow", work).await
    };
    let build = declared(&Ran::default(), slow, defaults);
    let fill = async |site: Arc<Site>| {
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        site.world.run_for(SECOND).await;
        Ok(())
    };
    through_a_backup((Arc::clone(&build), build), 4, fill, async |site| {
        assert_eq!(site.with(async |store| run(&store, "a").result().await).await?, "restored");
        Ok(())
    });
}

#[test]
#[should_panic = "`flows/a` is not deterministic: it began `odd` 1 times, and 0 times in a replay"]
fn the_simulation_fails_on_a_function_that_branches_on_a_value_which_it_has_not_recorded() {
    async fn unrecorded(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let name = if ran.note("top").is_multiple_of(2) { "even" } else { "odd" };
        ran.step(&wf, name).await
    }
    with_flows(unrecorded, defaults, async |store, _| {
        run(&store, "a").start(&0).await?;
        pass(1).await;
        Ok(())
    });
}
