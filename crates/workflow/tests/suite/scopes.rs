//! Scopes nest, directly and through `async` blocks. A journal from below version 4 of the store keeps its names.

use std::future::ready;

use futures_util::FutureExt;
use netkernel::{BoxFuture, host};
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Status, Workflow};

use super::builds::Site;
use super::flows::*;
use super::versions::from_version;

/// Each decimal digit of `layers` is one construct around a sleep. The outermost is the last.
fn nested(wf: &Workflow, layers: u64) -> BoxFuture<'_, Result<(), Failure>> {
    let inner = move || nested(wf, layers / 10);
    match layers % 10 {
        0 => wf.sleep("wait", 5 * SECOND).boxed(),
        1 => wf.scope("s", inner()).boxed(),
        2 => wf.uncancellable(inner()).boxed(),
        3 => wf.map("m", [()], 1, move |()| inner()).map(|all| all.map(drop)).boxed(),
        4 => wf.timeout(format!("limit {layers}"), 60 * SECOND, inner()).boxed(),
        5 => {
            let body = inner();
            async move { wf.saga().run(body).await }.boxed()
        }
        _ => async move { inner().await }.boxed(),
    }
}

async fn layered(wf: Workflow, _: Outside, layers: u64) -> Outcome {
    nested(&wf, layers).await.map(|()| String::new())
}

async fn names(site: &Site, key: &'static str) -> Vec<String> {
    let names = site.journal(key).await.into_iter().skip(1).map(|entry| entry.name);
    // Without the records of maps' items.
    names.filter(|name| !name.ends_with("[]")).collect()
}

#[tier::slow]
#[test]
fn any_three_constructs_nest() {
    on_strict(layered, defaults, async |site, _| {
        site.with(async |store| {
            for nth in 0..216 {
                let digits = [nth % 6 + 1, nth / 6 % 6 + 1, nth / 36 + 1];
                let run = run(&store, &nth.to_string());
                run.start(&(digits[0] + 10 * digits[1] + 100 * digits[2])).await?;
                run.cancel().await?;
                assert_eq!(run.result().await.is_ok(), digits.contains(&2), "{digits:?}");
                let scopes = digits.map(|digit| match digit {
                    1 => "s/",
                    3 => "m[0]/",
                    _ => "",
                });
                let mut names = run.journal().take(5).await?.into_iter().map(|(_, entry)| entry.name);
                let first = names.find(|name| name != "input" && !name.ends_with("[]"));
                assert_eq!(first.unwrap(), scopes.concat() + "wait", "{digits:?}");
            }
            Ok(())
        })
        .await
    });
}

#[test]
fn an_older_journal_keeps_its_names_and_is_not_cancelled() {
    let program = || declared(&Ran::default(), layered, defaults);
    let runs = [("a", 112, "s/wait"), ("b", 21, "wait"), ("c", 23, "wait"), ("d", 1612, "s/s/wait")];
    // Each run was started with its layers, and cancelled.
    from_version(
        (3, "scopes"),
        |_| program(),
        move |site, _| async move {
            for (key, _, name) in runs {
                site.result(key).await?;
                assert_eq!(names(&site, key).await, [name]);
            }
            site.begin("new", 112).await;
            site.result("new").await?;
            assert_eq!(names(&site, "new").await, ["s/s/wait"]);
            Ok(())
        },
    );
}

#[test]
fn an_undo_action_that_is_a_scope_runs_after_a_cancellation_in_any_journal() {
    async fn order(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        saga.undo(wf.scope("x", ran.step(&wf, "refund").map(|done| done.map(drop))));
        saga.run(wf.scope("y", wf.receive(Signal::named("shipped")))).await
    }
    async fn check(site: &Site) -> sim::Result {
        site.cancel("a").await;
        assert_eq!(site.after(1, "a").await.status, Status::Cancelled);
        assert_eq!(names(site, "a").await, ["shipped", "x/refund"]);
        Ok(())
    }
    on_strict(order, defaults, async |site, _| {
        site.begin("a", 0).await;
        check(&site).await
    });
    // The run `a` has just started.
    from_version(
        (3, "undo-in-scope"),
        |ran| declared(ran, order, defaults),
        async |site, _| check(&site).await,
    );
}

#[test]
fn an_uncancellable_saga_decides_as_the_release_that_may_have_written_its_journal() {
    async fn order(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let shielded = wf.uncancellable(wf.scope("x", saga.run(wf.sleep("ship", 5 * SECOND))));
        Ok(tokio::join!(shielded, wf.receive(Signal::<()>::named("never"))).0.is_ok().to_string())
    }
    async fn check(site: &Site, stands: &str) -> sim::Result {
        site.cancel("a").await;
        assert_eq!(site.result("a").await?, stands);
        Ok(())
    }
    // The run `a` has just started.
    from_version(
        (3, "uncancellable-saga"),
        |ran| declared(ran, order, defaults),
        async |site, _| check(&site, "false").await,
    );
    on_strict(order, defaults, async |site, _| {
        site.begin("a", 0).await;
        check(&site, "true").await
    });
}

#[test]
fn the_closure_of_a_map_runs_in_the_scope_of_its_item() {
    async fn trip(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let book = |()| {
            saga.undo(ran.step(&wf, "cancel").map(|done| done.map(drop))).reverses("book");
            ran.step(&wf, "book")
        };
        saga.run(async { wf.map("m", [(), ()], 1, book).await.and(Err("full".into())) }).await
    }
    on_strict(trip, defaults, async |site, _| {
        site.begin("a", 0).await;
        site.result("a").await.unwrap_err();
        assert_eq!(names(&site, "a").await, ["m[0]/book", "m[1]/book", "m[1]/cancel", "m[0]/cancel"]);
        Ok(())
    });
}

#[test]
fn maps_are_numbered_in_their_scope_whichever_branches_a_select_polls() {
    async fn maps(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let wf = &wf;
        let map =
            |seconds: u32| wf.map("m", [()], 1, move |()| wf.sleep(seconds.to_string(), seconds * SECOND));
        tokio::try_join!(wf.scope("a", map(1)), wf.scope("b", map(2)))?;
        wf.scope("a", async { map(3).await }).await?;
        host::select! {
            _ = async { map(4).await } => {}
            () = ready(()) => {}
        }
        wf.step("inside", async |_| wf.map("m", [()], 1, |()| ready(Ok(()))).await).await?;
        host::select! {
            _ = map(9) => {}
            _ = map(5) => {}
        }
        Ok(String::new())
    }
    on_strict(maps, defaults, async |site, _| {
        site.begin("a", 0).await;
        assert_eq!(site.after(20, "a").await.status, Status::Completed);
        assert_eq!(names(&site, "a").await, ["a/m[0]/1", "b/m[0]/2", "a/m#2[0]/3", "inside", "m#2[0]/5"]);
        Ok(())
    });
}
