//! The trouble of one key stays with that key.
//!
//! These need a whole node. The crate `durable` has the other tests.

use std::sync::Arc;

use clusterluck::durable::{Durable, Error};
use clusterluck::sim::{SECOND, World};

use super::notebook::Step::{Bug, Hang, Remind, Send, Sleep, Write};
use super::notebook::{App, Do, KIND, Notebook, on_nodes, with_kind, write};
use super::one_seed::in_a_world;
use crate::kinds::serve;

#[test]
fn a_turn_is_rolled_back_at_its_time_limit() {
    with_kind(
        1,
        |kind| kind.turn_timeout(2 * SECOND),
        |site, _| async move {
            assert_eq!(site.call("n1", "ada", [Sleep(SECOND), Write("slow".into())]).await?, ["slow"]);
            let hung = site.call("n1", "ada", [Write("lost".into()), Hang]).await;
            assert_eq!(hung, Err(Error::RolledBack { reason: "it exceeded its time limit of 2s".into() }));
            site.cast("n1", "ada", [Write("lost".into()), Hang]).await?;
            assert_eq!(site.lines("n1", "ada").await, ["slow"]);
            assert!(site.findings("n1").await.contains("exceeded its time limit"));
            Ok(())
        },
    );
}

#[test]
fn an_operator_sees_a_turn_that_hangs_and_ends_it() {
    on_nodes(3, |site| async move {
        let (leader, other) = site.leader("n1", "ada").await;
        let end_turn = || site.on(&other, |app| async move { app.notes.end_turn("ada").await });
        let discard = || site.on(&other, |app| async move { app.key("ada").discard_failing().await });
        assert!(!end_turn().await??);
        site.cast(&other, "ada", [Write("lost".into()), Hang]).await?;
        site.world.run_for(6 * SECOND).await;
        let findings = site.findings(&leader).await;
        assert!(
            findings.contains(r#"stuck-handler: the durable store has run one turn of "notes/ada" for 6 s"#),
            "{findings}"
        );
        let refusal = discard().await?.unwrap_err().to_string();
        assert!(refusal.contains("has not failed: end it first"), "{refusal}");
        assert!(end_turn().await??);
        site.world.run_for(10 * SECOND).await;
        assert!(site.findings(&leader).await.contains("stuck-handler"), "its retry hangs too");
        assert_eq!(discard().await??, 1);
        assert_eq!((site.lines(&other, "ada").await.len(), site.findings(&leader).await), (0, String::new()));
        Ok(())
    });
}

#[test]
fn a_full_inbox_pushes_back_on_its_senders_and_on_nobody_else() {
    with_kind(
        3,
        |kind| kind.inbox(10),
        |site, marks| async move {
            site.cast("n1", "blocked", [Bug]).await?;
            let mut sent = 0;
            while site.call("n1", "ada", [Send("blocked".into(), write("mail"))]).await
                != Err(Error::Overloaded)
            {
                sent += 1;
                assert!(sent < 20, "nothing pushes back");
            }
            site.call(
                "n1",
                "ada",
                [Remind("r".into(), SECOND / 10, Do(vec![Send("blocked".into(), write("mail"))]))],
            )
            .await?;
            let to_itself = || site.call("n1", "blocked", [Send("blocked".into(), write("mail"))]);
            while to_itself().await != Err(Error::Overloaded) {
                sent += 1;
                assert!(sent < 25, "nothing pushes back on a call that sends to its own key");
            }
            for key in 0..8 {
                site.call("n1", "ada", [Send(key.to_string(), write("mail"))]).await?;
            }
            site.world.run_for(SECOND).await;
            for key in 0..8 {
                assert_eq!(site.lines("n1", &key.to_string()).await, ["mail"]);
            }
            let findings = site.findings(&site.leader("n1", "ada").await.0).await;
            assert!(
                findings
                    .contains(r#"full-inbox: the durable store rejects turns that send to "notes/blocked""#),
                "{findings}"
            );
            assert!(findings.contains("it sends to `notes/blocked`, whose inbox is full"), "{findings}");
            assert_eq!(site.pending("n1", "blocked").await.len(), sent + 1);

            marks.fix();
            site.world.run_for(10 * SECOND).await;
            assert_eq!(
                site.lines("n1", "blocked").await.len(),
                sent + 1,
                "the reminder's message has followed"
            );
            site.call("n1", "ada", [Send("blocked".into(), write("mail"))]).await?;
            Ok(())
        },
    );
}

#[test]
fn keys_with_full_inboxes_that_send_to_each_other_do_not_deadlock() {
    with_kind(
        1,
        |kind| kind.inbox(4),
        |site, _| async move {
            let forward = |from: &str, to: &str| {
                Send(from.into(), Do(vec![Sleep(SECOND / 10), Send(to.into(), write("mail"))]))
            };
            let ring = [("ada", "bob"), ("bob", "eve"), ("eve", "ada"), ("ada", "ada")];
            site.call(
                "n1",
                "source",
                Vec::from_iter(ring.iter().cycle().take(40).map(|(from, to)| forward(from, to))),
            )
            .await?;
            site.world.run_for(2 * SECOND).await;
            assert!(site.findings("n1").await.contains("whose inbox is full"), "they wait for each other");
            site.world.run_for(120 * SECOND).await;
            let counts =
                [site.lines("n1", "ada").await, site.lines("n1", "bob").await, site.lines("n1", "eve").await];
            assert_eq!(counts.map(|lines| lines.len()), [20, 10, 10]);
            Ok(())
        },
    );
}

#[tier::slow]
#[test]
fn a_kind_whose_reminders_all_hang_does_not_silence_another() {
    in_a_world(|world| async move {
        let service = |builder: clusterluck::Builder| async {
            let cluster = builder.start().await?;
            let store = cluster.open_store(None, |store| store.shards(1)).await?;
            let healthy = serve(&cluster, "healthy", |_: &str| Notebook::default())?;
            Ok((
                App { notes: serve(&cluster, KIND, |_: &str| Notebook::default())?, cluster, store },
                healthy,
            ))
        };
        let test = |node: Arc<(App, Durable<Notebook>)>| async move {
            let ((app, healthy), mut calls) = (&*node, tokio::task::JoinSet::new());
            for key in 0..4_500 {
                let remind = Do(vec![Remind("r".into(), SECOND, Do(vec![Hang]))]);
                calls.spawn(app.key(&key.to_string()).call(remind).into_future());
            }
            assert!(calls.join_all().await.iter().all(Result::is_ok));
            healthy.key("ada").call(Do(vec![Remind("r".into(), 2 * SECOND, write("fired"))])).await?;
            World::current().unwrap().run_for(3 * SECOND).await;
            healthy.key("ada").call(Do(vec![])).await
        };
        assert_eq!(world.start(1, service).await?.on("n1", test).await??, ["fired"]);
        Ok(())
    });
}
