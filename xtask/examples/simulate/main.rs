//! The simulators that `cargo xtask sim` runs. They share one executable, because `cargo test` builds every example.

mod cores;
mod figures;
mod liveness;

use std::process::ExitCode;

fn main() -> anyhow::Result<ExitCode> {
    let mut words = std::env::args().skip(1);
    match words.next().as_deref() {
        Some("--figures") => Ok(figures::run(words.collect())),
        Some("--liveness") => Ok(liveness::run(words.collect())),
        _ => cores::run(),
    }
}
