//! Large states, and many nodes and reminders.

use std::time::Duration;

use clusterluck::host;
use clusterluck_bench_cluster::counter::{Command, call};
use clusterluck_bench_cluster::load::{Call, ROUND, Until, run};
use clusterluck_bench_cluster::{CALLERS, Failure};
use tokio::time::sleep;

use crate::store::{FILLERS, Load, Store};
use crate::{KEYS, Options, SHARDS};

pub async fn large_state(options: &Options) -> Result<(), Failure> {
    let load = Load { callers: 16, keys: FEW_KEYS, command: Command::Fill(100_000) };
    Store::start(3, SHARDS).await?.row("16 callers, a state of 100 kB", load, options).await.map(drop)
}

pub async fn many_nodes(options: &Options) -> Result<(), Failure> {
    let few = Store::start(3, SHARDS).await?.row("64 callers, 3 nodes", writes(KEYS), options).await?;
    let store = Store::start(32, 64).await?;
    store.idle().await;
    let many = store.row("64 callers, 32 nodes, 64 shards", writes(KEYS), options).await?;
    println!("  {:.2} × the CPU time of 3 nodes", many.cpu.div_duration_f64(few.cpu));
    Ok(())
}

pub async fn reminders(store: &Store) -> Result<(), Failure> {
    const COUNT: u32 = 100_000;
    let (minute, setting, reading) =
        (Duration::from_secs(60), store.counters.clone(), store.counters.clone());
    let (first, all) = (host::time_of_day() + minute / 4, Until::Calls(COUNT as usize));
    let due = move |number: usize| Command::Remind(first + minute / COUNT * number as u32);
    run(FILLERS, all, move |Call { number, .. }| call(&setting, format!("r{number}"), due(number))).await?;
    sleep((first + minute).duration_since(host::time_of_day()).unwrap_or_default() + ROUND).await;
    let read = move |Call { number, .. }| call(&reading, format!("r{number}"), Command::Read);
    let fired: Vec<_> = run(FILLERS, all, read).await?.into_iter().map(|((_, delays), _)| delays).collect();
    let once = fired.iter().filter(|delays| delays.len() == 1).count();
    let mut delays = fired.concat();
    delays.sort_unstable();
    let p99 = delays[delays.len() * 99 / 100];
    println!("{COUNT} reminders in a minute: {once} fired once, 99 % within {p99:.0?}");
    Ok(())
}

fn writes(keys: usize) -> Load {
    Load { callers: CALLERS, keys, command: Command::Add }
}

const FEW_KEYS: usize = 256;
