//! An operator watches workers come and go, through a real node that has neither the store nor the program's types.

use std::sync::{Mutex, mpsc};
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::metrics::open_metrics;
use clusterluck::worker::{Attempt, Connected, Task, Worker};
use serde_json::Value;

use crate::application::monitored_metrics;
use crate::browser::Browser;
use crate::guide::from_runbooks;
use crate::support::{self, Place, eventually, in_time, sized};
use crate::ui::Page;

const ENCODE: Task<(), ()> = Task::named("encode");
const SCAN: Task<(), ()> = Task::named("scan");
const UPLOADS: Flow<bool, ()> = Flow::named("uploads");
const WORKER: &str = "<i>gpu-1";
const HOUR: Duration = Duration::from_secs(3_600);

async fn upload(wf: Workflow, is_video: bool) -> Result<(), Failure> {
    wf.task("process", if is_video { ENCODE } else { SCAN }, &()).timeout(HOUR).await
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_runbooks_show_workers_and_backlogs_and_a_lost_worker_leaves_no_finding() {
    let place = Place::new();
    let app = App::new().workflow(UPLOADS, upload).task(ENCODE, Limits::new()).task(SCAN, Limits::new());
    let builder = Cluster::builder("video").cookie_file(place.cookie()).data_dir(place.path().join("video"));
    let program = app.shards(2).settings(|settings| settings.copies(1)).start(builder).await.unwrap();
    let node = place.node("entry", &["--weight", "0", "--meet", &program.address().to_string()]).await;
    let operator = Operator { place: &place, node, program: &program };
    operator.measures(&[("workers", 0), ("waiting", 0), ("oldest_waiting_seconds", 0)]).await;

    for key in ["a", "b"] {
        program.get(UPLOADS).key(key).start(&true).await.unwrap();
    }
    operator.sees_a_backlog().await;

    // Its attempts ignore a cancellation.
    let (release, released) = mpsc::sync_channel::<()>(0);
    let released = Mutex::new(released);
    let stuck = move |(): (), _: &Attempt| released.lock().unwrap().recv().map_err(Failure::new);
    let worker = operator.connect(Worker::new().name(WORKER).slots(2).blocking(ENCODE, stuck)).await;
    for key in ["a", "b"] {
        operator.sees(&format!("show uploads {key}"), "runs on the worker `<i>gpu-1`").await;
    }
    program.get(UPLOADS).key("c").start(&true).await.unwrap();
    program.get(UPLOADS).key("text").start(&false).await.unwrap();
    program.get(UPLOADS).key("a").cancel().await.unwrap();
    operator.sees_a_busy_worker().await;
    operator.browses().await;
    operator.excludes_the_worker().await;
    // These findings take a minute. Unit tests of the layer cover their conditions.
    if sized(false, true) {
        operator.is_warned().await;
    }

    drop(worker);
    operator.measures(&[("workers", 0), ("slots", 0), ("running", 0), ("waiting", 2)]).await;
    drop(release);
    operator.sees("show uploads b", "1 attempt lost").await;
    let done = async |(): (), _: Attempt| Ok(());
    let _worker = operator.connect(Worker::new().task(ENCODE, done).task(SCAN, done)).await;
    for key in ["b", "c", "text"] {
        in_time(program.get(UPLOADS).key(key).result()).await.unwrap();
    }
    eventually("doctor finds nothing", async || operator.findings().await.is_empty()).await;
    for name in monitored_metrics().iter().filter(|name| name.contains("_task_")) {
        operator.scrapes(&format!("\n{name}{{")).await;
    }
}

struct Operator<'a> {
    place: &'a Place,
    node: support::Node<'a>,
    program: &'a Cluster,
}

impl Operator<'_> {
    async fn sees_a_backlog(&self) {
        self.measures(&[("workers", 0), ("waiting", 2)]).await;
        self.sees("tasks", "encode no worker 0 0 0 2").await;
        self.sees("show uploads a", "waits for a worker of `encode`").await;
        let listed = self.data(&["workflow", "tasks"]).await;
        assert!(listed["tasks"][0]["oldest_waiting_ms"].as_u64() > Some(0), "{listed}");
        let failure = self.node.run(&["workflow", "tasks", "encod", "--timeout", "60s"]).await.failure();
        assert!(failure.contains("no task `encod`; it has encode and scan"), "{failure}");
        self.data(&from_runbooks("workflow queue <queue> --pause", &["task:encode"])).await;
        self.measures(&[("paused", 1)]).await;
        self.sees("show uploads a", "waits for a permit of `task:encode`, which is paused").await;
        self.data(&["workflow", "queue", "task:encode", "--resume"]).await;
        let retried = self.data(&["workflow", "retry", "uploads", "--prefix", "a", "--yes"]).await;
        assert_eq!([&retried["matched"], &retried["changed"]], [1, 1]);
        let unfiltered = self.node.run(&["workflow", "retry", "uploads", "--dry-run"]).await;
        assert!(unfiltered.out.contains("--status") || unfiltered.err.contains("--status"));
    }

    async fn excludes_the_worker(&self) {
        self.data(&["workflow", "queue", "task:encode", "--per-tenant", "2"]).await;
        self.sees("show uploads c", "its tenant is at its concurrency limit").await;
        self.data(&["workflow", "queue", "task:encode", "--reset"]).await;
        self.data(&from_runbooks("workflow tasks <name> --exclude <worker>", &["encode", WORKER])).await;
        self.sees("tasks encode", "<i>gpu-1 excluded 2 2").await;
        for (option, error) in [("--exclude", "no worker or machine"), ("--include", "no exclusion")] {
            let failure = self
                .node
                .run(&["workflow", "tasks", "encode", option, "gpu-2", "--timeout", "60s"])
                .await
                .failure();
            assert!(failure.contains(error), "{failure}");
        }
        let task = self.data(&["workflow", "tasks", "encode", "--include", WORKER]).await;
        assert_eq!(task["workers"][0]["excluded"], false);
    }

    async fn sees_a_busy_worker(&self) {
        self.measures(&[("workers", 1), ("slots", 2), ("running", 2), ("waiting", 1)]).await;
        self.sees("show uploads a", "waits for 1 cancelled attempt to stop").await;
        self.sees("list", "`process` on worker").await;
        self.sees("tasks encode", "<i>gpu-1 active 2 2").await;
        let task = self.data(&from_runbooks("workflow tasks <name>", &["encode"])).await;
        assert_eq!(task["workers"][0]["name"], WORKER);
        let shown = self.data(&from_runbooks("workflow show <kind> <key>", &["uploads", "b"])).await;
        assert_eq!(shown["run"]["pending"][0]["worker"], WORKER);
    }

    async fn browses(&self) {
        let page = Page::at(&self.node.port, self.place, &["--timeout", "60s"]).await;
        let Some(mut browser) = Browser::start(self.place).await else { return };
        browser.open(&page.url).await;
        browser.click("Queues").await;
        browser
            .shows(&[
                "1, with 2 slots",
                "<i>gpu-1 active",
                "succeeded failed",
                "no worker",
                "1 task; the oldest has waited",
            ])
            .await;
        for (key, text) in [
            ("a", "waits for 1 cancelled attempt to stop"),
            ("b", "runs on the worker <i>gpu-1"),
            ("c", "waits for a worker of encode"),
        ] {
            browser.click("Workflows").await;
            browser.click(key).await;
            browser.shows(&[text]).await;
        }
        browser.close().await;
    }

    async fn is_warned(&self) {
        for waited_ms in [30_000, 60_000] {
            eventually("the backlog ages", async || {
                self.data(&["workflow", "tasks", "scan"]).await["oldest_waiting_ms"].as_u64()
                    > Some(waited_ms)
            })
            .await;
        }
        self.measures(&[("overdue", 1)]).await;
        eventually("doctor reports both", async || self.findings().await == ["no-worker", "task-overdue"])
            .await;
    }

    async fn connect(&self, worker: Worker) -> Connected {
        let client = Client::builder().cookie_file(self.place.cookie());
        client.seed(self.program.address().to_string()).connect_worker(worker).await.unwrap()
    }

    async fn data(&self, arguments: &[&str]) -> Value {
        self.node.data(&[arguments, &["--timeout", "60s"]].concat()).await
    }

    /// Waits until a command of `workflow` prints the text. White space is collapsed.
    async fn sees(&self, command: &str, text: &str) {
        let line = format!("workflow {command} --text --timeout 60s");
        eventually(&format!("`{command}` prints {text:?}"), async || {
            let printed = self.node.run(&Vec::from_iter(line.split(' '))).await.out;
            println!("{printed}");
            Vec::from_iter(printed.split_whitespace()).join(" ").contains(text)
        })
        .await;
    }

    /// Their codes, without the warning that any ring of two nodes has.
    async fn findings(&self) -> Vec<Value> {
        let report = self.node.run(&["doctor", "--timeout", "60s"]).await.document();
        let findings = &report["data"]["findings"];
        println!("{findings}");
        let codes = findings.as_array().unwrap().iter().map(|finding| &finding["code"]);
        codes.filter(|code| code.as_str() != Some("few-members")).cloned().collect()
    }

    async fn measures(&self, gauges: &[(&str, u32)]) {
        for (name, value) in gauges {
            self.scrapes(&format!("\nclusterluck_task_{name}{{task=\"encode\"}} {value}.0\n")).await;
        }
    }

    async fn scrapes(&self, text: &str) {
        eventually(text, async || open_metrics(&self.program.checked_metrics().await).contains(text)).await;
    }
}
