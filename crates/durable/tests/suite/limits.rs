//! What the store keeps only for a time, or only up to a size.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use sim::{SECOND, Simulation};

use super::notebook::Step::Write;
use super::notebook::{App, Site, write};
use super::one_seed::in_a_world;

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
    let test = |world: sim::World| async move {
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
