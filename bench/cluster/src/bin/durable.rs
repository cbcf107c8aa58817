//! Measures durable servers: `cargo xtask bench durable [peers | large | snapshot]`.
//!
//! Three nodes run in processes of their own, and a client in this process calls them.
//!
//! - Without an argument: rates beside etcd, the idle cost, a kill and a rolling restart.
//! - `peers`: the rates, also beside Restate and workerd. See [`clusterluck_bench_cluster::objects`].
//! - `large`: up to a million keys, and 100,000 reminders.
//! - `snapshot`: a node loses a shard of more than 1 GiB, and gets it back under load.

use std::time::Duration;

use clusterluck::durable::Durable;
use clusterluck::host;
use clusterluck_bench_cluster::counter::{Command, Counter, KIND, call, random_key};
use clusterluck_bench_cluster::etcd::Etcd;
use clusterluck_bench_cluster::load::{self, Call, Figures, ROUND, Until, row, run};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes};
use clusterluck_bench_cluster::objects::Objects;
use clusterluck_bench_cluster::process::Process;
use clusterluck_bench_cluster::{CALLERS, Failure};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    let mode = std::env::args().nth(1);
    let shards = if mode.as_deref() == Some("snapshot") { 1 } else { 16 };
    let nodes = Nodes::start(3, Layer::Durable { shards })?;
    let client = nodes.client().await?;
    let mut ours = Ours { counters: client.durable(KIND), nodes };
    // Replicas and leaders move to their places, and the first checkpoint passes.
    sleep(Duration::from_secs(6)).await;
    match mode.as_deref() {
        None => {
            ours.idle().await;
            let rates = ours.rates().await?;
            ours.faults().await?;
            drop(ours);
            load::compare("etcd", rates, etcd().await);
        }
        Some("peers") => {
            let rates = ours.rates().await?;
            drop(ours);
            load::compare("etcd", rates, etcd().await);
            load::compare("Restate", rates, objects("Restate", Objects::restate().await).await);
            load::compare("workerd", rates, objects("workerd, one copy", Objects::workerd().await).await);
        }
        Some("large") => {
            ours.many_keys().await?;
            ours.faults().await?;
            ours.reminders().await?;
        }
        Some("snapshot") => ours.snapshot().await?,
        Some(other) => return Err(format!("`{other}` is none of peers, large and snapshot").into()),
    }
    Ok(())
}

struct Ours {
    nodes: Nodes,
    counters: Durable<Counter>,
}

impl Ours {
    async fn idle(&self) {
        // Threads that have done blocking work end after ten idle seconds.
        sleep(Duration::from_secs(11)).await;
        let cpu = || self.nodes.processes.iter().map(Process::exact_cpu).sum::<Duration>() / 3;
        let (began, before) = (Instant::now(), cpu());
        sleep(Duration::from_secs(5)).await;
        let percent = 100.0 * cpu().saturating_sub(before).div_duration_f64(began.elapsed());
        println!(
            "an idle node: {percent:.3} % of a core, {} MB resident",
            self.nodes.processes[1].resident_mb()
        );
    }

    async fn rates(&self) -> Result<[Figures; 2], Failure> {
        load::print_header();
        let alone = self.add("one caller", 1, KEYS).await?;
        let together = self.add("64 callers, 256 keys", CALLERS, KEYS).await?;
        self.add("64 callers, one key", CALLERS, 1).await?;
        Ok([alone, together])
    }

    async fn add(&self, name: &str, callers: usize, keys: usize) -> Result<Figures, Failure> {
        let counters = self.counters.clone();
        row(name, callers, &self.nodes.processes, move |_| call(&counters, random_key(keys), Command::Add))
            .await
    }

    async fn many_keys(&self) -> Result<(), Failure> {
        load::print_header();
        for (from, keys) in [(0, KEYS), (KEYS, 100_000), (100_000, 1_000_000)] {
            let counters = self.counters.clone();
            let fill = move |Call { number, .. }| call(&counters, (from + number).to_string(), Command::Add);
            run(FILLERS, Until::Calls(keys - from), fill).await?;
            self.add(&format!("64 callers, {keys} keys"), CALLERS, keys).await?;
            println!(
                "  resident: {:?} MB",
                self.nodes.processes.iter().map(Process::resident_mb).collect::<Vec<_>>()
            );
        }
        Ok(())
    }

    async fn reminders(&self) -> Result<(), Failure> {
        const COUNT: u32 = 100_000;
        let (minute, setting, reading) =
            (Duration::from_secs(60), self.counters.clone(), self.counters.clone());
        let (first, all) = (host::time_of_day() + minute / 4, Until::Calls(COUNT as usize));
        let due = move |number: usize| Command::Remind(first + minute / COUNT * number as u32);
        run(FILLERS, all, move |Call { number, .. }| call(&setting, format!("r{number}"), due(number)))
            .await?;
        sleep((first + minute).duration_since(host::time_of_day()).unwrap_or_default() + ROUND).await;
        let read = move |Call { number, .. }| call(&reading, format!("r{number}"), Command::Read);
        let fired: Vec<_> =
            run(FILLERS, all, read).await?.into_iter().map(|((_, delays), _)| delays).collect();
        let once = fired.iter().filter(|delays| delays.len() == 1).count();
        let mut delays = fired.concat();
        delays.sort_unstable();
        let p99 = delays[delays.len() * 99 / 100];
        println!("{COUNT} reminders in a minute: {once} fired once, 99 % within {p99:.0?}");
        Ok(())
    }

    async fn faults(&mut self) -> Result<(), Failure> {
        let killed = self.slowest_call_during(async |nodes| {
            nodes.processes[2].0.kill()?;
            sleep(ROUND).await;
            Ok(())
        });
        println!("a node is killed: the slowest call takes {:.0?}", killed.await?);
        self.nodes.stop(2)?;
        println!("  it is ready {:.1?} after its restart", self.nodes.restart(2)?);
        let restarted = self.slowest_call_during(async |nodes| {
            (0..3).try_for_each(|index| nodes.stop(index).and_then(|()| nodes.restart(index)).map(drop))
        });
        println!("a rolling restart: no call fails, and the slowest takes {:.0?}", restarted.await?);
        Ok(())
    }

    async fn snapshot(&mut self) -> Result<(), Failure> {
        const LARGE_KEYS: usize = 12_000;
        let (filling, reading, all) =
            (self.counters.clone(), self.counters.clone(), Until::Calls(LARGE_KEYS));
        run(16, all, move |Call { number, .. }| call(&filling, format!("l{number}"), Command::Fill(100_000)))
            .await?;
        for index in [2, 1, 0] {
            let slowest = self.slowest_call_during(async |nodes| {
                nodes.stop(index)?;
                std::fs::remove_dir_all(nodes.data_dir(index).join("durable"))?;
                let (took, peak) = (nodes.restart(index)?, nodes.processes[index].peak_resident_mb());
                print!("a node with an empty disk has 1.2 GB again after {took:.1?}, with at most {peak} MB resident");
                Ok(())
            });
            println!("; the slowest call takes {:.0?}", slowest.await?);
        }
        let totals =
            run(16, all, move |Call { number, .. }| call(&reading, format!("l{number}"), Command::Read));
        let whole = totals.await?.iter().filter(|((total, _), _)| *total == 1).count();
        println!("after all three disks were replaced, {whole} of {LARGE_KEYS} keys have their state");
        Ok(())
    }

    /// 16 callers write during the fault. A call that fails ends the benchmark.
    async fn slowest_call_during(
        &mut self,
        fault: impl AsyncFnOnce(&mut Nodes) -> Result<(), Failure>,
    ) -> Result<Duration, Failure> {
        let ((stop, mut stopped), counters) = (oneshot::channel::<()>(), self.counters.clone());
        let load = tokio::spawn(async move {
            let mut slowest = Duration::ZERO;
            while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
                let counters = counters.clone();
                let add = move |_| call(&counters, random_key(KEYS), Command::Add);
                let calls = run(16, Until::Elapsed(ROUND / 4), add).await?;
                slowest = calls.into_iter().map(|(_, latency)| latency).fold(slowest, Duration::max);
            }
            Ok(slowest)
        });
        sleep(ROUND / 8).await;
        fault(&mut self.nodes).await?;
        drop(stop);
        load.await?
    }
}

/// A plain put, which reads nothing and runs no handler.
async fn etcd() -> Result<[Figures; 2], Failure> {
    let etcd = Etcd::start().await?;
    let client = etcd.client.clone();
    let put = move |_| client.clone().put(random_key(KEYS));
    let alone = row("etcd, one caller", 1, &etcd.members, put.clone()).await?;
    Ok([alone, row("etcd, 64 callers, 256 keys", CALLERS, &etcd.members, put).await?])
}

async fn objects(name: &str, peer: Result<Objects, Failure>) -> Result<[Figures; 2], Failure> {
    let peer = peer?;
    let add = |keys| {
        let client = peer.client.clone();
        move |Call { caller, .. }| client.clone().add(caller, random_key(keys))
    };
    run(CALLERS, Until::Calls(8 * KEYS), add(KEYS)).await?;
    let alone = row(&format!("{name}, one caller"), 1, &peer.servers, add(KEYS)).await?;
    let together = row(&format!("{name}, 64 callers, 256 keys"), CALLERS, &peer.servers, add(KEYS)).await?;
    row(&format!("{name}, 64 callers, one key"), CALLERS, &peer.servers, add(1)).await?;
    Ok([alone, together])
}

const KEYS: usize = 256;
/// The callers that create many keys.
const FILLERS: usize = 1_024;
