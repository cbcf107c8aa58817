//! The callers of the story. They only record what they see.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use clusterluck::durable::{self, Caller};
use clusterluck::host;
use clusterluck::sim::history::History;
use clusterluck::sim::{self, Random, SECOND, World};
use clusterluck::workflow::{Error, KIND_PREFIX, Run, Sort, Status, Workflows};

use super::account::{ACCOUNT_COUNT, ACCOUNTS, Effect, Post, account};
use super::check::{Ask, Piece, Report, Runs, Seen};
use super::order::{ORDERS, Order, PARCELS, TICK, Tick, fact_of, orders};
use crate::holds::retry_held_runs;

/// What the machines of one simulated run share.
#[derive(Clone)]
pub(super) struct Load {
    world: World,
    history: History<Runs>,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    /// Of all runs that somebody has tried to start.
    keys: Vec<String>,
    is_stormy: bool,
    /// Callers rest while the cluster recovers, which saves most of a seed's work.
    has_ended: bool,
}

impl Load {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), history: world.history(), shared: Arc::default() }
    }

    pub(super) fn is_stormy(&self) -> bool {
        self.shared().is_stormy
    }

    pub(super) fn begin_storm(&self) {
        self.shared().is_stormy = true;
    }

    pub(super) fn end(&self) {
        self.shared().has_ended = true;
    }

    /// One run after the other. Those that it leaves open are in flight during later faults and deploys.
    pub(super) async fn drive(self, caller: Caller) {
        let mut random = self.world.random();
        while self.rest(&mut random).await {
            let key = format!("order{}", self.history.unique());
            self.shared().keys.push(key.clone());
            let (run, mut progress) = (orders(&caller).key(&key), Vec::new());
            host::select! {
                () = self.attend(&caller, &key, &mut random) => {}
                () = self.follow(&run, &mut progress) => {}
            }
            self.history.begin(&key, Ask::Follow).done(Seen::Progress(progress));
        }
    }

    async fn attend(&self, caller: &Caller, key: &str, random: &mut Random) {
        let (run, order) = (orders(caller).key(key), Order::new(random.bits() / 2));
        while self.record(key, Ask::Start, run.start(&order)).await.is_none() {
            if !self.rest(random).await {
                return;
            }
        }
        let mut relayed = Vec::new();
        for _ in 0..random.below(6) {
            if !self.rest(random).await {
                return;
            }
            let id = self.history.unique();
            match random.below(8) {
                0 => drop(self.record(key, Ask::Cancel, run.cancel()).await),
                1..4 => {
                    let post = Post { run: key.to_owned(), effect: Effect::Relay(id), refuses: false };
                    let relay = async { Ok(account(caller, id).call(post).await?) };
                    relayed.extend(self.record(key, Ask::Relay(id), relay).await.map(|_| id));
                }
                _ => drop(self.record(key, Ask::Signal(id), run.signal(TICK, &Tick::Number(id))).await),
            }
        }
        if random.one_in(4) || !self.rest(random).await {
            return;
        }
        self.record(key, Ask::Close, run.signal(TICK, &Tick::Close(relayed))).await;
        let result = async { if random.one_in(2) { run.result().await } else { run.execute(&order).await } };
        match tokio::time::timeout(4 * SECOND, result).await {
            Ok(Err(Error::Store(_))) | Err(_) => {}
            Ok(result) => self.history.begin(key, Ask::Result).done(ending(result)),
        }
    }

    async fn follow(&self, run: &Run<Order, Report>, progress: &mut Vec<Piece>) {
        let mut follower = run.follow(0);
        loop {
            match follower.next().await {
                Ok((_, piece)) => progress.push(piece),
                Err(error) => {
                    let is_expected =
                        matches!(error, durable::Error::Unavailable { .. } | durable::Error::Overloaded);
                    self.world.note(format_args!("a follower gets: {error}"));
                    self.world.always(is_expected, "a follower fails only as unavailable or overloaded");
                    self.world.run_for(SECOND / 4).await;
                }
            }
        }
    }

    /// Closes all runs, waits for their ends, and reads what they have done.
    pub(super) async fn audit(self, caller: Caller) -> sim::Result {
        let (keys, mut random) = (self.shared().keys.clone(), self.world.random());
        let mut before = effects(&caller).await?;
        for key in &keys {
            let run = orders(&caller).key(key);
            if random.one_in(3) {
                self.record(key, Ask::Cancel, run.cancel()).await;
            }
            let (_, relayed) = before.remove(key).unwrap_or_default();
            self.record(key, Ask::Close, run.signal(TICK, &Tick::Close(relayed))).await;
        }
        let deadline = tokio::time::Instant::now() + PATIENCE;
        for key in &keys {
            let run = orders(&caller).key(key);
            let seen = match tokio::time::timeout_at(deadline, Self::result_after_the_deploys(&run, &caller))
                .await
            {
                Ok(result) => ending(result),
                Err(_) => {
                    self.world.always(
                        false,
                        &format!("each run ends, unlike {key}: {}", tell(&run, &caller).await?),
                    );
                    continue;
                }
            };
            self.history.begin(key, Ask::Result).done(seen);
        }
        let children = tokio::time::timeout_at(deadline, await_children(&caller)).await;
        self.world.always(children.is_ok(), "each child ends");
        children??;
        let (mut after, runs) = (effects(&caller).await?, caller.kind::<()>(&[KIND_PREFIX, ORDERS].concat()));
        for key in &keys {
            let progress = runs.rows::<u64, Piece>(key, "progress").take(usize::MAX).await?;
            let progress = progress.into_iter().map(|(_, piece)| piece).collect();
            let (calls, relayed) = after.remove(key).unwrap_or_default();
            let journal = orders(&caller).key(key).journal().take(usize::MAX).await?;
            let mut children = journal.iter().filter(|(_, entry)| entry.sort == Sort::Child);
            let mut failed_child = None;
            if let Some(failure) = children.find_map(|(_, entry)| entry.result.as_ref().err()) {
                let restarts = orders(&caller).key(key).describe().await?.restarts;
                failed_child = Some((format!("{restarts}/pack"), failure.status()));
            }
            let stored = Seen::Stored { calls, relayed, progress, failed_child };
            self.history.begin(key, Ask::Audit).done(stored);
        }
        Ok(())
    }

    /// An operator releases the steps that are held back, and accepts nothing.
    async fn result_after_the_deploys(run: &Run<Order, Report>, caller: &Caller) -> Result<Report, Error> {
        loop {
            if let Ok(result) = tokio::time::timeout(5 * SECOND, run.result()).await {
                return result;
            }
            for kind in [ORDERS, PARCELS] {
                retry_held_runs(caller, kind).await?;
            }
        }
    }

    /// Returns the reply, if the request was accepted.
    async fn record<T>(
        &self,
        key: &str,
        ask: Ask,
        request: impl IntoFuture<Output = Result<T, Error>>,
    ) -> Option<T> {
        let operation = self.history.begin(key, ask);
        match request.await {
            Ok(reply) => {
                operation.done(Seen::Accepted);
                return Some(reply);
            }
            Err(Error::Store(error)) => operation.failed(error.executed(), error),
            Err(Error::NotFound) => operation.done(Seen::NotFound),
            Err(Error::Ended(_)) => operation.done(Seen::Ended),
            Err(error) => self.world.always(false, &format!("no request is rejected with: {error}")),
        }
        None
    }

    /// Returns whether the load goes on.
    async fn rest(&self, random: &mut Random) -> bool {
        let most_ms = if self.is_stormy() { 600 } else { 2_000 };
        self.world.run_for(Duration::from_millis(1 + random.below(most_ms))).await;
        !self.shared().has_ended
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("nothing panics under it")
    }
}

fn ending(result: Result<Report, Error>) -> Seen {
    match result {
        Ok(report) => Seen::Result(report),
        Err(Error::NotFound) => Seen::NotFound,
        Err(error) => Seen::NoResult(error.to_string()),
    }
}

/// Why a run stands still, its operations with their builds, and the state of its children.
async fn tell(run: &Run<Order, Report>, caller: &Caller) -> Result<String, Error> {
    let summary = run.describe().await?;
    let mut text = format!("{:?}; journal:", summary.reason);
    for (_, entry) in run.journal().take(usize::MAX).await? {
        let result =
            entry.result.as_ref().map_or_else(|failure| format!("{:?}", fact_of(failure)), |_| "ok".into());
        text += &format!(" {} {result} by {};", entry.name, entry.build().unwrap_or_default());
    }
    let children = summary.pending.values().filter_map(|pending| pending.child.as_ref()?.split_once('/'));
    for (_, key) in children {
        text +=
            &format!(" child: {:?};", Workflows::<(), u64>::new(caller, PARCELS).key(key).describe().await);
    }
    Ok(text + &format!(" pending: {:?}", summary.pending))
}

/// A child that was cancelled may outlast its parent.
async fn await_children(caller: &Caller) -> sim::Result {
    retry_held_runs(caller, PARCELS).await?;
    let parcels = Workflows::<(), u64>::new(caller, PARCELS);
    for status in [Status::Paused, Status::Retrying, Status::Waiting, Status::Running] {
        for (_, key) in parcels.list(status).take(usize::MAX).await? {
            match parcels.key(key).result().await {
                Ok(_) | Err(Error::Failed(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// The calls and the relayed signals that the accounts list for each run.
async fn effects(caller: &Caller) -> sim::Result<BTreeMap<String, (Vec<String>, Vec<u64>)>> {
    let mut effects = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
    for number in 0..ACCOUNT_COUNT {
        let mut rows = caller.kind::<()>(ACCOUNTS).rows::<u64, _>(&number.to_string(), "effects");
        for (_, (run, effect)) in rows.take(usize::MAX).await? {
            let (calls, relayed) = effects.entry(run).or_default();
            match effect {
                Effect::Call(name) => calls.push(name),
                Effect::Relay(id) => relayed.push(id),
            }
        }
    }
    Ok(effects)
}

/// How long all runs may take to end in a settled cluster. Timers that a wrong clock has set are late by as long as it was wrong, and
/// a run that three crashes in a row have interrupted is held back for a minute.
const PATIENCE: Duration = Duration::from_secs(40 + 60);
