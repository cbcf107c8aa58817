//! The shortest code that compiles, and edits without a patch. Each run is right, or pauses before its effect.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Action, Failure, Filter, Resume, Status, Workflow};

use super::builds::Site;
use super::flows::*;

pub(super) async fn deploy<F: Future<Output = Outcome> + Send + 'static>(
    site: &Site,
    ran: &Ran,
    function: impl Fn(Workflow, Outside, u64) -> F + Copy + Send + Sync + 'static,
) {
    site.world.run_for(SECOND).await;
    site.switch_to(declared(ran, function, defaults)).await;
    site.with(async |store| run(&store, "a").retry().await).await.unwrap();
}

/// Each word is a step. `?go` waits for that signal, `!no` fails, and `slow…` never ends.
async fn script(wf: Workflow, ran: Ran, words: &'static str) -> Outcome {
    for word in words.split(' ') {
        match word.split_at(1) {
            ("?", signal) => wf.receive::<()>(Signal::named(signal)).await?,
            ("!", name) => wf.step(name, async |_| Err(Failure::permanent("no"))).await?,
            _ if word.ends_with('…') => {
                let slow = wf.step(word, async |_| {
                    ran.note(word);
                    std::future::pending::<Result<(), Failure>>().await
                });
                slow.timeout(3_600 * SECOND).await?;
            }
            _ => drop(ran.step(&wf, word).await?),
        }
    }
    Ok(String::new())
}

macro_rules! script {
    ($words:expr) => {
        move |wf, Outside { ran, .. }, _| script(wf, ran, $words)
    };
}

#[test]
fn an_edit_without_a_patch_pauses_the_run_before_any_effect_until_the_rollback() {
    for (new, reason) in [
        ("log pay ?go ship", "begins `pay`, and has not reached `charge`"),
        ("log check charge ?go ship", "begins `check`, and has not reached `charge`"),
        ("log charge check ?go ship", "begins `check`, and has not reached `go`"),
        ("charge ?go ship", "has not reached `log`"),
        ("log ship charge ?go", "begins `ship`, and has not reached `charge`"),
        ("log card/charge ?go ship", "begins `card/charge`, and has not reached `charge`"),
        ("log", "has not reached `charge`"),
    ] {
        on_strict(script!("log charge ?go ship"), defaults, move |site, ran| async move {
            site.begin("a", 0).await;
            deploy(&site, &ran, script!(new)).await;
            site.signal("a", "go").await;
            let summary = site.after(1, "a").await;
            assert_paused(&summary, reason);
            assert!(summary.is_acceptable && summary.reason.unwrap().contains("`wf.renamed`"));
            assert_eq!(ran.all(), ["log", "charge"]);
            site.switch_to(declared(&ran, script!("log charge ?go ship"), defaults)).await;
            assert_eq!(site.after(5, "a").await.status, Status::Completed);
            assert_eq!(ran.all(), ["log", "charge", "ship"]);
            Ok(())
        });
    }
}

#[test]
fn a_step_that_is_renamed_during_its_attempt_does_not_run_again() {
    for (old, new) in [("charge…", "pay"), ("log charge…", "log pay")] {
        on_strict(script!(old), defaults, move |site, ran| async move {
            site.begin("a", 0).await;
            deploy(&site, &ran, script!(new)).await;
            assert_paused(&site.after(5, "a").await, "has not reached `charge…`");
            assert_eq!(ran.all().join(" "), old);
            Ok(())
        });
    }
}

#[test]
fn an_acceptance_outlasts_deploys_and_does_not_cover_the_next_edit() {
    on_strict(script!("log charge ?go ship ?end"), defaults, async |site, ran| {
        site.begin("a", 0).await;
        deploy(&site, &ran, script!("check charge ?go ship ?end")).await;
        assert!(site.after(1, "a").await.is_acceptable && site.accept("a").await);
        site.signal("a", "go").await;
        deploy(&site, &ran, script!("check charge ?go ship ?end")).await;
        assert_eq!(site.after(1, "a").await.status, Status::Waiting);
        deploy(&site, &ran, script!("check pay ?go ship ?end")).await;
        assert_paused(&site.after(1, "a").await, "has not reached `charge`");
        assert_eq!(ran.all(), ["log", "charge", "check", "ship"]);
        Ok(())
    });
}

#[test]
fn an_acceptance_does_not_cover_the_next_edit_of_a_step_that_still_lies_ahead() {
    let on_the_way = [("check… charge ?go", "check… pay ?go"), ("?ready charge ?go", "?ready pay ?go")];
    for (first, second) in on_the_way {
        on_strict(script!("charge ?go"), defaults, move |site, ran| async move {
            site.begin("a", 0).await;
            deploy(&site, &ran, script!(first)).await;
            assert!(site.after(1, "a").await.is_acceptable && site.accept("a").await);
            deploy(&site, &ran, script!(second)).await;
            site.signal("a", "ready").await;
            assert_paused(&site.after(5, "a").await, "has not reached `charge`");
            assert!(!ran.all().join(" ").contains("pay"));
            Ok(())
        });
    }
}

#[test]
fn the_second_acceptance_of_a_last_step_is_final() {
    on_strict(script!("charge ?go"), defaults, async |site, ran| {
        site.begin("a", 0).await;
        for _ in 0..2 {
            deploy(&site, &ran, script!("?end")).await;
            assert!(site.after(1, "a").await.is_acceptable && site.accept("a").await);
        }
        deploy(&site, &ran, script!("?end")).await;
        assert_eq!(site.after(1, "a").await.status, Status::Waiting);
        Ok(())
    });
}

#[test]
fn an_accepted_step_that_fails_pauses_the_run_before_it_leaves_a_charge_behind() {
    on_strict(script!("charge ?go"), defaults, async |site, ran| {
        site.begin("a", 0).await;
        deploy(&site, &ran, script!("!check charge ?go")).await;
        assert_paused(&site.after(1, "a").await, "begins `check`");
        site.accept("a").await;
        assert_paused(&site.after(1, "a").await, "`check` has failed before `charge` was reached");
        site.accept("a").await;
        assert_eq!(site.after(1, "a").await.status, Status::Failed);
        Ok(())
    });
}

#[test]
fn one_acceptance_of_a_removed_step_also_serves_a_run_that_is_then_cancelled() {
    on_strict(script!("charge log ?go"), defaults, async |site, ran| {
        site.begin("a", 0).await;
        deploy(&site, &ran, script!("charge ?go")).await;
        assert!(site.after(1, "a").await.is_acceptable && site.accept("a").await);
        site.cancel("a").await;
        assert_eq!(site.after(1, "a").await.status, Status::Cancelled);
        Ok(())
    });
}

#[test]
fn a_resume_after_a_rename_does_not_repeat_a_kept_step() {
    async fn order(wf: Workflow, ran: Ran, name: &str) -> Outcome {
        let saga = wf.saga();
        saga.run(async {
            saga.with_undo(wf.step("hold", async |_| Ok(())), wf.step("release", async |_| Ok(()))).await?;
            ran.step(&wf, name).await?;
            wf.step("ship", async |_| Err(Failure::permanent("no"))).await
        })
        .await
    }
    on_strict(
        |wf, Outside { ran, .. }, _| order(wf, ran, "invoice"),
        defaults,
        async |site, ran| {
            site.begin("a", 0).await;
            site.world.run_for(SECOND).await;
            site.switch_to(declared(&ran, |wf, Outside { ran, .. }, _| order(wf, ran, "bill"), defaults))
                .await;
            site.with(async |store| run(&store, "a").resume().await).await?;
            assert_paused(&site.after(1, "a").await, "has not reached `invoice`");
            assert_eq!(ran.all(), ["invoice"]);
            Ok(())
        },
    );
}

#[test]
fn the_second_use_of_a_step_without_an_input_pauses_and_names_the_remedy() {
    on_strict(script!("pay pay"), defaults, async |site, ran| {
        site.begin("a", 0).await;
        let summary = site.after(1, "a").await;
        assert_paused(&summary, "the step `pay` repeats without an input: write `.input(&item)`");
        assert!(!summary.is_acceptable && ran.all() == ["pay"]);
        Ok(())
    });
}

#[test]
fn a_deploy_that_adds_or_removes_a_use_of_a_name_gives_no_use_the_result_of_another() {
    async fn mails(wf: Workflow, ran: Ran, subjects: &[&str]) -> Outcome {
        for subject in subjects {
            let mail = wf.step("mail", async |_| Ok(ran.note(subject)));
            if subjects.len() > 1 {
                mail.input(subject).await?
            } else {
                mail.await?
            };
            wf.sleep("pace", 60 * SECOND).await?;
        }
        Ok(String::new())
    }
    const ONE: &[&str] = &["receipt"];
    const TWO: &[&str] = &["welcome", "receipt"];
    for (old, new, reason) in [(ONE, TWO, "was recorded without an input"), (TWO, ONE, "is for no input")] {
        on_strict(
            move |wf, Outside { ran, .. }, _| mails(wf, ran, old),
            defaults,
            move |site, ran| async move {
                site.begin("a", 0).await;
                deploy(&site, &ran, move |wf, Outside { ran, .. }, _| mails(wf, ran, new)).await;
                assert_paused(&site.after(200, "a").await, reason);
                assert_eq!(ran.all(), old[..1]);
                Ok(())
            },
        );
    }
}

#[test]
fn a_map_notices_another_order_of_its_items_also_while_they_run() {
    async fn payroll(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let (wf, ran) = (&wf, &ran);
        let people = if ran.all().is_empty() { ["ada", "bob"] } else { ["bob", "ada"] };
        let pay = |person| {
            wf.step("pay", move |_| async move {
                ran.note(person);
                std::future::pending::<Result<(), Failure>>().await
            })
        };
        wf.map("people", people, 1, pay).await.map(|_| String::new())
    }
    on_strict(payroll, unchecked, async |site, ran| {
        site.begin("a", 0).await;
        site.world.run_for(SECOND).await;
        site.restart().await;
        assert_paused(&site.after(5, "a").await, r#"`people[]` was for ["ada","bob"]"#);
        assert_eq!(ran.all(), ["ada"]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_call_gets_no_result_of_another_use_after_a_deploy() {
    /// A negative amount is taken.
    async fn book(wf: Workflow, Outside { counters, .. }: Outside, amounts: &[i64]) -> Outcome {
        for cents in amounts {
            match u64::try_from(*cents) {
                Ok(cents) => drop(wf.call("book", counters.key("ledger").add(cents)).await?),
                Err(_) => drop(wf.call("book", counters.key("ledger").take(cents.unsigned_abs())).await?),
            }
            wf.sleep("pace", 60 * SECOND).await?;
        }
        Ok(String::new())
    }
    for (new, reason) in [
        (&[11][..], None),
        (&[20, 10], Some("has other arguments in this build")),
        (&[20, 30], Some("has other arguments in this build")),
        (&[-10], Some("is for take counters/ledger")),
    ] {
        on_strict(
            |wf, outside, _| book(wf, outside, &[10, 20, 30]),
            defaults,
            move |site, ran| async move {
                site.begin("a", 0).await;
                deploy(&site, &ran, move |wf, outside, _| book(wf, outside, new)).await;
                let summary = site.after(200, "a").await;
                match reason {
                    Some(reason) => assert_paused(&summary, reason),
                    None => assert_eq!((summary.status, summary.warning), (Status::Completed, None)),
                }
                assert_eq!(site.with(async |store| counter(&store, "ledger").add(0).await).await?, 10);
                Ok(())
            },
        );
    }
}

#[test]
fn another_order_does_not_pass_for_a_deploy_that_has_changed_the_fields_of_an_input() {
    async fn payroll(wf: Workflow, ran: Ran, payees: [&str; 2]) -> Outcome {
        for payee in payees {
            let to: serde_json::Value = serde_json::from_str(payee)?;
            wf.step("pay", async |_| Ok(ran.note(payee))).input(&(7, to)).await?;
            wf.sleep("pace", 60 * SECOND).await?;
        }
        Ok(String::new())
    }
    for [one, other] in
        [[r#"{"Employee":1}"#, r#"{"Vendor":2}"#], [r#"{"cents":1}"#, r#"{"cents":1,"bonus":2}"#]]
    {
        on_strict(
            move |wf, Outside { ran, .. }, _| payroll(wf, ran, [one, other]),
            defaults,
            move |site, ran| async move {
                site.begin("a", 0).await;
                deploy(&site, &ran, move |wf, Outside { ran, .. }, _| payroll(wf, ran, [other, one])).await;
                assert_paused(&site.after(200, "a").await, "of `pay` was for");
                assert_eq!(ran.all(), [one]);
                Ok(())
            },
        );
    }
}

#[test]
fn a_deploy_that_adds_an_undo_action_while_the_saga_unwinds_refunds_nobody_twice() {
    async fn batch(wf: Workflow, ran: Ran, refunded: &[&str]) -> Outcome {
        let (wf, ran) = (&wf, &ran);
        let saga = wf.saga();
        saga.run(async {
            for person in ["ada", "bob", "cy"] {
                let charge = wf.step("charge", async |_| Ok(())).input(person);
                let refund = async move {
                    wf.step("refund", async |_| Ok(ran.note(person))).await?;
                    wf.sleep("pace", 60 * SECOND).await
                };
                if refunded.contains(&person) {
                    saga.with_undo(charge, refund).await?;
                } else {
                    charge.await?;
                }
            }
            Err("no".into())
        })
        .await
    }
    on_strict(
        |wf, Outside { ran, .. }, _| batch(wf, ran, &["ada", "bob"]),
        defaults,
        async |site, ran| {
            site.begin("a", 0).await;
            deploy(&site, &ran, |wf, Outside { ran, .. }, _| batch(wf, ran, &["ada", "bob", "cy"])).await;
            assert_paused(&site.after(200, "a").await, "was for `charge#2`, and is for `charge#3`");
            assert_eq!(ran.all(), ["bob"]);
            Ok(())
        },
    );
}

#[test]
fn one_command_accepts_a_deploy_and_no_other_pause() {
    async fn order(wf: Workflow, ran: Ran, words: &'static str) -> Outcome {
        if wf.key() == "refund" {
            let saga = wf.saga();
            saga.undo(wf.step("refund", async |_| Err(Failure::permanent("down"))));
            return saga.run(async { Err("no".into()) }).await;
        }
        script(wf, ran, words).await
    }
    on_strict(
        |wf, Outside { ran, .. }, _| order(wf, ran, "log ?go"),
        defaults,
        async |site, ran| {
            site.begin("a", 0).await;
            site.begin("refund", 0).await;
            deploy(&site, &ran, |wf, Outside { ran, .. }, _| order(wf, ran, "?go")).await;
            assert_eq!(site.after(5, "a").await.status, Status::Paused);
            let paused = Filter::new().status(Status::Paused);
            let tally = site.with(async |store| flows(&store).matching(paused).apply(&Action::Accept).await);
            assert_eq!(tally.await?.unchanged, 1);
            assert_eq!(site.after(1, "a").await.status, Status::Waiting);
            assert_paused(&site.after(0, "refund").await, "an undo action has failed");
            Ok(())
        },
    );
}

#[test]
fn a_request_outside_an_operation_pauses_the_run_before_it_is_sent() {
    async fn bare(wf: Workflow, Outside { counters, flows, .. }: Outside, case: u64) -> Outcome {
        match case {
            0 => drop(counters.key("ada").add(1).await?),
            1 => drop(flows.key("other").start(&9).await?),
            _ => drop(wf.step("inside", async |_| Ok(counters.key("bob").add(1).await?)).await?),
        }
        Ok(String::new())
    }
    on_strict(bare, unchecked, async |site, _| {
        for (case, key) in (0..).zip(["call", "start"]) {
            site.begin(key, case).await;
            assert_paused(&site.after(1, key).await, "write `wf.call(");
        }
        site.begin("step", 2).await;
        site.result("step").await?;
        site.with(async |store| {
            assert_eq!((counter(&store, "ada").add(0).await?, counter(&store, "bob").add(0).await?), (0, 1));
            assert_eq!(run(&store, "other").describe().await, Err(workflow::Error::NotFound));
            Ok(())
        })
        .await
    });
}

#[test]
fn a_saga_refunds_a_declined_card_only_if_an_earlier_attempt_may_have_charged_it() {
    const NAMED: u64 = 1;
    const AFTER_AN_ERROR: u64 = 2;
    async fn order(wf: Workflow, Outside { ran, .. }: Outside, case: u64) -> Outcome {
        let charge = wf.step("charge", async |step| match (case, step.attempt()) {
            (AFTER_AN_ERROR, 1) => Err("timed out".into()),
            _ => Err(Failure::refused("declined")),
        });
        let refund = wf.step("refund", async |_| Ok(_ = ran.note(wf.key())));
        let saga = wf.saga();
        if case == NAMED {
            saga.undo(refund).reverses("charge");
            return saga.run(charge).await;
        }
        saga.run(saga.with_undo(charge, refund)).await
    }
    on_strict(order, defaults, async |site, ran| {
        for (case, key) in (0..).zip(["paired", "named", "after an error"]) {
            site.begin(key, case).await;
            assert_eq!(site.after(10, key).await.status, Status::Failed);
        }
        assert_eq!(ran.all(), ["after an error"]);
        Ok(())
    });
}

#[test]
fn a_resume_asks_about_a_failed_map_that_a_join_has_held() {
    async fn order(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let fail = |name| wf.step(name, async |_| Err::<(), _>(Failure::permanent("down")));
        let shipping = async {
            let shipped = wf.map("parcels", [1], 1, |_| fail("ship")).await;
            ran.step(&wf, "alert").await.and(shipped)
        };
        let billing = async { wf.sleep("later", SECOND).await.and(fail("bill").await) };
        let (shipped, billed) = tokio::join!(shipping, billing);
        billed.and(shipped).map(|_| String::new())
    }
    with_flows(order, defaults, async |store, _| {
        run(&store, "a").execute(&0).await.unwrap_err();
        let question = run(&store, "a").resume().await.unwrap_err().to_string();
        assert!(question.contains("whether it has handled the failure of `parcels[0]/ship`"), "{question}");
        Ok(())
    });
}

#[test]
fn a_resume_asks_about_a_kept_step_that_may_have_used_a_repeated_result() {
    async fn parcel(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let reserve = wf.step("reserve", async |_| Ok(ran.note(wf.key())));
        let saga = wf.saga();
        saga.run(async {
            let reservation = saga.with_undo(reserve, wf.step("release", async |_| Ok(()))).await?;
            let label = wf.step("label", async |_| Ok(reservation)).input("parcel 1").await?;
            let ship = async |_| if reservation > 1 { Ok(()) } else { Err(Failure::permanent("no carrier")) };
            wf.step("ship", ship).await?;
            Ok(format!("{reservation} {label}"))
        })
        .await
    }
    with_flows(parcel, defaults, async |store, _| {
        for (key, answer, result) in
            [("a", Resume::new().repeat("label#1"), "2 2"), ("b", Resume::new().keep("label"), "2 1")]
        {
            let run = run(&store, key);
            run.execute(&0).await.unwrap_err();
            let question = run.resume_with(Resume::new().keep_all()).await.unwrap_err().to_string();
            assert!(question.contains("`label#1` may have used the result of `reserve#1`"), "{question}");
            run.resume_with(answer).await?;
            assert_eq!(run.result().await?, result);
        }
        Ok(())
    });
}
