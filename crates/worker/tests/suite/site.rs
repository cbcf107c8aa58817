//! One simulated node with its workers, and a log of what their code has done.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use clusterluck::app::{App, Node};
use clusterluck::sim::{self, Nodes, SECOND, Simulation, World};
use clusterluck::worker::Connected;
use clusterluck::{Builder, client};
use worker::{Attempt, Failure, Task, Worker};
use workflow::names::Flow;
use workflow::{Entry, Kind, Limits, Progress, QueueSummary, Run, Summary, Workflow};

/// All take a number of seconds.
pub(super) const OTHERS: Flow<u32, String> = Flow::named("another");
pub(super) const FLOWS: Flow<u32, String> = Flow::named("flows");
pub(super) const WORK: Task<u32, String> = Task::named("work");

pub(super) type Outcome = Result<String, Failure>;

// A simulation has one thread.
thread_local! {
    static LOG: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    /// Of the node's next start.
    pub(super) static BUILD: Cell<&'static str> = const { Cell::new("") };
}

/// Returns how often it has been noted now.
pub(super) fn note(text: &str) -> usize {
    LOG.with_borrow_mut(|log| log.push(text.to_owned()));
    count(text)
}

pub(super) fn count(text: &str) -> usize {
    LOG.with_borrow(|log| log.iter().filter(|noted| *noted == text).count())
}

pub(super) fn log() -> String {
    LOG.with_borrow(|log| log.join(" "))
}

pub(super) async fn pass(seconds: u32) {
    tokio::time::sleep(seconds * SECOND).await;
}

pub(super) fn key_of(attempt: &Attempt) -> &str {
    attempt.run().strip_prefix("flows/").unwrap()
}

pub(super) async fn one_task(wf: Workflow, seconds: u32) -> Outcome {
    wf.task("work", WORK, &seconds).timeout(7_200 * SECOND).await
}

pub(super) async fn with_refund(wf: Workflow, seconds: u32) -> Outcome {
    let saga = wf.saga();
    let work = wf.task("work", WORK, &seconds).timeout(7_200 * SECOND);
    let refund = wf.step("refund", async |_| {
        note("refund");
        Ok(())
    });
    saga.run(saga.with_undo(work, refund)).await
}

/// Notes `+key` and `-key`. Its result says which beginning it was.
pub(super) async fn sleep(seconds: u32, attempt: Attempt) -> Outcome {
    let nth = note(&format!("+{}", key_of(&attempt)));
    pass(seconds).await;
    note(&format!("-{}", key_of(&attempt)));
    Ok(nth.to_string())
}

pub(super) fn sleeper() -> Worker {
    Worker::new().task(WORK, sleep)
}

/// Its task ignores a request to stop, as a thread may.
pub(super) fn stubborn() -> Worker {
    Worker::new().slots(2).foreign(WORK.name(), async |seconds, attempt| {
        let result = sleep(seconds.to_string().parse()?, attempt).await?;
        Ok(durable::Value::parse_exact(&format!("{result:?}"))?)
    })
}

pub(super) type Site = crate::simulated::Site<Node>;

pub(super) fn on_site<F, T>(
    function: fn(Workflow, u32) -> F,
    test: impl Fn(Site) -> T + Send + Sync + 'static,
) where
    F: Future<Output = Outcome> + Send + 'static,
    T: Future<Output = sim::Result> + Send + 'static,
{
    on_cluster(1, "first", function, test);
}

/// Like [`on_site`], with several nodes of this build.
pub(super) fn on_cluster<F, T>(
    nodes: usize,
    build: &'static str,
    function: fn(Workflow, u32) -> F,
    test: impl Fn(Site) -> T + Send + Sync + 'static,
) where
    F: Future<Output = Outcome> + Send + 'static,
    T: Future<Output = sim::Result> + Send + 'static,
{
    let app = move || {
        let app = App::new().shards(2).workflow_with(FLOWS, Kind::new(function).build_id(BUILD.get()));
        match BUILD.get() {
            "without the task" => app,
            "without the workflow" => App::new().shards(2).task(WORK, Limits::new()),
            "with another kind" => {
                app.task(WORK, Limits::new()).workflow_with(OTHERS, Kind::new(function).build_id("first"))
            }
            "with a worker" => app.task(WORK, Limits::new()).worker(sleeper()),
            _ => app.task(WORK, Limits::new()),
        }
    };
    simulate(nodes, build, Arc::new(app), Arc::new(move |site| Box::pin(test(site))));
}

type Test = dyn Fn(Site) -> netkernel::BoxFuture<'static, sim::Result> + Send + Sync;

/// It is not generic, so that it is compiled once.
fn simulate(nodes: usize, build: &'static str, app: Arc<dyn Fn() -> App + Send + Sync>, test: Arc<Test>) {
    let simulation = Simulation::new(move |world: World| {
        let (app, test) = (Arc::clone(&app), Arc::clone(&test));
        async move {
            LOG.take();
            world.set_limit("bytes of a value that is not read back", 1);
            BUILD.set(build);
            let nodes = world.start(nodes, move |builder: Builder| {
                if BUILD.get() == "from version 4" {
                    super::versions::restore_frozen();
                }
                let starting = app().start(builder);
                async { Ok(starting.await?) }
            });
            let nodes = nodes.await?;
            nodes.on("n1", async |node| node.store().ready(30 * SECOND).await).await??;
            test(Site::new(&world, nodes)).await
        }
    });
    simulation.self_check(0).watchdog(300 * SECOND).time_limit(7_200 * SECOND).run(0..1);
}

impl Site {
    /// They are named `c1`, `c2` and so on.
    pub(super) async fn add_worker(&self, worker: fn() -> Worker) -> Nodes<Connected> {
        self.world
            .start(
                1,
                move |builder: client::Builder| async move { Ok(builder.connect_worker(worker()).await?) },
            )
            .await
            .unwrap()
    }

    pub(super) async fn with<T: Send + 'static, F>(
        &self,
        key: &str,
        body: impl FnOnce(Run<u32, String>) -> F + Send + 'static,
    ) -> T
    where
        F: IntoFuture<Output = Result<T, workflow::Error>, IntoFuture: Send + 'static>,
    {
        let key = key.to_owned();
        self.nodes.on("n1", move |node| body(node.get(FLOWS).key(key)).into_future()).await.unwrap().unwrap()
    }

    pub(super) async fn begin(&self, key: &str, seconds: u32) {
        self.with(key, move |run| run.start(&seconds)).await;
    }

    pub(super) async fn pass(&self, seconds: u32) {
        self.world.run_for(seconds * SECOND).await;
    }

    /// The run, some seconds from now.
    pub(super) async fn after(&self, seconds: u32, key: &str) -> Summary {
        self.pass(seconds).await;
        self.with(key, async |run| run.describe().await).await
    }

    pub(super) async fn result_after(&self, seconds: u32, key: &str) -> Outcome {
        let summary = self.after(seconds, key).await;
        let outcome = summary
            .outcome
            .clone()
            .unwrap_or_else(|| panic!("it has not ended: {summary:?}, after {}", log()));
        outcome.map(|result| result.decode().unwrap())
    }

    pub(super) async fn last_entry(&self, key: &str) -> Entry {
        self.with(key, async |run| Ok(run.journal().take(100).await?)).await.pop().unwrap().1
    }

    /// Of a run that has ended: its values, `x` for a new attempt, and `.` for the end.
    pub(super) async fn progress(&self, key: &str) -> String {
        self.with(key, async |run| {
            let mut updates = run.progress::<u32>(0);
            let mut text = String::new();
            while let Some((_, update)) = updates.next().await? {
                text += &match update {
                    Progress::Value(_, number) => number.to_string(),
                    Progress::Restarted(_) => "x".to_owned(),
                    Progress::Ended(_) => ".".to_owned(),
                };
            }
            Ok(text)
        })
        .await
    }

    /// What the store has of a run, as text.
    pub(super) async fn state(&self, key: &'static str) -> String {
        let run = self
            .nodes
            .on("n1", async move |node| node.store().kind::<()>("workflow:flows").key(key).inspect().await);
        format!("{:?}", run.await.unwrap().unwrap().state)
    }

    /// How many rows its log has taken.
    pub(super) async fn rows(&self) -> u64 {
        self.nodes.on("n1", async |node| node.store().status().unwrap().counts.log_rows).await.unwrap()
    }

    pub(super) async fn queue(&self) -> QueueSummary {
        self.nodes.on("n1", async |node| node.get(WORK).describe().await).await.unwrap().unwrap()
    }

    pub(super) async fn limit(&self, limits: Limits) {
        self.nodes
            .on("n1", async move |node| node.get(WORK).set_limits(limits).await)
            .await
            .unwrap()
            .unwrap();
    }

    pub(super) fn restart(&self, machine: &str) {
        self.world.kill(machine);
        self.world.restart(machine);
    }

    pub(super) async fn deploy(&self, build: &'static str) {
        BUILD.set(build);
        self.restart("n1");
        self.pass(2).await;
    }
}

#[track_caller]
pub(super) fn assert_paused(summary: &Summary, reason: &str) {
    assert!(summary.reason.as_ref().is_some_and(|text| text.contains(reason)), "{summary:?}");
}
