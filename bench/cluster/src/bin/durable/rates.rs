//! Rates and latencies beside those of other systems.

use std::time::Duration;

use clusterluck_bench_cluster::counter::{Command, random_key};
use clusterluck_bench_cluster::etcd::Etcd;
use clusterluck_bench_cluster::load::{self, Call, Figures, Until, row, run};
use clusterluck_bench_cluster::nodes::RELEASED_SHARDS;
use clusterluck_bench_cluster::objects::Objects;
use clusterluck_bench_cluster::{CALLERS, Failure};

use crate::store::{FILLERS, Load, Store};
use crate::{KEYS, Options, SHARDS};

enum Contender {
    Store(Box<Store>),
    /// It does a plain put or get, and runs no handler.
    Etcd(Etcd),
}

/// The rounds of the contenders alternate, so that a change of the machine's speed affects all.
pub async fn beside_etcd(options: &Options) -> Result<(), Failure> {
    let rows: Vec<_> = ROWS.into_iter().filter(|(row, ..)| options.has(row)).collect();
    if rows.is_empty() {
        return Ok(());
    }
    let (ours, peers) = (start_ours(options).await?, start_peers(options, KEYS).await?);
    for (row, title, callers, command) in rows {
        let ours = if row == "64" { &ours[..] } else { &ours[..1] };
        compare(
            title,
            [ours, &peers],
            Load { callers, keys: KEYS, command },
            (options.rounds, options.round),
        )
        .await?;
    }
    Ok(())
}

async fn compare(
    title: &str,
    [ours, peers]: [&[(&str, Contender)]; 2],
    load: Load,
    (count, time): (usize, Duration),
) -> Result<(), Failure> {
    let mut rounds = vec![Vec::new(); ours.len() + peers.len()];
    for _ in 0..count {
        for ((_, contender), rounds) in ours.iter().chain(peers).zip(&mut rounds) {
            rounds.push(contender.round(load, time).await?);
        }
    }
    let print = |(name, rounds)| (name, load::print_median(&format!("{title}: {name}"), rounds));
    let medians: Vec<_> = ours.iter().chain(peers).map(|(name, _)| *name).zip(rounds).map(print).collect();
    let (ours, peers) = medians.split_at(ours.len());
    for (name, ours) in ours {
        for (peer, theirs) in peers {
            let time = ours.median.div_duration_f64(theirs.median);
            let rate = ours.per_second / theirs.per_second;
            println!("  {name} beside {peer}: {rate:.2} × its rate, {time:.2} × its time");
        }
    }
    Ok(())
}

async fn start_ours(options: &Options) -> Result<Vec<(&'static str, Contender)>, Failure> {
    let mut ours = vec![("the default", Contender::store(Store::start(3, SHARDS).await?, KEYS).await?)];
    if options.has("64") {
        ours.push(("one shard", Contender::store(Store::start(3, 1).await?, KEYS).await?));
    }
    Ok(ours)
}

async fn start_peers(options: &Options, keys: usize) -> Result<Vec<(&'static str, Contender)>, Failure> {
    let mut peers = Vec::new();
    if let Some(program) = options.released.clone() {
        peers.push((
            "the release",
            Contender::store(Store::start_program(program, 3, RELEASED_SHARDS).await?, keys).await?,
        ));
    }
    match Contender::etcd(keys).await {
        Ok(etcd) => peers.push(("etcd", etcd)),
        Err(why) => println!("  etcd is not measured: {why}"),
    }
    Ok(peers)
}

impl Contender {
    async fn store(store: Store, keys: usize) -> Result<Self, Failure> {
        store.create(0..keys).await?;
        Ok(Self::Store(Box::new(store)))
    }

    async fn etcd(keys: usize) -> Result<Self, Failure> {
        let etcd = Etcd::start().await?;
        let client = etcd.client.clone();
        run(FILLERS, Until::Calls(keys), move |call| client.clone().put(call.number.to_string())).await?;
        Ok(Self::Etcd(etcd))
    }

    async fn round(&self, load: Load, time: Duration) -> Result<Figures, Failure> {
        let (client, members) = match self {
            Self::Store(store) => return store.round(load, time).await,
            Self::Etcd(etcd) => (etcd.client.clone(), &etcd.members),
        };
        let Load { callers, keys, command } = load;
        match command {
            Command::Read => {
                load::round(callers, time, members, move |_| client.clone().get(random_key(keys))).await
            }
            _ => load::round(callers, time, members, move |_| client.clone().put(random_key(keys))).await,
        }
    }
}

pub async fn beside_objects() -> Result<(), Failure> {
    let store = Store::start(3, SHARDS).await?;
    let add = async |name, callers, keys| {
        let mut rounds = Vec::new();
        for _ in 0..load::ROUNDS {
            rounds.push(store.round(Load { callers, keys, command: Command::Add }, load::ROUND).await?);
        }
        Ok::<_, Failure>(load::print_median(name, rounds))
    };
    let ours = [add("one caller", 1, OBJECTS).await?, add("64 callers, 256 keys", CALLERS, OBJECTS).await?];
    add("64 callers, one key", CALLERS, 1).await?;
    drop(store);
    load::compare("Restate", ours, objects("Restate", Objects::restate().await).await);
    load::compare("workerd", ours, objects("workerd, one copy", Objects::workerd().await).await);
    Ok(())
}

async fn objects(name: &str, peer: Result<Objects, Failure>) -> Result<[Figures; 2], Failure> {
    let peer = peer?;
    let add = |keys| {
        let client = peer.client.clone();
        move |Call { caller, .. }| client.clone().add(caller, random_key(keys))
    };
    run(CALLERS, Until::Calls(8 * OBJECTS), add(OBJECTS)).await?;
    let alone = row(&format!("{name}, one caller"), 1, &peer.servers, add(OBJECTS)).await?;
    let together =
        row(&format!("{name}, 64 callers, 256 keys"), CALLERS, &peer.servers, add(OBJECTS)).await?;
    row(&format!("{name}, 64 callers, one key"), CALLERS, &peer.servers, add(1)).await?;
    Ok([alone, together])
}

const ROWS: [(&str, &str, usize, Command); 4] = [
    ("one", "one caller", 1, Command::Add),
    ("64", "64 callers", CALLERS, Command::Add),
    ("512", "512 callers", 512, Command::Add),
    ("reads", "reads, 64 callers", CALLERS, Command::Read),
];
const OBJECTS: usize = 256;
