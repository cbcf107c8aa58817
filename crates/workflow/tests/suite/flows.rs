//! What the tests of workflows share: one kind, a record of the steps that ran, and a counter to call.

use std::sync::{Arc, Mutex};

use durable::macros::Wire;
use durable::{Durable, DurableAddr, Store};
use genserver::Cx;
use serde::{Deserialize, Serialize};
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Kind, Operation, Run, Status, Summary, Workflow, Workflows};

use super::builds::{App, Build, Site, on_build};

pub(super) type Flow = Kind<u64, String>;
pub(super) type Outcome = Result<String, Failure>;

/// What a workflow function reaches outside itself.
#[derive(Clone)]
pub(super) struct Outside {
    pub(super) flows: Workflows<u64, String>,
    pub(super) counters: Durable<Counter>,
    pub(super) ran: Ran,
}

/// The steps that have run, on any node.
#[derive(Clone, Default)]
pub(super) struct Ran(Arc<Mutex<Vec<String>>>);

impl Ran {
    /// Returns how often it has been noted now.
    pub(super) fn note(&self, text: &str) -> usize {
        let ran = &mut *self.0.lock().unwrap();
        ran.push(text.to_owned());
        ran.iter().filter(|noted| *noted == text).count()
    }

    /// A seed that has failed runs a second time.
    pub(super) fn cleared(&self) -> Self {
        self.0.lock().unwrap().clear();
        self.clone()
    }

    pub(super) fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    pub(super) fn count(&self, text: &str) -> usize {
        self.all().iter().filter(|noted| *noted == text).count()
    }

    /// Notes `+text` now, and `-text` when the result is dropped.
    pub(super) fn during(&self, text: &str) -> impl Drop + use<> {
        struct During(Ran, String);
        impl Drop for During {
            fn drop(&mut self) {
                self.0.note(&self.1);
            }
        }
        self.note(&format!("+{text}"));
        During(self.clone(), format!("-{text}"))
    }

    /// The most notes of [`during`](Self::during) with this prefix that were open at once.
    pub(super) fn most_at_once(&self, prefix: &str) -> i32 {
        let changes = self.all().into_iter().filter(|noted| noted[1..].starts_with(prefix));
        let open = changes.scan(0, |open, noted| {
            *open += i32::from(noted.starts_with('+')) - i32::from(noted.starts_with('-'));
            Some(*open)
        });
        open.max().unwrap_or(0)
    }

    /// A step that returns its name.
    pub(super) fn step<'a>(&'a self, wf: &'a Workflow, name: &'a str) -> Operation<'a, String> {
        wf.step(name, move |_| async move {
            self.note(name);
            Ok(name.to_owned())
        })
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Counter(u64);

#[durable::macros::server]
impl Counter {
    pub(super) async fn add(&mut self, more: u64) -> u64 {
        self.0 += more;
        self.0
    }

    pub(super) async fn take(&mut self, less: u64) -> Result<u64, String> {
        self.0 = self.0.checked_sub(less).ok_or("too little")?;
        Ok(self.0)
    }

    pub(super) async fn add_slowly(&mut self, seconds: u32) {
        tokio::time::sleep(seconds * SECOND).await;
        self.0 += 1;
    }

    pub(super) async fn add_loudly(&mut self, bytes: usize) -> String {
        self.0 += 1;
        "x".repeat(bytes)
    }

    pub(super) async fn notify(&mut self, key: String, name: String, cx: &mut Cx<Self>) {
        let run = cx.resource::<Workflows<u64, String>>().unwrap().key(key);
        run.send_from(cx, Signal::named(name.leak()), &"from a turn".to_owned()).unwrap();
    }

    pub(super) async fn launch(&mut self, key: String, cx: &mut Cx<Self>) {
        let run = cx.resource::<Workflows<u64, String>>().unwrap().key(key);
        run.start_from(cx, &self.0).unwrap();
        run.send_from(cx, Signal::named("go"), &"from a turn".to_owned()).unwrap();
    }
}

/// A program with the kind `flows`.
pub(super) fn declared<F>(
    ran: &Ran,
    function: impl Fn(Workflow, Outside, u64) -> F + Copy + Send + Sync + 'static,
    settings: fn(Flow) -> Flow,
) -> Build
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let ran = ran.clone();
    Arc::new(move |app| {
        Ok(workflow::names::Flow::named("flows")
            .declare(&app.member, settings(kind(app, &ran, function)?))?)
    })
}

/// It also declares the counters.
fn kind<F>(
    store: &App,
    ran: &Ran,
    function: impl Fn(Workflow, Outside, u64) -> F + Send + Sync + 'static,
) -> sim::Result<Flow>
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let counter = durable::Kind::new(|_| Counter::default()).resource(flows(store));
    let outside =
        Outside { flows: flows(store), counters: store.serve("counters", counter)?, ran: ran.clone() };
    Ok(Kind::new(move |wf, input| function(wf, outside.clone(), input)))
}

/// Runs a test on one node.
pub(super) fn on_strict<F, T>(
    function: impl Fn(Workflow, Outside, u64) -> F + Copy + Send + Sync + 'static,
    settings: fn(Flow) -> Flow,
    test: impl Fn(Site, Ran) -> T + Copy + Send + Sync + 'static,
) where
    F: Future<Output = Outcome> + Send + 'static,
    T: Future<Output = sim::Result> + Send + 'static,
{
    on_flows(1, function, settings, test);
}

/// Runs a test with the cluster of `count` nodes.
pub(super) fn on_flows<F, T>(
    count: usize,
    function: impl Fn(Workflow, Outside, u64) -> F + Copy + Send + Sync + 'static,
    settings: fn(Flow) -> Flow,
    test: impl Fn(Site, Ran) -> T + Copy + Send + Sync + 'static,
) where
    F: Future<Output = Outcome> + Send + 'static,
    T: Future<Output = sim::Result> + Send + 'static,
{
    let ran = Ran::default();
    on_build(count, declared(&ran, function, settings), move |site| test(site, ran.cleared()));
}

/// Runs a test on the only node.
pub(super) fn with_flows<F, T>(
    function: impl Fn(Workflow, Outside, u64) -> F + Copy + Send + Sync + 'static,
    settings: fn(Flow) -> Flow,
    test: impl Fn(Store, Ran) -> T + Copy + Send + Sync + 'static,
) where
    F: Future<Output = Outcome> + Send + 'static,
    T: Future<Output = sim::Result> + Send + 'static,
{
    let ran = Ran::default();
    on_build(1, declared(&ran, function, settings), move |site| {
        let ran = ran.cleared();
        async move { site.with(move |store| test(store, ran)).await }
    });
}

pub(super) fn defaults(kind: Flow) -> Flow {
    kind
}

pub(super) fn flows(store: &Store) -> Workflows<u64, String> {
    Workflows::new(store, "flows")
}

pub(super) fn run(store: &Store, key: &str) -> Run<u64, String> {
    flows(store).key(key)
}

pub(super) fn counter(store: &Store, key: &str) -> DurableAddr<Counter> {
    store.kind::<Counter>("counters").key(key)
}

pub(super) async fn listed(store: &Store, status: Status) -> Vec<String> {
    flows(store).list(status).take(1_000).await.unwrap().into_iter().map(|(_, key)| key).collect()
}

pub(super) async fn pass(seconds: u32) {
    tokio::time::sleep(seconds * SECOND).await;
}

/// As in production, where no second copy of the function finds the fault first.
pub(super) fn unchecked(kind: Flow) -> Flow {
    kind.check_replay(false)
}

impl Site {
    pub(super) async fn begin(&self, key: &'static str, input: u64) {
        self.with(async move |store| run(&store, key).start(&input).await).await.unwrap();
    }

    pub(super) async fn signal(&self, key: &'static str, name: &'static str) {
        self.with(async move |store| run(&store, key).signal(name, &()).await).await.unwrap();
    }

    pub(super) async fn cancel(&self, key: &'static str) -> bool {
        self.with(async move |store| run(&store, key).cancel().await).await.unwrap()
    }

    pub(super) async fn accept(&self, key: &'static str) -> bool {
        self.with(async move |store| run(&store, key).accept().await).await.unwrap()
    }

    pub(super) async fn result(&self, key: &'static str) -> Result<String, workflow::Error> {
        self.with(async move |store| run(&store, key).result().await).await
    }

    pub(super) async fn journal(&self, key: &'static str) -> Vec<workflow::Entry> {
        let rows = self.with(async move |store| run(&store, key).journal().take(usize::MAX).await).await;
        rows.unwrap().into_iter().map(|(_, entry)| entry).collect()
    }

    /// The node that leads a run.
    pub(super) async fn leader_of(&self, key: &'static str) -> String {
        let found = self.with(async move |store| store.kind::<()>("workflow:flows").key(key).inspect().await);
        found.await.unwrap().leader.to_string()
    }

    /// The run, some seconds from now.
    pub(super) async fn after(&self, seconds: u32, key: &'static str) -> Summary {
        self.world.run_for(seconds * SECOND).await;
        self.with(async move |store| run(&store, key).describe().await).await.unwrap()
    }
}

#[track_caller]
pub(super) fn assert_paused(summary: &Summary, reason: &str) {
    assert!(summary.reason.as_ref().is_some_and(|text| text.contains(reason)), "{summary:?}");
}

#[track_caller]
pub(super) fn assert_warned(summary: &Summary, text: &str) {
    assert!(summary.warning.as_ref().is_some_and(|warning| warning.text.contains(text)), "{summary:?}");
}
