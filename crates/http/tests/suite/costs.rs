//! How often a body passes through its type. Each further pass over a large one costs about a tenth of its request.
#![expect(unreachable_pub, reason = "the types of a `pub` method must be `pub` too")]

use std::any::type_name;
use std::sync::atomic::{AtomicUsize, Ordering};

use clusterluck::app::prelude::*;
use http_api::AnyJson;
use serde::{Deserializer, Serializer};

use super::service::*;

const TILLS: Server<Till> = Server::named("tills");
const SALES: Flow<Sale, ()> = Flow::named("sales");
const REFUND: Signal<Sale> = Signal::named("refund");

static JSON_READS: AtomicUsize = AtomicUsize::new(0);
static JSON_WRITES: AtomicUsize = AtomicUsize::new(0);
static OTHER_WRITES: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Serialize, Deserialize, Wire)]
struct Till {
    total: u32,
}

#[derive(Serialize, Deserialize)]
pub struct Sale {
    id: Counted,
    weight: f64,
    note: Option<String>,
}

struct Counted(u64);

/// Only JSON can hold it.
#[derive(Deserialize)]
pub struct Unsendable(u8);

impl Serialize for Counted {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (if is_json::<S>() { &JSON_WRITES } else { &OTHER_WRITES }).fetch_add(1, Ordering::Relaxed);
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Counted {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        JSON_READS.fetch_add(is_json::<D>().into(), Ordering::Relaxed);
        u64::deserialize(deserializer).map(Self)
    }
}

impl Serialize for Unsendable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match is_json::<S>() || self.0 == 0 {
            true => self.0.serialize(serializer),
            false => Err(serde::ser::Error::custom("only JSON can hold it")),
        }
    }
}

fn is_json<Format>() -> bool {
    type_name::<Format>().contains("serde_json")
}

#[clusterluck::server]
impl Till {
    pub async fn sell(&mut self, sale: Sale) {
        self.total += u32::from(sale.note.is_none());
    }

    #[cast]
    pub async fn book(&mut self, sale: Sale) {
        self.total += u32::from(sale.note.is_none());
    }

    pub async fn look(&self, value: Unsendable) -> u8 {
        value.0
    }

    #[cast]
    pub async fn keep(&mut self, value: Unsendable) {
        self.total = value.0.into();
    }
}

async fn sale(wf: Workflow, _: Sale) -> Result<(), Failure> {
    wf.receive(REFUND).await.map(drop)
}

fn on_tills<F: Future<Output = ()> + Send + 'static>(test: impl Fn(Http) -> F + Send + Sync + 'static) {
    let app = || App::new().server(TILLS).workflow(SALES, sale).signal(SALES, REFUND).shards(1);
    on_app(app, move |node| {
        let api = node.http().methods(TILLS, ["sell", "book", "look", "keep"]);
        test(Http::open(api.workflow(AnyJson(SALES)).signal(SALES, AnyJson(REFUND))))
    });
}

#[test]
fn the_router_and_the_leader_each_read_and_write_a_body_once() {
    on_tills(async |http: Http| {
        let take =
            || [&JSON_READS, &JSON_WRITES, &OTHER_WRITES].map(|count| count.swap(0, Ordering::Relaxed));
        let sale = r#"{"weight": 2e0, "id": 1234567890123}"#;
        let forms = [format!(r#"{{"sale": {sale}}}"#), sale.to_owned()];
        take();
        for (body, key) in forms.iter().zip(["one", "two"]) {
            for headers in [&[][..], &[("idempotency-key", key)]] {
                http.ask_with("POST /servers/tills/a/sell", headers, body.clone()).await.is(200, "null");
                // The leader encodes the message, and then the copy that it has read back.
                assert_eq!(take(), [2, 2, 2], "{body} {headers:?}");
                http.ask_with("POST /servers/tills/b/book", headers, body.clone()).await.is(202, "");
                pass(1).await;
                assert_eq!(take()[..2], [2, 2], "{body} {headers:?}");
            }
        }
        // The leader of a run gets its values in CBOR.
        http.ask("PUT /workflows/sales/a", sale).await.is(201, "");
        assert_eq!(take()[..2], [1, 1]);
        http.ask("POST /workflows/sales/a/signals/refund", sale).await.is(202, "");
        assert_eq!(take()[..2], [1, 1]);

        // The receipts have the meanings of those single readings.
        for (path, status) in [("POST /servers/tills/a/sell", 200), ("POST /servers/tills/b/book", 202)] {
            let key = [("idempotency-key", "one")];
            assert_eq!(http.ask_with(path, &key, sale).await.status, status);
            http.ask_with(path, &key, sale.replace("2e0", "3")).await.fails(409, "idempotency-key-reused");
        }
    });
}

#[test]
fn a_body_that_only_the_leader_fails_to_encode_is_the_fault_of_its_client() {
    on_tills(async |http: Http| {
        for line in
            ["POST /servers/tills/a/look", "POST /servers/tills/a/keep", "GET /servers/tills/a/look?value=1"]
        {
            http.ask(line, "1").await.fails(400, "invalid-value");
        }
        http.ask("POST /servers/tills/a/look", "0").await.is(200, "0");
    });
}
