//! Measures the edge of a service: `cargo xtask bench http [ROW]...`. The default is all rows.
//!
//! Each sample has a new store of three processes and two shards. `--released` (or `--beside PROGRAM`) instead compares calls with the latest release.
//!
//! | row | measures |
//! |---|---|
//! | `calls` | 64 callers add to 4,096 counters: through the listed route, a route that is written by hand, and Restate's ingress |
//! | `streams` | a node's memory with 5,000 open streams, and a reader's delay beside readers that stall. It needs `ulimit -n 6000` |
//! | `skip` | the CPU time of the unit test in `examples/video`, which skips 73 hours, in the profile of `cargo test` |

mod calls;
mod program;
mod skip;
mod streams;

use clusterluck_bench_cluster::Failure;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let rows = match &arguments[..] {
        [role, id, _layer, folder, seeds @ ..] if role == "node" => {
            return program::node(id, folder, seeds).await;
        }
        [flag, other] if flag == "--beside" => return calls::compare(other.as_ref()).await,
        [] => ROWS.to_vec(),
        rows => rows.iter().map(String::as_str).collect(),
    };
    for row in rows {
        match row {
            "calls" => calls::measure().await?,
            "streams" => streams::measure().await?,
            "skip" => skip::measure()?,
            _ => return Err(format!("no row is named `{row}`; there are: {}", ROWS.join(", ")).into()),
        }
    }
    Ok(())
}

const ROWS: [&str; 3] = ["calls", "streams", "skip"];
