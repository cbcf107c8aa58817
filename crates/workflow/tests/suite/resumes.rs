//! A resumed run repeats no effect that still stands, and trusts none that was undone.

use std::collections::BTreeSet;

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Error, Failure, Operation, Resume, Resumed, Status, Workflow};

use super::builds::Site;
use super::flows::*;

/// A step that notes its name and its idempotency key. It fails while the note `break <name>` is more frequent than `fix <name>`.
pub(super) fn act<'a>(wf: &'a Workflow, ran: &'a Ran, name: &'a str) -> Operation<'a, ()> {
    wf.step(name, move |step| async move {
        ran.note(&format!("{name}={}", step.idempotency_key()));
        pass(1).await;
        match ran.count(&format!("break {name}")) > ran.count(&format!("fix {name}")) {
            true if name == "card" => Err(Failure::refused("declined")),
            true => Err(Failure::permanent(format_args!("{name} is down"))),
            false => Ok(()),
        }
    })
    .repeated()
}

/// The steps that have run. Each further idempotency key of a name adds a `'`.
pub(super) fn effects(ran: &Ran) -> String {
    let all = ran.all();
    let steps = Vec::from_iter(all.iter().filter_map(|noted| noted.split_once('=')));
    let shown = |(name, key): &(&str, &str)| {
        let earlier = steps.iter().take_while(|step| step.1 != *key).filter(|step| step.0 == *name);
        format!("{name}{}", "'".repeat(BTreeSet::from_iter(earlier).len()))
    };
    Vec::from_iter(steps.iter().map(shown)).join(" ")
}

impl Site {
    pub(super) async fn resume(&self, key: &'static str, choices: Resume) -> Result<Resumed, Error> {
        self.with(async move |store| run(&store, key).resume_with(choices).await).await
    }

    /// Starts a run whose step of this name fails once.
    pub(super) async fn fail(&self, ran: &Ran, name: &str, input: u64) {
        ran.note(&format!("break {name}"));
        self.begin("a", input).await;
        assert!(matches!(self.result("a").await, Err(Error::Failed(_))));
        ran.note(&format!("fix {name}"));
    }

    async fn total(&self) -> u64 {
        self.with(async |store| counter(&store, "total").add(0).await).await.unwrap()
    }
}

#[track_caller]
pub(super) fn assert_refused(resumed: Result<Resumed, Error>, reason: &str) {
    let error = resumed.unwrap_err();
    assert!(matches!(&error, Error::Invalid { reason: text } if text.contains(reason)), "{error:?}");
}

async fn plain(wf: Workflow, Outside { ran, counters, .. }: Outside, _: u64) -> Outcome {
    wf.call("debit", counters.key("total").add(1)).await?;
    for name in ["card", "ship", "mail"] {
        act(&wf, &ran, name).await?;
    }
    Ok("done".to_owned())
}

#[test]
fn the_failed_step_runs_again_and_gets_a_new_key_only_if_it_was_refused() {
    for (name, expected) in [("ship", "card ship ship mail"), ("card", "card card' ship mail")] {
        on_strict(
            plain,
            |kind| kind.retention(60 * SECOND),
            move |site, ran| async move {
                site.fail(&ran, name, 0).await;
                let plan = site.resume("a", Resume::new().dry_run()).await?;
                assert_eq!(
                    (&plan.repeated, plan.renewed.len()),
                    (&vec![name.to_owned()], usize::from(name == "card"))
                );
                assert_eq!(site.after(58, "a").await.status, Status::Failed);
                assert_eq!(site.resume("a", Resume::new()).await?, plan);
                assert!(!site.resume("a", Resume::new()).await?.is_changed);
                assert_eq!(site.result("a").await?, "done");
                assert_eq!((effects(&ran), site.total().await), (expected.to_owned(), 1));
                let (summary, journal) = (site.after(30, "a").await, site.journal("a").await);
                let note = summary.resumed[0];
                assert_eq!(Vec::from_iter(journal[note as usize].voided(note)), [note - 1]);
                assert_refused(site.resume("a", Resume::new()).await, "it has completed");
                Ok(())
            },
        );
    }
}

#[test]
fn a_rewind_repeats_an_operation_and_all_later_ones_with_new_keys() {
    on_flows(1, plain, defaults, async |site, ran| {
        site.begin("a", 0).await;
        assert_refused(site.resume("a", Resume::new().from("card")).await, "cancel it first");
        site.result("a").await?;
        assert_refused(
            site.resume("a", Resume::new().from("shop")).await,
            "no operation `shop`, only `card`, `debit`",
        );
        assert_refused(site.resume("a", Resume::new().from("ship#2")).await, "no operation `ship#2`");
        for from in ["ship", "mail#1"] {
            site.resume("a", Resume::new().from(from)).await?;
            site.result("a").await?;
        }
        assert_eq!((effects(&ran), site.total().await), ("card ship mail ship' mail' mail''".to_owned(), 1));
        assert_eq!(site.resume("none", Resume::new()).await, Err(Error::NotFound));
        Ok(())
    });
}

/// With the input 1 its undo actions say what they reverse, and with 2 one of them names no operation.
async fn order(wf: Workflow, Outside { ran, counters, .. }: Outside, naming: u64) -> Outcome {
    let (total, saga) = (counters.key("total"), wf.saga());
    let body = async {
        wf.call("reserve", total.add(1)).await?;
        let release = saga.undo(async { wf.call("release", total.take(1)).await.map(drop) });
        let refund = saga.undo(act(&wf, &ran, "refund"));
        if naming > 0 {
            release.reverses("reserve");
            refund.reverses(if naming == 1 { "charge" } else { "chrage" });
        }
        for name in ["charge", "mail", "ship"] {
            act(&wf, &ran, name).await?;
        }
        Ok("done".to_owned())
    };
    saga.run(body).await
}

#[test]
fn what_a_saga_has_undone_runs_again_and_can_be_undone_again() {
    on_strict(order, defaults, async |site, ran| {
        ran.note("break ship");
        site.fail(&ran, "ship", 1).await;
        for expected_total in [0, 1] {
            let resumed = site.resume("a", Resume::new().keep("mail")).await?;
            assert_eq!(
                (resumed.repeated.join(" "), resumed.renewed.join(" ")),
                ("reserve charge ship".into(), "charge".into())
            );
            assert_eq!(site.result("a").await.is_ok(), expected_total == 1);
            assert_eq!(site.total().await, expected_total);
            ran.note("fix ship");
        }
        assert_eq!(effects(&ran), "charge mail ship refund charge' ship refund' charge'' ship");
        Ok(())
    });
}

#[test]
fn the_operator_says_what_an_undo_action_has_reversed_if_the_function_has_not() {
    for naming in [0, 2] {
        on_strict(order, defaults, move |site, ran| async move {
            site.fail(&ran, "ship", naming).await;
            let doubtful = if naming == 0 { "`refund`, `release` ran after" } else { "`refund` ran after" };
            assert_refused(site.resume("a", Resume::new()).await, doubtful);
            let choices = Resume::new().undoes("release", "reserve");
            assert_refused(
                site.resume("a", choices.clone().undoes("refund", "pay")).await,
                "no operation `pay` before `refund`",
            );
            site.resume("a", choices.undoes("refund", "charge").keep("mail")).await?;
            assert_eq!(site.result("a").await?, "done");
            assert_eq!(
                (effects(&ran), site.total().await),
                ("charge mail ship refund charge' ship".to_owned(), 1)
            );
            Ok(())
        });
    }
}

#[test]
fn handwritten_compensation_must_be_classified() {
    async fn by_hand(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        act(&wf, &ran, "charge").await?;
        if let Err(failure) = act(&wf, &ran, "ship").await {
            act(&wf, &ran, "refund").await?;
            act(&wf, &ran, "alert").await?;
            return Err(Failure::new(format_args!("not shipped: {failure}")));
        }
        Ok("done".to_owned())
    }
    on_flows(1, by_hand, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_refused(site.resume("a", Resume::new()).await, "`alert`, `refund` ran after");
        let choices = Resume::new().undoes("refund", "charge");
        assert_refused(site.resume("a", choices.clone()).await, "`alert` ran after");
        site.resume("a", choices.keep("alert")).await?;
        assert_eq!(site.result("a").await?, "done");
        assert_eq!(effects(&ran), "charge ship refund alert charge' ship");
        Ok(())
    });
}

#[test]
fn an_undone_step_without_an_entry_gets_a_new_key() {
    async fn racing(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let charge = async {
            wf.sleep("soon", SECOND / 2).await?;
            saga.undo(act(&wf, &ran, "refund")).reverses("charge");
            act(&wf, &ran, "charge").await
        };
        saga.run(async { tokio::try_join!(act(&wf, &ran, "ship"), charge) }).await.map(|_| String::new())
    }
    on_strict(racing, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        site.resume("a", Resume::new()).await?;
        site.result("a").await?;
        assert!(
            effects(&ran).starts_with("ship charge refund") && effects(&ran).contains("charge'"),
            "{}",
            effects(&ran)
        );
        Ok(())
    });
}

#[test]
fn a_refusal_a_timeout_a_cancellation_and_a_termination_are_resumed() {
    async fn slow(wf: Workflow, Outside { ran, counters, .. }: Outside, _: u64) -> Outcome {
        act(&wf, &ran, "quote").await?;
        wf.call("debit", counters.key("total").take(1)).await??;
        wf.timeout("deadline", 30 * SECOND, wf.receive(Signal::<()>::named("approved"))).await?;
        act(&wf, &ran, "ship").await.map(|()| "done".to_owned())
    }
    on_strict(slow, defaults, async |site, ran| {
        site.begin("a", 0).await;
        assert_eq!(site.result("a").await.unwrap_err().to_string(), "the run has no result: too little");
        site.with(async |store| counter(&store, "total").add(5).await).await?;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["debit"]);
        assert!(site.result("a").await.unwrap_err().to_string().contains("`deadline` has passed"));
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["deadline"]);
        site.cancel("a").await;
        assert_eq!(site.after(1, "a").await.status, Status::Cancelled);
        site.resume("a", Resume::new()).await?;
        site.signal("a", "approved").await;
        site.world.run_for(SECOND / 2).await;
        site.with(async |store| run(&store, "a").terminate().await).await?;
        assert_refused(site.resume("a", Resume::new().from("quote")).await, "a terminated run");
        site.resume("a", Resume::new()).await?;
        assert_eq!(site.result("a").await?, "done");
        assert_eq!((effects(&ran), site.total().await), ("quote ship ship".to_owned(), 4));
        Ok(())
    });
}

#[test]
fn a_function_that_has_failed_by_itself_is_resumed_only_on_the_operators_word() {
    async fn buggy(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        act(&wf, &ran, "card").await.and(Err("a bad deploy".into()))
    }
    on_strict(buggy, defaults, async |site, ran| {
        site.fail(&ran, "nothing", 0).await;
        site.switch_to(declared(&ran, plain, defaults)).await;
        assert_refused(site.resume("a", Resume::new()).await, "has failed by itself");
        site.resume("a", Resume::new().keep_all()).await?;
        assert_paused(&site.after(1, "a").await, "has not reached `card`");
        site.accept("a").await;
        assert_eq!(
            (site.result("a").await?, effects(&ran)),
            ("done".to_owned(), "card ship mail".to_owned())
        );
        Ok(())
    });
}

/// With the input 9 it has three children. The middle one ships.
async fn batch(wf: Workflow, Outside { ran, flows, counters }: Outside, input: u64) -> Outcome {
    if input == 9 {
        let children = wf.map("items", [0, 1, 2], 3, async |item| {
            wf.child("item", &flows, &item).await?;
            wf.sleep("rest", 2 * SECOND).await?;
            wf.call("count", counters.key("total").add(100)).await
        });
        return Ok(children.await?.len().to_string());
    }
    wf.call("debit", counters.key("total").add(1)).await?;
    act(&wf, &ran, if input == 1 { "ship" } else { "mail" }).await.map(|()| String::new())
}

#[test]
fn a_parent_resumes_its_failed_child_and_keeps_the_other_items() {
    on_strict(batch, defaults, async |site, ran| {
        site.fail(&ran, "ship", 9).await;
        assert_eq!(site.total().await, 203);
        let child = site.with(async |store| listed(&store, Status::Failed).await.pop().unwrap()).await;
        assert_refused(
            site.with(async move |store| run(&store, &child).resume().await).await,
            "resume the parent",
        );
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["items[1]/item"]);
        assert_eq!((site.result("a").await?, site.total().await), ("3".to_owned(), 303));
        assert!(
            effects(&ran).ends_with(" ship")
                && ran.all().iter().filter(|noted| noted.contains('=')).count() == 4
        );
        Ok(())
    });
}

#[test]
fn a_failed_child_that_no_longer_exists_is_not_started_again_in_silence() {
    on_strict(batch, defaults, async |site, ran| {
        site.fail(&ran, "ship", 9).await;
        site.with(async |store| {
            run(&store, &listed(&store, Status::Failed).await.pop().unwrap()).delete().await
        })
        .await?;
        site.resume("a", Resume::new()).await?;
        assert_paused(
            &site.after(1, "a").await,
            "the child `items[1]/item` was not resumed: it no longer exists",
        );
        assert_eq!(site.total().await, 203);
        site.resume("a", Resume::new().repeat("items[1]/item")).await?;
        assert_eq!((site.result("a").await?, site.total().await), ("3".to_owned(), 304));
        Ok(())
    });
}

#[test]
fn a_failure_converts_into_an_anyhow_error() {
    let failing = || -> anyhow::Result<()> { Ok(Err(Failure::permanent("declined"))?) };
    assert_eq!(failing().unwrap_err().downcast::<Failure>().unwrap().message(), "declined");
}

#[test]
fn a_resume_right_after_a_termination_waits_for_the_children() {
    async fn family(wf: Workflow, Outside { flows, ran, .. }: Outside, depth: u64) -> Outcome {
        if depth == 0 {
            return wf.child("child", &flows, &1).await;
        }
        wf.sleep("nap", 5 * SECOND).await?;
        ran.step(&wf, "work").await
    }
    on_strict(family, defaults, async |site, ran| {
        site.begin("a", 0).await;
        site.world.run_for(SECOND).await;
        let resumed = site.with(async |store| {
            run(&store, "a").terminate().await?;
            run(&store, "a").resume().await
        });
        assert!(resumed.await?.is_changed);
        assert_eq!((site.result("a").await?, ran.count("work")), ("work".to_owned(), 1));
        Ok(())
    });
}
