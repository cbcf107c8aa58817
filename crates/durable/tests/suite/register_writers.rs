//! Handlers that set registers to flattened values, whose unknown fields only the writer's type can find.

use std::sync::Arc;

use durable::macros::{Wire, server};
use durable::names::Register;
use durable::{DurableAddr, DurableCall, DurableCx, Kind, Store};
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

#[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
#[serde(tag = "type")]
#[wire(tag = "state")]
enum State {
    Open { since: u64 },
    Closed,
}

/// [`State`] in the next build.
#[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
#[serde(tag = "type")]
#[wire(tag = "state")]
enum NextState {
    Open { since: u64 },
    Closed,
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

    fn close(&self, cx: &mut Cx<Self>) {
        cx.set_register("plans", "a", &State::Closed);
    }
}

/// The registers have the type `T`.
fn program<T: genserver::Wire>() -> Build {
    Arc::new(|app| {
        Register::<T>::named("plans").declare(&app.member);
        Ok(app.serve("offices", Kind::<Office>::default()).map(drop)?)
    })
}

fn office(store: &Store) -> DurableAddr<Office> {
    store.kind("offices").key("a")
}

async fn set<T: genserver::Wire + Send>(site: &Site, key: &'static str, value: T) {
    site.with(async move |store| store.registers("plans").set(key, value).await).await.unwrap();
}

async fn get<T: genserver::Wire + Send>(site: &Site, key: &'static str) -> T {
    let read = site.with(async move |store| store.registers::<T>("plans").get(key).await).await;
    read.unwrap().into_value().unwrap()
}

/// Commits a turn, and restarts the node with `next` before the register has handled the turn's message.
async fn deploy_after(site: &Site, call: fn(&Store) -> DurableCall<()>, next: Build) {
    site.with(async move |store| call(&store).await).await.unwrap();
    site.switch_to(next).await;
    site.world.run_for(20 * SECOND).await;
}

#[tier::slow]
#[test]
fn a_handler_keeps_a_field_that_it_lacks_and_clears_one_that_it_has() {
    // The keys are in both shards.
    const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    on_build(3, program::<Old>(), async |site| {
        for key in KEYS {
            set(&site, key, new(1, Some(900))).await;
            site.with(async move |store| office(&store).set_old(key.to_owned(), 2).await).await?;
            site.world.run_for(SECOND).await;
            assert_eq!(get::<New>(&site, key).await, new(2, Some(900)));
        }
        site.switch_to(program::<New>()).await;
        for key in KEYS {
            site.with(async move |store| office(&store).set_new(key.to_owned(), 4, None).await).await?;
            site.world.run_for(SECOND).await;
            assert_eq!(get::<New>(&site, key).await, new(4, None));
        }
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_message_that_outlives_its_process_clears_a_field_of_its_own_type() {
    on_build(1, program::<New>(), async |site| {
        set(&site, "a", new(1, Some(900))).await;
        deploy_after(&site, |store| office(store).set_new("a".to_owned(), 3, None), program::<New>()).await;
        assert_eq!(get::<New>(&site, "a").await, new(3, None));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_message_that_outlives_its_build_erases_no_field() {
    let undeclared: Build = Arc::new(|app| Ok(app.serve("offices", Kind::<Office>::default()).map(drop)?));
    for next in [program::<New>(), undeclared] {
        on_build(1, program::<Old>(), move |site| {
            let next = Arc::clone(&next);
            async move {
                set(&site, "a", new(1, Some(900))).await;
                deploy_after(&site, |store| office(store).set_old("a".to_owned(), 2), next).await;
                assert_eq!(get::<New>(&site, "a").await, new(1, Some(900)), "the message waits");
                site.switch_to(program::<Old>()).await;
                site.world.run_for(120 * SECOND).await;
                assert_eq!(get::<New>(&site, "a").await, new(2, Some(900)));
                Ok(())
            }
        });
    }
}

#[tier::slow]
#[test]
fn a_message_that_outlives_its_build_changes_the_variant() {
    on_build(1, program::<State>(), async |site| {
        set(&site, "a", State::Open { since: 1 }).await;
        deploy_after(&site, |store| office(store).close(), program::<NextState>()).await;
        assert_eq!(get::<State>(&site, "a").await, State::Closed);
        Ok(())
    });
}
