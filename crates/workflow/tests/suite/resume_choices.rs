//! Where the journal leaves room for doubt, a resume asks the operator.

use sim::SECOND;
use workflow::{Failure, Resume, Workflow};

use super::flows::*;
use super::resumes::{act, assert_refused, effects};

/// The reservation is a number that differs in each attempt. With the input 0 a child ships it, and any other input is that child's.
async fn reserving(wf: Workflow, Outside { ran, flows, .. }: Outside, input: u64) -> Outcome {
    if input > 0 {
        return act(&wf, &ran, "ship").await.map(|()| format!("shipped {input}"));
    }
    let saga = wf.saga();
    let body = async {
        saga.undo(act(&wf, &ran, "release")).reverses("reserve");
        let reservation = wf.step("reserve", async |_| Ok(ran.note("reserve") as u64)).await?;
        act(&wf, &ran, "label").input(&reservation).await?;
        wf.child("send", &flows, &reservation).await
    };
    saga.run(body).await
}

#[test]
fn an_operation_whose_input_has_changed_pauses_the_run() {
    on_strict(reserving, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        site.resume("a", Resume::new().keep("label")).await?;
        assert_paused(&site.after(5, "a").await, "`label` was for 1 before the resume, and is for 2 now");
        assert_eq!(site.resume("a", Resume::new().repeat("label")).await?.renewed, ["label"]);
        assert_paused(&site.after(5, "a").await, "resume it with `repeat send`");
        assert_eq!(site.resume("a", Resume::new().repeat("send")).await?.renewed, ["send"]);
        assert_eq!(site.result("a").await?, "shipped 2");
        assert_eq!(effects(&ran), "label ship release label' ship'");
        Ok(())
    });
}

#[test]
fn the_operator_may_repeat_in_advance_or_accept_the_old_result() {
    on_strict(reserving, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        site.resume("a", Resume::new().repeat("send").keep("label")).await?;
        assert!(site.after(5, "a").await.is_acceptable && site.accept("a").await);
        assert_eq!(site.result("a").await?, "shipped 2");
        assert_eq!(effects(&ran), "label ship release ship'");
        Ok(())
    });
}

#[test]
fn a_rewind_after_a_resume_keeps_what_comes_earlier_in_the_function() {
    async fn order(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        saga.undo(act(&wf, &ran, "refund")).reverses("charge");
        let body = async {
            for name in ["charge", "mail", "ship"] {
                act(&wf, &ran, name).await?;
            }
            Ok(String::new())
        };
        saga.run(body).await
    }
    on_strict(order, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        for choices in [Resume::new(), Resume::new().from("mail")] {
            site.resume("a", choices).await?;
            site.result("a").await?;
        }
        assert_eq!(effects(&ran), "charge mail ship refund charge' ship mail' ship'");
        Ok(())
    });
}

#[test]
fn a_rewind_to_a_failed_step_keeps_its_key() {
    async fn alerting(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        act(&wf, &ran, "charge").await?;
        if act(&wf, &ran, "ship").await.is_err() {
            return act(&wf, &ran, "alert").await.and(Err("it has not left".into()));
        }
        Ok(String::new())
    }
    on_strict(alerting, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_refused(site.resume("a", Resume::new()).await, "if `ship` has made it fail, rewind to that");
        site.resume("a", Resume::new().from("ship").keep("alert")).await?;
        site.result("a").await?;
        assert_eq!(effects(&ran), "charge ship alert ship");
        Ok(())
    });
}

#[test]
fn a_rewind_follows_what_the_operator_says_about_compensation() {
    async fn checking(wf: Workflow, Outside { ran, .. }: Outside, fails: u64) -> Outcome {
        act(&wf, &ran, "charge").await?;
        if wf.step("check", async |_| Ok(ran.note("check") == 1)).await? {
            act(&wf, &ran, "refund").await?;
            return if fails > 0 { Err("rejected".into()) } else { Ok("refunded".to_owned()) };
        }
        act(&wf, &ran, "ship").await.map(|()| String::new())
    }
    for fails in [0, 1] {
        on_strict(checking, defaults, move |site, ran| async move {
            site.begin("a", fails).await;
            let choices = Resume::new().from("check");
            if site.result("a").await.is_err() {
                assert_refused(site.resume("a", choices.clone()).await, "has failed by itself");
            }
            site.resume("a", choices.undoes("refund", "charge")).await?;
            site.result("a").await?;
            assert_eq!(effects(&ran), "charge refund charge' ship");
            Ok(())
        });
    }
}

#[test]
fn the_operator_names_the_use_that_was_undone_in_a_loop() {
    /// The charge of this round outlasts its deadline once, and so has no entry.
    async fn looping(wf: Workflow, Outside { ran, .. }: Outside, slow: u64) -> Outcome {
        for round in 0..=slow {
            let charge = wf.step("charge", async |step| {
                ran.note(&format!("charge={}", step.idempotency_key()));
                pass(if round == slow && ran.note("slow") == 1 { 9 } else { 1 }).await;
                Ok(())
            });
            if let Err(failure) = wf.timeout("deadline", 5 * SECOND, charge.repeated()).await {
                return act(&wf, &ran, "refund").await.and(Err(failure));
            }
        }
        Ok(String::new())
    }
    for (slow, reversed, expected) in [
        (1, "charge#2", "charge charge' refund charge''"),
        (2, "charge#3", "charge charge' charge'' refund charge'''"),
        (2, "charge#*", "charge charge' charge'' refund charge''' charge'''' charge'''''"),
    ] {
        on_strict(looping, defaults, move |site, ran| async move {
            site.fail(&ran, "nothing", slow).await;
            assert_refused(
                site.resume("a", Resume::new().undoes("refund", "charge")).await,
                "which use of `charge`",
            );
            site.resume("a", Resume::new().undoes("refund", reversed)).await?;
            site.result("a").await?;
            assert_eq!(effects(&ran), expected);
            Ok(())
        });
    }
}

#[test]
fn an_undo_action_between_two_uses_of_a_step_may_belong_to_either() {
    async fn instalments(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let body = async {
            for round in 0..2 {
                let charge = wf.step("charge", async |step| {
                    ran.note(&format!("charge={}", step.idempotency_key()));
                    if round == 1 && ran.note("second") == 1 {
                        Err(Failure::permanent("no answer"))
                    } else {
                        Ok(())
                    }
                });
                charge.repeated().await?;
                saga.undo(act(&wf, &ran, "refund")).reverses("charge");
            }
            Ok(String::new())
        };
        saga.run(body).await
    }
    on_strict(instalments, defaults, async |site, ran| {
        site.fail(&ran, "nothing", 0).await;
        assert_refused(site.resume("a", Resume::new()).await, "some use of `charge`");
        site.resume("a", Resume::new().undoes("refund", "charge#1")).await?;
        site.result("a").await?;
        assert_eq!(effects(&ran), "charge charge' refund charge'' charge'");
        Ok(())
    });
}

#[test]
fn a_failure_that_has_led_to_a_fallback_is_not_retried() {
    async fn paying(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        if act(&wf, &ran, "card").await.is_err() {
            act(&wf, &ran, "cheque").await?;
        }
        if ran.count("fix card") == 0 { Err("a bad deploy".into()) } else { Ok(String::new()) }
    }
    on_strict(paying, defaults, async |site, ran| {
        site.fail(&ran, "card", 0).await;
        site.resume("a", Resume::new().keep_all()).await?;
        site.result("a").await?;
        assert_eq!(effects(&ran), "card cheque");
        Ok(())
    });
}

#[test]
fn a_refusal_does_not_renew_a_key_that_was_used_before_the_resume() {
    async fn charging(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let charge = wf.step("charge", async |step| {
            ran.note(&format!("charge={}", step.idempotency_key()));
            match ran.note("attempt") {
                1 => Err(Failure::permanent("no answer")),
                2 => Err(Failure::refused("unauthorised")),
                _ => Ok(String::new()),
            }
        });
        charge.await
    }
    on_strict(charging, defaults, async |site, ran| {
        site.fail(&ran, "nothing", 0).await;
        for is_last in [false, true] {
            site.resume("a", Resume::new()).await?;
            assert_eq!(site.result("a").await.is_ok(), is_last);
        }
        assert_eq!(effects(&ran), "charge charge charge");
        Ok(())
    });
}

#[test]
fn a_child_that_refuses_pauses_its_parent_until_it_has_its_choices() {
    async fn family(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64) -> Outcome {
        if depth > 0 {
            act(&wf, &ran, "pack").await?;
            return if ran.count("fix nothing") == 0 {
                Err("a bad deploy".into())
            } else {
                Ok(String::new())
            };
        }
        let saga = wf.saga();
        saga.undo(act(&wf, &ran, "refund")).reverses("charge");
        let body = async {
            act(&wf, &ran, "charge").await?;
            wf.child("send", &flows, &1).await
        };
        saga.run(body).await
    }
    on_strict(family, defaults, async |site, ran| {
        site.fail(&ran, "nothing", 0).await;
        site.resume("a", Resume::new()).await?;
        assert_paused(&site.after(5, "a").await, "has failed by itself");
        site.resume("a", Resume::new().keep_all()).await?;
        site.result("a").await?;
        assert_eq!(effects(&ran), "charge pack refund charge'");
        Ok(())
    });
}
