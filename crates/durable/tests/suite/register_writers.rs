//! Handlers that set undeclared registers to flattened values, whose unknown fields only the writer's type can find.

use std::sync::Arc;

use durable::macros::{Wire, server};
use durable::{DurableCx, Kind};
use genserver::Cx;
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Wire)]
struct Plan {
    name: String,
    seats: u8,
}

#[derive(Serialize, Deserialize, Wire)]
#[wire(tag = "plan")]
struct Old {
    #[serde(flatten)]
    plan: Plan,
}

/// Without a limit it has the same bytes and the same outline as [`Old`].
#[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
#[wire(tag = "plan")]
struct New {
    #[serde(flatten)]
    plan: Plan,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
}

fn new(seats: u8, limit: Option<u64>) -> New {
    New { plan: Plan { name: "team".to_owned(), seats }, limit }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Office {}

#[server]
impl Office {
    fn set_old(&self, key: String, seats: u8, cx: &mut Cx<Self>) {
        cx.set_register("plans", &key, &Old { plan: new(seats, None).plan });
    }

    fn set_new(&self, key: String, seats: u8, limit: Option<u64>, cx: &mut Cx<Self>) {
        cx.set_register("plans", &key, &new(seats, limit));
    }

    /// Its message fails while the register has a limit, and blocks the later ones.
    fn replace_plan(&self, cx: &mut Cx<Self>) {
        cx.set_register("plans", "a", &Plan { name: "solo".to_owned(), seats: 0 });
    }
}

fn program() -> Build {
    Arc::new(|app| Ok(app.serve("offices", Kind::<Office>::default()).map(drop)?))
}

async fn store_limit(site: &Site, key: &'static str) {
    site.with(async move |store| store.registers("plans").set(key, new(1, Some(900))).await).await.unwrap();
}

async fn set_old(site: &Site, key: &'static str, seats: u8) {
    site.with(async move |store| {
        store.kind::<Office>("offices").key("a").set_old(key.to_owned(), seats).await
    })
    .await
    .unwrap();
    site.world.run_for(SECOND).await;
}

async fn set_new(site: &Site, key: &'static str, seats: u8, limit: Option<u64>) {
    site.with(async move |store| {
        store.kind::<Office>("offices").key("a").set_new(key.to_owned(), seats, limit).await
    })
    .await
    .unwrap();
    site.world.run_for(SECOND).await;
}

async fn get(site: &Site, key: &'static str) -> New {
    let read = site.with(async move |store| store.registers::<New>("plans").get(key).await).await;
    read.unwrap().into_value().unwrap()
}

async fn block_messages(site: &Site) {
    store_limit(site, "a").await;
    site.with(async |store| store.kind::<Office>("offices").key("a").replace_plan().await).await.unwrap();
}

async fn deliver_after_a_restart(site: &Site) {
    site.restart().await;
    assert_eq!(get(site, "a").await, new(1, Some(900)), "the messages still wait");
    site.with(async |store| store.registers::<New>("plans").remove("a").await).await.unwrap();
    site.world.run_for(20 * SECOND).await;
}

#[tier::slow]
#[test]
fn a_handler_keeps_a_field_that_it_lacks_and_clears_one_that_it_has() {
    on_build(3, program(), async |site| {
        // The keys are in both shards.
        for key in ["a", "b", "c", "d", "e", "f"] {
            store_limit(&site, key).await;
            for seats in [2, 3] {
                set_old(&site, key, seats).await;
                assert_eq!(get(&site, key).await, new(seats, Some(900)));
            }
            set_new(&site, key, 4, None).await;
            assert_eq!(get(&site, key).await, new(4, None));
        }
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_message_that_outlives_its_process_clears_a_field_of_its_own_type() {
    on_build(1, program(), async |site| {
        block_messages(&site).await;
        set_new(&site, "a", 2, Some(900)).await;
        set_new(&site, "a", 3, None).await;
        deliver_after_a_restart(&site).await;
        assert_eq!(get(&site, "a").await, new(3, None));
        Ok(())
    });
}
