//! The `clusterluck` command line: start nodes, inspect and change a running cluster.
//!
//! ```text
//! clusterluck demo                          five nodes, one killed, all in one command
//! clusterluck start n1                      a node on 127.0.0.1:7022, with a cookie made for this user
//! clusterluck inspect                       what its ring looks like
//! clusterluck start n2 --listen 127.0.0.1:7023 --meet 127.0.0.1:7022
//! clusterluck call greeter hello '"Ada"'    any gen_server, in JSON
//! clusterluck top                           rates, latency and the hottest keys
//! clusterluck watch                         what happens, as it happens
//! clusterluck --json members | jq           for programs
//! ```
//!
//! Every command but `start`, `demo` and those that only print is carried out by the control server of one node,
//! over a session that the cookie authenticates. What it answers is printed for people on a terminal, and as one
//! JSON document otherwise.
//!
//! It is not a monitor, and holds no state: two runs know nothing of each other but the user's cookie file.
//!
//! # Modules
//!
//! - [`args`] is the command tree, and [`values`] how its values are read. [`commands`] says what each command does.
//! - [`client`] is the session with a node, and [`cookie`] where the secret comes from.
//! - [`output`] and [`render`] are what is printed, and [`log`] what is said on standard error.
//! - [`everyone`] has all members carry out a command. [`survey`] is what they say. [`doctor`] says what is wrong with it, and [`ui`] is the page that shows both.
//! - [`proxy`] is a network that fails when it is told to. [`demo`] is the demonstration.
//! - [`echo`] is the server that stock nodes run, and [`exporter`] what Prometheus collects from them.

mod activity;
mod args;
mod client;
mod clock;
mod commands;
mod completion;
mod cookie;
mod demo;
mod doctor;
mod echo;
mod everyone;
mod log;
mod output;
mod placed;
mod proxy;
mod render;
mod ring;
mod session;
mod survey;
mod tls;
mod ui;
mod usage;
mod values;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::runtime::{Builder, Runtime};

use crate::args::{Cli, Command};
use crate::output::{Format, print_failure};

fn main() -> ExitCode {
    let cli = match usage::parse() {
        Ok(cli) => cli,
        Err(ended) => return ended,
    };
    // The demonstration tells a story, which is for people unless a program asks for its figures.
    let story = matches!(cli.command, Some(Command::Demo(_)));
    let unless_said = || if story { Format::Text } else { Format::of_the_reader() };
    let format = cli.options.format().unwrap_or_else(unless_said);
    if cli.options.no_color {
        output::without_colours();
    }
    let ended = match run(cli, format) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if output::is_unread(&error) => ExitCode::SUCCESS,
        Err(error) if error.is::<session::AlreadySaid>() => ExitCode::FAILURE,
        Err(error) => {
            // Where nothing can be written, the exit code has to say it.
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
            end_when_terminated(&runtime);
            session::run(options, format, &runtime)
        }
        Some(Command::Node(command)) => {
            log::begin("off")?;
            let runtime = runtime(Builder::new_current_thread())?;
            end_when_terminated(&runtime);
            on(runtime, command.run(options, format))
        }
        Some(Command::Start(start)) => {
            log::begin_of_node("info")?;
            allow_connections();
            // All that a stock node does fits one thread many times over, and waking a second for each message of an
            // idle cluster would cost more than the message.
            on(runtime(Builder::new_current_thread())?, start.run(options, format))
        }
        Some(Command::Demo(demo)) => {
            log::begin("off")?;
            on(runtime(Builder::new_multi_thread())?, demo.run(format))
        }
        Some(Command::Proxy(proxy)) => {
            log::begin("off")?;
            allow_connections();
            on(runtime(Builder::new_current_thread())?, proxy.run(options, format))
        }
        Some(Command::Cookie(command)) => command.run(options)?.print(format),
        Some(Command::Completions(completions)) => completions.run(),
        Some(Command::Man(man)) => man.run(),
    }
}

fn runtime(mut builder: Builder) -> Result<Runtime> {
    builder.enable_all().build().context("cannot start the runtime")
}

fn on(runtime: Runtime, work: impl Future<Output = Result<()>>) -> Result<()> {
    let result = runtime.block_on(work);
    // Whatever still runs by now is a blocked read of standard input: nothing to wait for.
    runtime.shutdown_timeout(Duration::ZERO);
    result
}

/// Has a request to terminate end this process where the system does not do it: as the first one of a container.
fn end_when_terminated(runtime: &Runtime) {
    #[cfg(unix)]
    if std::process::id() == 1 {
        drop(runtime.spawn(async {
            use tokio::signal::unix::{SignalKind, signal};
            let Ok(mut terminate) = signal(SignalKind::terminate()) else { return };
            terminate.recv().await;
            // As a shell reports a process that a signal has ended.
            std::process::exit(128 + SignalKind::terminate().as_raw_value());
        }));
    }
    #[cfg(not(unix))]
    let _ = runtime;
}

/// Lets this process open as many files as a large mesh takes. Shells and services start with 1,024, and may have more.
fn allow_connections() {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let limit = getrlimit(Resource::Nofile);
        let wanted = limit.maximum.map_or(FILES, |most| most.min(FILES));
        if limit.current.is_some_and(|now| now < wanted) {
            // What is refused leaves it as it was, which is enough for most.
            let _refused = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit });
        }
    }
}

/// Two connections to each of 4,096 members, as while one follows another, and some for operators, disk and metrics. macOS
/// allows no more than 10,240.
#[cfg(unix)]
const FILES: u64 = 10_240;
