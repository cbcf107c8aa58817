//! What a resume keeps must still fit what it repeats. These cases come from generated programs.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Resume, Status, Workflow};

use super::builds::on_build;
use super::flows::*;
use super::resumes::{act, assert_refused, effects};
use super::versions::from_version;

#[test]
fn a_dropped_step_does_not_use_its_idempotency_key_for_another_input() {
    async fn drawn(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let number = wf.random("number").await;
        _ = wf.timeout("limit", SECOND / 2, act(&wf, &ran, "pay").input(&number)).await;
        Ok(String::new())
    }
    on_strict(drawn, defaults, async |site, ran| {
        site.begin("a", 0).await;
        site.result("a").await?;
        site.resume("a", Resume::new().from("number")).await?;
        assert_paused(&site.after(5, "a").await, "`repeat pay`");
        assert_eq!(site.resume("a", Resume::new().repeat("pay")).await?.renewed, ["pay"]);
        site.result("a").await?;
        assert_eq!(effects(&ran), "pay pay'");
        Ok(())
    });
}

#[test]
fn a_pause_does_not_offer_to_repeat_a_failure_whose_fallback_stands() {
    async fn paying(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let number = wf.random("number").await;
        if act(&wf, &ran, "card").input(&number).await.is_err() {
            act(&wf, &ran, "invoice").await?;
        }
        act(&wf, &ran, "ship").await.map(|()| String::new())
    }
    on_strict(paying, defaults, async |site, ran| {
        ran.note("break card");
        site.fail(&ran, "ship", 0).await;
        site.resume("a", Resume::new().repeat("number").keep("invoice")).await?;
        assert_paused(&site.after(5, "a").await, "accept its earlier failure, because `invoice` stands");
        assert!(site.accept("a").await);
        site.result("a").await?;
        assert_eq!(effects(&ran), "card invoice ship ship");
        Ok(())
    });
}

/// Each of two rounds prints a label for a new booking.
async fn labels(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
    for _ in 0..2 {
        let number = wf.random("number").await;
        act(&wf, &ran, "book").await?;
        if wf.step("label", async |_| Ok(number)).input(&number).await? != number {
            ran.note("misled");
        }
    }
    act(&wf, &ran, "ship").await.map(|()| String::new())
}

#[test]
fn a_pause_offers_to_repeat_only_the_round_that_has_changed() {
    on_strict(labels, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        site.resume("a", Resume::new().repeat("number#2").keep("book").keep("label")).await?;
        assert_paused(&site.after(5, "a").await, "`repeat label#2`");
        Ok(())
    });
}

#[test]
fn no_copy_of_the_function_gets_a_result_that_a_pause_has_withheld() {
    on_strict(labels, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        site.resume("a", Resume::new().repeat("number#2").repeat("book#2").keep("label")).await?;
        assert_paused(&site.after(5, "a").await, "before the resume");
        site.resume("a", Resume::new().repeat("label").keep("book")).await?;
        site.result("a").await?;
        assert_eq!(ran.count("misled"), 0);
        Ok(())
    });
}

/// It ships before a deadline.
async fn urgent(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
    let end = wf.now("start").await + 20 * SECOND;
    act(&wf, &ran, "pack").await?;
    let number = wf.random("number").await;
    tokio::select! {
        shipped = act(&wf, &ran, "ship").input(&number) => shipped?,
        _ = wf.sleep_until("end", end) => return Ok("late".to_owned()),
    }
    act(&wf, &ran, "mail").await.map(|()| "in time".to_owned())
}

#[test]
fn a_passed_deadline_that_had_never_begun_pauses_the_run() {
    on_strict(urgent, defaults, async |site, ran| {
        site.fail(&ran, "pack", 0).await;
        site.world.run_for(30 * SECOND).await;
        site.resume("a", Resume::new()).await?;
        assert_paused(&site.after(5, "a").await, "the deadline `end` has passed");
        assert_eq!(effects(&ran), "pack pack");
        assert!(site.accept("a").await);
        assert_eq!(site.result("a").await?, "late");
        Ok(())
    });
}

#[test]
fn a_dry_run_names_a_deadline_that_passes_before_the_resume() {
    on_strict(urgent, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        let choices = Resume::new().repeat("start#1").keep("pack");
        let listed = site.resume("a", choices.clone().dry_run()).await?;
        site.world.run_for(30 * SECOND).await;
        assert_eq!(site.resume("a", choices).await?, listed);
        Ok(())
    });
}

#[test]
fn a_repetition_that_ends_a_pause_has_its_deadline_checked() {
    on_strict(urgent, defaults, async |site, ran| {
        site.fail(&ran, "mail", 0).await;
        site.resume("a", Resume::new().repeat("number").keep("ship")).await?;
        assert_paused(&site.after(30, "a").await, "`repeat ship`");
        site.resume("a", Resume::new().repeat("ship")).await?;
        assert_paused(&site.after(5, "a").await, "`repeat start#1`");
        site.resume("a", Resume::new().repeat("start#1").keep("pack")).await?;
        assert_eq!(site.result("a").await?, "in time");
        Ok(())
    });
}

#[test]
fn a_pair_after_the_failure_is_a_question_only_if_an_unpaired_effect_stands() {
    async fn nested(wf: Workflow, Outside { ran, .. }: Outside, charges: u64) -> Outcome {
        if charges > 0 {
            act(&wf, &ran, "charge").await?;
        }
        let (outer, inner) = (wf.saga(), wf.saga());
        let body = async {
            let shipped = outer.with_undo(act(&wf, &ran, "ship"), act(&wf, &ran, "recall")).await;
            inner.run(inner.with_undo(act(&wf, &ran, "book"), act(&wf, &ran, "release"))).await?;
            shipped.map(|()| String::new())
        };
        outer.run(body).await
    }
    on_strict(nested, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["ship"]);
        Ok(site.result("a").await.map(drop)?)
    });
    on_strict(nested, defaults, async |site, ran| {
        site.fail(&ran, "ship", 1).await;
        assert_refused(site.resume("a", Resume::new()).await, "`book` ran after the failure");
        Ok(())
    });
}

#[test]
fn a_rewind_asks_about_compensation_in_a_saga_that_has_failed_for_a_value() {
    async fn rejected(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let body = async {
            for name in ["charge", "check", "refund"] {
                act(&wf, &ran, name).await?;
            }
            Err(Failure::new("rejected"))
        };
        saga.run(body).await
    }
    on_strict(rejected, defaults, async |site, ran| {
        site.fail(&ran, "nothing", 0).await;
        let rewind = Resume::new().from("check");
        assert_refused(site.resume("a", rewind.clone()).await, "has failed by itself");
        assert_eq!(site.resume("a", rewind.undoes("refund", "charge")).await?.repeated, ["charge", "check"]);
        Ok(())
    });
}

#[test]
fn a_rewind_keeps_a_child_that_was_dropped_before_its_target() {
    async fn parent(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64) -> Outcome {
        if depth > 0 {
            return wf.uncancellable(wf.sleep("work", 9 * SECOND)).await.map(|()| String::new());
        }
        _ = wf.timeout("limit", SECOND, wf.child("order", &flows, &1)).await;
        let shipped = act(&wf, &ran, "ship").await;
        wf.uncancellable(wf.sleep("rest", SECOND)).await?;
        shipped.map(|()| String::new())
    }
    on_strict(parent, defaults, async |site, _| {
        site.begin("a", 0).await;
        site.after(3, "a").await;
        site.with(async |store| run(&store, "a").cancel().await).await?;
        site.result("a").await.unwrap_err();
        let rewind = Resume::new().from("ship").repeat("failed:limit").keep_all();
        assert!(!site.resume("a", rewind).await?.renewed.contains(&"order".to_owned()));
        Ok(())
    });
}

#[test]
fn keeping_one_use_of_a_start_does_not_keep_another_that_was_undone() {
    async fn starter(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64) -> Outcome {
        if depth > 0 {
            return Ok(String::new());
        }
        let [first, second] = ["b", "c"].map(|key| flows.key(key));
        let saga = wf.saga();
        let body = async {
            saga.with_undo(wf.start("errand", &first, &1), act(&wf, &ran, "recall")).await?;
            let shipped = act(&wf, &ran, "ship").await;
            wf.start("errand", &second, &1).await?;
            shipped.map(|()| String::new())
        };
        saga.run(body).await
    }
    on_strict(starter, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_refused(site.resume("a", Resume::new()).await, "`keep errand`");
        assert_eq!(site.resume("a", Resume::new().keep("errand")).await?.repeated, ["errand", "ship"]);
        Ok(())
    });
}

#[test]
fn saying_that_a_start_is_no_compensation_does_not_keep_it_once_it_is_undone() {
    async fn starter(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64) -> Outcome {
        if depth > 0 {
            return Ok(String::new());
        }
        let saga = wf.saga();
        let body = async {
            wf.start("errand", &flows.key("b"), &1).await?;
            saga.undo(act(&wf, &ran, "recall"));
            act(&wf, &ran, "ship").await.map(|()| String::new())
        };
        saga.run(body).await
    }
    on_strict(starter, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        let undone = Resume::new().undoes("recall", "errand").dry_run();
        assert_eq!(site.resume("a", undone.clone().keep("errand")).await?.repeated, ["errand", "ship"]);
        assert_eq!(site.resume("a", undone.keep("errand#1")).await?.repeated, ["ship"]);
        Ok(())
    });
}

#[test]
fn a_failure_stays_although_the_last_execution_has_not_reached_its_fallback() {
    async fn paying(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let body = async {
            if saga.with_undo(act(&wf, &ran, "pay"), act(&wf, &ran, "refund")).await.is_err() {
                saga.with_undo(act(&wf, &ran, "book"), act(&wf, &ran, "release")).await?;
                act(&wf, &ran, "invoice").await?;
            }
            act(&wf, &ran, "ship").await.map(|()| String::new())
        };
        saga.run(body).await
    }
    on_strict(paying, defaults, async |site, ran| {
        ran.note("break pay");
        site.fail(&ran, "ship", 0).await;
        ran.note("break book");
        site.resume("a", Resume::new()).await?;
        site.result("a").await.unwrap_err();
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["book"]);
        Ok(())
    });
}

#[test]
fn a_rewind_asks_about_a_step_that_a_deploy_has_added_during_a_resume() {
    async fn steps(wf: Workflow, ran: Ran, names: &str) -> Outcome {
        for name in names.split(' ') {
            let step = act(&wf, &ran, name);
            if name == "pay" { step.added().await? } else { step.await? }
        }
        Ok(String::new())
    }
    let ran = Ran::default();
    let old =
        declared(&ran, |wf, outside, _| steps(wf, outside.ran, "book pack ship"), |kind| kind.build_id("A"));
    on_build(1, old, move |site| {
        let ran = ran.cleared();
        let new = declared(
            &ran,
            |wf, outside, _| steps(wf, outside.ran, "book pay pack ship"),
            |kind| kind.build_id("B"),
        );
        async move {
            site.fail(&ran, "ship", 0).await;
            site.switch_to(new).await;
            site.resume("a", Resume::new().repeat("book")).await?;
            site.result("a").await?;
            let rewind = Resume::new().from("pack");
            assert_refused(site.resume("a", rewind.clone()).await, "`keep pay#1`");
            assert_eq!(site.resume("a", rewind.keep("pay#1")).await?.repeated, ["pack", "ship"]);
            Ok(())
        }
    });
}

#[test]
fn accepting_a_failed_undo_at_version_3_accepts_no_divergence() {
    async fn paying(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let body = async {
            act(&wf, &ran, if ran.count("switch") == 0 { "card" } else { "wallet" }).await?;
            saga.with_undo(act(&wf, &ran, "ship"), act(&wf, &ran, "recall")).await
        };
        saga.run(body).await.map(|()| String::new())
    }
    // `ship` and `recall` have failed, and the run is paused. The build is the one that has written it.
    from_version(
        (3, "failed-undo"),
        |ran| declared(ran, paying, |kind| kind.build_id("88ed29a6db8a")),
        async move |site, ran| {
            assert_paused(&site.after(9, "a").await, "an undo action has failed");
            ran.note("switch");
            assert!(site.accept("a").await);
            assert_paused(&site.after(9, "a").await, "has not reached `card`");
            assert_eq!(effects(&ran), "card ship recall");
            Ok(())
        },
    );
}

#[test]
fn a_parallel_branch_does_not_hide_that_a_swapped_step_has_failed() {
    async fn order(wf: Workflow, ran: Ran, [first, second]: [&str; 2]) -> Outcome {
        let paying = async {
            if act(&wf, &ran, first).await.is_err() {
                return act(&wf, &ran, "release").await;
            }
            act(&wf, &ran, second).await
        };
        let packing = async {
            wf.sleep("rest", 3 * SECOND).await?;
            act(&wf, &ran, "pack").await?;
            wf.receive(Signal::<()>::named("packed")).await
        };
        tokio::try_join!(paying, packing).map(|_| String::new())
    }
    // The hidden step has failed, or was refused.
    for hidden in ["pay", "card"] {
        let old = move |wf, Outside { ran, .. }, _| order(wf, ran, [hidden, "book"]);
        let new = move |wf, Outside { ran, .. }, _| order(wf, ran, ["book", hidden]);
        on_strict(old, defaults, move |site, ran| async move {
            ran.note(&format!("break {hidden}"));
            ran.note("break book");
            site.begin("a", 0).await;
            site.after(9, "a").await;
            site.switch_to(declared(&ran, new, defaults)).await;
            site.signal("a", "packed").await;
            assert_paused(&site.after(9, "a").await, &format!("has not reached `{hidden}`"));
            site.switch_to(declared(&ran, old, defaults)).await;
            assert_eq!(site.after(9, "a").await.status, Status::Completed);
            Ok(())
        });
    }
}

#[test]
fn undone_work_beside_a_kept_failure_is_a_question() {
    async fn joined(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let booking = async {
            saga.with_undo(wf.step("book", async |_| Ok(())), act(&wf, &ran, "release")).await?;
            wf.sleep("rest", 9 * SECOND).await
        };
        let body = async {
            if tokio::try_join!(booking, act(&wf, &ran, "card")).is_err() {
                act(&wf, &ran, "invoice").await?;
            }
            act(&wf, &ran, "ship").await.map(|()| String::new())
        };
        saga.run(body).await
    }
    on_strict(joined, defaults, async |site, ran| {
        ran.note("break card");
        site.fail(&ran, "ship", 0).await;
        assert_refused(site.resume("a", Resume::new()).await, "`book` would not run again");
        assert_eq!(site.resume("a", Resume::new().keep("book#1")).await?.repeated, ["ship"]);
        Ok(site.result("a").await.map(drop)?)
    });
}

#[test]
fn an_effect_that_a_kept_failure_would_leave_behind_is_a_question() {
    /// `card` fails while `label` runs, or after it with the input 1. With 2 it also begins later than `book`.
    async fn joined(wf: Workflow, Outside { ran, .. }: Outside, form: u64) -> Outcome {
        let saga = wf.saga();
        let booking = async {
            saga.with_undo(ran.step(&wf, "book"), act(&wf, &ran, "release")).await?;
            let label = wf.step("label", async |_| {
                pass(if form == 0 { 9 } else { 0 }).await;
                Ok(())
            });
            label.await?;
            wf.sleep("rest", 9 * SECOND).await
        };
        let paying = async {
            if form == 2 {
                wf.sleep("wait", SECOND).await?;
            }
            act(&wf, &ran, "card").await
        };
        let body = async {
            if tokio::try_join!(booking, paying).is_err() {
                act(&wf, &ran, "invoice").await?;
            }
            act(&wf, &ran, "ship").await.map(|()| String::new())
        };
        saga.run(body).await
    }
    for form in 0..3 {
        on_strict(joined, defaults, move |site, ran| async move {
            ran.note("break card");
            site.fail(&ran, "ship", form).await;
            let choices = Resume::new().keep("book#1").keep("invoice");
            assert_refused(site.resume("a", choices.clone()).await, "`label` may be left behind");
            site.resume("a", choices.keep("label#1")).await?;
            site.result("a").await?;
            assert_eq!(effects(&ran), "card invoice ship release ship");
            Ok(())
        });
    }
}

#[test]
fn a_refused_call_is_the_cause_of_the_failure_that_its_pair_returns() {
    async fn nested(wf: Workflow, Outside { ran, counters, .. }: Outside, _: u64) -> Outcome {
        let (outer, inner) = (wf.saga(), wf.saga());
        let debit =
            async { wf.call("debit", counters.key("total").take(1)).await?.map_err(|_| "no funds".into()) };
        let body = async {
            let debited = outer.with_undo(debit, act(&wf, &ran, "credit")).await;
            inner.run(inner.with_undo(act(&wf, &ran, "book"), act(&wf, &ran, "release"))).await?;
            debited.map(|left| left.to_string())
        };
        outer.run(body).await
    }
    on_strict(nested, defaults, async |site, ran| {
        site.fail(&ran, "nothing", 0).await;
        site.with(async |store| counter(&store, "total").add(3).await).await?;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["debit"]);
        assert_eq!(site.result("a").await?, "2");
        assert_eq!(effects(&ran), "book");
        Ok(())
    });
}
