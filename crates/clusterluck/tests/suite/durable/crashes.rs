//! Turns that end their process, as a stack overflow does.
//!
//! These need a whole node. The crate `durable` has the other tests.

use clusterluck::Builder;
use clusterluck::durable::{Error, Kind};
use clusterluck::sim::{SECOND, World};

use super::notebook::Step::{Abort, Remind, Send, Sleep, Write};
use super::notebook::{ABORTED, App, Do, KIND, Marks, Notebook, Site, with_kind};
use super::one_seed::in_a_world;
use crate::kinds::serve;

/// Restarts every node that has died, as a supervisor would.
async fn supervise(site: &Site, seconds: u32) {
    for _ in 0..seconds {
        site.world.run_for(SECOND).await;
        site.names().iter().for_each(|node| site.world.restart(node));
    }
}

async fn all_findings(site: &Site) -> String {
    let mut findings = String::new();
    for node in site.names() {
        findings += &site.findings(&node).await;
    }
    findings
}

async fn is_held_back_until_it_is_fixed(site: &Site, marks: &Marks, item: &str) {
    supervise(site, 30).await;
    assert_eq!(marks.count(ABORTED), 3);
    assert_eq!(site.call("n1", "other", [Write("served".into())]).await.unwrap(), ["served"]);
    let (findings, expected) =
        (all_findings(site).await, format!(r#"retries {item} of "notes/ada" after 1 failures"#));
    assert!(
        findings.contains(&expected) && findings.contains("ended during this turn 3 times"),
        "{findings}"
    );

    site.world.kill(&site.leader("n1", "ada").await.0);
    supervise(site, 10).await;
    assert_eq!(marks.count(ABORTED), 3, "a new leader does not try it");
    marks.fix();
    assert_eq!(
        site.on("n1", |app| async move { app.notes.retry_failing("ada").await }).await.unwrap(),
        Ok(1)
    );
    site.world.run_for(SECOND).await;
    assert_eq!(site.lines("n1", "ada").await, ["done"]);
    assert_eq!(all_findings(site).await, "");
}

fn fatal() -> Do {
    Do(vec![Abort, Write("done".into())])
}

#[test]
fn a_reminder_that_ends_the_only_node_is_held_back_after_three_deaths() {
    with_kind(
        1,
        |kind| kind,
        |site, marks| async move {
            site.call("n1", "ada", [Remind("r".into(), SECOND, fatal())]).await?;
            is_held_back_until_it_is_fixed(&site, &marks, r#"the reminder "r""#).await;
            Ok(())
        },
    );
}

#[test]
fn a_sent_message_that_ends_each_new_leader_is_held_back_after_three_deaths() {
    with_kind(
        3,
        |kind| kind,
        |site, marks| async move {
            site.call("n1", "bob", [Remind("r".into(), SECOND, Do(vec![Send("ada".into(), fatal())]))])
                .await?;
            is_held_back_until_it_is_fixed(&site, &marks, "a message").await;
            Ok(())
        },
    );
}

#[test]
fn the_items_that_run_beside_a_fatal_one_are_not_held_back() {
    with_kind(
        1,
        |kind| kind,
        |site, marks| async move {
            let slow = |then| Remind("r".into(), 2 * SECOND, Do(vec![Sleep(5 * SECOND), then]));
            site.call("n1", "ada", [Remind("r".into(), 2 * SECOND, Do(vec![Sleep(3 * SECOND), Abort]))])
                .await?;
            for key in 0..8 {
                site.call("n1", &key.to_string(), [slow(Write("ran".into()))]).await?;
            }
            supervise(&site, 70).await;
            assert_eq!(marks.count(ABORTED), 3);
            for key in 0..8 {
                assert_eq!(site.lines("n1", &key.to_string()).await, ["ran"]);
            }
            assert_eq!(site.findings("n1").await.lines().count(), 1);
            Ok(())
        },
    );
}

#[test]
fn a_healthy_item_that_three_power_losses_have_interrupted_runs_after_a_minute() {
    with_kind(
        1,
        |kind| kind,
        |site, _| async move {
            site.cast("n1", "ada", [Sleep(5 * SECOND), Write("done".into())]).await?;
            for _ in 0..3 {
                site.world.crash("n1");
                supervise(&site, 4).await;
            }
            assert!(site.findings("n1").await.contains("held back"));
            site.world.run_for(65 * SECOND).await;
            assert_eq!(site.lines("n1", "ada").await, ["done"]);
            Ok(())
        },
    );
}

#[tier::slow]
#[test]
fn a_call_that_ends_its_leader_is_not_retried_after_three_deaths() {
    with_kind(
        3,
        |kind| kind,
        |site, marks| async move {
            let connect = |builder: clusterluck::client::Builder| async { Ok(builder.connect().await?) };
            let clients = site.world.start(1, connect).await?;
            let call = clients.on("c1", |client| async move {
                client.durable::<Notebook>("notes").key("ada").call(fatal()).timeout(600 * SECOND).await
            });
            let (result, ()) = tokio::join!(call, supervise(&site, 30));
            assert!(
                matches!(&result?, Err(Error::Unknown { reason }) if reason.contains("may end the process"))
            );
            assert_eq!(marks.count(ABORTED), 3);
            Ok(())
        },
    );
}

#[test]
fn a_fatal_reminder_is_held_back_if_the_kind_is_spawned_after_the_store_has_a_leader() {
    in_a_world(|world| async move {
        let marks = Marks::default();
        let shared = marks.clone();
        let service = move |builder: Builder| {
            let marks = shared.clone();
            async move {
                let cluster = builder.start().await?;
                let store = cluster.open_store(None, |store| store.shards(1)).await?;
                World::current().unwrap().run_for(SECOND / 3).await;
                let kind = Kind::new(|_| Notebook::default()).resource(marks).resource("n1".to_owned());
                Ok(App { notes: serve(&cluster, KIND, kind)?, cluster, store })
            }
        };
        let site = Site::of(&world, world.start(1, service).await?).await?;
        site.call("n1", "ada", [Remind("r".into(), SECOND, fatal())]).await?;
        supervise(&site, 20).await;
        assert_eq!(marks.count(ABORTED), 3);
        assert!(site.findings("n1").await.contains("held back"));
        Ok(())
    });
}
