//! Reading keys from the archive, and putting them back.

use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use durable::macros::Wire;
use durable::{Chosen, Difference, Error, Kind, PastKey, Store};
use netkernel::host::time_of_day;
use serde::{Deserialize, Serialize};
use shards::MemoryObjects;
use sim::SECOND;

use super::builds::{Site, shards};
use super::one_seed::in_a_world;
use super::shelf::{KIND, Shelf, Step, Steps, build, kind};

/// Runs a test on the first of three nodes with an archive.
fn archived<F: Future<Output = ()> + Send + 'static>(kind: fn() -> Kind<Shelf>, test: fn(Store) -> F) {
    in_a_world(move |world| async move {
        let settings = shards(2).archive(MemoryObjects::default().archive());
        let site = Site::start(&world, 3, (build(kind), settings), None).await?;
        world.run_for(10 * SECOND).await;
        site.with(test).await;
        Ok(())
    });
}

async fn call(store: &Store, key: &str, steps: impl Into<Vec<Step>>) -> Vec<String> {
    store.kind::<Shelf>(KIND).key(key).call(Steps(steps.into())).await.unwrap()
}

/// A time between all earlier writes and all later ones.
async fn moment() -> SystemTime {
    tokio::time::sleep(SECOND / 10).await;
    let time = time_of_day();
    tokio::time::sleep(SECOND / 10).await;
    time
}

async fn past(store: &Store, key: &str, time: SystemTime) -> PastKey {
    store.read_past(KIND, Chosen::Keys(&[key]), time).await.unwrap().keys.remove(0)
}

async fn differences(key: &PastKey) -> Vec<String> {
    let line = |Difference { path, now, then, .. }| {
        format!("{path}: {} <- {}", now.unwrap_or_default(), then.unwrap_or_default())
    };
    key.compare(99).await.unwrap().into_iter().map(line).collect()
}

fn insert(name: &str, value: u32) -> Step {
    Step::Insert(1, name.to_owned(), value)
}

fn label(name: &str) -> Step {
    Step::Label(vec![(name.to_owned(), 1)])
}

fn indexed() -> Kind<Shelf> {
    kind().index("labels", |shelf: &Shelf| shelf.labels.clone())
}

#[test]
fn a_key_gets_its_state_rows_and_index_entries_back_and_others_keep_their_later_writes() {
    archived(indexed, |store| async move {
        call(
            &store,
            "acme/tea",
            [label("good"), insert("kept", 1), insert("changed", 2), insert("removed", 3)],
        )
        .await;
        call(&store, "acme/gone", [label("good"), Step::Push(7)]).await;
        call(&store, "other", [insert("any", 1)]).await;
        let time = moment().await;
        let remove = Step::Remove(1, "removed".to_owned());
        call(&store, "acme/tea", [label("bad"), insert("changed", 200), remove, insert("added", 4)]).await;
        call(&store, "acme/gone", [Step::Stop]).await;
        call(&store, "acme/new", [label("new")]).await;
        call(&store, "other", [insert("any", 2)]).await;

        let past = store.read_past(KIND, Chosen::Prefix("acme/"), time).await.unwrap();
        let [gone, tea] = &past.keys[..] else { panic!("{past:?}") };
        let expected = [
            r#"labels.0.0: "bad" <- "good""#,
            r#"map[[1,"added"]]: 4 <- "#,
            r#"map[[1,"changed"]]: 200 <- 2"#,
            r#"map[[1,"removed"]]:  <- 3"#,
        ];
        assert_eq!(differences(tea).await, expected);
        assert_eq!(Vec::from_iter(gone.rows("log").map(|row| format!("{:?}", row.unwrap()))), ["(0, 7)"]);
        for key in [gone, tea] {
            key.put_back().await.unwrap();
            assert_eq!(differences(key).await, [""; 0]);
        }

        let rows = r#"[((1, "changed"), 2), ((1, "kept"), 1), ((1, "removed"), 3)]"#;
        assert_eq!(call(&store, "acme/tea", [Step::Prefix(1)]).await, [rows, "(3, 0..0)"]);
        assert_eq!(
            call(&store, "acme/gone", [Step::Entry(0), Step::Push(8)]).await,
            ["Some(7)", "1", "(0, 0..2)"]
        );
        assert_eq!(call(&store, "other", [Step::Get(1, "any".to_owned())]).await[0], "Some(2)");
        let labels = store.kind::<Shelf>(KIND).index::<(String, u8)>("labels").take(9).await.unwrap();
        let labels = Vec::from_iter(labels.iter().map(|((label, _), key)| format!("{label} {key}")));
        assert_eq!(labels, ["good acme/gone", "good acme/tea", "new acme/new"]);
        // Nothing else is left in the store.
        tokio::time::sleep(5 * SECOND).await;
        let mut backup = store.backup().await.unwrap();
        while backup.chunk().await.unwrap().is_some() {}
        assert_eq!((backup.keys(), backup.contents().rows), (4, 3 + 2 + 1));
    });
}

#[tier::slow]
#[test]
fn a_key_with_more_rows_than_a_turn_can_write_changes_in_one_step_or_not_at_all() {
    archived(kind, |store| async move {
        for _ in 0..8 {
            call(&store, "large", [Step::PushLarge(200_000), Step::Push(1)]).await;
        }
        let time = moment().await;
        call(&store, "large", [Step::ReplaceLog]).await;
        let (past, shelf) = (past(&store, "large", time).await, store.kind::<Shelf>(KIND).key("large"));
        let (interrupted, deleted) = tokio::join!(past.put_back(), shelf.delete().into_future());
        assert!(
            matches!((&interrupted, deleted), (Err(Error::Unavailable { .. }), Ok(true))),
            "{interrupted:?}"
        );
        assert!(shelf.inspect().await.unwrap().state.is_none());

        let watch = async {
            loop {
                match &*call(&store, "large", [Step::Entry(7)]).await {
                    [entry, sizes] if sizes == "(0, 0..8)" => return assert_eq!(entry, "Some(1)"),
                    seen => assert_eq!(seen, ["None", "(0, 0..0)"]),
                }
            }
        };
        tokio::join!(past.put_back(), watch).0.unwrap();
        // Longer than the lease of its staged rows.
        tokio::time::sleep(90 * SECOND).await;
        let rows = store.kind::<Shelf>(KIND).rows::<u64, String>("large", "large").take(99).await.unwrap();
        assert_eq!((rows.len(), differences(&past).await.len()), (8, 0));
    });
}

#[test]
fn the_rows_of_an_interrupted_put_back_are_deleted_also_after_a_restart_or_restore() {
    let file = Arc::new(OnceLock::new());
    let taken = Arc::clone(&file);
    let only_live_rows_stay = async |site: Site| {
        site.world.run_for(90 * SECOND).await;
        assert_eq!(site.backup().await.1.rows, 1);
        assert_eq!(site.call("large", [Step::Entry(0)]).await?[0], "Some(7)");
        Ok(())
    };
    in_a_world(move |world| {
        let taken = Arc::clone(&taken);
        async move {
            let settings = shards(1).archive(MemoryObjects::default().archive());
            let site = Site::start(&world, 1, (build(kind), settings), None).await?;
            world.run_for(10 * SECOND).await;
            site.with(async |store| {
                call(&store, "large", Vec::from_iter((0..4).map(|_| Step::PushLarge(200_000)))).await;
                let past = past(&store, "large", moment().await).await;
                call(&store, "large", [Step::Stop]).await;
                tokio::time::sleep(SECOND).await;
                tokio::select! {
                    biased;
                    ended = past.put_back() => panic!("it was not interrupted: {ended:?}"),
                    _ = call(&store, "large", [Step::Push(7)]) => {}
                }
            })
            .await;
            let (backup, contents) = site.backup().await;
            assert!(contents.rows > 1, "nothing was staged");
            taken.get_or_init(|| Arc::new(backup));
            site.restart().await;
            only_live_rows_stay(site).await
        }
    });
    in_a_world(move |world| {
        let backup = file.get().cloned();
        async move { only_live_rows_stay(Site::start(&world, 1, (build(kind), shards(1)), backup).await?).await }
    });
}

#[tier::slow]
#[test]
fn keys_that_are_read_at_any_moment_of_transactions_agree() {
    archived(kind, |store| async move {
        let shelves = store.kind::<Shelf>(KIND);
        let began = moment().await;
        for _ in 0..3 {
            let push = |key: u32| shelves.key(key.to_string()).call(Steps(vec![Step::Push(1)]));
            store.atomically(Vec::from_iter((0..8).map(push))).await.unwrap().unwrap();
        }
        let (ended, mut time, mut lengths) = (moment().await, began, Vec::new());
        while time < ended {
            let past = store.read_past(KIND, Chosen::Prefix(""), time).await.unwrap();
            let all = Vec::from_iter(past.keys.iter().map(|key| key.rows("log").count()));
            assert!(all.is_empty() || all == [all[0]; 8], "{all:?}");
            lengths.extend(all.first().copied());
            time += SECOND / 1_000;
        }
        lengths.dedup();
        assert_eq!(lengths, [1, 2, 3]);
    });
}

#[test]
fn a_register_gets_its_value_back_with_a_new_version() {
    archived(kind, |store| async move {
        let prices = store.registers::<u64>("prices");
        prices.set("tea", 3).await.unwrap();
        let time = moment().await;
        let latest = prices.set("tea", 300).await.unwrap();
        let past = store.read_past("$prices", Chosen::Keys(&["tea", "never"]), time).await.unwrap();
        let [tea] = &past.keys[..] else { panic!("{past:?}") };
        assert_eq!(differences(tea).await.len(), 1);
        tea.put_back().await.unwrap();
        let read = prices.get("tea").await.unwrap();
        assert!(read.version() > latest);
        assert_eq!((read.into_value(), differences(tea).await.len()), (Some(3), 0));
    });
}

#[test]
fn a_kind_may_forbid_it_and_a_time_outside_the_archive_names_the_nearest() {
    archived(
        || kind().forbid_put_back(),
        |store| async move {
            call(&store, "run", [Step::Push(1)]).await;
            let time = moment().await;
            call(&store, "run", [Step::Push(2)]).await;
            assert!(matches!(past(&store, "run", time).await.put_back().await, Err(Error::Invalid { .. })));
            assert_eq!(call(&store, "run", []).await, ["(0, 0..2)"]);
            for time in [time - 3_600 * SECOND, time + 3_600 * SECOND] {
                let refusal = store.read_past(KIND, Chosen::Prefix(""), time).await.unwrap_err().to_string();
                assert!(refusal.contains("the nearest point that works is"), "{refusal}");
            }
        },
    );
}

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "price")]
struct Price(u64);

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "price", version = 2)]
struct NewPrice(u64);

#[durable::macros::server]
impl Price {
    async fn set(&mut self, cents: u64) -> u64 {
        std::mem::replace(&mut self.0, cents)
    }
}

#[durable::macros::server]
impl NewPrice {
    async fn set(&mut self, cents: u64) {
        self.0 = cents;
    }
}

impl From<Price> for NewPrice {
    fn from(Price(cents): Price) -> Self {
        Self(cents)
    }
}

#[test]
fn a_key_that_a_bad_deploy_has_left_in_a_newer_version_differs_and_can_be_read_again() {
    in_a_world(|world| async move {
        let settings = shards(1).archive(MemoryObjects::default().archive());
        let site = Site::start(&world, 1, (build(Kind::<Price>::default), settings), None).await?;
        world.run_for(10 * SECOND).await;
        site.with(async |store| store.kind::<Price>(KIND).key("tea").set(3).await).await?;
        let good = site.with(async |_| moment().await).await;
        site.switch_to(build(|| Kind::<NewPrice>::default().upgrade::<Price>())).await;
        for cents in [300, 3] {
            site.with(async move |store| store.kind::<NewPrice>(KIND).key("tea").set(cents).await).await?;
        }
        let bad = site.with(async |_| moment().await).await;
        site.switch_to(build(Kind::<Price>::default)).await;
        let repair = site.with(async move |store| {
            assert!(matches!(past(&store, "tea", bad).await.check(), Err(Error::Invalid { .. })));
            let tea = past(&store, "tea", good).await;
            assert_eq!(differences(&tea).await, [r#"@type: "price@2" <- "price@1""#]);
            tea.put_back().await.unwrap();
            store.kind::<Price>(KIND).key("tea").set(4).await
        });
        assert_eq!(repair.await, Ok(3));
        Ok(())
    });
}
