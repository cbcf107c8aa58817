//! Migrations and patches, and the type in which readers get a state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use durable::macros::Wire;
use durable::names::Server;
use durable::{ChangeBatch, Error, Feed, Kind, Log, Map, Migration, StoredState};
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sim::SECOND;

use super::customers::{
    INITS, KIND, Second, aliased, assert_names, build, call, customers, first, narrow, serving, upgrading,
    with_ada,
};
use super::rollout::{Declare, Fleet};

impl Fleet {
    async fn versions(&self) -> Migration {
        self.run(async |store| customers(&store).versions().await).await.unwrap()
    }

    async fn state(&self, key: &'static str) -> Option<StoredState> {
        self.run(async move |store| customers(&store).key(key).inspect().await).await.unwrap().state
    }

    async fn json(&self, key: &'static str) -> serde_json::Value {
        serde_json::from_str(&self.state(key).await.unwrap().json.unwrap()).unwrap()
    }

    async fn patch(&self, key: &'static str, json: &'static str) -> Result<(), Error> {
        self.run(async move |store| customers(&store).key(key).patch(json).await).await
    }

    /// The key `0` has one cent, the key `1` two, and so on.
    async fn fill(&self, count: u32) -> Result<(), Error> {
        for number in 0..count {
            self.tell(&number.to_string(), "add", number + 1).await?;
        }
        Ok(())
    }
}

#[test]
fn keys_are_counted_by_version_until_a_migration_has_converted_each_once() {
    with_ada(3, |fleet| async move {
        fleet.fill(9).await?;
        fleet.roll_out(&upgrading()).await?;
        fleet.tell("0", "add", 1).await?;
        for _ in 0..2 {
            let counted = fleet.versions().await;
            assert_eq!((counted.versions, counted.is_current), (BTreeMap::from([(1, 9), (2, 1)]), false));
        }

        let migration = fleet.migrate().await?;
        assert_eq!((migration.keys, migration.converted, migration.failed), (10, 9, 0), "{migration:?}");
        assert!(migration.is_done && migration.is_current, "{migration:?}");
        fleet.migrate().await?;
        let counted = fleet.versions().await;
        assert_eq!((counted.versions, counted.is_current), (BTreeMap::from([(2, 10)]), true));
        assert_eq!(fleet.tell("8", "add", 1).await?, "10");
        Ok(())
    });
}

#[test]
fn leaders_of_an_earlier_build_migrate_nothing() {
    with_ada(3, |fleet| async move {
        fleet.fill(9).await?;
        fleet.replace("n1", &upgrading()).await?;
        fleet.world.shutdown("n1").await;
        let migration = fleet.on("n2", async |node| customers(&node.store()).migrate().await).await?;
        assert!(matches!(migration, Err(Error::Invalid { .. })), "{migration:?}");
        fleet.replace("n1", &build::<first::Customer>()).await?;
        for number in 0..9 {
            assert_eq!(fleet.tell(&number.to_string(), "add", 0).await?, (number + 1).to_string());
        }
        Ok(())
    });
}

#[test]
fn a_migration_renames_the_fields_of_rows_keeps_unknown_fields_and_starts_no_server() {
    with_ada(1, |fleet| async move {
        fleet.roll_out(&build::<aliased::Customer>()).await?;
        let inits = INITS.get();
        assert!(inits > 0);
        let migration = fleet.migrate().await?;
        assert_eq!((migration.converted, migration.rows, INITS.get()), (1, 1, inits), "{migration:?}");
        assert_eq!(fleet.rows("journal").await, "[(0, {body:kind,stars:3,fax:1})]");
        let state = fleet.json("ada").await;
        assert_eq!((&state["blocked_at"], &state["fax"], state.get("blocked")), (&json!(7), &json!(7), None));
        Ok(())
    });
}

#[test]
fn a_migration_stores_the_rows_that_an_upgrade_makes_and_keeps_the_index() {
    with_ada(1, |fleet| async move {
        fn indexed() -> Kind<Second> {
            Kind::default().index("by_mills", |customer: &Second| Some(customer.mills))
        }
        fleet.tell("ada", "block", 9).await?;
        fleet.tell("bob", "add", 2).await?;
        fleet.roll_out(&serving(KIND, || indexed().upgrade::<first::Customer>())).await?;
        fleet.migrate().await?;
        fleet.roll_out(&serving(KIND, indexed)).await?;
        assert_eq!(fleet.rows("visits").await, "[(0, 7), (1, 9)]");
        assert_names(&fleet.rows("notes").await, &["kind"]);

        let by_mills = async |store: durable::Store| customers(&store).index::<u64>("by_mills").take(9).await;
        assert_eq!(fleet.run(by_mills).await?, [(20, "bob".to_owned()), (50, "ada".to_owned())]);
        fleet.patch("bob", r#"{"mills": 90}"#).await?;
        assert_eq!(fleet.run(by_mills).await?, [(50, "ada".to_owned()), (90, "bob".to_owned())]);
        Ok(())
    });
}

/// It cannot hold more than 255 cents.
#[derive(Serialize, Deserialize, Wire)]
#[wire(tag = "customer")]
struct Small {
    cents: u8,
    blocked: Option<u32>,
    visits: Vec<u32>,
    notes: Log<first::Note>,
    coupons: Map<u32, bool>,
    fax: Option<u32>,
}

impl From<Small> for Second {
    fn from(Small { cents, blocked, visits, notes, coupons, fax }: Small) -> Self {
        first::Customer { cents: cents.into(), blocked, visits, notes, coupons, fax }.into()
    }
}

#[test]
fn a_migration_goes_on_past_keys_that_do_not_fit_and_counts_and_names_them() {
    with_ada(1, |fleet| async move {
        fleet.fill(9).await?;
        for key in ["rich-bob", "rich-cy"] {
            fleet.tell(key, "add", 300).await?;
        }
        let small = serving(KIND, || Kind::<Second>::default().upgrade::<Small>());
        fleet.force(&build::<first::Customer>(), &small).await?;
        let Err(Error::NotMigrated { keys: 2, reason }) = fleet.migrate().await else {
            panic!("{:?}", fleet.migrate().await);
        };
        assert_names(&reason, &["rich-", "cents"]);
        let counted = fleet.versions().await;
        assert_eq!((counted.versions, counted.is_current), (BTreeMap::from([(1, 2), (2, 10)]), false));
        assert!(fleet.roll_out(&build::<Second>()).await.is_err(), "version 1 is still stored");

        fleet.roll_out(&upgrading()).await?;
        assert_eq!(fleet.migrate().await?.converted, 2);
        fleet.roll_out(&build::<Second>()).await?;
        assert_eq!(fleet.tell("rich-bob", "add", 1).await?, "301");
        Ok(())
    });
}

#[test]
fn a_row_that_does_not_fit_fails_the_migration_and_is_unchanged() {
    with_ada(1, |fleet| async move {
        fleet.tell("ada", "note", 300).await?;
        let rows = fleet.rows("notes").await;
        fleet.force(&build::<first::Customer>(), &build::<narrow::Customer>()).await?;
        let Err(Error::NotMigrated { keys: 1, reason }) = fleet.migrate().await else {
            panic!("{:?}", fleet.migrate().await);
        };
        assert_names(&reason, &["ada", "notes", "stars"]);
        assert_eq!(fleet.rows("notes").await, rows);
        Ok(())
    });
}

#[test]
fn inspect_shows_an_old_state_in_the_current_version() {
    with_ada(1, |fleet| async move {
        assert_eq!(fleet.state("ada").await.unwrap().version, 1);
        fleet.roll_out(&upgrading()).await?;
        let state = fleet.state("ada").await.unwrap();
        assert_eq!((state.tag.as_str(), state.version), ("customer", 2));
        assert_eq!(fleet.json("ada").await["mills"], 50);
        assert_eq!(fleet.versions().await.versions, BTreeMap::from([(1, 1)]));
        Ok(())
    });
}

#[test]
fn a_patch_changes_only_its_fields_of_a_running_server_and_is_stored() {
    with_ada(1, |fleet| async move {
        fleet.roll_out(&build::<aliased::Customer>()).await?;
        assert_eq!(fleet.tell("ada", "add", 1).await?, "6");
        fleet.patch("ada", r#"{"cents": 40, "visits": [1, 2]}"#).await?;
        assert_eq!(fleet.tell("ada", "add", 1).await?, "41");
        assert_eq!(fleet.ask("ada", "blocked").await?, "7");
        fleet.patch("ada", r#"{"blocked_at": null}"#).await?;

        fleet.roll_out(&build::<aliased::Customer>()).await?;
        let state = fleet.json("ada").await;
        assert_eq!(
            [&state["blocked_at"], &state["visits"], &state["fax"]],
            [&json!(null), &json!([1, 2]), &json!(7)]
        );
        assert_eq!(fleet.ask("ada", "texts").await?, r#"["kind"]"#);
        Ok(())
    });
}

#[test]
fn a_patch_of_an_old_state_has_the_fields_of_the_current_version() {
    with_ada(1, |fleet| async move {
        fleet.roll_out(&upgrading()).await?;
        assert!(fleet.patch("ada", r#"{"cents": 1}"#).await.is_err());
        assert_eq!(fleet.versions().await.versions, BTreeMap::from([(1, 1)]));
        fleet.patch("ada", r#"{"blocked": 8}"#).await?;
        let state = fleet.json("ada").await;
        assert_eq!([&state["mills"], &state["blocked"]], [50, 8]);
        assert_eq!(fleet.rows("visits").await, "[(0, 7)]");
        Ok(())
    });
}

#[test]
fn a_patch_that_does_not_fit_names_the_key_and_the_field_and_changes_nothing() {
    with_ada(1, |fleet| async move {
        let before = fleet.json("ada").await;
        for (key, patch, words) in [
            ("ada", r#"{"blocked": 1, "cents": "many"}"#, &["ada", "cents"][..]),
            ("ada", r#"{"cents": -1}"#, &["ada", "cents"]),
            ("ada", r#"{"cents": 1.5}"#, &["ada", "cents"]),
            ("ada", r#"{"cents": null}"#, &["ada", "cents"]),
            ("ada", r#"{"cents": 1, "cnets": 2}"#, &["ada", "cnets"]),
            ("ada", r#"{"notes": []}"#, &["ada", "notes"]),
            ("ada", r#"{"notes": null}"#, &["ada", "notes"]),
            ("ada", r#"{"coupons": {"1": true}}"#, &["ada", "coupons"]),
            ("ada", "[1]", &["ada"]),
            ("ada", "{", &[]),
            ("nobody", r#"{"cents": 1}"#, &["nobody"]),
        ] {
            let patched = fleet.patch(key, patch).await;
            let Err(Error::Invalid { reason }) = patched else { panic!("{patch}: {patched:?}") };
            assert_names(&reason, words);
            assert_eq!(fleet.json("ada").await, before, "{patch}");
        }
        assert!(fleet.state("nobody").await.is_none());
        assert_eq!(fleet.ask("ada", "texts").await?, r#"["kind"]"#);
        Ok(())
    });
}

#[test]
fn patches_lose_no_concurrent_write() {
    with_ada(3, |fleet| async move {
        let test = fleet.run(async |store| {
            let add = async |_| {
                for _ in 0..20 {
                    call(&store, "ada", "add", Some(1)).await.unwrap();
                }
            };
            let patch = async {
                for day in 1..=20 {
                    customers(&store).key("ada").patch(&json!({ "blocked": day }).to_string()).await.unwrap();
                    assert_eq!(call(&store, "ada", "blocked", None).await.unwrap(), day.to_string());
                }
            };
            join(join_all((0..3).map(add)), patch).await;
        });
        test.await;
        let state = fleet.json("ada").await;
        assert_eq!([&state["cents"], &state["blocked"]], [65, 20]);
        Ok(())
    });
}

/// What a consumer has got since the test last looked, as `key=cents`, and `gap` for a gap.
#[derive(Clone, Default)]
struct Delivered(Arc<Mutex<Vec<String>>>);

impl Delivered {
    fn with_feed<S: genserver::GenServer + genserver::Wire>(
        &self,
        program: Declare,
        cents: fn(&S) -> u64,
    ) -> Declare {
        let delivered = self.clone();
        Arc::new(move |node| {
            let delivered = delivered.clone();
            let consume = move |batch: ChangeBatch<S>| {
                let mut delivered = delivered.0.lock().unwrap();
                if batch.has_gap {
                    delivered.push("gap".to_owned());
                }
                for change in batch.changes {
                    delivered.push(format!("{}={}", change.key, cents(&change.value.unwrap())));
                }
                std::future::ready(Ok::<_, Error>(()))
            };
            Server::<S>::named(KIND).changes().declare(node, Feed::new().consumer("ledger", consume))?;
            program(node)
        })
    }

    async fn take(&self, fleet: &Fleet) -> String {
        fleet.world.run_for(5 * SECOND).await;
        let mut all = std::mem::take(&mut *self.0.lock().unwrap());
        all.sort();
        all.dedup();
        all.join(" ")
    }
}

/// Lets an outside reader catch up. Returns its cursor, whether it has met a gap, and the last state of `ada`.
async fn read_feed(fleet: &Fleet, cursor: Option<String>) -> (Option<String>, bool, String) {
    let read = fleet.run(async move |store| {
        let mut reader = cursor.iter().fold(store.changes(KIND), |reader, cursor| reader.after(cursor));
        let mut has_gap = false;
        let mut ada = String::new();
        while let Some(batch) = reader.next_stored().await.unwrap() {
            has_gap |= batch.has_gap;
            if let Some(change) = batch.changes.iter().rfind(|change| change.key == "ada") {
                ada = format!("{:?}", change.value).replace('"', "");
            }
        }
        (reader.cursor(), has_gap, ada)
    });
    read.await
}

#[test]
fn a_feed_scans_again_after_a_change_of_its_type_and_gets_patches() {
    with_ada(1, |fleet| async move {
        let delivered = Delivered::default();
        let old = delivered.with_feed(build::<first::Customer>(), |old: &first::Customer| old.cents.into());
        let new = delivered.with_feed(upgrading(), |new: &Second| new.mills);
        fleet.tell("bob", "add", 2).await?;
        fleet.roll_out(&old).await?;
        assert_eq!(delivered.take(&fleet).await, "ada=5 bob=2");
        let (cursor, ..) = read_feed(&fleet, None).await;
        fleet.roll_out(&old).await?;
        assert_eq!(delivered.take(&fleet).await, "");

        fleet.roll_out(&new).await?;
        assert_eq!(delivered.take(&fleet).await, "ada=50 bob=20");
        let (_, has_gap, ada) = read_feed(&fleet, cursor).await;
        assert!(has_gap && ada.contains("mills:50"), "{has_gap}, {ada}");
        fleet.roll_out(&new).await?;
        assert_eq!(delivered.take(&fleet).await, "");

        fleet.patch("bob", r#"{"mills": 30}"#).await?;
        assert_eq!(delivered.take(&fleet).await, "bob=30");
        Ok(())
    });
}
