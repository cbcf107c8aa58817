//! One resume covers all items of a `map` that have failed, and no others.

use futures_util::future::join_all;
use sim::SECOND;
use workflow::{Failure, Resume, Workflow};

use super::flows::*;
use super::resumes::{act, assert_refused, effects};

const CHARGES: [&str; 3] = ["charge0", "charge1", "charge2"];
const REFUNDS: [&str; 3] = ["refund0", "refund1", "refund2"];

/// It fails until `ship` is fixed: by a step, by a deadline, or by itself. Each item ends before the next one fails.
async fn item(wf: &Workflow, ran: &Ran, index: usize, how: u64) -> Result<(), Failure> {
    let saga = wf.saga();
    saga.undo(act(wf, ran, REFUNDS[index])).reverses(CHARGES[index]);
    let body = async {
        wf.sleep("turn", 20 * SECOND * index as u32).await?;
        act(wf, ran, CHARGES[index]).await?;
        let is_broken = ran.count("fix ship") == 0;
        let slow = wf.step("slow", async |_| {
            pass(if is_broken { 9 } else { 1 }).await;
            Ok(())
        });
        match how {
            0 => act(wf, ran, "ship").await,
            1 => wf.timeout("deadline", 5 * SECOND, slow).await,
            _ if is_broken => Err("a bad deploy".into()),
            _ => Ok(()),
        }
    };
    saga.run(body).await
}

#[track_caller]
fn assert_each_is_charged_once_more(ran: &Ran) {
    let effects = effects(ran);
    let mut payments = Vec::from_iter(effects.split(' ').filter(|name| !name.starts_with("ship")));
    payments.sort_unstable();
    assert_eq!(
        payments.join(" "),
        "charge0 charge0' charge1 charge1' charge2 charge2' refund0 refund1 refund2"
    );
}

#[tier::slow]
#[test]
fn all_failed_items_are_resumed_at_once() {
    async fn payroll(wf: Workflow, Outside { ran, .. }: Outside, how: u64) -> Outcome {
        wf.map("people", 0..3, 3, |index| item(&wf, &ran, index, how)).await.map(|_| String::new())
    }
    for how in 0..3 {
        on_strict(payroll, defaults, move |site, ran| async move {
            site.fail(&ran, "ship", how).await;
            site.resume("a", Resume::new()).await?;
            site.result("a").await?;
            assert_each_is_charged_once_more(&ran);
            Ok(())
        });
    }
}

#[test]
fn sagas_that_have_failed_side_by_side_are_resumed_at_once() {
    async fn joined(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let items = (0..3).map(|index| wf.scope(index, item(&wf, &ran, index, 2)));
        join_all(Vec::from_iter(items)).await.into_iter().collect::<Result<(), _>>().map(|()| String::new())
    }
    on_strict(joined, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        site.resume("a", Resume::new()).await?;
        site.result("a").await?;
        assert_each_is_charged_once_more(&ran);
        Ok(())
    });
}

#[test]
fn a_function_that_passes_a_kept_undo_action_is_paused() {
    async fn tolerant(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let _optional = item(&wf, &ran, 0, 2).await;
        act(&wf, &ran, "ship").await.map(|()| String::new())
    }
    on_strict(tolerant, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        site.switch_to(declared(&ran, tolerant, |kind| kind.build_id("fixed"))).await;
        site.resume("a", Resume::new()).await?;
        assert_paused(&site.after(5, "a").await, "goes on with `charge0`, which `refund0` has undone");
        site.resume("a", Resume::new().repeat("charge0")).await?;
        site.result("a").await?;
        assert_eq!(effects(&ran), "charge0 refund0 ship charge0' ship");
        Ok(())
    });
}

#[test]
fn a_second_map_of_one_name_may_be_compensation() {
    async fn by_hand(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let paid = wf.map("people", ["pay", "ship"], 1, |name| act(&wf, &ran, name)).await;
        if paid.is_err() {
            wf.map("people", ["refund"], 1, |name| act(&wf, &ran, name)).await?;
        }
        paid.map(|_| String::new())
    }
    on_strict(by_hand, defaults, async |site, ran| {
        site.fail(&ran, "ship", 0).await;
        assert_refused(site.resume("a", Resume::new()).await, "`refund` ran after the failure");
        site.resume("a", Resume::new().undoes("people#2[0]/refund", "people[0]/pay")).await?;
        site.result("a").await?;
        assert_eq!(effects(&ran), "pay ship refund pay' ship");
        Ok(())
    });
}

#[test]
fn an_item_that_has_handled_its_failure_is_kept() {
    async fn mixed(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let items = wf.map("people", [true, false], 2, async |ships| {
            if ships {
                return act(&wf, &ran, "ship").await;
            }
            wf.sleep("turn", 5 * SECOND).await?;
            match act(&wf, &ran, "card").await {
                Ok(()) => Ok(()),
                Err(_) => act(&wf, &ran, "cheque").await,
            }
        });
        items.await.map(|_| String::new())
    }
    on_strict(mixed, defaults, async |site, ran| {
        ran.note("break card");
        site.fail(&ran, "ship", 0).await;
        assert_eq!(site.resume("a", Resume::new()).await?.repeated, ["people[0]/ship"]);
        site.result("a").await?;
        assert_eq!(effects(&ran), "ship card cheque ship");
        Ok(())
    });
}
