//! Limits for the whole cluster, and the ways in which a permit could leak.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use sim::SECOND;
use tokio::time::Instant;
use workflow::names::Queue;
use workflow::names::Signal;
use workflow::{Failure, Limits, Operation, QueueSummary, Retry, Status, Workflow};

use super::builds::{Build, Site, on_build};
use super::flows::*;

const MODEL: Queue = Queue::named("model");

fn with_queue(build: Build, limits: Limits) -> Build {
    Arc::new(move |app| {
        MODEL.declare(&app.member, limits)?;
        build(app)
    })
}

fn on_queue<F, T>(
    (count, limits): (usize, Limits),
    function: impl Fn(Workflow, Outside, u64) -> F + Copy + Send + Sync + 'static,
    settings: fn(Flow) -> Flow,
    test: impl Fn(Site, Ran) -> T + Copy + Send + Sync + 'static,
) where
    F: Future<Output = Outcome> + Send + 'static,
    T: Future<Output = sim::Result> + Send + 'static,
{
    let ran = Ran::default();
    on_build(count, with_queue(declared(&ran, function, settings), limits), move |site| {
        test(site, ran.cleared())
    });
}

/// The first letter of the run's key is its tenant.
fn ask<'a>(wf: &'a Workflow, ran: &'a Ran, name: &str, seconds: u32) -> Operation<'a, String> {
    let step = wf.step(name, move |_| async move {
        let _running = ran.during(wf.key());
        pass(seconds).await;
        Ok(String::new())
    });
    step.queue(MODEL).tenant(&wf.key()[..1])
}

/// Its input is its priority.
async fn job(wf: Workflow, Outside { ran, .. }: Outside, priority: u64) -> Outcome {
    ask(&wf, &ran, "ask", 1).priority(priority.try_into()?).await
}

impl Site {
    async fn start_all(&self, tenant: char, count: usize, input: u64) {
        let all = self.with(async move |store| {
            for nth in 0..count {
                run(&store, &format!("{tenant}{nth:03}")).start(&input).await.unwrap();
            }
        });
        all.await;
    }

    async fn queue(&self) -> QueueSummary {
        self.with(async |store| store.get(MODEL).describe().await).await.unwrap()
    }

    async fn leader_of_queue(&self) -> String {
        let found =
            self.with(async |store| store.kind::<()>("workflow-queue:model").key("queue").inspect().await);
        found.await.unwrap().leader.to_string()
    }

    /// The permits that are held and awaited, some seconds from now.
    async fn permits_after(&self, seconds: u32) -> (u64, u64) {
        self.world.run_for(seconds * SECOND).await;
        let queue = self.queue().await;
        (queue.running, queue.waiting)
    }
}

fn begun(ran: &Ran) -> Vec<String> {
    ran.all().iter().filter_map(|noted| Some(noted.strip_prefix('+')?.to_owned())).collect()
}

#[test]
fn the_limits_hold_for_the_cluster_and_for_each_tenant() {
    on_queue((3, Limits::new().concurrency(5).per_tenant(2)), job, defaults, async |site, ran| {
        for tenant in ['a', 'b', 'c', 'd'] {
            site.start_all(tenant, 8, 0).await;
        }
        let summary = site.after(1, "a007").await;
        assert_eq!((summary.status, summary.pending["ask"].queue()), (Status::Waiting, Some("model")));
        assert_eq!(site.permits_after(15).await, (0, 0));
        assert_eq!(["", "a", "b", "c", "d"].map(|tenant| ran.most_at_once(tenant)), [5, 2, 2, 2, 2]);
        let queue = site.queue().await;
        assert_eq!((queue.granted, begun(&ran).len(), queue.tenants.len()), (32, 32, 0));
        Ok(())
    });
}

#[test]
fn tenants_take_turns_and_a_higher_priority_goes_first() {
    on_queue((1, Limits::new().concurrency(1)), job, defaults, async |site, ran| {
        site.with(async |store| store.get(MODEL).pause().await).await?;
        for (tenant, count, priority) in [('a', 4, 0), ('b', 2, 0), ('c', 2, 1)] {
            site.start_all(tenant, count, priority).await;
        }
        assert_eq!(site.permits_after(5).await, (0, 8));
        site.with(async |store| store.get(MODEL).resume().await).await?;
        site.world.run_for(10 * SECOND).await;
        assert_eq!(begun(&ran), ["c000", "c001", "a000", "b000", "a001", "b001", "a002", "a003"]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn rates_hold_through_a_restart_and_a_clock_that_is_set_back() {
    async fn timed(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        ask(&wf, &ran, "ask", 4).await
    }
    let limits = Limits::new().rate(3, 10 * SECOND).rate_per_tenant(2, 10 * SECOND);
    on_queue((1, limits), timed, defaults, async |site, _| {
        site.start_all('a', 12, 0).await;
        site.start_all('b', 4, 0).await;
        // The times of the grants, because a slow disk may delay the start of a step.
        let mut grants = Vec::new();
        for second in 0..90 {
            if second == 14 {
                site.restart().await;
                site.world.set_clock_behind("n1", 3_600 * SECOND);
            }
            grants.extend(site.queue().await.permits);
            site.world.run_for(SECOND).await;
        }
        assert_eq!(site.permits_after(0).await, (0, 0));
        let true_ms = |ms: u64| if ms < grants[0].granted_ms { ms + 3_600_000 } else { ms };
        for (tenant, permits, count) in [("", 3, 16), ("a", 2, 12), ("b", 2, 4)] {
            let of_tenant = grants.iter().filter(|permit| permit.tenant.starts_with(tenant));
            let distinct =
                BTreeSet::from_iter(of_tenant.map(|permit| (true_ms(permit.granted_ms), &permit.run)));
            let (times, runs): (Vec<u64>, BTreeSet<&String>) = distinct.into_iter().unzip();
            assert_eq!(runs.len(), count);
            assert!(
                times.windows(permits + 1).all(|window| window[permits] - window[0] >= 10_000),
                "{times:?}"
            );
        }
        Ok(())
    });
}

#[test]
fn an_operators_limits_outlast_a_deploy_and_the_other_limits_follow_it() {
    let slow = async |wf: Workflow, outside: Outside, _| {
        ask(&wf, &outside.ran, "ask", 3_000).timeout(4_000 * SECOND).await
    };
    on_queue((1, Limits::new().concurrency(1).per_tenant(1)), slow, defaults, move |site, ran| async move {
        site.start_all('a', 5, 0).await;
        site.start_all('b', 5, 0).await;
        assert_eq!(site.permits_after(1).await, (1, 9));
        site.with(async |store| store.get(MODEL).set_limits(Limits::new().concurrency(6)).await).await?;
        assert_eq!(site.permits_after(1).await, (2, 8));
        site.with(async |store| store.get(MODEL).set_tenant_limits("b", Limits::new().concurrency(3)).await)
            .await?;
        assert_eq!(site.permits_after(1).await, (4, 6));
        site.switch_to(with_queue(
            declared(&ran, slow, defaults),
            Limits::new().concurrency(2).per_tenant(2),
        ))
        .await;
        assert_eq!(site.permits_after(5).await, (5, 5));
        let queue = site.with(async |store| store.get(MODEL).reset_limits().await).await?;
        assert_eq!((queue.limits, queue.running, queue.permits.len()), (queue.declared, 5, 5));
        let tenants = Vec::from_iter(
            queue.tenants.iter().map(|tenant| (&*tenant.name, tenant.running, tenant.concurrency)),
        );
        assert_eq!(tenants, [("a", 2, Some(2)), ("b", 3, Some(3))]);
        Ok(())
    });
}

/// Each case ends an attempt in another way.
async fn ending(wf: Workflow, Outside { ran, .. }: Outside, case: u64) -> Outcome {
    let failing =
        |failure: fn() -> Failure| wf.step("ask", move |_| async move { Err(failure()) }).queue(MODEL);
    match case {
        0 => failing(|| Failure::new("busy").retry_after(900 * SECOND)).await,
        1 => failing(|| Failure::permanent("no")).await,
        2 => failing(|| Failure::new("down")).retry(Retry::default().pause_after(1)).await,
        3 => wf
            .timeout("deadline", SECOND, ask(&wf, &ran, "ask", 50))
            .await
            .or(wf.receive(Signal::named("never")).await),
        // Past the panic hook, which would fail the simulation.
        4 => wf.step("ask", async |_| std::panic::resume_unwind(Box::new("on purpose"))).queue(MODEL).await,
        5 => {
            ask(&wf, &ran, "ask", 50)
                .timeout(SECOND)
                .retry(Retry::default().backoff(900 * SECOND, 900 * SECOND))
                .await
        }
        _ => ask(&wf, &ran, "ask", 50).await,
    }
}

#[test]
fn every_end_of_an_attempt_returns_its_permit() {
    on_queue((1, Limits::new().concurrency(1)), ending, unchecked, async |site, _| {
        for (case, key) in (0..).zip(["backoff", "failure", "pause", "race", "panic", "timeout"]) {
            site.begin(key, case).await;
            assert_eq!(site.permits_after(3).await, (0, 0), "{key}");
            assert_eq!(site.queue().await.granted, case + 1);
        }
        for (holder, waiter) in [("a1", "a2"), ("b1", "b2"), ("c1", "c2")] {
            site.begin(holder, 9).await;
            site.begin(waiter, 9).await;
            assert_eq!(site.permits_after(1).await, (1, 1));
            for (key, left) in [(waiter, (1, 0)), (holder, (0, 0))] {
                let end = site.with(async move |store| match &key[..1] {
                    "a" => run(&store, key).cancel().await,
                    "b" => run(&store, key).terminate().await,
                    _ => run(&store, key).delete().await,
                });
                end.await?;
                assert_eq!(site.permits_after(1).await, left, "{key}");
            }
        }
        Ok(())
    });
}

#[test]
fn a_lost_attempt_asks_again_and_a_removed_step_returns_its_permit() {
    on_queue((1, Limits::new().concurrency(1)), ending, defaults, async |site, ran| {
        site.begin("a", 9).await;
        site.begin("b", 9).await;
        site.world.run_for(SECOND).await;
        site.restart().await;
        assert_eq!((site.permits_after(2).await, site.queue().await.granted), ((1, 1), 2));
        let without = async |wf: Workflow, _, _| wf.receive(Signal::named("never")).await;
        site.switch_to(with_queue(declared(&ran, without, defaults), Limits::new().concurrency(1))).await;
        assert_eq!(site.permits_after(3).await, (0, 0));
        Ok(())
    });
}

#[test]
fn an_attempt_that_its_function_keeps_without_polling_it_does_not_block_the_queue() {
    async fn pipeline(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let first = Vec::from_iter(
            (1..3).map(|nth| ask(&wf, &ran, &format!("fetch {nth}"), nth).timeout(5 * SECOND)),
        );
        let mut fetched = stream::iter(first).buffered(2);
        while fetched.try_next().await?.is_some() {
            wf.map("use", 0..1, 1, |_| ask(&wf, &ran, "ask", 0).tenant("other")).await?;
            ask(&wf, &ran, "store", 0).repeated().await?;
        }
        Ok("done".to_owned())
    }
    on_queue((1, Limits::new().concurrency(2).per_tenant(2)), pipeline, defaults, async |site, _| {
        site.begin("a", 0).await;
        site.world.run_for(SECOND / 2).await;
        site.with(async |store| store.get(MODEL).set_limits(Limits::new().concurrency(1)).await).await?;
        assert_eq!(site.after(30, "a").await.status, Status::Completed);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_permit_whose_run_has_vanished_is_returned_after_an_audit() {
    on_queue((1, Limits::new()), ending, defaults, async |site, _| {
        site.begin("a", 9).await;
        site.world.run_for(SECOND).await;
        // As after a forced recovery.
        site.with(async |store| store.kind::<()>("workflow:flows").key("a").delete().await).await?;
        assert_eq!(site.permits_after(60).await, (1, 0));
        assert_eq!(site.permits_after(600).await, (0, 0));
        Ok(())
    });
}

#[test]
fn a_queue_admits_whole_runs_whose_steps_and_children_share_the_permit() {
    async fn family(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64) -> Outcome {
        ask(&wf, &ran, "ask", 1).await?;
        wf.sleep("rest", SECOND).await?;
        if depth > 0 { wf.child("child", &flows, &(depth - 1)).await } else { Ok(String::new()) }
    }
    let admitted = |kind: Flow| kind.queue(MODEL).tenant(u64::to_string).priority(|depth| *depth as i32);
    on_queue((1, Limits::new().concurrency(1)), family, admitted, async |site, ran| {
        let began = Instant::now();
        for (key, depth) in [("a", 1), ("b", 0), ("c", 2), ("d", 0)] {
            site.begin(key, depth).await;
        }
        let summary = site.after(1, "b").await;
        assert_eq!((summary.status, summary.queue.as_deref()), (Status::Waiting, Some("model")));
        site.cancel("d").await;
        site.result("b").await?;
        assert!(began.elapsed() >= 12 * SECOND);
        assert_eq!(String::from_iter(begun(&ran).iter().map(|key| &key[..1])), "aacccb");
        assert_eq!((site.permits_after(1).await, site.queue().await.granted), ((0, 0), 3));
        assert_eq!(site.after(0, "d").await.status, Status::Cancelled);
        Ok(())
    });
}

#[test]
fn a_queue_that_is_not_declared_pauses_the_run_until_a_deploy_adds_it() {
    for settings in [defaults, |kind: Flow| kind.queue(MODEL)] {
        on_strict(job, settings, move |site, ran| async move {
            site.begin("a", 0).await;
            assert_paused(&site.after(1, "a").await, "the queue `model` is not declared");
            site.switch_to(with_queue(declared(&ran, job, settings), Limits::new())).await;
            assert_eq!(site.after(5, "a").await.status, Status::Completed);
            Ok(())
        });
    }
}

#[test]
fn a_result_shares_its_turn_with_the_end_of_its_run_unless_the_function_was_lost() {
    let slow = async |wf: Workflow, _, _| {
        wf.step("slow", async |_| {
            pass(20).await;
            Ok(String::new())
        })
        .await
    };
    on_strict(slow, defaults, async |site, _| {
        let turns = async || site.with(async |store| store.status().unwrap().counts.turns).await;
        for (key, expected) in [("kept", 1), ("lost", 2)] {
            site.begin(key, 0).await;
            if key == "lost" {
                site.restart().await;
            }
            site.world.run_for(10 * SECOND).await;
            let before = turns().await;
            site.world.run_for(20 * SECOND).await;
            assert_eq!(turns().await - before, expected, "{key}");
        }
        Ok(())
    });
}

#[tier::slow]
#[test]
fn only_a_lost_attempt_takes_a_further_permit_and_the_limit_holds_through_kills() {
    async fn long(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        for _ in 0..12 {
            ask(&wf, &ran, "ask", 1).repeated().await?;
        }
        Ok(String::new())
    }
    on_queue((3, Limits::new().concurrency(3)), long, defaults, async |site, ran| {
        let keys = ["a", "b", "c", "d", "e", "f"];
        for key in keys {
            site.begin(key, 0).await;
        }
        for node in ["n1", "n2", "n3"] {
            site.world.kill(node);
            site.world.restart(node);
            site.world.run_for(6 * SECOND).await;
        }
        let mut lost = 0;
        for key in keys {
            site.result(key).await?;
            lost += site.journal(key).await.iter().map(|entry| u64::from(entry.lost_attempts())).sum::<u64>();
        }
        assert!(lost > 0);
        assert_eq!(
            (site.permits_after(1).await, site.queue().await.granted, ran.most_at_once("")),
            ((0, 0), 72 + lost, 3)
        );
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_stalled_disk_does_not_turn_a_rate_into_a_burst() {
    let slow = async |wf: Workflow, outside: Outside, _| ask(&wf, &outside.ran, "ask", 3).await;
    on_queue((1, Limits::new().rate(10, SECOND)), slow, defaults, async |site, ran| {
        site.start_all('a', 70, 0).await;
        site.world.run_for(3 * SECOND).await;
        site.world.stall_disk("n1");
        site.world.run_for(2 * SECOND).await;
        let before = begun(&ran).len();
        site.world.repair_disk("n1");
        site.world.run_for(SECOND / 5).await;
        let burst = begun(&ran).len() - before;
        assert!((1..=4).contains(&burst), "{burst}");
        Ok(())
    });
}

#[test]
fn an_attempt_that_an_earlier_leader_still_runs_ends_before_its_permit_is_used_again() {
    on_queue((3, Limits::new().concurrency(8)), ending, defaults, async |site, ran| {
        site.start_all('a', 8, 9).await;
        site.world.run_for(SECOND).await;
        site.start_all('b', 8, 9).await;
        let leader = site.leader_of_queue().await;
        // A node that shuts down hands its shards over, and lets its attempts run for some seconds.
        let shutdown = site.world.shutdown(&leader);
        let terminate = async {
            site.world.run_for(SECOND).await;
            let other = if leader == "n1" { "n2" } else { "n1" };
            for nth in 0..8 {
                site.on(other, async move |store| run(&store, &format!("a{nth:03}")).terminate().await)
                    .await
                    .unwrap()
                    .unwrap();
            }
        };
        tokio::join!(shutdown, terminate);
        site.world.run_for(SECOND).await;
        assert_eq!((begun(&ran).len(), ran.most_at_once("")), (16, 8));
        Ok(())
    });
}

#[test]
fn a_grant_replays_no_function_before_it_is_committed() {
    let noted = async |wf: Workflow, outside: Outside, _| {
        outside.ran.note("top");
        ask(&wf, &outside.ran, "ask", 1).await
    };
    on_queue((3, Limits::new().concurrency(8)), noted, unchecked, async |site, ran| {
        site.world.run_for(10 * SECOND).await;
        let leader = site.leader_of_queue().await;
        let followers = Vec::from_iter(site.world.members().into_iter().filter(|node| *node != leader));
        site.start_all('a', 16, 0).await;
        site.world.run_for(SECOND / 2).await;
        for node in &followers {
            site.world.stall_disk(node);
        }
        let before = ran.count("top");
        site.world.run_for(SECOND).await;
        assert_eq!(ran.count("top"), before);
        for node in &followers {
            site.world.repair_disk(node);
        }
        assert_eq!(site.permits_after(5).await, (0, 0));
        Ok(())
    });
}
