//! Registers, in which unique values and counters live.

use clusterluck::app::prelude::*;
use serde_json::json;

use super::Store;

const NAMES: Register<String> = Register::named("names");
const PLANS: Register<Plan> = Register::named("plans");

#[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
struct Plan {
    seats: u32,
    owner: uuid::Uuid,
}

fn app() -> App {
    App::new().register(NAMES).register(PLANS)
}

#[tokio::test(flavor = "multi_thread")]
async fn declared_registers_come_back_and_a_taken_one_is_a_bad_row() {
    let (source, copy) = (Store::of(app()).await, Store::of(app()).await);
    let plan = || Plan { seats: 3, owner: uuid::Uuid::from_u128(7) };
    source.node.get(NAMES).set("ada", "007".to_owned()).await.unwrap();
    source.node.get(PLANS).set("acme", plan()).await.unwrap();
    source.data("export register:names register:plans --format csv --to all").await;
    assert_eq!(source.read("all/register-names.csv"), "key,value\n\"ada\",\"007\"\n");
    assert!(source.read("all/register-plans.csv").starts_with("key,seats,owner\n"));
    std::fs::rename(source.place.path().join("all"), copy.place.path().join("all")).unwrap();
    for name in ["names", "plans"] {
        assert_eq!(copy.data(&format!("import register:{name} all")).await["stored"], 1);
    }
    assert_eq!(copy.node.get(PLANS).get("acme").await.unwrap().into_value(), Some(plan()));
    assert!(copy.node.get(NAMES).set("ada", "other".to_owned()).if_absent().await.is_err());

    copy.write("in.csv", "key,value\nbob,1\nada,2\n");
    assert_eq!(copy.problem("import register:names in.csv", "--replace").await, json!([3, null]));
    assert_eq!(copy.exported("register:names").await, [json!({"key": "ada", "value": "007"})]);
    copy.data("import register:names in.csv --replace").await;
    assert_eq!(copy.node.get(NAMES).get("ada").await.unwrap().into_value().unwrap(), "2");

    source.data("backup store.backup").await;
    let stored = source.exported("register:names --backup store.backup").await;
    assert_eq!(stored, [json!({"key": "ada", "value": "007", "$version": 1})]);
}

#[tokio::test(flavor = "multi_thread")]
async fn registers_without_a_declaration_need_the_type_of_their_values() {
    let store = Store::of(app()).await;
    store.write("in.jsonl", r#"{"key":"invoices","value":18446744073709551615}"#);
    assert!(store.run("import register:next in.jsonl").await.failure().contains("--value-type"));
    assert!(
        store.run("import register:names in.jsonl --value-type u64").await.failure().contains("`string`")
    );
    store.data("import register:next in.jsonl --value-type u64").await;
    let next = store.node.store().registers::<u64>("next").get("invoices").await.unwrap();
    assert_eq!(next.into_value(), Some(u64::MAX));

    let flag = json!({"key": "mode", "value": {"value": ["on", 1.5]}, "$version": 1});
    store.write("in.jsonl", &flag.to_string());
    store.data("import register:flags in.jsonl --value-type json").await;
    assert_eq!(store.exported("register:flags").await, [flag]);
}
