//! Turns: what they commit, and what they report to a caller.

use std::future::IntoFuture;

use durable::{Error, Kind};
use genserver::{Executed, JsonCast, JsonRequest};
use sim::SECOND;

use super::notebook::Step::{
    AnswerKept, CastAfter, FailWhile, KeepReply, Panic, Remind, Send, Sleep, Stop, Write, WriteResource,
};
use super::notebook::{App, Site, on_nodes, with_kind, write};
use super::one_seed::in_a_world;

#[test]
fn an_acknowledged_turn_survives_a_power_loss_of_all_nodes() {
    on_nodes(3, |site| async move {
        site.call("n2", "ada", [Write("before a checkpoint".into())]).await?;
        site.world.run_for(6 * SECOND).await;
        site.call("n3", "ada", [Write("after it".into())]).await?;
        site.world.members().iter().for_each(|node| site.world.crash(node));
        site.world.members().iter().for_each(|node| site.world.restart(node));
        site.world.run_for(3 * SECOND).await;
        assert_eq!(site.lines("n1", "ada").await, ["before a checkpoint", "after it"]);
        Ok(())
    });
}

#[test]
fn a_turn_that_fails_commits_nothing_and_its_reply_never_leaves() {
    on_nodes(1, |site| async move {
        site.call("n1", "ada", [Write("kept".into())]).await?;
        let effects = [
            Write("lost".into()),
            Remind("r".into(), SECOND, write("lost")),
            Send("bob".into(), write("lost")),
        ];
        let many = (0..257).map(|number| Remind(number.to_string(), SECOND, write("lost")));
        for (cause, expected) in [
            (vec![Panic], "on purpose"),
            (vec![FailWhile("kept".into())], "rolled back: kept"),
            (vec![Write("x".repeat(600_000))], "over the limit"),
            (vec![Remind("n".repeat(256), SECOND, write("lost"))], "at most 255"),
            (vec![Send(String::new(), write("lost"))], "a key of 0 bytes"),
            (many.collect(), "at most 256 reminders"),
        ] {
            let error = site.call("n1", "ada", [effects.to_vec(), cause].concat()).await.unwrap_err();
            assert!(error.to_string().contains(expected) && error.executed() == Executed::No, "{error}");
        }
        site.world.run_for(2 * SECOND).await;
        assert_eq!(
            (site.lines("n1", "ada").await, site.lines("n1", "bob").await),
            (vec!["kept".to_owned()], vec![])
        );
        Ok(())
    });
}

#[test]
fn an_idempotency_key_takes_effect_once_from_any_node_and_after_a_failover() {
    on_nodes(3, |site| async move {
        let call = |node: String, line: &'static str| {
            let site = &site;
            async move {
                site.on(&node, move |app| {
                    app.key("ada").call(write(line)).idempotency_key("17").into_future()
                })
                .await
                .unwrap()
            }
        };
        let (leader, other) = site.leader("n1", "ada").await;
        assert_eq!(call(leader.clone(), "once").await?, ["once"]);
        site.call(&leader, "ada", [Write("later".into())]).await?;
        site.world.kill(&leader);
        assert_eq!(call(other.clone(), "once").await?, ["once"], "the first reply");
        assert_eq!(call(other.clone(), "another").await, Err(Error::IdempotencyKeyReused));
        assert_eq!(site.lines(&other, "ada").await, ["once", "later"]);
        Ok(())
    });
}

#[test]
fn reading_creates_no_key_and_stopping_deletes_one_with_its_reminders() {
    on_nodes(1, |site| async move {
        let keys = || site.on("n1", |app| async move { app.notes.keys("").take(10).await.unwrap() });
        site.lines("n1", "read").await;
        site.call("n1", "ada", [Write("a".into()), Remind("r".into(), SECOND, write("late"))]).await?;
        assert_eq!(keys().await?, ["ada"]);
        assert_eq!(site.call("n1", "ada", [Stop]).await?, ["a"]);
        site.world.run_for(2 * SECOND).await;
        assert_eq!((keys().await?, site.lines("n1", "ada").await), (vec![], vec![]));
        Ok(())
    });
}

#[test]
fn a_kept_reply_leaves_with_the_turn_that_sends_it_even_after_a_reset() {
    on_nodes(3, |site| async move {
        let (_, other) = site.leader("n1", "ada").await;
        let waits = site.call(&other, "ada", [Write("waiting".into()), KeepReply]);
        let answers = async {
            site.world.run_for(SECOND).await;
            site.world.reset_connections(&other);
            site.world.run_for(2 * SECOND).await;
            site.call(&other, "ada", [Write("answer".into()), AnswerKept]).await
        };
        let (waited, _) = tokio::join!(waits, answers);
        assert_eq!(waited?, ["waiting", "answer"]);

        let waits = site.call(&other, "ada", [KeepReply]);
        let fails = async {
            site.world.run_for(SECOND).await;
            site.call(&other, "ada", [Write("lost".into()), AnswerKept, Panic]).await
        };
        assert_eq!(tokio::join!(waits, fails).0, Err(Error::NoReply));
        Ok(())
    });
}

#[test]
fn timers_resources_and_json_work_as_in_any_server() {
    with_kind(3, Kind::timers_in_memory, |site, _| async move {
        let (leader, other) = site.leader("n1", "ada").await;
        site.call(&other, "ada", [WriteResource, CastAfter(SECOND, write("timer"))]).await?;
        site.world.run_for(2 * SECOND).await;
        let (reply, malformed, state) = site
            .on(&other, |app| async move {
                let json = |text: &str| JsonRequest { tag: "do".into(), version: None, text: text.into() };
                app.key("ada").cast_json(JsonCast(json(r#"[{"Write": "cast"}]"#))).await.unwrap();
                let (reply, malformed) = (
                    app.key("ada").call_json(json("[]")).await,
                    app.key("ada").cast_json(JsonCast(json("{"))).await,
                );
                (reply, malformed, app.key("ada").inspect().await.unwrap().state.unwrap().json)
            })
            .await?;
        assert_eq!(reply??, format!(r#"["{leader}","timer","cast"]"#));
        assert_eq!(state, Some(format!(r#"{{"lines":["{leader}","timer","cast"]}}"#)));
        assert!(matches!(malformed, Err(Error::Invalid { .. })), "{malformed:?}");
        Ok(())
    });
}

#[test]
fn a_slow_key_fills_only_its_own_mailbox() {
    in_a_world(|world| async move {
        let site =
            Site::of(&world, world.start(1, |builder| App::start(builder, |kind| kind.mailbox(2))).await?)
                .await?;
        let later = |delay: u32, key: &'static str| {
            let site = &site;
            async move {
                site.world.run_for(delay * SECOND / 10).await;
                (site.call("n1", key, [Sleep(SECOND)]).await.map(drop), site.world.elapsed())
            }
        };
        let (first, second, third, fourth, other) =
            tokio::join!(later(0, "ada"), later(1, "ada"), later(2, "ada"), later(3, "ada"), later(4, "bob"));
        assert_eq!(
            [first.0, second.0, third.0, fourth.0, other.0],
            [Ok(()), Ok(()), Ok(()), Err(Error::Overloaded), Ok(())]
        );
        assert!(other.1 < second.1);
        Ok(())
    });
}

#[test]
fn an_idle_key_is_deleted_but_not_while_it_is_read_or_has_a_reminder() {
    in_a_world(|world| async move {
        let nodes =
            world.start(1, |builder| App::start(builder, |kind| kind.delete_after(20 * SECOND))).await?;
        let site = Site::of(&world, nodes).await?;
        for key in ["idle", "read"] {
            site.call("n1", key, [Write("a".into())]).await?;
        }
        site.call("n1", "reminded", [Write("a".into()), Remind("r".into(), 500 * SECOND, write("b"))])
            .await?;
        for _ in 0..5 {
            world.run_for(19 * SECOND).await;
            assert_eq!(site.lines("n1", "read").await, ["a"]);
        }
        assert_eq!(
            site.on("n1", |app| async move { app.notes.keys("").take(9).await }).await??,
            ["read", "reminded"]
        );
        Ok(())
    });
}
