//! The workspace's automation: `cargo xtask <command>`.

mod background;
mod bench;
mod book;
mod cargo;
mod ci;
mod deep;
mod examples;
mod functions;
mod matrix;
mod no_std;
mod projects;
mod publish;
mod python;
mod release;
mod released;
mod sim;
mod steps;
mod stopwatch;
mod tidy;
mod wasm;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::steps::Scope;
// Cargo reports these as unused, because only the examples and the programs of the latest release need them.
#[cfg(test)]
use {clusterluck as _, postcard as _, svg as _, tokio_tungstenite as _, tracing_subscriber as _};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Automation of the clusterluck workspace")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// The gate: formatting, house rules, lints, tests, examples, released programs and Python
    Ci(ci::Arguments),
    /// A dry run of a release: the full gate and rolling upgrades. Nothing is published
    Release {
        /// Only these steps, such as `version publish`
        steps: Vec<String>,
    },
    /// Upload the crates of the last commit to a registry. It waits for rate limits, and resumes when it is run again
    Publish(publish::Arguments),
    /// Compare the functions that one more method or workflow compiles to with `xtask/functions/counts.txt`
    Functions {
        /// Rewrite that file
        #[arg(long)]
        update: bool,
    },
    /// Build the READMEs' programs as new projects from the packaged crates, install the command line, and run the project of `clusterluck new`
    Projects {
        /// Those of every crate and of the tutorial, as for a release
        #[arg(long)]
        all: bool,
    },
    /// Type-check with the oldest supported Rust: the workspace, each feature alone, Windows and macOS
    Matrix,
    /// The guide's preprocessor, which mdBook runs
    #[command(hide = true)]
    BookLinks {
        /// `supports <renderer>`, or nothing
        question: Vec<String>,
    },
    /// The house rules alone
    Tidy,
    /// Copy the code that the guide and the README quote into them again
    Excerpts,
    /// Whether the crates' own messages are what their `wire.lock` files say
    Wire {
        /// Rewrite the files, unless something would be misread by another release
        #[arg(long)]
        update: bool,
    },
    /// Whether vclock and hashring really need no standard library
    NoStd,
    /// Run every example of the workspace
    Examples,
    /// The lints, types and tests of the Python package
    Python,
    /// Whether the guide and the examples of the latest release work with today's crates
    Released,
    /// Run a benchmark: `bench <name> [arguments…]`
    Bench(bench::Arguments),
    /// Run the gossip simulator; arguments are its own, `--help` lists them
    #[command(disable_help_flag = true)]
    Sim(sim::Arguments),
    /// A long run: fuzzing, miri, simulations or upgrades
    Deep(deep::Arguments),
}

fn main() -> ExitCode {
    match run(Arguments::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<()> {
    let root = cargo::root()?;
    match command {
        Command::Ci(arguments) => ci::run(&root, &arguments),
        Command::Release { steps } => release::run(&root, &steps),
        Command::Publish(arguments) => publish::run(&root, &arguments),
        Command::Functions { update } => functions::run(&root, update),
        Command::Projects { all: false } => projects::run(&root, Scope::Gate),
        Command::Projects { all: true } => projects::run(&root, Scope::Release),
        Command::Matrix => steps::run(matrix::steps(&root, Scope::Release)),
        Command::BookLinks { question } if question.is_empty() => book::preprocess(),
        Command::BookLinks { .. } => Ok(()),
        Command::Tidy => tidy::run(&root),
        Command::Excerpts => tidy::excerpts(&root),
        Command::Wire { update } => tidy::wire(&root, update),
        Command::NoStd => no_std::run(&root),
        Command::Examples => steps::run(vec![steps::Step::new("examples", || examples::run(&root))]),
        Command::Python => {
            steps::run(vec![steps::Step::new("python", || python::run(&root, steps::Tier::Slow))])
        }
        Command::Released => released::run(&root),
        Command::Bench(arguments) => bench::run(&root, &arguments),
        Command::Sim(arguments) => sim::run(&root, &arguments),
        Command::Deep(arguments) => deep::run(&root, &arguments),
    }
}
