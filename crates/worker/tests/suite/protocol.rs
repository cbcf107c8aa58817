//! A test for each rule of the design. `deaths`, `comebacks`, `blame`, `limits` and `values` have the others.

use clusterluck::app::Node;
use clusterluck::sim::SECOND;
use worker::Worker;
use workflow::__worker::{Link, Load, Offer, Permission};
use workflow::{Limits, Status};

use super::site::*;

/// A worker by hand, with a ticket of the run `a`. It has no listener, so every push to it is lost.
async fn offered(node: &Node) -> (Link, Offer) {
    let link = Link::new(node.store(), WORK.name(), "by hand").unwrap();
    let load = Load { slots: 1, ..Load::default() };
    link.heartbeat(load.clone()).await.unwrap();
    node.get(FLOWS).key("a").start(&0).await.unwrap();
    pass(1).await;
    let offer = link.heartbeat(load).await.unwrap().offers.pop().expect("the heartbeat repeats the offer");
    (link, offer)
}

#[test]
fn a_poll_repeats_only_the_offers_that_it_does_not_list() {
    on_site(one_task, async |site| {
        let polled = site.nodes.on("n1", async |node| {
            let (link, offer) = offered(&node).await;
            link.heartbeat(Load { tickets: vec![offer.ticket(), 7], slots: 1, ..Load::default() }).await
        });
        let news = polled.await??;
        assert_eq!((news.offers.len(), news.doubted), (0, vec![7]));
        Ok(())
    });
}

#[test]
fn a_ticket_begins_under_one_claim_and_only_while_it_is_current() {
    on_site(one_task, async |site| {
        let asked = site.nodes.on("n1", async |node| {
            let (link, offer) = offered(&node).await;
            let mut granted = Vec::new();
            for claim in [1, 1, 2] {
                granted
                    .push(matches!(link.begin(&offer, claim, None).await.unwrap(), Permission::Granted(_)));
            }
            pass(15).await;
            granted.push(!matches!(link.begin(&offer, 1, None).await.unwrap(), Permission::Refused));
            granted
        });
        assert_eq!(asked.await?, [true, true, false, false]);
        Ok(())
    });
}

#[test]
fn a_repeated_result_is_ignored_also_after_the_deletion_of_its_run() {
    on_site(one_task, async |site| {
        let reported = site.nodes.on("n1", async |node| {
            let (link, offer) = offered(&node).await;
            let Permission::Granted(assignment) = link.begin(&offer, 1, None).await? else {
                panic!("it is current")
            };
            let outcome = |text: &str| (assignment.clone(), link.encode_result(&text.to_owned()));
            link.finish(&offer, Some(&outcome("first"))).await?;
            link.finish(&offer, Some(&outcome("second"))).await?;
            let run = node.get(FLOWS).key("a");
            assert_eq!(run.result().await?, "first");
            run.delete().await?;
            run.start(&0).await?;
            pass(1).await;
            link.finish(&offer, Some(&outcome("third"))).await
        });
        reported.await??;
        assert_eq!(site.after(1, "a").await.status, Status::Waiting);
        Ok(())
    });
}

#[test]
fn an_outcome_that_waits_for_its_run_is_not_offered_again() {
    on_site(one_task, async |site| {
        site.add_worker(sleeper).await;
        site.begin("a", 5).await;
        site.pass(1).await;
        site.deploy("without the workflow").await;
        site.pass(20).await;
        let tasks = site.queue().await.tasks.unwrap();
        assert_eq!((tasks.workers[0].running, tasks.slots), (1, 2), "its slot is free for other runs");
        site.deploy("first").await;
        assert_eq!(site.result_after(15, "a").await.unwrap(), "1");
        assert_eq!(site.last_entry("a").await.lost_attempts(), 0);
        Ok(())
    });
}

#[test]
fn a_draining_worker_lists_a_ticket_until_its_outcome_is_acknowledged() {
    on_site(one_task, async |site| {
        let workers = site.add_worker(sleeper).await;
        site.begin("a", 10).await;
        site.pass(1).await;
        site.deploy("without the workflow").await;
        let drained = workers
            .on("c1", async |worker| tokio::time::timeout(20 * SECOND, worker.drain(600 * SECOND)).await);
        assert!(drained.await?.is_err(), "it still waits");
        site.deploy("first").await;
        assert_eq!(site.result_after(15, "a").await.unwrap(), "1");
        assert_eq!(site.last_entry("a").await.lost_attempts(), 0);
        Ok(())
    });
}

#[test]
fn an_offer_that_is_both_pushed_and_polled_begins_once() {
    on_site(one_task, async |site| {
        site.add_worker(sleeper).await;
        site.pass(1).await;
        // A poll is on its way while the queue grants the ticket.
        site.world.partition(["c1"]);
        site.begin("a", 5).await;
        site.world.run_for(2 * SECOND).await;
        site.world.heal();
        assert_eq!(site.result_after(15, "a").await.unwrap(), "1");
        assert_eq!((log().as_str(), site.last_entry("a").await.lost_attempts()), ("+a -a", 0));
        Ok(())
    });
}

#[test]
fn a_task_of_an_hour_outlasts_restarts_and_an_outage_of_all_nodes() {
    on_site(one_task, async |site| {
        site.add_worker(sleeper).await;
        site.begin("a", 3_600).await;
        for outage in [0, 20, 3_000, 900] {
            let summary = site.after(45, "a").await;
            assert!(
                summary.status == Status::Waiting && summary.pending["work"].worker().is_some(),
                "{summary:?}"
            );
            site.world.crash("n1");
            site.pass(outage).await;
            site.world.partition(["c1"]);
            site.world.restart("n1");
            site.pass(12).await;
            site.world.heal();
        }
        assert_eq!(site.result_after(20, "a").await.unwrap(), "1");
        assert_eq!(site.last_entry("a").await.lost_attempts(), 0);
        Ok(())
    });
}

#[test]
fn a_task_whose_progress_waits_for_an_outage_does_not_time_out() {
    on_site(
        |wf, seconds| async move { wf.task("work", WORK, &seconds).timeout(30 * SECOND).await },
        async |site| {
            site.add_worker(|| {
                Worker::new().task(WORK, async |seconds, attempt| {
                    pass(3).await;
                    for value in 0..2_500 {
                        attempt.emit(&value).await?;
                    }
                    sleep(seconds, attempt).await
                })
            })
            .await;
            site.begin("a", 10).await;
            site.pass(1).await;
            site.world.crash("n1");
            site.pass(60).await;
            site.world.restart("n1");
            site.result_after(60, "a").await.unwrap();
            assert_eq!(site.last_entry("a").await.failures, 0);
            Ok(())
        },
    );
}

#[test]
fn a_refund_waits_until_the_worker_has_stopped_or_is_lost() {
    on_site(with_refund, async |site| {
        site.add_worker(stubborn).await;
        for key in ["a", "b"] {
            site.begin(key, if key == "a" { 20 } else { 500 }).await;
            site.pass(1).await;
            site.with(key, |run| run.cancel()).await;
        }
        site.deploy("first").await;
        assert!(site.result_after(80, "a").await.unwrap_err().is_cancelled());
        assert_eq!(log(), "+a +b -a refund");
        assert_eq!((site.after(0, "b").await.stopping, site.queue().await.tasks.unwrap().overdue), (1, 1));
        site.world.crash("c1");
        assert!(site.result_after(15, "b").await.unwrap_err().is_cancelled());
        assert_eq!((count("refund"), site.queue().await.running), (2, 0));
        Ok(())
    });
}

#[test]
fn a_terminated_or_deleted_task_keeps_its_permit_until_it_has_stopped() {
    on_site(one_task, async |site| {
        site.limit(Limits::new().concurrency(1)).await;
        site.add_worker(stubborn).await;
        for key in ["a", "b", "c"] {
            site.begin(key, 10).await;
            site.pass(1).await;
        }
        site.with("a", |run| run.terminate()).await;
        site.pass(10).await;
        site.with("b", |run| run.delete()).await;
        site.result_after(20, "c").await.unwrap();
        assert_eq!(log(), "+a -a +b -b +c -c");
        Ok(())
    });
}
