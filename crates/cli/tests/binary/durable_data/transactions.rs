//! An operator runs transactions, and sees them in `top`, the metrics and traces.

use clusterluck::Cluster;
use clusterluck::durable::Durable;
use clusterluck::genserver::trace::TraceContext;
use clusterluck::metrics::open_metrics;
use clusterluck::netkernel::trace::Trace;
use clusterluck::table::Json;
use serde_json::{Value, json};

use super::shop::{Customer, CustomerMethods, PATIENCE};
use crate::schemas::assert_valid;
use crate::support::{Node, Place, Run, eventually, line_of, piped, running};

pub(super) async fn commit_or_refuse_as_a_whole(place: &Place, node: &Node<'_>, shop: &Cluster) {
    let refund = |key, cents| json!({"call": "customers", "key": key, "message": "refund", "value": cents});
    let parts = json!([
        {"set": "flags", "key": "mode", "value": null, "if_version": 0},
        refund("ada", 800),
        {"cast": "customers", "key": "dan", "message": "survey", "value": 5},
        {"get": "flags", "key": "unset"},
    ]);
    let first = data(&atomically(node, &parts, &["--idempotency-key", "7"]).await, true);
    let version = &first["replies"][0]["version"];
    let replies = json!([{"version": version}, {"Ok": 3_000}, null, {"value": null, "version": 0}]);
    assert_eq!(first, json!({"committed": true, "replies": replies}));
    assert_eq!(data(&atomically(node, &parts, &["--idempotency-key", "7"]).await, true), first);
    let stored = shop.durable_store().registers::<Json>("flags").get("mode").await.unwrap();
    assert_eq!(stored.value().map(Json::as_str), Some("null"));

    let conflict = data(&atomically(node, &parts, &[]).await, false);
    assert_eq!(conflict, json!({"committed": false, "position": 0, "error": {"version": version}}));
    let too_much = json!([refund("ada", 1), refund("dan", 6), {"remove": "flags", "key": "mode"}]);
    let refused = data(&atomically(node, &too_much, &[]).await, false);
    assert_eq!(refused, json!({"committed": false, "position": 1, "error": "only 5 were paid"}));
    let text = atomically(node, &too_much, &["--text"]).await.out;
    assert!(text.contains("part 1 (`customers/dan`) refused: \"only 5 were paid\""), "{text}");

    for (parts, error) in [
        (json!([]), "expected 1 to 256; nothing was committed"),
        (json!([refund("ada", 1), refund("ada", 1)]), "twice"),
        (json!([refund("ada", 1), {"call": "customers", "key": "bob", "message": "refnud"}]), "refnud"),
        (json!([refund("ada", 1), {"set": "flags", "key": "mode"}]), "part 1: `set` takes `key`, `value`"),
        (json!([{"get": "flags", "remove": "flags", "key": "mode"}]), "exactly one of"),
        (json!([{"remove": "flags", "key": "mode", "if_verison": 1}]), "unknown field `if_verison`"),
    ] {
        let run = atomically(node, &parts, &[]).await;
        assert!(!run.success && run.out.contains(error), "{parts}: {run:?}");
    }
    let read = json!([refund("ada", 0), {"get": "flags", "key": "mode"}]).to_string();
    let read = piped(place.towards(&node.port).args(["durable", "atomically", "-"]), read.as_bytes()).await;
    assert_eq!(data(&read, true)["replies"], json!([{"Ok": 3_000}, {"value": null, "version": version}]));
}

pub(super) async fn can_be_observed(
    place: &Place,
    node: &Node<'_>,
    shop: &Cluster,
    customers: &Durable<Customer>,
) {
    let mut top = running(place.towards(&node.port).args(["--timeout", "60s", "top", "--interval", "200ms"]));
    let context = TraceContext::new([0x4b; 16], [0xb7; 8], 1);
    eventually("top shows transactions and their waits", async || {
        let calls = ["ada", "bob", "cy", "dan"].map(|key| customers.key(key).trace());
        let transaction = shop.durable_store().atomically(calls).timeout(PATIENCE);
        let traces = Trace::new(context, "").run(async { transaction.await }).await.unwrap().unwrap();
        assert_eq!(traces, vec![context.map(|context| context.to_string()); 4]);
        let series = line_of(&mut top, "top").await["series"].to_string();
        series.contains(r#""operation":"transaction""#) && series.contains(r#""operation":"lock""#)
    })
    .await;
    let metrics = open_metrics(&shop.metrics());
    for operation in ["transaction", "lock"] {
        let labels = format!(r#"{{layer="durable_store",name="",operation="{operation}"}}"#);
        assert!(metrics.contains(&format!("operation_duration_seconds_count{labels}")), "{metrics}");
    }
}

async fn atomically(node: &Node<'_>, parts: &Value, more: &[&str]) -> Run {
    node.run(&[&["durable", "--timeout", "60s", "atomically", &parts.to_string()], more].concat()).await
}

fn data(run: &Run, succeeds: bool) -> Value {
    assert_eq!(run.success, succeeds, "{run:?}");
    let mut document = run.document();
    assert_valid("durable", &document);
    document["data"].take()
}
