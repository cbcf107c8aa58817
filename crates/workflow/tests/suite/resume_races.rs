//! A resume among deadlines, timeouts, loops and deploys. Most of these cases come from generated programs.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Resume, Workflow};

use super::builds::{Site, on_build};
use super::flows::*;
use super::resume_fallbacks::lingering;
use super::resumes::{act, assert_refused, effects};
use super::versions::from_version;

/// Each of two rounds has a deadline. With the input 1 they have different names.
async fn rounds(wf: Workflow, Outside { ran, .. }: Outside, naming: u64) -> Outcome {
    let saga = wf.saga();
    let body = async {
        for [time, deadline] in
            [["start", "end"], if naming == 0 { ["start", "end"] } else { ["next", "last"] }]
        {
            let end = wf.now(time).await + 20 * SECOND;
            let work = async {
                saga.with_undo(act(&wf, &ran, "charge"), act(&wf, &ran, "refund")).await?;
                act(&wf, &ran, "mail").await
            };
            tokio::select! {
                done = work => done?,
                _ = wf.sleep_until(deadline, end) => return Err("too late".into()),
            }
        }
        act(&wf, &ran, "ship").await.map(|()| String::new())
    };
    saga.run(body).await
}

#[test]
fn each_deadline_gets_its_own_new_time_in_each_resume() {
    for (naming, second) in [(0, "start#2"), (1, "next#1")] {
        on_strict(rounds, defaults, move |site, ran| async move {
            site.fail(&ran, "ship", naming).await;
            ran.note("break ship");
            // No kept operation has used the new times.
            for asked in [&["start#1", second][..], &[]] {
                site.world.run_for(30 * SECOND).await;
                let mut choices = Resume::new().keep("mail");
                for time in asked {
                    assert_refused(site.resume("a", choices.clone()).await, &format!("`repeat {time}`"));
                    choices = choices.repeat(time);
                }
                site.resume("a", choices).await?;
                assert!(site.result("a").await.unwrap_err().to_string().contains("ship is down"));
            }
            Ok(())
        });
    }
}

#[test]
fn a_kept_deadline_that_is_about_to_pass_is_asked_about() {
    on_strict(rounds, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_refused(site.resume("a", Resume::new()).await, "`end` is about to pass");
        site.resume("a", Resume::new().repeat("start").keep("mail")).await?;
        Ok(site.result("a").await.map(drop)?)
    });
}

#[test]
fn an_old_journal_asks_about_each_time_of_a_loop() {
    // The run `a` has failed at `ship`.
    from_version(
        (3, "times-of-a-loop"),
        |ran| declared(ran, rounds, defaults),
        async move |site, _| {
            assert_refused(site.resume("a", Resume::new().repeat("start#2")).await, "`repeat start#1`");
            Ok(())
        },
    );
}

#[test]
fn another_time_before_a_deadline_stays_with_the_idempotency_key_of_its_step() {
    async fn dated(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        wf.now("date").await;
        let end = wf.now("start").await + 600 * SECOND;
        tokio::select! {
            shipped = act(&wf, &ran, "ship") => shipped.map(|()| String::new()),
            _ = wf.sleep_until("end", end) => Err("too late".into()),
        }
    }
    on_strict(dated, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["start", "ship"]);
        Ok(())
    });
}

/// It goes on from a timeout, whose form the input chooses. The run with the input 3 is a child.
async fn tolerant(wf: Workflow, Outside { ran, flows, .. }: Outside, form: u64) -> Outcome {
    if form == 3 {
        return wf.uncancellable(wf.sleep("work", 9 * SECOND)).await.map(|()| String::new());
    }
    let saga = wf.saga();
    let charge = || saga.with_undo(act(&wf, &ran, "charge"), act(&wf, &ran, "refund"));
    let paid = || wf.receive(Signal::<()>::named("paid"));
    let body = async {
        match form {
            0 => _ = wf.timeout("limit", 5 * SECOND, async { tokio::try_join!(charge(), paid()) }).await,
            1 => tokio::select! {
                _ = async { charge().await.and(paid().await) } => {}
                _ = wf.sleep("limit", 5 * SECOND) => {}
            },
            _ => {
                let child = saga.with_undo(wf.child("order", &flows, &3), act(&wf, &ran, "refund"));
                _ = wf.timeout("limit", 5 * SECOND, child).await;
            }
        }
        act(&wf, &ran, "mail").await?;
        act(&wf, &ran, "ship").await.map(|()| String::new())
    };
    saga.run(body).await
}

#[test]
fn the_operator_decides_on_undone_work_inside_a_tolerated_timeout() {
    for form in 0..2 {
        on_strict(tolerant, defaults, move |site, ran| async move {
            site.fail(&ran, "ship", form).await;
            assert_refused(site.resume("a", Resume::new().keep_all()).await, "`repeat failed:limit#1`");
            assert_eq!(site.resume("a", Resume::new().keep("charge#1").dry_run()).await?.repeated, ["ship"]);
            let resumed = site.resume("a", Resume::new().repeat("failed:limit#1").keep_all()).await?;
            assert_eq!(resumed.repeated, ["charge", "limit", "ship"]);
            site.result("a").await?;
            assert_eq!(effects(&ran), "charge mail ship refund charge' ship");
            Ok(())
        });
    }
}

#[test]
fn a_child_that_a_kept_timeout_drops_is_not_listed() {
    on_strict(tolerant, defaults, async |site, ran| {
        site.fail(&ran, "ship", 2).await;
        assert_eq!(site.resume("a", Resume::new().keep_all()).await?.repeated, ["ship"]);
        Ok(site.result("a").await.map(drop)?)
    });
}

#[test]
fn an_old_journal_asks_before_the_kept_failure_of_a_child_overtakes_its_timeout() {
    async fn joined(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64) -> Outcome {
        if depth == 1 {
            wf.uncancellable(wf.sleep("work", 9 * SECOND)).await?;
            return Err("sold out".into());
        }
        let optional = async {
            match wf.timeout("limit", 5 * SECOND, wf.child("order", &flows, &1)).await {
                Err(failure) if failure.is_timeout() => Ok(String::new()),
                ordered => ordered,
            }
        };
        let (shipped, ordered) = tokio::join!(act(&wf, &ran, "ship"), optional);
        shipped.and(ordered)
    }
    // The run `a` has failed at `ship`.
    from_version(
        (3, "child-and-timeout"),
        |ran| declared(ran, joined, defaults),
        async move |site, ran| {
            site.switch_to(lingering(&ran, joined)).await;
            let choices = Resume::new().keep("order#1");
            assert_refused(site.resume("a", choices.clone()).await, "`keep limit#1`");
            assert_eq!(site.resume("a", choices.keep("limit#1")).await?.repeated, ["ship"]);
            Ok(site.result("a").await.map(drop)?)
        },
    );
}

/// Only a second charge has an undo action. With the input 0 there is none, and with 2 a check precedes each.
async fn deposit(wf: Workflow, Outside { ran, .. }: Outside, form: u64) -> Outcome {
    let saga = wf.saga();
    let body = async {
        if form == 2 {
            ran.step(&wf, "check").await?;
        }
        act(&wf, &ran, "charge").await?;
        saga.undo(act(&wf, &ran, "refund")).reverses("charge");
        act(&wf, &ran, "check").await?;
        if form > 0 {
            act(&wf, &ran, "charge").await?;
        }
        Ok::<_, Failure>(String::new())
    };
    saga.run(body).await
}

#[test]
fn an_undo_action_that_may_be_for_the_next_round_is_asked_about() {
    on_strict(deposit, defaults, async |site, ran| {
        site.fail(&ran, "check", 2).await;
        assert_refused(site.resume("a", Resume::new()).await, "some use of `charge`");
        assert_eq!(site.resume("a", Resume::new().undoes("refund", "charge#2")).await?.repeated, ["check"]);
        Ok(site.result("a").await.map(drop)?)
    });
}

#[test]
fn an_undo_action_after_the_only_use_is_trusted_until_a_second_use_begins() {
    for form in 0..2 {
        on_strict(deposit, defaults, move |site, ran| async move {
            site.fail(&ran, "check", form).await;
            site.resume("a", Resume::new()).await?;
            if form == 1 {
                assert_paused(&site.after(9, "a").await, "`refund` may have been meant for the next use");
                assert!(site.accept("a").await);
            }
            Ok(site.result("a").await.map(drop)?)
        });
    }
}

#[test]
fn the_late_failure_of_a_child_is_retried_with_the_timeout_that_has_dropped_it() {
    async fn joined(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64) -> Outcome {
        if depth == 1 {
            let late = async {
                wf.sleep("work", 9 * SECOND).await?;
                act(&wf, &ran, "ship").await
            };
            return wf.uncancellable(late).await.map(|()| String::new());
        }
        let saga = wf.saga();
        let optional = async {
            match wf.timeout("limit", 5 * SECOND, wf.child("order", &flows, &1)).await {
                Err(failure) if failure.is_timeout() => Ok(String::new()),
                ordered => ordered,
            }
        };
        let body = async {
            tokio::try_join!(saga.with_undo(act(&wf, &ran, "charge"), act(&wf, &ran, "refund")), optional)?;
            saga.with_undo(act(&wf, &ran, "pack"), act(&wf, &ran, "unpack")).await?;
            act(&wf, &ran, "ship").await
        };
        saga.run(body).await.map(|()| String::new())
    }
    on_strict(joined, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        site.resume("a", Resume::new()).await?;
        Ok(site.result("a").await.map(drop)?)
    });
}

#[test]
fn a_timeout_that_has_ended_beside_the_cause_is_not_kept() {
    async fn nested(wf: Workflow, _: Outside, _: u64) -> Outcome {
        wf.timeout("outer", 5 * SECOND, wf.timeout("inner", 5 * SECOND, wf.receive(Signal::named("go"))))
            .await
    }
    on_strict(nested, defaults, async |site, ran| {
        site.fail(&ran, "nothing", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["inner", "outer"]);
        Ok(())
    });
    // The run `a` has timed out.
    from_version(
        (3, "nested-timeouts"),
        |ran| declared(ran, nested, defaults),
        async move |site, ran| {
            assert_eq!(site.resume("a", Resume::new().dry_run()).await?.repeated, ["inner", "outer"]);
            site.switch_to(lingering(&ran, nested)).await;
            assert_refused(site.resume("a", Resume::new()).await, "`repeat outer#1`");
            Ok(())
        },
    );
}

#[test]
fn an_old_timeout_after_the_failure_stays_with_its_fallback() {
    async fn late(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let shipped = act(&wf, &ran, "ship").await;
        let paid = wf.timeout("limit", 5 * SECOND, wf.receive(Signal::<()>::named("paid"))).await;
        act(&wf, &ran, if paid.is_ok() { "receipt" } else { "invoice" }).await?;
        shipped.map(|()| String::new())
    }
    // The run `a` has failed at `ship`.
    from_version(
        (3, "timeout-after-failure"),
        |ran| declared(ran, late, defaults),
        async move |site, _| {
            assert_eq!(site.resume("a", Resume::new().keep("invoice")).await?.repeated, ["ship"]);
            Ok(())
        },
    );
}

#[test]
fn an_old_deadline_outside_a_saga_gets_a_new_time() {
    async fn late(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let end = wf.now("start").await + 5 * SECOND;
        tokio::select! {
            signal = wf.receive(Signal::named("go")) => signal,
            _ = wf.sleep_until("end", end) => Err("too late".into()),
        }
    }
    // The run `a` has missed its deadline.
    from_version(
        (3, "deadline-outside-saga"),
        |ran| declared(ran, late, defaults),
        async move |site, _| {
            assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["start", "end"]);
            Ok(())
        },
    );
}

#[test]
fn a_later_failure_with_the_text_of_a_refusal_is_not_the_cause() {
    async fn refused(wf: Workflow, Outside { ran, counters, .. }: Outside, undoes: u64) -> Outcome {
        let failing = || wf.step("other", async |_| Err::<(), _>(Failure::permanent("too little")));
        let saga = wf.saga();
        let body = async {
            let debit = wf.call("debit", counters.key("total").take(1)).await?;
            act(&wf, &ran, "alert").await?;
            match undoes {
                0 => _ = failing().await,
                _ => _ = saga.undo(failing()),
            }
            debit.map(|_| String::new()).map_err(Failure::permanent)
        };
        saga.run(body).await
    }
    on_strict(refused, defaults, async |site, _| {
        site.begin("a", 1).await;
        assert_paused(&site.after(5, "a").await, "an undo action has failed");
        site.accept("a").await;
        site.result("a").await.unwrap_err();
        assert_refused(site.resume("a", Resume::new()).await, "`repeat failed:debit#1`");
        Ok(())
    });
    // The run `a` has failed with the input 0.
    from_version(
        (3, "refusal"),
        |ran| declared(ran, refused, defaults),
        async move |site, _| {
            assert_refused(site.resume("a", Resume::new()).await, "`repeat failed:debit#1`");
            Ok(())
        },
    );
}

#[test]
fn a_failure_in_another_branch_is_asked_about_although_an_effect_follows_it() {
    async fn joined(wf: Workflow, Outside { ran, counters, .. }: Outside, calls: u64) -> Outcome {
        let pay = async {
            let paid = match calls {
                0 => act(&wf, &ran, "pay").await,
                _ => wf.call("pay", counters.key("total").take(1)).await?.map(drop).map_err(Failure::new),
            };
            act(&wf, &ran, "alert").await.and(paid)
        };
        let ship = async {
            wf.sleep("pack", 5 * SECOND).await?;
            act(&wf, &ran, "ship").await
        };
        let (shipped, paid) = tokio::join!(ship, pay);
        shipped.and(paid).map(|()| String::new())
    }
    for calls in 0..2 {
        on_strict(joined, defaults, move |site, ran| async move {
            ran.note("break pay");
            site.fail(&ran, "ship", calls).await;
            assert_refused(site.resume("a", Resume::new()).await, "`repeat failed:pay#1`");
            Ok(())
        });
    }
}

#[test]
fn a_second_failure_can_be_retried_although_it_has_undone_nothing() {
    async fn both(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        act(&wf, &ran, "ship").await.and(act(&wf, &ran, "mail").await).map(|()| String::new())
    }
    on_strict(both, defaults, async |site, ran| {
        ran.note("break mail");
        site.fail(&ran, "ship", 0).await;
        assert_refused(site.resume("a", Resume::new()).await, "add `repeat failed:mail#1`");
        let choices = Resume::new().keep("mail").repeat("failed:mail#1");
        assert_eq!(site.resume("a", choices).await?.repeated, ["ship", "mail"]);
        Ok(())
    });
}

#[test]
fn a_failed_child_that_was_undone_before_an_earlier_resume_starts_anew() {
    async fn parent(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64) -> Outcome {
        if depth > 0 {
            return Err("sold out".into());
        }
        let saga = wf.saga();
        let body = async {
            let _tolerated = saga.with_undo(wf.child("order", &flows, &1), act(&wf, &ran, "refund")).await;
            act(&wf, &ran, "mail").await?;
            act(&wf, &ran, "ship").await.map(|()| String::new())
        };
        saga.run(body).await
    }
    on_strict(parent, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        site.resume("a", Resume::new()).await?;
        site.result("a").await?;
        assert_eq!(site.resume("a", Resume::new().from("order")).await?.renewed, ["order", "mail", "ship"]);
        Ok(site.result("a").await.map(drop)?)
    });
}

/// A run takes the `old` steps, refunds if one fails, and waits. It goes on in a build with the `new` steps. `book` and `pay` fail.
fn after_deploy<T>(
    old: &'static str,
    new: &'static str,
    test: impl Fn(Site) -> T + Copy + Send + Sync + 'static,
) where
    T: Future<Output = sim::Result> + Send + 'static,
{
    async fn steps(wf: Workflow, ran: Ran, names: &str) -> Outcome {
        for name in names.split(' ') {
            let step = act(&wf, &ran, name.trim_start_matches('+'));
            let step = if name.starts_with('+') { step.added() } else { step };
            if step.await.is_err() {
                act(&wf, &ran, "refund").await?;
                break;
            }
        }
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    let ran = Ran::default();
    let old = declared(&ran, move |wf, outside, _| steps(wf, outside.ran, old), |kind| kind.build_id("A"));
    on_build(1, old, move |site| {
        let ran = ran.cleared();
        let new =
            declared(&ran, move |wf, outside, _| steps(wf, outside.ran, new), |kind| kind.build_id("B"));
        async move {
            ran.note("break book");
            ran.note("break pay");
            site.begin("a", 0).await;
            site.after(5, "a").await;
            site.switch_to(new).await;
            site.signal("a", "go").await;
            test(site).await
        }
    });
}

#[test]
fn a_new_failure_must_not_hide_a_failed_step_of_another_build() {
    after_deploy("pay book", "book pay", async |site| {
        assert_paused(&site.after(9, "a").await, "has not reached `pay`");
        Ok(())
    });
}

#[test]
fn a_deploy_must_not_remove_a_failure_that_was_compensated() {
    after_deploy("charge book", "charge", async |site| {
        assert_paused(&site.after(9, "a").await, "has not reached `book`");
        Ok(())
    });
}

#[test]
fn a_rewind_keeps_a_step_that_a_deploy_has_inserted_before_its_target() {
    after_deploy("pack ship", "+charge pack +label ship", async |site| {
        site.result("a").await?;
        assert_eq!(
            site.resume("a", Resume::new().from("pack").keep("go")).await?.repeated,
            ["pack", "ship", "label"]
        );
        Ok(())
    });
}
