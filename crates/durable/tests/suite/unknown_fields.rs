//! Registers and rows whose writer lacks some of their fields.

use std::collections::BTreeMap;
use std::sync::Arc;

use durable::macros::{Wire, server};
use durable::names::{GetByName, Register, Server};
use durable::{DurableCx, Error, Kind, Map, Store};
use genserver::{Cx, Wire};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use sim::SECOND;
use tokio::time::sleep;

use super::builds::{Build, on_build};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Wire)]
#[wire(tag = "plan")]
struct New<T> {
    value: T,
    limit: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Wire)]
#[wire(tag = "plan")]
struct Old<T> {
    value: T,
}

#[derive(Serialize, Deserialize, Wire)]
#[wire(tag = "plan")]
struct Flat {
    #[serde(flatten)]
    old: Old<u8>,
}

/// Its outline grows with its value.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Branch {
    #[serde(
        rename = "the branch on the left, whose long name soon fills the room that a turn has for names"
    )]
    left: Option<Box<Self>>,
    #[serde(
        rename = "the branch on the right, whose long name soon fills the room that a turn has for names"
    )]
    right: Option<Box<Self>>,
}

fn tree(depth: u8) -> Branch {
    let branch = || depth.checked_sub(1).map(|depth| Box::new(tree(depth)));
    Branch { left: branch(), right: branch() }
}

/// It is too deep to be read without its type.
fn chain() -> Branch {
    (0..130).fold(Branch::default(), |left, _| Branch { left: Some(Box::new(left)), right: None })
}

#[derive(Serialize, Deserialize)]
struct Contact {
    label: String,
    address: String,
}

fn new<T>(value: T) -> New<T> {
    New { value, limit: Some(900) }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Office {
    emails: Map<u8, Old<String>>,
    phones: Map<u8, Old<u64>>,
    contacts: Map<u8, Contact>,
}

#[server]
impl Office {
    fn set_plan(&self, value: u64, cx: &mut Cx<Self>) {
        cx.set_register("plans", "a", &Old { value });
    }

    fn set_flat_plan(&self, value: u8, cx: &mut Cx<Self>) {
        cx.set_register("plans", "a", &Flat { old: Old { value } });
    }

    fn set_deep_plan(&self, key: String, cx: &mut Cx<Self>) {
        cx.set_register("plans", &key, &Old { value: chain() });
    }

    fn set_large_plans(&self, cx: &mut Cx<Self>) {
        for key in ["b", "a"] {
            cx.set_register("plans", key, &Old { value: large_text() });
        }
    }

    fn set_trees(&self, count: u16, depth: u8, cx: &mut Cx<Self>) {
        for key in (1..count).map(|number| number.to_string()).chain(["a".to_owned()]) {
            cx.set_register("plans", &key, &Old { value: tree(depth) });
        }
    }

    async fn replace_contact(&mut self) {
        let Contact { label, .. } = self.contacts.get(&0).await.unwrap();
        self.contacts.insert(0, Contact { label, address: "eve".to_owned() }).await;
    }

    async fn set_phone(&mut self) {
        self.phones.insert(0, Old { value: 199 }).await;
    }

    async fn edit_phone(&mut self, step: u64) {
        let mut phone = self.phones.get(&0).await.unwrap();
        phone.value += step;
        self.phones.insert(0, phone).await;
    }

    async fn set_email(&mut self, removes: bool) {
        if removes {
            self.emails.remove(&0).await;
        }
        self.emails.insert(0, Old { value: "eve@example.org".to_owned() }).await;
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "office")]
struct NewOffice {
    emails: Map<u8, New<String>>,
    phones: Map<u8, New<u64>>,
    contacts: Map<u8, serde_json::Value>,
}

#[server]
impl NewOffice {
    async fn fill(&mut self) {
        self.emails.insert(0, new("ada@example.org".to_owned())).await;
        self.phones.insert(0, new(100)).await;
        self.contacts.insert(0, serde_json::json!({"label": "work", "address": "ada", "limit": 900})).await;
    }

    async fn phone(&self) -> Option<New<u64>> {
        self.phones.get(&0).await
    }
}

fn program<S: genserver::GenServer + Wire + Default>() -> Build {
    Arc::new(|app| Ok(app.serve("offices", Kind::<S>::default()).map(drop)?))
}

fn with_store<F: Future<Output = sim::Result> + Send + 'static>(test: fn(Store) -> F) {
    on_build(1, program::<Office>(), move |site| async move { site.with(test).await });
}

fn with_declared<T: Wire, F: Future<Output = sim::Result> + Send + 'static>(test: fn(Store) -> F) {
    let build: Build = Arc::new(|app| {
        Register::<T>::named("plans").declare(&app.member);
        program::<Office>()(app)
    });
    on_build(1, build, move |site| async move { site.with(test).await });
}

fn large_text() -> String {
    "x".repeat(200_000)
}

fn set<T: Wire>(store: &Store, value: T) -> durable::Write {
    store.registers("plans").set("a", value)
}

async fn get<T: Wire>(store: &Store) -> T {
    store.registers("plans").get("a").await.unwrap().into_value().unwrap()
}

fn names_the_field(error: &Error) -> bool {
    matches!(error, Error::RolledBack { reason } if reason.contains("`limit`"))
}

#[tier::slow]
#[test]
fn each_way_to_set_a_register_keeps_a_newer_field() {
    with_declared::<Old<u64>, _>(|store| async move {
        let version = set(&store, new(1_u64)).await?;
        set(&store, Old { value: 2_u64 }).if_version(version).await?;
        set(&store, Old { value: 3_u64 }).await?;
        store.atomically(set(&store, Old { value: 4_u64 })).await??;
        store.kind::<Office>("offices").key("a").set_plan(5).await?;
        sleep(SECOND).await;
        assert_eq!(get::<New<u64>>(&store).await, new(5));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_register_keeps_nested_fields_beside_decimals_and_drops_the_entries_of_a_map() {
    with_store(|store| async move {
        set(&store, new(BTreeMap::from(["a", "b"].map(|key| (key.to_owned(), new(Decimal::ONE)))))).await?;
        let value = BTreeMap::from([("b".to_owned(), Old { value: Decimal::TEN })]);
        store.atomically(set(&store, Old { value })).await??;
        assert_eq!(new(BTreeMap::from([("b".to_owned(), new(Decimal::TEN))])), get(&store).await);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_writer_of_a_flattened_value_merges_it_once_under_its_idempotency_key() {
    with_store(|store| async move {
        let first = set(&store, new(1_u8)).await?;
        let write = || set(&store, Flat { old: Old { value: 2 } }).if_version(first).idempotency_key("once");
        assert_eq!(write().await?, write().await?);
        assert_eq!(get::<New<u8>>(&store).await, new(2));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_node_with_the_type_of_a_handler_or_transaction_merges_its_flattened_value() {
    with_declared::<Flat, _>(|store| async move {
        set(&store, new(1_u8)).await?;
        store.atomically(set(&store, Flat { old: Old { value: 2 } })).await??;
        store.kind::<Office>("offices").key("a").set_flat_plan(3).await?;
        sleep(SECOND).await;
        assert_eq!(get::<New<u8>>(&store).await, new(3));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_transaction_merges_the_flattened_values_of_undeclared_registers_once() {
    with_store(|store| async move {
        let plans = store.registers::<New<u8>>("plans");
        let write = |value| {
            store.atomically(
                ["a", "b"].map(|key| store.registers("plans").set(key, Flat { old: Old { value } })),
            )
        };
        store.atomically(["a", "b"].map(|key| plans.set(key, new(1)))).await??;
        write(2).await??;
        assert_eq!(write(3).idempotency_key("once").await??, write(3).idempotency_key("once").await??);
        for key in ["a", "b"] {
            assert_eq!(plans.get(key).await?.value(), Some(&new(3)));
        }
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_write_over_a_very_deep_value_erases_no_field() {
    with_declared::<Old<Branch>, _>(|store| async move {
        let office = store.kind::<Office>("offices").key("a");
        let plans = store.registers::<Old<Branch>>("plans");
        plans.set("b", Old { value: chain() }).await?;
        let version = store.atomically(plans.set("b", Old { value: chain() })).await??;
        set(&store, new(chain())).await?;
        for key in ["b", "a"] {
            office.set_deep_plan(key.to_owned()).await?;
        }
        sleep(SECOND).await;
        assert_ne!(plans.get("b").await?.version(), version);
        assert_eq!(get::<New<Branch>>(&store).await.limit, Some(900));
        assert!(store.atomically(set(&store, Old { value: chain() })).await.is_err());
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_transaction_or_turn_with_no_room_for_names_erases_no_field() {
    with_declared::<Old<String>, _>(|store| async move {
        set(&store, new(large_text())).await?;
        let write = |key| store.registers("plans").set(key, Old { value: large_text() });
        store.atomically((write("b"), write("c"))).await??;
        store.atomically((write("a"), write("b"))).await??;
        store.kind::<Office>("offices").key("a").set_large_plans().await?;
        sleep(SECOND).await;
        assert_eq!(get::<New<String>>(&store).await.limit, Some(900));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_register_that_is_stored_without_names_keeps_a_newer_field() {
    with_store(|store| async move {
        set(&store, new(vec![large_text(); 2])).await?;
        set(&store, Old { value: Vec::<String>::new() }).await?;
        assert_eq!(get::<New<Vec<String>>>(&store).await, new(Vec::new()));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_nested_struct_with_another_number_inherits_nothing() {
    with_store(|store| async move {
        set(&store, Old { value: new(5_550_100_u64) }).await?;
        let replace = || set(&store, Old { value: Old { value: 5_550_199_u64 } });
        assert!(names_the_field(&replace().await.unwrap_err()));
        assert!(names_the_field(&store.atomically(replace()).await.unwrap_err()));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_value_under_a_key_may_change_all_its_numbers() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Sum {
        count: u8,
        total: u8,
    }
    // It is flattened, so that its type tells keys from fields.
    #[derive(Serialize, Deserialize, Wire)]
    struct Sums<T> {
        #[serde(flatten)]
        by_name: BTreeMap<String, T>,
    }
    fn of_ada<T>(sum: T) -> Sums<T> {
        Sums { by_name: [("ada".to_owned(), sum)].into() }
    }
    with_store(|store| async move {
        set(&store, of_ada(serde_json::json!({"count": 1, "total": 5, "limit": 900}))).await?;
        set(&store, of_ada(Sum { count: 2, total: 9 })).await?;
        let sums = get::<Sums<serde_json::Value>>(&store).await;
        assert_eq!(sums.by_name["ada"], serde_json::json!({"count": 2, "total": 9, "limit": 900}));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn nothing_returns_that_a_writer_of_the_same_type_has_removed() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type", content = "of")]
    enum Method {
        Card(New<String>),
        Bank(Old<String>),
    }
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Wire)]
    struct Mixed {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
        method: Method,
        json: serde_json::Value,
    }
    with_declared::<Mixed, _>(|store| async move {
        let full =
            Mixed { note: Some(1), method: Method::Card(new("a".into())), json: serde_json::json!({"a": 1}) };
        let bare = Mixed {
            note: None,
            method: Method::Bank(Old { value: "b".into() }),
            json: serde_json::json!({}),
        };
        set(&store, full.clone()).await?;
        set(&store, bare.clone()).await?;
        assert_eq!(bare, get(&store).await);
        set(&store, full).await?;
        store.atomically(set(&store, bare.clone())).await??;
        assert_eq!(bare, get(&store).await);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_register_that_may_be_replaced_inherits_nothing() {
    with_store(|store| async move {
        set(&store, new("ada".to_owned())).await?;
        let replace = || set(&store, Old { value: "eve".to_owned() });
        assert!(names_the_field(&replace().await.unwrap_err()));
        assert!(names_the_field(&store.atomically(replace()).await.unwrap_err()));
        assert_eq!(new("ada".to_owned()), get(&store).await);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_row_that_may_be_replaced_inherits_nothing() {
    on_build(1, program::<NewOffice>(), async |site| {
        site.with(async |store| store.kind::<NewOffice>("offices").key("a").fill().await).await?;
        site.switch_to(program::<Office>()).await;
        let set_email = |removes: bool| {
            site.with(async move |store| store.kind::<Office>("offices").key("a").set_email(removes).await)
        };
        assert!(names_the_field(&set_email(false).await.unwrap_err()));
        Ok(set_email(true).await?)
    });
}

#[tier::slow]
#[test]
fn a_row_of_numbers_keeps_a_newer_field_only_if_its_turn_has_read_it() {
    on_build(1, program::<NewOffice>(), async |site| {
        site.with(async |store| store.kind::<NewOffice>("offices").key("a").fill().await).await?;
        site.switch_to(program::<Office>()).await;
        for step in [0, 1] {
            site.with(async move |store| store.kind::<Office>("offices").key("a").edit_phone(step).await)
                .await?;
            let replaced =
                site.with(async |store| store.kind::<Office>("offices").key("a").set_phone().await);
            assert!(names_the_field(&replaced.await.unwrap_err()));
        }
        site.switch_to(program::<NewOffice>()).await;
        let phone = site.with(async |store| store.kind::<NewOffice>("offices").key("a").phone().await);
        assert_eq!(phone.await?, Some(new(101)));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_row_that_is_read_and_then_gets_another_text_inherits_nothing() {
    on_build(1, program::<NewOffice>(), async |site| {
        site.with(async |store| store.kind::<NewOffice>("offices").key("a").fill().await).await?;
        site.switch_to(program::<Office>()).await;
        let replaced =
            site.with(async |store| store.kind::<Office>("offices").key("a").replace_contact().await);
        assert!(names_the_field(&replaced.await.unwrap_err()));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_last_write_of_a_turn_with_many_outlines_erases_no_field() {
    with_declared::<Old<Branch>, _>(|store| async move {
        let office = store.kind::<Office>("offices").key("a");
        set(&store, new(tree(0))).await?;
        office.set_trees(12, 7).await?;
        sleep(SECOND).await;
        assert_eq!(get::<New<Branch>>(&store).await.limit, Some(900));
        let error = office.set_trees(60, 7).await.unwrap_err();
        assert!(matches!(error, Error::TooLarge { .. }), "{error}");
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_last_write_of_a_turn_with_many_signatures_shows_its_fields_to_another_type() {
    with_declared::<Old<Branch>, _>(|store| async move {
        store.kind::<Office>("offices").key("a").set_trees(2_200, 0).await?;
        sleep(SECOND).await;
        assert_eq!(get::<New<Branch>>(&store).await.value, tree(0));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_value_whose_outline_does_not_fit_erases_no_field() {
    with_store(|store| async move {
        let write = || set(&store, Old { value: tree(12) });
        write().await?;
        store.registers::<Old<Branch>>("plans").remove("a").await?;
        set(&store, new(tree(0))).await?;
        let error = write().await.unwrap_err();
        assert!(matches!(error, Error::TooLarge { .. }), "{error}");
        assert!(store.atomically(write()).await.unwrap_err().to_string().contains("plain `set`"));
        assert_eq!(get::<New<Branch>>(&store).await, new(tree(0)));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_value_that_fills_a_call_erases_no_field() {
    with_store(|store| async move {
        set(&store, new(String::new())).await?;
        let written = set(&store, Old { value: "x".repeat((1 << 20) - 250) }).await;
        assert_eq!(get::<New<String>>(&store).await.limit, Some(900), "{written:?}");
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_random_default_of_a_register_stays_once_it_is_read() {
    #[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
    #[wire(tag = "plan")]
    struct WithToken {
        value: u8,
        #[serde(default = "netkernel::host::random")]
        token: u64,
    }
    with_store(|store| async move {
        let version = set(&store, Old { value: 1_u8 }).await?;
        assert_eq!(store.registers::<New<u8>>("plans").get("a").await?.version(), version);
        let plans = store.registers::<WithToken>("plans");
        assert_eq!(plans.get("a").await?, plans.get("a").await?);
        store.registers("plans").set("b", Old { value: 1_u8 }).await?;
        let (_, scanned) = plans.scan("b").next().await?.unwrap();
        assert_eq!(scanned, plans.get("b").await?);
        Ok(())
    });
}

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "shelf")]
struct Shelf {
    rows: Map<u8, Old<u8>>,
}

#[server]
impl Shelf {
    async fn fill(&mut self) {
        self.rows.insert(0, Old { value: 7 }).await;
    }
}

#[derive(Serialize, Deserialize)]
struct Counted {
    value: u8,
    #[serde(default = "one")]
    count: u8,
}

/// A default of zero is not stored.
fn one() -> u8 {
    1
}

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "shelf")]
struct NextShelf {
    rows: Map<u8, Counted>,
}

#[server]
impl NextShelf {
    async fn first(&self) -> u8 {
        self.rows.get(&0).await.unwrap().value
    }

    async fn first_of_a(&self, cx: &mut Cx<Self>) -> Result<u8, Error> {
        cx.get(Server::<Self>::named("offices")).key("a").first().await
    }
}

#[tier::slow]
#[test]
fn a_read_that_a_handler_awaits_may_store_the_default_of_a_new_field() {
    on_build(1, program::<Shelf>(), async |site| {
        site.with(async |store| store.kind::<Shelf>("offices").key("a").fill().await).await?;
        site.switch_to(program::<NextShelf>()).await;
        let read = site.with(async |store| store.kind::<NextShelf>("offices").key("b").first_of_a().await);
        assert_eq!(read.await?, Ok(7));
        Ok(())
    });
}
