//! An operator browses a program's durable data, through a real node that has neither the store nor the program's types.

mod shop;
mod transactions;

use clusterluck::Cluster;
use clusterluck::durable::{Durable, Error};
use clusterluck::metrics::open_metrics;
use rustix::process::Signal;
use serde_json::{Value, json};

use self::shop::{Coupon, CouponMethods, Customer, CustomerMethods, PATIENCE};
use crate::guide::from_runbooks;
use crate::support::{Node, Place, Run, eventually, in_time, line_of, running};

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_browses_and_follows_durable_data_without_its_types() {
    let place = Place::new();
    let node = || Cluster::builder("shop").cookie_file(place.cookie()).data_dir(place.path().join("shop"));
    let (shop, customers, coupons) = shop::start(node).await;
    let (port, seed) = (place.reserve_port(), shop.address().to_string());
    let start = async || place.node_at("entry", &port, &["--weight", "0", "--meet", &seed]).await;
    let entry = start().await;
    eventually("the index is complete", async || {
        run(&entry, "kinds").await.document()["data"]["kinds"][1]["indexes"][0]["complete"] == true
    })
    .await;

    pages_have_every_item_once(&entry).await;
    misspelt_names_are_errors(&entry).await;
    large_integers_keep_their_digits(&entry).await;
    let backup = entry.data(&["durable", "backup", &place.path().join("backup").display().to_string()]).await;
    assert_eq!([&backup["keys"], &backup["rows"], &backup["events"]], [4, 14, 5]);
    streams_show_their_lag_and_gaps(&entry, &shop, &customers).await;
    doctor_reports_keys_and_streams_and_the_node_stays_ready(&entry, &shop, &customers, &coupons).await;
    top_names_stored_messages(&place, &entry, &customers).await;

    let follow = |command: &str| running(place.towards(&port).arg("durable").args(command.split(' ')));
    let buy =
        async |item: &str| customers.key("bob").buy(item.to_owned(), 1).timeout(PATIENCE).await.unwrap();
    let end = data(&entry, "events orders").await["cursor"].take();
    let mut log = follow("follow customers bob orders");
    let mut events = follow(&format!("events orders --follow --after {}", end.as_str().unwrap()));
    assert_eq!(line_of(&mut log, "durable").await["value"]["item"], "cup");
    let mut both_show = async |number: u64, item: &str| {
        let entry = line_of(&mut log, "durable").await;
        assert_eq!(entry, json!({"number": number, "value": {"item": item, "cents": 1}}));
        assert_eq!(line_of(&mut events, "durable").await["events"][0]["value"]["item"], item);
    };
    buy("lid").await;
    in_time(both_show(1, "lid")).await;
    entry.signal(Signal::KILL);
    entry.ended().await;
    buy("jar").await;
    let entry = start().await;
    in_time(both_show(2, "jar")).await;

    // The log is replaced while the node is down, and grows past the follower's number.
    entry.signal(Signal::KILL);
    entry.ended().await;
    customers.key("bob").close().timeout(PATIENCE).await.unwrap();
    eventually("the key is deleted", async || {
        customers.key("bob").inspect().await.is_ok_and(|key| key.state.is_none())
    })
    .await;
    for item in ["mug", "pan", "pot", "urn"] {
        buy(item).await;
    }
    let entry = start().await;
    assert_eq!(line_of(&mut log, "durable").await, json!({"missed": true, "next": 0}));
    assert_eq!(line_of(&mut log, "durable").await["value"]["item"], "mug");
    customers.key("ada").forget(1).timeout(PATIENCE).await.unwrap();
    let mut late = follow("follow customers ada orders --from 0");
    assert_eq!(line_of(&mut late, "durable").await, json!({"missed": true, "next": 2}));

    transactions::commit_or_refuse_as_a_whole(&place, &entry, &shop).await;
    transactions::can_be_observed(&place, &entry, &shop, &customers).await;
}

async fn pages_have_every_item_once(node: &Node<'_>) {
    for (command, list, field, expected) in [
        ("keys customers", "keys", "", json!(["ada", "bob", "cy"])),
        ("keys customers b", "keys", "", json!(["bob"])),
        ("keys customers z", "keys", "", json!([])),
        ("rows customers ada orders", "rows", "/key", json!([0, 1, 2])),
        ("rows customers ada orders 1", "rows", "/value/item", json!(["pot"])),
        ("rows customers ada orders --reverse --to 1", "rows", "/key", json!([1, 0])),
        ("rows customers ada cart.items tea", "rows", "/key", json!([["tea", 0], ["tea", 2]])),
        (r#"rows customers ada cart.items --from ["tea",1]"#, "rows", "/key", json!([["tea", 2]])),
        ("index customers tier", "matches", "/key", json!(["bob", "cy", "ada"])),
        ("index customers tier Gold -r", "matches", "/value", json!([["Gold", 3], ["Gold", 1]])),
    ] {
        let (mut items, mut after) = (Vec::new(), String::new());
        loop {
            let page = data(node, &format!("{command} -n 2{after}")).await;
            items.extend(
                page[list].as_array().unwrap().iter().map(|item| item.pointer(field).unwrap().clone()),
            );
            let Some(next) = page["next"].as_str() else { break };
            assert!(items.len() < expected.as_array().unwrap().len(), "{command}: an empty page follows");
            after = format!(" --after {next}");
        }
        assert_eq!(json!(items), expected, "{command}");
    }
    let key = data(node, "get customers ada").await;
    assert!(
        key["collections"]
            .as_array()
            .unwrap()
            .contains(&json!({"field": "orders", "type": "log", "rows": 3, "first": 0})),
        "{key}"
    );
    assert_eq!(key["pending"][0]["value"], json!({"cents": 450}));
}

async fn misspelt_names_are_errors(node: &Node<'_>) {
    let kind = "the store has no kind `customer`; it has `coupons`, `customers`";
    let stream = "the store has no stream `order`; it has `audit`, `clicks`, `orders`";
    for (command, error) in [
        ("get customer ada", kind),
        ("keys customer", kind),
        ("rows customer ada orders", kind),
        ("index customer tier", kind),
        ("follow customer ada orders", kind),
        ("index customers tiers", "has no index `tiers`; it has `tier`"),
        ("rows customers ada order", "`cart.items`"),
        ("follow customers ada order", "`orders`"),
        ("follow customers ada cart.items", "only a log can be followed"),
        ("rows customers adda orders", "`customers/adda` has no stored state"),
        ("rows customers ada orders --after nonsense", "cursor"),
        ("events order", stream),
        ("events order --follow", stream),
        ("events orders --after nonsense", "cursor"),
        ("remove-consumer order mail --yes", stream),
        ("remove-consumer orders male --yes", "has no consumer `male`; it has `fax`, `ledger`, `mail`"),
    ] {
        let failure = run(node, command).await.failure();
        assert!(failure.contains(error), "{command}: {failure}");
    }
    assert_eq!(data(node, "get customers adda").await["state"], Value::Null);
}

async fn large_integers_keep_their_digits(node: &Node<'_>) {
    for (command, times) in [("get customers cy", 2), ("rows customers cy orders", 1), ("events orders", 1)] {
        for format in ["--json", "--text"] {
            let out = run(node, &format!("{command} {format}")).await.out;
            assert_eq!(out.matches(&u128::MAX.to_string()).count(), times, "{out}");
        }
    }
    let by_price = data(node, &format!("rows customers cy cart.by_price {}", u128::MAX)).await;
    assert_eq!(by_price["rows"][0]["value"], "urn");
}

async fn streams_show_their_lag_and_gaps(node: &Node<'_>, shop: &Cluster, customers: &Durable<Customer>) {
    let first = data(node, "events orders -n 3").await;
    let rest = data(node, &format!("events orders --after {}", first["cursor"].as_str().unwrap())).await;
    assert_eq!([&first["more"], &rest["more"]], [true, false]);
    let events = [&first, &rest].into_iter().flat_map(|page| page["events"].as_array().unwrap());
    let of_ada: Vec<_> =
        events.filter(|event| event["key"] == "customers/ada").map(|event| &event["value"]["item"]).collect();
    assert_eq!(of_ada, ["tea", "pot", "tea"]);

    let click = async || customers.key("ada").report("clicks".to_owned()).timeout(PATIENCE).await.unwrap();
    click().await;
    let cursor = data(node, "events clicks").await["cursor"].take();
    for _ in 0..6 {
        click().await;
    }
    assert_eq!(
        data(node, &format!("events clicks --after {}", cursor.as_str().unwrap())).await["missed"],
        true
    );

    let remove = from_runbooks("durable remove-consumer <stream> <consumer> --yes", &["orders", "fax"]);
    assert_eq!(node.data(&remove).await["removed"], true);
    assert!(run(node, "remove-consumer orders mail --yes").await.failure().contains("runs"));
    let mut streams = Value::Null;
    eventually("one consumer has every order", async || {
        streams = node.data(&from_runbooks("durable streams", &[])).await["streams"].take();
        streams[2]["consumers"][1] == json!({"name": "mail", "lag": 0, "lag_bytes": 0, "missed": 0})
    })
    .await;
    assert_eq!([&streams[2]["events"], &streams[2]["consumers"][0]["lag"]], [5, 5], "{streams}");
    let (metrics, missed) = (open_metrics(&shop.metrics()), &streams[1]["consumers"][0]["missed"]);
    assert_ne!(missed, 0);
    for sample in [
        format!(r#"stream_bytes{{stream="orders"}} {}.0"#, streams[2]["bytes"]),
        r#"consumer_lag_events{stream="orders",consumer="ledger"} 5.0"#.to_owned(),
        format!(r#"consumer_missed_events{{stream="clicks",consumer="ledger"}} {missed}.0"#),
    ] {
        assert!(metrics.contains(&format!("\nclusterluck_durable_{sample}\n")), "no {sample} in {metrics}");
    }
}

async fn doctor_reports_keys_and_streams_and_the_node_stays_ready(
    node: &Node<'_>,
    shop: &Cluster,
    customers: &Durable<Customer>,
    coupons: &Durable<Coupon>,
) {
    let ada = customers.key("ada");
    let is_full = async || ada.report("audit".to_owned()).timeout(PATIENCE).await == Err(Error::Overloaded);
    eventually("the stream is full", is_full).await;
    let redeemed = coupons.key("spring").redeem().timeout(PATIENCE).await;
    assert!(matches!(redeemed, Err(Error::UnreadableState { .. })), "{redeemed:?}");
    assert_eq!(data(node, "get coupons spring").await["state"], json!({"percent": "five"}));
    assert_eq!(
        data(node, "kinds").await["kinds"][0]["indexes"],
        json!([{"name": "percent", "complete": false}])
    );
    let report = node.run(&["doctor", "--timeout", "60s"]).await.document();
    let findings = report["data"]["findings"].as_array().unwrap();
    for (code, name) in
        [("stream-full", "audit"), ("unreadable-state", "spring"), ("index-failing", "spring")]
    {
        let is_it = |finding: &Value| finding["code"] == code && finding["says"].to_string().contains(name);
        assert!(findings.iter().any(is_it), "no {code} in {report}");
    }
    assert!(shop.health().await.is_ready());
}

async fn top_names_stored_messages(place: &Place, node: &Node<'_>, customers: &Durable<Customer>) {
    let mut top = running(place.towards(&node.port).args(["--timeout", "60s", "top", "--interval", "200ms"]));
    eventually("top shows the stored message", async || {
        customers.key("ada").survey(1).timeout(PATIENCE).await.unwrap();
        let series = line_of(&mut top, "top").await["series"].to_string();
        assert!(!series.contains("(cast)"), "{series}");
        series.contains(r#""operation":"CustomerSurvey""#)
    })
    .await;
}

async fn run(node: &Node<'_>, command: &str) -> Run {
    node.run(&["durable", "--timeout", "60s"].into_iter().chain(command.split(' ')).collect::<Vec<_>>()).await
}

async fn data(node: &Node<'_>, command: &str) -> Value {
    node.data(&["durable", "--timeout", "60s"].into_iter().chain(command.split(' ')).collect::<Vec<_>>())
        .await
}
