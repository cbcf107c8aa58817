//! What the store keeps only for a time, or only up to a size.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use clusterluck::Builder;
use clusterluck::durable::Error;
use clusterluck::sim::{SECOND, Simulation};

use super::notebook::Step::{Clear, Send, Write};
use super::notebook::{App, Do, KIND, Notebook, Site, in_a_world, write};

const HOUR: Duration = Duration::from_secs(3_600);

/// Lets time pass on a paused node, with a fast clock, which is cheap to simulate. Then it has time to delete what has expired.
async fn skip(site: &Site, time: Duration) {
    site.world.pause("n1");
    site.world.set_clock_rate("n1", 100.0);
    site.world.run_for(time / 100).await;
    site.world.set_clock_rate("n1", 1.0);
    site.world.resume("n1");
    site.world.run_for(30 * SECOND).await;
}

#[test]
fn an_idempotency_key_lasts_a_day() {
    let test = |world: clusterluck::sim::World| async move {
        let site =
            Site::of(&world, world.start(1, |builder| App::start(builder, |kind| kind)).await?).await?;
        let order =
            || site.on("n1", |app| async move { app.key("a").call(write("x")).idempotency_key("7").await });
        assert_eq!(order().await??, ["x"]);
        skip(&site, 24 * HOUR - 60 * SECOND).await;
        assert_eq!(order().await??, ["x"]);
        skip(&site, 60 * SECOND).await;
        assert_eq!(order().await??, ["x", "x"]);
        Ok(())
    };
    Simulation::new(test).self_check(0).time_limit(HOUR).run(0..1);
}

#[test]
fn a_longer_delete_after_keeps_the_keys_that_are_already_stored() {
    in_a_world(|world| async move {
        let starts = Arc::new(AtomicU32::new(0));
        let service = move |builder| {
            let life = if starts.fetch_add(1, Ordering::Relaxed) == 0 { 60 * SECOND } else { HOUR };
            App::start(builder, move |kind| kind.delete_after(life))
        };
        let site = Site::of(&world, world.start(1, service).await?).await?;
        let keys = || site.on("n1", |app| async move { app.notes.keys("").take(9).await });
        site.call("n1", "ada", [Write("a".into())]).await?;
        world.shutdown("n1").await;
        world.restart("n1");
        world.run_for(2 * SECOND).await;
        skip(&site, HOUR - 60 * SECOND).await;
        assert_eq!(keys().await??, ["ada"]);
        skip(&site, 60 * SECOND).await;
        assert!(keys().await??.is_empty());
        Ok(())
    });
}

#[test]
fn a_full_outbox_rejects_turns_that_send_and_loses_none_that_it_has_taken() {
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            let store = cluster.durable().founder("n1").shards(8).copies(1).open().await?;
            Ok(App { notes: store.spawn(KIND, |_: &str| Notebook::default())?, cluster, store })
        };
        let site = Site::of(&world, world.start(2, service).await?).await?;
        let mut keys = std::collections::BTreeMap::new();
        for key in (0..32).map(|key: u32| key.to_string()) {
            keys.insert(site.leader("n1", &key).await.0, key);
        }
        let (source, target) = (&keys["n1"], &keys["n2"]);
        world.kill("n2");
        // A large message that leaves a small state.
        let letter = Do(vec![super::notebook::Step::FailWhile("x".repeat(1_000_000)), Write("got".into())]);
        let mut accepted = 0;
        let refusal = loop {
            match site.call("n1", source, [Send(target.clone(), letter.clone())]).await {
                Ok(_) if accepted < 100 => accepted += 1,
                result => break result,
            }
        };
        assert_eq!((accepted, refusal), (67, Err(Error::Overloaded)));
        site.call("n1", source, [Clear, Write("a turn that sends nothing".into())]).await?;
        site.call("n1", source, [Send(source.clone(), write("to a shard that keeps up"))]).await?;
        world.restart("n2");
        world.run_for(30 * SECOND).await;
        assert_eq!(site.lines("n1", target).await.len(), accepted);
        site.call("n1", source, [Send(target.clone(), write("more"))]).await?;
        Ok(())
    });
}
