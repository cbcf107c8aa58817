//! Measures how the CPU time of one operation grows with the cluster: `cargo xtask bench growth`.
//!
//! Each node is a process. The time is that of all nodes together, without the 64 callers in this process.

use std::time::Duration;

use clusterluck_bench_cluster::counter::{self, Command, KIND, random_key};
use clusterluck_bench_cluster::load::{self, Figures, row};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes, TABLE, VOTERS};
use clusterluck_bench_cluster::{CALLERS, Failure, VALUE_BYTES};

#[tokio::main]
async fn main() -> Result<(), Failure> {
    nodes::serve_if_node().await?;
    load::print_header();
    let layers = [
        ("table write", Layer::Table),
        ("lock", Layer::Locks),
        ("durable call", Layer::Durable { shards: 16 }),
    ];
    for (name, layer) in layers {
        let mut times = Vec::new();
        for count in [3, 6, 12] {
            times.push(measure(&format!("{name}, {count} nodes"), count, layer).await?.cpu);
        }
        times.sort_unstable();
        println!("  within {:.2} × of each other", times[2].div_duration_f64(times[0]));
    }
    Ok(())
}

async fn measure(name: &str, count: usize, layer: Layer) -> Result<Figures, Failure> {
    let nodes = Nodes::start(count, layer)?;
    // Replicas move to their places.
    tokio::time::sleep(Duration::from_secs(4)).await;
    match layer {
        Layer::Table => {
            let caller = nodes.caller().await?;
            let table = caller.table::<String>(TABLE).open().await?;
            let write = move |_| {
                let setting = table.set(random_key(KEYS), "x".repeat(VALUE_BYTES));
                async { Ok(setting.await?) }
            };
            row(name, CALLERS, &nodes.processes, write).await
        }
        Layer::Locks => {
            let caller = nodes.caller().await?;
            let locks = caller.locks(VOTERS).await?;
            let pair = move |call: load::Call| {
                let locks = locks.clone();
                async move { Ok(locks.write(call.caller.to_string()).await?.release().await?) }
            };
            row(name, CALLERS, &nodes.processes, pair).await
        }
        Layer::Durable { .. } => {
            let client = nodes.client().await?;
            let counters = client.durable(KIND);
            row(name, CALLERS, &nodes.processes, move |_| {
                counter::call(&counters, random_key(KEYS), Command::Add)
            })
            .await
        }
        _ => unreachable!("`main` lists no other layer"),
    }
}

const KEYS: usize = 256;
