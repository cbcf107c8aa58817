//! The `clusterluck` command line: start nodes, inspect and change a running cluster.
//!
//! ```text
//! clusterluck demo                          five nodes, one killed, all in one command
//! clusterluck new shop                      a project that runs and tests at once
//! clusterluck start n1                      a node on 127.0.0.1:7022, with a cookie made for this user
//! clusterluck inspect                       what its ring looks like
//! clusterluck start n2 --listen 127.0.0.1:7023 --meet 127.0.0.1:7022
//! clusterluck call greeter hello '"Ada"'    any gen_server, in JSON
//! clusterluck top                           rates, latency and the hottest keys
//! clusterluck watch                         what happens, as it happens
//! clusterluck --json members | jq           for programs
//! ```
//!
//! One node's control server executes every command except `new`, `start`, `demo` and those that only print. The cookie
//! authenticates the session. The answer is printed as text on a terminal, and as one JSON document otherwise.
//!
//! It is not a monitor, and keeps no state. Two runs share only the user's cookie file.
//!
//! # Modules
//!
//! The layers are listed from the bottom up. No module imports from a later layer, and imports form no cycle.
//!
//! 1. Output. [`output`] and [`render`] print the answers, [`output_file`] writes files, and [`log`] writes to standard error.
//!    [`usage`] formats usage errors, and [`clock`] reads the wall clock. [`datafiles`] has the formats of export and import.
//! 2. Options. [`args`] has the options of every command, and [`values`] parses their values.
//! 3. One node. [`client`] is the session with a node. [`cookie`] and [`tls`] load its credentials.
//! 4. The cluster. [`all_members`] runs a command on all members. [`survey`] collects their reports, and [`doctor`] diagnoses them.
//!    [`activity`] computes rates, and [`placement`] places keys on a copy of the ring.
//! 5. Commands. [`commands`] implements them, including the dashboard. `start` runs [`echo`], [`account`] and [`order`].
//! 6. Long runs. [`session`] reads commands line by line, [`proxy`] injects network faults, and [`demo`] is the demonstration.
//! 7. [`command_line`] has the command tree and parses it, and `main` runs the command.

mod account;
mod activity;
mod all_members;
mod args;
mod client;
mod clock;
mod command_line;
mod commands;
mod confirmation;
mod cookie;
mod datafiles;
mod demo;
mod doctor;
mod echo;
mod encoding;
mod log;
mod order;
mod output;
mod output_file;
mod placement;
mod progress_bar;
mod proxy;
mod render;
#[cfg(test)]
mod schemas;
mod session;
mod survey;
mod tls;
mod usage;
mod values;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::CommandFactory;
use tokio::runtime::{Builder, Runtime};

use crate::command_line::{Cli, Command};
use crate::output::{Format, print_failure};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    clusterluck::control::first_process::obey_signals();
    let cli = match command_line::parse() {
        Ok(cli) => cli,
        Err(ended) => return ended,
    };
    // The demo prints text by default, even into a pipe.
    let story = matches!(cli.command, Some(Command::Demo(_)));
    let unless_said = || if story { Format::Text } else { Format::for_stdout() };
    let format = cli.options.format().unwrap_or_else(unless_said);
    if cli.options.no_color {
        output::without_colours();
    }
    let ended = match run(cli, format) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if output::is_output_closed(&error) => ExitCode::SUCCESS,
        Err(error) if error.is::<output::AlreadyReported>() => ExitCode::FAILURE,
        Err(error) => {
            // If nothing can be written, only the exit code reports the failure.
            drop(print_failure(&error, format));
            ExitCode::FAILURE
        }
    };
    log::finish();
    ended
}

fn run(cli: Cli, format: Format) -> Result<()> {
    let options = &cli.options;
    match cli.command {
        None => {
            log::begin("off")?;
            // Not a current-thread runtime: completion asks the node from within the line editor, by its handle.
            let runtime = runtime(Builder::new_multi_thread())?;
            session::run(options, format, &runtime)
        }
        Some(Command::Node(command)) => {
            log::begin("off")?;
            let runtime = runtime(Builder::new_current_thread())?;
            on(runtime, command.run(options, format))
        }
        Some(Command::Start(start)) => {
            log::begin_non_blocking("info")?;
            clusterluck::netkernel::open_files::raise_limit();
            // One thread is ample for a stock node. Waking a second thread for each message of an idle cluster would
            // cost more than the message.
            on(runtime(Builder::new_current_thread())?, start.run(options, format))
        }
        Some(Command::Demo(demo)) => {
            log::begin("off")?;
            on(runtime(Builder::new_multi_thread())?, demo.run(format))
        }
        Some(Command::Proxy(proxy)) => {
            log::begin("off")?;
            clusterluck::netkernel::open_files::raise_limit();
            on(runtime(Builder::new_current_thread())?, proxy.run(options, format))
        }
        Some(Command::New(new)) => new.run()?.print(format),
        Some(Command::Cookie(command)) => command.run(options)?.print(format),
        Some(Command::Completions(completions)) => completions.run(Cli::command()),
        Some(Command::Man(man)) => man.run(Cli::command()),
    }
}

fn runtime(mut builder: Builder) -> Result<Runtime> {
    builder.enable_all().build().context("cannot start the runtime")
}

fn on(runtime: Runtime, work: impl Future<Output = Result<()>>) -> Result<()> {
    let result = runtime.block_on(work);
    // Only a blocked read of standard input can still be running, so do not wait.
    runtime.shutdown_timeout(Duration::ZERO);
    result
}
