//! The example's worker for node.js, on a real node.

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
    let builder = Cluster::builder("one").cookie(Cookie::generate().unwrap()).data_dir(folder.path());
    let app = App::new().shards(1).workflow(INVOICES, invoice).task(RENDER, Limits::new());
    let node = app.start(builder).await.unwrap();
    node.store().ready(PATIENCE).await.unwrap();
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
