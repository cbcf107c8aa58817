//! This build beside another.

use std::path::Path;

use clusterluck_bench_cluster::Failure;
use tokio::time::Instant;

use crate::program::{ECHOES, IMPORTS, TASKS};
use crate::rates::{WORKERS, rate_of};
use crate::store::Store;
use crate::{alternate, print_pairs};

pub async fn compare(other: &Path) -> Result<(), Failure> {
    let own = &*std::env::current_exe()?;
    for (name, programs) in
        [("our nodes, its workers", [own, other]), ("its nodes, our workers", [other, own])]
    {
        let store = Store::start_builds(programs, 1).await?;
        store.client.get(IMPORTS).key("mixed").execute(&100).await?;
        let large = store
            .client
            .get(ECHOES)
            .key("mixed")
            .execute(&(1 << 20))
            .await
            .map_err(|error| error.to_string());
        println!("{name}: a task with progress completes; one of 1 MiB: {large:?}");
    }
    let pairs = alternate(PAIRS, [own, other], sample).await?;
    let names = ["this build", "the other"];
    println!("empty tasks (target: ≥ 0.95 ×)");
    print_pairs(names, "/s", &Vec::from_iter(pairs.iter().map(|pair| pair.map(|(rate, _)| rate))));
    println!("{VALUES} values of progress from one task (target: ≤ 0.1 ×)");
    print_pairs(names, "s", &Vec::from_iter(pairs.iter().map(|pair| pair.map(|(_, seconds)| seconds))));
    Ok(())
}

/// The rate of empty tasks, and the seconds for the values.
async fn sample(program: &Path) -> Result<(f64, f64), Failure> {
    let store = Store::start_builds([program, program], WORKERS).await?;
    let rate = f64::from(STEPS) * rate_of(&store, TASKS, STEPS).await?;
    let began = Instant::now();
    store.client.get(IMPORTS).key("timed").execute(&VALUES).await?;
    Ok((rate, began.elapsed().as_secs_f64()))
}

const PAIRS: usize = 5;
const STEPS: u32 = 100;
const VALUES: u32 = 20_000;
