//! A new run under the key of one that was deleted or has expired.

use std::pin::Pin;

use sim::{SECOND, World};
use tokio::time::timeout;
use workflow::names::Signal;
use workflow::{Error, Status, Workflow};

use super::builds::Site;
use super::flows::*;

async fn review(wf: Workflow, Outside { ran, flows, .. }: Outside, children: u64) -> Outcome {
    if wf.key().contains('/') {
        return Ok(String::new());
    }
    wf.map("parts", 0..children, 100, |_| wf.child("part", &flows, &0)).await?;
    ran.step(&wf, "ask").await?;
    wf.receive(Signal::named("approved")).await
}

#[tier::slow]
#[test]
fn a_deleted_or_expired_run_frees_the_idempotency_keys_of_all_its_commands() {
    with_flows(
        review,
        |kind| kind.retention(60 * SECOND),
        async |store, ran| {
            let run = run(&store, "17");
            for (life, reviewer) in (1..).zip(["ada", "ada", "bob"]) {
                assert!(run.start(&0).idempotency_key("start").await?);
                pass(1).await;
                run.terminate().idempotency_key("terminate").await?;
                assert_eq!(run.describe().await?.status, Status::Terminated);
                run.resume().idempotency_key("resume").await?;
                // More than one page of receipts, which sort before the others.
                for nth in (0..300).filter(|_| life == 1) {
                    run.start(&0).idempotency_key(nth.to_string()).await?;
                }
                run.signal("approved", reviewer).idempotency_key("approval").await?;
                assert_eq!(timeout(SECOND, run.result()).await??, reviewer);
                assert_eq!(ran.count("ask"), life);
                match life {
                    1 => assert!(run.delete().await?),
                    _ => pass(70).await,
                }
            }
            Ok(())
        },
    );
}

#[test]
fn a_repeated_signal_is_the_same_however_its_json_is_written() {
    with_flows(review, defaults, async |store, _| {
        let run = run(&store, "17");
        run.start(&0).await?;
        let send = |name, json: &str| {
            run.signal(name, &json.parse::<durable::Value>().unwrap()).idempotency_key("once").into_future()
        };
        send("note", r#"{"by": "ada", "at": {"x": 1, "y": [2, 3]}}"#).await?;
        send("note", r#"{"at": {"y": [2, 3], "x": 1.0}, "by": "ada"}"#).await?;
        for (name, json) in [
            ("note", r#"{"at": {"y": [3, 2], "x": 1}, "by": "ada"}"#),
            ("other", r#"{"by": "ada", "at": {"x": 1, "y": [2, 3]}}"#),
        ] {
            assert_eq!(send(name, json).await, Err(durable::Error::IdempotencyKeyReused.into()));
        }
        let journal = run.journal().take(9).await?;
        assert_eq!(journal.iter().filter(|(_, entry)| entry.name == "note").count(), 1);
        Ok(())
    });
}

#[test]
fn a_kind_with_a_retention_leaves_nothing_of_its_deleted_runs() {
    on_flows(
        1,
        review,
        |kind| kind.retention(20 * SECOND),
        async |site, _| {
            let bytes = async || site.backup().await.0.len();
            let empty = bytes().await;
            site.with(async |store| {
                for key in 0..10 {
                    let run = run(&store, &key.to_string());
                    run.start(&0).await.unwrap();
                    run.delete().await.unwrap();
                }
            })
            .await;
            assert!(bytes().await > empty + 100, "they have left no tombstones");
            site.world.run_for(40 * SECOND).await;
            assert!(bytes().await < empty + 10);
            Ok(())
        },
    );
}

#[test]
fn a_repeated_deletion_spares_the_next_run() {
    with_flows(review, defaults, async |store, _| {
        let run = run(&store, "17");
        for _ in 0..2 {
            run.start(&0).await?;
            assert!(run.delete().idempotency_key("once").await?);
        }
        Ok(run.describe().await.map(drop)?)
    });
}

#[tier::slow]
#[test]
fn a_start_does_not_vanish_with_a_run_that_is_still_being_deleted() {
    with_flows(review, unchecked, async |store, ran| {
        let run = run(&store, "17");
        run.start(&600).await?;
        while ran.count("ask") == 0 {
            pass(1).await;
        }
        // A deletion first looks its run up. After a lookup of its own, the start is directly behind it.
        let start = async {
            run.describe().await?;
            run.start(&600).await
        };
        let (deleted, started) = futures_util::future::join(run.delete().into_future(), start).await;
        assert!(deleted? && matches!(started, Err(Error::Invalid { .. })), "{started:?}");
        pass(5).await;
        assert!(run.start(&0).await?);
        Ok(())
    });
}

/// A key that the first node calls over the network.
async fn remote_key(site: &Site) -> &'static str {
    // Replicas and leaders move to their places.
    site.world.run_for(25 * SECOND).await;
    for key in ["a", "b", "c", "d", "e", "f"] {
        if site.leader_of(key).await != "n1" {
            return key;
        }
    }
    panic!("the first node leads all keys");
}

/// The call takes effect, and its reply is lost. It is retried when it is polled again.
async fn lose_reply<F: Future + ?Sized>(call: Pin<&mut F>) {
    let world = World::current().unwrap();
    world.members().iter().for_each(|node| world.stall_disk(node));
    assert!(timeout(SECOND / 10, call).await.is_err());
    world.reset_connections("n1");
    tokio::time::sleep(SECOND / 10).await;
    world.members().iter().for_each(|node| world.repair_disk(node));
    pass(3).await;
}

#[test]
fn the_retry_of_a_signal_does_not_reach_the_next_run() {
    on_flows(3, review, defaults, async |site, _| {
        let key = remote_key(&site).await;
        site.begin(key, 0).await;
        let test = site.with(async move |store| {
            let run = run(&store, key);
            let mut signal = run
                .send(Signal::named("approved"), &"ada".to_owned())
                .idempotency_key("once")
                .timeout(60 * SECOND)
                .into_future();
            lose_reply(signal.as_mut()).await;
            assert_eq!(run.describe().await?.status, Status::Completed);
            run.delete().await?;
            run.start(&0).await?;
            signal.await
        });
        test.await?;
        assert_eq!(site.after(5, key).await.status, Status::Waiting);
        Ok(())
    });
}

#[test]
fn a_retried_rewind_takes_effect_once() {
    async fn charge(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        ran.step(&wf, "charge").await
    }
    on_flows(3, charge, defaults, async |site, ran| {
        let key = remote_key(&site).await;
        let test = site.with(async move |store| {
            run(&store, key).execute(&0).await?;
            let mut rewind = run(&store, key).rewind("charge").timeout(60 * SECOND).into_future();
            lose_reply(rewind.as_mut()).await;
            assert_eq!(ran.count("charge"), 2);
            assert!(rewind.await?.is_changed);
            pass(5).await;
            assert_eq!(ran.count("charge"), 2);
            Ok(())
        });
        test.await
    });
}
