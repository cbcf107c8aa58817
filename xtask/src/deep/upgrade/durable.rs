//! A rolling upgrade of the durable store under load, with rollbacks. If the release has an older store, its version must rise.
//!
//! Only the two `clusterluck` binaries take part. Their nodes run the demo's accounts and its workflow, their command lines make the
//! deposits, and an operator [repairs](super::repairs) some runs. An earlier release than the latest is behind the fence, and gets no rollback.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use testkit::{Fleet, PATIENCE, until};

use super::deposits::{self, Deposits};
use super::nodes::IDS;
use super::orders::Orders;
use super::repairs::{Batch, Operator};
use crate::released::LATEST;
use crate::stopwatch::Stopwatch;

/// One upgrade from a version of the store. Returns the numbers of acknowledged deposits and of workflow runs.
pub(super) fn upgrade(released: &Path, version: u64, new: &Path, folder: &Path) -> Result<(u64, u64)> {
    let [ash, birch, cedar] = IDS;
    let mut fleet = Fleet::new(folder, released, &[ash, birch, cedar, LATE])?;
    for id in IDS {
        fleet.start(released, id, STORE)?;
    }
    let deposits = Deposits::start(&fleet, [released, new], &IDS);
    let mut store = Store {
        fleet,
        deposits,
        orders: None,
        waiting: Vec::new(),
        finished: Vec::new(),
        released,
        new,
        version,
        stopwatch: Stopwatch::start(),
    };
    store.settle(ash, "three released nodes serve deposits")?;
    store.orders = Some(Orders::new(&store.fleet, released, ash)?);
    store.settle(ash, "they have begun runs")?;
    let operator = Operator { fleet: &store.fleet, program: released, via: ash };
    store.waiting = (0..BATCHES).map(|number| Batch::begin(number, &operator)).collect::<Result<_>>()?;
    store.settle(ash, "they have cancelled, resumed and rewound runs")?;

    let late = match version {
        _ if Some(version) < LATEST.store_version => pass_the_fence(&mut store).map(|()| None)?,
        VERSION => mix_builds(&mut store).map(|()| None)?,
        _ => Some(raise_version(&mut store)?),
    };
    let Store { fleet, deposits, orders, finished, .. } = store;
    let runs = orders.map_or(Ok(0), |orders| orders.audit(&fleet, new, ash, &finished))?;
    let mut receipts = deposits.stop()?;
    if let Some(late) = late {
        receipts.extend(late.stop()?);
    }
    let audited = deposits::audit(receipts, |key| {
        until(PATIENCE, || fleet.ask(new, ash, &["call", "accounts", "balance", "--key", key]))
    })?;
    println!(
        "{audited} deposits were acknowledged, and each was applied once; {runs} runs have paid once, and once for each rewind"
    );
    Ok((audited, runs))
}

/// Both builds have the same version of the store. So shards split beside the release, and every node can be rolled back.
fn mix_builds(store: &mut Store<'_>) -> Result<()> {
    let [ash, birch, cedar] = IDS;
    store.replace(ash, Stop::Graceful, Run::New)?;
    store.replace(birch, Stop::Kill, Run::New)?;
    store.splits(ash)?;
    store.finish_batch(ash, Run::New)?;
    store.replace(cedar, Stop::Graceful, Run::New)?;
    store.finish_batch(ash, Run::New)?;
    store.replace(ash, Stop::Kill, Run::Released)?;
    store.replace(birch, Stop::Graceful, Run::Released)?;
    store.replace(cedar, Stop::Kill, Run::Released)?;
    store.finish_batch(ash, Run::Released)
}

/// The old nodes serve while they are a quorum, and then the new ones do. One of each serves nothing.
fn pass_the_fence(store: &mut Store<'_>) -> Result<()> {
    let [ash, birch, cedar] = IDS;
    store.stop(ash, Stop::Graceful)?;
    store.start(ash, Run::New)?;
    store.deposits.progress().context("on two old nodes")?;
    store.fleet.kill(birch);
    // The replies that were on their way.
    std::thread::sleep(STALL);
    let before = store.deposits.count();
    std::thread::sleep(STALL);
    ensure!(store.deposits.count() == before, "an old and a new node have formed a quorum");
    store.start(birch, Run::New)?;
    store.deposits.progress().context("on two new nodes")?;
    store.replace(cedar, Stop::Kill, Run::New)?;
    has_version(&store.status(cedar)?, VERSION)?;
    (0..BATCHES).try_for_each(|_| store.finish_batch(ash, Run::New))?;
    store.release_refuses(cedar, Stop::Graceful)
}

/// Returns the deposits through a released node that joins last.
fn raise_version(store: &mut Store<'_>) -> Result<Deposits> {
    let [ash, birch, cedar] = IDS;
    store.replace(ash, Stop::Graceful, Run::New)?;
    store.finish_batch(ash, Run::New)?;
    store.replace(birch, Stop::Graceful, Run::New)?;
    store.keeps_its_version(ash, "cedar runs the release")?;
    store.split(ash, 0).context("splitting beside the release")?;
    store.settle(ash, "a shard has split beside cedar")?;
    store.replace(birch, Stop::Kill, Run::Released)?;
    store.replace(birch, Stop::Graceful, Run::Holding)?;
    store.replace(cedar, Stop::Graceful, Run::New)?;
    store.keeps_its_version(ash, "birch holds it")?;
    store.replace(ash, Stop::Kill, Run::Released)?;
    store.replace(cedar, Stop::Graceful, Run::Released)?;
    store.replace(birch, Stop::Graceful, Run::Released)?;
    store.finish_batch(ash, Run::Released)?;
    store.replace(ash, Stop::Graceful, Run::New)?;
    store.replace(cedar, Stop::Kill, Run::New)?;
    store.replace(birch, Stop::Graceful, Run::New)?;
    until(RISES_WITHIN, || has_version(&store.status(ash)?, VERSION)).context("the version has not risen")?;
    store.settle(ash, &format!("the version has risen to {VERSION}"))?;
    until(PATIENCE, || store.transact(ash, 0)).context("a transaction fails at the new version")?;
    store.finish_batch(ash, Run::New)?;

    store.release_refuses(ash, Stop::Graceful)?;
    store.release_refuses(cedar, Stop::Kill)?;
    store.splits(ash)?;
    store.release_joins()
}

#[derive(Debug, Clone, Copy)]
enum Stop {
    Graceful,
    Kill,
}

#[derive(Debug, Clone, Copy)]
enum Run {
    Released,
    New,
    /// The new build with `--hold-store-version`.
    Holding,
}

struct Store<'a> {
    fleet: Fleet,
    deposits: Deposits,
    orders: Option<Orders>,
    waiting: Vec<Batch>,
    finished: Vec<Batch>,
    released: &'a Path,
    new: &'a Path,
    /// The release's.
    version: u64,
    stopwatch: Stopwatch,
}

impl Store<'_> {
    fn replace(&mut self, id: &str, stop: Stop, run: Run) -> Result<()> {
        self.stop(id, stop)?;
        self.start(id, run).with_context(|| format!("restarting `{id}` as {run:?}"))?;
        self.settle(id, &format!("{id}: {stop:?}, then {run:?}"))
    }

    /// The two others serve deposits meanwhile, so the node falls behind.
    fn stop(&mut self, id: &str, stop: Stop) -> Result<()> {
        match stop {
            Stop::Graceful => self.fleet.stop(id)?,
            Stop::Kill => self.fleet.kill(id),
        }
        self.deposits.progress().with_context(|| format!("while `{id}` was away"))
    }

    fn start(&mut self, id: &str, run: Run) -> Result<()> {
        match run {
            Run::Released => self.fleet.start(self.released, id, STORE),
            Run::New => self.fleet.start(self.new, id, STORE),
            Run::Holding => self.fleet.start(self.new, id, &[STORE, &["--hold-store-version"]].concat()),
        }
    }

    /// Waits until the node is ready, all three replicas of each shard are current, and deposits succeed.
    fn settle(&mut self, id: &str, step: &str) -> Result<()> {
        let settled = until(PATIENCE, || {
            self.fleet.ask(self.new, id, &["ping", "--ready"])?;
            is_replicated(&self.status(id)?)
        });
        let acknowledged = settled.and_then(|()| self.deposits.progress()).map(|()| self.deposits.count());
        let acknowledged = acknowledged.with_context(|| step.to_owned())?;
        if let Some(orders) = &mut self.orders {
            orders
                .advance(&self.fleet, self.new, id)
                .with_context(|| format!("starting runs after: {step}"))?;
        }
        println!("{:>4} s, {acknowledged:>6} deposits: {step}", self.stopwatch.passed().as_secs());
        Ok(())
    }

    /// Lets one batch of the release's runs finish, if it has any. `via` runs that build.
    fn finish_batch(&mut self, via: &str, run: Run) -> Result<()> {
        let Some(mut batch) = self.waiting.pop() else { return Ok(()) };
        let is_new = !matches!(run, Run::Released);
        let operator =
            Operator { fleet: &self.fleet, program: if is_new { self.new } else { self.released }, via };
        batch.finish(&operator).context("finishing runs that the release has begun or resumed")?;
        if is_new {
            batch.rewind(&operator).context("rewinding runs of the release")?;
        }
        self.finished.push(batch);
        self.settle(via, "runs that the release has begun or resumed have finished rightly")
    }

    fn keeps_its_version(&mut self, via: &str, because: &str) -> Result<()> {
        self.observe(via, |status| has_version(status, self.version))
            .with_context(|| format!("the version must stay while {because}"))?;
        self.settle(via, &format!("the version stays {} while {because}", self.version))
    }

    /// All shards split, so half of the keys move.
    fn splits(&mut self, via: &str) -> Result<()> {
        let founded = items(&self.status(via)?["shards"])?.len();
        for shard in 0..founded {
            self.split(via, shard).with_context(|| format!("splitting shard {shard}"))?;
        }
        self.settle(via, &format!("{founded} shards have split"))
    }

    fn split(&self, via: &str, shard: usize) -> Result<Value> {
        self.fleet.ask(self.new, via, &["durable", "split", &shard.to_string(), "--yes"])
    }

    fn transact(&self, via: &str, number: u32) -> Result<Value> {
        let deposit =
            |key| json!({"call": "accounts", "key": key, "message": "deposit", "value": {"cents": 1}});
        let calls = json!([deposit("first".to_owned()), deposit(format!("last{number}"))]);
        self.fleet.ask(self.new, via, &["durable", "atomically", &calls.to_string()])
    }

    /// The release does not open the upgraded store of this node, and damages nothing.
    ///
    /// It opens both databases before it reads the format, so redb rewrites their headers. But the new build verifies every page,
    /// and would set damaged files aside.
    fn release_refuses(&mut self, id: &str, stop: Stop) -> Result<()> {
        self.stop(id, stop)?;
        let folder = self.fleet.data_dir(id).join("durable");
        let before = files(&folder)?;
        let started = self.start(id, Run::Released);
        ensure!(
            started.as_ref().is_err_and(|error| format!("{error:#}").contains(REFUSAL)),
            "the release has not refused the store of `{id}`: {started:?}"
        );
        self.fleet.kill(id);
        is_intact(&before, &files(&folder)?)?;
        self.start(id, Run::New)?;
        self.settle(id, &format!("{id}: {stop:?}, and the release refuses its files"))?;
        let mut names = fs::read_dir(&folder)?.flatten().map(|file| file.path());
        let damaged = names.find(|path| path.extension().is_some_and(|extension| extension == "damaged"));
        ensure!(damaged.is_none(), "the new build has set aside {damaged:?}");
        Ok(())
    }

    /// A released node with an empty folder gets no replica, and knows of no split. Returns the deposits that go through it.
    fn release_joins(&mut self) -> Result<Deposits> {
        self.start(LATE, Run::Released)?;
        let mut late = Deposits::start(&self.fleet, [self.released; 2], &[LATE]);
        late.progress().context("through a released node")?;
        for number in 0..HOMES_TRIED {
            self.transact(LATE, number).context("a transaction through a released node")?;
        }
        self.observe(IDS[0], |status| has_version(status, VERSION).and_then(|()| has_no_role(status, LATE)))?;
        self.settle(
            IDS[0],
            &format!("the released {LATE} has no replica, and made {} deposits", late.count()),
        )?;
        Ok(late)
    }

    /// Fails as soon as a status breaks the rule. Only time can show that something does not happen.
    fn observe(&self, via: &str, rule: impl Fn(&Value) -> Result<()>) -> Result<()> {
        let stopwatch = Stopwatch::start();
        while stopwatch.passed() < OBSERVED {
            std::thread::sleep(Duration::from_secs(1));
            rule(&until(PATIENCE, || self.status(via))?)?;
        }
        Ok(())
    }

    fn status(&self, via: &str) -> Result<Value> {
        self.fleet.ask(self.new, via, &["durable"])
    }
}

fn has_version(status: &Value, version: u64) -> Result<()> {
    ensure!(status["version"] == version, "the store has version {}, not {version}", status["version"]);
    Ok(())
}

fn is_replicated(status: &Value) -> Result<()> {
    let is_current = |replica: &&Value| {
        replica["voter"] == true && replica["behind"].as_u64().is_some_and(|behind| behind <= BEHIND_MAX)
    };
    for shard in items(&status["shards"])? {
        let current = items(&shard["replicas"])?.iter().filter(is_current).count();
        ensure!(shard["serving"] == true && current == IDS.len(), "a shard is not replicated: {shard}");
    }
    Ok(())
}

fn has_no_role(status: &Value, id: &str) -> Result<()> {
    for shard in items(&status["shards"])? {
        let is_replica = items(&shard["replicas"])?.iter().any(|replica| replica["id"] == id);
        ensure!(shard["leader"] != id && !is_replica, "the released `{id}` has a role in {shard}");
    }
    Ok(())
}

fn items(list: &Value) -> Result<&Vec<Value>> {
    list.as_array().with_context(|| format!("{list} is not a list"))
}

type Files = BTreeMap<PathBuf, Vec<u8>>;

fn files(folder: &Path) -> Result<Files> {
    let mut found = Files::new();
    for entry in fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else {
            found.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(found)
}

/// The same files exist, and only databases have changed.
fn is_intact(before: &Files, after: &Files) -> Result<()> {
    ensure!(!before.is_empty(), "the store has no files");
    ensure!(before.keys().eq(after.keys()), "the store now has the files {:?}", after.keys());
    let is_database = |path: &Path| path.extension().is_some_and(|extension| extension == "redb");
    match before.keys().find(|path| !is_database(path) && before[*path] != after[*path]) {
        Some(path) => bail!("the release has changed {}", path.display()),
        None => Ok(()),
    }
}

/// The store's version in today's build.
const VERSION: u64 = 6;
/// They finish among both builds, after the rollback of all nodes, and after the upgrade of all.
const BATCHES: usize = 3;
const STORE: &[&str] = &["--durable", IDS[0], "--demo-accounts", "--demo-orders"];
const REFUSAL: &str = "which a newer release wrote";
/// The released node that joins after the version has risen.
const LATE: &str = "dogwood";
/// Longer than the store takes to raise its version, or to give a new member a replica.
const OBSERVED: Duration = Duration::from_secs(10);
/// Longer than an election.
const STALL: Duration = Duration::from_secs(4);
/// Enough for each node to lead one.
const HOMES_TRIED: u32 = 16;
const RISES_WITHIN: Duration = Duration::from_secs(60);
/// A replica under load is always a few entries behind.
const BEHIND_MAX: u64 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_a_new_and_a_missing_file_are_found() {
        let files =
            |named: &[(&str, u8)]| named.iter().map(|(name, byte)| (name.into(), vec![*byte])).collect();
        let passes = |after| is_intact(&files(&[("a", 1), ("b", 2)]), &files(after)).is_ok();
        assert!(passes(&[("a", 1), ("b", 2)]));
        assert!(!passes(&[("a", 1), ("b", 3)]));
        assert!(!passes(&[("a", 1), ("b", 2), ("c", 3)]));
        assert!(!passes(&[("a", 1)]));
    }

    #[test]
    fn a_wrong_version_and_a_role_of_a_released_node_are_found() {
        let replicas = json!([{"id": "voter", "voter": true}, {"id": "learner", "voter": false}]);
        let status = json!({"version": 2, "shards": [{"leader": "leader", "replicas": replicas}]});
        assert!(has_version(&status, 2).is_ok() && has_version(&status, 1).is_err());
        assert!(has_version(&json!({}), 1).is_err());
        assert!(has_no_role(&status, "caller").is_ok());
        assert!(["leader", "voter", "learner"].iter().all(|id| has_no_role(&status, id).is_err()));
    }
}
