//! Stored values that another build of the program reads.

use std::time::Duration;

use durable::macros::Wire;
use durable::{DurableCx, Error, Kind, Log, Map, Store, Value};
use genserver::{Cx, GenServer, JsonRequest, Wire};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build};
use super::frozen::Frozen;
use super::one_seed::in_a_world;
use super::shelf::{KIND, build};

/// A build whose accounts have these further fields, and whose entries and reminders have those.
macro_rules! program {
    ($name:ident, $version:literal, { $($(#[$how:meta])* $field:ident: $type:ty),* }, { $($inner:ident: $inner_type:ty),* }) => {
        mod $name {
            use super::*;

            #[derive(Default, Serialize, Deserialize, Wire)]
            #[wire(tag = "account", version = $version)]
            pub(super) struct Account {
                $($(#[$how])* pub(super) $field: $type,)*
                pub(super) entries: Map<u8, Entry>,
            }

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Entry {
                $(pub(super) $inner: $inner_type,)*
                pub(super) count: u8,
            }

            #[durable::macros::server]
            impl Account {
                pub(super) async fn add(&mut self, cents: u16) -> String {
                    self.cents = self.cents.saturating_add(cents.try_into().unwrap_or(1));
                    self.cents.to_string()
                }

                pub(super) async fn count(&mut self) {
                    let mut entry = self.entries.get(&0).await.unwrap_or_default();
                    entry.count += 1;
                    self.entries.insert(0, entry).await;
                }

                pub(super) async fn plan(&mut self, cx: &mut Cx<Self>) {
                    let entry = self.entries.get(&0).await.unwrap_or_default();
                    cx.remind("later", Duration::from_secs(20), AccountBook { entry });
                }

                #[cast]
                async fn book(&mut self, entry: Entry) {
                    self.entries.insert(1, entry).await;
                }
            }
        }
    };
}

program!(first, 1, { cents: u64, limit: u64 }, {});
program!(swapped, 1, { limit: u64, cents: i64 }, {});
program!(narrow, 1, { cents: u8, limit: u64 }, {});
program!(richer, 1, { note: Option<String>, cents: u64, limit: u64, history: Log<u8> }, { tag: Option<u8> });
program!(poorer, 1, { cents: u64, #[serde(default, skip_serializing, rename = "history")] _history: IgnoredAny }, {});
program!(second, 2, { cents: u64 }, {});

fn program<S: GenServer + Wire + Default>() -> Build {
    build(|| Kind::new(|_| S::default()))
}

impl From<first::Account> for second::Account {
    fn from(old: first::Account) -> Self {
        Self { cents: old.cents + 1_000, entries: Map::default() }
    }
}

impl From<richer::Account> for second::Account {
    fn from(old: richer::Account) -> Self {
        Self { cents: old.cents + old.history.len(), entries: Map::default() }
    }
}

/// serde does not report the fields that a flattened struct ignores.
#[derive(Serialize, Deserialize)]
struct Flattened {
    entries: Map<u8, first::Entry>,
    #[serde(flatten)]
    amounts: Amounts,
}

impl Wire for Flattened {
    const TAG: &'static str = "account";
}

#[derive(Serialize, Deserialize)]
struct Amounts {
    cents: u64,
    limit: u64,
}

impl From<Flattened> for second::Account {
    fn from(old: Flattened) -> Self {
        Self { cents: old.amounts.cents, entries: Map::default() }
    }
}

fn upgraded<Old: Wire + Into<second::Account>>() -> Build {
    build(|| Kind::new(|_| second::Account::default()).upgrade::<Old>())
}

/// Calls a method of any build.
async fn call(site: &Site, method: &str, arguments: &str) -> Result<String, Error> {
    let request = JsonRequest { tag: method.to_owned(), version: None, text: arguments.to_owned() };
    Ok(site.with(async |store| store.kind::<()>(KIND).key("ada").call_json(request).await).await?.unwrap())
}

async fn state(site: &Site) -> String {
    let inspected = site.with(async |store| store.kind::<()>(KIND).key("ada").inspect().await).await;
    inspected.unwrap().state.unwrap().json.unwrap().replace('"', "")
}

async fn rows(site: &Site, field: &'static str) -> String {
    let rows = site.with(async move |store: Store| {
        store.kind::<()>(KIND).rows::<Value, Value>("ada", field).take(9).await
    });
    format!("{:?}", rows.await.unwrap()).replace('"', "")
}

/// A build whose keys begin with all the new fields set.
fn filled() -> Build {
    build(|| {
        Kind::new(|_| {
            let mut account = richer::Account { note: Some("vip".into()), ..Default::default() };
            account.history.push(5);
            let insert = account.entries.insert(0, richer::Entry { tag: Some(9), count: 0 });
            let context = &mut std::task::Context::from_waker(std::task::Waker::noop());
            assert!(std::pin::pin!(insert).poll(context).is_ready());
            account
        })
    })
}

#[test]
fn swapped_fields_are_read_by_their_names_and_a_value_that_does_not_fit_is_reported_and_stays() {
    on_build(1, program::<first::Account>(), |site| async move {
        call(&site, "add", "501").await?;
        site.force(program::<swapped::Account>()).await;
        assert_eq!(call(&site, "add", "1").await?, r#""502""#);
        site.force(program::<narrow::Account>()).await;
        assert_eq!(
            call(&site, "add", "1").await,
            Err(Error::UnreadableState { tag: "account".into(), version: 1 })
        );
        assert!(site.problems().await.contains("shelves/ada"));
        assert!(state(&site).await.contains("cents:502"), "it is shown without the program's type");
        site.switch_to(program::<first::Account>()).await;
        assert_eq!(call(&site, "add", "1").await?, r#""503""#);
        Ok(())
    });
}

#[test]
fn a_rollback_keeps_the_fields_collections_and_reminders_that_it_does_not_know() {
    on_build(1, filled(), |site| async move {
        call(&site, "add", "1").await?;
        call(&site, "plan", "null").await?;
        site.switch_to(program::<first::Account>()).await;
        call(&site, "add", "1").await?;
        call(&site, "count", "null").await?;
        site.world.run_for(25 * SECOND).await;
        let pending =
            site.with(async |store| store.kind::<()>(KIND).key("ada").inspect().await).await?.pending;
        assert!(pending[0].last_error.as_ref().unwrap().contains("the field `tag`"), "{pending:?}");
        assert_eq!(pending[0].json.as_deref(), Some(r#"{"entry":{"tag":9,"count":0}}"#));

        site.switch_to(program::<richer::Account>()).await;
        site.world.run_for(30 * SECOND).await;
        assert!(state(&site).await.starts_with("{note:vip,cents:2,"));
        assert_eq!(rows(&site, "history").await, "[(0, 5)]");
        assert_eq!(rows(&site, "entries").await, "[(0, {count:1,tag:9}), (1, {tag:9,count:0})]");
        Ok(())
    });
}

#[test]
fn a_field_that_the_program_has_removed_is_deleted_with_its_rows() {
    on_build(1, filled(), |site| async move {
        call(&site, "add", "1").await?;
        site.switch_to(program::<poorer::Account>()).await;
        assert_eq!(site.backup().await.1.rows, 2);
        call(&site, "add", "1").await?;
        site.world.run_for(SECOND).await;
        let state = state(&site).await;
        assert!(!state.contains("history") && state.contains("note:vip"), "{state}");
        assert_eq!(site.backup().await.1.rows, 1);
        Ok(())
    });
}

#[test]
fn an_upgrade_refuses_a_state_with_a_field_that_its_old_type_lacks() {
    on_build(1, filled(), |site| async move {
        call(&site, "add", "1").await?;
        for build in [upgraded::<first::Account>(), upgraded::<Flattened>()] {
            site.force(build).await;
            let unreadable = Error::UnreadableState { tag: "account".into(), version: 1 };
            assert_eq!(call(&site, "add", "1").await, Err(unreadable));
            let problems = site.problems().await;
            assert!(problems.contains("the field `note`"), "{problems}");
            assert_eq!(rows(&site, "history").await, "[(0, 5)]");
        }
        site.switch_to(upgraded::<richer::Account>()).await;
        assert_eq!(call(&site, "add", "1").await?, r#""3""#);
        Ok(())
    });
}

#[test]
fn an_upgrade_reads_a_flattened_type_that_has_all_fields() {
    on_build(1, program::<first::Account>(), |site| async move {
        call(&site, "count", "null").await?;
        call(&site, "add", "1").await?;
        site.switch_to(upgraded::<Flattened>()).await;
        assert_eq!(call(&site, "add", "1").await?, r#""2""#);
        Ok(())
    });
}

#[test]
fn a_state_without_field_names_gets_them_at_its_next_change() {
    // A store of version 1 has added 501 to the account.
    in_a_world(|world| async move {
        let site =
            Frozen::<()>::read("1-state-without-names").restore(&world, program::<first::Account>()).await?;
        let size = async || {
            site.with(async |store| store.kind::<()>(KIND).key("ada").inspect().await)
                .await
                .unwrap()
                .state
                .unwrap()
                .bytes
        };
        call(&site, "add", "0").await?;
        assert!(size().await < 10);
        call(&site, "add", "1").await?;
        assert!(size().await > 20);
        site.force(program::<swapped::Account>()).await;
        assert_eq!(call(&site, "add", "1").await?, r#""503""#);
        Ok(())
    });
}

#[test]
fn leadership_prefers_the_replica_that_reads_a_new_version() {
    on_build(3, program::<first::Account>(), |site| async move {
        call(&site, "add", "1").await?;
        site.prepare(upgraded::<first::Account>(), |same| same);
        site.world.kill("n3");
        site.world.restart("n3");
        site.world.run_for(5 * SECOND).await;
        let shards = site.with(async |store| store.status()).await.unwrap().shards;
        assert!(
            shards.iter().all(|shard| shard.leader.as_ref().is_some_and(|node| node.as_str() == "n3")),
            "{shards:?}"
        );
        assert_eq!(call(&site, "add", "1").await?, r#""1002""#);
        assert!(!site.problems().await.contains(KIND), "an older build is no problem");
        Ok(())
    });
}

/// With field names it would not read what it writes.
#[derive(Default, Serialize, Deserialize, Wire)]
#[serde(rename_all(serialize = "camelCase"))]
struct Lopsided {
    first_name: Option<String>,
}

#[durable::macros::server]
impl Lopsided {
    async fn rename(&mut self, name: String) -> Option<String> {
        self.first_name.replace(name)
    }
}

#[test]
fn a_type_that_writes_other_names_than_it_reads_loses_nothing() {
    on_build(1, build(|| Kind::new(|_| Lopsided::default())), |site| async move {
        let rename = async || {
            site.with(async |store| store.kind::<Lopsided>(KIND).key("a").rename("ada".into()).await).await
        };
        rename().await?;
        site.restart().await;
        assert_eq!(rename().await?.as_deref(), Some("ada"));
        Ok(())
    });
}

#[test]
fn a_collection_that_a_deploy_has_added_is_empty_on_old_keys() {
    on_build(1, program::<first::Account>(), |site| async move {
        call(&site, "count", "null").await?;
        site.switch_to(program::<richer::Account>()).await;
        assert_eq!(rows(&site, "history").await, "[]");
        Ok(())
    });
}

#[derive(Default, Serialize, Deserialize)]
struct Chain(Option<Box<Link>>);

#[derive(Serialize, Deserialize)]
struct Link {
    next: Chain,
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Odd {
    choice: Option<Option<u8>>,
    chain: Chain,
    flags: Vec<Flag>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Flag {
    a_name_that_is_far_longer_than_the_value_that_it_names: bool,
}

#[durable::macros::server]
impl Odd {
    async fn set(&mut self, choice: Option<Option<u8>>, links: usize, flags: usize) {
        let chain = (0..links).fold(Chain(None), |next, _| Chain(Some(Box::new(Link { next }))));
        *self = Self { choice, chain, flags: vec![Flag::default(); flags] };
    }

    #[cast]
    async fn choose(&mut self, choice: Option<Option<u8>>) {
        self.choice = choice;
    }

    async fn get(&self) -> (Option<Option<u8>>, usize, usize) {
        let links = std::iter::successors(self.chain.0.as_ref(), |link| link.next.0.as_ref()).count();
        (self.choice, links, self.flags.len())
    }
}

#[test]
fn odd_values_that_0_1_2_could_store_still_are_and_one_that_is_too_deep_is_refused() {
    on_build(1, build(|| Kind::new(|_| Odd::default())), |site| async move {
        let values = [(Some(None), 0, 0), (None, 150, 0), (Some(Some(1)), 0, 25_000)];
        site.with(async move |store| {
            let key = |number: usize| store.kind::<Odd>(KIND).key(number.to_string());
            for (number, (choice, links, flags)) in values.into_iter().enumerate() {
                key(number).set(choice, links, flags).await?;
            }
            key(3).choose(Some(None)).await?;
            let refusal = key(1).set(None, 3_400, 0).await.unwrap_err();
            assert!(
                matches!(&refusal, Error::RolledBack { reason } if reason.contains("nested")),
                "{refusal}"
            );
            Ok::<_, Error>(())
        })
        .await?;
        site.restart().await;
        for (number, wanted) in values.into_iter().chain([(Some(None), 0, 0)]).enumerate() {
            assert_eq!(
                site.with(async move |store| store.kind::<Odd>(KIND).key(number.to_string()).get().await)
                    .await?,
                wanted
            );
        }
        Ok(())
    });
}
