//! After a deploy a query is right or fails as incomplete, and an unchanged index stays available.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use durable::macros::Wire;
use durable::seams::promises::PromisingKind;
use durable::{ByNumber, Durable, Error, Kind, Store};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build, shards};
use super::one_seed::in_a_world;
use super::shelf::{KIND, build};

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "order")]
struct Order(u32);

#[durable::macros::server]
impl Order {
    async fn set(&mut self, cents: u32) {
        self.0 = cents;
    }
}

fn orders(store: &Store) -> Durable<Order> {
    store.kind(KIND)
}

/// Only its index `large` depends on the limit.
fn above(limit: u32) -> Build {
    build(move || {
        Kind::default()
            .index("large", move |order: &Order| (order.0 > limit).then_some(order.0))
            .index("all", |order: &Order| Some(order.0))
    })
}

/// Stores orders of 1 to `count` cents, whose keys sort likewise.
async fn fill(site: &Site, count: u32) -> Result<(), Error> {
    site.with(async move |store| {
        for batch in Vec::from_iter(1..=count).chunks(500) {
            let set = |cents: &u32| orders(&store).key(format!("{cents:05}")).set(*cents).into_future();
            try_join_all(batch.iter().map(set)).await?;
        }
        Ok(())
    })
    .await
}

/// The three highest values.
async fn top(site: &Site, index: &'static str) -> Result<Vec<u32>, Error> {
    let entries = site.with(async move |store| orders(&store).index(index).rev().take(3).await).await?;
    Ok(entries.into_iter().map(|(cents, _)| cents).collect())
}

/// Unlike `switch_to`, it gives the node no time for a check.
async fn replace(site: &Site, build: Build) -> sim::Result {
    site.prepare(build, |same| same);
    site.world.kill("n1");
    site.world.restart("n1");
    await_start(site, "n1").await
}

async fn await_start(site: &Site, node: &str) -> sim::Result {
    Ok(site.on(node, async |app| app.ready(30 * SECOND).await).await??)
}

#[test]
fn the_first_query_after_a_deploy_or_rollback_sees_a_change_in_the_last_key() {
    in_a_world(|world| async move {
        let site = Site::start(&world, 1, (above(1_500), shards(1)), None).await?;
        fill(&site, 1_500).await?;
        replace(&site, above(1_499)).await?;
        assert_eq!(top(&site, "large").await?, [1_500]);
        replace(&site, above(1_500)).await?;
        assert_eq!(top(&site, "large").await?, [0_u32; 0]);
        Ok(())
    });
}

#[test]
fn an_unchanged_index_answers_throughout_a_rolling_deploy_a_split_and_a_rollback() {
    on_build(3, above(1_500), async |site| {
        fill(&site, 1_500).await?;
        for (shard, limit) in [(0, 1_499), (1, 1_500)] {
            site.prepare(above(limit), |same| same);
            for node in ["n1", "n2", "n3"] {
                site.world.shutdown(node).await;
                site.world.restart(node);
                await_start(&site, node).await?;
                assert_eq!(top(&site, "all").await?, [1_500, 1_499, 1_498]);
            }
            while site.with(async |store| store.status()).await.unwrap().shards[usize::from(shard)].depth == 1
            {
                let _it_is_repeated = site.with(async move |store| store.split(shard, 1).await).await;
                site.world.run_for(SECOND / 10).await;
                assert_eq!(top(&site, "all").await?, [1_500, 1_499, 1_498]);
                assert_eq!(top(&site, "large").await?, Vec::from_iter(limit + 1..=1_500));
            }
        }
        Ok(())
    });
}

#[tier::slow]
#[test]
fn queries_wait_for_all_states_only_if_the_function_may_have_changed() {
    const KEYS: u32 = 9_000;
    in_a_world(|world| async move {
        let calls = Arc::new(AtomicU32::new(0));
        let program = |revision: &'static str, limit| {
            let calls = Arc::clone(&calls);
            let large = move |order: &Order| {
                calls.fetch_add(1, Ordering::Relaxed);
                (order.0 > limit).then_some(order.0)
            };
            build(move || Kind::default().index_with_revision("large", revision, large.clone()))
        };
        let site = Site::start(&world, 1, (program("1", KEYS), shards(1)), None).await?;
        fill(&site, KEYS).await?;
        for waits in [true, false] {
            calls.store(0, Ordering::Relaxed);
            replace(&site, program("2", KEYS - 1)).await?;
            assert_eq!(top(&site, "large").await?, [KEYS]);
            assert_eq!(calls.load(Ordering::Relaxed) >= KEYS, waits);
        }
        // A forgotten revision is found in the background.
        replace(&site, program("2", KEYS - 2)).await?;
        world.run_for(10 * SECOND).await;
        assert_eq!(top(&site, "large").await?, [KEYS, KEYS - 1]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_turn_that_the_old_build_has_prepared_gets_the_entries_of_the_new_one() {
    on_build(1, above(u32::MAX), async |site| {
        let mut outcomes = Vec::new();
        // Each round ends the node a little later in the transaction.
        for cents in 1..16 {
            replace(&site, above(u32::MAX)).await?;
            top(&site, "large").await?;
            site.with(async move |store| {
                let calls = Vec::from_iter((0..6).map(|key| orders(&store).key(key.to_string()).set(cents)));
                drop(tokio::time::timeout(cents * SECOND / 250, store.atomically(calls)).await);
            })
            .await;
            replace(&site, above(cents - 1)).await?;
            site.world.run_for(5 * SECOND).await;
            let entries = |index| {
                site.with(async move |store| orders(&store).index::<u32>(index).range(cents..).take(9).await)
            };
            let committed = entries("all").await?;
            assert_eq!(entries("large").await?, committed);
            outcomes.push(committed.len());
        }
        assert!(outcomes.contains(&0) && outcomes.contains(&6), "{outcomes:?}");
        Ok(())
    });
}

#[test]
fn a_leader_without_the_index_gives_no_old_entries_to_a_node_with_a_new_function() {
    on_build(3, above(0), async |site| {
        fill(&site, 20).await?;
        site.switch_to(build(Kind::<Order>::default)).await;
        replace(&site, above(20)).await?;
        let large = top(&site, "large").await;
        assert!(matches!(large, Err(Error::IndexIncomplete { .. })), "{large:?}");
        Ok(())
    });
}

#[test]
fn a_new_function_that_fails_on_a_key_makes_only_its_own_index_incomplete() {
    on_build(1, above(0), async |site| {
        fill(&site, 2).await?;
        let too_many = |order: &Order| vec![order.0; 64 * order.0 as usize];
        site.switch_to(build(move || {
            Kind::default().index("large", too_many).index("all", |order| Some(order.0))
        }))
        .await;
        assert!(matches!(top(&site, "large").await, Err(Error::IndexIncomplete { .. })));
        assert_eq!(top(&site, "all").await?, [2, 1]);
        assert!(site.problems().await.contains("shelves/00002"));
        Ok(())
    });
}

#[test]
fn bounds_and_cursors_of_another_type_than_the_keys_fail() {
    on_build(1, above(0), async |site| {
        fill(&site, 4).await?;
        let cursor = site.with(async |store| {
            let orders = orders(&store);
            let outcomes = [
                orders.index::<String>("all").prefix("2").take(9).await.map(drop),
                orders.index::<f64>("all").range(..2.5).take(9).await.map(drop),
                orders.index::<ByNumber<u32>>("all").range(ByNumber(2)..).take(9).await.map(drop),
                orders.index::<(u32, u32)>("all").prefix(&(2, 0)).take(9).await.map(drop),
            ];
            assert!(
                outcomes.iter().all(|one| matches!(one, Err(Error::IndexIncomplete { .. }))),
                "{outcomes:?}"
            );
            let mut wider = orders.index::<i64>("all").range(-1..3);
            assert_eq!(wider.take(9).await.unwrap().len(), 2);
            wider.cursor().unwrap()
        });
        let cursor = cursor.await;
        site.switch_to(build(|| Kind::default().index("all", |order: &Order| Some(order.0.to_string()))))
            .await;
        site.with(async move |store| {
            let all = || orders(&store).index::<String>("all");
            assert_eq!(all().prefix("2").take(9).await?.len(), 1);
            assert!(matches!(all().after(&cursor).take(9).await, Err(Error::Invalid { .. })));
            Ok(())
        })
        .await
    });
}

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "order", version = 2)]
struct NewOrder(u32);

#[durable::macros::server]
impl NewOrder {
    async fn set(&mut self, cents: u32) {
        self.0 = cents;
    }
}

impl From<Order> for NewOrder {
    fn from(Order(cents): Order) -> Self {
        Self(cents)
    }
}

#[test]
fn an_index_outlasts_a_new_version_of_the_state_and_is_incomplete_for_a_build_that_cannot_read_that() {
    on_build(1, above(0), async |site| {
        fill(&site, 2).await?;
        site.switch_to(build(|| {
            Kind::default().index("all", |order: &NewOrder| Some(order.0)).upgrade::<Order>()
        }))
        .await;
        site.with(async |store| store.kind::<NewOrder>(KIND).key("new").set(7).await).await?;
        assert_eq!(top(&site, "all").await?, [7, 2, 1]);
        site.switch_to(above(0)).await;
        assert!(matches!(top(&site, "all").await, Err(Error::IndexIncomplete { .. })));
        Ok(())
    });
}

/// The keys 1 to 1,500 were indexed by `above(1_500)`, and then by `above(1_499)`.
#[test]
fn an_index_of_an_earlier_version_follows_a_deploy() {
    for name in ["3-changed-index", "4-changed-index"] {
        in_a_world(move |world| async move {
            let site = super::frozen::Frozen::<()>::read(name).restore(&world, above(1_499)).await?;
            assert_eq!(top(&site, "large").await?, [1_500]);
            replace(&site, above(1_500)).await?;
            assert_eq!(top(&site, "large").await?, [0_u32; 0]);
            Ok(())
        });
    }
}
