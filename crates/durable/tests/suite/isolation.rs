//! The trouble of one key stays with that key.

use std::sync::Arc;

use durable::Error;
use sim::{SECOND, World};

use super::notebook::Step::{Call, FailWhile, Hang, Send};
use super::notebook::{App, Do, on_nodes, with_kind};

#[test]
fn the_calls_that_wait_for_a_key_that_hangs_leave_room_for_other_keys() {
    on_nodes(1, |site| async move {
        site.cast("n1", "stuck", [Hang]).await?;
        let test = |app: Arc<App>| async move {
            let large = || Do(vec![FailWhile("x".repeat(900_000))]);
            let mut calls = tokio::task::JoinSet::new();
            for _ in 0..80 {
                calls.spawn(app.key("stuck").call(large()).timeout(20 * SECOND).into_future());
            }
            assert_eq!(
                calls.join_next().await.unwrap()?,
                Err(Error::Overloaded),
                "the key has used up its share"
            );
            World::current().unwrap().run_for(SECOND).await;
            for key in 0..12 {
                app.key(&key.to_string()).call(large()).await?;
            }
            calls.join_all().await;
            let late = app.key("stuck").call(large()).timeout(SECOND).await;
            assert!(
                matches!(late, Err(Error::Unknown { .. } | Error::Unavailable { .. })),
                "abandoned calls take no room: {late:?}"
            );
            sim::Result::Ok(())
        };
        site.on("n1", test).await?
    });
}

#[test]
fn a_call_that_would_wait_for_itself_fails_at_once() {
    on_nodes(3, |site| async move {
        let (began, cycle) = (site.world.elapsed(), r#"Cycle { key: "notes/ada" }"#);
        let call = |key: &str, then| Call(key.into(), Do(then));
        assert_eq!(site.call("n1", "ada", [call("ada", vec![])]).await?, [cycle]);
        // Eve gets the cycle, and may not store it while Bob waits. He may not store that refusal either.
        let lines =
            site.call("n1", "ada", [call("bob", vec![call("eve", vec![call("ada", vec![])])])]).await?;
        assert!(lines[1].contains("would change `notes/bob`"), "{lines:?}");
        assert!(site.world.elapsed() - began < SECOND);
        site.call("n1", "bob", [call("eve", vec![]), call("eve", vec![call("ada", vec![])])]).await?;
        assert_eq!(
            [site.lines("n1", "bob").await.len(), site.lines("n1", "eve").await.len()],
            [0, 0],
            "a chain is no cycle"
        );
        Ok(())
    });
}

#[test]
fn no_delivery_waits_for_the_count_of_a_cold_inbox_and_a_later_one_finds_it_full() {
    with_kind(
        1,
        |kind| kind.inbox(1_500),
        |site, _| async move {
            let send = |count| site.call("n1", "sender", vec![Send("stuck".into(), Do(vec![Hang])); count]);
            for _ in 0..3 {
                send(500).await?;
            }
            site.world.run_for(SECOND).await;
            assert_eq!(send(1).await, Err(Error::Overloaded));
            site.world.shutdown("n1").await;
            site.world.restart("n1");
            site.world.run_for(3 * SECOND).await;
            // The first delivery begins the count, and the reply to the second has its result.
            for _ in 0..2 {
                send(1).await?;
                site.world.run_for(SECOND).await;
            }
            assert_eq!(send(1).await, Err(Error::Overloaded));
            Ok(())
        },
    );
}
