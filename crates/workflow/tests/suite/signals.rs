//! Signals that come too early, too late, or with another type.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Error, Status, Workflow};

use super::flows::*;

async fn waiting(wf: Workflow, _: Outside, _: u64) -> Outcome {
    let first: String = wf.receive(Signal::named("go")).await?;
    wf.sleep("nap", SECOND).await?;
    Ok(first)
}

#[test]
fn a_signal_of_another_type_is_set_aside_and_shown() {
    on_flows(1, waiting, defaults, async |site, _| {
        site.begin("a", 0).await;
        site.signal("a", "go").await;
        let summary = site.after(1, "a").await;
        assert_warned(&summary, "a signal `go` was set aside, because it is no `alloc::string::String`");
        assert_eq!(summary.status, Status::Waiting);
        site.with(async |store| {
            run(&store, "a").send(Signal::named("go"), &"parcel".to_owned()).await?;
            assert_eq!(run(&store, "a").result().await?, "parcel");
            let journal = run(&store, "a").journal().take(9).await?;
            assert!(journal.iter().map(|(_, entry)| &entry.name).eq([
                "input",
                "go",
                "set aside go",
                "go",
                "nap"
            ]));
            Ok(())
        })
        .await
    });
}

#[test]
fn a_signal_that_was_set_aside_stays_so_for_a_build_that_could_read_it() {
    on_flows(1, waiting, defaults, async |site, ran| {
        site.begin("a", 0).await;
        site.signal("a", "go").await;
        site.world.run_for(SECOND).await;
        let any = async |wf: Workflow, _, _| {
            Ok(wf.receive(Signal::<durable::Value>::named("go")).await?.to_string())
        };
        site.switch_to(declared(&ran, any, defaults)).await;
        site.with(async |store| run(&store, "a").send(Signal::named("go"), &7).await).await?;
        assert_eq!(site.with(async |store| run(&store, "a").result().await).await?, "7");
        Ok(())
    });
}

#[test]
fn a_signal_that_was_refused_can_be_repeated_under_its_idempotency_key() {
    async fn late(wf: Workflow, _: Outside, _: u64) -> Outcome {
        wf.receive(Signal::<String>::named("paid")).await?;
        wf.sleep("nap", 10 * SECOND).await?;
        let mut bytes = 0;
        while let Ok(text) =
            wf.timeout("quiet", 10 * SECOND, wf.receive(Signal::<String>::named("text"))).await
        {
            bytes += text.len();
        }
        Ok((bytes >> 10).to_string())
    }
    with_flows(late, defaults, async |store, _| {
        let (run, large) = (run(&store, "a"), "x".repeat(200 << 10));
        let (paid, text) = (
            || run.send(Signal::named("paid"), &"450".to_owned()).idempotency_key("1"),
            |id| run.send(Signal::named("text"), &large).idempotency_key(id),
        );
        assert_eq!(paid().await, Err(Error::NotFound));
        run.start(&0).await?;
        paid().await?;
        assert_eq!(
            [text("a").await, text("b").await, text("c").await],
            [Ok(()), Ok(()), Err(Error::Backlog)]
        );
        pass(12).await;
        assert_eq!([text("c").await, text("c").await], [Ok(()), Ok(())]);
        assert_eq!(run.result().await?, "600");
        Ok(())
    });
}

#[test]
fn the_signal_of_a_handler_waits_for_the_start_and_its_loss_is_reported() {
    with_flows(
        waiting,
        |kind| kind.early_signals(100 * SECOND),
        async |store, _| {
            let notify = |key: &str| counter(&store, "webhook").notify(key.to_owned(), "go".to_owned());
            let warnings = async || {
                Vec::from_iter(
                    flows(&store)
                        .warnings()
                        .take(9)
                        .await
                        .unwrap()
                        .into_iter()
                        .map(|((_, text), key)| (key, text)),
                )
            };
            for key in ["soon", "twice", "never"] {
                notify(key).await?;
            }
            pass(60).await;
            notify("twice").await?;
            assert_eq!(run(&store, "soon").describe().await, Err(Error::NotFound));
            assert_eq!(run(&store, "soon").execute(&0).await?, "from a turn");
            assert_eq!(warnings().await, []);

            pass(60).await;
            let lost = "a message was set aside: the run has not started within 100s of the signal `go`";
            let mut reported = warnings().await;
            reported.sort();
            assert_eq!(reported, ["never", "twice"].map(|key| (key.to_owned(), lost.to_owned())));
            assert_eq!(run(&store, "twice").execute(&0).await?, "from a turn");
            pass(120).await;
            assert_eq!(run(&store, "twice").describe().await?.entries, 3, "an old reminder has removed it");
            Ok(())
        },
    );
}

#[test]
fn the_key_of_an_expired_signal_is_deleted_when_that_is_discarded() {
    on_flows(
        1,
        waiting,
        |kind| kind.early_signals(SECOND),
        async |site, _| {
            site.with(async |store| counter(&store, "webhook").notify("never".into(), "go".into()).await)
                .await?;
            let keys = async || {
                site.with(async |store| store.kind::<()>("workflow:flows").keys("").take(9).await)
                    .await
                    .unwrap()
            };
            site.world.run_for(5 * SECOND).await;
            assert_eq!(keys().await, ["never"]);
            site.world.set_clock_ahead("n1", workflow::Warning::LIFE);
            site.world.run_for(30 * SECOND).await;
            assert!(site.with(async |store| run(&store, "never").discard_set_aside().await).await?);
            assert_eq!(keys().await, [""; 0]);
            Ok(())
        },
    );
}

#[test]
fn a_signal_of_a_handler_that_is_rejected_is_reported() {
    with_flows(
        waiting,
        |kind| kind.accepting(Signal::<String>::named("go")),
        async |store, _| {
            run(&store, "a").start(&0).await?;
            for (name, rejection) in
                [("og", Some("has no signal `og`")), ("go", None), ("go", Some("already ended"))]
            {
                counter(&store, "webhook").notify("a".into(), name.into()).await?;
                pass(2).await;
                if let Some(text) = rejection {
                    assert_warned(&run(&store, "a").describe().await?, text);
                }
            }
            Ok(())
        },
    );
}
