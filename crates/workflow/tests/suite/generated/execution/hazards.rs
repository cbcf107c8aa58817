//! Leaves that are hard to replay: races, orders of completion, changes between builds, and code that is not deterministic.

use std::collections::HashMap;
use std::hash::{BuildHasher, DefaultHasher, Hasher};
use std::sync::Mutex;

use futures_util::future::{BoxFuture, Either, join_all, select};
use futures_util::{FutureExt, StreamExt, stream};
use netkernel::host;
use sim::{Random, SECOND};
use tokio::sync::Semaphore;
use workflow::Failure;
use workflow::names::Signal;

use super::{Execution, Place};
use crate::generated::program::Leaf;
use crate::generated::provider::ms;

/// Like `RandomState`, but it follows the simulation's seed.
pub(super) struct Shuffled(u64);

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

impl Place<'_> {
    pub(super) async fn hazard(&self, leaf: Leaf) -> Result<(), Failure> {
        let Execution { wf, provider, customer, is_new, .. } = *self.execution;
        let name = |suffix: &str| self.name(suffix);
        match leaf {
            Leaf::Race => {
                let late = async {
                    self.act(name("poll"), Vec::new(), 50).await.and(wf.sleep(name("late"), ms(1_500)).await)
                };
                let shipped = wf.receive(Signal::named(name("").leak())).map(|got| got.map(|()| "ship"));
                self.step(race(shipped.boxed(), late.map(|late| late.map(|()| "refund")).boxed()).await?)
                    .await
            }
            Leaf::DroppedChild => {
                match wf.timeout(name("late"), ms(300), self.child(name(""), self.label("?"))).await {
                    Err(failure) if failure.is_timeout() => {
                        self.handle_failures_of(&self.node.uses(&self.path));
                        Ok(())
                    }
                    other => other,
                }
            }
            Leaf::Select => self.step(self.select().await?).await,
            Leaf::Gather | Leaf::Budget | Leaf::Rotate => self.gather(leaf).await,
            Leaf::WideJoin => self.wide_join().await,
            Leaf::ChangedKey => {
                self.call(name(""), self.label("?"), &self.label(&format!(" {is_new}"))).await
            }
            Leaf::Unrecorded => {
                self.step(if host::random().is_multiple_of(2) { "ship" } else { "refund" }).await?;
                wf.sleep(name("rest"), ms(700)).await
            }
            Leaf::Switched => {
                self.step(if provider.with(customer, |account| account.is_switched) {
                    "wallet"
                } else {
                    "card"
                })
                .await
            }
            Leaf::TokioTimeout => {
                tokio::time::timeout(SECOND, wf.receive(Signal::<()>::named(name("never").leak())))
                    .await
                    .ok();
                self.step("").await
            }
            Leaf::Sorted
            | Leaf::MapOfCalls
            | Leaf::MapOfArguments
            | Leaf::MapOfChildren
            | Leaf::MapOfInputs
            | Leaf::MapOfNames => self.hash_map(leaf).await,
            _ => self.edited(leaf).await,
        }
    }

    async fn edited(&self, leaf: Leaf) -> Result<(), Failure> {
        use Leaf::*;
        let Execution { wf, is_new, .. } = *self.execution;
        let name = |suffix: &str| self.name(suffix);
        let optional = || self.act(name(""), vec![self.label("?")], 100);
        let has_patch = matches!(leaf, Patched | PatchedRemoval | PatchedSwap);
        let is_edited = is_new && (!has_patch || wf.patched(&name("")));
        match (leaf, is_edited) {
            (Added, true) | (Removed | PatchedRemoval, false) => optional().await.map(drop),
            (DeclaredAdded, true) => optional().added().await.map(drop),
            (RemovedSleep, false) => wf.sleep(name(""), 2 * SECOND).await,
            (AddedFailure, true) => {
                wf.step(name(""), async |_| Err(Failure::permanent("added"))).added().await
            }
            (AddedVerdict, true) => optional().added().await.and(Err("added".into())),
            (Swapped | PatchedSwap, _) => {
                for suffix in if is_edited { ["b", "a"] } else { ["a", "b"] } {
                    self.act(name(suffix), vec![self.label(suffix)], 100).await?;
                }
                Ok(())
            }
            (Patched | Misnamed, true) => self.step("new").await,
            (Renamed, true) => {
                self.step(wf.renamed(&name("old"), &name("new")).trim_start_matches(char::is_numeric)).await
            }
            (Rescoped, true) => wf.scope("moved", self.step("old")).await,
            (Patched | Misnamed | Renamed | Rescoped, false) => self.step("old").await,
            _ => Ok(()),
        }
    }

    async fn select(&self) -> Result<&'static str, Failure> {
        let wf = self.execution.wf;
        let mut random = Random::new(self.node.seed);
        let mut times = Vec::from_iter((0..self.node.items()).map(|_| 100 + random.below(800)));
        times.push(1_500 + random.below(2_000));
        let sleeps = times
            .into_iter()
            .enumerate()
            .map(|(nth, time)| wf.sleep(format!("{} item {nth}", self.node.id), ms(time)).boxed());
        let mut items = stream::iter(Vec::from_iter(sleeps)).buffered(6).boxed();
        loop {
            let deadline = wf.sleep(format!("{} deadline", self.node.id), ms(1_200));
            match race(deadline.map(Either::Left).boxed(), items.next().map(Either::Right).boxed()).await {
                Either::Left(slept) => return slept.map(|()| "refund"),
                Either::Right(Some(slept)) => slept?,
                Either::Right(None) => return Ok("ship"),
            }
        }
    }

    async fn gather(&self, leaf: Leaf) -> Result<(), Failure> {
        let mut random = Random::new(self.node.seed);
        let limit = &Semaphore::new(2 + usize::try_from(random.below(10)).unwrap());
        let (gate, list) = (&Semaphore::new(0), &tokio::sync::Mutex::new(Vec::new()));
        let mut all = Vec::new();
        for nth in 0..self.node.items() {
            let time_ms = if leaf == Leaf::Budget { 0 } else { random.below(30) };
            let (fetch, locks) =
                (self.act(format!("{} get {nth}", self.node.id), Vec::new(), time_ms), random.below(12));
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
                list.lock().await.push(self.label(&format!(".{nth}")));
            };
            all.push(item.boxed());
        }
        match leaf {
            Leaf::Rotate => drop(tokio::join!(all.remove(0), all.remove(0), all.remove(0))),
            Leaf::Budget => drop(join_all(all).await),
            _ => drop(stream::iter(all).buffer_unordered(4).count().boxed().await),
        }
        let list = list.lock().await.clone();
        self.send_pages(&list, if leaf == Leaf::Budget { list.len() - 5 } else { 2 }).await
    }

    /// Steps that never wait spend tokio's budget together, which they do not in a replay. The order of a `join!` must not show that.
    async fn wide_join(&self) -> Result<(), Failure> {
        let mut random = Random::new(self.node.seed);
        let gate = &Semaphore::new(0);
        let list = &Mutex::new(Vec::new());
        let read = async |_| {
            for _ in 0..10 {
                tokio::task::consume_budget().await;
            }
            Ok(())
        };
        let fetch = |part| self.execution.wf.step(self.name(&format!(" get {part}")), read).repeated();
        let open = async {
            for _ in 0..=random.below(3) {
                join_all((0..16 + random.below(8)).map(fetch)).await;
            }
            gate.add_permits(4);
        };
        let enter = |nth: u64| async move {
            drop(gate.acquire().await);
            list.lock().unwrap().push(self.label(&format!(".{nth}")));
        };
        tokio::join!(open, enter(0), enter(1), enter(2), enter(3));
        let list = list.lock().unwrap().clone();
        self.send_pages(&list, 1).await
    }

    /// The steps have one name and no input, so only the order of the list tells them apart.
    async fn send_pages(&self, list: &[String], page_len: usize) -> Result<(), Failure> {
        for page in list.chunks(page_len) {
            self.rely_on(&self.act(self.name(" send"), page.to_vec(), 0).await?, page);
            self.execution.wf.sleep(self.name(" pace"), ms(500)).await?;
        }
        Ok(())
    }

    async fn hash_map(&self, leaf: Leaf) -> Result<(), Failure> {
        let Execution { wf, is_new, .. } = *self.execution;
        let items = self.node.items();
        let load = async |_| Ok(HashMap::<u64, u64, Shuffled>::from_iter((0..items).map(|item| (item, 1))));
        let mut keys = Vec::from_iter(wf.step(self.name(" load"), load).repeated().await?.into_keys());
        // The new build repairs the loop.
        if leaf == Leaf::Sorted || is_new {
            keys.sort_unstable();
        }
        for key in keys {
            let name =
                if leaf == Leaf::MapOfNames { self.name(&format!(" pay {key}")) } else { self.name("") };
            let label = self.label(&format!(".{key}"));
            let step = self.act(name.clone(), vec![label.clone()], 100);
            match leaf {
                Leaf::MapOfCalls => self.call(name, label.clone(), &label).await?,
                Leaf::MapOfArguments => self.call(name, label, "one").await?,
                Leaf::MapOfChildren => self.child(name, label).await?,
                Leaf::MapOfNames => drop(self.effect(&name, label, step.boxed()).await?),
                _ => drop(self.effect(&name, label, step.input(&key).boxed()).await?),
            }
            wf.sleep(self.name(" pace"), ms(600)).await?;
        }
        Ok(())
    }
}
