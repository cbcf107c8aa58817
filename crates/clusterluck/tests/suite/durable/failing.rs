//! Retrying the reminders and messages that fail, and setting them aside.
//!
//! These need a whole node. The crate `durable` has the other tests.

use clusterluck::durable::Retry;
use clusterluck::sim::SECOND;

use super::notebook::Step::{Bug, Mark, Remind, Stop, Write};
use super::notebook::{Do, with_kind};

fn buggy(line: &str) -> Vec<super::notebook::Step> {
    vec![Mark(line.into()), Bug, Write(line.into())]
}

#[tier::slow]
#[test]
fn an_operator_retries_one_key_or_a_whole_kind() {
    with_kind(
        1,
        |kind| kind.retry(Retry::default().backoff(600 * SECOND, 600 * SECOND)),
        |site, marks| async move {
            // More than one page of the index in each shard.
            let fail_all = |app: std::sync::Arc<super::notebook::App>| async move {
                for key in 0..12 {
                    let reminders = (0..100).map(|name| Remind(name.to_string(), SECOND, Do(buggy("run"))));
                    app.key(&key.to_string()).call(Do(reminders.collect())).await.unwrap();
                }
            };
            site.on("n1", fail_all).await?;
            site.world.run_for(5 * SECOND).await;
            assert_eq!(marks.count("run"), 1_200);
            marks.fix();
            assert_eq!(site.on("n1", |app| async move { app.notes.retry_failing("1").await }).await??, 100);
            site.world.run_for(SECOND).await;
            assert_eq!((marks.count("run"), site.lines("n1", "1").await.len()), (1_300, 100));
            let other_kind =
                site.on("n1", |app| async move { app.store.kind::<()>("note").retry_all_failing().await });
            assert_eq!(other_kind.await??, 0);
            assert_eq!(
                site.on("n1", |app| async move { app.notes.retry_all_failing().await }).await??,
                1_100
            );
            site.world.run_for(SECOND).await;
            assert_eq!((marks.count("run"), site.findings("n1").await), (2_400, String::new()));
            Ok(())
        },
    );
}

#[test]
fn an_item_that_is_set_aside_blocks_nothing_and_is_kept_until_an_operator_decides() {
    with_kind(
        1,
        |kind| kind.retry(Retry::default().set_aside_after(2)),
        |site, marks| async move {
            for steps in [buggy("a"), buggy("b"), vec![Stop], vec![Write("later".into())]] {
                site.cast("n1", "ada", steps).await?;
            }
            site.call("n1", "bob", [Remind("r".into(), SECOND, Do(buggy("reminder")))]).await?;
            site.world.run_for(10 * SECOND).await;
            site.world.crash("n1");
            site.world.restart("n1");
            site.world.run_for(10 * SECOND).await;
            assert_eq!(["a", "b", "reminder"].map(|line| marks.count(line)), [2; 3]);
            assert_eq!(site.lines("n1", "ada").await, ["later"]);
            let pending = site.pending("n1", "ada").await;
            assert!(
                pending.len() == 2
                    && pending
                        .iter()
                        .all(|item| item.is_set_aside && item.reminder.is_none() && item.due.is_none())
            );
            let findings = site.findings("n1").await;
            assert!(findings.contains(r#"has set aside a message of "notes/ada" after 2"#), "{findings}");
            assert!(findings.contains(r#"has set aside the reminder "r" of "notes/bob""#), "{findings}");

            marks.fix();
            assert_eq!(site.on("n1", |app| async move { app.notes.retry_failing("ada").await }).await??, 2);
            assert_eq!(site.on("n1", |app| async move { app.key("bob").discard_failing().await }).await??, 1);
            site.world.run_for(SECOND).await;
            assert_eq!(site.lines("n1", "ada").await, ["later", "a", "b"]);
            assert_eq!((marks.count("reminder"), site.findings("n1").await), (2, String::new()));
            Ok(())
        },
    );
}
