//! Deploys that change what a run in flight would do.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Status, Workflow};

use super::builds::Site;
use super::flows::*;

#[derive(Clone, Copy, PartialEq)]
enum Code {
    Old,
    AddsFailingStep,
    AddsToleratedStep,
    AddsReturn,
    AddsWait,
    Patched,
    Renames,
    HasDroppedTheOldName,
}

/// The guide's order, with a handwritten refund.
async fn order(wf: Workflow, ran: Ran, code: Code) -> Outcome {
    let check = || wf.step("check", async |_| Err::<(), _>(Failure::permanent("suspicious")));
    match code {
        Code::AddsFailingStep => check().added().await?,
        Code::AddsToleratedStep => drop(check().added().await),
        Code::AddsReturn => return ran.step(&wf, "decline").await,
        Code::AddsWait => wf.receive(Signal::named("approved")).await?,
        Code::Patched if wf.patched("check") => check().await?,
        _ => {}
    }
    let charge = match code {
        Code::Renames => wf.renamed("charge", "pay"),
        Code::HasDroppedTheOldName => "pay",
        _ => "charge",
    };
    ran.step(&wf, charge).await?;
    wf.receive(Signal::<()>::named("packed")).await.ok();
    let shipped = wf.receive(Signal::named("shipped")).await.map(|()| String::new());
    if shipped.is_err() {
        ran.step(&wf, "refund").uncancellable().await?;
    }
    shipped
}

async fn deploy(site: &Site, ran: &Ran, code: Code) {
    site.switch_to(declared(ran, move |wf, Outside { ran, .. }, _| order(wf, ran, code), defaults)).await;
}

fn on_old<T: Future<Output = sim::Result> + Send + 'static>(
    test: impl Fn(Site, Ran) -> T + Copy + Send + Sync + 'static,
) {
    on_strict(
        |wf, Outside { ran, .. }, _| order(wf, ran, Code::Old),
        defaults,
        move |site, ran| async move {
            site.begin("a", 0).await;
            site.world.run_for(SECOND).await;
            test(site, ran).await
        },
    );
}

async fn assert_stays_paused(site: &Site, reason: &str) {
    assert_paused(&site.after(5, "a").await, reason);
    site.with(async |store| run(&store, "a").retry().await).await.unwrap();
    assert_paused(&site.after(1, "a").await, reason);
    site.restart().await;
    assert_paused(&site.after(1, "a").await, reason);
}

#[test]
fn an_added_check_pauses_a_saga_before_it_undoes_anything() {
    /// The new code has a check, which fails as a step in case 0, and returns a verdict in the others.
    async fn trip(wf: Workflow, ran: Ran, case: u64, is_new: bool) -> Outcome {
        let saga = wf.saga();
        let booked = saga.run(async {
            if case == 1 {
                saga.undo(async { ran.step(&wf, "release").await.map(drop) });
            }
            let visa =
                wf.step("visa", async |_| if case == 0 { Err(Failure::permanent("no")) } else { Ok(false) });
            if is_new && !visa.added().await? {
                return if case == 3 { Ok(false) } else { Err("no visa".into()) };
            }
            saga.undo(async { ran.step(&wf, "refund").await.map(drop) });
            ran.step(&wf, "charge").await.map(|_| true)
        });
        let booked = booked.await;
        if booked == Ok(false) {
            return Ok("rejected".to_owned());
        }
        ran.step(&wf, "mail").await?;
        booked?;
        wf.step("ticket", async |_| if ran.all().len() > 2 { Ok(String::new()) } else { Err("down".into()) })
            .await
    }
    for case in 0..4 {
        on_strict(
            |wf, Outside { ran, .. }, case| trip(wf, ran, case, false),
            defaults,
            move |site, ran| async move {
                site.begin("a", case).await;
                site.world.run_for(SECOND / 2).await;
                site.switch_to(declared(
                    &ran,
                    |wf, Outside { ran, .. }, case| trip(wf, ran, case, true),
                    defaults,
                ))
                .await;
                assert_stays_paused(&site, "has not reached `charge`").await;
                ran.note("repaired");
                site.switch_to(declared(
                    &ran,
                    |wf, Outside { ran, .. }, case| trip(wf, ran, case, false),
                    defaults,
                ))
                .await;
                assert_paused(&site.after(1, "a").await, "has not reached `visa`");
                site.accept("a").await;
                assert_eq!(site.after(1, "a").await.status, Status::Completed);
                assert_eq!(ran.all(), ["charge", "mail", "repaired"]);
                Ok(())
            },
        );
    }
}

#[test]
fn a_deploy_that_would_skip_a_refund_pauses_the_run_until_the_rollback() {
    for code in [Code::AddsReturn, Code::AddsWait] {
        on_old(move |site, ran| async move {
            deploy(&site, &ran, code).await;
            site.cancel("a").await;
            assert_stays_paused(&site, "has not reached `charge`").await;
            deploy(&site, &ran, Code::Old).await;
            assert_eq!(site.after(1, "a").await.status, Status::Cancelled);
            assert_eq!(ran.all(), ["charge", "refund"]);
            Ok(())
        });
    }
}

#[test]
fn a_run_completes_after_one_acceptance_if_a_deploy_removes_the_step_that_it_is_in() {
    /// The step keeps failing in case 0, and is lost with its node in case 1.
    async fn welcome(wf: Workflow, ran: Ran, case: u64, is_new: bool) -> Outcome {
        ran.step(&wf, "register").await?;
        if !is_new {
            let mail = wf.step::<(), _>("mail", async |step| {
                if case == 1 && step.attempt() > 1 {
                    std::future::pending::<()>().await;
                }
                Err("down".into())
            });
            mail.await?;
        }
        ran.step(&wf, "activate").await
    }
    for case in 0..2 {
        on_strict(
            |wf, Outside { ran, .. }, case| welcome(wf, ran, case, false),
            defaults,
            move |site, ran| async move {
                site.begin("a", case).await;
                site.world.run_for(5 * SECOND).await;
                site.switch_to(declared(
                    &ran,
                    |wf, Outside { ran, .. }, case| welcome(wf, ran, case, true),
                    defaults,
                ))
                .await;
                assert_paused(&site.after(60, "a").await, "has not reached `mail`");
                site.accept("a").await;
                assert_eq!(site.after(1, "a").await.status, Status::Completed);
                assert_eq!(ran.all(), ["register", "activate"]);
                Ok(())
            },
        );
    }
}

#[test]
fn a_pending_deadline_does_not_hide_the_payment_that_an_added_return_skips() {
    async fn order(wf: Workflow, ran: Ran, case: u64, is_new: bool) -> Outcome {
        let work = async {
            ran.step(&wf, "check").await?;
            if is_new {
                return Ok("declined".to_owned());
            }
            ran.step(&wf, "charge").await?;
            // One name sorts before the deadline's, and one after it.
            wf.step(if case == 0 { "book" } else { "mail" }, async |_| Err("down".into())).await
        };
        wf.timeout("deadline", 3_600 * SECOND, work).await
    }
    for case in 0..2 {
        on_strict(
            |wf, Outside { ran, .. }, case| order(wf, ran, case, false),
            defaults,
            move |site, ran| async move {
                site.begin("a", case).await;
                site.world.run_for(SECOND / 2).await;
                site.switch_to(declared(
                    &ran,
                    |wf, Outside { ran, .. }, case| order(wf, ran, case, true),
                    defaults,
                ))
                .await;
                assert_stays_paused(&site, "has not reached `charge`").await;
                Ok(())
            },
        );
    }
}

#[test]
fn a_lenient_run_reports_the_refund_that_it_skips() {
    let old = |wf, Outside { ran, .. }, _| order(wf, ran, Code::Old);
    on_flows(1, old, Flow::lenient, async |site, ran| {
        site.begin("a", 0).await;
        site.world.run_for(SECOND).await;
        site.switch_to(declared(
            &ran,
            |wf, Outside { ran, .. }, _| order(wf, ran, Code::AddsFailingStep),
            defaults,
        ))
        .await;
        site.signal("a", "packed").await;
        let summary = site.after(1, "a").await;
        assert_warned(&summary, "`charge`");
        assert_eq!(summary.status, Status::Failed);
        Ok(())
    });
}

#[test]
fn an_added_step_whose_failure_is_tolerated_pauses_nothing() {
    on_old(async |site, ran| {
        deploy(&site, &ran, Code::AddsToleratedStep).await;
        site.cancel("a").await;
        assert_eq!(site.after(1, "a").await.status, Status::Cancelled);
        assert_eq!(ran.all(), ["charge", "refund"]);
        Ok(())
    });
}

#[test]
fn a_patch_changes_only_the_runs_that_have_not_passed_it() {
    on_old(async |site, ran| {
        deploy(&site, &ran, Code::Patched).await;
        site.begin("new", 0).await;
        assert_eq!(site.after(1, "new").await.status, Status::Failed);
        site.signal("a", "packed").await;
        site.world.run_for(SECOND).await;
        site.restart().await;
        site.signal("a", "shipped").await;
        assert_eq!((site.after(1, "a").await.status, ran.all().len()), (Status::Completed, 1));
        Ok(())
    });
}

#[test]
fn a_patch_after_a_wait_applies_to_the_runs_in_that_wait() {
    async fn late(wf: Workflow, is_new: bool) -> Outcome {
        wf.receive(Signal::<()>::named("go")).await?;
        Ok((is_new && wf.patched("late")).to_string())
    }
    on_strict(
        |wf, _, _| late(wf, false),
        defaults,
        async |site, ran| {
            site.begin("a", 0).await;
            site.world.run_for(SECOND).await;
            site.switch_to(declared(&ran, |wf, _, _| late(wf, true), defaults)).await;
            site.signal("a", "go").await;
            assert_eq!(site.with(async |store| run(&store, "a").result().await).await?, "true");
            Ok(())
        },
    );
}

#[test]
fn a_renamed_step_runs_once_and_a_build_that_knows_only_one_name_pauses_the_runs_of_the_other() {
    on_old(async |site, ran| {
        deploy(&site, &ran, Code::Renames).await;
        site.begin("new", 0).await;
        site.signal("a", "packed").await;
        site.world.run_for(SECOND).await;
        for (code, paused, finished) in
            [(Code::Old, "new", None), (Code::HasDroppedTheOldName, "a", Some("new"))]
        {
            deploy(&site, &ran, code).await;
            site.signal(paused, if paused == "new" { "packed" } else { "shipped" }).await;
            assert_paused(&site.after(1, paused).await, "this build lacks the `patch pay`");
            if let Some(key) = finished {
                site.signal(key, "shipped").await;
                assert_eq!(site.after(1, key).await.status, Status::Completed);
            }
        }
        deploy(&site, &ran, Code::Renames).await;
        assert_eq!(site.after(1, "a").await.status, Status::Completed);
        assert_eq!(ran.all(), ["charge", "pay"]);
        Ok(())
    });
}

#[test]
fn a_deploy_may_add_a_key_to_a_transaction_and_pauses_a_run_whose_key_it_changes() {
    async fn book(
        wf: Workflow,
        Outside { counters, flows, .. }: Outside,
        key: &str,
        is_wide: bool,
    ) -> Outcome {
        let mut calls = vec![counters.key(key).add(1)];
        if is_wide {
            calls.push(wf.get(durable::names::Server::<Counter>::named("audits")).key(flows.name()).add(1));
        }
        wf.atomically("book", calls).await??;
        wf.receive(Signal::<()>::named("go")).await?;
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    on_strict(
        |wf, outside, _| book(wf, outside, "ada", false),
        defaults,
        async |site, ran| {
            site.begin("a", 0).await;
            site.world.run_for(SECOND).await;
            site.switch_to(declared(&ran, |wf, outside, _| book(wf, outside, "ada", true), defaults)).await;
            site.signal("a", "go").await;
            assert_eq!(site.after(1, "a").await.status, Status::Waiting);
            site.switch_to(declared(&ran, |wf, outside, _| book(wf, outside, "bob", false), defaults)).await;
            site.signal("a", "go").await;
            assert_paused(
                &site.after(1, "a").await,
                "was for add counters/ada, and is for add counters/bob in this build",
            );
            Ok(())
        },
    );
}
