//! The page's views of the durable store. These are steps of the page's test in `application`, and share its nodes and its browser.

use std::time::Duration;

use clusterluck::durable::{Batch, Kind, Log, Map, Stream};
use clusterluck::prelude::*;
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::kinds::serve;
use crate::support::eventually;
use crate::ui::Page;

/// Has markup, and every character that is special in an address.
const ADA: &str = "<img src=x> a/b?c=d&e#f+%41é";
/// The first integer that a float rounds.
const LARGE: u64 = (1 << 53) + 1;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Customer {
    cents: u64,
    orders: Log<String>,
    points: Map<(String, u64), u64>,
}

#[clusterluck::server]
impl Customer {
    async fn deposit(&mut self, cents: u64, cx: &mut Cx<Self>) {
        self.cents += cents;
        cx.emit("deposits", &cents);
    }

    async fn shop(&mut self, own: DurableAddr<Customer>, cx: &mut Cx<Self>) {
        for number in 0..60 {
            self.orders.push(format!("<img src=x> order {number}, \"[]\""));
        }
        for (shop, id) in [("books", LARGE - 1), ("books", LARGE), ("toys", 1)] {
            self.points.insert((shop.to_owned(), id), u64::MAX).await;
        }
        cx.remind("<i>fee", Duration::from_secs(7_100), CustomerCharge { cents: LARGE });
        cx.send(&own, CustomerCharge { cents: u64::MAX });
    }

    #[cast]
    async fn charge(&mut self, cents: u64) {
        self.cents = self.cents.checked_sub(cents).expect("<img src=x> no funds");
    }
}

/// Stores 31 customers. [`ADA`] has collections, a reminder and a message that fails. The stream's consumer fails too.
pub(crate) async fn fill(cluster: &Cluster) {
    let export = |_: Batch<u64>| async { Err::<(), _>("the warehouse is down") };
    clusterluck::durable::names::EventStream::named("deposits")
        .declare(cluster.durable_service(), Stream::new().consumer("<i>export", export))
        .unwrap();
    let kind = Kind::new(|_: &str| Customer::default()).index("cents", |one: &Customer| Some(one.cents));
    let customers = serve(cluster, "customers", kind).unwrap();
    let patience = Duration::from_secs(100);
    for number in 0..30 {
        customers.key(format!("k{number:02}")).deposit(number + 1).timeout(patience).await.unwrap();
    }
    customers.key(ADA).deposit(LARGE).timeout(patience).await.unwrap();
    customers.key(ADA).shop(customers.key(ADA)).timeout(patience).await.unwrap();
    eventually("the message has failed", async || {
        customers.key(ADA).inspect().await.unwrap().pending.iter().any(|pending| pending.failures > 0)
    })
    .await;
}

pub(crate) async fn routes_reject_bad_input(page: &Page) {
    for (path, status, said) in [
        ("keys?kind=custmers", 400, "customers"),
        ("key?kind=custmers&key=k01", 400, "customers"),
        ("rows?kind=custmers&key=k01&field=orders", 400, "customers"),
        ("index?kind=custmers&index=cents", 400, "customers"),
        ("rows?kind=customers&key=k01&field=order", 400, "orders"),
        ("index?kind=customers&index=cent", 400, "cents"),
        ("index?kind=customers&index=cents&after=x", 400, "cursor"),
        ("index?kind=customers&index=cents&order=up", 400, "`ascending` or `descending`"),
        ("keys?kind=customers&limit=0", 400, "`limit` is a number"),
        ("key?kind=customers", 400, "give `key`"),
        ("key?kind=customers&key=%ff", 400, "not UTF-8"),
        ("keys?kind=$flags", 400, "does not show registers"),
        ("nothing", 404, "does not serve this path"),
    ] {
        let (got, answer) = page.program(&format!("GET /durable/{path}"), "").await;
        assert!(got == status && answer.contains(said), "{path}: {got} {answer}");
    }
    let (_, keys) = page.program("GET /durable/keys?kind=customers&prefix=k2&after=k27&limit=2", "").await;
    assert_eq!(serde_json::from_str::<Value>(&keys).unwrap(), json!({"keys": ["k28", "k29"], "next": null}));
}

pub(crate) async fn keys_come_in_pages_with_addresses(browser: &mut Browser) {
    browser.click("Durable store").await;
    browser.click("customers").await;
    assert!(!browser.shows(&[ADA, "k23"]).await.contains("k24"));
    browser.click("Next").await;
    assert!(!browser.shows(&["k24", "k29"]).await.contains("k23"));
    browser.reload().await;
    browser.shows(&["k24", "k29"]).await;
    browser.click("Previous").await;
    browser.shows(&["k23"]).await;
    browser.submit(".filter [name=prefix]", "k2").await;
    browser.shows(&["Search k20"]).await;
    assert_eq!(
        browser.run("location.search + location.hash").await,
        "#/durable/keys?kind=customers&prefix=k2"
    );
    browser.run("history.back()").await;
    browser.click(ADA).await;
}

pub(crate) async fn a_key_keeps_its_digits_and_its_text(browser: &mut Browser) {
    let shown = browser
        .shows(&[
            r#""cents": 9007199254740993"#,
            "orders log 60 0 to 59",
            r#"{"cents": 9007199254740993} in 1 h"#,
            "<i>fee",
            r#"{"cents": 18446744073709551615}"#,
            "<img src=x> no funds",
        ])
        .await;
    assert!(shown.matches(CustomerCharge::TAG).count() >= 2 && !shown.contains("(cast)"), "{shown}");

    browser.click("orders").await;
    browser.shows(&[r#"value 59 "<img src=x> order 59, \"[]\"" 58"#, "order 35"]).await;
    browser.click("Next").await;
    browser.shows(&["value 34 "]).await;
    browser.click("Next").await;
    browser.shows(&["value 9 ", "order 0"]).await;
    browser.click("Previous").await;
    browser.shows(&["value 34 "]).await;
    browser.submit(".filter [name=order]", "ascending").await;
    browser.shows(&["value 0 "]).await;
    browser.click("Next").await;
    browser.shows(&["value 25 "]).await;

    browser.click(ADA).await;
    browser.click("points").await;
    browser.shows(&["Map of 3 rows"]).await;
    browser.submit(".filter [name=prefix]", r#"["books", 9007199254740993]"#).await;
    let shown = browser.shows(&[r#"value ["books", 9007199254740993] 18446744073709551615"#]).await;
    assert!(!shown.contains("toys"), "{shown}");
}

pub(crate) async fn indexes_streams_and_mistakes_are_shown(browser: &mut Browser) {
    browser.click("Durable store").await;
    browser.click("cents").await;
    browser.shows(&["key 1 k00 2 k01"]).await;
    browser.submit(".filter [name=from]", "30").await;
    browser.shows(&[&format!("key 30 k29 9007199254740993 {ADA}")]).await;
    browser.click("Overview").await;
    // The finding about the failing message links to its key.
    browser.click(ADA).await;
    browser.shows(&["Reminders and waiting messages"]).await;
    browser.click("Streams").await;
    browser.shows(&["deposits stores 31 events", "<i>export 31 "]).await;
    browser.run("location.hash = '#/durable/key?kind=custmers&key=k01'").await;
    assert!(!browser.shows(&["`custmers`", "customers"]).await.contains("No state"));
    browser.run("location.hash = '#/constructor'").await;
    browser.shows(&["this address names no view"]).await;
}
