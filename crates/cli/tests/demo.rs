//! `cargo demo`: runs `clusterluck demo` from the build of the workspace's tests, so that the two share all libraries.
//!
//! `cargo run` has other features and another profile. It would build each of our crates a second time.

use std::io;
use std::process::{Command, ExitCode};

fn main() -> io::Result<ExitCode> {
    let status = Command::new(env!("CARGO_BIN_EXE_clusterluck"))
        .arg("demo")
        .args(std::env::args_os().skip(1))
        .status()?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
