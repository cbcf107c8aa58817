//! A saga that pairs its operations with `with_undo` undoes exactly what may have taken effect, and is resumed without a question.

use std::collections::BTreeSet;

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Resume, Saga, Status, Workflow};

use super::flows::*;
use super::resumes::{act, effects};

/// It changes the provider's ledger.
async fn post(wf: &Workflow, ran: &Ran, name: &str, item: u64) -> Result<(), Failure> {
    let step = wf.step(name, async |step| {
        ran.note(&format!("{name} {item} {}", step.idempotency_key()));
        pass(1).await;
        Ok(())
    });
    step.input(&item).await
}

async fn book<'a>(wf: &'a Workflow, saga: &Saga<'a>, ran: &'a Ran, item: u64) -> Result<(), Failure> {
    saga.with_undo(post(wf, ran, "book", item), post(wf, ran, "cancel", item)).await
}

/// For each item, how many bookings stand.
fn standing(ran: &Ran) -> Vec<usize> {
    let requests = BTreeSet::from_iter(ran.all());
    let count = |start: String| requests.iter().filter(|request| request.starts_with(&start)).count();
    (0..ITEMS).map(|item| count(format!("book {item} ")) - count(format!("cancel {item} "))).collect()
}

/// Item 0 has no undo action. The input says how it fails, and 9 is the child.
async fn tour(wf: Workflow, Outside { ran, flows, .. }: Outside, how: u64) -> Outcome {
    let (wf, ran) = (&wf, &ran);
    if how == 9 {
        return post(wf, ran, "book", 7).await.map(|()| String::new());
    }
    let saga = &wf.saga();
    let inner = &wf.saga();
    let last = async {
        book(wf, inner, ran, 8).await?;
        let is_broken = ran.count("fix ship") == 0;
        let wait = wf.sleep("wait", if is_broken { 60 * SECOND } else { SECOND });
        match how {
            0 => act(wf, ran, "ship").await,
            1 => act(wf, ran, "ship").await.map_err(|failure| Failure::new(format!("lost: {failure}"))),
            2 => act(wf, ran, "ship").await.map_err(|_| "lost".into()),
            3 if is_broken => Err("a bad deploy".into()),
            4 => wf.timeout("deadline", 5 * SECOND, wait).await,
            _ => wait.await,
        }
    };
    let body = async {
        post(wf, ran, "book", 0).await?;
        for item in 1..3 {
            book(wf, saga, ran, item).await?;
        }
        tokio::try_join!(wf.scope("b", book(wf, saga, ran, 3)), wf.scope("a", book(wf, saga, ran, 4)))?;
        wf.map("items", 5..7, 2, |item| book(wf, saga, ran, item)).await?;
        saga.with_undo(wf.child("agent", &flows, &9), post(wf, ran, "cancel", 7)).await?;
        // More operations than a mark can name.
        let all = |name| wf.map(name, 9..ITEMS, 9, move |item| post(wf, ran, name, item));
        saga.with_undo(all("book"), async move { all("cancel").await.map(drop) }).await?;
        inner.run(last).await
    };
    saga.run(body)
        .await
        .map(|()| String::new())
        .map_err(|failure| if how == 2 { "no tour".into() } else { failure })
}

#[tier::slow]
#[test]
fn each_item_is_booked_once_however_the_saga_has_failed() {
    for how in 0..6 {
        on_strict(tour, defaults, move |site, ran| async move {
            ran.note("break ship");
            site.begin("a", how).await;
            if how == 5 {
                site.world.run_for(20 * SECOND).await;
                site.cancel("a").await;
            }
            site.result("a").await.unwrap_err();
            assert_eq!(standing(&ran), Vec::from_iter((0..ITEMS).map(|item| usize::from(item == 0))));
            ran.note("fix ship");
            site.resume("a", Resume::new()).await?;
            let summary = site.after(20, "a").await;
            assert_eq!(summary.status, Status::Completed, "{how}: {summary:?}");
            assert_eq!(standing(&ran), [1; ITEMS as usize]);
            Ok(())
        });
    }
}

#[test]
fn a_failed_step_is_undone_and_a_refused_call_is_not() {
    async fn order(wf: Workflow, Outside { ran, counters, flows }: Outside, _: u64) -> Outcome {
        let total = counters.key("total");
        let other = flows.key("b");
        let saga = wf.saga();
        let body = async {
            saga.with_undo(wf.call("add", total.add(1)), act(&wf, &ran, "unadd")).await?;
            let _refused = saga.with_undo(wf.call("take", total.take(9)), act(&wf, &ran, "untake")).await?;
            saga.with_undo(wf.send_to(&other, Signal::named("go"), &()), act(&wf, &ran, "stop")).await?;
            saga.with_undo(act(&wf, &ran, "charge"), act(&wf, &ran, "refund")).await
        };
        saga.run(body).await.map(|()| String::new())
    }
    on_strict(order, defaults, async |site, ran| {
        site.fail(&ran, "charge", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["add", "go", "charge"]);
        site.result("a").await?;
        assert_eq!(effects(&ran), "charge refund stop unadd charge'");
        Ok(())
    });
}

#[test]
fn a_saga_with_a_fallback_stays_undone_and_one_beside_the_failure_stays_done() {
    async fn alone(wf: &Workflow, ran: &Ran, names: &[(&str, &str)]) -> Result<(), Failure> {
        let saga = wf.saga();
        let body = async {
            for (name, undo) in names {
                saga.with_undo(act(wf, ran, name), act(wf, ran, undo)).await?;
            }
            Ok(())
        };
        saga.run(body).await
    }
    async fn order(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        if alone(&wf, &ran, &[("card", "refund")]).await.is_err() {
            act(&wf, &ran, "cheque").await?;
        }
        let (shipped, booked) =
            tokio::join!(alone(&wf, &ran, &[("ship", "recall")]), alone(&wf, &ran, &[("book", "cancel"); 5]));
        shipped.and(booked).map(|()| String::new())
    }
    on_strict(order, defaults, async |site, ran| {
        ran.note("break card");
        site.fail(&ran, "ship", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["ship"]);
        Ok(site.result("a").await.map(drop)?)
    });
}

#[test]
fn an_undo_action_gets_its_result_and_the_dry_run_lists_the_charge_that_has_timed_out() {
    async fn collect(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let (wf, ran) = (&wf, &ran);
        let saga = wf.saga();
        let charges = async {
            for invoice in 0..3_u64 {
                let charge = wf.step("charge", move |step| async move {
                    ran.note(&format!("charge={}", step.idempotency_key()));
                    pass(if invoice == 2 && ran.count("fix bank") == 0 { 30 } else { 1 }).await;
                    Ok(invoice)
                });
                let refund = move |payment: Option<u64>| match payment {
                    Some(0) => act(wf, ran, "first"),
                    Some(_) => act(wf, ran, "second"),
                    None => act(wf, ran, "search"),
                };
                saga.with_undo_from(charge.input(&invoice), refund).await?;
            }
            Ok(String::new())
        };
        saga.run(wf.timeout("deadline", 9 * SECOND, charges)).await
    }
    on_strict(collect, defaults, async |site, ran| {
        site.fail(&ran, "bank", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.renewed, ["charge"; 3]);
        site.result("a").await?;
        assert!(effects(&ran).starts_with("charge charge' charge'' search second first charge''' "));
        assert_eq!(BTreeSet::from_iter(effects(&ran).split(' ')).len(), 9);
        Ok(())
    });
}

#[test]
fn a_reference_that_was_drawn_in_an_undone_block_is_drawn_again() {
    async fn order(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let charge = async {
            let reference = wf.random("reference").await;
            act(&wf, &ran, "charge").input(&reference).await
        };
        let body = async {
            saga.with_undo(charge, act(&wf, &ran, "refund")).await?;
            act(&wf, &ran, "ship").await.map(|()| String::new())
        };
        saga.run(body).await
    }
    on_strict(order, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["reference", "charge", "ship"]);
        Ok(site.result("a").await.map(drop)?)
    });
}

const ITEMS: u64 = 19;
