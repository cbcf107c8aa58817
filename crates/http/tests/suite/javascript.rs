//! Programs for node.js, on a real node: a client with default settings, and the example's worker.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use clusterluck::app::prelude::*;
use http_api::{AnyJson, Serving};
use workflow::names::Task;
use workflow::{Progress, Retry};

const INVOICES: Flow<(), bool> = Flow::named("invoices");
const RENDER: Task<Invoice, Invoice> = Task::named("render");
const DESKS: Server<Desk> = Server::named("desks");
const PATIENCE: Duration = Duration::from_secs(300);

/// Its first attempt emits 3,000 values, and fails. The second returns its fields in another order.
const WORK: &str = r#"async ({ id, note, pdf }, { emit, checkpoint }) => {
    if (checkpoint === 3000) return { pdf, note, id: id + 1n };
    for (let row = 1; row <= 3000; row++) await emit(row);
    throw new Error("down");
}"#;

#[derive(PartialEq, Serialize, Deserialize)]
struct Invoice {
    id: u64,
    note: String,
    pdf: Bytes,
}

async fn invoice(wf: Workflow, (): ()) -> Result<bool, Failure> {
    let input = Invoice {
        id: u64::MAX - 1,
        note: r#"\" 18446744073709551615"#.to_owned(),
        pdf: vec![200; 300_000].into(),
    };
    let output = wf
        .task("render", RENDER, &input)
        .timeout(PATIENCE)
        .lost_after(PATIENCE)
        .retry(Retry::default().fail_after(2));
    Ok(output.await? == Invoice { id: u64::MAX, ..input })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn it_outlasts_refused_requests_and_keeps_large_values_long_integers_and_its_progress() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let script = format!(
        r#"import {{ serve }} from "../../examples/video/worker.mjs"; await serve({{ url: "http://{}/tasks/render", slots: 1 }}, {WORK});"#,
        listener.local_addr().unwrap()
    );
    let Ok(_worker) =
        testkit::Process::spawn(Command::new("node").args(["--input-type=module", "-e", &script]))
    else {
        return testkit::not_tested("the worker in JavaScript", "node.js");
    };
    let folder = tempfile::tempdir().unwrap();
    let node = start(App::new().workflow(INVOICES, invoice).task(RENDER, Limits::new()), folder.path()).await;
    let requests = Arc::new(AtomicU32::new(0));
    let ingress = move |request: Request, next: Next| {
        let is_reloading = requests.fetch_add(1, Ordering::Relaxed) % 4 == 1;
        async move { if is_reloading { StatusCode::NOT_FOUND.into_response() } else { next.run(request).await } }
    };
    let router = node.http().tasks(AnyJson(RENDER)).allow_anyone().router().unwrap();
    let _serving = Serving::start(listener, router.layer(from_fn(ingress)));

    let run = node.get(INVOICES).key("a");
    run.start(&()).timeout(PATIENCE).await.unwrap();
    assert_eq!(tokio::time::timeout(PATIENCE, run.result()).await.unwrap(), Ok(true));
    assert!(matches!(run.progress::<u32>(2_999).next().await, Ok(Some((_, Progress::Value(_, 3_000))))));
}

/// The items of its orders, by id.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Desk(BTreeMap<u64, String>);

#[clusterluck::server]
impl Desk {
    pub async fn place(&mut self, item: String) -> u64 {
        // JavaScript would round the second id to the first.
        let id = (1 << 53) + self.0.len() as u64;
        self.0.insert(id, item);
        id
    }

    pub async fn cancel(&mut self, id: u64) -> Option<String> {
        self.0.remove(&id)
    }
}

const CLIENT: &str = r#"
const call = async (method, body) => {
    const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
    const response = await fetch(`${process.argv[1]}/servers/desks/ada/${method}`, request);
    return JSON.parse(await response.text());
};
await call("place", { item: "tea" });
const id = await call("place", { item: "coffee" });
console.log(await call("cancel", { id }));
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_client_with_default_settings_cancels_the_right_order() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(App::new().server(DESKS), folder.path()).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = node.http().server(DESKS).timeout(PATIENCE).allow_anyone().router().unwrap();
    let _serving = Serving::start(listener, router);
    let Ok(mut client) =
        testkit::Process::spawn(Command::new("node").args(["--input-type=module", "-e", CLIENT, &url]))
    else {
        return testkit::not_tested("the client in JavaScript", "node.js");
    };
    assert_eq!(client.line().unwrap(), "coffee");
    let first = node.get(DESKS).key("ada").cancel(1 << 53).timeout(PATIENCE).await;
    assert_eq!(first.unwrap().as_deref(), Some("tea"));
}

async fn start(app: App, folder: &Path) -> Node {
    let builder = Cluster::builder("one").cookie(Cookie::generate().unwrap()).data_dir(folder);
    let node = app.shards(1).start(builder).await.unwrap();
    node.store().ready(PATIENCE).await.unwrap();
    node
}
