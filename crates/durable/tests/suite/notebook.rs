//! A durable server that does what its messages say, and clusters that run it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use durable::macros::Wire;
use durable::names::{GetByName, Register, Server};
use durable::{Durable, DurableAddr, DurableCx, Error, Kind, Pending, Schedule, Settings, Status, Store};
use genserver::{Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Routes};
use serde::{Deserialize, Serialize};
use sim::{Nodes, SECOND, World};

use super::node::{self, Builder, Cluster};
use super::one_seed::in_a_world;

#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Notebook {
    pub(super) lines: Vec<String>,
    #[serde(skip)]
    kept: Option<ReplyTo<Vec<String>>>,
}

/// Steps of one turn. A call's reply is the lines after them.
#[derive(Clone, Serialize, Deserialize, Wire)]
#[wire(reply = Vec<String>)]
pub(super) struct Do(pub(super) Vec<Step>);

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Step {
    Write(String),
    Remind(String, Duration, Do),
    Repeat(String, Schedule, Do),
    Cancel(String),
    Send(String, Do),
    SetRegister(String, u64),
    Publish(String),
    CastAfter(Duration, Do),
    Sleep(Duration),
    WriteResource,
    /// Writes the trace of the turn, if it has one.
    WriteTrace,
    /// Fails while the first line is this.
    FailWhile(String),
    Clear,
    KeepReply,
    AnswerKept,
    /// Calls a key, and writes its error if it fails.
    Call(String, Do),
    /// Notes the text in the [`Marks`], whether or not the turn commits.
    Mark(String),
    /// Ends the process, as a stack overflow would, unless the program is [fixed](Marks::fix).
    Abort,
    /// Fails, unless the program is fixed.
    Bug,
    Hang,
    Stop,
    Panic,
    RemindAfterLoss(Do),
}

pub(super) fn write(line: &str) -> Do {
    Do(vec![Step::Write(line.to_owned())])
}

impl GenServer for Notebook {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Do>().cast::<Do>();
    }
}

impl Notebook {
    async fn run(
        &mut self,
        Do(steps): Do,
        reply: &mut Option<ReplyTo<Vec<String>>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        let mut outcome = Outcome::Continue;
        for step in steps {
            match step {
                Step::Write(line) => self.lines.push(line),
                Step::Remind(name, delay, then) => cx.remind(&name, delay, then),
                Step::Repeat(name, schedule, then) => cx.remind_on(&name, &schedule, then),
                Step::RemindAfterLoss(then) => cx.remind_after_loss("lost", then),
                Step::Cancel(name) => cx.cancel_reminder(&name),
                Step::Send(key, then) => {
                    let to = cx.get(NOTES).key(key);
                    cx.send(&to, then);
                }
                Step::SetRegister(key, value) => cx.set_register("numbers", &key, &value),
                Step::Publish(line) => cx.publish("readers", line),
                Step::CastAfter(delay, then) => drop(cx.cast_after(delay, then)),
                Step::Sleep(duration) => tokio::time::sleep(duration).await,
                Step::WriteResource => self.lines.extend(cx.resource::<String>().cloned()),
                Step::WriteTrace => {
                    let trace = genserver::trace::capture();
                    self.lines.extend(trace.context().map(|context| format!("{context} {}", trace.state())));
                }
                Step::FailWhile(line) if self.lines.first() == Some(&line) => outcome = Outcome::fail(line),
                Step::FailWhile(_) => {}
                Step::Clear => self.lines.clear(),
                Step::KeepReply => self.kept = reply.take(),
                Step::AnswerKept => drop(self.kept.take().map(|kept| kept.send(self.lines.clone()))),
                Step::Call(key, then) => {
                    let to = cx.get(NOTES).key(key);
                    self.lines.extend(to.call(then).await.err().map(|error| format!("{error:?}")));
                }
                Step::Mark(text) => cx.resource::<Marks>().unwrap().note(&text),
                Step::Abort | Step::Bug if cx.resource::<Marks>().unwrap().count(FIXED) > 0 => {}
                Step::Abort => {
                    cx.resource::<Marks>().unwrap().note(ABORTED);
                    World::current().unwrap().kill(cx.resource::<String>().unwrap());
                    std::future::pending::<()>().await;
                }
                Step::Bug => outcome = Outcome::fail("a bug"),
                Step::Hang => std::future::pending().await,
                Step::Stop => outcome = Outcome::Stop,
                // Past the panic hook, which would fail the simulation.
                Step::Panic => std::panic::resume_unwind(Box::new("on purpose")),
            }
        }
        outcome
    }
}

impl HandleCall<Do> for Notebook {
    async fn call(&mut self, steps: Do, reply: ReplyTo<Vec<String>>, cx: &mut Cx<Self>) -> Outcome {
        let mut reply = Some(reply);
        let outcome = self.run(steps, &mut reply, cx).await;
        reply.map(|reply| reply.send(self.lines.clone()));
        outcome
    }
}

impl HandleCast<Do> for Notebook {
    async fn cast(&mut self, steps: Do, cx: &mut Cx<Self>) -> Outcome {
        self.run(steps, &mut None, cx).await
    }
}

pub(super) const KIND: &str = "notes";
const NOTES: Server<Notebook> = Server::named(KIND);
pub(super) const ABORTED: &str = "aborted";
const FIXED: &str = "fixed";

/// What handlers have done outside the store. It survives their processes.
#[derive(Clone, Default)]
pub(super) struct Marks(Arc<Mutex<Vec<String>>>);

impl Marks {
    fn note(&self, text: &str) {
        self.0.lock().unwrap().push(text.to_owned());
    }

    pub(super) fn count(&self, text: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|mark| *mark == text).count()
    }

    /// Stands for the deploy of a fixed program.
    pub(super) fn fix(&self) {
        self.note(FIXED);
    }
}

pub(super) struct App {
    pub(super) cluster: Cluster,
    pub(super) store: Store,
    pub(super) notes: Durable<Notebook>,
}

impl App {
    pub(super) async fn start(
        builder: Builder,
        kind: impl FnOnce(Kind<Notebook>) -> Kind<Notebook>,
    ) -> sim::Result<Self> {
        Self::start_with(builder, |settings| settings, kind).await
    }

    pub(super) async fn start_with(
        builder: Builder,
        settings: impl FnOnce(Settings) -> Settings,
        kind: impl FnOnce(Kind<Notebook>) -> Kind<Notebook>,
    ) -> sim::Result<Self> {
        let (cluster, store) = node::open(builder, settings(Settings::default().shards(4))).await?;
        let kind = kind(Kind::new(|_| Notebook::default()).resource(store.system().node().to_string()));
        Register::<u64>::named("numbers").declare(Self::service(&cluster));
        Server::named(KIND).declare(Self::service(&cluster), kind)?;
        Ok(Self { notes: store.kind(KIND), cluster, store })
    }

    pub(super) fn key(&self, key: &str) -> DurableAddr<Notebook> {
        self.notes.key(key)
    }
}

/// Nodes whose store takes calls.
pub(super) type Site = crate::simulated::Site<App>;

impl Site {
    pub(super) async fn of(world: &World, nodes: Nodes<App>) -> sim::Result<Self> {
        let site = Self::new(world, nodes);
        site.on("n1", |app| async move { app.store.ready(30 * SECOND).await }).await??;
        // Leadership has then moved to where it stays.
        world.run_for(2 * SECOND).await;
        Ok(site)
    }

    pub(super) async fn call(
        &self,
        node: &str,
        key: &str,
        steps: impl Into<Vec<Step>>,
    ) -> Result<Vec<String>, Error> {
        let (key, steps) = (key.to_owned(), Do(steps.into()));
        self.on(node, |app| async move { app.key(&key).call(steps).await }).await.unwrap()
    }

    pub(super) async fn lines(&self, node: &str, key: &str) -> Vec<String> {
        self.call(node, key, []).await.unwrap()
    }

    pub(super) async fn cast(&self, node: &str, key: &str, steps: impl Into<Vec<Step>>) -> Result<(), Error> {
        let (key, steps) = (key.to_owned(), Do(steps.into()));
        self.on(node, |app| async move { app.key(&key).cast(steps).await }).await.unwrap()
    }

    pub(super) async fn pending(&self, node: &str, key: &str) -> Vec<Pending> {
        let key = key.to_owned();
        self.on(node, |app| async move { app.key(&key).inspect().await }).await.unwrap().unwrap().pending
    }

    /// The leader of a key, and another running member if there is one.
    pub(super) async fn leader(&self, node: &str, key: &str) -> (String, String) {
        let key = key.to_owned();
        let leader = self
            .on(node, |app| async move { app.key(&key).inspect().await })
            .await
            .unwrap()
            .unwrap()
            .leader
            .to_string();
        let other =
            self.world.members().into_iter().find(|member| *member != leader).unwrap_or(leader.clone());
        (leader, other)
    }

    pub(super) async fn status(&self, node: &str) -> Status {
        self.on(node, |app| async move { app.store.status() }).await.unwrap().unwrap()
    }
}

pub(super) fn on_nodes<F>(count: usize, test: impl Fn(Site) -> F + Copy + Send + Sync + 'static)
where
    F: Future<Output = sim::Result> + Send + 'static,
{
    in_a_world(move |world| async move {
        let nodes = world.start(count, |builder| App::start(builder, |kind| kind)).await?;
        test(Site::of(&world, nodes).await?).await
    });
}

/// Like [`on_nodes`], with settings for the kind and with [`Marks`].
pub(super) fn with_kind<F>(
    count: usize,
    kind: fn(Kind<Notebook>) -> Kind<Notebook>,
    test: impl Fn(Site, Marks) -> F + Copy + Send + Sync + 'static,
) where
    F: Future<Output = sim::Result> + Send + 'static,
{
    in_a_world(move |world| async move {
        let marks = Marks::default();
        let shared = marks.clone();
        let service = move |builder| {
            let marks = shared.clone();
            App::start(builder, move |plain| kind(plain).resource(marks))
        };
        test(Site::of(&world, world.start(count, service).await?).await?, marks).await
    });
}
