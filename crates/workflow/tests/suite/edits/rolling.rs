//! A rolling deploy of an edit on three nodes under load, and its rollback.
//!
//! Each edit keeps every stored value readable, or is stopped before any call sees it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use durable::Store;
use futures_util::future::{join, join_all};
use serde_json::Value;
use sim::{Random, SECOND, World};

use super::homes::{Home, LAYOUT, Layout, Nesting, layout};
use super::oracle::{Likeness, blames_a_type, compare};
use super::releases::{Access, BYSTANDERS, LEDGER, in_server, position_of};
use super::scenarios::{Operator, Promise, Scenario};
use super::types::Case;
use crate::one_seed::in_a_world;
use crate::rollout::{Fleet, accept};

/// Deploys the edit in each of its homes. Returns its cell of the table, and adds the broken promises to `faults`.
pub(super) fn cell(scenario: &Scenario, faults: &mut Vec<String>) -> String {
    let mut outcomes = BTreeSet::new();
    let mut in_keys = None;
    for &home in &scenario.homes {
        let (outcome, found) = simulate(scenario, home);
        faults.extend(found.into_iter().take(FAULTS_SHOWN));
        match home {
            Home::Key => in_keys = Some(outcome),
            _ => _ = outcomes.insert(outcome),
        }
    }
    let in_keys = in_keys.filter(|outcome| !outcomes.contains(outcome));
    let note = in_keys.map(|outcome| format!(", but {outcome} in a key"));
    Vec::from_iter(outcomes).join(" or ") + &note.unwrap_or_default()
}

fn simulate(scenario: &Scenario, home: Home) -> (&'static str, Vec<String>) {
    let result = Arc::new(Mutex::new(None));
    let (shared, scenario) = (Arc::clone(&result), scenario.clone());
    in_a_world(move |world| {
        let (shared, scenario) = (Arc::clone(&shared), scenario.clone());
        async move {
            let mut deploy = Deploy::begin(&world, scenario, home).await?;
            let outcome = deploy.run().await?;
            let faults = deploy.judge.findings.lock().unwrap().faults.clone();
            *shared.lock().unwrap() = Some((outcome, faults));
            Ok(())
        }
    });
    result.lock().unwrap().take().unwrap()
}

/// A stored value.
#[derive(Debug, Clone)]
struct Record {
    key: String,
    value: Value,
    /// The position of the release that has made it.
    origin: usize,
    /// The load writes it again and again. Any other record must also survive a rollback.
    is_busy: bool,
}

struct Deploy {
    fleet: Fleet,
    judge: Arc<Judge>,
    random: Random,
    records: Vec<Record>,
}

impl Deploy {
    async fn begin(world: &World, scenario: Scenario, home: Home) -> sim::Result<Self> {
        let [first, second, _] = scenario.types;
        let edit = scenario.edit.bytes().map(u64::from).sum::<u64>();
        let mut random = Random::new(
            world.seed() << 40 | edit << 24 | (first as u64) << 16 | (second as u64) << 8 | home as u64,
        );
        let home = if home == Home::MapRow && random.one_in(2) { Home::LogRow } else { home };
        Case::begin(scenario.types, Vec::new());
        LAYOUT.set(Some(Layout {
            home,
            nesting: Nesting::draw(home, &mut random),
            shelves: scenario.shelves,
        }));
        let fleet = Fleet::found(world, 3, scenario.releases[0].program(0)).await?;
        let judge =
            Arc::new(Judge { promise: scenario.promise_in(home), scenario, findings: Mutex::default() });
        Ok(Self { fleet, judge, random, records: Vec::new() })
    }

    async fn run(&mut self) -> sim::Result<&'static str> {
        let operator = self.judge.scenario.operator;
        let last = self.judge.scenario.releases.len() - 1;
        if operator != Operator::DeploysAtOnce {
            self.fill(0).await;
        }
        for position in 1..last {
            self.roll(position - 1, position).await?;
            self.fill(position).await;
        }
        if operator == Operator::MigratesBeforeTheEdit {
            let name = self.judge.scenario.releases[last - 1].name.unwrap();
            self.fleet.run(async move |store| store.kind::<()>(name).migrate().await).await?;
            let mut keys = self.records.iter().map(|record| (record.key.clone(), last - 1));
            LEDGER.with_borrow_mut(|ledger| ledger.writers.extend(&mut keys));
        }
        self.judge.findings.lock().unwrap().has_failed_loudly = false;

        let program = self.judge.scenario.releases[last].for_check();
        let check = self.fleet.run(async move |store| program.check(&store, &mut |_, _| {}).await).await?;
        if !check.is_clean() && self.judge.promise != Promise::Nothing {
            self.judge.fault(format!("the check of an allowed edit is not clean: {check}"));
        } else if !check.is_clean() && check.refusals.is_empty() && operator != Operator::AcceptsEverything {
            return Ok("found in the data");
        }
        let verdict = self.roll(last - 1, last).await;
        if verdict.is_ok() != check.refusals.is_empty() {
            self.judge.fault(format!("the start says {verdict:?}, and the check says: {check}"));
        }
        if let Err(reason) = verdict {
            if self.judge.promise != Promise::Nothing {
                self.judge.fault(format!("an allowed edit is refused: {reason}"));
            }
            return Ok("refused");
        }
        self.fill(last).await;
        if let Err(reason) = self.roll(last, last - 1).await {
            self.judge.fault(format!("the rollback is refused: {reason}"));
        }
        Ok(if self.judge.findings.lock().unwrap().has_failed_loudly { "one way" } else { "passes" })
    }

    /// The running release stores its samples.
    async fn fill(&mut self, position: usize) {
        let release = self.judge.scenario.releases[position];
        if release.name.is_none() {
            return;
        }
        let Layout { home, nesting, shelves } = layout();
        let samples = match home {
            Home::Collection => vec![shelves[release.build()].sample(&[self.random.bits() as u32, 7])],
            _ => Case::chosen(release.build()).samples(&mut self.random),
        };
        // The first sample of a type has no optional parts.
        let busy = samples.len() - 1 - self.random.index(samples.len() - 1);
        let mut records = Vec::new();
        for (at, sample) in samples.iter().enumerate() {
            let record =
                |key, is_busy| Record { key, value: nesting.wrap(sample), origin: position, is_busy };
            records.push(record(format!("{position}-{at}"), false));
            if at == busy {
                records.push(record(format!("{position}-{at}-busy"), true));
            }
        }
        self.records.extend(records.clone());
        let put = self.fleet.run(async move |store| {
            let put = |record: &Record| {
                let (store, key, value) = (store.clone(), record.key.clone(), record.value.clone());
                async move { release.access(&store, &key, Access::Put(value)).await.unwrap() }
            };
            join_all(records.iter().map(put)).await;
        });
        put.await;
    }

    /// Replaces one node after another, and then reads all records. A refused node is rolled back.
    async fn roll(&self, from: usize, to: usize) -> Result<(), String> {
        for (node, caller) in [("n1", "n2"), ("n2", "n3"), ("n3", "n1")] {
            let replaced = self.under_load(caller, [from, to], self.replace(node, from, to)).await;
            if let Err(reason) = replaced {
                if node != "n1" {
                    self.judge.fault(format!("it is refused only on {node}: {reason}"));
                }
                if self.judge.findings.lock().unwrap().readers.contains(&to) && to > from {
                    self.judge.fault("a refused build has read a value");
                }
                self.under_load("n1", [from, from], async {}).await;
                return Err(reason);
            }
        }
        self.under_load("n1", [to, to], async {}).await;
        Ok(())
    }

    async fn replace(&self, node: &'static str, from: usize, to: usize) -> Result<(), String> {
        let Scenario { releases, operator, .. } = &self.judge.scenario;
        let verdict = self.fleet.replace(node, &releases[to].program(to)).await;
        self.fleet.world.run_for(SECOND).await;
        let Err(reason) = verdict else { return Ok(()) };
        if *operator == Operator::AcceptsEverything {
            self.fleet.run(async move |store| accept(&store, &reason).await).await.unwrap();
            self.fleet.world.run_for(3 * SECOND).await;
            return self.fleet.verdict(node).await;
        }
        // By then it would have got shards to lead.
        self.fleet.world.run_for(2 * SECOND).await;
        let (judge, records) = (Arc::clone(&self.judge), self.records.clone());
        let calls = self
            .fleet
            .on(node, async move |node| judge.call_from_refused(&node.store(), from, &records).await);
        calls.await.unwrap();
        self.fleet
            .replace(node, &releases[from].program(from))
            .await
            .expect("the running release is accepted");
        Err(reason)
    }

    /// A node reads the records while `work` runs, and once more after it. `running` are the releases that nodes may have.
    async fn under_load<T>(&self, caller: &str, running: [usize; 2], work: impl Future<Output = T>) -> T {
        let is_done = Arc::new(AtomicBool::new(false));
        let (judge, has_ended) = (Arc::clone(&self.judge), Arc::clone(&is_done));
        let mut records = self.records.clone();
        records.retain(|record| running.iter().all(|&position| judge.must_reach(record, position)));
        let load = self.fleet.on(caller, async move |node| {
            let store = node.store();
            loop {
                let is_last = has_ended.load(Ordering::Relaxed);
                judge.call_all(&store, position_of(store.system()), running, &records).await;
                if is_last {
                    break;
                }
                tokio::time::sleep(SECOND / 3).await;
            }
        });
        let work = async {
            let result = work.await;
            is_done.store(true, Ordering::Relaxed);
            result
        };
        let (loaded, result) = join(load, work).await;
        loaded.unwrap();
        result
    }
}

/// Makes the calls, and judges their results.
struct Judge {
    scenario: Scenario,
    promise: Promise,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    faults: Vec<String>,
    /// The releases that have read a value.
    readers: BTreeSet<usize>,
    /// A build could not read what a newer one has written.
    has_failed_loudly: bool,
}

impl Judge {
    /// A release need not find the records of a kind that it has removed, or that only a later one has.
    fn must_reach(&self, record: &Record, position: usize) -> bool {
        let releases = &self.scenario.releases;
        releases[record.origin].name == releases[position].name
            || record.origin < position && self.promise != Promise::Removes
    }

    async fn call_all(&self, store: &Store, position: usize, running: [usize; 2], records: &[Record]) {
        let call = async |record: &Record| {
            // An older build would round or reject the values of a newer one, which other columns cover.
            let rewrites = record.is_busy && running.iter().all(|&position| record.origin <= position);
            let access = if rewrites { Access::Rewrite } else { Access::Look };
            match self.scenario.releases[position].access(store, &record.key, access).await {
                Ok((reader, seen)) => self.judge_value(record, reader, &seen),
                Err(error) => self.judge_error(record, running[0].min(running[1]), &format!("{error:#}")),
            }
        };
        join(join_all(records.iter().map(call)), self.call_bystanders(store)).await;
    }

    async fn call_bystanders(&self, store: &Store) {
        for key in ["ada", "bob"] {
            match in_server(store, BYSTANDERS, key, Access::Rewrite).await {
                Ok((reader, _)) => _ = self.findings.lock().unwrap().readers.insert(reader),
                Err(error) => self.fault(format!("a call of another kind has failed: {error:#}")),
            }
        }
    }

    /// The other nodes serve its calls. But a register is decoded by its caller, so a refused node must fail to read it.
    async fn call_from_refused(&self, store: &Store, from: usize, records: &[Record]) {
        match layout().home {
            Home::Register => {}
            Home::Run => return self.call_bystanders(store).await,
            _ => return self.call_all(store, from, [from, from], records).await,
        }
        let refused = self.scenario.releases[position_of(store.system())];
        for record in records {
            if let Ok((_, seen)) = refused.access(store, &record.key, Access::Look).await {
                self.fault(format!("a refused build has read {seen} for {record:?}"));
            }
        }
    }

    fn judge_value(&self, record: &Record, reader: usize, seen: &Value) {
        self.findings.lock().unwrap().readers.insert(reader);
        let is_right = match compare(&self.meaning(&record.value), &self.meaning(seen)) {
            Likeness::Equal => true,
            Likeness::SameDigits => reader < record.origin,
            Likeness::Partial => {
                reader < record.origin || reader > record.origin && self.promise == Promise::Removes
            }
            Likeness::Changed => false,
        };
        if !is_right {
            self.fault(format!("release {reader} has read {seen} for {record:?}"));
        }
    }

    fn judge_error(&self, record: &Record, oldest: usize, error: &str) {
        let writer = LEDGER.with_borrow(|ledger| ledger.writers.get(&record.key).copied());
        if writer > Some(oldest) && blames_a_type(error) {
            self.findings.lock().unwrap().has_failed_loudly = true;
        } else {
            self.fault(format!("a call has failed for {record:?}: {error}"));
        }
    }

    fn meaning(&self, value: &Value) -> Value {
        let Some((text, meaning)) = self.scenario.synonym else { return value.clone() };
        serde_json::from_str(&value.to_string().replace(text, meaning)).unwrap()
    }

    fn fault(&self, text: impl std::fmt::Display) {
        let Layout { home, nesting, .. } = layout();
        let Scenario { edit, types, .. } = &self.scenario;
        self.findings
            .lock()
            .unwrap()
            .faults
            .push(format!("{edit}: {types:?} in {home:?}, {nesting:?}: {text}"));
    }
}

/// For each simulation. The load meets the same fault many times.
const FAULTS_SHOWN: usize = 2;
