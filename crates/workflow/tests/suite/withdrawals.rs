//! A call that was sent as a message is withdrawn unless it has begun, and its run learns which.

use std::sync::Arc;

use durable::macros::Wire;
use durable::{Durable, DurableAddr, Rule, Store};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use sim::{SECOND, Simulation, World};
use tokio::time::sleep;
use workflow::{Kind, Resume, Status, Workflow, Workflows};

use super::builds::{Build, Site, on_build, shards, through_a_backup};
use super::flows::{Outcome, flows, listed, pass, run};
use super::one_seed::in_a_world;

/// Has a run's key once for each payment that stands.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Fund(Vec<String>);

#[durable::macros::server]
impl Fund {
    async fn pay(&mut self, run: String, takes_ms: u32) {
        sleep(takes_ms * SECOND / 1_000).await;
        self.0.push(run);
    }

    async fn refund(&mut self, run: String) {
        let payment = self.0.iter().position(|paid| *paid == run).unwrap();
        self.0.remove(payment);
    }

    async fn paid(&self) -> Vec<String> {
        self.0.clone()
    }

    async fn stall(&mut self, seconds: u32) {
        pass(seconds).await;
    }

    #[cast]
    async fn audit(&mut self) -> genserver::Outcome {
        genserver::Outcome::fail("the auditor does not answer")
    }
}

const SLOW: u64 = 0;
const SAGA: u64 = 1;
const PARENT: u64 = 2;
const UNCANCELLABLE: u64 = 3;
const TIMEOUT: u64 = 4;
const UNSERVED: u64 = 5;
const RUNS: usize = 8;

type Reached = (Durable<Fund>, Durable<Fund>, Workflows<u64, String>);

async fn payout(wf: Workflow, (funds, unserved, flows): Reached, case: u64) -> Outcome {
    let fund = if case == UNSERVED { unserved.key("main") } else { funds.key("main") };
    let pay = |takes_ms| wf.call("pay", fund.pay(wf.key().to_owned(), takes_ms));
    match case {
        PARENT => return wf.child("payout", &flows, &SLOW).await,
        UNCANCELLABLE => wf.uncancellable(pay(2_000)).await?,
        TIMEOUT => wf.timeout("deadline", 3 * SECOND, pay(2_000)).await?,
        SAGA => {
            let saga = wf.saga();
            saga.run(async {
                pay(20).await?;
                saga.undo(wf.call("refund", fund.refund(wf.key().to_owned())));
                wf.sleep("settle", SECOND).await
            })
            .await?;
        }
        _ => pay(2_000).await?,
    }
    Ok(String::new())
}

fn program(retention_s: u32) -> Build {
    Arc::new(move |app| {
        let reached = (app.serve("funds", durable::Kind::default())?, app.kind("unserved"), flows(app));
        let kind = Kind::new(move |wf, case| payout(wf, reached.clone(), case));
        Ok(workflow::names::Flow::named("flows")
            .declare(&app.member, kind.retention(retention_s * SECOND))?)
    })
}

fn payouts() -> Build {
    program(3_600)
}

fn fund(store: &Store) -> DurableAddr<Fund> {
    store.kind::<Fund>("funds").key("main")
}

fn keys() -> Vec<String> {
    (0..RUNS).map(|number| number.to_string()).collect()
}

#[derive(Clone, Copy)]
enum Order {
    Start(u64),
    Cancel,
    Terminate,
    Resume,
    Retry,
    Delete,
}

async fn give(store: &Store, key: &str, order: Order) -> Result<(), workflow::Error> {
    let run = run(store, key);
    match order {
        Order::Start(case) => run.start(&case).await.map(drop),
        Order::Cancel => run.cancel().await.map(drop),
        Order::Terminate => run.terminate().await.map(drop),
        Order::Resume => run.resume().await.map(drop),
        Order::Retry => run.retry().await.map(drop),
        Order::Delete => run.delete().await.map(drop),
    }
}

/// Gives an order to all runs, and lets some seconds pass. Those that have ended reject it.
async fn order_all(site: &Site, order: Order, seconds: u32) {
    site.with(async move |store| join_all(keys().iter().map(|key| give(&store, key, order))).await).await;
    site.world.run_for(seconds * SECOND).await;
}

async fn paid(site: &Site) -> Vec<String> {
    let mut paid = site.with(async |store| fund(&store).paid().timeout(600 * SECOND).await).await.unwrap();
    paid.sort();
    paid
}

async fn runs(site: &Site, status: Status) -> Vec<String> {
    let mut keys = site.with(async move |store| listed(&store, status).await).await;
    keys.sort();
    keys
}

async fn inbox(site: &Site) -> usize {
    site.with(async |store| fund(&store).inspect().await).await.unwrap().pending.len()
}

/// Afterwards one call has ended, one is running, and the others wait as messages.
async fn start_backlog(site: &Site, case: u64) {
    order_all(site, Order::Start(case), 3).await;
    assert!(inbox(site).await >= RUNS - 2);
}

#[test]
fn a_cancellation_withdraws_the_calls_that_wait_also_those_of_children() {
    for (case, runs_each) in [(SLOW, 1), (PARENT, 2)] {
        on_build(1, payouts(), move |site| async move {
            start_backlog(&site, case).await;
            order_all(&site, Order::Cancel, 30).await;
            assert_eq!(paid(&site).await.len(), 2);
            assert_eq!(runs(&site, Status::Cancelled).await.len(), runs_each * (RUNS - 2));
            Ok(())
        });
    }
}

#[test]
fn a_call_that_has_begun_is_not_withdrawn() {
    for without in [None, Some(Rule::WithdrawOnlyWaiting)] {
        in_a_world(move |world| async move {
            let site = Site::start(&world, 1, (payouts(), shards(2).without(without)), None).await?;
            for key in ["first", "running", "waiting", "last"] {
                site.begin(key, SLOW).await;
            }
            world.run_for(3 * SECOND).await;
            site.cancel("running").await;
            assert_eq!(paid(&site).await, ["first", "running"]);
            assert_eq!(site.result("running").await.is_ok(), without.is_none());
            Ok(())
        });
    }
}

#[test]
fn an_uncancellable_call_takes_effect_once_and_has_no_failed_attempt() {
    on_build(1, payouts(), async |site| {
        start_backlog(&site, UNCANCELLABLE).await;
        order_all(&site, Order::Cancel, 30).await;
        assert_eq!(paid(&site).await, keys());
        assert_eq!(site.journal("7").await[1].failures, 0);
        Ok(())
    });
}

#[test]
fn a_resume_makes_exactly_the_calls_that_the_termination_has_withdrawn() {
    for seconds in [0, 30] {
        on_build(1, payouts(), move |site| async move {
            start_backlog(&site, SLOW).await;
            order_all(&site, Order::Terminate, seconds).await;
            if seconds > 0 {
                assert_eq!(paid(&site).await.len(), 2);
            }
            order_all(&site, Order::Resume, 30).await;
            assert_eq!(paid(&site).await, keys());
            assert_eq!(runs(&site, Status::Completed).await, keys());
            Ok(())
        });
    }
}

#[test]
fn a_resume_does_not_plan_a_repetition_around_a_call_that_is_not_recorded() {
    on_build(1, payouts(), async |site| {
        site.begin("first", SLOW).await;
        site.begin("a", SLOW).await;
        site.world.run_for(3 * SECOND).await;
        site.with(async |store| run(&store, "a").terminate().await).await?;
        let choices = Resume::new().repeat("pay");
        let refused = site.with(async move |store| run(&store, "a").resume_with(choices).await).await;
        assert!(refused.unwrap_err().to_string().contains("is not recorded yet"));
        Ok(())
    });
}

#[test]
fn a_new_run_under_a_deleted_key_gets_neither_the_old_call_nor_its_answer() {
    on_build(1, payouts(), async |site| {
        start_backlog(&site, SLOW).await;
        order_all(&site, Order::Delete, 0).await;
        order_all(&site, Order::Start(SLOW), 60).await;
        assert_eq!(paid(&site).await.len(), 2 + RUNS);
        assert_eq!(runs(&site, Status::Completed).await, keys());
        Ok(())
    });
}

#[test]
fn no_call_outlives_a_run_that_has_expired() {
    on_build(1, program(1), async |site| {
        start_backlog(&site, SLOW).await;
        order_all(&site, Order::Terminate, 30).await;
        assert!(runs(&site, Status::Terminated).await.is_empty());
        assert_eq!(paid(&site).await.len(), 2);
        Ok(())
    });
}

#[test]
fn a_call_that_has_missed_its_deadline_has_no_effect() {
    on_build(1, payouts(), async |site| {
        order_all(&site, Order::Start(TIMEOUT), 30).await;
        assert_eq!(paid(&site).await.len(), 1);
        assert_eq!(runs(&site, Status::Failed).await.len(), RUNS - 1);
        Ok(())
    });
}

#[test]
fn a_call_to_a_kind_that_no_node_serves_can_be_cancelled() {
    on_build(1, payouts(), async |site| {
        order_all(&site, Order::Start(UNSERVED), 0).await;
        order_all(&site, Order::Cancel, 1).await;
        assert_eq!(runs(&site, Status::Cancelled).await, keys());
        Ok(())
    });
}

#[test]
fn calls_and_undo_actions_pass_a_failing_message() {
    on_build(1, payouts(), async |site| {
        site.with(async |store| fund(&store).audit().await).await?;
        order_all(&site, Order::Start(SAGA), 0).await;
        site.world.run_for(SECOND / 2).await;
        assert_eq!(paid(&site).await, keys());
        order_all(&site, Order::Cancel, 2).await;
        assert_eq!(runs(&site, Status::Cancelled).await, keys());
        assert_eq!((paid(&site).await.len(), inbox(&site).await), (0, 1));
        Ok(())
    });
}

#[test]
fn a_cancellation_does_not_wait_for_a_key_that_a_transaction_holds() {
    on_build(1, payouts(), async |site| {
        let transaction = site.with(async |store| {
            let other = store.kind::<Fund>("funds").key("other");
            store.atomically((fund(&store).stall(4), other.stall(4))).timeout(30 * SECOND).await.is_ok()
        });
        let cancellation = async {
            site.world.run_for(5 * SECOND).await;
            order_all(&site, Order::Start(SLOW), 1).await;
            order_all(&site, Order::Cancel, 1).await;
            runs(&site, Status::Cancelled).await
        };
        assert_eq!(tokio::join!(transaction, cancellation), (true, keys()));
        assert!(paid(&site).await.is_empty());
        Ok(())
    });
}

#[test]
fn calls_behind_a_failing_message_go_on_after_a_restore_and_can_be_withdrawn() {
    let fill = async |site: Arc<Site>| {
        site.with(async |store| fund(&store).audit().await).await?;
        start_backlog(&site, SLOW).await;
        Ok(())
    };
    through_a_backup((payouts(), payouts()), 4, fill, async |site| {
        site.world.run_for(5 * SECOND).await;
        order_all(&site, Order::Cancel, 30).await;
        let paid = paid(&site).await;
        assert!((3..RUNS).contains(&paid.len()), "{paid:?}");
        assert_eq!(runs(&site, Status::Completed).await, paid);
        assert_eq!(runs(&site, Status::Cancelled).await.len(), RUNS - paid.len());
        Ok(())
    });
}

/// Returns the node that does not have the fund, the one that has its only copy, and keys of runs on the former.
async fn on_two_nodes(world: &World) -> (Site, [&'static str; 2], Vec<&'static str>) {
    let site = Site::start(world, 2, (payouts(), shards(2).copies(1)), None).await.unwrap();
    world.run_for(60 * SECOND).await;
    let callee = site.with(async |store| fund(&store).inspect().await).await.unwrap().leader;
    let nodes = if callee.as_str() == "n1" { ["n2", "n1"] } else { ["n1", "n2"] };
    let mut elsewhere = Vec::new();
    for key in ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"] {
        if site.leader_of(key).await == nodes[0] {
            elsewhere.push(key);
        }
    }
    assert!(elsewhere.len() > 2);
    (site, nodes, elsewhere)
}

#[test]
fn a_retry_does_not_take_a_call_that_waits_or_runs_for_lost() {
    on_build(1, payouts(), async |site| {
        start_backlog(&site, SLOW).await;
        order_all(&site, Order::Retry, 30).await;
        assert_eq!(paid(&site).await, keys());
        assert_eq!(runs(&site, Status::Completed).await, keys());
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_call_that_a_forced_recovery_has_lost_pauses_its_run_until_that_is_accepted() {
    in_a_world(async |world| {
        let (site, [caller, callee], keys) = on_two_nodes(&world).await;
        for key in keys.iter().copied() {
            site.on(caller, async move |app| give(&app.store, key, Order::Start(SLOW)).await).await??;
        }
        world.run_for(SECOND).await;
        world.lose_disk(callee);
        world.restart(callee);
        world.run_for(30 * SECOND).await;
        site.on(caller, async move |app| {
            let store = &app.store;
            store.recover_accepting_loss().await?;
            pass(30).await;
            // Timing decides which calls were delivered as messages. The others have been retried.
            let mut expected = fund(store).paid().await?;
            let lost = Vec::from_iter(keys.iter().filter(|key| !expected.iter().any(|paid| paid == *key)));
            assert_eq!(expected.len() + lost.len(), keys.len(), "none has paid twice");
            for (key, orders, end) in [
                (*lost[0], [Order::Retry, Order::Terminate, Order::Resume], Status::Completed),
                (*lost[1], [Order::Cancel, Order::Retry, Order::Retry], Status::Cancelled),
            ] {
                for order in orders {
                    give(store, key, order).await?;
                    pass(1).await;
                }
                assert_eq!(run(store, key).describe().await?.status, Status::Paused);
                assert!(run(store, key).accept().await?);
                pass(5).await;
                assert_eq!(run(store, key).describe().await?.status, end);
            }
            expected.push((*lost[0]).to_owned());
            assert_eq!(fund(store).paid().await?, expected);
            Ok::<_, workflow::Error>(())
        })
        .await??;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_calls_of_runs_that_were_deleted_during_an_outage_do_not_run_after_it() {
    for is_delivered in [true, false] {
        in_a_world(move |world| async move {
            let (site, [caller, callee], elsewhere) = on_two_nodes(&world).await;
            if !is_delivered {
                world.kill(callee);
            }
            for order in [Order::Start(SLOW), Order::Delete] {
                for key in elsewhere.iter().copied() {
                    site.on(caller, async move |app| give(&app.store, key, order).await).await??;
                }
                world.run_for(SECOND).await;
                world.kill(callee);
            }
            world.run_for(30 * SECOND).await;
            world.restart(callee);
            world.run_for(60 * SECOND).await;
            assert_eq!(paid(&site).await, [""; 0]);
            Ok(())
        });
    }
}

/// Release 0.1.4 wrote the backup with this program. `first` has paid. The calls of `waiting`, `cancelled`, `terminated` and
/// `deleted` wait behind a failing `audit`.
#[test]
fn the_calls_that_release_0_1_4_has_sent_take_effect_only_for_runs_that_go_on() {
    in_a_world(move |world| async move {
        let backup = include_bytes!("../golden/sent-calls-0.1.4.backup").to_vec();
        let site = Site::start(&world, 1, (payouts(), shards(2)), Some(backup.into())).await?;
        assert_eq!(site.after(10, "cancelled").await.status, Status::Cancelled);
        assert_eq!(paid(&site).await, ["first", "waiting"]);
        site.with(async |store| run(&store, "terminated").resume().await).await?;
        site.result("terminated").await?;
        assert_eq!(paid(&site).await, ["first", "terminated", "waiting"]);
        Ok(())
    });
}

/// Each run is cancelled, or terminated and resumed, at about the time of its call.
async fn race(world: World) -> sim::Result {
    const RACERS: u32 = 60;
    let site = Site::start(&world, 3, (payouts(), shards(2)), None).await?;
    world.run_for(10 * SECOND).await;
    let within = |ms: u64| u32::try_from(netkernel::host::random() % ms).unwrap() * SECOND / 1_000;
    let operator = site.with(async move |store| {
        let operate = async |number: u32| {
            let key = number.to_string();
            sleep(number / 15 * SECOND).await;
            while give(&store, &key, Order::Start(SAGA)).await.is_err() {}
            sleep(within(300)).await;
            let order = if number.is_multiple_of(2) { Order::Cancel } else { Order::Terminate };
            let _it_may_have_ended = give(&store, &key, order).await;
            if matches!(order, Order::Terminate) {
                let _it_is_repeated_below = give(&store, &key, Order::Resume).await;
            }
        };
        let split = async {
            sleep(within(3_000)).await;
            let _a_fault_may_prevent_it = join_all([0, 1].map(|shard| store.split(shard, 1))).await;
        };
        tokio::join!(join_all((0..RACERS).map(operate)), split);
    });
    let faults = async {
        world.run_for(SECOND + within(200)).await;
        world.crash("n2");
        world.restart("n2");
        world.run_for(2 * SECOND).await;
        world.partition([if world.seed().is_multiple_of(2) { "n1" } else { "n3" }]);
        world.run_for(within(8_000)).await;
        world.heal();
    };
    tokio::join!(operator, faults);
    world.run_for(10 * SECOND).await;
    for key in runs(&site, Status::Terminated).await {
        site.with(async move |store| give(&store, &key, Order::Resume).await).await?;
    }
    world.run_for(30 * SECOND).await;
    let completed = runs(&site, Status::Completed).await;
    assert_eq!(paid(&site).await, completed);
    assert_eq!(completed.len() + runs(&site, Status::Cancelled).await.len(), RACERS as usize);
    assert_eq!(inbox(&site).await, 0);
    for branch in ["a call is withdrawn", "a withdrawal comes too late"] {
        assert!(!world.reached_by(branch).is_empty(), "{branch}");
    }
    Ok(())
}

#[tier::slow]
#[test]
fn exactly_the_completed_runs_have_paid_when_withdrawals_race_with_deliveries_faults_and_splits() {
    Simulation::new(race).self_check(0).watchdog(300 * SECOND).run(0..3);
}
