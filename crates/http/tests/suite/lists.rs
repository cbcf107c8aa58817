//! Indexes in pages, for one tenant.

use std::time::SystemTime;

use clusterluck::app::prelude::*;
use clusterluck::sim::SECOND;
use http_api::Action;
use serde_json::{Value, json};
use workflow::Stage;
use workflow::names::{View, ViewIndex};

use super::service::*;

const SHELVES: Server<Shelf> = Server::named("shelves");
const BY_STOCK: Index<Shelf, (String, u64)> =
    SHELVES.index("by_stock", |shelf| vec![(shelf.tenant.clone(), shelf.stock)]);
const SLOTS: Queue = Queue::named("slots");
const PARCELS: Flow<u32, ()> = Flow::named("parcels");
const TENANT: View<String> = PARCELS.view();
const BY_TENANT: ViewIndex<String, (String, Stage, SystemTime)> =
    TENANT.index("by_tenant", |tenant, run| vec![(tenant.clone(), run.stage, run.started)]);

#[derive(Default, Serialize, Deserialize, Wire)]
struct Shelf {
    tenant: String,
    stock: u64,
}

#[clusterluck::server]
impl Shelf {
    async fn fill(&mut self, tenant: String, stock: u64) {
        *self = Self { tenant, stock };
    }
}

/// It changes between `running` and `waiting` every two seconds.
async fn track(wf: Workflow, number: u32) -> Result<(), Failure> {
    wf.sleep("first", number * SECOND / 2).await?;
    loop {
        wf.step("track", async |_| {
            pass(2).await;
            Ok(())
        })
        .repeated()
        .await?;
        wf.sleep("pause", 2 * SECOND).await?;
    }
}

fn app() -> App {
    let parcels =
        workflow::Kind::new(track).queue(SLOTS).initial_view(TENANT, |key, _| match key.split_once('/') {
            Some((tenant, _)) => tenant.to_owned(),
            None => "too long".repeat(200),
        });
    let app = App::new().shards(2).server(SHELVES).index(BY_STOCK).queue(SLOTS, Limits::new().concurrency(8));
    app.workflow_with(PARCELS, parcels).view_index(BY_TENANT)
}

fn as_tenant(node: &Node, tenant: &'static str) -> Http {
    let api = node.http().index(BY_STOCK).view_index(BY_TENANT);
    Http(
        api.authorize(move |_, target| target.action == Action::List && target.key == tenant)
            .router()
            .unwrap(),
    )
}

/// The keys on all pages, which it reads a second apart.
async fn keys(http: &Http, line: &str) -> Vec<Value> {
    let mut keys = Vec::new();
    let mut page = http.ask(line, "").await.json();
    loop {
        keys.extend(page["items"].as_array().unwrap().iter().map(|item| item["key"].clone()));
        let Some(next) = page["next"].as_str() else { return keys };
        pass(1).await;
        page = http.ask(&format!("{line}&after={next}"), "").await.json();
    }
}

#[test]
fn an_index_has_pages_with_its_values() {
    on_app(app, async |node| {
        for (key, tenant, stock) in [("a", "7", 30), ("b", "7", 4), ("c", "7", 200), ("d", "70", 4)] {
            node.get(SHELVES).key(key).fill(tenant.to_owned(), stock).await.unwrap();
        }
        let http = as_tenant(&node, "7");
        let line = |rest: &str| format!("GET /indexes/shelves/by_stock?prefix=7&{rest}");
        assert_eq!(keys(&http, &line("limit=2")).await, ["b", "a", "c"]);
        assert_eq!(keys(&http, &line("limit=1&reverse=true")).await, ["c", "a", "b"]);
        http.ask(&line("prefx=4"), "").await.fails(400, "invalid-request").says("`prefx`");
        let page = http.ask(&line("prefix=4&int64=string"), "").await.json();
        assert_eq!(page, json!({"items": [{"key": "b", "value": ["7", "4"]}], "next": null}));
        for rest in ["limit=0", "limit=101", "after=00", "prefix=four", "prefix=4&prefix=4", "reverse=2"] {
            http.ask(&line(rest), "").await.fails(400, "invalid-request");
        }
    });
}

#[test]
fn a_tenant_lists_only_its_own_prefix_whatever_its_cursor() {
    on_app(app, async |node| {
        for tenant in ["a", "ac", "acme", "acme\0", "acme2", "z"] {
            node.get(SHELVES).key(format!("{tenant}/1")).fill(tenant.to_owned(), 1).await.unwrap();
            node.get(PARCELS).key(format!("{tenant}/1")).start(&0).await.unwrap();
        }
        let acme = as_tenant(&node, "acme");
        for line in ["GET /indexes/shelves/by_stock", "GET /views/parcels/by_tenant"] {
            for query in
                ["", "prefix=", "prefix=z&prefix=acme", "pr%65fix=z&prefix=acme", "prefix=%22acme%22"]
            {
                acme.ask(&format!("{line}?{query}"), "").await.fails(403, "forbidden");
            }
            for reverse in [false, true] {
                let line = format!("{line}?reverse={reverse}");
                let foreign = as_tenant(&node, "").ask(&format!("{line}&limit=1"), "").await.json();
                let after = foreign["next"].as_str().unwrap();
                assert_eq!(keys(&acme, &format!("{line}&prefix=acme&after={after}")).await, ["acme/1"]);
            }
        }
    });
}

#[test]
fn pages_have_each_open_run_once_whether_it_is_queued_or_works() {
    on_app(app, async |node| {
        let all = Vec::from_iter((10..22).map(|number| format!("acme/{number}")));
        for (key, number) in all.iter().zip(0..) {
            node.get(PARCELS).key(key).start(&number).await.unwrap();
        }
        let http = as_tenant(&node, "acme");
        let line = |rest: &str| format!("GET /views/parcels/by_tenant?prefix=acme&{rest}");
        assert_eq!(keys(&http, &line("limit=2")).await, all);

        let queued = node.get(PARCELS).key("acme/21");
        assert!(queued.describe().await.unwrap().queue.is_some());
        queued.cancel().await.unwrap();
        assert_eq!(keys(&http, &line("limit=3&prefix=open")).await, all[..11]);
        let run = &http.ask(&line("prefix=cancelled"), "").await.json()["items"][0];
        assert_eq!([&run["key"], &run["status"], &run["view"]], ["acme/21", "cancelled", "acme"]);
    });
}

#[test]
fn an_initial_view_that_cannot_be_indexed_is_a_warning_of_its_own_run() {
    on_app(app, async |node| {
        let run = node.get(PARCELS).key("no tenant");
        run.start(&0).await.unwrap();
        assert!(run.describe().await.unwrap().warning.unwrap().text.contains("the index `by_tenant`"));
        assert_eq!(node.get(BY_TENANT).take(9).await, Ok(Vec::new()));
    });
}
