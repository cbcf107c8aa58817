//! The workflow that interprets a program. All of it is one saga, which undoes its steps, calls and children.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, DefaultHasher, Hasher};
use std::sync::Mutex;
use std::time::Duration;

use durable::macros::Wire;
use durable::names::Server;
use futures_util::future::{BoxFuture, Either, join_all, select};
use futures_util::{FutureExt, StreamExt, stream};
use netkernel::host;
use serde::{Deserialize, Serialize};
use sim::{Random, SECOND};
use tokio::sync::Semaphore;
use workflow::names::Flow;
use workflow::{Failure, Operation, Saga, Workflow};

use super::program::{Group, Leaf, Node, Shape};

pub(super) const LEDGERS: Server<Ledger> = Server::named("ledgers");
pub(super) const JOBS: Flow<Job, String> = Flow::named("jobs");

/// An outside service. It has the labels of each run's effects in order, and ignores a repeated idempotency key.
#[derive(Default)]
pub(super) struct Provider(Mutex<(HashSet<String>, Effects)>);

type Effects = Vec<(u64, String)>;

#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Ledger(Vec<String>);

#[durable::macros::server]
impl Ledger {
    async fn post(&mut self, label: String) -> String {
        self.0.push(label.clone());
        label
    }

    pub(super) async fn labels(&self) -> Vec<String> {
        self.0.clone()
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    run: u64,
    label: String,
    tags: HashSet<u8, Shuffled>,
    /// The new build adds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    added: Option<u8>,
}

/// Like `RandomState`, but it follows the simulation's seed.
struct Shuffled(u64);

pub(super) struct Execution<'a> {
    pub(super) wf: &'a Workflow,
    pub(super) run: u64,
    pub(super) is_new: bool,
}

type Done<'a> = BoxFuture<'a, Result<(), Failure>>;

impl Provider {
    fn act(&self, run: u64, idempotency_key: &str, labels: &[String]) {
        let (keys, effects) = &mut *self.0.lock().unwrap();
        if keys.insert(idempotency_key.to_owned()) {
            effects.extend(labels.iter().map(|label| (run, label.clone())));
        }
    }

    pub(super) fn effects(&self, run: u64) -> Vec<String> {
        let effects = &self.0.lock().unwrap().1;
        effects.iter().filter(|(of, _)| *of == run).map(|(_, label)| label.clone()).collect()
    }
}

impl Default for Shuffled {
    fn default() -> Self {
        Self(host::random())
    }
}

impl BuildHasher for Shuffled {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

/// A child. It has its effect even if it is cancelled, and late.
pub(super) async fn job(wf: Workflow, Job { run, label, .. }: Job) -> Result<String, Failure> {
    wf.uncancellable(wf.sleep("prepare", ms(700))).await?;
    Execution { wf: &wf, run, is_new: false }.act("work".to_owned(), vec![label], 0).uncancellable().await
}

/// A `select!`, which polls its branches in a random order.
async fn race<T>(mut one: BoxFuture<'_, T>, mut other: BoxFuture<'_, T>) -> T {
    std::future::poll_fn(|context| {
        let mut both = if host::random().is_multiple_of(2) {
            select(&mut one, &mut other)
        } else {
            select(&mut other, &mut one)
        };
        both.poll_unpin(context).map(|(Either::Left((won, _)) | Either::Right((won, _)))| won)
    })
    .await
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl<'a> Execution<'a> {
    /// A step that returns its labels.
    fn act(&self, name: String, labels: Vec<String>, time_ms: u64) -> Operation<'a, String> {
        let (provider, run) = (self.wf.resource::<std::sync::Arc<Provider>>(), self.run);
        self.wf.step(name, move |step| {
            provider.act(run, step.idempotency_key(), &labels);
            let reply = labels.concat();
            async move {
                if time_ms > 0 {
                    tokio::time::sleep(ms(time_ms)).await;
                }
                Ok(reply)
            }
        })
    }

    /// The function must not act on the result of another operation.
    fn got(&self, reply: &str, label: &str) -> Result<(), Failure> {
        if reply == label {
            Ok(())
        } else {
            Err(format!("run {} is misled: it got {reply} for {label}", self.run).into())
        }
    }

    fn undo(&self, saga: &Saga<'a>, name: &str, label: &str) {
        saga.undo(
            self.act(format!("undo {name}"), vec![format!("undo {label}")], 0).map(|undone| undone.map(drop)),
        );
    }

    async fn step(
        &self,
        saga: &Saga<'a>,
        name: String,
        label: String,
        input: Option<u64>,
    ) -> Result<(), Failure> {
        self.undo(saga, &name, &label);
        let step = self.act(name, vec![label.clone()], 100);
        self.got(&if let Some(input) = input { step.input(&input) } else { step }.await?, &label)
    }

    async fn call(&self, saga: &Saga<'a>, name: String, label: String, account: &str) -> Result<(), Failure> {
        let ledger = self.wf.get(LEDGERS).key(format!("{}:{account}", self.run));
        let reply = self.wf.call(&name, ledger.post(label.clone())).await?;
        saga.undo(
            self.wf
                .call(format!("undo {name}"), ledger.post(format!("undo {label}")))
                .map(|undone| undone.map(drop)),
        );
        self.got(&reply, &label)
    }

    async fn child(&self, saga: &Saga<'a>, name: String, label: String) -> Result<(), Failure> {
        self.undo(saga, &name, &label);
        let job = Job { run: self.run, label, tags: (0..4).collect(), added: self.is_new.then_some(1) };
        self.got(&self.wf.child(name, &self.wf.get(JOBS), &job).await?, &job.label)
    }

    pub(super) fn execute<'b>(&'b self, saga: &'b Saga<'a>, node: &'b Node, path: String) -> Done<'b> {
        match &node.shape {
            Shape::Leaf(leaf) => {
                async move { self.leaf(saga, node, *leaf, &format!("{path}/{}", node.id)).await }.boxed()
            }
            Shape::Group(group, parts) => self.group(saga, node, (*group, parts), path).boxed(),
        }
    }

    async fn group(
        &self,
        saga: &Saga<'a>,
        node: &Node,
        (group, nodes): (Group, &[Node]),
        path: String,
    ) -> Result<(), Failure> {
        let mut parts = Vec::from_iter(nodes.iter().map(|part| self.execute(saga, part, path.clone())));
        if group == Group::Twice {
            parts = Vec::from_iter((0..2).map(|nth| self.execute(saga, &nodes[0], format!("{path}/{nth}"))));
        }
        match group {
            Group::Sequence | Group::Twice => {
                for part in parts {
                    part.await?;
                }
                Ok(())
            }
            Group::TryJoin => tokio::try_join!(parts.remove(0), parts.remove(0)).map(drop),
            Group::JoinAll => join_all(parts).await.into_iter().collect(),
            Group::Unordered => {
                stream::FuturesUnordered::from_iter(parts).collect::<Vec<_>>().await.into_iter().collect()
            }
            Group::Scope => self.wf.scope(node.id, parts.remove(0)).await,
            Group::Semaphore => {
                let (limit, mut all) =
                    (&Semaphore::new(1 + usize::from(node.seed.is_multiple_of(2))), Vec::new());
                for part in parts {
                    all.push(async move { limit.acquire().then(|permit| part.inspect(move |_| drop(permit))).await }.boxed());
                }
                join_all(all).await.into_iter().collect()
            }
        }
    }

    async fn leaf(&self, saga: &Saga<'a>, node: &Node, leaf: Leaf, label: &str) -> Result<(), Failure> {
        let (wf, mut random) = (self.wf, Random::new(node.seed));
        let name = |text: &str| format!("{}{text}", node.id);
        let step = |text: &str| self.step(saga, name(text), label.to_owned(), None);
        let optional = || self.act(name(""), vec![format!("{label}?")], 100);
        match leaf {
            Leaf::Step => step("").await,
            Leaf::Flaky => {
                wf.step(name(""), async |step| if step.attempt() < 2 { Err("again".into()) } else { Ok(()) })
                    .await
            }
            Leaf::Call => self.call(saga, name(""), label.to_owned(), label).await,
            Leaf::Child => self.child(saga, name(""), label.to_owned()).await,
            Leaf::Sleep => wf.sleep(name(""), ms(300 + random.below(2_200))).await,
            Leaf::Signal => wf.signal(name("")).await,
            Leaf::Race => {
                let late = async {
                    self.act(name("poll"), Vec::new(), 50).await.and(wf.sleep(name("late"), ms(1_500)).await)
                };
                let shipped = wf.signal(name("")).map(|got| got.map(|()| "ship"));
                step(race(shipped.boxed(), late.map(|late| late.map(|()| "refund")).boxed()).await?).await
            }
            Leaf::DroppedChild => {
                match wf.timeout(name("late"), ms(300), self.child(saga, name(""), format!("{label}?"))).await
                {
                    Err(failure) if failure.is_timeout() => Ok(()),
                    other => other,
                }
            }
            Leaf::Select => step(self.select(node).await?).await,
            Leaf::Gather | Leaf::Budget | Leaf::Rotate => self.gather(node, leaf, label).await,
            Leaf::Added | Leaf::Removed if self.is_new == (leaf == Leaf::Added) => optional().await.map(drop),
            Leaf::RemovedSleep if !self.is_new => wf.sleep(name(""), 2 * SECOND).await,
            Leaf::AddedFailure if self.is_new => {
                wf.step(name(""), async |_| Err(Failure::permanent("added"))).await
            }
            Leaf::AddedVerdict if self.is_new => optional().await.and(Err("added".into())),
            Leaf::Added | Leaf::Removed | Leaf::RemovedSleep | Leaf::AddedFailure | Leaf::AddedVerdict => {
                Ok(())
            }
            Leaf::Swapped => {
                for text in if self.is_new { ["y", "x"] } else { ["x", "y"] } {
                    self.act(name(text), vec![format!("{label}{text}")], 100).await?;
                }
                Ok(())
            }
            Leaf::Patched => step(if self.is_new && wf.patched(&name("")) { "new" } else { "old" }).await,
            Leaf::Renamed if self.is_new => {
                self.step(saga, wf.renamed(&name("old"), &name("new")).to_owned(), label.to_owned(), None)
                    .await
            }
            Leaf::Renamed => step("old").await,
            Leaf::ChangedKey => {
                self.call(saga, name(""), format!("{label}?"), &format!("{label} {}", self.is_new)).await
            }
            Leaf::Unrecorded => {
                step(if host::random().is_multiple_of(2) { "ship" } else { "refund" }).await?;
                wf.sleep(name("rest"), ms(700)).await
            }
            Leaf::TokioTimeout => {
                tokio::time::timeout(SECOND, wf.signal::<()>(name("never"))).await.ok();
                step("").await
            }
            _ => self.hash_map(saga, node, leaf, label).await,
        }
    }

    async fn select(&self, node: &Node) -> Result<&'static str, Failure> {
        let (wf, mut random) = (self.wf, Random::new(node.seed));
        let mut times = Vec::from_iter((0..node.items()).map(|_| 100 + random.below(800)));
        times.push(1_500 + random.below(2_000));
        let sleeps = times
            .into_iter()
            .enumerate()
            .map(|(nth, time)| wf.sleep(format!("{} item {nth}", node.id), ms(time)).boxed());
        let mut items = stream::iter(Vec::from_iter(sleeps)).buffered(6).boxed();
        loop {
            let deadline = wf.sleep(format!("{} deadline", node.id), ms(1_200));
            match race(deadline.map(Either::Left).boxed(), items.next().map(Either::Right).boxed()).await {
                Either::Left(slept) => return slept.map(|()| "refund"),
                Either::Right(Some(slept)) => slept?,
                Either::Right(None) => return Ok("ship"),
            }
        }
    }

    async fn gather(&self, node: &Node, leaf: Leaf, label: &str) -> Result<(), Failure> {
        let mut random = Random::new(node.seed);
        let limit = &Semaphore::new(2 + usize::try_from(random.below(10)).unwrap());
        let (gate, list) = (&Semaphore::new(0), &tokio::sync::Mutex::new(Vec::new()));
        let mut all = Vec::new();
        for nth in 0..node.items() {
            let time_ms = if leaf == Leaf::Budget { 0 } else { random.below(30) };
            let (fetch, locks) =
                (self.act(format!("{} get {nth}", node.id), Vec::new(), time_ms), random.below(12));
            let item = async move {
                if leaf == Leaf::Rotate && nth > 0 {
                    drop(gate.acquire().await);
                } else {
                    let _permit = limit.acquire().await;
                    fetch.await.ok();
                    gate.add_permits(2);
                }
                for _ in 0..locks {
                    drop(list.lock().await);
                }
                list.lock().await.push(format!("{label}.{nth}"));
            };
            all.push(item.boxed());
        }
        match leaf {
            Leaf::Rotate => drop(tokio::join!(all.remove(0), all.remove(0), all.remove(0))),
            Leaf::Budget => drop(join_all(all).await),
            _ => drop(stream::iter(all).buffer_unordered(4).count().boxed().await),
        }
        let list = list.lock().await.clone();
        for page in list.chunks(if leaf == Leaf::Budget { list.len() - 5 } else { 2 }) {
            let labels = Vec::from_iter(page.iter().map(|label| format!("{label} sent")));
            self.got(&self.act(format!("{} send", node.id), labels.clone(), 0).await?, &labels.concat())?;
            self.wf.sleep(format!("{} pace", node.id), ms(500)).await?;
        }
        Ok(())
    }

    async fn hash_map(&self, saga: &Saga<'a>, node: &Node, leaf: Leaf, label: &str) -> Result<(), Failure> {
        let (name, items) = (node.id.to_string(), node.items());
        let load = async |_| Ok(HashMap::<u64, u64, Shuffled>::from_iter((0..items).map(|item| (item, 1))));
        let mut keys = Vec::from_iter(self.wf.step(format!("{name} load"), load).await?.into_keys());
        // The new build repairs the loop.
        if leaf == Leaf::Sorted || self.is_new {
            keys.sort_unstable();
        }
        for key in keys {
            let (name, label) = (name.clone(), format!("{label}.{key}"));
            match leaf {
                Leaf::MapOfCalls => self.call(saga, name, label.clone(), &label).await?,
                Leaf::MapOfArguments => self.call(saga, name, label, "one").await?,
                Leaf::MapOfChildren => self.child(saga, name, label).await?,
                Leaf::MapOfNames => self.step(saga, format!("{name} pay {key}"), label, None).await?,
                _ => self.step(saga, name, label, Some(key)).await?,
            }
            self.wf.sleep(format!("{} pace", node.id), ms(600)).await?;
        }
        Ok(())
    }
}
