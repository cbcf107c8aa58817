//! A resume accepts nothing, and an acceptance accepts only the reason of its pause.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Resume, Status, Workflow};

use super::builds::Site;
use super::flows::*;
use super::resumes::{act, assert_refused, effects};
use super::versions::from_version;

async fn terminate(site: &Site) {
    site.with(async |store| run(&store, "a").terminate().await).await.unwrap();
}

async fn terminate_and_resume(site: &Site) {
    terminate(site).await;
    site.resume("a", Resume::new()).await.unwrap();
}

/// It reads shared state to choose how it pays.
async fn flagged(wf: Workflow, Outside { ran, .. }: Outside, case: u64) -> Outcome {
    let pay = async { act(&wf, &ran, if ran.count("flip") == 0 { "cash" } else { "wallet" }).await };
    let saga = wf.saga();
    let body = async {
        if case == BESIDE_THE_FAILURE {
            let later = async { wf.sleep("nap", 2 * SECOND).await.and(pay.await) };
            let (shipped, paid) = tokio::join!(act(&wf, &ran, "ship"), later);
            return shipped.and(paid);
        } else if case == AFTER_AN_UNDONE_STEP {
            saga.undo(act(&wf, &ran, "release")).reverses("reserve");
            act(&wf, &ran, "reserve").await?;
        }
        pay.await?;
        act(&wf, &ran, "ship").await
    };
    saga.run(body).await.map(|()| String::new())
}

const AFTER_AN_UNDONE_STEP: u64 = 1;
const BESIDE_THE_FAILURE: u64 = 2;

#[test]
fn a_resumed_run_that_diverges_pauses_until_that_is_accepted() {
    for (case, broken) in
        [(0, "ship"), (0, "cash"), (AFTER_AN_UNDONE_STEP, "ship"), (BESIDE_THE_FAILURE, "ship")]
    {
        on_strict(flagged, unchecked, move |site, ran| async move {
            site.fail(&ran, broken, case).await;
            let before = effects(&ran);
            ran.note("flip");
            site.resume("a", Resume::new().keep_all()).await?;
            assert_paused(&site.after(5, "a").await, "a replay has not reached `cash`");
            terminate(&site).await;
            site.switch_to(declared(&ran, flagged, |kind| unchecked(kind).build_id("next"))).await;
            site.resume("a", Resume::new()).await?;
            assert_paused(&site.after(5, "a").await, "a replay has not reached `cash`");
            assert_eq!(effects(&ran), before);
            assert!(site.accept("a").await);
            assert_eq!(site.after(5, "a").await.status, Status::Completed);
            Ok(())
        });
    }
}

#[test]
fn a_rewound_run_must_reach_only_the_effects_that_it_keeps() {
    for (from, status) in [("ship", Status::Paused), ("cash", Status::Completed)] {
        on_strict(flagged, unchecked, move |site, ran| async move {
            site.begin("a", 0).await;
            site.result("a").await?;
            ran.note("flip");
            site.resume("a", Resume::new().from(from)).await?;
            assert_eq!(site.after(5, "a").await.status, status);
            Ok(())
        });
    }
}

#[test]
fn a_resumed_run_must_reach_the_step_that_its_termination_has_interrupted() {
    on_strict(flagged, unchecked, async |site, ran| {
        site.begin("a", 0).await;
        site.world.run_for(SECOND / 2).await;
        ran.note("flip");
        terminate_and_resume(&site).await;
        assert_paused(&site.after(5, "a").await, "a replay has not reached `cash`");
        Ok(())
    });
}

#[test]
fn a_kept_effect_may_be_left_out_after_a_new_failure_and_may_not_be_replaced() {
    on_strict(flagged, unchecked, async |site, ran| {
        site.fail(&ran, "ship", AFTER_AN_UNDONE_STEP).await;
        ran.note("break reserve");
        site.resume("a", Resume::new()).await?;
        assert_eq!(site.after(5, "a").await.status, Status::Failed);
        ran.note("fix reserve");
        site.resume("a", Resume::new()).await?;
        site.world.run_for(SECOND / 2).await;
        ran.note("flip");
        assert_paused(&site.after(5, "a").await, "has left out `cash`");
        assert!(!effects(&ran).contains("wallet"));
        Ok(())
    });
}

#[test]
fn the_pause_for_a_deploy_outlasts_a_termination() {
    async fn old(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        act(&wf, &ran, "charge").await?;
        wf.receive(Signal::<()>::named("go")).await.map(|()| "done".to_owned())
    }
    async fn new(wf: Workflow, Outside { ran, .. }: Outside, fails: u64) -> Outcome {
        if fails > 0 {
            act(&wf, &ran, "check").await?;
        }
        Ok(String::new())
    }
    for fails in [0, 1] {
        on_strict(old, defaults, move |site, ran| async move {
            ran.note("break check");
            site.begin("a", fails).await;
            site.world.run_for(2 * SECOND).await;
            site.switch_to(declared(&ran, new, |kind| kind.build_id("new"))).await;
            site.signal("a", "go").await;
            let reason = site.after(5, "a").await.reason.unwrap();
            terminate_and_resume(&site).await;
            assert_paused(&site.after(5, "a").await, &reason);
            site.switch_to(declared(&ran, old, defaults)).await;
            assert_eq!(site.result("a").await?, "done");
            Ok(())
        });
    }
}

#[test]
fn a_patch_does_not_rename_an_effect_that_a_resume_has_kept() {
    async fn renaming(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        for name in ["reserve", "cash", "ship"] {
            act(&wf, &ran, if name == "cash" { wf.renamed("cash", "pay") } else { name }).await?;
        }
        Ok(String::new())
    }
    on_strict(flagged, defaults, async |site, ran| {
        site.fail(&ran, "ship", AFTER_AN_UNDONE_STEP).await;
        site.switch_to(declared(&ran, renaming, |kind| kind.build_id("new"))).await;
        site.resume("a", Resume::new()).await?;
        site.result("a").await?;
        assert_eq!(effects(&ran), "reserve cash ship release reserve' ship");
        Ok(())
    });
}

async fn order(wf: Workflow, Outside { ran, flows, counters }: Outside, case: u64) -> Outcome {
    if case >= IN_A_CHILD {
        return wf.child("order", &flows, &(case - IN_A_CHILD)).await;
    }
    let saga = wf.saga();
    let body = async {
        saga.undo(act(&wf, &ran, "refund")).reverses("charge");
        act(&wf, &ran, "charge").await?;
        if case == UNSEEN_CALL {
            let mut call = std::pin::pin!(wf.call("debit", counters.key("total").add_slowly(1)));
            wf.timeout("patience", SECOND / 2, call.as_mut()).await.unwrap_err();
            wf.sleep("nap", 2 * SECOND).await?;
        }
        let shipped = act(&wf, &ran, "ship").await;
        if case == IGNORES_FAILURES { Ok(()) } else { shipped }
    };
    match case {
        DROPPED => wf.timeout("deadline", SECOND * 3 / 2, saga.run(body)).await?,
        _ => saga.run(body).await?,
    }
    Ok(String::new())
}

const DROPPED: u64 = 1;
const UNSEEN_CALL: u64 = 2;
const IGNORES_FAILURES: u64 = 3;
const IN_A_CHILD: u64 = 10;

async fn begin_with_broken_refund(site: &Site, ran: &Ran, case: u64) {
    ran.note("break ship");
    ran.note("break refund");
    site.begin("a", case).await;
    site.world.run_for(10 * SECOND).await;
    ran.note("fix ship");
}

#[test]
fn only_an_acceptance_ends_the_pause_of_a_saga() {
    const FAILED: &str = "an undo action has failed";
    for (case, reasons) in
        [(0, &[FAILED][..]), (DROPPED, &["a saga was dropped"]), (UNSEEN_CALL, &[FAILED, "the call `debit`"])]
    {
        on_strict(order, defaults, move |site, ran| async move {
            begin_with_broken_refund(&site, &ran, case).await;
            let before = effects(&ran);
            for reason in reasons {
                terminate_and_resume(&site).await;
                assert_paused(&site.after(5, "a").await, reason);
                site.resume("a", Resume::new().keep_all()).await?;
                site.cancel("a").await;
                assert_paused(&site.after(5, "a").await, reason);
                terminate(&site).await;
                assert_warned(&site.after(1, "a").await, reason);
                site.resume("a", Resume::new()).await?;
                assert!(site.after(5, "a").await.is_acceptable && site.accept("a").await);
                site.world.run_for(SECOND).await;
            }
            assert_eq!(site.after(5, "a").await.status, Status::Failed);
            assert_refused(site.resume("a", Resume::new()).await, "may have undone");
            assert_eq!(effects(&ran), before);
            Ok(())
        });
    }
}

#[test]
fn a_child_keeps_its_pause_when_its_parent_is_terminated_and_resumed() {
    for case in [0, DROPPED] {
        on_strict(order, defaults, move |site, ran| async move {
            begin_with_broken_refund(&site, &ran, IN_A_CHILD + case).await;
            terminate_and_resume(&site).await;
            assert_eq!(site.after(5, "a").await.status, Status::Waiting);
            assert_eq!(site.with(async |store| listed(&store, Status::Paused).await).await.len(), 1);
            Ok(())
        });
    }
}

#[test]
fn a_saga_that_was_terminated_during_its_undo_actions_finishes_them() {
    for case in [0, IGNORES_FAILURES] {
        on_strict(order, defaults, move |site, ran| async move {
            site.begin("a", case).await;
            site.world.run_for(SECOND * 3 / 2).await;
            site.cancel("a").await;
            site.world.run_for(SECOND / 2).await;
            terminate_and_resume(&site).await;
            assert_eq!(site.after(5, "a").await.status, Status::Cancelled);
            site.resume("a", Resume::new()).await?;
            site.result("a").await?;
            assert_eq!(effects(&ran), "charge ship refund refund charge' ship");
            Ok(())
        });
    }
}

#[test]
fn a_pause_that_was_terminated_at_version_3_outlasts_the_upgrade() {
    // The run was paused for a failed refund, and then terminated.
    from_version(
        (3, "terminated-pause"),
        |ran| declared(ran, order, defaults),
        async move |site, _| {
            assert_refused(site.resume("a", Resume::new()).await, "give `keep-all`");
            site.resume("a", Resume::new().keep_all()).await?;
            assert_paused(&site.after(5, "a").await, "an undo action has failed");
            Ok(())
        },
    );
}

#[test]
fn each_changed_input_is_accepted_by_itself_and_for_one_resume() {
    async fn labelling(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let body = async {
            saga.undo(act(&wf, &ran, "release")).reverses("reserve");
            let reservation = wf.step("reserve", async |_| Ok(ran.note("reserve"))).await?;
            act(&wf, &ran, "label").input(&reservation).await?;
            act(&wf, &ran, "invoice").input(&reservation).await?;
            act(&wf, &ran, "ship").await
        };
        saga.run(body).await.map(|()| String::new())
    }
    on_strict(labelling, defaults, async |site, ran| {
        ran.note("break ship");
        site.fail(&ran, "ship", 0).await;
        for _ in 0..2 {
            site.resume("a", Resume::new().keep("label").keep("invoice")).await?;
            for reason in ["`label` was for 1", "`invoice` was for 1"] {
                assert_paused(&site.after(5, "a").await, reason);
                assert!(site.accept("a").await);
            }
            assert_eq!(site.after(5, "a").await.status, Status::Failed);
        }
        Ok(())
    });
}
