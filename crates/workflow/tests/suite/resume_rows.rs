//! A resume follows recorded facts about failures, loops, signals, deadlines and other runs. Without one, it asks.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Resume, Status, Workflow};

use super::flows::*;
use super::resumes::{act, assert_refused, effects};

/// It fails with the text `503` until `ship` is fixed.
async fn post(wf: &Workflow, ran: &Ran, name: &str) -> Result<(), Failure> {
    let step = wf.step(name, async |step| {
        ran.note(&format!("{name}={}", step.idempotency_key()));
        pass(1).await;
        if ran.count("fix ship") == 0 { Err(Failure::permanent("503")) } else { Ok(()) }
    });
    step.await
}

/// It returns the failure of `ship`, wraps it, or replaces it.
pub(super) async fn outage(wf: Workflow, Outside { ran, .. }: Outside, how: u64) -> Outcome {
    if post(&wf, &ran, "card").await.is_err() {
        act(&wf, &ran, "cheque").await?;
    }
    let Err(failure) = post(&wf, &ran, "ship").await else { return Ok(String::new()) };
    let _best_effort = post(&wf, &ran, "alert").await;
    Err(match how {
        0 => failure,
        1 => Failure::new(format!("not shipped: {failure}")),
        _ => Failure::new("503"),
    })
}

#[test]
fn of_failures_with_one_text_only_the_cause_runs_again() {
    for how in 0..3 {
        on_strict(outage, defaults, move |site, ran| async move {
            site.fail(&ran, "ship", how).await;
            let mut choices = Resume::new().keep("alert");
            if how == 2 {
                assert_refused(site.resume("a", choices.clone().keep_all()).await, "`keep card#1`");
                choices = choices.keep("card#1");
                assert_refused(site.resume("a", choices.clone()).await, "`repeat failed:ship#1`");
                choices = choices.repeat("failed:ship#1");
            } else {
                assert_refused(site.resume("a", Resume::new()).await, "`alert` ran after the failure");
            }
            assert_eq!(site.resume("a", choices).await?.repeated, ["ship"]);
            site.result("a").await?;
            assert_eq!(effects(&ran), "card cheque ship alert ship");
            Ok(())
        });
    }
}

#[test]
fn a_failure_that_waits_in_a_join_does_not_count_as_handled() {
    async fn joined(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let other = async {
            wf.sleep("soon", 2 * SECOND).await?;
            act(&wf, &ran, "mail").await?;
            wf.sleep("later", 9 * SECOND).await
        };
        let (mailed, shipped) = tokio::join!(other, act(&wf, &ran, "ship"));
        mailed.and(shipped).map(|()| String::new())
    }
    on_strict(joined, defaults, async |site, ran| {
        ran.note("break ship");
        site.begin("a", 0).await;
        site.world.run_for(5 * SECOND).await;
        site.cancel("a").await;
        site.result("a").await.unwrap_err();
        ran.note("fix ship");
        assert_refused(site.resume("a", Resume::new()).await, "`repeat failed:ship#1`");
        site.resume("a", Resume::new().repeat("failed:ship#1").keep("mail")).await?;
        site.result("a").await?;
        assert_eq!(effects(&ran), "ship mail ship");
        Ok(())
    });
}

#[test]
fn keeping_an_effect_or_a_signal_keeps_no_failure_of_that_name() {
    async fn twice(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let shipped = act(&wf, &ran, "ship").await;
        ran.step(&wf, "ship").repeated().await?;
        shipped?;
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    on_strict(twice, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_eq!(site.resume("a", Resume::new().keep("ship")).await?.repeated, ["ship"]);
        site.world.run_for(2 * SECOND).await;
        site.cancel("a").await;
        site.result("a").await.unwrap_err();
        assert_eq!(site.resume("a", Resume::new().keep("go")).await?.repeated, ["go"]);
        Ok(())
    });
}

#[test]
fn a_deadline_that_has_not_passed_begins_again_with_its_race() {
    on_strict(punctual, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["charge", "charged", "ship"]);
        Ok(site.result("a").await.map(drop)?)
    });
}

/// The booking with the number `lasting` has no undo action.
pub(super) async fn trip(wf: Workflow, Outside { ran, .. }: Outside, lasting: u64) -> Outcome {
    let saga = wf.saga();
    let body = async {
        for item in 1..=3 {
            if item != lasting {
                saga.undo(act(&wf, &ran, "cancel")).reverses("book");
            }
            act(&wf, &ran, "book").await?;
        }
        act(&wf, &ran, "ship").await.map(|()| String::new())
    };
    saga.run(body).await
}

#[test]
fn reverses_pairs_a_loop_only_if_each_use_has_its_action() {
    for lasting in 0..=3 {
        on_strict(trip, defaults, move |site, ran| async move {
            site.fail(&ran, "ship", lasting).await;
            let mut choices = Resume::new();
            let undone = Vec::from_iter((1..=3).filter(|item| *item != lasting));
            if lasting > 0 {
                assert_refused(site.resume("a", Resume::new().keep_all()).await, "some use of `book`");
                for item in &undone {
                    choices = choices.undoes("cancel", &format!("book#{item}"));
                }
            }
            site.resume("a", choices).await?;
            site.result("a").await?;
            let journal = site.journal("a").await;
            let again = journal.iter().filter(|entry| entry.name == "book").skip(3);
            assert_eq!(Vec::from_iter(again.map(|entry| entry.nth + 1)), undone);
            Ok(())
        });
    }
}

#[test]
fn a_name_that_looks_like_an_item_of_a_map_is_none() {
    async fn by_hand(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        act(&wf, &ran, "leg[0]/pay#1").await?;
        let shipped = act(&wf, &ran, "leg[1]/ship").await;
        if shipped.is_err() {
            act(&wf, &ran, "leg[0]/refund").await?;
        }
        shipped.map(|()| String::new())
    }
    on_strict(by_hand, defaults, async |site, ran| {
        site.fail(&ran, "leg[1]/ship", 0).await;
        assert_refused(site.resume("a", Resume::new().keep("refund")).await, "`leg[0]/refund` ran after");
        let resumed = site.resume("a", Resume::new().undoes("leg[0]/refund", "leg[0]/pay#1")).await?;
        assert_eq!(resumed.repeated, ["leg[0]/pay#1", "leg[1]/ship"]);
        Ok(site.result("a").await.map(drop)?)
    });
}

/// With the input 1 a child does the work.
pub(super) async fn confirmed(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64) -> Outcome {
    if depth > 0 {
        return wf.child("order", &flows, &0).await;
    }
    wf.receive(Signal::<()>::named("approved")).await?;
    let saga = wf.saga();
    let body = async {
        saga.undo(act(&wf, &ran, "refund")).reverses("charge");
        act(&wf, &ran, "charge").await?;
        act(&wf, &ran, "pack").await?;
        wf.receive(Signal::<()>::named("paid")).await?;
        act(&wf, &ran, "ship").await.map(|()| String::new())
    };
    saga.run(body).await
}

#[test]
fn the_operator_decides_on_a_signal_for_undone_work() {
    // If `pack` fails, the signal is unread.
    for (broken, signals) in
        [("ship", ["approved", "paid"]), ("pack", ["approved", "paid"]), ("ship", ["paid", "approved"])]
    {
        on_strict(confirmed, defaults, move |site, ran| async move {
            ran.note(&format!("break {broken}"));
            site.begin("a", 0).await;
            for signal in signals {
                site.signal("a", signal).await;
            }
            site.result("a").await.unwrap_err();
            ran.note(&format!("fix {broken}"));
            assert_refused(site.resume("a", Resume::new().keep_all()).await, "`paid` may answer `charge`");
            let resumed = site.resume("a", Resume::new().repeat("paid").keep("approved")).await?;
            assert_eq!(resumed.details.awaited_signals, ["paid"]);
            assert_eq!(site.after(9, "a").await.status, Status::Waiting);
            site.signal("a", "paid").await;
            site.result("a").await?;

            let rewind = Resume::new().from("charge");
            assert_refused(site.resume("a", rewind.clone()).await, "`keep paid`");
            let rewound = site.resume("a", rewind.keep("paid")).await?;
            assert_eq!(rewound.details.kept_signals, ["paid"]);
            Ok(site.result("a").await.map(drop)?)
        });
    }
}

#[test]
fn a_dry_run_has_the_plan_or_the_question_of_a_child() {
    on_strict(confirmed, defaults, async |site, ran| {
        ran.note("break ship");
        site.begin("a", 1).await;
        let child = site.after(1, "a").await.pending["order"].child.clone().unwrap();
        let child: &str = child.leak().split_once('/').unwrap().1;
        site.signal(child, "approved").await;
        site.signal(child, "paid").await;
        site.result("a").await.unwrap_err();
        ran.note("fix ship");
        let plan = site.resume("a", Resume::new().dry_run()).await?;
        assert!(plan.details.questions[0].contains("`repeat order/paid`"), "{plan:?}");
        site.resume("a", Resume::new()).await?;
        assert_paused(&site.after(1, "a").await, "`repeat order/paid`");
        let resumed = site.resume("a", Resume::new().repeat("order/paid")).await?;
        assert_eq!(resumed.details.repeated_in_children, ["order/charge", "order/ship"]);
        assert_eq!(site.after(9, child).await.status, Status::Waiting);
        site.signal(child, "paid").await;
        Ok(site.result("a").await.map(drop)?)
    });
}

/// With the input 1 an effect that stands may have used the time.
pub(super) async fn punctual(wf: Workflow, Outside { ran, .. }: Outside, mails: u64) -> Outcome {
    let saga = wf.saga();
    let body = async {
        saga.undo(act(&wf, &ran, "refund")).reverses("charge");
        act(&wf, &ran, "charge").await?;
        let end = wf.now("charged").await + 20 * SECOND;
        if mails > 0 {
            act(&wf, &ran, "mail").await?;
        }
        let shipped = async {
            let is_slow = ran.count("fix nothing") < ran.count("break nothing");
            wf.sleep("pack", if is_slow { 30 * SECOND } else { SECOND }).await?;
            act(&wf, &ran, "ship").await.map(|()| String::new())
        };
        tokio::select! {
            shipped = shipped => shipped,
            _ = wf.sleep_until("deadline", end) => Err("too late".into()),
        }
    };
    saga.run(body).await
}

#[tier::slow]
#[test]
fn a_deadline_that_has_passed_gets_a_new_time_or_is_asked_about() {
    // If `ship` fails, the deadline passes only after the run's end.
    for (broken, mails) in [("nothing", 0), ("nothing", 1), ("ship", 0), ("ship", 1)] {
        on_strict(punctual, defaults, move |site, ran| async move {
            site.fail(&ran, broken, mails).await;
            site.world.run_for(30 * SECOND).await;
            let mut choices = Resume::new();
            if mails > 0 {
                assert_refused(site.resume("a", Resume::new()).await, "`repeat charged#1` for a new time");
                choices = choices.repeat("charged#1").keep("mail");
            }
            let resumed = site.resume("a", choices).await?;
            assert_eq!(resumed.details.passed_deadlines, ["deadline"]);
            Ok(site.result("a").await.map(drop)?)
        });
    }
}

#[test]
fn a_random_number_is_drawn_again_if_only_undone_operations_have_used_it() {
    async fn drawing(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        saga.undo(act(&wf, &ran, "refund")).reverses("charge");
        let body = async {
            for name in ["charge", "mail", "card"] {
                wf.random(format!("for {name}")).await;
                act(&wf, &ran, name).await?;
            }
            Ok(String::new())
        };
        saga.run(body).await
    }
    on_strict(drawing, defaults, async |site, ran| {
        site.fail(&ran, "card", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["charge", "for card", "card"]);
        Ok(site.result("a").await.map(drop)?)
    });
}

/// The run with the input 1 is the subscription.
pub(super) async fn subscribing(wf: Workflow, Outside { ran, flows, .. }: Outside, input: u64) -> Outcome {
    if input == 1 {
        wf.receive(Signal::<()>::named("plan")).await?;
        act(&wf, &ran, "welcome").await?;
        return wf.receive(Signal::named("end")).await.map(|()| String::new());
    }
    let subscription = flows.key("b");
    let saga = wf.saga();
    let body = async {
        wf.start("subscribe", &subscription, &1).await?;
        saga.undo(wf.step("unsubscribe", async |_| Ok(subscription.cancel().await.map(drop)?)))
            .reverses("subscribe");
        wf.send_to(&subscription, Signal::named("plan"), &()).await?;
        wf.sleep("settle", 2 * SECOND).await?;
        act(&wf, &ran, "ship").await.map(|()| String::new())
    };
    saga.run(body).await
}

#[test]
fn a_repeated_start_or_signal_takes_effect_or_is_asked_about() {
    on_strict(subscribing, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        let plan = site.resume("a", Resume::new().dry_run()).await?;
        assert_eq!(plan.details.replaced_runs, ["flows/b"]);
        assert_eq!(site.after(1, "b").await.status, Status::Cancelled);
        assert_eq!(site.resume("a", Resume::new()).await?, plan);
        assert_eq!(site.after(9, "b").await.status, Status::Waiting);
        assert!(effects(&ran).contains("welcome'"), "{}", effects(&ran));

        let rewind = Resume::new().from("subscribe");
        assert_refused(site.resume("a", rewind.clone()).await, "`flows/b` has not ended");
        site.signal("b", "end").await;
        site.result("b").await?;
        assert_refused(site.resume("a", rewind.clone()).await, "`repeat subscribe#1` to replace");
        let rewind = rewind.keep("subscribe#1");
        assert_refused(site.resume("a", rewind.clone()).await, "`plan` would have no effect");
        assert_eq!(site.resume("a", rewind.keep("plan#1")).await?.repeated, ["settle", "ship"]);
        Ok(site.result("a").await.map(drop)?)
    });
}
