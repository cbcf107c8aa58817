//! A failure that the function has handled stays, without a question where the run shows that. A fallback may be a signal.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Resume, Workflow};

use super::builds::{Build, Site};
use super::flows::*;
use super::resumes::{act, assert_refused, effects};
use super::versions::from_version;

/// What the function gets over. Release 0.1.4 resumes each of these with each [`Fatal`] without a question.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Handled {
    Refusal,
    Failure,
    /// It has the text of the fatal one.
    EqualFailure,
    Timeout,
    /// It only reads the time.
    Nothing,
}

/// How its saga fails.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fatal {
    Returned,
    Wrapped,
    Replaced,
    Refusal,
}

const HANDLED: [Handled; 5] =
    [Handled::Refusal, Handled::Failure, Handled::EqualFailure, Handled::Timeout, Handled::Nothing];
const FATAL: [Fatal; 4] = [Fatal::Returned, Fatal::Wrapped, Fatal::Replaced, Fatal::Refusal];

async fn order(wf: Workflow, Outside { ran, counters, .. }: Outside, input: u64) -> Outcome {
    let (handled, fatal) = (HANDLED[input as usize / FATAL.len()], FATAL[input as usize % FATAL.len()]);
    let failing =
        |text| wf.step("coupon", move |_| std::future::ready(Err::<(), _>(Failure::permanent(text))));
    let has_failed = match handled {
        Handled::Refusal => wf.call("points", counters.key("points").take(1)).await?.is_err(),
        Handled::Failure => failing("no such coupon").await.is_err(),
        Handled::EqualFailure => failing("ship is down").await.is_err(),
        Handled::Timeout => {
            wf.timeout("quote", SECOND, wf.receive(Signal::<()>::named("quoted"))).await.is_err()
        }
        Handled::Nothing => wf.now("ordered").await < std::time::UNIX_EPOCH,
    };
    if has_failed {
        act(&wf, &ran, "invoice").await?;
    }
    let saga = wf.saga();
    let body = async {
        saga.undo(act(&wf, &ran, "refund")).reverses("charge");
        act(&wf, &ran, "charge").await?;
        let shipped = act(&wf, &ran, "ship");
        match fatal {
            Fatal::Returned => shipped.await,
            Fatal::Wrapped => {
                shipped.await.map_err(|failure| Failure::new(format!("not shipped: {failure}")))
            }
            Fatal::Replaced => shipped.await.map_err(|_| Failure::new("not shipped")),
            Fatal::Refusal => match wf.call("stock", counters.key("stock").take(1)).await? {
                Ok(_) => Ok(()),
                Err(_) => Err(Failure::new("sold out")),
            },
        }
    };
    saga.run(body).await.map(|()| String::new())
}

/// A deploy whose function waits where it has failed, so that a resume cannot replay the failure.
pub(super) fn lingering<F>(
    ran: &Ran,
    function: impl Fn(Workflow, Outside, u64) -> F + Copy + Send + Sync + 'static,
) -> Build
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let lingering = move |wf, outside, input| {
        let outcome = function(wf, outside, input);
        async {
            match outcome.await {
                Err(_) => std::future::pending().await,
                completed => completed,
            }
        }
    };
    declared(ran, lingering, defaults)
}

fn reworded(ran: &Ran) -> Build {
    let reworded = async |wf, outside, input| {
        order(wf, outside, input).await.map_err(|failure| Failure::new(format!("sorry: {failure}")))
    };
    declared(ran, reworded, defaults)
}

/// Fails a run of each combination, and resumes them without choices.
fn check_orders(deploy: Option<fn(&Ran) -> Build>) {
    on_strict(order, defaults, move |site, ran| async move {
        let all = HANDLED.into_iter().flat_map(|handled| FATAL.map(|fatal| (handled, fatal)));
        let runs = Vec::from_iter((0..).zip(all).map(|(input, case)| (&*format!("{case:?}").leak(), input)));
        ran.note("break ship");
        for (key, input) in &runs {
            site.begin(key, *input).await;
        }
        for (key, _) in &runs {
            site.result(key).await.unwrap_err();
        }
        let invoices = effects(&ran).matches("invoice").count();
        ran.note("fix ship");
        for counter_key in ["stock", "points"] {
            site.with(async move |store| counter(&store, counter_key).add(99).await).await?;
        }
        if let Some(deploy) = deploy {
            site.switch_to(deploy(&ran)).await;
        }
        for (key, _) in &runs {
            let resumed = site.resume(key, Resume::new()).await.map_err(|error| format!("{key}: {error}"))?;
            let last = if key.ends_with("Refusal)") { "stock" } else { "ship" };
            assert_eq!(resumed.repeated, ["charge", last], "{key}");
        }
        for (key, _) in &runs {
            site.result(key).await?;
        }
        assert_eq!(effects(&ran).matches("invoice").count(), invoices);
        Ok(())
    });
}

#[test]
fn a_handled_failure_raises_no_question_when_a_later_saga_fails() {
    check_orders(None);
}

#[tier::slow]
#[test]
fn a_handled_failure_raises_no_question_after_a_deploy() {
    check_orders(Some(reworded));
    check_orders(Some(|ran| lingering(ran, order)));
}

/// If the card is declined, the customer pays by a transfer. A bug then fails the run, with a failure of its own or with that of the card.
async fn paying(wf: Workflow, Outside { ran, .. }: Outside, returns_decline: u64) -> Outcome {
    if let Err(decline) = act(&wf, &ran, "card").await {
        wf.receive(Signal::<()>::named("transferred")).await?;
        return Err(if returns_decline > 0 { decline } else { "a bad reference".into() });
    }
    Ok(String::new())
}

async fn paying_without_bug(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
    if act(&wf, &ran, "card").await.is_err() {
        wf.receive(Signal::<()>::named("transferred")).await?;
    }
    act(&wf, &ran, "ship").await.map(|()| String::new())
}

#[test]
fn a_resume_offers_to_keep_a_failure_that_a_signal_has_made_up_for() {
    async fn check(site: Site, ran: Ran) -> sim::Result {
        ran.note("fix card");
        assert_refused(site.resume("a", Resume::new()).await, "`keep card#1`");
        site.switch_to(declared(&ran, paying_without_bug, defaults)).await;
        assert_refused(site.resume("a", Resume::new()).await, "`keep card#1`");
        site.resume("a", Resume::new().keep("card#1")).await?;
        site.result("a").await?;
        assert_eq!(effects(&ran), "card ship");
        Ok(())
    }
    for (version, returns_decline, seconds_to_signal) in
        [(4, 0, 0), (4, 0, 5), (4, 1, 0), (3, 0, 0), (3, 1, 5)]
    {
        let name = format!("transferred-{returns_decline}-{seconds_to_signal}");
        // `card` has failed, the signal has come after that time, and the run has failed.
        from_version((version, &name), |ran| declared(ran, paying, defaults), check);
    }
}

#[test]
fn a_failure_stays_if_the_function_has_gone_on_from_its_signal() {
    async fn insured(wf: Workflow, Outside { ran, counters, .. }: Outside, _: u64) -> Outcome {
        if act(&wf, &ran, "card").await.is_err() {
            wf.receive(Signal::<()>::named("transferred")).await?;
        }
        Ok(wf.call("stock", counters.key("stock").take(1)).await??.to_string())
    }
    on_strict(insured, defaults, async |site, ran| {
        ran.note("break card");
        site.begin("a", 0).await;
        site.world.run_for(5 * SECOND).await;
        site.signal("a", "transferred").await;
        site.result("a").await.unwrap_err();
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["stock"]);
        Ok(())
    });
}

#[test]
fn a_handled_timeout_stays_when_a_later_failure_gets_another_text() {
    async fn quoted(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        if wf.timeout("quote", SECOND, wf.receive(Signal::<()>::named("quoted"))).await.is_err() {
            act(&wf, &ran, "invoice").await?;
        }
        act(&wf, &ran, "ship").await.map(|()| String::new()).map_err(|_| Failure::new("not shipped"))
    }
    on_strict(quoted, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["ship"]);
        Ok(())
    });
}

#[test]
fn a_resume_offers_to_keep_a_timeout_or_a_raced_failure_that_a_signal_has_made_up_for() {
    async fn paying(wf: Workflow, Outside { ran, .. }: Outside, is_raced: u64) -> Outcome {
        let mut transfer = std::pin::pin!(wf.receive(Signal::<()>::named("transferred")).into_future());
        let paid = if is_raced > 0 {
            tokio::select! {
                biased;
                paid = act(&wf, &ran, "card") => paid,
                paid = &mut transfer => paid,
            }
        } else {
            let card = wf.step("card", |_| std::future::pending::<Result<(), Failure>>());
            wf.timeout("limit", SECOND, card).await
        };
        if let Err(failure) = paid {
            transfer.await?;
            return Err(Failure::new(format!("a bad reference after: {failure}")));
        }
        Ok(String::new())
    }
    for (version, is_raced, failed) in
        [(4, 0, "limit#1"), (3, 0, "limit#1"), (4, 1, "card#1"), (3, 1, "card#1")]
    {
        // `card` has timed out or failed, the signal has come after 5 s, and the run has failed.
        from_version(
            (version, &format!("made-up-{is_raced}")),
            |ran| declared(ran, paying, defaults),
            move |site, _| async move {
                assert_refused(site.resume("a", Resume::new()).await, &format!("`keep {failed}`"));
                let kept = site.resume("a", Resume::new().keep(failed).keep_all().dry_run()).await?;
                assert_eq!(kept.repeated, [""; 0], "{version} {failed}");
                Ok(())
            },
        );
    }
}
