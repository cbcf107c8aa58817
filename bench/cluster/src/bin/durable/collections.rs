//! Logs and indexes, each beside a plain write or read of the same store.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use clusterluck::durable::Durable;
use clusterluck::host;
use clusterluck_bench_cluster::counter::{Command, Counter, call, random_key};
use clusterluck_bench_cluster::load::{self, Call, Figures, Until, run};
use clusterluck_bench_cluster::nodes::{Layer, Nodes};
use clusterluck_bench_cluster::objects::Objects;
use clusterluck_bench_cluster::shelf::{self, Shelf, ShelfMethods};
use clusterluck_bench_cluster::{CALLERS, Failure, PATIENCE, VALUE_BYTES};
use testkit::Process;
use tokio::time::{Instant, sleep};

use crate::Options;
use crate::store::Store;

/// One operation, and the processes that serve it.
struct Work<'a> {
    name: &'static str,
    servers: &'a [Process],
    operation: Arc<dyn Fn(Call) -> Operation + Send + Sync>,
}

type Operation = Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>>;

pub async fn start() -> Result<Store, Failure> {
    let store = Store::connect(Nodes::start(3, Layer::Collections)?).await?;
    store.create(0..KEYS).await?;
    Ok(store)
}

pub async fn log(options: &Options) -> Result<(), Failure> {
    let store = start().await?;
    let (servers, shelves) = (&store.nodes.processes[..], store.client.durable::<Shelf>(shelf::KIND));
    fill(&shelves, "short", 1_000, VALUE_BYTES).await?;
    fill(&shelves, "long", MILLION, VALUE_BYTES).await?;
    let append = |name, key: fn() -> String| {
        Work::new(name, servers, &shelves, move |shelves, _| async move {
            Ok(shelves.key(key()).append(1, VALUE_BYTES).timeout(PATIENCE).await?)
        })
    };
    let appends = [
        plain("a plain write", servers, &store.counters, 1, Command::Add),
        append("append, from 1,000 entries", || "short".to_owned()),
        append("append, from 1,000,000 entries", || "long".to_owned()),
    ];
    beside_first(1, &appends, options).await?;

    let query = |name, before: fn() -> u64| {
        Work::new(name, servers, &shelves, move |shelves, _| async move {
            full(shelves.rows::<u64, String>("long", "entries").range(..before()).rev().take(PAGE).await?)
        })
    };
    let pages = [
        plain("a plain read", servers, &store.counters, 1, Command::Read),
        Work::new("the newest 20 rows, in a handler", servers, &shelves, |shelves, _| async move {
            full(shelves.key("long").newest(PAGE).await?)
        }),
        query("the newest 20 rows, by a query", || u64::MAX),
        query("any 20 of 1,000,000 rows, by a query", || PAGE as u64 + host::random() % MILLION as u64),
    ];
    beside_first(1, &pages, options).await?;

    let ours = append("64 callers append, 256 keys", || random_key(KEYS));
    let writes = plain("64 callers, plain writes", servers, &store.counters, KEYS, Command::Add);
    match Objects::workerd().await {
        Ok(peer) => {
            let name = "64 callers insert: workerd, one copy";
            let theirs = Work::new(name, &peer.servers, &peer.client, |client, Call { caller, .. }| {
                client.append(caller, random_key(KEYS))
            });
            let operation = Arc::clone(&theirs.operation);
            run(CALLERS, Until::Calls(8 * KEYS), move |call| operation(call)).await?;
            beside_first(CALLERS, &[theirs, writes, ours], options).await
        }
        Err(why) => {
            println!("  workerd is not measured: {why}");
            beside_first(CALLERS, &[writes, ours], options).await
        }
    }
}

pub async fn index(options: &Options) -> Result<(), Failure> {
    let store = start().await?;
    let (servers, indexed) =
        (&store.nodes.processes[..], store.client.durable::<Counter>(shelf::INDEXED_KIND));
    let (creating, began) = (indexed.clone(), Instant::now());
    println!("creating 1,000,000 keys with an index, which takes about a minute");
    run(INDEX_FILLERS, Until::Calls(MILLION), move |Call { number, .. }| {
        let added = call(&creating, number.to_string(), Command::Add);
        async { added.await.map(drop) }
    })
    .await?;
    println!("  they are created in {:.0?}", began.elapsed());
    let page =
        Work::new("20 rows of an index of 1,000,000 keys", servers, &indexed, |indexed, _| async move {
            full(indexed.index::<u64>(shelf::INDEX).take(PAGE).await?)
        });
    beside_first(1, &[plain("a plain read", servers, &store.counters, KEYS, Command::Read), page], options)
        .await?;
    for (callers, without, with) in [
        (1, "a plain write", "a write that changes the index"),
        (CALLERS, "64 callers, plain writes", "64 callers change the index"),
    ] {
        let writes = [(without, &store.counters), (with, &indexed)];
        let writes = writes.map(|(name, counters)| plain(name, servers, counters, KEYS, Command::Add));
        beside_first(callers, &writes, options).await?;
    }
    Ok(())
}

pub async fn gigabyte() -> Result<(), Failure> {
    let store = start().await?;
    let shelves = store.client.durable::<Shelf>(shelf::FLEETING_KIND);
    let resident = || store.nodes.processes.iter().map(Process::resident_mb).collect::<Vec<_>>();
    fill(&shelves, "small", 1, 1).await?;
    let (mut memory, began) = (vec![resident()], Instant::now());
    for _ in 0..2 {
        fill(&shelves, "large", MILLION / 2, 1_000).await?;
        memory.push(resident());
    }
    println!(
        "1 GB of rows are written in {:.0?}; resident MB at 0, 0.5 and 1 GB: {memory:?}",
        began.elapsed()
    );
    let mut loads = [Vec::new(), Vec::new()];
    for _ in 0..100 {
        for (key, loads) in ["small", "large"].into_iter().zip(&mut loads) {
            sleep(Duration::from_millis(10)).await;
            let began = Instant::now();
            if shelves.key(key).is_fresh().await? {
                loads.push(began.elapsed());
            }
        }
    }
    let [small, large] = loads.map(median);
    println!("  a call that loads it takes {:.2?}, and with one row {:.2?}", large?, small?);

    let (slowest, cpu) = other_keys(&store, 5).await?;
    shelves.key("large").delete().await?;
    // Nothing reports the end of the deletion, so it is taken from the nodes' CPU time.
    let (began, mut slowest_during) = (Instant::now(), Duration::ZERO);
    let has_ended = loop {
        let (slowest, cpu_during) = other_keys(&store, 2).await?;
        slowest_during = slowest_during.max(slowest);
        let has_ended = cpu_during < cpu * 5 / 4 && began.elapsed() > Duration::from_secs(5);
        if has_ended || began.elapsed() > Duration::from_secs(30) {
            break has_ended;
        }
    };
    println!(
        "  the slowest write of another key: {slowest:.0?} before its deletion, and {slowest_during:.0?} in {:.0?} after it, {}",
        began.elapsed(),
        if has_ended { "when the CPU time was normal" } else { "when rows were still being deleted" }
    );
    Ok(())
}

/// The slowest write of one caller, and the CPU time for each.
async fn other_keys(store: &Store, seconds: u64) -> Result<(Duration, Duration), Failure> {
    let cpu = || store.nodes.processes.iter().map(Process::cpu).sum::<Duration>();
    let (counters, before) = (store.counters.clone(), cpu());
    let write = move |_| call(&counters, random_key(KEYS), Command::Add);
    let writes = run(1, Until::Elapsed(Duration::from_secs(seconds)), write).await?;
    let slowest = writes.iter().map(|(_, latency)| *latency).max().unwrap_or_default();
    Ok((slowest, cpu().saturating_sub(before) / u32::try_from(writes.len())?))
}

impl<'a> Work<'a> {
    fn new<H, T, F>(
        name: &'static str,
        servers: &'a [Process],
        handle: &H,
        operation: impl Fn(H, Call) -> F + Send + Sync + 'static,
    ) -> Self
    where
        H: Clone + Send + Sync + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let handle = handle.clone();
        let operation = move |call| -> Operation {
            let running = operation(handle.clone(), call);
            Box::pin(async { running.await.map(drop) })
        };
        Self { name, servers, operation: Arc::new(operation) }
    }
}

fn plain<'a>(
    name: &'static str,
    servers: &'a [Process],
    counters: &Durable<Counter>,
    keys: usize,
    command: Command,
) -> Work<'a> {
    Work::new(name, servers, counters, move |counters, _| call(&counters, random_key(keys), command))
}

/// Prints each work, and its ratios to the first. Their rounds alternate, so that a change of the machine's speed affects all.
async fn beside_first(callers: usize, works: &[Work<'_>], options: &Options) -> Result<(), Failure> {
    let mut rounds = vec![Vec::new(); works.len()];
    for _ in 0..options.rounds {
        for (work, rounds) in works.iter().zip(&mut rounds) {
            let operation = Arc::clone(&work.operation);
            rounds.push(
                load::round(callers, options.round / 2, work.servers, move |call| operation(call)).await?,
            );
        }
    }
    let mut first: Option<Figures> = None;
    for (work, rounds) in works.iter().zip(rounds) {
        let figures = load::print_median(work.name, rounds);
        let Some(first) = first else {
            first = Some(figures);
            continue;
        };
        println!(
            "  beside `{}`: {:.2} × its rate, {:.2} × its time, {:.2} × its CPU time",
            works[0].name,
            figures.per_second / first.per_second,
            figures.median.div_duration_f64(first.median),
            figures.cpu.div_duration_f64(first.cpu)
        );
    }
    Ok(())
}

/// Appends in turns of about half the largest size.
async fn fill(shelves: &Durable<Shelf>, key: &str, entries: usize, bytes: usize) -> Result<(), Failure> {
    let (shelf, count) = (shelves.key(key), entries.min(500_000 / bytes));
    let append = move |_| {
        let appended = shelf.append(count, bytes).timeout(PATIENCE);
        async { Ok(appended.await?) }
    };
    run(2, Until::Calls(entries / count), append).await.map(drop)
}

fn full<T>(page: Vec<T>) -> Result<(), Failure> {
    if page.len() == PAGE { Ok(()) } else { Err(format!("a page has {} rows", page.len()).into()) }
}

pub fn median(mut times: Vec<Duration>) -> Result<Duration, Failure> {
    times.sort_unstable();
    Ok(*times.get(times.len() / 2).ok_or("nothing was measured")?)
}

/// More callers share each Raft entry among more writes. Each new key still takes one call, so the CPU limits the rate.
const INDEX_FILLERS: usize = 8_192;
const KEYS: usize = 256;
const MILLION: usize = 1_000_000;
const PAGE: usize = 20;
