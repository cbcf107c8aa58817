//! What a function can declare about its steps: that they are added, or repeat without items.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Kind, Status, Workflow};

use super::careless::deploy;
use super::flows::*;

const PASSES: u64 = 0;
const FAILS: u64 = 1;
const ALSO_RENAMES: u64 = 2;

async fn order(wf: Workflow, ran: Ran, case: u64, is_new: bool) -> Outcome {
    let saga = wf.saga();
    saga.run(async {
        if is_new {
            let audit = wf.step("audit", async |_| match (ran.note("audit"), case) {
                (_, FAILS) => Err(Failure::permanent("no")),
                // The run leaves memory until the retry.
                (1, _) => Err("down".into()),
                _ => Ok(()),
            });
            audit.added().await?;
        }
        let charge = ran.step(&wf, if is_new && case == ALSO_RENAMES { "pay" } else { "charge" });
        saga.with_undo(charge, async { ran.step(&wf, "refund").await.map(drop) }).await?;
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    })
    .await
}

#[test]
fn a_run_in_flight_executes_an_added_step_and_pauses_if_it_then_misses_a_recorded_one() {
    for (case, status, effects) in [
        (PASSES, Status::Completed, "charge audit audit"),
        (FAILS, Status::Paused, "charge audit"),
        (ALSO_RENAMES, Status::Paused, "charge audit audit"),
    ] {
        on_strict(
            |wf, Outside { ran, .. }, case| order(wf, ran, case, false),
            defaults,
            move |site, ran| async move {
                site.begin("a", case).await;
                site.world.run_for(SECOND).await;
                let new = Kind::new(|wf, case| order(wf, Ran::default(), case, true));
                assert!(site.with(async |store| flows(&store).check_deploy(new).await).await?.is_clean());
                deploy(&site, &ran, |wf, Outside { ran, .. }, case| order(wf, ran, case, true)).await;
                site.signal("a", "go").await;
                assert_eq!((site.after(10, "a").await.status, ran.all().join(" ")), (status, effects.into()));
                Ok(())
            },
        );
    }
}

#[test]
fn a_cancellation_lets_an_added_step_pass_so_that_the_saga_refunds() {
    on_strict(
        |wf, Outside { ran, .. }, case| order(wf, ran, case, false),
        defaults,
        async |site, ran| {
            site.begin("a", PASSES).await;
            site.world.run_for(SECOND).await;
            let new = |wf, Outside { ran, .. }, case| order(wf, ran, case, true);
            site.switch_to(declared(&ran, new, defaults)).await;
            site.cancel("a").await;
            assert_eq!(site.after(10, "a").await.status, Status::Cancelled);
            assert_eq!(ran.all(), ["charge", "audit", "audit", "refund"]);
            Ok(())
        },
    );
}

#[test]
fn an_added_step_that_is_renamed_does_not_run_again() {
    async fn order(wf: Workflow, ran: Ran, name: &str) -> Outcome {
        ran.step(&wf, name).added().await?;
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    on_strict(
        |wf, Outside { ran, .. }, _| order(wf, ran, "audit"),
        defaults,
        async |site, ran| {
            site.begin("a", 0).await;
            deploy(&site, &ran, |wf, Outside { ran, .. }, _| order(wf, ran, "review")).await;
            assert_paused(&site.after(1, "a").await, "has not reached `audit`");
            assert_eq!(ran.all(), ["audit"]);
            Ok(())
        },
    );
}

#[test]
fn a_poll_and_the_undo_actions_of_a_loop_need_no_input() {
    async fn batch(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        saga.run(async {
            for invoice in 0..2 {
                let refund = async { ran.step(&wf, "refund").await.map(drop) };
                saga.with_undo(ran.step(&wf, "charge").input(&invoice), refund).await?;
            }
            while wf.step("poll", async |_| Ok(ran.note("poll"))).repeated().await? < 3 {}
            Err("no".into())
        })
        .await
    }
    on_strict(batch, defaults, async |site, ran| {
        site.begin("a", 0).await;
        assert_eq!(site.after(1, "a").await.status, Status::Failed);
        assert_eq!(ran.all().join(" "), "charge charge poll poll poll refund refund");
        Ok(())
    });
}

#[test]
fn the_function_can_tell_a_refusal_also_in_a_replay() {
    async fn order(wf: Workflow, _: Outside, case: u64) -> Outcome {
        let charge = wf.step("charge", async |step| match (case, step.attempt()) {
            (1, _) => Err::<(), _>(Failure::permanent("broken")),
            (2, 1) => Err("timed out".into()),
            _ => Err(Failure::refused("declined")),
        });
        let failure = charge.await.unwrap_err();
        wf.sleep("leave memory", SECOND).await?;
        Ok(failure.is_refused().to_string())
    }
    with_flows(order, defaults, async |store, _| {
        for (case, expected) in (0..).zip(["true", "false", "false"]) {
            assert_eq!(run(&store, &case.to_string()).execute(&case).await?, expected);
        }
        Ok(())
    });
}
