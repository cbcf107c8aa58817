//! Code that blocks real threads. It waits for the test, so no delay can fail a correct engine.

use std::io::Write;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use clusterluck::app::prelude::*;
use tempfile::TempDir;
use testkit::poll_pause;
use tokio::time::Instant;
use worker::{Task, Worker};
use workflow::{Retry, Status};

pub(super) const FLOWS: Flow<(), ()> = Flow::named("flows");
const ENCODERS: Queue = Queue::named("encoders");
const COUNTERS: Server<Counter> = Server::named("counters");
pub(super) const PATIENCE: Duration = Duration::from_secs(120);
const MOMENT: Duration = Duration::from_millis(10);
/// A faulty engine has gone on by then.
const TEMPTATION: Duration = Duration::from_millis(1_500);

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter(u64);

#[clusterluck::server]
impl Counter {
    async fn add(&mut self, blocks_for: Duration) {
        block_until(|waited| waited >= blocks_for);
        self.0 += 1;
    }
}

fn block_until(holds: impl Fn(Duration) -> bool) {
    let began = Instant::now();
    while !holds(began.elapsed()) {
        std::thread::sleep(poll_pause(began.elapsed()));
    }
}

#[derive(Clone, Default)]
pub(super) struct Notes(Arc<Mutex<String>>);

impl Notes {
    pub(super) fn add(&self, text: &str) {
        self.0.lock().unwrap().push_str(text);
    }

    pub(super) fn all(&self) -> String {
        self.0.lock().unwrap().clone()
    }

    /// It needs no runtime.
    pub(super) fn wait_for(&self, text: &str) {
        block_until(|waited| self.all().contains(text) || waited >= PATIENCE);
        assert!(self.all().contains(text), "no `{text}` in: {}", self.all());
    }

    /// Notes `+`, and `-` once the test has noted `!`.
    fn block(&self) {
        self.add("+");
        self.wait_for("!");
        self.add("-");
    }

    /// Lets the code go on, once nothing has followed this text for a while.
    fn release_after(&self, text: &str) {
        self.wait_for(text);
        block_until(|waited| !self.all().ends_with(text) || waited >= TEMPTATION);
        self.add("!");
    }
}

impl Write for Notes {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.add(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

pub(super) static LOG: LazyLock<Notes> = LazyLock::new(|| {
    let log = Notes::default();
    let writer = log.clone();
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(tracing::Level::WARN)
        .with_writer(move || writer.clone())
        .init();
    log
});

pub(super) async fn start(app: App, notes: &Notes) -> (Node, TempDir) {
    LazyLock::force(&LOG);
    let folder = tempfile::tempdir().unwrap();
    let builder = Cluster::builder("one").cookie(Cookie::generate().unwrap()).data_dir(folder.path());
    let app = app.resource(notes.clone()).server(COUNTERS).queue(ENCODERS, Limits::new().concurrency(1));
    let node = app.start(builder).await.unwrap();
    node.store().ready(PATIENCE).await.unwrap();
    node.get(FLOWS).key("a").start(&()).timeout(PATIENCE).await.unwrap();
    (node, folder)
}

pub(super) async fn end_of(node: &Node, key: &str) -> Status {
    match tokio::time::timeout(PATIENCE, node.get(FLOWS).key(key).result()).await.unwrap() {
        Ok(()) => Status::Completed,
        Err(workflow::Error::Failed(failure)) => failure.status(),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_step_that_blocks_is_named_and_other_keys_go_on() {
    async fn careless(wf: Workflow, (): ()) -> Result<(), Failure> {
        wf.step("careless", async |_| {
            wf.resource::<Notes>().block();
            Ok(())
        })
        .await
    }
    let notes = Notes::default();
    let (node, _folder) = start(App::new().workflow(FLOWS, careless), &notes).await;
    LOG.wait_for(r#"kind="flows" key="a" step="careless""#);
    node.get(COUNTERS).key("other").add(Duration::ZERO).timeout(PATIENCE).await.unwrap();
    notes.add("!");
    assert_eq!((end_of(&node, "a").await, notes.all().as_str()), (Status::Completed, "+!-"));

    node.get(COUNTERS).key("slow").add(Duration::from_secs(1)).timeout(PATIENCE).await.unwrap();
    LOG.wait_for(r#"`host::blocking` key="counters/slow""#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_timed_out_step_keeps_its_permit_while_its_blocking_work_runs() {
    async fn slow(wf: Workflow, (): ()) -> Result<(), Failure> {
        let encode = wf.step("encode", async |_| {
            let notes = wf.resource::<Notes>().clone();
            Ok(clusterluck::host::blocking(move || notes.block()).await?)
        });
        encode.queue(ENCODERS).timeout(MOMENT).retry(Retry::default().fail_after(1)).await
    }
    let notes = Notes::default();
    let (node, _folder) = start(App::new().workflow(FLOWS, slow), &notes).await;
    node.get(FLOWS).key("b").start(&()).timeout(PATIENCE).await.unwrap();
    notes.release_after("+");
    notes.wait_for("-+-");
    assert_eq!(notes.all(), "+!-+-");
}

/// In its first attempt it waits until it must stop, notes `?`, and stops only after `!`.
fn slow_to_stop(notes: &Notes, check: impl Fn() -> Result<(), Failure>) -> Result<(), Failure> {
    if !notes.all().is_empty() {
        notes.add("next");
        return Ok(());
    }
    notes.add("+");
    block_until(|_| check().is_err());
    notes.add("?");
    notes.wait_for("!");
    notes.add("-");
    check()
}

fn encode(wf: &Workflow) -> workflow::Operation<'_, ()> {
    let notes = wf.resource::<Notes>().clone();
    wf.blocking_step("encode", move |step| slow_to_stop(&notes, || step.check())).timeout(PATIENCE)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_blocking_step_or_task_is_retried_only_after_its_thread_has_ended() {
    const ENCODE: Task<(), ()> = Task::named("encode");
    let retry = Retry::default().backoff(MOMENT, MOMENT);
    for is_task in [false, true] {
        let notes = Notes::default();
        let shared = notes.clone();
        let worker = Worker::new()
            .slots(2)
            .blocking(ENCODE, move |(), attempt| slow_to_stop(&shared, || attempt.check()));
        let function = move |wf: Workflow, ()| async move {
            let operation = if is_task { wf.task("encode", ENCODE, &()) } else { encode(&wf) };
            operation.timeout(20 * MOMENT).retry(retry).await
        };
        let (node, _folder) =
            start(App::new().workflow(FLOWS, function).task(ENCODE, Limits::new()).worker(worker), &notes)
                .await;
        notes.release_after("?");
        assert_eq!((end_of(&node, "a").await, notes.all().as_str()), (Status::Completed, "+?!-next"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_cancelled_blocking_step_ends_before_its_refund() {
    async fn undone(wf: Workflow, (): ()) -> Result<(), Failure> {
        let saga = wf.saga();
        let refund = wf.step("refund", async |_| {
            wf.resource::<Notes>().add("refund");
            Ok(())
        });
        saga.run(saga.with_undo(encode(&wf), refund)).await
    }
    let notes = Notes::default();
    let (node, _folder) = start(App::new().workflow(FLOWS, undone), &notes).await;
    notes.wait_for("+");
    node.get(FLOWS).key("a").cancel().timeout(PATIENCE).await.unwrap();
    notes.release_after("?");
    assert_eq!((end_of(&node, "a").await, notes.all().as_str()), (Status::Cancelled, "+?!-refund"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_thread_of_a_deleted_run_keeps_its_permit_and_its_place_in_the_pool() {
    let queued = workflow::Kind::new(async |wf, ()| encode(&wf).queue(ENCODERS).await);
    let pooled = workflow::Kind::new(async |wf, ()| encode(&wf).await).blocking_steps(1);
    for kind in [queued, pooled] {
        let notes = Notes::default();
        let (node, _folder) = start(App::new().workflow_with(FLOWS, kind), &notes).await;
        notes.wait_for("+");
        node.get(FLOWS).key("b").start(&()).timeout(PATIENCE).await.unwrap();
        node.get(FLOWS).key("a").delete().timeout(PATIENCE).await.unwrap();
        notes.release_after("?");
        assert_eq!((end_of(&node, "b").await, notes.all().as_str()), (Status::Completed, "+?!-next"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_function_without_a_thread_keeps_no_key_locked() {
    const WAKE: Signal<()> = Signal::named("wake");
    const GATES: Server<Gate> = Server::named("gates");
    #[derive(Default, Serialize, Deserialize, Wire)]
    struct Gate(u64);
    #[clusterluck::server]
    impl Gate {
        async fn pass(&mut self, cx: &mut Cx<Self>) -> u64 {
            let notes = cx.resource::<Notes>().unwrap().clone();
            notes.add("locked");
            clusterluck::host::blocking(move || notes.wait_for("signalled")).await.unwrap();
            self.0 += 1;
            self.0
        }
    }
    async fn calling(wf: Workflow, (): ()) -> Result<(), Failure> {
        let call = wf
            .call("pass", wf.get(GATES).key("a").pass())
            .timeout(2 * PATIENCE)
            .retry(Retry::default().fail_after(1));
        let careless = wf.step("block", async |_| {
            let notes = wf.resource::<Notes>();
            while !notes.all().contains("locked") {
                tokio::time::sleep(poll_pause(MOMENT)).await;
            }
            notes.block();
            Ok(())
        });
        tokio::try_join!(call, careless).map(drop)
    }
    let notes = Notes::default();
    let (node, _folder) = start(App::new().server(GATES).workflow(FLOWS, calling), &notes).await;
    notes.wait_for("+");
    node.get(FLOWS).key("a").send(WAKE, &()).timeout(PATIENCE).await.unwrap();
    notes.add("signalled");
    assert_eq!(node.get(GATES).key("a").pass().timeout(PATIENCE / 2).await.unwrap(), 1);
    notes.add("!");
    assert_eq!(end_of(&node, "a").await, Status::Completed);
}
